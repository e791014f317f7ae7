//! Estimates whether the versions of an import fit on the disks, and how long the applications will
//! have to pause.
//!
//! No flag overrides a refusal, so the estimate refuses only what clearly does not fit. It ignores
//! the metadata, and only warns if a bucket has its own redundancy. If the versions do not fit as
//! they are, it compresses a [`sample`] of them.

mod sample;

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
use domain::moving::SourceVersion;
use domain::moving::space::DiskSpace;
use domain::redundancy::COPIED_BYTES;
use futures_util::future::join_all;
use transfer::{Amount, Report, Skipped, Surveyed, Transfer, TransferError};

use self::sample::{Finding, Picked, Sample, Share};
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

/// The number of sampled versions that are read at the same time. The value is a guess.
const READS_AT_ONCE: usize = 8;

/// The sizes of some versions, in bytes.
#[derive(Clone, Default)]
pub(super) struct Sizes {
    all_bytes: u64,
    /// The part that is in versions which are too short for stripes.
    small_bytes: u64,
    /// The part that a lock keeps in the source.
    locked_bytes: u64,
    /// The size of further versions, which are here already and which the source can give back.
    fetched_bytes: u64,
    sample: Sample,
}

impl Sizes {
    /// Adds versions that need no more space here, and that the source can delete.
    pub(super) fn add_fetched(&mut self, bytes: u64) {
        self.fetched_bytes = self.fetched_bytes.saturating_add(bytes);
    }

    /// Adds a version of the source.
    pub(super) fn add(&mut self, bucket: &str, original: SourceVersion, is_locked: bool) {
        self.add_bytes(original.size, is_locked);
        self.sample.add(bucket, original);
    }

    fn add_bytes(&mut self, bytes: u64, is_locked: bool) {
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

/// Fails with advice if these versions, none of which is here yet, cannot fit. The unlocked ones
/// count as space that a source on the same drives gives back. Returns a line for the user.
pub(super) async fn check_fit(
    session: &Session<'_>,
    transfer: &Transfer,
    sizes: &Sizes,
) -> Result<String> {
    match Store::ask(session).await {
        Some(store) => {
            store
                .check(transfer, sizes, true, &store.moving_buckets)
                .await
        }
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
        Some(store) => {
            let checking = store.check(&prepared.transfer, &counted.needed, is_lazy, &buckets);
            checking.await?
        }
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
#[derive(Clone, Default)]
struct Counted {
    total: Amount,
    /// Those for which the import needs space.
    needed: Sizes,
    /// The size of those whose copies wait for their bytes.
    unfetched_bytes: u64,
}

impl Counted {
    fn add(&mut self, bucket: &str, version: Surveyed, is_lazy: bool) {
        let bytes = version.original.size;
        self.total.versions += 1;
        self.total.bytes = self.total.bytes.saturating_add(bytes);
        if version.is_new || is_lazy && version.is_unfetched {
            self.needed.add(bucket, version.original, version.is_locked);
        } else if !version.is_locked {
            self.needed.add_fetched(bytes);
        }
        if version.is_unfetched {
            self.unfetched_bytes = self.unfetched_bytes.saturating_add(bytes);
        }
    }

    /// Adds what other buckets and prefixes have yet to fetch into the same space. `remote_bytes`
    /// is the size of all that the store has yet to fetch.
    fn add_other_fetches(&mut self, remote_bytes: u64) {
        let bytes = remote_bytes.saturating_sub(self.unfetched_bytes);
        self.needed.add_bytes(bytes, false);
    }

    /// Returns the sum of these versions and those below a prefix.
    async fn with(
        &self,
        prepared: &Prepared,
        bucket: &str,
        prefix: &str,
        progress: &Progress,
    ) -> transfer::Result<Self> {
        let is_lazy = prepared.targets.is_some();
        let mut sum = self.clone();
        let add = |version: Surveyed| {
            sum.add(bucket, version, is_lazy);
            let versions = sum.total.versions;
            if versions.is_multiple_of(PROGRESS_EVERY) {
                progress.show(format!("checking the space: {versions} versions"));
            }
        };
        transfer::survey(&prepared.transfer_of(bucket), bucket, prefix, add).await?;
        Ok(sum)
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

    /// Does the work of [`check_fit`], for versions that go into these buckets. Without `may_free`,
    /// the source gives no space back.
    async fn check(
        &self,
        transfer: &Transfer,
        sizes: &Sizes,
        may_free: bool,
        buckets: &[String],
    ) -> Result<String> {
        let fit = Fit::of(sizes, &self.space, &self.disks, may_free);
        let mut line = format!(
            "{} of objects remain to be copied, and take about {} of raw disk space with {}. kvfs \
             may use {} of the free space",
            human(sizes.all_bytes),
            human(fit.needed_bytes),
            self.space.redundancy,
            human(fit.free_bytes)
        );
        if may_free && fit.needed_bytes > fit.free_bytes {
            line += &format!(
                ", because it keeps a reserve and leaves up to half to a source on these drives. \
                 Freeing such a source makes that about {}",
                human(fit.after_freeing_bytes)
            );
        }
        if let Some(verdict) = fit.verdict() {
            return Ok(format!("space: {verdict}. {line}"));
        }
        if self.has_own_redundancy(buckets).await {
            return Ok(format!(
                "space: {line}; they fit only if the redundancy of their buckets or compression \
                 makes them smaller"
            ));
        }

        if self.compresses_any(buckets).await {
            let share = self.compressed_share(&sizes.sample, transfer).await;
            match fit.once_compressed(sizes, share) {
                Compressed::Fits(bytes) => {
                    let size = human(bytes);
                    return Ok(format!(
                        "space: {line}; compressed, they take about {size}, which fits"
                    ));
                }
                Compressed::MayFit => {
                    return Ok(format!(
                        "space: {line}; they fit only if compression makes them small enough, \
                         which a sample has not shown"
                    ));
                }
                Compressed::TooLarge(bytes) => {
                    let size = human(bytes);
                    line +=
                        &format!("; a sample shows that they take about {size} with compression");
                }
            }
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

    /// Returns whether any of these buckets has its own redundancy. A missing bucket has none.
    async fn has_own_redundancy(&self, buckets: &[String]) -> bool {
        for bucket in buckets {
            let which = WhichBucket {
                bucket: bucket.clone(),
            };
            let policy = self.admin.query(&BUCKET_POLICY, &which).await;
            if policy.is_ok_and(|policy| policy.ec.is_some() || policy.copies.is_some()) {
                return true;
            }
        }
        false
    }

    async fn compresses_any(&self, buckets: &[String]) -> bool {
        for bucket in buckets {
            if self.compression(bucket).await != CompressionMode::Off {
                return true;
            }
        }
        false
    }

    /// Returns the setting of a bucket, or that of the store if the bucket is missing.
    async fn compression(&self, bucket: &str) -> CompressionMode {
        for bucket in [Some(bucket.to_string()), None] {
            let which = WhichCompression { bucket };
            if let Ok(report) = self.admin.query(&COMPRESSION, &which).await {
                return report.setting;
            }
        }
        // An unknown setting must not cause a refusal.
        CompressionMode::WithEncryption
    }

    /// Reads the beginnings of the sampled versions, and compresses them as the store would.
    /// Returns `None` if the source sends none of them.
    async fn compressed_share(&self, sample: &Sample, transfer: &Transfer) -> Option<Share> {
        let mut findings = Vec::new();
        for picks in sample.picks().chunks(READS_AT_ONCE) {
            let reads = picks.iter().map(|pick| self.examine(pick.0, transfer));
            for (pick, found) in picks.iter().zip(join_all(reads).await) {
                if let Some(found) = found {
                    findings.extend(std::iter::repeat_n(found, pick.1));
                }
            }
        }
        Share::of(&findings)
    }

    async fn examine(&self, picked: &Picked, transfer: &Transfer) -> Option<Finding> {
        let Picked { bucket, original } = picked;
        let reading = transfer::read_beginning(transfer, bucket, original, objects::JUDGED_BYTES);
        // The import itself reports a version that cannot be read.
        let beginning = reading.await.ok()?;

        let mut share = 1.0;
        if self
            .compression(bucket)
            .await
            .allows(beginning.is_encrypted)
        {
            share = objects::compressed_share(&beginning.bytes, original.size);
        }
        let (small, long) = forms(&self.space);
        let form = if original.size <= COPIED_BYTES {
            small
        } else {
            long
        };
        Some(Finding {
            cost: form.cost(),
            share,
        })
    }
}

/// Returns how the store keeps versions that are too short for stripes, and all others.
fn forms(space: &SpaceReport) -> (Form, Form) {
    let small = Form::Copies(u8::try_from(space.small_copies).unwrap_or(u8::MAX));
    (small, space.redundancy.parse().map_or(small, Form::Stripes))
}

/// Whether versions fit once they are compressed, with the bytes that they then take on the disks.
#[derive(Debug, PartialEq, Eq)]
enum Compressed {
    Fits(u64),
    MayFit,
    TooLarge(u64),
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
        let (small, long) = forms(space);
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

    /// Says how the versions fit without compression, if they do.
    fn verdict(&self) -> Option<&'static str> {
        if self.needed_bytes <= self.free_bytes {
            Some("the objects fit")
        } else if self.needed_bytes <= self.after_freeing_bytes {
            Some("the objects fit with --free-source, if the source is on these drives")
        } else {
            None
        }
    }

    /// Judges the versions by the `share` of their space that their sample keeps.
    fn once_compressed(&self, sizes: &Sizes, share: Option<Share>) -> Compressed {
        let Some(share) = share else {
            return Compressed::MayFit;
        };
        let likely_bytes = (self.needed_bytes as f64 * share.likely) as u64;
        // The fetches of other imports are not in the sample, and could shrink to almost nothing.
        let sampled = sizes.sample.total_bytes as f64 / sizes.all_bytes.max(1) as f64;
        let least_bytes = (self.needed_bytes as f64 * sampled * share.least) as u64;

        if likely_bytes <= self.after_freeing_bytes {
            Compressed::Fits(likely_bytes)
        } else if least_bytes <= self.after_freeing_bytes {
            Compressed::MayFit
        } else {
            Compressed::TooLarge(likely_bytes)
        }
    }
}

#[cfg(test)]
mod tests {
    use domain::NodeId;

    use super::sample::tests::original;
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
            (0..count).for_each(|nth| sizes.add("b", original(mib * MIB), nth < locked));
            assert_eq!(fit(&sizes, other_mib, is_fetch), expected, "{case}");
        }
    }

    #[test]
    fn a_later_lazy_import_counts_what_earlier_ones_have_left() {
        let version = |mib: u64, is_unfetched: bool| Surveyed {
            original: original(mib * MIB),
            is_locked: is_unfetched,
            is_new: false,
            is_unfetched,
        };
        let mut counted = Counted::default();
        counted.add("b", version(60, true), true);
        counted.add("b", version(180, false), true);
        // The locked version fits only because the source gives back the fetched one.
        assert_eq!(fit(&counted.needed, 480, true), [90, 60, 420]);

        // Another bucket has yet to fetch 40 MiB.
        counted.add_other_fetches(100 * MIB);
        assert_eq!(fit(&counted.needed, 480, true)[0], 150);
    }

    #[test]
    fn the_verdict_says_whether_the_source_must_be_freed() {
        let verdict = |needed_bytes: u64| {
            let fit = Fit {
                needed_bytes,
                free_bytes: 100,
                after_freeing_bytes: 200,
            };
            fit.verdict()
        };
        assert_eq!(verdict(100), Some("the objects fit"));
        assert!(verdict(200).unwrap().contains("with --free-source"));
        assert_eq!(verdict(201), None);
    }

    #[test]
    fn only_a_clear_sample_causes_a_refusal() {
        let fit = Fit {
            needed_bytes: 400,
            free_bytes: 100,
            after_freeing_bytes: 100,
        };
        #[rustfmt::skip]
        let cases = [
            // case                  likely and least share  of other imports
            ("photos",               Some((1.0, 1.0)),       0,    Compressed::TooLarge(400)),
            ("text",                 Some((0.25, 0.25)),     0,    Compressed::Fits(100)),
            ("too much text",        Some((0.5, 0.5)),       0,    Compressed::TooLarge(200)),
            ("a mixture",            Some((0.5, 0.25)),      0,    Compressed::MayFit),
            ("no readable version",  None,                   0,    Compressed::MayFit),
            ("beside unknown data",  Some((1.0, 1.0)),       300,  Compressed::MayFit),
        ];
        for (case, share, other_bytes, expected) in cases {
            let mut sizes = Sizes::default();
            sizes.add("b", original(100), false);
            sizes.add_bytes(other_bytes, false);
            let share = share.map(|(likely, least)| Share { likely, least });
            assert_eq!(fit.once_compressed(&sizes, share), expected, "{case}");
        }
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
