//! The settings of a simulated cluster.

use std::time::Duration;

use bootstrap::Secret;
use server::config::GatewayConfig;

use crate::process_id::ProcessId;
use crate::recorder::Recorder;

/// Connections between the components of the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Wiring {
    /// Access data nodes over HTTP instead of direct calls.
    pub nodes_over_http: bool,
    /// Access the coordinator over HTTP instead of direct calls.
    pub coordinator_over_http: bool,
}

/// Settings of a cluster.
#[derive(Clone, Debug)]
pub struct Options {
    /// Seed for disks, network and ids.
    pub seed: u64,
    /// Number of data nodes.
    pub nodes: usize,
    /// Number of coordinators. Several form a group.
    pub coordinators: usize,
    /// Number of gateways.
    pub gateways: usize,
    /// Number of `kvfs server` processes. A cluster has either these, or separate data nodes,
    /// coordinators and gateways.
    pub servers: usize,
    /// The APIs of the gateways. Without them, a test calls the object service itself.
    pub apis: Option<GatewayConfig>,
    /// The first key for signing URLs. The gateways' APIs serve no requests without one.
    pub url_key: Option<Secret>,
    /// Connections between the components: direct calls or HTTP.
    pub wiring: Wiring,
    /// Whether all processes use the production clients, with their real protocols and timeouts,
    /// over simulated byte streams. Then `wiring` has no effect.
    pub streams: bool,
    /// Settings of the gateways.
    pub objects: objects::Settings,
    /// Settings of the coordinators.
    pub coord: coord::Settings,
    /// Minimum travel time of a message.
    pub message_time: Duration,
    /// Time that each job of a disk takes.
    pub disk_time: Duration,
    /// Records the events, if it is on.
    pub recorder: Recorder,
    /// Number of applied log entries to keep. Low values cause frequent purges.
    pub log_keep_entries: u64,
    /// Size of a log file in bytes.
    pub log_file_bytes: usize,
    /// Whether the nodes write small chunks into shared files.
    pub segments: bool,
}

impl Options {
    /// Returns settings for three nodes with direct calls, chunks of 1 KiB and immediate garbage
    /// collection. Messages and disks take no time.
    pub fn new(seed: u64) -> Self {
        let objects = objects::Settings {
            chunk_bytes: 1024,
            // Uploads take as long as in production, but are a thousand times smaller. They would
            // fall below the minimum upload speed and be aborted, so the timeout is very long.
            stall_timeout: Duration::from_secs(3600),
            ..objects::Settings::default()
        };
        let coord = coord::Settings {
            repair_after: Duration::from_secs(30),
            rebalance_after: Duration::from_secs(5),
            scrub_period: Duration::from_secs(60),
            // A gateway's lease keeps the data that it uses from being deleted. This timeout is
            // long enough for two renewals and a restart. It is no longer, because the lease of a
            // crashed gateway holds back garbage collection until it expires.
            lease_timeout: Duration::from_secs(12),
            gc_every: Duration::from_secs(2),
            gc_delay: Duration::ZERO,
            sweep_every: Duration::from_secs(30),
            sweep_delay: Duration::ZERO,
            ..coord::Settings::default()
        };

        Self {
            seed,
            nodes: 3,
            coordinators: 1,
            gateways: 1,
            servers: 0,
            apis: None,
            url_key: None,
            wiring: Wiring::default(),
            streams: false,
            objects,
            coord,
            message_time: Duration::ZERO,
            disk_time: Duration::ZERO,
            recorder: Recorder::default(),
            log_keep_entries: 200,
            log_file_bytes: 64 << 10,
            segments: seed % 2 == 1,
        }
    }

    /// Returns settings for `kvfs server` with its defaults, on `count` machines.
    pub fn servers(seed: u64, count: usize) -> Self {
        Self {
            nodes: 0,
            coordinators: 0,
            gateways: 0,
            servers: count,
            apis: Some(GatewayConfig::default()),
            streams: true,
            segments: true,
            objects: objects::Settings {
                begins_small: true,
                ..objects::Settings::default()
            },
            coord: coord::Settings {
                copies: 3,
                node_backups_every: Duration::from_secs(300),
                log_replicas: Some(true),
                ..coord::Settings::default()
            },
            message_time: Duration::from_millis(1),
            ..Self::new(seed)
        }
    }

    /// Returns all machines.
    pub fn machines(&self) -> impl Iterator<Item = ProcessId> + use<> {
        (0..self.gateways)
            .map(ProcessId::Gateway)
            .chain((0..self.coordinators).map(ProcessId::Coordinator))
            .chain((0..self.nodes).map(ProcessId::Node))
            .chain((0..self.servers).map(ProcessId::Server))
    }

    /// Returns the process with gateway `nth`, which can be a server.
    pub fn gateway_process(&self, nth: usize) -> ProcessId {
        if self.gateways == 0 {
            ProcessId::Server(nth)
        } else {
            ProcessId::Gateway(nth)
        }
    }

    /// Returns the process with coordinator `nth`, which can be a server.
    pub fn coordinator_process(&self, nth: usize) -> ProcessId {
        if self.coordinators == 0 {
            ProcessId::Server(nth)
        } else {
            ProcessId::Coordinator(nth)
        }
    }

    /// Keeps the coordinator from repairing, moving and verifying chunks. Repairs would otherwise
    /// restore a wrongly deleted file before the simulation notices the loss.
    pub fn without_repairs(mut self) -> Self {
        self.coord.repair_rate = 0;
        self.coord.scrub_period = Duration::ZERO;
        // Collect garbage often, because injected bugs show only when deletes race with uploads.
        self.coord.gc_every = Duration::from_millis(100);
        self
    }
}
