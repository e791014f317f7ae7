//! Finds the disks that are on dedicated drives, by the rules in [`membership::disks::drives`].

use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use membership::disks::drives::{self, FileSystem};

use crate::config::Config;
use crate::identity::inspection;
use crate::process::environment::Platform;

/// Returns the configured disks that are on dedicated drives.
pub async fn dedicated(machine: &Platform, config: &Config) -> Vec<PathBuf> {
    let drive_of = |disk: &PathBuf| drives::drive_of(disk).to_path_buf();
    let paths = Vec::from_iter(config.disks.iter().map(drive_of));
    let may_be_below = drives::may_be_below_mount_points(&paths);

    let mut looks = Vec::new();
    for path in &paths {
        let file_systems = machine.file_systems.clone();
        looks.push(inspection::on_disk(machine, path, move |drive| {
            let id = drive.disk.file_system(&drive.path)?;
            let file_system_of = |path: &Path| drive.disk.file_system(path).ok();
            let mount = file_systems.mount_of(&file_systems.resolve(&drive.path))?;
            let is_whole =
                mount.is_whole && drives::is_mounted(&drive.path, id, may_be_below, file_system_of);
            Ok(FileSystem { id, is_whole })
        }));
    }
    let found = join_all(looks).await;

    // A drive that cannot be read is not dedicated. Its data node reports the error.
    let readable = Vec::from_iter(found.iter().flatten().copied());
    let mut dedicated = Vec::new();
    for (disk, own) in config.disks.iter().zip(found) {
        if own.is_ok_and(|own| drives::is_dedicated(own, &readable)) {
            dedicated.push(disk.clone());
        }
    }
    dedicated
}

/// Returns whether all configured disks are on dedicated drives.
pub async fn are_all_dedicated(machine: &Platform, config: &Config) -> bool {
    dedicated(machine, config).await.len() == config.disks.len()
}
