//! The identities of a cluster: a gateway's copy of their rows, and changes of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::{MetaError, Metadata, Query};
use async_trait::async_trait;
use domain::keys_version::KeysVersion;
use domain::level::IDENTITY_LEVEL;
use domain::view::ClusterView;
use parking_lot::RwLock;
use tokio::sync::watch;

use super::{Cluster, refused};
use crate::iam::rows::Row;
use crate::iam::{AccessKey, Directory, Identities};
use crate::wire::error::{Code, Result, S3Error};

/// Time in which gateways learn of a new access key.
const NEWS_WITHIN: Duration = Duration::from_millis(300);

/// The pause after a read. While another gateway makes many changes, each read has all rows.
const PAUSE: Duration = Duration::from_millis(200);

/// The interval of reads if the view reports no change.
const POLL_EVERY: Duration = Duration::from_secs(30);

/// The longest wait of a request for the directory. An election takes less.
const READ_WITHIN: Duration = Duration::from_secs(10);

/// A gateway's copy of the directory.
pub(super) struct Followed {
    meta: Arc<dyn Metadata>,
    directory: RwLock<Arc<Directory>>,
    /// The number of reads that have begun.
    begun: AtomicU64,
    /// Held during each read and write, so that no older copy replaces a newer one. It has the
    /// number of the last read that has succeeded.
    turn: tokio::sync::Mutex<u64>,
}

impl Followed {
    /// Reads the directory whenever the view reports a change, until the copy is dropped.
    pub fn start(
        meta: Arc<dyn Metadata>,
        mut views: watch::Receiver<Arc<ClusterView>>,
    ) -> Arc<Self> {
        let followed = Arc::new(Self {
            meta,
            directory: RwLock::default(),
            begun: AtomicU64::new(0),
            turn: tokio::sync::Mutex::new(0),
        });
        let weak = Arc::downgrade(&followed);
        let follow = async move {
            let version = |view: &ClusterView| (view.generation, view.keys_revision);
            while let Some(followed) = weak.upgrade() {
                let asked_at = version(&views.borrow());
                let read = followed.refresh().await;
                drop(followed);
                tokio::time::sleep(PAUSE).await;
                if let Err(error) = read {
                    tracing::debug!(%error, "failed to fetch the identities, will retry");
                    continue;
                }
                // Without news, or without the sender of the view, it is time for the next read.
                let changed = views.wait_for(|view| version(view) != asked_at);
                tokio::time::timeout(POLL_EVERY, changed).await.ok();
            }
        };
        tokio::spawn(api::background::essential("identities", follow));
        followed
    }

    fn current(&self) -> Arc<Directory> {
        self.directory.read().clone()
    }

    /// Returns the newest directory. Callers that wait at the same time share one read.
    async fn refresh(&self) -> std::result::Result<Arc<Directory>, MetaError> {
        let before = self.begun.load(Ordering::SeqCst);
        let mut last = self.turn.lock().await;
        if *last <= before {
            let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
            let known = self.current();
            let query = Query::identities(known.version);
            if let Some((generation, rows)) = query.send(&*self.meta).await? {
                let next = Arc::new(known.updated(generation, rows));
                *self.directory.write() = next;
            }
            *last = number;
        }
        Ok(self.current())
    }
}

impl Cluster {
    /// Returns a version that the access keys and the directory have at least.
    pub(crate) fn keys_version(&self) -> KeysVersion {
        self.keys
            .version()
            .min(version_of(&self.directory.current()))
    }

    /// Reads those of the two that are older than `version`.
    pub(crate) async fn catch_up(
        &self,
        version: KeysVersion,
    ) -> std::result::Result<(), MetaError> {
        if version_of(&self.directory.current()) < version {
            self.directory.refresh().await?;
        }
        self.keys.catch_up(version).await
    }

    /// Compares the keys of a request that has neither read nor changed anything.
    pub(crate) async fn confirm_keys(&self) -> Result<()> {
        self.objects.confirm_keys().await.map_err(refused)
    }

    /// Returns the newest directory, and brings the access keys to its version.
    async fn refresh_keys(&self) -> Result<Arc<Directory>> {
        let directory = self.directory.refresh().await.map_err(failed)?;
        self.keys
            .catch_up(version_of(&directory))
            .await
            .map_err(failed)?;
        Ok(directory)
    }
}

#[async_trait]
impl Identities for Cluster {
    fn access_key(&self, id: &str) -> Option<AccessKey> {
        let keys = self.keys.current();
        let key = keys.iter().find(|key| key.id == id)?;
        Some(AccessKey {
            secret: key.secret.clone(),
            user: key.user.clone(),
        })
    }

    fn find_account(&self, fits: &dyn Fn(&str) -> bool) -> Option<String> {
        let keys = self.keys.current();
        let key = keys.iter().find(|key| fits(&key.user))?;
        Some(key.user.clone())
    }

    async fn until_keys_change(&self) {
        let mut keys = self.keys.subscribe();
        // If there is no news, the key does not exist.
        let news = tokio::time::timeout(NEWS_WITHIN, keys.changed());
        let read = tokio::time::timeout(READ_WITHIN, self.refresh_keys());
        drop(tokio::join!(news, read));
    }

    fn directory(&self) -> Arc<Directory> {
        self.directory.current()
    }

    async fn fresh_directory(&self) -> Result<Arc<Directory>> {
        let deadline = tokio::time::Instant::now() + READ_WITHIN;
        loop {
            match tokio::time::timeout_at(deadline, self.refresh_keys()).await {
                Ok(Ok(directory)) => return Ok(directory),
                Ok(Err(_)) if tokio::time::Instant::now() + PAUSE < deadline => {
                    tokio::time::sleep(PAUSE).await;
                }
                Ok(Err(error)) => return Err(error),
                Err(_) => return Err(Code::ServiceUnavailable.into()),
            }
        }
    }

    async fn write_rows(&self, seen: &Directory, rows: Vec<Row>) -> Result<bool> {
        // An older leader would store a removal as an empty document.
        let is_known = self.query(Query::cluster()).await?.level >= IDENTITY_LEVEL;
        let Some((generation, revision)) = seen.version.filter(|_| is_known) else {
            let message = "Users and temporary credentials need newer coordinators: upgrade all.";
            return Err(S3Error::new(Code::ServiceUnavailable, message));
        };
        let followed = &self.directory;
        let _turn = followed.turn.lock().await;
        // This is not repeated: a second attempt could not tell its own first one from a conflict.
        let is_written = followed.current().version == seen.version
            && followed
                .meta
                .set_config(revision, rows.clone())
                .await
                .map_err(failed)?;
        if is_written {
            let next = Arc::new(seen.with((generation, revision + 1), rows));
            *followed.directory.write() = next;
        }
        Ok(is_written)
    }

    fn draw(&self) -> [u8; 32] {
        let mut bytes = [0; 32];
        self.entropy.fill(&mut bytes);
        bytes
    }
}

fn version_of(directory: &Directory) -> KeysVersion {
    let (generation, revision) = directory.version.unwrap_or_default();
    KeysVersion {
        generation,
        revision,
    }
}

fn failed(error: MetaError) -> S3Error {
    match error {
        MetaError::Outdated { reason } => S3Error::new(Code::InvalidRequest, reason),
        error => S3Error::new(Code::ServiceUnavailable, error.to_string()),
    }
}
