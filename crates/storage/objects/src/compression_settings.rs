//! A gateway's copy of the compression settings.

use std::collections::BTreeMap;

use domain::BucketName;
use domain::compression::CompressionMode;
use domain::config::{BUCKET_COMPRESSION, COMPRESSION, Config};

/// The setting of the store, and those of the buckets that override it.
#[derive(Debug, Default)]
pub(crate) struct CompressionSettings {
    store: CompressionMode,
    buckets: BTreeMap<String, CompressionMode>,
}

impl CompressionSettings {
    /// Finds the settings in the configuration.
    pub fn of(config: &Config) -> Self {
        let mut settings = Self::default();
        for (path, _, value) in &config.rows {
            // An unknown value counts as `off`, which is always safe.
            let mode =
                || serde_json::from_slice::<CompressionMode>(&value.document).unwrap_or_default();
            if path == COMPRESSION {
                settings.store = mode();
            } else if let Some(bucket) = path.strip_prefix(BUCKET_COMPRESSION) {
                settings.buckets.insert(bucket.into(), mode());
            }
        }
        settings
    }

    /// Returns the setting that applies to new objects in `bucket`.
    pub fn mode(&self, bucket: &BucketName) -> CompressionMode {
        let own = self.buckets.get(bucket.as_str());
        own.copied().unwrap_or(self.store)
    }
}
