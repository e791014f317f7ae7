//! Handles the [calls] of other servers, by passing each one to the part that it concerns.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use axum::routing::post;
use axum::{Json, Router, extract};
use futures_util::future::join;
use recovery::running::Jobs;
use serde_json::{Value, json};

use crate::admin::check;
use crate::admin::detach::{self, DiskCommands};
use crate::disks::LocalDisks;
use crate::identity::ServerIdentity;
use crate::peers::calls::{self, Call, StopQuery};
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::process::Process;
use crate::process::environment::Platform;
use crate::process::warnings::Warnings;
use crate::recovery::generation::{self, Generations};
use crate::recovery::saved_changes::{self, SavedChangeFiles};
use crate::recovery::{host, promise};
use crate::status::next_start;
use crate::status::report::{self, Reporter};

/// The parts of a server that other servers can call.
pub struct CallHandler {
    pub process: Arc<Process>,
    pub machine: Platform,
    pub identity: Arc<ServerIdentity>,
    pub network: Arc<Network>,
    pub leader: ToLeader,
    pub warnings: Arc<Warnings>,
    pub local_disks: Arc<LocalDisks>,
    pub saved_files: Arc<SavedChangeFiles>,
    pub generations: Arc<Generations>,
    pub recovery: Arc<Jobs>,
    pub reporter: Arc<Reporter>,
    pub commands: Arc<DiskCommands>,
}

/// Returns the router for calls from other servers. The router does not verify signatures, so the
/// caller must add that check.
pub fn router(handler: Arc<CallHandler>) -> Router {
    let respond = async |handler: extract::State<Arc<CallHandler>>, Json(call): Json<Call>| {
        let response = respond_to(&handler, call).await;
        Json(response.map_err(|error| format!("{error:#}")))
    };
    Router::new()
        .route(calls::PATH, post(respond))
        .with_state(handler)
}

async fn respond_to(handler: &CallHandler, call: Call) -> Result<Value> {
    ensure!(
        call.run == handler.network.address_book.own().run,
        "{} has started again",
        handler.identity.name
    );
    let leader = || {
        handler
            .leader
            .own_leader()
            .context("the leader has changed")
    };
    Ok(match call.request {
        calls::Request::Flush => json!(leader()?.flush_backups().await?),
        calls::Request::Backlog(nodes) => json!(leader()?.backlog(&nodes).await?),
        calls::Request::Check(stop_query) => {
            json!(
                check::respond(
                    &handler.process,
                    &handler.network,
                    &handler.leader,
                    leader()?,
                    stop_query,
                    None
                )
                .await?
            )
        }
        calls::Request::CheckDisk(address) => {
            let stop_query = StopQuery {
                without: Vec::new(),
                max_units: check::MAX_UNITS,
            };
            json!(
                check::respond(
                    &handler.process,
                    &handler.network,
                    &handler.leader,
                    leader()?,
                    stop_query,
                    Some(&address)
                )
                .await?
            )
        }
        calls::Request::Detach(disk) => json!(detach::detach_own(&handler.commands, disk).await?),
        calls::Request::Attach(disk) => json!(detach::attach_own(&handler.commands, disk).await?),
        calls::Request::Local(topic) => handler
            .reporter
            .diagnostics
            .get()
            .context("it is starting")?
            .respond(&topic),
        calls::Request::Choose(chosen) => json!(generation::choose(&handler.generations, chosen)?),
        calls::Request::Stopping(disks) => match leader() {
            Ok(leader) => json!(leader.mark_stopped(disks).await.is_ok()),
            Err(_) => json!(false),
        },
        calls::Request::TryStart => {
            let (warnings, ()) = join(
                next_start::check_now(&handler.process, &handler.network, &handler.warnings),
                handler.local_disks.slots.reinspect(),
            )
            .await;
            report::refresh(&handler.reporter);
            json!(warnings)
        }
        calls::Request::ReadSavedChanges(end, offset) => {
            json!(saved_changes::read_part(&handler.saved_files, end, offset)?)
        }
        calls::Request::GiveUpSavedChanges(end) => {
            saved_changes::rename_settled(&handler.saved_files, |saved| saved == end)?;
            Value::Null
        }
        calls::Request::Promise(made) => {
            json!(promise::store_and_restart(&handler.generations, made)?)
        }
        calls::Request::FreeSpace => {
            json!(host::free_space(&handler.machine, &handler.identity).await)
        }
        calls::Request::Recover(request) => json!(handler.recovery.recover(request).await?),
    })
}
