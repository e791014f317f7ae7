//! The sentences of the health summary about replication rules, which copy buckets to other stores
//! (*sites*).

use admin_api::buckets::history::CursorInfo;
use admin_api::status::replication::{ReplicationReport, SiteReport};
use bootstrap::durations::span;
use domain::feed::Reader;
use domain::plural::{counted, counted_as};

use super::figures::some_of;

/// Maximum number of sites that get a sentence.
const SHOWN_SITES: usize = 10;

/// Returns a sentence for each other site, and one about the buckets without a rule. A store
/// without any rule gets no sentence.
pub(super) fn describe(report: &ReplicationReport, readers: &[CursorInfo]) -> Vec<String> {
    let shown = report.sites.iter().take(SHOWN_SITES);
    let mut sentences = Vec::from_iter(shown.map(|site| of_site(site, readers)));
    if report.sites.len() > SHOWN_SITES {
        let further = counted(report.sites.len() - SHOWN_SITES, "further site");
        sentences.push(format!("`kvfs status --output json` lists {further}"));
    }
    if !report.sites.is_empty() && report.buckets_without_rule > 0 {
        let without = report.buckets_without_rule;
        let verb = if without == 1 { "has" } else { "have" };
        let all = counted(report.buckets, "bucket");
        sentences.push(format!("{without} of {all} {verb} no replication rule"));
    }
    sentences
}

fn of_site(site: &SiteReport, readers: &[CursorInfo]) -> String {
    let states = [
        (site.failing, "failing"),
        (site.paused, "paused"),
        (site.behind, "behind"),
        (site.up_to_date, "up to date"),
    ];
    let mut parts = Vec::new();
    for (count, state) in states.into_iter().filter(|(count, _)| *count > 0) {
        let subject = if parts.is_empty() {
            counted_as(count, "bucket is", "buckets are")
        } else {
            counted_as(count, "is", "are")
        };
        parts.push(format!("{subject} {state}"));
    }

    let targets = some_of(&site.targets, "and");
    let mut text = format!("{targets}: {}", some_of(&parts, "and"));
    if site.lag_seconds > 0 {
        text += &format!("; the lag is up to {}", span(site.lag_seconds));
    }
    if site.partial > 0 {
        let partial = counted_as(site.partial, "bucket is", "buckets are");
        text += &format!("; {partial} replicated only in part");
    }
    // Name a cause at once, because the warning about a failing rule takes minutes to appear.
    let interrupted = readers.iter().find_map(|rule| {
        let is_of_site =
            rule.kind == Reader::Replication.name() && site.targets.contains(&rule.name);
        let problem = rule.problem.as_ref().filter(|_| is_of_site)?;
        Some(format!("; for {}: {problem}", rule.bucket))
    });
    text.extend(interrupted.filter(|_| site.failing > 0));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_site_gets_a_sentence_with_its_worst_state_first() {
        let good = SiteReport {
            targets: vec!["site-c".into()],
            up_to_date: 3,
            ..SiteReport::default()
        };
        let bad = SiteReport {
            targets: vec!["invoices-b".into(), "photos-b".into()],
            up_to_date: 2,
            behind: 1,
            failing: 1,
            partial: 1,
            lag_seconds: 43,
            ..SiteReport::default()
        };
        let mut report = ReplicationReport {
            sites: vec![bad, good],
            buckets: 6,
            buckets_without_rule: 2,
        };
        assert_eq!(
            describe(&report, &[]),
            [
                "invoices-b and photos-b: 1 bucket is failing, 1 is behind and 2 are up to date; \
                 the lag is up to 43 s; 1 bucket is replicated only in part",
                "site-c: 3 buckets are up to date",
                "2 of 6 buckets have no replication rule",
            ]
        );

        report.sites.clear();
        assert!(describe(&report, &[]).is_empty());
    }
}
