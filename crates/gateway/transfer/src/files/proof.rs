//! Compares a download with the digest that its store has for the object, before a move deletes
//! that object.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use s3::wire::checksum::{Algorithm, Checksum, Hasher};

use crate::error::{Result, TransferError};
use crate::parts::{is_hashed, is_md5};
use crate::remote::text;

/// The expected digest of a download, and the hash of its bytes so far.
pub(super) struct Proof {
    expected: Checksum,
    hasher: Hasher,
}

impl Proof {
    /// Returns `None` if the response has no digest of the whole content, as for most objects that
    /// were uploaded in parts.
    pub fn of(headers: &HeaderMap) -> Option<Self> {
        let expected = checksum(headers).or_else(|| md5_in_etag(headers))?;
        let hasher = Hasher::new(expected.algorithm());
        Some(Self { expected, hasher })
    }

    pub fn update(&mut self, bytes: &[u8]) {
        self.hasher.update(bytes);
    }

    /// Fails unless the bytes have the expected digest.
    pub fn finish(self) -> Result<()> {
        if self.hasher.finish() == self.expected {
            return Ok(());
        }
        Err(TransferError::Invalid(format!(
            "a proxy has changed the download: it does not have the object's {}. Configure the \
             proxy not to rewrite responses",
            self.expected.algorithm().name()
        )))
    }
}

fn checksum(headers: &HeaderMap) -> Option<Checksum> {
    if text(headers, "x-amz-checksum-type") == Some("COMPOSITE") {
        return None;
    }
    let mut algorithms = Algorithm::ALL.into_iter();
    algorithms.find_map(|algorithm| Checksum::parse(algorithm, text(headers, algorithm.header())?))
}

fn md5_in_etag(headers: &HeaderMap) -> Option<Checksum> {
    let etag = client::bare_etag(text(headers, "etag")?);
    let mut md5 = [0; 16];
    if !(is_hashed(headers) && is_md5(etag) && domain::id::unhex(etag, &mut md5)) {
        return None;
    }
    Checksum::parse(Algorithm::Md5, &STANDARD.encode(md5))
}
