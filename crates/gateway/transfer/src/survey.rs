//! Finds the versions for which an import will need space, before it changes anything.

use crate::both_lists::BothLists;
use crate::error::Result;
use crate::job::{Job, Transfer};
use crate::plan::plan;

/// A version in the source of an import.
#[derive(Clone, Copy, Debug)]
pub struct Surveyed {
    /// Its length.
    pub bytes: u64,
    /// Whether the list shows a retention or a legal hold that prevents its delete.
    pub is_locked: bool,
    /// Whether the import would add it to the target. A version that replaces another one does not
    /// count, and neither does one that is to go on top of a client's work, or to undo a delete.
    pub is_new: bool,
    /// Whether a lazy import has created its copy, and the store has yet to fetch its bytes.
    pub is_unfetched: bool,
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
                bytes: version.bytes,
                is_locked: version.is_locked(now_ms),
                is_new: grows && is_missing && !version.is_recorded(),
                is_unfetched: version.is_unfetched(),
            });
        }
    }
    Ok(())
}
