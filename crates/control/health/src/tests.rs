//! Tables of cases. Each case changes the status of a healthy cluster of three servers.

mod moves;

use admin_api::keys::kms::NamedKeys;
use admin_api::repair::{DataState, GcReport, Reason};
use admin_api::status::data_health::HealthCode::{
    Checking, Reduced, Safe, Unprotected, Unreadable,
};
use admin_api::status::finding::StatusFinding;
use admin_api::status::servers::{Loss, ServerState};
use admin_api::status::warning::{Step, Warning, WarningCode as Code};
use admin_api::status::{ClusterStatus, ConsensusInfo, OffsiteInfo};
use domain::failure_forecast::{FailureForecast, UploadProblem};
use domain::hold::{Hold, HoldCause};
use domain::member::{Address, DiskId, DiskNames};
use domain::record::Paused;
use domain::registry::{LossCause, NodeState};
use domain::sentences::{hold_sentence, parse_hold};
use domain::view::Health;
use serde_json::json;

use crate::assess::next_step::{Advice, Next};
use crate::assess::{Access, Outage, assess};
use crate::facts::GatewayFacts;
use crate::json::list_reasons;
use crate::{Deployment, DiskProblem, Problem, conclude, is_echo};

type Change = fn(&mut ClusterStatus);

const DISK: &str = "1.a.kvfs:9002";
const TOO_FEW_DISKS: &str = "2 disks are needed for an upload, with only 1 up";
const NO_SERVER: &str = "no remaining server is ready for clients";

#[test]
fn assessment_has_the_state_and_the_most_urgent_step() {
    let removal = Next::CompleteServerRemoval("a".into());
    let given = |code| Some(Next::Given(step(code)));
    #[rustfmt::skip]
    let cases: [(&str, &[Change], _, _, _); 22] = [
        ("healthy",                 &[],                         Safe,        None,                            Some(Advice::Nothing)),
        ("one disk",                &[one_disk],                 Unprotected, None,                            Some(Advice::AddDiskOrBackup)),
        ("one separate node",       &[one_disk, roles],          Reduced,     None,                            Some(Advice::AddDiskForCopies)),
        ("one disk, data lost",     &[one_disk, lost],           Unreadable,  Some(Next::RestoreObjects),      None),
        ("too few voters",          &[few_voters],               Checking,    None,                            Some(Advice::WaitForChecks)),
        ("copies before voters",    &[few_voters, rebuilding],   Reduced,     None,                            Some(Advice::WaitForRebuild)),
        ("a needed server",         &[needed_server],            Safe,        None,                            Some(Advice::EvenOutServers)),
        ("a failed disk",           &[rebuilding, failed],       Reduced,     given(Code::DiskFailed),         None),
        ("only a precaution",       &[secret],                   Safe,        given(Code::SecretUnconfirmed),  None),
        ("a precaution and advice", &[secret, rebuilding],       Reduced,     given(Code::SecretUnconfirmed),  Some(Advice::WaitForRebuild)),
        ("fault, then precaution",  &[secret, failed],           Safe,        given(Code::DiskFailed),         None),
        ("choice, then outdated",   &[outdated, conflict],       Reduced,     given(Code::ServerConflict),     None),
        ("outdated, then fault",    &[outdated, failed],         Reduced,     Some(Next::MountNewestMetadata), None),
        ("an idle pause",           &[paused],                   Safe,        None,                            Some(Advice::ResumeRepairs)),
        ("pause, then fault",       &[paused, rebuilding, failed], Reduced,   Some(Next::ResumeRepairs),       None),
        ("lost data, then pause",   &[paused, rebuilding, lost, failed], Unreadable, given(Code::DiskFailed),  None),
        ("loss, then precaution",   &[lost, secret],             Unreadable,  Some(Next::RestoreObjects),      None),
        ("a replicated loss",       &[lost, replicated],         Unreadable,  Some(Next::ResyncFromOtherSite), None),
        ("too many disks down",     &[maybe_lost],               Unreadable,  Some(Next::BringDisksBack),      None),
        ("hold, then removal",      &[draining, recovered],      Checking,    Some(Next::CompleteRecovery),    None),
        ("fault, then hold",        &[recovered, failed],        Checking,    given(Code::DiskFailed),         None),
        ("removal, then precaution", &[secret, draining],        Safe,        Some(removal),                   None),
    ];
    for (case, changes, code, next, advice) in cases {
        let mut status = status(changes);
        let found = assess(&status);
        assert_eq!(
            (found.code, &found.next, found.advice),
            (code, &next, advice),
            "{case}"
        );

        // A gateway writes the summary for a leader that sends none, and must agree with it.
        conclude(&mut status, Some(3));
        let (verdict, summary) = (status.verdict.clone(), status.health.clone());
        for _ in 0..2 {
            complete(&mut status, None);
            assert_eq!(status.verdict, verdict, "{case}");
            assert_eq!(status.health, summary, "{case}");
            assert_eq!(assess(&status).advice, advice, "{case}");
        }
    }
}

#[test]
fn clients_get_the_same_sentence_from_leaders_of_all_releases() {
    let no_uploads = || {
        let problem = UploadProblem::TooFewDisks {
            needed: 2,
            available: 1,
        };
        Access::NoUploads(Outage::Uploads(problem))
    };
    #[rustfmt::skip]
    let cases: [(&str, &[Change], _); 7] = [
        ("healthy",               &[],                    Access::Full),
        ("too few disks",         &[few_disks],           no_uploads()),
        ("unready for that",      &[few_disks, unready],  no_uploads()),
        ("unready otherwise",     &[unready],             Access::Stopped(Outage::NoServerReady)),
        ("outdated",              &[few_disks, outdated], Access::OldStateOnly),
        ("no gossip of voters",   &[no_majority],         Access::Unsettled),
        ("separate roles",        &[roles],               Access::DependsOnGateway),
    ];
    for (case, changes, access) in cases {
        let mut status = status(changes);
        assert_eq!(assess(&status).access, access, "{case}");

        conclude(&mut status, None);
        let from_leader = |findings| {
            let mut status = ClusterStatus {
                findings,
                ..status.clone()
            };
            complete(&mut status, None);
            status.health
        };
        let later = serde_json::from_value(json!([{ "kind": "new", "count": 1 }])).unwrap();
        let expected = from_leader(status.findings.clone());
        assert_eq!(from_leader(later), expected, "{case}, from a later release");
    }
}

#[test]
fn headline_says_why_uploads_fail() {
    let mut status = status(&[few_disks]);
    conclude(&mut status, None);
    assert_eq!(
        status.verdict.clone().unwrap().headline,
        format!("all objects are complete; any 2 data disks may fail. Puts fail: {TOO_FEW_DISKS}")
    );
}

#[test]
fn caveat_is_the_first_line_even_if_its_finding_is_unknown() {
    let mut status = status(&[few_voters]);
    conclude(&mut status, None);
    assert_eq!(status.data.state, DataState::Checking);
    for findings in [status.findings.clone(), vec![StatusFinding::Unknown]] {
        status.findings = findings;
        complete(&mut status, None);
        assert_eq!(
            status.health.take().unwrap().data,
            ["all objects are complete, but the metadata has only 1 of 3 voters so far"]
        );
    }
}

#[test]
fn hold_after_a_restore_does_not_look_like_missing_copies() {
    use Problem::{TooFewDisks, Unplanned};

    let restore = hold_sentence(&Hold::new(HoldCause::ClusterRestore { point_ms: 0 }, 0));
    let recovery = hold_sentence(&Hold::new(HoldCause::ClusterRecovery, 0));
    let one = "no data is lost, but all data is on one disk, without a second copy";
    let unknown = "no data is known to be lost";
    let checks = "no data is known to be lost, and kvfs has not finished its checks";
    let two_missing = "no data is lost, but a copy or shard is missing for 2 of 10 chunks of data";
    let unfilled: Change = |status| warn(status, Code::DataRestoreNeeded);
    let few = || TooFewDisks(2);
    #[rustfmt::skip]
    let cases: [(&str, &[Change], _, _, _, _); 7] = [
        ("one disk",        &[one_disk],           &restore,  vec![few()],            Unprotected, one),
        ("not filled yet",  &[one_disk, unfilled], &restore,  vec![few()],            Reduced,     one),
        ("not checked yet", &[one_disk],           &restore,  vec![few(), Unplanned], Reduced,     one),
        ("another hold",    &[one_disk],           &recovery, vec![few()],            Reduced,     one),
        ("three disks",     &[],                   &restore,  vec![],                 Checking,    unknown),
        ("a running check", &[],                   &restore,  vec![Unplanned],        Checking,    checks),
        ("too few disks",   &[],                   &restore,  vec![few()],            Reduced,     two_missing),
    ];
    let summary = |changes: &[Change], hold: &str, mut findings: Vec<Problem>| {
        let mut status = status(changes);
        status.data.waiting = if findings.contains(&few()) { 2 } else { 0 };
        status.hold_deletes = Some(hold.into());
        findings.push(on_hold(hold));
        list_reasons(&mut status.data, &findings, &Deployment::Roles);
        conclude(&mut status, None);
        complete(&mut status, None);
        status.health.unwrap()
    };
    for (case, changes, hold, findings, code, first) in cases {
        let found = summary(changes, hold, findings);
        assert_eq!(
            (found.code, found.data[0].as_str()),
            (code, first),
            "{case}"
        );
        let last = found.data.last().unwrap();
        assert!(last.starts_with("deletes are on hold"), "{case}: {last}");
    }

    let loss = vec![Problem::Unreadable(1), few()];
    assert_eq!(summary(&[one_disk, lost], &restore, loss).code, Unreadable);
}

#[test]
fn backup_line_says_that_a_restore_has_outdated_it() {
    let line = |changes: &[Change]| {
        let mut status = status(changes);
        status.offsite.push(OffsiteInfo {
            name: "far".into(),
            point_age_seconds: None,
            check_age_seconds: None,
            problem: None,
        });
        complete(&mut status, None);
        status.health.unwrap().backup.unwrap()
    };
    let known = "far: no complete point is known; no check is known";
    assert_eq!(line(&[]), known);
    let restored: Change = |status| warn(status, Code::RulesPaused);
    let caveat = "After a restore, this line is out of date until the backup has run again";
    assert_eq!(line(&[restored]), format!("{known}. {caveat}"));
}

#[test]
fn restored_store_with_other_sites_gets_the_choice_and_no_plain_resume() {
    let choice = Step::by_hand("choose --keep-rollback or --catch-up");
    let plain = Step::run("run", "kvfs cluster resume");
    for (of_warning, command) in [(choice, None), (plain, Some("kvfs cluster resume"))] {
        let mut status = status(&[]);
        let reason = hold_sentence(&Hold::new(HoldCause::ClusterRestore { point_ms: 0 }, 0));
        status.hold_deletes = Some(reason.clone());
        find_in_data(&mut status, on_hold(&reason));
        let warning = Warning::new(Code::RulesPaused, "", "paused").then(of_warning);
        status.warnings.push(warning);
        let Some(Next::Given(step)) = assess(&status).next else {
            panic!("the status has no step")
        };
        assert_eq!(step.command.as_deref(), command);
    }
}

#[test]
fn locked_key_makes_the_data_unreadable_and_is_listed_once() {
    let key = json!({
        "name": "k", "is_enabled": true, "version": 1, "created_at": "", "roots": [],
        "problem": "no master key",
    });
    let keys = json!({ "keys": [key], "has_master_key": false, "is_secret_with_data": false });
    let keys: NamedKeys = serde_json::from_value(keys).unwrap();
    let mut status = status(&[]);
    conclude(&mut status, None);
    complete(&mut status, Some(&keys));
    complete(&mut status, Some(&keys));

    assert_eq!(
        status.data.reasons,
        ["this gateway cannot decrypt the key k: no master key"]
    );
    let summary = status.health.unwrap();
    assert_eq!(summary.code, Unreadable);
    assert!(summary.next.unwrap().text.contains("with the master key"));
}

#[test]
fn warning_is_an_echo_only_beside_its_cause() {
    let few_for_backups: Change = |status| find(status, StatusFinding::TooFewDisksForBackups);
    let down: Change = |status| status.servers[0].is_up = false;
    #[rustfmt::skip]
    let cases: [(&str, &[Change], _, _); 6] = [
        ("the backup lacks the failed disk", &[failed, few_for_backups], Code::BackupFails,     true),
        ("the backup has another problem",   &[failed],                  Code::BackupFails,     false),
        ("no warning names the cause",       &[few_for_backups],         Code::BackupFails,     false),
        ("the cause itself",                 &[failed, few_for_backups], Code::DiskFailed,      false),
        ("the whole server is down",         &[down],                    Code::CoordinatorDown, true),
        ("only its coordinator is down",     &[],                        Code::CoordinatorDown, false),
    ];
    for (case, changes, code, expected) in cases {
        let mut status = status(changes);
        let warning = Warning::new(code, "a.kvfs:9002", "a problem");
        status.warnings.push(warning.clone());
        conclude(&mut status, None);
        complete(&mut status, None);
        assert_eq!(is_echo(&status, &warning), expected, "{case}");
        assert_eq!(status.warnings.last(), Some(&warning), "{case}");
    }
}

#[test]
fn each_deployment_gets_its_own_names_and_commands() {
    let findings = [
        Problem::TooFewDisks(1),
        Problem::InventoryCheckFailed(vec![(Address::decode(DISK), "a timeout".into())]),
    ];
    let problem = DiskProblem::Lost(LossCause::Replaced);
    let sentences = |deployment| {
        let mut report = status(&[]).data;
        list_reasons(&mut report, &findings, &deployment);
        assert_eq!(report.state, DataState::Reduced);
        assert_eq!(
            report.reason_codes,
            [Reason::TooFewNodes, Reason::InventoryCheckFailed]
        );
        let of_disk = DiskProblem::describe_both(
            Some(LossCause::Replaced),
            Some(&problem),
            DISK,
            &deployment,
        );
        report.reasons.extend(of_disk);
        report.reasons
    };

    assert_eq!(
        sentences(Deployment::Roles),
        [
            "1 chunk should have more copies than there are disks: add a node",
            "some files could not be compared with the metadata: 1.a.kvfs:9002: a timeout",
            "not this node: an operator has given its directory up; its replicas count as missing \
             until `kvfs node replace 1.a.kvfs:9002`",
        ]
    );
    let names = DiskNames::from_iter([(DiskId::new("a", 1), "a:/mnt/d1".to_string())]);
    assert_eq!(
        sentences(Deployment::Servers(names)),
        [
            "1 chunk should have more copies than there are disks",
            "some files could not be compared with the metadata: a:/mnt/d1: a timeout",
            "kvfs does not use this disk: an operator has given its directory up",
        ]
    );
}

/// Completes the status of a leader that sends no summary, as in 0.9.0.
fn complete(status: &mut ClusterStatus, keys: Option<&NamedKeys>) {
    let facts = GatewayFacts {
        keys: keys.cloned(),
        merges: Vec::new(),
    };
    status.health = None;
    assert!(crate::complete(status, &facts));
}

fn on_hold(sentence: &str) -> Problem {
    Problem::OnHold {
        hold: parse_hold(sentence),
        needs_data_restore: true,
    }
}

/// Returns the leader's status before its assessment.
pub(crate) fn status(changes: &[Change]) -> ClusterStatus {
    let names = ["a", "b", "c"];
    let nodes = names.map(|name| {
        json!({
            "id": 1, "name": name, "addr": format!("1.{name}.kvfs:9002"), "state": NodeState::In,
            "health": Health::Up, "class": "", "domain": name, "weight": 1, "lost": false,
        })
    });
    let servers = names.map(|name| ServerState {
        name: name.into(),
        is_up: true,
        ..ServerState::default()
    });
    let document = json!({
        "cluster_id": "", "epoch": 1, "degraded": 0, "misplaced": 0, "garbage": 0, "trash": 0,
        "gc": GcReport::default(), "consensus": ConsensusInfo::default(), "findings": [],
        "nodes": nodes, "servers": servers,
    });
    let mut status: ClusterStatus = serde_json::from_value(document).unwrap();
    status.failure_forecast = Some(FailureForecast {
        can_read: true,
        can_write: true,
        has_all_data: true,
        spare_votes: Some(1),
        reasons: Vec::new(),
    });
    status.data.state = DataState::Safe;
    status.data.chunks = 10;
    status.data.disks_may_fail = Some(2);
    status.data.rate = 1;
    for change in changes {
        change(&mut status);
    }
    status
}

fn step(code: Code) -> Step {
    Step::by_hand(format!("deal with {}", code.name()))
}

fn warn(status: &mut ClusterStatus, code: Code) {
    status
        .warnings
        .push(Warning::new(code, "", "a problem").then(step(code)));
}

fn find(status: &mut ClusterStatus, finding: StatusFinding) {
    status.findings.push(finding);
}

fn find_in_data(status: &mut ClusterStatus, finding: Problem) {
    list_reasons(&mut status.data, &[finding], &Deployment::Roles);
}

fn forecast(status: &mut ClusterStatus) -> &mut FailureForecast {
    status.failure_forecast.as_mut().unwrap()
}

fn roles(status: &mut ClusterStatus) {
    status.servers.clear();
    status.failure_forecast = None;
}

fn one_disk(status: &mut ClusterStatus) {
    status.servers.truncate(1);
    status.nodes.truncate(1);
    find_in_data(status, Problem::TooFewDisks(10));
}

fn rebuilding(status: &mut ClusterStatus) {
    status.data.copy_bytes = 100;
    find_in_data(status, Problem::Reduced(1));
}

fn lost(status: &mut ClusterStatus) {
    status.data.unreadable = 1;
    find_in_data(status, Problem::Unreadable(1));
}

fn maybe_lost(status: &mut ClusterStatus) {
    find_in_data(status, Problem::MayBeUnreadable);
}

fn replicated(status: &mut ClusterStatus) {
    status.data.healable_buckets.push("docs".into());
}

fn outdated(status: &mut ClusterStatus) {
    status.outdated = Some("a disk has seen newer metadata".into());
    find_in_data(status, Problem::Outdated);
}

fn recovered(status: &mut ClusterStatus) {
    let reason = hold_sentence(&Hold::new(HoldCause::ClusterRecovery, 0));
    status.hold_deletes = Some(reason.clone());
    find_in_data(status, on_hold(&reason));
}

fn paused(status: &mut ClusterStatus) {
    status.data.paused = Paused::All;
}

fn draining(status: &mut ClusterStatus) {
    status.nodes[0].state = NodeState::Draining;
}

fn needed_server(status: &mut ClusterStatus) {
    status.losses.push(Loss {
        name: "a".into(),
        ..Loss::default()
    });
}

fn failed(status: &mut ClusterStatus) {
    warn(status, Code::DiskFailed);
}

fn conflict(status: &mut ClusterStatus) {
    warn(status, Code::ServerConflict);
}

fn secret(status: &mut ClusterStatus) {
    warn(status, Code::SecretUnconfirmed);
}

fn few_voters(status: &mut ClusterStatus) {
    find(
        status,
        StatusFinding::TooFewVoters {
            voters: 1,
            wanted: 3,
        },
    );
}

fn few_disks(status: &mut ClusterStatus) {
    find(
        status,
        StatusFinding::TooFewDisksForUploads {
            needed: 2,
            available: 1,
        },
    );
    let now = forecast(status);
    now.can_write = false;
    now.reasons.push(TOO_FEW_DISKS.into());
}

fn unready(status: &mut ClusterStatus) {
    find(status, StatusFinding::NoServerReady);
    let now = forecast(status);
    now.can_read = false;
    now.can_write = false;
    now.reasons.push(NO_SERVER.into());
}

fn no_majority(status: &mut ClusterStatus) {
    let now = forecast(status);
    now.can_read = false;
    now.can_write = false;
    now.spare_votes = None;
}
