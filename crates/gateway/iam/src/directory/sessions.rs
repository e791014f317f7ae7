//! A cache of the temporary credentials that were verified with one *directory*, which is an
//! immutable snapshot of all users, roles and policies.
//!
//! A client sends the same token with each request. Remembering it saves two HMACs and the parsing
//! of its session policy. A directory never changes, so a remembered token becomes invalid only if
//! it expires, or if the keys of an account change, which are kept outside of the directory.

use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use platform::cache::{self, Cache, UnitWeighter};
use platform::sync::Mutex;

use crate::access::Caller;

/// Maximum number of cached tokens. Each takes at most 13 KiB, and most take less than 1 KiB.
const MAX_SESSIONS: u64 = 1024;

/// Verified credentials by their access key id.
pub(crate) struct Sessions(Mutex<Cache<String, Arc<Verified>>>);

pub(crate) struct Verified {
    pub token: String,
    pub secret: Vec<u8>,
    pub caller: Caller,
    /// The expiry of the credentials, in Unix seconds.
    pub expires_s: u64,
    /// The id, the account and the secret of the key that has requested them.
    pub signer: Option<(String, String, Vec<u8>)>,
}

impl Sessions {
    pub fn get(&self, id: &str, token: &str) -> Option<Arc<Verified>> {
        let found = self.0.lock().get(id).cloned();
        // Compare in constant time. The crate `subtle` would be slow here, because it calls a
        // function for each byte, and tokens are long.
        found.filter(|session| {
            verify_slices_are_equal(session.token.as_bytes(), token.as_bytes()).is_ok()
        })
    }

    pub fn keep(&self, id: &str, verified: &Arc<Verified>) {
        self.0.lock().insert(id.into(), verified.clone());
    }
}

impl Default for Sessions {
    fn default() -> Self {
        Self(Mutex::new(cache::new(MAX_SESSIONS, UnitWeighter)))
    }
}

impl Clone for Sessions {
    /// Returns an empty cache, because a directory is cloned only to be changed.
    fn clone(&self) -> Self {
        Self::default()
    }
}
