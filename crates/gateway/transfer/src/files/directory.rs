//! Access to the files below a local directory, such that no name can reach a file outside of it.
//!
//! A name with `..`, an empty segment or a zero byte is refused. Each other segment is opened
//! relative to its parent, with `O_NOFOLLOW`. So no symbolic link below the directory is followed,
//! not even one that appears during a copy, unless the user asks for that.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bootstrap::os;
use rustix::fs::{self, AtFlags, Mode, OFlags};
use rustix::io::Errno;

use super::{NewFile, spelling};
use crate::error::{Result, TransferError};

const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::CLOEXEC);

/// A directory. Its own path comes from the user, and may contain links.
#[derive(Clone)]
pub struct Directory {
    path: PathBuf,
    /// Whether files are read through symbolic links. That holds if the user has named the file
    /// itself, or has asked to follow links.
    pub(super) reads_links: bool,
}

impl Directory {
    /// Returns the directory at `path`. It is created when the first file is written.
    pub fn new(path: &Path) -> Self {
        Self {
            path: path.into(),
            reads_links: false,
        }
    }

    /// Returns a source whose symbolic links are followed.
    pub fn with_links(path: &Path) -> Self {
        Self {
            path: path.into(),
            reads_links: true,
        }
    }

    /// Returns the directory of a file that the user has named, and the name in it.
    pub fn of_file(path: &Path) -> Result<(Self, Vec<u8>)> {
        let invalid = || TransferError::Invalid(format!("{} is not a file name", path.display()));
        let name = path.file_name().ok_or_else(invalid)?;
        let parent = path
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty());
        let directory = Self::with_links(parent.unwrap_or(Path::new(".")));
        Ok((directory, name.as_bytes().into()))
    }

    /// Begins a file, and creates the directories above it.
    pub fn create(&self, name: &[u8]) -> Result<NewFile> {
        if self.is_stream(name) {
            return Ok(NewFile::of_stream(&self.path_of(name))?);
        }
        let (parent, last) = self.parent(name, true)?;
        Ok(NewFile::create(parent, last, self.path_of(name))?)
    }

    /// Returns whether the user has named a device, a pipe, or a link to an open file descriptor
    /// such as `/dev/stdout`.
    pub fn is_stream(&self, name: &[u8]) -> bool {
        let path = self.path_of(name);
        let is_special = || {
            path.metadata()
                .is_ok_and(|found| !found.is_file() && !found.is_dir())
        };
        let is_descriptor = || {
            let is_system = |path: &Path| {
                ["/dev", "/dev/fd", "/proc/self/fd"]
                    .iter()
                    .any(|parent| path.parent() == Some(Path::new(parent)))
            };
            path.read_link()
                .is_ok_and(|target| is_system(&path) || is_system(&target))
        };
        self.reads_links && (is_special() || is_descriptor())
    }

    /// Creates the directory `folder`, which is empty or ends with a slash.
    pub fn create_folder(&self, folder: &[u8]) -> Result<()> {
        // Create the parents of an imaginary file in the folder.
        self.parent(&[folder, b"file"].concat(), true)?;
        Ok(())
    }

    /// Returns the path of a file. Never write through this path, because it may lead through
    /// symbolic links.
    pub fn path_of(&self, name: &[u8]) -> PathBuf {
        self.path.join(OsStr::from_bytes(name))
    }

    /// Returns the path of a file, for messages.
    pub(super) fn show(&self, name: &[u8]) -> String {
        self.path_of(name).display().to_string()
    }

    pub(super) fn is_missing(&self) -> bool {
        self.path.try_exists().is_ok_and(|exists| !exists)
    }

    /// Opens a regular file for reading.
    pub fn open(&self, name: &[u8]) -> Result<File> {
        let (parent, last) = self.parent(name, false)?;
        // Without `NONBLOCK`, opening a pipe would block until the pipe has a writer.
        let mut flags = OFlags::CLOEXEC | OFlags::NONBLOCK;
        flags.set(OFlags::NOFOLLOW, !self.reads_links);
        let file = fs::openat(&parent, last, flags, Mode::empty());
        let file = File::from(file.map_err(io::Error::from)?);
        if !file.metadata()?.is_file() {
            return Err(TransferError::Invalid(format!(
                "{} is not a file; use `kvfs put -` to store the output of a pipe",
                self.show(name)
            )));
        }
        Ok(file)
    }

    /// Removes a file or the empty directory `name/`, and the directories that this empties.
    pub(super) fn remove(&self, name: &[u8]) -> Result<()> {
        let unlink = |name, flags| -> io::Result<()> {
            let (parent, last) = self.parent(name, false)?;
            Ok(fs::unlinkat(&parent, last, flags)?)
        };
        let folder = name.strip_suffix(b"/");
        let name = folder.unwrap_or(name);
        unlink(
            name,
            folder.map_or(AtFlags::empty(), |_| AtFlags::REMOVEDIR),
        )?;
        // Remove the parent directories, up to the first one that is not empty.
        ancestors(name)
            .try_for_each(|folder| unlink(folder, AtFlags::REMOVEDIR))
            .ok();
        Ok(())
    }

    /// Makes a file and its name survive a power failure.
    pub(super) fn make_durable(&self, name: &[u8]) -> Result<()> {
        os::sync_all(&self.open(name)?)?;
        self.make_name_durable(name)
    }

    /// Syncs the directories that lead to a file, or to a folder whose name ends with a slash.
    pub fn make_name_durable(&self, name: &[u8]) -> Result<()> {
        let name = name.strip_suffix(b"/").unwrap_or(name);
        for below in [name].into_iter().chain(ancestors(name)) {
            let parent = self.parent(below, false)?.0;
            os::sync_all(&File::from(parent))?;
        }
        Ok(())
    }

    /// Like [`Self::make_durable`] for many files, with one sync of each file system where that
    /// is possible.
    pub(super) fn make_all_durable(&self, names: &[Vec<u8>]) -> Result<()> {
        if os::IS_PORTABLE {
            return names.iter().try_for_each(|name| self.make_durable(name));
        }
        let mut devices = BTreeSet::new();
        for name in names {
            let parent = self.parent(name, false)?.0;
            if devices.insert(fs::fstat(&parent).map_err(io::Error::from)?.st_dev) {
                os::sync_file_system(&parent)?;
            }
        }
        Ok(())
    }

    /// Opens the directory that contains `name`. Also returns the last segment.
    fn parent<'n>(&self, name: &'n [u8], creates: bool) -> io::Result<(OwnedFd, &'n [u8])> {
        if !is_file_name(name) {
            return Err(io::Error::other("its key is not a valid file name"));
        }
        if creates && self.is_missing() {
            std::fs::create_dir_all(&self.path)?;
        }
        let mut parent = fs::open(&self.path, DIRECTORY, Mode::empty())?;
        let mut segments = name.split(|byte| *byte == b'/');
        let last = segments.next_back().unwrap_or_default();
        for segment in segments {
            if creates {
                match fs::mkdirat(&parent, segment, Mode::from_raw_mode(0o777)) {
                    Err(Errno::EXIST) => {}
                    made => made?,
                }
            }
            let mut flags = DIRECTORY;
            flags.set(OFlags::NOFOLLOW, !self.reads_links);
            parent = match fs::openat(&parent, segment, flags, Mode::empty()) {
                Err(Errno::NOTDIR | Errno::LOOP) => {
                    return Err(io::Error::other(format!(
                        "{} is a file or a symbolic link here; expected a directory",
                        String::from_utf8_lossy(segment)
                    )));
                }
                opened => opened?,
            };
        }
        if creates && os::IS_PORTABLE {
            ancestors(name).try_for_each(|folder| spelling::check(&self.path_of(folder)))?;
        }
        Ok((parent, last))
    }
}

/// Returns `a/b` and `a` for `a/b/c`.
pub(super) fn ancestors(name: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    (0..name.len())
        .rev()
        .filter(|at| name[*at] == b'/')
        .map(|at| &name[..at])
}

/// Returns whether `name` is a relative path that stays below its directory.
pub(super) fn is_file_name(name: &[u8]) -> bool {
    let is_plain = |segment: &[u8]| !matches!(segment, b"" | b"." | b"..") && !segment.contains(&0);
    name.split(|byte| *byte == b'/').all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn write(directory: &Directory, name: &str) -> Result<()> {
        use tokio::io::AsyncWriteExt;
        let mut new = directory.create(name.as_bytes())?;
        new.file.write_all(name.as_bytes()).await?;
        new.finish(true).await
    }

    #[tokio::test]
    async fn names_that_differ_in_case_never_share_a_file() -> Result<()> {
        let home = tempfile::tempdir()?;
        let directory = Directory::new(home.path());
        for (first, second) in [("A.txt", "a.txt"), ("Dir/x", "dir/x")] {
            write(&directory, first).await?;
            let ignores_case = home.path().join(second).exists();
            assert_eq!(write(&directory, second).await.is_err(), ignores_case);
            assert_eq!(std::fs::read_to_string(home.path().join(first))?, first);

            // The same spelling still replaces the file.
            write(&directory, first).await?;
            directory.make_all_durable(&[first.into()])?;
        }
        Ok(())
    }

    #[test]
    fn file_name_rejects_unsafe_keys() {
        for (key, file) in [
            ("a", true),
            ("a/b.c", true),
            ("...", true),
            ("a/..b", true),
            ("", false),
            ("/etc/passwd", false),
            ("../a", false),
            ("a/../../b", false),
            ("a//b", false),
            ("a/", false),
            (".", false),
            ("a\0b", false),
        ] {
            assert_eq!(is_file_name(key.as_bytes()), file, "{key:?}");
        }
        assert!(is_file_name(b"\xff/x"));
    }
}
