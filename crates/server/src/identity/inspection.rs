//! Inspects what is at the path of a disk, without changing it. A starting server reads all its
//! disks concurrently, and with a deadline.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use admin_api::endpoints::responses::DiskCondition;
use futures_util::future::join_all;
use membership::disks::new_drive::{self, OwnPaths};
use membership::disks::{Drive, Inspection, Inspections};
use platform::Disk;
use platform::disk::file_systems::FileSystems;
use platform::poison::Marker;

use crate::data_dir::DataDir;
use crate::identity::disk_labels::{self, LABEL};
use crate::process::environment::Platform;

/// Time after which the server starts without a disk that does not respond. If the server has used
/// that disk before, it opens the disk later, as soon as the disk responds.
pub const RESPONDS_WITHIN: Duration = Duration::from_secs(5);

/// Name of the data node's directory below the mount point of its disk.
pub const NODE_DIR: &str = "kvfs";

/// The suggested folder for a disk on a drive of MinIO, which ignores hidden folders.
pub const BESIDE_MINIO: &str = ".kvfs";

/// The directory by which a drive of MinIO is recognized.
const MINIO_DIR: &str = ".minio.sys";

/// Maximum number of names that are read from a directory to see whether a drive is new. A new
/// drive has far fewer in each directory.
const MAX_ENTRIES: usize = 32;

/// What an inspection needs to know about the machine.
#[derive(Clone)]
pub struct Inspector {
    pub file_systems: Arc<dyn FileSystems>,
    system: Arc<dyn Disk>,
    data_dir: PathBuf,
}

/// Inspects the disks at these paths.
pub async fn all(platform: &Platform, data_dir: &DataDir, paths: BTreeSet<PathBuf>) -> Inspections {
    let inspections = paths.into_iter().map(|path| async move {
        let inspector = Inspector::new(platform, data_dir);
        let job = move |at: &DataDir| Ok(inspector.inspect(at.disk.clone(), &at.path));
        let found = on_disk(platform, &path, job).await;
        let found = found.unwrap_or_else(|error| failed(&error));
        if let Some(error) = &found.error {
            tracing::error!(path = %path.display(), %error,
                "a disk cannot be read; starting without it. Check that the disk is mounted, and \
                 that this user may read it");
        }
        (path, found)
    });
    join_all(inspections).await.into_iter().collect()
}

/// Returns an inspection that has only the drive of the data directory, for a data node in there.
pub async fn of_data_dir(platform: &Platform, data_dir: &DataDir) -> Inspection {
    let inspector = Inspector::new(platform, data_dir);
    let drive = on_disk(platform, &data_dir.path, move |at| {
        inspector.drive(&at.path, true)
    });
    Inspection {
        // Without the drive, an empty data node merely needs a command.
        drive: drive.await.ok(),
        ..Inspection::default()
    }
}

/// Runs a job in the directory `path`. Fails with `TimedOut` if its disk hangs. The job must only
/// read, because it may continue when another disk is at that path.
pub async fn on_disk<T: Send + 'static>(
    platform: &Platform,
    path: &Path,
    job: impl FnOnce(&DataDir) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let directory = DataDir {
        disk: (platform.disk_at)(path),
        path: path.into(),
    };
    in_directory(directory, job).await
}

/// Runs a job on the disk of `directory`. Fails with `TimedOut` if that disk hangs.
pub async fn in_directory<T: Send + 'static>(
    directory: DataDir,
    job: impl FnOnce(&DataDir) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let disk = directory.disk.clone();
    let done = platform::disk::run(&*disk, move || job(&directory));
    tokio::time::timeout(RESPONDS_WITHIN, done).await?
}

impl Inspector {
    /// Returns the inspector of the server with this data directory.
    pub fn new(platform: &Platform, data_dir: &DataDir) -> Self {
        Self {
            file_systems: platform.file_systems.clone(),
            system: data_dir.disk.clone(),
            data_dir: data_dir.path.clone(),
        }
    }

    /// Inspects the disk at `path`. Blocks.
    pub fn inspect(&self, disk: Arc<dyn Disk>, path: &Path) -> Inspection {
        let file_system = |path: &Path| self.system.file_system(path).ok();
        let system = [
            file_system("/".as_ref()),
            self.data_dir.ancestors().find_map(file_system),
        ];
        let path = path.to_path_buf();
        let mount = DataDir { disk, path };
        let found = inspect(&mount, &system).unwrap_or_else(|error| failed(&error));
        let may_be_new = found.fault.is_none() && found.disk_labels.is_none();
        let mut found = Inspection {
            // An error here would also have made the disk unreadable above.
            drive: self.drive(&mount.path, may_be_new).ok(),
            ..found
        };
        found.minio_folder = found
            .drive
            .as_ref()
            .and_then(|drive| visible_folder(&*mount.disk, &drive.path));
        let data_dir = self.file_systems.resolve(&self.data_dir);
        found.has_data_dir = found.contains(&data_dir, system[1]);
        found
    }

    /// Describes the file system at `path`. Looks for other files only if it `may_be_new`. Blocks.
    fn drive(&self, path: &Path, may_be_new: bool) -> io::Result<Drive> {
        let file_systems = &self.file_systems;
        let mut candidates = [path].into_iter().chain(platform::disk::ancestors(path));
        let (existing, directory) = loop {
            let candidate = candidates.next().ok_or(ErrorKind::NotFound)?;
            match file_systems.identify(candidate) {
                Ok(directory) => break (candidate, directory),
                // A directory that may not be searched hides what is below it.
                Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        };

        let resolved = file_systems.resolve(path);
        let mut mount = file_systems.mount_of(&resolved)?;
        // The table also lists a mount that a later mount above it hides. So make sure that this
        // file system really begins at the mount point.
        let is_own = |path: &Path| {
            let found = file_systems.identify(path);
            found.is_ok_and(|found| found.file_system == directory.file_system)
        };
        mount.is_whole &= is_own(&mount.point) && !mount.point.parent().is_some_and(is_own);
        let own = OwnPaths {
            mount_point: &mount.point,
            disk: &resolved,
            data_dir: &file_systems.resolve(&self.data_dir),
        };
        let entries = |directory: &Path| file_systems.entries(directory, MAX_ENTRIES);
        // A directory that cannot be listed may have anything.
        let is_alone = mount.point != Path::new("/")
            && matches!(new_drive::has_files_beside(own, entries), Ok(false));
        let is_empty =
            may_be_new && is_alone && matches!(new_drive::has_other_files(own, entries), Ok(false));
        let has_data_dir = own.data_dir.starts_with(&mount.point) || is_own(own.data_dir);
        Ok(Drive {
            has_data_dir,
            required_owner: file_systems.required_owner(existing),
            existing: existing.into(),
            path: resolved,
            directory,
            mount,
            has_other_files: !is_empty,
            has_files_beside: !is_alone,
        })
    }
}

/// Reads the files that identify the disk at one path. `system` has the ids of the file systems of
/// `/` and of the data directory. Blocks.
pub fn inspect(mount: &DataDir, system: &[Option<u64>]) -> io::Result<Inspection> {
    let DataDir { disk, path } = mount;
    let file_system = if_present(disk.file_system(path))?;
    let of_parent = path
        .parent()
        .and_then(|parent| disk.file_system(parent).ok());
    let label = if_present(platform::disk::read(&**disk, &path.join(LABEL)))?;
    let directory = path.join(NODE_DIR);
    let disk_labels = disk_labels::read(mount, &directory);
    let of_error = disk_labels.as_ref().err().map(failed);
    Ok(Inspection {
        label: label.and_then(|bytes| parse_label(&String::from_utf8_lossy(&bytes))),
        has_failed_sync: disk.exists(Marker::of(&directory).path()),
        disk_labels: disk_labels.unwrap_or_default(),
        file_system,
        is_mount_point: of_parent != file_system,
        is_on_system_disk: file_system.is_some()
            && of_parent == file_system
            && system.contains(&file_system),
        has_minio: disk.exists(&path.join(MINIO_DIR)),
        ..of_error.unwrap_or_default()
    })
}

/// Returns the visible folder on a drive of MinIO that is or contains `path`, which must be
/// absolute and without symbolic links. Blocks.
pub fn visible_folder(disk: &dyn Disk, path: &Path) -> Option<PathBuf> {
    let is_visible = |folder: &&Path| {
        let name = folder.file_name();
        name.is_some_and(|name| !name.as_encoded_bytes().starts_with(b"."))
            && disk.exists(&folder.with_file_name(MINIO_DIR))
    };
    path.ancestors().find(is_visible).map(PathBuf::from)
}

/// Returns the inspection of a disk that cannot be read.
pub fn failed(error: &io::Error) -> Inspection {
    let fault = if error.kind() == ErrorKind::TimedOut {
        DiskCondition::Hanging
    } else {
        DiskCondition::Dead
    };
    Inspection {
        fault: Some(fault),
        error: Some(error.to_string()),
        is_denied: error.kind() == ErrorKind::PermissionDenied,
        ..Inspection::default()
    }
}

fn if_present<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

fn parse_label(text: &str) -> Option<(String, u32)> {
    let (name, slot) = text.trim().split_once('/')?;
    Some((name.into(), slot.parse().ok()?))
}
