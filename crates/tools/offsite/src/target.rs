//! The place of a backup: anything that can put, get, list and delete files.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use api::{Disk, disk, pages};
use async_trait::async_trait;
use bytes::Bytes;

/// `EIO`, which has no kind in the standard library.
const BAD_SECTOR: Option<i32> = Some(5);

/// Files with paths of the form `FOLDER/NAME`.
#[async_trait]
pub trait Target: Send + Sync {
    /// Stores a file durably, whole or not at all.
    async fn put(&self, path: &str, bytes: Bytes) -> Result<()>;
    /// Returns a range that is not empty. `None` if the file is missing, shorter or unreadable.
    async fn get(&self, path: &str, range: Range<u64>) -> Result<Option<Bytes>>;
    /// Returns the paths and the sizes of the files in a folder.
    async fn list(&self, folder: &str) -> Result<Vec<(String, u64)>>;
    /// Deletes a file durably, if it exists.
    async fn delete(&self, path: &str) -> Result<()>;
}

/// A target in a directory.
#[expect(missing_docs)]
pub struct Directory {
    pub disk: Arc<dyn Disk>,
    pub root: PathBuf,
}

impl Directory {
    async fn run<T: Send + 'static>(
        &self,
        doing: &str,
        path: &str,
        job: impl FnOnce(&dyn Disk, &Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let files = self.disk.clone();
        let whole = self.root.join(path);
        let done = disk::run(&*self.disk, move || job(&*files, &whole)).await;
        done.with_context(|| format!("{doing} {}", self.root.join(path).display()))
    }
}

#[async_trait]
impl Target for Directory {
    async fn put(&self, path: &str, bytes: Bytes) -> Result<()> {
        let is_key = path.starts_with("keys/");
        let root = self.root.clone();
        let write = move |files: &dyn Disk, path: &Path| {
            let folder = path.parent().unwrap_or(path);
            if !files.exists(folder) {
                // A round must not fill the system disk below a mount point.
                if !is_key && !files.exists(&root.join("keys")) {
                    return Err(io::Error::other("the target is gone; is it mounted?"));
                }
                disk::make_dir(files, folder)?;
            }
            disk::replace(files, path, &bytes).inspect_err(|_| {
                // If this fails too, pruning removes it.
                files.remove(&path.with_extension("new")).ok();
            })
        };
        self.run("writing", path, write).await
    }

    async fn get(&self, path: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        let read = move |files: &dyn Disk, path: &Path| {
            let length = (range.end - range.start) as usize;
            match pages::filled(length, |out| files.open(path)?.read_at(out, range.start)) {
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(None),
                Err(error) if error.raw_os_error() == BAD_SECTOR => Ok(None),
                read => unless_missing(read),
            }
        };
        self.run("reading", path, read).await
    }

    async fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        let prefix = format!("{folder}/");
        let list = move |files: &dyn Disk, path: &Path| {
            let mut found = Vec::new();
            for name in unless_missing(files.list(path))?.unwrap_or_default() {
                let size = unless_missing(files.len(&path.join(&name)))?;
                found.extend(size.map(|size| (prefix.clone() + &name, size)));
            }
            Ok(found)
        };
        self.run("listing", folder, list).await
    }

    async fn delete(&self, path: &str) -> Result<()> {
        let delete = |files: &dyn Disk, path: &Path| {
            unless_missing(files.remove(path))?;
            files.sync_dir(path.parent().unwrap_or(path))
        };
        self.run("deleting", path, delete).await
    }
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
