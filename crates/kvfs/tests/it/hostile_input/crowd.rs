//! Many connections that send nothing, together with normal requests. The store must close them.

use anyhow::{Context, Result, ensure};
use bootstrap::server::max_connections;
use harness::report::number;
use harness::{Servers, scenario};

use super::idle::{Holder, hold};
use crate::servers::contents::{check, put};

#[test]
#[ignore = "soak test"]
fn idle_connections_are_closed_soak() {
    scenario::run(&[], run());
}

async fn run() -> Result<()> {
    if let Some(argument) = scenario::child_argument() {
        return hold(&argument).await;
    }

    let mut servers = Servers::started(1, 6).await?;
    let server = &servers[0];
    // The store accepts fewer connections if this system allows few open files.
    let count = (max_connections(8) * 9 / 10).min(10_000);
    let before = server.running()?.memory_kib("VmRSS")?;
    let holder = Holder::start(&server.address, count).await?;
    let each = server
        .running()?
        .memory_kib("VmRSS")?
        .saturating_sub(before) as f64
        / count as f64;
    put(server, 0..100).await?;
    check(server, 0..100).await?;

    let closed = holder
        .closed()
        .await
        .context("the holder of the connections")?;
    number(&format!("{count} idle connections"), &closed);
    number("resident memory for each", format!("{each:.1} KiB"));
    ensure!(closed.starts_with(&format!("closed {count} ")), "{closed}");
    servers.stop().await
}
