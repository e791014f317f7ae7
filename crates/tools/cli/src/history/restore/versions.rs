//! `kvfs restore --to` in a bucket with S3 versioning: copies the version that each key had at a
//! time to a new, current version.
//!
//! The restore only adds versions and delete markers. So it destroys nothing, works under object
//! lock, and can be taken back. Each write is conditional on the object that the plan has seen, so
//! a client that changes a key meanwhile wins.
//!
//! The console has the same rules in `bucket/version-plan.js`. The tests of both read
//! `version-cases.json`.
//!
//! **Limits:** a list of versions has only whole seconds. It has no trace of a version that has
//! expired, was deleted by its id, or was overwritten while versioning was suspended.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::restore_plan::{Action, BucketRestorePlan, PlannedKey};
use anyhow::Result;
use futures_util::future::join_all;
use s3_wire::changes::RevertError;
use transfer::TransferError;
use transfer::files::{Listed, Objects};
use transfer::remote::Remote;

use crate::feed::Keys;
use crate::history::old_version;
use crate::output::progress::Progress;

/// Number of keys that are checked or restored at once. It is a guess that hides the latency of a
/// commit.
const CONCURRENT_KEYS: usize = 16;

/// The keys whose current version is not the one of the time to restore. Memory grows only with
/// these keys, not with the size of the bucket.
pub(super) struct Versions {
    store: Remote,
    bucket: String,
    changed: BTreeMap<String, KeyVersions>,
    /// The time of the newest version in the list.
    pub newest_ms: u64,
    /// Number of older objects that were replaced or deleted in the very second of that time.
    pub in_same_second: u64,
}

/// What the versions of one key say about the time to restore.
struct KeyVersions {
    current: Listed,
    /// The newest version or delete marker that is not later than that time.
    past_state: Option<Listed>,
    /// Whether the oldest entry so far is a delete marker.
    ends_with_marker: bool,
    /// Whether there is an entry below `past_state`.
    has_older: bool,
}

impl Versions {
    /// Lists the versions of `keys`, and compares them with the time `moment_ms`.
    pub async fn list(
        store: Remote,
        keys: &Keys,
        moment_ms: u64,
        progress: Progress,
    ) -> Result<Self> {
        let mut listing = Objects::versions(&store, &keys.bucket, &keys.prefix);
        let mut found = Self {
            store,
            bucket: keys.bucket.clone(),
            changed: BTreeMap::new(),
            newest_ms: 0,
            in_same_second: 0,
        };
        let mut current_key: Option<KeyVersions> = None;
        let mut count = 0_u64;
        while let Some(version) = listing.read().await? {
            count += 1;
            if count.is_multiple_of(1000) {
                progress.show(format_args!("read {count} versions"));
            }
            if !keys.names(&version.key) {
                continue;
            }
            found.newest_ms = found.newest_ms.max(version.modified_ms);
            if let Some(done) = current_key.take_if(|key| key.current.key != version.key) {
                found.add(done, moment_ms);
            }
            current_key
                .get_or_insert_with(|| KeyVersions::new(version.clone()))
                .add(version, moment_ms);
        }
        if let Some(done) = current_key {
            found.add(done, moment_ms);
        }
        progress.end();
        crate::objects::ls::note_left_out(&listing);
        Ok(found)
    }

    /// Returns the plan. It leaves out each key whose current version equals the wanted one, as
    /// after an interrupted restore, and marks the keys whose version cannot be read.
    pub async fn plan(&self, deletes_new: bool, progress: Progress) -> Result<BucketRestorePlan> {
        let mut candidates = Vec::new();
        let mut kept = Vec::new();
        for (key, versions) in &self.changed {
            match versions.action() {
                Some(Action::Delete) if !deletes_new => kept.push(key.clone()),
                Some(action) => candidates.push(PlannedKey::new(key.clone(), action)),
                None => {}
            }
        }

        let mut keys = Vec::new();
        for (nth, batch) in candidates.chunks(CONCURRENT_KEYS).enumerate() {
            let total = candidates.len();
            progress.show(format_args!(
                "checked {} of {total} objects",
                nth * CONCURRENT_KEYS
            ));
            let checks = Vec::from_iter(batch.iter().map(|planned| self.check(planned)));
            for checked in join_all(checks).await {
                keys.extend(checked?);
            }
        }
        progress.end();
        Ok(BucketRestorePlan::of_versions(keys, kept))
    }

    /// Executes the plan, and records in it the keys that stay as they are.
    pub async fn execute(&self, plan: &mut BucketRestorePlan, progress: Progress) -> Result<()> {
        let total = plan.allowed().count();
        if total > 0 {
            // Let the second of the newest version end. Otherwise no time would separate the state
            // before this restore from its writes, and the restore could not be taken back.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        let is_copy = |planned: &&PlannedKey| planned.action != Action::Delete;
        let copies = plan.allowed().filter(is_copy).count();
        for range in [0..copies, copies..total] {
            for start in range.clone().step_by(CONCURRENT_KEYS) {
                progress.show(format_args!("restored {start} of {total} objects"));
                let batch = &mut plan.keys[start..range.end.min(start + CONCURRENT_KEYS)];
                let writes = Vec::from_iter(batch.iter_mut().map(|planned| self.write(planned)));
                for written in join_all(writes).await {
                    written?;
                }
            }
            plan.cancel_unsafe_deletes();
        }
        progress.end();
        Ok(())
    }

    fn add(&mut self, key: KeyVersions, moment_ms: u64) {
        let is_in_second = |past_state: &Listed| past_state.modified_ms / 1000 == moment_ms / 1000;
        self.in_same_second += u64::from(key.has_older && key.past_state.iter().any(is_in_second));
        if key.action().is_some() {
            self.changed.insert(key.current.key.clone(), key);
        }
    }

    /// Returns the key with the reason why it cannot be restored, if there is one. Returns `None`
    /// if the key needs no change.
    async fn check(&self, planned: &PlannedKey) -> Result<Option<PlannedKey>> {
        let mut planned = planned.clone();
        let bucket = self.bucket.as_str();
        let KeyVersions {
            current,
            past_state,
            ..
        } = &self.changed[&planned.key];
        match (planned.action, past_state) {
            (Action::Forgotten, _) => {
                planned.error = Some(RevertError {
                    code: "NoSuchVersion".into(),
                    message: "its oldest entry is a later delete marker, so any version that it \
                              had at that time has expired or was deleted for good"
                        .into(),
                });
            }
            (Action::Undelete | Action::Revert, Some(past_state)) => {
                if let Err(error) = self.store.head(bucket, past_state).await {
                    planned.error = Some(key_error(error, bucket, current)?);
                } else if old_version::is_restored(&self.store, bucket, past_state, current).await?
                {
                    return Ok(None);
                }
            }
            _ => {}
        }
        Ok(Some(planned))
    }

    /// Changes one key, unless a client has changed it since the list.
    async fn write(&self, planned: &mut PlannedKey) -> Result<()> {
        if planned.error.is_some() {
            return Ok(());
        }
        let bucket = self.bucket.as_str();
        let KeyVersions {
            current,
            past_state,
            ..
        } = &self.changed[&planned.key];
        let written = if let Some(past_state) = past_state
            .as_ref()
            .filter(|past_state| !past_state.is_marker)
        {
            old_version::restore(&self.store, bucket, past_state, current).await
        } else {
            assert_eq!(
                planned.action,
                Action::Delete,
                "only new objects are deleted"
            );
            // Without a version id, the store adds a delete marker, and keeps the version.
            let object = Listed {
                version_id: None,
                ..current.clone()
            };
            self.store.delete(bucket, &object).await
        };
        if let Err(error) = written {
            planned.error = Some(key_error(error, bucket, current)?);
        }
        Ok(())
    }
}

impl KeyVersions {
    fn new(current: Listed) -> Self {
        Self {
            current,
            past_state: None,
            ends_with_marker: false,
            has_older: false,
        }
    }

    /// Takes the next entry of the key. The newest comes first.
    fn add(&mut self, version: Listed, moment_ms: u64) {
        self.ends_with_marker = version.is_marker;
        if self.past_state.is_some() {
            self.has_older = true;
        } else if version.modified_ms <= moment_ms {
            self.past_state = Some(version);
        }
    }

    /// Returns what leads back to that time, or `None` if the key is as it was then.
    fn action(&self) -> Option<Action> {
        match &self.past_state {
            Some(past_state) if past_state.version_id == self.current.version_id => None,
            Some(past_state) if !past_state.is_marker && self.current.is_marker => {
                Some(Action::Undelete)
            }
            Some(past_state) if !past_state.is_marker => Some(Action::Revert),
            // That marker has hidden something, of which no version is left.
            None if self.ends_with_marker => Some(Action::Forgotten),
            _ => (!self.current.is_marker).then_some(Action::Delete),
        }
    }
}

/// Converts an error that concerns one key, whose newest entry is `current`. Fails for any other
/// error, which ends the restore.
fn key_error(error: TransferError, bucket: &str, current: &Listed) -> Result<RevertError> {
    let code = match &error {
        _ if error.is_transient() => return Err(error.into()),
        _ if error.is_overtaken() => "PreconditionFailed".into(),
        TransferError::Refused { code, .. } => code.to_string(),
        _ => "InvalidRequest".into(),
    };
    let message = old_version::explain(&error, bucket, current);
    Ok(RevertError { code, message })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn each_key_returns_to_its_newest_entry_of_that_time() {
        let table: Value = serde_json::from_str(include_str!("version-cases.json")).unwrap();
        let moment_ms = table["moment"].as_u64().unwrap();
        for case in table["cases"].as_array().unwrap() {
            let entries = case["entries"].as_str().unwrap().split(' ');
            let versions = Vec::from_iter(entries.enumerate().map(|(nth, entry)| Listed {
                version_id: Some(nth.to_string()),
                is_marker: entry.starts_with('m'),
                modified_ms: entry[1..].parse().unwrap(),
                ..Listed::default()
            }));
            let mut key = KeyVersions::new(versions[0].clone());
            for version in versions {
                key.add(version, moment_ms);
            }
            assert_eq!(json!(key.action()), case["action"], "{case}");
            let source = key.past_state.map(|past_state| past_state.modified_ms);
            assert_eq!(json!(source), case["source"], "{case}");
        }
    }
}
