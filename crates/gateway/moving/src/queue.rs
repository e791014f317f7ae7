//! Chooses the *remote bodies* that this gateway fetches, which are the contents that are still at
//! the source of a move.
//!
//! The metadata's list of these bodies is the queue. The gateway goes through those of a move in
//! *passes*, in the order of their import, and *claims* a few at a time, so that no other gateway
//! repeats the work. It skips those that do not fit on the drives. A body that fails waits for the
//! next pass. So the gateway holds one page of bodies, and a position for each move.
//!
//! While the fetches of a move keep failing, the gateway tries one body at a time without a claim,
//! so that a stalled move commits nothing.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use api::Query;
use domain::change::Outcome;
use domain::change::moving::MoveStep;
use domain::moving::{MoveState, RemoteBody, Stall};
use domain::{BucketName, LogPosition};
use platform::retry::Backoff;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::failure::{Failure, Result};
use crate::fetch::{Ended, Fetch};
use crate::gateway::{Gateway, joined};
use crate::stalls::Work;

/// A claim ends after this many bodies, so that its commit costs little beside theirs.
const CLAIMED_BODIES: usize = 32;

/// A claim also ends after this many bytes, so that long bodies spread over the gateways.
const CLAIMED_BYTES: u64 = 64 << 20;

/// The pause after a pass or a fault. It doubles up to [`MAX_PAUSE`] until a fetch succeeds.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(15);

/// A pass that has stored nothing is followed by a pause of its own length, up to this limit.
const MAX_REST: Duration = Duration::from_secs(60);

/// Fetches until the future is dropped, which also stops the running fetches.
pub(crate) async fn run(gateway: Arc<Gateway>) {
    let mut changes = gateway.moves.subscribe();
    let mut queue = Queue {
        gateway,
        passes: BTreeMap::new(),
        fetches: JoinSet::new(),
        running: BTreeMap::new(),
    };
    loop {
        queue.collect_ended();
        let moves = changes.get_and_update();
        let has_work = |state: &MoveState| state.remote.count > state.lost.count;
        let is_unfinished = |bucket: &BucketName| moves.get(bucket).is_some_and(has_work);
        queue.passes.retain(|bucket, _| is_unfinished(bucket));

        // A rule of the source may soon delete originals, so such a bucket goes first.
        let now = Instant::now();
        let ready = moves.values().filter(|state| {
            let pass = queue.passes.get(&state.bucket);
            has_work(state) && pass.is_none_or(|pass| pass.not_before <= now)
        });
        let next = ready.min_by_key(|state| !state.rules.is_some_and(|rules| rules.expires));

        let Some(state) = next else {
            // The states are read every second while a move has bodies, so this wait also outlasts
            // the pauses. It cannot fail, because the gateway owns the sender.
            changes.changed().await.ok();
            continue;
        };
        if let Err(failure) = queue.work_on_page(state).await {
            tracing::debug!(?failure, "failed to choose objects to fetch, will retry");
            queue.pass(&state.bucket).pause(Instant::now());
        }
    }
}

struct Queue {
    gateway: Arc<Gateway>,
    passes: BTreeMap<BucketName, Pass>,
    fetches: JoinSet<(LogPosition, Ended)>,
    /// The bodies in `fetches`, each with the bucket of its move.
    running: BTreeMap<LogPosition, BucketName>,
}

/// The progress of this gateway through the bodies of one move.
struct Pass {
    /// The last body that was looked at.
    after: Option<LogPosition>,
    begun: Instant,
    not_before: Instant,
    backoff: Backoff,
    has_tried: bool,
    has_stored: bool,
    /// The length of the shortest body that did not fit.
    shortest_waiting: Option<u64>,
}

impl Queue {
    /// Begins the fetches for the next page of a move, and returns once all have begun or the move
    /// pauses.
    async fn work_on_page(&mut self, state: &MoveState) -> Result<()> {
        let bucket = &state.bucket;
        let gateway = self.gateway.clone();
        let lease = gateway.objects.lease().ok_or(Failure::Outdated)?;
        let after = self.pass(bucket).after;
        let query = Query::remote_bodies(bucket.clone(), after, Some(lease));
        let page = gateway.objects.query(query).await?;

        // The worker looks for lost originals from time to time.
        let mut bodies = VecDeque::from(page.bodies);
        bodies.retain(|body| body.loss.is_none() && !self.running.contains_key(&body.id));
        while !bodies.is_empty() {
            while self.running.len() > gateway.max_streams {
                self.wait_for_one().await;
            }
            let is_trial = gateway
                .stalls
                .lock()
                .do_fetches_fail(bucket, Instant::now());
            if is_trial && self.is_fetching(bucket) {
                // The time limit keeps a source that hangs from delaying the other moves.
                timeout(FIRST_PAUSE, self.wait_for_one()).await.ok();
                if self.is_fetching(bucket) {
                    self.pass(bucket).pause(Instant::now());
                }
            }
            self.collect_ended();
            if self.pass(bucket).not_before > Instant::now() {
                return Ok(());
            }

            let current = gateway.state(bucket).ok_or(Failure::Outdated)?;
            let is_worker = gateway.is_worker(&current);
            let limit = if is_trial { 1 } else { CLAIMED_BODIES };
            let mut batch = self.choose(&mut bodies, limit, is_worker).await?;
            if !is_trial && !batch.is_empty() {
                let step = MoveStep::Claim(batch.iter().map(|body| body.id).collect());
                let Outcome::Claimed(claimed) = gateway.commit(bucket, step).await? else {
                    return Err(Failure::Outdated);
                };
                batch.retain(|body| claimed.contains(&body.id));
            }
            for body in batch {
                self.begin(Fetch {
                    gateway: gateway.clone(),
                    body,
                    lease,
                    is_worker,
                    is_claimed: !is_trial,
                });
            }
        }

        self.pass(bucket).after = page.next;
        if page.next.is_none() {
            self.end_pass(bucket);
        }
        Ok(())
    }

    /// Takes bodies from the front, and returns up to `limit` of them that fit on the drives.
    async fn choose(
        &mut self,
        bodies: &mut VecDeque<RemoteBody>,
        limit: usize,
        is_worker: bool,
    ) -> Result<Vec<RemoteBody>> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < limit
            && bytes < CLAIMED_BYTES
            && let Some(body) = bodies.pop_front()
        {
            let size = body.version.size;
            let fits = fits(&self.gateway, &body, is_worker).await?;
            let pass = self.pass(&body.bucket);
            pass.after = Some(body.id);
            if fits {
                bytes += size;
                batch.push(body);
            } else {
                pass.shortest_waiting = Some(size.min(pass.shortest_waiting.unwrap_or(size)));
            }
        }
        Ok(batch)
    }

    fn begin(&mut self, fetch: Fetch) {
        let id = fetch.body.id;
        self.pass(&fetch.body.bucket).has_tried = true;
        self.running.insert(id, fetch.body.bucket.clone());
        let fetching = fetch.run();
        self.fetches.spawn(async move { (id, fetching.await) });
    }

    fn end_pass(&mut self, bucket: &BucketName) {
        let is_fetching = self.is_fetching(bucket);
        let pass = self.pass(bucket);
        let is_idle = !pass.has_tried && !is_fetching;
        let waiting = pass.shortest_waiting;
        pass.restart(Instant::now());

        // No failure can last through a pass that had nothing to try.
        if is_idle {
            let stall = waiting.map(|bytes| Stall::NoSpace { bytes });
            self.gateway.note(bucket, Work::Fetch, stall);
        }
    }

    async fn wait_for_one(&mut self) {
        match self.fetches.join_next().await.and_then(joined) {
            Some((id, ended)) => self.account(id, ended),
            // The runtime is stopping.
            None => sleep(FIRST_PAUSE).await,
        }
    }

    fn collect_ended(&mut self) {
        while let Some((id, ended)) = self.fetches.try_join_next().and_then(joined) {
            self.account(id, ended);
        }
    }

    fn account(&mut self, id: LogPosition, ended: Ended) {
        let bucket = self.running.remove(&id);
        if let Some(pass) = bucket.and_then(|bucket| self.passes.get_mut(&bucket)) {
            pass.account(ended, Instant::now());
        }
    }

    fn is_fetching(&self, bucket: &BucketName) -> bool {
        self.running.values().any(|other| other == bucket)
    }

    fn pass(&mut self, bucket: &BucketName) -> &mut Pass {
        let entry = self.passes.entry(bucket.clone());
        entry.or_insert_with(|| Pass::new(Instant::now()))
    }
}

/// Returns whether the bytes that a body still lacks may fit on the drives.
async fn fits(gateway: &Gateway, body: &RemoteBody, is_worker: bool) -> Result<bool> {
    let may_fit = |length: u64| -> Result<bool> {
        let bytes = gateway.stored_bytes(&body.bucket, length)?;
        Ok(gateway.budget.lock().may_fit(bytes, is_worker))
    };
    let size = body.version.size;
    if may_fit(size)? {
        return Ok(true);
    }
    if !body.has_parts || !is_worker {
        return Ok(false);
    }

    // The parts of an interrupted fetch may be what has taken the space.
    let staged = gateway.objects.query(Query::parts(body.id)).await?;
    let staged_bytes: u64 = staged.iter().map(|part| part.1.size).sum();
    may_fit(size.saturating_sub(staged_bytes))
}

impl Pass {
    fn new(now: Instant) -> Self {
        Self {
            after: None,
            begun: now,
            not_before: now,
            backoff: Backoff::new(FIRST_PAUSE, MAX_PAUSE),
            has_tried: false,
            has_stored: false,
            shortest_waiting: None,
        }
    }

    fn account(&mut self, ended: Ended, now: Instant) {
        match ended {
            Ended::Stored => {
                self.has_stored = true;
                self.backoff.reset();
            }
            Ended::Skipped => {}
            Ended::Fault => self.pause(now),
        }
    }

    /// Pauses the pass. Fetches that fail together cause only one pause.
    fn pause(&mut self, now: Instant) {
        if self.not_before <= now {
            self.not_before = now + self.backoff.next_pause();
        }
    }

    /// Begins the next pass, after a pause.
    fn restart(&mut self, now: Instant) {
        let mut pause = self.backoff.next_pause();
        if !self.has_stored {
            pause = pause.max((now - self.begun).min(MAX_REST));
        }
        *self = Self {
            backoff: self.backoff,
            ..Self::new(now + pause)
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    #[test]
    fn only_a_fault_pauses_a_pass_and_keeps_its_position() {
        let start = Instant::now();
        let mut pass = Pass::new(start);
        pass.after = Some(LogPosition(7));
        pass.account(Ended::Skipped, start);
        assert_eq!(pass.not_before, start);

        let mut pauses = Vec::new();
        for _ in 0..6 {
            let now = pass.not_before;
            pass.account(Ended::Fault, now);
            pass.account(Ended::Fault, now);
            pauses.push((pass.not_before - now).as_secs());
        }
        assert_eq!(pauses, [1, 2, 4, 8, 15, 15]);
        assert_eq!(pass.after, Some(LogPosition(7)));

        let now = pass.not_before;
        pass.account(Ended::Stored, now);
        pass.account(Ended::Fault, now);
        assert_eq!(pass.not_before, now + FIRST_PAUSE);
    }

    #[test]
    fn a_long_pass_that_stores_nothing_is_repeated_rarely() {
        let start = Instant::now();
        for (ended, length, pause) in [
            (Ended::Stored, 40, 1),
            (Ended::Skipped, 40, 40),
            (Ended::Skipped, 4000, 60),
        ] {
            let mut pass = Pass::new(start);
            pass.after = Some(LogPosition(7));
            pass.account(ended, start);
            pass.restart(start + seconds(length));
            assert_eq!(pass.not_before, start + seconds(length + pause));
            assert_eq!(pass.after, None);
        }
    }
}
