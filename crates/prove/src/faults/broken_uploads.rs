//! Uploads that are interrupted while the coordinator does not respond.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use api::Admin;
use bootstrap::SystemClock;
use bytes::Bytes;
use client::{Http, HttpAdmin, TcpConnector};
use futures_util::{StreamExt, stream};
use harness::{ADMIN_TOKEN, CLUSTER_SECRET, URL_SECRET, free_port, native};
use http::HeaderMap;
use rustix::process::Signal;
use std::sync::Arc;

use crate::report::number;

/// Number of interrupted uploads.
const UPLOADS: usize = 4;

/// Chunks that each has sent: more than the 1,024 of an extent, so that the metadata know of the
/// upload.
const CHUNKS: usize = 1100;

const CHUNK_BYTES: usize = 1024;

/// Duration of the outage. A request gives up after 10 s; the short form does not wait for that.
const OUTAGE: Duration = Duration::from_secs(12);
const SHORT_OUTAGE: Duration = Duration::from_secs(1);

/// Time in which the space of the uploads must be free again: two renewals of the lease, and a
/// margin for a busy machine.
const GIVEN_BACK: Duration = Duration::from_secs(20);

/// Runs the section.
pub async fn run(quick: bool) -> Result<()> {
    let home = tempfile::tempdir()?;
    let (node, coord) = (
        format!("127.0.0.1:{}", free_port()?),
        format!("127.0.0.1:{}", free_port()?),
    );
    let secrets = [
        ("KVFS_CLUSTER_SECRET", CLUSTER_SECRET),
        ("KVFS_ADMIN_TOKEN", ADMIN_TOKEN),
        ("EDGE_URLKEY_SECRET", URL_SECRET),
    ];
    let start = async |role: &str, variables: &[(&str, &str)]| {
        harness::start(home.path(), role, &[role], &[&secrets, variables].concat()).await
    };
    let _node = start(
        "dn",
        &[("DN_ID", "dn"), ("DN_ADDR", &node), ("DN_DATA_DIR", "dn")],
    )
    .await?;
    let collector = [("COORD_GC_INTERVAL", "200ms"), ("COORD_GC_DELAY", "0s")];
    let place = [
        ("COORD_ADDR", coord.as_str()),
        ("COORD_DNS", &node),
        ("COORD_DATA_DIR", "coord"),
    ];
    let coordinator = start("coord", &[&collector[..], &place].concat()).await?;
    let chunk_bytes = CHUNK_BYTES.to_string();
    let cut = [
        ("EDGE_CHUNK_SIZE", chunk_bytes.as_str()),
        ("EDGE_REPLICAS", "1"),
    ];
    let edge = start(
        "edge",
        &[
            &cut[..],
            &[("EDGE_ADDR", "127.0.0.1:0"), ("EDGE_COORD_URL", &coord)],
        ]
        .concat(),
    )
    .await?;
    let native = native(&edge.address, "v1", URL_SECRET);
    let http = Http::new(Arc::new(TcpConnector), Arc::new(SystemClock::new()), None);
    let admin = HttpAdmin::new(http, vec![coord], ADMIN_TOKEN);

    // Each upload has chunks of its own, so that the number of chunks tells how many uploads have
    // begun.
    let mut uploads = Vec::new();
    for nth in 0..UPLOADS {
        let native = native.clone();
        let sent = stream::iter(
            (0..CHUNKS)
                .map(move |_| Ok::<_, std::io::Error>(Bytes::from(vec![nth as u8; CHUNK_BYTES]))),
        );
        let body = sent.chain(stream::pending());
        uploads.push(tokio::spawn(async move {
            native
                .put(
                    "b",
                    format!("{nth}").as_bytes(),
                    None,
                    HeaderMap::new(),
                    body,
                )
                .await
                .map(drop)
        }));
    }

    let begun = async || Ok(admin.meta_info().await?.chunks == UPLOADS as u64);
    until(
        "the metadata do not know of all uploads",
        Duration::from_secs(20),
        begun,
    )
    .await?;

    coordinator.signal(Signal::STOP)?;
    for upload in uploads {
        upload.abort();
        // It was cancelled.
        upload.await.ok();
    }

    // waits: for the outage to last.
    tokio::time::sleep(if quick { SHORT_OUTAGE } else { OUTAGE }).await;
    coordinator.signal(Signal::CONT)?;
    let aborted = async || {
        // Each upload is a body in the trash first, and then a chunk without references.
        let status = admin.status().await?;
        Ok(status.trash + status.garbage >= UPLOADS as u64 || admin.meta_info().await?.chunks == 0)
    };

    let took = until("broken uploads keep their chunks", GIVEN_BACK, aborted).await?;
    number(
        "broken uploads are given back, after the coordinator answers",
        format!("{:.1} s", took.as_secs_f64()),
    );
    edge.stop().await?;
    Ok(coordinator.stop().await?)
}

/// Waits until `holds`, and returns how long that took. An error counts as an answer that does not
/// come yet.
async fn until(
    what: &str,
    within: Duration,
    holds: impl AsyncFn() -> Result<bool>,
) -> Result<Duration> {
    let begun = Instant::now();
    while !holds().await.unwrap_or(false) {
        ensure!(begun.elapsed() < within, "{what} after {within:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(begun.elapsed())
}
