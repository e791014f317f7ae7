//! The speed of the S3 API relative to the native API of the same process, and the speed of
//! encrypted objects relative to plain ones.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use harness::report::goal;
use harness::{Role, RoleCluster, binary};
use serde::Deserialize;
use tokio::process::Command;

/// Number of measurements of each API. The APIs alternate, so that other work on the machine
/// affects both.
const TURNS: usize = 5;

/// Object size, operation, and the minimum ratio of the S3 speed to the native speed. The ratio is
/// lower for puts, because S3 must also compute an MD5.
const LIMITS: [(&str, &str, f64); 4] = [
    ("4KiB", "get", 0.9),
    ("4KiB", "put", 0.75),
    ("64MiB", "get", 0.9),
    ("64MiB", "put", 0.75),
];

/// A line of `kvfs bench native --output json`.
#[derive(Deserialize)]
struct Measured {
    operation: String,
    errors: u64,
    per_second: f64,
}

pub async fn run() -> Result<()> {
    let home = tempfile::tempdir()?;
    let _up = RoleCluster::up().start(home.path()).await?;
    for size in ["4KiB", "64MiB"] {
        let (mut native, mut s3) = (Vec::new(), Vec::new());
        for _ in 0..TURNS {
            native.push(measure(home.path(), "native", size).await?);
            s3.push(measure(home.path(), "s3", size).await?);
        }
        for (_, operation, limit) in LIMITS.iter().filter(|(found, ..)| *found == size) {
            let (native, s3) = (median(&native, operation), median(&s3, operation));
            let ratio = s3 / native;
            goal(
                &format!("{operation} of {size}"),
                format!("{s3:.0}/s over S3, {native:.0}/s natively: {ratio:.2}"),
                limit,
                ratio >= *limit,
            );
        }
    }
    Ok(())
}

/// Compares a store that encrypts each new bucket with one that does not.
pub async fn encrypted() -> Result<()> {
    let homes = [tempfile::tempdir()?, tempfile::tempdir()?];
    let _plain = RoleCluster::up().start(homes[0].path()).await?;
    let encrypting = RoleCluster::up().variables(Role::Up, &[("UP_ENCRYPT_NEW_BUCKETS", "true")]);
    let _encrypting = encrypting.start(homes[1].path()).await?;
    for (size, limit) in [("4KiB", 0.9), ("64MiB", 0.8)] {
        let (mut plain, mut encrypted) = (Vec::new(), Vec::new());
        for _ in 0..TURNS {
            plain.push(measure(homes[0].path(), "s3", size).await?);
            encrypted.push(measure(homes[1].path(), "s3", size).await?);
        }
        for operation in ["put", "get"] {
            let (plain, encrypted) = (median(&plain, operation), median(&encrypted, operation));
            let ratio = encrypted / plain;
            goal(
                &format!("{operation} of {size}"),
                format!("{encrypted:.1}/s encrypted, {plain:.1}/s plain: {ratio:.2}"),
                limit,
                ratio >= limit,
            );
        }
    }
    Ok(())
}

async fn measure(dir: &Path, api: &str, size: &str) -> Result<Vec<Measured>> {
    let output = Command::new(binary()?)
        .args([
            "bench", api, "--sizes", size, "--length", "3s", "--output", "json",
        ])
        .args(["--connections", if size == "4KiB" { "16" } else { "2" }])
        .current_dir(dir)
        .stdin(Stdio::null())
        .output()
        .await
        .context("running kvfs bench")?;
    let text = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "kvfs bench {api}: {text}");
    let measured: Vec<Measured> = serde_json::from_slice(&output.stdout)?;
    let errors: u64 = measured.iter().map(|one| one.errors).sum();
    ensure!(errors == 0, "{errors} requests have failed");
    Ok(measured)
}

fn median(runs: &[Vec<Measured>], operation: &str) -> f64 {
    let all = runs.iter().flatten();
    let mut speeds: Vec<f64> = all
        .filter(|one| one.operation == operation)
        .map(|one| one.per_second)
        .collect();
    speeds.sort_by(f64::total_cmp);
    speeds.get(speeds.len() / 2).copied().unwrap_or(0.0)
}
