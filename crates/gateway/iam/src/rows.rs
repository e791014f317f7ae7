//! The rows in which the metadata's configuration table stores identities: their paths and their
//! JSON documents.
//!
//! | Path | Document | Secret |
//! |---|---|---|
//! | `iam/ACCOUNT/entity/ID` | [`Entity`] | |
//! | `iam/ACCOUNT/policy/NAME` | [`Managed`] | |
//! | `iam/ACCOUNT/profile/NAME` | [`Profile`] | |
//! | `iam/ACCOUNT/provider/HOST` | [`Provider`] | |
//! | `iam/ACCOUNT/pairing/ID/BUCKET` | [`Pairing`](super::pairings::Pairing) | |
//! | `iam//key/ID` | [`UserKey`] | the secret access key |
//! | `iam//issuer/HOST` | [`Issuer`](admin_api::keys::sign_on::Issuer) | that of the console's client |
//! | `iam//target/NAME` | a [target](super::targets) | its token, login or access key |
//! | `iam//token/key` | `{}` | the key of session tokens |
//! | `iam//revoked/HASH` | [`RevokedToken`] | |
//! | `iam//level/N` | `{}`: see [`require_level`](super::require_level) | |
//! | `iam//former/…` | a [name that was given up](domain::tombstones) | |
//!
//! Access keys, session tokens and group memberships refer to users and roles by id, so a new
//! identity that reuses a name inherits none of them.
//!
//! A document with an unknown field counts as unreadable, because that field might limit a
//! permission.
//!
//! A *level* is a number that says which features a release supports. A row `level/N` keeps out the
//! gateways with a lower level.

use std::collections::{BTreeMap, BTreeSet};

use domain::config::{IDENTITIES, Value};
use domain::tombstones::Holder;
use serde::{Deserialize, Serialize};

use crate::access::policy::Binding;

/// A path and its new content. An empty document removes the row.
pub type Row = (String, Value);

/// The tags of an identity, as values by their keys.
pub type Tags = BTreeMap<String, String>;

/// The kind of an entity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are those of IAM")]
pub enum Kind {
    User,
    Group,
    Role,
}

/// A user, group or role.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the other names are those of IAM")]
pub struct Entity {
    pub kind: Kind,
    pub id: String,
    pub name: String,
    pub path: String,
    pub created_ms: u64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: Tags,
    /// Names and texts of its own policies.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub inline: BTreeMap<String, String>,
    /// Names of managed policies in lower case. Built-in ones begin with `aws/`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub attached: BTreeSet<String>,
    /// Ids of a user's groups.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub groups: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<RoleSettings>,
    /// How often its temporary credentials were revoked. Credentials are valid only with the count
    /// at which they were issued, so a revocation needs no clock.
    pub revocations: u32,
}

/// The settings that only a role has.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoleSettings {
    /// The text of its trust policy.
    pub trust: String,
    /// Binds the principals of the trust policy to the identities that had their names when it was
    /// saved.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bindings: Vec<Binding>,
    /// Whether the trust policy sees all [claims](super::claims) of a token.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sees_all_claims: bool,
    /// A free-form description.
    pub description: String,
    /// The longest validity of its credentials, in seconds.
    pub max_session_s: u64,
    /// Where its sessions get further policies from, beside those that are attached to the role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy_source: Option<PolicySource>,
}

/// The source of the policy names that a session gets when an OIDC token assumes a role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PolicySource {
    /// The token's claim with this name lists the policies.
    Claim(String),
    /// Every token gets these policies, whose names are separated by commas.
    Fixed(String),
}

/// A policy that can be attached to many entities.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the other names are those of IAM")]
pub struct Managed {
    pub id: String,
    pub name: String,
    pub path: String,
    pub description: String,
    pub created_ms: u64,
    pub tags: Tags,
    /// The creation time and the text of each version, by version number.
    pub versions: BTreeMap<u32, (u64, String)>,
    /// The number of the version that applies.
    pub default: u32,
    /// The highest version number that was ever used.
    pub last: u32,
}

/// An instance profile.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the other names are those of IAM")]
pub struct Profile {
    pub id: String,
    pub name: String,
    pub path: String,
    pub created_ms: u64,
    pub tags: Tags,
    /// The id of its role.
    pub role: Option<String>,
}

/// An OIDC provider whose tokens an account accepts.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the other names are those of IAM")]
pub struct Provider {
    pub url: String,
    /// The audiences of which a token must have one.
    pub client_ids: Vec<String>,
    /// Certificate thumbprints, which are stored but never used. Certificates are checked against
    /// certificate authorities instead, as in AWS.
    pub thumbprints: Vec<String>,
    pub created_ms: u64,
    pub tags: Tags,
}

/// An access key of a user.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UserKey {
    /// The name of the account.
    pub account: String,
    /// The id of the user.
    pub user: String,
    /// Whether requests can be signed with it.
    pub is_active: bool,
    /// Wall clock at its creation, in milliseconds.
    pub created_ms: u64,
    /// The text of a policy that limits it, like a session policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// A free-form description.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Wall clock at which it stops working, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<u64>,
}

impl UserKey {
    /// Returns whether requests can be signed with it at this time.
    pub fn works_at(&self, now_ms: u64) -> bool {
        self.is_active && self.expires_ms.is_none_or(|end| now_ms < end)
    }
}

/// A token of the console that is [revoked](super::revoked).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RevokedToken {
    /// The account that is charged for the row.
    pub account: String,
    /// The id of the user or role. Empty for the account itself.
    pub member: String,
    /// The time from which the row is no longer needed, because the token has expired. In Unix
    /// seconds.
    pub until_s: u64,
}

/// The document of a *target*, which is a webhook, a broker or a destination for replication.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StoredTarget {
    pub target: admin_api::buckets::history::Target,
    /// Distinguishes a row without a secret from a row whose secret cannot be decrypted.
    pub has_token: bool,
    /// The rule that replicates all buckets to the target, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site_rule: Option<StoredSiteRule>,
    /// The CAs that verify the target's certificate, in PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
}

/// The options of a rule for all buckets.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StoredSiteRule {
    pub deletes_versions: bool,
}

impl Kind {
    /// Returns its name in an ARN.
    pub fn word(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Group => "group",
            Self::Role => "role",
        }
    }

    /// Returns the corresponding kind in tombstones, the records of deleted and renamed names.
    /// Groups have none, because no policy can name a group.
    pub fn holder(self) -> Option<Holder> {
        match self {
            Self::User => Some(Holder::User),
            Self::Group => None,
            Self::Role => Some(Holder::Role),
        }
    }

    /// Returns its name in parameters and elements.
    pub fn title(self) -> &'static str {
        match self {
            Self::User => "User",
            Self::Group => "Group",
            Self::Role => "Role",
        }
    }
}

/// Returns the path of a row. Without an account, it belongs to the whole store.
pub fn path(account: &str, table: &str, name: &str) -> String {
    format!("{IDENTITIES}{account}/{table}/{name}")
}

/// The reverse of [`path`].
pub fn split(path: &str) -> Option<(&str, &str, &str)> {
    let (account, rest) = path.strip_prefix(IDENTITIES)?.split_once('/')?;
    let (table, name) = rest.split_once('/')?;
    Some((account, table, name))
}

/// Returns the level that a row `level/N` requires of all gateways, or 0 for any other row.
pub fn level(path: &str) -> u32 {
    match split(path) {
        Some(("", "level", level)) => level.parse().unwrap_or(u32::MAX),
        _ => 0,
    }
}

/// Returns a row with a document.
pub fn row(path: String, document: &impl Serialize, secret: Option<Vec<u8>>) -> Row {
    let document = serde_json::to_vec(document).expect("its maps have simple keys");
    (path, Value { document, secret })
}

/// Returns the row that removes a path.
pub fn removal(path: String) -> Row {
    let (document, secret) = (Vec::new(), None);
    (path, Value { document, secret })
}

/// Returns the URL of an OIDC issuer without its scheme and its last slash.
pub fn host_of(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.trim_end_matches('/')
}
