//! The counterpart of the module `linux` for macOS. It needs neither `/proc` nor `/sys`.
//!
//! Limit: it cannot drop or bypass cached pages. A read that is meant to check the disk, as in a
//! scrub or after a failed sync, may therefore get its bytes from memory.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use domain::capacity;
use rustix::fs::Mode;
use rustix::io::Errno;
use rustix::process::{Gid, Rlimit, Uid};

/// `OPEN_MAX` of macOS, which `setrlimit` accepts even where it refuses the reported maximum.
const OPEN_MAX: u64 = 10_240;

/// The id of the device that all directories are taken to share. Its value is arbitrary.
const DEVICE: u64 = 1;

/// Returns the file of macOS with the certificates of public authorities. `openssl-probe` does not
/// know this path.
pub fn ca_bundle() -> Option<PathBuf> {
    Some(PathBuf::from("/etc/ssl/cert.pem")).filter(|path| path.exists())
}

/// Returns `None`, because macOS cannot create a file without a name (`O_TMPFILE`).
pub fn create_unnamed(_parent: &OwnedFd, _mode: Mode) -> Option<OwnedFd> {
    None
}

/// Fails, because [`create_unnamed`] returns no files.
pub fn link_unnamed(
    _file: &impl AsRawFd,
    _parent: &OwnedFd,
    _name: &[u8],
) -> rustix::io::Result<()> {
    Err(Errno::NOTSUP)
}

/// Fails, because macOS has no call that waits until a whole file system is durable. The caller
/// must sync each file and directory instead.
pub fn sync_file_system(_file: &impl AsFd) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Fails, because a thread cannot have a user of its own.
pub fn become_user(_user: Uid, _group: Gid) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Does nothing, because the user never changes.
pub fn regain_process_files() {}

/// Returns `false`, because querying a signal's disposition would need unsafe code here. A shell
/// script starts its background commands with `SIGINT` ignored, but on macOS ctrl-c ends them
/// anyway.
pub fn is_signal_ignored(_number: i32) -> bool {
    false
}

/// Does nothing, because there are no transparent huge pages.
pub fn avoid_huge_pages() {}

/// Returns `None`, because the resident memory of this process is unknown.
pub fn resident_bytes() -> Option<u64> {
    None
}

/// Returns the memory of this machine in bytes.
pub fn usable_memory() -> Option<u64> {
    static BYTES: LazyLock<Option<u64>> = LazyLock::new(|| {
        // The path is absolute, because a server may be started without `PATH`.
        let mut sysctl = Command::new("/usr/sbin/sysctl");
        let output = sysctl.args(["-n", "hw.memsize"]).output().ok()?;
        String::from_utf8_lossy(&output.stdout).trim().parse().ok()
    });
    *BYTES
}

/// Returns the name of this machine.
pub fn host_name() -> String {
    let names = rustix::system::uname();
    names.nodename().to_string_lossy().into_owned()
}

/// Returns no addresses, because those of this machine are unknown.
pub fn addresses() -> Vec<String> {
    Vec::new()
}

/// Returns the number of open files and sockets, or `None` if the system does not provide it.
pub fn open_files() -> Option<u64> {
    Some(std::fs::read_dir("/dev/fd").ok()?.count() as u64)
}

/// Returns a finite limit of open files to ask for. macOS reports its maximum as unlimited, but
/// does not grant that. A higher limit that the user has set stays.
pub(crate) fn highest_file_limit(limit: Rlimit) -> Option<u64> {
    let wanted = limit.current.unwrap_or(OPEN_MAX).max(OPEN_MAX);
    Some(wanted.min(limit.maximum.unwrap_or(u64::MAX)))
}

pub(crate) fn thread_directory() -> Option<PathBuf> {
    None
}

pub(crate) fn limit_unsent(_socket: &impl AsFd, _bytes: u32) -> io::Result<()> {
    Ok(())
}

/// Puts all file systems on one device. APFS volumes can share a drive, and counting them as two
/// devices would make the status claim a redundancy that does not exist.
pub(crate) fn pool(_path: &Path, file_system: u64) -> u64 {
    capacity::pool(DEVICE, file_system)
}

pub(crate) fn is_local(path: &Path) -> bool {
    matches!(file_system_name(path).as_deref(), Some("apfs" | "hfs"))
}

pub(crate) fn is_shared(path: &Path) -> bool {
    let name = file_system_name(path);
    matches!(name.as_deref(), Some("nfs" | "smbfs" | "afpfs" | "webdav"))
}

pub(crate) fn open_cached(_directory: impl AsFd, _path: &Path) -> Option<File> {
    None
}

pub(crate) fn read_cached_at(_file: &File, _out: &mut [u8], _offset: u64) -> bool {
    false
}

/// Fails, so that the caller uses buffered I/O. That needs no alignment, whatever the page size is.
pub(crate) fn open_directly(_file: &File, _options: &mut OpenOptions) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Leaves the pages in the cache, but reports success. Opening a store calls this function, and
/// would fail on an error.
pub(crate) fn drop_cache(_file: &File) -> io::Result<()> {
    Ok(())
}

pub(crate) fn read_nothing_ahead(_file: &File) {}

/// Fails, so that the caller writes zeros.
pub(crate) fn allocate(_file: &File, _offset: u64, _bytes: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(target_os = "macos")]
fn file_system_name(path: &Path) -> Option<String> {
    let name = rustix::fs::statfs(path).ok()?.f_fstypename;
    let letters = name.into_iter().take_while(|letter| *letter != 0);
    Some(letters.map(|letter| char::from(letter as u8)).collect())
}

#[cfg(not(target_os = "macos"))]
fn file_system_name(_path: &Path) -> Option<String> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_limit_is_finite_and_never_lowered() {
        #[rustfmt::skip]
        let cases = [
            // current     maximum     highest
            (Some(256),    None,       OPEN_MAX),
            (Some(256),    Some(4096), 4096),
            (Some(65_536), None,       65_536),
            (None,         None,       OPEN_MAX),
        ];
        for (current, maximum, highest) in cases {
            let limit = Rlimit { current, maximum };
            assert_eq!(highest_file_limit(limit), Some(highest), "{limit:?}");
        }
    }

    #[test]
    fn all_file_systems_share_one_device() {
        let one = pool("/one".as_ref(), 1);
        let other = pool("/other".as_ref(), 2);
        assert_ne!(one, other);
        assert_eq!(capacity::device_of(one), capacity::device_of(other));
    }

    #[test]
    fn machine_describes_itself() {
        assert!(!host_name().is_empty());
        let is_mac = cfg!(target_os = "macos");
        assert_eq!(usable_memory().is_some(), is_mac);
        assert_eq!(is_local(&std::env::temp_dir()), is_mac);
    }
}
