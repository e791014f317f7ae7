//! Finds the reasons why the data is not `safe`.

use admin_api::repair::DataReport;

use crate::facts::DataFacts;
use crate::problem::Problem;

/// Returns the problems of the stored data, the worst first.
pub(crate) fn all(report: &DataReport, facts: &DataFacts) -> Vec<Problem> {
    let critical = Problem::Critical {
        units: report.critical,
        by_one_disk: facts.depends_on_one_disk,
    };
    // Outdated metadata also causes a hold, and is a problem of its own.
    let hold = facts.hold.clone().filter(|_| !facts.is_outdated);
    let has_unreachable = facts.unreachable_files > 0;
    let lost = facts.lost_at_sources.count;
    let remote = facts.remote.minus(facts.lost_at_sources);

    let problems = [
        (report.unreadable > 0).then_some(Problem::Unreadable(report.unreadable)),
        facts.may_be_unreadable.then_some(Problem::MayBeUnreadable),
        (lost > 0).then_some(Problem::LostAtSource(lost)),
        (report.critical > 0).then_some(critical),
        (report.reduced > 0).then_some(Problem::Reduced(report.reduced)),
        (report.waiting > 0).then_some(Problem::TooFewDisks(report.waiting)),
        has_unreachable.then_some(Problem::Unreachable(facts.unreachable_files)),
        (has_unreachable && facts.is_half_unreachable).then_some(Problem::HalfUnreachable),
        facts.is_outdated.then_some(Problem::Outdated),
        (!facts.is_planned).then_some(Problem::Unplanned),
        (!facts.unchecked.is_empty()).then(|| Problem::InventoryUnchecked(facts.unchecked.clone())),
        (!facts.failed_checks.is_empty())
            .then(|| Problem::InventoryCheckFailed(facts.failed_checks.clone())),
        hold.map(|hold| Problem::OnHold {
            hold,
            needs_data_restore: facts.needs_data_restore,
        }),
        (!facts.foreign.is_empty()).then(|| Problem::OtherCluster(facts.foreign.clone())),
        (remote.count > 0).then_some(Problem::OnlyAtSource(remote)),
    ];
    problems.into_iter().flatten().collect()
}
