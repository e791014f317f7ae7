//! Creates the parts of a server, and gives each one the other parts that it needs.
//!
//! Only the start and the stop see the whole [`State`]. All other code gets single parts, which its
//! signatures and its structs name.

use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result};
use membership::gossip::Gossiper;
use platform::sync::Mutex;
use recovery::running::Jobs;

use crate::admin::AdminApi;
use crate::admin::detach::DiskCommands;
use crate::admin::offsite::Forwarder;
use crate::admin::peer_calls::CallHandler;
use crate::admin::refill::Refiller;
use crate::config::{ClusterConfig, GatewayConfig, MetricsAccess};
use crate::data_dir::DataDir;
use crate::disks::registration::Registration;
use crate::disks::slot_states::SlotStates;
use crate::disks::{DisksAtStart, LocalDisks};
use crate::identity::ServerIdentity;
use crate::peers::calls;
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::peers::voting::Voting;
use crate::process::Process;
use crate::process::environment::Platform;
use crate::process::warnings::Warnings;
use crate::recovery::generation::Generations;
use crate::recovery::host::{self, LocalServer};
use crate::recovery::next_metadata;
use crate::recovery::saved_changes::SavedChangeFiles;
use crate::recovery::unsaved::{self, UnsavedChanges};
use crate::secrets::Secrets;
use crate::secrets::master_keys::KnownMasterKeys;
use crate::secrets::secret_copies::SecretCopies;
use crate::start::admission::sponsor::Sponsor;
use crate::start::preflight::Checked;
use crate::status::Collector;
use crate::status::growth::GrowthForecast;
use crate::status::readiness::Readiness;
use crate::status::report::Reporter;

/// The parts of a running server. A part uses only those that are listed before it.
pub struct State {
    /// The parts that every role has, such as the background loops and the object service.
    pub(super) process: Arc<Process>,
    /// The settings that concern the cluster. `process.config` has all other settings.
    pub(super) settings: Arc<ClusterConfig>,
    /// The settings of the S3 port.
    pub(super) gateway: Arc<GatewayConfig>,
    /// The clock, the file systems and the network. It connects to addresses, without TLS.
    pub(super) machine: Platform,
    /// The same as `machine`, but it connects to servers by their names, with the cluster's TLS.
    pub(super) platform: Platform,

    pub(super) warnings: Arc<Warnings>,
    pub(super) identity: Arc<ServerIdentity>,
    pub(super) network: Arc<Network>,
    pub(super) leader: ToLeader,
    pub(super) local_disks: Arc<LocalDisks>,
    pub(super) known_keys: Arc<KnownMasterKeys>,
    pub(super) secrets: Arc<Secrets>,
    pub(super) saved_files: Arc<SavedChangeFiles>,
    pub(super) generations: Arc<Generations>,
    pub(super) host: Arc<LocalServer>,
    pub(super) recovery: Arc<Jobs>,
    pub(super) reporter: Arc<Reporter>,
    pub(super) collector: Arc<Collector>,
}

/// How a server reaches the other servers, and how it is reached.
pub(super) struct Connections {
    /// Connects to servers by their names, with the cluster's TLS.
    pub platform: Platform,
    pub gossiper: Gossiper,
    /// The address that other servers pass to `--join`.
    pub join_address: String,
    /// The address at which commands on this machine reach the S3 port without TLS.
    pub command_address: String,
}

impl State {
    /// Creates the parts from the results of the preflight checks. It starts no task.
    pub(super) fn new(
        process: &Arc<Process>,
        machine: &Platform,
        settings: &ClusterConfig,
        data_dir: DataDir,
        checked: Checked,
        connections: Connections,
        takes_over_store: bool,
    ) -> Result<Self> {
        let config = &process.config;
        let settings = Arc::new(settings.clone());
        let gateway = Arc::new(config.gateway.clone().context("a server needs a gateway")?);
        let platform = connections.platform.clone();
        let warnings = Arc::new(Warnings {
            settings: Mutex::new([&config.warnings[..], &checked.warnings[..]].concat()),
            ..Warnings::default()
        });
        let mut notes = config.notices.clone();
        notes.extend(next_metadata::notes(&data_dir));

        let (identity, network, local_disks) = base_parts(
            process,
            machine,
            &settings,
            &gateway,
            data_dir,
            checked,
            connections,
        );
        let address_book = network.address_book.clone();
        let leader = ToLeader::new(address_book, platform.clone(), &identity.keys);

        let known_keys = Arc::new(KnownMasterKeys::new(
            process.clone(),
            identity.clone(),
            network.clone(),
        ));
        let saved_files = Arc::new(SavedChangeFiles::new(identity.clone(), leader.clone()));
        let generations = Arc::new(Generations::new(
            process.clone(),
            settings.clone(),
            identity.clone(),
            network.clone(),
            local_disks.clone(),
        ));
        let host = Arc::new(LocalServer {
            setup: host::setup(process, &settings, &platform, &identity),
            process: process.clone(),
            settings: settings.clone(),
            identity: identity.clone(),
            network: network.clone(),
            leader: leader.clone(),
            local_disks: local_disks.clone(),
        });
        let reporter = Arc::new(Reporter {
            process: process.clone(),
            settings: settings.clone(),
            machine: machine.clone(),
            identity: identity.clone(),
            network: network.clone(),
            leader: leader.clone(),
            warnings: warnings.clone(),
            local_disks: local_disks.clone(),
            known_keys: known_keys.clone(),
            saved_files: saved_files.clone(),
            generations: generations.clone(),
            diagnostics: OnceLock::new(),
            notes,
        });
        Ok(Self {
            secrets: Arc::new(Secrets {
                process: process.clone(),
                settings: settings.clone(),
                gateway: gateway.clone(),
                platform: platform.clone(),
                identity: identity.clone(),
                network: network.clone(),
                leader: leader.clone(),
                warnings: warnings.clone(),
                takes_over_store,
            }),
            collector: Arc::new(Collector {
                process: process.clone(),
                settings: settings.clone(),
                network: network.clone(),
                leader: leader.clone(),
                reporter: reporter.clone(),
            }),
            recovery: Arc::new(Jobs::new(host.clone())),
            process: process.clone(),
            machine: machine.clone(),
            settings,
            gateway,
            platform,
            warnings,
            identity,
            network,
            leader,
            local_disks,
            known_keys,
            saved_files,
            generations,
            host,
            reporter,
        })
    }

    /// Marks this server as stopping in its gossip report.
    pub fn note_stop(&self) {
        self.network.gossiper.report.lock().is_stopping = true;
    }

    /// Backs up the last changes of the metadata before a stop.
    pub async fn flush_backups(&self) -> Result<()> {
        unsaved::flush_backups(&self.unsaved()).await
    }

    /// Tells the leader that the disks of this server are down.
    pub async fn announce_stop(&self) {
        calls::announce_stop(&self.process, &self.network, &self.local_disks.nodes).await;
    }

    /// Returns who may read the metrics. If no metrics token is set, readers need the admin token.
    pub(super) fn metrics_access(&self) -> MetricsAccess {
        let mut access = self.process.config.metrics.clone();
        access
            .token
            .get_or_insert_with(|| self.identity.keys.admin.clone());
        access
    }
}

/// The parts that only some loops or routes need. Each call creates a new one.
impl State {
    pub(super) fn disk_commands(&self) -> Arc<DiskCommands> {
        Arc::new(DiskCommands {
            identity: self.identity.clone(),
            network: self.network.clone(),
            leader: self.leader.clone(),
            local_disks: self.local_disks.clone(),
            reporter: self.reporter.clone(),
        })
    }

    pub(super) fn voting(&self) -> Arc<Voting> {
        Arc::new(Voting {
            settings: self.settings.clone(),
            network: self.network.clone(),
            leader: self.leader.clone(),
        })
    }

    pub(super) fn registration(&self) -> Arc<Registration> {
        Arc::new(Registration {
            settings: self.settings.clone(),
            machine: self.machine.clone(),
            identity: self.identity.clone(),
            network: self.network.clone(),
            leader: self.leader.clone(),
            local_disks: self.local_disks.clone(),
        })
    }

    pub(super) fn unsaved(&self) -> Arc<UnsavedChanges> {
        Arc::new(UnsavedChanges {
            process: self.process.clone(),
            settings: self.settings.clone(),
            identity: self.identity.clone(),
            network: self.network.clone(),
            leader: self.leader.clone(),
            local_disks: self.local_disks.clone(),
        })
    }

    pub(super) fn growth(&self) -> Arc<GrowthForecast> {
        Arc::new(GrowthForecast {
            settings: self.settings.clone(),
            machine: self.machine.clone(),
            identity: self.identity.clone(),
            leader: self.leader.clone(),
            warnings: self.warnings.clone(),
            local_disks: self.local_disks.clone(),
        })
    }

    pub(super) fn refiller(&self) -> Arc<Refiller> {
        Arc::new(Refiller {
            process: self.process.clone(),
            machine: self.machine.clone(),
            identity: self.identity.clone(),
            network: self.network.clone(),
            leader: self.leader.clone(),
            local_disks: self.local_disks.clone(),
        })
    }

    pub(super) fn forwarder(&self) -> Arc<Forwarder> {
        Arc::new(Forwarder {
            process: self.process.clone(),
            identity: self.identity.clone(),
            leader: self.leader.clone(),
        })
    }

    pub(super) fn admin_api(&self) -> Arc<AdminApi> {
        Arc::new(AdminApi {
            process: self.process.clone(),
            settings: self.settings.clone(),
            machine: self.machine.clone(),
            identity: self.identity.clone(),
            network: self.network.clone(),
            leader: self.leader.clone(),
            secrets: self.secrets.clone(),
            recovery: self.recovery.clone(),
        })
    }

    pub(super) fn call_handler(&self) -> Arc<CallHandler> {
        Arc::new(CallHandler {
            process: self.process.clone(),
            machine: self.machine.clone(),
            identity: self.identity.clone(),
            network: self.network.clone(),
            leader: self.leader.clone(),
            warnings: self.warnings.clone(),
            local_disks: self.local_disks.clone(),
            saved_files: self.saved_files.clone(),
            generations: self.generations.clone(),
            recovery: self.recovery.clone(),
            reporter: self.reporter.clone(),
            commands: self.disk_commands(),
        })
    }

    pub(super) fn sponsor(&self) -> Arc<Sponsor> {
        Arc::new(Sponsor {
            process: self.process.clone(),
            machine: self.machine.clone(),
            identity: self.identity.clone(),
            network: self.network.clone(),
            leader: self.leader.clone(),
        })
    }

    pub(super) fn secret_copies(&self) -> SecretCopies {
        SecretCopies::new(
            self.machine.clone(),
            self.identity.clone(),
            self.local_disks.clone(),
        )
    }

    pub(super) fn readiness(&self) -> Readiness {
        Readiness::new(
            self.process.clone(),
            self.settings.clone(),
            self.identity.clone(),
            self.network.clone(),
            self.leader.clone(),
            self.local_disks.clone(),
        )
    }
}

/// Creates the three parts that take over the results of the preflight checks.
fn base_parts(
    process: &Process,
    machine: &Platform,
    settings: &Arc<ClusterConfig>,
    gateway: &GatewayConfig,
    data_dir: DataDir,
    checked: Checked,
    connections: Connections,
) -> (Arc<ServerIdentity>, Arc<Network>, Arc<LocalDisks>) {
    let server_file = checked.server_file;
    let locations = server_file.locations(&data_dir);
    let secret = Some(&checked.keys.cluster);
    let nodes = process.add_disks(&connections.platform, locations, secret);
    let slots = SlotStates::new(server_file.used(), &checked.disk_labels, checked.found);

    let identity = Arc::new(ServerIdentity::new(
        settings,
        gateway,
        data_dir,
        server_file,
        checked.keys,
        connections.command_address,
        !checked.disk_labels.is_empty(),
    ));
    let name = identity.name.clone();
    let network = Arc::new(Network::new(
        name,
        connections.join_address,
        connections.gossiper,
    ));
    let at_start = DisksAtStart {
        disk_labels: checked.disk_labels,
        mounts: checked.mounts,
        dedicated_disks: checked.dedicated_disks,
    };
    let local_disks = Arc::new(LocalDisks::new(
        settings.clone(),
        machine.clone(),
        identity.clone(),
        network.clone(),
        nodes,
        slots,
        at_start,
    ));
    (identity, network, local_disks)
}
