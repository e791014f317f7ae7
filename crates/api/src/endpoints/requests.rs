//! Queries and bodies that only the admin API uses.
//!
//! Some required fields have defaults, so that their handlers can name what is missing.

use serde::{Deserialize, Serialize};

/// No query, or no body.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Nothing {}

/// Names a data node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
#[cfg_attr(feature = "openapi", schemars(extend("required" = ["addr"])))]
pub struct WhichNode {
    /// The address of the node, as `host:port`.
    pub addr: String,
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
    /// The failure domain. Empty means that the node is its own.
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

/// Starts or stops the drain of a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct NodeDrain {
    /// The address of the node, as `host:port`.
    pub addr: String,
    /// `false` stops the drain.
    pub drain: bool,
}

/// Names a node to give up.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
#[cfg_attr(feature = "openapi", schemars(extend("required" = ["addr"])))]
pub struct NodeLoss {
    /// The address of the node, as `host:port`.
    pub addr: String,
    /// Whether to give it up although it answers.
    pub force: bool,
}

/// Chooses the form of a list.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Detail {
    /// `1` adds the failure domains.
    pub detailed: String,
}

/// Chooses who lists the coordinators.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Here {
    /// With `1`, the coordinator that gets the request responds, and not the leader.
    pub here: Option<String>,
}

/// Overrides a check.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Force {
    /// `1` overrides it, and `0` does not.
    pub force: String,
}

/// Limits a run of repairs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Most {
    /// The most chunks and stripes. Without it, there is no limit.
    pub max: Option<u64>,
}

/// Chooses a page of events.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct EventPage {
    /// The number of the last event that the caller has. Without it, the newest are returned.
    pub after: Option<u64>,
    /// The most events.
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

/// Names an object.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct WhichObject {
    /// The name of its bucket.
    pub bucket: String,
    /// Its key, as percent-encoded bytes. `+` does not stand for a space.
    pub key: String,
}

/// Names a URL key.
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
