//! The changes that an operator can make to the KMS keys of server-side encryption.

use serde::{Deserialize, Serialize};

/// The secret that encrypts a KMS key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Root {
    /// The cluster secret.
    Cluster,
    /// A master key in a file.
    File,
}

/// A change of the KMS keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(tag = "action", rename_all = "lowercase", deny_unknown_fields)]
pub enum KeyChange {
    /// Adds a key.
    Create {
        /// The name of the key.
        name: String,
    },
    /// Adds a version to a key.
    Rotate {
        /// The name of the key.
        name: String,
    },
    /// Lets requests use a key again.
    Enable {
        /// The name of the key.
        name: String,
    },
    /// Refuses all requests that need a key.
    Disable {
        /// The name of the key.
        name: String,
    },
    /// Re-encrypts all KMS keys with the given secret.
    Rewrap {
        /// The secret that encrypts the keys from now on.
        root: Root,
    },
    /// Gives up the key versions whose master key is lost. Their objects stay unreadable.
    #[serde(rename = "give-up")]
    GiveUp {},
}
