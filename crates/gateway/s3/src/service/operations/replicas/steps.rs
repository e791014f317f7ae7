//! Executes one *item*, a step for one key that another site (a replicating store) has sent. A
//! repeated item changes nothing.
//!
//! A *replica* is a version that such a sender writes here. Its *version number* is the same at all
//! sites. A *resync* is a comparison of both buckets that an operator has asked for.

use domain::change::Precondition;
use domain::change::replica::Replica;
use domain::change::site::SiteStep;
use domain::encryption::Encryption;
use domain::version::number::VersionNumber;
use iam::access::lock::ObjectLock;
use s3_wire::error::{Code, Result, S3Error};

use super::checks::{REPLICATE_ACTION, Receiver, check_content, check_date};
use crate::model::{
    Body, Completion, Deletion, Entry, Incoming, ListRequest, Listed, NewMarker, ObjectPart, Part,
    Summary, Upload, VersionId,
};
use crate::replicas::comparison::{ComparisonPurpose, Offer, OfferedEntry};
use crate::replicas::merge::{longer, merged};
use crate::replicas::{Action, Reply, Version};
use crate::store::{Content, LocalVersion};

/// The ETag of each part of a replica, and the prefix of the initiator that is recorded for its
/// multipart upload. No client's part or upload can have this text, so the two kinds of uploads
/// never mix.
const REPLICA_UPLOAD_MARK: &str = "(replica)";

/// Maximum number of a key's unfinished uploads that are searched for an earlier attempt.
const MAX_SEARCHED_UPLOADS: usize = 100;

impl Receiver<'_> {
    /// Executes a step. `content` has the bytes that follow its item.
    pub async fn execute(self, action: Action, content: Body) -> Result<Reply> {
        self.require(REPLICATE_ACTION)?;
        let store = self.call.store();
        match action {
            Action::Marker(replica) => self.put_marker(replica, false).await,
            Action::Expiry(replica) => self.put_expiry(replica).await,
            Action::ExpiryIfDue(replica, hidden_version) => {
                check_date(hidden_version.replica.created_ms)?;
                if !self.would_expire(&hidden_version, None) {
                    return Ok(Reply::Done);
                }
                self.put_expiry(replica).await
            }
            Action::UndoExpiry(id) => match store.local_version(&self.name, id).await? {
                Some((local, _)) if local.is_expiry() && local.origin.is_replica => {
                    self.delete(id, true).await
                }
                _ => Ok(Reply::Missing),
            },
            Action::Offer(version) => self.offer(&version).await,
            Action::Put(version) => {
                let attributes = self.authorize_version(&version).await?;
                let content = replica_content(content, version.size, summary(&version));
                let write_result =
                    store.put(&self.name, attributes, content, Precondition::default());
                let write_result = write_result.await.map(drop);
                self.reply_for_write(write_result, version.replica, Some(&version))
                    .await
            }
            Action::BeginUpload(version) => self.begin_upload(&version).await,
            Action::Part {
                upload,
                number,
                part,
            } => self.put_part(&upload, number, part, content).await,
            Action::Complete(version, upload) => {
                let write_result = self.complete(&version, &upload).await;
                self.reply_for_write(write_result, version.replica, Some(&version))
                    .await
            }
            Action::AbortUpload(id) => {
                for upload in self.uploads_of(id).await? {
                    store
                        .abort(&self.name, &upload.id, self.bucket.changed_at)
                        .await?;
                }
                Ok(Reply::Done)
            }
            Action::Delete(id) => self.delete(id, false).await,
            Action::Undelete(id) => self.delete(id, true).await,
            Action::Heal(id, range) => self.heal(id, range, content).await,
            Action::Compare(offer) => self.compare(&offer).await,
            Action::ClearTombstone(number) => self.readmit(number).await.map(|()| Reply::Done),
            Action::Inspect(asked_number) => self.inspect(asked_number).await,
            Action::ListReceived { after, since_ms } => self.list_received(after, since_ms).await,
            Action::ListEarlier(below) => self.list_earlier(below).await,
            Action::MakeCurrentAgain(id) => self.reinstate(id).await,
            Action::CatchUp => Ok(Reply::Done),
        }
    }

    async fn put_marker(&self, replica: Replica, is_expiry: bool) -> Result<Reply> {
        self.authorize_marker(replica)?;
        let store = self.call.store();
        let write_result =
            store.put_replica_marker(&self.name, self.bucket, replica, self.sender, is_expiry);
        self.reply_for_write(write_result.await, replica, None)
            .await
    }

    /// Stores the sender's expiry, unless this site has anything of the key but replicated delete
    /// markers, which the sender's comparison may just have stored. So an expiry never hides an
    /// object that this site already has.
    async fn put_expiry(&self, marker: Replica) -> Result<Reply> {
        let (entries, has_more) = self.call.store().versions_below(&self.name, None).await?;
        let is_received_marker =
            |local: &LocalVersion| local.version.is_none() && local.origin.is_replica;
        if has_more || !entries.iter().all(is_received_marker) {
            return Ok(Reply::Done);
        }
        if self.inbound.tombstones.is_some() && self.tombstone(marker.number).await?.is_some() {
            self.readmit(marker.number).await?;
        }
        self.put_marker(marker, true).await
    }

    /// Merges the attributes of a version. Asks for its content, unless this site has removed it.
    async fn offer(&self, version: &Version) -> Result<Reply> {
        let number = version.replica.number;
        let reply = self.merge(version.replica, Some(version)).await?;
        let is_removed = reply == Reply::Missing
            && self.inbound.tombstones.is_some()
            && self.tombstone(number).await?.is_some();
        Ok(if is_removed { Reply::Done } else { reply })
    }

    async fn compare(&self, offer: &Offer) -> Result<Reply> {
        let replica = offer.entry.replica();
        check_date(replica.created_ms)?;
        let version = match &offer.entry {
            OfferedEntry::Version(version) => Some(version),
            OfferedEntry::Marker(_) => None,
        };
        let reply = self.merge(replica, version).await?;
        if reply == Reply::Done
            && version.is_some()
            && offer.purpose != ComparisonPurpose::Automatic
        {
            return self.check_content(replica.id()).await;
        }
        if reply != Reply::Missing {
            return Ok(reply);
        }
        match self.removal(offer).await? {
            Some(removal) => Ok(Reply::Removed(removal)),
            None if version.is_none() => self.put_marker(replica, false).await,
            None => Ok(Reply::Missing),
        }
    }

    /// Removes the tombstone of a version, so that the bucket accepts its replica again.
    async fn readmit(&self, number: VersionNumber) -> Result<()> {
        let step = SiteStep::Readmit(self.name.key.clone(), number);
        let store = self.call.store();
        store
            .change_site(&self.name.bucket, self.bucket.changed_at, step)
            .await
    }

    /// Converts the result of a write. If the version number was already taken, the item is usually
    /// a duplicate, which can still bring newer attributes. A duplicate can also arrive after its
    /// version was removed.
    async fn reply_for_write(
        &self,
        write_result: Result<()>,
        replica: Replica,
        theirs: Option<&Version>,
    ) -> Result<Reply> {
        match write_result {
            Err(error) if error.code == Code::PreconditionFailed => {
                match self.merge(replica, theirs).await? {
                    Reply::Missing if self.tombstone(replica.number).await?.is_some() => {
                        Ok(Reply::Done)
                    }
                    // The number is taken, but by a version with another id, so this is a conflict
                    // and not a duplicate.
                    Reply::Missing => Err(conflict(replica.id())),
                    reply => Ok(reply),
                }
            }
            write_result => write_result.map(|()| Reply::Done),
        }
    }

    /// Merges the sender's attributes into the version with the same id, if there is one. `theirs`
    /// is `None` for a delete marker.
    async fn merge(&self, replica: Replica, theirs: Option<&Version>) -> Result<Reply> {
        let store = self.call.store();
        let Some((local, _)) = store.local_version(&self.name, replica.id()).await? else {
            return Ok(Reply::Missing);
        };
        let (ours, theirs) = match (&local.version, theirs) {
            (None, None) => return Ok(Reply::Done),
            (Some(ours), Some(theirs)) if ours.etag == theirs.etag && ours.size == theirs.size => {
                (ours, theirs)
            }
            _ => return Err(conflict(replica.id())),
        };

        // The commit would fail as a whole if the merge replaced a `COMPLIANCE` retention with a
        // `GOVERNANCE` one. In that case, keep our retention, merge the other attributes, and then
        // report the difference to the sender.
        let mut merged_version = merged(ours, theirs);
        let now_ms = self.call.s3_service.clock.wall_ms();
        let enforced_lock = ObjectLock {
            retention: local.retention,
            ..ours.lock
        };
        let mut new_enforced_retention = longer(local.retention, merged_version.lock.retention);
        let retention = enforced_lock.allow_retention(new_enforced_retention, now_ms, true);
        if retention.is_err() {
            merged_version.lock.retention = ours.lock.retention;
            new_enforced_retention = local.retention;
        }
        if merged_version != *ours {
            self.authorize_merge(ours, &merged_version)?;
            let decided_at = self.bucket.changed_at;
            let stored = store.store_merged(
                &self.name,
                &local,
                merged_version,
                new_enforced_retention,
                decided_at,
            );
            stored.await.map_err(explain_lock_denial)?;
        }
        if retention.is_err() {
            let message = "A GOVERNANCE retention cannot replace the COMPLIANCE retention that the \
                version has at the target. Extend the target's retention to the same date.";
            return Err(S3Error::new(Code::AccessDenied, message));
        }
        Ok(Reply::Done)
    }

    /// Continues the upload of an earlier attempt if there is one, so that an interruption neither
    /// repeats the finished parts nor leaves them behind.
    async fn begin_upload(&self, version: &Version) -> Result<Reply> {
        let store = self.call.store();
        let attributes = self.authorize_version(version).await?;
        let initiator = initiator(version);
        for upload in self.uploads_of(version.replica.id()).await? {
            if upload.initiator == initiator && encryption(&upload) == attributes.encryption {
                let parts = self.received_parts(&upload.id).await?;
                let numbers = parts.iter().map(|part| part.number).collect();
                return Ok(Reply::Upload(upload.id, numbers));
            }
            // The earlier upload cannot be reused: its parts have other content, or the bucket's
            // default encryption has changed.
            store
                .abort(&self.name, &upload.id, self.bucket.changed_at)
                .await?;
        }

        let id = store.begin_upload(&self.name, &initiator, None, attributes);
        Ok(Reply::Upload(id.await?, Vec::new()))
    }

    /// Returns the unfinished uploads of the replica with this id.
    async fn uploads_of(&self, id: VersionId) -> Result<Vec<Upload>> {
        let request = ListRequest {
            what: Listed::Uploads,
            prefix: self.name.key.as_bytes().to_vec(),
            delimiter: Vec::new(),
            after: Vec::new(),
            after_place: None,
            limit: MAX_SEARCHED_UPLOADS,
        };
        let page = self
            .call
            .store()
            .browse(&self.name.bucket, &request)
            .await?;
        let initiator_prefix = format!("{REPLICA_UPLOAD_MARK} {id} ");
        let mut uploads = Vec::new();
        for entry in page.entries {
            if let Entry::Upload { key, upload } = entry
                && key == request.prefix
                && upload.initiator.starts_with(&initiator_prefix)
            {
                uploads.push(*upload);
            }
        }
        Ok(uploads)
    }

    async fn put_part(
        &self,
        id: &str,
        number: u16,
        part: ObjectPart,
        content: Body,
    ) -> Result<Reply> {
        check_content(part.size, part.checksum.as_ref())?;
        let store = self.call.store();
        let upload = store.upload(&self.name, id).await?;
        if !upload.initiator.starts_with(REPLICA_UPLOAD_MARK) {
            return Err(Code::NoSuchUpload.into());
        }

        let summary = Summary {
            etag: REPLICA_UPLOAD_MARK.into(),
            checksum: part.checksum,
        };
        let content = replica_content(content, part.size, summary);
        let encryption = encryption(&upload);
        let decided_at = self.bucket.changed_at;
        store
            .put_part(
                &self.name,
                id,
                number,
                content,
                encryption.as_ref(),
                decided_at,
            )
            .await?;
        Ok(Reply::Done)
    }

    async fn complete(&self, version: &Version, id: &str) -> Result<()> {
        let store = self.call.store();
        let attributes = self.authorize_version(version).await?;
        if store.upload(&self.name, id).await?.initiator != initiator(version) {
            return Err(Code::NoSuchUpload.into());
        }
        let parts = self.received_parts(id).await?;
        if parts.is_empty() || parts.iter().map(|part| part.size).sum::<u64>() != version.size {
            return Err(Code::InvalidPart.into());
        }

        let completion = Completion {
            name: self.name.clone(),
            id: id.into(),
            parts: parts
                .into_iter()
                .map(|part| (part.number, part.etag))
                .collect(),
            summary: summary(version),
            source: None,
            original_ms: None,
            replica: Some(Box::new(attributes)),
            when: Precondition::default(),
            decided_at: self.bucket.changed_at,
        };
        let write_result = store.complete(completion).await.map(drop);
        if matches!(&write_result, Err(error) if error.code == Code::PreconditionFailed) {
            // Another sender has already stored the version, so no later attempt would finish this
            // upload.
            store.abort(&self.name, id, self.bucket.changed_at).await?;
        }
        write_result
    }

    async fn received_parts(&self, upload: &str) -> Result<Vec<Part>> {
        let mut parts = self.call.store().parts(&self.name, upload).await?;
        parts.retain(|part| part.etag == REPLICA_UPLOAD_MARK);
        Ok(parts)
    }

    async fn delete(&self, id: VersionId, only_marker: bool) -> Result<Reply> {
        let store = self.call.store();
        let Some((local, _)) = store.local_version(&self.name, id).await? else {
            return Ok(Reply::Done);
        };
        match local.version {
            None => self.authorize_undelete(id)?,
            Some(_) if only_marker => return Ok(Reply::Done),
            Some(_) => self.authorize_version_delete(id)?,
        }
        if id == VersionId::Null && !local.origin.is_replica {
            let message = "The target has written its version null itself, so that may not be the \
                version that was deleted here. If it should go too, delete it at the target.";
            return Err(S3Error::new(Code::InvalidRequest, message));
        }

        let deletions = vec![Deletion {
            key: self.name.key.clone(),
            version: Some(id),
            when: Precondition::default(),
            seen: Some(local.replica.number.position()),
            bypass: false,
        }];
        let decided_at = self.bucket.changed_at;
        let deleted = store.delete(
            &self.name.bucket,
            NewMarker::default(),
            deletions,
            decided_at,
        );
        for result in deleted.await? {
            result.map_err(explain_lock_denial)?;
        }
        Ok(Reply::Done)
    }
}

/// Returns content that keeps the ETag and the checksum of its original.
fn replica_content(bytes: Body, length: u64, summary: Summary) -> Content {
    Content::New(Incoming {
        length: Some(length),
        bytes,
        hash: None,
        summary: Box::new(move || summary),
    })
}

fn summary(version: &Version) -> Summary {
    Summary {
        etag: version.etag.clone(),
        checksum: version.checksum.clone(),
    }
}

/// Returns the text that is stored as the initiator of a replica's upload. A later attempt finds
/// the upload again by this text.
fn initiator(version: &Version) -> String {
    format!(
        "{REPLICA_UPLOAD_MARK} {} {}",
        version.replica.id(),
        version.etag
    )
}

fn encryption(upload: &Upload) -> Option<Encryption> {
    Encryption::of(upload.envelope.as_ref()?, None)
}

fn conflict(id: VersionId) -> S3Error {
    let message = format!(
        "The target keeps a different version of its own in the place of version {id}. Copy what \
        you need to a new version, and then delete version {id} at one of the sites."
    );
    S3Error::new(Code::InvalidRequest, message)
}

/// Explains an `AccessDenied` from a commit. The permissions were checked before, so only an object
/// lock can be the cause.
fn explain_lock_denial(error: S3Error) -> S3Error {
    if error.code != Code::AccessDenied {
        return error;
    }
    let message = "A retention or a legal hold protects the version at the target.";
    S3Error::new(Code::AccessDenied, message)
}
