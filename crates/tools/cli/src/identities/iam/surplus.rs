//! The permissions that a user, group or role has beyond a list that is meant to be complete.
//!
//! Removing them must only take access away. The removal of a `Deny` would grant access instead, so
//! it needs a command of its own.

use anyhow::{Result, ensure};

use super::Iam;
use super::permissions::{Holder, has_name, statements_in};
use crate::errors::WrongUsage;

/// The permissions that are to stay. `None` keeps all of that kind.
#[derive(Default)]
pub(crate) struct Listed<'a> {
    /// The names and ARNs of managed policies.
    pub policies: Option<&'a [(String, String)]>,
    /// The names of inline policies.
    pub inline: Option<&'a [String]>,
    pub groups: Option<&'a [String]>,
}

/// The permissions that are not listed.
#[derive(Default)]
pub(crate) struct Surplus {
    policies: Vec<(String, String)>,
    inline: Vec<String>,
    groups: Vec<String>,
}

impl Surplus {
    /// Finds the permissions that are not listed. Fails if one of them has a `Deny`.
    pub async fn find(iam: &Iam, holder: Holder<'_>, listed: Listed<'_>) -> Result<Self> {
        let mut found = Self::default();
        if let Some(policies) = listed.policies {
            found.policies.extend(holder.attached(iam).await?);
            found
                .policies
                .retain(|(_, arn)| policies.iter().all(|policy| policy.1 != *arn));
        }
        if let Some(names) = listed.inline {
            found.inline = holder.inline_names(iam).await?;
            found.inline.retain(|name| !names.contains(name));
        }
        if let Some(groups) = listed.groups {
            found.groups = holder.groups(iam).await?;
            found.groups.retain(|group| !has_name(groups, group));
        }

        let refusal = |what: &str, name: &str| {
            WrongUsage(format!(
                "the {holder} would lose the {what} {name}, which has a Deny, and so could gain \
                 access. Add it to the list, or first remove it with `kvfs user detach`, the \
                 console or `aws iam`"
            ))
        };
        for (name, arn) in &found.policies {
            ensure!(!managed_denies(iam, arn).await?, refusal("policy", name));
        }
        for name in &found.inline {
            ensure!(
                !inline_has(iam, holder, name, "Deny").await?,
                refusal("policy", name)
            );
        }
        for name in &found.groups {
            ensure!(
                !group_denies(iam, Holder::group(name)).await?,
                refusal("group", name)
            );
        }
        Ok(found)
    }

    /// Takes these permissions away.
    pub async fn remove(&self, iam: &mut Iam, holder: Holder<'_>) -> Result<()> {
        for (name, arn) in &self.policies {
            holder.detach(iam, name, arn).await?;
        }
        for name in &self.inline {
            holder.set_inline(iam, name, None).await?;
        }
        for group in &self.groups {
            holder.leave(iam, group).await?;
        }
        Ok(())
    }
}

/// Returns whether an inline policy has a statement with this effect.
pub(crate) async fn inline_has(
    iam: &Iam,
    holder: Holder<'_>,
    name: &str,
    effect: &str,
) -> Result<bool> {
    let text = holder.inline(iam, name).await?;
    Ok(text.is_some_and(|text| has_effect(&text, effect)))
}

async fn group_denies(iam: &Iam, group: Holder<'_>) -> Result<bool> {
    let mut denies = false;
    for arn in group.attached(iam).await?.values() {
        denies |= managed_denies(iam, arn).await?;
    }
    for name in group.inline_names(iam).await? {
        denies |= inline_has(iam, group, &name, "Deny").await?;
    }
    Ok(denies)
}

async fn managed_denies(iam: &Iam, arn: &str) -> Result<bool> {
    let which = ("PolicyArn", arn);
    let policy = iam.call("GetPolicy", &[which]).await?;
    let version = ("VersionId", policy.child("Policy").get("DefaultVersionId"));
    let current = iam.call("GetPolicyVersion", &[which, version]).await?;
    Ok(has_effect(
        &current.child("PolicyVersion").policy("Document"),
        "Deny",
    ))
}

fn has_effect(policy: &str, effect: &str) -> bool {
    let statements = statements_in(policy);
    statements
        .iter()
        .any(|statement| statement["Effect"] == effect)
}
