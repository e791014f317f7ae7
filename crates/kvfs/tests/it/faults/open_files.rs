//! Many idle connections to a process that may open few files: no node may become read-only.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use api::ChunkStore;
use bootstrap::client_file::ClientFile;
use client::Native;
use domain::NodeId;
use futures_util::future::join_all;
use harness::report::number;
use harness::{CLUSTER_SECRET, Scale, Stopwatch, eventually, free_port, native, scenario};
use tokio::net::TcpStream;

use super::full_file_system::{chunk, connect, until_response};
use crate::workload;

/// Connections that send nothing.
const IDLE: usize = 1_500;

/// Number of connections that end at the same time.
const CLOSED_AT_ONCE: usize = 40;

/// Puts at the same time.
const AT_ONCE: u64 = 32;

/// Runs `kvfs` with at most 1,024 open files, once a line comes on stdin.
const LIMITED: [&str; 3] = [
    "sh",
    "-c",
    "read -r _ && ulimit -n 1024 && exec \"$0\" \"$@\"",
];

#[test]
fn idle_connections_do_not_exhaust_file_descriptors() {
    scenario::run(&[], run(Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn idle_connections_do_not_exhaust_file_descriptors_soak() {
    scenario::run(&[], run(Scale::Soak));
}

async fn run(scale: Scale) -> Result<()> {
    let home = tempfile::tempdir()?;
    node_alone(home.path()).await.context("a data node alone")?;

    let arguments = ["up", "--addr", "127.0.0.1:0"];
    let daemon = harness::start_by(
        &LIMITED,
        harness::launch(home.path(), "up", &arguments, &[])?,
        |_| Ok(()),
    )
    .await?;
    let client = ClientFile::read(&home.path().join("kvfs-data/client.toml"))?;
    let native = native(&daemon.address, &client.kid, &client.secret);
    workload::put(&native, 0).await?;

    // These leave connections behind that later puts use.
    put_many(&native, 1).await;
    let mut next = 1 + AT_ONCE;

    let flood = Duration::from_secs(if scale.is_small() { 2 } else { 22 });
    let begun = Stopwatch::start();
    let mut idle = Vec::new();
    let (mut acknowledged, mut most) = (0, 0);
    while !begun.has_lasted(flood) {
        // Some connections end, and others take their place at once. In between, a put may get one
        // file descriptor, but not the next one that it needs.
        idle.drain(..idle.len().min(CLOSED_AT_ONCE));
        idle.extend(
            join_all((idle.len()..IDLE).map(|_| TcpStream::connect(&daemon.address))).await,
        );
        acknowledged += put_many(&native, next).await - next;
        next += AT_ONCE;
        most = most.max(daemon.open_files()?);
    }

    drop(idle);
    number("idle connections", IDLE);
    number("most files that kvfs had open, of 1,024", most);
    number("puts acknowledged meanwhile", acknowledged);

    let gone = Stopwatch::start();
    eventually("a put succeeds", || workload::put(&native, next)).await?;
    number(
        "first put after the connections were gone",
        format!("{:.2?}", gone.elapsed()),
    );
    ensure!(
        workload::is_there(&native, 0).await?,
        "an earlier object is gone"
    );

    let nodes = std::fs::read_dir(home.path().join("kvfs-data/nodes"))?;
    for node in nodes {
        let marker = node?.path().join("poisoned");
        if let Ok(why) = std::fs::read_to_string(&marker) {
            anyhow::bail!(
                "a node is read-only until an operator removes {}: {why}",
                marker.display()
            );
        }
    }

    daemon.stop().await.context("a clean end")
}

/// A data node rewrites the file with its disk's identity every 10 s. Here it does so while it can
/// open no more files, and must still accept chunks afterwards.
async fn node_alone(home: &Path) -> Result<()> {
    let address = format!("127.0.0.1:{}", free_port()?);
    let variables = [
        ("KVFS_CLUSTER_SECRET", CLUSTER_SECRET),
        ("DN_ID", "dn"),
        ("DN_ADDR", &address),
        ("DN_DATA_DIR", "dn"),
    ];
    let node = harness::start_by(
        &LIMITED,
        harness::launch(home, "dn", &["dn"], &variables)?,
        |_| Ok(()),
    )
    .await?;
    let store = connect(&address)?;
    until_response(|| store.format(7, 1, NodeId(1))).await??;

    let idle = join_all((0..IDLE).map(|_| TcpStream::connect(&address))).await;
    // This uses the connection that already exists. It may fail.
    let formatted = store.set_regression_counter(1).await;
    number(
        "a new stamp meanwhile",
        if formatted.is_ok() {
            "written"
        } else {
            "not written"
        },
    );
    drop(idle);

    let (id, crc, bytes) = chunk(1);
    eventually("a put succeeds", || async {
        Ok(store.put(id, crc, bytes.clone()).await?)
    })
    .await?;
    Ok(node.stop().await?)
}

/// Puts objects from number `first` on. Returns `first` plus the number of those that succeeded.
async fn put_many(native: &Native, first: u64) -> u64 {
    let put = |nth| tokio::time::timeout(Duration::from_secs(1), workload::put(native, nth));
    let puts = join_all((first..first + AT_ONCE).map(put)).await;
    first + puts.iter().filter(|put| matches!(put, Ok(Ok(())))).count() as u64
}
