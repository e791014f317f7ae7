//! Keeps a gateway's copy of the access keys and of the keys for signed URLs up to date. The
//! coordinators store these keys, and announce changes in the *view*, their description of the
//! cluster.

use std::sync::Arc;
use std::time::Duration;

use api::MetaError;
use domain::keys_version::KeysVersion;
use domain::view::ClusterView;
use futures_util::future::BoxFuture;
use platform::sync::{Mutex, watch};

/// Interval between requests for the keys, if the view reports no change.
const POLL_EVERY: Duration = Duration::from_secs(30);

/// Interval after an error, and while a required first key does not exist yet.
const RETRY_EVERY: Duration = Duration::from_millis(200);

/// A gateway's copy of some keys.
pub struct FollowedKeys<T> {
    keys: watch::Sender<Arc<Vec<T>>>,
    /// The version that was known before the keys were read, so the keys are at least this new.
    version: Mutex<KeysVersion>,
    /// Held while the keys are fetched, so that the response to an earlier fetch cannot replace
    /// newer keys.
    turn: tokio::sync::Mutex<()>,
    needs_one: bool,
    fetch: Box<dyn Fn() -> Fetching<T> + Send + Sync>,
}

type Fetching<T> = BoxFuture<'static, Result<Vec<T>, MetaError>>;

impl<T: Send + Sync + 'static> FollowedKeys<T> {
    /// Fetches the keys whenever `view` reports a change, and at regular intervals, until the
    /// result is dropped. If `needs_one` is set, an empty response is ignored, and the fetch is
    /// soon repeated.
    pub fn start(
        mut view: watch::Receiver<Arc<ClusterView>>,
        needs_one: bool,
        fetch: impl Fn() -> Fetching<T> + Send + Sync + 'static,
    ) -> Arc<Self> {
        let followed = Arc::new(Self {
            keys: watch::Sender::default(),
            version: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
            needs_one,
            fetch: Box::new(fetch),
        });
        let weak = Arc::downgrade(&followed);
        let follow = async move {
            while let Some(followed) = weak.upgrade() {
                let asked_at = KeysVersion::from(&*view.get());
                let wait = followed.poll(asked_at).await;
                drop(followed);

                let changed = view.wait_for(|view| KeysVersion::from(&**view) != asked_at);
                // If the view's sender is gone, the wait returns at once. Sleep instead, so that
                // the loop does not spin.
                let no_sender = matches!(tokio::time::timeout(wait, changed).await, Ok(Err(_)));
                if no_sender {
                    tokio::time::sleep(wait).await;
                }
            }
        };
        tokio::spawn(platform::background::essential("keys", follow));
        followed
    }

    /// Returns the keys without a request.
    pub fn current(&self) -> Arc<Vec<T>> {
        self.keys.get()
    }

    /// Returns the keys, and later changes of them.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Vec<T>>> {
        self.keys.subscribe()
    }

    /// Returns a lower bound for the version of the keys, which also holds for all later reads.
    pub fn version(&self) -> KeysVersion {
        *self.version.lock()
    }

    /// Fetches the keys if they are older than `version`. Concurrent callers share one read.
    pub async fn catch_up(&self, version: KeysVersion) -> Result<(), MetaError> {
        if self.version() < version {
            let _turn = self.turn.lock().await;
            if self.version() < version {
                self.read(version).await?;
            }
        }
        Ok(())
    }

    /// Fetches the keys once, and returns how long to wait before the next fetch.
    async fn poll(&self, version: KeysVersion) -> Duration {
        let _turn = self.turn.lock().await;
        match self.read(version.max(self.version())).await {
            Ok(()) => POLL_EVERY,
            Err(error) => {
                tracing::debug!(%error, "failed to fetch the keys, will retry");
                RETRY_EVERY
            }
        }
    }

    async fn read(&self, version: KeysVersion) -> Result<(), MetaError> {
        let keys = (self.fetch)().await?;
        if keys.is_empty() && self.needs_one {
            let reason = "the coordinator has no key that it can open".into();
            return Err(MetaError::Unavailable { reason });
        }
        self.keys.send_replace(Arc::new(keys));
        *self.version.lock() = version;
        Ok(())
    }
}
