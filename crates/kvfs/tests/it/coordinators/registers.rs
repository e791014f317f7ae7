//! S3 clients that read and write a few keys at each server, and record the history for [`linear`].
//!
//! Readers do not write. So at a server that is cut off, they continue to read while the writers
//! there wait, and would see any stale value that the server returned.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use client::s3::S3Path;
use client::{NativeError, S3};
use harness::{Stopwatch, until_counted};
use http::{HeaderMap, Method, StatusCode, header};
use platform::sync::Mutex;
use testkit::entropy::split_mix;
use tokio::task::JoinSet;

use super::linear::{self, Asked, Operation, Outcome};
use crate::throttle::Throttle;

const KEYS: u64 = 12;

/// Clients of each server. Half of them only read.
const CLIENTS: u64 = 6;

/// Time after which a client gives up. The outcome of its request is then unknown.
const GIVE_UP: Duration = Duration::from_secs(3);

/// Pause of a client between two requests.
const PAUSE: Duration = Duration::from_millis(30);

/// The running clients.
pub struct Registers {
    shared: Arc<Shared>,
    clients: JoinSet<Result<()>>,
}

struct Shared {
    bucket: String,
    is_over: AtomicBool,
    throttle: Throttle,
    begun: Stopwatch,
    values: AtomicU64,
    /// For each server, the acknowledged writes.
    writes: Vec<AtomicU64>,
    /// For each server, the reads that have ended, with or without a response.
    reads: Vec<AtomicU64>,
    history: Mutex<BTreeMap<u64, Vec<Operation>>>,
}

impl Registers {
    /// Creates a bucket for `seed`, and starts the clients.
    pub async fn start(servers: &[S3], seed: u64) -> Result<Self> {
        let counters = || servers.iter().map(|_| AtomicU64::new(0)).collect();
        let shared = Arc::new(Shared {
            bucket: format!("registers-{seed}"),
            is_over: AtomicBool::new(false),
            throttle: Throttle::default(),
            begun: Stopwatch::start(),
            values: AtomicU64::new(1),
            writes: counters(),
            reads: counters(),
            history: Mutex::default(),
        });
        let bucket = S3Path {
            bucket: &shared.bucket,
            ..S3Path::default()
        };
        servers[0]
            .send_request(Method::PUT, bucket, HeaderMap::new(), "")
            .await?;

        let (mut clients, mut random) = (JoinSet::new(), seed);
        for (server, s3) in servers.iter().enumerate() {
            for nth in 0..CLIENTS {
                let client = Client {
                    shared: shared.clone(),
                    s3: s3.clone(),
                    server,
                    only_reads: nth % 2 == 0,
                    random: split_mix(&mut random),
                    seen: BTreeMap::new(),
                };
                clients.spawn(client.run());
            }
        }
        Ok(Self { shared, clients })
    }

    /// Waits until each of `servers` has acknowledged `count` more writes, and then until reads
    /// that began after these have ended at all servers.
    pub async fn go_on(&self, servers: &[usize], count: u64) -> Result<()> {
        let writes = servers.iter().map(|nth| &self.shared.writes[*nth]);
        more("writes succeed", writes, count).await?;
        let reads = more("reads end", self.shared.reads.iter(), CLIENTS);
        if servers.len() == self.shared.reads.len() {
            reads.await
        } else {
            // At a server that is cut off, each read waits for its timeout.
            self.shared.throttle.during(reads).await
        }
    }

    /// Ends the clients, and checks that their history is linearizable. Returns a summary.
    pub async fn check(self) -> Result<String> {
        self.shared.is_over.store(true, Ordering::Relaxed);
        self.clients
            .join_all()
            .await
            .into_iter()
            .collect::<Result<()>>()?;

        let history = self.shared.history.lock();
        for (key, operations) in &*history {
            linear::check(operations).with_context(|| format!("the history of key {key}"))?;
        }
        // Check that injected errors are detected, because a history with too many unknown outcomes
        // would allow anything.
        for spoil in [linear::lost_write, linear::stale_read] {
            let is_found = history
                .values()
                .any(|operations| linear::check(&spoil(operations)).is_err());
            ensure!(
                is_found,
                "a fault that was added to the history is not found"
            );
        }
        let all = || history.values().flatten();
        let unknown = all()
            .filter(|operation| operation.outcome == Outcome::Unknown)
            .count();
        Ok(format!(
            "{} operations, {unknown} unknown, linearizable",
            all().count()
        ))
    }
}

async fn more(what: &str, counters: impl Iterator<Item = &AtomicU64>, count: u64) -> Result<()> {
    let goals: Vec<_> = counters
        .map(|counter| (counter, counter.load(Ordering::Relaxed) + count))
        .collect();
    for (counter, wanted) in goals {
        until_counted(what, counter, wanted).await?;
    }
    Ok(())
}

struct Client {
    shared: Arc<Shared>,
    s3: S3,
    server: usize,
    only_reads: bool,
    random: u64,
    /// The last ETag and value that this client has seen, for each key.
    seen: BTreeMap<u64, (http::HeaderValue, u64)>,
}

impl Client {
    async fn run(mut self) -> Result<()> {
        let shared = self.shared.clone();
        let now = || shared.begun.elapsed().as_nanos() as u64;
        while !shared.is_over.load(Ordering::Relaxed) {
            let key = split_mix(&mut self.random) % KEYS;
            let (asked, begun) = (self.choose(key), now());
            let outcome = tokio::time::timeout(GIVE_UP, self.send_request(key, asked)).await;
            let outcome = outcome.unwrap_or(Ok(Outcome::Unknown))?;
            let operation = Operation {
                begun,
                ended: now(),
                asked,
                outcome,
            };
            shared
                .history
                .lock()
                .entry(key)
                .or_default()
                .push(operation);
            shared.reads[self.server].fetch_add(self.only_reads.into(), Ordering::Relaxed);
            shared.writes[self.server]
                .fetch_add((outcome == Outcome::Done).into(), Ordering::Relaxed);

            // Each write with an unknown outcome makes the check slower and weaker.
            let is_open = outcome == Outcome::Unknown && asked != Asked::Get;
            if is_open {
                // waits: to limit the number of such writes
                tokio::time::sleep(GIVE_UP / 2).await;
            } else {
                shared.throttle.pause(PAUSE).await;
            }
        }
        Ok(())
    }

    fn choose(&mut self, key: u64) -> Asked {
        let value = self.shared.values.fetch_add(1, Ordering::Relaxed);
        match (split_mix(&mut self.random) % 8, self.seen.get(&key)) {
            _ if self.only_reads => Asked::Get,
            (0..=2, _) => Asked::Put(value),
            (3, _) => Asked::Create(value),
            (4, _) => Asked::Delete,
            (5 | 6, Some((_, expected))) => Asked::Swap(value, *expected),
            _ => Asked::Get,
        }
    }

    async fn send_request(&mut self, key: u64, asked: Asked) -> Result<Outcome> {
        let (method, value, condition) = match asked {
            Asked::Get => (Method::GET, None, None),
            Asked::Delete => (Method::DELETE, None, None),
            Asked::Put(value) => (Method::PUT, Some(value), None),
            Asked::Create(value) => (
                Method::PUT,
                Some(value),
                Some((header::IF_NONE_MATCH, "*".parse()?)),
            ),
            Asked::Swap(value, _) => (
                Method::PUT,
                Some(value),
                Some((header::IF_MATCH, self.seen[&key].0.clone())),
            ),
        };
        let name = key.to_string();
        let target = S3Path {
            bucket: &self.shared.bucket,
            key: name.as_bytes(),
            query: &[],
        };
        let body = value.map(|value| value.to_string()).unwrap_or_default();
        let response = self
            .s3
            .send_request(method, target, HeaderMap::from_iter(condition), body)
            .await;
        let (headers, body) = match response {
            Ok(response) => response,
            Err(NativeError::Refused { status, .. }) => return Ok(refusal(asked, status)),
            Err(_) => return Ok(Outcome::Unknown),
        };
        let found = match asked {
            Asked::Get => Some(str::from_utf8(&body)?.parse()?),
            _ => None,
        };
        if let Some(seen) = headers.get(header::ETAG).cloned().zip(found.or(value)) {
            self.seen.insert(key, seen);
        }
        Ok(found.map_or(Outcome::Done, |value| Outcome::Found(Some(value))))
    }
}

fn refusal(asked: Asked, status: StatusCode) -> Outcome {
    match status {
        StatusCode::NOT_FOUND if asked == Asked::Get => Outcome::Found(None),
        StatusCode::NOT_FOUND | StatusCode::PRECONDITION_FAILED => Outcome::Refused,
        // After any other error, the operation may have happened.
        _ => Outcome::Unknown,
    }
}
