//! Sends the requests of the model over S3, and translates their responses.

use client::s3::S3Path;
use client::{NativeError, S3};
use http::{HeaderMap, HeaderName, Method};

use super::model::{Key, Request, Response};

const BUCKET: &str = "shared";

/// Sends a request once.
pub async fn send(s3: &S3, request: Request) -> Response {
    let (method, key, parameter) = route(request);
    let query = Vec::from_iter(parameter.map(|name| (name, "")));
    let target = S3Path {
        bucket: BUCKET,
        key: key.map_or("", name).as_bytes(),
        query: &query,
    };
    let response = s3.send_request(method, target, headers(request), body(request));
    match response.await {
        Ok((_, body)) => success(request, &String::from_utf8_lossy(&body)),
        Err(NativeError::Refused { status, code, .. }) if status.is_client_error() => {
            Response::Refused(code.to_string())
        }
        // A server cannot repeat a put by itself, because it does not keep the body.
        Err(NativeError::Refused { message, .. })
            if matches!(request, Request::Put(..))
                && message.contains("The settings of the bucket have changed") =>
        {
            Response::SendAgain
        }
        Err(error) => Response::Unknown(error.to_string()),
    }
}

fn name(key: Key) -> &'static str {
    match key {
        Key::A => "a",
        Key::B => "b",
    }
}

/// Returns the method, the object and the query parameter of a request.
fn route(request: Request) -> (Method, Option<Key>, Option<&'static str>) {
    match request {
        Request::CreateBucket => (Method::PUT, None, None),
        Request::DeleteBucket => (Method::DELETE, None, None),
        Request::ListObjects => (Method::GET, None, None),
        Request::BeginUpload => (Method::POST, Some(Key::A), Some("uploads")),
        Request::ListUploads => (Method::GET, None, Some("uploads")),
        Request::Put(key, _) | Request::Copy(_, key) => (Method::PUT, Some(key), None),
        Request::Get(key) => (Method::GET, Some(key), None),
        Request::Delete(key) => (Method::DELETE, Some(key), None),
        Request::SetTag(key, Some(_)) => (Method::PUT, Some(key), Some("tagging")),
        Request::SetTag(key, None) => (Method::DELETE, Some(key), Some("tagging")),
        Request::GetTag(key) => (Method::GET, Some(key), Some("tagging")),
        Request::SetPublic(key, _) => (Method::PUT, Some(key), Some("acl")),
        Request::GetPublic(key) => (Method::GET, Some(key), Some("acl")),
    }
}

fn headers(request: Request) -> HeaderMap {
    let pairs = match request {
        Request::Put(_, number) => vec![("x-amz-tagging", format!("n={number}"))],
        Request::Copy(source, _) => vec![
            ("x-amz-copy-source", format!("/{BUCKET}/{}", name(source))),
            ("x-amz-metadata-directive", "REPLACE".into()),
        ],
        Request::SetPublic(_, true) => vec![("x-amz-acl", "public-read".into())],
        Request::SetPublic(_, false) => vec![("x-amz-acl", "private".into())],
        _ => Vec::new(),
    };
    let header = |(name, value): (&'static str, String)| {
        let value = value.parse().expect("the values are ASCII");
        (HeaderName::from_static(name), value)
    };
    pairs.into_iter().map(header).collect()
}

fn body(request: Request) -> String {
    match request {
        Request::Put(_, number) => number.to_string(),
        Request::SetTag(_, Some(number)) => format!(
            "<Tagging><TagSet><Tag><Key>n</Key><Value>{number}</Value></Tag></TagSet></Tagging>"
        ),
        _ => String::new(),
    }
}

fn success(request: Request, body: &str) -> Response {
    let number = |text: &str| text.parse().expect("contents and tags are numbers");
    match request {
        Request::ListObjects => {
            let is_listed = |key: &Key| body.contains(&format!("<Key>{}</Key>", name(*key)));
            Response::Keys([Key::A, Key::B].into_iter().filter(is_listed).collect())
        }
        Request::ListUploads => Response::Uploads(body.matches("<Upload>").count()),
        Request::Get(_) => Response::Content(number(body)),
        Request::GetTag(_) => {
            let value = body.split_once("<Value>");
            let value = value.and_then(|(_, rest)| rest.split_once('<'));
            Response::Tag(value.map(|(text, _)| number(text)))
        }
        Request::GetPublic(_) => Response::Public(body.contains("AllUsers")),
        _ => Response::Done,
    }
}
