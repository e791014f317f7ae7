//! Works out the writes for a change of who may use a bucket, and the settings that they leave.
//!
//! A policy is never written back unchanged, because the server takes that as the order to pass the
//! statements of removed users on to new users with the same names.

use iam::access::acl;
use iam::access::grants::{PUBLIC, USER, statements_in};
use iam::access::policy::{MANAGED_SID, Names, Policy, is_managed_public};
use iam::access::{Ownership, PublicAccess};
use s3_wire::plans::access::{BucketChange, Grantee, Outcome, Permission};
use serde_json::Value;

use super::public;
use super::statements::{are_unedited, for_name, policy_with};
use super::writes::{Reversible, Write};
use crate::model::Bucket;

/// A change of one bucket, worked out.
pub(super) struct Draft<'a> {
    name: &'a str,
    names: &'a dyn Names,
    /// The settings after the writes.
    pub bucket: Bucket,
    pub writes: Vec<Reversible>,
    pub changes: Vec<String>,
    pub warnings: Vec<String>,
}

/// Returns the name of a grantee in the `Sid` of its statement, and on the command line.
pub(super) fn full_name(grantee: &Grantee) -> String {
    match grantee {
        Grantee::Public => PUBLIC.into(),
        Grantee::User(name) => format!("{USER}{name}"),
        Grantee::Account(name) | Grantee::Named(name) => name.clone(),
    }
}

/// Returns whether a statement was generated for a grantee. IAM ignores the case of users' names.
pub(super) fn is_for(statement: &Value, grantee: &Grantee, bucket: &str) -> bool {
    let sid = statement["Sid"].as_str().unwrap_or_default();
    let own = format!("{MANAGED_SID}{}", full_name(grantee));
    match grantee {
        Grantee::Public => is_managed_public(statement, bucket),
        Grantee::User(_) => sid.eq_ignore_ascii_case(&own),
        Grantee::Account(_) | Grantee::Named(_) => sid == own,
    }
}

/// Returns the beginning of the keys that a change of public access is about.
pub(super) fn prefix_of(change: &BucketChange) -> String {
    let folder = change.folder.as_deref();
    folder.map_or_else(String::new, |folder| {
        format!("{}/", folder.trim_end_matches('/'))
    })
}

impl<'a> Draft<'a> {
    /// Works out a change whose names were looked up.
    pub fn of(
        name: &'a str,
        bucket: &Bucket,
        change: &BucketChange,
        names: &'a dyn Names,
    ) -> Result<Self, Outcome> {
        let mut draft = Self {
            name,
            names,
            bucket: bucket.clone(),
            writes: Vec::new(),
            changes: Vec::new(),
            warnings: Vec::new(),
        };
        if let Some(text) = &change.policy {
            draft.replace_policy(text)?;
            return Ok(draft);
        }

        // The public access block refuses a public policy. So it is removed before the policy
        // changes, and set afterwards.
        if change.block == Some(false) {
            draft.set_block(None, "remove the public access block");
        }
        draft.edit_policy(change)?;
        if change.make_private && change.folder.is_none() {
            draft.make_acl_private();
        }
        if change.block == Some(true) {
            draft.set_block(Some(PublicAccess::BLOCKED), "set the public access block");
        }
        Ok(draft)
    }

    fn replace_policy(&mut self, text: &str) -> Result<(), Outcome> {
        let new = (!text.trim().is_empty()).then(|| text.to_string());
        let meaning = |text: &str| serde_json::from_str::<Value>(text).ok();
        if new.as_deref().map(meaning) == self.policy_text().as_deref().map(meaning) {
            return Ok(());
        }
        let verb = if new.is_some() { "replace" } else { "remove" };
        self.changes.push(format!("{verb} the policy"));
        self.set_policy(new, None)
    }

    fn edit_policy(&mut self, change: &BucketChange) -> Result<(), Outcome> {
        let text = self.policy_text();
        let old = statements_in(text.as_deref().unwrap_or_default());

        // Set the statements of removed users aside, if the change names them. Writing one again
        // would give it to the new user of that name, so an undo must not bring it back.
        let named = || (change.read.iter().chain(&change.write)).chain(&change.remove);
        let is_orphan = |at: usize, statement: &Value| {
            let policy = self.bucket.policy.as_ref();
            named().any(|grantee| is_for(statement, grantee, self.name))
                && policy.is_some_and(|policy| policy.names_former_holder(at, self.names))
        };
        let mut orphans = Vec::new();
        let mut kept = Vec::new();
        for (at, statement) in old.into_iter().enumerate() {
            if is_orphan(at, &statement) {
                orphans.push(statement);
            } else {
                kept.push(statement);
            }
        }
        for orphan in &orphans {
            let sid = &orphan["Sid"];
            self.changes
                .push(format!("remove the statement {sid} of a former user"));
        }

        let mut statements = kept.clone();
        self.withdraw(&mut statements, change);
        self.grant(&mut statements, change);

        // A name stays bound to its former user while its statement exists. So remove that
        // statement with a write of its own, before the new user gets one.
        let restorable = policy_with(text.as_deref(), &kept);
        let mut given = change.read.iter().chain(&change.write);
        if given.any(|grantee| orphans.iter().any(|old| is_for(old, grantee, self.name))) {
            self.set_policy(restorable.clone(), None)?;
        }
        let current = self.policy_text();
        let new = policy_with(current.as_deref(), &statements);
        if new == current {
            return Ok(());
        }
        let undo = (new != restorable).then(|| Write::Policy {
            old: new.clone(),
            new: restorable,
        });
        self.set_policy(new, undo)
    }

    fn withdraw(&mut self, statements: &mut Vec<Value>, change: &BucketChange) {
        for grantee in &change.remove {
            let is_theirs = |statement: &mut Value| is_for(statement, grantee, self.name);
            let removed: Vec<Value> = statements.extract_if(.., is_theirs).collect();
            if removed.is_empty() {
                continue;
            }
            let mut sentence = format!("remove the statement for {}", words(grantee));
            if let Some(public) = public::describe(&removed, self.name) {
                sentence += &format!(" ({public})");
                if change.block == Some(true) {
                    sentence += ", which unblocking does not bring back";
                }
            }
            self.changes.push(sentence);
        }

        if change.make_private {
            let prefix = prefix_of(change);
            for (at, statement) in std::mem::take(statements).into_iter().enumerate() {
                let rest = public::withdraw(&statement, self.name, &prefix);
                let which = match statement.get("Sid") {
                    Some(sid) => format!("the statement {sid}"),
                    None => format!("statement {}", at + 1),
                };
                if rest.is_empty() {
                    self.changes.push(format!("remove {which} from the policy"));
                } else if rest != [statement] {
                    let place = self.place(&prefix);
                    self.changes
                        .push(format!("take the public access to {place} out of {which}"));
                }
                statements.extend(rest);
            }
        }
    }

    fn grant(&mut self, statements: &mut Vec<Value>, change: &BucketChange) {
        let readers = change.read.iter();
        let readers = readers.filter(|grantee| !change.write.contains(grantee));
        let grants = (readers.map(|grantee| (grantee, Permission::Read)))
            .chain((change.write.iter()).map(|grantee| (grantee, Permission::Write)));
        for (grantee, permission) in grants {
            let before = statements.clone();
            let mut prefix = String::new();
            if *grantee == Grantee::Public {
                prefix = prefix_of(change);
                public::publish(statements, self.name, &prefix);
            } else {
                self.grant_by_name(statements, grantee, permission);
            }
            if *statements != before {
                let who = words(grantee);
                let place = self.place(&prefix);
                self.changes.push(format!("let {who} {permission} {place}"));
            }
        }
    }

    fn grant_by_name(&mut self, statements: &mut Vec<Value>, grantee: &Grantee, new: Permission) {
        let is_theirs = |statement: &Value| is_for(statement, grantee, self.name);
        let stored = Vec::from_iter(statements.iter().filter(|old| is_theirs(old)).cloned());
        let owner = &self.bucket.acl.owner;
        let generated = |permission| [for_name(self.name, owner, &full_name(grantee), permission)];
        let is_unedited = |permission| are_unedited(&stored, &generated(permission));
        if is_unedited(new) {
            return;
        }

        if !stored.is_empty() && !is_unedited(Permission::Read) && !is_unedited(Permission::Write) {
            let who = words(grantee);
            self.warnings
                .push(format!("this replaces the edited statement for {who}"));
        }
        statements.retain(|statement| !is_theirs(statement));
        statements.extend(generated(new));
    }

    fn make_acl_private(&mut self) {
        let old = self.bucket.acl.clone();
        if self.bucket.ownership == Some(Ownership::BucketOwnerEnforced) {
            return;
        }
        let grants = &mut self.bucket.acl.grants;
        grants.retain(|(grantee, _)| *grantee != acl::Grantee::Everybody);
        if self.bucket.acl != old {
            self.changes
                .push("remove the grants to everybody from the ACL of the bucket".into());
            self.writes.push(Reversible {
                write: Write::Acl(self.bucket.acl.clone()),
                undo: Some(Write::Acl(old)),
            });
        }
    }

    fn set_block(&mut self, block: Option<PublicAccess>, sentence: &str) {
        let old = std::mem::replace(&mut self.bucket.public_access, block);
        if old != block {
            self.changes.push(sentence.into());
            self.writes.push(Reversible {
                write: Write::Block(block),
                undo: Some(Write::Block(old)),
            });
        }
    }

    fn set_policy(&mut self, new: Option<String>, undo: Option<Write>) -> Result<(), Outcome> {
        let old = self.bucket.policy.take();
        if let Some(text) = new.clone() {
            let policy = Policy::for_bucket(text, old.as_ref(), &|arn| !arn.account.is_empty())
                .map_err(|error| Outcome::Invalid(error.message.into()))?;
            if policy.is_public() && self.bucket.rules().public_access.block_policy {
                return Err(Outcome::Refused(format!(
                    "the public access block of {} forbids a policy with a public statement",
                    self.name
                )));
            }
            self.bucket.policy = Some(policy.bound(old.as_ref(), self.names));
        }
        let old = old.map(|policy| policy.text().to_string());
        let write = Write::Policy { old, new };
        self.writes.push(Reversible { write, undo });
        Ok(())
    }

    fn policy_text(&self) -> Option<String> {
        let policy = self.bucket.policy.as_ref();
        policy.map(|policy| policy.text().to_string())
    }

    fn place(&self, prefix: &str) -> String {
        match prefix {
            "" => format!("the whole bucket {}", self.name),
            folder => format!("the folder {folder}"),
        }
    }
}

fn words(grantee: &Grantee) -> String {
    match grantee {
        Grantee::Public => "everybody".into(),
        Grantee::User(name) => format!("the user {name}"),
        Grantee::Account(name) | Grantee::Named(name) => format!("the account {name}"),
    }
}
