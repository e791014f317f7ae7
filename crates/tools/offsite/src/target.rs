//! A backup target, which is anything that can put, get, list and delete files.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin_api::AdminError;
use anyhow::{Context, Result};
use async_trait::async_trait;
use bootstrap::sizes::human;
use bytes::Bytes;
use platform::{Disk, disk, pages};

/// The error number `EIO`, which a bad sector causes. The standard library has no `ErrorKind` for
/// it.
const BAD_SECTOR_ERRNO: Option<i32> = Some(5);

/// Files with paths of the form `FOLDER/NAME`.
#[async_trait]
pub trait BackupTarget: Send + Sync {
    /// Stores a file durably, whole or not at all. If space is lacking, the error contains a
    /// [`TargetFull`].
    async fn put(&self, path: &str, bytes: Bytes) -> Result<()>;
    /// Reads a range of a file. The range must not be empty. Returns `None` if the file is missing,
    /// too short or unreadable. An error that may concern only this file contains an
    /// [`UnreadableFile`].
    async fn get(&self, path: &str, range: Range<u64>) -> Result<Option<Bytes>>;
    /// Returns the paths and the sizes of the files in a folder.
    async fn list(&self, folder: &str) -> Result<Vec<(String, u64)>>;
    /// Returns the paths of the files in a folder whose names begin with `prefix`.
    async fn find(&self, folder: &str, prefix: &str) -> Result<Vec<String>> {
        let start = format!("{folder}/{prefix}");
        let paths = self.list(folder).await?.into_iter().map(|(path, _)| path);
        Ok(paths.filter(|path| path.starts_with(&start)).collect())
    }
    /// Deletes a file durably, if it exists.
    async fn delete(&self, path: &str) -> Result<DeleteOutcome>;
    /// Locks the target, or fails if another process holds the lock. Returns `None` if the target
    /// cannot guarantee that a lock is released when its holder dies, as with a bucket or a network
    /// file system.
    async fn lock(&self) -> Result<Option<TargetLock>> {
        Ok(None)
    }
}

/// Holds the lock of a target until it is dropped.
pub type TargetLock = Box<dyn Send + Sync>;

/// The result of a request to delete a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeleteOutcome {
    /// The file is gone, and its space is free.
    Done,
    /// The bucket has versioning and has only added a delete marker, so the file still takes space.
    DeleteMarkerAdded,
    /// The target has refused the delete for this reason, such as an object lock.
    Refused(String),
}

/// The target lacks the space for this many bytes.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "the target is full, and needs at least {} of free space. Enlarge it, shorten --keep, or \
     run `kvfs backup prune TARGET --keep DURATION --now`",
    human(*.0)
)]
pub struct TargetFull(pub u64);

/// The file with this path could not be read, perhaps because it is damaged.
#[derive(Clone, Debug, thiserror::Error)]
#[error("reading {0}")]
pub struct UnreadableFile(pub String);

impl TargetFull {
    /// Turns the error of a full target into `None`.
    pub(crate) fn none_if_full<T>(result: Result<T>) -> Result<Option<T>> {
        match result {
            Err(error) if error.is::<Self>() => Ok(None),
            result => result.map(Some),
        }
    }
}

/// A target in a directory.
#[expect(missing_docs)]
pub struct DirectoryTarget {
    pub disk: Arc<dyn Disk>,
    pub root: PathBuf,
}

impl DirectoryTarget {
    async fn run<T: Send + 'static>(
        &self,
        action: &str,
        path: &str,
        job: impl FnOnce(&dyn Disk, &Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let files = self.disk.clone();
        let full_path = self.root.join(path);
        let done = disk::run(&*self.disk, move || job(&*files, &full_path)).await;
        done.with_context(|| format!("{action} {}", self.root.join(path).display()))
    }
}

#[async_trait]
impl BackupTarget for DirectoryTarget {
    async fn put(&self, path: &str, bytes: Bytes) -> Result<()> {
        let is_key = path.starts_with("keys/");
        let length = bytes.len() as u64;
        let root = self.root.clone();
        let write = move |files: &dyn Disk, path: &Path| {
            let folder = path.parent().unwrap_or(path);
            if !files.exists(folder) {
                // If the folder `keys` is missing too, the target's disk may not be mounted. Refuse
                // the write, because it would fill the system disk below the mount point.
                if !is_key && !files.exists(&root.join("keys")) {
                    return Err(io::Error::other("the target is gone; is it mounted?"));
                }
                disk::make_dir(files, folder)?;
                files.inherit_owner(folder);
            }
            disk::replace(files, path, &bytes).inspect_err(|_| {
                // If the removal fails too, pruning removes the temporary file later.
                files.remove(&path.with_extension("new")).ok();
            })?;
            // Give the file the owner of its directory, so that the backup service can read it even
            // if root has run this command.
            files.inherit_owner(path);
            Ok(())
        };
        match self.run("writing", path, write).await {
            Err(error) if error.downcast_ref().is_some_and(disk::is_full) => {
                Err(error.context(TargetFull(length)))
            }
            written => written,
        }
    }

    async fn get(&self, path: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        let read = move |files: &dyn Disk, path: &Path| {
            let length = (range.end - range.start) as usize;
            match pages::allocate_with(length, |out| {
                files.open_read_only(path)?.read_at(out, range.start)
            }) {
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(None),
                Err(error) if error.raw_os_error() == BAD_SECTOR_ERRNO => Ok(None),
                read => none_if_missing(read),
            }
        };
        self.run("reading", path, read).await
    }

    async fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        let prefix = format!("{folder}/");
        let list = move |files: &dyn Disk, path: &Path| {
            let mut found = Vec::new();
            for name in none_if_missing(files.list(path))?.unwrap_or_default() {
                let size = none_if_missing(files.len(&path.join(&name)))?;
                found.extend(size.map(|size| (prefix.clone() + &name, size)));
            }
            Ok(found)
        };
        self.run("listing", folder, list).await
    }

    async fn find(&self, folder: &str, prefix: &str) -> Result<Vec<String>> {
        let names = |files: &dyn Disk, path: &Path| none_if_missing(files.list(path));
        let names = self
            .run("listing", folder, names)
            .await?
            .unwrap_or_default();
        let found = names.iter().filter(|name| name.starts_with(prefix));
        Ok(found.map(|name| format!("{folder}/{name}")).collect())
    }

    async fn delete(&self, path: &str) -> Result<DeleteOutcome> {
        let delete = |files: &dyn Disk, path: &Path| {
            none_if_missing(files.remove(path))?;
            files.sync_dir(path.parent().unwrap_or(path))
        };
        self.run("deleting", path, delete).await?;
        Ok(DeleteOutcome::Done)
    }

    async fn lock(&self) -> Result<Option<TargetLock>> {
        let lock = |files: &dyn Disk, root: &Path| {
            files.is_local(root).then(|| files.lock(root)).transpose()
        };
        let busy = "the target cannot be locked; is `kvfs backup prune --now` running?";
        self.run("locking", "", lock)
            .await
            .context(AdminError::Unavailable(busy.into()))
    }
}

fn none_if_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
