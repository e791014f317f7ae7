//! Suspends all deletes while a coordinator has a backup with changes that the Raft group has lost,
//! for example because other coordinators were restored from old disk images.
//!
//! The chunks of those changes have no records here. An inventory check would delete them as
//! orphans, and the backup could then restore only the names of the objects.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::MetaError;
use consensus::RegressionCause;
use domain::hold::HoldCause;
use meta::query;

use crate::core::Core;

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        if has_backup(&core)
            && let Err(error) = hold_deletes(&core).await
        {
            tracing::warn!(%error, "failed to hold deletes after a rollback, will retry");
        }
    }
}

/// Returns whether any coordinator has a backup with lost changes. The member that saved such a
/// backup reports it through Raft. Once that member has been replaced, its server reports the
/// backup instead, which sets `has_lost_changes`.
fn has_backup(core: &Core) -> bool {
    let members = core.group.members();
    members
        .iter()
        .any(|member| member.regression_cause() == Some(RegressionCause::LostChanges))
        || core.has_lost_changes.load(Ordering::Relaxed)
}

async fn hold_deletes(core: &Core) -> Result<(), MetaError> {
    let tables = core.read().await?;
    if query::cluster(&tables)?.is_some_and(|cluster| cluster.hold_deletes.is_none()) {
        let command = meta::hold_command(&tables, HoldCause::LostChanges)?;
        drop(tables);
        core.propose_in_term(command).await?;
    }
    Ok(())
}
