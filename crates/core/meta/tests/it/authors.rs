//! Versions, delete markers and the entries of a history record who has made them.

use domain::author::{Author, MAX_AUTHORS, MAX_AUTHORS_OF_ACCOUNT, Member, Principal};
use domain::codec;
use domain::feed::{Action, Rule};
use domain::hold::{Hold, HoldCause};
use domain::level::OPTIONS_LEVEL;
use domain::record::ObjectName;
use domain::version::Versioning;
use meta::forks::Phase;
use meta::{Command, Table, Tables, TablesMut, authors, keys, query};

use crate::forks::{self, bucket};
use crate::history::WEEK;
use crate::state_machine::{Cluster, name};
use crate::versions::set_versioning;

pub(crate) fn user(name: &str) -> Author {
    Author::Client(Principal::User(Member {
        account: "admin".into(),
        id: format!("AIDA{name}"),
        name: name.into(),
    }))
}

/// Returns the author of the newest version or delete marker of a key.
pub(crate) fn author_of(cluster: &Cluster, of: &str, key: &str) -> Option<Author> {
    let name = ObjectName {
        bucket: bucket(of),
        ..name(key)
    };
    let newest = query::version(&cluster.tables, &name, None).unwrap();
    authors::of_version(&cluster.tables, &name.bucket, &name.key, newest.unwrap().at).unwrap()
}

fn authors_of_changes(cluster: &Cluster) -> Vec<Option<Author>> {
    let of = |number| authors::of_change(&cluster.tables, &bucket("b"), cluster.place(number));
    let numbers = 1..=cluster.feed().newest;
    numbers.map(|number| of(number).unwrap()).collect()
}

/// Returns a bucket with an empty history, and the objects `a` to `d`, which have no author.
fn with_history() -> Cluster {
    let mut cluster = Cluster::with_history(Rule {
        max_changes: 100,
        ..WEEK
    });
    cluster.run(Command::raise_level_to(OPTIONS_LEVEL));
    cluster
}

fn acting<'a>(cluster: &'a mut Cluster, name: &str) -> &'a mut Cluster {
    cluster.author = Some(user(name));
    cluster
}

#[test]
fn each_change_records_its_own_author() {
    let mut cluster = with_history();
    set_versioning(&mut cluster, Versioning::Enabled);
    acting(&mut cluster, "ann").put("a", b"x").unwrap();
    acting(&mut cluster, "bob").tag("a");
    assert_eq!(author_of(&cluster, "b", "a"), Some(user("ann")));
    acting(&mut cluster, "cem").delete("a").unwrap();
    assert_eq!(author_of(&cluster, "b", "a"), Some(user("cem")));
    acting(&mut cluster, "dan").undo(&[3]).unwrap();
    assert_eq!(author_of(&cluster, "b", "a"), Some(user("dan")));

    // An older gateway names no author, so its restore must not show that of the kept version.
    cluster.author = None;
    cluster.delete("a").unwrap();
    cluster.undo(&[5]).unwrap();
    assert_eq!(author_of(&cluster, "b", "a"), None);

    let named = ["ann", "bob", "cem", "dan"].map(|name| Some(user(name)));
    assert_eq!(
        authors_of_changes(&cluster),
        [&named[..], &[None, None]].concat()
    );
}

#[test]
fn a_change_keeps_its_author_when_the_history_forgets_its_object() {
    let mut cluster = with_history();
    acting(&mut cluster, "ann").delete("a").unwrap();
    cluster.act(Action::Forget(cluster.feed().id, vec![1]));
    assert_eq!(authors_of_changes(&cluster), [Some(user("ann"))]);
}

#[test]
fn a_fork_keeps_the_authors_of_its_moment() {
    let mut cluster = with_history();
    acting(&mut cluster, "ann").put("a", b"x").unwrap();
    acting(&mut cluster, "bob").put("b", b"x").unwrap();
    cluster.act(Action::Snapshot("then".into()));
    acting(&mut cluster, "cem").put("a", b"y").unwrap();

    forks::begin(&mut cluster, "fork", true);
    assert_eq!(forks::finish(&mut cluster, "fork"), Phase::Done);
    assert_eq!(
        ["a", "b", "c"].map(|key| author_of(&cluster, "fork", key)),
        [Some(user("ann")), Some(user("bob")), None]
    );
}

#[test]
fn an_id_that_a_restore_has_freed_names_only_its_next_author() {
    let mut cluster = with_history();
    acting(&mut cluster, "ann").put("a", b"x").unwrap();
    let backup = cluster.tables.clone();
    acting(&mut cluster, "bob").put("b", b"x").unwrap();
    let given_up = cluster.place(2);

    cluster.tables = backup;
    cluster.index += 1000;
    let hold = Hold::new(HoldCause::SurvivorRecovery, 0);
    meta::restore(&mut cluster.tables, cluster.index, hold).unwrap();
    cluster.renew_as_new_gateway();
    acting(&mut cluster, "cem").put("c", b"x").unwrap();
    assert_eq!(
        ["a", "b", "c"].map(|key| author_of(&cluster, "b", key)),
        [Some(user("ann")), None, Some(user("cem"))]
    );
    let of_given_up = authors::of_change(&cluster.tables, &bucket("b"), given_up);
    assert_eq!(of_given_up, Ok(None));
}

#[test]
fn the_rows_of_a_put_grow_by_at_most_16_bytes() {
    // Take the worst case: the longest id, and a history that keeps a version with an author.
    let growth = |author: Option<Author>| {
        let mut cluster = with_history();
        set_author_count(&mut cluster, MAX_AUTHORS - 1);
        cluster.author = author.clone();
        cluster.put("a", b"x").unwrap();
        let before = bytes_of(&cluster, &Table::ALL);
        let current = bytes_of(&cluster, &[Table::Objects]);
        cluster.put("a", b"y").unwrap();
        assert_eq!(author_of(&cluster, "b", "a"), author);
        // The new version has replaced another one, so add the table of current versions.
        bytes_of(&cluster, &Table::ALL) - before + current
    };
    let more = growth(Some(user("ann"))) - growth(None);
    assert!((1..=16).contains(&more), "{more} bytes");
}

#[test]
fn changes_succeed_without_an_author_when_all_ids_are_taken() {
    let mut cluster = with_history();
    acting(&mut cluster, "ann").put("a", b"x").unwrap();
    set_author_count(&mut cluster, MAX_AUTHORS);
    acting(&mut cluster, "bob").put("a", b"y").unwrap();
    acting(&mut cluster, "ann").put("b", b"y").unwrap();
    assert_eq!(
        ["a", "b"].map(|key| author_of(&cluster, "b", key)),
        [None, Some(user("ann"))]
    );
}

#[test]
fn one_account_cannot_take_the_ids_of_other_authors() {
    let mut cluster = with_history();
    let key = keys::author_count_of("admin");
    let nearly_full = codec::encode(&(MAX_AUTHORS_OF_ACCOUNT - 1));
    TablesMut::put(&mut cluster.tables, Table::Cluster, &key, &nearly_full).unwrap();
    let stranger = Author::Client(Principal::Role(Member {
        account: "team".into(),
        id: "AROA1".into(),
        name: "deploy".into(),
    }));
    let cases = [
        (user("last"), true),
        (user("too-many"), false),
        (stranger, true),
        (Author::Lifecycle, true),
    ];
    for (author, is_recorded) in cases {
        cluster.author = Some(author.clone());
        cluster.put("a", b"x").unwrap();
        assert_eq!(author_of(&cluster, "b", "a"), is_recorded.then_some(author));
    }
}

#[test]
fn rows_are_sent_to_gateways_without_their_authors() {
    let sent = |author: Option<Author>| {
        let mut cluster = with_history();
        cluster.author = author;
        cluster.put("a", b"x").unwrap();
        cluster.put("a", b"y").unwrap();
        let version = query::version(&cluster.tables, &name("a"), None).unwrap();
        let changes = meta::feed::rows_before(&cluster.tables, &bucket("b"), &[cluster.place(2)]);
        codec::encode(&(version.unwrap().row, changes.unwrap()))
    };
    assert_eq!(sent(Some(user("ann"))), sent(None));
}

fn set_author_count(cluster: &mut Cluster, count: u32) {
    let row = codec::encode(&count);
    TablesMut::put(
        &mut cluster.tables,
        Table::Cluster,
        keys::AUTHOR_COUNT,
        &row,
    )
    .unwrap();
}

fn bytes_of(cluster: &Cluster, tables: &[Table]) -> usize {
    let rows = |table: &Table| cluster.tables.scan(*table, &[], &[], usize::MAX).unwrap();
    let rows = tables.iter().flat_map(rows);
    rows.map(|(key, value)| key.len() + value.len()).sum()
}
