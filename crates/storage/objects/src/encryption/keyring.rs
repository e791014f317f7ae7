//! The KMS keys, and their rows in the configuration.
//!
//! The configuration is a table in the metadata. Its row `kms/NAME/VERSION` holds one version of a
//! key, encrypted by a *root*: either the cluster secret or a master key. With the cluster secret,
//! the key is in the secret field of the row, which the coordinator encrypts. With a master key,
//! the gateway encrypts the key and stores it in the row's document, so no coordinator ever sees
//! it. The row `kms/NAME` says whether the key is enabled.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::key_change::Root;
use domain::config::{Config, Value};
use domain::encryption::{Salt, key_path};
use domain::id::{hex, unhex};
use futures_util::future::BoxFuture;
use platform::Entropy;
use serde::{Deserialize, Serialize};

use super::cipher::BodyKey;
use super::flaws::{flaw, is_chosen};

/// The shortest master key, in bytes.
const MIN_MASTER_BYTES: usize = 32;

/// The error text for a key version whose loss was accepted with `kvfs cluster recover --force`.
const GIVEN_UP: &str = "the store was recovered without its cluster secret; if you find that, set \
    KVFS_OLD_CLUSTER_SECRET";

/// The error text for a key version whose loss was accepted with `kvfs kms give-up`.
const MASTER_GIVEN_UP: &str =
    "its master key was given up; if you find that, add it to the MASTER_KEY_FILE";

/// What a gateway needs to encrypt.
#[derive(Clone)]
pub struct KeySettings {
    /// The source of salts and keys.
    pub entropy: Arc<dyn Entropy>,
    /// The master keys that encrypt new KMS keys. If there are none, the cluster secret does that.
    pub master_keys: MasterKeys,
    /// Whether each new bucket gets a default encryption.
    pub encrypts_new_buckets: bool,
}

impl std::fmt::Debug for KeySettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "({} master keys)", self.master_keys.0.len())
    }
}

/// The master keys from a key file. The first key encrypts, and all keys can decrypt.
#[derive(Clone, Default)]
pub struct MasterKeys(Vec<Vec<u8>>);

impl MasterKeys {
    /// Parses a file with one key in each line, or with 32 raw bytes. Lines that are empty or begin
    /// with `#` are skipped.
    pub fn parse(file: &[u8]) -> Result<Self, String> {
        let is_text = |text: &&str| {
            !text.contains(|character: char| character.is_control() && !character.is_whitespace())
        };
        let Some(text) = std::str::from_utf8(file).ok().filter(is_text) else {
            if file.len() == MIN_MASTER_BYTES {
                return Ok(Self(vec![file.to_vec()]));
            }
            return Err("it is neither UTF-8 text nor 32 raw bytes".into());
        };
        let lines = text
            .trim_start_matches('\u{feff}')
            .split(['\n', '\r'])
            .map(str::trim);
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        let keys: Vec<Vec<u8>> = lines.map(Into::into).collect();
        if keys.is_empty() || keys.iter().any(|key| key.len() < MIN_MASTER_BYTES) {
            if text.contains("-----BEGIN ") {
                return Err("it is a PEM, SSH or PGP file; use `openssl rand -hex 32`".into());
            }
            return Err(
                "expected lines of at least 32 characters, as `openssl rand -hex 32` writes one"
                    .into(),
            );
        }
        Ok(Self(keys))
    }

    /// Returns the keys that a key service has decrypted.
    pub fn unwrapped(keys: Vec<Vec<u8>>) -> Result<Self, String> {
        if keys.is_empty() || keys.iter().any(|key| key.len() < MIN_MASTER_BYTES) {
            return Err(format!(
                "expected keys of at least {MIN_MASTER_BYTES} bytes"
            ));
        }
        Ok(Self(keys))
    }

    /// Fails if the first key is not safe to encrypt with. All keys can still decrypt.
    pub fn check_first(&self) -> Result<(), String> {
        match self
            .all()
            .next()
            .filter(|key| !is_chosen(key))
            .and_then(flaw)
        {
            None => Ok(()),
            Some(what) => Err(format!(
                "the first line of the key file is {what}, not a random key; put a line from \
                 `openssl rand -hex 32` before it"
            )),
        }
    }

    /// Returns what the first key that is not random is instead, as in `a repetition of a few
    /// characters`.
    pub fn flaw(&self) -> Option<&'static str> {
        self.all().find_map(flaw)
    }

    /// Returns all keys, beginning with the key that encrypts.
    pub fn all(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().map(Vec::as_slice)
    }
}

/// How the master keys of the other servers differ from those of this one.
#[derive(Clone, Debug, Default)]
pub struct PeerKeys {
    /// A server that lacks this server's first master key.
    pub lacks_first: Option<String>,
    /// A server that has a master key which this server lacks.
    pub has_more: Option<String>,
}

/// Returns whether the cluster secret could be lost while the objects survive, or why that is
/// unknown.
pub type SecretRisk = Box<dyn Fn() -> BoxFuture<'static, Result<bool, String>> + Send + Sync>;

/// Why a key cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// No key has this name.
    #[error("there is no key {0:?}")]
    Unknown(String),
    /// An operator has disabled it.
    #[error("the key {0:?} is disabled")]
    Disabled(String),
    /// The root that protects the key is missing or wrong.
    #[error("the key {0:?} cannot be opened: {1}")]
    Locked(String, &'static str),
    /// The request lacks the customer-provided key (SSE-C), or has a wrong key.
    #[error(
        "the object is encrypted with a customer-provided key (SSE-C); read it over S3 with that \
        key"
    )]
    OfClient,
    /// The key would be the first that depends on a cluster secret without a second copy.
    #[error(
        "the only copy of the cluster secret is in the server's data directory, and encrypted \
        objects would be lost with it"
    )]
    SecretUnconfirmed,
    /// The requested change to a key is not allowed. The text says why.
    #[error("{0}")]
    Refused(String),
}

/// The KMS keys.
#[derive(Clone, Default)]
pub struct Keyring {
    /// The revision of the configuration from which the keys were read.
    pub revision: u64,
    /// The keys by name.
    pub keys: BTreeMap<String, NamedKey>,
}

/// A KMS key.
#[derive(Clone, Default)]
pub struct NamedKey {
    /// Whether requests that need it are refused.
    pub is_disabled: bool,
    /// Its versions by number. The last one encrypts new objects.
    pub versions: BTreeMap<u32, Version>,
}

/// A version of a KMS key.
#[derive(Clone)]
pub struct Version {
    /// Wall clock at its creation, in milliseconds.
    pub created_ms: u64,
    /// The root that encrypts this version.
    pub root: Root,
    /// The key bytes, or the reason why they cannot be decrypted.
    pub bytes: Result<[u8; 32], &'static str>,
    /// If the root is a master key: the salt and the encrypted key, in hex, as stored in the row.
    wrapped: Option<String>,
}

impl Version {
    /// Returns why this version cannot be decrypted, unless an operator has accepted its loss.
    pub fn problem(&self) -> Option<&'static str> {
        self.bytes
            .err()
            .filter(|why| ![GIVEN_UP, MASTER_GIVEN_UP].contains(why))
    }

    /// Returns whether the master key of this version is missing, and no operator has accepted the
    /// loss.
    pub fn lacks_master_key(&self) -> bool {
        self.root == Root::File && self.problem().is_some()
    }

    /// Returns whether the master key of this version is missing, and an operator has accepted the
    /// loss.
    pub fn is_given_up(&self) -> bool {
        self.bytes == Err(MASTER_GIVEN_UP)
    }

    /// Returns the row of this version, marked as having lost its master key. The row keeps the
    /// encrypted key, so the master key would still decrypt it if it were found.
    pub(crate) fn given_up(&self) -> Value {
        let document = Document {
            lost: true,
            wrapped: self.wrapped.clone(),
            ..Document::default()
        };
        document.into_value(None)
    }
}

/// The JSON document in the row of a key or of a key version.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Document {
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    disabled: bool,
    /// Whether an operator has accepted the loss of its root.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    lost: bool,
    /// If the root is a master key: a salt, followed by the key encrypted like the content of a
    /// short object. Both are in hex.
    #[serde(skip_serializing_if = "Option::is_none")]
    wrapped: Option<String>,
}

impl Keyring {
    /// Decrypts the keys in `config`.
    pub fn open(config: Config, masters: &MasterKeys) -> Self {
        let mut keys = BTreeMap::<String, NamedKey>::new();
        for (path, created_ms, value) in config.rows {
            let Some(rest) = path.strip_prefix("kms/") else {
                continue;
            };
            // A malformed document results in a version that cannot be decrypted.
            let document: Document = serde_json::from_slice(&value.document).unwrap_or_default();
            let (name, number) = rest.split_once('/').unwrap_or((rest, ""));
            let key = keys.entry(name.into()).or_default();
            let Ok(number) = number.parse() else {
                key.is_disabled = document.disabled;
                continue;
            };
            let (root, bytes) = match &document.wrapped {
                Some(wrapped) if document.lost => (
                    Root::File,
                    unwrap(wrapped, masters).or(Err(MASTER_GIVEN_UP)),
                ),
                Some(wrapped) => (Root::File, unwrap(wrapped, masters)),
                None => {
                    let bytes = value.secret.and_then(|secret| secret.try_into().ok());
                    let why = if value.document == domain::config::LOST_KEY {
                        GIVEN_UP
                    } else {
                        "it needs its cluster secret, perhaps as KVFS_OLD_CLUSTER_SECRET"
                    };
                    (Root::Cluster, bytes.ok_or(why))
                }
            };
            key.versions.insert(
                number,
                Version {
                    created_ms,
                    root,
                    bytes,
                    wrapped: document.wrapped,
                },
            );
        }
        Self {
            revision: config.revision,
            keys,
        }
    }

    /// Returns the number and the bytes of a version of an enabled key, by default the newest.
    pub fn key(&self, name: &str, version: Option<u32>) -> Result<(u32, [u8; 32]), KeyError> {
        let unknown = || KeyError::Unknown(name.chars().take(80).collect());
        let key = self.keys.get(name).ok_or_else(unknown)?;
        if key.is_disabled {
            return Err(KeyError::Disabled(name.into()));
        }
        let found = match version {
            Some(version) => key.versions.get_key_value(&version),
            None => key.versions.last_key_value(),
        };
        let (number, version) = found.ok_or_else(unknown)?;
        let bytes = version
            .bytes
            .map_err(|why| KeyError::Locked(name.into(), why))?;
        Ok((*number, bytes))
    }

    /// Returns the names, such as `default/1`, of those versions of enabled keys for which `holds`
    /// returns `true`.
    pub fn versions_where(&self, holds: fn(&Version) -> bool) -> Vec<String> {
        let enabled = self.keys.iter().filter(|(_, key)| !key.is_disabled);
        let found = enabled.flat_map(|(name, key)| {
            let versions = key
                .versions
                .iter()
                .filter(move |(_, version)| holds(version));
            versions.map(move |(number, _)| format!("{name}/{number}"))
        });
        found.collect()
    }

    /// Returns whether the cluster secret encrypts any version of a key.
    pub(crate) fn needs_cluster_secret(&self) -> bool {
        let mut versions = self.keys.values().flat_map(|key| key.versions.values());
        versions.any(|version| version.root == Root::Cluster)
    }

    /// Returns the error of the first enabled key that cannot be opened.
    pub fn problem(&self) -> Option<KeyError> {
        let mut enabled = self.keys.iter().filter(|(_, key)| !key.is_disabled);
        enabled.find_map(|(name, key)| {
            let why = key.versions.values().find_map(Version::problem)?;
            Some(KeyError::Locked(name.clone(), why))
        })
    }
}

impl KeySettings {
    /// Returns 32 random bytes, for a salt or a key.
    pub(crate) fn generate(&self) -> [u8; 32] {
        let mut bytes = [0; 32];
        self.entropy.fill(&mut bytes);
        bytes
    }

    /// Returns the root of new keys.
    pub fn root(&self) -> Root {
        if self.master_keys.0.is_empty() {
            Root::Cluster
        } else {
            Root::File
        }
    }

    /// Returns the row of a version of a key.
    pub(crate) fn version_row(
        &self,
        (name, number): (&str, u32),
        bytes: [u8; 32],
        root: Root,
    ) -> Result<(String, Value), KeyError> {
        let mut document = Document::default();
        if root == Root::File {
            let missing = || KeyError::Refused("this gateway has no MASTER_KEY_FILE".into());
            let master = self.master_keys.all().next().ok_or_else(missing)?;
            self.master_keys.check_first().map_err(KeyError::Refused)?;
            let (salt, mut packet) = (self.generate(), bytes.to_vec());
            BodyKey::derive(master, &salt).seal(0, &mut packet);
            document.wrapped = Some(hex(&salt) + &hex(&packet));
        }
        let secret = (root == Root::Cluster).then(|| bytes.to_vec());
        Ok((key_path(name, number), document.into_value(secret)))
    }

    /// Returns the row that enables or disables a key.
    pub(crate) fn state_row(name: &str, disabled: bool) -> (String, Value) {
        let document = Document {
            disabled,
            ..Document::default()
        };
        (format!("kms/{name}"), document.into_value(None))
    }
}

/// Returns whether a master key has encrypted this row.
pub(crate) fn is_wrapped(value: &Value) -> bool {
    let document = serde_json::from_slice::<Document>(&value.document);
    document.is_ok_and(|document| document.wrapped.is_some())
}

impl Document {
    fn into_value(self, secret: Option<Vec<u8>>) -> Value {
        let document = serde_json::to_vec(&self).expect("it has only simple fields");
        Value { document, secret }
    }
}

fn unwrap(wrapped: &str, masters: &MasterKeys) -> Result<[u8; 32], &'static str> {
    if masters.0.is_empty() {
        return Err("it needs a master key, and no MASTER_KEY_FILE is set, nor a WRAPPED_KEY_FILE");
    }
    let mut bytes = [0; 80];
    if !unhex(wrapped, &mut bytes) {
        return Err("its row is damaged");
    }
    let (salt, packet): (&Salt, _) = bytes.split_first_chunk().expect("80 bytes");
    let open = |master| {
        BodyKey::derive(master, salt)
            .open(0, packet.to_vec())?
            .try_into()
            .ok()
    };
    masters
        .all()
        .find_map(open)
        .ok_or("the MASTER_KEY_FILE lacks its master key")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_master_keys_are_read_as_people_save_them() {
        let key = "0123456789abcdef0123456789abcdef";
        let keys = |file: &[u8]| MasterKeys::parse(file).map(|keys| keys.0);
        for file in [
            key.to_string(),
            format!("\u{feff}{key}\r\n"),
            format!("# {key}x\n\n {key} \n"),
        ] {
            assert_eq!(keys(file.as_bytes()), Ok(vec![key.into()]), "{file:?}");
        }
        assert_eq!(keys(&[0xff; 32]), Ok(vec![vec![0xff; 32]]));
        let utf16: Vec<u8> = key.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in [&b""[..], b"# only a comment", b"short\n", &utf16] {
            assert!(keys(file).is_err(), "{file:?}");
        }
    }

    #[test]
    fn header_of_an_ssh_file_opens_old_keys_and_encrypts_no_new_one() {
        struct Zeros;
        impl Entropy for Zeros {
            fn fill(&self, bytes: &mut [u8]) {
                bytes.fill(0);
            }
        }
        let header = "-----BEGIN OPENSSH PRIVATE KEY-----";
        let random = "9f86d081884c7d659a2feaa0c55ad015";
        let mut packet = vec![7; 32];
        BodyKey::derive(header.as_bytes(), &[1; 32]).seal(0, &mut packet);
        let old = hex(&[1; 32]) + &hex(&packet);

        for (file, has_header, encrypts) in [
            (header.to_string(), true, false),
            (format!("{random}\n{header}"), true, true),
            (random.to_string(), false, true),
        ] {
            let master_keys = MasterKeys::parse(file.as_bytes()).unwrap();
            assert_eq!(unwrap(&old, &master_keys) == Ok([7; 32]), has_header);
            assert_eq!(master_keys.flaw().is_some(), has_header);
            let settings = KeySettings {
                entropy: Arc::new(Zeros),
                master_keys,
                encrypts_new_buckets: false,
            };
            let row = |root| settings.version_row(("a", 1), [7; 32], root);
            assert_eq!(row(Root::File).is_ok(), encrypts, "{file}");
            assert!(row(Root::Cluster).is_ok());
        }
    }
}
