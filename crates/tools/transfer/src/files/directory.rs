//! A local directory that no name can lead out of.
//!
//! A name with `..`, an empty segment or a zero byte is refused. Each other segment is opened
//! relative to its parent, with `O_NOFOLLOW`. So no symbolic link below the directory is followed,
//! not even one that appears during a copy.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::{self, AtFlags, Mode, OFlags};
use rustix::io::Errno;
use tokio::io::AsyncWriteExt;

use super::{Contents, Entry, blocking};
use crate::error::{Result, TransferError};

const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::CLOEXEC);

/// A directory. Its own path comes from the user, and may contain links.
#[derive(Clone)]
pub struct Directory {
    path: PathBuf,
    /// Whether the user has named the file too, so that a link to it is read.
    reads_links: bool,
}

/// A file that gets its name when it is complete. Dropping it before that removes it.
pub struct NewFile {
    /// Takes the content.
    pub file: tokio::fs::File,
    parent: OwnedFd,
    temporary: OsString,
    name: Vec<u8>,
}

impl Directory {
    /// Returns the directory at `path`. The first new file creates it.
    pub fn new(path: &Path) -> Self {
        Self {
            path: path.into(),
            reads_links: false,
        }
    }

    /// Returns the directory of a file that the user has named, and the name in it.
    pub fn of_file(path: &Path) -> Result<(Self, Vec<u8>)> {
        let invalid = || TransferError::Invalid(format!("{} is not a file name", path.display()));
        let name = path.file_name().ok_or_else(invalid)?;
        let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
        let directory = Self {
            path: parent.unwrap_or(Path::new(".")).into(),
            reads_links: true,
        };
        Ok((directory, name.as_bytes().into()))
    }

    /// Begins a file, and creates the directories above it.
    pub fn create(&self, name: &[u8]) -> Result<NewFile> {
        let (parent, name) = self.parent(name, true)?;
        let temporary = part_name(OsStr::from_bytes(name));
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = fs::openat(&parent, &temporary, flags, Mode::from_raw_mode(0o666));
        let file = File::from(file.map_err(io::Error::from)?).into();
        Ok(NewFile {
            file,
            parent,
            temporary,
            name: name.into(),
        })
    }

    /// Creates the directory `folder`, which is empty or ends with a slash.
    pub(super) fn create_folder(&self, folder: &[u8]) -> Result<()> {
        // Any file in it has this directory as its parent.
        self.parent(&[folder, b"file"].concat(), true)?;
        Ok(())
    }

    /// Returns the path of a file, for messages.
    pub(super) fn show(&self, name: &[u8]) -> String {
        self.path
            .join(OsStr::from_bytes(name))
            .display()
            .to_string()
    }

    pub(super) fn is_missing(&self) -> bool {
        self.path.try_exists().is_ok_and(|exists| !exists)
    }

    pub(super) fn open(&self, name: &[u8]) -> Result<File> {
        let (parent, last) = self.parent(name, false)?;
        // Without `NONBLOCK`, a pipe would wait for its writer.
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

    /// Removes a file, and the directories below this one that become empty by that.
    pub(super) fn remove(&self, name: &[u8]) -> Result<()> {
        let unlink = |name, flags| -> io::Result<()> {
            let (parent, last) = self.parent(name, false)?;
            Ok(fs::unlinkat(&parent, last, flags)?)
        };
        unlink(name, AtFlags::empty())?;
        // The first directory that is not empty ends this.
        ancestors(name)
            .try_for_each(|it| unlink(it, AtFlags::REMOVEDIR))
            .ok();
        Ok(())
    }

    /// Makes a file and its name survive a power failure.
    pub(super) fn make_durable(&self, name: &[u8]) -> Result<()> {
        self.open(name)?.sync_all()?;
        for below in [name].into_iter().chain(ancestors(name)) {
            let parent = self.parent(below, false)?.0;
            File::from(parent).sync_all()?;
        }
        Ok(())
    }

    /// Lists all files. Fails if any directory cannot be read.
    pub(super) fn list(&self) -> Result<Contents> {
        let mut contents = Contents::default();
        let mut open = vec![Vec::new()];
        while let Some(prefix) = open.pop() {
            let failed = |error: io::Error| {
                TransferError::Invalid(format!("reading {}: {error}", self.show(&prefix)))
            };
            let path = self.path.join(OsStr::from_bytes(&prefix));
            for entry in std::fs::read_dir(path).map_err(failed)? {
                let entry = entry.map_err(failed)?;
                let found = entry.metadata().map_err(failed)?;
                let mut name = [&prefix[..], entry.file_name().as_bytes()].concat();
                if found.is_dir() {
                    name.push(b'/');
                    open.push(name);
                } else if found.is_file() {
                    contents.entries.insert(
                        name,
                        Entry {
                            bytes: found.len(),
                            ..Entry::default()
                        },
                    );
                } else {
                    contents.skipped.insert(name);
                }
                contents.check_size()?;
            }
        }
        Ok(contents)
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
        let mut segments = name.split(|it| *it == b'/');
        let last = segments.next_back().unwrap_or_default();
        for segment in segments {
            if creates {
                match fs::mkdirat(&parent, segment, Mode::from_raw_mode(0o777)) {
                    Err(Errno::EXIST) => {}
                    made => made?,
                }
            }
            let flags = DIRECTORY | OFlags::NOFOLLOW;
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
        Ok((parent, last))
    }
}

impl NewFile {
    /// Gives the file its name. A link with that name is replaced, and not followed.
    pub async fn finish(mut self) -> Result<()> {
        self.file.flush().await?;
        blocking(move || {
            let renamed = fs::renameat(&self.parent, &self.temporary, &self.parent, &self.name[..]);
            renamed.map_err(io::Error::from)?;
            self.temporary.clear();
            Ok(())
        })
        .await
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if !self.temporary.is_empty() {
            // The download has failed already, and reports its own error.
            fs::unlinkat(&self.parent, &self.temporary, AtFlags::empty()).ok();
        }
    }
}

/// Returns `a/b` and `a` for `a/b/c`.
pub(super) fn ancestors(name: &[u8]) -> impl Iterator<Item = &[u8]> {
    (0..name.len())
        .rev()
        .filter(|at| name[*at] == b'/')
        .map(|at| &name[..at])
}

/// Returns whether `name` is a relative path that stays below its directory.
pub(super) fn is_file_name(name: &[u8]) -> bool {
    let is_plain = |it: &[u8]| !matches!(it, b"" | b"." | b"..") && !it.contains(&0);
    name.split(|it| *it == b'/').all(is_plain)
}

/// Returns a temporary name for a file. It is unique even if several files with the same name are
/// downloaded at once.
fn part_name(name: &OsStr) -> OsString {
    static DOWNLOADS: AtomicU64 = AtomicU64::new(0);
    let mut part = OsString::from(".");
    // File names have at most 255 bytes, so shorten the original name.
    part.push(OsStr::from_bytes(&name.as_bytes()[..name.len().min(200)]));
    part.push(format!(
        ".{}.{}.part",
        std::process::id(),
        DOWNLOADS.fetch_add(1, Ordering::Relaxed)
    ));
    part
}

#[cfg(test)]
mod tests {
    use super::*;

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

    #[test]
    fn part_names_are_unique_and_short() {
        let names = [&b"a"[..], b"a", b"\xff", b"\xfe", &[b'x'; 255]]
            .map(|name| part_name(OsStr::from_bytes(name)));
        for (nth, name) in names.iter().enumerate() {
            assert!(
                name.len() <= 255 && !names[..nth].contains(name),
                "{name:?}"
            );
        }
    }
}
