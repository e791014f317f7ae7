//! Gray failures with real processes. Each test runs in namespaces of its own.

use admin_api::status::warning::WarningCode;
use anyhow::{Context, Result};
use client::s3::S3Path;
use demos::net;
use harness::report::number;
use harness::{Machine, Servers, scenario};
use http::{HeaderMap, Method};
use needs::Need;

use super::contents::{BUCKET, check, get, put, put_and_back_up, recover, warning};
use crate::stalling::StallingDir;

#[test]
#[ignore = "soak test"]
fn recovery_drill_does_not_disturb_the_real_store_soak() {
    scenario::run_isolated(&[], drill());
}

#[test]
fn server_starts_without_a_hung_disk() {
    scenario::run_isolated(&[Need::Fuse], hanging_disk());
}

/// Takes the steps of "Practise on a copy" in the manual, and then gives the copy its network.
async fn drill() -> Result<()> {
    net::create_bridge()?;
    let mut servers = Servers::new(3, 1)?;
    for (nth, machine) in servers.iter_mut().enumerate() {
        machine.move_to_network(nth);
    }
    servers.set("KVFS_JOIN", &servers.join_list());
    servers.start().await?;
    put(&servers[0], 0..10).await?;
    put_and_back_up(&servers[0], 10).await?;
    servers.until_safe().await?;

    let mut copy = Machine::new(servers.home.path(), "copy", 1)?;
    servers[2].stop().await?;
    crate::files::copy_dir(&servers[2].disks[0], &copy.disks[0])?;
    servers.start().await?;
    let cut = |is_cut| {
        servers.iter().try_for_each(|machine| {
            let process = machine.process.as_ref().context("a server is off")?;
            anyhow::Ok(net::blackhole(process.id(), &[3], is_cut)?)
        })
    };
    cut(true)?;
    copy.variables.clone_from(&servers[2].variables);
    copy.set("KVFS_NAME", "").move_to_network(3);
    copy.spawn()?;
    copy.until_unready("/readyz", "`kvfs cluster recover`")
        .await?;
    recover(&copy, &["--lost", "a,b"]).await?;
    check(&copy, 0..10).await?;
    put(&servers[0], 11..41).await?;

    cut(false)?;
    let noticed = async {
        for (machine, part) in [
            (&servers[0], "a copy of this store"),
            (&copy, "ignores this"),
        ] {
            machine
                .until("the other generation is named", |status| {
                    warning(status, WarningCode::ServerConflict)
                        .is_some_and(|text| text.contains(part))
                })
                .await?;
        }
        // This takes long enough for the copy to probe each disk many times.
        put_and_back_up(&servers[1], 41).await
    };
    let mut requests = 0;
    tokio::select! {
        noticed = noticed => noticed?,
        Err(error) = request_forever(&servers, &mut requests) => return Err(error),
    }
    number(
        "requests beside the copy, without a failure or a retry",
        requests,
    );
    check(&servers[2], 0..42).await
}

/// One of three disks is a FUSE file system whose process is stopped.
async fn hanging_disk() -> Result<()> {
    net::create_bridge()?;
    let mut servers = Servers::started(1, 3).await?;
    put(&servers[0], 0..5).await?;
    servers.stop().await?;

    let disk = StallingDir::mount(&servers[0].disks[1]).await?;
    disk.stall()?;

    servers.start().await?;
    put(&servers[0], 5..10).await?;
    servers[0]
        .until("the disk is named", |status| {
            warning(status, WarningCode::DiskFailed).is_some_and(|text| text.contains("d2 hangs"))
        })
        .await?;

    disk.resume()?;
    servers.until_safe().await?;
    check(&servers[0], 0..10).await?;
    servers.stop().await
}

/// Sends puts and gets to each server in turn, until one fails.
async fn request_forever(servers: &Servers, count: &mut usize) -> Result<()> {
    let clients = servers.s3_clients();
    for s3 in clients.iter().cycle() {
        let target = S3Path {
            bucket: BUCKET,
            key: b"during",
            query: &[],
        };
        s3.send_request(Method::PUT, target, HeaderMap::new(), count.to_string())
            .await?;
        get(s3, *count % 41).await?;
        *count += 2;
        // waits: to limit the load
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    Ok(())
}
