//! The situations that need `kvfs cluster recover`, and the restore test that proves that a
//! recovery would work.

use std::sync::Arc;

use admin_api::endpoints::{BACKUP_HISTORY, STATUS};
use admin_api::status::warning::WarningCode;
use anyhow::{Context, Result, ensure};
use bootstrap::RealDisk;
use domain::backup::decode_list;
use harness::{Machine, RANDOM_SECRET, Servers, scenario};

use super::contents::{
    self, blocker, check, lose_data_dirs, printed_command, put, recover, warning,
};

#[test]
fn disks_move_to_a_new_machine() {
    scenario::run(&[], moved_disks());
}

#[test]
fn store_is_recovered_after_losing_two_of_three_servers() {
    scenario::run(&[], lost_majority());
}

#[test]
fn store_is_recovered_after_losing_its_only_voter() {
    scenario::run(&[], lost_first());
}

#[test]
fn backup_from_before_new_servers_is_restored() {
    scenario::run(&[], old_file());
}

#[test]
fn disk_that_was_lost_with_the_metadata_is_replaced() {
    scenario::run(&[], replaced_first_disk());
}

#[test]
fn store_survives_a_data_directory_with_the_old_secret() {
    scenario::run(&[], old_directory());
}

#[test]
fn store_grown_from_up_is_recovered() {
    scenario::run(&[], grown_from_up());
}

#[test]
fn restore_test_detects_an_unusable_backup() {
    scenario::run(&[], restore_test());
}

/// After a graceful stop, the backup on the disks is complete, and each disk records its server and
/// its number within that server.
async fn moved_disks() -> Result<()> {
    let mut servers = Servers::started(1, 3).await?;
    put(&servers[0], 0..5).await?;
    let unneeded = servers[0].kvfs(&["cluster", "recover"]).await?;
    ensure!(unneeded["recovered"] == false, "{unneeded}");
    put(&servers[0], 5..10).await?;
    servers.stop().await?;

    let mut new = Machine::new(servers.home.path(), "new", 3)?;
    for (from, to) in servers[0].disks.iter().rev().zip(&new.disks) {
        std::fs::rename(from, to)?;
    }
    new.set("KVFS_NAME", "")
        .set("KVFS_CLUSTER_SECRET", RANDOM_SECRET)
        .spawn()?;
    new.until_unready("/readyz", "recover").await?;
    let (refusal, _) = new.probe(admin_api::endpoints::RECOVER.route.path).await?;
    ensure!(refusal == 401, "{refusal}");
    let shown = new.kvfs(&["cluster", "recover", "--dry-run"]).await?;
    ensure!(
        shown["plan"]["objects"] == 10 && shown["plan"]["unknown_chunks"] == 0,
        "{shown}"
    );
    ensure!(!new.data_dir().join("meta").exists());

    let (_, advice) = new.probe("/readyz").await?;
    new.kvfs(&printed_command(&advice)?).await?;
    check(&new, 0..10).await?;

    // Going back to a backup loses the later objects, so that needs `--force`.
    contents::put_and_back_up(&new, 10).await?;
    let backups = new
        .admin()?
        .fetch(&BACKUP_HISTORY)
        .await?
        .on_nodes
        .context("no backups")?;
    put(&new, 11..12).await?;
    let entry = backups.history[0].index.to_string();
    let refused = new.run(&["cluster", "recover", "--entry", &entry]).await?;
    let names_them = String::from_utf8_lossy(&refused.stdout).contains("such as data/1");
    ensure!(
        refused.status.code() == Some(4) && names_them,
        "{refused:?}"
    );
    check(&new, 0..12).await
}

/// The new disk gets the number of the old one, so the store needs no further command.
async fn replaced_first_disk() -> Result<()> {
    let mut servers = Servers::started(1, 4).await?;
    put(&servers[0], 0..5).await?;
    servers.stop().await?;
    std::fs::remove_dir_all(&servers[0].disks[0])?;
    std::fs::create_dir(&servers[0].disks[0])?;
    lose_data_dirs(&mut servers).await?;

    let machine = &servers[0];
    recover(machine, &[]).await?;
    machine
        .until("four disks work", |status| {
            status.nodes.len() == 4 && warning(status, WarningCode::DiskFailed).is_none()
        })
        .await?;
    check(machine, 0..5).await
}

/// The survivor has all changes, so this takes one command and no `--force`.
async fn lost_majority() -> Result<()> {
    let mut servers = Servers::started(3, 1).await?;
    put(&servers[2], 0..20).await?;
    servers.until_safe().await?;
    // A read at the survivor shows that its log has the puts.
    check(&servers[2], 0..20).await?;
    servers[..2].iter_mut().try_for_each(Machine::exchange)?;
    servers.spawn()?;
    for machine in &servers[..2] {
        machine
            .until_unready("/readyz", "`kvfs cluster recover`")
            .await?;
    }

    // Their volumes might only be unmounted.
    let advice = blocker(&servers[0], "disks of a,b are absent").await?;
    ensure!(
        advice.contains("--lost a:") && advice.contains(",b:"),
        "{advice}"
    );
    let plan = recover(&servers[0], &["--lost", "a,b"]).await?;
    ensure!(plan["source"] == "survivor", "{plan}");
    servers.start().await?;
    servers[2].kill();
    put(&servers[1], 20..21).await?;
    check(&servers[0], 0..21).await
}

/// A silent server must be named. When it returns, it joins the recovered store.
async fn lost_first() -> Result<()> {
    let mut servers = Servers::started(2, 2).await?;
    put(&servers[1], 0..10).await?;
    servers.until_safe().await?;
    check(&servers[1], 0..10).await?;
    servers[0].kill();
    let advice = blocker(&servers[1], "disks of a are absent").await?;
    servers[1].kvfs(&printed_command(&advice)?).await?;

    // The recovered store has a backup at once, although half of its disks are gone.
    contents::put_and_back_up(&servers[1], 10).await?;
    servers[1].lose_data_dir()?;
    servers[1].spawn()?;
    servers[1].until_unready("/readyz", "recover").await?;
    recover(&servers[1], &["--lost", "a"]).await?;

    servers.start().await?;
    check(&servers[0], 0..11).await?;
    servers.until_safe().await
}

/// Recovers from a backup file that was written before a server joined, and before the first
/// server's disks were drained.
async fn old_file() -> Result<()> {
    let mut servers = Servers::new(1, 3)?;
    servers.set("KVFS_REBALANCE_AFTER", "1s");
    servers.start().await?;
    put(&servers[0], 0..10).await?;
    servers.until_safe().await?;
    servers[0]
        .kvfs(&["meta", "backup", "--out", "../night.kvfs"])
        .await?;
    servers.add("b", 3)?.start().await?;
    servers[1].kvfs(&["cluster", "remove", "a"]).await?;
    servers.remove(0);
    put(&servers[0], 10..20).await?;
    servers.stop().await?;

    let restore = "meta restore --from ../night.kvfs --data-dir kvfs-data/meta --force";
    servers[0]
        .kvfs(&restore.split(' ').collect::<Vec<_>>())
        .await?;
    servers.spawn()?;
    // The records name only disks that are gone.
    check(&servers[0], 0..10).await?;
    ensure!(contents::get(&servers[0].s3(), 10).await.is_err());
    servers[0]
        .until("the later backup is named", |status| {
            warning(status, WarningCode::ChangesLeftOut).is_some()
        })
        .await?;
    blocker(&servers[0], "--entry").await?;

    // The newest backup is now one of the restored state.
    lose_data_dirs(&mut servers).await?;
    let advice = blocker(&servers[0], "--entry").await?;
    servers[0].kvfs(&printed_command(&advice)?).await?;
    check(&servers[0], 0..20).await
}

/// The periodic trial restore notices a metadata backup whose chunks are damaged, and new backups
/// replace it.
async fn restore_test() -> Result<()> {
    let mut servers = Servers::new(1, 3)?;
    // Scrubbing would find the same damage.
    servers.set("KVFS_SCRUB_PERIOD", "0s");
    servers.start().await?;
    put(&servers[0], 0..5).await?;
    // A trial restore needs only two disks. The third disk can get its list of backups and its
    // copies later.
    let has_list = |disk: &std::path::PathBuf| {
        let directory = dn::directory::open(Arc::new(RealDisk), &disk.join("kvfs"));
        directory.is_ok_and(|directory| matches!(directory.backups(), Ok(Some(_))))
    };
    let status = servers[0]
        .until("a restore was rehearsed", |status| {
            status.restore_test_age_seconds.is_some()
                && status.data.arriving + status.data.reduced == 0
                && servers[0].disks.iter().all(has_list)
        })
        .await?;
    ensure!(status.warnings.is_empty(), "{:?}", status.warnings);

    let machine = &servers[0];
    // The store can write another backup at any time, so each attempt damages what is listed now.
    let last_age = std::cell::Cell::new(Some(u64::MAX));
    machine
        .eventually("the rehearsal fails", || async {
            let status = machine.admin()?.fetch(&STATUS).await?;
            if warning(&status, WarningCode::RestoreFails).is_some() {
                return Ok(());
            }
            damage_backups(&machine.disks)?;
            // After each successful restore test, create a key, which causes the next test.
            if last_age.replace(status.restore_test_age_seconds) > status.restore_test_age_seconds {
                machine.kvfs(&["keys", "create", "admin"]).await?;
            }
            anyhow::bail!("{status:?}")
        })
        .await?;
    machine
        .until("it works again", |status| {
            warning(status, WarningCode::RestoreFails).is_none()
        })
        .await?;
    ensure!(
        machine
            .admin()?
            .fetch(&STATUS)
            .await?
            .restore_test_age_seconds
            .is_some()
    );

    lose_data_dirs(&mut servers).await?;
    recover(&servers[0], &[]).await?;
    check(&servers[0], 0..5).await
}

/// A copy of the data directory from before a change of the secret starts with that old secret.
async fn old_directory() -> Result<()> {
    let mut servers = Servers::started(1, 3).await?;
    let copy = servers.home.path().join("copy");
    let machine = &mut servers[0];
    put(machine, 0..5).await?;
    machine.stop().await?;
    crate::files::copy_dir(&machine.data_dir(), &copy)?;
    let old_settings = machine.variables.clone();
    machine.set("KVFS_CLUSTER_SECRET", &RANDOM_SECRET.replace('0', "1"));
    machine
        .set("KVFS_OLD_CLUSTER_SECRET", RANDOM_SECRET)
        .start()
        .await?;
    put(machine, 5..10).await?;
    machine
        .until("a restore was rehearsed", |status| {
            status.restore_test_age_seconds.is_some()
        })
        .await?;
    machine.set("KVFS_OLD_CLUSTER_SECRET", "").stop().await?;

    machine.lose_data_dir()?;
    std::fs::rename(copy, machine.data_dir())?;
    let new_settings = std::mem::replace(&mut machine.variables, old_settings);
    machine.spawn()?;
    machine
        .until_unready("/readyz", "have seen newer metadata")
        .await?;
    blocker(machine, "the newest changes cannot be read").await?;

    machine.variables = new_settings;
    lose_data_dirs(&mut servers).await?;
    recover(&servers[0], &[]).await?;
    check(&servers[0], 0..10).await
}

/// The three nodes of a former `kvfs up` are in the data directory, so the disks need all chunks.
async fn grown_from_up() -> Result<()> {
    let mut servers = Servers::new(1, 2)?;
    harness::RoleCluster::up()
        .start(&servers[0].dir)
        .await?
        .stop()
        .await?;
    let secret = servers.start_from_token().await?;
    servers[0]
        .until("those nodes share a domain", |status| {
            status
                .nodes
                .iter()
                .filter(|node| !node.domain.is_empty())
                .count()
                == 3
        })
        .await?;
    put(&servers[0], 0..100).await?;
    servers[0].kvfs(&["cluster", "secret", "--confirm"]).await?;
    // A new key replaces the backups from the first seconds, which repair would move later.
    contents::put_encrypted(&servers[0], 100..101).await?;
    servers.until_safe().await?;
    servers.stop().await?;

    servers.set("KVFS_CLUSTER_SECRET", &secret);
    lose_data_dirs(&mut servers).await?;
    recover(&servers[0], &["--lost", "a"]).await?;
    check(&servers[0], 0..101).await
}

fn damage_backups(disks: &[std::path::PathBuf]) -> Result<()> {
    for disk in disks {
        let directory = dn::directory::open(Arc::new(RealDisk), &disk.join("kvfs"))?;
        let list = decode_list(&directory.backups()?.context("no list")?)?;
        for chunk in list.iter().flat_map(|backup| &backup.chunks) {
            directory.write(chunk.id, &vec![1; chunk.length as usize])?;
        }
    }
    Ok(())
}
