//! Reads versions in the form that other sites get, and stores the versions of other sites.
//!
//! A *site* is one of several stores that replicate buckets to each other, and a *replica* is a
//! version that another site has sent. Each version has a *number*, which sorts the versions of a
//! key alike at all sites.
//!
//! [`crate::replicas`] describes the protocol. A replica with content goes through [`Store::put`]
//! or [`Store::complete`], like the object of a client.

use api::Query;
use api::reads::NO_SETTINGS;
use domain::change::replica::{Replica, ReplicaChange};
use domain::change::{Change, SetVersion};
use domain::record::ObjectName;
use domain::version::number::VersionNumber;
use domain::version::{EXPIRY_MARK, Entry, Origin, VersionRow};
use domain::{BucketName, LogPosition, ObjectKey};
use iam::access::lock::{ObjectLock, Retention};
use s3_wire::error::{Code, Result};

use super::attributes::{self, StoredAttributes};
use super::{Reader, Store, refused};
use crate::model::{Bucket, DecidedAt, ListRequest, Listed, Tags, VersionId};
use crate::replicas::Version;

/// The prefix of a replica's sender mark. A replica has no client request id, so the field for that
/// id stores this prefix and the first characters of the sending site's id. Those characters are
/// enough to tell a few sites apart.
const SENDER_MARK_PREFIX: &str = "-site-";
const SENDER_ID_CHARS: usize = 8;

/// The id that stands for a site which has sent no id. No real site has an id this short.
const UNKNOWN_SITE: &str = "0";

/// The number of versions and delete markers that [`Store::newest_versions`] reads.
const ENTRIES_PER_READ: usize = 16;

/// A version or a delete marker of this store, as replication sees it.
pub struct LocalVersion {
    /// Its key.
    pub key: ObjectKey,
    /// The version's number and creation time, which are the same at all sites.
    pub replica: Replica,
    /// Whether the version was written here or has come from another site, and when.
    pub origin: Origin,
    /// Its description, or `None` for a delete marker.
    pub version: Option<Version>,
    /// The retention that protects the version at this site. For a replica, that can be this
    /// bucket's default, which `version` leaves out.
    pub retention: Option<Retention>,
    /// For a replica, the shortened id of the site that has written it, if that site has sent an
    /// id.
    pub sender: Option<String>,
    is_received_expiry: bool,
    row: VersionRow,
}

impl LocalVersion {
    fn new(key: ObjectKey, at: LogPosition, row: VersionRow, is_encrypted: bool) -> Result<Self> {
        let object = attributes::object(at, &row)?;
        let origin = object.origin;
        let replica = Replica {
            number: VersionNumber(at.0),
            has_id: row.info.has_id,
            created_ms: object.modified_ms,
            clocks: origin.clocks,
        };
        let mut lock = object.attributes.lock;
        if origin.is_replica {
            lock.retention = StoredAttributes::of(&row)?.shared_retention();
        }
        let is_sender_mark =
            |mark: &String| origin.is_replica && mark.starts_with(SENDER_MARK_PREFIX);
        let is_received_expiry = row.info.is_marker && object.attributes.tags == expiry_tags();
        let version = Version {
            replica,
            size: object.size,
            etag: object.etag,
            checksum: object.checksum,
            headers: object.attributes.headers,
            tags: object.attributes.tags,
            lock,
            is_encrypted,
            lifts_hold: false,
        };
        Ok(Self {
            key,
            replica,
            origin,
            version: (!row.info.is_marker).then_some(version),
            retention: object.attributes.lock.retention,
            sender: object.attributes.request.filter(is_sender_mark),
            is_received_expiry,
            row,
        })
    }

    /// Returns whether this is a delete marker that a lifecycle rule has written, either at this
    /// site or at one that has sent it as an expiry.
    pub fn is_expiry(&self) -> bool {
        self.row.is_expiry() || self.is_received_expiry
    }

    /// Returns the id of the site that has written a replica, as far as this site has stored it. A
    /// request that forwards the replica names that site, so that the next site knows it too.
    pub fn author(&self) -> Option<&str> {
        let mark = self.sender.as_deref();
        let id = mark.and_then(|mark| mark.strip_prefix(SENDER_MARK_PREFIX));
        let id = id.filter(|id| !id.is_empty()).unwrap_or(UNKNOWN_SITE);
        self.origin.is_replica.then_some(id)
    }

    /// Returns whether an id comes from [`Self::author`], which has only the start of a site's id.
    pub(crate) fn is_shortened_site_id(id: &str) -> bool {
        id.len() <= SENDER_ID_CHARS
    }

    /// Returns whether this is a replica that the site with this id has written.
    pub fn is_from(&self, site: &str) -> bool {
        self.sender == Some(Self::sender_mark_of(site))
    }

    /// Returns the text with which a replica remembers the site that has sent it.
    pub(crate) fn sender_mark_of(site: &str) -> String {
        let id = site.chars().filter(char::is_ascii_hexdigit);
        SENDER_MARK_PREFIX
            .chars()
            .chain(id.take(SENDER_ID_CHARS))
            .collect()
    }
}

impl Store {
    /// Returns a text that changes whenever a bucket may have lost versions without a delete: when
    /// the bucket is created again, or when its store is replaced, restored or recovered.
    pub async fn bucket_identity(&self, name: &BucketName, bucket: &Bucket) -> Result<String> {
        // Each recovery starts a new generation of the metadata. The gateway's cached view of the
        // cluster can lag behind that, so ask the coordinators.
        let keys = self.objects.keys_version().await.map_err(refused)?;
        let cluster_id = self.objects.view().cluster_id;
        Ok(format!(
            "{cluster_id:x}-{:x}-{:x}-{name}",
            keys.generation, bucket.created_ms
        ))
    }

    /// Returns a version with its content, if it exists.
    pub async fn local_version(
        &self,
        name: &ObjectName,
        id: VersionId,
    ) -> Result<Option<(LocalVersion, Reader)>> {
        let opened = self.objects.open_version(name, Some(id), Some(NO_SETTINGS));
        let Some(opened) = opened.await.map_err(refused)?.version else {
            return Ok(None);
        };
        let content = Reader(opened.reader);
        let is_encrypted = content.envelope().is_some();
        let local = LocalVersion::new(name.key.clone(), opened.at, opened.row, is_encrypted)?;
        Ok(Some((local, content)))
    }

    /// Returns a page of versions, and whether there are more. The versions do not say whether they
    /// are encrypted, because a list does not show that.
    pub async fn local_versions(
        &self,
        bucket: &BucketName,
        request: &ListRequest,
    ) -> Result<(Vec<LocalVersion>, bool)> {
        let query = Query::browse(bucket.clone(), request.clone());
        let page = self.query(query).await?;
        let mut versions = Vec::with_capacity(page.entries.len());
        for entry in page.entries {
            if let Entry::Version { key, at, row, .. } = entry {
                let key = ObjectKey::parse(&key).map_err(|_| Code::InternalError)?;
                versions.push(LocalVersion::new(key, at, *row, false)?);
            }
        }
        Ok((versions, page.more))
    }

    /// Returns the first few versions and delete markers of a key, newest first.
    pub async fn newest_versions(&self, name: &ObjectName) -> Result<Vec<LocalVersion>> {
        Ok(self.versions_below(name, None).await?.0)
    }

    /// Returns the next few versions and delete markers of a key whose numbers are less than
    /// `below`, newest first, and whether there may be more. `None` begins with the newest version.
    pub(crate) async fn versions_below(
        &self,
        name: &ObjectName,
        below: Option<VersionNumber>,
    ) -> Result<(Vec<LocalVersion>, bool)> {
        let key = name.key.as_bytes();
        let request = ListRequest {
            what: Listed::Versions,
            prefix: key.to_vec(),
            delimiter: Vec::new(),
            after: below.map_or_else(Vec::new, |_| key.to_vec()),
            after_place: below.map(VersionNumber::position),
            limit: ENTRIES_PER_READ,
        };
        let (mut versions, has_more) = self.local_versions(&name.bucket, &request).await?;
        let page_ends_at_key = versions.last().is_some_and(|last| last.key == name.key);
        versions.retain(|local| local.key == name.key);
        Ok((versions, has_more && page_ends_at_key))
    }

    /// Stores the delete marker of another site. It belongs to the owner of the bucket.
    pub(crate) async fn put_replica_marker(
        &self,
        name: &ObjectName,
        bucket: &Bucket,
        replica: Replica,
        sender: &str,
        is_expiry: bool,
    ) -> Result<()> {
        let change = Change::Replica(ReplicaChange::Marker {
            replica,
            name: name.clone(),
            settings: bucket.changed_at,
            attributes: attributes::of_replica_marker(
                &bucket.acl.owner,
                Some(LocalVersion::sender_mark_of(sender)),
                if is_expiry {
                    expiry_tags()
                } else {
                    Tags::new()
                },
            ),
        });
        self.objects.commit(change).await.map(drop).map_err(refused)
    }

    /// Gives a version the tags and the lock of `merged`, which combines this site's state with
    /// that of another site. `retention` is the retention to enforce at this site. Fails with
    /// `OperationAborted` if the version has changed since it was read as `local`.
    pub(crate) async fn store_merged(
        &self,
        name: &ObjectName,
        local: &LocalVersion,
        merged: Version,
        retention: Option<Retention>,
        decided_at: DecidedAt,
    ) -> Result<()> {
        let at = local.replica.number.position();
        let upload = StoredAttributes::of(&local.row)?.upload;
        let mut object = attributes::object(at, &local.row)?;
        object.attributes.tags = merged.tags;
        object.attributes.lock = merged.lock;
        // Mark an imported version as changed, just as if a client of this site had made the
        // change. Otherwise, a later import could undo it.
        if let Some(source) = &mut object.attributes.source {
            source.is_changed = true;
        }

        let stored = StoredAttributes::new(&object.attributes, object.checksum, upload);
        let change = Change::Replica(ReplicaChange::Merge {
            set: SetVersion {
                name: name.clone(),
                at,
                seen: local.row.info.changed_at,
                lock: attributes::lock(&ObjectLock {
                    retention,
                    ..merged.lock
                }),
                attributes: stored.encode(),
            },
            settings: decided_at,
            clocks: merged.replica.clocks,
        });
        self.objects.commit(change).await.map(drop).map_err(refused)
    }
}

/// Returns the tags that mark a replicated delete marker as an expiry. Delete markers have no other
/// tags, and no request shows them.
fn expiry_tags() -> Tags {
    vec![(EXPIRY_MARK.into(), String::new())]
}
