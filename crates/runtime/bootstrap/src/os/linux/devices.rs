//! Finds the device below a file system, so that data nodes on one disk are known to fail together.
//!
//! Partitions, logical volumes, btrfs subvolumes and ZFS datasets are separate file systems that
//! can share a disk. Linux shows the underlying device in these places:
//!
//! | File system on | Source |
//! |---|---|
//! | a partition | its parent in `/sys/dev/block` |
//! | LVM, dm-crypt or RAID | the `slaves` there |
//! | btrfs | the device in `/proc/self/mountinfo` |
//! | ZFS | the name of the pool there |
//!
//! Limits: if nothing is found, as in some containers, the file system counts as a device. Volumes
//! that share only some of their disks count as different devices.

use std::collections::BTreeSet;
use std::fs;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use domain::capacity;

use crate::mounts::Mounts;

/// Returns an id for the storage [pool](capacity::pool) that provides the free space of `path`. No
/// other machine has the same id. `file_system` is the id from `statvfs`.
pub(crate) fn pool(path: &Path, file_system: u64) -> u64 {
    // Include the boot id to make the result unique to this machine. Clones of a disk image have
    // the same file system id, and different machines have the same device names.
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let volume = volume(path).ok_or(file_system);
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    let device = hasher.hash_one((boot, volume.as_deref().map(disks)));
    capacity::pool(device, hasher.hash_one(&volume))
}

/// Returns the volume that provides the free space of `path`: a directory in `/sys`, or another
/// name.
fn volume(path: &Path) -> Option<PathBuf> {
    let in_sys = |device: u64| {
        let (major, minor) = (
            rustix::fs::major(device as _),
            rustix::fs::minor(device as _),
        );
        fs::canonicalize(format!("/sys/dev/block/{major}:{minor}")).ok()
    };
    if let Some(device) = in_sys(fs::metadata(path).ok()?.dev()) {
        return Some(device);
    }

    let mounts = Mounts::of_process();
    let mount = mounts.containing(path)?;
    match (mount.kind.as_str(), mount.source.as_str()) {
        ("zfs", dataset) => Some(format!("zfs:{}", dataset.split('/').next()?).into()),
        (_, source) if source.starts_with("/dev/") => {
            // A container may lack the device file. Use the device's name then, which is still the
            // host's name for it.
            let device = fs::metadata(source)
                .ok()
                .and_then(|metadata| in_sys(metadata.rdev()));
            Some(device.unwrap_or_else(|| source.into()))
        }
        _ => None,
    }
}

/// Returns the whole disks below a device, which is a directory in `/sys`.
fn disks(device: &Path) -> BTreeSet<PathBuf> {
    if let Some(whole) = device
        .parent()
        .filter(|_| device.join("partition").exists())
    {
        return disks(whole);
    }
    let below = fs::read_dir(device.join("slaves")).into_iter().flatten();
    let below = below.filter_map(|entry| fs::canonicalize(entry.ok()?.path()).ok());
    let found: BTreeSet<_> = below.flat_map(|below| disks(&below)).collect();
    if found.is_empty() {
        [device.to_owned()].into()
    } else {
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_and_volumes_lead_to_their_disk() {
        let temporary = tempfile::tempdir().unwrap();
        let sys = fs::canonicalize(temporary.path()).unwrap();
        for dir in ["sda/sda1", "sda/sda2", "sdb", "dm-0/slaves"] {
            fs::create_dir_all(sys.join(dir)).unwrap();
        }
        for partition in ["sda/sda1", "sda/sda2"] {
            fs::write(sys.join(partition).join("partition"), "1").unwrap();
        }
        std::os::unix::fs::symlink("../../sda/sda2", sys.join("dm-0/slaves/sda2")).unwrap();

        for (device, disk) in [("sda/sda1", "sda"), ("dm-0", "sda"), ("sdb", "sdb")] {
            assert_eq!(disks(&sys.join(device)), [sys.join(disk)].into());
        }
    }
}
