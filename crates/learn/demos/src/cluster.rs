//! The interface between scripts and the cluster that they run on.
//!
//! [`crate::Processes`] implements it with real processes on this machine, and tests implement it
//! with a fake. It offers what scripts need, and only what users can do as well: start and signal
//! processes, use the public APIs, and read the files in a node's directory.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use admin_api::AdminError;
use async_trait::async_trait;
use bootstrap::ProcessError;
use client::{Http, HttpAdmin, HttpError, Native, NativeError};
use domain::ChunkId;

use crate::words::Words;

/// A process of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProcessId {
    /// A data node: `dn1`, `dn2`, …
    Node(u8),
    /// A coordinator: `coord1`, `coord2`, …
    Coord(u8),
    /// A gateway: `gateway`, `gateway2`, … In a cluster without separate coordinators, each gateway
    /// runs one.
    Gateway(u8),
}

impl ProcessId {
    /// The first gateway. Requests go there unless a line names another one.
    pub const GATEWAY: ProcessId = ProcessId::Gateway(1);
}

impl fmt::Display for ProcessId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProcessId::Node(number) => write!(f, "dn{number}"),
            ProcessId::Coord(number) => write!(f, "coord{number}"),
            ProcessId::Gateway(1) => f.write_str("gateway"),
            ProcessId::Gateway(number) => write!(f, "gateway{number}"),
        }
    }
}

impl FromStr for ProcessId {
    type Err = DemoError;

    fn from_str(text: &str) -> Result<Self, DemoError> {
        let numbered = |kind: &str, first: u8| {
            let number = text.strip_prefix(kind)?.parse().ok()?;
            (number >= first).then_some(number)
        };

        let node = numbered("dn", 1).map(ProcessId::Node);
        let numbered = node
            .or(numbered("coord", 1).map(ProcessId::Coord))
            .or(numbered("gateway", 2).map(ProcessId::Gateway));

        match (text, numbered) {
            ("gateway", _) => Ok(ProcessId::GATEWAY),
            (_, Some(who)) => Ok(who),
            _ => Err(DemoError::usage(format!(
                "found `{text}`, expected dn1, dn2, …, coord1, coord2, …, gateway, gateway2, …"
            ))),
        }
    }
}

/// A signal to a running process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGKILL: ends it at once.
    Kill,
    /// SIGSTOP: pauses it.
    Stop,
    /// SIGCONT: resumes it.
    Continue,
}

/// The state of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The process runs.
    Running,
    /// The process is paused.
    Stopped,
    /// The process was killed, or ended on its own.
    Dead,
}

/// Numbers of processes of each kind in a new cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    /// Data nodes.
    pub nodes: u8,
    /// Separate coordinators. If 0, each gateway runs one.
    pub coordinators: u8,
    /// Gateways.
    pub gateways: u8,
}

impl Shape {
    /// Returns the processes that store the metadata.
    pub fn hosts(&self) -> Vec<ProcessId> {
        match self.coordinators {
            0 => (1..=self.gateways).map(ProcessId::Gateway).collect(),
            several => (1..=several).map(ProcessId::Coord).collect(),
        }
    }
}

/// The result of a `kvfs` command.
pub struct CommandOutput {
    /// Exit code, or `None` if a signal ended it.
    pub code: Option<i32>,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

/// Settings for gateways and coordinators, by their short names in scripts.
pub type GatewaySettings = BTreeMap<String, String>;

/// Why a line of a demo failed.
#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    /// The line cannot be executed. Correct the script.
    #[error("{0}")]
    Usage(String),
    /// The cluster is not in the expected state.
    #[error("{0}")]
    Deviation(String),
    /// A process did not start or could not be signalled.
    #[error(transparent)]
    Process(#[from] ProcessError),
    /// A system call or file operation failed.
    #[error("{what}: {error}")]
    Io {
        /// The operation, such as `reading the log`.
        what: String,
        /// The error from the system.
        error: std::io::Error,
    },
    /// The gateway did not respond, or rejected the request.
    #[error(transparent)]
    Client(#[from] NativeError),
    /// An unsigned request failed.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// The admin API did not respond, or rejected the request.
    #[error(transparent)]
    Admin(#[from] AdminError),
}

impl DemoError {
    /// Returns the error for a line that cannot be executed.
    pub fn usage(problem: impl Into<String>) -> Self {
        DemoError::Usage(problem.into())
    }

    /// Returns the error for an unexpected state of the cluster.
    pub fn deviation(what: impl Into<String>) -> Self {
        DemoError::Deviation(what.into())
    }

    /// Returns a function that adds `what`, the failed operation, to an I/O error.
    pub fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let what = what.into();
        move |error| DemoError::Io { what, error }
    }
}

impl From<String> for DemoError {
    fn from(problem: String) -> Self {
        DemoError::Usage(problem)
    }
}

/// Which processes a coordinator can reach over the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// The coordinator reaches all processes.
    Whole,
    /// The coordinator reaches all processes except the other coordinators.
    CutFromPeers,
    /// The coordinator reaches no process.
    Unplugged,
}

/// A cluster that a script controls. Dropping it ends all processes that it started.
#[async_trait]
pub trait Cluster: Send {
    /// Creates a cluster with these processes and returns when all of them are ready.
    async fn create(&mut self, shape: Shape, settings: &GatewaySettings) -> Result<(), DemoError>;
    /// Restarts a dead process with its old address and directory, or starts a new data node
    /// without registering it with the coordinators.
    async fn start(&mut self, who: ProcessId) -> Result<(), DemoError> {
        self.spawn(who)?;
        self.until_ready(who).await
    }
    /// Starts a process without waiting until it is ready. A new coordinator becomes ready only
    /// after the caller has added it to the Raft group.
    fn spawn(&mut self, who: ProcessId) -> Result<(), DemoError>;
    /// Waits until a spawned process is ready.
    async fn until_ready(&mut self, who: ProcessId) -> Result<(), DemoError>;
    /// Deletes the contents of a dead process's directory.
    fn wipe(&mut self, who: ProcessId) -> Result<(), DemoError>;
    /// Sends a signal to a running process. After `Kill`, returns when the process has ended.
    async fn signal(&mut self, who: ProcessId, signal: Signal) -> Result<(), DemoError>;
    /// Makes sure that no file changes while the next command reads the directories.
    async fn freeze_files(&mut self) -> Result<(), DemoError> {
        for (who, condition) in self.processes() {
            if condition != Condition::Dead {
                self.signal(who, Signal::Kill).await?;
            }
        }
        Ok(())
    }
    /// Disconnects a coordinator from others, or reconnects it.
    fn link(&mut self, who: ProcessId, link: Link) -> Result<(), DemoError>;
    /// Returns all processes and their states.
    fn processes(&mut self) -> BTreeMap<ProcessId, Condition>;
    /// Returns the address on which a process listens, or listened before it ended.
    fn address(&self, who: ProcessId) -> Result<String, DemoError>;

    /// Returns a client for a gateway. The client signs its URLs with the key whose id is `kid`.
    fn native(&self, gateway: ProcessId, kid: &str) -> Result<Native, DemoError>;
    /// Returns a client for unsigned requests.
    fn http(&self) -> Http;
    /// Returns a client for the admin API of the running coordinators.
    fn admin(&self) -> Result<HttpAdmin, DemoError>;
    /// Returns a client for the admin API of one process.
    fn admin_of(&self, who: ProcessId) -> Result<HttpAdmin, DemoError>;
    /// Returns the processes that store the metadata.
    fn hosts(&self) -> Vec<ProcessId>;
    /// Runs `kvfs` with these arguments, in the directory that contains the processes' directories.
    async fn kvfs(&self, arguments: &[&str]) -> Result<CommandOutput, DemoError>;
    /// Returns the binary for demos of `kvfs server`. `None` if there are no real processes.
    fn binary(&self) -> Option<PathBuf> {
        None
    }
    /// Flips all bits of the byte in the middle of `file`, a path relative to the demo's directory.
    fn spoil(&self, file: &str) -> Result<(), DemoError>;
    /// Returns the names of the files in `dir`, a path relative to the demo's directory.
    fn listing(&self, dir: &str) -> Vec<String>;

    /// Returns the ids of the chunk files in a node's directory.
    fn chunks(&self, node: ProcessId) -> Result<Vec<ChunkId>, DemoError>;
    /// Reads a chunk file.
    fn read_chunk(&self, node: ProcessId, chunk: ChunkId) -> Result<Vec<u8>, DemoError>;
    /// Overwrites a chunk file.
    fn write_chunk(&self, node: ProcessId, chunk: ChunkId, bytes: &[u8]) -> Result<(), DemoError>;
    /// Deletes a chunk file.
    fn remove_chunk(&self, node: ProcessId, chunk: ChunkId) -> Result<(), DemoError>;
    /// Returns the number of unfinished files in a node's directory.
    fn temporary_files(&self, node: ProcessId) -> Result<usize, DemoError>;

    /// Returns the peak memory of a process, in bytes.
    fn peak_bytes(&self, who: ProcessId) -> Result<u64, DemoError>;
    /// Returns the log of a process.
    fn log(&self, who: ProcessId) -> String;
    /// Returns a shell command that does the same as this line of a script, if there is one.
    fn shell(&self, words: &Words) -> Option<String>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_names_round_trip() {
        for name in ["dn1", "dn12", "coord1", "gateway", "gateway2"] {
            assert_eq!(name.parse::<ProcessId>().unwrap().to_string(), name);
        }
        for bad in [
            "dn", "dn0", "dn999", "coord", "coord0", "gateway0", "gateway1", "edge", "",
        ] {
            assert!(bad.parse::<ProcessId>().is_err(), "{bad}");
        }
    }
}
