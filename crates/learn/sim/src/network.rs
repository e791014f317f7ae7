//! A simulated network that delays, loses, repeats and blocks messages.
//!
//! A message simulates a call of a trait method. The request travels to its destination, is
//! executed, and the response travels back. Both can be lost, and the caller cannot tell which:
//! after two seconds without a response, it gets an error. Lossy networks also deliver some
//! messages a second time, later.
//!
//! The destination of each message is looked up again, so a restarted process is reached under its
//! old name.
//!
//! A test can order events itself, with [`Network::hold`] and [`Network::release`].

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use domain::ChunkId;
use platform::sync::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::process_id::ProcessId;
use crate::random::Random;
use crate::recorder::Recorder;

/// Timeout after which the caller of a lost message gets an error.
pub const SILENCE: Duration = Duration::from_secs(2);

/// The shortest retransmission timeout of Linux.
const RETRANSMIT_AFTER: Duration = Duration::from_millis(200);

/// A message, as the filter of [`Network::hold`] sees it.
#[derive(Clone, Copy, Debug)]
pub struct Message {
    /// The sender. For a response, this is the server.
    pub from: ProcessId,
    /// The receiver.
    pub to: ProcessId,
    /// The kind of its connection.
    pub channel: Channel,
    /// Whether the message belongs to a stream that its receiver has opened.
    pub is_response: bool,
}

/// A kind of connection. All but `Call` are byte streams, and need
/// [`streams`](crate::options::Options::streams).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channel {
    /// A direct call of a trait method, without serialization.
    Call,
    /// HTTP, with one request at a time.
    Http,
    /// The shared connection for small requests, see [`api::frames`].
    Frames,
    /// A connection for long chunks, see [`api::bulk`].
    Bulk,
}

/// A fault of the streams from one machine to another. The other direction is not affected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkFault {
    /// A stream stalls at its first packet above this size, as with a wrong MTU.
    DropsAbove(usize),
    /// Only connections that the other machine opens work, as behind a firewall.
    OnlyResponses,
    /// Each stream carries only this many bytes per second.
    Throttled(u32),
}

/// The messages that a test holds back.
struct Hold {
    filter: Box<dyn Fn(Message) -> bool + Send>,
    has_matched: bool,
}

/// The description of a message for people who watch the simulation.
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

    pub fn about(what: &'static str, chunk: ChunkId) -> Self {
        Self {
            chunk: Some(chunk),
            ..Self::new(what)
        }
    }

    /// The response to a message.
    pub fn response(&self) -> Self {
        Self {
            what: "ok".into(),
            ..self.clone()
        }
    }
}

/// The state of the network.
pub struct Network {
    /// A separate random generator for each pair of machines. With a shared one, delays and losses
    /// would depend on the order of messages that are sent at the same moment.
    random: Mutex<BTreeMap<(ProcessId, ProcessId), Random>>,
    seed: u64,
    /// Minimum travel time of a message.
    message_time: Duration,
    pub(crate) recorder: Recorder,
    /// Maximum delay of a message. Three of four messages have no delay.
    jitter_ms: AtomicU64,
    /// Probability in 1/1000 that a message is lost, in each direction. Messages are also
    /// duplicated with this probability.
    loss_per_mille: AtomicU64,
    /// Pairs of machines that cannot reach each other.
    cut: Mutex<BTreeSet<(ProcessId, ProcessId)>>,
    /// The faults of links, by sender and receiver.
    faults: Mutex<BTreeMap<(ProcessId, ProcessId), LinkFault>>,
    /// Processes that are paused. Their messages wait.
    paused: Mutex<BTreeSet<ProcessId>>,
    /// Wakes the messages of a process that continues, in the order in which they arrived. A
    /// `watch` channel would wake them in a random order.
    resumed: Notify,
    hold: Mutex<Option<Hold>>,
    /// Wakes the messages that a test has held back, and the streams that wait for a blocked link.
    opened: Notify,
    /// Attempts to connect, by their sender.
    pub(crate) connections: Mutex<BTreeMap<ProcessId, usize>>,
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
            connections: Mutex::default(),
            jitter_ms: AtomicU64::new(0),
            loss_per_mille: AtomicU64::new(0),
            cut: Mutex::default(),
            faults: Mutex::default(),
        })
    }

    /// Returns how often a machine has tried to connect to others.
    pub fn connections_of(&self, who: ProcessId) -> usize {
        self.connections.lock().get(&who).copied().unwrap_or(0)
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

    /// Gives a link a fault, until [`Self::mend`].
    pub fn fail_link(&self, from: ProcessId, to: ProcessId, fault: LinkFault) {
        self.faults.lock().insert((from, to), fault);
    }

    /// Removes all losses and blocks. Delays remain.
    pub fn mend(&self) {
        self.set_loss(0);
        self.cut.lock().clear();
        self.faults.lock().clear();
        self.opened.notify_waiters();
    }

    /// Keeps the messages that match `filter` from arriving until [`Self::release`].
    ///
    /// If the caller of a held method call stops waiting, the call is never delivered. Held bytes
    /// of a stream are delivered even then.
    ///
    /// # Panics
    /// If an earlier filter is still holding messages back.
    pub fn hold(&self, filter: impl Fn(Message) -> bool + Send + 'static) {
        let hold = Hold {
            filter: Box::new(filter),
            has_matched: false,
        };
        let earlier = self.hold.lock().replace(hold);
        assert!(earlier.is_none(), "release the earlier hold first");
    }

    /// Removes the filter, and delivers the messages that it has held back.
    ///
    /// # Panics
    /// If no message was held, because the test has then not set up what it wants to check.
    pub fn release(&self) {
        let hold = self.hold.lock().take();
        assert!(
            hold.is_some_and(|hold| hold.has_matched),
            "no message was held"
        );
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
                // Create the future before the check, so that it cannot miss a notification.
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
        let (lost, delay) = self.fate(from, to);
        let lost = lost || self.is_cut(from, to);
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
        self.wait_while(|| {
            self.holds(Message {
                from,
                to,
                channel,
                is_response: false,
            })
        })
        .await;
        self.until_runs(from).await && self.until_runs(to).await
    }

    /// Transports the next bytes of a stream. While the link is blocked, the bytes wait without a
    /// timeout. A lost packet is sent again. Two losses in a row break the connection, and then
    /// this returns false.
    pub(crate) async fn flow(&self, message: Message, bytes: usize) -> bool {
        let Message { from, to, .. } = message;
        let (is_lost, mut delay) = self.fate(from, to);
        if is_lost {
            if self.fate(from, to).0 {
                return false;
            }
            delay += RETRANSMIT_AFTER;
        }
        let fault = self.faults.lock().get(&(from, to)).copied();
        if let Some(LinkFault::Throttled(rate)) = fault {
            delay += Duration::from_secs(bytes as u64) / rate;
        }
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }

        let is_blocked = || self.is_cut(from, to) || self.is_paused(from) || self.is_paused(to);
        let is_dropped = || match self.faults.lock().get(&(from, to)) {
            Some(LinkFault::DropsAbove(limit)) => bytes > *limit,
            Some(LinkFault::OnlyResponses) => !message.is_response,
            Some(LinkFault::Throttled(_)) | None => false,
        };
        self.wait_while(|| self.holds(message) || is_blocked() || is_dropped())
            .await;
        true
    }

    /// Decides at random whether a message is lost, and how long it travels.
    fn fate(&self, from: ProcessId, to: ProcessId) -> (bool, Duration) {
        let jitter_ms = self.jitter_ms.load(Ordering::Relaxed);
        self.draw(from, to, |random| {
            let is_lost = random.chance(self.loss_per_mille.load(Ordering::Relaxed));
            let is_late = jitter_ms > 0 && random.chance(250);
            let delay_ms = if is_late {
                random.below(jitter_ms + 1)
            } else {
                0
            };
            (is_lost, self.message_time + Duration::from_millis(delay_ms))
        })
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

    /// Generates random numbers for a message.
    pub(crate) fn draw<T>(
        &self,
        from: ProcessId,
        to: ProcessId,
        draw: impl FnOnce(&mut Random) -> T,
    ) -> T {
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
