//! `kvfs bucket lifecycle`: rules that delete objects after some time.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use bootstrap::{SystemClock, durations};
use clap::Args;
use platform::Clock;
use s3_wire::settings::lifecycle::{DAY_MS, Expire, Filter, Rule};
use serde::Serialize;
use transfer::files::Objects;

use crate::bucket_settings::{Change, Settings, rule_id};
use crate::confirmation::{Ask, Loss, amount, counted};
use crate::errors::NotFound;
use crate::objects::target::note_literal_prefix;
use crate::output::terminal::OneLine;
use crate::remotes::own_store;
use crate::session::Session;

/// Show the rules that delete objects of a bucket. With options, add or replace a rule.
#[derive(Args)]
#[command(after_help = "\
This command keeps one rule for each prefix and replaces that rule as a whole, so give all the \
periods that you want in one call. Each period also replaces the same kind of period in other \
rules for exactly that prefix. Where rules overlap, the shortest period wins. Servers apply the \
rules once an hour.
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
    /// Abort unfinished multipart uploads this many days after they began.
    #[arg(long, value_name = "DAYS", value_parser = days)]
    uploads: Option<u32>,
    /// Remove the rule with this id.
    #[arg(long, value_name = "ID", conflicts_with = "reset")]
    remove: Option<String>,
    /// Remove all rules.
    #[arg(long, conflicts_with_all = ["prefix", "expire", "old_versions", "uploads"])]
    reset: bool,
    /// Do not ask for confirmation. The prompt only appears on a terminal.
    #[arg(short, long)]
    yes: bool,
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
        let bucket = &self.bucket;
        let before = settings.lifecycle().await?;
        let mut rules = before.clone();
        if let Some(id) = &self.remove {
            rules.retain(|rule| rule.id != *id);
            ensure!(
                rules.len() < before.len(),
                NotFound(format!("no rule has the id {id:?}"))
            );
        }
        if let Some(new) = self.rule() {
            rules.retain_mut(|known| give_way(known, &new));
            note_literal_prefix(&self.prefix);
            warn_about_earlier(bucket, &new, &rules);
            if new.deletes_versions() && !before.contains(&new) {
                self.confirm_loss(session, &new).await?;
            }
            rules.push(new);
        }
        if self.remove.is_some() || self.rule().is_some() {
            settings.set(Change::Lifecycle(rules.clone())).await?;
        }
        for old in before.iter().filter(|old| !rules.contains(old)) {
            eprintln!("note: no longer in force: {}", describe(bucket, old));
        }

        let shown: Vec<_> = rules.iter().cloned().map(Shown::from).collect();
        session.show(&shown, |out, _| {
            if rules.is_empty() {
                return writeln!(out, "{bucket}: no rules, nothing is deleted");
            }
            rules
                .iter()
                .try_for_each(|rule| writeln!(out, "{}", describe(bucket, rule)))
        })
    }

    async fn confirm_loss(&self, session: &Session<'_>, new: &Rule) -> Result<()> {
        let ask = Ask::IfPromptIsVisible.unless(self.yes);
        let mut what = format!(
            "let a rule delete {} in {}/{}",
            actions(new),
            self.bucket,
            self.prefix
        );
        // If the caller may not list the bucket, the prompt does not say how many versions are
        // affected.
        if ask.prompts()
            && let Ok(counts) = self.count(session).await
        {
            what += &counts;
        }
        Loss::of(what).confirm(session, ask)
    }

    /// Says how many versions the new rule covers, and how many of them are already old enough to
    /// be deleted.
    async fn count(&self, session: &Session<'_>) -> Result<String> {
        let mut versions = Objects::versions(&own_store(session)?, &self.bucket, &self.prefix);
        let now_ms = SystemClock::new().wall_ms();
        let mut covered = 0;
        let mut bytes = 0;
        let mut due = 0;
        let mut replaced_ms = 0;
        while let Some(version) = versions.read().await? {
            let (days, since_ms) = if version.is_latest {
                (self.expire, version.modified_ms)
            } else {
                (self.old_versions, replaced_ms)
            };
            replaced_ms = version.modified_ms;
            if let Some(days) = days.filter(|_| !version.is_marker) {
                covered += 1;
                bytes += version.bytes;
                due += u64::from(since_ms + u64::from(days) * DAY_MS <= now_ms);
            }
        }
        Ok(format!(
            ": {}, {due} of them that old already",
            amount(covered, "object version", bytes)
        ))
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

/// Lets the rule `new` take precedence over the existing rule `known`. If both cover the same
/// objects, removes from `known` each kind of action that `new` has too. Returns whether `known`
/// should be kept.
fn give_way(known: &mut Rule, new: &Rule) -> bool {
    if known.id == new.id {
        return false;
    }
    if !known.is_enabled || known.filter != new.filter {
        return true;
    }
    if new.expire.is_some() && known.expire != Some(Expire::OnlyMarkers) {
        known.expire = None;
        known.all_versions = false;
    }
    if new.old_versions.is_some() {
        known.old_versions = None;
        known.keep_versions = 0;
    }
    known.uploads.take_if(|_| new.uploads.is_some());
    known.deletes_versions() || known.uploads.is_some()
}

/// Warns about the rules that delete some objects earlier than `new` does.
fn warn_about_earlier(bucket: &str, new: &Rule, rules: &[Rule]) {
    let is_less = |other: Option<u32>, own: Option<u32>| other.is_some() && other < own;
    let expiry = |rule: &Rule| match rule.expire? {
        Expire::Days(days) => Some(days),
        // Once its date has passed, such a rule deletes objects of any age.
        Expire::Date(_) => Some(0),
        Expire::OnlyMarkers => None,
    };
    for rule in rules
        .iter()
        .filter(|rule| rule.is_enabled && rule.id != new.id)
    {
        let [own, other] = [new, rule].map(|rule| &rule.filter.prefix);
        let old_versions = rule.old_versions.or((rule.keep_versions > 0).then_some(0));
        let is_earlier = is_less(expiry(rule), expiry(new))
            || is_less(old_versions, new.old_versions)
            || is_less(rule.deleted_objects, new.old_versions)
            || is_less(rule.uploads, new.uploads);
        if is_earlier && (own.starts_with(other) || other.starts_with(own)) {
            eprintln!(
                "warning: this rule wins where both apply: {}",
                describe(bucket, rule)
            );
        }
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
    id: String,
    /// The conditions apart from the prefix, in words.
    conditions: Vec<String>,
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
    /// Days after which all versions of a deleted object are removed.
    deleted_objects: Option<u32>,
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
            id: rule.id,
            conditions: conditions(&rule.filter),
            prefix: rule.filter.prefix,
            is_enabled: rule.is_enabled,
            expire,
            expire_date: date,
            all_versions: rule.all_versions,
            old_versions: rule.old_versions,
            keep_versions: rule.keep_versions,
            deleted_objects: rule.deleted_objects,
            uploads: rule.uploads,
        }
    }
}

impl Shown {
    /// Describes what the rule deletes, such as `objects after 30 days`.
    fn actions(&self) -> String {
        let after = |what: &str, days: Option<u32>| {
            days.map(|days| format!("{what} after {}", counted(days.into(), "day")))
        };
        let objects = if self.all_versions {
            "objects with all their versions"
        } else {
            "objects"
        };
        let old = match self.keep_versions {
            0 => after("old versions", self.old_versions),
            count => {
                let old = format!("all but the newest {count} old versions");
                after(&old, self.old_versions).or(Some(old))
            }
        };
        let parts = [
            after(objects, self.expire),
            self.expire_date
                .as_ref()
                .map(|date| format!("objects from {date}")),
            old,
            after("all versions of deleted objects", self.deleted_objects),
            after("unfinished uploads", self.uploads),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        if parts.is_empty() {
            "delete markers without versions".to_string()
        } else {
            parts.join(", ")
        }
    }
}

/// Returns what a rule deletes, such as `objects after 30 days`.
pub(crate) fn actions(rule: &Rule) -> String {
    Shown::from(rule.clone()).actions()
}

/// Returns a rule in one line.
pub(crate) fn describe(bucket: &str, rule: &Rule) -> String {
    let rule = Shown::from(rule.clone());
    let mut line = format!("{bucket}/{}: deletes {}", rule.prefix, rule.actions());
    if !rule.conditions.is_empty() {
        line += &format!(", only with {}", rule.conditions.join(" and "));
    }
    if !rule.is_enabled {
        line += " (disabled)";
    }
    if !rule.id.is_empty() {
        line += &format!(" (id {:?})", rule.id);
    }
    OneLine(line).to_string()
}

fn conditions(filter: &Filter) -> Vec<String> {
    let tags = filter
        .tags
        .iter()
        .map(|(key, value)| format!("the tag {key}={value}"));
    tags.chain(
        filter
            .larger_than
            .map(|bytes| format!("more than {bytes} bytes")),
    )
    .chain(
        filter
            .smaller_than
            .map(|bytes| format!("fewer than {bytes} bytes")),
    )
    .collect()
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
        assert_eq!(
            rules.map(|rule| describe("b", &rule) + "\n").concat(),
            "b/: deletes all but the newest 2 old versions (disabled)\n\
             b/: deletes objects with all their versions after 3 days (disabled)\n"
        );
    }
}
