//! Lets a server rejoin the Raft group after a *regression* has excluded its coordinator. In a
//! regression, a member loses log entries that it has acknowledged, for example because it was set
//! back to an older disk image.
//!
//! That coordinator must never vote again under its id. So the server moves its metadata aside and
//! starts again. The leader then replaces the member, as after the loss of a data directory.

use std::sync::Arc;
use std::time::Duration;

use admin_api::endpoints::STATUS;
use consensus::Group;

use crate::identity::ServerIdentity;
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::process::Process;
use crate::recovery::next_metadata;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Number of consecutive checks in which the cluster must work before this server rejoins. The
/// delay lets the leader probe this server's disks, which may prove that the cluster's metadata is
/// outdated.
const REQUIRED_HEALTHY_CHECKS: u32 = 5;

/// Waits until this server's member of `group` is excluded and the other servers work without it.
/// Then restarts the server with empty metadata.
pub async fn rejoin(
    process: Arc<Process>,
    identity: Arc<ServerIdentity>,
    network: Arc<Network>,
    leader: ToLeader,
    group: Group,
) {
    let mut passed_checks = 0;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        passed_checks = if group.must_be_replaced() && has_healthy_leader(&network, &leader).await {
            passed_checks + 1
        } else {
            0
        };
        if passed_checks < REQUIRED_HEALTHY_CHECKS {
            continue;
        }

        tracing::warn!("joining the cluster again with empty metadata, after a rollback");
        match next_metadata::prepare(&identity.data_dir, None) {
            Ok(()) => return process.restart.cancel(),
            Err(error) => tracing::warn!("failed to prepare empty metadata, will retry: {error:#}"),
        }
    }
}

/// Returns whether another server leads with up-to-date metadata. Otherwise `kvfs cluster recover`
/// may still need the metadata of this server.
async fn has_healthy_leader(network: &Network, leader: &ToLeader) -> bool {
    let has_leader = network
        .reports()
        .iter()
        .any(|(name, report)| *name != network.name && report.leads);
    has_leader
        && leader
            .admin()
            .fetch(&STATUS)
            .await
            .is_ok_and(|status| status.outdated.is_none())
}
