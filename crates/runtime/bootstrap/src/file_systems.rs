//! Implements `FileSystems` with the mounts of this machine.

use std::fs::{self, File, Metadata};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin_api::endpoints::responses::DiskSwap;
use platform::Disk;
use platform::disk::file_systems::{DirectoryId, FileSystems, MountEntry};
use platform::workers::assert_may_block;
use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};

use crate::mounts::{Mounts, resolve_links};
use crate::real_disk::anchored::AnchoredDisk;

/// The files that Docker and Podman create in a container.
const CONTAINER_FILES: [&str; 2] = ["/.dockerenv", "/run/.containerenv"];

/// The file systems of this machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealFileSystems;

impl FileSystems for RealFileSystems {
    fn resolve(&self, path: &Path) -> PathBuf {
        assert_may_block();
        // Only an empty path, or one in a deleted working directory, has no absolute form.
        resolve_links(&std::path::absolute(path).unwrap_or_else(|_| path.into()))
    }

    fn mount_of(&self, resolved: &Path) -> io::Result<MountEntry> {
        assert_may_block();
        let mounts = Mounts::of_process();
        match mounts.containing_resolved(resolved) {
            Some(mount) => {
                // The kernel reuses each of these at once, but rarely all of them together.
                let hasher = BuildHasherDefault::<DefaultHasher>::default();
                Ok(MountEntry {
                    point: mount.point.clone(),
                    id: hasher.hash_one((&mount.id, &mount.device, &mount.source)),
                    is_whole: mount.root == "/",
                })
            }
            // Also do without the table in a `chroot`, where it can lack the root.
            None => mount_by_devices(resolved),
        }
    }

    fn identify(&self, directory: &Path) -> io::Result<DirectoryId> {
        assert_may_block();
        Ok(id_of(&fs::metadata(directory)?))
    }

    fn entries(&self, directory: &Path, limit: usize) -> io::Result<Vec<String>> {
        assert_may_block();
        let entries = fs::read_dir(directory)?.take(limit);
        entries
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect()
    }

    fn required_owner(&self, directory: &Path) -> Option<String> {
        assert_may_block();
        let needed = Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK;
        let is_denied = access(directory, needed) == Err(Errno::ACCESS);
        is_denied.then(owner)
    }

    fn process_owner(&self) -> Option<String> {
        (!geteuid().is_root()).then(owner)
    }

    fn anchor(&self, directory: &Path) -> io::Result<(Arc<dyn Disk>, DirectoryId)> {
        assert_may_block();
        let opened = File::open(directory)?;
        let id = id_of(&opened.metadata()?);
        Ok((Arc::new(AnchoredDisk::new(directory, opened)), id))
    }
}

/// Returns how this process gets to see a disk that is mounted after its start.
pub fn swap() -> DiskSwap {
    if std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
        DiskSwap::Kubernetes
    } else if CONTAINER_FILES.iter().any(|file| Path::new(file).exists()) {
        DiskSwap::Container
    } else {
        DiskSwap::Live
    }
}

fn owner() -> String {
    format!("{}:{}", geteuid().as_raw(), getegid().as_raw())
}

fn id_of(directory: &Metadata) -> DirectoryId {
    DirectoryId {
        file_system: directory.dev(),
        inode: directory.ino(),
    }
}

/// Finds a mount without the mount table: it begins at the highest directory with the same device.
fn mount_by_devices(path: &Path) -> io::Result<MountEntry> {
    let mut existing = path
        .ancestors()
        .filter_map(|above| Some((above, fs::metadata(above).ok()?.dev())));
    let (nearest, id) = existing.next().ok_or(io::ErrorKind::NotFound)?;
    let highest = existing.take_while(|(_, device)| *device == id).last();
    Ok(MountEntry {
        point: highest.map_or(nearest, |(above, _)| above).into(),
        id,
        is_whole: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_anchor_keeps_the_identity_that_its_path_loses() -> io::Result<()> {
        let home = tempfile::tempdir()?;
        let path = home.path().join("disk");
        fs::create_dir_all(path.join(".hidden"))?;
        let (_disk, id) = RealFileSystems.anchor(&path)?;
        assert_eq!(RealFileSystems.identify(&path)?, id);
        assert_eq!(RealFileSystems.entries(&path, 9)?, [".hidden"]);

        fs::rename(&path, home.path().join("moved"))?;
        fs::create_dir(&path)?;
        assert_ne!(RealFileSystems.identify(&path)?, id);
        Ok(())
    }

    #[test]
    fn a_missing_directory_is_on_the_mount_of_its_parent() -> io::Result<()> {
        let home = tempfile::tempdir()?;
        let parent = RealFileSystems.resolve(home.path());
        let missing = RealFileSystems.resolve(&home.path().join("missing"));
        assert_eq!(missing, parent.join("missing"));
        let mount = RealFileSystems.mount_of(&missing)?;
        assert_eq!(mount, RealFileSystems.mount_of(&parent)?);
        assert!(parent.starts_with(mount_by_devices(&missing)?.point));
        Ok(())
    }
}
