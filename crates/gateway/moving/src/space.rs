//! Decides whether a fetch fits into the [space that fetches may use](domain::moving::space).
//!
//! New data spreads over all disks, so the drive with the least space limits the whole store. The
//! gateways do not coordinate their fetches. Instead, each one keeps what it has begun since the
//! last measurements within an equal share. A body that exceeds a share is left to the *worker*,
//! the one gateway that is responsible for its move, which then fetches nothing else.
//!
//! Example: three servers may write 900 MiB. Each has fetches of up to 300 MiB in progress. The
//! worker alone fetches a body that takes 700 MiB, and one that takes 1 GiB waits.
//!
//! **Limit:** while the worker exceeds its share, the other gateways still use theirs. So the
//! fetches can take less than twice the usable space. The disks protect their reserve themselves.

use std::collections::BTreeSet;

use domain::form::{BodyLength, Form, Rule};
use domain::moving::space::{DiskSpace, FetchSpace};
use domain::view::ClusterView;
use domain::{ClassId, NodeId};

/// The number of measurements for which a finished fetch still counts. The leader measures with its
/// last probe of each disk, which can be older than the fetch.
const LAGGING_MEASUREMENTS: usize = 3;

/// The space for fetches, and the part of it that this gateway has taken. All amounts are bytes on
/// the disks, including the redundancy.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    usable: u64,
    disks: u64,
    gateways: u64,
    running: u64,
    /// The fetches that have ended since each of the last measurements, the newest first.
    finished: [u64; LAGGING_MEASUREMENTS],
}

/// Whether a fetch may begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Now,
    /// It may fit once the other fetches of this gateway have ended.
    Later,
    NoSpace,
}

/// The parts of a store that fetches use.
pub(crate) struct Writers {
    /// The nodes that accept new data.
    pub nodes: BTreeSet<NodeId>,
    /// The number of gateways that fetch.
    pub gateways: u64,
}

impl Writers {
    /// Finds them for new objects of this storage class.
    pub fn of(view: &ClusterView, class: ClassId) -> Self {
        let takers = || view.nodes.iter().filter(|node| node.site().is_some());
        let has_class = takers().any(|node| node.class == class);
        let used = takers().filter(|node| node.class == class || !has_class);

        // The view does not list separate gateways, so assume one for each separate data node.
        let hosts = view.nodes.iter();
        let hosts = hosts.map(|node| node.server().unwrap_or(node.addr.as_str()));
        Self {
            nodes: used.map(|node| node.id).collect(),
            gateways: BTreeSet::from_iter(hosts).len() as u64,
        }
    }
}

impl Budget {
    /// Takes over a new measurement.
    pub fn measure(&mut self, space: &FetchSpace, writers: &Writers) {
        let mut disks = Vec::from_iter(&space.disks);
        disks.retain(|disk| writers.nodes.contains(&disk.node));
        // A new leader knows nothing until it has probed the disks.
        if disks.is_empty() {
            return;
        }
        self.disks = disks.len() as u64;
        self.gateways = writers.gateways;

        // A disk at its reserve refuses all writes, which then go to other disks.
        disks.retain(|disk| disk.writable_bytes > 0);
        let allowed_by = |disk: &&DiskSpace| {
            let sharing = disks.iter().filter(|other| other.pool == disk.pool).count();
            let of_disk = space.usable_bytes(disk) / sharing as u64;
            of_disk.saturating_mul(disks.len() as u64)
        };
        self.usable = disks.iter().map(allowed_by).min().unwrap_or(0);

        self.finished.rotate_right(1);
        self.finished[0] = 0;
    }

    /// Returns the bytes on the disks for a content of this length. It ignores compression.
    pub fn stored_bytes(&self, rule: Rule, length: u64) -> u64 {
        match rule.form(BodyLength::unchanged(length)) {
            // A disk has at most one copy.
            Form::Copies(copies) => length.saturating_mul(u64::from(copies).min(self.disks.max(1))),
            stripes => stripes.space(length),
        }
    }

    /// Returns the bytes that all gateways together may still write.
    pub fn usable_bytes(&self) -> u64 {
        self.usable
    }

    /// Returns whether a fetch would fit if this gateway ran no other one.
    pub fn may_fit(&self, bytes: u64, is_worker: bool) -> bool {
        bytes <= if is_worker { self.usable } else { self.share() }
    }

    /// Decides about a fetch. After [`Admission::Now`], it counts until [`Self::release`].
    pub fn admit(&mut self, bytes: u64, is_worker: bool) -> Admission {
        if !self.may_fit(bytes, is_worker) {
            return Admission::NoSpace;
        }
        let taken = self.running + self.finished.iter().sum::<u64>();
        if taken > 0 && taken.saturating_add(bytes) > self.share() {
            return Admission::Later;
        }
        self.running += bytes;
        Admission::Now
    }

    /// Records the end of a fetch. A failed one counts too, because it may have left chunks behind.
    pub fn release(&mut self, bytes: u64) {
        self.running -= bytes;
        self.finished[0] += bytes;
    }

    fn share(&self) -> u64 {
        self.usable / self.gateways.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::Admission::{Later, NoSpace, Now};
    use super::*;

    /// Measures disks with these pools and writable bytes. Each of them must keep 100 bytes for
    /// other files.
    fn measure(budget: &mut Budget, disks: &[(u64, u64)]) {
        let mut space = FetchSpace::default();
        for (id, (pool, writable_bytes)) in (1..).zip(disks) {
            space.initial.push((NodeId(id), 200));
            space.disks.push(DiskSpace {
                node: NodeId(id),
                pool: *pool,
                writable_bytes: *writable_bytes,
                used_bytes: 1 << 30,
                own_bytes: 0,
            });
        }
        let writers = Writers {
            nodes: (1..=3).map(NodeId).collect(),
            gateways: 3,
        };
        budget.measure(&space, &writers);
    }

    #[test]
    fn the_fullest_drive_limits_the_store() {
        #[rustfmt::skip]
        let cases = [
            ("equal drives",           vec![(1, 400), (2, 400), (3, 400)],          900),
            ("one fuller drive",       vec![(1, 400), (2, 400), (3, 110)],          30),
            ("one drive at its limit", vec![(1, 400), (2, 400), (3, 100)],          0),
            ("one at its reserve",     vec![(1, 400), (2, 400), (3, 0)],            600),
            ("a shared file system",   vec![(1, 400), (1, 400), (1, 400)],          300),
            ("a drained full disk",    vec![(1, 400), (2, 400), (3, 400), (4, 50)], 900),
        ];
        for (case, disks, usable) in cases {
            let mut budget = Budget::default();
            measure(&mut budget, &disks);
            assert_eq!(budget.usable_bytes(), usable, "{case}");
        }
    }

    #[test]
    fn a_gateway_keeps_to_its_share_until_its_writes_are_measured() {
        let disks = [(1, 400), (2, 400), (3, 400)];
        let mut budget = Budget::default();
        assert_eq!(budget.admit(1, true), NoSpace, "nothing was measured");
        measure(&mut budget, &disks);
        assert_eq!(budget.admit(901, true), NoSpace);
        assert_eq!(budget.admit(301, false), NoSpace);
        assert_eq!(budget.admit(200, false), Now);
        assert_eq!(budget.admit(100, false), Now);
        assert_eq!(budget.admit(1, false), Later);

        budget.release(200);
        budget.release(100);
        for _ in 0..LAGGING_MEASUREMENTS {
            assert_eq!(budget.admit(700, true), Later);
            measure(&mut budget, &disks);
        }
        assert_eq!(budget.admit(700, true), Now);
        assert_eq!(budget.admit(1, true), Later);
    }

    #[test]
    fn small_bodies_take_copies() {
        let rule = Rule {
            long: Form::Stripes("4+2".parse().unwrap()),
            small_bytes: 1 << 20,
        };
        let mut budget = Budget::default();
        measure(&mut budget, &[(1, 400), (2, 400), (3, 400)]);
        assert_eq!(budget.stored_bytes(rule, 1000), 3000);
        assert_eq!(budget.stored_bytes(rule, 4 << 20), 6 << 20);

        measure(&mut budget, &[(1, 400)]);
        assert_eq!(budget.stored_bytes(rule, 1000), 1000);
    }
}
