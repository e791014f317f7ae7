//! Counts what an import with `--delete` would remove from a bucket, before it changes anything.
//!
//! An import cannot tell an object that was deleted on purpose from one that has left the source
//! because it was already moved. In the second case, the target has the only copy.

use crate::error::{Result, TransferError};
use crate::job::{Job, Transfer};
use crate::listing::Listing;
use crate::plan::Version;

/// Numbers of versions in a bucket of the target. Delete markers do not count.
#[derive(Clone, Copy, Debug, Default)]
pub struct Deletions {
    /// The copies that the import would delete, because the source no longer has their originals.
    pub deleted: u64,
    /// All versions that were seen.
    pub total: u64,
}

impl Deletions {
    /// Returns whether more than half of the versions would be deleted.
    pub fn is_most(self) -> bool {
        self.deleted * 2 > self.total
    }
}

/// Returns the deletions of an import of these prefixes, if they are more than half of the bucket.
pub async fn mass_deletion(
    transfer: &Transfer,
    bucket: &str,
    prefixes: &[&str],
) -> Result<Option<Deletions>> {
    let mut job = Job::new(transfer.clone(), bucket);
    job.has_versions = match transfer.lists_versions(bucket).await {
        // The import then compares only the current objects.
        Err(error) if !error.is_transient() => false,
        known => known?,
    };
    job.learn_move().await?;

    let mut prefixes = prefixes.to_vec();
    prefixes.sort_unstable();
    prefixes.dedup_by(|longer, shorter| longer.starts_with(*shorter));
    let mut sum = Deletions::default();
    for prefix in &prefixes {
        let found = match below(&job, prefix).await {
            // After this error, the lists of that store are sorted in memory.
            Err(TransferError::Unordered) => below(&job, prefix).await?,
            found => found?,
        };
        sum.deleted += found.deleted;
        sum.total += found.total;
    }

    if sum.is_most() && prefixes != [""] {
        match size(&job).await {
            Ok(total) => sum.total = total,
            // The access key may be allowed to list only the prefixes.
            Err(error) if !error.is_transient() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Some(sum).filter(|sum| sum.is_most()))
}

async fn below(job: &Job, prefix: &str) -> Result<Deletions> {
    let list = |store| Listing::new(store, &job.bucket, prefix, job.has_versions);
    let mut target = list(&job.transfer.target);
    let mut source = list(&job.transfer.source);
    source.wants_metadata = false;

    let mut found = Deletions::default();
    let mut ours = match target.next().await {
        Err(error) if error.is_not_found() => None,
        first => first?,
    };
    if ours.is_none() {
        return Ok(found);
    }
    let mut theirs = source.next().await?;
    while let Some((key, copies)) = ours {
        while theirs.as_ref().is_some_and(|entry| entry.0 < key) {
            theirs = source.next().await?;
        }
        let originals = theirs.as_ref().filter(|entry| entry.0 == key);
        let originals = originals.map_or(&[][..], |entry| &entry.1[..]);
        for copy in copies.iter().filter(|copy| !copy.is_marker) {
            found.total += 1;
            found.deleted += u64::from(is_deleted(job, copy, originals));
        }
        ours = target.next().await?;
    }
    // A store can list the missing keys later, out of order, which only the whole list reveals.
    while found.is_most() && source.next().await?.is_some() {}
    Ok(found)
}

/// Returns whether the import deletes a copy without a replacement. `originals` are the versions
/// that the source has of its key.
fn is_deleted(job: &Job, copy: &Version, originals: &[Version]) -> bool {
    let Some(mark) = &copy.mark else {
        return false;
    };
    // In a move, any copy may be from an earlier address of the source. Counting one too many only
    // asks for a confirmation sooner.
    let may_be_own = job.is_own_copy(copy) || job.moving.is_from_source;
    let is_protected = mark.is_changed || !may_be_own;
    let is_gone = if job.has_versions {
        originals
            .iter()
            .all(|version| version.identity() != mark.id)
    } else {
        originals.is_empty()
    };
    is_gone && (!is_protected || job.transfer.options.overwrites)
}

async fn size(job: &Job) -> Result<u64> {
    let mut listing = Listing::new(&job.transfer.target, &job.bucket, "", job.has_versions);
    let mut total = 0;
    while let Some((_, versions)) = listing.next().await? {
        total += versions.iter().filter(|version| !version.is_marker).count() as u64;
    }
    Ok(total)
}
