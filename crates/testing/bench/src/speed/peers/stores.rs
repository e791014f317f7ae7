//! Starts the stores: on loopback, with an empty environment, without update checks or telemetry.
//!
//! kvfs has its defaults, with mTLS between its servers and a log of its requests. The others have
//! neither, unless the [`Setup`] says so.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bootstrap::tls::{ClientFiles, ClientTls};
use client::{TcpConnector, TlsConnector};
use domain::sigv4::AccessKey;
use harness::{CLUSTER_SECRET, binary, free_port};
use needs::Need;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::connection::Endpoint;
use super::hard_disk::HardDisk;

/// An access key in the form that Garage requires.
const KEY_ID: &str = "GK00112233445566778899aabb";
const SECRET: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";

/// The name of the key with which MinIO encrypts objects, and the key in base64.
const MINIO_KMS_KEY: &str = "bench:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";

/// An additional address of the loopback interface. MinIO needs it, because it refuses a cluster of
/// several servers in 127.0.0.0/8.
pub const OTHER_HOST: &str = "10.99.0.1";

/// The servers and disks of kvfs.
#[derive(Clone, Copy, Default)]
pub struct Shape {
    /// The number of servers. With 0, there is one server that joins no cluster.
    pub servers: usize,
    /// The number of disks in each server. With 0, the data directory holds the objects.
    pub disks: usize,
    pub has_slow_disks: bool,
    /// Runs the servers under callgrind: see [`Store::tell_callgrind`].
    pub has_callgrind: bool,
    /// Runs the binary of the last release in place of this build.
    pub is_last_release: bool,
    /// Variables beyond the defaults.
    pub settings: &'static [(&'static str, &'static str)],
    /// Puts a proxy with this delay between the servers.
    pub round_trip: Option<Duration>,
}

/// The servers and disks of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setup {
    /// One server with one disk.
    One,
    /// One server with six disks, and 4+2.
    SixDisks,
    /// Three servers with three copies. MinIO has no copies, and is set up as in [`Self::Coded`].
    Three,
    /// Three servers with two disks each, for which kvfs chooses 4+2.
    Coded,
    /// The same, without kvfs's mTLS.
    CodedPlain,
    /// The same, with TLS for the clients and between the servers of both stores.
    CodedTls,
    /// One server with one disk, and TLS for its clients.
    Tls,
}

/// A program that is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Program {
    Kvfs,
    KvfsUncompressed,
    LastRelease,
    Minio,
    MinioCompressed,
    Seaweed,
    Garage,
    /// Stores nothing. No store can be faster.
    Bare,
}

/// A running store. Its processes end when it is dropped.
pub struct Store {
    pub endpoint: Endpoint,
    processes: Vec<Child>,
    pub hard_disks: Vec<HardDisk>,
    /// The drives of MinIO, if it has several.
    drives: Vec<PathBuf>,
    setup: Setup,
    home: TempDir,
}

impl Program {
    /// The other stores.
    pub const PEERS: [Self; 3] = [Self::Minio, Self::Seaweed, Self::Garage];

    pub fn name(self) -> &'static str {
        match self {
            Self::Kvfs => "kvfs",
            Self::KvfsUncompressed => "kvfs without compression",
            Self::LastRelease => "last release",
            Self::Minio => "MinIO",
            Self::MinioCompressed => "MinIO with compression",
            Self::Seaweed => "SeaweedFS",
            Self::Garage => "Garage",
            Self::Bare => "bare server",
        }
    }

    /// Returns why it cannot be measured in this set-up, if it cannot.
    pub fn missing(self, setup: Setup) -> Option<String> {
        match self {
            Self::Garage | Self::Bare if setup.has_tls() => Some("has no TLS".into()),
            Self::Seaweed | Self::Garage | Self::Bare if setup.is_coded() => {
                Some("puts have no erasure coding".into())
            }
            Self::Kvfs | Self::KvfsUncompressed | Self::Bare => None,
            Self::LastRelease => last_release().err().map(|error| error.to_string()),
            Self::Minio | Self::MinioCompressed => Need::Program("minio").missing(),
            Self::Seaweed => Need::Program("weed").missing(),
            Self::Garage => Need::Program("garage").missing(),
        }
    }
}

impl Setup {
    fn is_coded(self) -> bool {
        !matches!(self, Self::One | Self::Three | Self::Tls)
    }

    fn has_tls(self) -> bool {
        matches!(self, Self::Tls | Self::CodedTls)
    }

    pub fn servers(self) -> usize {
        match self {
            Self::One | Self::SixDisks | Self::Tls => 1,
            Self::Three | Self::Coded | Self::CodedPlain | Self::CodedTls => 3,
        }
    }
}

impl Store {
    fn new(setup: Setup) -> Result<Self> {
        let key = AccessKey {
            id: KEY_ID.into(),
            secret: SECRET.into(),
            region: "us-east-1".into(),
        };
        Ok(Self {
            endpoint: Endpoint {
                addresses: Vec::new(),
                key,
                connector: Arc::new(TcpConnector),
                bypasses_cache: false,
            },
            processes: Vec::new(),
            hard_disks: Vec::new(),
            drives: Vec::new(),
            setup,
            home: tempfile::tempdir()?,
        })
    }

    /// Starts kvfs in this shape.
    pub async fn of_shape(shape: Shape) -> Result<Self> {
        let mut store = Self::new(Setup::One)?;
        store.kvfs(shape).await?;
        Ok(store)
    }

    /// Starts kvfs or MinIO on six modelled hard disks, which are not slow yet.
    pub async fn on_hard_disks(program: Program, setup: Setup) -> Result<Self> {
        Self::on_six_disks(program, setup, HardDisk::modelled, &[]).await
    }

    /// Starts MinIO, or kvfs with these settings, on six devices.
    pub async fn on_six_disks(
        program: Program,
        setup: Setup,
        mount: fn(&Path) -> Result<HardDisk>,
        settings: &'static [(&'static str, &'static str)],
    ) -> Result<Self> {
        let mut store = Self::new(setup)?;
        for nth in 0..6 {
            let disk = mount(&store.path(&format!("disk{nth}")))?;
            store.hard_disks.push(disk);
        }
        if program == Program::Minio {
            store.minio(program)?;
        } else {
            let servers = setup.servers();
            store
                .kvfs(Shape {
                    servers,
                    disks: 6 / servers,
                    settings,
                    ..Shape::default()
                })
                .await?;
        }
        Ok(store)
    }

    /// Starts the processes. They may not be ready yet.
    pub async fn start(program: Program, setup: Setup) -> Result<Self> {
        let mut store = Self::new(setup)?;
        if setup.has_tls() {
            store.make_certificate().await?;
        }
        match program {
            Program::Kvfs | Program::KvfsUncompressed | Program::LastRelease => {
                let shape = Shape {
                    is_last_release: program == Program::LastRelease,
                    servers: setup.servers(),
                    disks: if setup.is_coded() {
                        6 / setup.servers()
                    } else {
                        0
                    },
                    settings: match setup {
                        Setup::CodedPlain => &[("KVFS_CLUSTER_TLS", "false")],
                        _ => &[],
                    },
                    ..Shape::default()
                };
                store.kvfs(shape).await?;
                if program == Program::KvfsUncompressed {
                    store.call_kvfs("cluster compression off").await?;
                }
            }
            Program::Minio | Program::MinioCompressed => store.minio(program)?,
            Program::Seaweed => store.seaweed()?,
            Program::Garage => store.garage().await?,
            Program::Bare => {
                let (address, process) = crate::speed::bare_server::spawn().await?;
                store.endpoint.addresses.push(address);
                store.processes.push(process);
            }
        }
        Ok(store)
    }

    /// Ends the processes, and leaves nothing for the system to write during the next run.
    pub async fn stop(mut self) -> Result<()> {
        for process in &mut self.processes {
            process.kill().await?;
        }
        self.hard_disks.clear();
        self.home.close()?;
        rustix::fs::sync();
        Ok(())
    }

    /// Sends a callgrind monitor command to each server. The command `dump` writes numbered files:
    /// the first dump of server 0 is `callgrind0.1`.
    pub async fn tell_callgrind(&self, command: &str) -> Result<()> {
        let calls = self.processes.iter().map(|process| async move {
            let pid = process.id().context("a process has ended")?;
            let arguments = format!("--vgdb-prefix=./vgdb --pid={pid} {command}");
            self.call("vgdb", &arguments).await
        });
        futures_util::future::try_join_all(calls).await.map(drop)
    }

    /// Removes the large files of this store from the page cache.
    pub async fn drop_cache(&self) -> Result<()> {
        rustix::fs::sync();
        for path in self.call("find", ". -type f -size +256k").await?.lines() {
            // The store may have removed it since.
            if let Ok(file) = File::open(self.path(path)) {
                rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?;
            }
        }
        Ok(())
    }

    /// Returns the memory of a server in MiB. Pages that processes share are divided among them.
    pub fn memory_mib(&self) -> Result<f64> {
        let kib = self.sum("smaps_rollup", |text| kib_of(text, "Pss:"))?;
        Ok(kib / 1024.0 / self.setup.servers().min(self.processes.len()) as f64)
    }

    /// Returns the space that the files of all servers take, in MiB.
    pub async fn used_mib(&self) -> Result<f64> {
        let output = self.call("du", "-sk .").await?;
        let kib = kib_of(&output, "").context("`du` has printed no size")?;
        Ok(kib / 1024.0)
    }

    /// Returns the peak memory of a server in MiB, as the mean of all.
    pub fn peak_mib(&self) -> Result<f64> {
        let kib = self.sum("status", |text| kib_of(text, "VmHWM:"))?;
        Ok(kib / 1024.0 / self.processes.len() as f64)
    }

    /// Returns the processor time of all processes so far.
    pub fn processor_ms(&self) -> Result<f64> {
        self.sum("stat", |text| {
            // User and system time, in hundredths of a second.
            let ticks = text.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
            ticks
                .map(|ticks| Some(ticks.parse::<f64>().ok()? * 10.0))
                .sum()
        })
    }

    /// Returns the bytes that all processes have sent to the disk so far.
    pub fn written_bytes(&self) -> Result<f64> {
        self.sum("io", |text| {
            let line = text
                .lines()
                .find_map(|line| line.strip_prefix("write_bytes: "));
            line?.parse().ok()
        })
    }

    /// Fails unless each drive of MinIO has this many objects below a path. A starting MinIO
    /// accepts puts before it is connected to all drives, so a successful put does not show that it
    /// is ready.
    pub fn check_drives(&self, path: &str, objects: u64) -> Result<()> {
        for drive in &self.drives {
            let found = std::fs::read_dir(drive.join(&path[1..]))?.count() as u64;
            ensure!(found == objects, "{drive:?} has only {found} objects");
        }
        Ok(())
    }

    /// Returns the status of kvfs.
    pub async fn status(&self) -> Result<serde_json::Value> {
        let text = self.call_kvfs("status --output json").await?;
        Ok(serde_json::from_str(&text)?)
    }

    /// Runs a command of kvfs against the first server, and returns its output.
    pub async fn call_kvfs(&self, arguments: &str) -> Result<String> {
        let arguments = format!("--client s0/client.toml {arguments}");
        self.call(std::path::absolute(binary()?)?, &arguments).await
    }

    /// Sends a signal to each process.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        for process in &self.processes {
            let pid = process.id().and_then(|id| Pid::from_raw(id as i32));
            kill_process(pid.context("a process has ended")?, signal)?;
        }
        Ok(())
    }

    /// Returns the last lines that the processes have written.
    pub fn log(&self) -> String {
        let log = std::fs::read_to_string(self.path("log")).unwrap_or_default();
        let lines: Vec<_> = log.lines().collect();
        lines[lines.len().saturating_sub(10)..].join("\n")
    }

    fn sum(&self, file: &str, value: impl Fn(&str) -> Option<f64>) -> Result<f64> {
        let of_process = |process: &Child| {
            let path = format!(
                "/proc/{}/{file}",
                process.id().context("a process has ended")?
            );
            value(&std::fs::read_to_string(&path)?).with_context(|| format!("reading {path}"))
        };
        self.processes.iter().map(of_process).sum()
    }

    /// Returns a path in the working directory of the processes.
    pub fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// Returns a command whose `arguments` are separated by spaces.
    pub fn command(&self, program: impl Into<PathBuf>, arguments: &str) -> Result<Command> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.path("log"))?;
        let mut command = Command::new(program.into());
        command
            .args(arguments.split_whitespace())
            .current_dir(self.home.path())
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("HOME", self.home.path())
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true);
        Ok(command)
    }

    fn spawn(&mut self, program: &str, arguments: &str, variables: &[(&str, &str)]) -> Result<()> {
        let mut command = self.command(program, arguments)?;
        self.processes
            .push(command.envs(variables.iter().copied()).spawn()?);
        Ok(())
    }

    /// Runs a command until it succeeds, for at most a minute. Returns its output.
    async fn call(&self, program: impl Into<PathBuf>, arguments: &str) -> Result<String> {
        let (mut command, begun) = (self.command(program, arguments)?, Instant::now());
        loop {
            let output = command.output().await?;
            if output.status.success() {
                return Ok(String::from_utf8(output.stdout)?);
            }
            let error = String::from_utf8_lossy(&output.stderr);
            ensure!(begun.elapsed().as_secs() < 60, "{arguments}: {error}");
            // waits: for another program to start
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Adds an S3 port, and returns its number.
    fn s3_port(&mut self) -> Result<u16> {
        let port = free_port()?;
        self.endpoint.addresses.push(format!("127.0.0.1:{port}"));
        Ok(port)
    }

    /// Writes `tls/public.crt` and `tls/private.key`, and makes the client trust them.
    async fn make_certificate(&mut self) -> Result<()> {
        self.call(binary()?, &format!("certs dev made --host {OTHER_HOST}"))
            .await?;
        std::fs::create_dir_all(self.path("tls/CAs"))?;
        std::fs::copy(self.path("made/ca.pem"), self.path("tls/CAs/ca.crt"))?;
        std::fs::copy(self.path("made/server.pem"), self.path("tls/public.crt"))?;
        std::fs::copy(self.path("made/server.key"), self.path("tls/private.key"))?;
        let ca = self.path("made/ca.pem");
        let tls = ClientTls::open(ClientFiles { ca, pair: None })?;
        self.endpoint.connector = Arc::new(TlsConnector::new(move || tls.current()));
        Ok(())
    }

    /// Returns `arguments` if the set-up has TLS.
    fn with_tls(&self, arguments: &'static str) -> &'static str {
        if self.setup.has_tls() { arguments } else { "" }
    }

    /// Builds a library for `LD_PRELOAD`, and returns its path.
    async fn library(&self, source: &str) -> Result<String> {
        std::fs::write(self.path("preload.c"), source)?;
        self.call("cc", "-shared -fPIC -o preload.so preload.c")
            .await?;
        Ok(self.path("preload.so").display().to_string())
    }

    async fn kvfs(&mut self, shape: Shape) -> Result<()> {
        let (mut own, mut reached) = (Vec::new(), Vec::new());
        for _ in 0..shape.servers.max(1) {
            let address = format!("127.0.0.1:{}", free_port()?);
            reached.push(match shape.round_trip {
                Some(round_trip) => super::long_link::to(address.clone(), round_trip).await?,
                None => address.clone(),
            });
            own.push(address);
        }

        let mut variables = vec![("KVFS_ROOT_USER", KEY_ID), ("KVFS_ROOT_PASSWORD", SECRET)];
        let all = reached[..reached.len().min(3)].join(",");
        if shape.servers > 1 {
            variables.extend([
                ("KVFS_JOIN", all.as_str()),
                ("KVFS_CLUSTER_SECRET", CLUSTER_SECRET),
            ]);
        }
        variables.extend((shape.disks > 0).then_some(("KVFS_ALLOW_SHARED_DISK", "true")));
        variables.extend(shape.settings);
        let chosen = std::env::var("BENCH_SETTINGS").unwrap_or_default();
        variables.extend(chosen.split(' ').filter_map(|pair| pair.split_once('=')));
        let library;
        if shape.has_slow_disks {
            library = self.library(include_str!("../../../c/slow_sync.c")).await?;
            variables.push(("LD_PRELOAD", &library));
        }

        let program = if shape.is_last_release {
            last_release()?
        } else {
            binary()?
        };
        let program = std::path::absolute(program)?.display().to_string();
        for (nth, (own, reached)) in own.iter().zip(&reached).enumerate() {
            let (port, tls) = (self.s3_port()?, self.with_tls("--tls-dir tls"));
            let mut arguments = format!(
                "server --name s{nth} --data-dir s{nth} --addr 127.0.0.1:{port} \
                 --cluster-addr {own} --advertise {reached} {tls}"
            );
            for disk in nth * shape.disks..(nth + 1) * shape.disks {
                std::fs::create_dir_all(self.path(&format!("disk{disk}")))?;
                arguments += &format!(" disk{disk}");
            }
            if shape.has_callgrind {
                let arguments = format!(
                    "-q --tool=callgrind --instr-atstart=no --collect-systime=yes --fair-sched=yes \
                     --vgdb-prefix=./vgdb --callgrind-out-file=callgrind{nth} {program} {arguments}"
                );
                self.spawn("valgrind", &arguments, &variables)?;
            } else {
                self.spawn(&program, &arguments, &variables)?;
            }
        }
        // Wait for each server. Until all are ready, puts would fall back to copies, or use only
        // some of the servers.
        for nth in 0..own.len() {
            let arguments = format!("--client s{nth}/client.toml ready --wait 50s");
            self.call(&program, &arguments).await?;
        }
        Ok(())
    }

    fn minio(&mut self, program: Program) -> Result<()> {
        let compression = match program {
            Program::MinioCompressed => "on",
            _ => "off",
        };
        let variables = [
            ("MINIO_COMPRESSION_ENABLE", compression),
            // Otherwise MinIO compresses only objects with certain names and types.
            ("MINIO_COMPRESSION_EXTENSIONS", "*"),
            ("MINIO_COMPRESSION_MIME_TYPES", "*"),
            ("MINIO_ROOT_USER", KEY_ID),
            ("MINIO_ROOT_PASSWORD", SECRET),
            ("MINIO_UPDATE", "off"),
            ("MINIO_BROWSER", "off"),
            ("MINIO_CALLHOME_ENABLE", "off"),
            ("MINIO_KMS_SECRET_KEY", MINIO_KMS_KEY),
            // Lets MinIO have all its disks on one file system.
            ("MINIO_CI_CD", "1"),
        ];
        let servers = self.setup.servers();
        if servers == 1 && self.hard_disks.is_empty() && !self.setup.is_coded() {
            let (port, tls) = (self.s3_port()?, self.with_tls("--certs-dir tls"));
            let arguments = format!("server --quiet --address 127.0.0.1:{port} {tls} d0");
            return self.spawn("minio", &arguments, &variables);
        }

        let mut urls = String::new();
        for _ in 0..servers {
            let address = format!("{OTHER_HOST}:{}", free_port()?);
            let host = if servers == 1 {
                String::new()
            } else {
                format!("http{}://{address}", self.with_tls("s"))
            };
            for _ in 0..6 / servers {
                let drive = self.path(&format!("disk{}", self.drives.len()));
                urls += &format!(" {host}{}", drive.display());
                self.drives.push(drive);
            }
            self.endpoint.addresses.push(address);
        }
        let variables = [&variables[..], &[("MINIO_STORAGE_CLASS_STANDARD", "EC:2")]].concat();
        for address in self.endpoint.addresses.clone() {
            let tls = self.with_tls("--certs-dir tls");
            let arguments = format!("server --quiet --address {address} {tls} {urls}");
            self.spawn("minio", &arguments, &variables)?;
        }
        Ok(())
    }

    fn seaweed(&mut self) -> Result<()> {
        let identities = serde_json::json!({ "identities": [{
            "name": "bench",
            "credentials": [{ "accessKey": KEY_ID, "secretKey": SECRET }],
            "actions": ["Admin"],
        }] });
        std::fs::write(self.path("s3.json"), identities.to_string())?;
        // Each service has a port for HTTP and one for gRPC.
        let ports = |service: &str, http: u16| -> Result<(String, String)> {
            let grpc = free_port()?;
            let flags = format!("-{service}port={http} -{service}port.grpc={grpc}");
            Ok((flags, format!("127.0.0.1:{http}.{grpc}")))
        };
        let local = "-ip=127.0.0.1 -ip.bind=127.0.0.1";

        if self.setup != Setup::Three {
            let mut arguments = format!(
                "server {local} -dir=. -master.peers=none -master.telemetry=false \
                 -master.volumeSizeLimitMB=1024 -volume.max=40 -filer \
                 -filer.localSocket=filer.sock -s3 -s3.ip.bind=127.0.0.1 -s3.port.iceberg=0 \
                 -s3.config=s3.json -s3.localSocket=s3.sock {} {}",
                ports("s3.", self.s3_port()?)?.0,
                self.with_tls("-s3.cert.file=tls/public.crt -s3.key.file=tls/private.key"),
            );
            for service in ["master.", "volume.", "filer."] {
                arguments += &format!(" {}", ports(service, free_port()?)?.0);
            }
            return self.spawn("weed", &arguments, &[]);
        }

        let (flags, master) = ports("", free_port()?)?;
        let mut all = vec![format!(
            "master {local} {flags} -mdir=. -peers=none -telemetry=false \
             -defaultReplication=002 -volumeSizeLimitMB=1024"
        )];
        for nth in 0..3 {
            std::fs::create_dir(self.path(&format!("v{nth}")))?;
            let flags = ports("", free_port()?)?.0;
            all.push(format!(
                "volume {local} {flags} -master={master} -dir=v{nth} -max=40"
            ));
        }
        let (flags, filer) = ports("", free_port()?)?;
        all.push(format!(
            "filer {local} {flags} -master={master} -localSocket=filer.sock"
        ));
        all.push(format!(
            "s3 -filer={filer} {} -ip.bind=127.0.0.1 -port.iceberg=0 -config=s3.json \
             -localSocket=s3.sock",
            ports("", self.s3_port()?)?.0
        ));
        all.iter()
            .try_for_each(|arguments| self.spawn("weed", arguments, &[]))
    }

    async fn garage(&mut self) -> Result<()> {
        let library = self.library(include_str!("../../../c/nodelay.c")).await?;

        let (servers, home) = (self.setup.servers(), self.home.path().display().to_string());
        for nth in 0..servers {
            let (rpc, s3) = (free_port()?, self.s3_port()?);
            let settings = format!(
                "metadata_dir = '{home}/meta{nth}'\ndata_dir = '{home}/data{nth}'\n\
                 db_engine = 'lmdb'\nreplication_factor = {servers}\nrpc_secret = '{SECRET}'\n\
                 rpc_bind_addr = '127.0.0.1:{rpc}'\nrpc_public_addr = '127.0.0.1:{rpc}'\n\
                 [s3_api]\ns3_region = 'us-east-1'\napi_bind_addr = '127.0.0.1:{s3}'\n"
            );
            std::fs::write(self.path(&format!("{nth}.toml")), settings)?;
            let variables = [("LD_PRELOAD", library.as_str()), ("RUST_LOG", "warn")];
            self.spawn("garage", &format!("-c {nth}.toml server"), &variables)?;
        }

        let mut steps = Vec::new();
        for nth in 0..servers {
            let node = self
                .call("garage", &format!("-c {nth}.toml node id -q"))
                .await?;
            steps.extend((nth > 0).then(|| format!("node connect {node}")));
            steps.push(format!("layout assign {node:.16} -z zone{nth} -c 100G"));
        }
        steps.extend([
            "layout apply --version 1".into(),
            format!("key import --yes {KEY_ID} {SECRET}"),
            format!("key allow --create-bucket {KEY_ID}"),
        ]);
        for step in steps {
            self.call("garage", &format!("-c 0.toml {step}")).await?;
        }
        Ok(())
    }
}

pub fn kib_of(text: &str, label: &str) -> Option<f64> {
    let line = text.lines().find_map(|line| line.strip_prefix(label))?;
    line.split_whitespace().next()?.parse().ok()
}

fn last_release() -> Result<PathBuf> {
    let path = std::env::var_os("KVFS_LAST_RELEASE_BIN");
    Ok(path.context("needs KVFS_LAST_RELEASE_BIN")?.into())
}
