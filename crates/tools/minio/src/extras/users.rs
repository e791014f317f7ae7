//! Copies MinIO's policies, groups and users to kvfs, in this order.
//!
//! A user is copied only with all its policies and groups, because a missing one could have a
//! `Deny`. Each copy gets an IAM path that marks it as imported, so that identities which were
//! created in kvfs are never changed. An incomplete user has a different path, so that an
//! interrupted import continues with that user. A user that was [imported before](Receipts) and has
//! since been removed in kvfs is a change like any other, which only `--overwrite` undoes.

use std::collections::{BTreeMap, BTreeSet};

use client::{ErrorCode, NativeError};
use serde_json::Value;
use transfer::{Options, Report};

use super::Extras;
use super::plan::{Plan, Wanted};
use super::receipts::Receipts;
use crate::account::Holder::{Group, User};
use crate::account::{Account, IMPORTED, Key, OF_ROOT, canned_arn};
use crate::error::{Refusal, Result};
use crate::identities::Identities;
use crate::policy;

/// The path of an imported identity that is not complete.
const BEGUN: &str = "/imported/begun/";

/// The result for one identity.
enum Outcome {
    Equal,
    Copied,
    Replaced,
    Differs,
    /// It was imported before, and has been removed in kvfs.
    Removed,
}

struct Work<'a> {
    account: Account,
    options: &'a Options,
    /// For each policy of MinIO, the ARN of its copy in kvfs, or `None` if kvfs has no identical
    /// copy.
    policies: BTreeMap<&'a str, Option<String>>,
    /// The groups that have an identical copy in kvfs.
    groups: BTreeSet<&'a str>,
    receipts: Receipts,
    report: &'a mut Report,
}

pub(super) async fn carry(extras: &Extras, source: &Identities, report: &mut Report) {
    let account = Account(extras.s3.clone());
    if let Err(error) = account.0.iam("ListUsers", &[("MaxItems", "1")]).await
        && error.code() == Some(&ErrorCode::AccessDenied)
    {
        report.leave_behind(format!("users: this store returned {error}"));
        return;
    }
    let plan = Plan::new(source, &extras.skips, extras.root.as_deref());
    for blocker in &plan.blockers {
        report.differ(format!(
            "{blocker}; pass {} to leave it out",
            extras.options.skip_syntax.item(&blocker.item())
        ));
    }
    for line in &plan.left_behind {
        report.leave_behind(line);
    }
    let receipts = match Receipts::read(&account, &extras.options).await {
        Ok(receipts) => receipts,
        Err(error) => return report.differ(format!("the users of earlier imports: {error}")),
    };
    let mut work = Work {
        receipts,
        account,
        options: &extras.options,
        policies: BTreeMap::new(),
        groups: BTreeSet::new(),
        report,
    };

    for (name, document) in &plan.policies {
        let outcome = work.policy(name, document).await;
        let arn = work.account.own_policy(name).await.ok().flatten();
        let is_same = work.note(&format!("the policy {name}"), outcome);
        work.policies.insert(name, arn.filter(|_| is_same));
    }
    for (name, policies) in &plan.groups {
        let outcome = work.group(name, policies).await;
        if work.note(&format!("the group {name}"), outcome) {
            work.groups.insert(name);
        }
    }
    for (name, wanted) in &plan.users {
        let outcome = work.user(name, wanted).await;
        work.note(&format!("the user {name}"), outcome);
    }
    // Look for surplus users only if the plan has no blockers (items that cannot be copied),
    // because a blocker can hide users that the source still has.
    if plan.blockers.is_empty()
        && let Err(error) = work.find_surplus(&plan).await
    {
        work.note("the users that MinIO no longer has", Err(error));
    }
}

impl Work<'_> {
    /// Counts an outcome. Returns whether the identity is now equal in kvfs.
    fn note(&mut self, what: &str, outcome: Result<Outcome>) -> bool {
        let report = &mut *self.report;
        match &outcome {
            Ok(Outcome::Equal) => report.equal += 1,
            Ok(Outcome::Copied) => report.copied += 1,
            Ok(Outcome::Replaced) => report.replaced.push(what.into()),
            Ok(Outcome::Differs) => {
                report.differ(format!(
                    "{what}: not the same in kvfs as in the source; pass --overwrite to replace \
                     it in kvfs"
                ));
            }
            Ok(Outcome::Removed) => {
                report.differ(format!(
                    "{what}: it was removed in kvfs; remove it in the source too, or pass {} or \
                     --skip-item. An import with --overwrite brings it back",
                    self.options.skip_syntax.word("users")
                ));
            }
            Err(error) if error.is_taken() => report.leave_behind(format!("{what}: {error}")),
            Err(error) => report.differ(format!(
                "{what}: {error}; pass {} to import without users",
                self.options.skip_syntax.word("users")
            )),
        }
        !matches!(outcome, Ok(Outcome::Differs | Outcome::Removed) | Err(_))
    }

    /// Returns what to do with an identity that is missing or different in kvfs. `path` is its IAM
    /// path, if it exists.
    fn decide(&self, path: Option<&str>) -> Result<Outcome> {
        match path {
            Some(path) if !path.starts_with(IMPORTED) => Err(Refusal::taken(
                "another one with this name was created in kvfs",
            )),
            None | Some(BEGUN) if self.options.only_compares => Err(Refusal::invalid(
                "not copied yet; an import without --compare copies it",
            )),
            None | Some(BEGUN) => Ok(Outcome::Copied),
            Some(_) if self.options.overwrites => Ok(Outcome::Replaced),
            Some(_) => Ok(Outcome::Differs),
        }
    }

    async fn policy(&self, name: &str, document: &Value) -> Result<Outcome> {
        let account = &self.account;
        let mut path = None;
        if let Some(arn) = account.own_policy(name).await? {
            if policy::sorted(&account.document(&arn).await?) == policy::sorted(document) {
                return Ok(Outcome::Equal);
            }
            path = arn.split_once(":policy").map(|parts| parts.1.to_string());
        }
        let outcome = self.decide(path.as_deref())?;
        match outcome {
            Outcome::Copied => {
                let text = document.to_string();
                let pairs = [
                    ("PolicyName", name),
                    ("Path", IMPORTED),
                    ("PolicyDocument", &text),
                ];
                account.0.iam("CreatePolicy", &pairs).await?;
            }
            Outcome::Replaced => account.put_policy(name, document).await?,
            Outcome::Equal | Outcome::Differs | Outcome::Removed => {}
        }
        Ok(outcome)
    }

    async fn group(&self, name: &str, policies: &[String]) -> Result<Outcome> {
        let arns = self.arns(policies)?;
        let account = &self.account;
        let found = account.find(Group(name)).await?;
        let path = found.as_ref().map(|node| node.get("Path"));
        if path == Some(IMPORTED) && is_same_set(&account.attached(Group(name)).await?, &arns) {
            return Ok(Outcome::Equal);
        }

        let outcome = self.decide(path)?;
        if matches!(outcome, Outcome::Copied | Outcome::Replaced) {
            if path.is_none() {
                account
                    .0
                    .iam("CreateGroup", &[("GroupName", name), ("Path", BEGUN)])
                    .await?;
            }
            account.set_policies(Group(name), &arns).await?;
            account
                .0
                .iam("UpdateGroup", &[("GroupName", name), ("NewPath", IMPORTED)])
                .await?;
        }
        Ok(outcome)
    }

    async fn user(&self, name: &str, wanted: &Wanted) -> Result<Outcome> {
        let account = &self.account;
        if let Some(group) = wanted
            .groups
            .iter()
            .find(|group| !self.groups.contains(group.as_str()))
        {
            return Err(Refusal::invalid(format!(
                "its group {group} is not the same in kvfs as in the source"
            )));
        }
        let arns = if name == OF_ROOT {
            Vec::from_iter(canned_arn("consoleAdmin"))
        } else {
            self.arns(&wanted.policies)?
        };
        let found = account.find(User(name)).await?;
        let path = found.as_ref().map(|node| node.get("Path"));
        if path == Some(IMPORTED) && self.is_same(name, wanted, &arns).await? {
            self.receipts.add(account, name).await?;
            return Ok(Outcome::Equal);
        }

        let outcome = match path {
            None if self.receipts.has(name) && self.options.overwrites => Outcome::Replaced,
            None if self.receipts.has(name) => Outcome::Removed,
            _ => self.decide(path)?,
        };
        if matches!(outcome, Outcome::Copied | Outcome::Replaced) {
            let (action, field) =
                path.map_or(("CreateUser", "Path"), |_| ("UpdateUser", "NewPath"));
            account
                .0
                .iam(action, &[("UserName", name), (field, BEGUN)])
                .await?;
            self.write(name, wanted, &arns).await?;
            account
                .0
                .iam("UpdateUser", &[("UserName", name), ("NewPath", IMPORTED)])
                .await?;
            self.receipts.add(account, name).await?;
        }
        Ok(outcome)
    }

    fn arns(&self, policies: &[String]) -> Result<Vec<String>> {
        let arn = |name: &String| {
            let own = self.policies.get(name.as_str()).cloned();
            own.unwrap_or_else(|| canned_arn(name)).ok_or_else(|| {
                Refusal::invalid(format!(
                    "its policy {name} is not the same in kvfs as in the source"
                ))
            })
        };
        policies.iter().map(arn).collect()
    }

    async fn is_same(&self, name: &str, wanted: &Wanted, arns: &[String]) -> Result<bool> {
        let account = &self.account;
        let keys = account.keys(name).await?;
        for key in &wanted.keys {
            if !self.has_key(&keys, key).await? {
                return Ok(false);
            }
        }
        Ok(keys.len() == wanted.keys.len()
            && account.is_enabled(name).await? == wanted.is_enabled
            && is_same_set(&account.attached(User(name)).await?, arns)
            && is_same_set(&account.groups_of(name).await?, &wanted.groups))
    }

    /// Returns whether an equal access key is among `keys`. IAM does not reveal secrets, so the
    /// secret is tested by signing a request with it. An inactive key cannot sign, so its secret is
    /// assumed to be equal.
    async fn has_key(&self, keys: &[Key], key: &Key) -> Result<bool> {
        let listed = |key: &Key| Key {
            secret: String::new(),
            policy: key.policy.as_ref().map(policy::sorted),
            ..key.clone()
        };
        if !keys.iter().any(|known| listed(known) == listed(key)) {
            return Ok(false);
        }
        let s3 = self
            .account
            .0
            .clone()
            .with_key(&key.id, key.secret.as_bytes())
            .testing_secret();
        match s3.iam("GetCallerIdentity", &[]).await {
            Err(NativeError::Refused { status, .. }) if status.is_client_error() => {
                Ok(!key.is_enabled)
            }
            signed => Ok(signed.map(|_| true)?),
        }
    }

    async fn write(&self, name: &str, wanted: &Wanted, arns: &[String]) -> Result<()> {
        let account = &self.account;
        let mut kept = Vec::new();
        for key in account.keys(name).await? {
            let same = wanted.keys.iter().find(|other| other.id == key.id);
            match same {
                Some(same) if self.has_key(std::slice::from_ref(&key), same).await? => {
                    kept.push(key.id)
                }
                _ => account.remove_key(name, &key.id).await?,
            }
        }
        if !wanted.is_enabled {
            account.set_enabled(name, false).await?;
        }

        let groups = account.groups_of(name).await?;
        for group in groups.iter().filter(|group| !wanted.groups.contains(group)) {
            account.set_member(group, name, false).await?;
        }
        for group in wanted.groups.iter().filter(|group| !groups.contains(group)) {
            account.set_member(group, name, true).await?;
        }
        account.set_policies(User(name), arns).await?;
        if wanted.is_enabled {
            account.set_enabled(name, true).await?;
        }
        for key in wanted.keys.iter().filter(|key| !kept.contains(&key.id)) {
            account.import_key(name, key).await?;
        }
        Ok(())
    }

    /// Reports the imported users that the source no longer has, or removes them.
    async fn find_surplus(&mut self, plan: &Plan) -> Result<()> {
        let imported = self
            .account
            .0
            .iam_list("ListUsers", &[("PathPrefix", IMPORTED)], "Users")
            .await?;
        for name in imported.iter().map(|user| user.get("UserName")) {
            if plan.users.contains_key(name) {
                continue;
            }
            if self.options.deletes {
                self.receipts.remove(&self.account, name).await?;
                self.account.remove(User(name)).await?;
                self.report.deleted += 1;
            } else {
                self.report.differ(format!(
                    "the user {name} is not in the source, or was skipped; an import with \
                     --delete removes it from kvfs"
                ));
            }
        }
        Ok(())
    }
}

fn is_same_set(one: &[String], other: &[String]) -> bool {
    BTreeSet::from_iter(one) == BTreeSet::from_iter(other)
}
