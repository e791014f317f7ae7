//! Gathers the facts from which [`restore_rules::situation`] decides whether a command begins a
//! restore, or continues the last one.

use admin_api::AdminError;
use admin_api::recovery::restore::{RestoreOptions, RestoreSituation};
use membership::generations::Lineage;

use crate::generation::restore_record;
use crate::restore_rules::{self, StoreFacts};
use crate::server::{Server, confirmed_tables, own_tables};

/// Returns what a command has to do with its options.
pub async fn describe(
    server: &dyn Server,
    options: &RestoreOptions,
) -> Result<RestoreSituation, AdminError> {
    let store = store_facts(server).await;
    let store = store.map_err(|error| AdminError::Unavailable(error.to_string()))?;
    Ok(restore_rules::situation(store, options))
}

async fn store_facts(server: &dyn Server) -> Result<StoreFacts, meta::StorageError> {
    let confirmed = confirmed_tables(server).await;
    let is_confirmed = confirmed.is_some();
    let tables = confirmed.or_else(|| own_tables(server));
    let peers = server.peers();
    let (own, reports) = (&peers.lineage, &peers.reports);

    let own_log = reports
        .get(&server.setup().name)
        .and_then(|report| report.log);
    let newer_server = reports.iter().find(|(_, report)| match tables {
        Some(_) => !is_confirmed && report.log > own_log,
        None => report
            .lineage
            .as_ref()
            .is_some_and(|lineage| lineage.has_metadata),
    });
    let switching = reports
        .iter()
        .find(|(_, report)| report.switching.is_some());
    let joined_promise = peers
        .promise
        .as_ref()
        .filter(|promise| promise.generation == own.generation && !own.has_metadata);
    let has_later_non_peer = peers.non_peers.iter().any(|(_, other)| {
        let other = Lineage::of(other);
        other.is_after(own) && !own.either_ignores_other(&other)
    });

    let mut store = StoreFacts {
        cluster_id: peers.cluster_id(),
        awaits_restore: own.awaits_restore,
        switching_server: switching.map(|(name, _)| name.clone()),
        awaited_restoring_server: peers
            .binding_promise()
            .map(|promise| promise.server.clone()),
        joined_restoring_server: joined_promise.map(|promise| promise.server.clone()),
        has_later_generation: has_later_non_peer || own.rival_generation.is_some(),
        server_with_newer_metadata: newer_server.map(|(name, _)| name.clone()),
        ..StoreFacts::default()
    };
    if let Some(tables) = &tables {
        store.record = restore_record::read(tables)?;
        store.lacks_data = meta::offsite::row(tables)?.needs_data_restore;
    }
    Ok(store)
}
