//! Who calls the admin API, and how much of it the caller may use.

use serde::{Deserialize, Serialize};

/// A permission for the admin API. Each one includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[serde(rename = "AdminRight")]
pub enum AdminPermission {
    /// Any valid access key. The caller can only read about itself, and about the buckets that it
    /// may use.
    #[default]
    None,
    /// The action `kvfs:Monitor`: reads the status, the usage and the events.
    Monitor,
    /// The action `kvfs:Operate`: also changes disks, repairs, quotas and the change histories of
    /// buckets, and sees all requests.
    Operate,
    /// The permission of the root key and the admin token: also manages the access keys of
    /// accounts, backups and recoveries.
    Root,
}

impl AdminPermission {
    /// Returns who has this permission, for messages.
    pub fn holders(self) -> &'static str {
        match self {
            Self::None => "an access key",
            Self::Monitor => "the root key, or a user with the policy KvfsMonitor",
            Self::Operate => "the root key, or a user with the policy KvfsOperator",
            Self::Root => "the root key, or the admin token",
        }
    }
}

/// The sender of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct CallerInfo {
    /// The name of the user, of the role with its session, or of the account.
    pub name: String,
    /// Its account.
    pub account: String,
    /// The id of its access key. `null` for the admin token.
    pub access_key: Option<String>,
    /// Its permission for the admin API.
    pub admin: AdminPermission,
    /// Whether it may create at least some buckets.
    pub may_create_buckets: bool,
    /// Patterns for the names of those buckets, such as `logs`, `team-*` or `*`.
    #[serde(default)]
    pub creatable_buckets: Vec<String>,
    /// Whether it may enable versioning for at least some buckets.
    #[serde(default)]
    pub may_enable_versioning: bool,
    /// Those of `iam:ListUsers`, `iam:ListGroups`, `iam:ListRoles` and `iam:ListAccessKeys` that it
    /// may call. The last one refers to the keys of its own user.
    #[serde(default)]
    pub iam_listings: Vec<String>,
    /// The region for its signatures.
    pub region: String,
    /// `KVFS_PUBLIC_URL`, without a slash at its end.
    pub public_url: Option<String>,
    /// The URLs of this server's listener, one for each of its addresses. Empty unless the caller
    /// has the permission `root`.
    pub urls: Vec<String>,
}

/// A request extension which says that the console has verified a session of this access key.
#[derive(Clone)]
pub struct SignedIn {
    /// The access key id.
    pub id: String,
    /// The session token of temporary credentials.
    pub token: Option<String>,
}

/// A response extension with the id of the access key that the request has used, for the audit log.
#[derive(Clone)]
pub struct UsedKey(pub String);

/// An extension of an IAM request which says that the sender has also presented the admin token.
#[derive(Clone, Copy)]
pub struct WithAdminToken;

/// The header in which a request for IAM shows the admin token.
pub const HEADER_ADMIN_TOKEN: &str = "x-kvfs-admin-token";
