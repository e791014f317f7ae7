//! Decides whether a removal may begin, and what it costs. Changes nothing.

use admin_api::AdminError;
use admin_api::endpoints::responses::{Listing, Server};
use admin_api::endpoints::{SERVERS, STATUS};
use admin_api::removal::{RemovalPlan, RemovalStage, RemovalStep, RemovalTarget};
use admin_api::status::NodeInfo;
use client::HttpAdmin;
use domain::view::Health;
use health::advice::removal;

use super::drain;

/// The name of a disk or a server, its disks, and all disks of the store.
struct Leaving {
    name: String,
    disks: Vec<NodeInfo>,
    all: Vec<NodeInfo>,
}

/// Returns the plan, or the reason why the removal must not begin.
pub async fn plan(admin: &HttpAdmin, target: RemovalTarget) -> Result<RemovalPlan, AdminError> {
    let Leaving { name, disks, all } = match (&target.addr, &target.server) {
        (Some(addr), None) => of_disk(admin, addr).await?,
        (None, Some(server)) => of_server(admin, server).await?,
        _ => {
            let why = "name either a disk in `addr`, or a server in `server`";
            return Err(AdminError::Invalid(why.into()));
        }
    };
    let has_unreachable_copies = disks
        .iter()
        .any(|disk| disk.health == Health::Down && disk.copies > 0);
    if has_unreachable_copies && !admin.has_all_data().await? {
        return Err(AdminError::Conflict(format!(
            "{name} may have the last copies of some objects, so nothing was changed: start all \
             servers with their disks, or delete the objects that `kvfs status` names"
        )));
    }

    let weakening = drain::forecast(admin, &disks).await?;
    let ids: Vec<_> = disks.iter().map(|disk| disk.id).collect();
    let cost = removal::cost(&all, |node| ids.contains(&node.id));
    let of_cost = cost
        .iter()
        .map(|cost| format!("after this removal, {cost}"));
    let warnings: Vec<_> = of_cost.chain(weakening).collect();
    Ok(RemovalPlan {
        name,
        warnings: warnings.clone(),
        cost,
        first: RemovalStep {
            target,
            disks: ids,
            rewritten: 0,
            stage: RemovalStage::Begin { warnings },
        },
    })
}

/// Fails if the `current` plan has a warning that the user has not accepted.
pub fn check_accepted(current: &[String], accepted: &[String]) -> Result<(), AdminError> {
    if current.iter().all(|warning| accepted.contains(warning)) {
        Ok(())
    } else {
        Err(outdated())
    }
}

/// Returns the error for a plan that no longer fits the store.
pub fn outdated() -> AdminError {
    let why = "the store has changed since this plan was made, so nothing was changed. Begin again \
        to see the current plan";
    AdminError::Conflict(why.into())
}

/// Returns the node with this address.
pub fn find<'a>(nodes: &'a [NodeInfo], addr: &str) -> Result<&'a NodeInfo, AdminError> {
    nodes.iter().find(|node| node.addr == addr).ok_or_else(|| {
        AdminError::NotFound(format!(
            "no disk is registered as {addr:?}; see `kvfs disk list`"
        ))
    })
}

/// Names the servers that are down, if the metadata would have no majority without `leaving`.
pub fn absent_voters(listing: &Listing, leaving: &str) -> Option<String> {
    let votes = |server: &&Server| {
        server
            .coordinator
            .as_ref()
            .is_some_and(|member| member.voter)
    };
    let (leaving, others): (Vec<_>, Vec<_>) = listing
        .servers
        .iter()
        .partition(|server| server.name == leaving);
    if !leaving.iter().any(votes) {
        return None;
    }

    // A server that is up and has no vote yet takes over the vote of the one that leaves.
    let (up, down): (Vec<_>, Vec<_>) = others.into_iter().partition(|server| server.is_up);
    let has_successor = !up.iter().all(votes);
    let working = up.into_iter().filter(votes).count() + usize::from(has_successor);
    let has_majority = working > down.iter().copied().filter(votes).count();
    let names: Vec<_> = down.iter().map(|server| server.name.as_str()).collect();
    (!has_majority && !names.is_empty()).then(|| names.join(" and "))
}

async fn of_disk(admin: &HttpAdmin, addr: &str) -> Result<Leaving, AdminError> {
    let all = admin.fetch(&STATUS).await?.nodes;
    let disk = find(&all, addr)?;
    let is_beside = |other: &NodeInfo| other.id != disk.id && other.server() == disk.server();
    if let Some(server) = disk.server()
        && !all.iter().any(is_beside)
    {
        return Err(AdminError::Conflict(format!(
            "this is the only disk of its server; to remove the whole server, run `kvfs cluster \
             remove {server}`"
        )));
    }
    Ok(Leaving {
        name: disk.display_name().into(),
        disks: vec![disk.clone()],
        all,
    })
}

async fn of_server(admin: &HttpAdmin, name: &str) -> Result<Leaving, AdminError> {
    let listing = admin.fetch(&SERVERS).await?;
    if let Some(absent) = absent_voters(&listing, name) {
        return Err(AdminError::Conflict(format!(
            "the store needs the vote of {name} while it lacks {absent}, so nothing was changed. \
             First start {absent}. If a server is gone for good, remove that server first"
        )));
    }
    let disks = listing.server(name)?.disks.clone();
    let all = listing.servers.into_iter().flat_map(|server| server.disks);
    Ok(Leaving {
        name: name.into(),
        disks,
        all: all.collect(),
    })
}
