//! The files with which a disk says where it belongs, when the data directory is lost.
//!
//! | File | Contents |
//! |---|---|
//! | `kvfs.label` | the server and the slot |
//! | `kvfs.fingerprint` | identifies the cluster secret, and whether it is stretched |
//! | `kvfs.removed` | exists if an operator has removed the disk, so that a restore leaves it out |
//! | `kvfs/stamp` | the cluster; written by the node |

use std::io;
use std::path::Path;

use api::chunk_store::NodeIdentity;

use domain::backup::{BackupInfo, decode_list};

use super::layout::{Disk, LABEL};
use crate::data_dir::DataDir;

const FINGERPRINT: &str = "fingerprint";
const REMOVED: &str = "removed";

/// The marks of a stamped disk.
pub struct Marks {
    pub disk: Disk,
    pub stamp: NodeIdentity,
    pub fingerprint: Option<String>,
    pub is_removed: bool,
    /// The newest backup of the metadata that it lists.
    pub backup: Option<BackupInfo>,
}

impl Marks {
    /// Returns `None` for a disk that is new or cannot be read. Its node reports why.
    pub fn read(home: &DataDir, disk: &Disk) -> Option<Self> {
        let path = disk.directory(home);
        let directory = dn::directory::open(home.disk.clone(), &path).ok()?;
        let list = directory.backups().ok().flatten();
        let list = list
            .and_then(|it| decode_list(&it).ok())
            .unwrap_or_default();
        let fingerprint = home.read(&path.with_extension(FINGERPRINT)).ok();
        Some(Self {
            disk: disk.clone(),
            stamp: directory.identity()?,
            fingerprint: fingerprint.map(|it| it.trim().into()),
            is_removed: home.disk.exists(&path.with_extension(REMOVED)),
            backup: list
                .into_iter()
                .map(|it| it.info)
                .max_by_key(BackupInfo::age),
        })
    }

    /// Returns the id of its cluster.
    pub fn cluster(&self) -> String {
        format!("{:032x}", self.stamp.cluster_id)
    }
}

/// Brings the marks of a disk up to date. Those in a data directory need none. Blocks.
pub fn write(
    home: &DataDir,
    disk: &Disk,
    server: &str,
    fingerprint: &str,
    is_removed: bool,
) -> io::Result<()> {
    let Some(mount_point) = &disk.path else {
        return Ok(());
    };
    let path = disk.directory(home);
    // An empty directory can be the mount point of a disk that is no longer mounted.
    home.disk.len(&path.join(dn::stamp::NAME))?;
    update(home, &mount_point.join(LABEL), &disk.label(server))?;
    update(
        home,
        &path.with_extension(FINGERPRINT),
        &format!("{fingerprint}\n"),
    )?;

    let removed = path.with_extension(REMOVED);
    if is_removed {
        update(home, &removed, "")?;
    } else if home.disk.exists(&removed) {
        home.disk.remove(&removed)?;
    }
    Ok(())
}

fn update(home: &DataDir, path: &Path, content: &str) -> io::Result<()> {
    if home.read(path).is_ok_and(|it| it == content) {
        return Ok(());
    }
    api::disk::replace(&*home.disk, path, content.as_bytes())
}
