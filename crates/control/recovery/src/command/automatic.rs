//! Runs `kvfs cluster recover` for a server that has started without its metadata, if the disks
//! prove that nothing is lost. The module `rules` decides that.

mod rules;

use std::time::Duration;

use admin_api::endpoints::LOCAL_STATUS;
use admin_api::recovery::RecoveryOptions;
use admin_api::status::servers::{LocalStatus, ServerRole, ServerState};
use anyhow::Result;
use client::HttpAdmin;
use membership::gossip;
use tokio::time::Instant;

use self::rules::Action;
use super::flow::{Connection, Outcome, Procedure};
use super::recovery::Recovery;

/// Maximum number of plans that may fail. A plan fails, for example, if an operator makes another
/// one at the same time, or if the data directory is too small.
const MAX_FAILURES: u32 = 3;

/// Pause after such a failure. It is a guess at the time that an operator's plan takes.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// Time after which a server reports that it waits for other servers. They usually start sooner.
const REPORT_AFTER: Duration = Duration::from_secs(30);

/// Waits until the store of a starting server has a leader, and recovers the store if that needs no
/// operator. Returns whether it has done so. `is_alone` says whether the server's settings name no
/// other server, and `report` receives the reason for each plan that is not applied, and once
/// for a long wait.
pub async fn recover_if_complete(
    connect: &dyn Fn() -> Result<HttpAdmin>,
    is_alone: bool,
    mut report: impl FnMut(&str),
) -> Result<bool> {
    let connection = Connection {
        connect,
        show_progress: &|_| {},
    };
    // A plan reads all metadata, and replaces the plan of an operator. So a refused plan is made
    // again only after a server has started or stopped, which may have brought a missing disk.
    let mut servers_at_refusal = None;
    let mut failures = 0;
    let mut report_at = Some(Instant::now() + REPORT_AFTER);
    loop {
        tokio::time::sleep(gossip::EVERY).await;
        // The request fails while the server is starting.
        let Ok(status) = local_status(connect).await else {
            servers_at_refusal = None;
            continue;
        };
        let servers = Some(servers_of(&status));
        servers_at_refusal = servers_at_refusal.filter(|known| Some(known) == servers.as_ref());
        match rules::next_action(&status, is_alone) {
            Action::Join => return Ok(false),
            Action::Plan if servers_at_refusal.is_none() => report_at = None,
            Action::Plan => continue,
            Action::Wait => {
                let is_voter = |server: &ServerState| server.role == ServerRole::Voter;
                let knows_voters = status.servers.iter().any(is_voter);
                let is_due = |at: &mut Instant| *at <= Instant::now();
                if !is_alone && !knows_voters && report_at.take_if(is_due).is_some() {
                    report("it waits for another server that has the metadata");
                }
                continue;
            }
        }

        let mut recovery = Recovery::new(connection, RecoveryOptions::default());
        let mut planned = match recovery.plan().await {
            Ok(planned) => planned,
            Err(error) if failures + 1 < MAX_FAILURES => {
                failures += 1;
                report(&format!("{error:#}"));
                tokio::time::sleep(RETRY_AFTER).await;
                continue;
            }
            Err(error) => return Err(error),
        };
        if planned.outcome == Outcome::NotNeeded {
            return Ok(false);
        }
        if let Some(why) = rules::refusal_reason(&recovery.plan) {
            report(&why);
            servers_at_refusal = servers;
            continue;
        }
        recovery.commit(&mut planned).await?;
        // No operator has confirmed that the empty disks are new. So treat them as missing, and
        // leave their acceptance to their servers, which check that under stricter conditions.
        let plan = &mut recovery.plan;
        plan.missing_disks.append(&mut plan.new_disks);
        Box::pin(recovery.complete(&mut planned)).await?;
        if let Some(why) = &planned.source_refusal {
            tracing::warn!("the store serves again, but deletes stay on hold: {why}");
        }
        return Ok(true);
    }
}

async fn local_status(connect: &dyn Fn() -> Result<HttpAdmin>) -> Result<LocalStatus> {
    Ok(connect()?.fetch(&LOCAL_STATUS).await?)
}

/// Returns the names and the roles of the servers that respond.
fn servers_of(status: &LocalStatus) -> Vec<(String, ServerRole)> {
    let up = status.servers.iter().filter(|server| server.is_up);
    up.map(|server| (server.name.clone(), server.role))
        .collect()
}
