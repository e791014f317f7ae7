//! After a restore from a backup, processes with the old metadata cannot write or delete.

use api::{ChunkError, ChunkStore};
use bytes::Bytes;
use domain::registry::Directory;
use domain::{ChunkId, Crc32c, Incarnation, NodeId};
use futures_util::future::join_all;
use testkit::chunk_suite::chunk;
use testkit::sim_disk::SimDisk;

use crate::support::{behind_http, no_reserve, node_on};

const SUPERSEDED: ChunkError = ChunkError::Superseded {
    named: 1,
    obeyed: 2,
};

#[tokio::test]
async fn a_lower_generation_changes_nothing() {
    let node = node_on(&SimDisk::new(1), no_reserve()).await;
    let http = behind_http(&node);
    let stores = |generation: u64| -> [Box<dyn ChunkStore>; 2] {
        [
            Box::new(node.for_caller(Some(generation), None)),
            Box::new(http.clone().for_caller(generation, None)),
        ]
    };

    let (id, crc, bytes) = chunk("written before the restore");
    let (old, new) = (stores(1), stores(2));
    for store in old.iter().chain(&new) {
        store
            .put(id, crc, bytes.clone())
            .await
            .expect("who knows of a later generation first is no stranger");
    }

    node.format(7, 2, NodeId(3)).await.expect("restored");

    let (other, other_crc, other_bytes) = chunk("written after it");
    for store in &old {
        assert_eq!(
            store.put(other, other_crc, other_bytes.clone()).await,
            Err(SUPERSEDED)
        );
        assert_eq!(store.touch(id).await, Err(SUPERSEDED));
        let token = store.stat(&[id]).await.expect("reads still work")[0].token;
        assert_eq!(store.delete(id, token).await, Err(SUPERSEDED));
        assert_eq!(store.set_backups("old".into()).await, Err(SUPERSEDED));
        assert_eq!(
            store.get(id, Some(crc)).await,
            Ok(bytes.clone()),
            "reads still work"
        );
    }

    for store in &new {
        let stored = store
            .put(other, other_crc, other_bytes.clone())
            .await
            .expect("put");
        assert_eq!(store.delete(other, stored.token).await, Ok(()));
        store.touch(id).await.expect("touch");
        assert_eq!(store.set_backups("new".into()).await, Ok(()));
    }
    assert_eq!(old[0].backups().await, Ok(Some("new".into())));

    assert_eq!(
        node.format(7, 1, NodeId(3)).await,
        Err(SUPERSEDED),
        "there is no way back"
    );
}

/// When the node confirms the new generation, all changes that were admitted under the old
/// generation have ended.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn new_generation_waits_for_admitted_changes() {
    let home = tempfile::tempdir().expect("a place for files");
    let disk = std::sync::Arc::new(bootstrap::RealDisk);
    for round in 0..20 {
        let path = home.path().join(round.to_string());
        let node = crate::support::open(disk.clone(), &path, no_reserve())
            .await
            .expect("opens");
        node.format(7, 1, NodeId(3)).await.expect("formats");
        let old = node.for_caller(Some(1), None);
        let puts = (0..64_u32).map(|n| {
            let (old, bytes) = (old.clone(), Bytes::from(n.to_le_bytes().to_vec()));
            tokio::spawn(async move {
                old.put(ChunkId::of(&bytes), Crc32c::of(&bytes), bytes)
                    .await
            })
        });
        let puts: Vec<_> = puts.collect();
        node.format(7, 2, NodeId(3)).await.expect("restored");
        let then = node.inventory(None, 1000).await.expect("inventory").len();
        let taken = join_all(puts)
            .await
            .into_iter()
            .filter(|put| matches!(put, Ok(Ok(_))))
            .count();
        let after = node.inventory(None, 1000).await.expect("inventory").len();
        assert_eq!((then, taken), (after, after), "round {round}");
    }
}

#[tokio::test]
async fn requests_for_another_directory_are_refused() {
    let node = node_on(&SimDisk::new(1), no_reserve()).await;
    let own = node.identity().expect("stamped");
    let directory = |incarnation, boot| Directory { incarnation, boot };
    let (id, crc, bytes) = chunk("a chunk");
    let token = node.put(id, crc, bytes.clone()).await.expect("put").token;
    let stores = |directory| -> [Box<dyn ChunkStore>; 2] {
        let caller = node.for_caller(Some(1), Some(directory));
        [
            Box::new(caller),
            Box::new(behind_http(&node).for_caller(1, Some(directory))),
        ]
    };

    let another = directory(Incarnation(own.incarnation.0 ^ 1), own.boot);
    let older_copy = directory(own.incarnation, own.boot + 1);
    for store in [another, older_copy].into_iter().flat_map(stores) {
        let refusals = [
            store.put(id, crc, bytes.clone()).await.err(),
            store.touch(id).await.err(),
            store.get(id, Some(crc)).await.err(),
            store.stat(&[id]).await.err(),
            store.delete(id, token).await.err(),
            store.inventory(None, 10).await.err(),
            store.verify(id, true).await.err(),
            store.set_regression_counter(9).await.err(),
            store.set_backups(Bytes::new()).await.err(),
            store.backups().await.err(),
        ];
        for refusal in refusals {
            assert!(
                matches!(refusal, Some(ChunkError::NotThisNode { .. })),
                "{refusal:?}"
            );
        }
        assert!(store.status().await.is_ok(), "it says who it is");
    }

    for store in stores(directory(own.incarnation, own.boot)) {
        assert_eq!(store.get(id, Some(crc)).await, Ok(bytes.clone()));
    }
}
