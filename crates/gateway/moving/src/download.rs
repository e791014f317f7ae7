//! A client's download of an *original*, a version in the source of a move.
//!
//! A download of all bytes is verified like a fetch. If they do not match the source's ETag or
//! checksum, a second read decides, because that digest may be wrong or no hash at all. A range
//! cannot be verified, and neither can an ETag of several parts.

use std::ops::Range;

use api::moving::{SourceBytes, Verifier};
use async_trait::async_trait;
use bytes::Bytes;
use domain::moving::{RemoteBody, SourceError};
use transfer::source::{Digester, Proof, Reading, Source, SourceResult};

/// An encrypted original with more bytes is not verified by its ETag. Some stores never give it an
/// MD5, and each client would then wait for a second read. This length takes a few seconds.
const MAX_ENCRYPTED_BYTES: u64 = 256 << 20;

pub(crate) struct Download {
    reading: Reading,
    /// `None` if the bytes cannot be verified.
    original: Option<Original>,
}

#[derive(Clone)]
struct Original {
    source: Source,
    body: RemoteBody,
    proof: Proof,
}

struct Verification {
    original: Original,
    digester: Digester,
}

impl Download {
    pub async fn open(source: Source, body: &RemoteBody, range: Range<u64>) -> SourceResult<Self> {
        let version = &body.version;
        let is_whole = range == (0..version.size);
        let reading = source.read(body.bucket.as_str(), version, range).await?;

        let proof = Proof::of(&version.etag, reading.headers(), 1);
        let is_short = version.size <= MAX_ENCRYPTED_BYTES;
        let has_digest = proof.is_binding() || is_short && proof != Proof::Nothing;
        let original = (is_whole && has_digest).then(|| Original {
            source,
            body: body.clone(),
            proof,
        });
        Ok(Self { reading, original })
    }
}

#[async_trait]
impl SourceBytes for Download {
    async fn next(&mut self) -> Result<Option<Bytes>, SourceError> {
        self.reading.next_frame().await
    }

    fn verifier(&self) -> Option<Box<dyn Verifier>> {
        let original = self.original.clone()?;
        let digester = original.proof.digester();
        Some(Box::new(Verification { original, digester }))
    }
}

#[async_trait]
impl Verifier for Verification {
    async fn add(&mut self, frame: &Bytes) {
        self.digester.add(frame).await;
    }

    async fn confirms(self: Box<Self>) -> bool {
        let Verification { original, digester } = *self;
        let Original {
            source,
            body,
            proof,
        } = original;
        let size = body.version.size;
        let first = digester.finish().await;
        if proof.confirms(&[(first.clone(), size)]) {
            return true;
        }

        let again = source.read(body.bucket.as_str(), &body.version, 0..size);
        let Ok(reading) = again.await else {
            return false;
        };
        let second = reading.digest(proof.digester()).await;
        second.is_ok_and(|second| second.agrees_with(&first))
    }
}
