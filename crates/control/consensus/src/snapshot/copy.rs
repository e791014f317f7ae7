//! Copies tables to a new file with two threads. One reads the rows, and passes them through a
//! snapshot stream, which verifies their order and their numbers. The other one writes them.

use std::io;
use std::sync::{Arc, mpsc};

use meta::Table;
use platform::disk::Disk;
use platform::sync::Mutex;

use super::format::SnapshotError;
use super::read::Reader;
use super::write::Writer;

/// Number of frames in a batch, which is written in one transaction. They have about 2 MiB.
const BATCH_FRAMES: usize = 8;

/// Both ends of a stream, and the rows that have last passed through it.
pub(super) struct Batch {
    pub writer: Writer,
    pub reader: Reader,
    /// The table and the encoded rows of each frame.
    pub frames: Vec<(Table, Vec<u8>)>,
    pub is_last: bool,
}

impl Batch {
    /// Reads the next frames.
    pub fn read(mut writer: Writer, mut reader: Reader) -> Result<Self, SnapshotError> {
        let mut frames = Vec::new();
        let mut is_last = false;
        while !is_last && frames.len() < BATCH_FRAMES {
            match writer.next_block()? {
                Some(bytes) => reader.push(&bytes, &mut |block| {
                    frames.push((block.table, block.rows.to_vec()));
                    Ok(())
                })?,
                None => is_last = true,
            }
        }
        Ok(Self {
            writer,
            reader,
            frames,
            is_last,
        })
    }
}

/// A batch that another thread may be reading.
pub(super) struct NextBatch {
    /// The stream, until one of the two threads takes it.
    stream: Arc<Mutex<Option<(Writer, Reader)>>>,
    result: mpsc::Receiver<Result<Batch, SnapshotError>>,
}

impl NextBatch {
    /// Asks another thread to read the next batch.
    pub fn begin(writer: Writer, reader: Reader, disk: &dyn Disk) -> Self {
        let stream = Arc::new(Mutex::new(Some((writer, reader))));
        let (sender, result) = mpsc::sync_channel(1);
        let shared = stream.clone();
        disk.spawn(Box::new(move || {
            let taken = shared.lock().take();
            if let Some((writer, reader)) = taken {
                // Nobody receives the batch if writing the previous one has failed.
                drop(sender.send(Batch::read(writer, reader)));
            }
        }));
        Self { stream, result }
    }

    /// Returns the batch. If the other thread has not begun, this thread reads it. So it never
    /// waits for a job that has no thread, as in a simulation.
    pub fn finish(self) -> Result<Batch, SnapshotError> {
        let taken = self.stream.lock().take();
        match taken {
            Some((writer, reader)) => Batch::read(writer, reader),
            None => self.result.recv().map_err(io::Error::other)?,
        }
    }
}
