//! Queries and bodies that only the admin API uses.
//!
//! Some required fields have serde defaults. A request without them then reaches the handler, whose
//! error names the missing field.

use domain::BucketName;
use serde::{Deserialize, Serialize};

/// No query, or no body.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Nothing {}

/// Says where the secret in a request comes from.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SecretOrigin {
    /// Whether the secret is taken over from a store that uses it. Any other new secret is refused
    /// if it looks like a placeholder.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub imported: bool,
}

impl SecretOrigin {
    /// A person sets the secret.
    pub const PERSON: Self = Self { imported: false };
    /// The secret is already in use.
    pub const IMPORT: Self = Self { imported: true };
}

/// Names a data node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
#[cfg_attr(feature = "openapi", schemars(extend("required" = ["addr"])))]
pub struct WhichNode {
    /// The address of the node, as `host:port`.
    pub addr: String,
}

impl WhichNode {
    /// Names the node at `addr`.
    pub fn new(addr: &str) -> Self {
        Self { addr: addr.into() }
    }
}

/// Names a disk to detach or to attach.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
#[cfg_attr(feature = "openapi", schemars(extend("required" = ["addr"])))]
pub struct WhichDisk {
    /// The address of the disk's data node, such as `2.a.kvfs:9002`, or its `SERVER:PATH`.
    pub addr: String,
    /// Detaches a disk although objects may depend on it. Attaches a disk after a failed sync
    /// although its server has not seen it unmounted.
    pub force: bool,
}

/// Names a node and its storage class.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
#[cfg_attr(feature = "openapi", schemars(extend("required" = ["addr"])))]
pub struct NodeClass {
    /// The address of the node, as `host:port`.
    pub addr: String,
    /// The class. Empty is the default class.
    pub class: String,
}

/// Names a node and its failure domain.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
#[cfg_attr(feature = "openapi", schemars(extend("required" = ["addr"])))]
pub struct NodeDomain {
    /// The address of the node, as `host:port`.
    pub addr: String,
    /// The failure domain. If it is empty, the node is a domain of its own.
    pub domain: String,
}

/// Names a node and its new address.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
#[cfg_attr(feature = "openapi", schemars(extend("required" = ["addr", "to"])))]
pub struct NodeMove {
    /// The address of the node, as `host:port`.
    pub addr: String,
    /// The new address.
    pub to: String,
}

impl NodeMove {
    /// Gives the node at `addr` the address `to`.
    pub fn new(addr: &str, to: &str) -> Self {
        Self {
            addr: addr.into(),
            to: to.into(),
        }
    }
}

/// Starts or stops the drain of a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct NodeDrain {
    /// The address of the node, as `host:port`.
    pub addr: String,
    /// `false` stops the drain.
    pub drain: bool,
}

impl NodeDrain {
    /// Starts the drain of the node at `addr`, or stops it.
    pub fn new(addr: &str, drain: bool) -> Self {
        let addr = addr.into();
        Self { addr, drain }
    }
}

/// Names a node to declare lost.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
#[cfg_attr(feature = "openapi", schemars(extend("required" = ["addr"])))]
pub struct NodeLoss {
    /// The address of the node, as `host:port`.
    pub addr: String,
    /// Whether to declare the node lost even if it responds.
    pub force: bool,
}

impl NodeLoss {
    /// Declares the node at `addr` lost.
    pub fn new(addr: &str, force: bool) -> Self {
        let addr = addr.into();
        Self { addr, force }
    }
}

/// Chooses how detailed the list of nodes is.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Detail {
    /// `1` adds the failure domains.
    pub detailed: String,
}

/// Chooses whether the leader or the contacted coordinator lists the coordinators.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Here {
    /// With `1`, the coordinator that gets the request responds, and not the leader.
    pub here: Option<String>,
}

/// Overrides a safety check.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Force {
    /// `1` overrides the check, and `0` does not.
    pub force: String,
}

impl From<bool> for Force {
    fn from(force: bool) -> Self {
        let force = u8::from(force).to_string();
        Self { force }
    }
}

/// Says how a rule for all buckets treats the rules that buckets already have.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ExistingRules {
    /// Leaves their options as they are. Otherwise, they get the options of the rule.
    pub keep_options: bool,
}

/// Limits a run of repairs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Most {
    /// Maximum number of chunks and stripes. Without it, there is no limit.
    pub max: Option<u64>,
}

/// Chooses a page of events.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct EventPage {
    /// The number of the last event that the caller has. Without it, the newest are returned.
    pub after: Option<u64>,
    /// Maximum number of events.
    pub limit: Option<u64>,
}

/// Names a bucket.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
#[cfg_attr(feature = "openapi", schemars(extend("required" = ["bucket"])))]
pub struct WhichBucket {
    /// Its name.
    pub bucket: String,
}

impl WhichBucket {
    /// Names `bucket`.
    pub fn new(bucket: &BucketName) -> Self {
        Self {
            bucket: bucket.to_string(),
        }
    }
}

/// Names the bucket whose history is changed. A history keeps the objects that were replaced or
/// deleted.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
#[cfg_attr(feature = "openapi", schemars(extend("required" = ["bucket"])))]
pub struct WhichHistory {
    /// The name of its bucket.
    pub bucket: String,
    /// Whether the request was signed with an access key instead of the admin token. Gateways set
    /// this. Such a request may not weaken a *strict* history, which blocks writes at its limit
    /// instead of dropping old changes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub by_key: bool,
}

impl From<WhichBucket> for WhichHistory {
    fn from(which: WhichBucket) -> Self {
        Self {
            bucket: which.bucket,
            by_key: false,
        }
    }
}

/// Names an object.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct WhichObject {
    /// The name of its bucket.
    pub bucket: String,
    /// Its key, as percent-encoded bytes. `+` does not stand for a space.
    pub key: String,
}

/// Names a URL key, which signs the URLs of the native API.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
#[cfg_attr(feature = "openapi", schemars(extend("required" = ["kid"])))]
pub struct WhichUrlKey {
    /// Its name.
    pub kid: String,
}

/// Names an access key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
#[cfg_attr(feature = "openapi", schemars(extend("required" = ["id"])))]
pub struct WhichAccessKey {
    /// Its id.
    pub id: String,
}

impl WhichAccessKey {
    /// Names the key with this id.
    pub fn new(id: &str) -> Self {
        Self { id: id.into() }
    }
}

/// Enables or disables an access key.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "openapi", schemars(extend("required" = ["id", "enabled"])))]
pub struct AccessKeySwitch {
    /// Its id.
    #[serde(default)]
    pub id: String,
    /// `false` disables it.
    pub enabled: bool,
}

/// Names a user.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct WhichUser {
    /// The name.
    pub user: String,
}

/// Identifies a copy of the cluster secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct WhichSecret {
    /// A hash of the copy. If it is given, a server with another secret refuses the request.
    pub fingerprint: Option<String>,
}
