//! The list of the keys that a mirror has failed to copy from its source to its target, and the
//! time of their next attempt.
//!
//! A mirror learns of changes from the source's *feed*, and can also compare both buckets in full.
//! A *timeline* is an id of the source that changes when the source is restored or replaced. Each
//! copy carries its timeline in a *stamp*, so a copy from another timeline may be newer than the
//! source.
//!
//! The list is an object in the target, so it survives a restart of the mirror and a restore of the
//! source. It exists only while it has keys, a [settled](List::settled) timeline or an
//! [`Omission`]. Writing it also tests the target: if that write succeeds, the target works, and
//! the failures concern single objects.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::ErrorCode;
use http::Method;
use platform::retry::Backoff;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::encryption::Encryption;
use crate::error::Result;
use crate::job::Job;
use crate::stamp::is_same_timeline;

/// Maximum number of keys in the list. Further ones are counted, and a comparison finds them again.
pub const MAX_KEYS: usize = 1000;

/// The pause before failed keys are tried again. It doubles up to the limit.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
const MAX_PAUSE: Duration = Duration::from_secs(600);

/// The pause is at least this many times as long as the last pass of retries took. New changes wait
/// during retries, so retries may take only a small share of the time.
const PAUSE_FACTOR: u32 = 10;

/// What the mirror has learned about a key, and could not find out again by comparing the two
/// buckets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Known {
    /// The ETags of objects that clients have replaced in the source.
    pub replaced: Vec<String>,
    /// Whether the feed has shown a delete.
    pub is_deleted: bool,
    /// Whether the target has altered the last copy, so that copying again would not help.
    pub is_altered: bool,
    /// Whether the key is not UTF-8. The list has it with percent-encoding.
    pub is_unnamed: bool,
    /// Whether the copy was found equal in the current timeline, or may be overwritten. It then no
    /// longer counts as possibly newer than the source, whatever its stamp says.
    pub is_settled: bool,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Failure {
    pub reason: String,
    #[serde(flatten)]
    pub known: Known,
}

/// Something that the options of a run have left out of the target. The feed does not repeat it, so
/// a later run that wants it must compare both buckets.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Omission {
    Deletes,
    Tags,
    Encryption,
}

/// The list of failures, as it is stored in the target.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct List {
    pub keys: BTreeMap<String, Failure>,
    /// The number of failures that did not fit into the list.
    pub unlisted: u64,
    /// Set to the current timeline once a full comparison has listed every copy that may be newer
    /// than the source. All other copies are then known to be safe to replace, even if their stamps
    /// name an earlier timeline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settled: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub omitted: BTreeSet<Omission>,
}

pub(super) struct Failures {
    pub list: List,
    /// The keys that wait for their next attempt.
    pub due: BTreeSet<String>,
    /// The number of failures that have not been reported to the source yet.
    pub uncounted: u64,
    /// The key of the object that stores the list in the target.
    key: String,
    saved: List,
    backoff: Backoff,
    next_pass: Instant,
    /// The start of the current pass over the list.
    pass: Option<Instant>,
}

impl Failures {
    pub fn new(key: String) -> Self {
        Self {
            list: List::default(),
            due: BTreeSet::new(),
            uncounted: 0,
            key,
            saved: List::default(),
            backoff: Backoff::new(FIRST_PAUSE, MAX_PAUSE),
            next_pass: Instant::now(),
            pass: None,
        }
    }

    pub fn count(&self) -> u64 {
        self.list
            .unlisted
            .saturating_add(self.list.keys.len() as u64)
    }

    pub fn known(&self, key: &str) -> Known {
        let failure = self.list.keys.get(key);
        let usual = Known {
            is_settled: self.list.settled.is_some(),
            ..Known::default()
        };
        failure.map_or(usual, |failure| failure.known.clone())
    }

    /// Records the result of an attempt.
    pub fn set(&mut self, key: &str, failure: Option<Failure>) {
        self.due.remove(key);
        if self.count() == 0 {
            self.backoff.reset();
            self.next_pass = Instant::now() + FIRST_PAUSE;
        }
        let is_new = self.list.keys.remove(key).is_none();
        let Some(failure) = failure else { return };
        self.uncounted += u64::from(is_new);
        if self.list.keys.len() < MAX_KEYS {
            self.list.keys.insert(key.into(), failure);
        } else {
            self.list.unlisted = self.list.unlisted.saturating_add(1);
        }
        debug_assert!(
            self.list.keys.contains_key(key) || self.list.unlisted > 0,
            "a failed key is either listed or counted"
        );
    }

    /// Returns whether the target has the current list.
    pub fn is_saved(&self) -> bool {
        self.list == self.saved
    }

    /// Returns whether the pause after the last pass has ended.
    pub fn is_pass_due(&self) -> bool {
        self.count() > 0 && self.pass.is_none() && self.next_pass <= Instant::now()
    }

    /// Makes all keys due.
    pub fn begin_pass(&mut self) {
        self.due = self.list.keys.keys().cloned().collect();
        self.pass = Some(Instant::now());
    }

    /// Begins the pause if no key is due.
    pub fn end_pass(&mut self) {
        if let Some(start) = self.pass.take_if(|_| self.due.is_empty()) {
            let pause = self.backoff.next_pause();
            self.next_pass = Instant::now() + pause.max(start.elapsed() * PAUSE_FACTOR);
        }
    }

    /// Returns a line for the status of the source, unless all keys are equal.
    pub fn summary(&self) -> Option<String> {
        let (first, failure) = self.list.keys.first_key_value().unzip();
        let example = first
            .zip(failure)
            .map(|(key, failure)| format!(", such as {key}: {}", failure.reason));
        let count = self.count();
        (count > 0).then(|| format!("{count} objects differ{}", example.unwrap_or_default()))
    }

    pub async fn load(&mut self, job: &Job, timeline: &str) -> Result<()> {
        // Treat a damaged or archived list as one unlisted failure. That starts a comparison, which
        // replaces the list.
        let unknown = List {
            unlisted: 1,
            ..List::default()
        };
        let request = job.request(Method::GET, &self.key);
        self.saved = match job.transfer.target.fetch(&request).await {
            Err(error) if error.is_not_found() => List::default(),
            Err(error) if error.is_one_of(&[ErrorCode::InvalidObjectState]) => unknown,
            text => serde_json::from_slice(&text?).unwrap_or(unknown),
        };
        self.list = self.saved.clone();
        self.list
            .settled
            .take_if(|settled| !is_same_timeline(settled, timeline));
        if self.list.settled.is_none() {
            for failure in self.list.keys.values_mut() {
                failure.known.is_settled = false;
            }
        }
        Ok(())
    }

    /// Writes the list if it has changed.
    pub async fn save(&mut self, job: &Job) -> Result<()> {
        if self.is_saved() {
            return Ok(());
        }
        // Delete the object if the list is empty. If the delete fails, for example for lack of
        // permission, write the empty list instead.
        if self.list != List::default() || job.delete_copy(&self.key).await.is_err() {
            let text = serde_json::to_vec_pretty(&self.list).expect("all keys are strings");
            match job.put_own(&self.key, &text, &Encryption::default()).await {
                Err(error) if error.is_one_of(&[ErrorCode::AccessDenied]) => {
                    job.put_own(&self.key, &text, &Encryption::managed())
                        .await?;
                }
                written => written?,
            }
        }
        self.saved = self.list.clone();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_list_counts_further_keys() {
        let mut failures = Failures::new(String::new());
        for nth in (0..MAX_KEYS + 2).chain([0]) {
            let failure = Failure {
                reason: "refused".into(),
                known: Known::default(),
            };
            failures.set(&nth.to_string(), Some(failure));
        }
        assert_eq!(
            failures.summary().unwrap(),
            "1002 objects differ, such as 0: refused"
        );

        (0..MAX_KEYS + 2).for_each(|nth| failures.set(&nth.to_string(), None));
        assert_eq!(failures.summary().unwrap(), "2 objects differ");
    }
}
