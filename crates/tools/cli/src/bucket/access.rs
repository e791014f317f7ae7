//! `kvfs bucket access`: who may read and write the objects of a bucket.
//!
//! The rights are statements in the bucket's S3 policy. So every S3 client sees them, and there is
//! only one place that decides. Statements from other sources are kept. While the policy has
//! one of our statements, new objects belong to the owner of the bucket.

use std::io::Write;

use anyhow::{Context, Result, bail};
use clap::Args;
use client::NativeError;
use domain::secret::is_key_name;
use http::StatusCode;
use s3::access::acl::{Acl, Grantee};
use s3::access::policy::{MANAGED_SID as SID, READER_ACTIONS, WRITER_ACTIONS};
use s3::wire::xml::Element;
use serde::Serialize;
use serde_json::{Value, json};

use super::settings::{Change, Settings};
use crate::identities::users;
use crate::session::Session;

/// Name of the callers without a key.
const PUBLIC: &str = "public";

/// Show who may use a bucket besides its owner. With options, change it.
#[derive(Args)]
#[command(after_help = "\
Examples:
  kvfs bucket access photos                   show it
  kvfs bucket access photos --read public     everybody can read objects, without a key
  kvfs bucket access photos --read bob        bob can list and read
  kvfs bucket access photos --write alice     alice can also store and delete
  kvfs bucket access photos --remove public   the public cannot read any longer

`kvfs keys create NAME` creates a user. Only the owner of a bucket can change this: use the \
owner's key.")]
pub struct Access {
    /// Name of the bucket.
    bucket: String,
    /// Let this user read, or `public` for everybody.
    #[arg(long, value_name = "USER")]
    read: Vec<String>,
    /// Let this user read and write.
    #[arg(long, value_name = "USER")]
    write: Vec<String>,
    /// Remove the rights of this user, or of the `public`.
    #[arg(long, value_name = "USER")]
    remove: Vec<String>,
}

/// The rights of a user.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Right {
    user: String,
    /// `read` or `write`.
    right: String,
}

/// Who may use a bucket.
#[derive(Debug, Serialize)]
struct Rights {
    bucket: String,
    users: Vec<Right>,
    /// Statements of the policy that this command has not written.
    other_statements: usize,
    /// What the ACL of the bucket grants to others than the owner, such as `READ to everybody`.
    /// `None` if the caller may not read it.
    acl_grants: Option<Vec<String>>,
}

impl Access {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let s3 = session.s3()?;
        let settings = Settings::of(&s3, &self.bucket);
        let mut statements = statements(&settings).await?;
        let before = statements.clone();
        let all = self.read.iter().chain(&self.write).chain(&self.remove);
        for user in all {
            if !is_key_name(user) {
                bail!("{user:?} is not the name of a user");
            }
            let sid = format!("{SID}{user}");
            statements.retain(|statement| statement["Sid"] != *sid);
        }
        for user in &self.read {
            statements.push(statement(&self.bucket, user, false));
        }
        for user in &self.write {
            if user == PUBLIC {
                bail!("the public can only read; name a user");
            }
            statements.push(statement(&self.bucket, user, true));
        }

        if statements != before {
            let policy = json!({ "Version": "2012-10-17", "Statement": statements });
            let policy = (!statements.is_empty()).then(|| policy.to_string());
            settings.set(Change::Policy(policy)).await?;
        }
        self.warn_about_names(session).await;
        if !self.write.is_empty() {
            warn_about_ownership(&settings, &self.bucket).await;
        }

        let acl_grants = acl_grants(&settings).await?;
        let rights = Rights::of(self.bucket, &statements, acl_grants);
        session.show(&rights, Rights::show)
    }

    /// Warns if a new right is not for the user whom the caller probably means.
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
            } else if user != PUBLIC && !exists {
                eprintln!(
                    "warning: there is no user {user}. Whoever gets a key with this name gets \
                     this right"
                );
            }
        }
    }
}

/// Warns if the ownership controls of a bucket give objects to their writers.
async fn warn_about_ownership(settings: &Settings<'_>, bucket: &str) {
    // Most buckets have none, which is an error in S3.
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

/// Returns the statement that gives a user rights for a bucket.
fn statement(bucket: &str, user: &str, can_write: bool) -> Value {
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
    json!({
        "Sid": sid, "Effect": "Allow",
        "Principal": { "AWS": [format!("arn:aws:iam:::user/{user}")] },
        "Action": actions, "Resource": [format!("arn:aws:s3:::{bucket}"), objects],
    })
}

impl Rights {
    fn of(bucket: String, statements: &[Value], acl_grants: Option<Vec<String>>) -> Self {
        let right = |statement: &Value| {
            let user = statement["Sid"].as_str()?.strip_prefix(SID)?;
            let actions = statement["Action"].as_array()?;
            let can_write = actions.iter().any(|action| action == WRITER_ACTIONS[0]);
            Some(Right {
                user: user.to_string(),
                right: if can_write { "write" } else { "read" }.into(),
            })
        };
        let users: Vec<Right> = statements.iter().filter_map(right).collect();
        Self {
            bucket,
            other_statements: statements.len() - users.len(),
            users,
            acl_grants,
        }
    }

    fn show(out: &mut dyn Write, rights: &Self) -> std::io::Result<()> {
        let is_acl_private = rights.acl_grants.as_ref().is_some_and(Vec::is_empty);
        if rights.users.is_empty() && rights.other_statements == 0 && is_acl_private {
            writeln!(out, "{}: only its owner", rights.bucket)?;
        }
        for Right { user, right } in &rights.users {
            writeln!(out, "{}: {user} can {right}", rights.bucket)?;
        }
        match &rights.acl_grants {
            None => writeln!(out, "{}: this key may not read its ACL", rights.bucket)?,
            Some(grants) if grants.is_empty() => {}
            Some(grants) => writeln!(
                out,
                "{}: its ACL grants {}; `aws s3api put-bucket-acl --acl private` ends that",
                rights.bucket,
                grants.join(", ")
            )?,
        }
        if rights.other_statements > 0 {
            writeln!(
                out,
                "{}: its policy has {} more statements; `aws s3api get-bucket-policy` shows them",
                rights.bucket, rights.other_statements
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use s3::access::policy::Policy;

    use super::*;

    #[test]
    fn statements_are_valid_and_name_their_users() {
        let other = json!({
            "Effect": "Deny", "Principal": "*", "Action": "s3:PutObject",
            "Resource": "arn:aws:s3:::b/*",
        });
        let statements = [
            statement("b", PUBLIC, false),
            statement("b", "bob", false),
            statement("b", "alice", true),
            other,
        ];
        let policy = Policy::parse(json!({ "Statement": statements }).to_string()).unwrap();
        assert!(policy.is_public());
        policy.check_resources("b").unwrap();

        let rights = Rights::of("b".into(), &statements, None);
        let users = rights.users.iter();
        let users: Vec<_> = users.map(|it| (&*it.user, &*it.right)).collect();
        assert_eq!(
            users,
            [("public", "read"), ("bob", "read"), ("alice", "write")]
        );
        assert_eq!(rights.other_statements, 1);
    }
}
