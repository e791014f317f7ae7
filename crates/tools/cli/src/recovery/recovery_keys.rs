//! The keys with which `kvfs recover` and `kvfs backup get` decrypt objects.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bootstrap::Secret;
use bootstrap::seal::{Purpose, Sealer};
use clap::Args;
use domain::config::{Config, ConfigRow, Value};
use domain::encryption::{ClientKey, Encryption, Envelope, Parent};
use objects::encryption::{KeyError, Keyring, MasterKeys};

use crate::secrets::read_raw_key_or_text;
use crate::session::Session;

/// The KMS keys in a backup, and the SSE-C keys that the user has supplied.
pub struct RecoveryKeys {
    kms_keys: Keyring,
    client_keys: Vec<ClientKey>,
}

// The arguments that name keys. The cluster secret comes from the environment.
#[derive(Args)]
pub struct KeyOptions {
    /// Decrypt objects whose master key is in this file.
    #[arg(long, value_name = "FILE")]
    master_key_file: Option<PathBuf>,
    /// Decrypt objects of SSE-C with this key: 32 bytes, raw or in base64. Can be repeated.
    #[arg(long = "client-key-file", value_name = "FILE")]
    client_key_files: Vec<PathBuf>,
    #[command(flatten)]
    vault: crate::VaultOptions,
}

/// The keys that the user has given.
pub struct GivenKeys {
    secrets: Vec<Secret>,
    master_keys: MasterKeys,
    client_keys: Vec<ClientKey>,
}

impl KeyOptions {
    /// Reads the keys. Call this first, so that a wrong path fails before any long work.
    pub async fn read(self, session: &Session<'_>) -> Result<GivenKeys> {
        let vault = self
            .vault
            .check()
            .map_err(|expected| anyhow::anyhow!("expected {expected}"))?;
        let master_keys = match (&self.master_key_file, vault) {
            (Some(path), _) => crate::read_master_keys(path)?,
            (None, Some(vault)) => vault.master_keys().await?,
            (None, None) => MasterKeys::default(),
        };
        let files = self.client_key_files.iter();
        Ok(GivenKeys {
            secrets: crate::recovery::node_backups::secrets(session)?,
            master_keys,
            client_keys: files
                .map(|file| read_client_key(file))
                .collect::<Result<_>>()?,
        })
    }
}

impl RecoveryKeys {
    /// Decrypts the KMS keys in the configuration of a store, as far as the given keys can.
    pub fn open(given: GivenKeys, rows: &[(String, ConfigRow)]) -> Self {
        let sealer = Sealer::new(given.secrets.iter().map(Secret::expose));
        let open = |(path, row): &(String, ConfigRow)| {
            let sealed = row.value.secret.as_ref();
            let value = Value {
                document: row.value.document.clone(),
                // Ignore a KMS key that cannot be decrypted. The objects that need it are later
                // reported as locked, and the others can still be saved.
                secret: sealed.and_then(|sealed| sealer.open(Purpose::Config, path, sealed).ok()),
            };
            (path.clone(), row.created_ms, value)
        };
        let config = Config {
            revision: 0,
            rows: rows.iter().map(open).collect(),
        };
        Self {
            kms_keys: Keyring::open(config, &given.master_keys),
            client_keys: given.client_keys,
        }
    }

    /// Returns the key from which an object's own key is derived, or a message that says which key
    /// is missing.
    pub fn parent(&self, envelope: &Envelope) -> Result<[u8; 32], String> {
        let Parent::Named { name, version, .. } = &envelope.parent else {
            return self.client_key(envelope).map(|key| key.0);
        };
        // Use a disabled KMS key too, because whoever has the master key could also enable it.
        let key = self
            .kms_keys
            .keys
            .get(name)
            .and_then(|key| key.versions.get(version));
        let key = key.ok_or_else(|| KeyError::Unknown(name.clone()).to_string())?;
        key.bytes.map_err(|_| match key.root {
            api::key_change::Root::Cluster => {
                format!("the key {name:?} needs its KVFS_CLUSTER_SECRET")
            }
            api::key_change::Root::File => {
                format!("the key {name:?} needs its --master-key-file or --wrapped-key-file")
            }
        })
    }

    /// Returns the encryption that a request must ask for to store an object as it was, or a
    /// message that says which key is missing.
    pub fn encryption(&self, envelope: &Envelope) -> Result<Encryption, String> {
        match Encryption::of(envelope, None) {
            Some(encryption) => Ok(encryption),
            None => self.client_key(envelope).cloned().map(Encryption::Client),
        }
    }

    fn client_key(&self, envelope: &Envelope) -> Result<&ClientKey, String> {
        let fits = |key: &&ClientKey| Encryption::of(envelope, Some(key)).is_some();
        let key = self.client_keys.iter().find(fits);
        key.ok_or("it needs its --client-key-file".into())
    }
}

fn read_client_key(path: &Path) -> Result<ClientKey> {
    let bytes = read_raw_key_or_text(path)?;
    let decoded = || {
        let text = bootstrap::text::trimmed(std::str::from_utf8(&bytes).ok()?);
        let decoded = BASE64_STANDARD
            .decode(text)
            .ok()
            .and_then(|bytes| bytes.try_into().ok());
        decoded.or_else(|| text.as_bytes().try_into().ok())
    };
    let key = bytes.as_slice().try_into().ok().or_else(decoded);
    key.map(ClientKey).with_context(|| {
        format!(
            "{} has no key; expected 32 bytes, raw or in base64",
            path.display()
        )
    })
}
