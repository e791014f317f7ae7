//! The interface to the mounts of a machine, with which a server follows a disk that is unmounted
//! or exchanged.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Disk;

/// The file systems of a machine. All functions block.
pub trait FileSystems: Send + Sync + 'static {
    /// Returns the absolute form of a path, without symbolic links in the part that exists.
    fn resolve(&self, path: &Path) -> PathBuf;

    /// Returns the mount that contains a path of [`Self::resolve`]. If the system has a mount
    /// table, this does not access the mount, and so returns even while its disk hangs.
    fn mount_of(&self, resolved: &Path) -> io::Result<MountEntry>;

    /// Returns the identity of the directory that is now at this path.
    fn identify(&self, directory: &Path) -> io::Result<DirectoryId>;

    /// Returns up to `limit` names in a directory. Unlike [`Disk::list`], it hides none.
    fn entries(&self, directory: &Path, limit: usize) -> io::Result<Vec<String>>;

    /// Returns the user and the group of this process as `UID:GID`, if it lacks the permission to
    /// create files in a directory.
    fn required_owner(&self, directory: &Path) -> Option<String>;

    /// Returns the user and the group of this process as `UID:GID`, if the owner of a file can be
    /// the reason why the process may not open it. That is never so for root.
    fn process_owner(&self) -> Option<String> {
        None
    }

    /// Opens a directory, and returns a disk that is *anchored* to it: paths below `directory` lead
    /// into the opened directory, even after something else has taken its place. The file system
    /// is busy, so that `umount` fails, until the disk and its files are dropped.
    fn anchor(&self, directory: &Path) -> io::Result<(Arc<dyn Disk>, DirectoryId)>;
}

/// A mounted file system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountEntry {
    /// The mount point.
    pub point: PathBuf,
    /// Tells this mount from others. A later mount can get the same number, unless a file of this
    /// one is still open.
    pub id: u64,
    /// Whether the mount is known to show the whole file system, and not one of its directories.
    pub is_whole: bool,
}

/// The identity of a directory. Another directory can get it once this one is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryId {
    /// The number of the file system.
    pub file_system: u64,
    /// The number of the directory in that file system.
    pub inode: u64,
}
