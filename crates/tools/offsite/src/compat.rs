//! Special cases for stores that run an old release, and for targets that an old release has
//! written.

use std::collections::BTreeMap;

use anyhow::Result;
use api::AdminError;
use api::offsite::{self, BackupRequest, Expectations, ORDER_ROUTE, OperatorRequest, PULL_ROUTE};
use bytes::Bytes;
use domain::feed::sites::RollbackRow;
use serde::de::DeserializeOwned;

use crate::calendar::Calendar;
use crate::context::Context;
use crate::format::{CheckRecord, FileName, Point};
use crate::keys;
use crate::store_client::StoreClient;

type AdminResult<T> = Result<T, AdminError>;

/// The words with which a store refuses a request that it does not know: first those of release
/// 0.6, and then those of 0.7 and 0.8. These errors have no code.
const UNKNOWN_REQUEST_MESSAGES: [&str; 2] = [
    "this version knows no such message about backups",
    "this version of kvfs does not know this backup request",
];

/// Maximum number of *orphans* (files that no metadata refers to) that can be explained by a
/// metadata backup in progress. The number includes a margin.
const MAX_TRANSIENT_ORPHANS: u64 = 64;

impl StoreClient {
    /// Asks the store what it expects of the backup's key and target. Returns `None` if the store
    /// does not know this request.
    ///
    /// Last needed by release 0.6.
    pub(crate) async fn expectations(&self) -> AdminResult<Option<Expectations>> {
        let message = offsite::encode(&BackupRequest::Expectations, &[]);
        decode_if_known(self.exchange(&PULL_ROUTE, message).await)
    }

    /// Sends [`OperatorRequest::DescribeRollback`]. A store that does not know this request always
    /// catches up with the other sites, so no rollback waits there.
    ///
    /// Last needed by release 0.7.
    pub(crate) async fn describe_rollback(&self) -> AdminResult<Option<RollbackRow>> {
        self.order_or_default(&OperatorRequest::DescribeRollback)
            .await
    }

    /// Sends [`OperatorRequest::IsSendingRollback`]. A store that does not know this request cannot
    /// keep a rollback.
    ///
    /// Last needed by release 0.7.
    pub(crate) async fn is_sending_rollback(&self) -> AdminResult<bool> {
        self.order_or_default(&OperatorRequest::IsSendingRollback)
            .await
    }

    /// Sends [`OperatorRequest::HasOtherSites`]. Returns `false` if the store does not know this
    /// request.
    ///
    /// Last needed by release 0.8.
    pub async fn has_other_sites(&self) -> AdminResult<bool> {
        self.order_or_default(&OperatorRequest::HasOtherSites).await
    }

    /// Sends [`OperatorRequest::ListReceivingOnly`]. Returns no buckets if the store does not know
    /// this request.
    ///
    /// Last needed by release 0.8.
    pub async fn receiving_only_buckets(&self) -> AdminResult<Vec<String>> {
        self.order_or_default(&OperatorRequest::ListReceivingOnly)
            .await
    }

    async fn order_or_default<T: DeserializeOwned + Default>(
        &self,
        order: &OperatorRequest,
    ) -> AdminResult<T> {
        let response = self
            .exchange(&ORDER_ROUTE, offsite::encode(order, &[]))
            .await;
        Ok(decode_if_known(response)?.unwrap_or_default())
    }
}

/// Decodes a response. Returns `None` only if the store says that it does not know the request.
///
/// The refusal must be recognized before decoding, because [`offsite::decode`] reports a damaged
/// response with the same words.
fn decode_if_known<T: DeserializeOwned>(response: AdminResult<Bytes>) -> AdminResult<Option<T>> {
    let is_unknown = |why: &str| {
        UNKNOWN_REQUEST_MESSAGES
            .iter()
            .any(|words| why.contains(words))
    };
    match response {
        Err(AdminError::Invalid(why)) if is_unknown(&why) => Ok(None),
        response => Ok(Some(offsite::decode(&response?)?.0)),
    }
}

/// Returns the error for a store that lacks the endpoint of `kvfs cluster resume`.
///
/// Last needed by release 0.7.
pub(crate) fn cannot_resume() -> AdminError {
    AdminError::Conflict(
        "`kvfs cluster resume` needs `kvfs server` 0.8 or later; for this store, use `kvfs backup \
         resume` and `kvfs meta release-hold`"
            .into(),
    )
}

/// Returns whether a point may lack chunks, according to a check that has not recorded which points
/// the damage affects.
///
/// Last needed by the checks that release 0.6 has recorded.
pub(crate) fn is_doubtful_without_list(check: &CheckRecord, name: FileName) -> bool {
    check.problem.is_some() && Some(name) < check.checked_point
}

/// Returns whether a check has not tested the failed points again, so that their earlier failures
/// still apply.
///
/// Last needed by the checks that release 0.6 has recorded.
pub(crate) fn skips_failed_points(check: &CheckRecord) -> bool {
    check.doubtful_points.is_none()
}

/// Returns the latest point that both the store's log and the clock place after `highest`, the
/// point with the highest number. Two processes without a lock could number points out of order.
///
/// Last needed by the points that release 0.6 has written.
pub(crate) fn misnumbered_later_point(
    points: &BTreeMap<FileName, Point>,
    highest: &Point,
) -> Option<FileName> {
    let later = points.iter().filter(|(_, point)| {
        point.generation == highest.generation
            && point.index > highest.index
            && point.time_ms > highest.time_ms
    });
    let latest = later.max_by_key(|(_, point)| point.index);
    latest.map(|(name, _)| *name)
}

/// Returns the id of a target whose points have none: the random part of the oldest point's name.
///
/// Last needed by the points that release 0.6 has written.
pub(crate) fn derived_target_id(points: &BTreeMap<FileName, Point>) -> Option<u64> {
    Some(points.keys().next()?.random as u64)
}

/// Returns whether there are orphans, and so few that they may belong to a metadata backup in
/// progress. Its files are written before they are recorded, and release 0.7 counts them as
/// orphans.
///
/// Last needed by release 0.7.
pub(crate) fn may_be_transient_orphans(orphans: u64) -> bool {
    (1..=MAX_TRANSIENT_ORPHANS).contains(&orphans)
}

/// Returns whether none of the given keys belongs to a point that has recorded `key_id`.
/// `is_readable` says that the point's metadata was read completely, and then the ids do not
/// matter. Release 0.6 could record a mistyped id for the right key, and such a point must stay
/// readable.
///
/// Last needed by the points that release 0.6 has written.
pub(crate) fn lacks_key_of_point(context: &Context, key_id: &str, is_readable: bool) -> bool {
    !is_readable && context.keys.iter().all(|key| key.id() != key_id)
}

/// Returns the lowest number of a kept point that also keeps the point `number`. Without a
/// calendar, the target records only the lowest number that stays, as release 0.6 expects. So any
/// kept point then keeps all points above it.
///
/// Last needed by release 0.6.
pub(crate) fn lowest_number_that_keeps(number: u64, calendar: Calendar) -> u64 {
    if calendar.is_empty() { 0 } else { number }
}

impl CheckRecord {
    /// Returns whether release 0.6 would do harm by ignoring fields of this record. It would delete
    /// the points of the calendar, and list forgotten points whose chunks are gone.
    ///
    /// Last needed by release 0.6.
    pub fn needs_format_2(&self) -> bool {
        self.calendar_changes > 0
            || !self.expired_points.is_empty()
            || !self.forgotten_points.is_empty()
    }
}

/// Raises the format of a file that was just stored in the folder `keys`, if `state`, the target's
/// next check record, needs that. A new file has format 1, and would let release 0.6 open a target
/// that it misreads.
///
/// Last needed by release 0.6.
pub(crate) async fn raise_format_of_new_key_file(
    context: &Context,
    state: &CheckRecord,
) -> Result<()> {
    if state.needs_format_2() {
        keys::raise_format(context).await?;
    }
    Ok(())
}

/// Makes release 0.6 refuse the target if it would misread `record`. Call this function before the
/// record is written.
///
/// Last needed by release 0.6.
pub(crate) async fn raise_format_before_record(
    context: &Context,
    record: &CheckRecord,
) -> Result<()> {
    if record.needs_format_2() && record.checked_point.is_none() {
        keys::raise_format(context).await?;
    }
    Ok(())
}

/// Makes release 0.6 refuse the target. That release does not take the lock, and could add a point
/// that needs the packs that an immediate prune deletes.
///
/// Last needed by release 0.6.
pub(crate) async fn exclude_writers_without_lock(context: &Context) -> Result<()> {
    keys::raise_format(context).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(why: &str) -> AdminResult<Option<bool>> {
        decode_if_known(Err(AdminError::Invalid(why.into())))
    }

    #[test]
    fn refusals_of_old_releases_mean_that_the_request_is_unknown() {
        let of_0_6 = "this version knows no such message about backups";
        let of_0_7_and_0_8 = "this version of kvfs does not know this backup request; run the same \
            release on the servers and at the backup site";
        assert!(matches!(refused(of_0_6), Ok(None)));
        assert!(matches!(refused(of_0_7_and_0_8), Ok(None)));
    }

    #[test]
    fn responses_and_errors_of_a_current_store_are_passed_on() {
        let decode = decode_if_known::<bool>;
        let response = offsite::encode(&true, &[]);
        assert!(matches!(decode(Ok(response)), Ok(Some(true))));

        let why = "the body is too long";
        assert!(matches!(refused(why), Err(AdminError::Invalid(said)) if said == why));

        let damaged = offsite::encode(&7u8, &[]);
        assert!(matches!(decode(Ok(damaged)), Err(AdminError::Invalid(_))));
    }
}
