//! The first minute: start in an empty directory, store a file, fetch it.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::content::Content;
use harness::report::{number, within};
use harness::{RoleCluster, Stopwatch, binary, eventually, free_port, scenario};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

#[test]
fn new_store_serves_the_first_commands() {
    scenario::run(&[], run());
}

#[test]
#[ignore = "soak test"]
fn new_store_serves_the_first_commands_timed_soak() {
    scenario::run(&[], run());
}

/// Starts a store, observes from outside when it begins to serve, and runs the commands that store
/// and fetch a file.
async fn run() -> Result<()> {
    let home = tempfile::tempdir()?;
    let dir = home.path();
    let address = format!("127.0.0.1:{}", free_port()?);
    let begun = Stopwatch::start();
    let arguments = ["up", "--addr", &address];
    let starting = harness::start(dir, "up", &arguments, &[]);
    let (daemon, first_response) = tokio::join!(starting, first_response(&address, begun));
    let (daemon, first_response) = (daemon?, first_response?);
    number(
        "ready file written after",
        format!("{} ms", daemon.started_in.as_millis()),
    );
    within(
        "/readyz succeeds after",
        first_response,
        Duration::from_secs(2),
    );

    let source = dir.join("notes.txt");
    std::fs::write(
        &source,
        Content {
            seed: 1,
            size: 10_000,
        }
        .bytes(),
    )?;
    kvfs(dir, &["put", "notes.txt", "demo/notes.txt"]).await?;
    kvfs(dir, &["get", "demo/notes.txt", "copy.txt"]).await?;
    ensure!(
        std::fs::read(&source)? == std::fs::read(dir.join("copy.txt"))?,
        "the copy differs"
    );
    ensure!(
        kvfs(dir, &["ls", "demo"]).await?.trim() == "notes.txt",
        "the list differs"
    );
    let missing = kvfs(dir, &["get", "demo/nothing"])
        .await
        .expect_err("there is no such object");
    ensure!(
        missing.to_string().contains("exit status: 3"),
        "a missing object: {missing}"
    );
    daemon.stop().await?;

    let again = RoleCluster::up().start(dir).await?;
    let found = again
        .native()
        .get("demo", b"notes.txt", http::HeaderMap::new())
        .await?;
    ensure!(
        Content {
            seed: 1,
            size: 10_000
        }
        .same(found)
        .await?,
        "a second start finds something else"
    );
    number(
        "second start, ready after",
        format!("{} ms", again.edge().started_in.as_millis()),
    );
    again.stop().await
}

/// Returns the time until `/readyz` reports that the store is ready.
async fn first_response(address: &str, begun: Stopwatch) -> Result<Duration> {
    let response = eventually("the store is ready", || async {
        let mut stream = tokio::net::TcpStream::connect(address).await?;
        stream
            .write_all(b"GET /readyz HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            .await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        ensure!(!response.starts_with("HTTP/1.1 503"), "{response}");
        Ok(response)
    })
    .await?;
    ensure!(
        response.starts_with("HTTP/1.1 200"),
        "expected 503 until the store is ready: {response}"
    );
    Ok(begun.elapsed())
}

/// Runs `kvfs` in `dir`, as a person would, and returns what it printed.
pub async fn kvfs(dir: &std::path::Path, arguments: &[&str]) -> Result<String> {
    let output = Command::new(binary()?)
        .args(arguments)
        .current_dir(dir)
        .env_clear()
        .stdin(Stdio::null())
        .output()
        .await
        .context("running kvfs")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "kvfs {}: {}: {}",
        arguments.join(" "),
        output.status,
        stderr.trim()
    );
    Ok(String::from_utf8(output.stdout)?)
}
