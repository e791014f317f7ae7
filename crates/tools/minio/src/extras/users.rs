//! Copies policies, groups and users, in this order.
//!
//! A user comes only with all its policies and groups, because a missing one could have a `Deny`.
//! Each copy has a path that marks it, so the identities that were made here stay as they are. A
//! user has another path until it is complete, so an interrupted import continues with it.

use std::collections::{BTreeMap, BTreeSet};

use client::{ErrorCode, NativeError};
use serde_json::Value;
use transfer::{Options, Report};

use super::Extras;
use crate::account::Holder::{Group, User};
use crate::account::{Account, Key, OF_ROOT, canned_arn};
use crate::error::{Refusal, Result};
use crate::identities::{Identities, Mapping};
use crate::policy;

/// The paths of imported identities.
const IMPORTED: &str = "/imported/";
const BEGUN: &str = "/imported/begun/";

/// A user as it should be.
#[derive(Default)]
struct Wanted {
    is_enabled: bool,
    policies: Vec<String>,
    groups: Vec<String>,
    keys: Vec<Key>,
}

/// The result for one identity.
enum Outcome {
    Equal,
    Copied,
    Replaced,
    Differs,
}

struct Work<'a> {
    account: Account,
    options: &'a Options,
    source: &'a Identities,
    /// The ARN of each policy that is the same here. `None` for those that are not.
    policies: BTreeMap<&'a str, Option<String>>,
    /// The groups that are the same here.
    groups: BTreeSet<&'a str>,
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
    let mut work = Work {
        account,
        options: &extras.options,
        source,
        policies: BTreeMap::new(),
        groups: BTreeSet::new(),
        report,
    };

    for (name, document) in source.own_policies() {
        let outcome = work.policy(name, document).await;
        let arn = work.account.own_policy(name).await.ok().flatten();
        let is_same = work.note(&format!("the policy {name}"), outcome);
        work.policies.insert(name, arn.filter(|_| is_same));
    }
    for name in source.groups.keys() {
        let outcome = work.group(name).await;
        if work.note(&format!("the group {name}"), outcome) {
            work.groups.insert(name);
        }
    }
    let has_root_keys = work.leave_others_behind(extras.root.as_deref());
    let users = source
        .users
        .keys()
        .map(|name| (name.as_str(), name.as_str()));
    let root = extras
        .root
        .as_deref()
        .filter(|_| has_root_keys)
        .map(|root| (OF_ROOT, root));
    for (name, parent) in users.chain(root) {
        let outcome = work.user(name, parent).await;
        work.note(&format!("the user {name}"), outcome);
    }
    if let Err(error) = work.find_surplus(has_root_keys).await {
        work.note("the users that MinIO no longer has", Err(error));
    }
}

impl Work<'_> {
    /// Counts an outcome. Returns whether the identity is now the same here.
    fn note(&mut self, what: &str, outcome: Result<Outcome>) -> bool {
        let report = &mut *self.report;
        match &outcome {
            Ok(Outcome::Equal) => report.equal += 1,
            Ok(Outcome::Copied) => report.copied += 1,
            Ok(Outcome::Replaced) => report.replaced.push(what.into()),
            Ok(Outcome::Differs) => {
                report.differ(format!(
                    "{what}: not the same here, and --overwrite replaces it"
                ));
            }
            Err(error) if error.is_taken() => report.leave_behind(format!("{what}: {error}")),
            Err(error) => report.differ(format!("{what}: {error}; --skip users accepts that")),
        }
        !matches!(outcome, Ok(Outcome::Differs) | Err(_))
    }

    /// Returns what to do with an identity that is not the same here. `path` is its path, if it
    /// exists.
    fn decide(&self, path: Option<&str>) -> Result<Outcome> {
        match path {
            Some(path) if !path.starts_with(IMPORTED) => {
                Err(Refusal::taken("another one with this name was made here"))
            }
            None | Some(BEGUN) if self.options.only_compares => {
                Err(Refusal::invalid("not copied yet"))
            }
            None | Some(BEGUN) => Ok(Outcome::Copied),
            Some(_) if self.options.overwrites => Ok(Outcome::Replaced),
            Some(_) => Ok(Outcome::Differs),
        }
    }

    async fn policy(&mut self, name: &str, document: &Value) -> Result<Outcome> {
        if policy::allows_administration(document) {
            self.report
                .leave_behind(format!("the policy {name}: its actions of admin: and kms:"));
        }
        let (account, document) = (&self.account, policy::translate(document.clone()));
        let mut path = None;
        if let Some(arn) = account.own_policy(name).await? {
            if policy::sorted(&account.document(&arn).await?) == policy::sorted(&document) {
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
            Outcome::Replaced => account.put_policy(name, &document).await?,
            Outcome::Equal | Outcome::Differs => {}
        }
        Ok(outcome)
    }

    async fn group(&mut self, name: &str) -> Result<Outcome> {
        let mut arns = self.arns(self.source.of_groups.get(name))?;
        if !self.source.groups[name].is_enabled() {
            self.report.leave_behind(format!(
                "the group {name} is disabled, so it has no policies here"
            ));
            arns.clear();
        }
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

    /// `parent` is the name that its service accounts have for it.
    async fn user(&self, name: &str, parent: &str) -> Result<Outcome> {
        let account = &self.account;
        let wanted = self.wanted(name, parent)?;
        let found = account.find(User(name)).await?;
        let path = found.as_ref().map(|node| node.get("Path"));
        if path == Some(IMPORTED) && self.is_same(name, &wanted).await? {
            return Ok(Outcome::Equal);
        }

        let outcome = self.decide(path)?;
        if matches!(outcome, Outcome::Copied | Outcome::Replaced) {
            let (action, field) =
                path.map_or(("CreateUser", "Path"), |_| ("UpdateUser", "NewPath"));
            account
                .0
                .iam(action, &[("UserName", name), (field, BEGUN)])
                .await?;
            self.write(name, &wanted).await?;
            account
                .0
                .iam("UpdateUser", &[("UserName", name), ("NewPath", IMPORTED)])
                .await?;
        }
        Ok(outcome)
    }

    fn wanted(&self, name: &str, parent: &str) -> Result<Wanted> {
        let source = self.source;
        let accounts = source
            .service_accounts
            .values()
            .filter(|account| account.parent == parent);
        let mut wanted = Wanted {
            keys: accounts.map(|account| account.key()).collect(),
            ..Wanted::default()
        };
        if name != parent {
            let policies = Vec::from_iter(canned_arn("consoleAdmin"));
            return Ok(Wanted {
                is_enabled: true,
                policies,
                ..wanted
            });
        }
        if name.eq_ignore_ascii_case(OF_ROOT) {
            return Err(Refusal::invalid(
                "this name is for the service accounts of the root key",
            ));
        }

        let user = &source.users[name];
        wanted.is_enabled = user.is_enabled();
        wanted.policies = self.arns(source.of_users.get(name))?;
        let own = Key {
            id: name.into(),
            secret: user.secret_key.clone(),
            is_enabled: wanted.is_enabled,
            ..Key::default()
        };
        wanted.keys.insert(0, own);
        for (group, found) in &source.groups {
            if found.members.iter().flatten().any(|member| member == name) {
                if !self.groups.contains(group.as_str()) {
                    return Err(Refusal::invalid(format!(
                        "its group {group} is not the same here"
                    )));
                }
                wanted.groups.push(group.clone());
            }
        }
        Ok(wanted)
    }

    /// Returns the ARNs of the policies in a mapping. MinIO ignores names that have no policy.
    fn arns(&self, mapping: Option<&Mapping>) -> Result<Vec<String>> {
        let arn = |name: &str| match self.policies.get(name) {
            Some(Some(arn)) => Some(Ok(arn.clone())),
            Some(None) => Some(Err(Refusal::invalid(format!(
                "its policy {name} is not the same here"
            )))),
            None => canned_arn(name).map(Ok),
        };
        mapping
            .into_iter()
            .flat_map(Mapping::names)
            .filter_map(arn)
            .collect()
    }

    async fn is_same(&self, name: &str, wanted: &Wanted) -> Result<bool> {
        let account = &self.account;
        let keys = account.keys(name).await?;
        for key in &wanted.keys {
            if !self.has_key(&keys, key).await? {
                return Ok(false);
            }
        }
        Ok(keys.len() == wanted.keys.len()
            && account.is_enabled(name).await? == wanted.is_enabled
            && is_same_set(&account.attached(User(name)).await?, &wanted.policies)
            && is_same_set(&account.groups_of(name).await?, &wanted.groups))
    }

    /// Returns whether a key is among `keys`. Only a signature shows whether it has the same
    /// secret, so that of an inactive key is not compared.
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
            .with_key(&key.id, key.secret.as_bytes());
        match s3.iam("GetCallerIdentity", &[]).await {
            Err(NativeError::Refused { status, .. }) if status.is_client_error() => {
                Ok(!key.is_enabled)
            }
            signed => Ok(signed.map(|_| true)?),
        }
    }

    async fn write(&self, name: &str, wanted: &Wanted) -> Result<()> {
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
        account.set_policies(User(name), &wanted.policies).await?;
        if wanted.is_enabled {
            account.set_enabled(name, true).await?;
        }
        for key in wanted.keys.iter().filter(|key| !kept.contains(&key.id)) {
            account.put_key(name, key).await?;
        }
        Ok(())
    }

    /// Names the service accounts that have no user. Returns whether the root key has some.
    fn leave_others_behind(&mut self, root: Option<&str>) -> bool {
        let source = self.source;
        let without_user = source
            .service_accounts
            .iter()
            .filter(|entry| !source.users.contains_key(&entry.1.parent));
        let (of_root, others): (Vec<_>, Vec<_>) =
            without_user.partition(|entry| Some(&*entry.1.parent) == root);
        for (id, account) in others {
            self.report.leave_behind(format!(
                "the service account {id}: {} is not a user of MinIO, and not the root key \
                 of this import",
                account.parent
            ));
        }
        !of_root.is_empty()
    }

    /// Reports the imported users that the source no longer has, or removes them.
    async fn find_surplus(&mut self, has_root_keys: bool) -> Result<()> {
        let imported = self
            .account
            .0
            .iam_list("ListUsers", &[("PathPrefix", IMPORTED)], "Users")
            .await?;
        for name in imported.iter().map(|user| user.get("UserName")) {
            if self.source.users.contains_key(name) || name == OF_ROOT && has_root_keys {
                continue;
            }
            if self.options.deletes {
                self.account.remove(User(name)).await?;
                self.report.deleted += 1;
            } else {
                self.report.differ(format!(
                    "the user {name} is not in the source; --delete removes it here"
                ));
            }
        }
        Ok(())
    }
}

fn is_same_set(one: &[String], other: &[String]) -> bool {
    BTreeSet::from_iter(one) == BTreeSet::from_iter(other)
}
