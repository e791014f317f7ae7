//! An upgrade without downtime: all processes run the last release, and are replaced one by one
//! while S3 clients read and write. After each coordinator, all of them must have equal metadata.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use client::HttpAdmin;
use client::s3::S3Path;
use consensus::snapshot::{Reader, StateHash};
use domain::id::hex;
use harness::content::Content;
use harness::report::number;
use harness::{ADMIN_TOKEN, RoleCluster, Shape, Stopwatch, eventually_within, scenario};
use http::{HeaderMap, Method};
use tokio::sync::RwLock;
use tokio::task::JoinSet;

use crate::releases::LAST_RELEASE;
use crate::s3_load::retry::Gateways;

const BUCKET: &str = "upgraded";
const WRITERS: u64 = 8;

/// Time in which the cluster must reach a state that is expected.
const WAIT_FOR: Duration = Duration::from_secs(30);

#[test]
#[ignore = "soak test"]
fn processes_are_upgraded_under_load_soak() {
    scenario::run(&[LAST_RELEASE.need()], run());
}

async fn run() -> Result<()> {
    let home = tempfile::tempdir()?;
    let shape = Shape {
        coords: 3,
        edges: 2,
        nodes: 4,
    };
    let mut group = RoleCluster::of(shape)
        .binary(LAST_RELEASE.binary()?)
        .start(home.path())
        .await?;
    let gateways = Gateways::connect(group.s3_clients().await?).await?;
    let clients = Arc::new(Clients {
        gateways,
        running: RwLock::new(()),
        is_over: AtomicBool::new(false),
    });
    clients.send(Method::PUT, "", Bytes::new()).await?;
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        writers.spawn(clients.clone().work(writer));
    }

    let begun = Stopwatch::start();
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
    number("attempts that were repeated", clients.gateways.retries());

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
async fn common_state(group: &RoleCluster) -> Result<State> {
    let mut states = eventually_within(
        WAIT_FOR,
        "all coordinators are at one log index",
        || async {
            let mut states = Vec::new();
            for address in &group.coord_addrs {
                states.push(state_of(group, address).await?);
            }
            ensure!(
                states.iter().all(|state| state.index == states[0].index),
                "{states:?}"
            );
            Ok(states)
        },
    )
    .await?;
    ensure!(
        states.iter().all(|state| *state == states[0]),
        "the metadata differs: {states:?}"
    );
    Ok(states.remove(0))
}

/// Reads a backup, which each coordinator makes from its own tables.
async fn state_of(group: &RoleCluster, address: &str) -> Result<State> {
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

/// Repeats `check` until it returns `true`.
async fn until(what: &str, check: impl AsyncFn() -> Result<bool>) -> Result<()> {
    eventually_within(WAIT_FOR, what, || async {
        check().await?.then_some(()).context("not yet")
    })
    .await
}

struct Clients {
    gateways: Gateways,
    /// Held by each writer during its requests, so that the writers can be paused.
    running: RwLock<()>,
    is_over: AtomicBool,
}

impl Clients {
    /// Writes and reads objects until the upgrade is over. Returns the writer and their number.
    async fn work(self: Arc<Self>, writer: u64) -> Result<(u64, u64)> {
        let mut nth = 0;
        while !self.is_over.load(Ordering::Relaxed) {
            let _running = self.running.read().await;
            let body = content(writer, nth).bytes().into();
            self.send(Method::PUT, &key(writer, nth), body).await?;
            self.read(writer, nth / 2).await?;
            nth += 1;
        }
        Ok((writer, nth))
    }

    async fn read(&self, writer: u64, nth: u64) -> Result<()> {
        let key = key(writer, nth);
        let found = self.send(Method::GET, &key, Bytes::new()).await?;
        ensure!(
            found == content(writer, nth).bytes(),
            "{key} has other bytes"
        );
        Ok(())
    }

    /// Sends a request with retries, and returns the body of the response.
    async fn send(&self, method: Method, key: &str, body: Bytes) -> Result<Bytes> {
        let target = S3Path {
            bucket: BUCKET,
            key: key.as_bytes(),
            query: &[],
        };
        let sent = self.gateways.retry(|s3| {
            let (method, body) = (method.clone(), body.clone());
            async move {
                Ok(s3
                    .send_request(method, target, HeaderMap::new(), body)
                    .await?
                    .1)
            }
        });
        sent.await
            .with_context(|| format!("{method} {BUCKET}/{key}"))
    }
}

fn key(writer: u64, nth: u64) -> String {
    format!("{writer}/{nth}")
}

fn content(writer: u64, nth: u64) -> Content {
    Content {
        seed: writer << 32 | nth,
        size: 1 + (writer * 7919 + nth * 104_729) % 100_000,
    }
}
