//! Signature version 4: proves that a request comes from the owner of a secret key.
//!
//! The client and the server bring the request into the same *canonical* form, with sorted
//! parameters and uniform encoding. The signature is an HMAC over its hash. So a proxy may write
//! `%7e` instead of `~`, but cannot change what is requested. The signing key is derived from the
//! secret, the day, the region and the service, so it does not give away the secret.
//!
//! The signature is in the header `Authorization`, or in the query of a *presigned* URL, which its
//! holder can use until it expires. The host and all headers that begin with `x-amz-` must be
//! signed. Otherwise, the user of a URL could add `x-amz-acl: public-read` to it.
//!
//! Anyone who has seen a presigned URL knows the id of an access key, and so can make the server
//! compute a canonical form. To bound that work, requests are refused if they could inflate the
//! form: each byte of a request appears in it at most twice.
//!
//! Long bodies are signed in parts: see [`crate::chunked`].
//!
//! Source: "Authenticating Requests (AWS Signature Version 4)" in the reference of the S3 API.

mod day_keys;

use std::borrow::Cow;

use api::headers::Named;
use aws_lc_rs::hmac;
use domain::id::{hex, unhex};
use domain::sha256::Sha256;
use domain::timestamp as time;
use http::HeaderMap;
use percent_encoding::{percent_decode_str, percent_encode};

use super::signed_method::blame_method;
use crate::error::{Code, REGION, Result, S3Error};
use crate::query::{self, ENCODED, ENCODED_PATH};

/// The largest difference between the clocks of the client and the server, in seconds.
pub(crate) const MAX_SKEW: i64 = 15 * 60;

/// The longest validity of a presigned URL: a week, in seconds.
pub(crate) const MAX_EXPIRES: i64 = 7 * 24 * 3600;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";

const CREDENTIAL_FORM: &str = "The credential must have the form KEY/DAY/REGION/s3/aws4_request.";

/// Headers that some clients sign, and that proxies often change.
const CHANGED_BY_PROXIES: [&str; 4] = [
    "accept-encoding",
    "connection",
    "user-agent",
    "x-forwarded-for",
];

/// The service names that the signature of a request for a bucket or an object may have in its
/// scope.
pub(crate) const S3: &[&str] = &["s3"];

/// The service names that the signature of an IAM or STS request may have in its scope. `s3` is
/// included because the `kvfs` commands and the console sign everything for S3.
const IDENTITY_SERVICES: &[&str] = &["iam", "sts", "s3"];

/// The parts of a request that a signature covers, as they were received.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The method.
    pub method: &'a str,
    /// The path, not decoded.
    pub path: &'a str,
    /// The query, not decoded, without the question mark.
    pub query: &'a str,
    /// All headers.
    pub headers: &'a HeaderMap,
}

/// What a client declares about the body in `x-amz-content-sha256`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Payload {
    /// No hash. The body is protected by TLS or a checksum, or not at all.
    Unsigned,
    /// The SHA-256 of the body.
    Digest([u8; 32]),
    /// The body is framed as `aws-chunked`: see [`crate::chunked`].
    Chunked {
        /// Whether each chunk has a signature.
        signed: bool,
        /// Whether headers follow the body.
        trailer: bool,
    },
}

impl Payload {
    /// Returns what an anonymous request says about its body. Without a key, there can be no
    /// signatures in it.
    pub fn of_anonymous(headers: &HeaderMap) -> Result<Self> {
        match text(headers, "x-amz-content-sha256")
            .map(parse_payload)
            .transpose()?
        {
            None => Ok(Self::Unsigned),
            Some(Self::Chunked { signed: true, .. }) => Err(Code::AccessDenied.into()),
            Some(payload) => Ok(payload),
        }
    }
}

/// A signature that was not checked yet.
#[derive(Debug, PartialEq, Eq)]
pub struct Signature<'a> {
    access_key: Cow<'a, str>,
    /// Day, region, service, and `aws4_request`.
    scope: String,
    signed_headers: Cow<'a, str>,
    signature: [u8; 32],
    /// The time as the client wrote it.
    stamp: String,
    /// Unix seconds.
    time: i64,
    /// Validity of a presigned URL in seconds. `None` for a signature in a header.
    expires: Option<i64>,
    /// The payload hash as the client has sent it, which is the last line of the canonical request.
    content: Cow<'a, str>,
    payload: Payload,
    /// The services that the scope may name.
    services: &'static [&'static str],
}

/// The start of the chain of signatures in an `aws-chunked` body.
#[derive(Clone)]
pub struct Seed {
    pub(crate) key: [u8; 32],
    pub(crate) stamp: String,
    pub(crate) scope: String,
    pub(crate) signature: [u8; 32],
}

/// The encoding of the path and the query.
#[derive(Clone, Copy)]
pub(crate) enum Spelling {
    /// Decode once, and encode in the uniform way.
    Uniform,
    /// As received. Some clients sign characters such as `*` and `=` without encoding them.
    AsSent,
}

impl<'a> Signature<'a> {
    /// Finds the signature of a request. Returns `None` if the request is anonymous.
    pub fn find(request: &Request<'a>) -> Result<Option<Self>> {
        Self::find_with(request, text(request.headers, "x-amz-content-sha256"))
    }

    /// Finds the signature of a request for IAM or STS. Such requests sign the SHA-256 of their
    /// body, but usually have no header with it. So the caller passes that hash as `body_hash`, in
    /// hex.
    pub fn find_for_identities(request: &Request<'a>, body_hash: &'a str) -> Result<Option<Self>> {
        let content = text(request.headers, "x-amz-content-sha256").unwrap_or(body_hash);
        let found = Self::find_with(request, Some(content))?;
        Ok(found.map(|signature| Self {
            services: IDENTITY_SERVICES,
            ..signature
        }))
    }

    fn find_with(request: &Request<'a>, content: Option<&'a str>) -> Result<Option<Self>> {
        // Decode the names before comparing them. Otherwise, the holder of a presigned URL could
        // percent-encode these names and move the signature into the header, which would bypass the
        // URL's expiry.
        let in_query = query::pairs(request.query)
            .any(|(name, _)| matches!(&name[..], b"X-Amz-Algorithm" | b"X-Amz-Signature"));
        let header = request.headers.get(http::header::AUTHORIZATION);
        match (header, in_query) {
            (None, false) => Ok(None),
            (None, true) => Self::from_query(request).map(Some),
            (Some(_), true) => Err(S3Error::new(
                Code::InvalidArgument,
                "The request is signed twice, in a header and in the query.",
            )),
            (Some(value), false) => {
                let value = value.to_str().map_err(|_| Code::AccessDenied)?;
                Self::from_header(request, value, content).map(Some)
            }
        }
    }

    fn from_header(
        request: &Request<'a>,
        value: &'a str,
        content: Option<&'a str>,
    ) -> Result<Self> {
        let fields = value.strip_prefix(ALGORITHM).ok_or_else(|| {
            let message = format!("The signature is not supported; expected {ALGORITHM} or AWS.");
            S3Error::new(Code::AccessDenied, message)
        })?;
        let mut found = ["Credential", "SignedHeaders", "Signature"].map(|name| (name, None));
        for field in split(fields, b',').map(str::trim_ascii) {
            for (name, value) in &mut found {
                *value = value.or_else(|| field.strip_prefix(*name)?.strip_prefix('='));
            }
        }
        let [credential, signed_headers, signature] = found;
        let field = |(name, value): (&str, Option<&'a str>)| {
            value.ok_or_else(|| {
                let message = format!("The authorization header has no {name}.");
                S3Error::new(Code::AuthorizationHeaderMalformed, message)
            })
        };

        let (access_key, scope) = split_credential(field(credential)?.into())?;
        let content = content.ok_or_else(|| {
            let message = "The header x-amz-content-sha256 is missing.";
            S3Error::new(Code::InvalidRequest, message)
        })?;
        let (stamp, time) = time_of(request.headers)?;
        Ok(Self {
            access_key,
            scope,
            signed_headers: field(signed_headers)?.into(),
            signature: parse_signature(field(signature)?)?,
            stamp,
            time,
            expires: None,
            payload: parse_payload(content)?,
            content: content.into(),
            services: S3,
        })
    }

    fn from_query(request: &Request<'a>) -> Result<Self> {
        let parameter = |name: &str| {
            query::raw_pairs(request.query)
                .find(|(found, _)| *found == name)
                .map(|(_, value)| String::from_utf8_lossy(&query::decode(value)).into_owned())
        };
        let malformed = |what: &str| {
            let message = format!("The query has no valid {what}.");
            S3Error::new(Code::AuthorizationQueryParametersError, message)
        };
        let required = |name: &str| parameter(name).ok_or_else(|| malformed(name));
        if required("X-Amz-Algorithm")? != ALGORITHM {
            return Err(malformed("X-Amz-Algorithm"));
        }

        let (access_key, scope) = split_credential(required("X-Amz-Credential")?.into())?;
        let stamp = required("X-Amz-Date")?;
        let time = time::parse_stamp(&stamp).ok_or_else(|| malformed("X-Amz-Date"))?;
        let expires = required("X-Amz-Expires")?.parse().unwrap_or(0);
        if !(1..=MAX_EXPIRES).contains(&expires) {
            let message = format!("X-Amz-Expires must be between 1 and {MAX_EXPIRES} seconds.");
            return Err(S3Error::new(Code::AccessDenied, message));
        }
        let signed_headers = required("X-Amz-SignedHeaders")?;
        let is_signed = signed_headers.contains("x-amz-content-sha256");
        let header = text(request.headers, "x-amz-content-sha256");
        let content = header
            .filter(|_| is_signed)
            .map(str::to_string)
            .or_else(|| parameter("X-Amz-Content-Sha256"))
            .unwrap_or_else(|| "UNSIGNED-PAYLOAD".into());
        let payload = match parse_payload(&content)? {
            // The URL does not sign the body, but its user can still send a hash or a framing in a
            // header.
            Payload::Unsigned => Payload::of_anonymous(request.headers)?,
            payload => payload,
        };
        Ok(Self {
            access_key,
            scope,
            signed_headers: signed_headers.into(),
            signature: parse_signature(&required("X-Amz-Signature")?)?,
            stamp,
            time,
            expires: Some(expires),
            payload,
            content: content.into(),
            services: S3,
        })
    }

    /// Returns the id of the access key. Its secret is needed to [`Self::verify`] the signature.
    pub fn access_key(&self) -> &str {
        &self.access_key
    }

    /// Returns what the signature says about the body.
    pub fn payload(&self) -> Payload {
        self.payload
    }

    /// Returns whether the signature is part of the URL.
    pub fn is_presigned(&self) -> bool {
        self.expires.is_some()
    }

    /// Checks the signature with the secret of its access key. `now` is in Unix seconds. `region`
    /// is the region of this store, or `None` if the request may name any.
    pub fn verify(
        &self,
        request: &Request<'_>,
        secret: &[u8],
        region: Option<&str>,
        now: i64,
    ) -> Result<Seed> {
        self.check_time(now)?;
        check_scope(&self.scope, &self.stamp, region, self.services)?;
        self.check_headers(request)?;

        let Some(key) = self.accepted_key(request, secret) else {
            // botocore signs a tab as a space. Other clients sign it as it is.
            if let Some(headers) = &tabs_as_spaces(request.headers) {
                return self.verify(
                    &Request {
                        headers,
                        ..*request
                    },
                    secret,
                    region,
                    now,
                );
            }
            let canonical = self.canonical(request, Spelling::Uniform);
            let lines = self.string_to_sign(request, Spelling::Uniform);
            let mut error = mismatch(request, lines);
            self.blame_header(request, &mut error);
            let error = blame_method(request.method, error, |method| {
                let other = Request { method, ..*request };
                self.accepted_key(&other, secret).is_some()
            });
            return Err(error.detail("CanonicalRequest", without_secrets(&canonical)));
        };
        Ok(Seed {
            key,
            stamp: self.stamp.clone(),
            scope: self.scope.clone(),
            signature: self.signature,
        })
    }

    /// Returns the signing key, if the signature fits the request.
    fn accepted_key(&self, request: &Request<'_>, secret: &[u8]) -> Option<[u8; 32]> {
        day_keys::accepted(secret, &self.scope, |key| {
            [Spelling::Uniform, Spelling::AsSent]
                .into_iter()
                .any(|spelling| {
                    let lines = self.string_to_sign(request, spelling);
                    hmac::verify(key, lines.as_bytes(), &self.signature).is_ok()
                })
        })
    }

    /// Names a signed header in the error for a wrong signature, if that can be its cause.
    fn blame_header(&self, request: &Request<'_>, error: &mut S3Error) {
        let names = || self.signed_headers.split(';');
        let is_missing = |name: &&str| {
            !request.headers.contains_key(*name) && in_query(request.query, name).is_none()
        };
        if let Some(name) = names().find(is_missing) {
            let message = format!(
                "The signature covers the header {name}, which has not arrived. The client must \
                 send it, and a proxy must pass it on unchanged."
            );
            error.message = message.into();
        } else if let Some(name) = names().find(|name| CHANGED_BY_PROXIES.contains(name)) {
            let hint = format!("It must also keep the signed header {name} as it is.");
            error.message = format!("{} {hint}", error.message).into();
        }
    }

    fn string_to_sign(&self, request: &Request<'_>, spelling: Spelling) -> String {
        let hash = hex(&Sha256::digest(self.canonical(request, spelling)));
        [ALGORITHM, &self.stamp, &self.scope, &hash].join("\n")
    }

    fn check_time(&self, now: i64) -> Result<()> {
        let skewed = match self.expires {
            None => (now - self.time).abs() > MAX_SKEW,
            Some(_) => self.time - now > MAX_SKEW,
        };
        if skewed {
            return Err(skewed_clock(self.time, now));
        }
        match self.expires {
            Some(expires) if now > self.time + expires => {
                Err(expired_url(self.time + expires, now).detail("X-Amz-Expires", expires))
            }
            _ => Ok(()),
        }
    }

    fn check_headers(&self, request: &Request<'_>) -> Result<()> {
        let headers = request.headers;
        // Refuse a name that appears twice, in any case. Each repetition would copy the header's
        // value into the canonical form again.
        let mut signed = Vec::with_capacity(16);
        signed.extend(split(&self.signed_headers, b';'));
        let order = |one: &&str, other: &&str| {
            let lower = |byte: u8| byte.to_ascii_lowercase();
            one.bytes().map(lower).cmp(other.bytes().map(lower))
        };
        signed.sort_unstable_by(order);
        if let Some([name, _]) = signed
            .windows(2)
            .find(|two| two[0].eq_ignore_ascii_case(two[1]))
        {
            let name = name.to_ascii_lowercase();
            let code = if self.is_presigned() {
                Code::AuthorizationQueryParametersError
            } else {
                Code::AuthorizationHeaderMalformed
            };
            let message = format!("The list of signed headers contains {name} twice.");
            return Err(S3Error::new(code, message));
        }

        // A linear search is enough, because a request has at most 100 headers.
        let is_signed = |name: &str| signed.contains(&name);
        // Two kinds of headers are covered without being listed: the hash of the body, which is the
        // last line of the canonical form, and a header that only repeats a signed parameter.
        let is_covered = |name: &str| {
            name == "x-amz-content-sha256"
                || in_query(request.query, name).as_deref()
                    == canonical_values(headers, name).as_deref()
        };
        let must_be_signed = |name: &str| *name == *"host" || name.starts_with("x-amz-");
        let mut names = headers.keys().map(|name| name.as_str());
        match names.find(|name| must_be_signed(name) && !is_signed(name) && !is_covered(name)) {
            None if is_signed("host") => Ok(()),
            unsigned => {
                let name = unsigned.unwrap_or("host");
                let message = format!("The header {name} must be signed.");
                Err(S3Error::new(Code::AccessDenied, message).detail("HeadersNotSigned", name))
            }
        }
    }

    /// Returns the canonical form of the request.
    fn canonical(&self, request: &Request<'_>, spelling: Spelling) -> Vec<u8> {
        let mut out = Vec::with_capacity(512);
        let mut line = |parts: &[&[u8]]| {
            parts.iter().for_each(|part| out.extend_from_slice(part));
            out.push(b'\n');
        };

        line(&[request.method.as_bytes()]);
        line(&[canonical_path(request.path, spelling).as_bytes()]);
        line(&[canonical_query(request.query, spelling).as_bytes()]);
        for name in split(&self.signed_headers, b';') {
            // If a signed header is missing, use the query parameter of the same name, because a
            // presigned URL can contain `x-amz-` headers.
            let value = canonical_values(request.headers, name)
                .unwrap_or_else(|| in_query(request.query, name).unwrap_or_default().into());
            line(&[name.as_bytes(), b":", &value]);
        }
        line(&[]);
        line(&[self.signed_headers.as_bytes()]);
        out.extend_from_slice(self.content.as_bytes());
        out
    }
}

/// Returns the headers with a space for each tab, or `None` if they have no tab.
fn tabs_as_spaces(headers: &HeaderMap) -> Option<HeaderMap> {
    let has_tab = headers
        .values()
        .any(|value| value.as_bytes().contains(&b'\t'));
    let mut headers = has_tab.then(|| headers.clone())?;
    for value in headers.values_mut() {
        let words: Vec<&[u8]> = value.as_bytes().split(|byte| *byte == b'\t').collect();
        // A space is valid wherever a tab is.
        *value = http::HeaderValue::from_bytes(&words.join(&b' ')).ok()?;
    }
    Some(headers)
}

/// Returns the error for a wrong signature. Its usual causes are the secret and a proxy.
pub(crate) fn mismatch(request: &Request<'_>, string_to_sign: String) -> S3Error {
    let host = text(request.headers, "host").unwrap_or_default();
    let message = format!(
        "The signature does not match the request that arrived for the host {host}. Check the \
         secret key. A proxy must pass on the Host header and the path unchanged."
    );
    S3Error::new(Code::SignatureDoesNotMatch, message).detail("StringToSign", string_to_sign)
}

/// Returns the error for a request whose time is too far from the server's. It shows both times.
pub(crate) fn skewed_clock(request_time: i64, now: i64) -> S3Error {
    S3Error::from(Code::RequestTimeTooSkewed)
        .detail("RequestTime", shown_time(request_time))
        .detail("ServerTime", shown_time(now))
        .detail("MaxAllowedSkewMilliseconds", MAX_SKEW * 1000)
}

/// Returns the error for a URL that was valid until `end`.
pub(crate) fn expired_url(end: i64, now: i64) -> S3Error {
    S3Error::new(Code::AccessDenied, "The URL has expired.")
        .detail("Expires", shown_time(end))
        .detail("ServerTime", shown_time(now))
}

fn shown_time(seconds: i64) -> String {
    time::rfc3339((seconds.max(0) as u64).saturating_mul(1000))
}

/// Returns a canonical request for an error document, with the values of sensitive headers hidden.
/// Otherwise, a script could list `cookie` as a signed header, and read the browser's cookies from
/// the error.
fn without_secrets(canonical: &[u8]) -> String {
    #[rustfmt::skip]
    const SHOWN: [&str; 10] = [
        "accept", "amz-sdk-", "cache-control", "content-", "date", "expect", "host", "if-", "range",
        "x-amz-",
    ];
    let text = String::from_utf8_lossy(canonical);
    // The method, the path and the query come before the headers.
    let lines = text.split('\n').enumerate().map(|(at, line)| {
        let is_shown = |name: &str| {
            SHOWN.iter().any(|start| name.starts_with(start)) && !name.ends_with("-key")
        };
        match line.split_once(':') {
            _ if at == 2 => without_keys(line),
            Some((name, _)) if at >= 3 && !is_shown(name) => format!("{name}:(hidden)"),
            _ => line.to_string(),
        }
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns a query without the keys of SSE-C.
fn without_keys(query: &str) -> String {
    let shown = query.split('&').map(|pair| match pair.split_once('=') {
        Some((name, _)) if name.to_ascii_lowercase().ends_with("-customer-key") => {
            format!("{name}=(hidden)")
        }
        _ => pair.to_string(),
    });
    shown.collect::<Vec<_>>().join("&")
}

/// Returns the value of a parameter that stands for the header `name`.
fn in_query(query: &str, name: &str) -> Option<Vec<u8>> {
    let pairs = query::raw_pairs(query).filter(|_| name.starts_with("x-amz-"));
    let mut found = pairs.filter(|(found, _)| found.eq_ignore_ascii_case(name));
    found.next().map(|(_, value)| query::decode(value))
}

/// Returns the error if a signature is for another day, region or service.
pub(crate) fn check_scope(
    scope: &str,
    stamp: &str,
    region: Option<&str>,
    services: &[&str],
) -> Result<()> {
    let malformed = |message| S3Error::new(Code::AuthorizationHeaderMalformed, message);
    let mut parts = split(scope, b'/');
    let (day, found) = match [(); 5].map(|()| parts.next()) {
        [
            Some(day),
            Some(found),
            Some(service),
            Some("aws4_request"),
            None,
        ] if services.contains(&service) => (day, found),
        _ => return Err(malformed(CREDENTIAL_FORM.to_string())),
    };
    if !stamp.starts_with(day) || day.len() != 8 {
        let message = "The credential and the request have different days.";
        return Err(malformed(message.to_string()));
    }
    match region {
        Some(region) if region != found => {
            let message = format!("The region \"{found}\" is wrong; expected \"{region}\".");
            // Name the right region, so that clients sign the request again with it.
            let error = malformed(message).with(REGION, region);
            Err(error.detail("Region", region))
        }
        _ => Ok(()),
    }
}

pub(crate) fn canonical_path(path: &str, spelling: Spelling) -> Cow<'_, str> {
    match spelling {
        Spelling::AsSent => path.into(),
        Spelling::Uniform if path.contains('%') => {
            let decoded = Cow::from(percent_decode_str(path));
            percent_encode(&decoded, ENCODED_PATH).to_string().into()
        }
        Spelling::Uniform => percent_encode(path.as_bytes(), ENCODED_PATH).into(),
    }
}

fn canonical_query(query: &str, spelling: Spelling) -> String {
    if query.is_empty() {
        return String::new();
    }
    let encode = |text: &str| match spelling {
        Spelling::AsSent => text.to_string(),
        Spelling::Uniform => percent_encode(&query::decode(text), ENCODED).to_string(),
    };
    let mut pairs: Vec<(String, String)> = query::raw_pairs(query)
        .filter(|(name, _)| *name != "X-Amz-Signature")
        .map(|(name, value)| (encode(name), encode(value)))
        .collect();
    match spelling {
        Spelling::Uniform => pairs.sort(),
        // MinIO's SDK for Go leaves the values of a repeated parameter in their order.
        Spelling::AsSent => pairs.sort_by(|a, b| a.0.cmp(&b.0)),
    }
    let pairs: Vec<String> = pairs
        .into_iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    pairs.join("&")
}

/// Returns the values of a header, joined by commas, with single spaces.
fn canonical_values<'a>(headers: &'a HeaderMap, name: &str) -> Option<Cow<'a, [u8]>> {
    let mut values = headers.iter().filter(|(key, _)| {
        let key = key.as_str();
        key == name || key.eq_ignore_ascii_case(name)
    });
    let first = values.next()?.1.as_bytes();
    let is_single = headers.len() == headers.keys_len() || values.next().is_none();
    if is_single && memchr::memchr(b' ', first).is_none() {
        return Some(first.into());
    }
    let mut out = Vec::new();
    for (at, value) in headers.get_all(name).iter().enumerate() {
        if at > 0 {
            out.push(b',');
        }
        let words = value.as_bytes().split(|byte| *byte == b' ');
        let words: Vec<&[u8]> = words.filter(|word| !word.is_empty()).collect();
        out.extend(words.join(&b' '));
    }
    Some(out.into())
}

/// Splits `text` at an ASCII character, like [`str::split`] but with vector instructions.
fn split(text: &str, separator: u8) -> impl Iterator<Item = &str> {
    let mut start = 0;
    let ends = memchr::memchr_iter(separator, text.as_bytes()).chain([text.len()]);
    ends.map(move |end| &text[std::mem::replace(&mut start, end + 1)..end])
}

/// Splits `KEY/DAY/REGION/s3/aws4_request`. The id of a key can contain slashes.
pub(crate) fn split_credential(credential: Cow<'_, str>) -> Result<(Cow<'_, str>, String)> {
    let at = memchr::memrchr_iter(b'/', credential.as_bytes()).nth(3);
    let Some(at) = at.filter(|at| *at > 0) else {
        return Err(S3Error::new(
            Code::AuthorizationHeaderMalformed,
            CREDENTIAL_FORM,
        ));
    };
    let scope = credential[at + 1..].to_string();
    let access_key = match credential {
        Cow::Borrowed(text) => Cow::Borrowed(&text[..at]),
        Cow::Owned(text) => Cow::Owned(text[..at].to_string()),
    };
    Ok((access_key, scope))
}

fn parse_signature(text: &str) -> Result<[u8; 32]> {
    let mut signature = [0; 32];
    if unhex(text, &mut signature) {
        Ok(signature)
    } else {
        Err(Code::SignatureDoesNotMatch.into())
    }
}

fn parse_payload(content: &str) -> Result<Payload> {
    let chunked = |signed, trailer| Ok(Payload::Chunked { signed, trailer });
    match content {
        "UNSIGNED-PAYLOAD" => Ok(Payload::Unsigned),
        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" => chunked(true, false),
        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER" => chunked(true, true),
        "STREAMING-UNSIGNED-PAYLOAD-TRAILER" => chunked(false, true),
        _ if content.starts_with("STREAMING-") => Err(S3Error::new(
            Code::NotImplemented,
            format!("The kind of payload {content} is not supported."),
        )),
        _ => {
            let mut digest = [0; 32];
            if unhex(content, &mut digest) {
                return Ok(Payload::Digest(digest));
            }
            let message = "x-amz-content-sha256 must be UNSIGNED-PAYLOAD or 64 hex digits.";
            Err(S3Error::new(Code::InvalidArgument, message))
        }
    }
}

/// Returns the time of a request, as in the signature and in Unix seconds.
fn time_of(headers: &HeaderMap) -> Result<(String, i64)> {
    let stamp = text(headers, "x-amz-date").map(str::to_string);
    let stamp = stamp.or_else(|| {
        let seconds = time::parse_http_date(text(headers, "date")?)?;
        Some(time::stamp(u64::try_from(seconds).ok()? * 1000))
    });
    let time = stamp.and_then(|stamp| time::parse_stamp(&stamp).map(|time| (stamp, time)));
    time.ok_or_else(|| {
        let message = "The request needs a valid header x-amz-date or date.";
        S3Error::new(Code::AccessDenied, message)
    })
}

pub(crate) fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.named(name)?.to_str().ok()
}

#[cfg(test)]
pub(crate) mod tests;
