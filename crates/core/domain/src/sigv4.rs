//! Signs URLs and requests for S3 (AWS Signature Version 4).
//!
//! The client and the server write the request in the same *canonical* form, and both compute its
//! HMAC. The key of the HMAC is derived from the secret, the day, the region and the service, so it
//! does not give away the secret.
//!
//! A presigned URL has everything in its query. It can be sent with any headers that were not
//! signed. The gateway has its own code to check signatures, which also accepts forms of signatures
//! that this module does not create.
//!
//! Source: "Authenticating Requests (AWS Signature Version 4)" in the reference of the S3 API.

use hmac::{Hmac, KeyInit, Mac};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use sha2::{Digest, Sha256};

use crate::id::hex;
use crate::timestamp::stamp;

/// The characters that signatures and URLs percent-encode: all but the unreserved characters of
/// RFC 3986, which are letters, digits and `-_.~`.
pub const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Like [`ENCODED`], but slashes are not encoded, because they separate the segments of a path.
pub const ENCODED_PATH: &AsciiSet = &ENCODED.remove(b'/');

/// An access key and the region that it signs for.
#[derive(Clone)]
pub struct AccessKey {
    /// The access key id.
    pub id: String,
    /// The secret access key.
    pub secret: Vec<u8>,
    /// The region.
    pub region: String,
}

/// A request to sign.
#[derive(Clone, Copy, Debug)]
pub struct Unsigned<'a> {
    /// The method, in upper case.
    pub method: &'a str,
    /// The value of the header `host`.
    pub host: &'a str,
    /// The path, percent-encoded.
    pub path: &'a str,
    /// Parameters as `name=value`, percent-encoded.
    pub query: &'a [String],
    /// The headers to sign, with names in lower case. S3 requires that all headers which start with
    /// `x-amz-` are signed.
    pub headers: &'a [(&'a str, String)],
    /// SHA-256 of the body in hex. `None` to leave the body unsigned.
    pub payload: Option<&'a str>,
}

impl AccessKey {
    /// Returns the query of a URL that allows the request for `valid_s` seconds.
    pub fn presign(&self, request: &Unsigned<'_>, now_ms: u64, valid_s: u32) -> String {
        let scope = self.scope(now_ms);
        let headers = request.headers.iter();
        let headers = headers.map(|(name, value)| (*name, value.as_bytes()));
        let mut headers: Vec<_> = headers.chain([("host", request.host.as_bytes())]).collect();
        let names = sorted_names(&mut headers);
        let credential = format!("{}/{scope}", self.id);
        let mut pairs = request.query.to_vec();
        pairs.extend([
            "X-Amz-Algorithm=AWS4-HMAC-SHA256".to_string(),
            format!("X-Amz-Credential={}", encode(&credential)),
            format!("X-Amz-Date={}", stamp(now_ms)),
            format!("X-Amz-Expires={valid_s}"),
            format!("X-Amz-SignedHeaders={}", encode(&names)),
        ]);
        let hash = request.payload;
        pairs.extend(hash.map(|hash| format!("X-Amz-Content-Sha256={hash}")));
        let query = sorted_query(&pairs);
        let signature = self.signature(request, &query, &headers, now_ms);
        format!("{query}&X-Amz-Signature={signature}")
    }

    /// Returns the header `Authorization` for a request. It signs `headers` instead of
    /// `request.headers`, so that values can be arbitrary bytes. `headers` must include
    /// `x-amz-date` with the time `now_ms`, and `x-amz-content-sha256`.
    pub fn authorize(
        &self,
        request: &Unsigned<'_>,
        headers: &[(&str, &[u8])],
        now_ms: u64,
    ) -> String {
        let mut headers = [headers, &[("host", request.host.as_bytes())]].concat();
        let names = sorted_names(&mut headers);
        let signature = self.signature(request, &sorted_query(request.query), &headers, now_ms);
        let credential = format!("{}/{}", self.id, self.scope(now_ms));
        format!(
            "AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, Signature={signature}"
        )
    }

    fn scope(&self, now_ms: u64) -> String {
        format!("{}/{}/s3/aws4_request", &stamp(now_ms)[..8], self.region)
    }

    /// Signs the canonical form. `headers` are in order.
    fn signature(
        &self,
        request: &Unsigned<'_>,
        query: &str,
        headers: &[(&str, &[u8])],
        now_ms: u64,
    ) -> String {
        let mut canonical = format!("{}\n{}\n{query}\n", request.method, request.path).into_bytes();
        let mut names = Vec::new();
        for same in headers.chunk_by(|one, next| one.0 == next.0) {
            let values: Vec<Vec<u8>> = same.iter().map(|header| single_spaces(header.1)).collect();
            canonical.extend([same[0].0.as_bytes(), b":", &values.join(&b','), b"\n"].concat());
            names.push(same[0].0);
        }
        let payload = request.payload.unwrap_or("UNSIGNED-PAYLOAD");
        canonical.extend(format!("\n{}\n{payload}", names.join(";")).bytes());

        let (scope, hash) = (self.scope(now_ms), hex(&Sha256::digest(canonical)));
        let text = format!("AWS4-HMAC-SHA256\n{}\n{scope}\n{hash}", stamp(now_ms));
        hex(&hmac(&signing_key(&self.secret, &scope), text.as_bytes()))
    }
}

/// Sorts headers by their names, and returns the distinct names, joined with `;`.
fn sorted_names(headers: &mut [(&str, &[u8])]) -> String {
    headers.sort_by_key(|(name, _)| *name);
    let mut names: Vec<&str> = headers.iter().map(|(name, _)| *name).collect();
    names.dedup();
    names.join(";")
}

fn sorted_query(pairs: &[String]) -> String {
    let mut pairs: Vec<&str> = pairs.iter().map(String::as_str).collect();
    pairs.sort_by_key(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.join("&")
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

fn single_spaces(value: &[u8]) -> Vec<u8> {
    let words = value.split(|byte| *byte == b' ');
    words
        .filter(|word| !word.is_empty())
        .collect::<Vec<_>>()
        .join(&b' ')
}

/// Derives the key that signs requests of one day. `scope` is `day/region/service/aws4_request`.
pub fn signing_key(secret: &[u8], scope: &str) -> [u8; 32] {
    let mut parts = scope.split('/').map(str::as_bytes);
    let first = [b"AWS4", secret].concat();
    let day = hmac(&first, parts.next().unwrap_or_default());
    parts.fold(day, |key, part| hmac(&key, part))
}

/// Returns the HMAC-SHA256 of a message.
pub fn hmac(key: &[u8], message: &[u8]) -> [u8; 32] {
    let mut mac = Hmac::<Sha256>::new_from_slice(key)
        .unwrap_or_else(|_| unreachable!("HMAC takes any key length"));
    mac.update(message);
    mac.finalize().into_bytes().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of a presigned URL in the reference of S3.
    #[test]
    fn presigned_urls() {
        let key = AccessKey {
            id: "AKIAIOSFODNN7EXAMPLE".into(),
            secret: b"wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".to_vec(),
            region: "us-east-1".into(),
        };
        let request = Unsigned {
            method: "GET",
            host: "examplebucket.s3.amazonaws.com",
            path: "/test.txt",
            query: &[],
            headers: &[],
            payload: None,
        };
        let query = key.presign(&request, 1_369_353_600_000, 86_400);
        assert!(query.ends_with(
            "&X-Amz-Signature=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404"
        ));
    }
}
