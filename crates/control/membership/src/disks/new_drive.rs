//! Decides whether an empty directory is certain to be on a new drive.
//!
//! It is if a whole file system is mounted where the old drive was, and holds nothing else. A
//! mounted parent alone proves nothing: without its drive, `/srv/d1` is an empty directory too, and
//! `/srv` may be a partition of the system disk. So a server records the mount point of each disk
//! that the cluster accepts ([`own_mount_point`]).

use std::io;
use std::path::{Path, PathBuf};

use admin_api::endpoints::responses::NeedsReplace;

use super::Drive;
use super::drives::{self, HIDDEN, drive_of};

/// The drive at the path of one disk, among those of its server.
#[derive(Clone, Copy, Debug)]
pub struct Place<'a> {
    /// What is at the path now.
    pub drive: &'a Drive,
    /// The drives of the server's other disks.
    pub others: &'a [&'a Drive],
}

/// The paths that may exist on a new drive. None has symbolic links.
#[derive(Clone, Copy, Debug)]
pub struct OwnPaths<'a> {
    /// The mount point of the drive.
    pub mount_point: &'a Path,
    /// The directory of the disk.
    pub disk: &'a Path,
    /// The server's data directory, which a start can have created on the new drive.
    pub data_dir: &'a Path,
}

impl Place<'_> {
    fn is_shared(&self) -> bool {
        let own = self.drive.directory.file_system;
        let mut others = self.others.iter();
        self.drive.mount.point == Path::new("/")
            || others.any(|other| other.directory.file_system == own)
    }

    /// Returns whether the paths of the drives suggest that a drive belongs at this mount point.
    fn is_usual_mount_point(&self) -> bool {
        let all = [self.drive].into_iter().chain(self.others.iter().copied());
        let paths = Vec::from_iter(all.map(|drive| drive_of(&drive.path).to_path_buf()));
        let may_be_below = drives::may_be_below_mount_points(&paths);
        let is_inside = |path: &Path| Some(u64::from(path.starts_with(&self.drive.mount.point)));
        drives::is_mounted(&paths[0], 1, may_be_below, is_inside)
    }
}

/// Returns the mount point to record for an accepted disk. There is none if unmounting it would
/// take more than this disk away.
pub fn own_mount_point(place: Place<'_>) -> Option<PathBuf> {
    (!place.is_shared() && !place.drive.has_files_beside).then(|| place.drive.mount.point.clone())
}

/// Returns whether unmounting `point`, with this file system if it is given, leaves the system and
/// the other disks alone. `others` has the path of each other disk, and its drive if known.
pub fn may_unmount(
    point: &Path,
    file_system: Option<u64>,
    others: &[(&Path, Option<&Drive>)],
) -> bool {
    let is_affected = |(path, drive): &(&Path, Option<&Drive>)| match drive {
        Some(drive) => {
            drive.path.starts_with(point) || Some(drive.directory.file_system) == file_system
        }
        None => path.starts_with(point),
    };
    point != Path::new("/") && !others.iter().any(is_affected)
}

/// Returns why an empty directory needs an operator's command, or `None` if it is on a new drive.
///
/// `recorded` is the mount point of the old drive. MinIO's drives also hold the data directory, so
/// that record can be lost with the drive. With `may_infer`, the paths of the drives then decide.
pub fn needs_replace(
    place: Place<'_>,
    recorded: Option<&Path>,
    may_infer: bool,
) -> Option<NeedsReplace> {
    let is_expected = match recorded {
        Some(point) => point == place.drive.mount.point,
        None => may_infer && place.is_usual_mount_point(),
    };
    if place.is_shared() || !place.drive.mount.is_whole {
        Some(NeedsReplace::SharedFileSystem)
    } else if !is_expected {
        Some(NeedsReplace::OtherMountPoint)
    } else {
        let has_other_files = place.drive.has_other_files;
        has_other_files.then_some(NeedsReplace::OtherFiles)
    }
}

/// Returns whether a file system has other files outside the directory of its drive.
pub fn has_files_beside(
    own: OwnPaths<'_>,
    entries: impl Fn(&Path) -> io::Result<Vec<String>>,
) -> io::Result<bool> {
    has_other_files(own, |directory| {
        if directory.starts_with(drive_of(own.disk)) {
            Ok(Vec::new())
        } else {
            entries(directory)
        }
    })
}

/// Returns whether a file system holds more than `lost+found`, the empty directory of the disk, and
/// what this server creates there before the disk is accepted. `entries` lists a directory.
pub fn has_other_files(
    own: OwnPaths<'_>,
    entries: impl Fn(&Path) -> io::Result<Vec<String>>,
) -> io::Result<bool> {
    let mut unvisited = vec![own.mount_point.to_path_buf()];
    while let Some(directory) = unvisited.pop() {
        for name in entries(&directory)? {
            let path = directory.join(&name);
            let is_in_disk = directory == own.disk;
            let is_harmless = path == own.data_dir
                || (directory == own.mount_point && name == "lost+found")
                || (is_in_disk && name == "kvfs.label")
                // These empty files record how MinIO's settings were read.
                || (directory.ends_with(HIDDEN) && name.starts_with("minio-"));
            if is_harmless {
                continue;
            }

            if is_in_disk && name == "kvfs" {
                // An earlier start may have left this directory, and an interrupted formatting
                // leaves its subdirectories. The data node refuses it if it has chunks.
                let names = entries(&path)?;
                if !names.is_empty() && !names.iter().any(|name| name == "chunks") {
                    return Ok(true);
                }
            } else if own.disk.starts_with(&path)
                || own.data_dir.starts_with(&path)
                || path == drive_of(own.disk).join(HIDDEN)
            {
                unvisited.push(path);
            } else {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use NeedsReplace::{OtherFiles, OtherMountPoint, SharedFileSystem};

    use super::*;
    use crate::disks::examples::drive;

    #[test]
    fn a_new_drive_is_a_file_system_at_the_recorded_mount_point() {
        let other_point = Some(OtherMountPoint);
        let shared = Some(SharedFileSystem);
        #[rustfmt::skip]
        let table = [
            // case                      disk       mounted  recorded      infer  needs replace
            ("a new drive",              "/d1",     "/d1",   Some("/d1"),  false, None),
            ("MinIO's layout",           "/d1/m",   "/d1",   Some("/d1"),  false, None),
            ("the root file system",     "/d1",     "/",     Some("/d1"),  false, shared),
            ("a mounted parent",         "/s/d1",   "/s",    Some("/s/d1"), true, other_point),
            ("a mount further down",     "/d1/m",   "/d1/m", Some("/d1"),  true,  other_point),
            ("no record",                "/d1",     "/d1",   None,         false, other_point),
            ("inferred",                 "/d1",     "/d1",   None,         true,  None),
            ("inferred from equal names", "/d1/m",  "/d1",   None,         true,  None),
            ("a parent is not inferred", "/s/d1",   "/s",    None,         true,  other_point),
        ];
        let other = drive("/d2/m", "/d2", 2);
        for (case, disk, mounted, recorded, may_infer, expected) in table {
            let place = Place {
                drive: &drive(disk, mounted, 1),
                others: &[&other],
            };
            let found = needs_replace(place, recorded.map(Path::new), may_infer);
            assert_eq!(found, expected, "{case}");
        }
    }

    #[test]
    fn a_new_drive_is_whole_empty_and_used_by_no_other_disk() {
        let shared = Some(SharedFileSystem);
        #[rustfmt::skip]
        let table = [
            // case                 whole  files  other's id  needs replace     is recorded
            ("a new drive",         true,  false, 2,          None,             true),
            ("a used drive",        true,  true,  2,          Some(OtherFiles), true),
            ("a bind mount",        false, false, 2,          shared,           true),
            ("one for two disks",   true,  false, 1,          shared,           false),
        ];
        for (case, is_whole, has_other_files, id, expected, is_recorded) in table {
            let mut own = drive("/d1", "/d1", 1);
            own.mount.is_whole = is_whole;
            own.has_other_files = has_other_files;
            let place = Place {
                drive: &own,
                others: &[&drive("/d2", "/d2", id)],
            };
            let found = needs_replace(place, Some(Path::new("/d1")), false);
            assert_eq!(found, expected, "{case}");
            assert_eq!(own_mount_point(place).is_some(), is_recorded, "{case}");
        }
    }

    #[test]
    fn no_other_disk_goes_away_with_an_unmount() {
        #[rustfmt::skip]
        let table = [
            // case                      point   other disk  its file system  may unmount
            ("a disk of its own",        "/d1",  "/d2/m",    Some(2),         true),
            ("the root file system",     "/",    "other",    None,            false),
            ("a bind mount of the same", "/d1",  "/d2/m",    Some(1),         false),
            ("a mount below it",         "/srv", "/srv/d2",  Some(2),         false),
            ("a dead disk below it",     "/srv", "/srv/d2",  None,            false),
        ];
        for (case, point, path, file_system, expected) in table {
            let other = file_system.map(|id| drive(path, path, id));
            let others = [(Path::new(path), other.as_ref())];
            assert_eq!(
                may_unmount(Path::new(point), Some(1), &others),
                expected,
                "{case}"
            );
        }
    }

    #[test]
    fn only_what_a_start_creates_is_not_another_file() {
        #[rustfmt::skip]
        let table = [
            // case                         disk             files below /d               other
            ("nothing",                     "/d",            "",                          false),
            ("a formatted drive",           "/d",            "lost+found/x",              false),
            ("a file",                      "/d",            "lost+found notes",          true),
            ("a drive of MinIO",            "/d",            ".minio.sys/format.json",    true),
            ("the drive's directory",       "/d/m",          "m",                         false),
            ("a file in it",                "/d/m",          "m/photo",                   true),
            ("a file beside it",            "/d/m",          "m swapfile",                true),
            ("an earlier start",            "/d",            "kvfs kvfs.label",           false),
            ("an interrupted formatting",   "/d",            "kvfs/chunks/00",            false),
            ("somebody's directory kvfs",   "/d",            "kvfs/README",               true),
            ("this data directory",         "/d/own",        "own/.kvfs/meta/log",        false),
            ("another data directory",      "/d",            ".kvfs/meta/log",            true),
            ("a converted drive",           "/d/.kvfs/disk", ".kvfs/disk .kvfs/minio-x",  false),
        ];
        for (case, disk, files, expected) in table {
            let files = files.split_whitespace();
            let files = Vec::from_iter(files.map(|file| Path::new("/d").join(file)));
            let entries = |directory: &Path| {
                let name_in = |file: &PathBuf| {
                    let name = file.strip_prefix(directory).ok()?.iter().next()?;
                    Some(name.to_string_lossy().into_owned())
                };
                Ok(files.iter().filter_map(name_in).collect())
            };
            let own = OwnPaths {
                mount_point: Path::new("/d"),
                disk: Path::new(disk),
                data_dir: Path::new("/d/own/.kvfs"),
            };
            assert_eq!(has_other_files(own, entries).unwrap(), expected, "{case}");
        }
    }

    #[test]
    fn a_partition_with_other_data_is_not_recorded() {
        #[rustfmt::skip]
        let table = [
            // case                 disk     names in /d     recorded
            ("the mount point",     "/d",    "kvfs photo",   true),
            ("MinIO's layout",      "/d/m",  "m lost+found", true),
            ("a system partition",  "/d/m",  "m log",        false),
        ];
        for (case, disk, names, expected) in table {
            let own = OwnPaths {
                mount_point: Path::new("/d"),
                disk: Path::new(disk),
                data_dir: Path::new("/data"),
            };
            let entries = |_: &Path| Ok(names.split(' ').map(String::from).collect());
            let mut found = drive(disk, "/d", 1);
            found.has_files_beside = has_files_beside(own, entries).unwrap();
            let place = Place {
                drive: &found,
                others: &[],
            };
            assert_eq!(own_mount_point(place).is_some(), expected, "{case}");
        }
    }
}
