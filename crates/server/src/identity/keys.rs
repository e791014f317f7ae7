//! The secrets of a server: the cluster secret that all servers share, and the keys derived from
//! it.
//!
//! A store uses the cluster secret in one of two *forms*: plain, or after key stretching, which
//! makes a weak secret harder to guess.

use anyhow::{Context, Result};
use bootstrap::Secret;
use bootstrap::seal::Sealer;
use membership::credentials::{self, Rotation};
use membership::secret::forms;
use membership::trust::derive;
use platform::Entropy;

use crate::config::{ClusterConfig, Secrets};
use crate::data_dir::DataDir;

/// Name of the file with a generated cluster secret. A secret from the settings is never stored.
pub const GENERATED: &str = "cluster";

/// The error of a server whose cluster secret does not decrypt the stored keys.
pub const OTHER_SECRET: &str = "the stored keys are encrypted with another cluster secret; set \
    KVFS_OLD_CLUSTER_SECRET to the previous secret";

/// Name of the file that keeps the generated secret after the operator has replaced it. Older
/// backup files can only be decrypted with that secret.
const RETIRED: &str = "cluster.old";

/// The cluster secrets that a starting server has found in its settings and files.
pub struct Given {
    /// The cluster secret as the operator knows it.
    pub text: Secret,
    pub origin: Origin,
    /// The stretched and the plain form of `text`; see `membership::secret`.
    pub forms: Vec<Secret>,
    /// The forms of `KVFS_OLD_CLUSTER_SECRET`.
    pub old: Vec<Secret>,
    /// The secret that this data directory has generated, if it still has one.
    pub stored: Option<Secret>,
    /// The last rotation of the credentials that this data directory has seen.
    pub rotation: Option<Rotation>,
    retired: Option<Secret>,
}

/// The error of a server that has no cluster secret and must not generate one, because it belongs
/// to a cluster or is meant to join one.
#[derive(Debug)]
pub struct MissingSecret {
    /// Whether the server has disks of a store.
    pub has_data: bool,
    /// The fingerprints of the secret on those disks.
    pub fingerprints: Vec<String>,
}

impl std::error::Error for MissingSecret {}

impl std::fmt::Display for MissingSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(
            "this server has no cluster secret: set KVFS_CLUSTER_SECRET. Copy the value from the \
             settings of another server, or print it there with `kvfs cluster token`",
        )
    }
}

/// Where a cluster secret comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Settings,
    DataDirectory,
    /// This start has generated the secret or found it on a disk. It is saved only once a store
    /// uses it.
    New,
}

/// The secrets that a server uses.
pub struct Keys {
    pub given: Given,
    /// The form of the cluster secret from which everything is derived.
    pub cluster: Secret,
    /// The token for administration on the S3 port.
    pub admin: Secret,
    /// The first key with which a new cluster signs URLs.
    pub url: Secret,
}

impl Given {
    /// Reads the cluster secret from the settings or the data directory. Falls back to the copy
    /// `on_disks`, and then to a new random secret. Writes nothing.
    ///
    /// Returns `None` if the server has no secret and must not generate one.
    pub fn read(
        data_dir: &DataDir,
        settings: &ClusterConfig,
        secrets: &Secrets,
        on_disks: Option<&Secret>,
        entropy: &dyn Entropy,
    ) -> Result<Option<Self>> {
        let stored = read(data_dir, GENERATED)?;
        let is_new = settings.join.is_empty() && !data_dir.disk.exists(&data_dir.server_file());
        let (text, origin) = match (&secrets.cluster, &stored) {
            (Some(secret), _) => (secret.clone(), Origin::Settings),
            (None, Some(secret)) => (secret.clone(), Origin::DataDirectory),
            (None, None) if let Some(secret) = on_disks => (secret.clone(), Origin::New),
            (None, None) if is_new => (Secret::generate(entropy), Origin::New),
            (None, None) => return Ok(None),
        };
        Ok(Some(Self {
            forms: forms(&text),
            old: secrets.old.iter().flat_map(forms).collect(),
            retired: read(data_dir, RETIRED)?,
            rotation: read_rotation(data_dir)?,
            text,
            origin,
            stored,
        }))
    }
}

impl Keys {
    /// Derives the keys from one of the forms of `given`.
    pub fn new(given: Given, cluster: Secret, secrets: &Secrets) -> Self {
        let setting = secrets.admin_token.as_ref();
        Self {
            admin: credentials::admin_token(&cluster, setting, given.rotation.as_ref()),
            url: credentials::url_key(&cluster, None),
            cluster,
            given,
        }
    }

    /// Returns all secrets that may decrypt a key or a backup, the current secret first.
    pub fn all(&self) -> impl Iterator<Item = &Secret> {
        let Given {
            forms,
            old,
            retired,
            ..
        } = &self.given;
        [&self.cluster]
            .into_iter()
            .chain(forms)
            .chain(old)
            .chain(retired)
    }

    /// Returns the sealer, which encrypts the keys that are stored in the metadata.
    pub fn sealer(&self) -> Sealer {
        Sealer::new(self.all().map(Secret::expose))
    }

    /// Stores a new cluster secret. Call this before anything is encrypted with the secret.
    pub fn save(&self, data_dir: &DataDir) -> Result<()> {
        // Restore private modes, because Kubernetes makes the files of a volume accessible to the
        // pod's group.
        for name in data_dir.disk.list(&data_dir.secrets())? {
            data_dir.disk.make_private(&data_dir.secrets().join(name));
        }
        // Older versions have written the certificates to files, which nothing reads.
        for name in ["cluster-ca.pem", "server.pem", "server.key"] {
            data_dir.disk.remove(&data_dir.secrets().join(name)).ok();
        }
        if self.given.origin == Origin::New {
            write(data_dir, GENERATED, &self.given.text)?;
        }
        Ok(())
    }

    /// Renames the file of a generated secret that is no longer used. Call this only after the
    /// stored keys have been encrypted with the new secret.
    pub fn retire(&self, data_dir: &DataDir) -> Result<()> {
        if read(data_dir, GENERATED)?.is_some_and(|stored| stored != self.given.text) {
            let directory = data_dir.secrets();
            data_dir
                .disk
                .rename(&directory.join(GENERATED), &directory.join(RETIRED))
                .and_then(|()| data_dir.disk.sync_dir(&directory))
                .with_context(|| format!("retiring the secret in {}", directory.display()))?;
        }
        Ok(())
    }
}

/// Reads a secret from the data directory, even if other users can read the file. [`Keys::save`]
/// corrects the file's mode.
pub fn read(data_dir: &DataDir, name: &str) -> Result<Option<Secret>> {
    let path = data_dir.secrets().join(name);
    let about = || format!("the secret in {}", path.display());
    match data_dir.read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        text => Ok(Some(
            Secret::new(&text.with_context(about)?).with_context(about)?,
        )),
    }
}

fn read_rotation(data_dir: &DataDir) -> Result<Option<Rotation>> {
    let path = data_dir.secrets().join(credentials::FILE);
    let about = || format!("the rotation of the credentials in {}", path.display());
    match data_dir.read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        text => serde_json::from_str(&text.with_context(about)?).with_context(about),
    }
}

/// Writes a secret of the data directory durably.
pub fn write(data_dir: &DataDir, name: &str, secret: &Secret) -> Result<()> {
    data_dir.write(&data_dir.secrets().join(name), secret.expose())
}

/// Derives the secret that signs requests to the coordinators of one cluster, and is also their
/// admin token. It depends on the cluster id, so a request fails if it reaches another cluster with
/// the same cluster secret.
pub fn for_coordinators(secret: &Secret, cluster_id: &str) -> Secret {
    derive(secret, &format!("coordinators of {cluster_id}"))
}
