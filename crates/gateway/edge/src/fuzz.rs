//! Fuzz tests for input from clients: signatures, paths, ranges and conditions.

use api::conditions::{self, ConditionResult, ReadPart};
use axum::http::{HeaderMap, HeaderValue, header};
use domain::urlkey::{self, Presented, UrlKey, UrlKeyError};
use testkit::fuzz::spell;
use testkit::fuzz_target;

use crate::auth::query_pairs;
use crate::path::{self, Resource};

const NOW: i64 = 1_700_000_000;

/// A query is accepted if and only if it contains the correct signature.
#[test]
fn only_the_correct_signature_is_accepted() {
    let keys = ["v1", "v2"].map(|kid| UrlKey {
        kid: kid.into(),
        secret: format!("the secret of the key {kid}").into_bytes(),
        primary: kid == "v1",
        created_ms: 0,
    });

    let good = urlkey::sign(&keys[0].secret, "GET", b"/v1/o/b/k", NOW);
    let words = [
        "sig=",
        "exp=",
        "kid=",
        "v1",
        "v2",
        "&",
        "&&",
        "=",
        "%",
        "%26",
        "+",
        "-",
        "1700000000",
        "1699999999",
        "9223372036854775808",
        "-1",
        "SIG=",
        good.as_str(),
        &good[1..],
    ];
    fuzz_target!(|input: &[u8]| {
        let query = String::from_utf8_lossy(&spell(input, &words)).into_owned();
        let pairs: Vec<(String, String)> = query_pairs(&query).collect();
        let first = |name: &str| {
            pairs
                .iter()
                .find(|(key, _)| key == name)
                .map(|(_, value)| value.as_str())
        };
        let presented = Presented {
            sig: first("sig"),
            exp: first("exp"),
            kid: first("kid"),
        };
        let verdict = urlkey::verify(&keys, "GET", b"/v1/o/b/k", &presented, NOW);
        let right = first("sig") == Some(&good)
            && first("exp").and_then(|exp| exp.parse().ok()) == Some(NOW)
            && matches!(first("kid"), None | Some("v1"));
        assert_eq!(verdict.is_ok(), right, "{query}: {verdict:?}");
        assert_ne!(
            urlkey::verify(&[], "GET", b"/v1/o/b/k", &presented, NOW),
            Ok(()),
            "{query}"
        );
        if first("sig").is_none() {
            assert_eq!(verdict, Err(UrlKeyError::MissingSig), "{query}");
        }
    });
}

/// A path names at most one resource, and bucket names never contain a slash.
#[test]
fn paths_name_at_most_one_resource() {
    let words = [
        "/",
        "//",
        "/v1/o/",
        "/v1/list/",
        "/v1/b",
        "/v1/b/",
        "/healthz",
        "b",
        "..",
        ".",
        "%2F",
        "%2f",
        "%00",
        "%",
        "%25",
        "%zz",
    ];
    fuzz_target!(|input: &[u8]| {
        let raw = String::from_utf8_lossy(&spell(input, &words)).into_owned();
        for raw in [format!("/v1/o/b/{raw}"), format!("/v1/o/{raw}"), raw] {
            names_one_thing(&raw);
        }
    });
}

fn names_one_thing(raw: &str) {
    match path::parse(raw) {
        Ok(Resource::Object(name)) => {
            let rest = raw
                .strip_prefix("/v1/o/")
                .expect("only this route names objects");
            let (_, key) = rest.split_once('/').expect("a bucket and a key");
            assert_eq!(name.key.as_bytes(), path::decode(key), "{raw}");
            assert!((1..=1024).contains(&name.key.as_bytes().len()), "{raw}");
            assert!(
                !name.bucket.as_str().contains('/') && !name.bucket.as_str().is_empty(),
                "{raw}"
            );
        }
        Ok(Resource::List(bucket) | Resource::Bucket(bucket)) => {
            assert!(!bucket.as_str().contains('/'), "{raw}")
        }
        Ok(Resource::Health | Resource::Ready | Resource::Buckets) => {
            assert!(raw.len() <= 8, "{raw}")
        }
        Err(_) => {}
    }
}

/// Ranges are always within the object. Conditions are evaluated or rejected.
#[test]
fn ranges_are_within_the_object() {
    let words = [
        "bytes=",
        "bytes",
        "=",
        "-",
        "0",
        "1",
        "99",
        "4",
        "18446744073709551615",
        "18446744073709551616",
        ",",
        " ",
        "*",
        "\"",
        "\"tag\"",
        "W/",
        "Tue, 14 Nov 2023 22:13:20 GMT",
        "Mon, 01 Jan 0001 00:00:00 GMT",
    ];
    let names = [
        header::RANGE,
        header::IF_RANGE,
        header::IF_MATCH,
        header::IF_NONE_MATCH,
        header::IF_MODIFIED_SINCE,
        header::IF_UNMODIFIED_SINCE,
    ];
    fuzz_target!(|input: &[u8]| {
        let mut headers = HeaderMap::new();
        for (nth, piece) in input.split(|byte| *byte == 255).take(8).enumerate() {
            if let Ok(value) = HeaderValue::from_bytes(&spell(piece, &words)) {
                headers.append(names[nth % names.len()].clone(), value);
            }
        }
        let created = NOW as u64 * 1000;
        let part = ReadPart::wanted(&headers, "tag", created);
        for size in [0, 1, 5, 100, u64::MAX] {
            let range = part.of(size);
            assert!(
                range.is_none_or(|range| range.start <= range.end && range.end <= size),
                "{headers:?} of {size}"
            );
        }
        if !headers.contains_key(header::RANGE) {
            assert_eq!(part, ReadPart::Whole, "{headers:?}");
        }
        let verdict = conditions::evaluate(&headers, conditions::OBJECT, "tag", created);
        let write = crate::request::precondition(&headers);
        if headers
            .get(header::IF_MATCH)
            .is_some_and(|tags| tags == "*")
            && headers.get_all(header::IF_MATCH).iter().count() == 1
        {
            assert_ne!(verdict, ConditionResult::Failed, "{headers:?}");
        }
        if !headers.contains_key(header::IF_MATCH) && !headers.contains_key(header::IF_NONE_MATCH) {
            let has_date = headers.contains_key(header::IF_UNMODIFIED_SINCE);
            assert_eq!(write.is_err(), has_date, "{headers:?}");
        }
    });
}
