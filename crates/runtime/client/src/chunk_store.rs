//! Implements `ChunkStore` for a node in another process.
//!
//! Small chunks travel in *frames*, binary messages that share one connection. Long chunks use
//! *bulk connections*, each of which carries one chunk at a time. Everything else uses HTTP.
//!
//! All operations are idempotent, so they are retried if a connection breaks: a repeated put finds
//! its chunk, and a repeated delete finds it missing. Whole chunks are verified here with the
//! CRC-32C that the caller knows, because they can be damaged on the way. The caller must verify
//! parts (see [`ChunkPart`]).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ::http::{Method, StatusCode};
use admin_api::endpoints::responses::Failure;
use api::bulk;
use api::chunk_store::fetch::{FETCH_WITHIN, Fetch, Fetched};
use api::chunk_store::{
    CHUNK_TIMEOUT, ChunkPart, DiskHeaderUpdate, Held, Listing, MerkleSummary, NodeIdentity, Stored,
    check_backup_list, tokens_of,
};
use api::frames::{self, DiskOperation, DiskOutcome, DiskResult, Operation, Outcome, Recipient};
use api::log_replica::{LogReplicaContents, LogReplicaRequest};
use api::pass::{PassKind, Progress};
use api::routes::{
    HEADER_CRC, HEADER_CRC_AROUND, HEADER_INCARNATION, HEADER_PASS, HEADER_TOKEN, MEDIA_RECORD,
    QUERY_BACKGROUND, QUERY_BACKUP, QUERY_BOOT, QUERY_GENERATION, QUERY_INCARNATION,
};
use api::{ChunkError, ChunkStore, NodeStatus};
use async_trait::async_trait;
use bytes::Bytes;
use domain::chunking::MAX_CHUNK_BYTES;
use domain::record::HoldingRow;
use domain::registry::Directory;
use domain::{ChunkId, Crc32c, NodeId, Token, codec};
use serde::de::DeserializeOwned;

use crate::bulk::{BulkClient, Transfer, Transferred};
use crate::frames::{FrameClient, NoResponse, silent};
use crate::http::Http;
use crate::request::{HttpError, HttpRequest, Reply, peer_name};
use crate::server_link::{SILENCE, ServerLink};

/// Time limit for a list of files, which a node reads from a disk that may be busy.
const LIST_WITHIN: Duration = Duration::from_secs(60);

/// Time for a request that needs two syncs of a slow disk.
const SYNCS_WITHIN: Duration = Duration::from_secs(10);

/// Time limit for a verification, which has a lower priority than the requests of clients.
const VERIFY_WITHIN: Duration = Duration::from_secs(10);

/// A client for one data node.
#[derive(Clone)]
pub struct HttpChunkStore {
    http: Http,
    address: String,
    /// Query parameters that identify the caller and the expected data directory. May be empty.
    caller: String,
    /// A progress counter, which is incremented whenever a part of a response arrives.
    pieces: Arc<AtomicU64>,
    /// The connection for chunks of up to 64 KiB. `None` means HTTP.
    frames: Option<Arc<FrameClient<Result<Outcome, ChunkError>>>>,
    /// The connections for longer chunks. `None` means HTTP.
    bulk: Option<Arc<BulkClient>>,
    /// The connections that all disks of the node's server share. They are tried first.
    server: Option<(Arc<ServerLink>, Recipient)>,
}

impl HttpChunkStore {
    /// Returns the node at `address` (`host:port`).
    pub fn new(http: Http, address: impl Into<String>) -> Self {
        Self {
            http,
            address: address.into(),
            caller: String::new(),
            pieces: Arc::default(),
            frames: None,
            bulk: None,
            server: None,
        }
    }

    /// Enables one shared connection for all small puts and gets, and bulk connections for long
    /// chunks. Call this after the other builder methods, and only for a store that is used often.
    pub fn with_frames(mut self) -> Self {
        let (http, pieces) = (self.http.clone(), self.pieces.clone());
        let target = format!("{}?{}", frames::PATH, self.caller);
        let bulk = BulkClient::new(http.clone(), &self.address, target.clone());
        self.bulk = Some(Arc::new(bulk));
        let frames = FrameClient::new(http, (&self.address, target), SILENCE, pieces);
        self.frames = Some(frames);
        self
    }

    /// Shares connections with the other disks of a server.
    pub fn in_server(mut self, link: Arc<ServerLink>, recipient: Recipient) -> Self {
        self.server = Some((link, recipient));
        self
    }

    /// Adds two values to each request: the generation of the caller's metadata, which each restore
    /// raises, and the identity that the node's disk must have. The node uses them to refuse
    /// requests from outdated metadata, and requests that are meant for another disk. See
    /// `dn::Node::for_caller`.
    pub fn for_caller(mut self, generation: u64, directory: Option<Directory>) -> Self {
        self.caller = format!("{QUERY_GENERATION}={generation}");
        if let Some(Directory { incarnation, boot }) = directory {
            self.caller += &format!("&{QUERY_INCARNATION}={incarnation}&{QUERY_BOOT}={boot}");
        }
        self
    }

    /// Marks each request as one that should not delay those of clients.
    pub fn in_background(self) -> Self {
        self.with_flag(QUERY_BACKGROUND)
    }

    /// Marks each put as part of a metadata backup, which may use the space that the disk keeps in
    /// reserve.
    pub fn for_backups(self) -> Self {
        self.with_flag(QUERY_BACKUP)
    }

    fn with_flag(mut self, name: &str) -> Self {
        if !self.caller.is_empty() {
            self.caller.push('&');
        }
        self.caller += &format!("{name}=1");
        self
    }

    /// Returns whether small requests use frames now.
    pub fn uses_frames(&self) -> bool {
        self.frames.as_ref().is_some_and(|frames| frames.is_open())
    }

    /// Returns the address of the node.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Sends `request`. Returns the response if it succeeded, else the node's error.
    async fn send(&self, mut request: HttpRequest) -> Result<Reply, ChunkError> {
        if !self.caller.is_empty() {
            request.target.push(if request.target.contains('?') {
                '&'
            } else {
                '?'
            });
            request.target += &self.caller;
        }
        let mut address = &self.address;
        if let Some((link, _)) = &self.server {
            request = request.header("host", address);
            address = &link.address;
        }
        let request = request
            .header("accept", MEDIA_RECORD)
            .count_pieces(self.pieces.clone());
        match self.http.send(address, &request).await {
            Ok(reply) if reply.status.is_success() => Ok(reply),
            Ok(reply) => Err(error_of(&self.address, &reply)),
            Err(error) => Err(unreachable(&error)),
        }
    }

    /// Sends a small request on the connection that all disks of the node's server share. Returns
    /// `None` if that connection cannot be used.
    async fn ask_server(&self, operation: DiskOperation) -> DiskResult {
        let (link, recipient) = self.frames.as_ref().and(self.server.as_ref())?;
        let result = link.send(*recipient, operation).await?;
        // Count progress only for this disk's own responses. Other traffic on the shared connection
        // does not show that the disk works.
        self.pieces
            .fetch_add(result.is_ok().into(), Ordering::Relaxed);
        Some(result)
    }

    /// Sends a small request in a frame. `None` if HTTP should be used.
    async fn ask_in_frame(&self, operation: Operation) -> Option<Result<Outcome, ChunkError>> {
        if let Some(result) = self
            .ask_server(DiskOperation::Chunk(operation.clone()))
            .await
        {
            return Some(result.and_then(|outcome| match outcome {
                DiskOutcome::Chunk(outcome) => Ok(outcome),
                DiskOutcome::Status(..) => Err(self.strange("it sent an unexpected response")),
            }));
        }
        match self
            .frames
            .as_ref()?
            .send_request(operation, CHUNK_TIMEOUT)
            .await
        {
            Ok(response) => Some(response),
            Err(NoResponse::NotSent | NoResponse::Lost) => None,
            Err(NoResponse::Late) => Some(Err(silent(&self.address))),
        }
    }

    /// Sends a request for a long chunk. `None` if HTTP should be used.
    async fn transfer(&self, operation: bulk::Operation, body: Bytes) -> Option<Transferred> {
        let own = self.bulk.as_ref()?;
        let transfer = Transfer {
            operation,
            body,
            pieces: &self.pieces,
        };
        if let Some((link, recipient)) = &self.server
            && let Some(response) = link.transfer(*recipient, &transfer).await
        {
            return Some(response);
        }
        let sent = own.send_request(None, &transfer).await;
        sent.unwrap_or_else(|error| Some(Err(unreachable(&error))))
    }

    /// Reads a long chunk or a part of one. `None` if HTTP should be used.
    async fn get_bulk(
        &self,
        id: ChunkId,
        crc: Crc32c,
        range: Option<Range<u32>>,
    ) -> Option<Result<ChunkPart, ChunkError>> {
        let operation = bulk::Operation::Get { id, crc, range };
        let response = self.transfer(operation, Bytes::new()).await?;
        Some(match response {
            Ok((bulk::Outcome::Part { before, after, .. }, bytes)) => Ok(ChunkPart {
                bytes,
                before,
                after,
            }),
            Ok((bulk::Outcome::Stored(_), _)) => {
                Err(self.strange("it sent an unexpected response"))
            }
            Err(error) => Err(error),
        })
    }

    /// Stores a long chunk. `None` if HTTP should be used.
    async fn put_bulk(
        &self,
        id: ChunkId,
        crc: Crc32c,
        bytes: Bytes,
    ) -> Option<Result<Stored, ChunkError>> {
        let length = bytes.len() as u32;
        let operation = bulk::Operation::Put { id, crc, length };
        let response = self.transfer(operation, bytes).await?;
        Some(match response {
            Ok((bulk::Outcome::Stored(stored), _)) => Ok(stored),
            Ok((bulk::Outcome::Part { .. }, _)) => {
                Err(self.strange("it sent an unexpected response"))
            }
            Err(error) => Err(error),
        })
    }

    async fn get_over_http(&self, id: ChunkId, crc: Option<Crc32c>) -> Result<Bytes, ChunkError> {
        let mut request = HttpRequest::new(Method::GET, format!("/chunk/{id}"));
        if let Some(crc) = crc {
            request = request.header(HEADER_CRC, crc.to_string());
        }
        let reply = self.send(request).await?;
        let expected = crc.or_else(|| reply.header(HEADER_CRC).parse().ok());
        if expected == Some(Crc32c::of(&reply.body)) {
            Ok(reply.body)
        } else {
            Err(ChunkError::Damaged { id })
        }
    }

    async fn record<T: DeserializeOwned>(&self, request: HttpRequest) -> Result<T, ChunkError> {
        self.decode(&self.send(request).await?)
    }

    fn decode<T: DeserializeOwned>(&self, reply: &Reply) -> Result<T, ChunkError> {
        codec::decode(&reply.body).map_err(|error| self.strange(&error.to_string()))
    }

    async fn stored(
        &self,
        request: HttpRequest,
        present: impl Fn(StatusCode) -> bool,
    ) -> Result<Stored, ChunkError> {
        let reply = self.send(request).await?;
        match (
            reply.header(HEADER_INCARNATION).parse(),
            reply.header(HEADER_TOKEN).parse(),
        ) {
            (Ok(incarnation), Ok(token)) => Ok(Stored {
                incarnation,
                token,
                present: present(reply.status),
            }),
            _ => Err(self.strange("the incarnation or token is missing")),
        }
    }

    fn stored_by(&self, outcome: Outcome) -> Result<Stored, ChunkError> {
        match outcome {
            Outcome::Stored(stored) => Ok(stored),
            Outcome::Bytes(_) => Err(self.strange("it sent an unexpected response")),
        }
    }

    /// Returns the error for an invalid response. The process at this address may not be a data
    /// node, so this counts as unreachable.
    fn strange(&self, what: &str) -> ChunkError {
        ChunkError::Unreachable {
            reason: format!(
                "{} is not a kvfs data node: invalid response: {what}",
                peer_name(&self.address)
            ),
        }
    }
}

#[async_trait]
impl ChunkStore for HttpChunkStore {
    async fn put(&self, id: ChunkId, crc: Crc32c, bytes: Bytes) -> Result<Stored, ChunkError> {
        if bytes.len() > MAX_CHUNK_BYTES as usize {
            return Err(ChunkError::Mismatch {
                id,
                what: "length: a chunk has at most 16 MiB".into(),
            });
        }
        if bytes.len() <= frames::MAX_CHUNK_BYTES {
            let bytes = bytes.clone();
            let response = self.ask_in_frame(Operation::Put { id, crc, bytes }).await;
            if let Some(response) = response {
                return self.stored_by(response?);
            }
        }
        if bytes.len() > frames::MAX_CHUNK_BYTES
            && let Some(response) = self.put_bulk(id, crc, bytes.clone()).await
        {
            return response;
        }
        let request = HttpRequest::new(Method::PUT, format!("/chunk/{id}"))
            .header(HEADER_CRC, crc.to_string())
            .body(bytes);
        self.stored(request, |status| status == StatusCode::OK)
            .await
    }

    async fn touch(&self, id: ChunkId) -> Result<Stored, ChunkError> {
        if let Some(response) = self.ask_in_frame(Operation::Touch { id }).await {
            return self.stored_by(response?);
        }
        self.stored(
            HttpRequest::new(Method::POST, format!("/chunk/{id}/touch")),
            |_| true,
        )
        .await
    }

    async fn get(&self, id: ChunkId, crc: Option<Crc32c>) -> Result<Bytes, ChunkError> {
        let Some(known) = crc else {
            return self.get_over_http(id, None).await;
        };
        match self.get_bulk(id, known, None).await {
            None => self.get_over_http(id, crc).await,
            Some(Ok(found)) if Crc32c::of(&found.bytes) == known => Ok(found.bytes),
            Some(Ok(_)) => Err(ChunkError::Damaged { id }),
            Some(Err(error)) => Err(error),
        }
    }

    async fn get_small(&self, id: ChunkId, crc: Crc32c) -> Result<Bytes, ChunkError> {
        match self.ask_in_frame(Operation::Get { id, crc }).await {
            None => self.get_over_http(id, Some(crc)).await,
            Some(Ok(Outcome::Bytes(bytes))) if Crc32c::of(&bytes) == crc => Ok(bytes),
            Some(Ok(_)) => Err(ChunkError::Damaged { id }),
            Some(Err(error)) => Err(error),
        }
    }

    async fn get_range(
        &self,
        id: ChunkId,
        crc: Crc32c,
        range: Range<u32>,
    ) -> Result<ChunkPart, ChunkError> {
        if let Some(response) = self.get_bulk(id, crc, Some(range.clone())).await {
            return response;
        }
        // HTTP has no syntax for an empty range.
        if range.is_empty() {
            return self.empty_range(id, crc, range).await;
        }
        let place = format!("bytes={}-{}", range.start, range.end - 1);
        let request = HttpRequest::new(Method::GET, format!("/chunk/{id}"))
            .header(HEADER_CRC, crc.to_string())
            .header("range", place);
        let reply = self.send(request).await?;
        let whole = reply.status == StatusCode::PARTIAL_CONTENT && reply.body.len() == range.len();
        match checksums_around(&reply).filter(|_| whole) {
            Some((before, after)) => Ok(ChunkPart {
                bytes: reply.body,
                before,
                after,
            }),
            None => Err(ChunkError::Damaged { id }),
        }
    }

    fn pieces_received(&self) -> u64 {
        self.pieces.load(Ordering::Relaxed)
    }

    fn is_cut_off(&self) -> bool {
        self.server
            .as_ref()
            .is_some_and(|(link, _)| link.is_cut_off())
    }

    async fn fetch(&self, order: &Fetch) -> Result<Fetched, ChunkError> {
        let target = format!("/chunks/fetch?bytes={}", order.file_bytes);
        let request = HttpRequest::new(Method::POST, target).body(codec::encode(order));
        self.record(request.timeout(FETCH_WITHIN + CHUNK_TIMEOUT))
            .await
    }

    async fn stat(&self, ids: &[ChunkId]) -> Result<Vec<Held>, ChunkError> {
        let body = codec::encode(&ids);
        self.record(HttpRequest::new(Method::POST, "/chunks/stat").body(body))
            .await
    }

    async fn tokens(&self, ids: &[ChunkId]) -> Result<Vec<(ChunkId, Token)>, ChunkError> {
        let request = HttpRequest::new(Method::POST, "/chunks/stat?lengths=0");
        let held: Vec<Held> = self.record(request.body(codec::encode(&ids))).await?;
        Ok(tokens_of(&held))
    }

    async fn delete(&self, id: ChunkId, token: Token) -> Result<(), ChunkError> {
        self.send(HttpRequest::new(
            Method::DELETE,
            format!("/chunk/{id}?token={token}"),
        ))
        .await
        .map(drop)
    }

    async fn inventory(
        &self,
        after: Option<ChunkId>,
        limit: usize,
    ) -> Result<Vec<ChunkId>, ChunkError> {
        let after = after.map_or_else(String::new, |after| format!("&after={after}"));
        self.record(HttpRequest::new(
            Method::GET,
            format!("/chunks?limit={limit}{after}"),
        ))
        .await
    }

    async fn merkle(&self) -> Result<MerkleSummary, ChunkError> {
        self.record(HttpRequest::new(Method::GET, "/chunks/merkle"))
            .await
    }

    async fn merkle_bucket(&self, bucket: u8) -> Result<Vec<ChunkId>, ChunkError> {
        self.record(HttpRequest::new(
            Method::GET,
            format!("/chunks/merkle/bucket?idx={bucket}"),
        ))
        .await
    }

    async fn deep_scan(&self, bucket: u8) -> Result<Vec<Held>, ChunkError> {
        let request = HttpRequest::new(Method::GET, format!("/chunks/deep?idx={bucket}"));
        self.record(request.timeout(LIST_WITHIN)).await
    }

    async fn listing(&self, bucket: u8, newest: usize) -> Result<Listing, ChunkError> {
        let target = format!("/chunks/deep?idx={bucket}&newest={newest}");
        let request = HttpRequest::new(Method::GET, target);
        self.record(request.timeout(LIST_WITHIN)).await
    }

    async fn tally(&self, first: u8) -> Result<Vec<HoldingRow>, ChunkError> {
        let request = HttpRequest::new(Method::GET, format!("/chunks/tally?idx={first}"));
        self.record(request.timeout(LIST_WITHIN)).await
    }

    async fn verify(&self, id: ChunkId, from_disk: bool) -> Result<(), ChunkError> {
        let query = if from_disk { "?disk=1" } else { "" };
        let request = HttpRequest::new(Method::POST, format!("/chunk/{id}/verify{query}"));
        self.record(request.timeout(VERIFY_WITHIN)).await
    }

    async fn status(&self) -> Result<NodeStatus, ChunkError> {
        let outcome = self.ask_server(DiskOperation::Status).await.transpose()?;
        if let Some(DiskOutcome::Status(status, pass)) = outcome {
            let pass = serde_json::from_str(&pass).ok();
            return Ok(NodeStatus { pass, ..*status });
        }

        let reply = self.send(HttpRequest::new(Method::GET, "/node")).await?;
        Ok(NodeStatus {
            pass: pass_of(&reply),
            ..self.decode(&reply)?
        })
    }

    async fn domain(&self) -> Result<Option<String>, ChunkError> {
        // The node's failure domain comes in a header of the status response. The binary status
        // record has a fixed format without a field for it.
        let reply = self.send(HttpRequest::new(Method::GET, "/node")).await?;
        let domain = reply.header(api::routes::HEADER_DOMAIN);
        Ok((!domain.is_empty()).then(|| domain.to_string()))
    }

    async fn format(
        &self,
        cluster_id: u128,
        generation: u64,
        node: NodeId,
    ) -> Result<NodeIdentity, ChunkError> {
        let body = codec::encode(&(cluster_id, generation, node));
        // The node creates and syncs 256 directories, which takes longer than writing a chunk.
        let request = HttpRequest::new(Method::POST, "/node/format")
            .body(body)
            .timeout(std::time::Duration::from_secs(60));
        self.record(request).await
    }

    async fn set_regression_counter(
        &self,
        regression_counter: u64,
    ) -> Result<NodeIdentity, ChunkError> {
        let request = HttpRequest::new(Method::POST, "/node/witness")
            .body(codec::encode(&regression_counter));
        self.record(request.timeout(SYNCS_WITHIN)).await
    }

    async fn update_disk_header(
        &self,
        disk_header: DiskHeaderUpdate,
    ) -> Result<NodeIdentity, ChunkError> {
        // The node may first have to prepare its directory and sync each chunk file.
        let request =
            HttpRequest::new(Method::POST, "/node/restamp").body(codec::encode(&disk_header));
        self.record(request.timeout(std::time::Duration::from_secs(60)))
            .await
    }

    async fn set_backups(&self, list: Bytes) -> Result<(), ChunkError> {
        check_backup_list(&list)?;
        let request = HttpRequest::new(Method::POST, "/node/backups").body(list);
        self.send(request.timeout(SYNCS_WITHIN)).await.map(drop)
    }

    async fn log_replica(
        &self,
        request: LogReplicaRequest,
    ) -> Result<LogReplicaContents, ChunkError> {
        let request = HttpRequest::new(Method::POST, "/node/tail").body(codec::encode(&request));
        self.record(request.timeout(SYNCS_WITHIN)).await
    }

    async fn backups(&self) -> Result<Option<Bytes>, ChunkError> {
        let reply = self
            .send(HttpRequest::new(Method::GET, "/node/backups"))
            .await?;
        Ok((reply.status != StatusCode::NO_CONTENT).then_some(reply.body))
    }
}

impl HttpChunkStore {
    async fn empty_range(
        &self,
        id: ChunkId,
        crc: Crc32c,
        range: Range<u32>,
    ) -> Result<ChunkPart, ChunkError> {
        let chunk = self.get(id, Some(crc)).await?;
        ChunkPart::of(&chunk, &range).ok_or_else(|| {
            let (start, end, length) = (range.start, range.end, chunk.len());
            let what = format!("range: {start}..{end} of a chunk of {length} bytes");
            ChunkError::Mismatch { id, what }
        })
    }
}

/// Returns the checksums of the bytes before and after the part of a chunk in `reply`.
fn checksums_around(reply: &Reply) -> Option<(Crc32c, Crc32c)> {
    let (before, after) = reply.header(HEADER_CRC_AROUND).split_once('-')?;
    Some((before.parse().ok()?, after.parse().ok()?))
}

/// Converts a response to an error. Uses the node's own error if the response contains one.
fn error_of(address: &str, reply: &Reply) -> ChunkError {
    if reply.header("content-type") == MEDIA_RECORD
        && let Ok(error) = codec::decode(&reply.body)
    {
        return error;
    }
    if let Some((_, progress)) = pass_of(reply) {
        return ChunkError::Starting { progress };
    }
    let peer = peer_name(address);
    let reason = match serde_json::from_slice::<Failure>(&reply.body) {
        Ok(failure) => format!("{peer} reports: {}", failure.error),
        Err(_) => format!("{peer} returned {}: {}", reply.status, reply.text()),
    };
    match reply.status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => ChunkError::Refused { reason },
        _ => ChunkError::Unreachable { reason },
    }
}

fn pass_of(reply: &Reply) -> Option<(PassKind, Progress)> {
    serde_json::from_str(reply.header(HEADER_PASS)).ok()
}

fn unreachable(error: &HttpError) -> ChunkError {
    ChunkError::Unreachable {
        reason: error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_of_a_server_is_shown_as_its_message() {
        let reply = Reply {
            status: StatusCode::SERVICE_UNAVAILABLE,
            headers: ::http::HeaderMap::new(),
            body: r#"{"error":"the disk is read-only"}"#.into(),
        };
        let text = error_of("dn1:8080", &reply).to_string();
        assert!(text.ends_with("reports: the disk is read-only"), "{text}");
    }
}
