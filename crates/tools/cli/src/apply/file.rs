//! The file of `kvfs apply`. All of it is read and checked before the first change.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use bootstrap::{sizes, text};
use s3::iam::parameters::is_in_names;
use s3::wire::replication;
use serde::{Deserialize, Deserializer};

use crate::bucket::{lifecycle, quota};
use crate::identities::iam::rights;
use crate::identities::user::check_key;
use crate::secrets::read_given_secret;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct File {
    pub buckets: BTreeMap<String, Bucket>,
    pub policies: BTreeMap<String, Policy>,
    pub groups: BTreeMap<String, Entity>,
    pub users: BTreeMap<String, Entity>,
}

/// A number in the file, or its absence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Limit<T> {
    #[default]
    Unnamed,
    /// The file says `"none"`.
    Removed,
    Set(T),
}

impl<T> Limit<T> {
    /// Returns the value that follows `old`.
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

    fn read<E>(value: &toml::Value, parse: fn(&str) -> Result<T, E>) -> Result<Self, E> {
        match value.as_str() {
            Some("none") => Ok(Self::Removed),
            Some(text) => parse(text).map(Self::Set),
            None => parse(&value.to_string()).map(Self::Set),
        }
    }
}

/// A setting that the file does not name stays as it is.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Bucket {
    pub versions: Option<bool>,
    pub encrypt: Option<bool>,
    #[serde(deserialize_with = "days")]
    pub expire_days: Limit<u32>,
    #[serde(deserialize_with = "days")]
    pub old_versions_days: Limit<u32>,
    /// A size such as `"500GiB"`, or a number of bytes.
    quota: Option<toml::Value>,
    #[serde(skip)]
    pub quota_bytes: Limit<u64>,
    #[serde(deserialize_with = "count")]
    pub max_objects: Limit<u64>,
    pub website: Option<crate::bucket::website::Pages>,
    pub policy: Option<Policy>,
    /// All replication rules of the bucket. An empty list removes them.
    pub replicate: Option<Vec<crate::bucket::replicate::WantedRule>>,
}

/// A document, in a file or in this one.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Policy {
    file: Option<PathBuf>,
    #[serde(rename = "document")]
    pub text: String,
}

/// A user or a group.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Entity {
    pub read: Vec<String>,
    pub write: Vec<String>,
    pub policies: Vec<String>,
    pub groups: Vec<String>,
    pub key: Option<Key>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Key {
    pub id: String,
    secret_env: Option<String>,
    secret_file: Option<PathBuf>,
    #[serde(skip)]
    pub secret: String,
}

impl File {
    /// Reads the file, and the policies and secrets that it names. Paths in it are relative to it.
    pub fn read(path: &Path) -> Result<Self> {
        let text = text::read(path).with_context(|| format!("reading {}", path.display()))?;
        let mut file: Self = toml::from_str(&text).map_err(|error| {
            let before = error
                .span()
                .and_then(|span| text.get(..span.start))
                .unwrap_or_default();
            let line = before.matches('\n').count() + 1;
            let content = text.lines().nth(line - 1).unwrap_or_default();
            let why = explain(error.message(), content);
            anyhow!("{}, line {line}: {why}", path.display())
        })?;
        let checked = file.complete(path.parent().unwrap_or(Path::new("")));
        checked.with_context(|| path.display().to_string())?;
        Ok(file)
    }

    fn complete(&mut self, dir: &Path) -> Result<()> {
        let count = self.buckets.len() + self.policies.len() + self.groups.len() + self.users.len();
        ensure!(
            count > 0,
            "it has no [buckets.NAME], [policies.NAME], [groups.NAME] or [users.NAME]"
        );
        check_names("policies", self.policies.keys())?;
        check_names("groups", self.groups.keys())?;
        check_names("users", self.users.keys())?;
        let keys = self.users.values().filter_map(|user| user.key.as_ref());
        check_names("key ids", keys.map(|key| &key.id))?;
        for (name, bucket) in &mut self.buckets {
            bucket
                .complete(name, dir)
                .with_context(|| format!("buckets.{name}"))?;
        }
        for (name, policy) in &mut self.policies {
            let read = policy
                .read(dir)
                .and_then(|()| rights::check_policy(&policy.text));
            read.with_context(|| format!("policies.{name}"))?;
        }
        for (name, group) in &mut self.groups {
            let is_plain = group.groups.is_empty() && group.key.is_none();
            ensure!(is_plain, "groups.{name}: only users have groups and keys");
            group
                .complete(dir)
                .with_context(|| format!("groups.{name}"))?;
        }
        for (name, user) in &mut self.users {
            user.complete(dir)
                .with_context(|| format!("users.{name}"))?;
        }
        Ok(())
    }
}

/// Reads days as the flags of `kvfs bucket lifecycle` do: `30`, `"30d"` or `"2w"`.
fn days<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Limit<u32>, D::Error> {
    let value = toml::Value::deserialize(deserializer)?;
    Limit::read(&value, lifecycle::days).map_err(serde::de::Error::custom)
}

fn count<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Limit<u64>, D::Error> {
    let value = toml::Value::deserialize(deserializer)?;
    Limit::read(&value, quota::count).map_err(serde::de::Error::custom)
}

/// Rewords a message of the parser about a line. It quotes no value, which can be a misplaced
/// secret.
fn explain(message: &str, line: &str) -> String {
    if line.trim_start().starts_with("[[") {
        return "expected a table in single brackets, such as [users.NAME]".into();
    }
    let is_about_value =
        message.starts_with("invalid type") || message.starts_with("invalid value");
    if is_about_value && let Some((_, expected)) = message.rsplit_once(", expected ") {
        let expected = match expected {
            "a boolean" => "true or false, without quotes",
            "a string" | "path string" => "a quoted string",
            "a sequence" => "a list such as [\"a\", \"b\"]",
            "struct Key" => "a table such as { id = \"app\", secret_env = \"SECRET\" }",
            "struct Policy" => "a table such as { file = \"policy.json\" }",
            _ => "a table such as [users.NAME] or [buckets.NAME], with its settings below it",
        };
        return format!("expected {expected}");
    }
    let is_typographic = |character: &char| {
        !character.is_ascii() && (character.is_whitespace() || "‘’“”„".contains(*character))
    };
    if let Some(found) = line.chars().find(is_typographic) {
        let code = u32::from(found);
        return format!("{message}; the line has U+{code:04X} in place of a plain space or quote");
    }
    match with_quoted_name(line) {
        Some(header) => format!("{message}; if this is one name, it needs quotes: {header}"),
        None => message.into(),
    }
}

/// Returns `[users."ann.lee"]` for `[users.ann.lee]`. `None` if the line needs no such quotes.
fn with_quoted_name(line: &str) -> Option<String> {
    let (header, _) = line.trim_start().strip_prefix('[')?.split_once(']')?;
    let (kind, rest) = header.split_once('.')?;
    let inner = match kind {
        "users" => ".key",
        "buckets" => ".policy",
        "groups" | "policies" => "",
        _ => return None,
    };
    let (name, inner) = rest
        .strip_suffix(inner)
        .map_or((rest, ""), |start| (start, inner));
    let needs_quotes = name.contains(['.', '@', '+', '=', ',']) && !name.contains(['"', '\'']);
    needs_quotes.then(|| format!("[{kind}.\"{name}\"{inner}]"))
}

/// Returns the error if IAM would refuse a name, or take two for the same.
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
        if let Some(problem) = s3::wire::address::problem_with_name(name) {
            bail!("{problem}");
        }
        if let Some(wanted) = self.replicate.as_ref().filter(|rules| !rules.is_empty()) {
            ensure!(
                self.versions == Some(true),
                "replicate needs versions = true"
            );
            let rules: Vec<_> = wanted.iter().map(|rule| rule.applied_to(&[])).collect();
            replication::parse(replication::document(&rules).as_bytes())?;
        }
        if let Some(pages) = &self.website {
            pages.applied_to(None)?;
        }
        if let Some(value) = &self.quota {
            self.quota_bytes = Limit::read(value, sizes::parse)?;
        }
        if let Some(policy) = &mut self.policy {
            policy.read(dir)?;
            let parsed =
                s3::access::policy::Policy::for_bucket(policy.text.clone(), None, &|_| true)?;
            parsed.check_resources(name)?;
        }
        Ok(())
    }
}

impl Policy {
    fn read(&mut self, dir: &Path) -> Result<()> {
        ensure!(
            self.file.is_some() == self.text.is_empty(),
            "expected either `file` or `document`"
        );
        if let Some(path) = self.file.as_ref().map(|file| dir.join(file)) {
            self.text = text::read(&path).with_context(|| format!("reading {}", path.display()))?;
        }
        Ok(())
    }
}

impl Entity {
    fn complete(&mut self, dir: &Path) -> Result<()> {
        rights::bucket_rights(&self.read, &self.write)?;
        let Some(key) = &mut self.key else {
            return Ok(());
        };
        let path = key.secret_file.as_ref().map(|file| dir.join(file));
        ensure!(
            path.is_some() != key.secret_env.is_some(),
            "a key needs either `secret_env` or `secret_file`"
        );
        key.secret =
            read_given_secret(key.secret_env.as_deref(), path.as_deref())?.unwrap_or_default();
        check_key(&key.id, &key.secret)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<File> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(file.path(), text)?;
        File::read(file.path())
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
