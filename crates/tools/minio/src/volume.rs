//! Reads the *volume* of a MinIO installation, which is the data on all its drives. It opens no
//! file for writing.
//!
//! | Path on each drive | Content |
//! |---|---|
//! | `.minio.sys/format.json` | the format, the id of the volume, and the erasure sets |
//! | `BUCKET/KEY/xl.meta` | the versions of a key, and a shard of short ones |
//! | `BUCKET/KEY/UUID/part.N` | a shard of longer ones |
//! | `.minio.sys/buckets/BUCKET/.metadata.bin` | an object with the settings of a bucket |
//! | `.minio.sys/config/` | objects with JSON: the settings of the server, and `iam/` |
//!
//! [`Volume::remote`] serves it like a store with S3, so `transfer` copies it like any other.

pub(crate) mod content;
mod drives;
mod listing;
mod scan;
mod skipping;
mod source;
mod vote;
mod walk;
pub(crate) mod xl_meta;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use platform::sync::Mutex;
use serde_json::Value;

use self::drives::Drives;
pub(crate) use self::scan::Contents;
pub use self::scan::Scan;
use self::skipping::Findings;
use self::walk::Keys;
use crate::blocker::Skips;

/// The advice for a volume that only MinIO can read.
pub const OTHER_WAY: &str = "MinIO's files are unchanged. Copy from the running MinIO instead:
  1. start MinIO on its volume, and kvfs on a new one
  2. beside kvfs, set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to MinIO's root key, and run
     kvfs import --from http://MINIO:9000 s3://";

/// The directory with MinIO's own files.
pub(crate) const SYSTEM: &str = ".minio.sys";

/// The longest `xl.meta`, and the longest of MinIO's own objects, in bytes.
const MAX_FILE: u64 = 256 << 20;

/// A volume.
pub struct Volume {
    /// The directories that the user has named. Some of them may not be drives.
    pub(crate) named: Vec<PathBuf>,
    pub(crate) drives: Drives,
    skips: Skips,
    findings: Mutex<Findings>,
}

/// The documents of a bucket by their names, such as `PolicyConfigJSON`. None of them is empty.
pub(crate) type Settings = BTreeMap<String, Vec<u8>>;

impl Volume {
    /// Returns whether MinIO has used a directory.
    pub fn is_in(directory: &Path) -> bool {
        let system = directory.join(SYSTEM);
        system.exists() && !fs::read_dir(system).is_ok_and(|mut entries| entries.next().is_none())
    }

    /// Fails unless one of these directories is a drive. Call [`Self::check_drives`] before a copy.
    pub fn open(roots: &[PathBuf], skips: Skips) -> Result<Arc<Self>> {
        Ok(Arc::new(Self {
            drives: Drives::find(roots)?,
            named: roots.into(),
            skips,
            findings: Mutex::default(),
        }))
    }

    /// Fails if so many drives are missing that objects could be lost unnoticed. Returns a warning
    /// if fewer drives are missing.
    pub fn check_drives(&self) -> Result<Option<String>> {
        let Drives { sets, pools, .. } = &self.drives;
        let mut missing = 0;
        for set in sets {
            let found = set.drives.iter().filter(|drive| !drive.is_healing).count();
            ensure!(
                found >= set.quorum(),
                "an erasure set of MinIO has {found} of its {} drives, and needs at least {}. \
                 Mount and name the drives of all its servers.\n{OTHER_WAY}",
                set.size,
                set.quorum()
            );
            missing += set.size - found;
        }
        // Only this object reveals whether the volume has further pools.
        let size = self.drives.size();
        if size > 1
            && let Some(stored) = self.own_object("pool.bin")?
        {
            let map = xl_meta::next(&mut stored.get(4..).unwrap_or_default())?;
            let listed = xl_meta::field(&map, "pls").context("reading pool.bin")?;
            let listed = listed.as_array().map_or(0, Vec::len);
            ensure!(
                listed == *pools,
                "MinIO last ran with {listed} pools, and these drives belong to {pools}. Name the \
                 drives of exactly those pools.\n{OTHER_WAY}"
            );
        }
        Ok((missing > 0).then(|| {
            format!("{missing} of MinIO's {size} drives are missing, unreadable or not healed")
        }))
    }

    /// Returns its directories for a message, with a separator.
    pub(crate) fn shown(&self, separator: &str) -> String {
        Vec::from_iter(self.named.iter().map(|root| root.to_string_lossy())).join(separator)
    }

    /// Returns the names of the directories that MinIO takes for buckets, in order.
    pub(crate) fn directories(&self) -> Result<Vec<String>> {
        let mut names = BTreeSet::new();
        walk::read_directories(&self.drives.sets, Path::new(""), |entry| {
            let name = entry.file_name().to_string_lossy().into_owned();
            if !name.starts_with('.') && name != "lost+found" && !entry.path().is_file() {
                // A link that leads nowhere may be a disk that is not mounted.
                if entry.path().is_symlink() {
                    entry.path().metadata().context(name.clone())?;
                }
                names.insert(name);
            }
            Ok(())
        })?;
        names.retain(|name| self.has_bucket(name));
        Ok(names.into_iter().collect())
    }

    /// Returns whether a bucket exists. The drives vote, because a stale drive keeps the directory
    /// of a deleted bucket.
    fn has_bucket(&self, name: &str) -> bool {
        self.drives.sets.iter().any(|set| {
            let voters = set.drives.iter().filter(|drive| !drive.is_healing);
            let votes = voters.filter_map(|drive| drive.root.join(name).try_exists().ok());
            let (having, lacking): (Vec<bool>, Vec<bool>) = votes.partition(|has_it| *has_it);
            !set.is_gone(having.len(), lacking.len())
        })
    }

    /// Returns those of [`Self::directories`] that can be buckets here.
    pub fn buckets(&self) -> Result<Vec<String>> {
        let mut names = self.directories()?;
        names.retain(|name| s3_wire::address::problem_with_name(name).is_none());
        Ok(names)
    }

    /// Returns the settings of a bucket. One that was made with `mkdir` has none.
    pub(crate) fn settings(&self, bucket: &str) -> Result<Settings> {
        let Some(stored) = self.own_object(&format!("buckets/{bucket}/.metadata.bin"))? else {
            return Ok(Settings::new());
        };
        let mut rest = stored
            .strip_prefix(&[1, 0, 1, 0])
            .context("its settings have an unknown format")?;
        let map = xl_meta::next(&mut rest).context("reading its settings")?;
        let documents = xl_meta::entries(&map).filter(|entry| !entry.1.is_empty());
        Ok(documents
            .map(|(name, text)| (String::from_utf8_lossy(name).into(), text.into()))
            .collect())
    }

    /// Returns the JSON in one of MinIO's own objects.
    pub(crate) fn own_json(&self, key: &str) -> Result<Option<Value>> {
        let Some(stored) = self.own_object(key)? else {
            return Ok(None);
        };
        ensure!(
            stored.starts_with(b"{"),
            "{SYSTEM}/{key} is encrypted, because MinIO had a KMS key"
        );
        // Drop the parser's message, because it could quote a secret.
        let parsed = serde_json::from_slice(&stored).ok();
        parsed
            .map(Some)
            .with_context(|| format!("{SYSTEM}/{key} is not JSON"))
    }

    /// Returns the keys of MinIO's own objects below `prefix`. Some may be deleted.
    pub(crate) fn own_keys(&self, prefix: &str) -> Result<Vec<String>> {
        let mut keys = Keys::new(&self.drives.sets, SYSTEM, prefix, "");
        std::iter::from_fn(|| keys.next().transpose()).collect()
    }

    fn own_object(&self, key: &str) -> Result<Option<Vec<u8>>> {
        let read = || {
            let Some(newest) = self.versions(SYSTEM, key)?.into_iter().next() else {
                return Ok(None);
            };
            if let Some(blocker) = newest.blocker(key) {
                bail!(blocker.reason);
            }
            let Some(object) = newest.object else {
                return Ok(None);
            };
            ensure!(object.size <= MAX_FILE, "it has more than {MAX_FILE} bytes");
            let blocks: Result<Vec<_>> = object.read(0..object.size).collect();
            Ok(Some(blocks.context("it is damaged")?.concat()))
        };
        read().with_context(|| format!("{SYSTEM}/{key}"))
    }
}
