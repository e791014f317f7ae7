//! Clients that count their failed requests and continue. They never repeat a request.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use harness::report::{goal, number, within};
use http::Method;
use tokio::task::JoinSet;

use super::model::{OBJECT, POLL, SHARD};
use crate::speed::peers::connection::{Connection, Endpoint, Payload, mark};
use crate::speed::peers::kept::TINY;
use crate::speed::peers::load::{BUCKET, STRIDE, key};

/// The usual number of clients.
const CLIENTS: usize = 16;

/// Time after which a request counts as failed.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The goal for the slowest put.
const SLOWEST: Duration = Duration::from_secs(2);

/// What the clients ask for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Request {
    PutStripes,
    /// Deletes objects of this length.
    DeleteStripes(u64),
    PutSmall,
    /// Reads the objects again and again.
    GetSmall,
}

/// Clients that each send one request after the other.
#[derive(Clone)]
pub struct Clients {
    request: Request,
    objects: Range<u64>,
    count: usize,
    pause: Option<Duration>,
}

/// The outcome of all requests.
#[derive(Default)]
pub struct Tally {
    /// The duration of each request, including the failed ones.
    times: Vec<Duration>,
    pub errors: u64,
    first_error: Option<String>,
    elapsed: Duration,
}

/// The state that the clients share.
#[derive(Default)]
struct Progress {
    next: AtomicU64,
    is_over: AtomicBool,
}

impl Clients {
    pub fn new(request: Request, objects: Range<u64>) -> Self {
        Self {
            request,
            objects,
            count: CLIENTS,
            pause: None,
        }
    }

    /// Returns clients that put small objects which no earlier run has written.
    pub fn small_puts() -> Result<Self> {
        let first = UNIX_EPOCH.elapsed()?.as_micros() as u64;
        Ok(Self::new(Request::PutSmall, first..u64::MAX))
    }

    /// Returns clients that read the objects which these clients have put.
    pub fn gets_of(&self, puts: &Tally) -> Self {
        let first = self.objects.start;
        Self::new(Request::GetSmall, first..first + puts.times.len() as u64)
    }

    /// Returns a single client that pauses after each request, and so adds few objects.
    pub fn probing(self) -> Self {
        Self {
            count: 1,
            pause: Some(Duration::from_millis(20)),
            ..self
        }
    }

    /// Sends one request for each object.
    pub async fn run(&self, endpoint: &Endpoint) -> Tally {
        let begun = Instant::now();
        Tally::of(self.spawn(endpoint, &Arc::default()), begun).await
    }

    /// Sends requests for this time.
    pub async fn run_for(&self, endpoint: &Endpoint, length: Duration) -> Tally {
        // waits: this is the length of the measurement
        self.beside(endpoint, tokio::time::sleep(length)).await.0
    }

    /// Sends requests until `work` has ended.
    pub async fn beside<T>(
        &self,
        endpoint: &Endpoint,
        work: impl Future<Output = T>,
    ) -> (Tally, T) {
        let (progress, begun) = (Arc::<Progress>::default(), Instant::now());
        let clients = self.spawn(endpoint, &progress);
        let outcome = work.await;
        progress.is_over.store(true, Ordering::Relaxed);
        (Tally::of(clients, begun).await, outcome)
    }

    fn spawn(&self, endpoint: &Endpoint, progress: &Arc<Progress>) -> JoinSet<Tally> {
        let client = |nth| self.clone().work(endpoint.clone(), nth, progress.clone());
        (0..self.count).map(client).collect()
    }

    async fn work(self, endpoint: Endpoint, client: usize, progress: Arc<Progress>) -> Tally {
        let (mut tally, mut kept) = (Tally::default(), None);
        while !progress.is_over.load(Ordering::Relaxed) {
            let Some(object) = self.object(progress.next.fetch_add(1, Ordering::Relaxed)) else {
                break;
            };
            let sent = Instant::now();
            let exchange = async {
                let mut connection = match kept.take() {
                    Some(connection) => connection,
                    None => endpoint.connect(client).await?,
                };
                self.send(&mut connection, object).await?;
                anyhow::Ok(connection)
            };
            let outcome = tokio::time::timeout(TIMEOUT, exchange).await;
            tally.times.push(sent.elapsed());
            match outcome.context("no response").and_then(|outcome| outcome) {
                Ok(connection) => kept = Some(connection),
                Err(error) => {
                    tally.errors += 1;
                    tally.first_error.get_or_insert(format!("{error:#}"));
                }
            }
            if let Some(pause) = self.pause.or(kept.is_none().then_some(POLL)) {
                // waits: so that a store which refuses requests does not use up the objects
                tokio::time::sleep(pause).await;
            }
        }
        tally
    }

    /// Returns the object of the request with this number, or `None` after the last request.
    fn object(&self, nth: u64) -> Option<u64> {
        let Range { start, end } = self.objects;
        if self.request == Request::GetSmall {
            Some(start + (nth * STRIDE).checked_rem(end - start)?)
        } else {
            Some(start + nth).filter(|object| *object < end)
        }
    }

    async fn send(&self, connection: &mut Connection, object: u64) -> Result<()> {
        let (method, size, payload) = match self.request {
            Request::PutStripes => {
                let payload = Payload::of_unique_blocks(object, OBJECT as usize, SHARD as usize);
                (Method::PUT, OBJECT, payload)
            }
            Request::DeleteStripes(size) => (Method::DELETE, size, Payload::default()),
            Request::PutSmall => (Method::PUT, TINY, Payload::of(object, 0..TINY)),
            Request::GetSmall => (Method::GET, TINY, Payload::default()),
        };
        let path = format!("{BUCKET}/{}", key(size, object));
        let response = connection.send(method, (&path, &[]), payload).await?;
        ensure!(
            self.request != Request::GetSmall || response.start.starts_with(&mark(object, 0)),
            "{path} has other bytes"
        );
        Ok(())
    }
}

impl Tally {
    async fn of(clients: JoinSet<Self>, begun: Instant) -> Self {
        let mut sum = Self::default();
        for tally in clients.join_all().await {
            sum.add(tally);
        }
        sum.elapsed = begun.elapsed();
        sum
    }

    /// Adds the requests of a later period.
    pub fn add(&mut self, other: Self) {
        self.times.extend(other.times);
        self.errors += other.errors;
        self.first_error = self.first_error.take().or(other.first_error);
        self.elapsed += other.elapsed;
    }

    pub fn succeeded(&self) -> u64 {
        self.times.len() as u64 - self.errors
    }

    pub fn per_second(&self) -> f64 {
        self.succeeded() as f64 / self.elapsed.as_secs_f64()
    }

    /// Prints the rate, the latencies and the errors.
    pub fn show(&mut self, name: &str) {
        self.times.sort_unstable();
        let p99 = self.times.get(self.times.len() * 99 / 100).copied();
        let value = format!(
            "{:.0} a second for {:.1?}, p99 {:.1?}, slowest {:.2?}, {} errors",
            self.per_second(),
            self.elapsed,
            p99.unwrap_or_default(),
            self.slowest(),
            self.errors
        );
        number(name, value);
        if let Some(error) = &self.first_error {
            number("the first error", error);
        }
    }

    /// States the goals that no put was slow, and that none has failed.
    pub fn expect_no_stall(&self, when: &str) {
        within(&format!("slowest put {when}"), self.slowest(), SLOWEST);
        let name = format!("failed puts {when}");
        goal(&name, self.errors, "none", self.errors == 0);
    }

    fn slowest(&self) -> Duration {
        self.times.iter().max().copied().unwrap_or_default()
    }
}
