//! Reads the `watch` channels of openraft through a closure, so that callers cannot keep a lock
//! guard.

use openraft::async_runtime::WatchReceiver;
use platform::sync::RwLock;

use crate::types::TypeConfig;

/// Represents openraft's locks in the lock order check of [`platform::sync`], which cannot see the
/// real locks.
static CHECKED: RwLock<()> = RwLock::new(());

/// Calls `look` under the read lock. A clone of all metrics would be too slow for each request.
pub(crate) fn read<T: Send + Sync, R>(
    channel: &openraft::type_config::alias::WatchReceiverOf<TypeConfig, T>,
    look: impl FnOnce(&T) -> R,
) -> R {
    let _checked = cfg!(debug_assertions).then(|| CHECKED.read());
    look(&channel.borrow_watched())
}
