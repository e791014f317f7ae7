//! Tables after a restore from a backup.

use domain::change::{Change, Outcome, Precondition, Refusal, Session};
use domain::hold::{Hold, HoldCause};
use meta::query::TrashedBody;
use meta::{Command, Reply, Table, Tables, consistency, query};
use testkit::mem_tables::MemTables;

use crate::state_machine::{Cluster, append, begin, name, put, whole, written};

/// After a restore there are no gateway leases and no unfinished puts, the tables are consistent,
/// and deletes are suspended.
#[test]
fn restore_begins_a_new_generation() {
    let mut cluster = Cluster::new();
    cluster.put("kept", b"abc").unwrap();
    let building = match cluster.change(begin()).unwrap() {
        Outcome::Body(body) => body,
        other => panic!("{other:?}"),
    };

    cluster
        .change(append(building, 0, written(b"cde")))
        .unwrap();
    cluster.put("gone", b"x").unwrap();
    cluster
        .change(Change::DeleteObject {
            name: name("gone"),
            when: Precondition::default(),
        })
        .unwrap();
    cluster.open_lease();
    assert_eq!(cluster.tables.count(Table::Uploads), Ok(1));

    let before = query::cluster(&cluster.tables).unwrap().unwrap();
    cluster.index += 1000;
    let restored = meta::restore(
        &mut cluster.tables,
        cluster.index,
        Hold::new(HoldCause::SurvivorRecovery, 0),
    )
    .unwrap();
    assert_eq!((restored.leases, restored.bodies), (2, 1));
    assert!(restored.cluster.generation > before.generation);
    assert_eq!(restored.cluster.cluster_id, before.cluster_id);
    assert_eq!(
        query::cluster(&cluster.tables).unwrap(),
        Some(restored.cluster.clone())
    );
    for table in [Table::Leases, Table::Sessions, Table::Uploads] {
        assert_eq!(cluster.tables.count(table), Ok(0), "{table:?}");
    }
    assert_eq!(consistency::check(&cluster.tables), Ok(Vec::new()));
    assert_eq!(cluster.letters("kept"), Some(b"abc".to_vec()));
    let session = Session {
        lease: cluster.lease,
        request: 99,
        lowest: 0,
    };

    let change = put("late", whole(written(b"z")), 1);
    let late = cluster.run(Command::Change { session, change });
    assert_eq!(
        late,
        Reply::Changed(Err(Refusal::LeaseGone)),
        "who lived before the restore commits nothing"
    );

    for TrashedBody { since, body } in query::trash(&cluster.tables, 10).unwrap() {
        while cluster.run(Command::EmptyTrash { since, body }) == Reply::More {}
    }
    assert_eq!(consistency::check(&cluster.tables), Ok(Vec::new()));
    let garbage = query::garbage_page(&cluster.tables, u64::MAX >> 16, None, 100).unwrap();
    assert_eq!(garbage.rows.len(), 3, "d, e and x");
    let reclaim = Command::Reclaim {
        seen: cluster.index,
        barrier: 0,
        units: garbage
            .rows
            .iter()
            .map(|row| (row.class, row.unit))
            .collect(),
    };
    let held = cluster.run(reclaim.clone());

    assert_eq!(
        held,
        Reply::Refused(format!(
            "deletes are on hold: {}",
            restored.cluster.hold_deletes.as_ref().unwrap()
        ))
    );
    cluster.run(Command::HoldDeletes { reason: None });
    assert!(matches!(
        cluster.run(reclaim),
        Reply::Reclaimed { changed: 3, .. }
    ));

    let uninitialized = meta::restore(
        &mut MemTables::default(),
        1,
        Hold::new(HoldCause::SurvivorRecovery, 0),
    );
    assert!(
        uninitialized
            .unwrap_err()
            .to_string()
            .contains("never initialized")
    );
}
