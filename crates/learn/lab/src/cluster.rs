//! Lets demo scripts control a simulated cluster in place of real processes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::NodeDirectory;
use async_trait::async_trait;
use bootstrap::Secret;
use bootstrap::client_file::FIRST_KID;
use client::{Http, HttpAdmin, Native};
use demos::words::Words;
use demos::{CommandOutput, Condition, DemoError, GatewaySettings, Link, Shape, Signal};
use domain::ChunkId;

use fsck::{FsckError, Nodes, Records, RecordsReader, Report, Verdict};
use platform::sync::Mutex;
use sim::cluster::{BootError, Cluster, home};
use sim::directory::Directory;
use sim::injected_bug::InjectedBug;
use sim::options::Options;
use sim::process_id::ProcessId;
use sim::recorder::CopyState;

use tokio::task::JoinHandle;

use crate::connections::RecordingConnector;
use crate::settings;

/// Number of extra data nodes that a script can start after it has created the cluster.
const SPARE_NODES: usize = 4;

/// The running cluster, shared so that faults can also be injected from outside the script.
pub type Shared = Arc<Mutex<Option<Cluster>>>;

/// A simulated cluster.
pub struct Simulated {
    options: Options,
    plant: Option<InjectedBug>,
    connections: RecordingConnector,

    cluster: Shared,
    shape: Shape,
    /// Processes that were started, also those that have ended.
    known: BTreeSet<demos::ProcessId>,
    starting: BTreeMap<demos::ProcessId, JoinHandle<Result<(), BootError>>>,
    /// Backups of the metadata, by their file names.
    backups: Mutex<BTreeMap<String, Records>>,
}

impl Simulated {
    /// Returns a cluster without processes. The simulated cluster is stored in `cluster` once the
    /// script has created it.
    pub fn new(options: Options, plant: Option<InjectedBug>, cluster: Shared) -> Self {
        Self {
            options,
            plant,
            connections: RecordingConnector(cluster.clone()),
            cluster,
            shape: Shape {
                nodes: 0,
                coordinators: 0,
                gateways: 0,
            },
            known: BTreeSet::new(),
            starting: BTreeMap::new(),
            backups: Mutex::default(),
        }
    }

    fn cluster(&self) -> Result<Cluster, DemoError> {
        let cluster = self.cluster.lock().clone();
        cluster.ok_or_else(|| DemoError::usage("a script must begin with `cluster`"))
    }

    /// Returns the simulated processes behind a process of the script. Without separate
    /// coordinators, a gateway of the script includes a simulated coordinator.
    fn machines(&self, who: demos::ProcessId) -> Vec<ProcessId> {
        let nth = |number: u8| usize::from(number) - 1;
        match who {
            demos::ProcessId::Node(number) => vec![ProcessId::Node(nth(number))],
            demos::ProcessId::Coord(number) => vec![ProcessId::Coordinator(nth(number))],
            demos::ProcessId::Gateway(number) if self.shape.coordinators == 0 => {
                let nth = nth(number);
                vec![ProcessId::Coordinator(nth), ProcessId::Gateway(nth)]
            }
            demos::ProcessId::Gateway(number) => vec![ProcessId::Gateway(nth(number))],
        }
    }

    fn directory(&self, node: demos::ProcessId) -> Result<Box<dyn NodeDirectory>, DemoError> {
        Ok(self.cluster()?.node_directory(self.number(node)?))
    }

    fn number(&self, node: demos::ProcessId) -> Result<usize, DemoError> {
        match node {
            demos::ProcessId::Node(number) => Ok(usize::from(number) - 1),
            other => Err(DemoError::usage(format!("{other} has no chunks"))),
        }
    }

    fn admin_at(&self, hosts: &[demos::ProcessId]) -> HttpAdmin {
        let machines = hosts.iter().flat_map(|host| self.machines(*host));
        let addresses = machines.filter_map(|machine| match machine {
            ProcessId::Coordinator(nth) => Some(Directory::name_of_coordinator(nth)),
            _ => None,
        });
        HttpAdmin::new(demos::Cluster::http(self), addresses.collect(), "")
    }

    /// Compares a backup with the files of these nodes.
    fn fsck(&self, file: &str, nodes: &[&str]) -> Result<CommandOutput, DemoError> {
        let who = nodes.iter().map(|node| node.parse());
        let numbers = who.map(|who| who.and_then(|who| self.number(who)));
        let numbers: Vec<_> = numbers.collect::<Result<_, _>>()?;
        let backups = self.backups.lock();
        let records = backups.get(file);
        let records = records.ok_or_else(|| DemoError::usage(format!("no backup {file}")))?;

        let report = compare(&self.cluster()?, records, numbers).map_err(broken)?;
        let is_complete = report.verdict == Verdict::Complete;
        let text = if is_complete {
            let (files, chunks) = (report.good_files, report.chunks);
            format!("complete: {files} files of {chunks} chunks are good")
        } else {
            report.problems.join("\n")
        };
        Ok(output(i32::from(!is_complete), text))
    }

    fn begin_boot(&mut self, who: demos::ProcessId) -> Result<(), DemoError> {
        let (cluster, machines) = (self.cluster()?, self.machines(who));
        if machines
            .iter()
            .any(|machine| !cluster.power().all().contains(machine))
        {
            return Err(not_here(&format!("start {who}")));
        }
        if self.is_running(who) {
            return Err(DemoError::usage(format!("{who} is already running")));
        }
        self.known.insert(who);
        let boot = tokio::spawn(async move { cluster.boot_all(&machines).await });
        self.starting.insert(who, boot);
        Ok(())
    }

    fn is_running(&self, who: demos::ProcessId) -> bool {
        let Ok(cluster) = self.cluster() else {
            return false;
        };
        let mut machines = self.machines(who).into_iter();
        machines.all(|machine| !cluster.power().process(machine).is_over())
    }
}

fn output(code: i32, stdout: String) -> CommandOutput {
    CommandOutput {
        code: Some(code),
        stdout,
        stderr: String::new(),
    }
}

fn not_here(what: &str) -> DemoError {
    DemoError::usage(format!("the lab cannot {what}: run `kvfs demo` instead"))
}

fn broken(error: impl std::fmt::Display) -> DemoError {
    DemoError::deviation(error.to_string())
}

#[async_trait]
impl demos::Cluster for Simulated {
    async fn create(&mut self, shape: Shape, settings: &GatewaySettings) -> Result<(), DemoError> {
        self.shape = shape;
        let nodes = usize::from(shape.nodes);
        let mut options = self.options.clone();
        options.nodes = nodes + SPARE_NODES;
        options.gateways = shape.gateways.into();
        options.coordinators = shape.hosts().len();
        options.coord.nodes = (0..nodes).map(Directory::name).collect();
        options.url_key = Some(Secret::new(&demos::url_secret(FIRST_KID)).map_err(broken)?);
        options.apis = Some(Default::default());
        settings::apply(settings, &mut options)?;

        let cluster = Cluster::new(options);
        cluster.plant(self.plant);
        cluster.network().set_jitter(2);
        self.cluster.lock().replace(cluster.clone());
        let all = (1..=shape.nodes).map(demos::ProcessId::Node);
        let all = all.chain((1..=shape.coordinators).map(demos::ProcessId::Coord));
        let all = all.chain((1..=shape.gateways).map(demos::ProcessId::Gateway));
        self.known.extend(all);
        let machines = self.known.iter().flat_map(|who| self.machines(*who));
        let machines: Vec<_> = machines.collect();
        cluster.boot_all(&machines).await.map_err(broken)
    }

    async fn start(&mut self, who: demos::ProcessId) -> Result<(), DemoError> {
        self.begin_boot(who)?;
        self.until_ready(who).await
    }

    fn spawn(&mut self, who: demos::ProcessId) -> Result<(), DemoError> {
        self.begin_boot(who)?;
        // The story continues while this process waits to become ready, so show it as running.
        let cluster = self.cluster()?;
        for machine in self.machines(who) {
            cluster.options().recorder.started_process(machine);
        }
        Ok(())
    }

    async fn until_ready(&mut self, who: demos::ProcessId) -> Result<(), DemoError> {
        if let Some(boot) = self.starting.remove(&who) {
            boot.await.map_err(broken)?.map_err(broken)?;
        }
        Ok(())
    }

    fn wipe(&mut self, who: demos::ProcessId) -> Result<(), DemoError> {
        let cluster = self.cluster()?;
        for machine in self.machines(who) {
            cluster.power().disk(machine).wipe();
        }
        if let demos::ProcessId::Node(_) = who {
            let recorder = &cluster.options().recorder;
            recorder.found(self.machines(who)[0], &BTreeSet::new());
        }
        Ok(())
    }

    async fn signal(&mut self, who: demos::ProcessId, signal: Signal) -> Result<(), DemoError> {
        let cluster = self.cluster()?;
        if !self.is_running(who) {
            return Err(DemoError::usage(format!("{who} does not run")));
        }
        for machine in self.machines(who) {
            match signal {
                Signal::Kill => cluster.kill(machine),
                Signal::Stop => cluster.network().set_paused(machine, true),
                Signal::Continue => cluster.network().set_paused(machine, false),
            }
        }
        Ok(())
    }

    /// Leaves all processes running. They share one thread with the command, so no file can change.
    async fn freeze_files(&mut self) -> Result<(), DemoError> {
        Ok(())
    }

    fn link(&mut self, who: demos::ProcessId, link: Link) -> Result<(), DemoError> {
        let cluster = self.cluster()?;
        for own in self.machines(who) {
            for other in cluster.power().all() {
                let is_cut = match link {
                    Link::Whole => false,
                    Link::CutFromPeers => matches!(other, ProcessId::Coordinator(_)),
                    Link::Unplugged => true,
                };
                cluster
                    .network()
                    .set_cut(own, other, is_cut && own != other);
            }
        }
        Ok(())
    }

    fn processes(&mut self) -> BTreeMap<demos::ProcessId, Condition> {
        let cluster = self.cluster().ok();
        let condition = |who: demos::ProcessId| {
            let paused = |machine| {
                cluster
                    .as_ref()
                    .is_some_and(|cluster| cluster.network().is_paused(machine))
            };
            match self.is_running(who) {
                false => Condition::Dead,
                true if self.machines(who).into_iter().any(paused) => Condition::Stopped,
                true => Condition::Running,
            }
        };
        self.known
            .iter()
            .map(|who| (*who, condition(*who)))
            .collect()
    }

    fn address(&self, who: demos::ProcessId) -> Result<String, DemoError> {
        Ok(match who {
            demos::ProcessId::Node(_) => Directory::name(self.number(who)?),
            demos::ProcessId::Coord(number) => {
                Directory::name_of_coordinator(usize::from(number) - 1)
            }
            demos::ProcessId::Gateway(number) => {
                ProcessId::Gateway(usize::from(number) - 1).address()
            }
        })
    }

    fn native(&self, who: demos::ProcessId, kid: &str) -> Result<Native, DemoError> {
        Ok(Native::new(
            Arc::new(self.connections.clone()),
            self.cluster()?.clock().clone(),
            self.address(who)?,
            kid,
            demos::url_secret(kid).as_bytes(),
        ))
    }

    fn http(&self) -> Http {
        let clock = Arc::new(simio::clock::SimClock::new(sim::cluster::BEGIN_MS));
        Http::new(Arc::new(self.connections.clone()), clock, None)
    }

    fn admin(&self) -> Result<HttpAdmin, DemoError> {
        let hosts = self.shape.hosts().into_iter();
        let running: Vec<_> = hosts.filter(|host| self.is_running(*host)).collect();
        Ok(self.admin_at(&running))
    }

    fn admin_of(&self, who: demos::ProcessId) -> Result<HttpAdmin, DemoError> {
        Ok(self.admin_at(&[who]))
    }

    fn hosts(&self) -> Vec<demos::ProcessId> {
        self.shape.hosts()
    }

    async fn kvfs(&self, arguments: &[&str]) -> Result<CommandOutput, DemoError> {
        match arguments {
            ["meta", "backup", "--out", file, ..] => {
                let mut stream = self.admin()?.backup().await?;
                let mut records = RecordsReader::default();
                while let Some(bytes) = stream.next().await? {
                    records.push(&bytes).map_err(broken)?;
                }
                let records = records.finish().map_err(broken)?;
                self.backups.lock().insert(file.to_string(), records);
                Ok(output(0, String::new()))
            }
            ["fsck", "--meta", file, "--node", nodes @ ..] => self.fsck(file, nodes),
            _ => Err(not_here("run this command")),
        }
    }

    fn spoil(&self, _: &str) -> Result<(), DemoError> {
        Err(not_here("damage files of a coordinator"))
    }

    fn listing(&self, _: &str) -> Vec<String> {
        Vec::new()
    }

    fn chunks(&self, node: demos::ProcessId) -> Result<Vec<ChunkId>, DemoError> {
        let chunks = self.cluster()?.chunks_on(self.number(node)?);
        Ok(chunks.into_iter().collect())
    }

    fn read_chunk(&self, node: demos::ProcessId, chunk: ChunkId) -> Result<Vec<u8>, DemoError> {
        let bytes = self.directory(node)?.read(chunk);
        let bytes = bytes.map_err(DemoError::io("reading a chunk"))?;
        bytes.ok_or_else(|| DemoError::usage(format!("{node} does not have {chunk}")))
    }

    fn write_chunk(
        &self,
        node: demos::ProcessId,
        chunk: ChunkId,
        bytes: &[u8],
    ) -> Result<(), DemoError> {
        let written = self.directory(node)?.write(chunk, bytes);
        written.map_err(DemoError::io("damaging a chunk"))?;
        let machine = ProcessId::Node(self.number(node)?);
        let state = if chunk.names(bytes) {
            CopyState::Held
        } else {
            CopyState::Damaged
        };
        self.cluster()?
            .options()
            .recorder
            .copy(machine, chunk, state);
        Ok(())
    }

    fn remove_chunk(&self, node: demos::ProcessId, chunk: ChunkId) -> Result<(), DemoError> {
        let removed = self.directory(node)?.remove(chunk);
        removed.map_err(DemoError::io("deleting a chunk"))?;
        let machine = ProcessId::Node(self.number(node)?);
        let cluster = self.cluster()?;
        cluster
            .options()
            .recorder
            .copy(machine, chunk, CopyState::Gone);
        Ok(())
    }

    fn temporary_files(&self, node: demos::ProcessId) -> Result<usize, DemoError> {
        let (cluster, nth) = (self.cluster()?, self.number(node)?);
        let files = platform::Disk::list(cluster.node_disk(nth), &home(nth).join("tmp"));
        Ok(files.map_or(0, |files| files.len()))
    }

    fn peak_bytes(&self, _: demos::ProcessId) -> Result<u64, DemoError> {
        Err(not_here("measure memory"))
    }

    fn log(&self, _: demos::ProcessId) -> String {
        String::new()
    }

    fn shell(&self, _: &Words) -> Option<String> {
        None
    }
}

/// Compares a backup of the metadata with the files of these nodes.
fn compare(
    cluster: &Cluster,
    records: &Records,
    numbers: impl IntoIterator<Item = usize>,
) -> Result<Report, FsckError> {
    let mut nodes = Nodes::new();
    for nth in numbers {
        let directory = cluster.node_directory(nth);
        nodes.insert(
            records.owner(&*directory, &Directory::name(nth))?,
            directory,
        );
    }
    fsck::check(records, &nodes)
}
