//! Server-side encryption: the gateway encrypts an object's content, its *body*, before it splits
//! it into chunks. Each key below is protected by, or derived from, the one above it:
//!
//! ```text
//! root          the cluster secret, or a master key in a file
//!  └ KMS key  32 random bytes for each version, stored encrypted by its root
//!     └ body key  derived from the KMS key, or a client's key, and the salt of the body
//! ```
//!
//! Data nodes, repair and scrubbing see only ciphertext, and need no key. Changing the root
//! re-encrypts only the few KMS keys, and no object. Equal objects get different chunks, so only
//! server-side copies share chunks. `docs/internals/encryption-format.md` has the format.

mod cipher;
mod flaws;
mod keyring;
mod known;
mod streams;

pub use cipher::BodyKey;
pub(crate) use keyring::is_wrapped;
pub use keyring::{
    KeyError, KeySettings, Keyring, MasterKeys, NamedKey, PeerKeys, SecretRisk, Version,
};
pub(crate) use known::KnownKeys;
pub(crate) use streams::{decrypt, encrypt, plan};
