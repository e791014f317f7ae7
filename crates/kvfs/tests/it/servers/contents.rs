//! Fills a store through S3, checks its contents, and runs the commands of a recovery.

use std::ops::Range;

use admin_api::endpoints::BACKUP_HISTORY;
use admin_api::status::ClusterStatus;
use admin_api::status::warning::WarningCode;
use anyhow::{Context, Result, ensure};
use bootstrap::SystemClock;
use client::S3;
use client::s3::S3Path;
use futures_util::{StreamExt, TryStreamExt, stream};
use harness::{Machine, Servers};
use http::{HeaderMap, Method};
use platform::Clock;
use serde_json::Value;

/// The bucket of all objects.
pub const BUCKET: &str = "data";

/// Bytes of user metadata in each object, close to the limit of S3.
pub const METADATA_BYTES: usize = 1900;

/// Requests at a time.
const CLIENTS: usize = 8;

/// Writes the objects with these numbers. If the numbers begin at 0, it first creates the bucket.
pub async fn put(machine: &Machine, numbers: Range<usize>) -> Result<()> {
    if numbers.start == 0 {
        let s3 = machine.s3();
        let create = || async {
            Ok(s3
                .send_request(Method::PUT, target(""), HeaderMap::new(), "")
                .await?)
        };
        machine.eventually("the bucket is created", create).await?;
    }
    put_with(machine, numbers, HeaderMap::new()).await
}

/// Writes objects with SSE-S3.
pub async fn put_encrypted(machine: &Machine, numbers: Range<usize>) -> Result<()> {
    let mut headers = HeaderMap::new();
    headers.insert("x-amz-server-side-encryption", "AES256".parse()?);
    put_with(machine, numbers, headers).await
}

/// Waits until all these objects are read as they were written.
pub async fn check(machine: &Machine, numbers: Range<usize>) -> Result<()> {
    let s3 = &machine.s3();
    let reads = stream::iter(numbers)
        .map(|nth| machine.eventually("an object is read", move || get(s3, nth)));
    reads.buffer_unordered(CLIENTS).try_collect().await
}

/// Reads one object, and compares it.
pub async fn get(s3: &S3, nth: usize) -> Result<()> {
    let found = s3
        .send_request(Method::GET, target(&nth.to_string()), from_the_disks(), "")
        .await;
    let (headers, bytes) = found.with_context(|| format!("object {nth}"))?;
    let note = headers.get("x-amz-meta-note").map(|note| note.len());
    ensure!(
        bytes == body(nth) && note == Some(METADATA_BYTES),
        "object {nth} has changed"
    );
    Ok(())
}

/// Puts one object, and waits until the store says that a restore would have it.
pub async fn put_and_back_up(machine: &Machine, nth: usize) -> Result<()> {
    put(machine, nth..nth + 1).await?;
    // The time of a backup has whole seconds.
    let written = domain::timestamp::rfc3339(SystemClock::new().wall_ms());
    let s3 = machine.s3();
    machine
        .eventually("the disks have all changes", || async {
            // Make a change, because an idle store does not send its log to the backup on the
            // disks.
            s3.send_request(Method::PUT, target("pulse"), HeaderMap::new(), "")
                .await?;
            let history = machine.admin()?.fetch(&BACKUP_HISTORY).await?.on_nodes;
            ensure!(
                history
                    .as_ref()
                    .and_then(|history| history.log_time.as_ref())
                    > Some(&written),
                "{history:?}"
            );
            Ok(())
        })
        .await
}

/// Removes all data directories, and starts the servers, which then wait for a recovery.
pub async fn lose_data_dirs(servers: &mut Servers) -> Result<()> {
    servers.kill();
    servers.iter_mut().try_for_each(Machine::lose_data_dir)?;
    servers.spawn()?;
    for machine in servers.iter() {
        machine
            .until_unready("/readyz", "`kvfs cluster recover`")
            .await?;
    }
    Ok(())
}

/// Runs `kvfs cluster recover`, which must succeed. Returns its plan.
pub async fn recover(machine: &Machine, options: &[&str]) -> Result<Value> {
    let mut done = machine
        .kvfs(&[&["cluster", "recover"], options].concat())
        .await?;
    ensure!(done["recovered"] == true, "{done}");
    Ok(done["plan"].take())
}

/// Runs `kvfs cluster recover`, which must refuse. Returns the reason for the refusal that contains
/// `why`.
pub async fn blocker(machine: &Machine, why: &str) -> Result<String> {
    let output = machine.run(&["cluster", "recover"]).await?;
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text
        .lines()
        .find(|line| line.starts_with("obstacle") && line.contains(why));
    let line = line.filter(|_| output.status.code() == Some(4));
    Ok(line
        .with_context(|| format!("no obstacle says {why:?}: {output:?}"))?
        .into())
}

/// Returns the arguments of the last command in a text.
pub fn printed_command(text: &str) -> Result<Vec<&str>> {
    let command = text.rsplit('`').find_map(|part| part.strip_prefix("kvfs "));
    Ok(command
        .with_context(|| format!("no command is in {text:?}"))?
        .split(' ')
        .collect())
}

/// Returns the text of a warning.
pub fn warning(status: &ClusterStatus, code: WarningCode) -> Option<&str> {
    status
        .warnings
        .iter()
        .find(|warning| warning.code == code)
        .map(|warning| &*warning.text)
}

async fn put_with(machine: &Machine, numbers: Range<usize>, mut headers: HeaderMap) -> Result<()> {
    headers.insert("x-amz-meta-note", "n".repeat(METADATA_BYTES).parse()?);
    let headers = &headers;
    let s3 = &machine.s3();
    // Like every client of S3, this repeats a put that meets an election.
    let put = |nth: usize| {
        machine.eventually("an object is written", move || async move {
            s3.send_request(
                Method::PUT,
                target(&nth.to_string()),
                headers.clone(),
                body(nth),
            )
            .await?;
            Ok(())
        })
    };
    stream::iter(numbers)
        .map(put)
        .buffer_unordered(CLIENTS)
        .try_collect()
        .await
}

/// Returns the path of an object.
pub fn target(key: &str) -> S3Path<'_> {
    S3Path {
        bucket: BUCKET,
        key: key.as_bytes(),
        query: &[],
    }
}

/// Returns the content of object `nth`. Every hundredth object is too large for the files that
/// small chunks share.
fn body(nth: usize) -> String {
    format!("object {nth}\n").repeat(if nth.is_multiple_of(100) { 20_000 } else { 10 })
}

/// Returns the headers of a get that bypasses the read cache, which could hide a loss.
fn from_the_disks() -> HeaderMap {
    let no_cache = http::HeaderValue::from_static("no-cache");
    HeaderMap::from_iter([(http::header::CACHE_CONTROL, no_cache)])
}
