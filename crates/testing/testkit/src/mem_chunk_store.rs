//! An in-memory data node that can simulate faults.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use api::chunk_store::{
    ChunkPart, DiskHeaderUpdate, Held, MerkleSummary, NodeIdentity, Stored, check_backup_list,
};
use api::{ChunkError, ChunkStore, NodeStatus};
use async_trait::async_trait;
use bytes::Bytes;
use domain::chunking::MAX_CHUNK_BYTES;
use domain::record::HoldingRow;
use domain::{ChunkId, Crc32c, Incarnation, NodeId, Token, merkle};
use platform::sync::Mutex;

use crate::entropy::split_mix;

/// A fault of the store. It stays until it is replaced.
#[derive(Clone, Debug, Default)]
pub enum Fault {
    /// No fault.
    #[default]
    None,
    /// All operations return this error.
    Fail(ChunkError),
    /// Operations never respond.
    Hang,
    /// Writes never respond, because the disk hangs. Reads and the status work.
    HungDisk,
    /// Reads of this chunk never respond.
    HangOn(ChunkId),
    /// All operations are delayed by this time.
    Slow(Duration),
    /// All operations are delayed by this time, but parts of the response arrive in the meantime.
    Trickle(Duration),
    /// Reads return bytes with a flipped bit, but report no error.
    WrongBytes,
    /// Puts are executed, but never respond.
    LoseResponses,
}

/// An in-memory `ChunkStore`.
pub struct MemChunkStore {
    random: Mutex<u64>,
    fault: Mutex<Fault>,
    state: Mutex<MemStoreState>,
    pieces: AtomicU64,
    lists: AtomicU64,
    stat_requests: AtomicU64,
    stat_ids: AtomicU64,
    is_local: AtomicBool,
}

#[derive(Default)]
struct MemStoreState {
    identity: Option<NodeIdentity>,
    chunks: BTreeMap<ChunkId, (Bytes, u64)>,
    draws: u64,
    backups: Option<Bytes>,
}

impl MemChunkStore {
    /// Creates an unformatted store. `seed` determines the random identity that it gets each time
    /// it is formatted.
    pub fn new(seed: u64) -> Self {
        Self {
            random: Mutex::new(seed),
            fault: Mutex::default(),
            state: Mutex::default(),
            pieces: AtomicU64::new(0),
            lists: AtomicU64::new(0),
            stat_requests: AtomicU64::new(0),
            stat_ids: AtomicU64::new(0),
            is_local: AtomicBool::new(false),
        }
    }

    /// Creates a store that is already formatted as `node` of cluster 1.
    pub fn formatted(node: NodeId, seed: u64) -> Self {
        let store = Self::new(seed);
        store.write_disk_header(1, 1, node);
        store
    }

    /// Returns how often [`ChunkStore::deep_scan`] was called.
    pub fn lists(&self) -> u64 {
        self.lists.load(Ordering::Relaxed)
    }

    /// Returns how often [`ChunkStore::stat`] was called, and with how many ids in all.
    pub fn stats(&self) -> (u64, u64) {
        (
            self.stat_requests.load(Ordering::Relaxed),
            self.stat_ids.load(Ordering::Relaxed),
        )
    }

    /// Simulates `fault` from now on.
    pub fn set_fault(&self, fault: Fault) {
        *self.fault.lock() = fault;
    }

    /// Makes the store say that it is in the caller's process.
    pub fn set_local(&self) {
        self.is_local.store(true, Ordering::Relaxed);
    }

    /// Simulates a restart: the chunks are kept, and the count of starts increases. That
    /// invalidates all earlier tokens, which are the values that a delete must present.
    pub fn restart(&self) {
        let mut state = self.state.lock();
        state.draws = 0;
        state.chunks.values_mut().for_each(|(_, draw)| *draw = 0);
        if let Some(identity) = &mut state.identity {
            identity.boot += 1;
        }
    }

    /// Deletes all chunks and the store's identity, as if the disk was replaced.
    pub fn wipe(&self) {
        *self.state.lock() = MemStoreState::default();
    }

    /// Changes the stored bytes of `id`. Returns false if the chunk does not exist.
    pub fn alter(&self, id: ChunkId, change: impl FnOnce(&mut Vec<u8>)) -> bool {
        let mut state = self.state.lock();
        let Some((bytes, _)) = state.chunks.get_mut(&id) else {
            return false;
        };
        let mut altered = bytes.to_vec();
        change(&mut altered);
        *bytes = altered.into();
        true
    }

    fn write_disk_header(&self, cluster_id: u128, generation: u64, node: NodeId) -> NodeIdentity {
        let incarnation = self.draw_incarnation();
        let identity = NodeIdentity {
            cluster_id,
            generation,
            node,
            incarnation,
            boot: 1,
            regression_counter: 0,
        };
        *self.state.lock().identity.insert(identity)
    }

    fn draw_incarnation(&self) -> Incarnation {
        Incarnation(split_mix(&mut self.random.lock()))
    }

    async fn pass(&self) -> Result<(), ChunkError> {
        let fault = self.fault.lock().clone();
        match fault {
            Fault::Fail(error) => Err(error),
            Fault::Hang => std::future::pending().await,
            Fault::Slow(delay) => {
                tokio::time::sleep(delay).await;
                Ok(())
            }
            Fault::Trickle(delay) => {
                let end = tokio::time::Instant::now() + delay;
                while tokio::time::Instant::now() < end {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    if matches!(*self.fault.lock(), Fault::Hang) {
                        std::future::pending().await
                    }
                    self.pieces.fetch_add(1, Ordering::Relaxed);
                }
                Ok(())
            }
            Fault::None
            | Fault::HungDisk
            | Fault::HangOn(_)
            | Fault::WrongBytes
            | Fault::LoseResponses => Ok(()),
        }
    }

    async fn pass_write(&self) -> Result<(), ChunkError> {
        self.pass().await?;
        let hung = matches!(*self.fault.lock(), Fault::HungDisk);
        if hung {
            std::future::pending().await
        }
        Ok(())
    }

    async fn response(&self) {
        let lost = matches!(*self.fault.lock(), Fault::LoseResponses);
        if lost {
            std::future::pending().await
        }
    }

    fn with<T>(
        &self,
        work: impl FnOnce(&mut MemStoreState, NodeIdentity) -> Result<T, ChunkError>,
    ) -> Result<T, ChunkError> {
        let mut state = self.state.lock();
        let identity = state.identity.ok_or_else(|| ChunkError::NotThisNode {
            reason: "the node is not formatted".into(),
        })?;
        work(&mut state, identity)
    }
}

impl MemStoreState {
    fn draw(
        &mut self,
        identity: NodeIdentity,
        id: ChunkId,
        present: bool,
    ) -> Result<Stored, ChunkError> {
        self.draws += 1;
        let draw = self.draws;
        self.chunks
            .get_mut(&id)
            .ok_or(ChunkError::Missing { id })?
            .1 = draw;
        Ok(Stored {
            incarnation: identity.incarnation,
            token: Token {
                boot: identity.boot,
                draw,
            },
            present,
        })
    }

    /// Returns the chunks whose ids begin with `first`.
    fn bucket(&self, first: u8) -> impl Iterator<Item = (&ChunkId, &(Bytes, u64))> {
        let mut from = [0; 32];
        from[0] = first;
        let chunks = self.chunks.range(ChunkId::from_bytes(from)..);
        chunks.take_while(move |(id, _)| id.as_bytes()[0] == first)
    }

    fn held(&self, identity: NodeIdentity, id: ChunkId) -> Option<Held> {
        let (bytes, draw) = self.chunks.get(&id)?;
        Some(Held {
            id,
            length: bytes.len() as u64,
            token: Token {
                boot: identity.boot,
                draw: *draw,
            },
        })
    }
}

#[async_trait]
impl ChunkStore for MemChunkStore {
    fn is_local(&self) -> bool {
        self.is_local.load(Ordering::Relaxed)
    }

    async fn put(&self, id: ChunkId, crc: Crc32c, bytes: Bytes) -> Result<Stored, ChunkError> {
        self.pass_write().await?;
        let stored = self.with(|state, identity| {
            let wrong = |what: &str| {
                Err(ChunkError::Mismatch {
                    id,
                    what: what.into(),
                })
            };
            if bytes.len() > MAX_CHUNK_BYTES as usize {
                return wrong("length");
            }
            if crc != Crc32c::of(&bytes) {
                return wrong("checksum");
            }
            let known = state.chunks.get(&id).map(|(stored, _)| *stored == bytes);
            if known == Some(false) && !id.names(&bytes) {
                return wrong("id");
            }
            state.chunks.insert(id, (bytes, 0));
            state.draw(identity, id, known == Some(true))
        })?;
        self.response().await;
        Ok(stored)
    }

    async fn touch(&self, id: ChunkId) -> Result<Stored, ChunkError> {
        self.pass_write().await?;
        self.with(|state, identity| state.draw(identity, id, true))
    }

    async fn get(&self, id: ChunkId, crc: Option<Crc32c>) -> Result<Bytes, ChunkError> {
        self.pass().await?;
        if matches!(*self.fault.lock(), Fault::HangOn(hangs) if hangs == id) {
            std::future::pending().await
        }
        let bytes = self.with(|state, _| {
            state
                .chunks
                .get(&id)
                .map(|(bytes, _)| bytes.clone())
                .ok_or(ChunkError::Missing { id })
        })?;
        if !crc.map_or_else(|| id.names(&bytes), |crc| crc == Crc32c::of(&bytes)) {
            return Err(ChunkError::Damaged { id });
        }
        if matches!(*self.fault.lock(), Fault::WrongBytes) && !bytes.is_empty() {
            let mut wrong = bytes.to_vec();
            wrong[0] ^= 1;
            return Ok(wrong.into());
        }

        Ok(bytes)
    }

    async fn get_range(
        &self,
        id: ChunkId,
        crc: Crc32c,
        range: Range<u32>,
    ) -> Result<ChunkPart, ChunkError> {
        let bytes = self.get(id, Some(crc)).await?;
        let what = "range".into();
        ChunkPart::of(&bytes, &range).ok_or(ChunkError::Mismatch { id, what })
    }

    fn pieces_received(&self) -> u64 {
        self.pieces.load(Ordering::Relaxed)
    }

    async fn stat(&self, ids: &[ChunkId]) -> Result<Vec<Held>, ChunkError> {
        self.stat_requests.fetch_add(1, Ordering::Relaxed);
        self.stat_ids.fetch_add(ids.len() as u64, Ordering::Relaxed);
        self.pass().await?;
        self.with(|state, identity| {
            Ok(ids
                .iter()
                .filter_map(|id| state.held(identity, *id))
                .collect())
        })
    }

    async fn delete(&self, id: ChunkId, token: Token) -> Result<(), ChunkError> {
        self.pass_write().await?;
        self.with(|state, identity| {
            let present = state
                .held(identity, id)
                .ok_or(ChunkError::Missing { id })?
                .token;
            if present != token {
                return Err(ChunkError::Touched {
                    id,
                    named: token,
                    present,
                });
            }
            state.chunks.remove(&id);
            Ok(())
        })
    }

    async fn inventory(
        &self,
        after: Option<ChunkId>,
        limit: usize,
    ) -> Result<Vec<ChunkId>, ChunkError> {
        self.pass().await?;
        self.with(|state, _| {
            let from = after.map_or(Unbounded, Excluded);
            let chunks = state.chunks.range((from, Unbounded));
            Ok(chunks.take(limit).map(|(id, _)| *id).collect())
        })
    }

    async fn merkle(&self) -> Result<MerkleSummary, ChunkError> {
        self.pass().await?;
        self.with(|state, _| {
            let ids = |first| state.bucket(first).map(|(id, _)| id);
            let buckets = std::array::from_fn(|first| merkle::bucket(ids(first as u8)));
            Ok(MerkleSummary::of(&buckets))
        })
    }

    async fn merkle_bucket(&self, bucket: u8) -> Result<Vec<ChunkId>, ChunkError> {
        self.pass().await?;
        self.with(|state, _| Ok(state.bucket(bucket).map(|(id, _)| *id).collect()))
    }

    async fn deep_scan(&self, bucket: u8) -> Result<Vec<Held>, ChunkError> {
        self.lists.fetch_add(1, Ordering::Relaxed);
        self.pass().await?;
        self.with(|state, identity| {
            let ids = state.bucket(bucket).map(|(id, _)| id);
            Ok(ids.filter_map(|id| state.held(identity, *id)).collect())
        })
    }

    async fn tally(&self, first: u8) -> Result<Vec<HoldingRow>, ChunkError> {
        self.pass().await?;
        self.with(|state, _| {
            let mut tally = HoldingRow::default();
            for (id, (bytes, _)) in state.bucket(first) {
                tally.add(id, bytes.len() as u64);
            }
            Ok(vec![tally])
        })
    }

    async fn verify(&self, id: ChunkId, _: bool) -> Result<(), ChunkError> {
        self.get(id, None).await.map(drop)
    }

    async fn status(&self) -> Result<NodeStatus, ChunkError> {
        self.pass().await?;
        let state = self.state.lock();
        Ok(NodeStatus {
            pass: None,
            identity: state.identity,
            free_bytes: 1 << 40,
            total_bytes: 1 << 40,
            reserve_bytes: 1 << 30,
            free_inodes: u64::MAX,
            reserve_inodes: 0,
            chunks: state.chunks.len() as u64,
            poisoned: None,
            disk_wait_ms: if matches!(*self.fault.lock(), Fault::HungDisk) {
                60_000
            } else {
                0
            },
            // Each store reports a device of its own.
            device: state
                .identity
                .map_or(0, |identity| u64::from(identity.node.0)),
        })
    }

    async fn format(
        &self,
        cluster_id: u128,
        generation: u64,
        node: NodeId,
    ) -> Result<NodeIdentity, ChunkError> {
        self.pass_write().await?;
        let known = self.state.lock().identity;
        match known {
            None => Ok(self.write_disk_header(cluster_id, generation, node)),
            Some(known) if (known.cluster_id, known.node) == (cluster_id, node) => {
                if generation < known.generation {
                    return Err(ChunkError::Superseded {
                        named: generation,
                        obeyed: known.generation,
                    });
                }
                Ok(*self.state.lock().identity.insert(NodeIdentity {
                    generation,
                    ..known
                }))
            }
            Some(known) => Err(ChunkError::NotThisNode {
                reason: format!("the node is already formatted as {}", known.node),
            }),
        }
    }

    async fn set_regression_counter(
        &self,
        regression_counter: u64,
    ) -> Result<NodeIdentity, ChunkError> {
        self.pass_write().await?;
        self.with(|state, known| {
            let identity = NodeIdentity {
                regression_counter: known.regression_counter.max(regression_counter),
                ..known
            };
            Ok(*state.identity.insert(identity))
        })
    }

    async fn update_disk_header(
        &self,
        disk_header: DiskHeaderUpdate,
    ) -> Result<NodeIdentity, ChunkError> {
        self.pass_write().await?;
        if disk_header.was.is_none() && self.state.lock().identity.is_none() {
            return Ok(self.write_disk_header(
                disk_header.cluster_id,
                disk_header.generation,
                disk_header.node,
            ));
        }
        let incarnation = self.draw_incarnation();
        self.with(|state, known| {
            match (
                Some(known.incarnation) == disk_header.was,
                known.node == disk_header.node,
            ) {
                _ if known.cluster_id != disk_header.cluster_id => Err(ChunkError::NotThisNode {
                    reason: "the node belongs to another cluster".into(),
                }),
                (false, true) => Ok(known),
                (false, false) => Err(ChunkError::NotThisNode {
                    reason: format!("the node is {}", known.node),
                }),
                (true, _) => {
                    let DiskHeaderUpdate {
                        cluster_id,
                        generation,
                        node,
                        ..
                    } = disk_header;
                    let boot = known.boot.max(disk_header.boot) + 1;
                    Ok(*state.identity.insert(NodeIdentity {
                        cluster_id,
                        generation,
                        node,
                        incarnation,
                        boot,
                        regression_counter: 0,
                    }))
                }
            }
        })
    }

    async fn set_backups(&self, list: Bytes) -> Result<(), ChunkError> {
        check_backup_list(&list)?;
        self.pass_write().await?;
        self.with(|state, _| {
            state.backups = Some(list);
            Ok(())
        })
    }

    async fn backups(&self) -> Result<Option<Bytes>, ChunkError> {
        self.pass().await?;
        self.with(|state, _| Ok(state.backups.clone()))
    }
}
