//! Writes all sentences of the status: those of the problems and their steps, and the summary.
//!
//! The health summary covers four questions: whether data is lost or at risk, whether clients can
//! read and write, which further failure the store would survive, and what to do now. No later
//! layer takes these sentences apart, so their wording can change freely.

pub(crate) mod deployment;
pub(crate) mod disk_problem;
mod failures;
pub(crate) mod figures;
mod latency;
pub(crate) mod moves;
mod phrases;
pub(crate) mod problems;
pub(crate) mod remedies;
mod sites;
mod steps;
pub(crate) mod verdict;

use admin_api::repair::Reason;
use admin_api::status::ClusterStatus;
use admin_api::status::data_health::{DataHealth, HealthCode};
use admin_api::status::health::{HealthCounts, HealthSummary};
use admin_api::status::servers::LocalStatus;
use domain::plural::counted;

use crate::assess::{Access, Assessment, HiddenLoss, Outage, has_one_disk};
use crate::problem::Problem;

/// The two forms in which a status shows an assessment.
pub(crate) struct Description {
    /// The state in one line, and the next step.
    pub verdict: DataHealth,
    /// The lines that `kvfs status`, `kvfs doctor` and the console show.
    pub summary: HealthSummary,
}

/// Writes the sentences for the assessment of `status`, which provides the names and numbers. A
/// headline that the leader has written is kept.
pub(crate) fn describe(assessment: &Assessment, status: &ClusterStatus) -> Description {
    let code = assessment.code;
    let report = &status.data;
    let next = assessment
        .next
        .as_ref()
        .map(|next| steps::step(next, report));
    let given = status.verdict.as_ref();
    let verdict = DataHealth {
        code,
        headline: match given {
            Some(given) => given.headline.clone(),
            None => verdict::headline(assessment, status),
        },
        copies: given.and_then(|given| given.copies),
        next: next.clone(),
    };

    let counts = figures::counts(status, code);
    let summary = HealthSummary {
        code,
        data: data(assessment, status, &verdict, counts),
        clients: clients(assessment, status),
        is_disrupted: code == HealthCode::Unreadable
            || matches!(
                assessment.access,
                Access::NoUploads(_) | Access::Stopped(_) | Access::OldStateOnly
            ),
        failures: failures::describe(status, code, assessment.access == Access::Full),
        advice: assessment
            .advice
            .map(|advice| steps::advice(advice, report)),
        next,
        hardware: figures::hardware(status, counts),
        other_files: figures::other_files(status),
        repair: figures::repair(report),
        metadata: Some(figures::metadata(status)),
        backup: Some(figures::backup(status)),
        sites: sites::describe(&status.replication, &status.readers),
        moves: moves::describe(status, code),
        counts,
    };
    Description { verdict, summary }
}

/// Returns the summary of a server that cannot serve clients, or `None` if the server works.
pub fn describe_local(local: &LocalStatus) -> Option<HealthSummary> {
    let verdict = local.verdict.as_ref()?;
    let up = local.servers.iter().filter(|server| server.is_up).count();
    let wait = "wait a minute. If nothing has changed by then, read the log of this server";

    Some(HealthSummary {
        code: verdict.code,
        data: vec![
            verdict.headline.clone(),
            "the outage itself has deleted no objects, but treat them as at risk until it is over"
                .into(),
        ],
        clients: format!("can neither read nor write through server {}", local.server),
        is_disrupted: true,
        failures: vec![
            "the remaining disks may hold the last copies, so assume that any further failure can \
             lose data"
                .into(),
        ],
        advice: verdict.next.is_none().then(|| wait.into()),
        next: verdict.next.clone(),
        hardware: format!(
            "{up} of {} up",
            counted(local.servers.len() as u64, "server")
        ),
        counts: HealthCounts {
            servers_up: up as u64,
            ..HealthCounts::default()
        },
        ..HealthSummary::default()
    })
}

/// Says whether any data is lost or at risk.
fn data(
    assessment: &Assessment,
    status: &ClusterStatus,
    verdict: &DataHealth,
    counts: HealthCounts,
) -> Vec<String> {
    let report = &status.data;
    let hidden_loss = assessment.hidden_loss.map(|loss| match loss {
        HiddenLoss::RecentChanges => "recent changes are missing from the metadata",
        HiddenLoss::EncryptionKey => "some encrypted objects have lost their key",
    });
    let loss = hidden_loss.unwrap_or("no data is lost");
    let on_one_disk = || format!("{loss}, but all data is on one disk, without a second copy");
    let is_only_held = matches!(
        report.reason_codes[..],
        [Reason::OnHold] | [Reason::OnHold, Reason::OnlyAtSource]
    );
    let mut first = match assessment.code {
        HealthCode::Safe => match &assessment.weakness {
            Some(weakness) => format!("{loss}, but {}", failures::weakness(weakness)),
            None => format!("{loss}, and all copies and shards exist"),
        },
        HealthCode::Unprotected => on_one_disk(),
        HealthCode::Moving => format!("{loss}, but the store still depends on another one"),
        HealthCode::Reduced if counts.incomplete == 0 => loss.into(),
        HealthCode::Reduced if has_one_disk(status) && status.unreachable == 0 => on_one_disk(),
        HealthCode::Reduced => format!(
            "{loss}, but a copy or shard is missing for {}{} of {} of data",
            if status.unreachable > 0 { "up to " } else { "" },
            counts.incomplete,
            counted(report.chunks + report.stripes, "chunk")
        ),
        HealthCode::Unreadable => unreadable(status),
        // No check is running, and the next sentence explains the hold.
        HealthCode::Checking if is_only_held => {
            hidden_loss.unwrap_or("no data is known to be lost").into()
        }
        HealthCode::Checking if !report.reasons.is_empty() => format!(
            "{}, and kvfs has not finished its checks",
            hidden_loss.unwrap_or("no data is known to be lost")
        ),
        HealthCode::Checking | HealthCode::Unavailable => match &assessment.caveat {
            Some(caveat) => caveat.to_string(),
            // Only a leader of a later release knows the reason.
            None => verdict.headline.clone(),
        },
    };
    if assessment.code == HealthCode::Reduced && report.disks_may_fail == Some(0) {
        first += "; some data is at risk, because it may have no redundancy left";
    }
    if assessment.lacks_log_replica {
        first += "; the newest changes are only in the data directory";
    }

    // The first sentence already counts the chunks, so leave out the reasons that count them again.
    let further = report.reasons.iter().enumerate().filter(|(nth, _)| {
        !matches!(
            report.reason_codes.get(*nth),
            Some(
                Reason::Unreadable
                    | Reason::MayBeUnreadable
                    | Reason::Critical
                    | Reason::Reduced
                    | Reason::TooFewNodes
                    | Reason::Unreachable
            )
        )
    });
    let mut sentences = vec![first];
    sentences.extend(further.map(|(_, reason)| reason.clone()));
    sentences
}

fn unreadable(status: &ClusterStatus) -> String {
    let report = &status.data;
    if report.unreadable > 0 {
        let objects = report.unreadable_objects.filter(|count| *count > 0);
        let objects = objects.map_or("some data".into(), |count| counted(count, "object"));
        let sources = if report.healable_buckets.is_empty() {
            "an old disk or a backup has the data"
        } else {
            "an old disk or a backup has the data, or a resync from the other site brings it back"
        };
        format!("{objects} cannot be read, and will stay lost unless {sources}")
    } else if report.reason_codes.contains(&Reason::MayBeUnreadable) {
        "so many disks are down that some objects may be unreadable. They are lost only if those \
         disks never return"
            .into()
    } else {
        "some objects cannot be read".into()
    }
}

/// Says whether clients can read and write.
fn clients(assessment: &Assessment, status: &ClusterStatus) -> String {
    let forecast = status.failure_forecast.as_ref();
    let reads_all = assessment.code != HealthCode::Unreadable
        && forecast.is_none_or(|now| now.has_all_data)
        && !status.moves.iter().any(moves::fails_reads);
    let reads = if reads_all {
        "can read"
    } else {
        "can read only the unaffected objects"
    };
    match &assessment.access {
        Access::Full if reads_all => "can read and write".into(),
        Access::Full => format!("can write, but {reads}"),
        Access::NoUploads(why) if reads_all => {
            format!("can read, but cannot write: {}", outage(why))
        }
        Access::NoUploads(why) => format!("{reads}, and cannot write: {}", outage(why)),
        Access::Stopped(why) => format!("can neither read nor write: {}", outage(why)),
        Access::OldStateOnly => "can read only public objects, and cannot write: the servers run \
            on an outdated copy of the metadata, so listings and requests with an access key fail \
            with HTTP status 503. On a server, `kvfs ls` and `kvfs cp -r` still read that old \
            state"
            .into(),
        Access::Unsettled => {
            "may have to wait, because too few servers have been heard from".into()
        }
        Access::DependsOnGateway => {
            let mut disks = status.free_space();
            disks.retain(|disk| disk.writable_bytes > Some(0));
            let accepting = counted(disks.len() as u64, "disk");
            format!("{reads}, and can write if their write quorum needs at most {accepting}")
        }
    }
}

fn outage(outage: &Outage) -> String {
    match outage {
        Outage::DataNotRestored => "the data has not been copied back from the backup yet".into(),
        Outage::NoServerReady => Problem::NoServerReady.to_string(),
        Outage::Uploads(problem) => problem.to_string(),
        Outage::Reported(reason) => reason.clone(),
    }
}
