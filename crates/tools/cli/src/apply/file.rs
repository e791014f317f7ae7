//! The file of `kvfs apply`. All of it is read and checked before the first change.
//!
//! One file can describe several *sites*, which are stores that replicate buckets to each other. A
//! site is selected by the name under which `kvfs login` has saved it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result, anyhow, bail, ensure};
use bootstrap::text;
use domain::compression::CompressionMode;
use iam::DISABLED;
use iam::access::Ownership;
use iam::access::policy::Kind;
use iam::parameters::is_in_names;
use s3_wire::settings::website::Website;
use s3_wire::settings::{cors, lifecycle, replication};
use serde::{Deserialize, Deserializer};

use super::documents::Document;
use super::keys::{Key, Keys};
use super::mistakes::explain;
use super::policy::Policy;
use super::values::{
    self, Block, CorsRule, Encrypt, Grants, History, LifecycleRule, Limit, Lock, Notify, Rules,
    Site,
};
use super::wanted_target::WantedTarget;
use crate::bucket::replicate::WantedRule;
use crate::bucket_settings::Settings;
use crate::identities::iam::permissions;
use crate::objects::target::note_literal_prefix;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct File {
    pub buckets: BTreeMap<String, Bucket>,
    pub policies: BTreeMap<String, Policy>,
    pub groups: BTreeMap<String, Entity>,
    pub users: BTreeMap<String, Entity>,
    pub roles: BTreeMap<String, Entity>,
    pub accounts: BTreeMap<String, Account>,
    pub targets: BTreeMap<String, WantedTarget>,
    /// The sections that apply to only one site, by the name of its login.
    sites: BTreeMap<String, SiteSection>,
}

/// The settings that differ between two sites by design: each site's replication target, and the
/// user as whom the other site writes its replicas.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct SiteSection {
    users: BTreeMap<String, Entity>,
    targets: BTreeMap<String, WantedTarget>,
}

/// A bucket in the file. A setting that the file does not name stays as it is.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Bucket {
    pub versions: Option<bool>,
    #[serde(deserialize_with = "values::removable")]
    pub lock: Limit<Lock>,
    #[serde(deserialize_with = "values::removable")]
    pub history: Limit<History>,
    #[serde(deserialize_with = "values::removable")]
    pub encrypt: Limit<Encrypt>,
    pub block_sse_c: Option<bool>,
    #[serde(deserialize_with = "values::compression")]
    pub compression: Limit<CompressionMode>,

    #[serde(deserialize_with = "values::days")]
    pub expire_days: Limit<u32>,
    #[serde(deserialize_with = "values::days")]
    pub old_versions_days: Limit<u32>,
    lifecycle: Option<Rules<LifecycleRule>>,
    #[serde(skip)]
    pub lifecycle_rules: Option<Vec<lifecycle::Rule>>,
    /// A size such as `"500GiB"`, or a number of bytes.
    #[serde(deserialize_with = "values::size")]
    pub quota: Limit<u64>,
    #[serde(deserialize_with = "values::count")]
    pub max_objects: Limit<u64>,

    #[serde(deserialize_with = "values::removable")]
    pub policy: Limit<Policy>,
    #[serde(deserialize_with = "values::named")]
    pub acl: Option<Grants>,
    #[serde(deserialize_with = "values::named")]
    pub block_public: Option<Block>,
    #[serde(deserialize_with = "values::removable")]
    pub ownership: Limit<Ownership>,
    cors: Option<Rules<CorsRule>>,
    #[serde(skip)]
    pub cors_rules: Option<Vec<cors::Rule>>,
    #[serde(deserialize_with = "values::removable")]
    pub website: Limit<Site>,
    #[serde(skip)]
    pub website_in_file: Option<Website>,

    pub tags: Option<BTreeMap<String, String>>,
    #[serde(deserialize_with = "values::list")]
    pub notify: Option<Vec<Notify>>,
    /// All replication rules of the bucket. An empty list removes them.
    #[serde(deserialize_with = "values::list")]
    pub replicate: Option<Vec<WantedRule>>,
}

/// A user, a group or a role. A list replaces the one in the store, and `None` keeps that.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Entity {
    pub read: Vec<String>,
    pub write: Vec<String>,
    pub policies: Option<Vec<String>>,
    pub inline_policies: Option<BTreeMap<String, Policy>>,

    pub groups: Option<Vec<String>>,
    key: Option<Key>,
    keys: Option<Vec<Key>>,
    /// The contents of `key` and `keys`.
    #[serde(skip)]
    pub all_keys: Keys,
    pub enabled: Option<bool>,
    /// All buckets into which another site may replicate with the user's access keys.
    pub replicate: Option<Vec<String>>,
    /// Whether the other site may also create buckets here, as copies of its own buckets.
    pub replicate_site: Option<bool>,
    pub delete_versions: bool,

    pub trust: Option<Policy>,
    /// The longest session of a role, in seconds.
    #[serde(deserialize_with = "session_seconds")]
    pub max_session: Option<u64>,
}

/// The access keys that belong directly to an account instead of to one of its users, as `kvfs keys
/// create` makes them.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Account {
    key: Option<Key>,
    keys: Option<Vec<Key>>,
    /// The contents of `key` and `keys`.
    #[serde(skip)]
    pub all_keys: Keys,
}

impl File {
    /// Reads the file, with the documents and secrets that it names. `site` is the name of the
    /// saved login, which selects a section of `sites`. Paths in the file are relative to its
    /// directory.
    pub fn read(path: &Path, site: Option<&str>) -> Result<Self> {
        let text = text::read(path).with_context(|| format!("reading {}", path.display()))?;
        let mut file: Self = toml::from_str(&text)
            .map_err(|error| anyhow!("{}, {}", path.display(), explain(&text, &error)))?;
        let dir = path.parent().unwrap_or(Path::new(""));
        let checked = file.choose_site(site).and_then(|()| file.complete(dir));
        checked.with_context(|| path.display().to_string())?;
        Ok(file)
    }

    /// Adds the sections of one site. The secrets of the other sites are never read.
    fn choose_site(&mut self, site: Option<&str>) -> Result<()> {
        if self.sites.is_empty() {
            return Ok(());
        }
        let names = Vec::from_iter(self.sites.keys().cloned()).join(", ");
        let Some(own) = site.and_then(|name| self.sites.remove(name)) else {
            bail!(
                "it has sections for these sites: {names}. Choose one with --store NAME, after \
                 `kvfs login --store NAME URL`"
            );
        };
        for (name, user) in own.users {
            let is_new = self.users.insert(name.clone(), user).is_none();
            ensure!(is_new, "users: {name} appears twice");
        }
        for (name, target) in own.targets {
            let is_new = self.targets.insert(name.clone(), target).is_none();
            ensure!(is_new, "targets: {name} appears twice");
        }
        Ok(())
    }

    fn complete(&mut self, dir: &Path) -> Result<()> {
        let identities = self.groups.len() + self.users.len() + self.roles.len();
        let others = self.policies.len() + self.accounts.len() + self.targets.len();
        ensure!(
            self.buckets.len() + identities + others > 0,
            "it has no [buckets.NAME], [policies.NAME], [groups.NAME] or [users.NAME]"
        );
        check_names("policies", self.policies.keys())?;
        for (name, bucket) in &mut self.buckets {
            bucket
                .complete(name, dir)
                .with_context(|| format!("buckets.{name}"))?;
        }
        for (name, policy) in &mut self.policies {
            let read = policy
                .read(dir)
                .and_then(|()| permissions::check_policy(&policy.text));
            read.with_context(|| format!("policies.{name}"))?;
        }
        for (section, entities) in [
            ("groups", &mut self.groups),
            ("users", &mut self.users),
            ("roles", &mut self.roles),
        ] {
            check_names(section, entities.keys())?;
            for (name, entity) in entities {
                let read = entity.complete(section, dir);
                read.with_context(|| format!("{section}.{name}"))?;
            }
        }
        check_names("accounts", self.accounts.keys())?;
        for (name, account) in &mut self.accounts {
            let read = account.complete(dir);
            read.with_context(|| format!("accounts.{name}"))?;
        }
        check_names("targets", self.targets.keys())?;
        for (name, target) in &mut self.targets {
            let read = target.complete(dir);
            read.with_context(|| format!("targets.{name}"))?;
        }

        let of_users = self.users.values().flat_map(|user| &user.all_keys.listed);
        let of_accounts = self
            .accounts
            .values()
            .flat_map(|account| &account.all_keys.listed);
        check_names("key ids", of_users.chain(of_accounts).map(|key| &key.id))
    }
}

fn session_seconds<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    Ok(Some(values::length(from)?.duration.as_secs()))
}

/// Fails if IAM would refuse a name, or would treat two names as the same.
fn check_names<'a>(what: &str, names: impl Iterator<Item = &'a String>) -> Result<()> {
    let mut seen = BTreeSet::new();
    for name in names {
        ensure!(
            (1..=64).contains(&name.len()) && name.chars().all(is_in_names),
            "{what}: {name:?} must have 1 to 64 letters, digits or characters of +=,.@_-"
        );
        ensure!(
            seen.insert(name.to_ascii_lowercase()),
            "{what}: {name} appears twice"
        );
    }
    Ok(())
}

impl Bucket {
    fn complete(&mut self, name: &str, dir: &Path) -> Result<()> {
        if let Some(problem) = s3_wire::address::problem_with_name(name) {
            bail!("{problem}");
        }
        let has_versions = self.versions == Some(true);
        if let Some(wanted) = self.replicate.as_ref().filter(|rules| !rules.is_empty()) {
            ensure!(has_versions, "replicate needs versions = true");
            let document = replication::document(&WantedRule::all_applied_to(wanted, &[]));
            replication::parse(document.as_bytes()).context("replicate")?;
        }
        if let Limit::Set(lock) = &self.lock {
            ensure!(has_versions, "lock needs versions = true");
            lock.applied_to(None).context("lock")?;
        }
        if let Some(rules) = &self.lifecycle {
            ensure!(
                !self.expire_days.is_named() && !self.old_versions_days.is_named(),
                "lifecycle lists all rules, so move expire_days and old_versions_days into it"
            );
            let rules = rules.resolve(dir).context("lifecycle")?;
            for rule in &rules {
                note_literal_prefix(&rule.filter.prefix);
            }
            self.lifecycle_rules = Some(rules);
        }
        if let Some(rules) = &self.cors {
            self.cors_rules = Some(rules.resolve(dir).context("cors")?);
        }
        match &self.website {
            Limit::Set(Site::Pages(pages)) => {
                pages.applied_to(None)?;
            }
            Limit::Set(Site::File(file)) => {
                let site = Document::Website.read(&dir.join(file), Website::parse)?;
                self.website_in_file = Some(site);
            }
            Limit::Unnamed | Limit::Removed => {}
        }
        if let Some(tags) = &self.tags {
            Settings::check_tags(&Vec::from_iter(tags.clone())).context("tags")?;
        }
        if let Some(rules) = &self.notify {
            for rule in Notify::rules(rules).context("notify")? {
                note_literal_prefix(&rule.prefix);
            }
        }
        if let Limit::Set(policy) = &mut self.policy {
            policy.read(dir)?;
            let parsed =
                iam::access::policy::Policy::for_bucket(policy.text.clone(), None, &|_| true)?;
            parsed.check_resources(name)?;
        }
        Ok(())
    }
}

impl Entity {
    fn complete(&mut self, section: &str, dir: &Path) -> Result<()> {
        let has_keys = self.key.is_some() || self.keys.is_some();
        let replicates = self.replicate.is_some() || self.replicate_site.is_some();
        let is_plain = self.groups.is_none() && !has_keys && self.enabled.is_none() && !replicates;
        ensure!(
            is_plain || section == "users",
            "only users have groups and keys, and the fields `enabled` and `replicate`"
        );
        ensure!(
            replicates || !self.delete_versions,
            "`delete_versions` needs `replicate` or `replicate_site`"
        );
        let is_role = section == "roles";
        ensure!(
            self.trust.is_some() == is_role && (is_role || self.max_session.is_none()),
            "a role needs `trust`, and only roles have `trust` and `max_session`"
        );

        permissions::bucket_permissions(&self.read, &self.write)?;
        for bucket in self.replicate.iter_mut().flatten() {
            *bucket = permissions::place(bucket)?;
            ensure!(
                !bucket.contains('/'),
                "`replicate` needs the names of buckets"
            );
        }
        if let Some(trust) = &mut self.trust {
            trust.read(dir)?;
            iam::access::policy::Policy::of_kind(Kind::Trust, &trust.text)?;
        }
        check_names(
            "inline_policies",
            self.inline_policies.iter().flat_map(BTreeMap::keys),
        )?;
        for (name, policy) in self.inline_policies.iter_mut().flatten() {
            ensure!(
                name != permissions::BUCKETS && name != DISABLED,
                "kvfs writes the inline policy {name} itself; choose another name"
            );
            policy.read(dir)?;
            permissions::check_policy(&policy.text)?;
        }
        self.all_keys = Keys::read(self.key.take(), self.keys.take(), dir)?;
        Ok(())
    }
}

impl Account {
    fn complete(&mut self, dir: &Path) -> Result<()> {
        self.all_keys = Keys::read(self.key.take(), self.keys.take(), dir)?;
        let keys = &self.all_keys.listed;
        ensure!(!keys.is_empty(), "an account needs `key` or `keys`");
        ensure!(
            !keys.iter().any(Key::needs_user),
            "only the keys of users have `expires`, `description` and `policy`"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<File> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(file.path(), text)?;
        File::read(file.path(), None)
    }

    #[test]
    fn errors_say_what_to_write() {
        #[rustfmt::skip]
        let table = [
            ("[users.ann.lee]",                     r#"needs quotes: [users."ann.lee"]"#),
            ("[users.ann@example.org]",             r#"[users."ann@example.org"]"#),
            ("[buckets.example.org.policy]",        r#"[buckets."example.org".policy]"#),
            ("[buckets.logs]\nexpire_days = 0",     "line 2: expected one or more whole days"),
            ("[buckets.logs]\nmax_objects = -1",    "line 2: expected a whole number"),
            ("[buckets.logs]\nversions = 'yes'",    "expected true or false"),
            ("[buckets.logs]\npolicy = 'a.json'",   "expected a table such as { file"),
            ("[users.ann]\nread = 'logs'",          "expected a list"),
            ("[users.ann]\nread = [1]",             "expected a quoted string"),
            ("[users.ann]\nkey = 'sesame'",         "expected a table such as { id"),
            ("[[users]]\nname = 'ann'",             "in single brackets"),
            ("users = 'ann'",                       "expected a table such as [users.NAME]"),
            ("[buckets.logs]\nversions =\u{a0}true", "U+00A0"),
            ("[buckets.logs]\nreplicate = [7]",     r#"[{ to = "site-b""#),
            ("[buckets.logs]\nreplicate = [{}]",    "missing field `to`; the field takes a list"),
            ("[[buckets.logs.replicate]]\nat = 1",  "unknown field `at`"),
            ("[buckets.logs]\nwebsite = 'sesame'",  "expected a table such as { index"),
            ("[buckets.logs]\nownership = 'sesame'", "BucketOwnerEnforced"),
            ("[sites.a.users.b]\nkeys = 'sesame'",  "expected a list such as [{ id"),
            ("[buckets.logs]\nquota = “5GB”",       "U+201C"),
        ];
        for (text, expected) in table {
            let error = read(text).err().unwrap().to_string();
            assert!(error.contains(expected), "{text}: {error}");
            assert!(!error.contains("sesame"), "{error}");
        }
    }

    #[test]
    fn days_are_numbers_or_durations() {
        let file = read("[buckets.logs]\nexpire_days = 30\nold_versions_days = '2w'").unwrap();
        let bucket = &file.buckets["logs"];
        assert_eq!(
            [bucket.expire_days, bucket.old_versions_days],
            [30, 14].map(Limit::Set)
        );
    }
}
