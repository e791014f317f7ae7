//! The gossip loop: builds the *report* in which this server describes its state to the other
//! servers, and acts on their responses.

use std::sync::Arc;

use admin_api::status::warning::{Notices, Step, Warning, WarningCode};
use anyhow::{Result, bail};
use coord::Coordinator;
use domain::member::server_of;
use membership::gossip::{self, Responses};
use membership::{LogEnd, conflicts, secret, secret_form};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::latency::LatencyCollector;
use crate::disks::mounts;
use crate::peers::links::Links;
use crate::recovery::{generation, promise, saved_changes};
use crate::secrets::master_keys;
use crate::start::preflight;
use crate::start::state::State;

/// Gossips with the other servers every second. Returns when the server must start again, and fails
/// if it must not serve.
pub async fn run_gossip(state: Arc<State>) -> Result<()> {
    let mut fast_until = Instant::now();
    let mut collector = LatencyCollector::new(&state.name);
    loop {
        let begun = Instant::now();
        let is_settled = |end| saved_changes::is_settled(&state, end);
        if let Err(error) = saved_changes::rename_settled(&state, is_settled) {
            tracing::warn!("failed to end the warning about lost changes, will retry: {error:#}");
        }
        refresh(&state);
        let latency = collector.collect(&state.disks, state.process.objects.get());
        state.network.gossiper.report.lock().latency = Some(latency);
        let responses = state.network.gossiper.round().await;
        state.leader.note_log_ends(&responses, begun);

        if let Some((address, problem)) =
            preflight::second_store(&state.network.gossiper, &state.settings, &responses)
        {
            // Save the other cluster's address, so that the next start contacts it before serving
            // any request.
            if state.data_dir.exists(&state.data_dir.server_file()) {
                state
                    .change_server_file(|server_file| server_file.other_cluster = Some(address))?;
            }
            bail!(problem);
        }
        if promise::apply_outcome(&state, &responses)?
            || generation::react_to_later_generations(&state, &responses).await?
        {
            return Ok(());
        }
        if has_other_form(&state, &responses).await? {
            tracing::info!("the other servers use another form of the secret; starting again");
            return Ok(());
        }

        let has_started = state.network.gossiper.report.lock().has_started;
        if !has_started && conflicts::is_clone(&state.network.gossiper.message(), &responses) {
            state.network.gossiper.report.lock().is_clone = true;
        }
        state.network.responses.send_replace(responses);
        if has_started && let Err(error) = save_peers(&state) {
            tracing::warn!("the addresses of the other servers were not saved: {error:#}");
        }
        remember_mounts(&state);
        master_keys::compare(&state);
        if let Some(coordinator) = state.leader.local_coordinator() {
            let warnings = all_notices(&state).warnings;
            coordinator.set_lost_changes(
                warnings
                    .iter()
                    .any(|warning| warning.code == WarningCode::ChangesLost),
            );
            let mut others = state.reports();
            others.remove(&state.name);
            let tests = others
                .into_values()
                .filter_map(|report| report.restore_test);
            coordinator.set_other_restore_tests(tests.collect());
        }

        let interval = if begun < fast_until {
            gossip::FAST_EVERY
        } else {
            gossip::EVERY
        };
        if timeout_at(
            begun + interval,
            state.network.membership_changed.notified(),
        )
        .await
        .is_ok()
        {
            fast_until = Instant::now() + gossip::EVERY;
            sleep_until(begun + gossip::FAST_EVERY).await;
        }
    }
}

/// Updates the report of this server.
pub fn refresh(state: &State) {
    let slots: Vec<_> = state
        .server_file
        .lock()
        .used()
        .map(|disk| disk.slot)
        .collect();
    let disk_header = |slot: &u32| {
        let is_removed = state.slots.facts(*slot).is_labelled_as_removed();
        mounts::disk_header(state, *slot).filter(|_| !is_removed)
    };
    let coordinator = state.leader.local_coordinator();
    let group = coordinator.map(Coordinator::group);

    let unready = match state.process.objects.get() {
        Some(objects) if state.process.ready.initialized() => objects.not_readable(),
        _ => Some(state.waiting.get()),
    };
    let nodes = node_addresses(state);
    let timed_out = state.network.address_book.timed_out();
    generation::refresh_lineage(state);
    let remedy = generation::choice(state, &state.network.gossiper.lineage())
        .or_else(|| promise::next_step(state))
        .or_else(|| master_keys::remedy(state));

    // Collect these warnings before taking the lock, because they may wait for the disk.
    let of_disks = saved_changes::warnings(state)
        .into_iter()
        .chain(mounts::warnings(state))
        .chain(mounts::refusals(state))
        .collect();
    let has_given_up_changes = saved_changes::has_given_up(state);
    let has_diverged = saved_changes::has_diverged(state);
    let saved_ends = saved_changes::last_entries(state);
    let restore_test = coordinator.and_then(Coordinator::restore_test);
    let mounts = mounts::current(state);
    // A disk that has left its path still proves what it has seen.
    let facts = Vec::from_iter(slots.iter().map(|slot| state.slots.facts(*slot)));
    let of_former_disks = facts
        .iter()
        .filter(|facts| !facts.is_labelled_as_removed())
        .filter_map(|facts| facts.last_header);

    // Tables that cannot be read report no level.
    let tables = group.and_then(|group| group.stale_read().ok());
    let recorded_level = tables.and_then(|tables| meta::query::level(&tables).ok());

    let mut report = state.network.gossiper.report.lock();
    report.recorded_level = recorded_level;
    report.has_given_up_changes = has_given_up_changes;
    report.has_diverged = has_diverged;
    report.saved_changes = saved_ends;
    report.restore_test = restore_test;
    report.log = group.map(|group| {
        let (term, index) = group.end_of_log();
        LogEnd {
            generation: group.key().generation,
            term,
            index,
        }
    });
    report
        .version
        .get_or_insert_with(|| domain::level::holder(env!("CARGO_PKG_VERSION")));
    report.leads = group.is_some_and(|group| group.leads_a_majority());
    report.voters = state.settings.voters;
    report.formatted = slots
        .iter()
        .copied()
        .filter(|slot| disk_header(slot).is_some())
        .collect();
    report.regression_counter = slots
        .iter()
        .filter_map(disk_header)
        .chain(of_former_disks)
        .map(|disk_header| disk_header.regression_counter)
        .max()
        .unwrap_or(0);
    report.slots = slots;
    report.mounts = mounts;
    report.unsaved = facts.iter().filter_map(|facts| facts.unsaved).max();
    report.master_keys = master_keys::fingerprints(state);
    report.remedy = remedy;
    report.timed_out = timed_out;
    report.members = coordinator.map(Coordinator::members).unwrap_or_default();
    report.wall_ms = Some(state.platform.clock.wall_ms());
    report.uptime_seconds = state.at_start.time.elapsed().as_secs();
    // Shorten the reason if the metadata is outdated. The long text has advice for deployments with
    // separate `dn` and `coord` processes, and `kvfs status` shows the next step anyway.
    let is_outdated = state
        .process
        .objects
        .get()
        .is_some_and(|objects| objects.view().outdated.is_some());
    report.unready = unready.map(|why| {
        if is_outdated {
            "the disks have seen newer metadata".into()
        } else {
            why
        }
    });

    // Take the expected servers from the registered disks, because the list of known addresses also
    // keeps removed servers.
    if let Some(nodes) = nodes {
        let servers = nodes.iter().filter_map(|address| server_of(address));
        report.expects = servers
            .filter(|name| *name != state.name)
            .map(String::from)
            .collect();
    }
    report.notices = own_notices(state, !report.expects.is_empty(), of_disks);
}

/// Returns the addresses of the registered disks. They come from the leader's view of the cluster,
/// or from this server's own metadata if there is no leader.
fn node_addresses(state: &State) -> Option<Vec<String>> {
    let view = state.process.objects.get().map(|objects| objects.view());
    if let Some(view) = view.filter(|view| view.cluster_id != 0) {
        return Some(view.nodes.iter().map(|node| node.addr.clone()).collect());
    }
    let nodes = meta::query::nodes(
        &state
            .leader
            .local_coordinator()?
            .group()
            .stale_read()
            .ok()?,
    )
    .ok()?;
    (!nodes.is_empty()).then(|| nodes.into_iter().map(|(_, row)| row.addr).collect())
}

/// Remembers the mount points of each server, so that `kvfs status` can show them while that server
/// is down.
fn remember_mounts(state: &State) {
    let roster = state.roster();
    let mut known = state.network.known_mounts.lock();
    known.extend(
        roster
            .up
            .into_iter()
            .map(|(name, peer)| (name, peer.report.mounts)),
    );
    known.retain(|name, _| roster.addresses.contains_key(name));
}

/// Returns a warning if the cluster secret may be a weak one that a person has chosen.
pub fn weak_secret(state: &State) -> Option<&'static str> {
    secret::is_guessable(&state.keys.given.text).then_some(
        "the cluster secret is easy to guess, and gives all permissions: change it to the output \
        of `openssl rand -hex 32`, with the current one in KVFS_OLD_CLUSTER_SECRET",
    )
}

/// Returns whether a restart would choose the other form of the cluster secret: with or without key
/// stretching. The first choice can be wrong, because servers that did not respond during the start
/// can belong to a store that has never stretched its secret.
async fn has_other_form(state: &State, responses: &Responses) -> Result<bool> {
    let given = &state.keys.given;
    let is_settled = state.network.gossiper.report.lock().has_proven_secret
        || secret_form::has_proof(responses)
        || responses.values().all(Result::is_ok);
    let Some(other) = given
        .forms
        .iter()
        .find(|form| **form != state.keys.cluster && !is_settled)
    else {
        return Ok(false);
    };
    let server_file = state.server_file.lock().clone();
    let links = Links::new(
        &state.machine,
        &state.settings,
        &server_file,
        &state.network.address_book.own(),
        other,
        &state.settings.cluster_addr,
    )?;
    let responses = links.gossiper.round().await;
    Ok(secret_form::has_proof(&responses)
        || (*other == given.text && responses.values().any(Result::is_ok)))
}

/// Saves the addresses and the versions of the other servers for the next start.
fn save_peers(state: &State) -> Result<()> {
    let known = state.server_file.lock().clone();
    let addresses = state.network.address_book.addresses();
    let reports = state.reports();
    let all_report = reports[&state.name]
        .expects
        .iter()
        .all(|name| reports.contains_key(name));
    let can_stretch = known.can_stretch || all_report;
    if addresses == known.servers && can_stretch == known.can_stretch {
        return Ok(());
    }
    state.change_server_file(|server_file| {
        server_file.servers = addresses;
        server_file.can_stretch = can_stretch;
    })
}

fn own_notices(state: &State, has_peers: bool, of_disks: Vec<Warning>) -> Notices {
    let name = &state.name;
    let mut problems = state.warnings.settings.lock().clone();
    problems.extend(state.warnings.root_key.lock().map(String::from));
    if let Some(local) = state.local.get() {
        let now_ms = state.machine.clock.wall_ms();
        problems.extend(local.requests.proxies.current(now_ms));
    }
    if has_peers && state.settings.join.is_empty() {
        problems.push(
            "it has no --join, so it would create a second store if it lost its \
            directories: give all servers the same list of servers in --join"
                .into(),
        );
    }
    let warning = |problem| {
        Warning::new(
            WarningCode::ServerSettings,
            name,
            format!("server {name}: {problem}"),
        )
    };
    Notices {
        warnings: problems
            .into_iter()
            .map(warning)
            .chain(of_disks)
            .chain(master_keys::warnings(state))
            .chain(state.warnings.growth.lock().clone())
            .chain(state.warnings.next_start.lock().clone())
            .collect(),
        notes: state
            .at_start
            .notes
            .iter()
            .map(|note| format!("server {name}: {note}"))
            .collect(),
    }
}

/// Returns the warnings and notes of all servers, and the warnings about the cluster as a whole.
pub fn all_notices(state: &State) -> Notices {
    let mut all = Notices::default();
    for mut report in state.reports().into_values() {
        // A server that is joining a recovered store cannot know yet that its saved changes are
        // settled. Its warning would put deletes on hold again.
        let saved = &report.saved_changes;
        if !saved.is_empty()
            && saved
                .iter()
                .all(|end| saved_changes::is_settled(state, *end))
        {
            let warnings = &mut report.notices.warnings;
            warnings.retain(|warning| warning.code != WarningCode::ChangesLost);
        }
        all.warnings.extend(report.notices.warnings);
        all.notes.extend(report.notices.notes);
    }
    all.warnings
        .extend(weak_secret(state).map(|text| Warning::new(WarningCode::ServerSettings, "", text)));
    all.warnings
        .extend(state.warnings.built_in_key.lock().clone());
    let lineage = state.network.gossiper.lineage();
    for (address, other) in state.network.gossiper.strangers() {
        let name = &other.profile.name;
        let text = if other
            .profile
            .is_foreign_to(&state.network.address_book.own())
        {
            format!(
                "the server {name} at {address} has this secret, but belongs to another cluster"
            )
        } else if other.report.as_ref().is_some_and(|report| report.is_clone) {
            format!("the machine at {address} is a clone of the server {name}, or has its name")
        } else {
            all.warnings
                .extend(generation::warning(state, &lineage, &address, &other));
            continue;
        };
        let step = Step::by_hand(format!("stop the server at {address}"));
        all.warnings
            .push(Warning::new(WarningCode::ServerConflict, address, text).then(step));
    }
    all
}
