//! Starts, stops, kills and observes real processes: a `kvfs up`, or data nodes and a gateway.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use api::Admin;
use api::admin::{ClusterStatus, NodeInfo};
use api::keys::access_key_id;
pub use bootstrap::ports::free_port;
use bootstrap::{Launch, Process, RealDisk, SystemClock};
use cli::ClientFile;
use client::{Http, HttpAdmin, Native, S3, TcpConnector};
use domain::ChunkId;
use domain::sigv4::AccessKey;

/// The secret that the processes of a cluster under test share.
pub const CLUSTER_SECRET: &str = "the secret of a cluster under test";
/// The first URL key.
pub const URL_SECRET: &str = "the url key of a cluster under test";
/// The admin token.
pub const ADMIN_TOKEN: &str = "the admin token of a cluster under test";

/// Returns the `kvfs` under test: `KVFS_BIN`, or the file next to this program.
pub fn binary() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("KVFS_BIN") {
        return Ok(path.into());
    }
    let beside = std::env::current_exe()?.with_file_name("kvfs");
    if beside.exists() {
        Ok(beside)
    } else {
        bail!("there is no kvfs next to this program; build it, or set KVFS_BIN")
    }
}

/// Variables of every process, unless a section sets them. Many sections count files, and backups
/// on the nodes would add some.
const DEFAULTS: [(&str, &str); 3] = [
    ("KVFS_LOG", "warn"),
    ("COORD_NODE_BACKUPS", "0s"),
    ("EDGE_NODE_BACKUPS", "0s"),
];

/// Returns a `kvfs` with these arguments and environment variables, which runs in `dir`.
pub fn launch(
    dir: &Path,
    name: &str,
    arguments: &[&str],
    variables: &[(&str, &str)],
) -> Result<Launch> {
    let variables = DEFAULTS.iter().chain(variables);
    Ok(Launch {
        name: name.to_string(),
        binary: binary()?,
        wrapper: Vec::new(),
        arguments: arguments.iter().map(ToString::to_string).collect(),
        variables: variables
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect(),
        dir: dir.to_path_buf(),
        logs: dir.to_path_buf(),
    })
}

/// Starts the `kvfs` of [`launch`], and waits until it is ready.
pub async fn start(
    dir: &Path,
    name: &str,
    arguments: &[&str],
    variables: &[(&str, &str)],
) -> Result<Process> {
    Ok(launch(dir, name, arguments, variables)?.start().await?)
}

/// Runs the program `wrapper`, which becomes `launch` after a line on its stdin. Calls `prepare`
/// with its process id before that.
pub async fn start_by(
    wrapper: &[&str],
    mut launch: Launch,
    prepare: impl FnOnce(u32) -> Result<()>,
) -> Result<Process> {
    launch.wrapper = wrapper.iter().map(ToString::to_string).collect();
    let mut process = launch.spawn()?;
    prepare(process.id())?;
    process.begin()?;
    process.until_ready().await?;
    Ok(process)
}

/// A client of the gateway at `address`.
pub fn native(address: &str, kid: &str, secret: &str) -> Native {
    Native::new(
        Arc::new(TcpConnector),
        Arc::new(SystemClock::new()),
        address,
        kid,
        secret.as_bytes(),
    )
}

/// Returns a client for the S3 API at `address`.
pub fn s3(address: &str, key: &AccessKey) -> S3 {
    let clock = Arc::new(SystemClock::new());
    S3::new(Arc::new(TcpConnector), clock, address, key.clone())
}

/// Returns a client for the S3 API of the `kvfs up` in a directory, and its key.
pub fn s3_of(directory: &Path) -> Result<(S3, AccessKey)> {
    let file = ClientFile::read(&directory.join("kvfs-data/client.toml"))?;
    let secret = file.access_secret.context("there is an access key")?;
    let key = AccessKey {
        id: access_key_id(&secret),
        secret: secret.into_bytes(),
        region: "us-east-1".into(),
    };
    Ok((s3(&file.endpoint, &key), key))
}

/// A `kvfs up` in a directory.
pub struct Up {
    /// The process.
    pub daemon: Process,
    /// A client with its key.
    pub native: Native,
    /// An operator with its token.
    pub operator: Operator,
}

impl Up {
    /// Starts it, or starts it again.
    pub async fn start(dir: &Path, arguments: &[&str]) -> Result<Self> {
        let mut all = vec!["up", "--addr", "127.0.0.1:0"];
        all.extend(arguments);
        let daemon = start(dir, "up", &all, &[]).await?;
        let client = ClientFile::read(&dir.join("kvfs-data/client.toml"))?;
        let native = native(&daemon.address, &client.kid, &client.secret);
        let operator = Operator::new(
            &daemon.address,
            client.admin_token.as_deref().unwrap_or_default(),
        );
        Ok(Self {
            daemon,
            native,
            operator,
        })
    }
}

/// An operator with the admin token.
pub struct Operator {
    /// The admin API.
    pub admin: HttpAdmin,
}

impl Operator {
    /// An operator of the coordinator at `address`.
    pub fn new(address: &str, token: &str) -> Self {
        let http = Http::new(Arc::new(TcpConnector), Arc::new(SystemClock::new()), None);
        Self {
            admin: HttpAdmin::new(http, vec![address.to_string()], token),
        }
    }

    /// Waits until the status is as it should be, at most 30 s.
    pub async fn until(
        &self,
        what: &str,
        holds: impl Fn(&ClusterStatus) -> bool,
    ) -> Result<ClusterStatus> {
        let begun = Instant::now();
        loop {
            let status = self.admin.status().await;
            match status {
                Ok(status) if holds(&status) => return Ok(status),
                _ if begun.elapsed() < Duration::from_secs(30) => {
                    tokio::time::sleep(Duration::from_millis(20)).await
                }
                status => bail!("timed out after 30 s: {what}; the status is {status:?}"),
            }
        }
    }

    /// Waits until the node at `addr` is as it should be.
    pub async fn until_node(
        &self,
        what: &str,
        addr: &str,
        holds: impl Fn(&NodeInfo) -> bool,
    ) -> Result<NodeInfo> {
        let find =
            |status: &ClusterStatus| status.nodes.iter().find(|node| node.addr == addr).cloned();
        let status = self
            .until(what, |status| find(status).is_some_and(|node| holds(&node)))
            .await?;
        find(&status).context("the node is registered")
    }

    /// Waits until the garbage collector has made `passes` more passes. Each contains a sweep if
    /// the settings say so.
    pub async fn until_collected(&self, passes: u64) -> Result<()> {
        let before = self.admin.status().await?.gc.passes;
        self.until("garbage is collected", |status| {
            status.gc.passes >= before + passes
        })
        .await
        .map(drop)
    }
}

/// Data nodes and a gateway that hosts the coordinator, each its own process.
pub struct Fleet {
    dir: PathBuf,
    ports: Vec<u16>,
    /// More of the gateway's environment.
    extra: Vec<(String, String)>,
    /// The data nodes.
    pub nodes: Vec<Option<Process>>,
    /// The gateway.
    pub edge: Process,
    /// A client with its key.
    pub native: Native,
}

impl Fleet {
    /// Starts `count` data nodes and a gateway over them.
    pub async fn start(dir: &Path, count: usize) -> Result<Self> {
        Self::start_with(dir, count, &[]).await
    }

    /// The same, with more variables for the gateway.
    pub async fn start_with(dir: &Path, count: usize, extra: &[(&str, &str)]) -> Result<Self> {
        let ports = (0..count)
            .map(|_| free_port())
            .collect::<Result<Vec<_>, _>>()?;
        let mut nodes = Vec::new();
        for (index, port) in ports.iter().enumerate() {
            nodes.push(Some(start_node(dir, index, *port).await?));
        }
        let extra: Vec<_> = extra
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect();
        let edge = start_edge(dir, &ports, &extra).await?;
        let native = native(&edge.address, "v1", URL_SECRET);
        Ok(Self {
            dir: dir.to_path_buf(),
            ports,
            extra,
            nodes,
            edge,
            native,
        })
    }

    /// Starts the gateway again after [`Process::stop`], perhaps on other metadata in its directory
    /// `edge`.
    pub async fn start_edge(&mut self) -> Result<()> {
        self.edge = start_edge(&self.dir, &self.ports, &self.extra).await?;
        self.native = native(&self.edge.address, "v1", URL_SECRET);
        Ok(())
    }

    /// Starts a process for node `index` on the directory of node `directory`.
    pub async fn start_node_on(&mut self, index: usize, directory: usize) -> Result<()> {
        self.nodes[index] = Some(start_node(&self.dir, directory, self.ports[index]).await?);
        Ok(())
    }

    /// Starts one more data node on the directory `dnN`, and does not register it. Returns its
    /// number N.
    pub async fn start_another(&mut self) -> Result<usize> {
        let index = self.nodes.len();
        self.ports.push(free_port()?);
        self.nodes.push(None);
        self.start_node_on(index, index).await?;
        Ok(index)
    }

    /// The address of a node.
    pub fn node_addr(&self, index: usize) -> String {
        format!("127.0.0.1:{}", self.ports[index])
    }

    /// An operator of the coordinator in the gateway.
    pub fn operator(&self) -> Operator {
        Operator::new(&self.edge.address, ADMIN_TOKEN)
    }

    /// A node's process.
    pub fn node(&mut self, index: usize) -> Result<&mut Process> {
        self.nodes[index].as_mut().context("that node is down")
    }

    /// Kills a node.
    pub async fn kill_node(&mut self, index: usize) -> Result<()> {
        self.node(index)?.kill().await?;
        self.nodes[index] = None;
        Ok(())
    }

    /// Starts a killed node again.
    pub async fn restart_node(&mut self, index: usize) -> Result<()> {
        self.nodes[index] = Some(start_node(&self.dir, index, self.ports[index]).await?);
        Ok(())
    }

    /// Returns the directory of a node.
    pub fn node_dir(&self, index: usize) -> PathBuf {
        self.dir.join(format!("dn{index}"))
    }
}

/// Returns the ids of all chunks in the directory of a data node, which may be running.
pub fn chunks(node: &Path) -> Result<Vec<ChunkId>> {
    let directory = dn::directory::open(Arc::new(RealDisk), node)?;
    let mut found = Vec::new();
    for first in 0..=255 {
        found.extend(directory.ids(first)?);
    }
    Ok(found)
}

/// Damages chunks in the directory of a data node, one of `share`: removes every third of them, and
/// changes a byte or the length of the others. Returns their number.
pub fn damage(node: &Path, share: usize) -> Result<u64> {
    let directory = dn::directory::open(Arc::new(RealDisk), node)?;
    let mut damaged = 0;
    for id in chunks(node)?.into_iter().skip(share - 1).step_by(share) {
        let Some(mut bytes) = directory.read(id)? else {
            continue;
        };
        damaged += 1;
        match damaged % 3 {
            0 => directory.remove(id)?,
            1 => {
                let middle = bytes.len() / 2;
                bytes[middle] ^= 1;
                directory.write(id, &bytes)?;
            }
            _ => directory.write(id, &bytes[..bytes.len() / 2])?,
        }
    }
    Ok(damaged)
}

async fn start_edge(dir: &Path, nodes: &[u16], extra: &[(String, String)]) -> Result<Process> {
    let dns: Vec<_> = nodes
        .iter()
        .map(|port| format!("127.0.0.1:{port}"))
        .collect();
    let dns = dns.join(",");
    let mut variables = vec![
        ("KVFS_CLUSTER_SECRET", CLUSTER_SECRET),
        ("KVFS_ADMIN_TOKEN", ADMIN_TOKEN),
        ("EDGE_URLKEY_SECRET", URL_SECRET),
        ("EDGE_DNS", &dns),
        ("EDGE_ADDR", "127.0.0.1:0"),
        ("EDGE_DATA_DIR", "edge"),
    ];
    variables.extend(
        extra
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str())),
    );
    start(dir, "edge", &["edge"], &variables).await
}

/// Copies a directory of a stopped process.
pub fn copy_dir(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Starts `kvfs up` with these environment variables. Returns it with a client that has its key.
pub async fn start_up(dir: &Path, variables: &[(&str, &str)]) -> Result<(Process, Native)> {
    let daemon = start(dir, "up", &["up", "--addr", "127.0.0.1:0"], variables).await?;
    let client = ClientFile::read(&dir.join("kvfs-data/client.toml"))?;
    let native = native(&daemon.address, &client.kid, &client.secret);
    Ok((daemon, native))
}

async fn start_node(dir: &Path, index: usize, port: u16) -> Result<Process> {
    let (name, addr) = (format!("dn{index}"), format!("127.0.0.1:{port}"));
    let variables = [
        ("KVFS_CLUSTER_SECRET", CLUSTER_SECRET),
        ("DN_ID", &name),
        ("DN_ADDR", &addr),
        ("DN_DATA_DIR", &name),
    ];
    start(dir, &name, &["dn"], &variables).await
}
