//! `kvfs bucket access`: who may read and write the objects of a bucket.
//!
//! The permissions are statements in the bucket's S3 policy. So every S3 client sees them, and only
//! the policy decides about access. Statements from other sources are kept. While the policy has a
//! statement from this command, new objects belong to the owner of the bucket.

use std::io::Write;

use admin_api::AdminError;
use admin_api::buckets::summary::{BucketSummary, Holder, HolderKind, Reach};
use anyhow::{Context, Result, bail};
use clap::Args;
use client::NativeError;
use http::StatusCode;
use iam::access::PublicAccess;
use iam::access::acl::{Acl, Grantee};
use iam::access::policy::{MANAGED_SID as SID, READER_ACTIONS, WRITER_ACTIONS, is_managed_public};
use iam::parameters::is_in_names;
use s3_wire::xml::Element;
use serde::Serialize;
use serde_json::{Value, json};

use super::info;
use crate::bucket_settings::{Change, Settings};
use crate::errors::WrongUsage;
use crate::identities::users;
use crate::session::Session;

/// The name that stands for anonymous callers.
const PUBLIC: &str = "public";

/// Marks the name of a user, as opposed to an account.
const USER: &str = "user/";

/// Show who may use a bucket, and why. With options, change it.
#[derive(Args)]
#[command(after_help = "\
Examples:
  kvfs bucket access photos                   show it
  kvfs bucket access photos --read public     everybody can read objects, without a key
  kvfs bucket access photos --read bob        bob can list and read
  kvfs bucket access photos --write alice     alice can also store and delete
  kvfs bucket access photos --remove public   undo --read public
  kvfs bucket access photos --block-public    also override public ACLs and policies

A name is looked up first as an account, and then as a user in the account of the bucket's owner. \
`user/NAME` always means a user. If another policy statement would cancel the change, the command \
fails and names that statement.")]
pub struct Access {
    /// Name of the bucket.
    bucket: String,
    /// Let this user read, or `public` for everybody.
    #[arg(long, value_name = "USER")]
    read: Vec<String>,
    /// With `--read public`: publish only this folder, in addition to what is public already.
    #[arg(long, requires = "read", conflicts_with = "write")]
    folder: Option<String>,
    /// Let this user read and write.
    #[arg(long, value_name = "USER")]
    write: Vec<String>,
    /// Remove the permissions of this user. The name `public` removes anonymous access.
    #[arg(long, value_name = "USER")]
    remove: Vec<String>,
    /// Remove anonymous access, and set S3's public access block, which also overrides the ACLs of
    /// objects. While the bucket policy has a public statement that you wrote yourself, the block
    /// refuses other accounts too.
    #[arg(long)]
    block_public: bool,
    /// Remove the public access block, so that public ACLs and policies apply again.
    #[arg(long, conflicts_with = "block_public")]
    unblock_public: bool,
}

/// The permissions of a user.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Permission {
    user: String,
    /// `read` or `write`.
    #[serde(rename = "right")]
    permission: String,
}

/// Who may use a bucket.
#[derive(Debug, Serialize)]
struct Permissions {
    bucket: String,
    users: Vec<Permission>,
    /// Statements of the policy that this command has not written.
    other_statements: usize,
    /// What the ACL of the bucket grants to others than the owner, such as `READ to everybody`.
    /// `None` if the caller may not read it.
    acl_grants: Option<Vec<String>>,
    /// Everybody who has access. `None` if the store does not report this.
    access: Option<Vec<Holder>>,
    access_notes: Vec<String>,
}

impl Access {
    /// Runs the command.
    pub async fn run(mut self, session: &mut Session<'_>) -> Result<()> {
        if self.block_public {
            if self.read.iter().any(|name| name == PUBLIC) {
                bail!(WrongUsage(
                    "--block-public contradicts --read public".into()
                ));
            }
            self.remove.push(PUBLIC.into());
        }

        let s3 = session.s3()?;
        let bucket = self.bucket.clone();
        let settings = Settings::of(&s3, &bucket);
        let mut statements = statements(&settings).await?;
        let before = statements.clone();
        let owner = owner_of(session.summary(&bucket).await)?;
        if owner.is_some() {
            self.find_users(session, &s3, &statements).await;
        }
        self.edit(&mut statements, owner.as_deref().unwrap_or_default())?;
        self.warn_about_spellings(&before);

        // The public access block refuses a public policy. So `--unblock-public` takes effect
        // before the policy changes, and `--block-public` afterwards.
        if self.unblock_public {
            settings.set(Change::PublicAccess(None)).await?;
        }
        if statements != before {
            let policy = json!({ "Version": "2012-10-17", "Statement": statements });
            let policy = (!statements.is_empty()).then(|| policy.to_string());
            settings.set(Change::Policy(policy)).await?;
        }
        if self.block_public {
            settings
                .set(Change::PublicAccess(Some(PublicAccess::BLOCKED)))
                .await?;
        }
        self.warn_about_names(session).await;
        if !self.write.is_empty() {
            warn_about_ownership(&settings, &self.bucket).await;
        }

        let acl_grants = acl_grants(&settings).await?;
        let mut permissions = Permissions::of(bucket.clone(), &statements, acl_grants);
        match session.summary(&bucket).await {
            Ok(summary) => {
                self.check_goals(&summary)?;
                permissions.access = summary.access;
                permissions.access_notes = summary.access_notes;
            }
            Err(error) if owner.is_some() => return Err(error.context("checking the access")),
            Err(_) => {}
        }
        session.show(&permissions, Permissions::show)
    }

    /// Adds the prefix `user/` to each name that belongs to a user and not to an account.
    async fn find_users(&mut self, session: &Session<'_>, s3: &client::S3, statements: &[Value]) {
        let accounts = users::all(session).await.unwrap_or_default();
        let has_statement = |name: &str| {
            statements
                .iter()
                .any(|statement| statement["Sid"] == *format!("{SID}{name}"))
        };
        for name in self
            .read
            .iter_mut()
            .chain(&mut self.write)
            .chain(&mut self.remove)
        {
            if name == PUBLIC || accounts.contains(name) || has_statement(name) {
                continue;
            }
            let plain = name.strip_prefix(USER).unwrap_or(name).to_string();
            // Ignore errors: a caller who may not look up users can write the prefix `user/`
            // explicitly.
            if let Ok(Some(found)) = s3.iam_find("GetUser", &[("UserName", &plain)]).await {
                *name = format!("{USER}{}", found.child("User").get("UserName"));
            } else if has_statement(&format!("{USER}{plain}")) {
                *name = format!("{USER}{plain}");
            }
        }
    }

    fn edit(&self, statements: &mut Vec<Value>, owner: &str) -> Result<()> {
        let folder = self.folder.as_ref();
        let resources = folder
            .map(|folder| self.public_resources(statements, folder))
            .transpose()?;
        for name in self.read.iter().chain(&self.write).chain(&self.remove) {
            let plain = name
                .strip_prefix(USER)
                .filter(|_| !owner.is_empty())
                .unwrap_or(name);
            if !(1..=64).contains(&plain.len()) || !plain.chars().all(is_in_names) {
                bail!("{name:?} is not the name of a user");
            }
            let sid = format!("{SID}{name}");
            statements.retain(|statement| {
                statement["Sid"] != *sid
                    && (name != PUBLIC || !is_managed_public(statement, &self.bucket))
            });
        }
        if self.write.iter().any(|name| name == PUBLIC) {
            bail!("the public can only read; name a user");
        }
        for (names, can_write) in [(&self.read, false), (&self.write, true)] {
            statements.extend(
                names
                    .iter()
                    .map(|name| statement(&self.bucket, owner, name, can_write)),
            );
        }
        if let Some((resources, public)) = resources.zip(statements.last_mut()) {
            public["Resource"] = resources.into();
        }
        Ok(())
    }

    /// Returns the ARNs that stay public, together with the ARN of `folder`.
    fn public_resources(&self, statements: &[Value], folder: &str) -> Result<Vec<Value>> {
        let folder = folder.trim_end_matches('/');
        if self.read != [PUBLIC] || folder.is_empty() || folder.contains(['*', '?', '$']) {
            bail!(WrongUsage(
                "--folder needs --read public, and a name without *, ? and $. For a user, run \
                 `kvfs user add NAME --read BUCKET/FOLDER/`"
                    .into()
            ));
        }

        let mut resources = Vec::new();
        let keeps_others = self.remove.iter().all(|name| name != PUBLIC);
        for statement in statements {
            if keeps_others && is_managed_public(statement, &self.bucket) {
                match &statement["Resource"] {
                    Value::Array(all) => resources.extend_from_slice(all),
                    one => resources.push(one.clone()),
                }
            }
        }
        let new = Value::from(format!("arn:aws:s3:::{}/{folder}/*", self.bucket));
        if !resources.contains(&new) {
            resources.push(new);
        }
        Ok(resources)
    }

    /// Fails if the effective permissions in the store's `summary` of the bucket differ from those
    /// that the options ask for.
    fn check_goals(&self, summary: &BucketSummary) -> Result<(), AdminError> {
        let Some(holders) = &summary.access else {
            return Ok(());
        };
        let bucket = &self.bucket;
        let find = |name: &str| {
            let (kind, name) = match name.strip_prefix(USER) {
                Some(user) => (HolderKind::User, user),
                None if name == PUBLIC => (HolderKind::Public, name),
                None => (HolderKind::Account, name),
            };
            holders
                .iter()
                .find(|holder| holder.kind == kind && holder.name == name)
        };
        let is_given = |name: &&String| self.read.contains(name) || self.write.contains(name);
        if let Some(it) = self
            .remove
            .iter()
            .filter(|name| !is_given(name))
            .find_map(|name| find(name))
        {
            let fix = match it.kind {
                HolderKind::User => "`kvfs user detach` removes the permissions of a user",
                HolderKind::Public if !self.block_public => "Change that, or use --block-public",
                _ => "Use `aws s3api put-bucket-policy`, or `put-bucket-acl --acl private`",
            };
            let Holder { name, text, .. } = it;
            let because = it.because.join(", and ");
            return Err(AdminError::Conflict(format!(
                "{name} still has access to {bucket} ({text}): {because}. {fix}"
            )));
        }

        // Check only the names that the summary can list. It omits an account that has no access
        // key yet, and it omits all users if the caller may not see them.
        let sees_users = !summary.omits_users;
        let is_listed = |name: &&String| {
            *name == PUBLIC || name.starts_with(USER) && sees_users || find(name).is_some()
        };
        for name in self.read.iter().chain(&self.write).filter(is_listed) {
            let permissions = find(name)
                .or(find(PUBLIC))
                .map(|holder| holder.permissions)
                .unwrap_or_default();
            let (verb, reach) = if self.write.contains(name) {
                ("write", permissions.write)
            } else {
                ("read", permissions.read)
            };
            if reach == Reach::None {
                return Err(AdminError::Conflict(format!(
                    "the statement is saved, but {name} still cannot {verb} {bucket}: a Deny or \
                     the public access block overrides it. After a request, `kvfs why` names that"
                )));
            }
        }
        Ok(())
    }

    /// Warns about arguments that are valid, and do not have the effect that they suggest.
    fn warn_about_spellings(&self, before: &[Value]) {
        if let Some(folder) = &self.folder {
            let plain = folder
                .trim_start_matches("s3://")
                .trim_start_matches("./")
                .trim_start_matches('/');
            let plain = plain
                .strip_prefix(&format!("{}/", self.bucket))
                .unwrap_or(plain);
            if plain != folder && !plain.is_empty() {
                eprintln!(
                    "warning: this publishes only keys that begin with {folder:?}; you may mean \
                     --folder {plain:?}"
                );
            }
        }
        for name in self.remove.iter().filter(|name| *name != PUBLIC) {
            let sid = format!("{SID}{name}");
            if before.iter().all(|statement| statement["Sid"] != *sid) {
                eprintln!(
                    "warning: --remove {name} changes nothing, because the policy has no such \
                     name; everybody is `{PUBLIC}`, in lower case"
                );
            }
        }
    }

    /// Warns if a new permission does not go to the user whom the caller probably means.
    async fn warn_about_names(&self, session: &Session<'_>) {
        if self.read.is_empty() && self.write.is_empty() {
            return;
        }
        let Some(known) = users::all(session).await else {
            return;
        };
        for user in self.read.iter().chain(&self.write) {
            let exists = known.contains(user);
            if user == PUBLIC && exists {
                eprintln!("warning: {PUBLIC} means everybody here, not the user with this name");
            } else if user != PUBLIC && !exists && !user.starts_with(USER) {
                eprintln!(
                    "warning: there is no user {user}. Whoever gets a key with this name gets \
                     this permission"
                );
            }
        }
    }
}

/// Warns if the ownership controls of a bucket give objects to their writers.
async fn warn_about_ownership(settings: &Settings<'_>, bucket: &str) {
    // Most buckets have no ownership controls, which S3 reports as an error.
    let Ok(Some(controls)) = settings.get("ownershipControls").await else {
        return;
    };
    if !String::from_utf8_lossy(&controls).contains("BucketOwnerEnforced") {
        eprintln!(
            "warning: the ownership controls of {bucket} let writers own their objects, also \
             after --remove. `aws s3api delete-bucket-ownership-controls` changes that"
        );
    }
}

/// Returns what the ACL of a bucket grants to others than its owner, or `None` if the caller may
/// not read it.
async fn acl_grants(settings: &Settings<'_>) -> Result<Option<Vec<String>>> {
    let document = match settings.get("acl").await {
        Err(NativeError::Refused {
            status: StatusCode::FORBIDDEN,
            ..
        }) => return Ok(None),
        document => document?.unwrap_or_default(),
    };
    let root = Element::parse(&document, "AccessControlPolicy")?;
    let owner = root.child("Owner")?.context("the ACL has no owner")?;
    let acl = Acl::parse(&document, owner.required("ID")?, &|_| true)?;
    let grants = acl.grants.iter().filter_map(|(grantee, permission)| {
        let name = match grantee {
            Grantee::User(name) if *name == acl.owner => return None,
            Grantee::User(name) => name,
            Grantee::Everybody => "everybody",
            Grantee::SignedIn => "all users",
        };
        Some(format!("{} to {name}", permission.name()))
    });
    Ok(Some(grants.collect()))
}

/// Returns the statements of a bucket's policy.
async fn statements(settings: &Settings<'_>) -> Result<Vec<Value>> {
    let Some(policy) = settings.get("policy").await? else {
        return Ok(Vec::new());
    };
    let mut policy: Value = serde_json::from_slice(&policy).context("reading the policy")?;
    Ok(match policy["Statement"].take() {
        Value::Array(statements) => statements,
        one => vec![one],
    })
}

/// Returns the statement that gives a user permissions for a bucket.
fn statement(bucket: &str, owner: &str, user: &str, can_write: bool) -> Value {
    let objects = format!("arn:aws:s3:::{bucket}/*");
    let sid = format!("{SID}{user}");
    if user == PUBLIC {
        return json!({
            "Sid": sid, "Effect": "Allow", "Principal": "*",
            "Action": READER_ACTIONS[..1], "Resource": [objects],
        });
    }
    let actions = if can_write {
        [READER_ACTIONS, WRITER_ACTIONS].concat()
    } else {
        READER_ACTIONS.to_vec()
    };
    let principal = if user.starts_with(USER) {
        format!("arn:aws:iam::{owner}:{user}")
    } else {
        format!("arn:aws:iam:::user/{user}")
    };
    json!({
        "Sid": sid, "Effect": "Allow", "Principal": { "AWS": [principal] },
        "Action": actions, "Resource": [format!("arn:aws:s3:::{bucket}"), objects],
    })
}

impl Permissions {
    fn of(bucket: String, statements: &[Value], acl_grants: Option<Vec<String>>) -> Self {
        let permission = |statement: &Value| {
            let user = statement["Sid"].as_str()?.strip_prefix(SID)?;
            let actions = statement["Action"].as_array()?;
            let can_write = actions.iter().any(|action| action == WRITER_ACTIONS[0]);
            Some(Permission {
                user: user.to_string(),
                permission: if can_write { "write" } else { "read" }.into(),
            })
        };
        let users: Vec<Permission> = statements.iter().filter_map(permission).collect();
        Self {
            bucket,
            other_statements: statements.len() - users.len(),
            users,
            acl_grants,
            access: None,
            access_notes: Vec::new(),
        }
    }

    fn show(out: &mut dyn Write, permissions: &Self) -> std::io::Result<()> {
        if let Some(holders) = &permissions.access {
            return info::access(out, holders, &permissions.access_notes);
        }
        writeln!(
            out,
            "{}: the policies of users are not checked",
            permissions.bucket
        )?;
        for Permission { user, permission } in &permissions.users {
            writeln!(out, "{}: {user} can {permission}", permissions.bucket)?;
        }
        match &permissions.acl_grants {
            None => writeln!(out, "{}: this key may not read its ACL", permissions.bucket)?,
            Some(grants) if grants.is_empty() => {}
            Some(grants) => writeln!(
                out,
                "{}: its ACL grants {}; `aws s3api put-bucket-acl --acl private` ends that",
                permissions.bucket,
                grants.join(", ")
            )?,
        }
        if permissions.other_statements > 0 {
            writeln!(
                out,
                "{}: its policy has {} more statements; `aws s3api get-bucket-policy` shows them",
                permissions.bucket, permissions.other_statements
            )?;
        }
        Ok(())
    }
}

/// Returns the owner of the bucket, or `None` if the gateway does not show its summary to the
/// caller. Each name then refers to an account.
fn owner_of(summary: Result<BucketSummary>) -> Result<Option<String>> {
    match summary {
        Ok(summary) => Ok(Some(summary.brief.owner)),
        Err(error) if matches!(error.downcast_ref(), Some(AdminError::Unavailable(_))) => {
            Err(error.context("finding the owner of the bucket"))
        }
        // The caller may have permissions only for the bucket policy, or the gateway may have no
        // admin API for access keys. The policy can be changed all the same.
        Err(_) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use iam::access::policy::Policy;

    use super::*;

    #[test]
    fn outage_does_not_turn_users_into_accounts() {
        let after = |error: fn(String) -> AdminError| owner_of(Err(error(String::new()).into()));
        assert!(after(AdminError::Unavailable).is_err());
        assert_eq!(after(AdminError::NotFound).unwrap(), None);
        assert_eq!(after(AdminError::Refused).unwrap(), None);
    }

    #[test]
    fn statements_are_valid_and_name_their_users() {
        let other = json!({
            "Effect": "Deny", "Principal": "*", "Action": "s3:PutObject",
            "Resource": "arn:aws:s3:::b/*",
        });
        let statements = [
            statement("b", "admin", PUBLIC, false),
            statement("b", "admin", "bob", false),
            statement("b", "admin", "alice", true),
            other,
        ];
        let policy = Policy::parse(json!({ "Statement": statements }).to_string()).unwrap();
        assert!(policy.is_public());
        policy.check_resources("b").unwrap();

        let permissions = Permissions::of("b".into(), &statements, None);
        let users = permissions.users.iter();
        let users: Vec<_> = users
            .map(|grant| (&*grant.user, &*grant.permission))
            .collect();
        assert_eq!(
            users,
            [("public", "read"), ("bob", "read"), ("alice", "write")]
        );
        assert_eq!(permissions.other_statements, 1);
    }
}
