//! Stores MinIO's users, groups, policies and service accounts as the IAM identities of a kvfs
//! account.
//!
//! | MinIO | Here |
//! |---|---|
//! | a user | a user, with a key whose id is its name |
//! | a disabled user | that key is inactive, and a policy denies everything to its other keys |
//! | a service account | a further key of its user |
//! | a service account of the root key | a key of the user [`OF_ROOT`] |
//!
//! A change consists of several IAM requests, which are made with the caller's permissions.
//! Requests that take permissions away come first, and adding an access key comes last. So an
//! interrupted change never grants more than was meant.

use client::iam::Node;
use client::{ErrorCode, S3};
use domain::secret::refuse_placeholder;
use iam::{DENY_ALL, DISABLED};
use serde_json::Value;

use crate::error::{Refusal, Result};
use crate::names;
use crate::policy::{self, CANNED};

/// The user whose keys are the service accounts of the root key.
pub(crate) const OF_ROOT: &str = "minio-root";

/// The IAM path that marks identities as imported from MinIO.
pub(crate) const IMPORTED: &str = "/imported/";

const BUILT_IN: &str = "arn:aws:iam::aws:policy/";

/// Maximum number of versions of a managed policy.
const MAX_VERSIONS: usize = 5;

/// Manages the identities in the account to which the client's access key belongs.
pub(crate) struct Account(pub S3);

/// A user or a group, by its name.
#[derive(Clone, Copy)]
pub(crate) enum Holder<'a> {
    User(&'a str),
    Group(&'a str),
}

/// An access key of a user.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Key {
    pub id: String,
    /// The secret. Empty for a key that comes from a list.
    pub secret: String,
    pub is_enabled: bool,
    pub policy: Option<Value>,
    /// The name of a service account, and its description in further lines.
    pub description: String,
}

impl<'a> Holder<'a> {
    fn kind(self) -> &'static str {
        match self {
            Self::User(_) => "User",
            Self::Group(_) => "Group",
        }
    }

    fn pair(self) -> (&'static str, &'a str) {
        match self {
            Self::User(name) => ("UserName", name),
            Self::Group(name) => ("GroupName", name),
        }
    }
}

impl Account {
    /// Returns a user or a group.
    pub async fn find(&self, holder: Holder<'_>) -> Result<Option<Node>> {
        let (kind, (field, name)) = (holder.kind(), holder.pair());
        let found = self
            .0
            .iam_find(&format!("Get{kind}"), &[holder.pair()])
            .await?;
        let found = found.map(|result| result.child(kind).clone());
        found
            .map(|node| check_case(node.get(field), name).map(|()| node.clone()))
            .transpose()
    }

    /// Fails unless a user or a group exists.
    pub async fn require(&self, holder: Holder<'_>) -> Result<Node> {
        let found = self.find(holder).await?;
        found.ok_or_else(|| Refusal::missing(holder.kind(), holder.pair().1))
    }

    /// Creates a user or a group, unless it exists. Returns whether it is new.
    pub async fn create(&self, holder: Holder<'_>) -> Result<bool> {
        let action = format!("Create{}", holder.kind());
        match self.0.iam(&action, &[holder.pair()]).await {
            Err(error) if error.code() == Some(&ErrorCode::EntityAlreadyExists) => {
                self.require(holder).await.map(|_| false)
            }
            created => Ok(created.map(|_| true)?),
        }
    }

    /// Returns the names of all users or groups. `kind` is `User` or `Group`.
    pub async fn names(&self, kind: &str) -> Result<Vec<String>> {
        let all = self
            .0
            .iam_list(&format!("List{kind}s"), &[], &format!("{kind}s"))
            .await?;
        Ok(fields(&all, &format!("{kind}Name")))
    }

    /// Removes a user with all that it has, or a group without members.
    pub async fn remove(&self, holder: Holder<'_>) -> Result<()> {
        let (kind, pair) = (holder.kind(), holder.pair());
        if let Holder::User(name) = holder {
            for key in self.keys(name).await? {
                self.remove_key(name, &key.id).await?;
            }
        }
        self.set_policies(holder, &[]).await?;
        let inline = self
            .0
            .iam_list(&format!("List{kind}Policies"), &[pair], "PolicyNames")
            .await?;
        for policy in inline {
            let pairs = [pair, ("PolicyName", &policy.text)];
            self.0.iam(&format!("Delete{kind}Policy"), &pairs).await?;
        }
        self.0.iam(&format!("Delete{kind}"), &[pair]).await?;
        Ok(())
    }

    pub async fn is_enabled(&self, user: &str) -> Result<bool> {
        let inline = self
            .0
            .iam_list("ListUserPolicies", &[("UserName", user)], "PolicyNames")
            .await?;
        let is_off = |key: &Key| key.id == user && !key.is_enabled;
        Ok(inline.iter().all(|policy| policy.text != DISABLED)
            && !self.keys(user).await?.iter().any(is_off))
    }

    pub async fn set_enabled(&self, user: &str, is_enabled: bool) -> Result<()> {
        let pairs = [("UserName", user), ("PolicyName", DISABLED)];
        if is_enabled {
            self.0.iam_find("DeleteUserPolicy", &pairs).await?;
        } else {
            let pairs = [&pairs[..], &[("PolicyDocument", DENY_ALL)]].concat();
            self.0.iam("PutUserPolicy", &pairs).await?;
        }
        self.switch_key(user, user, is_enabled).await
    }

    /// Creates the user [`OF_ROOT`] with full permissions. An existing user of that name that
    /// already has keys gains no permission.
    pub async fn create_user_of_root(&self) -> Result<()> {
        let holder = Holder::User(OF_ROOT);
        if self.create(holder).await? || self.keys(OF_ROOT).await?.is_empty() {
            self.attach(holder, &format!("{BUILT_IN}AdministratorAccess"))
                .await?;
        }
        Ok(())
    }

    pub async fn keys(&self, user: &str) -> Result<Vec<Key>> {
        let all = self
            .0
            .iam_list("ListAccessKeys", &[("UserName", user)], "AccessKeyMetadata")
            .await?;
        let key = |node: &Node| Key {
            id: node.get("AccessKeyId").into(),
            secret: String::new(),
            is_enabled: node.get("Status") == "Active",
            // For a key without a policy, the text is empty and does not parse, which gives `None`.
            policy: serde_json::from_str(&node.policy("KvfsPolicy")).ok(),
            description: node.get("Description").into(),
        };
        Ok(all.iter().map(key).collect())
    }

    /// Adds a key, or replaces its secret.
    pub async fn put_key(&self, user: &str, key: &Key) -> Result<()> {
        self.create_key(user, key, None).await
    }

    /// Adds a key that is in use at another store, even if its secret looks like a placeholder.
    pub async fn import_key(&self, user: &str, key: &Key) -> Result<()> {
        let needs_mark = refuse_placeholder(&key.secret).is_err();
        self.create_key(user, key, needs_mark.then_some(("KvfsImported", "true")))
            .await
    }

    async fn create_key(&self, user: &str, key: &Key, mark: Option<(&str, &str)>) -> Result<()> {
        let policy = key
            .policy
            .as_ref()
            .map(Value::to_string)
            .unwrap_or_default();
        let pairs = [
            ("UserName", user),
            ("KvfsAccessKeyId", &key.id),
            ("KvfsSecretAccessKey", &key.secret),
            ("KvfsPolicy", &policy),
            ("Description", &key.description),
        ];
        let pairs = [&pairs[..], mark.as_slice()].concat();
        self.0.iam("CreateAccessKey", &pairs).await?;
        if !key.is_enabled {
            self.switch_key(user, &key.id, false).await?;
        }
        Ok(())
    }

    /// Enables or disables a key, if the user has it.
    pub async fn switch_key(&self, user: &str, id: &str, is_enabled: bool) -> Result<()> {
        let status = if is_enabled { "Active" } else { "Inactive" };
        let pairs = [("UserName", user), ("AccessKeyId", id), ("Status", status)];
        self.0.iam_find("UpdateAccessKey", &pairs).await?;
        Ok(())
    }

    pub async fn remove_key(&self, user: &str, id: &str) -> Result<()> {
        self.0
            .iam(
                "DeleteAccessKey",
                &[("UserName", user), ("AccessKeyId", id)],
            )
            .await?;
        Ok(())
    }

    pub async fn groups_of(&self, user: &str) -> Result<Vec<String>> {
        let all = self
            .0
            .iam_list("ListGroupsForUser", &[("UserName", user)], "Groups")
            .await?;
        Ok(fields(&all, "GroupName"))
    }

    pub async fn members_of(&self, group: &str) -> Result<Vec<String>> {
        let all = self
            .0
            .iam_list("GetGroup", &[("GroupName", group)], "Users")
            .await?;
        Ok(fields(&all, "UserName"))
    }

    pub async fn set_member(&self, group: &str, user: &str, is_member: bool) -> Result<()> {
        let pairs = [("GroupName", group), ("UserName", user)];
        if is_member {
            self.0.iam("AddUserToGroup", &pairs).await?;
        } else {
            self.0.iam_find("RemoveUserFromGroup", &pairs).await?;
        }
        Ok(())
    }

    /// Returns the ARN of the account's own policy with this name.
    pub async fn own_policy(&self, name: &str) -> Result<Option<String>> {
        // No policy has a slash in its name. IAM would read `a/b` as the path `a/` and the name
        // `b`, and so find the wrong policy.
        if name.contains('/') {
            return Ok(None);
        }
        let arn = format!("arn:aws:iam:::policy/{name}");
        let Some(found) = self.0.iam_find("GetPolicy", &[("PolicyArn", &arn)]).await? else {
            return Ok(None);
        };
        check_case(found.child("Policy").get("PolicyName"), name)?;
        Ok(Some(found.child("Policy").get("Arn").into()))
    }

    /// Returns the ARN for the name of a policy. The account's own policy takes precedence over a
    /// canned one, such as MinIO's built-in `readwrite`.
    pub async fn policy_arn(&self, name: &str) -> Result<String> {
        let own = self
            .own_policy(&names::local(name, names::MAX_POLICY))
            .await?;
        own.or_else(|| canned_arn(name)).ok_or_else(|| {
            let mut refusal = Refusal::missing("Policy", name);
            if name == "diagnostics" {
                refusal.message +=
                    " This store is kvfs, which has KvfsMonitor for its own commands.";
            }
            refusal
        })
    }

    /// Returns the ARN of a policy, and those of its further parts if an import has split it.
    pub async fn policy_parts(&self, name: &str) -> Result<Vec<String>> {
        let first = self.policy_arn(name).await?;
        let mut arns = vec![first.clone()];
        if first.contains(IMPORTED) {
            while let Some(arn) = self
                .own_policy(&names::of_part(policy_name(&first), arns.len() + 1))
                .await?
            {
                arns.push(arn);
            }
        }
        Ok(arns)
    }

    /// Returns the names of the account's own policies.
    pub async fn policy_names(&self) -> Result<Vec<String>> {
        let all = self
            .0
            .iam_list("ListPolicies", &[("Scope", "Local")], "Policies")
            .await?;
        Ok(fields(&all, "PolicyName"))
    }

    /// Returns the version of a policy that applies.
    pub async fn document(&self, arn: &str) -> Result<Value> {
        let found = self.0.iam("GetPolicy", &[("PolicyArn", arn)]).await?;
        let version = found.child("Policy").get("DefaultVersionId");
        let pairs = [("PolicyArn", arn), ("VersionId", version)];
        let found = self.0.iam("GetPolicyVersion", &pairs).await?;
        let text = found.child("PolicyVersion").policy("Document");
        serde_json::from_str(&text).map_err(|error| Refusal::invalid(error.to_string()))
    }

    /// Creates a policy, or gives it a new version.
    pub async fn put_policy(&self, name: &str, document: &Value) -> Result<()> {
        let text = document.to_string();
        let Some(arn) = self.own_policy(name).await? else {
            self.0
                .iam(
                    "CreatePolicy",
                    &[("PolicyName", name), ("PolicyDocument", &text)],
                )
                .await?;
            return Ok(());
        };
        if policy::sorted(&self.document(&arn).await?) == policy::sorted(document) {
            return Ok(());
        }

        let policy = ("PolicyArn", &*arn);
        let newest_first = self
            .0
            .iam_list("ListPolicyVersions", &[policy], "Versions")
            .await?;
        let oldest = newest_first
            .iter()
            .rfind(|version| version.get("IsDefaultVersion") != "true");
        if let Some(oldest) = oldest.filter(|_| newest_first.len() >= MAX_VERSIONS) {
            let pairs = [policy, ("VersionId", oldest.get("VersionId"))];
            self.0.iam("DeletePolicyVersion", &pairs).await?;
        }
        let pairs = [policy, ("PolicyDocument", &text), ("SetAsDefault", "true")];
        self.0.iam("CreatePolicyVersion", &pairs).await?;
        Ok(())
    }

    /// Attaches the account's own policy of this name to everybody who has the canned policy, and
    /// detaches the canned one.
    pub async fn replace_canned(&self, name: &str) -> Result<()> {
        let Some(built_in) = canned_arn(name) else {
            return Ok(());
        };
        let own = self.policy_arn(name).await?;
        for kind in ["Role", "Group", "User"] {
            let field = format!("{kind}Name");
            for holder in self.holders(&built_in, kind).await? {
                // Keep the built-in policy for the root key's service accounts. In MinIO,
                // redefining a policy never limits the root key.
                if kind == "User" && holder == OF_ROOT {
                    continue;
                }
                // Attach before detaching, so that a repeat after an interruption still finds this
                // user, group or role.
                for (verb, arn) in [("Attach", &own), ("Detach", &built_in)] {
                    let pairs = [
                        (field.as_str(), holder.as_str()),
                        ("PolicyArn", arn.as_str()),
                    ];
                    self.0.iam(&format!("{verb}{kind}Policy"), &pairs).await?;
                }
            }
        }
        Ok(())
    }

    /// Returns the names of the identities that a policy is attached to. `kind` is `User`, `Group`
    /// or `Role`.
    pub async fn holders(&self, arn: &str, kind: &str) -> Result<Vec<String>> {
        let pairs = [("PolicyArn", arn), ("EntityFilter", kind)];
        let all = self
            .0
            .iam_list("ListEntitiesForPolicy", &pairs, &format!("Policy{kind}s"))
            .await?;
        Ok(fields(&all, &format!("{kind}Name")))
    }

    /// Returns the names of the attached policies, in order.
    pub async fn attached_names(&self, holder: Holder<'_>) -> Result<Vec<String>> {
        let attached = self.attached(holder).await?;
        let mut names: Vec<_> = attached
            .iter()
            .map(|arn| policy_name(arn).to_string())
            .collect();
        names.sort_unstable();
        Ok(names)
    }

    /// Returns the ARNs of the attached policies.
    pub async fn attached(&self, holder: Holder<'_>) -> Result<Vec<String>> {
        let action = format!("ListAttached{}Policies", holder.kind());
        let all = self
            .0
            .iam_list(&action, &[holder.pair()], "AttachedPolicies")
            .await?;
        Ok(fields(&all, "PolicyArn"))
    }

    pub async fn attach(&self, holder: Holder<'_>, arn: &str) -> Result<()> {
        let action = format!("Attach{}Policy", holder.kind());
        self.0
            .iam(&action, &[holder.pair(), ("PolicyArn", arn)])
            .await?;
        Ok(())
    }

    pub async fn detach(&self, holder: Holder<'_>, arn: &str) -> Result<()> {
        let action = format!("Detach{}Policy", holder.kind());
        self.0
            .iam(&action, &[holder.pair(), ("PolicyArn", arn)])
            .await?;
        Ok(())
    }

    /// Makes these the only attached policies.
    pub async fn set_policies(&self, holder: Holder<'_>, arns: &[String]) -> Result<()> {
        let attached = self.attached(holder).await?;
        for arn in attached.iter().filter(|arn| !arns.contains(arn)) {
            self.detach(holder, arn).await?;
        }
        for arn in arns.iter().filter(|arn| !attached.contains(arn)) {
            self.attach(holder, arn).await?;
        }
        Ok(())
    }
}

/// Returns the ARN of the kvfs policy that is equivalent to a *canned* policy, one that MinIO has
/// built in.
pub(crate) fn canned_arn(name: &str) -> Option<String> {
    let (_, _, built_in) = CANNED.iter().find(|canned| canned.0 == name)?;
    Some(format!("{BUILT_IN}{built_in}"))
}

/// Returns the name that MinIO's clients know for a policy.
pub(crate) fn policy_name(arn: &str) -> &str {
    let canned = CANNED
        .iter()
        .find(|canned| arn.strip_prefix(BUILT_IN) == Some(canned.2));
    canned.map_or_else(|| arn.rsplit('/').next().unwrap_or(arn), |canned| canned.0)
}

/// Fails if a name matches an existing one only when case is ignored. In MinIO, `Ann` and `ann` are
/// two users. In kvfs, one would get the permissions of the other.
fn check_case(found: &str, wanted: &str) -> Result<()> {
    if found == wanted {
        return Ok(());
    }
    Err(Refusal::taken(format!(
        "{found:?} exists, and names that differ only in case are the same here."
    )))
}

fn fields(nodes: &[Node], name: &str) -> Vec<String> {
    nodes.iter().map(|node| node.get(name).into()).collect()
}
