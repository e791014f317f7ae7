//! Effect of a stopped or killed node on reads.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::content::Content;
use harness::report::{goal, number};
use harness::{RoleCluster, striped};
use rustix::process::Signal;

const OBJECT: Content = Content {
    seed: 80,
    size: 64 << 20,
};

/// Number of measurements of each read.
const READS: usize = 5;

/// The first read after the fault may take `FIRST` longer than usual, and later reads `LATER` times
/// as long.
const FIRST: Duration = Duration::from_millis(50);
const LATER: f64 = 1.5;

/// The benchmark: an object in stripes, and one in copies.
pub async fn run() -> Result<()> {
    let faults = READS;
    let home = tempfile::tempdir()?;
    let mut cluster = striped::start(home.path(), 6, "4+2").await?;
    for (key, scheme) in [("stripes", "4+2"), ("copies", "")] {
        striped::put(&cluster, key, scheme, OBJECT).await?;
    }
    striped::until_nothing_is_degraded(&cluster).await?;
    for key in ["stripes", "copies"] {
        let limits = Limits {
            of: healthy(&cluster, key).await?,
        };
        number(
            &format!("{key}: a healthy read of 64 MiB"),
            milliseconds(limits.of),
        );
        let mut first = Vec::new();
        for _ in 0..faults {
            let node = cluster.nodes[0].as_ref().context("that node is down")?;
            node.signal(Signal::STOP)?;
            first.push(read(&cluster, key).await?);
            if first.len() < faults {
                cluster.nodes[0]
                    .as_ref()
                    .context("that node is down")?
                    .signal(Signal::CONT)?;
                until_all_respond(&cluster).await?;
            }
        }
        let later = several(&cluster, key).await?;
        cluster.nodes[0]
            .as_ref()
            .context("that node is down")?
            .signal(Signal::CONT)?;
        until_all_respond(&cluster).await?;
        limits.judge(&format!("{key}, a node stopped"), median(&mut first), later);

        let mut first = Vec::new();
        let mut later = Duration::ZERO;
        for _ in 0..faults {
            cluster.nodes[0]
                .take()
                .context("that node is down")?
                .kill()
                .await?;
            first.push(read(&cluster, key).await?);
            if first.len() == faults {
                later = several(&cluster, key).await?;
            }
            cluster.restart_node(0).await?;
            cluster.until_up(0).await?;
            until_all_respond(&cluster).await?;
        }
        limits.judge(&format!("{key}, a node killed"), median(&mut first), later);
    }

    Ok(())
}

/// Duration of reads without a fault.
struct Limits {
    of: Duration,
}

impl Limits {
    fn judge(&self, what: &str, first: Duration, later: Duration) {
        let longer = first.saturating_sub(self.of);
        let times = later.as_secs_f64() / self.of.as_secs_f64();
        goal(
            &format!("{what}: the first read"),
            format!("{} (+{})", milliseconds(first), milliseconds(longer)),
            format!("+{}", milliseconds(FIRST)),
            longer <= FIRST,
        );
        goal(
            &format!("{what}: later ones"),
            format!("{} ({times:.2} times)", milliseconds(later)),
            format!("{LATER} times"),
            times <= LATER,
        );
    }
}

/// Returns the usual time of a read, once the connections are open and warmed up.
async fn healthy(cluster: &RoleCluster, key: &str) -> Result<Duration> {
    read(cluster, key).await?;
    several(cluster, key).await
}

async fn several(cluster: &RoleCluster, key: &str) -> Result<Duration> {
    let mut took = Vec::new();
    for _ in 0..READS {
        took.push(read(cluster, key).await?);
    }
    Ok(median(&mut took))
}

/// Reads an object, and returns the time until its last byte. The bytes are verified afterwards, so
/// that the comparison is not part of the time.
async fn read(cluster: &RoleCluster, key: &str) -> Result<Duration> {
    let begun = Instant::now();
    let mut download = striped::get(cluster, key, None).await?;
    let mut pieces = Vec::new();
    while let Some(piece) = download.next().await? {
        pieces.push(piece);
    }
    let took = begun.elapsed();
    ensure!(
        pieces.concat() == *expected(),
        "{key}: other bytes came than were put"
    );
    Ok(took)
}

/// Waits until the gateway's metrics count no data node as unresponsive.
async fn until_all_respond(cluster: &RoleCluster) -> Result<()> {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let metrics = striped::metrics(cluster).await?;
        if metrics.lines().any(|line| line == "kvfs_dns_silent 0") {
            return Ok(());
        }
        ensure!(
            Instant::now() < deadline,
            "the gateway does not use the node again"
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns the object's bytes, which are generated only once.
fn expected() -> &'static Vec<u8> {
    static BYTES: OnceLock<Vec<u8>> = OnceLock::new();
    BYTES.get_or_init(|| OBJECT.bytes())
}

fn median(took: &mut [Duration]) -> Duration {
    took.sort_unstable();
    took.get(took.len() / 2).copied().unwrap_or_default()
}

fn milliseconds(took: Duration) -> String {
    format!("{:.1} ms", took.as_secs_f64() * 1000.0)
}
