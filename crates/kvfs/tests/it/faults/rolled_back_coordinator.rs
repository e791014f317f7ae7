//! One of three coordinators is restored from an older copy of its directory: it says so, and is
//! replaced.

use anyhow::{Context, Result, ensure};
use harness::report::number;
use harness::{RoleCluster, Scale, Shape, Stopwatch, eventually, scenario};

use crate::files::copy_dir;
use crate::workload;

#[test]
fn rollback_is_detected() {
    scenario::run(&[], run(Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn rollback_is_detected_soak() {
    scenario::run(&[], run(Scale::Soak));
}

/// Only the soak test replaces the coordinator.
async fn run(scale: Scale) -> Result<()> {
    let home = tempfile::tempdir()?;
    let mut group = RoleCluster::of(Shape {
        coords: 3,
        edges: 1,
        nodes: 3,
    })
    .start(home.path())
    .await?;
    workload::put_all(&group, 0..20).await?;
    let leader = group.until_led().await?;
    let follower = (leader + 1) % 3;

    // Copy the directory of a follower, and let the follower acknowledge more entries afterwards.
    let directory = group.dir.join(format!("coord{follower}"));
    let image = group.dir.join("image");
    group.stop_coord(follower).await?;
    copy_dir(&directory, &image)?;
    group.restart_coord(follower).await?;
    workload::put_all(&group, 20..60).await?;
    until_followed(&group).await?;

    group.stop_coord(follower).await?;
    std::fs::remove_dir_all(&directory)?;
    std::fs::rename(&image, &directory)?;
    group.spawn_again(follower)?;
    let restored = Stopwatch::start();
    group
        .until_waiting(follower, "old copy")
        .await
        .context("the restored coordinator says that it is ready")?;
    number(
        "restored coordinator reported at /readyz after",
        format!("{:.2?}", restored.elapsed()),
    );

    let coords = group.coords_list();
    // The leader learns of the regression from the next response of the restored coordinator.
    eventually("`members list` shows it", || async {
        let list = group
            .kvfs(&["coord", "members", "list", "--coord", &coords])
            .await?;
        ensure!(list.contains("ROLLED BACK"), "{list}");
        Ok(())
    })
    .await?;

    workload::put_all(&group, 60..70)
        .await
        .context("the other two still work")?;
    if !scale.is_small() {
        replace(&mut group, follower, &coords).await?;
    }
    workload::get_all(&group, 0..70).await
}

/// Empties the directory of coordinator `nth`, and adds it to the group as a new member that
/// replaces the old one.
async fn replace(group: &mut RoleCluster, nth: usize, coords: &str) -> Result<()> {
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
async fn until_followed(group: &RoleCluster) -> Result<()> {
    eventually("no coordinator lags", || async {
        let members = group.admin().coordinators().await?;
        ensure!(
            members
                .iter()
                .all(|member| member.lag.is_some_and(|lag| lag < 5)),
            "{members:?}"
        );
        Ok(())
    })
    .await
}
