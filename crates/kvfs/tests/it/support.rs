//! A store to talk to, and requests as bytes.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::time::Duration;

use api::NodeDirectory;
use bootstrap::{Launch, Process, RealDisk};
use domain::ChunkId;
use rustix::process::Signal;
use tempfile::TempDir;

/// Variables of every process, unless a test sets them. Most tests count files, and backups on the
/// nodes would add some.
const DEFAULTS: [(&str, &str); 3] = [
    ("KVFS_LOG", "warn"),
    ("COORD_NODE_BACKUPS", "0s"),
    ("EDGE_NODE_BACKUPS", "0s"),
];

/// Returns the `kvfs` under test: this version, or the one in `KVFS_GOLDEN_BIN`, which lets a
/// release write its golden store.
fn binary() -> PathBuf {
    let release = std::env::var_os("KVFS_GOLDEN_BIN");
    release.map_or(env!("CARGO_BIN_EXE_kvfs").into(), PathBuf::from)
}

/// Starts `kvfs` and waits until it is ready.
pub fn start(dir: &Path, name: &str, arguments: &[&str], variables: &[(&str, &str)]) -> Process {
    let variables = DEFAULTS.iter().chain(variables);
    let launch = Launch {
        name: name.into(),
        binary: binary(),
        wrapper: Vec::new(),
        arguments: arguments.iter().map(ToString::to_string).collect(),
        variables: variables
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect(),
        dir: dir.into(),
        logs: dir.into(),
    };
    // Tests only read what this process logs.
    std::fs::remove_file(dir.join(format!("{name}.log"))).ok();
    let mut process = launch.spawn().unwrap();
    while !process.is_ready().unwrap() {
        std::thread::yield_now();
    }
    process
}

/// Ends a process as ctrl-c does, and waits.
pub fn stop(mut process: Process) {
    process.signal(Signal::INT).unwrap();
    loop {
        if let Some(status) = process.status().unwrap() {
            assert!(status.success(), "{status}");
            return;
        }
        std::thread::yield_now();
    }
}

/// Opens the directories of the first data nodes of a `kvfs up`. They may be running.
pub fn nodes(dir: &Path, count: usize) -> Vec<Box<dyn NodeDirectory>> {
    let open = |nth: usize| {
        let path = dir.join(format!("kvfs-data/nodes/node-{nth}"));
        dn::directory::open(Arc::new(RealDisk), &path).unwrap()
    };
    (1..=count).map(open).collect()
}

/// Returns the chunks on all nodes: the index of the node and the id of the chunk.
pub fn chunks(nodes: &[Box<dyn NodeDirectory>]) -> Vec<(usize, ChunkId)> {
    let mut found = Vec::new();
    for (nth, node) in nodes.iter().enumerate() {
        for first in 0..=255 {
            found.extend(node.ids(first).unwrap().into_iter().map(|id| (nth, id)));
        }
    }
    found
}

#[rustfmt::skip]
pub const SECRETS: [(&str, &str); 3] = [
    ("KVFS_CLUSTER_SECRET", "the secret of a cluster under test"),
    ("KVFS_ADMIN_TOKEN", "the admin token of a cluster under test"),
    ("EDGE_URLKEY_SECRET", "the first url key of a cluster under test"),
];

/// Three data nodes and three coordinators.
pub struct Group {
    pub nodes: [Process; 3],
    pub coords: Vec<Process>,
    /// Addresses of the coordinators, as `host:port`.
    pub addresses: [String; 3],
}

impl Group {
    /// Starts the processes with `launch`, which gets the name, the role and its variables.
    /// `scheme` is `http` or `https`.
    pub fn start(
        scheme: &str,
        launch: impl Fn(&str, &str, &[(&str, &str)]) -> Process + Sync,
    ) -> Self {
        let nodes = ["dn1", "dn2", "dn3"].map(|name| {
            let address = ("DN_ADDR", "127.0.0.1:0");
            launch(
                name,
                "dn",
                &[("DN_ID", name), address, ("DN_DATA_DIR", name)],
            )
        });
        let url = |address: &str| format!("{scheme}://{address}");
        let list = nodes.each_ref().map(|node| url(&node.address)).join(",");
        let addresses =
            [(); 3].map(|()| format!("127.0.0.1:{}", bootstrap::ports::free_port().unwrap()));
        let urls = addresses.each_ref().map(|address| url(address));
        let peers = urls.join(",");

        // They wait for each other, so they are started side by side.
        let launch = &launch;
        let coords = std::thread::scope(|scope| {
            let starting = [0, 1, 2].map(|nth| {
                let (url, address, peers, list) = (&urls[nth], &addresses[nth], &peers, &list);
                scope.spawn(move || {
                    let (name, data) = (format!("coord{nth}"), format!("data{nth}"));
                    #[rustfmt::skip]
                    let more = [
                        ("COORD_ADDR", address.as_str()),
                        ("COORD_SELF_URL", url),
                        ("COORD_PEERS", peers),
                        ("COORD_DNS", list),
                        ("COORD_DATA_DIR", &data),
                    ];
                    launch(&name, "coord", &more)
                })
            });
            starting.map(|coord| coord.join().unwrap()).into()
        });
        Self {
            nodes,
            coords,
            addresses,
        }
    }
}

/// A `kvfs up` in a directory of its own.
pub struct Store {
    pub dir: TempDir,
    pub up: Process,
    pub secret: String,
    pub admin: String,
}

impl Store {
    pub fn start() -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), &[])
    }

    pub fn start_in(dir: TempDir, arguments: &[&str]) -> Self {
        Self::start_with(dir, arguments, &[])
    }

    pub fn start_with(dir: TempDir, arguments: &[&str], variables: &[(&str, &str)]) -> Self {
        let mut all = vec!["up", "--addr", "127.0.0.1:0"];
        all.extend(arguments);
        let up = start(dir.path(), "up", &all, variables);
        let secret = |name: &str| {
            std::fs::read_to_string(dir.path().join("kvfs-data/secrets").join(name)).unwrap()
        };
        let (url, admin) = (secret("urlkey"), secret("admin-token"));
        Self {
            dir,
            up,
            secret: url,
            admin,
        }
    }

    /// Restarts it, gracefully or not.
    pub fn restart(self, gracefully: bool) -> Self {
        let Self { dir, up, .. } = self;
        if gracefully {
            stop(up);
        } else {
            drop(up);
        }
        Self::start_in(dir, &[])
    }

    /// `path` (as on the wire) signed for `method`, good for a minute.
    pub fn signed(&self, method: &str, path: &str) -> String {
        let now = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap()
            .as_secs() as i64;
        self.signed_until(method, path, now + 60)
    }

    pub fn signed_until(&self, method: &str, path: &str, exp: i64) -> String {
        let decoded: Vec<u8> = percent_encoding::percent_decode_str(path).collect();
        let sig = domain::urlkey::sign(self.secret.as_bytes(), method, &decoded, exp);
        format!("{path}?kid=v1&sig={sig}&exp={exp}")
    }

    /// A signed request.
    pub fn ask(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> HttpResponse {
        self.raw(method, &self.signed(method, path), headers, body)
    }

    /// An admin request.
    pub fn admin(&self, method: &str, path: &str, body: &[u8]) -> HttpResponse {
        let bearer = format!("Bearer {}", self.admin);
        self.raw(method, path, &[("Authorization", &bearer)], body)
    }

    /// A request as it is given.
    pub fn raw(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> HttpResponse {
        exchange(&self.up.address, method, target, headers, body)
    }

    /// Sends bytes and reads to the end.
    pub fn bytes(&self, request: &[u8]) -> HttpResponse {
        send(&self.up.address, request)
    }

    /// Runs `kvfs` in the store's directory.
    pub fn kvfs(&self, arguments: &[&str]) -> Output {
        kvfs(self.dir.path()).args(arguments).output().unwrap()
    }
}

/// Sends a request to `address`.
pub fn exchange(
    address: &str,
    method: &str,
    target: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> HttpResponse {
    let mut head = format!("{method} {target} HTTP/1.1\r\nHost: kvfs\r\nConnection: close\r\n");
    if !body.is_empty() || matches!(method, "PUT" | "POST") {
        head += &format!("Content-Length: {}\r\n", body.len());
    }
    headers
        .iter()
        .for_each(|(name, value)| head += &format!("{name}: {value}\r\n"));
    send(address, &[head.as_bytes(), b"\r\n", body].concat())
}

pub fn send(address: &str, request: &[u8]) -> HttpResponse {
    let mut stream = TcpStream::connect(address).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(40)))
        .unwrap();
    // A server may answer and close before it has read everything.
    stream.write_all(request).ok();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).ok();
    HttpResponse::parse(answer)
}

/// The binary, in a directory, with an empty environment.
pub fn kvfs(dir: &Path) -> Command {
    let mut command = Command::new(binary());
    command
        .current_dir(dir)
        .env_clear()
        .env("KVFS_LOG", "warn")
        .stdin(Stdio::null());
    command
}

/// A response.
#[derive(Debug)]
pub struct HttpResponse {
    pub status: u16,
    head: String,
    pub body: Vec<u8>,
}

impl HttpResponse {
    fn parse(bytes: Vec<u8>) -> Self {
        let end = bytes
            .windows(4)
            .position(|four| four == b"\r\n\r\n")
            .unwrap_or(bytes.len());
        let head = String::from_utf8_lossy(&bytes[..end]).into_owned();
        let status = head
            .split(' ')
            .nth(1)
            .and_then(|status| status.parse().ok())
            .unwrap_or(0);
        Self {
            status,
            head,
            body: bytes.get(end + 4..).unwrap_or_default().to_vec(),
        }
    }

    /// A header's value; empty if it is not there.
    pub fn header(&self, name: &str) -> String {
        let prefix = format!("{}: ", name.to_lowercase());
        let line = self
            .head
            .lines()
            .find(|line| line.to_lowercase().starts_with(&prefix));
        line.map(|line| line[prefix.len()..].to_string())
            .unwrap_or_default()
    }

    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    pub fn error(&self) -> String {
        self.json()["error"]
            .as_str()
            .unwrap_or_default()
            .to_string()
    }
}

/// Bytes without pattern, other ones for each `seed`.
pub fn noise(bytes: usize, seed: u64) -> Vec<u8> {
    let mut x = 0x9E37_79B9_7F4A_7C15_u64 ^ (seed << 32);
    let mut next = || {
        x ^= x >> 12;
        x ^= x << 25;
        x ^= x >> 27;
        x.wrapping_mul(0x2545_F491_4F6C_DD1D).to_le_bytes()
    };
    (0..bytes.div_ceil(8))
        .flat_map(|_| next())
        .take(bytes)
        .collect()
}
