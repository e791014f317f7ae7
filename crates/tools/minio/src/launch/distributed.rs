//! Reads the servers of a distributed command line: URLs as drives, or the settings of Bitnami.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs, UdpSocket};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use domain::member::is_server_name;

use super::Variables;
use super::arguments::Arguments;
use super::disks::{Disks, ON_DISK};
use super::drive_list::{DriveList, migration};
use super::ranges::expand;
use crate::variables::is_on;

const MODE: &str = "MINIO_DISTRIBUTED_MODE_ENABLED";
const NODES: &str = "MINIO_DISTRIBUTED_NODES";

/// An empty file in [`ON_DISK`] that marks a store as part of a cluster. A store without it was
/// created while [`MODE`] was ignored, and still ignores that variable.
const MARK: &str = "minio-cluster";

/// The distance from the S3 port to the cluster port. Consoles and further servers take the ports
/// right after 9000.
const PORT_OFFSET: u16 = 10_000;

/// The servers of a command line, in its order.
#[derive(Clone, Debug)]
pub struct Cluster {
    servers: Vec<Listed>,
    /// The host and the port of this server's `--address`. The host is usually empty.
    own: (String, u16),
    /// The port of `KVFS_CLUSTER_ADDR`, which all servers then use.
    cluster_port: Option<u16>,
}

#[derive(Clone, Debug)]
struct Listed {
    host: String,
    port: u16,
    drives: Vec<String>,
}

impl Cluster {
    /// Puts this server's drives of `list` into `arguments`. Returns `None` for a single server.
    pub(super) fn read(
        variables: &mut Variables,
        list: &mut DriveList,
        arguments: &mut Arguments,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Self>> {
        let cluster_address = variables.peek("KVFS_CLUSTER_ADDR");
        let mut words = list.drives.clone();
        arguments.directories.clone_from(&words);

        let is_of_bitnami = variables.take(MODE).is_some_and(|value| is_on(&value));
        if !words.iter().any(|word| word.contains("://")) {
            if !is_of_bitnami {
                return Ok(None);
            }
            if let Some(warning) = about_single_store(&words, variables)? {
                warnings.push(warning);
                return Ok(None);
            }
            let nodes = variables
                .take(NODES)
                .with_context(|| format!("{MODE} needs {NODES}"))?;
            words = urls_of_bitnami(&nodes, &words);
            list.source = NODES;
            list.patterns.clone_from(&words);
            // The ranges in this variable can name drives too.
            words = migration::former_drives(NODES, &words).unwrap_or(words);
        }

        let own = own_address(variables, arguments)?;
        let cluster_port = cluster_address.map(|address| host_and_port(&address, 9002));
        let cluster = Self {
            servers: parse(&words, own.1)?,
            cluster_port: cluster_port.transpose()?.map(|(_, port)| port),
            own,
        };
        arguments.directories = cluster.own_drives()?;
        Ok((cluster.servers.len() > 1).then_some(cluster))
    }

    /// Returns the host and the S3 port of the first server.
    pub(super) fn first_server(&self) -> (&str, u16) {
        (&self.servers[0].host, self.servers[0].port)
    }

    /// Sets the server's cluster port and its peers, unless the user has set them.
    pub(super) fn fill(&self, variables: &mut Variables) {
        let (host, port) = &self.own;
        variables.fill(
            "KVFS_CLUSTER_ADDR",
            format!("{host}:{}", self.port_for(*port)),
        );
        variables.fill("KVFS_JOIN", self.addresses().join(","));
    }

    /// Records on the drives of a new store that it is a part of a cluster.
    pub(super) fn mark(disks: &Disks) -> Result<()> {
        for drive in disks.named.iter().filter(|_| disks.is_new) {
            let directory = drive.join(ON_DISK);
            let record = || {
                fs::create_dir_all(&directory)?;
                bootstrap::os::sync_all(&File::create(directory.join(MARK))?)?;
                bootstrap::os::sync_all(&File::open(&directory)?)
            };
            record().with_context(|| format!("writing to {}", directory.display()))?;
        }
        Ok(())
    }

    /// Returns the cluster ports of all servers.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let address = |server: &Listed| format!("{}:{}", server.host, self.port_for(server.port));
        self.servers.iter().map(address).collect()
    }

    /// Returns the position of this server, by its `--address`, its host name, or DNS. Blocks.
    pub(crate) fn find_self(&self) -> Result<usize> {
        let host_name = bootstrap::system::host_name().to_ascii_lowercase();
        let is_local = |host: &str| {
            let mut addresses = format!("{host}:0").to_socket_addrs().into_iter().flatten();
            addresses.any(|address| is_own_address(address.ip().to_canonical()))
        };
        let only = |matches: &dyn Fn(&str) -> bool| {
            let all = self.servers.iter().enumerate();
            let mut found =
                all.filter(|(_, server)| server.port == self.own.1 && matches(&server.host));
            let (position, _) = found.next()?;
            found.next().is_none().then_some(position)
        };
        only(&|host| host == self.own.0)
            .or_else(|| only(&|host| first_label(host) == first_label(&host_name)))
            .or_else(|| only(&is_local))
            .with_context(|| {
                format!(
                    "expected exactly one URL with the host name {host_name} or an address of this \
                 machine, and with the port {}",
                    self.own.1
                )
            })
    }

    /// Returns the name of a server: the first label of its host, if that differs for all.
    pub(crate) fn name_of(&self, position: usize) -> String {
        let labels = Vec::from_iter(
            self.servers
                .iter()
                .map(|server| first_label(&server.host).replace('_', "-")),
        );
        let are_usable = BTreeSet::from_iter(&labels).len() == labels.len()
            && labels.iter().all(|label| is_server_name(label));
        if are_usable {
            labels[position].clone()
        } else {
            format!("server{}", position + 1)
        }
    }

    /// Returns this server's drives. Usually all servers have the same paths, and then this needs
    /// no DNS, which may not work yet.
    fn own_drives(&self) -> Result<Vec<String>> {
        let candidates = self
            .servers
            .iter()
            .filter(|server| server.port == self.own.1);
        let mut lists = BTreeSet::from_iter(candidates.map(|server| &server.drives));
        match lists.pop_first() {
            Some(drives) if lists.is_empty() => Ok(drives.clone()),
            _ => Ok(self.servers[self.find_self()?].drives.clone()),
        }
    }

    /// Returns the cluster port of a server with this S3 port.
    pub(super) fn port_for(&self, s3_port: u16) -> u16 {
        let usual = s3_port.checked_add(PORT_OFFSET);
        self.cluster_port
            .or(usual)
            .unwrap_or_else(|| s3_port - PORT_OFFSET)
    }
}

/// Returns the host and the port on which this server serves S3. The host is usually empty.
pub(super) fn own_address(variables: &Variables, arguments: &Arguments) -> Result<(String, u16)> {
    let peek = |name: &str| variables.peek(name);
    let address = arguments.address.clone().or(peek("MINIO_ADDRESS"));
    let address = address.or(peek("MINIO_API_PORT_NUMBER").map(|port| format!(":{port}")));
    host_and_port(&address.or(peek("KVFS_ADDR")).unwrap_or_default(), 9000)
}

/// Returns whether an interface of this machine has an address. A successful bind would prove
/// nothing, because machines with keepalived set `ip_nonlocal_bind`, and can then bind any address.
fn is_own_address(address: IpAddr) -> bool {
    // Connecting a UDP socket sends nothing, but makes the kernel choose the source address. That
    // finds the addresses of IPv6, which the system's list lacks.
    let source = || {
        let any = match address {
            IpAddr::V4(_) => IpAddr::from(Ipv4Addr::UNSPECIFIED),
            IpAddr::V6(_) => IpAddr::from(Ipv6Addr::UNSPECIFIED),
        };
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect((address, 9000))?;
        socket.local_addr()
    };
    address.is_loopback()
        || address.is_unspecified()
        || bootstrap::system::addresses().contains(&address.to_string())
        || source().is_ok_and(|source| source.ip() == address)
}

/// Returns a warning if these directories have a store that began as a single server.
fn about_single_store(directories: &[String], variables: &Variables) -> Result<Option<String>> {
    let disks = Disks::find(directories)?;
    let data_dir = variables.0.get("KVFS_DATA_DIR");
    let is_apart = data_dir.is_some_and(|named| Path::new(named).join("server.toml").exists())
        && disks.named[0].join(ON_DISK).exists();
    let is_marked = disks
        .named
        .iter()
        .any(|drive| drive.join(ON_DISK).join(MARK).exists());
    Ok(((!disks.is_new || is_apart) && !is_marked).then(|| {
        format!(
            "{MODE} has no effect: this server keeps its objects in {}, and only KVFS_JOIN forms \
             a cluster. Check that this directory is on a persistent volume",
            disks.named[0].display()
        )
    }))
}

/// A node is a host, which has the usual `directories`, or a URL without its scheme.
fn urls_of_bitnami(nodes: &str, directories: &[String]) -> Vec<String> {
    let mut urls = Vec::new();
    for node in nodes
        .split([',', ';', ' ', '\n'])
        .filter(|node| !node.is_empty())
    {
        let node = node.rsplit("://").next().unwrap_or(node);
        if node.contains('/') {
            urls.push(format!("http://{node}"));
        } else {
            urls.extend(
                directories
                    .iter()
                    .map(|path| format!("http://{node}{path}")),
            );
        }
    }
    urls
}

fn parse(patterns: &[String], usual_port: u16) -> Result<Vec<Listed>> {
    let mut servers: Vec<Listed> = Vec::new();
    for pattern in patterns {
        for url in expand(pattern)? {
            let rest = url.strip_prefix("http://").or(url.strip_prefix("https://"));
            let parts = rest.and_then(|rest| rest.trim_end_matches('/').split_once('/'));
            let (address, path) = parts
                .filter(|(address, _)| !address.is_empty())
                .with_context(|| {
                    format!(
                        "{url}: expected only directories, or only URLs such as http://host/data"
                    )
                })?;
            let (host, port) = host_and_port(address, usual_port)?;
            let drive = format!("/{path}");
            match servers
                .iter_mut()
                .find(|known| known.host == host && known.port == port)
            {
                Some(known) => {
                    ensure!(!known.drives.contains(&drive), "{url} is named twice");
                    known.drives.push(drive);
                }
                None => servers.push(Listed {
                    host,
                    port,
                    drives: vec![drive],
                }),
            }
        }
    }
    Ok(servers)
}

fn host_and_port(address: &str, usual_port: u16) -> Result<(String, u16)> {
    let address = address.to_ascii_lowercase();
    match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
        Some((host, port)) => {
            let port = port
                .parse()
                .with_context(|| format!("{address}: expected HOST:PORT"))?;
            Ok((host.into(), port))
        }
        None => Ok((address, usual_port)),
    }
}

/// Returns the first label of a host name, or a whole IP address.
fn first_label(host: &str) -> &str {
    let label = host
        .split('.')
        .next()
        .filter(|_| host.parse::<IpAddr>().is_err());
    label.unwrap_or(host)
}
