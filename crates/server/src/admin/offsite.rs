//! Forwards the messages of `kvfs backup` to the Raft leader. The messages count against the
//! process's limit for object data in memory.

use std::sync::Arc;

use admin_api::AdminError;
use admin_api::endpoints::STATUS;
use admin_api::recovery::offsite::{
    self, BackupRequest, MAX_ORDER_BYTES, MAX_PULL_BYTES, ORDER_ROUTE, OperatorRequest, PULL_ROUTE,
};
use admin_api::status::warning::WarningCode;
use anyhow::{Result, bail};
use api::Query;
use axum::body::{Body, Bytes, HttpBody};
use axum::http::HeaderMap;
use axum::http::request::Parts;
use axum::routing::post;
use axum::{Router, extract};
use bootstrap::admin_router::ErrorResponse;
use bootstrap::anonymous::mark_caller_known;
use bootstrap::bearer;
use datapath::KeepAlive;
use domain::ChunkId;
use domain::config::LAST_RESTORE;
use futures_util::TryStreamExt;
use platform::pages::Gathered;

use crate::identity::ServerIdentity;
use crate::peers::leader::ToLeader;
use crate::process::Process;

type SharedState = extract::State<Arc<Forwarder>>;
type HttpResult = Result<Bytes, ErrorResponse>;

/// The state of the handlers.
pub struct Forwarder {
    pub process: Arc<Process>,
    pub identity: Arc<ServerIdentity>,
    pub leader: ToLeader,
}

/// Returns the router for [`PULL_ROUTE`] and [`ORDER_ROUTE`].
pub fn router(forwarder: &Arc<Forwarder>) -> Router {
    Router::new()
        .route(PULL_ROUTE.path, post(pull))
        .route(ORDER_ROUTE.path, post(order))
        .with_state(forwarder.clone())
}

/// Fails while the metadata has been restored from a backup, but the chunks have not been copied
/// back yet.
pub async fn ensure_data_restored(process: &Process, leader: &ToLeader) -> Result<()> {
    let own = leader
        .local_coordinator()
        .and_then(|own| own.group().stale_read().ok());
    let has_cluster_row =
        |tables: &consensus::Snapshot| matches!(meta::query::cluster(tables), Ok(Some(_)));
    // Only a restore sets `needs_data_restore`. Check locally first, so that a normal start does
    // not have to ask the leader.
    let may_lack_data = match own.filter(has_cluster_row) {
        Some(tables) => meta::offsite::row(&tables)?.needs_data_restore,
        None => process
            .objects
            .get()
            // The generation is 0 until the first view of the cluster has arrived.
            .is_some_and(|objects| objects.view().generation != 1),
    };
    if may_lack_data {
        let mut warnings = leader.admin().fetch(&STATUS).await?.warnings.into_iter();
        if let Some(warning) =
            warnings.find(|warning| warning.code == WarningCode::DataRestoreNeeded)
        {
            bail!(warning.text);
        }
    }
    Ok(())
}

/// Fails while a restore into running servers lacks its chunks, so that clients get 503 instead of
/// a store of which only a part can be read. A store whose metadata was restored while it
/// was stopped does serve clients meanwhile.
pub async fn ensure_may_serve(process: &Process, leader: &ToLeader) -> Result<()> {
    let Err(error) = ensure_data_restored(process, leader).await else {
        return Ok(());
    };
    let rows = Query::config().send(&*leader.meta()).await?.rows;
    if rows.iter().any(|(path, _, _)| path == LAST_RESTORE) {
        process.waiting.note_restore();
        return Err(error);
    }
    Ok(())
}

async fn pull(
    extract::State(forwarder): SharedState,
    headers: HeaderMap,
    body: Body,
) -> HttpResult {
    let missing_token = || {
        AdminError::Refused(
            "this request needs the token in the key file that `kvfs backup add` prints".into(),
        )
    };
    let token_hash = ChunkId::of(bearer::token(&headers).ok_or_else(missing_token)?).to_hex();
    let (request, _) = offsite::decode(&read_body(body, MAX_PULL_BYTES).await?)?;
    let chunk_bytes = match &request {
        BackupRequest::Read(chunks) => chunks.iter().map(|chunk| u64::from(chunk.length)).sum(),
        _ => 0,
    };
    let reservation = reserve_memory(&forwarder.process, chunk_bytes).await?;
    let bytes = forward_to_leader(
        &forwarder.leader,
        offsite::encode(&OperatorRequest::Forward(token_hash, request), &[]),
    )
    .await?;
    Ok(Bytes::from_owner(ReservedResponse {
        bytes,
        _reservation: reservation,
    }))
}

async fn order(extract::State(forwarder): SharedState, parts: Parts, body: Body) -> HttpResult {
    if !bearer::has_token(&parts.headers, &forwarder.identity.keys.admin) {
        let why = "only the admin token may do this, so an access key is not enough: run the \
            command on a server, or set KVFS_ADMIN_TOKEN";
        return Err(AdminError::Refused(why.into()).into());
    }
    mark_caller_known(&parts.extensions);
    let _reservation = reserve_memory(&forwarder.process, body.size_hint().lower()).await?;
    forward_to_leader(&forwarder.leader, read_body(body, MAX_ORDER_BYTES).await?).await
}

/// Reserves memory for a message with `bytes` of chunks. Reserves twice that amount, because chunks
/// are copied into a response, and restored chunks also need parity shards.
async fn reserve_memory(process: &Process, bytes: u64) -> Result<Option<KeepAlive>, AdminError> {
    // Short messages, such as the renewal of a backup run, must not wait behind the messages that
    // carry chunks.
    let is_long = bytes > MAX_PULL_BYTES as u64;
    let Some(objects) = process.objects.get().filter(|_| is_long) else {
        return Ok(None);
    };
    let bytes = bytes.min(MAX_ORDER_BYTES as u64) as usize;
    let reserved = objects.reserve_for_backup(2 * bytes).await;
    reserved
        .map(Some)
        .map_err(|error| AdminError::Unavailable(error.to_string()))
}

/// A response whose memory stays reserved until the connection has sent it.
struct ReservedResponse {
    bytes: Bytes,
    _reservation: Option<KeepAlive>,
}

impl AsRef<[u8]> for ReservedResponse {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

async fn read_body(body: Body, limit: usize) -> HttpResult {
    let invalid = || AdminError::Invalid(format!("expected a whole body of up to {limit} bytes"));
    let length = body.size_hint().lower();
    if length > limit as u64 {
        return Err(invalid().into());
    }
    let mut message = Gathered::new(length as usize);
    let mut frames = body.into_data_stream();
    while let Some(frame) = frames.try_next().await.map_err(|_| invalid())? {
        if message.len() + frame.len() > limit {
            return Err(invalid().into());
        }
        message.push(&frame);
    }
    Ok(message.finish())
}

async fn forward_to_leader(leader: &ToLeader, message: Bytes) -> HttpResult {
    Ok(match leader.own_leader() {
        Some(local_leader) => local_leader.serve_offsite(message).await?,
        None => leader.admin().forward(&ORDER_ROUTE, "", message).await?,
    })
}
