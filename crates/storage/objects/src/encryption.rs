//! Server-side encryption: the gateway encrypts a body before it cuts chunks.
//!
//! ```text
//! root          the cluster secret, or a master key in a file
//!  └ KMS key  32 random bytes for each version, stored encrypted by its root
//!     └ body key  derived from the KMS key, or a client's key, and the salt of the body
//! ```
//!
//! Data nodes, repair and scrubbing see only ciphertext, and need no key. A new root encrypts the
//! few KMS keys again, and no object. Equal objects get different chunks, so only copies share
//! them. `docs/internals/encryption-format.md` has the format.

mod cipher;
mod flaws;
mod keyring;
mod known;
mod streams;

pub use cipher::BodyKey;
pub(crate) use keyring::is_wrapped;
pub use keyring::{KeyError, KeySettings, Keyring, MasterKeys, NamedKey, PeerKeys, Version};
pub(crate) use known::KnownKeys;
pub(crate) use streams::{decrypt, encrypt, plan};
