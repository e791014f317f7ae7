//! Measures puts with and without a history, which keeps a bucket's changes and replaced objects.
//! Also measures restores from the history of a small and a large bucket.

use std::ops::Range;
use std::time::Instant;

use anyhow::{Result, ensure};
use client::S3;
use client::s3::S3Path;
use futures_util::{StreamExt, TryStreamExt, stream};
use harness::RoleCluster;
use harness::report::goal;
use http::{HeaderMap, Method};
use serde_json::Value;
use testkit::entropy::split_mix;

/// The puts alternate between a bucket with a history and one without. Each bucket gets `TURNS`
/// turns of `PUTS` puts. Turns are short, so that a checkpoint or a slow moment of the disk hits
/// both buckets alike.
const TURNS: u64 = 100;
const PUTS: u64 = 500;

/// Each bucket is restored `RUNS` times, and each restore undoes `CHANGES` changes.
const RUNS: u64 = 5;
const CHANGES: u64 = 1000;

pub async fn run() -> Result<()> {
    let home = tempfile::tempdir()?;
    let store = RoleCluster::up().start(home.path()).await?;
    let s3 = store.s3().await?;
    let kvfs = async |line: &str| store.kvfs(&line.split(' ').collect::<Vec<_>>()).await;
    for bucket in ["plain", "kept", "small", "large"] {
        kvfs(&format!("mb {bucket}")).await?;
    }
    kvfs("bucket history kept --keep 1d").await?;

    // The second pass overwrites the keys of the first. Only overwrites make the history keep old
    // objects.
    for name in ["puts of new keys", "puts that replace an object"] {
        let mut seconds = [0.0; 2];
        for turn in 0..TURNS {
            for nth in if turn % 2 == 0 { [0, 1] } else { [1, 0] } {
                let keys = turn * PUTS..(turn + 1) * PUTS;
                seconds[nth] += put(&s3, ["plain", "kept"][nth], keys, 4096).await?;
            }
        }
        let [without, with] = seconds.map(|seconds| (TURNS * PUTS) as f64 / seconds);
        let value = format!(
            "{without:.0} a second, with a history {with:.0}: {:.2}",
            with / without
        );
        goal(name, value, "at least 0.85", with >= 0.85 * without);
    }

    let buckets = [("small", 10_000), ("large", 100_000)];
    for (bucket, objects) in buckets {
        put(&s3, bucket, 0..objects, 16).await?;
        kvfs(&format!("bucket history {bucket} --keep 1d")).await?;
    }
    let mut seconds = [Vec::new(), Vec::new()];
    for run in 0..RUNS {
        for ((bucket, _), seconds) in buckets.into_iter().zip(&mut seconds) {
            kvfs(&format!("snapshot create {bucket} {run}")).await?;
            put(&s3, bucket, run * CHANGES..(run + 1) * CHANGES, 16).await?;
            let begun = Instant::now();
            let report = kvfs(&format!("restore {bucket} --snapshot {run} --output json")).await?;
            seconds.push(begun.elapsed().as_secs_f64());
            ensure!(
                serde_json::from_str::<Value>(&report)?["reverted"] == CHANGES,
                "{report}"
            );
        }
    }
    let [small, large] = seconds.map(|times| 1000.0 * median(times));
    let value = format!(
        "{small:.0} ms, then {large:.0} ms: {:.2} times",
        large / small
    );
    goal(
        "a restore among 10,000 and 100,000 objects",
        value,
        "at most 1.5 times",
        large <= 1.5 * small,
    );
    Ok(())
}

/// Writes objects whose bytes all differ, with keys in random order. Returns the seconds.
async fn put(s3: &S3, bucket: &str, keys: Range<u64>, length: usize) -> Result<f64> {
    let begun = Instant::now();
    let one = async |mut nth: u64| {
        let key = format!("{:016x}", split_mix(&mut nth));
        let mut bytes = testkit::entropy::random_bytes(&mut nth, length);
        bytes[..8]
            .copy_from_slice(&platform::Entropy::u64(&bootstrap::SystemEntropy).to_le_bytes());
        let place = S3Path {
            bucket,
            key: key.as_bytes(),
            query: &[],
        };
        s3.send_request(Method::PUT, place, HeaderMap::new(), bytes)
            .await
            .map(drop)
    };
    stream::iter(keys)
        .map(one)
        .buffer_unordered(16)
        .try_collect::<()>()
        .await?;
    Ok(begun.elapsed().as_secs_f64())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
