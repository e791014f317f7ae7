//! Restores one S3 version for `kvfs undo` and `kvfs restore`, and says what has not come back.

use std::sync::Once;

use transfer::TransferError;
use transfer::files::{Gap, Listed};
use transfer::remote::Remote;

use super::OVERTAKEN;
use crate::output::terminal::{OneLine, quoted};

/// Makes a copy of `version` the current object, unless a client has changed the key since
/// `current`. Warns about each property that the copy lacks.
pub(super) async fn restore(
    store: &Remote,
    bucket: &str,
    version: &Listed,
    current: &Listed,
) -> Result<(), TransferError> {
    static UNREADABLE_ACL: Once = Once::new();
    for gap in store.restore_version(bucket, version, current).await? {
        let key = OneLine(&version.key);
        if gap == Gap::UnreadableAcl {
            // The missing permission usually concerns all objects, most of which were private.
            UNREADABLE_ACL.call_once(|| {
                eprintln!("warning: {key}: {gap}. All objects with such an ACL come back private");
            });
        } else {
            eprintln!("warning: {key}: {}", OneLine(gap));
        }
    }
    Ok(())
}

/// Returns whether `current` already equals `version`, as after an interrupted restore.
pub(super) async fn is_restored(
    store: &Remote,
    bucket: &str,
    version: &Listed,
    current: &Listed,
) -> Result<bool, TransferError> {
    if current.is_marker {
        return Ok(false);
    }
    match store.is_copy(bucket, current, version).await {
        // Objects that cannot be read are not known to be equal.
        Err(error) if !error.is_transient() => Ok(false),
        compared => compared,
    }
}

/// Says why a version of the key whose newest entry is `current` cannot be restored.
pub(super) fn explain(error: &TransferError, bucket: &str, current: &Listed) -> String {
    match (error, &current.version_id) {
        (TransferError::NeedsClientKey, Some(id)) if current.is_marker => format!(
            "{error}. To bring it back, remove its delete marker with `kvfs rm {} --version {id}`",
            OneLine(quoted(&format!("{bucket}/{}", current.key)))
        ),
        _ if error.is_overtaken() => OVERTAKEN.into(),
        _ => error.to_string(),
    }
}
