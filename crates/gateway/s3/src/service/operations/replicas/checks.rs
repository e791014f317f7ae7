//! Decides what a replicating store, the *sender*, may do to one key here, and checks what it says
//! about a version. The versions that it sends are called *replicas*.
//!
//! | Step | Permission |
//! |---|---|
//! | add a version, change its tags, extend its lock | `s3:ReplicateObject` |
//! | add or remove a delete marker | `s3:ReplicateDelete` |
//! | delete a version, lift a legal hold | `s3:DeleteObjectVersion` |
//!
//! The first two permissions cannot destroy content, so a stolen replication key cannot destroy
//! content either.
//!
//! Users with `s3:*` have these permissions too. So a step is also refused if a policy denies the
//! ordinary request with the same effect. Otherwise, this protocol would be a way around the Deny.

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use domain::change::replica::Replica;
use domain::encryption::{Encryption, Envelope};
use domain::feed::sites::Inbound;
use domain::record::ObjectName;
use domain::version::MAX_OBJECT_BYTES;
use iam::access::acl::Acl;
use s3_wire::attributes::header_bytes;
use s3_wire::documents::check_tags;
use s3_wire::error::{Code, Result, S3Error};

use crate::model::{Attributes, Bucket, StoredChecksum, VersionId};
use crate::replicas::Version;
use crate::replicas::merge::ends_hold;
use crate::service::context::{Described, RequestContext, Resource};
use crate::service::headers::{self, LAST_DATE, MAX_TAGS};
use crate::store::LocalVersion;

pub(super) const REPLICATE_ACTION: &str = "s3:ReplicateObject";

/// Maximum length of an ETag or a checksum. A SHA-512 with its number of parts has 94 characters.
const MAX_DIGEST_CHARS: usize = 128;

/// Checks and executes the steps that a sender's request contains for one object key.
pub(super) struct Receiver<'a> {
    pub call: &'a RequestContext<'a>,
    pub bucket: &'a Bucket,
    pub inbound: &'a Inbound,
    /// The id of the sender's store.
    pub sender: &'a str,
    pub name: ObjectName,
}

impl Receiver<'_> {
    /// Fails unless the sender may perform `action` on this object key.
    pub fn require(&self, action: &'static str) -> Result<()> {
        let target = self.resource(None);
        if self.call.is_authorized(self.bucket, action, None, target) {
            return Ok(());
        }
        let message = format!("The replication key lacks the permission {action}.");
        Err(S3Error::new(Code::AccessDenied, message))
    }

    /// Fails unless the sender may add this delete marker.
    pub fn authorize_marker(&self, replica: Replica) -> Result<()> {
        check_date(replica.created_ms)?;
        self.require("s3:ReplicateDelete")?;
        let action = "s3:DeleteObject";
        if self
            .call
            .is_denied(self.bucket, action, self.resource(None))
        {
            return Err(denied(action));
        }
        Ok(())
    }

    /// Fails unless the sender may remove this delete marker.
    pub fn authorize_undelete(&self, id: VersionId) -> Result<()> {
        self.require("s3:ReplicateDelete")?;
        let target = self.resource(Some(id));
        if self.call.is_denied(self.bucket, "s3:DeleteObject", target) {
            return Err(denied("s3:DeleteObjectVersion"));
        }
        Ok(())
    }

    /// Fails unless the sender may delete a version, or lift its legal hold.
    pub fn authorize_version_delete(&self, id: VersionId) -> Result<()> {
        // The resource names a version, so `s3:DeleteObject` is checked as
        // `s3:DeleteObjectVersion`.
        let action = "s3:DeleteObject";
        let target = self.resource(Some(id));
        if self.call.is_authorized(self.bucket, action, None, target) {
            return Ok(());
        }
        let message = format!(
            "The replication key may not delete versions or lift legal holds. To allow that, run \
            `kvfs user add NAME --replicate {} --delete-versions` at the target.",
            self.name.bucket
        );
        Err(S3Error::new(Code::AccessDenied, message))
    }

    /// Returns the attributes of a new replica, if the sender may store it.
    pub async fn authorize_version(&self, version: &Version) -> Result<Attributes> {
        let attributes = self.attributes(version)?;
        let store = self.call.store();
        let envelope = store.new_envelope(attributes.encryption.as_ref()).await?;
        let actions = [
            (true, "s3:PutObject"),
            (!version.tags.is_empty(), "s3:PutObjectTagging"),
            (version.lock.retention.is_some(), "s3:PutObjectRetention"),
            (version.lock.legal_hold.is_some(), "s3:PutObjectLegalHold"),
        ];
        let target = self.resource(None);
        self.check_denials(&actions, target, &attributes, envelope.as_ref())?;
        Ok(attributes)
    }

    /// Fails unless the sender may change the attributes of a version from `old` to `new`.
    pub fn authorize_merge(&self, old: &Version, new: &Version) -> Result<()> {
        let id = old.replica.id();
        if ends_hold(old, new) {
            self.authorize_version_delete(id)?;
        }
        let attributes = self.attributes(new)?;
        let changes_tags = old.tags != new.tags;
        let changes_retention = old.lock.retention != new.lock.retention;
        let changes_hold = old.lock.legal_hold != new.lock.legal_hold;
        let actions = [
            (changes_tags, "s3:PutObjectTagging"),
            (changes_retention, "s3:PutObjectRetention"),
            (changes_hold, "s3:PutObjectLegalHold"),
        ];
        let target = Resource {
            tags: &old.tags,
            ..self.resource(Some(id))
        };
        self.check_denials(&actions, target, &attributes, None)
    }

    /// Fails if a policy denies one of the actions that are marked as needed. The conditions of the
    /// policy see the attributes, as if a client had sent them in its headers.
    fn check_denials(
        &self,
        actions: &[(bool, &'static str)],
        target: Resource<'_>,
        attributes: &Attributes,
        envelope: Option<&Envelope>,
    ) -> Result<()> {
        let object = Described {
            key: &self.name.key,
            attributes,
            envelope,
        };
        let no_headers = HeaderMap::new();
        for &(_, action) in actions.iter().filter(|(is_needed, _)| *is_needed) {
            let is_not_denied =
                |put: RequestContext<'_>| !put.is_denied(self.bucket, action, target);
            if !self
                .call
                .any_put_of(self.bucket, &no_headers, object, is_not_denied)?
            {
                return Err(denied(action));
            }
        }
        Ok(())
    }

    /// Converts the sender's description of a version, and applies the same limits as to the
    /// headers of a put.
    fn attributes(&self, version: &Version) -> Result<Attributes> {
        check_tags(&version.tags, MAX_TAGS)?;
        check_digest_text(&version.etag)?;
        check_content(version.size, version.checksum.as_ref())?;
        check_date(version.replica.created_ms)?;
        let lock = version.lock;
        check_date(lock.retention.map_or(0, |retention| retention.until_ms))?;
        let is_locked = lock.retention.is_some() || lock.legal_hold == Some(true);
        if is_locked && self.bucket.lock.is_none() {
            let message = "The version has a retention or a legal hold, so the target's bucket \
                needs object lock.";
            return Err(S3Error::new(Code::InvalidRequest, message));
        }

        let mut sent_headers = HeaderMap::new();
        for (name, value) in &version.headers {
            let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| invalid("header"))?;
            let value = HeaderValue::from_bytes(&header_bytes(value));
            let value = value.map_err(|_| invalid("header"))?;
            sent_headers
                .try_append(name, value)
                .map_err(|_| invalid("header"))?;
        }

        // Each store has its own KMS keys, so the name of the sender's key would mean nothing here.
        // Use the bucket's default instead.
        let default = self.bucket.encryption.as_ref();
        let default = default.map(|setting| setting.encryption());
        Ok(Attributes {
            headers: headers::stored(&sent_headers)?,
            tags: version.tags.clone(),
            acl: Acl::private(&self.bucket.acl.owner),
            lock,
            decided_at: self.bucket.changed_at,
            encryption: default.or(version.is_encrypted.then_some(Encryption::Managed)),
            replica: Some(Box::new(version.replica)),
            request: Some(LocalVersion::sender_mark_of(self.sender)),
            ..Attributes::default()
        })
    }

    fn resource(&self, version: Option<VersionId>) -> Resource<'_> {
        Resource {
            bucket: &self.name.bucket,
            key: Some(&self.name.key),
            version,
            tags: &[],
        }
    }
}

/// Fails if no version or part can have this length and this checksum.
pub(super) fn check_content(size: u64, checksum: Option<&StoredChecksum>) -> Result<()> {
    if size > MAX_OBJECT_BYTES {
        return Err(Code::EntityTooLarge.into());
    }
    checksum.map_or(Ok(()), |checksum| check_digest_text(&checksum.value))
}

fn check_digest_text(digest: &str) -> Result<()> {
    if digest.len() <= MAX_DIGEST_CHARS && digest.bytes().all(|byte| byte.is_ascii_graphic()) {
        Ok(())
    } else {
        Err(invalid("ETag or checksum"))
    }
}

pub(super) fn check_date(unix_ms: u64) -> Result<()> {
    if unix_ms <= LAST_DATE {
        Ok(())
    } else {
        Err(invalid("date"))
    }
}

fn invalid(what: &str) -> S3Error {
    let message = format!("The replica has an invalid {what}.");
    S3Error::new(Code::InvalidArgument, message)
}

fn denied(action: &str) -> S3Error {
    let message = format!("A policy at the target denies {action} for this object.");
    S3Error::new(Code::AccessDenied, message)
}
