//! The settings of each simulated process, as the corresponding `kvfs` command would build them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin_api::keys::NewAccessKey;
use bootstrap::Secret;
use objects::encryption::KeySettings;
use platform::Entropy;
use server::config::{
    ClusterConfig, CoordinatorConfig, FixedPeers, Member, MetricsAccess, Secrets,
};
use server::{Config, Peers};

use crate::options::Options;
use crate::process_id::ProcessId;

/// The id of the root key of all servers.
pub const ROOT_USER: &str = "root";

/// The secret of the root key, which is also the admin token of the servers.
pub const ROOT_PASSWORD: &str = "the-password-of-the-simulation";

/// The bucket that the servers create.
pub const SERVER_BUCKET: &str = "data";

/// The data directory of a server.
pub const SERVER_DIR: &str = "/kvfs-data";

/// Directory of the coordinator.
pub const META: &str = "/meta";

/// Bytes that data nodes keep free, so that a node can still update the file that identifies its
/// disk when no more chunks fit.
pub const NODE_RESERVE_BYTES: u64 = 16 << 10;

/// Sizes of segments, the files that hold many small chunks. They are small because the simulated
/// disks are in memory.
const SMALL_SEGMENTS: dn::SegmentSizes = dn::SegmentSizes {
    first: 16 << 10,
    largest: 256 << 10,
};

/// Returns the directory of node `nth`.
pub fn home(nth: usize) -> PathBuf {
    Path::new("/data").join(format!("dn{}", nth + 1))
}

/// Returns the settings of a machine's process.
pub fn config(
    who: ProcessId,
    options: &Options,
    secret: &Secret,
    entropy: &Arc<dyn Entropy>,
) -> Config {
    let common = Config {
        addr: who.address(),
        nodes: dn::Options {
            reserve_bytes: Some(NODE_RESERVE_BYTES),
            segments: options.segments.then_some(SMALL_SEGMENTS),
            ..dn::Options::default()
        },
        secrets: Secrets {
            cluster: Some(secret.clone()),
            is_admin_open: true,
            url_key: options.url_key.clone(),
            ..Secrets::default()
        },
        metrics: MetricsAccess {
            is_served: true,
            token: None,
        },
        ..Config::default()
    };
    let coordinators: Vec<_> = (0..options.coordinators)
        .map(|nth| ProcessId::Coordinator(nth).address())
        .collect();

    match who {
        ProcessId::Node(nth) => Config {
            disks: vec![home(nth)],
            ..common
        },
        ProcessId::Coordinator(_) => Config {
            coordinator: Some(coordinator(options, META.into())),
            peers: Peers::Fixed(FixedPeers {
                coordinators: Vec::new(),
                member: (coordinators.len() > 1).then(|| Member {
                    own: who.address(),
                    peers: coordinators,
                }),
            }),
            ..common
        },
        ProcessId::Gateway(_) => Config {
            objects: Some(options.objects.clone()),
            gateway: options.apis.clone(),
            peers: Peers::Fixed(FixedPeers {
                coordinators,
                member: None,
            }),
            ..common
        },
        ProcessId::Server(_) => server(options, entropy.clone(), common),
    }
}

fn coordinator(options: &Options, dir: PathBuf) -> CoordinatorConfig {
    let mut loops = options.coord.clone();
    if loops.nodes.is_empty() {
        loops.nodes = (0..options.nodes)
            .map(|nth| ProcessId::Node(nth).address())
            .collect();
    }
    let group = consensus::Settings {
        log_keep_entries: options.log_keep_entries,
        log_file_bytes: options.log_file_bytes,
        table_cache_bytes: 8 << 20,
        ..consensus::Settings::simulated(dir)
    };
    CoordinatorConfig { loops, group }
}

fn server(options: &Options, entropy: Arc<dyn Entropy>, common: Config) -> Config {
    let cluster = ClusterConfig {
        cluster_addr: ":9002".into(),
        may_move_cluster_port: false,
        second_addr: None,
        has_cluster_tls: true,
        advertise: None,
        join: (0..options.servers)
            .map(|nth| format!("{}:9002", ProcessId::Server(nth)))
            .collect(),
        name: None,
        domain: None,
        voters: 3,
        given: None,
        flaw: None,
        list: None,
        refills_drives: false,
        awaits_restore: false,
        memory_bytes: None,
        allows_shared_disk: false,
        first_redundancy: domain::redundancy::StoreRedundancy::Auto,
        root: Some(NewAccessKey {
            id: ROOT_USER.into(),
            secret: ROOT_PASSWORD.into(),
            user: "admin".into(),
        }),
        buckets: vec![(SERVER_BUCKET.into(), None)],
    };
    let keys = KeySettings {
        entropy,
        master_keys: Default::default(),
        encrypts_new_buckets: false,
    };

    Config {
        data_dir: SERVER_DIR.into(),
        disks: vec!["/mnt/d1".into()],
        coordinator: Some(coordinator(options, Path::new(SERVER_DIR).join("meta"))),
        objects: Some(objects::Settings {
            keys: Some(keys),
            ..options.objects.clone()
        }),
        gateway: options.apis.clone(),
        peers: Peers::Gossip(Box::new(cluster)),
        secrets: Secrets {
            admin_token: Secret::new(ROOT_PASSWORD).ok(),
            ..common.secrets
        },
        ..common
    }
}
