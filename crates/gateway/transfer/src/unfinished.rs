//! The temporary files and multipart uploads that an interrupted command must remove.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures_util::future::{BoxFuture, join_all};
use platform::sync::Mutex;

/// The registered clean-up actions. There is at most one for each running job, and one for each
/// interrupted upload.
static REMOVALS: Mutex<BTreeMap<u64, BoxFuture<'static, ()>>> = Mutex::new(BTreeMap::new());

static IS_CLEANING: AtomicBool = AtomicBool::new(false);

/// Removes all unfinished work. Call it before the process ends on a signal.
pub fn clean_up() -> BoxFuture<'static, ()> {
    Box::pin(async {
        IS_CLEANING.store(true, Ordering::Relaxed);
        // Repeat, because the running jobs can still register further removals.
        loop {
            let removals = std::mem::take(&mut *REMOVALS.lock());
            if join_all(removals.into_values()).await.is_empty() {
                return;
            }
        }
    })
}

/// Returns whether the clean-up has begun, after which no further copy or delete may begin.
pub(crate) fn is_cleaning() -> bool {
    IS_CLEANING.load(Ordering::Relaxed)
}

/// Keeps a removal registered for [`clean_up`], until this guard is dropped.
pub struct Unfinished(u64);

impl Unfinished {
    /// Registers a removal.
    pub fn new(removal: impl Future<Output = ()> + Send + 'static) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        REMOVALS.lock().insert(number, Box::pin(removal));
        Self(number)
    }

    /// Runs the removal now, unless [`clean_up`] has taken it.
    pub(crate) async fn remove(self) {
        let removal = REMOVALS.lock().remove(&self.0);
        if let Some(removal) = removal {
            removal.await;
        }
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        REMOVALS.lock().remove(&self.0);
    }
}
