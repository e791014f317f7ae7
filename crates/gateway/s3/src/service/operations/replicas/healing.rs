//! Tells a store that replicates to this one whether the content of a version can be read here. If
//! content is lost, it is *healed* with the bytes from that sender's copy.
//!
//! Healing needs no permission beyond `s3:ReplicateObject`, and ignores locks, because it can only
//! bring back the bytes that the version has always had (see [`objects::ObjectReader::heal`]).

use std::ops::Range;

use domain::version::VersionId;
use s3_wire::error::{Code, Result, S3Error};

use super::checks::Receiver;
use crate::model::Body;
use crate::replicas::Reply;
use crate::store::{ContentState, Healing, Reader};

impl Receiver<'_> {
    /// Replies [`Reply::Done`] if clients can read the content of a version.
    pub(super) async fn check_content(&self, id: VersionId) -> Result<Reply> {
        match self.content(id).await? {
            Some(content) => {
                let state = content.state().await?;
                Ok(reply_for_content_state(id, state, content.is_remote()))
            }
            // A client has just removed the version. Make the sender retry, because the next
            // attempt finds the record of that removal.
            None => Err(Code::OperationAborted.into()),
        }
    }

    /// Restores lost content from a byte range of the sender's copy. If more content is lost, the
    /// reply names the next range to send.
    pub(super) async fn heal(
        &self,
        id: VersionId,
        range: Range<u64>,
        bytes: Body,
    ) -> Result<Reply> {
        let Some(content) = self.content(id).await? else {
            return Ok(Reply::Missing);
        };
        match content.heal(range, bytes).await? {
            Healing::Accepted(state) => Ok(reply_for_content_state(id, state, content.is_remote())),
            Healing::Differs => {
                let message = "The content stays lost at the target, because the bytes from this \
                    site do not match the hashes that the target has stored. Keep this site's \
                    copy, and check it against the original.";
                Err(S3Error::new(Code::BadDigest, message))
            }
        }
    }

    async fn content(&self, id: VersionId) -> Result<Option<Reader>> {
        let found = self.call.store().local_version(&self.name, id).await?;
        Ok(found.and_then(|(local, content)| local.version.map(|_| content)))
    }
}

/// Describes the state of a version. `is_remote` says whether only the source of a move has it.
fn reply_for_content_state(id: VersionId, state: ContentState, is_remote: bool) -> Reply {
    match state {
        ContentState::Readable => Reply::Done,
        ContentState::Lost(range) => Reply::ContentLost(range),
        ContentState::Unavailable if is_remote => Reply::Unreadable(format!(
            "version {id} cannot be read at the target, because the source of its move lacks it. \
            Run `kvfs status` there"
        )),
        ContentState::Unavailable => Reply::Unreadable(format!(
            "version {id} cannot be read at the target, because disks are down there. Bring them \
            back, or replace them so that this site can send the content again"
        )),
        ContentState::NoKey(error) => Reply::Unreadable(format!(
            "version {id} cannot be read at the target, because {error}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_at_the_source_of_a_move_is_not_blamed_on_disks() {
        for (is_remote, cause) in [(false, "disks are down"), (true, "source of its move")] {
            let state = ContentState::Unavailable;
            let reply = reply_for_content_state(VersionId::Null, state, is_remote);
            assert!(matches!(reply, Reply::Unreadable(text) if text.contains(cause)));
        }
    }
}
