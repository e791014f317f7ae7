//! Serves the S3 requests of an import from the files on MinIO's drives (its *volume*). Only this
//! process can send these requests.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use bootstrap::real_disk::RealDisk;
use bytes::Bytes;
use client::Endpoint;
use futures_util::future::BoxFuture;
use futures_util::{Stream, TryStreamExt};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use platform::disk;
use s3_wire::address::Address;
use s3_wire::query;
use s3_wire::xml::{NAMESPACE, XmlWriter};
use server::extension::InMemory;
use tokio::sync::Semaphore;
use transfer::SkipSyntax;
use transfer::remote::{Credentials, Remote, Settings, Shortcut};

use super::Volume;
use super::listing::{Listings, Wanted};
use super::xl_meta::{HOLD, MODE, Object, TAGS, UNTIL, Version};
use crate::policy;

/// Maximum time without a byte. A page of a list reads a thousand files, perhaps over NFS.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The subresources of a bucket, and the names of their documents in its settings.
const SUBRESOURCES: [(&str, &str); 7] = [
    ("encryption", "EncryptionConfigXML"),
    ("lifecycle", "LifecycleConfigXML"),
    ("object-lock", "ObjectLockConfigXML"),
    ("policy", "PolicyConfigJSON"),
    ("replication", "ReplicationConfigXML"),
    ("tagging", "TaggingConfigXML"),
    ("versioning", "VersioningConfigXML"),
];

/// Maximum number of short objects that are read at once. Each has all its `xl.meta` in memory.
const MAX_READS: usize = 16;

type Query = HashMap<String, String>;

struct Source {
    volume: Arc<Volume>,
    listings: Listings,
    reads: Semaphore,
    skip_syntax: SkipSyntax,
}

impl Volume {
    /// Returns a client for a store with the contents of this volume. Its errors advise in
    /// `skip_syntax` how to leave out an unreadable object.
    pub fn remote(self: &Arc<Self>, skip_syntax: SkipSyntax) -> Remote {
        let source = Arc::new(Source {
            volume: self.clone(),
            listings: Listings::default(),
            reads: Semaphore::new(MAX_READS),
            skip_syntax,
        });
        let router = Router::new().fallback(respond).with_state(source.clone());
        let endpoint = Endpoint::at(&format!("{}.invalid", self.drives.id), false);
        Remote::new(Settings {
            name: format!("the volume {}", self.shown(" ")),
            endpoint: endpoint.expect("the id has only digits and dashes"),
            connector: Arc::new(InMemory(router)),
            credentials: Credentials::fixed("volume".into(), "unchecked".into()),
            region: bootstrap::client_file::DEFAULT_REGION.into(),
            is_virtual: Some(false),
            bucket: None,
            timeout: TIMEOUT,
        })
        .with_shortcut(source)
        .with_dialect(policy::DIALECT)
    }
}

impl Shortcut for Source {
    fn read(&self, bucket: &str, key: &str, id: &str) -> BoxFuture<'_, Option<(HeaderMap, Bytes)>> {
        let volume = self.volume.clone();
        let skip_syntax = self.skip_syntax;
        let [bucket, key, id] = [bucket, key, id].map(String::from);
        let read = move || {
            let version = find(&volume, &bucket, &key, Some(&id), skip_syntax).ok()??;
            let object = version
                .object
                .filter(|object| object.size <= transfer::remote::SHORT_BYTES)?;
            let blocks: Result<Vec<_>> = object.read(0..object.size).collect();
            Some((headers(&object).ok()?, Bytes::from(blocks.ok()?.concat())))
        };
        Box::pin(async move {
            let _permit = self.reads.acquire().await.ok()?;
            disk::run(&RealDisk, move || Ok(read())).await.ok()?
        })
    }
}

async fn respond(State(source): State<Arc<Source>>, request: Request) -> Response {
    let (parts, _) = request.into_parts();
    let read = disk::run(&RealDisk, move || Ok(source.respond(&parts))).await;
    // Use a status that the client does not retry, as it would retry a server error.
    let failed = |error| refusal(StatusCode::CONFLICT, "Unreadable", &format!("{error:#}"));
    let response = read
        .unwrap_or_else(|error| Err(error.into()))
        .unwrap_or_else(failed);
    // The client recognizes a store by this header, whatever ETag an object has.
    ([("x-amz-request-id", "volume")], response).into_response()
}

impl Source {
    fn respond(&self, request: &Parts) -> Result<Response> {
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        let query = query::pairs(request.uri.query().unwrap_or_default());
        let query: Query = query
            .map(|(name, value)| (text(name), text(value)))
            .collect();
        let (bucket, key) = match Address::parse(request.uri.path(), "", None)? {
            Address::Service => return self.buckets(),
            Address::Bucket(bucket) => (bucket, None),
            Address::Object(bucket, key) => (bucket, Some(text(key.as_bytes().into()))),
        };
        if !self.volume.has_bucket(bucket.as_str()) {
            return Ok(missing("NoSuchBucket"));
        }
        if let Some(key) = key {
            return version(
                &self.volume,
                bucket.as_str(),
                &key,
                request,
                &query,
                self.skip_syntax,
            );
        }

        let has_versions = query.contains_key("versions");
        if !has_versions && !query.contains_key("list-type") {
            return self.setting(bucket.as_str(), &query);
        }
        let given = |name: &str| query.get(name).map_or("", String::as_str);
        let token = text(query::decode(given("continuation-token")));
        let wanted = Wanted {
            bucket: bucket.as_str().into(),
            prefix: given("prefix").into(),
            has_versions,
            after: if has_versions {
                given("key-marker").into()
            } else {
                token
            },
            after_version: given("version-id-marker").into(),
        };
        let page = self
            .listings
            .page(&self.volume, wanted, given("max-keys").parse().ok());
        Ok(page?.into_response())
    }

    fn buckets(&self) -> Result<Response> {
        let names = self.volume.buckets()?;
        Ok(document("ListAllMyBucketsResult", |xml| {
            xml.element("Buckets", |xml| {
                for name in names {
                    xml.element("Bucket", |xml| xml.text("Name", name));
                }
            });
        }))
    }

    fn setting(&self, bucket: &str, query: &Query) -> Result<Response> {
        let Some(subresource) = query.keys().next() else {
            return Ok(().into_response());
        };
        let mut settings = self.volume.settings(bucket)?;
        let name = SUBRESOURCES.iter().find(|entry| entry.0 == subresource);
        let stored = name.and_then(|entry| settings.remove(entry.1));
        Ok(match (subresource.as_str(), stored) {
            ("versioning", None) => document("VersioningConfiguration", |_| {}),
            (_, None) => missing("NoSuchConfiguration"),
            ("lifecycle", Some(text)) => match crate::lifecycle::translate(&text)?.document {
                Some(rules) => rules.into_response(),
                None => missing("NoSuchConfiguration"),
            },
            (_, Some(text)) => text.into_response(),
        })
    }
}

/// Returns the version with this id, or the newest one. Fails if it is known not to be readable.
fn find(
    volume: &Volume,
    bucket: &str,
    key: &str,
    id: Option<&str>,
    skip_syntax: SkipSyntax,
) -> Result<Option<Version>> {
    let mut all = volume.versions(bucket, key)?.into_iter();
    let found = all.find(|version| id.is_none_or(|id| id == version.id));
    let name = format!("{bucket}/{key}");
    if let Some(blocker) = found.as_ref().and_then(|version| version.blocker(&name)) {
        bail!(
            "{blocker}; pass {} to leave it out",
            skip_syntax.item(&blocker.item())
        );
    }
    Ok(found)
}

fn headers(object: &Object) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (name, value) in object
        .metadata
        .iter()
        .filter(|header| header.0 != "transfer-encoding")
    {
        let header = HeaderName::try_from(name)
            .ok()
            .zip(HeaderValue::from_bytes(value).ok());
        let (name, value) =
            header.with_context(|| format!("its metadata {name:?} is not a header"))?;
        headers.insert(name, value);
    }
    if let Some((name, value)) = &object.checksum {
        headers.insert(*name, value.parse()?);
    }
    Ok(headers)
}

/// Handles a request about a version of a key.
fn version(
    volume: &Arc<Volume>,
    bucket: &str,
    key: &str,
    request: &Parts,
    query: &Query,
    skip_syntax: SkipSyntax,
) -> Result<Response> {
    let asked = query.get("versionId").map(String::as_str);
    let found = find(volume, bucket, key, asked, skip_syntax)?;
    let (id, object) = match found.filter(|_| !query.contains_key("uploadId")) {
        Some(Version {
            id,
            object: Some(object),
            ..
        }) => (id, object),
        // A request for the id of a delete marker succeeds, which tells the import that the marker
        // still exists.
        Some(_) if asked.is_some() => return Ok(().into_response()),
        _ => return Ok(missing("NoSuchKey")),
    };
    if let Some(response) = property(&object, query) {
        return Ok(response);
    }

    let mut headers = headers(&object)?;
    let range = match (query.get("partNumber"), request.headers.get("range")) {
        // The import asks for a part only to learn its length, so the offset does not matter.
        (Some(number), _) => {
            let at = number.parse::<usize>()?.wrapping_sub(1);
            0..object.parts.get(at).context("it has no such part")?.1
        }
        (None, Some(range)) => {
            let ends = range.to_str()?.trim_start_matches("bytes=").split_once('-');
            let (first, last) = ends.context("expected a closed range")?;
            first.parse()?..object.size.min(last.parse::<u64>()? + 1)
        }
        (None, None) => 0..object.size,
    };
    headers.insert(
        "content-length",
        range.end.saturating_sub(range.start).into(),
    );
    let volume = volume.clone();
    let name = format!("{bucket}/{key}");
    // The client only sees that the connection breaks. Its next attempt gets the reason.
    let blocks =
        blocks(object, range).inspect_err(move |error| volume.note_damage(&name, &id, error));
    Ok((headers, Body::from_stream(blocks)).into_response())
}

/// Returns the response if the request is for the tags or a lock.
fn property(object: &Object, query: &Query) -> Option<Response> {
    Some(
        match query.keys().find(|name| *name != "versionId")?.as_str() {
            "tagging" => document("Tagging", |xml| {
                xml.element("TagSet", |xml| {
                    for (key, value) in query::pairs(object.text(TAGS)) {
                        xml.element("Tag", |xml| {
                            xml.text("Key", String::from_utf8_lossy(&key));
                            xml.text("Value", String::from_utf8_lossy(&value));
                        });
                    }
                });
            }),
            "retention" => document("Retention", |xml| {
                xml.text("Mode", object.text(MODE));
                xml.text("RetainUntilDate", object.text(UNTIL));
            }),
            "legal-hold" => document("LegalHold", |xml| xml.text("Status", object.text(HOLD))),
            _ => return None,
        },
    )
}

fn blocks(object: Object, range: Range<u64>) -> impl Stream<Item = Result<Bytes>> + Send {
    let object = Arc::new(object);
    let Range { start, end } = range;
    futures_util::stream::try_unfold(start, move |at| {
        let object = object.clone();
        async move {
            let read = move || object.read(at..end).next().transpose();
            let block = disk::run(&RealDisk, move || Ok(read())).await??;
            anyhow::Ok(block.map(|block| {
                let next = at + block.len() as u64;
                (block, next)
            }))
        }
    })
}

fn document(root: &str, content: impl FnOnce(&mut XmlWriter)) -> Response {
    XmlWriter::document(root, NAMESPACE, content).into_response()
}

fn missing(code: &str) -> Response {
    refusal(StatusCode::NOT_FOUND, code, "The volume does not have it.")
}

fn refusal(status: StatusCode, code: &str, message: &str) -> Response {
    let error = document("Error", |xml| {
        xml.text("Code", code);
        xml.text("Message", message);
    });
    (status, error).into_response()
}
