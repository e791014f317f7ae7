//! The secrets that a backup on the data nodes depends on.
//!
//! A backup is only useful if the current secrets can restore it, and a secret that was replaced
//! must not be able to open it. So each backup records a digest of the key that encrypts it, and of
//! the wrapped KMS keys that it contains. The data nodes keep two backups, and both are replaced
//! when that digest changes (ADR 150).

use api::MetaError;
use bootstrap::BackupKey;
use domain::config::{NAMED_KEYS, UNCONFIRMED_SECRET};
use domain::{ChunkId, codec};
use meta::{Tables, backups, query};

use crate::core::Core;

/// The dependencies of a backup that would be written now.
pub(crate) struct RestoreSecrets {
    /// The key that encrypts the backup. `None` if there is no cluster secret, or if the only copy
    /// of the secret could be lost together with the metadata.
    pub key: Option<BackupKey>,
    /// Whether the store has generated its cluster secret itself, and no operator has confirmed
    /// saving a copy of that secret.
    pub is_secret_unconfirmed: bool,
    pub digest: String,
}

impl RestoreSecrets {
    pub fn read(core: &Core, tables: &dyn Tables) -> Result<Self, MetaError> {
        let key = core.settings.backup_key.clone();
        let id = key.as_ref().map(BackupKey::id);
        let mut rows = query::plain_config(tables)?;
        let unconfirmed_key_id = rows.iter().find(|(path, _)| path == UNCONFIRMED_SECRET);
        let unconfirmed_key_id = unconfirmed_key_id
            .and_then(|(_, row)| serde_json::from_slice(&row.value.document).ok());
        let is_secret_unconfirmed = id.is_some() && unconfirmed_key_id == id;

        // Keep only the rows of KMS key versions, because the other rows of the configuration
        // contain no wrapped keys.
        rows.retain(|(path, _)| {
            path.strip_prefix(NAMED_KEYS)
                .is_some_and(|rest| rest.contains('/'))
        });
        let digest = ChunkId::of(&codec::encode(&(id, is_secret_unconfirmed, rows)));
        Ok(Self {
            key: key.filter(|_| !is_secret_unconfirmed),
            is_secret_unconfirmed,
            digest: digest.to_hex()[..16].into(),
        })
    }

    /// Returns whether the nodes may still list a backup with other dependencies.
    pub fn have_changed(&self, tables: &dyn Tables) -> Result<bool, MetaError> {
        let listed = backups::list(tables)?;
        Ok(listed
            .iter()
            .any(|backup| backup.info.keys_digest() != Some(&self.digest)))
    }
}

/// Fails if this coordinator has a wrong cluster secret. It would otherwise replace the good
/// backups with backups that the right secret cannot decrypt.
pub(super) fn check_secret(core: &Core, tables: &dyn Tables) -> Result<(), MetaError> {
    let keys = query::url_keys(tables)?;
    let is_secret_correct = keys
        .iter()
        .any(|(_, row)| core.settings.sealer.is_current(&row.secret));
    if is_secret_correct || keys.is_empty() || core.settings.backup_key.is_none() {
        return Ok(());
    }
    let reason = "the keys in the metadata have another cluster secret; set \
        KVFS_OLD_CLUSTER_SECRET";
    Err(MetaError::Unavailable {
        reason: reason.into(),
    })
}
