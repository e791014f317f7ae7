//! Estimates the progress of an import.
//!
//! An import sees only one page of keys at a time. So a second listing of the source counts all
//! keys, unless the check of the free space has counted them.

use std::time::{Duration, Instant};

use platform::sync::Mutex;
use transfer::{Amount, Transfer};

use crate::output::human;
use crate::output::progress::Progress;

/// The delay before the keys are counted. An import that ends sooner needs no estimate.
const COUNT_AFTER: Duration = Duration::from_secs(2);

/// Interval between estimates.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The fixed cost of the requests for one version, expressed as bytes that take equally long to
/// copy. This is a guess.
const VERSION_BYTES: u64 = 128 << 10;

/// The work of an import.
pub struct Work {
    pub transfer: Transfer,
    /// The buckets, each with the prefix of its keys.
    pub buckets: Vec<(String, String)>,
    /// All versions in the source, if they were counted.
    pub total: Option<Amount>,
    /// Whether the sizes of the versions matter, which they do not for a lazy import.
    pub copies_bytes: bool,
}

/// Shows the progress, until it is aborted.
pub async fn run(work: Work, progress: Progress) {
    let transfer = &work.transfer;
    let total = Mutex::new(work.total);
    let count = async {
        if work.total.is_some() {
            return;
        }
        tokio::time::sleep(COUNT_AFTER).await;
        let mut sum = Amount::default();
        for (bucket, prefix) in &work.buckets {
            // Count a bucket that cannot be listed as empty. The import itself reports that error.
            let found = transfer::count(transfer, bucket, prefix)
                .await
                .unwrap_or_default();
            sum.versions += found.versions;
            sum.bytes += found.bytes;
        }
        *total.lock() = Some(sum);
    };
    let relevant = |amount: Amount| Amount {
        bytes: if work.copies_bytes { amount.bytes } else { 0 },
        ..amount
    };
    let show = async {
        let begun = Instant::now();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let moved = relevant(*transfer.tally.moved.lock());
            let passed = relevant(*transfer.tally.passed.lock());
            let known: Option<Amount> = *total.lock();
            progress.show(progress_line(
                moved,
                passed,
                known.map(relevant),
                begun.elapsed(),
            ));
        }
    };
    tokio::join!(count, show);
}

fn progress_line(
    moved: Amount,
    passed: Amount,
    total: Option<Amount>,
    elapsed: Duration,
) -> String {
    let (versions, bytes) = (moved.versions + passed.versions, moved.bytes + passed.bytes);
    let seconds = elapsed.as_secs_f64().max(0.001);
    let rate = human((moved.bytes as f64 / seconds) as u64);
    let Some(total) = total else {
        if bytes == 0 {
            return format!("{versions} versions");
        }
        return format!("{versions} versions, {}, {rate}/s", human(bytes));
    };
    let work = |amount: Amount| amount.bytes + amount.versions * VERSION_BYTES;
    let left = work(total).saturating_sub(work(moved) + work(passed)) as f64;
    // While there is nothing to copy, the speed is that of the comparison.
    let done = work(if moved == Amount::default() {
        passed
    } else {
        moved
    });
    let left = match (left * seconds / done.max(1) as f64).ceil() as u64 {
        0 => "comparing again".into(),
        left => format!(
            "{} left",
            bootstrap::durations::show(Duration::from_secs(left))
        ),
    };
    let (all, size) = (total.versions.max(versions), human(total.bytes.max(bytes)));
    if total.bytes == 0 {
        return format!("{versions} of {all} versions, {left}");
    }
    format!(
        "{versions} of {all} versions, {} of {size}, {rate}/s, {left}",
        human(bytes)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_versions_do_not_count_as_speed() {
        let amount = |versions: u64| Amount {
            versions,
            bytes: versions << 20,
        };
        let found = progress_line(
            amount(10),
            amount(50),
            Some(amount(100)),
            Duration::from_secs(10),
        );
        assert!(found.starts_with("60 of 100 versions"), "{found}");
        assert!(found.ends_with("40s left"), "{found}");
    }
}
