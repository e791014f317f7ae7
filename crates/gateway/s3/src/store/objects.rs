//! Writes, finds, changes and deletes the versions of objects.

use std::sync::Arc;

use ::objects::{ObjectError, StoredBody};
use api::Query;
use api::reads::NO_SETTINGS;
use domain::change::dated::DatedChange;
use domain::change::guarded::BucketChange;
use domain::change::{
    Change, FeedChange, NewBody, Outcome, Precondition, Put, PutObject, PutOptions, Refusal,
    SetVersion, VersionDetails,
};
use domain::encryption::Encryption;
use domain::feed::ChangeKind;
use domain::record::ObjectName;
use domain::usage::Destination;
use domain::{BucketName, LogPosition, ObjectKey};
use s3_wire::error::{Code, Result, S3Error};

use super::attributes::{self, StoredAttributes, body_request, divide, lock, stored_etag};
use super::{Content, ObjectLookup, Opened, Reader, Store, refused, refused_condition, unexpected};
use crate::model::{
    Attribute, Attributes, Bucket, DecidedAt, Deleted, Deletion, ListRequest, NewMarker, Object,
    Page, Stored, Summary, VersionId,
};

impl Store {
    /// Writes a new version of an object. Without a retention of its own, it gets the default of
    /// its bucket.
    pub fn put(
        &self,
        name: &ObjectName,
        attributes: Attributes,
        content: Content,
        when: Precondition,
    ) -> impl Future<Output = Result<Stored>> {
        self.put_unless_changed(name, attributes, content, when, None)
    }

    /// Does the same as [`Self::put`]. For a copy of an object onto itself, `seen` is the position
    /// of that object's last change, and a later change makes the put fail with `OperationAborted`.
    pub async fn put_unless_changed(
        &self,
        name: &ObjectName,
        attributes: Attributes,
        content: Content,
        when: Precondition,
        seen: Option<LogPosition>,
    ) -> Result<Stored> {
        let when = with_stored_tags(when);
        if when != Precondition::default() {
            let length = match &content {
                Content::New(incoming) => incoming.length,
                Content::Copy { source, .. } => Some(source.object.size),
            };
            // Box this rarely used future, so that it does not enlarge the future of every put.
            Box::pin(self.check_condition(name, &attributes, &when, length)).await?;
        }
        let condition = when.clone();
        // Label copies and form uploads for the bucket's change feed, because the metadata cannot
        // otherwise tell them from a put.
        let kind = match content {
            Content::Copy { .. } => Some(ChangeKind::Copy),
            Content::New(_) if seen.is_some() => Some(ChangeKind::Copy),
            Content::New(_) => attributes.is_from_form.then_some(ChangeKind::Post),
        };
        let put = |body: NewBody, size, summary: &Summary| {
            let mut put = new_version(name, &attributes, summary, body, size, condition);
            put.options.kind = kind;
            put.options.replaces = seen;
            Change::Put(put)
        };
        let to = Destination::Version(name.clone(), when.clone());
        let (outcome, size, summary) = self
            .store_content(to, content, attributes.encryption.as_ref(), put)
            .await?;
        if let Err(ObjectError::Refused(Refusal::Changed)) = outcome {
            self.buckets.forget(&name.bucket);
        }
        let outcome = outcome.map_err(|error| refused_condition(error, &when))?;
        stored(outcome, size, summary)
    }

    /// Refuses a long conditional write before its body is received, if the condition already
    /// fails.
    async fn check_condition(
        &self,
        name: &ObjectName,
        attributes: &Attributes,
        when: &Precondition,
        length: Option<u64>,
    ) -> Result<()> {
        let Err(error) = self.objects.check_condition(name, when, length).await else {
            return Ok(());
        };
        // Do not refuse early in two cases:
        //
        // - The request is a retry of one that was already committed. It must succeed, and clients
        //   expect a success only after they have sent the body.
        // - The bucket's settings have changed. The caller may have lost the permission to learn
        //   whether the object exists.
        let (bucket, found) = self.find_with(name, None, false).await?;
        let is_repeated = attributes.request.is_some()
            && matches!(found, ObjectLookup::Object(opened)
                if opened.object.attributes.request == attributes.request);
        if is_repeated || bucket.changed_at != attributes.decided_at {
            return Ok(());
        }
        Err(refused_condition(error, when))
    }

    /// Returns a page of a list.
    pub async fn browse(&self, bucket: &BucketName, query: &ListRequest) -> Result<Page> {
        let query = Query::browse(bucket.clone(), query.clone());
        attributes::page(self.query(query).await?)
    }

    /// Returns the sort position of the version `null` among the versions of its key, or `None` if
    /// that version is gone.
    pub async fn place_of_null(
        &self,
        bucket: &BucketName,
        key: &[u8],
    ) -> Result<Option<LogPosition>> {
        let key = ObjectKey::parse(key).map_err(|_| {
            S3Error::new(
                Code::InvalidArgument,
                "A version-id-marker needs a key-marker.",
            )
        })?;
        let name = ObjectName {
            bucket: bucket.clone(),
            key,
        };
        let opened = self
            .objects
            .open_head(&name, Some(VersionId::Null), Some(NO_SETTINGS));
        let found = opened.await.map_err(refused)?.version;
        Ok(found.map(|version| version.at))
    }

    /// Stores content, and commits the change that refers to it. Also returns the content's length,
    /// ETag and checksum, which are meaningless if the commit has failed. Fails if the source of a
    /// copy cannot be read, or if the content is known to exceed the quota. Fails with
    /// `OperationAborted` if the source was replaced or deleted before the commit.
    pub(super) async fn store_content(
        &self,
        to: Destination,
        content: Content,
        encryption: Option<&Encryption>,
        change: impl FnOnce(NewBody, u64, &Summary) -> Change + Send,
    ) -> Result<(std::result::Result<Outcome, ObjectError>, u64, Summary)> {
        let bucket = &to.name().bucket;
        let incoming = match content {
            Content::New(incoming) => incoming,
            Content::Copy { source, range } => {
                // Let the copy refer to the source's stored content if possible. An error here
                // falls back to copying the bytes, which then reports the cause.
                if range.is_none()
                    && let Ok(Some(body)) = source.content.body_for(bucket, encryption).await
                {
                    let size = source.object.size;
                    let summary = Summary {
                        etag: source.object.etag,
                        checksum: source.object.checksum,
                    };
                    let change = change(NewBody::Share(body), size, &summary);
                    return match self.objects.commit(change).await {
                        Err(ObjectError::Refused(Refusal::BodyGone { .. })) => {
                            Err(Code::OperationAborted.into())
                        }
                        outcome => Ok((outcome, size, summary)),
                    };
                }
                source.read_for_copy(range).await?
            }
        };

        let mut request = body_request(bucket, incoming.length);
        request.encryption = encryption.cloned();
        request.hash = incoming.hash;
        let checked = self.objects.check_quota(to, incoming.length).await;
        checked.map_err(refused)?;
        let summary = incoming.summary;
        let mut found = Summary::default();
        let put = |stored: &StoredBody| {
            found = summary().under(encryption);
            change(stored.body.clone(), stored.size, &found)
        };
        let stored = self.objects.put_body(request, incoming.bytes, put).await;
        Ok(match stored {
            Ok((outcome, stored)) => (Ok(outcome), stored.size, found),
            Err(error) => (Err(error), 0, found),
        })
    }

    /// Returns the current version of an object, or the given version, together with its bucket as
    /// of the same moment. Fails with `NoSuchBucket` if the bucket does not exist.
    pub async fn find(
        &self,
        name: &ObjectName,
        version: Option<VersionId>,
    ) -> Result<(Arc<Bucket>, ObjectLookup)> {
        self.find_with(name, version, true).await
    }

    /// Like [`Self::find`]. If `with_content` is `false`, the lookup is cheaper, and the caller
    /// must not read the object's bytes or parts.
    pub(crate) async fn find_with(
        &self,
        name: &ObjectName,
        version: Option<VersionId>,
        with_content: bool,
    ) -> Result<(Arc<Bucket>, ObjectLookup)> {
        let recent = self.buckets.get(&name.bucket);
        let known = recent.as_ref().and_then(|bucket| bucket.changed_at);
        let opened = if with_content {
            self.objects.open_version(name, version, known)
        } else {
            self.objects.open_head(name, version, known)
        };
        let opened = opened.await.map_err(refused)?;
        let found = opened.bucket.ok_or(Code::NoSuchBucket)?;
        let bucket = match recent.filter(|_| found.attributes.is_none()) {
            Some(recent) => recent,
            None => self.learn(&found)?,
        };
        let found = match opened.version {
            None => ObjectLookup::Nothing,
            Some(opened) if opened.row.info.is_marker => ObjectLookup::Marker {
                version: opened.row.id(opened.at),
                modified_ms: opened.row.object.created_ms,
            },
            Some(opened) => ObjectLookup::Object(Box::new(Opened {
                object: attributes::object(opened.at, &opened.row)?,
                content: Reader(opened.reader),
            })),
        };
        Ok((bucket, found))
    }

    /// Changes an attribute of a version that was found. Fails with `OperationAborted` if that
    /// version is gone. The request must then begin again, because another version may have
    /// replaced it, for which the caller needs other permissions.
    pub async fn set_object(
        &self,
        name: &ObjectName,
        object: &Object,
        attribute: Attribute,
        decided_at: DecidedAt,
    ) -> Result<()> {
        let opened = self.objects.open_version(name, Some(object.version), None);
        let opened = opened.await.map_err(refused)?.version;
        let opened =
            opened.filter(|version| version.at.0 == object.number && !version.row.info.is_marker);
        let opened = opened.ok_or(Code::OperationAborted)?;
        let stored = StoredAttributes::of(&opened.row)?;
        let Object {
            mut attributes,
            checksum,
            origin,
            ..
        } = attributes::object(opened.at, &opened.row)?;
        // The caller's permissions depend on the version's ACL and tags. If those have changed, the
        // request must be authorized again.
        if attributes != object.attributes {
            return Err(Code::OperationAborted.into());
        }

        let kind = kind_of(&attribute);
        attributes.set(attribute, self.clock.wall_ms())?;
        let enforced = lock(&attributes.lock);
        if origin.is_replica && kind != ChangeKind::Retention {
            // Store the retention without the part that this bucket's default has added. Otherwise,
            // replicating a new tag would also send that default retention to the other sites.
            attributes.lock.retention = stored.shared_retention();
        }
        let set = SetVersion {
            name: name.clone(),
            at: opened.at,
            seen: opened.row.info.changed_at,
            lock: enforced,
            attributes: StoredAttributes::new(&attributes, checksum, stored.upload).encode(),
        };
        let change = Change::Feed(FeedChange::Set {
            kind,
            settings: decided_at,
            set,
        });
        match self.objects.commit(change).await {
            Err(ObjectError::NotFound) => Err(Code::OperationAborted.into()),
            outcome => outcome.map(drop).map_err(refused),
        }
    }

    /// Deletes objects or versions, and returns a result for each. A missing object is not an
    /// error.
    pub async fn delete(
        &self,
        bucket: &BucketName,
        marker: NewMarker,
        mut deletions: Vec<Deletion>,
        decided_at: DecidedAt,
    ) -> Result<Vec<Result<Deleted>>> {
        if deletions.is_empty() {
            return Ok(Vec::new());
        }
        for deletion in &mut deletions {
            deletion.when = with_stored_tags(std::mem::take(&mut deletion.when));
        }
        let conditions: Vec<_> = deletions
            .iter()
            .map(|deletion| deletion.when.clone())
            .collect();
        let original_ms = marker.original_ms;
        let change = BucketChange::DeleteVersions {
            bucket: bucket.clone(),
            deletions,
            attributes: attributes::of_marker(marker),
        };
        let change = DatedChange::Delete(decided_at, Box::new(change)).at(original_ms);
        let results = match self.objects.commit(change).await.map_err(refused)? {
            Outcome::Deleted(results) => results,
            other => return Err(unexpected(&other)),
        };
        let result = |(result, when): (std::result::Result<Deleted, Refusal>, &Precondition)| {
            result.map_err(|refusal| refused_condition(refusal.into(), when))
        };
        Ok(results.into_iter().zip(&conditions).map(result).collect())
    }
}

fn kind_of(attribute: &Attribute) -> ChangeKind {
    match attribute {
        Attribute::Acl(_) => ChangeKind::Acl,
        Attribute::Tags(tags) if tags.is_empty() => ChangeKind::NoTags,
        Attribute::Tags(_) => ChangeKind::Tags,
        Attribute::Retention { .. } => ChangeKind::Retention,
        Attribute::LegalHold(_) => ChangeKind::LegalHold,
        Attribute::Source(_, change) => change.as_deref().map_or(ChangeKind::Attributes, kind_of),
    }
}

/// Returns the put that writes a new version.
pub(super) fn new_version(
    name: &ObjectName,
    attributes: &Attributes,
    summary: &Summary,
    body: NewBody,
    size: u64,
    when: Precondition,
) -> Put {
    let (content_type, user_metadata) = divide(&attributes.headers);
    let stored = StoredAttributes::new(attributes, summary.checksum.clone(), body.upload());
    Put {
        object: PutObject {
            name: name.clone(),
            make_bucket: false,
            when,
            body,
            size,
            etag: stored_etag(&summary.etag),
            content_type,
            user_metadata,
        },
        options: PutOptions {
            details: Some(VersionDetails {
                lock: lock(&attributes.lock),
                attributes: stored.encode(),
            }),
            settings: attributes.decided_at,
            created_ms: attributes.original_ms,
            replica: attributes.replica.as_deref().copied(),
            ..PutOptions::default()
        },
    }
}

/// Returns the description of a version that was written.
pub(super) fn stored(outcome: Outcome, size: u64, summary: Summary) -> Result<Stored> {
    let Outcome::Stored {
        version: Some(version),
        created_ms,
    } = outcome
    else {
        return Err(unexpected(&outcome));
    };
    Ok(Stored {
        version,
        size,
        modified_ms: created_ms,
        etag: summary.etag,
        checksum: summary.checksum,
    })
}

/// Converts the ETags in a condition from those that S3 shows to those that are stored.
pub(super) fn with_stored_tags(when: Precondition) -> Precondition {
    let stored = |tags: Option<Vec<String>>| {
        tags.map(|tags| tags.iter().map(|tag| stored_etag(tag)).collect())
    };
    Precondition {
        if_match: stored(when.if_match),
        if_none_match: stored(when.if_none_match),
    }
}
