//! Compares a download with the digest that its store has for the object, before a move deletes
//! that object.

use std::collections::VecDeque;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::bare_etag;
use domain::id::{hex, unhex};
use http::{HeaderMap, Method};
use md5::{Digest, Md5};
use s3_wire::checksum::{Algorithm, Checksum, Hasher};

use crate::error::{Result, TransferError};
use crate::parts::{MAX_PARTS, is_hashed, is_md5, tag_of_parts};
use crate::remote::{Remote, Request, text};

/// The expected digest of a download, and the hash of its bytes so far.
pub(super) enum Proof {
    /// A checksum or an MD5 of the whole content.
    Whole { expected: Checksum, hasher: Hasher },
    /// The ETag of a multipart upload, which is a hash of the MD5s of its parts.
    Parts {
        expected: String,
        /// The number of bytes that each unfinished part still lacks.
        missing: VecDeque<u64>,
        md5: Md5,
        finished: Vec<String>,
    },
}

impl Proof {
    /// Returns `None` if the response has no digest that can be computed from the content, as for
    /// an upload through the native API. `parts` comes from [`part_lengths`].
    pub fn of(headers: &HeaderMap, parts: Option<VecDeque<u64>>) -> Option<Self> {
        if let Some(expected) = checksum(headers).or_else(|| md5_in_etag(headers)) {
            let hasher = Hasher::new(expected.algorithm());
            return Some(Self::Whole { expected, hasher });
        }
        Some(Self::Parts {
            expected: bare_etag(text(headers, "etag")?).into(),
            missing: parts.filter(|_| is_hashed(headers))?,
            md5: Md5::new(),
            finished: Vec::new(),
        })
    }

    pub fn update(&mut self, mut bytes: &[u8]) {
        match self {
            Self::Whole { hasher, .. } => hasher.update(bytes),
            Self::Parts {
                missing,
                md5,
                finished,
                ..
            } => {
                while let Some(length) = missing.front_mut() {
                    let (own, rest) = bytes.split_at((*length).min(bytes.len() as u64) as usize);
                    md5.update(own);
                    *length -= own.len() as u64;
                    if *length > 0 {
                        break;
                    }
                    finished.push(hex(&std::mem::take(md5).finalize()));
                    missing.pop_front();
                    bytes = rest;
                }
            }
        }
    }

    /// Fails unless the bytes have the expected digest.
    pub fn finish(mut self) -> Result<()> {
        // An empty object has no bytes that would finish its part.
        self.update(b"");
        let is_equal = match self {
            Self::Whole { expected, hasher } => hasher.finish() == expected,
            Self::Parts {
                expected, finished, ..
            } => tag_of_parts(&finished) == expected,
        };
        if is_equal {
            return Ok(());
        }
        Err(TransferError::Invalid(
            "a proxy has changed the download: it does not have the object's checksum. Configure \
             the proxy not to rewrite responses"
                .into(),
        ))
    }
}

/// Asks for the lengths of the parts of an object with this ETag and size. Returns `None` if it was
/// not uploaded in parts, or if the store does not know those.
pub(super) async fn part_lengths(
    store: &Remote,
    (bucket, key): (&str, &str),
    etag: &str,
    bytes: u64,
) -> Result<Option<VecDeque<u64>>> {
    let count = etag.split_once('-').filter(|(hash, _)| is_md5(hash));
    let count = count.and_then(|(_, count)| count.parse::<u64>().ok());
    let Some(count) = count.filter(|count| *count <= MAX_PARTS) else {
        return Ok(None);
    };
    let mut lengths = VecDeque::new();
    for number in 1..=count {
        let request =
            Request::new(Method::HEAD, bucket, key).with("partNumber", number.to_string());
        let found = match store.call(&request, b"").await {
            Ok(found) => found,
            Err(error) if error.is_transient() => return Err(error),
            Err(_) => return Ok(None),
        };
        let length = text(&found, "content-length").and_then(|length| length.parse::<u64>().ok());
        lengths.push_back(length.unwrap_or(0));
    }
    let total = lengths
        .iter()
        .try_fold(0_u64, |sum, length| sum.checked_add(*length));
    Ok((total == Some(bytes)).then_some(lengths))
}

fn checksum(headers: &HeaderMap) -> Option<Checksum> {
    if text(headers, "x-amz-checksum-type") == Some("COMPOSITE") {
        return None;
    }
    let mut algorithms = Algorithm::ALL.into_iter();
    algorithms.find_map(|algorithm| Checksum::parse(algorithm, text(headers, algorithm.header())?))
}

fn md5_in_etag(headers: &HeaderMap) -> Option<Checksum> {
    let etag = bare_etag(text(headers, "etag")?);
    let mut md5 = [0; 16];
    if !(is_hashed(headers) && is_md5(etag) && unhex(etag, &mut md5)) {
        return None;
    }
    Checksum::parse(Algorithm::Md5, &STANDARD.encode(md5))
}
