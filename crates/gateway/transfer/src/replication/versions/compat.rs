//! Interprets the replies of a target that runs an old release.

/// Returns whether `reason` refuses an item for lack of space, if the response has no
/// [`FULL_HEADER`](s3::replicas::FULL_HEADER) that says so.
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
