//! `kvfs bucket replicate`: the rules that copy a bucket to other sites, and their progress.

use std::io::{self, Write};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bootstrap::durations;
use clap::Args;
use client::S3;
use client::s3::S3Path;
use http::{HeaderMap, Method};
use s3::wire::replication::{Report, Rule, RuleReport, arn_of};
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use crate::bucket_settings::{Change, Settings};
use crate::errors::NotFound;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// The interval between two looks at the progress.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The time for which the command waits for the first response of a new target, so that it can
/// show a wrong address or key at once.
const FIRST_CONTACT: Duration = Duration::from_secs(3);

/// Show how a bucket is replicated to other sites. With options, change it.
#[derive(Args)]
#[command(after_help = "\
Add the target first, with `kvfs target add`. The bucket needs versioning. A new rule also copies \
the existing objects. For both directions, set up a rule at each site.
Examples:
  kvfs bucket replicate photos --to site-b
  kvfs bucket replicate photos --wait 10m
  kvfs bucket replicate photos --to site-b --off")]
pub struct Replicate {
    /// Name of the bucket.
    bucket: String,
    /// Replicate the bucket to this target. An existing rule for it keeps only its prefix.
    #[arg(long, value_name = "TARGET")]
    to: Option<String>,
    /// Replicate only the keys that begin with this text.
    #[arg(long, requires = "to")]
    prefix: Option<String>,
    /// Also pass on what can destroy data at the target: deletes of versions, the removal of legal
    /// holds, and all deletes if the target has no versioning.
    #[arg(long, requires = "to")]
    delete_versions: bool,
    /// Compare all objects with the target again, including those that came from other sites. An
    /// existing rule keeps its options.
    #[arg(long, requires = "to", conflicts_with_all = ["prefix", "delete_versions"])]
    resync: bool,
    /// Remove the rule. The target keeps the objects that it has.
    #[arg(long, requires = "to")]
    #[arg(conflicts_with_all = ["prefix", "delete_versions", "resync", "wait"])]
    off: bool,
    /// Wait for up to this long until the targets have all earlier changes, or else fail.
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
}

impl WantedRule {
    /// Returns the rule. It keeps the id of the rule for the same target in `old`.
    pub fn applied_to(&self, old: &[Rule]) -> Rule {
        let old = old.iter().find(|rule| rule.target == self.to);
        Rule {
            target: self.to.clone(),
            prefix: self.prefix.clone(),
            deletes_versions: self.delete_versions,
            is_disabled: false,
            skips_markers: false,
            ..old.cloned().unwrap_or_default()
        }
    }
}

impl Replicate {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let s3 = session.s3()?;
        let bucket = &self.bucket;
        if let Some(target) = &self.to {
            self.change(&s3, target).await?;
        }

        let begun = Instant::now();
        let progress = Progress::of_text().delayed().unless_json(session.output);
        // The newest change at the first look. A busy bucket always has later ones that wait.
        let mut newest = None;
        let (rules, is_done) = loop {
            let document = Settings::of(&s3, bucket).get("replication-status").await?;
            let report: Report = serde_json::from_slice(&document.unwrap_or_default())
                .context("this server does not support replication; upgrade it")?;
            newest = newest.or(report
                .rules
                .first()
                .map(|rule| rule.position + rule.waiting));
            let open = report
                .rules
                .iter()
                .find(|rule| self.waits_for(rule, newest.unwrap_or(0)));
            match open.map(state) {
                Some(state) if begun.elapsed() < self.wait.unwrap_or(FIRST_CONTACT) => {
                    progress.show(state)
                }
                open => break (report.rules, open.is_none()),
            }
            tokio::time::sleep(LOOK_EVERY).await;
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

    fn waits_for(&self, rule: &RuleReport, newest: u64) -> bool {
        let is_named = self.to.as_ref() == Some(&rule.target);
        match self.wait {
            Some(_) => (is_named || self.to.is_none()) && !has_copied(rule, newest),
            None => is_named && rule.has_versions.is_none() && rule.problem.is_none(),
        }
    }

    async fn change(&self, s3: &S3, target: &str) -> Result<()> {
        let bucket = self.bucket.as_str();
        let settings = Settings::of(s3, bucket);
        let mut rules = settings.replication().await?;
        // A forgotten --prefix must not send the rest of the bucket to the other site.
        let old = rules.iter().find(|rule| rule.target == target);
        let old_prefix = old.map(|rule| rule.prefix.clone());
        let wanted = WantedRule {
            to: target.into(),
            prefix: self.prefix.clone().or(old_prefix).unwrap_or_default(),
            delete_versions: self.delete_versions,
        };
        let new = wanted.applied_to(&rules);
        match rules.iter().position(|rule| rule.target == target) {
            Some(at) if self.off => drop(rules.remove(at)),
            Some(_) if self.resync => {}
            Some(at) => rules[at] = new,
            None if self.off => {
                let why = format!("the bucket {bucket} has no rule for the target {target:?}");
                return Err(NotFound(why).into());
            }
            None => rules.push(new),
        }
        settings.set(Change::Replication(rules)).await?;

        if self.resync {
            let arn = arn_of(target);
            let path = S3Path {
                bucket,
                key: b"",
                query: &[("replication-reset", ""), ("arn", arn.as_str())],
            };
            s3.send_request(Method::PUT, path, HeaderMap::new(), "")
                .await?;
        }
        Ok(())
    }
}

fn has_copied(rule: &RuleReport, change: u64) -> bool {
    !rule.is_comparing && rule.position >= change && rule.failed == 0 && rule.problem.is_none()
}

/// Describes the progress of a rule in one line.
fn state(rule: &RuleReport) -> String {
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

fn show(out: &mut dyn Write, bucket: &str, rule: &RuleReport) -> io::Result<()> {
    writeln!(
        out,
        "rule      {bucket}/{}* to {}",
        OneLine(&rule.prefix),
        OneLine(&rule.target)
    )?;
    let sends = match (rule.has_versions, rule.deletes_versions) {
        (None, _) => "nothing until the target responds",
        (Some(true), false) => "all versions, but no deletes of versions",
        (Some(true), true) => "all versions, and deletes of versions",
        (Some(false), false) => "current objects, and deletes only if the target has versioning",
        (Some(false), true) => "current objects, and all deletes",
    };
    writeln!(out, "sends     {sends}")?;
    writeln!(out, "state     {}", state(rule))?;
    if let Some(problem) = &rule.problem {
        writeln!(out, "problem   {}", OneLine(problem))?;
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
