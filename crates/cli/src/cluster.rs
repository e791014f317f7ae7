//! `kvfs cluster`: the servers of a cluster, each with all of its disks.

use std::io::{self, Write};
use std::time::Duration;

use anyhow::{Context, Result};
use api::admin::NodeInfo;
use api::endpoints::{
    self,
    responses::{Listing, Server},
};
use api::{Admin, AdminError, NodeAdmin, RepairAdmin};
use clap::Subcommand;
use client::HttpAdmin;
use domain::view::Health;
use serde_json::json;

use crate::output::human;
use crate::repair::progress_line;
use crate::session::Session;
use crate::terminal::OneLine;

/// Time between two looks at a server that is being removed.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Servers: list, token, replace, remove.
#[derive(Subcommand)]
pub enum Cluster {
    /// List the servers and their disks.
    List,
    /// Print the command that lets another machine join. It contains the cluster secret.
    Token,
    /// Accept the new, empty disks of a server. Their copies are created again.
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
        let admin = session.admin()?;
        let listing = list(&admin).await?;
        match self {
            Self::List => session.show(&listing.servers, |out, it| table(out, it)),
            Self::Token => token(session, &listing.join),
            Self::Replace { name } => replace(session, &admin, named(listing, &name)?).await,
            Self::Remove { name } => {
                remove(&admin, named(listing, &name)?).await?;
                session.show(&json!({ "removed": name }), |out, _| {
                    writeln!(out, "removed {name}; it can be switched off")
                })
            }
        }
    }
}

async fn list(admin: &HttpAdmin) -> Result<Listing, AdminError> {
    match admin.fetch(&endpoints::SERVERS).await {
        Err(AdminError::NotFound(_)) => Err(AdminError::NotFound(
            "this store does not run with `kvfs server`; `kvfs node list` shows its nodes".into(),
        )),
        found => found,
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
    writeln!(
        out,
        "{:<16} {:<24} {:<6} {:<9} {:>5} {:>11} {:>11}",
        "SERVER", "ADDRESS", "STATE", "METADATA", "DISKS", "FREE", "SIZE"
    )?;
    for server in servers {
        let role = match &server.coordinator {
            Some(member) if member.leader => "leader",
            Some(member) if member.voter => "voter",
            Some(_) => "learner",
            None => "-",
        };
        let sum =
            |of: fn(&NodeInfo) -> Option<u64>| human(server.disks.iter().filter_map(of).sum());
        let (free, size) = (sum(|it| it.free_bytes), sum(|it| it.total_bytes));
        let up = server.disks.iter().filter(|it| it.health == Health::Up);
        let disks = format!("{}/{}", up.count(), server.disks.len());
        let (name, address) = (&server.name, server.address.as_deref().unwrap_or("?"));
        let state = if server.is_up { "up" } else { "down" };
        writeln!(
            out,
            "{name:<16} {address:<24} {state:<6} {role:<9} {disks:>5} {free:>11} {size:>11}"
        )?;
        for disk in server.disks.iter().filter(|_| server.is_up) {
            if let Some(problem) = &disk.problem {
                writeln!(out, "  {}: {}", disk.addr, OneLine(problem))?;
            }
        }
    }
    Ok(())
}

fn token(session: &mut Session<'_>, join: &str) -> Result<()> {
    let stored = || {
        let path = session.store.client_path()?.with_file_name("secrets");
        bootstrap::secrets::read(&path.join("cluster")).ok()
    };
    let secret = session.cluster_secret()?.or_else(stored);
    let secret = secret
        .context("this server gets KVFS_CLUSTER_SECRET from its settings: use the same value")?;
    let secret = String::from_utf8_lossy(secret.expose());
    session.show(&json!({ "secret": secret, "join": join }), |out, _| {
        let secret = crate::keys::quoted(&secret);
        writeln!(
            out,
            "KVFS_CLUSTER_SECRET={secret} kvfs server --join {join} DISK..."
        )
    })
}

async fn replace(session: &mut Session<'_>, admin: &HttpAdmin, server: Server) -> Result<()> {
    let mut replaced = Vec::new();
    for disk in &server.disks {
        match admin.replace_node(&disk.addr).await {
            Ok(_) => replaced.push(&disk.addr),
            // It is the disk that the cluster knows.
            Err(AdminError::Conflict(_)) if disk.directory.is_none() && !disk.lost => {}
            Err(error) => return Err(error.into()),
        }
    }
    session.show(&json!({ "replaced": replaced }), |out, _| {
        match replaced.len() {
            0 => writeln!(out, "{} has no new disk", server.name),
            count => writeln!(
                out,
                "accepted {count} of {} disks as new; `kvfs status` shows the repair",
                server.disks.len()
            ),
        }
    })
}

async fn remove(admin: &HttpAdmin, mut server: Server) -> Result<()> {
    for (done, disk) in server.disks.iter().enumerate() {
        if let Err(error) = admin.drain_node(&disk.addr, true).await {
            for earlier in &server.disks[..done] {
                admin.drain_node(&earlier.addr, false).await?;
            }
            return Err(error.into());
        }
    }
    loop {
        match step(admin, &server).await {
            Ok(Some(later)) => server = later,
            Ok(None) => break,
            // The vote that moves can be that of the leader.
            Err(AdminError::Unavailable(reason)) => {
                progress_line(&format!("waiting   {reason}"), false)
            }
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    progress_line("draining  done", true);
    Ok(())
}

/// Removes the disks that are empty. Returns what is left of the server.
async fn step(admin: &HttpAdmin, server: &Server) -> Result<Option<Server>, AdminError> {
    let status = admin.status().await?;
    let is_own = |it: &&NodeInfo| servers::names::server(&it.addr) == Some(&server.name);
    let (mut files, mut bytes) = (0, 0);
    for disk in status.nodes.iter().filter(is_own) {
        let done = if disk.copies == 0 {
            admin.remove_node(&disk.addr).await
        } else if disk.health == Health::Down && !disk.lost {
            admin.lose_node(&disk.addr, false).await
        } else {
            Ok(())
        };
        // A file can arrive, or the disk can return, in the meantime.
        if !matches!(done, Err(AdminError::Conflict(_))) {
            done?;
        }
        (files, bytes) = (files + disk.copies, bytes + disk.copy_bytes);
    }
    if files > 0 && status.garbage > 0 && status.data.copy_bytes == 0 {
        admin.collect_garbage().await?;
    }
    let mut notes = status
        .warnings
        .iter()
        .map(|it| &it.text)
        .chain(&status.data.reasons);
    let note = notes
        .next()
        .map_or(String::new(), |it| format!("; {}", OneLine(it)));
    progress_line(
        &format!("draining  {files} files left, {}{note}", human(bytes)),
        false,
    );
    Ok(named(list(admin).await?, &server.name).ok())
}
