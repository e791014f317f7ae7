//! Tests the feature levels of coordinators and gateways, which keep older releases from running
//! with features that they do not know.

use domain::hold::{Hold, HoldCause};
use domain::level::holder;
use meta::{Batch, Command, LEVEL, Reply, Table, TablesMut, keys, query};

use crate::state_machine::Cluster;

fn open(cluster: &mut Cluster, holder: &str) -> Reply {
    cluster.run(Command::OpenLease {
        holder: holder.into(),
        known: cluster.index,
    })
}

fn refusal(reply: Reply) -> String {
    match reply {
        Reply::Refused(reason) => reason,
        other => panic!("not refused: {other:?}"),
    }
}

#[test]
fn the_recorded_level_depends_on_the_command_alone() {
    let mut cluster = Cluster::new();
    for (command, recorded) in [
        (Command::Barrier, 1),
        (Command::RaiseLevel, 3),
        (Command::RaiseLevelTo { level: 4 }, 4),
        (Command::RaiseLevel, 4),
    ] {
        assert_eq!(cluster.run(command), Reply::Done);
        assert_eq!(query::level(&cluster.tables), Ok(recorded));
    }
}

#[test]
fn an_unknown_level_stops_the_coordinator() {
    let mut cluster = Cluster::new();
    let level = LEVEL + 1;
    let batch = Batch {
        now_ms: 0,
        ticks_ms: 0,
        expected_term: None,
        commands: vec![Command::RaiseLevelTo { level }],
    };
    let error = meta::apply(&mut cluster.tables, (1, 100), &batch).unwrap_err();
    assert!(error.0.contains("upgrade this coordinator"), "{error}");

    assert_eq!(meta::check_level(&cluster.tables), Ok(()));
    let row = domain::codec::encode(&level);
    let tables = &mut cluster.tables;
    tables.put(Table::Cluster, keys::LEVEL, &row).unwrap();
    assert_eq!(meta::check_level(tables), Err(error));
}

#[test]
fn a_required_level_keeps_older_gateways_out() {
    let mut cluster = Cluster::new();
    let require = Command::RequireGateways { level: 4 };
    assert!(matches!(
        open(&mut cluster, &holder("new")),
        Reply::Lease(_)
    ));

    let reason = refusal(cluster.run(require.clone()));
    assert!(reason.contains("\"edge\""), "it names the holder: {reason}");
    let Reply::Lease(second) = open(&mut cluster, "old (level 3)") else {
        panic!("a refused command must not keep older gateways out");
    };

    let lease = cluster.lease;
    cluster.run(Command::CloseLease { lease });
    assert!(refusal(cluster.run(require.clone())).contains("\"old\""));
    cluster.run(Command::CloseLease { lease: second });
    assert_eq!(cluster.run(require), Reply::Done);

    // Neither a lower requirement nor a restore admits older gateways again.
    let lower = Command::RequireGateways { level: 1 };
    assert_eq!(cluster.run(lower), Reply::Done);
    cluster.index += 1;
    meta::restore(
        &mut cluster.tables,
        cluster.index,
        Hold::new(HoldCause::SurvivorRecovery, 0),
    )
    .unwrap();
    for old in ["edge", "edge (level 3)"] {
        assert!(refusal(open(&mut cluster, old)).ends_with("upgrade this gateway"));
    }
    assert!(matches!(
        open(&mut cluster, &holder("new")),
        Reply::Lease(_)
    ));
}
