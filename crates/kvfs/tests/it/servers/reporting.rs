//! A server reports as much as the separate roles do: in its log, its metrics and its exit code.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use client::s3::S3Path;
use harness::{Machine, Servers, scenario};
use http::{HeaderMap, Method};

use super::contents::{BUCKET, put};

#[test]
fn each_server_logs_and_measures_a_put() {
    scenario::run(&[], logs_and_metrics());
}

#[test]
fn server_exits_with_74_after_a_failed_sync() {
    scenario::run(&[], poisoned_disk());
}

/// Follows one put through three servers.
async fn logs_and_metrics() -> Result<()> {
    let servers = Servers::three().await?;
    let leader = servers.until_led().await?;
    let entry = &servers[(leader + 1) % 3];
    put(entry, 0..1).await?;

    let mut headers = HeaderMap::new();
    headers.insert("x-request-id", "follow-me".parse()?);
    let target = S3Path {
        bucket: BUCKET,
        key: b"followed",
        query: &[],
    };
    entry
        .s3()
        .send_request(Method::PUT, target, headers, "some bytes")
        .await?;

    for machine in servers.iter() {
        machine
            .eventually("the put is logged", || async {
                ensure!(machine.log().contains("follow-me"));
                Ok(())
            })
            .await?;
        let log = machine.log();
        ensure!(
            !log.contains("/v1/servers/greeting"),
            "routine requests are logged: {log}"
        );
    }

    let metrics = servers[leader].metrics().await?;
    for operation in ["chunk.put", "metadata"] {
        ensure!(
            metrics.contains(&format!("operation=\"{operation}\"")),
            "{metrics}"
        );
    }
    entry
        .eventually("the metrics have the sizes of the files", || {
            file_sizes(entry)
        })
        .await
}

/// A supervisor must not restart a server whose disk has failed a sync.
async fn poisoned_disk() -> Result<()> {
    let mut servers = Servers::started(1, 3).await?;
    let machine = &mut servers[0];
    machine.stop().await?;

    std::fs::write(machine.disks[0].join("kvfs/poisoned"), "a sync has failed")?;
    machine.start().await?;
    let ended = machine.stop().await.err().context("its exit code is 0")?;
    ensure!(ended.to_string().contains("exit status: 74"), "{ended}");
    Ok(())
}

async fn file_sizes(machine: &Machine) -> Result<()> {
    let metrics = machine.metrics().await?;
    let meta = machine.data_dir().join("meta");
    for (name, path) in [
        ("kvfs_coord_log_bytes", "log"),
        ("kvfs_coord_table_bytes", "tables.redb"),
    ] {
        let expected = format!("{name} {}", size(&meta.join(path))?);
        let found = metrics.lines().find(|line| line.starts_with(name));
        ensure!(
            found == Some(&expected),
            "expected {expected}, found {found:?}"
        );
    }
    Ok(())
}

fn size(path: &Path) -> Result<u64> {
    if path.is_file() {
        return Ok(path.metadata()?.len());
    }
    std::fs::read_dir(path)?
        .map(|entry| size(&entry?.path()))
        .sum()
}
