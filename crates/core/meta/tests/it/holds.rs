//! Tests that a hold on deletes is stored as a sentence below its level, and with its cause from
//! then on.

use domain::hold::{Evidence, Hold, HoldCause};
use domain::level::TYPED_HOLD_LEVEL;
use domain::member::Address;
use domain::record::ClusterRow;
use domain::sentences::{StoredHold, hold_sentence};
use meta::{Command, Reply, query};

use super::state_machine::Cluster;

fn at_level(level: u32) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.run(Command::raise_level_to(level));
    cluster
}

fn row(cluster: &Cluster) -> ClusterRow {
    query::cluster(&cluster.tables).unwrap().unwrap()
}

fn place(cluster: &mut Cluster, cause: HoldCause) {
    let command = meta::hold_command(&cluster.tables, cause).unwrap();
    assert!(command.level() <= query::level(&cluster.tables).unwrap());
    assert_eq!(cluster.run(command), Reply::Done);
}

fn outdated() -> HoldCause {
    HoldCause::OutdatedMetadata {
        address: Address::decode("2.a.kvfs:9002"),
        evidence: Evidence::LogReplica,
    }
}

#[test]
fn the_level_decides_the_form_of_a_hold() {
    for level in [TYPED_HOLD_LEVEL - 1, TYPED_HOLD_LEVEL] {
        let check = |stored: Option<StoredHold>, cause: HoldCause| {
            let stored = stored.unwrap();
            let is_typed = matches!(stored, StoredHold::Typed(_));
            assert_eq!(is_typed, level == TYPED_HOLD_LEVEL, "{stored:?}");
            assert_eq!(stored.hold().cause, cause);
        };
        let mut cluster = at_level(level);

        place(&mut cluster, HoldCause::LostChanges);
        check(row(&cluster).hold_deletes, HoldCause::LostChanges);

        let hold = Hold::new(HoldCause::ClusterRestore { point_ms: 7 }, 9);
        let restored = meta::restore(&mut cluster.tables, 1 << 36, hold.clone()).unwrap();
        check(restored.cluster.hold_deletes, hold.cause);
    }
}

#[test]
fn outdated_metadata_keeps_an_earlier_hold_and_refuses_its_release() {
    for level in [TYPED_HOLD_LEVEL - 1, TYPED_HOLD_LEVEL] {
        let mut cluster = at_level(level);
        place(&mut cluster, HoldCause::LostChanges);
        place(&mut cluster, outdated());

        let row = row(&cluster);
        assert_eq!(row.hold().unwrap().cause, HoldCause::LostChanges);
        assert_eq!(row.outdated.unwrap().hold().cause, outdated());
        assert_eq!(
            cluster.run(Command::HoldDeletes { reason: None }),
            Reply::Refused(hold_sentence(&Hold::new(outdated(), 0)))
        );
    }
}

#[test]
fn a_sentence_outlasts_the_new_level_until_its_release() {
    let mut cluster = at_level(TYPED_HOLD_LEVEL - 1);
    place(&mut cluster, HoldCause::LostChanges);
    let before = row(&cluster).hold_deletes;

    cluster.run(Command::raise_level_to(TYPED_HOLD_LEVEL));
    assert_eq!(row(&cluster).hold_deletes, before);
    cluster.run(Command::HoldDeletes { reason: None });
    assert_eq!(row(&cluster).hold(), None);
}
