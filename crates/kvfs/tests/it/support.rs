//! Helpers that start a store, and send requests to it as raw bytes.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use api::NodeDirectory;
use bootstrap::{Process, RealDisk};
use domain::ChunkId;
pub use harness::SECRETS;
use harness::{Builder, Role, RoleCluster, Slot};
use tempfile::TempDir;
use tokio::runtime::Runtime;

/// The library that gives a process a wrong clock.
pub const FAKETIME: &str = if cfg!(target_arch = "aarch64") {
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1"
} else {
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1"
};

fn binary() -> PathBuf {
    harness::binary().unwrap()
}

/// Returns the path in an environment variable that the test has declared as a requirement.
pub fn path_in(variable: &str) -> PathBuf {
    std::env::var_os(variable).unwrap_or_default().into()
}

/// Returns `TEST_DISKS`: the number of disks for the server of a test that works with any number.
pub fn chosen_disks() -> Option<usize> {
    let text = std::env::var("TEST_DISKS").ok()?;
    Some(text.parse().expect("TEST_DISKS is a number"))
}

/// Creates that many directories. Returns them as arguments, each after a space.
pub fn create_chosen_disks(dir: &Path) -> String {
    let mut arguments = String::new();
    for nth in 0..chosen_disks().unwrap_or(0) {
        std::fs::create_dir_all(dir.join(format!("disk{nth}"))).unwrap();
        arguments += &format!(" disk{nth}");
    }
    arguments
}

/// Starts `kvfs` and waits until it is ready.
pub fn start(dir: &Path, name: &str, arguments: &[&str], variables: &[(&str, &str)]) -> Process {
    // Tests only read what this process logs.
    std::fs::remove_file(dir.join(format!("{name}.log"))).ok();
    let launch = harness::launch_of(binary(), dir, name, arguments, variables);
    wait(async { Ok(launch.start().await?) })
}

/// Ends a process as ctrl-c does, and waits.
pub fn stop(process: Process) {
    wait(async { Ok(process.stop().await?) });
}

/// Waits until a condition holds.
#[track_caller]
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let mut deadline = harness::Deadline::default();
    while !holds() {
        assert!(deadline.pause(), "timed out: {what}");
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

/// Runs a function of the harness to its end.
pub fn wait<T>(future: impl Future<Output = anyhow::Result<T>>) -> T {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
        // Under libtest, one process holds the reserved ports of all tests.
        bootstrap::system::raise_file_limit();
        Runtime::new().unwrap()
    });
    thread_local! {
        /// A slot limits how many tests run clusters at once. Each test has its own thread, so it
        /// holds the slot until it ends.
        static SLOT: Slot = Slot::take().unwrap();
    }
    SLOT.with(|_| {});
    RUNTIME.block_on(future).unwrap()
}

/// Starts a cluster of the `kvfs` under test in `home`.
pub fn cluster(builder: Builder, home: TempDir) -> RoleCluster {
    wait(builder.binary(binary()).start_in(home))
}

/// Starts a `kvfs up` in a new directory.
pub fn up() -> RoleCluster {
    up_in(tempfile::tempdir().unwrap(), &[], &[])
}

/// Starts a `kvfs up` in `home`, which may have its data already.
pub fn up_in(home: TempDir, arguments: &[&str], variables: &[(&str, &str)]) -> RoleCluster {
    // Tests only read what this process logs.
    std::fs::remove_file(home.path().join("up.log")).ok();
    let builder = RoleCluster::up().arguments(arguments);
    cluster(builder.variables(Role::Up, variables), home)
}

/// Returns the directory and the process of a `kvfs up`.
pub fn take_apart(mut store: RoleCluster) -> (TempDir, Process) {
    (store.home.take().unwrap(), store.edges.remove(0))
}

/// Stops or kills a `kvfs up`, and starts it again without arguments and variables.
pub fn restart(store: RoleCluster, gracefully: bool) -> RoleCluster {
    let (home, process) = take_apart(store);
    if gracefully {
        stop(process);
    } else {
        drop(process);
    }
    up_in(home, &[], &[])
}

impl Requests for RoleCluster {
    fn cluster(&self) -> &RoleCluster {
        self
    }
}

/// Requests as bytes to the first gateway of a cluster, and commands in its directory.
pub trait Requests {
    fn cluster(&self) -> &RoleCluster;

    /// Returns the encoded `path`, signed for `method` and valid for ten minutes.
    fn signed(&self, method: &str, path: &str) -> String {
        let now = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap()
            .as_secs() as i64;
        self.signed_until(method, path, now + 600)
    }

    /// Signs `path` until the time `exp`.
    fn signed_until(&self, method: &str, path: &str, exp: i64) -> String {
        let decoded: Vec<u8> = percent_encoding::percent_decode_str(path).collect();
        let sig = domain::urlkey::sign(self.cluster().url_secret.as_bytes(), method, &decoded, exp);
        format!("{path}?kid=v1&sig={sig}&exp={exp}")
    }

    /// Sends a signed request.
    fn send_request(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> HttpResponse {
        self.raw(method, &self.signed(method, path), headers, body)
    }

    /// Sends a request to the admin API.
    fn ask_admin(&self, method: &str, path: &str, body: &[u8]) -> HttpResponse {
        let bearer = format!("Bearer {}", self.cluster().admin_token);
        self.raw(method, path, &[("Authorization", &bearer)], body)
    }

    /// Sends a request exactly as it is given.
    fn raw(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> HttpResponse {
        exchange(
            &self.cluster().edge().address,
            method,
            target,
            headers,
            body,
        )
    }

    /// Sends bytes and reads to the end.
    fn bytes(&self, request: &[u8]) -> HttpResponse {
        send(&self.cluster().edge().address, request)
    }

    /// Runs `kvfs` in the store's directory.
    fn run(&self, arguments: &[&str]) -> Output {
        kvfs(&self.cluster().dir).args(arguments).output().unwrap()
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
        .set_read_timeout(Some(Duration::from_secs(120)))
        .unwrap();
    // A server may respond and close before it has read everything.
    stream.write_all(request).ok();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).ok();
    HttpResponse::parse(response)
}

/// Returns a command that runs the binary in `dir`, with an empty environment.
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

/// Returns pseudorandom bytes, which differ for each `seed`.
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

/// Writes a backup of the metadata, once the last copy of each put has its record.
pub fn back_up(store: &RoleCluster, file: &str) {
    until("all copies are recorded", || {
        wait(async { Ok(store.admin().fetch(&admin_api::endpoints::STATUS).await?) }).degraded == 0
    });
    let backup = store.run(&["meta", "backup", "--out", file]);
    assert!(backup.status.success(), "{backup:?}");
}
