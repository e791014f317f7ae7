//! Decides after each round of gossip what this server does about other generations of its store.
//! The rules are in `membership::generations`.
//!
//! Each recovery or restore of the metadata starts a new *generation*. A server's *lineage* is its
//! generation, the recoveries that led to it, and its decisions about other generations.
//!
//! A server that meets a later generation stops serving before it searches its log for changes that
//! the later generation lacks. Otherwise it could acknowledge a new change after the search. The
//! server stores its decisions in `server.toml`, so they need no majority.

use std::collections::BTreeSet;
use std::sync::Arc;

use admin_api::status::warning::Step;
use anyhow::Result;
use futures_util::future::join_all;
use health::Conflict;
use membership::generation_rules::{self, AfterStop, Decisions, Reaction};
use membership::generations::{Lineage, first_on_new_machines};
use membership::gossip::{Gossip, Responses};

use crate::config::ClusterConfig;
use crate::disks::{LocalDisks, mounts};
use crate::identity::ServerIdentity;
use crate::peers::calls::{self, Request};
use crate::peers::network::Network;
use crate::process::Process;
use crate::recovery::next_metadata;

/// Minimum uptime of a leader before its generation counts as serving clients. Old servers that
/// return after a recovery can briefly form a majority before they meet the recovered server.
const MIN_LEADER_UPTIME_SECONDS: u64 = 20;

/// Tracks the lineage of this server, and executes its decisions about other generations.
pub struct Generations {
    pub(super) process: Arc<Process>,
    settings: Arc<ClusterConfig>,
    pub(super) identity: Arc<ServerIdentity>,
    pub(super) network: Arc<Network>,
    local_disks: Arc<LocalDisks>,
}

impl Generations {
    pub fn new(
        process: Arc<Process>,
        settings: Arc<ClusterConfig>,
        identity: Arc<ServerIdentity>,
        network: Arc<Network>,
        local_disks: Arc<LocalDisks>,
    ) -> Self {
        Self {
            process,
            settings,
            identity,
            network,
            local_disks,
        }
    }
}

/// Updates the lineage that this server reports in gossip.
pub fn refresh_lineage(generations: &Generations) {
    let decisions = generations.identity.server_file.lock().generations.clone();
    let slots = generations
        .local_disks
        .at_start
        .mounts
        .iter()
        .map(|mount| mount.slot);
    let disk_headers: Vec<_> = slots
        .filter_map(|slot| mounts::disk_header(&generations.local_disks, slot))
        .collect();
    let group = generations.process.group();
    let known = generations.network.gossiper.lineage();
    let ancestry = match known.successions {
        Some(_) => known,
        None => read_ancestry(&generations.process).unwrap_or_default(),
    };

    let non_peer_servers = non_peer_servers(&generations.network);
    // A server of a restore registers its disks before it gets the metadata.
    let is_new = !generations.network.address_book.own().has_cluster || decisions.chosen.is_some();
    let mut report = generations.network.gossiper.report.lock();
    let before = report.lineage.take().unwrap_or_default();
    let metadata_generation = group
        .map(|group| group.key().generation)
        .or(report.generation);
    let disk_generation = disk_headers
        .iter()
        .map(|disk_header| disk_header.generation)
        .max();
    let generation = metadata_generation
        .or(disk_generation.max(decisions.chosen))
        .unwrap_or(0);
    let disks = disk_headers
        .iter()
        .filter(|disk_header| disk_header.generation <= generation);
    let rival = decisions
        .rival_generation
        .filter(|rival| metadata_generation.is_some_and(|own| own < *rival));
    let others = non_peer_servers.iter().map(|(_, other)| Lineage::of(other));
    let refusing = others.filter(|other| other.refused.contains(&generation));
    report.lineage = Some(Lineage {
        refused_by: refusing
            .map(|other| other.generation)
            .chain(before.refused_by)
            .collect(),
        generation,
        has_metadata: metadata_generation.is_some(),
        disks: disks.map(|disk_header| disk_header.incarnation).collect(),
        successions: ancestry.successions,
        first_on_new_machines: ancestry.first_on_new_machines,
        refused: decisions.refused,
        rival_generation: rival,
        needs_choice: rival.is_some() && (decisions.was_serving || before.needs_choice),
        awaits_restore: generations.settings.awaits_restore
            && is_new
            && metadata_generation.is_none(),
    });
}

/// Returns a lineage with only the recoveries and restores that have led to this metadata.
/// Returns `None` while the tables cannot be read, and the next round of gossip tries again.
fn read_ancestry(process: &Process) -> Option<Lineage> {
    let tables = process.group()?.stale_read().ok()?;
    // The tables of a new member are empty until it has a snapshot.
    let cluster = meta::query::cluster(&tables)
        .ok()?
        .filter(|row| row.cluster_id != 0)?;
    let successions = meta::successions(&tables).ok()?;
    let ancestors = meta::ancestors(&tables).ok()?;
    Some(Lineage {
        first_on_new_machines: first_on_new_machines(&successions, &ancestors, cluster.generation),
        successions: Some(successions),
        ..Lineage::default()
    })
}

/// Decides whether to ignore, join or stop for the later generations that this server has met.
/// Returns whether the server must restart.
pub async fn react_to_later_generations(
    generations: &Generations,
    responses: &Responses,
) -> Result<bool> {
    refresh_lineage(generations);
    let own = generations.network.gossiper.lineage();
    let known = peers(&generations.network, responses)
        .into_iter()
        .flat_map(|peer| peer.refused);
    refuse(
        generations,
        known.filter(|refused| *refused > own.generation),
    )?;

    // A restore on new machines may be only a test, and in any case lacks the changes after its
    // restore point. So this server neither stops for it nor joins it, unless the operator chooses
    // that.
    let mut later: Vec<_> = non_peer_servers(&generations.network)
        .iter()
        .map(|(_, other)| Lineage::of(other))
        .filter(|other| other.is_after(&own))
        .collect();
    let restored = later
        .iter()
        .filter(|other| other.was_restored_on_new_machines_after(&own));
    refuse(generations, restored.map(|other| other.generation))?;

    let own = generations.network.gossiper.lineage();
    let decisions = generations.identity.server_file.lock().generations.clone();
    later.retain(|other| !own.refused.contains(&other.generation));
    let is_chosen = |other: &&Lineage| decisions.chosen == Some(other.generation);
    if let Some(chosen) = later.iter().find(is_chosen) {
        return join(generations, chosen.generation);
    }

    // Until the other server has opened its tables, it cannot say whether it was restored on new
    // machines. It serves no clients until then either, so the decision to stop or join can wait
    // for the next round.
    let has_started = generations.network.gossiper.report.lock().has_started;
    if has_started || !own.has_metadata {
        later.retain(|other| other.successions.is_some());
    }
    let latest = later.iter().map(|other| other.generation).max();
    let Some(rival) = latest.or(own.rival_generation) else {
        return Ok(false);
    };
    later.retain(|other| other.generation == rival);
    let source_disks = later.iter().flat_map(|other| other.sources(own.generation));
    let mut source_disks: BTreeSet<_> = source_disks.map(|disk| disk.to_string()).collect();
    if own.rival_generation == Some(rival) {
        source_disks.extend(decisions.rival_disks);
    }

    // A disk that is in both generations proves that the later generation runs on a copy of the
    // store. Gossip again before checking that. An older response could come from the recovered
    // server before its recovery, and would make its disks appear in both generations.
    let peers = peers(
        &generations.network,
        &generations.network.gossiper.round().await,
    );
    match generation_rules::react(&own, &peers, &source_disks) {
        Reaction::Refuse => return refuse(generations, [rival]).map(|()| false),
        Reaction::Join => return join(generations, rival),
        Reaction::Wait => return Ok(false),
        Reaction::Stop => {}
    }

    let was_serving = is_serving(&generations.network, responses)
        || (own.rival_generation.is_some() && decisions.was_serving);
    update_decisions(generations, |decisions| {
        // The operator may have refused this generation during the round of gossip.
        if !decisions.refused.contains(&rival) {
            decisions.rival_generation = Some(rival);
            decisions.rival_disks = source_disks;
            decisions.was_serving = was_serving;
        }
    })?;
    if generations.network.gossiper.report.lock().has_started {
        tracing::warn!(
            rival,
            "the store was recovered on another server; stopping all changes"
        );
        return Ok(true);
    }
    join_or_ask(generations, &later, &peers).await
}

/// Tells the peers and the additional `servers` to join `generation` or to stay in it. Returns the
/// names of the servers that have acted on the call. A server that misses the call later asks the
/// operator, if joining would lose changes.
pub async fn send_choice(
    network: &Network,
    mut servers: Vec<(String, Gossip)>,
    generation: u64,
) -> BTreeSet<String> {
    for (address, response) in network.responses.get() {
        let peer = response
            .ok()
            .filter(|peer| peer.profile.name != network.name);
        servers.extend(peer.map(|peer| (address, peer)));
    }
    let calls_to_servers = servers.into_iter().map(|(address, server)| async move {
        let call = calls::send_to(
            network,
            &address,
            server.profile.run,
            Request::Choose(generation),
        );
        let response = tokio::time::timeout(calls::SHORT_TIMEOUT, call).await;
        matches!(response, Ok(Ok(true))).then_some(server.profile.name)
    });
    join_all(calls_to_servers)
        .await
        .into_iter()
        .flatten()
        .collect()
}

/// Records the generation that an operator has chosen. Returns whether the choice applies to this
/// server.
pub fn choose(generations: &Generations, generation: u64) -> Result<bool> {
    let own = generations.network.gossiper.lineage();
    if generation > own.generation {
        update_decisions(generations, |decisions| {
            decisions.refused.remove(&generation);
            decisions.chosen = Some(generation);
        })?;
        return Ok(true);
    }
    let promise = generations
        .network
        .gossiper
        .report
        .lock()
        .stopped_for
        .clone();
    if let Some(promise) = promise.filter(|_| generation == own.generation) {
        // A restoring server that responds may still commit, and relies on the promise.
        if generations.network.reports().contains_key(&promise.server) {
            return Ok(false);
        }
        update_decisions(generations, |decisions| {
            decisions.promise = None;
            decisions.chosen.take_if(|chosen| *chosen > generation);
            decisions.refuse([promise.generation]);
        })?;
        return Ok(true);
    }
    let Some(rival) = own
        .rival_generation
        .filter(|_| generation == own.generation)
    else {
        return Ok(false);
    };
    update_decisions(generations, |decisions| decisions.chosen = None)?;
    refuse(generations, [rival])?;
    Ok(true)
}

/// Returns the conflict with a server of another generation, or `None` if that server is about to
/// join this generation.
pub fn conflict(network: &Network, own: &Lineage, other: &Gossip) -> Option<Conflict> {
    let other = Lineage::of(other);
    let is_ignored = own.refused.contains(&other.generation);
    Some(if other.is_waiting() {
        Conflict::AwaitsRestore
    } else if is_ignored && other.was_restored_on_new_machines_after(own) {
        Conflict::Restored(other.generation)
    } else if is_ignored {
        Conflict::Recovered
    } else if other.refused.contains(&own.generation) {
        Conflict::IgnoresRecovery(own.generation)
    } else {
        Conflict::Stopped(choice(network, &other)?)
    })
}

/// Returns the next step to show to the operator, if the server with the lineage `stopped` is
/// waiting for a choice between generations.
pub fn choice(network: &Network, stopped: &Lineage) -> Option<Step> {
    let rival = stopped.rival_generation?;
    let mut servers = vec![network.gossiper.message()];
    servers.extend(network.responses.get().into_values().flatten());
    servers.extend(
        non_peer_servers(network)
            .into_iter()
            .map(|(_, other)| other),
    );
    let names_in = |generation| {
        let members = servers
            .iter()
            .filter(|server| Lineage::of(server).generation == generation);
        let names: BTreeSet<_> = members.map(|server| server.profile.name.clone()).collect();
        Vec::from_iter(names)
    };
    stopped.choice(&names_in(stopped.generation), &names_in(rival))
}

/// Continues [`react_to_later_generations`] on a server that has stopped for the generation of the
/// `later` servers.
async fn join_or_ask(
    generations: &Generations,
    later: &[Lineage],
    peers: &[Lineage],
) -> Result<bool> {
    refresh_lineage(generations);
    let own = generations.network.gossiper.lineage();
    let (Some(group), Some(rival)) = (generations.process.group(), own.rival_generation) else {
        return Ok(false);
    };
    let was_serving = generations
        .identity
        .server_file
        .lock()
        .generations
        .was_serving;
    match generation_rules::after_stop(&own, was_serving, peers, later) {
        AfterStop::Ask => {}
        AfterStop::Wait => return Ok(false),
        AfterStop::JoinIfUnchanged { cutoff_ms } => {
            // Changes before the cutoff were either recovered or accepted as lost. If the recovery
            // has recorded no cutoff, use the time of the restore.
            let cutoff_ms = cutoff_ms.unwrap_or(consensus::restored_at_ms(rival));
            // Join only if the log shows no later change. An unreadable log does not prove that.
            if let Ok(false) = recovery::changes::has_changed_after(&group, cutoff_ms).await {
                return join(generations, rival);
            }
        }
    }
    generations
        .network
        .gossiper
        .report
        .lock()
        .lineage
        .get_or_insert_default()
        .needs_choice = true;
    Ok(false)
}

/// Decides to join `generation`. Returns whether the server must restart to move its old metadata
/// aside.
pub fn join(generations: &Generations, generation: u64) -> Result<bool> {
    tracing::warn!(
        generation,
        "the store was recovered on another server; joining it again"
    );
    update_decisions(generations, |decisions| decisions.chosen = Some(generation))?;
    let has_metadata = generations.network.gossiper.lineage().has_metadata;
    if has_metadata {
        next_metadata::prepare(&generations.identity.data_dir, None)?;
    }
    Ok(has_metadata)
}

fn refuse(generations: &Generations, refused: impl IntoIterator<Item = u64>) -> Result<()> {
    let was_stopped = generations
        .network
        .gossiper
        .lineage()
        .rival_generation
        .is_some();
    update_decisions(generations, |decisions| decisions.refuse(refused))?;
    if was_stopped
        && generations
            .network
            .gossiper
            .lineage()
            .rival_generation
            .is_none()
    {
        generations.process.restart.cancel();
    }
    Ok(())
}

/// Changes the decisions about generations durably. A new server has no `server.toml` yet, and
/// saves them once it has found its cluster.
fn update_decisions(generations: &Generations, change: impl FnOnce(&mut Decisions)) -> Result<()> {
    let mut has_changed = false;
    generations.identity.with_server_file(|server_file| {
        let before = server_file.generations.clone();
        change(&mut server_file.generations);
        has_changed = server_file.generations != before;
        debug_assert!(
            is_stopped_for_refused(&before) || !is_stopped_for_refused(&server_file.generations),
            "a server never stops for a generation that it ignores"
        );
        if server_file.generations.refused != before.refused {
            tracing::warn!(generations = ?server_file.generations.refused,
                "ignoring servers that run a recovered copy of this store; `kvfs status` names \
                 them");
        }
        if has_changed
            && generations
                .identity
                .data_dir
                .exists(&generations.identity.data_dir.server_file())
        {
            server_file.save(&generations.identity.data_dir)?;
        }
        Ok(())
    })?;
    if has_changed {
        refresh_lineage(generations);
    }
    Ok(())
}

/// Returns whether the generation for which the server has stopped is one that it ignores.
fn is_stopped_for_refused(decisions: &Decisions) -> bool {
    decisions
        .rival_generation
        .is_some_and(|rival| decisions.refused.contains(&rival))
}

/// Returns whether this generation has a ready leader, and so may be serving clients. A store that
/// really needed a recovery has no such leader.
fn is_serving(network: &Network, responses: &Responses) -> bool {
    let own = network.gossiper.message();
    let generation = Lineage::of(&own).generation;
    let all = responses.values().flatten().chain([&own]);
    all.filter(|server| Lineage::of(server).generation == generation)
        .filter_map(|server| server.report.as_ref())
        .any(|report| {
            report.leads
                && report.unready.is_none()
                && report.uptime_seconds >= MIN_LEADER_UPTIME_SECONDS
        })
}

/// Returns the addresses and messages of the servers that belong to this cluster, but that gossip
/// does not treat as peers, such as those of another generation.
pub fn non_peer_servers(network: &Network) -> Vec<(String, Gossip)> {
    let own = network.address_book.own();
    let mut strangers = network.gossiper.strangers();
    strangers.retain(|(_, other)| !other.profile.is_foreign_to(&own));
    strangers
}

/// Returns the lineages of the other servers of this generation that have responded. An empty
/// server has no generation yet, and gets the lineages of all servers.
fn peers(network: &Network, responses: &Responses) -> Vec<Lineage> {
    let own = network.gossiper.lineage().generation;
    let others = responses
        .values()
        .flatten()
        .filter(|other| other.profile.name != network.name);
    others
        .map(Lineage::of)
        .filter(|other| own == 0 || other.generation == own)
        .collect()
}
