//! A machine that runs `kvfs server`: its working directory, its disks and its process.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;

use admin_api::endpoints::STATUS;
use admin_api::status::ClusterStatus;
use anyhow::{Context, Result, bail, ensure};
use bootstrap::client_file::ClientFile;
use bootstrap::ports::free_port;
use bootstrap::{Launch, Process, SystemClock};
use client::{Http, HttpAdmin, HttpRequest, Native, S3, TcpConnector};
use demos::net;
use domain::sigv4::AccessKey;
use http::{Method, StatusCode};
use serde_json::Value;
use tokio::process::Command;

use crate::wait::eventually;

/// The id of the root key.
pub const ROOT_USER: &str = "root";
/// The secret of the root key.
pub const ROOT_PASSWORD: &str = "the root password";

/// Lines of the log in an error.
const LOG_LINES: usize = 25;

/// A machine. Changes of its fields apply to the next start. Dropping it kills its process.
pub struct Machine {
    /// The working directory, which contains `kvfs-data`. The log is beside it.
    pub dir: PathBuf,
    /// The mount points of its disks.
    pub disks: Vec<PathBuf>,
    /// The address of the S3 port.
    pub address: String,
    /// The address of the cluster port.
    pub cluster_address: String,
    /// Its network namespace, see [`demos::net`]. `None` for loopback.
    pub network: Option<usize>,
    /// The `kvfs` of the server and of its commands.
    pub binary: PathBuf,
    /// The server's process, or `None` while the machine is off.
    pub process: Option<Process>,
    /// The environment variables of the server. A new machine sets only its name, the root key and
    /// `KVFS_ALLOW_SHARED_DISK`.
    pub variables: BTreeMap<String, String>,
}

impl Machine {
    /// Creates the machine `home/name` with empty disks. It is off.
    pub fn new(home: &Path, name: &str, disks: usize) -> Result<Self> {
        let dir = home.join(name);
        let mut machine = Self {
            disks: (1..=disks).map(|nth| dir.join(format!("d{nth}"))).collect(),
            dir,
            address: format!("127.0.0.1:{}", free_port()?),
            cluster_address: format!("127.0.0.1:{}", free_port()?),
            binary: crate::launch::binary()?,
            network: None,
            process: None,
            variables: BTreeMap::new(),
        };
        machine.set("KVFS_NAME", name);
        machine.set("KVFS_ROOT_USER", ROOT_USER);
        machine.set("KVFS_ROOT_PASSWORD", ROOT_PASSWORD);
        // The disks of a test are directories on one file system, which the server would otherwise
        // refuse.
        machine.set("KVFS_ALLOW_SHARED_DISK", "true");
        machine.create_directories()?;
        Ok(machine)
    }

    /// Returns the name of its directory.
    pub fn name(&self) -> String {
        self.dir
            .file_name()
            .unwrap_or_default()
            .display()
            .to_string()
    }

    /// Returns the data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("kvfs-data")
    }

    /// Sets a variable. An empty value removes it.
    pub fn set(&mut self, name: &str, value: &str) -> &mut Self {
        if value.is_empty() {
            self.variables.remove(name);
        } else {
            self.variables.insert(name.into(), value.into());
        }
        self
    }

    /// Gives it a network namespace of its own, with the default ports.
    pub fn move_to_network(&mut self, network: usize) {
        self.network = Some(network);
        self.address = format!("{}:9000", net::address(network));
        self.cluster_address = format!("{}:9002", net::address(network));
    }

    /// Starts the server without waiting.
    pub fn spawn(&mut self) -> Result<()> {
        ensure!(self.process.is_none(), "{} runs already", self.name());
        let ports = [
            "--addr",
            &self.address,
            "--cluster-addr",
            &self.cluster_address,
        ];
        let words = ["server"].into_iter().chain(ports).map(String::from);
        let disks = self.disks.iter().map(|disk| disk.display().to_string());
        let launch = Launch {
            name: self.name(),
            binary: self.binary.clone(),
            wrapper: self
                .network
                .iter()
                .flat_map(|_| net::WRAPPER)
                .map(ToString::to_string)
                .collect(),
            arguments: words.chain(disks).collect(),
            variables: self.variables.clone().into_iter().collect(),
            dir: self.dir.clone(),
            logs: self.dir.parent().context("it has no parent")?.into(),
        };
        crate::logs::hold(&self.dir.with_extension("log"));
        let process = self.process.insert(launch.spawn()?);
        if let Some(network) = self.network {
            net::connect(network, process.id())?;
            process.begin()?;
        }
        Ok(())
    }

    /// Starts the server, and waits for `kvfs ready`.
    pub async fn start(&mut self) -> Result<()> {
        self.spawn()?;
        self.until_ready().await
    }

    /// Waits for `kvfs ready`. Fails at once if the server ends.
    pub async fn until_ready(&mut self) -> Result<()> {
        let mut process = self.process.take().context("it is off")?;
        let arguments = ["ready", "--wait", "2m", "--endpoint", &self.address];
        let ready = tokio::select! {
            ready = self.kvfs(&arguments) => ready.map(drop),
            status = process.ended() => Err(anyhow::anyhow!("it ended with {}", status?)),
        };
        self.process = Some(process);
        ready.with_context(|| self.end_of_log())
    }

    /// Starts a server that must end with an error. Returns what it has printed.
    pub async fn refused_start(&mut self) -> Result<String> {
        let known = self.log().len();
        self.spawn()?;
        let mut process = self.process.take().context("it is off")?;
        ensure!(
            process.until_ready().await.is_err(),
            "the start was not refused"
        );
        match process.status()? {
            Some(status) if !status.success() => Ok(self.log().split_off(known)),
            _ => bail!("the start was not refused; {}", self.end_of_log()),
        }
    }

    /// Stops the server gracefully.
    pub async fn stop(&mut self) -> Result<()> {
        Ok(self.process.take().context("it is off")?.stop().await?)
    }

    /// Kills the server with SIGKILL, if it runs.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Kills the server, and removes its data directory.
    pub fn lose_data_dir(&mut self) -> Result<()> {
        self.kill();
        Ok(std::fs::remove_dir_all(self.data_dir())?)
    }

    /// Kills the server, and exchanges the machine for an empty one with the same settings.
    pub fn exchange(&mut self) -> Result<()> {
        self.kill();
        std::fs::remove_dir_all(&self.dir)?;
        self.create_directories()
    }

    /// Runs a command in the working directory, without any variable.
    pub async fn run(&self, arguments: &[&str]) -> Result<Output> {
        let mut command = Command::new(&self.binary);
        command.args(arguments).current_dir(&self.dir).env_clear();
        Ok(command.kill_on_drop(true).output().await?)
    }

    /// Runs a command that must succeed, and returns its JSON.
    pub async fn kvfs(&self, arguments: &[&str]) -> Result<Value> {
        let output = self
            .run(&[arguments, &["--output", "json"]].concat())
            .await?;
        ensure!(
            output.status.success(),
            "{}$ kvfs {arguments:?}: {output:?}",
            self.name()
        );
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    /// Returns a client with the root key.
    pub fn s3(&self) -> S3 {
        self.s3_with(ROOT_USER, ROOT_PASSWORD)
    }

    /// Returns a client that streams bodies through S3, with the root key.
    pub fn streaming_s3(&self) -> Native {
        // S3 requests do not use the key that signs URLs, so leave it empty.
        crate::clients::native(&self.address, "", "").over_s3(AccessKey {
            id: ROOT_USER.into(),
            secret: ROOT_PASSWORD.into(),
            region: "us-east-1".into(),
        })
    }

    /// Returns its process, or an error if it is off.
    pub fn running(&self) -> Result<&Process> {
        self.process.as_ref().context("it is off")
    }

    /// Returns a client with another key.
    pub fn s3_with(&self, id: &str, secret: &str) -> S3 {
        let key = AccessKey {
            id: id.into(),
            secret: secret.into(),
            region: "us-east-1".into(),
        };
        crate::clients::s3(&self.address, &key)
    }

    /// Returns a client for the admin API, with the admin token from `client.toml` in the data
    /// directory.
    pub fn admin(&self) -> Result<HttpAdmin> {
        Ok(HttpAdmin::new(
            http(),
            vec![self.address.clone()],
            self.admin_token()?,
        ))
    }

    /// Returns the text of `/metrics`.
    pub async fn metrics(&self) -> Result<String> {
        let request = HttpRequest::new(Method::GET, "/metrics")
            .header("authorization", format!("Bearer {}", self.admin_token()?));
        let reply = http().send(&self.address, &request).await?;
        Ok(String::from_utf8_lossy(&reply.body).into())
    }

    /// Sends a GET without credentials to the S3 port.
    pub async fn probe(&self, path: &str) -> Result<(StatusCode, String)> {
        let reply = http()
            .send(&self.address, &HttpRequest::new(Method::GET, path))
            .await?;
        Ok((reply.status, String::from_utf8_lossy(&reply.body).into()))
    }

    /// Waits until the health check at `path` fails for a reason that contains `why`.
    pub async fn until_unready(&self, path: &str, why: &str) -> Result<()> {
        self.eventually(&format!("{path} says {why:?}"), || async {
            let (status, text) = self.probe(path).await?;
            ensure!(
                status.is_server_error() && text.contains(why),
                "{status}: {text}"
            );
            Ok(())
        })
        .await
    }

    /// Waits until the cluster's status meets a condition.
    pub async fn until(
        &self,
        what: &str,
        holds: impl Fn(&ClusterStatus) -> bool,
    ) -> Result<ClusterStatus> {
        self.eventually(what, || async {
            let status = self.admin()?.fetch(&STATUS).await?;
            ensure!(holds(&status), "{status:?}");
            Ok(status)
        })
        .await
    }

    /// Does the same as [`eventually`], and adds the end of the log to its error.
    pub async fn eventually<T, F>(&self, what: &str, attempt: impl FnMut() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        eventually(what, attempt)
            .await
            .with_context(|| self.end_of_log())
    }

    /// Returns the output of all its starts.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.with_extension("log")).unwrap_or_default()
    }

    /// Reads the admin token from the data directory.
    pub fn admin_token(&self) -> Result<String> {
        ClientFile::read(&self.data_dir().join("client.toml"))?
            .admin_token
            .context("no admin token")
    }

    fn end_of_log(&self) -> String {
        let log = self.log();
        let lines: Vec<_> = log
            .lines()
            .filter(|line| !line.contains(" access: "))
            .collect();
        let last = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
        format!("the log of {} ends with:\n{last}\n", self.name())
    }

    fn create_directories(&self) -> Result<()> {
        let mut all = self.disks.iter().chain([&self.dir]);
        Ok(all.try_for_each(std::fs::create_dir_all)?)
    }
}

/// Returns a client without credentials.
pub fn http() -> Http {
    Http::new(Arc::new(TcpConnector), Arc::new(SystemClock::new()), None)
}
