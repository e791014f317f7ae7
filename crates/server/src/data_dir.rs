//! The data directory of `kvfs up` and `kvfs server`. It holds data nodes, the metadata, secrets,
//! and the *client file*, from which local `kvfs` commands get the store's address and credentials.

mod former;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin_api::endpoints::{ACCESS_KEYS, PUT_ACCESS_KEY};
use admin_api::keys::{NewAccessKey, access_key_id};
use anyhow::{Context, Result, ensure};
use bootstrap::client_file::secret_text;
use bootstrap::client_file::{ClientFile, FIRST_KID};
use bootstrap::{RealDisk, Secret, secrets};
use client::HttpAdmin;
use iam::ADMIN;
use platform::workers::blocking;
use platform::{Disk, Entropy};

/// The file in `secrets` with the first access key.
pub const ACCESS_KEY: &str = "access-key";

/// An empty file in `secrets` that exists until the first access key is registered.
const UNREGISTERED: &str = "access-key-unregistered";

/// A data directory.
#[expect(missing_docs)]
pub struct DataDir {
    pub disk: Arc<dyn Disk>,
    pub path: PathBuf,
}

/// The secrets that `up` creates at its first start.
pub struct GeneratedSecrets {
    /// Secret of the first *URL key*, which signs URLs.
    pub url_key: Secret,
    /// Admin token.
    pub admin: Secret,
    /// Cluster secret.
    pub cluster: Secret,
    /// Secret access key for S3.
    pub access: Secret,
}

/// Returns the name of a data node in `up`.
pub fn node_name(number: u32) -> String {
    format!("node-{number}")
}

impl DataDir {
    /// Returns the data directory at `path` on the real file system.
    pub fn real(path: impl Into<PathBuf>) -> Self {
        Self {
            disk: Arc::new(RealDisk),
            path: path.into(),
        }
    }

    /// Returns the directory of the data node `name`.
    pub fn node(&self, name: &str) -> PathBuf {
        self.path.join("nodes").join(name)
    }

    /// Returns the directory of the metadata.
    pub fn meta(&self) -> PathBuf {
        self.path.join("meta")
    }

    /// Returns the file with the ports of `up --processes`.
    pub fn ports_file(&self) -> PathBuf {
        self.path.join("ports.toml")
    }

    /// Returns the client file.
    pub fn client_file(&self) -> PathBuf {
        self.path.join("client.toml")
    }

    /// Returns the URL key for clients: the one in the client file, or the first one.
    pub fn client_key(&self, secrets: &GeneratedSecrets) -> (String, String) {
        match ClientFile::read(&self.client_file()) {
            Ok(file) if file.kid != FIRST_KID => (file.kid, file.secret),
            _ => (FIRST_KID.into(), secret_text(secrets.url_key.expose())),
        }
    }

    /// Creates the directory and missing secrets.
    pub fn prepare(&self, entropy: &dyn Entropy) -> Result<GeneratedSecrets> {
        let path = self.path.display();
        ensure!(
            !self.disk.exists(&self.server_file()),
            "{path} belongs to `kvfs server`; start it that way, or choose another --data-dir"
        );
        self.create()?;
        let secret = |name: &str| self.secret(name, entropy);
        Ok(GeneratedSecrets {
            url_key: secret("urlkey")?,
            admin: secret("admin-token")?,
            cluster: secret("cluster")?,
            access: secret(ACCESS_KEY)?,
        })
    }

    /// Creates the directory.
    pub fn create(&self) -> Result<()> {
        self.refuse_first_format()?;
        let dir = self.secrets();
        platform::disk::make_dir(&*self.disk, &dir)
            .with_context(|| format!("making {}", dir.display()))?;
        // Create the `UNREGISTERED` file first, so that the key is still registered later if this
        // start is interrupted.
        if !self.disk.exists(&dir.join(ACCESS_KEY)) || !self.disk.exists(&self.meta()) {
            self.write(&dir.join(UNREGISTERED), b"")?;
        }
        Ok(())
    }

    /// Returns the secret in the file `name`, which is created if it is missing.
    fn secret(&self, name: &str, entropy: &dyn Entropy) -> Result<Secret> {
        let path = self.secrets().join(name);
        secrets::read_or_generate(&path, entropy)
            .with_context(|| format!("the secret in {}", path.display()))
    }

    /// Returns the file with the name and the disks of a server.
    pub fn server_file(&self) -> PathBuf {
        self.path.join("server.toml")
    }

    /// Returns whether the access key of this directory has yet to be registered in the metadata.
    fn is_access_key_new(&self) -> bool {
        self.disk.exists(&self.secrets().join(UNREGISTERED))
    }

    /// Records durably that the access key must not be registered again.
    fn mark_access_key_used(&self) -> Result<()> {
        let mark = self.secrets().join(UNREGISTERED);
        self.disk
            .remove(&mark)
            .and_then(|()| self.disk.sync_dir(&self.secrets()))
            .with_context(|| format!("removing {}", mark.display()))
    }

    /// Returns the number of data nodes in the directory.
    pub fn nodes(&self) -> u32 {
        // A new directory has none.
        let names = self.disk.list(&self.path.join("nodes")).unwrap_or_default();
        names
            .iter()
            .filter_map(|name| name.strip_prefix("node-")?.parse().ok())
            .max()
            .unwrap_or(0)
    }

    /// Fails if a data node in the directory still has the old on-disk format 1. `kvfs migrate`
    /// converts the data nodes last, so this also finds an interrupted migration.
    pub(crate) fn refuse_first_format(&self) -> Result<()> {
        let is_old = |number| {
            let disk_header = self.node(&node_name(number)).join(dn::disk_header::NAME);
            platform::disk::read(&*self.disk, &disk_header)
                .is_ok_and(|bytes| dn::disk_header::convert_first_format(&bytes).is_some())
        };
        let path = self.path.display();
        ensure!(
            !(1..=self.nodes()).any(is_old),
            "{path} was written by an earlier version of kvfs (format 1): convert it with `kvfs \
             migrate {path}`"
        );
        Ok(())
    }

    /// Reads a text file.
    pub(crate) fn read(&self, path: &Path) -> std::io::Result<String> {
        blocking(|| bootstrap::text::read_from(&*self.disk, path))
    }

    pub(crate) fn exists(&self, path: &Path) -> bool {
        blocking(|| self.disk.exists(path))
    }

    /// Replaces a file durably. Other users cannot read it.
    pub(crate) fn write(&self, path: &Path, bytes: &[u8]) -> Result<()> {
        blocking(|| platform::disk::replace(&*self.disk, path, bytes))
            .with_context(|| format!("writing {}", path.display()))?;
        // The umask is not enough in a directory with a default ACL.
        blocking(|| self.disk.make_private(path));
        Ok(())
    }

    /// Returns the directory of the secrets.
    pub fn secrets(&self) -> PathBuf {
        self.path.join("secrets")
    }
}

/// Registers the access key of the data directory, but only if that key is new and the store has no
/// other key. So a key that an operator has removed does not come back. Returns the key's secret if
/// the store has the key.
pub async fn add_first_key(
    admin: &HttpAdmin,
    data_dir: &DataDir,
    secret: &Secret,
) -> Result<Option<String>> {
    let secret = String::from_utf8(secret.expose().to_vec()).context("the access key")?;
    let id = access_key_id(&secret);
    let mut keys = admin
        .fetch(&ACCESS_KEYS)
        .await
        .context("reading the access keys")?;
    if data_dir.is_access_key_new() {
        if keys.is_empty() {
            let key = NewAccessKey {
                id: id.clone(),
                secret: secret.clone(),
                user: ADMIN.into(),
            };
            let registered = admin.send(&PUT_ACCESS_KEY, &key).await;
            keys = registered.context("registering the first access key")?;
        }
        data_dir.mark_access_key_used()?;
    }
    Ok(keys.iter().any(|key| key.id == id).then_some(secret))
}
