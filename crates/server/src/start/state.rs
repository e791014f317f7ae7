//! The state that the background loops and the request handlers of a server share.
//!
//! A *slot* is the number of a disk within its server. Fields that mention "the start" hold what
//! the server found while it was starting.
//!
//! [`State`] has the settings and the parts of the server. Three groups of fields have types of
//! their own: the facts of the start ([`StartFacts`]), the connections to the other servers
//! ([`Network`]), and the current warnings ([`Warnings`]).

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use admin::Local;
use admin_api::endpoints::responses::Mount;
use admin_api::status::warning::Warning;
use anyhow::Result;
use api::Metadata;
use api::rpc::Remote;
use bootstrap::client_file::secret_text;
use bootstrap::client_file::{ClientFile, FIRST_KID};
use platform::workers::blocking;
use tokio::time::Instant;

use membership::admission::Description;
use membership::disks::{Disk, DiskLabels, LocalNode};
use membership::gossip::{Gossiper, Responses};
use membership::secret::fingerprint;
use membership::secret_proof::Verifier;
use membership::{AddressBook, Report, Roster};
use platform::sync::{Mutex, watch};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::config::{ClusterConfig, GatewayConfig, MetricsAccess};
use crate::data_dir::DataDir;
use crate::disks::slot_states::SlotStates;
use crate::identity::keys::Keys;
use crate::identity::server_file::ServerFile;
use crate::peers::leader::ToLeader;
use crate::process::Process;
use crate::process::data_nodes::Disks;
use crate::process::environment::Platform;
use crate::process::ports::UnreadyReason;

/// The state of a running server, shared by its background loops and its request handlers.
pub struct State {
    /// The name of this server, which never changes once the server belongs to a cluster.
    pub name: String,
    /// The settings that concern the cluster. `process.config` has all other settings.
    pub settings: ClusterConfig,
    /// The settings of the S3 port.
    pub gateway: GatewayConfig,
    /// The cluster secret, and the keys that are derived from it.
    pub keys: Keys,
    /// Checks the requests that must prove the cluster secret.
    pub secret_proofs: Verifier,
    /// The facts that the start has found. They never change.
    pub at_start: StartFacts,

    /// The parts that every role has, such as the background loops and the object service.
    pub process: Arc<Process>,
    /// The clock, the file systems and the network. It connects to addresses, without TLS.
    pub machine: Platform,
    /// The same as `machine`, but it connects to servers by their names, with the cluster's TLS.
    pub platform: Platform,
    /// The directory with the metadata, the secrets and `server.toml`.
    pub data_dir: DataDir,
    /// The contents of `server.toml`. Change them only with [`Self::with_server_file`].
    pub server_file: Mutex<ServerFile>,
    /// Held while `server.toml` is written, so that concurrent changes do not undo each other.
    pub changing_server_file: Mutex<()>,
    /// The data nodes of this server, and the connections to those of other servers.
    pub disks: Arc<Disks>,
    /// What is at the path of each disk now.
    pub slots: SlotStates,
    /// Sends requests to the leader, which may be this server's own coordinator.
    pub leader: ToLeader,
    /// The diagnostics that only this server's gateway has. Set when the gateway opens.
    pub local: OnceLock<Arc<Local>>,
    /// The gossip with the other servers.
    pub network: Network,

    /// What a starting server is waiting for, as its health checks report it.
    pub waiting: UnreadyReason,
    /// The problems of this server that the status shows.
    pub warnings: Warnings,
    /// Cancelled when the server must start again.
    pub restart: CancellationToken,
}

/// The facts that a server finds when it starts. They stay the same until its next start, even if
/// a disk fails or is formatted meanwhile. The module `mounts` has the current state of the disks.
pub struct StartFacts {
    /// The moment at which the checks of the start had passed.
    pub time: Instant,
    /// The address that other servers pass to `--join`. `kvfs cluster token` prints it.
    pub join_address: String,
    /// The address at which commands on this machine reach the S3 port without TLS.
    pub command_address: String,
    /// The files that identify each formatted disk, by slot.
    pub disk_labels: BTreeMap<u32, DiskLabels>,
    /// The mount points of the disks. Their conditions ignore whether a disk is formatted, which
    /// `mounts::current` takes into account.
    pub mounts: Vec<Mount>,
    /// The disks that were whole file systems of their own. Empty unless they are MinIO's drives.
    pub dedicated_disks: Vec<PathBuf>,
    /// The backup files in which former coordinators of this server have saved changes that the
    /// cluster lost in a regression.
    pub lost_changes: Vec<PathBuf>,
    /// Whether the server takes over the data of MinIO, and with it the root key.
    pub takes_over_store: bool,
    /// Facts for the status that need no action.
    pub notes: Vec<String>,
}

/// The gossip with the other servers, and what this server has learned from it.
pub struct Network {
    /// The addresses of all servers, and this server's own profile.
    pub address_book: Arc<AddressBook>,
    /// Exchanges gossip messages, and holds the report that this server sends in them.
    pub gossiper: Gossiper,
    /// The responses of the last round of gossip.
    pub responses: watch::Sender<Responses>,
    /// Notified after a change of the membership. For a second, gossip is then faster.
    pub membership_changed: Notify,
    /// The disks that each server has last reported since this server started.
    pub known_mounts: Mutex<BTreeMap<String, Vec<Mount>>>,
    /// The fingerprints of the master keys that each other server has last reported.
    pub known_master_keys: Mutex<BTreeMap<String, Vec<String>>>,
    /// The listed servers that wait for the cluster secret while there is no leader.
    pub newcomers: Mutex<BTreeMap<String, Description>>,
}

/// The current warnings about this server, by their source. Each round of gossip copies them into
/// the server's report, from which the leader builds the status.
#[derive(Default)]
pub struct Warnings {
    /// Problems with the settings, which the start or an extension has found.
    pub settings: Mutex<Vec<String>>,
    /// Why the root key of the settings is not in effect, if so.
    pub root_key: Mutex<Option<&'static str>>,
    /// The warning about a built-in access key that was removed or disabled.
    pub built_in_key: Mutex<Option<Warning>>,
    /// The warnings from the last check of whether this server could restart.
    pub next_start: Mutex<Vec<Warning>>,
    /// Warnings about the SSD space or memory that this server will lack as its disks fill.
    pub growth: Mutex<Vec<Warning>>,
}

impl Network {
    /// Creates the state before the first round of gossip.
    pub fn new(gossiper: Gossiper) -> Self {
        Self {
            address_book: gossiper.address_book.clone(),
            gossiper,
            responses: Default::default(),
            membership_changed: Notify::new(),
            known_mounts: Mutex::default(),
            known_master_keys: Mutex::default(),
            newcomers: Mutex::default(),
        }
    }
}

impl State {
    /// Returns the metadata of the cluster.
    pub fn meta(&self) -> Arc<dyn Metadata> {
        Arc::new(Remote(self.leader.clone()))
    }

    /// Returns who may read the metrics. If no metrics token is set, readers need the admin token.
    pub fn metrics_access(&self) -> MetricsAccess {
        let mut access = self.process.config.metrics.clone();
        access.token.get_or_insert_with(|| self.keys.admin.clone());
        access
    }

    /// Returns the state of this server's data node with this address. Never waits for its disk.
    pub fn local_node(&self, address: &str) -> LocalNode {
        LocalNode {
            disk_header: self.disks.disk_header(address),
            fault: self.disks.fault(address),
        }
    }

    /// Returns the record of a slot in `server.toml`.
    pub fn disk(&self, slot: u32) -> Option<Disk> {
        let server_file = self.server_file.lock();
        server_file
            .disks
            .iter()
            .find(|disk| disk.slot == slot)
            .cloned()
    }

    /// Changes the record of a slot in `server.toml`.
    pub fn change_disk(&self, slot: u32, change: impl FnOnce(&mut Disk)) -> Result<()> {
        self.change_server_file(|server_file| {
            if let Some(disk) = server_file.disks.iter_mut().find(|disk| disk.slot == slot) {
                change(disk);
            }
        })
    }

    /// Changes `server.toml`.
    pub fn change_server_file(&self, change: impl FnOnce(&mut ServerFile)) -> Result<()> {
        self.with_server_file(|server_file| {
            change(server_file);
            server_file.save(&self.data_dir)
        })
    }

    /// Lets `change` modify and save a copy of the contents of `server.toml`, and then makes that
    /// copy current. So readers never wait for the disk.
    pub fn with_server_file(
        &self,
        change: impl FnOnce(&mut ServerFile) -> Result<()>,
    ) -> Result<()> {
        blocking(|| {
            let _turn = self.changing_server_file.lock();
            let mut server_file = self.server_file.lock().clone();
            let saved = change(&mut server_file);
            *self.server_file.lock() = server_file;
            saved
        })
    }

    /// Makes the name, the slots and the secret permanent, once the server has found its cluster.
    /// Until then, the operator can still correct them.
    pub fn persist_identity(&self) -> Result<()> {
        self.with_server_file(|server_file| {
            self.data_dir.create()?;
            self.keys.save(&self.data_dir)?;
            // A server that already has metadata records the secret's fingerprint later, once the
            // secret has proved correct by decrypting the stored keys.
            // So does a server that waits for a restore with a passphrase, because only the restore
            // point shows whether its store stretches that passphrase.
            let is_form_open = self.settings.awaits_restore && self.keys.given.forms.len() > 1;
            if self.network.address_book.own().member.is_none() && !is_form_open {
                server_file
                    .secret_fingerprint
                    .get_or_insert(fingerprint(&self.keys.cluster));
            }
            let has_formatted_disk = !self.at_start.disk_labels.is_empty();
            server_file.save_with_labels(&self.data_dir, has_formatted_disk)
        })
    }

    /// Writes the client file, from which local `kvfs` commands get the address and credentials.
    /// The file gets the admin token even before the keys of the store are known, because a
    /// recovery needs the token.
    pub fn write_client_file(&self, change: impl FnOnce(&mut ClientFile)) -> Result<()> {
        let path = self.data_dir.client_file();
        // A file that cannot be read is replaced.
        let known = self
            .data_dir
            .read(&path)
            .and_then(|text| ClientFile::parse(&text))
            .ok();
        let (kid, secret, access_secret) = match known {
            Some(file) => (file.kid, file.secret, file.access_secret),
            None => (FIRST_KID.into(), secret_text(self.keys.url.expose()), None),
        };
        let mut file = ClientFile {
            endpoint: self.at_start.command_address.clone(),
            admin: None,
            admin_token: Some(self.keys.admin.expose_text()),
            region: self.gateway.s3_service.region.clone(),
            kid,
            secret,
            access_secret,
        };
        change(&mut file);
        self.data_dir.write(&path, file.to_text()?.as_bytes())
    }

    /// Returns the state of the servers according to the last round of gossip.
    pub fn roster(&self) -> Roster {
        self.roster_of(&self.network.responses.get())
    }

    /// Returns the state of the servers according to these gossip responses.
    pub fn roster_of(&self, responses: &Responses) -> Roster {
        let mut roster = Roster::new(
            &self.network.gossiper.message(),
            self.network.address_book.addresses(),
            responses,
        );
        roster
            .addresses
            .insert(self.name.clone(), self.at_start.join_address.clone());
        roster.timed_out = self.network.address_book.timed_out();
        roster.mounts = self.network.known_mounts.lock().clone();
        roster.newcomers = self.network.newcomers.lock().clone();
        roster
    }

    /// Returns the reports of this server and of those in the last round, by their names.
    pub fn reports(&self) -> BTreeMap<String, Report> {
        self.reports_of(&self.network.responses.get())
    }

    /// Returns the reports of this server and of those in these gossip responses.
    pub fn reports_of(&self, responses: &Responses) -> BTreeMap<String, Report> {
        let others = responses
            .values()
            .flatten()
            .filter_map(|gossip| Some((gossip.profile.name.clone(), gossip.report.clone()?)));
        others
            .chain([(
                self.name.clone(),
                self.network.gossiper.report.lock().clone(),
            )])
            .collect()
    }
}
