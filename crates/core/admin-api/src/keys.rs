//! Administration of keys: URL keys, which sign the URLs of the native API, and access keys for S3.
//! Responses never contain a secret.

pub mod credentials;
pub mod kms;
pub mod sign_on;

use domain::ChunkId;
use domain::secret::{
    ACCESS_KEY_ID_FORM, ROOT_KEY_ID_FORM, is_access_key_id, is_key_name, is_root_key_id,
};
use domain::urlkey::MIN_SECRET_BYTES;
use serde::{Deserialize, Serialize};

/// Minimum length of a secret access key. It equals MinIO's limit, so that users who migrate can
/// keep their keys.
const MIN_ACCESS_SECRET_BYTES: usize = 8;

/// A URL key without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct UrlKeyInfo {
    /// Its name.
    pub kid: String,
    /// Whether new URLs are signed with it.
    pub is_primary: bool,
    /// When it was registered, RFC 3339.
    pub created_at: String,
}

/// A request to add a URL key or to change its secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Rotation {
    /// Its name.
    #[serde(default)]
    pub kid: String,
    /// Its secret, in hex.
    #[serde(default)]
    pub secret_hex: String,
    /// Whether new URLs are signed with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_primary: Option<bool>,
}

impl std::fmt::Debug for Rotation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Rotation")
            .field("kid", &self.kid)
            .field("primary", &self.is_primary)
            .finish_non_exhaustive()
    }
}

impl Rotation {
    /// Returns the bytes of the secret. The error does not contain them.
    pub fn secret(&self) -> Result<Vec<u8>, String> {
        let bytes = domain::id::unhex_to_vec(&self.secret_hex.to_ascii_lowercase())
            .ok_or("secret_hex is not hex; expected two hex digits a byte")?;

        match bytes.len() {
            MIN_SECRET_BYTES..=1024 => Ok(bytes),
            found => Err(format!(
                "a URL key's secret has {MIN_SECRET_BYTES} to 1024 bytes, this one has {found}"
            )),
        }
    }
}

/// An access key without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct AccessKeyInfo {
    /// The access key id.
    pub id: String,
    /// The account that owns the key.
    pub user: String,
    /// Whether requests can be signed with it.
    pub is_enabled: bool,
    /// When it was created, RFC 3339.
    pub created_at: String,
}

/// The access keys of accounts and of users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct AllKeys {
    /// The keys. The keys of accounts come before the keys of users.
    pub keys: Vec<KeyDetails>,
    /// The time since which `last_used_at` covers all requests, RFC 3339. `null` if a server has
    /// not responded.
    pub used_since: Option<String>,
}

/// The access key of an account or of a user, without its secret. Times are in RFC 3339.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct KeyDetails {
    /// The access key id.
    pub id: String,
    /// Its account.
    pub account: String,
    /// Its user. `null` for a key of the account itself.
    pub user: Option<String>,
    /// `false` if it was disabled, or has expired.
    pub is_enabled: bool,
    /// Whether it is the root key.
    pub is_root: bool,
    /// When it was created.
    pub created_at: String,
    /// When it stops working.
    pub expires_at: Option<String>,
    /// Its purpose. Can be empty.
    pub description: String,
    /// The time of the key's last request that any running server remembers.
    pub last_used_at: Option<String>,
}

impl KeyDetails {
    /// Returns whether this is the *built-in key*, which commands on the servers use. Among the
    /// keys of accounts, only that one has a description.
    pub fn is_built_in(&self) -> bool {
        self.user.is_none() && !self.description.is_empty()
    }
}

/// An account, and the names of the identities within it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct AccountInfo {
    /// Its name.
    pub name: String,
    /// Whether the account has an enabled key. If not, its users and roles are suspended.
    pub is_enabled: bool,
    /// Its users.
    pub users: Vec<String>,
    /// Its groups.
    pub groups: Vec<String>,
    /// Its roles.
    pub roles: Vec<String>,
    /// Its managed policies.
    pub policies: Vec<String>,
    /// The hosts of its OIDC providers.
    pub providers: Vec<String>,
}

/// A new access key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct NewAccessKey {
    /// The access key id.
    pub id: String,
    /// The secret access key.
    pub secret: String,
    /// The account that gets the key.
    pub user: String,
}

impl std::fmt::Debug for NewAccessKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewAccessKey")
            .field("id", &self.id)
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

impl NewAccessKey {
    /// Returns why the key is invalid.
    pub fn problem(&self) -> Option<String> {
        self.problem_with(is_access_key_id, ACCESS_KEY_ID_FORM)
    }

    /// Returns why the key is invalid as a key of an account. The administrator's account has the
    /// root key, whose id can have further characters.
    pub fn problem_for_account(&self) -> Option<String> {
        if self.user == domain::usage::NATIVE_OWNER {
            self.problem_with(is_root_key_id, ROOT_KEY_ID_FORM)
        } else {
            self.problem()
        }
    }

    fn problem_with(&self, is_id: fn(&str) -> bool, id_form: &str) -> Option<String> {
        let shown = |text: &str| text.chars().take(80).collect::<String>();
        if !is_id(&self.id) {
            let id = shown(&self.id);
            return Some(format!(
                "{id:?} is not a valid access key id; expected {id_form}"
            ));
        }
        if !is_key_name(&self.user) {
            let user = shown(&self.user);
            return Some(format!(
                "{user:?} is not a valid user name; expected 1 to 64 letters, digits, '.', '_' or \
                '-'"
            ));
        }
        let length = self.secret.len();
        (!(MIN_ACCESS_SECRET_BYTES..=1024).contains(&length)).then(|| {
            format!("a secret access key has {MIN_ACCESS_SECRET_BYTES} to 1024 bytes, not {length}")
        })
    }
}

/// Derives an access key id from a secret, so that the id need not be stored with the secret.
pub fn access_key_id(secret: &str) -> String {
    let digest = ChunkId::of(secret.as_bytes()).to_hex();
    format!("KV{}", digest[..18].to_uppercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hex_and_long_enough_and_never_shown() {
        let secret = |hex: &str| {
            Rotation {
                kid: "v2".into(),
                secret_hex: hex.into(),
                is_primary: None,
            }
            .secret()
        };

        assert_eq!(
            secret("000102030405060708090a0b0c0d0eFf").map(|bytes| (bytes.len(), bytes[15])),
            Ok((16, 0xff))
        );
        for bad in [
            "",
            "00",
            "000102030405060708090a0b0c0d0e0",
            "zz0102030405060708090a0b0c0d0e0f",
            &"00".repeat(1025),
        ] {
            let why = secret(bad).expect_err("refused");
            assert!(bad.is_empty() || !why.contains(bad), "{why}");
        }

        let shown = format!(
            "{:?}",
            Rotation {
                kid: "v2".into(),
                secret_hex: "beef".into(),
                is_primary: Some(true)
            }
        );
        assert!(shown.contains("v2") && !shown.contains("beef"));
    }
}
