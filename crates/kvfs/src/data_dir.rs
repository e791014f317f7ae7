//! The directory of `kvfs up`: nodes, metadata, secrets, and the client file.

use std::path::PathBuf;

use anyhow::{Context, Result};
use api::Entropy;
use bootstrap::{Secret, secrets};
use cli::client_file::secret_text;
use cli::{ClientFile, FIRST_KID};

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
        cli::migrate::refuse_first_format(&self.0)?;
        let dir = self.0.join("secrets");
        std::fs::create_dir_all(&dir).with_context(|| format!("making {}", dir.display()))?;
        let secret = |name: &str| {
            let path = dir.join(name);
            secrets::read_or_draw(&path, entropy)
                .with_context(|| format!("the secret in {}", path.display()))
        };
        Ok(Secrets {
            url_key: secret("urlkey")?,
            admin: secret("admin-token")?,
            cluster: secret("cluster")?,
            access: secret("access-key")?,
        })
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
