//! A producer for one Kafka topic.
//!
//! It works like a group commit. It takes all messages that wait, sends one request to each of
//! their leaders, and waits for the responses. Meanwhile, the next messages gather in the queue. A
//! message counts as published when all replicas in sync have it (`acks=all`).
//!
//! The producer is not idempotent, so a message whose response was lost can arrive twice. The order
//! of a key holds because a caller publishes its next event only after the previous one.
//!
//! The complete clients for Rust need OpenSSL, a second cryptographic library or Kafka 3.9. So
//! only the wire format comes from a library (ADR 205).

mod cluster;
mod contacts;
mod link;
mod messages;
#[cfg(test)]
mod peer;
mod protocol;
mod scram;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use api::broker::{HostPort, KafkaAddress};
use bootstrap::SystemClock;
use bytes::Bytes;
use futures_util::future::join_all;
use platform::Clock;
use tokio::time::{Instant, timeout_at};

use self::cluster::{Cluster, Links};
use self::contacts::Contacts;
use self::link::Link;
use self::messages::{Code, Metadata, REPLICATE_WITHIN};
use self::protocol::{Malformed, not_kafka};
use crate::dial::Dialer;
use crate::jobs::{IDLE, Job, Jobs, MAX_JOBS, before};

/// The metadata is read again after this time, so that new partitions are used.
const METADATA_AGE: Duration = Duration::from_secs(60);

/// An idle task remembers the brokers of its cluster for this long, and then ends. The time is a
/// guess. It only keeps the tasks of removed targets from piling up.
const REMEMBER_FOR: Duration = Duration::from_secs(30 * 24 * 3600);

/// The pause before another attempt, and the number of attempts. Together they cover the three
/// seconds in which a cluster should have created a topic or elected a leader.
const RETRY_AFTER: Duration = Duration::from_millis(200);
const MAX_ATTEMPTS: u32 = 16;

/// Another attempt needs this much time before the deadline, so that the caller gets the broker's
/// reason even if the attempts are slow.
const TIME_FOR_ATTEMPT: Duration = Duration::from_secs(5);

/// A batch takes no further message above this size. Kafka accepts 1 MiB by default.
const BATCH_BYTES: usize = 256 << 10;

/// A test connects to at most this many of the brokers that Kafka names.
const MAX_TESTED: usize = 32;

/// The error of a record that cannot wait for the end of a pause.
const OVER_QUOTA: &str =
    "the broker demands a pause, because its quota for the user or the client id kvfs is exceeded";

/// Publishes jobs until the queue has been idle for [`REMEMBER_FOR`].
pub(crate) async fn run(dialer: Dialer, address: KafkaAddress, mut jobs: Jobs) {
    let mut producer = Producer {
        cluster: Cluster {
            dialer: &dialer,
            address: &address,
        },
        contacts: Contacts::new(&address.brokers),
        links: Links::new(),
        view: None,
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
    let mut contacts = Contacts::new(&address.brokers);
    let mut links = Links::new();
    let (metadata, _) = cluster.metadata(&mut contacts, &mut links, false).await?;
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

/// Metadata without an error.
struct View {
    metadata: Metadata,
    /// The broker that has sent it.
    source: HostPort,
    read_at: Instant,
}

struct Producer<'a> {
    cluster: Cluster<'a>,
    contacts: Contacts<'a>,
    links: Links,
    view: Option<View>,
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
                self.view = None;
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
                let job = self.wait_for_job(jobs).await?;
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

    /// Waits for a job, and closes the connections if none comes for a while.
    async fn wait_for_job(&mut self, jobs: &mut Jobs) -> Option<Job> {
        // A connection outlasts its pause, because a new one would evade the quota.
        let pause_ends = self.links.values_mut().filter_map(Link::pause_end);
        let idle_at = pause_ends.fold(Instant::now() + IDLE, Ord::max);
        if let Ok(job) = timeout_at(idle_at, jobs.next()).await {
            return job;
        }

        self.links.clear();
        self.contacts.prefer_url();
        self.view = None;
        self.max_batch = MAX_JOBS;
        jobs.next_or_close(Instant::now() + REMEMBER_FOR).await
    }

    async fn publish(&mut self, batch: Vec<Record>) {
        let deadlines = batch.iter().map(|record| record.job.deadline);
        let deadline = deadlines.max().unwrap_or_else(Instant::now);
        let view = match self.take_view(deadline).await {
            Ok(view) => view,
            Err(failure) => return self.fail(batch, &failure),
        };

        let cluster = self.cluster;
        let mut requests = Vec::new();
        for (leader, partitions) in self.assign(batch, &view) {
            let mut link = self.links.remove(leader);
            requests.push(async move {
                let failed = send(cluster, leader, &mut link, partitions, deadline).await;
                (leader, link, failed)
            });
        }

        // Any failure can come from old metadata, so the next metadata comes from another broker.
        let mut failing_leaders = Vec::new();
        for (leader, link, failed) in join_all(requests).await {
            let mut is_failing = link.is_none();
            self.links.extend(link.map(|link| (leader.clone(), link)));
            for (records, failure) in failed {
                is_failing |= matches!(failure, Failure::Final(_));
                if !matches!(failure, Failure::LargeBatch(_)) {
                    self.contacts.demote(&view.source);
                }
                self.fail(records, &failure);
            }
            if is_failing {
                failing_leaders.push(leader.clone());
            }
        }
        // A leader that has lost its controller would name itself again.
        for leader in &failing_leaders {
            self.contacts.demote(leader);
        }
        self.view = failing_leaders.is_empty().then_some(view);
    }

    async fn take_view(&mut self, deadline: Instant) -> Result<View, Failure> {
        let known = self.view.take();
        if let Some(view) = known.filter(|view| view.read_at.elapsed() < METADATA_AGE) {
            return Ok(view);
        }
        let cluster = self.cluster;
        let read = cluster.metadata(&mut self.contacts, &mut self.links, true);
        let (metadata, source) = before(deadline, read).await.map_err(Failure::Final)?;
        let named = metadata.brokers.values();
        let hosts: Vec<_> = named.chain(&cluster.address.brokers).collect();
        self.links.retain(|host, _| hosts.contains(&host));
        if metadata.code != Code::NONE {
            self.contacts.demote(&source);
            return Err(metadata.code.into());
        }
        Ok(View {
            metadata,
            source,
            read_at: Instant::now(),
        })
    }

    /// Groups records by their leader, and fails those that cannot be sent.
    fn assign<'v>(
        &mut self,
        batch: Vec<Record>,
        view: &'v View,
    ) -> BTreeMap<&'v HostPort, Partitions> {
        let metadata = &view.metadata;
        let mut leaders: BTreeMap<&HostPort, Partitions> = BTreeMap::new();
        for mut record in batch.into_iter().filter(|record| record.job.is_awaited()) {
            let key = messages::record_key(&record.job.message);
            let partition = messages::partition_of(&key, metadata.leaders.len());
            let Some(leader) = metadata.brokers.get(&metadata.leaders[partition as usize]) else {
                self.contacts.demote(&view.source);
                self.fail(vec![record], &Code::LEADER_NOT_AVAILABLE.into());
                continue;
            };

            // Kafka would still store a record whose caller has given up and sends it again.
            let pause_end = self.links.get_mut(leader).and_then(Link::pause_end);
            if pause_end.is_some_and(|end| record.job.deadline < end + REPLICATE_WITHIN) {
                record.job.finish(Err(OVER_QUOTA.to_owned()));
                continue;
            }
            let partitions = leaders.entry(leader).or_default();
            partitions.entry(partition).or_default().push(record);
        }
        leaders
    }

    /// Schedules another attempt for each record, or gives its caller the error.
    fn fail(&mut self, records: Vec<Record>, failure: &Failure) {
        for mut record in records {
            record.failures += 1;
            let has_time = Instant::now() + TIME_FOR_ATTEMPT <= record.job.deadline;
            match failure {
                Failure::LargeBatch(count) => {
                    self.max_batch = self.max_batch.min(count / 2);
                    self.ready.push_back(record);
                }
                Failure::Stale(_) if record.failures < MAX_ATTEMPTS && has_time => {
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

/// Sends records to their leader, and returns those that have failed. Afterwards, `link` holds a
/// connection only if that connection can be used again.
async fn send(
    cluster: Cluster<'_>,
    leader: &HostPort,
    link: &mut Option<Link>,
    partitions: Partitions,
    deadline: Instant,
) -> Vec<(Vec<Record>, Failure)> {
    let was_connected = link.is_some();
    let response = match record_batches(&partitions) {
        Ok(batches) => before(deadline, cluster.produce(leader, link, batches)).await,
        Err(why) => Err(why),
    };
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

fn record_batches(partitions: &Partitions) -> Result<Vec<(u32, Bytes)>, String> {
    let now_ms = SystemClock::new().wall_ms();
    let mut batches = Vec::new();
    for (partition, records) in partitions {
        let messages: Vec<_> = records.iter().map(|record| &record.job.message).collect();
        batches.push((*partition, messages::record_batch(&messages, now_ms)?));
    }
    Ok(batches)
}
