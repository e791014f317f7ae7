//! Turns empty directories on a disk into buckets, as MinIO does. Many set-ups create their buckets
//! with `mkdir`.
//!
//! The directory itself stays empty. A *mark*, which is a named record in the metadata, remembers
//! the directory, so that the bucket does not come back after it was deleted.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use axum::extract::Request;
use axum::response::Response;
use bootstrap::mounts::Mounts;
use client::s3::S3Path;
use http::{HeaderMap, Method, StatusCode};
use platform::sync::Mutex;
use s3_wire::address::{Address, problem_with_name};
use server::extension::{Respond, Store};

use crate::volume::SYSTEM;

/// The directories that a store creates directly on a disk if it does not keep its files in
/// `.kvfs`. They are not buckets.
const OWN: [&str; 4] = ["kvfs", "meta", "nodes", "secrets"];

/// Maximum number of directories on one disk that can become buckets. It is limited because each
/// needs a mark, which takes a row in the metadata's configuration.
const MAX_FOLDERS: usize = 1000;

/// Maximum number of bucket names in the cache `Folders::known`.
const MAX_KNOWN: usize = 10_000;

/// A directory with the name of a bucket.
pub struct Folder {
    /// Its name.
    pub name: String,
    /// Its place.
    pub path: PathBuf,
    /// Why it cannot become a bucket.
    pub blocker: Option<&'static str>,
}

/// Returns the directories on a disk that MinIO would take for buckets.
pub fn find(disk: &Path) -> Vec<Folder> {
    // Ignore a disk that cannot be read, because the server reports that separately.
    let entries = fs::read_dir(disk).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names
        .filter_map(|name| folder(disk, &name))
        .take(MAX_FOLDERS)
        .collect()
}

/// Returns whether a store keeps its files on a disk outside of `.kvfs`, as `kvfs server` does.
pub(crate) fn has_plain_store(disk: &Path) -> bool {
    ["kvfs.label", "server.toml"]
        .iter()
        .any(|name| disk.join(name).exists())
}

/// Returns the name of the mark for a directory.
pub(crate) fn mark_of(name: &str) -> String {
    format!("folder/{name}")
}

fn folder(disk: &Path, name: &str) -> Option<Folder> {
    let path = disk.join(name);
    if problem_with_name(name).is_some()
        || !path.is_dir()
        || OWN.contains(&name) && has_plain_store(disk)
    {
        return None;
    }
    let blocker = if path.is_symlink() {
        Some("it is a link")
    } else if !fs::read_dir(&path).is_ok_and(|mut entries| entries.next().is_none()) {
        // On a drive of MinIO, such a directory is a bucket that the import has already handled.
        if disk.join(SYSTEM).exists() {
            return None;
        }
        Some("it is not empty")
    } else {
        let is_mounted = Mounts::of_process().points().any(|point| point == path);
        is_mounted.then_some("it is a mount point, which would not get the objects")
    };
    Some(Folder {
        name: name.into(),
        path,
        blocker,
    })
}

/// Creates buckets for the empty directories on a server's disks.
pub(crate) struct Folders {
    disks: Vec<PathBuf>,
    /// The buckets for which a request has succeeded. Further requests for them need not look at
    /// the disks.
    known: Mutex<HashSet<String>>,
    /// The names that have their mark. The lock is held while a bucket is created.
    marked: tokio::sync::Mutex<HashSet<String>>,
}

impl Folders {
    pub fn new(disks: Vec<PathBuf>) -> Self {
        Self {
            disks,
            known: Mutex::default(),
            marked: Default::default(),
        }
    }

    /// Creates the buckets that a request might need, and then lets `next` respond. Creating them
    /// only after a `NoSuchBucket` error would need a retry, but the first attempt consumes the
    /// request's body.
    pub async fn respond(&self, store: &Store, request: Request, next: &dyn Respond) -> Response {
        let host = request
            .headers()
            .get("host")
            .and_then(|value| value.to_str().ok());
        let domain = store.settings().s3_service.domain.as_deref();
        let (bucket, may_end) =
            match Address::parse(request.uri().path(), host.unwrap_or_default(), domain) {
                Ok(Address::Bucket(bucket)) => (bucket, request.method() == Method::DELETE),
                Ok(Address::Object(bucket, _)) => (bucket, false),
                Ok(Address::Service) if request.method() == Method::GET => {
                    self.adopt_all(store).await;
                    return next.respond(request).await;
                }
                _ => return next.respond(request).await,
            };
        let name = bucket.as_str();
        if !may_end && self.known.lock().contains(name) {
            return next.respond(request).await;
        }

        let wanted = name.to_string();
        self.adopt_found(store, move |disk| Vec::from_iter(folder(disk, &wanted)))
            .await;
        let response = next.respond(request).await;
        let mut known = self.known.lock();
        if may_end {
            known.remove(name);
        } else if response.status().is_success() && known.len() < MAX_KNOWN {
            known.insert(name.into());
        }
        response
    }

    pub async fn adopt_all(&self, store: &Store) {
        self.adopt_found(store, find).await;
    }

    async fn adopt_found(
        &self,
        store: &Store,
        find: impl Fn(&Path) -> Vec<Folder> + Send + 'static,
    ) {
        let disks = self.disks.clone();
        let search = move || {
            let mut folders: Vec<_> = disks.iter().flat_map(|disk| find(disk)).collect();
            // If any disk holds a store, skip the store's own directory names on all disks.
            // `folder` checks only one disk, but a replaced drive gets its data node's directory
            // before the label file by which a store is recognized. That directory would become a
            // bucket.
            folders.retain(|folder| {
                !OWN.contains(&folder.name.as_str())
                    || !disks.iter().any(|disk| has_plain_store(disk))
            });
            folders
        };
        // The search only fails while the runtime stops.
        for folder in tokio::task::spawn_blocking(search)
            .await
            .unwrap_or_default()
        {
            if let Err(error) = self.adopt(store, &folder).await {
                let path = folder.path.display();
                tracing::warn!(%path, %error, "failed to create a directory's bucket, will retry");
            }
        }
    }

    async fn adopt(
        &self,
        store: &Store,
        Folder {
            name,
            path,
            blocker,
        }: &Folder,
    ) -> Result<()> {
        let mut marked = self.marked.lock().await;
        if marked.contains(name) {
            return Ok(());
        }
        let mark = mark_of(name);
        if store.mark(&mark).await?.is_none() {
            let s3 = store.s3(store.own_key().await?, None);
            let target = S3Path {
                bucket: name,
                ..S3Path::default()
            };
            let send = |method| s3.send_request(method, target, HeaderMap::new(), "");
            let is_missing = match send(Method::HEAD).await {
                Err(client::NativeError::Refused { status, .. }) if status.is_client_error() => {
                    status == StatusCode::NOT_FOUND
                }
                found => found.map(|_| false)?,
            };
            if let (true, Some(blocker)) = (is_missing, blocker) {
                store.warn(format!(
                    "the directory {} did not become a bucket, because {blocker}; create the \
                     bucket with MINIO_DEFAULT_BUCKETS, and copy files with `kvfs cp`",
                    path.display()
                ));
                return Ok(());
            }
            if is_missing {
                send(Method::PUT).await?;
                tracing::info!(bucket = name, "created the bucket for a directory");
            }
            store.set_mark(&mark, "").await?;
        }
        marked.insert(name.clone());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_empty_directories_of_the_user_become_buckets() {
        let disk = tempfile::tempdir().unwrap();
        for name in [
            "empty",
            "full/file",
            "meta",
            ".kvfs",
            "No_Name",
            "lost+found",
        ] {
            fs::create_dir_all(disk.path().join(name)).unwrap();
        }
        std::os::unix::fs::symlink("empty", disk.path().join("link")).unwrap();
        let found = || {
            let all = find(disk.path()).into_iter();
            let mut all: Vec<_> = all
                .map(|folder| format!("{} {}", folder.name, folder.blocker.is_none()))
                .collect();
            all.sort();
            all.join(", ")
        };
        assert_eq!(found(), "empty true, full false, link false, meta true");
        fs::write(disk.path().join("server.toml"), "").unwrap();
        assert_eq!(found(), "empty true, full false, link false");
    }
}
