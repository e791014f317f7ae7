//! Finds the bucket and the key that a request names.
//!
//! The bucket is either the first part of the path, or the first part of the host: with the domain
//! `s3.example.com`, the host `photos.s3.example.com` names the bucket `photos`. Everything behind
//! the bucket is the key, after exactly one percent-decoding. Nothing is normalized: `//`, `..` and
//! a slash at the end are part of the key.

use std::borrow::Cow;

pub use domain::names::problem_with_name;
use domain::record::ObjectName;
use domain::{BucketName, ObjectKey};
use percent_encoding::percent_decode_str;

use super::error::{Code, Result, S3Error};

/// The bucket or object of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// The store.
    Service,
    /// A bucket.
    Bucket(BucketName),
    /// An object.
    Object(BucketName, ObjectKey),
}

impl Address {
    /// Finds the address of a request. `path` was not decoded. `host` is the value of the header.
    /// Without a `domain`, the host has no meaning.
    pub fn parse(path: &str, host: &str, domain: Option<&str>) -> Result<Self> {
        let path = path.strip_prefix('/').unwrap_or(path);
        let (bucket, key) = match domain.and_then(|domain| bucket_in(host, domain)) {
            Some(bucket) => (bucket, path),
            // Some browsers send `//` to list the buckets.
            None if path.is_empty() || path == "/" => return Ok(Self::Service),
            None => path.split_once('/').unwrap_or((path, "")),
        };

        let bucket = decode(bucket)?;
        let bucket = BucketName::parse(&bucket).map_err(|error| {
            let message = format!("The name of the bucket is invalid: {error}.");
            S3Error::new(Code::InvalidBucketName, message).detail("BucketName", &bucket)
        })?;
        let key = decode(key)?;
        if key.is_empty() {
            return Ok(Self::Bucket(bucket));
        }
        let key = ObjectKey::parse(key.as_bytes()).map_err(|_| S3Error::long_key(key.len()))?;
        Ok(Self::Object(bucket, key))
    }
}

/// Returns the bucket that a host name has in front of one of the comma-separated `domains`. If
/// several domains match, the longest counts.
pub fn bucket_in<'a>(host: &'a str, domains: &str) -> Option<&'a str> {
    let host = host.rsplit_once(':').map_or(host, |(host, _)| host);
    let services = domains.split(',').filter_map(|domain| {
        let (s3_service, end) = host.split_at_checked(host.len().checked_sub(domain.len())?)?;
        let is_whole = s3_service.is_empty() || s3_service.ends_with('.');
        (is_whole && end.eq_ignore_ascii_case(domain)).then_some(s3_service)
    });
    let bucket = services
        .min_by_key(|s3_service| s3_service.len())?
        .strip_suffix('.')?;
    (!bucket.is_empty()).then_some(bucket)
}

/// Parses the header `x-amz-copy-source`: `bucket/key?versionId=…`. The bucket and the key are
/// percent-decoded once, and the version is returned as it is. A question mark within the key must
/// be percent-encoded.
pub fn parse_source(text: &str) -> Result<(ObjectName, Option<&str>)> {
    let (path, version) = match text.rsplit_once("?versionId=") {
        Some((path, version)) => (path, Some(version)),
        None => (text, None),
    };
    let path = decode(path)?;
    let path = path.trim_start_matches('/');
    let message = "x-amz-copy-source must have the form BUCKET/KEY.";
    let invalid = || S3Error::argument("x-amz-copy-source", text, message);
    let (bucket, key) = path.split_once('/').ok_or_else(invalid)?;
    let name = ObjectName {
        bucket: BucketName::parse(bucket)
            .map_err(|_| S3Error::from(Code::InvalidBucketName).detail("BucketName", bucket))?,
        key: ObjectKey::parse(key.as_bytes()).map_err(|_| invalid())?,
    };
    Ok((name, version))
}

fn decode(text: &str) -> Result<Cow<'_, str>> {
    if !text.contains('%') {
        return Ok(text.into());
    }
    percent_decode_str(text)
        .decode_utf8()
        .map_err(|_| Code::InvalidURI.into())
}

/// Returns whether a region can have this name. It appears in signatures, headers and host names.
pub fn is_region(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte);
    (1..=64).contains(&name.len()) && name.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses() {
        let domain = Some("s3.example.com");
        #[rustfmt::skip]
        let table = [
            // path, host, domain, expected
            ("/", "x", None, "service"),
            ("//", "x", None, "service"),
            ("/bucket", "x", None, "bucket"),
            ("/bucket/", "x", None, "bucket"),
            ("/bucket/a//../b/", "x", None, "bucket: a//../b/"),
            ("/bucket//a", "x", None, "bucket: /a"),
            ("/bucket/a%2Fb%2520+c", "x", None, "bucket: a/b%20+c"),
            ("/bucket/k", "photos.s3.example.com", None, "bucket: k"),
            ("/bucket/k", "photos.s3.example.com:8000", domain, "photos: bucket/k"),
            ("/", "my.photos.S3.EXAMPLE.com", domain, "my.photos"),
            ("/bucket/k", "s3.example.com", domain, "bucket: k"),
            ("/bucket/k", ".s3.example.com", domain, "bucket: k"),
            ("/bucket/k", "photoss3.example.com", domain, "bucket: k"),
            ("/k", "photos.s3.a.test", Some("a.test,s3.a.test"), "photos: k"),
            ("/bucket/k", "s3.a.test", Some("a.test,s3.a.test"), "bucket: k"),
            ("/bucket/k", "ü", domain, "bucket: k"),
            ("/bucket/%ff", "x", None, "InvalidURI"),
            ("/a%2Fb/k", "x", None, "InvalidBucketName"),
            ("/bü/k", "x", None, "InvalidBucketName"),
        ];
        for (path, host, domain, expected) in table {
            let found = match Address::parse(path, host, domain) {
                Ok(Address::Service) => "service".to_string(),
                Ok(Address::Bucket(bucket)) => bucket.to_string(),
                Ok(Address::Object(bucket, key)) => format!("{bucket}: {key}"),
                Err(error) => error.code.name().to_string(),
            };
            assert_eq!(found, expected, "{host}{path}");
        }
        let long = format!("/bucket/{}", "k".repeat(1025));
        let code = Address::parse(&long, "x", None).map_err(|error| error.code);
        assert_eq!(code, Err(Code::KeyTooLongError));
    }

    #[test]
    fn copy_sources_are_parsed() {
        for (text, expected) in [
            ("b/k", "b/k None"),
            ("/b/a%20b/c", "b/a b/c None"),
            ("b/%3FversionId", "b/?versionId None"),
            ("b/k%25?versionId=null", "b/k% Some(\"null\")"),
        ] {
            let (name, version) = parse_source(text).unwrap();
            assert_eq!(format!("{name} {version:?}"), expected);
        }
        for text in ["", "b", "b/", "/", "b/%ff"] {
            assert!(parse_source(text).is_err(), "{text}");
        }
    }

    #[test]
    fn names_of_new_buckets() {
        for good in [
            "abc",
            "my-bucket.1",
            "123",
            "1.2.3",
            "1.2.3.4a",
            &"b".repeat(63),
        ] {
            assert_eq!(problem_with_name(good), None, "{good}");
        }
        for bad in [
            "",
            "ab",
            "Abc",
            "a_b",
            "-ab",
            "ab-",
            "a..b",
            "a.-b",
            "a-.b",
            "1.2.3.4",
            &"b".repeat(64),
        ] {
            assert!(problem_with_name(bad).is_some(), "{bad}");
        }
    }
}
