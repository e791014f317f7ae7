//! Decides whether the root key in a server's settings becomes the root key of the store.
//!
//! | The key in the settings | Action |
//! |---|---|
//! | was never a root key of the store | it replaces the root key |
//! | is a former root key, and the setting has not changed | it is ignored, as it is outdated |
//! | is a former root key, and the setting has changed to it | it replaces the root key |
//!
//! Usually, one server that starts with a new key changes the key of the whole store. Servers that
//! were started from a MinIO command line, called *listed* servers, need a majority for that. So a
//! password that is mistyped on one of them locks no client out.

use std::collections::BTreeSet;

use admin_api::keys::NewAccessKey;
use api::reads::Credential;
use bootstrap::Secret;
use domain::config::root_key_hash;

use crate::rows::{RootKeyHash, RootKeyHistory};
use crate::support::Support;
use crate::trust::derive;

/// The root key in the settings of a server.
#[derive(Clone, Copy)]
pub struct Configured {
    /// The [`hash`] of the key.
    pub hash: RootKeyHash,
    /// Whether the setting [`has_changed`] on this server.
    pub has_changed: bool,
    /// Whether the server was started from a MinIO command line.
    pub is_listed: bool,
}

/// What a server does with the root key in its settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RootKeyAction {
    /// Leave the root key of the store as it is. The configured key is current, or outdated.
    Keep,
    /// Make the configured key the root key of the store.
    Replace,
    /// Make the configured key the root key as soon as enough servers have it ([`has_support`]).
    ReplaceWithSupport,
}

/// Returns what a server does with its root key.
pub fn decide(configured: &Configured, history: &RootKeyHistory) -> RootKeyAction {
    // If the store's newest root key is this key, a listed server whose setting has changed is only
    // catching up with the majority. It must not register the key again, because the key may have
    // been revoked since.
    let is_adopting = configured.is_listed && history.is_newest(&configured.hash);
    let is_known = history.contains(&configured.hash);
    if is_known && (!configured.has_changed || is_adopting) {
        RootKeyAction::Keep
    } else if configured.is_listed {
        RootKeyAction::ReplaceWithSupport
    } else {
        RootKeyAction::Replace
    }
}

/// Returns whether enough listed servers have a key for it to become the root key.
pub fn has_support(support: &Support, history: &RootKeyHistory) -> bool {
    // For the first key, a plurality is enough: no client can be locked out yet, and the store
    // needs a key.
    if history.is_empty() {
        support.is_plurality()
    } else {
        support.is_majority()
    }
}

/// Returns whether the operator has changed the setting on this server.
///
/// `recorded` is the [`keyed_hash`] of the previous setting. It may have been computed with any of
/// the server's current and earlier cluster `secrets`. If there is no such record, only a server
/// that is alone assumes a change, because a new server of a cluster may have been given outdated
/// settings.
pub fn has_changed<'a>(
    key: &NewAccessKey,
    recorded: Option<&str>,
    mut secrets: impl Iterator<Item = &'a Secret>,
    is_alone: bool,
) -> bool {
    match recorded {
        Some(recorded) => secrets.all(|secret| keyed_hash(secret, key) != recorded),
        None => is_alone,
    }
}

/// Returns whether clients can use `key`. `enabled` are the enabled keys of the store.
pub fn is_in_effect(key: &NewAccessKey, enabled: &[Credential]) -> bool {
    let is_same =
        |stored: &Credential| stored.id == key.id && stored.secret == key.secret.as_bytes();
    enabled.iter().any(is_same)
}

/// Returns the ids of the earlier root keys to remove after `key` has become the root key. The id
/// of `key` is left out, because an earlier key with that id was overwritten by `key`.
pub fn obsolete_ids(
    key: &NewAccessKey,
    earlier: impl IntoIterator<Item = String>,
) -> BTreeSet<String> {
    earlier.into_iter().filter(|id| *id != key.id).collect()
}

/// Returns the hash that stands for a key in the [`RootKeyHistory`].
pub fn hash(key: &NewAccessKey) -> RootKeyHash {
    root_key_hash(&key.id, key.secret.as_bytes())
}

/// Returns a keyed hash of a root key. Without `secret`, the hash cannot be used to test guessed
/// passwords.
pub fn keyed_hash(secret: &Secret, key: &NewAccessKey) -> String {
    derive(secret, &format!("root key {}\n{}", key.id, key.secret)).expose_text()
}

#[cfg(test)]
mod tests {
    use RootKeyAction::{Keep, Replace, ReplaceWithSupport};

    use super::*;
    use crate::support::tests::support;

    fn key(id: &str, password: &str) -> NewAccessKey {
        NewAccessKey {
            id: id.into(),
            secret: password.into(),
            user: "admin".into(),
        }
    }

    /// Each letter is a root key of the store, the oldest first.
    fn history(keys: &str) -> RootKeyHistory {
        let mut history = RootKeyHistory::default();
        for letter in keys.bytes() {
            history.push(&[letter; 32]);
        }
        history
    }

    #[test]
    fn outdated_settings_do_not_bring_a_key_back() {
        #[rustfmt::skip]
        let table = [
            // case, with the key x            history  changed  listed  action
            ("a new store",                    "",      true,    false,  Replace),
            ("a restart",                      "x",     false,   false,  Keep),
            ("a new key",                      "a",     true,    false,  Replace),
            ("a restore from before the key",  "a",     false,   false,  Replace),
            ("outdated settings",              "xa",    false,   false,  Keep),
            ("a change back",                  "xa",    true,    false,  Replace),
            ("a change to the current key",    "ax",    true,    false,  Replace),
            ("listed, a new key",              "a",     true,    true,   ReplaceWithSupport),
            ("listed, outdated settings",      "xa",    false,   true,   Keep),
            ("listed, a change back",          "xa",    true,    true,   ReplaceWithSupport),
            ("listed, following the majority", "ax",    true,    true,   Keep),
        ];
        for (case, keys, has_changed, is_listed, expected) in table {
            let configured = Configured {
                hash: [b'x'; 32],
                has_changed,
                is_listed,
            };
            assert_eq!(decide(&configured, &history(keys)), expected, "{case}");
        }
    }

    #[test]
    fn only_the_first_key_needs_no_majority() {
        for (keys, servers, expected) in [
            ("", "x--", true),
            ("", "xyy", false),
            ("a", "x--", false),
            ("a", "xxy", true),
        ] {
            let found = has_support(&support(servers), &history(keys));
            assert_eq!(found, expected, "{servers} after {keys:?}");
        }
    }

    #[test]
    fn a_new_cluster_secret_is_no_change_of_the_root_key() {
        let secrets = ["1", "2"].map(|digit| Secret::new(&digit.repeat(16)).unwrap());
        #[rustfmt::skip]
        let table = [
            // case                      recorded with secret  alone  changed
            ("the same password",        Some(("now", 0)),     true,  false),
            ("a new cluster secret",     Some(("now", 1)),     true,  false),
            ("another password",         Some(("old", 0)),     false, true),
            ("no record, on one server", None,                 true,  true),
            ("no record, in a cluster",  None,                 false, false),
        ];
        for (case, recorded, is_alone, expected) in table {
            let recorded =
                recorded.map(|(password, nth)| keyed_hash(&secrets[nth], &key("root", password)));
            let key = key("root", "now");
            let found = has_changed(&key, recorded.as_deref(), secrets.iter(), is_alone);
            assert_eq!(found, expected, "{case}");
        }
    }

    #[test]
    fn a_key_is_in_effect_only_with_its_password() {
        let enabled = [Credential {
            id: "root".into(),
            secret: b"now".to_vec(),
            user: "admin".into(),
        }];
        for (id, password, expected) in [
            ("root", "now", true),
            ("root", "old", false),
            ("other", "now", false),
        ] {
            let found = is_in_effect(&key(id, password), &enabled);
            assert_eq!(found, expected, "{id} {password}");
        }
    }

    #[test]
    fn a_new_password_does_not_remove_its_own_key() {
        let earlier = ["root", "old", "old"].map(String::from);
        let found = obsolete_ids(&key("root", "now"), earlier);
        assert_eq!(Vec::from_iter(found), ["old"]);
    }
}
