//! Writes a snapshot stream from a read transaction, one *frame* (a block with a checksum) at a
//! time.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::path::Path;

use bytes::Bytes;
use domain::codec;
use domain::record::ClusterRow;
use domain::sha256::Sha256;
use meta::{Table, Tables, keys};
use platform::disk::Disk;

use super::format::{
    BLOCK_BYTES, FrameKind, HEAD_BYTES, Header, MAGIC, MAX_ROW_BYTES, Trailer, VERSION, checksum,
};
use crate::record::{damaged, decode};
use crate::tables::Snapshot;

/// Converts the tables at one moment to a stream.
///
/// Each call of [`next_block`](Self::next_block) only reads what it returns, so the caller controls
/// the speed. Until the writer is dropped, the database cannot reuse the pages of that moment, so
/// its file may grow. Blocks.
pub struct Writer {
    rows: Snapshot,
    header: Header,
    stage: Stage,
    ordinal: u64,
    digest: Sha256,
    counts: BTreeMap<Table, u64>,
    written_bytes: u64,
}

/// The next part of the stream.
enum Stage {
    Header,
    /// Rows of the table at this position in [`Table::ALL`], after this key.
    Rows(usize, Option<Vec<u8>>),
    Done,
}

impl Writer {
    /// Creates a stream of `rows`. Its header contains the time `now_ms`.
    pub fn new(rows: Snapshot, now_ms: u64) -> io::Result<Self> {
        let cluster = rows
            .get(Table::Cluster, keys::CLUSTER)
            .map_err(io::Error::other)?;
        let cluster = cluster.map(|row| decode::<ClusterRow>(&row)).transpose()?;
        let (cluster_id, generation) =
            cluster.map_or((0, 0), |row| (row.cluster_id, row.generation));
        let header = Header {
            cluster_id,
            generation,
            written_ms: now_ms,
            applied: rows.reflects().clone(),
        };

        let (digest, counts) = (Sha256::new(), BTreeMap::new());
        Ok(Self {
            rows,
            header,
            stage: Stage::Header,
            ordinal: 0,
            digest,
            counts,
            written_bytes: 0,
        })
    }

    /// Returns the header.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Returns the number of bytes so far.
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// Returns the number of rows so far.
    pub(crate) fn written_rows(&self) -> u64 {
        self.counts.values().sum()
    }

    /// Returns the next piece of the stream, at most one frame; `None` after the last.
    pub fn next_block(&mut self) -> io::Result<Option<Bytes>> {
        let block = match &mut self.stage {
            Stage::Header => self.first(),
            Stage::Rows(table, after) => {
                let (table, after) = (*table, after.take());
                self.rows_from(table, after)?
            }
            Stage::Done => return Ok(None),
        };
        self.written_bytes += block.len() as u64;
        Ok(Some(block.into()))
    }

    /// Writes the stream to the new file `path`, and syncs it.
    pub fn save(mut self, disk: &dyn Disk, path: &Path) -> io::Result<()> {
        let file = disk.create(path)?;
        let mut offset = 0;
        while let Some(block) = self.next_block()? {
            file.write_at(&block, offset)?;
            offset += block.len() as u64;
        }
        file.sync_data()
    }

    fn first(&mut self) -> Vec<u8> {
        self.stage = Stage::Rows(0, None);
        let mut out = MAGIC.to_vec();
        out.extend(VERSION.to_le_bytes());
        let payload = codec::encode(&self.header);
        self.frame(out, FrameKind::Header, &payload)
    }

    /// Returns a frame with rows of `table`, or of the next table that has rows. Returns the
    /// trailer if there are none.
    fn rows_from(&mut self, mut table: usize, mut after: Option<Vec<u8>>) -> io::Result<Vec<u8>> {
        while let Some(&name) = Table::ALL.get(table) {
            let (payload, last) = self.gather(name, after.as_deref())?;
            if last.is_some() {
                self.stage = Stage::Rows(table, last);
                return Ok(self.frame(Vec::new(), FrameKind::Rows, &payload));
            }
            (table, after) = (table + 1, None);
        }
        Ok(self.last())
    }

    /// Returns a block of rows of `table` after `after`, and the key of the last one. Empty if
    /// there are no more rows.
    fn gather(
        &mut self,
        table: Table,
        after: Option<&[u8]>,
    ) -> io::Result<(Vec<u8>, Option<Vec<u8>>)> {
        let mut payload = vec![table.name().len() as u8];
        payload.extend(table.name().as_bytes());
        let (mut last, mut count, mut too_large) = (None, 0, None);
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.rows.visit(table, from, &mut |key, value| {
            let bytes = key.len() + value.len();
            if bytes > MAX_ROW_BYTES {
                too_large = Some(bytes);
                return false;
            }
            if count > 0 && payload.len() + 8 + bytes > BLOCK_BYTES {
                return false;
            }
            payload.extend((key.len() as u32).to_le_bytes());
            payload.extend((value.len() as u32).to_le_bytes());
            payload.extend(key);
            payload.extend(value);
            key.clone_into(last.get_or_insert_default());
            count += 1;
            true
        })?;
        if let (Some(bytes), 0) = (too_large, count) {
            return Err(damaged(format!(
                "a row of {} has {bytes} bytes, more than a log entry",
                table.name()
            )));
        }

        *self.counts.entry(table).or_default() += count;
        Ok((payload, last))
    }

    /// Returns the trailer and the digest.
    fn last(&mut self) -> Vec<u8> {
        self.stage = Stage::Done;
        let count = |table: &Table| {
            (
                table.name().to_owned(),
                self.counts.get(table).copied().unwrap_or(0),
            )
        };
        let trailer = Trailer {
            rows: Table::ALL.iter().map(count).collect(),
            applied: self.header.applied.clone(),
        };
        let mut out = self.frame(Vec::new(), FrameKind::Trailer, &codec::encode(&trailer));
        out.extend(self.digest.clone().finalize());
        out
    }

    /// Appends a frame to `out`.
    fn frame(&mut self, mut out: Vec<u8>, kind: FrameKind, payload: &[u8]) -> Vec<u8> {
        out.reserve_exact(HEAD_BYTES + payload.len() + 32);
        out.push(kind as u8);
        out.extend((payload.len() as u32).to_le_bytes());
        out.extend(checksum(self.ordinal, kind as u8, payload).0.to_le_bytes());
        out.extend(payload);
        self.ordinal += 1;
        self.digest.update(&out);
        out
    }
}

impl std::fmt::Debug for Writer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Writer of {:?}, {} bytes so far",
            self.rows, self.written_bytes
        )
    }
}
