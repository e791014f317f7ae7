//! Translates MinIO's settings for encryption: its certificates, and its master key.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bootstrap::text;
use bootstrap::tls::{ClientFiles, ClientTls};

use super::arguments::Arguments;
use super::disks::Disks;
use super::drive_list::{DriveList, migration};
use super::{SECRETS, Variables, unquoted};
use crate::variables::is_on;

impl Variables {
    /// Fails if the URLs promise TLS, and there is no certificate. Returns a warning instead if
    /// the store's clients may rely on plain HTTP.
    pub(super) fn check_tls(&self, list: &DriveList, disks: &Disks) -> Result<Option<String>> {
        if !list.needs_tls() || self.has("KVFS_TLS_DIR") {
            return Ok(None);
        }
        let problem = format!(
            "the URLs in {} begin with https://, but the server has no certificate, and so cannot \
             encrypt S3. Put public.crt and private.key into the directory of --certs-dir, which \
             is ~/.minio/certs by default, or change the URLs to http://",
            list.source
        );
        ensure!(migration::may_rely_on_plain_http(disks), problem);
        Ok(Some(problem))
    }

    /// Switches TLS on if there is a certificate. Returns warnings about the other files.
    pub(super) fn certificates(&mut self, arguments: &Arguments) -> Vec<String> {
        let of_bitnami = self
            .0
            .get("MINIO_SCHEME")
            .is_some_and(|scheme| scheme == "https");
        let home = self.0.get("HOME").cloned().unwrap_or("/root".into());
        let named = arguments.certs_dir.clone().or(self.take("MINIO_CERTS_DIR"));
        let directory = match named {
            Some(named) => PathBuf::from(named),
            None if of_bitnami => "/certs".into(),
            None => Path::new(&home).join(".minio/certs"),
        };
        // If the user has named the directory but it cannot be read, assume that it has a
        // certificate. A permission error must not silently select plain HTTP.
        let has_certificate = directory.join("public.crt").try_exists();
        if has_certificate.unwrap_or(arguments.certs_dir.is_some()) {
            self.fill("KVFS_TLS_DIR", directory.to_string_lossy());
            self.take("MINIO_SCHEME");
        }

        // MinIO trusts the authorities in this directory when it calls other services.
        let authorities = directory.join("CAs");
        let files = ClientFiles {
            ca: authorities.clone(),
            pair: None,
        };
        let has_authorities = authorities.is_dir() && ClientTls::open(files).is_ok();
        if has_authorities {
            self.fill("KVFS_OIDC_CA_FILE", authorities.to_string_lossy());
            self.fill("KVFS_WEBHOOK_CA_FILE", authorities.to_string_lossy());
        }

        let entries = std::fs::read_dir(&directory)
            .into_iter()
            .flatten()
            .flatten();
        let has_files = |dir: &PathBuf| {
            std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some())
        };
        // Kubernetes keeps the files of a secret in directories that begin with two dots.
        let inner = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with(".."));
        let warning = |dir: PathBuf| {
            format!(
                "the certificates in {} are ignored, because the server presents only public.crt, \
                 and trusts only the valid certificates in CAs",
                dir.display()
            )
        };
        inner
            .map(|entry| entry.path())
            .filter(|dir| !has_authorities || *dir != authorities)
            .filter(has_files)
            .map(warning)
            .collect()
    }

    /// Returns the file with the master key, unless a variable has the key.
    pub(super) fn master_key_file(&mut self) -> Option<PathBuf> {
        let named = self.take("MINIO_KMS_SECRET_KEY_FILE");
        let key = self.0.get("MINIO_KMS_SECRET_KEY");
        if key.is_some_and(|key| !unquoted(text::trimmed(key)).is_empty()) {
            return None;
        }
        let name = named.as_deref().unwrap_or("kms_master_key");
        let mounted = Path::new(SECRETS).join(name);
        if mounted.exists() && !Path::new(name).exists() {
            return Some(mounted);
        }
        (named.is_some() || mounted.exists()).then(|| PathBuf::from(name))
    }

    /// Returns the name and the text of the master key.
    pub(super) fn encryption(&mut self, file: Option<&Path>) -> Result<Option<(String, String)>> {
        if self
            .take("MINIO_KMS_AUTO_ENCRYPTION")
            .is_some_and(|value| is_on(&value))
        {
            self.fill("KVFS_ENCRYPT_NEW_BUCKETS", "true");
        }
        let value = match (self.take("MINIO_KMS_SECRET_KEY"), file) {
            (Some(value), _) => value,
            (None, Some(file)) => {
                let about = || format!("MINIO_KMS_SECRET_KEY_FILE: reading {}", file.display());
                text::read(file).with_context(about)?
            }
            (None, None) => return Ok(None),
        };
        let is_valid = |(name, key): &(&str, &str)| {
            domain::secret::is_key_name(name)
                && STANDARD.decode(key).is_ok_and(|bytes| bytes.len() == 32)
        };
        let (name, key) = text::trimmed(&value).split_once(':').filter(is_valid).context(
            "MINIO_KMS_SECRET_KEY: expected NAME:KEY, with a key from `openssl rand -base64 32`",
        )?;
        ensure!(
            !self.has("KVFS_MASTER_KEY_FILE"),
            "set either MINIO_KMS_SECRET_KEY or KVFS_MASTER_KEY_FILE"
        );
        Ok(Some((name.into(), key.into())))
    }
}
