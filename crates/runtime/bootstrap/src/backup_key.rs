//! Encrypts backups of the metadata before they are stored on data nodes.
//!
//! Data nodes know objects only by the hashes of their chunks. A backup contains object names and
//! headers, so the disks of data nodes must not contain it in plaintext. HKDF-SHA-256 derives the
//! backup key from the cluster secret, independently of the key of [`crate::seal`].
//!
//! A backup is cut into *segments*, each of which is stored as one chunk. Each segment is encrypted
//! separately with XChaCha20-Poly1305, with its [`BackupSegmentId`] as associated data. So segments
//! cannot be swapped, left out, or taken from another backup. Layout: nonce (24 random bytes),
//! ciphertext, tag (16).
//!
//! A running data node knows the cluster secret, and could read the backups. This protects from
//! people who have a disk, not from people who control a node.

use std::fmt;
use std::sync::Arc;

use chacha20poly1305::aead::{Aead, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use domain::backup::BackupInfo;
use hkdf::Hkdf;
use platform::Entropy;
use sha2::Sha256;

use crate::Secret;

const NONCE_BYTES: usize = 24;
const TAG_BYTES: usize = 16;

/// Number of bytes that encryption adds to a segment.
pub const OVERHEAD_BYTES: usize = NONCE_BYTES + TAG_BYTES;

/// A key for backups. It is cheap to clone, and its `Debug` output hides the key bytes.
#[derive(Clone)]
pub struct BackupKey {
    cipher: Arc<XChaCha20Poly1305>,
    key: [u8; 32],
    id: [u8; 8],
}

impl fmt::Debug for BackupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(backup key)")
    }
}

/// Identifies a segment by its backup and its position in that backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupSegmentId {
    /// The cluster.
    pub cluster_id: u128,
    /// The generation of the metadata, which each restore raises.
    pub generation: u64,
    /// The last log index in the backup.
    pub index: u64,
    /// Number of the segment, from 0.
    pub number: u32,
    /// Whether this is the last segment.
    pub is_last: bool,
}

impl BackupSegmentId {
    /// Returns the id of segment `number` of a backup.
    pub fn new(cluster_id: u128, backup: &BackupInfo, number: u32, is_last: bool) -> Self {
        Self {
            cluster_id,
            generation: backup.generation,
            index: backup.index,
            number,
            is_last,
        }
    }

    /// Returns the id of a *log segment*, which continues a full backup with later log entries, up
    /// to the log index `last`. Its number is `u32::MAX`, which no segment of a full backup has.
    pub fn of_log(cluster_id: u128, generation: u64, last: u64) -> Self {
        Self {
            cluster_id,
            generation,
            index: last,
            number: u32::MAX,
            is_last: true,
        }
    }

    fn to_bytes(self) -> Vec<u8> {
        [
            &b"backup piece"[..],
            &self.cluster_id.to_be_bytes(),
            &self.generation.to_be_bytes(),
            &self.index.to_be_bytes(),
            &self.number.to_be_bytes(),
            &[self.is_last.into()],
        ]
        .concat()
    }
}

impl BackupKey {
    /// Derives the key from the cluster secret.
    pub fn derive(secret: &Secret) -> Self {
        let hkdf = Hkdf::<Sha256>::new(Some(b"kvfs cluster key"), secret.expose());
        let mut key = [0; 32];
        let mut id = [0; 8];
        // HKDF-SHA-256 gives up to 8,160 bytes.
        hkdf.expand(b"metadata backups on data nodes", &mut key)
            .and_then(|()| hkdf.expand(b"backup key id", &mut id))
            .unwrap_or_else(|_| unreachable!("32 bytes are within HKDF's limit"));
        Self::new(key, id)
    }

    fn new(key: [u8; 32], id: [u8; 8]) -> Self {
        let cipher = Arc::new(XChaCha20Poly1305::new(&key.into()));
        Self { cipher, key, id }
    }

    /// Returns the id and the key, for the key file of a backup at another site.
    pub fn to_hex(&self) -> String {
        self.id() + &domain::id::hex(&self.key)
    }

    /// Reads the text of [`Self::to_hex`].
    pub fn from_hex(text: &str) -> Option<Self> {
        let mut id = [0; 8];
        let mut key = [0; 32];
        let (first, second) = text.split_at_checked(2 * id.len())?;
        let is_hex = domain::id::unhex(first, &mut id) && domain::id::unhex(second, &mut key);
        is_hex.then(|| Self::new(key, id))
    }

    /// Returns the key, to derive others from it.
    pub fn expose(&self) -> &[u8; 32] {
        &self.key
    }

    /// Returns the key's id in hex. It reveals nothing about the key, so it can be stored
    /// unencrypted.
    pub fn id(&self) -> String {
        domain::id::hex(&self.id)
    }

    /// Encrypts a segment.
    pub fn seal(&self, entropy: &dyn Entropy, id: BackupSegmentId, bytes: &[u8]) -> Vec<u8> {
        let mut nonce = [0; NONCE_BYTES];
        entropy.fill(&mut nonce);
        let payload = Payload {
            msg: bytes,
            aad: &id.to_bytes(),
        };
        let sealed = self.cipher.encrypt(&XNonce::from(nonce), payload);
        // Encryption only fails for more than 256 GiB.
        let sealed =
            sealed.unwrap_or_else(|_| unreachable!("a piece is within the cipher's limit"));
        [&nonce[..], &sealed].concat()
    }

    /// Decrypts a segment. Returns `None` if it was encrypted with another key or another id, or is
    /// damaged.
    pub fn open(&self, id: BackupSegmentId, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, text) = sealed.split_first_chunk::<NONCE_BYTES>()?;
        let payload = Payload {
            msg: text,
            aad: &id.to_bytes(),
        };
        self.cipher.decrypt(&XNonce::from(*nonce), payload).ok()
    }
}

#[cfg(test)]
mod tests {
    use testkit::entropy::SeededEntropy;

    use super::*;

    #[test]
    fn segments_open_only_in_their_place() {
        let secret = |text| Secret::new(text).expect("long enough");
        let key = BackupKey::derive(&secret("the secret of a cluster"));
        let other = BackupKey::derive(&secret("the secret of another one"));
        let id = BackupSegmentId {
            cluster_id: 1,
            generation: 2,
            index: 3,
            number: 4,
            is_last: false,
        };

        let sealed = key.seal(&SeededEntropy::new(1), id, b"names and headers");
        assert_eq!(sealed.len(), 17 + OVERHEAD_BYTES);
        assert!(!sealed.windows(5).any(|bytes| bytes == b"names"));
        assert_eq!(
            key.open(id, &sealed).as_deref(),
            Some(&b"names and headers"[..])
        );
        assert_eq!(other.open(id, &sealed), None, "another secret");

        let places = [
            BackupSegmentId {
                cluster_id: 9,
                ..id
            },
            BackupSegmentId {
                generation: 9,
                ..id
            },
            BackupSegmentId { index: 9, ..id },
            BackupSegmentId { number: 9, ..id },
            BackupSegmentId {
                is_last: true,
                ..id
            },
        ];
        for place in places {
            assert_eq!(key.open(place, &sealed), None, "{place:?}");
        }
        for at in 0..sealed.len() {
            let mut damaged = sealed.clone();
            damaged[at] ^= 1;
            assert_eq!(key.open(id, &damaged), None, "byte {at}");
            assert_eq!(key.open(id, &sealed[..at]), None, "cut at {at}");
        }
        assert_eq!(format!("{key:?}"), "(backup key)");
    }
}
