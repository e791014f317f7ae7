//! An upgrade without downtime: all processes run an earlier release, and are replaced one by one
//! while clients read and write.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use client::Native;
use http::HeaderMap;
use tokio::task::JoinSet;

use crate::content::Content;
use crate::coordinators::group::{Group, Setup, Shape};
use crate::report::number;

const BUCKET: &str = "upgraded";
const WRITERS: u64 = 8;

/// Time limit of a client for a request, at one gateway after the other.
const RETRY_FOR: Duration = Duration::from_secs(10);

/// The section. `old` is the earlier `kvfs`.
pub async fn run(old: &Path) -> Result<()> {
    let home = tempfile::tempdir()?;
    let shape = Shape {
        coords: 3,
        edges: 2,
        nodes: 4,
    };
    let setup = Setup {
        binary: Some(old.canonicalize().context("KVFS_OLD_BIN")?),
        ..Setup::default()
    };
    let mut group = Group::start_as(home.path(), shape, setup).await?;
    let clients = Arc::new(Clients {
        natives: group.natives.clone(),
        is_over: AtomicBool::new(false),
        retries: AtomicU64::new(0),
    });
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        writers.spawn(clients.clone().work(writer));
    }

    let begun = Instant::now();
    group.upgrade();
    for nth in 0..shape.nodes {
        group.stop_node(nth).await?;
        group.restart_node(nth).await?;
        group.until_up(nth).await?;
    }
    // The leader comes last, so that there is only one more election.
    let leader = group.until_led().await?;
    let others = (0..shape.coords).filter(|nth| *nth != leader);
    for nth in others.chain([leader]) {
        group.stop_coord(nth).await?;
        group.restart_coord(nth).await?;
        group.until_led().await?;
    }
    for nth in 0..shape.edges {
        group.restart_edge(nth).await?;
    }
    let took = begun.elapsed();

    clients.is_over.store(true, Ordering::Relaxed);
    let mut written = 0;
    while let Some(done) = writers.join_next().await {
        let (writer, count) = done??;
        for nth in 0..count {
            clients.read(writer, nth).await?;
        }
        written += count;
    }
    number(
        "processes replaced",
        shape.nodes + shape.coords + shape.edges,
    );
    number("duration", format!("{:.1} s", took.as_secs_f64()));
    number("objects written meanwhile", written);
    number(
        "attempts that were repeated",
        clients.retries.load(Ordering::Relaxed),
    );

    // Now the new release can do things that the old one could not.
    let s3 = group.natives[0].over_s3(group.access_key().await?);
    s3.create_bucket("after-the-upgrade").await?;
    Ok(())
}

struct Clients {
    natives: Vec<Native>,
    is_over: AtomicBool,
    retries: AtomicU64,
}

impl Clients {
    /// Writes and reads objects until the upgrade is over. Returns the writer and their number.
    async fn work(self: Arc<Self>, writer: u64) -> Result<(u64, u64)> {
        let mut nth = 0;
        while !self.is_over.load(Ordering::Relaxed) {
            self.retry(|native| async move {
                let (content, key) = (content(writer, nth), key(writer, nth));
                let length = Some(content.size);
                let put = native.upload(BUCKET, &key, length, HeaderMap::new(), content.body());
                put.await?;
                Ok(())
            })
            .await
            .with_context(|| format!("writing object {nth} of writer {writer}"))?;
            self.read(writer, nth / 2).await?;
            nth += 1;
        }
        Ok((writer, nth))
    }

    async fn read(&self, writer: u64, nth: u64) -> Result<()> {
        let read = self.retry(|native| async move {
            let mut found = Vec::new();
            let mut download = native
                .get(BUCKET, &key(writer, nth), HeaderMap::new())
                .await?;
            while let Some(piece) = download.next().await? {
                found.extend_from_slice(&piece);
            }
            ensure!(found == content(writer, nth).bytes(), "it has other bytes");
            Ok(())
        });
        read.await
            .with_context(|| format!("reading object {nth} of writer {writer}"))
    }

    /// Repeats a request until it succeeds, at one gateway after the other.
    async fn retry<F: Future<Output = Result<()>>>(
        &self,
        request: impl Fn(Native) -> F,
    ) -> Result<()> {
        let begun = Instant::now();
        for native in self.natives.iter().cycle() {
            match request(native.clone()).await {
                Ok(()) => return Ok(()),
                Err(error) if begun.elapsed() > RETRY_FOR => return Err(error),
                Err(_) => {
                    self.retries.fetch_add(1, Ordering::Relaxed);
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
        Ok(())
    }
}

fn key(writer: u64, nth: u64) -> Vec<u8> {
    format!("{writer}/{nth}").into_bytes()
}

fn content(writer: u64, nth: u64) -> Content {
    Content {
        seed: writer << 32 | nth,
        size: 1 + (writer * 7919 + nth * 104_729) % 100_000,
    }
}
