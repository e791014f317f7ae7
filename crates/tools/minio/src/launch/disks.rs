//! Turns the *drives*, the directories that `minio server` names, into the *disks* (for object
//! data) and the *data directory* (for metadata and secrets) of a kvfs store.
//!
//! With one directory, the whole store is in that directory's `.kvfs`. That is not a valid bucket
//! name, so MinIO's files can stay beside it. With several drives of MinIO, each has a disk in
//! [`ON_DRIVE`].

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use bootstrap::missing_mounts;
use rustix::fs::{Access, access};
use server::data_dir::DataDir;

use super::ranges::expand;
use crate::folders::has_plain_store;
use crate::volume::Volume;

/// The name of a data directory that is on a disk.
pub const ON_DISK: &str = ".kvfs";

/// The directory for object data on each of several drives of MinIO. It is separate from the data
/// directory, so that any drive can take over the data directory after a failure.
pub const ON_DRIVE: &str = ".kvfs/disk";

/// The volume of Bitnami's image of MinIO.
pub const BITNAMI: &str = "/bitnami/minio/data";

/// The variables in which set-ups for MinIO name its disks. The first one that is set counts.
pub const MINIO_DISKS: [&str; 2] = ["MINIO_VOLUMES", "MINIO_DATA_DIR"];

/// An empty file in [`ON_DISK`]. A store without it keeps the default settings of the first
/// MinIO-compatible image. It is a file and not a record in the metadata, because settings are read
/// before the metadata is open.
const DEFAULTS: &str = "minio-defaults";

/// Maximum number of drives of one server.
pub(super) const MAX_DISKS: usize = 256;

/// The directories of a store.
pub(super) struct Disks {
    /// The directories that the user has named.
    pub named: Vec<PathBuf>,
    /// The value for `KVFS_DISKS`.
    pub disks: Vec<PathBuf>,
    /// `None` for a store that `kvfs server` finds by itself.
    pub data_dir: Option<PathBuf>,
    /// Whether this start creates the store.
    pub is_new: bool,
}

impl Disks {
    /// Finds the directories, and writes nothing.
    pub fn find(patterns: &[String]) -> Result<Self> {
        let mut named = Vec::new();
        for pattern in patterns {
            ensure!(
                !pattern.contains(','),
                "{pattern}: the name of a disk cannot contain a comma"
            );
            for path in expand(pattern)? {
                named.push(
                    std::path::absolute(&path)
                        .with_context(|| format!("the directory {path:?}"))?,
                );
            }
        }
        let first = named.first().context("expected a directory")?.join(ON_DISK);
        let is_plain = named.iter().any(|disk| has_plain_store(disk));
        let is_begun = |disk: &PathBuf| {
            has_plain_store(&disk.join(ON_DISK)) || disk.join(ON_DISK).join("meta").exists()
        };
        let begun = with_metadata(&named).next();
        let begun = begun.or(named
            .iter()
            .find(|disk| is_begun(disk) && !is_replaced(disk, &named)));
        let has_drives = named.iter().any(|disk| disk.join(ON_DRIVE).exists());
        let has_minio = named.len() > 1 && named.iter().any(|disk| Volume::is_in(disk));
        if !is_plain && (has_drives || has_minio) {
            ensure!(
                has_drives || begun.is_none(),
                "this store has one directory, and can get more only when none has files of MinIO"
            );
            return Ok(Self::on_drives(&named, begun));
        }
        Ok(Self {
            disks: if is_plain || named.len() > 1 {
                named.clone()
            } else {
                vec![first.clone()]
            },
            data_dir: (!is_plain).then(|| begun.map_or(first, |disk| disk.join(ON_DISK))),
            is_new: !is_plain && begun.is_none(),
            named,
        })
    }

    /// Uses the drives that are mounted and writable. `begun` is the drive that already has the
    /// data directory.
    fn on_drives(named: &[PathBuf], begun: Option<&PathBuf>) -> Self {
        let mut ancestors = named[0].ancestors();
        let common = ancestors.find(|above| named.iter().all(|drive| drive.starts_with(above)));
        let is_mounted = |drive: &&PathBuf| {
            drive.join(ON_DRIVE).exists()
                || Volume::is_in(drive)
                || drive.is_dir() && device(drive) != common.and_then(device)
                || is_on_new_file_system(drive)
        };
        // A drive that is already in use always counts, because the server itself watches the
        // health of its disks.
        let is_healthy = |drive: &&PathBuf| {
            let existing = drive.ancestors().find(|path| path.exists());
            drive.join(ON_DISK).exists()
                || existing.is_some_and(|path| access(path, Access::WRITE_OK).is_ok())
        };
        let mut drives: Vec<_> = named.iter().filter(is_mounted).collect();
        // If no drive is writable, the process probably runs as the wrong user. Keep all drives
        // then, so that the error of the first write explains that.
        if drives.iter().any(is_healthy) {
            drives.retain(is_healthy);
        }
        let disks: Vec<_> = drives.iter().map(|drive| drive.join(ON_DRIVE)).collect();
        Self {
            named: named.into(),
            data_dir: begun
                // Prefer a drive that already has a disk, because an empty drive may be a new one
                // that is not accepted yet.
                .or(drives
                    .iter()
                    .copied()
                    .find(|drive| has_plain_store(&drive.join(ON_DRIVE))))
                .or(drives.first().copied())
                .map(|drive| drive.join(ON_DISK)),
            is_new: begun.is_none() && !disks.iter().any(|disk| has_plain_store(disk)),
            disks,
        }
    }

    /// Fails if several drives have metadata. That happens if a lost drive returns after a
    /// recovery, and either copy may then have changes that the other lacks.
    pub fn check_one_data_dir(&self) -> Result<()> {
        let found: Vec<_> = with_metadata(&self.named)
            .filter(|drive| self.disks.contains(&drive.join(ON_DRIVE)))
            .map(|drive| drive.join(ON_DISK).display().to_string())
            .collect();
        ensure!(
            found.len() < 2,
            "set KVFS_DATA_DIR to the data directory that was used last, because several have \
             metadata: {}",
            found.join(", ")
        );
        Ok(())
    }

    /// Fails if a new store would hide an existing store whose drives are not mounted. Without
    /// evidence of that, it returns a warning if several drives are on the root file system, which
    /// MinIO refuses.
    pub fn check_mounts(&self) -> Result<Option<String>> {
        if !self.is_new || self.named.iter().any(|drive| Volume::is_in(drive)) {
            return Ok(None);
        }
        if let Some(missing) = missing_mounts::find(&self.named) {
            bail!("{missing}");
        }
        let root = device(Path::new("/"));
        let mut drives = self.named.iter();
        let on_root = drives.find(|drive| drive.ancestors().find_map(device) == root);
        Ok(on_root.filter(|_| self.named.len() > 1).map(|drive| {
            format!(
                "this store is new and empty, and {} is on the root file system. If your drives \
                 are not mounted, stop the server, and mount them",
                drive.display()
            )
        }))
    }

    /// Names the directories that get no disk.
    pub fn warnings(&self) -> Vec<String> {
        let is_unused = |drive: &&PathBuf| !self.disks.iter().any(|disk| disk.starts_with(drive));
        let unused = self.named.iter().filter(is_unused);
        unused
            .map(|drive| {
                format!(
                    "{} is not used: it is not mounted, or not writable",
                    drive.display()
                )
            })
            .collect()
    }

    /// Returns whether the store was created with the current defaults.
    pub fn has_new_defaults(&self) -> bool {
        self.is_new
            || self
                .named
                .iter()
                .any(|disk| disk.join(ON_DISK).join(DEFAULTS).exists())
    }

    /// Creates the directories of a new store. For an existing store, a missing directory means
    /// that a disk is not mounted.
    pub fn create(&self) -> Result<()> {
        // A missing directory on one of several drives is created anyway, because `on_drives` has
        // already left out the drives that are not mounted.
        let is_added = |disk: &&PathBuf| {
            self.is_new || disk.ends_with(ON_DRIVE) && matches!(disk.try_exists(), Ok(false))
        };
        for disk in self.disks.iter().filter(is_added) {
            fs::create_dir_all(disk).with_context(|| {
                let owner = disk.ancestors().find_map(owner).unwrap_or_default();
                format!(
                    "creating {}. If this user may not write there, run the server as the owner \
                     (`--user {owner}` for a container), or give it the directory with `chown`",
                    disk.display()
                )
            })?;
        }
        // Write the file to each drive, so that it survives the loss of the drive with the
        // metadata.
        let has_new_defaults = self.has_new_defaults();
        for drive in self.named.iter().filter(|_| has_new_defaults) {
            let directory = &drive.join(ON_DISK);
            let is_used = self
                .disks
                .iter()
                .any(|disk| disk.starts_with(drive) && (self.is_new || has_plain_store(disk)));
            if !is_used || directory.join(DEFAULTS).exists() {
                continue;
            }
            let record = || {
                fs::create_dir_all(directory)?;
                bootstrap::os::sync_all(&fs::File::create(directory.join(DEFAULTS))?)?;
                bootstrap::os::sync_all(&fs::File::open(directory)?)
            };
            // A full or read-only drive must not stop a store that exists.
            if let Err(error) = record()
                && self.is_new
            {
                return Err(error).with_context(|| format!("writing to {}", directory.display()));
            }
        }
        Ok(())
    }
}

/// Returns the drives whose metadata may be the newest.
fn with_metadata(drives: &[PathBuf]) -> impl Iterator<Item = &PathBuf> {
    let has_metadata = |drive: &&PathBuf| drive.join(ON_DISK).join("meta").exists();
    drives
        .iter()
        .filter(has_metadata)
        .filter(|drive| !is_replaced(drive, drives))
}

fn is_replaced(drive: &Path, drives: &[PathBuf]) -> bool {
    let data_dir = |drive: &Path| DataDir::real(drive.join(ON_DISK));
    drives
        .iter()
        .any(|other| data_dir(drive).is_replaced_by(&data_dir(other)))
}

/// Returns whether the directory of a drive is missing only because a new file system is mounted at
/// its parent, as after a replacement in the layout `/mnt/disk1/minio`.
fn is_on_new_file_system(drive: &Path) -> bool {
    let Some((point, above)) = drive.parent().zip(drive.parent().and_then(Path::parent)) else {
        return false;
    };
    let is_empty = fs::read_dir(point).is_ok_and(|mut entries| {
        entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found"))
    });
    is_empty && device(point) != device(above)
}

fn device(path: &Path) -> Option<u64> {
    path.metadata().ok().map(|found| found.dev())
}

fn owner(path: &Path) -> Option<String> {
    path.metadata()
        .ok()
        .map(|metadata| format!("{}:{}", metadata.uid(), metadata.gid()))
}
