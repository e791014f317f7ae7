//! Request bodies that are verified against their checksums.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;

use api::headers::Named;
use axum::body::{Body, BodyDataStream, HttpBody};
use axum::http::HeaderMap;
use bootstrap::short_body::Blocks;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::try_unfold;
use platform::pace::TooSlow;
use platform::sync::Mutex;
use s3_wire::chunked::Decoder;
use s3_wire::digests::{Digested, Digests};
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::form::FormDecoder;
use s3_wire::hashing::Hashing;
use s3_wire::signature::form_policy::Lengths;
use s3_wire::signature::sigv4::{Payload, Seed};

use super::signer::Signer;
use crate::model::{Incoming, StoredChecksum, Summary};

/// A request body that is verified against the length and all digests that the client has sent.
pub(super) struct CheckedBody {
    frames: BodyDataStream,
    framing: Framing,
    /// Bytes that were received and not returned yet.
    rest: Bytes,
    /// The trailer of HTTP's own chunked encoding, which is not that of `aws-chunked`.
    http_trailers: Vec<(String, String)>,
    digests: Option<Hashing>,
    hash: Option<objects::BodyHash>,
    /// The length without the `aws-chunked` framing, if the client has announced it.
    length: Option<u64>,
    received: u64,
    /// The lengths that the body may have. Only the policy of a POST form limits them.
    allowed: Lengths,
    signer: Option<Signer>,
}

/// The framing of a body.
enum Framing {
    /// No framing.
    Plain,
    /// The frames of `aws-chunked`.
    Chunked(Box<Decoder>),
    /// A multipart form, in which other fields surround the file.
    Form(FormDecoder),
}

/// The digests of a body, or the error for which it was refused. It is filled when the body ends.
#[derive(Clone, Default)]
pub(super) struct Outcome(Arc<Mutex<Option<Result<Digested>>>>);

impl Outcome {
    /// Returns why the body was refused, if it was.
    pub fn failure(&self) -> Option<S3Error> {
        self.0.lock().as_ref()?.as_ref().err().cloned()
    }
}

impl CheckedBody {
    pub fn new(
        body: Body,
        headers: &HeaderMap,
        digests: Digests,
        payload: Payload,
        seed: Option<Seed>,
        signer: Option<Signer>,
    ) -> Result<Self> {
        let number = |name: &str| {
            let value = headers.named(name)?.to_str().ok()?;
            value.parse::<u64>().ok()
        };
        let (framing, length) = match payload {
            Payload::Chunked { signed, trailer } => {
                let length =
                    number("x-amz-decoded-content-length").ok_or(Code::MissingContentLength)?;
                let seed = seed.filter(|_| signed);
                (
                    Framing::Chunked(Box::new(Decoder::new(seed, trailer, length))),
                    Some(length),
                )
            }
            Payload::Unsigned | Payload::Digest(_) => (Framing::Plain, number("content-length")),
        };
        Ok(Self {
            frames: body.into_data_stream(),
            framing,
            rest: Bytes::new(),
            http_trailers: Vec::new(),
            hash: digests.needs_sha256().then(Arc::default),
            digests: Some(Hashing::new(digests)),
            length,
            received: 0,
            allowed: 0..=u64::MAX,
            signer,
        })
    }

    /// Creates the body of a file in a form, whose fields were read.
    pub fn in_form(
        frames: BodyDataStream,
        decoder: FormDecoder,
        digests: Digests,
        allowed: Lengths,
        signer: Option<Signer>,
    ) -> Self {
        Self {
            frames,
            framing: Framing::Form(decoder),
            rest: Bytes::new(),
            http_trailers: Vec::new(),
            hash: digests.needs_sha256().then(Arc::default),
            digests: Some(Hashing::new(digests)),
            length: None,
            received: 0,
            allowed,
            signer,
        }
    }

    /// Converts the body for the store. If the stream fails, the returned outcome has the cause.
    pub fn into_incoming(self) -> (Incoming, Outcome) {
        let outcome = Outcome::default();
        let (length, ended) = (self.length, outcome.clone());
        let hash = self.hash.clone();
        let bytes = try_unfold(Box::new(self), move |mut body| {
            let ended = ended.clone();
            async move {
                match body.next(&ended).await {
                    Ok(frame) => Ok(frame.map(|frame| (frame, body))),
                    Err(error) => {
                        let message = error.to_string();
                        *ended.0.lock() = Some(Err(error));
                        Err(message)
                    }
                }
            }
        });
        let result = outcome.clone();
        let incoming = Incoming {
            length,
            hash,
            bytes: bytes.boxed(),
            summary: Box::new(move || match &*result.0.lock() {
                Some(Ok(digested)) => summary(digested),
                _ => Summary::default(),
            }),
        };
        (incoming, outcome)
    }

    /// Returns the announced length of the body, or else `max`. Fails if the length exceeds `max`.
    pub fn length_within(&self, max: usize) -> Result<usize> {
        match self.length {
            Some(length) if length > max as u64 => Err(too_long(max)),
            length => Ok(length.map_or(max, |length| length as usize)),
        }
    }

    /// Reads the whole body, which has at most `max` bytes.
    pub async fn read(mut self, max: usize) -> Result<Vec<u8>> {
        let outcome = Outcome::default();
        let mut all = Blocks::default();
        while let Some(frame) = self.next(&outcome).await? {
            all.push(&frame, max).ok_or_else(|| too_long(max))?;
        }
        Ok(all.join())
    }

    /// Returns the next bytes, or `None` at the end, after all checks.
    async fn next(&mut self, outcome: &Outcome) -> Result<Option<Bytes>> {
        loop {
            let data = match &mut self.framing {
                Framing::Plain => Some(std::mem::take(&mut self.rest)),
                Framing::Chunked(decoder) => decoder.next(&mut self.rest)?,
                Framing::Form(decoder) => decoder.next_bytes(),
            };
            if let Some(data) = data.filter(|data| !data.is_empty()) {
                self.count(&data)?;
                if let Some(digests) = &mut self.digests {
                    digests.add(data.clone()).await;
                }
                return Ok(Some(data));
            }
            match poll_fn(|context| Pin::new(&mut self.frames).poll_frame(context)).await {
                Some(Ok(frame)) => match (frame.into_data(), &mut self.framing) {
                    (Ok(data), Framing::Form(decoder)) => decoder.push(&data),
                    (Ok(data), Framing::Plain | Framing::Chunked(_)) => self.rest = data,
                    (Err(other), _) => {
                        for (name, value) in other.trailers_ref().into_iter().flatten() {
                            let value = super::headers::text(value.as_bytes());
                            self.http_trailers.push((name.to_string(), value));
                        }
                    }
                },
                Some(Err(error)) => return Err(broken(&error)),
                None => {
                    self.finish(outcome).await?;
                    return Ok(None);
                }
            }
        }
    }

    fn count(&mut self, data: &Bytes) -> Result<()> {
        self.received += data.len() as u64;
        if self.received > *self.allowed.end() {
            return Err(S3Error::from(Code::EntityTooLarge)
                .detail("ProposedSize", self.received)
                .detail("MaxSizeAllowed", self.allowed.end()));
        }
        Ok(())
    }

    async fn finish(&mut self, outcome: &Outcome) -> Result<()> {
        if let Some(signer) = &self.signer {
            signer.check_still_valid()?;
        }
        let mut trailers = match std::mem::replace(&mut self.framing, Framing::Plain) {
            Framing::Plain => Vec::new(),
            Framing::Chunked(decoder) => decoder.finish()?,
            Framing::Form(decoder) => {
                decoder.finish()?;
                Vec::new()
            }
        };
        trailers.append(&mut self.http_trailers);
        if self.received < *self.allowed.start() {
            let message = "The file is shorter than the form allows.";
            return Err(S3Error::new(Code::EntityTooSmall, message)
                .detail("ProposedSize", self.received)
                .detail("MinSizeAllowed", self.allowed.start()));
        }
        if let Some(digests) = self.digests.take() {
            let digested = digests.verify(&trailers).await?;
            if let (Some(hash), Some(computed)) = (&self.hash, digested.sha256) {
                hash.get_or_init(|| computed);
            }
            *outcome.0.lock() = Some(Ok(digested));
        }
        Ok(())
    }
}

fn too_long(max: usize) -> S3Error {
    S3Error::from(Code::MaxMessageLengthExceeded).detail("MaxMessageLengthBytes", max)
}

fn summary(digested: &Digested) -> Summary {
    Summary {
        etag: digested.md5.clone(),
        checksum: digested.checksum.as_ref().map(StoredChecksum::from),
    }
}

/// Converts the error of a connection. Its cause tells whether the client was too slow.
fn broken(error: &axum::Error) -> S3Error {
    let mut cause: Option<&dyn std::error::Error> = Some(error);
    while let Some(at) = cause {
        if at.is::<TooSlow>() {
            return Code::RequestTimeout.into();
        }
        cause = at.source();
    }
    Code::IncompleteBody.into()
}
