//! The beginning and the end of a move, and the target of its source.

use domain::author::{Author, Principal};
use domain::change::Refusal;
use domain::level::MOVING_LEVEL;
use domain::moving::MoveRefusal;
use meta::{Command, Reply, Table, Tables, keys, moving, query};

use super::{Store, TARGET, URL, original, refused, target};

#[test]
fn a_move_locks_out_older_gateways() {
    let mut store = Store::before_the_move();
    let open_old = || Command::OpenLease {
        holder: format!("edge (level {})", MOVING_LEVEL - 1),
        known: 0,
    };
    let Reply::Lease(lease) = store.cluster.run(open_old()) else {
        panic!("the lease was refused");
    };
    let begun = store.begin("minio");
    assert!(matches!(
        begun,
        Err(Refusal::Move(MoveRefusal::OldRelease(_)))
    ));

    store.cluster.run(Command::CloseLease { lease });
    store.begin("minio").unwrap();
    assert!(store.cluster.run(open_old()).is_refusal());
}

#[test]
fn no_account_may_use_the_target_of_a_move() {
    let mut store = Store::before_the_move();
    let no_source = |name: &str| refused(MoveRefusal::NoSource(name.into()));
    assert_eq!(store.begin("other"), no_source("other"));
    store.configure(TARGET, target(URL, &["admin"]));
    assert_eq!(store.begin("minio"), no_source("minio"));

    store.configure(TARGET, target(URL, &[]));
    store.begin("minio").unwrap();
    assert!(
        store
            .configure(TARGET, target(URL, &["admin"]))
            .is_refusal()
    );
    let moved = "s3+http://minio:9001";
    assert_eq!(store.configure(TARGET, target(moved, &[])), Reply::Done);
    assert_eq!(store.state().url.as_deref(), Some(moved));
}

#[test]
fn a_bucket_has_one_source_at_a_time() {
    let mut store = Store::moving();
    store.import(&original("k", "1", 2));
    store.begin("minio").unwrap();
    assert_eq!(store.state().remote.count, 1);

    store.configure("iam//target/other", target(URL, &[]));
    let other = MoveRefusal::OtherSource("minio".into());
    assert_eq!(store.begin("other"), refused(other));
}

#[test]
fn the_removal_of_the_target_waits_for_the_last_fetch_and_ends_the_move() {
    let mut store = Store::moving();
    store.cluster.author = Some(Author::Import(Principal::Administrator));
    store.import(&original("k", "0", 2));
    let body = store.import(&original("k", "1", 2));
    store.empty_trash();
    assert!(store.configure(TARGET, Vec::new()).is_refusal());
    store.fetch(body, b"ab").unwrap();
    store.allow();
    let of = moving::all(&store.cluster.tables).unwrap().remove(0).1;
    let rows = |store: &Store| {
        [keys::originals_of(of.id), keys::import_removals_of(of.id)].map(|prefix| {
            let end = keys::after_prefix(&prefix);
            let rows = store.cluster.tables.scan(Table::Cluster, &prefix, &end, 10);
            rows.unwrap().len()
        })
    };

    assert_eq!(store.configure(TARGET, Vec::new()), Reply::Done);
    assert_eq!(moving::has_ended_moves(&store.cluster.tables), Ok(true));
    assert_eq!(rows(&store), [2, 1]);
    while store.cluster.run(Command::SweepMoves) == Reply::More {}
    assert_eq!(rows(&store), [0, 0]);

    let tables = &store.cluster.tables;
    assert_eq!(moving::has_ended_moves(tables), Ok(false));
    assert_eq!(moving::states(tables), Ok(Vec::new()));
    assert_eq!(moving::initial_space(tables), Ok(Vec::new()));
    assert_eq!(moving::moved_in(tables).unwrap().len(), 1, "the mark stays");
    assert_eq!(query::gateway_level(tables), Ok(MOVING_LEVEL));
    assert_eq!(store.cluster.letters("k").unwrap(), b"ab");
    store.check();
}
