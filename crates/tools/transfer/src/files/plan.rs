//! Lists both sides of a copy, and decides what is copied and deleted.

use futures_util::future::BoxFuture;

use super::directory::{Directory, ancestors, is_file_name};
use super::store::Store;
use super::{Contents, Entry, blocking};
use crate::error::{Result, TransferError};

/// The source or the destination of a copy.
#[derive(Clone)]
pub enum Side {
    /// Files on this machine.
    Local(Directory),
    /// Objects in the store.
    Folder {
        /// The name of the bucket.
        bucket: String,
        /// Empty, or with a slash at its end.
        prefix: Vec<u8>,
    },
}

/// The work of a copy.
pub struct Plan {
    pub(super) store: Store,
    pub(super) source: Side,
    pub(super) destination: Side,
    pub(super) items: Vec<Item>,
    /// Surplus files in the place of a new directory, or below the place of a new file.
    pub(super) obstacles: Vec<Item>,
    /// The other entries that only the destination has.
    pub(super) surplus: Vec<Item>,
    /// Folder markers of the source that have no file or object at the destination.
    pub(super) markers: Vec<Item>,
    pub(super) skipped: u64,
    pub(super) problems: Vec<String>,
}

/// A file or an object to work on.
#[derive(Default)]
pub(super) struct Item {
    pub name: Vec<u8>,
    pub entry: Entry,
    /// The name at the destination, if it differs.
    pub renamed: Option<Vec<u8>>,
    /// The object at the destination.
    pub present: Option<Entry>,
}

impl Side {
    pub(super) fn show(&self, name: &[u8]) -> String {
        match self {
            Self::Local(directory) => directory.show(name),
            Self::Folder { bucket, .. } => {
                format!("{bucket}/{}", String::from_utf8_lossy(&self.key(name)))
            }
        }
    }

    pub(super) fn key(&self, name: &[u8]) -> Vec<u8> {
        match self {
            Self::Local(_) => name.into(),
            Self::Folder { prefix, .. } => [prefix, name].concat(),
        }
    }

    fn is_local(&self) -> bool {
        matches!(self, Self::Local(_))
    }

    async fn list(&self, store: &Store) -> Result<Contents> {
        match self.clone() {
            Self::Local(directory) => blocking(move || directory.list()).await,
            Self::Folder { bucket, prefix } => store.list(&bucket, &prefix).await,
        }
    }

    async fn entry(&self, store: &Store, name: &[u8]) -> Result<Entry> {
        match self {
            Self::Local(directory) => Ok(Entry {
                bytes: directory.open(name)?.metadata()?.len(),
                ..Entry::default()
            }),
            Self::Folder { bucket, .. } => store.entry(bucket, &self.key(name)).await,
        }
    }
}

impl Plan {
    /// Returns a plan without work.
    pub fn new(store: Store, source: Side, destination: Side) -> Self {
        Self {
            store,
            source,
            destination,
            items: Vec::new(),
            obstacles: Vec::new(),
            surplus: Vec::new(),
            markers: Vec::new(),
            skipped: 0,
            problems: Vec::new(),
        }
    }

    /// Plans to copy one file, which gets `new_name`.
    pub fn of_one(mut self, name: Vec<u8>, new_name: Vec<u8>) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            let entry = self.source.entry(&self.store, &name).await?;
            // A destination that cannot be read is written, which reports its own error.
            let present = self.destination.entry(&self.store, &new_name).await.ok();
            self.items.push(Item {
                name,
                entry,
                renamed: Some(new_name),
                present,
            });
            Ok(self)
        })
    }

    /// Plans to copy everything. With `deletes`, also to delete what only the destination has.
    pub fn of_all(mut self, deletes: bool) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            let (mut source, mut present) = tokio::try_join!(
                self.source.list(&self.store),
                self.list_destination(deletes)
            )?;
            self.skipped = source.skipped.len() as u64;
            self.problems = std::mem::take(&mut source.problems);
            source.entries.retain(|name, entry| self.admit(name, entry));
            if deletes && self.problems.is_empty() {
                self.plan_deletes(&source, &present)?;
            }
            let item = |(name, entry)| Item {
                present: present.entries.remove(&name),
                name,
                entry,
                renamed: None,
            };
            self.items = source.entries.into_iter().map(item).collect();
            Ok(self)
        })
    }

    /// Returns whether the source has nothing to copy or to report.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty() && self.problems.is_empty()
    }

    /// Returns whether the source has folder markers that only a move works on.
    pub fn has_markers(&self) -> bool {
        !self.markers.is_empty()
    }

    /// Returns the size of each file in the source.
    pub fn sizes(&self) -> impl Iterator<Item = u64> {
        self.items.iter().map(|it| it.entry.bytes)
    }

    /// Returns the size of each file that is to be deleted at the destination.
    pub fn surplus_sizes(&self) -> impl Iterator<Item = u64> {
        self.obstacles
            .iter()
            .chain(&self.surplus)
            .map(|it| it.entry.bytes)
    }

    async fn list_destination(&self, deletes: bool) -> Result<Contents> {
        if matches!(&self.destination, Side::Local(it) if !deletes || it.is_missing()) {
            return Ok(Contents::default());
        }
        match self.destination.list(&self.store).await {
            Err(error) if error.is_not_found() => Ok(Contents::default()),
            // Without the right to list, everything is copied.
            Err(error) if !deletes && error.is_one_of(&[client::ErrorCode::AccessDenied]) => {
                Ok(Contents::default())
            }
            listed => listed,
        }
    }

    /// Returns whether an entry of the source can be copied. Notes a problem if it has content.
    fn admit(&mut self, name: &[u8], entry: &Entry) -> bool {
        let is_valid = match &self.destination {
            Side::Local(_) => is_file_name(name),
            Side::Folder { prefix, .. } => !prefix.is_empty() || !name.is_empty(),
        };
        if !is_valid && is_folder_marker(name, entry) {
            self.markers.push(Item {
                name: name.into(),
                entry: entry.clone(),
                ..Item::default()
            });
        } else if !is_valid {
            let name = self.source.show(name);
            self.problems
                .push(format!("{name}: its key is not a valid file name"));
        }
        is_valid
    }

    fn plan_deletes(&mut self, source: &Contents, present: &Contents) -> Result<()> {
        // A typing error or a disk that is not mounted must not empty the destination.
        if source.entries.is_empty() && !present.entries.is_empty() {
            return Err(TransferError::Invalid(format!(
                "{} is empty, so nothing was deleted; to empty a folder, use `kvfs rm -r`",
                self.source.show(b"")
            )));
        }
        let has_below = |folder: &[u8]| {
            let next = source.entries.range(folder.to_vec()..).next();
            next.is_some_and(|it| it.0.starts_with(folder))
        };
        for (name, entry) in &present.entries {
            // The contents behind a link were not listed.
            let is_unknown = ancestors(name)
                .chain([&name[..]])
                .any(|it| source.skipped.contains(it));
            if source.entries.contains_key(name)
                || is_unknown
                || is_folder_marker(name, entry) && has_below(name)
            {
                continue;
            }
            let item = Item {
                name: name.clone(),
                entry: entry.clone(),
                ..Item::default()
            };
            let is_in_the_way = has_below(&[name, &b"/"[..]].concat())
                || ancestors(name).any(|it| source.entries.contains_key(it));
            if self.destination.is_local() && is_in_the_way {
                self.obstacles.push(item);
            } else {
                self.surplus.push(item);
            }
        }
        Ok(())
    }
}

fn is_folder_marker(name: &[u8], entry: &Entry) -> bool {
    entry.bytes == 0 && name.last().is_none_or(|it| *it == b'/')
}
