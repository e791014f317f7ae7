//! Repairs, moves and garbage collection over real data nodes.

use std::time::Duration;

use admin_api::repair::{CheckState, RepairChange};
use admin_api::status::ClusterStatus;
use api::Metadata;
use api::metadata::BUSY_CLIENTS;
use coord::Settings;
use domain::change::{Change, Precondition};
use domain::level::holder;
use domain::record::{ObjectName, Paused};
use domain::view::Health;
use domain::{BucketName, LogPosition, ObjectKey};
use meta::query;

use crate::inventory_checks::{CHUNKS, contents, damage, each_file, remove, status};
use crate::support::{Cluster, addr, change, until};

/// Repairs and moves at once.
fn repairing(settings: Settings) -> Settings {
    Settings {
        repair_rate: Settings::default().repair_rate,
        rebalance_after: Duration::ZERO,
        sweep_every: Duration::from_millis(500),
        ..settings
    }
}

/// Repairs only when a test asks for it.
async fn pause(cluster: &Cluster) {
    let pause = RepairChange {
        paused: Some(Paused::All),
        rate: None,
    };
    cluster.coordinator.change_repairs(&pause).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_last_good_copy_is_not_reclaimed_if_the_others_are_damaged_meanwhile() {
    let cluster = Cluster::start_with(repairing).await;
    pause(&cluster).await;
    cluster.write(CHUNKS).await;
    cluster.until_degraded(0).await;
    cluster.run(&addr(4), "4").await;
    cluster.coordinator.add_node(&addr(4)).await.unwrap();
    let drained = cluster.coordinator.drain_node(&addr(3), true).await;
    drained.unwrap();

    // One pass copies all chunks, and a second pass deletes the old copies. Deletes wait for open
    // leases, so this lease keeps the second pass waiting.
    let slow = cluster
        .coordinator
        .open_lease(&holder("slow"))
        .await
        .unwrap()
        .lease;
    let coordinator = cluster.coordinator.clone();
    let passes = Some(2 * u64::from(CHUNKS));
    let run = tokio::spawn(async move { coordinator.run_repairs(passes).await });
    let is_copied = || cluster.chunks(&addr(4)) == CHUNKS as usize;
    until("all chunks are copied", is_copied).await;
    for _ in 0..10 {
        cluster.until_counter_advances(&addr(1)).await;
    }
    for name in ["1", "2", "4"] {
        each_file(&cluster, name, damage);
    }
    cluster.coordinator.close_lease(slow).await.unwrap();
    run.await.unwrap().unwrap();
    assert_eq!(cluster.chunks(&addr(3)), CHUNKS as usize);
}

#[tokio::test(start_paused = true)]
async fn lost_chunks_do_not_hold_up_those_that_can_be_saved() {
    let cluster = Cluster::start_with(repairing).await;
    pause(&cluster).await;
    cluster.write(CHUNKS).await;
    cluster.until_degraded(0).await;
    let (lost, saved): (Vec<_>, Vec<_>) = contents().enumerate().partition(|(nth, _)| *nth < 24);
    let files = |name| cluster.directory(name).join("chunks");
    for (nodes, chunks) in [(&["1", "2", "3"][..], &lost), (&["1", "2"], &saved)] {
        for (name, (_, (id, _))) in nodes
            .iter()
            .flat_map(|name| chunks.iter().map(move |chunk| (name, chunk)))
        {
            let hex = id.to_hex();
            remove(
                cluster.files(),
                &files(name).join(&hex[..2]).join(&hex[2..]),
            );
        }
    }
    let is_known = |status: &ClusterStatus| {
        let data = &status.data;
        (data.unreadable, data.critical) == (lost.len() as u64, saved.len() as u64)
    };
    cluster.until_status("all damage is known", is_known).await;

    let run = cluster.coordinator.run_repairs(Some(20)).await.unwrap();
    assert!(run.copies > 0, "{run:?}");
    // `kvfs repair run` repeats this until nothing was done.
    cluster.coordinator.run_repairs(None).await.unwrap();
    let run = cluster.coordinator.run_repairs(None).await.unwrap();
    assert_eq!((run.units, run.left), (0, lost.len() as u64), "{run:?}");
}

#[tokio::test(start_paused = true)]
async fn a_damaged_source_of_a_repair_is_reported() {
    let cluster = Cluster::start_with(repairing).await;
    pause(&cluster).await;
    cluster.write(CHUNKS).await;
    cluster.until_degraded(0).await;
    each_file(&cluster, "1", damage);
    each_file(&cluster, "2", remove);
    cluster.until_degraded(u64::from(CHUNKS)).await;

    // Each run repairs at least the damage that is known at its start.
    cluster.coordinator.run_repairs(None).await.unwrap();
    cluster.coordinator.run_repairs(None).await.unwrap();
    let report = status(&cluster).await;
    assert_eq!(report.degraded, 0);
    // The sources take turns, so some repairs read the damaged copy first, and replace it as well.
    let chunks = u64::from(CHUNKS);
    let replicas = report.repair.replicas;
    assert!((chunks + 1..=2 * chunks).contains(&replicas), "{replicas}");
}

#[tokio::test(start_paused = true)]
async fn a_check_reports_each_damaged_file_and_counts_each_file_once() {
    let cluster = Cluster::start().await;
    pause(&cluster).await;
    cluster.write(CHUNKS).await;
    cluster.until_degraded(0).await;
    each_file(&cluster, "1", damage);

    cluster.coordinator.check_data().await.unwrap();
    let is_done = |status: &ClusterStatus| status.data.check.state == CheckState::Done;
    cluster.until_status("the check is done", is_done).await;

    let report = status(&cluster).await;
    let node_bytes: usize = contents().map(|(_, bytes)| bytes.len()).sum();
    assert_eq!(report.degraded, u64::from(CHUNKS));
    assert_eq!(report.data.check.read_bytes, 3 * node_bytes as u64);
}

#[tokio::test(start_paused = true)]
async fn a_second_check_reads_everything_again() {
    let cluster = Cluster::start_with(repairing).await;
    cluster.write(CHUNKS).await;
    cluster.until_degraded(0).await;
    cluster.run_full(&addr(3), "3").await;
    each_file(&cluster, "3", remove);
    cluster.until_degraded(u64::from(CHUNKS)).await;

    // The first check has read all files, and waits until the third node has free space.
    cluster.coordinator.check_data().await.unwrap();
    let waits = |status: &ClusterStatus| status.data.check.state == CheckState::Repairing;
    cluster.until_status("the check waits", waits).await;
    each_file(&cluster, "1", damage);
    cluster.coordinator.check_data().await.unwrap();
    let is_repaired = |status: &ClusterStatus| status.repair.replicas >= u64::from(CHUNKS);
    cluster
        .until_status("the damage is repaired", is_repaired)
        .await;
}

#[tokio::test(start_paused = true)]
async fn garbage_is_kept_although_a_dead_node_was_full() {
    let settings = |settings| Settings {
        gc_every: Duration::from_millis(100),
        ..settings
    };
    let cluster = Cluster::start_with(settings).await;
    cluster.write(CHUNKS).await;
    cluster.run_full(&addr(3), "3").await;
    cluster.until_counter_advances(&addr(3)).await;
    cluster.stop(&addr(3));
    let is_down = |node: &admin_api::status::NodeInfo| node.health == Health::Down;
    cluster.until("it is down", &addr(3), is_down).await;

    let delete = Change::DeleteObject {
        name: ObjectName {
            bucket: BucketName::parse("b").unwrap(),
            key: ObjectKey::parse(b"k").unwrap(),
        },
        when: Precondition::default(),
    };
    change(&cluster.coordinator, delete).await;
    let is_garbage = |status: &ClusterStatus| status.garbage == u64::from(CHUNKS);
    cluster
        .until_status("its chunks are garbage", is_garbage)
        .await;
    let passes = status(&cluster).await.gc.passes;
    let are_over = |status: &ClusterStatus| status.gc.passes > passes + 5;
    cluster.until_status("more passes are over", are_over).await;
    assert_eq!(status(&cluster).await.garbage, u64::from(CHUNKS));
}

/// More chunks than one batch of repairs takes, and than one command of the placement scan plans.
const MANY: u32 = 600;

/// Stops the nth node, and waits until the leader has noticed it.
async fn stop(cluster: &Cluster, nth: u32) {
    cluster.stop(&addr(nth));
    let is_down = |node: &admin_api::status::NodeInfo| node.health == Health::Down;
    cluster.until("it is down", &addr(nth), is_down).await;
}

#[tokio::test(start_paused = true)]
async fn repairs_yield_to_busy_clients_unless_no_redundancy_is_left() {
    for (lost, is_busy, yields) in [(1, false, false), (1, true, true), (2, true, false)] {
        let cluster = Cluster::start_with(repairing).await;
        let coordinator = &cluster.coordinator;
        pause(&cluster).await;
        cluster.write(MANY).await;
        cluster.until_degraded(0).await;
        for nth in [4, 5] {
            cluster.run(&addr(nth), &nth.to_string()).await;
            coordinator.add_node(&addr(nth)).await.unwrap();
            let is_in = |node: &admin_api::status::NodeInfo| {
                node.incarnation.is_some() && node.health == Health::Up
            };
            cluster.until("it has joined", &addr(nth), is_in).await;
        }
        for nth in 1..=lost {
            stop(&cluster, nth).await;
            coordinator.lose_node(&addr(nth), false).await.unwrap();
        }
        let is_queued = |status: &ClusterStatus| match lost {
            1 => status.data.reduced == u64::from(MANY),
            _ => status.data.critical == u64::from(MANY),
        };
        cluster.until_status("all are queued", is_queued).await;

        if is_busy {
            let report = coordinator.report_nodes(LogPosition::new(1, 0), &[BUSY_CLIENTS]);
            report.await.unwrap();
        }
        // The first batch takes 0.8 s, which earns the clients 1.2 s. The others take no time.
        cluster.disk_of_nodes().hang();
        let resume = RepairChange {
            paused: Some(Paused::Nothing),
            rate: None,
        };
        coordinator.change_repairs(&resume).await.unwrap();
        // waits: the clock is paused, and the test is about the passing of time.
        tokio::time::sleep(Duration::from_millis(800)).await;
        cluster.disk_of_nodes().respond();
        // waits: the same.
        tokio::time::sleep(Duration::from_millis(900)).await;

        let left = status(&cluster).await.degraded;
        let case = format!("{lost} lost, busy {is_busy}: {left} left");
        assert!(left < u64::from(MANY), "{case}");
        assert_eq!(left > 0, yields, "{case}");
        cluster.until_degraded(0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn each_chunk_of_a_lost_disk_counts_once_during_the_scan() {
    let cluster = Cluster::start().await;
    cluster.write(MANY).await;
    cluster.until_degraded(0).await;
    stop(&cluster, 2).await;

    let lose = async {
        let lost = cluster.coordinator.lose_node(&addr(2), false).await;
        lost.unwrap();
    };
    let watch = async {
        for look in 1..100_000 {
            let status = status(&cluster).await;
            assert_eq!(status.degraded, u64::from(MANY), "{status:?}");
            if status.data.waiting == u64::from(MANY) {
                return;
            }
            // The commands of the scan take no time, so look between them without sleeping.
            tokio::task::yield_now().await;
            if look % 100 == 0 {
                // waits: lets the paused clock advance, if the scan needs that.
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
        panic!("the scan did not end");
    };
    tokio::join!(lose, watch);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_closes_the_leases_of_earlier_repairs() {
    let cluster = Cluster::start().await;
    for name in ["repair by the leader", "a gateway"] {
        cluster.coordinator.open_lease(&holder(name)).await.unwrap();
    }
    let cluster = cluster.restart_coordinator(|settings| settings).await;
    let leases = query::leases(&cluster.coordinator.group().read().await.unwrap()).unwrap();
    let holders: Vec<_> = leases.into_iter().map(|(_, row)| row.holder).collect();
    assert_eq!(holders, [holder("a gateway")]);
}
