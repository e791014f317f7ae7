//! Handlers for PUT and DELETE of an object.

use api::routes;
use axum::Json;
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use domain::change::{WrittenChunk, WrittenStripe, WrittenUnits};
use domain::chunking::ChunkMode;
use domain::policy::Redundancy;
use domain::record::ObjectName;
use domain::view::ClusterView;
use domain::{ChunkId, Incarnation, NodeId, Scheme, etag, quorum};
use futures_util::StreamExt;
use objects::{BodyError, PutDone, PutRequest};
use platform::pace::TooSlow;
use serde::Serialize;
use serde_json::json;

use crate::reply::Failure;
use crate::request::{bad_argument, precondition, text};
use crate::state::Edge;

/// A chunk or shard in the response to a put.
#[derive(Serialize)]
struct ChunkJson {
    chunk_id: String,
    size: u32,
    replicas: Vec<String>,
}

/// Handles `PUT /v1/o/{bucket}/{key}`. Stores the body as a new version of the object.
pub(crate) async fn put(
    edge: &Edge,
    name: ObjectName,
    parts: &Parts,
    body: Body,
) -> Result<Response, Failure> {
    let mut names = parts.headers.keys().map(|name| name.as_str());
    if let Some(name) = names.find(|name| name.starts_with("x-amz-server-side-encryption")) {
        let why = format!("{name} belongs to the S3 API; here, the bucket's default decides");
        return Err(Failure::new(api::ErrorCode::NotImplemented, why));
    }
    let request = request(edge, &name, &parts.headers)?;
    // The bucket's storage policy, which chooses between copies and erasure coding, is needed here
    // only for the metrics. `Objects::put` resolves it again.
    let policy = edge.objects.resolve_put_policy(&request)?;
    let own_quorum = request.write_quorum.filter(|_| policy.scheme.is_none());

    edge.counts.put(policy.scheme.is_some(), own_quorum);
    let body = body
        .into_data_stream()
        .map(|frame| frame.map_err(body_error));
    let done = edge.objects.put(request, body).await?;
    Ok(render(edge, &name, done))
}

/// Converts an error of the request body, and distinguishes a slow sender from other failures.
fn body_error(error: axum::Error) -> BodyError {
    let mut cause: Option<&dyn std::error::Error> = Some(&error);
    while let Some(at) = cause {
        if let Some(slow) = at.downcast_ref::<TooSlow>() {
            return BodyError::TooSlow(slow.clone());
        }
        cause = at.source();
    }
    BodyError::Broken(error.to_string())
}

/// Handles `DELETE /v1/o/{bucket}/{key}`.
pub(crate) async fn delete(
    edge: &Edge,
    name: ObjectName,
    parts: &Parts,
) -> Result<Response, Failure> {
    let when = precondition(&parts.headers)?;
    edge.counts.delete();
    edge.objects.delete(&name, when).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

fn request(edge: &Edge, name: &ObjectName, headers: &HeaderMap) -> Result<PutRequest, Failure> {
    let keep = match text(headers, routes::HEADER_EC)?
        .map(str::trim)
        .filter(|text| !text.is_empty())
    {
        None => Redundancy::AsConfigured,
        Some("none") => Redundancy::Copies(edge.objects.settings().copies),
        Some(scheme) => {
            let scheme = scheme.parse::<Scheme>();
            Redundancy::Stripes(
                scheme.map_err(|error| bad_argument(format!("X-KVFS-EC: {error}")))?,
            )
        }
    };

    let write_quorum =
        match text(headers, routes::HEADER_W)?.filter(|wanted| !wanted.trim().is_empty()) {
            None => None,
            Some(wanted) => {
                let copies = edge
                    .objects
                    .resolve_native_policy(&name.bucket, keep, Some(1))?
                    .copies;
                let parsed = quorum::parse("X-KVFS-W", wanted, copies, 1);
                Some(parsed.map_err(|error| bad_argument(error.to_string()))?)
            }
        };

    let length = match text(headers, header::CONTENT_LENGTH.as_str())? {
        Some(length) => Some(
            length
                .parse()
                .map_err(|_| bad_argument(format!("Content-Length: not a length: {length:?}")))?,
        ),
        None => None,
    };

    Ok(PutRequest {
        name: name.clone(),
        length,
        content_type: text(headers, header::CONTENT_TYPE.as_str())?
            .unwrap_or("application/octet-stream")
            .to_string(),
        user_metadata: Vec::new(),
        when: precondition(headers)?,
        keep,
        accepts_store_scheme: accepts_store_scheme(headers)?,
        write_quorum,
        chunk_mode: chunk_mode(headers)?,
        make_bucket: true,
    })
}

fn accepts_store_scheme(headers: &HeaderMap) -> Result<bool, Failure> {
    match text(headers, routes::HEADER_STORE_EC)?.map(str::trim) {
        None | Some("false") => Ok(false),
        Some("true") => Ok(true),
        Some(other) => Err(bad_argument(format!(
            "X-KVFS-Store-EC: invalid value {other:?}; expected true or false"
        ))),
    }
}

/// Returns the chunking mode that the request asks for, if any.
fn chunk_mode(headers: &HeaderMap) -> Result<Option<ChunkMode>, Failure> {
    let Some(wanted) = text(headers, routes::HEADER_CHUNK_MODE)? else {
        return Ok(None);
    };
    let wrong = || {
        bad_argument(format!(
            "X-KVFS-Chunk-Mode: invalid mode {wanted:?}; expected fixed or cdc"
        ))
    };
    ChunkMode::parse(wanted.trim()).map(Some).ok_or_else(wrong)
}

fn render(edge: &Edge, name: &ObjectName, done: PutDone) -> Response {
    let view = edge.objects.view();
    let mut body = serde_json::json!({
        "bucket": name.bucket.as_str(),
        "key": name.key.to_string(),
        "size": done.size,
        "version": done.revision,
        "etag": done.etag,
    });

    match &done.units {
        WrittenUnits::Chunks(chunks) | WrittenUnits::Copies(_, chunks) => {
            body["chunk_size"] = edge.objects.settings().chunk_bytes.into();
            body["chunks"] = chunks
                .iter()
                .map(|chunk| json!(chunk_json(chunk, &view)))
                .collect();
        }
        WrittenUnits::Stripes(scheme, stripes) => {
            let shard_size = stripes.first().map_or(0, |stripe| stripe.shard_bytes);
            let k = scheme.data();
            let m = scheme.parity();
            body["ec"] =
                json!({ "k": k, "m": m, "shard_size": shard_size, "data_size": done.size });
            body["stripes"] = stripes
                .iter()
                .map(|stripe| stripe_json(stripe, &view))
                .collect();
            // For a long body, `stripes` may contain only the last stripes. So take the count from
            // the ETag, which encodes it.
            body["num_stripes"] = etag::chunks_of(&done.etag).into();
        }
    }

    let etag = (header::ETAG, format!("\"{}\"", done.etag));
    (StatusCode::CREATED, [etag], Json(body)).into_response()
}

fn chunk_json(written: &WrittenChunk, view: &ClusterView) -> ChunkJson {
    located(
        &written.chunk.id,
        written.chunk.length,
        &written.responses,
        view,
    )
}

fn stripe_json(written: &WrittenStripe, view: &ClusterView) -> serde_json::Value {
    let shards = written
        .shards
        .iter()
        .map(|shard| located(&shard.id, written.shard_bytes, &shard.responses, view));
    json!({
        "stripe_id": written.stripe.id.to_hex(),
        "data_len": written.stripe.length,
        "shards": shards.collect::<Vec<_>>(),
    })
}

fn located(
    id: &ChunkId,
    size: u32,
    responses: &[(NodeId, Incarnation)],
    view: &ClusterView,
) -> ChunkJson {
    let address =
        |(node, _): &(NodeId, Incarnation)| view.node(*node).map(|node| node.addr.clone());
    ChunkJson {
        chunk_id: id.to_hex(),
        size,
        replicas: responses.iter().filter_map(address).collect(),
    }
}
