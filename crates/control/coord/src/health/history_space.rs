//! Warns before a bucket's history, which keeps its replaced and deleted objects, reaches its limit
//! in bytes or fills the disks. Quotas do not apply to a history.

use admin_api::status::warning::{Step, Warning, WarningCode};
use domain::record::{StorageError, TotalsRow};
use meta::{Tables, feed, totals};

use crate::core::Core;

/// Maximum number of warnings. They name the largest histories.
const MAX_LISTED: usize = 10;

/// Returns the warnings about the space of all histories.
pub(super) fn warnings(core: &Core, tables: &dyn Tables) -> Result<Vec<Warning>, StorageError> {
    let mut all = feed::all(tables)?;
    all.retain(|(_, feed)| !feed.is_closed && feed.rule.keeps_data && feed.kept_bytes > 0);
    all.sort_by_key(|(_, feed)| std::cmp::Reverse(feed.kept_bytes));
    let sum: u128 = all
        .iter()
        .map(|(_, feed)| u128::from(feed.kept_bytes))
        .sum();
    let totals = totals::totals(tables)?;
    let is_short = free_bytes(core).is_some_and(|free| fills_disks(sum, &totals, free));

    let mut warnings = Vec::new();
    for (bucket, feed) in all {
        let kept = feed.kept_bytes;
        let (problem, step) = match feed.safeguards.max_bytes {
            Some(most) if kept >= most - most / 10 => (
                format!("refuses overwrites and deletes at {most} bytes"),
                "raise its --max-bytes with `kvfs bucket history`",
            ),
            // Warn even if the history has a limit, because restores can exceed the limit, and the
            // limit can exceed the disks.
            _ if is_short => (
                "histories take more space on the disks than is still free".into(),
                "add a disk, or give the history a lower --keep or --max-bytes with `kvfs bucket \
                 history`",
            ),
            _ => continue,
        };
        let text = format!("the history of bucket {bucket} keeps {kept} bytes, and {problem}");
        warnings
            .push(Warning::new(WarningCode::HistoryFull, bucket, text).then(Step::by_hand(step)));
    }
    warnings.truncate(MAX_LISTED);
    Ok(warnings)
}

/// Returns the free space on all file systems. `None` before any node has responded.
fn free_bytes(core: &Core) -> Option<u128> {
    let probes = core.probes.lock();
    let known = probes.values().filter_map(|probe| probe.status.as_ref());
    let free = known.map(|status| {
        (
            status.device,
            status.free_bytes.saturating_sub(status.reserve_bytes),
        )
    });
    let by_device: std::collections::BTreeMap<_, _> = free.collect();
    by_device
        .into_values()
        .map(u128::from)
        .reduce(|sum, bytes| sum + bytes)
}

/// Returns whether the histories take more space on the disks than is still `free`.
fn fills_disks(kept: u128, totals: &TotalsRow, free: u128) -> bool {
    let all = kept + u128::from(totals.logical_bytes);
    kept.saturating_mul(totals.stored_bytes.into()) > free.saturating_mul(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_when_histories_take_more_than_is_free() {
        #[rustfmt::skip]
        let cases = [
            // case                     kept objects stored free  warns
            ("much room",               100, 100,    600,   301,  false),
            ("three copies count",      100, 100,    600,   299,  true),
            ("a small quota",           500, 1,      501,   400,  true),
            ("objects fill the disks",  1,   999,    3000,  100,  false),
            ("equal content is shared", 900, 100,    300,   1000, false),
        ];
        for (case, kept, logical_bytes, stored_bytes, free, warns) in cases {
            let totals = TotalsRow {
                logical_bytes,
                stored_bytes,
                ..TotalsRow::default()
            };
            assert_eq!(fills_disks(kept, &totals, free), warns, "{case}");
        }
    }
}
