//! `kvfs bucket replicate` without a bucket: sets the replication rule that covers all buckets, and
//! shows the progress of every bucket's rules.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

use admin_api::buckets::history::{SiteRule, WhichTarget};
use admin_api::buckets::summary::{BucketBrief, BucketPage};
use admin_api::endpoints::requests::{ExistingRules, Nothing};
use admin_api::endpoints::{BUCKETS, PUT_SITE_RULE, REMOVE_SITE_RULE, SITE_RULES};
use anyhow::{Context, Result, ensure};
use client::{ErrorCode, S3};
use domain::plural::counted;
use futures_util::future::try_join_all;
use s3_wire::settings::replication::{Report, RuleReport};
use serde::Serialize;
use tokio::time::Instant;

use super::{FIRST_CONTACT_TIMEOUT, POLL_INTERVAL, begin_resync, has_caught_up, state};
use crate::bucket_settings::Settings;
use crate::errors::NotFound;
use crate::output::Column::Left;
use crate::output::Table;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// The number of buckets whose reports are read at the same time.
const CONCURRENT_BUCKETS: usize = 16;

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
    buckets: Vec<ReplicatedBucket>,
    unprotected: Vec<UnprotectedBucket>,
    /// The buckets whose rules the caller may not read.
    #[serde(rename = "unknown")]
    unreadable_buckets: Vec<String>,
}

#[derive(Serialize)]
struct ReplicatedBucket {
    bucket: String,
    rules: Vec<RuleReport>,
    /// The newest change at the first poll, which is the last one to wait for. A busy bucket always
    /// has later changes pending.
    #[serde(skip)]
    last_awaited_change: u64,
    /// Whether the server contacted the targets for the latest poll of the rules.
    #[serde(skip)]
    is_contacted: bool,
}

#[derive(Serialize)]
struct UnprotectedBucket {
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
            before = self
                .read_overview(&s3, &list_buckets(session).await?)
                .await?;
        }
        let site_rules = self.change_site_rule(session).await?;
        let buckets = list_buckets(session).await?;
        let mut overview = self.read_overview(&s3, &buckets).await?;
        note_changed_options(&before, &overview);
        if self.resync {
            for group in overview.buckets.chunks(CONCURRENT_BUCKETS) {
                let mut resyncs = Vec::new();
                for ReplicatedBucket { bucket, rules, .. } in group {
                    resyncs.extend(
                        rules
                            .iter()
                            .map(|rule| begin_resync(&s3, bucket, &rule.target)),
                    );
                }
                try_join_all(resyncs).await?;
            }
            overview = self.read_overview(&s3, &buckets).await?;
        }
        overview.site_rules = site_rules;

        let pending_count = self.wait_for(session, &s3, &mut overview.buckets).await?;
        session.show(&overview, show)?;
        if self.wait.is_some() {
            ensure!(
                !overview.buckets.is_empty() || self.change.is_some(),
                NotFound("there is no replication rule to wait for".into())
            );
            ensure!(
                pending_count == 0,
                "the replication of {} has not caught up within the time of --wait",
                counted(pending_count, "bucket")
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

        let only_waits = self.wait.is_some() && !deletes_versions && except.is_empty();
        let keep_options = (self.resync || only_waits) && old.is_some();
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
    async fn read_overview(&self, s3: &S3, buckets: &[BucketBrief]) -> Result<Overview> {
        let mut overview = Overview::default();
        for group in buckets.chunks(CONCURRENT_BUCKETS) {
            let reads = group
                .iter()
                .map(|brief| self.rules_of(s3, &brief.name, false));
            for (brief, rules) in group.iter().zip(try_join_all(reads).await?) {
                let bucket = brief.name.clone();
                let Some(rules) = rules else {
                    overview.unreadable_buckets.push(bucket);
                    continue;
                };
                if let Some(first) = rules.first() {
                    let newest = first.position + first.waiting;
                    overview.buckets.push(ReplicatedBucket {
                        bucket,
                        rules,
                        last_awaited_change: newest,
                        is_contacted: false,
                    });
                } else if brief.versioning == "enabled" {
                    let reason = Reason::NoRule;
                    overview
                        .unprotected
                        .push(UnprotectedBucket { bucket, reason });
                } else {
                    let reason = Reason::NoVersioning;
                    overview
                        .unprotected
                        .push(UnprotectedBucket { bucket, reason });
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
        should_contact_targets: bool,
    ) -> Result<Option<Vec<RuleReport>>> {
        let contact = should_contact_targets.then(|| self.target.as_deref().unwrap_or_default());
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
            .context("the response is not a report on replication; is this a kvfs store?")?;
        rules.retain(|rule| self.target.as_ref().is_none_or(|to| *to == rule.target));
        Ok(Some(rules))
    }

    /// Polls the reports until no bucket has pending work, or until the timeout. Returns the number
    /// of buckets that still have pending work.
    async fn wait_for(
        &self,
        session: &Session<'_>,
        s3: &S3,
        buckets: &mut [ReplicatedBucket],
    ) -> Result<usize> {
        let begun = Instant::now();
        let progress = Progress::of_text().delayed().unless_json(session.output);
        loop {
            // An idle rule may not have contacted its target for a minute, so ask the target to
            // confirm the progress. The same contact finds out whether the target allows the
            // deletes of a new rule.
            if self.wait.is_some() || self.sets_deletes() {
                let mut done: Vec<&mut ReplicatedBucket> = buckets.iter_mut().collect();
                done.retain(|bucket| !bucket.is_contacted && !self.has_pending_work(bucket));
                self.refresh_reports(s3, &mut done, true).await?;
            }

            let mut pending: Vec<&mut ReplicatedBucket> = buckets.iter_mut().collect();
            pending.retain(|bucket| self.has_pending_work(bucket));
            if pending.is_empty() || begun.elapsed() >= self.wait.unwrap_or(FIRST_CONTACT_TIMEOUT) {
                progress.end();
                return Ok(pending.len());
            }
            progress.show(format!("waiting for {}", counted(pending.len(), "bucket")));
            tokio::time::sleep(POLL_INTERVAL).await;
            self.refresh_reports(s3, &mut pending, false).await?;
        }
    }

    /// Reads the reports of these buckets again. `should_contact_targets` lets the server ask their
    /// targets.
    async fn refresh_reports(
        &self,
        s3: &S3,
        buckets: &mut [&mut ReplicatedBucket],
        should_contact_targets: bool,
    ) -> Result<()> {
        for group in buckets.chunks_mut(CONCURRENT_BUCKETS) {
            let reads = group
                .iter()
                .map(|replicated| self.rules_of(s3, &replicated.bucket, should_contact_targets));
            let reports = try_join_all(reads).await?;
            for (replicated, rules) in group.iter_mut().zip(reports) {
                let denied = || format!("the rules of {} can no longer be read", replicated.bucket);
                let was_comparing = replicated.rules.iter().any(|rule| rule.is_comparing);
                replicated.rules = rules.with_context(denied)?;
                replicated.is_contacted = should_contact_targets;
                // While a rule compares all objects with its target, it can write new versions into
                // this bucket, for example to send a rollback to the other site. So wait for those
                // changes too.
                if let Some(first) = replicated.rules.first().filter(|_| was_comparing) {
                    replicated.last_awaited_change = first.position + first.waiting;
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

    fn has_pending_work(&self, bucket: &ReplicatedBucket) -> bool {
        bucket.rules.iter().any(|rule| match self.wait {
            Some(_) => !has_caught_up(rule, bucket.last_awaited_change),
            None => self.change.is_some() && rule.has_versions.is_none() && rule.problem.is_none(),
        })
    }
}

/// Names the buckets whose rule has got other options. Both overviews are for one target.
fn note_changed_options(before: &Overview, after: &Overview) {
    let deletes = |old: &ReplicatedBucket| old.rules.iter().any(|rule| rule.deletes_versions);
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
    if overview.buckets.len() + overview.unprotected.len() + overview.unreadable_buckets.len() == 0
    {
        return writeln!(out, "there are no buckets");
    }

    let mut table = Table::new(&[Left("BUCKET"), Left("TARGET"), Left("STATE")]);
    for ReplicatedBucket { bucket, rules, .. } in &overview.buckets {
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
    for UnprotectedBucket { bucket, reason } in &overview.unprotected {
        let state = match reason {
            Reason::NoVersioning => "unprotected, because it has no versioning",
            Reason::NoRule => "unprotected, because it has no rule",
        };
        table.row(&[bucket, &"-", &state]);
    }
    for bucket in &overview.unreadable_buckets {
        table.row(&[bucket, &"?", &"you may not read its rules"]);
    }
    table.write(out)
}
