//! `kvfs cluster pre-stop`: delays a stop that a supervisor has already decided.
//!
//! `kvfs cluster check --wait` waits until a stop is safe. This command waits only while another
//! server is down or not ready, because a stop may never become safe: a store with a single-copy
//! bucket never passes the check, and a store without a leader may need this very restart.

use std::time::Duration;

use admin_api::AdminError;
use admin_api::endpoints::{CHECK_SERVERS, LOCAL_STATUS};
use admin_api::status::servers::{Check, LocalStatus, Without};
use anyhow::{Result, bail};
use bootstrap::durations;
use clap::Args;
use client::HttpAdmin;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::session::Session;

/// The pause between two checks. Each check makes the leader probe all disks.
const ASK_EVERY: Duration = Duration::from_secs(2);

/// The time after which a store that does not respond counts as down. It covers several elections.
const DOWN_AFTER: Duration = Duration::from_secs(30);

/// The arguments.
#[derive(Args)]
#[command(after_help = "\
This command is for a hook that runs before a server is stopped, such as preStop in Kubernetes. \
It does not stop the server itself. It fails if the time of --wait runs out, or if the store does \
not respond for 30 s.")]
pub struct PreStop {
    /// Wait for the other servers for up to this long.
    #[arg(long, default_value = "1h", value_name = "DURATION", value_parser = durations::parse)]
    wait: Duration,
    /// After the wait, pause for this long, so that load balancers can drop the server.
    #[arg(long, default_value = "0s", value_name = "DURATION", value_parser = durations::parse)]
    pause: Duration,
}

impl PreStop {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let admin = session.admin()?;
        let waited = until_free(self.wait, || ask(&admin)).await;
        // Pause only after the wait. If all servers stop together, each then finishes its check
        // while the others still run, and none waits for another.
        sleep(self.pause).await;
        waited?;
        session.show(&json!({}), |out, _| {
            writeln!(out, "there is no other server to wait for")
        })
    }
}

/// Calls `ask` until it returns no server to wait for.
async fn until_free<F>(limit: Duration, ask: impl Fn() -> F) -> Result<()>
where
    F: Future<Output = Result<Option<String>, AdminError>>,
{
    let begun = Instant::now();
    let mut responded_at = begun;
    loop {
        let response = ask().await;
        let is_late = begun.elapsed() >= limit;
        match response {
            Ok(None) => return Ok(()),
            Ok(Some(other)) if is_late => {
                bail!("the store needs this server until {other} is back")
            }
            Ok(Some(_)) => responded_at = Instant::now(),
            Err(error) if is_late || responded_at.elapsed() >= DOWN_AFTER => {
                return Err(error.into());
            }
            Err(_) => {}
        }
        sleep(ASK_EVERY).await;
    }
}

async fn ask(admin: &HttpAdmin) -> Result<Option<String>, AdminError> {
    let status = admin.fetch(&LOCAL_STATUS).await?;
    let query = Without {
        without: status.server.clone(),
    };
    match admin.query(&CHECK_SERVERS, &query).await {
        Ok(check) => Ok(awaited(&status, &check).cloned()),
        // This server has neither a disk nor a vote, so the cluster does not depend on it.
        Err(AdminError::NotFound(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns another server that must be back before this one stops.
fn awaited<'a>(status: &'a LocalStatus, check: &'a Check) -> Option<&'a String> {
    if check.may_stop {
        return None;
    }
    let unready = status
        .servers
        .iter()
        .filter(|server| server.waits_for.is_some());
    let mut unready: Vec<_> = unready.map(|server| &server.name).collect();
    // If this server is not ready either, do not wait for other unready servers. They may all need
    // a restart to get ready, and would wait for each other.
    if unready.contains(&&status.server) {
        unready.clear();
    }
    check
        .down
        .iter()
        .chain(unready)
        .find(|name| **name != status.server)
}

#[cfg(test)]
mod tests {
    use admin_api::status::servers::ServerState;

    use super::*;

    #[test]
    fn waits_only_for_another_server() {
        #[rustfmt::skip]
        let cases = [
            // case                     a may stop  down  unready  awaited
            ("all are well",            true,       "",   "",      None),
            ("enough others are left",  true,       "b",  "",      None),
            ("another is down",         false,      "b",  "",      Some("b")),
            ("another catches up",      false,      "",   "c",     Some("c")),
            ("only its vote works",     false,      "b",  "a",     Some("b")),
            ("a bucket has one copy",   false,      "",   "",      None),
            ("all lack their key",      false,      "",   "abc",   None),
        ];
        for (case, may_stop, down, unready, expected) in cases {
            let servers = unready.chars().map(|name| ServerState {
                name: name.into(),
                waits_for: Some("its copies".into()),
                ..ServerState::default()
            });
            let status = LocalStatus {
                server: "a".into(),
                servers: servers.collect(),
                ..LocalStatus::default()
            };
            let check = Check {
                may_stop,
                down: down.chars().map(String::from).collect(),
                ..Check::default()
            };
            let found = awaited(&status, &check).map(String::as_str);
            assert_eq!(found, expected, "{case}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn outlasts_an_election_but_not_an_outage() {
        for (silent_s, end_s, is_free) in [(100..110, 200, true), (0..900, 30, false)] {
            let begun = Instant::now();
            let ask = || {
                let now_s = begun.elapsed().as_secs();
                std::future::ready(if silent_s.contains(&now_s) {
                    Err(AdminError::Unavailable("no leader".into()))
                } else {
                    Ok((now_s < 200).then(|| "b".to_string()))
                })
            };
            let waited = until_free(Duration::from_secs(3600), ask).await;
            assert_eq!(waited.is_ok(), is_free);
            assert_eq!(begun.elapsed().as_secs(), end_s);
        }
    }
}
