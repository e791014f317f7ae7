//! The rotation of the credentials in the client file: the admin token, the access key of `kvfs`
//! commands, and the URL key.
//!
//! The new credentials are derived from the cluster secret and from a random *salt*. So all servers
//! arrive at the same ones, no message carries them, and the old ones reveal nothing about them.
//!
//! The last [`Rotation`] is stored twice: in [a row](crate::rows::RotationRecord) of the metadata,
//! and in a [`FILE`] of each server. The newer copy wins. So a server that was off learns of a
//! rotation from the metadata, and metadata that was rolled back learns of it from the servers.
//!
//! Limit: a rotation is forgotten if the metadata is from before it, and no server has kept its
//! data directory.

use bootstrap::Secret;
use serde::{Deserialize, Serialize};

use crate::secret::fingerprint;
use crate::trust::derive;

/// Name of the file with the last [`Rotation`] as JSON, among the secrets of a data directory.
pub const FILE: &str = "rotation";

/// Maximum number of revoked tokens that a rotation remembers. That allows for a different setting
/// on each server of a large cluster, and still fits into a row of the configuration.
const KEPT_TOKENS: usize = 128;

/// One replacement of the credentials. A later one compares as greater.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rotation {
    /// Its wall clock time in milliseconds, but always after that of the previous rotation.
    pub time_ms: u64,
    salt: String,
    /// The fingerprints of the values that `KVFS_ADMIN_TOKEN` had at this rotation and at earlier
    /// ones, the newest first.
    revoked_tokens: Vec<String>,
}

impl Rotation {
    /// Returns the rotation that follows `previous`. `tokens` are the [`fingerprint`]s of the admin
    /// tokens in the servers' settings.
    pub fn after(previous: Option<&Self>, wall_ms: u64, salt: &Secret, tokens: &[String]) -> Self {
        let earlier = previous.into_iter().flat_map(|last| &last.revoked_tokens);
        let mut revoked_tokens = Vec::new();
        for token in tokens.iter().chain(earlier) {
            if revoked_tokens.len() < KEPT_TOKENS && !revoked_tokens.contains(token) {
                revoked_tokens.push(token.clone());
            }
        }
        Self {
            time_ms: previous.map_or(wall_ms, |last| wall_ms.max(last.time_ms + 1)),
            salt: salt.expose_text(),
            revoked_tokens,
        }
    }

    /// Returns whether this value of `KVFS_ADMIN_TOKEN` must no longer be used.
    pub fn revokes(&self, token: &Secret) -> bool {
        self.revoked_tokens.contains(&fingerprint(token))
    }

    /// Returns the secret access key of `kvfs` commands.
    pub fn access_key(&self, cluster_secret: &Secret) -> Secret {
        self.derive(cluster_secret, "access key")
    }

    /// Returns the name and the secret of the URL key.
    pub fn url_key(&self, cluster_secret: &Secret) -> (String, Secret) {
        let secret = self.derive(cluster_secret, "URL key");
        (format!("v{}", fingerprint(&secret)), secret)
    }

    fn derive(&self, cluster_secret: &Secret, purpose: &str) -> Secret {
        derive(cluster_secret, &format!("{purpose} {}", self.salt))
    }
}

/// Returns the admin token of a server. `setting` is its `KVFS_ADMIN_TOKEN`.
pub fn admin_token(
    cluster_secret: &Secret,
    setting: Option<&Secret>,
    rotation: Option<&Rotation>,
) -> Secret {
    let is_valid = |token: &&Secret| rotation.is_none_or(|rotation| !rotation.revokes(token));
    match (setting.filter(is_valid), rotation) {
        (Some(token), _) => token.clone(),
        (None, Some(rotation)) => rotation.derive(cluster_secret, "admin token"),
        (None, None) => derive(cluster_secret, "admin token"),
    }
}

/// Returns the URL key that a cluster secret gives after `rotation`.
pub fn url_key(cluster_secret: &Secret, rotation: Option<&Rotation>) -> Secret {
    match rotation {
        Some(rotation) => rotation.url_key(cluster_secret).1,
        None => derive(cluster_secret, "URL key"),
    }
}

/// Returns the secret access key that a cluster secret gives after `rotation`.
pub fn access_key(cluster_secret: &Secret, rotation: Option<&Rotation>) -> Secret {
    match rotation {
        Some(rotation) => rotation.access_key(cluster_secret),
        None => derive(cluster_secret, "access key"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::{Content, RotationRecord, RowType};

    fn secret(name: &str) -> Secret {
        Secret::new(&name.repeat(16)).unwrap()
    }

    #[test]
    fn no_setting_brings_a_revoked_token_back() {
        let cluster = secret("cluster");
        let revoking = |name: &str| [fingerprint(&secret(name))];
        let first = Rotation::after(None, 9, &secret("1"), &revoking("a"));
        // The clock has gone backwards.
        let second = Rotation::after(Some(&first), 5, &secret("2"), &revoking("b"));
        assert!(second > first);

        let original = derive(&cluster, "admin token");
        let of_first = first.derive(&cluster, "admin token");
        let of_second = second.derive(&cluster, "admin token");
        assert!(original != of_first && of_first != of_second);
        #[rustfmt::skip]
        let cases = [
            // case                     setting    rotation       token
            ("a new store",             None,      None,          &original),
            ("a setting",               Some("a"), None,          &secret("a")),
            ("a rotation",              None,      Some(&first),  &of_first),
            ("a revoked setting",       Some("a"), Some(&first),  &of_first),
            ("a new setting",           Some("b"), Some(&first),  &secret("b")),
            ("that was revoked too",    Some("b"), Some(&second), &of_second),
            ("an even older setting",   Some("a"), Some(&second), &of_second),
        ];
        for (case, setting, rotation, expected) in cases {
            let found = admin_token(&cluster, setting.map(secret).as_ref(), rotation);
            assert_eq!(&found, expected, "{case}");
        }
    }

    #[test]
    fn the_largest_rotation_fits_into_its_row() {
        let token = |number: usize| fingerprint(&secret(&format!("{number:04}")));
        let tokens = Vec::from_iter((0..=KEPT_TOKENS).map(token));
        let rotation = Rotation::after(None, u64::MAX, &secret("salt"), &tokens);
        assert_eq!(rotation.revoked_tokens.len(), KEPT_TOKENS);

        // The row has the record as a JSON string. Its path and its other field need the rest.
        let text = serde_json::to_string(&rotation).unwrap();
        let document = serde_json::to_vec(&text).unwrap();
        assert!(document.len() + 100 <= domain::config::MAX_ROW_BYTES);
    }

    /// A row that cannot be parsed counts as lost, so a change of its form would go unnoticed.
    #[test]
    fn the_row_and_the_file_never_change() {
        let file = r#"{"time_ms":9,"salt":"s","revoked_tokens":["f"]}"#;
        let document = concat!(
            r#""{\"rotation\":{\"time_ms\":9,\"salt\":\"s\",\"revoked_tokens\":[\"f\"]},"#,
            r#"\"is_applied\":true}""#
        );
        assert_eq!(FILE, "rotation");
        assert_eq!(RotationRecord::path().as_str(), "servers/rotation");

        let rotation = Rotation {
            time_ms: 9,
            salt: "s".into(),
            revoked_tokens: vec!["f".into()],
        };
        assert_eq!(serde_json::from_str::<Rotation>(file).unwrap(), rotation);
        let record = RotationRecord {
            rotation: Some(rotation),
            is_applied: true,
        };
        let row = domain::config::Value {
            document: document.into(),
            secret: None,
        };
        let stored = Content::parse(row.clone()).unwrap();
        assert_eq!(RotationRecord::load(Some(&stored)), record);
        let mut written = Content::default();
        record.store(&mut written);
        assert_eq!(written.into_value().unwrap(), row);
    }

    #[test]
    fn the_stored_form_and_the_derived_keys_never_change() {
        let stored = r#"{"time_ms":9,"salt":"s","revoked_tokens":["f"]}"#;
        let rotation: Rotation = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&rotation).unwrap(), stored);

        let cluster = secret("cluster");
        let token = admin_token(&cluster, None, Some(&rotation));
        assert_eq!(token, derive(&cluster, "admin token s"));
        assert_eq!(rotation.url_key(&cluster).1, derive(&cluster, "URL key s"));
        let key = rotation.access_key(&cluster);
        assert_eq!(key, derive(&cluster, "access key s"));
    }
}
