//! Applies a retention policy to the restore points in a backup target.
//!
//! Each decision is stored in the target as a *record*, like the result of a check. The *retention
//! boundary* is a point that has passed a check, and only points older than it can expire. Of those
//! older points, the *calendar* keeps a number of daily, weekly and monthly ones.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;

use crate::calendar::Calendar;
use crate::format::{CheckRecord, FileName};
use crate::numbers::NumberSet;
use crate::packs::Packs;
use crate::repository::Repository;
use crate::restore_test::{MAX_RESTORE_TESTS, mark_from_metadata};
use crate::retention::{self, KeptPoints, PointFacts, Reason, RetentionRules};
use crate::selection::PointState;

/// The retention that a command asks for.
#[derive(Clone, Copy, Debug, Default)]
pub struct RetentionPolicy {
    /// How far back the store must stay restorable. With `None`, no point expires.
    pub keep: Option<Duration>,
    /// The numbers of daily, weekly and monthly points. If a number is not given, the number stored
    /// in the target applies. So a command that lacks a flag cannot delete years of monthly points.
    pub calendar: Calendar<Option<u32>>,
}

/// The decision about all restore points of a target.
pub(crate) struct ExpiryPlan {
    pub rules: RetentionRules,
    pub points: Vec<PointFacts>,
    pub kept_points: KeptPoints,
    boundary: u64,
}

impl RetentionPolicy {
    pub(crate) fn keep_ms(&self) -> Option<u64> {
        Some(self.keep?.as_millis().try_into().unwrap_or(u64::MAX))
    }

    /// Returns a warning if this policy has lower counts than those that the target still keeps.
    pub(crate) fn lower_counts_warning(&self, stored_calendar: Calendar) -> Option<String> {
        let wanted_calendar = stored_calendar.with_overrides(self.calendar);
        let lower = stored_calendar
            .periods()
            .filter(|(period, count)| wanted_calendar.count(*period) < *count);
        let flags = Vec::from_iter(lower.map(|(period, count)| {
            let given = wanted_calendar.count(period);
            format!("--keep-{} {given} (now {count})", period.adjective())
        }));
        (!flags.is_empty()).then(|| {
            format!(
                "each daily pruning gives up one more old restore point, until the target is down \
                 to {}. If that is a mistake, correct the count. Otherwise `kvfs backup prune` \
                 applies it at once",
                flags.join(" and ")
            )
        })
    }
}

impl ExpiryPlan {
    /// Decides which points stay, after the check with the record `check`.
    pub fn plan(
        repository: &Repository,
        check: &CheckRecord,
        policy: RetentionPolicy,
        is_manual: bool,
    ) -> Self {
        let current = repository.next_check_record();
        let daily = repository.records.values().filter(|record| record.is_daily);
        let daily = BTreeSet::from_iter(daily.filter_map(|record| record.checked_point));
        let all = repository.points.iter().chain(&repository.forgotten);
        let mut points = Vec::from_iter(all.map(|(&name, point)| {
            PointFacts {
                name,
                time_ms: point.time_ms,
                base: point.base,
                state: repository
                    .points
                    .contains_key(&name)
                    .then(|| repository.state_after(Some(check), name)),
                has_daily_check: daily.contains(&name),
            }
        }));
        points.sort_unstable_by_key(|point| point.name);

        let mut calendar = current.calendar.with_overrides(policy.calendar);
        if !is_manual {
            calendar = retention::next_calendar(&points, current.calendar, calendar);
        }
        let rules = RetentionRules {
            now_ms: current.time_ms,
            keep_ms: policy.keep_ms(),
            calendar,
            is_manual,
        };
        let boundary = retention::next_boundary(&points, &rules, current.retention_boundary);
        let chosen = retention::choose_kept_points(&points, &rules, boundary);
        let kept_points = retention::with_dependencies(&points, chosen, &rules, true);
        Self {
            rules,
            points,
            kept_points,
            boundary,
        }
    }

    /// Also expires the points that are kept only as *bases*, whose chunk lists later points
    /// continue.
    ///
    /// A restore reads no base. Bases only tell pruning which chunks a point needs, but their lists
    /// also name chunks that the store has deleted since. If those chunks fill the target, no
    /// backup run can add a point with fresh lists, and the bases would stay for ever.
    ///
    /// Without its bases, pruning must read a point's metadata to find its chunks. That is slow, so
    /// the bases expire only if few points depend on them, and the metadata of those points is
    /// readable.
    pub async fn expire_base_only_points(
        &mut self,
        repository: &Repository,
        packs: &Packs,
    ) -> Result<()> {
        let chosen = retention::choose_kept_points(&self.points, &self.rules, self.boundary);
        // The points of the calendar keep their bases. These points stay for years, and a change of
        // the cluster secret would make their metadata unreadable for the backup service. Only the
        // lists of their bases could then tell pruning which chunks they need.
        let calendar = BTreeSet::from([Reason::Daily, Reason::Weekly, Reason::Monthly]);
        let mut calendar_kept = chosen.clone();
        calendar_kept.retain(|_, reasons| !reasons.is_disjoint(&calendar));
        let calendar_kept =
            retention::with_dependencies(&self.points, calendar_kept, &self.rules, true);
        let chosen = KeptPoints::from_iter(calendar_kept.into_iter().chain(chosen));

        let kept_without_bases =
            retention::with_dependencies(&self.points, chosen, &self.rules, false);
        if kept_without_bases.len() == self.kept_points.len() {
            return Ok(());
        }
        let mut points_without_base = BTreeSet::new();
        for point in self
            .points
            .iter()
            .filter(|point| kept_without_bases.contains_key(&point.name))
        {
            if point.base.is_some_and(|base| {
                !kept_without_bases.contains_key(&base) || points_without_base.contains(&base)
            }) {
                points_without_base.insert(point.name);
            }
        }
        let points_without_base = Vec::from_iter(points_without_base);
        if points_without_base.len() <= MAX_RESTORE_TESTS
            && mark_from_metadata(repository, packs, &points_without_base).await?
        {
            self.kept_points = kept_without_bases;
        }
        Ok(())
    }

    /// Returns the points whose files can be deleted. They include the points that an operator has
    /// given up with `kvfs backup forget`.
    pub fn expiring_points(&self) -> impl Iterator<Item = &PointFacts> {
        self.points
            .iter()
            .filter(|point| !self.kept_points.contains_key(&point.name))
    }

    /// Returns the number of checked points that are old enough to expire, but stay because the
    /// boundary may advance by only a few points a day.
    pub fn overdue_point_count(&self) -> usize {
        let manual_rules = RetentionRules {
            is_manual: true,
            ..self.rules
        };
        let overdue = self.boundary + 1
            ..=retention::next_boundary(&self.points, &manual_rules, self.boundary);
        let checked = self.points.iter().filter(|point| point.has_daily_check);
        checked
            .filter(|point| overdue.contains(&point.name.number))
            .count()
    }

    /// Records the decision in the target, after which no command lists the expired points.
    pub async fn record(&self, repository: &mut Repository, packs: &Packs) -> Result<()> {
        let previous_record = repository.next_check_record();
        let mut record = previous_record.clone();
        if self.rules.keep_ms.is_some() {
            record.retention_boundary = self.boundary;
            self.expire_numbers(&previous_record, &mut record);
            record.first_check_record = previous_record
                .first_check_record
                .max(first_needed_check_record(repository, packs, self.boundary));
        }

        let stays = |name: &FileName| self.kept_points.contains_key(name);
        platform::invariant!(
            self.kept_points
                .keys()
                .all(|name| !record.has_expired(name.number)),
            "a restore point that stays must not expire"
        )?;
        platform::invariant!(
            self.points
                .iter()
                .any(|point| point.state == Some(PointState::Checked) && stays(&point.name))
                || self.expiring_points().all(|point| point.state.is_none()),
            "restore points only expire while a checked one stays"
        )?;
        platform::invariant!(
            self.expiring_points()
                .all(|point| retention::may_expire(point, &self.rules)),
            "a restore point that is younger than --keep must not expire"
        )?;
        if record != previous_record {
            repository.add_check_record(record).await?;
        }
        Ok(())
    }

    fn expire_numbers(&self, previous_record: &CheckRecord, record: &mut CheckRecord) {
        let kept_numbers = NumberSet::of(self.kept_points.keys().map(|name| name.number));
        if self.rules.calendar.is_empty() {
            let lowest = kept_numbers.ranges().next().map_or(0, |range| range.start);
            record.first_point = previous_record.first_point.max(lowest.min(self.boundary));
            return;
        }

        // A point whose file is unreadable is not in `self.points`, so expire all numbers that the
        // boundary passes now and that do not stay. An unreadable point behind the previous
        // boundary may be a monthly point, so only the operator can give it up.
        let newly_expired = kept_numbers.gaps(previous_record.retention_boundary..self.boundary);
        let expiring = self
            .expiring_points()
            .map(|point| &point.name)
            .chain(&previous_record.forgotten_points);
        let expiring = NumberSet::of(
            expiring
                .map(|name| name.number)
                .filter(|number| !kept_numbers.contains(*number)),
        );
        record.expired_points = previous_record
            .expired_points
            .with(newly_expired)
            .with(expiring.ranges());
    }
}

/// Returns the number of the oldest record that still says something about a recent point, or
/// about a pack that waits for its deletion.
fn first_needed_check_record(repository: &Repository, packs: &Packs, boundary: u64) -> u64 {
    let present = BTreeSet::from_iter(packs.all.iter().map(|pack| pack.name));
    let needed = repository.records.iter().find(|(_, record)| {
        record
            .checked_point
            .is_some_and(|point| point.number >= boundary)
            || record
                .marked_for_deletion
                .iter()
                .any(|name| present.contains(name))
    });
    needed.map_or(0, |(name, _)| name.number)
}
