//! The directory of `kvfs up` and `kvfs server`: nodes, metadata, secrets, and the client file.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use api::{Disk, Entropy};
use bootstrap::client_file::secret_text;
use bootstrap::client_file::{ClientFile, FIRST_KID};
use bootstrap::{RealDisk, Secret, secrets};

/// The file in `secrets` with the first access key.
pub const ACCESS_KEY: &str = "access-key";

/// An empty file in `secrets` that exists until the first access key is registered.
const UNREGISTERED: &str = "access-key-unregistered";

/// A data directory.
pub struct DataDir(pub PathBuf);

/// The secrets that `up` creates at its first start.
pub struct Secrets {
    /// Secret of the first URL key.
    pub url_key: Secret,
    /// Admin token.
    pub admin: Secret,
    /// Cluster secret.
    pub cluster: Secret,
    /// Secret access key for S3.
    pub access: Secret,
}

impl DataDir {
    /// Returns the directory of the data node `name`.
    pub fn node(&self, name: &str) -> PathBuf {
        self.0.join("nodes").join(name)
    }

    /// Returns the directory of the metadata.
    pub fn meta(&self) -> PathBuf {
        self.0.join("meta")
    }

    /// Returns the file with the ports of `up --processes`.
    pub fn ports_file(&self) -> PathBuf {
        self.0.join("ports.toml")
    }

    /// Returns the client file.
    pub fn client_file(&self) -> PathBuf {
        self.0.join("client.toml")
    }

    /// Returns the URL key for clients: the one in the client file, or the first one.
    pub fn client_key(&self, secrets: &Secrets) -> (String, String) {
        match ClientFile::read(&self.client_file()) {
            Ok(file) if file.kid != FIRST_KID => (file.kid, file.secret),
            _ => (FIRST_KID.into(), secret_text(secrets.url_key.expose())),
        }
    }

    /// Creates the directory and missing secrets.
    pub fn prepare(&self, entropy: &dyn Entropy) -> Result<Secrets> {
        let path = self.0.display();
        ensure!(
            !self.server_file().exists(),
            "{path} belongs to `kvfs server`; start it so, or choose another --data-dir"
        );
        self.create()?;
        let secret = |name: &str| self.secret(name, entropy);
        Ok(Secrets {
            url_key: secret("urlkey")?,
            admin: secret("admin-token")?,
            cluster: secret("cluster")?,
            access: secret(ACCESS_KEY)?,
        })
    }

    /// Creates the directory.
    pub fn create(&self) -> Result<()> {
        cli::migrate::refuse_first_format(&self.0)?;
        let dir = self.secrets();
        std::fs::create_dir_all(&dir).with_context(|| format!("making {}", dir.display()))?;
        // The mark comes first, so that a start that is interrupted still registers the key later.
        if !dir.join(ACCESS_KEY).exists() || !self.meta().exists() {
            let mark = dir.join(UNREGISTERED);
            api::disk::replace(&RealDisk, &mark, b"")
                .with_context(|| format!("writing {}", mark.display()))?;
        }
        Ok(())
    }

    /// Returns the secret in the file `name`, which is created if it is missing.
    pub fn secret(&self, name: &str, entropy: &dyn Entropy) -> Result<Secret> {
        let path = self.secrets().join(name);
        secrets::read_or_draw(&path, entropy)
            .with_context(|| format!("the secret in {}", path.display()))
    }

    /// Returns the file with the name and the disks of a server.
    pub fn server_file(&self) -> PathBuf {
        self.0.join("server.toml")
    }

    /// Returns whether the metadata has never had the access key of this directory.
    pub fn is_access_key_new(&self) -> bool {
        self.secrets().join(UNREGISTERED).exists()
    }

    /// Records durably that the access key must not be registered again.
    pub fn mark_access_key_used(&self) -> Result<()> {
        let mark = self.secrets().join(UNREGISTERED);
        RealDisk
            .remove(&mark)
            .and_then(|()| RealDisk.sync_dir(&self.secrets()))
            .with_context(|| format!("removing {}", mark.display()))
    }

    /// Returns the directory of the secrets.
    pub fn secrets(&self) -> PathBuf {
        self.0.join("secrets")
    }

    /// Returns the number of data nodes in the directory.
    pub fn nodes(&self) -> u32 {
        let entries = std::fs::read_dir(self.0.join("nodes"))
            .into_iter()
            .flatten()
            .flatten();
        let number = |name: String| name.strip_prefix("node-")?.parse::<u32>().ok();
        entries
            .filter_map(|entry| number(entry.file_name().to_string_lossy().into_owned()))
            .max()
            .unwrap_or(0)
    }
}
