//! Replicates the versions that are too long for a batch request to another kvfs store, without
//! holding them in memory.
//!
//! A version that was uploaded in parts is sent in the same parts. So readers at the target can ask
//! for the same part numbers and checksums, and an interrupted copy continues with the next part.

mod healing;

use std::collections::BTreeSet;

use domain::ObjectKey;
use domain::record::ObjectName;
use domain::version::VersionId;
use futures_util::FutureExt;
use s3::model::ObjectPart;
use s3::replicas::{Action, Item, Reply, Version};
use s3::store::{LocalVersion, Reader};
use tokio::sync::Semaphore;
use transfer::{Result, TransferError};

pub(super) use self::healing::heal_all;
use super::failure_reasons::{TargetCopy, explain, is_sse_c};
use super::requests::{expect_done, probe, refusal, run_limited, send_item, send_stream};
use crate::RuleLink;

/// The number of semaphore permits that all streams share. Each version or part in flight needs at
/// least one.
const STREAM_PERMITS: usize = 32;

/// A stream takes one permit per this many bytes, but at most [`MAX_PERMITS_PER_STREAM`]. So many
/// short streams can run at once, which hides the round trip. Only four long streams can, because
/// each one buffers several chunks in memory that the gateway's other readers need too.
const BYTES_PER_PERMIT: u64 = 512 << 10;
const MAX_PERMITS_PER_STREAM: u64 = 8;

struct VersionCopy<'a> {
    link: &'a RuleLink,
    stream_permits: &'a Semaphore,
    key: ObjectKey,
    /// The id of the store that has written the version. `None` if this store has written it, and
    /// until the version has been looked up.
    author: Option<String>,
}

/// Copies versions. Returns the keys of those that have failed, with the reasons.
pub(super) async fn copy_all(
    link: &RuleLink,
    versions: Vec<(ObjectKey, VersionId)>,
) -> Result<Vec<(ObjectKey, String)>> {
    let stream_permits = &Semaphore::new(STREAM_PERMITS);
    let mut copies = Vec::new();
    for (key, id) in versions {
        copies.push(VersionCopy::new(link, stream_permits, key).run(id).boxed());
    }
    let failures = run_limited(copies, STREAM_PERMITS).await?;
    Ok(failures.into_iter().flatten().collect())
}

/// Looks up a version in the source.
pub(super) async fn open(
    link: &RuleLink,
    key: &ObjectKey,
    id: VersionId,
) -> Result<Option<(LocalVersion, Reader)>> {
    let name = ObjectName {
        bucket: link.bucket.clone(),
        key: key.clone(),
    };
    Ok(link.store.local_version(&name, id).await?)
}

impl<'a> VersionCopy<'a> {
    fn new(link: &'a RuleLink, stream_permits: &'a Semaphore, key: ObjectKey) -> Self {
        Self {
            link,
            stream_permits,
            key,
            author: None,
        }
    }

    async fn run(mut self, id: VersionId) -> Result<Option<(ObjectKey, String)>> {
        let Err(error) = self.copy(id).await else {
            return Ok(None);
        };
        let reason = self.reason(id, TargetCopy::Missing, error).await?;
        Ok(Some((self.key, reason)))
    }

    /// Returns the reason for the failure of a version. Fails if one of the stores is unavailable.
    async fn reason(
        &self,
        id: VersionId,
        target_copy: TargetCopy,
        error: TransferError,
    ) -> Result<String> {
        // If both stores respond, the cause lies in this version. Then fail only its key, so that
        // other versions need not wait.
        if error.is_transient() {
            probe(self.link).await?;
        }
        explain(self.link, &self.key, id, target_copy, &error).await
    }

    async fn copy(&mut self, id: VersionId) -> Result<()> {
        let version_and_content = open(self.link, &self.key, id).await?;
        self.author = version_and_content
            .as_ref()
            .and_then(|(local, _)| local.author().map(String::from));
        let version_and_content =
            version_and_content.and_then(|(local, content)| Some((local.version?, content)));
        let Some((mut version, content)) = version_and_content else {
            return Ok(());
        };
        if is_sse_c(&content) {
            let why = "only its client has the key";
            return Err(TransferError::Invalid(why.into()));
        }

        version.lifts_hold = self.link.rule.deletes_versions;
        let parts = content.parts().await?;
        if parts.is_empty() {
            expect_done(self.stream(Action::Put(version), &content, 0).await?)
        } else {
            self.copy_parts(version, &content, parts).await
        }
    }

    async fn copy_parts(
        &self,
        version: Version,
        content: &Reader,
        parts: Vec<ObjectPart>,
    ) -> Result<()> {
        let begin = self.item(Action::BeginUpload(version.clone()));
        let (upload, received_parts) =
            match send_item(self.link, self.author.as_deref(), &begin).await? {
                Reply::Upload(id, numbers) => (id, BTreeSet::from_iter(numbers)),
                other => return Err(refusal(other)),
            };

        let mut sends = Vec::new();
        let mut offset = 0;
        for (number, part) in (1..=u16::MAX).zip(parts) {
            let start = offset;
            offset += part.size;
            if !received_parts.contains(&number) {
                let upload = upload.clone();
                let action = Action::Part {
                    upload,
                    number,
                    part,
                };
                sends.push(self.stream(action, content, start).boxed());
            }
        }
        for reply in run_limited(sends, STREAM_PERMITS).await? {
            expect_done(reply)?;
        }

        let complete = self.item(Action::Complete(version, upload));
        expect_done(send_item(self.link, self.author.as_deref(), &complete).await?)
    }

    /// Sends an item with its content, which begins at the byte `start` of the version. A
    /// refusal is an error, so that it ends the other streams of the version.
    async fn stream(&self, action: Action, content: &Reader, start: u64) -> Result<Reply> {
        let permits = action.content_bytes().div_ceil(BYTES_PER_PERMIT);
        let permits = permits.clamp(1, MAX_PERMITS_PER_STREAM) as u32;
        // The semaphore is never closed, so this cannot fail.
        let _permit = self.stream_permits.acquire_many(permits).await;
        let item = self.item(action);
        let target = &self.link.job.transfer.target;
        let attempt = || self.attempt(&item, content, start).boxed();
        let upload = async {
            let _slot = target.upload_slot().await;
            refusal_as_error(target.retrying(attempt).await?)
        };
        let bytes = item.action.content_bytes();
        target.space().admit(bytes, upload.boxed()).await
    }

    async fn attempt(&self, item: &Item, content: &Reader, start: u64) -> Result<Reply> {
        let end = start + item.action.content_bytes();
        let bytes = content.read(start..end).await?;
        send_stream(self.link, self.author.as_deref(), item, bytes).await
    }

    fn item(&self, action: Action) -> Item {
        let key = self.key.clone();
        Item { key, action }
    }
}

fn refusal_as_error(reply: Reply) -> Result<Reply> {
    match reply {
        Reply::Refused(_) => Err(refusal(reply)),
        reply => Ok(reply),
    }
}
