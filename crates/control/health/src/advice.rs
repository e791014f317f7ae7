//! The warnings about servers and their disks, each with the next step.
//!
//! The store cannot know whether a machine is gone for good, or whether a disk is new. So a step
//! first names the harmless remedy, and then says under which condition to run its command. It
//! never names a command that would be refused. Most servers that are down return soon. So the
//! removal of a server is offered only after the *repair delay*, the time after which its data is
//! rebuilt elsewhere. Each offer says which protection the removal would cost.

pub mod removal;
pub mod replacement;
mod stripes;

use std::collections::BTreeSet;

use admin_api::status::warning::{Step, Warning, WarningCode as Code};
use admin_api::status::{ClusterStatus, NodeInfo};
use domain::registry::NodeState;
use domain::view::Health;
use domain::{NodeId, Scheme};

use membership::losses::Losses;
use membership::{Report, Roster};

/// Time in which a server opens its disks and begins to serve.
const STARTS_WITHIN_SECONDS: u64 = 10;

/// Minimum clock skew that causes a warning. S3 refuses requests with a skew of 15 minutes or more.
const MAX_SKEW_MS: u64 = 60_000;

/// The end of each sentence about a disk on which objects may depend.
pub const LAST_COPIES: &str = "may have the last copies of some objects";

/// The facts for the warnings.
#[expect(missing_docs)]
pub struct Advice<'a> {
    pub roster: &'a Roster,
    pub losses: &'a Losses,
    /// The leader's report on the data and the disks, including their free space.
    pub status: &'a ClusterStatus,
    pub nodes: &'a [NodeInfo],
    /// The disks that are down, and for which the repair delay has run out.
    pub overdue: &'a BTreeSet<NodeId>,
    /// The number of disks that the widest stripe needs.
    pub fewest_disks: usize,
    /// The bytes of objects in those stripes.
    pub widest_bytes: u64,
    /// The number of complete chunks and stripes that would not survive the loss of one failure
    /// domain, and have yet to be moved.
    pub poorly_spread: u64,
    /// The erasure code of buckets that have no storage policy of their own.
    pub scheme: Option<Scheme>,
    /// Maximum number of copies that a bucket wants.
    pub copies: usize,
    /// The erasure codes that the settings and the buckets ask for.
    pub schemes: &'a [Scheme],
    /// The erasure code of the widest stored stripes, if the store may have chosen that code by
    /// itself.
    pub stored: Option<Scheme>,
}

impl Advice<'_> {
    /// Returns the warnings, the most urgent first.
    pub fn warnings(&self) -> Vec<Warning> {
        let up = || {
            let known = self
                .roster
                .up
                .iter()
                .filter(|(name, _)| self.losses.servers.contains(*name));
            known.map(|(name, peer)| (name, &peer.report))
        };

        let mut all: Vec<_> = self
            .losses
            .down
            .iter()
            .map(|name| self.server_down(name))
            .collect();
        all.extend(self.roster.broken_links().into_iter().map(|[one, other]| {
            let problem = format!(
                "the servers {one} and {other} do not respond to each other in time, so \
                     requests can be slow or fail"
            );
            let step = Step::by_hand("check the network between them, and its MTU");
            Warning::new(Code::ServerDown, format!("{one},{other}"), problem).then(step)
        }));
        let has_all_data = self.losses.now().has_all_data;
        all.extend(up().flat_map(|(name, report)| unmounted_disks(name, report, has_all_data)));
        all.extend(self.nodes.iter().filter_map(|node| self.changed_disk(node)));
        all.extend(self.nodes.iter().filter_map(|node| self.failed_disk(node)));
        all.extend(up().flat_map(|(name, report)| unreadable_disks(name, report, has_all_data)));
        all.extend(up().filter_map(|(name, report)| unready(name, report)));
        all.extend(up().flat_map(|(name, report)| self.unregistered_disks(name, report)));
        all.extend(clocks(
            up().filter_map(|(name, report)| Some((report.wall_ms?, name)))
                .collect(),
        ));
        all.extend(self.weak_protection());
        all
    }

    fn server_down(&self, name: &str) -> Warning {
        let leaves = |node: &NodeInfo| node.server() == Some(name);
        let start = format!(
            "start {name}. If its machine is broken, start a new machine with the same server \
             name and settings"
        );
        let mut disks = self.nodes.iter().filter(|node| leaves(node));
        let step = if disks.clone().any(|node| self.is_needed(node)) {
            Step::by_hand(format!(
                "start {name}, because its disks {LAST_COPIES}. If its machine is broken, move \
                 those disks to a new machine with the same server name and settings"
            ))
        } else if !disks.all(|node| self.overdue.contains(&node.id)) {
            Step::by_hand(start)
        } else if self.may_remove(leaves) {
            Step::give_up(
                format!("{start}. {}", self.offer_removal(name, leaves)),
                format!("kvfs cluster remove {name}"),
            )
        } else {
            Step::by_hand(start + &self.way_to_shrink(leaves))
        };
        let mut problem = format!("server {name} does not respond");
        if self.roster.timed_out.contains(name) {
            problem += " in time (if it is running, check the network and its MTU)";
        }
        Warning::new(Code::ServerDown, name, problem).then(step)
    }

    /// Returns whether objects may depend on this disk, which is not in use. No step may then offer
    /// a new disk in its place without naming the loss.
    fn is_needed(&self, node: &NodeInfo) -> bool {
        node.copies > 0 && !self.losses.now().has_all_data
    }

    /// Returns the text that introduces the command to remove `what`. If the removal would weaken
    /// the store's protection, the text says so first.
    fn offer_removal(&self, what: &str, leaves: impl Fn(&NodeInfo) -> bool) -> String {
        match removal::cost(self.nodes, leaves) {
            Some(cost) => format!("If you remove {what} instead, {cost}. To accept that, run"),
            None => format!("If you do not want to replace {what}, remove it with"),
        }
    }

    /// Returns whether a removal of these disks, which are down, could finish.
    fn may_remove(&self, leaves: impl Fn(&NodeInfo) -> bool) -> bool {
        let staying = self
            .nodes
            .iter()
            .filter(|node| !leaves(node) && node.state == NodeState::In);
        let is_up = |node: &&NodeInfo| {
            node.health == Health::Up
                && node
                    .server()
                    .is_some_and(|name| self.roster.up.contains_key(name))
        };
        // Enough disks must be up for all copies. Otherwise the removal would wait for another
        // server that is down.
        let needed = staying
            .clone()
            .count()
            .min(self.copies)
            .max(self.fewest_disks);
        let mut warnings = self.status.warnings.iter();
        let lacks_space = warnings.any(|warning| warning.code == Code::RepairWaits)
            && staying.clone().any(|node| node.writable_bytes == Some(0));
        staying.filter(is_up).count() >= needed && !lacks_space && self.losses.now().has_all_data
    }
}

/// Warns of the directories that a server has left out at its start, because their disks do not
/// seem to be mounted.
fn unmounted_disks(
    name: &str,
    report: &Report,
    has_all_data: bool,
) -> impl Iterator<Item = Warning> {
    let left_out = report.mounts.iter().filter(|mount| mount.slot == 0);
    left_out.filter_map(move |mount| {
        let step = Step::by_hand(if has_all_data {
            replacement::left_out(name, mount)
        } else {
            format!("mount its disk, which {LAST_COPIES}, and restart {name}")
        });
        let problem = format!("{name}:{}", mount.warning.as_ref()?);
        Some(Warning::new(Code::DiskUnused, name, problem).then(step))
    })
}

/// Warns of the disks that a server has left out at its start, because it could not read the files
/// that say which store they belong to.
fn unreadable_disks(
    name: &str,
    report: &Report,
    has_all_data: bool,
) -> impl Iterator<Item = Warning> {
    let left_out = report
        .mounts
        .iter()
        .filter(|mount| mount.slot == 0 && mount.condition.is_faulty());
    left_out.map(move |mount| {
        let fault = replacement::fault(mount.condition, mount);
        let problem = format!("disk {name}:{} {fault}", mount.path);
        let step = Step::by_hand(if has_all_data {
            format!("restart {name} with a working disk at its path, or without it")
        } else {
            format!("repair the disk, because it {LAST_COPIES}, and restart {name}")
        });
        Warning::new(Code::DiskFailed, name, problem).then(step)
    })
}

fn unready(name: &str, report: &Report) -> Option<Warning> {
    let why = report
        .unready
        .as_ref()
        .filter(|_| report.uptime_seconds >= STARTS_WITHIN_SECONDS)?;
    let problem = format!("server {name} is not ready for clients ({why})");
    let step = report
        .remedy
        .clone()
        .unwrap_or(Step::by_hand(if report.expects.is_empty() {
            format!("deal with any other warning first, and then read the log of {name}")
        } else {
            format!("check that {name} reaches the other servers, and read its log")
        }));
    Some(Warning::new(Code::ServerUnready, name, problem).then(step))
}

/// Compares each clock with the median.
fn clocks(mut clocks: Vec<(u64, &String)>) -> Vec<Warning> {
    clocks.sort();
    let Some((median_ms, reference)) = clocks.get(clocks.len() / 2) else {
        return Vec::new();
    };
    let wrong = clocks
        .iter()
        .filter(|(wall_ms, _)| wall_ms.abs_diff(*median_ms) > MAX_SKEW_MS);
    let warnings = wrong.map(|(wall_ms, name)| {
        let minutes = (wall_ms.abs_diff(*median_ms) + 30_000) / 60_000;
        let side = if wall_ms > median_ms {
            "ahead of"
        } else {
            "behind"
        };
        let problem = format!(
            "the clock of {name} is {minutes} min {side} that of {reference}, and S3 refuses \
             clients whose clocks differ by 15 min"
        );
        Warning::new(Code::ClockSkew, name, problem).then(Step::by_hand(
            "synchronize the clocks of all servers with NTP",
        ))
    });
    warnings.collect()
}
