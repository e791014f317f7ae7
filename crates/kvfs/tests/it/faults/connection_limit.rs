//! More idle connections than a server takes: its liveness probe must still succeed.

use anyhow::{Context, Result, ensure};
use harness::{Servers, eventually, scenario};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

#[test]
fn idle_connections_do_not_fail_the_liveness_probe() {
    scenario::run(&[], run());
}

async fn run() -> Result<()> {
    let mut servers = Servers::new(1, 1)?;
    servers.set("KVFS_MAX_CONNECTIONS", "16");
    // Only the limit may close a connection.
    servers.set("KVFS_IDLE_TIMEOUT", "24h");
    servers.start().await?;
    let server = &servers[0];

    let mut idle = Vec::new();
    for nth in 0..100 {
        let probed = probe(&server.address).await;
        idle.push(probed.with_context(|| format!("a probe after {nth} idle connections"))?);
    }
    server.kvfs(&["bucket", "create", "photos"]).await?;

    eventually("the oldest connection is closed", || async {
        ensure!(idle[0].try_read(&mut [0; 4096])? == 0, "it is open");
        Ok(())
    })
    .await?;
    servers.stop().await
}

/// Sends a probe on a new connection, and returns that connection.
async fn probe(address: &str) -> Result<TcpStream> {
    let mut connection = TcpStream::connect(address).await?;
    let request = format!("GET /healthz HTTP/1.1\r\nhost: {address}\r\n\r\n");
    connection.write_all(request.as_bytes()).await?;
    let mut status = [0; 12];
    connection.read_exact(&mut status).await?;
    ensure!(&status == b"HTTP/1.1 200", "{}", status.escape_ascii());
    Ok(connection)
}
