//! Registry of the running processes, in which the sender of each message looks up its destination.
//!
//! Depending on [`Wiring`], the result is the component itself, or a client that accesses it
//! through the production HTTP code over a `tokio::io::duplex`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use api::rpc::MetaRequest;
use api::{ChunkStore, Clock, Metadata};
use async_trait::async_trait;
use axum::Router;
use bootstrap::server::{ServerOptions, serve_stream};
use bootstrap::{Secret, peer_layer};
use client::{Connector, Http, HttpChunkStore, Stream, http_metadata};
use consensus::{Formation, Group};
use coord::Coordinator;
use domain::NodeId;
use domain::change::Renewal;
use objects::Objects;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::injected_bug::InjectedBug;
use crate::options::{Options, Wiring};
use crate::power::Process;
use crate::process_id::ProcessId;

/// Buffer size of a connection in bytes.
pub(crate) const PIPE_BYTES: usize = 64 << 10;

/// The running processes.
pub struct Directory {
    wiring: Wiring,
    plant: Mutex<Option<InjectedBug>>,
    nodes: Vec<Mutex<Option<Running<dn::Node>>>>,
    coordinators: Vec<Mutex<Option<Running<Coordinator>>>>,
    /// Coordinators that form a group. Empty if there is only one.
    formations: Vec<Mutex<Option<Formed>>>,
    /// The coordinator that answered last.
    leader: AtomicUsize,
    gateways: Vec<Mutex<Option<Objects>>>,
    /// Nodes by their numbers in the registry.
    pub(crate) registry: Mutex<BTreeMap<NodeId, String>>,
    /// One HTTP client per sending machine, so that machines do not share connections.
    clients: Vec<Http>,
    endless: Arc<Process>,
    clock: Arc<dyn Clock>,
    secret: Secret,
}

/// A coordinator that forms a group.
type Formed = (Formation, Arc<Process>);

struct Running<T> {
    part: T,
    process: Arc<Process>,
    router: Router,
}

impl Directory {
    /// Returns a directory without processes, for as many as `options` has.
    pub fn new(options: &Options, clock: Arc<dyn Clock>, secret: &Secret) -> Arc<Self> {
        Arc::new_cyclic(|directory: &Weak<Self>| {
            let connector = Arc::new(Pipes(directory.clone()));
            let client = |_| Http::new(connector.clone(), clock.clone(), Some(secret.share()));
            Self {
                wiring: options.wiring,
                plant: Mutex::default(),
                nodes: empty(options.nodes),
                coordinators: empty(options.coordinators),
                formations: empty(options.coordinators),
                leader: AtomicUsize::new(0),
                gateways: empty(options.gateways),
                registry: Mutex::default(),
                clients: (0..2).map(client).collect(),
                endless: Process::new(false),
                clock: clock.clone(),
                secret: secret.clone(),
            }
        })
    }

    /// Returns the name of node `nth`, which is also its address.
    pub fn name(nth: usize) -> String {
        format!("dn{}:8080", nth + 1)
    }

    /// Returns the number of the node with this name.
    pub fn number_of(&self, name: &str) -> Option<usize> {
        (0..self.nodes.len()).find(|nth| Self::name(*nth) == name)
    }

    /// Adds a node with its HTTP router.
    pub fn enter_node(&self, nth: usize, part: dn::Node, process: Arc<Process>, router: Router) {
        *self.nodes[nth].lock() = Some(Running {
            part,
            process,
            router,
        });
    }

    /// Returns the name of a coordinator, which is also its address.
    pub fn name_of_coordinator(nth: usize) -> String {
        format!("coord{}:9000", nth + 1)
    }

    /// Returns the number of the coordinator with this name.
    pub fn number_of_coordinator(&self, name: &str) -> Option<usize> {
        (0..self.coordinators.len()).find(|nth| Self::name_of_coordinator(*nth) == name)
    }

    /// Adds a coordinator that forms a group, so that the others can reach it.
    pub(crate) fn enter_formation(&self, nth: usize, part: Formation, process: Arc<Process>) {
        *self.formations[nth].lock() = Some((part, process));
    }

    /// Returns a coordinator that forms a group.
    pub(crate) fn formation(&self, nth: usize) -> Option<Formed> {
        let formation = self.formations[nth].lock().clone();
        formation.filter(|(_, process)| !process.is_over())
    }

    /// Removes a coordinator that forms a group, so that it can be shut down.
    pub(crate) fn remove_formation(&self, nth: usize) -> Option<Formation> {
        self.formations[nth].lock().take().map(|(part, _)| part)
    }

    /// Returns the groups of all running coordinators.
    pub(crate) fn groups(&self) -> Vec<(ProcessId, Group)> {
        let group = |nth| {
            let formed = self.formation(nth).and_then(|(part, _)| part.group());
            let alone = || Some(self.coordinator_itself(nth)?.group().clone());
            let group = formed.or_else(alone)?;
            Some((ProcessId::Coordinator(nth), group))
        };
        (0..self.coordinators.len()).filter_map(group).collect()
    }

    /// Returns the coordinator that answered last.
    pub(crate) fn likely_leader(&self) -> usize {
        self.leader.load(Ordering::Relaxed)
    }

    /// Sends further requests to a coordinator first.
    pub(crate) fn leads(&self, nth: usize) {
        self.leader.store(nth, Ordering::Relaxed);
    }

    /// Returns a coordinator that is not in `asked`.
    pub(crate) fn coordinator_except(&self, asked: &BTreeSet<usize>) -> Option<usize> {
        (0..self.coordinators.len()).find(|nth| !asked.contains(nth))
    }

    /// Adds a coordinator with its HTTP router.
    pub fn enter_coordinator(
        &self,
        nth: usize,
        part: Coordinator,
        process: Arc<Process>,
        router: Router,
    ) {
        *self.coordinators[nth].lock() = Some(Running {
            part,
            process,
            router,
        });
    }

    /// Adds a gateway.
    pub fn enter_gateway(&self, nth: usize, objects: Objects) {
        *self.gateways[nth].lock() = Some(objects);
    }

    /// Removes a node.
    pub fn remove_node(&self, nth: usize) {
        drop(self.nodes[nth].lock().take());
    }

    /// Removes a coordinator and returns it, so that it can be shut down.
    pub fn remove_coordinator(&self, nth: usize) -> Option<Coordinator> {
        let running = self.coordinators[nth].lock().take();
        running.map(|running| running.part)
    }

    /// Removes a gateway and returns it.
    pub fn remove_gateway(&self, nth: usize) -> Option<Objects> {
        self.gateways[nth].lock().take()
    }

    /// Returns the component of node `nth` for direct calls.
    pub fn node_itself(&self, nth: usize) -> Option<dn::Node> {
        self.nodes[nth]
            .lock()
            .as_ref()
            .map(|running| running.part.clone())
    }

    /// Returns the component of a coordinator for direct calls.
    pub fn coordinator_itself(&self, nth: usize) -> Option<Coordinator> {
        self.coordinators[nth]
            .lock()
            .as_ref()
            .map(|running| running.part.clone())
    }

    /// Returns a gateway.
    pub fn gateway(&self, nth: usize) -> Option<Objects> {
        self.gateways[nth].lock().clone()
    }

    /// Returns access to node `nth` for requests from `from`.
    pub fn node(&self, from: ProcessId, nth: usize) -> Option<(Arc<dyn ChunkStore>, Arc<Process>)> {
        let running = self.nodes.get(nth)?.lock();
        let running = running.as_ref()?;
        let store: Arc<dyn ChunkStore> = if self.wiring.nodes_over_http {
            Arc::new(HttpChunkStore::new(self.client(from), Self::name(nth)))
        } else {
            Arc::new(running.part.clone())
        };
        Some((
            store,
            self.felt(self.wiring.nodes_over_http, &running.process),
        ))
    }

    /// Returns access to a coordinator for requests from gateways.
    pub fn coordinator(&self, nth: usize) -> Option<(Arc<dyn Metadata>, Arc<Process>)> {
        let running = self.coordinators.get(nth)?.lock();
        let running = running.as_ref()?;
        let meta: Arc<dyn Metadata> = if self.wiring.coordinator_over_http {
            Arc::new(http_metadata(
                self.client(ProcessId::GATEWAY),
                vec![Self::name_of_coordinator(nth)],
            ))
        } else {
            Arc::new(running.part.clone())
        };
        Some((
            meta,
            self.felt(self.wiring.coordinator_over_http, &running.process),
        ))
    }

    /// Returns the process whose end aborts a call. Over HTTP, the connection breaks instead, so
    /// this returns a process that never ends.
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

    /// Changes a request to the coordinator according to the injected bug.
    pub fn tamper(&self, request: MetaRequest) -> MetaRequest {
        match (self.planted(), request) {
            (Some(InjectedBug::FloorsRunAhead), MetaRequest::RenewLease(lease, renewal)) => {
                MetaRequest::RenewLease(
                    lease,
                    Renewal {
                        floor: u64::MAX >> 16,
                        ..renewal
                    },
                )
            }
            (_, request) => request,
        }
    }

    fn client(&self, from: ProcessId) -> Http {
        self.clients[usize::from(matches!(from, ProcessId::Coordinator(_)))].clone()
    }

    /// Returns a router that only accepts requests with a signature of the cluster.
    pub(crate) fn guard(&self, router: Router) -> Router {
        peer_layer::guard(router, Some(self.secret.clone()), self.clock.clone())
    }

    /// Returns the node or coordinator with this address.
    pub(crate) fn process_at(&self, address: &str) -> Option<ProcessId> {
        let coordinator = self
            .number_of_coordinator(address)
            .map(ProcessId::Coordinator);
        coordinator.or_else(|| self.number_of(address).map(ProcessId::Node))
    }

    pub(crate) fn listener(&self, address: &str) -> Option<(Router, Arc<Process>)> {
        let found = |router: &Router, process: &Arc<Process>| (router.clone(), process.clone());
        match self.number_of(address) {
            Some(nth) => self.nodes[nth]
                .lock()
                .as_ref()
                .map(|running| found(&running.router, &running.process)),
            None => self.coordinators[self.number_of_coordinator(address)?]
                .lock()
                .as_ref()
                .map(|running| found(&running.router, &running.process)),
        }
    }
}

fn empty<T>(count: usize) -> Vec<Mutex<Option<T>>> {
    (0..count).map(|_| Mutex::new(None)).collect()
}

/// Creates in-memory connections to the running processes.
struct Pipes(Weak<Directory>);

#[async_trait]
impl Connector for Pipes {
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        let listener = self
            .0
            .upgrade()
            .and_then(|directory| directory.listener(address));
        let Some((router, process)) = listener.filter(|(_, process)| !process.is_over()) else {
            return Err(io::ErrorKind::ConnectionRefused.into());
        };
        let (here, there) = tokio::io::duplex(PIPE_BYTES);
        tokio::spawn(async move {
            let options = ServerOptions::default();
            let serving = serve_stream(there, router, options, CancellationToken::new());
            tokio::select! {
                biased;
                () = process.ended() => {}
                () = serving => {}
            }
        });

        Ok(Box::new(here))
    }
}
