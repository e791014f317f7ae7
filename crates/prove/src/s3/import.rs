//! `kvfs import`: the buckets of another store arrive complete, also after an interruption and
//! while clients write on both sides.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use client::S3;
use client::s3::Target;
use domain::sigv4::AccessKey;
use futures_util::{StreamExt, TryStreamExt, stream};
use harness::{Cluster, binary, free_port, s3};
use http::{HeaderMap, HeaderValue, Method};
use serde_json::Value;
use tokio::process::{Child, Command};

use crate::content::Content;
use crate::report::number;

/// The other store.
struct Source {
    s3: S3,
    key: AccessKey,
    /// Stopped when it is dropped.
    _process: Running,
}

enum Running {
    Kvfs(#[expect(dead_code, reason = "kept until the end")] Box<Cluster>),
    Minio(#[expect(dead_code, reason = "kept until the end")] Child),
}

/// An object: bucket, key, size, and the length of its parts, if it is uploaded in parts.
type Sample = (&'static str, String, u64, Option<u64>);

/// Runs the section. The source is the MinIO server at the path `minio`, or a `kvfs up`.
pub async fn run(minio: Option<PathBuf>, quick: bool) -> Result<()> {
    let home = tempfile::tempdir()?;
    let source = match minio {
        Some(program) => start_minio(&program, home.path()).await?,
        None => start_kvfs(&home.path().join("source")).await?,
    };
    let here = home.path().join("here");
    std::fs::create_dir(&here)?;
    let store = Cluster::up().start(&here).await?;
    let target = store.s3().await?;

    let samples = samples(if quick { 300 } else { 5_000 });
    fill(&source.s3, &samples).await?;

    // Interrupt the first import when some objects have arrived.
    let mut first = kvfs(&here, &source, &["s3://"])?.spawn()?;
    let begun = Instant::now();
    while keys(&target, "plain").await.unwrap_or_default() < 20 {
        ensure!(begun.elapsed() < Duration::from_secs(60), "nothing arrives");
        ensure!(first.try_wait()?.is_none(), "the import ended too early");
    }
    first.kill().await?;
    let begun = Instant::now();
    let report = import(&here, &source, &["s3://"]).await?;
    let total = |report: &Value, field: &str| -> u64 {
        let buckets = report.as_array().into_iter().flatten();
        buckets.filter_map(|bucket| bucket[field].as_u64()).sum()
    };
    ensure!(total(&report, "missing") == 0, "{report}");
    let speed = total(&report, "copied") as f64 / begun.elapsed().as_secs_f64();
    number("copied versions", total(&report, "copied"));
    number("versions a second", format!("{speed:.0}"));

    for (bucket, key, ..) in &samples {
        same(&source.s3, &target, bucket, key).await?;
    }
    let theirs = versions(&source.s3).await?;
    let ours = versions(&target).await?;
    ensure!(
        theirs == ours,
        "the source has {theirs:?}, here are {ours:?}"
    );

    // Both sides change an object, and the source gets a new one.
    put(&source.s3, "plain", "k00001", "from the source").await?;
    put(&target, "plain", "k00002", "changed here").await?;
    put(&source.s3, "plain", "new", "new").await?;
    let report = import(&here, &source, &["s3://plain", "s3://versions"]).await?;
    ensure!(total(&report, "copied") == 2, "{report}");
    ensure!(total(&report, "newer_here") == 1, "{report}");
    same(&source.s3, &target, "plain", "k00001").await?;
    let kept = get(&target, "plain", "k00002").await?.1;
    ensure!(kept == "changed here", "{kept:?}");

    let report = import(&here, &source, &["--compare", "s3://"]).await?;
    ensure!(total(&report, "missing") == 0, "{report}");
    Ok(())
}

fn samples(count: usize) -> Vec<Sample> {
    let small = (0..count).map(|nth| ("plain", format!("k{nth:05}"), nth as u64 * 7 % 9_000, None));
    let mut samples: Vec<Sample> = small.collect();
    samples.push(("plain", "a b/ü+%20&=\u{1f600}".into(), 10, None));
    samples.push(("plain", "parts".into(), 13 << 20, Some(5 << 20)));
    samples
}

async fn fill(s3: &S3, samples: &[Sample]) -> Result<()> {
    for bucket in ["plain", "versions"] {
        ask(s3, Method::PUT, bucket, "", &[], "").await?;
    }
    let puts = samples.iter().enumerate().map(|(nth, sample)| async move {
        let (bucket, key, size, part) = sample;
        let content = Content {
            seed: nth as u64,
            size: *size,
        };
        let mut headers = HeaderMap::new();
        headers.insert("content-type", HeaderValue::from_static("text/x-sample"));
        headers.insert("x-amz-meta-nth", HeaderValue::from(nth));
        headers.insert(
            "x-amz-tagging",
            HeaderValue::from_static("color=light%20blue"),
        );
        match part {
            None => {
                let place = Target {
                    bucket,
                    key: key.as_bytes(),
                    query: &[],
                };
                s3.ask(Method::PUT, place, headers, content.bytes()).await?;
            }
            Some(length) => upload(s3, bucket, key, headers, &content.bytes(), *length).await?,
        }
        Ok::<_, anyhow::Error>(())
    });
    stream::iter(puts)
        .buffer_unordered(16)
        .try_collect::<()>()
        .await?;

    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    ask(
        s3,
        Method::PUT,
        "versions",
        "",
        &[("versioning", "")],
        enabled,
    )
    .await?;
    for (key, content) in [
        ("a", "1"),
        ("a", "2"),
        ("a", "1"),
        ("deleted", "x"),
        ("deleted", ""),
        ("restored", "x"),
        ("restored", ""),
        ("restored", "y"),
    ] {
        if content.is_empty() {
            ask(s3, Method::DELETE, "versions", key, &[], "").await?;
        } else {
            put(s3, "versions", key, content).await?;
        }
    }
    Ok(())
}

async fn upload(
    s3: &S3,
    bucket: &str,
    key: &str,
    headers: HeaderMap,
    content: &[u8],
    length: u64,
) -> Result<()> {
    let place = Target {
        bucket,
        key: key.as_bytes(),
        query: &[("uploads", "")],
    };
    let begun = s3.ask(Method::POST, place, headers, "").await?.1;
    let begun = String::from_utf8(begun.to_vec())?;
    let id = begun.split("<UploadId>").nth(1);
    let id = id.and_then(|rest| rest.split('<').next());
    let id = id.context("the upload has no id")?;
    let mut parts = String::new();
    for (at, part) in content.chunks(length as usize).enumerate() {
        let number = (at + 1).to_string();
        let place = Target {
            query: &[("uploadId", id), ("partNumber", &number)],
            ..place
        };
        let part = Bytes::copy_from_slice(part);
        let written = s3.ask(Method::PUT, place, HeaderMap::new(), part).await?.0;
        let etag = written.get("etag").context("a part has a tag")?.to_str()?;
        parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
    }
    let document = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
    ask(
        s3,
        Method::POST,
        bucket,
        key,
        &[("uploadId", id)],
        &document,
    )
    .await?;
    Ok(())
}

async fn ask(
    s3: &S3,
    method: Method,
    bucket: &str,
    key: &str,
    query: &[(&str, &str)],
    document: &str,
) -> Result<String> {
    let place = Target {
        bucket,
        key: key.as_bytes(),
        query,
    };
    let asked = s3.ask(method, place, HeaderMap::new(), document.to_string());
    Ok(String::from_utf8(asked.await?.1.to_vec())?)
}

async fn put(s3: &S3, bucket: &str, key: &str, content: &str) -> Result<()> {
    ask(s3, Method::PUT, bucket, key, &[], content)
        .await
        .map(drop)
}

async fn get(s3: &S3, bucket: &str, key: &str) -> Result<(HeaderMap, Bytes)> {
    let place = Target {
        bucket,
        key: key.as_bytes(),
        query: &[],
    };
    Ok(s3.ask(Method::GET, place, HeaderMap::new(), "").await?)
}

/// Compares an object on both sides, with its headers.
async fn same(source: &S3, target: &S3, bucket: &str, key: &str) -> Result<()> {
    let (theirs, ours) = (
        get(source, bucket, key).await?,
        get(target, bucket, key).await?,
    );
    ensure!(theirs.1 == ours.1, "{bucket}/{key} has another content");
    for name in [
        "etag",
        "content-type",
        "x-amz-meta-nth",
        "x-amz-tagging-count",
    ] {
        let (theirs, ours) = (theirs.0.get(name), ours.0.get(name));
        ensure!(
            theirs == ours,
            "{bucket}/{key}: {name} is {ours:?}, not {theirs:?}"
        );
    }
    Ok(())
}

async fn keys(s3: &S3, bucket: &str) -> Result<usize> {
    let page = ask(s3, Method::GET, bucket, "", &[("list-type", "2")], "").await?;
    Ok(page.matches("<Key>").count())
}

/// Returns kind, key and tag of all versions in the bucket `versions`.
async fn versions(s3: &S3) -> Result<Vec<String>> {
    let page = ask(s3, Method::GET, "versions", "", &[("versions", "")], "").await?;
    let text = |part: &str, name: &str| {
        let rest = part.split(&format!("<{name}>")).nth(1).unwrap_or_default();
        let text = rest.split('<').next().unwrap_or_default();
        text.replace("&quot;", "")
            .replace("&#34;", "")
            .replace('"', "")
    };
    let parts = page
        .split("</Version>")
        .flat_map(|part| part.split("</DeleteMarker>"));
    let versions = parts.filter(|part| part.contains("<Key>"));
    let shown = versions.map(|part| {
        let is_marker = part.contains("<DeleteMarker>");
        format!("{} {} {is_marker}", text(part, "Key"), text(part, "ETag"))
    });
    Ok(shown.collect())
}

/// Returns `kvfs import` with these arguments.
fn kvfs(here: &Path, source: &Source, arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new(binary()?);
    command
        .args(["import", "--output", "json", "--from"])
        .arg(format!("http://{}", source.s3.address()))
        .args(arguments)
        .current_dir(here)
        .env("AWS_ACCESS_KEY_ID", &source.key.id)
        .env(
            "AWS_SECRET_ACCESS_KEY",
            String::from_utf8(source.key.secret.clone())?,
        )
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    Ok(command)
}

async fn import(here: &Path, source: &Source, arguments: &[&str]) -> Result<Value> {
    let output = kvfs(here, source, arguments)?.output().await?;
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}: {text}{errors}", output.status);
    Ok(serde_json::from_str(&text)?)
}

async fn start_kvfs(directory: &Path) -> Result<Source> {
    std::fs::create_dir(directory)?;
    let cluster = Cluster::up().start(directory).await?;
    Ok(Source {
        s3: cluster.s3().await?,
        key: cluster.access_key().await?,
        _process: Running::Kvfs(Box::new(cluster)),
    })
}

async fn start_minio(program: &Path, home: &Path) -> Result<Source> {
    let address = format!("127.0.0.1:{}", free_port()?);
    let process = Command::new(program)
        .args(["server", "--quiet", "--address", &address])
        .arg(home.join("minio"))
        .env("MINIO_ROOT_USER", "minio")
        .env("MINIO_ROOT_PASSWORD", "minio-secret")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    let key = AccessKey {
        id: "minio".into(),
        secret: b"minio-secret".to_vec(),
        region: "us-east-1".into(),
    };
    let s3 = s3(&address, &key);
    let begun = Instant::now();
    while let Err(error) = ask(&s3, Method::GET, "", "", &[], "").await {
        ensure!(
            begun.elapsed() < Duration::from_secs(30),
            "MinIO: {error:#}"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(Source {
        s3,
        key,
        _process: Running::Minio(process),
    })
}
