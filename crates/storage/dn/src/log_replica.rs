//! The files of a log replica (`api::log_replica`). All functions block.
//!
//! A log replica is a copy of the metadata's log entries since its last backup, which a store with
//! only one Raft voter keeps on data disks. The *replica set record* names those disks, the
//! *replica disks*. A *frame* is a value with its length and checksum.
//!
//! ```text
//! <directory>/tail/marker   one frame with the replica set record
//!                 /17       frames with log records, and then zeros
//! ```
//!
//! A file is filled with zeros when it is created, so an append needs no space and only one sync.
//! Each start and each error begins a new file, so that no frame ever follows a torn one (see
//! [`frames`]). A file is removed when the node's list of backups has a backup that covers its
//! entries.

mod frames;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::log_replica::{
    LogEntryFingerprint, LogReplicaContents, LogReplicaRecord, MAX_LOG_REPLICA_BYTES,
    ReplicaSetRecord,
};
use domain::Incarnation;
use domain::backup::BackupRef;
use platform::disk::durable;
use platform::{Disk, DiskFile};

use self::frames::Frames;
use crate::error::DiskError;

const REPLICA_SET_FILE: &str = "marker";
const TEMPORARY: &str = "new";

/// The unit of direct writes.
const BLOCK_BYTES: usize = 4096;

/// A new file is as long as all existing files together, within these limits. Requests wait while
/// it is filled with zeros.
const MIN_FILE_BYTES: u64 = 32 << 10;
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The log replica in the directory of a node.
pub(crate) struct LogReplica {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    replica_set: Option<ReplicaSetRecord>,
    files: BTreeMap<u64, FileInfo>,
    open: Option<OpenFile>,
}

struct FileInfo {
    bytes: u64,
    end: Option<LogEntryFingerprint>,
    has_damaged_end: bool,
}

struct OpenFile {
    number: u64,
    file: Box<dyn DiskFile>,
    /// The file offset of the block with which the next write begins, and the bytes that this block
    /// already contains.
    offset: u64,
    block: Vec<u8>,
    last: (LogEntryFingerprint, bool),
}

impl LogReplica {
    /// Reads the log replica below `root`, and changes nothing.
    pub fn load(disk: Arc<dyn Disk>, root: &Path) -> io::Result<Self> {
        let mut log_replica = Self {
            disk,
            path: root.join("tail"),
            replica_set: None,
            files: BTreeMap::new(),
            open: None,
        };
        for name in default_if_not_found(log_replica.disk.list(&log_replica.path))? {
            if name == REPLICA_SET_FILE {
                log_replica.replica_set = frames::decode(&log_replica.read(REPLICA_SET_FILE)?)
                    .values
                    .pop();
            } else if let Ok(number) = name.parse() {
                let content = log_replica.read(&name)?;
                let records = decode_records(&content);
                let info = FileInfo {
                    bytes: content.len() as u64,
                    end: records.values.last().map(|last| last.last_entry),
                    has_damaged_end: records.has_damaged_end,
                };
                log_replica.files.insert(number, info);
            }
        }
        Ok(log_replica)
    }

    pub fn describe(&self) -> LogReplicaContents {
        LogReplicaContents {
            replica_set: self.replica_set.clone(),
            last_entry: self.end(),
            files: self.files.keys().copied().collect(),
            records: Vec::new(),
        }
    }

    pub fn records(&self, file: u64) -> io::Result<Frames<LogReplicaRecord>> {
        if !self.files.contains_key(&file) {
            // The file was removed after the caller learned its number, because a backup now covers
            // it.
            return Ok(frames::decode(&[]));
        }
        Ok(decode_records(&self.read(&file.to_string())?))
    }

    /// Appends a record durably. `has_space` returns whether the disk has space for a new file of
    /// the given length.
    pub fn append(
        &mut self,
        record: &LogReplicaRecord,
        has_space: impl Fn(u64) -> bool,
    ) -> Result<(), DiskError> {
        let frame = frames::encode(record);
        let continues = |open: &OpenFile| {
            let (end, is_encrypted) = open.last;
            let used = open.offset + (open.block.len() + frame.len()) as u64;
            used <= self.files[&open.number].bytes
                && end.generation == record.last_entry.generation
                && end.index < record.last_entry.index
                // Begin a new file when encryption is turned on. Otherwise the earlier records,
                // with their unencrypted names, would stay on the disk until the file is full.
                && is_encrypted == record.is_encrypted
        };
        let mut open = match self.open.take().filter(continues) {
            Some(open) => open,
            None => self.create(record, frame.len(), has_space)?,
        };

        open.block.extend(frame);
        let used = open.block.len();
        open.block.resize(used.next_multiple_of(BLOCK_BYTES), 0);
        let written = open.file.write_at(&open.block, open.offset);
        written.map_err(DiskError::Io)?;
        open.file.sync_data().map_err(DiskError::Sync)?;

        let full_block_bytes = used - used % BLOCK_BYTES;
        open.block = open.block[full_block_bytes..used].to_vec();
        open.offset += full_block_bytes as u64;
        open.last.0 = record.last_entry;
        let info = self.files.entry(open.number);
        info.and_modify(|info| info.end = Some(record.last_entry));
        self.open = Some(open);
        Ok(())
    }

    /// Stores a replica set record durably, unless a newer one is stored. If the write fails, for
    /// example on a full disk, the earlier record is removed, so that a recovery does not trust its
    /// outdated list of disks.
    pub fn store_replica_set(&mut self, replica_set: ReplicaSetRecord) -> Result<(), DiskError> {
        if self
            .replica_set
            .as_ref()
            .is_some_and(|own| own.id > replica_set.id)
        {
            return Ok(());
        }
        let written = self.write(REPLICA_SET_FILE, &frames::encode(&replica_set));
        if written.is_ok() {
            self.replica_set = Some(replica_set);
        } else if self.disk.remove(&self.path.join(REPLICA_SET_FILE)).is_ok() {
            self.disk.sync_dir(&self.path).map_err(DiskError::Sync)?;
            self.replica_set = None;
        }
        written
    }

    /// Removes the files whose entries are all contained in these `backups`. But a replica disk
    /// keeps the file with its newest entry: if a leader's own log lacks that entry, the leader
    /// knows that it was started from an old copy of its data.
    pub fn remove_backed_up_files(
        &mut self,
        backups: &[BackupRef],
        own_incarnation: Incarnation,
    ) -> io::Result<()> {
        let backup_positions: Vec<_> = backups
            .iter()
            .map(|backup| backup.state_after_replay().position())
            .collect();
        let is_backed_up = |end: &LogEntryFingerprint| {
            let same_generation = backup_positions
                .iter()
                .filter(|backup_position| backup_position.0 == end.generation)
                .max();
            same_generation.or(backup_positions.iter().min()) >= Some(&end.position())
        };
        let names_this_disk =
            |replica_set: &ReplicaSetRecord| replica_set.replica_disks.contains(&own_incarnation);
        let is_replica_disk = self.replica_set.as_ref().is_some_and(names_this_disk);
        let newest = self.end();
        // Keep a damaged last file too, because the damage is the only sign that the replica once
        // had more entries.
        let mut written = self
            .files
            .iter()
            .filter(|(_, file)| file.end.is_some() || file.has_damaged_end);
        let last = written.next_back().map(|(number, _)| *number);
        let needless = self.files.iter().filter(|(number, file)| {
            let is_newest = file.end == newest || Some(**number) == last;
            file.end.as_ref().is_none_or(is_backed_up) && !(is_replica_disk && is_newest)
        });

        for number in Vec::from_iter(needless.map(|(number, _)| *number)) {
            self.open.take_if(|open| open.number == number);
            default_if_not_found(self.disk.remove(&self.path.join(number.to_string())))?;
            self.files.remove(&number);
        }
        Ok(())
    }

    fn create(
        &mut self,
        first: &LogReplicaRecord,
        needed: usize,
        has_space: impl Fn(u64) -> bool,
    ) -> Result<OpenFile, DiskError> {
        let total_bytes: u64 = self.files.values().map(|file| file.bytes).sum();
        let bytes = total_bytes
            .clamp(MIN_FILE_BYTES, MAX_FILE_BYTES)
            .max(needed as u64);
        let bytes = bytes.next_multiple_of(BLOCK_BYTES as u64);
        if total_bytes + bytes > MAX_LOG_REPLICA_BYTES {
            return Err(DiskError::Io(io::Error::other(format!(
                "its log replica has reached {} MiB, because the backups of the metadata are \
                 behind",
                MAX_LOG_REPLICA_BYTES >> 20
            ))));
        }
        if !has_space(bytes) {
            return Err(DiskError::Io(ErrorKind::StorageFull.into()));
        }

        let number = self.files.keys().next_back().map_or(1, |last| last + 1);
        let name = number.to_string();
        self.write(&name, &vec![0; bytes as usize])?;
        self.files.insert(
            number,
            FileInfo {
                bytes,
                end: None,
                has_damaged_end: false,
            },
        );
        let file = self.disk.open_for_blocks(&self.path.join(name));
        Ok(OpenFile {
            number,
            file: file.map_err(DiskError::Io)?,
            offset: 0,
            block: Vec::new(),
            last: (first.last_entry, first.is_encrypted),
        })
    }

    fn end(&self) -> Option<LogEntryFingerprint> {
        let ends = self.files.values().filter_map(|file| file.end);
        ends.max_by_key(LogEntryFingerprint::position)
    }

    /// Reads as much of a file as the device returns. A file that does not exist is empty.
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let file = match self.disk.open(&self.path.join(name)) {
            Ok(file) => file,
            Err(error) => return default_if_not_found(Err(error)),
        };
        let mut content = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
        if let Err(error) = file.read_at(&mut content, 0) {
            let path = self.path.join(name);
            tracing::warn!(path = %path.display(), %error,
                "a log replica has a bad sector, so a recovery may not be able to read all its \
                 changes; check the disk");
            for (number, block) in content.chunks_mut(BLOCK_BYTES).enumerate() {
                if file.read_at(block, (number * BLOCK_BYTES) as u64).is_err() {
                    // Fill an unreadable block with 0xff, because zeros would look like the regular
                    // end of the file.
                    block.fill(u8::MAX);
                }
            }
        }
        Ok(content)
    }

    fn write(&self, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
        if self.replica_set.is_none() && self.files.is_empty() {
            // Open the node's directory first. That fails if the disk is not mounted, so nothing is
            // created in the empty mount point.
            let root = self.disk.open_dir(self.path.parent().unwrap_or(&self.path));
            let root = root.map_err(DiskError::Io)?;
            let created = self.disk.create_dir_all(&self.path);
            created.map_err(DiskError::Io)?;
            root.sync().map_err(DiskError::Sync)?;
        }
        let temporary = self.path.join(TEMPORARY);
        default_if_not_found(self.disk.remove(&temporary)).map_err(DiskError::Io)?;
        durable::write(&*self.disk, &temporary, &self.path.join(name), bytes)
    }
}

/// Decodes a file of records. Such a file is created at its full length, so it was truncated if it
/// is too short, or ends within a block.
fn decode_records(content: &[u8]) -> Frames<LogReplicaRecord> {
    let mut records = frames::decode(content);
    records.has_damaged_end |=
        (content.len() as u64) < MIN_FILE_BYTES || !content.len().is_multiple_of(BLOCK_BYTES);
    records
}

fn default_if_not_found<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(T::default()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use domain::Crc32c;
    use domain::backup::BackupInfo;
    use platform::disk;
    use testkit::sim_disk::SimDisk;

    use super::*;

    fn load(disk: &Arc<SimDisk>) -> LogReplica {
        disk::make_dir(&**disk, "/node".as_ref()).unwrap();
        LogReplica::load(disk.clone(), "/node".as_ref()).unwrap()
    }

    fn record(index: u64, bytes: usize) -> LogReplicaRecord {
        LogReplicaRecord {
            last_entry: LogEntryFingerprint {
                generation: 5,
                term: 1,
                index,
                crc: Crc32c(0),
            },
            written_ms: 0,
            is_encrypted: false,
            content: vec![index as u8; bytes].into(),
        }
    }

    fn stored(log_replica: &LogReplica) -> Vec<LogReplicaRecord> {
        let files = log_replica.files.keys();
        Vec::from_iter(files.flat_map(|file| log_replica.records(*file).unwrap().values))
    }

    #[test]
    fn power_cut_keeps_all_synced_records() {
        let all = Vec::from_iter((1..40).map(|index| record(index, 1500)));
        for change in 1..80 {
            let disk = Arc::new(SimDisk::new(change));
            let mut log_replica = load(&disk);
            disk.crash_at(change);
            let appends = |record: &&LogReplicaRecord| log_replica.append(record, |_| true).is_ok();
            let synced = all.iter().take_while(appends).count();
            disk.restart();
            let found = stored(&load(&disk));
            assert!(found.len() >= synced && all.starts_with(&found), "{change}");
        }
    }

    #[test]
    fn bad_sector_costs_only_its_own_file() {
        let disk = Arc::new(SimDisk::new(1));
        for index in [1, 2] {
            load(&disk).append(&record(index, 100), |_| true).unwrap();
        }
        assert!(disk.make_unreadable("/node/tail/1".as_ref(), 50));
        disk.crash();
        disk.restart();

        let mut log_replica = load(&disk);
        assert!(log_replica.records(1).unwrap().has_damaged_end);
        log_replica.append(&record(3, 100), |_| true).unwrap();
        log_replica
            .remove_backed_up_files(&[], Incarnation(1))
            .unwrap();
        assert_eq!(log_replica.describe().files, [2, 3]);
        assert_eq!(stored(&log_replica), [record(2, 100), record(3, 100)]);
    }

    #[test]
    fn log_replica_is_bounded_until_a_backup_cuts_it() {
        let mut log_replica = load(&Arc::new(SimDisk::new(1)));
        let appends = |index: &u64| {
            log_replica
                .append(&record(*index, 4 << 20), |_| true)
                .is_ok()
        };
        assert_eq!((1..40).take_while(appends).count(), 31);

        let backup = |&(generation, index): &(u64, u64)| BackupRef {
            cluster_id: 1,
            info: BackupInfo {
                generation,
                index,
                written_ms: 0,
                took_ms: 0,
                program: String::new(),
                bytes: 1,
                encrypted: false,
            },
            chunks: Vec::new(),
            log: Vec::new(),
        };
        #[rustfmt::skip]
        let table: [(_, &[_], _); 5] = [
            // case                     listed               files left
            ("no backup",               &[],                 31),
            ("an earlier generation",   &[(4, 99)],          31),
            ("two backups",             &[(5, 10), (5, 2)],  21),
            ("a restore on hold",       &[(6, 99), (5, 10)], 21),
            ("a later generation",      &[(6, 1)],           0),
        ];
        for (case, listed, left) in table {
            let listed = Vec::from_iter(listed.iter().map(backup));
            log_replica
                .remove_backed_up_files(&listed, Incarnation(1))
                .unwrap();
            assert_eq!(log_replica.files.len(), left, "{case}");
        }
    }
}
