//! The HTTP interface of a data node: a table of endpoints, and a small handler for each.
//!
//! The router is built from [`ENDPOINTS`], and so is the test that calls every endpoint without the
//! cluster secret. Only `/healthz` needs no secret.
//!
//! A `PUT` contains the header `X-KVFS-Crc32c`. If it is absent, as in requests of `curl` or of the
//! older Go implementation, the node compares the SHA-256 of the body with the id. This takes 9 ms
//! for 16 MiB.
//!
//! Each put or touch gives the chunk a new *token*, and a delete must present the newest one. For
//! listings, chunk ids are divided into 256 *buckets* by their first byte. A *record* is a value in
//! the binary encoding of `domain::codec`.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use api::chunk_store::fetch::Fetch;
use api::chunk_store::{DiskHeaderUpdate, Held, MAX_BACKUP_LIST_BYTES, Stored};
use api::routes::{HEADER_CRC, HEADER_CRC_AROUND, HEADER_INCARNATION, HEADER_TOKEN};
use api::{ChunkError, ChunkStore};
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, delete, get, head, post, put};
use axum::{Json, Router};
use bootstrap::{Secret, peer_layer};
use domain::chunking::MAX_CHUNK_BYTES;
use domain::record::HoldingRow;
use domain::{ChunkId, Crc32c, NodeId, codec, id::hex};
use http::{HeaderMap, StatusCode, header};
use platform::Clock;
use serde_json::json;

use crate::frames;
use crate::node::{MAX_STAT_IDS, Node};
use crate::wire::{self, ChunkIdInPath, Failure, Format, NodeForCaller, Parameters};

/// The largest number of ids in a page of `/chunks`.
const MAX_PAGE: usize = 10_000;

/// The largest body of a request without a chunk. 4,096 ids as JSON fit.
const MAX_REQUEST_BYTES: u64 = 512 << 10;

/// Maximum size of a request to the log replica, the copy of recent metadata log entries on this
/// disk. The longest log entry has 4 MiB.
const MAX_LOG_REPLICA_REQUEST_BYTES: usize = 5 << 20;

/// An endpoint of the node.
pub struct Endpoint {
    /// Request method.
    pub method: &'static str,
    /// Path, with parameters in braces.
    pub path: &'static str,
    serve: fn() -> MethodRouter<Node>,
}

/// All endpoints that need the cluster secret.
#[rustfmt::skip]
pub const ENDPOINTS: [Endpoint; 21] = [
    Endpoint { method: "PUT", path: "/chunk/{id}", serve: || put(put_chunk) },
    Endpoint { method: "GET", path: "/chunk/{id}", serve: || get(get_chunk) },
    Endpoint { method: "HEAD", path: "/chunk/{id}", serve: || head(head_chunk) },
    Endpoint { method: "DELETE", path: "/chunk/{id}", serve: || delete(delete_chunk) },
    Endpoint { method: "POST", path: "/chunk/{id}/touch", serve: || post(touch_chunk) },
    Endpoint { method: "POST", path: "/chunk/{id}/verify", serve: || post(verify_chunk) },
    Endpoint { method: "POST", path: "/chunks/stat", serve: || post(stat) },
    Endpoint { method: "POST", path: "/chunks/fetch", serve: || post(fetch) },
    Endpoint { method: "GET", path: "/chunks", serve: || get(list) },
    Endpoint { method: "GET", path: "/chunks/merkle", serve: || get(merkle) },
    Endpoint { method: "GET", path: "/chunks/merkle/bucket", serve: || get(merkle_bucket) },
    Endpoint { method: "GET", path: "/chunks/deep", serve: || get(deep_scan) },
    Endpoint { method: "GET", path: "/chunks/tally", serve: || get(tally) },
    Endpoint { method: "GET", path: api::frames::PATH, serve: || get(frames::open) },
    Endpoint { method: "GET", path: "/node", serve: || get(status) },
    Endpoint { method: "POST", path: "/node/format", serve: || post(format) },
    Endpoint { method: "POST", path: "/node/witness", serve: || post(set_regression_counter) },
    Endpoint { method: "POST", path: "/node/restamp", serve: || post(update_disk_header) },
    Endpoint { method: "POST", path: "/node/backups", serve: || post(set_backups) },
    Endpoint { method: "GET", path: "/node/backups", serve: || get(backups) },
    Endpoint { method: "POST", path: "/node/tail", serve: || post(log_replica) },
];

/// Returns the router of a node: [`ENDPOINTS`], which need `secret`, and `/healthz`.
///
/// With `None`, all requests are accepted. Use that only on a loopback address.
pub fn router(node: Node, secret: Option<Secret>, clock: Arc<dyn Clock>) -> Router {
    let table = ENDPOINTS.iter().fold(Router::new(), |router, endpoint| {
        router.route(endpoint.path, (endpoint.serve)())
    });
    let inner = table
        .fallback(|| async { (StatusCode::NOT_FOUND, "there is nothing at this path\n") })
        .layer(from_fn(
            |reply_format: Format, request: Request, next: Next| async move {
                wire::as_asked(reply_format, next.run(request).await)
            },
        ))
        .with_state(node.clone());
    let (begun, ticking) = (clock.monotonic(), clock.clone());
    let health =
        get(move || async move { health(&node, ticking.monotonic().saturating_sub(begun)) });
    Router::new()
        .route("/healthz", health)
        .fallback_service(peer_layer::guard(inner, secret, clock))
}

fn health(node: &Node, uptime: Duration) -> Response {
    let (chunks, poisoned) = node.pulse();
    let state = match (node.identity(), poisoned) {
        (_, Some(_)) => "poisoned",
        (None, None) => "unformatted",
        (Some(_), None) => "ok",
    };
    let uptime_sec = uptime.as_secs_f64();
    Json(
        json!({"dn": name(node), "status": state, "uptime_sec": uptime_sec, "chunk_count": chunks}),
    )
    .into_response()
}

/// `PUT /chunk/{id}`: stores the body durably.
async fn put_chunk(
    NodeForCaller(node): NodeForCaller,
    ChunkIdInPath(id): ChunkIdInPath,
    request: Request,
) -> Result<Response, Failure> {
    let given = wire::crc(request.headers())?;
    let (bytes, share) = wire::body(&node, request, u64::from(MAX_CHUNK_BYTES)).await?;
    let crc = match given {
        Some(crc) => crc,
        None if id.names(&bytes) => Crc32c::of(&bytes),
        None => {
            return Err(ChunkError::Mismatch {
                id,
                what: "id".into(),
            }
            .into());
        }
    };

    let size = bytes.len();
    let stored = node.put_reserved(id, crc, bytes, share).await?;
    let (status, word) = if stored.present {
        (StatusCode::OK, "already-stored")
    } else {
        (StatusCode::CREATED, "stored")
    };

    Ok((
        status,
        vouch(stored),
        Json(json!({"dn": name(&node), "size": size, "status": word})),
    )
        .into_response())
}

/// `POST /chunk/{id}/touch`: generates a new token for the chunk, without reading it.
async fn touch_chunk(
    NodeForCaller(node): NodeForCaller,
    ChunkIdInPath(id): ChunkIdInPath,
) -> Result<Response, Failure> {
    let stored = node.touch(id).await?;
    Ok((
        vouch(stored),
        Json(json!({"dn": name(&node), "status": "touched"})),
    )
        .into_response())
}

/// `GET /chunk/{id}`: returns the chunk. With `Range` and `X-KVFS-Crc32c`, returns a verified part.
async fn get_chunk(
    NodeForCaller(node): NodeForCaller,
    ChunkIdInPath(id): ChunkIdInPath,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let crc = wire::crc(&headers)?;
    let plain = (header::CONTENT_TYPE, "application/octet-stream".to_owned());
    let Some(range) = asked_range(&headers)? else {
        let bytes = node.get_for_peer(id, crc).await?;
        let crc = crc.unwrap_or_else(|| Crc32c::of(&bytes));
        return Ok(([plain], [(HEADER_CRC, crc.to_string())], bytes).into_response());
    };

    let Some(crc) = crc else {
        return Err(Failure::bad(
            "a Range needs the whole chunk's X-KVFS-Crc32c, by which the node verifies what it \
            reads",
        ));
    };

    let found = node.part(id, crc, range.clone()).await?;
    let (first, last, length) = (range.start, range.end - 1, found.chunk_bytes);
    let place = format!("bytes {first}-{last}/{length}");
    let around = format!("{}-{}", found.part.before, found.part.after);
    Ok((
        StatusCode::PARTIAL_CONTENT,
        [plain, (header::CONTENT_RANGE, place)],
        [
            (HEADER_CRC, found.crc.to_string()),
            (HEADER_CRC_AROUND, around),
        ],
        found.part.bytes,
    )
        .into_response())
}

/// `HEAD /chunk/{id}`: returns length and token without reading the chunk.
async fn head_chunk(
    NodeForCaller(node): NodeForCaller,
    ChunkIdInPath(id): ChunkIdInPath,
) -> Result<Response, Failure> {
    let held = node
        .stat(&[id])
        .await?
        .pop()
        .ok_or(ChunkError::Missing { id })?;
    let length = [(header::CONTENT_LENGTH, held.length.to_string())];
    Ok((length, [(HEADER_TOKEN, held.token.to_string())]).into_response())
}

/// `DELETE /chunk/{id}?token=`: removes the chunk if this is its current token.
async fn delete_chunk(
    NodeForCaller(node): NodeForCaller,
    ChunkIdInPath(id): ChunkIdInPath,
    query: Parameters,
) -> Result<Response, Failure> {
    let expected = "the chunk's current token, such as 3.17, as HEAD or /chunks/stat gives it: \
                    a put or touch since then generates another one, and the chunk stays";
    node.delete(id, query.need("token", expected)?).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `POST /chunk/{id}/verify`: reads the chunk and compares it with its id.
async fn verify_chunk(
    NodeForCaller(node): NodeForCaller,
    reply_format: Format,
    ChunkIdInPath(id): ChunkIdInPath,
    query: Parameters,
) -> Result<Response, Failure> {
    let disk: Option<u8> = query.get("disk", "1 to read the disk, not the memory")?;
    node.verify(id, disk.is_some_and(|disk| disk > 0)).await?;
    Ok(reply_format.reply(&(), || json!({"dn": name(&node), "status": "verified"})))
}

/// `POST /chunks/stat`: returns length and token of the listed chunks that the node has. With
/// `lengths=0`, all lengths are 0.
async fn stat(
    NodeForCaller(node): NodeForCaller,
    reply_format: Format,
    query: Parameters,
    request: Request,
) -> Result<Response, Failure> {
    let (body, _share) = wire::body(&node, request, MAX_REQUEST_BYTES).await?;
    let ids = match reply_format {
        Format::Record => {
            codec::decode(&body).map_err(|error| Failure::bad(format!("a list of ids: {error}")))?
        }
        Format::Json => parse_ids(&body)?,
    };

    if ids.len() > MAX_STAT_IDS {
        return Err(Failure::bad(format!(
            "{} ids, at most {MAX_STAT_IDS} may be asked for at once",
            ids.len()
        )));
    }

    let held = if query.get::<u8>("lengths", "0 to read no lengths")? == Some(0) {
        let held = |(id, token)| Held {
            id,
            length: 0,
            token,
        };
        node.tokens(&ids).await?.into_iter().map(held).collect()
    } else {
        node.stat(&ids).await?
    };
    Ok(reply_format.reply(&held, || held.iter().map(show_held).collect::<Vec<_>>()))
}

/// `POST /chunks/fetch?bytes=`: makes this node get a missing file from other nodes, for a repair.
/// The body is a record of a `Fetch`, and `bytes` is the file's length.
async fn fetch(
    NodeForCaller(node): NodeForCaller,
    query: Parameters,
    request: Request,
) -> Result<Response, Failure> {
    let (body, _share) = wire::body(&node, request, MAX_REQUEST_BYTES).await?;
    let mut order: Fetch = codec::decode(&body).map_err(|error| {
        Failure::bad(format!(
            "fetch takes a record, which coordinators send: {error}"
        ))
    })?;
    order.file_bytes = query
        .get("bytes", "the length of the file")?
        .ok_or_else(|| Failure::bad(String::from("fetch needs `bytes`, the length of the file")))?;
    Ok(Format::Record.reply(&node.fetch(&order).await?, || ()))
}

/// `GET /chunks?after=&limit=`: returns a page of the ids of the node's chunks.
async fn list(
    NodeForCaller(node): NodeForCaller,
    reply_format: Format,
    query: Parameters,
) -> Result<Response, Failure> {
    let after = query.get("after", "a chunk id (64 lowercase hex digits)")?;
    let limit = query
        .get("limit", "a number of ids")?
        .unwrap_or(MAX_PAGE)
        .min(MAX_PAGE);
    let ids = node.inventory(after, limit).await?;
    Ok(reply_format.reply(&ids, || {
        let next = ids
            .last()
            .filter(|_| ids.len() == limit)
            .map(ChunkId::to_hex);
        let chunks: Vec<_> = ids.iter().map(|id| json!({"id": id.to_hex()})).collect();
        json!({"dn": name(&node), "count": ids.len(), "chunks": chunks, "next": next})
    }))
}

/// `GET /chunks/merkle`: returns the hashes of the 256 buckets, and one hash over them.
async fn merkle(
    NodeForCaller(node): NodeForCaller,
    reply_format: Format,
) -> Result<Response, Failure> {
    let summary = node.merkle().await?;
    Ok(reply_format.reply(&summary, || {
        let buckets = summary.buckets.iter().enumerate();
        let buckets =
            buckets.map(|(idx, (hash, n))| json!({"idx": idx, "hash": hex(hash), "count": n}));
        json!({
            "dn": name(&node),
            "root": hex(&summary.root),
            "total": summary.total,
            "buckets": buckets.collect::<Vec<_>>(),
        })
    }))
}

/// `GET /chunks/merkle/bucket?idx=`: returns the ids of one bucket.
async fn merkle_bucket(
    NodeForCaller(node): NodeForCaller,
    reply_format: Format,
    query: Parameters,
) -> Result<Response, Failure> {
    let idx = query.need("idx", "0..255")?;
    let ids = node.merkle_bucket(idx).await?;
    Ok(reply_format.reply(&ids, || {
        let chunks: Vec<_> = ids.iter().map(ChunkId::to_hex).collect();
        json!({"dn": name(&node), "idx": idx, "count": ids.len(), "chunks": chunks})
    }))
}

/// `GET /chunks/deep?idx=`: returns the ids and lengths of the chunks in one bucket. With the
/// parameter `newest`, the response has status 206 and is a binary `Listing` instead.
async fn deep_scan(
    NodeForCaller(node): NodeForCaller,
    reply_format: Format,
    query: Parameters,
) -> Result<Response, Failure> {
    let idx = query.need("idx", "0..255")?;
    if let Some(newest) = query.get("newest", "a number of chunks")? {
        let reply = Format::Record.reply(&node.listing(idx, newest).await?, || ());
        return Ok((StatusCode::PARTIAL_CONTENT, reply).into_response());
    }
    let held = node.deep_scan(idx).await?;
    Ok(reply_format.reply(&held, || {
        let chunks: Vec<_> = held.iter().map(show_held).collect();
        json!({"dn": name(&node), "idx": idx, "count": held.len(), "chunks": chunks})
    }))
}

/// `GET /chunks/tally?idx=`: returns the number, the total size and a digest of the files in each
/// bucket from `idx` on.
async fn tally(
    NodeForCaller(node): NodeForCaller,
    reply_format: Format,
    query: Parameters,
) -> Result<Response, Failure> {
    let idx = query.need("idx", "0..255")?;
    let tallies = node.tally(idx).await?;
    Ok(reply_format.reply(&tallies, || {
        let bucket = |tally: &HoldingRow| {
            let sum = format!("{:032x}", tally.sum);
            json!({"files": tally.files, "bytes": tally.bytes, "sum": sum})
        };
        let buckets: Vec<_> = tallies.iter().map(bucket).collect();
        json!({"dn": name(&node), "idx": idx, "buckets": buckets})
    }))
}

/// `GET /node`: returns identity and state of the node.
async fn status(
    NodeForCaller(node): NodeForCaller,
    reply_format: Format,
) -> Result<Response, Failure> {
    let status = node.status().await?;
    let domain = node
        .domain()
        .await?
        .map(|domain| [(api::routes::HEADER_DOMAIN, domain)]);
    let reply = reply_format.reply(&status, || {
        let who = status.identity.map(|who| {
            json!({
                "cluster": format!("{:032x}", who.cluster_id),
                "generation": who.generation,
                "incarnation": who.incarnation.to_string(),
                "boot": who.boot,
                "witness": who.regression_counter,
            })
        });
        json!({
            "dn": name(&node),
            "identity": who,
            "chunks": status.chunks,
            "poisoned": status.poisoned,
            "disk_wait_ms": status.disk_wait_ms,
            "free_bytes": status.free_bytes,
            "total_bytes": status.total_bytes,
            "reserve_bytes": status.reserve_bytes,
        })
    });
    Ok((domain, status.pass.map(wire::pass_header), reply).into_response())
}

/// `POST /node/format`: writes the disk header, the file that ties the disk to a cluster and a
/// node. The body is a record of the cluster id, the metadata's generation (which each restore
/// raises) and the node id.
async fn format(
    NodeForCaller(node): NodeForCaller,
    reply_format: Format,
    request: Request,
) -> Result<Response, Failure> {
    let (body, _share) = wire::body(&node, request, MAX_REQUEST_BYTES).await?;
    let (cluster_id, generation, id): (u128, u64, NodeId) =
        codec::decode(&body).map_err(|error| {
            Failure::bad(format!(
                "format takes a record, which the leader sends: {error}"
            ))
        })?;
    let identity = node.format(cluster_id, generation, id).await?;
    Ok(reply_format.reply(
        &identity,
        || json!({"dn": name(&node), "incarnation": identity.incarnation.to_string()}),
    ))
}

/// `POST /node/witness`: raises the regression counter in the disk header, by which the leader
/// detects a disk that was set back to an older copy. The body is a record with the new value.
async fn set_regression_counter(
    NodeForCaller(node): NodeForCaller,
    reply_format: Format,
    request: Request,
) -> Result<Response, Failure> {
    let (body, _share) = wire::body(&node, request, MAX_REQUEST_BYTES).await?;
    let regression_counter: u64 = codec::decode(&body).map_err(|error| {
        Failure::bad(format!(
            "witness takes a record, which coordinators send: {error}"
        ))
    })?;
    let identity = node.set_regression_counter(regression_counter).await?;
    Ok(reply_format.reply(
        &identity,
        || json!({"dn": name(&node), "witness": identity.regression_counter}),
    ))
}

/// `POST /node/restamp`: gives the disk a new random identity (its incarnation), and keeps its
/// chunks. The body is a record of a `DiskHeaderUpdate`.
async fn update_disk_header(
    NodeForCaller(node): NodeForCaller,
    reply_format: Format,
    request: Request,
) -> Result<Response, Failure> {
    let (body, _share) = wire::body(&node, request, MAX_REQUEST_BYTES).await?;
    let disk_header: DiskHeaderUpdate = codec::decode(&body).map_err(|error| {
        Failure::bad(format!(
            "restamp takes a record, which the leader sends: {error}"
        ))
    })?;
    let identity = node.update_disk_header(disk_header).await?;
    Ok(reply_format.reply(
        &identity,
        || json!({"dn": name(&node), "incarnation": identity.incarnation.to_string()}),
    ))
}

/// `POST /node/backups`: replaces the list of the backups of the metadata.
async fn set_backups(
    NodeForCaller(node): NodeForCaller,
    request: Request,
) -> Result<Response, Failure> {
    let (list, _share) = wire::body(&node, request, MAX_BACKUP_LIST_BYTES as u64).await?;
    node.set_backups(list).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `GET /node/backups`: returns the list of metadata backups, or 204 if there is none.
async fn backups(NodeForCaller(node): NodeForCaller) -> Result<Response, Failure> {
    let Some(list) = node.backups().await? else {
        return Ok(StatusCode::NO_CONTENT.into_response());
    };
    let plain = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((plain, list).into_response())
}

/// `POST /node/tail`: reads or changes the log replica. The body is a record of a
/// `LogReplicaRequest`.
async fn log_replica(
    NodeForCaller(node): NodeForCaller,
    request: Request,
) -> Result<Response, Failure> {
    // This body does not count against the node's limit of bytes in flight, so that chunk puts
    // cannot block the log replica. Memory stays bounded because only the leader sends these
    // requests, one at a time.
    let body = axum::body::to_bytes(request.into_body(), MAX_LOG_REPLICA_REQUEST_BYTES).await;
    let body = body.map_err(|error| Failure::bad(format!("reading the body: {error}")))?;
    let request = codec::decode(&body)
        .map_err(|error| Failure::bad(format!("expected a request about the tail: {error}")))?;
    Ok(Format::Record.reply(&node.log_replica(request).await?, || ()))
}

fn name(node: &Node) -> String {
    node.identity().map_or_else(
        || "unformatted".to_owned(),
        |identity| identity.node.to_string(),
    )
}

fn vouch(stored: Stored) -> [(&'static str, String); 2] {
    [
        (HEADER_TOKEN, stored.token.to_string()),
        (HEADER_INCARNATION, stored.incarnation.to_string()),
    ]
}

fn show_held(held: &Held) -> serde_json::Value {
    json!({"id": held.id.to_hex(), "size": held.length, "token": held.token.to_string()})
}

fn parse_ids(body: &[u8]) -> Result<Vec<ChunkId>, Failure> {
    let wrong = |error: &dyn std::fmt::Display| {
        Failure::bad(format!(
            "the body must be a JSON list of chunk ids: {error}"
        ))
    };
    let texts: Vec<String> = serde_json::from_slice(body).map_err(|error| wrong(&error))?;
    texts
        .iter()
        .map(|text| text.parse().map_err(|error| wrong(&error)))
        .collect()
}

/// Returns the range in the `Range` header. It must be a single range with a start and an end.
pub(crate) fn asked_range(headers: &HeaderMap) -> Result<Option<Range<u32>>, Failure> {
    let Some(value) = headers.get(header::RANGE) else {
        return Ok(None);
    };
    let bounds = value
        .to_str()
        .ok()
        .and_then(|text| text.strip_prefix("bytes=")?.split_once('-'));
    let range = bounds.and_then(|(first, last)| {
        Some(first.parse().ok()?..last.parse::<u32>().ok()?.checked_add(1)?)
    });
    match range.filter(|range| !range.is_empty()) {
        Some(range) => Ok(Some(range)),
        None => Err(Failure::bad(
            "Range must be one range with both ends, such as bytes=0-99",
        )),
    }
}
