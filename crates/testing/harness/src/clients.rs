//! Clients for the APIs of a cluster.

use std::process::Output;
use std::sync::Arc;
use std::time::Duration;

use admin_api::endpoints::PUT_ACCESS_KEY;
use admin_api::keys::{NewAccessKey, access_key_id};
use anyhow::{Context, Result, bail};
use bootstrap::SystemClock;
use client::{Http, HttpAdmin, Native, S3, TcpConnector};
use domain::sigv4::AccessKey;
use iam::ADMIN;
use tokio::process::Command;

use crate::cluster::RoleCluster;
use crate::launch::SECRETS;
use crate::operator::Operator;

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

impl RoleCluster {
    /// Returns a client of the first gateway.
    pub fn native(&self) -> &Native {
        &self.natives[0]
    }

    /// Returns a client of any process, without credentials.
    pub fn http(&self) -> &Http {
        &self.http
    }

    /// Returns a client for the admin API of the coordinators.
    pub fn admin(&self) -> HttpAdmin {
        let addresses = if self.coord_addrs.is_empty() {
            vec![self.edge().address.clone()]
        } else {
            self.coord_addrs.clone()
        };
        HttpAdmin::new(self.http.clone(), addresses, &self.admin_token)
    }

    /// Returns the admin client in a wrapper whose methods wait for states of the cluster.
    pub fn operator(&self) -> Operator {
        Operator {
            admin: self.admin(),
        }
    }

    /// Returns an access key for S3: the first one of `kvfs up`, or else a new one. Its user owns
    /// all buckets that were created without S3.
    pub async fn access_key(&self) -> Result<AccessKey> {
        let secret = if self.plan.shape.is_none() {
            self.secret_of_up("access-key")?
        } else {
            let secret = "the secret access key of a cluster under test";
            let key = NewAccessKey {
                id: access_key_id(secret),
                secret: secret.into(),
                user: ADMIN.into(),
            };
            self.admin().send(&PUT_ACCESS_KEY, &key).await?;
            key.secret
        };
        Ok(AccessKey {
            id: access_key_id(&secret),
            secret: secret.into_bytes(),
            region: "us-east-1".into(),
        })
    }

    /// Returns a client for the S3 API of the first gateway.
    pub async fn s3(&self) -> Result<S3> {
        Ok(s3(&self.edge().address, &self.access_key().await?))
    }

    /// Returns a client for the S3 API of each gateway.
    pub async fn s3_clients(&self) -> Result<Vec<S3>> {
        let key = self.access_key().await?;
        let edges = self.edges.iter();
        Ok(edges.map(|edge| s3(&edge.address, &key)).collect())
    }

    /// Runs `kvfs` in the directory of the cluster, as its operator. Returns its standard output.
    pub async fn kvfs(&self, arguments: &[&str]) -> Result<String> {
        self.kvfs_within(arguments, Duration::from_secs(120)).await
    }

    /// Does the same as [`Self::kvfs`] with another time limit.
    pub async fn kvfs_within(&self, arguments: &[&str], limit: Duration) -> Result<String> {
        let mut command = Command::new(self.plan.binary()?);
        command.args(arguments).current_dir(&self.dir).env_clear();
        // A `kvfs up` writes its secrets to `client.toml`, where commands find them. Other clusters
        // must pass them as variables.
        if self.plan.shape.is_some() {
            command.envs(SECRETS);
        }
        let output = tokio::time::timeout(limit, command.output()).await;
        let Output {
            status,
            stdout,
            stderr,
        } = output.context("kvfs takes too long")??;

        let printed = String::from_utf8_lossy(&stdout).into_owned();
        if !status.success() {
            let errors = String::from_utf8_lossy(&stderr);
            bail!("kvfs {}: {printed}{}", arguments.join(" "), errors.trim());
        }
        Ok(printed)
    }
}
