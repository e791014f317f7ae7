//! Sites lose disks, metadata, buckets or everything, and their operators bring them back.

use std::rc::Rc;

use admin_api::buckets::history::HistoryChange;
use admin_api::recovery::offsite::OperatorRequest;
use sim::cluster::Cluster;
use sim::process_id::ProcessId;
use simio::sim_disk::SimDisk;
use simtest::stopped_host;

use super::Program;
use super::oracle::{Cause, SiteModel};
use super::settings::docs;
use crate::s3::element_text;
use crate::s3::sites::rollbacks::RestorePoint;
use crate::support::{MS, SECOND, leader, pass, until};

const COORDINATOR: ProcessId = ProcessId::Coordinator(0);

/// A restore point. Images of the data disks stand for the chunks that `kvfs backup fill` copies.
#[derive(Clone)]
pub struct Backup {
    metadata: Rc<RestorePoint>,
    disks: Vec<SimDisk>,
    model: SiteModel,
}

/// What the operator knows about the restore point.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Point {
    /// The store was lost, and this is the newest point of its backup.
    Newest,
    /// The operator wants to undo the later changes, so the restore is a rollback.
    Earlier,
}

impl Program {
    pub(super) async fn back_up(&mut self, nth: usize) {
        let site = &self.sites.all[nth];
        let metadata = Rc::new(site.restore_point().await);
        let nodes = 0..site.cluster.options().nodes;
        let backup = Backup {
            metadata,
            disks: Vec::from_iter(nodes.map(|node| site.cluster.node_disk(node).image())),
            model: self.oracle.sites[nth].clone(),
        };
        self.backups.insert(nth, backup);
    }

    /// Replaces one data disk or all of them by empty disks, as `kvfs disk replace --force` does.
    pub(super) async fn lose_disks(&mut self, nth: usize) {
        let cluster = self.sites.all[nth].cluster.clone();
        let count = *self.random.pick(&[1, cluster.options().nodes]);
        self.oracle.journal.note(format!("  {count} disks"));
        let admin = leader(&cluster).await;
        for node in 0..count {
            let who = ProcessId::Node(node);
            cluster.cut(&[who]);
            pass(10 * MS).await;
            cluster.node_disk(node).wipe();
            cluster.boot(who).await.unwrap();
            let is_replaced = async || admin.replace_node(&who.address()).await.is_ok();
            until("the new disk is accepted", is_replaced).await;
        }
        // The gateway learns of the new disks with its next update from the coordinator.
        pass(SECOND).await;
        self.observe(nth, Cause::Maintenance).await;
    }

    /// Recovers the metadata without losing a change. The other sites still notice that it was
    /// restored.
    pub(super) async fn recover(&mut self, nth: usize) {
        let cluster = self.switch_off(nth).await;
        cluster.power().disk(COORDINATOR).restart();
        let recovered = stopped_host::recover_survivor(&cluster, 0, None);
        recovered.await.unwrap();
        self.switch_on(nth, cluster).await;
        self.observe(nth, Cause::Maintenance).await;
    }

    /// Returns a site to its last backup, as `kvfs cluster recover --from` does.
    pub(super) async fn restore(&mut self, nth: usize, point: Point) {
        let Some(backup) = self.backups.get(&nth).cloned() else {
            return;
        };
        let cluster = self.switch_off(nth).await;
        for (node, image) in backup.disks.iter().enumerate() {
            cluster.node_disk(node).restore(image);
        }
        let is_rollback = point == Point::Earlier;
        let restored = backup
            .metadata
            .restored(cluster.clock().wall_ms(), is_rollback);
        cluster.power().disk(COORDINATOR).restore(&restored);
        self.switch_on(nth, cluster).await;
        assert!(
            self.sites.all[nth]
                .order(OperatorRequest::DataRestored)
                .await
        );

        self.paused.retain(|paused| *paused != nth);
        self.paused.push(nth);
        self.oracle.restore(nth, backup.model);
        self.pair_buckets().await;
        self.observe(nth, Cause::Maintenance).await;
    }

    /// Loses a site together with its backup, and installs an empty store in its place.
    pub(super) async fn replace_store(&mut self, nth: usize) {
        self.switch_off(nth).await;
        let seed = self.random.number();
        self.sites.all[nth] = self.sites.new_site(nth, seed, 1).await;
        self.backups.remove(&nth);
        self.paused.retain(|paused| *paused != nth);
        self.oracle.empty(nth);
        self.oracle.sites[nth].awaits_choice = false;
        self.configure(nth).await;
        self.pair_buckets().await;
    }

    /// Deletes the bucket with all its versions, unless one is locked, and creates it again.
    pub(super) async fn recreate_bucket(&mut self, nth: usize) {
        let versions = Vec::from_iter(self.oracle.sites[nth].view.versions.iter().cloned());
        self.remove(nth, versions).await;
        if !self.oracle.sites[nth].view.versions.is_empty() {
            return;
        }

        let site = &self.sites.all[nth];
        let uploads = site.ok("GET /docs?uploads", "").await.body;
        for upload in uploads.split("<Upload>").skip(1) {
            let [key, id] = ["Key", "UploadId"].map(|name| element_text(upload, name).unwrap());
            site.ok(&format!("DELETE /docs/{key}?uploadId={id}"), "")
                .await;
        }
        if self.oracle.sites[nth].settings.history.is_some() {
            let admin = leader(&site.cluster).await;
            let off = HistoryChange::Off;
            admin.history(&docs(), Some(&off)).await.unwrap();
        }
        site.ok("DELETE /docs", "").await;
        self.drop_requests_of(nth);
        self.oracle.empty(nth);

        // A whole site's rule that has not reached the bucket since its pairing would create it.
        if !self.has_whole_sites {
            self.deliver_for(500 * MS).await;
        }
        self.sites.all[nth].ok("PUT /docs", "").await;
        self.configure(nth).await;
        self.pair_buckets().await;
    }

    async fn switch_off(&mut self, nth: usize) -> Cluster {
        let site = &self.sites.all[nth];
        site.replicator.abort();
        site.cluster.power_cut();
        // The last requests of the site reach the queue, and its tasks end.
        pass(50 * MS).await;
        self.drop_requests_of(nth);
        site.cluster.clone()
    }

    async fn switch_on(&mut self, nth: usize, cluster: Cluster) {
        cluster.restart().await.unwrap();
        cluster.objects().unwrap().until_ready(true).await;
        self.sites.all[nth] = self.sites.serve(nth, cluster).await;
        self.sites.all[nth].shorten_day();
    }

    /// Loses the requests that a site has sent. The requests to that site arrive late instead.
    fn drop_requests_of(&self, nth: usize) {
        let mut held = self.sites.links.held.lock();
        held.as_mut().unwrap().retain(|request| request.from != nth);
    }
}
