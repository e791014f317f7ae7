//! Disks whose mount point or size has changed when their server starts.

use std::path::Path;

use platform::Disk;
use sim::cluster::on_one_thread;

use super::*;

#[test]
fn path_behind_shifted_disks_is_not_adopted() {
    on_one_thread(async {
        let site = start(Shape::of(&[4])).await;
        let last = Path::new("/mnt/d4");
        for (from, to) in [("/mnt/d3", "/mnt/d2"), ("/mnt/d4", "/mnt/d3")] {
            plug_in(&site, &site.take_away(0, from.as_ref()), to);
        }
        site.files(0).unmount(last);
        for _ in 0..2 {
            site.switch_on(0);
            until_printed(&site, 0, "/mnt/d4 is no longer a mount point").await;
            assert_eq!(site.status(0).await.unwrap().nodes.len(), 4);
            read(&site, 0, 0..5).await;
            site.cluster.stop(Server(0)).await;
        }

        site.files(0).mount(last, None);
        site.switch_on(0);
        follow(&site, 0, WarningCode::DiskUnused).await;
        assert_eq!(
            until_verdict(&site, 0, HealthCode::Safe).await.nodes.len(),
            4
        );
    })
}

#[test]
fn former_path_of_a_moved_disk_is_not_adopted() {
    on_one_thread(async {
        let mut site = start(Shape::of(&[2])).await;
        let moved = site.take_away(0, "/mnt/d2".as_ref());
        site.files(0).mount(&moved, None);
        site.files(0).unmount("/mnt/d2".as_ref());
        site.machines.get_mut(&0).unwrap().disks.push(moved);
        site.switch_on(0);
        until_printed(&site, 0, "/mnt/d2 is not mounted").await;
        assert!(site.files(0).list("/mnt/d2".as_ref()).unwrap().is_empty());
    })
}

#[test]
fn replaced_disk_that_returns_is_left_out() {
    // The old disk comes before or after its replacement in the arguments.
    for bay in ["/mnt/d1", "/mnt/d3"] {
        on_one_thread(async {
            let site = start(Shape::of(&[3])).await;
            let old = site.exchange_for_used_disk(0, "/mnt/d2".as_ref());
            site.switch_on(0);
            follow(&site, 0, WarningCode::DiskUnused).await;
            until_verdict(&site, 0, HealthCode::Safe).await;
            pass(5 * SECOND).await;

            plug_in(&site, &old, bay);
            site.switch_on(0);
            site.clients[0].until_serving().await.unwrap();
            until_printed(&site, 0, &format!("erase {bay}")).await;
            read(&site, 0, 0..5).await;

            site.exchange_for_used_disk(0, bay.as_ref());
            site.switch_on(0);
            follow(&site, 0, WarningCode::DiskUnused).await;
            assert_eq!(
                until_verdict(&site, 0, HealthCode::Safe).await.nodes.len(),
                3
            );
        })
    }
}

#[test]
fn weight_follows_the_size_unless_an_operator_has_set_it() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        expect(
            &site,
            0,
            "kvfs node relabel 1.server1.kvfs:9002 --weight 7",
            0,
            "",
        )
        .await;
        for (sizes, weights) in [([20, 20, 20], [7, 20, 20]), ([90, 90, 21], [7, 90, 20])] {
            for (disk, gib) in site.machines[&0].disks.iter().zip(sizes) {
                site.files(0).mount(disk, Some(gib << 30));
            }
            site.restart(0).await;
            pass(20 * SECOND).await;
            let nodes = site.status(0).await.unwrap().nodes;
            assert_eq!(
                Vec::from_iter(nodes.iter().map(|node| node.weight)),
                weights
            );
        }
    })
}

/// Kills the first server, and exchanges the disk at `path` for one that was taken away.
fn plug_in(site: &Site, away: &Path, path: &str) {
    let beside = Path::new(path).with_extension("next");
    site.take_away(0, path.as_ref());
    site.files(0).rename(away, &beside).unwrap();
    site.bring_back(0, &beside);
}
