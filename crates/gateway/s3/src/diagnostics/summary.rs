//! The summary of a bucket, as far as a caller may see it.

use std::collections::BTreeSet;

use admin_api::buckets::summary::{
    BucketBrief, BucketSummary, Holder, MAX_HOLDERS, ObjectPermissions,
};
use admin_api::caller::AdminPermission;
use admin_api::status::warning::Step;
use domain::encryption::Encryption;
use domain::timestamp::rfc3339;
use iam::Identities;
use iam::access::policy::{Kind, Policy, is_managed_public};
use iam::access::{Caller, Ownership, PublicAccess, Scope};
use s3_wire::error::{Code, Result};
use serde_json::Value;

use super::is_word;
use crate::model::Versioning;
use crate::service::AdminCaller;
pub use crate::subject::Subject;
use crate::subject::{ANY_ACCOUNT, has_more, has_more_reach};

impl Subject<'_> {
    /// Returns the least invasive advice that would end the access of anonymous callers.
    pub fn step_to_private(&self) -> Step {
        let policy = self.policy_without_public();
        let anonymous = Caller::Anonymous;
        let mut survey = self.survey(&anonymous);
        survey.rules.policy = policy.as_ref();
        for (block, flag) in [
            (survey.rules.public_access, "--remove public"),
            (PublicAccess::BLOCKED, "--block-public"),
        ] {
            survey.rules.public_access = block;
            if survey.holder().text.is_empty() {
                return Step::run("unless that is intended, run", self.access_command(flag));
            }
        }

        // Blocking public access does not help here, for example because the statement is limited
        // to certain addresses, and so does not count as public.
        let because = self.holder(&anonymous).because.join(", and ");
        Step::by_hand(format!(
            "unless that is intended, edit the bucket policy: the cause is {because}"
        ))
    }

    /// Returns the bucket's entry in the caller's list of buckets, if the caller may see the
    /// bucket.
    pub fn listed(&self, who: &AdminCaller, has_history: bool) -> Option<BucketBrief> {
        let permission = who.decide(Scope::Account, "s3:ListAllMyBuckets", "arn:aws:s3:::*");
        let brief = self.brief(who, has_history);
        // List another account's bucket only if this caller has more permissions in it than any
        // stranger. Otherwise every account would learn the names of all public buckets.
        let is_for_caller = || {
            let anybody = self.holder(&Caller::Account(ANY_ACCOUNT.into()));
            brief.own.permissions != ObjectPermissions::default()
                && has_more(&brief.own, &anybody)
                && !self.budget.is_spent()
        };
        let is_listed = self.is_own(who) && permission.is_allowed()
            || !permission.is_denied() && is_for_caller();
        is_listed.then_some(brief)
    }

    /// Returns the summary, without the parts that the caller must still fetch from the metadata's
    /// coordinators.
    pub async fn summary(
        &self,
        store: &dyn Identities,
        who: &AdminCaller,
        prefix: &str,
        has_history: bool,
    ) -> Result<BucketSummary> {
        let brief = self.brief(who, has_history);
        if (brief.own.text.is_empty() || self.budget.is_spent())
            && who.permission < AdminPermission::Monitor
        {
            return Err(Code::AccessDenied.into());
        }
        let bucket = self.bucket;
        let may = |action| who.sees(self, action);

        let mut summary = BucketSummary {
            brief,
            actions: self.survey(&who.caller).actions(prefix),
            access: None,
            access_notes: Vec::new(),
            omits_users: false,
            restorable_since: None,
            encryption: may("s3:GetEncryptionConfiguration").then(|| self.encryption()),
            lock: may("s3:GetBucketObjectLockConfiguration").then(|| self.lock()),
            website_url: None,
            quota: None,
            redundancy: None,
            lifecycle_rules: may("s3:GetLifecycleConfiguration").then_some(bucket.lifecycle.len()),
            cors_rules: may("s3:GetBucketCORS").then_some(bucket.cors.len()),
            notification_rules: may("s3:GetBucketNotification")
                .then_some(bucket.notifications.len()),
        };
        if who.sees_accounts(self) {
            let sees_users = who.sees_users(self);
            let holders = self.holders(store, sees_users).await?;
            summary.access_notes = self.notes(&holders, sees_users);
            summary.omits_users = !sees_users;
            summary.access = Some(holders);
        }
        Ok(summary)
    }

    /// Returns who has access to the bucket: the public, the owner, and everybody whose permissions
    /// do not already follow from those two.
    async fn holders(&self, store: &dyn Identities, sees_users: bool) -> Result<Vec<Holder>> {
        let directory = store.fresh_directory().await?;
        let owner = &self.bucket.acl.owner;
        let public = self.holder(&Caller::Anonymous);
        let anybody = self.holder(&Caller::Account(ANY_ACCOUNT.into()));
        let mut holders = Vec::from_iter(self.public());
        if has_more(&anybody, &public) {
            holders.push(anybody.clone());
        }

        let mut others = BTreeSet::from_iter(store.enabled_accounts());
        for account in others.take(owner).into_iter().chain(others) {
            let is_owner = account == *owner;
            let of_account = self.holder(&Caller::Account(account.clone()));
            if has_more(&of_account, &anybody) || is_owner && !of_account.text.is_empty() {
                holders.push(of_account.clone());
            }
            if !sees_users || !is_owner && self.bucket.policy.is_none() {
                continue;
            }
            for member in directory.members(&account) {
                let mut holder = self.holder(&member);
                if holders.len() >= MAX_HOLDERS || self.budget.is_spent() {
                    break;
                }
                if is_owner && has_more(&holder, &public) {
                    holders.push(holder);
                } else if !is_owner && has_more_reach(&holder, &of_account) {
                    holder.name = format!("{account}/{}", holder.name);
                    holders.push(holder);
                }
                tokio::task::consume_budget().await;
            }
            if self.budget.is_spent() {
                break;
            }
        }
        holders.truncate(MAX_HOLDERS);
        Ok(holders)
    }

    /// Returns the policy that `kvfs bucket access --remove public` would leave.
    fn policy_without_public(&self) -> Option<Policy> {
        let mut policy: Value = serde_json::from_str(self.bucket.rules().policy?.text()).ok()?;
        let mut statements = match policy.get_mut("Statement")?.take() {
            Value::Array(statements) => statements,
            one => vec![one],
        };
        statements.retain(|statement| !is_managed_public(statement, self.name));
        if statements.is_empty() {
            return None;
        }
        policy["Statement"] = statements.into();
        Some(Policy::stored(Kind::Bucket, &policy.to_string()))
    }

    fn access_command(&self, flag: &str) -> String {
        let name = if is_word(self.name) {
            self.name
        } else {
            "BUCKET"
        };
        format!("kvfs bucket access {name} {flag}")
    }

    fn notes(&self, holders: &[Holder], sees_users: bool) -> Vec<String> {
        let has_acls = self.bucket.ownership != Some(Ownership::BucketOwnerEnforced);
        let ignores_public = self
            .bucket
            .public_access
            .is_some_and(|block| block.ignore_acls);
        let of_acls = format!(
            "An object with a public ACL is public even in a private bucket. `{}` ends that.",
            self.access_command("--block-public")
        );
        let of_block = format!(
            "Public access is blocked. `{}` allows it again.",
            self.access_command("--unblock-public")
        );
        let of_ignored = format!(
            "Public ACLs, such as public-read, have no effect. `{}` lets them publish objects.",
            self.access_command("--unblock-public")
        );
        let is_blocked = self.bucket.public_access == Some(PublicAccess::BLOCKED);
        #[rustfmt::skip]
        let notes = [
            (!sees_users, "Users and roles are left out, because you may not check their \
                permissions."),
            (holders.len() == MAX_HOLDERS, "The list is truncated."),
            (self.budget.is_spent(), "The list is incomplete: the policies take too long."),
            (self.bucket.is_fork, "This bucket is a fork: users and roles need a grant in its \
                policy, whatever their own policies allow."),
            (has_acls, "The ACL of an object can share it with an account."),
            (has_acls && !ignores_public, &of_acls),
            (has_acls && ignores_public && !is_blocked, &of_ignored),
            (is_blocked, &of_block),
        ];
        notes
            .iter()
            .filter(|note| note.0)
            .map(|note| note.1.into())
            .collect()
    }

    fn brief(&self, who: &AdminCaller, has_history: bool) -> BucketBrief {
        let bucket = self.bucket;
        let mut own = self.holder(&who.caller);
        let mut owner = bucket.acl.owner.clone();
        if !self.is_own(who) && who.permission < AdminPermission::Monitor {
            own.because.clear();
            own.policy_statements.clear();
            owner.clear();
        }
        let versioning = match bucket.versioning {
            Versioning::Never => "never",
            Versioning::Enabled => "enabled",
            Versioning::Suspended => "suspended",
        };
        let is_public = self.public().is_some();
        BucketBrief {
            name: self.name.into(),
            owner,
            created_at: rfc3339(bucket.created_ms),
            is_public,
            public_folders: if is_public {
                self.public_folders()
            } else {
                Vec::new()
            },
            versioning: versioning.into(),
            has_history,
            can_undo: has_history || bucket.versioning == Versioning::Enabled,
            is_encrypted: bucket.encryption.is_some(),
            is_locked: bucket.lock.is_some(),
            is_website: bucket.website.is_some(),
            own,
        }
    }

    fn encryption(&self) -> String {
        match self
            .bucket
            .encryption
            .as_ref()
            .map(|default| default.encryption())
        {
            None => "none".into(),
            Some(Encryption::Named(name)) => format!("SSE-KMS with the key {name}"),
            Some(_) => "SSE-S3".into(),
        }
    }

    fn lock(&self) -> String {
        match self.bucket.lock.map(|lock| lock.default) {
            None => "none".into(),
            Some(None) => "enabled, without a default retention".into(),
            Some(Some(it)) => format!("{} for {} d", it.mode.name(), it.days),
        }
    }

    fn is_own(&self, who: &AdminCaller) -> bool {
        who.caller.account() == Some(&self.bucket.acl.owner)
    }
}
