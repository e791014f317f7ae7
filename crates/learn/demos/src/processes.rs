//! A cluster of real `kvfs` processes on this machine, in a temporary directory.
//!
//! Every process listens on a port of 127.0.0.1 that the system chose, and writes its address to a
//! file once it is ready. Dropping the cluster kills the processes and deletes the directory, also
//! after a failure or Ctrl-C.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

use async_trait::async_trait;
use bootstrap::Launch;
use bootstrap::ports::free_port;
use client::{Http, HttpAdmin, Native, TcpConnector};
use domain::ChunkId;
use platform::Clock;
use tempfile::TempDir;

use crate::cluster::{
    Cluster, CommandOutput, Condition, DemoError, GatewaySettings, Link, ProcessId, Shape, Signal,
};
use crate::environment::{self, ProcessContext};
use crate::net;
use crate::process::Process;
use crate::words::Words;

/// A cluster of real processes.
pub struct Processes {
    // Fields are dropped in this order: the processes must end before their directory is deleted.
    running: BTreeMap<ProcessId, Process>,
    dir: TempDir,
    binary: PathBuf,
    clock: Arc<dyn Clock>,
    shape: Shape,
    settings: GatewaySettings,
    /// Addresses of the coordinators. Each must know those of the others before any of them starts.
    reserved: BTreeMap<ProcessId, String>,
    http: Http,
    /// Whether each coordinator has its own network.
    networks: bool,
    links: BTreeMap<ProcessId, Link>,
}

/// Port of coordinators that have their own network.
const COORD_PORT: u16 = 9000;

impl Processes {
    /// Creates a cluster without any process, which will run `binary`. If `networks` is set,
    /// coordinators get their own networks. That needs the namespace of [`net::outer`] and the
    /// bridge of [`net::create_bridge`].
    pub fn new(binary: PathBuf, clock: Arc<dyn Clock>, networks: bool) -> Result<Self, DemoError> {
        let dir = tempfile::Builder::new().prefix("kvfs-demo-").tempdir();
        let dir = dir.map_err(DemoError::io("making a temporary directory"))?;
        let http = Http::new(Arc::new(TcpConnector), clock.clone(), None);
        let shape = Shape {
            nodes: 0,
            coordinators: 0,
            gateways: 0,
        };

        Ok(Self {
            running: BTreeMap::new(),
            dir,
            binary,
            clock,
            shape,
            settings: GatewaySettings::new(),
            reserved: BTreeMap::new(),
            http,
            networks,
            links: BTreeMap::new(),
        })
    }

    /// Returns a process that was started before.
    pub(crate) fn process(&self, who: ProcessId) -> Result<&Process, DemoError> {
        self.running
            .get(&who)
            .ok_or_else(|| DemoError::usage(format!("{who} was never started")))
    }

    /// Returns the data directory of a process.
    pub(crate) fn home(&self, node: ProcessId) -> PathBuf {
        self.dir.path().join(node.to_string())
    }

    /// Returns the settings from the script.
    pub(crate) fn settings(&self) -> &GatewaySettings {
        &self.settings
    }

    fn launch(&self, who: ProcessId) -> Result<Process, DemoError> {
        // A restarted process keeps its address, because the others know it.
        let ran = self
            .running
            .get(&who)
            .map(|process| process.address().to_string())
            .filter(|address| !address.is_empty());
        let address = ran
            .or_else(|| self.reserved.get(&who).cloned())
            .unwrap_or_else(|| format!("{}:0", self.host()));

        let nodes = self
            .running
            .iter()
            .filter(|(who, _)| matches!(who, ProcessId::Node(_)));
        let context = ProcessContext {
            address,
            home: self.home(who).display().to_string(),
            nodes: nodes
                .map(|(_, process)| process.address().to_string())
                .collect(),
            hosts: self
                .hosts()
                .iter()
                .filter_map(|host| self.reserved.get(host).cloned())
                .collect(),
            settings: &self.settings,
            shape: self.shape,
        };

        let mut variables = environment::variables(who, &context);
        variables.push(("KVFS_LOG".into(), "warn".into()));
        let launch = Launch {
            name: who.to_string(),
            binary: self.binary.clone(),
            wrapper: Vec::new(),
            arguments: vec![environment::role(who).into()],
            variables,
            dir: self.dir.path().into(),
            logs: self.dir.path().into(),
        };
        Process::spawn(who, launch, self.network(who))
    }

    /// Returns the IP address for processes that do not have their own network.
    fn host(&self) -> String {
        if self.networks {
            net::hub()
        } else {
            "127.0.0.1".into()
        }
    }

    /// Returns the number of the process's own network, if it has one.
    fn network(&self, who: ProcessId) -> Option<usize> {
        match who {
            ProcessId::Coord(nth) if self.networks => Some(usize::from(nth)),
            _ => None,
        }
    }

    /// Returns the addresses of the running coordinators.
    fn running_coordinators(&self) -> Vec<String> {
        let running = |who: &ProcessId| self.running.get(who).filter(|process| process.responds());
        self.hosts()
            .iter()
            .filter_map(running)
            .map(|process| process.address().to_string())
            .collect()
    }

    /// Reserves addresses for coordinators, which must know each other before they start.
    fn reserve(&mut self) -> Result<(), DemoError> {
        // A single coordinator within a gateway needs no reserved address, because no other process
        // has to know it in advance.
        let alone = self.shape.coordinators == 0 && self.shape.gateways == 1;
        let hosts = if alone {
            Vec::new()
        } else {
            self.shape.hosts()
        };

        let hosts: Vec<_> = hosts
            .into_iter()
            .filter(|who| self.network(*who).is_none())
            .collect();

        for who in self.shape.hosts() {
            if let Some(nth) = self.network(who) {
                self.reserved
                    .insert(who, format!("{}:{COORD_PORT}", net::address(nth)));
            }
        }

        for who in hosts {
            let port = free_port().map_err(DemoError::io("finding free ports"))?;
            self.reserved.insert(who, format!("127.0.0.1:{port}"));
        }

        Ok(())
    }

    async fn start_all(&mut self, all: Vec<ProcessId>) -> Result<(), DemoError> {
        for who in &all {
            self.spawn(*who)?;
        }
        for who in all {
            self.until_ready(who).await?;
        }
        Ok(())
    }

    fn file(&self, node: ProcessId, chunk: ChunkId) -> PathBuf {
        let hex = chunk.to_hex();
        self.home(node)
            .join("chunks")
            .join(&hex[..2])
            .join(&hex[2..])
    }
}

#[async_trait]
impl Cluster for Processes {
    async fn create(&mut self, shape: Shape, settings: &GatewaySettings) -> Result<(), DemoError> {
        (self.shape, self.settings) = (shape, settings.clone());
        self.start_all((1..=shape.nodes).map(ProcessId::Node).collect())
            .await?;
        self.reserve()?;
        self.start_all((1..=shape.coordinators).map(ProcessId::Coord).collect())
            .await?;
        self.start_all((1..=shape.gateways).map(ProcessId::Gateway).collect())
            .await
    }

    fn spawn(&mut self, who: ProcessId) -> Result<(), DemoError> {
        if self
            .running
            .get_mut(&who)
            .is_some_and(|process| process.condition() != Condition::Dead)
        {
            return Err(DemoError::usage(format!("{who} is already running")));
        }

        let mut process = self.launch(who)?;
        // Coordinators with a reserved address are reachable there before they report it.
        process.set_address(self.reserved.get(&who).cloned().unwrap_or_default());
        self.running.insert(who, process);
        Ok(())
    }

    async fn until_ready(&mut self, who: ProcessId) -> Result<(), DemoError> {
        let process = self.running.get_mut(&who);
        process
            .ok_or_else(|| DemoError::usage(format!("{who} was never started")))?
            .until_ready()
            .await
    }

    fn wipe(&mut self, who: ProcessId) -> Result<(), DemoError> {
        if self
            .running
            .get_mut(&who)
            .is_some_and(|process| process.condition() != Condition::Dead)
        {
            return Err(DemoError::usage(format!(
                "{who} is running: kill it before its disk is emptied"
            )));
        }
        std::fs::remove_dir_all(self.home(who))
            .map_err(DemoError::io(format!("emptying the directory of {who}")))
    }

    async fn signal(&mut self, who: ProcessId, signal: Signal) -> Result<(), DemoError> {
        let process = self.running.get_mut(&who);
        process
            .ok_or_else(|| DemoError::usage(format!("{who} was never started")))?
            .signal(signal)
            .await
    }

    fn link(&mut self, who: ProcessId, link: Link) -> Result<(), DemoError> {
        let Some(own) = self.network(who) else {
            return Err(DemoError::usage(format!(
                "{who} does not have its own network: add `needs: networks` to the header, \
                     and cut only coordinators"
            )));
        };

        let pid = self.process(who)?.id();
        let others: Vec<_> = self
            .hosts()
            .into_iter()
            .filter_map(|host| self.network(host))
            .filter(|nth| *nth != own)
            .collect();

        let before = self.links.insert(who, link).unwrap_or(Link::Whole);
        let problem = || DemoError::io(format!("changing the network of {who}"));

        if (before == Link::CutFromPeers) != (link == Link::CutFromPeers) {
            net::blackhole(pid, &others, link == Link::CutFromPeers).map_err(problem())?;
        }
        if (before == Link::Unplugged) != (link == Link::Unplugged) {
            net::cable(own, link != Link::Unplugged).map_err(problem())?;
        }
        Ok(())
    }

    fn processes(&mut self) -> BTreeMap<ProcessId, Condition> {
        self.running
            .iter_mut()
            .map(|(who, process)| (*who, process.condition()))
            .collect()
    }

    fn address(&self, who: ProcessId) -> Result<String, DemoError> {
        Ok(self.process(who)?.address().to_string())
    }

    fn native(&self, gateway: ProcessId, kid: &str) -> Result<Native, DemoError> {
        let address = self.address(gateway)?;
        let secret = environment::url_secret(kid);
        Ok(Native::new(
            Arc::new(TcpConnector),
            self.clock.clone(),
            address,
            kid,
            secret.as_bytes(),
        ))
    }

    fn http(&self) -> Http {
        self.http.clone()
    }

    fn admin(&self) -> Result<HttpAdmin, DemoError> {
        Ok(HttpAdmin::new(
            self.http.clone(),
            self.running_coordinators(),
            environment::ADMIN_TOKEN,
        ))
    }

    fn admin_of(&self, who: ProcessId) -> Result<HttpAdmin, DemoError> {
        Ok(HttpAdmin::new(
            self.http.clone(),
            vec![self.address(who)?],
            environment::ADMIN_TOKEN,
        ))
    }

    fn hosts(&self) -> Vec<ProcessId> {
        self.shape.hosts()
    }

    async fn kvfs(&self, arguments: &[&str]) -> Result<CommandOutput, DemoError> {
        let mut command = tokio::process::Command::new(&self.binary);
        let command = command
            .args(arguments)
            .current_dir(self.dir.path())
            .env_clear()
            .stdin(Stdio::null());
        let command = command
            .envs(environment::SECRETS.iter().copied())
            .kill_on_drop(true);
        let output = command
            .output()
            .await
            .map_err(DemoError::io("running kvfs"))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ok(CommandOutput {
            code: output.status.code(),
            stdout: text(&output.stdout),
            stderr: text(&output.stderr),
        })
    }

    fn binary(&self) -> Option<PathBuf> {
        Some(self.binary.clone())
    }

    fn spoil(&self, file: &str) -> Result<(), DemoError> {
        let path = self.dir.path().join(file);
        let mut bytes = std::fs::read(&path).map_err(DemoError::io("reading a file to damage"))?;
        let middle = bytes.len() / 2;
        bytes
            .get_mut(middle)
            .into_iter()
            .for_each(|byte| *byte ^= 0xff);
        std::fs::write(&path, bytes).map_err(DemoError::io("damaging a file"))
    }

    fn listing(&self, dir: &str) -> Vec<String> {
        let entries = std::fs::read_dir(self.dir.path().join(dir))
            .into_iter()
            .flatten()
            .flatten();
        let mut names: Vec<_> = entries
            .map(|entry| entry.file_name().to_string_lossy().into_owned())
            .collect();
        names.sort();
        names
    }

    fn chunks(&self, node: ProcessId) -> Result<Vec<ChunkId>, DemoError> {
        let mut found = Vec::new();
        let chunks = self.home(node).join("chunks");
        if !chunks.exists() {
            // The node is not registered yet, so its directory was not formatted.
            return Ok(found);
        }

        let problem = || DemoError::io(format!("listing the chunks of {node}"));
        for bucket in std::fs::read_dir(&chunks).map_err(problem())? {
            let bucket = bucket.map_err(problem())?;
            let prefix = bucket.file_name().to_string_lossy().into_owned();
            for file in std::fs::read_dir(bucket.path()).map_err(problem())? {
                let name = format!(
                    "{prefix}{}",
                    file.map_err(problem())?.file_name().to_string_lossy()
                );
                let id = name.parse().map_err(|_| {
                    DemoError::usage(format!("{node} has an unexpected file `{name}`"))
                })?;
                found.push(id);
            }
        }

        found.sort_unstable();
        Ok(found)
    }

    fn read_chunk(&self, node: ProcessId, chunk: ChunkId) -> Result<Vec<u8>, DemoError> {
        std::fs::read(self.file(node, chunk))
            .map_err(DemoError::io(format!("reading a chunk file of {node}")))
    }

    fn write_chunk(&self, node: ProcessId, chunk: ChunkId, bytes: &[u8]) -> Result<(), DemoError> {
        std::fs::write(self.file(node, chunk), bytes)
            .map_err(DemoError::io(format!("damaging a file of {node}")))
    }

    fn remove_chunk(&self, node: ProcessId, chunk: ChunkId) -> Result<(), DemoError> {
        std::fs::remove_file(self.file(node, chunk))
            .map_err(DemoError::io(format!("deleting a file of {node}")))
    }

    fn temporary_files(&self, node: ProcessId) -> Result<usize, DemoError> {
        let files = std::fs::read_dir(self.home(node).join("tmp"));
        Ok(files
            .map_err(DemoError::io(format!(
                "listing the temporary files of {node}"
            )))?
            .count())
    }

    fn peak_bytes(&self, who: ProcessId) -> Result<u64, DemoError> {
        self.process(who)?.peak_bytes()
    }

    fn log(&self, who: ProcessId) -> String {
        self.process(who).map(Process::logged).unwrap_or_default()
    }

    fn shell(&self, words: &Words) -> Option<String> {
        self.shell_command(words)
    }
}
