//! An S3 store in memory, as the source of a move.
//!
//! Like MinIO, it ignores `If-Match` on a delete, has milliseconds only in its lists, and gives an
//! object with SSE-KMS an ETag that is not its MD5. It checks no signature. Tests write to it
//! directly, and the [`Oracle`] judges every request.

mod requests;

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use axum::Router;
use axum::extract::Request;
use bootstrap::server::{ServerOptions, serve_stream};
use client::{Connector, Stream};
use domain::id::hex;
use md5::{Digest, Md5};
use platform::Clock;
use platform::sync::{Mutex, MutexGuard};
use sim::process_id::ProcessId;
use tokio_util::sync::CancellationToken;

use super::model::{Model, Object};
use super::oracle::Oracle;
use super::{BUCKETS, VERSIONED};

/// The store. Clones refer to the same one.
#[derive(Clone)]
pub struct Source {
    clock: Arc<dyn Clock>,
    /// The reference is weak, because the oracle has the cluster, which connects to this store.
    oracle: Weak<Oracle>,
    state: Arc<Mutex<State>>,
}

/// The versions, the faults and the counters of the store.
#[derive(Default)]
pub struct State {
    /// The versions of each key, the oldest first. Each key has at least one.
    pub buckets: BTreeMap<String, BTreeMap<String, Vec<Original>>>,
    /// The rule of all buckets.
    pub rule: Option<Rule>,
    /// The pause in the middle of each download.
    pub pause: Duration,
    /// Whether each download has wrong bytes, which differ from those of all earlier ones.
    pub damages: bool,
    /// Whether deletes get status 503.
    pub refuses_deletes: bool,
    /// An object that replaces the one about which the next HEAD asks, just before that request.
    pub replacement: Option<Object>,
    /// The number of downloads that have begun.
    pub downloads: usize,
    /// The number of those that were damaged.
    pub damaged_downloads: u64,
    freed: usize,
    /// Ends all connections. `None` while the store is down.
    running: Option<CancellationToken>,
    /// The time of the last write, which is also the id of its version.
    last_write_ms: u64,
}

/// A setting of a bucket.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    pub subresource: &'static str,
    /// `None` if the access key may not read it.
    pub document: Option<&'static str>,
}

/// A version.
#[derive(Clone)]
pub struct Original {
    id: String,
    /// `None` for a delete marker.
    object: Option<Object>,
    etag: String,
    modified_ms: u64,
    is_imported: bool,
}

/// The way from a machine to the store.
struct Route {
    source: Source,
    from: Option<ProcessId>,
}

impl Source {
    /// Returns a running store with empty buckets.
    pub fn new(clock: Arc<dyn Clock>, oracle: &Arc<Oracle>) -> Self {
        let empty = BUCKETS.map(|bucket| (bucket.to_string(), BTreeMap::new()));
        let state = State {
            buckets: BTreeMap::from(empty),
            running: Some(CancellationToken::new()),
            ..State::default()
        };
        Self {
            clock,
            oracle: Arc::downgrade(oracle),
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Returns the connector for a machine, or with `None` for an import.
    pub fn connector(&self, from: Option<ProcessId>) -> Arc<dyn Connector> {
        let source = self.clone();
        Arc::new(Route { source, from })
    }

    /// Returns the state. No request is served until the result is dropped.
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Breaks all connections, and refuses new ones.
    pub fn crash(&self) {
        let running = self.state().running.take();
        if let Some(running) = running {
            self.note("the source crashes".into());
            running.cancel();
        }
    }

    /// Starts the store, unless it runs.
    pub fn start(&self) {
        if !self.is_up() {
            self.note("the source starts".into());
            self.state().running = Some(CancellationToken::new());
        }
    }

    pub fn is_up(&self) -> bool {
        self.state().running.is_some()
    }

    /// Adds a version, or with `None` deletes the key.
    pub fn write(&self, bucket: &str, key: &str, object: Option<Object>) {
        self.note(format!("the source gets {bucket}/{key}: {object:?}"));
        let now_ms = self.clock.wall_ms();
        self.state().write(bucket, key, object, now_ms);
    }

    /// Removes the newest version of a key, if it has several.
    pub fn remove_newest(&self, bucket: &str, key: &str) {
        let count = self.state().buckets[bucket].get(key).map_or(0, Vec::len);
        if count > 1 {
            self.note(format!("the source removes the newest {bucket}/{key}"));
            self.state().remove(bucket, key, count - 1);
        }
    }

    /// Switches the store off for good, and erases its drives.
    pub fn retire(&self) {
        self.crash();
        self.state().buckets.clear();
    }

    /// Records that an import has copied all versions.
    pub fn mark_imported(&self) {
        let mut state = self.state();
        let keys = state.buckets.values_mut().flat_map(BTreeMap::values_mut);
        for original in keys.flatten() {
            original.is_imported = true;
        }
    }

    /// Returns the state that an import must lead to.
    pub fn model(&self) -> Model {
        let mut model = Model::default();
        let state = self.state();
        for (bucket, keys) in &state.buckets {
            model.buckets.insert(bucket.clone(), BTreeMap::new());
            for (key, originals) in keys {
                for original in originals {
                    model.write(bucket, key, original.object.clone());
                }
            }
        }
        model
    }

    /// Returns whether any version has the bytes of this object.
    pub fn has(&self, object: &Object) -> bool {
        let objects = self.model().objects();
        objects.iter().any(|(_, own)| own.bytes == object.bytes)
    }

    /// Returns the number of versions that requests have deleted.
    pub fn freed(&self) -> usize {
        self.state().freed
    }

    /// Returns whether each remaining version is locked, or is newer than a locked one of its key.
    pub fn has_only_locked_keys(&self) -> bool {
        let state = self.state();
        let mut keys = state.buckets.values().flat_map(BTreeMap::values);
        keys.all(|originals| originals[0].is_locked())
    }

    fn note(&self, event: String) {
        if let Some(oracle) = self.oracle.upgrade() {
            oracle.journal.note(event);
        }
    }
}

#[async_trait]
impl Connector for Route {
    async fn connect(&self, _: &str) -> io::Result<Box<dyn Stream>> {
        let running = self.source.state().running.clone();
        let running = running.ok_or(io::ErrorKind::ConnectionRefused)?;
        let source = self.source.clone();
        let from = self.from;
        let respond = move |request: Request| source.clone().respond(from, request);
        let router: Router = Router::new().fallback(respond);

        let (near, far) = tokio::io::duplex(1 << 16);
        let options = ServerOptions::default();
        let serving = serve_stream(far, router, options, CancellationToken::new());
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = running.cancelled() => {}
                () = serving => {}
            }
        });
        Ok(Box::new(near))
    }
}

impl State {
    fn write(&mut self, bucket: &str, key: &str, object: Option<Object>, now_ms: u64) {
        self.last_write_ms = now_ms.max(self.last_write_ms + 1);
        let has_versions = bucket == VERSIONED;
        let original = Original {
            id: if has_versions {
                format!("v{}", self.last_write_ms)
            } else {
                "null".into()
            },
            etag: object.as_ref().map(etag_of).unwrap_or_default(),
            object,
            modified_ms: self.last_write_ms,
            is_imported: false,
        };

        let keys = self.buckets.get_mut(bucket).unwrap();
        if !has_versions {
            keys.remove(key);
        }
        if has_versions || original.object.is_some() {
            keys.entry(key.to_string()).or_default().push(original);
        }
    }

    fn remove(&mut self, bucket: &str, key: &str, nth: usize) {
        let keys = self.buckets.get_mut(bucket).unwrap();
        let originals = keys.get_mut(key).unwrap();
        originals.remove(nth);
        if originals.is_empty() {
            keys.remove(key);
        }
    }
}

impl Original {
    fn is_locked(&self) -> bool {
        self.object.as_ref().is_some_and(|object| object.is_locked)
    }
}

fn etag_of(object: &Object) -> String {
    let md5 = |bytes: &[u8]| Md5::digest(bytes).to_vec();
    let mut hash = md5(&object.bytes);
    let mut suffix = String::new();
    if object.parts > 0 {
        let parts = object.bytes.chunks(object.part_bytes());
        hash = md5(&Vec::from_iter(parts.flat_map(md5)));
        suffix = format!("-{}", object.parts);
    }
    if object.has_wrong_etag || object.encryption == Some("aws:kms") {
        hash = md5(&hash);
    }
    hex(&hash) + &suffix
}
