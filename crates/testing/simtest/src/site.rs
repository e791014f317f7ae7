//! The machines of an operator: their disks, their settings, and the real commands on each of them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use admin_api::status::ClusterStatus;
use admin_api::status::servers::Check;
use clap::{CommandFactory, FromArgMatches, Parser};
use domain::policy::Redundancy;
use objects::encryption::{KeySettings, MasterKeys};
use platform::Disk;
use serde::de::DeserializeOwned;
use server::Peers;
use server::config::{ClusterConfig, Flaw, ListedServer, ServerList};
use sim::agreement::Expected;
use sim::cluster::Cluster;
use sim::mounts::Mounts;
use sim::options::Options;
use sim::process_id::ProcessId::Server;
use simio::sim_disk::SimDisk;

use crate::key_service::Vault;
use crate::server_client::ServerClient;

/// The number of machines, including those that are not in use.
pub const MACHINES: usize = 9;

/// The delay before the chunks of an unreachable disk are repaired. It is shorter than the default
/// of 15 minutes, because simulating the servers' messages for that long would slow the tests.
pub const REPAIR_AFTER: Duration = Duration::from_secs(50);

/// The bytes that puts leave free on each disk.
pub const RESERVE_BYTES: u64 = 4 << 20;

/// Replaces `RESERVE_BYTES` if [`Shape::is_scaled`] is set.
pub const SCALED_RESERVE_BYTES: u64 = 3 << 19;

/// With this seek time, a simulated hard disk needs five seconds to list its 256 directories.
const SEEK_TIME: Duration = Duration::from_millis(20);

/// Time after which a command counts as hanging.
const COMMAND_WITHIN: Duration = Duration::from_secs(400);

/// The hardware with which a store begins.
#[derive(Clone, Copy, Debug, Default)]
pub struct Shape {
    /// The number of disks in each server.
    pub disks: &'static [usize],
    /// Whether the servers are in racks of two. They then join one after the other.
    pub has_racks: bool,
    /// The value of `KVFS_REDUNDANCY`.
    pub scheme: Option<&'static str>,
    /// Whether all objects are encrypted, with a master key from [`Site::vault`].
    pub has_vault: bool,
    /// Whether the disks behave like hard disks with very many files: seeks take time, and a
    /// starting node lists its files in the background.
    pub is_aged: bool,
    /// Whether the store is a scale model of a large one, with disks of a few MiB. The disks then
    /// have a smaller reserve, and `kvfs status` estimates its numbers as it does in a large store.
    pub is_scaled: bool,
    /// Whether the servers are started as from a MinIO command line, which lists all servers and
    /// has no cluster secret.
    pub is_listed: bool,
    /// An injected bug that switches off one of the servers' protections.
    pub flaw: Option<Flaw>,
}

/// A machine that belongs to the cluster.
#[derive(Clone, Debug)]
pub struct Machine {
    /// The mount points of the data disks, which the server gets as arguments.
    pub disks: Vec<PathBuf>,
    /// The failure domain that the server gets as `--domain`.
    pub rack: Option<String>,
}

/// The result of a command.
#[derive(Debug)]
pub struct Output {
    /// The exit code.
    pub code: u8,
    /// Standard output.
    pub text: String,
    /// The error, or nothing.
    pub error: String,
}

/// All machines.
pub struct Site {
    /// The simulation.
    pub cluster: Cluster,
    /// The machines that are in use, by their numbers. Changes apply to their next start.
    pub machines: BTreeMap<usize, Machine>,
    /// A client for each machine.
    pub clients: Vec<ServerClient>,
    /// The key service.
    pub vault: Arc<Vault>,
}

#[derive(Parser)]
struct CommandLine {
    #[command(subcommand)]
    command: cli::Command,
    #[arg(long, global = true)]
    json: bool,
}

impl Shape {
    /// Returns servers with these numbers of disks, and the default settings.
    pub const fn of(disks: &'static [usize]) -> Self {
        Self {
            disks,
            has_racks: false,
            scheme: None,
            has_vault: false,
            is_aged: false,
            is_scaled: false,
            is_listed: false,
            flaw: None,
        }
    }
}

impl Machine {
    /// Returns a machine with the disks `/mnt/d1` and so on.
    pub fn new(disks: usize, rack: Option<String>) -> Self {
        Self {
            disks: (1..=disks)
                .map(|disk| format!("/mnt/d{disk}").into())
                .collect(),
            rack,
        }
    }
}

impl Output {
    /// Returns the JSON value on standard output.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, String> {
        serde_json::from_str(&self.text).map_err(|error| format!("{error}: {self:?}"))
    }
}

impl Site {
    /// Starts the servers of `shape`, and waits until all are ready.
    pub async fn start(seed: u64, shape: Shape) -> Result<Self, String> {
        Self::start_with(seed, shape, |_| {}).await
    }

    /// Does the same, after `change` has changed the settings of the simulation.
    pub async fn start_with(
        seed: u64,
        shape: Shape,
        change: impl FnOnce(&mut Options),
    ) -> Result<Self, String> {
        let mut options = Options::servers(seed, MACHINES);
        options.coord.repair_after = REPAIR_AFTER;
        options.coord.rebalance_after = Duration::from_secs(5);
        if shape.is_scaled {
            options.coord.status_units = 0;
            // Store each chunk in its own file. The short shards of a simulation stand for long
            // ones, which would get their own files too.
            options.segments = false;
        }
        if let Some(scheme) = shape.scheme {
            options.objects.keep = Redundancy::Stripes(scheme.parse().map_err(|_| scheme)?);
        }
        change(&mut options);

        let cluster = Cluster::new(options);
        let clients = (0..MACHINES)
            .map(|nth| ServerClient::new(&cluster, nth))
            .collect();
        let mut site = Self {
            cluster,
            clients,
            machines: BTreeMap::new(),
            vault: Arc::default(),
        };
        for nth in 0..MACHINES {
            site.configure(nth, |config| config.flaw = shape.flaw);
            site.cluster.configure(Server(nth), |config| {
                config.nodes.reserve_bytes = Some(if shape.is_scaled {
                    SCALED_RESERVE_BYTES
                } else {
                    RESERVE_BYTES
                });
                key_settings(config).encrypts_new_buckets = shape.has_vault;
            });
            if shape.is_listed {
                site.configure(nth, |config| {
                    config.refills_drives = true;
                    config.allows_shared_disk = true;
                });
                site.cluster
                    .configure(Server(nth), |config| config.secrets.cluster = None);
            }
            if shape.is_aged {
                site.cluster.power().set_seek_time(Server(nth), SEEK_TIME);
                site.cluster
                    .configure(Server(nth), |config| config.nodes.small_files = 0);
            }
            if shape.has_vault {
                site.use_vault(nth);
            }
        }
        for (nth, disks) in shape.disks.iter().enumerate() {
            let rack = shape.has_racks.then(|| format!("rack{}", nth / 2 + 1));
            site.machines.insert(nth, Machine::new(*disks, rack));
            if shape.has_racks {
                site.switch_on(nth);
                site.clients[nth].until_serving().await?;
            }
        }

        site.switch_all_on();
        for nth in site.machines.keys() {
            site.clients[*nth].until_serving().await?;
        }
        Ok(site)
    }

    /// Starts the server of a machine, with all machines in `--join`.
    pub fn switch_on(&self, nth: usize) {
        self.switch_on_with(nth, &self.machines[&nth], |_| {});
    }

    /// Starts all servers that do not run.
    pub fn switch_all_on(&self) {
        self.machines
            .keys()
            .filter(|nth| !self.runs(**nth))
            .for_each(|nth| self.switch_on(*nth));
    }

    /// Starts a server with the settings of `machine`, after `change` has changed them.
    ///
    /// # Panics
    /// If its disks cannot be mounted.
    pub fn switch_on_with(
        &self,
        nth: usize,
        machine: &Machine,
        change: impl FnOnce(&mut ClusterConfig),
    ) {
        self.cluster.configure(Server(nth), |config| {
            config.disks.clone_from(&machine.disks)
        });
        self.configure(nth, |other| {
            other.join = self
                .machines
                .keys()
                .map(|nth| format!("{}:9002", Server(*nth)))
                .collect();
            other.domain.clone_from(&machine.rack);
            other.name = None;
            other.voters = 3;
            if other.refills_drives && self.machines.len() > 1 {
                other.list = Some(self.server_list(nth));
            } else if other.refills_drives {
                other.join.clear();
            }
            change(other);
        });
        self.cluster
            .spawn(Server(nth))
            .expect("the disks can be mounted");
    }

    /// Returns whether a machine has a process.
    pub fn runs(&self, nth: usize) -> bool {
        self.cluster.handle(Server(nth)).is_some()
    }

    /// Returns whether the server of a machine is the leader.
    pub fn leads(&self, nth: usize) -> bool {
        let group = self
            .cluster
            .handle(Server(nth))
            .and_then(|handle| handle.group());
        group.is_some_and(|group| group.leads_a_majority())
    }

    /// Returns the machines in use that have a process.
    pub fn running(&self) -> Vec<usize> {
        self.machines
            .keys()
            .copied()
            .filter(|nth| self.runs(*nth))
            .collect()
    }

    /// Returns the files of a machine.
    pub fn files(&self, nth: usize) -> &SimDisk {
        self.cluster.power().disk(Server(nth))
    }

    /// Returns the faults of the disks of a machine.
    pub fn mounts(&self, nth: usize) -> &Mounts {
        self.cluster.power().mounts(Server(nth))
    }

    /// Lets the next start of a machine get its master key from Vault.
    pub fn use_vault(&self, nth: usize) {
        self.use_key_file(nth, MasterKeys::default());
        self.cluster.configure(Server(nth), |config| {
            config.secrets.key_service = Some(self.vault.clone());
            config.secrets.start_check = Some(self.vault.clone());
        });
    }

    /// Gives the next start of a machine these master keys, in place of Vault.
    pub fn use_key_file(&self, nth: usize, keys: MasterKeys) {
        self.cluster.configure(Server(nth), |config| {
            config.secrets.key_service = None;
            config.secrets.start_check = None;
            key_settings(config).master_keys = keys;
        });
    }

    /// Stops a server gracefully, and starts it again.
    pub async fn restart(&self, nth: usize) {
        self.cluster.stop(Server(nth)).await;
        self.switch_on(nth);
    }

    /// Cuts a machine off from all others.
    pub fn isolate(&self, nth: usize) {
        for other in (0..MACHINES).filter(|other| *other != nth) {
            self.cluster
                .network()
                .set_cut(Server(nth), Server(other), true);
        }
    }

    /// Starts the machine `copy` with a copy of the disks of `original`, and without a network.
    pub fn start_copy(&self, original: usize, copy: usize, has_data_dir: bool) {
        self.cluster.agreement().expect(Expected::Rollback);
        self.isolate(copy);
        self.files(copy).restore(self.files(original));
        if !has_data_dir {
            self.take_away(copy, sim::configs::SERVER_DIR.as_ref());
        }
        self.switch_on_with(copy, &self.machines[&original], |_| {});
    }

    /// Exchanges a machine for an empty one, which is off.
    pub fn wipe(&self, nth: usize) {
        self.cluster.kill(Server(nth));
        self.mounts(nth).mend();
        self.files(nth).wipe();
    }

    /// Kills a server, and leaves an empty directory at `path`. Returns where the contents are now.
    pub fn take_away(&self, nth: usize, path: &Path) -> PathBuf {
        let away = self.move_aside(nth, path);
        platform::disk::make_dir(self.files(nth), path).expect("the parent exists");
        away
    }

    /// Does the same as [`Self::take_away`], but leaves a stray file on the new disk. The server
    /// then waits for a command, instead of accepting the disk by itself.
    pub fn exchange_for_used_disk(&self, nth: usize, path: &Path) -> PathBuf {
        let away = self.take_away(nth, path);
        platform::disk::replace(self.files(nth), &path.join("notes.txt"), b"")
            .expect("the disk has space");
        away
    }

    /// Undoes [`Self::take_away`].
    pub fn bring_back(&self, nth: usize, away: &Path) {
        let path = away.with_extension("");
        self.move_aside(nth, &path);
        self.rename(nth, away, &path);
    }

    /// Kills a server, and sets all its disks back to an earlier image of its machine.
    pub fn restore(&self, nth: usize, image: &SimDisk) {
        self.cluster.agreement().expect(Expected::Rollback);
        self.cluster.kill(Server(nth));
        self.files(nth).restore(image);
    }

    /// Kills a server, and sets the directory `path` back to an earlier image of its machine.
    pub fn set_back(&self, nth: usize, path: &Path, image: &SimDisk) {
        self.cluster.agreement().expect(Expected::Rollback);
        self.take_away(nth, path);
        copy(image, self.files(nth), path).expect("the disk has enough space");
    }

    /// Moves the data directory of a server from its usual place to `path`, for its next start.
    pub fn move_data_dir(&self, nth: usize, path: &Path) {
        let away = self.move_aside(nth, sim::configs::SERVER_DIR.as_ref());
        self.rename(nth, &away, path);
        self.cluster.configure(Server(nth), |config| {
            config.data_dir = path.into();
            if let Some(coordinator) = &mut config.coordinator {
                coordinator.group.dir = path.join("meta");
            }
        });
    }

    /// Runs a command line on a machine. It begins with `kvfs`, and has no quotes.
    pub async fn run(&self, nth: usize, line: &str) -> Output {
        let failure = |code, error| Output {
            code,
            text: String::new(),
            error,
        };
        let parsed = match parse_command(line) {
            Ok(parsed) => parsed,
            Err(error) => return failure(2, error.to_string()),
        };

        let store = cli::ClientOptions {
            json: parsed.json,
            admin: Some(cli::GivenAdmin(self.clients[nth].admin())),
            ..Default::default()
        };
        let mut out = Vec::new();
        let mut session = cli::Session {
            store: &store,
            output: store.output(),
            out: &mut out,
        };
        let output =
            match tokio::time::timeout(COMMAND_WITHIN, parsed.command.run(&mut session)).await {
                Ok(Ok(())) => failure(0, String::new()),
                Ok(Err(error)) => failure(cli::exit_code(&error), format!("{error:#}")),
                Err(_) => failure(130, "it does not end".into()),
            };
        Output {
            text: String::from_utf8_lossy(&out).into(),
            ..output
        }
    }

    /// Returns the output of `kvfs status` on a machine.
    pub async fn status(&self, nth: usize) -> Result<ClusterStatus, String> {
        self.run(nth, "kvfs status --json").await.json()
    }

    /// Returns the output of `kvfs cluster check` for these machines.
    pub async fn check(&self, nth: usize, without: &[usize]) -> Result<Check, String> {
        let names = without
            .iter()
            .map(|machine| format!(" --without {}", Server(*machine)));
        let line = names.fold("kvfs cluster check --json".to_string(), |line, flag| {
            line + &flag
        });
        let output = self.run(nth, &line).await;
        let check: Check = output.json()?;
        assert_eq!(check.may_stop, output.code == 0, "{output:?}");
        Ok(check)
    }

    /// Returns all machines in use, as the command line of machine `own` lists them.
    fn server_list(&self, own: usize) -> ServerList {
        let servers = self.machines.keys().map(|nth| ListedServer {
            name: Server(*nth).to_string(),
            address: format!("{}:9002", Server(*nth)),
        });
        ServerList {
            servers: servers.collect(),
            own: self.machines.keys().position(|nth| *nth == own),
        }
    }

    fn configure(&self, nth: usize, change: impl FnOnce(&mut ClusterConfig)) {
        self.cluster.configure(Server(nth), |config| {
            if let Peers::Gossip(settings) = &mut config.peers {
                change(settings);
            }
        });
    }

    fn move_aside(&self, nth: usize, path: &Path) -> PathBuf {
        self.cluster.kill(Server(nth));
        if self.files(nth).is_down() {
            self.files(nth).restart();
        }
        let mut places = (0..u32::MAX).map(|place| path.with_extension(place.to_string()));
        let away = places
            .find(|path| !self.files(nth).exists(path))
            .expect("a name is free");
        self.rename(nth, path, &away);
        away
    }

    fn rename(&self, nth: usize, from: &Path, to: &Path) {
        let files = self.files(nth);
        let renamed = files
            .rename(from, to)
            .and_then(|()| files.sync_dir(to.parent().unwrap_or(to)));
        renamed.expect("the directory exists");
    }
}

/// Copies a file or a directory durably. A file with a bad sector is left out.
fn copy(from: &dyn Disk, to: &dyn Disk, path: &Path) -> std::io::Result<()> {
    let Ok(names) = from.list(path) else {
        return match platform::disk::read(from, path) {
            Ok(bytes) => platform::disk::replace(to, path, &bytes),
            Err(_) => Ok(()),
        };
    };
    platform::disk::make_dir(to, path)?;
    names
        .iter()
        .try_for_each(|name| copy(from, to, &path.join(name)))
}

fn parse_command(line: &str) -> Result<CommandLine, clap::Error> {
    thread_local! {
        /// The parser is cached, because tests poll the status, and would otherwise build the
        /// parser of all commands each time.
        static PARSER: RefCell<clap::Command> = RefCell::new(CommandLine::command());
    }
    let matches =
        PARSER.with_borrow_mut(|parser| parser.try_get_matches_from_mut(line.split(' ')))?;
    CommandLine::from_arg_matches(&matches)
}

fn key_settings(config: &mut server::Config) -> &mut KeySettings {
    let keys = config
        .objects
        .as_mut()
        .and_then(|objects| objects.keys.as_mut());
    keys.expect("a server can encrypt")
}
