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

/// Bytes in a step of background work that need not give way to clients.
pub const LONG_STEP: u64 = 1 << 20;

/// Bytes in a step beside the writes of clients. An SSD needs less time for them than for a sync.
pub const SHORT_STEP: u64 = 64 << 10;

/// A short step that takes longer than this has probably moved the head of a hard disk. Short steps
/// would then only multiply the seeks.
pub const SEEK: Duration = Duration::from_millis(2);

/// The disk counts as a hard disk if this many first steps all take that long.
const PROBES: u64 = 4;

/// A pause lasts this many times as long as its step, so paced steps get a fifth of the time.
const PAUSE_FACTOR: u32 = 4;

/// Pacing ends when the current file has had no write for this long.
const IDLE: Duration = Duration::from_millis(200);

/// The progress of the writer of the current file, which sets the pace for the next file.
#[derive(Debug, Default)]
pub struct Prefill {
    /// How much of the next file must be filled by now. It only grows during a fill, so that a late
    /// fill stays urgent after the writer has moved on to another file.
    due_percent: AtomicU64,
    /// The number of the writer's writes.
    writes: AtomicU64,
}

impl Prefill {
    /// Records that the current file of `size` bytes is used up to `end`. The filling begins when
    /// that file is half full, and must be complete when seven eighths are used.
    pub fn note_position(&self, end: u64, size: u64) {
        let percent = end.saturating_sub(size / 2) * 100 / (size * 3 / 8).max(1);
        self.due_percent.fetch_max(percent, Ordering::Relaxed);
        self.writes.fetch_add(1, Ordering::Relaxed);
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
        self.due_percent.store(0, Ordering::Relaxed);
        let zeros = vec![0; LONG_STEP.min(bytes) as usize];
        let mut fastest = Duration::MAX;
        let mut seen_writes = 0;
        let mut quiet = Duration::ZERO;
        let mut at = 0;
        while at < bytes {
            let writes = self.writes.load(Ordering::Relaxed);
            if std::mem::replace(&mut seen_writes, writes) != writes {
                quiet = Duration::ZERO;
            }
            let due_percent = self.due_percent.load(Ordering::Relaxed);
            let is_hard_disk = at >= PROBES * SHORT_STEP && fastest > SEEK;
            let gives_way = due_percent < 100 && quiet < IDLE && !is_hard_disk;

            let step = if gives_way { SHORT_STEP } else { LONG_STEP }.min(bytes - at);
            let took = write(&zeros[..step as usize], at)?;
            at += step;
            fastest = fastest.min(took);
            if gives_way && at * 100 > bytes * due_percent {
                let pause = took.min(SEEK) * PAUSE_FACTOR;
                sleep(pause);
                quiet += took + pause;
            }
        }
        Ok(())
    }
}

/// Writes `bytes` zeros to an empty file at full speed.
pub fn fill(file: &dyn DiskFile, bytes: u64) -> io::Result<()> {
    let zeros = vec![0; LONG_STEP.min(bytes) as usize];
    for at in (0..bytes).step_by(LONG_STEP as usize) {
        file.write_at(&zeros[..LONG_STEP.min(bytes - at) as usize], at)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeros_are_paced_only_while_that_helps_a_writer() {
        const BYTES: u64 = 8 << 20;
        let (fast, slow) = (SEEK / 2, 4 * SEEK);
        // The writer's file has 80 bytes. It reports these positions during the first steps, and
        // then repeats the last one, if there is one.
        #[rustfmt::skip]
        let cases: [(_, &[u64], _, _, _); 6] = [
            // case               positions  time of a step  steps  pauses
            ("an SSD",            &[40],     fast,           128,   128),
            ("half is due",       &[55],     fast,           128,   65),
            ("the file is full",  &[80],     fast,           9,     1),
            ("the next file",     &[80, 0],  fast,           9,     1),
            ("an idle writer",    &[],       fast,           46,    40),
            ("a hard disk",       &[40],     slow,           12,    4),
        ];
        for (case, positions, took, steps, pauses) in cases {
            let prefill = Prefill::default();
            let (mut end, mut counts) = (0, (0_usize, 0));
            let write = |zeros: &[u8], at| {
                assert_eq!(at, end, "{case}");
                end += zeros.len() as u64;
                if let Some(position) = positions.get(counts.0).or(positions.last()) {
                    prefill.note_position(*position, 80);
                }
                counts.0 += 1;
                Ok(took)
            };
            prefill.fill_with(BYTES, |_| counts.1 += 1, write).unwrap();
            assert_eq!((end, counts), (BYTES, (steps, pauses)), "{case}");
        }
    }
}
