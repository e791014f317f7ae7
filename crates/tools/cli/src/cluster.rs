//! `kvfs cluster`: the servers of a cluster, each with all of its disks.
//!
//! The other commands for a running cluster are below this module: nodes, repairs and the status.

pub(crate) mod go_commands;
pub(crate) mod insight;
pub(crate) mod members;
pub(crate) mod node;
pub(crate) mod placement_sim;
pub(crate) mod ready;
mod recover;
pub(crate) mod repair;
pub(crate) mod status;
pub(crate) mod ui;

use std::io::{self, Write};
use std::time::Duration;

use anyhow::{Context, Result};
use api::AdminError;
use api::admin::NodeInfo;
use api::endpoints::requests::{NodeDrain, NodeLoss, WhichNode};
use api::endpoints::{
    self, COLLECT_GARBAGE, DRAIN_NODE, LOSE_NODE, REMOVE_NODE, REPLACE_NODE, STATUS,
    responses::{Listing, Server},
};
use clap::Subcommand;
use client::HttpAdmin;
use domain::view::Health;
use serde_json::json;

use crate::output::Column::{Left, Right};
use crate::output::progress::Progress;
use crate::output::{Table, human};
use crate::session::Session;

/// Time between two looks at a server that is being removed.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Servers: list, token, secret, replace, remove, recover.
#[derive(Subcommand)]
pub enum Cluster {
    /// List the servers and their disks.
    List,
    /// Print the command that lets another machine join. It contains the cluster secret.
    Token,
    /// Print the cluster secret, so that you can keep a copy on another machine.
    Secret {
        /// Confirm that you have a copy. From then on, no restore works without it.
        #[arg(long)]
        confirm: bool,
    },
    /// Bring the store back after the loss of its data directories, or of most servers.
    Recover(recover::Recover),
    /// Accept the empty disks of a server, and give up those that it lacks. Their copies are
    /// created again.
    #[command(after_help = "Start the server first, with the same name. \
        Make sure that the old disks are not just unmounted.")]
    Replace {
        /// The name of the server.
        name: String,
    },
    /// Move all data and the vote away from a server, and remove it. It can be down.
    #[command(
        after_help = "Waits until that is done, and can be interrupted and repeated. \
        Chunks of deleted objects are collected at once, if the server has any."
    )]
    Remove {
        /// The name of the server.
        name: String,
    },
}

impl Cluster {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        match self {
            Self::List => session.show(&list(&session.admin()?).await?.servers, |out, it| {
                table(out, it)
            }),
            Self::Token => token(session, &list(&session.admin()?).await?.join),
            Self::Secret { confirm: false } => {
                let secret = secret(session)?;
                session.show(&json!({ "secret": secret }), |out, _| {
                    writeln!(out, "{secret}")
                })
            }
            Self::Secret { confirm: true } => {
                let confirmed = session
                    .admin()?
                    .fetch(&endpoints::CONFIRM_SECRET)
                    .await
                    .map_err(of_other_role)?;
                session.show(&confirmed, |out, _| {
                    writeln!(
                        out,
                        "confirmed: from now on, backups on the disks need the secret"
                    )
                })
            }
            Self::Recover(recover) => recover.run(session).await,
            Self::Replace { name } => {
                let admin = session.admin()?;
                replace(session, &admin, named(list(&admin).await?, &name)?).await
            }
            Self::Remove { name } => {
                let admin = session.admin()?;
                remove(&admin, named(list(&admin).await?, &name)?).await?;
                session.show(&json!({ "removed": name }), |out, _| {
                    writeln!(out, "removed {name}; it can be switched off")
                })
            }
        }
    }
}

async fn list(admin: &HttpAdmin) -> Result<Listing, AdminError> {
    admin
        .fetch(&endpoints::SERVERS)
        .await
        .map_err(of_other_role)
}

/// Explains why an endpoint of servers does not exist.
fn of_other_role(error: AdminError) -> AdminError {
    match error {
        AdminError::NotFound(_) => AdminError::NotFound(
            "this store does not run with `kvfs server`, or with an older one; `kvfs node list` \
            shows its nodes"
                .into(),
        ),
        other => other,
    }
}

fn named(listing: Listing, name: &str) -> Result<Server, AdminError> {
    let found = listing.servers.into_iter().find(|it| it.name == name);
    found.ok_or_else(|| {
        AdminError::NotFound(format!(
            "there is no server {name:?}; see `kvfs cluster list`"
        ))
    })
}

fn table(out: &mut dyn Write, servers: &[Server]) -> io::Result<()> {
    let mut table = Table::new(&[
        Left("SERVER"),
        Left("ADDRESS"),
        Left("STATE"),
        Left("METADATA"),
        Right("DISKS"),
        Right("FREE"),
        Right("SIZE"),
    ]);
    for server in servers {
        let role = match &server.coordinator {
            Some(member) if member.leader => "leader",
            Some(member) if member.voter => "voter",
            Some(_) => "learner",
            None => "-",
        };
        let sum =
            |of: fn(&NodeInfo) -> Option<u64>| human(server.disks.iter().filter_map(of).sum());
        let free = sum(|it| it.free_bytes);
        let size = sum(|it| it.total_bytes);
        let up = server.disks.iter().filter(|it| it.health == Health::Up);
        let disks = format!("{}/{}", up.count(), server.disks.len());
        let address = server.address.as_deref().unwrap_or("?");
        let state = if server.is_up { "up" } else { "down" };
        table.row(&[&server.name, &address, &state, &role, &disks, &free, &size]);
        for disk in server.disks.iter().filter(|_| server.is_up) {
            if let Some(problem) = &disk.problem {
                table.note(format!("{}: {problem}", disk.addr));
            }
        }
    }
    table.write(out)
}

/// Returns the generated secret, or else the one of the environment.
fn secret(session: &Session<'_>) -> Result<String> {
    let stored = || {
        let path = session.store.client_path()?.with_file_name("secrets");
        bootstrap::secrets::read(&path.join("cluster")).ok()
    };
    let secret = stored().or(session.cluster_secret()?);
    let secret = secret.context(
        "this data directory has no generated secret: use the value of KVFS_CLUSTER_SECRET",
    )?;
    Ok(String::from_utf8_lossy(secret.expose()).into())
}

fn token(session: &mut Session<'_>, join: &str) -> Result<()> {
    let secret = secret(session)?;
    session.show(&json!({ "secret": secret, "join": join }), |out, _| {
        let secret = crate::identities::keys::quoted(&secret);
        writeln!(
            out,
            "KVFS_CLUSTER_SECRET={secret} kvfs server --join {join} DISK..."
        )
    })
}

async fn replace(session: &mut Session<'_>, admin: &HttpAdmin, server: Server) -> Result<()> {
    let mut replaced = Vec::new();
    let is_missing = |disk: &&NodeInfo| {
        let slots = server
            .slots
            .as_ref()
            .zip(membership::names::slot(&disk.addr));
        slots.is_some_and(|(slots, slot)| !slots.contains(&slot))
    };
    let (missing, present): (Vec<_>, Vec<_>) = server.disks.iter().partition(is_missing);
    for disk in present {
        match admin.send(&REPLACE_NODE, &WhichNode::new(&disk.addr)).await {
            Ok(_) => replaced.push(&disk.addr),
            // It is the disk that the cluster knows.
            Err(AdminError::Conflict(_)) if disk.directory.is_none() && !disk.lost => {}
            Err(error) => return Err(error.into()),
        }
    }
    let given_up: Vec<_> = missing.iter().map(|it| &it.addr).collect();
    for address in &given_up {
        give_up(admin, address).await?;
    }
    session.show(
        &json!({ "replaced": replaced, "given_up": given_up }),
        |out, _| {
            for address in &given_up {
                writeln!(out, "gave up {address}, because the server runs without it")?;
            }
            match replaced.len() {
                0 => writeln!(out, "{} has no new disk", server.name),
                count => writeln!(
                    out,
                    "accepted {count} of {} disks as new; `kvfs status` shows the repair",
                    server.disks.len()
                ),
            }
        },
    )
}

/// Lets repair create the copies of a disk elsewhere. Its server then removes it from the list.
async fn give_up(admin: &HttpAdmin, address: &str) -> Result<(), AdminError> {
    admin
        .send(&LOSE_NODE, &NodeLoss::new(address, false))
        .await?;
    let drain = NodeDrain::new(address, true);
    match admin.send(&DRAIN_NODE, &drain).await {
        // With too few other disks, it stays in the list as lost.
        Ok(_) | Err(AdminError::Conflict(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

async fn remove(admin: &HttpAdmin, mut server: Server) -> Result<()> {
    for (done, disk) in server.disks.iter().enumerate() {
        let drain = NodeDrain::new(&disk.addr, true);
        if let Err(error) = admin.send(&DRAIN_NODE, &drain).await {
            for earlier in &server.disks[..done] {
                admin
                    .send(&DRAIN_NODE, &NodeDrain::new(&earlier.addr, false))
                    .await?;
            }
            return Err(error.into());
        }
    }
    let progress = Progress::of_text();
    loop {
        match step(admin, &server, &progress).await {
            Ok(Some(later)) => server = later,
            Ok(None) => break,
            // The vote that moves can be that of the leader.
            Err(AdminError::Unavailable(reason)) => progress.show(format!("waiting   {reason}")),
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    progress.finish("draining  done");
    Ok(())
}

/// Removes the disks that are empty. Returns what is left of the server.
async fn step(
    admin: &HttpAdmin,
    server: &Server,
    progress: &Progress,
) -> Result<Option<Server>, AdminError> {
    let status = admin.fetch(&STATUS).await?;
    let is_own = |it: &&NodeInfo| membership::names::server(&it.addr) == Some(&server.name);
    let mut files = 0;
    let mut bytes = 0;
    for disk in status.nodes.iter().filter(is_own) {
        let done = if disk.copies == 0 {
            admin
                .query(&REMOVE_NODE, &WhichNode::new(&disk.addr))
                .await
                .map(drop)
        } else if disk.health == Health::Down && !disk.lost {
            admin
                .send(&LOSE_NODE, &NodeLoss::new(&disk.addr, false))
                .await
                .map(drop)
        } else {
            Ok(())
        };
        // A file can arrive, or the disk can return, in the meantime.
        if !matches!(done, Err(AdminError::Conflict(_))) {
            done?;
        }
        files += disk.copies;
        bytes += disk.copy_bytes;
    }
    if files > 0 && status.garbage > 0 && status.data.copy_bytes == 0 {
        admin.fetch(&COLLECT_GARBAGE).await?;
    }
    let mut notes = status
        .warnings
        .iter()
        .map(|it| &it.text)
        .chain(&status.data.reasons);
    let note = notes.next().map_or(String::new(), |it| format!("; {it}"));
    progress.show(format!(
        "draining  {files} files left, {}{note}",
        human(bytes)
    ));
    Ok(named(list(admin).await?, &server.name).ok())
}
