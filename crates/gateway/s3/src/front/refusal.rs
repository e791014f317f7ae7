//! Answers to requests that are refused.

use std::time::Duration;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, header};
use axum::response::Response;
use futures_util::StreamExt;

use crate::wire::error::{Code, S3Error};
use crate::wire::xml::XmlWriter;

/// The bytes that are read from a body after the request was refused.
const DRAINED: usize = 1 << 20;

/// The longest time for that.
const DRAIN_WITHIN: Duration = Duration::from_secs(1);

/// Returns the response for an error. `id` is that of the request.
pub(super) fn refusal(parts: &Parts, id: &str, error: S3Error) -> Response {
    let has_body = parts.method != Method::HEAD && error.code != Code::NotModified;
    let document = document(&error, parts.uri.path(), id);
    let mut response = Response::new(if has_body {
        Body::from(document)
    } else {
        Body::empty()
    });
    *response.status_mut() = error.code.status();
    let headers = response.headers_mut();
    if has_body {
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/xml"),
        );
    }
    for (name, value) in error.headers {
        if let Ok(value) = HeaderValue::try_from(value) {
            headers.insert(name, value);
        }
    }
    response
}

/// Reads the rest of a short body, so that the connection can be used again.
pub(super) async fn drain(parts: &Parts, body: Body) {
    if parts.headers.contains_key(header::EXPECT) {
        return;
    }
    let read = async {
        let mut body = body.into_data_stream();
        let mut left = DRAINED;
        while let Some(Ok(frame)) = body.next().await {
            match left.checked_sub(frame.len()) {
                Some(rest) => left = rest,
                None => return,
            }
        }
    };
    // The server closes the connection of a slower client.
    tokio::time::timeout(DRAIN_WITHIN, read).await.ok();
}

/// Returns the document for an error. Clients print the id of the request, and operators find it in
/// the logs. `resource` is the path of the request.
fn document(error: &S3Error, resource: &str, request_id: &str) -> String {
    XmlWriter::document("Error", "", |xml| {
        xml.text("Code", error.code.name());
        xml.text("Message", &error.message);
        xml.text("Resource", resource);
        xml.text("RequestId", request_id);
        xml.text("HostId", request_id);
        for (name, text) in &error.details {
            xml.text(name, text);
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_documents() {
        let error = S3Error::new(Code::NoSuchKey, "no object \"a&b\"").detail("Region", "eu");
        assert_eq!(
            document(&error, "/bucket/a&b", "17"),
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Error><Code>NoSuchKey</Code>\
             <Message>no object &quot;a&amp;b&quot;</Message><Resource>/bucket/a&amp;b</Resource>\
             <RequestId>17</RequestId><HostId>17</HostId><Region>eu</Region></Error>"
        );
    }
}
