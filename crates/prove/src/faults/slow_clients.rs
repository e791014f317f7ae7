//! Short requests together with a hundred slow readers or uploads, with the smallest usual budget.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bytes::Bytes;
use client::Native;
use futures_util::{StreamExt, stream};
use harness::{Cluster, Role};
use http::HeaderMap;
use tokio::io::AsyncReadExt;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;

use crate::content::Content;
use crate::report::within;

const CLIENTS: usize = 100;

/// Bytes in each [`STEP`] for a slow reader and for a slow upload of a large object: 100 KB/s.
const STEP_BYTES: usize = 10_000;
const STEP: Duration = Duration::from_millis(100);

/// Slow uploads of large objects.
const LARGE_UPLOADS: SlowUpload = SlowUpload {
    steps: 1600,
    step_bytes: STEP_BYTES,
};

/// Slow uploads of small objects: 60 KB at 6 KB/s.
const SMALL_UPLOADS: SlowUpload = SlowUpload {
    steps: 100,
    step_bytes: 600,
};

const LARGE: Content = Content {
    seed: 70,
    size: 16 << 20,
};

/// Goal for a short request. On an idle machine it takes 5 ms.
const SHORT_WITHIN: Duration = Duration::from_secs(1);

/// Goal for a read of 1 MiB while slow clients read two copies each. It waits a second for the
/// memory of a whole chunk and then uses pieces.
const MEDIUM_WITHIN: Duration = Duration::from_secs(5);

const MEDIUM: Content = Content {
    seed: 71,
    size: 1 << 20,
};

/// Sizes of the short objects in bytes.
const SHORT_BYTES: [u64; 2] = [6, 100_000];

/// Size of the objects that have their own share of the memory.
const SMALL_BYTES: [u64; 1] = [6];

/// Runs the section.
pub async fn run(quick: bool) -> Result<()> {
    let budgets = if quick { &[64][..] } else { &[64, 256] };
    for budget_mib in budgets {
        let home = tempfile::tempdir()?;
        let budget_bytes = (budget_mib << 20).to_string();
        let up = Cluster::up()
            .variables(Role::Up, &[("UP_BODY_BUDGET", &budget_bytes)])
            .start(home.path())
            .await?;
        let native = up.native().clone();
        for (key, content) in [(&b"large"[..], LARGE), (b"medium", MEDIUM)] {
            let length = Some(content.size);
            native
                .put("b", key, length, HeaderMap::new(), content.body())
                .await?;
        }
        let lasts = Duration::from_millis(if quick { 500 } else { 7000 });

        let mut readers = JoinSet::new();
        for _ in 0..CLIENTS {
            readers.spawn(read_slowly(
                up.edge().address.clone(),
                native.sign("GET", "/v1/o/b/large", 600),
                "",
            ));
        }
        let longest = longest_short(&native, lasts, &SMALL_BYTES).await?;
        within(
            &format!("{CLIENTS} slow readers, {budget_mib} MiB"),
            longest,
            SHORT_WITHIN,
        );
        // Above 64 KiB, a read shares the memory of the slow readers and may have to wait for it.
        let longest = longest_short(&native, lasts, &SHORT_BYTES).await?;
        within("the same with 100 KB", longest, SHORT_WITHIN);
        ensure_none_ended(&mut readers, "reader")?;
        drop(readers);

        // Two copies of a chunk can only be compared as a whole, so these readers hold whole
        // chunks.
        let mut readers = JoinSet::new();
        for _ in 0..CLIENTS {
            readers.spawn(read_slowly(
                up.edge().address.clone(),
                native.sign("GET", "/v1/o/b/large", 600),
                "X-KVFS-R: 2\r\n",
            ));
        }
        // waits: until the first of them hold what they can get.
        tokio::time::sleep(Duration::from_millis(300)).await;
        let before = Instant::now();
        get(&native, b"medium").await?;
        let took = before.elapsed();
        within(
            &format!("{CLIENTS} slow readers of two copies, {budget_mib} MiB: a read of 1 MiB"),
            took,
            MEDIUM_WITHIN,
        );
        drop(readers);

        for (what, upload) in [("large", LARGE_UPLOADS), ("small", SMALL_UPLOADS)] {
            let mut uploads = JoinSet::new();
            for nth in 0..CLIENTS {
                uploads.spawn(upload_slowly(native.clone(), nth, upload));
            }
            let longest = longest_short(&native, lasts, &SHORT_BYTES).await?;
            within(
                &format!("{CLIENTS} slow uploads of {what} objects, {budget_mib} MiB"),
                longest,
                SHORT_WITHIN,
            );
            ensure_none_ended(&mut uploads, "upload")?;
        }
        up.stop().await?;
    }

    Ok(())
}

/// Puts and gets short objects for this time. Returns the longest duration of a request.
async fn longest_short(native: &Native, lasts: Duration, sizes: &[u64]) -> Result<Duration> {
    let begun = Instant::now();
    let mut longest = Duration::ZERO;
    let mut seed = 0;
    while begun.elapsed() < lasts {
        for &size in sizes {
            seed += 1;
            let short = Content { seed, size };
            let before = Instant::now();
            native
                .put("b", b"short", Some(size), HeaderMap::new(), short.body())
                .await?;
            longest = longest.max(before.elapsed());

            let before = Instant::now();
            get(native, b"short").await?;
            longest = longest.max(before.elapsed());
        }
    }

    Ok(longest)
}

async fn get(native: &Native, key: &[u8]) -> Result<()> {
    let mut download = native.get("b", key, HeaderMap::new()).await?;
    while download.next().await?.is_some() {}
    Ok(())
}

/// Reads at 100 KB/s with small buffers, so that the gateway soon notices that the client is slow.
async fn read_slowly(address: String, target: String, headers: &'static str) -> Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(64 << 10)?;
    let mut stream: TcpStream = socket.connect(address.parse()?).await?;
    stream
        .write_all(format!("GET {target} HTTP/1.1\r\nHost: kvfs\r\n{headers}\r\n").as_bytes())
        .await?;
    let mut step = vec![0; STEP_BYTES];
    loop {
        stream
            .read_exact(&mut step)
            .await
            .context("the download broke off")?;
        tokio::time::sleep(STEP).await;
    }
}

/// An upload that sends `step_bytes` in each [`STEP`].
#[derive(Clone, Copy)]
struct SlowUpload {
    steps: usize,
    step_bytes: usize,
}

async fn upload_slowly(native: Native, nth: usize, upload: SlowUpload) -> Result<()> {
    let SlowUpload { steps, step_bytes } = upload;
    let body = stream::iter(0..steps).then(move |_| async move {
        tokio::time::sleep(STEP).await;
        Ok::<_, std::io::Error>(Bytes::from(vec![nth as u8; step_bytes]))
    });

    native
        .put(
            "b",
            format!("slow-{nth}").as_bytes(),
            Some((steps * step_bytes) as u64),
            HeaderMap::new(),
            body,
        )
        .await?;
    Ok(())
}

/// Fails if one of the slow clients was disconnected.
fn ensure_none_ended(clients: &mut JoinSet<Result<()>>, what: &str) -> Result<()> {
    if let Some(ended) = clients.try_join_next() {
        ended?.with_context(|| format!("a slow {what}"))?;
    }
    Ok(())
}
