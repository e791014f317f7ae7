//! Plans and applies a change of who may use a bucket.
//!
//! The names are looked up and the effect is computed before anything is written, with the function
//! that authorizes requests. So a permission that would not take effect is never stored.

use admin_api::buckets::summary::Reach;
use admin_api::caller::AdminPermission;
use axum::http::Method;
use iam::access::grants::{PUBLIC, USER, grant_of, statements_in};
use iam::access::policy::Policy;
use iam::access::{Caller, Ownership, PublicAccess};
use iam::parameters::is_in_names;
use iam::{Directory, Identities};
use s3_wire::error::{Code, Result};
use s3_wire::plans::access::{
    AccessRequest, BucketAccess, BucketChange, Grant, Grantee, OLD_POLICY, Outcome, Permission,
    Plan, Remaining, is_folder_name,
};
use serde_json::Value;

use super::bucket_plan::{Draft, full_name, is_for, prefix_of};
use super::writes::{self, Reversible};
use crate::model::Bucket;
use crate::service::AdminCaller;
use crate::service::plans::steps::{Step, Steps};
use crate::subject::Subject;

/// Maximum number of names in a change. Fewer statements than that fit into a policy.
const MAX_NAMES: usize = 200;

/// Maximum length of the name of a user or an account.
const MAX_NAME: usize = 64;

/// The result of a step of planning. An error says why there is no plan.
type Checked<T> = std::result::Result<T, Outcome>;

pub(in crate::service::plans) async fn run(
    steps: &Steps<'_>,
    request: AccessRequest<BucketChange>,
) -> Result<Plan<BucketAccess>> {
    let call = steps.call;
    let directory = call.store().fresh_directory().await?;
    let who = AdminCaller::of_request(call)?;
    let name = call.bucket_name()?.as_str();
    let bucket = call.any_bucket().await?;

    // The plan shows the policy, so read it as the caller. Leave that out if it could only report
    // that there is no policy, which the trace would show as a failed request.
    let arn = format!("arn:aws:s3:::{name}");
    let may_read = (who.decide(bucket.scope(), "s3:GetBucketPolicy", &arn)).is_allowed();
    if bucket.policy.is_some() || !may_read {
        let read = Step {
            query: &[("policy", "")],
            ..Step::default()
        };
        match steps.s3(read).await {
            Err(error) if error.code == Code::NoSuchBucketPolicy && may_read => {}
            read => drop(read?),
        }
    }
    let change = request.change;
    let grants = !change.read.is_empty() || !change.write.is_empty();
    if grants && !(who.decide(bucket.scope(), "s3:PutBucketPolicy", &arn)).is_allowed() {
        // A plan reveals whether a name exists, as `PutBucketPolicy` does. So let that request
        // refuse the caller at once. No policy fits its precondition, so it cannot change anything.
        let refused = Step {
            method: Method::PUT,
            query: &[("policy", "")],
            headers: &[(OLD_POLICY, "none")],
            ..Step::default()
        };
        steps.s3(refused).await?;
    }

    let planner = Planner {
        name,
        bucket: &bucket,
        who: &who,
        directory: &directory,
        accounts: call.store().enabled_accounts(),
        statements: statements_of(&bucket),
    };
    let (mut plan, writes) = planner.plan(change).unwrap_or_else(|outcome| {
        let plan = Plan {
            outcome,
            ..Plan::default()
        };
        (plan, Vec::new())
    });
    plan.fingerprint = fingerprint(&bucket);
    match request.apply {
        Some(seen) if seen != plan.fingerprint => plan.outcome = Outcome::Skipped,
        Some(_) if plan.outcome == Outcome::Planned => {
            plan.outcome = writes::apply(steps, &writes).await?;
        }
        _ => {}
    }
    Ok(plan)
}

/// The facts from which a plan is made.
struct Planner<'a> {
    name: &'a str,
    bucket: &'a Bucket,
    who: &'a AdminCaller,
    directory: &'a Directory,
    /// The accounts that have an enabled key.
    accounts: Vec<String>,
    /// The statements of the current policy.
    statements: Vec<Value>,
}

impl Planner<'_> {
    fn plan(&self, mut change: BucketChange) -> Checked<(Plan<BucketAccess>, Vec<Reversible>)> {
        check(&change).map_err(Outcome::Invalid)?;
        for grantee in change.read.iter_mut().chain(&mut change.write) {
            *grantee = self.find_existing(grantee)?;
        }
        for grantee in &mut change.remove {
            *grantee = self.find(grantee);
        }
        if change.block == Some(true) && !change.remove.contains(&Grantee::Public) {
            change.remove.push(Grantee::Public);
        }

        let draft = Draft::of(self.name, self.bucket, &change, self.directory)?;
        let limits = self.check_effect(&change, &draft.bucket)?;
        let plan = Plan {
            changes: draft.changes,
            warnings: [draft.warnings, limits, self.warnings(&change)].concat(),
            result: self.access(&change, &draft.bucket),
            ..Plan::default()
        };
        Ok((plan, draft.writes))
    }

    /// Returns the user or the account that a name means, with the user's own spelling. A name that
    /// nobody has stays as it is.
    fn find(&self, grantee: &Grantee) -> Grantee {
        let has_statement = |grantee: &Grantee| {
            let mut statements = self.statements.iter();
            statements.any(|statement| is_for(statement, grantee, self.name))
        };
        let user = |name: &str| self.user(name).map(|user| Grantee::User(user.name()));
        match grantee {
            Grantee::Public | Grantee::Account(_) => grantee.clone(),
            Grantee::User(name) => user(name).unwrap_or_else(|| grantee.clone()),
            Grantee::Named(name) => {
                let account = self.accounts.contains(name);
                // Only an operator knows all accounts. For anybody else, an unrelated account must
                // not take the place of a user with the same name.
                let prefers_account = account && self.who.permission >= AdminPermission::Operate;
                let former = Some(Grantee::User(name.clone())).filter(has_statement);
                let as_user = user(name).or(former);
                match as_user.filter(|_| !prefers_account && !has_statement(grantee)) {
                    Some(user) => user,
                    None if account => Grantee::Account(name.clone()),
                    None => grantee.clone(),
                }
            }
        }
    }

    /// Like [`Self::find`], but fails for a user or an account that does not exist.
    fn find_existing(&self, grantee: &Grantee) -> Checked<Grantee> {
        match self.find(grantee) {
            Grantee::User(name) if self.user(&name).is_none() => Err(Outcome::Refused(format!(
                "there is no user {name} in the account {}",
                self.bucket.acl.owner
            ))),
            Grantee::Account(name) if !self.accounts.contains(&name) => {
                Err(Outcome::Refused(format!("there is no account {name}")))
            }
            found => Ok(found),
        }
    }

    fn user(&self, name: &str) -> Option<Caller> {
        self.directory.user(&self.bucket.acl.owner, name)
    }

    fn sees(&self, action: &str) -> bool {
        self.who.sees(&Subject::new(self.name, self.bucket), action)
    }

    /// Returns the grantee as a caller, if the caller of the plan may see its permissions.
    fn visible(&self, grantee: &Grantee) -> Option<Caller> {
        let subject = Subject::new(self.name, self.bucket);
        match grantee {
            Grantee::Public => Some(Caller::Anonymous),
            Grantee::User(name) => self.user(name).filter(|_| self.who.sees_users(&subject)),
            Grantee::Account(name) => {
                let account = Caller::Account(name.clone());
                self.who.sees_accounts(&subject).then_some(account)
            }
            Grantee::Named(_) => None,
        }
    }

    /// Fails if the new settings would not give a permission, or would leave a folder public.
    /// Returns a warning for each permission that they give only in part.
    fn check_effect(&self, change: &BucketChange, after: &Bucket) -> Checked<Vec<String>> {
        let mut warnings = Vec::new();
        let prefix = prefix_of(change);
        let place = format!("{}/{prefix}", self.name);
        let place = place.trim_end_matches('/');
        let subject = Subject::new(self.name, after);
        for (grantees, permission, action) in [
            (&change.read, Permission::Read, "s3:GetObject"),
            (&change.write, Permission::Write, "s3:PutObject"),
        ] {
            for grantee in grantees {
                let name = full_name(grantee);
                let caller = self.visible(grantee);
                match caller.map(|caller| subject.reach(&caller, action, &prefix)) {
                    Some(Reach::None) => {
                        return Err(Outcome::Refused(format!(
                            "{name} still could not {permission} {place}, because a Deny or the \
                             public access block overrides the statement"
                        )));
                    }
                    Some(Reach::Some) => warnings.push(format!(
                        "a Deny can keep {name} from using this permission for some objects or \
                         requests"
                    )),
                    Some(Reach::All) | None => {}
                }
            }
        }

        let unblocked = without_block(after);
        let subject = Subject::new(self.name, &unblocked);
        if change.make_private
            && subject.reach(&Caller::Anonymous, "s3:GetObject", &prefix) != Reach::None
            && let Some(public) = subject.public()
        {
            return Err(Outcome::Refused(format!(
                "{place} would stay public, because {} publishes more than this folder ({}). Make \
                 all of that private, and then publish the other folders",
                public.because.join(", and "),
                public.text
            )));
        }
        Ok(warnings)
    }

    /// Returns warnings about a change that is valid, and may not have the effect that it suggests.
    fn warnings(&self, change: &BucketChange) -> Vec<String> {
        let bucket = self.name;
        let mut warnings = Vec::new();
        if let Some(folder) = change.folder.as_ref().filter(|_| !change.make_private) {
            let plain = (folder.trim_start_matches("s3://").trim_start_matches("./"))
                .trim_start_matches('/');
            let plain = plain.strip_prefix(&format!("{bucket}/")).unwrap_or(plain);
            if plain != folder && !plain.is_empty() {
                warnings.push(format!(
                    "this publishes only keys that begin with {folder:?}; you may mean --folder \
                     {plain:?}"
                ));
            }
        }
        for grantee in &change.remove {
            let has_statement = (self.statements.iter()).any(|old| is_for(old, grantee, bucket));
            if *grantee != Grantee::Public && !has_statement {
                warnings.push(format!(
                    "--remove {} changes nothing, because the policy has no such name; everybody \
                     is `{PUBLIC}`, in lower case",
                    full_name(grantee)
                ));
            }
        }
        for grantee in change.read.iter().chain(&change.write) {
            match grantee {
                Grantee::Public if self.accounts.iter().any(|name| name == PUBLIC) => warnings
                    .push(format!(
                        "{PUBLIC} means everybody here, not the user with this name"
                    )),
                Grantee::Named(name) => warnings.push(format!(
                    "there is no user {name}. Whoever gets a key with this name gets this \
                     permission"
                )),
                _ => {}
            }
        }

        let ownership = self.bucket.ownership;
        if !change.write.is_empty()
            && ownership.is_some_and(|ownership| ownership != Ownership::BucketOwnerEnforced)
            && self.sees("s3:GetBucketOwnershipControls")
        {
            warnings.push(format!(
                "the ownership controls of {bucket} let writers own their objects, also after \
                 --remove. `aws s3api delete-bucket-ownership-controls` changes that"
            ));
        }
        warnings
    }

    /// Describes the settings after a change.
    fn access(&self, change: &BucketChange, after: &Bucket) -> BucketAccess {
        let public_in = |bucket: &Bucket| {
            let public = Subject::new(self.name, bucket).public();
            public.map(|holder| holder.text).unwrap_or_default()
        };
        let public = public_in(after);
        let block = after.rules().public_access;
        let flags = block.flags().into_iter().filter(|(_, is_set)| *is_set);
        let shows_block = self.sees("s3:GetBucketPublicAccessBlock");

        let has_acls = after.ownership != Some(Ownership::BucketOwnerEnforced);
        let is_given =
            |grantee: &Grantee| change.read.contains(grantee) || change.write.contains(grantee);
        let removed = change.remove.iter().filter(|grantee| !is_given(grantee));
        BucketAccess {
            policy: after.policy.as_ref().map(|policy| policy.text().into()),
            grants: self.grants(after),
            public_if_unblocked: Some(public_in(&without_block(after)))
                .filter(|text| shows_block && *text != public),
            public,
            block: shows_block.then(|| flags.map(|(name, _)| name.into()).collect()),
            is_blocked: shows_block.then_some(block == PublicAccess::BLOCKED),
            can_publish: shows_block.then_some(!block.block_policy && !block.restrict),
            has_public_acls: (shows_block && self.sees("s3:GetBucketOwnershipControls"))
                .then_some(!block.ignore_acls && has_acls),
            remaining: removed
                .filter_map(|grantee| self.remaining(grantee, after))
                .collect(),
        }
    }

    fn grants(&self, bucket: &Bucket) -> Vec<Grant> {
        let grant = |(at, statement): (usize, &Value)| {
            let (name, permission) = grant_of(statement)?;
            let policy = bucket.policy.as_ref()?;
            let (grantee, is_orphaned) = match name.strip_prefix(USER) {
                None if name == PUBLIC => (Grantee::Public, false),
                None => (
                    Grantee::Account(name.into()),
                    !self.accounts.iter().any(|account| account == name),
                ),
                Some(user) => (
                    self.find(&Grantee::User(user.into())),
                    self.user(user).is_none() || policy.names_former_holder(at, self.directory),
                ),
            };
            Some(Grant {
                grantee,
                permission,
                is_orphaned,
            })
        };
        let statements = statements_of(bucket);
        statements.iter().enumerate().filter_map(grant).collect()
    }

    fn remaining(&self, grantee: &Grantee, after: &Bucket) -> Option<Remaining> {
        let subject = Subject::new(self.name, after);
        let holder = match self.visible(grantee)? {
            Caller::Anonymous => subject.public()?,
            caller => subject.beyond_strangers(&caller)?,
        };
        let text = format!(
            "{} still has access to {} ({}): {}",
            holder.name,
            self.name,
            holder.text,
            holder.because.join(", and ")
        );
        let grantee = grantee.clone();
        Some(Remaining { grantee, text })
    }
}

/// Returns the reason why a change is invalid, whichever bucket it is for.
fn check(change: &BucketChange) -> std::result::Result<(), String> {
    let all = Vec::from_iter((change.read.iter().chain(&change.write)).chain(&change.remove));
    if all.len() > MAX_NAMES {
        return Err(format!("a change can have at most {MAX_NAMES} names"));
    }
    for grantee in &all {
        let (name, is_reserved) = match grantee {
            Grantee::Public => continue,
            Grantee::User(name) => (name, false),
            Grantee::Account(name) | Grantee::Named(name) => (name, name == PUBLIC),
        };
        if is_reserved || !(1..=MAX_NAME).contains(&name.len()) || !name.chars().all(is_in_names) {
            return Err(format!("{name:?} is not the name of a user or an account"));
        }
    }

    let publishes = change.read.contains(&Grantee::Public);
    let edits = !all.is_empty() || change.make_private || change.block.is_some();
    let is_only_public = change.write.is_empty() && change.read.len() == usize::from(publishes);
    let folder = change.folder.as_deref();
    #[rustfmt::skip]
    let mistakes = [
        (change.write.contains(&Grantee::Public), "the public can only read; name a user"),
        (publishes && (change.make_private || change.block == Some(true)),
            "a change cannot both publish and withdraw public access"),
        (change.policy.is_some() && edits, "a new policy excludes all other changes"),
        (folder.is_some() && !(is_only_public && (publishes || change.make_private)),
            "a folder can only be made public or private"),
        (!folder.is_none_or(is_folder_name), "a folder needs a name without *, ? and $"),
    ];
    let mistake = mistakes.iter().find(|(is_made, _)| *is_made);
    mistake.map_or(Ok(()), |(_, reason)| Err((*reason).into()))
}

fn statements_of(bucket: &Bucket) -> Vec<Value> {
    statements_in(bucket.policy.as_ref().map_or("", Policy::text))
}

fn without_block(bucket: &Bucket) -> Bucket {
    Bucket {
        public_access: None,
        ..bucket.clone()
    }
}

/// Identifies the state of a bucket's settings by their last change. A hash of the settings would
/// reveal those that the caller may not read, because they have few possible values.
fn fingerprint(bucket: &Bucket) -> String {
    let changed_at = bucket.changed_at.unwrap_or_default();
    format!("{}-{}", bucket.created_ms, changed_at.0)
}
