//! Checks and begins the drain of disks that leave together.

use admin_api::endpoints::requests::NodeDrain;
use admin_api::endpoints::{COLLECT_GARBAGE, DRAIN_NODE, FORECAST_DRAIN, STATUS};
use admin_api::repair::Leaving;
use admin_api::status::NodeInfo;
use admin_api::{AdminCode, AdminError};
use bootstrap::sizes::human;
use client::HttpAdmin;
use domain::registry::NodeState;

/// The warning for a drain that leaves too few disks in some servers.
const WEAKENS: &str = "with the remaining disks, some objects no longer survive the loss of a \
    server; `kvfs status` then says what to do";

/// Fails if the other disks lack the free space to complete the drain. Returns a warning if the
/// drain weakens the protection of objects.
pub async fn forecast(admin: &HttpAdmin, disks: &[NodeInfo]) -> Result<Option<String>, AdminError> {
    let addrs: Vec<_> = disks.iter().map(|disk| disk.addr.as_str()).collect();
    let leaving = Leaving {
        addrs: addrs.join(","),
    };
    let forecast = admin.query(&FORECAST_DRAIN, &leaving).await?;

    if forecast.lacking_bytes > 0 {
        let mut full = admin.fetch(&STATUS).await?.nodes;
        full.retain(|node| forecast.full.contains(&node.addr));
        let full: Vec<_> = full.iter().map(NodeInfo::display_name).collect();
        return Err(AdminError::Conflict(format!(
            "about {} would find no room with the same protection, so no drain was started: add a \
             disk beside {}, or delete objects and run `kvfs gc --apply`",
            human(forecast.lacking_bytes),
            full.join(", ")
        )));
    }
    Ok(forecast.weakens.then(|| WEAKENS.into()))
}

/// Drains the disks of a confirmed removal. If stripes need more disks than would remain, drains
/// none and returns the store's refusal.
pub async fn begin_unless_too_wide(
    admin: &HttpAdmin,
    disks: &[NodeInfo],
) -> Result<Option<String>, AdminError> {
    match all_or_none(admin, disks).await {
        Err(AdminError::Coded(AdminCode::StripesTooWide, _)) => {}
        drained => return drained.map(|()| None),
    }
    // The store also refuses because of stripes that no object uses any more, so collect the
    // garbage and try again.
    admin.fetch(&COLLECT_GARBAGE).await?;
    match all_or_none(admin, disks).await {
        Err(AdminError::Coded(AdminCode::StripesTooWide, reason)) => Ok(Some(reason)),
        drained => drained.map(|()| None),
    }
}

/// Drains all of the disks, or leaves them as they were.
async fn all_or_none(admin: &HttpAdmin, disks: &[NodeInfo]) -> Result<(), AdminError> {
    for (done, disk) in disks.iter().enumerate() {
        let drain = NodeDrain::new(&disk.addr, true);
        if let Err(error) = admin.send(&DRAIN_NODE, &drain).await {
            for earlier in &disks[..done] {
                if earlier.state == NodeState::In {
                    let undo = NodeDrain::new(&earlier.addr, false);
                    admin.send(&DRAIN_NODE, &undo).await?;
                }
            }
            return Err(error);
        }
    }
    Ok(())
}
