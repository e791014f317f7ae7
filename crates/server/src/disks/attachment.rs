//! Gives a data node access to the disk at a path, in a way that the server can end at any time.
//!
//! The node's files are *anchored* to an open directory, so that a late write cannot reach whatever
//! is mounted at the path afterwards. They are also *revocable*, so that the disk can be unmounted.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::{Arc, Weak};

use membership::disks::Drive;
use platform::Disk;
use platform::disk::file_systems::FileSystems;
use platform::disk::revocable::RevocableDisk;
use platform::disk::vacant::VacantDirectory;
use platform::poison::Marker;

use crate::identity::inspection::{Inspector, NODE_DIR};

/// The file of the write test, beside the directory of the data node.
const TEST_FILE: &str = "kvfs.test";

/// The size of that file, which is that of a usual chunk. Some disks fail only for large files.
const TEST_BYTES: usize = 4 << 20;

/// The access of one data node to its disk.
pub struct Attachment {
    /// The files of the disk.
    pub files: Arc<RevocableDisk>,
    /// The drive as it was inspected before the node was opened.
    pub drive: Drive,
    /// The incarnation in the disk header at that time. `None` for an empty directory.
    pub incarnation: Option<String>,
    /// For an empty directory, the wrapper that knows whether the leader has begun to format it.
    vacancy: Option<Weak<VacantDirectory>>,
}

impl Attachment {
    /// Opens the directory of a formatted disk. `by_path` runs its jobs. Blocks.
    pub fn of_formatted(
        file_systems: &dyn FileSystems,
        by_path: Arc<dyn Disk>,
        drive: Drive,
        incarnation: String,
    ) -> io::Result<Self> {
        let anchored = anchor(file_systems, &drive)?;
        Ok(Self {
            files: Arc::new(RevocableDisk::new(anchored, by_path)),
            drive,
            incarnation: Some(incarnation),
            vacancy: None,
        })
    }

    /// Prepares the empty directory `path`, without touching it.
    pub fn of_empty(
        inspector: Inspector,
        by_path: Arc<dyn Disk>,
        path: &Path,
        drive: Drive,
        own_label: (String, u32),
    ) -> Self {
        let claim = {
            let by_path = by_path.clone();
            let path = path.to_path_buf();
            let drive = drive.clone();
            move || {
                // Inspect the path again while the directory is open. The disk may have been
                // exchanged in the last second, and the new one can have the same numbers.
                let anchored = anchor(&*inspector.file_systems, &drive)?;
                let found = inspector.inspect(by_path.clone(), &path);
                let is_unchanged = found.fault.is_none()
                    && found.disk_labels.is_none()
                    && found.label.is_none_or(|label| label == own_label)
                    && found.drive.is_some_and(|now| now.is_same(&drive));
                if is_unchanged {
                    Ok(anchored)
                } else {
                    Err(has_changed(&path))
                }
            }
        };
        let vacancy = Arc::new(VacantDirectory::new(
            by_path.clone(),
            &path.join(NODE_DIR),
            &drive.existing,
            Box::new(claim),
        ));
        Self {
            vacancy: Some(Arc::downgrade(&vacancy)),
            files: Arc::new(RevocableDisk::new(vacancy, by_path)),
            drive,
            incarnation: None,
        }
    }

    /// Returns whether the node has files open. That of an empty directory has none.
    pub fn is_in_use(&self) -> bool {
        let is_claimed = |vacancy: &Weak<VacantDirectory>| {
            vacancy
                .upgrade()
                .is_some_and(|vacancy| vacancy.is_claimed())
        };
        self.vacancy.as_ref().is_none_or(is_claimed)
    }
}

/// Writes a file to the disk at `path`, and reads it back from the device. Blocks.
pub fn test_writes(files: &dyn Disk, path: &Path) -> io::Result<()> {
    // A full disk is not a broken one, so it only gets a small file.
    let has_space = files.space(path)?.free > 4 * TEST_BYTES as u64;
    let length = if has_space { TEST_BYTES } else { 1 };
    let written = Vec::from_iter((0..length).map(|at| (at % 251) as u8));
    let mut read = vec![0; length];

    let path = path.join(TEST_FILE);
    remove_if_present(files, &path)?;
    let tested = files.create(&path).and_then(|file| {
        file.write_at(&written, 0)?;
        file.sync_data()?;
        file.read_uncached_at(&mut read, 0)
    });
    remove_if_present(files, &path)?;
    match tested {
        Err(error) if platform::disk::is_full(&error) => Ok(()),
        Ok(()) if read != written => Err(io::Error::other("it returns other bytes than it got")),
        tested => tested,
    }
}

/// Removes the marker of a failed sync from the disk at `path`. Blocks.
pub fn remove_marker(files: &dyn Disk, path: &Path) -> io::Result<()> {
    let directory = path.join(NODE_DIR);
    match remove_if_present(files, Marker::of(&directory).path()) {
        // The marker stays, so the disk only serves reads.
        Err(error) if error.kind() == ErrorKind::ReadOnlyFilesystem => Ok(()),
        removed => removed.and_then(|()| files.sync_dir(&directory)),
    }
}

/// Opens the directory that an inspection has found. Fails if another one has taken its place.
fn anchor(file_systems: &dyn FileSystems, drive: &Drive) -> io::Result<Arc<dyn Disk>> {
    let (anchored, directory) = file_systems.anchor(&drive.existing)?;
    if directory == drive.directory {
        Ok(anchored)
    } else {
        Err(has_changed(&drive.existing))
    }
}

fn has_changed(path: &Path) -> io::Error {
    io::Error::other(format!("{} has changed a moment ago", path.display()))
}

fn remove_if_present(files: &dyn Disk, path: &Path) -> io::Result<()> {
    match files.remove(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
