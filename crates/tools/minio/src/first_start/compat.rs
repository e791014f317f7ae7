//! Completes the records of a copy of MinIO's data that an old release has made.

use anyhow::Result;
use server::extension::Store;

use super::marks::VOLUME;

/// Records the id of the volume whose copy is complete, which release 0.5 did not do. Call this
/// function only if MinIO has not written since the copy, so that `id` is that of the copied
/// volume.
///
/// Last needed by the copies that release 0.5 has made.
pub(super) async fn record_volume_id(store: &Store, id: &str) -> Result<()> {
    store.set_mark(VOLUME, id).await
}
