//! Clusters, objects and waits that the scenarios share.

use std::ops::Range;
use std::time::Duration;

use admin_api::repair::DataState;
use admin_api::status::ClusterStatus;
use bytes::Bytes;
use coord::Coordinator;
use domain::change::Precondition;
use domain::policy::Redundancy;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use objects::{ObjectError, Objects, PutDone, PutRequest};
use sim::cluster::Cluster;
use sim::options::Options;
use sim::process_id::ProcessId;
use sim::random::Random;
use simio::entropy::first_seed;
use simtest::requests::{get_bytes, put_bytes, put_request};
use tokio::time::Instant;
use tracing_subscriber::util::SubscriberInitExt;

pub const MS: Duration = Duration::from_millis(1);
pub const SECOND: Duration = Duration::from_secs(1);

/// Returns the seeds of a random test. `KVFS_SEED` selects the first seed, and `KVFS_SEEDS`
/// replaces their usual number, so that a long test can run in parts or repeat a single seed.
pub fn seeds(usual_count: u64) -> Range<u64> {
    let count = std::env::var("KVFS_SEEDS").map_or(usual_count, |text| {
        text.parse().expect("KVFS_SEEDS is a number")
    });
    assert!(count > 0, "KVFS_SEEDS must be at least 1");
    first_seed()..first_seed().saturating_add(count)
}

/// Prints the logs of the simulated servers until the result is dropped, if `KVFS_LOG` is set.
pub fn logging() -> Option<impl Drop> {
    std::env::var("KVFS_LOG").ok().map(|filter| {
        tracing_subscriber::fmt()
            .with_env_filter(format!("openraft=error,{filter}"))
            .with_test_writer()
            .with_ansi(false)
            .without_time()
            .set_default()
    })
}

/// Returns settings in which the components call each other directly. They switch off scrubs and
/// the repeated checks that compare files with their records, because those cost processor time,
/// and would repair the damage that a scenario looks for.
pub fn with_calls() -> Options {
    let mut options = Options::new(1);
    options.message_time = MS;
    options.coord.scrub_period = Duration::ZERO;
    options.coord.sweep_every = 3600 * SECOND;
    options
}

/// Returns the same settings with the production clients.
pub fn with_streams() -> Options {
    Options {
        streams: true,
        ..with_calls()
    }
}

/// Starts a cluster, and waits until all nodes are in use and their files have been compared with
/// the metadata.
pub async fn start(options: Options) -> Cluster {
    let cluster = Cluster::start(options).await.unwrap();
    for gateway in gateways(&cluster) {
        gateway.until_ready(true).await;
    }
    until_safe(&cluster).await;
    cluster
}

pub fn gateways(cluster: &Cluster) -> Vec<Objects> {
    (0..cluster.options().gateways)
        .map(|nth| cluster.gateway(nth).unwrap())
        .collect()
}

pub async fn pass(time: Duration) {
    // waits: the clock is paused.
    tokio::time::sleep(time).await;
}

/// Waits for a condition, for at most a minute.
pub async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let begun = Instant::now();
    while !holds().await {
        assert!(begun.elapsed() < 60 * SECOND, "timed out: {what}");
        pass(250 * MS).await;
    }
}

pub async fn until_status(cluster: &Cluster, what: &str, holds: impl Fn(ClusterStatus) -> bool) {
    until(what, async || {
        leader(cluster).await.status().await.is_ok_and(&holds)
    })
    .await;
}

pub async fn until_safe(cluster: &Cluster) {
    until_status(cluster, "the data is safe", |status| {
        status.data.state == DataState::Safe
    })
    .await;
}

/// Waits until each coordinator has the whole log.
pub async fn until_caught_up(cluster: &Cluster) {
    until("no coordinator lags", async || {
        let members = leader(cluster).await.members();
        members.iter().all(|member| member.lag == Some(0))
    })
    .await;
}

/// Waits for a leader, and returns its number.
pub async fn until_led(cluster: &Cluster) -> usize {
    until("a coordinator leads", async || cluster.leader().is_some()).await;
    cluster.leader().unwrap()
}

pub async fn leader(cluster: &Cluster) -> Coordinator {
    cluster.coordinator_at(until_led(cluster).await).unwrap()
}

pub async fn kill_leader(cluster: &Cluster) {
    cluster.kill(ProcessId::Coordinator(until_led(cluster).await));
}

pub async fn status(cluster: &Cluster) -> ClusterStatus {
    leader(cluster).await.status().await.unwrap()
}

pub async fn voters(cluster: &Cluster) -> usize {
    let members = leader(cluster).await.members();
    members.iter().filter(|member| member.voter).count()
}

/// Returns the time that `work` takes.
pub async fn timed(work: impl Future<Output = ()>) -> Duration {
    let begun = Instant::now();
    work.await;
    begun.elapsed()
}

/// Returns bytes that share no chunk with each other, or with those of another seed.
pub fn content(seed: u64, length: usize) -> Vec<u8> {
    let mut random = Random::new(seed);
    let mut bytes = Vec::new();
    while bytes.len() < length {
        bytes.extend_from_slice(&random.number().to_le_bytes());
    }
    bytes.truncate(length);
    bytes
}

pub fn stripes(scheme: &str) -> Redundancy {
    Redundancy::Stripes(scheme.parse().unwrap())
}

pub async fn put_as(
    objects: &Objects,
    key: &[u8],
    bytes: &[u8],
    keep: Redundancy,
) -> Result<PutDone, ObjectError> {
    let request = put_request(key, Some(bytes.len() as u64));
    put(objects, PutRequest { keep, ..request }, bytes).await
}

pub async fn put_if(
    objects: &Objects,
    key: &[u8],
    bytes: &[u8],
    when: Precondition,
) -> Result<PutDone, ObjectError> {
    let request = put_request(key, Some(bytes.len() as u64));
    put(objects, PutRequest { when, ..request }, bytes).await
}

/// Stores one chunk, and a last byte after `pause`. The chunk is on the nodes during the pause.
pub async fn put_with_pause(
    objects: &Objects,
    key: &[u8],
    bytes: &[u8],
    pause: impl Future<Output = ()> + Send,
) -> Result<(), ObjectError> {
    assert_eq!(bytes.len(), objects.settings().chunk_bytes as usize + 1);
    let mut chunk = Bytes::copy_from_slice(bytes);
    let last = chunk.split_off(bytes.len() - 1);
    let body = stream::iter([Ok::<_, String>(chunk)]).chain(stream::once(async {
        pause.await;
        Ok(last)
    }));
    let request = put_request(key, Some(bytes.len() as u64));
    objects.put(request, body.boxed()).await.map(drop)
}

pub async fn assert_stored(objects: &Objects, key: &[u8], bytes: &[u8]) {
    let found = get_bytes(objects, key).await.unwrap();
    assert!(found == bytes, "{} has other bytes", key.escape_ascii());
}

/// Stores small objects with these numbers at the same time, through all gateways.
pub async fn put_all(cluster: &Cluster, numbers: Range<u8>) {
    let gateways = gateways(cluster);
    let puts = numbers
        .zip(gateways.iter().cycle())
        .map(async |(nth, gateway)| {
            put_bytes(gateway, nth.to_string().as_bytes(), &[nth; 100])
                .await
                .unwrap();
        });
    join_all(puts).await;
}

/// Checks the objects of [`put_all`].
pub async fn get_all(cluster: &Cluster, numbers: Range<u8>) {
    for (nth, gateway) in numbers.zip(gateways(cluster).iter().rev().cycle()) {
        assert_stored(gateway, nth.to_string().as_bytes(), &[nth; 100]).await;
    }
}

async fn put(objects: &Objects, request: PutRequest, bytes: &[u8]) -> Result<PutDone, ObjectError> {
    let body = stream::iter([Ok::<_, String>(Bytes::copy_from_slice(bytes))]);
    objects.put(request, body).await
}
