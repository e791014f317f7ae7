//! Keeps two keys from sharing a file where file names ignore case, as they do on macOS.
//!
//! There, the path `a.txt` opens the file `A.txt`. A download would overwrite that file, and a sync
//! would then delete it as surplus. So a path that exists is used only if its directory lists it
//! with exactly the same bytes. This needs no knowledge of the file system's rules, and thus also
//! covers two Unicode forms of one letter.
//!
//! Cost: one listing of each directory in which a path exists. Builds for Linux skip the check.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use bootstrap::os;
use platform::sync::Mutex;

/// Maximum number of remembered paths. Each takes about 100 bytes.
const MAX_LISTED: usize = 1_000_000;

/// A cache of the paths that directory listings have shown, so that a directory is not listed again
/// for each file.
static LISTED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Fails if the last segment of `path` leads to an entry with another name.
pub(super) fn check(path: &Path) -> io::Result<()> {
    check_and(path, || Ok(()))
}

/// Runs `create` after [`check`]. No other download of this process can take the name in between.
pub(super) fn check_and(path: &Path, create: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    if !os::IS_PORTABLE {
        return create();
    }
    let mut listed = LISTED.lock();
    if path.symlink_metadata().is_ok() {
        ensure_listed(path, &mut listed)?;
    }
    create()
}

fn ensure_listed(path: &Path, listed: &mut BTreeSet<PathBuf>) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|_| !listed.contains(path)) else {
        return Ok(());
    };
    if listed.len() >= MAX_LISTED {
        listed.clear();
    }
    let mut is_listed = false;
    for entry in parent.read_dir()? {
        let found = entry?.path();
        is_listed |= found == path;
        if listed.len() < MAX_LISTED {
            listed.insert(found);
        }
    }
    if is_listed {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "{} exists with another spelling, such as in upper case, and this file system cannot keep \
         both names; rename one of them, or use a case-sensitive volume",
        path.display()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_spelling_is_listed() -> io::Result<()> {
        let home = tempfile::tempdir()?;
        let mut listed = BTreeSet::new();
        // The second file is created after the first listing.
        for (name, other) in [("A.txt", "a.txt"), ("\u{e9}", "e\u{301}")] {
            std::fs::write(home.path().join(name), "")?;
            ensure_listed(&home.path().join(name), &mut listed)?;
            assert!(ensure_listed(&home.path().join(other), &mut listed).is_err());
        }
        Ok(())
    }
}
