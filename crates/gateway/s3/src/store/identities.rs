//! Keeps a gateway's copy of the IAM identities up to date, and writes changes to them.
//!
//! The identities are rows in the metadata, and their parsed copy is the *directory*. The *view*,
//! the gateway's regularly updated summary of the cluster, shows when they have changed. A
//! *tombstone* records that a name was deleted or renamed, so that a new identity with that name
//! inherits no permissions.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::{MetaError, Metadata, Query};
use async_trait::async_trait;
use domain::config::MAX_CHANGED_ROWS;
use domain::keys_version::KeysVersion;
use domain::view::ClusterView;
use iam::rows::{self, Row};
use iam::{AccessKey, Directory, Identities};
use platform::sync::RwLock;
use platform::sync::watch;
use s3_wire::error::{Code, Result, S3Error};

use super::{Store, attributes, refused};

/// Maximum time that a gateway needs to learn of a new access key.
const NEWS_WITHIN: Duration = Duration::from_millis(300);

/// The pause after a read of the directory. Each read fetches all rows, so a burst of changes at
/// another gateway must not cause a read for each change.
const PAUSE: Duration = Duration::from_millis(200);

/// The interval at which the directory is read even though the view reports no change.
const POLL_EVERY: Duration = Duration::from_secs(30);

/// Maximum time for which a request waits for the directory. It is long enough to outlast a leader
/// election.
const READ_WITHIN: Duration = Duration::from_secs(10);

/// Minimum time between two searches for tombstones that are no longer needed.
const FORGET_EVERY_MS: u64 = 3600 * 1000;

/// A gateway's copy of the directory.
pub(super) struct Followed {
    meta: Arc<dyn Metadata>,
    directory: RwLock<Arc<Directory>>,
    /// The number of reads that have begun.
    begun: AtomicU64,
    /// Wall clock at the last search for unused tombstones, in milliseconds.
    searched_ms: AtomicU64,
    /// Held during each read and write, so that no older copy replaces a newer one. The value is
    /// the sequence number (from `begun`) of the last read that has succeeded.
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
            searched_ms: AtomicU64::new(0),
            turn: tokio::sync::Mutex::new(0),
        });
        let weak = Arc::downgrade(&followed);
        let follow = async move {
            let version = |view: &ClusterView| (view.generation, view.keys_revision);
            while let Some(followed) = weak.upgrade() {
                let asked_at = version(&views.get());
                let read = followed.refresh().await;
                drop(followed);
                tokio::time::sleep(PAUSE).await;
                if let Err(error) = read {
                    tracing::debug!(%error, "failed to fetch the identities, will retry");
                    continue;
                }
                // Read again when the view reports a change, when the wait times out, or when the
                // view's sender is gone.
                let changed = views.wait_for(|view| version(view) != asked_at);
                tokio::time::timeout(POLL_EVERY, changed).await.ok();
            }
        };
        tokio::spawn(platform::background::essential("identities", follow));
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

impl Store {
    /// Returns how current this gateway's credentials are: the version of its access keys or that
    /// of its directory, whichever is older.
    pub(crate) fn keys_version(&self) -> KeysVersion {
        self.keys
            .version()
            .min(version_of(&self.directory.current()))
    }

    /// Refreshes the access keys and the directory, if they are older than `version`.
    pub(crate) async fn catch_up(
        &self,
        version: KeysVersion,
    ) -> std::result::Result<(), MetaError> {
        if version_of(&self.directory.current()) < version {
            self.directory.refresh().await?;
        }
        self.keys.catch_up(version).await
    }

    /// Confirms that a request was authenticated with the current access keys. Other requests learn
    /// of newer keys from their metadata calls, so only a request that makes no such call needs
    /// this.
    pub(crate) async fn confirm_keys(&self) -> Result<()> {
        self.objects.confirm_keys().await.map_err(refused)
    }

    /// Removes the tombstones that no session and no policy needs, at most once an hour. IAM
    /// requests call this, because only they add many tombstones.
    pub(crate) async fn forget_unused_names(&self) {
        let now_ms = self.clock.wall_ms();
        let is_due = |last: u64| (last.abs_diff(now_ms) >= FORGET_EVERY_MS).then_some(now_ms);
        let searched_ms = &self.directory.searched_ms;
        if searched_ms
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, is_due)
            .is_ok()
            && let Err(error) = self.remove_unused_names(now_ms).await
        {
            tracing::warn!(error = %error.message,
                "failed to remove the tombstones of deleted users and roles, will retry");
        }
    }

    async fn remove_unused_names(&self, now_ms: u64) -> Result<()> {
        let directory = self.fresh_directory().await?;
        let mut unused = directory.unused_names(now_ms);
        let mut page = Vec::new();
        while !unused.is_empty() {
            page = self.buckets_after(page.last()).await?;
            if page.is_empty() {
                break;
            }
            for found in &page {
                if let Some(policy) = attributes::bucket(found)?.policy {
                    directory.keep_names_of(&policy, &mut unused);
                }
            }
        }

        // A concurrent policy change cannot make these tombstones needed again. A newly written
        // name refers to its current owner, so a policy depends on an old tombstone only if it
        // already did before the change.
        for paths in Vec::from_iter(unused).chunks(MAX_CHANGED_ROWS) {
            iam::change(self, |directory| {
                // Check again, because a new tombstone can have replaced a row since the search.
                let unused = directory.unused_names(now_ms);
                let paths = paths.iter().filter(|path| unused.contains(*path));
                Ok((paths.cloned().map(rows::removal).collect(), ()))
            })
            .await?;
        }
        Ok(())
    }

    /// Reads the access keys and the directory once. It does not retry, because anybody can cause
    /// this read with invented credentials.
    pub(crate) async fn read_keys_once(&self) -> Result<()> {
        let read = tokio::time::timeout(READ_WITHIN, self.refresh_keys()).await;
        read.map_err(|_| Code::ServiceUnavailable)?.map(drop)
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
impl Identities for Store {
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

    fn enabled_accounts(&self) -> Vec<String> {
        self.keys
            .current()
            .iter()
            .map(|key| key.user.clone())
            .collect()
    }

    async fn until_keys_change(&self) -> Result<()> {
        let mut keys = self.keys.subscribe();
        // Only the read decides. The wait also limits how often a client with an invented key can
        // cause one.
        let news = tokio::time::timeout(NEWS_WITHIN, keys.changed());
        tokio::join!(news, self.read_keys_once()).1
    }

    fn directory(&self) -> Arc<Directory> {
        self.directory.current()
    }

    async fn fresh_directory(&self) -> Result<Arc<Directory>> {
        let begun = tokio::time::Instant::now();
        let deadline = begun + READ_WITHIN;
        let last_response = begun + api::metadata::RESPONSE_WITHIN;
        loop {
            match tokio::time::timeout_at(last_response, self.refresh_keys()).await {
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
        // Gateways may be required to support a level only once all coordinators do.
        let level = self.query(Query::cluster()).await?.level;
        let is_known = rows.iter().all(|row| rows::level(&row.0) <= level);
        let Some((generation, revision)) = seen.version.filter(|_| is_known) else {
            let message = "This requires a newer version. Upgrade all servers.";
            return Err(S3Error::new(Code::ServiceUnavailable, message));
        };
        let followed = &self.directory;
        let _turn = followed.turn.lock().await;
        if followed.current().version != seen.version {
            return Ok(false);
        }

        // Do not retry the write. If the first attempt was committed, it has increased the
        // revision, and a retry would mistake that for a conflicting change.
        let written = followed.meta.set_config(revision, rows.clone()).await;
        let is_written = written.map_err(failed)?;
        if is_written {
            let next = Arc::new(seen.with((generation, revision + 1), rows));
            *followed.directory.write() = next;
        }
        Ok(is_written)
    }

    fn now_ms(&self) -> u64 {
        self.clock.wall_ms()
    }

    fn generate(&self) -> [u8; 32] {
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
