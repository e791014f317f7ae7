//! An upgrade without downtime: all processes run an earlier release, and are replaced one by one
//! while S3 clients read and write. After each coordinator, all of them must have equal metadata.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use api::MetaAdmin;
use client::{HttpAdmin, Native, NativeError};
use consensus::snapshot::{Reader, StateHash};
use domain::id::hex;
use http::{HeaderMap, StatusCode};
use tokio::sync::RwLock;
use tokio::task::JoinSet;

use crate::content::Content;
use crate::coordinators::group::{ADMIN_TOKEN, Group, Setup, Shape};
use crate::report::number;

const BUCKET: &str = "upgraded";
const WRITERS: u64 = 8;

/// Attempts of a client for a request. This is the default of the AWS SDKs.
const ATTEMPTS: usize = 3;

/// Time in which the cluster must reach a state that is expected.
const WAIT_FOR: Duration = Duration::from_secs(30);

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
    let key = group.access_key().await?;
    let gateways = group.natives.iter().map(|it| it.over_s3(key.clone()));
    let clients = Arc::new(Clients {
        natives: gateways.collect(),
        running: RwLock::new(()),
        is_over: AtomicBool::new(false),
        requests: AtomicUsize::new(0),
        retries: AtomicU64::new(0),
    });
    clients.until_the_key_works().await?;
    clients.natives[0].create_bucket(BUCKET).await?;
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
        let _paused = clients.running.write().await;
        common_state(&group).await?;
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

    let state = common_state(&group).await?;
    number("hash of all coordinators", hex(&state.hash));
    let has_level = async || Ok(common_state(&group).await?.level == meta::LEVEL);
    until("the level of this version is recorded", has_level).await
}

/// The metadata of a coordinator.
#[derive(Debug, PartialEq)]
struct State {
    index: u64,
    hash: [u8; 32],
    level: u32,
}

/// Returns the state of all coordinators. Fails if two of them differ at the same log index.
async fn common_state(group: &Group) -> Result<State> {
    let mut states = Vec::new();
    let at_one_index = async || {
        states.clear();
        for address in &group.coord_addrs {
            states.push(state_of(group, address).await?);
        }
        Ok(states.iter().all(|it| it.index == states[0].index))
    };
    until("all coordinators are at one log index", at_one_index).await?;
    ensure!(
        states.iter().all(|it| *it == states[0]),
        "the metadata differs: {states:?}"
    );
    Ok(states.remove(0))
}

/// Reads a backup, which each coordinator makes from its own tables.
async fn state_of(group: &Group, address: &str) -> Result<State> {
    let admin = HttpAdmin::new(group.http().clone(), vec![address.into()], ADMIN_TOKEN);
    let mut backup = admin.backup().await?;
    let (mut reader, mut hash, mut level) = (Reader::new(), StateHash::new(), meta::LOWEST_LEVEL);
    while let Some(piece) = backup.next().await? {
        reader.push(&piece, &mut |block| {
            hash.block(&block);
            let mut rows = block.rows().filter(|_| block.table == meta::Table::Cluster);
            if let Some((_, value)) = rows.find(|(key, _)| *key == meta::keys::LEVEL) {
                level = domain::codec::decode(value).map_err(std::io::Error::other)?;
            }
            Ok(())
        })?;
    }
    Ok(State {
        index: reader.finish()?.header.index(),
        hash: hash.finish(),
        level,
    })
}

/// Repeats `check` until it returns `true`, for at most [`WAIT_FOR`].
async fn until(what: &str, mut check: impl AsyncFnMut() -> Result<bool>) -> Result<()> {
    let begun = Instant::now();
    loop {
        match check().await {
            Ok(true) => return Ok(()),
            last => ensure!(begun.elapsed() < WAIT_FOR, "expected that {what}: {last:?}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

struct Clients {
    natives: Vec<Native>,
    /// Held by each writer during its requests, so that the writers can be paused.
    running: RwLock<()>,
    is_over: AtomicBool,
    requests: AtomicUsize,
    retries: AtomicU64,
}

impl Clients {
    /// Waits until all gateways know the new access key.
    async fn until_the_key_works(&self) -> Result<()> {
        for native in &self.natives {
            let is_known = async || {
                let found = native.get(BUCKET, b"none", HeaderMap::new()).await;
                let absent = StatusCode::NOT_FOUND;
                Ok(matches!(found, Err(NativeError::Refused { status, .. }) if status == absent))
            };
            until("the gateways know the key", is_known).await?;
        }
        Ok(())
    }

    /// Writes and reads objects until the upgrade is over. Returns the writer and their number.
    async fn work(self: Arc<Self>, writer: u64) -> Result<(u64, u64)> {
        let mut nth = 0;
        while !self.is_over.load(Ordering::Relaxed) {
            let _running = self.running.read().await;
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

    /// Repeats a request as SDKs do: after a broken connection or a status of 500 or more, and at
    /// most [`ATTEMPTS`] times, with exponential backoff. Each attempt goes to the next gateway.
    async fn retry<F: Future<Output = Result<()>>>(
        &self,
        request: impl Fn(Native) -> F,
    ) -> Result<()> {
        let first = self.requests.fetch_add(1, Ordering::Relaxed);
        let mut attempt = 0;
        loop {
            let native = &self.natives[(first + attempt) % self.natives.len()];
            let Err(error) = request(native.clone()).await else {
                return Ok(());
            };
            let is_transient = match error.downcast_ref() {
                Some(NativeError::Refused { status, .. }) => status.is_server_error(),
                other => other.is_some(),
            };
            attempt += 1;
            if !is_transient || attempt == ATTEMPTS {
                return Err(error);
            }
            self.retries.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(100 << attempt)).await;
        }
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
