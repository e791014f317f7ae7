//! Finds the servers, the disks and the metadata that are left. Every plan of a recovery or a
//! restore begins with this.

use ::recovery::{Survey, SurvivingCoordinator};
use bootstrap::BackupKey;
use membership::gossip;

use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::recovery::RecoveryHost;

/// Maximum number of gossip rounds that a recovery spends on discovering servers.
const MAX_GOSSIP_ROUNDS: usize = 10;

/// The name of the phase in which [`survey`] runs.
pub const FIRST_PHASE: &str = "asking the disks";

/// Returns the coordinator of this server as a source of metadata, if it has one.
pub fn survivor(leader: &ToLeader) -> Option<SurvivingCoordinator<'_>> {
    leader.local_coordinator().map(|own| SurvivingCoordinator {
        group: own.group(),
        has_regressed: own.outdated().is_some(),
    })
}

/// Returns this server's tables, if a majority confirms that they have every change.
pub async fn confirmed_tables(leader: &ToLeader) -> Option<consensus::Snapshot> {
    survivor(leader)?.confirmed_tables().await
}

/// Asks all servers and their disks what they have.
pub async fn survey(host: &RecoveryHost, show_progress: impl Fn(&str)) -> Survey {
    wait_for_server_discovery(&host.network).await;
    let keys = host.identity.keys.all().map(BackupKey::derive).collect();
    let mut survey = Survey::take(
        || gossip_messages(&host.network),
        |address| host.local_disks.nodes.client_for_address(address),
        keys,
        show_progress,
    )
    .await;
    if !host.settings.allows_shared_disk {
        survey.mark_unmounted_disks();
    }
    survey
}

/// Waits until a round of gossip finds no further server. One round is not enough, because the
/// round in progress began before the operator's request.
pub async fn wait_for_server_discovery(network: &Network) {
    let mut rounds = network.responses.subscribe();
    let mut previous_names = None;
    for _ in 0..MAX_GOSSIP_ROUNDS {
        // This cannot fail, because `network` owns the sender.
        rounds.changed().await.ok();
        let names: Vec<_> = network.reports().into_keys().collect();
        if previous_names.replace(names.clone()) == Some(names) {
            return;
        }
        // Wait a full interval, because a server that is still unknown here may gossip more slowly
        // than this server.
        tokio::time::sleep(gossip::EVERY - gossip::FAST_EVERY).await;
        rounds.mark_unchanged();
    }
}

/// Returns the messages of this server, and of the others in the last round of gossip.
pub fn gossip_messages(network: &Network) -> Vec<gossip::Gossip> {
    let mut messages: Vec<_> = network
        .responses
        .get()
        .values()
        .flatten()
        .cloned()
        .collect();
    messages.push(network.gossiper.message());
    messages
}
