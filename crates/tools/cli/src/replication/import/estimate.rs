//! Estimates whether the versions of an import fit on the disks, and how long the applications will
//! have to pause.
//!
//! No flag overrides a refusal, so the estimate refuses only what clearly does not fit. It ignores
//! the metadata, and only warns if a bucket's own settings may make its objects smaller.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::buckets::compression::WhichCompression;
use admin_api::endpoints::requests::WhichBucket;
use admin_api::endpoints::{BUCKET_POLICY, COMPRESSION, STATUS};
use admin_api::status::ClusterStatus;
use admin_api::status::space::SpaceReport;
use anyhow::{Result, bail};
use client::HttpAdmin;
use domain::compression::CompressionMode;
use domain::form::Form;
use domain::moving::space::DiskSpace;
use domain::redundancy::COPIED_BYTES;
use transfer::{Amount, Report, Skipped, Surveyed, TransferError};

use super::Prepared;
use crate::output::progress::Progress;
use crate::output::{Output, human, span};
use crate::session::Session;

/// The time to wait for the status. An import must also work where only S3 can be reached.
const STATUS_WITHIN: Duration = Duration::from_secs(10);

/// The bytes that a source takes on its drives for each byte of an object, at most. MinIO takes up
/// to two, and stores with replicas usually take three.
const MAX_SOURCE_COST: u64 = 3;

/// The number of listed versions between two updates of the progress.
const PROGRESS_EVERY: u64 = 1000;

/// The sizes of some versions, in bytes.
#[derive(Clone, Copy, Default)]
pub(super) struct Sizes {
    all_bytes: u64,
    /// The part that is in versions which are too short for stripes.
    small_bytes: u64,
    /// The part that a lock keeps in the source.
    locked_bytes: u64,
    /// The size of further versions, which are here already and which the source can give back.
    fetched_bytes: u64,
}

impl Sizes {
    /// Adds versions that need no more space here, and that the source can delete.
    pub(super) fn add_fetched(&mut self, bytes: u64) {
        self.fetched_bytes = self.fetched_bytes.saturating_add(bytes);
    }

    /// Adds a version.
    pub(super) fn add(&mut self, bytes: u64, is_locked: bool) {
        // A faulty source can list any size.
        self.all_bytes = self.all_bytes.saturating_add(bytes);
        if bytes <= COPIED_BYTES {
            self.small_bytes += bytes;
        }
        if is_locked {
            self.locked_bytes = self.locked_bytes.saturating_add(bytes);
        }
    }
}

/// Fails with advice if these versions, none of which is here yet, cannot fit. `may_free` counts
/// the unlocked ones as space that a source on the same drives gives back. Returns a line for the
/// user.
pub(super) async fn check_fit(
    session: &Session<'_>,
    sizes: &Sizes,
    may_free: bool,
) -> Result<String> {
    match Store::ask(session).await {
        Some(store) => store.check(sizes, may_free, &store.moving_buckets).await,
        None => Ok(unknown_space(sizes)),
    }
}

/// Lists both sides, and fails if the new versions cannot fit. Prints the estimate of a lazy
/// import. Returns all versions in the source, if they were counted.
pub(super) async fn check_import(
    session: &mut Session<'_>,
    prepared: &Prepared,
    progress: &Progress,
) -> Result<Option<Amount>> {
    let is_lazy = prepared.targets.is_some();
    let store = Store::ask(session).await;
    // A list does not tell which versions will turn out to be archived.
    if !is_lazy && store.is_none() || prepared.skips.words.contains(&Skipped::Archived) {
        return Ok(None);
    }

    let counting = progress.clone().unless_json(session.output);
    let mut counted = Counted::default();
    for (bucket, prefix) in &prepared.buckets {
        let mut found = counted.with(prepared, bucket, prefix, &counting).await;
        // After this error, the lists of that store are sorted in memory.
        if matches!(found, Err(TransferError::Unordered)) {
            found = counted.with(prepared, bucket, prefix, &counting).await;
        }
        // The import itself reports the errors.
        match found {
            Ok(sum) => counted = sum,
            Err(error) if error.is_transient() => return Ok(None),
            Err(_) => {}
        }
    }
    if counted.needed.all_bytes == 0 {
        return Ok(Some(counted.total));
    }

    let mut buckets = Vec::from_iter(prepared.buckets.iter().map(|bucket| bucket.0.clone()));
    if is_lazy && let Some(store) = &store {
        counted.add_other_fetches(store.remote_bytes);
        buckets.extend_from_slice(&store.moving_buckets);
    }
    let line = match store {
        Some(store) => store.check(&counted.needed, is_lazy, &buckets).await?,
        None => unknown_space(&counted.needed),
    };
    if is_lazy && session.output == Output::Text {
        progress.suspend(|| writeln!(session.out, "{line}"))?;
    } else if is_lazy {
        eprintln!("note: {line}");
    }
    Ok(Some(counted.total))
}

/// Returns the line with the expected pause, if the reports are those of a lazy import.
pub(super) fn pause(reports: &[Report]) -> Option<String> {
    let times = reports.iter().filter_map(|report| report.pause_ms);
    let seconds = times.reduce(u64::saturating_add)?.div_ceil(1000).max(1);
    Some(format!(
        "pause: a last run with --delete --overwrite and a comparison take about {}, plus the \
         time for the changes until then",
        span(seconds)
    ))
}

fn unknown_space(sizes: &Sizes) -> String {
    format!(
        "space: it is not known whether {} of objects fit, because a disk is down or the status \
         cannot be read; see `kvfs status`",
        human(sizes.all_bytes)
    )
}

/// The versions in the source.
#[derive(Clone, Copy, Default)]
struct Counted {
    total: Amount,
    /// Those for which the import needs space.
    needed: Sizes,
    /// The size of those whose copies wait for their bytes.
    unfetched_bytes: u64,
}

impl Counted {
    fn add(&mut self, version: Surveyed, is_lazy: bool) {
        self.total.versions += 1;
        self.total.bytes = self.total.bytes.saturating_add(version.bytes);
        if version.is_new || is_lazy && version.is_unfetched {
            self.needed.add(version.bytes, version.is_locked);
        } else if !version.is_locked {
            self.needed.add_fetched(version.bytes);
        }
        if version.is_unfetched {
            self.unfetched_bytes = self.unfetched_bytes.saturating_add(version.bytes);
        }
    }

    /// Adds what other buckets and prefixes have yet to fetch into the same space. `remote_bytes`
    /// is the size of all that the store has yet to fetch.
    fn add_other_fetches(&mut self, remote_bytes: u64) {
        let bytes = remote_bytes.saturating_sub(self.unfetched_bytes);
        self.needed.add(bytes, false);
    }

    /// Returns the sum of these versions and those below a prefix.
    async fn with(
        mut self,
        prepared: &Prepared,
        bucket: &str,
        prefix: &str,
        progress: &Progress,
    ) -> transfer::Result<Self> {
        let is_lazy = prepared.targets.is_some();
        let add = |version: Surveyed| {
            self.add(version, is_lazy);
            let versions = self.total.versions;
            if versions.is_multiple_of(PROGRESS_EVERY) {
                progress.show(format!("checking the space: {versions} versions"));
            }
        };
        transfer::survey(&prepared.transfer_of(bucket), bucket, prefix, add).await?;
        Ok(self)
    }
}

/// The free space of the store.
struct Store {
    admin: HttpAdmin,
    space: SpaceReport,
    disks: Vec<DiskSpace>,
    moving_buckets: Vec<String>,
    /// The size of all that these buckets have yet to fetch.
    remote_bytes: u64,
}

impl Store {
    /// Returns `None` if the caller may not read the status, or if that lacks the space of a disk.
    async fn ask(session: &Session<'_>) -> Option<Self> {
        let admin = session.admin().ok()?;
        let status = tokio::time::timeout(STATUS_WITHIN, admin.fetch(&STATUS)).await;
        let status: ClusterStatus = status.ok()?.ok()?;
        let capacities = status.free_space();
        if capacities.iter().any(|disk| disk.writable_bytes.is_none()) {
            return None;
        }
        Some(Self {
            admin,
            disks: Vec::from_iter(status.nodes.iter().filter_map(|node| node.space())),
            moving_buckets: Vec::from_iter(status.moves.iter().map(|of| of.bucket.to_string())),
            remote_bytes: status.moves.iter().map(|of| of.remote.bytes).sum(),
            space: status.space?,
        })
    }

    /// Does the work of [`check_fit`], for versions that go into these buckets.
    async fn check(&self, sizes: &Sizes, may_free: bool, buckets: &[String]) -> Result<String> {
        let fit = Fit::of(sizes, &self.space, &self.disks, may_free);
        let mut line = format!(
            "{} of objects take about {} on the disks with {}, and {} are free for them",
            human(sizes.all_bytes),
            human(fit.needed_bytes),
            self.space.redundancy,
            human(fit.free_bytes)
        );
        if fit.needed_bytes <= fit.free_bytes {
            return Ok(format!("space: {line}"));
        }
        if may_free {
            line += &format!(
                ", or about {} with --free-source if the source is on these drives",
                human(fit.after_freeing_bytes)
            );
            if fit.needed_bytes <= fit.after_freeing_bytes {
                return Ok(format!("space: {line}"));
            }
        }
        if self.may_shrink(buckets).await {
            return Ok(format!(
                "space: {line}; they fit only if compression or the redundancy of their buckets \
                 makes them smaller"
            ));
        }

        let otherwise = if may_free {
            "choose a redundancy that takes less space with `kvfs cluster redundancy`, or delete \
             objects"
        } else {
            "delete objects, or import fewer buckets or prefixes at a time. If the source is on \
             the same drives, import with --lazy, and then with --free-source"
        };
        bail!("the import does not fit: {line}. Add a disk, {otherwise}. Nothing was changed")
    }

    /// Returns whether any of these buckets compresses its objects, or has its own redundancy. A
    /// setting that cannot be read, as that of a missing bucket, does not count.
    async fn may_shrink(&self, buckets: &[String]) -> bool {
        if self.compresses(None).await {
            return true;
        }
        for bucket in buckets {
            let which = WhichBucket {
                bucket: bucket.clone(),
            };
            let policy = self.admin.query(&BUCKET_POLICY, &which).await;
            if policy.is_ok_and(|policy| policy.ec.is_some() || policy.copies.is_some())
                || self.compresses(Some(bucket.clone())).await
            {
                return true;
            }
        }
        false
    }

    async fn compresses(&self, bucket: Option<String>) -> bool {
        let which = WhichCompression { bucket };
        let report = self.admin.query(&COMPRESSION, &which).await;
        report.is_ok_and(|report| report.setting != CompressionMode::Off)
    }
}

/// The space on all disks together, with copies and parity.
struct Fit {
    needed_bytes: u64,
    /// The space that the versions can use while the source keeps everything.
    free_bytes: u64,
    /// The same after the source has deleted the unlocked versions.
    after_freeing_bytes: u64,
}

impl Fit {
    /// Estimates the space for a fetch, or else for an ordinary import.
    fn of(sizes: &Sizes, space: &SpaceReport, disks: &[DiskSpace], is_fetch: bool) -> Self {
        let small = Form::Copies(u8::try_from(space.small_copies).unwrap_or(u8::MAX));
        let long = space.redundancy.parse().map_or(small, Form::Stripes);
        let long_bytes = sizes.all_bytes.saturating_sub(sizes.small_bytes);
        let needed_bytes = long
            .space(long_bytes)
            .saturating_add(small.space(sizes.small_bytes));
        if !is_fetch {
            let free_bytes = long.space(space.usable_bytes);
            return Self {
                needed_bytes,
                free_bytes,
                after_freeing_bytes: free_bytes,
            };
        }

        // Disks in one file system share its other files.
        let of_pool = |disk: &DiskSpace| (disk.pool, disk.other_bytes(disks));
        let pools: BTreeMap<u64, u64> = disks.iter().map(of_pool).collect();
        let other_bytes: u64 = pools.values().sum();
        let source_bytes = sizes.all_bytes.saturating_add(sizes.fetched_bytes);
        let unlocked_bytes = source_bytes.saturating_sub(sizes.locked_bytes);
        let unlocked_share = unlocked_bytes as f64 / source_bytes.max(1) as f64;
        let freed_bytes = ((other_bytes as f64 * unlocked_share) as u64)
            .min(other_bytes)
            .min(unlocked_bytes.saturating_mul(MAX_SOURCE_COST));

        // A fetch needs the full redundancy, and leaves up to half of the space to other files.
        let writable_bytes = long.space(space.protected_bytes);
        let usable_beside = |others: u64| writable_bytes - others.min(writable_bytes / 2);
        Self {
            needed_bytes,
            free_bytes: usable_beside(other_bytes),
            after_freeing_bytes: usable_beside(other_bytes - freed_bytes) + freed_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use domain::NodeId;

    use super::*;

    const MIB: u64 = 1 << 20;

    /// Returns the needed space, the free space and that after freeing, in MiB, on six drives with
    /// 4+2 that have 120 MiB free, and this many MiB of other files.
    fn fit(sizes: &Sizes, other_mib: u64, is_fetch: bool) -> [u64; 3] {
        let space = SpaceReport {
            redundancy: "4+2".into(),
            small_copies: 3,
            usable_bytes: 80 * MIB,
            protected_bytes: 80 * MIB,
            ..SpaceReport::default()
        };
        let disk = |nth| DiskSpace {
            node: NodeId(nth),
            pool: nth.into(),
            writable_bytes: 20 * MIB,
            used_bytes: other_mib * MIB / 6,
            own_bytes: 0,
        };
        let disks = [1, 2, 3, 4, 5, 6].map(disk);
        let fit = Fit::of(sizes, &space, &disks, is_fetch);
        [fit.needed_bytes, fit.free_bytes, fit.after_freeing_bytes].map(|bytes| bytes / MIB)
    }

    #[test]
    fn the_estimate_counts_copies_locks_and_the_space_of_the_source() {
        #[rustfmt::skip]
        let cases = [
            // case                      MiB each, count, locked, other, fetch: needed, free, after
            ("an ordinary import",       60,       4,     0,      480,   false, [360, 120, 120]),
            ("drives of its own",        60,       4,     0,      0,     true,  [360, 120, 120]),
            ("beside the source",        60,       4,     0,      480,   true,  [360, 60, 600]),
            ("small objects",            1,        240,   0,      480,   true,  [720, 60, 600]),
            ("half of them are locked",  60,       4,     2,      480,   true,  [360, 60, 300]),
            ("beside other buckets",     60,       1,     0,      480,   true,  [90, 60, 240]),
        ];
        for (case, mib, count, locked, other_mib, is_fetch, expected) in cases {
            let mut sizes = Sizes::default();
            (0..count).for_each(|nth| sizes.add(mib * MIB, nth < locked));
            assert_eq!(fit(&sizes, other_mib, is_fetch), expected, "{case}");
        }
    }

    #[test]
    fn a_later_lazy_import_counts_what_earlier_ones_have_left() {
        let version = |mib: u64, is_unfetched: bool| Surveyed {
            bytes: mib * MIB,
            is_locked: is_unfetched,
            is_new: false,
            is_unfetched,
        };
        let mut counted = Counted::default();
        counted.add(version(60, true), true);
        counted.add(version(180, false), true);
        // The locked version fits only because the source gives back the fetched one.
        assert_eq!(fit(&counted.needed, 480, true), [90, 60, 420]);

        // Another bucket has yet to fetch 40 MiB.
        counted.add_other_fetches(100 * MIB);
        assert_eq!(fit(&counted.needed, 480, true)[0], 150);
    }

    #[test]
    fn only_a_lazy_import_estimates_the_pause() {
        let mut reports = [Report::new("photos"), Report::new("docs")];
        assert_eq!(pause(&reports), None);
        reports[0].pause_ms = Some(1500);
        reports[1].pause_ms = Some(40_000);
        assert!(pause(&reports).unwrap().contains("about 42 s"));
    }
}
