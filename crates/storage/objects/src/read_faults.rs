//! Tests of reads from nodes that fail in the middle of a chunk, and of reads from the cache.

#[cfg(test)]
mod remote;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use api::metadata::LookupResult;
use api::{ChunkError, ChunkStore};
use bytes::Bytes;
use datapath::Connect;
use domain::change::Change;
use domain::compression::{Codec, Compressed, CompressedLength};
use domain::located::{LocatedChunk, LocatedExtent};
use domain::record::{ChunkRef, ObjectName, ObjectRow};
use domain::registry::NodeState;
use domain::view::{ClusterView, Health, NodeView};
use domain::{BucketName, ChunkId, ClassId, Crc32c, Incarnation, LogPosition, NodeId, ObjectKey};
use futures_util::{StreamExt, TryStreamExt, stream};
use testkit::mem_chunk_store::{Fault, MemChunkStore};

use crate::compression::{FrameMemory, compress_again};
use crate::error::BodyError;
use crate::fake_metadata::FakeMetadata;
use crate::incoming::Incoming;
use crate::memory::{Memory, RANGE_BYTES};
use crate::{GetRequest, ObjectError, ObjectReader, Objects, Settings};

const MIB: usize = 1 << 20;

/// An object whose chunks are on three nodes. Node 0 is asked first.
struct Stored {
    bytes: Bytes,
    nodes: Vec<Arc<MemChunkStore>>,
    meta: Arc<FakeMetadata>,
    objects: Objects,
}

struct InMemory(Vec<Arc<MemChunkStore>>);

impl Connect for InMemory {
    fn connect(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        self.0[node.id.0 as usize].clone()
    }
}

fn view_of(id: NodeId) -> NodeView {
    NodeView {
        id,
        name: id.to_string(),
        addr: id.to_string(),
        incarnation: Some(Incarnation(1)),
        boot: 0,
        state: NodeState::In,
        health: Health::Up,
        generation: 1,
        domain: String::new(),
        class: ClassId::default(),
        weight: 1,
    }
}

impl Stored {
    /// Stores an object with chunks of these lengths.
    async fn new(chunks: &[usize]) -> Self {
        let size: usize = chunks.iter().sum();
        let bytes: Bytes = (0..size)
            .map(|at| (at.wrapping_mul(at) >> 9) as u8)
            .collect();
        Self::of(bytes, None, chunks).await
    }

    /// Stores a compressed text of this length in one chunk.
    async fn text(size: usize) -> Self {
        let lines = (0_u64..).map(|nth| format!("GET /photos/{}.jpg 200\n", nth * nth));
        let bytes: Bytes = lines.flat_map(String::into_bytes).take(size).collect();
        let mut body = stream::iter([Ok::<_, BodyError>(bytes.clone())]);
        let body = Incoming::new(&mut body, Duration::from_secs(30), Memory::new(64 * MIB));
        let memory = FrameMemory::new(64 * MIB);
        let frames = compress_again(body, size as u64, &memory).await.unwrap();
        let frames = frames.try_collect::<Vec<Bytes>>().await.unwrap().concat();
        let length = frames.len();
        Self::of(bytes, Some(frames.into()), &[length]).await
    }

    /// Stores an object whose chunks hold `frames` if it is compressed, and otherwise `bytes`.
    async fn of(bytes: Bytes, frames: Option<Bytes>, chunks: &[usize]) -> Self {
        let ids = [NodeId(0), NodeId(1), NodeId(2)];
        let nodes = ids.map(|id| Arc::new(MemChunkStore::formatted(id, 1)));
        let size = bytes.len();
        let compressed = frames.as_ref().map(|frames| Compressed {
            codec: Codec::ZstdFrames,
            original_bytes: size as u64,
            length: CompressedLength(frames.len() as u64),
        });

        let (mut located, mut rest) = (Vec::new(), frames.unwrap_or_else(|| bytes.clone()));
        for length in chunks {
            let bytes = rest.split_to(*length);
            let chunk = ChunkRef {
                id: ChunkId::of(&bytes),
                length: *length as u32,
                crc: Crc32c::of(&bytes),
            };
            for node in &nodes {
                let stored = node.put(chunk.id, chunk.crc, bytes.clone()).await;
                stored.expect("a put without a fault");
            }
            let nodes = ids.to_vec();
            located.push(LocatedChunk { chunk, nodes });
        }

        let meta = Arc::new(FakeMetadata::default());
        *meta.view.lock() = ClusterView {
            revision: 1,
            nodes: ids.map(view_of).into(),
            ..ClusterView::default()
        };
        *meta.found.lock() = Some(LookupResult {
            envelope: None,
            compressed,
            remote: None,
            index: 1,
            version: LogPosition(1),
            row: ObjectRow {
                size: size as u64,
                etag: String::new(),
                content_type: String::new(),
                user_metadata: vec![],
                body: LogPosition(1),
                revision: 1,
                created_ms: 0,
            },
            extents: 1,
            class: ClassId::default(),
            first: LocatedExtent::Chunks(located),
        });
        let connect = Arc::new(InMemory(nodes.to_vec()));
        let settings = Settings {
            cache_limit_bytes: 256 * MIB,
            ..Settings::default()
        };
        let objects = Objects::start(meta.clone(), connect, settings);
        objects.until_ready(false).await;
        Self {
            bytes,
            nodes: nodes.to_vec(),
            meta,
            objects,
        }
    }

    async fn open(&self) -> ObjectReader {
        self.open_with_quorum(1).await
    }

    async fn open_with_quorum(&self, read_quorum: u8) -> ObjectReader {
        let name = ObjectName {
            bucket: BucketName::parse("b").expect("a bucket"),
            key: ObjectKey::parse(b"k").expect("a key"),
        };
        let request = GetRequest { name, read_quorum };
        self.objects.open(request).await.expect("the object exists")
    }

    /// Reads `range`. The node that is asked first gets `fault` after its first response.
    async fn read(&self, range: Range<usize>, fault: Fault) -> Result<Bytes, ObjectError> {
        let reader = self.open().await;
        let range = range.start as u64..range.end as u64;
        let mut body = reader.read(range).await?;
        let mut all = Vec::new();
        while let Some(chunk_range) = body.next().await {
            let chunk_range = chunk_range?;
            assert!(!chunk_range.is_empty() && chunk_range.len() <= RANGE_BYTES as usize);
            all.extend_from_slice(&chunk_range);
            self.nodes[0].set_fault(fault.clone());
        }
        self.nodes[0].set_fault(Fault::None);
        Ok(all.into())
    }

    /// Reads `range` as the get of a client does, and returns the number of bytes from the cache.
    async fn get(&self, range: Range<usize>) -> Result<usize, ObjectError> {
        let before = self.objects.read_cache_use().hit_bytes;
        let mut reader = self.open().await;
        reader.allow_cache();
        let body = reader.read(range.start as u64..range.end as u64).await?;
        let all = body.try_collect::<Vec<Bytes>>().await?.concat();
        assert!(all == self.bytes[range.clone()], "{range:?}");
        Ok((self.objects.read_cache_use().hit_bytes - before) as usize)
    }

    /// Reads `range` just often enough for it to enter the cache.
    async fn get_often(&self, range: Range<usize>) {
        for _ in 0..3 {
            self.get(range.clone()).await.unwrap();
        }
    }

    fn cached_bytes(&self) -> usize {
        self.objects.read_cache_use().bytes as usize
    }

    fn reports(&self) -> usize {
        let changes = self.meta.changes.lock();
        let is_report = |change: &&Change| matches!(change, Change::Report { .. });
        changes.iter().filter(is_report).count()
    }
}

#[tokio::test(start_paused = true)]
async fn ranges_begin_and_end_anywhere() {
    let stored = Stored::new(&[4 * MIB, 1, MIB + 1, 300_000]).await;
    let size = stored.bytes.len();
    #[rustfmt::skip]
    let ranges = [
        0..size, 0..1, 0..MIB, 5..MIB + 5, MIB - 1..MIB + 1, 3 * MIB + 7..4 * MIB,
        4 * MIB..4 * MIB + 1, 4 * MIB - 1..size - 1, size - 1..size, 0..0,
    ];
    for range in ranges {
        let read = stored.read(range.clone(), Fault::None).await;
        let same = read.unwrap() == stored.bytes[range.clone()];
        assert!(same, "{range:?}");
    }

    let empty = Stored::new(&[]).await;
    assert_eq!(empty.read(0..0, Fault::None).await.unwrap(), Bytes::new());
}

#[tokio::test(start_paused = true)]
async fn other_nodes_send_the_rest_of_a_chunk() {
    let (id, reason) = (ChunkId::of(b""), String::from("the process has ended"));
    let faults = [
        (Fault::WrongBytes, 2),
        (Fault::Fail(ChunkError::Missing { id }), 2),
        (Fault::Fail(ChunkError::Unreachable { reason }), 0),
        (Fault::Hang, 0),
    ];
    for (fault, reports) in faults {
        let stored = Stored::new(&[16 * MIB, 4 * MIB]).await;
        for range in [0..stored.bytes.len(), 100..18 * MIB + 100] {
            let read = stored.read(range.clone(), fault.clone()).await;
            let same = read.unwrap() == stored.bytes[range.clone()];
            assert!(same, "{range:?} with {fault:?}");
        }
        // waits: the clock is paused; the reports are sent meanwhile.
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(
            stored.reports(),
            2 * reports,
            "{fault:?}: one report for each chunk and read"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn wrong_bytes_end_the_download() {
    let stored = Stored::new(&[4 * MIB]).await;
    let mut body = stored.open().await.read(0..4 << 20).await.unwrap();
    let first = body.next().await.unwrap().unwrap();
    assert!(first == stored.bytes[..first.len()]);
    for node in &stored.nodes {
        node.set_fault(Fault::WrongBytes);
    }
    let mut received = first.len();
    while let Ok(chunk_range) = body.next().await.expect("the end must be an error") {
        assert!(chunk_range == stored.bytes[received..received + chunk_range.len()]);
        received += chunk_range.len();
    }
    assert!(received < 4 * MIB);
}

#[tokio::test(start_paused = true)]
async fn only_readers_that_ask_for_the_cache_can_miss_damage() {
    let stored = Stored::new(&[4 * MIB, MIB + 300_000]).await;
    let size = stored.bytes.len();
    let read = async |reader: ObjectReader, range: Range<usize>| {
        let mut body = reader.read(range.start as u64..range.end as u64).await?;
        let mut all = Vec::new();
        while let Some(chunk_range) = body.next().await {
            all.extend_from_slice(&chunk_range?);
        }
        assert!(all == stored.bytes[range.clone()], "{range:?}");
        Ok::<_, ObjectError>(())
    };
    for _ in 0..3 {
        read(stored.open().await, 0..size).await.unwrap();
    }
    assert_eq!(stored.objects.read_cache_use().bytes, 0);

    let ranges = [0..size, 5..MIB / 2 + 5, 6..MIB / 2 + 6, MIB..3 * MIB];
    // The third read fills the cache.
    for fault in [Fault::None, Fault::None, Fault::None, Fault::WrongBytes] {
        for node in &stored.nodes {
            node.set_fault(fault.clone());
        }
        for range in ranges.clone() {
            let mut reader = stored.open().await;
            reader.allow_cache();
            read(reader, range).await.unwrap();
        }
    }
    assert!(read(stored.open().await, 0..size).await.is_err());
    let mut with_quorum = stored.open_with_quorum(2).await;
    with_quorum.allow_cache();
    assert!(read(with_quorum, MIB..2 * MIB).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_popular_text_is_cached_only_decoded_and_serves_any_long_range() {
    const SIZE: usize = 3 * MIB + 1000;
    let stored = Stored::text(SIZE).await;
    stored.get_often(0..SIZE).await;
    assert_eq!(stored.cached_bytes(), SIZE);

    for node in &stored.nodes {
        node.set_fault(Fault::WrongBytes);
    }
    for range in [0..SIZE, 5..MIB / 2, MIB - 1..2 * MIB + 1, 2 * MIB..SIZE] {
        assert_eq!(stored.get(range.clone()).await.unwrap(), range.len());
    }
    assert!(stored.open().await.read(0..SIZE as u64).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_download_decodes_only_the_pieces_that_are_not_cached() {
    const SIZE: usize = 5 * MIB + 1000;
    let stored = Stored::text(SIZE).await;
    // Only the pieces that a range covers entirely enter the cache.
    stored.get_often(MIB - 7..2 * MIB + 7).await;
    stored.get_often(3 * MIB..5 * MIB - 1).await;
    assert_eq!(stored.cached_bytes(), 2 * MIB);

    assert_eq!(stored.get(0..SIZE).await.unwrap(), 2 * MIB);
    assert_eq!(stored.get(MIB + 9..3 * MIB + 9).await.unwrap(), MIB);
    assert_eq!(stored.get(MIB..MIB + 4096).await.unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_body_that_reuses_an_id_does_not_get_the_decoded_bytes_of_the_earlier_one() {
    let stored = Stored::text(MIB).await;
    stored.get_often(0..MIB).await;
    assert_eq!(stored.get(0..MIB).await.unwrap(), MIB);

    stored.meta.found.lock().as_mut().unwrap().row.created_ms += 1;
    let name = ObjectName {
        bucket: BucketName::parse("b").unwrap(),
        key: ObjectKey::parse(b"k").unwrap(),
    };
    stored.objects.inner.lookups.forget(&name);
    assert_eq!(stored.get(0..MIB).await.unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn decoded_hits_stay_within_the_budget_while_connections_hold_them() {
    let stored = Stored::text(MIB).await;
    stored.get_often(0..MIB).await;
    let first_buffer = async || {
        let mut reader = stored.open().await;
        reader.allow_cache();
        let mut body = reader.read(0..MIB as u64).await.unwrap();
        body.next().await.unwrap().unwrap()
    };

    // Connections may hold an eighth of the budget. After that, they get short copies.
    let limit = stored.objects.settings().budget_bytes / 8;
    let mut held = Vec::new();
    for _ in 0..limit / MIB {
        held.push(first_buffer().await);
    }
    assert!(held.iter().all(|bytes| bytes.len() == MIB));
    assert_eq!(stored.objects.budget_use().0, limit);
    assert_eq!(first_buffer().await.len(), 64 << 10);
    assert_eq!(stored.get(0..MIB).await.unwrap(), MIB);

    drop(held);
    assert_eq!(stored.objects.budget_use().0, 0);
}

#[tokio::test(start_paused = true)]
async fn an_idle_gateway_empties_its_cache() {
    for is_compressed in [true, false] {
        let stored = if is_compressed {
            Stored::text(MIB).await
        } else {
            Stored::new(&[MIB]).await
        };
        stored.get_often(0..MIB).await;
        assert_eq!(stored.cached_bytes(), MIB);
        // waits: the clock is paused.
        tokio::time::sleep(Duration::from_secs(121)).await;
        assert_eq!(stored.cached_bytes(), 0);
    }
}
