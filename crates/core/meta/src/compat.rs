//! Interprets the rows that an old release has written.

use domain::BucketName;
use domain::feed::replication::RuleState;

use crate::tables::{StorageError, Tables};
use crate::versions::arrivals;

/// Returns whether a bucket has received changes from another site, and has no replication `rules`
/// at all. Release 0.8 has only counted these changes, without recording their senders.
///
/// Last needed by the changes that release 0.8 has received.
pub(crate) fn receives_without_rule(
    tables: &dyn Tables,
    bucket: &BucketName,
    rules: &[RuleState],
) -> Result<bool, StorageError> {
    Ok(rules.is_empty() && arrivals(tables, bucket)? > 0)
}
