//! The KMS keys of server-side encryption, as operators see them. No type here has a secret.

use serde::{Deserialize, Serialize};

use api::key_change::Root;

/// All KMS keys, as one gateway sees them.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct NamedKeys {
    /// The keys, by name.
    pub keys: Vec<NamedKeyInfo>,
    /// Whether this gateway has a file with master keys.
    pub has_master_key: bool,
    /// Whether the cluster secret is stored in the data directory, so that whoever gets the
    /// server's disks can also decrypt the KMS keys that it protects.
    pub is_secret_with_data: bool,
}

/// A KMS key.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct NamedKeyInfo {
    /// Its name.
    pub name: String,
    /// Whether requests can use it.
    pub is_enabled: bool,
    /// The number of the version for new objects.
    pub version: u32,
    /// When that version was created, in RFC 3339.
    pub created_at: String,
    /// The secrets that encrypt the versions of this key.
    pub roots: Vec<Root>,
    /// Why this gateway cannot decrypt one of the key's versions.
    pub problem: Option<String>,
}

/// The version of a key whose objects are listed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct WhichKeyVersion {
    /// A name and a number, such as `finance/1`. Without it, all versions are only counted.
    pub version: Option<String>,
}

/// The objects that need the versions of KMS keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct KeyUsage {
    /// The versions, by name and number.
    pub versions: Vec<VersionUsage>,
    /// The first 10,000 objects that need the version in the query.
    pub names: Vec<String>,
}

/// The use of one version of a KMS key.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct VersionUsage {
    /// The name of the key.
    pub key: String,
    /// The number of the version.
    pub version: u32,
    /// The number of objects, old versions, objects kept for restores, and parts of uploads that
    /// need this version of the key.
    pub objects: u64,
}
