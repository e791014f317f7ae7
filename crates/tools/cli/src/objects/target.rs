//! Parses `BUCKET/KEY` arguments.

use anyhow::{Context, Result, bail};
use domain::BucketName;
use transfer::files::Listed;

/// A bucket, and the key or prefix after the first slash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemotePath {
    /// Name of the bucket.
    pub bucket: String,
    /// Key or prefix, as bytes. Empty if there is none.
    pub key: Vec<u8>,
}

impl RemotePath {
    /// Parses `BUCKET/KEY`. The key must not be empty.
    pub fn object(text: &str) -> Result<Self> {
        let target = Self::prefix(text)?;
        if target.key.is_empty() {
            bail!("{text:?} has no key: expected BUCKET/KEY, such as photos/cat.jpg");
        }
        Ok(target)
    }

    /// Parses `BUCKET` or `BUCKET/PREFIX`, with or without `s3://`.
    pub fn prefix(text: &str) -> Result<Self> {
        let path = without_scheme(text);
        let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
        BucketName::parse(bucket).with_context(|| format!("in {text:?}"))?;
        Ok(Self {
            bucket: bucket.to_string(),
            key: key.as_bytes().to_vec(),
        })
    }

    /// Returns the key as text. Nothing is lost, because the key comes from a UTF-8 argument.
    pub(crate) fn key_text(&self) -> String {
        String::from_utf8_lossy(&self.key).into_owned()
    }

    /// Returns the prefix of the folder: `a/` for both `a` and `a/`. Empty for the whole bucket.
    pub(crate) fn folder(&self) -> String {
        let key = self.key_text();
        if key.is_empty() || key.ends_with('/') {
            key
        } else {
            key + "/"
        }
    }

    /// Returns a listing entry that names the current version of this key, for use in requests.
    pub(crate) fn listed(&self) -> Listed {
        Listed {
            key: self.key_text(),
            ..Listed::default()
        }
    }
}

impl std::fmt::Display for RemotePath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.bucket, self.key_text())
    }
}

/// Warns if the prefix of a rule looks like a pattern or a path, and so probably matches no key.
pub(crate) fn note_literal_prefix(prefix: &str) {
    let path = prefix
        .strip_prefix("./")
        .unwrap_or(prefix)
        .trim_start_matches('/');
    let meant = path.split(['*', '?']).next().unwrap_or_default();
    if meant == prefix {
        return;
    }
    eprintln!(
        "warning: a prefix is neither a pattern nor a path, so this rule applies only to keys that \
         begin with the exact characters {prefix:?}"
    );
    // Suggest a prefix only if it matches the same objects as the pattern. For `logs/*.tmp`, the
    // prefix `logs/` would cover more.
    if !meant.is_empty() && path.trim_end_matches('*') == meant {
        eprintln!("note: you probably mean --prefix {meant:?}");
    }
}

/// Removes `s3://` or `kvfs:`, which mark a name as one in the store.
pub(crate) fn without_scheme(text: &str) -> &str {
    let rest = text.strip_prefix("s3://").or(text.strip_prefix("kvfs:"));
    rest.unwrap_or(text)
}

/// Returns whether an argument is a URL, or resembles a path in a store, as `s3:/bucket/key` does.
pub(crate) fn looks_remote(text: &str) -> bool {
    let lower = text.trim_start().to_ascii_lowercase();
    let is_url = lower
        .split_once("://")
        .is_some_and(|(scheme, _)| !scheme.contains('/'));
    is_url
        || ["s3:", "s3//", "s3;/", "kvfs:"]
            .iter()
            .any(|start| lower.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_split_at_the_first_slash() {
        let target = RemotePath::object("b/a//b/").unwrap();
        assert_eq!(
            (target.bucket.as_str(), target.key.as_slice()),
            ("b", &b"a//b/"[..])
        );
        assert_eq!(RemotePath::prefix("b").unwrap().key, b"");
        for bad in ["b", "b/", "", "/k", "a b/k"] {
            assert!(RemotePath::object(bad).is_err(), "{bad:?}");
        }
    }
}
