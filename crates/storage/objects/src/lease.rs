//! The lease of this gateway: its renewable permission to commit changes. The lease also keeps
//! garbage collection from deleting what running requests rely on.
//!
//! A request relies on the metadata of the moment when it began. A read relies on the chunks in its
//! lookup, and a put on the chunks that it has written and not yet committed. [`WatermarkGuard`]
//! stands for such a request. The lease is renewed every five seconds, and the renewal contains
//! what must stay:
//!
//! - The **low watermark** is the newest log index that this process knew when its oldest request
//!   began. An unreferenced chunk is removed from the disks only after the low watermarks of all
//!   leases have passed the log index at which it lost its last reference.
//! - A read of more than ten seconds **names its body** (the object's list of chunks) in the
//!   renewal instead, so that a slow download does not delay all deletes. A named body keeps its
//!   references, and so its chunks.
//!
//! **Invariant:** from before its lookup until its end, a read is protected by the low watermark of
//! its lease, or by a committed renewal that names its body. So a read stops holding the watermark
//! only after a renewal with its body was acknowledged, and each later renewal names the body until
//! the read has ended. These cases are covered:
//!
//! - *A renewal fails, or its outcome is unknown.* The reads that it names for the first time keep
//!   holding the watermark, and the next renewal names them again.
//! - *A renewal arrives after a later one.* Its number is lower, so it has no effect.
//! - *The object is removed before its body is named.* The watermark is still below the removal, so
//!   garbage collection does not touch the body before the renewal with its name is committed.
//! - *The leader changes.* Watermarks and names are rows of the tables, which the next leader has
//!   too.
//! - *There are more bodies than a renewal can name.* Further reads hold the watermark until they
//!   end, or until other reads have ended.
//! - *The lease is lost*, because the process was silent for a minute. Its unfinished puts cannot
//!   be committed any more. A read continues while its body exists, and otherwise ends with an
//!   error. The first renewal of the next lease protects it again. It never returns wrong bytes,
//!   because each chunk is verified.
//!
//! The lease is opened only once the store has recorded the *minimum level* (see
//! [`domain::level`]), so no request has to check for a feature up to that level. A restore of an
//! old backup brings an old level back, but it also ends all leases.
//!
//! The replicas of a named body can move to other nodes. So a read that does not find a chunk looks
//! it up again (see `get`). `meta::reads` contains the other half of the protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use api::reads::ClusterFacts;
use api::{MetaError, Metadata, Query};
use domain::LogPosition;
use domain::change::{MAX_NAMED_BODIES, Renewal, Session};
use domain::level::UPGRADE_RULE;
use platform::sync::{Mutex, watch};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::options_support::OptionsSupport;

/// Interval between renewals.
pub const RENEW_EVERY: Duration = Duration::from_secs(5);

/// Minimum time between two renewals, and so the longest delay of a renewal after a request has
/// abandoned a change whose outcome is unknown. That renewal makes the coordinator refuse the
/// abandoned change. Until then, the change can still arrive, for example after a network failure,
/// and overwrite later changes of other clients.
const RENEW_AT_ONCE: Duration = Duration::from_millis(500);

/// The metadata is unavailable if no renewal was acknowledged for this long. Three renewals must
/// fail in a row, so an election does not cause it.
const UNAVAILABLE_AFTER: Duration = Duration::from_secs(15);

/// Interval between attempts to open a lease.
const RETRY_EVERY: Duration = Duration::from_millis(200);

/// A read that takes longer than this names its body instead of holding the low watermark. This is
/// two renewal intervals, and most reads end sooner.
const LONG_READ: Duration = Duration::from_secs(10);

/// Renews a lease. Clones share their state.
#[derive(Clone)]
pub struct LeaseKeeper {
    state: Arc<Mutex<LeaseState>>,
    ready: watch::Sender<bool>,
    /// Number of the last renewal that was acknowledged.
    renewed: watch::Sender<u64>,
    closed: Arc<Notify>,
}

#[derive(Debug, Default)]
struct LeaseState {
    lease: Option<LogPosition>,
    /// The reason why there is no lease, while the store is below the minimum level.
    level_problem: Option<String>,
    options_support: OptionsSupport,
    /// Time at which the coordinator last granted or renewed the lease.
    acknowledged: Option<Instant>,
    /// The highest log index in any response.
    known: u64,
    /// What each unfinished request relies on, by its number.
    begun: BTreeMap<u64, Reliance>,
    /// Number of the last request that began.
    last_begun: u64,
    /// Number of the last renewal.
    renewal: u64,
    /// The request number of the last change that was sent under this lease.
    request: u64,
    /// The numbers of the changes that have not had a response yet, each with its lease.
    open: BTreeMap<u64, LogPosition>,
    /// Notified when a change is abandoned while its outcome is unknown.
    given_up: Arc<Notify>,
}

/// What a request relies on.
#[derive(Debug)]
struct Reliance {
    /// The log index that must be protected, if the request holds the low watermark.
    low_watermark: Option<u64>,
    /// The body of a read.
    read: Option<BodyRead>,
}

#[derive(Clone, Copy, Debug)]
struct BodyRead {
    body: LogPosition,
    since: Instant,
}

/// A request that relies on the current metadata until this is dropped.
pub struct WatermarkGuard {
    keeper: LeaseKeeper,
    lease: LogPosition,
    number: u64,
}

/// A pending request number. It counts as completed when this is dropped.
pub struct ChangeNumber {
    keeper: LeaseKeeper,
    lease: LogPosition,
    request: u64,
}

/// A guard for a change that has no response yet. If it is dropped before the outcome is known, the
/// lease is renewed at once, so that the coordinator refuses the change if it arrives later.
pub struct Undecided {
    given_up: Option<Arc<Notify>>,
}

impl LeaseKeeper {
    /// Creates a keeper without a lease. [`Self::keep`] opens one.
    pub fn new() -> Self {
        Self {
            state: Arc::default(),
            ready: watch::Sender::new(false),
            renewed: watch::Sender::new(0),
            closed: Arc::default(),
        }
    }

    /// Returns whether there is a lease, as a channel.
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Returns a channel that changes with each renewal that was acknowledged. The metadata is
    /// available then.
    pub fn renewals(&self) -> watch::Receiver<u64> {
        self.renewed.subscribe()
    }

    /// Opens a lease and renews it. Opens another one whenever it is lost, until [`Self::close`].
    /// Each lease waits until the store has recorded `minimum_level`. Never returns.
    pub async fn keep(&self, meta: Arc<dyn Metadata>, holder: String, minimum_level: u32) {
        // Stop for good once the lease is closed. A server that is shutting down keeps running for
        // a while. If it opened a new lease, that lease would delay deletes for a minute after the
        // exit.
        tokio::select! {
            biased;
            () = self.closed.notified() => {}
            () = self.open_and_renew(&*meta, &holder, minimum_level) => {}
        }
        std::future::pending().await
    }

    async fn open_and_renew(&self, meta: &dyn Metadata, holder: &str, minimum_level: u32) {
        loop {
            self.open(meta, holder, minimum_level).await;
            self.renew_while_it_lives(meta).await;
            tracing::warn!(
                "the lease is gone, so the running requests of this gateway will fail; opening a \
                 new lease"
            );
        }
    }

    /// Ends the lease, so that deletes do not wait for its low watermark.
    pub async fn close(&self, meta: &dyn Metadata) {
        self.closed.notify_one();
        let lease = self.state.lock().lease.take();
        self.ready.send_replace(false);
        if let Some(lease) = lease
            && let Err(error) = meta.close_lease(lease).await
        {
            tracing::debug!(%error, "the lease could not be released and will expire");
        }
    }

    /// Returns the current lease.
    pub fn lease(&self) -> Option<LogPosition> {
        self.state.lock().lease
    }

    /// Returns the number of requests that have begun so far, and of those that are running.
    pub fn requests(&self) -> (u64, usize) {
        let state = self.state.lock();
        (state.last_begun, state.begun.len())
    }

    /// Returns the reason why no change can be committed right now; `None` if one can.
    pub fn problem(&self) -> Option<String> {
        let state = self.state.lock();
        let Some(acknowledged) = state.lease.and(state.acknowledged) else {
            let problem = state.level_problem.clone();
            return Some(problem.unwrap_or_else(|| "no lease from a coordinator".into()));
        };

        let silent = acknowledged.elapsed();
        (silent > UNAVAILABLE_AFTER).then(|| {
            let seconds = silent.as_secs();
            format!("no coordinator has renewed the lease for {seconds} s")
        })
    }

    /// Returns the reason if the last check has found the store below the minimum level.
    pub fn level_problem(&self) -> Option<String> {
        self.state.lock().level_problem.clone()
    }

    /// Fails unless the store has recorded `minimum_level`. This only reads, so it also succeeds in
    /// a store that accepts no changes.
    pub async fn check_level(
        &self,
        meta: &dyn Metadata,
        minimum_level: u32,
    ) -> Result<ClusterFacts, MetaError> {
        let facts = Query::cluster().send(meta).await?;
        let level = facts.level;
        let problem = (level < minimum_level).then(|| {
            format!(
                "the store has level {level}, and this release needs level {minimum_level}, which \
                 an upgraded leader records. If this lasts, upgrade the leader. {UPGRADE_RULE}"
            )
        });
        let before = std::mem::replace(&mut self.state.lock().level_problem, problem.clone());
        let Some(reason) = problem else {
            return Ok(facts);
        };
        if before.is_none() {
            tracing::info!(
                reason,
                "waiting for the minimum level before serving requests"
            );
        }
        Err(MetaError::Unavailable { reason })
    }

    /// Returns whether a change under `lease` may have optional fields. `None` if the caller must
    /// read the levels, and pass them to [`Self::note_levels`].
    pub(crate) fn allows_options(&self, lease: LogPosition) -> Option<bool> {
        self.state.lock().options_support.allows(lease)
    }

    /// Records the levels of the store, and returns whether they allow optional fields.
    pub(crate) fn note_levels(&self, facts: &ClusterFacts, lease: LogPosition) -> bool {
        let support = OptionsSupport::of(facts, lease);
        self.state.lock().options_support = support;
        matches!(support, OptionsSupport::Confirmed(_))
    }

    /// Sets a lease for tests.
    #[cfg(test)]
    pub fn set_lease(&self, lease: LogPosition) {
        self.state.lock().lease = Some(lease);
    }

    /// Begins a request that relies on the current metadata, and holds the low watermark at the
    /// current log index. Returns `None` without a lease.
    pub fn begin(&self) -> Option<WatermarkGuard> {
        let mut state = self.state.lock();
        let lease = state.lease?;
        state.last_begun += 1;
        let number = state.last_begun;
        let low_watermark = Some(state.known);
        state.begun.insert(
            number,
            Reliance {
                low_watermark,
                read: None,
            },
        );
        Some(WatermarkGuard {
            keeper: self.clone(),
            lease,
            number,
        })
    }

    /// Returns the guard to hold while a change is waiting for its response.
    pub fn undecided(&self) -> Undecided {
        Undecided {
            given_up: Some(self.state.lock().given_up.clone()),
        }
    }

    /// Records a log index from a response.
    pub fn learn(&self, index: u64) {
        let mut state = self.state.lock();
        state.known = state.known.max(index);
    }

    async fn open(&self, meta: &dyn Metadata, holder: &str, minimum_level: u32) {
        let mut is_reported = false;
        loop {
            let opened = async {
                let facts = self.check_level(meta, minimum_level).await?;
                meta.open_lease(holder).await.map(|grant| (grant, facts))
            };
            match opened.await {
                Ok((grant, facts)) => {
                    let mut state = self.state.lock();
                    // A new store reaches its level just after its first leases are opened, so let
                    // the first change check again after a negative result.
                    state.options_support = match OptionsSupport::of(&facts, grant.lease) {
                        OptionsSupport::Lacking(_) => OptionsSupport::Unchecked,
                        support => support,
                    };
                    state.known = state.known.max(grant.index);
                    state.acknowledged = Some(Instant::now());
                    (state.lease, state.request) = (Some(grant.lease), 0);
                    drop(state);
                    self.ready.send_replace(true);
                    return;
                }
                Err(error @ MetaError::Refused { .. }) if !is_reported => {
                    tracing::warn!(%error,
                        "the coordinator refuses a lease, without which this gateway cannot serve \
                         requests, will retry");
                    is_reported = true;
                }
                Err(error) => tracing::debug!(%error, "no lease yet"),
            }
            tokio::time::sleep(RETRY_EVERY).await;
        }
    }

    async fn renew_while_it_lives(&self, meta: &dyn Metadata) {
        let given_up = self.state.lock().given_up.clone();
        loop {
            tokio::time::sleep(RENEW_AT_ONCE).await;
            tokio::select! {
                biased;
                () = given_up.notified() => {}
                () = tokio::time::sleep(RENEW_EVERY - RENEW_AT_ONCE) => {}
            }
            let Some(lease) = self.lease() else { return };
            let (renewal, named) = self.next_renewal();
            let number = renewal.number;
            let response = tokio::select! {
                biased;
                response = meta.renew_lease(lease, renewal) => response,
                never = self.overtake(meta, lease, &given_up) => match never {},
            };
            match response {
                Ok(Some(index)) => {
                    self.state.lock().acknowledged = Some(Instant::now());
                    self.learn(index);
                    self.release_watermarks(&named);
                    self.renewed.send_replace(number);
                }
                Ok(None) => {
                    self.ready.send_replace(false);
                    self.state.lock().lease = None;
                    return;
                }
                // The lease may still exist. The next renewal will show it.
                Err(error) => {
                    tracing::warn!(%error,
                        "the lease was not renewed, so this gateway's requests will fail if the \
                         leader stays unreachable, will retry")
                }
            }
        }
    }

    /// Sends an extra renewal whenever a change is abandoned, so that the coordinator refuses that
    /// change if it arrives late. The renewal that is already in flight cannot do this, and may be
    /// stuck in the network just like the change.
    async fn overtake(
        &self,
        meta: &dyn Metadata,
        lease: LogPosition,
        given_up: &Notify,
    ) -> Infallible {
        loop {
            tokio::time::sleep(RENEW_AT_ONCE).await;
            given_up.notified().await;
            // If this renewal is cancelled or fails, dropping the guard triggers another one at
            // once.
            let undecided = self.undecided();
            if meta.renew_lease(lease, self.next_renewal().0).await.is_ok() {
                undecided.decided();
            }
        }
    }

    /// Returns the next renewal, and the numbers of the reads whose bodies it names.
    fn next_renewal(&self) -> (Renewal, Vec<u64>) {
        let mut state = self.state.lock();
        state.renewal += 1;

        // A renewal can name only a limited number of bodies. Reads that no longer hold the
        // watermark have no other protection and must stay named, so they sort first (`false`
        // before `true`).
        let mut long_reads = Vec::new();
        for (
            &number,
            Reliance {
                low_watermark,
                read,
            },
        ) in &state.begun
        {
            if let Some(BodyRead { body, since }) = *read
                && (low_watermark.is_none() || since.elapsed() >= LONG_READ)
            {
                long_reads.push((low_watermark.is_some(), since, number, body));
            }
        }

        long_reads.sort_unstable();

        let mut bodies = BTreeSet::new();
        let mut named = Vec::new();
        for (has_watermark, _, number, body) in long_reads {
            if bodies.len() < MAX_NAMED_BODIES || bodies.contains(&body) {
                bodies.insert(body);
                named.push(number);
            } else {
                debug_assert!(
                    has_watermark,
                    "a read without a low watermark must stay named"
                );
            }
        }

        let low_watermarks = state
            .begun
            .values()
            .filter_map(|reliance| reliance.low_watermark);
        let low_watermark = low_watermarks.min().unwrap_or(state.known);
        debug_assert!(
            low_watermark <= state.known,
            "a low watermark must be a known log index"
        );
        let own = state
            .open
            .iter()
            .filter(|(_, lease)| Some(**lease) == state.lease);
        let lowest = own
            .map(|(request, _)| *request)
            .next()
            .unwrap_or(state.request + 1);
        let renewal = Renewal {
            number: state.renewal,
            low_watermark,
            lowest,
            bodies: bodies.into_iter().collect(),
        };

        (renewal, named)
    }

    /// Lets the low watermark pass the reads whose bodies are named in a committed renewal.
    fn release_watermarks(&self, named: &[u64]) {
        let mut state = self.state.lock();
        for number in named {
            // The read may have ended.
            if let Some(reliance) = state.begun.get_mut(number) {
                debug_assert!(
                    reliance.read.is_some(),
                    "only a named body replaces a low watermark"
                );
                reliance.low_watermark = None;
            }
        }
    }
}

impl Default for LeaseKeeper {
    fn default() -> Self {
        Self::new()
    }
}

impl WatermarkGuard {
    /// Returns the lease of this request.
    pub fn lease(&self) -> LogPosition {
        self.lease
    }

    /// Holds the low watermark at the current log index, unless the request already holds it.
    pub fn hold_watermark(&self) {
        let mut state = self.keeper.state.lock();
        let known = state.known;
        if let Some(reliance) = state.begun.get_mut(&self.number) {
            reliance.low_watermark.get_or_insert(known);
        }
    }

    /// Stops holding the low watermark. The request relies on nothing until it calls
    /// [`Self::hold_watermark`].
    pub fn release_watermark(&self) {
        if let Some(reliance) = self.keeper.state.lock().begun.get_mut(&self.number) {
            reliance.low_watermark = None;
        }
    }

    /// Records the body of a read. If the read takes long, the lease names the body, and the read
    /// stops holding the low watermark.
    pub fn reads(&self, body: LogPosition) {
        if let Some(reliance) = self.keeper.state.lock().begun.get_mut(&self.number) {
            reliance.read = Some(BodyRead {
                body,
                since: Instant::now(),
            });
        }
    }

    /// Returns the next request number. It counts as completed when the result is dropped.
    pub fn request(&self) -> ChangeNumber {
        let mut state = self.keeper.state.lock();
        state.request += 1;
        let request = state.request;
        state.open.insert(request, self.lease);
        ChangeNumber {
            keeper: self.keeper.clone(),
            lease: self.lease,
            request,
        }
    }
}

impl Drop for WatermarkGuard {
    fn drop(&mut self) {
        self.keeper.state.lock().begun.remove(&self.number);
    }
}

impl ChangeNumber {
    /// Returns the lease under which the change is sent.
    pub(crate) fn lease(&self) -> LogPosition {
        self.lease
    }

    /// Returns the lease and the request numbers by which the coordinator recognizes a repeated
    /// change, so that it executes the change only once.
    pub fn session(&self) -> Session {
        let state = self.keeper.state.lock();
        let own = state.open.iter().filter(|(_, lease)| **lease == self.lease);
        let lowest = own
            .map(|(request, _)| *request)
            .next()
            .unwrap_or(self.request);
        Session {
            lease: self.lease,
            request: self.request,
            lowest,
        }
    }
}

impl Drop for ChangeNumber {
    fn drop(&mut self) {
        let mut state = self.keeper.state.lock();
        if state.open.get(&self.request) == Some(&self.lease) {
            state.open.remove(&self.request);
        }
    }
}

impl Undecided {
    /// Records that the outcome is known.
    pub fn decided(mut self) {
        self.given_up = None;
    }
}

impl Drop for Undecided {
    fn drop(&mut self) {
        if let Some(given_up) = &self.given_up {
            given_up.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_metadata::{FakeMetadata, Fault};

    fn keeper(known: u64) -> LeaseKeeper {
        let keeper = LeaseKeeper::new();
        keeper.set_lease(LogPosition::new(1, 0));
        keeper.learn(known);
        keeper
    }

    fn low_watermark(keeper: &LeaseKeeper) -> u64 {
        keeper.next_renewal().0.low_watermark
    }

    #[tokio::test(start_paused = true)]
    async fn no_lease_is_opened_after_the_close() {
        for (fault, has_lease) in [(Fault::default(), true), (Fault::Unavailable, false)] {
            let meta = Arc::new(FakeMetadata::default());
            *meta.fault.lock() = fault;
            let keeper = LeaseKeeper::new();
            let mut keeping = std::pin::pin!(keeper.keep(
                meta.clone(),
                "test".into(),
                domain::level::MINIMUM_LEVEL
            ));
            for has_lease in [has_lease, false] {
                // waits: the clock is paused; several renewals are due.
                let kept = tokio::time::timeout(3 * RENEW_EVERY, keeping.as_mut()).await;
                assert!(kept.is_err());
                assert_eq!(keeper.lease().is_some(), has_lease);
                *meta.fault.lock() = Fault::default();
                keeper.close(&*meta).await;
            }
        }
    }

    #[test]
    fn watermark_is_the_oldest_index_that_a_request_relies_on() {
        let keeper = keeper(10);
        assert_eq!(
            low_watermark(&keeper),
            10,
            "without requests, the newest index known"
        );
        let old = keeper.begin().unwrap();
        keeper.learn(20);
        let young = keeper.begin().unwrap();
        keeper.learn(30);
        assert_eq!(low_watermark(&keeper), 10);

        old.release_watermark();
        assert_eq!(low_watermark(&keeper), 20);
        old.hold_watermark();
        drop(young);
        assert_eq!(low_watermark(&keeper), 30);
        keeper.learn(40);
        old.hold_watermark();
        assert_eq!(
            low_watermark(&keeper),
            30,
            "a low watermark that is held stays where it is"
        );
        drop(old);
        assert_eq!(low_watermark(&keeper), 40);
    }

    #[tokio::test(start_paused = true)]
    async fn long_read_holds_the_watermark_until_a_renewal_with_its_body_is_committed() {
        let keeper = keeper(10);
        let body = LogPosition::new(7, 0);
        let read = keeper.begin().unwrap();
        read.reads(body);
        keeper.learn(20);
        assert_eq!(keeper.next_renewal().0.bodies, [], "most reads are short");

        tokio::time::advance(LONG_READ).await;
        let (failed, _) = keeper.next_renewal();
        assert_eq!(
            (failed.low_watermark, &failed.bodies[..]),
            (10, &[body][..])
        );
        let (first, named) = keeper.next_renewal();
        assert_eq!(
            (first.low_watermark, &first.bodies[..]),
            (10, &[body][..]),
            "the last renewal got no response"
        );
        assert!(first.number > failed.number);

        // Another read of the same body begins during the renewal.
        let other = keeper.begin().unwrap();
        other.reads(body);
        keeper.release_watermarks(&named);
        let (next, named) = keeper.next_renewal();
        assert_eq!(
            (next.low_watermark, &next.bodies[..]),
            (20, &[body][..]),
            "the other read still holds its low watermark"
        );
        drop(read);
        keeper.release_watermarks(&named);
        keeper.learn(30);
        let (last, _) = keeper.next_renewal();
        assert_eq!((last.low_watermark, &last.bodies[..]), (20, &[][..]));
    }

    #[tokio::test(start_paused = true)]
    async fn reads_beyond_the_limit_hold_the_watermark() {
        let keeper = keeper(10);
        let begin = |nth: usize| {
            let read = keeper.begin().unwrap();
            read.reads(LogPosition(nth as u64));
            read
        };

        let mut reads: Vec<_> = (0..MAX_NAMED_BODIES).map(begin).collect();
        tokio::time::advance(LONG_READ).await;
        let (renewal, named) = keeper.next_renewal();
        assert_eq!(renewal.bodies.len(), MAX_NAMED_BODIES);
        keeper.release_watermarks(&named);

        keeper.learn(20);
        let further = begin(MAX_NAMED_BODIES);
        keeper.learn(30);
        tokio::time::advance(LONG_READ).await;
        let (renewal, named) = keeper.next_renewal();
        assert!(
            !renewal
                .bodies
                .contains(&LogPosition(MAX_NAMED_BODIES as u64))
        );
        keeper.release_watermarks(&named);
        assert_eq!(low_watermark(&keeper), 20, "the further read is not named");

        reads.pop();
        let (renewal, named) = keeper.next_renewal();
        assert!(
            renewal
                .bodies
                .contains(&LogPosition(MAX_NAMED_BODIES as u64))
        );
        keeper.release_watermarks(&named);
        assert_eq!(low_watermark(&keeper), 30);
        drop(further);
    }

    #[tokio::test(start_paused = true)]
    async fn delayed_renewal_does_not_delay_the_refusal_of_a_change_that_was_given_up() {
        let (keeper, meta) = (LeaseKeeper::new(), Arc::new(FakeMetadata::default()));
        *meta.fault.lock() = Fault::HeldRenewals;
        let mut keeping =
            Box::pin(keeper.keep(meta.clone(), "test".into(), domain::level::MINIMUM_LEVEL));
        let mut pass = async |time| tokio::time::timeout(time, &mut keeping).await.ok();
        let lowest = || Vec::from_iter(meta.renewals.lock().iter().map(|renewal| renewal.lowest));

        pass(RENEW_AT_ONCE).await;
        let change = (keeper.begin().unwrap().request(), keeper.undecided());
        pass(RENEW_EVERY).await;
        assert_eq!(lowest(), [1]);
        drop(change);
        pass(2 * RENEW_AT_ONCE).await;
        assert_eq!(lowest(), [1, 2]);
    }

    #[test]
    fn lowest_open_request_number_is_reported() {
        let keeper = keeper(1);
        let guard = keeper.begin().unwrap();
        let (first, second) = (guard.request(), guard.request());
        assert_eq!((second.session().request, second.session().lowest), (2, 1));
        drop(first);
        assert_eq!(second.session().lowest, 2);
        assert_eq!(
            keeper.next_renewal().0.lowest,
            2,
            "a late first request is refused"
        );
        drop(second);
        assert_eq!(keeper.next_renewal().0.lowest, 3);
        assert!(
            LeaseKeeper::new().begin().is_none(),
            "nothing is begun without a lease"
        );
    }
}
