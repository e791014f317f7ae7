//! The settings that decide the redundancy of a new store.

use std::fs::File;

use admin_api::endpoints::STORE_REDUNDANCY;
use anyhow::{Context, Result, ensure};
use harness::{Machine, Servers, scenario};
use serde_json::Value;
use tokio::process::Command;

use crate::support::noise;

#[test]
fn settings_decide_the_redundancy_of_a_new_store() {
    scenario::run(&[], settings());
}

#[test]
fn put_and_cp_get_the_erasure_code_of_the_store() {
    scenario::run(&[], native_put());
}

async fn settings() -> Result<()> {
    #[rustfmt::skip]
    let cases = [
        ("KVFS_REDUNDANCY",              "",       "auto",   Some("4+2")),
        ("KVFS_REDUNDANCY",              "copies", "copies", None),
        ("KVFS_REPLICAS",                "3",      "copies", None),
        ("MINIO_STORAGE_CLASS_STANDARD", "EC:3",   "EC:3",   Some("3+3")),
    ];
    for (name, value, setting, scheme) in cases {
        let mut servers = Servers::new(1, 6)?;
        servers.set(name, value);
        servers.start().await?;
        let check = || async {
            let report = servers[0].admin()?.fetch(&STORE_REDUNDANCY).await?;
            ensure!(
                report.setting == setting && report.ec.as_deref() == scheme,
                "{report:?}"
            );
            Ok(())
        };
        servers[0]
            .eventually(&format!("{name}={value} applies"), check)
            .await?;
    }
    Ok(())
}

async fn native_put() -> Result<()> {
    const MIB: usize = 1 << 20;
    let servers = Servers::started(3, 2).await?;
    let server = &servers[0];
    // The servers join one after the other, and the store chooses 4+2 when it has all six disks.
    let has_stripes = || async {
        let (report, _) = upload(server, "put file data/x", &noise(2 * MIB, 0)).await?;
        ensure!(report["ec"]["k"] == 4, "{report}");
        Ok(())
    };
    server.eventually("a put gets 4+2", has_stripes).await?;

    #[rustfmt::skip]
    let cases = [
        // command                            length   stripes  note
        ("put - data/x",                       30 * MIB, true,  false),
        ("cp - s3://data/x",                   2 * MIB,  true,  false),
        ("cp file s3://data/x",                2 * MIB,  true,  false),
        ("put - data/x",                       MIB / 2,  false, false),
        ("put file data/x",                    MIB / 2,  false, false),
        ("put file data/x --chunk-mode fixed", 2 * MIB,  false, false),
        ("put file data/x -W 2",               2 * MIB,  false, false),
        ("put file data/x --output json",      2 * MIB,  false, true),
    ];
    for (seed, (line, length, has_stripes, has_note)) in (1..).zip(cases) {
        let content = noise(length, seed);
        // Repeat the upload if a slow disk has made it fall back to copies.
        let check = || async {
            let (report, remarks) = upload(server, line, &content).await?;
            ensure!((report["ec"]["k"] == 4) == has_stripes, "{report}");
            let advice = "kvfs bucket rewrite data";
            ensure!(remarks.contains(advice) == has_note, "{remarks}");
            Ok(report)
        };
        let report = server.eventually(line, check).await?;
        ensure!(
            server.run(&["get", "data/x"]).await?.stdout == content,
            "{line}"
        );
        if has_stripes {
            let ratio = shard_bytes(&report)? as f64 / length as f64;
            ensure!((1.5..1.51).contains(&ratio), "{line}: {ratio}");
        }
    }
    Ok(())
}

/// Runs an upload to `data/x`, with `content` in `file` and on its standard input. Returns the
/// record of the object, and what the command has written to standard error.
async fn upload(server: &Machine, line: &str, content: &[u8]) -> Result<(Value, String)> {
    let file = server.dir.join("file");
    std::fs::write(&file, content)?;
    let mut command = Command::new(&server.binary);
    command
        .args(line.split(' '))
        .current_dir(&server.dir)
        .env_clear();
    let output = command.stdin(File::open(file)?).output().await?;
    ensure!(output.status.success(), "{line}: {output:?}");
    let report = server.kvfs(&["inspect", "data/x"]).await?;
    Ok((report, String::from_utf8(output.stderr)?))
}

/// Returns the total length of the shards in the record of an object.
fn shard_bytes(report: &Value) -> Result<u64> {
    let stripes = report["stripes"].as_array().context("no stripes")?;
    let shards = stripes
        .iter()
        .filter_map(|stripe| stripe["shards"].as_array());
    Ok(shards
        .flatten()
        .filter_map(|shard| shard["size"].as_u64())
        .sum())
}
