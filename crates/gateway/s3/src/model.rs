//! The values that the S3 service exchanges with its store, [`Store`](crate::store::Store):
//! buckets, versions, lists and uploads.

mod site_links;

use bytes::Bytes;
use domain::change::Precondition;
use domain::change::replica::Replica;
use domain::encryption::{BucketEncryption, Encryption, Envelope};
use domain::record::ObjectName;
use domain::version::Origin;
pub use domain::version::{Deleted, Deletion, ListRequest, Listed, VersionId, Versioning};
use domain::{BucketName, LogPosition, ObjectKey};
use futures_util::stream::BoxStream;
use serde::{Deserialize, Serialize};

pub use self::site_links::{SiteLink, SiteLinks};
use iam::access::acl::Acl;
use iam::access::lock::{BucketLock, ObjectLock, Retention};
use iam::access::policy::Policy;
use iam::access::{BucketRules, Ownership, PublicAccess, Scope};
use s3_wire::attributes::{STORAGE_CLASS, SourceMark};
use s3_wire::checksum::Algorithm;
pub use s3_wire::checksum::StoredChecksum;
use s3_wire::encryption;
use s3_wire::error::Result;
use s3_wire::settings::website::Website;
use s3_wire::settings::{cors, lifecycle, notification, replication};

/// The [`Bucket::changed_at`] of the settings against which a change was authorized. If the bucket
/// has other settings at the commit, the change fails with `OperationAborted`, and must be
/// authorized again.
pub type DecidedAt = Option<LogPosition>;

/// Names and values of tags.
pub type Tags = Vec<(String, String)>;

/// A bucket and its settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Bucket {
    /// Wall clock at its creation, in milliseconds.
    pub created_ms: u64,
    /// Who may do what, and whose bucket it is.
    pub acl: Acl,
    /// The state of its versioning.
    pub versioning: Versioning,
    /// Its policy, which can allow and deny more than the ACL.
    pub policy: Option<Policy>,
    /// The public access block, which restricts what the ACL and the policy can grant to everyone.
    pub public_access: Option<PublicAccess>,
    /// Who owns new objects.
    pub ownership: Option<Ownership>,
    /// Whether new objects belong to the bucket's owner if `ownership` is `None`.
    pub owns_objects: bool,
    /// Whether the bucket is a fork, which began as a copy of another bucket's objects. The
    /// policies of users and roles alone give no access to a fork.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_fork: bool,
    /// Its tags.
    pub tags: Tags,
    /// The region that its creator has named.
    pub location: Option<String>,
    /// The object lock configuration. Once set, it cannot be removed, and versioning must stay
    /// enabled.
    pub lock: Option<BucketLock>,
    /// The CORS rules, for browser requests from other origins.
    pub cors: Vec<cors::Rule>,
    /// The lifecycle rules, which say when objects are deleted.
    pub lifecycle: Vec<lifecycle::Rule>,
    /// The `x-amz-transition-default-minimum-object-size` of these rules, if it is not the default.
    /// Without transitions it has no effect, but Terraform reads it back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transition_minimum: Option<String>,
    /// The encryption of new objects whose requests ask for none. The metadata's Raft state machine
    /// reads this field too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encryption: Option<BucketEncryption>,
    /// The kind of encryption that the bucket refuses for new objects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked_encryption: Option<encryption::Blocked>,
    /// The notification rules. The state machine reads which targets they name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notifications: Vec<notification::Rule>,
    /// The rules that replicate the bucket to other stores, called *sites*. The state machine reads
    /// them too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replication: Vec<replication::Rule>,
    /// What the bucket remembers about the sites that it is replicated to or from, such as the
    /// secrets by which its copies recognize it.
    #[serde(skip_serializing_if = "SiteLinks::is_empty")]
    pub sites: SiteLinks,
    /// The website configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub website: Option<Website>,
    /// The position in the metadata log at which the lifecycle rules were stored. If it is `None`,
    /// that position is `changed_at`.
    pub lifecycle_at: Option<LogPosition>,
    /// The position in the metadata log of the last change to these settings. `None` if the bucket
    /// is not stored yet.
    #[serde(skip)]
    pub changed_at: Option<LogPosition>,
}

/// A bucket in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedBucket {
    /// Its name.
    pub name: BucketName,
    /// See [`Bucket::created_ms`].
    pub created_ms: u64,
    /// See [`Bucket::location`].
    pub location: Option<String>,
}

/// A change of one setting of a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields of `Bucket` have the same names")]
pub enum Setting {
    Acl(Acl),
    Versioning(Versioning),
    Policy(Option<Policy>),
    PublicAccess(Option<PublicAccess>),
    Ownership(Option<Ownership>),
    Tags(Tags),
    Lock(BucketLock),
    Cors(Vec<cors::Rule>),
    Lifecycle(Vec<lifecycle::Rule>, Option<String>),
    Encryption(encryption::Configuration),
    Notifications(Vec<notification::Rule>),
    Website(Option<Website>),
    Replication(Vec<replication::Rule>),
    /// A change of the replication rules that the gateways make by themselves, to add the bucket to
    /// a rule that covers all buckets. Unlike `Replication`, it is not recorded as the owner's
    /// decision to keep or remove a rule.
    Sites(Vec<replication::Rule>, SiteLinks),
}

impl Bucket {
    /// Returns the scope in which requests for this bucket are authorized.
    pub fn scope(&self) -> Scope<'_> {
        Scope::Bucket(self.rules())
    }

    /// Returns the settings that decide about access.
    pub fn rules(&self) -> BucketRules<'_> {
        BucketRules {
            acl: &self.acl,
            policy: self.policy.as_ref(),
            public_access: self.public_access.unwrap_or_default(),
            ownership: self.ownership,
            versioning: self.versioning,
            encryption: self.encryption.as_ref(),
            is_fork: self.is_fork,
        }
    }

    /// Changes a setting.
    pub fn set(&mut self, setting: Setting) {
        self.lifecycle_at = self.lifecycle_at.or(self.changed_at);
        match setting {
            Setting::Acl(acl) => self.acl = acl,
            Setting::Versioning(versioning) => self.versioning = versioning,
            Setting::Policy(policy) => self.policy = policy,
            Setting::PublicAccess(block) => self.public_access = block,
            Setting::Ownership(ownership) => self.ownership = ownership,
            Setting::Tags(tags) => self.tags = tags,
            Setting::Lock(lock) => self.lock = Some(lock),
            Setting::Encryption(settings) => {
                self.encryption = settings.default;
                self.blocked_encryption = settings.blocked;
            }
            Setting::Notifications(rules) => self.notifications = rules,
            Setting::Replication(rules) => self.replication = rules,
            Setting::Sites(rules, links) => {
                self.replication = rules;
                self.sites = links;
            }
            Setting::Website(site) => self.website = site,
            Setting::Cors(rules) => self.cors = rules,
            Setting::Lifecycle(rules, minimum) => {
                self.lifecycle = rules;
                self.transition_minimum = minimum;
                self.lifecycle_at = None;
            }
        }
    }
}

/// Properties of an object that the client chooses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attributes {
    /// Headers that readers get back: lowercase name and value. Each character of a value stands
    /// for one byte.
    pub headers: Vec<(String, String)>,
    /// Its tags.
    pub tags: Tags,
    /// Who may do what, and whose object it is.
    pub acl: Acl,
    /// Its protection against deletion.
    pub lock: ObjectLock,
    /// Identifies the request that wrote the object. SDKs send the same id with each attempt. For a
    /// multipart upload, this field holds the secret part of the upload id instead.
    pub request: Option<String>,
    /// The state of the bucket's settings against which the write was authorized.
    pub decided_at: DecidedAt,
    /// The original in another store, if an import has written the object. An upload gets this mark
    /// when it is completed.
    #[serde(skip)]
    pub source: Option<SourceMark>,
    /// The time that a new version had in the source of an import, in milliseconds.
    #[serde(skip)]
    pub original_ms: Option<u64>,
    /// The encryption that a new object or upload gets. It is not stored in this form, but as an
    /// `Envelope` with a salt and the name of the wrapping key.
    #[serde(skip)]
    pub encryption: Option<Encryption>,
    /// Whether a new object comes from a browser's POST form. This only affects the name of its
    /// notification event.
    #[serde(skip)]
    pub is_from_form: bool,
    /// The version number and the time that a new version keeps, if another site has replicated it
    /// to this one.
    #[serde(skip)]
    pub replica: Option<Box<Replica>>,
}

/// A change of an existing version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Attribute {
    /// Replaces the ACL.
    Acl(Acl),
    /// Replaces the tags.
    Tags(Tags),
    /// Replaces the retention, if the current one allows it.
    Retention {
        /// The new retention. `None` removes the retention.
        retention: Option<Retention>,
        /// Whether the caller can remove a retention in the mode `GOVERNANCE`, and wants to.
        bypass: bool,
    },
    /// Adds or removes a legal hold.
    LegalHold(bool),
    /// Sets the id of the source mark, together with a change that the import makes.
    Source(String, Option<Box<Attribute>>),
}

impl Attributes {
    /// Returns the storage class that the client has named. It has no effect on the data.
    pub fn storage_class(&self) -> &str {
        let stored = self.headers.iter().find(|(name, _)| name == STORAGE_CLASS);
        stored.map_or("STANDARD", |(_, class)| class)
    }

    /// Changes an attribute, if the lock allows it.
    pub fn set(&mut self, attribute: Attribute, now_ms: u64) -> Result<()> {
        if let Some(source) = &mut self.source {
            // A change of the ACL does not flag the copy as changed. The flag keeps an import from
            // overwriting a client's change, and an import never writes ACLs.
            source.is_changed |= !matches!(attribute, Attribute::Acl(_));
        }
        match attribute {
            Attribute::Source(id, change) => {
                change.map_or(Ok(()), |change| self.set(*change, now_ms))?;
                self.source = Some(SourceMark::new(id));
            }
            Attribute::Acl(acl) => self.acl = acl,
            Attribute::Tags(tags) => self.tags = tags,
            Attribute::Retention { retention, bypass } => {
                self.lock.allow_retention(retention, now_ms, bypass)?;
                self.lock.retention = retention;
            }
            Attribute::LegalHold(is_held) => self.lock.legal_hold = Some(is_held),
        }
        Ok(())
    }
}

/// A part of a complete object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectPart {
    /// Length in bytes.
    pub size: u64,
    /// Its checksum, if the client has sent one.
    pub checksum: Option<StoredChecksum>,
}

/// A version of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Object {
    /// Its id.
    pub version: VersionId,
    /// The number that sorts the versions of a key, including one with the id `null`. Later
    /// versions have higher numbers. It can differ from the version's position in the metadata log,
    /// which is in `origin`.
    pub number: u64,
    /// Whether the version was written here or by another site, and when this store has committed
    /// it.
    pub origin: Origin,
    /// Length in bytes.
    pub size: u64,
    /// ETag, without quotes.
    pub etag: String,
    /// Its checksum, if the client has sent one.
    pub checksum: Option<StoredChecksum>,
    /// Wall clock when it was written, in milliseconds.
    pub modified_ms: u64,
    /// The properties that the client has chosen.
    pub attributes: Attributes,
}

/// The bytes of an object. An error ends the body early.
pub type Body = BoxStream<'static, std::result::Result<Bytes, String>>;

/// The digests of a body that has arrived.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// ETag, without quotes.
    pub etag: String,
    /// Its checksum, if the client has sent one.
    pub checksum: Option<StoredChecksum>,
}

impl Summary {
    /// Returns the summary to store for a body with this encryption. With SSE-C, the ETag is masked
    /// with the client's key, because a plain MD5 would identify the content.
    pub fn under(self, encryption: Option<&Encryption>) -> Self {
        match encryption {
            Some(Encryption::Client(key)) => Self {
                etag: key.hide_etag(&self.etag),
                ..self
            },
            _ => self,
        }
    }
}

impl From<&Object> for Stored {
    fn from(object: &Object) -> Self {
        Self {
            version: object.version,
            size: object.size,
            modified_ms: object.modified_ms,
            etag: object.etag.clone(),
            checksum: object.checksum.clone(),
        }
    }
}

/// A body that is sent by a client.
pub struct Incoming {
    /// Its length, if the client has announced it.
    pub length: Option<u64>,
    /// Its bytes. The stream fails if they do not match their checksums.
    pub bytes: Body,
    /// Its SHA-256, if that is computed for a signature.
    pub hash: Option<objects::BodyHash>,
    /// Returns the summary. Call it after the end of `bytes`.
    pub summary: Box<dyn FnOnce() -> Summary + Send>,
}

/// A new version that was stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// Its id.
    pub version: VersionId,
    /// Length in bytes.
    pub size: u64,
    /// Wall clock when it was written, in milliseconds.
    pub modified_ms: u64,
    /// ETag, without quotes.
    pub etag: String,
    /// Its checksum, if the client has sent one.
    pub checksum: Option<StoredChecksum>,
}

/// An entry of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// A version of an object.
    Object {
        /// The key.
        key: Vec<u8>,
        /// The version.
        object: Box<Object>,
        /// `true` for the newest version.
        is_latest: bool,
    },
    /// A delete marker.
    Marker {
        /// The key.
        key: Vec<u8>,
        /// The id of the marker.
        version: VersionId,
        /// See [`Object::number`].
        number: u64,
        /// See [`Object::origin`].
        origin: Origin,
        /// Wall clock of the delete, in milliseconds.
        modified_ms: u64,
        /// The user who deleted the object.
        owner: String,
        /// The original in another store, if an import has written the marker.
        source: Option<SourceMark>,
        /// `true` for the newest version.
        is_latest: bool,
    },
    /// An upload.
    Upload {
        /// The key.
        key: Vec<u8>,
        /// The upload.
        upload: Box<Upload>,
    },
    /// A group of keys with a common prefix up to the delimiter.
    CommonPrefix(Vec<u8>),
}

impl Entry {
    /// Returns the key or the common prefix. Lists are sorted by this name.
    pub fn name(&self) -> &[u8] {
        match self {
            Self::Object { key, .. }
            | Self::Marker { key, .. }
            | Self::Upload { key, .. }
            | Self::CommonPrefix(key) => key,
        }
    }

    /// Returns the entry's *place*, which sorts it among the entries with the same key. Versions
    /// are listed in descending order of their places, and uploads in ascending order.
    pub fn place(&self) -> Option<LogPosition> {
        match self {
            Self::Object { object, .. } => Some(LogPosition(object.number)),
            Self::Marker { number, .. } => Some(LogPosition(*number)),
            Self::Upload { upload, .. } => upload_place(&upload.id),
            Self::CommonPrefix(_) => None,
        }
    }
}

/// Returns the text for a place in a list. The id of an upload contains it.
pub fn place_text(place: LogPosition) -> String {
    VersionId::Number(place.0).to_string()
}

/// The reverse of [`place_text`].
pub fn parse_place(text: &str) -> Option<LogPosition> {
    match text.parse() {
        Ok(VersionId::Number(place)) => Some(LogPosition(place)),
        _ => None,
    }
}

/// Returns the place of an upload in a list, from its id. An id has the form `uPLACE-SECRET`, in
/// which the `u` and `-SECRET` are optional.
pub fn upload_place(id: &str) -> Option<LogPosition> {
    let id = id.strip_prefix('u').unwrap_or(id);
    parse_place(id.split_once('-').map_or(id, |(place, _)| place))
}

/// A page of a list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The entries, in order.
    pub entries: Vec<Entry>,
    /// Whether there are more.
    pub more: bool,
}

/// A multipart upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upload {
    /// Its id.
    pub id: String,
    /// Wall clock when it began, in milliseconds.
    pub begun_ms: u64,
    /// The user who began it.
    pub initiator: String,
    /// The checksum algorithm of its parts and of the object, and whether the object's checksum is
    /// computed from the checksums of the parts (a composite).
    pub checksum: Option<(Algorithm, bool)>,
    /// The attributes of the future object.
    pub attributes: Attributes,
    /// The encryption parameters of the future object, if it is encrypted. They lack the object's
    /// length, which is not known yet.
    pub envelope: Option<Envelope>,
}

/// A part of an upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// Its number, from 1.
    pub number: u16,
    /// Length in bytes.
    pub size: u64,
    /// ETag, without quotes.
    pub etag: String,
    /// Its checksum, if the client has sent one.
    pub checksum: Option<StoredChecksum>,
    /// Wall clock when it was written, in milliseconds.
    pub modified_ms: u64,
}

/// An upload to complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Completion {
    /// The object.
    pub name: ObjectName,
    /// The id of the upload.
    pub id: String,
    /// The numbers and ETags of the parts that the object consists of, in order. If one was
    /// replaced in the meantime, the upload is not completed.
    pub parts: Vec<(u16, String)>,
    /// Its ETag and its checksum.
    pub summary: Summary,
    /// The original in another store, if an import writes the object.
    pub source: Option<SourceMark>,
    /// See [`Attributes::original_ms`].
    pub original_ms: Option<u64>,
    /// The attributes of the object, if another site replicates it. They replace those from the
    /// start of the upload.
    pub replica: Option<Box<Attributes>>,
    /// The object is written only if this holds.
    pub when: Precondition,
    /// The state of the bucket's settings against which the completion was authorized.
    pub decided_at: DecidedAt,
}

/// The attributes of new delete markers.
#[derive(Clone, Debug, Default)]
pub struct NewMarker {
    /// The user who deletes the objects.
    pub owner: String,
    /// The original in another store, if an import writes the markers.
    pub source: Option<SourceMark>,
    /// See [`Attributes::original_ms`].
    pub original_ms: Option<u64>,
}

/// The state of a key before a change.
pub struct Replaced {
    /// The key.
    pub key: ObjectKey,
    /// Whether the key had an object.
    pub existed: bool,
    /// The id of that object's stored content, and its size. `None` unless the bucket has a
    /// history, which keeps replaced objects.
    pub body: Option<(domain::LogPosition, u64)>,
    /// The attributes of that object, if a history keeps it.
    pub attributes: Option<Attributes>,
    /// The encryption parameters of that object, if it is encrypted.
    pub envelope: Option<Envelope>,
}
