//! Converts between the rows of the metadata and the values of S3.
//!
//! Settings of buckets are stored as JSON, so that later releases can add fields. Object versions
//! are stored in a compact binary form, because lists contain many of them. The fields of such a
//! binary record are fixed, so a new field goes into a further record, which is appended to the old
//! one.
//!
//! The gateways encode and decode these attributes. The Raft state machine, which applies changes
//! to the metadata, has separate fields for what it must enforce itself, such as the object lock.

use api::reads::FoundBucket;
use domain::codec;
use domain::record::ObjectRow;
use domain::version::{Entry as FoundEntry, Listing, Lock, PartRef, PartRow, VersionRow};
use domain::{BucketName, LogPosition};
use iam::ADMIN;
use iam::access::acl::Acl;
use iam::access::lock::{Mode, ObjectLock, Retention};
use s3_wire::attributes::SourceMark;
use s3_wire::checksum::Algorithm;
use s3_wire::error::{Code, Result, S3Error};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use crate::model::{
    Attributes, Bucket, Entry, NewMarker, Object, ObjectPart, Page, Part, StoredChecksum, Tags,
    Upload, place_text,
};

/// The media type of objects whose client has named none.
const UNKNOWN_TYPE: &str = "binary/octet-stream";

/// The attributes of a version, without its headers.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct StoredAttributes {
    acl: Acl,
    tags: Tags,
    lock: ObjectLock,
    checksum: Option<StoredChecksum>,
    /// The text of [`Attributes::request`], optionally followed by a second line with the *source
    /// mark*. That mark names the version in another store that an import has copied. Its line is
    /// `=` and the mark's id, or `!` and the id if a client has changed the version since.
    ///
    /// The first line comes from a header, so it cannot contain a line break.
    request: Option<String>,
    /// The multipart upload that has written the version.
    pub upload: Option<LogPosition>,
}

impl StoredAttributes {
    pub fn new(
        attributes: &Attributes,
        checksum: Option<StoredChecksum>,
        upload: Option<LogPosition>,
    ) -> Self {
        Self {
            acl: attributes.acl.clone(),
            tags: attributes.tags.clone(),
            lock: attributes.lock,
            checksum,
            request: match &attributes.source {
                None => attributes.request.clone(),
                Some(SourceMark { id, is_changed }) => {
                    let request = attributes.request.as_deref().unwrap_or_default();
                    let state = if *is_changed { '!' } else { '=' };
                    Some(format!("{request}\n{state}{id}"))
                }
            },
            upload,
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }

    fn request_and_source(&self) -> (Option<String>, Option<SourceMark>) {
        let Some((request, mark)) = self
            .request
            .as_ref()
            .and_then(|request| request.split_once('\n'))
        else {
            return (self.request.clone(), None);
        };
        let source = mark.split_at_checked(1).map(|(state, id)| SourceMark {
            id: id.into(),
            is_changed: state != "=",
        });
        ((!request.is_empty()).then(|| request.into()), source)
    }

    /// Returns the retention that replication sends to other sites with this version. It does not
    /// include the bucket's default retention, which the state machine applies only to its own lock
    /// field of the version.
    pub fn shared_retention(&self) -> Option<Retention> {
        let is_set = |retention: &Retention| retention.until_ms > Retention::NONE.until_ms;
        self.lock.retention.filter(is_set)
    }

    /// Decodes the attributes of a version. A version that was written through the native (non-S3)
    /// API has none, and gets the defaults.
    pub fn of(row: &VersionRow) -> Result<Self> {
        decode(row.info.gateway_attributes())
    }
}

/// Decodes a value that a gateway has stored in a row. Empty bytes give the default value.
fn decode<T: DeserializeOwned + Default>(bytes: &[u8]) -> Result<T> {
    if bytes.is_empty() {
        return Ok(T::default());
    }
    codec::decode(bytes).map_err(|error| damaged(&error))
}

fn damaged(error: &dyn std::fmt::Display) -> S3Error {
    tracing::error!(%error,
        "the stored attributes of an object cannot be read, so the request fails");
    S3Error::new(
        Code::InternalError,
        format!("Its stored attributes cannot be read: {error}."),
    )
}

/// Decodes the settings of a bucket.
pub(super) fn bucket(found: &FoundBucket) -> Result<Bucket> {
    let attributes = found.attributes.as_deref().unwrap_or_default();
    let mut stored = Bucket::default();
    if !attributes.is_empty() {
        stored = serde_json::from_slice(attributes).map_err(|error| damaged(&error))?;
    }
    // The native API stores no owner.
    if stored.acl.owner.is_empty() {
        stored.acl = Acl::private(ADMIN);
        stored.owns_objects = true;
    }
    Ok(Bucket {
        created_ms: found.row.created_ms,
        versioning: found.info.versioning,
        changed_at: Some(found.info.changed_at),
        ..stored
    })
}

/// The few settings that a pass over all buckets needs. Policies are left out, because any user
/// could otherwise slow down each pass with large policies.
#[derive(Deserialize)]
pub(super) struct Outline {
    #[serde(default)]
    pub acl: Acl,
    #[serde(default)]
    pub lifecycle: Vec<IgnoredAny>,
    pub location: Option<String>,
}

impl Outline {
    /// Returns the outline of a bucket. A bucket with invalid settings is attributed to [`ADMIN`],
    /// so that it cannot break the bucket lists of other users.
    pub fn of(found: &FoundBucket) -> Self {
        let attributes = found.attributes.as_deref().unwrap_or_default();
        let stored = serde_json::from_slice::<Self>(attributes).ok();
        stored
            .filter(|stored| !stored.acl.owner.is_empty())
            .unwrap_or_else(|| Self {
                acl: Acl::private(ADMIN),
                lifecycle: Vec::new(),
                location: None,
            })
    }
}

/// Encodes the settings of a bucket.
pub(super) fn encode_bucket(bucket: &Bucket) -> Result<Vec<u8>> {
    serde_json::to_vec(bucket).map_err(|error| damaged(&error))
}

/// Returns what the state machine has to know about a lock.
pub(super) fn lock(lock: &ObjectLock) -> Lock {
    Lock {
        until_ms: lock.retention.map_or(0, |retention| retention.until_ms),
        until_ticks: 0,
        can_bypass: lock
            .retention
            .is_some_and(|retention| retention.mode == Mode::Governance),
        is_held: lock.legal_hold == Some(true),
    }
}

/// Returns the retention in the state machine's copy of a lock. Only that copy includes the
/// bucket's default retention.
fn retention(lock: &Lock) -> Option<Retention> {
    let mode = if lock.can_bypass {
        Mode::Governance
    } else {
        Mode::Compliance
    };
    let until_ms = lock.until_ms;
    (until_ms > Retention::NONE.until_ms).then_some(Retention { mode, until_ms })
}

/// Splits headers into the media type, which is stored in a field of its own, and all other
/// headers.
pub(super) fn divide(headers: &[(String, String)]) -> (String, Vec<(String, String)>) {
    let is_type = |(name, _): &&(String, String)| name == "content-type";
    let media = headers.iter().find(is_type);
    let media = media.map_or(UNKNOWN_TYPE, |(_, value)| value);
    let others = headers.iter().filter(|header| !is_type(header));
    (media.to_string(), others.cloned().collect())
}

/// Decodes the row of the version that was committed at the log position `at`.
pub(super) fn object(at: LogPosition, row: &VersionRow) -> Result<Object> {
    let stored = StoredAttributes::of(row)?;
    let (request, source) = stored.request_and_source();
    let ObjectRow {
        size,
        content_type,
        user_metadata,
        created_ms,
        ..
    } = &row.object;
    let mut headers = vec![("content-type".to_string(), content_type.clone())];
    headers.extend(user_metadata.iter().cloned());
    Ok(Object {
        version: row.id(at),
        number: at.0,
        origin: row.origin(at),
        size: *size,
        etag: shown_etag(&row.object.etag),
        checksum: stored.checksum,
        modified_ms: *created_ms,
        attributes: Attributes {
            headers,
            tags: stored.tags,
            acl: stored.acl,
            lock: ObjectLock {
                retention: retention(&row.info.lock),
                ..stored.lock
            },
            request,
            source,
            original_ms: None,
            decided_at: None,
            encryption: None,
            is_from_form: false,
            replica: None,
        },
    })
}

/// Decodes the attributes of a version, for a program that reads a backup of the metadata.
pub fn attributes_of(row: &VersionRow) -> Result<Attributes> {
    // The position only determines the ids of the version, which are dropped here.
    Ok(object(LogPosition(0), row)?.attributes)
}

/// The length of the ETag that the native (non-S3) API gives an object with one chunk.
const NATIVE: usize = 64;

/// Returns the ETag as S3 shows it. Clients assume that an ETag without a dash is the object's MD5,
/// which an ETag of the native API is not. So such an ETag gets a suffix with a dash.
pub(super) fn shown_etag(etag: &str) -> String {
    if etag.len() == NATIVE {
        format!("{etag}-1")
    } else {
        etag.to_string()
    }
}

/// The reverse of [`shown_etag`].
pub(super) fn stored_etag(etag: &str) -> String {
    match etag.strip_suffix("-1") {
        Some(native) if native.len() == NATIVE => native.to_string(),
        _ => etag.to_string(),
    }
}

/// The attributes of a multipart upload. If the upload is encrypted, a further record follows with
/// its envelope: the salt, and the name of the parent key.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct StoredUpload {
    pub initiator: String,
    pub checksum: Option<(Algorithm, bool)>,
    pub attributes: Attributes,
}

/// The prefix of the secret that makes an upload id unguessable. The prefix distinguishes the
/// secret from an SDK's request id, which is stored in the same field.
pub(super) const SECRET: &str = "-upload";

/// Returns the id of the upload at this log position. `attributes` can be those of the upload, or
/// of the version that its completion has created.
pub(super) fn id_of(at: LogPosition, attributes: &Attributes) -> String {
    let secret = attributes.request.as_deref().unwrap_or_default();
    match secret.strip_prefix(SECRET) {
        // Begin the id with a letter, because some XML parsers read an id that begins with digits
        // as a number.
        Some(rest) if rest.starts_with('-') => format!("u{}{rest}", place_text(at)),
        Some(_) => place_text(at) + secret,
        None => place_text(at),
    }
}

/// Decodes the row of an upload.
pub(super) fn upload(id: LogPosition, row: &domain::version::UploadRow) -> Result<Upload> {
    let (stored, envelope): (StoredUpload, _) = match &row.attributes[..] {
        [] => Default::default(),
        bytes => codec::decode_first(bytes).map_err(|error| damaged(&error))?,
    };
    Ok(Upload {
        envelope: decode(envelope)?,
        id: id_of(id, &stored.attributes),
        begun_ms: row.created_ms,
        initiator: stored.initiator,
        checksum: stored.checksum,
        attributes: stored.attributes,
    })
}

/// Encodes the checksum of a part.
pub(super) fn encode_checksum(checksum: &Option<StoredChecksum>) -> Vec<u8> {
    match checksum {
        None => Vec::new(),
        Some(_) => codec::encode(checksum),
    }
}

/// Returns a part of an upload.
pub(super) fn part((number, row): (u16, PartRow)) -> Result<Part> {
    Ok(Part {
        number,
        size: row.size,
        etag: row.etag,
        checksum: decode(&row.attributes)?,
        modified_ms: row.created_ms,
    })
}

/// Returns a part of an object. A checksum that cannot be read is left out.
pub(super) fn object_part(part: &PartRef) -> ObjectPart {
    ObjectPart {
        size: part.size,
        checksum: decode(&part.attributes).unwrap_or_default(),
    }
}

/// Returns a page of a list.
pub(super) fn page(listing: Listing) -> Result<Page> {
    let entry = |found| {
        Ok(match found {
            FoundEntry::CommonPrefix(group) => Entry::CommonPrefix(group),
            FoundEntry::Upload { key, id, row } => Entry::Upload {
                key,
                upload: Box::new(upload(id, &row)?),
            },
            FoundEntry::Version {
                key,
                at,
                row,
                is_latest,
            } if row.info.is_marker => Entry::Marker {
                key,
                version: row.id(at),
                number: at.0,
                origin: row.origin(at),
                modified_ms: row.object.created_ms,
                owner: StoredAttributes::of(&row)?.acl.owner,
                source: StoredAttributes::of(&row)?.request_and_source().1,
                is_latest,
            },
            FoundEntry::Version {
                key,
                at,
                row,
                is_latest,
            } => Entry::Object {
                key,
                object: Box::new(object(at, &row)?),
                is_latest,
            },
        })
    };
    Ok(Page {
        entries: listing
            .entries
            .into_iter()
            .map(entry)
            .collect::<Result<_>>()?,
        more: listing.more,
    })
}

/// Returns what is stored with a delete marker.
pub(super) fn of_marker(marker: NewMarker) -> Vec<u8> {
    let attributes = Attributes {
        acl: Acl {
            owner: marker.owner,
            grants: Vec::new(),
        },
        source: marker.source,
        ..Attributes::default()
    };
    StoredAttributes::new(&attributes, None, None).encode()
}

/// Returns what is stored with a delete marker that another site has replicated to this one.
pub(super) fn of_replica_marker(owner: &str, request: Option<String>, tags: Tags) -> Vec<u8> {
    let attributes = Attributes {
        tags,
        acl: Acl {
            owner: owner.into(),
            grants: Vec::new(),
        },
        request,
        ..Attributes::default()
    };
    StoredAttributes::new(&attributes, None, None).encode()
}

/// Returns the parameters with which the object service stores the content of an object in
/// `bucket`.
pub(super) fn body_request(bucket: &BucketName, length: Option<u64>) -> objects::BodyRequest {
    objects::BodyRequest {
        bucket: bucket.clone(),
        length,
        keep: domain::policy::Redundancy::AsConfigured,
        write_quorum: None,
        chunk_mode: None,
        hash: None,
        api: objects::Api::S3,
        encryption: None,
    }
}

#[cfg(test)]
mod tests {
    use domain::encryption::BucketEncryption;
    use meta::bucket_settings::{self, encryption_in, lock_in, owner_in, targets_in};

    use super::*;
    use iam::access::lock::{BucketLock, DefaultRetention};
    use s3_wire::settings::notification::Rule;

    fn with_all_settings(mode: Mode) -> Bucket {
        let retention = DefaultRetention {
            mode,
            days: 365,
            in_years: true,
        };
        Bucket {
            acl: Acl::private("alice"),
            lock: Some(BucketLock {
                default: Some(retention),
            }),
            encryption: Some(BucketEncryption::default()),
            notifications: vec![Rule {
                target: "thumbs".into(),
                ..Rule::default()
            }],
            ..Bucket::default()
        }
    }

    #[test]
    fn the_state_machine_reads_the_settings_that_gateways_store() {
        for (mode, expected) in [
            (Mode::Governance, bucket_settings::Mode::Governance),
            (Mode::Compliance, bucket_settings::Mode::Compliance),
        ] {
            let bucket = with_all_settings(mode);
            let stored = encode_bucket(&bucket).unwrap();
            let retention = lock_in(&stored).unwrap().default.unwrap();
            assert_eq!((retention.mode, retention.days), (expected, 365));
            assert_eq!(owner_in(&stored), "alice");
            assert_eq!(encryption_in(&stored), bucket.encryption);
            assert_eq!(targets_in(&stored), ["thumbs".to_string()].into());
        }
    }

    #[test]
    fn a_fork_inherits_no_permission_and_no_lock() {
        let source = Bucket {
            acl: Acl::canned("public-read", "alice", "alice").unwrap(),
            ..with_all_settings(Mode::Compliance)
        };
        let settings = meta::forks::private_settings(&encode_bucket(&source).unwrap());
        let expected = Bucket {
            acl: Acl::private("alice"),
            encryption: source.encryption,
            is_fork: true,
            owns_objects: true,
            ..Bucket::default()
        };
        assert_eq!(
            serde_json::from_slice::<Bucket>(&settings).unwrap(),
            expected
        );

        let private = || StoredAttributes {
            acl: Acl::private("alice"),
            tags: vec![("a".into(), "b".into())],
            upload: Some(LogPosition(7)),
            ..StoredAttributes::default()
        };
        for canned in [
            "public-read-write",
            "authenticated-read",
            "bucket-owner-read",
        ] {
            let mut stored = private();
            stored.acl = Acl::canned(canned, "bob", "alice").unwrap();
            stored.lock = ObjectLock {
                retention: Some(Retention {
                    mode: Mode::Compliance,
                    until_ms: 1 << 42,
                }),
                legal_hold: Some(true),
            };
            let forked = meta::forks::private_attributes(&stored.encode(), "alice");
            assert_eq!(forked, Ok(private().encode()), "{canned}");
        }
    }

    #[test]
    fn an_invalid_setting_hides_no_other_from_the_state_machine() {
        let fields = ["acl", "lock", "encryption", "notifications"];
        for invalid in fields {
            let mut document = serde_json::json!(with_all_settings(Mode::Compliance));
            document[invalid] = 7.into();
            let stored = document.to_string().into_bytes();
            let are_found = [
                owner_in(&stored) != ADMIN,
                lock_in(&stored).is_some(),
                encryption_in(&stored).is_some(),
                !targets_in(&stored).is_empty(),
            ];
            assert_eq!(are_found, fields.map(|field| field != invalid), "{invalid}");
        }
    }
}
