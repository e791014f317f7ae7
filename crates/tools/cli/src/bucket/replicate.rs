//! `kvfs bucket replicate`: the rules that copy a bucket to other sites, and their progress.

mod all;

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bootstrap::durations;
use clap::Args;
use client::S3;
use client::s3::S3Path;
use http::{HeaderMap, Method};
use s3_wire::settings::replication::{Report, Rule, RuleReport, arn_of};
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use self::all::{AllRules, SiteChange};
use crate::bucket_settings::{Change, Settings};
use crate::errors::NotFound;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// The interval between two polls of the progress.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The time for which the command waits for the first response of a new target, so that it can
/// show a wrong address or key at once.
pub(super) const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(3);

/// Show how a bucket is replicated to other sites. With options, change it.
#[derive(Args)]
#[command(group = clap::ArgGroup::new("scope"), after_help = "\
Add the target first, with `kvfs target add`. The bucket needs versioning. A new rule also copies \
the existing objects. For both directions, set up a rule at each site.
Examples:
  kvfs bucket replicate --all --to site-b
  kvfs bucket replicate --wait 1h
  kvfs bucket replicate photos --to site-b
  kvfs bucket replicate photos --to site-b --prefix mail/ --prefix scans/
  kvfs bucket replicate photos --wait 10m
  kvfs bucket replicate photos --to site-b --off")]
pub struct Replicate {
    /// Name of the bucket. Without it, the command shows the rules of all buckets.
    #[arg(group = "scope")]
    bucket: Option<String>,
    /// Replicate all buckets with versioning, including later ones, to a target that is a whole
    /// site.
    #[arg(long, group = "scope", requires = "to", conflicts_with = "prefix")]
    all: bool,
    /// With --all, leave this bucket out. Can be repeated.
    #[arg(long, value_name = "BUCKET", requires = "all", conflicts_with_all = ["bucket", "off"])]
    except: Vec<String>,
    /// Replicate the bucket to this target. An existing rule keeps its options, except that
    /// --delete-versions must be given again. `TARGET/BUCKET` confirms a destination to
    /// which another bucket is already replicated.
    #[arg(long, value_name = "TARGET")]
    to: Option<String>,
    /// Replicate only the keys that begin with this text. Repeat it for several folders. The
    /// prefixes replace those that the target had before.
    #[arg(long, requires_all = ["to", "scope"])]
    prefix: Vec<String>,
    /// Also pass on what can destroy data at the target: deletes of versions, the removal of legal
    /// holds, and all deletes if the target has no versioning.
    #[arg(long, requires_all = ["to", "scope"])]
    delete_versions: bool,
    /// Leave out the tags of objects, for a target that refuses tags. A kvfs bucket with versioning
    /// always gets them. --no-tags=false sends them again.
    #[arg(long, requires_all = ["to", "scope"], conflicts_with_all = ["resync", "off", "all"])]
    #[arg(value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    no_tags: Option<bool>,
    /// Compare all objects with the target again, including those that came from other sites. An
    /// existing rule does not change.
    #[arg(long, conflicts_with_all = ["prefix", "delete_versions"])]
    resync: bool,
    /// Remove the rule. The target keeps the objects that it has.
    #[arg(long, requires_all = ["to", "scope"])]
    #[arg(conflicts_with_all = ["prefix", "delete_versions", "resync", "wait"])]
    off: bool,
    /// Wait for up to this long until the targets confirm that they have all earlier changes, or
    /// else fail. This never enables a rule, and without further options it changes none.
    #[arg(long, value_name = "DURATION", value_parser = durations::parse)]
    wait: Option<Duration>,
}

/// A rule as the command line or the file of `kvfs apply` describes it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WantedRule {
    to: String,
    #[serde(default)]
    prefix: String,
    #[serde(default)]
    delete_versions: bool,
    #[serde(default)]
    no_tags: bool,
}

impl WantedRule {
    /// Returns the wanted rules. Options that are not given are taken from the old rules for the
    /// same target, and each old rule passes its id on to at most one new rule.
    pub fn all_applied_to(wanted: &[Self], old: &[Rule]) -> Vec<Rule> {
        let mut unused: Vec<&Rule> = old.iter().collect();
        let mut rules = Vec::new();
        for new in wanted {
            let has_target = |rule: &Rule| rule.target == target_of(&new.to);
            let is_obsolete = |rule: &Rule| !wanted.iter().any(|other| other.describes(rule));
            let same = unused.iter().position(|rule| new.describes(rule));
            let replaced = unused
                .iter()
                .position(|rule| has_target(rule) && is_obsolete(rule));
            let base = match same.or(replaced) {
                Some(at) => unused.remove(at).clone(),
                None => {
                    let sibling = old.iter().find(|rule| has_target(rule));
                    sibling
                        .map(Rule::without_id_and_priority)
                        .unwrap_or_default()
                }
            };
            rules.push(new.applied_to(base));
        }
        rules
    }

    fn describes(&self, rule: &Rule) -> bool {
        rule.target == target_of(&self.to) && rule.prefix == self.prefix
    }

    fn applied_to(&self, old: Rule) -> Rule {
        let rule = Rule {
            target: target_of(&self.to).into(),
            prefix: self.prefix.clone(),
            deletes_versions: self.delete_versions,
            skips_tags: self.no_tags,
            is_disabled: false,
            // The existing objects of a new prefix are always copied.
            skips_existing: old.skips_existing && self.describes(&old),
            ..old
        };
        match self.to.split_once('/') {
            Some((_, destination)) => rule.with_destination_bucket(destination),
            None => rule,
        }
    }
}

/// Returns the name of the target in `TARGET` or `TARGET/BUCKET`.
pub(crate) fn target_of(to: &str) -> &str {
    to.split_once('/').map_or(to, |(target, _)| target)
}

impl Replicate {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let Some(bucket) = &self.bucket else {
            return self.of_all_buckets().run(session).await;
        };
        let s3 = session.s3()?;
        if let Some(to) = &self.to {
            self.change(&s3, bucket, to).await?;
        } else if self.resync {
            let rules = Settings::of(&s3, bucket).replication().await?;
            let targets: BTreeSet<&str> = rules.iter().map(|rule| rule.target.as_str()).collect();
            let why = format!("the bucket {bucket} has no replication rule to resync");
            ensure!(!targets.is_empty(), NotFound(why));
            for target in targets {
                begin_resync(&s3, bucket, target).await?;
            }
        }

        let begun = Instant::now();
        let progress = Progress::of_text().delayed().unless_json(session.output);
        // Wait only for the changes that exist at the first poll. A busy bucket always has later
        // changes pending, so the wait would never end.
        let mut last_awaited_change = None;
        let mut is_comparing = false;
        let mut target_to_contact = None;
        let (rules, is_done) = loop {
            let document = Settings::of(&s3, bucket)
                .replication_status(target_to_contact)
                .await?;
            let report: Report = serde_json::from_slice(&document)
                .context("the response is not a report on replication; is this a kvfs store?")?;
            // While a rule compares all objects with its target, it can write new versions into
            // this bucket, for example to send a rollback to the other site. Wait for those too, by
            // reading the newest change again after the comparison.
            let was_comparing = is_comparing;
            is_comparing = report.rules.iter().any(|rule| rule.is_comparing);
            last_awaited_change = last_awaited_change.filter(|_| !was_comparing).or(report
                .rules
                .first()
                .map(|rule| rule.position + rule.waiting));
            let pending_rule = report
                .rules
                .iter()
                .find(|rule| self.waits_for(rule, last_awaited_change.unwrap_or(0)));
            // An idle rule may not have contacted its target for a minute, so ask the target to
            // confirm the progress.
            if self.wait.is_some() && pending_rule.is_none() && target_to_contact.is_none() {
                target_to_contact = Some(self.to.as_deref().map_or("", target_of));
                continue;
            }
            target_to_contact = None;
            match pending_rule.map(state) {
                Some(state) if begun.elapsed() < self.wait.unwrap_or(FIRST_CONTACT_TIMEOUT) => {
                    progress.show(state)
                }
                pending_rule => break (report.rules, pending_rule.is_none()),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        progress.end();

        session.show(&json!({ "bucket": bucket, "rules": rules }), |out, _| {
            if rules.is_empty() {
                writeln!(out, "{bucket}: is not replicated")?;
            }
            rules.iter().try_for_each(|rule| show(out, bucket, rule))
        })?;
        if self.wait.is_some() {
            ensure!(
                !rules.is_empty(),
                NotFound(format!(
                    "the bucket {bucket} has no replication rule to wait for"
                ))
            );
            ensure!(
                is_done,
                "the replication of {bucket} has not caught up within the time of --wait"
            );
        }
        Ok(())
    }

    fn of_all_buckets(&self) -> AllRules {
        let change = if self.off {
            SiteChange::Remove
        } else {
            SiteChange::Set {
                deletes_versions: self.delete_versions,
                except: self.except.clone(),
            }
        };
        AllRules {
            target: self.to.clone(),
            change: self.all.then_some(change),
            resync: self.resync,
            wait: self.wait,
        }
    }

    fn waits_for(&self, rule: &RuleReport, last_awaited_change: u64) -> bool {
        let is_named = self.to.as_deref().map(target_of) == Some(rule.target.as_str());
        match self.wait {
            Some(_) => (is_named || self.to.is_none()) && !has_caught_up(rule, last_awaited_change),
            None => is_named && rule.has_versions.is_none() && rule.problem.is_none(),
        }
    }

    /// Returns whether the command names a target only to wait for it, so that an existing rule
    /// stays as it is.
    fn only_waits(&self) -> bool {
        let names_destination = self.to.as_ref().is_some_and(|to| to.contains('/'));
        let has_options = self.delete_versions || self.no_tags.is_some() || !self.prefix.is_empty();
        self.wait.is_some() && !names_destination && !has_options
    }

    /// Changes the rules for a target, and prints the warnings of the server.
    async fn change(&self, s3: &S3, bucket: &str, to: &str) -> Result<()> {
        let target = target_of(to);
        let settings = Settings::of(s3, bucket);
        let mut rules = settings.replication().await?;
        let at = rules.iter().position(|rule| rule.target == target);
        if self.off && at.is_none() {
            let why = format!("the bucket {bucket} has no rule for the target {target:?}");
            return Err(NotFound(why).into());
        }
        if self.resync && at.is_some() {
            return begin_resync(s3, bucket, target).await;
        }
        if self.only_waits() && at.is_some() {
            return Ok(());
        }
        let mut notes = Vec::new();
        if self.off {
            rules.retain(|rule| rule.target != target);
        } else {
            let old: Vec<Rule> = rules.extract_if(.., |rule| rule.target == target).collect();
            let new = self.new_rules(to, &old);
            notes = side_effects(bucket, target, &old, &new);
            let at = at.unwrap_or(rules.len());
            rules.splice(at..at, new);
        }
        let warnings = settings.set_quietly(Change::Replication(rules)).await?;
        // The progress report that the command prints next shows the persistent warnings, so do not
        // print them twice.
        let report = settings.get("replication-status").await.ok().flatten();
        let report: Report =
            serde_json::from_slice(&report.unwrap_or_default()).unwrap_or_default();
        let persistent_warnings =
            Vec::from_iter(report.rules.iter().flat_map(|rule| &rule.warnings));
        for warning in warnings {
            if persistent_warnings
                .iter()
                .all(|shown| shown.message != warning)
            {
                eprintln!("warning: {}", OneLine(&warning));
            }
        }
        for note in notes {
            eprintln!("note: {}", OneLine(&note));
        }

        if self.resync {
            begin_resync(s3, bucket, target).await?;
        }
        Ok(())
    }

    /// Returns the rules that replace the `old` rules for the target.
    fn new_rules(&self, to: &str, old: &[Rule]) -> Vec<Rule> {
        // Without `--prefix`, keep the old prefixes. Otherwise a user who forgets the flag would
        // send the whole bucket to the other site.
        let keeps_prefixes = self.prefix.is_empty() && !old.is_empty();
        let prefixes = if keeps_prefixes {
            old.iter().map(|rule| rule.prefix.clone()).collect()
        } else if self.prefix.is_empty() {
            vec![String::new()]
        } else {
            self.prefix.clone()
        };
        let has_no_tags = old.iter().any(|rule| rule.skips_tags);
        let wanted = |prefix| WantedRule {
            to: to.into(),
            prefix,
            delete_versions: self.delete_versions,
            no_tags: self.no_tags.unwrap_or(has_no_tags),
        };
        let wanted: Vec<WantedRule> = prefixes.into_iter().map(wanted).collect();
        let mut new = WantedRule::all_applied_to(&wanted, old);

        // For the same reason, a prefix whose rule is disabled stays disabled, unless all rules for
        // the target were disabled.
        if keeps_prefixes && old.iter().any(|rule| !rule.is_disabled) {
            for (new, old) in new.iter_mut().zip(old) {
                new.is_disabled = old.is_disabled;
            }
        }
        // Waiting must not restart a replication that its owner has stopped.
        if self.wait.is_some() && !old.is_empty() && old.iter().all(|rule| rule.is_disabled) {
            new.iter_mut().for_each(|rule| rule.is_disabled = true);
        }
        new
    }
}

/// Lets the rule of a bucket compare all objects with its target.
pub(super) async fn begin_resync(s3: &S3, bucket: &str, target: &str) -> Result<()> {
    let arn = arn_of(target);
    let path = S3Path {
        bucket,
        key: b"",
        query: &[("replication-reset", ""), ("arn", arn.as_str())],
    };
    s3.send_request(Method::PUT, path, HeaderMap::new(), "")
        .await?;
    Ok(())
}

/// Describes the changes of the rules for a target that the command line has not named.
fn side_effects(bucket: &str, target: &str, old: &[Rule], new: &[Rule]) -> Vec<String> {
    let (Some(old), Some(new)) = (Rule::merged(old, target), Rule::merged(new, target)) else {
        return Vec::new();
    };
    let mut notes = Vec::new();
    for prefix in old.prefixes() {
        if !new.covers(prefix.as_bytes()) {
            let keeps_part = new.prefixes().iter().any(|kept| kept.starts_with(prefix));
            let keys = if keeps_part { "the rest of " } else { "" };
            notes.push(format!(
                "{keys}{bucket}/{prefix}* is no longer replicated to {target}; to replicate \
                 several folders, repeat --prefix"
            ));
        }
    }
    if old.deletes_versions && !new.deletes_versions {
        notes.push(format!(
            "deletes of versions are no longer sent to {target}, because --delete-versions was \
             not given"
        ));
    }
    if old.is_disabled && !new.is_disabled {
        notes.push(format!(
            "the rule for {target} was disabled, and is now enabled"
        ));
    }
    notes
}

pub(super) fn has_caught_up(rule: &RuleReport, change: u64) -> bool {
    !rule.is_comparing && rule.position >= change && rule.failed == 0 && rule.problem.is_none()
}

/// Describes the progress of a rule in one line.
pub(super) fn state(rule: &RuleReport) -> String {
    let mut parts = Vec::new();
    if rule.problem.is_some() {
        parts.push("interrupted".to_string());
    }
    match &rule.compared_up_to {
        Some(key) => parts.push(format!(
            "existing objects are copied up to {}",
            OneLine(key)
        )),
        None if rule.is_comparing => parts.push("existing objects are not copied yet".into()),
        None => {}
    }
    let lag = durations::show(Duration::from_secs(rule.lag_seconds));
    match rule.waiting {
        0 => {}
        1 => parts.push(format!("1 change has waited for {lag}")),
        count => parts.push(format!("{count} changes wait, the oldest for {lag}")),
    }
    match rule.failed {
        0 => {}
        1 => parts.push("1 object has failed".into()),
        count => parts.push(format!("{count} objects have failed")),
    }
    if parts.is_empty() {
        return "up to date".into();
    }
    parts.join("; ")
}

/// Describes what a rule sends to its target.
fn describe_what_is_sent(rule: &RuleReport) -> &'static str {
    let Some(has_versions) = rule.has_versions else {
        return "nothing until the target responds";
    };
    match (has_versions, rule.skips_markers, rule.deletes_versions) {
        (true, false, false) => "all versions, but no deletes of versions; delete markers are sent",
        (true, false, true) => "all versions, and deletes of versions; delete markers are sent",
        (true, true, false) => {
            "all versions, but no deletes of versions; delete markers are not sent"
        }
        (true, true, true) => "all versions, and deletes of versions; delete markers are not sent",
        (false, false, false) => "current objects, and deletes only if the target has versioning",
        (false, false, true) => "current objects, and all deletes",
        (false, true, _) => "current objects, but no deletes, because delete markers are not sent",
    }
}

/// Returns the keys of a rule as patterns, such as `photos/mail/*, photos/scans/*`.
pub(super) fn patterns(bucket: &str, rule: &RuleReport) -> String {
    let pattern = |prefix: &String| format!("{bucket}/{}*", OneLine(prefix));
    if rule.prefixes.is_empty() {
        return pattern(&rule.prefix);
    }
    let patterns: Vec<String> = rule.prefixes.iter().map(pattern).collect();
    patterns.join(", ")
}

fn show(out: &mut dyn Write, bucket: &str, rule: &RuleReport) -> io::Result<()> {
    let destination = rule.destination.as_ref();
    let destination = destination.map(|name| format!(", bucket {}", OneLine(name)));
    writeln!(
        out,
        "rule      {} to {}{}",
        patterns(bucket, rule),
        OneLine(&rule.target),
        destination.unwrap_or_default()
    )?;
    writeln!(out, "sends     {}", describe_what_is_sent(rule))?;
    writeln!(out, "state     {}", state(rule))?;
    if let Some(problem) = &rule.problem {
        writeln!(out, "problem   {}", OneLine(problem))?;
    }
    for warning in &rule.warnings {
        writeln!(out, "warning   {}", OneLine(&warning.message))?;
    }
    for failure in &rule.failures {
        writeln!(
            out,
            "failed    {}: {}",
            OneLine(&failure.key),
            OneLine(&failure.reason)
        )?;
    }
    super::differences::show(out, &rule.differences)
}
