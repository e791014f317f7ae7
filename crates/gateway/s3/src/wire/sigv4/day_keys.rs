//! Remembers the keys that sign the requests of a day.
//!
//! To derive one takes four HMACs, twice as much hashing as the rest of a signature. A key is found
//! by the secret that it comes from, so the key of a changed or removed secret is never used again.

use std::collections::HashMap;
use std::sync::LazyLock;

use domain::sigv4::signing_key;
use parking_lot::RwLock;

/// With this many keys, all are forgotten.
const MAX_KEYS: usize = 4096;

/// By scope and secret.
static KEYS: LazyLock<RwLock<HashMap<Vec<u8>, [u8; 32]>>> = LazyLock::new(RwLock::default);

/// Returns the key for `secret` and `scope`, if `is_right` accepts it. Other keys are not kept, so
/// that strangers cannot displace those of clients.
pub fn accepted(
    secret: &[u8],
    scope: &str,
    is_right: impl Fn(&[u8; 32]) -> bool,
) -> Option<[u8; 32]> {
    let name = [&scope.len().to_le_bytes(), scope.as_bytes(), secret].concat();
    let known = KEYS.read().get(&name).copied();
    let key = Some(known.unwrap_or_else(|| signing_key(secret, scope))).filter(is_right)?;
    if known.is_none() {
        let mut keys = KEYS.write();
        if keys.len() >= MAX_KEYS {
            keys.clear();
        }
        keys.insert(name, key);
    }
    Some(key)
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
