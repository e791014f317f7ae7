//! `kvfs up --processes`: the same store as separate processes, which can be stopped, killed and
//! watched.
//!
//! Each data node, the coordinator and the gateway is a child process with a supervisor task. A
//! process that ends is restarted, with a growing pause. After exit code [`EXIT_POISONED`] it is
//! not restarted, because an operator must check its disk. Ctrl-c only reaches this process, which
//! then stops gateway, coordinator and nodes in this order.
//!
//! The metadata records the addresses of the data nodes, so they must not change. The ports are
//! therefore chosen at the first start, and saved in `ports.toml`.

use std::path::PathBuf;
use std::process::{ExitCode, ExitStatus};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bootstrap::client_file::ClientFile;
use bootstrap::ports::free_port;
use bootstrap::settings::{Resolved, Sources};
use bootstrap::{Launch, Process, ProcessError, RealDisk, shutdown};
use client::{Http, HttpAdmin, TcpConnector};
use platform::poison::EXIT_POISONED;
use platform::retry::Backoff;
use serde::{Deserialize, Serialize};
use server::Platform;
use server::data_dir::{DataDir, GeneratedSecrets, add_first_key, node_name};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::config;
use super::up::{region, say_next, self_test};
use crate::commands::serve::write_ready_file;
use crate::settings::Settings;
use crate::settings::declared::{self, Role};

/// First and longest pause before a restart. The pause doubles with each restart, and is reset once
/// a process has run for longer than the longest pause.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// Runs until ctrl-c, or until a child's disk fails.
pub async fn run(sources: Sources) -> Result<ExitCode> {
    let begun = Instant::now();
    let (settings, resolved) = config::up(sources)?;
    let stop = shutdown::on_signals()?;
    let platform = Platform::real();
    let data_dir = DataDir::real(settings.config.data_dir.clone());
    if data_dir.meta().exists() && !data_dir.ports_file().exists() {
        bail!(
            "{} was made by `kvfs up` without --processes; start it that way, or choose another \
            --data-dir",
            data_dir.path.display()
        );
    }

    let secrets = data_dir.prepare(&*platform.entropy)?;
    let _lock = platform.disk.lock(&data_dir.path).with_context(|| {
        format!(
            "another process runs in {}; stop it, or choose another --data-dir",
            data_dir.path.display()
        )
    })?;
    let ports = Ports::of(&data_dir, settings.config.disks.len() as u32)?;
    let plan = Plan {
        binary: std::env::current_exe()?,
        data_dir: &data_dir,
        secrets: &secrets,
        settings: &settings,
        resolved: &resolved,
        ports,
    };

    let mut supervisor = Supervisor::default();
    let outcome = tokio::select! {
        outcome = plan.start(&mut supervisor) => outcome,
        () = stop.cancelled() => Err(anyhow::anyhow!("stopped before the store was ready")),
    };

    let served = match outcome {
        Ok(address) => serve(&platform, &plan, &mut supervisor, &address, stop, begun).await,
        Err(error) => Err(error),
    };

    supervisor.stop().await;
    served
}

async fn serve(
    platform: &Platform,
    plan: &Plan<'_>,
    supervisor: &mut Supervisor,
    address: &str,
    stop: CancellationToken,
    begun: Instant,
) -> Result<ExitCode> {
    let (data_dir, secrets, settings) = (plan.data_dir, plan.secrets, plan.settings);
    let (kid, secret) = data_dir.client_key(secrets);
    let http = Http::new(Arc::new(TcpConnector), platform.clock.clone(), None);
    let admin = HttpAdmin::new(http, vec![address.to_string()], secrets.admin.expose_text());
    let client = ClientFile {
        endpoint: address.to_string(),
        admin: None,
        kid,
        secret,
        admin_token: Some(secrets.admin.expose_text()),
        access_secret: add_first_key(&admin, data_dir, &secrets.access).await?,
        region: region(&settings.config),
    };

    client.write(&data_dir.client_file())?;
    self_test(platform, &client)
        .await
        .context("self-test failed: could not write and read back a test object")?;
    println!(
        "kvfs is ready on http://{address} after {} ms: {} processes, data and logs in {}",
        begun.elapsed().as_millis(),
        supervisor.members.len(),
        settings.config.data_dir.display()
    );
    supervisor
        .members
        .iter()
        .for_each(|member| println!("  {}", member.line));
    say_next(address, &settings.config);
    write_ready_file(settings, address)?;
    loop {
        tokio::select! {
            () = stop.cancelled() => return Ok(ExitCode::SUCCESS),
            news = supervisor.news.1.recv() => match news {
                Some(News::Again(line)) => println!("  {line}"),
                Some(News::Poisoned(name)) => {
                    tracing::error!(name,
                        "the disk of a process has failed, so the process is not started again; \
                         check the disk");
                    // The store works without a node, but not without the coordinator or the
                    // gateway.
                    if !name.starts_with("node-") {
                        return Ok(ExitCode::from(EXIT_POISONED));
                    }
                }
                // The channel never closes, because `supervisor` contains the sender.
                None => return Ok(ExitCode::SUCCESS),
            },
        }
    }
}

/// The saved ports.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Ports {
    coordinator: u16,
    nodes: Vec<u16>,
}

impl Ports {
    /// Returns the saved ports, and new ones if there are too few.
    fn of(data_dir: &DataDir, nodes: u32) -> Result<Self> {
        let path = data_dir.ports_file();
        let mut ports: Self = match std::fs::read_to_string(&path) {
            Ok(text) => {
                toml::from_str(&text).with_context(|| format!("reading {}", path.display()))?
            }
            Err(_) => Self::default(),
        };

        if ports.coordinator == 0 {
            ports.coordinator = free_port()?;
        }
        while ports.nodes.len() < nodes as usize {
            ports.nodes.push(free_port()?);
        }
        let text = toml::to_string(&ports)?;
        platform::disk::replace(&RealDisk, &path, text.as_bytes())
            .with_context(|| format!("writing {}", path.display()))?;
        Ok(ports)
    }

    fn node_addresses(&self) -> String {
        self.nodes
            .iter()
            .map(|port| format!("127.0.0.1:{port}"))
            .collect::<Vec<_>>()
            .join(",")
    }
}

/// The processes to start.
struct Plan<'a> {
    binary: PathBuf,
    data_dir: &'a DataDir,
    secrets: &'a GeneratedSecrets,
    settings: &'a Settings,
    /// The same settings as text, for the child processes.
    resolved: &'a [Resolved],
    ports: Ports,
}

impl Plan<'_> {
    /// Starts the nodes, the coordinator and the gateway. Returns the gateway's address.
    async fn start(&self, supervisor: &mut Supervisor) -> Result<String> {
        let mut nodes = Vec::new();
        for (nth, port) in (1..).zip(&self.ports.nodes) {
            let name = node_name(nth);
            let own = [
                ("ID", name.clone()),
                ("ADDR", format!("127.0.0.1:{port}")),
                ("DATA_DIR", self.data_dir.node(&name).display().to_string()),
            ];
            nodes.push(supervisor.add(self.process_spec(&name, ("dn", declared::DN), &own)));
        }

        for node in nodes {
            supervisor.settled(node).await?;
        }
        let coordinator = supervisor.add(self.coordinator());
        supervisor.settled(coordinator).await?;
        let gateway = supervisor.add(self.gateway());
        supervisor.settled(gateway).await
    }

    fn coordinator(&self) -> Launch {
        let own = [
            ("ADDR", format!("127.0.0.1:{}", self.ports.coordinator)),
            ("DATA_DIR", self.data_dir.meta().display().to_string()),
            ("DNS", self.ports.node_addresses()),
        ];
        self.process_spec("coordinator", ("coord", declared::COORD), &own)
    }

    fn gateway(&self) -> Launch {
        let coordinator = format!("http://127.0.0.1:{}", self.ports.coordinator);
        let own = [
            ("ADDR", self.settings.config.addr.clone()),
            ("COORD_URL", coordinator),
        ];
        let mut launch = self.process_spec("gateway", ("edge", declared::EDGE), &own);

        // Leave out the settings of an embedded coordinator. The coordinator is a separate process
        // here, so the gateway would warn about them.
        for name in declared::of_own_coordinator() {
            let unused = declared::EDGE.variable(name);
            launch.variables.retain(|(name, _)| *name != unused);
        }
        launch
    }

    /// Describes how to launch a child process. It gets its `own` settings, and inherits those
    /// settings of `kvfs up` that its role has too.
    fn process_spec(
        &self,
        name: &str,
        (command, role): (&'static str, Role),
        own: &[(&str, String)],
    ) -> Launch {
        let shared = role.all().filter(|setting| {
            setting.name != "READY_FILE" && !own.iter().any(|(name, _)| *name == setting.name)
        });
        let shared = shared.filter_map(|setting| {
            let variable = declared::UP.variable(setting.name);
            let of_up = self.resolved.iter().find(|one| one.name == variable)?;
            Some((setting.name, of_up.value.clone()))
        });
        let settings = shared.chain(own.iter().cloned());
        let mut variables: Vec<_> = settings
            .map(|(name, value)| (role.variable(name), value))
            .collect();

        let secrets = [
            ("KVFS_CLUSTER_SECRET", self.secrets.cluster.expose_text()),
            ("KVFS_ADMIN_TOKEN", self.secrets.admin.expose_text()),
            ("EDGE_URLKEY_SECRET", self.secrets.url_key.expose_text()),
        ];
        let is_inherited = |name: &str| {
            ["KVFS_LOG", "KVFS_LOG_FORMAT", "PATH"].contains(&name) || name.starts_with("OTEL_")
        };
        let inherited = std::env::vars_os().filter_map(|(name, value)| {
            let name = name.into_string().ok().filter(|name| is_inherited(name))?;
            Some((name, value.into_string().ok()?))
        });
        let metrics = self.settings.config.metrics.token.iter();
        let metrics = metrics.map(|token| ("KVFS_METRICS_TOKEN", token.expose_text()));
        let secrets = secrets.into_iter().chain(metrics);
        variables.extend(secrets.map(|(name, value)| (name.to_string(), value)));
        variables.extend(inherited);
        Launch {
            name: name.to_string(),
            binary: self.binary.clone(),
            wrapper: Vec::new(),
            arguments: vec![command.to_string()],
            variables,
            dir: ".".into(),
            logs: self.data_dir.path.join("logs"),
        }
    }
}

/// Pins the listen address in `launch`, so that a restart keeps the port even if the system has
/// chosen it.
fn stay_at(launch: &mut Launch, address: &str) {
    let mut variables = launch.variables.iter_mut();
    if let Some((_, value)) = variables.find(|(name, _)| name.ends_with("_ADDR")) {
        *value = address.to_string();
    }
}

/// Returns whether a process ended because its disk failed. Then an operator must check it first.
pub fn is_poisoned(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref();
    matches!(error, Some(ProcessError::Ended { status, .. }) if has_bad_disk(*status))
}

fn has_bad_disk(status: ExitStatus) -> bool {
    status.code() == Some(i32::from(EXIT_POISONED))
}

/// Messages of the supervisors.
enum News {
    /// A process was restarted.
    Again(String),
    /// The disk of a process failed.
    Poisoned(String),
}

/// A process and its supervisor.
struct Member {
    line: String,
    stop: CancellationToken,
    started: Option<oneshot::Receiver<Result<(String, String)>>>,
    supervisor: JoinHandle<()>,
}

/// All processes.
struct Supervisor {
    members: Vec<Member>,
    news: (mpsc::Sender<News>, mpsc::Receiver<News>),
}

impl Default for Supervisor {
    fn default() -> Self {
        Self {
            members: Vec::new(),
            news: mpsc::channel(64),
        }
    }
}

impl Supervisor {
    /// Starts a process with a supervisor. Returns its index.
    fn add(&mut self, launch: Launch) -> usize {
        let (stop, (tell, started)) = (CancellationToken::new(), oneshot::channel());
        let supervisor = tokio::spawn(supervise(launch, tell, stop.clone(), self.news.0.clone()));
        self.members.push(Member {
            line: String::new(),
            stop,
            started: Some(started),
            supervisor,
        });
        self.members.len() - 1
    }

    /// Waits until the process is ready for the first time. Returns its address.
    async fn settled(&mut self, number: usize) -> Result<String> {
        let member = &mut self.members[number];
        let started = member.started.take().context("it was waited for before")?;
        let (line, address) = started.await.context("its supervisor ended")??;
        member.line = line;
        Ok(address)
    }

    /// Stops all processes in reverse order.
    async fn stop(self) {
        for member in self.members.into_iter().rev() {
            member.stop.cancel();
            member.supervisor.await.ok();
        }
    }
}

async fn supervise(
    mut launch: Launch,
    first: oneshot::Sender<Result<(String, String)>>,
    stop: CancellationToken,
    news: mpsc::Sender<News>,
) {
    let started = tokio::select! {
        started = launch.start() => started,
        () = stop.cancelled() => return,
    };

    let mut process = match started {
        Ok(process) => {
            stay_at(&mut launch, &process.address);
            let line = describe(&launch.name, &process);
            if first.send(Ok((line, process.address.clone()))).is_err() {
                return end(process).await;
            }
            process
        }
        Err(error) => return drop(first.send(Err(error.into()))),
    };

    let mut backoff = Backoff::new(PAUSES.0, PAUSES.1);
    loop {
        let begun = Instant::now();
        let status = tokio::select! {
            status = process.ended() => status,
            () = stop.cancelled() => return end(process).await,
        };
        if matches!(status, Ok(status) if has_bad_disk(status)) {
            return drop(news.send(News::Poisoned(launch.name)).await);
        }
        tracing::warn!(
            name = launch.name,
            ?status,
            "a process ended; starting it again"
        );
        if begun.elapsed() > PAUSES.1 {
            backoff.reset();
        }

        process = loop {
            tokio::select! {
                () = tokio::time::sleep(backoff.next_pause()) => {}
                () = stop.cancelled() => return,
            }
            let started = tokio::select! {
                started = launch.start() => started,
                () = stop.cancelled() => return,
            };
            match started {
                Ok(process) => {
                    let line = describe(&launch.name, &process);
                    news.send(News::Again(line)).await.ok();
                    break process;
                }
                Err(ProcessError::Ended { status, .. }) if has_bad_disk(status) => {
                    return drop(news.send(News::Poisoned(launch.name)).await);
                }
                Err(error) => tracing::warn!(%error, "a process failed to start"),
            }
        };
    }
}

fn describe(name: &str, process: &Process) -> String {
    format!("{name:<12} pid {:<8} {}", process.id(), process.address)
}

async fn end(process: Process) {
    if let Err(error) = process.stop().await {
        tracing::warn!(%error, "a process did not stop cleanly");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_different_and_stay() {
        let data_dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::real(data_dir.path().to_path_buf());
        let ports = Ports::of(&data_dir, 5).unwrap();
        let mut all = ports.nodes.clone();
        all.push(ports.coordinator);
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), 6);
        assert!(
            all.iter()
                .all(|port| bootstrap::ports::PORTS.contains(port)),
            "{all:?}"
        );
        assert_eq!(Ports::of(&data_dir, 5).unwrap().nodes, ports.nodes);
    }
}
