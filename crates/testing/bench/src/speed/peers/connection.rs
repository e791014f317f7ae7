//! The client of the load generator: one connection, signed requests, and bodies that take little
//! processor time to generate.

use std::convert::Infallible;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

use anyhow::{Context, Result, ensure};
use bootstrap::SystemClock;
use bytes::Bytes;
use client::Connector;
use domain::id::hex;
use domain::sha256::Sha256;
use domain::sigv4::{AccessKey, hmac, signing_key};
use domain::timestamp::stamp;
use futures_util::stream;
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use platform::Clock;
use testkit::entropy::{random_bytes, split_mix};

/// Each block of this length in a body begins with a *mark*, a few unique bytes, so that no store
/// can deduplicate the blocks.
const PIECE: u64 = 64 << 10;

/// Length of a mark.
const MARK: usize = 32;

/// The headers that are signed.
const SIGNED: &str = "host;x-amz-content-sha256;x-amz-date";

/// Only this many bytes at the start of a response body are kept.
const KEPT: usize = 1024;

static CLOCK: LazyLock<SystemClock> = LazyLock::new(SystemClock::new);

/// The S3 ports of a store.
#[derive(Clone)]
pub struct Endpoint {
    pub addresses: Vec<String>,
    pub key: AccessKey,
    pub connector: Arc<dyn Connector>,
    /// Whether requests have the header `Cache-Control: no-cache`.
    pub bypasses_cache: bool,
}

/// The body of a request.
#[derive(Default)]
pub struct Payload {
    pieces: Vec<Bytes>,
    /// SHA-256 in hex, if the body is signed.
    hash: Option<String>,
}

/// A response with the status 2xx.
pub struct Response {
    pub headers: HeaderMap,
    pub length: u64,
    /// The first bytes of the body.
    pub start: Vec<u8>,
}

/// A connection to one port.
pub struct Connection {
    sender: SendRequest<BoxBody<Bytes, Infallible>>,
    address: String,
    key: AccessKey,
    bypasses_cache: bool,
    /// The last credential scope and its signing key. They are cached, because the load generator
    /// shares the processors with the store.
    day_key: (String, [u8; 32]),
}

/// Returns the mark of an object at `offset`.
pub fn mark(object: u64, offset: u64) -> Vec<u8> {
    random_bytes(&mut ((object << 16) + offset / PIECE), MARK)
}

/// Returns an object that begins with its mark, and whose other bytes are all unique too.
pub fn random_object(object: u64, length: usize) -> Vec<u8> {
    random_bytes(&mut (object << 16), length)
}

impl Payload {
    /// Returns a range of an object. The range must begin at a multiple of `PIECE`.
    pub fn of(object: u64, range: Range<u64>) -> Self {
        let (content, mut pieces) = (super::content::get(), Vec::new());
        for offset in range.clone().step_by(PIECE as usize) {
            let at = offset as usize % content.len();
            let length = PIECE.min(range.end - offset) as usize;
            pieces.extend([
                mark(object, offset).into(),
                content.slice(at + MARK..at + length),
            ]);
        }
        if range.end - range.start <= PIECE {
            pieces = vec![pieces.concat().into()];
        }
        Self { pieces, hash: None }
    }

    /// Returns an object in which each block of `block` bytes is unique, for a store with small
    /// chunks. The object must be shorter than the content.
    pub fn of_unique_blocks(object: u64, size: usize, block: usize) -> Self {
        let content = super::content::get();
        let mut state = split_mix(&mut { object });
        let start = state as usize % (content.len() - size);
        let mut bytes = content[start..start + size].to_vec();
        for block in bytes.chunks_exact_mut(block) {
            block[..8].copy_from_slice(&split_mix(&mut state).to_le_bytes());
        }
        bytes[..MARK].copy_from_slice(&mark(object, 0));
        let pieces = vec![bytes.into()];
        Self { pieces, hash: None }
    }

    /// Returns a signed document.
    pub fn document(bytes: impl Into<Bytes>) -> Self {
        let pieces = vec![bytes.into()];
        Self { pieces, hash: None }.signed()
    }

    /// Adds the hash of the body.
    pub fn signed(mut self) -> Self {
        let mut hasher = Sha256::new();
        self.pieces.iter().for_each(|piece| hasher.update(piece));
        self.hash = Some(hex(&hasher.finalize()));
        self
    }
}

impl Endpoint {
    /// Opens connection number `nth`. Connections are spread over the ports round-robin.
    pub async fn connect(&self, nth: usize) -> Result<Connection> {
        let address = self.addresses[nth % self.addresses.len()].clone();
        let stream = self.connector.connect(&address).await?;
        let (sender, connection) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(Connection {
            sender,
            address,
            key: self.key.clone(),
            bypasses_cache: self.bypasses_cache,
            day_key: Default::default(),
        })
    }
}

impl Connection {
    /// Sends a request, and reads the whole response. `query` contains URL-encoded `name=value`
    /// pairs, which must be sorted because they are signed as they are.
    pub async fn send(
        &mut self,
        method: Method,
        (path, query): (&str, &[String]),
        payload: Payload,
    ) -> Result<Response> {
        let request = self.signed(&method, (path, query), payload)?;
        self.sender.ready().await?;
        let (head, mut body) = self.sender.send_request(request).await?.into_parts();
        let (mut length, mut start) = (0, Vec::new());
        while let Some(frame) = body.frame().await {
            let bytes = frame?.into_data().unwrap_or_default();
            length += bytes.len() as u64;
            start.extend_from_slice(&bytes[..bytes.len().min(KEPT - start.len())]);
        }
        ensure!(
            head.status.is_success(),
            "{method} {path}: {}: {}",
            head.status,
            String::from_utf8_lossy(&start)
        );
        Ok(Response {
            headers: head.headers,
            length,
            start,
        })
    }

    /// Returns whether the object at `path` exists. Any status but 200 and 404 is an error.
    pub async fn exists(&mut self, path: &str) -> Result<bool> {
        let request = self.signed(&Method::HEAD, (path, &[]), Payload::default())?;
        self.sender.ready().await?;
        let status = self.sender.send_request(request).await?.status();
        let is_expected = matches!(status, StatusCode::OK | StatusCode::NOT_FOUND);
        ensure!(is_expected, "HEAD {path}: {status}");
        Ok(status == StatusCode::OK)
    }

    fn signed(
        &mut self,
        method: &Method,
        (path, query): (&str, &[String]),
        Payload { mut pieces, hash }: Payload,
    ) -> Result<Request<BoxBody<Bytes, Infallible>>> {
        let (date, declared) = (
            stamp(CLOCK.wall_ms()),
            hash.as_deref().unwrap_or("UNSIGNED-PAYLOAD"),
        );
        let scope = format!("{}/{}/s3/aws4_request", &date[..8], self.key.region);
        if self.day_key.0 != scope {
            self.day_key = (scope.clone(), signing_key(&self.key.secret, &scope));
        }
        let (host, query) = (&self.address, query.join("&"));
        let canonical = format!(
            "{method}\n{path}\n{query}\nhost:{host}\nx-amz-content-sha256:{declared}\n\
             x-amz-date:{date}\n\n{SIGNED}\n{declared}"
        );
        let hash = hex(&Sha256::digest(canonical));
        let text = format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{hash}");
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={SIGNED}, Signature={}",
            self.key.id,
            hex(&hmac(&self.day_key.1, text.as_bytes()))
        );
        let separator = if query.is_empty() { "" } else { "?" };
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{path}{separator}{query}"))
            .header("host", host)
            .header("authorization", authorization)
            .header("x-amz-content-sha256", declared)
            .header("x-amz-date", date);
        if self.bypasses_cache {
            request = request.header("cache-control", "no-cache");
        }
        if [Method::PUT, Method::POST].contains(method) {
            let length: usize = pieces.iter().map(Bytes::len).sum();
            request = request.header("content-length", length);
        }
        let body = if pieces.len() > 1 {
            let frames = pieces.into_iter().map(|piece| Ok(Frame::data(piece)));
            StreamBody::new(stream::iter(frames)).boxed()
        } else {
            Full::new(pieces.pop().unwrap_or_default()).boxed()
        };
        request.body(body).context("building a request")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_join_to_the_object_and_no_piece_repeats() {
        let bytes = |object, range| Payload::of(object, range).pieces.concat();
        let whole = bytes(7, 0..3 * PIECE + 100);
        assert_eq!(whole.len() as u64, 3 * PIECE + 100);
        assert_eq!(
            whole,
            [bytes(7, 0..PIECE), bytes(7, PIECE..3 * PIECE + 100)].concat()
        );
        assert!(whole.starts_with(&mark(7, 0)));
        assert_ne!(mark(7, 0), mark(8, 0));
        assert_ne!(mark(7, 0), mark(7, PIECE));
    }

    #[test]
    fn objects_of_the_scale_model_have_their_mark_and_share_no_block() {
        let mut blocks = std::collections::BTreeSet::new();
        for object in 0..20 {
            let long = Payload::of_unique_blocks(object, 8192, 2048)
                .pieces
                .concat();
            for (bytes, block) in [(long, 2048), (random_object(object, 256), 64)] {
                assert!(bytes.starts_with(&mark(object, 0)));
                blocks.extend(bytes.chunks(block).map(<[u8]>::to_vec));
            }
        }
        assert_eq!(blocks.len(), 20 * (4 + 4));
    }
}
