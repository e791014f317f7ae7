//! The key that encrypts the files of a backup target.
//!
//! A *backup key* is derived from the store's cluster secret, and so changes with that secret. The
//! *target key* never changes. It is derived from the backup key with which the target was created,
//! so it can be computed again if its file is lost. The folder `keys` has one file for each backup
//! key, which contains the target key encrypted with that backup key.

use admin_api::AdminError;
use anyhow::{Result, bail, ensure};
use bootstrap::BackupKey;
use domain::id::{hex, unhex_to_vec};
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::format::{
    self, Cipher, KEYS_FOLDER, LATEST_FORMAT, MAX_RECORD_BYTES, POINTS_FOLDER, Point,
};
use crate::reserve;

const MAX_FILE_BYTES: u64 = 4096;

/// Number of restore points that are decrypted to test a derived key.
const MAX_POINTS_TO_TRY: usize = 8;

/// The key of a target.
#[derive(Clone)]
pub struct TargetKey {
    key: [u8; 32],
    /// The cluster id of the store that this target backs up, in hex.
    pub cluster_id: String,
    /// The ids of the backup keys that the command was given, and for which the folder `keys` has
    /// an intact file.
    pub stored_key_ids: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct KeyFile {
    format: u32,
    salt: String,
    sealed: String,
}

#[derive(Serialize, Deserialize)]
struct KeyFileContent {
    key: String,
    cluster_id: String,
}

impl TargetKey {
    pub fn derive(first: &BackupKey, cluster_id: String) -> Self {
        let key = format::derive(first.expose(), "kvfs backup target");
        Self {
            key,
            cluster_id,
            stored_key_ids: Vec::new(),
        }
    }

    /// Finds the key of the target. Returns `None` if the target has neither keys nor points.
    pub async fn find(context: &Context) -> Result<Option<Self>> {
        let mut files = list(context).await?;
        if files.is_empty() && context.ensure_reachable().await.is_ok() {
            // No key file was listed, but the target is reachable now. It may have been unreachable
            // for a moment, so list again before concluding that the files are lost.
            files = list(context).await?;
        }
        let mut target_key = None;
        for backup_key in &context.keys {
            if let Some(file) = files.iter().find(|file| file.0 == path(&backup_key.id()))
                && let Some(key) = read(context, backup_key, file).await?
            {
                target_key
                    .get_or_insert(key)
                    .stored_key_ids
                    .push(backup_key.id());
            }
        }
        if target_key.is_some() {
            return Ok(target_key);
        }

        let mut points = context.target.list(POINTS_FOLDER).await?;
        points.retain(|(path, _)| format::FileName::of_path(path).is_some());
        let readable = points
            .iter()
            .filter(|(_, size)| (1..=MAX_RECORD_BYTES).contains(size));
        for (path, size) in readable.take(MAX_POINTS_TO_TRY) {
            let file = context.read(path, 0..*size).await?.unwrap_or_default();
            for backup_key in &context.keys {
                let cipher = Self::derive(backup_key, String::new()).cipher(path);
                if let Some(point) = cipher.open_document::<Point>(&file) {
                    return Ok(Some(Self::derive(backup_key, point.cluster_id)));
                }
            }
        }
        if files.is_empty() && points.is_empty() {
            return Ok(None);
        }
        let key_file_names = Vec::from_iter(files.into_iter().map(|file| file.0)).join(", ");
        bail!(AdminError::Refused(format!(
            "no given key opens the target ({key_file_names}): the cluster secret or the key file \
            may be mistyped, or belong to another store. If the cluster secret has changed, also \
            give KVFS_OLD_CLUSTER_SECRET, or the old --key if you use key files"
        )))
    }

    /// Stores the target key encrypted with the backup key `backup_key`, unless that copy exists.
    pub async fn store(&mut self, context: &Context, backup_key: &BackupKey) -> Result<()> {
        if self.stored_key_ids.contains(&backup_key.id()) {
            return Ok(());
        }
        let salt = format!("{:032x}", context.entropy.u128());
        let content = KeyFileContent {
            key: hex(&self.key),
            cluster_id: self.cluster_id.clone(),
        };
        let sealed = hex(&Cipher::new(backup_key.expose(), &path(&salt)).seal_document(&content));
        let file = serde_json::to_vec(&KeyFile {
            format: LATEST_FORMAT,
            salt,
            sealed,
        })?;
        reserve::put_record(context, &path(&backup_key.id()), file.into()).await?;
        self.stored_key_ids.push(backup_key.id());
        Ok(())
    }

    pub fn cipher(&self, path: &str) -> Cipher {
        Cipher::new(&self.key, path)
    }
}

/// Raises the target to the latest format. A program that knows only an earlier format then refuses
/// the target, instead of pruning points whose records it cannot read.
///
/// A program only reads the key file of its own backup key, so all key files must change. The
/// format number is not encrypted, so this needs none of the other keys.
pub async fn raise_format(context: &Context) -> Result<()> {
    let mut is_raised = false;
    for (path, size) in list(context).await? {
        // A damaged key file can be skipped. No release can open the target with it, and the next
        // backup run with its key replaces it.
        let json = read_json(context, &path, size).await?;
        if let Ok(mut file) = serde_json::from_value::<KeyFile>(json) {
            if file.format < LATEST_FORMAT {
                file.format = LATEST_FORMAT;
                reserve::put_record(context, &path, serde_json::to_vec(&file)?.into()).await?;
            }
            is_raised = true;
        }
    }
    let why = "the target has no intact file in its folder `keys`: `kvfs backup run` writes one";
    ensure!(is_raised, AdminError::Conflict(why.into()));
    Ok(())
}

pub fn path(id: &str) -> String {
    format!("{KEYS_FOLDER}/{id}")
}

async fn list(context: &Context) -> Result<Vec<(String, u64)>> {
    let mut files = context.target.list(KEYS_FOLDER).await?;
    files.retain(|(path, _)| path.rsplit('/').next().and_then(unhex_to_vec).is_some());
    Ok(files)
}

async fn read(
    context: &Context,
    backup_key: &BackupKey,
    (name, size): &(String, u64),
) -> Result<Option<TargetKey>> {
    let json = read_json(context, name, *size).await?;
    let version = json["format"].as_u64().unwrap_or(0);
    ensure!(
        version <= LATEST_FORMAT.into(),
        "{name} has format {version}, and this version of kvfs knows format {LATEST_FORMAT}: \
         upgrade this program"
    );
    let open = || {
        let file: KeyFile = serde_json::from_value(json).ok()?;
        let cipher = Cipher::new(backup_key.expose(), &path(&file.salt));
        let KeyFileContent { key, cluster_id } =
            cipher.open_document(&unhex_to_vec(&file.sealed)?)?;
        let key = unhex_to_vec(&key)?.try_into().ok()?;
        Some(TargetKey {
            key,
            cluster_id,
            stored_key_ids: Vec::new(),
        })
    };
    Ok(open())
}

/// Returns `null` for a damaged file.
async fn read_json(context: &Context, path: &str, size: u64) -> Result<serde_json::Value> {
    let bytes = match size {
        0 => None,
        _ => context.read(path, 0..size.min(MAX_FILE_BYTES)).await?,
    };
    Ok(serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_default())
}
