//! One of three coordinators is restored from an older copy of its directory: it says so, and is
//! replaced.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use api::Admin;
use harness::{Cluster, Shape};

use crate::report::number;
use crate::workload;

/// Runs the section. The short form does not replace the coordinator.
pub fn prove(quick: bool) -> Result<()> {
    super::run(section(quick))
}

async fn section(quick: bool) -> Result<()> {
    let home = tempfile::tempdir()?;
    let mut group = Cluster::of(Shape {
        coords: 3,
        edges: 1,
        nodes: 3,
    })
    .start(home.path())
    .await?;
    workload::put_all(&group, 0..20).await?;
    let leader = group.until_led().await?;
    let follower = (leader + 1) % 3;

    // Take the image of a follower, and let it acknowledge more afterwards.
    let directory = group.dir.join(format!("coord{follower}"));
    let image = group.dir.join("image");
    group.stop_coord(follower).await?;
    copy(&directory, &image).await?;
    group.restart_coord(follower).await?;
    workload::put_all(&group, 20..60).await?;
    until_followed(&group).await?;

    group.stop_coord(follower).await?;
    std::fs::remove_dir_all(&directory)?;
    std::fs::rename(&image, &directory)?;
    group.spawn_again(follower)?;
    let restored = Instant::now();
    group
        .until_waiting(follower, "old copy")
        .await
        .context("the restored coordinator says that it is ready")?;
    number(
        "restored coordinator reported at /readyz after",
        format!("{:.2?}", restored.elapsed()),
    );

    let coords = group.coords_list();
    // The leader learns it from the next answer of the restored coordinator.
    let shown = async {
        let command = ["coord", "members", "list", "--coord", &coords];
        while !group.kvfs(&command).await?.contains("ROLLED BACK") {}
        Ok::<_, anyhow::Error>(())
    };
    tokio::time::timeout(Duration::from_secs(10), shown)
        .await
        .context("`members list` does not show it within 10 s")??;

    workload::put_all(&group, 60..70)
        .await
        .context("the other two still work")?;
    if !quick {
        replace(&mut group, follower, &coords).await?;
    }
    workload::get_all(&group, 0..70).await
}

/// Empties the directory of coordinator `nth` and takes it in as a new member in its own place.
async fn replace(group: &mut Cluster, nth: usize, coords: &str) -> Result<()> {
    let address = group.coord_addrs[nth].clone();
    let old = group
        .admin()
        .coordinators()
        .await?
        .into_iter()
        .find(|member| member.addr == address);
    let old = old
        .context("the restored coordinator is a member")?
        .node
        .to_string();
    group.stop_coord(nth).await?;
    std::fs::remove_dir_all(group.dir.join(format!("coord{nth}")))?;
    group.spawn_again(nth)?;
    group.until_waiting(nth, "members").await?;
    let listed = group
        .kvfs(&[
            "coord", "members", "replace", &old, &address, "--coord", coords,
        ])
        .await?;
    ensure!(
        !listed.contains("ROLLED BACK"),
        "the new member is listed as the old one:\n{listed}"
    );
    number("replaced by a new member", "yes");
    Ok(())
}

/// Waits until no coordinator lacks more than a few entries.
async fn until_followed(group: &Cluster) -> Result<()> {
    let begun = Instant::now();
    loop {
        let members = group.admin().coordinators().await?;
        if members
            .iter()
            .all(|member| member.lag.is_some_and(|lag| lag < 5))
        {
            return Ok(());
        }
        ensure!(
            begun.elapsed() < Duration::from_secs(10),
            "a coordinator lags: {members:?}"
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn copy(from: &Path, to: &Path) -> Result<()> {
    let copied = tokio::process::Command::new("cp")
        .arg("-a")
        .arg(from)
        .arg(to)
        .status()
        .await?;
    ensure!(copied.success(), "copying {}", from.display());
    Ok(())
}
