//! Gives users, groups and roles their permissions. Each step first compares with the current
//! state, so it can be repeated.
//!
//! The read and write permissions for buckets are stored as statements of one inline policy,
//! [`BUCKETS`]. So they need no mechanism besides policies, and every IAM client sees them. The
//! `Sid` of a statement says which permission it stands for.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, bail};
use client::ErrorCode;
use domain::BucketName;
use iam::access::policy::{Kind, Policy, READER_ACTIONS, WRITER_ACTIONS};
use serde::Serialize;
use serde_json::{Value, json};

use super::{Iam, has_code};

/// The name of the inline policy with the permissions for buckets.
pub(crate) const BUCKETS: &str = "kvfs-buckets";

/// Maximum number of attempts to edit a policy. An attempt is repeated only if another client has
/// changed the policy in the meantime.
const ATTEMPTS: usize = 50;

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

/// A permission for a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Permission {
    Read,
    Write,
}

/// Permissions by `BUCKET` or `BUCKET/PREFIX`.
pub(crate) type BucketPermissions = BTreeMap<String, Permission>;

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
        self.replace_inline(iam, name, old.as_deref(), text).await
    }

    /// Replaces an inline policy, if it is still `old`.
    async fn replace_inline(
        self,
        iam: &mut Iam,
        name: &str,
        old: Option<&str>,
        text: Option<&str>,
    ) -> Result<()> {
        if old == text {
            return Ok(());
        }
        let (verb, action) = if text.is_some() {
            ("set", "Put")
        } else {
            ("remove", "Delete")
        };
        let what = match (name, text) {
            (BUCKETS, Some(text)) => format!("let the {self} {}", describe(&permissions_in(text))),
            _ => format!("{verb} the policy {name} of the {self}"),
        };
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
        Ok(permissions_in(
            &self.inline(iam, BUCKETS).await?.unwrap_or_default(),
        ))
    }

    /// Adds permissions for buckets. An existing permission to write is never reduced to reading.
    pub async fn add_buckets(self, iam: &mut Iam, new: &BucketPermissions) -> Result<()> {
        self.edit_buckets(iam, |permissions| {
            merge(permissions, new);
            Ok(())
        })
        .await
    }

    /// Replaces all permissions for buckets.
    pub async fn set_buckets(self, iam: &mut Iam, new: &BucketPermissions) -> Result<()> {
        self.edit_buckets(iam, |permissions| {
            permissions.clone_from(new);
            Ok(())
        })
        .await
    }

    /// Changes the bucket permissions of this user, group or role. Other statements in the policy
    /// `BUCKETS` stay. If another client changes that policy at the same time, the edit is
    /// repeated, so that neither change is lost.
    pub async fn edit_buckets(
        self,
        iam: &mut Iam,
        edit: impl Fn(&mut BucketPermissions) -> Result<()>,
    ) -> Result<()> {
        for _ in 0..ATTEMPTS {
            let old = self.inline(iam, BUCKETS).await?;
            let before = permissions_in(old.as_deref().unwrap_or_default());
            let mut permissions = before.clone();
            edit(&mut permissions)?;
            if permissions == before {
                return Ok(());
            }

            let mut all = statements_in(old.as_deref().unwrap_or_default());
            all.retain(|statement| !is_generated(statement));
            all.extend(
                permissions
                    .iter()
                    .flat_map(|(place, permission)| statements(place, *permission)),
            );
            let text = json!({ "Version": "2012-10-17", "Statement": all }).to_string();
            let text = (!all.is_empty()).then_some(&*text);
            match self
                .replace_inline(iam, BUCKETS, old.as_deref(), text)
                .await
            {
                Err(error) if has_code(&error, ErrorCode::ConcurrentModification) => {}
                done => return done,
            }
        }
        bail!("the permissions of the {self} keep changing; try again")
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
        let known = permissions.entry(place.clone()).or_insert(*permission);
        *known = (*known).max(*permission);
    }
}

/// Returns the usual spelling of `BUCKET` or `BUCKET/FOLDER/`.
pub(crate) fn place(text: &str) -> Result<String> {
    let text = text.strip_prefix("s3://").unwrap_or(text);
    let (bucket, folder) = text.split_once('/').unwrap_or((text, ""));
    BucketName::parse(bucket)?;
    // End a folder with a slash. Otherwise a permission for `logs/app` would also cover
    // `logs/app2`.
    Ok(match folder.trim_end_matches('*').trim_end_matches('/') {
        "" => bucket.into(),
        folder => format!("{bucket}/{folder}/"),
    })
}

/// Describes permissions in words, such as `write logs, read assets`.
pub(crate) fn describe(permissions: &BucketPermissions) -> String {
    let all = permissions
        .iter()
        .map(|(place, permission)| match permission {
            Permission::Read => format!("read {place}"),
            Permission::Write => format!("write {place}"),
        });
    all.collect::<Vec<_>>().join(", ")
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

/// Returns whether a statement of the policy [`BUCKETS`] stands for a [`Permission`].
pub(crate) fn is_generated(statement: &Value) -> bool {
    let sid = statement["Sid"].as_str();
    sid.is_some_and(|sid| sid.starts_with("kvfs-"))
}

pub(crate) fn statements_in(policy: &str) -> Vec<Value> {
    // A missing policy is passed as an empty text, which gives no statements.
    let mut policy: Value = serde_json::from_str(policy).unwrap_or_default();
    match policy.get_mut("Statement").map(Value::take) {
        Some(Value::Array(all)) => all,
        one => Vec::from_iter(one),
    }
}

fn permissions_in(policy: &str) -> BucketPermissions {
    let permission = |statement: &Value| match statement["Sid"].as_str()?.split_once(' ')? {
        ("kvfs-read", place) => Some((place.to_string(), Permission::Read)),
        ("kvfs-write", place) => Some((place.to_string(), Permission::Write)),
        _ => None,
    };
    statements_in(policy)
        .iter()
        .filter_map(permission)
        .collect()
}

/// Returns the policy statements for one permission.
fn statements(place: &str, permission: Permission) -> Vec<Value> {
    let (sid, mut actions) = match permission {
        Permission::Read => (format!("kvfs-read {place}"), READER_ACTIONS.to_vec()),
        Permission::Write => (
            format!("kvfs-write {place}"),
            [READER_ACTIONS, WRITER_ACTIONS].concat(),
        ),
    };
    let (bucket, folder) = place.split_once('/').unwrap_or((place, ""));
    let bucket = format!("arn:aws:s3:::{bucket}");
    if folder.is_empty() {
        // Let a writer create the bucket, because many programs try to do that at each start, and
        // fail if it is denied.
        actions.extend((permission == Permission::Write).then_some("s3:CreateBucket"));
        let resources = [format!("{bucket}/*"), bucket];
        return vec![
            json!({"Sid": sid, "Effect": "Allow", "Action": actions, "Resource": resources}),
        ];
    }

    let literal = |character: char| {
        if "*?$".contains(character) {
            format!("${{{character}}}")
        } else {
            character.into()
        }
    };
    let pattern = folder.chars().map(literal).collect::<String>() + "*";
    let (lists, on_objects): (Vec<&str>, Vec<&str>) = actions
        .into_iter()
        .partition(|action| action.contains("Bucket"));
    let objects = format!("{bucket}/{pattern}");
    vec![
        json!({"Sid": sid, "Effect": "Allow", "Action": on_objects, "Resource": objects}),
        // Only list requests have an `s3:prefix`. `IfExists` keeps the condition from refusing the
        // other bucket actions, such as `GetBucketLocation`.
        json!({
            "Sid": format!("kvfs-list {place}"), "Effect": "Allow",
            "Action": lists, "Resource": bucket,
            "Condition": {"StringLikeIfExists": {"s3:prefix": pattern}},
        }),
    ]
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
