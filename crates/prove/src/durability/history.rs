//! The expected contents of a store: the last acknowledged state of each key.
//!
//! If a write was not answered before a crash, it happened completely or not at all. So a key can
//! have several possible states until it is read.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use client::{Native, NativeError};
use http::{HeaderMap, StatusCode};

use crate::content::Content;

/// The contents of a key; `None` if it does not exist.
pub type KeyContents = Option<Content>;

/// The keys of one writer. No other writer uses them.
#[derive(Default)]
pub struct History {
    keys: BTreeMap<String, Vec<KeyContents>>,
}

impl History {
    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// All keys, in order.
    pub fn keys(&self) -> impl Iterator<Item = &String> {
        self.keys.keys()
    }

    /// Returns the possible states of a key.
    pub fn states(&self, key: &str) -> Vec<KeyContents> {
        self.keys.get(key).cloned().unwrap_or_else(|| vec![None])
    }

    /// A write is sent: from now on it may have happened.
    pub fn sent(&mut self, key: &str, state: KeyContents) {
        self.keys
            .entry(key.to_string())
            .or_insert_with(|| vec![None])
            .push(state);
    }

    /// A write was acknowledged: nothing else may be there.
    pub fn acknowledged(&mut self, key: &str, state: KeyContents) {
        self.keys.insert(key.to_string(), vec![state]);
    }

    /// A read has shown what is there.
    pub fn resolved(&mut self, key: &str, state: KeyContents) {
        self.acknowledged(key, state);
    }
}

/// Reads a key and says which of `states` is there; anything else is a violation.
pub async fn resolve(
    native: &Native,
    bucket: &str,
    key: &str,
    states: &[KeyContents],
) -> Result<KeyContents> {
    let head = match native.head(bucket, key.as_bytes()).await {
        Ok(headers) => headers,
        Err(NativeError::Refused {
            status: StatusCode::NOT_FOUND,
            ..
        }) => {
            ensure!(
                states.contains(&None),
                "{key} is gone, and was acknowledged"
            );
            return Ok(None);
        }
        Err(error) => anyhow::bail!("{key} cannot be looked up: {error}"),
    };

    let size: u64 = head
        .get("content-length")
        .and_then(|size| size.to_str().ok()?.parse().ok())
        .unwrap_or(u64::MAX);
    for content in states
        .iter()
        .flatten()
        .filter(|content| content.size == size)
    {
        let found = native.get(bucket, key.as_bytes(), HeaderMap::new()).await;
        let found = found
            .map_err(|error| anyhow::anyhow!("{key} is listed and cannot be read: {error}"))?;
        if content
            .same(found)
            .await
            .map_err(|error| anyhow::anyhow!("{key} broke off: {error}"))?
        {
            return Ok(Some(*content));
        }
    }

    anyhow::bail!(
        "{key} has {size} bytes that are none of the {} states it may be in",
        states.len()
    )
}
