//! The loops that keep a server in its cluster: greetings, its disks in the registry, and votes.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::Result;
use api::admin::CoordChange;
use api::{Admin, AdminError, Disk as _, NodeAdmin};
use bootstrap::RealDisk;
use client::HttpAdmin;
use coord::Coordinator;
use domain::registry::{MAX_WEIGHT, NodeLabels};
use domain::view::ClusterView;
use parking_lot::Mutex;
use servers::greeting::{self, Answers, Greeter};
use servers::{AddressBook, names, votes};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::layout::{Disk, Layout};
use super::leader::ToLeader;
use crate::data_dir::DataDir;
use crate::settings::node_name;

/// The state that the loops share.
pub struct Membership {
    pub home: DataDir,
    pub layout: Mutex<Layout>,
    pub book: Arc<AddressBook>,
    pub leader: ToLeader,
    /// The failure domain of the settings.
    pub domain: Option<String>,
    pub voters: usize,
}

impl Membership {
    /// Changes `server.toml`.
    pub fn change_layout(&self, change: impl FnOnce(&mut Layout)) -> Result<()> {
        let mut layout = self.layout.lock();
        change(&mut layout);
        layout.save(&self.home)
    }

    /// Greets the other servers every second, and saves their addresses for the next start.
    pub async fn greet(self: Arc<Self>, greeter: Greeter, answers: watch::Sender<Answers>) {
        let mut ticks = tokio::time::interval(greeting::EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            answers.send_replace(greeter.round().await);
            let addresses = self.book.addresses();
            if addresses != self.layout.lock().servers
                && let Err(error) = self.change_layout(|it| it.servers = addresses)
            {
                tracing::warn!("the addresses of the other servers were not saved: {error:#}");
            }
        }
    }

    /// Adds the new disks to the cluster, and gives the nodes of `kvfs up` their addresses.
    pub async fn register(&self) -> Result<()> {
        let (admin, layout) = (self.leader.admin(), self.layout.lock().clone());
        let nodes = admin.status().await?.nodes;
        let is_alone = nodes
            .iter()
            .all(|it| names::server(&it.addr).is_none_or(|it| it == layout.name));
        let domain = self
            .domain
            .clone()
            .or((!is_alone).then(|| layout.name.clone()));
        for disk in layout.disks.iter().filter(|it| it.is_used) {
            let (address, former) = (
                names::of_disk(&layout.name, disk.slot),
                node_name(disk.slot),
            );
            let labels = NodeLabels {
                domain: domain.clone(),
                weight: self.weight(&layout, disk),
                class: None,
            };
            if disk.path.is_none() && disk.is_registered && nodes.iter().any(|it| it.addr == former)
            {
                label(&admin, &former, &labels).await?;
                admin.move_node(&former, &address).await?;
            } else if !disk.is_registered {
                admin.add_node(&address).await?;
                label(&admin, &address, &labels).await?;
                self.change_layout(|all| {
                    all.disks
                        .iter_mut()
                        .for_each(|it| it.is_registered |= it.slot == disk.slot)
                })?;
            }
        }
        self.book.change_own(|it| it.has_cluster = true);
        Ok(())
    }

    /// Returns the size of a disk in GiB. The nodes in the data directory share theirs.
    fn weight(&self, layout: &Layout, disk: &Disk) -> Option<u32> {
        let sharing = layout
            .disks
            .iter()
            .filter(|it| it.path == disk.path)
            .count() as u64;
        let space = RealDisk
            .space(disk.path.as_ref().unwrap_or(&self.home.0))
            .ok()?;
        Some(((space.total >> 30) / sharing).clamp(1, MAX_WEIGHT.into()) as u32)
    }

    /// Makes this server the failure domain of its disks, as soon as there is another one.
    pub async fn label_disks(self: Arc<Self>, views: watch::Receiver<Arc<ClusterView>>) {
        let name = self.book.own().name;
        loop {
            let view = views.borrow().clone();
            let (own, others): (Vec<_>, Vec<_>) = view
                .nodes
                .iter()
                .partition(|it| names::server(&it.addr) == Some(&name));
            for node in own {
                let usual = (node.domain.is_empty() && !others.is_empty()).then(|| name.clone());
                let domain = self
                    .domain
                    .clone()
                    .or(usual)
                    .filter(|it| *it != node.domain);
                let labels = NodeLabels {
                    domain,
                    ..NodeLabels::default()
                };
                if let Err(error) = label(&self.leader.admin(), &node.addr, &labels).await {
                    tracing::debug!(%error, "a failure domain was not set, will retry");
                }
            }
            tokio::time::sleep(greeting::EVERY / 4).await;
        }
    }

    /// Changes the group of coordinators while this server leads it.
    pub async fn move_votes(self: Arc<Self>, mut answers: watch::Receiver<Answers>) {
        while answers.changed().await.is_ok() {
            let Some(coordinator) = self.leader.own_leader() else {
                continue;
            };
            let latest = answers.borrow_and_update().clone();
            match self.change_votes(coordinator, &latest).await {
                Ok(false) => continue,
                Ok(true) => {}
                Err(error) => {
                    tracing::warn!(%error, "the coordinators were not changed, will retry")
                }
            }
            // The round that is under way has begun before the change.
            answers.mark_unchanged();
            answers.changed().await.ok();
        }
    }

    /// Makes the next change. Returns whether there was one.
    async fn change_votes(
        &self,
        coordinator: &Coordinator,
        answers: &Answers,
    ) -> Result<bool, AdminError> {
        let mut servers = self.book.all();
        for other in servers.iter_mut().skip(1) {
            other.is_up = answers
                .get(&other.address)
                .is_some_and(|it| it.as_ref().is_ok_and(|it| it.profile == other.profile));
        }
        let members = coordinator.coordinators().await?;
        if servers.len() == 1 && members.len() == 1 {
            return Ok(false);
        }
        let nodes = coordinator.node_addresses().await?;
        let registered: BTreeSet<_> = nodes.iter().filter_map(|it| names::server(it)).collect();
        let Some(change) = votes::next_change(&members, &servers, &registered, self.voters) else {
            return Ok(false);
        };
        tracing::info!(?change, "changing the coordinators");
        let own = coordinator.group().node();
        let leaves = match change {
            CoordChange::Remove { node } | CoordChange::Replace { old: node, .. } => node == own,
            CoordChange::Add { .. } | CoordChange::Promote { .. } => false,
        };
        if leaves && members.iter().any(|it| it.voter && it.node != own) {
            coordinator.group().hand_over().await;
        } else {
            coordinator.change_coordinators(&change).await?;
        }
        Ok(true)
    }
}

async fn label(admin: &HttpAdmin, address: &str, labels: &NodeLabels) -> Result<(), AdminError> {
    if *labels != NodeLabels::default() {
        admin.label_node(address, labels).await?;
    }
    Ok(())
}
