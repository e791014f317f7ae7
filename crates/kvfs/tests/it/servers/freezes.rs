//! A hanging data directory does not freeze a server, and a supervisor can detect a server that is
//! frozen.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bootstrap::RealDisk;
use client::HttpRequest;
use futures_util::future::join_all;
use harness::{DEADLINE, Machine, Servers, scenario};
use http::{Method, StatusCode};
use needs::Need;
use platform::Disk;
use rustix::process::Signal;
use tokio::net::UnixDatagram;
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use super::contents::{check, get, put};
use crate::stalling::StallingDir;

/// Twice the time after which the watchdog ends a frozen server.
const LONG_FAULT: Duration = Duration::from_secs(120);

#[test]
fn scrapes_do_not_freeze_a_server_whose_data_directory_hangs() {
    scenario::run_isolated(&[Need::Fuse], async {
        let (servers, data_dir) = restarted_with(1).await?;
        scrape_during_stall(&servers[0], &data_dir).await
    });
}

#[test]
fn scrapes_do_not_freeze_a_server_whose_change_log_hangs() {
    scenario::run_isolated(&[Need::Fuse], async {
        demos::net::create_bridge()?;
        let mut servers = Servers::new(1, 1)?;
        let path = servers.home.path().join("changes");
        let mount = StallingDir::mount(&path).await?;
        servers.set("KVFS_WAL_PATH", &path.join("log").to_string_lossy());
        servers.start().await?;
        scrape_during_stall(&servers[0], &mount).await
    });
}

#[test]
fn cold_lookups_do_not_take_all_threads() {
    scenario::run_isolated(&[Need::Fuse], async {
        let (servers, data_dir) = restarted_with(900).await?;
        let s3 = servers[0].s3();
        // These rows push the others out of the table cache.
        check(&servers[0], 200..900).await?;
        RealDisk.drop_cache(&servers[0].data_dir().join("meta/tables.redb"))?;

        data_dir.stall()?;
        let gets = join_all((0..900).map(|nth| get(&s3, 100 + nth % 100)));
        // They may fail or wait. Only what they do to the server matters.
        timeout(Duration::from_secs(5), gets).await.ok();
        until_alive(&servers[0]).await?;
        let threads = std::fs::read_dir(format!("/proc/{}/task", servers[0].running()?.id()))?;
        harness::report::number("threads", threads.count());

        data_dir.resume()?;
        check(&servers[0], 0..200).await
    });
}

#[test]
fn shutdown_has_a_deadline() {
    scenario::run_isolated(&[Need::Fuse], async {
        let (mut servers, data_dir) = restarted_with(1).await?;
        let mut process = servers[0].process.take().context("it is off")?;
        data_dir.stall()?;
        process.signal(Signal::TERM)?;
        let has_given_up = harness::eventually("the shutdown is given up", || async {
            ensure!(process.log().contains("the shutdown did not end"));
            // While a file system hangs, an exiting process cannot end, but it releases its memory.
            // Its command line is then empty.
            let command = std::fs::read(format!("/proc/{}/cmdline", process.id()))?;
            ensure!(command.is_empty(), "it has not begun to exit");
            Ok(())
        })
        .await;
        data_dir.resume()?;
        has_given_up?;
        let status = timeout(DEADLINE, process.ended()).await??;
        ensure!(status.code() == Some(75), "{status}");

        servers.start().await?;
        check(&servers[0], 0..1).await
    });
}

#[test]
#[ignore = "soak test"]
fn watchdog_ignores_pauses_overload_and_hanging_disks_soak() {
    scenario::run_isolated(&[Need::Fuse], async {
        let (mut servers, data_dir) = restarted_with(200).await?;
        let machine = &servers[0];
        let process = machine.running()?;
        let s3 = machine.s3();
        let load = || {
            timeout(LONG_FAULT, async {
                loop {
                    join_all((0..200).step_by(10).map(|nth| get(&s3, nth))).await;
                    // waits: to limit the load
                    sleep(Duration::from_millis(100)).await;
                }
            })
        };

        data_dir.stall()?;
        load().await.ok();
        data_dir.resume()?;
        put(machine, 200..201).await?;

        process.signal(Signal::STOP)?;
        load().await.ok();
        process.signal(Signal::CONT)?;
        put(machine, 201..202).await?;

        let mut busy = Vec::new();
        for _ in 0..10 * std::thread::available_parallelism()?.get() {
            let mut yes = Command::new("yes");
            busy.push(yes.stdout(Stdio::null()).kill_on_drop(true).spawn()?);
        }
        load().await.ok();
        drop(busy);

        check(machine, 0..202).await?;
        ensure!(!machine.log().contains("a task is stuck"));
        servers.stop().await
    });
}

#[test]
fn systemd_waits_until_the_server_is_ready() {
    scenario::run(&[], async {
        let mut servers = Servers::new(2, 1)?;
        let path = servers.home.path().join("notify");
        let socket = UnixDatagram::bind(&path)?;
        let next = async || {
            let mut message = Vec::with_capacity(256);
            timeout(DEADLINE, socket.recv_buf(&mut message)).await??;
            anyhow::Ok(String::from_utf8(message)?)
        };
        servers[1].set("NOTIFY_SOCKET", &path.to_string_lossy());
        servers[1].spawn()?;
        for _ in 0..3 {
            let message = next().await?;
            ensure!(message.starts_with("EXTEND_TIMEOUT_USEC="), "{message}");
        }

        servers.start().await?;
        let ready = async {
            while next().await? != "READY=1" {}
            Ok(())
        };
        timeout(DEADLINE, ready).await?
    });
}

/// Waits until the liveness probe passes.
pub async fn until_alive(machine: &Machine) -> Result<()> {
    let probe = || async {
        let (status, text) = machine.probe("/healthz").await?;
        ensure!(status == StatusCode::OK, "{status}: {text}");
        Ok(())
    };
    machine.eventually("/healthz responds", probe).await
}

async fn scrape_during_stall(machine: &Machine, mount: &StallingDir) -> Result<()> {
    ensure!(machine.metrics().await?.contains("\nkvfs_coord_log_bytes "));
    // The token may be in the directory that is going to hang.
    let token = format!("Bearer {}", machine.admin_token()?);
    let scrape = HttpRequest::new(Method::GET, "/metrics").header("authorization", token);
    let http = harness::http();

    mount.stall()?;
    machine.until_unready("/readyz", "").await?;
    for _ in 0..3 {
        // A scrape may wait for rows that are not in memory.
        let scrapes = join_all((0..8).map(|_| http.send(&machine.address, &scrape)));
        timeout(Duration::from_secs(2), scrapes).await.ok();
    }
    until_alive(machine).await
}

/// Returns a server with `objects` and a small table cache, and its data directory.
async fn restarted_with(objects: usize) -> Result<(Servers, StallingDir)> {
    demos::net::create_bridge()?;
    let mut servers = Servers::started(1, 1).await?;
    put(&servers[0], 0..objects).await?;
    servers.stop().await?;
    let data_dir = StallingDir::mount(&servers[0].data_dir()).await?;
    servers.set("KVFS_TABLE_CACHE_BYTES", "1MiB");
    servers.start().await?;
    Ok((servers, data_dir))
}
