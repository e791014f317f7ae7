//! A disk that fills up: the ballast, a file that reserves space, is removed and created again, and
//! a write without free space stops the group like any other failure.

use std::path::Path;

use consensus::{ProposeError, Settings};
use platform::disk::Disk;
use testkit::sim_disk::SimDisk;

use crate::common::*;

const MIB: u64 = 1 << 20;

#[test]
fn ballast_is_released_and_allocated_again() {
    let disk = SimDisk::new(1);
    life(async {
        let settings = Settings {
            ballast_bytes: 3 * MIB,
            reserve_bytes: 20 * MIB,
            ..sim_settings()
        };
        disk.set_capacity(64 * MIB);
        let group = open_sim_with(&disk, settings).await.unwrap();
        let ballast = Path::new(HOME).join("ballast");
        assert_eq!(disk.len(&ballast).unwrap(), 3 * MIB);
        let used = 64 * MIB - group.disk_space().await.unwrap().free;

        disk.set_capacity(used + 19 * MIB);
        assert_eq!(
            group.ballast_tick().await.unwrap().free,
            22 * MIB,
            "its room is there again"
        );
        assert!(disk.len(&ballast).is_err());
        propose(&group, "a delete").await.unwrap();

        group.ballast_tick().await.unwrap();
        assert!(
            disk.len(&ballast).is_err(),
            "it does not come back at the very edge"
        );
        disk.set_capacity(64 * MIB);
        group.ballast_tick().await.unwrap();
        assert_eq!(disk.len(&ballast).unwrap(), 3 * MIB);
    });
}

#[test]
fn a_full_disk_ends_the_group() {
    let disk = SimDisk::new(2);
    life(async {
        let group = open_sim(&disk).await.unwrap();
        propose(&group, "before").await.unwrap();
        disk.set_capacity(0);
        // The log first uses the space that it has prepared.
        let mut proposals = 0;
        let error = loop {
            proposals += 1;
            if let Err(error) = propose(&group, &proposals.to_string()).await {
                break error;
            }
        };
        assert!(matches!(error, ProposeError::Failed(_)), "{error}");
        group.failed().await;
    });

    disk.set_capacity(64 * MIB);
    disk.crash();
    disk.restart();
    life(async {
        let group = open_sim(&disk).await.unwrap();
        assert!(marks(&group).await.contains_key("before"));
    });
}
