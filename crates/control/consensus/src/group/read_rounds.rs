//! Lets concurrent reads share one request for the read index.
//!
//! Before a read, a member finds out up to which entry the log was committed. This takes messages
//! to other members. So it asks only once at a time, in *rounds*. Reads that arrive during a round
//! wait for its end, and then share the next one:
//!
//! ```text
//! read A ──► round 1 ─────────► A has its index
//!     reads B, C ──── wait ────► round 2 ─────────► B and C have theirs
//! ```
//!
//! B and C cannot use the result of round 1. Its index may be older than they are, and then a
//! change that was acknowledged before they began could be missing in their tables.
//!
//! A read waits for at most one other round. So *n* concurrent reads need two rounds instead of
//! *n*. A single read never waits. If a caller gives up, the others are not affected.

use std::sync::Arc;

use platform::sync::Mutex;
use tokio::sync::oneshot;

use crate::error::ReadError;
use crate::raft::running::spawn_uncancellable;

/// The read index, or the reason why it could not be found.
type ReadIndexResult = Result<u64, ReadError>;

/// The largest number of waiting reads. Further ones are refused.
const QUEUE: usize = 65_536;

/// The rounds of one member.
#[derive(Default)]
pub(crate) struct ReadRounds(Mutex<RoundState>);

#[derive(Default)]
struct RoundState {
    is_running: bool,
    /// The reads that use the next round.
    waiting: Vec<oneshot::Sender<ReadIndexResult>>,
}

impl ReadRounds {
    /// Returns the result of a round that began after this call. `request` executes a round. It
    /// may also be called for later reads.
    pub(crate) async fn next<F>(
        self: &Arc<Self>,
        request: impl Fn() -> F + Send + 'static,
    ) -> Result<u64, ReadError>
    where
        F: Future<Output = ReadIndexResult> + Send + 'static,
    {
        let (reader, found) = oneshot::channel();
        let was_running = {
            let mut state = self.0.lock();
            if state.waiting.len() >= QUEUE {
                return Err(ReadError::Unavailable(format!(
                    "{QUEUE} reads are already queued"
                )));
            }
            state.waiting.push(reader);
            std::mem::replace(&mut state.is_running, true)
        };
        if !was_running {
            tokio::spawn(self.clone().run(request));
        }
        found
            .await
            .unwrap_or_else(|_| Err(ReadError::Unavailable("the group is shutting down".into())))
    }

    /// Runs one round after the other until no read waits.
    async fn run<F>(self: Arc<Self>, ask: impl Fn() -> F)
    where
        F: Future<Output = ReadIndexResult> + Send + 'static,
    {
        while let Some(readers) = self.begin() {
            let found = spawn_uncancellable(ask()).await;
            let found = found.unwrap_or_else(|lost| Err(ReadError::Unavailable(lost.to_string())));
            for reader in readers {
                // The caller may have gone.
                reader.send(found.clone()).ok();
            }
        }
    }

    /// Returns the reads that use the round which begins now. Returns `None` if there are none.
    fn begin(&self) -> Option<Vec<oneshot::Sender<ReadIndexResult>>> {
        let mut state = self.0.lock();
        state.waiting.retain(|reader| !reader.is_closed());
        state.is_running = !state.waiting.is_empty();
        state.is_running.then(|| std::mem::take(&mut state.waiting))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::BoxFuture;
    use tokio::sync::mpsc;

    use super::*;

    /// Rounds that end when the test says so.
    struct Rounds {
        rounds: Arc<ReadRounds>,
        begin: mpsc::UnboundedSender<oneshot::Sender<ReadIndexResult>>,
        begun: mpsc::UnboundedReceiver<oneshot::Sender<ReadIndexResult>>,
    }

    impl Rounds {
        fn new() -> Self {
            let (begin, begun) = mpsc::unbounded_channel();
            Self {
                rounds: Arc::default(),
                begin,
                begun,
            }
        }

        /// Starts a read, which waits for its round.
        fn read(&self) -> BoxFuture<'static, ReadIndexResult> {
            let (rounds, begin) = (self.rounds.clone(), self.begin.clone());
            let request = move || {
                let (end, ended) = oneshot::channel();
                begin.send(end).unwrap();
                async move { ended.await.expect("the test ends each round") }
            };
            let mut read = async move { rounds.next(request).await }.boxed();
            assert!((&mut read).now_or_never().is_none());
            read
        }

        /// Waits until a round has begun. It ends when a result is sent.
        async fn begun(&mut self) -> oneshot::Sender<ReadIndexResult> {
            self.begun.recv().await.unwrap()
        }
    }

    #[tokio::test]
    async fn read_uses_no_round_that_began_before_it() {
        let mut rounds = Rounds::new();
        let early = rounds.read();
        let first = rounds.begun().await;
        let late = rounds.read();

        first.send(Ok(1)).unwrap();
        assert_eq!(early.await, Ok(1));
        rounds.begun().await.send(Ok(2)).unwrap();
        assert_eq!(late.await, Ok(2));
    }

    #[tokio::test]
    async fn reads_that_wait_share_a_round() {
        let mut rounds = Rounds::new();
        let early = rounds.read();
        let first = rounds.begun().await;
        let late: Vec<_> = (0..100).map(|_| rounds.read()).collect();

        first.send(Ok(1)).unwrap();
        early.await.unwrap();
        rounds.begun().await.send(Ok(2)).unwrap();
        for read in late {
            assert_eq!(read.await, Ok(2));
        }
        assert!(rounds.begun.try_recv().is_err(), "there was a third round");
    }

    #[tokio::test]
    async fn cancelled_reads_do_not_affect_others() {
        let mut rounds = Rounds::new();
        let cancelled = rounds.read();
        let first = rounds.begun().await;
        drop(cancelled);
        let (waits, cancelled) = (rounds.read(), rounds.read());
        drop(cancelled);

        first.send(Ok(1)).unwrap();
        rounds.begun().await.send(Ok(2)).unwrap();
        assert_eq!(waits.await, Ok(2));
    }

    #[tokio::test]
    async fn all_reads_of_a_failed_round_get_its_error() {
        let mut rounds = Rounds::new();
        let early = rounds.read();
        let first = rounds.begun().await;
        let late = [rounds.read(), rounds.read()];

        // This round panics.
        drop(first);
        assert!(early.await.is_err());
        let no_majority = Err(ReadError::Unavailable("no majority".into()));
        rounds.begun().await.send(no_majority.clone()).unwrap();
        for read in late {
            assert_eq!(read.await, no_majority);
        }

        let next = rounds.read();
        rounds.begun().await.send(Ok(3)).unwrap();
        assert_eq!(next.await, Ok(3));
    }
}
