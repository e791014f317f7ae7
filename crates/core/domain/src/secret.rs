//! Secrets in the tables. The coordinator seals (encrypts) them before it proposes them, and only a
//! process with the cluster's key can decrypt them.
//!
//! The state machine compares, stores and lists them, but never sees their content.

use serde::{Deserialize, Serialize};

/// A sealed secret. Its debug output does not show the bytes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealed(pub Vec<u8>);

impl std::fmt::Debug for Sealed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "(sealed, {} bytes)", self.0.len())
    }
}

/// A stored key that signs the URLs of the native API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UrlKeyRow {
    /// Its secret.
    pub secret: Sealed,
    /// `true` if new URLs are signed with it. Exactly one key is primary.
    pub primary: bool,
    /// Wall clock at its registration, in milliseconds.
    pub created_ms: u64,
}

/// The state of a credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CredentialState {
    /// Valid.
    Active,
    /// Not valid right now.
    Disabled,
}

/// An S3 credential: the secret of an access key id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialRow {
    /// Its secret.
    pub secret: Sealed,
    /// Name of the account that owns the access key.
    pub user: String,
    /// Wall clock at its registration, in milliseconds.
    pub created_ms: u64,
    /// Its state.
    pub state: CredentialState,
}

/// Maximum number of URL keys.
pub const MAX_URL_KEYS: usize = 64;

/// Maximum number of S3 credentials.
pub const MAX_CREDENTIALS: usize = 4096;

/// The longest sealed secret, in bytes.
pub const MAX_SEALED_BYTES: usize = 4096;

/// Returns whether `name` is a valid name of a key: 1 to 64 letters, digits, `.`, `_` or `-`.
pub fn is_key_name(name: &str) -> bool {
    (1..=64).contains(&name.len())
        && name
            .chars()
            .all(|char| char.is_ascii_alphanumeric() || "._-".contains(char))
}

/// The new secret is a text that another program should have replaced or decrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the secret is a placeholder such as ${{NAME}} or {{{{ name }}}}, which anybody could guess; \
     give the secret itself"
)]
pub struct Placeholder;

/// The beginnings and ends of the placeholders of shells, template engines and SOPS.
#[rustfmt::skip]
const PLACEHOLDERS: [(&str, &str); 10] = [
    ("${", "}"), ("$(", ")"), ("`", "`"), ("{{", "}}"), ("{%", "%}"), ("<", ">"), ("#{", "}"),
    ("#{", "}#"), ("((", "))"), ("ENC[", "]"),
];

/// The beginnings of references to the secrets of PowerShell and of secret managers.
#[rustfmt::skip]
const REFERENCES: [&str; 6] = [
    "$env:", "$Env:", "$ANSIBLE_VAULT;", "vault:", "op://", "ref+vault://",
];

/// Fails if all of a secret, with or without quotes around it, looks like a placeholder.
///
/// Call this wherever a person sets or changes a secret. A secret that is unchanged, imported or
/// restored is in use, so it must not be checked.
pub fn refuse_placeholder(secret: &str) -> Result<(), Placeholder> {
    let text = secret.trim().trim_matches(['"', '\'']);
    let between = |start: &str, end: &str| text.strip_prefix(start)?.strip_suffix(end);
    // People also write `$` for the letter S, so `$ecret123` does not count as a variable.
    let is_variable = |name: &str| {
        let is_in_name = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        name.starts_with(|first: char| first.is_ascii_alphabetic())
            && name.bytes().all(is_in_name)
            && (name.contains('_') || name == name.to_ascii_uppercase())
    };

    let mut variables = [("$", ""), ("%", "%"), ("@", "@"), ("__", "__")].into_iter();
    let is_placeholder = PLACEHOLDERS
        .iter()
        .any(|(start, end)| between(start, end).is_some())
        || variables.any(|(start, end)| between(start, end).is_some_and(is_variable))
        || REFERENCES.iter().any(|start| text.starts_with(start));
    if is_placeholder {
        Err(Placeholder)
    } else {
        Ok(())
    }
}

/// Describes the valid ids of access keys, for error messages.
pub const ACCESS_KEY_ID_FORM: &str = "1 to 64 letters, digits or characters of ._-@+/=";

/// Returns whether `id` is a valid id of an access key. It can be a mail address, or base64.
pub fn is_access_key_id(id: &str) -> bool {
    is_key_name(&id.replace(['@', '+', '/', '='], "-"))
}

/// Describes the valid ids of the administrator's access keys, for error messages.
pub const ROOT_KEY_ID_FORM: &str =
    "1 to 256 printable ASCII characters without a comma, and without a space at either end";

/// Returns whether `id` is a valid id of an access key of the administrator, such as the root key.
///
/// MinIO's root user can have symbols and spaces, and clients keep that id after a move to kvfs. A
/// comma would end the field in the header `Authorization`. Other keys have the stricter form of
/// [`is_access_key_id`], because their users choose ids that administrators paste into commands.
pub fn is_root_key_id(id: &str) -> bool {
    (1..=256).contains(&id.len())
        && id.trim() == id
        && id
            .bytes()
            .all(|byte| (b' '..=b'~').contains(&byte) && byte != b',')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_placeholder_is_refused() {
        #[rustfmt::skip]
        let placeholders = [
            "${S3_SECRET_KEY}", "${KEY:-changeme}", "$S3_KEY", "$s3_key", "$(cat key)", "%S3_KEY%",
            "{{ vault_s3_secret }}", "${{ secrets.S3 }}", "\"{{ .Values.key }}\"", "<your secret>",
            "<%= @secret %>", "__S3_KEY__", "ENC[AES256_GCM,data:abc=]", "op://team/s3/secret",
        ];
        for text in placeholders {
            assert_eq!(refuse_placeholder(text), Err(Placeholder), "{text}");
        }
        for text in [
            "",
            "$ecret123",
            "pa$$word",
            "a${B}c",
            "${a}bcdef",
            "{{abcdef",
            "%100 sure%",
        ] {
            assert_eq!(refuse_placeholder(text), Ok(()), "{text}");
        }
    }

    #[test]
    fn only_root_keys_have_symbols_in_their_ids() {
        #[rustfmt::skip]
        let cases = [
            // id               any key  root key
            ("ann@example.org", true,    true),
            ("Shop!",           false,   true),
            ("my $hop: 'a'",    false,   true),
            (&"x".repeat(256),  false,   true),
            (&"x".repeat(257),  false,   false),
            ("",                false,   false),
            ("a,b",             false,   false),
            ("shop ",           false,   false),
            ("a\nb",            false,   false),
            ("\u{202e}shop",    false,   false),
        ];
        for (id, for_any, for_root) in cases {
            assert_eq!(is_access_key_id(id), for_any, "{id:?}");
            assert_eq!(is_root_key_id(id), for_root, "{id:?}");
        }
    }
}
