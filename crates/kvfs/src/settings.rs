//! The settings of each role. All errors are reported together.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use bootstrap::Secret;
use bootstrap::server::is_loopback;
use bootstrap::settings::{Resolved, Sources};
use bootstrap::sizes::{self, Rate, Size};
use cli::link;
use domain::chunking::ChunkMode;
use domain::quorum;
use http::HeaderValue;

use crate::role_reader::RoleReader;
use crate::s3_settings::{S3, s3_api};
use crate::tls::{self, TlsFiles};
use crate::{declared, election, go_settings};

/// The variable with the cluster secret before the last change.
pub const OLD_SECRET: &str = "KVFS_OLD_CLUSTER_SECRET";

/// Settings of all servers.
#[derive(Clone, Debug)]
pub struct Common {
    /// Secret that the processes of a cluster share.
    pub cluster_secret: Option<Secret>,
    /// The cluster secret before the last change.
    pub old_secret: Option<Secret>,
    /// Token for administration.
    pub admin_token: Option<Secret>,
    /// `true` if administration needs no token.
    pub insecure_admin: bool,
    /// Who may read `/metrics`.
    pub metrics: MetricsAccess,
    /// TLS files for the listener and for connections to other processes.
    pub tls: TlsFiles,
}

/// Who may read `/metrics`.
#[derive(Clone, Debug)]
pub struct MetricsAccess {
    /// `false` if nobody may.
    pub is_served: bool,
    /// The token that readers must send; `None` if everybody may.
    pub token: Option<Secret>,
}

/// Settings of `up`.
#[derive(Clone, Debug)]
pub struct Up {
    /// Address to listen on.
    pub addr: String,
    /// Directory for all data.
    pub data_dir: PathBuf,
    /// Number of data nodes.
    pub nodes: u32,
    /// File to create when the store is ready.
    pub ready_file: Option<PathBuf>,
    /// Settings of the object service.
    pub objects: objects::Settings,
    /// Settings of the S3 API and the console.
    pub s3: S3,
    /// Settings of the coordinator.
    pub coord: coord::Settings,
    /// Log of the coordinator.
    pub log: GroupLog,
    /// Number of bytes that each node keeps free.
    pub reserve_bytes: Option<u64>,
    /// Sizes of the files that small chunks share, if they do.
    pub segments: Option<dn::SegmentSizes>,
    /// Who may read `/metrics`.
    pub metrics: MetricsAccess,
    /// The cluster secret before the last change.
    pub old_secret: Option<Secret>,
}

/// Settings of a data node.
#[derive(Clone, Debug)]
pub struct Dn {
    /// Name for logs.
    pub id: String,
    /// Address to listen on.
    pub addr: String,
    /// Directory for chunks.
    pub data_dir: PathBuf,
    /// File to create with the address when the node is ready.
    pub ready_file: Option<PathBuf>,
    /// Limits of the node.
    pub options: dn::Options,
    /// Secrets.
    pub common: Common,
}

/// Addresses in a group of coordinators.
#[derive(Clone, Debug)]
pub struct Member {
    /// Address at which the others reach this one: `host:port`.
    pub own: String,
    /// Coordinators that found the group, including this one. If the list is empty, this
    /// coordinator waits until it is added.
    pub peers: Vec<String>,
    /// Heartbeat interval and election timeouts.
    pub timers: consensus::Timers,
}

/// Settings of a coordinator.
#[derive(Clone, Debug)]
pub struct Coord {
    /// Addresses in its group; `None` without a group.
    pub member: Option<Member>,
    /// Address to listen on.
    pub addr: String,
    /// Directory for metadata.
    pub data_dir: PathBuf,
    /// File to create with the address when the coordinator is ready.
    pub ready_file: Option<PathBuf>,
    /// Settings of the coordinator.
    pub coord: coord::Settings,
    /// Log of the coordinator.
    pub log: GroupLog,
    /// Secrets.
    pub common: Common,
    /// Secret of the first URL key.
    pub url_secret: Option<Secret>,
}

/// Settings of a gateway.
#[derive(Clone, Debug)]
pub struct Edge {
    /// Address to listen on.
    pub addr: String,
    /// Addresses of the coordinators. If the list is empty, this process runs one.
    pub coord_urls: Vec<String>,
    /// Addresses of its own coordinator in a group; `None` without a group.
    pub member: Option<Member>,
    /// Directory for the metadata of its own coordinator.
    pub data_dir: PathBuf,
    /// File to create with the address when the gateway is ready.
    pub ready_file: Option<PathBuf>,
    /// Settings of the object service.
    pub objects: objects::Settings,
    /// Settings of the S3 API and the console.
    pub s3: S3,
    /// Settings of its own coordinator.
    pub coord: coord::Settings,
    /// Log of its own coordinator.
    pub log: GroupLog,
    /// `true` if requests need no signature.
    pub skip_auth: bool,
    /// URL of the gateway that accepts writes, if this one refuses them.
    pub writes_go_to: Option<HeaderValue>,
    /// Secrets.
    pub common: Common,
    /// Secret of the first URL key, for its own coordinator.
    pub url_secret: Option<Secret>,
}

/// Settings of a coordinator's log.
#[derive(Clone, Debug)]
pub struct GroupLog {
    /// Absolute path of the audit log, if there is one.
    pub audit: Option<PathBuf>,
    /// Time for which entries are kept for other coordinators. One that is further behind is sent a
    /// snapshot.
    pub keep: Duration,
    /// Memory for pages of the tables.
    pub table_cache_bytes: usize,
}

/// The settings of a role, and the source of each.
pub type Read<T> = Result<(T, Vec<Resolved>)>;

/// Reads the settings of `up`.
pub fn up(sources: Sources) -> Read<Up> {
    let mut reader = RoleReader::new(declared::UP, sources);
    let addr = listener(&mut reader, "ADDR");
    let data_dir = directory(&mut reader);
    let nodes: u32 = reader.number("NODES", "a number of data nodes, 1 to 100");
    let ready_file = reader.path("READY_FILE");
    let reserve_bytes = reserve_bytes(&mut reader);
    let segments = reader.switch("SEGMENTS").then(dn::SegmentSizes::default);
    let objects = objects(&mut reader);
    let s3 = s3_api(&mut reader, false);
    let metrics = metrics_access(&mut reader);
    let mut coord = coord_loops(&mut reader);
    let log = group_log(&mut reader);
    coord.nodes = (1..=nodes).map(node_name).collect();
    coord.copies = objects.copies;
    if !(1..=100).contains(&nodes) {
        reader.problem(
            "NODES",
            &nodes.to_string(),
            "a number of data nodes, 1 to 100",
        );
    } else if u32::from(objects.copies) > nodes {
        let remedy = format!(
            "at most the number of data nodes, which is {nodes}: raise --nodes or lower --replicas"
        );
        reader.problem("REPLICAS", &objects.copies.to_string(), &remedy);
    }

    let settings = Up {
        addr,
        data_dir,
        nodes,
        ready_file,
        objects,
        s3,
        coord,
        log,
        reserve_bytes,
        segments,
        metrics,
        old_secret: reader.reader.secret(OLD_SECRET),
    };

    finish(reader, settings)
}

/// Returns the name of a data node in `up`.
pub fn node_name(number: u32) -> String {
    format!("node-{number}")
}

/// Reads the settings of a data node.
pub fn dn(sources: Sources) -> Read<Dn> {
    let mut reader = RoleReader::new(declared::DN, sources);
    let id = reader.text("ID");
    let addr = listener(&mut reader, "ADDR");
    let data_dir = directory(&mut reader);
    let ready_file = reader.path("READY_FILE");
    let Size::<u64>(queue) = reader.number("QUEUE_BYTES", "a size such as 256MiB");
    let reserve_bytes = reserve_bytes(&mut reader);
    let segments = reader.switch("SEGMENTS").then(dn::SegmentSizes::default);
    let common = common(&mut reader, &addr);
    for (name, missing) in [
        ("ID", id.is_empty()),
        ("DATA_DIR", data_dir.as_os_str().is_empty()),
    ] {
        if missing {
            reader.problem(name, "", &format!("a value: DN_{name} is required"));
        }
    }

    // Ignoring it would be misleading.
    if let Some(value) = reader.reader.optional("DN_SCRUB_INTERVAL") {
        reader.problem(
            "SCRUB_INTERVAL",
            &value,
            "no value: coordinators verify all nodes, see COORD_SCRUB_PERIOD",
        );
    }
    let labels = domain::registry::NodeLabels {
        domain: Some(reader.text("DOMAIN")).filter(|it| !it.is_empty()),
        ..Default::default()
    };
    if let Some(domain) = labels
        .domain
        .as_ref()
        .filter(|_| labels.problem().is_some())
    {
        reader.problem(
            "DOMAIN",
            domain,
            "at most 64 letters, digits, '.', '_', '-', '/' or ':'",
        );
    }
    let options = dn::Options {
        domain: labels.domain,
        reserve_bytes,
        write_budget_bytes: queue,
        segments,
        ..dn::Options::default()
    };

    finish(
        reader,
        Dn {
            id,
            addr,
            data_dir,
            ready_file,
            options,
            common,
        },
    )
}

/// Reads the settings of a coordinator.
pub fn coord(sources: Sources) -> Read<Coord> {
    let mut reader = RoleReader::new(declared::COORD, sources);
    go_settings::apply(&mut reader, true);
    let addr = listener(&mut reader, "ADDR");
    let data_dir = directory(&mut reader);
    let ready_file = reader.path("READY_FILE");
    let mut coord = coord_loops(&mut reader);
    let log = group_log(&mut reader);
    let mut common = common(&mut reader, &addr);
    common.tls.nodes = link::link_files(&mut reader.reader, "COORD_DN");
    common.tls.coords = link::link_files(&mut reader.reader, "COORD_PEER");
    let to_nodes = ("COORD_DN_TLS_CA", common.tls.nodes.is_some());
    coord.nodes = addresses(&mut reader, "DNS", to_nodes);
    let url_secret = reader.reader.secret("EDGE_URLKEY_SECRET");
    let member = member(&mut reader, ("COORD_PEER_TLS_CA", &common.tls));
    if member.is_some() && common.cluster_secret.is_none() {
        let remedy = "KVFS_CLUSTER_SECRET set in every process: what one coordinator seals with \
        it, the others must be able to open";
        reader.problem("SELF_URL", "", remedy);
    }

    finish(
        reader,
        Coord {
            member,
            addr,
            data_dir,
            ready_file,
            coord,
            log,
            common,
            url_secret,
        },
    )
}

/// Reads the settings of a gateway.
pub fn edge(sources: Sources) -> Read<Edge> {
    let mut reader = RoleReader::new(declared::EDGE, sources);
    let addr = listener(&mut reader, "ADDR");
    let mut common = common(&mut reader, &addr);
    common.tls.nodes = link::link_files(&mut reader.reader, "EDGE_DN");
    common.tls.coords = link::link_files(&mut reader.reader, "EDGE_COORD");
    let to_nodes = ("EDGE_DN_TLS_CA", common.tls.nodes.is_some());
    let to_coords = ("EDGE_COORD_TLS_CA", common.tls.coords.is_some());
    let coord_urls = addresses(&mut reader, "COORD_URL", to_coords);
    go_settings::apply(&mut reader, coord_urls.is_empty());
    let data_dir = directory(&mut reader);
    let ready_file = reader.path("READY_FILE");
    let mut objects = objects(&mut reader);
    objects.lookup_ttl = reader.duration("COORD_LOOKUP_CACHE_TTL");
    let s3 = s3_api(&mut reader, common.tls.server.is_some());
    let writes_go_to = writes_go_to(&mut reader);
    let mut coord = coord_loops(&mut reader);
    let log = group_log(&mut reader);
    coord.nodes = addresses(&mut reader, "DNS", to_nodes);
    coord.copies = objects.copies;
    let skip_auth = reader.switch("SKIP_AUTH");
    let url_secret = reader.reader.secret("EDGE_URLKEY_SECRET");
    if skip_auth && !is_loopback(&addr) {
        reader.problem(
            "SKIP_AUTH",
            "1",
            "0, unless the gateway listens on loopback only",
        );
    }

    if coord_urls.is_empty()
        && !coord.nodes.is_empty()
        && coord.nodes.len() < usize::from(objects.copies)
    {
        let remedy = format!(
            "at most the number of data nodes in EDGE_DNS, which is {}: name more nodes, or lower \
            EDGE_REPLICAS",
            coord.nodes.len()
        );
        reader.problem("REPLICAS", &objects.copies.to_string(), &remedy);
    }

    let member = member(&mut reader, ("EDGE_COORD_TLS_CA", &common.tls));
    if member.is_some() && !coord_urls.is_empty() {
        let remedy =
            "no value together with EDGE_COORD_URL: a gateway either uses coordinators or is one";
        reader.problem("SELF_URL", "", remedy);
    }

    if member.is_some() && common.cluster_secret.is_none() {
        let remedy = "KVFS_CLUSTER_SECRET set in every process: the gateways' coordinators talk to \
        each other";
        reader.problem("SELF_URL", "", remedy);
    }

    let settings = Edge {
        addr,
        coord_urls,
        member,
        data_dir,
        ready_file,
        objects,
        s3,
        coord,
        log,
        skip_auth,
        writes_go_to,
        common,
        url_secret,
    };

    finish(reader, settings)
}

/// Reads the URL that a read-only gateway refers writers to.
fn writes_go_to(reader: &mut RoleReader) -> Option<HeaderValue> {
    let role = reader.text("ROLE");
    let primary = reader.text("PRIMARY_URL");
    match role.as_str() {
        "primary" => return None,
        "follower" => {}
        _ => reader.problem(
            "ROLE",
            &role,
            "primary, which takes writes, or follower, which refuses them",
        ),
    }

    if primary.is_empty() {
        let remedy =
            "the URL of a gateway that takes writes: EDGE_ROLE=follower sends writers there";
        reader.problem("PRIMARY_URL", "", remedy);
    }

    let url = HeaderValue::from_str(&primary).ok();
    if url.is_none() {
        reader.problem("PRIMARY_URL", &primary, "a URL such as http://gateway:8000");
    }

    url
}

pub fn finish<T>(reader: RoleReader, settings: T) -> Read<T> {
    Ok((settings, reader.reader.finish()?))
}

fn common(reader: &mut RoleReader, addr: &str) -> Common {
    let cluster_secret = reader.reader.secret("KVFS_CLUSTER_SECRET");
    let admin_token = reader.reader.secret("KVFS_ADMIN_TOKEN");
    let insecure_admin = reader.reader.flag("KVFS_INSECURE_ADMIN", false);
    if !is_loopback(addr) && cluster_secret.is_none() {
        let remedy = "a loopback address, or KVFS_CLUSTER_SECRET (16 bytes or more) set in every \
        process of the cluster";
        reader.problem("ADDR", addr, remedy);
    }

    if insecure_admin && !is_loopback(addr) {
        reader.reader.problem(
            "KVFS_INSECURE_ADMIN",
            "1",
            "0, unless the process listens on loopback only",
        );
    }

    let metrics = metrics_access(reader);
    let tls = TlsFiles {
        server: tls::server_files(&mut reader.reader, reader.role.prefix),
        ..TlsFiles::default()
    };

    Common {
        cluster_secret,
        old_secret: reader.reader.secret(OLD_SECRET),
        admin_token,
        insecure_admin,
        metrics,
        tls,
    }
}

pub fn metrics_access(reader: &mut RoleReader) -> MetricsAccess {
    MetricsAccess {
        is_served: reader.switch("METRICS"),
        token: reader.reader.secret("KVFS_METRICS_TOKEN"),
    }
}

pub fn objects(reader: &mut RoleReader) -> objects::Settings {
    let copies: u8 = reader.number("REPLICAS", "a number of copies, 1 to 16");
    let quorum: u8 = reader.number(
        "QUORUM_WRITE",
        "a number of copies, or 0 for more than half",
    );
    let Size::<u32>(chunk) = reader.number("CHUNK_SIZE", "a size of up to 16MiB, or 0 for 4 MiB");
    let Size::<usize>(budget) = reader.number("BODY_BUDGET", "a size such as 256MiB");
    let mode = reader.text("CHUNK_MODE");
    if !(1..=16).contains(&copies) {
        reader.problem(
            "REPLICAS",
            &copies.to_string(),
            "a number of copies, 1 to 16",
        );
    }

    if quorum > copies {
        reader.problem(
            "QUORUM_WRITE",
            &quorum.to_string(),
            &format!("at most {copies}, the number of copies"),
        );
    }

    if chunk > domain::chunking::MAX_CHUNK_BYTES {
        reader.problem("CHUNK_SIZE", &chunk.to_string(), "at most 16777216 bytes");
    }

    if budget < 2 * domain::chunking::MAX_CHUNK_BYTES as usize {
        reader.problem(
            "BODY_BUDGET",
            &budget.to_string(),
            "at least 33554432 bytes, two of the largest chunks",
        );
    }

    let chunk_mode = ChunkMode::parse(&mode).unwrap_or_else(|| {
        reader.problem("CHUNK_MODE", &mode, "fixed or cdc");
        ChunkMode::Fixed
    });

    let prefer = Some(reader.text("PLACEMENT_PREFER")).filter(|class| !class.is_empty());
    objects::Settings {
        holder: reader.role.prefix.to_lowercase(),
        copies,
        write_quorum: if quorum == 0 {
            quorum::default_write(copies)
        } else {
            quorum
        },
        chunk_bytes: if chunk == 0 {
            domain::chunking::DEFAULT_CHUNK_BYTES
        } else {
            chunk
        },
        chunk_mode,
        prefer,
        shard_bytes: (chunk != 0).then_some(chunk),
        budget_bytes: budget,
        keys: Some(keys(reader)),
        ..objects::Settings::default()
    }
}

fn keys(reader: &mut RoleReader) -> objects::encryption::KeySettings {
    let mut master_keys = objects::encryption::MasterKeys::default();
    if let Some(path) = reader.path("MASTER_KEY_FILE") {
        match cli::read_master_keys(&path) {
            Ok(keys) => master_keys = keys,
            Err(error) => {
                let expected = format!("a file with master keys: {}", error.root_cause());
                reader.problem("MASTER_KEY_FILE", &path.display().to_string(), &expected);
            }
        }
    }
    // A server logs this with its other warnings.
    if let Some(warning) = master_keys.warning()
        && reader.role.prefix != declared::SERVER.prefix
    {
        tracing::warn!("{warning}");
    }
    objects::encryption::KeySettings {
        entropy: std::sync::Arc::new(bootstrap::SystemEntropy),
        master_keys,
        encrypts_new_buckets: reader.switch("ENCRYPT_NEW_BUCKETS"),
    }
}

pub fn coord_loops(reader: &mut RoleReader) -> coord::Settings {
    let defaults = coord::Settings::default();
    let backups = backups(reader);
    coord::Settings {
        repair_after: reader.duration("REPAIR_AFTER"),
        rebalance_after: reader.duration("REBALANCE_AFTER"),
        scrub_period: reader.duration("SCRUB_PERIOD"),
        repair_rate: reader
            .number::<Rate>("REPAIR_RATE", "a size such as 32MiB")
            .0,
        repair_concurrency: concurrency(reader, "REPAIR_CONCURRENCY"),
        rebalance_concurrency: concurrency(reader, "REBALANCE_CONCURRENCY"),
        gc_every: reader.duration("GC_INTERVAL"),
        // Chunks must exist for some time after a backup refers to them.
        gc_delay: match &backups {
            Some(_) => reader.duration_or("GC_DELAY", defaults.gc_delay),
            None => reader.duration("GC_DELAY"),
        },
        sweep_every: reader.duration("SWEEP_INTERVAL"),
        sweep_delay: reader.duration("SWEEP_DELAY"),
        backups,
        node_backups: reader.duration("NODE_BACKUPS"),
        has_bucket_metrics: reader.switch("BUCKET_METRICS"),
        ..defaults
    }
}

fn concurrency(reader: &mut RoleReader, name: &str) -> usize {
    let expected = format!("a number, 1 to {}", declared::MAX_CONCURRENCY);
    let count = reader.number(name, &expected);
    if !(1..=declared::MAX_CONCURRENCY).contains(&count) {
        reader.problem(name, &count.to_string(), &expected);
    }
    count
}

/// Reads `…_SELF_URL` and `…_PEERS`.
fn member(reader: &mut RoleReader, (ca_name, tls): (&str, &TlsFiles)) -> Option<Member> {
    let role = reader.role.prefix;
    let secure = tls.coords.is_some();
    let peers = addresses(reader, "PEERS", (ca_name, secure));
    let own = addresses(reader, "SELF_URL", (ca_name, secure));
    if !own.is_empty() && secure != tls.server.is_some() {
        let remedy = format!(
            "both {role}_TLS_CERT and {ca_name}, or neither: coordinators reach each other by one \
            kind of link"
        );
        reader.problem("SELF_URL", &own.join(","), &remedy);
    }

    let timers = election::timers(reader, !own.is_empty());
    let shown = own.join(",");
    match own.as_slice() {
        [] if peers.is_empty() => None,
        [own] if peers.is_empty() || peers.contains(own) => Some(Member {
            own: own.clone(),
            peers,
            timers,
        }),
        [_] => {
            let remedy = format!("an address that {role}_PEERS lists too, written the same way");
            reader.problem("SELF_URL", &shown, &remedy);
            None
        }
        _ => {
            let remedy = "one address: how the other coordinators reach this one, as the list of \
            peers has it";
            reader.problem("SELF_URL", &shown, remedy);
            None
        }
    }
}

/// Reads the schedule for backups of the metadata; `None` without a directory, or with an interval
/// of 0.
fn backups(reader: &mut RoleReader) -> Option<coord::BackupSchedule> {
    let dir = reader.text("SNAPSHOT_DIR");
    let every = reader.duration("SNAPSHOT_INTERVAL");
    let keep: u32 = reader.number("SNAPSHOT_KEEP", "a number of backups, at least 1");
    if keep == 0 {
        reader.problem("SNAPSHOT_KEEP", "0", "a number of backups, at least 1");
    }

    let dir = std::path::absolute(&dir)
        .ok()
        .filter(|_| !dir.is_empty() && !every.is_zero())?;
    Some(coord::BackupSchedule { dir, every, keep })
}

pub fn group_log(reader: &mut RoleReader) -> GroupLog {
    let path = reader.path("WAL_PATH");
    let expected = "a size of at least 1MiB";
    let parse = |text: &str| sizes::parse(text).ok().filter(|bytes| *bytes >= 1 << 20);
    let cache = reader.optional("TABLE_CACHE_BYTES", expected, parse);
    GroupLog {
        table_cache_bytes: cache.unwrap_or(consensus::Settings::new("").table_cache_bytes),
        audit: path.and_then(|path| std::path::absolute(path).ok()),
        keep: reader.duration("LOG_KEEP"),
    }
}

/// Reads an address to listen on: `host:port`, or `:port` for all interfaces.
pub fn listener(reader: &mut RoleReader, name: &str) -> String {
    let address = reader.text(name);
    let port = address
        .rsplit_once(':')
        .map(|(_, port)| port.parse::<u16>());
    if !matches!(port, Some(Ok(_))) {
        let expected = "an address such as 127.0.0.1:8080, or :8080 for all interfaces";
        reader.problem(name, &address, expected);
    }
    address
}

/// Reads the data directory and returns its absolute path, or an empty path if it is not set.
pub fn directory(reader: &mut RoleReader) -> PathBuf {
    let text = reader.text("DATA_DIR");
    std::path::absolute(&text).unwrap_or_else(|_| text.into())
}

/// Splits a list at its commas.
pub fn list(text: &str) -> Vec<String> {
    let entries = text.split(',').map(str::trim).filter(|it| !it.is_empty());
    entries.map(String::from).collect()
}

pub fn reserve_bytes(reader: &mut RoleReader) -> Option<u64> {
    let expected = "a size such as 256MiB, or -1 for 1 GiB, but between 2 % and 10 % of the disk";
    let Size::<i64>(bytes) = reader.number("RESERVE_BYTES", expected);
    u64::try_from(bytes).ok()
}

/// Reads a list of `host:port`, with or without a scheme. Removes blanks and duplicates.
fn addresses(reader: &mut RoleReader, name: &str, (ca_name, secure): (&str, bool)) -> Vec<String> {
    let mut list: Vec<String> = Vec::new();
    for entry in reader
        .text(name)
        .split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
    {
        let address = match link::bare(entry, secure, ca_name) {
            Ok(address) => address,
            Err(expected) => {
                reader.problem(name, entry, &expected);
                continue;
            }
        };
        let port = address
            .rsplit_once(':')
            .filter(|(host, _)| !host.is_empty())
            .map(|(_, port)| port.parse::<u16>());
        if !matches!(port, Some(Ok(1..))) || address.contains('/') {
            reader.problem(
                name,
                entry,
                "host:port, or a list of them separated by commas",
            );
        } else if !list.iter().any(|known| known == address) {
            list.push(address.to_string());
        }
    }

    list
}
