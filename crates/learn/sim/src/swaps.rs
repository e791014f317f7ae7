//! Mounts and unmounts the disks of a machine while its process runs.
//!
//! A disk is a directory of the machine's `SimDisk`. Unmounting renames it aside, and leaves an
//! empty directory as the bare mount point. The disk's fault, its waiting jobs and the handles that
//! are anchored to it move with it, as they would after `umount -l`. Paths then lead to whatever is
//! at the mount point.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use platform::Disk;
use simio::sim_disk::SimDisk;

use crate::power::Power;
use crate::process_id::ProcessId;

impl Power {
    /// Does what `umount` does, and returns where the disk is now. Fails if the process has a file
    /// open on the disk, or if a job hangs there.
    pub fn unmount(&self, who: ProcessId, point: &Path) -> io::Result<PathBuf> {
        if self.mounts(who).is_busy(point) {
            let text = format!("{}: target is busy", point.display());
            return Err(io::Error::new(ErrorKind::ResourceBusy, text));
        }
        Ok(self.unmount_lazily(who, point))
    }

    /// Does what `umount -l` does, and returns where the disk is now.
    ///
    /// # Panics
    /// If nothing is mounted at `point`.
    pub fn unmount_lazily(&self, who: ProcessId, point: &Path) -> PathBuf {
        let disk = self.powered_disk(who);
        assert_eq!(disk.mount_point(point), point, "nothing is mounted there");
        let away = free_place(disk, point);
        self.move_disk(who, point, &away);
        platform::disk::make_dir(disk, point).expect("the parent exists");
        self.mounts(who).add_point(point);
        away
    }

    /// Mounts the disk that is now at `away`.
    ///
    /// # Panics
    /// If something is mounted at `point`, or if the bare mount point has files.
    pub fn mount(&self, who: ProcessId, point: &Path, away: &Path) {
        let disk = self.powered_disk(who);
        assert_ne!(disk.mount_point(point), point, "a disk is mounted there");
        platform::disk::make_dir(disk, point).expect("the mount point can be created");
        disk.remove_dir(point)
            .expect("nothing has written to the bare mount point");
        self.move_disk(who, away, point);
        self.mounts(who).add_point(point);
    }

    /// Mounts a new file system, which has only `lost+found`.
    ///
    /// # Panics
    /// As [`Self::mount`] does.
    pub fn mount_new(&self, who: ProcessId, point: &Path) {
        let disk = self.powered_disk(who);
        let away = free_place(disk, point);
        platform::disk::make_dir(disk, &away.join("lost+found")).expect("the disk works");
        self.mount(who, point, &away);
    }

    fn move_disk(&self, who: ProcessId, from: &Path, to: &Path) {
        let disk = self.disk(who);
        disk.rename(from, to).expect("the disk exists");
        for parent in [from, to].into_iter().filter_map(Path::parent) {
            disk.sync_dir(parent).expect("the parent exists");
        }
        disk.move_mount(from, to);
        self.mounts(who).move_disk(from, to);
    }

    fn powered_disk(&self, who: ProcessId) -> &SimDisk {
        let disk = self.disk(who);
        if disk.is_down() {
            disk.restart();
        }
        disk
    }
}

fn free_place(disk: &SimDisk, point: &Path) -> PathBuf {
    let mut places = (0..u32::MAX).map(|number| point.with_extension(number.to_string()));
    places
        .find(|place| !disk.exists(place))
        .expect("a name is free")
}
