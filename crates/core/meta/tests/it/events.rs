//! The event log of the cluster.

use domain::config::SealedValue;
use domain::event::{Event, EventKind, MAX_EVENTS};
use domain::level::{RETENTION_LEVEL, SETTING_EVENTS_LEVEL};
use domain::registry::LossCause;
use domain::{BucketName, NodeId};
use meta::{Command, Table, Tables, events, query};

use super::cursors::at_level;
use super::state_machine::{Cluster, incarnation};

fn all(cluster: &Cluster) -> Vec<(u64, EventKind, String)> {
    let rows = events::after(&cluster.tables, 0, usize::MAX).unwrap();
    let row =
        |(number, row): (u64, domain::event::EventRow)| (number, row.event.kind, row.event.subject);
    rows.into_iter().map(row).collect()
}

#[test]
fn changes_are_events_once_all_voters_know_them() {
    let mut cluster = Cluster::new();
    assert_eq!(
        all(&cluster),
        [],
        "an older coordinator could not have them"
    );

    cluster.run(Command::RaiseLevel);
    let add = Command::AddNode {
        addr: "dn5:8080".into(),
    };
    cluster.run(add.clone());
    cluster.run(add);
    let lose = Command::LoseNode {
        node: NodeId(2),
        incarnation: incarnation(2),
        cause: LossCause::Silent,
    };
    cluster.run(lose);
    let remove = |addr: &str| Command::RemoveNode {
        addr: addr.into(),
        copies: 3,
    };
    cluster.run(remove("dn9:8080"));
    cluster.run(remove("dn5:8080"));
    let bucket = BucketName::parse("photos").unwrap();
    for _ in 0..2 {
        let create = domain::change::Change::CreateBucket {
            bucket: bucket.clone(),
        };
        cluster.change(create).ok();
    }

    let expected = [
        (1, EventKind::NodeAdded, "dn5:8080"),
        (2, EventKind::NodeLost, "dn2:8080"),
        (3, EventKind::NodeRemoved, "dn5:8080"),
        (4, EventKind::BucketCreated, "photos"),
    ];
    let expected = expected.map(|(number, kind, subject)| (number, kind, subject.to_string()));
    assert_eq!(all(&cluster), expected, "only what has changed something");
}

#[test]
fn the_newest_events_stay() {
    let mut cluster = Cluster::new();
    let event = Event::new(EventKind::NodeUp, "dn1:8080");
    for _ in 0..3 {
        let events = vec![event.clone(); MAX_EVENTS as usize / 2];
        cluster.run(Command::Record { events });
    }

    assert_eq!(cluster.tables.count(Table::Events).unwrap(), MAX_EVENTS);
    let newest = events::newest(&cluster.tables).unwrap();
    assert_eq!(newest, MAX_EVENTS / 2 * 3);
    let last = events::after(&cluster.tables, newest - 2, 10).unwrap();
    assert_eq!(
        last.iter().map(|(id, _)| *id).collect::<Vec<_>>(),
        [newest - 1, newest]
    );
    let oldest = events::after(&cluster.tables, 0, 1).unwrap();
    assert_eq!(oldest[0].0, newest - MAX_EVENTS + 1);
}

#[test]
fn events_of_buckets_do_not_replace_those_of_nodes() {
    let mut cluster = Cluster::new();
    cluster.run(Command::raise_level_to(meta::LEVEL));
    let mut record = |kind, count: u64| {
        let events = vec![Event::new(kind, "it"); count as usize];
        cluster.run(Command::Record { events });
        let all = all(&cluster);
        (all.len() as u64, all[0].1)
    };
    record(EventKind::NodeLost, 1);
    let kept = record(EventKind::BucketCreated, MAX_EVENTS + 5);
    assert_eq!(kept, (MAX_EVENTS + 1, EventKind::NodeLost));

    let replaced = record(EventKind::NodeUp, domain::event::KEPT_EVENTS as u64);
    assert_eq!(replaced, (MAX_EVENTS, EventKind::BucketCreated));
}

#[test]
fn a_flood_by_another_account_keeps_events_about_identities() {
    use EventKind::{Administered, BucketChanged, Changed, IdentityChanged, KeyRemoved};

    let operator = (IdentityChanged, "user admin/dana");
    let tenant = (IdentityChanged, "user eve/admin");
    for (level, first, flood, is_kept) in [
        (RETENTION_LEVEL, operator, tenant, true),
        (RETENTION_LEVEL, (Administered, ""), (Changed, "b"), true),
        (RETENTION_LEVEL, tenant, (Changed, "b"), true),
        (
            RETENTION_LEVEL,
            (KeyRemoved, "k"),
            (BucketChanged, "b"),
            true,
        ),
        (RETENTION_LEVEL - 1, operator, (BucketChanged, "b"), false),
    ] {
        let mut cluster = at_level(level);
        let mut events = vec![Event::new(flood.0, flood.1); MAX_EVENTS as usize];
        events.insert(0, Event::new(first.0, first.1));
        cluster.run(Command::Record { events });

        let left = all(&cluster);
        let is_found = left
            .iter()
            .any(|(_, kind, subject)| (*kind, subject.as_str()) == first);
        assert_eq!(is_found, is_kept, "{first:?} at level {level}");
    }
}

#[test]
fn changes_of_the_configuration_are_events_from_their_level_on() {
    let role = r#"{"kind":"Role","name":"ci"}"#;
    #[rustfmt::skip]
    let steps = [
        ("iam//issuer/id.test/a", "{}", "The issuer id.test/a was set"),
        ("iam//issuer/id.test/a", "{}", ""),
        ("iam//issuer/id.test/a", "",   "The issuer id.test/a was removed"),
        ("iam//target/missing",   "",   ""),
        ("iam/ann/entity/A1",     role, "The role ann/ci was created or changed"),
        ("iam/ann/entity/A1",     "",   "The role ann/ci was removed"),
        ("servers/root-keys",     "{}", ""),
        ("unknown/row",           "{}", "The setting unknown/row was set"),
    ];
    for level in [SETTING_EVENTS_LEVEL - 1, SETTING_EVENTS_LEVEL] {
        let mut cluster = at_level(level);
        for (path, document, expected) in steps {
            let before = events::newest(&cluster.tables).unwrap();
            let seen = query::cluster(&cluster.tables)
                .unwrap()
                .unwrap()
                .keys_revision;
            let value = SealedValue {
                document: document.into(),
                secret: None,
            };
            let rows = vec![(path.into(), value)];
            cluster.run(Command::SetConfig { seen, rows });

            let new = events::after(&cluster.tables, before, 10).unwrap();
            let names = domain::member::DiskNames::default();
            let text: String = new
                .iter()
                .map(|(_, row)| row.event.describe(&names).1)
                .collect();
            let is_recorded = level == SETTING_EVENTS_LEVEL;
            assert_eq!(text, if is_recorded { expected } else { "" }, "{path}");
        }
    }
}
