//! The problems of servers and their disks, each with the next step.
//!
//! The store cannot know whether a machine is gone for good, or whether a disk is new. So a step
//! first names the harmless remedy, and then says under which condition to run its command. It
//! never names a command that would be refused. Most servers that are down return soon. So the
//! removal of a server is offered only after the *repair delay*, the time after which its data is
//! rebuilt elsewhere. Each offer says which protection the removal would cost.

pub mod removal;
pub mod replacement;
pub mod rewrite;
mod stripes;
pub mod unready;

use std::collections::BTreeSet;

use admin_api::status::warning::Step;
use admin_api::status::{ClusterStatus, NodeInfo};
use domain::NodeId;
use domain::registry::NodeState;
use domain::view::Health;

use membership::losses::Losses;
use membership::{Report, Roster};

use crate::facts::RedundancyFacts;
use crate::problem::Problem;
use crate::remedy::Remedy;

/// Time in which a server opens its disks and begins to serve.
const STARTS_WITHIN_SECONDS: u64 = 10;

/// Minimum clock skew that causes a warning. S3 refuses requests with a skew of 15 minutes or more.
const MAX_SKEW_MS: u64 = 60_000;

/// The end of each sentence about a disk on which objects may depend.
pub const LAST_COPIES: &str = "may have the last copies of some objects";

/// The facts from which the steps are chosen.
pub(crate) struct Advice<'a> {
    pub roster: &'a Roster,
    pub losses: &'a Losses,
    /// The leader's report on the data and the disks, including their free space.
    pub status: &'a ClusterStatus,
    pub nodes: &'a [NodeInfo],
    /// The disks that are down, and for which the repair delay has run out.
    pub overdue: &'a BTreeSet<NodeId>,
    pub redundancy: &'a RedundancyFacts,
    /// Whether missing copies can only be written to disks that cannot take them.
    pub do_repairs_wait: bool,
}

impl Advice<'_> {
    /// Returns the problems, the most urgent first.
    pub fn problems(&self) -> Vec<Problem> {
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
        let links = self.roster.broken_links().into_iter();
        all.extend(links.map(Problem::LinkBroken));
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

    fn server_down(&self, name: &str) -> Problem {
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
            Remedy::RemoveServer(name.into())
                .after(format!("{start}. {}", self.offer_removal(name, leaves)))
        } else {
            Step::by_hand(start + &self.way_to_shrink(leaves))
        };
        Problem::ServerDown {
            server: name.into(),
            has_timed_out: self.roster.timed_out.contains(name),
            step,
        }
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
            .min(self.redundancy.copies)
            .max(self.redundancy.fewest_disks);
        let lacks_space =
            self.do_repairs_wait && staying.clone().any(|node| node.writable_bytes == Some(0));
        staying.filter(is_up).count() >= needed && !lacks_space && self.losses.now().has_all_data
    }
}

/// Warns of the directories that a server has left out at its start, because their disks do not
/// seem to be mounted.
fn unmounted_disks(
    name: &str,
    report: &Report,
    has_all_data: bool,
) -> impl Iterator<Item = Problem> {
    let left_out = report.mounts.iter().filter(|mount| mount.slot == 0);
    left_out.filter_map(move |mount| {
        let step = Step::by_hand(if has_all_data {
            replacement::left_out(name, mount)
        } else {
            format!("mount its disk, which {LAST_COPIES}, and restart {name}")
        });
        Some(Problem::DiskNotMounted {
            server: name.into(),
            evidence: mount.warning.clone()?,
            step,
        })
    })
}

/// Warns of the disks that a server has left out at its start, because it could not read the files
/// that say which store they belong to.
fn unreadable_disks(
    name: &str,
    report: &Report,
    has_all_data: bool,
) -> impl Iterator<Item = Problem> {
    let left_out = report
        .mounts
        .iter()
        .filter(|mount| mount.slot == 0 && mount.condition.is_faulty());
    left_out.map(move |mount| {
        let step = Step::by_hand(if has_all_data {
            format!("restart {name} with a working disk at its path, or without it")
        } else {
            format!("repair the disk, because it {LAST_COPIES}, and restart {name}")
        });
        Problem::DiskUnreadable {
            server: name.into(),
            path: mount.path.clone(),
            condition: mount.condition,
            error: mount.error.clone(),
            step,
        }
    })
}

fn unready(name: &str, report: &Report) -> Option<Problem> {
    let why = report
        .unready
        .as_ref()
        .filter(|_| report.uptime_seconds >= STARTS_WITHIN_SECONDS)?;
    let step = report
        .remedy
        .clone()
        .unwrap_or(Step::by_hand(if report.expects.is_empty() {
            format!("deal with any other warning first, and then read the log of {name}")
        } else {
            format!("check that {name} reaches the other servers, and read its log")
        }));
    Some(Problem::ServerUnready {
        server: name.into(),
        reason: why.clone(),
        step,
    })
}

/// Compares each clock with the median.
fn clocks(mut clocks: Vec<(u64, &String)>) -> Vec<Problem> {
    clocks.sort();
    let Some((median_ms, reference)) = clocks.get(clocks.len() / 2) else {
        return Vec::new();
    };
    let wrong = clocks
        .iter()
        .filter(|(wall_ms, _)| wall_ms.abs_diff(*median_ms) > MAX_SKEW_MS);
    let problems = wrong.map(|(wall_ms, name)| Problem::ClockSkew {
        server: (*name).clone(),
        reference: (*reference).clone(),
        skew_ms: wall_ms.abs_diff(*median_ms),
        is_ahead: wall_ms > median_ms,
    });
    problems.collect()
}
