//! The tables on disk: one redb file.
//!
//! A commit is durable because of the log, so the tables may be older on disk. Entries are applied
//! in redb transactions with `Durability::None`: readers see them at once, but they are not synced.
//! A **checkpoint** is a transaction with `Durability::Immediate`, which makes all of them durable.
//! Every transaction also writes the row with its log position. So after a crash, redb returns to
//! the last checkpoint, and the log contains the rest.
//!
//! A checkpoint writes all changed pages and syncs twice. The second sync is needed for
//! `set_quick_repair`, which lets redb start without reading the whole file. Redb has one writer,
//! so applies wait for a checkpoint; readers do not. Checkpoints are made every 32 MiB of log or 2
//! s. So they cost little, and a restart has few entries to apply.
//!
//! [`checksums`] protects the file against damage.

pub(crate) mod audit_log;
mod backend;
mod checksums;
mod file;
pub(crate) mod marks;
pub(crate) mod peek;
mod rows;
pub(crate) mod spare;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use api::disk::Disk;
use domain::codec;
use parking_lot::{Mutex, RwLock};
use redb::{Database, Durability, ReadableDatabase, ReadableTable, WriteTransaction};
use tokio::sync::watch;

use crate::failure::Failure;
use crate::record::{Applied, EntryId, Kind, LogEntry, Members, damaged, decode};
use audit_log::AuditLog;
use file::create;
pub(crate) use file::{
    FILE, NEW_FILE, check_level, empty, inspect, make_durable, open, read_applied, read_rows,
    rename, seal,
};
use marks::Marks;
use rows::Retired;
pub use rows::Snapshot;
pub(crate) use rows::{Definition, Writer};

/// The log position of the tables: one row, at [`APPLIED_KEY`].
pub(crate) const RAFT: Definition<'static> = Definition::new("raft");
pub(crate) const APPLIED_KEY: &[u8] = b"applied";

/// Complete and durable tables with a temporary name. [`Store::install`] uses them.
#[must_use]
pub(crate) struct Ready {
    pub(crate) path: PathBuf,
    pub(crate) applied: Applied,
}

/// The tables and their log position.
pub(crate) struct Store {
    /// The present tables, if they were read since the last write.
    recent: Mutex<Option<Snapshot>>,
    /// `None` once closed.
    file: RwLock<Option<File>>,
    /// Held during a transaction and while the file is replaced, so that `state` always describes
    /// the present file.
    writing: Mutex<()>,
    state: Mutex<Positions>,
    /// Log payload applied since the last checkpoint, in bytes.
    dirty_bytes: AtomicU64,
    /// `true` if anything was applied since the last checkpoint.
    dirty: AtomicBool,
    /// Whether one of these entries was more than [routine](meta::Command::is_routine).
    has_changes: AtomicBool,
    applied: watch::Sender<u64>,
    was_verified: bool,
    /// The moments at which members compare their tables.
    pub(crate) marks: Marks,
    /// Receives every applied entry.
    audit_log: Option<AuditLog>,
    failure: Failure,
}

/// An open file.
#[derive(Clone)]
struct File {
    database: Arc<Database>,
    /// Also held by snapshots.
    retired: Arc<Retired>,
}

impl File {
    fn new(database: Database) -> Self {
        Self {
            database: Arc::new(database),
            retired: Arc::default(),
        }
    }
}

/// The log positions of the rows in memory and on disk.
struct Positions {
    applied: Applied,
    checkpointed: Applied,
}

impl Store {
    /// Opens the tables in `dir`, or creates them. Blocks.
    pub(crate) fn open(
        dir: &Path,
        audit_log: Option<&Path>,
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
        let open_audit = |path| {
            AuditLog::open(
                path,
                applied.last.map(|last| last.index),
                disk,
                failure.clone(),
            )
        };

        Ok(Self {
            recent: Mutex::default(),
            audit_log: audit_log.map(open_audit).transpose()?,
            dirty_bytes: AtomicU64::new(0),
            dirty: AtomicBool::new(false),
            has_changes: AtomicBool::new(false),
            applied: watch::Sender::new(applied.index()),
            state: Mutex::new(Positions {
                checkpointed: applied.clone(),
                applied,
            }),
            file: RwLock::new(Some(File::new(database))),
            writing: Mutex::new(()),
            was_verified,
            marks: Marks::default(),
            failure,
        })
    }

    /// Applies `entries` in one transaction, or in two if one of them is a mark. Returns the
    /// replies when readers can see the changes.
    pub(crate) fn apply(&self, entries: &[LogEntry]) -> io::Result<Vec<Vec<meta::Reply>>> {
        let mut replies = self.apply_until_mark(entries)?;
        while replies.len() < entries.len() {
            replies.extend(self.apply_until_mark(&entries[replies.len()..])?);
        }
        Ok(replies)
    }

    fn apply_until_mark(&self, entries: &[LogEntry]) -> io::Result<Vec<Vec<meta::Reply>>> {
        self.failure.check()?;
        let _writing = self.writing.lock();
        let result = self.apply_in_transaction(entries);
        let (applied, replies, is_mark) = self.failure.noting("applying entries", result)?;
        let entries = &entries[..replies.len()];
        if let Some(audit_log) = &self.audit_log {
            self.failure
                .noting("writing the audit log", audit_log.append(entries))?;
        }

        self.dirty_bytes.fetch_add(
            entries.iter().map(|entry| entry.body.len() as u64).sum(),
            Ordering::Relaxed,
        );
        self.dirty.store(true, Ordering::Release);
        let index = applied.index();
        self.state.lock().applied = applied;
        self.applied.send_replace(index);
        if is_mark {
            self.marks.offer(self.lasting_snapshot_locked()?);
        }
        Ok(replies)
    }

    /// Also returns whether the last applied entry is a mark.
    fn apply_in_transaction(
        &self,
        entries: &[LogEntry],
    ) -> io::Result<(Applied, Vec<Vec<meta::Reply>>, bool)> {
        let database = self.database()?;
        let mut applied = self.state.lock().applied.clone();
        let mut transaction = database.begin_write().map_err(io::Error::other)?;
        transaction
            .set_durability(Durability::None)
            .map_err(io::Error::other)?;
        let (mut replies, mut is_mark) = (Vec::new(), false);
        while !is_mark && let Some(entry) = entries.get(replies.len()) {
            let (answered, batch) = step(&transaction, entry, &mut applied)?;
            replies.push(answered);
            is_mark = batch
                .as_ref()
                .is_some_and(|it| self.marks.is_mark(it.ticks_ms));
            if !batch.is_some_and(|it| it.commands.iter().all(meta::Command::is_routine)) {
                self.has_changes.store(true, Ordering::Relaxed);
            }
        }
        write_applied(&transaction, &applied)?;
        transaction.commit().map_err(io::Error::other)?;
        self.forget_snapshot();
        Ok((applied, replies, is_mark))
    }

    /// Makes all applied entries durable. Returns the log position on disk.
    pub(crate) fn checkpoint(&self) -> io::Result<Applied> {
        self.failure.check()?;
        let _writing = self.writing.lock();
        self.checkpoint_locked()
    }

    /// Returns a snapshot for a reader that needs all rows. Blocks.
    ///
    /// While a snapshot between two checkpoints is open, redb reuses no page of any later
    /// transaction, and the file grows by some hundred KiB with each. One of a checkpoint only
    /// keeps the pages of later checkpoints.
    pub(crate) fn lasting_snapshot(&self) -> io::Result<Snapshot> {
        let _writing = self.writing.lock();
        self.lasting_snapshot_locked()
    }

    fn lasting_snapshot_locked(&self) -> io::Result<Snapshot> {
        if self.unsaved_bytes().is_some() {
            self.failure.check()?;
            self.checkpoint_locked()?;
        }
        self.snapshot()
    }

    fn checkpoint_locked(&self) -> io::Result<Applied> {
        if let Some(audit_log) = &self.audit_log {
            audit_log.sync()?;
        }
        let result = self.durable_commit();
        self.failure.noting("checkpointing the tables", result)
    }

    fn durable_commit(&self) -> io::Result<Applied> {
        let database = self.database()?;
        let mut transaction = database.begin_write().map_err(io::Error::other)?;
        // No apply can commit before this transaction ends, so the log position that is read here
        // becomes durable.
        self.dirty.store(false, Ordering::Release);
        self.has_changes.store(false, Ordering::Relaxed);
        self.dirty_bytes.store(0, Ordering::Relaxed);
        let applied = applied_row(&transaction)?;
        transaction
            .set_durability(Durability::Immediate)
            .map_err(io::Error::other)?;
        transaction.set_quick_repair(true);
        transaction.commit().map_err(io::Error::other)?;
        self.forget_snapshot();
        self.state.lock().checkpointed = applied.clone();
        Ok(applied)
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
        self.failure.check()?;
        let _writing = self.writing.lock();
        let (found, reached) = (ready.applied.index(), self.state.lock().applied.index());
        if found < reached {
            return Err(damaged(format!(
                "a snapshot of entry {found} for tables that have reached entry {reached}"
            )));
        }
        let result = self.exchange(ready, dir, cache_bytes, disk);
        self.failure.noting("installing a snapshot", result)
    }

    /// Replaces the tables by a copy of themselves. Applies wait while `complete` brings the copy
    /// to their log position. If that fails, nothing changes.
    pub(crate) fn replace_by_copy(
        &self,
        complete: impl FnOnce(&Applied) -> io::Result<Ready>,
        dir: &Path,
        cache_bytes: usize,
        disk: &dyn Disk,
    ) -> io::Result<()> {
        self.failure.check()?;
        let _writing = self.writing.lock();
        // The directory may belong to another process after a shutdown.
        self.file()?;
        let applied = self.applied();
        let ready = complete(&applied)?;
        if ready.applied != applied {
            return Err(io::Error::other("the copy is at another log position"));
        }
        if let Some(audit_log) = &self.audit_log {
            audit_log.sync()?;
        }
        let result = self.exchange(&ready, dir, cache_bytes, disk);
        self.failure.noting("replacing the tables", result)
    }

    /// An error after the rename stops the group.
    fn exchange(
        &self,
        ready: &Ready,
        dir: &Path,
        cache_bytes: usize,
        disk: &dyn Disk,
    ) -> io::Result<()> {
        let path = dir.join(FILE);
        let names = disk.open_dir(dir)?;
        rename(disk, &ready.path, &path)?;
        self.failure
            .noting_sync("syncing the directory of the tables", names.sync())?;
        let (database, _) = open(&path, cache_bytes, disk, &self.failure)?;
        let old = self.file.write().replace(File::new(database));
        if let Some(old) = old {
            *old.retired.lock() = Some(old.database);
        }
        self.forget_snapshot();
        self.dirty.store(false, Ordering::Release);
        self.has_changes.store(false, Ordering::Relaxed);
        self.dirty_bytes.store(0, Ordering::Relaxed);
        let applied = ready.applied.clone();
        *self.state.lock() = Positions {
            checkpointed: applied.clone(),
            applied,
        };

        self.applied.send_replace(ready.applied.index());
        Ok(())
    }

    /// Returns a snapshot of the present tables.
    pub(crate) fn snapshot(&self) -> io::Result<Snapshot> {
        // The lock is held until the new snapshot is stored. Otherwise, a write could end in
        // between, and an old snapshot would stay here.
        let mut recent = self.recent.lock();
        if let Some(recent) = &*recent {
            return Ok(recent.clone());
        }
        let snapshot = self.begin_read()?;
        *recent = Some(snapshot.clone());
        Ok(snapshot)
    }

    /// Later reads need a new snapshot. Must be called after each commit, and before anybody hears
    /// of it.
    fn forget_snapshot(&self) {
        drop(self.recent.lock().take());
    }

    fn begin_read(&self) -> io::Result<Snapshot> {
        let File { database, retired } = self.file()?;
        let transaction = database.begin_read().map_err(io::Error::other)?;
        let table = transaction.open_table(RAFT).map_err(io::Error::other)?;
        let row = table.get(APPLIED_KEY).map_err(io::Error::other)?;
        let applied = row.map_or_else(
            || Ok(Applied::default()),
            |row| decode::<Applied>(row.value()),
        )?;
        Ok(Snapshot::new(transaction, applied, retired))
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

    /// Returns the last entry in the audit log, if there is one.
    pub(crate) fn audited(&self) -> Option<u64> {
        self.audit_log.as_ref().map(AuditLog::last)
    }

    /// Returns the log payload that was applied since the last checkpoint, in bytes; `None` if
    /// nothing was applied.
    pub(crate) fn unsaved_bytes(&self) -> Option<u64> {
        self.dirty
            .load(Ordering::Acquire)
            .then(|| self.dirty_bytes.load(Ordering::Relaxed))
    }

    /// Returns whether more than routine entries were applied since the last checkpoint.
    pub(crate) fn has_changes(&self) -> bool {
        self.has_changes.load(Ordering::Relaxed)
    }

    /// Closes the file. All later calls fail, including reads of existing snapshots.
    pub(crate) fn close(&self) {
        self.marks.forget();
        drop(self.file.write().take());
        self.forget_snapshot();
    }

    fn database(&self) -> io::Result<Arc<Database>> {
        Ok(self.file()?.database)
    }

    fn file(&self) -> io::Result<File> {
        self.file
            .read()
            .clone()
            .ok_or_else(|| io::Error::other("the tables are closed"))
    }
}

/// When redb is dropped, it makes all applied entries durable. So the audit log must be synced
/// before. If that fails, the recorded failure keeps redb from writing.
impl Drop for Store {
    fn drop(&mut self) {
        if let Some(audit_log) = &self.audit_log
            && self.failure.check().is_ok()
        {
            let _ = audit_log.sync();
        }
    }
}

/// Applies entries to tables that are not in use, in one transaction.
pub(crate) fn apply_to(
    database: &Database,
    entries: &[LogEntry],
    applied: &mut Applied,
) -> io::Result<()> {
    let mut transaction = database.begin_write().map_err(io::Error::other)?;
    for entry in entries {
        if entry.at.index != applied.index() + 1 {
            let (found, last) = (entry.at.index, applied.index());
            return Err(damaged(format!(
                "entry {found} does not follow entry {last}"
            )));
        }
        step(&transaction, entry, applied)?;
    }
    write_applied(&transaction, applied)?;
    transaction.set_quick_repair(true);
    transaction.commit().map_err(io::Error::other)
}

/// Applies one entry. Returns its replies, and its commands if it has any.
fn step(
    transaction: &WriteTransaction,
    entry: &LogEntry,
    applied: &mut Applied,
) -> io::Result<(Vec<meta::Reply>, Option<meta::Batch>)> {
    let (mut replies, mut commands) = (Vec::new(), None);
    match entry.kind {
        Kind::Blank => {}
        Kind::Commands => {
            let batch = meta::Batch::decode(&entry.body)
                .map_err(|error| crate::record::damaged(error.to_string()))?;
            let mut rows = Writer::new(transaction);
            replies = meta::apply(&mut rows, (entry.at.term, entry.at.index), &batch)
                .map_err(io::Error::other)?;
            commands = Some(batch);
        }
        Kind::Members => {
            applied.members = decode::<Members>(&entry.body)?;
            applied.members_at = Some(entry.at);
        }
    }

    applied.last = Some(entry.at);
    Ok((replies, commands))
}

fn write_applied(transaction: &WriteTransaction, applied: &Applied) -> io::Result<()> {
    let mut table = transaction.open_table(RAFT).map_err(io::Error::other)?;
    table
        .insert(APPLIED_KEY, codec::encode(applied).as_slice())
        .map_err(io::Error::other)?;
    Ok(())
}

fn applied_row(transaction: &WriteTransaction) -> io::Result<Applied> {
    let table = transaction.open_table(RAFT).map_err(io::Error::other)?;
    let row = table.get(APPLIED_KEY).map_err(io::Error::other)?;
    row.map_or_else(|| Ok(Applied::default()), |row| decode(row.value()))
}

#[cfg(test)]
mod damage;

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use meta::{Batch, Command, Table, Tables};
    use testkit::sim_disk::SimDisk;

    use super::*;
    use crate::record::EntryId;

    fn lease(index: u64) -> LogEntry {
        let command = Command::OpenLease {
            holder: "x".repeat(500),
            known: 1,
        };

        let body: Bytes = Batch {
            now_ms: 1,
            ticks_ms: 1,
            expected_term: None,
            commands: vec![command],
        }
        .encode()
        .into();
        LogEntry {
            at: EntryId { term: 1, index },
            kind: Kind::Commands,
            body,
        }
    }

    fn open(disk: &SimDisk) -> Store {
        let failure = Failure::new(Path::new("/"), std::sync::Arc::new(disk.clone()));
        Store::open(Path::new("/"), None, 1 << 20, disk, failure).unwrap()
    }

    /// Requests share a snapshot, but never get one that is older than what was applied.
    #[test]
    fn snapshots_contain_everything_that_was_applied() {
        let store = open(&SimDisk::new(1));
        std::thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    while store.applied().index() < 2_000 {
                        let applied = store.applied().index();
                        assert!(store.snapshot().unwrap().index() >= applied);
                    }
                });
            }
            for index in 1..=2_000 {
                store.apply(&[lease(index)]).unwrap();
            }
        });
    }

    /// A crash removes exactly the changes after the checkpoint.
    #[test]
    fn a_crash_goes_back_to_the_last_checkpoint() {
        for seed in 0..20 {
            let disk = SimDisk::new(seed);
            let store = open(&disk);
            for index in 1..=300 {
                store.apply(&[lease(index)]).unwrap();
                if index == 200 {
                    assert_eq!(store.checkpoint().unwrap().index(), 200);
                }
            }
            assert_eq!(
                (store.applied().index(), store.checkpointed().index()),
                (300, 200)
            );
            disk.crash();
            drop(store);
            disk.restart();
            let store = open(&disk);
            let rows = store.snapshot().unwrap();
            assert_eq!(
                (rows.index(), rows.count(Table::Leases)),
                (200, Ok(200)),
                "seed {seed}"
            );
        }
    }
}
