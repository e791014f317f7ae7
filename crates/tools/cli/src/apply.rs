//! `kvfs apply`: sets up what a file describes. It compares first, so it can be repeated.

mod buckets;
mod file;

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use client::ErrorCode;

use self::file::{Entity, File};
use crate::identities::iam::rights::{self, BucketRights, Holder};
use crate::identities::iam::{Iam, has_code};
use crate::identities::user::{key_ids, set_key, show_changes};
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Maximum number of versions that a managed policy can have.
const MAX_VERSIONS: usize = 5;

/// Set up the buckets, policies, groups, users and keys of a file.
#[derive(Args)]
#[command(after_help = "\
It can be repeated, and deletes no bucket, policy, group, user or key. An example of a file:
  [buckets.logs]
  quota = \"500GiB\"
  expire_days = 30

  [users.loki]
  write = [\"logs\"]
  key = { id = \"loki\", secret_env = \"LOKI_SECRET\" }")]
pub struct Apply {
    /// The file, in TOML.
    file: PathBuf,
    /// Only show what would change.
    #[arg(long)]
    dry_run: bool,
}

impl Apply {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let file = File::read(&self.file)?;
        let mut iam = Iam::new(session.s3()?);
        iam.is_dry_run = self.dry_run;
        let applied = apply(session, &mut iam, &file).await;
        if applied.is_err() && !self.dry_run {
            for change in &iam.changes {
                eprintln!("done: {}", OneLine(change));
            }
        }
        applied?;
        show_changes(session, &iam)
    }
}

async fn apply(session: &Session<'_>, iam: &mut Iam, file: &File) -> Result<()> {
    let groups = file
        .groups
        .iter()
        .map(|(name, group)| (Holder::group(name), group));
    let users = file
        .users
        .iter()
        .map(|(name, user)| (Holder::user(name), user));
    let holders: Vec<_> = groups.chain(users).collect();

    // Find unknown names before the first change. New policies have no ARN yet.
    let mut all = rights::all_policies(iam).await?;
    let is_own = |name: &str, policy: &(String, String)| {
        policy.0.eq_ignore_ascii_case(name) && !policy.1.starts_with("arn:aws:iam::aws:")
    };
    for name in file.policies.keys() {
        if !all.iter().any(|policy| is_own(name, policy)) {
            all.push((name.clone(), String::new()));
        }
    }
    for (_, wanted) in &holders {
        rights::resolve(&all, &wanted.policies)?;
        for group in wanted
            .groups
            .iter()
            .filter(|group| !rights::has_name(file.groups.keys(), group))
        {
            iam.call("GetGroup", &[("GroupName", group)]).await?;
        }
    }

    // The policy of a bucket can name these users.
    let mut new_users = Vec::new();
    for (holder, _) in &holders {
        let before = iam.changes.len();
        holder.create(iam).await?;
        if iam.changes.len() > before && holder.kind == "User" {
            new_users.push(holder.name);
        }
    }
    for (name, wanted) in &file.buckets {
        buckets::apply(session, iam, name, wanted, &new_users).await?;
    }
    for (name, policy) in &file.policies {
        let arn = all
            .iter()
            .find(|policy| is_own(name, policy))
            .map_or("", |policy| &policy.1);
        set_policy(iam, name, arn, &policy.text).await?;
    }
    if !iam.is_dry_run {
        all = rights::all_policies(iam).await?;
    }
    for (holder, wanted) in holders {
        set_holder(session, iam, holder, wanted, &all).await?;
    }
    Ok(())
}

/// Creates a managed policy, or gives the one with this ARN a new version.
async fn set_policy(iam: &mut Iam, name: &str, arn: &str, text: &str) -> Result<()> {
    let (which, document) = (("PolicyArn", arn), ("PolicyDocument", text));
    if arn.is_empty() {
        return iam
            .change(
                format!("create the policy {name}"),
                "CreatePolicy",
                &[("PolicyName", name), document],
            )
            .await;
    }
    let versions = iam.list("ListPolicyVersions", &[which], "Versions").await?;
    let (default, others): (Vec<_>, Vec<_>) = versions
        .iter()
        .partition(|version| version.get("IsDefaultVersion") == "true");
    let id = default
        .first()
        .map_or("", |version| version.get("VersionId"));
    let current = iam
        .call("GetPolicyVersion", &[which, ("VersionId", id)])
        .await?;
    if current.child("PolicyVersion").policy("Document") == text {
        return Ok(());
    }

    if let Some(oldest) = others.last().filter(|_| versions.len() >= MAX_VERSIONS) {
        let id = oldest.get("VersionId");
        let what = format!("remove the oldest version {id} of the policy {name}");
        iam.change(what, "DeletePolicyVersion", &[which, ("VersionId", id)])
            .await?;
    }
    let pairs = [which, document, ("SetAsDefault", "true")];
    iam.change(
        format!("change the policy {name}"),
        "CreatePolicyVersion",
        &pairs,
    )
    .await
}

async fn set_holder(
    session: &Session<'_>,
    iam: &mut Iam,
    holder: Holder<'_>,
    wanted: &Entity,
    all: &[(String, String)],
) -> Result<()> {
    // Policies can contain a Deny, so they come before the permissions that they limit.
    let policies = rights::resolve(all, &wanted.policies)?;
    holder.attach(iam, &policies).await?;
    let mut others: Vec<_> = holder.attached(iam).await?.into_keys().collect();
    others.retain(|name| !rights::has_name(policies.iter().map(|policy| &policy.0), name));
    if holder.kind == "User" {
        holder.join(iam, &wanted.groups).await?;
        let groups = holder.groups(iam).await?.into_iter();
        others.extend(groups.filter(|group| !rights::has_name(&wanted.groups, group)));
    }
    let buckets = rights::bucket_rights(&wanted.read, &wanted.write)?;
    let replace = |rights: &mut BucketRights| {
        rights.clone_from(&buckets);
        Ok(())
    };
    holder.edit_buckets(iam, replace).await?;
    if let Some(key) = &wanted.key {
        let ids = key_ids(iam, holder.name).await?.into_iter();
        others.extend(ids.filter(|id| *id != key.id));
    }
    if !others.is_empty() {
        let others = others.join(", ");
        eprintln!(
            "warning: the {holder} keeps these policies, groups or keys, although the file does \
             not list them: {others}"
        );
    }

    let Some(key) = &wanted.key else {
        return Ok(());
    };
    if !iam.is_dry_run {
        return set_key(iam, holder.name, &key.id, &key.secret).await;
    }
    // No action returns a secret, but a request shows whether it is the same.
    let with_key = Iam::new(session.s3_with(&key.id, &key.secret)?);
    let differs = async || {
        let refused = with_key.call("GetCallerIdentity", &[]).await.err();
        refused.is_some_and(|error| has_code(&error, ErrorCode::SignatureDoesNotMatch))
    };
    if !key_ids(iam, holder.name).await?.contains(&key.id) || differs().await {
        iam.changes
            .push(format!("set the key {} of the {holder}", key.id));
    }
    Ok(())
}
