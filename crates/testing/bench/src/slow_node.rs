//! Small puts while one of three nodes responds late.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use harness::content::Content;
use harness::proxy::{LinkFaults, Proxy};
use harness::report::{number, within};
use harness::{Role, RoleCluster, free_port};
use http::HeaderMap;

/// Delay of the node in each direction.
const DELAY: Duration = Duration::from_millis(40);

/// Number of initial puts that are not measured, because the gateway needs them to learn that the
/// node is slow. It judges by the median of the node's last 64 response times.
const FIRST: u64 = 40;

/// Maximum time that the slow node may add to the median put.
const LONGER: Duration = Duration::from_millis(20);

/// Starts a gateway with three data nodes. The first node is behind the proxy, which can delay it.
pub async fn start(home: &Path) -> Result<(RoleCluster, Proxy)> {
    let address = format!("127.0.0.1:{}", free_port()?);
    let proxy = Proxy::start("127.0.0.1", address.clone()).await?;
    let builder = RoleCluster::hosted(3)
        .address(Role::Node, 0, &address)
        .proxy(Role::Node, 0, &proxy.address);
    // Switch repairs off, so that only the gateway under test records the slow node's late copies
    // in the metadata.
    let builder = builder.variables(Role::Edge, &[("EDGE_REPAIR_RATE", "0")]);
    Ok((builder.start(home).await?, proxy))
}

pub async fn run() -> Result<()> {
    let home = tempfile::tempdir()?;
    let (cluster, proxy) = start(home.path()).await?;
    let native = cluster.native();

    let count = 200;
    let median = async |from: u64| {
        let mut took = Vec::new();
        for seed in from..from + FIRST + count {
            let small = Content { seed, size: 4096 };
            let begun = Instant::now();
            native
                .put(
                    "b",
                    format!("{seed}").as_bytes(),
                    Some(small.size),
                    HeaderMap::new(),
                    small.body(),
                )
                .await?;
            took.push(begun.elapsed());
        }
        let known = &mut took[FIRST as usize..];
        known.sort_unstable();
        anyhow::Ok(known[known.len() / 2])
    };

    let healthy = median(0).await?;
    proxy.set(LinkFaults {
        delay: DELAY,
        ..LinkFaults::default()
    });

    let late = median(1000).await?;
    number(
        "a put of 4 KiB",
        format!("{:.1} ms", healthy.as_secs_f64() * 1e3),
    );
    within(
        "the same while a node is 80 ms late",
        late,
        healthy + LONGER,
    );
    cluster.stop().await
}
