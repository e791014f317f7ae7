//! The files of the log. They consist of *frames*, each of which has all operations that were
//! written with one sync.
//!
//! A file is filled with zeros before it is used. Then a sync only writes data, because the file
//! system has no change of size or blocks to record. That halves the time of a sync. While one file
//! is written, a job prepares the next one:
//!
//! ```text
//! log/00000000000000000000-9f1c….log    frames 0 to 41,206. It ends with its last frame.
//!     00000000000000041207-22ab….log    frames from 41,207 on, and then zeros
//!     spare                             zeros, for the next file
//! ```
//!
//! The name of a file has the number of its first frame, and the salt of its checksums (see
//! [`frame`]). If no spare file is ready, an empty one is used, and grows with each frame.
//!
//! There is no padding between frames, but writes consist of whole blocks. So each write repeats
//! the partly filled last block. The old bytes of that block stay the same, so an interrupted write
//! cannot damage earlier frames.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use platform::disk::prefill::{self, Prefill};
use platform::disk::{self, Disk, DiskFile};

use super::frame::{self, Operation, after, scan};
use crate::failure::NotAttempted;
use crate::record::{EntryId, LogEntry, damaged};
use crate::runtime::random;

/// Name of the file that is used next, and its name while it is prepared.
const SPARE: &str = "spare";
const NEW_SPARE: &str = "spare.new";

/// Writes that go directly to the disk consist of whole blocks.
const BLOCK: usize = 4096;

/// The first file has `1 / FIRST_PART` of the maximum size. Each further file is as large as all
/// earlier files together. So a small log takes little space.
const FIRST_PART: u64 = 16;

/// The directory of the log.
pub(crate) struct Directory {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) path: PathBuf,
    /// The largest size of a file. The last frame may exceed it.
    pub(crate) file_bytes: u64,
    /// No file is prepared if that would leave fewer free bytes than this.
    pub(crate) reserve_bytes: u64,
}

/// The name of a file, and the numbers in it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileName {
    first_frame: u64,
    pub(crate) salt: u64,
    pub(crate) name: String,
}

impl FileName {
    fn new(first_frame: u64, salt: u64) -> Self {
        Self {
            first_frame,
            salt,
            name: format!("{first_frame:020}-{salt:016x}.log"),
        }
    }

    /// Returns `None` if this is the name of another file.
    fn parse(name: &str) -> Option<Self> {
        let (first_frame, salt) = name.strip_suffix(".log")?.split_once('-')?;
        let salt = u64::from_str_radix(salt, 16).ok()?;
        Some(Self::new(first_frame.parse().ok()?, salt))
    }
}

impl Directory {
    /// Returns the names of the log's files, in their order.
    pub(crate) fn names(&self) -> io::Result<Vec<FileName>> {
        let names = self.disk.list(&self.path)?;
        let mut found: Vec<_> = names
            .iter()
            .filter_map(|name| FileName::parse(name))
            .collect();
        found.sort_unstable();
        Ok(found)
    }

    /// Removes a file. Succeeds if there is none.
    pub(crate) fn remove(&self, name: &str) -> io::Result<()> {
        match self.disk.remove(&self.path.join(name)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Fills the next file with zeros, if there is enough space. With `pace`, this gives way to the
    /// writes to the current file.
    fn prepare(&self, bytes: u64, pace: Option<&Prefill>) -> io::Result<()> {
        if self.disk.space(&self.path)?.free < self.reserve_bytes.saturating_add(bytes) {
            return Ok(());
        }
        self.remove(NEW_SPARE)?;
        let new = self.path.join(NEW_SPARE);
        self.disk.create(&new)?;
        let file = self.disk.open_for_blocks(&new)?;
        match pace {
            Some(pace) => pace.fill_paced(&*file, bytes)?,
            None => prefill::fill(&*file, bytes)?,
        }
        file.sync_data()?;
        self.disk.rename(&new, &self.path.join(SPARE))
    }

    /// Like [`Directory::prepare`], but ignores failures. Without a spare file, commits only take
    /// longer.
    fn try_to_prepare(&self, bytes: u64, pace: Option<&Prefill>) {
        if let Err(error) = self.prepare(bytes, pace) {
            tracing::warn!(%error,
                "failed to prepare the next file of the metadata log; check the free space in the \
                 data directory");
        }
    }
}

/// The open files of the log, and the state that is needed to append to the last file.
pub(crate) struct Files {
    directory: Arc<Directory>,
    /// The files, by the number of their first frame.
    files: BTreeMap<u64, Written>,
    next_frame: u64,
    /// Size at which the last file is full.
    size: u64,
    /// The bytes of the last file's final block, which are written again with the next frame.
    tail: Vec<u8>,
    needs_spare: bool,
    prefill: Arc<Prefill>,
    /// Whether a job is preparing the next file. This keeps a second job from starting.
    is_preparing: Arc<AtomicBool>,
    /// The first error. Nothing is written after it.
    failure: Option<io::Error>,
}

struct Written {
    file: Arc<LogFile>,
    name: String,
    /// End of the last frame.
    bytes: u64,
    /// The last entry in any of its frames.
    newest: Option<EntryId>,
}

/// An open file, and the salt of its checksums.
struct LogFile {
    file: Box<dyn DiskFile>,
    salt: u64,
}

/// The position of a frame.
#[derive(Clone)]
pub(crate) struct FramePosition {
    file: Arc<LogFile>,
    start: u64,
    bytes: usize,
}

impl FramePosition {
    /// Returns the length of the frame.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Reads the entries with these indexes from the file.
    pub(crate) fn read(&self, indexes: Range<u64>) -> io::Result<Vec<LogEntry>> {
        let mut frame = vec![0; self.bytes];
        self.file.file.read_at(&mut frame, self.start)?;
        let mut entries = BTreeMap::new();
        for operation in frame::decode(&frame, self.file.salt)? {
            match operation {
                Operation::Append(appended) => {
                    let entry = |(at, kind, body)| LogEntry { at, kind, body };
                    let appended = appended.into_iter().map(entry);
                    entries.extend(appended.map(|entry| (entry.at.index, entry)));
                }
                Operation::TruncateAfter(last) => drop(entries.split_off(&after(last))),
                Operation::Vote(_) | Operation::Purge(..) => {}
            }
        }

        let entry = |index| entries.remove(&index);
        let found: Vec<_> = indexes.clone().map_while(entry).collect();
        if found.len() as u64 == indexes.end - indexes.start {
            Ok(found)
        } else {
            Err(damaged(format!(
                "entries {indexes:?} are not in their frame of the log"
            )))
        }
    }
}

impl Files {
    /// Opens the files, and passes the operations of each frame to `found`. The caller has synced
    /// the files.
    pub(crate) fn open(
        directory: Directory,
        mut found: impl FnMut(&[Operation], &FramePosition) -> io::Result<()>,
    ) -> io::Result<Self> {
        directory.remove(SPARE)?;
        directory.remove(NEW_SPARE)?;
        let names = directory.names()?;
        let mut files = Self {
            directory: Arc::new(directory),
            files: BTreeMap::new(),
            next_frame: names.first().map_or(0, |name| name.first_frame),
            size: 0,
            tail: Vec::new(),
            needs_spare: false,
            prefill: Arc::default(),
            is_preparing: Arc::default(),
            failure: None,
        };
        let count = names.len();
        for (nth, name) in names.into_iter().enumerate() {
            if name.first_frame != files.next_frame {
                return Err(damaged(format!(
                    "log file {} follows frame {}: one is missing",
                    name.name, files.next_frame
                )));
            }
            files.read(name, nth + 1 == count, &mut found)?;
        }
        if files.is_full() {
            files.directory.try_to_prepare(files.next_size(), None);
        }
        Ok(files)
    }

    /// Reads the next file.
    fn read(
        &mut self,
        name: FileName,
        is_last: bool,
        found: &mut impl FnMut(&[Operation], &FramePosition) -> io::Result<()>,
    ) -> io::Result<()> {
        let disk = &*self.directory.disk;
        let path = self.directory.path.join(&name.name);
        let bytes = disk::read(disk, &path)?;
        let scan = scan(&bytes, name.first_frame, name.salt)
            .map_err(|error| damaged(format!("{}: {error}", path.display())))?;
        let end = scan.end();
        let file = if is_last {
            disk.open_for_blocks(&path)?
        } else {
            disk.open(&path)?
        };
        if !is_last && end < bytes.len() {
            return Err(damaged(format!(
                "{} does not end with its last frame, yet another file follows",
                path.display()
            )));
        }
        if scan.is_torn {
            tracing::warn!(path = %path.display(),
                "removing an incomplete write from the log, which is normal after a crash or a \
                 power failure");
            file.write_at(&vec![0; bytes.len() - end], end as u64)?;
            file.sync_data()?;
        }

        let salt = name.salt;
        let file = Arc::new(LogFile { file, salt });
        let mut newest = None;
        for (operations, place) in scan.frames {
            newest = newest.max(last_entry(&operations));
            let place = FramePosition {
                file: file.clone(),
                start: place.start as u64,
                bytes: place.len(),
            };
            found(&operations, &place)?;
            self.next_frame += 1;
        }

        self.tail = bytes[end - end % BLOCK..end].to_vec();
        let written = Written {
            file,
            name: name.name,
            bytes: end as u64,
            newest,
        };
        self.files.insert(name.first_frame, written);
        self.size = match bytes.len() as u64 {
            0 => self.next_size(),
            prepared => prepared,
        };
        Ok(())
    }

    /// Writes a frame durably, and returns its position.
    pub(crate) fn write(&mut self, operations: &[Operation]) -> io::Result<FramePosition> {
        if let Some(failure) = &self.failure {
            return Err(copy_of(failure));
        }
        let written = self.try_to_write(operations);
        self.failure = written.as_ref().err().map(copy_of);
        written
    }

    fn try_to_write(&mut self, operations: &[Operation]) -> io::Result<FramePosition> {
        if self.is_full() {
            self.open_next()?;
        }
        let Some(mut last) = self.files.last_entry() else {
            return Err(io::Error::other("the log has no file"));
        };
        let last = last.get_mut();
        let start = last.bytes;

        let mut bytes = std::mem::take(&mut self.tail);
        let first_block = start - bytes.len() as u64;
        frame::encode(operations, self.next_frame, last.file.salt, &mut bytes)?;
        let used = bytes.len();
        bytes.resize(used.next_multiple_of(BLOCK), 0);
        last.file.file.write_at(&bytes, first_block)?;
        last.file.file.sync_data()?;

        last.bytes = first_block + used as u64;
        last.newest = last.newest.max(last_entry(operations));
        self.next_frame += 1;
        let half = self.size / 2;
        self.needs_spare |= start < half && last.bytes >= half;
        self.prefill.note_position(last.bytes, self.size);
        let place = FramePosition {
            file: last.file.clone(),
            start,
            bytes: (last.bytes - start) as usize,
        };
        bytes.truncate(used);
        bytes.drain(..used - used % BLOCK);
        bytes.shrink_to(16 * BLOCK);
        self.tail = bytes;
        Ok(place)
    }

    fn is_full(&self) -> bool {
        let last = self.files.values().next_back();
        last.is_none_or(|last| last.bytes >= self.size)
    }

    /// Begins the next file.
    fn open_next(&mut self) -> io::Result<()> {
        let Directory { disk, path, .. } = &*self.directory;
        if let Some(full) = self.files.values().next_back() {
            full.file.file.set_len(full.bytes)?;
            full.file.file.sync_data()?;
        }

        let FileName { salt, name, .. } = FileName::new(self.next_frame, random());
        let new = path.join(&name);
        match disk.rename(&path.join(SPARE), &new) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                disk.create(&new)?;
            }
            renamed => renamed?,
        }
        let file = disk.open_for_blocks(&new)?;
        disk.sync_dir(path)?;
        self.size = match file.len()? {
            0 => self.next_size(),
            prepared => prepared,
        };
        self.tail.clear();
        let written = Written {
            file: Arc::new(LogFile { file, salt }),
            name,
            bytes: 0,
            newest: None,
        };
        self.files.insert(self.next_frame, written);
        Ok(())
    }

    /// Returns the size of the next file in bytes.
    fn next_size(&self) -> u64 {
        let largest = self.directory.file_bytes;
        self.bytes().clamp(largest.div_ceil(FIRST_PART), largest)
    }

    /// Returns the size of all frames in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.files.values().map(|file| file.bytes).sum()
    }

    /// Starts a job that prepares the next file, if the last one has become half full.
    pub(crate) fn prepare_next(&mut self) {
        let is_due = std::mem::take(&mut self.needs_spare);
        if !is_due || self.is_preparing.swap(true, Ordering::AcqRel) {
            return;
        }
        let (directory, bytes) = (self.directory.clone(), self.next_size());
        let is_preparing = self.is_preparing.clone();
        let prefill = self.prefill.clone();
        self.directory.disk.spawn(Box::new(move || {
            directory.try_to_prepare(bytes, Some(&prefill));
            is_preparing.store(false, Ordering::Release);
        }));
    }

    /// Removes files that only have purged entries, the oldest first. Each removal is durable
    /// before the next one, so that the remaining files have no gap. Keeps the last file.
    pub(crate) fn remove_purged(&mut self, purged: Option<EntryId>) -> io::Result<()> {
        while self.files.len() > 1
            && let Some(oldest) = self.files.first_entry()
            && oldest.get().newest <= purged
        {
            self.directory.remove(&oldest.get().name)?;
            self.directory.disk.sync_dir(&self.directory.path)?;
            oldest.remove();
        }
        Ok(())
    }

    /// Closes all files. All later writes fail with `error`.
    pub(crate) fn close(&mut self, error: io::Error) {
        self.files.clear();
        self.failure = Some(error);
    }
}

fn last_entry(operations: &[Operation]) -> Option<EntryId> {
    operations.iter().filter_map(Operation::last_entry).max()
}

/// Copies an I/O error, so that several callers can receive it.
pub(crate) fn copy_of(error: &io::Error) -> io::Error {
    if let Some(refusal) = NotAttempted::of(error) {
        return io::Error::other(refusal.clone());
    }
    match error.raw_os_error() {
        Some(code) => io::Error::from_raw_os_error(code),
        None => io::Error::new(error.kind(), error.to_string()),
    }
}
