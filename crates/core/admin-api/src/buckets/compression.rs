//! The compression settings of the store and its buckets, as operators see them.

use domain::compression::{CompressionMode, CompressionTotals};
use serde::{Deserialize, Serialize};

/// Chooses whose compression setting a request reads or changes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct WhichCompression {
    /// A bucket, which must exist. Without a bucket, the request concerns the whole store.
    pub bucket: Option<String>,
}

/// A new compression setting.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewCompression {
    /// The setting. With `null`, a bucket follows the setting of the store again.
    pub setting: Option<CompressionMode>,
}

/// The compression setting that applies to new objects, and what compression saves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct CompressionReport {
    /// The setting in effect.
    pub setting: CompressionMode,
    /// Whether the report is about a bucket that follows the setting of the store.
    pub is_inherited: bool,
    /// The compressed data of the whole store.
    pub store: CompressionTotals,
}
