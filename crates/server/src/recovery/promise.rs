//! A server's part in a restore that another server runs. It *promises* to serve nothing until it
//! knows the outcome, and then joins the restored store or continues as before.
//! [`::recovery::restore_rules`] has the protocol.
//!
//! Each change of a promise takes effect by a restart. So a process either may serve clients, or is
//! stopped for one promise from its beginning to its end.

use admin_api::status::warning::Step;
use anyhow::{Result, ensure};
use health::advice::unready;
use membership::generations::Promise;
use membership::gossip::Responses;
use recovery::restore_rules::{PromiseOutcome, outcome};

use crate::identity::ServerIdentity;
use crate::peers::network::Network;
use crate::recovery::generation::{self, Generations};

/// Stores a promise, and restarts the server. Can be repeated.
pub fn store_and_restart(generations: &Generations, promise: Promise) -> Result<()> {
    // Of two servers that restore at the same time, each needs the other's promise. So this
    // refusal keeps them from beginning two generations.
    ensure!(
        generations
            .network
            .gossiper
            .report
            .lock()
            .switching
            .is_none(),
        "{} runs another restore",
        generations.identity.name
    );
    ensure!(
        promise.blocks_serving(generations.network.gossiper.lineage().generation),
        "{} has a later generation of the metadata",
        generations.identity.name
    );
    if promise_at_start(&generations.network).as_ref() == Some(&promise) {
        return Ok(());
    }

    tracing::warn!(
        server = promise.server,
        "this server stops serving, because another server restores a backup"
    );
    save_cluster_addresses(&generations.identity, &generations.network)?;
    generations
        .identity
        .change_server_file(|server_file| server_file.generations.promise = Some(promise))?;
    generations.process.restart.cancel();
    Ok(())
}

/// Saves what a new server needs to find the other servers of a restore after a restart.
pub fn save_cluster_addresses(identity: &ServerIdentity, network: &Network) -> Result<()> {
    identity.persist(&network.address_book)?;
    let addresses = network.address_book.addresses();
    identity.change_server_file(|server_file| server_file.servers = addresses)
}

/// Returns the promise in `server.toml`, if it still binds this server.
pub fn binding_promise(identity: &ServerIdentity, network: &Network) -> Option<Promise> {
    let generation = network.gossiper.lineage().generation;
    let stored = identity.server_file.lock().generations.promise.clone();
    stored.filter(|promise| promise.blocks_serving(generation))
}

/// Returns the promise because of which this process has never served clients.
pub fn promise_at_start(network: &Network) -> Option<Promise> {
    network.gossiper.report.lock().stopped_for.clone()
}

/// Acts on the outcome of the restore after a round of gossip. Returns whether the server must
/// restart.
pub fn apply_outcome(generations: &Generations, responses: &Responses) -> Result<bool> {
    let Some(promise) = promise_at_start(&generations.network) else {
        return Ok(false);
    };
    if binding_promise(&generations.identity, &generations.network).as_ref() != Some(&promise) {
        return Ok(true);
    }

    // A server that is not a peer can prove only a commit. Its message may come from a check that
    // the restoring server makes early in its start, which says nothing about its metadata.
    let non_peers = generation::non_peer_servers(&generations.network).into_iter();
    let mut messages = Vec::from_iter(non_peers.map(|(_, message)| message));
    messages.retain(|message| {
        outcome(&promise, std::slice::from_ref(message)) == PromiseOutcome::Committed
    });
    messages.extend(responses.values().flatten().cloned());
    match outcome(&promise, &messages) {
        PromiseOutcome::Unknown => return Ok(false),
        PromiseOutcome::Committed => {
            generation::join(generations, promise.generation)?;
        }
        PromiseOutcome::Aborted => {
            tracing::warn!("the restore was given up, so this server continues as before");
            generations.identity.change_server_file(|server_file| {
                // Another restore may have replaced the promise meanwhile.
                let stored = &mut server_file.generations.promise;
                stored.take_if(|stored| *stored == promise);
            })?;
        }
    }
    Ok(true)
}

/// Returns the operator's next step, if this server waits for a restore or is stopped for one.
pub fn next_step(network: &Network) -> Option<Step> {
    let lineage = network.gossiper.lineage();
    let Some(Promise { server, .. }) = promise_at_start(network) else {
        return lineage.is_waiting().then(unready::awaited_restore);
    };
    if network.reports().contains_key(&server) {
        return None;
    }
    Some(unready::interrupted_restore(&server, lineage.generation))
}
