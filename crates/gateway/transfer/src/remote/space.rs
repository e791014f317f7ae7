//! Stops the uploads to a store that is full. This is a circuit breaker.
//!
//! Once the store has refused an upload for lack of space, all uploads of at least that length fail
//! without a request. The caller records their keys as failed and continues with later changes, so
//! the deletes that can free space still arrive. Shorter uploads are tried one at a time, so that
//! an object which never fits does not hold up the others.
//!
//! The caller retries the failed keys in passes. In each pass, the shortest upload that was refused
//! or held back in the previous pass is sent as a *trial*. If the store accepts it, all uploads run
//! again.

use futures_util::future::BoxFuture;
use platform::sync::Mutex;

use crate::error::{Result, TransferError};

/// What a client knows about the free space of its store.
pub struct Space {
    /// The name of the store in messages.
    store: String,
    /// `None` while the store is not known to be full.
    shortage: Mutex<Option<Shortage>>,
    /// Held by the one upload that may run during a shortage.
    turn: tokio::sync::Mutex<()>,
}

struct Shortage {
    /// The explanation in the store's first refusal. It is recorded with each failed key, so
    /// replacing it with later explanations would rewrite all those records each time.
    reason: String,
    /// The length of the shortest upload that the store has refused.
    refused_bytes: u64,
    /// The length of the shortest upload that was refused or held back in this pass.
    waiting_bytes: Option<u64>,
    /// The maximum length of the next trial upload. `None` once this pass's trial has failed.
    trial_bytes: Option<u64>,
}

/// Why an upload may run.
#[derive(PartialEq, Eq)]
enum Admission {
    /// The store is not known to be full.
    Free,
    /// The upload is shorter than all uploads that the store has refused.
    Shorter,
    Trial,
}

impl Space {
    /// Creates the state of a store that has refused nothing. `store` is its name in errors.
    pub fn of(store: String) -> Self {
        Self {
            store,
            shortage: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
        }
    }

    /// Runs an upload of this length, unless the store is known to have no space for it.
    pub async fn admit<T>(&self, bytes: u64, upload: BoxFuture<'_, Result<T>>) -> Result<T> {
        let is_full = self.shortage.lock().is_some();
        let turn = if is_full {
            Some(self.turn.lock().await)
        } else {
            None
        };
        // Decide again, because the previous upload may have ended the shortage.
        let admission = self.decide(bytes)?;
        let _turn = turn.filter(|_| admission != Admission::Free);

        match upload.await {
            Err(error) if error.is_full() => Err(self.note_refusal(bytes, error.to_string())),
            Ok(done) if admission == Admission::Trial => {
                self.forget();
                Ok(done)
            }
            other => other,
        }
    }

    /// Returns whether the store may have space for an upload of this length.
    pub fn may_fit(&self, bytes: u64) -> bool {
        let shortage = self.shortage.lock();
        shortage
            .as_ref()
            .is_none_or(|shortage| bytes < shortage.refused_bytes)
    }

    /// Records that the store had no space for an upload. Returns the error for its key.
    pub fn note_refusal(&self, bytes: u64, reason: String) -> TransferError {
        let mut shortage = self.shortage.lock();
        let shortage = shortage.get_or_insert(Shortage {
            reason,
            refused_bytes: bytes,
            waiting_bytes: None,
            trial_bytes: None,
        });
        shortage.refused_bytes = shortage.refused_bytes.min(bytes);
        shortage.trial_bytes = None;
        self.hold_back(shortage, bytes)
    }

    /// Begins a pass over the failed keys, which allows one trial. If no upload was refused or held
    /// back in the previous pass, the store no longer counts as full.
    pub fn begin_pass(&self) {
        let mut known = self.shortage.lock();
        if let Some(shortage) = known.as_mut() {
            shortage.trial_bytes = shortage.waiting_bytes.take();
        }
        known.take_if(|shortage| shortage.trial_bytes.is_none());
    }

    /// Lets all uploads run again.
    pub fn forget(&self) {
        *self.shortage.lock() = None;
    }

    /// Returns why uploads are held back, if they are.
    pub fn problem(&self) -> Option<TransferError> {
        let shortage = self.shortage.lock();
        shortage
            .as_ref()
            .map(|shortage| self.error(&shortage.reason))
    }

    /// Returns the error that says which store is full. `reason` is the store's own explanation.
    pub fn error(&self, reason: &str) -> TransferError {
        TransferError::Full {
            store: self.store.clone(),
            reason: reason.into(),
        }
    }

    fn decide(&self, bytes: u64) -> Result<Admission> {
        let mut known = self.shortage.lock();
        match known.as_mut() {
            None => Ok(Admission::Free),
            Some(shortage) if bytes < shortage.refused_bytes => Ok(Admission::Shorter),
            Some(shortage) if Some(bytes) <= shortage.trial_bytes => Ok(Admission::Trial),
            Some(shortage) => Err(self.hold_back(shortage, bytes)),
        }
    }

    fn hold_back(&self, shortage: &mut Shortage, bytes: u64) -> TransferError {
        shortage.waiting_bytes = Some(bytes.min(shortage.waiting_bytes.unwrap_or(u64::MAX)));
        self.error(&shortage.reason)
    }
}
