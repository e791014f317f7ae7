//! Plans and applies the drain and the removal of disks and servers, for commands and the console.
//!
//! A *drain* moves all data away from a disk. It deletes nothing early, so the files of deleted
//! objects stay until garbage collection reaches them. A *removal* drains, collects that garbage at
//! once, and unregisters the disk. If the erasure code is too wide for the remaining disks, it
//! offers a [`conversion`].
//!
//! Each change is an ordinary admin request of the caller (see [`crate::steps`]).

mod conversion;
mod drain;
mod plan;
mod removal;
mod rewrite;

use admin_api::endpoints::requests::{NodeDrain, Nothing, WhichNode};
use admin_api::endpoints::{DRAIN_NODE, STATUS};
use admin_api::removal::{DrainPlan, RemovalPlan, RemovalProgress, RemovalStep, RemovalTarget};
use admin_api::status::NodeInfo;
use admin_api::{AdminCode, AdminError};
use bootstrap::admin_router::ErrorResponse;
use client::HttpAdmin;

use crate::context::{Call, Outcome};

pub async fn plan_drain(call: Call, which: WhichNode, _: Nothing) -> Outcome<DrainPlan> {
    let plan = drain_plan(&call.as_caller(), which.addr).await;
    plan.map_err(failure)
}

pub async fn start_drain(call: Call, _: Nothing, accepted: DrainPlan) -> Outcome<NodeInfo> {
    let admin = call.as_caller();
    let current = drain_plan(&admin, accepted.addr).await.map_err(failure)?;
    plan::check_accepted(&current.warnings, &accepted.warnings)?;
    let drain = NodeDrain::new(&current.addr, true);
    admin.send(&DRAIN_NODE, &drain).await.map_err(failure)
}

pub async fn plan_removal(call: Call, target: RemovalTarget, _: Nothing) -> Outcome<RemovalPlan> {
    plan::plan(&call.as_caller(), target).await.map_err(failure)
}

pub async fn advance_removal(
    call: Call,
    _: Nothing,
    step: RemovalStep,
) -> Outcome<RemovalProgress> {
    removal::advance(&call, step).await.map_err(failure)
}

async fn drain_plan(admin: &HttpAdmin, addr: String) -> Result<DrainPlan, AdminError> {
    let nodes = admin.fetch(&STATUS).await?.nodes;
    let disk = plan::find(&nodes, &addr)?;
    let warning = drain::forecast(admin, std::slice::from_ref(disk)).await?;
    Ok(DrainPlan {
        addr,
        warnings: Vec::from_iter(warning),
    })
}

/// Gives each "not found" a code, because commands take one without a code for an older server.
fn failure(error: AdminError) -> ErrorResponse {
    match error {
        AdminError::NotFound(why) => AdminError::Coded(AdminCode::NoSuchDisk, why).into(),
        other => other.into(),
    }
}
