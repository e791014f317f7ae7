//! Finds the obstacles of a first start, for that and for `minio server --check`. It only reads.

use std::sync::atomic::AtomicU64;
use std::time::Instant;

use anyhow::{Result, anyhow};
use bootstrap::sizes::human;
use transfer::Amount;

use super::estimate::{self, MIB_PER_S, VERSIONS_PER_S};
use super::{FirstStart, SKIP};
use crate::extras;
use crate::volume::Scan;

impl FirstStart {
    /// Returns what the start would need. Fails with the same text if it would stop. It blocks.
    pub fn check(&self) -> Result<String> {
        let begun = Instant::now();
        let missing = self.volume.check_drives()?;
        let mut scan = self
            .volume
            .scan(self.check_settings(), None, &AtomicU64::new(0))?;
        let contents = scan.contents;
        let room = self.target.room(contents, Amount::default())?;
        if let Err(error) = room.check() {
            scan.add_problem(error);
        }

        // The start walks the drives twice: for this check, and for the copy.
        let seconds = 2.0 * begun.elapsed().as_secs_f64()
            + estimate::seconds(contents.versions, contents.bytes);
        let drives = &self.volume.drives;
        let mut lines = vec![
            format!(
                "drives:   {} (sets: {}, pools: {})",
                drives.size(),
                drives.sets.len(),
                drives.pools
            ),
            format!(
                "to copy:  {} versions, {}; {} skipped",
                contents.versions,
                human(contents.bytes),
                scan.skipped
            ),
            format!(
                "space:    {} needed, {} usable",
                human(room.needed),
                human(room.free)
            ),
            format!(
                "time:     about {}, at {VERSIONS_PER_S} versions/s and {MIB_PER_S} MiB/s",
                estimate::rounded(seconds)
            ),
        ];
        lines.extend(
            missing
                .iter()
                .chain(&room.warnings)
                .map(|text| format!("warning:  {text}")),
        );
        let text = lines.join("\n");
        match scan.check(SKIP) {
            Ok(()) => Ok(text + "\nno obstacles"),
            Err(error) => Err(anyhow!("the first start would stop.\n{text}\n{error}")),
        }
    }

    /// Returns the problems that are not about objects. It blocks.
    pub(super) fn check_settings(&self) -> Scan {
        let mut scan = Scan::default();
        match extras::obstacles(&self.volume, &self.skips) {
            Ok(all) => all.iter().for_each(|obstacle| scan.add_problem(obstacle)),
            Err(error) => scan.add_problem(super::with_variable(&format!("{error:#}"))),
        }
        if let Some(problem) = self.problem_with_proxies() {
            scan.add_problem(problem);
        }
        scan
    }
}
