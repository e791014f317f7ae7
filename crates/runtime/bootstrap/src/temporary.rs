//! Temporary files, which get their final name once they are complete.
//!
//! A process that is killed leaves its temporary file behind, and that file can be large or contain
//! a secret. So the next writer of the same path removes it. A writer locks its file before it
//! writes the first byte, which tells the file from such a leftover.

use std::ffi::{OsStr, OsString};
use std::fs::{self, DirEntry, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

use tempfile::NamedTempFile;

use crate::os;

/// The end of each temporary name, as in `client.toml.Xq3v9A.kvfs-tmp`.
const SUFFIX: &str = ".kvfs-tmp";

/// The part of a name that its temporary name repeats. A whole name has at most 255 bytes.
const MAX_PREFIX_BYTES: usize = 200;

/// The age below which an empty file may belong to a writer that is about to lock it. That takes
/// microseconds, and the rest allows for the clock of a file server.
const LOCKED_WITHIN: Duration = Duration::from_secs(3600);

/// Creates a file with mode 0600 in the directory of `path`. Dropping the result removes the file.
pub fn beside(path: &Path) -> io::Result<NamedTempFile> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let prefix = OsString::from(format!(
        "{}.",
        &name[..name.floor_char_boundary(MAX_PREFIX_BYTES)]
    ));
    let directory = directory_of(path);
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        // A leftover that cannot be removed does not prevent the write.
        remove_if_left_over(&entry, &prefix).ok();
    }

    let file = tempfile::Builder::new()
        .prefix(&prefix)
        .suffix(SUFFIX)
        .tempfile_in(directory)?;
    // On a file system without locks, no other writer can lock and remove the file either.
    file.as_file().try_lock().ok();
    Ok(file)
}

/// Syncs the directory of `path`, which makes the name of that file durable.
pub fn sync_name(path: &Path) -> io::Result<()> {
    os::sync_all(&File::open(directory_of(path))?)
}

pub(crate) fn directory_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| *parent != Path::new(""));
    parent.unwrap_or(Path::new("."))
}

fn remove_if_left_over(entry: &DirEntry, prefix: &OsStr) -> io::Result<()> {
    let name = entry.file_name();
    let name = name.as_bytes();
    if !name.starts_with(prefix.as_bytes()) || !name.ends_with(SUFFIX.as_bytes()) {
        return Ok(());
    }
    let found = entry.metadata()?;
    let age = found.modified()?.elapsed().unwrap_or_default();
    if !found.is_file() || found.len() == 0 && age < LOCKED_WITHIN {
        return Ok(());
    }
    // NFS locks only files that are open for writing.
    let file = File::options().write(true).open(entry.path())?;
    file.try_lock()?;
    fs::remove_file(entry.path())
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn the_longest_name_gets_a_temporary_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("한".repeat(85));
        beside(&path).unwrap().persist(&path).unwrap();
        assert!(path.is_file());
    }

    #[test]
    fn next_writer_removes_only_the_leftovers_of_its_path() -> io::Result<()> {
        let home = tempfile::tempdir()?;
        let path = home.path().join("backup");
        let mut running = beside(&path)?;
        running.write_all(b"data")?;
        let left_over = home.path().join("backup.Xq3v9A.kvfs-tmp");
        let others = ["backup", "backup.before.tmp", "other.Xq3v9A.kvfs-tmp"];
        let others = others.map(|name| home.path().join(name));
        for file in others.iter().chain([&left_over]) {
            fs::write(file, "data")?;
        }

        let old_and_empty = home.path().join("backup.aaaaaa.kvfs-tmp");
        File::create(&old_and_empty)?.set_modified(std::time::UNIX_EPOCH)?;
        let new_and_empty = home.path().join("backup.bbbbbb.kvfs-tmp");
        File::create(&new_and_empty)?;

        let next = beside(&path)?;
        assert!(!left_over.exists() && !old_and_empty.exists());
        assert!(new_and_empty.exists());
        assert!(running.path().exists());
        assert!(others.iter().all(|file| file.exists()));
        assert!(next.path().to_string_lossy().ends_with(SUFFIX));
        let mode = next.as_file().metadata()?.permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        Ok(())
    }
}
