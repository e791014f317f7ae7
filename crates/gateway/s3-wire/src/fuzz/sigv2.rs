//! Fuzz test for Signature Version 2.

use testkit::fuzz::edit;
use testkit::fuzz_target;

use super::headers;
use crate::address::Address;
use crate::query;
use crate::signature::sigv2::SigV2;
use crate::signature::sigv4::Request;
use crate::signature::sigv4::tests::SECRET;

/// Two example requests from AWS's documentation, each with a Unix time at which it is valid. The
/// lines have the method, the path, the query and the headers.
const SAMPLES: [(&str, i64); 2] = [
    (
        "GET|\n|/|johnsmith|/|photos|/|puppy.jpg|\n|AWSAccessKeyId=|K|&|Expires=|1175139620|&|\
         Signature=|NpgCjnDzrM|%2B|WFzoENXmpNDUsSn8|%3D|&|v|=|1|\n|host|: |x|\n|",
        1_175_139_000,
    ),
    (
        "GET|\n|/|johnsmith|/|photos|/|puppy.jpg|\n|v|=|1|\n|\
         date|: |Tue, |27| Mar |2007| 19:36:42 |+0000|\n|\
         authorization: |AWS |K|:|bWq2s1WEIj+Ydj0vQ697zp+IXMU=|\n|host|: |x|\n|",
        1_175_024_202,
    ),
];

/// If a changed request is accepted, it still reads the same object, needs the secret, and expires.
#[test]
fn sigv2_allows_only_what_was_signed() {
    #[rustfmt::skip]
    let words = [
        "PUT", "/", "%2F", "..", "%", "%26", "%0A", "%3F", "&", "=", "+", "-", "\n", ": ", "acl",
        "%61cl", "versionId", "response-expires", "x-amz-acl", "X-Amz-Acl", "x-amz-date", "GMT",
        "content-type", "X-Amz-Signature", "Expires", "9223372036854775807",
    ];
    for (sample, now) in SAMPLES {
        assert!(check_request(&edit(sample, &[], &[]), now));
    }
    fuzz_target!(|input: &[u8]| {
        for (sample, now) in SAMPLES {
            check_request(&edit(sample, input, &words), now);
        }
    });
}

/// Asserts that an accepted request still means what was signed. Returns whether the request was
/// accepted.
fn check_request(text: &[u8], now: i64) -> bool {
    let text = String::from_utf8_lossy(text);
    let [method, path, query, rest] = text.splitn(4, '\n').collect::<Vec<_>>()[..] else {
        return false;
    };
    let headers = &headers(rest.as_bytes());
    let request = Request {
        method,
        path,
        query,
        headers,
    };
    let Ok(Some(signature)) = SigV2::find(&request) else {
        return false;
    };
    let accepts = |secret: &[u8], now| signature.verify(&request, None, secret, now).is_ok();
    if !accepts(SECRET, now) {
        return false;
    }

    assert!(
        !accepts(b"other", now) && !accepts(SECRET, now + 3600),
        "{text}"
    );
    assert_eq!(method, "GET");
    if let Ok(address) = Address::parse(path, "x", None) {
        let signed = Address::parse("/johnsmith/photos/puppy.jpg", "x", None);
        assert_eq!(Ok(address), signed, "{text}");
    }
    let parameters = query::pairs(query).map(|(name, _)| name);
    for name in parameters {
        let is_subresource =
            name == b"acl" || name == b"versionId" || name.starts_with(b"response-");
        let is_header = name.to_ascii_lowercase().starts_with(b"x-amz-");
        assert!(!is_subresource && !is_header, "{text}");
    }
    assert!(
        !headers
            .keys()
            .any(|name| name.as_str().starts_with("x-amz-")),
        "{text}"
    );
    true
}
