//! What recoveries and restores need from a running server. The crate `server` implements it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use admin_api::recovery::{RecoveryRequest, RecoveryState};
use anyhow::Result;
use api::moving::Sources;
use async_trait::async_trait;
use bootstrap::seal::Sealer;
use consensus::{Group, Settings, Snapshot};
use futures_util::future::BoxFuture;
use membership::generations::{Lineage, Promise};
use membership::gossip::{Gossip, Responses};
use membership::{LogEnd, Report};

use crate::{Environment, Progress, Survey, SurvivingCoordinator};

/// A running server.
#[async_trait]
pub trait Server: Send + Sync {
    /// Returns what does not change while the process runs.
    fn setup(&self) -> &Setup;

    /// Returns the settings of its coordinator.
    fn coordinator_settings(&self) -> Result<CoordinatorSettings>;

    /// Returns its Raft group, even if its coordinator has not started.
    fn group(&self) -> Option<Group>;

    /// Returns its running coordinator.
    fn survivor(&self) -> Option<SurvivingCoordinator<'_>>;

    /// Returns what it knows about all servers at this moment.
    fn peers(&self) -> Peers;

    /// Returns its gateway's access to the stores from which buckets move in, once it has started.
    fn sources(&self) -> Option<Arc<dyn Sources>>;

    /// Runs `work` in the background, until the process stops.
    fn spawn(&self, name: &'static str, work: BoxFuture<'static, ()>);

    /// Waits until gossip finds no further server.
    async fn discover_servers(&self);

    /// Asks all servers and their disks what they have.
    async fn survey(&self, progress: &dyn Progress) -> Survey;

    /// Returns the KMS keys in `tables` that its master keys cannot decrypt.
    async fn undecryptable_kms_keys(&self, tables: &Snapshot) -> Result<Vec<String>>;

    /// Returns the fingerprint of the form of the cluster secret that has encrypted `tables`, which
    /// can be a passphrase without key stretching. If none has, it returns its current form.
    fn secret_fingerprint(&self, tables: &Snapshot) -> Result<String>;

    /// Lets another server execute a request.
    async fn forward(&self, server: &str, request: RecoveryRequest) -> Result<RecoveryState>;

    /// Returns the free bytes of each file system that has a disk of `server`.
    async fn free_space(&self, server: &str) -> Result<Vec<u64>>;

    /// Returns some bytes of a file from `offset` on, or none at the end of the file.
    async fn read_saved_changes(&self, file: &SavedChanges, offset: u64) -> Result<Vec<u8>>;

    /// Makes the servers give up these saved changes, and waits until their reports show that.
    async fn give_up_saved_changes(&self, files: &[SavedChanges]) -> Result<()>;

    /// Tells its peers, and these further servers with their addresses, to join `generation` or to
    /// stay in it. Returns the names of those that have acted on the call.
    async fn send_choice(&self, others: Vec<(String, Gossip)>, generation: u64)
    -> BTreeSet<String>;

    /// Tells the other servers through gossip which restore may still commit, if any.
    fn announce_restore(&self, job: Option<&str>);

    /// Saves what it needs to find the other servers after a restart.
    fn save_addresses(&self) -> Result<()>;

    /// Asks these servers once for a promise, and returns the last refusal. Only their gossip shows
    /// whether they have stopped, because a call fails while its server restarts.
    async fn ask_for_promises(&self, servers: &[String], promise: &Promise) -> Option<String>;

    /// Saves the cluster secret that the next start needs, and the fingerprint of its form if that
    /// changes. Fails if the server is already restarting.
    fn prepare_restart(&self, secret_fingerprint: Option<&str>) -> Result<()>;

    /// Durably makes `dir` the metadata of the next start. After an error, that may have happened.
    fn commit(&self, dir: &Path) -> Result<()>;

    /// Restarts the server, after its running requests have ended.
    fn restart(&self);
}

/// The settings and resources of a server.
pub struct Setup {
    /// Its name.
    pub name: String,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// Its machine.
    pub environment: Environment,
    /// Decrypts secrets with any of its cluster secrets.
    pub sealer: Sealer,
    /// The addresses in `KVFS_JOIN`.
    pub join: Vec<String>,
    /// The memory that it may use.
    pub memory_bytes: Option<u64>,
    /// The number of copies that a put needs.
    pub write_quorum: usize,
}

/// The settings of a server's coordinator.
pub struct CoordinatorSettings {
    /// Those of its Raft group.
    pub group: Settings,
    /// The interval between full backups on the disks.
    pub backup_every: Duration,
    /// The interval at which the leader increments the regression counter on each disk. The
    /// metadata records the same counters, so the difference between the two values shows how much
    /// older the metadata is than the disks.
    pub regression_counter_every: Duration,
}

/// What a server knows about itself and the others from the last round of gossip.
pub struct Peers {
    /// Its own message.
    pub own: Gossip,
    /// Its generation, and its decisions about other generations.
    pub lineage: Lineage,
    /// The responses of its peers, by their addresses.
    pub responses: Responses,
    /// The reports of itself and of its peers, by their names.
    pub reports: BTreeMap<String, Report>,
    /// The addresses and messages of all responding servers that are not its peers.
    pub strangers: Vec<(String, Gossip)>,
    /// Those strangers that belong to this cluster, such as servers of another generation.
    pub non_peers: Vec<(String, Gossip)>,
    /// The names in its address book.
    pub known_servers: BTreeSet<String>,
    /// Its last promise to a restoring server, which may no longer bind it.
    pub promise: Option<Promise>,
}

/// The file in which a server has saved the changes that a regression has lost.
#[derive(Clone, Debug)]
pub struct SavedChanges {
    /// The name of that server.
    pub server: String,
    /// The last log entry in the file, which also identifies the file.
    pub end: LogEnd,
}

impl Peers {
    /// Returns the id of the cluster to which this server or any of its peers belongs.
    pub(crate) fn cluster_id(&self) -> Option<String> {
        let mut servers = self.responses.values().flatten().chain([&self.own]);
        servers.find_map(|server| server.profile.cluster.clone())
    }

    /// Returns the promise because of which this server may serve nothing.
    pub(crate) fn binding_promise(&self) -> Option<&Promise> {
        let promise = self.promise.as_ref();
        promise.filter(|promise| promise.blocks_serving(self.lineage.generation))
    }

    /// Returns the highest generation that any server has used or promised. The real store counts
    /// too, because the servers of a drill would join a later generation.
    pub(crate) fn latest_generation(&self) -> u64 {
        let others = self.non_peers.iter();
        let others = others.map(|(_, other)| Lineage::of(other).generation);
        let used = self.reports.values().flat_map(|report| {
            [
                report.lineage.as_ref().map(|lineage| lineage.generation),
                report
                    .stopped_for
                    .as_ref()
                    .map(|promise| promise.generation),
                report.log.map(|log| log.index >> 16),
            ]
        });
        others.chain(used.flatten()).max().unwrap_or(0)
    }
}

/// Returns the tables of a server, if a majority confirms that they have every change.
pub(crate) async fn confirmed_tables(server: &dyn Server) -> Option<Snapshot> {
    server.survivor()?.confirmed_tables().await
}

/// Returns the tables of a server without asking the others. `None` until they are open and filled.
pub(crate) fn own_tables(server: &dyn Server) -> Option<Snapshot> {
    let tables = server.group()?.stale_read().ok()?;
    let cluster = meta::query::cluster(&tables).ok()??;
    (cluster.cluster_id != 0).then_some(tables)
}
