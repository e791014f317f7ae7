//! Disk labels: the files that identify a disk's server and cluster if the data directory is lost.
//!
//! | File | Contents |
//! |---|---|
//! | `kvfs.label` | the server's name, and the disk's number in that server (its slot) |
//! | `kvfs.fingerprint` | identifies the cluster secret, and whether key stretching is used |
//! | `kvfs.removed` | exists if an operator has removed the disk, so that a restore leaves it out |
//! | `kvfs.secret` | a generated cluster secret, only if the data directory is on a disk too |
//! | `kvfs/stamp` | the disk header, in which the data node records its cluster |
//! | `kvfs/unsaved-N` | exists if the metadata backup has failed for the change in log entry N |

use std::io;
use std::path::Path;

use bootstrap::Secret;
use domain::backup::{BackupInfo, decode_list};
use membership::disks::DiskLabels;

use crate::data_dir::DataDir;

/// The file on a disk that contains `SERVER/SLOT`.
pub const LABEL: &str = "kvfs.label";

const UNSAVED: &str = "unsaved-";
const FINGERPRINT: &str = "fingerprint";
const SECRET: &str = "secret";
const REMOVED: &str = "removed";

/// Reads the labels of the data node in `path`. Returns `None` for a new disk. Blocks.
pub fn read(files: &DataDir, path: &Path) -> io::Result<Option<DiskLabels>> {
    let directory = dn::directory::open(files.disk.clone(), path).map_err(io::Error::other)?;
    let Some(disk_header) = directory.identity() else {
        return Ok(None);
    };
    let list = directory.backups().ok().flatten();
    let list = list
        .and_then(|bytes| decode_list(&bytes).ok())
        .unwrap_or_default();
    let fingerprint = files.read(&path.with_extension(FINGERPRINT)).ok();
    let secret = files.read(&path.with_extension(SECRET)).ok();
    Ok(Some(DiskLabels {
        secret: secret.and_then(|text| Secret::new(&text).ok()),
        unsaved: unsaved(files, path)?.into_iter().max(),
        disk_header,
        fingerprint: fingerprint.map(|text| text.trim().into()),
        is_removed: files.disk.exists(&path.with_extension(REMOVED)),
        backup: list
            .into_iter()
            .map(|backup| backup.info)
            .max_by_key(BackupInfo::position),
    }))
}

/// Records in a data node's directory that the metadata backup lacks the change in log entry
/// `index`. The file is empty, so that it can be created on a full disk too. Blocks.
pub fn write_unsaved(files: &DataDir, index: u64) -> io::Result<()> {
    let earlier = unsaved(files, &files.path)?;
    let path = |index| files.path.join(format!("{UNSAVED}{index}"));
    match earlier.first() {
        Some(earlier) if *earlier >= index => return Ok(()),
        Some(earlier) => files.disk.rename(&path(*earlier), &path(index))?,
        None => files.disk.create(&path(index))?.sync_data()?,
    }
    files.disk.sync_dir(&files.path)
}

/// Updates the labels beside the directory of a node. Blocks.
pub fn write(files: &DataDir, label: &str, fingerprint: &str, is_removed: bool) -> io::Result<()> {
    let path = &files.path;
    // Fail if the disk header is missing, because the directory may be the mount point of a disk
    // that is no longer mounted.
    files.disk.len(&path.join(dn::disk_header::NAME))?;
    update(files, &path.with_file_name(LABEL), label)?;
    update(
        files,
        &path.with_extension(FINGERPRINT),
        &format!("{fingerprint}\n"),
    )?;

    let removed = path.with_extension(REMOVED);
    if is_removed {
        update(files, &removed, "")?;
    } else if files.disk.exists(&removed) {
        files.disk.remove(&removed)?;
    }
    Ok(())
}

/// Stores a copy of the secret next to the directory of a node, or removes it. Blocks.
pub fn write_secret(files: &DataDir, secret: Option<&Secret>) -> io::Result<()> {
    files.disk.len(&files.path.join(dn::disk_header::NAME))?;
    let path = files.path.with_extension(SECRET);
    if let Some(secret) = secret {
        update(files, &path, &secret.expose_text())?;
        files.disk.make_private(&path);
    } else if files.disk.exists(&path) {
        files.disk.remove(&path)?;
    }
    Ok(())
}

fn unsaved(files: &DataDir, path: &Path) -> io::Result<Vec<u64>> {
    let names = files.disk.list(path)?;
    let indexes = names
        .iter()
        .filter_map(|name| name.strip_prefix(UNSAVED)?.parse().ok());
    Ok(indexes.collect())
}

fn update(files: &DataDir, path: &Path, content: &str) -> io::Result<()> {
    if files.read(path).is_ok_and(|stored| stored == content) {
        return Ok(());
    }
    platform::disk::replace(&*files.disk, path, content.as_bytes())
}
