//! A cluster of `kvfs server` with default settings, as users run it.

use std::ops::{Deref, DerefMut};
use std::path::Path;

use admin_api::repair::DataState;
use anyhow::{Context, Result, ensure};
use client::S3;
use domain::member::server_address;
use futures_util::future::try_join_all;
use tempfile::TempDir;

use crate::machine::Machine;
use crate::wait::eventually;

/// A cluster secret as `openssl rand -hex 32` prints one.
pub const RANDOM_SECRET: &str = "6f1c0b7e93d24a58c7e1f04b2a9d63855e0c7f19b4a2d8e36c51f7a09b3e4d12";

/// The machines `a`, `b`, `c` and so on, in a temporary directory.
pub struct Servers {
    machines: Vec<Machine>,
    /// Contains the machines and their logs. It is dropped after the processes.
    pub home: TempDir,
}

impl Servers {
    /// Creates `count` machines that are off. They share one cluster secret, and each lists all of
    /// them in `--join`.
    pub fn new(count: usize, disks: usize) -> Result<Self> {
        Self::new_in(&std::env::temp_dir(), count, disks)
    }

    /// Does the same as [`Self::new`] below `parent`.
    pub fn new_in(parent: &Path, count: usize, disks: usize) -> Result<Self> {
        let home = tempfile::tempdir_in(parent)?;
        let names = ('a'..='z').take(count);
        let machines = names.map(|name| Machine::new(home.path(), &name.to_string(), disks));
        let mut servers = Self {
            machines: machines.collect::<Result<_>>()?,
            home,
        };
        servers.set("KVFS_CLUSTER_SECRET", RANDOM_SECRET);
        if count > 1 {
            servers.set("KVFS_JOIN", &servers.join_list());
        }
        Ok(servers)
    }

    /// Creates a cluster, and waits until all servers are ready.
    pub async fn started(count: usize, disks: usize) -> Result<Self> {
        let mut servers = Self::new(count, disks)?;
        servers.start().await?;
        Ok(servers)
    }

    /// Lets the first machine generate the secret, and the others join it. Returns the secret.
    pub async fn start_from_token(&mut self) -> Result<String> {
        let first = self[0].set("KVFS_CLUSTER_SECRET", "").set("KVFS_JOIN", "");
        first.start().await?;
        let token = first.kvfs(&["cluster", "token"]).await?;
        let field = |name: &str| token[name].as_str().context("the token lacks a field");
        for other in &mut self[1..] {
            other.set("KVFS_CLUSTER_SECRET", field("secret")?);
            other.set("KVFS_JOIN", field("join")?);
        }
        self.start().await?;
        Ok(field("secret")?.into())
    }

    /// Returns the cluster ports of all machines, for `--join`.
    pub fn join_list(&self) -> String {
        let addresses: Vec<_> = self.iter().map(|server| &*server.cluster_address).collect();
        addresses.join(",")
    }

    /// Sets a variable on all machines. An empty value removes it.
    pub fn set(&mut self, name: &str, value: &str) {
        for machine in self.iter_mut() {
            machine.set(name, value);
        }
    }

    /// Adds a machine that is off, with the settings of the last one.
    pub fn add(&mut self, name: &str, disks: usize) -> Result<&mut Machine> {
        let mut machine = Machine::new(self.home.path(), name, disks)?;
        let last = self.last().context("there is no machine")?;
        machine.variables.clone_from(&last.variables);
        machine
            .set("KVFS_NAME", name)
            .set("KVFS_JOIN", &self.join_list());
        Ok(self.machines.push_mut(machine))
    }

    /// Starts the servers that are off, without waiting.
    pub fn spawn(&mut self) -> Result<()> {
        let mut off = self.iter_mut().filter(|server| server.process.is_none());
        off.try_for_each(Machine::spawn)
    }

    /// Starts the servers that are off, and waits until all are ready.
    pub async fn start(&mut self) -> Result<()> {
        self.spawn()?;
        try_join_all(self.iter_mut().map(Machine::until_ready))
            .await
            .map(drop)
    }

    /// Stops all servers gracefully, at the same time.
    pub async fn stop(&mut self) -> Result<()> {
        let running = self.iter_mut().filter(|server| server.process.is_some());
        try_join_all(running.map(Machine::stop)).await.map(drop)
    }

    /// Kills all servers.
    pub fn kill(&mut self) {
        self.iter_mut().for_each(Machine::kill);
    }

    /// Creates the cluster of most tests: three servers that are all Raft voters, with one disk
    /// each.
    pub async fn three() -> Result<Self> {
        let servers = Self::started(3, 1).await?;
        servers.until_led().await?;
        Ok(servers)
    }

    /// Returns a client with the root key for each server.
    pub fn s3_clients(&self) -> Vec<S3> {
        self.iter().map(Machine::s3).collect()
    }

    /// Waits until three servers vote. Returns the index of the leader.
    pub async fn until_led(&self) -> Result<usize> {
        let machine = self.first_running()?;
        eventually("three servers vote, and one leads", || async {
            let members = machine.admin()?.coordinators().await?;
            ensure!(
                members.iter().filter(|member| member.voter).count() >= 3,
                "{members:?}"
            );
            let leader = members
                .iter()
                .find(|member| member.leader)
                .context("none leads")?;
            let leads = |server: &Machine| server_address(&server.name()) == leader.addr;
            self.iter().position(leads).context("the leader is unknown")
        })
        .await
    }

    /// Waits until all copies exist.
    pub async fn until_safe(&self) -> Result<()> {
        let safe = self.first_running()?.until("the data is safe", |status| {
            status.data.state == DataState::Safe && status.data.arriving == 0
        });
        safe.await.map(drop)
    }

    fn first_running(&self) -> Result<&Machine> {
        self.iter()
            .find(|server| server.process.is_some())
            .context("all are off")
    }
}

impl Deref for Servers {
    type Target = Vec<Machine>;

    fn deref(&self) -> &Vec<Machine> {
        &self.machines
    }
}

impl DerefMut for Servers {
    fn deref_mut(&mut self) -> &mut Vec<Machine> {
        &mut self.machines
    }
}
