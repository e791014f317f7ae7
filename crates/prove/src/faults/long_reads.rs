//! Long downloads while their objects are overwritten and removed, and while others remove theirs.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use client::native::Download;
use futures_util::stream;
use harness::{Cluster, Role};
use http::HeaderMap;
use tokio::sync::watch;

use crate::content::Content;
use crate::files::chunks;
use crate::report::number;

const CHUNK_BYTES: usize = 16 << 10;

/// Chunks of a long object. An extent has 1,024, so the object has two extents.
const CHUNKS: usize = 1100;

/// Different chunks of it. Few, so that the object is written in a moment.
const DIFFERENT: usize = 16;

/// Chunks of the objects that others remove meanwhile.
const OTHERS: Content = Content {
    seed: 90,
    size: 200 * CHUNK_BYTES as u64,
};

/// Time in which the space of removed objects must be free while a download continues. A read
/// protects only its own body after 10 to 15 s. Three more renewals of the lease follow, one every
/// 5 s.
const FREED_WITHIN: Duration = Duration::from_secs(40);

/// Bytes that the slow client reads in a second. The object takes more than a minute.
const SLOW_BYTES: f64 = 256.0 * 1024.0;

/// Runs the section.
pub async fn run(quick: bool) -> Result<()> {
    let home = tempfile::tempdir()?;
    let chunk_bytes = CHUNK_BYTES.to_string();
    let variables = [
        ("UP_CHUNK_SIZE", chunk_bytes.as_str()),
        ("UP_GC_INTERVAL", "200ms"),
        ("UP_GC_DELAY", "0s"),
    ];
    let up = Cluster::up()
        .variables(Role::Up, &variables)
        .start(home.path())
        .await?;
    let native = up.native().clone();
    let put = async |key: &[u8], bytes: Vec<u8>| {
        let length = bytes.len() as u64;
        let body = stream::iter([Ok::<_, std::io::Error>(Bytes::from(bytes))]);
        native
            .put("b", key, Some(length), HeaderMap::new(), body)
            .await
    };

    tokio::try_join!(
        put(b"overwritten", long_object(1)),
        put(b"removed", long_object(2))
    )?;
    let mut overwritten = native.get("b", b"overwritten", HeaderMap::new()).await?;
    let mut removed = native.get("b", b"removed", HeaderMap::new()).await?;
    let (mut first, mut second) = (Vec::new(), Vec::new());
    read_some(&mut overwritten, &mut first).await?;
    read_some(&mut removed, &mut second).await?;
    put(b"overwritten", b"another version".to_vec()).await?;
    native.delete("b", b"removed").await?;
    // waits: for several passes of the collector, which must not take what is read.
    tokio::time::sleep(Duration::from_millis(1500)).await;

    while read_some(&mut overwritten, &mut first).await? {}
    ensure!(
        first == long_object(1),
        "the download of an overwritten object has other bytes"
    );
    while read_some(&mut removed, &mut second).await? {}
    ensure!(
        second == long_object(2),
        "the download of a removed object has other bytes"
    );
    number(
        "downloads of an overwritten and a removed object",
        "complete",
    );

    if !quick {
        put(b"slow", long_object(3)).await?;
        put(b"others", OTHERS.bytes()).await?;
        let (freed, is_freed) = watch::channel(false);
        let download = native.get("b", b"slow", HeaderMap::new()).await?;
        let reader = tokio::spawn(read_slowly(download, is_freed));
        native.delete("b", b"slow").await?;
        native.delete("b", b"others").await?;
        let took = until_freed(&home.path().join("kvfs-data/nodes/node-1")).await?;
        ensure!(
            !reader.is_finished(),
            "the slow download ended too early to show anything"
        );
        number(
            "space of removed objects is free, while a download lasts",
            format!("{:.1} s", took.as_secs_f64()),
        );
        freed.send_replace(true);
        ensure!(
            reader.await?? == long_object(3),
            "the slow download has other bytes"
        );
    }

    up.stop().await
}

/// Returns an object of many chunks, of which few are different, in an order that tells them apart.
fn long_object(seed: u64) -> Vec<u8> {
    let blocks = Content {
        seed,
        size: (DIFFERENT * CHUNK_BYTES) as u64,
    }
    .bytes();
    let block = |nth: usize| {
        let at = (nth * 7 + nth / DIFFERENT) % DIFFERENT * CHUNK_BYTES;
        &blocks[at..at + CHUNK_BYTES]
    };
    (0..CHUNKS).flat_map(block).copied().collect()
}

/// Adds the next bytes to `found`. Returns false at the end.
async fn read_some(download: &mut Download, found: &mut Vec<u8>) -> Result<bool> {
    let next = download
        .next()
        .await
        .with_context(|| format!("the download broke off after {} bytes", found.len()))?;
    found.extend_from_slice(next.as_deref().unwrap_or_default());
    Ok(next.is_some())
}

/// Reads `SLOW_BYTES` each second until `is_freed`, then the rest at once.
async fn read_slowly(
    mut download: Download,
    mut is_freed: watch::Receiver<bool>,
) -> Result<Vec<u8>> {
    let begun = tokio::time::Instant::now();
    let mut found = Vec::new();
    while read_some(&mut download, &mut found).await? {
        let due = Duration::from_secs_f64(found.len() as f64 / SLOW_BYTES);
        tokio::select! {
            // waits: because the client is slow, unless the space is free already.
            () = tokio::time::sleep_until(begun + due) => {}
            _ = is_freed.wait_for(|freed| *freed) => {}
        }
    }
    Ok(found)
}

/// Waits until a node has only the chunks of the object that is still read.
async fn until_freed(node: &Path) -> Result<Duration> {
    let begun = Instant::now();
    loop {
        let left = chunks(node)?.len();
        // The other objects of this section may leave a few: the new version of one, and the
        // store's self-test.
        if left <= DIFFERENT + 4 {
            return Ok(begun.elapsed());
        }
        ensure!(
            begun.elapsed() < FREED_WITHIN,
            "{left} chunks are left after {FREED_WITHIN:?}, while a download lasts"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
