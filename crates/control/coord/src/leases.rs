//! Lease expiry: a gateway that has not renewed its lease for a minute may not commit anything.
//!
//! The command decides, by the ticks in the log. This loop only proposes it.

use std::sync::Arc;
use std::time::Duration;

use api::MetaError;
use domain::level::split_holder;
use meta::{Command, query};

use crate::core::Core;
use crate::lease::HOLDER;

/// Interval at which expired leases are looked for. The proposals also advance the ticks while the
/// store is idle.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Proposes to expire leases until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        if let Err(error) = expire(&core).await {
            tracing::warn!(%error, "leases could not be looked at");
        }
    }
}

/// Closes the leases of earlier leaders. Their repairs cannot be recorded any more, and no garbage
/// could be deleted until the leases expire.
pub(crate) async fn close_those_of_earlier_leaders(core: &Core) -> Result<(), MetaError> {
    let leases = query::leases(&core.read().await?)?;
    let old = leases
        .iter()
        .filter(|(_, row)| split_holder(&row.holder).0 == HOLDER);
    let commands: Vec<_> = old
        .map(|&(lease, _)| Command::CloseLease { lease })
        .collect();
    if !commands.is_empty() {
        let closed = core.group.propose(commands).await;
        closed.map_err(|error| core.to_meta_error(error))?;
    }
    Ok(())
}

async fn expire(core: &Core) -> Result<(), MetaError> {
    let after_ms = core.settings.lease_timeout.as_millis() as u64;
    let leases = query::leases(&core.read().await?)?;
    let commands: Vec<_> = leases
        .iter()
        .map(|&(lease, _)| Command::ExpireLease { lease, after_ms })
        .collect();
    // Propose it for each lease. Whether it is due is decided when the command is applied, because
    // the ticks are known there.
    if !commands.is_empty() {
        core.propose_all_in_term(commands).await?;
    }
    Ok(())
}
