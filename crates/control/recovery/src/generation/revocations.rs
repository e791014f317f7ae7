//! Keeps a rollback from reviving access that was revoked after its restore point.
//!
//! An owner who rolls back after an attack has usually revoked the intruder's keys first. So the
//! restored metadata is compared with the metadata that it replaces, before any server uses it:
//!
//! | After the restore point | In the restored metadata |
//! |---|---|
//! | a key was removed, disabled, or given another secret or owner | the key is disabled |
//! | a user was disabled | the user is disabled |
//! | a URL key or the key of a backup was removed or replaced | it is removed |
//! | a session was ended | all sessions end |
//! | the servers got another root key | that key replaces the root key |
//!
//! No other access key of the later metadata is taken over, because the intruder may have created
//! it. The root key and the built-in key are never disabled, because the intruder may have removed
//! them, and the owner needs them to enable the others.
//!
//! A rollback also drops the keys that are newer than its restore point. It records them in the row
//! [`WITHDRAWN_KEYS`], so that a second rollback, to a later point, does not take them for revoked.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::keys::access_key_id;
use bootstrap::seal::{Purpose, Sealer};
use domain::codec;
use domain::config::{
    COMMAND_KEY, ConfigRow, DISABLED_USER_POLICY, IDENTITIES, NAME_TOMBSTONES, REVOKED_TOKENS,
    ROOT_KEYS, SESSION_KEY, SealedValue, USER_KEYS, root_key_hash,
};
use domain::secret::{CredentialRow, CredentialState, Sealed, UrlKeyRow};
use domain::tombstones::{Holder, NameTombstone};
use meta::offsite::OffsiteRow;
use meta::{StorageError, Table, Tables, TablesMut, query};
use serde_json::Value;

/// The path of the row with the fingerprints of the working keys that rollbacks have dropped, as a
/// JSON array. No command reads it, so it needs no level of its own.
const WITHDRAWN_KEYS: &str = "servers/withdrawn-keys";

/// The number of fingerprints that fit into that row. Further keys count as revoked.
const MAX_WITHDRAWN_KEYS: usize = 200;

/// The keys and identities in one state of the metadata.
pub struct Access {
    cluster_id: u128,
    /// The generation and the keys revision, which order the states of one history.
    position: (u64, u64),
    account_keys: BTreeMap<String, CredentialRow>,
    config: BTreeMap<String, ConfigRow>,
    url_keys: BTreeMap<String, UrlKeyRow>,
    offsite: OffsiteRow,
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
    rows: Vec<(Table, Vec<u8>, Option<Vec<u8>>)>,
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
    /// The fingerprints of the keys that `replaced` lacks only because of an earlier rollback.
    withdrawn: Vec<String>,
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
            url_keys: BTreeMap::from_iter(query::url_keys(tables)?),
            offsite: meta::offsite::row(tables)?,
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

    /// Returns the fingerprints of the enabled keys of accounts and of enabled users.
    fn working_keys(&self) -> BTreeMap<&str, String> {
        let mut keys = BTreeMap::new();
        for id in self.account_keys.keys() {
            keys.insert(id.as_str(), self.account_key(id));
        }
        let mut disabled_users = BTreeSet::new();
        for (path, row) in &self.config {
            if let Some(id) = path.strip_prefix(USER_KEYS) {
                keys.insert(id, self.user_key(path));
            } else if let Some(user) = document(row)
                && user["inline"].get(DISABLED_USER_POLICY).is_some()
            {
                disabled_users.extend(user["id"].as_str().map(String::from));
            }
        }
        let works = |key: &Key<'_>| key.is_enabled && !disabled_users.contains(&key.owner);
        keys.into_iter()
            .filter_map(|(id, key)| Some((id, key.filter(works)?.fingerprint()?)))
            .collect()
    }

    fn withdrawn_keys(&self) -> Vec<String> {
        let row = self.config.get(WITHDRAWN_KEYS);
        let parsed = row.and_then(|row| serde_json::from_slice(&row.value.document).ok());
        parsed.unwrap_or_default()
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

impl Key<'_> {
    /// Returns a short hash of the sealed secret, which each registration of a key changes.
    fn fingerprint(&self) -> Option<String> {
        let hash = domain::ChunkId::of(&self.secret?.0);
        Some(domain::id::hex(&hash.as_bytes()[..8]))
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
            withdrawn: replaced.withdrawn_keys(),
            found: Self::default(),
        };
        comparison.compare_account_keys();
        comparison.compare_identities();
        comparison.compare_sessions();
        if relation == Relation::Successor {
            comparison.compare_url_keys();
            comparison.compare_backups();
            comparison.record_withdrawn_keys();
        }
        Ok(comparison.found)
    }

    /// Writes the changes into the restored tables.
    pub(super) fn apply(&self, restored: &mut dyn TablesMut) -> Result<(), StorageError> {
        for (table, key, value) in &self.rows {
            match value {
                Some(value) => restored.put(*table, key, value)?,
                None => restored.delete(*table, key)?,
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
        let new_root_hash = replaced.root_key_hash(sealer);
        let is_root_replaced = self.relation == Relation::Successor
            && new_root_hash.is_some()
            && new_root_hash != restored.root_key_hash(sealer);
        let new_root = is_root_replaced.then(|| self.replace_root_key()).flatten();

        for (id, row) in &restored.account_keys {
            if Some(id) == new_root.as_ref()
                || Some(id) == root && is_root_replaced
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

    /// Replaces the root key with the one that the servers have registered since, which only their
    /// settings can cause, and returns its id. If that key was removed, the servers register it
    /// again from their settings.
    fn replace_root_key(&mut self) -> Option<String> {
        let Self {
            restored,
            replaced,
            sealer,
            ..
        } = *self;
        if let Some(former) = restored.root_key_id(sealer) {
            self.write(Table::Credentials, former, None);
        }
        let id = replaced.root_key_id(sealer)?;
        if restored.config.contains_key(&format!("{USER_KEYS}{id}")) {
            return None;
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

    /// Removes the revoked URL keys. A store needs a primary one, so if none is left, it keeps that
    /// of the replaced metadata.
    fn compare_url_keys(&mut self) {
        let Self {
            restored, replaced, ..
        } = *self;
        let mut kept = Vec::new();
        for (kid, row) in &restored.url_keys {
            let later = replaced.url_keys.get(kid);
            if later
                .is_some_and(|later| self.has_same_secret(&url_key(kid, row), &url_key(kid, later)))
            {
                kept.push((kid, row));
            } else {
                self.write(Table::UrlKeys, kid, None);
            }
        }
        if kept.iter().all(|(_, row)| !row.primary) {
            let later_primary = replaced.url_keys.iter().filter(|(_, row)| row.primary);
            if let Some((kid, row)) = kept.into_iter().chain(later_primary).next() {
                let primary = UrlKeyRow {
                    primary: true,
                    ..row.clone()
                };
                self.write(Table::UrlKeys, kid, Some(codec::encode(&primary)));
            }
        }
    }

    /// Removes the backups whose key was revoked, because such a key can copy the whole store.
    fn compare_backups(&mut self) {
        let mut row = self.restored.offsite.clone();
        row.backups.retain(|name, backup| {
            let later = self.replaced.offsite.backups.get(name);
            later.is_some_and(|later| later.token_hash == backup.token_hash)
        });
        if row.backups.len() < self.restored.offsite.backups.len() {
            self.write(
                Table::Cluster,
                meta::keys::OFFSITE,
                Some(codec::encode(&row)),
            );
        }
    }

    fn record_withdrawn_keys(&mut self) {
        // Leave out the keys that are back, so that their next removal counts.
        let restored = BTreeSet::from_iter(self.restored.working_keys().into_values());
        let mut withdrawn = Vec::from_iter(self.replaced.working_keys().into_values());
        withdrawn.append(&mut self.withdrawn);
        withdrawn.retain(|fingerprint| !restored.contains(fingerprint));
        withdrawn.truncate(MAX_WITHDRAWN_KEYS);
        let row = (!withdrawn.is_empty()).then(|| ConfigRow {
            created_ms: 0,
            value: SealedValue {
                document: Value::from(withdrawn).to_string().into_bytes(),
                secret: None,
            },
        });
        self.write(
            Table::Config,
            WITHDRAWN_KEYS,
            row.as_ref().map(codec::encode),
        );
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
        } else if restored
            .fingerprint()
            .is_some_and(|found| self.withdrawn.contains(&found))
        {
            return false;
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

    fn write(&mut self, table: Table, key: impl AsRef<[u8]>, value: Option<Vec<u8>>) {
        self.found.rows.push((table, key.as_ref().into(), value));
    }
}

fn url_key<'a>(kid: &str, row: &'a UrlKeyRow) -> Key<'a> {
    Key {
        owner: String::new(),
        is_enabled: true,
        secret: Some(&row.secret),
        seal: (Purpose::UrlKey, kid.into()),
    }
}

/// Returns the document of a row, if it is a JSON object.
fn document(row: &ConfigRow) -> Option<Value> {
    let parsed = serde_json::from_slice(&row.value.document).ok();
    parsed.filter(Value::is_object)
}
