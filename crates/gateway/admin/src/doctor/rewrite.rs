//! Advises a *rewrite* of all buckets, which stores their existing objects again with the current
//! redundancy setting. The advice is given only if that frees space and fits on the disks.

use admin_api::status::doctor::Finding;
use admin_api::status::space::WhichRewrite;
use admin_api::status::warning::Step;
use bootstrap::sizes::human;
use domain::chunking::ChunkMode;
use domain::policy::Redundancy;
use domain::redundancy;

use crate::context::{Call, Outcome};
use crate::rewrites::Contents;

/// A rewrite is not advised if it frees less than this, or less than a tenth of the space.
const MIN_FREED_BYTES: u64 = 8 << 20;

pub(super) async fn finding(call: &Call) -> Outcome<Option<Finding>> {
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

    let mut text = format!(
        "a rewrite would free about {} of the {} that objects take on the disks",
        human(gained),
        human(footprint.stored_bytes)
    );
    let growth = estimate.unshared_bytes(footprint.shared_bytes);
    if growth > gained / 100 {
        text += &format!(
            ". Objects that share only some of their chunks can grow by up to {}",
            human(growth)
        );
    }
    let fix = if contents.estimate(objects, &all, None).gained_bytes() < gained {
        Step::run(
            "before the rewrite, choose erasure coding with",
            "kvfs cluster redundancy auto",
        )
    } else {
        Step::run(
            "a rewrite stores the objects again with the current redundancy, so earlier backup \
             files of the metadata can no longer restore them. If you need none of those files, \
             run",
            "kvfs bucket rewrite --all --wait",
        )
    };
    Ok(Some(Finding {
        code: "rewrite-frees-space".into(),
        is_warning: false,
        subject: String::new(),
        text,
        fix: Some(fix),
    }))
}
