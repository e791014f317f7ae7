//! The values of bucket settings in the file of `kvfs apply`, with their short forms.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use bootstrap::durations::HistoryLength;
use domain::compression::CompressionMode;
use iam::access::acl::{Acl, Grantee, Permission};
use iam::access::lock::{BucketLock, DefaultRetention, Mode};
use iam::access::{Ownership, PublicAccess};
use s3_wire::settings::lifecycle::{self, Expire, Filter};
use s3_wire::settings::{cors, notification};
use s3_wire::xml::{NAMESPACE, XmlWriter};
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer};
use toml::Value;

use super::documents::Document;
use crate::bucket::replicate::WantedRule;
use crate::bucket::website::Pages;
use crate::bucket::{self, quota};
use crate::bucket_settings::rule_id;

/// A setting that the file sets, removes or does not name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Limit<T> {
    #[default]
    Unnamed,
    /// The file says `"none"`.
    Removed,
    Set(T),
}

impl<T> Limit<T> {
    /// Returns the new value of a setting whose current value is `old`.
    pub fn after(self, old: Option<T>) -> Option<T> {
        match self {
            Self::Unnamed => old,
            Self::Removed => None,
            Self::Set(new) => Some(new),
        }
    }

    pub fn is_named(&self) -> bool {
        !matches!(self, Self::Unnamed)
    }

    pub fn read<E>(value: &Value, parse: impl Fn(&str) -> Result<T, E>) -> Result<Self, E> {
        match value.as_str() {
            Some("none") => Ok(Self::Removed),
            Some(text) => parse(text).map(Self::Set),
            None => parse(&value.to_string()).map(Self::Set),
        }
    }
}

/// A value that also has a short form, such as `"site-b"` for `{ to = "site-b" }`.
pub(super) trait Short: DeserializeOwned {
    /// Reads either form.
    fn read(value: Value) -> Result<Self, toml::de::Error> {
        value.try_into()
    }
}

/// Reads a setting that the file can set, but cannot remove with `"none"`.
pub(super) fn named<'de, D: Deserializer<'de>, T: Short>(from: D) -> Result<Option<T>, D::Error> {
    convert(Value::deserialize(from)?).map(Some)
}

/// Reads a setting that `"none"` or `false` removes.
pub(super) fn removable<'de, D: Deserializer<'de>, T: Short>(
    from: D,
) -> Result<Limit<T>, D::Error> {
    let value = Value::deserialize(from)?;
    if is_none(&value) {
        return Ok(Limit::Removed);
    }
    convert(value).map(Limit::Set)
}

/// Reads a list. A single entry needs no brackets.
pub(super) fn list<'de, D: Deserializer<'de>, T: Short>(
    from: D,
) -> Result<Option<Vec<T>>, D::Error> {
    entries(Value::deserialize(from)?).map(Some)
}

/// Reads days as the flags of `kvfs bucket lifecycle` do: `30`, `"30d"` or `"2w"`.
pub(super) fn days<'de, D: Deserializer<'de>>(from: D) -> Result<Limit<u32>, D::Error> {
    Limit::read(&Value::deserialize(from)?, bucket::lifecycle::days).map_err(Error::custom)
}

pub(super) fn count<'de, D: Deserializer<'de>>(from: D) -> Result<Limit<u64>, D::Error> {
    Limit::read(&Value::deserialize(from)?, quota::count).map_err(Error::custom)
}

pub(super) fn size<'de, D: Deserializer<'de>>(from: D) -> Result<Limit<u64>, D::Error> {
    let value = Value::deserialize(from)?;
    Limit::read(&value, bootstrap::sizes::parse::<u64>).map_err(Error::custom)
}

pub(super) fn rate<'de, D: Deserializer<'de>>(from: D) -> Result<Limit<u64>, D::Error> {
    let value = Value::deserialize(from)?;
    if let Some(warning) = value.as_str().and_then(bootstrap::sizes::bits_warning) {
        eprintln!("warning: {warning}");
    }
    Limit::read(&value, bootstrap::sizes::parse_rate).map_err(Error::custom)
}

pub(super) fn length<'de, D: Deserializer<'de>>(from: D) -> Result<HistoryLength, D::Error> {
    let value = Value::deserialize(from)?;
    bucket::history::length(value.as_str().unwrap_or_default()).map_err(Error::custom)
}

/// Reads a compression setting. `"default"` removes it, so that the store's setting applies.
pub(super) fn compression<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Limit<CompressionMode>, D::Error> {
    let value = Value::deserialize(from)?;
    match (value.as_bool(), value.as_str().unwrap_or_default()) {
        (Some(true), _) => Ok(Limit::Set(CompressionMode::On)),
        (Some(false), _) => Ok(Limit::Set(CompressionMode::Off)),
        (None, "default") => Ok(Limit::Removed),
        (None, name) => name.parse().map(Limit::Set).map_err(Error::custom),
    }
}

fn is_none(value: &Value) -> bool {
    value.as_str() == Some("none") || value.as_bool() == Some(false)
}

fn entries<T: Short, E: Error>(value: Value) -> Result<Vec<T>, E> {
    match value {
        Value::Array(all) => all.into_iter().map(convert).collect(),
        one if is_none(&one) => Ok(Vec::new()),
        one => Ok(vec![convert(one)?]),
    }
}

fn convert<T: Short, E: Error>(value: Value) -> Result<T, E> {
    T::read(value).map_err(|error| E::custom(error.message()))
}

/// Reads a table. A plain string is short for a table with only `field`.
fn or_string<T: DeserializeOwned>(value: Value, field: &str) -> Result<T, toml::de::Error> {
    if value.is_str() {
        return Value::Table(toml::Table::from_iter([(field.to_string(), value)])).try_into();
    }
    value.try_into()
}

/// Reads a table. `true` is short for a table with the defaults of all fields.
pub(super) fn or_true<T: DeserializeOwned + Default>(value: Value) -> Result<T, toml::de::Error> {
    match value {
        Value::Boolean(true) => Ok(T::default()),
        table => table.try_into(),
    }
}

impl Short for WantedRule {
    fn read(value: Value) -> Result<Self, toml::de::Error> {
        or_string(value, "to")
    }
}

impl Short for Ownership {}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct InFile {
    file: PathBuf,
}

/// All rules of one kind, in the file itself or in a document beside it.
pub(super) enum Rules<T> {
    Listed(Vec<T>),
    File(PathBuf),
}

impl<'de, T: Short> Deserialize<'de> for Rules<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(from)?;
        if value.get("file").is_none() {
            return entries(value).map(Self::Listed);
        }
        let named = value.try_into::<InFile>();
        let named = named.map_err(|error| D::Error::custom(error.message()))?;
        Ok(Self::File(named.file))
    }
}

/// A CORS rule. Missing fields get the same defaults as with `kvfs bucket cors --allow`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CorsRule {
    origins: Vec<String>,
    methods: Option<Vec<String>>,
    headers: Option<Vec<String>>,
    expose: Option<Vec<String>>,
    max_age_seconds: Option<u32>,
}

impl Short for CorsRule {
    fn read(value: Value) -> Result<Self, toml::de::Error> {
        if value.is_str() {
            let origins = ("origins".to_string(), Value::Array(vec![value]));
            return Value::Table(toml::Table::from_iter([origins])).try_into();
        }
        value.try_into()
    }
}

impl Rules<CorsRule> {
    pub fn resolve(&self, dir: &Path) -> Result<Vec<cors::Rule>> {
        let listed = match self {
            Self::File(file) => return Document::Cors.read(&dir.join(file), cors::parse),
            Self::Listed(listed) if listed.is_empty() => return Ok(Vec::new()),
            Self::Listed(listed) => listed,
        };
        let mut rules = Vec::new();
        for wanted in listed {
            // A browser's address bar shows a slash at the end, which is not part of the origin.
            let origins = wanted.origins.iter();
            let origins: Vec<_> = origins.map(|url| url.trim_end_matches('/')).collect();
            let usual = cors::Rule::for_sites(&origins)
                .context("expected * or an origin such as https://app.example.org")?;
            let methods = wanted.methods.clone().unwrap_or(usual.methods);
            rules.push(cors::Rule {
                id: None,
                origins: usual.origins,
                methods: methods.iter().map(|name| name.to_uppercase()).collect(),
                headers: wanted.headers.clone().unwrap_or(usual.headers),
                exposed: wanted.expose.clone().unwrap_or(usual.exposed),
                max_age: wanted.max_age_seconds,
            });
        }
        let write = |xml: &mut XmlWriter| cors::write(&rules, xml);
        let document = XmlWriter::document("CORSConfiguration", NAMESPACE, write);
        Ok(cors::parse(document.as_bytes())?)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct LifecycleRule {
    prefix: String,
    #[serde(deserialize_with = "days")]
    expire_days: Limit<u32>,
    #[serde(deserialize_with = "days")]
    old_versions_days: Limit<u32>,
    keep_versions: u32,
    #[serde(deserialize_with = "days")]
    uploads_days: Limit<u32>,
}

impl Short for LifecycleRule {}

impl Rules<LifecycleRule> {
    pub fn resolve(&self, dir: &Path) -> Result<Vec<lifecycle::Rule>> {
        let listed = match self {
            Self::File(file) => return Document::Lifecycle.read(&dir.join(file), lifecycle::parse),
            Self::Listed(listed) if listed.is_empty() => return Ok(Vec::new()),
            Self::Listed(listed) => listed,
        };
        let mut rules = Vec::new();
        for wanted in listed {
            rules.push(lifecycle::Rule {
                id: rule_id(&wanted.prefix),
                is_enabled: true,
                filter: Filter {
                    prefix: wanted.prefix.clone(),
                    ..Filter::default()
                },
                expire: wanted.expire_days.after(None).map(Expire::Days),
                old_versions: wanted.old_versions_days.after(None),
                keep_versions: wanted.keep_versions,
                uploads: wanted.uploads_days.after(None),
                ..lifecycle::Rule::default()
            });
        }
        let write = |xml: &mut XmlWriter| lifecycle::write(&rules, xml);
        let document = XmlWriter::document("LifecycleConfiguration", NAMESPACE, write);
        Ok(lifecycle::parse(document.as_bytes())?)
    }
}

/// The pages of a website, or a document with its whole setting.
#[derive(Deserialize)]
pub(super) enum Site {
    Pages(Pages),
    File(PathBuf),
}

impl Short for Site {
    fn read(value: Value) -> Result<Self, toml::de::Error> {
        if value.get("file").is_some() {
            return Ok(Self::File(value.try_into::<InFile>()?.file));
        }
        or_true(value).map(Self::Pages)
    }
}

/// The default encryption of a bucket. `encrypt = true` keeps any default that the bucket already
/// has, and otherwise sets SSE-S3.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Encrypt {
    /// The KMS key for SSE-KMS. Without one, the default is SSE-S3.
    pub key: Option<String>,
    #[serde(skip)]
    pub accepts_any: bool,
}

impl Short for Encrypt {
    fn read(value: Value) -> Result<Self, toml::de::Error> {
        let accepts_any = value.is_bool();
        let named: Self = or_true(value)?;
        Ok(Self {
            accepts_any,
            ..named
        })
    }
}

/// Object lock, with the default retention.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Lock {
    #[serde(deserialize_with = "days")]
    days: Limit<u32>,
    mode: Option<String>,
}

impl Short for Lock {
    fn read(value: Value) -> Result<Self, toml::de::Error> {
        or_true(value)
    }
}

impl Lock {
    /// Returns the new setting. Like `kvfs bucket lock`, it keeps what the file does not name.
    pub fn applied_to(&self, old: Option<BucketLock>) -> Result<BucketLock> {
        let old = old.and_then(|lock| lock.default);
        let mode = match &self.mode {
            Some(name) => {
                ensure!(matches!(self.days, Limit::Set(_)), "`mode` needs `days`");
                Mode::parse(&name.to_uppercase())?
            }
            None => old.map_or(Mode::Governance, |default| default.mode),
        };
        let days = self.days.after(old.map(|default| default.days));
        ensure!(days <= Some(36_500), "expected at most 36500 days");
        let default = days.map(|days| DefaultRetention {
            mode,
            days,
            in_years: false,
        });
        Ok(BucketLock { default })
    }
}

/// The public access block, with the names of Terraform and of the AWS API.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Block {
    block_public_acls: bool,
    ignore_public_acls: bool,
    block_public_policy: bool,
    restrict_public_buckets: bool,
}

impl Short for Block {
    fn read(value: Value) -> Result<Self, toml::de::Error> {
        let Some(is_on) = value.as_bool() else {
            return value.try_into();
        };
        Ok(Self {
            block_public_acls: is_on,
            ignore_public_acls: is_on,
            block_public_policy: is_on,
            restrict_public_buckets: is_on,
        })
    }
}

impl Block {
    pub fn setting(&self) -> PublicAccess {
        PublicAccess {
            block_acls: self.block_public_acls,
            ignore_acls: self.ignore_public_acls,
            block_policy: self.block_public_policy,
            restrict: self.restrict_public_buckets,
        }
    }
}

/// The grants of a bucket's ACL. Each list has accounts, `public`, or `*` for all accounts.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Grants {
    read: Vec<String>,
    write: Vec<String>,
    read_acp: Vec<String>,
    write_acp: Vec<String>,
    full_control: Vec<String>,
}

impl Short for Grants {
    fn read(value: Value) -> Result<Self, toml::de::Error> {
        let (read, write) = match value.as_str() {
            Some("private") => (None, None),
            Some("public-read") => (Some("public"), None),
            Some("public-read-write") => (Some("public"), Some("public")),
            Some("authenticated-read") => (Some("*"), None),
            _ => return value.try_into(),
        };
        Ok(Self {
            read: Vec::from_iter(read.map(String::from)),
            write: Vec::from_iter(write.map(String::from)),
            ..Self::default()
        })
    }
}

impl Grants {
    pub fn acl_of(&self, owner: &str) -> Acl {
        let mut acl = Acl::private(owner);
        for (names, permission) in [
            (&self.read, Permission::Read),
            (&self.write, Permission::Write),
            (&self.read_acp, Permission::ReadAcp),
            (&self.write_acp, Permission::WriteAcp),
            (&self.full_control, Permission::FullControl),
        ] {
            acl.grants
                .extend(names.iter().map(|name| match name.as_str() {
                    "public" => (Grantee::Everybody, permission),
                    "*" => (Grantee::SignedIn, permission),
                    _ => (Grantee::User(name.clone()), permission),
                }));
        }
        acl
    }
}

/// The events for one webhook or broker.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Notify {
    pub target: String,
    events: Option<Vec<String>>,
    #[serde(default)]
    prefix: String,
    #[serde(default)]
    suffix: String,
}

impl Short for Notify {
    fn read(value: Value) -> Result<Self, toml::de::Error> {
        or_string(value, "target")
    }
}

impl Notify {
    pub fn rules(all: &[Self]) -> Result<Vec<notification::Rule>> {
        let mut rules = Vec::new();
        for wanted in all {
            let usual = || vec!["put".into(), "delete".into()];
            let names = wanted.events.clone().unwrap_or_else(usual);
            let events = names.iter().map(|name| bucket::notify::event(name));
            let events: Result<Vec<String>, &str> = events.collect();
            rules.push(notification::Rule {
                id: String::new(),
                target: wanted.target.clone(),
                arn: format!("arn:kvfs:sqs:::{}", wanted.target),
                events: events.map_err(|why| anyhow::anyhow!("{why}"))?,
                prefix: wanted.prefix.clone(),
                suffix: wanted.suffix.clone(),
            });
        }
        Ok(notification::parse(
            notification::document(&rules).as_bytes(),
        )?)
    }
}

/// The settings of a bucket's history, which keeps replaced and deleted objects. A limit that the
/// file does not name stays as it is.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct History {
    #[serde(deserialize_with = "length")]
    pub keep: HistoryLength,
    #[serde(default, deserialize_with = "count")]
    pub max_changes: Limit<u64>,
    #[serde(default, deserialize_with = "size")]
    pub max_bytes: Limit<u64>,
    pub strict: Option<bool>,
}

impl Short for History {
    fn read(value: Value) -> Result<Self, toml::de::Error> {
        or_string(value, "keep")
    }
}
