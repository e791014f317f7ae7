//! A data node on a file system without free inodes or bytes stops, starts again and serves its
//! data.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use api::{ChunkError, ChunkStore};
use bootstrap::{Process, Secret, SystemClock};
use bytes::Bytes;
use client::{Http, HttpChunkStore, TcpConnector};
use domain::{ChunkId, Crc32c, NodeId};
use harness::report::number;
use harness::{CLUSTER_SECRET, eventually, free_port, scenario};
use needs::Need;

use crate::mount::Mount;

/// Chunks that the node holds before its file system is filled.
const CHUNKS: u8 = 20;

#[test]
fn node_starts_without_free_inodes_or_bytes() {
    scenario::run(&[Need::Mounts], run());
}

async fn run() -> Result<()> {
    let home = tempfile::tempdir()?;
    without(home.path(), "inodes").await?;
    without(home.path(), "bytes").await
}

/// Fills a node's file system so that no `what` are left, and restarts the node on it.
async fn without(home: &Path, what: &str) -> Result<()> {
    // The node needs 258 directories and a file for each chunk.
    let mount = Mount::create(home, what, 32 << 20, &["-N", "1024"]).await?;
    let address = format!("127.0.0.1:{}", free_port()?);
    let node = start(home, what, &address).await?;
    let store = connect(&address)?;
    until_response(|| store.format(7, 1, NodeId(1))).await??;
    for nth in 0..CHUNKS {
        let (id, crc, bytes) = chunk(nth);
        until_response(|| store.put(id, crc, bytes.clone())).await??;
    }

    let filled = if what == "inodes" {
        take_inodes(&mount.at)?
    } else {
        take_bytes(&mount.at)?
    };

    number(&format!("{what} taken by others"), filled);
    let (id, crc, bytes) = chunk(CHUNKS);
    let refused = until_response(|| store.put(id, crc, bytes.clone())).await?;
    ensure!(
        matches!(refused, Err(ChunkError::Full { .. })),
        "a put without {what} left: {refused:?}"
    );

    node.stop().await.context("stopping the node")?;
    let node = start(home, what, &address)
        .await
        .with_context(|| format!("starting the node without free {what}"))?;
    for nth in 0..CHUNKS {
        let (id, crc, bytes) = chunk(nth);
        ensure!(
            until_response(|| store.get(id, Some(crc))).await?? == bytes,
            "chunk {nth} has other bytes"
        );
    }

    number(
        &format!("chunks served after a start without free {what}"),
        CHUNKS,
    );
    Ok(node.stop().await?)
}

async fn start(home: &Path, name: &str, address: &str) -> Result<Process> {
    let directory = format!("{name}/node");
    let variables = [
        ("KVFS_CLUSTER_SECRET", CLUSTER_SECRET),
        ("DN_ID", name),
        ("DN_ADDR", address),
        ("DN_DATA_DIR", &directory),
        ("DN_RESERVE_BYTES", "0"),
    ];
    harness::start(home, name, &["dn"], &variables).await
}

/// A client of the data node at `address`.
pub fn connect(address: &str) -> Result<HttpChunkStore> {
    let secret = Secret::new(CLUSTER_SECRET)?;
    let http = Http::new(
        Arc::new(TcpConnector),
        Arc::new(SystemClock::new()),
        Some(secret.share()),
    );
    Ok(HttpChunkStore::new(http, address))
}

/// Repeats a request for as long as it times out, and returns its first other result. The client
/// waits only two seconds, and a busy machine can pause the node for longer. Any other error, such
/// as a lost connection, can be a fault of the node, so the caller must see it.
pub async fn until_response<T, F>(request: impl Fn() -> F) -> Result<Result<T, ChunkError>>
where
    F: Future<Output = Result<T, ChunkError>>,
{
    eventually("the node responds", || async {
        match request().await {
            Err(error) if is_timeout(&error) => Err(error.into()),
            response => Ok(response),
        }
    })
    .await
}

/// Returns whether the client has given up waiting for a response or for a connection. Only the
/// reason of `Unreachable` tells these cases from the others.
fn is_timeout(error: &ChunkError) -> bool {
    let ChunkError::Unreachable { reason } = error else {
        return false;
    };
    reason.starts_with("no response from ") || reason.ends_with(" within 1 s")
}

/// A chunk of 5,000 bytes.
pub fn chunk(nth: u8) -> (ChunkId, Crc32c, Bytes) {
    let bytes = vec![nth; 5_000];
    (ChunkId::of(&bytes), Crc32c::of(&bytes), bytes.into())
}

/// Creates empty files until none can be created. Returns how many.
fn take_inodes(directory: &Path) -> Result<u64> {
    for nth in 0.. {
        match File::create(directory.join(format!("other-{nth}"))) {
            Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(nth),
            created => drop(created?),
        }
    }
    unreachable!("the loop has no end")
}

/// Writes a file until no byte is left. Returns its length.
fn take_bytes(directory: &Path) -> Result<u64> {
    let mut file = File::create(directory.join("other"))?;
    let mut length = 0;
    // Smaller and smaller pieces, so that the last free block is taken as well.
    for piece in [1 << 20, 4096, 1] {
        loop {
            match file.write(&vec![1; piece]) {
                Err(error) if error.kind() == ErrorKind::StorageFull => break,
                written => length += written? as u64,
            }
        }
    }
    file.sync_all()?;
    Ok(length)
}
