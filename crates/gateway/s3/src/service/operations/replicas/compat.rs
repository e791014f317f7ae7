//! Special cases for senders that run an old release, which send no site id and keep no tombstones.

use domain::change::replica::Replica;
use domain::change::site::SiteStep;
use domain::feed::sites::Inbound;
use domain::version::number::VersionNumber;

use super::checks::Receiver;
use crate::replicas::Reply;
use crate::service::context::RequestContext;
use crate::wire::error::Result;

/// The interval at which the store records that a site of release 0.7 still sends to it. `kvfs
/// status` warns for five minutes after each such record.
const OUTDATED_SENDER_RECORD_INTERVAL_MS: u64 = 120_000;

/// Refuses a sender without a site id if the bucket accepts no replicas, because that sender would
/// overlook the element which says so. Otherwise records the contact, so that the status warns,
/// unless this store is still in the middle of its own upgrade.
///
/// Last needed by release 0.7.
pub(super) async fn admit_outdated_sender(
    call: &RequestContext<'_>,
    inbound: &Inbound,
    is_upgraded: bool,
) -> Result<()> {
    super::check_accepts_replicas(inbound)?;
    let now_ms = call.s3_service.clock.wall_ms();
    let is_recent = |seen_ms: u64| now_ms.abs_diff(seen_ms) < OUTDATED_SENDER_RECORD_INTERVAL_MS;
    if !is_upgraded || inbound.outdated_sender_ms.is_some_and(is_recent) {
        return Ok(());
    }
    let step = SiteStep::NoteOutdatedSender;
    call.store()
        .change_site(call.bucket_name()?, None, step)
        .await
}

impl Receiver<'_> {
    /// Accepts a removed version again, and asks for its content. The sender does not say whether
    /// its comparison is a resync that an operator has asked for. So assume that it is, because a
    /// resync is how an owner recovers from ransomware.
    ///
    /// Last needed by release 0.7.
    pub async fn readmit_outdated_version(&self, number: VersionNumber) -> Result<Reply> {
        self.readmit(number).await.map(|()| Reply::Missing)
    }

    /// Accepts a removed delete marker again if a sender of release 0.7 offers it. Such a sender's
    /// resync brings back removed versions, and without their marker a deleted object would
    /// reappear. The marker stays removed if it would hide the current version, because a client
    /// here has then undeleted that object.
    ///
    /// Last needed by release 0.7.
    pub async fn readmit_outdated_marker(&self, marker: Replica) -> Result<()> {
        if self.sender.is_some()
            || self.inbound.tombstones.is_none()
            || self.tombstone(marker.number).await?.is_none()
        {
            return Ok(());
        }
        let entries = self.call.store().newest_versions(&self.name).await?;
        let would_hide = entries.first().is_some_and(|newest| {
            newest.version.is_some() && newest.replica.number < marker.number
        });
        if would_hide {
            return Ok(());
        }
        self.readmit(marker.number).await
    }
}
