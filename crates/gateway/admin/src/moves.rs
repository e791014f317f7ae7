//! The endpoints for [moves](domain::moving), in which buckets take over the objects of another
//! store, their *source*.

use admin_api::AdminError;
use admin_api::buckets::history::{Target, TargetKind};
use admin_api::buckets::moving::{FreeingPlan, FreeingRequest};
use admin_api::endpoints::requests::Nothing;
use domain::moving::MoveState;
use domain::plural::counted;

use crate::context::{Call, Outcome};

pub async fn list(call: Call, _: Nothing, _: Nothing) -> Outcome<Vec<MoveState>> {
    all(&call).await
}

pub async fn free_source(call: Call, _: Nothing, request: FreeingRequest) -> Outcome<FreeingPlan> {
    Ok(moving::allow_freeing(&call.objects, &call.sources, &request).await?)
}

/// Returns the moves whose source is this target, and leaves a source without accounts. That also
/// works if a recovery has lost the stored target, which would otherwise show what it is.
pub async fn keep_source(call: &Call, target: &mut Target) -> Outcome<Vec<MoveState>> {
    if target.kind() != TargetKind::Bucket {
        return Ok(Vec::new());
    }
    let moves = from_target(call, &target.name).await?;
    if !moves.is_empty() {
        target.accounts.clear();
    }
    Ok(moves)
}

/// Fails with advice while a move needs the target. The metadata refuses its removal then too.
pub async fn check_source_is_unused(call: &Call, name: &str) -> Outcome<()> {
    let mut moves = from_target(call, name).await?;
    moves.retain(|state| state.remote.count > 0);
    let Some(first) = moves.first() else {
        return Ok(());
    };
    let objects: u64 = moves.iter().map(|state| state.remote.count).sum();
    let message = format!(
        "the target {name} is the source of a move, and still has the only bytes of {}, for \
         example from the bucket {}; wait until `kvfs status` shows that all are here. To change \
         its address or its key, run `kvfs target add {name} URL --key-file FILE`",
        counted(objects, "object"),
        first.bucket
    );
    Err(AdminError::Conflict(message).into())
}

async fn from_target(call: &Call, name: &str) -> Outcome<Vec<MoveState>> {
    let mut moves = all(call).await?;
    moves.retain(|state| state.source == name);
    Ok(moves)
}

async fn all(call: &Call) -> Outcome<Vec<MoveState>> {
    let moves = call.objects.moves().await;
    Ok(moves.map_err(|error| AdminError::Unavailable(error.to_string()))?)
}
