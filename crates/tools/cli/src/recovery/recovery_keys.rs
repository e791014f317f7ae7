//! The keys with which `kvfs recover` decrypts objects.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bootstrap::Secret;
use bootstrap::seal::{Purpose, Sealer};
use domain::config::{Config, ConfigRow, Value};
use domain::encryption::{ClientKey, Encryption, Envelope, Parent};
use fsck::Records;
use objects::encryption::{KeyError, Keyring, MasterKeys};

use crate::secrets::read_key_file;
use crate::session::Session;

/// The KMS keys of a backup, and keys of clients.
pub struct RecoveryKeys {
    named: Keyring,
    of_clients: Vec<ClientKey>,
}

impl RecoveryKeys {
    /// Opens the keys with the roots that are given.
    pub fn read(
        session: &Session<'_>,
        records: &Records,
        masters: &MasterKeys,
        client_files: &[PathBuf],
    ) -> Result<Self> {
        let secrets = crate::recovery::node_backups::secrets(session)?;
        let sealer = Sealer::new(secrets.iter().map(Secret::expose));
        let open = |(path, row): &(String, ConfigRow)| {
            let sealed = row.value.secret.as_ref();
            let value = Value {
                document: row.value.document.clone(),
                // The objects of a key that cannot be opened are listed as locked.
                secret: sealed.and_then(|sealed| sealer.open(Purpose::Config, path, sealed).ok()),
            };
            (path.clone(), row.created_ms, value)
        };
        let config = Config {
            revision: 0,
            rows: records.config.iter().map(open).collect(),
        };
        Ok(Self {
            named: Keyring::open(config, masters),
            of_clients: client_files
                .iter()
                .map(|file| read_client_key(file))
                .collect::<Result<_>>()?,
        })
    }

    /// Returns the parent key of a body, or what is missing.
    pub fn parent(&self, envelope: &Envelope) -> Result<[u8; 32], String> {
        let Parent::Named { name, version, .. } = &envelope.parent else {
            let fits = |key: &&ClientKey| Encryption::of(envelope, Some(key)).is_some();
            let key = self.of_clients.iter().find(fits);
            return key
                .map(|key| key.0)
                .ok_or("it needs its --client-key-file".into());
        };
        // Whoever has the root can also enable a key, so a disabled one is used too.
        let key = self
            .named
            .keys
            .get(name)
            .and_then(|key| key.versions.get(version));
        let key = key.ok_or_else(|| KeyError::Unknown(name.clone()).to_string())?;
        key.bytes.map_err(|_| match key.root {
            api::kms::Root::Cluster => format!("the key {name:?} needs its KVFS_CLUSTER_SECRET"),
            api::kms::Root::File => {
                format!("the key {name:?} needs its --master-key-file or --wrapped-key-file")
            }
        })
    }
}

fn read_client_key(path: &Path) -> Result<ClientKey> {
    let bytes = read_key_file(path)?;
    let decoded = || {
        let text = std::str::from_utf8(&bytes)
            .ok()?
            .trim_start_matches('\u{feff}')
            .trim();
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
