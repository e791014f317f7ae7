//! Encrypts (*seals*) secrets before they are proposed to Raft, so that neither the log, nor the
//! tables, nor a backup contains them in clear.
//!
//! The cipher is XChaCha20-Poly1305, with a key that HKDF-SHA-256 derives from the cluster secret.
//! So every coordinator of a cluster can decrypt (*open*) what another one has sealed. Without a
//! cluster secret, the key comes from `cluster.key` in the coordinator's directory. The nonce has
//! 24 random bytes, so it never repeats. The purpose and the name of a secret are authenticated
//! with it, so a sealed secret cannot replace another one.
//!
//! A sealer can have several keys. It seals with the first, and opens with any of them. So a
//! cluster that gets a cluster secret later can still open what the key from `cluster.key` has
//! sealed, and can seal it again with the new key.
//!
//! Layout: the format number 1 (1 byte), key id (4), nonce (24), ciphertext and tag. Source:
//! Arciszewski, draft-irtf-cfrg-xchacha-03.

use std::fmt;
use std::sync::Arc;

use chacha20poly1305::aead::{Aead, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use domain::secret::Sealed;
use hkdf::Hkdf;
use platform::Entropy;
use sha2::Sha256;

const LAYOUT: u8 = 1;
const ID_BYTES: usize = 4;
const NONCE_BYTES: usize = 24;
const HEAD_BYTES: usize = 1 + ID_BYTES + NONCE_BYTES;

/// The purpose of a sealed secret. It is authenticated with the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A key that signs the URLs of the native API.
    UrlKey,
    /// An S3 credential.
    Credential,
    /// The secret of a row of the configuration.
    Config,
}

/// The reason why a secret could not be sealed or opened. Contains nothing of the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// There is neither a cluster secret nor a `cluster.key`.
    #[error(
        "this coordinator has no key with which to encrypt secrets: set KVFS_CLUSTER_SECRET, or \
         let it keep the file cluster.key in its directory"
    )]
    NoKey,
    /// The secret was sealed with a key that this sealer does not have.
    #[error(
        "it is encrypted with another cluster's key: give every coordinator the same \
         KVFS_CLUSTER_SECRET, or copy the original file cluster.key into this coordinator's \
         directory"
    )]
    OtherKey,
    /// The bytes are damaged, or were sealed under another name.
    #[error("its encrypted bytes are damaged")]
    Damaged,
}

/// Seals and opens secrets. Cheap to clone. Its debug output contains no key.
#[derive(Clone, Default)]
pub struct Sealer(Arc<[Key]>);

#[derive(Clone)]
struct Key {
    id: [u8; ID_BYTES],
    cipher: XChaCha20Poly1305,
}

impl fmt::Debug for Sealer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({} sealing keys)", self.0.len())
    }
}

impl Sealer {
    /// Derives one key from each of `secrets`. The sealer seals with the first key, and opens with
    /// any of them.
    pub fn new<'a>(secrets: impl IntoIterator<Item = &'a [u8]>) -> Self {
        Self(secrets.into_iter().map(Key::derive).collect())
    }

    /// Returns a sealer that only has the current key.
    pub fn without_old_keys(&self) -> Self {
        Self(self.0.iter().take(1).cloned().collect())
    }

    /// Seals `secret` under `name`.
    pub fn seal(
        &self,
        entropy: &dyn Entropy,
        purpose: Purpose,
        name: &str,
        secret: &[u8],
    ) -> Result<Sealed, SealError> {
        let key = self.0.first().ok_or(SealError::NoKey)?;
        let mut nonce = [0; NONCE_BYTES];
        entropy.fill(&mut nonce);
        let aad = about(purpose, name);
        let sealed = key.cipher.encrypt(
            &XNonce::from(nonce),
            Payload {
                msg: secret,
                aad: &aad,
            },
        );
        let sealed = sealed.map_err(|_| SealError::Damaged)?;
        Ok(Sealed([&[LAYOUT][..], &key.id, &nonce, &sealed].concat()))
    }

    /// Opens what was sealed under `name`.
    pub fn open(
        &self,
        purpose: Purpose,
        name: &str,
        sealed: &Sealed,
    ) -> Result<Vec<u8>, SealError> {
        let (head, text) = sealed
            .0
            .split_at_checked(HEAD_BYTES)
            .ok_or(SealError::Damaged)?;
        let (id, nonce) = head[1..].split_at(ID_BYTES);
        if head[0] != LAYOUT {
            return Err(SealError::Damaged);
        }
        let nonce: [u8; NONCE_BYTES] = nonce.try_into().map_err(|_| SealError::Damaged)?;
        let key = self
            .0
            .iter()
            .find(|key| key.id == id)
            .ok_or(SealError::OtherKey)?;
        let aad = about(purpose, name);
        key.cipher
            .decrypt(
                &XNonce::from(nonce),
                Payload {
                    msg: text,
                    aad: &aad,
                },
            )
            .map_err(|_| SealError::Damaged)
    }

    /// Returns whether `sealed` was sealed with the current key.
    pub fn is_current(&self, sealed: &Sealed) -> bool {
        self.0
            .first()
            .is_some_and(|key| sealed.0.get(1..=ID_BYTES) == Some(&key.id[..]))
    }
}

impl Key {
    fn derive(secret: &[u8]) -> Self {
        let hkdf = Hkdf::<Sha256>::new(Some(b"kvfs cluster key"), secret);
        let (mut key, mut id) = ([0; 32], [0; ID_BYTES]);
        let expanded = hkdf
            .expand(b"sealing", &mut key)
            .and_then(|()| hkdf.expand(b"sealing key id", &mut id));
        // HKDF-SHA-256 gives up to 8,160 bytes.
        expanded.unwrap_or_else(|_| unreachable!("36 bytes are within HKDF's limit"));
        Self {
            id,
            cipher: XChaCha20Poly1305::new(&key.into()),
        }
    }
}

fn about(purpose: Purpose, name: &str) -> Vec<u8> {
    let purpose = match purpose {
        Purpose::UrlKey => "url key",
        Purpose::Credential => "credential",
        Purpose::Config => "config",
    };
    [purpose.as_bytes(), &[0], name.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use testkit::entropy::SeededEntropy;

    #[test]
    fn only_the_same_key_name_and_purpose_open() {
        let entropy = SeededEntropy::new(1);
        let (first, second) = (
            Sealer::new([&b"the first secret"[..]]),
            Sealer::new([&b"the second secret"[..]]),
        );
        let sealed = first
            .seal(&entropy, Purpose::UrlKey, "v1", b"keep it")
            .expect("seals");
        assert_eq!(
            first.open(Purpose::UrlKey, "v1", &sealed).as_deref(),
            Ok(&b"keep it"[..])
        );
        assert!(
            !sealed.0.windows(4).any(|bytes| bytes == b"keep it"),
            "it does not stand there in clear"
        );
        let again = first
            .seal(&entropy, Purpose::UrlKey, "v1", b"keep it")
            .expect("seals");
        assert_ne!(again, sealed, "every sealing draws a nonce");
        assert_eq!(
            first.open(Purpose::UrlKey, "v2", &sealed),
            Err(SealError::Damaged),
            "another name"
        );
        assert_eq!(
            first.open(Purpose::Credential, "v1", &sealed),
            Err(SealError::Damaged),
            "another purpose"
        );
        assert_eq!(
            second.open(Purpose::UrlKey, "v1", &sealed),
            Err(SealError::OtherKey)
        );
        assert_eq!(
            Sealer::default().seal(&entropy, Purpose::UrlKey, "v1", b"keep it"),
            Err(SealError::NoKey)
        );
        for at in 0..sealed.0.len() {
            let mut damaged = sealed.clone();
            damaged.0[at] ^= 1;
            assert!(
                first.open(Purpose::UrlKey, "v1", &damaged).is_err(),
                "byte {at}"
            );
            let cut = Sealed(sealed.0[..at].to_vec());
            assert!(
                first.open(Purpose::UrlKey, "v1", &cut).is_err(),
                "cut at {at}"
            );
        }
    }

    #[test]
    fn a_new_key_opens_what_the_old_one_sealed() {
        let entropy = SeededEntropy::new(1);
        let old = Sealer::new([&b"the file's key"[..]]);
        let both = Sealer::new([&b"the cluster's secret"[..], b"the file's key"]);
        let sealed = old
            .seal(&entropy, Purpose::UrlKey, "v1", b"keep it")
            .expect("seals");
        assert!(old.is_current(&sealed) && !both.is_current(&sealed));
        let opened = both.open(Purpose::UrlKey, "v1", &sealed).expect("opens");
        let anew = both
            .seal(&entropy, Purpose::UrlKey, "v1", &opened)
            .expect("seals");
        assert!(both.is_current(&anew));
        assert_eq!(
            old.open(Purpose::UrlKey, "v1", &anew),
            Err(SealError::OtherKey)
        );
        assert!(!format!("{both:?} {anew:?}").contains("keep it"));
    }
}
