//! Signs raw requests with SigV4, including those that a real client would not send.

use domain::sigv4::{AccessKey, Unsigned};
use http::HeaderMap;
use percent_encoding::{percent_decode_str, percent_encode};
use s3_wire::query::{ENCODED_PATH, encode, pairs};

/// Adds the date, and a signature of all headers. The body stays unsigned.
pub fn sign(
    method: &str,
    (path, query): (&str, &str),
    headers: &mut HeaderMap,
    (id, secret): (&str, &[u8]),
    now_ms: u64,
) {
    let stamp = domain::timestamp::stamp(now_ms);
    headers.insert("x-amz-date", stamp.parse().unwrap());
    headers.insert("x-amz-content-sha256", "UNSIGNED-PAYLOAD".parse().unwrap());

    let mut others: Vec<(&str, &[u8])> = headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_bytes()))
        .collect();
    // A request can have several hosts, and `authorize` appends the last one itself.
    let last_host = others.iter().rposition(|(name, _)| *name == "host");
    let (_, host) = others.remove(last_host.unwrap());

    let path: Vec<u8> = percent_decode_str(path).collect();
    let path = percent_encode(&path, ENCODED_PATH).to_string();
    let query: Vec<String> = pairs(query)
        .filter(|(name, _)| name != b"X-Amz-Signature")
        .map(|(name, value)| format!("{}={}", encode(&name), encode(&value)))
        .collect();
    let request = Unsigned {
        method,
        host: std::str::from_utf8(host).unwrap(),
        path: &path,
        query: &query,
        headers: &[],
        payload: None,
    };
    let key = AccessKey {
        id: id.into(),
        secret: secret.into(),
        region: "us-east-1".into(),
    };
    let authorization = key.authorize(&request, &others, now_ms);
    headers.insert("authorization", authorization.parse().unwrap());
}
