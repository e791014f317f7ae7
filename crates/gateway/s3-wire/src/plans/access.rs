//! The plans that give and withdraw access.
//!
//! Such a plan is small, so one request works it out, and a second one applies all of it. The
//! second request repeats the change, together with the fingerprint of the settings that the plan
//! was made for. If the settings are no longer the same, the server changes nothing.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::PlanRequest;

/// The header of `PutBucketPolicy` and `DeleteBucketPolicy` with the SHA-256, in hex, that the
/// current policy must have. A bucket without a policy has the hash of the empty text.
pub const OLD_POLICY: &str = "x-kvfs-old-policy-sha256";

/// Asks for the plan of a change, or applies it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccessRequest<Change> {
    /// What the caller wants.
    pub change: Change,
    /// The [`Plan::fingerprint`] of the plan to apply. Without it, nothing is changed.
    pub apply: Option<String>,
}

impl PlanRequest for AccessRequest<BucketChange> {
    const NAME: &'static str = "bucket-access";
    type Response = Plan<BucketAccess>;
}

impl PlanRequest for AccessRequest<HolderChange> {
    const NAME: &'static str = "permissions";
    type Response = Plan<HolderAccess>;
}

/// What a change does.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Plan<Access> {
    /// Identifies the settings that the plan starts from.
    pub fingerprint: String,
    /// Whether the change was made.
    pub outcome: Outcome,
    /// One sentence for each difference that the change makes.
    pub changes: Vec<String>,
    /// The effects that the caller may not expect.
    pub warnings: Vec<String>,
    /// The access after the change.
    pub result: Access,
}

/// The state of a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", content = "reason", rename_all = "lowercase")]
pub enum Outcome {
    /// The plan can be applied.
    #[default]
    Planned,
    /// The change is complete.
    Applied,
    /// The settings have changed since the plan was made, so it was not applied.
    Skipped,
    /// The change names something that is invalid or absent.
    Invalid(String),
    /// The change would not have its effect.
    Refused(String),
}

/// A permission for a bucket or a folder. Writing includes reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Permission {
    /// List and read.
    Read,
    /// Also store and delete.
    Write,
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Write => "write",
        })
    }
}

/// Somebody whom the policy of a bucket can name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", content = "name", rename_all = "lowercase")]
pub enum Grantee {
    /// Everybody, also without a key.
    Public,
    /// A user in the account of the bucket's owner.
    User(String),
    /// An account, with its users.
    Account(String),
    /// An account or a user, whichever has the name. If neither has it, a future account.
    Named(String),
}

/// A change of who may use a bucket. The default changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BucketChange {
    /// Those who get the permission to read.
    pub read: Vec<Grantee>,
    /// Those who get the permission to write.
    pub write: Vec<Grantee>,
    /// Those who lose what `read` or `write` has given them.
    pub remove: Vec<Grantee>,
    /// Withdraws all public access in the policy and the ACL, whoever has granted it.
    pub make_private: bool,
    /// Limits the new permission of the public, or `make_private`, to this folder.
    pub folder: Option<String>,
    /// Sets the public access block and removes the public, or removes the block.
    pub block: Option<bool>,
    /// Replaces the whole policy, which excludes all other fields. An empty text removes it.
    pub policy: Option<String>,
}

/// Returns whether a text can be the [`BucketChange::folder`]. A policy would take `*`, `?` and `$`
/// for wildcards and variables.
pub fn is_folder_name(text: &str) -> bool {
    !text.trim_end_matches('/').is_empty() && !text.contains(['*', '?', '$'])
}

/// Who may use a bucket. The facts about the public access block are `None` for a caller who may
/// not read it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BucketAccess {
    /// The text of the policy.
    pub policy: Option<String>,
    /// The statements that plans have written.
    pub grants: Vec<Grant>,
    /// What anonymous callers may do, such as `read in site/`. Empty if they may do nothing.
    pub public: String,
    /// What they could do without the public access block, if that is more.
    pub public_if_unblocked: Option<String>,
    /// The flags of the public access block that are set.
    pub block: Option<Vec<String>>,
    /// Whether all flags of that block are set.
    pub is_blocked: Option<bool>,
    /// Whether the block lets a policy publish objects.
    pub can_publish: Option<bool>,
    /// Whether the ACL of an object can publish it.
    pub has_public_acls: Option<bool>,
    /// Those who were removed, but still have access for another reason.
    pub remaining: Vec<Remaining>,
}

/// A statement of a bucket policy that a plan has written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// Whom it names.
    pub grantee: Grantee,
    /// What it allows.
    pub permission: Permission,
    /// Whether its user was removed or renamed, or its account has no enabled key.
    pub is_orphaned: bool,
}

/// Access that a removal does not end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Remaining {
    /// Who has it.
    pub grantee: Grantee,
    /// The permissions and their sources, as a sentence.
    pub text: String,
}

/// Permissions by `BUCKET` or `BUCKET/FOLDER/`, which is called a *place*.
pub type BucketPermissions = BTreeMap<String, Permission>;

/// A change of the permissions that a user, group or role has for buckets.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HolderChange {
    /// The kind of the holder.
    pub kind: HolderKind,
    /// Its name. A plan can be made before the holder exists.
    pub name: String,
    /// The new permissions.
    #[serde(default)]
    pub grant: BucketPermissions,
    /// How they combine with the current ones.
    #[serde(default)]
    pub mode: GrantMode,
    /// The places whose permission is removed.
    #[serde(default)]
    pub remove: Vec<String>,
}

/// The kinds of identities that have policies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are those of IAM")]
pub enum HolderKind {
    User,
    Group,
    Role,
}

/// How new permissions combine with the current ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GrantMode {
    /// A permission to write is never reduced to reading.
    #[default]
    Add,
    /// Each named place gets exactly the new permission.
    Set,
    /// In addition, all other places lose their permission.
    Replace,
}

/// The permissions of a user, group or role for buckets.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HolderAccess {
    /// The permission for each place.
    pub permissions: BucketPermissions,
    /// The places whose statements somebody has edited, so that they allow something else.
    pub edited: Vec<String>,
    /// The whole change in one sentence, such as `let the user ann write logs, read assets`.
    pub summary: String,
}

/// Asks for the objects that only their own ACL makes public. It examines one page of keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FindPublicObjects {
    /// The beginning of the keys.
    pub prefix: String,
    /// The [`PublicObjects::next`] of the page before.
    pub after: String,
    /// Maximum number of keys to examine. The default and the maximum is 1,000.
    pub limit: Option<usize>,
}

impl PlanRequest for FindPublicObjects {
    const NAME: &'static str = "public-objects";
    type Response = PublicObjects;
}

/// The objects of one page that are public through their ACL.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PublicObjects {
    /// Their keys.
    pub keys: Vec<String>,
    /// The number of objects that were examined.
    pub examined: usize,
    /// The number of those whose ACL the caller may not read.
    pub hidden: usize,
    /// Where the next page begins, percent-encoded. `None` after the last page.
    pub next: Option<String>,
}
