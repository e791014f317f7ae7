//! The chunks that the store has listed for a backup run, in their order.
//!
//! The list is cut into *windows*, which the run copies one after the other. Each full window waits
//! in a temporary file, or in memory if that file cannot be written.

use std::collections::VecDeque;
use std::io;

use admin_api::recovery::offsite::Chunk;
use anyhow::{Context as _, Result};
use platform::disk::DiskFile;

use crate::context::Context;
use crate::format::{decode_chunks, encode_chunks};

pub struct Listing {
    context: Context,
    file: Option<Box<dyn DiskFile>>,
    file_bytes: u64,
    full_windows: VecDeque<Window>,
    open_window: Vec<Chunk>,
    /// Number of all chunks.
    pub count: usize,
    /// The bytes of the chunks that the target lacks. A chunk counts each time that it is listed.
    pub bytes_to_fetch: u64,
}

enum Window {
    InMemory(Vec<Chunk>),
    InFile { offset: u64, bytes: usize },
}

impl Listing {
    pub fn new(context: Context) -> Self {
        Self {
            context,
            file: None,
            file_bytes: 0,
            full_windows: VecDeque::new(),
            open_window: Vec::new(),
            count: 0,
            bytes_to_fetch: 0,
        }
    }

    /// Appends a chunk. `needs_fetch` says that the target lacks it.
    pub fn push(&mut self, chunk: Chunk, needs_fetch: bool) {
        self.open_window.push(chunk);
        self.count += 1;
        if needs_fetch {
            self.bytes_to_fetch += u64::from(chunk.length);
        }
        // Use only half of the limit, because the run needs further memory for each chunk.
        if self.open_window.len() >= self.context.chunks_in_memory() / 2 {
            let chunks = std::mem::take(&mut self.open_window);
            // A lack of temporary space must not stop the backup.
            let window = self.write(&chunks).unwrap_or(Window::InMemory(chunks));
            self.full_windows.push_back(window);
        }
    }

    /// Removes the first window, and returns its chunks.
    pub fn pop(&mut self) -> Result<Option<Vec<Chunk>>> {
        match self.full_windows.pop_front() {
            None => Ok(Some(std::mem::take(&mut self.open_window))
                .filter(|open_window| !open_window.is_empty())),
            Some(Window::InMemory(chunks)) => Ok(Some(chunks)),
            Some(Window::InFile { offset, bytes }) => {
                let read_error = "the temporary list of the chunks cannot be read; check TMPDIR";
                let mut encoded = vec![0; bytes];
                let file = self.file.as_ref().context(read_error)?;
                file.read_at(&mut encoded, offset).context(read_error)?;
                decode_chunks(&encoded).context(read_error).map(Some)
            }
        }
    }

    fn write(&mut self, chunks: &[Chunk]) -> io::Result<Window> {
        let file = match self.file.take() {
            Some(file) => file,
            None => self.context.scratch_file()?,
        };
        let encoded = encode_chunks(chunks);
        let offset = self.file_bytes;
        self.file.insert(file).write_at(&encoded, offset)?;
        self.file_bytes += encoded.len() as u64;
        Ok(Window::InFile {
            offset,
            bytes: encoded.len(),
        })
    }
}
