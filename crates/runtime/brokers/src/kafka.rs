//! A producer for one Kafka topic.
//!
//! It works like a group commit. It takes all messages that wait, sends one request to each of
//! their leaders, and waits for the responses. Meanwhile, the next messages gather in the queue. A
//! message counts as published when all replicas in sync have it (`acks=all`).
//!
//! The producer is not idempotent, so a message whose response was lost can arrive twice. The order
//! of a key holds because a caller publishes its next event only after the previous one.

mod link;
mod messages;
mod scram;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use api::broker::{HostPort, KafkaAddress};
use bootstrap::SystemClock;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use platform::Clock;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::link::{Link, not_kafka};
use self::messages::{Code, METADATA, Metadata, PRODUCE};
use crate::dial::Dialer;
use crate::jobs::{IDLE, Job, Jobs, MAX_JOBS, before};
use crate::wire::Malformed;

/// The metadata is read again after this time, so that new partitions are used.
const METADATA_AGE: Duration = Duration::from_secs(60);

/// The next broker of the URL is asked as well if the previous one has not responded in this time.
const NEXT_BROKER: Duration = Duration::from_millis(250);

/// The pause before another attempt, and the number of attempts. Together they cover the three
/// seconds in which a cluster should have created a topic or elected a leader.
const RETRY_AFTER: Duration = Duration::from_millis(200);
const MAX_ATTEMPTS: u32 = 16;

/// A batch takes no further message above this size. Kafka accepts 1 MiB by default.
const BATCH_BYTES: usize = 256 << 10;

/// A test connects to at most this many of the brokers that Kafka names. Each gets less time than
/// the whole test, so that the error can name a broker that hangs.
const MAX_TESTED: usize = 32;
const REACH_WITHIN: Duration = Duration::from_secs(5);

/// Publishes jobs until the queue has been idle for a while.
pub(crate) async fn run(dialer: Dialer, address: KafkaAddress, mut jobs: Jobs) {
    let mut producer = Producer {
        cluster: Cluster {
            dialer: &dialer,
            address: &address,
        },
        links: BTreeMap::new(),
        metadata: None,
        ready: VecDeque::new(),
        delayed: Vec::new(),
        retry_at: Instant::now(),
        max_batch: MAX_JOBS,
    };
    while let Some(batch) = producer.next_batch(&mut jobs).await {
        producer.publish(batch).await;
    }
}

/// Logs in and asks for the topic. A missing topic is no error, because a publish may create it.
/// Then logs in to the other brokers that Kafka names, because each of them can become a leader.
pub(crate) async fn test(dialer: &Dialer, address: &KafkaAddress) -> Result<(), String> {
    let cluster = Cluster { dialer, address };
    let mut links = BTreeMap::new();
    let metadata = cluster.metadata(&mut links, false).await?;
    if metadata.code != Code::NONE && !metadata.code.needs_metadata() {
        return Err(metadata.code.describe());
    }

    let mut attempts = Vec::new();
    for host in metadata.brokers.values().take(MAX_TESTED) {
        if !links.contains_key(host) {
            attempts.push(cluster.reach(host));
        }
    }
    join_all(attempts).await.into_iter().collect()
}

/// A job, and how often it has failed.
struct Record {
    job: Job,
    failures: u32,
}

/// The records for one leader, by their partition.
type Partitions = BTreeMap<u32, Vec<Record>>;

/// Why a record was not published.
#[derive(Clone)]
enum Failure {
    /// The metadata or a connection was out of date. Another attempt may succeed.
    Stale(String),
    /// The topic has a lower limit than the batch of this many records needs.
    LargeBatch(usize),
    /// The caller gets the error.
    Final(String),
}

impl From<Code> for Failure {
    fn from(code: Code) -> Self {
        if code.needs_metadata() {
            Self::Stale(code.describe())
        } else {
            Self::Final(code.describe())
        }
    }
}

struct Producer<'a> {
    cluster: Cluster<'a>,
    links: BTreeMap<HostPort, Link>,
    /// Metadata without an error, and when it was read.
    metadata: Option<(Metadata, Instant)>,
    /// The records for the next batches.
    ready: VecDeque<Record>,
    /// The records that become ready again at `retry_at`.
    delayed: Vec<Record>,
    retry_at: Instant,
    /// Maximum number of records in a batch.
    max_batch: usize,
}

impl Producer<'_> {
    /// Waits for records. Returns `None` when the task should end.
    async fn next_batch(&mut self, jobs: &mut Jobs) -> Option<Vec<Record>> {
        let new = |job| Record { job, failures: 0 };
        loop {
            if !self.delayed.is_empty() && self.retry_at <= Instant::now() {
                self.metadata = None;
                self.ready.extend(self.delayed.drain(..));
            }
            self.ready.retain(|record| record.job.is_awaited());
            let free = MAX_JOBS.saturating_sub(self.ready.len() + self.delayed.len());
            let waiting = std::iter::from_fn(|| jobs.waiting()).take(free);
            self.ready.extend(waiting.map(new));
            if !self.ready.is_empty() {
                break;
            }

            if self.delayed.is_empty() {
                let job = jobs.next_or_close(Instant::now() + IDLE).await?;
                self.ready.push_back(new(job));
            } else if free > 0
                && let Ok(Some(job)) = timeout_at(self.retry_at, jobs.next()).await
            {
                self.ready.push_back(new(job));
            } else {
                tokio::time::sleep_until(self.retry_at).await;
            }
        }

        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < self.max_batch
            && bytes < BATCH_BYTES
            && let Some(record) = self.ready.pop_front()
        {
            bytes += record.job.message.key.len() + record.job.message.body.len();
            batch.push(record);
        }
        Some(batch)
    }

    async fn publish(&mut self, batch: Vec<Record>) {
        let deadlines = batch.iter().map(|record| record.job.deadline);
        let deadline = deadlines.max().unwrap_or_else(Instant::now);
        let (metadata, read_at) = match self.take_metadata(deadline).await {
            Ok(current) => current,
            Err(failure) => return self.fail(batch, &failure),
        };

        let mut leaders: BTreeMap<&HostPort, Partitions> = BTreeMap::new();
        for record in batch.into_iter().filter(|record| record.job.is_awaited()) {
            let key = messages::record_key(&record.job.message);
            let partition = messages::partition_of(&key, metadata.leaders.len());
            match metadata.brokers.get(&metadata.leaders[partition as usize]) {
                Some(leader) => {
                    let partitions = leaders.entry(leader).or_default();
                    partitions.entry(partition).or_default().push(record);
                }
                None => self.fail(vec![record], &Code::LEADER_NOT_AVAILABLE.into()),
            }
        }

        let cluster = self.cluster;
        let mut requests = Vec::new();
        for (leader, partitions) in leaders {
            let mut link = self.links.remove(leader);
            requests.push(async move {
                let failed = cluster.produce(leader, &mut link, partitions, deadline);
                let failed = failed.await;
                (leader, link, failed)
            });
        }
        let mut is_current = true;
        for (leader, link, failed) in join_all(requests).await {
            is_current &= link.is_some();
            self.links.extend(link.map(|link| (leader.clone(), link)));
            for (records, failure) in failed {
                self.fail(records, &failure);
            }
        }
        self.metadata = is_current.then_some((metadata, read_at));
    }

    async fn take_metadata(&mut self, deadline: Instant) -> Result<(Metadata, Instant), Failure> {
        let known = self.metadata.take();
        if let Some(known) = known.filter(|(_, read_at)| read_at.elapsed() < METADATA_AGE) {
            return Ok(known);
        }
        let read = self.cluster.metadata(&mut self.links, true);
        let metadata = before(deadline, read).await.map_err(Failure::Final)?;
        let named = metadata.brokers.values();
        let hosts: Vec<_> = named.chain(&self.cluster.address.brokers).collect();
        self.links.retain(|host, _| hosts.contains(&host));
        if metadata.code != Code::NONE {
            return Err(metadata.code.into());
        }
        Ok((metadata, Instant::now()))
    }

    /// Schedules another attempt for each record, or gives its caller the error.
    fn fail(&mut self, records: Vec<Record>, failure: &Failure) {
        for mut record in records {
            record.failures += 1;
            match failure {
                Failure::LargeBatch(count) => {
                    self.max_batch = self.max_batch.min(count / 2);
                    self.ready.push_back(record);
                }
                Failure::Stale(_) if record.failures < MAX_ATTEMPTS => {
                    if self.delayed.is_empty() {
                        self.retry_at = Instant::now() + RETRY_AFTER;
                    }
                    self.delayed.push(record);
                }
                Failure::Stale(why) | Failure::Final(why) => record.job.finish(Err(why.clone())),
            }
        }
    }
}

/// Sends requests to the brokers of a target.
#[derive(Clone, Copy)]
struct Cluster<'a> {
    dialer: &'a Dialer,
    address: &'a KafkaAddress,
}

impl Cluster<'_> {
    /// Returns the first response of a broker of the URL, or else the first error.
    async fn metadata(
        self,
        links: &mut BTreeMap<HostPort, Link>,
        may_create: bool,
    ) -> Result<Metadata, String> {
        // A broker with a connection is asked first, because it was up a moment ago.
        let mut hosts: Vec<_> = self.address.brokers.iter().collect();
        hosts.sort_by_key(|host| !links.contains_key(*host));
        let mut attempts = FuturesUnordered::new();
        for (nth, host) in hosts.into_iter().enumerate() {
            let link = if nth == 0 { links.remove(host) } else { None };
            attempts.push(async move {
                if nth > 0 {
                    sleep(NEXT_BROKER * nth as u32).await;
                }
                if let Some(mut link) = link
                    && let Ok(metadata) = self.ask(&mut link, may_create).await
                {
                    return Ok((host, link, metadata));
                }
                let mut link = Link::open(self.dialer, host, self.address.sasl).await?;
                let metadata = self.ask(&mut link, may_create).await?;
                Ok::<_, String>((host, link, metadata))
            });
        }

        let mut first_error = None;
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok((host, link, metadata)) => {
                    links.insert(host.clone(), link);
                    return Ok(metadata);
                }
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or_else(|| "the target names no broker".to_owned()))
    }

    /// Logs in to a broker that Kafka has named, and closes the connection.
    async fn reach(self, host: &HostPort) -> Result<(), String> {
        let open = Link::open(self.dialer, host, self.address.sasl);
        let why = match timeout(REACH_WITHIN, open).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(why)) => why,
            Err(_) => "that broker does not respond".to_owned(),
        };
        let host = self.dialer.quote(host.to_string().as_bytes());
        Err(format!(
            "Kafka names {host} in its advertised.listeners, but {why}"
        ))
    }

    async fn ask(self, link: &mut Link, may_create: bool) -> Result<Metadata, String> {
        let topic = &self.address.topic;
        let request = messages::metadata_request(topic, may_create);
        let response = link.call(METADATA, &request).await?;
        messages::parse_metadata(&response, topic).map_err(not_kafka)
    }

    /// Sends records to their leader, and returns those that have failed. Afterwards, `link` holds
    /// a connection only if that connection can be used again.
    async fn produce(
        self,
        leader: &HostPort,
        link: &mut Option<Link>,
        partitions: Partitions,
        deadline: Instant,
    ) -> Vec<(Vec<Record>, Failure)> {
        let was_connected = link.is_some();
        let response = before(deadline, self.send(leader, link, &partitions)).await;
        // The broker may have closed an old connection, for example because the login has expired.
        let codes = response.map_err(|why| {
            if was_connected {
                Failure::Stale(why)
            } else {
                Failure::Final(why)
            }
        });

        let mut failed = Vec::new();
        for (partition, mut records) in partitions {
            let failure = match codes.as_ref().map(|codes| codes.get(&partition).copied()) {
                Ok(Some(Code::NONE)) => {
                    for record in &mut records {
                        record.job.finish(Ok(()));
                    }
                    continue;
                }
                Ok(Some(code)) if code.is_too_large() && records.len() > 1 => {
                    Failure::LargeBatch(records.len())
                }
                Ok(Some(code)) => code.into(),
                Ok(None) => Failure::Final(not_kafka(Malformed)),
                Err(failure) => failure.clone(),
            };
            failed.push((records, failure));
        }
        failed
    }

    async fn send(
        self,
        leader: &HostPort,
        kept: &mut Option<Link>,
        partitions: &Partitions,
    ) -> Result<BTreeMap<u32, Code>, String> {
        let mut link = match kept.take() {
            Some(link) => link,
            None => Link::open(self.dialer, leader, self.address.sasl).await?,
        };
        let now_ms = SystemClock::new().wall_ms();
        let mut batches = Vec::new();
        for (partition, records) in partitions {
            let messages: Vec<_> = records.iter().map(|record| &record.job.message).collect();
            batches.push((*partition, messages::record_batch(&messages, now_ms)));
        }

        let topic = &self.address.topic;
        let request = messages::produce_request(topic, &batches);
        let response = link.call(PRODUCE, &request).await?;
        let codes = messages::parse_produce(&response, topic).map_err(not_kafka)?;
        *kept = Some(link);
        Ok(codes)
    }
}
