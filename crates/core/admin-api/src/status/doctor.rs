//! The findings of `kvfs doctor`: settings and states that work today, but can cause trouble later.

use serde::{Deserialize, Serialize};

use crate::status::warning::Step;

/// All findings, with the warnings first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Findings {
    /// The findings, which include the warnings and notes that `kvfs status` shows.
    pub findings: Vec<Finding>,
    /// The health summary, as `kvfs status` shows it. `None` without a leader.
    #[serde(default)]
    pub health: Option<crate::status::health::HealthSummary>,
}

/// One finding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Finding {
    /// The code of a warning, or `certificate-expires`, `key-expires`, `bucket-public`,
    /// `bucket-not-restorable`, `rewrite-frees-space`, `less-parity-than-minio`, `oidc-plain-http`,
    /// `default-password`, `deny-ineffective`, `address-as-text`, `expiry-not-replicated`,
    /// `multipart-not-notified`, `error-page-slash`, `data`, `status-note` or `not-checked`.
    pub code: String,
    /// `false` for a state that may be intended, such as a public bucket.
    pub is_warning: bool,
    /// The server, bucket or key. Can be empty.
    pub subject: String,
    /// The problem.
    pub text: String,
    /// Its fix. `null` if the text includes it.
    pub fix: Option<Step>,
}
