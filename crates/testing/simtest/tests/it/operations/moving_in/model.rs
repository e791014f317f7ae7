//! The versions that the store must have, wherever their bytes are.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;

use super::{PLAIN, VERSIONED};
use crate::support::content;

/// The content of a version. Its length determines its bytes, so a list tells all contents apart.
#[derive(Clone, Default)]
pub struct Object {
    pub bytes: Bytes,
    /// The number of its parts in the source. It is 0 for a single put.
    pub parts: usize,
    /// The value of the header `x-amz-server-side-encryption`.
    pub encryption: Option<&'static str>,
    /// Whether it has a legal hold in the source.
    pub is_locked: bool,
    /// Whether its ETag in the source only looks like an MD5.
    pub has_wrong_etag: bool,
}

/// A version in the store.
#[derive(Clone)]
pub struct Version {
    /// Its id, once a list has shown it.
    pub id: Option<String>,
    /// `None` for a delete marker.
    pub object: Option<Object>,
}

/// A version as the store lists it.
#[derive(Debug)]
pub struct Listed {
    pub key: String,
    pub id: String,
    /// `None` for a delete marker.
    pub length: Option<usize>,
}

/// The state of the store.
#[derive(Clone, Default)]
pub struct Model {
    /// The versions of each key in each bucket, the oldest first.
    pub buckets: BTreeMap<String, BTreeMap<String, Vec<Version>>>,
    /// The object that the last change of each key in [`PLAIN`] has replaced or deleted. The
    /// history of that bucket keeps it.
    pub replaced: BTreeMap<String, Object>,
}

impl Object {
    /// Returns a plain object with this number of bytes.
    pub fn of(length: usize) -> Self {
        Self {
            bytes: content(length as u64, length).into(),
            ..Self::default()
        }
    }

    /// Returns the length of all parts but the last.
    pub fn part_bytes(&self) -> usize {
        self.bytes.len().div_ceil(self.parts.max(1))
    }
}

impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.bytes.len())?;
        if self.parts > 0 {
            write!(f, " in {} parts", self.parts)?;
        }
        if let Some(encryption) = self.encryption {
            write!(f, " with {encryption}")?;
        }
        if self.is_locked {
            f.write_str(", locked")?;
        }
        Ok(())
    }
}

impl Model {
    /// Returns the current object of a key.
    pub fn current(&self, bucket: &str, key: &str) -> Option<&Object> {
        self.buckets.get(bucket)?.get(key)?.last()?.object.as_ref()
    }

    /// Returns each version that is not a delete marker, with the path that reads it.
    pub fn objects(&self) -> Vec<(String, Object)> {
        let mut all = Vec::new();
        for (bucket, keys) in &self.buckets {
            for (key, versions) in keys {
                for version in versions {
                    let path = match &version.id {
                        Some(id) if bucket == VERSIONED => {
                            format!("/{bucket}/{key}?versionId={id}")
                        }
                        _ => format!("/{bucket}/{key}"),
                    };
                    all.extend(version.object.clone().map(|object| (path, object)));
                }
            }
        }
        all
    }

    /// Applies a put, or with `None` a delete.
    pub fn write(&mut self, bucket: &str, key: &str, object: Option<Object>) {
        if bucket == PLAIN {
            let old = self.current(bucket, key).cloned();
            self.replaced.remove(key);
            self.replaced.extend(old.map(|old| (key.to_string(), old)));
        }

        let versions = self.versions(bucket, key);
        if bucket != VERSIONED {
            versions.clear();
        }
        if bucket == VERSIONED || object.is_some() {
            versions.push(Version { id: None, object });
        }
    }

    /// Returns the versions of a key, the oldest first.
    pub fn versions(&mut self, bucket: &str, key: &str) -> &mut Vec<Version> {
        let keys = self.buckets.entry(bucket.to_string()).or_default();
        keys.entry(key.to_string()).or_default()
    }

    /// Takes over the ids of new versions from the list of a bucket. Changes nothing, and describes
    /// both sides, if that list has other versions.
    pub fn compare(&mut self, bucket: &str, listed: &[Listed]) -> Result<(), String> {
        let keys = self.buckets.entry(bucket.to_string()).or_default();
        let mut expected = Vec::new();
        for (key, versions) in keys.iter() {
            for version in versions.iter().rev() {
                let length = version.object.as_ref().map(|object| object.bytes.len());
                expected.push((key.clone(), version.id.clone(), length));
            }
        }

        let mut pairs = expected.iter().zip(listed);
        let is_equal = pairs.all(|((key, id, length), found)| {
            *key == found.key
                && *length == found.length
                && id.as_ref().is_none_or(|id| *id == found.id)
        });
        if !is_equal || expected.len() != listed.len() {
            return Err(format!(
                "the list of {bucket} is wrong\nexpected: {expected:?}\n   found: {listed:?}"
            ));
        }

        let of_keys = keys.values_mut();
        let versions = of_keys.flat_map(|versions| versions.iter_mut().rev());
        for (version, found) in versions.zip(listed) {
            version.id = Some(found.id.clone());
        }
        Ok(())
    }
}
