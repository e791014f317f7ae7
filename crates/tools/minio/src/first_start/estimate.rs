//! Predicts the space and the time for copying MinIO's drives into a new store, and which drive
//! failures that store will survive.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bootstrap::RealDisk;
use domain::capacity::{self, Layout};
use domain::redundancy::StoreRedundancy;
use domain::tolerance::Tolerance;
use platform::Disk;
use platform::disk::Space;
use transfer::Amount;

use crate::parity;
use crate::volume::{Contents, Volume};

/// The space that a version takes besides its content: its metadata rows, its log entries, and
/// their backups. It is a guess.
const VERSION_BYTES: u64 = 4096;

/// The assumed rates of a copy. Once the copy runs, estimates are scaled to its measured speed, so
/// only the ratio of the two rates matters.
pub(super) const VERSIONS_PER_S: u64 = 1000;
pub(super) const MIB_PER_S: u64 = 100;

/// The assumed rate at which a start compares versions that are copied already.
pub(super) const COMPARED_PER_S: u64 = 10_000;

/// The space that an empty store takes on a disk, mostly for a copy of the Raft log.
pub(super) const EMPTY_BYTES: u64 = 5 << 20;

/// The space on each disk for the puts in progress.
const WORK_BYTES: u64 = 8 << 20;

/// Disks fill unevenly, and files end in partial blocks. The estimate assumes that this wastes `1 /
/// UNEVEN` of the free space.
const UNEVEN: u64 = 32;

/// The number of copies of each chunk that a server keeps by default.
const COPIES: u8 = 3;

/// The directories of the new store. They need not exist yet.
#[derive(Clone)]
pub(crate) struct Target {
    pub disks: Vec<PathBuf>,
    pub data_dir: PathBuf,
    /// The value of `KVFS_REDUNDANCY`, which may be empty.
    pub redundancy: String,
}

/// The needed and the free space on all disks together, in bytes.
pub(super) struct FreeSpace {
    pub needed: u64,
    pub free: u64,
    pub redundancy: StoreRedundancy,
    /// The number of drives whose loss the store survives.
    pub parity: usize,
    /// The number of drives in each set whose loss MinIO survives.
    pub parity_of_minio: u8,
    /// The ways in which the store is less safe than MinIO was.
    pub warnings: Vec<String>,
}

impl Target {
    /// Returns the needed and the free space for `contents`, of which earlier starts have copied
    /// `stored`.
    pub(super) fn free_space(
        &self,
        volume: &Volume,
        contents: Contents,
        stored: Amount,
    ) -> Result<FreeSpace> {
        let metadata = contents.versions.saturating_sub(stored.versions) * VERSION_BYTES;
        let of_metadata = space(&self.data_dir)?;
        let mut disks = Vec::new();
        for path in &self.disks {
            let space = space(path)?;
            let mut reserve = reserve(space) + WORK_BYTES;
            if !path.exists() {
                reserve += EMPTY_BYTES;
            }
            if space.device == of_metadata.device {
                reserve += metadata;
            }
            let free_space = space.free.saturating_sub(reserve);
            disks.push(capacity::Disk {
                domain: String::new(),
                pool: Some(space.device),
                used_bytes: 0,
                weight: capacity::weight(space.total),
                writable_bytes: Some(free_space - free_space / UNEVEN),
            });
        }
        let set_size = volume.drives.sets.iter().map(|set| set.size).min();
        let set_size = set_size.unwrap_or(1);
        let parity_of_minio = contents
            .parity
            .unwrap_or(parity::default_for(set_size) as u8);
        // Parsing fails only for an empty value, because the server refuses an invalid one.
        let of_store = self
            .redundancy
            .parse()
            .unwrap_or_else(|_| default_redundancy(disks.len(), set_size, parity_of_minio));
        let named = self.redundancy.parse::<domain::Scheme>().ok();
        let layout = Layout {
            disks: &disks,
            scheme: named.or(of_store.scheme(&[disks.len()])),
            copies: COPIES,
            quorum: 1,
        };

        let protection = layout.protection();
        let overhead = protection.files as f64 / protection.needed() as f64;
        let copies = disks.len().min(layout.chunk_copies().into()) as f64;
        let whole = contents.small_bytes as f64 * copies
            + (contents.bytes - contents.small_bytes) as f64 * overhead;
        let share =
            contents.bytes.saturating_sub(stored.bytes) as f64 / contents.bytes.max(1) as f64;
        let free = (layout.fill().protected_bytes as f64 * overhead) as u64;
        Ok(FreeSpace {
            needed: ((whole * share) as u64).saturating_add(metadata),
            // Free space on other disks is of no use if the metadata does not fit.
            free: if metadata > of_metadata.free {
                of_metadata.free
            } else {
                free + metadata
            },
            redundancy: of_store,
            parity: protection.disks,
            parity_of_minio,
            warnings: self.warnings(protection.disks, parity_of_minio.into()),
        })
    }

    /// Fails if a drive that MinIO and kvfs share is nearly full, so that the copy does not take
    /// the space that the running MinIO needs. It uses blocking I/O.
    pub(super) fn check_space_of_minio(&self, volume: &Volume) -> Result<()> {
        let ours = self.disks.iter().chain([&self.data_dir]);
        let ours: Vec<_> = ours.map(|path| space(path)).collect::<Result<_>>()?;
        for root in volume.drives.roots() {
            let space = space(root)?;
            let least = (space.total / 20).max(reserve(space) / 2 * 3);
            ensure!(
                space.free >= least && space.free_inodes >= space.total_inodes / 20
                    || ours.iter().all(|own| own.device != space.device),
                "--prepare has stopped, to leave MinIO {} MiB and 5 % of the inodes in {}. Enlarge \
                 the drive, or stop MinIO and start without --prepare",
                least >> 20,
                root.display()
            );
        }
        Ok(())
    }

    fn warnings(&self, ours: usize, theirs: usize) -> Vec<String> {
        let mut warnings = Vec::new();
        if ours < theirs {
            warnings.push(format!(
                "MinIO survived the loss of {theirs} drives in each set, and this store survives \
                 {ours} in all. That depends on KVFS_REDUNDANCY, and on the number of devices"
            ));
        }
        if self.disks.len() > 1 {
            warnings.push(format!(
                "the metadata is in {}. If that drive fails, the store stops until it is recovered \
                 from the other drives",
                self.data_dir.display()
            ));
        }
        warnings
    }
}

impl FreeSpace {
    /// Fails unless the copy fits.
    pub fn check(&self) -> Result<()> {
        ensure!(
            self.needed <= self.free,
            "the copy needs {} MiB of free space with KVFS_REDUNDANCY={}, and {} MiB are usable. \
             A copy in place keeps MinIO's files, so it does not fit on drives that are more than \
             about half full. Enlarge the drives, or keep MinIO running, and follow \
             docs/operations/start/move-a-cluster-or-a-full-server.md",
            self.needed.div_ceil(1 << 20),
            self.redundancy,
            self.free >> 20
        );
        Ok(())
    }
}

/// Returns the redundancy for a new store. It keeps MinIO's number of parity shards if `auto` would
/// survive fewer lost drives, or need more space than both MinIO itself and kvfs with that parity.
fn default_redundancy(disks: usize, set_size: usize, parity: u8) -> StoreRedundancy {
    let overhead = |setting: StoreRedundancy| match setting.scheme(&[disks]) {
        Some(scheme) => scheme.shards() as f64 / scheme.data() as f64,
        None => disks.min(COPIES.into()) as f64,
    };
    let theirs = set_size as f64 / set_size.saturating_sub(parity.into()).max(1) as f64;
    let kept = StoreRedundancy::Parity(parity);
    if parity > 0 && overhead(StoreRedundancy::Auto) > theirs.max(overhead(kept)) {
        kept
    } else {
        let of_minio = Tolerance {
            disks: parity.into(),
            domains: 0,
        };
        of_minio.setting(&[disks])
    }
}

/// Returns the bytes that a data node keeps free.
fn reserve(space: Space) -> u64 {
    (1_u64 << 30).clamp(space.total / 50, space.total / 10)
}

/// Returns the seconds for an amount at the assumed rates.
pub(super) fn seconds(versions: u64, bytes: u64) -> f64 {
    versions as f64 / VERSIONS_PER_S as f64 + bytes as f64 / (MIB_PER_S << 20) as f64
}

/// Returns a time for a message.
pub(super) fn rounded(seconds: f64) -> String {
    let unit = if seconds < 120.0 { 1.0 } else { 60.0 };
    let whole = (seconds / unit).ceil().max(1.0) * unit;
    bootstrap::durations::show(Duration::from_secs(whole as u64))
}

/// Returns the progress line of a copy. `moved` is the amount copied in `elapsed`, and `passed` the
/// amount that was already in the store.
pub(super) fn progress(all: Contents, moved: Amount, passed: Amount, elapsed: Duration) -> String {
    let versions = all.versions.min(moved.versions + passed.versions);
    let bytes = all.bytes.min(moved.bytes + passed.bytes);
    let mut left = seconds(all.versions - versions, all.bytes - bytes);
    let done = seconds(moved.versions, moved.bytes);
    if done > 0.0 {
        left *= elapsed.as_secs_f64() / done;
    }
    format!(
        "copying MinIO's volume: {versions} of {} versions, {} of {} MiB, about {} left",
        all.versions,
        bytes >> 20,
        all.bytes >> 20,
        rounded(left)
    )
}

fn space(path: &Path) -> Result<Space> {
    let existing = path.ancestors().find(|ancestor| ancestor.exists());
    let space = RealDisk.space(existing.unwrap_or(Path::new(".")));
    space.with_context(|| format!("reading the free space of {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parity_of_minio_is_kept_unless_auto_is_as_good() {
        #[rustfmt::skip]
        let cases = [
            // disks, drives in a set, parity
            (1, 1, 0, "auto"), (2, 2, 1, "auto"), (4, 4, 2, "EC:2"),   (3, 4, 2, "auto"),
            (8, 8, 4, "EC:4"), (8, 8, 2, "EC:2"), (16, 16, 4, "EC:4"), (16, 4, 2, "auto"),
            (6, 6, 3, "EC:3"), (7, 8, 4, "EC:3"), (12, 12, 4, "EC:4"), (8, 8, 0, "auto"),
        ];
        for (disks, set_size, parity, expected) in cases {
            let found = default_redundancy(disks, set_size, parity);
            assert_eq!(found.to_string(), expected, "{disks} {set_size} {parity}");
        }
    }

    #[test]
    fn earlier_starts_do_not_count_for_the_rate() {
        let all = Contents {
            versions: 10_000,
            ..Contents::default()
        };
        let amount = |versions| Amount { versions, bytes: 0 };
        let line = progress(all, amount(1000), amount(6000), Duration::from_secs(10));
        assert!(
            line.contains("7000 of") && line.ends_with("about 30s left"),
            "{line}"
        );
    }
}
