//! Messages that arrive after the end of their lease or upload.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use api::{Insight, Metadata};
use bootstrap::{Secret, SystemClock};
use bytes::Bytes;
use client::{Http, HttpAdmin, TcpConnector, http_metadata};
use domain::record::ObjectName;
use domain::{BucketName, LogPosition, ObjectKey};
use futures_util::future::join_all;
use futures_util::stream;
use harness::CLUSTER_SECRET;
use http::HeaderMap;
use rustix::process::Signal;
use tokio::sync::mpsc;

use super::slow_node;
use crate::content::Content;
use crate::coordinators::proxy::LinkFaults;
use crate::files::chunks;
use crate::report::number;

/// Runs the section.
pub async fn run(_quick: bool) -> Result<()> {
    tokio::try_join!(confirmations(), copy_before_commit()).map(drop)
}

/// Delay of one node in each direction. It is shorter than the time after which a put is given up.
const DELAY: Duration = Duration::from_millis(400);

/// Puts whose third copy is confirmed after the end of their lease.
const PUTS: u64 = 8;

/// Number of stores in which the situation is set up at most.
const SETUPS: usize = 3;

/// A lease ends while the answer of a late node is on its way. The gateway notices when it renews
/// the lease, 5 s after it was opened, and opens another one. The late answer must not be confirmed
/// under that: the node's copy may have been deleted as soon as the lease had ended.
async fn confirmations() -> Result<()> {
    for _ in 0..SETUPS {
        if end_lease_before_answers().await? {
            return Ok(());
        }
    }
    bail!("in {SETUPS} stores, all late answers were confirmed by the time their lease had ended")
}

/// Returns `false` if all answers arrived before the lease ended, so that nothing could be checked.
async fn end_lease_before_answers() -> Result<bool> {
    let home = tempfile::tempdir()?;
    let (cluster, proxy) = slow_node::start(home.path()).await?;
    let native = cluster.native();
    let opened = Instant::now();
    let clock = Arc::new(SystemClock::new());
    let secret = Secret::new(CLUSTER_SECRET).context("a secret")?;
    let http = Http::new(Arc::new(TcpConnector), clock, Some(secret.expose().into()));
    let meta = http_metadata(http, vec![cluster.edge().address.clone()]);
    let admin = cluster.admin();

    // waits: until shortly before the lease is renewed.
    tokio::time::sleep(Duration::from_millis(3600).saturating_sub(opened.elapsed())).await;
    proxy.set(LinkFaults {
        delay: DELAY,
        ..LinkFaults::default()
    });

    for seed in 0..PUTS {
        let small = Content { seed, size: 100 };
        native
            .put(
                "b",
                format!("{seed}").as_bytes(),
                Some(small.size),
                HeaderMap::new(),
                small.body(),
            )
            .await?;
    }

    // The gateway's lease is an earlier entry of the log. Closing other entries has no effect.
    let own = meta.open_lease("prove").await?;
    let closing = (1..own.index).map(|index| meta.close_lease(LogPosition::new(index, 0)));
    join_all(closing)
        .await
        .into_iter()
        .collect::<Result<Vec<_>, _>>()?;
    let closed = opened.elapsed();

    // On a busy machine, some answers are confirmed before the lease ends, which is right.
    let mut unconfirmed = Vec::new();
    for key in (0..PUTS).map(|seed| seed.to_string()) {
        if copies(&admin, &key).await? == 2 {
            unconfirmed.push(key);
        }
    }
    if unconfirmed.is_empty() {
        return Ok(false);
    }

    // A put succeeds again when the gateway has another lease. Its late answer is confirmed after
    // all earlier ones.
    let last = Content {
        seed: PUTS,
        size: 100,
    };

    let deadline = Instant::now() + Duration::from_secs(10);
    while native
        .put("b", b"last", Some(last.size), HeaderMap::new(), last.body())
        .await
        .is_err()
    {
        ensure!(Instant::now() < deadline, "the gateway gets no other lease");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    while copies(&admin, "last").await? < 3 {
        ensure!(
            Instant::now() < deadline,
            "a late answer is not confirmed under its own lease"
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    let mut wrong = 0;
    for key in &unconfirmed {
        wrong += usize::from(copies(&admin, key).await? > 2);
    }
    number(
        "the lease ended after",
        format!("{:.1} s", closed.as_secs_f64()),
    );
    number(
        "late copies recorded under the next lease",
        format!("{wrong} of {}", unconfirmed.len()),
    );
    ensure!(
        wrong == 0,
        "{wrong} late copies were recorded under another lease than that of their put"
    );
    cluster.stop().await?;
    Ok(true)
}

/// Time between the first chunk and the end of the upload. Late answers were confirmed after a
/// second, when the chunk had no record yet.
const BEFORE_COMMIT: Duration = Duration::from_millis(1500);

/// A node answers late for the first chunk of a long upload. Its copy must be recorded when the
/// object is committed.
async fn copy_before_commit() -> Result<()> {
    let home = tempfile::tempdir()?;
    let (cluster, _proxy) = slow_node::start(home.path()).await?;
    let native = cluster.native();
    let admin = cluster.admin();
    let deadline = Instant::now() + Duration::from_secs(20);
    let until_stored = async |nodes: Range<usize>| {
        for nth in nodes {
            while chunks(&cluster.node_dir(nth))?.is_empty() {
                ensure!(Instant::now() < deadline, "node {nth} stores no chunk");
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
        anyhow::Ok(())
    };

    let content = Content {
        seed: 1,
        size: (4 << 20) + (64 << 10),
    };

    let mut pieces = content.pieces();
    let (sender, receiver) = mpsc::channel(1);
    let body = stream::unfold(receiver, |mut receiver| async {
        let piece: Option<Bytes> = receiver.recv().await;
        piece.map(|piece| (Ok::<_, std::io::Error>(piece), receiver))
    });

    let put = native.put("b", b"long", Some(content.size), HeaderMap::new(), body);
    let send = async {
        cluster.node(2)?.signal(Signal::STOP)?;
        for piece in pieces.by_ref().take(64) {
            sender.send(piece).await?;
        }
        until_stored(0..2).await?;
        // waits: a written chunk waits 50 ms for its last copy.
        tokio::time::sleep(Duration::from_millis(150)).await;
        cluster.node(2)?.signal(Signal::CONT)?;
        until_stored(2..3).await?;
        // waits: until the gateway has handled the late answer.
        tokio::time::sleep(BEFORE_COMMIT).await;
        for piece in pieces {
            sender.send(piece).await?;
        }
        drop(sender);
        anyhow::Ok(())
    };

    let (put, sent) = tokio::join!(put, send);
    sent?;
    put?;

    let copies = copies(&admin, "long").await?;
    number("copies of a chunk that one node stored late", copies);
    ensure!(copies == 3, "only {copies} of 3 copies are recorded");
    cluster.stop().await
}

/// Returns how many copies of the object's first chunk are recorded.
async fn copies(admin: &HttpAdmin, key: &str) -> Result<usize> {
    let name = ObjectName {
        bucket: BucketName::parse("b")?,
        key: ObjectKey::parse(key.as_bytes())?,
    };
    let found = admin.inspect(&name).await?;
    let first = found.chunks.first().context("an object has a chunk")?;
    Ok(first.replicas.len())
}
