//! Lists of many keys: complete and in order while others write, and as fast in a large bucket as
//! in a small one.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use client::S3;
use client::s3::S3Path;
use harness::report::{goal, number};
use harness::{RoleCluster, Stopwatch, USUAL, scenario};
use http::{HeaderMap, Method};

/// The bucket of `kvfs bench meta`.
const BUCKET: &str = "kvfs-bench";

/// Measurements of a first page.
const REPEATS: usize = 21;

/// Keys per second that a list should have.
const FAST: f64 = 200_000.0;

#[test]
#[ignore = "soak test"]
fn million_keys_are_listed_during_writes_timed_soak() {
    scenario::run(&[], run());
}

async fn run() -> Result<()> {
    let home = tempfile::tempdir()?;
    let group = RoleCluster::of(USUAL).start(home.path()).await?;
    let s3 = group.s3().await?;

    fill(&group, 10_000).await?;
    let small = first_page(&s3).await?;
    fill(&group, 990_000).await?;
    let large = first_page(&s3).await?;
    number("first page with 10,000 keys", format!("{small:.2?}"));
    let ratio = large.as_secs_f64() / small.as_secs_f64();
    let shown = format!("{large:.2?}, {ratio:.2} times as long");
    goal(
        "first page with 1,000,000 keys",
        shown,
        "2 times",
        ratio <= 2.0,
    );

    // Another client writes all the time, before and behind the current page.
    let writer = s3.clone();
    let writing = tokio::spawn(async move {
        for nth in 0_u64.. {
            let key = format!("{}/{nth}", ["!", "~"][nth as usize % 2]);
            let place = S3Path {
                bucket: BUCKET,
                key: key.as_bytes(),
                query: &[],
            };
            let put = writer.send_request(Method::PUT, place, HeaderMap::new(), Bytes::new());
            put.await?;
        }
        Ok::<_, anyhow::Error>(())
    });
    let begun = Stopwatch::start();
    let keys = list_all(&s3).await?;
    let took = begun.elapsed().as_secs_f64();
    ensure!(!writing.is_finished(), "the other client has stopped");
    writing.abort();

    ensure!(
        keys.windows(2).all(|pair| pair[0] < pair[1]),
        "the keys are not in order, or appear twice"
    );
    // `kvfs bench meta` also writes the objects whose chunks the others share.
    let old = keys.iter().filter(|key| !key.starts_with(['!', '~']));
    let found = old.count();
    ensure!(found >= 1_000_000, "{found} of 1,000,000 keys were listed");
    let speed = keys.len() as f64 / took;
    let shown = format!("{speed:.0} keys/s");
    goal(
        "a complete list",
        shown,
        format!("{FAST:.0}"),
        speed >= FAST,
    );
    Ok(())
}

async fn fill(group: &RoleCluster, keys: u64) -> Result<()> {
    let coords = group.coords_list();
    let count = keys.to_string();
    let arguments = [
        "bench",
        "meta",
        "--coord",
        &coords,
        "--endpoint",
        &group.edges[0].address,
        "--objects",
        &count,
        "--concurrency",
        "256",
    ];
    let limit = Duration::from_secs(1800);
    group.kvfs_within(&arguments, limit).await.map(drop)
}

async fn first_page(s3: &S3) -> Result<Duration> {
    let mut times = Vec::new();
    for _ in 0..REPEATS {
        let begun = Stopwatch::start();
        page(s3, "").await?;
        times.push(begun.elapsed());
    }
    times.sort();
    Ok(times[REPEATS / 2])
}

async fn list_all(s3: &S3) -> Result<Vec<String>> {
    let (mut keys, mut token) = (Vec::new(), String::new());
    loop {
        let page = page(s3, &token).await?;
        let page = std::str::from_utf8(&page)?;
        keys.extend(texts(page, "Key").map(str::to_string));
        if texts(page, "IsTruncated").next() != Some("true") {
            return Ok(keys);
        }
        let next = texts(page, "NextContinuationToken").next();
        token = next.context("a page has a token")?.to_string();
    }
}

/// Returns the page after `token`, or the first one if that is empty.
async fn page(s3: &S3, token: &str) -> Result<Bytes> {
    let place = S3Path {
        bucket: BUCKET,
        key: b"",
        query: &[("list-type", "2"), ("continuation-token", token)],
    };
    let headers = HeaderMap::new();
    Ok(s3
        .send_request(Method::GET, place, headers, Bytes::new())
        .await?
        .1)
}

/// Returns the texts of all elements with this name. Our keys need no escapes.
fn texts<'a>(xml: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    let begin = format!("<{name}>");
    let pieces: Vec<&str> = xml.split(&begin).skip(1).collect();
    pieces
        .into_iter()
        .filter_map(|piece| piece.split('<').next())
}
