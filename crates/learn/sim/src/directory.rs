//! Registry of the running processes, in which the sender of each message looks up its destination.
//!
//! Depending on [`Wiring`], the result is the component itself, or a client that accesses it
//! through the production HTTP code over a `tokio::io::duplex`.

use std::collections::{BTreeMap, BTreeSet};

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use api::reads::Read;
use api::rpc::MetaRequest;
use api::{ChunkStore, Metadata};
use bootstrap::Secret;
use client::{Connector, Http, HttpChunkStore, http_metadata};
use consensus::{Formation, Group};
use coord::Coordinator;
use domain::NodeId;
use domain::change::Renewal;
use platform::Clock;

use platform::sync::Mutex;
use server::Handle;

use crate::injected_bug::InjectedBug;
use crate::options::{Options, Wiring};
use crate::power::Process;
use crate::process_id::ProcessId;

/// The running processes.
pub struct Directory {
    wiring: Wiring,
    plant: Mutex<Option<InjectedBug>>,
    nodes: usize,
    coordinators: usize,
    running: Mutex<BTreeMap<ProcessId, (Handle, Arc<Process>)>>,
    /// The coordinator that responded last.
    leader: AtomicUsize,
    pub(crate) reads_about_moves: AtomicUsize,

    /// The names of the data nodes, by the ids under which the metadata has registered them.
    pub(crate) registry: Mutex<BTreeMap<NodeId, String>>,
    /// Two HTTP clients, one for coordinators and one for all other senders, so that these do not
    /// share connections.
    clients: Vec<Http>,
    endless: Arc<Process>,
}

impl Directory {
    /// Returns an empty registry for a cluster of the size in `options`.
    pub fn new(
        options: &Options,
        connector: Arc<dyn Connector>,
        clock: Arc<dyn Clock>,
        secret: &Secret,
    ) -> Arc<Self> {
        let client = |_| Http::new(connector.clone(), clock.clone(), Some(secret.share()));
        Arc::new(Self {
            wiring: options.wiring,
            plant: Mutex::default(),
            nodes: options.nodes,
            coordinators: options.coordinators,
            running: Mutex::default(),
            leader: AtomicUsize::new(0),
            reads_about_moves: AtomicUsize::new(0),
            registry: Mutex::default(),
            clients: (0..2).map(client).collect(),
            endless: Process::new(false),
        })
    }

    pub(crate) fn enter(&self, who: ProcessId, handle: Handle, process: Arc<Process>) {
        self.running.lock().insert(who, (handle, process));
    }

    pub(crate) fn remove(&self, who: ProcessId) {
        self.running.lock().remove(&who);
    }

    pub(crate) fn handle(&self, who: ProcessId) -> Option<Handle> {
        Some(self.find(who)?.0)
    }

    /// Returns the part of a running coordinator that forms the Raft group, and its process.
    pub(crate) fn formation(&self, nth: usize) -> Option<(Formation, Arc<Process>)> {
        let (handle, process) = self.find(ProcessId::Coordinator(nth))?;
        (!process.is_over()).then_some((handle.formation()?, process))
    }

    /// Returns each running coordinator's handle to the Raft group.
    pub(crate) fn groups(&self) -> Vec<(ProcessId, Group)> {
        let running = self.running.lock();
        let alive = running
            .iter()
            .filter(|(_, (_, process))| !process.is_over());
        alive
            .filter_map(|(who, (handle, _))| Some((*who, handle.group()?)))
            .collect()
    }

    /// Returns a coordinator for direct calls.
    pub(crate) fn coordinator_itself(&self, nth: usize) -> Option<Coordinator> {
        self.handle(ProcessId::Coordinator(nth))?.coordinator()
    }

    /// Returns the name of node `nth`, which is also its address.
    pub fn name(nth: usize) -> String {
        ProcessId::Node(nth).address()
    }

    /// Returns the number of the node with this name.
    pub fn number_of(&self, name: &str) -> Option<usize> {
        (0..self.nodes).find(|nth| Self::name(*nth) == name)
    }

    /// Returns the name of a coordinator, which is also its address.
    pub fn name_of_coordinator(nth: usize) -> String {
        ProcessId::Coordinator(nth).address()
    }

    /// Returns the number of the coordinator with this name.
    pub fn number_of_coordinator(&self, name: &str) -> Option<usize> {
        (0..self.coordinators).find(|nth| Self::name_of_coordinator(*nth) == name)
    }

    /// Returns the coordinator that responded last.
    pub(crate) fn likely_leader(&self) -> usize {
        self.leader.load(Ordering::Relaxed)
    }

    /// Records that coordinator `nth` leads, so that further requests go there first.
    pub(crate) fn leads(&self, nth: usize) {
        self.leader.store(nth, Ordering::Relaxed);
    }

    /// Returns a coordinator that is not in `asked`.
    pub(crate) fn coordinator_except(&self, asked: &BTreeSet<usize>) -> Option<usize> {
        (0..self.coordinators).find(|nth| !asked.contains(nth))
    }

    /// Returns access to node `nth` for requests from `from`.
    pub fn node(&self, from: ProcessId, nth: usize) -> Option<(Arc<dyn ChunkStore>, Arc<Process>)> {
        let (handle, process) = self.find(ProcessId::Node(nth))?;
        let node = handle.nodes().pop()?;
        let store: Arc<dyn ChunkStore> = if self.wiring.nodes_over_http {
            Arc::new(HttpChunkStore::new(self.client(from), Self::name(nth)))
        } else {
            Arc::new(node)
        };
        Some((store, self.felt(self.wiring.nodes_over_http, &process)))
    }

    /// Returns access to a coordinator for requests from gateways.
    pub fn coordinator(&self, nth: usize) -> Option<(Arc<dyn Metadata>, Arc<Process>)> {
        let (handle, process) = self.find(ProcessId::Coordinator(nth))?;
        let coordinator = handle.coordinator()?;
        let meta: Arc<dyn Metadata> = if self.wiring.coordinator_over_http {
            Arc::new(http_metadata(
                self.client(ProcessId::GATEWAY),
                vec![Self::name_of_coordinator(nth)],
            ))
        } else {
            Arc::new(coordinator)
        };
        Some((meta, self.felt(self.wiring.coordinator_over_http, &process)))
    }

    /// Returns the process that a caller should watch, to abort its call when the destination ends.
    /// An HTTP call fails anyway when its connection breaks, so for HTTP this returns a dummy
    /// process that never ends.
    fn felt(&self, over_http: bool, process: &Arc<Process>) -> Arc<Process> {
        if over_http {
            self.endless.clone()
        } else {
            process.clone()
        }
    }

    /// Injects a bug, or removes it.
    pub fn plant(&self, plant: Option<InjectedBug>) {
        *self.plant.lock() = plant;
    }

    /// Returns the injected bug.
    pub fn planted(&self) -> Option<InjectedBug> {
        *self.plant.lock()
    }

    /// Counts a request that has reached a coordinator.
    pub(crate) fn count(&self, request: &MetaRequest) {
        if let MetaRequest::Read(Read::Moving(_)) | MetaRequest::KeyedRead(Read::Moving(_)) =
            request
        {
            self.reads_about_moves.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Changes a request to the coordinator according to the injected bug.
    pub fn tamper(&self, request: MetaRequest) -> MetaRequest {
        match (self.planted(), request) {
            (Some(InjectedBug::WatermarksRunAhead), MetaRequest::RenewLease(lease, renewal)) => {
                MetaRequest::RenewLease(
                    lease,
                    Renewal {
                        low_watermark: u64::MAX >> 16,
                        ..renewal
                    },
                )
            }
            (_, request) => request,
        }
    }

    fn find(&self, who: ProcessId) -> Option<(Handle, Arc<Process>)> {
        self.running.lock().get(&who).cloned()
    }

    fn client(&self, from: ProcessId) -> Http {
        self.clients[usize::from(matches!(from, ProcessId::Coordinator(_)))].clone()
    }
}
