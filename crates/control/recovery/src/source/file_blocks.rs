//! Reads a file block by block, without blocking the runtime.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use platform::{Disk, disk};

/// Number of bytes that are read at once.
const BLOCK_BYTES: u64 = 1 << 20;

/// The position in a file.
pub struct FileBlocks {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    offset: u64,
}

impl FileBlocks {
    pub fn new(disk: Arc<dyn Disk>, path: &Path) -> Self {
        Self {
            disk,
            path: path.into(),
            offset: 0,
        }
    }

    /// Returns the next block, or `None` at the end of the file.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let (files, path, offset) = (self.disk.clone(), self.path.clone(), self.offset);
        let read = move || {
            let file = files.open_read_only(&path)?;
            let length = file.len()?.saturating_sub(offset).min(BLOCK_BYTES);
            if length == 0 {
                return Ok(None);
            }
            let mut block = vec![0; length as usize];
            file.read_at(&mut block, offset)?;
            Ok(Some(Bytes::from(block)))
        };
        let block = disk::run(&*self.disk, read).await?;
        self.offset += block.as_ref().map_or(0, |block| block.len() as u64);
        Ok(block)
    }
}
