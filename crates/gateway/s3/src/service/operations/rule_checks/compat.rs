//! Accepts the replication rules that an old release has accepted.

use crate::iam::targets::SiteAddress;
use crate::wire::replication::Rule;

/// Returns whether the rule may name another bucket than its target does. Release 0.7 ignored the
/// bucket in an ARN of MinIO's form, so programs that send such rules must keep working.
///
/// Last needed by the programs that were written for release 0.7.
pub(super) fn ignores_bucket_of_arn(rule: &Rule, address: &SiteAddress) -> bool {
    address.bucket.is_some() && rule.arn().contains(":minio:")
}
