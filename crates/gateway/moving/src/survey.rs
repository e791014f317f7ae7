//! A *survey* lists the source of a move once. It frees the originals that may be freed, and counts
//! those that stay.
//!
//! The metadata gives each original a *verdict*, and allows a delete only with [`Verdict::Free`].
//! A survey adds what the metadata cannot know:
//!
//! - The verdicts are for the address that the deletes go to, and are at most ten seconds old.
//! - The versions of a key go oldest first, and none goes after one that stays.
//! - The source's bucket had no rule against freeing within the last minute.
//! - At the first sign that somebody still writes to the source, the permission is withdrawn.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use domain::BucketName;
use domain::change::moving::MoveStep;
use domain::moving::freeing::{EndCheck, Halt, MAX_NAMES, Verdict};
use domain::moving::{Amount, MAX_BATCH, SourceError, SourceVersion};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use objects::ObjectError;
use tokio::time::{Instant, sleep};
use transfer::source::{Freed, Permit, Source, SourceResult, shortened};

use crate::failure::{Failure, Result};
use crate::gateway::Gateway;

/// The time for which a verdict is used. It bounds the deletes that can follow the failure of a
/// disk, a hold, or the withdrawal of the permission.
const VERDICTS_LAST: Duration = Duration::from_secs(10);

/// The time for which the rules of the source's bucket are relied on. The value is a guess.
const RULES_LAST: Duration = Duration::from_secs(60);

/// The pause before the withdrawal of the permission is tried again.
const RETRY_EVERY: Duration = Duration::from_secs(1);

/// The number of keys that are freed at the same time, as in an import.
const KEYS_AT_ONCE: usize = 16;

/// A request for verdicts ends after originals with this many bytes. The metadata reads the record
/// of each chunk of their copies, which must take much less than [`VERDICTS_LAST`].
const BATCH_BYTES: u64 = 64 << 30;

/// A survey of [`Extent::FetchedKeys`] ends after this many batches in a row without a fetched
/// original. Together, the gateways of a large store have about as many bodies in progress.
const UNFETCHED_BATCHES: usize = 4;

/// The keys that a survey covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    Whole,
    /// The keys from the first one to where the fetch has come.
    FetchedKeys,
}

/// The result of a survey.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// The originals that have stayed. It has neither a time nor the other buckets.
    pub left: EndCheck,
    /// Whether the metadata has allowed any delete.
    pub may_free: bool,
    pub has_freed: bool,
    /// The source's first refusal or failure to delete an original that shows no lock.
    pub refusal: Option<SourceError>,
}

/// The versions that the source still has of one key, and that were not counted yet.
#[derive(Debug, PartialEq)]
struct Key {
    /// The oldest comes first.
    versions: Vec<SourceVersion>,
    /// Whether the source has no older version of the key. The metadata assumes that.
    is_from_oldest: bool,
}

/// The result of the deletes for one key.
struct Deletes {
    key: Key,
    verdicts: Vec<Verdict>,
    /// The number of its versions that were deleted.
    count: usize,
    /// The result of the last attempt, if there was one.
    last: Option<SourceResult<Freed>>,
}

/// Surveys the source of a bucket.
pub(crate) fn run<'a>(
    gateway: &'a Gateway,
    bucket: &'a BucketName,
    source: &'a Source,
    extent: Extent,
) -> BoxFuture<'a, Result<Findings>> {
    Box::pin(async move {
        let mut list = source.list(bucket.as_str()).await?;
        let mut survey = Survey {
            gateway,
            bucket,
            source,
            has_versions: list.has_versions(),
            rules_read_at: None,
            clock_lead_ms: None,
            keys: VecDeque::new(),
            found: Findings::default(),
        };

        let mut unfetched_batches = 0;
        while extent == Extent::Whole || unfetched_batches < UNFETCHED_BATCHES {
            let mut waiting: usize = survey.keys.iter().map(|key| key.versions.len()).sum();
            while waiting < MAX_BATCH
                && let Some(versions) = list.next_key().await?
            {
                waiting += versions.len();
                survey.keys.push_back(Key {
                    versions,
                    is_from_oldest: true,
                });
            }
            let batch = next_batch(&mut survey.keys);
            if batch.is_empty() {
                break;
            }

            let (verdicts, deadline) = survey.judge(&batch).await?;
            if verdicts.iter().all(|verdict| *verdict == Verdict::Remote) {
                unfetched_batches += 1;
            } else {
                unfetched_batches = 0;
            }
            survey.free(batch, verdicts, deadline).await?;
        }

        for key in list.unnamed() {
            survey.found.count(key, 0, Verdict::Unknown);
        }
        Ok(survey.found)
    })
}

struct Survey<'a> {
    gateway: &'a Gateway,
    bucket: &'a BucketName,
    source: &'a Source,
    has_versions: bool,
    rules_read_at: Option<Instant>,
    /// How far the source's clock is ahead, once that was needed.
    clock_lead_ms: Option<i64>,
    /// The keys that were listed, and wait for their verdicts.
    keys: VecDeque<Key>,
    found: Findings,
}

impl Survey<'_> {
    /// Returns the verdicts on a batch, and the time until which they may be used.
    async fn judge(&mut self, batch: &[Key]) -> Result<(Vec<Verdict>, Instant)> {
        let versions: Vec<SourceVersion> = batch.iter().flat_map(Key::asked).cloned().collect();
        let gateway = self.gateway;
        loop {
            let deadline = Instant::now() + VERDICTS_LAST;
            let judging = gateway
                .objects
                .verdicts(self.bucket.clone(), versions.clone());
            let judged = judging.await?;
            if judged.url.as_deref() != Some(self.source.url())
                || judged.verdicts.len() != versions.len()
            {
                return Err(Failure::Outdated);
            }

            if let Some(allowed_ms) = judged.allowed_ms
                && judged.verdicts.contains(&Verdict::Unknown)
            {
                let lead_ms = self.clock_lead_ms().await?;
                let allowed_ms = allowed_ms.cast_signed().saturating_add(lead_ms);
                if let Some(late) = late_write(&versions, &judged.verdicts, allowed_ms) {
                    return Err(self.halt_for_write(&late.key).await);
                }
            }

            let has_fresh_rules = self
                .rules_read_at
                .is_some_and(|at| at.elapsed() < RULES_LAST);
            if has_fresh_rules || !judged.verdicts.contains(&Verdict::Free) {
                return Ok((judged.verdicts, deadline));
            }
            // This can take longer than the verdicts last, so ask for those again.
            let rules = self.source.rules(self.bucket.as_str()).await?;
            if !rules.allow_freeing() {
                return Err(self.halt(MoveStep::NoteRules(rules)).await);
            }
            self.rules_read_at = Some(Instant::now());
        }
    }

    async fn clock_lead_ms(&mut self) -> Result<i64> {
        if let Some(known) = self.clock_lead_ms {
            return Ok(known);
        }
        let lead_ms = self.source.clock_lead_ms(self.bucket.as_str()).await?;
        self.clock_lead_ms = Some(lead_ms);
        Ok(lead_ms)
    }

    /// Deletes the originals of a batch whose verdicts allow that, and counts the others.
    async fn free(
        &mut self,
        batch: Vec<Key>,
        verdicts: Vec<Verdict>,
        deadline: Instant,
    ) -> Result<()> {
        let results = self.delete_all(batch, verdicts, deadline).await;

        let mut freed = Amount::default();
        let mut written_key = None;
        let mut fault = None;
        let mut has_advanced = false;
        for deletes in results {
            let versions = &deletes.key.versions;
            for version in &versions[..deletes.count] {
                freed = freed.plus(Amount::of(version.size));
            }
            match &deletes.last {
                Some(Ok(Freed::Changed)) => written_key = Some(versions[0].key.clone()),
                Some(Err(error @ SourceError::Refused(_))) => {
                    self.found.refusal.get_or_insert_with(|| error.clone());
                }
                Some(Err(error)) => fault = Some(Failure::Source(error.clone())),
                Some(Ok(_)) | None => {}
            }
            has_advanced |= deletes.count > 0 || deletes.last != Some(Ok(Freed::TooLate));
            self.keys.extend(self.found.settle(deletes));
        }

        if let Some(key) = written_key {
            fault = Some(self.halt_for_write(&key).await);
        }
        if freed.count > 0 {
            self.found.has_freed = true;
            let step = MoveStep::CountFreed(freed);
            self.gateway.commit(self.bucket, step).await?;
        }
        match fault {
            Some(fault) => Err(fault),
            None if has_advanced => Ok(()),
            None => Err(Failure::Source(SourceError::Unreachable(format!(
                "no delete could begin within {} s after the store had allowed it",
                VERDICTS_LAST.as_secs()
            )))),
        }
    }

    async fn delete_all(
        &self,
        batch: Vec<Key>,
        verdicts: Vec<Verdict>,
        deadline: Instant,
    ) -> Vec<Deletes> {
        let mut verdicts = verdicts.into_iter();
        let mut planned = Vec::with_capacity(batch.len());
        for key in batch {
            planned.push(Deletes {
                verdicts: verdicts.by_ref().take(key.asked().len()).collect(),
                key,
                count: 0,
                last: None,
            });
        }

        let must_stop = AtomicBool::new(false);
        let must_stop = &must_stop;
        let delete = move |deletes: Deletes| self.delete(deletes, deadline, must_stop);
        let deleting = stream::iter(planned).map(delete);
        deleting.buffered(KEYS_AT_ONCE).collect().await
    }

    /// Deletes the versions of one key in order, up to the first that stays.
    fn delete<'s>(
        &'s self,
        mut deletes: Deletes,
        deadline: Instant,
        must_stop: &'s AtomicBool,
    ) -> BoxFuture<'s, Deletes> {
        let source: &Source = self.source;
        let bucket = self.bucket.as_str();
        let has_versions = self.has_versions;
        Box::pin(async move {
            while !must_stop.load(Ordering::Relaxed)
                && let Some((version, verdict)) = deletes.next_to_free()
            {
                let permit = Permit {
                    verdict,
                    deadline,
                    has_versions,
                };
                let mut result = source.free(bucket, version, permit).await;
                // An original that always fails must not end each survey before the later keys.
                if let Err(error @ SourceError::Unreachable(_)) = &result
                    && let Some(SourceError::Unreachable(reason)) =
                        source.single_failure(bucket, version, error).await
                {
                    result = Err(SourceError::Refused(reason));
                }
                match &result {
                    Ok(Freed::Deleted) => deletes.count += 1,
                    Ok(Freed::Locked | Freed::Gone | Freed::TooLate)
                    | Err(SourceError::Refused(_)) => {}
                    Ok(Freed::Changed) | Err(_) => must_stop.store(true, Ordering::Relaxed),
                }
                deletes.last = Some(result);
            }
            deletes
        })
    }

    async fn halt_for_write(&self, key: &str) -> Failure {
        tracing::warn!(bucket = %self.bucket, ?key,
            "somebody has written to the source of a move, so deletes there have stopped");
        let key = shortened(key);
        self.halt(MoveStep::Halt(Halt::SourceChanged { key })).await
    }

    /// Commits a step that withdraws the permission, and returns the failure that ends the survey.
    /// It outlasts an outage of the metadata, because the next survey might delete before it finds
    /// the same reason.
    async fn halt(&self, step: MoveStep) -> Failure {
        loop {
            match self.gateway.commit(self.bucket, step.clone()).await {
                Ok(_) => return Failure::Outdated,
                Err(Failure::Store(ObjectError::Meta(_) | ObjectError::NotReady(_))) => {
                    sleep(RETRY_EVERY).await;
                }
                Err(failure) => return failure,
            }
        }
    }
}

impl Key {
    /// Returns the versions that one request for verdicts has room for.
    fn asked(&self) -> &[SourceVersion] {
        let mut bytes = 0_u64;
        let fitting = self.versions.iter().take(MAX_BATCH).take_while(|version| {
            let has_room = bytes < BATCH_BYTES;
            bytes = bytes.saturating_add(version.size);
            has_room
        });
        &self.versions[..fitting.count()]
    }
}

impl Deletes {
    /// Returns the next version with its verdict, if it may be deleted now.
    fn next_to_free(&self) -> Option<(&SourceVersion, Verdict)> {
        let verdict = *self.verdicts.get(self.count)?;
        let is_oldest =
            self.key.is_from_oldest && matches!(self.last, None | Some(Ok(Freed::Deleted)));
        (is_oldest && verdict == Verdict::Free).then(|| (&self.key.versions[self.count], verdict))
    }
}

impl Findings {
    /// Counts the versions of a key that stay. Returns those that need further verdicts.
    fn settle(&mut self, deletes: Deletes) -> Option<Key> {
        let Deletes {
            mut key,
            verdicts,
            count,
            last,
        } = deletes;
        self.may_free |= verdicts.contains(&Verdict::Free);

        let mut settled = count;
        if count < verdicts.len() && last != Some(Ok(Freed::TooLate)) {
            for (version, verdict) in key.versions.iter().zip(&verdicts).skip(count) {
                self.count(&version.key, version.size, *verdict);
            }
            settled = verdicts.len();
            key.is_from_oldest = false;
        }
        key.versions.drain(..settled);
        (!key.versions.is_empty()).then_some(key)
    }

    fn count(&mut self, key: &str, bytes: u64, verdict: Verdict) {
        let left = &mut self.left;
        let amount = match verdict {
            Verdict::Unknown => &mut left.unknown,
            Verdict::Remote | Verdict::Degraded | Verdict::Unsaved => &mut left.unprotected,
            Verdict::Safe | Verdict::Free => &mut left.safe,
        };
        *amount = amount.plus(Amount::of(bytes));

        if verdict == Verdict::Unknown && left.unknown_keys.len() < MAX_NAMES {
            let name = shortened(key);
            if !left.unknown_keys.contains(&name) {
                left.unknown_keys.push(name);
            }
        }
    }
}

/// Takes as many keys as one request for verdicts has room for. A key is never split, unless it
/// exceeds a request on its own.
fn next_batch(keys: &mut VecDeque<Key>) -> Vec<Key> {
    let mut versions = 0;
    let mut bytes = 0_u64;
    let fitting = keys.iter().take_while(|key| {
        let has_room = bytes < BATCH_BYTES;
        for version in key.asked() {
            versions += 1;
            bytes = bytes.saturating_add(version.size);
        }
        has_room && versions <= MAX_BATCH
    });
    let count = fitting.count();
    keys.drain(..count).collect()
}

/// Returns a version that no import has recorded, and that was written after the permission to
/// free. `allowed_ms` is the time of the permission by the source's clock. An older version proves
/// nothing, because a list can have hidden it, or an import can have left it behind.
fn late_write<'v>(
    versions: &'v [SourceVersion],
    verdicts: &[Verdict],
    allowed_ms: i64,
) -> Option<&'v SourceVersion> {
    let mut judged = versions.iter().zip(verdicts);
    let late = judged.find(|(version, verdict)| {
        **verdict == Verdict::Unknown && version.modified_ms > allowed_ms
    });
    late.map(|(version, _)| version)
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Degraded, Free, Remote, Safe, Unknown, Unsaved};
    use super::*;

    /// Returns a key whose versions have the times 0, 1, 2 and so on.
    fn key(name: &str, versions: usize) -> Key {
        let version = |at: usize| SourceVersion {
            key: name.into(),
            id: Some(at.to_string()),
            etag: "e".into(),
            size: 1,
            modified_ms: at as i64,
            is_marker: false,
        };
        Key {
            versions: (0..versions).map(version).collect(),
            is_from_oldest: true,
        }
    }

    /// Deletes what the verdicts allow. The source deletes `accepted` versions, and then has the
    /// result `then`.
    fn deleted(key: Key, verdicts: &[Verdict], accepted: usize, then: Freed) -> Deletes {
        let mut deletes = Deletes {
            key,
            verdicts: verdicts.to_vec(),
            count: 0,
            last: None,
        };
        while deletes.next_to_free().is_some() {
            let is_accepted = deletes.count < accepted;
            deletes.count += usize::from(is_accepted);
            deletes.last = Some(Ok(if is_accepted { Freed::Deleted } else { then }));
        }
        deletes
    }

    #[test]
    fn no_version_goes_after_one_that_stays() {
        #[rustfmt::skip]
        let cases = [
            // verdicts               accepted then            deleted, unknown, unprotected, safe
            ([Free, Free, Free],      3,       Freed::Locked,  [3, 0, 0, 0]),
            ([Free, Free, Free],      1,       Freed::Locked,  [1, 0, 0, 2]),
            ([Free, Free, Free],      0,       Freed::Gone,    [0, 0, 0, 3]),
            ([Free, Free, Free],      1,       Freed::TooLate, [1, 0, 0, 0]),
            ([Free, Remote, Free],    3,       Freed::Locked,  [1, 0, 1, 1]),
            ([Unknown, Free, Free],   3,       Freed::Locked,  [0, 1, 0, 2]),
            ([Safe, Free, Free],      3,       Freed::Locked,  [0, 0, 0, 3]),
            ([Unsaved, Free, Free],   3,       Freed::Locked,  [0, 0, 1, 2]),
            ([Degraded, Free, Free],  3,       Freed::Locked,  [0, 0, 1, 2]),
        ];
        for (verdicts, accepted, then, expected) in cases {
            let deletes = deleted(key("k", 3), &verdicts, accepted, then);
            let count = deletes.count as u64;
            let mut found = Findings::default();
            let rest = found.settle(deletes);

            let left = found.left;
            let counts = [
                count,
                left.unknown.count,
                left.unprotected.count,
                left.safe.count,
            ];
            assert_eq!(counts, expected, "{verdicts:?}, {then:?}");
            let rest = rest.map(|rest| (rest.versions.len(), rest.is_from_oldest));
            assert_eq!(rest, (then == Freed::TooLate).then_some((2, true)));
        }
    }

    #[test]
    fn a_long_key_continues_only_after_all_its_earlier_versions_are_gone() {
        for (accepted, expected) in [(MAX_BATCH, 2), (MAX_BATCH - 1, 0)] {
            let long = key("k", MAX_BATCH + 2);
            let deletes = deleted(long, &[Free; MAX_BATCH], accepted, Freed::Locked);
            let rest = Findings::default().settle(deletes).unwrap();
            assert_eq!(rest.versions[0].id, Some(MAX_BATCH.to_string()));

            // The metadata takes the first of these versions for the oldest one.
            assert_eq!(deleted(rest, &[Free; 2], 2, Freed::Locked).count, expected);
        }
    }

    #[test]
    fn a_batch_has_whole_keys() {
        let lengths = [1, MAX_BATCH - 1, 2, MAX_BATCH - 1, MAX_BATCH + 1, 1];
        let mut keys = VecDeque::from(lengths.map(|length| key("k", length)));
        let batches = [(); 6].map(|()| next_batch(&mut keys).len());
        assert_eq!(batches, [2, 1, 1, 1, 1, 0]);
    }

    #[test]
    fn a_batch_has_few_huge_originals() {
        let huge = |versions: usize| {
            let mut huge = key("k", versions);
            for version in &mut huge.versions {
                version.size = BATCH_BYTES / 2;
            }
            huge
        };
        assert_eq!(huge(5).asked().len(), 2);

        let mut keys = VecDeque::from([1, 1, 5, 1].map(huge));
        let batches = [(); 4].map(|()| next_batch(&mut keys).len());
        assert_eq!(batches, [2, 1, 1, 0]);
    }

    #[test]
    fn only_an_unknown_version_from_after_the_permission_is_a_late_write() {
        let versions = key("k", 3).versions;
        let late = |verdicts: [Verdict; 3]| late_write(&versions, &verdicts, 1).is_some();
        assert!(late([Free, Free, Unknown]));
        assert!(!late([Unknown, Unknown, Safe]));
    }
}
