//! The requests for [moves](domain::moving), in which a bucket takes over the objects of another
//! store, its *source*. To *free* the source is to delete there what is safely here.

use domain::moving::freeing::SourceRules;
use serde::{Deserialize, Serialize};

/// A request to free the sources of some buckets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct FreeingRequest {
    /// The buckets.
    pub buckets: Vec<String>,
    /// The generation in the plan that the operator has confirmed. Without it, the request only
    /// returns a plan.
    #[serde(default)]
    pub generation: Option<u64>,
}

/// What the store knows about freeing the sources of some buckets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct FreeingPlan {
    /// The generation of the metadata. A restore or a recovery begins another one.
    pub generation: u64,
    /// The buckets, in the order of the request.
    pub buckets: Vec<BucketFreeing>,
    /// Whether the request has allowed the deletes. It allows none if any bucket has a blocker.
    pub is_allowed: bool,
}

/// One bucket in a [`FreeingPlan`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BucketFreeing {
    /// Its name.
    pub bucket: String,
    /// The rules of the source's bucket. `None` if they could not be asked for.
    pub rules: Option<SourceRules>,
    /// The reasons why its source cannot be freed, each with its remedy.
    pub blockers: Vec<String>,
}
