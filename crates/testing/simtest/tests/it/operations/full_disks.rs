//! The backup and the recovery of a store without free space.

use platform::Disk;
use sim::cluster::on_one_thread;
use sim::mounts::MountFault;
use simtest::site::RESERVE_BYTES;

use super::*;

#[test]
fn backups_use_the_reserve() {
    on_one_thread(async {
        let site = start(THREE).await;
        fill(&site, RESERVE_BYTES).await;
        let put = site.clients[0]
            .send(Method::PUT, b"more", body(9).into())
            .await;
        assert!(put.is_err());
        delete(&site, b"4").await;
        pass(30 * SECOND).await;

        site.cluster.power_cut();
        recover(&site, 0, "4 objects").await;
    })
}

#[test]
fn failed_backup_is_a_blocker() {
    for is_crash in [false, true] {
        on_one_thread(async {
            let site = start(Shape::of(&[3])).await;
            switch_log_replicas_off(&site).await;
            fill(&site, 0).await;
            delete(&site, b"4").await;
            if is_crash {
                pass(45 * SECOND).await;
                site.cluster.power_cut();
            }
            recover(&site, 4, "could not be backed up").await;
        })
    }
}

#[test]
fn later_backup_ends_that_blocker() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        switch_log_replicas_off(&site).await;
        fill(&site, 0).await;
        delete(&site, b"4").await;
        pass(45 * SECOND).await;
        site.mounts(0).mend();
        pass(5 * SECOND).await;
        recover(&site, 0, "4 objects").await;
    })
}

#[test]
fn unknown_chunks_keep_their_hour_after_a_recovery() {
    on_one_thread(async {
        let site = start(Shape::of(&[1])).await;
        switch_log_replicas_off(&site).await;
        put(&site, 0, 5..6).await;
        site.cluster.power_cut();
        fill(&site, RESERVE_BYTES).await;
        recover(&site, 0, "5 objects").await;
        pass(900 * SECOND).await;
        assert!(has_chunk(&site, 5));
    })
}

#[test]
fn garbage_waits_for_the_backup_while_room_is_short() {
    on_one_thread(async {
        let site = start(Shape::of(&[1])).await;
        fill(&site, RESERVE_BYTES).await;
        // Each delete happens at a different time before the next metadata backup.
        for nth in 1..4 {
            delete(&site, nth.to_string().as_bytes()).await;
            crate::support::until("the chunk is deleted", async || !has_chunk(&site, nth)).await;
            site.start_copy(0, 1, false);
            pass(13 * SECOND).await;
            let left = format!("{} objects", 5 - nth);
            expect(&site, 1, "kvfs cluster recover --dry-run", 0, &left).await;
            site.wipe(1);
        }
    })
}

#[test]
fn rewritten_copies_outlast_a_failing_backup() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        expect(&site, 0, "kvfs bucket redundancy data --ec 2+1", 0, "").await;
        // The next backup is ten seconds away.
        until(&site, 0, |status| status.backup_age_seconds <= Some(1)).await;
        expect(&site, 0, "kvfs bucket rewrite data --wait", 0, "").await;
        fill(&site, 0).await;
        pass(60 * SECOND).await;
        site.run(0, "kvfs gc --apply").await;
        assert!(has_chunk(&site, 0));

        site.mounts(0).mend();
        fill(&site, RESERVE_BYTES).await;
        until(&site, 0, |_| !has_chunk(&site, 0)).await;
        read(&site, 0, 0..5).await;
    })
}

#[test]
fn disk_with_a_damaged_list_still_gives_its_chunks() {
    on_one_thread(async {
        let site = start(Shape::of(&[2])).await;
        lose_data_dirs(&site).await;
        let files = site.files(0);
        assert!(files.corrupt("/mnt/d1/kvfs/backups".as_ref(), 9));
        files.remove_all("/mnt/d2/kvfs/segments".as_ref()).unwrap();
        recover(&site, 0, "5 objects").await;
    })
}

async fn fill(site: &Site, free_bytes: u64) {
    for nth in site.machines.keys() {
        site.mounts(*nth)
            .fail("/mnt".as_ref(), MountFault::Full(free_bytes));
    }
    pass(3 * SECOND).await;
}

async fn delete(site: &Site, key: &[u8]) {
    site.clients[0]
        .send(Method::DELETE, key, "".into())
        .await
        .unwrap();
}

async fn recover(site: &Site, code: u8, part: &str) {
    lose_data_dirs(site).await;
    site.switch_all_on();
    pass(15 * SECOND).await;
    expect(site, 0, "kvfs cluster recover", code, part).await;
}

/// Returns whether the first disk has the only chunk of an object.
fn has_chunk(site: &Site, object: u64) -> bool {
    let files = std::sync::Arc::new(site.files(0).clone());
    let directory = dn::directory::open(files, "/mnt/d1/kvfs".as_ref()).unwrap();
    let chunk = directory.read(domain::ChunkId::of(&body(object)));
    chunk.unwrap().is_some()
}
