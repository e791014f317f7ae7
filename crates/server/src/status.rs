//! Builds the response to `kvfs status`: adds what the servers know to the Raft leader's status,
//! and provides a local status when there is no leader.
//!
//! A *step* is the action that the status tells the operator to take next.

pub mod growth;
mod latency;
pub mod next_start;
pub mod readiness;
pub mod report;

use std::sync::{Arc, Weak};
use std::time::Duration;

use admin_api::status::finding::StatusFinding;
use admin_api::status::servers::{LocalStatus, ServerState};
use admin_api::status::space::SpaceReport;
use admin_api::status::{ClusterStatus, CoordInfo, WrongDirectory};
use coord::{Coordinator, Survey};
use domain::Scheme;
use domain::capacity::Layout;
use domain::view::Health;
use health::advice::Advice;
use membership::disk_names::DiskNames;
use membership::losses::Losses;
use membership::{Roster, gossip, votes};

use crate::config::ClusterConfig;
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::process::Process;
use crate::status::report::Reporter;

/// Time for which a request waits for a leader, even if most voters seem to be down.
const LEADER_WITHIN: Duration = Duration::from_secs(3);

/// The sources of the facts that the server of the leader adds to the status.
pub struct Collector {
    pub process: Arc<Process>,
    pub settings: Arc<ClusterConfig>,
    pub network: Arc<Network>,
    pub leader: ToLeader,
    pub reporter: Arc<Reporter>,
}

/// Makes the status of this coordinator refer to servers and disks by their names.
pub fn attach(collector: &Arc<Collector>, coordinator: &Coordinator) {
    coordinator.describe_with(Box::new(Cluster(Arc::downgrade(collector))));
}

/// This server's knowledge of the cluster. The reference is weak, because the collector owns the
/// coordinator that holds it.
struct Cluster(Weak<Collector>);

impl coord::Servers for Cluster {
    fn disk_names(&self) -> DiskNames {
        let roster = self
            .0
            .upgrade()
            .map(|collector| collector.network.roster())
            .unwrap_or_default();
        let mounts = roster.mounts.iter();
        DiskNames::of_mounts(
            mounts.flat_map(|(server, mounts)| mounts.iter().map(move |mount| (server, mount))),
        )
    }

    fn complete(&self, survey: Survey) -> ClusterStatus {
        match self.0.upgrade() {
            Some(collector) => complete(&collector, survey),
            None => survey.status,
        }
    }
}

/// Returns what this server knows by itself.
pub fn local(network: &Network) -> LocalStatus {
    let has_cluster = network
        .address_book
        .all()
        .iter()
        .any(|server| server.is_up && server.profile.has_cluster);
    let mut local = health::leaderless::status(&network.roster(), has_cluster);
    local.health = health::describe_local(&local);
    local
}

/// Returns why this server has no leader, with the next step.
pub fn why_leaderless(network: &Network) -> Option<String> {
    let local = local(network);
    let verdict = local.verdict.filter(|_| local.leader.is_none())?;
    let next = verdict
        .next
        .map_or(String::new(), |step| format!(". Next: {}", step.text));
    Some(verdict.headline + &next)
}

/// Waits until it is clear that no leader will respond without an operator.
pub async fn until_stuck(network: &Network) {
    tokio::time::sleep(LEADER_WITHIN).await;
    while local(network)
        .verdict
        .is_none_or(|verdict| verdict.next.is_none())
    {
        tokio::time::sleep(gossip::EVERY).await;
    }
}

/// Builds the input for predicting which server failures the store would survive, from the leader's
/// `survey` of the disks and a round of gossip. Also replaces the addresses in the survey's status
/// by disk names.
pub fn losses(
    process: &Process,
    leader: &ToLeader,
    survey: &mut Survey,
    roster: &Roster,
) -> Losses {
    complete_disks(&mut survey.status, roster);
    let objects = process.objects.get();
    let mut store = std::mem::take(&mut survey.store);
    store.write_quorum = objects.map_or(1, |objects| objects.largest_quorum());
    store.write_domains = objects.map_or(1, |objects| objects.most_write_domains());
    let members = leader
        .local_coordinator()
        .map(Coordinator::members)
        .unwrap_or_default();
    let mut losses = Losses::new(store, &survey.status, &members, roster);

    if objects.is_none_or(|objects| objects.view().cluster_id == 0) {
        losses.pending = Some("the leader is starting".into());
    }
    losses
}

fn complete(collector: &Collector, mut survey: Survey) -> ClusterStatus {
    let mut roster = collector.network.roster();
    for (name, peer) in &mut roster.up {
        // This server is the leader, whatever the reports say. They can be older than the election.
        peer.report.leads = *name == collector.network.name;
    }
    let losses = losses(&collector.process, &collector.leader, &mut survey, &roster);
    let mut status = survey.status;
    let objects = collector.process.objects.get();
    let objects =
        objects.filter(|objects| objects.view().cluster_id != 0 && !survey.free_space.is_empty());
    let policy = objects.and_then(|objects| objects.default_policy().ok());
    status.space = policy.as_ref().map(|policy| {
        SpaceReport::of(&Layout {
            disks: &survey.free_space,
            scheme: policy.scheme,
            copies: policy.copies,
            quorum: policy.quorum,
        })
    });
    let advice = Advice {
        roster: &roster,
        losses: &losses,
        status: &status,
        nodes: &status.nodes,
        overdue: &survey.overdue,
        widest_bytes: survey.widest_bytes,
        poorly_spread: survey.poorly_spread,
        scheme: policy.and_then(|policy| policy.scheme),
        fewest_disks: survey.fewest_disks,
        copies: policies(&collector.process)
            .iter()
            .map(|policy| usize::from(policy.copies))
            .max()
            .unwrap_or(1),
        schemes: &schemes(&collector.process),
        stored: crate::disks::redundancy::stored_scheme(&collector.leader, survey.fewest_disks),
    };

    let notices = report::all_notices(&collector.reporter);
    status.warnings = [advice.warnings(), notices.warnings, status.warnings].concat();
    health::order_warnings(&mut status);
    status.notes.extend(notices.notes);

    let members = collector
        .leader
        .local_coordinator()
        .map(Coordinator::members)
        .unwrap_or_default();
    status.servers = losses
        .servers
        .iter()
        .map(|name| with_current_reason(roster.state_of(name, &members), &status))
        .collect();
    status.data.coordinators_may_fail = Some(losses.now().spare_votes.unwrap_or(0));
    if losses.pending.is_none() {
        status.losses = losses.each();
    }
    status.failure_forecast = Some(losses.now());
    status.uploads_survive_a_disk = Some(losses.uploads_survive_a_disk());

    let findings = findings(&collector.settings, &status, &losses, &members);
    status.findings.extend(findings);
    let copies = status.verdict.as_ref().and_then(|verdict| verdict.copies);
    health::conclude(&mut status, copies);
    status
}

/// Returns the findings that the coordinator cannot make by itself, because they depend on gossip
/// or on the settings of the servers.
fn findings(
    settings: &ClusterConfig,
    status: &ClusterStatus,
    losses: &Losses,
    members: &[CoordInfo],
) -> Vec<StatusFinding> {
    let mut findings = losses.findings();
    let voters = members.iter().filter(|member| member.voter).count();
    let up = losses.servers.difference(&losses.down).count();
    let wanted = votes::possible(up, settings.voters);
    if voters < wanted {
        findings.push(StatusFinding::TooFewVoters { voters, wanted });
    }
    if let Some(name) = silent_server_with_data(status, losses) {
        findings.push(StatusFinding::ServerSilent {
            server: name.into(),
        });
    }
    findings
}

/// Returns a server that does not respond, although the probes of its disks have not failed yet.
fn silent_server_with_data<'a>(status: &'a ClusterStatus, losses: &Losses) -> Option<&'a str> {
    let counted = status
        .nodes
        .iter()
        .filter(|node| node.copies > 0 && !node.lost && node.health != Health::Down);
    counted
        .filter_map(|node| node.server())
        .find(|name| losses.down.contains(*name))
}

/// Updates the reason why a server is not ready with the leader's `status`, which is newer than the
/// last round of gossip. Also replaces disk addresses in the reason by names.
fn with_current_reason(mut server: ServerState, status: &ClusterStatus) -> ServerState {
    let own: Vec<_> = status
        .nodes
        .iter()
        .filter(|node| node.server() == Some(server.name.as_str()))
        .collect();
    let are_accepted = !own.is_empty()
        && own
            .iter()
            .all(|node| node.health == Health::Up && !node.lost);
    if let Some(reason) = &mut server.waits_for {
        *reason = if are_accepted && waits_for_new_disks(reason) {
            "its new disks were accepted a moment ago".into()
        } else {
            DiskNames::of_nodes(&status.nodes).apply(reason)
        };
    }
    server
}

/// Returns whether `reason`, for which a server is not ready, says that an operator must accept its
/// new disks. Gossip carries that reason only as text.
fn waits_for_new_disks(reason: &str) -> bool {
    reason.contains("`kvfs cluster replace")
}

/// Gives each disk its name, and replaces the error of its probe if the gossip explains it better.
fn complete_disks(status: &mut ClusterStatus, roster: &Roster) {
    for node in &mut status.nodes {
        node.disk = roster.disk_name(&node.addr);
        let Some(problem) = &mut node.problem else {
            continue;
        };
        let is_up = node
            .server()
            .is_some_and(|name| roster.up.contains_key(name));
        if !is_up {
            *problem = "its server does not respond".into();
        } else if node.directory == Some(WrongDirectory::Empty) {
            *problem = "it is empty: the disk is new, or the old disk is not mounted".into();
        }
    }
}

fn policies(process: &Process) -> Vec<objects::ResolvedPolicy> {
    process
        .objects
        .get()
        .map(|objects| objects.all_policies())
        .unwrap_or_default()
}

fn schemes(process: &Process) -> Vec<Scheme> {
    let mut schemes: Vec<_> = policies(process)
        .iter()
        .filter_map(|policy| policy.scheme)
        .collect();
    schemes.sort_by_key(|scheme| (scheme.data(), scheme.parity()));
    schemes.dedup();
    schemes
}
