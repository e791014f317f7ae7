//! `kvfs bucket lifecycle`: rules that delete objects after some time.

use std::io::Write;
use std::time::Duration;

use anyhow::{Result, bail};
use bootstrap::durations;
use clap::Args;
use s3::wire::lifecycle::{Expire, Filter, Rule};
use serde::Serialize;

use crate::bucket_settings::{Change, Settings, rule_id};
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Show the rules that delete objects of a bucket. With options, add or replace a rule.
#[derive(Args)]
#[command(after_help = "\
Each prefix has one rule. Servers apply the rules once an hour.
Examples:
  kvfs bucket lifecycle logs                            show the rules
  kvfs bucket lifecycle logs --expire 30                delete objects after 30 days
  kvfs bucket lifecycle logs --prefix tmp/ --expire 1   below tmp/ after one day
  kvfs bucket lifecycle photos --old-versions 90        delete versions 90 days after they were \
replaced
  kvfs bucket lifecycle logs --reset                    remove all rules")]
pub struct Lifecycle {
    /// Name of the bucket.
    bucket: String,
    /// Key prefix to which the rule applies.
    #[arg(long, default_value = "")]
    prefix: String,
    /// Delete objects this many days after they were written.
    #[arg(long, value_name = "DAYS", value_parser = days)]
    expire: Option<u32>,
    /// Delete old versions this many days after they were replaced.
    #[arg(long, value_name = "DAYS", value_parser = days)]
    old_versions: Option<u32>,
    /// Abort uploads this many days after they began.
    #[arg(long, value_name = "DAYS", value_parser = days)]
    uploads: Option<u32>,
    /// Remove all rules.
    #[arg(long, conflicts_with_all = ["prefix", "expire", "old_versions", "uploads"])]
    reset: bool,
}

impl Lifecycle {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        if !self.prefix.is_empty() && self.rule().is_none() {
            bail!("--prefix needs a number of days: --expire, --old-versions or --uploads");
        }
        let s3 = session.s3()?;
        let settings = Settings::of(&s3, &self.bucket);
        if self.reset {
            settings.set(Change::Lifecycle(Vec::new())).await?;
        }
        let mut rules = settings.lifecycle().await?;
        if let Some(rule) = self.rule() {
            rules.retain(|known| known.id != rule.id);
            rules.push(rule);
            settings.set(Change::Lifecycle(rules.clone())).await?;
        }
        let rules: Vec<Shown> = rules.into_iter().map(Shown::from).collect();
        session.show(&rules, |out, rules| show(out, &self.bucket, rules))
    }

    /// Returns the rule in the options, if there is one.
    fn rule(&self) -> Option<Rule> {
        let has_days = self.expire.or(self.old_versions).or(self.uploads).is_some();
        has_days.then(|| Rule {
            id: rule_id(&self.prefix),
            is_enabled: true,
            filter: Filter {
                prefix: self.prefix.clone(),
                ..Filter::default()
            },
            expire: self.expire.map(Expire::Days),
            old_versions: self.old_versions,
            uploads: self.uploads,
            ..Rule::default()
        })
    }
}

/// Parses a number of days, or a duration of whole days.
pub(crate) fn days(text: &str) -> Result<u32, &'static str> {
    const DAY: Duration = Duration::from_hours(24);
    let of_duration = || {
        let duration = durations::parse(text).ok()?;
        let days = u32::try_from(duration.as_secs() / DAY.as_secs()).ok()?;
        (DAY * days == duration).then_some(days)
    };
    let days = text.parse().ok().or_else(of_duration);
    days.filter(|days| *days > 0)
        .ok_or("expected one or more whole days, such as 30, 30d or 2w")
}

/// A rule, as it is shown.
#[derive(Serialize)]
struct Shown {
    prefix: String,
    is_enabled: bool,
    /// Days after which objects are deleted.
    expire: Option<u32>,
    /// Date at which objects are deleted.
    expire_date: Option<String>,
    /// Whether objects are deleted with all their versions.
    all_versions: bool,
    /// Days after which old versions are deleted.
    old_versions: Option<u32>,
    /// The number of old versions that stay in any case.
    keep_versions: u32,
    /// Days after which unfinished uploads are aborted.
    uploads: Option<u32>,
}

impl From<Rule> for Shown {
    fn from(rule: Rule) -> Self {
        let (expire, date) = match rule.expire {
            Some(Expire::Days(days)) => (Some(days), None),
            Some(Expire::Date(ms)) => (None, Some(domain::timestamp::rfc3339(ms))),
            Some(Expire::OnlyMarkers) | None => (None, None),
        };
        Self {
            prefix: rule.filter.prefix,
            is_enabled: rule.is_enabled,
            expire,
            expire_date: date,
            all_versions: rule.all_versions,
            old_versions: rule.old_versions,
            keep_versions: rule.keep_versions,
            uploads: rule.uploads,
        }
    }
}

fn show(out: &mut dyn Write, bucket: &str, rules: &[Shown]) -> std::io::Result<()> {
    if rules.is_empty() {
        return writeln!(out, "{bucket}: no rules, nothing is deleted");
    }
    for rule in rules {
        let after =
            |what: &str, days: Option<u32>| days.map(|days| format!("{what} after {days} days"));
        let objects = if rule.all_versions {
            "objects with all their versions"
        } else {
            "objects"
        };
        let old = match rule.keep_versions {
            0 => after("old versions", rule.old_versions),
            count => {
                let old = format!("all but the newest {count} old versions");
                after(&old, rule.old_versions).or(Some(old))
            }
        };
        let parts = [
            after(objects, rule.expire),
            rule.expire_date
                .as_ref()
                .map(|date| format!("objects from {date}")),
            old,
            after("unfinished uploads", rule.uploads),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        let parts = if parts.is_empty() {
            "delete markers without versions".to_string()
        } else {
            parts.join(", ")
        };
        let state = if rule.is_enabled { "" } else { " (disabled)" };
        writeln!(
            out,
            "{bucket}/{}: deletes {parts}{state}",
            OneLine(&rule.prefix)
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_are_numbers_or_durations() {
        assert_eq!(["14", "14d", "2w", "336h"].map(days), [Ok(14); 4]);
        for wrong in ["0", "0d", "36h", "-1", "1 month"] {
            assert!(days(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn rules_are_shown_with_the_versions_that_they_delete() {
        let rules = [
            Rule {
                keep_versions: 2,
                ..Rule::default()
            },
            Rule {
                expire: Some(Expire::Days(3)),
                all_versions: true,
                ..Rule::default()
            },
        ];
        let mut out = Vec::new();
        show(&mut out, "b", &rules.map(Shown::from)).unwrap();
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "b/: deletes all but the newest 2 old versions (disabled)\n\
             b/: deletes objects with all their versions after 3 days (disabled)\n"
        );
    }
}
