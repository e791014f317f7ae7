//! Gathers the facts from which [`restore_rules::situation`] decides whether a command begins a
//! restore, or continues the last one.

use admin_api::AdminError;
use admin_api::recovery::restore::{RestoreOptions, RestoreSituation};
use consensus::Snapshot;
use membership::generations::Lineage;
use membership::restore_rules::{self, StoreFacts};

use crate::identity::ServerIdentity;
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::process::Process;
use crate::recovery::discovery::{confirmed_tables, gossip_messages};
use crate::recovery::{RecoveryHost, generation};

pub struct CurrentMetadata {
    pub tables: Snapshot,
    /// Whether a majority has confirmed that these tables have every change.
    pub is_confirmed: bool,
}

/// Returns what a command has to do with its options.
pub async fn describe(
    host: &RecoveryHost,
    options: &RestoreOptions,
) -> Result<RestoreSituation, AdminError> {
    let current = current(&host.process, &host.leader).await;
    let store = store_facts(&host.identity, &host.network, current.as_ref())
        .map_err(|error| AdminError::Unavailable(error.to_string()))?;
    Ok(restore_rules::situation(store, options))
}

/// Returns the newest tables that this server can read.
pub async fn current(process: &Process, leader: &ToLeader) -> Option<CurrentMetadata> {
    let confirmed = confirmed_tables(leader).await;
    Some(CurrentMetadata {
        is_confirmed: confirmed.is_some(),
        tables: confirmed.or_else(|| own_tables(process))?,
    })
}

/// Returns this server's tables without asking the others. `None` until they are open and filled.
pub fn own_tables(process: &Process) -> Option<Snapshot> {
    let tables = process.group()?.stale_read().ok()?;
    let cluster = meta::query::cluster(&tables).ok()??;
    (cluster.cluster_id != 0).then_some(tables)
}

/// Returns the id of the cluster to which this server or any of its peers belongs.
pub fn cluster_id(network: &Network) -> Option<String> {
    let mut servers = gossip_messages(network).into_iter();
    servers.find_map(|server| server.profile.cluster)
}

fn store_facts(
    identity: &ServerIdentity,
    network: &Network,
    current: Option<&CurrentMetadata>,
) -> Result<StoreFacts, meta::StorageError> {
    let own_lineage = network.gossiper.lineage();
    let reports = network.reports();
    let own_log = reports.get(&identity.name).and_then(|report| report.log);
    let newer_server = reports.iter().find(|(_, report)| match current {
        Some(current) => !current.is_confirmed && report.log > own_log,
        None => report
            .lineage
            .as_ref()
            .is_some_and(|lineage| lineage.has_metadata),
    });
    let switching = reports
        .iter()
        .find(|(_, report)| report.switching.is_some());

    let promise = identity.server_file.lock().generations.promise.clone();
    let awaited_promise = promise
        .clone()
        .filter(|promise| promise.blocks_serving(own_lineage.generation));
    let joined_promise = promise.filter(|promise| {
        promise.generation == own_lineage.generation && !own_lineage.has_metadata
    });
    let has_later_non_peer = generation::non_peer_servers(network)
        .iter()
        .any(|(_, other)| {
            let other = Lineage::of(other);
            other.is_after(&own_lineage) && !own_lineage.either_ignores_other(&other)
        });

    let mut store = StoreFacts {
        cluster_id: cluster_id(network),
        awaits_restore: own_lineage.awaits_restore,
        switching_server: switching.map(|(name, _)| name.clone()),
        awaited_restoring_server: awaited_promise.map(|promise| promise.server),
        joined_restoring_server: joined_promise.map(|promise| promise.server),
        has_later_generation: has_later_non_peer || own_lineage.rival_generation.is_some(),
        server_with_newer_metadata: newer_server.map(|(name, _)| name.clone()),
        ..StoreFacts::default()
    };
    if let Some(CurrentMetadata { tables, .. }) = current {
        store.record = ::recovery::restore_record::read(tables)?;
        store.lacks_data = meta::offsite::row(tables)?.needs_data_restore;
    }
    Ok(store)
}
