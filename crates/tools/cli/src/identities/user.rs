//! `kvfs user`: users within the caller's account. The commands call the IAM API.

mod show;
pub(crate) mod suspend;

use std::collections::BTreeSet;
use std::path::Path;

use admin_api::keys::NewAccessKey;
use anyhow::{Context, Result, bail, ensure};
use clap::{Args, Subcommand};
use client::ErrorCode;
use iam::access::Verdict;
use iam::credentials::TEMPORARY;
use s3_wire::plans::Probe;
use s3_wire::plans::access::HolderChange;
use serde_json::json;

use super::grants;
use super::key_format::NewKey;
use super::replicate::ReplicationPermissions;
use crate::bucket_settings::Settings;
use crate::identities::iam::Iam;
use crate::identities::iam::permissions::{self, BucketPermissions, GrantMode, Holder};
use crate::identities::iam::trust::warn_about_other_roles;
use crate::output::terminal::OneLine;
use crate::plans;
use crate::secrets::Existing;
use crate::session::Session;

/// Users within your account: add, list, info, disable, enable, check, key, detach, revoke, remove.
#[derive(Subcommand)]
pub enum User {
    /// Create a user and print its key, or add permissions to an existing user.
    #[command(after_help = "\
Examples:
  kvfs user add loki --write logs --read assets
  kvfs user add ann --write home/ann/ --group staff
  kvfs user add ci --policy policy.json
  kvfs user add backup --write backups --format rclone --expires 90d
  kvfs user add me --policy admin --policy operator            for all daily tasks
  kvfs user add from-a --replicate-site                        for another site
  kvfs user add from-a --replicate photos                      for one bucket of that site
  kvfs user add app --write data --id ID --secret-file FILE    a key from another store")]
    Add(Add),
    /// List the users with their groups, permissions and keys.
    List,
    /// Show one user: whether it is enabled, its keys and its permissions.
    Info {
        /// Name of the user.
        name: String,
    },
    /// Suspend a user: end its sessions and refuse its requests, but keep its keys and permissions.
    Disable {
        /// Name of the user.
        name: String,
    },
    /// Accept the requests of a disabled user again.
    Enable {
        /// Name of the user.
        name: String,
    },
    /// Show whether a user may do something, and which statement decides. The exit code is 0 if it
    /// may, and 1 if not.
    #[command(after_help = "Example: kvfs user check loki s3:PutObject logs/today.txt")]
    Check {
        /// Name of the user.
        name: String,
        /// The action, such as s3:GetObject.
        action: String,
        /// BUCKET, BUCKET/KEY, or an ARN.
        #[arg(default_value = "*")]
        resource: String,
        /// A value for conditions, such as aws:SourceIp=10.0.0.7.
        #[arg(long, value_name = "KEY=VALUE")]
        with: Vec<String>,
    },
    /// Create another key for a user and print it, or remove one.
    Key {
        /// Name of the user.
        name: String,
        /// Remove the key with this id.
        #[arg(long, value_name = "ID", conflicts_with = "new_key")]
        remove: Option<String>,
        #[command(flatten)]
        key: NewKey,
    },
    /// Remove permissions from a user.
    #[command(group = clap::ArgGroup::new("what").required(true).multiple(true))]
    Detach {
        /// Name of the user.
        name: String,
        /// Remove the permission for this bucket or folder.
        #[arg(long, group = "what")]
        bucket: Vec<String>,
        /// Remove the user from this group.
        #[arg(long, group = "what")]
        group: Vec<String>,
        /// Remove the policy with this name from the user.
        #[arg(long, group = "what")]
        policy: Vec<String>,
    },
    /// Revoke the temporary credentials, console sessions and console links of a user.
    Revoke {
        /// Name of the user.
        name: String,
        /// Treat the name as the name of a role, not of a user.
        #[arg(long)]
        role: bool,
    },
    /// Remove a user with its keys and its own policies. Its objects stay in the account.
    Remove {
        /// Name of the user.
        name: String,
    },
}

/// The arguments of `kvfs user add`.
#[derive(Args)]
pub struct Add {
    /// Name of the user.
    name: String,
    /// Let the user list and read this bucket, or BUCKET/FOLDER/.
    #[arg(long, value_name = "BUCKET")]
    read: Vec<String>,
    /// Let the user list, read, store and delete in this bucket, or BUCKET/FOLDER/.
    #[arg(long, value_name = "BUCKET")]
    write: Vec<String>,
    #[command(flatten)]
    replication: ReplicationPermissions,
    /// Add the user to this group, which is created if necessary.
    #[arg(long)]
    group: Vec<String>,
    /// Give the user a policy: a .json file, readonly, readwrite, admin, operator, monitor, or a
    /// managed policy.
    #[arg(long, value_name = "FILE_OR_NAME")]
    policy: Vec<String>,
    #[command(flatten)]
    existing: Existing,
    #[command(flatten)]
    key: NewKey,
}

impl User {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let mut iam = Iam::new(session.s3()?);
        match self {
            Self::Add(add) => return add.run(session, iam).await,
            Self::List => return show::list(session, &iam).await,
            Self::Info { name } => return show::info(session, &iam, &name).await,
            Self::Disable { name } => suspend::disable(session, &mut iam, &name).await?,
            Self::Enable { name } => suspend::enable(&mut iam, &name).await?,
            Self::Check {
                name,
                action,
                resource,
                with,
            } => {
                return check(session, &iam, &name, [&action, &resource], &with).await;
            }
            Self::Key {
                name,
                remove: None,
                key,
            } => return key.create(session, &iam, &name).await,
            Self::Key {
                name,
                remove: Some(id),
                ..
            } => remove_key(&mut iam, &name, &id).await?,
            Self::Detach {
                name,
                bucket,
                group,
                policy,
            } => {
                let done = detach(&mut iam, Holder::user(&name), &bucket, &group, &policy).await;
                for place in &bucket {
                    if let Some(permissions) = grants::remaining(session, &name, place).await {
                        eprintln!("warning: {}", OneLine(&permissions));
                    }
                }
                done?;
            }
            Self::Revoke { name, role } => {
                let holder = Holder {
                    kind: if role { "Role" } else { "User" },
                    name: &name,
                };
                let what = format!("revoke the sessions of the {holder}");
                iam.change(
                    what,
                    &format!("Revoke{}Sessions", holder.kind),
                    &[holder.pair()],
                )
                .await?;
                if role {
                    warn_about_other_roles(&iam, &name).await;
                }
            }
            Self::Remove { name } => {
                // A server without plans could not remove the user's keys with it.
                plans::send(&iam.s3, "", &Probe {}).await?;
                remove(&mut iam, Holder::user(&name)).await?;
            }
        }
        show_changes(session, &iam)
    }
}

impl Add {
    async fn run(self, session: &mut Session<'_>, mut iam: Iam) -> Result<()> {
        // Read everything first, so that a mistake leaves no half-made user.
        let new_permissions = permissions::bucket_permissions(&self.read, &self.write)?;
        let replication = self.replication.policies()?;
        let is_file = |name: &&String| name.ends_with(".json") || name.contains('/');
        let (files, names): (Vec<&String>, Vec<&String>) = self.policy.iter().partition(is_file);
        let inline = files.into_iter().map(|file| inline_policy(Path::new(file)));
        let inline = inline.collect::<Result<Vec<_>>>()?;
        let distinct: BTreeSet<_> = inline.iter().map(|(name, _)| name).collect();
        ensure!(
            distinct.len() == inline.len(),
            "two files of --policy have the same name, so one would replace the other"
        );
        let names: Vec<String> = names.into_iter().cloned().collect();
        let all = if names.is_empty() {
            Vec::new()
        } else {
            permissions::all_policies(&iam).await?
        };
        let attached = permissions::resolve(&all, &names)?;
        let given = self.existing.key()?;
        let wants_key = self.key != NewKey::default();
        if let Some((id, secret)) = &given {
            ensure!(
                !wants_key,
                "--format, --expires and --description need a generated key"
            );
            check_key(id, secret)?;
        }

        let user = Holder::user(&self.name);
        let buckets =
            (!new_permissions.is_empty()).then(|| user.granting(&new_permissions, GrantMode::Add));
        if let Some(buckets) = &buckets {
            permissions::check_buckets(&iam, buckets).await?;
        }

        // The store can still refuse a step, for example if the id of the key is taken. Remember
        // the new user and groups, so that they can be removed again.
        let mut created = Vec::new();
        let steps = async {
            let groups = self.group.iter().map(|name| Holder::group(name));
            for holder in [user].into_iter().chain(groups) {
                let before = iam.changes.len();
                holder.create(&mut iam).await?;
                created.extend((iam.changes.len() > before).then_some(holder));
            }
            for (name, text) in inline.iter().chain(&replication) {
                user.set_inline(&mut iam, name, Some(text)).await?;
            }
            let paired = self.replication.pair(&iam.s3, &self.name).await?;
            iam.changes.extend(paired);
            user.attach(&mut iam, &attached).await?;
            user.join(&mut iam, &self.group).await?;
            if let Some(buckets) = &buckets {
                permissions::change_buckets(&mut iam, buckets).await?;
            }
            match &given {
                Some((id, secret)) => set_key(&mut iam, &self.name, id, secret, &[]).await,
                None => Ok(()),
            }
        };
        if let Err(error) = steps.await {
            return Err(undo(&mut iam, &created, error).await);
        }

        warn_about_buckets(&iam, &new_permissions).await;
        warn_about_forks(&iam, &self.name, &new_permissions).await;
        grants::compare(session, &self.name, &new_permissions).await;
        if wants_key || given.is_none() && key_ids(&iam, &self.name).await?.is_empty() {
            return match self.key.create(session, &iam, &self.name).await {
                Err(error) => Err(undo(&mut iam, &created, error).await),
                done => done,
            };
        }
        show_changes(session, &iam)
    }
}

/// Removes a new user and its new groups after `error`. The returned error also lists the changes
/// that were not undone.
async fn undo(iam: &mut Iam, created: &[Holder<'_>], error: anyhow::Error) -> anyhow::Error {
    let done = iam.changes.join(", ");
    if let [user @ Holder { kind: "User", .. }, groups @ ..] = created {
        let steps = async {
            remove(iam, *user).await?;
            for group in groups {
                iam.call("DeleteGroup", &[group.pair()]).await?;
            }
            anyhow::Ok(())
        };
        // If the cleanup fails too, still report the original error.
        if steps.await.is_ok() {
            return error;
        }
    }
    if done.is_empty() {
        error
    } else {
        error.context(format!("stopped after these changes: {done}"))
    }
}

/// Fails if no user can have this key.
pub(crate) fn check_key(id: &str, secret: &str) -> Result<()> {
    ensure!(
        !id.starts_with(TEMPORARY),
        "{id:?} is the id of a temporary key, because it begins with {TEMPORARY}"
    );
    let key = NewAccessKey {
        id: id.into(),
        secret: secret.into(),
        user: iam::ADMIN.into(),
    };
    key.problem().map_or(Ok(()), |problem| bail!(problem))
}

/// Gives a user a key that an application has already. `properties` are further parameters of
/// `CreateAccessKey`.
pub(crate) async fn set_key(
    iam: &mut Iam,
    user: &str,
    id: &str,
    secret: &str,
    properties: &[(&str, &str)],
) -> Result<()> {
    let pairs = [
        ("UserName", user),
        ("KvfsAccessKeyId", id),
        ("KvfsSecretAccessKey", secret),
    ];
    let what = format!("set the key {id} of the user {user}");
    let result = iam
        .call("CreateAccessKey", &[&pairs[..], properties].concat())
        .await
        .context(what.clone())?;
    if result.get("KvfsChanged") != "false" {
        iam.changes.push(what);
    }
    Ok(())
}

/// Returns the ids of a user's keys.
pub(crate) async fn key_ids(iam: &Iam, user: &str) -> Result<Vec<String>> {
    let keys = iam
        .list("ListAccessKeys", &[("UserName", user)], "AccessKeyMetadata")
        .await?;
    Ok(keys
        .iter()
        .map(|key| key.get("AccessKeyId").into())
        .collect())
}

/// Prints what a command has changed.
pub(crate) fn show_changes(session: &mut Session<'_>, iam: &Iam) -> Result<()> {
    let shown = json!({ "changes": iam.changes, "dry_run": iam.is_dry_run });
    session.show(&shown, |out, _| {
        let mark = if iam.is_dry_run { "would" } else { "done:" };
        if iam.changes.is_empty() {
            writeln!(out, "nothing to change")?;
        }
        iam.changes
            .iter()
            .try_for_each(|change| writeln!(out, "{mark} {}", OneLine(change)))
    })
}

/// Returns the name and the text of the policy in a file.
fn inline_policy(path: &Path) -> Result<(String, String)> {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let name = stem.replace(
        |character: char| !character.is_ascii_alphanumeric() && !"._-".contains(character),
        "-",
    );
    Ok((name, permissions::read_policy(path)?))
}

/// Warns of permissions for buckets that do not exist, because a name can be mistyped.
async fn warn_about_buckets(iam: &Iam, permissions: &BucketPermissions) {
    let names: BTreeSet<_> = permissions
        .keys()
        .filter_map(|place| place.split('/').next())
        .collect();
    for name in names {
        let found = Settings::of(&iam.s3, name).get("location").await;
        if found.is_err_and(|error| error.code() == Some(&ErrorCode::NoSuchBucket)) {
            eprintln!(
                "note: there is no bucket {name} yet; `kvfs bucket create {name}` creates it"
            );
        }
    }
}

/// Warns of permissions that have no effect because the bucket is a fork, a copy made with `kvfs
/// bucket fork`. A fork's own bucket policy must grant them too.
async fn warn_about_forks(iam: &Iam, user: &str, granted: &BucketPermissions) {
    let source = format!("arn:aws:iam:::user/{user}");
    let reason = Verdict::NotInFork.to_string();
    for (place, permission) in granted {
        let (bucket, folder) = place.split_once('/').unwrap_or((place.as_str(), ""));
        let (action, flag) = match permission {
            permissions::Permission::Read => ("s3:GetObject", "--read"),
            permissions::Permission::Write => ("s3:PutObject", "--write"),
        };
        let resource = format!("arn:aws:s3:::{bucket}/{folder}key");
        let pairs = [
            ("PolicySourceArn", source.as_str()),
            ("ActionNames.member.1", action),
            ("ResourceArns.member.1", resource.as_str()),
        ];
        if let Ok(response) = iam.call("SimulatePrincipalPolicy", &pairs).await
            && let Some(result) = response.members("EvaluationResults").first()
            && result.get("KvfsReason") == reason
        {
            eprintln!(
                "note: {bucket} is a fork, so its policy must allow this too; for the whole \
                 bucket, run `kvfs bucket access {bucket} {flag} user/{user}`"
            );
        }
    }
}

async fn remove_key(iam: &mut Iam, user: &str, id: &str) -> Result<()> {
    let pairs = [("UserName", user), ("AccessKeyId", id)];
    iam.change(format!("remove the key {id}"), "DeleteAccessKey", &pairs)
        .await
}

async fn check(
    session: &mut Session<'_>,
    iam: &Iam,
    user: &str,
    [action, resource]: [&str; 2],
    with: &[String],
) -> Result<()> {
    let resource = match resource.strip_prefix("s3://").unwrap_or(resource) {
        arn if arn.starts_with("arn:") => arn.to_string(),
        place => format!("arn:aws:s3:::{place}"),
    };
    let mut context = Vec::new();
    for (pair, nth) in with.iter().zip(1..) {
        let (key, value) = pair.split_once('=').context("--with needs KEY=VALUE")?;
        context.push((format!("ContextEntries.member.{nth}.ContextKeyName"), key));
        context.push((
            format!("ContextEntries.member.{nth}.ContextKeyValues.member.1"),
            value,
        ));
    }
    let source = format!("arn:aws:iam:::user/{user}");
    let mut pairs = vec![
        ("PolicySourceArn", &*source),
        ("ActionNames.member.1", action),
        ("ResourceArns.member.1", &resource),
    ];
    pairs.extend(context.iter().map(|(name, value)| (&**name, *value)));

    let result = iam.call("SimulatePrincipalPolicy", &pairs).await?;
    let result = result
        .members("EvaluationResults")
        .first()
        .context("the response has no result")?;
    let (is_allowed, reason) = (
        result.get("EvalDecision") == "allowed",
        result.get("KvfsReason"),
    );
    session.show(
        &json!({ "allowed": is_allowed, "reason": reason }),
        |out, _| {
            writeln!(
                out,
                "{}: {}",
                if is_allowed { "allowed" } else { "refused" },
                OneLine(reason)
            )
        },
    )?;
    ensure!(is_allowed, "{user} may not do that");
    Ok(())
}

async fn detach(
    iam: &mut Iam,
    user: Holder<'_>,
    buckets: &[String],
    groups: &[String],
    policies: &[String],
) -> Result<()> {
    iam.call("GetUser", &[user.pair()]).await?;
    if !buckets.is_empty() {
        // A malformed name is a mistake on the command line, which has its own exit code.
        for bucket in buckets {
            permissions::place(bucket)?;
        }
        let change = HolderChange {
            remove: buckets.to_vec(),
            ..user.granting(&BucketPermissions::new(), GrantMode::Add)
        };
        permissions::change_buckets(iam, &change).await?;
    }
    for group in groups {
        user.leave(iam, group).await?;
    }
    for name in policies {
        let attached: Vec<_> = user.attached(iam).await?.into_iter().collect();
        let found = permissions::resolve(&attached, std::slice::from_ref(name)).unwrap_or_default();
        for (name, arn) in &found {
            user.detach(iam, name, arn).await?;
        }
        if user.inline(iam, name).await?.is_some() {
            user.set_inline(iam, name, None).await?;
        } else if found.is_empty() {
            bail!("the {user} has no policy {name}; `kvfs user list` shows its permissions");
        }
    }
    Ok(())
}

/// Removes a user together with its keys and policies, which the server does in one commit.
async fn remove(iam: &mut Iam, user: Holder<'_>) -> Result<()> {
    let mut parts = Vec::new();
    for id in key_ids(iam, user.name).await? {
        parts.push(format!("remove the key {id}"));
    }
    for name in user.inline_names(iam).await? {
        parts.push(format!("remove the policy {name} of the {user}"));
    }
    for name in user.attached(iam).await?.into_keys() {
        parts.push(format!("detach {name} from the {user}"));
    }

    let what = format!("remove the {user}");
    let pairs = [user.pair(), ("KvfsForce", "true")];
    loop {
        let result = iam.call("DeleteUser", &pairs).await.context(what.clone())?;
        if result.get("IsTruncated") != "true" {
            break;
        }
    }
    iam.changes.extend(parts);
    iam.changes.push(what);
    Ok(())
}
