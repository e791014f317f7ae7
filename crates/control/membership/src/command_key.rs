//! Chooses the *built-in key*: the access key that `kvfs` commands use on a server, and that `kvfs
//! keys env` prints.
//!
//! All servers must choose the same key, and none may bring back a key that an operator has
//! removed. The first matching row applies:
//!
//! | The store has | Key |
//! |---|---|
//! | a [`CommandKey`] row | the key in that row |
//! | a registered key that this server has stored, or can derive | that key |
//! | no access key at all | a new key |
//! | only other keys | none |
//!
//! A change of the cluster secret replaces a key that was derived from the old secret, because
//! anybody who has that secret can compute the key.

use admin_api::keys::{AccessKeyInfo, access_key_id};
use bootstrap::Secret;

use crate::credentials::{Rotation, access_key};
use crate::rows::CommandKey;

/// The command that gives the store a new built-in key.
pub const ROTATE: &str = "kvfs cluster rotate-credentials";

/// What a server knows about the access keys of the store.
pub struct Facts<'a> {
    /// The row that the servers share.
    pub row: &'a CommandKey,
    /// The access keys of the store, including disabled ones.
    pub registered: &'a [AccessKeyInfo],
    /// The key in this server's data directory.
    pub stored: Option<&'a Secret>,
    /// All forms of the current and the earlier cluster secrets. The form in use comes first.
    pub secrets: &'a [Secret],
    /// The forms of the old cluster secret, if this start changes the secret; see
    /// [`crate::secret::forms`].
    pub replaced: &'a [Secret],
    /// The last rotation of the credentials.
    pub rotation: Option<&'a Rotation>,
    /// A random secret for a new key, or `None` if the settings have no root key. With a root key,
    /// the commands' key is not derived from the cluster secret. A person may have chosen that
    /// secret, and it would become a second, guessable password for the store.
    pub random: Option<&'a Secret>,
}

/// Returns the row that the store should have. Its secret is `None` if commands get no key.
pub fn choose(facts: &Facts<'_>) -> CommandKey {
    let derived = access_key(&facts.secrets[0], facts.rotation);
    let new = || facts.random.unwrap_or(&derived).clone();
    let is_registered = |key: &Secret| facts.registered.iter().any(|known| known.id == id(key));
    let derivable = facts.secrets.iter().map(|secret| access_key(secret, None));
    let mut earlier = facts.stored.cloned().into_iter().chain(derivable);
    let key = facts
        .row
        .secret
        .clone()
        .or_else(|| earlier.find(is_registered))
        .or_else(|| facts.registered.is_empty().then(new));

    let is_derived = |key: &Secret| {
        let gives = |old, rotation| *key == access_key(old, rotation);
        let mut replaced = facts.replaced.iter();
        replaced.any(|old| gives(old, None) || gives(old, facts.rotation))
    };
    if let Some(key) = &key
        && is_derived(key)
        && is_registered(key)
    {
        return CommandKey {
            secret: Some(new()),
            replaces: Some(id(key)),
        };
    }
    CommandKey {
        secret: key,
        replaces: facts.row.replaces.clone(),
    }
}

/// Returns the access key id that belongs to a secret access key.
pub fn id(key: &Secret) -> String {
    access_key_id(&key.expose_text())
}

/// Returns whether the key with this id is among the `registered` keys, and is enabled.
pub fn is_enabled(id: &str, registered: &[AccessKeyInfo]) -> bool {
    registered.iter().any(|key| key.id == id && key.is_enabled)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(name: &str) -> Secret {
        Secret::new(&name.repeat(16)).unwrap()
    }

    /// The keys `new` and `old` are derived from the current and from the old cluster secret.
    fn key(name: &str) -> Option<Secret> {
        match name {
            "" => None,
            "new" | "old" => Some(access_key(&secret(name), None)),
            name => Some(secret(name)),
        }
    }

    /// Lists the key with this name. After a `!`, the key is disabled.
    fn registered(word: &str) -> Option<AccessKeyInfo> {
        Some(AccessKeyInfo {
            id: id(&key(word.trim_start_matches('!'))?),
            user: "admin".into(),
            is_enabled: !word.starts_with('!'),
            created_at: String::new(),
        })
    }

    #[test]
    fn all_servers_choose_one_key_and_none_revives_a_removed_key() {
        #[rustfmt::skip]
        let table = [
            // case                          row    registered  stored  root   key       replaces
            ("a new store",                  "",    "",         "",     false, "new",    ""),
            ("the same, with a root key",    "",    "",         "",     true,  "random", ""),
            ("a shared key",                 "row", "row",      "own",  true,  "row",    ""),
            ("a key from before the row",    "",    "own",      "own",  true,  "own",    ""),
            ("a removed key",                "",    "other",    "own",  false, "",       ""),
            ("a key of the old secret",      "",    "old",      "",     false, "new",    "old"),
            ("the same, with a root key",    "old", "old",      "",     true,  "random", "old"),
            ("the same, but it is disabled", "old", "!old",     "",     true,  "random", "old"),
            ("the same, but it was removed", "old", "other",    "",     true,  "old",    ""),
        ];
        for (case, row, listed, stored, has_root, chosen, replaces) in table {
            let found = choose(&Facts {
                row: &CommandKey {
                    secret: key(row),
                    replaces: None,
                },
                registered: registered(listed).as_slice(),
                stored: key(stored).as_ref(),
                secrets: &["new", "stretched", "old"].map(secret),
                replaced: &["stretched", "old"].map(secret),
                rotation: None,
                random: has_root.then(|| secret("random")).as_ref(),
            });
            let expected = CommandKey {
                secret: key(chosen),
                replaces: key(replaces).as_ref().map(id),
            };
            assert_eq!(found, expected, "{case}");
        }
    }
}
