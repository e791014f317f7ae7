//! A write that survives a power failure, whole or not at all.
//!
//! A file system keeps changes in memory, and writes them later in any order. So each step must be
//! durable before the next one relies on it: the bytes before the name, and the name before the
//! acknowledgement. A rename replaces a name in one step, so nobody sees half a file.
//!
//! This costs two syncs for each file. Small chunks are therefore appended to a shared file
//! instead, and synced together (see `dn::segments`).
//!
//! Source: Pillai et al., "All File Systems Are Not Created Equal", OSDI 2014.

use std::io;
use std::path::Path;

use super::{Disk, DiskFile, ancestors};
use crate::pages::POOLED_FROM;

/// An error of the disk.
#[derive(Debug)]
pub enum DiskError {
    /// The operation failed, but the disk can still be used.
    Io(io::Error),
    /// A sync failed. The disk must not be written any more (see [`crate::poison`]).
    Sync(io::Error),
}

/// Stores `bytes` durably as the file `path`, replacing an existing file. After an error other than
/// `Sync`, that file has not changed.
///
/// `temporary` is an unused path on the same file system. The caller removes what is left there.
pub fn write(
    disk: &dyn Disk,
    temporary: &Path,
    path: &Path,
    bytes: &[u8],
) -> Result<(), DiskError> {
    let file = create(disk, temporary, bytes.len()).map_err(DiskError::Io)?;
    file.write_at(bytes, 0).map_err(DiskError::Io)?;
    file.sync_data().map_err(DiskError::Sync)?;
    drop(file);

    // Opening the directory can fail if too many files are open. So do it first, while nothing has
    // changed.
    let names = disk.open_dir(directory_of(path)).map_err(DiskError::Io)?;
    disk.rename(temporary, path).map_err(DiskError::Io)?;
    names.sync().map_err(DiskError::Sync)
}

/// Creates an empty file that will get `length` bytes.
fn create(disk: &dyn Disk, path: &Path, length: usize) -> io::Result<Box<dyn DiskFile>> {
    let file = disk.create(path)?;
    if length < POOLED_FROM {
        return Ok(file);
    }
    // Use direct I/O. The sync follows at once, so the page cache would only add a copy.
    disk.open_for_blocks(path)
}

fn directory_of(path: &Path) -> &Path {
    ancestors(path).next().unwrap_or(path)
}
