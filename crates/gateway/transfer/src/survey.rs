//! Finds the versions for which an import will need space, before it changes anything.

use bytes::Bytes;
use domain::moving::SourceVersion;

use crate::both_lists::BothLists;
use crate::error::Result;
use crate::job::{Job, Skipped, Transfer};
use crate::parts::encryption_of;
use crate::plan::{Version, plan};

/// A version in the source of an import.
#[derive(Clone, Debug)]
pub struct Surveyed {
    /// Its name and its length.
    pub original: SourceVersion,
    /// Whether the list shows a retention or a legal hold that prevents its delete.
    pub is_locked: bool,
    /// Whether the import would add it to the target. A version that replaces another one does not
    /// count, and neither does one that is to go on top of a client's work, or to undo a delete.
    pub is_new: bool,
    /// Whether a lazy import has created its copy, and the store has yet to fetch its bytes.
    pub is_unfetched: bool,
}

/// The first bytes of a version in the source.
pub struct Beginning {
    /// The bytes.
    pub bytes: Bytes,
    /// Whether its copy would take over an encryption.
    pub is_encrypted: bool,
}

/// Lists both sides, and passes each version of the source below `prefix` to `found`.
pub async fn survey(
    transfer: &Transfer,
    bucket: &str,
    prefix: &str,
    mut found: impl FnMut(Surveyed),
) -> Result<()> {
    let mut job = Job::new(transfer.clone(), bucket);
    job.transfer.options.only_compares = true;
    job.has_versions = transfer.lists_versions(bucket).await?;
    job.learn_move().await?;

    let now_ms = transfer.source.now_ms();
    let mut lists = BothLists::open(&job, prefix).await?;
    while let Some(key) = lists.next().await? {
        let mut planned = plan(&key.source, &key.here, false);
        if job.moving.is_moved_in {
            planned.defer_to_target(&key.source);
        }
        let newest = key.here.last();
        let grows = newest.is_none_or(|newest| job.has_versions && newest.mark.is_some());
        for (at, version) in key.source.iter().enumerate() {
            let is_missing = planned.missing.binary_search(&at).is_ok();
            found(Surveyed {
                original: version.to_source(&key.key, job.has_versions),
                is_locked: version.is_locked(now_ms),
                is_new: grows && is_missing && !version.is_recorded(),
                is_unfetched: version.is_unfetched(),
            });
        }
    }
    Ok(())
}

/// Reads at most the first `max_bytes` of a version that is not empty. It makes only one attempt.
pub async fn read_beginning(
    transfer: &Transfer,
    bucket: &str,
    original: &SourceVersion,
    max_bytes: usize,
) -> Result<Beginning> {
    let mut job = Job::new(transfer.clone(), bucket);
    job.has_versions = original.id.is_some();
    let source = &transfer.source;
    let version = Version::of_source(original);
    let range = 0..original.size.min(max_bytes as u64);
    let mut download = job
        .read(source, &original.key, &version, Some(range))
        .await?;

    let bytes = download.bytes(max_bytes).await;
    Ok(Beginning {
        bytes: bytes.map_err(|error| source.failed(error))?,
        is_encrypted: encryption_of(&download.headers).is_some() && !job.skips(Skipped::Encryption),
    })
}
