//! Says that the disks lack space for a rewrite, which gives objects another redundancy.

use admin_api::AdminError;
use admin_api::status::space::RewritePlan;
use bootstrap::sizes::human;

/// The usual remedy for a rewrite that does not fit.
pub const MAKE_SPACE: &str =
    "Add or replace disks, delete objects, or choose a redundancy that needs less";

/// Returns the error for a rewrite that does not fit.
pub fn refusal(plan: &RewritePlan, remedy: &str) -> AdminError {
    AdminError::Conflict(format!(
        "with the new redundancy, the disks that are up lack room for about {} of objects, so the \
         rewrite was not started. {remedy}",
        human(plan.lacking_bytes)
    ))
}

/// Returns a warning if a rewrite fits only thanks to compression, whose saving in its buckets is
/// unknown.
pub fn space_warning(plan: &RewritePlan) -> Option<String> {
    (plan.possibly_lacking_bytes > 0).then(|| {
        format!(
            "unless these objects are compressed, the disks lack room for up to {} of them. If \
             the disks fill up, the rewrite waits, and `--stop` ends it",
            human(plan.possibly_lacking_bytes)
        )
    })
}
