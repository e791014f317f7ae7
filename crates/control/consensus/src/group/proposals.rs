//! Group commit: proposals that wait at the same time share one log entry and its syncs.
//!
//! Only one entry is written at a time. Proposals that arrive in the meantime go into the next one.
//! So with *n* writers, an entry has about *n* commands, which share the syncs and round trips. A
//! single writer never waits: its proposal is sent at once.
//!
//! # Waiting for writers
//!
//! After an entry with *n* proposals is acknowledged, its writers send their next ones, but not all
//! at the same moment. Without a wait, the first would be alone in its entry, and the other *n* − 1
//! would have to wait for it. So the next entry waits for *n* + *m* proposals, where *m* proposals
//! are already queued. If it waited only for *n*, the queued writers and the returning ones would
//! stay in separate, alternating entries forever. If *n* is 1 and *m* is 0, there is no wait.
//!
//! Let *T* be the time that the last commit took. The next entry is sent at the first of these
//! moments:
//!
//! - All expected writers have arrived. On a slow disk, that happens long before *T*/4.
//! - *T*/4 has passed, and three quarters of the writers have arrived. On a fast disk, serving the
//!   writers takes most of the time, so waiting for the last ones would not pay off.
//! - No proposal has arrived for *T*/4.
//! - *T* has passed.
//!
//! If *T*/4 is below [`MIN_WAIT`], the entry does not wait at all.
//!
//! Waiting is useless if the writers pause between their commits, so it backs off. After a wait in
//! which no proposal arrived, the next entry does not wait. After a second such wait, the next
//! three do not, then seven, up to [`MAX_UNAWAITED`].
//!
//! Source: group commit was introduced by IMS Fast Path; P. Helland et al., "Group Commit Timers
//! and High Volume Transaction Systems", HPTS 1987.

use std::sync::Arc;
use std::time::Duration;

use domain::change::{Change, FeedChange, WrittenUnits};
use domain::feed::Step;
use meta::{Command, Reply};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::MAX_ENTRY_BYTES;
use crate::error::ProposeError;
use crate::raft::read_ahead::units_of;

/// The result of a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// Index of its log entry.
    pub index: u64,
    /// Term of the leader that wrote the entry. No other entry has the same term and index.
    pub term: u64,
    /// A reply to each command, in order.
    pub replies: Vec<Reply>,
}

/// The largest number of waiting proposals. Further ones are refused, and nothing is done.
pub(crate) const QUEUE: usize = 4_096;

/// Maximum number of [rows](Proposal::rows) in an entry with several proposals. It keeps entries
/// short, because reads and replies wait until a whole entry is applied. A single proposal can have
/// more.
const MAX_ROWS: usize = 4_096;

/// The largest number of bytes in an entry in addition to its commands.
pub(crate) const OVERHEAD: usize = 64;

/// Maximum number of entries that skip the wait for more writers, after such waits have been
/// useless.
const MAX_UNAWAITED: u32 = 63;

/// Upper limit for the measured time of an entry. Without it, an outage would make the next entry
/// wait a long time for writers that have gone.
const MAX_ENTRY_TIME: Duration = Duration::from_secs(1);

/// Minimum wait for more writers. Timers round up to this, so a shorter wait could cost more than
/// the entry that it saves.
const MIN_WAIT: Duration = Duration::from_millis(1);

/// Commands of one proposal, and the channel for their replies.
pub(crate) struct Proposal {
    /// The term in which the commands were planned, if they are only valid in that term.
    pub(crate) expected_term: Option<u64>,
    pub(crate) commands: Vec<Command>,
    /// The encoded length of the commands.
    pub(crate) bytes: usize,
    pub(crate) reply_to: oneshot::Sender<Result<Proposed, ProposeError>>,
}

impl Proposal {
    /// Returns the number of keys, chunks, stripes and new shards that the commands name, and at
    /// least one for each command. Each of them can cost a read from the disk.
    fn rows(&self) -> usize {
        let rows = self.commands.iter().map(|command| match command {
            Command::Review { units, .. } | Command::Reclaim { units, .. } => units.len(),
            _ => command.change().map_or(0, rows_of_change),
        });
        rows.map(|rows| rows.max(1)).sum()
    }
}

fn rows_of_change(change: &Change) -> usize {
    if let Some(units) = units_of(change) {
        return match units {
            WrittenUnits::Chunks(chunks) | WrittenUnits::Copies(_, chunks) => chunks.len(),
            WrittenUnits::Stripes(scheme, stripes) => stripes.len() * (1 + scheme.shards()),
        };
    }
    match change {
        Change::Confirm { late } => late.len(),
        Change::Convert { stripes, .. } => stripes.len(),
        Change::Feed(FeedChange::Step {
            step: Step::Revert { keys, .. },
            ..
        }) => keys.len(),
        _ => change.deletions().map_or(0, |(_, keys)| keys.len()),
    }
}

/// Writes commands as one entry. Implemented by `Entries`, and by the tests below.
pub(crate) trait Write: Send + Sync + 'static {
    /// Returns the position of the entry and a reply to each command.
    fn write(
        &self,
        expected_term: Option<u64>,
        commands: Vec<Command>,
    ) -> impl Future<Output = Result<Proposed, ProposeError>> + Send;
}

/// Collects and writes proposals until all senders are dropped.
pub(crate) async fn run<W: Write>(mut queue: mpsc::Receiver<Proposal>, writer: Arc<W>) {
    let mut gathered = Gathered::default();
    while gathered.fill(&mut queue).await {
        // Drop the proposals whose callers have given up and reported an unknown outcome. After an
        // outage, their commands must not overwrite later changes.
        gathered
            .proposals
            .retain(|proposal| !proposal.reply_to.is_closed());
        if gathered.proposals.is_empty() {
            continue;
        }
        let (expected_term, proposals) = gathered.take();
        let begun = Instant::now();
        let counts: Vec<usize> = proposals
            .iter()
            .map(|proposal| proposal.commands.len())
            .collect();
        let (commands, waiting): (Vec<_>, Vec<_>) = proposals
            .into_iter()
            .map(|proposal| (proposal.commands, proposal.reply_to))
            .unzip();
        let written = writer
            .write(expected_term, commands.into_iter().flatten().collect())
            .await;
        gathered.expect(waiting.len() + queue.len(), begun.elapsed());
        respond_to(written, &counts, waiting);
    }
}

/// Sends each proposal its part of the replies.
fn respond_to(
    written: Result<Proposed, ProposeError>,
    counts: &[usize],
    waiting: Vec<oneshot::Sender<Result<Proposed, ProposeError>>>,
) {
    let (index, term, mut replies) = match written {
        Ok(Proposed {
            index,
            term,
            replies,
        }) => (index, term, replies.into_iter()),
        Err(error) => {
            waiting
                .into_iter()
                .for_each(|waiting| drop(waiting.send(Err(error.clone()))));
            return;
        }
    };

    debug_assert!(
        replies.len() == counts.iter().sum::<usize>(),
        "each command must have one reply"
    );
    for (waiting, count) in waiting.into_iter().zip(counts) {
        let replies: Vec<Reply> = replies.by_ref().take(*count).collect();
        // Ignore a caller that has gone. The entry is committed regardless.
        waiting
            .send(Ok(Proposed {
                index,
                term,
                replies,
            }))
            .ok();
    }
}

/// Waiting proposals, and the expected number of further ones.
#[derive(Default)]
struct Gathered {
    proposals: Vec<Proposal>,
    expected: Option<Expected>,
    /// Number of waits in a row in which no proposal has arrived.
    vain: u32,
    /// Number of entries to send before the next wait.
    unawaited: u32,
}

/// Writers that will probably return soon.
struct Expected {
    count: usize,
    since: Instant,
    /// Time to wait for all expected writers. It also limits the wait for each further proposal.
    max_wait: Duration,
}

impl Expected {
    /// Returns `true` if an entry with this many proposals can be sent.
    fn is_met(&self, gathered: usize) -> bool {
        let most = self.count - self.count / 4;
        gathered >= self.count || (gathered >= most && self.since.elapsed() >= self.max_wait)
    }

    /// Returns the time until which the next proposal is awaited.
    fn until(&self) -> Instant {
        (Instant::now() + self.max_wait).min(self.since + 4 * self.max_wait)
    }
}

impl Gathered {
    /// Waits until an entry can be sent. Returns `false` if all senders are dropped.
    async fn fill(&mut self, queue: &mut mpsc::Receiver<Proposal>) -> bool {
        if let Some(expected) = self.expected.take() {
            let known = self.proposals.len() + queue.len();
            let mut in_vain = false;
            while !expected.is_met(self.proposals.len()) {
                match timeout_at(expected.until(), queue.recv()).await {
                    Ok(Some(proposal)) => self.proposals.push(proposal),
                    Ok(None) => break,
                    Err(_) => {
                        in_vain = self.proposals.len() <= known;
                        break;
                    }
                }
            }
            self.vain = if in_vain {
                self.vain.saturating_add(1)
            } else {
                0
            };
            self.unawaited = ((1 << self.vain.min(31)) - 1u32).min(MAX_UNAWAITED);
        }

        if self.proposals.is_empty() {
            match queue.recv().await {
                Some(proposal) => self.proposals.push(proposal),
                None => return false,
            }
        }

        while self.proposals.len() < MAX_ROWS
            && let Ok(proposal) = queue.try_recv()
        {
            self.proposals.push(proposal);
        }

        true
    }

    /// Returns the proposals for the next entry, in order of arrival. Either all of them have the
    /// same expected term, or none has one.
    ///
    /// A proposal with too many rows for this entry is overtaken by later ones that fit. So a small
    /// put does not wait for all extents of large uploads that are queued before it. Each entry
    /// takes the oldest proposal, so none waits for more entries than there are proposals before
    /// it. Callers that need an order wait for the first reply anyway.
    fn take(&mut self) -> (Option<u64>, Vec<Proposal>) {
        let expected_term = self.proposals[0].expected_term;
        let (mut bytes, mut rows) = (OVERHEAD, 0);
        let mut taken = Vec::new();
        let mut is_closed = false;
        for proposal in std::mem::take(&mut self.proposals) {
            // Always take the first proposal, even if it exceeds the row limit by itself.
            // `propose_in` has already checked that its bytes fit into an entry.
            let own_rows = proposal.rows();
            is_closed |=
                proposal.expected_term != expected_term || bytes + proposal.bytes > MAX_ENTRY_BYTES;
            if taken.is_empty() || (!is_closed && rows + own_rows <= MAX_ROWS) {
                bytes += proposal.bytes;
                rows += own_rows;
                taken.push(proposal);
            } else {
                self.proposals.push(proposal);
            }
        }
        (expected_term, taken)
    }

    /// Sets how many writers the next entry waits for, after an entry whose commit took `took`.
    /// `count` is the number of that entry's writers plus the proposals that wait now.
    fn expect(&mut self, count: usize, took: Duration) {
        // Do not wait if the waiting proposals already fill an entry, because further writers would
        // not fit.
        if self.proposals.iter().map(Proposal::rows).sum::<usize>() >= MAX_ROWS {
            return;
        }

        let count = (count + self.proposals.len()).min(MAX_ROWS);
        if count > 1 && self.unawaited > 0 {
            self.unawaited -= 1;
            return;
        }
        let max_wait = took.min(MAX_ENTRY_TIME) / 4;
        self.expected = (count > 1 && max_wait >= MIN_WAIT).then(|| Expected {
            count,
            since: Instant::now(),
            max_wait,
        });
    }
}

#[cfg(test)]
mod tests {
    use platform::sync::Mutex;

    use super::*;

    /// A fake writer that takes a fixed number of milliseconds for each entry, and records the size
    /// of each entry.
    struct Slow(Mutex<Vec<usize>>, u64);

    impl Write for Slow {
        async fn write(
            &self,
            expected_term: Option<u64>,
            commands: Vec<Command>,
        ) -> Result<Proposed, ProposeError> {
            // waits: an entry takes time, on a paused clock
            tokio::time::sleep(Duration::from_millis(self.1)).await;
            self.0.lock().push(commands.len());
            match expected_term {
                Some(0) => Err(ProposeError::Unavailable("no term".into())),
                _ => Ok(Proposed {
                    index: 7,
                    term: 1,
                    replies: vec![Reply::Done; commands.len()],
                }),
            }
        }
    }

    async fn propose(
        queue: &mpsc::Sender<Proposal>,
        expected_term: Option<u64>,
        count: usize,
        bytes: usize,
    ) -> Result<usize, ProposeError> {
        let (response, receiver) = oneshot::channel();
        let proposal = Proposal {
            expected_term,
            commands: vec![Command::Barrier; count],
            bytes,
            reply_to: response,
        };
        assert!(queue.try_send(proposal).is_ok());
        receiver
            .await
            .unwrap()
            .map(|proposed| proposed.replies.len())
    }

    fn start() -> (mpsc::Sender<Proposal>, Arc<Slow>) {
        start_slow(10)
    }

    fn start_slow(entry_ms: u64) -> (mpsc::Sender<Proposal>, Arc<Slow>) {
        let (sender, queue) = mpsc::channel(QUEUE);
        let writer = Arc::new(Slow(Mutex::default(), entry_ms));
        tokio::spawn(run(queue, writer.clone()));
        (sender, writer)
    }

    /// Writers that return one after the other within a short time share an entry.
    #[tokio::test(start_paused = true)]
    async fn entries_are_as_large_as_there_are_writers() {
        let (queue, writer) = start();
        let writers: Vec<_> = (0..16u64)
            .map(|nth| {
                let queue = queue.clone();
                tokio::spawn(async move {
                    for _ in 0..50 {
                        // waits: the writers do not arrive at the same instant
                        tokio::time::sleep(Duration::from_micros(nth * 100)).await;
                        assert_eq!(propose(&queue, None, 1, 100).await, Ok(1));
                    }
                })
            })
            .collect();
        for writer in writers {
            writer.await.unwrap();
        }
        let entries = writer.0.lock().clone();
        assert_eq!(entries.iter().sum::<usize>(), 800);
        assert!(
            entries.len() <= 56,
            "{} entries for 50 rounds: {entries:?}",
            entries.len()
        );
    }

    /// Writers that start while an entry is being written join the others.
    #[tokio::test(start_paused = true)]
    async fn two_groups_of_writers_become_one() {
        let (queue, writer) = start_slow(100);
        let writers: Vec<_> = (0..16u64)
            .map(|nth| {
                let (queue, late) = (queue.clone(), nth >= 12);
                tokio::spawn(async move {
                    // waits: the second group of writers starts later
                    tokio::time::sleep(Duration::from_millis(if late { 50 } else { 0 })).await;
                    for _ in 0..50 {
                        assert_eq!(propose(&queue, None, 1, 100).await, Ok(1));
                        // waits: the writers return one after the other
                        tokio::time::sleep(Duration::from_millis(nth)).await;
                    }
                })
            })
            .collect();
        for writer in writers {
            writer.await.unwrap();
        }
        let entries = writer.0.lock().clone();
        assert!(
            entries.len() <= 54,
            "{} entries for 50 rounds: {entries:?}",
            entries.len()
        );
    }

    /// With 16 expected writers, the entry is sent at once if all arrive. Once `max_wait` has
    /// passed, 12 are enough. With fewer, it is sent only after a timeout.
    #[tokio::test(start_paused = true)]
    async fn entry_waits_for_most_writers_only_if_they_are_slow() {
        for (came, passed_us, entry, waits) in [
            (16, 0, 16, false),
            (12, 4000, 12, false),
            (14, 4000, 14, false),
            (12, 0, 12, true),
            (11, 4000, 11, true),
        ] {
            let (sender, mut queue) = mpsc::channel(QUEUE);
            for _ in 0..came {
                let proposal = Proposal {
                    expected_term: None,
                    commands: Vec::new(),
                    bytes: 1,
                    reply_to: oneshot::channel().0,
                };
                assert!(sender.try_send(proposal).is_ok());
            }
            let mut gathered = Gathered::default();
            gathered.expect(16, Duration::from_micros(4 * 3000));
            tokio::time::advance(Duration::from_micros(passed_us)).await;
            let begun = Instant::now();
            assert!(gathered.fill(&mut queue).await);
            assert_eq!(gathered.take().1.len(), entry);
            assert_eq!(begun.elapsed() > Duration::ZERO, waits, "{came} of 16 came");
            // Proposals that arrived before the wait must not count as a useless wait.
            assert_eq!(gathered.vain > 0, waits, "{came} of 16 came");
        }
    }

    /// If writers return more slowly than the disk writes, the entry waits as long as they keep
    /// arriving, and at most as long as an entry takes.
    #[tokio::test(start_paused = true)]
    async fn entry_waits_while_writers_keep_arriving() {
        let (queue, writer) = start_slow(40);
        let writers: Vec<_> = (0..16u64)
            .map(|nth| {
                let queue = queue.clone();
                tokio::spawn(async move {
                    for _ in 0..50 {
                        // waits: the writers arrive one after the other
                        tokio::time::sleep(Duration::from_millis(nth * 2)).await;
                        assert_eq!(propose(&queue, None, 1, 100).await, Ok(1));
                    }
                })
            })
            .collect();
        for writer in writers {
            writer.await.unwrap();
        }
        // At the end, some writers have finished.
        let carried: usize = writer.0.lock()[..50].iter().sum();
        assert!(
            carried >= 575,
            "{carried} commits in 50 entries: {:?}",
            writer.0.lock()
        );
    }

    /// Two writers pause between commits: useless waits become rarer.
    #[tokio::test(start_paused = true)]
    async fn entry_does_not_wait_for_writers_that_pause() {
        let (_sender, mut queue) = mpsc::channel(QUEUE);
        let mut gathered = Gathered::default();
        let begun = Instant::now();
        for _ in 0..200 {
            let proposal = Proposal {
                expected_term: None,
                commands: Vec::new(),
                bytes: 1,
                reply_to: oneshot::channel().0,
            };
            gathered.proposals.push(proposal);
            assert!(gathered.fill(&mut queue).await);
            gathered.take();
            gathered.expect(2, Duration::from_millis(10));
        }

        let waits = begun.elapsed().as_millis() / 3;
        assert!((5..=8).contains(&waits), "{waits} waits for 200 entries");
    }

    /// If an entry takes long, callers that give up in the meantime are not in the next one.
    #[tokio::test(start_paused = true)]
    async fn abandoned_proposals_are_not_written() {
        let (queue, writer) = start_slow(60_000);
        let first = tokio::spawn({
            let queue = queue.clone();
            async move { propose(&queue, None, 1, 10).await }
        });

        tokio::time::advance(Duration::from_millis(1)).await; // The first entry is on its way.
        let cancelled = tokio::time::timeout(Duration::from_secs(1), propose(&queue, None, 2, 10));
        assert!(
            cancelled.await.is_err(),
            "the first entry is still on its way"
        );
        let begun = Instant::now();
        assert_eq!(propose(&queue, None, 4, 10).await, Ok(4));
        assert_eq!(first.await.unwrap(), Ok(1));
        assert_eq!(*writer.0.lock(), [1, 4]);
        assert!(
            begun.elapsed() < Duration::from_secs(121),
            "{:?}",
            begun.elapsed()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn fast_entries_do_not_wait() {
        for (entry_ms, waits) in [(3, false), (4, true)] {
            let mut gathered = Gathered::default();
            gathered.expect(16, Duration::from_millis(entry_ms));
            assert_eq!(gathered.expected.is_some(), waits);
        }
    }

    /// A single writer never waits: each proposal takes as long as its entry.
    #[tokio::test(start_paused = true)]
    async fn single_writer_does_not_wait() {
        let (queue, _) = start();
        let begun = Instant::now();
        for _ in 0..10 {
            assert_eq!(propose(&queue, None, 3, 100).await, Ok(3));
        }
        assert_eq!(begun.elapsed(), Duration::from_millis(100));
    }

    #[tokio::test(start_paused = true)]
    async fn small_proposal_overtakes_large_ones() {
        let (queue, writer) = start();
        let all = tokio::join!(
            propose(&queue, None, 3000, 10),
            propose(&queue, None, 3100, 10),
            propose(&queue, None, 3200, 10),
            propose(&queue, None, 1, 10),
        );
        assert_eq!(all, (Ok(3000), Ok(3100), Ok(3200), Ok(1)));
        assert_eq!(*writer.0.lock(), [3001, 3100, 3200]);
    }

    #[tokio::test(start_paused = true)]
    async fn incompatible_proposals_get_separate_entries() {
        let (queue, writer) = start();
        let half = MAX_ENTRY_BYTES / 2;
        let all = tokio::join!(
            propose(&queue, None, 1, 10),
            propose(&queue, None, 1, half),
            propose(&queue, None, 2, half),
            propose(&queue, Some(3), 4, 10),
            propose(&queue, Some(0), 8, 10),
        );
        assert!(
            matches!(
                all,
                (
                    Ok(1),
                    Ok(1),
                    Ok(2),
                    Ok(4),
                    Err(ProposeError::Unavailable(_))
                )
            ),
            "{all:?}"
        );
        assert_eq!(*writer.0.lock(), [2, 2, 4, 8]);
    }
}
