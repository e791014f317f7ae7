//! Fallbacks for a rolling upgrade, in which another server runs an old release.

use anyhow::Result;
use api::endpoints::STATUS;
use api::repair::Reason;

use super::state::State;

/// Returns whether a server runs a release that is too old to accept the calls of other servers.
///
/// Last needed by release 0.3.
pub fn lacks_calls(state: &State, server: &str) -> bool {
    state
        .network
        .responses
        .get()
        .values()
        .flatten()
        .any(|gossip| gossip.profile.name == server && gossip.report.is_none())
}

/// Returns the pending repairs if the leader runs an older release, which only reports the repairs
/// of the whole cluster. Repairs that wait for another server must not keep this server unready.
///
/// Last needed by release 0.3.
pub async fn backlog_of_cluster(state: &State) -> Result<Option<String>> {
    let status = state.leader.admin().fetch(&STATUS).await?;
    let data = &status.data;
    let is_checking = data
        .reason_codes
        .iter()
        .any(|reason| matches!(reason, Reason::Unplanned | Reason::InventoryUnchecked));
    let can_repair = status
        .warnings
        .iter()
        .all(|warning| warning.code != api::warning::WarningCode::RepairWaits);
    let is_repairing = can_repair && data.critical + data.reduced > 0;
    Ok((is_checking || is_repairing).then(|| data.reasons.join("; ")))
}
