//! The replication rules of `kvfs apply`.

use anyhow::Result;
use s3_wire::settings::replication::Rule;

use super::settings::Step;
use super::targets::Targets;
use crate::bucket::replicate::WantedRule;
use crate::bucket_settings::{Change, Settings};
use crate::output::terminal::OneLine;

/// Returns the rules that a bucket with the rules `old` will have.
pub(super) fn rules_after(wanted: &[WantedRule], old: &[Rule]) -> Vec<Rule> {
    let mut rules = WantedRule::all_applied_to(wanted, old);
    // Keep the rules that the bucket has inherited from the rule for all buckets. Dropping such a
    // rule would permanently exclude the bucket from that replication.
    let is_named = |target: &str| rules.iter().any(|rule| rule.target == target);
    let is_inherited = |target: &str| {
        let mut of_target = old.iter().filter(|rule| rule.target == target);
        of_target.any(Rule::is_from_site_rule) && !is_named(target)
    };
    let inherited = old.iter().filter(|rule| is_inherited(&rule.target));
    let inherited: Vec<_> = inherited.cloned().collect();
    rules.extend(inherited);
    rules
}

/// Returns the step that gives a bucket the wanted rules, with a line for each rule that changes.
/// A dry run also prints the warnings that the server would give, or fails with its refusal.
pub(super) async fn plan(
    settings: &Settings<'_>,
    bucket: &str,
    wanted: &[WantedRule],
    targets: &Targets,
    is_dry_run: bool,
) -> Result<Option<Step>> {
    let old = settings.replication().await?;
    let new = rules_after(wanted, &old);
    let is_kept = |rule: &&Rule| new.iter().any(|other| has_same_keys(rule, other));
    let added = new.iter().filter(|rule| !old.contains(rule));
    let removed = old.iter().filter(|rule| !is_kept(rule));

    let start = format!("set the replication rules of the bucket {bucket} to");
    let mut lines = Vec::new();
    for rule in removed {
        let route = route(bucket, rule, targets);
        lines.push(format!("{start} stop copying {route}"));
    }
    let mut loss = None;
    for rule in added {
        let route = route(bucket, rule, targets);
        let tags = if rule.skips_tags { ", and no tags" } else { "" };
        lines.push(format!(
            "{start} copy {route}, {}{tags}",
            describe_deletes(rule)
        ));
        if rule.deletes_versions {
            loss = Some(format!(
                "let deletes in {bucket} destroy data at the target"
            ));
        }
    }
    for rule in new.iter().filter(|_| wanted.is_empty()) {
        eprintln!(
            "warning: the bucket {bucket} is still replicated to {}, which gets all buckets. To \
             leave it out, name it in `except` of that target's `all_buckets`",
            rule.target
        );
    }
    if is_dry_run && !lines.is_empty() {
        // Let the server check only the rules whose targets are unchanged. In a dry run, it has not
        // received the new or changed targets of the file.
        let mut checkable_rules = new.clone();
        checkable_rules.retain(|rule| !targets.changes(&rule.target));
        for warning in settings.check_replication(&checkable_rules).await? {
            eprintln!("warning: {}", OneLine(&warning.message));
        }
    }
    Ok((!lines.is_empty()).then_some(Step {
        lines,
        loss,
        change: Change::Replication(new),
    }))
}

fn has_same_keys(one: &Rule, other: &Rule) -> bool {
    one.target == other.target && one.prefix == other.prefix
}

/// Describes the keys of a rule and their destination, as in `photos/2026/* to site-b (URL)`.
fn route(bucket: &str, rule: &Rule, targets: &Targets) -> String {
    let url = targets.get(&rule.target).map(|target| &target.url);
    let url_suffix = url.map(|url| format!(" ({url})")).unwrap_or_default();
    format!("{bucket}/{}* to {}{url_suffix}", rule.prefix, rule.target)
}

fn describe_deletes(rule: &Rule) -> &'static str {
    match (rule.skips_markers, rule.deletes_versions) {
        (false, false) => "with delete markers, but without deletes of versions",
        (false, true) => "with delete markers and with deletes of versions",
        (true, false) => "without delete markers and without deletes of versions",
        (true, true) => "without delete markers, but with deletes of versions",
    }
}
