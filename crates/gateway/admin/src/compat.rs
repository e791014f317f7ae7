//! Interprets the responses of a leader that runs an old release.

use api::AdminError;

/// Returns whether the leader has refused to report the space that objects take, because it lacks
/// the endpoint [`FOOTPRINT`](api::endpoints::FOOTPRINT).
///
/// Last needed by release 0.4.
pub(crate) fn lacks_footprint(error: &AdminError) -> bool {
    matches!(error, AdminError::NotFound(_))
}
