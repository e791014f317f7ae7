//! The status while the bucket `photos` moves in from another store, its *source*.

use std::time::Duration;

use admin_api::repair::DataState;
use admin_api::status::data_health::HealthCode::{Checking, Moving, Reduced, Safe, Unreadable};
use admin_api::status::warning::WarningCode as Code;
use admin_api::status::{ClusterStatus, OffsiteInfo};
use domain::BucketName;
use domain::member::DiskNames;
use domain::moving::freeing::{EndCheck, Freeing, Halt, SourceRules};
use domain::moving::{Amount, MoveState, SourceError, Stall};
use domain::sizing::limits::Size;
use domain::timestamp::rfc3339;
use domain::version::VersionId;

use super::{Change, few_voters, one_disk};
use crate::facts::{DataFacts, Facts, LeaderFacts};
use crate::{Deployment, LostHolders, LostObject, doctor, record_data};

const GIB: u64 = 1 << 30;

/// Returns the leader's status during a move that is a quarter done, after `changes`.
fn status(changes: &[Change]) -> ClusterStatus {
    with_backups_every(Duration::from_secs(3600), changes)
}

fn with_backups_every(interval: Duration, changes: &[Change]) -> ClusterStatus {
    let mut status = super::status(&[]);
    status.moves.push(MoveState {
        bucket: BucketName::parse("photos").unwrap(),
        has_bucket: true,
        source: "source".into(),
        url: Some("s3+http://minio:9000?region=eu".into()),
        begun_ms: 0,
        remote: Amount {
            count: 3,
            bytes: 3 * GIB,
        },
        lost: Amount::default(),
        fetched: Amount::of(GIB),
        freed: Amount::default(),
        bytes_per_second: 1 << 20,
        needs_comparison: false,
        freeing: Freeing::NotAllowed,
        worker: None,
        rules: None,
        stall: None,
        end: None,
    });
    for change in changes {
        change(&mut status);
    }

    let deployment = Deployment::Servers(DiskNames::default());
    let data = DataFacts {
        is_planned: true,
        remote: status.moves.iter().map(|state| state.remote).sum(),
        lost_at_sources: status.moves.iter().map(|state| state.lost).sum(),
        ..DataFacts::default()
    };
    record_data(&mut status.data, &data, &deployment);

    let mut leader = LeaderFacts::default();
    leader.backups.interval = interval;
    leader.lost_at_sources.push(LostObject {
        bucket: "photos".into(),
        key: "my cat.jpg".into(),
        holders: LostHolders::Version(VersionId::Null),
    });
    let facts = Facts {
        deployment,
        copies: 3,
        size: Size {
            versions: 1,
            units: 1,
            disks: 3,
        },
        lacks_disks_for_backups: false,
        leader: Some(leader),
        servers: None,
    };
    crate::status(status, &facts)
}

fn fetched(status: &mut ClusterStatus) {
    status.moves[0].remote = Amount::default();
}

fn checked(status: &mut ClusterStatus) {
    fetched(status);
    status.moves[0].end = Some(EndCheck::default());
}

fn end(status: &mut ClusterStatus) -> &mut EndCheck {
    checked(status);
    status.moves[0].end.as_mut().unwrap()
}

fn late_write(status: &mut ClusterStatus) {
    end(status).unknown = Amount::of(1);
}

fn other_bucket(status: &mut ClusterStatus) {
    end(status).other_buckets.push("docs".into());
}

fn unprotected_copy(status: &mut ClusterStatus) {
    end(status).unprotected = Amount::of(1);
}

fn lost(status: &mut ClusterStatus) {
    status.moves[0].lost = Amount::of(GIB);
}

fn down(status: &mut ClusterStatus) {
    let error = SourceError::Unreachable("connection refused".into());
    status.moves[0].stall = Some(Stall::Source(error));
}

fn full(status: &mut ClusterStatus) {
    status.moves[0].stall = Some(Stall::NoSpace { bytes: GIB });
}

fn expiring(status: &mut ClusterStatus) {
    status.moves[0].rules = Some(SourceRules {
        expires: true,
        ..SourceRules::default()
    });
}

fn freeing(status: &mut ClusterStatus) {
    status.moves[0].freeing = Freeing::Allowed;
}

fn restored(status: &mut ClusterStatus) {
    status.moves[0].freeing = Freeing::Restored;
}

fn halted(status: &mut ClusterStatus) {
    status.moves[0].freeing = Freeing::Halted(Halt::SourceChanged { key: "k".into() });
}

fn denied(status: &mut ClusterStatus) {
    let error = SourceError::Refused("access denied".into());
    status.moves[0].stall = Some(Stall::Source(error));
}

fn readdressed(status: &mut ClusterStatus) {
    status.moves[0].freeing = Freeing::Halted(Halt::AddressChanged);
}

fn damaged(status: &mut ClusterStatus) {
    status.moves[0].freeing = Freeing::Halted(Halt::LostChunks);
}

/// Adds a move from the same address, whose end check has not run yet.
fn second_key(status: &mut ClusterStatus) {
    let state = MoveState {
        bucket: BucketName::parse("docs").unwrap(),
        source: "source-2".into(),
        end: None,
        ..status.moves[0].clone()
    };
    status.moves.push(state);
}

fn removed(status: &mut ClusterStatus) {
    status.moves[0].has_bucket = false;
}

fn held(status: &mut ClusterStatus) {
    status.hold_deletes = Some("a reason".into());
}

fn reduced(status: &mut ClusterStatus) {
    status.data.reduced = 1;
}

fn single_copies(status: &mut ClusterStatus) {
    one_disk(status);
    status.data.waiting = 10;
}

#[test]
fn the_data_is_not_safe_while_any_bytes_are_only_at_the_source() {
    #[rustfmt::skip]
    let cases: [(&str, &[Change], _, _, _); 6] = [
        // case               changes           code        state                  disks safe
        ("fetching",          &[],              Moving,     DataState::Checking,   true),
        ("all is fetched",    &[fetched],       Safe,       DataState::Safe,       true),
        ("one is lost",       &[lost],          Unreadable, DataState::Unreadable, true),
        ("a missing copy",    &[reduced],       Reduced,    DataState::Reduced,    false),
        ("too few voters",    &[few_voters],    Checking,   DataState::Checking,   true),
        ("one disk",          &[single_copies], Moving,     DataState::Reduced,    false),
    ];
    for (case, changes, code, state, are_disks_safe) in cases {
        let status = status(changes);
        assert_eq!(status.data.state, state, "{case}");
        assert_eq!(status.data.are_disks_safe(), are_disks_safe, "{case}");
        assert_eq!(status.health.unwrap().code, code, "{case}");
    }

    let findings = doctor::report(Vec::new(), Some(status(&[]))).findings;
    assert!(matches!(&findings[..], [note] if note.code == "data" && !note.is_warning));
}

#[test]
fn the_progress_has_a_remaining_time_only_while_the_fetch_advances() {
    let summary = status(&[]).health.unwrap();
    assert_eq!(
        summary.moves[0],
        "photos: 1.00 GiB of 4.00 GiB are here, and about 51 min remain at 1.00 MiB/s; the rest \
         is still read from http://minio:9000"
    );
    assert_eq!(summary.clients, "can read and write");

    let summary = status(&[down]).health.unwrap();
    assert!(!summary.moves[0].contains("remain"), "{:?}", summary.moves);
    assert!(summary.clients.contains("only the unaffected objects"));
}

#[test]
fn each_fault_of_a_move_has_a_warning_with_its_step() {
    let free = "`kvfs import --from http://minio:9000 --free-source s3://photos`";
    let remove = "`kvfs rm 'photos/my cat.jpg' --version null`";
    #[rustfmt::skip]
    let cases: [(&[Change], _, &str); 15] = [
        (&[down],            Code::MoveWaits,       "start the source"),
        (&[full],            Code::MoveWaits,       free),
        (&[full, freeing],   Code::MoveWaits,       "wait while the source releases"),
        (&[lost],            Code::SourceLacksData, "--delete --overwrite s3://photos`"),
        (&[lost, freeing],   Code::SourceLacksData, remove),
        (&[lost, held],      Code::SourceLacksData, "restore later metadata"),
        (&[expiring],        Code::SourceExpires,   "--skip lifecycle"),
        (&[restored],        Code::FreeingStopped,  "never allow that in a drill"),
        (&[halted],          Code::FreeingStopped,  free),
        (&[checked, halted], Code::FreeingStopped,  "stop whatever writes"),
        (&[checked, damaged], Code::FreeingStopped, "copy those from there"),
        (&[checked, freeing, denied], Code::MoveWaits, "make any deletes"),
        (&[full, freeing],   Code::MoveWaits,       free),
        (&[late_write],      Code::MoveIncomplete,  "--keep-times s3://photos`"),
        (&[other_bucket],    Code::MoveIncomplete,  "--lazy s3://docs`"),
    ];
    for (changes, code, words) in cases {
        let status = status(changes);
        let [warning] = &status.warnings[..] else {
            panic!("{words}: {:?}", status.warnings);
        };
        assert_eq!((warning.code, warning.subject.as_str()), (code, "photos"));
        let step = warning.next.as_ref().unwrap();
        assert!(step.text.contains(words), "{}", step.text);
        assert_eq!(step.gives_up_data, code == Code::SourceLacksData);
        assert_eq!(status.health.as_ref().unwrap().next.as_ref(), Some(step));
    }

    let harmless: [&[Change]; 7] = [
        &[checked, denied],
        &[checked, readdressed],
        &[freeing],
        &[unprotected_copy],
        &[checked, down],
        &[checked, restored],
        &[fetched, expiring],
    ];
    for changes in harmless {
        let warnings = status(changes).warnings;
        assert!(warnings.is_empty(), "{warnings:?}");
    }
}

#[test]
fn the_advice_for_a_loss_begins_with_the_steps_that_delete_nothing() {
    let (drives, import) = ("has all its drives", "--keep-times --lazy s3://photos`");
    let cases: [(&[Change], &[&str]); 4] = [
        (&[lost], &[drives, import, "--delete", "kvfs rm"]),
        (&[lost, freeing], &[drives, import, "kvfs rm"]),
        (&[lost, held], &[drives, "kvfs rm"]),
        (&[lost, removed], &[drives, "kvfs rm"]),
    ];
    for (changes, expected) in cases {
        let text = status(changes).warnings.remove(0).next.unwrap().text;
        let mut found = vec![drives, import, "--delete", "kvfs rm"];
        found.retain(|words| text.contains(*words));
        found.sort_by_key(|words| text.find(*words));
        assert_eq!(found, expected, "{text}");
    }
}

#[test]
fn the_status_names_the_buckets_that_are_freed_if_others_are_not() {
    let same_target: Change = |status| status.moves[1].source = "source".into();
    let frees = "kvfs deletes at the source what is safely here; 0 versions";

    let summary = status(&[second_key, same_target, freeing]).health.unwrap();
    let [_, first, second] = &summary.moves[..] else {
        panic!("{:?}", summary.moves);
    };
    assert!(first.starts_with(&format!("photos: {frees}")), "{first}");
    assert!(second.starts_with("docs: kvfs deletes nothing"), "{second}");

    let summary = status(&[freeing, second_key, same_target]).health.unwrap();
    let [_, both] = &summary.moves[..] else {
        panic!("{:?}", summary.moves);
    };
    assert!(both.starts_with(frees), "{both}");
}

#[test]
fn an_end_check_that_waits_for_backups_says_so() {
    let warnings = with_backups_every(Duration::ZERO, &[unprotected_copy]).warnings;
    let warning = warnings.iter().find(|found| found.code == Code::MoveWaits);
    let step = warning.unwrap().next.as_ref().unwrap();
    assert!(step.text.contains("KVFS_NODE_BACKUPS"), "{}", step.text);
}

#[test]
fn buckets_with_the_same_fault_share_a_warning() {
    let many: Change = |status| {
        for number in 0..50 {
            let state = MoveState {
                bucket: BucketName::parse(&format!("bucket-{number}")).unwrap(),
                lost: Amount {
                    count: number,
                    bytes: number,
                },
                remote: Amount {
                    count: 99,
                    bytes: 99,
                },
                ..status.moves[0].clone()
            };
            status.moves.push(state);
        }
    };
    let warnings = status(&[down, many]).warnings;
    let count = |code| warnings.iter().filter(|found| found.code == code).count();
    assert_eq!(count(Code::MoveWaits), 1);
    assert_eq!(count(Code::SourceLacksData), 10);
    assert!(warnings[0].text.contains("and 48 others"), "{warnings:?}");
}

#[test]
fn the_source_may_be_switched_off_only_after_a_complete_check_of_a_safe_store() {
    #[rustfmt::skip]
    let cases: [(&str, &[Change], _); 12] = [
        ("a complete check",        &[checked],          true),
        ("still fetching",          &[],                 false),
        ("no check yet",            &[fetched],          false),
        ("a late write",            &[late_write],       false),
        ("another bucket",          &[other_bucket],     false),
        ("a copy is unprotected",   &[unprotected_copy], false),
        ("a disk has failed since", &[checked, reduced], false),
        ("a write after the check", &[checked, halted],  false),
        ("the bucket was removed",  &[checked, removed], false),
        ("chunks were lost",        &[checked, damaged], false),
        ("another address",         &[checked, readdressed], true),
        ("a second target there",   &[checked, second_key], false),
    ];
    for (case, changes, may_switch_off) in cases {
        let text = status(changes).health.unwrap().moves.concat();
        let is_advised = text.contains("`kvfs target remove source`, and switch the source off");
        assert_eq!(is_advised, may_switch_off, "{case}: {text}");
    }
}

#[test]
fn the_progress_names_all_buckets_that_it_counts() {
    let one_is_done: Change = |status| {
        status.moves[1].source = "source".into();
        status.moves[1].remote = Amount::default();
    };
    let summary = status(&[second_key, one_is_done]).health.unwrap();
    let text = &summary.moves[0];
    let expected = "photos and docs: 2.00 GiB of 5.00 GiB are here";
    assert!(text.starts_with(expected), "{text}");
}

#[test]
fn writes_count_from_the_earliest_check_and_restore_points_from_the_latest() {
    let checked_later: Change = |status| {
        status.moves[1].source = "source".into();
        status.moves[1].end = Some(EndCheck {
            checked_ms: 60_000,
            ..EndCheck::default()
        });
    };
    let mut status = status(&[checked, second_key, checked_later]);
    status.offsite.push(OffsiteInfo {
        name: "vault".into(),
        point_age_seconds: Some(1),
        check_age_seconds: Some(1),
        problem: None,
    });
    let text = crate::text::moves::describe(&status, Safe).concat();
    for expected in [
        format!("written to the source since {}", rfc3339(0)),
        format!("a restore point from after {}", rfc3339(60_000)),
    ] {
        assert!(text.contains(&expected), "{text}");
    }
}

#[test]
fn other_files_count_once_for_each_shared_drive() {
    let on_drives: Change = |status| {
        for (node, (pool, used)) in status.nodes.iter_mut().zip([(1, 70), (1, 70), (2, 15)]) {
            node.pool = Some(pool);
            node.total_bytes = Some(100 * GIB);
            node.free_bytes = Some((100 - used) * GIB);
            node.writable_bytes = node.free_bytes;
            node.copy_bytes = 10 * GIB;
        }
    };
    let other_files = |changes: &[Change]| status(changes).health.unwrap().other_files;
    assert_eq!(other_files(&[]), None);
    assert_eq!(
        other_files(&[on_drives]).unwrap(),
        "other files take 50.0 GiB on 1 shared drive"
    );
}
