//! Advises a *rewrite* of all buckets, which stores their existing objects again with the current
//! redundancy setting. The advice is given only if that frees space and fits on the disks.

use admin_api::status::space::WhichRewrite;
use domain::chunking::ChunkMode;
use domain::policy::Redundancy;
use domain::redundancy;
use health::Problem;

use crate::context::{Call, Outcome};
use crate::rewrites::Contents;

/// A rewrite is not advised if it frees less than this, or less than a tenth of the space.
const MIN_FREED_BYTES: u64 = 8 << 20;

pub(super) async fn problem(call: &Call) -> Outcome<Option<Problem>> {
    let contents = Contents::read(call).await?;
    let footprint = &contents.footprint;
    let objects = &call.named_keys.objects;

    // If a cluster has no store-wide redundancy yet, estimate what the setting `auto` would free.
    let may_choose = !footprint.has_store_redundancy
        && call.others.is_some()
        && objects.settings().keep == Redundancy::AsConfigured
        && objects.settings().begins_small
        && objects.settings().chunk_mode == ChunkMode::Fixed;
    let offered =
        redundancy::choose(&redundancy::count_disks(&objects.view().nodes)).filter(|_| may_choose);
    let all = WhichRewrite::default();
    let estimate = contents.estimate(objects, &all, offered);
    let gained = estimate.gained_bytes();
    let is_worthwhile = gained >= MIN_FREED_BYTES.max(footprint.stored_bytes / 10);
    if !is_worthwhile || contents.lacking_bytes(&estimate) > 0 {
        return Ok(None);
    }

    Ok(Some(Problem::RewriteFreesSpace {
        freed_bytes: gained,
        stored_bytes: footprint.stored_bytes,
        growth_bytes: estimate.unshared_bytes(footprint.shared_bytes),
        needs_auto: contents.estimate(objects, &all, None).gained_bytes() < gained,
    }))
}
