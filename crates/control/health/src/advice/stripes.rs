//! The advice for stripes that do not suit the disks. It suggests a *rewrite*, which stores
//! existing objects again with another redundancy, only if there is enough free space for it.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::status::NodeInfo;
use bootstrap::sizes::human;
use domain::capacity::{Layout, device_of};
use domain::registry::NodeState;
use domain::{Scheme, failure_forecast, redundancy};

use membership::disk_names;

use super::Advice;
use crate::problem::{Misfit, Problem};
use crate::remedy::Remedy;

impl Advice<'_> {
    /// Returns the problems of objects that survive fewer failures than they should.
    pub(super) fn weak_protection(&self) -> Vec<Problem> {
        let misfits = self
            .redundancy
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
        let Some(scheme) = self
            .redundancy
            .stored
            .filter(|scheme| scheme.shards() > disks.len())
        else {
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
        let setting = redundancy::narrower(&disks, scheme, self.redundancy.widest_bytes);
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

    fn misfit(&self, scheme: Scheme) -> Option<Problem> {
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

        let overloaded = failure_forecast::overloaded_domains(scheme, &domains);
        let misfit = if staying.count() < scheme.shards() {
            Misfit::TooFewDisks
        } else if domains.len() > 1 && !overloaded.is_empty() {
            Misfit::OverloadedDomains(overloaded.into_iter().map(String::from).collect())
        } else {
            return None;
        };
        Some(Problem::SchemeMisfit { scheme, misfit })
    }

    /// Warns of stripes that were written with an earlier erasure code, for which the store now has
    /// too few disks or servers.
    fn old_stripes(&self) -> Option<Problem> {
        let scheme = self
            .redundancy
            .stored
            .filter(|scheme| !self.redundancy.schemes.contains(scheme))?;
        self.misfit(scheme)?;
        let layout = Layout {
            disks: &self.status.free_space(),
            scheme: self.redundancy.scheme,
            copies: self.redundancy.copies as u8,
            quorum: 1,
        };
        let stored_bytes =
            self.redundancy.widest_bytes / scheme.data() as u64 * scheme.shards() as u64;
        Some(Problem::OldStripesMisfit {
            scheme,
            lacking_bytes: layout.lacking_bytes(self.redundancy.widest_bytes, stored_bytes),
        })
    }

    /// Warns of complete chunks and stripes that would not survive the loss of a failure domain,
    /// although new ones would.
    fn poor_spread(&self) -> Option<Problem> {
        if self.redundancy.poorly_spread == 0 || self.status.space.as_ref()?.domains_may_fail == 0 {
            return None;
        }
        Some(Problem::PoorSpread(self.redundancy.poorly_spread))
    }

    /// Warns of servers whose disks are in several failure domains, so that placement may put too
    /// many copies or shards of the same data on one server. A store with a single server gets no
    /// such warning, because it could not survive that server anyway.
    fn split_servers(&self) -> Vec<Problem> {
        let problem = |name: &String| {
            let mut own = self
                .nodes
                .iter()
                .filter(|node| node.server() == Some(name) && !node.domain.is_empty());
            let domain = &own.next()?.domain;
            let other = own.find(|node| node.domain != *domain)?;
            Some(Problem::ServerInSeveralDomains {
                server: name.clone(),
                relabel: Remedy::RelabelDisk {
                    disk: disk_names::argument(other),
                    domain: domain.clone(),
                },
            })
        };
        match self.losses.servers.len() {
            1 => Vec::new(),
            _ => self.losses.servers.iter().filter_map(problem).collect(),
        }
    }

    /// Warns of a store that has several devices, and would not survive the loss of one of them.
    fn shared_devices(&self) -> Option<Problem> {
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
        Some(Problem::SharedDevices {
            disks: pools.len(),
            devices: devices.len(),
            redundancy: space.redundancy.clone(),
        })
    }
}
