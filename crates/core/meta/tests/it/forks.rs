//! Tests forks, which are copies of a bucket that are built in steps, while their source changes
//! between any two steps.

use domain::BucketName;
use domain::change::Change;
use domain::feed::{Action, Reader, Rule, Start};
use domain::record::ObjectRow;
use domain::version::{Deletion, Versioning};
use meta::forks::{self, Phase};
use meta::{Command, ForkStep, Reply, Table, Tables, consistency, feed, query};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::history::{KEYS, WEEK};
use crate::state_machine::{Cluster, name};

const WIDE: Rule = Rule {
    max_changes: 1000,
    ..WEEK
};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn fork_equals_its_source_at_its_cursor(
        has_versions in any::<bool>(),
        is_of_past in any::<bool>(),
        before in vec((0..4usize, 0..3u8), 0..8),
        rounds in vec(vec((0..4usize, 0..3u8), 0..4), 1..10),
    ) {
        let mut cluster = Cluster::with_history(WIDE);
        if has_versions {
            cluster.change(Change::SetBucket {
                bucket: bucket("b"),
                seen: Some(Default::default()),
                versioning: Versioning::Enabled,
                attributes: Vec::new(),
            }).unwrap();
        }
        write(&mut cluster, &before);
        let expected = objects(&cluster, "b");
        if is_of_past {
            cluster.act(Action::Snapshot("then".into()));
            write(&mut cluster, &rounds[0]);
        } else {
            cluster.act(Action::Off);
        }

        prop_assert_eq!(begin(&mut cluster, "fork", is_of_past), Reply::Done);
        for round in &rounds {
            write(&mut cluster, round);
            take(&mut cluster, "fork", ForkStep::Advance { rows: 1 });
        }
        prop_assert_eq!(finish(&mut cluster, "fork"), Phase::Done);
        prop_assert_eq!(objects(&cluster, "fork"), expected);
        prop_assert_eq!(rule(&cluster), is_of_past.then_some(WIDE));
    }
}

#[test]
fn failed_fork_leaves_nothing_behind() {
    for cause in ["cancelled", "ended", "forgotten", "limit"] {
        let mut cluster = without_history();
        begin(&mut cluster, "fork", false);
        take(&mut cluster, "fork", ForkStep::Advance { rows: 2 });
        cluster.put("d", b"new").unwrap();
        let create = Change::CreateBucket {
            bucket: bucket("fork"),
        };
        assert!(
            cluster.change(create.clone()).is_err(),
            "the name is reserved"
        );

        match cause {
            "cancelled" => drop(take(
                &mut cluster,
                "fork",
                ForkStep::Cancel {
                    reason: cause.into(),
                },
            )),
            "ended" => cluster.act(Action::Off),
            "forgotten" => cluster.act(Action::Forget(cluster.feed().id, vec![1])),
            _ => drop(cluster.run(Command::SetBucketLimit { limit: 1 })),
        }
        let end = finish(&mut cluster, "fork");
        assert!(
            matches!(&end, Phase::Failed(why) if why.contains(cause)),
            "{end:?}"
        );
        assert_eq!(cluster.tables.count(Table::Objects), Ok(4));
        assert_eq!(rule(&cluster), None);
        cluster.run(Command::SetBucketLimit { limit: 2 });
        cluster.change(create).unwrap();
    }
}

#[test]
fn temporary_history_ends_with_the_last_fork_unless_an_operator_keeps_it() {
    let feed = Some(Rule::default());
    for (before, meanwhile) in [(None, None), (feed, None), (None, Some(WIDE))] {
        let mut cluster = without_history();
        if let Some(rule) = before {
            cluster.act(Action::Keep(rule));
        }
        for target in ["first", "first", "second"] {
            assert_eq!(begin(&mut cluster, target, false), Reply::Done);
        }
        assert_eq!(finish(&mut cluster, "first"), Phase::Done);
        if let Some(rule) = meanwhile {
            cluster.act(Action::Keep(rule));
        }
        assert_eq!(finish(&mut cluster, "second"), Phase::Done);
        assert_eq!(rule(&cluster), before.or(meanwhile));
    }
}

#[test]
fn fork_is_refused_below_level_15() {
    let step = ForkStep::Advance { rows: 1 };
    let target = bucket("fork");
    assert_eq!(Command::Fork { target, step }.level(), 15);

    let mut cluster = without_history();
    let holder = "old (level 14)".into();
    cluster.run(Command::OpenLease { holder, known: 0 });
    let reply = begin(&mut cluster, "fork", false);
    assert!(
        matches!(&reply, Reply::Refused(why) if why.contains("level 15")),
        "{reply:?}"
    );
    assert_eq!(forks::all(&cluster.tables), Ok(Vec::new()));
    assert_eq!(rule(&cluster), None);
}

fn without_history() -> Cluster {
    let mut cluster = Cluster::with_history(WIDE);
    cluster.act(Action::Off);
    // The bucket predates the feature level that tracks the buckets of each account, so it must be
    // counted first.
    cluster.run(Command::CountUsage {
        bucket: bucket("b"),
        rows: 100,
    });
    cluster
}

/// Puts keys, deletes them, or deletes their newest version, which uncovers an older one.
fn write(cluster: &mut Cluster, changes: &[(usize, u8)]) {
    for &(nth, kind) in changes {
        if kind == 0 {
            cluster.put(KEYS[nth], b"x").unwrap();
            continue;
        }
        let newest = query::version(&cluster.tables, &name(KEYS[nth]), None).unwrap();
        let deletion = Deletion {
            key: name(KEYS[nth]).key,
            version: newest
                .filter(|_| kind == 2)
                .map(|found| found.row.id(found.at)),
            when: Default::default(),
            seen: None,
            bypass: false,
        };
        let change = Change::DeleteVersions {
            bucket: bucket("b"),
            deletions: vec![deletion],
            attributes: Vec::new(),
        };
        cluster.change(change).unwrap();
    }
}

pub(crate) fn begin(cluster: &mut Cluster, target: &str, is_of_past: bool) -> Reply {
    let source = bucket("b");
    let start = is_of_past.then(|| Start::Named(Reader::Snapshot, "then".into()));
    take(cluster, target, ForkStep::Begin { source, start })
}

pub(crate) fn finish(cluster: &mut Cluster, target: &str) -> Phase {
    while take(cluster, target, ForkStep::Advance { rows: 2 }) == Reply::More {}
    assert_eq!(consistency::check(&cluster.tables), Ok(Vec::new()));
    let fork = forks::of_target(&cluster.tables, &bucket(target));
    fork.unwrap().unwrap().phase
}

fn take(cluster: &mut Cluster, target: &str, step: ForkStep) -> Reply {
    let target = bucket(target);
    cluster.run(Command::Fork { target, step })
}

fn objects(cluster: &Cluster, of: &str) -> Vec<(String, ObjectRow)> {
    let (all, _) = query::list(&cluster.tables, &bucket(of), b"", None, 100).unwrap();
    all.into_iter()
        .map(|(name, row)| (name.key.to_string(), row))
        .collect()
}

fn rule(cluster: &Cluster) -> Option<Rule> {
    let feed = feed::of_bucket(&cluster.tables, &bucket("b")).unwrap();
    feed.map(|feed| feed.rule)
}

pub(crate) fn bucket(name: &str) -> BucketName {
    BucketName::parse(name).unwrap()
}
