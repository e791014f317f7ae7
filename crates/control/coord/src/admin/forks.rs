//! Begins, lists and cancels forks. A fork is a new bucket that shares the stored data of another
//! bucket's objects.

use admin_api::buckets::forks::{ForkList, ForkReport, ForkState, NewFork};
use admin_api::endpoints::requests::{Nothing, WhichBucket};
use admin_api::{AdminError, endpoints};
use domain::BucketName;
use domain::feed::{Reader, Start};
use domain::names::problem_with_name;
use domain::timestamp::{parse_rfc3339_ms, rfc3339};
use meta::forks::{self, ForkRow, Phase};
use meta::{Command, ForkStep, Tables, feed, usage};

use super::routing::{Outcome, Routes};
use crate::core::Core;
use crate::service::Coordinator;

/// Adds the routes.
pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .serve(&endpoints::FORKS, list)
        .serve(&endpoints::START_FORK, begin)
        .serve(&endpoints::CANCEL_FORK, cancel)
}

async fn list(coordinator: Coordinator, _: Nothing, _: Nothing) -> Outcome<ForkList> {
    let tables = coordinator.core.read().await?;
    let all = forks::all(&tables)?.into_iter();
    Ok(ForkList {
        now: rfc3339(coordinator.core.clock.wall_ms()),
        forks: all
            .map(|fork| report(&tables, fork))
            .collect::<Outcome<_>>()?,
    })
}

async fn begin(coordinator: Coordinator, which: WhichBucket, new: NewFork) -> Outcome<ForkReport> {
    if let Some(problem) = problem_with_name(&which.bucket) {
        return Err(AdminError::Invalid(format!(
            "invalid name of the fork: {problem}"
        )));
    }
    let step = ForkStep::Begin {
        source: name(&new.source)?,
        start: start(new, coordinator.core.clock.wall_ms()).map_err(AdminError::Invalid)?,
    };
    take(&coordinator.core, &which, step).await
}

async fn cancel(coordinator: Coordinator, which: WhichBucket, _: Nothing) -> Outcome<ForkReport> {
    let reason = "it was cancelled".into();
    take(&coordinator.core, &which, ForkStep::Cancel { reason }).await
}

fn name(text: &str) -> Outcome<BucketName> {
    BucketName::parse(text).map_err(|error| AdminError::Invalid(error.to_string()))
}

fn start(new: NewFork, now_ms: u64) -> Result<Option<Start>, String> {
    Ok(Some(match (new.at, new.snapshot, new.cursor) {
        (None, None, None) => return Ok(None),
        (Some(time), None, None) => {
            let ms = parse_rfc3339_ms(&time).and_then(|ms| u64::try_from(ms).ok());
            let ms = ms.filter(|ms| *ms <= now_ms);
            Start::Time(ms.ok_or("at: expected a past time such as 2026-12-24T13:00:00Z")?)
        }
        (None, Some(name), None) => Start::Named(Reader::Snapshot, name),
        (None, None, Some(cursor)) => Start::After(cursor.parse()?),
        _ => return Err("specify only one of at, snapshot and cursor".into()),
    }))
}

async fn take(core: &Core, which: &WhichBucket, step: ForkStep) -> Outcome<ForkReport> {
    let target = name(&which.bucket)?;
    core.decide(Command::Fork {
        target: target.clone(),
        step,
    })
    .await?;
    core.fork_now.notify_one();

    let tables = core.read().await?;
    let removed = || AdminError::NotFound(format!("the fork {target} was removed"));
    report(
        &tables,
        forks::of_target(&tables, &target)?.ok_or_else(removed)?,
    )
}

fn report(tables: &dyn Tables, fork: ForkRow) -> Outcome<ForkReport> {
    let objects = fork.usage.objects;
    let (state, remaining, error) = match fork.phase {
        Phase::Sharing(_) => {
            let all = usage::of_bucket(tables, &fork.source)?.usage.objects;
            let newest = feed::of_bucket(tables, &fork.source)?.map_or(0, |feed| feed.newest);
            let changes = newest.saturating_sub(fork.place.after);
            (
                ForkState::Running,
                all.saturating_sub(objects) + changes,
                None,
            )
        }
        Phase::Undoing(last) => (ForkState::Running, last - fork.place.after, None),
        Phase::Done => (ForkState::Done, 0, None),
        Phase::Removing(reason) => (ForkState::Removing, objects, Some(reason)),
        Phase::Failed(reason) => (ForkState::Failed, 0, Some(reason)),
    };
    Ok(ForkReport {
        source: fork.source.to_string(),
        target: fork.target.to_string(),
        cursor: fork.place.to_string(),
        state,
        objects,
        bytes: u64::try_from(fork.usage.bytes()).unwrap_or(u64::MAX),
        remaining,
        error,
    })
}
