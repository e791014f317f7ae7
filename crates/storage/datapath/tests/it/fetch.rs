//! Fetches a file from sources in the same process that hang or are slow.

use std::sync::Arc;
use std::time::Duration;

use api::ChunkStore;
use api::chunk_store::CHUNK_TIMEOUT;
use api::chunk_store::fetch::{Fetch, FetchError, SourceFile};
use bytes::Bytes;
use datapath::BackgroundMemory;
use domain::registry::NodeState;
use domain::view::{Health, NodeView};
use domain::{ChunkId, ClassId, Crc32c, NodeId};
use testkit::mem_chunk_store::{Fault, MemChunkStore};
use tokio::time::Instant;

use crate::InMemory;

/// Copies a chunk from local sources with these faults, none of which may be reported as bad.
async fn copy(faults: &[Fault], local_timeout: Option<Duration>) -> Result<(), FetchError> {
    let bytes = Bytes::from_static(b"a chunk");
    let (id, crc) = (ChunkId::of(&bytes), Crc32c::of(&bytes));
    let (mut counted, mut stores) = (Vec::new(), Vec::new());
    for (number, fault) in (0u32..).zip(faults) {
        let store = MemChunkStore::formatted(NodeId(number), u64::from(number) + 1);
        let written = store.put(id, crc, bytes.clone()).await.unwrap();
        store.set_local();
        store.set_fault(fault.clone());
        stores.push(Arc::new(store));
        counted.push(NodeView {
            id: NodeId(number),
            name: format!("disk{number}"),
            addr: format!("disk{number}"),
            incarnation: Some(written.incarnation),
            boot: 0,
            state: NodeState::In,
            health: Health::Up,
            generation: 1,
            domain: String::new(),
            class: ClassId::default(),
            weight: 1,
        });
    }
    let order = Fetch {
        scheme: None,
        files: vec![SourceFile {
            id,
            crc,
            counted,
            doubtful: Vec::new(),
        }],
        index: 0,
        others: Vec::new(),
        file_bytes: 4 << 20,
    };

    let target = MemChunkStore::formatted(NodeId(9), 10);
    let (sources, memory) = (InMemory(stores), BackgroundMemory::default());
    let fetching = datapath::fetch(&sources, &target, &order, &memory, local_timeout);
    let fetched = fetching.await.unwrap();
    assert_eq!(fetched.bad, []);
    fetched.stored?;
    assert_eq!(target.get(id, Some(crc)).await.unwrap(), bytes);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn hanging_local_source_is_skipped_after_its_timeout() {
    let begun = Instant::now();
    let copied = copy(&[Fault::Hang, Fault::None], Some(CHUNK_TIMEOUT)).await;
    assert_eq!(copied, Ok(()));
    assert_eq!(begun.elapsed(), CHUNK_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn slow_local_source_is_left_to_a_fetch_without_a_timeout() {
    let slow = [Fault::Slow(CHUNK_TIMEOUT * 3)];
    let copied = copy(&slow, Some(CHUNK_TIMEOUT)).await;
    assert!(matches!(copied, Err(FetchError::CutOff(_))), "{copied:?}");
    assert_eq!(copy(&slow, None).await, Ok(()));
}
