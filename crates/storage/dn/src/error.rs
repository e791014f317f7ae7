//! The errors that a data node reports when it cannot open or trust its disk.

use std::io;
use std::path::PathBuf;

use domain::codec::CodecError;
pub use platform::disk::durable::DiskError;
use platform::disk::revocable::is_revoked;

/// The reason why a directory could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// An operation failed, or another process uses the directory.
    #[error("cannot open data directory {path}: {source}")]
    Disk {
        /// The directory.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// The directory has the on-disk format of an earlier version (format 1), and must be
    /// converted.
    #[error("{path} was written by an earlier version of kvfs (format 1), and must be converted")]
    NeedsMigration {
        /// The directory.
        path: PathBuf,
    },
    /// The disk header, the file that identifies the node, is invalid.
    #[error("{path}: {source}")]
    DiskHeader {
        /// The file of the disk header.
        path: PathBuf,
        /// The error.
        source: CodecError,
    },
}

/// Turns a sync that a revoked disk has refused into an ordinary error. That sync has never reached
/// the device, and no later call will, so it is no reason to distrust the disk.
pub(crate) fn excuse_revoked(trouble: DiskError) -> DiskError {
    match trouble {
        DiskError::Sync(error) if is_revoked(&error) => DiskError::Io(error),
        other => other,
    }
}

/// Returns the error of a disk that does not return what it has stored.
pub(crate) fn wrong_bytes() -> std::io::Error {
    std::io::Error::other("the disk returns different bytes from those that were written")
}
