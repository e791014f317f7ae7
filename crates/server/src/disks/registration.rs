//! The loops that keep the disks of a server in the *registry*, the list of data nodes in the
//! metadata. Their rules are in [`membership::disks::registry`] and [`membership::disks::domains`].

use std::collections::BTreeMap;
use std::sync::Arc;

use admin_api::AdminError;
use admin_api::endpoints::requests::{NodeMove, WhichNode};
use admin_api::endpoints::{ADD_NODE, LABEL_NODE, MOVE_NODE, REMOVE_NODE, STATUS};
use admin_api::status::NodeInfo;
use anyhow::Result;
use client::HttpAdmin;
use domain::Incarnation;
use domain::capacity::device_of;
use domain::member::DiskId;
use domain::registry::NodeLabels;
use domain::view::{ClusterView, NodeView};
use membership::disks::Disk;
use membership::disks::domains::{self, Registered};
use membership::disks::registry::{self, Action};
use membership::gossip;
use membership::secret::fingerprint;
use platform::sync::watch;
use tokio::time::Instant;

use crate::config::ClusterConfig;
use crate::data_dir::{DataDir, node_name};
use crate::disks::{LocalDisks, mounts};
use crate::identity::server_file::ServerFile;
use crate::identity::{ServerIdentity, disk_labels, inspection};
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::process::environment::Platform;

/// Registers the disks of this server, and keeps their entries and their labels up to date.
pub struct Registration {
    pub settings: Arc<ClusterConfig>,
    pub machine: Platform,
    pub identity: Arc<ServerIdentity>,
    pub network: Arc<Network>,
    pub leader: ToLeader,
    pub local_disks: Arc<LocalDisks>,
}

impl Registration {
    /// Adds the new disks to the cluster. If `kvfs up` has created the data directory, also changes
    /// the addresses of its data nodes, so that they become disks of this server.
    pub async fn register(&self) -> Result<()> {
        let (admin, server_file) = (
            self.leader.admin(),
            self.identity.server_file.lock().clone(),
        );
        let nodes = admin.fetch(&STATUS).await?.nodes;
        let mut domains = self.first_domains(&server_file, &nodes).await;
        for disk in server_file.used() {
            let (address, former) = (
                DiskId::new(&server_file.name, disk.slot).address(),
                node_name(disk.slot),
            );
            if disk.is_registered && disk.path.is_some() {
                continue;
            }
            let labels = NodeLabels {
                domain: domains.remove(&disk.slot),
                weight: mounts::weight(&self.machine, &self.identity, &server_file, disk).await,
                class: None,
            };
            if disk.path.is_none()
                && disk.is_registered
                && nodes.iter().any(|node| node.addr == former)
            {
                set_node_labels(&admin, &former, &labels).await?;
                admin
                    .send(&MOVE_NODE, &NodeMove::new(&former, &address))
                    .await?;
            } else if !disk.is_registered {
                let added = admin.send(&ADD_NODE, &WhichNode::new(&address)).await?;
                let is_taken = added.node.incarnation.is_some() || added.node.lost;
                let local = self.local_disks.local_node(&address);
                if registry::sets_labels(local, is_taken) {
                    set_node_labels(&admin, &address, &labels).await?;
                } else {
                    self.local_disks.slots.all[&disk.slot]
                        .facts
                        .lock()
                        .was_taken = true;
                }
                self.identity.change_server_file(|all| {
                    all.disks
                        .iter_mut()
                        .for_each(|known| known.is_registered |= known.slot == disk.slot)
                })?;
            }
        }
        self.network
            .address_book
            .change_own(|profile| profile.has_cluster = true);
        Ok(())
    }

    /// Returns the initial failure domain of each disk, by slot (the disk's number within the
    /// server). A disk that is missing from the map is its own domain. `nodes` are the registered
    /// data nodes.
    async fn first_domains(
        &self,
        server_file: &ServerFile,
        nodes: &[NodeInfo],
    ) -> BTreeMap<u32, String> {
        let server = self.domain_rules(server_file);
        let nodes = Vec::from_iter(nodes.iter().map(|node| Registered {
            address: &node.addr,
            domain: &node.domain,
        }));
        if let Some(domain) = server.shared_domain(&nodes) {
            let slots = server_file.used().map(|disk| disk.slot);
            return slots.map(|slot| (slot, domain.clone())).collect();
        }
        let has_new_disk = server_file.used().any(|disk| !disk.is_registered);
        if !has_new_disk || !server.may_use_devices(&nodes, self.settings.allows_shared_disk) {
            return BTreeMap::new();
        }

        let mut devices = BTreeMap::<u64, Vec<u32>>::new();
        for disk in server_file.used() {
            let path = disk.path.as_ref().unwrap_or(&self.identity.data_dir.path);
            let space = inspection::on_disk(&self.machine, path, |at| at.disk.space(&at.path));
            if let Ok(space) = space.await {
                let slots = devices.entry(device_of(space.device)).or_default();
                slots.push(disk.slot);
            }
        }
        domains::of_devices(&Vec::from_iter(devices.into_values()), &nodes)
    }

    fn domain_rules<'a>(&'a self, server_file: &'a ServerFile) -> domains::Server<'a> {
        domains::Server {
            name: &self.identity.name,
            setting: self.settings.domain.as_deref(),
            disks: &server_file.disks,
        }
    }

    /// Keeps the failure domains of this server's disks up to date, as servers join and leave.
    pub async fn label_disks(self: Arc<Self>, views: watch::Receiver<Arc<ClusterView>>) {
        let server_file = self.identity.server_file.lock().clone();
        let server = self.domain_rules(&server_file);
        let mut alone_since = Instant::now();
        loop {
            let view = views.get();
            let (own, others): (Vec<_>, Vec<_>) = view
                .nodes
                .iter()
                .partition(|node| node.server() == Some(&self.identity.name));
            if !others.is_empty() || own.is_empty() {
                alone_since = Instant::now();
            }
            for node in own {
                let registered = Registered {
                    address: &node.addr,
                    domain: &node.domain,
                };
                let alone_for = others.is_empty().then(|| alone_since.elapsed());
                let domain = server.correction(registered, alone_for);
                let labels = NodeLabels {
                    domain,
                    ..NodeLabels::default()
                };
                if let Err(error) = set_node_labels(&self.leader.admin(), &node.addr, &labels).await
                {
                    tracing::debug!(%error, "a failure domain was not set, will retry");
                }
            }
            tokio::time::sleep(gossip::EVERY / 4).await;
        }
    }

    /// Keeps the registry and the label files on the disks consistent with the disks that this
    /// server was started with.
    pub async fn follow_registry(self: Arc<Self>, mut views: watch::Receiver<Arc<ClusterView>>) {
        let mut labelled_slots = BTreeMap::new();
        let mut disks = self.identity.server_file.lock().used().count();
        loop {
            let view = views.get_and_update();
            // The number of disks changes when a new server registers. That server then waits to
            // become a Raft voter, and the leader adds voters after rounds of gossip, so make those
            // rounds faster.
            if std::mem::replace(&mut disks, view.nodes.len()) != disks
                && self.leader.own_leader().is_some()
            {
                self.network.membership_changed.notify_one();
            }
            if let Err(error) = self.compare_registry(&view, &mut labelled_slots).await {
                tracing::debug!(%error, "the registry was not changed, will retry");
            }
            // Also wake up periodically, because a slow disk can finish opening without a change of
            // the cluster view.
            tokio::time::timeout(gossip::EVERY, views.changed())
                .await
                .ok();
        }
    }

    /// Compares this server's disks with the registry once, and updates the registry and the disk
    /// labels. `labelled_slots` has the slots whose labels are already written: to which disk, and
    /// whether they say that it was removed.
    async fn compare_registry(
        self: &Arc<Self>,
        view: &ClusterView,
        labelled_slots: &mut BTreeMap<u32, (Option<Incarnation>, bool)>,
    ) -> Result<(), AdminError> {
        // Do nothing with outdated metadata. An old copy of the data directory can have an old
        // secret, whose fingerprint must not be written to the disks.
        if view.cluster_id == 0 || view.outdated.is_some() {
            return Ok(());
        }
        let admin = self.leader.admin();
        let server_file = self.identity.server_file.lock().clone();
        for disk in server_file.used() {
            let address = DiskId::new(&self.identity.name, disk.slot).address();
            let node = view.nodes.iter().find(|node| node.addr == address);
            let weigh = async || {
                let labels = NodeLabels {
                    weight: mounts::weight(&self.machine, &self.identity, &server_file, disk).await,
                    ..NodeLabels::default()
                };
                set_node_labels(&admin, &address, &labels).await
            };
            let local = self.local_disks.local_node(&address);
            let incarnation = local.disk_header.map(|header| header.incarnation);
            if local.fault.is_some()
                && let Some(own) = incarnation
                && (node.is_some_and(|node| node.incarnation == incarnation)
                    || disk.incarnation == Some(own.to_string()))
            {
                self.learn_mount_point(disk);
            }
            let labelled = labelled_slots.get(&disk.slot);
            let labelled = labelled.filter(|(labelled, _)| *labelled == incarnation);
            let action = registry::decide(registry::Facts {
                local,
                registered: node,
                generation: view.generation,
                was_removed_at_start: self
                    .local_disks
                    .slots
                    .facts(disk.slot)
                    .is_labelled_as_removed(),
                labelled_as_removed: labelled.map(|(_, is_removed)| *is_removed),
            });
            match action {
                Action::Nothing => {}
                Action::RegisterAgain => {
                    tracing::warn!(
                        address,
                        "registering a disk that is newer than the restored metadata"
                    );
                    admin.send(&ADD_NODE, &WhichNode::new(&address)).await?;
                    weigh().await?;
                }
                Action::Label { is_removed } => {
                    if let Some(node) = node {
                        // A slot that is registered again begins with the default weight.
                        let was_removed = matches!(labelled_slots.get(&disk.slot), Some((_, true)));
                        if was_removed || self.may_be_replacement(disk.slot) {
                            weigh().await?;
                        }
                        self.follow_disk(&server_file, disk, node).await?;
                    }
                    labelled_slots.insert(disk.slot, (incarnation, is_removed));
                    self.write_disk_labels(disk, is_removed).await;
                }
            }
        }

        // Remove the empty data nodes whose disks `kvfs cluster replace` has declared gone. The
        // leader refuses a removal while chunk records still name the node.
        for node in view
            .nodes
            .iter()
            .filter(|node| node.server() == Some(&self.identity.name))
        {
            let slot = node.disk_id().map(|disk| disk.slot);
            let is_used = server_file.used().any(|disk| Some(disk.slot) == slot);
            if registry::is_given_up(node, is_used) {
                let nodes = admin.fetch(&STATUS).await?.nodes;
                if nodes
                    .iter()
                    .any(|other| other.id == node.id && other.copies == 0)
                {
                    admin
                        .query(&REMOVE_NODE, &WhichNode::new(&node.addr))
                        .await?;
                }
            }
        }
        Ok(())
    }

    /// Records the mount point of an accepted disk that was already faulty when the server was
    /// upgraded. Without that record, the server would not accept the next disk by itself.
    fn learn_mount_point(&self, disk: &Disk) {
        if disk.mount_point.is_none()
            && let Some(point) = mounts::own_mount_point(&self.local_disks, disk)
            && let Err(error) = self
                .identity
                .change_disk(disk.slot, |known| known.mount_point = Some(point))
        {
            tracing::debug!("a mount point was not saved, will retry: {error:#}");
        }
    }

    fn may_be_replacement(&self, slot: u32) -> bool {
        let facts = self.local_disks.slots.facts(slot);
        let may_be_taken = facts.was_taken || self.settings.refills_drives;
        self.local_disks.at_start.mounts.iter().any(|mount| {
            mount.slot == slot
                && registry::may_be_replacement(mount, facts.labels.is_some(), may_be_taken)
        })
    }

    /// Records the incarnation (the id generated at formatting), the mount point and the size of a
    /// disk that is up. If the size has changed, so does the disk's placement weight, unless an
    /// operator has set it.
    async fn follow_disk(
        &self,
        server_file: &ServerFile,
        disk: &Disk,
        node: &NodeView,
    ) -> Result<(), AdminError> {
        let measured = mounts::weight(&self.machine, &self.identity, server_file, disk).await;
        let resize = registry::resize(disk.weight, measured, node.weight);
        let labels = NodeLabels {
            weight: resize.register,
            ..NodeLabels::default()
        };
        set_node_labels(&self.leader.admin(), &node.addr, &labels).await?;

        let incarnation = node.incarnation.map(|accepted| accepted.to_string());
        let mount_point = mounts::own_mount_point(&self.local_disks, disk);
        let is_recorded = incarnation == disk.incarnation && mount_point == disk.mount_point;
        if resize.record.is_none() && is_recorded {
            return Ok(());
        }
        let saved = self.identity.change_disk(disk.slot, |known| {
            known.weight = resize.record.or(known.weight);
            known.incarnation = incarnation;
            known.mount_point = mount_point;
        });
        if let Err(error) = saved {
            tracing::warn!(
                slot = disk.slot,
                "the size of a disk was not saved: {error:#}"
            );
        }
        Ok(())
    }

    /// Writes the label files that identify a disk's server and cluster. Data nodes in the data
    /// directory need no such files.
    async fn write_disk_labels(&self, disk: &Disk, is_removed: bool) {
        let label = disk.label(&self.identity.name);
        let secret = fingerprint(&self.identity.keys.cluster);
        let write = move |node: &DataDir| disk_labels::write(node, &label, &secret, is_removed);
        if disk.path.is_some()
            && let Err(error) = mounts::in_node_directory(&self.local_disks, disk.slot, write).await
        {
            tracing::warn!(slot = disk.slot, %error,
                "failed to write the label that identifies a disk; check that the disk is \
                 writable and has free space");
        }
    }
}

/// Changes the failure domain, weight or class of a data node in the registry. Sends no request if
/// `labels` sets none of them.
async fn set_node_labels(
    admin: &HttpAdmin,
    address: &str,
    labels: &NodeLabels,
) -> Result<(), AdminError> {
    if *labels != NodeLabels::default() {
        admin
            .call(&LABEL_NODE, &WhichNode::new(address), labels)
            .await?;
    }
    Ok(())
}
