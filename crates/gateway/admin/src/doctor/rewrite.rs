//! Estimates the space that a rewrite of all buckets would free.
//!
//! A chunk does not know its bucket. So the estimate assumes the worst: that the large ones are in
//! the buckets with the costliest redundancy, and the small ones in those with the most copies.

use api::AdminError;
use api::doctor::Finding;
use api::endpoints::{FOOTPRINT, USAGE};
use api::space::Footprint;
use api::usage::UsageQuery;
use api::warning::Step;
use bootstrap::sizes::human;
use domain::chunking::ChunkMode;
use domain::policy::{Redundancy, StoragePolicy};
use domain::{BucketName, Scheme, redundancy};

use crate::context::{Call, Outcome};

/// A rewrite is not worth its work for less than this, or for less than a tenth of the space.
const MIN_FREED_BYTES: f64 = 8.0 * 1024.0 * 1024.0;

/// The contents of a bucket, and what its redundancy stores for each byte.
struct Bucket {
    bytes: f64,
    small_cost: f64,
    large_cost: f64,
}

pub(super) async fn finding(call: &Call) -> Outcome<Option<Finding>> {
    let footprint = match call.admin.fetch(&FOOTPRINT).await {
        // The leader is older.
        Err(AdminError::NotFound(_)) => return Ok(None),
        found => found?,
    };
    let objects = &call.named_keys.objects;
    let disks = objects
        .view()
        .nodes
        .iter()
        .filter(|node| node.site().is_some())
        .count();
    // An older store of servers is told what `auto` would free.
    let may_choose = !footprint.has_store_redundancy
        && call.others.is_some()
        && objects.settings().keep == Redundancy::AsConfigured
        && objects.settings().begins_small
        && objects.settings().chunk_mode == ChunkMode::Fixed
        && objects.settings().prefer.is_none();
    let offered =
        redundancy::choose(&redundancy::count_disks(&objects.view().nodes)).filter(|_| may_choose);
    let mut needs_auto = false;
    let mut buckets = Vec::new();
    let mut query = UsageQuery::default();
    loop {
        let page = call.admin.query(&USAGE, &query).await?;
        // A bucket with an invalid policy is not rewritten.
        buckets.extend(page.buckets.iter().filter_map(|usage| {
            let name = BucketName::parse(&usage.bucket).ok()?;
            let policy = objects
                .resolve_policy(&name, Redundancy::AsConfigured, None)
                .ok()?;
            let offered = offered.filter(|_| objects.policy(&name) == StoragePolicy::default());
            needs_auto |= offered.is_some() && usage.bytes > 0;
            let wanted = policy.scheme.or(offered);
            let scheme = wanted.filter(|scheme| scheme.shards() <= disks);
            let copies = f64::from(wanted.map_or(policy.copies, Scheme::small_copies));
            Some(Bucket {
                bytes: usage.bytes as f64 + usage.history_bytes.unwrap_or(0) as f64,
                small_cost: copies,
                large_cost: scheme.map_or(copies, |scheme| {
                    scheme.shards() as f64 / scheme.data() as f64
                }),
            })
        }));
        query.after = page.next;
        if query.after.is_none() {
            break;
        }
    }

    let fix = if needs_auto {
        Step::run(
            "before the rewrite, choose erasure coding with",
            "kvfs cluster redundancy auto",
        )
    } else {
        Step::run(
            "if you need no earlier backup file of the metadata, run",
            "kvfs bucket rewrite --all --wait",
        )
    };
    Ok(describe(&footprint, &buckets).map(|text| Finding {
        code: "rewrite-frees-space".into(),
        is_warning: false,
        subject: String::new(),
        text,
        fix: Some(fix),
    }))
}

fn describe(footprint: &Footprint, buckets: &[Bucket]) -> Option<String> {
    let small = worst_cost(footprint.small_bytes, buckets, |bucket| bucket.small_cost)?;
    let large = worst_cost(footprint.large_bytes, buckets, |bucket| bucket.large_cost)?;
    let stored = footprint.stored_bytes as f64;
    // Backups keep their three copies, of which these costs include at least one.
    let freed = stored - small - large - 2.0 * footprint.backup_bytes as f64;
    if freed < MIN_FREED_BYTES.max(stored / 10.0) {
        return None;
    }

    let mut text = format!(
        "a rewrite would free about {} of the {} that objects take on the disks",
        human(freed as u64),
        human(footprint.stored_bytes)
    );
    let growth = worst_cost(footprint.shared_bytes, buckets, |bucket| bucket.large_cost)?;
    if growth > freed / 100.0 {
        text += &format!(
            ". Objects that share only some of their chunks can grow by up to {}",
            human(growth as u64)
        );
    }
    Some(text)
}

/// Returns the space for `bytes` in the costliest buckets. `None` if all buckets are empty.
fn worst_cost(bytes: u64, buckets: &[Bucket], cost: fn(&Bucket) -> f64) -> Option<f64> {
    let mut sorted: Vec<_> = buckets.iter().filter(|bucket| bucket.bytes > 0.0).collect();
    sorted.sort_by(|a, b| cost(b).total_cmp(&cost(a)));
    let highest = cost(sorted.first()?);
    let mut left = bytes as f64;
    let mut sum = 0.0;
    for bucket in sorted {
        let part = left.min(bucket.bytes);
        sum += part * cost(bucket);
        left -= part;
    }
    Some(sum + left * highest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_only_what_a_rewrite_changes() {
        #[rustfmt::skip]
        let cases = [
            // GiB: small, large, stored, shared; in a bucket with three copies, and with 8+4
            ([0, 100, 300, 0],  [0, 100],   "about 150 GiB of the 300 GiB"),
            ([10, 100, 330, 0], [0, 110],   "about 130 GiB"),
            ([0, 100, 300, 0],  [60, 40],   "about 60.0 GiB"),
            ([0, 100, 300, 20], [0, 120],   "grow by up to 30.0 GiB"),
            ([0, 100, 240, 0],  [60, 40],   "nothing"),
            ([50, 100, 550, 0], [100, 50],  "nothing"),
            ([0, 100, 300, 0],  [0, 0],     "nothing"),
        ];
        for (sizes, [copied, striped], expected) in cases {
            let [small_bytes, large_bytes, stored_bytes, shared_bytes] =
                sizes.map(|size: u64| size << 30);
            let footprint = Footprint {
                small_bytes,
                large_bytes,
                stored_bytes,
                shared_bytes,
                ..Footprint::default()
            };
            let bucket = |size: u64, small_cost, large_cost| Bucket {
                bytes: (size << 30) as f64,
                small_cost,
                large_cost,
            };
            let buckets = [bucket(copied, 3.0, 3.0), bucket(striped, 5.0, 1.5)];
            let text = describe(&footprint, &buckets).unwrap_or("nothing".into());
            assert!(text.contains(expected), "{sizes:?}: {text}");
        }
    }
}
