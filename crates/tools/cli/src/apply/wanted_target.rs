//! A replication target, a webhook or a broker in the file of `kvfs apply`.

use std::path::{Path, PathBuf};

use admin_api::buckets::history::{Target, TargetKind};
use anyhow::{Result, ensure};
use iam::targets::SiteAddress;
use serde::Deserialize;

use super::keys::Key;
use super::values::{self, Limit, Short};
use crate::history::webhooks::new_target::{check_broker, read_ca};
use crate::secrets::read_given_secret;

/// A target, with the options of `kvfs target add`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WantedTarget {
    url: String,
    /// The access key of a replication target.
    key: Option<Key>,
    token_env: Option<String>,
    token_file: Option<PathBuf>,
    accounts: Option<Vec<String>>,
    /// Bytes per second.
    #[serde(default, deserialize_with = "values::rate")]
    bandwidth: Limit<u64>,
    #[serde(default, deserialize_with = "values::removable")]
    pub all_buckets: Limit<AllBuckets>,
    #[serde(default, deserialize_with = "values::removable")]
    ca: Limit<PathBuf>,
    /// The certificates in the file `ca`, in the form of
    /// [`admin_api::buckets::history::NewTarget::ca`].
    #[serde(skip)]
    pub certificates: Option<String>,
    /// The token of a webhook or a broker, or the access key as `ID:SECRET`.
    #[serde(skip)]
    pub token: Option<String>,
}

/// The options of `kvfs bucket replicate --all`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct AllBuckets {
    pub delete_versions: bool,
    pub except: Vec<String>,
}

impl Short for PathBuf {}

impl Short for AllBuckets {
    fn read(value: toml::Value) -> Result<Self, toml::de::Error> {
        values::or_true(value)
    }
}

impl WantedTarget {
    /// Checks the target, and reads its secret and its CAs.
    pub fn complete(&mut self, dir: &Path) -> Result<()> {
        let kind = TargetKind::of(&self.url);
        ensure!(
            !kind.is_broker() || self.key.is_none(),
            "a broker takes its USER:PASSWORD from `token_file` or `token_env`, not from `key`"
        );
        ensure!(
            (kind == TargetKind::Bucket) == self.key.is_some(),
            "a replication target needs both `key` and a URL such as s3+https://HOST:9000"
        );
        let path = self.token_file.as_ref().map(|file| dir.join(file));
        let secrets = [self.key.is_some(), self.token_env.is_some(), path.is_some()];
        ensure!(
            secrets.iter().filter(|is_given| **is_given).count() <= 1,
            "expected only one of `key`, `token_env` and `token_file`"
        );
        let is_whole_site = SiteAddress::parse(&self.url).is_some_and(|site| site.bucket.is_none());
        ensure!(
            is_whole_site || !matches!(self.all_buckets, Limit::Set(_)),
            "`all_buckets` needs a URL without a bucket, such as s3+https://HOST:9000"
        );
        self.certificates = match &self.ca {
            Limit::Unnamed => None,
            Limit::Removed => Some(String::new()),
            Limit::Set(file) => Some(read_ca(&dir.join(file))?),
        };
        let Some(key) = &mut self.key else {
            self.token = read_given_secret(self.token_env.as_deref(), path.as_deref())?;
            return check_broker(&self.url, self.token.as_deref());
        };

        ensure!(
            !self.url.contains('@') && SiteAddress::parse(&self.url).is_some(),
            "expected a URL such as s3+https://HOST:9000 or s3+https://HOST:9000/BUCKET, without \
             a user or password"
        );
        ensure!(
            !key.needs_user() && key.enabled.is_none(),
            "the key of a target has only an id and a secret"
        );
        key.complete(dir)?;
        self.token = Some(format!("{}:{}", key.id, key.secret));
        Ok(())
    }

    /// Returns the new target. Settings that the file does not name are taken from `old`.
    pub fn applied_to(&self, name: &str, old: Option<&Target>) -> Target {
        let accounts = self.accounts.clone();
        let accounts = accounts.or(old.map(|old| old.accounts.clone()));
        Target {
            name: name.into(),
            url: self.url.clone(),
            accounts: accounts.unwrap_or_else(|| vec![domain::usage::NATIVE_OWNER.into()]),
            bandwidth: self.bandwidth.after(old.and_then(|old| old.bandwidth)),
        }
    }
}
