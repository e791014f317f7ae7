//! Tables whose copy takes longer than the log is kept, and a file that has become mostly empty.

use std::time::Duration;

use consensus::snapshot::{Reader, SpooledStream};
use consensus::{Group, Settings};
use domain::LogPosition;
use meta::{Command, Reply};
use platform::disk::Disk;
use testkit::sim_disk::SimDisk;

use crate::common::*;
use crate::test_cluster::{TestCluster, address, leader};

/// Adds rows of 16 KiB each, by opening leases with long names. Returns the ids of these leases.
pub async fn fill(group: &Group, rows: usize) -> Vec<LogPosition> {
    let mut leases = Vec::new();
    for nth in 0..rows {
        let name = format!("{nth:16384}");
        let Reply::Lease(lease) = propose(group, &name).await.unwrap().replies[0] else {
            panic!("no lease was opened");
        };
        leases.push(lease);
    }
    leases
}

#[test]
fn member_catches_up_with_one_snapshot_that_outlasts_the_log() {
    life(async {
        let cluster = TestCluster::default();
        let mut groups = Vec::new();
        for (_, formation) in &cluster.initialized().await {
            groups.push(formation.joined().await.unwrap());
        }
        let first = &groups[leader(&groups.iter().collect::<Vec<_>>()).await];
        fill(first, 400).await;
        until("the log was purged", || first.status().purged > 0).await;

        // The snapshot has seven parts. The log keeps 20 entries, and gets 100 in that time.
        cluster.set_round_trip(Duration::from_millis(40));
        let newcomer = cluster
            .start(4, &SimDisk::new(4), &[1, 2, 3])
            .await
            .unwrap();
        first.add_member(&address(4)).await.unwrap();
        let joined = newcomer.joined().await.unwrap();
        let writers = (0..16).map(|writer| async move {
            for nth in 0..40 {
                let term = first.leadership().term;
                let command = mark(&format!("{writer} {nth:3000}"));
                // Proposals with different expected terms cannot share an entry, so this produces
                // many entries.
                let expected = (writer % 2 == 0).then_some(term);
                first.propose_in(expected, vec![command]).await.unwrap();
            }
        });
        futures_util::future::join_all(writers).await;

        until("it has caught up", || {
            joined.status().applied >= first.status().applied
        })
        .await;
        assert_eq!(marks(&joined).await, marks(first).await);
        assert!(
            (1..=8).contains(&cluster.sent("snapshot")),
            "{}",
            cluster.sent("snapshot")
        );
        // Once the member has caught up, nothing holds the log any more.
        fill(first, 100).await;
        let is_short = || first.status().purged + 60 > first.status().applied;
        until("the log is short again", is_short).await;
    });
}

#[test]
fn held_entries_stay_in_the_log() {
    life(async {
        let group = open_sim(&SimDisk::new(1)).await.unwrap();
        let (hold, first) = (
            group.hold_log(),
            propose(&group, "held").await.unwrap().index,
        );
        hold.keep_from(first);
        fill(&group, 100).await;
        assert_eq!(group.applied_entries(first).await.unwrap()[0].index, first);

        drop(hold);
        fill(&group, 3).await;
        until("the entry is purged", || group.first_entry() > first).await;
        assert!(group.applied_entries(first).await.is_err());
    });
}

/// Returns settings with which small tables are compacted within seconds.
fn compacting() -> Settings {
    Settings {
        compact_every: Duration::from_secs(1),
        compact_above_bytes: 2 << 20,
        checkpoint_bytes: 1 << 20,
        ..sim_settings()
    }
}

/// Adds 600 rows, and deletes all but 12. Returns the length of the file before the deletes.
async fn fill_and_delete(group: &Group) -> u64 {
    let leases = fill(group, 600).await;
    let full = group.file_sizes().await.table_bytes;
    let close = |lease: &LogPosition| Command::CloseLease { lease: *lease };
    // Every page keeps a row, so the end of the file is in use.
    let closed = leases.chunks(50).flat_map(|some| &some[..49]).map(close);
    group.propose(closed.collect()).await.unwrap();
    full
}

/// Adds rows until the file has a third of its `full` length. Returns their number.
async fn write_until_shrunk(group: &Group, full: u64) -> usize {
    let mut written = 0;
    while group.file_sizes().await.table_bytes > full / 3 {
        assert!(
            written < 1000,
            "{} of {full} bytes",
            group.file_sizes().await.table_bytes
        );
        propose(group, &format!("meanwhile {written}"))
            .await
            .unwrap();
        written += 1;
        // waits: in simulated time, for the next check of the file's size.
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    written
}

#[test]
fn file_shrinks_if_a_restart_follows_the_deletes() {
    let disk = SimDisk::new(1);
    let full = life(async {
        let settings = Settings {
            compact_every: Duration::from_secs(3600),
            ..compacting()
        };
        let group = open_sim_with(&disk, settings).await.unwrap();
        let full = fill_and_delete(&group).await;
        group.checkpoint().await.unwrap();
        disk.crash();
        full
    });

    disk.restart();
    life(async {
        let group = open_sim_with(&disk, compacting()).await.unwrap();
        let written = write_until_shrunk(&group, full).await;
        assert!(written > 0, "the file was short before the compaction");
        assert_eq!(marks(&group).await.len(), 12 + written);
    });
}

#[test]
fn file_shrinks_after_large_deletes_and_survives_a_crash() {
    let settings = compacting();
    let disk = SimDisk::new(1);
    let kept = life(async {
        let group = open_sim_with(&disk, settings.clone()).await.unwrap();
        let full = fill_and_delete(&group).await;
        let written = write_until_shrunk(&group, full).await;
        propose(&group, "afterwards").await.unwrap();
        let kept = marks(&group).await;
        assert_eq!(kept.len(), 12 + written + 1);
        disk.crash();
        kept
    });

    disk.restart();
    life(async {
        let group = open_sim_with(&disk, settings).await.unwrap();
        assert_eq!(marks(&group).await, kept);
    });
}

#[test]
fn marks_hash_ranges_from_their_level_on_and_continue_after_a_restart() {
    let settings = Settings {
        compare_every: Duration::from_secs(120),
        compare_bytes: 64 << 10,
        ..sim_settings()
    };
    /// Writes an entry after a pause. Returns the row at which the members' comparison of their
    /// tables continues afterwards.
    async fn cursor_after(group: &Group, seconds: u64) -> Option<meta::passes::RowCursor> {
        // waits: in simulated time, until the next step of the comparison is due.
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        group.propose(vec![Command::Barrier]).await.unwrap();
        // waits: in simulated time, until the rows of that step are hashed.
        tokio::time::sleep(Duration::from_millis(50)).await;
        meta::passes::hash_cursor(&group.read().await.unwrap()).unwrap()
    }

    let disk = SimDisk::new(1);
    let mut last = life(async {
        let group = open_sim_with(&disk, settings.clone()).await.unwrap();
        fill(&group, 42).await;
        assert_eq!(cursor_after(&group, 120).await, None);
        let raise = Command::raise_level_to(domain::level::PASSES_LEVEL);
        group.propose(vec![raise]).await.unwrap();
        let first = cursor_after(&group, 120).await.unwrap();
        group.shutdown().await.unwrap();
        first
    });
    life(async {
        let group = open_sim_with(&disk, settings).await.unwrap();
        group.propose(vec![Command::Barrier]).await.unwrap();
        while let Some(next) = cursor_after(&group, 1).await {
            assert!(next.key > last.key);
            assert_eq!(next.rows - last.rows, 4 * (next.steps - last.steps));
            last = next;
        }
        assert!(last.steps >= 9, "{last:?}");
        assert_eq!(cursor_after(&group, 1).await, None);
    });
}

fn spool_files(disk: &SimDisk) -> usize {
    let names = disk.list(HOME.as_ref()).unwrap();
    names.iter().filter(|name| name.contains("spool")).count()
}

async fn read_to_end(mut backup: SpooledStream) -> std::io::Result<()> {
    let mut reader = Reader::new();
    while let Some(block) = backup.next_block().await? {
        reader.push(&block, &mut |_| Ok(())).unwrap();
    }
    reader.finish().unwrap();
    Ok(())
}

#[test]
fn stalled_backup_does_not_inflate_the_tables() {
    let growth = |has_backup: bool| {
        life(async {
            let disk = SimDisk::new(1);
            let group = open_sim_with(&disk, Settings::simulated(HOME))
                .await
                .unwrap();
            let mut leases = fill(&group, 200).await;
            group.checkpoint().await.unwrap();
            let before = group.file_sizes().await.table_bytes;
            let backup = has_backup.then(|| group.spooled_backup(0).unwrap());
            for _ in 0..16 {
                let closed = leases
                    .into_iter()
                    .map(|lease| Command::CloseLease { lease });
                group.propose(closed.collect()).await.unwrap();
                leases = fill(&group, 200).await;
                group.checkpoint().await.unwrap();
            }
            if let Some(backup) = backup {
                assert_eq!(spool_files(&disk), 1);
                assert_eq!(group.passes().list().len(), 1);
                read_to_end(backup).await.unwrap();
                until("the spool is removed", || spool_files(&disk) == 0).await;
                assert!(group.passes().list().is_empty());
            }
            group.file_sizes().await.table_bytes.saturating_sub(before)
        })
    };
    let quiet = growth(false);
    let stalled = growth(true);
    assert!(stalled <= 2 * quiet, "{stalled} against {quiet} bytes");
}

#[test]
fn backup_without_room_for_a_spool_works_until_the_disk_fills() {
    life(async {
        let disk = SimDisk::new(1);
        let settings = Settings {
            reserve_bytes: 32 << 20,
            ..Settings::simulated(HOME)
        };
        let group = open_sim_with(&disk, settings).await.unwrap();
        fill(&group, 200).await;
        group.checkpoint().await.unwrap();
        let space = disk.space(HOME.as_ref()).unwrap();
        for (later_mib, works) in [(60, true), (20, false)] {
            let backup = group.spooled_backup(0).unwrap();
            for free_mib in [60u64, later_mib] {
                disk.set_capacity(space.total - space.free + (free_mib << 20));
                // waits: in simulated time, for the next look at the free space.
                tokio::time::sleep(Duration::from_secs(2)).await;
            }
            assert_eq!(spool_files(&disk), 0);
            assert_eq!(read_to_end(backup).await.is_ok(), works);
        }
    });
}
