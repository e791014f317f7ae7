//! Reads the rows of format 1, from tables or from a backup. Both have the same file structure as
//! in the current format 5, but contain other tables.

use std::io;
use std::path::Path;
use std::sync::Arc;

use domain::codec::{self, FIRST_FORMAT};
use platform::disk::{Disk, DiskFile};
use redb::{Database, ReadableDatabase, ReadableTable, TableHandle};
use sha2::{Digest, Sha256};

use crate::failure::Failure;
use crate::record::{Applied, damaged};
use crate::snapshot::format::{
    DIGEST_BYTES, FrameKind, HEAD_BYTES, MAGIC, MAX_PAYLOAD_BYTES, PREAMBLE_BYTES, checksum,
};
use crate::snapshot::{Header, SnapshotError, first_row};
use crate::tables::{self, APPLIED_KEY, Definition, FILE, RAFT};

/// Memory for pages of the old tables, which are read in order.
const CACHE_BYTES: usize = 8 << 20;

/// Receives a row: the name of its table, its key and its value.
pub(super) type Visit<'a> = &'a mut dyn FnMut(&str, &[u8], &[u8]) -> io::Result<()>;

/// The rows of format 1 at one moment.
pub(super) trait Source {
    /// Returns their log position.
    fn applied(&self) -> &Applied;

    /// Calls `visit` with each row. Can be repeated. If it fails, the caller must discard the rows
    /// that it has already got, because a backup's digest is only verified at the end.
    fn visit(&self, visit: Visit<'_>) -> io::Result<()>;
}

/// The tables of a coordinator.
pub(super) struct OldTables {
    database: Database,
    applied: Applied,
}

impl OldTables {
    /// Opens the tables in `dir`. Returns `None` if they have another format.
    pub(super) fn open(dir: &Path, disk: &Arc<dyn Disk>) -> io::Result<Option<Self>> {
        let failure = Failure::new(dir, disk.clone());
        let database = tables::inspect(&dir.join(FILE), CACHE_BYTES, &**disk, &failure)?;
        let position = {
            let transaction = database.begin_read().map_err(io::Error::other)?;
            let table = transaction.open_table(RAFT).map_err(io::Error::other)?;
            let row = table.get(APPLIED_KEY).map_err(io::Error::other)?;
            row.map(|row| row.value().to_vec()).unwrap_or_default()
        };
        if position.first() != Some(&FIRST_FORMAT) {
            // The tables need no conversion if they have the current format. For any other format,
            // this read fails.
            return tables::read_applied(&database).map(|_| None);
        }

        let applied = codec::decode_as(FIRST_FORMAT, &position).map_err(io::Error::other)?;
        Ok(Some(Self { database, applied }))
    }
}

impl Source for OldTables {
    fn applied(&self) -> &Applied {
        &self.applied
    }

    fn visit(&self, visit: Visit<'_>) -> io::Result<()> {
        let transaction = self.database.begin_read().map_err(io::Error::other)?;
        let handles = transaction.list_tables().map_err(io::Error::other)?;
        for handle in handles.filter(|handle| handle.name() != RAFT.name()) {
            let table = transaction.open_table(Definition::new(handle.name()));
            let table = table.map_err(io::Error::other)?;
            for row in table.iter().map_err(io::Error::other)? {
                let (key, value) = row.map_err(io::Error::other)?;
                visit(handle.name(), key.value(), value.value())?;
            }
        }
        Ok(())
    }
}

/// A backup (see [`crate::snapshot`]).
pub(super) struct OldBackup {
    file: Box<dyn DiskFile>,
    header: Header,
}

impl OldBackup {
    /// Opens the backup at `path`. Returns `None` if it has another format.
    pub(super) fn open(path: &Path, disk: &dyn Disk) -> io::Result<Option<Self>> {
        let file = disk.open(path)?;
        let (_, payload) = Frames::begin(file.as_ref())?.next()?;
        if payload.first() != Some(&FIRST_FORMAT) {
            return Ok(None);
        }
        let header = codec::decode_as(FIRST_FORMAT, &payload).map_err(io::Error::other)?;
        Ok(Some(Self { file, header }))
    }

    /// Returns the wall clock when the backup was made, in milliseconds.
    pub(super) fn written_ms(&self) -> u64 {
        self.header.written_ms
    }
}

impl Source for OldBackup {
    fn applied(&self) -> &Applied {
        &self.header.applied
    }

    fn visit(&self, visit: Visit<'_>) -> io::Result<()> {
        let mut frames = Frames::begin(self.file.as_ref())?;
        loop {
            match frames.next()? {
                (FrameKind::Header, _) => {}
                (FrameKind::Rows, payload) => visit_block(&payload, visit)?,
                (FrameKind::Trailer, _) => return Ok(frames.end()?),
            }
        }
    }
}

fn visit_block(payload: &[u8], visit: Visit<'_>) -> io::Result<()> {
    let cut = || damaged("a block of rows is incomplete".into());
    let (length, rest) = payload.split_first().ok_or_else(cut)?;
    let (name, mut rest) = rest.split_at_checked((*length).into()).ok_or_else(cut)?;
    let name = String::from_utf8_lossy(name);
    while !rest.is_empty() {
        let (key, value, after) = first_row(rest).ok_or_else(cut)?;
        visit(&name, key, value)?;
        rest = after;
    }
    Ok(())
}

/// The frames (checksummed blocks) of a backup, each verified as it is read.
struct Frames<'a> {
    file: &'a dyn DiskFile,
    offset: u64,
    ordinal: u64,
    digest: Sha256,
}

impl<'a> Frames<'a> {
    fn begin(file: &'a dyn DiskFile) -> Result<Self, SnapshotError> {
        let mut frames = Self {
            file,
            offset: 0,
            ordinal: 0,
            digest: Sha256::new(),
        };
        if file.len()? < PREAMBLE_BYTES as u64 || !frames.read(PREAMBLE_BYTES)?.starts_with(MAGIC) {
            return Err(SnapshotError::Foreign);
        }
        Ok(frames)
    }

    fn next(&mut self) -> Result<(FrameKind, Vec<u8>), SnapshotError> {
        let head = self.read(HEAD_BYTES)?;
        let number = |at: usize| u32::from_le_bytes([0, 1, 2, 3].map(|nth| head[at + nth]));
        let length = number(1) as usize;
        let kind = FrameKind::from_byte(head[0]).filter(|_| length <= MAX_PAYLOAD_BYTES);
        let kind = kind.ok_or_else(|| self.damaged("the head of a frame is invalid"))?;

        let payload = self.read(length)?;
        if checksum(self.ordinal, head[0], &payload).0 != number(5) {
            return Err(self.damaged("its checksum does not match its bytes"));
        }
        self.ordinal += 1;
        Ok((kind, payload))
    }

    /// Verifies the digest, which follows the trailer.
    fn end(mut self) -> Result<(), SnapshotError> {
        let expected = self.digest.clone().finalize();
        if self.read(DIGEST_BYTES)? != expected[..] || self.offset != self.file.len()? {
            return Err(self.damaged("it does not end with the digest of its bytes"));
        }
        Ok(())
    }

    fn read(&mut self, length: usize) -> Result<Vec<u8>, SnapshotError> {
        let end = self.file.len()?;
        if self.offset + length as u64 > end {
            return Err(SnapshotError::Cut {
                offset: end,
                block: self.ordinal,
            });
        }
        let mut bytes = vec![0; length];
        self.file.read_at(&mut bytes, self.offset)?;
        self.offset += length as u64;
        self.digest.update(&bytes);
        Ok(bytes)
    }

    fn damaged(&self, what: &str) -> SnapshotError {
        SnapshotError::Damaged {
            offset: self.offset,
            block: self.ordinal,
            what: what.into(),
        }
    }
}
