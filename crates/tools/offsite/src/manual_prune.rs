//! The deletions that an operator asks for: `kvfs backup prune` and `kvfs backup forget`.
//!
//! `prune` deletes expired restore points from the backup target, and the *packs* of chunks that no
//! point needs. `forget` gives up a single point.
//!
//! Each command has two steps. The first makes a plan and changes nothing, so the command can show
//! the plan and ask for confirmation. The second step applies exactly that plan, and fails if
//! another process has checked or pruned in between.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use admin_api::AdminError;
use anyhow::{Result, bail, ensure};

use crate::calendar::Calendar;
use crate::check::{CheckDepth, UnrecordedCheck, newest_complete, run_check};
use crate::expiry::{ExpiryPlan, RetentionPolicy};
use crate::format::FileName;
use crate::keys;
use crate::prune::{PruneReport, Urgency, prune};
use crate::repository::{Repository, forget_advice};
use crate::retention::{Reason, calendar_points};
use crate::selection::{PointId, PointState};
use crate::target::TargetLock;

/// What a pruning will do.
pub struct PrunePlan {
    repository: Repository,
    unrecorded_check: UnrecordedCheck,
    expiry: ExpiryPlan,
    is_immediate: bool,
}

/// The fate of one restore point in a [`PrunePlan`].
#[derive(Clone, Debug)]
#[expect(missing_docs)]
pub struct RetentionDecision {
    pub point: FileName,
    pub time_ms: u64,
    /// Why the point stays. It expires if there is no reason.
    pub reasons: BTreeSet<Reason>,
    /// Whether it is a daily, weekly or monthly point under the counts that the target has had.
    pub earlier_reasons: BTreeSet<Reason>,
}

/// A forgotten restore point whose data stays, because later points continue its chunk lists.
#[derive(Clone, Copy, Debug)]
pub struct RetainedPoint {
    /// The forgotten point.
    pub point: FileName,
    /// The number of later points that build on it.
    pub dependents: usize,
    /// The last of those points.
    pub last_dependent: FileName,
    /// The time of `last_dependent`.
    pub last_time_ms: u64,
}

/// What `kvfs backup forget` gives up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PointToForget {
    /// A restore point whose file exists, intact or not.
    Point(FileName),
    /// Consecutive numbers of restore points whose files are all missing.
    Missing(Range<u64>),
}

impl PrunePlan {
    /// Checks the target, and decides which points stay. If the pruning `is_immediate`, it frees
    /// as much space as it can, and does not wait a day before it deletes a pack.
    pub async fn new(
        repository: Repository,
        policy: RetentionPolicy,
        is_immediate: bool,
    ) -> Result<Self> {
        if is_immediate {
            // An immediate pruning needs the target's lock. Try it now, so that a target without
            // locking is refused before the long check, and also in a dry run.
            drop(require_lock(&repository).await?);
        }
        let point = newest_complete(&repository)?;
        let unrecorded_check = run_check(&repository, point, CheckDepth::Index).await?;
        if repository.state_after(Some(&unrecorded_check.record), point) != PointState::Checked {
            let why = unrecorded_check
                .checked
                .failure
                .as_deref()
                .unwrap_or("it is incomplete");
            bail!(AdminError::Conflict(format!(
                "nothing is pruned while the newest restore point fails its check: {why}. `kvfs \
                 backup run` may repair it. {}",
                forget_advice(&point.id())
            )));
        }
        let mut expiry = ExpiryPlan::plan(&repository, &unrecorded_check.record, policy, true);
        if is_immediate {
            expiry
                .expire_base_only_points(&repository, &unrecorded_check.packs)
                .await?;
        }
        Ok(Self {
            repository,
            unrecorded_check,
            expiry,
            is_immediate,
        })
    }

    /// Returns how many daily, weekly and monthly points are kept: the numbers that the command has
    /// given, and otherwise those stored in the target.
    pub fn calendar(&self) -> Calendar {
        self.expiry.rules.calendar
    }

    /// Returns the fate of each restore point, in the order in which they were added.
    pub fn decisions(&self) -> Vec<RetentionDecision> {
        let stored_calendar = self.repository.next_check_record().calendar;
        let earlier = calendar_points(
            &self.expiry.points,
            stored_calendar,
            self.expiry.rules.now_ms,
        );
        let points = self.repository.points.iter();
        Vec::from_iter(points.map(|(name, point)| {
            RetentionDecision {
                point: *name,
                time_ms: point.time_ms,
                reasons: self
                    .expiry
                    .kept_points
                    .get(name)
                    .cloned()
                    .unwrap_or_default(),
                earlier_reasons: earlier.get(name).cloned().unwrap_or_default(),
            }
        }))
    }

    /// Returns the forgotten points whose data this pruning cannot delete.
    pub fn retained_points(&self) -> Vec<RetainedPoint> {
        let stays = |name: &FileName| self.expiry.kept_points.contains_key(name);
        let forgotten = self.repository.forgotten.keys().copied().filter(stays);
        Vec::from_iter(forgotten.filter_map(|name| retained_point(&self.repository, name, stays)))
    }

    /// Prunes the target.
    pub async fn apply(self) -> Result<PruneReport> {
        let Self {
            mut repository,
            unrecorded_check,
            expiry,
            is_immediate,
        } = self;
        let urgency = if is_immediate {
            Urgency::Immediate {
                _lock: require_lock(&repository).await?,
            }
        } else {
            Urgency::Routine
        };
        ensure_unchanged(&repository).await?;
        keys::raise_format(&repository.context).await?;
        repository.add_check_record(unrecorded_check.record).await?;
        repository.set_calendar(expiry.rules.calendar).await?;
        prune(&mut repository, unrecorded_check.packs, &expiry, urgency).await
    }
}

impl PointToForget {
    /// Finds what `id` names. Refuses the last restore point that has passed a check.
    pub fn find(repository: &Repository, id: &PointId) -> Result<Self> {
        let Some(name) = id.find(repository.expected_point_files().iter())? else {
            let mut gaps = repository.missing_points().into_iter();
            let gap = gaps.find(|gap| gap.contains(&id.number));
            let not_found_message =
                "the target has no restore point with this id; see `kvfs backup list`";
            return Ok(Self::Missing(
                gap.ok_or(AdminError::NotFound(not_found_message.into()))?,
            ));
        };
        if repository.points.contains_key(&name) {
            let mut others = repository.points.keys().filter(|other| **other != name);
            ensure!(
                others.any(|other| repository.state(*other) == PointState::Checked),
                AdminError::Conflict(format!(
                    "{} must stay, because no other restore point has passed a check. First add a \
                     restore point with `kvfs backup run`, or test another one with `kvfs backup \
                     check TARGET --at ID`",
                    name.id()
                ))
            );
        }
        Ok(Self::Point(name))
    }

    /// Returns the later points that will keep the data of this point in the target, if any.
    pub fn held(&self, repository: &Repository) -> Option<RetainedPoint> {
        match self {
            Self::Point(name) => retained_point(repository, *name, |_| true),
            Self::Missing(_) => None,
        }
    }

    /// Records that the point is given up. Unless it is [held](Self::held), the next pruning
    /// deletes what only this point needed.
    pub async fn forget(&self, repository: &mut Repository) -> Result<()> {
        // Take the lock. Otherwise two operators could each forget one of the last two checked
        // points.
        let _lock = repository.lock().await?;
        ensure_unchanged(repository).await?;
        keys::raise_format(&repository.context).await?;
        let mut record = repository.next_check_record();
        match self {
            Self::Point(name) => record.forgotten_points.extend([*name]),
            Self::Missing(numbers) => {
                record.expired_points = record.expired_points.with(Some(numbers.clone()))
            }
        }
        repository.add_check_record(record).await
    }
}

/// Finds the points that stay and that build on `point`, directly or through other points.
fn retained_point(
    repository: &Repository,
    point: FileName,
    stays: impl Fn(&FileName) -> bool,
) -> Option<RetainedPoint> {
    // A base has a lower number than the points that build on it, so one pass finds whole chains.
    let all = BTreeMap::from_iter(repository.points.iter().chain(&repository.forgotten));
    let mut dependent_points = BTreeSet::<FileName>::new();
    for (name, other) in all {
        if other
            .base
            .is_some_and(|base| base == point || dependent_points.contains(&base))
        {
            dependent_points.insert(*name);
        }
    }
    dependent_points.retain(|name| repository.points.contains_key(name) && stays(name));
    let last = *dependent_points.last()?;
    Some(RetainedPoint {
        point,
        dependents: dependent_points.len(),
        last_dependent: last,
        last_time_ms: repository.points[&last].time_ms,
    })
}

async fn require_lock(repository: &Repository) -> Result<TargetLock> {
    let why = "--now needs a target on a local file system, where a lock can keep other backup \
        runs out. Nothing was changed: prune without --now, and again in a day";
    Ok(repository
        .lock()
        .await?
        .ok_or(AdminError::Conflict(why.into()))?)
}

async fn ensure_unchanged(repository: &Repository) -> Result<()> {
    let why = "another process has checked or pruned the target meanwhile. Nothing was changed: \
        run the command again";
    ensure!(
        repository.has_same_check_records().await?,
        AdminError::Unavailable(why.into())
    );
    Ok(())
}
