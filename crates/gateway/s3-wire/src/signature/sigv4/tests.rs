//! Tests of signatures, and examples that other tests share.

use domain::sigv4::signing_key;

use super::*;

/// The examples in the reference of S3 use this key.
pub(crate) const KEY: &str = "AKIAIOSFODNN7EXAMPLE";
pub(crate) const SECRET: &[u8] = b"wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";
/// 2013-05-24, midnight.
pub(crate) const NOW: i64 = 1_369_353_600;
const EMPTY: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
const HOST: &str = "examplebucket.s3.amazonaws.com";

pub(crate) fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
    let pairs = pairs.iter().map(|(name, value)| {
        let name = http::HeaderName::from_static(name);
        (name, value.parse().unwrap())
    });
    pairs.collect()
}

/// Writes the header `Authorization`.
pub(crate) fn authorization(signed_headers: &str, signature: &str) -> String {
    format!(
        "AWS4-HMAC-SHA256 Credential={KEY}/20130524/us-east-1/s3/aws4_request,\
         SignedHeaders={signed_headers},Signature={signature}"
    )
}

/// Signs a request as a client would. `key` is the id of the access key and its secret.
fn sign(
    method: &str,
    target: (&str, &str),
    headers: &mut HeaderMap,
    key: (&str, &[u8]),
    now_ms: u64,
) {
    sign_as(Spelling::Uniform, method, target, headers, key, now_ms);
}

fn sign_as(
    spelling: Spelling,
    method: &str,
    (path, query): (&str, &str),
    headers: &mut HeaderMap,
    (id, secret): (&str, &[u8]),
    now_ms: u64,
) {
    let stamp = domain::timestamp::stamp(now_ms);
    headers.insert("x-amz-date", stamp.parse().unwrap());
    headers.insert("x-amz-content-sha256", "UNSIGNED-PAYLOAD".parse().unwrap());
    let mut names: Vec<&str> = headers.keys().map(|name| name.as_str()).collect();
    names.sort();
    let signature = "0".repeat(64);
    let authorization = format!(
        "AWS4-HMAC-SHA256 \
        Credential={id}/{}/us-east-1/s3/aws4_request,SignedHeaders={},Signature={signature}",
        &stamp[..8],
        names.join(";")
    );
    headers.insert("authorization", authorization.parse().unwrap());
    let request = Request {
        method,
        path,
        query,
        headers,
    };
    let unsigned = Signature::find(&request).unwrap().unwrap();
    let hash = hex(&Sha256::digest(unsigned.canonical(&request, spelling)));
    let lines = [ALGORITHM, &unsigned.stamp, &unsigned.scope, &hash].join("\n");
    let found = hex(&domain::sigv4::hmac(
        &signing_key(secret, &unsigned.scope),
        lines.as_bytes(),
    ));
    let signed = authorization.replace(&signature, &found);
    headers.insert("authorization", signed.parse().unwrap());
}

fn check(request: &Request<'_>, now: i64) -> std::result::Result<(), Code> {
    let found = Signature::find(request).map_err(|error| error.code)?;
    let found = found.ok_or(Code::AccessDenied)?;
    assert_eq!(found.access_key(), KEY);
    let verified = found.verify(request, SECRET, Some("us-east-1"), now);
    verified.map(drop).map_err(|error| error.code)
}

/// The four examples of the reference, and their signatures.
#[test]
fn accepts_the_examples_of_the_reference() {
    const BODY: &str = "44ce7dd67c959e0d3524ffac1771dfbba87d2b6b4b4e99e42034a8b803f8b072";
    #[rustfmt::skip]
 let table = [
        ("GET", "/test.txt", "", &[
            ("range", "bytes=0-9"), ("x-amz-content-sha256", EMPTY), ("x-amz-date", "20130524T000000Z"),
        ] as &[(&'static str, &str)], "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"),
        ("PUT", "/test%24file.text", "", &[
            ("date", "Fri, 24 May 2013 00:00:00 GMT"), ("x-amz-content-sha256", BODY),
            ("x-amz-date", "20130524T000000Z"), ("x-amz-storage-class", "REDUCED_REDUNDANCY"),
        ], "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd"),
        ("GET", "/", "lifecycle", &[
            ("x-amz-content-sha256", EMPTY), ("x-amz-date", "20130524T000000Z"),
        ], "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543"),
        ("GET", "/", "max-keys=2&prefix=J", &[
            ("x-amz-content-sha256", EMPTY), ("x-amz-date", "20130524T000000Z"),
        ], "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7"),
    ];
    for (method, path, query, signed, signature) in table {
        let mut names = vec!["host"];
        names.extend(signed.iter().map(|(name, _)| *name));
        names.sort();
        let authorization = authorization(&names.join(";"), signature);
        let mut headers = headers(signed);
        headers.insert("host", HOST.parse().unwrap());
        headers.insert("authorization", authorization.parse().unwrap());
        let request = Request {
            method,
            path,
            query,
            headers: &headers,
        };
        assert_eq!(check(&request, NOW), Ok(()), "{method} {path}?{query}");

        let skewed = Err(Code::RequestTimeTooSkewed);
        assert_eq!(check(&request, NOW + 901), skewed);
        assert_eq!(check(&request, NOW - 901), skewed);
        let other = Request {
            method: "DELETE",
            ..request
        };
        assert_eq!(check(&other, NOW), Err(Code::SignatureDoesNotMatch));
        let other = Request {
            path: "/other",
            ..request
        };
        assert_eq!(check(&other, NOW), Err(Code::SignatureDoesNotMatch));
        let other = Request {
            query: "acl",
            ..request
        };
        assert_eq!(check(&other, NOW), Err(Code::SignatureDoesNotMatch));

        let mut more = headers.clone();
        more.insert("x-amz-acl", "public-read".parse().unwrap());
        let other = Request {
            headers: &more,
            ..request
        };
        assert_eq!(check(&other, NOW), Err(Code::AccessDenied), "not signed");
    }
}

#[test]
fn accepts_the_presigned_example_until_it_expires() {
    let query = "X-Amz-Algorithm=AWS4-HMAC-SHA256\
        &X-Amz-Credential=AKIAIOSFODNN7EXAMPLE%2F20130524%2Fus-east-1%2Fs3%2Faws4_request\
        &X-Amz-Date=20130524T000000Z&X-Amz-Expires=86400&X-Amz-SignedHeaders=host\
        &X-Amz-Signature=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404";
    let headers = headers(&[("host", HOST)]);
    let request = Request {
        method: "GET",
        path: "/test.txt",
        query,
        headers: &headers,
    };
    for (now, expected) in [
        (NOW - 901, Err(Code::RequestTimeTooSkewed)),
        (NOW - 900, Ok(())),
        (NOW + 86_400, Ok(())),
        (NOW + 86_401, Err(Code::AccessDenied)),
    ] {
        assert_eq!(check(&request, now), expected, "{}", now - NOW);
    }

    for (old, new, expected) in [
        ("Expires=86400", "Expires=0", Code::AccessDenied),
        ("Expires=86400", "Expires=-7", Code::AccessDenied),
        ("Expires=86400", "Expires=609901", Code::AccessDenied),
        (
            "Expires=86400",
            "Expires=86401",
            Code::SignatureDoesNotMatch,
        ),
        ("us-east-1", "eu-west-1", Code::AuthorizationHeaderMalformed),
        ("%2Fs3%2F", "%2Fsqs%2F", Code::AuthorizationHeaderMalformed),
        (
            "&X-Amz-Date=20130524T000000Z",
            "",
            Code::AuthorizationQueryParametersError,
        ),
        (
            "SignedHeaders=host",
            "SignedHeaders=date",
            Code::AccessDenied,
        ),
    ] {
        let query = query.replace(old, new);
        let request = Request {
            query: &query,
            ..request
        };
        assert_eq!(check(&request, NOW), Err(expected), "{new}");
    }
}

#[test]
fn a_tab_is_signed_as_itself_or_as_a_space() {
    for (signed, sent, expected) in [
        ("a\tb", "a\tb", Ok(())),
        ("a b", "a\tb", Ok(())),
        ("a b", "a \t\t b", Ok(())),
        ("ab", "a\tb", Err(Code::SignatureDoesNotMatch)),
        ("a\tb", "a b", Err(Code::SignatureDoesNotMatch)),
    ] {
        let mut headers = headers(&[("host", HOST), ("x-amz-meta-note", signed)]);
        let now_ms = NOW as u64 * 1000;
        sign("PUT", ("/b/k", ""), &mut headers, (KEY, SECRET), now_ms);
        headers.insert("x-amz-meta-note", sent.parse().unwrap());
        let request = Request {
            method: "PUT",
            path: "/b/k",
            query: "",
            headers: &headers,
        };
        assert_eq!(check(&request, NOW), expected, "{signed:?} {sent:?}");
    }
}

/// Signs a request for an object as a client with this spelling would.
fn signed(path: &str, query: &str, spelling: Spelling) -> HeaderMap {
    let mut headers = headers(&[("host", HOST)]);
    let now_ms = NOW as u64 * 1000;
    sign_as(
        spelling,
        "GET",
        (path, query),
        &mut headers,
        (KEY, SECRET),
        now_ms,
    );
    headers
}

#[test]
fn spelling_of_paths_and_queries_does_not_matter() {
    let headers = signed(
        "/b/a~b%20%C3%BC",
        "prefix=x%20y%2Fz&marker=",
        Spelling::Uniform,
    );
    for (path, query) in [
        ("/b/a~b%20%C3%BC", "prefix=x%20y%2Fz&marker="),
        ("/b/a%7eb%20%c3%bc", "marker&prefix=x+y/z"),
        ("/%62/a~b%20%C3%BC", "&marker=&&prefix=x%20y%2fz"),
    ] {
        let request = Request {
            method: "GET",
            path,
            query,
            headers: &headers,
        };
        assert_eq!(check(&request, NOW), Ok(()), "{path}?{query}");
    }

    let (path, query) = ("/b/a*b=(c)", "prefix=a*b");
    let headers = signed(path, query, Spelling::AsSent);
    let request = Request {
        method: "GET",
        path,
        query,
        headers: &headers,
    };
    assert_eq!(check(&request, NOW), Ok(()), "as sent");
}

#[test]
fn a_wrong_region_is_corrected() {
    let refused = check_scope(
        "20130524/eu/s3/aws4_request",
        "20130524T000000Z",
        Some("us"),
        S3,
    );
    assert_eq!(
        refused.unwrap_err().headers.pop(),
        Some((REGION, "us".to_string()))
    );
}

#[test]
fn requests_without_a_complete_signature_are_refused() {
    let right = signed("/b/k", "", Spelling::Uniform);
    fn request(headers: &HeaderMap) -> Request<'_> {
        Request {
            method: "GET",
            path: "/b/k",
            query: "",
            headers,
        }
    }
    assert_eq!(check(&request(&right), NOW), Ok(()));
    assert_eq!(Signature::find(&request(&HeaderMap::new())), Ok(None));

    let good = right["authorization"].to_str().unwrap().to_string();
    let signed_by_two = format!("AWS {KEY}:c2lnbmF0dXJl");
    #[rustfmt::skip]
    let table = [
        ("authorization", "".to_string(), Code::AccessDenied),
        ("authorization", "\t".to_string(), Code::AccessDenied),
        ("authorization", signed_by_two, Code::AccessDenied),
        ("authorization", good.replace("Credential", "C"), Code::AuthorizationHeaderMalformed),
        ("authorization", good.replace("/s3/", "/"), Code::AuthorizationHeaderMalformed),
        ("authorization", good.replace("/20130524/", "/20130525/"), Code::AuthorizationHeaderMalformed),
        ("authorization", good.replace("Signature=", "Signature=x"), Code::SignatureDoesNotMatch),
        ("x-amz-date", "yesterday".to_string(), Code::AccessDenied),
        ("x-amz-content-sha256", "x".to_string(), Code::InvalidArgument),
        ("x-amz-content-sha256", "STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD".to_string(), Code::NotImplemented),
        ("x-amz-content-sha256", EMPTY.to_string(), Code::SignatureDoesNotMatch),
        ("host", "other".to_string(), Code::SignatureDoesNotMatch),
    ];
    for (name, value, expected) in table {
        let mut headers = right.clone();
        headers.insert(name, value.parse().unwrap());
        assert_eq!(
            check(&request(&headers), NOW),
            Err(expected),
            "{name}: {value}"
        );
    }
    for name in ["x-amz-date", "x-amz-content-sha256"] {
        let mut headers = right.clone();
        headers.remove(name);
        assert!(check(&request(&headers), NOW).is_err(), "without {name}");
    }
    let in_both = Request {
        query: "X%2DAmz-Signature=1",
        ..request(&right)
    };
    assert_eq!(check(&in_both, NOW), Err(Code::InvalidArgument));
}

#[test]
fn repeated_signed_headers_are_refused() {
    for (names, expected) in [
        ("a;host", Code::SignatureDoesNotMatch),
        ("a;a;host", Code::AuthorizationHeaderMalformed),
        ("a;host;A", Code::AuthorizationHeaderMalformed),
    ] {
        let mut headers = signed("/b/k", "", Spelling::Uniform);
        let names = format!("{names};x-amz-content-sha256;x-amz-date");
        let forged = authorization(&names, &"0".repeat(64));
        headers.insert("authorization", forged.parse().unwrap());
        let request = Request {
            method: "GET",
            path: "/b/k",
            query: "",
            headers: &headers,
        };
        assert_eq!(check(&request, NOW), Err(expected), "{names}");
    }
}

#[test]
fn an_error_does_not_repeat_the_key_of_a_client() {
    let name = "X-Amz-Server-Side-Encryption-Customer-Key";
    let shown = super::without_secrets(format!("GET\n/\na=b&{name}=secret\nhost:h").as_bytes());
    assert_eq!(shown, format!("GET\n/\na=b&{name}=(hidden)\nhost:h"));
}

#[test]
fn values_of_a_repeated_parameter_can_be_signed_in_their_order() {
    let query = "ping=10&events=b&events=a";
    assert_eq!(
        canonical_query(query, Spelling::Uniform),
        "events=a&events=b&ping=10"
    );
    assert_eq!(
        canonical_query(query, Spelling::AsSent),
        "events=b&events=a&ping=10"
    );
}

#[test]
fn a_wrong_signature_names_the_header_that_a_proxy_has_touched() {
    #[rustfmt::skip]
    let table = [
        // header, value after the proxy, in the message, blames the secret
        ("accept-encoding", None, "the header accept-encoding, which has not arrived", false),
        ("content-type", None, "the header content-type, which has not arrived", false),
        ("accept-encoding", Some("gzip"), "keep the signed header accept-encoding", true),
    ];
    for (name, arrived, expected, blames_secret) in table {
        let mut headers = headers(&[("host", HOST), (name, "identity")]);
        sign(
            "GET",
            ("/", ""),
            &mut headers,
            (KEY, SECRET),
            NOW as u64 * 1000,
        );
        match arrived {
            Some(value) => headers.insert(name, value.parse().unwrap()),
            None => headers.remove(name),
        };
        let request = Request {
            method: "GET",
            path: "/",
            query: "",
            headers: &headers,
        };
        let signature = Signature::find(&request).unwrap().unwrap();
        let error = signature.verify(&request, SECRET, None, NOW).err().unwrap();
        assert_eq!(error.code, Code::SignatureDoesNotMatch);
        assert!(error.message.contains(expected), "{error}");
        assert_eq!(error.message.contains("secret"), blames_secret, "{error}");
    }
}

#[test]
fn error_names_the_method_that_the_signature_fits() {
    for (signed, sent, secret, is_named) in [
        ("HEAD", "GET", SECRET, true),
        ("GET", "HEAD", SECRET, true),
        ("PUT", "GET", SECRET, true),
        ("PUT", "POST", SECRET, true),
        ("HEAD", "GET", b"wrong".as_slice(), false),
    ] {
        let mut headers = headers(&[("host", HOST)]);
        let now_ms = NOW.cast_unsigned() * 1000;
        sign(signed, ("/a", ""), &mut headers, (KEY, secret), now_ms);
        let request = Request {
            method: sent,
            path: "/a",
            query: "",
            headers: &headers,
        };
        let found = Signature::find(&request).unwrap().unwrap();
        let error = found.verify(&request, SECRET, None, NOW).err().unwrap();
        assert_eq!(error.code, Code::SignatureDoesNotMatch);
        let detail = ("SignedMethod", signed.to_string());
        assert_eq!(error.details.contains(&detail), is_named, "{signed} {sent}");
    }
}
