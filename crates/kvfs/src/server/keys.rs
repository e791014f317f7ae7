//! The secrets of a server: the cluster secret, and what is derived from it.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result, bail};
use bootstrap::tls::{ClientFiles, Pair, ServerFiles};
use bootstrap::{RealDisk, Secret, SystemEntropy, secrets};
use servers::trust::{certificates, derive};

use super::settings::Settings;
use crate::data_dir::{ACCESS_KEY, DataDir};

/// The secrets.
pub struct Keys {
    pub cluster: Secret,
    /// The cluster secret before the last change.
    pub old: Option<Secret>,
    /// The token for administration on the S3 port.
    pub admin: Secret,
    /// The first URL key of a new cluster.
    pub url: Secret,
    /// The first access key of a new cluster.
    pub access: Secret,
}

impl Keys {
    /// Returns the secrets. A cluster secret is drawn only for a new store, and only that one is
    /// stored.
    pub fn prepare(home: &DataDir, settings: &Settings) -> Result<Self> {
        let directory = home.secrets();
        // Kubernetes opens the files of a volume to the pod's group.
        for entry in fs::read_dir(&directory)?.flatten() {
            fs::set_permissions(entry.path(), Permissions::from_mode(0o600)).ok();
        }
        let (present, former) = (directory.join("cluster"), directory.join("cluster.old"));
        let is_new = settings.join.is_empty() && !home.server_file().exists();
        let cluster = match &settings.cluster_secret {
            Some(secret) => secret.clone(),
            None if is_new || present.exists() => home.secret("cluster", &SystemEntropy)?,
            None => {
                bail!("set KVFS_CLUSTER_SECRET; `kvfs cluster token` prints it on the first server")
            }
        };
        if secrets::read(&present).is_ok_and(|stored| stored != cluster) {
            fs::rename(&present, &former)
                .with_context(|| format!("renaming {}", present.display()))?;
        }
        if !directory.join(ACCESS_KEY).exists() {
            write(home, ACCESS_KEY, derive(&cluster, "access key").expose())?;
        }
        Ok(Self {
            old: settings.old_secret.clone().or(secrets::read(&former).ok()),
            admin: settings
                .admin_token
                .clone()
                .unwrap_or_else(|| derive(&cluster, "admin token")),
            url: derive(&cluster, "URL key"),
            access: home.secret(ACCESS_KEY, &SystemEntropy)?,
            cluster,
        })
    }

    /// Writes new files for the mutual TLS of the cluster port.
    pub fn tls_files(&self, home: &DataDir, name: &str) -> Result<(ServerFiles, ClientFiles)> {
        let made = certificates(&self.cluster, name)?;
        let ca = write(home, "cluster-ca.pem", made.authority.as_bytes())?;
        let pair = Pair {
            cert: write(home, "server.pem", made.certificate.as_bytes())?,
            key: write(home, "server.key", made.key.as_bytes())?,
        };
        let listener = ServerFiles {
            pair: pair.clone(),
            client_ca: Some(ca.clone()),
        };
        Ok((
            listener,
            ClientFiles {
                ca,
                pair: Some(pair),
            },
        ))
    }
}

fn write(home: &DataDir, name: &str, bytes: &[u8]) -> Result<std::path::PathBuf> {
    let path = home.secrets().join(name);
    api::disk::replace(&RealDisk, &path, bytes)
        .with_context(|| format!("writing {}", path.display()))?;
    Ok(path)
}

/// Returns the secret that signs requests to the coordinators of one cluster, and is their admin
/// token. So a request fails if it reaches another cluster with the same cluster secret.
pub fn for_coordinators(secret: &Secret, cluster_id: &str) -> Secret {
    derive(secret, &format!("coordinators of {cluster_id}"))
}

/// Returns a token as text.
pub fn text(secret: &Secret) -> String {
    String::from_utf8_lossy(secret.expose()).into()
}
