//! Reads files with keys, tokens and certificates, which can be pipes.
//!
//! These files are read several times, because they can be replaced. A pipe keeps a key off the
//! disk, but a second read finds the pipe empty or waits forever. So the process caches what it has
//! read from a pipe.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use platform::sync::Mutex;

/// Maximum size to read, far more than a bundle of all public CAs. The limit is needed because a
/// device such as /dev/urandom has no end.
const MAX_BYTES: u64 = 16 << 20;

/// The cached contents of pipes and devices. The cache stays small, because only settings and
/// arguments name such files.
static STREAMS: Mutex<BTreeMap<PathBuf, Vec<u8>>> = Mutex::new(BTreeMap::new());

/// Returns the first 16 MiB of a file as it is now, or what a pipe gave at its first read.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    platform::workers::assert_may_block();
    if !is_stream(path) {
        return read_now(path);
    }
    // Read under the lock, or two threads could each get a part of the pipe's content.
    let mut streams = STREAMS.lock();
    if let Some(known) = streams.get(path) {
        return Ok(known.clone());
    }
    let bytes = read_now(path)?;
    streams.insert(path.into(), bytes.clone());
    Ok(bytes)
}

/// Returns whether a path leads to a pipe, a socket or a device. Does not open it.
pub fn is_stream(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|found| !found.is_file() && !found.is_dir())
}

fn read_now(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes)
}
