//! `kvfs bucket replicate` without a bucket: sets the replication rule that covers all buckets, and
//! shows the progress of every bucket's rules.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use api::endpoints::requests::{ExistingRules, Nothing};
use api::endpoints::{BUCKETS, PUT_SITE_RULE, REMOVE_SITE_RULE, SITE_RULES};
use api::history::{SiteRule, WhichTarget};
use api::summary::{BucketBrief, BucketPage};
use client::{ErrorCode, S3};
use domain::plural::counted;
use futures_util::future::try_join_all;
use s3::wire::replication::{Report, RuleReport};
use serde::Serialize;
use tokio::time::Instant;

use super::{FIRST_CONTACT, LOOK_EVERY, begin_resync, has_copied, state};
use crate::bucket_settings::Settings;
use crate::errors::NotFound;
use crate::output::Column::Left;
use crate::output::Table;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// The number of buckets whose reports are read at the same time.
const AT_ONCE: usize = 16;

/// What the command does with the rules of all buckets.
pub(super) struct AllRules {
    /// Limits the command to the rules for this target.
    pub target: Option<String>,
    /// The change of that target's rule for all buckets.
    pub change: Option<SiteChange>,
    pub resync: bool,
    pub wait: Option<Duration>,
}

/// A change of the rule for all buckets.
pub(super) enum SiteChange {
    Set {
        deletes_versions: bool,
        except: Vec<String>,
    },
    Remove,
}

/// The result of the command.
#[derive(Default, Serialize)]
struct Overview {
    /// The rules for all buckets. They are `None` if the caller may not read them.
    site_rules: Option<Vec<SiteRule>>,
    buckets: Vec<Replicated>,
    unprotected: Vec<Unprotected>,
    /// The buckets whose rules the caller may not read.
    unknown: Vec<String>,
}

#[derive(Serialize)]
struct Replicated {
    bucket: String,
    rules: Vec<RuleReport>,
    /// The newest change at the first poll, which is the last one to wait for. A busy bucket always
    /// has later changes pending.
    #[serde(skip)]
    newest: u64,
    /// Whether the server contacted the targets for the latest poll of the rules.
    #[serde(skip)]
    is_contacted: bool,
}

#[derive(Serialize)]
struct Unprotected {
    bucket: String,
    reason: Reason,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Reason {
    NoVersioning,
    NoRule,
}

impl AllRules {
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let s3 = session.s3()?;
        let mut before = Overview::default();
        if matches!(self.change, Some(SiteChange::Set { .. })) && !self.resync {
            before = self.look(&s3, &list_buckets(session).await?).await?;
        }
        let site_rules = self.change_site_rule(session).await?;
        let buckets = list_buckets(session).await?;
        let mut overview = self.look(&s3, &buckets).await?;
        note_changed_options(&before, &overview);
        if self.resync {
            // Each request waits for its target, which may not respond.
            for group in overview.buckets.chunks(AT_ONCE) {
                let mut resyncs = Vec::new();
                for Replicated { bucket, rules, .. } in group {
                    resyncs.extend(
                        rules
                            .iter()
                            .map(|rule| begin_resync(&s3, bucket, &rule.target)),
                    );
                }
                try_join_all(resyncs).await?;
            }
            overview = self.look(&s3, &buckets).await?;
        }
        overview.site_rules = site_rules;

        let open = self.wait_for(session, &s3, &mut overview.buckets).await?;
        session.show(&overview, show)?;
        if self.wait.is_some() {
            ensure!(
                !overview.buckets.is_empty() || self.change.is_some(),
                NotFound("there is no replication rule to wait for".into())
            );
            ensure!(
                open == 0,
                "the replication of {} has not caught up within the time of --wait",
                counted(open, "bucket")
            );
        }
        Ok(())
    }

    /// Makes the change, if there is one. Returns the rules for all buckets.
    async fn change_site_rule(&self, session: &Session<'_>) -> Result<Option<Vec<SiteRule>>> {
        let (Some(target), Some(change)) = (&self.target, &self.change) else {
            // Ignore a refusal, because a user who is not an operator can still see the rules of
            // single buckets.
            return Ok(session.as_caller()?.fetch(&SITE_RULES).await.ok());
        };
        let admin = session.gateway_admin()?;
        let before = admin.fetch(&SITE_RULES).await?;
        let old = before.iter().find(|rule| rule.target == *target);
        let SiteChange::Set {
            deletes_versions,
            except,
        } = change
        else {
            let which = WhichTarget {
                name: target.clone(),
            };
            return Ok(Some(
                admin.call(&REMOVE_SITE_RULE, &which, &Nothing {}).await?,
            ));
        };

        let keep_options = self.resync && old.is_some();
        if keep_options && except.is_empty() {
            return Ok(Some(before));
        }
        let had_deletes = old.is_some_and(|old| old.deletes_versions);
        let rule = SiteRule {
            target: target.clone(),
            deletes_versions: *deletes_versions || self.resync && had_deletes,
            except: except.clone(),
        };
        let after = admin
            .call(&PUT_SITE_RULE, &ExistingRules { keep_options }, &rule)
            .await?;
        if had_deletes && !rule.deletes_versions {
            eprintln!(
                "note: deletes of versions are no longer sent to {}, because --delete-versions \
                 was not given",
                OneLine(target)
            );
        }
        Ok(Some(after))
    }

    /// Reads the rules of the buckets.
    async fn look(&self, s3: &S3, buckets: &[BucketBrief]) -> Result<Overview> {
        let mut overview = Overview::default();
        for group in buckets.chunks(AT_ONCE) {
            let reads = group
                .iter()
                .map(|brief| self.rules_of(s3, &brief.name, false));
            for (brief, rules) in group.iter().zip(try_join_all(reads).await?) {
                let bucket = brief.name.clone();
                let Some(rules) = rules else {
                    overview.unknown.push(bucket);
                    continue;
                };
                if let Some(first) = rules.first() {
                    let newest = first.position + first.waiting;
                    overview.buckets.push(Replicated {
                        bucket,
                        rules,
                        newest,
                        is_contacted: false,
                    });
                } else if brief.versioning == "enabled" {
                    let reason = Reason::NoRule;
                    overview.unprotected.push(Unprotected { bucket, reason });
                } else {
                    let reason = Reason::NoVersioning;
                    overview.unprotected.push(Unprotected { bucket, reason });
                }
            }
        }
        Ok(overview)
    }

    /// Returns the rules of a bucket, or `None` if the caller may not read them.
    async fn rules_of(
        &self,
        s3: &S3,
        bucket: &str,
        contacts: bool,
    ) -> Result<Option<Vec<RuleReport>>> {
        let contact = contacts.then(|| self.target.as_deref().unwrap_or_default());
        let document = match Settings::of(s3, bucket).replication_status(contact).await {
            Ok(document) => document,
            Err(error) => match error.code() {
                Some(ErrorCode::AccessDenied) => return Ok(None),
                // The bucket was deleted after it was listed.
                Some(ErrorCode::NoSuchBucket) => return Ok(Some(Vec::new())),
                _ => return Err(error).context(format!("read the rules of {bucket}")),
            },
        };
        let Report { mut rules, .. } = serde_json::from_slice(&document)
            .context("this server does not support replication; upgrade it")?;
        rules.retain(|rule| self.target.as_ref().is_none_or(|to| *to == rule.target));
        Ok(Some(rules))
    }

    /// Polls the reports until no bucket has pending work, or until the timeout. Returns the number
    /// of buckets that still have pending work.
    async fn wait_for(
        &self,
        session: &Session<'_>,
        s3: &S3,
        buckets: &mut [Replicated],
    ) -> Result<usize> {
        let begun = Instant::now();
        let progress = Progress::of_text().delayed().unless_json(session.output);
        loop {
            // An idle rule may not have contacted its target for a minute, so ask the target to
            // confirm the progress. The same contact finds out whether the target allows the
            // deletes of a new rule.
            if self.wait.is_some() || self.sets_deletes() {
                let mut done: Vec<&mut Replicated> = buckets.iter_mut().collect();
                done.retain(|bucket| !bucket.is_contacted && !self.is_open(bucket));
                self.look_again(s3, &mut done, true).await?;
            }

            let mut open: Vec<&mut Replicated> = buckets.iter_mut().collect();
            open.retain(|bucket| self.is_open(bucket));
            if open.is_empty() || begun.elapsed() >= self.wait.unwrap_or(FIRST_CONTACT) {
                progress.end();
                return Ok(open.len());
            }
            progress.show(format!("waiting for {}", counted(open.len(), "bucket")));
            tokio::time::sleep(LOOK_EVERY).await;
            self.look_again(s3, &mut open, false).await?;
        }
    }

    /// Reads the reports of these buckets again. `contacts` lets the server ask their targets.
    async fn look_again(
        &self,
        s3: &S3,
        buckets: &mut [&mut Replicated],
        contacts: bool,
    ) -> Result<()> {
        for group in buckets.chunks_mut(AT_ONCE) {
            let reads = group
                .iter()
                .map(|open| self.rules_of(s3, &open.bucket, contacts));
            let reports = try_join_all(reads).await?;
            for (open, rules) in group.iter_mut().zip(reports) {
                let denied = || format!("the rules of {} can no longer be read", open.bucket);
                let was_comparing = open.rules.iter().any(|rule| rule.is_comparing);
                open.rules = rules.with_context(denied)?;
                open.is_contacted = contacts;
                // While a rule compares all objects with its target, it can write new versions into
                // this bucket, for example to send a rollback to the other site. So wait for those
                // changes too.
                if let Some(first) = open.rules.first().filter(|_| was_comparing) {
                    open.newest = first.position + first.waiting;
                }
            }
        }
        Ok(())
    }

    fn sets_deletes(&self) -> bool {
        matches!(
            self.change,
            Some(SiteChange::Set {
                deletes_versions: true,
                ..
            })
        )
    }

    fn is_open(&self, bucket: &Replicated) -> bool {
        bucket.rules.iter().any(|rule| match self.wait {
            Some(_) => !has_copied(rule, bucket.newest),
            None => self.change.is_some() && rule.has_versions.is_none() && rule.problem.is_none(),
        })
    }
}

/// Names the buckets whose rule has got other options. Both overviews are for one target.
fn note_changed_options(before: &Overview, after: &Overview) {
    let deletes = |old: &Replicated| old.rules.iter().any(|rule| rule.deletes_versions);
    let had_deletes =
        BTreeMap::from_iter(before.buckets.iter().map(|old| (&old.bucket, deletes(old))));
    for (is_on, state) in [(true, "on"), (false, "off")] {
        let changed = after
            .buckets
            .iter()
            .filter(|new| deletes(new) == is_on && had_deletes.get(&new.bucket) == Some(&!is_on));
        let names = Vec::from_iter(changed.map(|new| new.bucket.as_str())).join(", ");
        if !names.is_empty() {
            eprintln!("note: --delete-versions is now {state} for {names}");
        }
    }
}

/// Returns the buckets that the caller may see or use.
async fn list_buckets(session: &Session<'_>) -> Result<Vec<BucketBrief>> {
    let admin = session.as_caller()?;
    let mut buckets = Vec::new();
    let mut page = BucketPage::default();
    loop {
        let found = admin.query(&BUCKETS, &page).await?;
        buckets.extend(found.buckets);
        page.after = found.next;
        if page.after.is_none() {
            return Ok(buckets);
        }
    }
}

fn show(out: &mut dyn Write, overview: &Overview) -> io::Result<()> {
    for rule in overview.site_rules.iter().flatten() {
        let deletes = if rule.deletes_versions {
            "with"
        } else {
            "without"
        };
        writeln!(
            out,
            "Each new bucket with versioning gets a rule for {}, {deletes} deletes of versions.",
            OneLine(&rule.target)
        )?;
    }
    if overview.buckets.len() + overview.unprotected.len() + overview.unknown.len() == 0 {
        return writeln!(out, "there are no buckets");
    }

    let mut table = Table::new(&[Left("BUCKET"), Left("TARGET"), Left("STATE")]);
    for Replicated { bucket, rules, .. } in &overview.buckets {
        for rule in rules {
            let keys = match rule.prefix.as_str() {
                "" if rule.prefixes.len() <= 1 => bucket.clone(),
                _ => super::patterns(bucket, rule),
            };
            let target = match &rule.destination {
                Some(destination) => format!("{}/{destination}", rule.target),
                None => rule.target.clone(),
            };
            table.row(&[&keys, &target, &state(rule)]);
            if let Some(problem) = &rule.problem {
                table.note(format!("problem: {problem}"));
            }
            if let Some(first) = rule.failures.first() {
                table.note(format!("failed: {}: {}", first.key, first.reason));
            }
            if let Some(counts) = crate::bucket::differences::summary(&rule.differences) {
                table.note(format!(
                    "{counts}; `kvfs bucket replicate {bucket}` explains these"
                ));
            }
            for warning in &rule.warnings {
                table.note(format!("warning: {}", warning.message));
            }
        }
    }
    for Unprotected { bucket, reason } in &overview.unprotected {
        let state = match reason {
            Reason::NoVersioning => "unprotected, because it has no versioning",
            Reason::NoRule => "unprotected, because it has no rule",
        };
        table.row(&[bucket, &"-", &state]);
    }
    for bucket in &overview.unknown {
        table.row(&[bucket, &"?", &"you may not read its rules"]);
    }
    table.write(out)
}
