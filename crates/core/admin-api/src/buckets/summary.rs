//! The summary of a bucket: who has access, and what protects its objects. Clients only show it.

use serde::{Deserialize, Serialize};

use crate::buckets::storage_policy::PolicyJson;
use crate::buckets::usage::QuotaJson;

/// Maximum number of entries in [`BucketSummary::access`].
pub const MAX_HOLDERS: usize = 1000;

/// Whether a permission covers none, some or all of the possible requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Reach {
    /// Each request is refused.
    #[default]
    None,
    /// Some requests are allowed, depending on the object key or on a condition.
    Some,
    /// Each request is allowed.
    All,
}

/// The permissions for the objects below a prefix. They leave out the ACLs of single objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename = "ObjectRights")]
pub struct ObjectPermissions {
    /// `s3:ListBucket`.
    pub list: Reach,
    /// `s3:GetObject`.
    pub read: Reach,
    /// `s3:PutObject`.
    pub write: Reach,
    /// `s3:DeleteObject`.
    pub delete: Reach,
}

/// A prefix with more permissions than the rest of its bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Folder {
    /// The prefix, such as `site/`.
    pub prefix: String,
    /// The permissions below it.
    #[serde(rename = "rights")]
    pub permissions: ObjectPermissions,
}

/// The kind of a [`Holder`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum HolderKind {
    /// Anonymous callers.
    Public,
    /// An account, when it signs with its own access keys.
    Account,
    /// A user.
    User,
    /// A role.
    Role,
}

/// Somebody with permissions in a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Holder {
    /// Its kind.
    pub kind: HolderKind,
    /// Its name. The public has the name `public`, and `*` stands for every other account.
    pub name: String,
    /// Its permissions in the whole bucket.
    #[serde(rename = "rights")]
    pub permissions: ObjectPermissions,
    /// The folders in which it has further permissions.
    pub folders: Vec<Folder>,
    /// These permissions in words, such as `list and read; write in site/`.
    pub text: String,
    /// The sources of these permissions, such as `statement 2 of the bucket policy`.
    pub because: Vec<String>,
    /// The entries of `because` that are statements of the bucket policy.
    pub policy_statements: Vec<String>,
}

/// A bucket in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct BucketBrief {
    /// Its name.
    pub name: String,
    /// The account that owns it. Empty for callers of other accounts.
    pub owner: String,
    /// When it was created, RFC 3339.
    pub created_at: String,
    /// Whether its policy or its ACL allows anything to anonymous callers.
    pub is_public: bool,
    /// Where anonymous callers can list, read, write or delete. The empty prefix stands for the
    /// whole bucket.
    #[serde(default)]
    pub public_folders: Vec<Folder>,
    /// `never`, `enabled` or `suspended`.
    pub versioning: String,
    /// Whether the bucket has a history, which keeps replaced and deleted objects for restores.
    pub has_history: bool,
    /// Whether an overwrite or a delete can be undone, with versions or with the history.
    pub can_undo: bool,
    /// Whether new objects are encrypted by default.
    pub is_encrypted: bool,
    /// Whether it has an object lock.
    pub is_locked: bool,
    /// Whether it has the setting of a website.
    pub is_website: bool,
    /// The permissions of the caller.
    pub own: Holder,
}

/// A page of the buckets that the caller may see.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct BucketList {
    /// In the order of their names. A page can be empty although another one follows.
    pub buckets: Vec<BucketBrief>,
    /// The value of `after` for the next page. `null` on the last one.
    pub next: Option<String>,
}

/// Selects a page of buckets.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct BucketPage {
    /// The `next` of the page before.
    pub after: Option<String>,
}

/// Selects a summary.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct WhichSummary {
    /// The bucket.
    pub bucket: String,
    /// The folder or object key for which `BucketSummary::actions` is computed.
    #[serde(default)]
    pub prefix: String,
}

/// Everything about a bucket on one screen. What the caller may not read is `null`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct BucketSummary {
    /// The fields that a list of buckets shows too.
    #[serde(flatten)]
    pub brief: BucketBrief,
    /// The actions that the caller may take on the bucket, or on some keys with the prefix, such as
    /// `s3:PutObject`.
    pub actions: Vec<String>,
    /// The permissions of anonymous callers, and of everybody who has more than those. The entry of
    /// another account also covers its users.
    pub access: Option<Vec<Holder>>,
    /// What `access` leaves out, in sentences.
    pub access_notes: Vec<String>,
    /// Whether `access` leaves out users and roles, because the caller may not check them.
    pub omits_users: bool,
    /// The earliest time to which its history can restore it, RFC 3339.
    pub restorable_since: Option<String>,
    /// Its default encryption, in words.
    pub encryption: Option<String>,
    /// Its object lock, in words.
    pub lock: Option<String>,
    /// The URL that it has, or would have, as a website. `null` without `KVFS_WEBSITE_ADDR`.
    pub website_url: Option<String>,
    /// Its quota.
    pub quota: Option<QuotaJson>,
    /// The redundancy of its new objects.
    pub redundancy: Option<PolicyJson>,
    /// The number of its lifecycle rules.
    pub lifecycle_rules: Option<usize>,
    /// The number of its CORS rules.
    pub cors_rules: Option<usize>,
    /// The number of its rules for event notifications.
    pub notification_rules: Option<usize>,
}
