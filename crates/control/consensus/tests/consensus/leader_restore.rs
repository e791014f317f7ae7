//! Why a restarted leader must stand for election again.
//!
//! By default, openraft lets a restarted leader continue at once in the *same term*. A leader must
//! use each (term, index) only once, and its log tells it which ones it has used. But a power
//! failure can remove the end of the log that was not synced yet. Followers receive an entry before
//! the leader has synced it. In a group of three, the other two may have made it durable, and so
//! committed it. The restarted leader has lost the entry and uses its log id for the next command.
//! Then two different entries are committed with the same id.
//!
//! This test uses a group of one. The id is still used twice with openraft's default, and not with
//! ours.

use consensus::Settings;
use testkit::sim_disk::SimDisk;

use crate::common::*;

/// Cuts the power between the append of an entry and its sync. Whether the next life, in which that
/// entry is lost, gives its log id to another.
fn reuses_a_log_id(seed: u64, leader_restore: bool) -> bool {
    let disk = SimDisk::new(seed);
    let settings = Settings {
        leader_restore,
        log_file_bytes: 1 << 20,
        ..sim_settings()
    };

    let (term, in_flight) = life(async {
        let group = open_sim_with(&disk, settings.clone()).await.unwrap();
        let before = propose(&group, "answered").await.unwrap();
        disk.crash_at(2); // The write of the next entry, then its sync.
        propose(&group, "in flight").await.unwrap_err();
        assert!(disk.is_down());
        (before.term, before.index + 1)
    });

    disk.restart();
    life(async {
        let group = open_sim_with(&disk, settings).await.unwrap();
        let next = propose(&group, "next").await.unwrap();
        let marks = marks(&group).await;
        assert!(marks.contains_key("answered"));
        !marks.contains_key("in flight") && (next.term, next.index) == (term, in_flight)
    })
}

#[test]
fn restored_leader_reuses_a_log_id() {
    assert!(
        (0..20).any(|seed| reuses_a_log_id(seed, true)),
        "the danger is there"
    );
    assert!(
        !(0..20).any(|seed| reuses_a_log_id(seed, false)),
        "and our default avoids it"
    );
}
