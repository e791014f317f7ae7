//! Reads the metadata backups that are stored on the data nodes, and decrypts them with the cluster
//! secrets from the environment.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use async_trait::async_trait;
use bootstrap::{BackupKey, RealDisk, Secret};
use membership::secret;
use recovery::{Backups, LoadedBackup, Workspace};

use crate::output::progress::Progress;
use crate::secrets::read_key_file;
use crate::session::Session;

/// Returns the current and the old cluster secret, each with and without key stretching, because a
/// store can use either form.
pub fn secrets(session: &Session<'_>) -> Result<Vec<Secret>> {
    const OLD: &str = "KVFS_OLD_CLUSTER_SECRET";
    let old = bootstrap::text::variable(OLD).map(|text| Secret::new(&text));
    let given = [
        secret_or_from_file(session.cluster_secret()?, "KVFS_CLUSTER_SECRET_FILE")?,
        secret_or_from_file(
            old.transpose().context(OLD)?,
            "KVFS_OLD_CLUSTER_SECRET_FILE",
        )?,
    ];
    Ok(given.iter().flatten().flat_map(secret::forms).collect())
}

/// Returns `known`, or else the secret in the file that the variable names.
fn secret_or_from_file(known: Option<Secret>, variable: &'static str) -> Result<Option<Secret>> {
    let (None, Some(path)) = (&known, bootstrap::text::variable(variable)) else {
        return Ok(known);
    };
    let bytes = read_key_file(Path::new(&path)).context(variable)?;
    let text = bootstrap::text::decode(&bytes).context(variable)?;
    Secret::new(&text).map(Some).context(variable)
}

/// Returns the backup encryption keys that are derived from [`secrets`].
pub fn keys(session: &Session<'_>) -> Result<Vec<BackupKey>> {
    Ok(secrets(session)?.iter().map(BackupKey::derive).collect())
}

/// Reads the newest complete backup into `dir`, and shows the progress.
pub async fn read(backups: &Backups<'_>, keys: &[BackupKey], dir: &Path) -> Result<LoadedBackup> {
    let progress = Progress::of_one(None);
    let workspace = Workspace {
        disk: Arc::new(RealDisk),
        dir,
        progress: &progress,
        // Use half of a server's default buffer, because a server may be running at the same time.
        buffer_bytes: bootstrap::system::usable_memory()
            .map_or(Workspace::DEFAULT_BUFFER_BYTES, |bytes| {
                (bytes / 16).min(2 << 30) as usize
            }),
    };
    let loaded = backups.read(keys, &workspace).await;
    progress.end();
    Ok(loaded?)
}

#[async_trait]
impl recovery::Progress for Progress {
    async fn advance(&self, bytes: u64) {
        self.moved(bytes);
    }
}
