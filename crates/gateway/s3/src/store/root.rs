//! Recognizes the root key, which is the administrator's access key. The metadata has a record with
//! the key's hash, so that all servers agree on which key that is.

use std::sync::Arc;
use std::time::Duration;

use api::Query;
use domain::config::{COMMAND_KEY, ROOT_KEYS, root_key_hash};
use domain::keys_version::KeysVersion;
use iam::ADMIN;
use iam::Identities;
use s3_wire::error::Result;
use subtle::ConstantTimeEq;

use super::Store;

/// The interval at which the gateway checks whether any access key has changed.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A gateway's copy of the root key's record.
#[derive(Default)]
pub(super) struct RootRecord {
    /// The version of the store's access keys, taken before the record was read. A newer version
    /// means that the record may be outdated.
    version: Option<KeysVersion>,
    hashes: Vec<u8>,
}

impl Store {
    /// Keeps the gateway's copy of the record up to date, so that the root key also works while the
    /// metadata has no leader.
    pub async fn follow_root(self: Arc<Self>) {
        loop {
            if let Err(error) = self.refresh_root().await {
                tracing::debug!(%error, "failed to read the record of the root key, will retry");
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Reads the record, if a key has changed since the last time.
    pub async fn refresh_root(&self) -> Result<()> {
        let version = Some(self.keys_version());
        if self.root.lock().version >= version {
            return Ok(());
        }
        let mut rows = self.query(Query::config()).await?.rows.into_iter();
        let hashes = rows
            .find(|row| row.0 == ROOT_KEYS)
            .and_then(|row| row.2.secret);
        let mut known = self.root.lock();
        if known.version < version {
            *known = RootRecord {
                version,
                hashes: hashes.unwrap_or_default(),
            };
        }
        Ok(())
    }

    /// Returns the id of the access key that the servers have created for the `kvfs` command line.
    pub async fn command_key_id(&self) -> Result<Option<String>> {
        let mut rows = self.query(Query::config()).await?.rows.into_iter();
        let row = rows.find(|row| row.0 == COMMAND_KEY);
        let secret = row.and_then(|row| row.2.secret);
        Ok(secret.map(|secret| admin_api::keys::access_key_id(&String::from_utf8_lossy(&secret))))
    }

    /// Returns whether `id` belongs to the root key, and that key is enabled.
    pub fn is_root(&self, id: &str) -> bool {
        let key = self.access_key(id).filter(|key| key.user == ADMIN);
        key.is_some_and(|key| {
            let hash = root_key_hash(id, &key.secret);
            let known = self.root.lock();
            known
                .hashes
                .get(..hash.len())
                .is_some_and(|stored| stored.ct_eq(&hash).into())
        })
    }
}
