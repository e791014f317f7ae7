//! Finds the *blockers*, the problems that would stop the first start from copying MinIO's drives.
//! Both that start and `minio server --check` use this module. It only reads.

use std::fs;
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::time::{Instant, UNIX_EPOCH};

use anyhow::{Result, ensure};
use bootstrap::sizes::human;
use server::data_dir::DataDir;
use transfer::Amount;

use super::estimate::{self, COMPARED_PER_S, EMPTY_BYTES, MIB_PER_S, VERSIONS_PER_S};
use super::marks::NOTE;
use super::{FirstStart, SKIP};
use crate::extras;
use crate::notify::BRIDGED;
use crate::volume::Scan;

impl FirstStart {
    /// Returns a report of the space and the time that the first start would need. Fails with the
    /// same errors as that start if it would stop, and adds `steps_if_full` to a lack of space. It
    /// uses blocking I/O.
    pub fn check(&self, steps_if_full: &str) -> Result<String> {
        let note = bootstrap::text::read(&self.target.data_dir.join(NOTE)).ok();
        if let Some((id, known)) = note.as_deref().and_then(|text| text.split_once(' ')) {
            if let Some(now) = self.volume.drives.write_since(known.trim().parse()?)
                && (id == self.volume.drives.id || !self.has_no_objects())
            {
                self.check_choice(id, now)?;
            }
            return Ok("the copy is complete, and is not repeated\nno obstacles".into());
        }

        let begun = Instant::now();
        let missing = self.volume.check_drives()?;
        let mut scan = self
            .volume
            .scan(self.check_settings(), None, &AtomicU64::new(0))?;
        let contents = scan.contents;
        // A start walks the drives twice, for this check and for the copy. After `--prepare`, it
        // walks them only once.
        let walks = 2.0 * begun.elapsed().as_secs_f64();
        let mut free_space = self
            .target
            .free_space(&self.volume, contents, Amount::default())?;
        let disks = self.target.disks.iter();
        let stored = disks
            .map(|disk| bytes_in(disk).saturating_sub(EMPTY_BYTES))
            .sum();
        free_space.needed = free_space.needed.saturating_sub(stored);
        if note.is_none()
            && let Err(error) = self.check_earlier_store()
        {
            scan.add_problem(error);
        }

        let copy = estimate::seconds(contents.versions, contents.bytes);
        let comparison = contents.versions as f64 / COMPARED_PER_S as f64;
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
                "space:    {} needed, {} usable, with the redundancy {}",
                human(free_space.needed),
                human(free_space.free),
                free_space.redundancy
            ),
            format!(
                "parity:   kvfs may lose {} of its drives, and MinIO {} in each set",
                free_space.parity, free_space.parity_of_minio
            ),
            format!(
                "time:     about {}, at {VERSIONS_PER_S} versions/s and {MIB_PER_S} MiB/s",
                estimate::rounded(walks + copy)
            ),
            format!(
                "prepare:  about {} beside MinIO at {}/s, then a pause of about {} if 1 % changes",
                estimate::rounded(walks + copy.max(contents.bytes as f64 / self.rate as f64)),
                human(self.rate),
                estimate::rounded(walks / 2.0 + comparison + copy / 100.0)
            ),
        ];
        lines.extend(
            missing
                .iter()
                .chain(&free_space.warnings)
                .map(|text| format!("warning:  {text}")),
        );
        for line in self.left_behind()?.iter().chain(&scan.left_behind) {
            lines.push(format!(
                "left behind: {}",
                line.replace(char::is_control, "?")
            ));
        }
        let text = lines.join("\n");
        let mut problems = String::new();
        if let Err(error) = scan.check(SKIP) {
            problems += &format!("\n{error}");
        }
        if let Err(error) = free_space.check() {
            problems += &format!("\n{error}.\n{steps_if_full}");
        }
        ensure!(
            problems.is_empty(),
            "the first start would stop.\n{text}{problems}"
        );
        Ok(text + "\nno obstacles")
    }

    /// Fails if MinIO may have run since an existing store was created. This is the fallback for a
    /// data directory without the [`NOTE`] file, which would record the state of the copy.
    fn check_earlier_store(&self) -> Result<()> {
        let file = DataDir::real(&self.target.data_dir).server_file();
        let Ok(changed) = file.metadata().and_then(|found| found.modified()) else {
            return Ok(());
        };
        ensure!(
            self.volume.drives.last_write()
                <= Some(changed.duration_since(UNIX_EPOCH)?.as_millis()),
            "MinIO may have run since the store in {} was made. If that store has served clients, \
             the start copies nothing: see docs/operations/start/replace-minio.md#the-way-back",
            self.target.data_dir.display()
        );
        Ok(())
    }

    /// Returns the settings that a start would not copy, but only report.
    fn left_behind(&self) -> Result<Vec<String>> {
        let mut lines = extras::left_behind(&self.volume, &self.skips);
        for bucket in self.volume.buckets()? {
            // Ignore settings that cannot be read, because the scan has already reported them.
            let settings = self.volume.settings(&bucket).unwrap_or_default();
            let text =
                |name| String::from_utf8_lossy(settings.get(name).map_or(&[], Vec::as_slice));
            let rules = text("NotificationConfigXML");
            let needs_bridge = BRIDGED
                .iter()
                .any(|kind| rules.contains(&format!(":{kind}<")));
            for (what, has_it) in [
                (
                    "replication",
                    text("ReplicationConfigXML").contains("<Rule"),
                ),
                (
                    "exceptions from versioning",
                    text("VersioningConfigXML").contains("<Exclude"),
                ),
                ("event notifications that need a bridge", needs_bridge),
            ] {
                lines.extend(has_it.then(|| format!("{bucket}: {what}")));
            }
        }
        Ok(lines)
    }

    /// Scans the buckets that have an invalid name or no settings. This is needed even when the
    /// full scan is skipped, because the copy would leave data of such buckets behind without an
    /// error. It uses blocking I/O.
    pub(super) fn scan_odd_buckets(&self, scan: Scan) -> Result<Scan> {
        let volume = &self.volume;
        let valid = volume.buckets()?;
        let mut odd = volume.directories()?;
        odd.retain(|name| {
            !valid.contains(name) || volume.settings(name).unwrap_or_default().is_empty()
        });
        let odd = Vec::from_iter(odd.into_iter().map(|name| (name, String::new())));
        volume.scan(scan, Some(&odd), &AtomicU64::new(0))
    }

    /// Returns the problems that are not about objects. It uses blocking I/O.
    pub(super) fn check_settings(&self) -> Scan {
        let mut scan = Scan::default();
        match extras::blockers(&self.volume, &self.skips) {
            Ok(all) => all.iter().for_each(|blocker| scan.add_problem(blocker)),
            Err(error) => scan.add_problem(format!("{error:#}")),
        }
        if let Some(problem) = self.problem_with_proxies() {
            scan.add_problem(problem);
        }
        scan
    }
}

/// Returns the length of all files below a directory that can be read.
fn bytes_in(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let length = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_in(&entry.path()),
        found => found.map_or(0, |found| found.len()),
    };
    entries.map(length).sum()
}
