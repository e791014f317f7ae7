//! Clients that people have: each does what its users do, in a script of its own.
//!
//! The scripts are in `scripts/clients`. Each gets the address of a server and an access key
//! as the AWS tools expect them, the directory `FILES` with files to store, an unused name in
//! `BUCKET`, and a bucket `LISTED` with `KEYS` keys.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use client::S3;
use client::s3::S3Path;
use futures_util::{StreamExt, TryStreamExt, stream};
use harness::content::Content;
use harness::report::number;
use harness::{ROOT_PASSWORD, ROOT_USER, Scale, Servers, Stopwatch, scenario};
use http::{HeaderMap, Method};
use needs::Need;
use tokio::process::Command;

use crate::scripts::{BOTO3, install};

/// Time limit of a client.
const WITHIN: Duration = Duration::from_secs(300);

/// A client and its script.
struct Client {
    name: &'static str,
    script: &'static str,
    is_python: bool,
    /// Whether the packages of the system contain it, and not only those of Python.
    is_packaged: bool,
}

macro_rules! client {
    ($name:literal, $file:literal, $is_python:literal, $is_packaged:literal) => {
        Client {
            name: $name,
            script: include_str!(concat!("../../scripts/clients/", $file)),
            is_python: $is_python,
            is_packaged: $is_packaged,
        }
    };
}

const CLIENTS: [Client; 11] = [
    client!("aws", "aws.sh", false, true),
    client!("boto3", "boto3_cycle.py", true, true),
    client!("rclone", "rclone.sh", false, true),
    client!("restic", "restic.sh", false, true),
    client!("s3cmd", "s3cmd.sh", false, false),
    client!("s5cmd", "s5cmd.sh", false, false),
    client!("minio-py", "minio_cycle.py", true, false),
    client!("minio-py, composing", "minio_compose.py", true, false),
    client!("s3fs", "s3fs_append.py", true, false),
    client!("pyarrow", "pyarrow_cycle.py", true, false),
    client!("deltalake", "deltalake_cycle.py", true, false),
];

/// The packages of Python with the other clients.
const PACKAGES: [&str; 7] = [
    "awscli",
    "boto3",
    "s3cmd",
    "s5cmd",
    "minio",
    "pyarrow",
    "deltalake",
];

/// The client with a Python environment of its own. It needs an older botocore than `awscli` does,
/// so next to that, pip chooses a release of it from 2020.
const APART: &str = "s3fs";

/// The bucket that clients list.
const LISTED: &str = "listed";

#[test]
fn common_clients_work_with_three_servers() {
    let needs = [
        Need::Program("aws"),
        Need::Program("rclone"),
        Need::Program("restic"),
        BOTO3,
    ];
    scenario::run(&needs, run(Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn common_clients_work_with_three_servers_soak() {
    let needs = [
        Need::Program("aws"),
        Need::Program("rclone"),
        Need::Program("restic"),
        BOTO3,
    ];
    scenario::run(&needs, run(Scale::Soak));
}

/// Runs all clients, or at a small scale the `aws` and the boto3 of the system.
async fn run(scale: Scale) -> Result<()> {
    let (big, keys): (u64, usize) = if scale.is_small() {
        (9, 100)
    } else {
        (100, 3_000)
    };
    let servers = Servers::three().await?;
    let home = &servers.home;
    let files = home.path().join("files");
    write_files(&files, big << 20)?;
    write_keys(&servers[0].s3(), keys).await?;

    let mut runs: Vec<(&Client, Option<&Path>)> = CLIENTS
        .iter()
        .filter(|client| client.is_packaged)
        .take(if scale.is_small() { 2 } else { CLIENTS.len() })
        .map(|client| (client, None))
        .collect();
    let python = home.path().join("python/bin");
    let apart = home.path().join("apart/bin");
    if !scale.is_small() {
        install(&apart, &[APART]).await?;
        install(&python, &PACKAGES).await?;
        let tools = |client: &Client| {
            if client.name == APART {
                &*apart
            } else {
                &*python
            }
        };
        runs.extend(CLIENTS.iter().map(|client| (client, Some(tools(client)))));
    }
    for (nth, (client, tools)) in runs.into_iter().enumerate() {
        let begun = Stopwatch::start();
        let place = home.path().join(format!("client-{nth}"));
        std::fs::create_dir(&place)?;
        let environment = [
            ("AWS_ACCESS_KEY_ID", ROOT_USER.into()),
            ("AWS_SECRET_ACCESS_KEY", ROOT_PASSWORD.into()),
            ("AWS_REGION", "us-east-1".into()),
            ("AWS_DEFAULT_REGION", "us-east-1".into()),
            (
                "AWS_ENDPOINT_URL",
                format!("http://{}", servers[nth % 3].address),
            ),
            ("FILES", files.display().to_string()),
            ("LISTED", LISTED.into()),
            ("KEYS", keys.to_string()),
            ("BUCKET", format!("client-{nth}")),
        ];
        client.run(tools, &place, &environment).await?;
        let source = if tools.is_some() { "PyPI" } else { "Debian" };
        let took = format!("{:.1} s", begun.elapsed().as_secs_f64());
        number(&format!("{} from {source}", client.name), took);
    }
    Ok(())
}

impl Client {
    /// Runs the script in `place`, with the programs in `tools` or those of the system.
    async fn run(
        &self,
        tools: Option<&Path>,
        place: &Path,
        environment: &[(&str, String)],
    ) -> Result<()> {
        let system = format!("/usr/local/bin:/usr/bin:/bin:{}", std::env::var("PATH")?);
        let path = match tools {
            Some(tools) => format!("{}:{system}", tools.display()),
            None => system,
        };
        let script = place.join("script");
        std::fs::write(&script, self.script)?;
        let (program, arguments): (PathBuf, &[&str]) = match (self.is_python, tools) {
            (false, _) => ("/bin/bash".into(), &["-euo", "pipefail"]),
            (true, Some(tools)) => (tools.join("python"), &[]),
            (true, None) => ("/usr/bin/python3".into(), &[]),
        };
        let running = Command::new(program)
            .args(arguments)
            .arg(&script)
            .current_dir(place)
            .env_clear()
            .env("PATH", path)
            .env("HOME", place)
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .envs(environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        let output = tokio::time::timeout(WITHIN, running).await;
        let output = output.with_context(|| format!("{} takes too long", self.name))??;
        ensure!(
            output.status.success(),
            "{} failed with {}: {}{}",
            self.name,
            output.status,
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }
}

/// Writes a small file, a big one, and a tree whose names have unusual characters.
fn write_files(files: &Path, big: u64) -> Result<()> {
    let bytes = |seed, size| Content { seed, size }.bytes();
    let deep = files.join("tree/a/b");
    std::fs::create_dir_all(&deep)?;
    std::fs::write(files.join("small"), bytes(1, 1_000))?;
    std::fs::write(files.join("big"), bytes(2, big))?;
    for nth in 0..60 {
        let name = format!("f {nth} ü+&=%20.bin");
        std::fs::write(deep.join(name), bytes(3 + nth, nth * 997))?;
    }
    Ok(())
}

async fn write_keys(s3: &S3, keys: usize) -> Result<()> {
    let bucket = S3Path {
        bucket: LISTED,
        ..S3Path::default()
    };
    s3.send_request(Method::PUT, bucket, HeaderMap::new(), "")
        .await?;
    let puts = stream::iter(0..keys).map(|nth| async move {
        let key = format!("d{}/k{nth:05}", nth % 7);
        let target = S3Path {
            key: key.as_bytes(),
            ..bucket
        };
        s3.send_request(Method::PUT, target, HeaderMap::new(), "x")
            .await
            .map(drop)
    });
    Ok(puts.buffer_unordered(16).try_collect().await?)
}
