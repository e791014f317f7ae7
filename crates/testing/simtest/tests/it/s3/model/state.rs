//! The contents of a store, as the model knows them and as they are observed.

use std::collections::BTreeMap;

use domain::record::ObjectName;
use domain::usage::Quota;
use domain::{BucketName, ObjectKey};
use iam::access::lock::{Mode, Retention};
use s3::model::{self, Entry, ListRequest, Listed, VersionId, Versioning};
use s3::store::Store;
use s3_wire::error::{Code, Result, S3Error};

pub const BUCKETS: [&str; 2] = ["one", "two"];
pub const KEYS: [&str; 2] = ["a", "b"];

/// Stands for the id of what a step has just created, and for the end of a default retention.
pub const NEW: u64 = 0;

pub type Name = &'static str;
pub type State = BTreeMap<Name, Bucket>;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Bucket {
    pub owner: String,
    /// Whether a policy gives the other user all permissions on the objects.
    pub is_shared: bool,
    pub ignores_public_acls: bool,
    pub versioning: Versioning,
    pub has_lock: bool,
    /// Whether it has a default encryption.
    pub is_encrypted: bool,
    /// Whether it blocks SSE-C, which must not affect any other write.
    pub blocks_client_keys: bool,
    /// The mode of the default retention, which lasts one day.
    pub default: Option<Mode>,
    pub quota: Quota,
    /// The versions of each key that has any, newest first.
    pub keys: BTreeMap<Name, Vec<Version>>,
    pub uploads: BTreeMap<u64, Upload>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Version {
    /// The position in the Raft log of the command that created this version.
    pub at: u64,
    pub has_id: bool,
    /// The size in bytes, or `None` for a delete marker.
    pub size: Option<u64>,
    pub retention: Option<Retention>,
    pub is_held: bool,
    pub is_encrypted: bool,
    pub tag: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Upload {
    /// The upload id. Empty for an upload that the current step has created.
    pub id: String,
    pub initiator: String,
    pub key: Name,
    pub is_encrypted: bool,
    pub parts: BTreeMap<u16, Part>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Part {
    /// The time of the part's commit, which distinguishes it from a part that it has replaced.
    pub at: u64,
    pub size: u64,
    pub etag: String,
}

/// Something that has bytes: a version by its position, or a part by its upload and number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    Version(u64),
    Part(u64, u16),
}

pub type Contents = BTreeMap<Owner, Vec<u8>>;

impl Version {
    pub fn id(&self) -> VersionId {
        if self.has_id {
            VersionId::Number(self.at)
        } else {
            VersionId::Null
        }
    }
}

impl Bucket {
    /// Returns the current version of a key, unless that is a delete marker.
    pub fn current(&self, key: Name) -> Option<&Version> {
        self.keys
            .get(key)?
            .first()
            .filter(|version| version.size.is_some())
    }

    /// Returns the bytes of all versions and parts, and the number of versions that have bytes.
    pub fn usage(&self) -> [u64; 2] {
        let sizes: Vec<u64> = self
            .versions()
            .filter_map(|(_, version)| version.size)
            .collect();
        let parts = self
            .uploads
            .values()
            .flat_map(|upload| upload.parts.values());
        let bytes = parts.map(|part| &part.size).chain(&sizes).sum();
        [bytes, sizes.len() as u64]
    }

    /// Returns all versions with their keys.
    pub fn versions(&self) -> impl Iterator<Item = (Name, &Version)> {
        let keys = self.keys.iter();
        keys.flat_map(|(key, versions)| versions.iter().map(move |version| (*key, version)))
    }
}

pub fn object_name(bucket: Name, key: Name) -> ObjectName {
    ObjectName {
        bucket: BucketName::parse(bucket).unwrap(),
        key: ObjectKey::parse(key.as_bytes()).unwrap(),
    }
}

/// Reads everything but the bytes.
pub async fn observe(store: &Store) -> Result<State> {
    let mut state = State::new();
    for name in BUCKETS {
        match store.bucket(&BucketName::parse(name).unwrap()).await {
            Ok(found) => drop(state.insert(name, observe_bucket(store, name, &found).await?)),
            Err(error) if error.code == Code::NoSuchBucket => {}
            Err(error) => return Err(error),
        }
    }
    Ok(state)
}

async fn observe_bucket(store: &Store, name: Name, found: &model::Bucket) -> Result<Bucket> {
    let mut bucket = Bucket {
        owner: found.acl.owner.clone(),
        is_shared: found.policy.is_some(),
        ignores_public_acls: found.public_access.is_some_and(|block| block.ignore_acls),
        versioning: found.versioning,
        has_lock: found.lock.is_some(),
        is_encrypted: found.encryption.is_some(),
        blocks_client_keys: found.blocked_encryption.is_some(),
        default: found.lock.and_then(|lock| Some(lock.default?.mode)),
        ..Bucket::default()
    };
    for what in [Listed::Versions, Listed::Uploads] {
        let everything = ListRequest {
            what,
            prefix: Vec::new(),
            delimiter: Vec::new(),
            after: Vec::new(),
            after_place: None,
            limit: 1000,
        };
        let listed = BucketName::parse(name).unwrap();
        for entry in store.browse(&listed, &everything).await?.entries {
            let key = KEYS.into_iter().find(|key| key.as_bytes() == entry.name());
            let (key, at) = (key.unwrap(), entry.place().unwrap().0);
            if let Entry::Upload { upload, .. } = entry {
                let parts = store.parts(&object_name(name, key), &upload.id).await?;
                let parts = parts.into_iter().map(part).collect();
                bucket.uploads.insert(
                    at,
                    Upload {
                        is_encrypted: upload.envelope.is_some(),
                        id: upload.id,
                        initiator: upload.initiator,
                        key,
                        parts,
                    },
                );
            } else {
                let mut version = version(at, entry);
                let (_, found) = store
                    .find(&object_name(name, key), Some(version.id()))
                    .await?;
                if let s3::store::ObjectLookup::Object(found) = found {
                    version.is_encrypted = found.content.envelope().is_some();
                }
                bucket.keys.entry(key).or_default().push(version);
            }
        }
    }

    let all = store.usage_of(&bucket.owner, name, name).await?;
    let usage = all.iter().find(|usage| usage.bucket == name);
    let Some(usage) = usage.filter(|usage| [usage.bytes, usage.objects] == bucket.usage()) else {
        let message = format!(
            "the usage is {usage:?}, and the lists have {:?}",
            bucket.usage()
        );
        return Err(S3Error::new(Code::InternalError, message));
    };
    bucket.quota = usage.quota.into();
    Ok(bucket)
}

fn part(part: model::Part) -> (u16, Part) {
    let (at, size, etag) = (part.modified_ms, part.size, part.etag);
    (part.number, Part { at, size, etag })
}

fn version(at: u64, entry: Entry) -> Version {
    match entry {
        Entry::Object { object, .. } => Version {
            at,
            has_id: object.version != VersionId::Null,
            size: Some(object.size),
            retention: object.attributes.lock.retention,
            is_encrypted: false,
            is_held: object.attributes.lock.legal_hold == Some(true),
            tag: object
                .attributes
                .tags
                .first()
                .map(|(_, value)| value.clone()),
        },
        Entry::Marker { version, .. } => Version {
            at,
            has_id: version != VersionId::Null,
            ..Version::default()
        },
        other => panic!("not a version: {other:?}"),
    }
}

/// Replaces what the model cannot predict by [`NEW`]: the ids of everything that `before` lacks,
/// and the end of a new version's retention if it is in `default_ends`. Also returns what has new
/// bytes.
pub fn mask_new(
    observed: &State,
    before: &State,
    default_ends: std::ops::Range<u64>,
) -> (State, Option<Owner>) {
    let (mut masked, mut created, none) = (observed.clone(), None, Bucket::default());
    for (name, bucket) in &mut masked {
        let old = before.get(name).unwrap_or(&none);
        for version in bucket.keys.values_mut().flatten() {
            if old.versions().any(|(_, known)| known.at == version.at) {
                continue;
            }
            created = version.size.and(Some(Owner::Version(version.at)));
            version.at = NEW;
            let retention = version.retention.as_mut();
            if let Some(retention) =
                retention.filter(|retention| default_ends.contains(&retention.until_ms))
            {
                retention.until_ms = NEW;
            }
        }

        for (id, mut upload) in std::mem::take(&mut bucket.uploads) {
            let Some(old) = old.uploads.get(&id) else {
                upload.id.clear();
                bucket.uploads.insert(NEW, upload);
                continue;
            };
            for (number, part) in &mut upload.parts {
                if old.parts.get(number) != Some(part) {
                    created = Some(Owner::Part(id, *number));
                    (part.at, part.etag) = (NEW, String::new());
                }
            }
            bucket.uploads.insert(id, upload);
        }
    }
    (masked, created)
}
