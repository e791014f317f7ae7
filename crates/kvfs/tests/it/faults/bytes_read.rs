//! Large downloads under load: the bytes that nodes read for each byte of a client, and the delay
//! by a hanging node.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use harness::content::Content;
use harness::report::{number, within};
use harness::{RoleCluster, Scale, Stopwatch, scenario};
use http::{HeaderMap, HeaderValue};
use rustix::process::Signal;

const LARGE: Content = Content {
    seed: 160,
    size: 32 << 20,
};

/// Downloads at the same time.
const READERS: usize = 16;

/// Bytes that nodes may read for each byte that a client gets.
const MOST: f64 = 1.06;

/// Number of single-chunk objects that are read while a node hangs. For some of them, the gateway
/// asks the hanging node first.
const SMALLER: u64 = 8;

/// Longest download of 4 MiB when its first node hangs: 50 ms of silence, the download itself, and
/// a margin for a busy machine.
const HANGING: Duration = Duration::from_millis(500);

#[test]
fn large_downloads_have_low_read_amplification() {
    scenario::run(&[], run(Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn large_downloads_have_low_read_amplification_timed_soak() {
    scenario::run(&[], run(Scale::Soak));
}

async fn run(scale: Scale) -> Result<()> {
    let home = tempfile::tempdir()?;
    let fleet = RoleCluster::hosted(3).start(home.path()).await?;
    let put = async |key: &str, content: Content| {
        let mut headers = HeaderMap::new();
        headers.insert(api::routes::HEADER_W, HeaderValue::from_static("3"));
        fleet
            .native()
            .put(
                "b",
                key.as_bytes(),
                Some(content.size),
                headers,
                content.body(),
            )
            .await
    };

    put("large", LARGE).await?;
    for seed in 0..SMALLER {
        put(
            &format!("small-{seed}"),
            Content {
                seed,
                size: 4 << 20,
            },
        )
        .await?;
    }

    let rounds = if scale.is_small() { 1 } else { 8 };
    let before = bytes_read(&fleet)?;
    let readers = (0..READERS).map(|_| async {
        let mut got = 0;
        for _ in 0..rounds {
            let mut download = fleet.native().get("b", b"large", HeaderMap::new()).await?;
            while let Some(piece) = download.next().await? {
                got += piece.len() as u64;
            }
        }
        anyhow::Ok(got)
    });

    let got: u64 = try_join_all(readers).await?.iter().sum();
    ensure!(
        got == LARGE.size * (READERS * rounds) as u64,
        "{got} bytes came"
    );
    let times = (bytes_read(&fleet)? - before) as f64 / got as f64;
    number(
        &format!("{READERS} downloads at once: bytes read by nodes"),
        format!("{times:.3} times those delivered"),
    );
    // In the short test, a busy machine can delay a node, and then its ranges are read a second
    // time.
    let most = if scale.is_small() { 1.5 } else { MOST };
    ensure!(
        times <= most,
        "nodes read {times:.2} times what clients got, {most} are allowed"
    );

    fleet.node(0)?.signal(Signal::STOP)?;
    let mut longest = Duration::ZERO;
    for seed in 0..SMALLER {
        let begun = Stopwatch::start();
        let download = fleet
            .native()
            .get("b", format!("small-{seed}").as_bytes(), HeaderMap::new())
            .await?;
        ensure!(
            Content {
                seed,
                size: 4 << 20
            }
            .same(download)
            .await?,
            "other bytes came than were put"
        );
        longest = longest.max(begun.elapsed());
    }

    fleet.node(0)?.signal(Signal::CONT)?;
    within(
        "the longest download of 4 MiB while a node hangs",
        longest,
        HANGING,
    );
    Ok(())
}

/// Returns how many bytes all nodes have read from files so far. Sockets do not count, since they
/// are not read with `read`.
fn bytes_read(fleet: &RoleCluster) -> Result<u64> {
    let mut sum = 0;
    for nth in 0..fleet.nodes.len() {
        let text = std::fs::read_to_string(format!("/proc/{}/io", fleet.node(nth)?.id()))?;
        let line = text.lines().find_map(|line| line.strip_prefix("rchar: "));
        sum += line
            .context("/proc/PID/io has no rchar")?
            .trim()
            .parse::<u64>()?;
    }
    Ok(sum)
}
