//! The replication targets, webhooks and brokers of `kvfs apply`.

use std::collections::BTreeMap;

use admin_api::AdminErrorKind;
use admin_api::buckets::history::{NewTarget, SiteRule, Target, TargetKind, WhichTarget};
use admin_api::endpoints::requests::{ExistingRules, Nothing};
use admin_api::endpoints::{PUT_SITE_RULE, PUT_TARGET, REMOVE_SITE_RULE, SITE_RULES, TARGETS};
use anyhow::{Context, Result, ensure};

use super::file::File;
use super::values::Limit;
use crate::bucket_settings::Settings;
use crate::confirmation::{Ask, Loss};
use crate::errors::is_missing_bucket;
use crate::history::webhooks::new_target;
use crate::identities::iam::Iam;
use crate::output::human;
use crate::session::Session;

/// The targets that the rules of a file can name.
#[derive(Default)]
pub(super) struct Targets {
    /// The targets in the store. `None` if the caller may not list them, or the file does not need
    /// them.
    stored: Option<Vec<Target>>,
    wanted: BTreeMap<String, Target>,
}

impl Targets {
    pub async fn read(session: &Session<'_>, file: &File) -> Result<Self> {
        let mut buckets = file.buckets.values();
        let has_rules = buckets.any(|bucket| bucket.replicate.is_some() || bucket.notify.is_some());
        if file.targets.is_empty() && !has_rules {
            return Ok(Self::default());
        }
        let stored = match session.gateway_admin()?.fetch(&TARGETS).await {
            Ok(stored) => Some(stored),
            // Continue without the list if it is refused, because the owner of a bucket may use a
            // target without having the permission to list targets.
            Err(error) if error.kind() == AdminErrorKind::Refused && file.targets.is_empty() => {
                None
            }
            Err(error) => return Err(error).context("reading the targets"),
        };

        let mut targets = Self {
            stored,
            wanted: BTreeMap::new(),
        };
        for (name, wanted) in &file.targets {
            let target = wanted.applied_to(name, targets.stored(name));
            ensure!(
                !targets.stored(name).is_some_and(Target::is_source),
                "the target {name} is the source of a move, which a file cannot change; choose \
                 another name"
            );
            ensure!(
                !target.is_source(),
                "the target {name} needs at least one of `accounts`, or * for all"
            );
            targets.wanted.insert(name.clone(), target);
        }
        Ok(targets)
    }

    /// Returns a target as it will be once the file is applied.
    pub fn get(&self, name: &str) -> Option<&Target> {
        self.wanted.get(name).or_else(|| self.stored(name))
    }

    /// Returns whether the file adds or changes a target.
    pub fn changes(&self, name: &str) -> bool {
        self.get(name) != self.stored(name)
    }

    /// Fails if a rule cannot use the target with this name.
    pub fn check(&self, name: &str, is_for_replication: bool) -> Result<()> {
        if self.stored.is_none() {
            return Ok(());
        }
        let target = self.get(name).with_context(|| {
            format!(
                "there is no target {name:?}; describe it in a section [targets.{name}], or \
                 register it with `kvfs target add`"
            )
        })?;
        ensure!(
            !target.is_source(),
            "the target {name} is the source of a move, so no rule can use it"
        );
        ensure!(
            target.kind().gets_events() != is_for_replication,
            "the target {name} is of the wrong kind: `replicate` needs another store, and \
             `notify` needs a webhook or a broker"
        );
        Ok(())
    }

    /// Stores the targets of the file. A server before release 0.9 cannot compare a target's key or
    /// token, so every target is sent each time.
    pub async fn apply(&self, session: &Session<'_>, iam: &mut Iam, file: &File) -> Result<()> {
        for (target, wanted) in self.wanted.values().zip(file.targets.values()) {
            let admin = session.gateway_admin()?;
            let name = &target.name;
            let what = describe(target);
            let new = NewTarget {
                target: target.clone(),
                token: wanted.token.clone(),
                ca: wanted.certificates.clone(),
            };
            let checked = new_target::check(&admin, &new, false).await;
            let checked = checked.context(what.clone())?;
            if !iam.is_dry_run {
                admin.send(&PUT_TARGET, &new).await.context(what.clone())?;
            }
            if self.changes(name) {
                iam.changes.push(what);
            }
            let Some(checked) = checked.filter(|_| self.stored(name).is_some()) else {
                continue;
            };
            if !checked.has_same_ca {
                iam.changes
                    .push(format!("change the CA of the target {name}"));
            }
            if !checked.has_same_token {
                let gets_events = target.kind().gets_events();
                let secret = if gets_events { "token" } else { "key" };
                iam.changes
                    .push(format!("change the {secret} of the target {name}"));
            }
        }
        Ok(())
    }

    fn stored(&self, name: &str) -> Option<&Target> {
        self.stored.iter().flatten().find(|old| old.name == name)
    }
}

/// Sets or removes the rules that replicate all buckets to a target. The buckets that such a rule
/// excludes must have been created before this call.
pub(super) async fn set_site_rules(
    session: &Session<'_>,
    iam: &mut Iam,
    file: &File,
) -> Result<()> {
    for (name, target) in file
        .targets
        .iter()
        .filter(|(_, target)| target.all_buckets.is_named())
    {
        let admin = session.gateway_admin()?;
        let stored = admin.fetch(&SITE_RULES).await;
        let stored = stored.context("reading the rules for all buckets")?;
        let old = stored.iter().find(|rule| rule.target == *name);
        let Limit::Set(wanted) = &target.all_buckets else {
            if old.is_some() {
                let what = format!("stop replicating all buckets to {name}");
                if !iam.is_dry_run {
                    let which = WhichTarget { name: name.clone() };
                    let sent = admin.call(&REMOVE_SITE_RULE, &which, &Nothing {}).await;
                    sent.context(what.clone())?;
                }
                iam.changes.push(what);
            }
            continue;
        };

        let mut lines = Vec::new();
        let keep_options = old.is_some_and(|old| old.deletes_versions == wanted.delete_versions);
        if !keep_options {
            let with = if wanted.delete_versions {
                "and with"
            } else {
                "but without"
            };
            lines.push(format!(
                "replicate all buckets with versioning to {name}, with delete markers {with} \
                 deletes of versions"
            ));
            if wanted.delete_versions {
                let loss = Loss::of(format!("let deletes in all buckets destroy data at {name}"));
                loss.confirm(session, Ask::IfWarned.or_dry_run(iam.is_dry_run))?;
            }
        }
        for bucket in &wanted.except {
            let rules = match Settings::of(&iam.s3, bucket).replication().await {
                Err(error) if is_missing_bucket(&error) && file.buckets.contains_key(bucket) => {
                    Vec::new()
                }
                rules => rules.with_context(|| format!("reading the bucket {bucket}"))?,
            };
            let mut of_target = rules.iter().filter(|rule| rule.target == *name);
            if old.is_none() || of_target.any(|rule| rule.is_from_site_rule()) {
                lines.push(format!(
                    "leave the bucket {bucket} out of the rule for {name}"
                ));
            }
        }
        // Send the excluded buckets even if no rule changes. A bucket without versioning has no
        // rule yet, but the store must record that the bucket is excluded.
        if !iam.is_dry_run && (!lines.is_empty() || !wanted.except.is_empty()) {
            let rule = SiteRule {
                target: name.clone(),
                deletes_versions: wanted.delete_versions,
                except: wanted.except.clone(),
            };
            let sent = admin
                .call(&PUT_SITE_RULE, &ExistingRules { keep_options }, &rule)
                .await;
            sent.with_context(|| format!("replicate all buckets to {name}"))?;
        }
        iam.changes.extend(lines);
    }
    Ok(())
}

fn describe(target: &Target) -> String {
    let name = &target.name;
    let accounts = target.accounts.join(", ");
    // Do not print the URL of a webhook, because it often contains a secret.
    if target.kind() == TargetKind::Webhook {
        return format!("set the webhook {name}, for the buckets of {accounts}");
    }
    let url = &target.url;
    let limit = target
        .bandwidth
        .map(|rate| format!(", at most {}/s", human(rate)));
    let limit = limit.unwrap_or_default();
    format!("set the target {name} to {url}, for the buckets of {accounts}{limit}")
}
