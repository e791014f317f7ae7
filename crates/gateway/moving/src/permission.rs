//! The operator's permission to *free* the sources of some buckets, which is to delete there what
//! is safely here.
//!
//! The permission is for one *generation* of the metadata, which each restore and each recovery
//! ends. The gateway reads the rules of the source's buckets itself, with the access key that the
//! deletes will use.

use admin_api::AdminError;
use admin_api::buckets::moving::{BucketFreeing, FreeingPlan, FreeingRequest};
use domain::BucketName;
use domain::change::Refusal;
use domain::change::moving::MoveStep;
use domain::moving::freeing::{Halt, SourceRules};
use domain::moving::{MAX_MOVES, MoveState, SourceError};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use objects::{ObjectError, Objects};

use crate::clients::SourceClients;

/// The number of buckets whose rules are read at the same time. The value is a guess.
const BUCKETS_AT_ONCE: usize = 16;

/// Returns the plan for freeing the sources of some buckets. If the request has a generation and no
/// bucket has a blocker, it also allows the deletes.
pub fn allow_freeing<'a>(
    objects: &'a Objects,
    clients: &'a SourceClients,
    request: &'a FreeingRequest,
) -> BoxFuture<'a, Result<FreeingPlan, AdminError>> {
    Box::pin(async move {
        let names = names(request)?;
        let generation = objects.view().generation;
        if request.generation.is_some_and(|seen| seen != generation) {
            return Err(restored());
        }

        let moves = objects.moves().await.map_err(unavailable)?;
        let moves = moves.as_slice();
        let plan_bucket = move |name: BucketName| plan_bucket(clients, moves, name);
        let planning = stream::iter(names.clone()).map(plan_bucket);
        let mut plan = FreeingPlan {
            generation,
            buckets: planning.buffered(BUCKETS_AT_ONCE).collect().await,
            is_allowed: false,
        };
        let is_clear = plan.buckets.iter().all(|bucket| bucket.blockers.is_empty());
        if request.generation.is_none() || !is_clear {
            return Ok(plan);
        }

        for (name, bucket) in names.iter().zip(&plan.buckets) {
            let rules = bucket.rules.expect("a bucket without a blocker has rules");
            let step = MoveStep::AllowFreeing { generation, rules };
            match objects.move_step(name.clone(), step).await {
                Ok(_) => {}
                Err(ObjectError::Refused(Refusal::Changed)) => return Err(restored()),
                Err(error) => {
                    return Err(AdminError::Unavailable(format!(
                        "the deletes may be allowed only for the buckets before {name}, so repeat \
                         the request: {error}"
                    )));
                }
            }
            check_address(objects, moves, name).await?;
        }
        plan.is_allowed = true;
        Ok(plan)
    })
}

fn names(request: &FreeingRequest) -> Result<Vec<BucketName>, AdminError> {
    if !(1..=MAX_MOVES).contains(&request.buckets.len()) {
        return Err(AdminError::Invalid(format!(
            "expected 1 to {MAX_MOVES} buckets"
        )));
    }
    let parse = |name: &String| {
        BucketName::parse(name).map_err(|error| AdminError::Invalid(error.to_string()))
    };
    request.buckets.iter().map(parse).collect()
}

fn plan_bucket<'a>(
    clients: &'a SourceClients,
    moves: &'a [MoveState],
    name: BucketName,
) -> BoxFuture<'a, BucketFreeing> {
    Box::pin(async move {
        let mut planned = BucketFreeing {
            bucket: name.to_string(),
            ..BucketFreeing::default()
        };
        let state = moves.iter().find(|state| state.bucket == name);
        let Some(state) = state.filter(|state| state.has_bucket) else {
            planned.blockers.push(
                "it does not move to this store; import it with --lazy first, or name only the \
                 other buckets"
                    .into(),
            );
            return planned;
        };

        match read_rules(clients, state).await {
            Ok(rules) => {
                planned.rules = Some(rules);
                planned.blockers = blockers(rules);
            }
            Err(error) => planned.blockers.push(format!(
                "{error}; start the source, or correct its address and its key with \
                 `kvfs target add {} s3+http://HOST:PORT --key-file FILE`",
                state.source
            )),
        }
        planned
    })
}

async fn read_rules(
    clients: &SourceClients,
    state: &MoveState,
) -> Result<SourceRules, SourceError> {
    let source = clients.get(&state.source).await?;
    if Some(source.url()) != state.url.as_deref() {
        let reason = "this server has not learned its new address yet";
        return Err(SourceError::Unreachable(reason.into()));
    }
    source.rules(state.bucket.as_str()).await
}

/// Returns the reasons why a bucket with these rules must not be freed, each with its remedy.
fn blockers(rules: SourceRules) -> Vec<String> {
    let SourceRules {
        replicates_deletes,
        sends_events,
        expires,
        is_hidden,
    } = rules;
    let all = [
        (
            replicates_deletes,
            "the source replicates its deletes, which would destroy the copies at another site; \
             remove the bucket's replication rules in the source",
        ),
        (
            sends_events,
            "the source would send an event for each delete; remove the bucket's notification \
             rules in the source",
        ),
        (
            expires,
            "a lifecycle rule of the source expires objects, which may not be fetched yet; remove \
             or disable that rule in the source",
        ),
        (
            is_hidden,
            "the source does not show all of the bucket's rules; give the stored access key the \
             permissions s3:GetReplicationConfiguration, s3:GetBucketNotification and \
             s3:GetLifecycleConfiguration",
        ),
    ];
    let found = all.into_iter().filter(|(applies, _)| *applies);
    found.map(|(_, text)| text.into()).collect()
}

/// Withdraws a new permission if the source's address has changed since `planned` was read. A
/// change after the permission withdraws it by itself.
async fn check_address(
    objects: &Objects,
    planned: &[MoveState],
    name: &BucketName,
) -> Result<(), AdminError> {
    let state = planned.iter().find(|state| state.bucket == *name);
    let current = objects.verdicts(name.clone(), Vec::new()).await;
    if current.map_err(unavailable)?.url == state.and_then(|state| state.url.clone()) {
        return Ok(());
    }
    let halting = objects.move_step(name.clone(), MoveStep::Halt(Halt::AddressChanged));
    halting.await.map_err(unavailable)?;
    Err(AdminError::Conflict(format!(
        "the address of the source of {name} has changed meanwhile; ask for a new plan"
    )))
}

fn restored() -> AdminError {
    let why = "the metadata was restored or recovered since the plan; ask for a new plan";
    AdminError::Conflict(why.into())
}

fn unavailable(error: ObjectError) -> AdminError {
    AdminError::Unavailable(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_that_the_metadata_refuses_has_a_blocker() {
        for bits in 0..16_u32 {
            let rules = SourceRules {
                replicates_deletes: bits & 1 != 0,
                sends_events: bits & 2 != 0,
                expires: bits & 4 != 0,
                is_hidden: bits & 8 != 0,
            };
            assert_eq!(blockers(rules).len() as u32, bits.count_ones());
            assert_eq!(blockers(rules).is_empty(), rules.allow_freeing());
        }
    }
}
