//! The replicated log on disk, and the adapter for openraft.
//!
//! Raft relies on three rules. Entries and votes reach the disk in the order of the calls. A write
//! is reported as complete only after `fdatasync`. A failed write is never retried. Opening a log
//! first syncs it and drops its cached pages, because an earlier process may have left bytes in the
//! cache that are not on the disk. If Raft relied on such an entry and a power failure removed it,
//! a log id could be used twice.
//!
//! **Group commit.** A write is added to a queue. If no job is running, one is started. It writes
//! everything that waits as one *frame*, with one sync. Writes that arrive during the sync share
//! the next frame. So a single write is synced at once, and 64 concurrent ones need two syncs.
//!
//! | Module | Contents |
//! |---|---|
//! | [`frame`] | the format, and how an incomplete write is distinguished from damage |
//! | [`files`] | writes frames, and prepares files |
//! | [`contents`] | the newest entries in memory, and the file positions of the others |
//! | [`fingerprint`] | checksums with which members compare their logs |
//! | [`store`] | the log in openraft's terms |
//! | [`holds`] | keeps entries that are still needed |
//! | [`salvage`] | reads what is left of a damaged log |

mod contents;
pub(crate) mod files;
pub(crate) mod fingerprint;
pub(crate) mod frame;
pub(crate) mod holds;
pub(crate) mod salvage;
pub(crate) mod store;
#[cfg(test)]
mod suite;
#[cfg(test)]
mod tests;

use std::io;
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use platform::disk::Disk;
use platform::sync::Mutex;
use tokio::time::Instant;

use self::contents::Contents;
use self::files::{Directory, Files, FramePosition, copy_of};
use self::frame::Operation;
use crate::failure::NotAttempted;
use crate::record::{EntryId, LogEntry, StoredVote};
use crate::settings::Settings;

/// Name of the log's directory inside the group's directory.
pub(crate) const DIRECTORY: &str = "log";

/// Called once, when a write is durable or has failed.
pub(crate) type Done = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The range of the log: entries after `purged` up to `last`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bounds {
    pub(crate) purged: Option<EntryId>,
    pub(crate) last: Option<EntryId>,
}

/// Statistics about syncs of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Commits {
    /// Number of writes in the last sync; 0 before the first.
    pub last_batch: u64,
    /// Time since the oldest write that is not durable yet; 0 if there is none.
    pub oldest_waiting: Duration,
}

/// The log of a member. A write is durable when its `done` is called with `Ok`. After a failed
/// write, all later ones fail as well.
pub(crate) struct Log {
    disk: Arc<dyn Disk>,
    cache_bytes: usize,
    state: Mutex<LogState>,
    /// Locked while a job writes. If both locks are needed, this one is locked first.
    files: Mutex<Files>,
    pub(crate) holds: holds::Holds,
    /// The index up to which all members are known to have the log (see `group::retention`).
    pub(crate) replicated: AtomicU64,
    /// When the last vote became durable, and how long its sync took. On a slow disk, a member uses
    /// this to give the running election more time.
    pub(crate) vote_sync: Mutex<Option<(Instant, Duration)>>,
}

#[derive(Default)]
struct LogState {
    contents: Contents,
    /// Operations that no frame contains yet, and their callers.
    waiting: (Vec<Operation>, Vec<Done>),
    /// Whether a job has been started that will write the waiting operations.
    has_job: bool,
    is_closed: bool,
    /// When the oldest operation in the current frame was requested, and the same for the oldest
    /// operation that waits for the next frame.
    since: (Option<Instant>, Option<Instant>),
    last_batch: u64,
    file_bytes: u64,
}

impl LogState {
    /// Returns the operations of the next frame, and their callers. If nothing waits, returns
    /// `None`, and the job must end.
    fn next_frame(&mut self) -> Option<(Vec<Operation>, Vec<Done>)> {
        debug_assert!(
            self.waiting.0.is_empty() || self.since.1.is_some(),
            "a waiting write needs a start time, or a hanging disk goes unnoticed"
        );
        self.since = (self.since.1.take(), None);
        self.has_job = !self.waiting.0.is_empty();
        self.has_job.then(|| std::mem::take(&mut self.waiting))
    }

    /// Records that a frame is durable. Then evicts old entries from memory, because they can now
    /// be read from the files.
    fn note_written(
        &mut self,
        operations: &[Operation],
        place: &FramePosition,
        cache_bytes: usize,
    ) {
        for operation in operations {
            self.contents.note_written(operation, place);
        }
        let waiting = self
            .waiting
            .0
            .iter()
            .filter_map(|operation| match operation {
                Operation::Append(entries) => entries.first().map(|(at, ..)| at.index),
                _ => None,
            });
        let unwritten = waiting.min().unwrap_or(u64::MAX);
        self.contents.shrink(cache_bytes, unwritten);
    }
}

/// Opens the log in `dir/log`, or creates it. Blocks.
pub(crate) fn open(settings: &Settings, disk: &Arc<dyn Disk>) -> io::Result<Arc<Log>> {
    let dir = settings.dir.join(DIRECTORY);
    disk.create_dir_all(&dir)?;
    disk.sync_dir(&settings.dir)?;
    settle(disk.as_ref(), &dir)?;
    crate::migration::old_log::convert(&dir, settings, disk)?;
    Log::open(&dir, settings, disk)
}

/// Syncs the files of `dir` and their names, then drops their cached pages, so that reads return
/// the contents of the disk.
fn settle(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let mut files = Vec::new();
    for name in disk.list(dir)? {
        let path = dir.join(name);
        match disk.open(&path) {
            // Skip directories, such as `lost+found` if the log has a file system of its own.
            Err(error) if error.kind() == io::ErrorKind::IsADirectory => continue,
            file => file?.sync_data()?,
        }
        files.push(path);
    }
    disk.sync_dir(dir)?;
    files.iter().try_for_each(|path| disk.drop_cache(path))
}

impl Log {
    /// Opens the log in `dir`. The caller has synced its files.
    pub(crate) fn open(
        dir: &Path,
        settings: &Settings,
        disk: &Arc<dyn Disk>,
    ) -> io::Result<Arc<Self>> {
        let directory = Directory {
            disk: disk.clone(),
            path: dir.to_path_buf(),
            file_bytes: settings.log_file_bytes as u64,
            reserve_bytes: settings.reserve_bytes,
        };
        let mut state = LogState::default();
        let files = Files::open(directory, |operations, place| {
            for operation in operations {
                let purged = match operation {
                    Operation::Purge(upto, _) => {
                        fingerprint::in_contents(&state.contents, upto.index)
                    }
                    _ => None,
                };
                state.contents.apply(operation)?;
                state.contents.note_written(operation, place);
                state.contents.remember_purged(purged);
            }
            state.contents.shrink(settings.log_cache_bytes, u64::MAX);
            Ok(())
        })?;
        state.contents.check_complete()?;
        state.file_bytes = files.bytes();
        Ok(Arc::new(Self {
            disk: disk.clone(),
            cache_bytes: settings.log_cache_bytes,
            state: Mutex::new(state),
            files: Mutex::new(files),
            holds: Default::default(),
            replicated: AtomicU64::new(0),
            vote_sync: Mutex::default(),
        }))
    }

    /// Returns the range of the log, including writes that are not durable yet.
    pub(crate) fn bounds(&self) -> Bounds {
        let state = self.state.lock();
        Bounds {
            purged: state.contents.purged,
            last: state.contents.last,
        }
    }

    /// Returns the index of the first entry that was not purged.
    pub(crate) fn first_index(&self) -> u64 {
        self.bounds().purged.map_or(0, |purged| purged.index + 1)
    }

    /// Returns the last vote that was saved.
    pub(crate) fn vote(&self) -> Option<StoredVote> {
        self.state.lock().contents.vote
    }

    /// Saves a vote.
    pub(crate) fn save_vote(self: &Arc<Self>, vote: StoredVote, done: Done) {
        self.write(done, |_| Operation::Vote(vote));
    }

    /// Appends entries. They can be read as soon as this returns.
    pub(crate) fn append(self: &Arc<Self>, entries: Vec<LogEntry>, done: Done) {
        self.write(done, |_| Operation::append(entries));
    }

    /// Removes the entries after `last`; all of them for `None`.
    pub(crate) fn truncate_after(self: &Arc<Self>, last: Option<EntryId>, done: Done) {
        self.write(done, |_| Operation::TruncateAfter(last));
    }

    /// Removes the entries up to and including `upto`.
    pub(crate) fn purge(self: &Arc<Self>, upto: EntryId, done: Done) {
        let purged = self.fingerprint_at(upto.index);
        self.write(done, |contents| Operation::Purge(upto, contents.vote));
        self.state.lock().contents.remember_purged(purged);
    }

    /// Applies an operation to the entries in memory, and adds it to the next frame.
    fn write(self: &Arc<Self>, done: Done, operation: impl FnOnce(&Contents) -> Operation) {
        let had_job = {
            let mut state = self.state.lock();
            let operation = operation(&state.contents);
            let applied = if state.is_closed {
                Err(closed())
            } else {
                state.contents.apply(&operation)
            };
            if let Err(error) = applied.and_then(|()| state.contents.check_complete()) {
                drop(state);
                return done(Err(error));
            }
            state.waiting.0.push(operation);
            state.waiting.1.push(done);
            state.since.1.get_or_insert_with(Instant::now);
            std::mem::replace(&mut state.has_job, true)
        };
        if !had_job {
            let log = self.clone();
            self.disk.spawn(Box::new(move || log.write_waiting()));
        }
    }

    /// Writes everything that waits, one frame after the other.
    fn write_waiting(&self) {
        let mut files = self.files.lock();
        loop {
            let next = self.state.lock().next_frame();
            let Some((operations, callers)) = next else {
                return;
            };

            let written = files.write(&operations);
            {
                let mut state = self.state.lock();
                state.last_batch = callers.len() as u64;
                state.file_bytes = files.bytes();
                if let Ok(place) = &written {
                    state.note_written(&operations, place, self.cache_bytes);
                }
            }
            for done in callers {
                done(written.as_ref().map(|_| ()).map_err(copy_of));
            }

            // Files are removed only now, because the purge had to be durable first.
            let purge = |operation: &Operation| match operation {
                Operation::Purge(upto, _) => Some(*upto),
                _ => None,
            };
            let purged = operations.iter().filter_map(purge).max();
            if written.is_ok()
                && purged.is_some()
                && let Err(error) = files.remove_purged(purged)
            {
                tracing::warn!(%error, "failed to remove old log files, will retry");
            }
            files.prepare_next();
        }
    }

    /// Returns entries with `from` ≤ index < `to`, in order. Stops when they exceed `bytes`, but
    /// returns at least one.
    pub(crate) fn read(&self, from: u64, to: u64, bytes: usize) -> io::Result<Vec<LogEntry>> {
        let found = {
            let state = self.state.lock();
            if state.is_closed {
                return Err(closed());
            }
            state.contents.find(from, to, bytes)?
        };
        found.read()
    }

    /// Returns statistics about syncs.
    pub(crate) fn commits(&self) -> Commits {
        let state = self.state.lock();
        let oldest = state.since.0.or(state.since.1);
        Commits {
            last_batch: state.last_batch,
            oldest_waiting: oldest.map_or(Duration::ZERO, |since| since.elapsed()),
        }
    }

    /// Returns the size of the log in bytes, without the zeros that were written in advance for
    /// future frames.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.state.lock().file_bytes
    }

    /// Waits for the write in progress, and closes the files. All later calls fail.
    pub(crate) fn close(&self) {
        self.state.lock().is_closed = true;
        self.files.lock().close(closed());
        self.state.lock().contents = Contents::default();
    }
}

#[cfg(test)]
impl Log {
    /// Keeps writes waiting until [`Log::resume`], as a slow disk does.
    pub(crate) fn pause(&self) {
        self.state.lock().has_job = true;
    }

    /// Writes what has waited since [`Log::pause`].
    pub(crate) fn resume(&self) {
        self.write_waiting();
    }
}

/// Returns the error of calls after [`Log::close`].
pub(crate) fn closed() -> io::Error {
    io::Error::other(NotAttempted::LogClosed)
}

/// Starts a write, and blocks until it is durable.
pub(crate) fn durably(write: impl FnOnce(Done)) -> io::Result<()> {
    let (tell, told) = mpsc::channel();
    write(Box::new(move |result| drop(tell.send(result))));
    told.recv().unwrap_or_else(|_| Err(closed()))
}
