//! Finds all that keeps a volume from being copied whole, before anything is copied.

use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Result, bail, ensure};
use s3::wire::address::problem_with_name;
use transfer::Amount;

use super::walk::{self, Keys};
use super::xl_meta::NULL;
use super::{Volume, versions};

/// The steps for a volume that only MinIO can read.
pub const OTHER_WAY: &str = "MinIO's files are unchanged. Copy from the running MinIO instead:
  1. start MinIO on its volume, and kvfs on a new one
  2. beside kvfs, set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to MinIO's root key, and run
     kvfs import --from http://MINIO:9000 s3://";

/// Maximum number of problems that are named. Further ones are only counted.
const MAX_NAMED: usize = 20;

#[derive(Default)]
struct Problems {
    named: String,
    count: usize,
}

impl Problems {
    fn add(&mut self, name: &str, error: &anyhow::Error) {
        self.count += 1;
        if self.count <= MAX_NAMED {
            let line = format!("{name}: {error:#}");
            self.named += &format!("\n  {}", line.replace(char::is_control, "?"));
        }
    }
}

impl Volume {
    /// Returns the amount below these buckets and prefixes, or with `None` in the whole volume.
    /// Fails if any of it cannot be read. Counts the versions in `seen` meanwhile. It blocks.
    pub fn scan(&self, only: Option<&[(String, String)]>, seen: &AtomicU64) -> Result<Amount> {
        let all = self
            .directories()?
            .into_iter()
            .map(|bucket| (bucket, String::new()));
        let mut amount = Amount::default();
        let mut problems = Problems::default();
        for (bucket, prefix) in only.map_or_else(|| all.collect(), <[_]>::to_vec) {
            let settings = self
                .settings(&bucket)
                .inspect_err(|error| problems.add(&bucket, error));
            let has_versions = settings.map_or(true, |settings| {
                settings.contains_key("VersioningConfigXML")
            });
            let mut keys = Keys::new(self.root.join(&bucket), &prefix, "");
            while let Some(key) = keys.next().transpose() {
                let checked = key
                    .as_ref()
                    .map(|key| self.check_key(&bucket, key, has_versions));
                match checked {
                    Ok(Ok(found)) => {
                        amount.versions += found.versions;
                        amount.bytes = amount.bytes.saturating_add(found.bytes);
                        seen.store(amount.versions, Ordering::Relaxed);
                    }
                    Ok(Err(error)) => problems.add(&format!("{bucket}/{}", key?), &error),
                    Err(error) => problems.add(&bucket, error),
                }
            }
        }

        let Problems { mut named, count } = problems;
        if count > MAX_NAMED {
            named += &format!("\n  and {} more", count - MAX_NAMED);
        }
        let root = self.root.display();
        ensure!(
            count == 0,
            "MinIO's volume {root} cannot be copied whole:{named}\n{OTHER_WAY}"
        );
        Ok(amount)
    }

    fn check_key(&self, bucket: &str, key: &str, has_versions: bool) -> Result<Amount> {
        if let Some(problem) = problem_with_name(bucket) {
            bail!("its bucket cannot have this name here. {problem}");
        }
        let place = walk::place(&self.root.join(bucket), key);
        let mut amount = Amount::default();
        for version in versions(&place)? {
            // Without its settings, a bucket would also lose its policy and its lock.
            ensure!(
                has_versions || version.id == NULL,
                "it has versions, but the settings of its bucket are missing"
            );
            if let Some(object) = version.object {
                object.check(&place)?;
                amount.bytes = amount.bytes.saturating_add(object.size);
            }
            amount.versions += 1;
        }
        Ok(amount)
    }
}
