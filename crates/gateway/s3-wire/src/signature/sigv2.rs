//! Signature Version 2, in a URL or in the header `Authorization`.
//!
//! `boto3` and `s3cmd` still make such URLs unless their users configure something else, and older
//! programs sign all requests so. It is an HMAC-SHA-1 over the method, the time, the bucket and the
//! key, the parameters that select an operation, and the headers that begin with `x-amz-`. Other
//! parameters, such as the prefix of a list, are not signed.
//!
//! Source: "Signing and authenticating REST requests" in the reference of the S3 API.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use domain::timestamp::parse_http_date;
use hmac::{Hmac, KeyInit, Mac};
use sha1::Sha1;
use subtle::ConstantTimeEq;

use super::signed_method::blame_method;
use super::sigv4::{self, MAX_EXPIRES, MAX_SKEW, Request, Spelling, canonical_path, text};
use crate::error::{Code, Result, S3Error};
use crate::{operation, query};

/// A signature that was not checked yet.
pub struct SigV2 {
    access_key: String,
    /// The expiry of a presigned URL, in Unix seconds. `None` for a signature in the header.
    expires: Option<i64>,
    signature: String,
}

impl SigV2 {
    /// Finds the signature of a request. Returns `None` if it has none of this version.
    pub fn find(request: &Request<'_>) -> Result<Option<Self>> {
        if let Some(header) = request.headers.get(http::header::AUTHORIZATION) {
            // Nearly all requests have the long header of version 4, which needs no check here.
            if !header.as_bytes().starts_with(b"AWS ") {
                return Ok(None);
            }
            let Ok(header) = header.to_str() else {
                return Ok(None);
            };
            let credentials = &header["AWS ".len()..];
            let (access_key, signature) = credentials.rsplit_once(':').ok_or_else(|| {
                let message = "The authorization header must have the form AWS KEY:SIGNATURE.";
                S3Error::new(Code::InvalidArgument, message)
            })?;
            return Ok(Some(Self {
                access_key: access_key.trim().into(),
                expires: None,
                signature: signature.into(),
            }));
        }

        let parameter = |name: &str| {
            let (_, value) = query::raw_pairs(request.query).find(|(found, _)| *found == name)?;
            Some(String::from_utf8_lossy(&query::decode(value)).into_owned())
        };
        let (Some(access_key), None) = (parameter("AWSAccessKeyId"), parameter("X-Amz-Signature"))
        else {
            return Ok(None);
        };
        let expires = parameter("Expires").and_then(|text| text.parse().ok());
        let signature =
            parameter("Signature").ok_or_else(|| denied("The URL has no Signature."))?;
        Ok(Some(Self {
            access_key,
            expires: Some(expires.ok_or_else(|| denied("The URL has no valid Expires."))?),
            // Some clients do not encode the plus signs of base64.
            signature: signature.replace(' ', "+"),
        }))
    }

    /// Returns the id of the access key.
    pub fn access_key(&self) -> &str {
        &self.access_key
    }

    /// Returns whether the signature is part of the URL.
    pub fn is_presigned(&self) -> bool {
        self.expires.is_some()
    }

    /// Checks the signature with the secret of its access key. `host_bucket` is the bucket that the
    /// host names, and `now` is in Unix seconds.
    pub fn verify(
        &self,
        request: &Request<'_>,
        host_bucket: Option<&str>,
        secret: &[u8],
        now: i64,
    ) -> Result<()> {
        check_separators(request.query)?;
        let time_line = self.time_line(request, now)?;
        let tail = subresources(request.query);
        let bucket = host_bucket.map_or(String::new(), |bucket| format!("/{bucket}"));
        let sent = format!("{bucket}{}", request.path);
        let uniform = canonical_path(&sent, Spelling::Uniform).into_owned();
        // Clients sign a bucket's path with or without a trailing slash, regardless of the path
        // that they send. So try both.
        let other = match uniform.get(1..).unwrap_or_default().split_once('/') {
            None => format!("{uniform}/"),
            Some((bucket, "")) => format!("/{bucket}"),
            Some(_) => uniform.clone(),
        };

        let signed = |method: &str, path: &str| {
            let head = self.head(&Request { method, ..*request }, &time_line);
            [&head, path.as_bytes(), &tail].concat()
        };
        let fits = |method: &str| {
            [&sent, &uniform, &other].into_iter().any(|path| {
                let expected = sign(secret, &signed(method, path));
                bool::from(expected.as_bytes().ct_eq(self.signature.as_bytes()))
            })
        };
        if fits(request.method) {
            return Ok(());
        }
        let shown = String::from_utf8_lossy(&signed(request.method, &sent)).into_owned();
        let lines = shown.split('\n').filter(|line| !line.contains("-key:"));
        let mut error = sigv4::mismatch(request, lines.collect::<Vec<_>>().join("\n"));
        if !tail.is_empty() {
            let hint =
                "Some clients leave newer parameters out of Signature Version 2: use Version 4.";
            error.message = format!("{} {hint}", error.message).into();
        }
        Err(blame_method(request.method, error, fits))
    }

    /// Checks the request's time, and returns the line with the date or the expiry for the string
    /// to sign.
    fn time_line(&self, request: &Request<'_>, now: i64) -> Result<String> {
        if let Some(expires) = self.expires {
            if now > expires {
                return Err(sigv4::expired_url(expires, now));
            }
            if expires - now > MAX_EXPIRES {
                let message = format!("A URL can be valid for at most {MAX_EXPIRES} seconds.");
                return Err(S3Error::new(Code::AccessDenied, message));
            }
            return Ok(expires.to_string());
        }

        let own = text(request.headers, "x-amz-date");
        let date = own.or(text(request.headers, "date")).unwrap_or_default();
        let time = parse_http_date(date).filter(|time| *time >= 0);
        let time =
            time.ok_or_else(|| denied("The request needs a valid header x-amz-date or date."))?;
        if (now - time).abs() > MAX_SKEW {
            return Err(sigv4::skewed_clock(time, now));
        }
        // If the request has `x-amz-date`, the date line stays empty, because that header is signed
        // with the other `x-amz-` headers.
        Ok(if own.is_some() { "" } else { date }.to_string())
    }

    /// Returns the lines of the string to sign that come before the path. Query parameters can
    /// stand for headers.
    fn head(&self, request: &Request<'_>, time: &str) -> Vec<u8> {
        let mut values: BTreeMap<Vec<u8>, Vec<u8>> = query::pairs(request.query)
            .map(|(name, value)| (name.to_ascii_lowercase(), value))
            .collect();
        for name in request.headers.keys() {
            let all = request.headers.get_all(name).iter();
            let all: Vec<&[u8]> = all.map(|value| value.as_bytes()).collect();
            values.insert(name.as_str().into(), all.join(&b','));
        }

        let value = |name: &str| values.get(name.as_bytes()).cloned().unwrap_or_default();
        let mut lines = vec![
            request.method.into(),
            value("content-md5"),
            value("content-type"),
            time.into(),
        ];
        let own = values
            .iter()
            .filter(|header| header.0.starts_with(b"x-amz-"));
        lines.extend(own.map(|(name, value)| [name, &b":"[..], value.trim_ascii()].concat()));
        lines.push(Vec::new());
        lines.join(&b'\n')
    }
}

fn is_signed(name: &str) -> bool {
    operation::is_subresource(name) && name != "list-type" || name.starts_with("response-")
}

/// Refuses a parameter whose value contains separators. The string to sign contains decoded values,
/// so the holder of a URL could otherwise hide one signed parameter in another.
fn check_separators(query: &str) -> Result<()> {
    for (name, value) in query::pairs(query) {
        let (name, value) = (
            String::from_utf8_lossy(&name),
            String::from_utf8_lossy(&value),
        );
        let mut later = value.split('&').skip(1);
        let hides_subresource = is_signed(&name)
            && (name.contains(['&', '='])
                || later.any(|part| is_signed(part.split('=').next().unwrap_or(part))));
        let hides_header = operation::is_header(&name) && value.contains('\n');
        if hides_subresource || hides_header {
            return Err(denied(
                "A parameter contains another one, which Signature Version 2 cannot tell apart.",
            ));
        }
    }
    Ok(())
}

/// Returns the signed parameters in order, decoded, with the question mark in front of them.
fn subresources(query: &str) -> Vec<u8> {
    let pairs = query::pairs(query).filter(|pair| is_signed(&String::from_utf8_lossy(&pair.0)));
    let mut pairs: Vec<_> = pairs.collect();
    // Use a stable sort. If a parameter is repeated, the server uses its first value, so swapping
    // the values must invalidate the signature.
    pairs.sort_by(|one, other| one.0.cmp(&other.0));
    let mut out = Vec::new();
    for (name, value) in pairs {
        out.push(if out.is_empty() { b'?' } else { b'&' });
        out.extend(name);
        if !value.is_empty() {
            out.push(b'=');
            out.extend(value);
        }
    }
    out
}

/// Returns the HMAC-SHA-1 of a message, in base64.
pub(crate) fn sign(secret: &[u8], message: &[u8]) -> String {
    let mut mac = Hmac::<Sha1>::new_from_slice(secret)
        .unwrap_or_else(|_| unreachable!("HMAC takes any key length"));
    mac.update(message);
    STANDARD.encode(mac.finalize().into_bytes())
}

fn denied(message: &'static str) -> S3Error {
    S3Error::new(Code::AccessDenied, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::signature::sigv4::tests::{SECRET, headers};

    /// `target` is on the host of the bucket in the examples of the reference.
    fn check(line: &str, pairs: &[(&'static str, &str)], now: i64) -> Option<Code> {
        let (method, target) = line.split_once(' ').unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let request = Request {
            method,
            path,
            query,
            headers: &headers(pairs),
        };
        let found = SigV2::find(&request).unwrap().unwrap();
        let verified = found.verify(&request, Some("johnsmith"), SECRET, now);
        verified.err().map(|error| error.code)
    }

    #[test]
    fn urls_are_valid_for_what_was_signed() {
        let query = "AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE&Expires=1175139620\
            &Signature=NpgCjnDzrM%2BWFzoENXmpNDUsSn8%3D";
        let url = format!("GET /photos/puppy.jpg?{query}");
        assert_eq!(check(&url, &[], 1_175_139_000), None);
        assert_eq!(check(&format!("{url}&v=3"), &[], 1_175_139_000), None);
        assert_eq!(check(&url, &[], 1_175_139_621), Some(Code::AccessDenied));
        assert_eq!(check(&url, &[], 0), Some(Code::AccessDenied));
        for changed in [
            url.replace("GET", "PUT"),
            url.replace("puppy", "kitten"),
            format!("{url}&x-amz-acl=public-read"),
            format!("{url}&%61cl"),
            format!("{url}&retention"),
            format!("{url}&versionId=1"),
            format!("{url}&response-content-type=text/html"),
        ] {
            let refused = check(&changed, &[], 1_175_139_000);
            assert_eq!(refused, Some(Code::SignatureDoesNotMatch), "{changed}");
        }
    }

    #[test]
    fn parameters_cannot_hide_in_others() {
        for (signed, honest, folded) in [
            (
                "/johnsmith/k?response-expires=0&versionId=1",
                "versionId=1&response-expires=0",
                &[
                    "response-expires=0%26versionId%3D1",
                    "response-expires%3D0%26versionId=1",
                ][..],
            ),
            (
                "x-amz-checksum-sha1:a\nx-amz-tagging:b\n/johnsmith/k",
                "x-amz-checksum-sha1=a&x-amz-tagging=b",
                &["x-amz-checksum-sha1=a%0Ax-amz-tagging:b"],
            ),
        ] {
            let signature = sign(SECRET, format!("GET\n\n\n9\n{signed}").as_bytes());
            let signature = query::encode(signature.as_bytes());
            let url = format!("GET /k?AWSAccessKeyId=A&Expires=9&Signature={signature}");
            assert_eq!(check(&format!("{url}&{honest}"), &[], 1), None);
            for query in folded {
                assert_eq!(
                    check(&format!("{url}&{query}"), &[], 1),
                    Some(Code::AccessDenied)
                );
            }
        }
    }

    #[test]
    fn headers_are_valid_for_a_quarter_of_an_hour() {
        let signed = [
            ("date", "Tue, 27 Mar 2007 19:36:42 +0000"),
            (
                "authorization",
                "AWS AKIAIOSFODNN7EXAMPLE:bWq2s1WEIj+Ydj0vQ697zp+IXMU=",
            ),
        ];
        let (line, time) = ("GET /photos/puppy.jpg", 1_175_024_202);
        assert_eq!(check(line, &signed, time), None);
        let late = check(line, &signed, time + MAX_SKEW + 1);
        assert_eq!(late, Some(Code::RequestTimeTooSkewed));
        let more = [signed[0], signed[1], ("x-amz-acl", "public-read")];
        assert_eq!(check(line, &more, time), Some(Code::SignatureDoesNotMatch));
    }
}
