//! Limits the memory of the documents that requests send, such as lists of keys to delete.
//!
//! A document is read whole, and often before the request is authorized, because the required
//! permissions depend on its content. So any user can use up memory, and each account has a limited
//! share. The documents of anonymous clients count against [`bootstrap::anonymous`] instead.

use std::collections::HashMap;
use std::sync::Arc;

use platform::sync::Mutex;

use s3_wire::error::{Code, Result, S3Error};

/// A document of at most this many bytes is not counted, because its connection takes more memory
/// anyway.
const FREE_BYTES: usize = 16 << 10;

/// The share of one caller, in bytes. Eight `DeleteObjects` documents of the maximum size fit.
const CALLER_BYTES: usize = 16 << 20;

/// The limit for all callers together.
const TOTAL_BYTES: usize = 4 * CALLER_BYTES;

/// The bytes of the documents in memory, by caller.
#[derive(Clone, Default)]
pub(super) struct DocumentBudget(Arc<Mutex<HashMap<String, usize>>>);

/// Reserves the memory of a document until it is dropped.
pub(super) struct DocumentPermit {
    budget: DocumentBudget,
    caller: String,
    bytes: usize,
}

impl DocumentBudget {
    /// Reserves memory for a document, or refuses at once. A queue would let slow clients delay
    /// others.
    pub fn reserve(&self, caller: &str, bytes: usize) -> Result<Option<DocumentPermit>> {
        if bytes <= FREE_BYTES {
            return Ok(None);
        }
        let mut used = self.0.lock();
        let own = used.get(caller).copied().unwrap_or(0) + bytes;
        if own > CALLER_BYTES || used.values().sum::<usize>() + bytes > TOTAL_BYTES {
            let message = "Too many long documents are being sent at the same time. Try again.";
            return Err(S3Error::new(Code::SlowDown, message));
        }
        used.insert(caller.into(), own);
        Ok(Some(DocumentPermit {
            budget: self.clone(),
            caller: caller.into(),
            bytes,
        }))
    }
}

impl Drop for DocumentPermit {
    fn drop(&mut self) {
        let mut used = self.budget.0.lock();
        debug_assert!(
            used.get(&self.caller).is_some_and(|own| *own >= self.bytes),
            "a permit returns only the bytes that it has reserved"
        );
        if let Some(own) = used.get_mut(&self.caller) {
            *own -= self.bytes;
        }
        used.retain(|_, bytes| *bytes > 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_caller_cannot_take_the_room_of_others() {
        let budget = DocumentBudget::default();
        let mut reservations: Vec<_> = (0..8)
            .map(|_| budget.reserve("e", 2 << 20).unwrap())
            .collect();
        assert!(budget.reserve("e", FREE_BYTES + 1).is_err());
        assert!(budget.reserve("e", FREE_BYTES).is_ok());
        reservations
            .extend(["a", "b", "c"].map(|user| budget.reserve(user, CALLER_BYTES).unwrap()));
        assert!(budget.reserve("d", 1 << 20).is_err());
        reservations.clear();
        assert!(budget.0.lock().is_empty());
    }
}
