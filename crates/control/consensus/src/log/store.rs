//! The log in openraft's terms.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::vec::IntoIter;

use futures_util::Stream;
use futures_util::stream;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::type_config::alias::LogIdOf;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Done, Log, closed};
use crate::failure::Failure;
use crate::record::{EntryId, LogEntry, StoredVote};
use crate::types::{Entry, TypeConfig, Vote};

/// Payload of the entries that are read at once when a long range is streamed.
const READ_BYTES: usize = 8 << 20;

/// The handle that openraft uses.
#[derive(Clone)]
pub(crate) struct LogStore {
    log: Arc<Log>,
    failure: Failure,
}

impl LogStore {
    pub(crate) fn new(log: Arc<Log>, failure: Failure) -> Self {
        Self { log, failure }
    }

    /// Starts a write and waits until it is durable.
    async fn durable(&self, doing: &str, start: impl FnOnce(&Arc<Log>, Done)) -> io::Result<()> {
        let (tell, told) = oneshot::channel();
        let done: Done = Box::new(move |result| drop(tell.send(result)));
        let result = match self.failure.check() {
            Ok(()) => {
                start(&self.log, done);
                told.await.unwrap_or_else(|_| Err(closed()))
            }
            Err(error) => Err(error),
        };
        self.failure.noting_write(doing, result)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        let (from, to) = span(&range);
        let read = self
            .log
            .read(from, to, usize::MAX)
            .and_then(|found| found.into_iter().map(LogEntry::into_raft).collect());
        self.failure.noting("reading the log", read)
    }

    /// Returns the entries for one request to a follower. Their size is limited.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let read = self.log.read(start, end, READ_BYTES);
        let read = read.and_then(|found| found.into_iter().map(LogEntry::into_raft).collect());
        self.failure.noting("reading the log", read)
    }

    /// Reads the entries in steps. That bounds each read, but not the memory: openraft may collect
    /// the whole stream.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + Send
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        let (from, to) = span(&range);
        let state = (self.clone(), from, to, Vec::new().into_iter());
        stream::unfold(
            state,
            |(log, from, to, mut ready): (LogStore, u64, u64, IntoIter<LogEntry>)| async move {
                if ready.len() == 0 && from < to {
                    match log
                        .failure
                        .noting("reading the log", log.log.read(from, to, READ_BYTES))
                    {
                        Ok(found) => ready = found.into_iter(),
                        Err(error) => return Some((Err(error), (log, to, to, ready))),
                    }
                }
                let entry = ready.next()?;
                Some((entry.into_raft(), (log, from + 1, to, ready)))
            },
        )
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.log.vote().map(StoredVote::to_raft))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let bounds = self.log.bounds();
        Ok(LogState {
            last_purged_log_id: bounds.purged.map(EntryId::to_raft),
            last_log_id: bounds.last.map(EntryId::to_raft),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = StoredVote::of(vote);
        let begun = Instant::now();
        self.durable("saving the vote", |log, done| log.save_vote(vote, done))
            .await?;
        *self.log.vote_sync.lock() = Some((Instant::now(), begun.elapsed()));
        Ok(())
    }

    // The committed index is not saved. After a restart, the leader commits an entry of its own
    // term, which commits all earlier ones; `Group::open` waits for that. Saving the index would
    // cost a write for each commit.

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        self.failure.check()?;
        let failure = self.failure.clone();
        let done = move |result| {
            callback.io_completed(failure.noting_write("appending to the log", result))
        };
        self.log.append(
            entries.into_iter().map(LogEntry::of).collect(),
            Box::new(done),
        );
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<TypeConfig>>) -> io::Result<()> {
        let last = last.as_ref().map(EntryId::of);
        self.durable("truncating the log", |log, done| {
            log.truncate_after(last, done)
        })
        .await
    }

    async fn purge(&mut self, upto: LogIdOf<TypeConfig>) -> io::Result<()> {
        let upto = EntryId::of(&upto);
        self.durable("purging the log", |log, done| log.purge(upto, done))
            .await
    }
}

/// Converts `range` to a start and an exclusive end.
fn span(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(&from) => from,
        Bound::Excluded(&before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(&last) => last.saturating_add(1),
        Bound::Excluded(&to) => to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}
