//! Keeps a rollback from reviving access that was revoked after its restore point.
//!
//! An owner who rolls back after an attack has usually revoked the intruder's keys first. So the
//! restored metadata is compared with the metadata that it replaces, before any server uses it:
//!
//! | After the restore point | In the restored metadata |
//! |---|---|
//! | a key was removed, disabled, or given another secret or owner | the key is disabled |
//! | a user was disabled | the user is disabled |
//! | a session was ended | all sessions end |
//! | the servers got another root key | that key replaces the root key |
//!
//! No other key of the later metadata is taken over, because the intruder may have created it. The
//! root key and the built-in key are never disabled, because the intruder may have removed them,
//! and the owner needs them to enable the others.

use std::collections::BTreeMap;

use api::keys::access_key_id;
use bootstrap::seal::{Purpose, Sealer};
use domain::codec;
use domain::config::{
    COMMAND_KEY, ConfigRow, DISABLED_USER_POLICY, IDENTITIES, NAME_TOMBSTONES, REVOKED_TOKENS,
    ROOT_KEYS, SESSION_KEY, USER_KEYS, root_key_hash,
};
use domain::secret::{CredentialRow, CredentialState, Sealed};
use domain::tombstones::{Holder, NameTombstone};
use meta::{StorageError, Table, Tables, TablesMut, query};
use serde_json::Value;

/// The keys and identities in one state of the metadata.
pub struct Access {
    cluster_id: u128,
    /// The generation and the keys revision, which order the states of one history.
    position: (u64, u64),
    account_keys: BTreeMap<String, CredentialRow>,
    config: BTreeMap<String, ConfigRow>,
}

/// How the replaced metadata relates to the restored one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// It continues the restored metadata, so a key that it lacks was removed.
    Successor,
    /// Each has changes that the other lacks, so only a tombstone proves that a key was removed or
    /// replaced.
    Diverged,
}

/// The changes that keep revoked access out of restored metadata.
#[derive(Default)]
pub struct Revocations {
    /// The ids of the keys that are disabled.
    pub disabled_keys: Vec<String>,
    /// The ids of the root key and the built-in key, if they were revoked and work again.
    pub returning_keys: Vec<String>,
    /// Whether a secret could not be decrypted, so that `disabled_keys` may have too many keys.
    pub lacks_secret: bool,
    /// The rows to write. `None` deletes a row.
    rows: Vec<(Table, String, Option<Vec<u8>>)>,
}

/// An access key of an account or of a user.
struct Key<'a> {
    /// The name of the account, or the id of the user.
    owner: String,
    is_enabled: bool,
    secret: Option<&'a Sealed>,
    /// The purpose and the name under which the secret is sealed.
    seal: (Purpose, String),
}

struct Comparison<'a> {
    restored: &'a Access,
    replaced: &'a Access,
    relation: Relation,
    sealer: &'a Sealer,
    found: Revocations,
}

impl Access {
    /// Reads all keys and identities. Blocks.
    pub fn read(tables: &dyn Tables) -> Result<Self, StorageError> {
        let cluster = query::cluster(tables)?;
        Ok(Self {
            cluster_id: cluster.as_ref().map_or(0, |row| row.cluster_id),
            position: cluster.map_or((0, 0), |row| (row.generation, row.keys_revision)),
            account_keys: BTreeMap::from_iter(query::credentials(tables, None, usize::MAX)?),
            config: BTreeMap::from_iter(query::config(tables)?),
        })
    }

    fn account_key(&self, id: &str) -> Option<Key<'_>> {
        let row = self.account_keys.get(id)?;
        Some(Key {
            owner: row.user.clone(),
            is_enabled: row.state == CredentialState::Active,
            secret: Some(&row.secret),
            seal: (Purpose::Credential, id.into()),
        })
    }

    fn user_key(&self, path: &str) -> Option<Key<'_>> {
        let row = self.config.get(path)?;
        let document = document(row)?;
        Some(Key {
            owner: document["user"].as_str()?.into(),
            is_enabled: document["is_active"] == true,
            secret: row.value.secret.as_ref(),
            seal: (Purpose::Config, path.into()),
        })
    }

    /// Returns the last time at which a key was removed, replaced, or had its sessions ended.
    fn tombstone_ms(&self, id: &str) -> Option<u64> {
        let rows = self.config.range(NAME_TOMBSTONES.to_string()..);
        rows.take_while(|(path, _)| path.starts_with(NAME_TOMBSTONES))
            .filter(|(path, _)| path.ends_with(id))
            .filter_map(|(_, row)| serde_json::from_slice(&row.value.document).ok())
            .filter(|found: &NameTombstone| found.holder == Holder::Key && found.name == id)
            .map(|tombstone| tombstone.at_ms)
            .max()
    }

    /// Returns the decrypted secret of a row of the configuration.
    fn secret(&self, path: &str, sealer: &Sealer) -> Option<Vec<u8>> {
        let sealed = self.config.get(path)?.value.secret.as_ref()?;
        sealer.open(Purpose::Config, path, sealed).ok()
    }

    /// Returns the hash of the newest root key, even if that key was removed.
    fn root_key_hash(&self, sealer: &Sealer) -> Option<[u8; 32]> {
        self.secret(ROOT_KEYS, sealer)?.first_chunk().copied()
    }

    fn root_key_id(&self, sealer: &Sealer) -> Option<&String> {
        let hash = self.root_key_hash(sealer)?;
        let mut keys = self.account_keys.iter();
        let root = keys.find(|(id, row)| {
            let secret = sealer.open(Purpose::Credential, id, &row.secret);
            secret.is_ok_and(|secret| root_key_hash(id, &secret) == hash)
        });
        root.map(|(id, _)| id)
    }

    fn built_in_key_id(&self, sealer: &Sealer) -> Option<String> {
        let secret = self.secret(COMMAND_KEY, sealer)?;
        Some(access_key_id(&String::from_utf8_lossy(&secret)))
    }
}

impl Revocations {
    /// Finds what `replaced` has revoked of the access in `restored`. Metadata of another store,
    /// or from before the restore point, has revoked nothing. Blocks.
    pub fn find(
        restored: &dyn Tables,
        replaced: &Access,
        relation: Relation,
        sealer: &Sealer,
    ) -> Result<Self, StorageError> {
        let restored = &Access::read(restored)?;
        let is_older = relation == Relation::Successor && replaced.position < restored.position;
        if is_older || replaced.cluster_id != restored.cluster_id {
            return Ok(Self::default());
        }
        let mut comparison = Comparison {
            restored,
            replaced,
            relation,
            sealer,
            found: Self::default(),
        };
        comparison.compare_account_keys();
        comparison.compare_identities();
        comparison.compare_sessions();
        Ok(comparison.found)
    }

    /// Writes the changes into the restored tables.
    pub fn apply(&self, restored: &mut dyn TablesMut) -> Result<(), StorageError> {
        for (table, key, value) in &self.rows {
            match value {
                Some(value) => restored.put(*table, key.as_bytes(), value)?,
                None => restored.delete(*table, key.as_bytes())?,
            };
        }
        Ok(())
    }
}

impl Comparison<'_> {
    fn compare_account_keys(&mut self) {
        let Self {
            restored,
            replaced,
            sealer,
            ..
        } = *self;
        let root = restored.root_key_id(sealer);
        let built_in = restored.built_in_key_id(sealer);
        let is_unreadable = |path: &&str| {
            let row = restored.config.get(*path);
            row.is_some_and(|row| row.value.secret.is_some())
                && restored.secret(path, sealer).is_none()
        };
        let knows_owner_keys = ![ROOT_KEYS, COMMAND_KEY].iter().any(is_unreadable);
        let new_root = self.take_over_root_key();

        for (id, row) in &restored.account_keys {
            if Some(id) == new_root.as_ref()
                || Some(id) == root && new_root.is_some()
                || !self.is_revoked(id, restored.account_key(id), replaced.account_key(id))
            {
                continue;
            }
            if Some(id) == built_in.as_ref() {
                // If the built-in key was replaced, the servers replace it again before they serve.
                if replaced.built_in_key_id(sealer) == built_in {
                    self.found.returning_keys.push(id.clone());
                }
            } else if Some(id) == root {
                self.found.returning_keys.push(id.clone());
            } else {
                let disabled = CredentialRow {
                    state: CredentialState::Disabled,
                    ..row.clone()
                };
                self.write(Table::Credentials, id, Some(codec::encode(&disabled)));
                self.found.disabled_keys.push(id.clone());
                self.found.lacks_secret |= !knows_owner_keys;
            }
        }
    }

    /// Replaces the root key if the servers have registered another one since, which only their
    /// settings can cause. Returns the id of that key.
    fn take_over_root_key(&mut self) -> Option<String> {
        let Self {
            restored,
            replaced,
            sealer,
            ..
        } = *self;
        let id = replaced.root_key_id(sealer)?;
        if self.relation == Relation::Diverged
            || replaced.root_key_hash(sealer) == restored.root_key_hash(sealer)
            || restored.config.contains_key(&format!("{USER_KEYS}{id}"))
        {
            return None;
        }
        if let Some(former) = restored.root_key_id(sealer) {
            self.write(Table::Credentials, former, None);
        }
        let key = codec::encode(&replaced.account_keys[id]);
        self.write(Table::Credentials, id, Some(key));
        let history = codec::encode(&replaced.config[ROOT_KEYS]);
        self.write(Table::Config, ROOT_KEYS, Some(history));
        Some(id.clone())
    }

    fn compare_identities(&mut self) {
        let Self {
            restored, replaced, ..
        } = *self;
        for (path, row) in &restored.config {
            let Some(original) = document(row).filter(|_| path.starts_with(IDENTITIES)) else {
                continue;
            };
            let mut edited = original.clone();
            if let Some(id) = path.strip_prefix(USER_KEYS) {
                if self.is_revoked(id, restored.user_key(path), replaced.user_key(path)) {
                    edited["is_active"] = false.into();
                    self.found.disabled_keys.push(id.into());
                }
            } else if let Some(later) = replaced.config.get(path).and_then(document) {
                if let Some(policy) = later["inline"].get(DISABLED_USER_POLICY) {
                    edited["inline"][DISABLED_USER_POLICY] = policy.clone();
                }
                // Sessions and shared links are valid only with the count of their time.
                if later["revocations"].as_u64() > original["revocations"].as_u64() {
                    edited["revocations"] = later["revocations"].clone();
                }
            }
            if edited != original {
                let mut row = row.clone();
                row.value.document = edited.to_string().into_bytes();
                self.write(Table::Config, path, Some(codec::encode(&row)));
            }
        }
    }

    /// Ends all sessions if any may have been ended since. The rows that have ended them refer to
    /// revisions of the replaced metadata, and cannot be taken over. Gateways generate a new
    /// session key when they need one.
    fn compare_sessions(&mut self) {
        let has_ended_sessions = self.replaced.config.iter().any(|(path, row)| {
            (path.starts_with(NAME_TOMBSTONES) || path.starts_with(REVOKED_TOKENS))
                && self.restored.config.get(path) != Some(row)
        });
        if has_ended_sessions {
            self.write(Table::Config, SESSION_KEY, None);
        }
    }

    /// Returns whether a key works in the restored metadata, and was revoked in the replaced one.
    fn is_revoked(&mut self, id: &str, restored: Option<Key<'_>>, later: Option<Key<'_>>) -> bool {
        let Some(restored) = restored.filter(|key| key.is_enabled) else {
            return false;
        };
        if let Some(later) = later {
            if !later.is_enabled {
                return true;
            }
            if later.owner == restored.owner && self.has_same_secret(&restored, &later) {
                return false;
            }
        }
        self.relation == Relation::Successor
            || self.replaced.tombstone_ms(id) > self.restored.tombstone_ms(id)
    }

    /// Compares the plain secrets, because a change of the cluster secret encrypts them anew.
    fn has_same_secret(&mut self, one: &Key<'_>, other: &Key<'_>) -> bool {
        if one.secret == other.secret {
            return true;
        }
        let open = |key: &Key<'_>| self.sealer.open(key.seal.0, &key.seal.1, key.secret?).ok();
        let secrets = open(one).zip(open(other));
        self.found.lacks_secret |= secrets.is_none();
        secrets.is_some_and(|(one, other)| one == other)
    }

    fn write(&mut self, table: Table, key: &str, value: Option<Vec<u8>>) {
        self.found.rows.push((table, key.into(), value));
    }
}

/// Returns the document of a row, if it is a JSON object.
fn document(row: &ConfigRow) -> Option<Value> {
    let parsed = serde_json::from_slice(&row.value.document).ok();
    parsed.filter(Value::is_object)
}
