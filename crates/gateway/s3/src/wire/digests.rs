//! Verifies a body against all digests that the client has sent.
//!
//! A client can send up to three digests: `Content-MD5`, the hash in its signature, and a checksum
//! in a header or behind the body. All are compared before the end of the body is reported, so a
//! damaged body is never committed. The MD5 is computed in any case, because it becomes the
//! ETag.

use api::headers::Named;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use datapath::compute;
use domain::id::hex;
use domain::sha256::Sha256;
use http::HeaderMap;
use lanes::Md5;

use super::checksum::{Algorithm, Checksum, Hasher};
use super::error::{Code, Result, S3Error};
use super::sigv4::Payload;

const PREFIX: &str = "x-amz-checksum-";

/// The header that announces the names in the trailer.
const TRAILER: &str = "x-amz-trailer";

/// The digests of a body, while it arrives.
pub struct Digests {
    md5: Md5,
    expected_md5: Option<[u8; 16]>,
    /// The hash that the signature promises, and the running hash of the body.
    payload: Option<([u8; 32], Sha256)>,
    checksum: Option<(Expected, Hasher)>,
    /// An additional checksum that is computed for storing, because the client has named its
    /// algorithm but sent no value.
    computed: Option<(Algorithm, Hasher)>,
}

/// The checksum that the client has sent in a header, or has announced for the trailer after the
/// body.
enum Expected {
    Header(Checksum),
    Trailer(Algorithm),
}

/// The digests of a complete body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Digested {
    /// The ETag, without quotes.
    pub md5: String,
    /// The hash that was computed for the signature.
    pub sha256: Option<[u8; 32]>,
    /// The checksum that the client has sent or asked for.
    pub checksum: Option<Checksum>,
}

impl Digests {
    /// Reads the expected digests from the headers and the signature.
    pub fn expect(headers: &HeaderMap, payload: Payload) -> Result<Self> {
        let payload = match payload {
            Payload::Digest(expected) => Some((expected, Sha256::new())),
            Payload::Unsigned | Payload::Chunked { .. } => None,
        };
        Ok(Self {
            md5: Md5::default(),
            expected_md5: expected_md5(headers)?,
            payload,
            computed: None,
            checksum: expected_checksum(headers)?.map(|expected| {
                let hasher = Hasher::new(expected.algorithm());
                (expected, hasher)
            }),
        })
    }

    /// Like [`Self::expect`], but ignores the checksum headers. In some requests, these describe
    /// the object, while the body is an XML document. A trailer always describes the body.
    pub fn of_document(headers: &HeaderMap, payload: Payload) -> Result<Self> {
        let of_body = headers
            .iter()
            .filter(|(name, _)| ["content-md5", TRAILER].contains(&name.as_str()))
            .map(|(name, value)| (name.clone(), value.clone()));
        Self::expect(&of_body.collect(), payload)
    }

    /// Makes the result contain a checksum of this algorithm, if one is given.
    pub fn with(mut self, algorithm: Option<Algorithm>) -> Self {
        let sent = self.checksum.as_ref().map(|(sent, _)| sent.algorithm());
        self.computed = algorithm
            .filter(|_| algorithm != sent)
            .map(|algorithm| (algorithm, Hasher::new(algorithm)));
        self
    }

    /// Returns whether the result will have a SHA-256.
    pub fn has_sha256(&self) -> bool {
        self.payload.is_some()
    }

    /// Adds bytes of the body.
    pub fn update(&mut self, bytes: &[u8]) {
        self.md5.update(bytes);
        self.update_others(bytes);
    }

    /// Does the same as [`Self::update`]. For many bytes, it uses other threads: one for the MD5,
    /// and one for the rest.
    pub async fn with_frames(mut self, frames: Vec<Bytes>) -> Self {
        let bytes = frames.iter().map(Bytes::len).sum();
        if compute::is_inline(bytes) {
            frames.iter().for_each(|frame| self.update(frame));
            return self;
        }
        let md5 = compute::md5(std::mem::take(&mut self.md5), frames.clone());
        let has_others =
            self.payload.is_some() || self.checksum.is_some() || self.computed.is_some();
        let others = compute::run(if has_others { bytes } else { 0 }, move || {
            frames.iter().for_each(|frame| self.update_others(frame));
            self
        });
        let (md5, others) = tokio::join!(md5, others);
        Self { md5, ..others }
    }

    fn update_others(&mut self, bytes: &[u8]) {
        if let Some((_, hash)) = &mut self.payload {
            hash.update(bytes);
        }
        if let Some((_, hasher)) = &mut self.checksum {
            hasher.update(bytes);
        }
        if let Some((_, hasher)) = &mut self.computed {
            hasher.update(bytes);
        }
    }

    /// Compares all digests at the end of the body. `trailers` are the headers behind it.
    pub fn finish(self, trailers: &[(String, String)]) -> Result<Digested> {
        self.refuse_unexpected(trailers)?;
        let md5 = self.md5.finish();
        if let Some(expected) = self.expected_md5.filter(|expected| *expected != md5) {
            // Like AWS, write the expected digest in hex, and the calculated one in base64.
            return Err(S3Error::from(Code::BadDigest)
                .detail("ExpectedDigest", hex(&expected))
                .detail("CalculatedDigest", STANDARD.encode(md5)));
        }
        let payload = self
            .payload
            .map(|(expected, hash)| (expected, hash.finalize()));
        if let Some((expected, found)) = payload
            && expected != found
        {
            return Err(S3Error::from(Code::XAmzContentSHA256Mismatch)
                .detail("ClientComputedContentSHA256", hex(&expected))
                .detail("S3ComputedContentSHA256", hex(&found)));
        }

        let checksum = match self.checksum {
            None => None,
            Some((expected, hasher)) => {
                let algorithm = expected.algorithm();
                let found = hasher.finish();
                if expected.value(trailers)? != found {
                    let message = format!("The body does not match {}.", algorithm.header());
                    return Err(S3Error::new(Code::BadDigest, message));
                }
                Some(found)
            }
        };
        Ok(Digested {
            md5: hex(&md5),
            sha256: payload.map(|(_, found)| found),
            checksum: self
                .computed
                .map(|(_, hasher)| hasher.finish())
                .or(checksum),
        })
    }

    /// Fails if the trailer has a checksum that would not be verified. The algorithm must be known
    /// before the body, because the bytes are not kept.
    fn refuse_unexpected(&self, trailers: &[(String, String)]) -> Result<()> {
        let mut announced = match &self.checksum {
            Some((Expected::Trailer(algorithm), _)) => Some(algorithm.header()),
            _ => None,
        };
        for (name, _) in trailers {
            let is_checksum = has_checksum(name) || name == "content-md5";
            if is_checksum && announced.take() != Some(name.as_str()) {
                let message = format!(
                    "The trailer has {name}, which cannot be verified. It may have only one \
                     {PREFIX}… value, whose name the header {TRAILER} must announce."
                );
                return Err(S3Error::new(Code::MalformedTrailerError, message));
            }
        }
        Ok(())
    }
}

impl Expected {
    fn algorithm(&self) -> Algorithm {
        match self {
            Self::Header(checksum) => checksum.algorithm(),
            Self::Trailer(algorithm) => *algorithm,
        }
    }

    fn value(self, trailers: &[(String, String)]) -> Result<Checksum> {
        let algorithm = match self {
            Self::Header(checksum) => return Ok(checksum),
            Self::Trailer(algorithm) => algorithm,
        };
        let mut trailers = trailers.iter();
        match trailers.find(|(name, _)| name == algorithm.header()) {
            Some((_, value)) => parse(algorithm, value),
            None => Err(Code::MalformedTrailerError.into()),
        }
    }
}

fn expected_md5(headers: &HeaderMap) -> Result<Option<[u8; 16]>> {
    let Some(value) = headers.named("content-md5") else {
        return Ok(None);
    };
    let bytes = STANDARD.decode(value.as_bytes()).ok();
    let digest = bytes.and_then(|bytes| bytes.try_into().ok());
    digest.map(Some).ok_or_else(|| Code::InvalidDigest.into())
}

fn expected_checksum(headers: &HeaderMap) -> Result<Option<Expected>> {
    let invalid = |message: String| Err(S3Error::new(Code::InvalidRequest, message));
    let text = |name: &str| {
        headers
            .named(name)
            .map(|value| String::from_utf8_lossy(value.as_bytes()))
    };
    let mut found = Vec::new();
    for (name, value) in headers {
        let name = name.as_str();
        if has_checksum(name) {
            let value = String::from_utf8_lossy(value.as_bytes());
            found.push(Expected::Header(parse(known(name)?, &value)?));
        }
    }
    for name in text(TRAILER).unwrap_or_default().split(',') {
        let name = name.trim().to_ascii_lowercase();
        if name.starts_with(PREFIX) {
            found.push(Expected::Trailer(known(&name)?));
        }
    }

    let named = text("x-amz-sdk-checksum-algorithm").filter(|name| !name.is_empty());
    match (found.pop(), found.is_empty()) {
        (_, false) => invalid("The request has more than one checksum.".to_string()),
        (None, true) => match named {
            // The request names an algorithm, but has no checksum. SDKs also do that in requests
            // without a body, so an unknown algorithm is an error only if there is a
            // `Content-Length`.
            Some(name)
                if headers.contains_key("content-length")
                    && Algorithm::by_name(&name).is_none() =>
            {
                invalid(format!("The checksum algorithm {name} is not supported."))
            }
            _ => Ok(None),
        },
        (Some(expected), true) => match named {
            Some(name) if Algorithm::by_name(&name) != Some(expected.algorithm()) => {
                let header = expected.algorithm().header();
                invalid(format!(
                    "The request names the algorithm {name}, and contains {header}."
                ))
            }
            _ => Ok(Some(expected)),
        },
    }
}

/// Returns whether a header with this name holds the value of a checksum, even of an unknown one.
pub fn has_checksum(header: &str) -> bool {
    let rest = header.strip_prefix(PREFIX);
    rest.is_some_and(|rest| !["algorithm", "mode", "type"].contains(&rest))
}

fn known(header: &str) -> Result<Algorithm> {
    Algorithm::by_header(header).ok_or_else(|| {
        let names = Algorithm::ALL.map(Algorithm::name).join(", ");
        let message = format!("The checksum {header} is not supported; expected one of {names}.");
        S3Error::new(Code::InvalidRequest, message)
    })
}

fn parse(algorithm: Algorithm, value: &str) -> Result<Checksum> {
    Checksum::parse(algorithm, value).ok_or_else(|| {
        let message = format!("The value of {} is invalid.", algorithm.header());
        S3Error::new(Code::BadDigest, message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::sigv4::tests::headers;

    /// The headers of a request.
    type Headers<'a> = &'a [(&'static str, &'a str)];

    const BODY: &[u8] = b"123456789";
    const MD5: &str = "25f9e794323b453885f5181f1b624d0b";

    fn check(
        pairs: &[(&'static str, &str)],
        payload: Payload,
        trailer: &str,
    ) -> std::result::Result<Digested, Code> {
        let mut digests = Digests::expect(&headers(pairs), payload).map_err(|error| error.code)?;
        BODY.chunks(4).for_each(|part| digests.update(part));
        let trailers: Vec<_> = trailer
            .split(' ')
            .filter_map(|line| line.split_once(':'))
            .map(|(name, value)| (name.into(), value.into()))
            .collect();
        digests.finish(&trailers).map_err(|error| error.code)
    }

    #[test]
    fn digests_are_compared() {
        let right = Payload::Digest(Sha256::digest(BODY));
        let wrong = Payload::Digest([0; 32]);
        let unsigned = Payload::Unsigned;
        #[rustfmt::skip]
        let table = [
            // headers, hash in the signature, trailer, expected
            (&[] as Headers<'_>, unsigned, "", Ok("")),
            (&[], right, "", Ok("")),
            (&[], wrong, "", Err(Code::XAmzContentSHA256Mismatch)),
            (&[("content-md5", "JfnnlDI7RTiF9RgfG2JNCw==")], unsigned, "", Ok("")),
            (&[("content-md5", "AAAAAAAAAAAAAAAAAAAAAA==")], unsigned, "", Err(Code::BadDigest)),
            (&[("content-md5", "YWJyYWNhZGFicmE=")], unsigned, "", Err(Code::InvalidDigest)),
            (&[("content-md5", "")], unsigned, "", Err(Code::InvalidDigest)),
            (&[("x-amz-checksum-crc32", "y/Q5Jg==")], unsigned, "", Ok("y/Q5Jg==")),
            (&[("x-amz-checksum-crc32", "AAAAAA==")], unsigned, "", Err(Code::BadDigest)),
            (&[("x-amz-checksum-crc32", "AAAA")], unsigned, "", Err(Code::BadDigest)),
            (&[("x-amz-checksum-md4", "AAAA")], unsigned, "", Err(Code::InvalidRequest)),
            (&[("x-amz-checksum-crc32", "y/Q5Jg=="), ("x-amz-checksum-crc32c", "4waSgw==")], unsigned, "", Err(Code::InvalidRequest)),
            (&[("x-amz-checksum-crc32", "y/Q5Jg=="), ("x-amz-sdk-checksum-algorithm", "SHA1")], unsigned, "", Err(Code::InvalidRequest)),
            (&[("x-amz-sdk-checksum-algorithm", "MD4"), ("content-length", "9")], unsigned, "", Err(Code::InvalidRequest)),
            (&[("x-amz-trailer", "x-amz-checksum-crc32c")], unsigned, "x-amz-checksum-crc32c:4waSgw==", Ok("4waSgw==")),
            (&[("x-amz-trailer", "x-amz-checksum-crc32c")], unsigned, "x-amz-checksum-crc32c:AAAAAA==", Err(Code::BadDigest)),
            (&[("x-amz-trailer", "x-amz-checksum-crc32c")], unsigned, "", Err(Code::MalformedTrailerError)),
            (&[], unsigned, "x-amz-checksum-crc32:AAAAAA==", Err(Code::MalformedTrailerError)),
            (&[], unsigned, "content-md5:AAAAAAAAAAAAAAAAAAAAAA==", Err(Code::MalformedTrailerError)),
            (&[], unsigned, "x-note:hello", Ok("")),
            (&[("x-amz-checksum-crc32", "y/Q5Jg==")], unsigned, "x-amz-checksum-crc32:AAAAAA==", Err(Code::MalformedTrailerError)),
            (&[("x-amz-trailer", "x-amz-checksum-crc32c")], unsigned, "x-amz-checksum-crc32c:4waSgw== x-amz-checksum-crc32:AAAAAA==", Err(Code::MalformedTrailerError)),
            (&[("x-amz-trailer", "x-amz-checksum-crc32c")], unsigned, "x-amz-checksum-crc32c:4waSgw== x-amz-checksum-crc32c:AAAAAA==", Err(Code::MalformedTrailerError)),
            (&[("x-amz-checksum-type", "FULL_OBJECT"), ("x-amz-checksum-algorithm", "CRC32")], unsigned, "", Ok("")),
        ];
        for (pairs, payload, trailer, expected) in table {
            let found = check(pairs, payload, trailer).map(|digested| {
                assert_eq!(digested.md5, MD5);
                digested
                    .checksum
                    .map(|checksum| checksum.to_string())
                    .unwrap_or_default()
            });
            assert_eq!(
                found,
                expected.map(str::to_string),
                "{pairs:?} {payload:?} {trailer}"
            );
        }
    }
}
