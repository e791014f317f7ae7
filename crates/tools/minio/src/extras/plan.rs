//! Decides which of MinIO's users, groups, policies and service accounts are copied to kvfs, and in
//! which form. It needs no store.
//!
//! Leaving an item out must never give anybody a permission. So if an item that is left out may
//! contain a `Deny`, all identities that are subject to it are left out too.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use admin_api::keys::NewAccessKey;
use iam::credentials::TEMPORARY;
use iam::{ADMIN, MAX_ATTACHED, MAX_GROUPS};
use serde_json::Value;

use crate::account::{Key, OF_ROOT, canned_arn};
use crate::blocker::{Blocker, Kind, Skips};
use crate::error::{Refusal, Result};
use crate::identities::{Identities, Mapping, User};
use crate::{names, policy};

/// The identities as they should be in kvfs, by their names in kvfs.
#[derive(Default)]
pub(super) struct Plan {
    pub policies: BTreeMap<String, Value>,
    /// The names of each group's policies.
    pub groups: BTreeMap<String, Vec<String>>,
    pub users: BTreeMap<String, Wanted>,
    /// The items that cannot be copied, and that the user has not chosen to skip.
    pub blockers: Vec<Blocker>,
    pub left_behind: Vec<String>,
}

/// A user as it should be.
#[derive(Default)]
pub(super) struct Wanted {
    pub is_enabled: bool,
    pub policies: Vec<String>,
    pub groups: Vec<String>,
    pub keys: Vec<Key>,
}

struct Planner<'a> {
    source: &'a Identities,
    skips: &'a Skips,
    plan: Plan,
    /// The names in kvfs for each item of MinIO. An item that is left out has none.
    copies: BTreeMap<(Kind, String), Vec<String>>,
    /// The names that are in use, in lower case.
    taken: BTreeSet<(Kind, String)>,
}

impl Plan {
    /// Plans the copy of `source`. `root` is the id of MinIO's root key.
    pub fn new(source: &Identities, skips: &Skips, root: Option<&str>) -> Self {
        let mut planner = Planner {
            source,
            skips,
            plan: Self::default(),
            copies: BTreeMap::new(),
            taken: BTreeSet::from([(Kind::User, OF_ROOT.to_string())]),
        };
        for item in &source.unreadable {
            planner.leave_out(item.kind, &item.name, &item.reason);
        }
        for (name, document) in source.own_policies() {
            planner.add(Kind::Policy, name, |planner| planner.policy(name, document));
        }
        for name in source.groups.keys() {
            planner.add(Kind::Group, name, |planner| planner.group(name));
        }
        for (name, user) in &source.users {
            planner.add(Kind::User, name, |planner| planner.user(name, user));
        }
        for id in source.service_accounts.keys() {
            planner.add(Kind::Key, id, |planner| planner.service_account(id, root));
        }
        planner.plan
    }
}

impl<'a> Planner<'a> {
    /// Plans one item. `work` returns the item's names in kvfs.
    fn add(&mut self, kind: Kind, name: &str, work: impl FnOnce(&mut Self) -> Result<Vec<String>>) {
        if self.source.is_unreadable(kind, name) {
            return;
        }
        let planned = if self.skips.has(kind, name) {
            Err(Refusal::invalid("it is skipped"))
        } else {
            work(self)
        };
        match planned {
            Ok(copies) => {
                self.copies.insert((kind, name.into()), copies);
            }
            Err(error) => self.leave_out(kind, name, error),
        }
    }

    fn leave_out(&mut self, kind: Kind, name: &str, reason: impl Display) {
        self.copies.insert((kind, name.into()), Vec::new());
        if self.skips.has(kind, name) {
            self.note(kind, name, reason);
        } else {
            self.plan.blockers.push(Blocker::new(kind, name, reason));
        }
    }

    fn note(&mut self, kind: Kind, name: &str, text: impl Display) {
        self.plan
            .left_behind
            .push(format!("the {} {name}: {text}", kind.word()));
    }

    fn policy(&mut self, name: &str, document: &Value) -> Result<Vec<String>> {
        if policy::allows_administration(document) {
            self.note(Kind::Policy, name, "its actions of admin: and kms:");
        }
        let documents = self.parts(Kind::Policy, name, &policy::translate(document.clone()))?;
        let local = self.take_name(Kind::Policy, name, names::MAX_POLICY);
        let mut copies = vec![local.clone()];
        for number in 2..=documents.len() {
            let part = names::of_part(&local, number);
            copies.push(self.take_name(Kind::Policy, &part, names::MAX_POLICY));
        }
        self.plan
            .policies
            .extend(copies.iter().cloned().zip(documents));
        Ok(copies)
    }

    fn group(&mut self, name: &str) -> Result<Vec<String>> {
        if !self.source.groups[name].is_enabled() {
            self.note(
                Kind::Group,
                name,
                "it is disabled, so it has no policies here",
            );
        }
        let Some(policies) = self.attached(Kind::Group, name, &self.policies_of_group(name))?
        else {
            return Ok(Vec::new());
        };
        let local = self.take_name(Kind::Group, name, names::MAX_HOLDER);
        self.plan.groups.insert(local.clone(), policies);
        Ok(vec![local])
    }

    fn user(&mut self, name: &str, user: &User) -> Result<Vec<String>> {
        let mapping = self.source.of_users.get(name);
        let mut applying: Vec<_> = mapping.into_iter().flat_map(Mapping::names).collect();
        let Some(policies) = self.attached(Kind::User, name, &applying)? else {
            return Ok(Vec::new());
        };
        let mut groups = Vec::new();
        for group in self.source.possible_groups_of(name) {
            let inherited = self.policies_of_group(group);
            let copies = self.copies_of(Kind::Group, group);
            let may_deny = self.source.unreadable_mappings.contains(group)
                || inherited.iter().any(|policy| self.may_deny(policy));
            if copies.is_empty() && may_deny {
                let reason = format!("the group {group} is left out, and may have a Deny for it");
                self.note(Kind::User, name, reason);
                return Ok(Vec::new());
            }
            groups.extend(copies);
            applying.extend(inherited);
        }
        check_count(groups.len(), MAX_GROUPS, "groups")?;

        let local = self.take_name(Kind::User, name, names::MAX_HOLDER);
        let mut documents = applying
            .iter()
            .filter_map(|policy| self.source.policies.get(*policy));
        if local != name && documents.any(depends_on_name) {
            return Err(Refusal::invalid(
                "it needs another name in kvfs, and one of its policies depends on the name",
            ));
        }
        let mut key = Key {
            id: name.into(),
            secret: user.secret_key.clone(),
            is_enabled: user.is_enabled(),
            ..Key::default()
        };
        if !domain::secret::is_access_key_id(name) {
            self.note(
                Kind::User,
                name,
                format!("its access key id, which is {local} here"),
            );
            key.id.clone_from(&local);
        }
        check_key(&key)?;
        let wanted = Wanted {
            is_enabled: user.is_enabled(),
            policies,
            groups,
            keys: vec![key],
        };
        self.plan.users.insert(local.clone(), wanted);
        Ok(vec![local])
    }

    fn service_account(&mut self, id: &str, root: Option<&str>) -> Result<Vec<String>> {
        let source = self.source;
        let account = &source.service_accounts[id];
        let parent = account.parent.as_str();
        let user = self.copies_of(Kind::User, parent).pop();
        if user.is_none() && self.copies.contains_key(&(Kind::User, parent.to_string())) {
            self.note(Kind::Key, id, format!("its user {parent} is left out"));
            return Ok(Vec::new());
        }

        let mut key = account.key();
        check_key(&key)?;
        if let Some(limit) = key.policy.take() {
            if user.as_ref().is_some_and(|local| local != parent) && depends_on_name(&limit) {
                return Err(Refusal::invalid(
                    "its policy depends on the name of its user, who has a different name in kvfs",
                ));
            }
            let mut documents = self.parts(Kind::Key, id, &limit)?;
            if documents.len() > 1 {
                return Err(Refusal::invalid("its policy is too long"));
            }
            key.policy = documents.pop();
        }
        let Some(user) = user.or((Some(parent) == root).then(|| OF_ROOT.to_string())) else {
            let reason =
                format!("{parent} is not a user of MinIO, and not the root key of this import");
            self.note(Kind::Key, id, reason);
            return Ok(Vec::new());
        };
        if user == OF_ROOT && source.is_root_disabled {
            key.is_enabled = false;
        }
        // All other users are already planned. Only the user for the root key's service accounts is
        // created here.
        let wanted = self.plan.users.entry(user).or_insert_with(|| Wanted {
            is_enabled: true,
            ..Wanted::default()
        });
        wanted.keys.push(key);
        Ok(vec![id.into()])
    }

    fn parts(&mut self, kind: Kind, name: &str, document: &Value) -> Result<Vec<Value>> {
        let parts = policy::parts::of(document)?;
        for statement in parts.left_behind {
            self.note(kind, name, statement);
        }
        Ok(parts.documents)
    }

    /// Returns the kvfs names of a user's or group's policies, or `None` if that user or group must
    /// be left out.
    fn attached(
        &mut self,
        kind: Kind,
        holder: &str,
        policies: &[&str],
    ) -> Result<Option<Vec<String>>> {
        let mut all = Vec::new();
        for name in policies {
            let copies = self.copies_of(Kind::Policy, name);
            if copies.is_empty() && self.may_deny(name) {
                self.note(
                    kind,
                    holder,
                    format!("its policy {name} is left out, and may have a Deny"),
                );
                return Ok(None);
            }
            if *name == "diagnostics" {
                self.note(kind, holder, "its policy diagnostics");
            }
            all.extend(copies);
        }
        check_count(all.len(), MAX_ATTACHED, "policies")?;
        Ok(Some(all))
    }

    fn copies_of(&self, kind: Kind, name: &str) -> Vec<String> {
        match self.copies.get(&(kind, name.to_string())) {
            Some(copies) => copies.clone(),
            None if kind == Kind::Policy
                && canned_arn(name).is_some()
                && !self.skips.has(kind, name) =>
            {
                vec![name.into()]
            }
            // MinIO ignores names that have no policy.
            None => Vec::new(),
        }
    }

    fn policies_of_group(&self, name: &str) -> Vec<&'a str> {
        let source = self.source;
        let is_enabled = source
            .groups
            .get(name)
            .is_none_or(|group| group.is_enabled());
        let mapping = source.of_groups.get(name).filter(|_| is_enabled);
        mapping.into_iter().flat_map(Mapping::names).collect()
    }

    fn may_deny(&self, name: &str) -> bool {
        let denies = |document: &Value| {
            document.get("Statement").is_none()
                || policy::statements(document)
                    .iter()
                    .any(|statement| statement["Effect"] != "Allow")
        };
        self.source.is_unreadable(Kind::Policy, name)
            || self.source.policies.get(name).is_some_and(denies)
    }

    /// Reserves and returns a valid IAM name for an item. IAM ignores case, so the name differs
    /// from all earlier ones of its kind in more than that.
    fn take_name(&mut self, kind: Kind, name: &str, max_length: usize) -> String {
        let mut local = names::local(name, max_length);
        while !self.taken.insert((kind, local.to_ascii_lowercase())) {
            local = names::substitute(&local);
        }
        if local != name {
            self.note(kind, name, format!("its name, which is {local} here"));
        }
        local
    }
}

/// Returns whether a policy has `aws:username` or `aws:userid`.
fn depends_on_name(policy: &Value) -> bool {
    let text = policy.to_string().to_ascii_lowercase();
    text.contains("aws:username") || text.contains("aws:userid")
}

fn check_count(count: usize, limit: usize, what: &str) -> Result<()> {
    if count > limit {
        return Err(Refusal::invalid(format!(
            "it has {count} {what}, and the limit is {limit}"
        )));
    }
    Ok(())
}

fn check_key(key: &Key) -> Result<()> {
    if key.id.starts_with(TEMPORARY) {
        return Err(Refusal::invalid(format!(
            "only temporary keys begin with {TEMPORARY}"
        )));
    }
    let new = NewAccessKey {
        id: key.id.clone(),
        secret: key.secret.clone(),
        user: ADMIN.into(),
    };
    new.problem()
        .map_or(Ok(()), |problem| Err(Refusal::invalid(problem)))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn document(effect: &str, path: &str) -> Value {
        let resource = format!("arn:aws:s3:::{path}");
        json!({"Statement": [{"Effect": effect, "Action": "s3:PutObject", "Resource": resource}]})
    }

    /// Both users have `open`. `guard` applies to ann directly, and to bob through a group.
    fn source() -> Identities {
        let user = json!({"secretKey": "long-enough", "status": "on"});
        let policies = json!({"open": document("Allow", "*"), "guard": document("Deny", "b/*")});
        let of_users = json!({"ann": {"policy": "open,guard"}, "bob": {"policy": "open"}});
        Identities {
            policies: from_value(policies).unwrap(),
            users: from_value(json!({"ann": user, "bob": user})).unwrap(),
            groups: from_value(json!({"staff": {"status": "on", "members": ["bob"]}})).unwrap(),
            of_users: from_value(of_users).unwrap(),
            of_groups: from_value(json!({"staff": {"policy": "guard"}})).unwrap(),
            ..Identities::default()
        }
    }

    /// Returns the users that are copied, and then the blockers.
    fn outcome(source: &Identities, skips: &str) -> String {
        let plan = Plan::new(source, &Skips::parse(skips).unwrap(), None);
        let blockers = plan.blockers.iter().map(Blocker::item);
        Vec::from_iter(plan.users.keys().cloned().chain(blockers)).join(" ")
    }

    #[test]
    fn nobody_is_copied_without_a_denial() {
        for (skips, users) in [
            ("", "ann bob"),
            ("policy:open", "ann bob"),
            ("policy:guard", ""),
            ("group:staff", "ann"),
            ("user:ann", "bob"),
        ] {
            assert_eq!(outcome(&source(), skips), users, "{skips}");
        }
    }

    #[test]
    fn an_unreadable_group_can_have_any_member() {
        let mut source = source();
        source.groups.clear();
        source
            .unreadable
            .push(Blocker::new(Kind::Group, "staff", "damaged"));
        assert_eq!(outcome(&source, ""), "group:staff");
        assert_eq!(outcome(&source, "group:staff"), "");
        source.of_groups.clear();
        assert_eq!(outcome(&source, "group:staff"), "ann bob");
    }

    #[test]
    fn only_an_allow_is_dropped_from_a_policy() {
        for (effect, expected) in [("Allow", "ann bob"), ("Deny", "policy:guard")] {
            let mut source = source();
            source
                .policies
                .insert("guard".into(), document(effect, "${ldap:username}/*"));
            assert_eq!(outcome(&source, ""), expected);
        }
    }

    #[test]
    fn a_new_name_escapes_no_denial() {
        let mut source = source();
        let user = source.users.remove("ann").unwrap();
        source.users.insert("a n".into(), user);
        let mapping = source.of_users.remove("ann").unwrap();
        source.of_users.insert("a n".into(), mapping);
        assert!(outcome(&source, "").starts_with("a-n-"));
        source
            .policies
            .insert("guard".into(), document("Deny", "b/${aws:username}"));
        assert_eq!(outcome(&source, ""), "bob user:a%20n");
    }

    #[test]
    fn a_long_policy_keeps_all_its_resources() {
        let resources: Vec<_> = (0..2000)
            .map(|nth| format!("arn:aws:s3:::b/{nth}"))
            .collect();
        let mut source = source();
        source.policies.get_mut("guard").unwrap()["Statement"][0]["Resource"] = json!(resources);
        let plan = Plan::new(&source, &Skips::default(), None);
        let parts = &plan.groups["staff"];
        let statements = parts
            .iter()
            .flat_map(|name| policy::statements(&plan.policies[name]));
        let found: Vec<_> = statements
            .flat_map(|statement| policy::texts(&statement["Resource"]))
            .collect();
        assert!(parts.len() > 1);
        assert_eq!(found, resources);
    }
}
