//! `kvfs apply`: sets up what a file describes. The command compares the store with the file before
//! each change, so it is safe to repeat.

mod buckets;
mod documents;
mod file;
mod holders;
mod keys;
mod mistakes;
mod policy;
mod replication;
mod settings;
mod targets;
mod values;
mod wanted_target;

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use iam::targets::SiteAddress;

use self::buckets::Surroundings;
use self::file::{Entity, File};
use self::targets::Targets;
use crate::identities::iam::Iam;
use crate::identities::iam::permissions::{self, Holder};
use crate::identities::user::show_changes;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Maximum number of versions that a managed policy can have.
const MAX_VERSIONS: usize = 5;

/// Set up the buckets, policies, groups, users, keys and targets of a file.
#[derive(Args)]
#[command(after_help = "\
It can be repeated, and deletes no bucket, managed policy, group, user or key. A list in the file \
replaces the previous one, and `keys` disables the keys that it leaves out. An example of a file:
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
        let file = File::read(&self.file, session.store.profile.as_deref())?;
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
    let mut holders: Vec<(Holder<'_>, &Entity)> = Vec::new();
    for (kind, section) in [
        ("Group", &file.groups),
        ("User", &file.users),
        ("Role", &file.roles),
    ] {
        for (name, wanted) in section {
            holders.push((Holder { kind, name }, wanted));
        }
    }

    // An older server must refuse the whole file, and not only the permissions in it.
    if !holders.is_empty() {
        crate::plans::send(&iam.s3, "", &s3_wire::plans::Probe {}).await?;
    }

    // Find unknown names and unsafe withdrawals before the first change. Policies that the file is
    // about to create have no ARN yet.
    let mut all = permissions::all_policies(iam).await?;
    let is_own = |name: &str, policy: &(String, String)| {
        policy.0.eq_ignore_ascii_case(name) && !policy.1.starts_with("arn:aws:iam::aws:")
    };
    for name in file.policies.keys() {
        if !all.iter().any(|policy| is_own(name, policy)) {
            all.push((name.clone(), String::new()));
        }
    }
    let mut withdrawals = Vec::new();
    for (holder, wanted) in &holders {
        withdrawals.push(holders::check(session, iam, *holder, wanted, &all).await?);
        for group in wanted
            .groups
            .iter()
            .flatten()
            .filter(|group| !permissions::has_name(file.groups.keys(), group))
        {
            iam.call("GetGroup", &[("GroupName", group)]).await?;
        }
    }

    let mut unlisted_keys = Vec::new();
    for (name, account) in &file.accounts {
        unlisted_keys.extend(account.all_keys.check_for_account(session, name).await?);
    }

    let targets = Targets::read(session, file).await?;
    check_targets(file, &targets, iam.is_dry_run)?;
    buckets::check_histories(session, file).await?;

    // Set up these accounts, users and roles before the buckets, because a bucket policy can name
    // them.
    for (name, account) in &file.accounts {
        for key in &account.all_keys.listed {
            key.set_for_account(session, iam, name).await?;
        }
    }
    for id in &unlisted_keys {
        keys::disable_account_key(session, iam, id).await?;
    }
    let mut new_users = Vec::new();
    for (holder, wanted) in &holders {
        let before = iam.changes.len();
        if holder.kind == "Role" {
            holders::set_role(iam, *holder, wanted).await?;
        } else {
            holder.create(iam).await?;
        }
        if iam.changes.len() > before && holder.kind == "User" {
            new_users.push(holder.name);
        }
    }

    targets.apply(session, iam, file).await?;
    buckets::create_kms_keys(session, iam, file).await?;
    let around = Surroundings {
        targets: &targets,
        new_users: &new_users,
    };
    let mut new_buckets = Vec::new();
    for (name, wanted) in &file.buckets {
        if buckets::apply(session, iam, name, wanted, &around).await? {
            new_buckets.push(name.as_str());
        }
    }
    targets::set_site_rules(session, iam, file).await?;
    holders::warn_about_unpaired(file, &new_buckets);
    for (name, policy) in &file.policies {
        let arn = all
            .iter()
            .find(|policy| is_own(name, policy))
            .map_or("", |policy| &policy.1);
        set_policy(iam, name, arn, &policy.text).await?;
    }
    if !iam.is_dry_run {
        all = permissions::all_policies(iam).await?;
    }
    for ((holder, wanted), withdrawn) in holders.into_iter().zip(&withdrawals) {
        holders::set(session, iam, holder, wanted, withdrawn, &all, &new_buckets).await?;
    }
    Ok(())
}

/// Fails if a replication or notification rule names a target that neither the store nor the file
/// has.
fn check_targets(file: &File, targets: &Targets, is_dry_run: bool) -> Result<()> {
    let mut first_sources = BTreeMap::new();
    for (name, bucket) in &file.buckets {
        let wanted = bucket.replicate.as_deref().unwrap_or_default();
        for rule in replication::rules_after(wanted, &[]) {
            let checked = targets.check(&rule.target, true);
            checked.with_context(|| format!("buckets.{name}.replicate"))?;

            // The server checks one bucket at a time, and cannot see the rules that a dry run only
            // plans. So look here for two buckets with the same destination.
            let address = targets
                .get(&rule.target)
                .and_then(|target| SiteAddress::parse(&target.url));
            let first = *first_sources.entry(rule.target.clone()).or_insert(name);
            if let Some(destination) = address.and_then(|address| address.bucket)
                && is_dry_run
                && first != name
                && rule.destination_bucket().is_none()
            {
                eprintln!(
                    "warning: {first} and {name} would both be replicated to the bucket \
                     {destination} at {}, so the server refuses a new rule for {name}. Use a \
                     target whose URL names no bucket",
                    rule.target
                );
            }
        }
        for rule in bucket.notify.iter().flatten() {
            let checked = targets.check(&rule.target, false);
            checked.with_context(|| format!("buckets.{name}.notify"))?;
        }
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
