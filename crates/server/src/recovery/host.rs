//! Gives the jobs of the crate `recovery` access to this server, its peers and its files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use ::recovery::server::{CoordinatorSettings, Peers, SavedChanges, Server, Setup};
use ::recovery::{Environment, Progress, Survey, SurvivingCoordinator};
use admin_api::AdminError::Unavailable;
use admin_api::recovery::{RecoveryRequest, RecoveryState};
use anyhow::{Result, ensure};
use api::moving::Sources;
use async_trait::async_trait;
use bootstrap::BackupKey;
use consensus::{Group, Snapshot};
use futures_util::future::{BoxFuture, join_all};
use membership::generations::Promise;
use membership::gossip::{self, Gossip};
use membership::secret::fingerprint;
use membership::secret_form::Evidence;
use tokio::time::timeout;

use crate::config::ClusterConfig;
use crate::disks::LocalDisks;
use crate::identity::{ServerIdentity, inspection};
use crate::peers::calls::{self, Request};
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::process::Process;
use crate::process::environment::Platform;
use crate::recovery::{generation, next_metadata, promise, saved_changes};
use crate::secrets::master_keys;

/// Maximum number of gossip rounds that a recovery spends on discovering servers.
const MAX_GOSSIP_ROUNDS: usize = 10;

/// The parts of a server that a recovery or a restore works with.
pub struct LocalServer {
    pub setup: Setup,
    pub process: Arc<Process>,
    pub settings: Arc<ClusterConfig>,
    pub identity: Arc<ServerIdentity>,
    pub network: Arc<Network>,
    pub leader: ToLeader,
    pub local_disks: Arc<LocalDisks>,
}

/// Returns the settings and resources of this server.
pub fn setup(
    process: &Process,
    settings: &ClusterConfig,
    platform: &Platform,
    identity: &ServerIdentity,
) -> Setup {
    let objects = process.config.objects.as_ref();
    Setup {
        name: identity.name.clone(),
        data_dir: identity.data_dir.path.clone(),
        environment: Environment {
            disk: platform.disk.clone(),
            clock: platform.clock.clone(),
            entropy: platform.entropy.clone(),
        },
        sealer: identity.keys.sealer(),
        join: settings.join.clone(),
        memory_bytes: settings.memory_bytes,
        write_quorum: objects.map_or(2, |objects| objects.write_quorum.into()),
    }
}

#[async_trait]
impl Server for LocalServer {
    fn setup(&self) -> &Setup {
        &self.setup
    }

    fn coordinator_settings(&self) -> Result<CoordinatorSettings> {
        let config = self.process.coordinator_config()?;
        Ok(CoordinatorSettings {
            group: config.group.clone(),
            backup_every: config.loops.node_backups_every,
            regression_counter_every: config.loops.regression_counter_every,
        })
    }

    fn group(&self) -> Option<Group> {
        self.process.group()
    }

    fn survivor(&self) -> Option<SurvivingCoordinator<'_>> {
        let own = self.leader.local_coordinator()?;
        Some(SurvivingCoordinator {
            group: own.group(),
            has_regressed: own.outdated().is_some(),
        })
    }

    fn peers(&self) -> Peers {
        let network = &self.network;
        let promise = self.identity.server_file.lock().generations.promise.clone();
        let responses = network.responses.get();
        Peers {
            own: network.gossiper.message(),
            lineage: network.gossiper.lineage(),
            reports: network.reports_of(&responses),
            responses,
            strangers: network.gossiper.strangers(),
            non_peers: generation::non_peer_servers(network),
            known_servers: network.address_book.addresses().into_keys().collect(),
            promise,
        }
    }

    fn sources(&self) -> Option<Arc<dyn Sources>> {
        self.process.objects.get()?.sources()
    }

    fn spawn(&self, name: &'static str, work: BoxFuture<'static, ()>) {
        self.process.loops.spawn(name, work);
    }

    /// Waits for two equal rounds of gossip. One round is not enough, because the round in progress
    /// began before the operator's request.
    async fn discover_servers(&self) {
        let network = &self.network;
        let mut rounds = network.responses.subscribe();
        let mut previous_names = None;
        for _ in 0..MAX_GOSSIP_ROUNDS {
            // This cannot fail, because `network` owns the sender.
            rounds.changed().await.ok();
            let names: Vec<_> = network.reports().into_keys().collect();
            if previous_names.replace(names.clone()) == Some(names) {
                return;
            }
            // Wait a full interval, because a server that is still unknown here may gossip more
            // slowly than this server.
            tokio::time::sleep(gossip::EVERY - gossip::FAST_EVERY).await;
            rounds.mark_unchanged();
        }
    }

    async fn survey(&self, progress: &dyn Progress) -> Survey {
        progress.set_progress(Survey::STEP, 0, 0);
        self.discover_servers().await;
        let messages = || {
            let responses = self.network.responses.get().into_values().flatten();
            Vec::from_iter(responses.chain([self.network.gossiper.message()]))
        };
        let mut survey = Survey::take(
            messages,
            |address| self.local_disks.nodes.client_for_address(address),
            self.identity.keys.all().map(BackupKey::derive).collect(),
            |detail| progress.set_detail(detail),
        )
        .await;
        if !self.settings.allows_shared_disk {
            survey.mark_unmounted_disks();
        }
        survey
    }

    async fn undecryptable_kms_keys(&self, tables: &Snapshot) -> Result<Vec<String>> {
        master_keys::missing_in(&self.process, tables).await
    }

    fn secret_fingerprint(&self, tables: &Snapshot) -> Result<String> {
        let url_keys = meta::query::url_keys(tables)?.into_iter();
        let evidence = Evidence::Keys(url_keys.map(|(_, row)| row.secret).collect());
        let keys = &self.identity.keys;
        let form = keys.given.forms.iter().find(|form| evidence.accepts(form));
        Ok(fingerprint(form.unwrap_or(&keys.cluster)))
    }

    async fn forward(&self, server: &str, request: RecoveryRequest) -> Result<RecoveryState> {
        calls::send(&self.network, server, Request::Recover(request)).await
    }

    async fn free_space(&self, server: &str) -> Result<Vec<u64>> {
        calls::send(&self.network, server, Request::FreeSpace).await
    }

    async fn read_saved_changes(&self, file: &SavedChanges, offset: u64) -> Result<Vec<u8>> {
        saved_changes::fetch_part(&self.network, file, offset).await
    }

    async fn give_up_saved_changes(&self, files: &[SavedChanges]) -> Result<()> {
        saved_changes::give_up(&self.network, files).await
    }

    async fn send_choice(
        &self,
        others: Vec<(String, Gossip)>,
        generation: u64,
    ) -> BTreeSet<String> {
        generation::send_choice(&self.network, others, generation).await
    }

    fn announce_restore(&self, job: Option<&str>) {
        self.network.gossiper.report.lock().switching = job.map(String::from);
    }

    fn save_addresses(&self) -> Result<()> {
        promise::save_cluster_addresses(&self.identity, &self.network)
    }

    async fn ask_for_promises(&self, servers: &[String], promise: &Promise) -> Option<String> {
        let mut requests = Vec::new();
        for name in servers {
            let call = calls::send::<()>(&self.network, name, Request::Promise(promise.clone()));
            requests.push(timeout(calls::SHORT_TIMEOUT, call));
        }
        let responses = join_all(requests).await.into_iter().flatten();
        self.network.membership_changed.notify_one();
        let refusal = responses.filter_map(Result::err).next_back();
        refusal.map(|error| format!("{error:#}"))
    }

    fn prepare_restart(&self, secret_fingerprint: Option<&str>) -> Result<()> {
        ensure!(
            !self.process.restart.is_cancelled(),
            Unavailable("this server is restarting".into())
        );
        self.identity.persist(&self.network.address_book)?;
        let Some(form) = secret_fingerprint else {
            return Ok(());
        };
        self.identity
            .change_server_file(|server_file| server_file.secret_fingerprint = Some(form.into()))
    }

    fn commit(&self, dir: &Path) -> Result<()> {
        next_metadata::prepare(&self.identity.data_dir, Some(dir))
    }

    fn restart(&self) {
        self.process.restart.cancel();
    }
}

/// Returns the free bytes of each file system with a disk of this server. It also works while the
/// disks are not open.
pub async fn free_space(machine: &Platform, identity: &ServerIdentity) -> Vec<u64> {
    let server_file = identity.server_file.lock().clone();
    let mut file_systems = BTreeMap::new();
    for disk in server_file.used() {
        let path = disk.path.as_ref().unwrap_or(&identity.data_dir.path);
        // The directory of a new disk may not exist yet. A disk that fails offers no space.
        let space = inspection::on_disk(machine, path, |at| {
            let existing = at.path.ancestors().find(|path| at.disk.exists(path));
            at.disk.space(existing.unwrap_or(Path::new(".")))
        });
        if let Ok(space) = space.await {
            file_systems.insert(space.device, space.free);
        }
    }
    file_systems.into_values().collect()
}
