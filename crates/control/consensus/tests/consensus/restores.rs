//! A restore either starts a new generation of the metadata with new log indexes, or fails without
//! any change. A *mark* is a test command that leaves a named row.

use std::path::Path;
use std::sync::Arc;

use bootstrap::RealDisk;
use consensus::snapshot::{Reader, state_hash};
use consensus::{Group, RestoreError, RestoreParams, RestoreReport, Settings};
use domain::hold::{Hold, HoldCause};
use meta::{Command, Table, Tables, query};
use platform::disk::Disk;
use testkit::sim_disk::SimDisk;

use crate::common::{HOME, life, marks, open_real, open_sim, propose, sim_settings, until};
use crate::test_cluster::{TestCluster, address, insist, leader};

const FILE: &str = "/backup.kvfs";

fn restore(
    settings: &Settings,
    disk: &Arc<dyn Disk>,
    params: &RestoreParams,
) -> Result<RestoreReport, RestoreError> {
    let hold = Hold::new(HoldCause::SurvivorRecovery, 0);
    consensus::stage_restore(settings, disk, params, None, |_| {}, |_, _| Ok(hold))?.install()
}

/// Makes the member on a simulated disk the only member of a new generation.
pub fn recover(disk: &Arc<dyn Disk>, own_address: Option<&str>, now_ms: u64) -> RestoreReport {
    let settings = sim_settings();
    let params = RestoreParams {
        backup_path: consensus::save_survivor(&settings, disk, own_address, now_ms).unwrap(),
        force: true,
        now_ms,
        own_address: own_address.map(String::from),
    };
    restore(&settings, disk, &params).unwrap()
}

async fn initialize(group: &Group) {
    group
        .propose(vec![Command::InitCluster { cluster_id: 77 }])
        .await
        .unwrap();
}

async fn backup(group: &Group) -> Vec<u8> {
    let (mut stream, mut bytes) = (group.backup(1_700_000_000_000).await.unwrap(), Vec::new());
    while let Some(block) = stream.next_block().await.unwrap() {
        bytes.extend_from_slice(&block);
    }
    bytes
}

fn write(disk: &dyn Disk, path: &Path, bytes: &[u8]) {
    platform::disk::replace(disk, path, bytes).unwrap();
}

fn how(from: &Path, force: bool) -> RestoreParams {
    RestoreParams {
        backup_path: from.to_owned(),
        force,
        now_ms: 1_767_323_045_006,
        own_address: None,
    }
}

fn restore_sim(disk: &SimDisk, force: bool) -> Result<RestoreReport, RestoreError> {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    restore(&sim_settings(), &disk, &how(Path::new(FILE), force))
}

/// Creates a group with ten marks, takes a backup, and adds ten more marks that the backup lacks.
fn lived(disk: &SimDisk) -> u64 {
    life(async {
        let group = open_sim(disk).await.unwrap();
        initialize(&group).await;
        for n in 0..10 {
            propose(&group, &format!("old {n}")).await.unwrap();
        }
        let bytes = backup(&group).await;
        write(disk, Path::new(FILE), &bytes);
        for n in 0..10 {
            propose(&group, &format!("lost {n}")).await.unwrap();
        }
        let last = group.status().last_log;
        group.shutdown().await.unwrap();
        last
    })
}

#[test]
fn restored_group_uses_new_numbers() {
    let disk = SimDisk::new(5);
    let last = lived(&disk);
    let occupied = restore_sim(&disk, false).unwrap_err();
    assert!(
        matches!(&occupied, RestoreError::DirectoryNotEmpty { .. }),
        "{occupied}"
    );
    assert!(occupied.to_string().contains("--force"));

    let restored = restore_sim(&disk, true).unwrap();
    assert!(restored.index > last + (1 << 30));
    let generation = restored.new_generation.cluster.generation;
    assert!(restored.new_generation.leases == 10 && generation > 1);
    let old_files_dir = restored.old_files_dir.unwrap();
    assert_eq!(
        old_files_dir,
        Path::new(HOME).join("before-restore-20260102T030405Z")
    );
    assert!(
        disk.list(&old_files_dir)
            .unwrap()
            .contains(&"tables.redb".to_string())
    );
    life(async {
        let group = open_sim(&disk).await.unwrap();
        let rows = group.read().await.unwrap();
        let cluster = query::cluster(&rows).unwrap().unwrap();
        assert_eq!((cluster.cluster_id, cluster.generation), (77, generation));
        assert_eq!(
            cluster.hold(),
            Some(Hold::new(HoldCause::SurvivorRecovery, 0))
        );
        assert_eq!(
            marks(&group).await.len(),
            0,
            "leases of the old life are over"
        );
        let first = propose(&group, "new").await.unwrap();
        assert!(
            first.index > restored.index && first.term > restored.summary.header.term() + 1,
            "{first:?}"
        );
        group.shutdown().await.unwrap();
    });

    // A backup of the restored group can be restored too, over the first restore.
    let second = life(async {
        let group = open_sim(&disk).await.unwrap();
        assert_eq!(marks(&group).await.len(), 1);
        let bytes = backup(&group).await;
        write(&disk, Path::new(FILE), &bytes);
        group.shutdown().await.unwrap();
        restore_sim(&disk, true).unwrap()
    });

    assert!(second.index > restored.index && second.new_generation.cluster.generation > generation);
    assert_ne!(
        second.old_files_dir,
        Some(old_files_dir),
        "nothing that was kept is overwritten"
    );
    life(async { drop(open_sim(&disk).await.unwrap()) });
}

/// After a power cut at any point of a restore, either the old metadata opens, or the new metadata,
/// or nothing opens until the restore is repeated.
#[test]
fn a_power_cut_during_a_restore() {
    let mut seen = [0; 3];
    for change in 1.. {
        let disk = SimDisk::new(change);
        lived(&disk);
        disk.crash_at(change);
        let outcome = restore_sim(&disk, true);
        let crashed = disk.is_down();
        disk.crash();
        disk.restart();
        let generation = life(async {
            let group = open_sim(&disk).await.map_err(|error| error.to_string())?;
            Ok::<_, String>(
                query::cluster(&group.read().await.unwrap())
                    .unwrap()
                    .unwrap()
                    .generation,
            )
        });
        match (&generation, outcome.is_ok()) {
            (Ok(1), false) => seen[0] += 1,
            (Ok(generation), _) if *generation > 1 => seen[1] += 1,
            (Err(why), false) if why.contains("was not finished") => seen[2] += 1,
            other => panic!("crash at change {change}: {other:?}"),
        }
        // Repeating the restore succeeds. If the first attempt has already begun to replace the
        // files, no `force` is needed.
        restore_sim(&disk, generation.is_ok()).unwrap();
        life(async {
            let group = open_sim(&disk).await.unwrap();
            let cluster = query::cluster(&group.read().await.unwrap())
                .unwrap()
                .unwrap();
            assert!(
                cluster.generation > 1 && cluster.hold_deletes.is_some(),
                "{cluster:?}"
            );
            propose(&group, "new").await.unwrap();
        });
        if !crashed {
            break;
        }
    }

    assert!(seen[0] > 10 && seen[1] > 0 && seen[2] > 5, "{seen:?}");
}

#[test]
fn bad_backup_changes_nothing() {
    let disk = SimDisk::new(5);
    lived(&disk);
    let good = platform::disk::read(&disk, Path::new(FILE)).unwrap();
    for (case, bytes) in [
        ("cut", good[..good.len() - 1].to_vec()),
        ("empty", Vec::new()),
        ("other", b"zip".to_vec()),
    ] {
        write(&disk, Path::new(FILE), &bytes);
        let error = restore_sim(&disk, true).unwrap_err();
        assert!(
            matches!(error, RestoreError::Backup { .. }),
            "{case}: {error}"
        );
    }

    let uninitialized = SimDisk::new(6);
    let bytes = life(async {
        let group = open_sim(&uninitialized).await.unwrap();
        propose(&group, "x").await.unwrap();
        backup(&group).await
    });

    write(&disk, Path::new(FILE), &bytes);
    let error = restore_sim(&disk, true).unwrap_err().to_string();
    assert!(error.contains("never initialized"), "{error}");
    life(async {
        let group = open_sim(&disk).await.unwrap();
        assert_eq!(marks(&group).await.len(), 20, "the old group still works");
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_real_directory_is_restored_elsewhere() {
    let home = tempfile::tempdir().unwrap();
    let (old, new) = (
        Settings::new(home.path().join("old")),
        Settings::new(home.path().join("new")),
    );
    let group = open_real(old.clone()).await;
    initialize(&group).await;
    group
        .propose(vec![Command::AddNode {
            addr: "dn1:8080".into(),
        }])
        .await
        .unwrap();
    let file = home.path().join("backup.kvfs");
    let bytes = backup(&group).await;
    std::fs::write(&file, &bytes).unwrap();
    let mut reader = Reader::new();
    reader.push(&bytes, &mut |_| Ok(())).unwrap();
    let hash = state_hash(&group.read().await.unwrap()).unwrap();
    assert_eq!(reader.finish().unwrap().rows[&Table::Nodes], 1);
    group.shutdown().await.unwrap();

    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let restored = restore(&new, &disk, &how(&file, false)).unwrap();
    assert_eq!(restored.old_files_dir, None);
    let group = open_real(new.clone()).await;
    assert_eq!(group.read().await.unwrap().count(Table::Nodes), Ok(1));
    assert_ne!(
        state_hash(&group.read().await.unwrap()).unwrap(),
        hash,
        "another generation"
    );
    group.propose(vec![Command::Barrier]).await.unwrap();
    group.shutdown().await.unwrap();
    let group = open_real(new.clone()).await;
    assert!(group.status().applied > restored.index);
    let running = restore(&new, &disk, &how(&file, true)).unwrap_err();
    assert!(
        running.to_string().contains("in use by another process")
            || format!("{running:?}").contains("in use")
    );
    group.shutdown().await.unwrap();
}

/// A fourth machine restores the backup of a follower in a group of three. It leads alone, and adds
/// a new member by snapshot. The members of the old generation cannot exchange messages with it.
#[test]
fn restored_member_accepts_new_members() {
    life(async {
        let cluster = TestCluster::default();
        let formations = cluster.initialized().await;
        let mut old = Vec::new();
        for (_, formation) in &formations {
            old.push(formation.joined().await.unwrap());
        }
        let all: Vec<_> = old.iter().collect();
        let leads = leader(&all).await;
        all[leads]
            .propose(vec![Command::InitCluster {
                cluster_id: all[0].key().cluster,
            }])
            .await
            .unwrap();
        all[leads]
            .propose(vec![Command::AddNode {
                addr: "dn1:8080".into(),
            }])
            .await
            .unwrap();
        let bytes = backup(all[(leads + 1) % 3]).await;

        let (fourth, fifth) = (SimDisk::new(44), SimDisk::new(55));
        fourth.create_dir_all("/kvfs".as_ref()).unwrap();
        write(&fourth, Path::new(FILE), &bytes);
        let disk: Arc<dyn Disk> = Arc::new(fourth.clone());
        let how = RestoreParams {
            own_address: Some(address(4)),
            ..how(Path::new(FILE), false)
        };
        restore(&sim_settings(), &disk, &how).unwrap();
        let new = cluster
            .start(4, &fourth, &[])
            .await
            .unwrap()
            .joined()
            .await
            .unwrap();
        until("it leads", || new.leadership().mine).await;
        assert_eq!(new.key().cluster, all[0].key().cluster);
        assert!(new.key().generation > all[0].key().generation);

        let joiner = cluster.start(5, &fifth, &[]).await.unwrap();
        let node = new.add_member(&address(5)).await.unwrap();
        let joined = joiner.joined().await.unwrap();
        until("the snapshot is there", || joined.applied().get() > 1 << 36).await;
        assert_eq!(joined.stale_read().unwrap().count(Table::Nodes), Ok(1));
        until("it can vote", || {
            new.members().iter().any(|member| member.node == node)
        })
        .await;

        insist(&all, "the old group still works").await;
        assert_eq!(new.leadership().leader.map(|(_, at)| at), Some(address(4)));
        assert_eq!(
            query::cluster(&new.stale_read().unwrap())
                .unwrap()
                .unwrap()
                .generation,
            new.key().generation
        );
    });
}

#[test]
fn failed_sync_of_received_tables_is_final() {
    life(async {
        let old = open_sim(&SimDisk::new(1)).await.unwrap();
        initialize(&old).await;
        let first = SimDisk::new(2);
        first.create_dir_all("/kvfs".as_ref()).unwrap();
        write(&first, Path::new(FILE), &backup(&old).await);
        let disk: Arc<dyn Disk> = Arc::new(first.clone());
        let how = RestoreParams {
            own_address: Some(address(1)),
            ..how(Path::new(FILE), false)
        };
        restore(&sim_settings(), &disk, &how).unwrap();

        // A restored group has no log, so a new member gets a snapshot.
        let cluster = TestCluster::default();
        let restored = cluster.start(1, &first, &[]).await.unwrap();
        let restored = restored.joined().await.unwrap();
        until("it leads", || restored.leadership().mine).await;
        let second = SimDisk::new(3);
        let joiner = cluster.start(2, &second, &[]).await.unwrap();
        restored.add_member(&address(2)).await.unwrap();
        let joined = joiner.joined().await.unwrap();
        until("it has all entries", || {
            joined.applied().get() == restored.status().last_log
        })
        .await;

        second.fail_sync(1);
        assert!(joined.checkpoint().await.is_err());
        assert!(joined.is_poisoned());
        assert_eq!(
            platform::poison::abrupt_exit_code(),
            platform::poison::EXIT_POISONED
        );
    });
}
