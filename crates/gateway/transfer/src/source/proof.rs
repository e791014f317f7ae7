//! Decides whether the bytes that were read are those of an *original*, a version in the source of
//! a move.
//!
//! An original consists of one or more parts, and each part gets a [`Digest`] while it is read. A
//! [`Proof`] compares these digests with the ETag or the checksum of the source. It can fail for
//! correct bytes, because not every ETag is a hash, and the lengths of the parts may be guessed.
//! The caller then reads the bytes a second time, and compares the two digests.

use std::fmt;

use bytes::Bytes;
use datapath::compute::{Algorithm as Hash, RunningHash};
use domain::id::{hex, unhex};
use http::HeaderMap;
use s3_wire::checksum::{Algorithm, Checksum, Hasher};

use crate::content::object_checksum;
use crate::parts::{encryption_of, is_hashed, is_md5, tag_of_parts};

/// The digest with which the source vouches for an original.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proof {
    /// An ETag that looks like the MD5 of the content, or like that of the MD5s of its parts.
    Etag(String),
    /// Such an ETag of an object with SSE-S3. Only some stores derive it from the plaintext.
    EncryptedEtag(String),
    /// The checksum of all bytes.
    Full(Checksum),
    /// The checksum of the checksums of the parts.
    Composite(Checksum),
    /// The source has none that can be computed from these parts.
    Nothing,
}

/// The digests of one part. Its text is stored with each part that was fetched, so every later
/// release must be able to parse it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Digest {
    /// The MD5 or the SHA-256, in hexadecimal.
    hash: String,
    /// The checksum for a proof, in base64.
    checksum: Option<String>,
}

/// Computes a [`Digest`].
pub struct Digester {
    algorithm: Hash,
    hash: RunningHash,
    checksum: Option<Hasher>,
}

impl Proof {
    /// Returns the proof for an original with this ETag and these headers, which is read in this
    /// number of parts.
    pub fn of(etag: &str, headers: &HeaderMap, parts: usize) -> Self {
        let (hash, tagged_parts) = etag.split_once('-').unwrap_or((etag, "1"));
        let may_be_hash =
            is_hashed(headers) && tagged_parts == parts.to_string() && unhex(hash, &mut [0; 16]);
        if may_be_hash && encryption_of(headers).is_none() {
            return Self::Etag(etag.into());
        }
        match Self::of_checksum(headers, parts) {
            Some(proof) => proof,
            None if may_be_hash => Self::EncryptedEtag(etag.into()),
            None => Self::Nothing,
        }
    }

    fn of_checksum(headers: &HeaderMap, parts: usize) -> Option<Self> {
        let whole = object_checksum(headers)?;
        if whole.is_composite {
            // A checksum of another number of parts keeps its suffix, and so is invalid.
            let value = whole.value.strip_suffix(&format!("-{parts}"));
            let sum = Checksum::parse(whole.algorithm, value.unwrap_or(&whole.value));
            return sum.map(Self::Composite);
        }
        let sum = Checksum::parse(whole.algorithm, &whole.value)?;
        (parts == 1 || whole.algorithm.can_be_full()).then_some(Self::Full(sum))
    }

    /// Returns whether the source contradicts itself if its bytes do not match.
    pub fn is_binding(&self) -> bool {
        !matches!(self, Self::EncryptedEtag(_) | Self::Nothing)
    }

    /// Begins the digest of a part.
    pub fn digester(&self) -> Digester {
        match self {
            Self::Etag(_) | Self::EncryptedEtag(_) => Digester::new(Hash::Md5, None),
            Self::Full(sum) | Self::Composite(sum) => {
                Digester::new(Hash::Sha256, Some(sum.algorithm()))
            }
            Self::Nothing => Digester::new(Hash::Sha256, None),
        }
    }

    /// Returns whether parts with these digests and lengths are the original.
    pub fn confirms(&self, parts: &[(Digest, u64)]) -> bool {
        match self {
            Self::Etag(etag) | Self::EncryptedEtag(etag) => {
                let tags = Vec::from_iter(parts.iter().map(|part| part.0.hash.clone()));
                tags.iter().all(|tag| is_md5(tag))
                    && (tags == [etag.as_str()] || tag_of_parts(&tags) == *etag)
            }
            Self::Full(wanted) => match checksums(wanted.algorithm(), parts).as_deref() {
                Some([(only, _)]) => only == wanted,
                Some(all) => {
                    Checksum::full_object(wanted.algorithm(), all).as_ref() == Some(wanted)
                }
                None => false,
            },
            Self::Composite(wanted) => checksums(wanted.algorithm(), parts).is_some_and(|all| {
                let sums = Vec::from_iter(all.into_iter().map(|part| part.0));
                Checksum::composite(wanted.algorithm(), &sums) == *wanted
            }),
            Self::Nothing => false,
        }
    }
}

/// Returns the checksum and the length of each part, unless a part lacks such a checksum.
fn checksums(algorithm: Algorithm, parts: &[(Digest, u64)]) -> Option<Vec<(Checksum, u64)>> {
    let mut all = Vec::with_capacity(parts.len());
    for (digest, length) in parts {
        let sum = Checksum::parse(algorithm, digest.checksum.as_deref()?)?;
        all.push((sum, *length));
    }
    Some(all)
}

impl Digest {
    /// Reads the text that `Display` writes. Any other text gives a digest that no bytes have.
    pub fn from_text(text: &str) -> Self {
        let mut words = text.split(' ');
        Self {
            hash: words.next().unwrap_or_default().into(),
            checksum: words.next().map(Into::into),
        }
    }

    /// Returns whether both digests are known to be of the same bytes.
    pub fn agrees_with(&self, other: &Self) -> bool {
        !self.hash.is_empty() && self.hash == other.hash
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.checksum {
            Some(checksum) => write!(f, "{} {checksum}", self.hash),
            None => f.write_str(&self.hash),
        }
    }
}

impl Digester {
    fn new(algorithm: Hash, checksum: Option<Algorithm>) -> Self {
        Self {
            algorithm,
            hash: RunningHash::new(algorithm),
            checksum: checksum.map(Hasher::new),
        }
    }

    /// Adds the next bytes.
    pub async fn add(&mut self, frame: &Bytes) {
        self.hash.add(std::slice::from_ref(frame));
        if let Some(checksum) = &mut self.checksum {
            checksum.update(frame);
        }
        self.hash.catch_up().await;
    }

    /// Returns the digest of all bytes.
    pub async fn finish(self) -> Digest {
        let hasher = self.hash.finish().await;
        let hash = if self.algorithm == Hash::Md5 {
            hex(&hasher.finish::<16>())
        } else {
            hex(&hasher.finish::<32>())
        };
        Digest {
            hash,
            checksum: self.checksum.map(|hasher| hasher.finish().to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KMS: (&str, &str) = ("x-amz-server-side-encryption", "aws:kms");
    const AES: (&str, &str) = ("x-amz-server-side-encryption", "AES256");

    /// The digests of `123456789`, and of its parts `1234` and `56789`, from Python.
    const MD5: &str = "25f9e794323b453885f5181f1b624d0b";
    const OF_PARTS: &str = "d8399932ce6023ac3365f50fbbcde132-2";
    const CRC: (&str, &str) = ("x-amz-checksum-crc32", "y/Q5Jg==");
    const COMPOSITE: (&str, &str) = ("x-amz-checksum-crc32", "rBMwBw==-2");
    const SHA1: (&str, &str) = ("x-amz-checksum-sha1", "98O8HYCOBHMq32eZZczDTKeuNEE=");

    fn proof_of(etag: &str, headers: &[(&'static str, &str)], parts: usize) -> Proof {
        let mut found = HeaderMap::new();
        for (name, value) in headers {
            found.insert(*name, value.parse().unwrap());
        }
        Proof::of(etag, &found, parts)
    }

    /// Returns whether the proof accepts a content whose parts are separated by `|`. The digests
    /// pass through their stored form.
    async fn confirms(etag: &str, headers: &[(&'static str, &str)], content: &'static str) -> bool {
        let proof = proof_of(etag, headers, content.split('|').count());
        let mut parts = Vec::new();
        for part in content.split('|') {
            let mut digester = proof.digester();
            digester.add(&Bytes::from(part)).await;
            let stored = digester.finish().await.to_string();
            parts.push((Digest::from_text(&stored), part.len() as u64));
        }
        proof.confirms(&parts)
    }

    #[tokio::test]
    async fn only_the_bytes_of_the_original_are_confirmed() {
        #[rustfmt::skip]
        let cases = [
            // case                      ETag      headers               content       confirmed
            ("an MD5",                   MD5,      vec![],               "123456789",  true),
            ("the MD5 of parts",         OF_PARTS, vec![],               "1234|56789", true),
            ("wrongly guessed parts",    OF_PARTS, vec![],               "12345|6789", false),
            ("an ETag with SSE-KMS",     MD5,      vec![KMS],            "123456789",  false),
            ("an ETag with SSE-S3",      MD5,      vec![AES],            "123456789",  true),
            ("a hash of all bytes",      MD5,      vec![KMS, SHA1],      "123456789",  true),
            ("such a hash, in parts",    OF_PARTS, vec![KMS, SHA1],      "1234|56789", false),
            ("a CRC in any parts",       MD5,      vec![CRC],            "12|345|6789", true),
            ("a composite checksum",     OF_PARTS, vec![KMS, COMPOSITE], "1234|56789", true),
            ("another number of parts",  OF_PARTS, vec![COMPOSITE],      "123456789",  false),
            ("an ETag that is no hash",  "0x8DC",  vec![],               "123456789",  false),
        ];
        for (case, etag, headers, content, expected) in cases {
            assert_eq!(confirms(etag, &headers, content).await, expected, "{case}");
            let damaged = content.replace('7', "0").leak();
            assert!(!confirms(etag, &headers, damaged).await, "{case}, damaged");
        }
    }

    #[test]
    fn the_etag_of_an_encrypted_object_promises_nothing() {
        assert!(proof_of(MD5, &[], 1).is_binding());
        assert!(proof_of(MD5, &[AES, CRC], 1).is_binding());
        assert!(!proof_of(MD5, &[AES], 1).is_binding());
        assert!(!proof_of(MD5, &[KMS], 1).is_binding());
    }

    #[tokio::test]
    async fn only_reads_of_the_same_bytes_agree() {
        let digest = |mut digester: Digester, content: &'static str| async move {
            digester.add(&Bytes::from(content)).await;
            digester.finish().await
        };
        for proof in [Proof::Etag(MD5.into()), Proof::Nothing] {
            let first = digest(proof.digester(), "abc").await;
            assert!(digest(proof.digester(), "abc").await.agrees_with(&first));
            assert!(!digest(proof.digester(), "abd").await.agrees_with(&first));
        }
        let empty = Digest::from_text("");
        assert!(!empty.agrees_with(&empty));
    }
}
