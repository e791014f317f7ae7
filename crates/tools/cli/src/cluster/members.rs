//! `kvfs coord members`: shows the list of coordinators, and changes it while they run.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use admin_api::AdminError;
use admin_api::endpoints::CHANGE_MEMBERS;
use admin_api::status::{CoordChange, CoordInfo};
use anyhow::{Result, anyhow, bail};
use clap::Subcommand;
use client::HttpAdmin;

use crate::output::Column::{Left, Right};
use crate::output::Table;
use crate::output::progress::Progress;
use crate::recovery::offline::{self, host_port};
use crate::session::Session;

/// Interval between checks whether a learner has caught up.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Maximum number of log entries by which a learner may lag when this command promotes it to a
/// voter. It is below the limit at which the coordinators would reject the promotion.
const CLOSE: u64 = 1_000;

/// The coordinators of a group: list, add, promote, remove, replace.
#[derive(Subcommand)]
pub enum Members {
    /// List the members, and the number of log entries that each lacks.
    List,
    /// Add a new coordinator as a learner. It gets the metadata but has no vote yet.
    Add {
        /// host:port of a coordinator with an empty directory.
        addr: String,
        /// Wait until it has all entries, then let it vote.
        #[arg(long)]
        promote: bool,
    },
    /// Let a learner vote, once it has all entries.
    Promote {
        /// The id or the host:port of the coordinator.
        member: String,
    },
    /// Remove a coordinator.
    Remove {
        /// The id or the host:port of the coordinator.
        member: String,
    },
    /// Create a new group from one surviving coordinator, after more than half of them were lost
    /// for good. The coordinator must not be running.
    #[command(after_help = "\
Acknowledged changes that did not reach this survivor are lost, so wait instead if a lost \
coordinator may come back. If several survive, take the one with the highest last log entry. Stop \
all coordinators, run this command on the survivor's directory, and start the survivor. Then move \
the metadata directories of the others away, and add them with `kvfs coord members add \
--promote`. Deletes stay on hold until you run `kvfs meta release-hold`. For `kvfs server`, use \
`kvfs cluster recover`.

Example: kvfs coord members recover --data-dir coord-data --self-url a:9000 --accept-loss")]
    Recover {
        /// The survivor's directory (COORD_DATA_DIR).
        #[arg(long)]
        data_dir: PathBuf,
        /// Address at which other coordinators reach it (COORD_SELF_URL). Leave this out for a
        /// coordinator without a group.
        #[arg(long)]
        self_url: Option<String>,
        /// Confirm that changes which are missing from this directory will be lost.
        #[arg(long)]
        accept_loss: bool,
    },
    /// Replace a lost coordinator with a new one. The new one gets the metadata and the vote, and
    /// the lost one is removed.
    Replace {
        /// The lost coordinator: its id or its host:port.
        old: String,
        /// host:port of a coordinator with an empty directory. Can be the lost one's address.
        new: String,
    },
}

impl Members {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        if let Members::Recover {
            data_dir,
            self_url,
            accept_loss,
        } = self
        {
            let own = self_url.as_deref().map(host_port);
            return offline::recover(session, &data_dir, own, accept_loss).await;
        }

        let admin = &session.admin()?;
        let members = self.change(admin).await?;
        session.show(&members, |out, members| table(out, members))
    }

    /// Changes the members, if the command says so, and returns them.
    async fn change(self, admin: &HttpAdmin) -> Result<Vec<CoordInfo>> {
        let change = match self {
            Members::List | Members::Recover { .. } => return Ok(admin.coordinators().await?),
            Members::Add { addr, promote } => {
                let node = take_in(admin, &addr).await?;
                if !promote {
                    return Ok(admin.coordinators().await?);
                }
                until_close(admin, node).await?;
                CoordChange::Promote { node }
            }
            Members::Promote { member } => CoordChange::Promote {
                node: find(&admin.coordinators().await?, &member)?,
            },
            Members::Remove { member } => CoordChange::Remove {
                node: find(&admin.coordinators().await?, &member)?,
            },
            Members::Replace { old, new } => {
                let members = admin.coordinators().await?;
                let old = find(&members, &old)?;
                // An interrupted earlier call may already have added the new coordinator as a
                // learner. Use that one instead of adding it again.
                let begun = members
                    .iter()
                    .find(|member| member.addr == new && member.node != old && !member.voter);
                let new = match begun {
                    Some(learner) => learner.node,
                    None => take_in(admin, &new).await?,
                };
                until_close(admin, new).await?;
                CoordChange::Replace { old, new }
            }
        };
        Ok(admin.send(&CHANGE_MEMBERS, &change).await?)
    }
}

/// Adds a coordinator as a learner, and returns its Raft node id.
async fn take_in(admin: &HttpAdmin, addr: &str) -> Result<u64> {
    let before: Vec<u64> = admin
        .coordinators()
        .await?
        .iter()
        .map(|member| member.node)
        .collect();

    let change = CoordChange::Add { addr: addr.into() };
    let after = admin.send(&CHANGE_MEMBERS, &change).await?;
    let new = after
        .iter()
        .find(|member| member.addr == addr && !before.contains(&member.node));

    Ok(new
        .ok_or_else(|| {
            anyhow!("{addr} was added, but is not listed; check `kvfs coord members list`")
        })?
        .node)
}

/// Waits until a learner has almost the whole log, and prints its progress to stderr.
async fn until_close(admin: &HttpAdmin, node: u64) -> Result<()> {
    let progress = Progress::of_text();
    loop {
        let members = match admin.coordinators().await {
            Ok(members) => members,
            // There may be an election. Try again.
            Err(AdminError::Unavailable(_)) => Vec::new(),
            Err(error) => return Err(error.into()),
        };

        let lag = members
            .iter()
            .find(|member| member.node == node)
            .map(|member| member.lag);
        match lag {
            Some(Some(lag)) if lag <= CLOSE => return Ok(()),
            None if !members.is_empty() => {
                bail!("coordinator {node} was removed before it had caught up")
            }
            Some(Some(lag)) => {
                progress.show(format!("coordinator {node} still lacks {lag} log entries"))
            }
            _ => {}
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Returns the id of a coordinator. `text` is either that id, or an address that only one
/// coordinator has.
fn find(members: &[CoordInfo], text: &str) -> Result<u64> {
    let by_number = text.parse::<u64>().ok();
    let mut fitting = members
        .iter()
        .filter(|member| Some(member.node) == by_number || member.addr == text);
    match (fitting.next(), fitting.next()) {
        (Some(one), None) => Ok(one.node),
        (Some(_), Some(_)) => {
            bail!("several coordinators have the address {text}: use the number instead")
        }
        (None, _) => Err(anyhow!(AdminError::NotFound(format!(
            "no coordinator has the number or address {text}"
        )))),
    }
}

fn table(out: &mut dyn Write, members: &[CoordInfo]) -> io::Result<()> {
    let mut table = Table::new(&[
        Left("NUMBER"),
        Left("ADDRESS"),
        Left("VOTE"),
        Left("ROLE"),
        Right("LACKS"),
    ]);
    for member in members {
        let vote = if member.voter { "voter" } else { "learner" };
        let role = if member.leader { "leader" } else { "follower" };
        let lag = member.lag.map_or("?".to_string(), |lag| lag.to_string());
        table.row(&[&member.node, &member.addr, &vote, &role, &lag]);
        if let Some(why) = &member.rolled_back {
            table.note(format!("ROLLED BACK: {why}"));
        }
    }
    table.write(out)
}
