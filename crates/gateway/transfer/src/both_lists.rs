//! Lists a bucket in the source and in the target of an import side by side, key by key.
//!
//! If the bucket has a [move](domain::moving), each version of the source also gets its *verdict*,
//! which says what the move has of it. One request asks for the verdicts of many keys. A copy that
//! was made from another address gets the verdict on its original, which shows whether it belongs
//! to the move.

use std::cmp::Ordering;
use std::collections::{BTreeSet, VecDeque};

use domain::moving::MAX_BATCH;

use crate::error::Result;
use crate::job::Job;
use crate::listing::{Entry, Listing};
use crate::originals;
use crate::plan::Version;

/// A key that at least one side has, with its versions on each side, the oldest first.
pub(crate) struct KeyVersions {
    pub key: String,
    pub source: Vec<Version>,
    pub here: Vec<Version>,
}

/// The keys of both sides in order.
pub(crate) struct BothLists<'a> {
    job: &'a Job,
    source: Listing,
    target: Listing,
    /// The next entry of each list.
    theirs: Option<Entry>,
    ours: Option<Entry>,
    /// The keys that were taken from the lists, and have their verdicts.
    ready: VecDeque<KeyVersions>,
}

impl<'a> BothLists<'a> {
    /// Begins to list the keys below `prefix`. If the job only compares, the target may lack the
    /// bucket.
    pub async fn open(job: &'a Job, prefix: &str) -> Result<Self> {
        let transfer = &job.transfer;
        let mut source = Listing::new(&transfer.source, &job.bucket, prefix, job.has_versions);
        let mut target = Listing::new(&transfer.target, &job.bucket, prefix, job.has_versions);
        // The time of a copy can be needed to name its original.
        target.wants_exact_times |= job.moving.is_from_source;
        let theirs = source.next_in_source().await?;
        let ours = match target.next().await {
            Err(error) if error.is_not_found() && transfer.options.only_compares => None,
            first => first?,
        };
        Ok(Self {
            job,
            source,
            target,
            theirs,
            ours,
            ready: VecDeque::new(),
        })
    }

    /// Returns the next key. `None` at the end.
    pub async fn next(&mut self) -> Result<Option<KeyVersions>> {
        if !self.job.moving.needs_verdicts {
            return self.merge().await;
        }
        if self.ready.is_empty() {
            self.read_batch().await?;
        }
        Ok(self.ready.pop_front())
    }

    /// Returns the keys of the source that are not UTF-8, with percent-encoding.
    pub fn unnamed(&self) -> &BTreeSet<String> {
        &self.source.unnamed
    }

    /// Takes as many keys as one request can ask about, and gives their versions their verdicts.
    async fn read_batch(&mut self) -> Result<()> {
        let job = self.job;
        let mut asked = Vec::new();
        while self.ready.len() < MAX_BATCH {
            let next_versions = self.theirs.as_ref().map_or(0, |entry| entry.1.len());
            if !self.ready.is_empty() && asked.len() + next_versions > MAX_BATCH {
                break;
            }
            let Some(found) = self.merge().await? else {
                break;
            };
            for version in &found.source {
                asked.push(version.to_source(&found.key, job.has_versions));
            }
            self.ready.push_back(found);
        }
        if job.moving.is_from_source {
            self.judge_other_origins().await?;
        }
        if asked.is_empty() {
            return Ok(());
        }

        let judged = originals::verdicts(&job.transfer.target, &job.bucket, &asked).await?;
        let versions = self.ready.iter_mut().flat_map(|found| &mut found.source);
        for (version, verdict) in versions.zip(judged.verdicts) {
            version.verdict = Some(verdict);
        }
        Ok(())
    }

    /// Gives the copies that were made from another address the verdicts on their originals.
    async fn judge_other_origins(&mut self) -> Result<()> {
        let job = self.job;
        let mut asked = Vec::new();
        let mut copies: Vec<&mut Version> = Vec::new();
        for KeyVersions { key, here, .. } in &mut self.ready {
            for copy in here {
                if copy.origin != job.origin
                    && let Some(original) = copy.original()
                {
                    asked.push(original.to_source(key.as_str(), job.has_versions));
                    copies.push(copy);
                }
            }
        }
        if asked.is_empty() {
            return Ok(());
        }

        let judged = originals::verdicts(&job.transfer.target, &job.bucket, &asked).await?;
        for (copy, verdict) in copies.into_iter().zip(judged.verdicts) {
            copy.verdict = Some(verdict);
        }
        Ok(())
    }

    /// Takes the lowest key from the two lists.
    async fn merge(&mut self) -> Result<Option<KeyVersions>> {
        let order = match (&self.theirs, &self.ours) {
            (None, None) => return Ok(None),
            (Some(theirs), Some(ours)) => theirs.0.cmp(&ours.0),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
        };
        let mut there = None;
        if order.is_le() {
            let following = self.source.next().await?;
            there = std::mem::replace(&mut self.theirs, following);
        }
        let mut here = None;
        if order.is_ge() {
            let following = self.target.next().await?;
            here = std::mem::replace(&mut self.ours, following);
        }

        let (their_key, source) = there.unwrap_or_default();
        let (our_key, here) = here.unwrap_or_default();
        Ok(Some(KeyVersions {
            key: their_key.max(our_key),
            source,
            here,
        }))
    }
}
