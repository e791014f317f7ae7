//! Schedules the work of a gateway on the cursors of feeds, for events and for replication.
//!
//! A *feed* is the ordered list of a bucket's changes, and a *target* is a webhook, a broker or
//! another site that receives them. Each pair of a bucket and a target has a cursor in the feed, on
//! which one gateway works at a time. A *round* is a bounded batch of that work. A pair has at most
//! one running round, and backs off after each round that fails. A target that hangs delays no
//! other target, because each target gets only a share of the concurrent rounds.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use domain::{BucketName, LogPosition};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use platform::retry::Backoff;
use tokio::time::{Instant, timeout};

use super::Store;

/// The pause after a failure doubles up to this time.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// A bucket, and the name of a target.
pub type Pair = (BucketName, String);

/// The pairs that have work, each with whether this gateway has already claimed its cursor.
pub type Pending = BTreeMap<Pair, bool>;

/// A kind of work that follows feeds.
pub trait Follower: Send + Sync + 'static {
    /// What a pair remembers between its rounds, for as long as it has work.
    type Progress: Default + Send + 'static;

    /// The polling interval for new work. A pair that has caught up also waits this long.
    const LOOK_EVERY: Duration;

    /// The number of concurrent rounds that all targets of a gateway share. When these are taken,
    /// each target can still run one round.
    const SHARED_ROUNDS: usize;

    /// Returns the pairs that have work and that no other gateway has claimed, or `None` if they
    /// cannot be read.
    fn waiting<'a>(&'a self, store: &'a Store) -> BoxFuture<'a, Option<Pending>>;

    /// Returns whether a target has asked for a pause.
    fn is_paused(&self, _target: &str) -> bool {
        false
    }

    /// Runs a round. Returns whether more work waits, or `None` if the round has failed.
    fn round<'a>(
        &'a self,
        store: &'a Arc<Store>,
        pair: &'a Pair,
        is_claimed: bool,
        progress: &'a mut Self::Progress,
    ) -> BoxFuture<'a, Option<bool>>;
}

impl Store {
    /// Returns whether a cursor is free, or belongs to this gateway. `worker` is the lease of the
    /// gateway that has claimed the cursor, if any.
    pub fn may_work_on(&self, worker: Option<LogPosition>) -> bool {
        worker.is_none() || worker == self.objects.lease()
    }
}

/// The state of a pair between two rounds.
struct Slot<P> {
    progress: P,
    backoff: Backoff,
    not_before: Instant,
}

/// Runs the rounds of `follower` until the store is dropped.
pub async fn run<F: Follower>(store: Weak<Store>, follower: F) {
    let follower = &follower;
    // The slot of a pair is `None` while its round runs.
    let mut pairs: BTreeMap<Pair, Option<Slot<F::Progress>>> = BTreeMap::new();
    let mut rounds = FuturesUnordered::<BoxFuture<'_, (Pair, Slot<F::Progress>)>>::new();
    while let Some(store) = store.upgrade() {
        // Keep polling the rounds during this read. They may hold a resource that the read waits
        // for, so suspending them could deadlock.
        let mut read = follower.waiting(&store);
        let waiting = loop {
            tokio::select! {
                biased;
                waiting = &mut read => break waiting,
                Some((pair, slot)) = rounds.next() => {
                    pairs.insert(pair, Some(slot));
                }
            }
        };
        for (pair, is_claimed, mut slot) in due(&mut pairs, waiting, follower) {
            let store = store.clone();
            let round = async move {
                let has_more = follower
                    .round(&store, &pair, is_claimed, &mut slot.progress)
                    .await;
                if has_more.is_some() {
                    slot.backoff.reset();
                } else {
                    slot.backoff.grow();
                }
                slot.not_before = Instant::now();
                if has_more != Some(true) {
                    slot.not_before += slot.backoff.pause();
                }
                (pair, slot)
            };
            rounds.push(round.boxed());
        }

        debug_assert_eq!(
            rounds.len(),
            pairs.values().filter(|slot| slot.is_none()).count(),
            "a pair has at most one running round"
        );
        match timeout(F::LOOK_EVERY, rounds.next()).await {
            Ok(Some((pair, slot))) => drop(pairs.insert(pair, Some(slot))),
            Ok(None) => tokio::time::sleep(F::LOOK_EVERY).await,
            Err(_) => {}
        }
    }
}

/// Takes the pairs whose next round begins now. Those that have waited longest come first.
///
/// A target gets another round only while it has fewer running rounds than the shared pool has
/// free. So one target takes at most half of the shared rounds.
fn due<F: Follower>(
    pairs: &mut BTreeMap<Pair, Option<Slot<F::Progress>>>,
    waiting: Option<BTreeMap<Pair, bool>>,
    follower: &F,
) -> Vec<(Pair, bool, Slot<F::Progress>)> {
    let Some(waiting) = waiting else {
        return Vec::new();
    };
    let now = Instant::now();
    pairs.retain(|pair, slot| {
        waiting.contains_key(pair) || slot.as_ref().is_none_or(|slot| now < slot.not_before)
    });
    let mut due = Vec::new();
    for (pair, is_claimed) in waiting {
        let slot = pairs.entry(pair.clone()).or_insert_with(|| {
            Some(Slot {
                progress: F::Progress::default(),
                backoff: Backoff::new(F::LOOK_EVERY, MAX_PAUSE),
                not_before: now,
            })
        });
        let since = slot
            .as_ref()
            .map(|slot| slot.not_before)
            .filter(|not_before| *not_before <= now);
        due.extend(since.map(|since| (since, pair, is_claimed)));
    }
    due.sort();

    let mut running: BTreeMap<String, usize> = BTreeMap::new();
    for ((_, target), _) in pairs.iter().filter(|(_, slot)| slot.is_none()) {
        *running.entry(target.clone()).or_default() += 1;
    }
    let mut free = F::SHARED_ROUNDS.saturating_sub(running.values().sum());
    let take = |(_, pair, is_claimed): (Instant, Pair, bool)| {
        let own = running.entry(pair.1.clone()).or_default();
        if *own >= free.max(1) || follower.is_paused(&pair.1) {
            return None;
        }
        *own += 1;
        free = free.saturating_sub(1);
        let slot = pairs.get_mut(&pair)?.take()?;
        Some((pair, is_claimed, slot))
    };
    due.into_iter().filter_map(take).collect()
}
