//! Fuzz tests for all input from the network.

mod configurations;
mod forms;
mod sigv2;

use std::collections::BTreeSet;

use bytes::Bytes;
use domain::timestamp as time;
use futures_util::FutureExt;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use testkit::fuzz::{damage, spell};
use testkit::fuzz_target;

use crate::address::Address;
use crate::chunked::Decoder;
use crate::digests::Digests;
use crate::hashing::Hashing;
use crate::signature::sigv4::tests::{KEY, NOW, SECRET, authorization};
use crate::signature::sigv4::{Payload, Request, Signature};
use crate::xml::{Element, XmlWriter};
use crate::{documents, operation, query};

/// Headers and queries never cause a panic, and no signature is accepted without the secret.
#[test]
fn no_signature_is_accepted_without_the_secret() {
    let good = authorization("host;x-amz-date", &"0".repeat(64));
    let words = [
        "authorization: ",
        &good,
        "x-amz-date: 20130524T000000Z",
        "x-amz-content-sha256: UNSIGNED-PAYLOAD",
        "x-amz-content-sha256: STREAMING-AWS4-HMAC-SHA256-PAYLOAD",
        "host: x",
        "\n",
        "/20130524/us-east-1/s3/aws4_request",
        "AWS4-HMAC-SHA256 ",
        "Credential=",
        "SignedHeaders=",
        "Signature=",
        ",",
        ";",
        "X-Amz-Algorithm=AWS4-HMAC-SHA256&",
        "X-Amz-Credential=K/20130524/us-east-1/s3/aws4_request&",
        "X-Amz-Date=20130524T000000Z&",
        "X-Amz-Expires=60&",
        "X-Amz-SignedHeaders=host&",
        "X-Amz-Signature=",
        KEY,
        "%",
    ];
    fuzz_target!(|input: &[u8]| {
        let text = spell(input, &words);
        let query = String::from_utf8_lossy(&text);
        let headers = headers(&text);
        for (path, query) in [("/b/k", ""), (&*query, &*query)] {
            let request = Request {
                method: "GET",
                path,
                query,
                headers: &headers,
            };
            if let Ok(Some(signature)) = Signature::find(&request) {
                assert!(signature.verify(&request, SECRET, None, NOW).is_err());
            }
        }
    });
}

/// Returns the valid headers in `text`, one on each line.
fn headers(text: &[u8]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for line in text.split(|byte| *byte == b'\n') {
        let at = line.iter().position(|byte| *byte == b':');
        let (name, value) = line.split_at(at.unwrap_or(line.len()));
        let value = value.get(1..).unwrap_or_default().trim_ascii();
        if let (Ok(name), Ok(value)) =
            (HeaderName::from_bytes(name), HeaderValue::from_bytes(value))
        {
            headers.append(name, value);
        }
    }
    headers
}

/// The result does not depend on how the network cuts a body, and never has a wrong length.
#[test]
fn chunked_bodies_decode_in_the_same_way_in_any_pieces() {
    let decode = |body: &[u8], piece: usize| {
        let mut decoder = Decoder::new(None, true, 5);
        let mut out = Vec::new();
        for part in body.chunks(piece) {
            let mut part = Bytes::copy_from_slice(part);
            while let Some(data) = decoder.next(&mut part).ok()? {
                out.extend_from_slice(&data);
            }
        }
        decoder.finish().ok().map(|trailers| (out, trailers))
    };
    let words = [
        "\r\n",
        "5",
        "0",
        "3",
        "2",
        "hello",
        "hel",
        "lo",
        ";",
        "a:b",
        "\n",
        "5\r\nhello\r\n",
    ];
    fuzz_target!(|input: &[u8]| {
        let sample = b"3\r\nhel\r\n2;x=y\r\nlo\r\n0\r\na:b\r\n\r\n";
        for body in [spell(input, &words), damage(sample, input)] {
            let whole = decode(&body, body.len().max(1));
            assert_eq!(decode(&body, 1), whole, "{body:?}");
            assert!(whole.is_none_or(|(data, _)| data.len() == 5), "{body:?}");
        }
    });
}

/// Documents are parsed or refused. What was parsed can be written and read again.
#[test]
fn documents_are_parsed_or_refused() {
    let words = [
        "<Delete>",
        "</Delete>",
        "<Object>",
        "</Object>",
        "<Key>",
        "</Key>",
        "<Tagging>",
        "</Tagging>",
        "<TagSet>",
        "</TagSet>",
        "<Tag>",
        "</Tag>",
        "<Value>",
        "</Value>",
        "<Part>",
        "</Part>",
        "<PartNumber>1</PartNumber>",
        "<ETag>\"x\"</ETag>",
        "<CompleteMultipartUpload>",
        "</CompleteMultipartUpload>",
        "&amp;",
        "&#0;",
        "&#x41;",
        "&x;",
        "<![CDATA[",
        "]]>",
        "<!--",
        "-->",
        "<?xml version=\"1.0\"?>",
        "<!DOCTYPE a>",
        " a=\"b\"",
        "<a/>",
        "<",
        ">",
        "/",
    ];
    let sample = b"<Delete><Quiet>true</Quiet><Object><Key>a&amp;b</Key><VersionId>v</VersionId>\
    </Object></Delete>";
    fuzz_target!(|input: &[u8]| {
        for document in [spell(input, &words), damage(sample, input)] {
            if let Ok((deletions, _)) = documents::deletions(&document) {
                assert!((1..=1000).contains(&deletions.len()));
            }
            documents::parts(&document).ok();
            documents::tags(&document, 10).ok();
            documents::new_bucket(&document, 10).ok();
            documents::versioning(&document).ok();
            if let Ok(root) = Element::parse(&document, "Delete") {
                let again = XmlWriter::document("Delete", "", |xml| write(&root, xml));
                let again = Element::parse(again.as_bytes(), "Delete");
                assert_eq!(again.map(|root| texts(&root)), Ok(texts(&root)));
            }
        }
    });
}

fn write(element: &Element<'_>, xml: &mut XmlWriter) {
    for child in &element.children {
        xml.text(&child.name, &child.text);
    }
}

fn texts(element: &Element<'_>) -> Vec<String> {
    let children = element.children.iter();
    children.map(|child| child.text.to_string()).collect()
}

/// A path and a query name at most one operation, on one address.
#[test]
fn paths_and_queries_name_at_most_one_operation() {
    let words = [
        "/",
        "//",
        "/b",
        "/b/k",
        "..",
        "%2F",
        "%ff",
        "%",
        "%00",
        "?",
        "&",
        "=",
        "+",
        "acl",
        "uploads",
        "uploadId",
        "partNumber=1",
        "list-type=2",
        "prefix=a",
        "X-Amz-Signature=1",
        "x-id=2",
        "versionId",
    ];
    let methods = [
        Method::GET,
        Method::PUT,
        Method::POST,
        Method::DELETE,
        Method::HEAD,
    ];
    fuzz_target!(|input: &[u8]| {
        let text = String::from_utf8_lossy(&spell(input, &words)).into_owned();
        let (path, parameters) = text.split_once('?').unwrap_or((&text, &text));
        let hosts = ["x", path];
        for address in hosts.map(|host| Address::parse(path, host, Some("x"))) {
            let Ok(address) = address else { continue };
            if let Address::Object(_, key) = &address {
                assert!((1..=1024).contains(&key.as_bytes().len()), "{text}");
            }
            let found = methods
                .iter()
                .map(|method| operation::identify(method, &address, parameters, &HeaderMap::new()));
            let found: Vec<_> = found
                .flatten()
                .map(|operation| format!("{operation:?}"))
                .collect();
            let different: BTreeSet<_> = found.iter().collect();
            assert_eq!(different.len(), found.len(), "{text}: {found:?}");
        }
        for (name, value) in query::pairs(parameters) {
            let again = format!("{}={}", query::encode(&name), query::encode(&value));
            assert_eq!(query::pairs(&again).next(), Some((name, value)), "{text}");
        }
        documents::tags_in_header(parameters, 10).ok();
    });
}

/// Times and headers with digests are read or refused.
#[test]
fn times_and_digests_are_read_or_refused() {
    let words = [
        "content-md5: ",
        "x-amz-checksum-crc32: ",
        "x-amz-checksum-sha256: ",
        "x-amz-trailer: ",
        "x-amz-sdk-checksum-algorithm: ",
        "x-amz-checksum-",
        "CRC32",
        "y/Q5Jg==",
        "=",
        "\n",
        "2013",
        "-05",
        "-24",
        "T",
        "00",
        ":",
        "Z",
        ".",
        "20130524T000000Z",
    ];
    fuzz_target!(|input: &[u8]| {
        let text = spell(input, &words);
        if let Ok(digests) = Digests::expect(&headers(&text), Payload::Unsigned) {
            let mut hashing = Hashing::new(digests);
            let verify = async {
                hashing.add(text.clone().into()).await;
                let trailers = [("x-amz-checksum-crc32".into(), "y/Q5Jg==".into())];
                hashing.verify(&trailers).await.ok();
            };
            verify
                .now_or_never()
                .expect("without a runtime, all jobs run inline");
        }
        let text = String::from_utf8_lossy(&text);
        let earliest = -62_135_596_800; // The year 1.
        for time in [
            time::parse_stamp(&text),
            time::parse_rfc3339(&text),
            time::parse_http_date(&text),
        ] {
            assert!(time.is_none_or(|time| time >= earliest), "{text}");
        }
    });
}
