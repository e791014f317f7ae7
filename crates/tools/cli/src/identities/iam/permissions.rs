//! Gives users, groups and roles their permissions. Each step first compares with the current
//! state, so it can be repeated.
//!
//! The server plans and applies the changes of the permissions to read and write buckets.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, bail};
pub(crate) use iam::access::grants::{BUCKETS, describe, place, statements_in};
use iam::access::grants::{permissions_in, widen};
use iam::access::policy::{Kind, Policy};
pub(crate) use s3_wire::plans::access::{BucketPermissions, GrantMode, Permission};
use s3_wire::plans::access::{HolderChange, HolderKind};

use super::Iam;
use crate::access_plans;

/// Short names for built-in policies. All but the first three are MinIO's.
#[rustfmt::skip]
const ALIASES: [(&str, &[&str]); 7] = [
    ("admin", &["AmazonS3FullAccess", "IAMFullAccess"]),
    ("operator", &["KvfsOperator"]),
    ("monitor", &["KvfsMonitor"]),
    ("readwrite", &["AmazonS3FullAccess"]),
    ("readonly", &["AmazonS3ReadOnlyAccess"]),
    ("writeonly", &["ObjectWriteAccess"]),
    ("consoleAdmin", &["AdministratorAccess"]),
];

/// A user, group or role.
#[derive(Clone, Copy)]
pub(crate) struct Holder<'a> {
    /// `User`, `Group` or `Role`.
    pub kind: &'static str,
    pub name: &'a str,
}

impl std::fmt::Display for Holder<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.kind.to_ascii_lowercase(), self.name)
    }
}

impl<'a> Holder<'a> {
    pub fn user(name: &'a str) -> Self {
        Self { kind: "User", name }
    }

    pub fn group(name: &'a str) -> Self {
        Self {
            kind: "Group",
            name,
        }
    }

    /// Returns the request parameter that names this user, group or role.
    pub fn pair(self) -> (&'static str, &'a str) {
        match self.kind {
            "User" => ("UserName", self.name),
            "Group" => ("GroupName", self.name),
            _ => ("RoleName", self.name),
        }
    }

    /// Creates a user or group, unless it exists.
    pub async fn create(self, iam: &mut Iam) -> Result<()> {
        if iam
            .find(&format!("Get{}", self.kind), &[self.pair()])
            .await?
            .is_none()
        {
            let action = format!("Create{}", self.kind);
            iam.change(format!("create the {self}"), &action, &[self.pair()])
                .await?;
        }
        Ok(())
    }

    /// Returns the text of an inline policy.
    pub async fn inline(self, iam: &Iam, name: &str) -> Result<Option<String>> {
        let (action, pairs) = (
            format!("Get{}Policy", self.kind),
            [self.pair(), ("PolicyName", name)],
        );
        Ok(iam
            .find(&action, &pairs)
            .await?
            .map(|result| result.policy("PolicyDocument")))
    }

    /// Returns the names of its inline policies.
    pub async fn inline_names(self, iam: &Iam) -> Result<Vec<String>> {
        let action = format!("List{}Policies", self.kind);
        let names = iam.list(&action, &[self.pair()], "PolicyNames").await?;
        Ok(names.into_iter().map(|name| name.text).collect())
    }

    /// Sets an inline policy, or removes it.
    pub async fn set_inline(self, iam: &mut Iam, name: &str, text: Option<&str>) -> Result<()> {
        let old = self.inline(iam, name).await?;
        let old = old.as_deref();
        if old == text {
            return Ok(());
        }
        let (verb, action) = if text.is_some() {
            ("set", "Put")
        } else {
            ("remove", "Delete")
        };
        let what = format!("{verb} the policy {name} of the {self}");
        let pairs = [
            self.pair(),
            ("PolicyName", name),
            ("PolicyDocument", text.unwrap_or_default()),
            ("KvfsOldDocument", old.unwrap_or_default()),
        ];
        iam.change(what, &format!("{action}{}Policy", self.kind), &pairs)
            .await
    }

    /// Returns the bucket permissions of this user, group or role.
    pub async fn buckets(self, iam: &Iam) -> Result<BucketPermissions> {
        let text = self.inline(iam, BUCKETS).await?.unwrap_or_default();
        Ok(permissions_in(&statements_in(&text)))
    }

    /// Returns the change that gives it these permissions for buckets.
    pub fn granting(self, new: &BucketPermissions, mode: GrantMode) -> HolderChange {
        HolderChange {
            kind: match self.kind {
                "User" => HolderKind::User,
                "Group" => HolderKind::Group,
                _ => HolderKind::Role,
            },
            name: self.name.into(),
            grant: new.clone(),
            mode,
            remove: Vec::new(),
        }
    }

    /// Returns the ARNs of its attached policies, by their names.
    pub async fn attached(self, iam: &Iam) -> Result<BTreeMap<String, String>> {
        let action = format!("ListAttached{}Policies", self.kind);
        let all = iam
            .list(&action, &[self.pair()], "AttachedPolicies")
            .await?;
        Ok(all
            .iter()
            .map(|policy| {
                (
                    policy.get("PolicyName").into(),
                    policy.get("PolicyArn").into(),
                )
            })
            .collect())
    }

    /// Attaches the policies with these names and ARNs.
    pub async fn attach(self, iam: &mut Iam, policies: &[(String, String)]) -> Result<()> {
        let attached = self.attached(iam).await?;
        for (name, arn) in policies
            .iter()
            .filter(|policy| !attached.values().any(|arn| *arn == policy.1))
        {
            let (what, action) = (
                format!("attach {name} to the {self}"),
                format!("Attach{}Policy", self.kind),
            );
            iam.change(what, &action, &[self.pair(), ("PolicyArn", arn)])
                .await?;
        }
        Ok(())
    }

    pub async fn detach(self, iam: &mut Iam, name: &str, arn: &str) -> Result<()> {
        let (what, action) = (
            format!("detach {name} from the {self}"),
            format!("Detach{}Policy", self.kind),
        );
        iam.change(what, &action, &[self.pair(), ("PolicyArn", arn)])
            .await
    }

    /// Returns the names of a user's groups.
    pub async fn groups(self, iam: &Iam) -> Result<Vec<String>> {
        let all = iam
            .list("ListGroupsForUser", &[self.pair()], "Groups")
            .await?;
        Ok(all
            .iter()
            .map(|group| group.get("GroupName").into())
            .collect())
    }

    /// Adds a user to groups.
    pub async fn join(self, iam: &mut Iam, groups: &[String]) -> Result<()> {
        let known = self.groups(iam).await?;
        for group in groups.iter().filter(|group| !has_name(&known, group)) {
            let what = format!("add the {self} to the group {group}");
            iam.change(what, "AddUserToGroup", &[self.pair(), ("GroupName", group)])
                .await?;
        }
        Ok(())
    }

    /// Removes a user from a group.
    pub async fn leave(self, iam: &mut Iam, group: &str) -> Result<()> {
        let what = format!("remove the {self} from the group {group}");
        iam.change(
            what,
            "RemoveUserFromGroup",
            &[self.pair(), ("GroupName", group)],
        )
        .await
    }
}

/// Fails if the server would refuse a change of permissions for buckets, or cannot plan it. A
/// command calls this before its first change.
pub(crate) async fn check_buckets(iam: &Iam, change: &HolderChange) -> Result<()> {
    access_plans::plan(&iam.s3, "", change).await.map(drop)
}

/// Changes the permissions that a user, group or role has for buckets.
pub(crate) async fn change_buckets(iam: &mut Iam, change: &HolderChange) -> Result<()> {
    let plan = access_plans::apply(&iam.s3, "", change, iam.is_dry_run).await?;
    if !plan.changes.is_empty() {
        iam.changes.push(plan.result.summary);
    }
    Ok(())
}

/// Returns whether a name is in a list. IAM ignores the case of names.
pub(crate) fn has_name<'a>(names: impl IntoIterator<Item = &'a String>, name: &str) -> bool {
    names
        .into_iter()
        .any(|known| known.eq_ignore_ascii_case(name))
}

/// Returns the permissions in two lists of `BUCKET` or `BUCKET/PREFIX`.
pub(crate) fn bucket_permissions(read: &[String], write: &[String]) -> Result<BucketPermissions> {
    let read = read.iter().map(|place| (place, Permission::Read));
    let all = read.chain(write.iter().map(|place| (place, Permission::Write)));
    all.map(|(text, permission)| Ok((place(text)?, permission)))
        .collect()
}

/// Adds permissions to others. Of two permissions for the same place, the wider one counts.
pub(crate) fn merge(permissions: &mut BucketPermissions, new: &BucketPermissions) {
    for (place, permission) in new {
        widen(permissions, place.clone(), *permission);
    }
}

/// Returns the names and ARNs of all managed policies.
pub(crate) async fn all_policies(iam: &Iam) -> Result<Vec<(String, String)>> {
    let all = iam.list("ListPolicies", &[], "Policies").await?;
    Ok(all
        .iter()
        .map(|policy| (policy.get("PolicyName").into(), policy.get("Arn").into()))
        .collect())
}

/// Returns the policies in `all` that the given names or aliases stand for.
///
/// If the account has a policy with the given name itself, that takes precedence, because an import
/// from MinIO can bring its own `readonly`. But an alias such as `admin` expands only to built-in
/// policies. Otherwise a user who may create policies could plant one with the expanded name.
pub(crate) fn resolve(all: &[(String, String)], names: &[String]) -> Result<Vec<(String, String)>> {
    let find = |name: &str, is_built_in: bool| {
        let mut fitting = all
            .iter()
            .filter(|policy| policy.0.eq_ignore_ascii_case(name));
        fitting
            .find(|policy| policy.1.starts_with("arn:aws:iam::aws:") == is_built_in)
            .cloned()
    };
    let mut found = Vec::new();
    for name in names {
        let alias = ALIASES.iter().find(|(alias, _)| alias == name);
        let (own, built_in) = (find(name, false), find(name, true));
        if own.is_some() && (alias.is_some() || built_in.is_some()) {
            eprintln!("warning: {name} is this account's own policy, and not the built-in one");
        }
        match (own.or(built_in), alias) {
            (Some(policy), _) => found.push(policy),
            (None, Some((_, names))) => {
                found.extend(names.iter().filter_map(|name| find(name, true)))
            }
            (None, None) => bail!(
                "there is no policy {name:?}; expected readonly, writeonly, readwrite, admin, \
                 or the name of a managed policy"
            ),
        }
    }
    found.sort();
    found.dedup();
    Ok(found)
}

/// Reads a file with an identity policy, and checks it.
pub(crate) fn read_policy(path: &Path) -> Result<String> {
    let text =
        bootstrap::text::read(path).with_context(|| format!("reading {}", path.display()))?;
    check_policy(&text).with_context(|| path.display().to_string())?;
    Ok(text)
}

/// Fails if a text is not a valid identity policy, or has a `Deny` that can never apply. Warns
/// about an `Allow` that has no effect.
pub(crate) fn check_policy(text: &str) -> Result<()> {
    let others: Vec<_> = iam::actions::ALL
        .iter()
        .map(|action| action.permission)
        .collect();
    let policy = Policy::of_kind(Kind::Identity, text)?;
    let ineffective = policy.mistaken_denials(&others);
    anyhow::ensure!(
        ineffective.is_empty(),
        "a Deny would not protect anything: {}",
        ineffective.join("; ")
    );
    for warning in policy.warnings(&others) {
        eprintln!("warning: {}", crate::output::terminal::OneLine(warning));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_never_leads_to_a_policy_of_the_account() {
        for (alias, names) in ALIASES {
            let of = |account| {
                let policy = |name: &&str| {
                    (
                        name.to_string(),
                        format!("arn:aws:iam::{account}:policy/{name}"),
                    )
                };
                names.iter().map(policy).collect::<Vec<_>>()
            };
            let all = [of("alice"), of("aws")].concat();
            assert_eq!(resolve(&all, &[alias.into()]).unwrap(), of("aws"));
        }
    }
}
