//! Sends the events of buckets to their targets, which are webhooks.
//!
//! Each pair of bucket and target has a cursor in the bucket's feed, with the lease of the gateway
//! that works on it. A *round* reads a page at the cursor, sends its events, and moves the cursor
//! to the first one that has not arrived. A put never waits for this.
//!
//! **Guarantee:** each event arrives at least once, and none is sent before the earlier ones of its
//! key have arrived. When a gateway fails, another one takes over after its lease has ended, and
//! repeats the last round.
//!
//! A target that hangs delays no other one, because each has a share of the rounds: see [`due`].

mod delivery;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::Query;
use api::http_client::HttpClient;
use domain::BucketName;
use domain::feed::{Cursor, MAX_CHANGES, PageQuery, Reader, Start, Step, Waiting};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::time::{Instant, timeout};

use self::delivery::{Delivery, Event, Pauses};
use super::Cluster;
use crate::iam::Identities;
use crate::wire::error::Result;
use crate::wire::notification::Source;

/// Interval between looks for events. A round that has caught up waits as long.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The pause after a failure doubles up to this time.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// The rounds of a gateway that its targets share. Beyond them, each target can have one.
const SHARED_ROUNDS: usize = 64;

/// The sender of events in a gateway.
pub struct Notifier {
    /// The store. The work ends with it.
    pub store: Weak<Cluster>,
    /// The client for the webhooks.
    pub outside: Arc<dyn HttpClient>,
    /// The region in the events.
    pub region: String,
}

/// A bucket, and the name of a target.
type Pair = (BucketName, String);

/// The state of a pair between two rounds.
struct Progress {
    /// The events behind the cursor that have arrived, by their numbers, and the feed of these.
    arrived: BTreeSet<u64>,
    feed: Option<Cursor>,
    /// How often each event behind the cursor has failed.
    failed: BTreeMap<u64, u64>,
    pause: Duration,
    not_before: Instant,
}

impl Notifier {
    /// Sends events until the store is dropped.
    pub async fn run(self) {
        let pauses = Pauses::default();
        // A pair whose round runs has `None`.
        let mut pairs: BTreeMap<Pair, Option<Progress>> = BTreeMap::new();
        let mut rounds: FuturesUnordered<BoxFuture<'_, (Pair, Progress)>> = FuturesUnordered::new();
        while let Some(store) = self.store.upgrade() {
            // The rounds are polled during the read, because they may hold what it waits for.
            let mut read = std::pin::pin!(waiting(&store));
            let waiting = loop {
                tokio::select! {
                    biased;
                    waiting = &mut read => break waiting,
                    Some((pair, progress)) = rounds.next() => {
                        pairs.insert(pair, Some(progress));
                    }
                }
            };
            for (pair, is_claimed, mut progress) in due(&mut pairs, waiting, &pauses) {
                let this = &self;
                let pauses = &pauses;
                let store = store.clone();
                let round = async move {
                    let has_more = this
                        .round(&store, pauses, &pair, is_claimed, &mut progress)
                        .await;
                    progress.plan_next(has_more.unwrap_or_else(|error| {
                        tracing::debug!(bucket = %pair.0, %error, "sending events failed");
                        None
                    }));
                    (pair, progress)
                };
                rounds.push(round.boxed());
            }

            match timeout(LOOK_EVERY, rounds.next()).await {
                Ok(Some((pair, progress))) => drop(pairs.insert(pair, Some(progress))),
                Ok(None) => tokio::time::sleep(LOOK_EVERY).await,
                Err(_) => {}
            }
        }
    }

    /// Returns whether more events wait, or `None` if the target has failed.
    async fn round(
        &self,
        store: &Cluster,
        pauses: &Pauses,
        (bucket, target): &Pair,
        is_claimed: bool,
        progress: &mut Progress,
    ) -> Result<Option<bool>> {
        let query = PageQuery {
            start: Start::Named(Reader::Target, target.clone()),
            prefix: Vec::new(),
            limit: MAX_CHANGES,
            is_for_restore: false,
        };
        let page = store.changes(bucket, &query).await?;
        let save = |to, problem| {
            let step = Step::Deliver {
                target: target.clone(),
                from: page.start,
                to,
                problem,
            };
            store.step(bucket, step, None)
        };
        if !is_claimed {
            save(page.start.after, None).await?;
        }
        progress.begin_at(page.start);

        // The settings are read after the page, so they are at least as new as its changes.
        let settings = store.bucket(bucket).await?;
        let source = Source {
            bucket,
            owner: &settings.acl.owner,
            region: &self.region,
            feed: page.start,
        };
        let rules: Vec<_> = settings
            .notifications
            .iter()
            .filter(|rule| rule.target == *target)
            .collect();
        let mut keys: BTreeMap<&[u8], Vec<Event<'_>>> = BTreeMap::new();
        for change in page
            .changes
            .iter()
            .filter(|change| !progress.arrived.contains(&change.number))
        {
            if let Some(event) = rules
                .iter()
                .find_map(|rule| Event::new(rule, &source, change))
            {
                keys.entry(change.row.key.as_bytes())
                    .or_default()
                    .push(event);
            }
        }
        let mut keys: Vec<_> = keys.into_values().collect();
        keys.sort_by_key(|events| events[0].number());

        let webhook = store.directory().webhook(target, source.owner);
        let (first_left, problem) = match webhook {
            Ok(webhook) => {
                let delivery = Delivery {
                    store,
                    client: &*self.outside,
                    pauses,
                    bucket,
                    target,
                    webhook,
                };
                delivery
                    .send_all(keys, &mut progress.arrived, &mut progress.failed)
                    .await
            }
            Err(why) => (
                keys.first().map(|events| events[0].number()),
                keys.first().map(|_| why),
            ),
        };
        let has_failed = problem.is_some();
        let to = first_left.map_or(page.end.after, |number| number - 1);
        save(to, problem).await?;
        Ok((!has_failed).then_some(to < page.newest))
    }
}

/// Returns the pairs with events on which no other gateway works, and whether this one does. `None`
/// if they are not known.
async fn waiting(store: &Cluster) -> Option<BTreeMap<Pair, bool>> {
    if !store.directory().has_targets() {
        return Some(BTreeMap::new());
    }
    let all = store.query(Query::waiting()).await.ok()?;
    let own = store.objects.lease();
    let free = all
        .into_iter()
        .filter(|waiting| waiting.worker.is_none() || waiting.worker == own);
    let entry = |waiting: Waiting| ((waiting.bucket, waiting.target), waiting.worker.is_some());
    Some(free.map(entry).collect())
}

/// Takes the pairs whose next round begins now. Those that have waited longest come first.
///
/// A target gets a round while it has fewer than are free, so it takes at most half of them.
fn due(
    pairs: &mut BTreeMap<Pair, Option<Progress>>,
    waiting: Option<BTreeMap<Pair, bool>>,
    pauses: &Pauses,
) -> Vec<(Pair, bool, Progress)> {
    let Some(waiting) = waiting else {
        return Vec::new();
    };
    let now = Instant::now();
    pairs.retain(|pair, slot| {
        waiting.contains_key(pair)
            || slot
                .as_ref()
                .is_none_or(|progress| now < progress.not_before)
    });
    let mut due = Vec::new();
    for (pair, is_claimed) in waiting {
        let progress = pairs
            .entry(pair.clone())
            .or_insert_with(|| Some(Progress::new(now)));
        let since = progress
            .as_ref()
            .map(|progress| progress.not_before)
            .filter(|not_before| *not_before <= now);
        due.extend(since.map(|since| (since, pair, is_claimed)));
    }
    due.sort();

    let mut running: BTreeMap<String, usize> = BTreeMap::new();
    for ((_, target), _) in pairs.iter().filter(|(_, progress)| progress.is_none()) {
        *running.entry(target.clone()).or_default() += 1;
    }
    let mut free = SHARED_ROUNDS.saturating_sub(running.values().sum());
    let take = |(_, pair, is_claimed): (Instant, Pair, bool)| {
        let own = running.entry(pair.1.clone()).or_default();
        if *own >= free.max(1) || pauses.holds(&pair.1) {
            return None;
        }
        *own += 1;
        free = free.saturating_sub(1);
        let progress = pairs.get_mut(&pair)?.take()?;
        Some((pair, is_claimed, progress))
    };
    due.into_iter().filter_map(take).collect()
}

impl Progress {
    fn new(now: Instant) -> Self {
        Self {
            arrived: BTreeSet::new(),
            feed: None,
            failed: BTreeMap::new(),
            pause: LOOK_EVERY,
            not_before: now,
        }
    }

    /// Forgets the events up to a cursor, and those of another feed.
    fn begin_at(&mut self, cursor: Cursor) {
        let feed = Some(Cursor { after: 0, ..cursor });
        let is_same = std::mem::replace(&mut self.feed, feed) == feed;
        self.arrived
            .retain(|number| is_same && *number > cursor.after);
        self.failed
            .retain(|number, _| is_same && *number > cursor.after);
    }

    fn plan_next(&mut self, has_more: Option<bool>) {
        self.pause = has_more.map_or(MAX_PAUSE.min(2 * self.pause), |_| LOOK_EVERY);
        self.not_before = Instant::now();
        if has_more != Some(true) {
            self.not_before += self.pause;
        }
    }
}
