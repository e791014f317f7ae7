//! Converts the directory of a data node. Only its *disk header* changes, the file that says which
//! node and store the directory belongs to. One rename replaces it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use bootstrap::RealDisk;
use dn::disk_header;
use platform::Disk;

use super::files::{self, KEPT};
use super::{Outcome, Prepared};

/// A locked directory.
pub(super) struct Node {
    disk_header: PathBuf,
    old: Vec<u8>,
    /// The converted disk header. `None` if the header already has the current format.
    new: Option<Vec<u8>>,
    _lock: Box<dyn Send + Sync>,
}

/// Returns whether `dir` is the directory of a data node.
pub(super) fn is_in(dir: &Path) -> bool {
    dir.join(disk_header::NAME).exists()
}

/// Locks `dir`, and converts its disk header in memory.
pub(super) fn prepare(dir: &Path) -> Result<Node> {
    let lock = RealDisk.lock(dir)?;
    let path = dir.join(disk_header::NAME);
    let old = fs::read(&path)?;
    let new = disk_header::convert_first_format(&old);
    if new.is_some() {
        files::check_not_poisoned(dir)?;
        files::check_owner(&path)?;
    } else {
        // The disk header is not in the old format. Open the directory, which fails if the header
        // is damaged instead of current.
        dn::directory::open(Arc::new(RealDisk), dir)?;
    }
    Ok(Node {
        disk_header: path,
        old,
        new,
        _lock: lock,
    })
}

impl Prepared for Node {
    fn commit(self: Box<Self>) -> Result<Outcome> {
        let Some(new) = &self.new else {
            // An interrupted run may have renamed the disk header without syncing the directory.
            RealDisk.sync_dir(files::parent(&self.disk_header))?;
            return Ok(Outcome::default());
        };
        let kept = self.disk_header.with_added_extension(KEPT);
        platform::disk::replace(&RealDisk, &kept, &self.old)?;
        platform::disk::replace(&RealDisk, &self.disk_header, new)?;
        Ok(Outcome {
            converted: true,
            kept: Some(kept),
            contents: None,
        })
    }
}
