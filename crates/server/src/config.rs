//! Says which parts a process runs, and how it finds the others.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use admin_api::keys::NewAccessKey;
use bootstrap::Secret;
use bootstrap::proxies::TrustedProxies;
use domain::redundancy::StoreRedundancy;
use http::HeaderValue;
use objects::encryption::MasterKeys;

/// The parts of a process.
#[derive(Clone, Default)]
pub struct Config {
    /// The address of the main listener: `host:port`, or `:port` for all interfaces.
    pub addr: String,
    /// The directory that the operator has named. A server keeps its name and secrets there.
    pub data_dir: PathBuf,
    /// The directories of the data nodes. With [`Peers::Gossip`], the mount points that contain
    /// these directories.
    pub disks: Vec<PathBuf>,
    /// The limits of each data node.
    pub nodes: dn::Options,
    /// The coordinator, if one runs here.
    pub coordinator: Option<CoordinatorConfig>,
    /// The object service, if one runs here.
    pub objects: Option<objects::Settings>,
    /// The APIs in front of the object service. Without them, the service can only be reached
    /// through the process's handle.
    pub gateway: Option<GatewayConfig>,
    /// How to discover the other processes.
    pub peers: Peers,
    /// The secrets that the operator has given.
    pub secrets: Secrets,
    /// Who may read `/metrics`.
    pub metrics: MetricsAccess,
    /// Informational sentences for the log and for `kvfs status`.
    pub notices: Vec<String>,
    /// Problems that need an operator, for the log and for `kvfs status`.
    pub warnings: Vec<String>,
    /// The settings that have no effect, as sentences for `kvfs doctor`.
    pub ignored: Vec<String>,
}

/// The settings of a coordinator.
#[derive(Clone)]
pub struct CoordinatorConfig {
    /// Settings of repairs, garbage collection and backups. The encryption keys are filled in
    /// during startup.
    pub loops: coord::Settings,
    /// The directory, the log and the timers of its Raft group.
    pub group: consensus::Settings,
}

/// The APIs of a gateway: S3, the native API and the console.
#[derive(Clone, Debug)]
pub struct GatewayConfig {
    /// Settings of the listener.
    pub s3_service: s3::service::Settings,
    /// Length of a day in lifecycle rules.
    pub day: Duration,
    /// Path of the audit log, if there is one.
    pub audit_log: Option<PathBuf>,
    /// Whether requests are refused while the audit log cannot be written.
    pub is_audit_required: bool,
    /// File with the CA certificates for OIDC providers, in place of the system's certificates.
    pub oidc_ca: Option<PathBuf>,
    /// File with the CA certificates for targets, in place of the system's certificates.
    pub webhook_ca: Option<PathBuf>,
    /// File with this process's own token, with which it authenticates to the OIDC provider that
    /// issued the token.
    pub oidc_token: Option<PathBuf>,
    /// Whether the console is served.
    pub has_console: bool,
    /// Whether the console asks for secrets without TLS.
    pub allows_plain_sign_in: bool,
    /// The id of an access key that signs in to the console as the administrator.
    pub root_key: Option<String>,
    /// The URL at which clients reach the store, without a slash at its end.
    pub public_url: Option<String>,
    /// The name and the addresses of the machine, if the listener is on all interfaces.
    pub hosts: Vec<String>,
    /// The address of the listener for websites, if a server has one.
    pub website_addr: Option<String>,
    /// The domain whose subdomains name the buckets on the website listener.
    pub website_domain: Option<String>,
    /// How long new buckets keep replaced and deleted objects. Zero means not at all.
    pub default_history: Option<bootstrap::durations::HistoryLength>,
    /// The compression that the store gets at this start. Without it, a new store compresses, and
    /// an existing store keeps its setting.
    pub compression: Option<domain::compression::CompressionMode>,
    /// The losses that MinIO would survive with this server's command line. `kvfs doctor` compares
    /// the store with them.
    pub tolerance_of_minio: Option<domain::tolerance::Tolerance>,
    /// The proxies whose forwarded headers about the client are trusted.
    pub proxies: TrustedProxies,
    /// Time after which an idle connection is closed.
    pub idle_timeout: Duration,
    /// Time for which a client may pause a download.
    pub send_timeout: Duration,
    /// Limit for the connections of clients. `None` derives it from the limit of open files.
    pub max_connections: Option<usize>,
    /// Whether requests to the native (non-S3) HTTP API need no signature.
    pub skips_auth: bool,
    /// The URL of the gateway that accepts writes, if this one refuses them.
    pub writes_go_to: Option<HeaderValue>,
}

/// The ways to find the other processes of a cluster.
#[derive(Clone)]
pub enum Peers {
    /// The settings list the addresses of the other processes.
    Fixed(FixedPeers),
    /// The servers find each other by gossip. Such a process needs all parts: disks, a coordinator
    /// and a gateway.
    Gossip(Box<ClusterConfig>),
}

/// The addresses of the coordinators. The addresses of the data nodes are stored in the metadata.
#[derive(Clone, Default)]
pub struct FixedPeers {
    /// The coordinators that a gateway uses if it has no coordinator of its own.
    pub coordinators: Vec<String>,
    /// The addresses of the Raft group, if this process runs one of several coordinators.
    pub member: Option<Member>,
}

/// Addresses in a group of coordinators.
#[derive(Clone, Debug)]
pub struct Member {
    /// Address at which the others reach this one: `host:port`.
    pub own: String,
    /// The coordinators that create the group together, including this one. If the list is empty,
    /// this coordinator waits until it is added to an existing group.
    pub peers: Vec<String>,
}

/// The settings with which a server finds or creates its cluster.
#[derive(Clone)]
pub struct ClusterConfig {
    /// The address of the listener for other servers.
    pub cluster_addr: String,
    /// Whether a single server may use any free port if another program has taken the port of
    /// `cluster_addr`.
    pub may_move_cluster_port: bool,
    /// A second address that serves everything that the main listener serves.
    pub second_addr: Option<String>,
    /// Whether servers use mutual TLS.
    pub has_cluster_tls: bool,
    /// The address at which other servers reach the cluster listener, if they cannot discover it
    /// themselves.
    pub advertise: Option<String>,
    /// The cluster ports of other servers. The list may include this one.
    pub join: Vec<String>,
    /// The name of this server. `None` means the host name at the first start.
    pub name: Option<String>,
    /// The failure domain of this server. `None` makes the server a domain of its own.
    pub domain: Option<String>,
    /// The number of servers that vote on the metadata.
    pub voters: usize,
    /// Whether two new disks can be on the same file system.
    pub allows_shared_disk: bool,
    /// Whether an empty server waits for a restore, instead of creating or joining a store.
    pub awaits_restore: bool,
    /// The redundancy that a new store records.
    pub first_redundancy: StoreRedundancy,
    /// The access key of the administrator.
    pub root: Option<NewAccessKey>,
    /// The buckets to create, and the action that each allows to anonymous clients.
    pub buckets: Vec<(String, Option<&'static str>)>,
    /// The settings from which those of another server can be derived. `None` if they do not
    /// describe the server, because it was started with MinIO's command line.
    pub given: Option<membership::settings::GivenSettings>,
    /// A bug that tests inject, and that the simulated operator must find. No setting enables it.
    pub flaw: Option<Flaw>,
    /// The memory of the machine or container, if it is known.
    pub memory_bytes: Option<u64>,
    /// The servers that a MinIO command line lists. They authenticate new servers by the root key,
    /// and change that key only if a majority of them has the new one.
    pub list: Option<ServerList>,
    /// Whether the disks are MinIO's drives. A new drive is then refilled even if the record of the
    /// old one was lost with the data directory, because its position and its path identify it.
    pub refills_drives: bool,
}

/// The servers that a MinIO command line names.
#[derive(Clone, Debug)]
pub struct ServerList {
    /// The servers, in the order of the command line.
    pub servers: Vec<ListedServer>,
    /// The position of this server. Only a server that may lack the cluster secret needs it.
    pub own: Option<usize>,
}

/// A server of a [`ServerList`].
#[derive(Clone, Debug)]
pub struct ListedServer {
    /// The name that it has in the cluster.
    pub name: String,
    /// Its cluster port, as `host:port`.
    pub address: String,
}

/// A deliberate bug for tests. Each one switches a protection off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// A server reports that it is ready even if its disks lack their copies.
    ReadyWithoutCopies,
    /// The choice of voters ignores failure domains and lost servers.
    VotesStay,
}

/// The secrets of a process. A server generates or derives those that are missing.
#[derive(Clone, Default)]
pub struct Secrets {
    /// The secret that the processes of a cluster share.
    pub cluster: Option<Secret>,
    /// The cluster secret before the last change.
    pub old: Option<Secret>,
    /// The token for administration.
    pub admin_token: Option<Secret>,
    /// Whether administration needs no credentials if there is no token.
    pub is_admin_open: bool,
    /// The first key with which a new cluster signs URLs.
    pub url_key: Option<Secret>,
    /// The service that provides the master keys of server-side encryption, if they are not read
    /// from a file.
    pub key_service: Option<Arc<dyn KeyService>>,
    /// Tells whether the next start would get its secrets, keys and certificates.
    pub start_check: Option<Arc<dyn StartCheck>>,
}

/// A service that decrypts the master keys, such as Vault.
#[async_trait::async_trait]
pub trait KeyService: Send + Sync {
    /// Returns the keys. The start repeats the call until it succeeds.
    async fn master_keys(&self) -> anyhow::Result<MasterKeys>;
}

/// Repeats the steps of a start that depend on files and services outside of the store.
#[async_trait::async_trait]
pub trait StartCheck: Send + Sync {
    /// Returns the problems that a restart would have now, or in the near future.
    async fn problems(&self) -> Vec<StartProblem>;
}

/// A finding of a [`StartCheck`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartProblem {
    /// Names the file or the service, and the fault. It contains no secret.
    pub text: String,
    /// `false` if a start would still work today.
    pub is_fatal: bool,
}

/// Who may read `/metrics`.
#[derive(Clone, Debug, Default)]
pub struct MetricsAccess {
    /// `false` if the path is switched off.
    pub is_served: bool,
    /// The token that readers must send; `None` if they need none.
    pub token: Option<Secret>,
}

impl Config {
    /// Returns whether the data nodes serve only this process, as in `kvfs up`.
    pub(crate) fn is_self_contained(&self) -> bool {
        matches!(self.peers, Peers::Fixed(_)) && self.objects.is_some() && !self.disks.is_empty()
    }
}

impl GatewayConfig {
    /// Returns the URL that a bucket has as a website, if this server serves websites.
    pub fn website_url(&self, bucket: &str) -> Option<String> {
        let port = self.website_addr.as_ref()?.rsplit(':').next()?;
        let authority = match self
            .website_domain
            .as_ref()
            .filter(|_| !bucket.contains('.'))
        {
            Some(domain) => format!("{bucket}.{domain}:{port}"),
            None => format!("{bucket}:{port}"),
        };
        Some(client::Endpoint::at(&authority, self.s3_service.is_tls)?.url())
    }

    /// Returns the URLs of a listener that this machine reaches at `address`.
    pub fn urls(&self, address: &str) -> Vec<String> {
        let scheme = if self.s3_service.is_tls {
            "https"
        } else {
            "http"
        };
        if self.hosts.is_empty() {
            return vec![format!("{scheme}://{address}")];
        }
        let port = address.rsplit(':').next().unwrap_or_default();
        self.hosts
            .iter()
            .map(|host| format!("{scheme}://{host}:{port}"))
            .collect()
    }
}

impl Default for Peers {
    fn default() -> Self {
        Self::Fixed(FixedPeers::default())
    }
}

impl Default for GatewayConfig {
    fn default() -> Self {
        Self {
            s3_service: s3::service::Settings {
                region: None,
                domain: None,
                is_tls: false,
                ignores_acl_headers: false,
                allows_acl_grants: true,
                min_part_bytes: s3::service::MIN_PART_BYTES,
                cors: Vec::new(),
            },
            day: Duration::from_secs(24 * 3600),
            audit_log: None,
            is_audit_required: false,
            oidc_ca: None,
            oidc_token: None,
            webhook_ca: None,
            has_console: true,
            allows_plain_sign_in: false,
            root_key: None,
            public_url: None,
            hosts: Vec::new(),
            website_addr: None,
            website_domain: None,
            default_history: None,
            compression: None,
            tolerance_of_minio: None,
            proxies: TrustedProxies::default(),
            idle_timeout: Duration::from_secs(75),
            send_timeout: Duration::from_secs(600),
            max_connections: None,
            skips_auth: false,
            writes_go_to: None,
        }
    }
}
