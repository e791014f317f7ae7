//! Decides "may these servers stop now?", for `kvfs cluster check` and MinIO's `maintenance=true`.
//!
//! For each check, the leader gossips with all servers and probes all disks, so a server that was
//! stopped a moment ago counts as down. A check reserves nothing: two concurrent callers can both
//! be told that their servers may stop.

use std::sync::Arc;
use std::time::Duration;

use admin_api::status::servers::Check;
use anyhow::{Context, Result, anyhow};
use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use bootstrap::respond::Respond;
use coord::{Coordinator, Depth};
use futures_util::future::BoxFuture;
use membership::losses::UnknownName;
use platform::sync::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::peers::calls::{self, StopQuery};
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::process::Process;
use crate::process::routing::minio_health;
use crate::status;

/// Maximum number of chunk and stripe records that a check reads for an operator. Reading that many
/// takes a few seconds.
pub const MAX_UNITS: u64 = 2_000_000;

/// The pause after a repeated check is this many times as long as the check has taken.
const PAUSE_FACTOR: u32 = 10;

/// Maximum number of chunk and stripe records that a check reads for an unauthenticated caller.
const MAX_PUBLIC_UNITS: u64 = 4096;

/// Minimum interval between two checks for unauthenticated callers.
const PUBLIC_EVERY: Duration = Duration::from_millis(500);

/// Timeout of a check for an unauthenticated caller.
const PUBLIC_WITHIN: Duration = Duration::from_secs(10);

/// Asks the leader whether the servers in `stop_query` may stop.
pub async fn ask(
    network: &Network,
    leader: &ToLeader,
    stop_query: StopQuery,
) -> Result<Result<Check, UnknownName>> {
    let (server, _) = calls::find_leader(leader).await?;
    calls::send(network, &server, calls::Request::Check(stop_query)).await
}

/// Asks the leader what works without the disks and servers that are down.
pub async fn ask_now(network: &Network, leader: &ToLeader) -> Result<Check> {
    let stop_query = StopQuery {
        without: Vec::new(),
        max_units: MAX_UNITS,
    };
    known(ask(network, leader, stop_query).await?)
}

/// Asks the leader what would work if the disk with this address stopped too.
pub async fn ask_without_disk(
    network: &Network,
    leader: &ToLeader,
    address: &str,
) -> Result<Check> {
    let (server, _) = calls::find_leader(leader).await?;
    let checked = calls::send(network, &server, calls::Request::CheckDisk(address.into())).await;
    known(checked.with_context(|| format!("the leader {server} has not checked the disk"))?)
}

/// Returns how long a loop pauses after a check with a bad result. The check can read millions of
/// records, and its result may stay the same for days.
pub fn pause_after(begun: Instant) -> Duration {
    begun.elapsed() * PAUSE_FACTOR
}

fn known(checked: Result<Check, UnknownName>) -> Result<Check> {
    checked.map_err(|UnknownName(name)| anyhow!("there is no server {name:?}"))
}

/// Executes the check, in which the disk with the address `without_disk` stops too. Runs on the
/// leader.
pub async fn respond(
    process: &Process,
    network: &Network,
    leader: &ToLeader,
    coordinator: &Coordinator,
    stop_query: StopQuery,
    without_disk: Option<&str>,
) -> Result<Result<Check, UnknownName>> {
    let roster = network.roster_of(&network.gossiper.round().await);
    let stopping = roster.addresses.len().saturating_sub(roster.up.len());
    let depth = Depth {
        domains: stop_query.without.len().max(1) + stopping,
        max_units: stop_query.max_units,
    };
    let mut survey = coordinator.survey(depth).await?;
    for disk in &mut survey.store.disks {
        // A survey knows the server of a disk only by the disk's address.
        disk.responds &= Some(disk.server.as_str()) != without_disk;
    }
    Ok(status::losses(process, leader, &mut survey, &roster).check(&stop_query.without))
}

/// Lets the health checks handle `maintenance=true`: 200 if this server may stop, and else 412.
pub fn with_maintenance(network: Arc<Network>, leader: ToLeader, checks: Router) -> Router {
    Maintenance {
        network,
        leader,
        checks,
        turn: Semaphore::new(1),
        last: Mutex::default(),
    }
    .into_router()
}

struct Maintenance {
    network: Arc<Network>,
    leader: ToLeader,
    checks: Router,
    turn: Semaphore,
    /// The start time and the result of the last check. The result is `None` if the caller
    /// disconnected before the check ended.
    last: Mutex<Option<(Instant, Option<bool>)>>,
}

impl Maintenance {
    /// Returns whether this server may stop. Callers that wait at the same time share one check, so
    /// that they cannot keep the leader busy.
    async fn may_stop(&self) -> bool {
        let asked = Instant::now();
        let _turn = self.turn.acquire().await;
        let last = *self.last.lock();
        match last {
            Some((begun, Some(may_stop))) if begun > asked => return may_stop,
            Some((begun, _)) => tokio::time::sleep_until(begun + PUBLIC_EVERY).await,
            None => {}
        }

        let begun = Instant::now();
        *self.last.lock() = Some((begun, None));
        let stop_query = StopQuery {
            without: vec![self.network.name.clone()],
            max_units: MAX_PUBLIC_UNITS,
        };
        let checked = ask(&self.network, &self.leader, stop_query);
        let may_stop = match tokio::time::timeout(PUBLIC_WITHIN, checked).await {
            Ok(Ok(Ok(check))) => check.may_stop,
            // This server has neither a disk nor a vote in the cluster, so its stop is harmless.
            Ok(Ok(Err(UnknownName(_)))) => true,
            _ => false,
        };
        *self.last.lock() = Some((begun, Some(may_stop)));
        may_stop
    }
}

impl Respond for Maintenance {
    fn respond(&self, request: Request) -> BoxFuture<'_, Response> {
        if !minio_health::asks_to_stop(request.uri()) {
            return self.checks.respond(request);
        }
        Box::pin(async {
            if self.may_stop().await {
                return "this server may stop\n".into_response();
            }
            let text = "this server must not stop; `kvfs cluster check` says why\n";
            (StatusCode::PRECONDITION_FAILED, text).into_response()
        })
    }
}
