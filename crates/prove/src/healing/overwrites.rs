//! Objects are overwritten as fast as the store accepts it, while a client reads a long object
//! slowly. The space of the old versions must be free within a minute. The short form is over
//! before that, so it only checks that all space returns during the download.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use api::Admin;
use api::admin::ClusterStatus;
use client::Native;
use http::HeaderMap;

use super::fleet::{self, BUCKET, key};
use crate::content::Content;
use crate::report::number;

const OBJECT_BYTES: u64 = 4096;
const COPIES: u64 = 3;

/// Keys that are written again and again, in the long and the short form.
const KEYS: u64 = 2000;
const FEW_KEYS: u64 = 320;

const WRITERS: u64 = 16;

/// Length and speed of the slow download, in bytes and bytes in a second.
const LONG_BYTES: u64 = 64 << 20;
const READ_SPEED: u64 = 50_000;

/// Time within which the space of an old version must be free.
const FREED_WITHIN: Duration = Duration::from_secs(60);

/// Runs the section.
pub async fn run(quick: bool) -> Result<()> {
    let duration = Duration::from_secs(if quick { 0 } else { 300 });
    let keys = if quick { FEW_KEYS } else { KEYS };
    let live = (keys + LONG_BYTES.div_ceil(4 << 20)) * COPIES;
    let home = tempfile::tempdir()?;
    let store = fleet::start(home.path(), 3, &[]).await?;
    let long = Content {
        seed: 1,
        size: LONG_BYTES,
    };
    let put = store.native().put(
        BUCKET,
        b"long",
        Some(LONG_BYTES),
        HeaderMap::new(),
        long.body(),
    );
    put.await?;

    let is_over = Arc::new(AtomicBool::new(false));
    let written = Arc::new(AtomicU64::new(0));
    let may_hurry = Arc::new(AtomicBool::new(false));
    let reader = tokio::spawn(read_slowly(store.native().clone(), may_hurry.clone()));
    let writers: Vec<_> = (0..WRITERS)
        .map(|nth| {
            let (native, is_over) = (store.native().clone(), is_over.clone());
            tokio::spawn(overwrite(native, nth..keys, written.clone(), is_over))
        })
        .collect();

    let admin = store.admin();
    let (begun, mut history, mut worst) = (Instant::now(), VecDeque::new(), 0.0_f64);
    while begun.elapsed() < duration {
        // waits: one measurement in a second.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let total = written.load(Ordering::Relaxed);
        history.push_back((Instant::now(), total));
        let is_old = |(then, _): &(Instant, u64)| then.elapsed() > FREED_WITHIN;
        while history.get(1).is_some_and(is_old) {
            history.pop_front();
        }
        let recent = total - history.front().map_or(0, |(_, total)| *total);
        let Ok(status) = admin.status().await else {
            continue;
        };
        if begun.elapsed() >= FREED_WITHIN {
            let dead = files(&status).saturating_sub(live);
            worst = worst.max(dead as f64 / (recent * COPIES).max(1) as f64);
        }
    }
    is_over.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.await??;
    }
    let total = written.load(Ordering::Relaxed);
    number(
        "overwrites",
        format!(
            "{total}, {:.0} in a second",
            total as f64 / begun.elapsed().as_secs_f64()
        ),
    );
    if !quick {
        number(
            "most dead data, compared with what was overwritten in the last minute",
            format!("{worst:.2} times"),
        );
        ensure!(worst <= 1.0, "garbage collection falls behind: {worst:.2}");
    }

    let is_free = |status: &ClusterStatus| status.garbage == 0 && files(status) <= live;
    fleet::until(&admin, "the space is free", 3 * FREED_WITHIN, is_free).await?;
    may_hurry.store(true, Ordering::Relaxed);
    reader.await?.context("the slow download")
}

fn files(status: &ClusterStatus) -> u64 {
    status.nodes.iter().filter_map(|node| node.chunks).sum()
}

/// Overwrites the keys of one writer with new contents, at least twice.
async fn overwrite(
    native: Native,
    keys: Range<u64>,
    written: Arc<AtomicU64>,
    is_over: Arc<AtomicBool>,
) -> Result<()> {
    let mut round = 0;
    while round < 3 || !is_over.load(Ordering::Relaxed) {
        round += 1;
        for nth in keys.clone().step_by(WRITERS as usize) {
            let content = Content {
                seed: round * KEYS + nth + 2,
                size: OBJECT_BYTES,
            };
            let key = key(nth);
            let size = Some(OBJECT_BYTES);
            native
                .put(
                    BUCKET,
                    key.as_bytes(),
                    size,
                    HeaderMap::new(),
                    content.body(),
                )
                .await?;
            written.fetch_add(1, Ordering::Relaxed);
        }
    }
    Ok(())
}

/// Reads the long object at `READ_SPEED`. It must stay complete.
async fn read_slowly(native: Native, may_hurry: Arc<AtomicBool>) -> Result<()> {
    let mut download = native.get(BUCKET, b"long", HeaderMap::new()).await?;
    let (begun, mut read) = (Instant::now(), 0);
    while let Some(piece) = download.next().await? {
        read += piece.len() as u64;
        while !may_hurry.load(Ordering::Relaxed)
            && read as f64 / READ_SPEED as f64 > begun.elapsed().as_secs_f64()
        {
            // waits: a slow client.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    ensure!(read == LONG_BYTES, "{read} of {LONG_BYTES} bytes");
    Ok(())
}
