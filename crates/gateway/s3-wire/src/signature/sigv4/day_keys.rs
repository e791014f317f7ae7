//! Remembers the keys that sign the requests of a day.
//!
//! Deriving a signing key takes four HMACs, twice as much hashing as the rest of a signature. The
//! cache is indexed by the secret, so the key of a changed or removed secret is never used again.

use std::sync::{Arc, LazyLock};

use aws_lc_rs::hmac::{HMAC_SHA256, Key};
use domain::sigv4::signing_key;
use platform::cache::{self, Cache, UnitWeighter};
use platform::sync::RwLock;

/// Maximum number of cached keys.
const MAX_KEYS: u64 = 4096;

/// A signing key, and an HMAC state that is already initialized with that key.
type DayKey = Arc<([u8; 32], Key)>;

/// The cached signing keys, by credential scope and secret.
static KEYS: LazyLock<RwLock<Cache<Vec<u8>, DayKey>>> =
    LazyLock::new(|| RwLock::new(cache::new(MAX_KEYS, UnitWeighter)));

/// Returns the signing key for `secret` and `scope`, if `is_right` accepts it. Rejected keys are
/// not cached, so that strangers cannot displace the keys of real clients.
pub fn accepted(secret: &[u8], scope: &str, is_right: impl Fn(&Key) -> bool) -> Option<[u8; 32]> {
    let name = [&scope.len().to_le_bytes(), scope.as_bytes(), secret].concat();
    let known = KEYS.read().get(&name).cloned();
    let is_new = known.is_none();
    let key = known.unwrap_or_else(|| {
        let bytes = signing_key(secret, scope);
        Arc::new((bytes, Key::new(HMAC_SHA256, &bytes)))
    });
    let bytes = is_right(&key.1).then_some(key.0)?;
    if is_new {
        KEYS.write().insert(name, key);
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remembered_key_belongs_to_one_secret_and_scope_and_is_still_checked() {
        for (secret, scope) in [("ab", "day/x"), ("b", "day/xa"), ("ab", "day/y")].repeat(2) {
            let expected = signing_key(secret.as_bytes(), scope);
            assert_eq!(accepted(secret.as_bytes(), scope, |_| true), Some(expected));
            assert_eq!(accepted(secret.as_bytes(), scope, |_| false), None);
        }
    }
}
