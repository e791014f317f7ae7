//! The change log: all applied entries as lines of JSON. It is separate from the replicated log.
//!
//! Each entry is one object: `seq` (the log index), `term`, `ts` (the leader's clock), and the
//! contents:
//!
//! ```json
//! {"seq":7,"term":2,"ts":"2026-01-02T03:04:05.006Z",
//!  "commands":{"now_ms":…,"ticks_ms":…,"expected_term":null,"commands":["Barrier"]}}
//! ```
//!
//! An entry is written when it is applied. The file is **synced before a checkpoint makes the entry
//! durable in the tables**. So after a crash the file has all entries of the tables, and perhaps
//! more. Those further entries will be applied and written again. To avoid duplicates, opening the
//! file cuts it back to the index of the tables.
//!
//! Nothing reads the file while the group runs. An auditor can apply it to empty tables, or to a
//! backup, and compare the hash of the state ([`crate::replay`]). Secrets are encrypted in the
//! file, as in the tables.
//!
//! A member that received a snapshot did not apply the entries in it. So its file has a gap, which
//! a replay reports. If a line cannot be written, the group stops, because an incomplete change log
//! proves nothing.

use std::io;
use std::path::{Path, PathBuf};

use domain::timestamp;
use meta::Batch;
use platform::disk::{Disk, DiskFile};
use platform::sync::Mutex;
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::record::{EntryId, Kind, LogEntry, Members, damaged, decode};

/// Initial number of bytes at the end of the file that are searched for the position to cut at. The
/// number is doubled until the bytes contain a whole line.
const TAIL_BYTES: u64 = 64 << 10;

/// The search fails after this many bytes. The position must be closer to the end, because only the
/// entries since the last checkpoint are cut off.
const MAX_TAIL_BYTES: u64 = 512 << 20;

/// A line. The first entry of a new leader has neither commands nor members.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Line {
    pub(crate) seq: u64,
    term: u64,
    ts: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    commands: Option<Batch>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    members: Option<Members>,
}

impl Line {
    fn of(stored: &LogEntry) -> io::Result<Self> {
        let EntryId { term, index: seq } = stored.at;
        let mut line = Self {
            seq,
            term,
            ts: String::new(),
            commands: None,
            members: None,
        };

        match stored.kind {
            Kind::Blank => {}
            Kind::Members => line.members = Some(decode(&stored.body)?),
            Kind::Commands => {
                let batch =
                    Batch::decode(&stored.body).map_err(|error| damaged(error.to_string()))?;
                line.ts = timestamp::rfc3339(batch.now_ms);
                line.commands = Some(batch);
            }
        }

        Ok(line)
    }

    /// Converts the line back to a log entry.
    pub(crate) fn into_stored(self) -> LogEntry {
        let (kind, body) = match (self.commands, self.members) {
            (Some(batch), _) => (Kind::Commands, batch.encode()),
            (None, Some(members)) => (Kind::Members, domain::codec::encode(&members)),
            (None, None) => (Kind::Blank, Vec::new()),
        };
        LogEntry {
            at: EntryId {
                term: self.term,
                index: self.seq,
            },
            kind,
            body: body.into(),
        }
    }
}

/// The open file.
pub(crate) struct ChangeLog {
    file: Box<dyn DiskFile>,
    state: Mutex<ChangeLogState>,
    path: PathBuf,
    failure: Failure,
}

struct ChangeLogState {
    end: u64,
    last: u64,
}

impl ChangeLog {
    /// Opens or creates the file at `path`. Cuts it back to the entries that the tables contain
    /// durably, which end at `applied`. Blocks.
    pub(crate) fn open(
        path: &Path,
        applied: Option<u64>,
        disk: &dyn Disk,
        failure: Failure,
    ) -> io::Result<Self> {
        let parent = path
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty())
            .unwrap_or(Path::new("."));
        platform::disk::make_dir(disk, parent)?;
        // If the tables are empty, rename an existing file instead of cutting it back to nothing.
        // The original tables may have been lost, and then this file is the only record of their
        // entries.
        if applied.is_none() && disk.len(path).is_ok_and(|bytes| bytes > 0) {
            let mut names =
                (1..u32::MAX).map(|nth| path.with_added_extension(format!("before-{nth}")));
            let kept = names
                .find(|name| disk.len(name).is_err())
                .unwrap_or_default();
            disk.rename(path, &kept)?;
            tracing::warn!(path = %kept.display(),
                "the existing audit log belongs to earlier metadata, so it was kept under another \
                 name");
        }
        let file = match disk.open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => disk.create(path)?,
            opened => opened?,
        };

        file.sync_data()?;
        disk.sync_dir(parent)?;
        disk.drop_cache(path)?;
        let file = disk.open(path)?;
        let (end, last) = place_to_cut(file.as_ref(), applied)?;
        if end < file.len()? {
            tracing::info!(path = %path.display(), cut = file.len()? - end, last, "cutting the \
            audit log back to the tables");
            file.set_len(end)?;
            file.sync_data()?;
        }

        if last < applied.unwrap_or(0) {
            tracing::warn!(
                last,
                applied,
                "the audit log lacks the entries before this one"
            );
        }

        Ok(Self {
            file,
            state: Mutex::new(ChangeLogState { end, last }),
            path: path.to_owned(),
            failure,
        })
    }

    /// Adds lines for applied entries.
    pub(crate) fn append(&self, entries: &[LogEntry]) -> io::Result<()> {
        let mut lines = Vec::new();
        for entry in entries {
            serde_json::to_writer(&mut lines, &Line::of(entry)?)?;
            lines.push(b'\n');
        }
        // Write without holding the lock, so that metrics scrapes do not wait for the disk. That is
        // safe, because only one thread applies entries.
        let end = self.state.lock().end;
        let written = self.file.write_at(&lines, end);
        self.failure
            .noting_write(&format!("writing {}", self.path.display()), written)?;
        let mut state = self.state.lock();
        state.end += lines.len() as u64;
        state.last = entries.last().map_or(state.last, |entry| entry.at.index);
        Ok(())
    }

    /// Makes all lines durable.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.failure.noting_sync(
            &format!("syncing {}", self.path.display()),
            self.file.sync_data(),
        )
    }

    /// Returns the last entry in the file; 0 if there is none.
    pub(crate) fn last(&self) -> u64 {
        self.state.lock().last
    }
}

/// Returns the end of the last line with an entry up to `applied`, and the index of that entry.
fn place_to_cut(file: &dyn DiskFile, applied: Option<u64>) -> io::Result<(u64, u64)> {
    let length = file.len()?;
    let mut window = TAIL_BYTES;
    loop {
        let from = length.saturating_sub(window);
        let mut tail = vec![0; (length - from) as usize];
        file.read_at(&mut tail, from)?;
        // A line starts after the end of another line, or at the start of the file.
        let mut begin = match (from, tail.iter().position(|byte| *byte == b'\n')) {
            (0, _) => 0,
            (_, Some(end)) => end + 1,
            (_, None) => tail.len(),
        };
        let mut found = (from == 0).then_some((0, 0));
        while let Some(size) = tail[begin..].iter().position(|byte| *byte == b'\n') {
            let line = serde_json::from_slice::<Head>(&tail[begin..begin + size]);
            match line {
                Ok(Head { seq, .. }) if Some(seq) <= applied => {
                    found = Some((from + (begin + size + 1) as u64, seq))
                }
                _ => break,
            }
            begin += size + 1;
        }
        if let Some(found) = found {
            return Ok(found);
        }
        if window > MAX_TAIL_BYTES {
            return Err(damaged(format!(
                "the last {window} bytes of the audit log hold no entry that the tables have: it \
                belongs to other tables; move it away"
            )));
        }
        window = window.saturating_mul(2);
    }
}

/// The part of a line that is needed to cut the file.
#[derive(Deserialize)]
pub(crate) struct Head {
    pub(crate) seq: u64,
    #[serde(rename = "term")]
    _term: u64,
}

/// Returns the contents of a file after it was cut back to `applied`. Used by the fuzz target.
#[cfg(test)]
pub(crate) fn cut(bytes: &[u8], applied: u64) -> (Vec<u8>, u64) {
    let disk = testkit::sim_disk::SimDisk::new(1);
    platform::disk::replace(&disk, Path::new("/log"), bytes).expect("room");
    let file = disk.open(Path::new("/log")).expect("it is there");
    let (end, last) = place_to_cut(file.as_ref(), Some(applied)).expect("readable");
    (bytes[..end as usize].to_vec(), last)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use testkit::sim_disk::SimDisk;

    use super::*;

    fn blank(index: u64) -> LogEntry {
        LogEntry {
            at: EntryId { term: 1, index },
            kind: Kind::Blank,
            body: bytes::Bytes::new(),
        }
    }

    fn open(disk: &SimDisk, applied: Option<u64>) -> ChangeLog {
        let failure = Failure::new(Path::new("/"), Arc::new(disk.clone()));
        ChangeLog::open(Path::new("/audit.jsonl"), applied, disk, failure).unwrap()
    }

    fn text(disk: &SimDisk) -> String {
        String::from_utf8(platform::disk::read(disk, Path::new("/audit.jsonl")).unwrap()).unwrap()
    }

    #[test]
    fn the_file_is_cut_back_to_the_tables() {
        let torn = r#"{"seq":5,"te"#;
        let garbled = "not json\n";
        // (bytes after entries 0 to 4, applied entry of the tables, last line that remains)
        let table = [
            ("", Some(4), Some(4)),
            ("", Some(9), Some(4)),
            ("", Some(2), Some(2)),
            ("", Some(0), Some(0)),
            ("", None, None),
            (torn, Some(4), Some(4)),
            (torn, Some(3), Some(3)),
            (garbled, Some(9), Some(4)),
        ];
        for (tail, applied, kept) in table {
            let disk = SimDisk::new(1);
            let log = open(&disk, None);
            log.append(&(0..5).map(blank).collect::<Vec<_>>()).unwrap();
            drop(log);
            let file = disk.open(Path::new("/audit.jsonl")).unwrap();
            file.write_at(tail.as_bytes(), file.len().unwrap()).unwrap();
            let log = open(&disk, applied);
            let lines = kept.map_or(0, |kept| kept as usize + 1);
            assert_eq!(text(&disk).lines().count(), lines, "{tail:?} {applied:?}");
            assert_eq!(log.last(), kept.unwrap_or(0), "{tail:?} {applied:?}");
            log.append(&[blank(100)]).unwrap();
            assert_eq!(
                text(&disk).lines().last(),
                Some(r#"{"seq":100,"term":1,"ts":""}"#),
                "{tail:?} {applied:?}"
            );
        }
    }

    /// The position is found from the end of the file, even if the file is much longer than the
    /// first search.
    #[test]
    fn a_long_file_is_cut_from_its_end() {
        let disk = SimDisk::new(1);
        open(&disk, None)
            .append(&(0..20_000).map(blank).collect::<Vec<_>>())
            .unwrap();
        assert!(text(&disk).len() as u64 > 4 * TAIL_BYTES);
        for applied in [19_999, 19_000, 15_000, 3] {
            assert_eq!(open(&disk, Some(applied)).last(), applied);
            assert_eq!(text(&disk).lines().count() as u64, applied + 1);
        }
    }
}
