//! The system calls of Linux, and its files in `/proc` and `/sys`.

mod devices;
mod memory;

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{self, Advice, AtFlags, CWD, FallocateFlags, Mode, OFlags, ResolveFlags};
use rustix::io::{ReadWriteFlags, preadv2};
use rustix::process::{DumpableBehavior, Gid, Rlimit, Uid, set_dumpable_behavior};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

pub(crate) use devices::pool;
pub use memory::{avoid_huge_pages, resident_bytes, usable_memory};

/// The directory with a link to each open file of this process.
const OPEN_FILES: &str = "/proc/self/fd";

/// The types of NFS, CIFS, SMB2 and CephFS in `linux/magic.h`.
const NETWORK_FILE_SYSTEMS: [u32; 4] = [0x6969, 0xff53_4d42, 0xfe53_4d42, 0x00c3_6400];

/// The types of local file systems, whose operations never wait for a network or a FUSE process.
const LOCAL_FILE_SYSTEMS: [u32; 8] = [
    0xef53,      // ext4
    0x5846_5342, // XFS
    0x9123_683e, // btrfs
    0x2fc1_2fc1, // ZFS
    0xf2f5_2010, // F2FS
    0xca45_1a4e, // bcachefs
    0x0102_1994, // tmpfs
    0x794c_7630, // overlayfs
];

/// Returns the distribution's file with the certificates of public authorities, if it is installed.
pub fn ca_bundle() -> Option<PathBuf> {
    openssl_probe::probe().cert_file
}

/// Opens a file without a name for writing, if the file system of `parent` has such files.
pub fn create_unnamed(parent: &OwnedFd, mode: Mode) -> Option<OwnedFd> {
    let flags = OFlags::WRONLY | OFlags::CLOEXEC | OFlags::TMPFILE;
    let file = fs::openat(parent, ".", flags, mode).ok()?;
    Path::new(OPEN_FILES).exists().then_some(file)
}

/// Gives a name to a file of [`create_unnamed`]. Fails if the name exists.
pub fn link_unnamed(file: &impl AsRawFd, parent: &OwnedFd, name: &[u8]) -> rustix::io::Result<()> {
    let open = format!("{OPEN_FILES}/{}", file.as_raw_fd());
    fs::linkat(CWD, &open, parent, name, AtFlags::SYMLINK_FOLLOW)
}

/// Makes everything durable in the file system that contains `file`.
pub fn sync_file_system(file: &impl AsFd) -> io::Result<()> {
    Ok(fs::syncfs(file)?)
}

/// Changes the user and the group of the calling thread, for good.
pub fn become_user(user: Uid, group: Gid) -> io::Result<()> {
    // Ignore a failure, because a user namespace can forbid this call and still allow changing the
    // group and the user.
    set_thread_groups(&[]).ok();
    set_thread_res_gid(group, group, group)?;
    Ok(set_thread_res_uid(user, user, user)?)
}

/// Makes the parts of `/proc/self` readable again that a change of user has made unreadable.
pub fn regain_process_files() {
    // If this fails, only some metrics are missing.
    set_dumpable_behavior(DumpableBehavior::Dumpable).ok();
}

/// Returns whether this process ignores the signal, for example because its parent has started it
/// that way.
pub fn is_signal_ignored(number: i32) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|hex| u64::from_str_radix(hex.trim(), 16).ok());
    mask.is_some_and(|mask| mask >> (number - 1) & 1 == 1)
}

/// Returns the name of this machine.
pub fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname");
    name.map_or("localhost".into(), |name| name.trim().into())
}

/// Returns the IPv4 addresses of this machine, without those of loopback.
pub fn addresses() -> Vec<String> {
    let routes = std::fs::read_to_string("/proc/net/fib_trie").unwrap_or_default();
    let pairs = routes.lines().zip(routes.lines().skip(1));
    let own = pairs.filter(|(_, next)| next.trim() == "/32 host LOCAL");
    let own = own.filter_map(|(line, _)| line.split_whitespace().last());
    let own: std::collections::BTreeSet<_> =
        own.filter(|address| !address.starts_with("127.")).collect();
    own.into_iter().map(String::from).collect()
}

/// Returns the number of open files and sockets, or `None` if the system does not provide it.
pub fn open_files() -> Option<u64> {
    Some(std::fs::read_dir(OPEN_FILES).ok()?.count() as u64)
}

/// Returns the limit of open files to ask for.
pub(crate) fn highest_file_limit(limit: Rlimit) -> Option<u64> {
    limit.maximum
}

/// Returns the directory in `/proc` that describes the calling thread.
pub(crate) fn thread_directory() -> Option<PathBuf> {
    std::fs::canonicalize("/proc/thread-self").ok()
}

/// Limits the bytes that the kernel queues for a socket before it can send them.
pub(crate) fn limit_unsent(socket: &impl AsFd, bytes: u32) -> io::Result<()> {
    socket2::SockRef::from(socket).set_tcp_notsent_lowat(bytes)
}

/// Returns whether the file system of `path` is known to be local, so that it never waits for a
/// network or a FUSE process.
pub(crate) fn is_local(path: &Path) -> bool {
    has_type(path, &LOCAL_FILE_SYSTEMS)
}

/// Returns whether other machines can mount the file system of `path`.
pub(crate) fn is_shared(path: &Path) -> bool {
    has_type(path, &NETWORK_FILE_SYSTEMS)
}

/// Opens a file for reading, if that needs no I/O. A relative path begins at `directory`.
pub(crate) fn open_cached(directory: impl AsFd, path: &Path) -> Option<File> {
    // Linux before 5.12 rejects `RESOLVE_CACHED`, so the result is `None` there.
    let flags = OFlags::RDONLY | OFlags::CLOEXEC;
    let file = fs::openat2(directory, path, flags, Mode::empty(), ResolveFlags::CACHED);
    file.ok().map(File::from)
}

/// Fills `out` if that needs no I/O, and returns whether it did.
pub(crate) fn read_cached_at(file: &File, out: &mut [u8], offset: u64) -> bool {
    let length = out.len();
    let mut out = [io::IoSliceMut::new(out)];
    preadv2(file, &mut out, offset, ReadWriteFlags::NOWAIT) == Ok(length)
}

/// Opens the same file once more, for access that bypasses the page cache.
pub(crate) fn open_directly(file: &File, options: &mut OpenOptions) -> io::Result<File> {
    let flags = OFlags::DIRECT.bits().cast_signed();
    let path = format!("{OPEN_FILES}/{}", file.as_raw_fd());
    options.custom_flags(flags).open(path)
}

/// Drops the clean pages of a file from the page cache.
pub(crate) fn drop_cache(file: &File) -> io::Result<()> {
    Ok(fs::fadvise(file, 0, None, Advice::DontNeed)?)
}

/// Switches off the read-ahead for a file.
pub(crate) fn read_nothing_ahead(file: &File) {
    // Ignore a failure, which only causes unnecessary read-ahead.
    let _ = fs::fadvise(file, 0, None, Advice::Random);
}

/// Reserves space in a file without writing it.
pub(crate) fn allocate(file: &File, offset: u64, bytes: u64) -> io::Result<()> {
    Ok(fs::fallocate(file, FallocateFlags::empty(), offset, bytes)?)
}

fn has_type(path: &Path, types: &[u32]) -> bool {
    fs::statfs(path).is_ok_and(|stats| types.contains(&(stats.f_type as u32)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_file_systems_are_local() {
        assert!(is_local("/dev/shm".as_ref()));
        assert!(!is_local("/proc".as_ref()));
    }
}
