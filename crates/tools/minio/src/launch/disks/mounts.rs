//! Finds the file systems that this machine should have mounted, and has not.

use std::fs;
use std::path::{Path, PathBuf};

const FSTAB: &str = "/etc/fstab";

/// Returns the mount point of [`FSTAB`] that a directory is in, if nothing is mounted there. A
/// table that cannot be read is no evidence.
pub(super) fn missing_for(directory: &Path) -> Option<PathBuf> {
    // This comes first, because it starts an automatic mount.
    let directory = resolved(directory);
    let innermost = |table: &str| {
        let text = fs::read_to_string(table).ok()?;
        let lines = text.lines().filter(|line| !line.trim().starts_with('#'));
        lines
            .filter_map(|line| line.split_whitespace().nth(1))
            .map(|point| PathBuf::from(point.replace("\\040", " ")))
            // The kernel's paths have no links, and another file system might not respond.
            .map(|point| {
                if table == FSTAB {
                    resolved(&point)
                } else {
                    point
                }
            })
            .filter(|point| directory.starts_with(point))
            .max()
    };
    let expected = innermost(FSTAB)?;
    (!innermost("/proc/self/mounts")?.starts_with(&expected)).then_some(expected)
}

/// Follows the links in the part of a path that exists.
fn resolved(path: &Path) -> PathBuf {
    let found = path.ancestors().find_map(|above| {
        let mut real = above.canonicalize().ok()?;
        real.extend(path.strip_prefix(above).ok()?);
        Some(real)
    });
    found.unwrap_or_else(|| path.into())
}
