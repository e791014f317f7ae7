//! Fills the next file of a log with zeros, without delaying the writes to its current file.
//!
//! The blocks of a filled file are allocated and its length is final, so a later write changes no
//! metadata of the file system. That halves the time of its sync. But the sync of a client waits
//! for all zeros that the disk has received before it. So the zeros are written in short steps with
//! pauses, for as long as that finishes the next file before the current one is full.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use super::DiskFile;

/// Bytes in a step that is not paced.
const LONG_STEP: u64 = 1 << 20;

/// Bytes in a paced step. An SSD writes them in less time than it needs for a sync.
const SHORT_STEP: u64 = 64 << 10;

/// A pause lasts this many times as long as its step, so paced steps get a tenth of the time.
const PAUSE_FACTOR: u32 = 9;

/// A short step that takes longer than this has probably moved the head of a hard disk.
const SEEK: Duration = Duration::from_millis(2);

/// If this many first steps all take that long, pacing ends, because it would multiply the seeks.
const PROBES: u64 = 4;

/// How much of the next file must be filled by now, according to the writer of the current file.
#[derive(Debug, Default)]
pub struct Prefill {
    due_percent: AtomicU64,
}

impl Prefill {
    /// Records that the current file of `size` bytes is used up to `end`. The filling begins when
    /// that file is half full, and must be complete when seven eighths are used.
    pub fn note_position(&self, end: u64, size: u64) {
        let percent = end.saturating_sub(size / 2) * 100 / (size * 3 / 8).max(1);
        self.due_percent.store(percent, Ordering::Relaxed);
    }

    /// Writes `bytes` zeros to an empty file, and pauses while it is ahead of the writer. Blocks,
    /// so the caller must hold no lock.
    pub fn fill_paced(&self, file: &dyn DiskFile, bytes: u64) -> io::Result<()> {
        // Simulated time stands still during a disk job, so a simulation never sleeps here.
        self.fill_with(bytes, std::thread::sleep, |zeros, at| {
            let begun = Instant::now();
            file.write_at(zeros, at).map(|()| begun.elapsed())
        })
    }

    fn fill_with(
        &self,
        bytes: u64,
        mut sleep: impl FnMut(Duration),
        mut write: impl FnMut(&[u8], u64) -> io::Result<Duration>,
    ) -> io::Result<()> {
        let zeros = vec![0; LONG_STEP.min(bytes) as usize];
        let mut fastest = Duration::MAX;
        let mut at = 0;
        while at < bytes {
            let is_behind = at * 100 < bytes * self.due_percent.load(Ordering::Relaxed);
            let is_hard_disk = at >= PROBES * SHORT_STEP && fastest > SEEK;
            let is_paced = !is_behind && !is_hard_disk;
            let step = if is_paced { SHORT_STEP } else { LONG_STEP }.min(bytes - at);
            let took = write(&zeros[..step as usize], at)?;
            at += step;
            fastest = fastest.min(took);
            if is_paced {
                sleep(took.min(SEEK) * PAUSE_FACTOR);
            }
        }
        Ok(())
    }
}

/// Writes `bytes` zeros to an empty file at full speed.
pub fn fill(file: &dyn DiskFile, bytes: u64) -> io::Result<()> {
    let overdue = Prefill {
        due_percent: AtomicU64::new(100),
    };
    overdue.fill_paced(file, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeros_are_paced_unless_they_are_overdue_or_the_disk_seeks() {
        const BYTES: u64 = 8 << 20;
        let (fast, slow) = (SEEK / 10, 4 * SEEK);
        #[rustfmt::skip]
        let cases = [
            // case                 used of 80  time of a step  steps  pauses
            ("an SSD",              40,         fast,           128,   128),
            ("half is due",         55,         fast,           68,    64),
            ("the file is full",    80,         fast,           8,     0),
            ("a hard disk",         40,         slow,           12,    4),
        ];
        for (case, used, took, steps, pauses) in cases {
            let prefill = Prefill::default();
            prefill.note_position(used, 80);
            let (mut end, mut counts) = (0, (0, 0));
            let write = |zeros: &[u8], at| {
                assert_eq!(at, end, "{case}");
                end += zeros.len() as u64;
                counts.0 += 1;
                Ok(took)
            };
            prefill.fill_with(BYTES, |_| counts.1 += 1, write).unwrap();
            assert_eq!((end, counts), (BYTES, (steps, pauses)), "{case}");
        }
    }
}
