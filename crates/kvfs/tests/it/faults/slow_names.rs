//! One of three coordinators is dead, and each lookup of its name times out. No put may fail.
//!
//! The test has its own `/etc/hosts`, and a name server on loopback that never responds.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use harness::report::number;
use harness::{Role, RoleCluster, Scale, Shape, Stopwatch, scenario};

use crate::mount::command;
use crate::workload::{get_all, put_all};

const SHAPE: Shape = Shape {
    coords: 3,
    edges: 1,
    nodes: 1,
};

/// Puts at the same time.
const WRITERS: u64 = 8;

#[test]
fn dns_timeouts_fail_no_put() {
    scenario::run_isolated(&[], run(Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn dns_timeouts_fail_no_put_soak() {
    scenario::run_isolated(&[], run(Scale::Soak));
}

async fn run(scale: Scale) -> Result<()> {
    // Ten lookups a second would use up the 64 threads for blocking work in 7 s.
    let length = Duration::from_secs(if scale.is_small() { 10 } else { 60 });
    let home = tempfile::tempdir()?;
    let (hosts, resolver) = (home.path().join("hosts"), home.path().join("resolv.conf"));
    write_hosts(&hosts, None)?;
    std::fs::write(&resolver, "nameserver 127.0.0.1\n")?;
    command("ip", &["link", "set", "lo", "up"].map(AsRef::as_ref)).await?;
    for (own, usual) in [(&hosts, "/etc/hosts"), (&resolver, "/etc/resolv.conf")] {
        command("mount", &["--bind".as_ref(), own.as_ref(), usual.as_ref()]).await?;
    }
    let name_server = std::net::UdpSocket::bind("127.0.0.1:53")?;
    name_server.set_nonblocking(true)?;

    let mut builder = RoleCluster::of(SHAPE).variables(Role::Edge, &[("EDGE_REPLICAS", "1")]);
    let mut named = Vec::new();
    for nth in 0..SHAPE.coords {
        let port = harness::free_port()?;
        named.push(format!("coord{nth}.test:{port}"));
        builder = builder.address(Role::Coord, nth, &format!("127.0.0.1:{port}"));
        builder = builder.proxy(Role::Coord, nth, &named[nth]);
    }
    let mut cluster = builder
        .variables(Role::Edge, &[("EDGE_COORD_URL", &named.join(","))])
        .start(home.path())
        .await?;

    let dead = (cluster.until_led().await? + 1) % SHAPE.coords;
    write_hosts(&hosts, Some(dead))?;
    cluster.kill_coord(dead).await?;
    let begun = Stopwatch::start();
    let (mut written, mut slowest) = (0, Duration::ZERO);
    while !begun.has_lasted(length) {
        let round = Stopwatch::start();
        put_all(&cluster, written..written + WRITERS).await?;
        written += WRITERS;
        slowest = slowest.max(round.elapsed());
        // waits: full speed would only use the processor.
        tokio::time::sleep(Duration::from_millis(200)).await;
    }

    let queries = std::iter::from_fn(|| name_server.recv(&mut [0; 512]).ok()).count();
    ensure!(queries > 0, "nobody asked for the name of the dead one");
    number("queries without a response", queries);
    number("puts, of which none failed", written);
    number("slowest put", format!("{slowest:.2?}"));
    get_all(&cluster, 0..written).await
}

/// Writes the names of all coordinators but `without`, in place.
fn write_hosts(path: &Path, without: Option<usize>) -> Result<()> {
    let known = (0..SHAPE.coords).filter(|nth| Some(*nth) != without);
    let lines = known.map(|nth| format!("127.0.0.1 coord{nth}.test\n"));
    Ok(std::fs::write(path, lines.collect::<String>())?)
}
