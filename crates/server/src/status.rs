//! Collects what the servers know for the status of the Raft leader, and provides a local status
//! when there is no leader. The crate `health` draws the conclusions.

pub mod growth;
mod latency;
pub mod next_start;
pub mod readiness;
pub mod report;

use std::sync::{Arc, Weak};
use std::time::Duration;

use admin_api::status::servers::LocalStatus;
use admin_api::status::space::SpaceReport;
use coord::{Coordinator, Survey};
use domain::Scheme;
use domain::capacity::Layout;
use domain::member::DiskNames;
use health::facts::{RedundancyFacts, ServerFacts};
use membership::losses::Losses;
use membership::{Roster, disk_names, gossip};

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
        disk_names::of_mounts(
            mounts.flat_map(|(server, mounts)| mounts.iter().map(move |mount| (server, mount))),
        )
    }

    fn facts(&self, survey: &mut Survey) -> Option<ServerFacts> {
        self.0.upgrade().map(|collector| facts(&collector, survey))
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
/// `survey` of the disks and a round of gossip.
pub fn losses(
    process: &Process,
    leader: &ToLeader,
    survey: &mut Survey,
    roster: &Roster,
) -> Losses {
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

fn facts(collector: &Collector, survey: &mut Survey) -> ServerFacts {
    let mut roster = collector.network.roster();
    for (name, peer) in &mut roster.up {
        // This server is the leader, whatever the reports say. They can be older than the election.
        peer.report.leads = *name == collector.network.name;
    }
    let losses = losses(&collector.process, &collector.leader, survey, &roster);
    let objects = collector.process.objects.get();
    let objects =
        objects.filter(|objects| objects.view().cluster_id != 0 && !survey.free_space.is_empty());
    let policy = objects.and_then(|objects| objects.default_policy().ok());
    let space = policy.as_ref().map(|policy| {
        SpaceReport::of(&Layout {
            disks: &survey.free_space,
            scheme: policy.scheme,
            copies: policy.copies,
            quorum: policy.quorum,
        })
    });
    let policies = policies(&collector.process);
    let copies = policies.iter().map(|policy| usize::from(policy.copies));
    let redundancy = RedundancyFacts {
        write_quorum: policy.as_ref().map_or(1, |policy| policy.quorum),
        scheme: policy.and_then(|policy| policy.scheme),
        copies: copies.max().unwrap_or(1),
        schemes: schemes(&policies),
        stored: crate::disks::redundancy::stored_scheme(&collector.leader, survey.fewest_disks),
        fewest_disks: survey.fewest_disks,
        widest_bytes: survey.widest_bytes,
        poorly_spread: survey.poorly_spread,
    };
    let coordinator = collector.leader.local_coordinator();

    ServerFacts {
        roster,
        losses,
        members: coordinator.map(Coordinator::members).unwrap_or_default(),
        wanted_voters: collector.settings.voters,
        space,
        overdue: std::mem::take(&mut survey.overdue),
        redundancy,
        reported: report::all_notices(&collector.reporter),
        observed: report::problems_of_cluster(&collector.reporter),
    }
}

fn policies(process: &Process) -> Vec<objects::ResolvedPolicy> {
    process
        .objects
        .get()
        .map(|objects| objects.all_policies())
        .unwrap_or_default()
}

fn schemes(policies: &[objects::ResolvedPolicy]) -> Vec<Scheme> {
    let mut schemes: Vec<_> = policies.iter().filter_map(|policy| policy.scheme).collect();
    schemes.sort_by_key(|scheme| (scheme.data(), scheme.parity()));
    schemes.dedup();
    schemes
}
