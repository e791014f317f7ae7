//! The schedule of `kvfs backup run`: rounds, the daily check, pruning, and reports to the store.
//!
//! All state is in the target, so the process can be killed at any time.

use std::time::Duration;

use anyhow::{Result, bail};
use api::AdminError;
use api::offsite::{Pull, StoreInfo};
use serde::Serialize;
use tokio::time::Instant;

use crate::check::{Checked, Depth, check};
use crate::context::Context;
use crate::format::{Name, Note};
use crate::keys::TargetKey;
use crate::packs::Packs;
use crate::prune::{DAY_MS, Pruned, prune};
use crate::repository::{Listed, Repository};
use crate::round::{Pulled, Round};
use crate::source::Store;

/// The shortest pause between two steps.
const PAUSE: Duration = Duration::from_secs(60);

/// Scans of the store, and checks that fail, take at most a tenth of the time.
const REST: u32 = 9;

/// Interval between the points of a store without changes.
const IDLE_MS: u64 = 3_600_000;

/// Maximum time from one complete list to the next.
const WEEK_MS: u64 = 7 * 86_400_000;

/// The settings of a backup.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Each moment within this time stays restorable. `None` deletes nothing.
    pub keep: Option<Duration>,
    /// Bytes per second from the store.
    pub rate: Option<u64>,
    /// Whether further steps will follow.
    pub is_continuous: bool,
}

/// The work of one step.
#[derive(Clone, Debug, Default, Serialize)]
#[expect(missing_docs)]
pub struct Outcome {
    pub round: Option<Pulled>,
    pub check: Option<Checked>,
    pub pruned: Option<Pruned>,
}

/// A running backup.
pub struct Runner {
    context: Context,
    store: Store,
    options: Options,
    /// `None` until the next step has read the target.
    open: Option<Open>,
    /// The revision of the store before the last complete point.
    revision: Option<(u64, u64)>,
    last_check: Option<Note>,
    passed_ms: Option<u64>,
    next_check: Instant,
    /// Why the last pruning has failed. It lasts until the next one.
    prune_error: Option<String>,
    has_failed: bool,
    pause: Duration,
}

struct Open {
    repository: Repository,
    packs: Packs,
    /// The newest point, if the next one can continue its lists. Their chunks are marked.
    base: Option<Name>,
}

impl Runner {
    /// Returns a backup that has not contacted the store or the target yet.
    pub fn new(context: Context, store: Store, options: Options) -> Self {
        Self {
            context,
            store,
            options,
            open: None,
            revision: None,
            last_check: None,
            passed_ms: None,
            next_check: Instant::now(),
            prune_error: None,
            has_failed: false,
            pause: PAUSE,
        }
    }

    /// Returns the time until the next step.
    pub fn pause(&self) -> Duration {
        self.pause
    }

    /// Does what is due, and tells the store. `outcome` also has the work before an error.
    pub async fn step(&mut self, outcome: &mut Outcome) -> Result<()> {
        let done = self.work(outcome).await;
        let error = done.as_ref().err();
        let is_repeated = std::mem::replace(&mut self.has_failed, done.is_err());
        // One failed round, as during an election, is no reason for a warning.
        let is_transient = |error: &anyhow::Error| {
            matches!(error.downcast_ref(), Some(AdminError::Unavailable(_)))
        };
        if self.options.is_continuous && !is_repeated && error.is_some_and(is_transient) {
            return done;
        }

        let now_ms = self.context.clock.wall_ms();
        let report = Pull::Report {
            check_age_ms: self.passed_ms.map(|then| now_ms.abs_diff(then)),
            problem: error
                .map(|error| format!("{error:#}"))
                .or(self.problem(outcome)),
            is_continuous: self.options.is_continuous,
        };
        let reported = self.store.pull(&report).await;
        done.and(reported.map_err(Into::into))
    }

    fn problem(&self, outcome: &Outcome) -> Option<String> {
        if let Some(round) = outcome.round.as_ref().filter(|round| round.missing > 0) {
            return Some(format!("the store could not read {} chunks", round.missing));
        }
        let note = self.last_check.as_ref()?;
        let damaged = note.retired.len();
        let damage = (damaged > 0).then(|| format!("its last check found {damaged} damaged packs"));
        let failure = note
            .failure
            .as_ref()
            .map(|why| format!("its check failed: {why}"));
        failure
            .or(damage)
            .or(note.problem.clone())
            .or(self.prune_error.clone())
    }

    async fn work(&mut self, outcome: &mut Outcome) -> Result<()> {
        let info: StoreInfo = self.store.pull(&Pull::Describe).await?;
        let mut open = match self.open.take() {
            Some(open) if open.repository.is_current().await? => open,
            stale => {
                drop(stale);
                self.read_target(&info).await?
            }
        };
        same_store(&open.repository.key, &info)?;

        let now_ms = self.context.clock.wall_ms();
        let is_fresh = |base| open.repository.points[&base].time_ms.abs_diff(now_ms) < IDLE_MS;
        self.pause = PAUSE;
        if self.revision != Some(info.revision) || !open.base.is_some_and(is_fresh) {
            let pulled = self.round(&mut open).await?;
            self.revision = (pulled.missing == 0).then_some(info.revision);
            self.pause = PAUSE.max(pulled.scanned_for * REST);
            outcome.round = Some(pulled);
        }

        let daily = open.repository.notes.values().rfind(|note| note.is_daily);
        let is_daily = daily.is_none_or(|note| note.time_ms.abs_diff(now_ms) >= DAY_MS);
        let has_failed = self
            .last_check
            .as_ref()
            .is_some_and(|note| note.failure.is_some());
        if (is_daily || has_failed) && Instant::now() >= self.next_check {
            // The check must see the target, and not what this process remembers of it.
            drop(open);
            return self.maintain(is_daily, outcome).await;
        }
        self.open = Some(open);
        Ok(())
    }

    async fn read_target(&mut self, info: &StoreInfo) -> Result<Open> {
        let context = &self.context;
        let mut key = match TargetKey::find(context).await? {
            Some(key) => key,
            None if info.has_target => bail!(AdminError::Conflict(format!(
                "the target is empty, but the backup {:?} has one: mount it, or correct its name. \
                A new target needs a new key file from `kvfs backup add`",
                info.name
            ))),
            None => TargetKey::derive(&context.keys[0], format!("{:032x}", info.cluster_id)),
        };
        same_store(&key, info)?;
        key.store(context, &context.keys[0]).await?;

        let repository = Repository::with_key(context.clone(), key).await?;
        self.note_checks(&repository);
        let packs = repository.packs().await?;
        let mut base = repository.points.keys().next_back().copied();
        if let Some(newest) = base {
            let chain = repository.chain(newest);
            let is_sound = repository.mark(&packs, &chain).await?[&newest] == Listed::Sound;
            // The store may have left chunks out of a list. But one complete list must be enough,
            // or a check that fails for another reason would add one each minute.
            let mut checks = repository
                .notes
                .values()
                .rev()
                .filter(|note| note.checked.is_some());
            let has_just_failed = repository.has_passed(newest) == Some(false)
                && checks.nth(1).is_none_or(|before| before.failure.is_none());
            base.take_if(|_| !is_sound || has_just_failed);
        }
        Ok(Open {
            repository,
            packs,
            base,
        })
    }

    async fn round(&self, open: &mut Open) -> Result<Pulled> {
        let Open {
            repository,
            packs,
            base,
        } = open;
        // A chain expires as a whole, so its length adds to the time that is kept.
        let longest = self.keep_ms().map_or(WEEK_MS, |keep| WEEK_MS.min(keep / 4));
        base.take_if(|base| {
            let first = &repository.points[&repository.chain(*base)[0]];
            first.time_ms.abs_diff(self.context.clock.wall_ms()) >= longest
        });
        if base.is_none() {
            packs.index.clear_marks();
        }

        let round = Round::new(&self.store, self.context.entropy.u64(), self.options.rate);
        let pulled = round.run(repository, packs, *base).await;
        let is_complete = pulled.as_ref().is_ok_and(|pulled| pulled.missing == 0);
        let ended = self
            .store
            .pull::<()>(&Pull::End {
                round: round.id,
                is_complete,
            })
            .await;
        let pulled = pulled?;
        ended?;
        *base = Some(pulled.point);
        Ok(pulled)
    }

    async fn maintain(&mut self, is_daily: bool, outcome: &mut Outcome) -> Result<()> {
        let begun = Instant::now();
        let mut repository = Repository::open(self.context.clone()).await?;
        let depth = if is_daily { Depth::Daily } else { Depth::Index };
        let was_failing = self
            .last_check
            .as_ref()
            .is_some_and(|note| note.failure.is_some());
        let checked = outcome.check.insert(check(&mut repository, depth).await?);
        self.note_checks(&repository);
        if let Some(error) = &checked.unrecorded {
            bail!("{error}");
        }
        if checked.failure.is_some() {
            // The first failure is usually damage, which the next round repairs.
            let least = Duration::from_millis(if was_failing { IDLE_MS } else { 0 });
            self.next_check = Instant::now() + least.max(begun.elapsed() * REST);
        } else if let Some(keep_ms) = self.keep_ms().filter(|_| is_daily) {
            drop(repository);
            // Another process may have added points during the check.
            let pruned = prune(Repository::open(self.context.clone()).await?, keep_ms).await;
            self.prune_error = pruned
                .as_ref()
                .err()
                .map(|error| format!("pruning failed: {error:#}"));
            outcome.pruned = Some(pruned?);
        }
        Ok(())
    }

    fn note_checks(&mut self, repository: &Repository) {
        let mut checks = repository
            .notes
            .values()
            .filter(|note| note.checked.is_some());
        self.last_check = checks.clone().next_back().cloned();
        self.passed_ms = checks
            .rfind(|note| note.failure.is_none())
            .map(|note| note.time_ms);
    }

    fn keep_ms(&self) -> Option<u64> {
        Some(
            self.options
                .keep?
                .as_millis()
                .try_into()
                .unwrap_or(u64::MAX),
        )
    }
}

fn same_store(key: &TargetKey, info: &StoreInfo) -> Result<()> {
    let found = format!("{:032x}", info.cluster_id);
    if found != key.cluster_id {
        bail!(AdminError::Conflict(format!(
            "the target belongs to the store {}, and this one is {found}: give it its own target",
            key.cluster_id
        )));
    }
    Ok(())
}
