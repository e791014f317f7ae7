//! Backups of the metadata on data nodes.

use domain::LogPosition;
use domain::backup::BackupInfo;
use domain::change::{Change, Outcome, PutBackup};
use meta::{Command, Reply, Table, Tables, backups, consistency, query, totals};

use crate::state_machine::{Cluster, name, whole, written};

/// Returns a backup with one chunk for each letter.
pub(crate) fn backup(index: u64, letters: &[u8]) -> Change {
    let info = BackupInfo {
        generation: 1,
        index,
        written_ms: 5,
        took_ms: 1,
        program: "1".into(),
        bytes: letters.len() as u64,
        encrypted: true,
    };
    Change::PutBackup(PutBackup {
        info,
        body: whole(written(letters)),
        size: letters.len() as u64,
    })
}

fn write(cluster: &mut Cluster, letters: &[u8]) -> LogPosition {
    let index = cluster.index;
    match cluster.change(backup(index, letters)) {
        Ok(Outcome::Body(body)) => body,
        other => panic!("{other:?}"),
    }
}

fn bodies(cluster: &Cluster) -> Vec<(LogPosition, u32)> {
    let backups = backups::list(&cluster.tables).unwrap().into_iter();
    backups
        .map(|backup| (backup.body, backup.listing_node_count))
        .collect()
}

/// An older backup is dropped only when the nodes have a reference to the newest one.
#[test]
fn two_newest_backups_are_kept() {
    let mut cluster = Cluster::new();
    cluster.put("k", b"a").unwrap();
    let mut confirmed = Vec::new();
    for letters in [b"bc", b"de", b"fg"] {
        let body = write(&mut cluster, letters);
        assert_eq!(cluster.tables.count(Table::Trash), Ok(0));
        let confirm = Command::ConfirmBackup { body, nodes: 3 };
        assert_eq!(cluster.run(confirm.clone()), Reply::Done);
        assert_eq!(cluster.run(confirm), Reply::Done, "it can be repeated");
        confirmed.insert(0, (body, 3));
        confirmed.truncate(2);
        assert_eq!(bodies(&cluster), confirmed);
        assert_eq!(consistency::check(&cluster.tables), Ok(Vec::new()));
        if letters != b"fg" {
            assert_eq!(cluster.tables.count(Table::Trash), Ok(0));
        }
    }

    // The first backup is in the trash now, like a deleted object.
    assert_eq!(cluster.tables.count(Table::Trash), Ok(1));
    cluster.empty_trash();
    assert_eq!(cluster.tables.count(Table::Garbage), Ok(2));
    assert_eq!(cluster.letters("k"), Some(b"a".to_vec()));
    let (objects, _) = query::list(&cluster.tables, &name("k").bucket, b"", None, 9).unwrap();
    assert_eq!(objects.len(), 1, "backups are no objects");
    assert_eq!(totals::totals(&cluster.tables).unwrap().logical_bytes, 1);
}

/// If no node could store a reference to a backup, the next one replaces it.
#[test]
fn unconfirmed_backup_is_replaced() {
    let mut cluster = Cluster::new();
    let first = write(&mut cluster, b"ab");
    cluster.run(Command::ConfirmBackup {
        body: first,
        nodes: 2,
    });
    let lost = write(&mut cluster, b"cd");
    let next = write(&mut cluster, b"ef");
    assert_eq!(bodies(&cluster), [(next, 0), (first, 2)]);
    assert_eq!(
        backups::newest_confirmed(&cluster.tables)
            .unwrap()
            .map(|backup| backup.body),
        Some(first)
    );
    assert_eq!(cluster.tables.count(Table::Trash), Ok(1));
    let late = cluster.run(Command::ConfirmBackup {
        body: lost,
        nodes: 2,
    });
    assert!(matches!(late, Reply::NoSuch(_)), "{late:?}");
    assert_eq!(consistency::check(&cluster.tables), Ok(Vec::new()));
}
