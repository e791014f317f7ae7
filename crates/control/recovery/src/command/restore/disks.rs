//! Brings the disks of the servers into a restored store.
//!
//! After a rollback, the metadata lists the disks that the store had at the restore point. Since
//! then, some may have been exchanged, and others may have left the store with their servers.

use std::time::Duration;

use admin_api::endpoints::requests::{NodeLoss, WhichNode};
use admin_api::endpoints::responses::{DiskCondition, Mount, Server};
use admin_api::endpoints::{LOSE_NODE, REPLACE_NODE, SERVERS};
use admin_api::status::NodeInfo;
use admin_api::{AdminError, AdminErrorKind};
use anyhow::{Result, bail};
use client::HttpAdmin;
use domain::member::DiskId;
use domain::view::Health;
use tokio::time::Instant;

use super::{POLL_INTERVAL, START_TIMEOUT, is_restarting};
use crate::command::flow::Connection;

/// Time to wait for the remaining disks once each server has a working one. The restore then goes
/// on without them, and reports them.
const DISK_TIMEOUT: Duration = Duration::from_secs(60);

/// Time after which a missing server may be gone. Before that, it is probably still restarting.
const SUGGEST_LOST_AFTER: Duration = Duration::from_secs(30);

/// What the restore still waits for.
enum WaitingFor {
    /// The restore cannot go on, for this reason.
    Servers(String),
    Disks,
    Nothing,
}

/// The facts about a disk that the restored metadata lists.
#[derive(Clone, Copy, Debug)]
struct DiskFacts {
    /// Whether a server of the restore has a working disk at its path.
    is_present: bool,
    /// Whether that disk is another one than at the restore point.
    has_other_directory: bool,
    is_lost: bool,
    health: Health,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DiskAction {
    Done,
    Wait,
    /// Use the disk that is at this path now. The store verifies its files, and keeps them.
    Accept,
    /// Declare the disk lost. The store uses it again if it returns.
    DeclareLost,
}

/// Waits until each of the `servers` has a working disk. Accepts their exchanged disks, and gives
/// up the disks that are gone. It is safe to repeat.
pub(super) async fn accept_disks(connection: Connection<'_>, servers: &[String]) -> Result<()> {
    let Connection {
        connect,
        show_progress,
    } = connection;
    let started_at = Instant::now();
    let mut joined_at = None;
    loop {
        let waiting_for = match connect() {
            Ok(admin) => advance(&admin, servers, started_at.elapsed()).await,
            Err(error) => Ok(WaitingFor::Servers(format!("{error:#}"))),
        };
        let waiting_for = match waiting_for {
            Err(error) if is_restarting(&error) => WaitingFor::Servers(error.to_string()),
            waiting_for => waiting_for?,
        };
        match waiting_for {
            WaitingFor::Nothing => return Ok(()),
            WaitingFor::Disks => {
                if joined_at.get_or_insert_with(Instant::now).elapsed() >= DISK_TIMEOUT {
                    return Ok(());
                }
                show_progress("waiting for the disks");
            }
            WaitingFor::Servers(reason) if started_at.elapsed() >= START_TIMEOUT => {
                bail!(AdminError::Unavailable(reason))
            }
            WaitingFor::Servers(reason) => {
                show_progress(&format!("waiting for the servers: {reason}"))
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Takes the next step for each disk. `waited` is the time since the first round.
async fn advance(
    admin: &HttpAdmin,
    planned_servers: &[String],
    waited: Duration,
) -> Result<WaitingFor, AdminError> {
    let servers = admin.fetch(&SERVERS).await?.servers;
    let works = |disk: &NodeInfo| disk.health == Health::Up && !disk.lost;
    let has_joined = |name: &String| {
        let mut named = servers.iter().filter(|server| server.name == *name);
        named.any(|server| server.is_up && server.disks.iter().any(works))
    };
    let absent_server = planned_servers.iter().find(|name| !has_joined(name));

    let mut is_done = true;
    for server in &servers {
        let mounts = usable_mounts(server, planned_servers);
        let is_registered = |mount: &&Mount| {
            let address = DiskId::new(&server.name, mount.slot).address();
            server.disks.iter().any(|disk| disk.addr == address)
        };
        is_done &= mounts.iter().all(is_registered);

        for disk in &server.disks {
            let next = next_action(DiskFacts::of(disk, &mounts));
            is_done &= next == DiskAction::Done;
            let sent = match next {
                DiskAction::Accept => {
                    let node = WhichNode::new(&disk.addr);
                    admin.send(&REPLACE_NODE, &node).await.map(drop)
                }
                // Until all servers have joined, a disk may only seem to be gone.
                DiskAction::DeclareLost if absent_server.is_none() => {
                    let loss = NodeLoss::new(&disk.addr, false);
                    admin.send(&LOSE_NODE, &loss).await.map(drop)
                }
                DiskAction::DeclareLost | DiskAction::Wait | DiskAction::Done => Ok(()),
            };
            // A single disk must not stop the restore. Its server may have accepted it meanwhile,
            // and otherwise the next round tries again.
            if let Err(error) = sent
                && error.kind() == AdminErrorKind::Refused
            {
                return Err(error);
            }
        }
    }

    Ok(match absent_server {
        Some(name) => WaitingFor::Servers(describe_absence(name, waited)),
        None if is_done => WaitingFor::Nothing,
        None => WaitingFor::Disks,
    })
}

/// Describes a server that has not joined. Every restore of several servers waits for some of them
/// briefly, and must not advise the operator to give those up.
fn describe_absence(name: &str, waited: Duration) -> String {
    let fact = format!("{name} has not joined with a working disk");
    if waited < SUGGEST_LOST_AFTER {
        format!("{fact} yet")
    } else {
        format!("{fact}. If it is gone for good, add --lost {name}")
    }
}

/// Returns the disks on which a server can store data, if it takes part in the restore.
fn usable_mounts<'a>(server: &'a Server, planned_servers: &[String]) -> Vec<&'a Mount> {
    let takes_part = server.is_up && planned_servers.contains(&server.name);
    Vec::from_iter(server.mounts.iter().filter(|mount| {
        let works = matches!(mount.condition, DiskCondition::Good | DiskCondition::Empty);
        takes_part && works && mount.slot != 0
    }))
}

impl DiskFacts {
    fn of(disk: &NodeInfo, mounts: &[&Mount]) -> Self {
        let slot = disk.disk_id().map(|id| id.slot);
        let mount = mounts.iter().find(|mount| Some(mount.slot) == slot);
        let has_other_directory = disk.directory.is_some();
        Self {
            // Do not take a bare mount point for a new disk, or the data would fill the file system
            // below it.
            is_present: mount.is_some_and(|mount| !has_other_directory || mount.warning.is_none()),
            has_other_directory,
            is_lost: disk.lost,
            health: disk.health,
        }
    }
}

fn next_action(disk: DiskFacts) -> DiskAction {
    match disk.health {
        _ if disk.is_present && disk.has_other_directory => DiskAction::Accept,
        _ if !disk.is_present && disk.is_lost => DiskAction::Done,
        Health::Up if !disk.is_lost => DiskAction::Done,
        Health::Down if !disk.is_present => DiskAction::DeclareLost,
        _ => DiskAction::Wait,
    }
}

#[cfg(test)]
mod tests {
    use super::DiskAction::*;
    use super::*;
    use domain::view::Health::{Down, Suspect, Up};

    #[test]
    fn lost_is_not_advised_for_a_server_that_restarts() {
        assert!(!describe_absence("a", Duration::from_secs(5)).contains("--lost"));
        assert!(describe_absence("a", START_TIMEOUT).ends_with("--lost a"));
    }

    #[test]
    fn only_present_disks_are_accepted_and_only_absent_ones_are_given_up() {
        #[rustfmt::skip]
        let cases = [
            // case                  present exchanged lost   health   step
            ("unchanged",            true,   false,    false, Up,      Done),
            ("starting",             true,   false,    false, Down,    Wait),
            ("back after an outage", true,   false,    true,  Down,    Wait),
            ("exchanged",            true,   true,     true,  Down,    Accept),
            ("not mounted",          false,  true,     false, Down,    DeclareLost),
            ("its server is gone",   false,  false,    false, Down,    DeclareLost),
            ("not yet probed",       false,  false,    false, Suspect, Wait),
            ("already given up",     false,  false,    true,  Down,    Done),
            ("read-only",            false,  false,    false, Up,      Done),
        ];
        for (case, is_present, has_other_directory, is_lost, health, expected) in cases {
            let disk = DiskFacts {
                is_present,
                has_other_directory,
                is_lost,
                health,
            };
            assert_eq!(next_action(disk), expected, "{case}");
        }
    }
}
