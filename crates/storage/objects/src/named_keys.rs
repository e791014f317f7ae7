//! Finds the encryption keys that requests need, and changes KMS keys.
//!
//! The gateway keeps a copy of the keys, and reads them again when the coordinator's *view* of the
//! cluster announces a later revision of them. A change names the revision that it is based on. So
//! if two gateways create the key `default` at once, one of them fails, reads the keys again, and
//! uses the key that the other has created. A key is used only after its commit.
//!
//! Each KMS key is stored encrypted by its *root*, which is the cluster secret or a master key.

use std::sync::Arc;
use std::time::Duration;

use api::Query;
use api::key_change::KeyChange;
use domain::BucketName;
use domain::change::Refusal;
use domain::config::{MAX_CHANGED_ROWS, Value};
use domain::encryption::{Cipher, ClientKey, DEFAULT_KEY, Encryption, Envelope, Parent, key_path};
use domain::secret::is_key_name;
use futures_util::future::BoxFuture;

use crate::encryption::{
    KeyError, KeySettings, Keyring, KnownKeys, PeerKeys, SecretRisk, is_wrapped,
};
use crate::error::ObjectError;
use crate::service::Objects;

/// Maximum number of attempts to change the keys. An attempt fails only if a concurrent change has
/// succeeded.
const ATTEMPTS: usize = 20;

/// Returns the rows to write, from the current keys.
type Plan<'a> =
    dyn Fn(&Keyring, &KeySettings) -> Result<Vec<(String, Value)>, KeyError> + Sync + 'a;

impl Objects {
    /// Returns the KMS keys. With `is_fresh`, they are read from the metadata instead of the
    /// gateway's copy, and so include every acknowledged change.
    pub fn keyring(&self, is_fresh: bool) -> BoxFuture<'_, Result<Arc<Keyring>, ObjectError>> {
        Box::pin(async move {
            let newest = self.newest_keys();
            let view = (newest.generation, newest.revision);
            let known = self.inner.keys.lock().clone();
            if let Some(known) = known.filter(|known| !is_fresh && known.is_current(view)) {
                return Ok(known.keyring);
            }
            let settings = self.key_settings()?;
            let read = self
                .retrying(|| KnownKeys::read(&*self.inner.meta, view, settings))
                .await?;
            let mut known = self.inner.keys.lock();
            let age = |known: &KnownKeys| (known.view.0, known.keyring.revision, known.view.1);
            if known.as_ref().is_none_or(|known| age(known) <= age(&read)) {
                *known = Some(read.clone());
            }
            Ok(read.keyring)
        })
    }

    /// Returns the KMS keys as they were last read.
    pub fn known_keyring(&self) -> Option<Arc<Keyring>> {
        Some(self.inner.keys.lock().as_ref()?.keyring.clone())
    }

    /// Sets what is known about the master keys of the other servers.
    pub fn set_peer_keys(&self, peers: PeerKeys) {
        *self.inner.peer_keys.lock() = peers;
    }

    /// Refuses from now on the first key that the cluster secret would encrypt, for as long as
    /// `risk` reports that the secret could be lost. Later calls change nothing.
    pub fn guard_first_key(&self, risk: SecretRisk) {
        self.inner.secret_risk.get_or_init(|| risk);
    }

    /// Keeps the KMS keys up to date until the future is dropped, so that [`Self::not_ready`] can
    /// report a key that cannot be decrypted.
    pub fn follow_named_keys(&self) -> BoxFuture<'static, ()> {
        let objects = self.clone();
        Box::pin(async move {
            let mut views = objects.views();
            loop {
                if let Err(error) = objects.keyring(false).await {
                    tracing::debug!(%error, "failed to fetch the KMS keys, will retry");
                }
                // After an error, or if the view does not change, check again after a second.
                tokio::time::timeout(Duration::from_secs(1), views.changed())
                    .await
                    .ok();
            }
        })
    }

    /// Changes the KMS keys. Returns them afterwards.
    pub fn change_keys<'a>(
        &'a self,
        change: &'a KeyChange,
    ) -> BoxFuture<'a, Result<Arc<Keyring>, ObjectError>> {
        Box::pin(async move {
            let has_more = self.inner.peer_keys.lock().has_more.clone();
            if let (KeyChange::GiveUp {}, Some(server)) = (change, has_more) {
                let text = format!(
                    "{server} has a master key that this server lacks; give all servers the \
                     same keys first"
                );
                return Err(KeyError::Refused(text).into());
            }
            self.check_first_key(change).await?;
            self.change_rows(&|keyring, settings| rows_of(change, keyring, settings))
                .await
        })
    }

    /// Fails if `change` would make encrypted objects depend on a cluster secret that is at risk,
    /// while none do yet. Giving up a master key is part of a recovery, and is always allowed.
    async fn check_first_key(&self, change: &KeyChange) -> Result<(), ObjectError> {
        let risk = self.inner.secret_risk.get();
        let Some(risk) = risk.filter(|_| !matches!(change, KeyChange::GiveUp {})) else {
            return Ok(());
        };
        let keyring = self.keyring(true).await?;
        let rows = rows_of(change, &keyring, self.key_settings()?)?;
        let is_first =
            !keyring.needs_cluster_secret() && rows.iter().any(|(_, row)| row.secret.is_some());
        if is_first && risk().await.map_err(ObjectError::NotReady)? {
            return Err(KeyError::SecretUnconfirmed.into());
        }
        Ok(())
    }

    async fn change_rows(&self, plan: &Plan<'_>) -> Result<Arc<Keyring>, ObjectError> {
        let settings = self.key_settings()?;
        for _ in 0..ATTEMPTS {
            let keyring = self.keyring(true).await?;
            let rows = plan(&keyring, settings)?;
            let lacks_first = self.inner.peer_keys.lock().lacks_first.clone();
            if let Some(server) = lacks_first
                && rows.iter().any(|(_, value)| is_wrapped(value))
            {
                return Err(ObjectError::NotReady(format!(
                    "{server} lacks the master key of this server; give all servers the same keys"
                )));
            }
            if self.write_rows(keyring.revision, &rows).await? {
                return self.keyring(true).await;
            }
        }
        Err(ObjectError::NotReady(
            "the KMS keys were changed by other requests at the same time; try again".into(),
        ))
    }

    /// Writes the rows of a change, in several commands if there are many. That is safe, because
    /// each row is valid by itself. Returns `false` if a concurrent change has intervened.
    async fn write_rows(
        &self,
        revision: u64,
        rows: &[(String, Value)],
    ) -> Result<bool, ObjectError> {
        for (seen, rows) in (revision..).zip(rows.chunks(MAX_CHANGED_ROWS)) {
            if !self
                .retrying(|| self.inner.meta.set_config(seen, rows.to_vec()))
                .await?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Prepares the encryption of a new object or part. Returns its envelope and its *parent key*,
    /// the KMS or client key from which the object's key is derived. The envelope has a new salt
    /// and the name of the parent key, but no length yet.
    pub fn new_envelope<'a>(
        &'a self,
        encryption: &'a Encryption,
    ) -> BoxFuture<'a, Result<(Envelope, [u8; 32]), ObjectError>> {
        Box::pin(async move {
            let salt = self.key_settings()?.generate();
            let named = async |name: &str, is_kms| {
                let (version, key) = self.newest_key(name).await?;
                let name = name.to_string();
                Ok::<_, ObjectError>((
                    Parent::Named {
                        name,
                        version,
                        is_kms,
                    },
                    key,
                ))
            };
            let (parent, key) = match encryption {
                Encryption::Managed => named(DEFAULT_KEY, false).await?,
                Encryption::Named(name) => named(name, true).await?,
                Encryption::Client(key) => (
                    Parent::Client {
                        check: key.check(&salt),
                    },
                    key.0,
                ),
            };
            let envelope = Envelope {
                cipher: Cipher::AesGcmPackets,
                parent,
                salt,
                plain_bytes: 0,
            };
            Ok((envelope, key))
        })
    }

    /// Returns the parent key of a body. `client` is the key in the request, if it has one.
    pub(crate) async fn parent_key(
        &self,
        envelope: &Envelope,
        client: Option<&ClientKey>,
    ) -> Result<[u8; 32], ObjectError> {
        if let Parent::Named { name, version, .. } = &envelope.parent {
            return Ok(self.named_key(name, Some(*version)).await?.1);
        }
        match Encryption::of(envelope, client) {
            Some(Encryption::Client(key)) => Ok(key.0),
            _ => Err(KeyError::OfClient.into()),
        }
    }

    /// Returns the encryption for a put of the native API. Creates the bucket if new buckets should
    /// be encrypted. A store without keys has no encrypted bucket, so the metadata is not queried
    /// then.
    pub(crate) fn default_encryption<'a>(
        &'a self,
        bucket: &'a BucketName,
        make_bucket: bool,
    ) -> BoxFuture<'a, Result<Option<Encryption>, ObjectError>> {
        Box::pin(async move {
            let makes = make_bucket && self.encrypts_new(bucket);
            if !makes
                && (self.settings().keys.is_none() || self.keyring(false).await?.keys.is_empty())
            {
                return Ok(None);
            }
            loop {
                match self.query(Query::bucket_encryption(bucket.clone())).await? {
                    Some(found) => return Ok(found.map(|default| default.encryption())),
                    None if !makes => return Ok(None),
                    None => match self.create_bucket(bucket).await {
                        Err(ObjectError::Refused(Refusal::BucketExists { .. })) => {}
                        created => return created.map(|()| Some(Encryption::Managed)),
                    },
                }
            }
        })
    }

    /// Returns whether a new bucket gets a default encryption.
    pub fn encrypts_new(&self, bucket: &BucketName) -> bool {
        let is_set = self
            .settings()
            .keys
            .as_ref()
            .is_some_and(|keys| keys.encrypts_new_buckets);
        is_set && bucket.as_str() != domain::names::SELF_CHECK_BUCKET
    }

    /// Returns the newest version of a key. Only [`DEFAULT_KEY`] is created if it does not exist.
    pub(crate) async fn newest_key(&self, name: &str) -> Result<(u32, [u8; 32]), ObjectError> {
        match self.named_key(name, None).await {
            Err(ObjectError::Key(KeyError::Unknown(_))) if name == DEFAULT_KEY => {
                let created = self
                    .change_keys(&KeyChange::Create { name: name.into() })
                    .await;
                // Read the key even if creating it has failed, because another gateway may have
                // created it first.
                self.named_key(name, None)
                    .await
                    .map_err(|error| created.err().unwrap_or(error))
            }
            found => found,
        }
    }

    /// Returns a version of a key. Before failing, it reads the keys from the metadata, because the
    /// gateway's copy may be outdated.
    async fn named_key(
        &self,
        name: &str,
        version: Option<u32>,
    ) -> Result<(u32, [u8; 32]), ObjectError> {
        match self.keyring(false).await?.key(name, version) {
            Ok(found) => Ok(found),
            Err(_) => Ok(self.keyring(true).await?.key(name, version)?),
        }
    }

    fn key_settings(&self) -> Result<&KeySettings, KeyError> {
        let missing = || KeyError::Refused("this gateway cannot encrypt".into());
        self.settings().keys.as_ref().ok_or_else(missing)
    }
}

/// Returns the rows that a change writes.
fn rows_of(
    change: &KeyChange,
    keyring: &Keyring,
    settings: &KeySettings,
) -> Result<Vec<(String, Value)>, KeyError> {
    let new_version = |name: &str, number| {
        // If this gateway cannot decrypt the existing keys, its root is probably wrong. It must
        // then not add a key, because the other gateways could not decrypt that one.
        if let Some(problem) = keyring.problem() {
            return Err(problem);
        }
        // A new key gets the same root as the newest key, until an operator changes the root of all
        // keys.
        let versions = keyring.keys.values().flat_map(|key| key.versions.values());
        let usable = versions.filter(|version| !version.is_given_up());
        let newest = usable.max_by_key(|version| version.created_ms);
        let root = newest.map_or(settings.root(), |version| version.root);
        Ok(vec![settings.version_row(
            (name, number),
            settings.generate(),
            root,
        )?])
    };
    match change {
        KeyChange::Create { name } if !is_key_name(name) => Err(KeyError::Refused(
            "the name of a key has 1 to 64 letters, digits, '.', '_' or '-'".into(),
        )),
        KeyChange::Create { name } if keyring.keys.contains_key(name) => Err(KeyError::Refused(
            format!("the key {name:?} already exists"),
        )),
        KeyChange::Create { name } => new_version(name, 1),
        KeyChange::Rotate { name } => new_version(name, keyring.key(name, None)?.0 + 1),
        KeyChange::Enable { name } | KeyChange::Disable { name } => {
            if !keyring.keys.contains_key(name) {
                return Err(KeyError::Unknown(name.chars().take(80).collect()));
            }
            Ok(vec![KeySettings::state_row(
                name,
                matches!(change, KeyChange::Disable { .. }),
            )])
        }
        KeyChange::GiveUp {} => rows_without_master_key(keyring, settings),
        KeyChange::Rewrap { root } => {
            let mut rows = Vec::new();
            for (name, key) in &keyring.keys {
                for (number, version) in &key.versions {
                    match version.bytes {
                        Ok(bytes) => {
                            rows.push(settings.version_row((name, *number), bytes, *root)?)
                        }
                        // A key whose root is lost must not block all others.
                        Err(_) if key.is_disabled || version.problem().is_none() => {}
                        Err(why) => return Err(KeyError::Locked(name.clone(), why)),
                    }
                }
            }
            Ok(rows)
        }
    }
}

/// Returns the rows that accept the loss of a master key. They mark the key versions that it has
/// encrypted as lost, and add a new version where the newest one is affected, so that new objects
/// can be encrypted.
fn rows_without_master_key(
    keyring: &Keyring,
    settings: &KeySettings,
) -> Result<Vec<(String, Value)>, KeyError> {
    let mut rows = Vec::new();
    for (name, key) in &keyring.keys {
        // Write the new version first. If the old versions were marked first, repeating an
        // interrupted change would no longer add it.
        if let Some((number, newest)) = key.versions.last_key_value()
            && newest.lacks_master_key()
        {
            rows.push(settings.version_row(
                (name, number + 1),
                settings.generate(),
                settings.root(),
            )?);
        }
        let lost = key
            .versions
            .iter()
            .filter(|(_, version)| version.lacks_master_key());
        rows.extend(lost.map(|(number, version)| (key_path(name, *number), version.given_up())));
    }
    Ok(rows)
}
