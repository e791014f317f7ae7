//! The users, groups and roles of `kvfs apply`, and their permissions.
//!
//! A user can let another *site* (another kvfs store) replicate into this one. With
//! `replicate_site`, the other site may only write to *paired* buckets. A bucket is paired if that
//! site has created it as a copy, or if an operator has listed it in `replicate`.

use anyhow::Result;
use iam::DISABLED;
use s3::replicas::pairing::{SITE_POLICY_NAME, site_policy};
use s3_wire::plans::access::HolderChange;

use super::file::{Entity, File};
use super::keys::switch_user_key;
use crate::identities::iam::Iam;
use crate::identities::iam::permissions::{self, GrantMode, Holder};
use crate::identities::iam::surplus::{Listed, Surplus};
use crate::identities::replicate::ReplicationPermissions;
use crate::identities::user::suspend;
use crate::session::Session;

/// The beginning of the names of the inline policies that let another site replicate.
const REPLICATE: &str = "replicate-";

/// The access that a user, a group or a role has, and that the lists in the file leave out.
pub(super) struct Withdrawn {
    permissions: Surplus,
    key_ids: Vec<String>,
}

/// Finds the access that the file withdraws, and fails if the file cannot be applied safely. `all`
/// lists the names and ARNs of the managed policies.
pub(super) async fn check(
    session: &Session<'_>,
    iam: &Iam,
    holder: Holder<'_>,
    wanted: &Entity,
    all: &[(String, String)],
) -> Result<Withdrawn> {
    let policies = wanted
        .policies
        .as_ref()
        .map(|names| permissions::resolve(all, names));
    let policies = policies.transpose()?;
    let mut inline = None;
    if let Some(listed) = &wanted.inline_policies {
        let mut names = generated_policies(iam, holder).await?;
        names.extend(listed.keys().cloned());
        inline = Some(names);
    }
    let listed = Listed {
        policies: policies.as_deref(),
        inline: inline.as_deref(),
        groups: wanted.groups.as_deref(),
    };

    permissions::check_buckets(iam, &buckets_of(holder, wanted)?).await?;
    if wanted.enabled == Some(false) {
        suspend::refuse_own(session, iam, holder.name).await?;
    }
    let known = wanted.all_keys.of_user(iam, holder.name).await?;
    Ok(Withdrawn {
        permissions: Surplus::find(iam, holder, listed).await?,
        key_ids: wanted.all_keys.check_for_user(session, &known).await?,
    })
}

/// Returns the change that leaves exactly the permissions for buckets that the file lists.
fn buckets_of(holder: Holder<'_>, wanted: &Entity) -> Result<HolderChange> {
    let buckets = permissions::bucket_permissions(&wanted.read, &wanted.write)?;
    Ok(holder.granting(&buckets, GrantMode::Replace))
}

/// Returns the names of the inline policies that kvfs writes for other fields of the file.
async fn generated_policies(iam: &Iam, holder: Holder<'_>) -> Result<Vec<String>> {
    let mut names = Vec::from([permissions::BUCKETS, DISABLED, SITE_POLICY_NAME].map(String::from));
    for name in holder.inline_names(iam).await? {
        if let Some(bucket) = name.strip_prefix(REPLICATE)
            && is_generated(bucket, holder.inline(iam, &name).await?)
        {
            names.push(name);
        }
    }
    Ok(names)
}

/// Creates a role, or changes who may assume it and for how long.
pub(super) async fn set_role(iam: &mut Iam, role: Holder<'_>, wanted: &Entity) -> Result<()> {
    let trust = wanted.trust.as_ref().map_or("", |policy| &policy.text);
    let seconds = wanted.max_session.map(|seconds| seconds.to_string());
    let duration = seconds.as_deref().map(|text| ("MaxSessionDuration", text));
    let Some(found) = iam.find("GetRole", &[role.pair()]).await? else {
        let mut pairs = vec![role.pair(), ("AssumeRolePolicyDocument", trust)];
        pairs.extend(duration);
        let what = format!("create the {role}");
        return iam.change(what, "CreateRole", &pairs).await;
    };

    let old = found.child("Role");
    if old.policy("AssumeRolePolicyDocument") != trust {
        let what = format!("set the trust policy of the {role}");
        let pairs = [role.pair(), ("PolicyDocument", trust)];
        iam.change(what, "UpdateAssumeRolePolicy", &pairs).await?;
    }
    if let Some((name, seconds)) = duration.filter(|(name, new)| old.get(name) != *new) {
        let what = format!("limit the sessions of the {role} to {seconds} s");
        let pairs = [role.pair(), (name, seconds)];
        iam.change(what, "UpdateRole", &pairs).await?;
    }
    Ok(())
}

/// Gives a user, a group or a role its permissions and access keys. `all` lists the names and ARNs
/// of the store's managed policies.
pub(super) async fn set(
    session: &Session<'_>,
    iam: &mut Iam,
    holder: Holder<'_>,
    wanted: &Entity,
    withdrawn: &Withdrawn,
    all: &[(String, String)],
    new_buckets: &[&str],
) -> Result<()> {
    let is_disabled = wanted.enabled.is_some() && holder.inline(iam, DISABLED).await?.is_some();
    if wanted.enabled == Some(false) && !is_disabled {
        suspend::disable(session, iam, holder.name).await?;
    }

    // Set the policies before granting access to buckets. A policy can contain a `Deny`, and the
    // grants would be too broad until it is in place.
    let policies = permissions::resolve(all, wanted.policies.as_deref().unwrap_or_default())?;
    holder.attach(iam, &policies).await?;
    for (name, policy) in wanted.inline_policies.iter().flatten() {
        holder.set_inline(iam, name, Some(&policy.text)).await?;
    }
    if let Some(groups) = &wanted.groups {
        holder.join(iam, groups).await?;
    }
    withdrawn.permissions.remove(iam, holder).await?;
    permissions::change_buckets(iam, &buckets_of(holder, wanted)?).await?;
    set_site_policy(iam, holder, wanted).await?;
    set_replicated_buckets(iam, holder, wanted, new_buckets).await?;

    let known = wanted.all_keys.of_user(iam, holder.name).await?;
    for key in &wanted.all_keys.listed {
        key.set_for_user(session, iam, holder.name, &known).await?;
    }
    for id in &withdrawn.key_ids {
        switch_user_key(iam, holder.name, id, false).await?;
    }

    if wanted.enabled == Some(true) && is_disabled {
        suspend::enable(iam, holder.name).await?;
    }
    Ok(())
}

/// Warns about new buckets that are not paired with a site that replicates all its buckets. That
/// site may not write to them, and cannot create them either, because they exist.
pub(super) fn warn_about_unpaired(file: &File, new_buckets: &[&str]) {
    for (name, user) in &file.users {
        let mut unpaired = new_buckets.to_vec();
        unpaired.retain(|bucket| {
            file.buckets[*bucket].versions == Some(true)
                && user
                    .replicate
                    .iter()
                    .flatten()
                    .all(|named| named.as_str() != *bucket)
        });
        if user.replicate_site == Some(true) && !unpaired.is_empty() {
            eprintln!(
                "warning: the user {name} cannot replicate into these new buckets, because they \
                 are not paired with its site. To pair them, list them in its `replicate`: {}",
                unpaired.join(", ")
            );
        }
    }
}

/// Sets the policies of `kvfs user add --replicate-site`.
async fn set_site_policy(iam: &mut Iam, user: Holder<'_>, wanted: &Entity) -> Result<()> {
    let Some(is_allowed) = wanted.replicate_site else {
        return Ok(());
    };
    let old = user.inline(iam, SITE_POLICY_NAME).await?;
    let new = site_policy(wanted.delete_versions);
    if is_allowed && old.as_ref() != Some(&new) {
        let deletes = deletes(wanted);
        let what = format!("let the {user} create and replicate copies of buckets, {deletes}");
        put_policy(iam, user, what, (SITE_POLICY_NAME, &new)).await?;
    } else if !is_allowed && old.is_some() {
        let what = format!("stop the {user} from replicating a whole site");
        let pairs = [user.pair(), ("PolicyName", SITE_POLICY_NAME)];
        iam.change(what, "DeleteUserPolicy", &pairs).await?;
    }
    Ok(())
}

/// Sets the policies of `kvfs user add --replicate`, and removes those of other buckets.
async fn set_replicated_buckets(
    iam: &mut Iam,
    user: Holder<'_>,
    wanted: &Entity,
    new_buckets: &[&str],
) -> Result<()> {
    let Some(buckets) = &wanted.replicate else {
        return Ok(());
    };
    for name in user.inline_names(iam).await? {
        if let Some(bucket) = name.strip_prefix(REPLICATE)
            && buckets.iter().all(|named| named != bucket)
            && is_generated(bucket, user.inline(iam, &name).await?)
        {
            let what = format!("stop the {user} from replicating into {bucket}");
            let pairs = [user.pair(), ("PolicyName", name.as_str())];
            iam.change(what, "DeleteUserPolicy", &pairs).await?;
        }
    }

    for bucket in buckets {
        let permissions = for_bucket(bucket, wanted.delete_versions);
        for (name, text) in permissions.policies()? {
            // Skip a bucket whose policy is already in place, unless this run has created the
            // bucket. Somebody else may have created another bucket of that name since the last
            // run, and pairing it would let the other site write to it.
            if user.inline(iam, &name).await?.as_ref() == Some(&text)
                && !new_buckets.contains(&bucket.as_str())
            {
                continue;
            }
            let what = format!(
                "let the {user} replicate into {bucket}, {}",
                deletes(wanted)
            );
            put_policy(iam, user, what, (&name, &text)).await?;
            if !iam.is_dry_run {
                permissions.pair(&iam.s3, user.name).await?;
            }
        }
    }
    Ok(())
}

async fn put_policy(
    iam: &mut Iam,
    user: Holder<'_>,
    what: String,
    (name, text): (&str, &str),
) -> Result<()> {
    let pairs = [user.pair(), ("PolicyName", name), ("PolicyDocument", text)];
    iam.change(what, "PutUserPolicy", &pairs).await
}

fn deletes(user: &Entity) -> &'static str {
    if user.delete_versions {
        "with deletes of versions"
    } else {
        "without deletes of versions"
    }
}

fn for_bucket(bucket: &str, delete_versions: bool) -> ReplicationPermissions {
    ReplicationPermissions {
        replicate: vec![bucket.into()],
        replicate_site: false,
        delete_versions,
    }
}

/// Returns whether `text` is the replication policy that kvfs generates for `bucket`. The caller
/// removes only such policies, and keeps those that a user has written.
fn is_generated(bucket: &str, text: Option<String>) -> bool {
    [false, true].into_iter().any(|delete_versions| {
        // Ignore errors, because `bucket` comes from the name of a policy and may not be a valid
        // bucket name.
        let generated = for_bucket(bucket, delete_versions)
            .policies()
            .unwrap_or_default();
        generated.first().map(|policy| &policy.1) == text.as_ref()
    })
}
