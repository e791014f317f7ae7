//! A running cluster: starts, stops and kills its processes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use bootstrap::{Launch, Process, SystemClock};
use client::{Connector, Http, Native, TcpConnector};
use demos::net;
use futures_util::future::{BoxFuture, try_join_all};
use tempfile::TempDir;

use crate::launch::{ADMIN_TOKEN, SECRETS, URL_SECRET, launch_of, start_by};
use crate::plan::{Plan, Role};

/// Runs `strace` as a grandchild, so that the started process is the coordinator itself. A seccomp
/// filter lets all other system calls pass without a stop, so the tracer does not distort the
/// measurement. However, strace 6.1 stops a new thread at every call until the first traced call.
/// So `rseq` is traced too, which each thread calls once when it starts.
const STRACE: [&str; 8] = [
    "strace",
    "-D",
    "-f",
    "--seccomp-bpf",
    "-y",
    "-ttt",
    "--trace=fdatasync,fsync,rseq",
    "-o",
];

/// Running processes. Their logs and data directories are named `dnN`, `coordN` and `edgeN`.
pub struct RoleCluster {
    /// The gateways.
    pub edges: Vec<Process>,
    /// The coordinators that are processes of their own. An entry is `None` while its process is
    /// down.
    pub coords: Vec<Option<Process>>,
    /// The data nodes that are processes of their own. An entry is `None` while its process is
    /// down.
    pub nodes: Vec<Option<Process>>,
    /// A client of each gateway.
    pub natives: Vec<Native>,
    /// The addresses of `coords`.
    pub coord_addrs: Vec<String>,
    /// The addresses of `nodes`.
    pub node_addrs: Vec<String>,
    /// The secret of the key `v1`, which signs URLs.
    pub url_secret: String,
    /// The admin token.
    pub admin_token: String,
    /// The working directory of the processes.
    pub dir: PathBuf,
    /// Owns `dir` if that is a temporary directory. This field is declared after the processes, so
    /// that they are killed before the directory is deleted.
    pub home: Option<TempDir>,
    edge_addrs: Vec<String>,
    pub(crate) plan: Plan,
    pub(crate) http: Http,
}

impl RoleCluster {
    /// Returns the first gateway, or the process of `kvfs up`.
    pub fn edge(&self) -> &Process {
        &self.edges[0]
    }

    /// Returns a data node. Fails if it is down.
    pub fn node(&self, nth: usize) -> Result<&Process> {
        self.nodes[nth].as_ref().context("that node is down")
    }

    /// Returns the directory of a data node.
    pub fn node_dir(&self, nth: usize) -> PathBuf {
        self.dir.join(format!("dn{nth}"))
    }

    /// Returns the path of the `strace` output of a coordinator.
    pub fn trace_of(&self, nth: usize) -> PathBuf {
        self.dir.join(format!("trace-coord{nth}"))
    }

    /// Returns the addresses of the coordinators, as `--coord` takes them.
    pub fn coords_list(&self) -> String {
        self.coord_addrs.join(",")
    }

    /// Makes processes that start from now on run the `kvfs` under test, instead of the binary that
    /// the builder was given.
    pub fn upgrade(&mut self) {
        self.plan.binary = None;
    }

    /// Kills a data node with SIGKILL.
    pub async fn kill_node(&mut self, nth: usize) -> Result<()> {
        let node = self.nodes[nth].take();
        Ok(node.context("that node is down")?.kill().await?)
    }

    /// Stops a data node gracefully.
    pub async fn stop_node(&mut self, nth: usize) -> Result<()> {
        let node = self.nodes[nth].take();
        Ok(node.context("that node is down")?.stop().await?)
    }

    /// Starts a data node that is down.
    pub async fn restart_node(&mut self, nth: usize) -> Result<()> {
        self.start_node_on(nth, nth).await
    }

    /// Starts a data node that is down, as if its disk was full.
    pub async fn restart_full_node(&mut self, nth: usize) -> Result<()> {
        let reserve = i64::MAX.to_string();
        self.nodes[nth] = Some(self.launch_node(nth, nth, &reserve).await?);
        Ok(())
    }

    /// Starts a process at the address of node `nth`, but with the data directory of the node
    /// number `directory`.
    pub async fn start_node_on(&mut self, nth: usize, directory: usize) -> Result<()> {
        self.nodes[nth] = Some(self.launch_node(nth, directory, "0").await?);
        Ok(())
    }

    /// Starts one more data node, and does not register it. Returns its number.
    pub async fn start_another(&mut self) -> Result<usize> {
        let nth = self.nodes.len();
        let address = self.plan.choose_address(Role::Node, nth)?;
        self.node_addrs.push(address);
        self.nodes.push(None);
        self.restart_node(nth).await?;
        Ok(nth)
    }

    /// Kills a coordinator with SIGKILL.
    pub async fn kill_coord(&mut self, nth: usize) -> Result<()> {
        let coord = self.coords[nth].take();
        Ok(coord.context("that coordinator is down")?.kill().await?)
    }

    /// Stops a coordinator gracefully.
    pub async fn stop_coord(&mut self, nth: usize) -> Result<()> {
        let coord = self.coords[nth].take();
        Ok(coord.context("that coordinator is down")?.stop().await?)
    }

    /// Starts a coordinator that is down, and waits until it is a member.
    pub async fn restart_coord(&mut self, nth: usize) -> Result<()> {
        self.coords[nth] = Some(self.launch_coord(nth).await?);
        Ok(())
    }

    /// Starts a coordinator that is down without waiting, because it may lack a quorum.
    pub fn spawn_again(&mut self, nth: usize) -> Result<()> {
        self.coords[nth] = Some(self.spawn_coord(nth)?);
        Ok(())
    }

    /// Returns a new process for a coordinator without waiting. It may never become a member.
    pub fn spawn_coord(&self, nth: usize) -> Result<Process> {
        Ok(self.coord_launch(nth)?.spawn()?)
    }

    /// Kills a gateway with SIGKILL.
    pub async fn kill_edge(&mut self, nth: usize) -> Result<()> {
        Ok(self.edges[nth].kill().await?)
    }

    /// Stops a gateway gracefully.
    pub async fn stop_edge(&mut self, nth: usize) -> Result<()> {
        Ok(self.edges[nth].end().await?)
    }

    /// Starts a gateway that is down, and creates a new client for it, because a `kvfs up` gets a
    /// new port at each start.
    pub async fn start_edge(&mut self, nth: usize) -> Result<()> {
        self.edges[nth] = self.launch_edge(nth).await?;
        self.natives[nth] = self.native_of(&self.edges[nth]);
        Ok(())
    }

    /// Stops a gateway gracefully, and starts it again.
    pub async fn restart_edge(&mut self, nth: usize) -> Result<()> {
        self.stop_edge(nth).await?;
        self.start_edge(nth).await
    }

    /// Stops everything gracefully: gateways first, then coordinators, then nodes.
    pub async fn stop_everything(&mut self) -> Result<()> {
        let others = self.coords.iter_mut().chain(&mut self.nodes);
        for process in self.edges.drain(..).chain(others.filter_map(Option::take)) {
            process.stop().await?;
        }
        Ok(())
    }

    /// Does the same as [`Self::stop_everything`], at the end of a test.
    pub async fn stop(mut self) -> Result<()> {
        self.stop_everything().await
    }

    /// Starts everything again at once, as after a power failure.
    pub async fn start_everything(&mut self) -> Result<()> {
        let (nodes, coords, edges) =
            tokio::try_join!(self.all_nodes(), self.all_coords(), self.all_edges())?;
        self.nodes = nodes;
        self.coords = coords;
        self.set_edges(edges);
        Ok(())
    }

    pub(crate) async fn start(plan: Plan, dir: &Path) -> Result<Self> {
        let choose = |role, count| -> Result<Vec<String>> {
            let addresses = (0..count).map(|nth| plan.choose_address(role, nth));
            addresses.collect()
        };
        let (coord_addrs, edge_addrs, node_addrs) = match plan.shape {
            Some(shape) => (
                choose(Role::Coord, shape.coords)?,
                choose(Role::Edge, shape.edges)?,
                choose(Role::Node, shape.nodes)?,
            ),
            None => (Vec::new(), vec!["127.0.0.1:0".into()], Vec::new()),
        };
        let mut cluster = Self {
            edges: Vec::new(),
            coords: Vec::new(),
            nodes: Vec::new(),
            natives: Vec::new(),
            coord_addrs,
            node_addrs,
            url_secret: URL_SECRET.into(),
            admin_token: ADMIN_TOKEN.into(),
            dir: dir.into(),
            home: None,
            edge_addrs,
            http: Http::new(connector(&plan), Arc::new(SystemClock::new()), None),
            plan,
        };

        // Only in a new store can we wait for all nodes. An existing store may have lost some for
        // good.
        let is_up = cluster.plan.shape.is_none();
        let is_new = !(is_up && dir.join("kvfs-data/secrets").exists());
        cluster.nodes = cluster.all_nodes().await?;
        cluster.coords = cluster.all_coords().await?;

        // Start the gateways after all nodes have joined, so that they know all nodes from the
        // beginning. That is impossible if a gateway hosts the coordinator, so that case waits
        // afterwards.
        let is_hosted = cluster.coords.is_empty();
        if !is_hosted {
            cluster.until_complete().await?;
        }
        let edges = cluster.all_edges().await?;
        if is_up {
            cluster.url_secret = cluster.secret_of_up("urlkey")?;
            cluster.admin_token = cluster.secret_of_up("admin-token")?;
        }
        cluster.set_edges(edges);
        if is_hosted && is_new {
            cluster.until_complete().await?;
        }
        Ok(cluster)
    }

    pub(crate) fn secret_of_up(&self, name: &str) -> Result<String> {
        let path = self.dir.join("kvfs-data/secrets").join(name);
        std::fs::read_to_string(&path).with_context(|| path.display().to_string())
    }

    async fn all_nodes(&self) -> Result<Vec<Option<Process>>> {
        let nodes = (0..self.node_addrs.len()).map(|nth| self.launch_node(nth, nth, "0"));
        Ok(try_join_all(nodes).await?.into_iter().map(Some).collect())
    }

    async fn all_coords(&self) -> Result<Vec<Option<Process>>> {
        let coords = (0..self.coord_addrs.len()).map(|nth| self.launch_coord(nth));
        Ok(try_join_all(coords).await?.into_iter().map(Some).collect())
    }

    async fn all_edges(&self) -> Result<Vec<Process>> {
        try_join_all((0..self.edge_addrs.len()).map(|nth| self.launch_edge(nth))).await
    }

    fn set_edges(&mut self, edges: Vec<Process>) {
        self.natives = edges.iter().map(|edge| self.native_of(edge)).collect();
        self.edges = edges;
    }

    fn native_of(&self, edge: &Process) -> Native {
        let clock = Arc::new(SystemClock::new());
        let secret = self.url_secret.as_bytes();
        Native::new(connector(&self.plan), clock, &edge.address, "v1", secret)
    }

    /// Starts a data node that keeps `reserve` bytes free.
    async fn launch_node(&self, nth: usize, directory: usize, reserve: &str) -> Result<Process> {
        let name = format!("dn{directory}");
        let variables = [
            SECRETS[0],
            ("DN_ID", &name),
            ("DN_ADDR", &self.node_addrs[nth]),
            ("DN_DATA_DIR", &name),
            ("DN_RESERVE_BYTES", reserve),
        ];
        let launch = self.launch(Role::Node, nth, &name, &["dn"], &variables)?;
        self.run(Role::Node, nth, launch).await
    }

    async fn launch_coord(&self, nth: usize) -> Result<Process> {
        let launch = self.coord_launch(nth)?;
        if self.plan.traces_syncs {
            let trace = self.trace_of(nth).display().to_string();
            start_by(&[&STRACE[..], &[&trace]].concat(), launch, |_| Ok(())).await
        } else {
            self.run(Role::Coord, nth, launch).await
        }
    }

    fn coord_launch(&self, nth: usize) -> Result<Launch> {
        let name = format!("coord{nth}");
        let address = &self.coord_addrs[nth];
        let url = self.plan.url(self.plan.known_as(Role::Coord, nth, address));
        let peers = self.plan.urls(Role::Coord, &self.coord_addrs);
        let nodes = self.first_nodes();
        let own = [
            ("COORD_ADDR", address.as_str()),
            ("COORD_SELF_URL", &url),
            ("COORD_PEERS", &peers),
            ("COORD_DNS", &nodes),
            ("COORD_DATA_DIR", &name),
        ];
        let variables = [&SECRETS[..], &own].concat();
        self.launch(Role::Coord, nth, &name, &["coord"], &variables)
    }

    async fn launch_edge(&self, nth: usize) -> Result<Process> {
        let address = self.edge_addrs[nth].as_str();
        if self.plan.shape.is_none() {
            let mut arguments = vec!["up", "--addr", address];
            arguments.extend(self.plan.arguments.iter().map(String::as_str));
            let launch = self.launch(Role::Up, nth, "up", &arguments, &[])?;
            return self.run(Role::Up, nth, launch).await;
        }

        let nodes = self.first_nodes();
        let coords = self
            .coord_addrs
            .iter()
            .map(|address| self.plan.url(address));
        let coords = coords.collect::<Vec<_>>().join(",");
        let mut variables = vec![SECRETS[0], SECRETS[1], ("EDGE_ADDR", address)];
        if coords.is_empty() {
            variables.extend([SECRETS[2], ("EDGE_DNS", &nodes), ("EDGE_DATA_DIR", "edge")]);
        } else {
            variables.push(("EDGE_COORD_URL", &coords));
        }
        let name = format!("edge{nth}");
        let launch = self.launch(Role::Edge, nth, &name, &["edge"], &variables)?;
        self.run(Role::Edge, nth, launch).await
    }

    /// Returns the URLs of the nodes that the cluster began with.
    fn first_nodes(&self) -> String {
        let count = self.plan.shape.map_or(0, |shape| shape.nodes);
        self.plan.urls(Role::Node, &self.node_addrs[..count])
    }

    /// Describes a process. The variables of the builder replace the `usual` ones.
    fn launch(
        &self,
        role: Role,
        nth: usize,
        name: &str,
        arguments: &[&str],
        usual: &[(&str, &str)],
    ) -> Result<Launch> {
        let mut variables = usual.to_vec();
        for (name, value) in self.plan.variables(role, nth) {
            variables.retain(|(known, _)| *known != name);
            if !value.is_empty() {
                variables.push((name, value));
            }
        }
        let binary = self.plan.binary()?;
        Ok(launch_of(binary, &self.dir, name, arguments, &variables))
    }

    /// Starts a process in its network, and waits until it is ready.
    fn run(&self, role: Role, nth: usize, launch: Launch) -> BoxFuture<'static, Result<Process>> {
        let network = self.plan.network(role, nth);
        Box::pin(async move {
            let Some(network) = network else {
                return Ok(launch.start().await?);
            };
            start_by(net::WRAPPER, launch, |pid| Ok(net::connect(network, pid)?)).await
        })
    }
}

fn connector(plan: &Plan) -> Arc<dyn Connector> {
    plan.tls.clone().unwrap_or_else(|| Arc::new(TcpConnector))
}
