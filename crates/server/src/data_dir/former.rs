//! Recognizes an old data directory that reappears, for example on a remounted drive, after a
//! recovery has replaced it.

use std::path::PathBuf;

use anyhow::{Context, Result};
use api::log_replica::{CURRENT_REPLICA_SET_FILE, PROVEN_REPLICA_SET_FILE, ReplicaSetId};
use consensus::Identity;
use domain::codec;

use crate::data_dir::DataDir;

impl DataDir {
    /// Returns whether the data directory `other` comes from a recovery of this one, and provably
    /// has every change that this one has acknowledged.
    pub fn is_replaced_by(&self, other: &Self) -> bool {
        let read = |directory: PathBuf, name| {
            let key = Identity::read(&*self.disk, &directory).ok()??.key;
            let bytes = platform::disk::read(&*self.disk, &directory.join(name)).ok()?;
            Some((key, codec::decode::<ReplicaSetId>(&bytes).ok()?))
        };
        // Also look in `meta.next`, because a crash can come between a recovery and the start that
        // installs its result.
        let proven = read(other.meta(), PROVEN_REPLICA_SET_FILE)
            .or_else(|| read(other.meta().with_extension("next"), PROVEN_REPLICA_SET_FILE));
        let Some(((key, own), (other_key, proven))) =
            read(self.meta(), CURRENT_REPLICA_SET_FILE).zip(proven)
        else {
            return false;
        };
        key.cluster == other_key.cluster
            && [own.generation, proven.generation] == [key.generation; 2]
            && own <= proven
            && self.path != other.path
    }

    /// Renames the metadata, so that no start uses it again. Returns its new path.
    pub fn retire(&self, wall_ms: u64) -> Result<PathBuf> {
        let time = domain::timestamp::stamp(wall_ms);
        let kept = self.meta().with_extension(format!("before-{time}"));
        let rename = || {
            let _lock = self.disk.lock(&self.meta())?;
            for name in ["server.toml", "client.toml", "secrets"] {
                let path = self.path.join(name);
                if self.disk.exists(&path) {
                    self.disk.rename(&path, &self.meta().join(name))?;
                }
            }
            self.disk.sync_dir(&self.meta())?;
            self.disk.rename(&self.meta(), &kept)?;
            self.disk.sync_dir(&self.path)
        };
        rename().with_context(|| format!("renaming {}", self.meta().display()))?;
        Ok(kept)
    }
}
