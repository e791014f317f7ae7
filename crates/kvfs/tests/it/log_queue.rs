//! A server whose standard error is a pipe that nobody reads.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::process::{Child, Stdio};

use harness::free_port;
use rustix::process::{Pid, Signal, kill_process};

use crate::support::{exchange, kvfs, until};

/// Kills the process when a test fails.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        // It has ended already if the test has passed.
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

#[test]
fn stalled_log_stops_neither_requests_nor_the_exit() {
    let home = tempfile::tempdir().unwrap();
    let [address, cluster] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port().unwrap()));
    let spawned = kvfs(home.path())
        .args(["server", "--addr", &address, "--cluster-addr", &cluster])
        .env("KVFS_LOG", "info")
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn();
    let mut server = Server(spawned.unwrap());
    let get = |path: &str| exchange(&address, "GET", path, &[], b"").status;
    until("it is ready", || {
        TcpStream::connect(&address).is_ok() && get("/readyz") == 200
    });

    // These lines are longer than the pipe and the queue together.
    let path = format!("/bucket/{}", "k".repeat(1000));
    let fill = || (0..1500).for_each(|nth| assert_ne!(get(&path), 0, "request {nth} hangs"));
    fill();

    let mut lines = BufReader::new(server.0.stderr.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("log lines were dropped")));

    fill();
    kill_process(Pid::from_child(&server.0), Signal::TERM).unwrap();
    until("it has ended", || server.0.try_wait().unwrap().is_some());
}
