//! Configuration: small documents that change rarely, and that every gateway needs.
//!
//! A row has a path such as `kms/default/1`, a JSON document, and perhaps a secret, which is stored
//! sealed (encrypted). The state machine interprets only a few of the rows. Each change raises a
//! *revision* number. A change carries the revision that its author has read, and is refused if
//! there was another change since then.
//!
//! The rows below [`IDENTITIES`] are users, groups, roles, policies and their keys. There can be
//! many, so they have separate limits and are read with a separate request. Writing an empty
//! document removes such a row.

use serde::{Deserialize, Serialize};

use crate::BucketName;
use crate::secret::Sealed;

/// Maximum number of rows besides identities. With [`MAX_ROW_BYTES`], they have at most 16 MiB.
pub const MAX_ROWS: usize = 4096;

/// Maximum number of bytes of the path, the document and the sealed secret of a row.
pub const MAX_ROW_BYTES: usize = 4096;

/// Maximum number of rows in one change.
pub const MAX_CHANGED_ROWS: usize = 256;

/// The prefix of the paths of KMS keys for encryption.
pub const NAMED_KEYS: &str = "kms/";

/// The document that marks a version of a KMS key as lost, because a recovery lacked the cluster
/// secret that had encrypted it.
pub const LOST_KEY: &[u8] = br#"{"lost":true}"#;

/// The path of a row which warns that the cluster secret was generated, and that the operator may
/// not have saved a copy. Its document identifies the secret: it is the id of the backup encryption
/// key that is derived from the secret, as a JSON string. It is `null` once the operator has
/// confirmed having a copy.
pub const UNCONFIRMED_SECRET: &str = "servers/unconfirmed-secret";

/// The path of the row that says how long new buckets keep replaced objects by default. Its
/// document is a number of seconds as a JSON string, or `null`.
pub const DEFAULT_HISTORY: &str = "servers/default-history";

/// The path of the row with the [redundancy](crate::redundancy) of the store, as a JSON string.
pub const REDUNDANCY: &str = "servers/redundancy";

/// The path of the row with the [compression](crate::compression) of the store, as a JSON string.
pub const COMPRESSION: &str = "servers/compression";

/// The path of the row that records the last restore, if it was one into running servers. No
/// command reads this row, so it is safe to write even while some servers run an older release.
pub const LAST_RESTORE: &str = "servers/restore";

/// The path of the row that lists the saved changes which a recovery has brought back or given up.
/// Like [`LAST_RESTORE`], it is safe to write while some servers run an older release.
pub const SETTLED_CHANGES: &str = "servers/settled-changes";

/// The prefix of the paths of the rows that override [`COMPRESSION`]. The name of a bucket follows.
/// An empty document removes such a row.
pub const BUCKET_COMPRESSION: &str = "compression/";

/// Returns the path of a bucket's compression setting, or without a bucket that of the store.
pub fn compression_path(bucket: Option<&BucketName>) -> String {
    match bucket {
        Some(bucket) => format!("{BUCKET_COMPRESSION}{}", bucket.as_str()),
        None => COMPRESSION.into(),
    }
}

/// The path of the row whose secret has the [`root_key_hash`] of each root key (administrator's
/// access key) that was set, newest first. The first one is the current root key of the store.
pub const ROOT_KEYS: &str = "servers/root-keys";

/// The path of the row whose secret is the access key of `kvfs keys env`. The row's document can
/// name an earlier key that this key replaces.
pub const COMMAND_KEY: &str = "servers/access-key";

/// Returns the entry for a key in [`ROOT_KEYS`].
pub fn root_key_hash(id: &str, secret: &[u8]) -> [u8; 32] {
    let setting = [b"root key ", id.as_bytes(), b"\n", secret].concat();
    *crate::ChunkId::of(&setting).as_bytes()
}

/// The prefix of the paths of identities.
pub const IDENTITIES: &str = "iam/";

/// The prefix of the paths of users' access keys. The id of the key follows.
pub const USER_KEYS: &str = "iam//key/";

/// The path of the row whose secret signs the tokens of all sessions.
pub const SESSION_KEY: &str = "iam//token/key";

/// The name of the inline policy that suspends a user. `kvfs user disable` and MinIO's admin API
/// use the same name, so that each of them shows what the other has done.
pub const DISABLED_USER_POLICY: &str = "minio-disabled";

/// The prefix of the paths of the targets of notifications. The name of the target follows.
pub const TARGETS: &str = "iam//target/";

/// The prefix of the paths of rows whose only purpose is to lock out older gateways. The rest of
/// the path is a feature level. Writing the row makes that level a requirement for all gateways.
pub const REQUIRED_LEVELS: &str = "iam//level/";

/// The prefix of the paths of the tombstones of deleted names: see [`crate::tombstones`].
pub const NAME_TOMBSTONES: &str = "iam//former/";

/// The prefix of the paths of revoked tokens of the console. The hash of the token follows.
pub const REVOKED_TOKENS: &str = "iam//revoked/";

/// Maximum number of rows, identities included. Gateways also limit the total size of the
/// identities.
pub const MAX_ALL_ROWS: usize = 1 << 17;

/// Maximum number of bytes of an identity's row. That is enough for five versions of the longest
/// policy.
pub const MAX_IDENTITY_BYTES: usize = 128 << 10;

/// A row as it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigRow {
    /// Wall clock when its path was first written, in milliseconds.
    pub created_ms: u64,
    /// Its content.
    pub value: SealedValue,
}

/// The content of a row, in the log and the tables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedValue {
    /// JSON for gateways.
    pub document: Vec<u8>,
    /// The row's secret. Its encryption is bound to the row's path.
    pub secret: Option<Sealed>,
}

/// The content of a row, between a gateway and a coordinator. Its debug output hides the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Value {
    /// JSON for gateways.
    pub document: Vec<u8>,
    /// The row's secret in plaintext. In a response, `None` also stands for one that the
    /// coordinator cannot decrypt.
    pub secret: Option<Vec<u8>>,
}

impl std::fmt::Debug for Value {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.document))
    }
}

/// All rows, as a gateway gets them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// The revision at which the rows were read.
    pub revision: u64,
    /// Path, [`ConfigRow::created_ms`] and content of each row, in the order of the paths.
    pub rows: Vec<(String, u64, Value)>,
}
