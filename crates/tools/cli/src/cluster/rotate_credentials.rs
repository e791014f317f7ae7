//! `kvfs cluster rotate-credentials`: replaces the credentials in the client files of all servers.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

use admin_api::AdminError;
use admin_api::endpoints::requests::Nothing;
use admin_api::keys::credentials::{PROGRESS, ROTATE, Rotated};
use anyhow::{Context, Result, ensure};
use clap::Args;
use membership::secret_proof::Prover;
use tokio::time::Instant;

use super::token;
use crate::errors::WrongUsage;
use crate::output::progress::Progress;
use crate::session::Session;

/// Pause between two looks at the servers.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Time in which the servers must have restarted. A recovery allows them as much.
const RESTART_WITHIN: Duration = Duration::from_secs(300);

/// The arguments of `kvfs cluster rotate-credentials`.
#[derive(Args)]
#[command(after_help = "\
Run this on one server. It needs the cluster secret, which it finds as `kvfs cluster secret` does. \
All servers restart at the same time, so clients see a short outage. You can repeat the command if \
it is interrupted.")]
pub struct RotateCredentials {}

impl RotateCredentials {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let admin = session.admin()?;
        let client_file = session.store.client_path();
        let why = "run this command on a server, with the client.toml in its data directory, \
            because only that file gets the new credentials";
        ensure!(
            client_file.is_some_and(|path| path.with_file_name("server.toml").exists()),
            WrongUsage(why.into())
        );
        let prover = Prover::new(&token::secret(session)?);
        let rotated: Rotated = prover.call(&admin, &ROTATE, &Nothing {}).await?;

        let waited = until_restarted(session, &rotated).await;
        waited.context(
            "the rotation is recorded, but not all servers have confirmed it. Look at `kvfs \
             status`, and then run this command again",
        )?;
        session.show(&rotated, |out, rotated| show(out, rotated))
    }
}

async fn until_restarted(session: &Session<'_>, rotated: &Rotated) -> Result<()> {
    let progress = Progress::of_text().unless_json(session.output);
    let begun = Instant::now();
    loop {
        // Retry after any error. During the restart, even the admin token can be refused.
        let reason = match pending_servers(session, rotated).await {
            Ok(names) if names.is_empty() => break,
            Ok(names) => format!("waiting for {} to restart", names.join(", ")),
            Err(error) => format!("waiting for this server to restart: {error:#}"),
        };
        ensure!(
            begun.elapsed() < RESTART_WITHIN,
            AdminError::Unavailable(reason)
        );
        progress.show(&reason);
        tokio::time::sleep(LOOK_EVERY).await;
    }
    progress.end();
    Ok(())
}

/// Returns the running servers that do not serve with the new credentials yet.
async fn pending_servers(session: &Session<'_>, rotated: &Rotated) -> Result<Vec<String>> {
    // This reads the client file again, which gets the new admin token at the restart.
    let admin = session.admin()?;
    let json = admin.forward(&PROGRESS, "", "{}".into()).await?;
    let times: BTreeMap<String, u64> = serde_json::from_slice(&json)?;
    let mut names = rotated.servers.clone();
    names.retain(|name| times.get(name).is_none_or(|time| *time < rotated.time_ms));
    Ok(names)
}

fn show(out: &mut dyn Write, rotated: &Rotated) -> io::Result<()> {
    writeln!(
        out,
        "replaced the admin token, the access key and the URL key in the client.toml of {}",
        rotated.servers.join(", ")
    )?;
    for name in &rotated.absent_servers {
        writeln!(
            out,
            "{name} has not responded, and replaces them when it joins the cluster again. If it \
             has a KVFS_ADMIN_TOKEN that no running server has, change that setting first"
        )?;
    }

    writeln!(out, "\nchange these settings:")?;
    if !rotated.servers_with_token_setting.is_empty() {
        writeln!(
            out,
            "  - KVFS_ADMIN_TOKEN on {}: remove it or give it a new value, because its value is \
             revoked",
            rotated.servers_with_token_setting.join(", ")
        )?;
    }
    writeln!(
        out,
        "  - each copy of client.toml, and KVFS_ADMIN_TOKEN in your scripts: take the new file or \
         its token from a server\n  \
         - the scrape job of Prometheus, unless you use KVFS_METRICS_TOKEN: `kvfs metrics config` \
         prints the new one"
    )?;
    if let Some(id) = &rotated.revoked_access_key {
        writeln!(
            out,
            "  - applications with the access key {id}: `kvfs keys env` prints the new key"
        )?;
    }
    writeln!(
        out,
        "  - applications that sign URLs of the native API with {}: add a key with `kvfs urlkey \
         rotate`",
        rotated.revoked_url_keys.join(", ")
    )?;
    writeln!(
        out,
        "\nafter a leak, read `kvfs events` for keys, users and backups that an intruder has added"
    )
}
