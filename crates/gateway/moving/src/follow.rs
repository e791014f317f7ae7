//! Keeps a gateway's copy of the states of the moves up to date.
//!
//! It also makes the gateway the *worker* of each move that has none, and lets the status show why
//! such a move does not advance. Without a move, it only waits for a change of the configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::Query;
use domain::BucketName;
use domain::change::moving::MoveStep;
use domain::moving::MoveState;
use domain::view::ClusterView;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::failure::{Failure, Result};
use crate::gateway::{Gateway, Moves, joined};
use crate::space::Writers;
use crate::stalls::Work;
use crate::worker;

/// The interval between two reads of the states and of the free space, while there is anything to
/// fetch.
const READ_EVERY: Duration = Duration::from_secs(1);

/// That interval after the last fetch. The value is a guess.
const READ_IDLE_EVERY: Duration = Duration::from_secs(3);

/// Minimum time between two replacements of one stall by another.
const REPLACE_STALLS_EVERY: Duration = Duration::from_secs(60);

/// Runs until the future is dropped, which also stops the workers.
pub(crate) async fn run(gateway: Arc<Gateway>) {
    // The beginning of a move raises the revision.
    let version = |view: &ClusterView| (view.generation, view.keys_revision);
    let mut views = gateway.objects.views();
    let mut follower = Follower {
        gateway,
        workers: JoinSet::new(),
        working_on: BTreeSet::new(),
        replaces_stalls_at: Instant::now(),
    };
    loop {
        let seen = version(&views.get());
        match follower.follow().await {
            Ok(Some(pause)) => sleep(pause).await,
            // This cannot fail, because the object service owns the sender.
            Ok(None) => drop(views.wait_for(|view| version(view) != seen).await),
            Err(error) => {
                tracing::debug!(?error, "failed to follow the moves, will retry");
                sleep(READ_EVERY).await;
            }
        }
    }
}

struct Follower {
    gateway: Arc<Gateway>,
    /// The running workers. Each one ends by itself, and returns its bucket.
    workers: JoinSet<BucketName>,
    working_on: BTreeSet<BucketName>,
    replaces_stalls_at: Instant,
}

impl Follower {
    /// Reads the states, and acts on them. Returns the time until the next read, or `None` if the
    /// store has no move.
    async fn follow(&mut self) -> Result<Option<Duration>> {
        let states = self.gateway.objects.moves().await?;
        let has_fetches = states.iter().any(|state| state.remote.count > 0);
        if has_fetches {
            self.measure_space().await?;
        }
        let moves = self.publish(states);

        while let Some(ended) = self.workers.try_join_next() {
            if let Some(bucket) = joined(ended) {
                self.working_on.remove(&bucket);
            }
        }
        let may_replace_stalls = Instant::now() >= self.replaces_stalls_at;
        for state in moves.values() {
            if state.worker.is_none() {
                match self.gateway.commit(&state.bucket, MoveStep::TakeOver).await {
                    // Another gateway may have been faster. The next read shows who has the move.
                    Ok(_) | Err(Failure::Outdated) => {}
                    Err(error) => return Err(error),
                }
            } else if self.gateway.is_worker(state) {
                self.start_worker(&state.bucket);
                self.report_stall(state, may_replace_stalls).await?;
            }
        }

        let pause = if has_fetches {
            READ_EVERY
        } else {
            READ_IDLE_EVERY
        };
        Ok((!moves.is_empty()).then_some(pause))
    }

    async fn measure_space(&self) -> Result<()> {
        let objects = &self.gateway.objects;
        let space = objects.query(Query::fetch_space()).await?;
        let writers = Writers::of(&objects.view(), objects.class());
        self.gateway.budget.lock().measure(&space, &writers);
        Ok(())
    }

    /// Passes the states on to the queue and the workers.
    fn publish(&self, states: Vec<MoveState>) -> Moves {
        let gateway = &self.gateway;
        let by_bucket = states
            .into_iter()
            .map(|state| (state.bucket.clone(), state));
        let moves: Moves = Arc::new(BTreeMap::from_iter(by_bucket));
        let earlier = gateway.moves.send_replace(moves.clone());

        // A move whose fetch advances at any gateway is not stalled.
        for (bucket, before) in earlier.iter() {
            let has_advanced = |state: &MoveState| state.fetched != before.fetched;
            if moves.get(bucket).is_some_and(has_advanced) {
                gateway.note(bucket, Work::Fetch, None);
            }
        }
        let has_move = |bucket: &BucketName| moves.contains_key(bucket);
        gateway.stalls.lock().retain(has_move);
        let is_used = |target: &str| moves.values().any(|state| state.source == target);
        gateway.clients.retain(is_used);
        moves
    }

    fn start_worker(&mut self, bucket: &BucketName) {
        if self.working_on.insert(bucket.clone()) {
            let work = worker::run(self.gateway.clone(), bucket.clone());
            self.workers.spawn(work);
        }
    }

    async fn report_stall(&mut self, state: &MoveState, may_replace: bool) -> Result<()> {
        let stall = self.gateway.stalls.lock().of(state, Instant::now());
        if stall == state.stall {
            return Ok(());
        }
        if stall.is_some() && state.stall.is_some() {
            if !may_replace {
                return Ok(());
            }
            self.replaces_stalls_at = Instant::now() + REPLACE_STALLS_EVERY;
        }

        let bucket = &state.bucket;
        let step = MoveStep::NoteStall(stall.clone());
        self.gateway.commit(bucket, step).await?;
        match stall {
            Some(stall) => tracing::warn!(%bucket, ?stall, "a move does not advance, will retry"),
            None => tracing::info!(%bucket, "a move no longer waits"),
        }
        Ok(())
    }
}
