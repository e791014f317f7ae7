//! Rows that contradict each other: one command is refused as a whole, and all others continue.

use domain::change::Session;
use meta::{Batch, Command, MAX_COMMANDS, Reply, Table, Tables, TablesMut, keys, query};
use testkit::mem_tables::MemTables;

use crate::state_machine::{Cluster, name, put, whole, written};

/// Returns all rows except those of the cluster table, which changes when a contradiction suspends
/// deletes.
fn rows(tables: &MemTables) -> Vec<meta::Row> {
    let others = Table::ALL
        .into_iter()
        .filter(|table| *table != Table::Cluster);
    others
        .flat_map(|table| tables.scan(table, &[], &[], usize::MAX).unwrap())
        .collect()
}

#[test]
fn contradiction_refuses_the_command_and_holds_deletes() {
    let mut cluster = Cluster::new();
    cluster.put("a", b"xy").unwrap();
    let (_, object) = query::object(&cluster.tables, &name("a")).unwrap().unwrap();
    cluster
        .tables
        .delete(Table::Bodies, &keys::position(object.body))
        .unwrap();
    let before = rows(&cluster.tables);
    let totals = meta::totals::totals(&cluster.tables).unwrap();

    // The overwriting put has already written rows when it finds that the old object's content is
    // missing. These writes must be undone.
    let session = Session {
        lease: cluster.lease,
        request: 50,
        lowest: 0,
    };

    let change = put("a", whole(written(b"z")), 1);
    let reply = cluster.run(Command::Change { session, change });
    assert!(
        matches!(&reply, Reply::Refused(why) if why.contains("is missing")),
        "{reply:?}"
    );
    assert_eq!(rows(&cluster.tables), before, "none of its changes remain");
    assert_eq!(meta::totals::totals(&cluster.tables).unwrap(), totals);
    let hold = query::cluster(&cluster.tables)
        .unwrap()
        .unwrap()
        .hold_deletes;
    assert!(hold.is_some_and(|why| why.to_string().contains("contradicts itself")));

    cluster.put("b", b"z").unwrap();
    assert_eq!(cluster.letters("b"), Some(b"z".to_vec()));
}

#[test]
fn commands_beyond_the_limit_of_an_entry_are_refused() {
    let commands = vec![Command::Barrier; MAX_COMMANDS + 2];
    let batch = Batch {
        now_ms: 1,
        ticks_ms: 1,
        expected_term: None,
        commands,
    };
    let replies = meta::apply(&mut MemTables::default(), (1, 1), &batch).unwrap();
    let done = replies
        .iter()
        .filter(|reply| **reply == Reply::Done)
        .count();
    assert_eq!((done, replies.len()), (MAX_COMMANDS, MAX_COMMANDS + 2));
}
