//! Tests one restore point with the code of a real restore, without starting a store.

use admin_api::AdminError;
use anyhow::Result;

use crate::format::FileName;
use crate::packs::{Packs, ReadFailure};
use crate::repository::{DamagedFile, Repository};
use crate::restore::{describe_loss, load};

/// Maximum number of older restore points that a check or a daily pruning tests. The limit is
/// needed because a test reads the whole metadata, and one damaged file can affect thousands of
/// points if there is one a minute. With one point a day, the limit covers two weeks.
pub const MAX_RESTORE_TESTS: usize = 16;

pub enum TestResult {
    /// The backup has all chunks of the point. `unmarked_chunks` counts those that the caller had
    /// not marked as needed in the index, for example because the point's chunk lists omit them.
    Passed { unmarked_chunks: u64 },
    /// The backup is reachable, but lacks something that the point needs.
    Failed(String),
}

/// Tests a restore point. An error means that the test says nothing about the point.
pub async fn test(repository: &Repository, packs: &Packs, point: FileName) -> Result<TestResult> {
    let loaded = load(repository, packs, point).await;
    match (loaded, packs.take_failure()) {
        (_, Some(ReadFailure::Target(error))) => Err(error),
        (Ok(loaded), _) if loaded.lost_objects > 0 => {
            Ok(TestResult::Failed(describe_loss(&loaded)))
        }
        (Ok(loaded), _) => Ok(TestResult::Passed {
            unmarked_chunks: loaded.unmarked_chunks,
        }),
        (Err(error), _) if error.is::<AdminError>() => Err(error),
        (Err(error), _) if error.is::<DamagedFile>() => Ok(TestResult::Failed(error.to_string())),
        (Err(_), Some(ReadFailure::Missing(id))) => Ok(TestResult::Failed(format!(
            "the metadata of the restore point cannot be read, because no pack file in the target \
             has an intact copy of chunk {id}"
        ))),
        // All bytes that were read have passed authentication, so damage to the backup is not the
        // cause.
        (Err(error), None) => Err(error.context(
            "no check was possible, which says nothing about the backup. TMPDIR needs free space \
             for the metadata. If the store runs a newer release, upgrade this program. If the \
             metadata cannot be decrypted, look for a mistyped digit in the key file",
        )),
    }
}

/// Like [`test()`]. Returns `None` for a point that needs another key or a newer program.
pub async fn test_if_possible(
    repository: &Repository,
    packs: &Packs,
    point: FileName,
) -> Result<Option<TestResult>> {
    match test(repository, packs, point).await {
        Err(error) if matches!(error.downcast_ref(), Some(AdminError::Refused(_))) => Ok(None),
        test_result => test_result.map(Some),
    }
}

/// Marks the chunks that these points need, according to their metadata instead of the chunk lists
/// that are stored with them. Returns whether that was possible for all points.
pub async fn mark_from_metadata(
    repository: &Repository,
    packs: &Packs,
    points: &[FileName],
) -> Result<bool> {
    for point in points {
        packs.set_marks_used_chunks(true);
        let test_result = test_if_possible(repository, packs, *point).await;
        packs.set_marks_used_chunks(false);
        if !matches!(
            test_result?,
            Some(TestResult::Passed { unmarked_chunks: 0 })
        ) {
            return Ok(false);
        }
    }
    Ok(true)
}
