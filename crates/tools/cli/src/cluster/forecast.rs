//! Predicts the effects of a drain, which moves all data away from some disks, before it begins.

use admin_api::AdminError;
use admin_api::endpoints::{FORECAST_DRAIN, STATUS};
use admin_api::repair::{DrainForecast, Leaving};
use client::HttpAdmin;

use super::servers::disk_name;
use crate::output::human;

/// The warning for a drain that leaves too few disks in some servers.
pub(super) const WEAKENS: &str = "with the remaining disks, some objects no longer survive the \
    loss of a server; `kvfs status` then says what to do";

/// Refuses a drain of the disks with these addresses if the other disks lack the free space to
/// complete it.
pub(super) async fn check_space(
    admin: &HttpAdmin,
    addrs: &[&str],
) -> Result<DrainForecast, AdminError> {
    let leaving = Leaving {
        addrs: addrs.join(","),
    };
    let forecast = match admin.query(&FORECAST_DRAIN, &leaving).await {
        // Continue without a forecast if a disk is unknown, which the drain itself then reports.
        Err(AdminError::NotFound(_)) => return Ok(DrainForecast::default()),
        forecast => forecast?,
    };

    if forecast.lacking_bytes > 0 {
        let mut full = admin.fetch(&STATUS).await?.nodes;
        full.retain(|node| forecast.full.contains(&node.addr));
        let full: Vec<_> = full.iter().map(disk_name).collect();
        return Err(AdminError::Conflict(format!(
            "about {} would find no room with the same protection, so no drain was started: add a \
             disk beside {}, or delete objects and run `kvfs gc --apply`",
            human(forecast.lacking_bytes),
            full.join(", ")
        )));
    }
    Ok(forecast)
}

/// Warns if a drain that has begun will weaken the protection of objects.
pub(super) fn warn(forecast: &DrainForecast) {
    if forecast.weakens {
        eprintln!("warning: {WEAKENS}");
    }
}
