//! Makes an old entry (a version or a delete marker) current again by writing a copy of it. The
//! *sender*, a store that replicates to this one, asks for that after it was rolled back to a
//! backup. The rollback has undone the newer entries there, but this store has already received
//! them.
//!
//! The copy counts as a write of this store, so this store's own replication rules send it to the
//! other stores. The copy may supersede only entries that came from the same sender. Otherwise, a
//! stolen replication key could publish any old version in a bucket whose current objects are
//! public.

use domain::version::number::VersionNumber;
use s3_wire::error::{Code, Result, S3Error};

use super::checks::Receiver;
use crate::model::VersionId;
use crate::replicas::Reply;
use crate::replicas::comparison::{EntryOrigin, MAX_SEARCHED_ENTRIES};

impl Receiver<'_> {
    /// Writes the version or the delete marker with this id again.
    pub async fn reinstate(&self, id: VersionId) -> Result<Reply> {
        let store = self.call.store();
        let found = store.local_version(&self.name, id).await?;
        // Never copy a delete marker that a lifecycle rule has written. Such a marker must stay in
        // this store, but its copy would be an ordinary marker, which is replicated.
        let old_entry = found
            .map(|(local, _)| local)
            .filter(|local| !local.is_expiry())
            .ok_or(Code::NoSuchVersion)?;
        if let Some(version) = &old_entry.version {
            self.authorize_version(version).await?;
        } else {
            self.authorize_marker(old_entry.replica)?;
        }
        if let Some(greatest_number) = self
            .greatest_number_if_hidden_by_sender(old_entry.replica.number)
            .await?
        {
            store
                .reinstate(&self.name, self.bucket, greatest_number, id)
                .await?;
        }
        Ok(Reply::Done)
    }

    /// Returns the key's greatest version number if all entries that are newer than `old_number`
    /// came from the sender. Returns `None` if the newest entry is `old_number` or is not from the
    /// sender. That is the case for a repeated request, because the first request has written a
    /// copy.
    async fn greatest_number_if_hidden_by_sender(
        &self,
        old_number: VersionNumber,
    ) -> Result<Option<VersionNumber>> {
        let store = self.call.store();
        let mut greatest_number = None;
        let mut below = None;
        let mut is_hidden = false;
        let mut searched_entries = 0;
        // Search twice as far as the sender does, so that this search reaches any entry that the
        // sender has found.
        while searched_entries <= 2 * MAX_SEARCHED_ENTRIES {
            let (entries, has_more) = store.versions_below(&self.name, below).await?;
            for local in &entries {
                let number = local.replica.number;
                greatest_number = greatest_number.or(Some(number));
                below = Some(number);
                if number <= old_number {
                    return Ok(greatest_number.filter(|_| is_hidden));
                }
                if local.is_expiry() {
                    continue;
                }
                if self.source_of(local) == EntryOrigin::Other {
                    return if is_hidden { Err(refusal()) } else { Ok(None) };
                }
                is_hidden = true;
            }
            if !has_more {
                break;
            }
            searched_entries += entries.len();
        }
        Err(refusal())
    }
}

fn refusal() -> S3Error {
    let message = "A rollback can take back only the newest entries that its own site has sent.";
    S3Error::new(Code::InvalidRequest, message)
}
