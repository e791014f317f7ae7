//! Waits for states of a cluster, as its admin API reports them.

use std::sync::Arc;

use admin_api::endpoints::STATUS;
use admin_api::status::{ClusterStatus, NodeInfo};
use anyhow::{Context, Result, ensure};
use bootstrap::SystemClock;
use client::{Http, HttpAdmin, TcpConnector};

use crate::wait::eventually;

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

    /// Waits until the status meets a condition.
    pub async fn until(
        &self,
        what: &str,
        holds: impl Fn(&ClusterStatus) -> bool,
    ) -> Result<ClusterStatus> {
        eventually(what, || async {
            let status = self.admin.fetch(&STATUS).await?;
            ensure!(holds(&status), "the status is {status:?}");
            Ok(status)
        })
        .await
    }

    /// Waits until the node at `addr` meets a condition.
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

    /// Waits until the garbage collector has made `passes` more passes. Depending on the settings,
    /// each pass also compares the files on the disks with the metadata.
    pub async fn until_collected(&self, passes: u64) -> Result<()> {
        let before = self.admin.fetch(&STATUS).await?.gc.passes;
        self.until("garbage is collected", |status| {
            status.gc.passes >= before + passes
        })
        .await
        .map(drop)
    }
}
