//! Describes a cluster and starts it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use client::Connector;
use futures_util::future::BoxFuture;
use tempfile::TempDir;

use crate::cluster::RoleCluster;
use crate::plan::{Plan, Role, Shape, Variable};

/// The description of a cluster that has not started yet.
#[must_use]
pub struct Builder(Plan);

impl RoleCluster {
    /// Describes a `kvfs up`. Its process is the only gateway of the cluster.
    pub fn up() -> Builder {
        Builder(Plan::default())
    }

    /// Describes a cluster with one process for each data node, coordinator and gateway.
    pub fn of(shape: Shape) -> Builder {
        Builder(Plan {
            shape: Some(shape),
            ..Plan::default()
        })
    }

    /// Describes data nodes and one gateway, which hosts the coordinator in the directory `edge`.
    pub fn hosted(nodes: usize) -> Builder {
        Self::of(Shape {
            coords: 0,
            edges: 1,
            nodes,
        })
    }
}

impl Builder {
    /// Adds arguments of `kvfs up`.
    pub fn arguments(mut self, arguments: &[&str]) -> Self {
        let arguments = arguments.iter().map(ToString::to_string);
        self.0.arguments.extend(arguments);
        self
    }

    /// Sets variables of all processes of a role. An empty value removes a variable that the
    /// harness sets, such as the cluster secret.
    pub fn variables(self, role: Role, variables: &[(&str, &str)]) -> Self {
        self.set(role, None, variables)
    }

    /// Sets variables of one process.
    pub fn variables_of(self, role: Role, nth: usize, variables: &[(&str, &str)]) -> Self {
        self.set(role, Some(nth), variables)
    }

    /// Makes a process listen at `address`.
    pub fn address(mut self, role: Role, nth: usize, address: &str) -> Self {
        self.0.addresses.insert((role, nth), address.into());
        self
    }

    /// Registers a data node or a coordinator under the address of a proxy. Gateways still reach
    /// coordinators directly.
    pub fn proxy(mut self, role: Role, nth: usize, address: &str) -> Self {
        self.0.proxies.insert((role, nth), address.into());
        self
    }

    /// Runs this `kvfs` binary instead of [`binary`](crate::binary), until
    /// [`RoleCluster::upgrade`] is called.
    pub fn binary(mut self, binary: PathBuf) -> Self {
        self.0.binary = Some(binary);
        self
    }

    /// Uses `https` between the processes, and `connector` for the native and the admin client. The
    /// certificates of the processes are set with [`Self::variables`].
    pub fn tls(mut self, connector: Arc<dyn Connector>) -> Self {
        self.0.tls = Some(connector);
        self
    }

    /// Gives each process a network of its own, see [`demos::net`]. Coordinator N has network N.
    pub fn namespaces(mut self) -> Self {
        self.0.has_namespaces = true;
        self
    }

    /// Makes `strace` write the syncs of each coordinator to [`RoleCluster::trace_of`].
    pub fn trace_syncs(mut self) -> Self {
        self.0.traces_syncs = true;
        self
    }

    /// Starts the cluster in `dir`. A `kvfs up` continues with the data that it finds there.
    pub fn start(self, dir: &Path) -> BoxFuture<'_, Result<RoleCluster>> {
        Box::pin(RoleCluster::start(self.0, dir))
    }

    /// Starts the cluster in a temporary directory, which is deleted with it.
    pub async fn start_in(self, home: TempDir) -> Result<RoleCluster> {
        let mut cluster = self.start(home.path()).await?;
        cluster.home = Some(home);
        Ok(cluster)
    }

    fn set(mut self, role: Role, nth: Option<usize>, variables: &[(&str, &str)]) -> Self {
        for (name, value) in variables {
            self.0.variables.push(Variable {
                role,
                nth,
                name: name.to_string(),
                value: value.to_string(),
            });
        }
        self
    }
}
