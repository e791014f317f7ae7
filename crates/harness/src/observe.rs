//! Asks the processes of a cluster for their state, and waits for states.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use api::Admin;
use api::admin::{ClusterStatus, NodeInfo};
use client::Ask;
use domain::view::Health;
use http::{Method, StatusCode};

use crate::cluster::Cluster;
use crate::plan::Role;

/// Time in which all coordinators of a new cluster must vote. Generous, for busy machines.
const VOTERS_WITHIN: Duration = Duration::from_secs(30);

impl Cluster {
    /// Waits until the coordinators say that node `nth` is up.
    pub async fn until_up(&self, nth: usize) -> Result<()> {
        let address = self.plan.known_as(Role::Node, nth, &self.node_addrs[nth]);
        let is_up = |node: &NodeInfo| node.health == Health::Up;
        let what = format!("node {nth} is up");
        self.operator().until_node(&what, address, is_up).await?;
        Ok(())
    }

    /// Waits until coordinator `nth` says at `/readyz` that it is not ready, for a reason with
    /// `why` in it.
    pub async fn until_waiting(&self, nth: usize, why: &str) -> Result<()> {
        let ask = Ask::new(Method::GET, "/readyz").timeout(Duration::from_millis(500));
        let (begun, mut last) = (Instant::now(), String::new());
        while begun.elapsed() < Duration::from_secs(20) {
            if let Ok(reply) = self.http.send(&self.coord_addrs[nth], &ask).await {
                last = format!("{}: {}", reply.status, String::from_utf8_lossy(&reply.body));
                if reply.status == StatusCode::SERVICE_UNAVAILABLE && last.contains(why) {
                    return Ok(());
                }
            }
            // waits: between two polls
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        bail!("coordinator {nth} does not say {why:?}; it says {last}")
    }

    /// Errs if coordinator `nth` does not say at `/readyz` that it is ready.
    pub async fn ready(&self, nth: usize) -> Result<()> {
        let ask = Ask::new(Method::GET, "/readyz").timeout(Duration::from_millis(500));
        let reply = self.http.send(&self.coord_addrs[nth], &ask).await?;
        match reply.status {
            StatusCode::OK => Ok(()),
            status => bail!("{status}: {}", String::from_utf8_lossy(&reply.body)),
        }
    }

    /// Whether coordinator `nth` says that it leads; `None` if it says nothing.
    pub async fn leads(&self, nth: usize) -> Option<bool> {
        Some(self.role(nth).await? == "leader")
    }

    /// Returns the first running coordinator that reports to lead.
    pub async fn leader(&self) -> Option<usize> {
        for nth in (0..self.coords.len()).filter(|nth| self.coords[*nth].is_some()) {
            if self.leads(nth).await == Some(true) {
                return Some(nth);
            }
        }
        None
    }

    async fn role(&self, nth: usize) -> Option<String> {
        let ask = Ask::new(Method::GET, "/v1/coord/healthz").timeout(Duration::from_millis(300));
        let reply = self.http.send(&self.coord_addrs[nth], &ask).await.ok()?;
        let health: serde_json::Value = serde_json::from_slice(&reply.body).ok()?;
        Some(health["role"].as_str()?.to_string())
    }

    /// The leader, as soon as there is one.
    pub async fn until_led(&self) -> Result<usize> {
        let deadline = Instant::now() + Duration::from_secs(20);
        loop {
            if let Some(leader) = self.leader().await {
                return Ok(leader);
            }
            if Instant::now() > deadline {
                bail!("no coordinator leads for 20 s");
            }
            // waits: between two polls
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Returns the Raft term.
    pub async fn term(&self) -> Result<u64> {
        Ok(self.admin().status().await?.consensus.term)
    }

    /// Waits until all data nodes are stamped and up, and all coordinators vote.
    pub(crate) async fn until_complete(&self) -> Result<()> {
        let has_joined = |node: &NodeInfo| node.health == Health::Up && node.incarnation.is_some();
        let all_joined = |status: &ClusterStatus| {
            status.nodes.len() >= self.nodes.len() && status.nodes.iter().all(has_joined)
        };
        let operator = self.operator();
        operator.until("all nodes have joined", all_joined).await?;

        let begun = Instant::now();
        loop {
            let members = operator.admin.coordinators().await;
            let voters = members.iter().flatten().filter(|member| member.voter);
            if voters.count() >= self.coords.len() {
                return Ok(());
            }
            let is_in_time = begun.elapsed() < VOTERS_WITHIN;
            ensure!(is_in_time, "not all coordinators vote: {members:?}");
            // waits: between two polls
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}
