//! The tables: one redb file, and the changes since its last checkpoint in memory.
//!
//! The log makes a commit durable, so the tables on disk may lag behind. Entries are applied to a
//! write [`buffer`] in memory, whose rows take precedence over those in the file (see [`layers`]).
//! A **checkpoint** writes the buffer and its log position to the file in one transaction. After a
//! crash, redb returns to the last checkpoint, and the log contains the rest.
//!
//! A checkpoint writes all changed pages and syncs twice. The second sync is needed for
//! `set_quick_repair`, which lets redb start without reading the whole file. During a checkpoint,
//! entries are applied to a new buffer. Applies wait for the disk only if the new buffer fills up
//! too, which `raft::throttle` tries to prevent.
//!
//! [`checksums`] protects the file against damage.

mod backend;
mod buffer;
pub(crate) mod change_log;
mod checksums;
pub(crate) mod copy;
mod file;
mod journal;
pub(crate) mod key_filter;
mod layers;
pub(crate) mod marks;
pub(crate) mod offline;
pub(crate) mod peek;
mod position;
pub(crate) mod preload;
pub(crate) mod replayed;
mod rows;
pub(crate) mod spare;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use meta::placements::Placements;
use meta::{Table, TablesMut};
use platform::disk::Disk;
use platform::sync::{Mutex, watch};
use redb::{Database, WriteTransaction};

use crate::failure::Failure;
use crate::progress::{CountingTables, Progress};
use crate::record::{Applied, EntryId, Kind, LogEntry, Members, Voters, damaged, decode};
use buffer::{Buffer, Change};
use change_log::ChangeLog;
use copy::CompactCopy;
pub use file::RESTORING;
pub(crate) use file::Written;
use file::create;
pub(crate) use file::{
    FILE, NEW_FILE, OLD_FILES_PREFIX, check_level, empty, inspect, make_durable, open,
    read_applied, read_rows, rename, seal,
};
use layers::Layers;
pub use layers::Snapshot;
use marks::Marks;
pub(crate) use position::{APPLIED_KEY, RAFT};
pub(crate) use rows::{Definition, Writer};
use rows::{Retired, SavedRows};

/// Limits for the size of a write buffer, which is otherwise a quarter of the cache. The upper
/// limit is enough for 50,000 small objects.
const BUFFER_BYTES: (usize, usize) = (1 << 20, 64 << 20);

/// Complete and durable tables under a temporary name, with which [`Store::install`] can replace
/// the current tables.
#[must_use]
pub(crate) struct Ready {
    pub(crate) path: PathBuf,
    pub(crate) applied: Applied,
}

/// The tables and their log position.
pub(crate) struct Store {
    state: Mutex<State>,
    /// Held during a checkpoint, and while the file is replaced. `None` once closed.
    file: Mutex<Option<File>>,
    /// Held while the current rows are copied, changed and published again, so that no update is
    /// lost. If both locks are needed, `file` is locked first.
    writing: Mutex<()>,
    /// The size of a full write buffer.
    pub(crate) buffer_bytes: usize,
    applied: watch::Sender<u64>,
    was_verified: bool,
    /// Chooses the log entries after which the members compare their tables.
    pub(crate) marks: Marks,
    /// Counts the rows that were read ahead, applied, or saved by a checkpoint, to tell a slow disk
    /// from one that hangs. Lookups do not count.
    pub(crate) progress: Progress,
    /// The optional JSON file that receives every applied entry.
    change_log: Option<ChangeLog>,
    failure: Failure,
}

/// An open file.
struct File {
    database: Database,
    /// When the file is replaced, its database moves into this slot. The snapshots share the slot,
    /// so the old database stays open until the last of them is dropped.
    retired: Arc<Retired>,
    /// The copy that a running compaction fills.
    copy: Option<CompactCopy>,
}

impl File {
    fn new(database: Database) -> Self {
        Self {
            database,
            retired: Arc::default(),
            copy: None,
        }
    }

    fn rows(&self) -> io::Result<SavedRows> {
        SavedRows::read(&self.database, self.retired.clone())
    }
}

/// The current rows, and the log positions in memory and on disk.
struct State {
    /// `None` once closed.
    rows: Option<Snapshot>,
    applied: Applied,
    checkpointed: Applied,
    unsaved: Option<Unsaved>,
    /// The largest number of rows at any checkpoint since the file was opened.
    peak_rows: u64,
}

impl State {
    fn of(saved: SavedRows) -> Self {
        Self {
            applied: saved.applied.clone(),
            checkpointed: saved.applied.clone(),
            rows: Some(Snapshot::of(saved)),
            unsaved: None,
            peak_rows: 0,
        }
    }
}

/// The entries that were applied since the last checkpoint began.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Unsaved {
    /// Their payload in the log.
    pub bytes: u64,
    /// Whether any of the entries has a command that is not [routine](meta::Command::is_routine).
    /// Routine commands are those that even an idle store writes.
    pub has_changes: bool,
    /// Whether their rows fill half of the write buffer.
    pub is_half_full: bool,
}

impl Store {
    /// Opens the tables in `dir`, or creates them. Blocks.
    pub(crate) fn open(
        dir: &Path,
        change_log: Option<&Path>,
        cache_bytes: usize,
        disk: &dyn Disk,
        failure: Failure,
    ) -> io::Result<Self> {
        let path = dir.join(FILE);
        let names = disk.list(dir)?;
        for unfinished in names.iter().filter(|name| name.starts_with(NEW_FILE)) {
            disk.remove(&dir.join(unfinished))?;
        }
        if names.iter().all(|name| name != FILE) {
            create(dir, &path, disk, &failure)?;
        }
        disk.sync_dir(dir)?;
        let opened = open(&path, cache_bytes, disk, &failure);
        let (database, was_verified) = opened.inspect_err(|error| {
            if error.kind() == io::ErrorKind::InvalidData {
                failure.note_damage(&error.to_string());
            }
        })?;
        let applied = read_applied(&database)?;
        check_level(&database)?;
        let open_change_log = |path| {
            ChangeLog::open(
                path,
                applied.last.map(|last| last.index),
                disk,
                failure.clone(),
            )
        };

        let file = File::new(database);
        Ok(Self {
            change_log: change_log.map(open_change_log).transpose()?,
            applied: watch::Sender::new(applied.index()),
            state: Mutex::new(State::of(file.rows()?)),
            file: Mutex::new(Some(file)),
            buffer_bytes: (cache_bytes / 4).clamp(BUFFER_BYTES.0, BUFFER_BYTES.1),
            writing: Mutex::new(()),
            was_verified,
            marks: Marks::default(),
            progress: Progress::default(),
            failure,
        })
    }

    /// Applies `entries`, and returns their replies when readers can see the changes.
    pub(crate) fn apply(&self, entries: &[LogEntry]) -> io::Result<Vec<Vec<meta::Reply>>> {
        self.apply_placed(entries, Placements::default())
    }

    /// Like [`Self::apply`], but the disks on which new chunks belong were computed in advance from
    /// the current rows.
    pub(crate) fn apply_placed(
        &self,
        entries: &[LogEntry],
        mut placements: Placements,
    ) -> io::Result<Vec<Vec<meta::Reply>>> {
        self.failure.check()?;
        let mut replies = Vec::with_capacity(entries.len());
        while replies.len() < entries.len() {
            if self.is_full(&self.snapshot()?.0) {
                // The write buffer is full. Waiting for a checkpoint slows the writers down to the
                // speed of the disk.
                self.checkpoint()?;
            }
            let applied = self.apply_until_full(&entries[replies.len()..], &mut placements);
            replies.extend(self.failure.noting("applying entries", applied)?);
        }
        Ok(replies)
    }

    fn is_full(&self, rows: &Layers) -> bool {
        rows.active.bytes() >= self.buffer_bytes
    }

    fn apply_until_full(
        &self,
        entries: &[LogEntry],
        placements: &mut Placements,
    ) -> io::Result<Vec<Vec<meta::Reply>>> {
        let _writing = self.writing.lock();
        let mut rows = self.layers()?;
        let mut applied = rows.applied.clone();
        let mut unsaved = self.unsaved().unwrap_or_default();
        let mut replies = Vec::new();
        while !self.is_full(&rows)
            && let Some(entry) = entries.get(replies.len())
        {
            let mut counting = CountingTables {
                tables: &mut rows,
                progress: &self.progress,
            };
            let (entry_replies, batch) = step(&mut counting, entry, &mut applied, placements)?;
            replies.push(entry_replies);
            if batch
                .as_ref()
                .is_some_and(|batch| self.marks.is_mark(batch.ticks_ms, &rows))
            {
                rows.applied = applied.clone();
                self.marks.offer(Snapshot(Arc::new(rows.clone())));
            }
            unsaved.bytes += entry.body.len() as u64;
            unsaved.has_changes |=
                !batch.is_some_and(|batch| batch.commands.iter().all(meta::Command::is_routine));
        }
        if let Some(change_log) = &self.change_log {
            change_log.append(&entries[..replies.len()])?;
        }

        let index = applied.index();
        rows.applied = applied;
        unsaved.is_half_full = rows.active.bytes() >= self.buffer_bytes / 2;
        self.publish(rows, Some(unsaved));
        self.applied.send_replace(index);
        Ok(replies)
    }

    /// Returns a copy of the current rows to change. The caller must hold `writing`.
    fn layers(&self) -> io::Result<Layers> {
        Ok(Layers::clone(&self.snapshot()?.0))
    }

    fn publish(&self, rows: Layers, unsaved: Option<Unsaved>) {
        let mut state = self.state.lock();
        state.applied.clone_from(&rows.applied);
        state.unsaved = unsaved;
        let replaced = state.rows.replace(Snapshot(Arc::new(rows)));
        // Release the lock first, so that readers do not wait while the old rows are freed.
        drop(state);
        drop(replaced);
    }

    /// Makes all applied entries durable. Returns the log position on disk.
    pub(crate) fn checkpoint(&self) -> io::Result<Applied> {
        let mut file = self.file.lock();
        // Never retry after a failed checkpoint. The failed attempt has set a write buffer aside
        // (frozen it), and a retry would replace that buffer and lose its changes.
        self.failure.check()?;
        let saved = file.as_mut().ok_or_else(closed).and_then(|file| {
            let rows = self.freeze()?;
            if let Some(copy) = &mut file.copy {
                copy.follow(&rows, &self.progress);
            }
            self.save(file, &rows)
        });
        self.failure.noting("checkpointing the tables", saved)
    }

    /// Sets the active write buffer aside for a checkpoint (*freezes* it), and begins a new one.
    /// Returns the rows of this moment.
    fn freeze(&self) -> io::Result<Layers> {
        let _writing = self.writing.lock();
        let mut rows = self.layers()?;
        debug_assert!(
            rows.frozen.bytes() == 0,
            "the last checkpoint has not saved its buffer"
        );
        rows.frozen = std::mem::replace(&mut rows.active, Buffer::empty());
        self.publish(rows.clone(), None);
        Ok(rows)
    }

    /// Writes the frozen buffer of `rows` durably to the file. Then drops that buffer, because
    /// readers now find its rows in the file.
    fn save(&self, file: &File, rows: &Layers) -> io::Result<Applied> {
        if let Some(change_log) = &self.change_log {
            change_log.sync()?;
        }
        write_changes(
            &file.database,
            rows.frozen.changes(),
            &rows.applied,
            &self.progress,
        )?;

        let count = meta::passes::row_count(rows).map_err(io::Error::other)?;
        let saved = Arc::new(file.rows()?);
        let _writing = self.writing.lock();
        let present = Layers {
            saved,
            frozen: Buffer::empty(),
            ..self.layers()?
        };
        self.publish(present, self.unsaved());
        let mut state = self.state.lock();
        state.checkpointed = rows.applied.clone();
        state.peak_rows = state.peak_rows.max(count);
        Ok(rows.applied.clone())
    }

    /// Replaces the tables by received ones. After a crash, either the old or the new ones exist.
    ///
    /// Fails without any change if the received tables are older. Snapshots of the old tables can
    /// still be read. `dir` and `disk` must be the same as in [`Store::open`].
    pub(crate) fn install(
        &self,
        ready: &Ready,
        dir: &Path,
        cache_bytes: usize,
        disk: &dyn Disk,
    ) -> io::Result<()> {
        let mut file = self.file.lock();
        self.failure.check()?;
        // Fail after a shutdown, because the directory may belong to another process by then.
        let file = file.as_mut().ok_or_else(closed)?;
        let _writing = self.writing.lock();
        let (found, reached) = (ready.applied.index(), self.state.lock().applied.index());
        if found < reached {
            return Err(damaged(format!(
                "a snapshot of entry {found} for tables that have reached entry {reached}"
            )));
        }
        let result = self.exchange(file, ready, dir, cache_bytes, disk);
        self.failure.noting("installing a snapshot", result)
    }

    /// Renames the `ready` tables over the current file, and switches to them. An error after the
    /// rename stops the group.
    fn exchange(
        &self,
        file: &mut File,
        ready: &Ready,
        dir: &Path,
        cache_bytes: usize,
        disk: &dyn Disk,
    ) -> io::Result<()> {
        let reopen = |path: &Path| open(path, cache_bytes, disk, &self.failure);
        self.rename_over(file, &ready.path, dir, disk, reopen)?;
        let state = State::of(file.rows()?);
        let _replaced = std::mem::replace(&mut *self.state.lock(), state);

        self.applied.send_replace(ready.applied.index());
        Ok(())
    }

    /// Renames the tables at `from` over `file`, and opens them with `reopen`. Returns the old
    /// database. Readers use it until the caller publishes other rows.
    fn rename_over(
        &self,
        file: &mut File,
        from: &Path,
        dir: &Path,
        disk: &dyn Disk,
        reopen: impl FnOnce(&Path) -> io::Result<(Database, bool)>,
    ) -> io::Result<Arc<Retired>> {
        let path = dir.join(FILE);
        let names = disk.open_dir(dir)?;
        rename(disk, from, &path)?;
        self.failure
            .noting_sync("syncing the directory of the tables", names.sync())?;
        let (database, _) = reopen(&path)?;
        let old = std::mem::replace(file, File::new(database));
        *old.retired.lock() = Some(old.database);
        Ok(old.retired)
    }

    /// Returns the largest number of rows at any checkpoint since the file was opened.
    pub(crate) fn peak_rows(&self) -> u64 {
        self.state.lock().peak_rows
    }

    /// Returns the free bytes of the write buffer if there is a *backlog*: the next checkpoint is
    /// due because the buffer is half full, but the previous one is still running.
    pub(crate) fn room_in_backlog(&self) -> Option<usize> {
        let state = self.state.lock();
        let rows = &state.rows.as_ref()?.0;
        let used = rows.active.bytes();
        let has_backlog = rows.frozen.bytes() > 0 && used >= self.buffer_bytes / 2;
        has_backlog.then_some(self.buffer_bytes.saturating_sub(used))
    }

    /// Returns a snapshot of the current tables.
    pub(crate) fn snapshot(&self) -> io::Result<Snapshot> {
        self.state.lock().rows.clone().ok_or_else(closed)
    }

    /// Returns `true` if the whole file was read when it was opened, because its checksums were not
    /// up to date.
    pub(crate) fn was_verified(&self) -> bool {
        self.was_verified
    }

    /// Returns the log position of the tables.
    pub(crate) fn applied(&self) -> Applied {
        self.state.lock().applied.clone()
    }

    /// Returns the last applied entry.
    pub(crate) fn last_applied(&self) -> Option<EntryId> {
        self.state.lock().applied.last
    }

    /// Returns the voters after the last applied entry, as the member `me` sees them.
    pub(crate) fn voters(&self, me: u64) -> Voters {
        self.state.lock().applied.members.voters(me)
    }

    /// Returns the last applied entry, unless this is the only member.
    pub(crate) fn last_shared(&self) -> Option<EntryId> {
        let applied = &self.state.lock().applied;
        applied.last.filter(|_| applied.members.count() > 1)
    }

    /// Returns the smallest log position that the tables can have after a crash.
    pub(crate) fn checkpointed(&self) -> Applied {
        self.state.lock().checkpointed.clone()
    }

    /// Returns the applied index as a channel.
    pub(crate) fn watch(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Returns the last entry in the change log, if there is one.
    pub(crate) fn change_log_index(&self) -> Option<u64> {
        self.change_log.as_ref().map(ChangeLog::last)
    }

    /// Returns what the next checkpoint would save; `None` if nothing was applied.
    pub(crate) fn unsaved(&self) -> Option<Unsaved> {
        self.state.lock().unsaved
    }

    /// Closes the file without a checkpoint. All later calls fail, and so do reads of existing
    /// snapshots that need the file.
    pub(crate) fn close(&self) {
        let mut file = self.file.lock();
        let _writing = self.writing.lock();
        self.marks.forget();
        self.state.lock().rows = None;
        *file = None;
    }
}

fn closed() -> io::Error {
    io::Error::other("the tables are closed")
}

/// Writes changes durably, in one transaction.
fn write_changes<'a>(
    database: &Database,
    changes: impl Iterator<Item = (Table, Change<'a>)>,
    applied: &Applied,
    progress: &Progress,
) -> io::Result<()> {
    let transaction = database.begin_write().map_err(io::Error::other)?;
    let mut writer = Writer::new(&transaction);
    for (table, (key, value)) in changes {
        let written = match value {
            Some(value) => writer.put(table, key, value),
            None => writer.delete(table, key),
        };
        written.map_err(io::Error::other)?;
        progress.step();
    }
    drop(writer);
    commit(transaction, applied)
}

/// Applies one entry. Returns its replies, and its commands if it has any.
fn step(
    rows: &mut dyn TablesMut,
    entry: &LogEntry,
    applied: &mut Applied,
    placements: &mut Placements,
) -> io::Result<(Vec<meta::Reply>, Option<meta::Batch>)> {
    let (mut replies, mut commands) = (Vec::new(), None);
    match entry.kind {
        Kind::Blank => {}
        Kind::Commands => {
            let batch = meta::Batch::decode(&entry.body)
                .map_err(|error| crate::record::damaged(error.to_string()))?;
            replies = meta::apply_placed(rows, (entry.at.term, entry.at.index), &batch, placements)
                .map_err(io::Error::other)?;
            commands = Some(batch);
        }
        Kind::Members => applied.set_members(decode::<Members>(&entry.body)?, entry.at),
    }

    applied.last = Some(entry.at);
    Ok((replies, commands))
}

/// Commits durably, together with the log position of the rows.
pub(crate) fn commit(mut transaction: WriteTransaction, applied: &Applied) -> io::Result<()> {
    position::write(&transaction, applied)?;
    transaction.set_quick_repair(true);
    transaction.commit().map_err(io::Error::other)
}

#[cfg(test)]
mod damage;

#[cfg(test)]
mod tests;
