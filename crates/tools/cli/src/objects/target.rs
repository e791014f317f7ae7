//! Parses `BUCKET/KEY` arguments.

use anyhow::{Context, Result, bail};
use domain::BucketName;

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

    /// Parses `BUCKET` or `BUCKET/PREFIX`.
    pub fn prefix(text: &str) -> Result<Self> {
        let (bucket, key) = text.split_once('/').unwrap_or((text, ""));
        BucketName::parse(bucket).with_context(|| format!("in {text:?}"))?;
        Ok(Self {
            bucket: bucket.to_string(),
            key: key.as_bytes().to_vec(),
        })
    }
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
