//! A simulated network that delays, loses, repeats and blocks messages.
//!
//! A message is a call of a trait. The request travels to its destination, is carried out, and the
//! response travels back. Both can be lost, and the caller cannot tell which: after two seconds
//! without a response, it gets an error. Lossy networks also deliver some messages a second time,
//! later.
//!
//! The destination of each message is looked up again, so a restarted process is reached under its
//! old name.
//!
//! A test can order events itself, with [`Network::hold`] and [`Network::release`].

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::chunk_store::fetch::{Fetch, Fetched};
use api::chunk_store::{ChunkPart, Held, MerkleSummary, NodeIdentity, Restamp, Stored};
use api::{ChunkError, ChunkStore, NodeStatus};
use async_trait::async_trait;
use bytes::Bytes;
use datapath::Connect;
use domain::record::HoldingRow;
use domain::view::NodeView;
use domain::{ChunkId, Crc32c, NodeId, Token};
use meta::query;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::directory::Directory;
use crate::injected_bug::InjectedBug;
use crate::power::Process;
use crate::process_id::ProcessId;
use crate::random::Random;
use crate::recorder::Recorder;

/// Timeout after which the caller of a lost message gets an error.
pub const SILENCE: Duration = Duration::from_secs(2);

/// A message, as the filter of [`Network::hold`] sees it.
#[derive(Clone, Copy, Debug)]
pub struct Message {
    /// The sender. For a response, this is the server.
    pub from: ProcessId,
    /// The receiver.
    pub to: ProcessId,
    /// The kind of its connection.
    pub channel: Channel,
}

/// A kind of connection. All but the first need [`streams`](crate::options::Options::streams).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channel {
    /// A call of a trait.
    Call,
    /// HTTP, with one request at a time.
    Http,
    /// The shared connection for small requests, see [`api::frames`].
    Frames,
    /// A connection for long chunks, see [`api::bulk`].
    Bulk,
}

/// The messages that a test holds back.
struct Hold {
    filter: Box<dyn Fn(Message) -> bool + Send>,
    has_matched: bool,
}

/// A message, as people see it who watch the simulation.
#[derive(Clone, Debug)]
pub(crate) struct Letter {
    what: Cow<'static, str>,
    chunk: Option<ChunkId>,
    /// `true` for messages that are sent all the time. They are only recorded if they are lost.
    is_routine: bool,
}

impl Letter {
    pub fn new(what: impl Into<Cow<'static, str>>) -> Self {
        Self {
            what: what.into(),
            chunk: None,
            is_routine: false,
        }
    }

    pub fn routine(what: &'static str) -> Self {
        Self {
            is_routine: true,
            ..Self::new(what)
        }
    }

    fn about(what: &'static str, chunk: ChunkId) -> Self {
        Self {
            chunk: Some(chunk),
            ..Self::new(what)
        }
    }

    /// The answer to a message.
    pub fn answer(&self) -> Self {
        Self {
            what: "ok".into(),
            ..self.clone()
        }
    }
}

/// The state of the network.
pub struct Network {
    /// Randomness for the messages of each pair of machines. With a common generator, the order of
    /// messages that are sent at the same moment would matter.
    random: Mutex<BTreeMap<(ProcessId, ProcessId), Random>>,
    seed: u64,
    /// Shortest time of a message.
    message_time: Duration,
    pub(crate) recorder: Recorder,
    /// Maximum delay of a message. Three of four messages have no delay.
    jitter_ms: AtomicU64,
    /// Probability in 1/1000 that a message is lost, in each direction. The same number is
    /// repeated.
    loss_per_mille: AtomicU64,
    /// Pairs of machines that cannot reach each other.
    cut: Mutex<BTreeSet<(ProcessId, ProcessId)>>,
    /// Processes that are paused. Their messages wait.
    paused: Mutex<BTreeSet<ProcessId>>,
    /// Wakes the messages of a process that continues, in the order in which they arrived. A
    /// `watch` channel would wake them in a random order.
    resumed: Notify,
    hold: Mutex<Option<Hold>>,
    /// Wakes the messages that wait for the end of a hold, and the streams.
    opened: Notify,
}

impl Network {
    /// Returns a network whose delays and losses are determined by `seed`. Each message takes at
    /// least `message_time`.
    pub fn new(seed: u64, message_time: Duration, recorder: Recorder) -> Arc<Self> {
        Arc::new(Self {
            random: Mutex::default(),
            seed,
            message_time,
            recorder,
            paused: Mutex::default(),
            resumed: Notify::new(),
            hold: Mutex::default(),
            opened: Notify::new(),
            jitter_ms: AtomicU64::new(0),
            loss_per_mille: AtomicU64::new(0),
            cut: Mutex::default(),
        })
    }

    /// Delays one message in four by up to `ms` milliseconds.
    pub fn set_jitter(&self, ms: u64) {
        self.jitter_ms.store(ms, Ordering::Relaxed);
    }

    /// Loses this share of messages in each direction, and repeats as many.
    pub fn set_loss(&self, per_mille: u64) {
        self.loss_per_mille.store(per_mille, Ordering::Relaxed);
    }

    /// Blocks all messages between two machines, or allows them again.
    pub fn set_cut(&self, one: ProcessId, other: ProcessId, cut: bool) {
        let pair = (one.min(other), one.max(other));
        let mut cuts = self.cut.lock();
        if cut {
            cuts.insert(pair)
        } else {
            cuts.remove(&pair)
        };
        self.opened.notify_waiters();
    }

    /// Removes all losses and blocks. Delays remain.
    pub fn mend(&self) {
        self.set_loss(0);
        self.cut.lock().clear();
        self.opened.notify_waiters();
    }

    /// Keeps the messages that match `filter` from arriving until [`Self::release`].
    ///
    /// A held call is lost if its caller gives up. The bytes of a stream still arrive.
    ///
    /// # Panics
    /// If there is a hold already.
    pub fn hold(&self, filter: impl Fn(Message) -> bool + Send + 'static) {
        let hold = Hold {
            filter: Box::new(filter),
            has_matched: false,
        };
        let earlier = self.hold.lock().replace(hold);
        assert!(earlier.is_none(), "release the earlier hold first");
    }

    /// Ends the hold, and delivers its messages.
    ///
    /// # Panics
    /// If no message was held, because the test has then not set up what it wants to check.
    pub fn release(&self) {
        let hold = self.hold.lock().take();
        assert!(hold.is_some_and(|it| it.has_matched), "no message was held");
        self.opened.notify_waiters();
    }

    /// Pauses a process, or lets it continue. Meanwhile it neither sends nor receives anything.
    pub fn set_paused(&self, who: ProcessId, paused: bool) {
        if paused {
            self.paused.lock().insert(who);
        } else {
            self.paused.lock().remove(&who);
            self.resumed.notify_waiters();
            self.opened.notify_waiters();
        }
    }

    /// Returns whether a process is paused.
    pub fn is_paused(&self, who: ProcessId) -> bool {
        self.paused.lock().contains(&who)
    }

    /// Waits until a process is not paused. Returns false if that takes too long.
    pub async fn until_runs(&self, who: ProcessId) -> bool {
        let runs = async {
            loop {
                // It exists before the check, so that it misses no notification.
                let resumed = self.resumed.notified();
                if !self.is_paused(who) {
                    return;
                }
                resumed.await;
            }
        };
        timeout(SILENCE, runs).await.is_ok()
    }

    /// Transports a message. Returns false if it is lost, after the timeout.
    pub(crate) async fn travel(&self, from: ProcessId, to: ProcessId, letter: &Letter) -> bool {
        let jitter_ms = self.jitter_ms.load(Ordering::Relaxed);
        let (lost, delay_ms) = self.draw(from, to, |random| {
            let lost = random.chance(self.loss_per_mille.load(Ordering::Relaxed));
            let is_late = jitter_ms > 0 && random.chance(250);
            (
                lost,
                if is_late {
                    random.below(jitter_ms + 1)
                } else {
                    0
                },
            )
        });

        let lost = lost || self.is_cut(from, to);
        let delay = self.message_time + Duration::from_millis(delay_ms);
        if self.recorder.is_on() && (lost || !letter.is_routine) {
            let names = (from.to_string(), to.to_string());
            self.recorder.sent(
                (&names.0, &names.1),
                (&letter.what, letter.chunk),
                delay,
                lost,
            );
        }

        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        if lost {
            tokio::time::sleep(SILENCE).await;
            return false;
        }
        let channel = Channel::Call;
        self.wait_while(|| self.holds(Message { from, to, channel }))
            .await;
        self.until_runs(from).await && self.until_runs(to).await
    }

    /// Transports the next bytes of a stream. They are never lost, but wait for any time.
    pub(crate) async fn flow(&self, message: Message) {
        if !self.message_time.is_zero() {
            tokio::time::sleep(self.message_time).await;
        }
        let Message { from, to, .. } = message;
        let is_blocked = || self.is_cut(from, to) || self.is_paused(from) || self.is_paused(to);
        self.wait_while(|| self.holds(message) || is_blocked())
            .await;
    }

    fn is_cut(&self, one: ProcessId, other: ProcessId) -> bool {
        self.cut.lock().contains(&(one.min(other), one.max(other)))
    }

    fn holds(&self, message: Message) -> bool {
        self.hold.lock().as_mut().is_some_and(|hold| {
            let matches = (hold.filter)(message);
            hold.has_matched |= matches;
            matches
        })
    }

    async fn wait_while(&self, is_blocked: impl Fn() -> bool) {
        // There is one thread, so nothing can change between the check and the wait.
        while is_blocked() {
            self.opened.notified().await;
        }
    }

    /// Returns the time after which a message is delivered again, if it is repeated.
    pub(crate) fn echo(&self, from: ProcessId, to: ProcessId) -> Option<Duration> {
        self.draw(from, to, |random| {
            let twice = random.chance(self.loss_per_mille.load(Ordering::Relaxed));
            twice.then(|| Duration::from_millis(random.below(10_000)))
        })
    }

    /// Draws random numbers for a message.
    fn draw<T>(&self, from: ProcessId, to: ProcessId, draw: impl FnOnce(&mut Random) -> T) -> T {
        let mut all = self.random.lock();
        let pair = all.entry((from, to)).or_insert_with(|| {
            // FNV-1a. Any hash would do.
            let names = format!("{from} {to}");
            let hash = names.bytes().fold(self.seed, |hash, byte| {
                (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
            });
            Random::new(hash)
        });
        draw(pair)
    }
}

/// The connections of one machine to all others.
#[derive(Clone)]
pub struct Lines {
    pub(crate) from: ProcessId,
    pub(crate) network: Arc<Network>,
    pub(crate) directory: Arc<Directory>,
}

impl Lines {
    /// Returns the connections of `from`.
    pub fn new(from: ProcessId, network: Arc<Network>, directory: Arc<Directory>) -> Self {
        Self {
            from,
            network,
            directory,
        }
    }
}

impl Connect for Lines {
    fn connect(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        match self.directory.number_of(&node.name) {
            Some(nth) => Arc::new(NodeLine {
                lines: self.clone(),
                nth,
            }),
            None => Arc::new(NodeLine {
                lines: self.clone(),
                nth: usize::MAX,
            }),
        }
    }
}

/// The connection to a data node.
#[derive(Clone)]
struct NodeLine {
    lines: Lines,
    nth: usize,
}

/// The component at the destination, and its process.
type There = (Arc<dyn ChunkStore>, Arc<Process>);

impl NodeLine {
    async fn there(&self, letter: &Letter) -> Result<There, ChunkError> {
        if !self
            .lines
            .network
            .travel(self.lines.from, ProcessId::Node(self.nth), letter)
            .await
        {
            return Err(no_answer("the request was lost"));
        }
        match self.lines.directory.node(self.lines.from, self.nth) {
            Some((store, process)) if !process.is_over() => Ok((store, process)),
            _ => Err(no_answer("connection refused")),
        }
    }

    async fn back<T>(
        &self,
        process: &Process,
        letter: &Letter,
        answer: Result<T, ChunkError>,
    ) -> Result<T, ChunkError> {
        // A process that has lost power cannot respond.
        if process.is_over() {
            return Err(no_answer("the connection broke"));
        }
        if self
            .lines
            .network
            .travel(ProcessId::Node(self.nth), self.lines.from, &letter.answer())
            .await
        {
            answer
        } else {
            Err(no_answer("the response was lost"))
        }
    }

    /// Delivers a message a second time, later, if the network repeats it.
    fn perhaps_again<F>(&self, again: impl FnOnce(There) -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send,
    {
        let to = ProcessId::Node(self.nth);
        let Some(after) = self.lines.network.echo(self.lines.from, to) else {
            return;
        };
        let line = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(after).await;
            if let Some((store, process)) = line.lines.directory.node(line.lines.from, line.nth)
                && !process.is_over()
            {
                again((store, process)).await;
            }
        });
    }

    async fn put_now(&self, id: ChunkId, crc: Crc32c, bytes: Bytes) -> Result<Stored, ChunkError> {
        let again = bytes.clone();
        self.perhaps_again(move |(store, _)| async move { drop(store.put(id, crc, again).await) });
        let node = ProcessId::Node(self.nth);
        carry!(self, Letter::about("data", id), store => async {
            self.lines.network.recorder.writing(node, id);
            store.put(id, crc, bytes).await
        })
    }
}

fn no_answer(reason: &str) -> ChunkError {
    ChunkError::Unreachable {
        reason: reason.into(),
    }
}

/// Sends a call to the node and returns its response.
macro_rules! carry {
    ($line:ident, $letter:expr, $store:ident => $call:expr) => {{
        let letter = $letter;
        let ($store, process) = $line.there(&letter).await?;
        let answer = tokio::select! {
            biased;
            () = process.ended() => Err(no_answer("the connection broke")),
            answer = $call => answer,
        };
        $line.back(&process, &letter, answer).await
    }};
}
use carry;

#[async_trait]
impl ChunkStore for NodeLine {
    async fn put(&self, id: ChunkId, crc: Crc32c, bytes: Bytes) -> Result<Stored, ChunkError> {
        match self.planted() {
            Some(InjectedBug::EarlyAnswers) => self.answer_early(id, crc, bytes).await,
            _ => self.put_now(id, crc, bytes).await,
        }
    }

    async fn fetch(&self, order: &Fetch) -> Result<Fetched, ChunkError> {
        if self.planted() == Some(InjectedBug::CopiesAreNotStored) {
            let (stored, bad) = (Ok(self.answer_only().await?), Vec::new());
            return Ok(Fetched { stored, bad });
        }
        let again = order.clone();
        self.perhaps_again(move |(store, _)| async move { drop(store.fetch(&again).await) });
        let (node, id) = (
            ProcessId::Node(self.nth),
            order.files[usize::from(order.index)].id,
        );
        carry!(self, Letter::about("fetch", id), store => async {
            self.lines.network.recorder.writing(node, id);
            store.fetch(order).await
        })
    }

    async fn touch(&self, id: ChunkId) -> Result<Stored, ChunkError> {
        carry!(self, Letter::about("have you?", id), store => store.touch(id))
    }

    async fn get(&self, id: ChunkId, crc: Option<Crc32c>) -> Result<Bytes, ChunkError> {
        carry!(self, Letter::about("get", id), store => store.get(id, crc))
    }

    async fn get_range(
        &self,
        id: ChunkId,
        crc: Crc32c,
        range: Range<u32>,
    ) -> Result<ChunkPart, ChunkError> {
        carry!(self, Letter::about("get", id), store => store.get_range(id, crc, range))
    }

    async fn stat(&self, ids: &[ChunkId]) -> Result<Vec<Held>, ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.stat(ids))
    }

    async fn delete(&self, id: ChunkId, token: Token) -> Result<(), ChunkError> {
        let token = match self.planted() {
            Some(InjectedBug::DeletesIgnoreTokens) => {
                self.present_token(id).await?.unwrap_or(token)
            }
            _ => token,
        };
        self.perhaps_again(move |(store, _)| async move { drop(store.delete(id, token).await) });
        carry!(self, Letter::about("delete", id), store => store.delete(id, token))
    }

    async fn inventory(
        &self,
        after: Option<ChunkId>,
        limit: usize,
    ) -> Result<Vec<ChunkId>, ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.inventory(after, limit))
    }

    async fn merkle(&self) -> Result<MerkleSummary, ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.merkle())
    }

    async fn merkle_bucket(&self, bucket: u8) -> Result<Vec<ChunkId>, ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.merkle_bucket(bucket))
    }

    async fn deep_scan(&self, bucket: u8) -> Result<Vec<Held>, ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.deep_scan(bucket))
    }

    async fn tally(&self, first: u8) -> Result<Vec<HoldingRow>, ChunkError> {
        let rows = carry!(self, Letter::routine("probe"), store => store.tally(first))?;
        match self.planted() {
            Some(bug @ (InjectedBug::AuditsSkipFiles | InjectedBug::SumsIgnoreNames)) => {
                self.wrong_tally(bug, first, rows).await
            }
            _ => Ok(rows),
        }
    }

    async fn verify(&self, id: ChunkId, from_disk: bool) -> Result<(), ChunkError> {
        if self.planted() == Some(InjectedBug::VerificationsReadNothing) {
            return Ok(());
        }
        carry!(self, Letter::routine("probe"), store => store.verify(id, from_disk))
    }

    async fn status(&self) -> Result<NodeStatus, ChunkError> {
        let status: NodeStatus = carry!(self, Letter::routine("probe"), store => store.status())?;
        let identity = status.identity.map(|identity| self.as_known(identity));
        Ok(NodeStatus { identity, ..status })
    }

    async fn format(
        &self,
        cluster_id: u128,
        generation: u64,
        node: NodeId,
    ) -> Result<NodeIdentity, ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.format(cluster_id, generation, node))
    }

    async fn witness(&self, witness: u64) -> Result<NodeIdentity, ChunkError> {
        let identity = carry!(self, Letter::routine("probe"), store => store.witness(witness))?;
        Ok(self.as_known(identity))
    }

    async fn restamp(&self, stamp: Restamp) -> Result<NodeIdentity, ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.restamp(stamp))
    }

    async fn set_backups(&self, list: Bytes) -> Result<(), ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.set_backups(list.clone()))
    }

    async fn backups(&self) -> Result<Option<Bytes>, ChunkError> {
        carry!(self, Letter::routine("probe"), store => store.backups())
    }
}

/// Injected bugs of this connection.
impl NodeLine {
    fn planted(&self) -> Option<InjectedBug> {
        self.lines.directory.planted()
    }

    /// Acknowledges the put at once, and stores the chunk later.
    async fn answer_early(
        &self,
        id: ChunkId,
        crc: Crc32c,
        bytes: Bytes,
    ) -> Result<Stored, ChunkError> {
        let answer = self.answer_only().await?;
        let line = self.clone();
        let (from, to) = (self.lines.from, ProcessId::Node(self.nth));
        let pace = self.lines.network.draw(from, to, |random| random.below(20));
        let pace = Duration::from_millis(pace);
        tokio::spawn(async move {
            tokio::time::sleep(pace).await;
            drop(line.put_now(id, crc, bytes).await);
        });
        Ok(answer)
    }

    /// Acknowledges a put.
    async fn answer_only(&self) -> Result<Stored, ChunkError> {
        let identity = self.identity().await?;
        let token = Token {
            boot: identity.boot,
            draw: 0,
        };

        Ok(Stored {
            incarnation: identity.incarnation,
            token,
            present: false,
        })
    }

    async fn identity(&self) -> Result<NodeIdentity, ChunkError> {
        let identity = self.status().await?.identity;
        identity.ok_or_else(|| no_answer("the node is not formatted"))
    }

    /// Replaces the sums of some parts with those that the metadata expect.
    async fn wrong_tally(
        &self,
        bug: InjectedBug,
        first: u8,
        mut rows: Vec<HoldingRow>,
    ) -> Result<Vec<HoldingRow>, ChunkError> {
        let identity = self.identity().await?;
        let coordinator = self.lines.directory.coordinator_itself(0);
        let coordinator = coordinator.ok_or_else(|| no_answer("no coordinator runs"))?;
        let tables = coordinator.group().stale_read();
        let tables = tables.map_err(|error| no_answer(&error.to_string()))?;
        for (part, row) in (first..=u8::MAX).zip(&mut rows) {
            let expected = query::holding(&tables, identity.node, identity.incarnation, part);
            let expected = expected.map_err(|error| no_answer(&error.to_string()))?;
            let is_hidden = match bug {
                InjectedBug::AuditsSkipFiles => part >= 0x80,
                _ => row.files == expected.files,
            };
            if is_hidden {
                *row = expected;
            }
        }
        Ok(rows)
    }

    /// Hides a restart of the node if this is the injected bug.
    fn as_known(&self, identity: NodeIdentity) -> NodeIdentity {
        match self.planted() {
            Some(InjectedBug::RestartsAreNotNoticed) => NodeIdentity {
                boot: 1,
                ..identity
            },
            _ => identity,
        }
    }

    async fn present_token(&self, id: ChunkId) -> Result<Option<Token>, ChunkError> {
        Ok(self.stat(&[id]).await?.pop().map(|held| held.token))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_a_paused_process_continue_in_order() {
        for _ in 0..20 {
            let order = crate::cluster::on_one_thread(async {
                let network = Network::new(1, Duration::ZERO, Recorder::default());
                let (who, order) = (ProcessId::Node(0), Arc::new(Mutex::new(Vec::new())));
                network.set_paused(who, true);
                let mut waiting = tokio::task::JoinSet::new();
                for nth in 0..10 {
                    let (network, order) = (network.clone(), order.clone());
                    waiting.spawn(async move {
                        assert!(network.until_runs(who).await);
                        order.lock().push(nth);
                    });
                    tokio::task::yield_now().await;
                }
                network.set_paused(who, false);
                waiting.join_all().await;
                order.lock().clone()
            });
            assert_eq!(order, (0..10).collect::<Vec<_>>());
        }
    }
}
