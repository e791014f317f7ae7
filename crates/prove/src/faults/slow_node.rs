//! Small puts while one of three nodes answers late.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use client::Native;
use http::HeaderMap;

use crate::cluster::{self, CLUSTER_SECRET, free_port, native};
use crate::content::Content;
use crate::coordinators::group::{ADMIN_TOKEN, URL_SECRET};
use crate::coordinators::proxy::{LinkFaults, Proxy};
use crate::report::{number, within};
use bootstrap::Process;

/// Delay of the node in each direction.
const DELAY: Duration = Duration::from_millis(40);

/// Puts after which the gateway knows that a node is late: it remembers 64, and goes by the median.
const FIRST: u64 = 40;

/// Allowed increase of the median put by the slow node.
const LONGER: Duration = Duration::from_millis(20);

/// A gateway over three data nodes, of which the first can be made late.
pub struct Store {
    /// The gateway, which hosts the coordinator.
    pub edge: Process,
    /// A client of the gateway.
    pub native: Native,
    /// The way to the first node.
    pub proxy: Proxy,
    /// The data nodes.
    pub nodes: Vec<Process>,
}

impl Store {
    /// Starts everything. No node is late yet.
    pub async fn start(home: &Path) -> Result<Self> {
        let mut nodes = Vec::new();
        let mut addresses = Vec::new();
        for nth in 0..3 {
            let (name, address) = (format!("dn{nth}"), format!("127.0.0.1:{}", free_port()?));
            let variables = [
                ("KVFS_CLUSTER_SECRET", CLUSTER_SECRET),
                ("DN_ID", name.as_str()),
                ("DN_ADDR", address.as_str()),
                ("DN_DATA_DIR", name.as_str()),
            ];
            nodes.push(cluster::start(home, &name, &["dn"], &variables).await?);
            addresses.push(address);
        }

        let proxy = Proxy::start("127.0.0.1", addresses[0].clone()).await?;
        addresses[0].clone_from(&proxy.address);
        let variables = [
            ("KVFS_CLUSTER_SECRET", CLUSTER_SECRET),
            ("KVFS_ADMIN_TOKEN", ADMIN_TOKEN),
            ("EDGE_URLKEY_SECRET", URL_SECRET),
            ("EDGE_DNS", &addresses.join(",")),
            ("EDGE_ADDR", "127.0.0.1:0"),
            ("EDGE_DATA_DIR", "edge"),
        ];
        let edge = cluster::start(home, "edge", &["edge"], &variables).await?;
        let native = native(&edge.address, "v1", URL_SECRET);
        Ok(Self {
            edge,
            native,
            proxy,
            nodes,
        })
    }
}

/// Runs the section.
pub async fn run(quick: bool) -> Result<()> {
    let home = tempfile::tempdir()?;
    let Store {
        edge,
        native,
        proxy,
        nodes: _nodes,
    } = Store::start(home.path()).await?;

    let count = if quick { 25 } else { 200 };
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
    Ok(edge.stop().await?)
}
