//! `kvfs bucket access`: who may read and write the objects of a bucket.
//!
//! The permissions are statements in the bucket's S3 policy. So every S3 client sees them, and only
//! the policy decides about access. Statements from other sources are kept. While the policy has a
//! statement from this command, new objects belong to the owner of the bucket. The server plans and
//! applies each change.

use std::io::Write;

use admin_api::AdminError;
use admin_api::buckets::summary::Holder;
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use client::NativeError;
use http::StatusCode;
use iam::access::acl::{self, Acl};
use iam::access::grants::{PUBLIC, USER, grant_of, statements_in};
use s3_wire::plans::access::{BucketChange, Grantee, Remaining, is_folder_name};
use s3_wire::xml::Element;
use serde::Serialize;
use serde_json::Value;

use super::info;
use crate::access_plans;
use crate::bucket_settings::Settings;
use crate::errors::WrongUsage;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Show who may use a bucket, and why. With options, change it.
#[derive(Args)]
#[command(after_help = "\
Examples:
  kvfs bucket access photos                   show it
  kvfs bucket access photos --read public     everybody can read objects, without a key
  kvfs bucket access photos --read bob        bob can list and read
  kvfs bucket access photos --write alice     alice can also store and delete
  kvfs bucket access photos --remove public   undo --read public
  kvfs bucket access photos --private         also remove public statements of your own
  kvfs bucket access photos --block-public    also override public ACLs and policies

A name is looked up first as an account, and then as a user in the account of the bucket's owner. \
`user/NAME` always means a user. If another policy statement would cancel the change, the command \
fails and names that statement.")]
#[command(group = clap::ArgGroup::new("for_folder").multiple(true))]
pub struct Access {
    /// Name of the bucket.
    bucket: String,
    /// Let this user read, or `public` for everybody.
    #[arg(long, value_name = "USER", group = "for_folder")]
    read: Vec<String>,
    /// With `--read public`: publish only this folder, in addition to what is public already. With
    /// `--private`: make only this folder private.
    #[arg(long, requires = "for_folder", conflicts_with = "write")]
    folder: Option<String>,
    /// Let this user read and write.
    #[arg(long, value_name = "USER")]
    write: Vec<String>,
    /// Remove the permissions of this user. The name `public` removes anonymous access.
    #[arg(long, value_name = "USER")]
    remove: Vec<String>,
    /// Remove all anonymous access from the policy and the ACL of the bucket, whoever has granted
    /// it.
    #[arg(long, group = "for_folder", conflicts_with = "read")]
    private: bool,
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
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let s3 = session.s3()?;
        let settings = Settings::of(&s3, &self.bucket);
        let policy = match self.change()? {
            None => settings.policy().await?,
            Some(change) => {
                let plan = access_plans::apply(&s3, &self.bucket, &change, false).await?;
                // These two options remove statements that the command line does not name.
                if self.private || self.block_public {
                    for change in &plan.changes {
                        eprintln!("done: {}", OneLine(change));
                    }
                }
                if let Some(remaining) = plan.result.remaining.first() {
                    bail!(self.still_has_access(remaining));
                }
                plan.result.policy
            }
        };

        let statements = statements_in(&policy.unwrap_or_default());
        let acl_grants = acl_grants(&settings).await?;
        let mut permissions = Permissions::of(self.bucket.clone(), &statements, acl_grants);
        match session.summary(&self.bucket).await {
            Ok(summary) => {
                permissions.access = summary.access;
                permissions.access_notes = summary.access_notes;
            }
            Err(error) if matches!(error.downcast_ref(), Some(AdminError::Unavailable(_))) => {
                return Err(error.context("checking the access"));
            }
            // The caller may have permissions only for the bucket policy, or the gateway may have
            // no admin API for access keys. The statements can be shown all the same.
            Err(_) => {}
        }
        session.show(&permissions, Permissions::show)
    }

    /// Returns the change that the options ask for, if there are any.
    fn change(&self) -> Result<Option<BucketChange>> {
        ensure!(
            !(self.block_public && self.read.iter().any(|name| name == PUBLIC)),
            WrongUsage("--block-public contradicts --read public".into())
        );
        if let Some(folder) = &self.folder {
            ensure!(
                (self.private || self.read == [PUBLIC]) && is_folder_name(folder),
                WrongUsage(
                    "--folder needs --read public or --private, and a name without *, ? and $. For \
                     a user, run `kvfs user add NAME --read BUCKET/FOLDER/`"
                        .into()
                )
            );
        }

        let grantee = |name: &String| match name.strip_prefix(USER) {
            Some(user) => Grantee::User(user.into()),
            None if name == PUBLIC => Grantee::Public,
            None => Grantee::Named(name.clone()),
        };
        let change = BucketChange {
            read: self.read.iter().map(grantee).collect(),
            write: self.write.iter().map(grantee).collect(),
            remove: self.remove.iter().map(grantee).collect(),
            make_private: self.private,
            folder: self.folder.clone(),
            block: (self.block_public || self.unblock_public).then_some(self.block_public),
            policy: None,
        };
        Ok((change != BucketChange::default()).then_some(change))
    }

    fn still_has_access(&self, remaining: &Remaining) -> AdminError {
        let fix = match remaining.grantee {
            Grantee::User(_) => "`kvfs user detach` removes the permissions of a user",
            Grantee::Public if !self.block_public => "Use --private, or --block-public",
            Grantee::Public => "Use --private",
            _ => "Use `aws s3api put-bucket-policy`, or `put-bucket-acl --acl private`",
        };
        AdminError::Conflict(format!("{}. {fix}", remaining.text))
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
            acl::Grantee::User(name) if *name == acl.owner => return None,
            acl::Grantee::User(name) => name,
            acl::Grantee::Everybody => "everybody",
            acl::Grantee::SignedIn => "all users",
        };
        Some(format!("{} to {name}", permission.name()))
    });
    Ok(Some(grants.collect()))
}

impl Permissions {
    fn of(bucket: String, statements: &[Value], acl_grants: Option<Vec<String>>) -> Self {
        let permission = |statement: &Value| {
            let (user, permission) = grant_of(statement)?;
            Some(Permission {
                user: user.to_string(),
                permission: permission.to_string(),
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn generated_statements_name_their_users() {
        let statements = [
            json!({ "Sid": "kvfs-public", "Action": ["s3:GetObject"] }),
            json!({ "Sid": "kvfs-alice", "Action": ["s3:GetObject", "s3:PutObject"] }),
            json!({ "Effect": "Deny", "Action": "s3:PutObject" }),
        ];
        let permissions = Permissions::of("b".into(), &statements, None);
        let users = permissions.users.iter();
        let users: Vec<_> = users
            .map(|grant| (&*grant.user, &*grant.permission))
            .collect();
        assert_eq!(users, [("public", "read"), ("alice", "write")]);
        assert_eq!(permissions.other_statements, 1);
    }
}
