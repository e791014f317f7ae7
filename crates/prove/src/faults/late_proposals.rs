//! A put that was given up arrives at the coordinator late. It must not overwrite a later success.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use client::Native;
use futures_util::future::try_join_all;
use futures_util::stream;
use harness::{ADMIN_TOKEN, CLUSTER_SECRET, Cluster, Shape, URL_SECRET, native};
use http::HeaderMap;

use crate::coordinators::proxy::{LinkFaults, Proxy};
use crate::report::number;

/// Time for which the network delays messages of the first gateway to the coordinator.
const HELD: Duration = Duration::from_millis(3_500);

const BUCKET: &str = "late";

/// Whether one late change is carried out depends on how soon the coordinator notices that its
/// sender has gone.
const OBJECTS: u32 = 32;

/// Runs the section. The short form is the same.
pub fn prove(_quick: bool) -> Result<()> {
    super::run(section())
}

async fn section() -> Result<()> {
    let home = tempfile::tempdir()?;
    let group = Cluster::of(Shape {
        coords: 1,
        edges: 1,
        nodes: 3,
    })
    .start(home.path())
    .await?;
    let line = Proxy::start("127.0.0.1", group.coord_addrs[0].clone()).await?;
    let variables = [
        ("KVFS_CLUSTER_SECRET", CLUSTER_SECRET),
        ("KVFS_ADMIN_TOKEN", ADMIN_TOKEN),
        ("EDGE_ADDR", "127.0.0.1:0"),
        ("EDGE_COORD_URL", line.address.as_str()),
    ];
    let edge = harness::start(home.path(), "late-edge", &["edge"], &variables).await?;
    let late = native(&edge.address, "v1", URL_SECRET);
    let prompt = &group.natives[0];
    put_all(&late, "first").await.context("over a good line")?;

    // The chunks are stored, and the changes of the metadata are held. The clients give up.
    line.set(LinkFaults {
        delay: HELD,
        ..LinkFaults::default()
    });

    let begun = Instant::now();
    let mut puts = Box::pin(put_all(&late, "late"));
    let given_up = tokio::time::timeout(Duration::from_millis(700), &mut puts).await;
    ensure!(!matches!(given_up, Ok(Ok(()))), "the puts were answered");
    line.set(LinkFaults::default());
    drop(puts);

    // Another client overwrites the objects before the changes arrive.
    put_all(prompt, "newest").await?;
    number(
        "overwritten after",
        format!("{:.1} s", begun.elapsed().as_secs_f64()),
    );
    ensure!(
        begun.elapsed() < HELD,
        "this machine is too slow for this section"
    );

    // waits: the changes arrive within this time, and nothing else tells.
    tokio::time::sleep((HELD + Duration::from_millis(1_000)).saturating_sub(begun.elapsed())).await;
    let mut overwritten = 0;
    for nth in 0..OBJECTS {
        overwritten += u32::from(get(prompt, nth).await? != "newest");
    }
    number(
        "later puts that were overwritten",
        format!("{overwritten} of {OBJECTS}"),
    );
    ensure!(
        overwritten == 0,
        "puts that were given up {HELD:?} ago overwrote later ones"
    );
    Ok(())
}

async fn put_all(native: &Native, text: &'static str) -> Result<()> {
    try_join_all((0..OBJECTS).map(|nth| put(native, nth, text)))
        .await
        .map(drop)
}

async fn put(native: &Native, nth: u32, text: &'static str) -> Result<()> {
    let body = stream::iter([Ok::<_, std::io::Error>(Bytes::from(text))]);
    native
        .put(
            BUCKET,
            nth.to_string().as_bytes(),
            Some(text.len() as u64),
            HeaderMap::new(),
            body,
        )
        .await?;
    Ok(())
}

async fn get(native: &Native, nth: u32) -> Result<String> {
    let mut download = native
        .get(BUCKET, nth.to_string().as_bytes(), HeaderMap::new())
        .await?;
    let mut found = Vec::new();
    while let Some(piece) = download.next().await? {
        found.extend_from_slice(&piece);
    }
    Ok(String::from_utf8(found)?)
}
