//! The gossip loop: builds the *report* in which this server describes its state to the other
//! servers, and acts on their responses.

use std::sync::{Arc, OnceLock};

use admin::Local;
use admin_api::status::warning::{Notices, WarningCode};
use anyhow::{Result, bail};
use consensus::Group;
use coord::Coordinator;
use domain::member::server_of;
use health::{Conflict, Problem};
use membership::gossip::{self, Responses};
use membership::{LogEnd, conflicts, secret, secret_form};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::config::ClusterConfig;
use crate::disks::{LocalDisks, mounts};
use crate::identity::ServerIdentity;
use crate::peers::leader::ToLeader;
use crate::peers::links::Links;
use crate::peers::network::{Network, second_store};
use crate::process::Process;
use crate::process::environment::Platform;
use crate::process::warnings::Warnings;
use crate::recovery::generation::{self, Generations};
use crate::recovery::promise;
use crate::recovery::saved_changes::{self, SavedChangeFiles};
use crate::secrets::master_keys::{self, KnownMasterKeys};
use crate::status::latency::LatencyCollector;

/// Builds the report of this server.
pub struct Reporter {
    pub process: Arc<Process>,
    pub settings: Arc<ClusterConfig>,
    pub machine: Platform,
    pub identity: Arc<ServerIdentity>,
    pub network: Arc<Network>,
    pub leader: ToLeader,
    pub warnings: Arc<Warnings>,
    pub local_disks: Arc<LocalDisks>,
    pub known_keys: Arc<KnownMasterKeys>,
    pub saved_files: Arc<SavedChangeFiles>,
    pub generations: Arc<Generations>,
    /// The diagnostics that only this server's gateway has. Set when the gateway opens.
    pub diagnostics: OnceLock<Arc<Local>>,
    /// Facts for the status that the start has found, and that need no action.
    pub notes: Vec<String>,
}

/// Gossips with the other servers every second. Returns when the server must start again, and fails
/// if it must not serve.
pub async fn run_gossip(reporter: Arc<Reporter>) -> Result<()> {
    let mut fast_until = Instant::now();
    let mut collector = LatencyCollector::new(&reporter.identity.name);
    loop {
        let begun = Instant::now();
        let is_settled = |end| saved_changes::is_settled(&reporter.leader, end);
        if let Err(error) = saved_changes::rename_settled(&reporter.saved_files, is_settled) {
            tracing::warn!("failed to end the warning about lost changes, will retry: {error:#}");
        }
        refresh(&reporter);
        let latency =
            collector.collect(&reporter.local_disks.nodes, reporter.process.objects.get());
        reporter.network.gossiper.report.lock().latency = Some(latency);
        let responses = reporter.network.gossiper.round().await;
        reporter.leader.note_log_ends(&responses, begun);

        if let Some((address, problem)) =
            second_store(&reporter.network.gossiper, &reporter.settings, &responses)
        {
            // Save the other cluster's address, so that the next start contacts it before serving
            // any request.
            if reporter
                .identity
                .data_dir
                .exists(&reporter.identity.data_dir.server_file())
            {
                reporter
                    .identity
                    .change_server_file(|server_file| server_file.other_cluster = Some(address))?;
            }
            bail!(problem);
        }
        if promise::apply_outcome(&reporter.generations, &responses)?
            || generation::react_to_later_generations(&reporter.generations, &responses).await?
        {
            return Ok(());
        }
        if has_other_form(&reporter, &responses).await? {
            tracing::info!("the other servers use another form of the secret; starting again");
            return Ok(());
        }

        let has_started = reporter.network.gossiper.report.lock().has_started;
        if !has_started && conflicts::is_clone(&reporter.network.gossiper.message(), &responses) {
            reporter.network.gossiper.report.lock().is_clone = true;
        }
        reporter.network.responses.send_replace(responses);
        if has_started && let Err(error) = save_peers(&reporter.identity, &reporter.network) {
            tracing::warn!("the addresses of the other servers were not saved: {error:#}");
        }
        remember_mounts(&reporter.network);
        master_keys::compare(&reporter.known_keys);
        if let Some(coordinator) = reporter.leader.local_coordinator() {
            let warnings = all_notices(&reporter).warnings;
            coordinator.set_lost_changes(
                warnings
                    .iter()
                    .any(|warning| warning.code == WarningCode::ChangesLost),
            );
            let mut others = reporter.network.reports();
            others.remove(&reporter.identity.name);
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
            reporter.network.membership_changed.notified(),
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
pub fn refresh(reporter: &Reporter) {
    let Reporter {
        process,
        identity,
        network,
        local_disks,
        ..
    } = reporter;
    let slots: Vec<_> = identity
        .server_file
        .lock()
        .used()
        .map(|disk| disk.slot)
        .collect();
    let disk_header = |slot: &u32| {
        let is_removed = local_disks.slots.facts(*slot).is_labelled_as_removed();
        mounts::disk_header(local_disks, *slot).filter(|_| !is_removed)
    };
    let coordinator = reporter.leader.local_coordinator();
    let group = coordinator.map(Coordinator::group);

    let unready = match process.objects.get() {
        Some(objects) if process.ready.initialized() => objects.not_readable(),
        _ => Some(process.waiting.get()),
    };
    let nodes = node_addresses(process, &reporter.leader);
    let timed_out = network.address_book.timed_out();
    generation::refresh_lineage(&reporter.generations);
    let remedy = generation::choice(network, &network.gossiper.lineage())
        .or_else(|| promise::next_step(network))
        .or_else(|| master_keys::remedy(&reporter.known_keys));

    // Collect these problems before taking the lock, because they may wait for the disk.
    let of_disks = saved_changes::problems(&reporter.saved_files)
        .into_iter()
        .chain(mounts::superseded(identity))
        .chain(mounts::refusals(local_disks))
        .collect();
    let has_given_up_changes = saved_changes::has_given_up(identity, &reporter.leader);
    let has_diverged = saved_changes::has_diverged(&reporter.leader);
    let saved_ends = saved_changes::last_entries(&reporter.saved_files);
    let restore_test = coordinator.and_then(Coordinator::restore_test);
    let mounts = mounts::current(local_disks);
    // A disk that has left its path still proves what it has seen.
    let facts = Vec::from_iter(slots.iter().map(|slot| local_disks.slots.facts(*slot)));
    let of_former_disks = facts
        .iter()
        .filter(|facts| !facts.is_labelled_as_removed())
        .filter_map(|facts| facts.last_header);

    // Tables that cannot be read report no level.
    let tables = group.and_then(|group| group.stale_read().ok());
    let recorded_level = tables.and_then(|tables| meta::query::level(&tables).ok());

    let mut report = network.gossiper.report.lock();
    report.recorded_level = recorded_level;
    report.has_given_up_changes = has_given_up_changes;
    report.has_diverged = has_diverged;
    report.saved_changes = saved_ends;
    report.restore_test = restore_test;
    report.log = group.map(log_end);
    report
        .version
        .get_or_insert_with(|| domain::level::holder(env!("CARGO_PKG_VERSION")));
    report.leads = group.is_some_and(|group| group.leads_a_majority());
    report.voters = reporter.settings.voters;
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
    report.master_keys = master_keys::fingerprints(process, identity);
    report.remedy = remedy;
    report.timed_out = timed_out;
    report.members = coordinator.map(Coordinator::members).unwrap_or_default();
    report.wall_ms = Some(reporter.machine.clock.wall_ms());
    report.uptime_seconds = network.started_at.elapsed().as_secs();
    // Shorten the reason if the metadata is outdated. The long text has advice for deployments with
    // separate `dn` and `coord` processes, and `kvfs status` shows the next step anyway.
    let is_outdated = process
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
            .filter(|name| *name != identity.name)
            .map(String::from)
            .collect();
    }
    report.notices = own_notices(reporter, !report.expects.is_empty(), of_disks);
}

fn log_end(group: &Group) -> LogEnd {
    let (term, index) = group.end_of_log();
    LogEnd {
        generation: group.key().generation,
        term,
        index,
    }
}

/// Returns the addresses of the registered disks. They come from the leader's view of the cluster,
/// or from this server's own metadata if there is no leader.
fn node_addresses(process: &Process, leader: &ToLeader) -> Option<Vec<String>> {
    let view = process.objects.get().map(|objects| objects.view());
    if let Some(view) = view.filter(|view| view.cluster_id != 0) {
        return Some(view.nodes.iter().map(|node| node.addr.clone()).collect());
    }
    let nodes = meta::query::nodes(&leader.local_coordinator()?.group().stale_read().ok()?).ok()?;
    (!nodes.is_empty()).then(|| nodes.into_iter().map(|(_, row)| row.addr).collect())
}

/// Remembers the mount points of each server, so that `kvfs status` can show them while that server
/// is down.
fn remember_mounts(network: &Network) {
    let roster = network.roster();
    let mut known = network.known_mounts.lock();
    known.extend(
        roster
            .up
            .into_iter()
            .map(|(name, peer)| (name, peer.report.mounts)),
    );
    known.retain(|name, _| roster.addresses.contains_key(name));
}

/// Returns a warning if the cluster secret may be a weak one that a person has chosen.
pub fn weak_secret(identity: &ServerIdentity) -> Option<&'static str> {
    secret::is_guessable(&identity.keys.given.text).then_some(health::WEAK_SECRET)
}

/// Returns whether a restart would choose the other form of the cluster secret: with or without key
/// stretching. The first choice can be wrong, because servers that did not respond during the start
/// can belong to a store that has never stretched its secret.
async fn has_other_form(reporter: &Reporter, responses: &Responses) -> Result<bool> {
    let given = &reporter.identity.keys.given;
    let is_settled = reporter.network.gossiper.report.lock().has_proven_secret
        || secret_form::has_proof(responses)
        || responses.values().all(Result::is_ok);
    let Some(other) = given
        .forms
        .iter()
        .find(|form| **form != reporter.identity.keys.cluster && !is_settled)
    else {
        return Ok(false);
    };
    let server_file = reporter.identity.server_file.lock().clone();
    let links = Links::new(
        &reporter.machine,
        &reporter.settings,
        &server_file,
        &reporter.network.address_book.own(),
        other,
        &reporter.settings.cluster_addr,
    )?;
    let responses = links.gossiper.round().await;
    Ok(secret_form::has_proof(&responses)
        || (*other == given.text && responses.values().any(Result::is_ok)))
}

/// Saves the addresses and the versions of the other servers for the next start.
fn save_peers(identity: &ServerIdentity, network: &Network) -> Result<()> {
    let known = identity.server_file.lock().clone();
    let addresses = network.address_book.addresses();
    let reports = network.reports();
    let all_report = reports[&identity.name]
        .expects
        .iter()
        .all(|name| reports.contains_key(name));
    let can_stretch = known.can_stretch || all_report;
    if addresses == known.servers && can_stretch == known.can_stretch {
        return Ok(());
    }
    identity.change_server_file(|server_file| {
        server_file.servers = addresses;
        server_file.can_stretch = can_stretch;
    })
}

fn own_notices(reporter: &Reporter, has_peers: bool, of_disks: Vec<Problem>) -> Notices {
    let name = &reporter.identity.name;
    let mut settings = reporter.warnings.settings.lock().clone();
    settings.extend(reporter.warnings.root_key.lock().map(String::from));
    if let Some(local) = reporter.diagnostics.get() {
        let now_ms = reporter.machine.clock.wall_ms();
        settings.extend(local.requests.proxies.current(now_ms));
    }
    let of_settings = settings.into_iter().map(|text| Problem::ServerSetting {
        server: name.clone(),
        text,
    });
    let mut problems = Vec::from_iter(of_settings);
    if has_peers && reporter.settings.join.is_empty() {
        problems.push(Problem::NoJoinList(name.clone()));
    }
    problems.extend(of_disks);
    problems.extend(master_keys::problems(&reporter.known_keys));
    problems.extend(reporter.warnings.growth.lock().clone());
    problems.extend(reporter.warnings.next_start.lock().clone());
    problems.extend(reporter.notes.iter().map(|note| Problem::StartNote {
        server: name.clone(),
        text: note.clone(),
    }));
    health::notices(problems)
}

/// Returns the warnings and notes that the servers have sent about themselves.
pub fn all_notices(reporter: &Reporter) -> Notices {
    let mut all = Notices::default();
    for mut report in reporter.network.reports().into_values() {
        // A server that is joining a recovered store cannot know yet that its saved changes are
        // settled. Its warning would put deletes on hold again.
        let saved = &report.saved_changes;
        if !saved.is_empty()
            && saved
                .iter()
                .all(|end| saved_changes::is_settled(&reporter.leader, *end))
        {
            let warnings = &mut report.notices.warnings;
            warnings.retain(|warning| warning.code != WarningCode::ChangesLost);
        }
        all.warnings.extend(report.notices.warnings);
        all.notes.extend(report.notices.notes);
    }
    all
}

/// Returns the problems that concern the cluster as a whole.
pub fn problems_of_cluster(reporter: &Reporter) -> Vec<Problem> {
    let network = &reporter.network;
    let mut problems = Vec::from_iter(weak_secret(&reporter.identity).map(|_| Problem::WeakSecret));
    problems.extend(reporter.warnings.built_in_key.lock().clone());
    let lineage = network.gossiper.lineage();
    for (address, other) in network.gossiper.strangers() {
        let conflict = if other.profile.is_foreign_to(&network.address_book.own()) {
            Some(Conflict::OtherCluster)
        } else if other.report.as_ref().is_some_and(|report| report.is_clone) {
            Some(Conflict::Clone)
        } else {
            generation::conflict(network, &lineage, &other)
        };
        problems.extend(conflict.map(|conflict| Problem::ServerConflict {
            server: other.profile.name.clone(),
            address,
            conflict,
        }));
    }
    problems
}
