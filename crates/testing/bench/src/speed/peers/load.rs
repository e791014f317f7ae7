//! The load generator: connections that each send one request after the other.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use http::Method;
use tokio::task::JoinSet;

use super::connection::{Connection, Endpoint, Payload, mark};

/// The path of the bucket.
pub const BUCKET: &str = "/bench";

/// Length of a part, as the AWS CLI and boto3 choose it.
const PART: u64 = 8 << 20;

/// A prime stride, so that objects are read in another order than they were written.
pub const STRIDE: u64 = 1_000_003;

/// An operation on an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Put,
    /// A put whose signature covers the body.
    SignedPut,
    /// An upload in signed parts.
    Upload,
    Get,
    Head,
    Delete,
    /// Lists a page of up to 1,000 keys, beginning after the key of the object.
    List,
}

/// A number of requests of one kind.
#[derive(Clone, Debug)]
pub struct Load {
    pub operation: Operation,
    pub size: u64,
    pub connections: usize,
    /// The numbers of the objects. Reads go through them again and again.
    pub objects: Range<u64>,
    /// The smallest and the largest number of operations.
    pub count: (u64, u64),
    /// No operation begins after this time, once the minimum number of operations is reached.
    pub length: Duration,
    /// Whether the target is the bare server, which stores nothing. The content of its responses is
    /// then not checked.
    pub is_bare: bool,
}

/// The result of a load.
pub struct Measured {
    pub count: u64,
    pub per_second: f64,
    pub median_ms: f64,
    pub p99_ms: f64,
    pub p999_ms: f64,
}

/// Returns the key of an object. The keys are scattered, because consecutive ones would share the
/// pages of an index.
pub fn key(size: u64, object: u64) -> String {
    let name = testkit::entropy::split_mix(&mut { object });
    format!("{size}/objects/{name:016x}")
}

impl Load {
    /// Sends the requests. Fails if one of them fails.
    pub async fn run(self, endpoint: &Endpoint) -> Result<Measured> {
        let mut connections = Vec::new();
        for nth in 0..self.connections {
            connections.push(endpoint.connect(nth).await?);
        }
        let (next, begun) = (Arc::new(AtomicU64::new(0)), Instant::now());
        let work = |connection| self.clone().work(connection, next.clone(), begun);
        let workers: JoinSet<_> = connections.into_iter().map(work).collect();
        let results: Result<Vec<_>> = workers.join_all().await.into_iter().collect();
        let seconds = begun.elapsed().as_secs_f64();

        let mut times = results?.concat();
        times.sort_unstable();
        let at_per_mille = |n: usize| times[times.len() * n / 1000].as_secs_f64() * 1e3;
        Ok(Measured {
            count: times.len() as u64,
            per_second: times.len() as f64 / seconds,
            median_ms: at_per_mille(500),
            p99_ms: at_per_mille(990),
            p999_ms: at_per_mille(999),
        })
    }

    /// Returns the duration of each operation.
    async fn work(
        self,
        mut connection: Connection,
        next: Arc<AtomicU64>,
        begun: Instant,
    ) -> Result<Vec<Duration>> {
        let ((least, most), mut times) = (self.count, Vec::new());
        loop {
            let is_over = begun.elapsed() > self.length;
            let take = |nth| (nth < least || (nth < most && !is_over)).then_some(nth + 1);
            let Ok(nth) = next.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take) else {
                return Ok(times);
            };
            let sent = Instant::now();
            self.send(&mut connection, nth).await?;
            times.push(sent.elapsed());
        }
    }

    async fn send(&self, connection: &mut Connection, nth: u64) -> Result<()> {
        let Range { start, end } = self.objects;
        let object = match self.operation {
            Operation::Get | Operation::Head | Operation::List => {
                start + nth * STRIDE % (end - start)
            }
            _ => start + nth,
        };
        let path = format!("{BUCKET}/{}", key(self.size, object));
        let content = || Payload::of(object, 0..self.size);
        let (method, payload) = match self.operation {
            Operation::Upload => return self.upload(connection, &path, object).await,
            Operation::List => {
                let after = format!("start-after={}", key(self.size, object).replace('/', "%2F"));
                let query = ["list-type=2".into(), after];
                let page = connection.send(Method::GET, (BUCKET, &query), Payload::default());
                return page.await.map(drop);
            }
            Operation::Put => (Method::PUT, content()),
            Operation::SignedPut => (Method::PUT, content().signed()),
            Operation::Get => (Method::GET, Payload::default()),
            Operation::Head => (Method::HEAD, Payload::default()),
            Operation::Delete => (Method::DELETE, Payload::default()),
        };
        let response = connection.send(method, (&path, &[]), payload).await?;
        if self.operation == Operation::Get {
            ensure!(
                response.length == self.size,
                "{path} has {} bytes",
                response.length
            );
            let is_right = self.is_bare || response.start.starts_with(&mark(object, 0));
            ensure!(is_right, "{path} has other bytes");
        }
        Ok(())
    }

    async fn upload(&self, connection: &mut Connection, path: &str, object: u64) -> Result<()> {
        let begin = ["uploads=".to_string()];
        let begun = connection.send(Method::POST, (path, &begin), Payload::default());
        let document = String::from_utf8(begun.await?.start)?;
        let id = document
            .split(['<', '>'])
            .skip_while(|part| *part != "UploadId")
            .nth(1);
        let id = id
            .or(self.is_bare.then_some("none"))
            .context("no upload id")?;
        let upload = format!("uploadId={id}");

        let mut parts = String::new();
        for (number, start) in (1..).zip((0..self.size).step_by(PART as usize)) {
            let query = [format!("partNumber={number}"), upload.clone()];
            let part = Payload::of(object, start..start + PART).signed();
            let response = connection.send(Method::PUT, (path, &query), part).await?;
            let tag = response
                .headers
                .get("etag")
                .map_or(Ok(""), |value| value.to_str())?;
            parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>");
        }
        let list = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let query = [upload];
        let completed = connection.send(Method::POST, (path, &query), Payload::document(list));
        let document = String::from_utf8_lossy(&completed.await?.start).into_owned();
        // `CompleteMultipartUpload` can report an error in the body of a response with the status
        // 200.
        ensure!(!document.contains("<Error>"), "{path}: {document}");
        Ok(())
    }
}
