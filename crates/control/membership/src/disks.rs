//! The rules by which a server decides what each of its disks is, and what to do with it.
//!
//! A *slot* is the number of a disk within its server. Each slot has one data node in the
//! *registry*, which is the cluster's list of data nodes. Four records describe a disk:
//!
//! | Record | Place | Type |
//! |---|---|---|
//! | the slot and its last path | `server.toml` in the data directory | [`Disk`] |
//! | the server and the slot | the label on the disk | [`Inspection::label`] |
//! | the cluster, the node and the incarnation | the disk header on the disk | [`NodeIdentity`] |
//! | the incarnation whose files count | the registry | `NodeView` |
//!
//! Any of them can be lost or outdated, so the rules compare them. In the order of a disk's life:
//!
//! | Module | Decides | When |
//! |---|---|---|
//! | [`drives`] | whether a directory is a whole file system | at the start |
//! | [`slots`] | which slot each directory gets, or why it stays unused | at the start |
//! | [`service`] | whether the disk at a path is opened | while a slot has no disk in use |
//! | [`mounts`] | the condition of each disk | at the start, and for each report |
//! | [`domains`] | the failure domain of a disk | at its registration, and when servers change |
//! | [`registry`] | the weight and the labels of a disk | for each view of the cluster |
//! | [`readiness`] | whether the disks let the server be ready | four times per second |
//! | [`new_drive`] | whether an empty directory is on a new drive | for each report |
//! | [`refill`] | whether another drive is accepted in a slot | while a disk is out of service |
//! | [`secret_copies`] | which disks store the cluster secret | for each view of the cluster |
//!
//! All rules are pure functions. The crate `server` reads the disks, and executes the decisions.
//!
//! The main hazard is that an empty directory can be a new disk, or the mount point of a disk that
//! is not mounted. Mistaking the latter for a new disk fills the system disk, and makes the store
//! treat the data on the real disk as lost. So in an uncertain case, the rules leave a directory
//! unused.

pub mod domains;
pub mod drives;
#[cfg(test)]
mod examples;
pub mod mounts;
pub mod new_drive;
pub mod readiness;
pub mod refill;
pub mod registry;
pub mod secret_copies;
pub mod service;
pub mod slots;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use admin_api::endpoints::responses::DiskCondition;
use api::chunk_store::NodeIdentity;
use bootstrap::Secret;
use domain::backup::BackupInfo;
use platform::disk::file_systems::{DirectoryId, MountEntry};
use serde::{Deserialize, Serialize};

use crate::secret::{fingerprint, forms};

/// A disk that a server has, or had. `server.toml` stores these fields by their names.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Disk {
    /// The number of the disk within its server, from 1.
    pub slot: u32,
    /// The disk's directory. `None` if the data node of this slot lives in the data directory.
    pub path: Option<PathBuf>,
    /// Whether the disk was ever added to the cluster. This stays set after an operator removes the
    /// disk, so that the server does not add it again.
    pub is_registered: bool,
    /// Whether its path was a mount point when the disk was last seen there.
    #[serde(default)]
    pub is_mounted: bool,
    /// The mount point of the disk that the cluster has last accepted in this slot, if that disk
    /// had a file system of its own. It can be above `path`.
    pub mount_point: Option<PathBuf>,
    /// The incarnation of a disk that an operator has detached.
    pub detached: Option<String>,
    /// The incarnation of the disk that the cluster has last accepted in this slot. A disk gets a
    /// new incarnation each time it is formatted.
    pub incarnation: Option<String>,
    /// The placement weight that was last derived from the disk's size. If the registered weight
    /// differs, an operator has set it.
    pub weight: Option<u32>,
    /// Whether this start uses the disk.
    #[serde(skip)]
    pub is_used: bool,
}

/// The facts about each mount point.
pub type Inspections = BTreeMap<PathBuf, Inspection>;

/// The facts that a server finds at the path of a disk.
#[derive(Clone, Debug, Default)]
pub struct Inspection {
    /// Set if the disk has failed or hangs. The other fields may then be empty.
    pub fault: Option<DiskCondition>,
    /// The server name and the disk's number within that server, from the label file on the disk.
    pub label: Option<(String, u32)>,
    /// The files that say which cluster the disk belongs to. A new disk has none.
    pub disk_labels: Option<DiskLabels>,
    /// The id of the file system, or `None` if the directory does not exist.
    pub file_system: Option<u64>,
    /// Whether the parent directory is on another file system.
    pub is_mount_point: bool,
    /// Whether the path is a plain directory on the file system of `/` or of the data directory.
    pub is_on_system_disk: bool,
    /// Whether the disk holds the server's data directory; see [`Self::contains`].
    pub has_data_dir: bool,
    /// Whether it is known to be a file system of its own; see [`drives`].
    pub is_dedicated: bool,
    /// Whether the path contains MinIO's directory `.minio.sys`.
    pub has_minio: bool,
    /// The folder around the path that MinIO would list as a bucket, if the path is on its drive.
    pub minio_folder: Option<PathBuf>,
    /// Whether the disk has the marker that a data node leaves after a failed sync.
    pub has_failed_sync: bool,
    /// The error behind `fault`.
    pub error: Option<String>,
    /// Whether that error is a lack of permissions.
    pub is_denied: bool,
    /// The file system on which the directory is, or would be created.
    pub drive: Option<Drive>,
}

/// The file system at the path of a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drive {
    /// The absolute path of the disk, without symbolic links.
    pub path: PathBuf,
    /// The disk's directory or, if that is missing, the nearest existing directory above it.
    pub existing: PathBuf,
    /// The identity of `existing`.
    pub directory: DirectoryId,
    /// The mount that contains `path`.
    pub mount: MountEntry,
    /// Whether the file system may hold more than a new drive does; see [`new_drive`].
    pub has_other_files: bool,
    /// Whether it may hold files outside the directory of the disk, as `/var` or `/home` does.
    pub has_files_beside: bool,
    /// Whether the data directory is on this file system, or below its mount point.
    pub has_data_dir: bool,
    /// The owner that `existing` needs, as `UID:GID`, if the server may not write there.
    pub required_owner: Option<String>,
}

/// The files that identify a formatted disk: its disk header, and the labels that the server writes
/// next to it.
#[derive(Clone, Debug)]
pub struct DiskLabels {
    /// The log index of the newest change that could not be added to the metadata backup. It tells
    /// a recovery that the backup is incomplete.
    pub unsaved: Option<u64>,
    /// The identity of the disk's data node.
    pub disk_header: NodeIdentity,
    /// The fingerprint of the cluster secret, in the form (stretched or plain) that the store uses.
    pub fingerprint: Option<String>,
    /// A copy of a generated cluster secret; see [`secret_copies`].
    pub secret: Option<Secret>,
    /// Whether an operator has removed the disk from the cluster.
    pub is_removed: bool,
    /// The newest metadata backup in the disk's list of backups.
    pub backup: Option<BackupInfo>,
}

/// The state of a data node, as its own server sees it. The leader's view can lag behind it.
#[derive(Clone, Copy, Debug, Default)]
pub struct LocalNode {
    /// `None` until the node is open, and while its disk is not formatted.
    pub disk_header: Option<NodeIdentity>,
    /// Set if the disk has failed, hangs or is read-only.
    pub fault: Option<DiskCondition>,
}

impl Disk {
    /// Returns the content of the disk's label.
    pub fn label(&self, server: &str) -> String {
        format!("{server}/{}\n", self.slot)
    }

    fn is_at(&self, path: &Path) -> bool {
        self.path.as_deref() == Some(path)
    }
}

impl Inspection {
    /// Returns whether a directory goes away with this disk. `resolved` is its path without
    /// symbolic links. A bind mount has an unrelated path, so only its `file_system` reveals it.
    pub fn contains(&self, resolved: &Path, file_system: Option<u64>) -> bool {
        self.drive.as_ref().is_some_and(|drive| {
            resolved.starts_with(drives::drive_of(&drive.path))
                || (self.is_mount_point && file_system == Some(drive.directory.file_system))
        })
    }

    /// Returns whether the directory of `disk` exists, or may be created. A new drive lacks the
    /// directory if that is below the mount point, as in `/mnt/disk1/minio`.
    pub fn has_place_for(&self, disk: &Disk) -> bool {
        let is_own_drive = |drive: &Drive| match &disk.mount_point {
            Some(recorded) => *recorded == drive.mount.point,
            None => drive.seems_new(),
        };
        self.file_system.is_some() || self.drive.as_ref().is_some_and(is_own_drive)
    }
}

impl Drive {
    /// Returns whether an empty file system is mounted at the disk's directory, or just above it.
    fn seems_new(&self) -> bool {
        let point = self.mount.point.as_path();
        let named = drives::drive_of(&self.path);
        !self.has_other_files && (named == point || named.parent() == Some(point))
    }

    /// Returns whether two inspections have found the same directory on the same mount.
    pub fn is_same(&self, other: &Self) -> bool {
        (&self.existing, self.directory, &self.mount)
            == (&other.existing, other.directory, &other.mount)
    }
}

impl DiskLabels {
    /// Returns the id of the cluster that the disk belongs to.
    pub fn cluster(&self) -> String {
        format!("{:032x}", self.disk_header.cluster_id)
    }

    /// Returns the disk's copy of the cluster secret, unless the fingerprint beside it shows that
    /// the copy is damaged, or from before a change of the secret.
    pub fn valid_secret(&self) -> Option<&Secret> {
        let is_recorded = |form: &Secret| {
            let recorded = self.fingerprint.as_ref();
            recorded.is_none_or(|recorded| *recorded == fingerprint(form))
        };
        let secret = self.secret.as_ref();
        secret.filter(|secret| forms(secret).iter().any(is_recorded))
    }
}

impl LocalNode {
    /// Returns whether the node is open and formatted, and its disk has no fault.
    pub fn works(&self) -> bool {
        self.disk_header.is_some() && self.fault.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_secret_must_match_its_fingerprint() {
        let [current, old] = ["1", "2"].map(|digit| Secret::new(&digit.repeat(64)).unwrap());
        #[rustfmt::skip]
        let table = [
            // case                  copy            fingerprint of  valid
            ("a current copy",       Some(&current), Some(&current), true),
            ("an outdated copy",     Some(&old),     Some(&current), false),
            ("a lost fingerprint",   Some(&old),     None,           true),
            ("a disk without copy",  None,           Some(&current), false),
        ];
        for (case, copy, recorded, is_valid) in table {
            let labels = DiskLabels {
                secret: copy.cloned(),
                fingerprint: recorded.map(fingerprint),
                ..examples::labels(examples::header(1))
            };
            assert_eq!(labels.valid_secret().is_some(), is_valid, "{case}");
        }
    }

    #[test]
    fn a_disk_contains_a_directory_by_its_path_or_its_file_system() {
        #[rustfmt::skip]
        let table = [
            // case                      mounted  directory   file system  contained
            ("a subdirectory",           true,    "/d1/meta", 1,           true),
            ("a bind mount",             true,    "/data",    1,           true),
            ("another disk",             true,    "/data",    2,           false),
            ("beside a plain directory", false,   "/data",    1,           false),
        ];
        for (case, is_mount_point, directory, file_system, expected) in table {
            let found = Inspection {
                drive: Some(examples::drive("/d1", "/d1", 1)),
                is_mount_point,
                ..Inspection::default()
            };
            let is_contained = found.contains(Path::new(directory), Some(file_system));
            assert_eq!(is_contained, expected, "{case}");
        }
    }
}
