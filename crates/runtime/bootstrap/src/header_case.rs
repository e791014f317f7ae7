//! Spells the standard headers of a response as AWS does, such as `Content-Length` and `ETag`.
//!
//! HTTP ignores the case of header names, and hyper writes them in lower case. But some S3 clients,
//! such as the AWS SDK for Java v1, recognize only AWS's spelling. Hyper's option for title case
//! would write `Etag` and `X-Amz-Meta-Name`, and boto3 would then report other metadata names.
//!
//! Hyper takes any other spelling only from a private extension, which it adds to the messages that
//! it parses for a proxy. So this module lets hyper parse a request that has all the headers, and
//! copies that request's extensions into each response. The cost of the copy grows with the number
//! of names, so a response that has only common headers gets a shorter list.

use std::cell::Cell;

use futures_util::FutureExt;
use http::header::{self, HeaderName};
use http::{Extensions, Request, Response};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;

/// The headers of ordinary puts and gets, and those that the server adds after the handler.
static COMMON: [(HeaderName, &str); 9] = [
    (header::ETAG, "ETag"),
    (header::VARY, "Vary"),
    (header::CONTENT_LENGTH, "Content-Length"),
    (header::CONTENT_TYPE, "Content-Type"),
    (header::LAST_MODIFIED, "Last-Modified"),
    (header::ACCEPT_RANGES, "Accept-Ranges"),
    (header::DATE, "Date"),
    (header::CONNECTION, "Connection"),
    (header::TRANSFER_ENCODING, "Transfer-Encoding"),
];

/// The other standard headers of S3's responses.
const RARE: [&str; 13] = [
    "Access-Control-Allow-Credentials",
    "Access-Control-Allow-Headers",
    "Access-Control-Allow-Methods",
    "Access-Control-Allow-Origin",
    "Access-Control-Expose-Headers",
    "Access-Control-Max-Age",
    "Cache-Control",
    "Content-Disposition",
    "Content-Encoding",
    "Content-Language",
    "Content-Range",
    "Expires",
    "Location",
];

/// Makes the server spell the standard headers of `response` as AWS does. All other names, such as
/// `x-amz-meta-name`, stay in lower case.
///
/// Call this when the handler has set its headers. It replaces the response's extensions.
pub fn spell_like_aws<B>(response: &mut Response<B>) {
    // Each thread has its own lists, because a copy updates a reference count for each name.
    thread_local! {
        static OF_COMMON: Extensions = parse_spellings(&[]);
        static OF_ALL: Extensions = parse_spellings(&RARE);
    }
    let is_common = |name: &HeaderName| {
        name.as_str().starts_with("x-") || COMMON.iter().any(|(common, _)| common == name)
    };
    *response.extensions_mut() = if response.headers().keys().all(is_common) {
        OF_COMMON.with(Extensions::clone)
    } else {
        OF_ALL.with(Extensions::clone)
    };
}

/// Returns the extensions of a request that has the common headers and those in `more`.
fn parse_spellings(more: &[&str]) -> Extensions {
    let mut head = String::from("PUT / HTTP/1.1\r\n");
    for name in COMMON.iter().map(|(_, name)| name).chain(more) {
        let is_encoding = name.eq_ignore_ascii_case(header::TRANSFER_ENCODING.as_str());
        head += name;
        head += if is_encoding {
            ": chunked\r\n"
        } else {
            ": 0\r\n"
        };
    }
    head += "\r\n";

    let parsed = Cell::new(Extensions::new());
    let service = service_fn(|request: Request<hyper::body::Incoming>| {
        parsed.set(request.into_parts().0.extensions);
        std::future::pending::<Result<Response<String>, std::convert::Infallible>>()
    });
    let stream = TokioIo::new(tokio::io::join(head.as_bytes(), Vec::new()));
    // The whole head is in memory, so the first poll calls the service. Nothing else is of
    // interest, not even the error for the missing body.
    let _ = hyper::server::conn::http1::Builder::new()
        .header_read_timeout(None)
        .preserve_header_case(true)
        .serve_connection(stream, service)
        .now_or_never();
    parsed.take()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::{ServerOptions, serve_stream};
    use axum::Router;
    use axum::body::Body;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio_util::sync::CancellationToken;

    /// Returns the header names that a client receives if a handler sets the headers `names`.
    async fn received(names: Vec<&'static str>, is_streamed: bool) -> Vec<String> {
        let handler = async move || {
            let mut response = Response::new(if is_streamed {
                let frames = [Ok::<_, std::io::Error>("hello")];
                Body::from_stream(futures_util::stream::iter(frames))
            } else {
                Body::from("hello")
            });
            for name in names {
                let name = HeaderName::from_bytes(name.as_bytes()).unwrap();
                response.headers_mut().insert(name, 1.into());
            }
            spell_like_aws(&mut response);
            response
        };
        let (mut client, server) = tokio::io::duplex(1 << 16);
        let router = Router::new().fallback(handler);
        let shutdown = CancellationToken::new();
        let options = ServerOptions::default();
        tokio::spawn(serve_stream(server, router, options, shutdown));

        let request = b"GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
        client.write_all(request).await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        let lines = response.lines().filter_map(|line| line.split_once(": "));
        let mut names: Vec<_> = lines.map(|(name, _)| name.to_string()).collect();
        names.sort();
        names
    }

    #[tokio::test]
    async fn only_standard_headers_get_capitals() {
        let common = vec!["ETag", "Last-Modified", "x-amz-meta-etag", "x-amz-id-2"];
        let rare = RARE.map(|name| vec![name, "ETag", "x-amz-meta-name"]);
        for names in rare.into_iter().chain([common]) {
            for (is_streamed, framing) in [(false, "Content-Length"), (true, "Transfer-Encoding")] {
                let mut expected = [&names[..], &["Connection", "Date", framing]].concat();
                expected.sort_unstable();
                assert_eq!(received(names.clone(), is_streamed).await, expected);
            }
        }
    }
}
