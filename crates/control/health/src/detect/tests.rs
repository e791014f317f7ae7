//! Tables of cases from the leader's facts to the status.

use std::time::Duration;

use admin_api::status::data_health::HealthCode;
use admin_api::status::warning::WarningCode as Code;
use admin_api::status::{ClusterStatus, OffsiteInfo};
use domain::NodeId;
use domain::member::{Address, DiskNames};
use domain::sizing::limits::Size;

use crate::facts::{Facts, GatewayFacts, LeaderFacts, MemberFacts, OffsiteFacts};
use crate::{Absence, Deployment, Merge, complete, doctor};

const HOUR: u64 = 3600;

type Change = fn(&mut LeaderFacts);

fn facts(change: Change) -> Facts {
    let mut leader = LeaderFacts::default();
    leader.backups.interval = Duration::from_secs(HOUR);
    change(&mut leader);
    Facts {
        deployment: Deployment::Servers(DiskNames::default()),
        copies: 3,
        size: Size {
            versions: 1,
            units: 1,
            disks: 3,
        },
        lacks_disks_for_backups: false,
        leader: Some(leader),
        servers: None,
    }
}

fn status(facts: &Facts) -> ClusterStatus {
    let mut figures = crate::tests::status(&[]);
    figures.nodes.truncate(1);
    figures.servers.clear();
    crate::status(figures, facts)
}

fn node_id() -> NodeId {
    crate::tests::status(&[]).nodes[0].id
}

fn offsite(leader: &mut LeaderFacts, point_hours: u64, is_continuous: bool) {
    leader.offsite.push(OffsiteFacts {
        info: OffsiteInfo {
            name: "far".into(),
            point_age_seconds: Some(point_hours * HOUR),
            check_age_seconds: Some(0),
            problem: None,
        },
        age_seconds: 1000 * HOUR,
        interval_seconds: None,
        is_continuous,
    });
}

fn silent_member(leader: &mut LeaderFacts) {
    leader.members.push(MemberFacts {
        address: Address::Server("b".into()),
        absence: Some(Absence::Silent(Duration::from_secs(9))),
        differs: true,
        refuses_uploads: false,
        is_below_reserve: true,
    });
}

#[test]
fn each_fact_gets_its_code_and_its_subject() {
    type Expected = &'static [(Code, &'static str)];
    #[rustfmt::skip]
    let cases: [(&str, Change, Expected); 10] = [
        ("healthy",             |_| (),                                &[]),
        ("the worst of a member", silent_member,                       &[(Code::CoordinatorDown, "b.kvfs:9002")]),
        ("a late backup",       |leader| leader.backups.age = Duration::from_secs(3 * HOUR),     &[]),
        ("an overdue backup",   |leader| leader.backups.age = Duration::from_secs(3 * HOUR + 1), &[(Code::BackupFails, "")]),
        ("a daily point",       |leader| offsite(leader, 30, false),   &[]),
        ("an old daily point",  |leader| offsite(leader, 31, false),   &[(Code::OffsiteBehind, "far")]),
        ("an old hourly point", |leader| offsite(leader, 4, true),     &[(Code::OffsiteBehind, "far")]),
        ("a full disk",         |leader| leader.disks.full = [node_id()].into(),     &[(Code::NodeFull, "1.a.kvfs:9002")]),
        ("a drain that runs",   |leader| leader.disks.draining = [node_id()].into(), &[]),
        ("omitted, but no hold", |leader| leader.backups.omitted.push((7, 0)),       &[]),
    ];
    for (case, change, expected) in cases {
        let warnings = status(&facts(change)).warnings;
        let found = warnings
            .iter()
            .map(|warning| (warning.code, warning.subject.as_str()));
        assert_eq!(Vec::from_iter(found), expected, "{case}");
    }
}

#[test]
fn note_changes_neither_the_verdict_nor_the_summary() {
    let mut large = facts(|_| ());
    let before = status(&large);
    large.size.versions = 20_000_000;
    let after = status(&large);

    assert_eq!((before.notes.len(), after.notes.len()), (0, 1));
    assert_eq!(after.verdict, before.verdict);
    assert_eq!(after.health, before.health);

    let found = doctor::report(Vec::new(), Some(after.clone())).findings;
    let [finding] = found.as_slice() else {
        panic!("the doctor has not found exactly one thing: {found:?}")
    };
    assert_eq!(
        (&finding.text, finding.is_warning),
        (&after.notes[0], false)
    );
}

#[test]
fn gateway_changes_the_status_only_for_a_problem_of_its_own() {
    let of_leader = status(&facts(|leader| leader.backups.is_secret_unconfirmed = true));
    let mut status = of_leader.clone();
    assert!(!complete(&mut status, &GatewayFacts::default()));
    assert_eq!(status, of_leader);

    let merge = Merge {
        target: "far".into(),
        first_source: "a".into(),
        sources: "a, b".into(),
    };
    let of_gateway = GatewayFacts {
        keys: None,
        merges: vec![merge],
    };
    assert!(complete(&mut status, &of_gateway));
    let codes = Vec::from_iter(status.warnings.iter().map(|warning| warning.code));
    assert_eq!(codes, [Code::SecretUnconfirmed, Code::BucketsMerged]);
    assert_eq!(status.verdict, of_leader.verdict);
    assert_eq!(status.health.unwrap().code, HealthCode::Safe);
}
