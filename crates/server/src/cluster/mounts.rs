//! Describes the disks of a start. An empty directory can be a new disk, or an unmounted one.

use std::path::Path;

use api::endpoints::responses::Mount;
use domain::registry::MAX_WEIGHT;

use super::layout::{Disk, Layout, is_mount_point};
use super::marks::Marks;
use crate::data_dir::DataDir;

/// Returns the disks that the start uses. `marks` are those of the disks with a stamp.
pub fn describe(
    home: &DataDir,
    layout: &Layout,
    marks: &[Marks],
    allows_shared: bool,
) -> Vec<Mount> {
    let describe = |disk: &Disk| {
        let is_replaced = disk.is_registered && marks.iter().all(|it| it.disk.slot != disk.slot);
        Mount {
            slot: disk.slot,
            path: disk
                .path
                .as_ref()
                .unwrap_or(&home.path)
                .display()
                .to_string(),
            is_replaced,
            doubt: is_replaced
                .then(|| doubt(home, layout, disk, allows_shared))
                .flatten(),
        }
    };
    layout.used().map(describe).collect()
}

/// Returns the size of a disk in GiB. The nodes in the data directory share theirs.
pub fn weight(home: &DataDir, layout: &Layout, disk: &Disk) -> Option<u32> {
    let sharing = layout.used().filter(|it| it.path == disk.path).count() as u64;
    let space = home
        .disk
        .space(disk.path.as_ref().unwrap_or(&home.path))
        .ok()?;
    Some(((space.total >> 30) / sharing).clamp(1, MAX_WEIGHT.into()) as u32)
}

fn doubt(home: &DataDir, layout: &Layout, disk: &Disk, allows_shared: bool) -> Option<String> {
    let path = disk.path.as_deref()?;
    let shown = path.display();
    let Ok(own) = home.disk.file_system(path) else {
        return Some(format!("{shown} cannot be read"));
    };
    if disk.is_mounted && !is_mount_point(home, path) {
        return Some(format!("{shown} is no longer a mount point"));
    }

    let shares =
        |other: &&Path| *other != path && home.disk.file_system(other).is_ok_and(|it| it == own);
    let other = layout
        .used()
        .filter_map(|it| it.path.as_deref())
        .find(shares)?;
    (!allows_shared).then(|| format!("{shown} is on the same file system as {}", other.display()))
}
