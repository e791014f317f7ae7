//! `kvfs kms`: the KMS keys of server-side encryption.

use std::io::{self, Write};
use std::time::Duration;

use admin_api::endpoints::requests::Nothing;
use admin_api::endpoints::{CHANGE_NAMED_KEYS, KEY_USAGE, NAMED_KEYS, STATUS};
use admin_api::keys::kms::{KeyUsage, NamedKeys, WhichKeyVersion};
use admin_api::status::warning::WarningCode;
use admin_api::{AdminError, AdminErrorKind};
use anyhow::{Result, ensure};
use api::key_change::{KeyChange, Root};
use bootstrap::durations;
use clap::{Subcommand, ValueEnum};
use tokio::time::Instant;

use crate::output::Column::{Left, Right};
use crate::output::Table;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Pause between two looks at the backups of the metadata.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Keys for server-side encryption: create, rotate, list, usage, disable, enable, rewrap.
#[derive(Subcommand)]
pub enum Kms {
    /// List the KMS keys, their master keys, and whether this server can decrypt them.
    List,
    /// Count the objects that need each version of a key, also in histories. Reads all metadata.
    Usage {
        /// List the objects that need this key version, such as finance/1.
        #[arg(value_name = "KEY/VERSION")]
        of: Option<String>,
    },
    /// Add a key for SSE-KMS. Keys cannot be deleted.
    Create {
        /// The name of the key.
        name: String,
    },
    /// Add a version of a key, for new objects. Old versions stay, and no object is rewritten.
    Rotate {
        /// The name of the key.
        name: String,
    },
    /// Refuse to read and write objects with a key. They can still be listed and deleted.
    Disable {
        /// The name of the key.
        name: String,
    },
    /// Enable a disabled key again.
    Enable {
        /// The name of the key.
        name: String,
    },
    /// Write a file with a master key that only Vault or OpenBao can decrypt.
    Wrap(super::wrap::Wrap),
    /// Protect all keys with another master key. No object is rewritten.
    #[command(
        after_help = "First give each server KVFS_MASTER_KEY_FILE, with the new key in its \
        first line and any old one below. Keep a copy of the old key, because older backups \
        and restore points still need it."
    )]
    Rewrap {
        /// The new master key.
        #[arg(long)]
        root: NewRoot,
        /// Wait for up to this long, such as 1h, until the servers no longer need the old master
        /// key. The exit code is 5 if they still do.
        #[arg(long, value_name = "DURATION", value_parser = durations::parse)]
        wait: Option<Duration>,
    },
    /// Continue without a lost master key. The objects that need it stay unreadable until you find
    /// the key.
    GiveUp,
}

/// The secret with which `kvfs kms rewrap` encrypts the KMS keys.
#[derive(Clone, Copy, ValueEnum)]
pub enum NewRoot {
    /// The cluster secret.
    Cluster,
    /// The first key in the server's KVFS_MASTER_KEY_FILE.
    File,
}

impl Kms {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let change = match self {
            Self::List => None,
            Self::Wrap(wrap) => return wrap.run(session).await,
            Self::Usage { of } => {
                let which = WhichKeyVersion { version: of };
                let usage = session.admin()?.query(&KEY_USAGE, &which).await?;
                return session.show(&usage, |out, usage| show_usage(out, usage));
            }
            Self::GiveUp => Some(KeyChange::GiveUp {}),
            Self::Create { name } => Some(KeyChange::Create { name }),
            Self::Rotate { name } => Some(KeyChange::Rotate { name }),
            Self::Disable { name } => Some(KeyChange::Disable { name }),
            Self::Enable { name } => Some(KeyChange::Enable { name }),
            Self::Rewrap { root, wait } => return rewrap(session, root, wait).await,
        };
        let gateway = session.gateway_admin()?;
        let keys = match change {
            Some(change) => {
                gateway
                    .call(&CHANGE_NAMED_KEYS, &Nothing {}, &change)
                    .await?
            }
            None => gateway.fetch(&NAMED_KEYS).await?,
        };
        session.show(&keys, |out, keys| show(out, keys))
    }
}

async fn rewrap(session: &mut Session<'_>, root: NewRoot, wait: Option<Duration>) -> Result<()> {
    let root = match root {
        NewRoot::Cluster => Root::Cluster,
        NewRoot::File => Root::File,
    };
    let gateway = session.gateway_admin()?;
    let change = KeyChange::Rewrap { root };
    let keys = gateway.send(&CHANGE_NAMED_KEYS, &change).await?;
    session.show(&keys, |out, keys| show(out, keys))?;
    session.out.flush()?;

    // Say this before the wait, which may be interrupted.
    eprintln!(
        "note: keep a copy of the old master key on another machine, because older restore points \
         and backup files still need it"
    );
    if let Some(within) = wait {
        until_backups_are_replaced(session, within).await?;
        eprintln!("the servers no longer need the old master key");
    } else {
        eprintln!(
            "note: the servers need the old key until they have replaced their own copy of the \
             metadata; repeat this command with `--wait 1h` to wait for that"
        );
    }
    Ok(())
}

/// Waits until no backup of the metadata on the store's disks needs an earlier key.
async fn until_backups_are_replaced(session: &Session<'_>, within: Duration) -> Result<()> {
    let progress = Progress::of_text().unless_json(session.output);
    let begun = Instant::now();
    loop {
        let reason = match session.admin()?.fetch(&STATUS).await {
            Ok(status) => {
                let mut codes = status.warnings.iter().map(|warning| warning.code);
                if !codes.any(|code| code == WarningCode::BackupOutdated) {
                    break;
                }
                "the internal copy of the metadata has not been replaced yet".to_string()
            }
            Err(error) if error.kind() == AdminErrorKind::Unavailable => error.to_string(),
            Err(error) => return Err(error.into()),
        };
        ensure!(
            begun.elapsed() < within,
            AdminError::Unavailable(format!(
                "{reason}. Leave the old master key on the servers, and run this command again"
            ))
        );
        progress.show(format!("waiting: {reason}"));
        tokio::time::sleep(LOOK_EVERY).await;
    }
    progress.end();
    Ok(())
}

/// Returns the KMS keys for `kvfs status`. Returns `None` for a separate coordinator, which does
/// not list them.
pub(crate) async fn if_any(session: &Session<'_>) -> Option<NamedKeys> {
    let gateway = session.gateway_admin().ok()?;
    let within = Duration::from_secs(2);
    tokio::time::timeout(within, gateway.fetch(&NAMED_KEYS))
        .await
        .ok()?
        .ok()
}

/// Returns a sentence that says which master keys protect the KMS keys. `None` if there is no KMS
/// key.
pub(crate) fn about_roots(keys: &NamedKeys) -> Option<String> {
    let has = |root| keys.keys.iter().any(|key| key.roots.contains(&root));
    let roots = match (has(Root::Cluster), has(Root::File)) {
        (false, false) => return None,
        (true, false) => "the cluster secret",
        (false, true) => "the master key",
        (true, true) => "the cluster secret, and the master key",
    };
    let mut text = format!(
        "the KMS keys are encrypted with {roots}; keep a copy, because encrypted objects cannot \
         be read without it"
    );
    if has(Root::Cluster) && keys.is_secret_with_data {
        text += "; the secret is in the data directory, so anybody who can read that directory can \
             decrypt the objects";
    }
    if has(Root::Cluster) && keys.has_master_key {
        text += "; `kvfs kms rewrap --root file` switches to the master key";
    }
    Some(text)
}

fn show(out: &mut dyn Write, keys: &NamedKeys) -> io::Result<()> {
    let Some(roots) = about_roots(keys) else {
        return writeln!(
            out,
            "no keys; the first request for SSE-S3 creates `default`"
        );
    };
    let mut table = Table::new(&[Left(""); 4]);
    for key in &keys.keys {
        let state = if key.is_enabled {
            "enabled"
        } else {
            "disabled"
        };
        let version = format!("version {} of {}", key.version, key.created_at);
        let problem = key
            .problem
            .as_ref()
            .map(|problem| format!("cannot be opened: {problem}"));
        table.row(&[&key.name, &state, &version, &problem.unwrap_or_default()]);
    }
    table.write(out)?;
    writeln!(out, "{roots}")
}

fn show_usage(out: &mut dyn Write, usage: &KeyUsage) -> io::Result<()> {
    let mut table = Table::new(&[Left("VERSION"), Right("OBJECTS")]);
    for it in &usage.versions {
        table.row(&[&format!("{}/{}", it.key, it.version), &it.objects]);
    }
    table.write(out)?;

    for name in &usage.names {
        writeln!(out, "{}", OneLine(name))?;
    }
    let all: u64 = usage.versions.iter().map(|version| version.objects).sum();
    let listed = usage.names.len() as u64;
    if (1..all).contains(&listed) {
        writeln!(out, "and {} more", all - listed)?;
    }
    writeln!(
        out,
        "old versions, histories and uploads are counted; backups of the metadata are not"
    )
}
