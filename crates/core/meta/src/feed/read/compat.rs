//! Reads the feeds that an old release has started. A feed is the ordered list of a bucket's
//! changes.

use domain::feed::Time;
use domain::{BucketName, LogPosition};

use super::changes;
use crate::tables::{StorageError, Tables};

/// Returns the time of the oldest change in a feed, or `None` if the feed is empty. This time
/// replaces the start time, which release 0.3 did not record.
///
/// Last needed by the feeds that release 0.3 has started.
pub(super) fn time_of_oldest_change(
    tables: &dyn Tables,
    bucket: &BucketName,
    feed: LogPosition,
) -> Result<Option<Time>, StorageError> {
    let oldest = changes(tables, (bucket, feed), 0, 1)?.pop();
    Ok(oldest.map(|(_, row)| row.time))
}
