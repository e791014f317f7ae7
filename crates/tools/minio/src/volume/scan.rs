//! Finds the *blockers*, which are the things that keep MinIO's drives from being copied
//! completely, before anything is copied.

use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use domain::redundancy::COPIED_BYTES;
use s3_wire::address::problem_with_name;
use serde::{Deserialize, Serialize};

use super::walk::Keys;
use super::xl_meta::{NULL, Version};
use super::{OTHER_WAY, Volume};
use crate::blocker::{Blocker, Kind};

/// Maximum number of problems that are named. Further ones are only counted.
const MAX_NAMED: usize = 1000;

/// Time in which a running MinIO gets a change to all its drives. It is a guess.
const SETTLES_IN: Duration = Duration::from_millis(100);

/// The amount of data to copy. A migration also stores it in the metadata, as JSON.
#[derive(Clone, Copy, Default, Deserialize, Serialize)]
pub(crate) struct Contents {
    pub versions: u64,
    pub bytes: u64,
    /// The part of `bytes` in objects that are too short for erasure coding, and so are stored as
    /// copies.
    pub small_bytes: u64,
    /// The fewest parity shards of any object of the standard class.
    pub parity: Option<u8>,
}

/// The result of a scan.
#[derive(Default)]
pub struct Scan {
    pub(crate) contents: Contents,
    /// The number of blockers that the user has chosen to skip.
    pub(crate) skipped: u64,
    /// The skipped versions, and the files on the drives that are not objects of MinIO.
    pub(crate) left_behind: Vec<String>,
    named: String,
    problems: usize,
}

impl Scan {
    /// Fails with all problems, if there are any. `setting` is where the user can skip items.
    pub fn check(&self, setting: &str) -> Result<()> {
        let more = match self.problems.saturating_sub(MAX_NAMED) {
            0 => String::new(),
            count => format!("\n  and {count} more"),
        };
        ensure!(
            self.problems == 0,
            "MinIO's volume cannot be copied whole:{}{more}\nTo leave items behind, list their \
             KIND:NAME in {setting}, with commas. `damaged` stands for all damaged \
             versions that no missing drive could complete, and damaged:BUCKET for all in a \
             bucket.\n{OTHER_WAY}",
            self.named
        );
        Ok(())
    }

    pub(crate) fn add_problem(&mut self, problem: impl Display) {
        self.problems += 1;
        if self.problems <= MAX_NAMED {
            let line = format!("{problem:#}").replace(char::is_control, "?");
            self.named += &format!("\n  {line}");
        }
    }
}

impl Contents {
    fn add(&mut self, version: &Version) {
        self.versions += 1;
        if let Some(object) = &version.object {
            self.bytes = self.bytes.saturating_add(object.size);
            if object.size <= COPIED_BYTES {
                self.small_bytes += object.size;
            }
            if object.text("x-amz-storage-class") != "REDUCED_REDUNDANCY" {
                self.parity = Some(object.parity_shards.min(self.parity.unwrap_or(u8::MAX)));
            }
        }
    }
}

impl Volume {
    /// Adds the keys below these buckets and prefixes to `scan`, or with `None` all keys. Counts
    /// the versions in `seen` meanwhile. It blocks.
    pub fn scan(
        &self,
        mut scan: Scan,
        only: Option<&[(String, String)]>,
        seen: &AtomicU64,
    ) -> Result<Scan> {
        let all = self
            .directories()?
            .into_iter()
            .map(|bucket| (bucket, String::new()));
        let mut written = self.drives.last_write();
        for (bucket, prefix) in only.map_or_else(|| all.collect(), <[_]>::to_vec) {
            let has_versions = match self.settings(&bucket) {
                Ok(settings) => settings.contains_key("VersioningConfigXML"),
                Err(error) => {
                    scan.add_problem(error.context(bucket.clone()));
                    true
                }
            };
            let mut has_ids = false;
            let mut keys = Keys::new(&self.drives.sets, &bucket, &prefix, "");
            while let Some(key) = keys.next().transpose() {
                let Ok(key) = key.inspect_err(|error| scan.add_problem(error)) else {
                    continue;
                };
                let mut versions = self.check_key(&bucket, &key);
                // A write that is in progress looks like damage.
                let mut blockers = versions.iter().filter_map(|found| found.as_ref().err());
                if blockers.any(|blocker| blocker.kind == Kind::Damaged) {
                    let now = self.drives.last_write();
                    if std::mem::replace(&mut written, now) != now {
                        std::thread::sleep(SETTLES_IN);
                        versions = self.check_key(&bucket, &key);
                    }
                }
                for version in versions {
                    match version {
                        Ok(version) => {
                            has_ids |= version.id != NULL;
                            scan.contents.add(&version);
                        }
                        Err(blocker) if self.is_skipped(&blocker) => {
                            tracing::warn!("skipping {blocker}");
                            scan.skipped += 1;
                            if scan.left_behind.len() < MAX_NAMED {
                                scan.left_behind.push(blocker.to_string());
                            }
                        }
                        Err(blocker) => scan.add_problem(blocker),
                    }
                }
                seen.store(scan.contents.versions, Ordering::Relaxed);
            }
            for file in &keys.plain {
                scan.left_behind
                    .push(format!("{file:?} is not an object of MinIO"));
            }
            // Without its settings, a bucket would also lose its policy and its lock.
            if has_ids && !has_versions {
                scan.add_problem(format!(
                    "{bucket}: a key has versions, but the settings of its bucket are missing"
                ));
            }
        }
        Ok(scan)
    }

    fn check_key(&self, bucket: &str, key: &str) -> Vec<Result<Version, Blocker>> {
        let name = format!("{bucket}/{key}");
        if let Some(problem) = problem_with_name(bucket) {
            let reason = format!("its bucket cannot have this name here. {problem}");
            return vec![Err(Blocker::new(Kind::Object, &name, reason))];
        }
        let checked = |mut version: Version| {
            version.check();
            version.blocker(&name).map_or(Ok(version), Err)
        };
        match self.versions(bucket, key) {
            Ok(all) => all.into_iter().map(checked).collect(),
            Err(error) => vec![Err(self.unreadable(&name, &error))],
        }
    }
}
