//! The S3 requests that the source serves: lists, reads, deletes, and the rules of a bucket.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::time::{Duration, UNIX_EPOCH};

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use domain::timestamp::rfc3339;
use futures_util::{StreamExt, stream};
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode};
use s3_wire::query::raw_pairs;
use s3_wire::xml::{NAMESPACE, XmlWriter};
use sim::process_id::ProcessId;

use super::{Original, Source, State};
use crate::operations::moving_in::VERSIONED;
use crate::operations::moving_in::model::Object;
use crate::operations::moving_in::oracle::{Delete, Oracle};
use crate::support::pass;

/// The time that each response takes.
const LATENCY: Duration = Duration::from_millis(2);

/// The keys on a page of a list. They are few, so that deletes fall between the pages.
const PAGE_KEYS: usize = 5;

/// A request.
struct Call<'a> {
    from: Option<ProcessId>,
    head: &'a Parts,
    bucket: &'a str,
    key: &'a str,
    query: BTreeMap<&'a str, &'a str>,
    now_ms: u64,
}

impl Source {
    pub(super) async fn respond(self, from: Option<ProcessId>, request: Request) -> Response {
        let head = request.into_parts().0;
        let mut response = self.execute(from, &head);
        let date = http_date(self.clock.wall_ms());
        let headers = response.headers_mut();
        headers.insert("date", date.parse().unwrap());
        headers.insert("x-amz-request-id", HeaderValue::from_static("1"));
        pass(LATENCY).await;
        response
    }

    fn execute(&self, from: Option<ProcessId>, head: &Parts) -> Response {
        let Some(oracle) = self.oracle.upgrade() else {
            return error(503, "ServiceUnavailable");
        };
        let path = &head.uri.path()[1..];
        let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
        oracle.check_request(from, head, !key.is_empty());
        let call = Call {
            from,
            head,
            bucket,
            key,
            query: raw_pairs(head.uri.query().unwrap_or_default()).collect(),
            now_ms: self.clock.wall_ms(),
        };

        let mut names = call.query.keys();
        let is_about_bytes = names.all(|name| *name == "versionId" || *name == "partNumber");
        let mut state = self.state();
        if bucket.is_empty() {
            state.list_buckets()
        } else if !state.buckets.contains_key(bucket) {
            error(404, "NoSuchBucket")
        } else if key.is_empty() {
            state.describe_bucket(&call)
        } else if !is_about_bytes {
            error(501, "NotImplemented")
        } else if head.method == Method::DELETE {
            state.delete(&call, &oracle)
        } else {
            state.read(&call, &oracle)
        }
    }
}

impl State {
    /// Returns the version that a request names, with its position among those of its key.
    fn find(&self, call: &Call<'_>) -> Option<(usize, Original)> {
        let originals = self.buckets[call.bucket].get(call.key)?;
        let nth = match call.parameter("versionId") {
            Some(id) => originals.iter().position(|original| original.id == id)?,
            None => originals.len() - 1,
        };
        Some((nth, originals[nth].clone()))
    }

    fn list_buckets(&self) -> Response {
        let document = XmlWriter::document("ListAllMyBucketsResult", NAMESPACE, |xml| {
            xml.element("Buckets", |xml| {
                for name in self.buckets.keys() {
                    xml.element("Bucket", |xml| xml.text("Name", name));
                }
            });
        });
        document.into_response()
    }

    fn describe_bucket(&self, call: &Call<'_>) -> Response {
        let has = |name: &str| call.parameter(name).is_some();
        if call.head.method == Method::HEAD {
            StatusCode::OK.into_response()
        } else if has("versions") || has("list-type") {
            self.list(call, has("versions"))
        } else if has("versioning") {
            let document = XmlWriter::document("VersioningConfiguration", NAMESPACE, |xml| {
                if call.bucket == VERSIONED {
                    xml.text("Status", "Enabled");
                }
            });
            document.into_response()
        } else if let Some(rule) = self.rule.filter(|rule| has(rule.subresource)) {
            match rule.document {
                Some(document) => document.into_response(),
                None => error(403, "AccessDenied"),
            }
        } else {
            error(501, "NotImplemented")
        }
    }

    fn list(&self, call: &Call<'_>, with_versions: bool) -> Response {
        let [root, position, next] = if with_versions {
            ["ListVersionsResult", "key-marker", "NextKeyMarker"]
        } else {
            [
                "ListBucketResult",
                "continuation-token",
                "NextContinuationToken",
            ]
        };
        let after = call.parameter(position).unwrap_or_default();
        let all = self.buckets[call.bucket].iter();
        let mut later = all.filter(|entry| entry.0.as_str() > after);
        let page = Vec::from_iter(later.by_ref().take(PAGE_KEYS));
        let is_truncated = later.next().is_some();

        let document = XmlWriter::document(root, NAMESPACE, |xml| {
            xml.text("IsTruncated", is_truncated);
            if is_truncated {
                xml.text(next, page[PAGE_KEYS - 1].0);
            }
            for (key, originals) in &page {
                for (nth, original) in originals.iter().rev().enumerate() {
                    let kind = match &original.object {
                        Some(_) if with_versions => "Version",
                        None if with_versions => "DeleteMarker",
                        Some(_) if nth == 0 => "Contents",
                        _ => continue,
                    };
                    xml.element(kind, |xml| {
                        xml.text("Key", key);
                        xml.text("LastModified", rfc3339(original.modified_ms));
                        if with_versions {
                            xml.text("VersionId", &original.id);
                            xml.text("IsLatest", nth == 0);
                        }
                        if let Some(object) = &original.object {
                            xml.text("ETag", format!("\"{}\"", original.etag));
                            xml.text("Size", object.bytes.len());
                        }
                    });
                }
            }
        });
        document.into_response()
    }

    fn read(&mut self, call: &Call<'_>, oracle: &Oracle) -> Response {
        let is_head = call.head.method == Method::HEAD;
        if let Some(object) = self.replacement.take_if(|_| is_head) {
            self.write(call.bucket, call.key, Some(object), call.now_ms);
        }

        let Some((_, original)) = self.find(call) else {
            let id = call.parameter("versionId");
            return error(404, id.map_or("NoSuchKey", |_| "NoSuchVersion"));
        };
        let Some(object) = &original.object else {
            let marker = [("x-amz-delete-marker", "true")];
            return (marker, error(405, "MethodNotAllowed")).into_response();
        };
        let etag = format!("\"{}\"", original.etag);
        if call.header("if-match").is_some_and(|wanted| wanted != etag) {
            return error(412, "PreconditionFailed");
        }

        let length = object.bytes.len();
        let range = call.range(object);
        let mut response = http::Response::builder()
            .header("etag", etag)
            .header("last-modified", http_date(original.modified_ms))
            .header("content-length", range.len());
        if range.len() < length {
            let text = format!("bytes {}-{}/{length}", range.start, range.end - 1);
            response = response
                .status(StatusCode::PARTIAL_CONTENT)
                .header("content-range", text);
        }
        if call.bucket == VERSIONED {
            response = response.header("x-amz-version-id", original.id.as_str());
        }
        if let Some(encryption) = object.encryption {
            response = response.header("x-amz-server-side-encryption", encryption);
        }
        if object.is_locked {
            response = response.header("x-amz-object-lock-legal-hold", "ON");
        }

        let mut body = Body::empty();
        if !is_head {
            oracle.note_download(&original.etag);
            body = self.download(object.bytes[range].to_vec());
        }
        response.body(body).unwrap()
    }

    fn download(&mut self, mut bytes: Vec<u8>) -> Body {
        self.downloads += 1;
        if self.damages {
            self.damaged_downloads += 1;
            for (byte, flips) in bytes.iter_mut().zip(self.damaged_downloads.to_le_bytes()) {
                *byte ^= flips;
            }
        }

        let pause = self.pause;
        let rest = Bytes::from(bytes.split_off(bytes.len() / 2));
        let first = stream::iter([Ok::<Bytes, io::Error>(Bytes::from(bytes))]);
        let second = stream::once(async move {
            pass(pause).await;
            Ok::<Bytes, io::Error>(rest)
        });
        Body::from_stream(first.chain(second))
    }

    fn delete(&mut self, call: &Call<'_>, oracle: &Oracle) -> Response {
        if let Some((nth, original)) = self.find(call) {
            let name = format!("{}/{} ({:?})", call.bucket, call.key, original.object);
            oracle.check_delete(&Delete {
                from: call.from,
                name: &name,
                etag: &original.etag,
                is_imported: original.is_imported,
                is_locked: original.is_locked(),
                is_oldest: nth == 0,
                lacks_id: call.bucket == VERSIONED && call.parameter("versionId").is_none(),
            });
            if self.refuses_deletes {
                return error(503, "ServiceUnavailable");
            }

            oracle.journal.note(format!("the store frees {name}"));
            self.remove(call.bucket, call.key, nth);
            self.freed += 1;
        }
        StatusCode::NO_CONTENT.into_response()
    }
}

impl Call<'_> {
    fn parameter(&self, name: &str) -> Option<&str> {
        self.query.get(name).copied()
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.head.headers.get(name)?.to_str().ok()
    }

    /// Returns the bytes of an object that the request asks for.
    fn range(&self, object: &Object) -> Range<usize> {
        let number = |text: &str| text.parse::<usize>().unwrap();
        let length = object.bytes.len();
        if let Some(part) = self.parameter("partNumber") {
            let start = (number(part) - 1) * object.part_bytes();
            start..length.min(start + object.part_bytes())
        } else if let Some(range) = self.header("range") {
            let (first, last) = range.trim_start_matches("bytes=").split_once('-').unwrap();
            number(first)..length.min(number(last) + 1)
        } else {
            0..length
        }
    }
}

fn error(status: u16, code: &str) -> Response {
    let status = StatusCode::from_u16(status).unwrap();
    (status, format!("<Error><Code>{code}</Code></Error>")).into_response()
}

fn http_date(ms: u64) -> String {
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(ms))
}
