//! The advice for stripes that do not suit the disks. It suggests a *rewrite*, which stores
//! existing objects again with another redundancy, only if there is enough free space for it.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::status::NodeInfo;
use admin_api::status::warning::{Step, Warning, WarningCode as Code};
use bootstrap::sizes::human;
use domain::capacity::{Layout, device_of};
use domain::registry::NodeState;
use domain::{Scheme, failure_forecast, redundancy};

use super::Advice;
use membership::disk_names;

impl Advice<'_> {
    /// Returns the warnings about objects that survive fewer failures than they should.
    pub(super) fn weak_protection(&self) -> Vec<Warning> {
        let misfits = self
            .schemes
            .iter()
            .filter_map(|scheme| self.misfit(*scheme));
        let mut all: Vec<_> = misfits.chain(self.old_stripes()).collect();
        if all.is_empty() {
            all.extend(self.poor_spread());
        }
        all.extend(self.shared_devices());
        all.extend(self.split_servers());
        all
    }

    /// Returns a sentence to append to a step if the stored stripes are too wide for the disks that
    /// would remain without those that `leaves` selects. It says how to shrink the store, or why
    /// that is impossible. Otherwise returns an empty string.
    pub(super) fn way_to_shrink(&self, leaves: impl Fn(&NodeInfo) -> bool) -> String {
        let stays = |node: &&NodeInfo| !leaves(node) && node.state == NodeState::In;
        let mut disks: Vec<_> = self
            .nodes
            .iter()
            .filter(stays)
            .map(NodeInfo::capacity)
            .collect();
        disks.retain(|disk| disk.writable_bytes.is_some());
        let Some(scheme) = self.stored.filter(|scheme| scheme.shards() > disks.len()) else {
            return String::new();
        };
        // Rewriting all objects is not worth it for a disk that may be back in a few minutes.
        let mut leaving = self.nodes.iter().filter(|node| leaves(node));
        if !self.losses.now().has_all_data || leaving.any(|node| !self.overdue.contains(&node.id)) {
            return String::new();
        }
        // The removal of a single disk converts the objects itself, but that of a server does not.
        let sole_disk = self.nodes.iter().find(|node| leaves(node)).filter(|disk| {
            let server = disk.server();
            let mut others = self.nodes.iter().filter(|node| !leaves(node));
            others.any(|node| node.server() == server)
        });
        let setting = redundancy::narrower(&disks, scheme, self.widest_bytes);
        match (setting, sole_disk) {
            (Ok(_), Some(disk)) => format!(
                ". To shrink the store instead, which can lower its protection, run `kvfs disk \
                 remove {}`, which offers to convert the objects first",
                disk_names::argument(disk)
            ),
            (Ok(setting), None) => format!(
                ". To shrink the store instead, which can lower its protection, first run `kvfs \
                 cluster redundancy {setting}`, `kvfs \
                 bucket rewrite --all --wait` and `kvfs gc --apply`. The status then offers the \
                 removal"
            ),
            (Err(bytes), _) => format!(
                ". The store cannot shrink instead, because the other disks have no room for {} \
                 of objects",
                human(bytes)
            ),
        }
    }

    fn misfit(&self, scheme: Scheme) -> Option<Warning> {
        let staying = self.nodes.iter().filter(|node| node.state == NodeState::In);
        let mut domains = BTreeMap::<&str, usize>::new();
        for node in staying.clone() {
            *domains
                .entry(if node.domain.is_empty() {
                    &node.addr
                } else {
                    &node.domain
                })
                .or_default() += 1;
        }

        let overloaded = failure_forecast::overloaded_domains(scheme, &domains).join(" or ");
        let shards = scheme.shards();
        let parity = scheme.parity().max(1);
        let (problem, remedy) = if staying.count() < shards {
            (
                format!(
                    "erasure coding with {scheme} needs {shards} disks, so its objects are stored \
                     as full copies, which take more space"
                ),
                "add disks".into(),
            )
        } else if domains.len() > 1 && !overloaded.is_empty() {
            (
                format!("with {scheme}, the loss of {overloaded} makes large objects unreadable"),
                format!(
                    "use {} servers or other failure domains with {parity} disks each",
                    shards.div_ceil(parity)
                ),
            )
        } else {
            return None;
        };
        let step = Step::by_hand(remedy + ", or choose another erasure coding scheme");
        Some(Warning::new(Code::SchemeMisfit, scheme, problem).then(step))
    }

    /// Warns of stripes that were written with an earlier erasure code, for which the store now has
    /// too few disks or servers.
    fn old_stripes(&self) -> Option<Warning> {
        let scheme = self
            .stored
            .filter(|scheme| !self.schemes.contains(scheme))?;
        self.misfit(scheme)?;
        let problem = format!(
            "older objects are erasure-coded as {scheme}, for which the store now has too few \
             disks or servers, so one failure can make them unreadable"
        );
        let layout = Layout {
            disks: &self.status.free_space(),
            scheme: self.scheme,
            copies: self.copies as u8,
            quorum: 1,
        };
        let stored_bytes = self.widest_bytes / scheme.data() as u64 * scheme.shards() as u64;
        let step = match layout.lacking_bytes(self.widest_bytes, stored_bytes) {
            0 => Step::run(
                "add servers, or store the objects again with the current redundancy. This \
                 warning then stays until garbage collection has released the old stripes. To \
                 store them again, run",
                "kvfs bucket rewrite --all --wait",
            ),
            bytes => Step::by_hand(format!(
                "add servers or disks. A rewrite has no room for {} of objects",
                human(bytes)
            )),
        };
        Some(Warning::new(Code::SchemeMisfit, scheme, problem).then(step))
    }

    /// Warns of complete chunks and stripes that would not survive the loss of a failure domain,
    /// although new ones would.
    fn poor_spread(&self) -> Option<Warning> {
        if self.poorly_spread == 0 || self.status.space.as_ref()?.domains_may_fail == 0 {
            return None;
        }
        let problem = format!(
            "{} chunks or stripes would not survive the loss of one server, until they have moved",
            self.poorly_spread
        );
        let step =
            Step::by_hand("wait while kvfs moves them, and add a disk to any server that is full");
        Some(Warning::new(Code::PoorSpread, "", problem).then(step))
    }

    /// Warns of servers whose disks are in several failure domains, so that placement may put too
    /// many copies or shards of the same data on one server. A store with a single server gets no
    /// such warning, because it could not survive that server anyway.
    fn split_servers(&self) -> Vec<Warning> {
        let warning = |name: &String| {
            let mut own = self
                .nodes
                .iter()
                .filter(|node| node.server() == Some(name) && !node.domain.is_empty());
            let domain = &own.next()?.domain;
            let other = own.find(|node| node.domain != *domain)?;
            let problem = format!(
                "the disks of {name} are in several failure domains, so its loss can destroy \
                 objects"
            );
            let step = Step::run(
                "give all of its disks the same failure domain, for example with",
                format!(
                    "kvfs disk relabel {} --domain {domain}",
                    disk_names::argument(other)
                ),
            );
            Some(Warning::new(Code::SharedHost, name, problem).then(step))
        };
        match self.losses.servers.len() {
            1 => Vec::new(),
            _ => self.losses.servers.iter().filter_map(warning).collect(),
        }
    }

    /// Warns of a store that has several devices, and would not survive the loss of one of them.
    fn shared_devices(&self) -> Option<Warning> {
        let space = self.status.space.as_ref()?;
        let pools: Vec<_> = self
            .status
            .free_space()
            .iter()
            .filter_map(|disk| disk.pool)
            .collect();
        let devices: BTreeSet<_> = pools.iter().copied().map(device_of).collect();
        if space.disks_may_fail > 0 || !(2..pools.len()).contains(&devices.len()) {
            return None;
        }
        let problem = format!(
            "{} disks are on {} devices, so with {}, the loss of one device can destroy objects",
            pools.len(),
            devices.len(),
            space.redundancy
        );
        let step = Step::by_hand(
            "number the devices, and give each disk its number: `kvfs disk relabel SERVER:PATH \
             --domain device_1`",
        );
        Some(Warning::new(Code::SchemeMisfit, &space.redundancy, problem).then(step))
    }
}
