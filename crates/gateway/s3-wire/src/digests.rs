//! Verifies a body against all digests that the client has sent.
//!
//! A client can send up to three digests: `Content-MD5`, the hash in its signature, and a checksum
//! in a header or behind the body. All are compared before the end of the body is reported, so a
//! damaged body is never committed. The MD5 is computed in any case, because it becomes the
//! ETag.

use api::headers::Named;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use domain::id::hex;
use http::HeaderMap;

use super::checksum::{Algorithm, Checksum, Hasher};
use super::error::{Code, Result, S3Error};
use crate::signature::sigv4::Payload;

const PREFIX: &str = "x-amz-checksum-";

/// The header that announces the names in the trailer.
const TRAILER: &str = "x-amz-trailer";

/// The digests that a request announces, or asks for.
pub struct Digests {
    md5: Option<[u8; 16]>,
    /// The hash that the signature promises.
    payload: Option<[u8; 32]>,
    checksum: Option<Expected>,
    /// An additional checksum that is computed for storing, because the client has named its
    /// algorithm but sent no value.
    computed: Option<Algorithm>,
}

/// The digests that the bytes of a body really have.
pub struct Computed {
    /// The MD5.
    pub md5: [u8; 16],
    /// The SHA-256, if [`Digests::needs_sha256`].
    pub sha256: Option<[u8; 32]>,
    /// The results of [`Digests::other_hashers`].
    pub others: Vec<Checksum>,
}

impl Computed {
    fn checksum(&self, algorithm: Algorithm) -> Checksum {
        let found = match algorithm {
            Algorithm::Md5 => Some(Checksum::of_hash(algorithm, &self.md5)),
            Algorithm::Sha256 => self.sha256.map(|hash| Checksum::of_hash(algorithm, &hash)),
            _ => (self.others.iter())
                .find(|other| other.algorithm() == algorithm)
                .cloned(),
        };
        found.expect("each digest that is needed was computed")
    }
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
    /// The SHA-256, if it was computed for the signature or the checksum.
    pub sha256: Option<[u8; 32]>,
    /// The checksum that the client has sent or asked for.
    pub checksum: Option<Checksum>,
}

impl Digests {
    /// Reads the expected digests from the headers and the signature.
    pub fn expect(headers: &HeaderMap, payload: Payload) -> Result<Self> {
        let payload = match payload {
            Payload::Digest(expected) => Some(expected),
            Payload::Unsigned | Payload::Chunked { .. } => None,
        };
        Ok(Self {
            md5: expected_md5(headers)?,
            payload,
            computed: None,
            checksum: expected_checksum(headers)?,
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
        let sent = self.checksum.as_ref().map(Expected::algorithm);
        self.computed = algorithm.filter(|_| algorithm != sent);
        self
    }

    fn algorithms(&self) -> impl Iterator<Item = Algorithm> {
        let sent = self.checksum.as_ref().map(Expected::algorithm);
        sent.into_iter().chain(self.computed)
    }

    /// Returns whether the signature or a checksum needs the SHA-256 of the body.
    pub fn needs_sha256(&self) -> bool {
        self.payload.is_some() || self.algorithms().any(|of| of == Algorithm::Sha256)
    }

    /// Returns hashers for the checksums that are neither the MD5 nor the SHA-256.
    pub fn other_hashers(&self) -> Vec<Hasher> {
        let is_other = |of: &Algorithm| !matches!(of, Algorithm::Md5 | Algorithm::Sha256);
        self.algorithms()
            .filter(is_other)
            .map(Hasher::new)
            .collect()
    }

    /// Compares all digests at the end of the body. `trailers` are the headers behind it.
    pub fn verify(self, found: &Computed, trailers: &[(String, String)]) -> Result<Digested> {
        self.refuse_unexpected(trailers)?;
        if let Some(expected) = self.md5.filter(|expected| *expected != found.md5) {
            // Like AWS, write the expected digest in hex, and the calculated one in base64.
            return Err(S3Error::from(Code::BadDigest)
                .detail("ExpectedDigest", hex(&expected))
                .detail("CalculatedDigest", STANDARD.encode(found.md5)));
        }
        if let Some(expected) = self.payload {
            let found = found.sha256.expect("a signed body has a SHA-256");
            if expected != found {
                return Err(S3Error::from(Code::XAmzContentSHA256Mismatch)
                    .detail("ClientComputedContentSHA256", hex(&expected))
                    .detail("S3ComputedContentSHA256", hex(&found)));
            }
        }

        let checksum = match self.checksum {
            None => None,
            Some(expected) => {
                let algorithm = expected.algorithm();
                let found = found.checksum(algorithm);
                if expected.value(trailers)? != found {
                    let message = format!("The body does not match {}.", algorithm.header());
                    return Err(S3Error::new(Code::BadDigest, message));
                }
                Some(found)
            }
        };
        let computed = self.computed.map(|algorithm| found.checksum(algorithm));
        Ok(Digested {
            md5: hex(&found.md5),
            sha256: found.sha256,
            checksum: computed.or(checksum),
        })
    }

    /// Fails if the trailer has a checksum that would not be verified. The algorithm must be known
    /// before the body, because the bytes are not kept.
    fn refuse_unexpected(&self, trailers: &[(String, String)]) -> Result<()> {
        let mut announced = match &self.checksum {
            Some(Expected::Trailer(algorithm)) => Some(algorithm.header()),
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
    use domain::sha256::Sha256;
    use futures_util::FutureExt;

    use super::*;
    use crate::hashing::Hashing;
    use crate::signature::sigv4::tests::headers;

    /// The headers of a request.
    type Headers<'a> = &'a [(&'static str, &'a str)];

    const BODY: &[u8] = b"123456789";
    const SHA256: &str = "FeKw08M4keuw8e9gnsQZQgwg4yDOlMZfvIwzEkSOsiU=";
    const MD5: &str = "25f9e794323b453885f5181f1b624d0b";

    fn check(
        pairs: &[(&'static str, &str)],
        payload: Payload,
        trailer: &str,
    ) -> std::result::Result<Digested, Code> {
        let digests = Digests::expect(&headers(pairs), payload).map_err(|error| error.code)?;
        let mut hashing = Hashing::new(digests);
        for part in BODY.chunks(4) {
            hashing.add(part.into()).now_or_never().unwrap();
        }
        let trailers: Vec<_> = trailer
            .split(' ')
            .filter_map(|line| line.split_once(':'))
            .map(|(name, value)| (name.into(), value.into()))
            .collect();
        let verified = hashing.verify(&trailers).now_or_never().unwrap();
        verified.map_err(|error| error.code)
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
            (&[("x-amz-checksum-md5", "JfnnlDI7RTiF9RgfG2JNCw==")], unsigned, "", Ok("JfnnlDI7RTiF9RgfG2JNCw==")),
            (&[("x-amz-checksum-md5", "AAAAAAAAAAAAAAAAAAAAAA==")], unsigned, "", Err(Code::BadDigest)),
            (&[("x-amz-checksum-sha256", SHA256)], unsigned, "", Ok(SHA256)),
            (&[("x-amz-checksum-sha256", SHA256)], wrong, "", Err(Code::XAmzContentSHA256Mismatch)),
            (&[("x-amz-checksum-sha256", "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=")], right, "", Err(Code::BadDigest)),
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
