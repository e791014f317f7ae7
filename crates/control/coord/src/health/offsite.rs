//! The ages of the backups at other sites, and the steps that follow a restore from one.

use admin_api::status::OffsiteInfo;
use admin_api::status::warning::{Step, Warning, WarningCode as Code};
use api::MetaError;
use domain::feed::sites::RollbackRow;
use meta::Tables;
use meta::offsite::BackupRegistration;

const RESUME: &str = "kvfs cluster resume";

const HOUR: u64 = 3600;

/// The age at which the restore point of a continuously running backup is overdue. Such a backup
/// writes a restore point each hour.
const CONTINUOUS_OVERDUE: u64 = 3 * HOUR;

/// The age at which the restore point of a daily backup is overdue.
const DAILY_OVERDUE: u64 = 30 * HOUR;

/// The age at which the daily check is overdue.
const CHECK_OVERDUE: u64 = 72 * HOUR;

/// Returns the state of each backup, and the warnings.
pub(crate) fn report(
    tables: &dyn Tables,
    now_ms: u64,
) -> Result<(Vec<OffsiteInfo>, Vec<Warning>), MetaError> {
    let row = meta::offsite::row(tables)?;
    let rollback = meta::sites::pending_rollback(tables)?;
    let record = recovery::restore_record::read(tables)?;
    let has_choice = match &rollback {
        Some(rollback) => rollback.has_sites || meta::sites::has_other_sites(tables)?,
        None => false,
    };
    let mut warnings = Vec::new();
    if row.needs_data_restore {
        let text = "the store was restored from another site, and lacks its chunks, which are the \
            contents of the objects";
        // A restore into a stopped coordinator or server has left no record.
        let command = match &record {
            Some(record) => record.command(),
            None => "kvfs backup fill TARGET".into(),
        };
        let step = Step::by_hand(format!(
            "start all servers, and run `{command}` on one of them to copy the data back"
        ));
        warnings.push(Warning::new(Code::DataRestoreNeeded, "", text).then(step));
    } else if let Some(rollback) = rollback.as_ref().filter(|_| has_choice) {
        warnings.push(rollback_warning(rollback));
    } else if row.is_paused {
        let mut text =
            String::from("notifications and lifecycle rules are paused since the restore");
        // Another site may have begun to replicate to this store only after the restore point.
        if rollback.is_some() {
            text += ", and so is any replication to this store";
        }
        let check = "leave them paused if you are only testing the restore. Otherwise check that \
            the rules will not delete objects that you need, and";
        // Without a record, only the hold shows that the disks may have later data.
        let is_rollback = match record {
            Some(record) => record.is_rollback,
            None => meta::query::cluster(tables)?.is_some_and(|row| row.hold_deletes.is_some()),
        };
        let step = if is_rollback {
            let loss = "delete all data from after the restore point permanently with";
            Step::give_up(format!("{check} {loss}"), RESUME)
        } else {
            Step::run(format!("{check} run"), RESUME)
        };
        warnings.push(Warning::new(Code::RulesPaused, "", text).then(step));
    }

    // Use the absolute difference, so that a future time does not look fresh after the clock was
    // set back.
    let age = |then_ms: u64| now_ms.abs_diff(then_ms) / 1000;
    let mut all = Vec::new();
    let targets = meta::offsite::targets(tables)?;
    for (name, site) in row.backups {
        let interval = targets
            .get(&name)
            .and_then(|target| target.interval_seconds);
        let info = OffsiteInfo {
            name,
            point_age_seconds: site.last_complete_run.map(|pin| age(pin.begun_ms)),
            check_age_seconds: site.report.checked_ms.map(age),
            problem: site.report.problem.clone(),
        };
        if let Some(problem) = problem(&info, &site, age(site.added_ms), interval) {
            let text = format!("the backup {} {problem}", info.name);
            let step = Step::by_hand(
                "the loss of this site could lose recent changes, so read the output of `kvfs \
                 backup run` at the other site",
            );
            warnings.push(Warning::new(Code::OffsiteBehind, &info.name, text).then(step));
        }
        all.push(info);
    }
    Ok((all, warnings))
}

/// Returns the warning for a restored store that has other sites. Its operator has yet to
/// choose between catching up with the other sites and keeping the rollback.
fn rollback_warning(rollback: &RollbackRow) -> Warning {
    let choice = format!(
        "if you are only testing the restore, leave the store paused. To return the other sites \
         to the restore point too, run `{RESUME} --keep-rollback`. To take their later changes and \
         deletes instead, run `{RESUME} --catch-up`. After either, this store gives up its own \
         data from after the restore point"
    );
    let event = if rollback.has_sites {
        "the store was rolled back"
    } else {
        "the store was restored"
    };
    let text = format!(
        "{event}, so it accepts no changes from other sites, and its notifications, replication \
         and lifecycle rules are paused"
    );
    Warning::new(Code::RulesPaused, "", text).then(Step::by_hand(choice))
}

fn problem(
    info: &OffsiteInfo,
    site: &BackupRegistration,
    site_age: u64,
    interval: Option<u64>,
) -> Option<String> {
    let limit = match interval {
        // Allow a run to be late by a quarter of its interval, the same share that `DAILY_OVERDUE`
        // allows.
        Some(seconds) => seconds.saturating_add(seconds / 4).max(CONTINUOUS_OVERDUE),
        None if site.report.is_continuous => CONTINUOUS_OVERDUE,
        None => DAILY_OVERDUE,
    };
    // Allow one more day for checks than for restore points, because a check happens only during a
    // run, and at most once a day.
    let check_limit = limit.saturating_add(24 * HOUR).max(CHECK_OVERDUE);
    let point_age = info.point_age_seconds.unwrap_or(site_age);
    let check_age = info.check_age_seconds.unwrap_or(site_age);
    Some(match &info.problem {
        Some(problem) => format!("reports a problem ({problem})"),
        None if point_age > limit => {
            format!(
                "has had no complete restore point for {} h",
                point_age / HOUR
            )
        }
        None if check_age > check_limit => {
            format!("has passed no check for {} h", check_age / HOUR)
        }
        None => return None,
    })
}
