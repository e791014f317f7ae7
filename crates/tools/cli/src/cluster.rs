//! `kvfs cluster`: the servers of a cluster, each with all of its disks.
//!
//! The other commands for a running cluster are below this module: nodes, repairs and the status.

mod check;
mod choose;
pub(crate) mod diagnostics;
pub(crate) mod disk;
mod disk_name;
pub(crate) mod go_commands;
pub(crate) mod health;
pub(crate) mod members;
pub(crate) mod node;
pub(crate) mod placement_sim;
mod plan;
mod pre_stop;
pub(crate) mod ready;
pub(crate) mod recover;
mod redundancy;
mod remove;
pub(crate) mod repair;
mod replace;
mod resume;
mod rotate_credentials;
mod servers;
pub(crate) mod status;
mod token;
pub(crate) mod ui;
mod weight;

use std::io::{self, Write};

use admin_api::AdminError;
use admin_api::endpoints;
use admin_api::endpoints::requests::WhichSecret;
use admin_api::endpoints::responses::{Listing, Server};
use admin_api::status::NodeInfo;
use anyhow::{Context, Result};
use clap::Subcommand;
use client::HttpAdmin;
use domain::view::Health;
use membership::secret::{fingerprint, forms};
use serde_json::json;

use crate::output::Column::{Left, Right};
use crate::output::terminal::OneLine;
use crate::output::{Table, human};
use crate::session::Session;

/// Servers: list, check, token, secret, replace, remove, recover, resume.
#[derive(Subcommand)]
pub enum Cluster {
    /// List the servers and their disks.
    List,
    /// Check whether a server can stop now without disrupting reads and writes.
    Check(check::CheckArgs),
    /// Estimate the usable space and the hardware for a store on given disks. This works without a
    /// running store.
    Plan(plan::Plan),
    /// Delay the shutdown of this server while the store needs it because another server is down.
    PreStop(pre_stop::PreStop),
    /// Print the settings with which another machine joins. They contain the cluster secret.
    Token(token::Token),
    /// Print the cluster secret, so that you can keep a copy on another machine.
    Secret {
        /// Confirm that you have saved the secret elsewhere. From then on, no restore works without
        /// the secret.
        #[arg(long)]
        confirm: bool,
    },
    /// Replace the admin token, the access key and the URL key in the client.toml of all servers.
    RotateCredentials(rotate_credentials::RotateCredentials),
    /// Bring the store back after the loss of its data directories or of most servers, or restore
    /// it from a backup.
    Recover(recover::Recover),
    /// End the pause after a restore: resume replication, notifications and lifecycle rules, and
    /// allow deletes again.
    Resume(resume::Resume),
    /// Resolve a split brain between a recovered store and old servers that kept accepting changes.
    Choose(choose::Choose),
    /// Accept a new machine in the place of a dead server. This accepts all its empty disks as new,
    /// and gives up its missing disks. kvfs then rebuilds their data from the other disks.
    Replace(replace::Replace),
    /// Remove a server, after moving its data to the others. It also hands over its Raft vote. The
    /// server may be down.
    Remove(remove::Remove),
    /// Show or set the default redundancy of new objects, for buckets without a storage policy.
    Redundancy(redundancy::Redundancy),
    /// Show or set whether new objects are compressed, and show how much space that saves.
    Compression(crate::compression::StoreCompression),
}

impl Cluster {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        match self {
            Self::List => {
                let listing = list(&session.admin()?).await;
                let listing = servers::or_local_status(session, listing).await?;
                session.show(&listing.servers, |out, servers| table(out, servers))
            }
            Self::Check(check) => check.run(session).await,
            Self::Plan(plan) => plan.run(session),
            Self::PreStop(pre_stop) => pre_stop.run(session).await,
            Self::Token(token) => token.run(session).await,
            Self::Secret { confirm: false } => {
                let secret = token::secret(session)?.expose_text();
                session.show(&json!({ "secret": secret }), |out, _| {
                    writeln!(out, "{secret}")
                })
            }
            Self::Secret { confirm: true } => {
                let copy = token::secret(session)
                    .context("only somebody who has the secret can confirm a copy")?;
                // Use the key-stretched form of the secret, which comes first, so that the
                // fingerprint does not help an attacker to guess the secret.
                let forms = forms(&copy);
                let copy = WhichSecret {
                    fingerprint: forms.first().map(fingerprint),
                };
                let confirmed = session
                    .admin()?
                    .query(&endpoints::CONFIRM_SECRET, &copy)
                    .await
                    .map_err(of_other_role)?;
                eprintln!(
                    "note: a recovery of the data directory now fails without the secret. \
                     `kvfs cluster secret` still prints it"
                );
                session.show(&confirmed, |out, _| {
                    writeln!(
                        out,
                        "confirmed: from now on, the copy of the metadata on the disks is \
                         encrypted with the secret"
                    )
                })
            }
            Self::RotateCredentials(rotate) => rotate.run(session).await,
            Self::Recover(recover) => recover.run(session).await,
            Self::Resume(resume) => resume.run(session).await,
            Self::Choose(choose) => choose.run(session).await,
            Self::Replace(replace) => replace.run(session).await,
            Self::Remove(remove) => remove.run(session).await,
            Self::Redundancy(redundancy) => redundancy.run(session).await,
            Self::Compression(compression) => compression.run(session).await,
        }
    }
}

async fn list(admin: &HttpAdmin) -> Result<Listing, AdminError> {
    admin
        .fetch(&endpoints::SERVERS)
        .await
        .map_err(of_other_role)
}

/// Replaces a "not found" from an endpoint that only `kvfs server` has with an explanation.
fn of_other_role(error: AdminError) -> AdminError {
    match error {
        AdminError::NotFound(_) => AdminError::NotFound(
            "this store does not run with `kvfs server`; `kvfs node list` shows its nodes".into(),
        ),
        other => other,
    }
}

fn named(listing: Listing, name: &str) -> Result<Server, AdminError> {
    listing.server(name).cloned()
}

/// Explains the failure of a request for a plan. An unknown path means that the server is older.
fn of_plan(error: AdminError) -> AdminError {
    match error {
        AdminError::NotFound(_) => crate::plans::too_old(),
        // The message can contain the names of objects.
        AdminError::Conflict(why) => AdminError::Conflict(OneLine(why).to_string()),
        other => other,
    }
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
        let free = sum(|disk| disk.free_bytes);
        let size = sum(|disk| disk.total_bytes);
        let up = server.disks.iter().filter(|disk| disk.health == Health::Up);
        let disks = format!("{}/{}", up.count(), server.disks.len());
        let address = server.address.as_deref().unwrap_or("?");
        let state = if server.is_up { "up" } else { "down" };
        table.row(&[&server.name, &address, &state, &role, &disks, &free, &size]);
        for disk in server.disks.iter().filter(|_| server.is_up) {
            if let Some(problem) = &disk.problem {
                table.note(format!("{}: {problem}", servers::disk_name(disk)));
            }
        }
    }
    table.write(out)
}
