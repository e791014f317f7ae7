//! The object service: its settings, its background tasks, and requests that carry no object data.
//!
//! The service needs a *lease*, a renewable permission from the coordinators to commit changes. It
//! learns the nodes from the *view*, the coordinators' description of the cluster. A *body* is the
//! content of an upload or download.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::metadata::{Changed, ListPage, ListQuery, RESPONSE_WITHIN};
use api::moving::Sources;
use api::reads::{Read, ReadResponse};
use api::{MetaError, Metadata, Query};
use datapath::{Connect, LateAck, Nodes};
use domain::change::{Change, ChangeOptions, Outcome, Precondition, Refusal};
use domain::chunking::ChunkMode;
use domain::encryption::{BucketEncryption, DEFAULT_KEY};
use domain::failure_forecast::{self, Store};
use domain::keys_version::KeysVersion;
use domain::policy::Redundancy;
use domain::record::{BucketRow, ObjectName};
use domain::version::Versioning;
use domain::view::{ClusterView, Health, NodeView};
use domain::{BucketName, ClassId, quorum};
use futures_util::future::BoxFuture;
use platform::background::essential;
use platform::pace;
use platform::sync::watch;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::compression::FrameMemory;
use crate::encryption::{KeySettings, KnownKeys, PeerKeys, SecretRisk};
use crate::error::ObjectError;
use crate::follow;
use crate::full_buckets::FullBuckets;
use crate::incoming::SLOWEST_WHEN_SHORT;
use crate::lease::{ChangeNumber, LeaseKeeper, WatermarkGuard};
use crate::lookups::Lookups;
use crate::memory::Memory;
use crate::part_lists::PartLists;
use crate::read_cache::{ReadCache, ReadCacheUse};
use crate::reserve::IntoReserve;
use crate::unfinished::{MAX_UNFINISHED, Unfinished, abort_unfinished};

/// Capacity of the queues of reports for the metadata: one for copies that were stored after their
/// commit, and one for bad copies.
const NOTES: usize = 4096;

/// Pause before a request to the metadata is repeated.
const RETRY_EVERY: Duration = Duration::from_millis(50);

/// Settings of the object service.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Name of the lease's holder, for logs.
    pub holder: String,
    /// The level that the store must have recorded before the service opens a lease. Only a
    /// simulation of an old store lowers it.
    pub minimum_level: u32,
    /// Number of copies of each chunk: N.
    pub copies: u8,
    /// Number of durable copies before a write succeeds: W.
    pub write_quorum: u8,
    /// Whether W is capped at the number of nodes in the cluster, so that a cluster can begin with
    /// a single node.
    pub begins_small: bool,
    /// The redundancy of buckets without a policy.
    pub keep: Redundancy,
    /// Length of a fixed chunk, in bytes.
    pub chunk_bytes: u32,
    /// Default chunking.
    pub chunk_mode: ChunkMode,
    /// Name of the preferred storage class for new objects.
    pub prefer: Option<String>,
    /// Length of each shard of a full stripe, in bytes. The default is in `domain::stripe`.
    pub shard_bytes: Option<u32>,
    /// Limit for the bytes of all bodies in memory.
    pub budget_bytes: usize,
    /// Limit for the read cache and those bodies together. 0 disables the cache.
    pub cache_limit_bytes: usize,
    /// Time for which a lookup or commit is repeated. An attempt that a coordinator is still
    /// working on may take until [`RESPONSE_WITHIN`].
    pub deadline: Duration,
    /// Time limit for waiting for memory, and for a body without progress.
    pub stall_timeout: Duration,
    /// Longest age of a cached lookup; 0 disables the cache.
    pub lookup_ttl: Duration,
    /// What encryption needs. Without it, requests that need a key fail.
    pub keys: Option<KeySettings>,
    /// Makes puts fail instead of using their [fallback](domain::fallback). Only a simulation sets
    /// it.
    pub is_fallback_off: Arc<AtomicBool>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            holder: "edge".into(),
            minimum_level: domain::level::MINIMUM_LEVEL,
            copies: 3,
            write_quorum: quorum::default_write(3),
            begins_small: false,
            keep: Redundancy::AsConfigured,
            chunk_bytes: domain::chunking::DEFAULT_CHUNK_BYTES,
            chunk_mode: ChunkMode::Fixed,
            prefer: None,
            shard_bytes: None,
            budget_bytes: 256 << 20,
            cache_limit_bytes: 0,
            deadline: Duration::from_secs(10),
            stall_timeout: Duration::from_secs(30),
            lookup_ttl: Duration::ZERO,
            keys: None,
            is_fallback_off: Arc::default(),
        }
    }
}

impl Settings {
    /// Returns the effective write quorum: `wanted`, capped at the number of nodes if the cluster
    /// may begin small.
    pub(crate) fn possible(&self, wanted: u8, nodes: &[NodeView]) -> u8 {
        if !self.begins_small {
            return wanted;
        }
        let used = nodes.iter().filter(|node| node.counts_for_quorum());
        used.take(wanted.into()).count().max(1) as u8
    }
}

/// The object service. Clones share their state. Its background tasks end when the last clone is
/// dropped.
#[derive(Clone)]
pub struct Objects {
    pub(crate) inner: Arc<Inner>,
    /// Whether the data that this clone writes may use the [reserve](crate::reserve).
    pub(crate) uses_reserve: bool,
}

pub(crate) struct Inner {
    pub meta: Arc<dyn Metadata>,
    pub nodes: Nodes,
    pub nodes_with_reserve: Nodes,
    pub memory: Memory,
    pub read_cache: Arc<ReadCache>,
    pub frame_memory: FrameMemory,
    pub keeper: LeaseKeeper,
    pub lookups: Lookups,
    pub part_lists: PartLists,
    pub full_buckets: FullBuckets,
    pub settings: Settings,
    pub late: mpsc::Sender<LateAck>,
    pub bad: mpsc::Sender<Change>,
    pub unfinished: mpsc::Sender<Unfinished>,
    /// Number of reads of stripes that had to rebuild shards.
    pub degraded: AtomicU64,
    /// Number of encrypted blocks whose authentication tags were wrong.
    pub forged: AtomicU64,
    /// The feature level that all coordinators are known to support. A release that adds commands
    /// has a higher level.
    pub level: AtomicU32,
    pub keys: platform::sync::Mutex<Option<KnownKeys>>,
    pub peer_keys: platform::sync::Mutex<PeerKeys>,
    pub secret_risk: OnceLock<SecretRisk>,
    pub sources: OnceLock<Arc<dyn Sources>>,
    /// The newest version of the access and KMS keys that any response has reported. The version in
    /// the view can be older.
    pub newest_keys: platform::sync::Mutex<KeysVersion>,
    view: watch::Receiver<Arc<ClusterView>>,
    _background: JoinSet<()>,
}

impl Objects {
    /// Starts a service. `connect` creates connections to the nodes of the cluster view.
    pub fn start(meta: Arc<dyn Metadata>, connect: Arc<dyn Connect>, settings: Settings) -> Self {
        let (view_sender, view) = watch::channel(Arc::new(ClusterView::default()));
        let (late, late_responses) = mpsc::channel(NOTES);
        let (bad, bad_reports) = mpsc::channel(NOTES);
        let (unfinished, bodies) = mpsc::channel(MAX_UNFINISHED);
        let keeper = LeaseKeeper::new();
        let mut background = JoinSet::new();
        background.spawn(essential(
            "view",
            follow::watch_view(meta.clone(), view_sender),
        ));
        background.spawn(essential(
            "late answers",
            follow::confirm_late(meta.clone(), late_responses),
        ));
        background.spawn(essential(
            "bad copies",
            follow::report_bad(meta.clone(), keeper.clone(), bad_reports),
        ));
        background.spawn(essential(
            "unfinished uploads",
            abort_unfinished(meta.clone(), keeper.clone(), bodies),
        ));
        let (kept, keeping_meta) = (keeper.clone(), meta.clone());
        let holder = domain::level::holder(&settings.holder);
        let minimum_level = settings.minimum_level;
        background.spawn(essential("lease", async move {
            kept.keep(keeping_meta, holder, minimum_level).await
        }));
        let nodes_with_reserve = Nodes::new(view.clone(), Arc::new(IntoReserve(connect.clone())));
        let nodes = Nodes::new(view.clone(), connect);
        background.spawn(essential(
            "reports on nodes",
            follow::report_nodes(meta.clone(), keeper.clone(), nodes.clone()),
        ));
        let memory = Memory::new(settings.budget_bytes);
        platform::pages::fit_pool(settings.budget_bytes);
        let read_cache = Arc::new(ReadCache::new(settings.cache_limit_bytes, memory.clone()));
        if read_cache.is_enabled() {
            background.spawn(essential("idle memory", read_cache.clone().release_idle()));
        }
        let (lookups, degraded) = (Lookups::new(settings.lookup_ttl), AtomicU64::new(0));
        let inner = Inner {
            meta,
            nodes,
            nodes_with_reserve,
            read_cache,
            memory,
            frame_memory: FrameMemory::new(settings.budget_bytes),
            keeper,
            lookups,
            part_lists: PartLists::default(),
            full_buckets: FullBuckets::default(),
            settings,
            late,
            bad,
            unfinished,
            degraded,
            forged: AtomicU64::new(0),
            level: AtomicU32::new(0),
            keys: platform::sync::Mutex::default(),
            peer_keys: platform::sync::Mutex::default(),
            secret_risk: OnceLock::new(),
            sources: OnceLock::new(),
            newest_keys: platform::sync::Mutex::default(),
            view,
            _background: background,
        };

        Self {
            inner: Arc::new(inner),
            uses_reserve: false,
        }
    }

    /// Returns the reason why no writes are possible right now; `None` if they are.
    pub fn not_ready(&self) -> Option<String> {
        let view = self.inner.view.get();
        if let Some(reason) = &view.outdated {
            return Some(reason.clone());
        }

        // Only the disks are checked here. The metadata needs no check of its own, because
        // `not_readable` fails without a current lease. Free space is ignored, so that a full store
        // stays ready for reads and deletes.
        let settings = &self.inner.settings;
        let store = Store {
            disks: view.nodes.iter().map(failure_forecast::Disk::of).collect(),
            write_quorum: settings.possible(settings.write_quorum, &view.nodes),
            ..Store::default()
        };
        drop(view);
        store
            .without(|_| false)
            .reasons
            .pop()
            .or_else(|| self.not_readable())
    }

    /// Returns whether the metadata is known to be an old copy. An object or bucket that it lacks
    /// may then exist in the newer metadata, so no client may be told that it does not exist.
    pub fn is_metadata_outdated(&self) -> bool {
        self.inner.view.get().outdated.is_some()
    }

    /// Returns the reason why this gateway cannot read right now, whichever nodes are up.
    pub fn not_readable(&self) -> Option<String> {
        if let Some(reason) = &self.inner.view.get().outdated {
            return Some(reason.clone());
        }
        let locked = self
            .inner
            .keys
            .lock()
            .as_ref()
            .and_then(|keys| keys.keyring.problem());
        self.inner
            .keeper
            .problem()
            .or(locked.map(|error| error.to_string()))
    }

    /// Waits until writes are possible. With `all`, also waits until each new node is formatted or
    /// down, so that the first chunks get all their copies, on the nodes where they belong.
    pub fn until_ready(&self, all: bool) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (mut view, mut lease) = (self.inner.view.clone(), self.inner.keeper.ready());
            let settings = &self.inner.settings;
            let enough = |view: &Arc<ClusterView>| {
                can_begin(
                    &view.nodes,
                    settings.possible(settings.write_quorum, &view.nodes),
                    all,
                )
            };

            // `self` owns the senders, so this only ends when the condition is met.
            view.wait_for(enough).await.ok();
            lease.wait_for(|ready| *ready).await.ok();
        })
    }

    /// Returns the cluster view as a channel.
    pub fn views(&self) -> watch::Receiver<Arc<ClusterView>> {
        self.inner.view.clone()
    }

    /// Returns the current cluster view.
    pub fn view(&self) -> Arc<ClusterView> {
        self.inner.view.get()
    }

    /// Returns the id of the current lease, if there is one.
    pub fn lease(&self) -> Option<domain::LogPosition> {
        self.inner.keeper.lease()
    }

    /// Returns the settings.
    pub fn settings(&self) -> &Settings {
        &self.inner.settings
    }

    /// Returns the lowest permitted speed of a download, in bytes per second. It is higher while
    /// other downloads wait for memory.
    pub fn slowest(&self) -> u64 {
        if self.inner.memory.has_starved_reads() {
            SLOWEST_WHEN_SHORT
        } else {
            pace::SLOWEST
        }
    }

    /// Reserves `bytes` of the body budget for a message of `kvfs backup`, until the result is
    /// dropped. Fails with [`ObjectError::Busy`] if other requests hold the memory for too long.
    pub async fn reserve_for_backup(
        &self,
        bytes: usize,
    ) -> Result<datapath::KeepAlive, ObjectError> {
        let limit = self.inner.settings.stall_timeout;
        match tokio::time::timeout(limit, self.inner.memory.backup(bytes)).await {
            Ok(reservations) => {
                self.inner.read_cache.yield_to_requests();
                Ok(Arc::new(reservations))
            }
            Err(_) => Err(ObjectError::Busy {
                waited_s: limit.as_secs(),
            }),
        }
    }

    /// Returns the size of the read cache, and its hits and misses.
    pub fn read_cache_use(&self) -> ReadCacheUse {
        self.inner.read_cache.usage()
    }

    /// Returns the reserved bytes of the body budget, and the number of waiting requests.
    pub fn budget_use(&self) -> (usize, usize) {
        let memory = &self.inner.memory;
        (
            self.inner
                .settings
                .budget_bytes
                .saturating_sub(memory.free()),
            memory.waiting(),
        )
    }

    /// Returns the totals of the requests to each data node of another process, with its address.
    pub fn remote_counters(&self) -> Vec<(String, platform::latency::IoCounters)> {
        self.inner.nodes.remote_counters()
    }

    /// Returns the number of slow data nodes.
    pub fn silent_nodes(&self) -> usize {
        self.inner.nodes.slow_nodes()
    }

    /// Returns the number of reads of stripes that had to rebuild shards.
    pub fn degraded_reads(&self) -> u64 {
        self.inner.degraded.load(Ordering::Relaxed)
    }

    /// Returns the number of reads that have failed because encrypted bytes were changed.
    pub fn forged_reads(&self) -> u64 {
        self.inner.forged.load(Ordering::Relaxed)
    }

    /// Ends the lease for good. Call this after the last request.
    pub fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.inner.keeper.close(&*self.inner.meta).await;
        })
    }

    /// Removes an object if the condition `when` holds.
    pub fn delete<'a>(
        &'a self,
        name: &'a ObjectName,
        when: Precondition,
    ) -> BoxFuture<'a, Result<(), ObjectError>> {
        Box::pin(async move {
            let guard = self.begin()?;
            self.change(
                &guard,
                Change::DeleteObject {
                    name: name.clone(),
                    when,
                },
            )
            .await
            .map(drop)
        })
    }

    /// Creates a bucket that ignores public ACLs, like a new bucket of the S3 API. It has SSE-S3 if
    /// new buckets should be encrypted.
    pub fn create_bucket<'a>(
        &'a self,
        bucket: &'a BucketName,
    ) -> BoxFuture<'a, Result<(), ObjectError>> {
        Box::pin(async move {
            // The names are those of `s3::model::Bucket`.
            let mut settings = serde_json::json!({ "public_access": {
                "block_acls": false, "ignore_acls": true, "block_policy": false, "restrict": false,
            }});
            if self.encrypts_new(bucket) {
                self.newest_key(DEFAULT_KEY).await?;
                settings["encryption"] = serde_json::json!(BucketEncryption::default());
            }
            let change = Change::SetBucket {
                bucket: bucket.clone(),
                seen: None,
                versioning: Versioning::Never,
                attributes: settings.to_string().into_bytes(),
            };
            self.commit(change).await.map(drop)
        })
    }

    /// Removes an empty bucket.
    pub fn delete_bucket<'a>(
        &'a self,
        bucket: &'a BucketName,
    ) -> BoxFuture<'a, Result<(), ObjectError>> {
        Box::pin(async move {
            let guard = self.begin()?;
            self.change(
                &guard,
                Change::DeleteBucket {
                    bucket: bucket.clone(),
                },
            )
            .await
            .map(drop)
        })
    }

    /// Makes a change that needs no data.
    pub fn commit(&self, change: Change) -> BoxFuture<'_, Result<Outcome, ObjectError>> {
        Box::pin(async move {
            let guard = self.begin()?;
            self.change(&guard, change).await
        })
    }

    /// Reads versions, settings, lists or uploads.
    pub async fn query<T>(&self, query: Query<T>) -> Result<T, ObjectError> {
        let response = self.read_metadata(query.request()).await?;
        Ok(query.result(response)?)
    }

    /// Returns the nodes to which this clone writes chunks and stripes.
    pub(crate) fn nodes_for_writes(&self) -> Nodes {
        if self.uses_reserve {
            self.inner.nodes_with_reserve.clone()
        } else {
            self.inner.nodes.clone()
        }
    }

    /// Fails unless the store has recorded the minimum level. Requests about objects need no such
    /// check, because they need a lease.
    pub fn check_minimum_level(&self) -> BoxFuture<'_, Result<(), MetaError>> {
        let inner = &self.inner;
        Box::pin(async move {
            let level = inner.settings.minimum_level;
            inner
                .keeper
                .check_level(&*inner.meta, level)
                .await
                .map(drop)
        })
    }

    /// Returns the reason if the store is known to be below the minimum level.
    pub fn level_problem(&self) -> Option<String> {
        self.inner.keeper.level_problem()
    }

    /// Returns whether all coordinators support this feature level. A positive result is cached.
    /// Only features above the minimum level need this check.
    pub fn has_level(&self, level: u32) -> BoxFuture<'_, Result<bool, ObjectError>> {
        Box::pin(async move {
            let known = &self.inner.level;
            if known.load(Ordering::Relaxed) < level {
                let query = Query::cluster();
                let facts = self.retrying(|| query.send(&*self.inner.meta)).await?;
                known.fetch_max(facts.level, Ordering::Relaxed);
            }
            Ok(known.load(Ordering::Relaxed) >= level)
        })
    }

    /// Sends a read with retries. This function is not generic, so that the retry loop is compiled
    /// only once.
    fn read_metadata<'a>(
        &'a self,
        read: &'a Read,
    ) -> BoxFuture<'a, Result<ReadResponse, ObjectError>> {
        Box::pin(self.checked_read(read))
    }

    /// Returns a page of a bucket's objects.
    pub fn list<'a>(
        &'a self,
        query: &'a ListQuery,
    ) -> BoxFuture<'a, Result<ListPage, ObjectError>> {
        Box::pin(async move {
            let page = self.retrying(|| self.inner.meta.list(query)).await?;
            self.confirm_keys().await?;
            Ok(page)
        })
    }

    /// Returns up to `limit` buckets after `after`.
    pub fn buckets<'a>(
        &'a self,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<(BucketName, BucketRow)>, ObjectError>> {
        Box::pin(async move {
            let page = self
                .retrying(|| self.inner.meta.buckets(after, limit))
                .await?;
            self.confirm_keys().await?;
            Ok(page)
        })
    }

    /// Begins a request. Until the guard is dropped, garbage collection deletes no chunk that the
    /// request may rely on. Fails without a lease.
    pub(crate) fn begin(&self) -> Result<WatermarkGuard, ObjectError> {
        self.inner
            .keeper
            .begin()
            .ok_or_else(|| ObjectError::NotReady("no lease from a coordinator".into()))
    }

    /// Makes a change. Repeats the request until the deadline; its number ensures that it is
    /// executed once.
    pub(crate) async fn change(
        &self,
        guard: &WatermarkGuard,
        change: Change,
    ) -> Result<Outcome, ObjectError> {
        // This guard is dropped after `request`. If the outcome is still unknown then, it triggers
        // a renewal, which tells the coordinators to refuse the change if it arrives late.
        let undecided = self.inner.keeper.undecided();
        let request = guard.request();
        let outcome = self.change_as(&request, change).await;
        if !matches!(outcome, Err(ObjectError::Meta(_))) {
            undecided.decided();
        }
        outcome
    }

    /// Makes a change with an existing request number.
    pub(crate) async fn change_as(
        &self,
        request: &ChangeNumber,
        change: Change,
    ) -> Result<Outcome, ObjectError> {
        let has_options = change.records_author() && self.allows_options(request).await?;
        let change = match change {
            Change::Put(put) if !has_options => put.into_fixed_variant(),
            change => change,
        };
        let _forget = self.inner.lookups.forget_after(|| change.objects());
        let changed = self.checked_change(request, &change, has_options).await?;
        Ok(changed.outcome?)
    }

    /// Returns whether this change may have [optional fields](crate::options_support).
    async fn allows_options(&self, request: &ChangeNumber) -> Result<bool, ObjectError> {
        let keeper = &self.inner.keeper;
        let lease = request.lease();
        if let Some(is_allowed) = keeper.allows_options(lease) {
            return Ok(is_allowed);
        }
        // Box this rarely used future, so that it does not enlarge the future of every change.
        let query = Query::cluster();
        let facts = Box::pin(self.retrying(|| query.send(&*self.inner.meta))).await?;
        Ok(keeper.note_levels(&facts, lease))
    }

    /// Repeats a change until it gets a reply.
    pub(crate) async fn send_change(
        &self,
        request: &ChangeNumber,
        change: &Change,
        options: &ChangeOptions,
    ) -> Result<Changed, ObjectError> {
        let (meta, doubtful) = (&self.inner.meta, AtomicBool::new(false));
        let attempt = || async {
            let session = request.session();
            let response = if *options == ChangeOptions::default() {
                meta.change(session, change.clone()).await
            } else {
                meta.change_with(session, change.clone(), options.clone())
                    .await
            };
            doubtful.fetch_or(
                matches!(response, Err(MetaError::OutcomeUnknown { .. })),
                Ordering::Relaxed,
            );
            response
        };

        let changed = self.retrying(attempt).await?;
        self.inner.keeper.learn(changed.index);
        if let Err(Refusal::QuotaExceeded { bucket, .. }) = &changed.outcome {
            self.inner.full_buckets.add(bucket);
        }
        match changed.outcome {
            // The lease has ended, and with it the record of earlier attempts. So it is unknown
            // whether one of them succeeded.
            Err(gone @ (Refusal::LeaseGone | Refusal::Forgotten { .. }))
                if doubtful.load(Ordering::Relaxed) =>
            {
                Err(MetaError::OutcomeUnknown {
                    reason: format!("an earlier attempt got no response, and then {gone}"),
                })?
            }
            _ => Ok(changed),
        }
    }

    /// Repeats a request while the metadata is unavailable. Changes with an unknown outcome are
    /// repeated too, which is safe because of their number.
    pub(crate) async fn retrying<T, F, A>(&self, attempt: A) -> Result<T, ObjectError>
    where
        F: Future<Output = Result<T, MetaError>>,
        A: Fn() -> F,
    {
        let begun = tokio::time::Instant::now();
        let deadline = begun + self.inner.settings.deadline;
        // The deadline ends only the retries, because a coordinator that has not responded yet may
        // be waiting for a disk that spins up.
        let last_response = deadline.max(begun + RESPONSE_WITHIN);
        let mut unknown = None;
        loop {
            let error = match tokio::time::timeout_at(last_response, attempt()).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(
                    error @ (MetaError::Unavailable { .. }
                    | MetaError::NotLeader { .. }
                    | MetaError::OutcomeUnknown { .. }),
                )) => error,
                Ok(Err(error)) => return Err(error.into()),
                Err(_) => MetaError::OutcomeUnknown {
                    reason: "the coordinators did not respond within the deadline".into(),
                },
            };
            if matches!(error, MetaError::OutcomeUnknown { .. }) {
                unknown = Some(error.clone());
            }
            if tokio::time::Instant::now() + RETRY_EVERY >= deadline {
                return Err(unknown.unwrap_or(error).into());
            }
            tokio::time::sleep(RETRY_EVERY).await;
        }
    }

    /// Returns the storage class of new objects: the preferred one, if it exists.
    pub fn class(&self) -> ClassId {
        let preferred = self.inner.settings.prefer.as_deref();
        preferred
            .and_then(|class| self.inner.view.get().class(class))
            .unwrap_or_default()
    }
}

/// Returns whether `quorum` nodes are formatted and, with `all`, no other node is about to be.
fn can_begin(nodes: &[NodeView], quorum: u8, all: bool) -> bool {
    let formatted = nodes.iter().filter(|node| node.incarnation.is_some());
    let coming = |node: &NodeView| node.incarnation.is_none() && node.health != Health::Down;
    formatted.count() >= usize::from(quorum) && !(all && nodes.iter().any(coming))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_metadata::{FakeMetadata, Fault, NoNodes};

    #[test]
    fn only_the_size_of_the_cluster_lowers_the_quorum() {
        // `s` is formatted, `d` is down, `l` is lost, and `n` is new.
        let node = |kind| NodeView {
            incarnation: "sd".contains(kind).then_some(domain::Incarnation(1)),
            boot: (kind == 'l').into(),
            health: if kind == 's' {
                Health::Up
            } else {
                Health::Down
            },
            ..NodeView::unregistered("dn1:8080")
        };
        let settings = Settings {
            begins_small: true,
            ..Settings::default()
        };
        for (kinds, expected) in [
            ("", 1),
            ("s", 1),
            ("sn", 1),
            ("sd", 2),
            ("sl", 2),
            ("sss", 2),
        ] {
            let nodes: Vec<_> = kinds.chars().map(node).collect();
            assert_eq!(settings.possible(2, &nodes), expected, "{kinds}");
            assert_eq!(Settings::default().possible(2, &nodes), 2);
        }
    }

    #[test]
    fn a_start_waits_for_new_nodes_unless_they_are_down() {
        // `s` is formatted, `n` is new, and `d` is new and down.
        let node = |kind| NodeView {
            incarnation: (kind == 's').then_some(domain::Incarnation(1)),
            health: if kind == 'd' {
                Health::Down
            } else {
                Health::Suspect
            },
            ..NodeView::unregistered("dn1:8080")
        };
        let cases = [
            ("sss", true),
            ("ssn", false),
            ("sssn", false),
            ("ssd", true),
            ("sdd", false),
        ];
        for (kinds, expected) in cases {
            let nodes: Vec<_> = kinds.chars().map(node).collect();
            assert_eq!(can_begin(&nodes, 2, true), expected, "{kinds}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn not_ready_while_the_metadata_do_not_respond() {
        let meta = Arc::new(FakeMetadata::default());
        let settings = Settings {
            write_quorum: 0,
            ..Settings::default()
        };

        let objects = Objects::start(meta.clone(), Arc::new(NoNodes), settings);
        objects.until_ready(false).await;
        // waits: the clock is paused; the lease is renewed meanwhile.
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(objects.not_ready(), None);

        *meta.fault.lock() = Fault::Unavailable;
        // waits: the clock is paused; a short election must not make the gateway unready.
        tokio::time::sleep(Duration::from_secs(8)).await;
        assert_eq!(objects.not_ready(), None);
        // waits: the clock is paused; several renewals fail.
        tokio::time::sleep(Duration::from_secs(12)).await;
        assert!(objects.not_ready().is_some());

        *meta.fault.lock() = Fault::None;
        // waits: the clock is paused; the next renewal succeeds.
        tokio::time::sleep(Duration::from_secs(6)).await;
        assert_eq!(objects.not_ready(), None);
    }
}
