//! Interprets the replies of a target that runs an old release.

use s3::cluster::LocalVersion;

/// Returns whether `reason` refuses an item for lack of space, if the response has no
/// [`NO_SPACE_HEADER`](s3::replicas::NO_SPACE_HEADER) that says so.
///
/// Last needed by release 0.7.
pub(super) fn is_lack_of_space(reason: &str) -> bool {
    let beginnings = [
        "the cluster is full",
        "the coordinator's disk is full",
        "this write would exceed the quota of bucket",
    ];
    beginnings.iter().any(|start| reason.starts_with(start))
}

/// Returns whether a version that the target lacks must not be copied, because it came from another
/// site. The target may have deleted the version under release 0.7, which kept no tombstones
/// (records of deletes), and a copy would undo that delete.
///
/// Last needed by the deletes that release 0.7 has made.
pub(super) fn may_be_deleted_without_tombstone(local: &LocalVersion) -> bool {
    local.origin.is_replica
}
