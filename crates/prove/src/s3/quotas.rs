//! Fifty writers at three gateways fill a bucket up to its quota, while the leader is killed.
//!
//! They write objects over S3 and the native API, and parts of uploads. After a refusal, a writer
//! continues with a smaller size, until one byte is refused. Nothing is deleted, so the bucket only
//! grows. If its lists then add up to the quota, it was never exceeded, and the last byte that
//! fitted was accepted. Each round raises the quota and kills another leader.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use api::BucketAdmin;
use api::usage::UsageQuery;
use bytes::Bytes;
use client::s3::Target;
use client::{Native, NativeError, S3};
use domain::BucketName;
use domain::usage::Quota;
use futures_util::future::try_join_all;
use futures_util::stream;
use harness::{Cluster, Shape};
use http::{HeaderMap, Method, StatusCode};
use tokio::sync::watch;

use crate::content::Content;
use crate::report::number;
use crate::s3_load::retry::{Gateways, is_transient};

const BUCKET: &str = "limited";
const WRITERS: usize = 50;

/// The room of each round: about four writes for each writer, and no multiple of their sizes.
const ROOM_BYTES: u64 = 1_000_003;

/// Ends a round that hangs. Generous, for busy machines.
const ROUND_WITHIN: Duration = Duration::from_secs(180);

/// The pause before a request is repeated. Much shorter than an election.
const RETRY: Duration = Duration::from_millis(50);

/// The section.
pub async fn run(quick: bool) -> Result<()> {
    let home = tempfile::tempdir()?;
    let shape = Shape {
        coords: 3,
        edges: 3,
        nodes: 3,
    };
    let mut group = Cluster::of(shape).start(home.path()).await?;
    let clients = group.s3_clients().await?;
    Gateways::connect(clients.clone()).await?;
    send(&clients[0], Method::PUT, "", &[], Bytes::new()).await?;
    let mut writers = Vec::new();
    for nth in 0..WRITERS {
        let gateway = nth % shape.edges;
        writers.push(Writer::new(nth, &clients[gateway], &group.natives[gateway]).await?);
    }

    let rounds = if quick { 2 } else { 20 };
    for round in 1..=rounds {
        let filled = fill(&mut group, &mut writers, round * ROOM_BYTES);
        let filled = tokio::time::timeout(ROUND_WITHIN, filled).await;
        filled
            .context("the writers do not finish")?
            .with_context(|| format!("round {round}"))?;
    }
    number("leaders killed", rounds);
    number("bytes in the bucket, and its quota", rounds * ROOM_BYTES);
    let writes: u64 = writers.iter().map(|it| it.writes).sum();
    let refusals: u64 = writers.iter().map(|it| it.refusals).sum();
    number("writes accepted", writes - refusals);
    number("writes refused", refusals);
    Ok(())
}

/// Raises the quota to `limit`, lets the writers fill it, and checks the bucket.
async fn fill(group: &mut Cluster, writers: &mut [Writer], limit: u64) -> Result<()> {
    let (admin, bucket) = (group.admin(), BucketName::parse(BUCKET)?);
    let quota = Quota {
        bytes: Some(limit),
        objects: None,
    };
    until_available(async || admin.set_quota(&bucket, quota).await).await?;

    let leader = group.until_led().await?;
    let (accepted, mut progress) = watch::channel(0);
    let writing = async {
        let done = try_join_all(writers.iter_mut().map(|it| it.fill(&accepted, limit))).await;
        drop(accepted);
        done
    };
    let killing = async {
        let half = progress.wait_for(|bytes| *bytes >= ROOM_BYTES / 2).await;
        half.context("less than half of the room was accepted")?;
        group.kill_coord(leader).await
    };
    tokio::try_join!(writing, killing)?;
    group.restart_coord(leader).await?;

    let mut listed = 0;
    for writer in writers {
        let (found, accepted) = (writer.listed().await?, writer.accepted_bytes);
        ensure!(
            found == accepted,
            "{} has {found} bytes, and {accepted} were accepted",
            writer.name
        );
        listed += found;
    }
    ensure!(
        listed == limit,
        "the bucket has {listed} bytes, and a quota of {limit}"
    );
    let report = until_available(async || admin.usage(&UsageQuery::default()).await).await?;
    ensure!(
        report.buckets[0].bytes == limit,
        "expected {limit} bytes: {report:?}"
    );
    Ok(())
}

/// The way in which a writer adds bytes.
enum Api {
    S3,
    Native(Box<Native>),
    /// Parts of the upload with this id.
    Parts(String),
}

struct Writer {
    /// The prefix of its keys.
    name: String,
    nth: u64,
    s3: S3,
    api: Api,
    writes: u64,
    refusals: u64,
    accepted_bytes: u64,
}

impl Writer {
    async fn new(nth: usize, s3: &S3, native: &Native) -> Result<Self> {
        let name = format!("writer-{nth:02}");
        let api = match nth % 4 {
            0 => Api::Native(Box::new(native.clone())),
            1 => {
                let begun = send(s3, Method::POST, &name, &[("uploads", "")], Bytes::new()).await?;
                let id = texts(&begun, "UploadId").next().context("no upload id")?;
                Api::Parts(id.into())
            }
            _ => Api::S3,
        };
        Ok(Self {
            name,
            nth: nth as u64,
            s3: s3.clone(),
            api,
            writes: 0,
            refusals: 0,
            accepted_bytes: 0,
        })
    }

    /// Writes until one byte is refused. Adds what was accepted to the sum of this round.
    async fn fill(&mut self, accepted: &watch::Sender<u64>, limit: u64) -> Result<()> {
        let mut size = 2000 + 123 * self.nth;
        while size > 0 {
            self.writes += 1;
            let Err(error) = self.write(size).await else {
                self.accepted_bytes += size;
                accepted.send_modify(|bytes| *bytes += size);
                let excess = accepted.borrow().saturating_sub(ROOM_BYTES);
                ensure!(
                    excess == 0,
                    "the quota of {limit} is exceeded by {excess} bytes"
                );
                continue;
            };
            match error.downcast_ref() {
                Some(NativeError::Refused {
                    status: StatusCode::FORBIDDEN,
                    message,
                    ..
                }) if message.contains("quota") => {}
                _ => return Err(error),
            }
            self.refusals += 1;
            size = if size == 1 { 0 } else { size.div_ceil(16) };
        }
        Ok(())
    }

    /// Writes a new object or part. A repetition replaces it, and so needs no further room.
    async fn write(&self, size: u64) -> Result<()> {
        let seed = self.nth << 32 | self.writes;
        let body = Bytes::from(Content { seed, size }.bytes());
        let (key, number) = (
            format!("{}/{}", self.name, self.writes),
            self.writes.to_string(),
        );
        match &self.api {
            Api::S3 => send(&self.s3, Method::PUT, &key, &[], body).await.map(drop),
            Api::Parts(id) => {
                let query = [("partNumber", number.as_str()), ("uploadId", id)];
                send(&self.s3, Method::PUT, &self.name, &query, body)
                    .await
                    .map(drop)
            }
            Api::Native(native) => {
                let put = async || {
                    let body = stream::iter([Ok::<_, Infallible>(body.clone())]);
                    native
                        .put(BUCKET, key.as_bytes(), Some(size), HeaderMap::new(), body)
                        .await
                };
                until_available(put).await.map(drop)
            }
        }
    }

    /// Adds up the sizes in the list of its objects or parts. They fit into one page.
    async fn listed(&self) -> Result<u64> {
        let (key, query) = match &self.api {
            Api::Parts(id) => (self.name.as_str(), ("uploadId", id.as_str())),
            _ => ("", ("prefix", self.name.as_str())),
        };
        let list = send(&self.s3, Method::GET, key, &[query], Bytes::new()).await?;
        ensure!(
            texts(&list, "IsTruncated").eq(["false"]),
            "the list is too long"
        );
        texts(&list, "Size")
            .map(|size| Ok(size.parse::<u64>()?))
            .sum()
    }
}

/// Sends an S3 request about the bucket, and returns the body of the response.
async fn send(
    s3: &S3,
    method: Method,
    key: &str,
    query: &[(&str, &str)],
    body: Bytes,
) -> Result<String> {
    let target = Target {
        bucket: BUCKET,
        key: key.as_bytes(),
        query,
    };
    let ask = async || {
        s3.ask(method.clone(), target, HeaderMap::new(), body.clone())
            .await
    };
    Ok(String::from_utf8(until_available(ask).await?.1.into())?)
}

/// Repeats a request until the store has accepted or refused it.
async fn until_available<T, E: Into<anyhow::Error>>(
    request: impl AsyncFn() -> Result<T, E>,
) -> Result<T> {
    let is_unavailable = |error: &anyhow::Error| {
        is_transient(error) || matches!(error.downcast_ref(), Some(api::AdminError::Unavailable(_)))
    };
    loop {
        match request().await.map_err(Into::into) {
            // waits: between two attempts
            Err(error) if is_unavailable(&error) => tokio::time::sleep(RETRY).await,
            outcome => return outcome,
        }
    }
}

/// Returns the text of each element with this name.
fn texts<'a>(document: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    let elements = document.split('<');
    elements.filter_map(move |element| element.strip_prefix(name)?.strip_prefix('>'))
}
