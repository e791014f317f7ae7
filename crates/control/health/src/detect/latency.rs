//! Finds the disks, and the links between servers, that have delayed requests for a minute.
//!
//! Each server measures its requests twice: at its own disks, which excludes the network, and at
//! its gateway, for the disks of other servers. A disk is judged by the first measurement. A link
//! is judged by the second, and only if the disks behind it explain little of that time.
//!
//! Slow means several times slower than the median of the others, so a store that is equally slow
//! everywhere has no slow part. Larger requests or a higher load must not explain the difference.
//! The rule cannot tell a fault from a slower kind of disk or from a distant site.

use std::collections::{BTreeMap, BTreeSet};

use domain::DiskId;
use membership::Roster;
use membership::latency::{INTERVALS, LatencyReport, Summaries, Summary};
use platform::latency::Access;

use crate::problem::Problem;
use crate::problem::latency::{Delay, SlowDisk, SlowLink};

/// A disk that is ten times slower stays above this factor, although the fixed costs of a request
/// can halve the ratio on a busy machine. Few clients would notice a shorter delay.
const DISK: Threshold = Threshold {
    factor: 3,
    min_delay_us: 5_000,
};

/// A link has a higher threshold, because its time includes waits for the processors of two
/// servers.
const LINK: Threshold = Threshold {
    factor: 4,
    min_delay_us: 20_000,
};

/// Loads, and times per byte, count as similar if they differ by less than this factor.
const SIMILAR: u64 = 2;

/// If no other link is in use, the links of a server are slow below this rate. It is 20 Mbit/s, a
/// fifth of the slowest Ethernet that is still in use.
const MIN_BYTES_PER_SECOND: u64 = 2_500_000;

/// Minimum average size of the requests from which that rate is computed. The time of smaller ones
/// depends on the round trip rather than on the bandwidth.
const MIN_BYTES_FOR_RATE: u64 = 128 << 10;

/// Maximum number of disks, and of links, that are named. The slowest ones are chosen.
const MAX_NAMED: usize = 3;

const ACCESSES: [Access; 2] = [Access::Write, Access::Read];

/// The reports of the servers that are up and have one, by name.
type Reports<'a> = BTreeMap<&'a str, &'a LatencyReport>;

/// How much slower than the others a part must be to be named.
#[derive(Clone, Copy)]
struct Threshold {
    factor: u64,
    min_delay_us: u64,
}

/// The requests of one kind that one server has sent to another.
#[derive(Clone, Copy)]
struct Link<'a> {
    from: &'a str,
    to: &'a str,
    summary: Summary,
}

/// A link that was found to be slow.
struct Suspect<'a> {
    link: Link<'a>,
    delay: Delay,
    disk_us: u64,
}

/// A number of reads and writes, and their size.
#[derive(Clone, Copy, Default)]
struct Load {
    requests: u64,
    bytes: u64,
}

/// The requests that a server has sent to the others, and those that it has received from them.
#[derive(Default)]
struct NetworkLoad {
    sent: Load,
    received: Load,
}

impl Load {
    fn of(summaries: &Summaries) -> Self {
        let mut load = Self::default();
        load.add(summaries);
        load
    }

    fn add(&mut self, summaries: &Summaries) {
        for summary in summaries.reads.iter().chain(&summaries.writes) {
            self.requests = self.requests.saturating_add(summary.requests);
            self.bytes = self.bytes.saturating_add(summary.bytes);
        }
    }

    fn is_much_higher_than(self, other: Self) -> bool {
        self.requests / SIMILAR > other.requests || self.bytes / SIMILAR > other.bytes
    }
}

/// Returns the slow disks, and then the slow links.
pub(super) fn all(roster: &Roster) -> Vec<Problem> {
    let servers = roster.up.iter();
    let reports: Reports<'_> = servers
        .filter_map(|(name, peer)| Some((name.as_str(), peer.report.latency.as_ref()?)))
        .collect();
    let disks = slow_disks(&reports).into_iter().map(Problem::SlowDisk);
    let links = slow_links(&reports).into_iter().map(Problem::SlowLink);
    disks.chain(links).collect()
}

/// Returns the slow disks, the slowest first.
fn slow_disks(reports: &Reports<'_>) -> Vec<SlowDisk> {
    let disks = reports.iter().flat_map(|(server, report)| {
        let disks = report.disks.iter();
        disks.map(move |(slot, summaries)| (DiskId::new(server, *slot), summaries))
    });
    let disks: Vec<_> = disks.collect();

    let delay_of = |disk: &DiskId, own: &Summaries, access: Access| {
        let summary = own.of(access)?;
        if summary.sustained_us < DISK.min_delay_us {
            return None;
        }
        let others = disks.iter().filter(|(other, _)| other != disk);
        let (usual, other) = median(others.filter_map(|(_, all)| Some((all.of(access)?, *all))))?;
        let is_only_busy = Load::of(own).is_much_higher_than(Load::of(other))
            && !is_slower_without_queue(summary, usual, DISK);
        (is_slower(summary, usual, DISK) && !is_only_busy)
            .then(|| figures(access, summary, Some(usual)))
    };
    let slow = disks.iter().filter_map(|(disk, own)| {
        let mut accesses = ACCESSES.into_iter();
        let delay = accesses.find_map(|access| delay_of(disk, own, access))?;
        let disk = disk.clone();
        Some(SlowDisk { disk, delay })
    });
    let mut slow: Vec<_> = slow.collect();
    slow.sort_by_key(|slow| std::cmp::Reverse(slow.delay.latency_us));
    slow.truncate(MAX_NAMED);
    slow
}

/// Returns the slow links, grouped by the server that they have in common.
fn slow_links(reports: &Reports<'_>) -> Vec<SlowLink> {
    let mut loads = BTreeMap::<&str, NetworkLoad>::new();
    for (from, report) in reports {
        for (to, summaries) in &report.peers {
            loads.entry(*from).or_default().sent.add(summaries);
            loads
                .entry(to.as_str())
                .or_default()
                .received
                .add(summaries);
        }
    }

    let mut suspects = Vec::new();
    for access in ACCESSES {
        let links = links(reports, access);
        for own in links.chunk_by(|one, next| one.from == next.from) {
            let mut found = slower_than_siblings(own, &loads);
            found.extend(slow_sender(own, &links));
            suspects.extend(found.into_iter().filter_map(|(link, usual)| {
                let disk_us = disk_time(reports.get(link.to)?, access)?;
                let delay = figures(access, link.summary, usual);
                let suspect = Suspect {
                    link,
                    delay,
                    disk_us,
                };
                (link.summary.sustained_us / LINK.factor >= disk_us).then_some(suspect)
            }));
        }
    }
    group_by_server(suspects)
}

/// Returns the links that have carried this kind of request, ordered by their sender.
fn links<'a>(reports: &Reports<'a>, access: Access) -> Vec<Link<'a>> {
    let mut links = Vec::new();
    for (&from, &report) in reports {
        for (to, summaries) in &report.peers {
            links.extend(
                summaries
                    .of(access)
                    .map(|summary| Link { from, to, summary }),
            );
        }
    }
    links
}

/// Compares the links of one sender with each other. Placement spreads the sender's requests over
/// them, so a burst or a queue at the sender affects them all alike. Returns each slow link, with
/// the requests of a typical other one.
fn slower_than_siblings<'a>(
    own: &[Link<'a>],
    loads: &BTreeMap<&str, NetworkLoad>,
) -> Vec<(Link<'a>, Option<Summary>)> {
    let slow = own.iter().filter_map(|link| {
        if link.summary.sustained_us < LINK.min_delay_us {
            return None;
        }
        let others = own.iter().filter(|other| other.to != link.to);
        let (usual, other) = median(others.map(|other| (other.summary, other.to)))?;
        // The receiver is busy if it has many more clients than the sender, or gets a much larger
        // share of the chunks than the other server.
        let NetworkLoad { sent, received } = &loads[link.to];
        let is_only_busy = sent.is_much_higher_than(loads[link.from].sent)
            || received.is_much_higher_than(loads[other].received);
        (is_slower(link.summary, usual, LINK) && !is_only_busy).then_some((*link, Some(usual)))
    });
    slow.collect()
}

/// Returns all links of one sender if they are slow together, which points to that server's own
/// connection. The sender may have many more clients than other servers, so its queue is left out.
fn slow_sender<'a>(own: &[Link<'a>], all: &[Link<'a>]) -> Vec<(Link<'a>, Option<Summary>)> {
    let is_delayed = |link: &Link<'_>| link.summary.sustained_us >= LINK.min_delay_us;
    let Some(first) = own.first().filter(|_| own.iter().all(is_delayed)) else {
        return Vec::new();
    };
    let mut together = Summary::default();
    for Link { summary, .. } in own {
        together.requests = together.requests.saturating_add(summary.requests);
        together.bytes = together.bytes.saturating_add(summary.bytes);
        together.busy_us = together.busy_us.max(summary.busy_us);
    }

    let others = all
        .iter()
        .filter(|link| link.from != first.from && link.to != first.from);
    let usual = median(others.map(|link| (link.summary, ()))).map(|(usual, ())| usual);
    let is_slow = match usual {
        Some(usual) => {
            let is_behind = |link: &Link<'_>| is_slower(link.summary, usual, LINK);
            own.iter().all(is_behind) && is_slower_without_queue(together, usual, LINK)
        }
        None => has_low_bandwidth(together),
    };
    let slow = own.iter().filter(|_| is_slow);
    slow.map(|link| (*link, usual)).collect()
}

/// Returns the average latency of a server's slowest disk, or `None` if a disk is stalled.
fn disk_time(report: &LatencyReport, access: Access) -> Option<u64> {
    let disks = report.disks.values().filter_map(|disk| disk.of(access));
    let slowest = disks.map(|summary| summary.mean_us).max();
    (!report.has_stalled_disk).then_some(slowest.unwrap_or(0))
}

/// Groups slow links, beginning with the server that has slow links to the most other servers.
fn group_by_server(mut suspects: Vec<Suspect<'_>>) -> Vec<SlowLink> {
    let mut groups = Vec::new();
    while groups.len() < MAX_NAMED {
        let mut peers = BTreeMap::<&str, BTreeSet<&str>>::new();
        for Suspect { link, .. } in &suspects {
            peers.entry(link.from).or_default().insert(link.to);
            peers.entry(link.to).or_default().insert(link.from);
        }
        // Of the two ends of one slow link, the sender's other links have served as the comparison.
        let received = |server: &str| suspects.iter().filter(|one| one.link.to == server).count();
        let worst =
            (peers.into_iter()).max_by_key(|(server, peers)| (peers.len(), received(server)));
        let Some((server, peers)) = worst else {
            break;
        };

        let grouped = suspects.extract_if(.., |one| [one.link.from, one.link.to].contains(&server));
        let slowest = grouped.max_by_key(|one| one.delay.latency_us);
        groups.extend(slowest.map(|slowest| SlowLink {
            server: server.into(),
            peers: peers.into_iter().map(String::from).collect(),
            delay: slowest.delay,
            disk_us: slowest.disk_us,
        }));
    }
    groups
}

fn figures(access: Access, slow: Summary, usual: Option<Summary>) -> Delay {
    Delay {
        access,
        request_bytes: slow.bytes / slow.requests.max(1),
        latency_us: slow.mean_us,
        usual_us: usual.map(|usual| usual.mean_us),
    }
}

/// Returns the entry with the median latency, or the slower one of the two in the middle. Entries
/// with very few requests are ignored.
fn median<T>(entries: impl Iterator<Item = (Summary, T)>) -> Option<(Summary, T)> {
    let used = entries.filter(|(summary, _)| summary.requests >= INTERVALS as u64);
    let mut sorted: Vec<_> = used.collect();
    sorted.sort_by_key(|(summary, _)| summary.mean_us);
    let middle = sorted.len() / 2;
    sorted.into_iter().nth(middle)
}

/// Returns whether `one` was much slower than `usual` in every interval, and not merely because its
/// requests were larger.
fn is_slower(one: Summary, usual: Summary, threshold: Threshold) -> bool {
    let time_us = one.mean_us as f64 * one.requests as f64;
    one.sustained_us / threshold.factor >= usual.mean_us
        && one.sustained_us.saturating_sub(usual.mean_us) >= threshold.min_delay_us
        && is_slower_per_byte(time_us, one.bytes, usual)
}

/// Returns whether `one` would be much slower than `usual` even if none of its requests had to wait
/// for another. A high load makes the queue longer, but not the busy time per request.
fn is_slower_without_queue(one: Summary, usual: Summary, threshold: Threshold) -> bool {
    one.busy_us / one.requests.max(1) / threshold.factor >= usual.mean_us
        && is_slower_per_byte(one.busy_us as f64, one.bytes, usual)
}

fn is_slower_per_byte(time_us: f64, bytes: u64, usual: Summary) -> bool {
    let usual_time_us = usual.mean_us as f64 * usual.requests as f64;
    time_us * usual.bytes as f64 >= SIMILAR as f64 * usual_time_us * bytes as f64
}

fn has_low_bandwidth(summary: Summary) -> bool {
    let expected_bytes = summary.busy_us.saturating_mul(MIN_BYTES_PER_SECOND) / 1_000_000;
    summary.bytes / summary.requests.max(1) >= MIN_BYTES_FOR_RATE && summary.bytes < expected_bytes
}

#[cfg(test)]
mod tests;
