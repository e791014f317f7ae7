//! Lists and reads the objects of a restore point without a store, for `kvfs backup ls` and `get`.
//!
//! A restore point contains the complete metadata of the store. A [`Catalog`] unpacks that into
//! temporary tables, and reads them with the same queries as a running store.
//!
//! **Cost:** the backup keeps its chunks in files called *packs*. Opening a catalog reads the index
//! of each pack and all of the metadata, however few objects are wanted. After that, an object
//! costs only its own chunks. The tables are in a file, and lists are read in pages, so only the
//! index of the packs grows in memory.

mod compare;
mod content;

use std::sync::Arc;

use admin_api::AdminError;
use anyhow::{Result, bail};
use consensus::Snapshot;
use domain::config::ConfigRow;
use domain::record::ObjectName;
use domain::version::{Entry, ListRequest, Listed, VersionId, VersionRow};
use domain::{BucketName, ObjectKey};
use meta::query;
use recovery::CandidateTables;

pub use self::compare::{Change, Difference};
pub use self::content::UnreadableObject;
use crate::format::FileName;
use crate::packs::Packs;
use crate::repository::Repository;
use crate::restore::{ensure_packs_present, read_metadata, suggest_other_point};

/// Number of entries that one query of a listing returns. It equals the page size of S3.
const PAGE_ENTRIES: usize = 1000;

/// The buckets and objects of one restore point.
pub struct Catalog {
    tables: Snapshot,
    /// Removes the file of `tables` when it is dropped.
    _candidate: CandidateTables,
    packs: Arc<Packs>,
}

/// What a list contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListMode {
    /// The current version of each object.
    Objects,
    /// All versions and delete markers.
    Versions,
    /// The objects and the folders that are directly below the prefix.
    OneLevel,
}

/// An entry of a list.
#[derive(Debug)]
pub enum Item {
    /// An object, an old version, or a delete marker.
    Version(Version),
    /// A common prefix of keys, which ends with a slash.
    Folder(Vec<u8>),
}

/// A version of an object.
#[derive(Debug)]
pub struct Version {
    /// The key of the object.
    pub key: Vec<u8>,
    /// The version id, as S3 shows it.
    pub id: VersionId,
    /// Whether no later version existed at the time of the restore point.
    pub is_latest: bool,
    /// The version's size, ETag and time, and the id of its content.
    pub row: Box<VersionRow>,
}

impl Catalog {
    /// Reads the metadata of a restore point into the scratch directory of the repository.
    pub async fn open(repository: &Repository, point: FileName) -> Result<Self> {
        let mut packs = repository.packs().await?;
        // Replaying the metadata is the peak of the command's memory, and looks up few chunks.
        packs.index.release_memory();
        Self::with_packs(repository, point, Arc::new(packs)).await
    }

    /// Opens another restore point of the same backup, without reading the indexes again.
    pub async fn open_another(&self, repository: &Repository, point: FileName) -> Result<Self> {
        Self::with_packs(repository, point, self.packs.clone()).await
    }

    /// Returns the buckets in the order of their names, each with the time of its creation.
    pub fn buckets(&self) -> Result<Vec<(BucketName, u64)>> {
        let all = query::buckets(&self.tables, None, usize::MAX)?.into_iter();
        Ok(all.map(|(name, row)| (name, row.created_ms)).collect())
    }

    /// Fails unless the restore point has this bucket.
    pub fn ensure_bucket(&self, bucket: &BucketName) -> Result<()> {
        if query::bucket(&self.tables, bucket)?.is_none() {
            bail!(AdminError::NotFound(format!(
                "this restore point has no bucket {bucket}; choose another point with --at"
            )));
        }
        Ok(())
    }

    /// Lists the keys with a prefix in order. A bucket that does not exist has no keys.
    pub fn list<'a>(
        &'a self,
        bucket: &'a BucketName,
        prefix: &[u8],
        mode: ListMode,
    ) -> impl Iterator<Item = Result<Item>> + use<'a> {
        let (what, delimiter) = match mode {
            ListMode::Objects => (Listed::Current, ""),
            ListMode::Versions => (Listed::Versions, ""),
            ListMode::OneLevel => (Listed::Current, "/"),
        };
        let mut next = Some(ListRequest {
            what,
            prefix: prefix.into(),
            delimiter: delimiter.into(),
            after: Vec::new(),
            after_place: None,
            limit: PAGE_ENTRIES,
        });
        let pages = std::iter::from_fn(move || {
            let request = next.take()?;
            let page = match query::browse(&self.tables, bucket, &request) {
                Ok(page) => page,
                Err(error) => return Some(vec![Err(error.into())]),
            };
            let last = page.entries.last().filter(|_| page.more);
            next = last.map(|last| next_page_request(request, last));
            Some(page.entries.into_iter().filter_map(item).map(Ok).collect())
        });
        pages.flatten()
    }

    /// Lists the current objects with a prefix in order.
    pub fn objects<'a>(
        &'a self,
        bucket: &'a BucketName,
        prefix: &[u8],
    ) -> impl Iterator<Item = Result<Version>> + use<'a> {
        let items = self.list(bucket, prefix, ListMode::Objects);
        items.filter_map(|item| match item {
            Ok(Item::Version(version)) => Some(Ok(version)),
            Ok(Item::Folder(_)) => None,
            Err(error) => Some(Err(error)),
        })
    }

    /// Returns whether any current key begins with `name` and a slash.
    pub fn has_folder(&self, bucket: &BucketName, name: &[u8]) -> Result<bool> {
        let mut prefix = name.to_vec();
        prefix.push(b'/');
        let first = self.objects(bucket, &prefix).next();
        Ok(first.transpose()?.is_some())
    }

    /// Returns whether a current object has this key.
    pub fn has_object(&self, bucket: &BucketName, key: &[u8]) -> Result<bool> {
        let first = self.objects(bucket, key).next().transpose()?;
        Ok(first.is_some_and(|version| version.key == key))
    }

    /// Returns a version of an object, by default the current one. Fails for a delete marker.
    pub fn find(
        &self,
        bucket: &BucketName,
        key: &[u8],
        id: Option<VersionId>,
    ) -> Result<VersionRow> {
        self.ensure_bucket(bucket)?;
        let name = ObjectName {
            bucket: bucket.clone(),
            key: ObjectKey::parse(key)?,
        };
        let versions_hint = "`kvfs backup ls` lists its versions if you add --versions";
        let problem = match (query::version(&self.tables, &name, id)?, id) {
            (Some(found_version), _) if !found_version.row.info.is_marker => {
                return Ok(found_version.row);
            }
            (Some(_), _) => format!("this version of {name} is a delete marker; {versions_hint}"),
            (None, Some(id)) => {
                format!("{name} has no version {id} in this restore point; {versions_hint}")
            }
            (None, None) => format!(
                "this restore point has no object {name}; choose another point with --at, or add \
                 --recursive for a folder"
            ),
        };
        bail!(AdminError::NotFound(problem))
    }

    /// Returns the configuration of the store, which contains its encrypted KMS keys.
    pub fn config(&self) -> Result<Vec<(String, ConfigRow)>> {
        Ok(query::config(&self.tables)?)
    }

    /// Fails if the backup has become unreachable or was pruned since it was opened. Call this
    /// before you report an object as lost, because both cases make intact chunks look missing.
    pub async fn ensure_packs_present(&self) -> Result<()> {
        ensure_packs_present(&self.packs).await
    }

    async fn with_packs(
        repository: &Repository,
        point: FileName,
        packs: Arc<Packs>,
    ) -> Result<Self> {
        // Each catalog needs a directory of its own, even if two have the same restore point.
        let context = &repository.context;
        let scratch = context
            .scratch
            .join(format!("{:x}", context.entropy.u128()));
        match read_metadata(repository, &packs, point, &scratch).await {
            Ok(mut candidate) => Ok(Self {
                tables: candidate.tables()?,
                _candidate: candidate,
                packs,
            }),
            Err(error) => Err(suggest_other_point(repository, &packs, point, error).await),
        }
    }
}

/// Returns the request for the page that follows the entry `last`.
fn next_page_request(request: ListRequest, last: &Entry) -> ListRequest {
    let (after, after_place) = match last {
        Entry::Version { key, at, .. } => (key.clone(), Some(*at)),
        Entry::Upload { key, .. } | Entry::CommonPrefix(key) => (key.clone(), None),
    };
    ListRequest {
        after,
        after_place,
        ..request
    }
}

fn item(entry: Entry) -> Option<Item> {
    match entry {
        Entry::Version {
            key,
            at,
            row,
            is_latest,
        } => Some(Item::Version(Version {
            key,
            id: row.id(at),
            is_latest,
            row,
        })),
        Entry::CommonPrefix(prefix) => Some(Item::Folder(prefix)),
        Entry::Upload { .. } => None,
    }
}
