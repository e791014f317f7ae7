//! Sends the events of buckets to their targets, which are webhooks and message brokers.
//!
//! A bucket's *feed* is the ordered list of its changes. Each pair of bucket and target has a
//! cursor in that feed. One gateway at a time claims the cursor, and the claim ends with that
//! gateway's lease. A *round* reads a page at the cursor, sends its events, and moves the cursor to
//! the first event that has not been delivered. A put never waits for the delivery.
//!
//! **Guarantee:** each event arrives at least once, and none is sent before the earlier events of
//! the same object key have arrived. When a gateway fails, another one takes over after the failed
//! gateway's lease has ended, and repeats the last round.

mod delivery;
mod throttle;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::Query;
use api::broker::Publisher;
use api::http_client::HttpClient;
use domain::feed::{Cursor, MAX_CHANGES, PageQuery, Reader, Start, Step, Waiting};
use futures_util::future::BoxFuture;
use iam::Identities;
use s3_wire::error::Result;
use s3_wire::settings::notification::Source;

use self::delivery::{Delivery, Event, Pauses};
use self::throttle::Throttle;
use super::Store;
use super::rounds::{self, Follower, Pair, Pending};

/// The sender of events in a gateway.
pub struct Notifier {
    /// The store. The notifier stops when the store is dropped.
    pub store: Weak<Store>,
    /// The client for the webhooks.
    pub outside: Arc<dyn HttpClient>,
    /// The client for the brokers.
    pub publisher: Arc<dyn Publisher>,
    /// The region in the events.
    pub region: String,
}

/// The delivery state of a pair of bucket and target between two rounds.
#[derive(Default)]
struct Progress {
    /// The numbers of the events after the cursor that were already delivered. `feed` identifies
    /// the feed to which these numbers belong.
    arrived: BTreeSet<u64>,
    feed: Option<Cursor>,
    /// How often the delivery of each event after the cursor has failed.
    failed: BTreeMap<u64, u64>,
    throttle: Throttle,
}

/// A notifier, with the pauses that its webhooks have asked for.
struct Events {
    notifier: Notifier,
    pauses: Pauses,
}

impl Follower for Events {
    type Progress = Progress;
    const LOOK_EVERY: Duration = Duration::from_millis(200);
    const SHARED_ROUNDS: usize = 64;

    fn waiting<'a>(&'a self, store: &'a Store) -> BoxFuture<'a, Option<Pending>> {
        Box::pin(waiting(store))
    }

    fn is_paused(&self, target: &str) -> bool {
        self.pauses.holds(target)
    }

    fn round<'a>(
        &'a self,
        store: &'a Arc<Store>,
        pair: &'a Pair,
        is_claimed: bool,
        progress: &'a mut Progress,
    ) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async move {
            let round = self
                .notifier
                .round(store, &self.pauses, pair, is_claimed, progress);
            round.await.unwrap_or_else(|error| {
                tracing::debug!(bucket = %pair.0, %error, "sending events failed");
                None
            })
        })
    }
}

impl Notifier {
    /// Sends events until the store is dropped.
    pub fn run(self) -> BoxFuture<'static, ()> {
        let store = self.store.clone();
        let events = Events {
            notifier: self,
            pauses: Pauses::default(),
        };
        Box::pin(rounds::run(store, events))
    }

    /// Runs one round. Returns whether more events wait, or `None` if the target has failed.
    async fn round(
        &self,
        store: &Store,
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

        // Read the settings after the page. Otherwise they could lack a notification rule that was
        // added before one of these changes, and that change's event would be skipped.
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

        let receiver = store.directory().receiver(target, source.owner);
        let (first_left, problem) = match receiver {
            Ok(receiver) => {
                let delivery = Delivery {
                    store,
                    client: &*self.outside,
                    publisher: &*self.publisher,
                    pauses,
                    bucket,
                    target,
                    receiver,
                };
                let Progress {
                    arrived,
                    failed,
                    throttle,
                    ..
                } = progress;
                delivery.send_all(keys, arrived, failed, throttle).await
            }
            Err(why) => (
                keys.first().map(|events| events[0].number()),
                keys.first().map(|_| why),
            ),
        };
        let has_failed = problem.is_some();
        let to = first_left.map_or(page.end.after, |number| number - 1);
        debug_assert!(
            page.changes
                .iter()
                .take_while(|change| change.number <= to)
                .filter(|change| !progress.arrived.contains(&change.number))
                .all(|change| rules
                    .iter()
                    .all(|rule| rule.document(&source, change).is_none())),
            "the cursor passes only events that have arrived"
        );
        save(to, problem).await?;
        Ok((!has_failed).then_some(to < page.newest))
    }
}

/// Returns the pairs that have pending events and on which no other gateway works, each with
/// whether this gateway has claimed it. Returns `None` if the query fails.
async fn waiting(store: &Store) -> Option<Pending> {
    if !store.directory().has_receivers() {
        return Some(BTreeMap::new());
    }
    let all = store.query(Query::waiting()).await.ok()?;
    let free = all
        .into_iter()
        .filter(|waiting| store.may_work_on(waiting.worker));
    let entry = |waiting: Waiting| ((waiting.bucket, waiting.target), waiting.worker.is_some());
    Some(free.map(entry).collect())
}

impl Progress {
    /// Forgets the events up to `cursor`, or all events if the cursor belongs to a different feed.
    fn begin_at(&mut self, cursor: Cursor) {
        let feed = Some(Cursor { after: 0, ..cursor });
        let is_same = std::mem::replace(&mut self.feed, feed) == feed;
        self.arrived
            .retain(|number| is_same && *number > cursor.after);
        self.failed
            .retain(|number, _| is_same && *number > cursor.after);
        if !is_same {
            self.throttle = Throttle::default();
        }
    }
}
