//! Asks the processes of a cluster for their state, and waits for states.

use std::time::Duration;

use admin_api::endpoints::STATUS;
use admin_api::status::{ClusterStatus, NodeInfo};
use anyhow::{Context, Result, bail, ensure};
use client::HttpRequest;
use domain::view::Health;
use futures_util::stream::{FuturesUnordered, StreamExt};
use http::{Method, StatusCode};

use crate::cluster::RoleCluster;
use crate::plan::Role;
use crate::wait::eventually;

impl RoleCluster {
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
        let request = HttpRequest::new(Method::GET, "/readyz");
        eventually(&format!("coordinator {nth} says {why:?}"), || async {
            let reply = self.http.send(&self.coord_addrs[nth], &request).await?;
            let text = String::from_utf8_lossy(&reply.body);
            let is_unready = reply.status == StatusCode::SERVICE_UNAVAILABLE;
            ensure!(is_unready && text.contains(why), "{}: {text}", reply.status);
            Ok(())
        })
        .await
    }

    /// Fails unless coordinator `nth` reports at `/readyz` that it is ready.
    pub async fn ready(&self, nth: usize) -> Result<()> {
        let request = HttpRequest::new(Method::GET, "/readyz");
        let reply = self.http.send(&self.coord_addrs[nth], &request).await?;
        match reply.status {
            StatusCode::OK => Ok(()),
            status => bail!("{status}: {}", String::from_utf8_lossy(&reply.body)),
        }
    }

    /// Returns whether coordinator `nth` reports that it leads, or `None` if it does not respond.
    pub async fn leads(&self, nth: usize) -> Option<bool> {
        Some(self.role(nth).await? == "leader")
    }

    /// Returns a running coordinator that reports to be the leader. All are asked concurrently, so
    /// that a paused one cannot delay the result.
    pub async fn leader(&self) -> Option<usize> {
        let running = (0..self.coords.len()).filter(|nth| self.coords[*nth].is_some());
        let mut responses: FuturesUnordered<_> = running
            .map(|nth| async move { (nth, self.leads(nth).await) })
            .collect();
        while let Some((nth, leads)) = responses.next().await {
            if leads == Some(true) {
                return Some(nth);
            }
        }
        None
    }

    async fn role(&self, nth: usize) -> Option<String> {
        let request =
            HttpRequest::new(Method::GET, "/v1/coord/healthz").timeout(Duration::from_secs(10));
        let reply = self
            .http
            .send(&self.coord_addrs[nth], &request)
            .await
            .ok()?;
        let health: serde_json::Value = serde_json::from_slice(&reply.body).ok()?;
        Some(health["role"].as_str()?.to_string())
    }

    /// Waits until there is a leader, and returns it.
    pub async fn until_led(&self) -> Result<usize> {
        eventually("a coordinator leads", || async {
            self.leader().await.context("none does")
        })
        .await
    }

    /// Returns the Raft term.
    pub async fn term(&self) -> Result<u64> {
        Ok(self.admin().fetch(&STATUS).await?.consensus.term)
    }

    /// Waits until all data nodes are formatted and up, and all coordinators are Raft voters.
    pub(crate) async fn until_complete(&self) -> Result<()> {
        let has_joined = |node: &NodeInfo| node.health == Health::Up && node.incarnation.is_some();
        let all_joined = |status: &ClusterStatus| {
            status.nodes.len() >= self.nodes.len() && status.nodes.iter().all(has_joined)
        };
        let operator = self.operator();
        operator.until("all nodes have joined", all_joined).await?;

        eventually("all coordinators vote", || async {
            let members = operator.admin.coordinators().await;
            let voters = members.iter().flatten().filter(|member| member.voter);
            ensure!(voters.count() >= self.coords.len(), "{members:?}");
            Ok(())
        })
        .await
    }
}
