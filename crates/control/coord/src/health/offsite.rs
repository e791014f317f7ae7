//! Collects the ages of the backups at other sites, and the state of a restore from one.

use admin_api::status::OffsiteInfo;
use api::MetaError;
use health::facts::{OffsiteFacts, RestoreFacts};
use meta::Tables;

/// Returns the state of each backup.
pub(crate) fn backups(tables: &dyn Tables, now_ms: u64) -> Result<Vec<OffsiteFacts>, MetaError> {
    // Use the absolute difference, so that a future time does not look fresh after the clock was
    // set back.
    let age = |then_ms: u64| now_ms.abs_diff(then_ms) / 1000;
    let targets = meta::offsite::targets(tables)?;
    let backups = meta::offsite::row(tables)?.backups.into_iter();
    let backups = backups.map(|(name, site)| OffsiteFacts {
        age_seconds: age(site.added_ms),
        interval_seconds: targets
            .get(&name)
            .and_then(|target| target.interval_seconds),
        is_continuous: site.report.is_continuous,
        info: OffsiteInfo {
            name,
            point_age_seconds: site.last_complete_run.map(|pin| age(pin.begun_ms)),
            check_age_seconds: site.report.checked_ms.map(age),
            problem: site.report.problem,
        },
    });
    Ok(backups.collect())
}

pub(super) fn restore(tables: &dyn Tables) -> Result<RestoreFacts, MetaError> {
    let row = meta::offsite::row(tables)?;
    let rollback = meta::sites::pending_rollback(tables)?;
    let had_sites = rollback.as_ref().is_some_and(|rollback| rollback.has_sites);
    Ok(RestoreFacts {
        needs_data_restore: row.needs_data_restore,
        is_paused: row.is_paused,
        record: recovery::generation::restore_record::read(tables)?,
        suspends_replicas: rollback.is_some(),
        had_sites,
        has_sites: had_sites || (rollback.is_some() && meta::sites::has_other_sites(tables)?),
    })
}
