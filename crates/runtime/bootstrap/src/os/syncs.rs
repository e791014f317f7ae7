//! Makes files and directories durable. Use these functions instead of the methods of [`File`].
//!
//! On macOS, the standard library syncs with `F_FULLFSYNC`, which also flushes the drive's cache.
//! Some file systems, such as most SMB shares, do not have that call, but do have `fsync`.

use std::fs::File;
use std::io;

use rustix::io::Errno;

/// Whether the standard library syncs with `F_FULLFSYNC`.
const USES_FULL_FSYNC: bool = cfg!(target_vendor = "apple");

/// Waits until the content and the attributes of a file, or the names in a directory, are durable.
pub fn sync_all(file: &File) -> io::Result<()> {
    or_fsync(file.sync_all(), USES_FULL_FSYNC, || rustix::fs::fsync(file))
}

/// Waits until the content and the length of a file are durable.
pub fn sync_data(file: &File) -> io::Result<()> {
    or_fsync(file.sync_data(), USES_FULL_FSYNC, || {
        rustix::fs::fsync(file)
    })
}

/// Calls `fsync` if the file system does not have `F_FULLFSYNC`. Any other failure is final,
/// because a second sync can report success for pages that the first one has lost.
fn or_fsync(
    synced: io::Result<()>,
    was_full_fsync: bool,
    fsync: impl FnOnce() -> rustix::io::Result<()>,
) -> io::Result<()> {
    match synced {
        Err(error) if was_full_fsync && Errno::from_io_error(&error) == Some(Errno::NOTSUP) => {
            Ok(fsync()?)
        }
        synced => synced,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unsupported_full_sync_falls_back() {
        #[rustfmt::skip]
        let cases = [
            // first sync        full   fsync            result
            (Ok(()),             true,  Err(Errno::IO),  Ok(())),
            (Err(Errno::NOTSUP), true,  Ok(()),          Ok(())),
            (Err(Errno::NOTSUP), true,  Err(Errno::IO),  Err(Errno::IO)),
            (Err(Errno::IO),     true,  Ok(()),          Err(Errno::IO)),
            (Err(Errno::NOSPC),  true,  Ok(()),          Err(Errno::NOSPC)),
            (Err(Errno::NOTSUP), false, Ok(()),          Err(Errno::NOTSUP)),
        ];
        for (first, is_full, fsync, expected) in cases {
            let result = or_fsync(first.map_err(io::Error::from), is_full, || fsync);
            let result = result.map_err(|error| Errno::from_io_error(&error).unwrap());
            assert_eq!(result, expected, "{first:?} {is_full} {fsync:?}");
        }
    }
}
