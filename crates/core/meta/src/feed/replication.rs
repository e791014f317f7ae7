//! Stores the [progress of replication rules](domain::feed::replication).
//!
//! A rule copies a bucket to a *target* at another site. It follows the bucket's numbered list of
//! changes, in which its position is its *cursor*. If following the list is not enough, for example
//! for a new rule or after changes have expired, the rule runs a *comparison* of all keys with the
//! target. A *resync* is a comparison that an operator has asked for.
//!
//! A single command both advances the cursor and records the keys that have failed. So every change
//! that the cursor has passed is either at the target or recorded as failed.

use std::collections::BTreeMap;

use domain::change::{Outcome, Refusal};
use domain::feed::prefixes::Prefixes;
use domain::feed::replication::{
    Comparison, ComparisonDepth, FAILURES_IN_PAGE, FailedKey, FailureQuery, FinishedWork,
    MAX_FAILURES, ProgressRow, RuleScope, RuleState, RuleStep,
};
use domain::feed::sites::{Differences, RuleDetails};
use domain::feed::{ChangeKind, ChangeRow, Cursor, CursorRow, FeedRow, MAX_CHANGES, Reader};
use domain::level::SITES_LEVEL;
use domain::offsite::OffsiteRow;
use domain::{BucketName, LogPosition};

use super::cursors::shortened;
use super::read::{cluster, live_worker, no_cursor};
use super::{change, of_bucket};
use crate::bucket_settings::replication_in;
use crate::keys;
use crate::limits::within;
use crate::machine::{self, CommandError, Machine, damaged_key, decode};
use crate::tables::{StorageError, Table, Tables};

/// Returns the states of the rules of one bucket, or of all buckets.
pub fn rule_states(
    tables: &dyn Tables,
    bucket: Option<&BucketName>,
    wanted_failures: &FailureQuery,
) -> Result<Vec<RuleState>, StorageError> {
    let prefix = match bucket {
        Some(bucket) => keys::replication(bucket, ""),
        None => keys::REPLICATION.as_bytes().to_vec(),
    };
    let mut states = Vec::new();
    for (key, _) in machine::scan_prefix(tables, Table::Cluster, &prefix, usize::MAX)? {
        let names = String::from_utf8_lossy(&key[keys::REPLICATION.len()..]);
        let (bucket, target) = names.split_once('/').unwrap_or_default();
        let bucket = BucketName::parse(bucket).map_err(|_| damaged_key(Table::Cluster))?;
        states.push(rule_state(tables, &bucket, target, wanted_failures)?);
    }
    Ok(states)
}

/// Returns the state of a rule, which must exist.
pub fn rule_state(
    tables: &dyn Tables,
    bucket: &BucketName,
    target: &str,
    wanted_failures: &FailureQuery,
) -> Result<RuleState, StorageError> {
    let RuleRows {
        feed,
        cursor,
        progress,
        ..
    } = RuleRows::read(tables, bucket, target)?.ok_or_else(|| {
        StorageError(format!(
            "a row of the replication of {bucket} to {target} is missing"
        ))
    })?;
    let failure_row_key = |key: &[u8]| keys::replication_failure(bucket, target, key);
    let mut failures: Vec<FailedKey> = Vec::new();
    match wanted_failures {
        FailureQuery::Nothing => {}
        FailureQuery::OfKey(key) => {
            failures.extend(machine::get::<FailedKey>(
                tables,
                Table::Cluster,
                &failure_row_key(key.as_bytes()),
            )?);
        }
        FailureQuery::PageAfter(key) => {
            let mut from =
                failure_row_key(key.as_ref().map(|key| key.as_bytes()).unwrap_or_default());
            from.push(0);
            let to = keys::after_prefix(&failure_row_key(&[]));
            for (_, value) in tables.scan(Table::Cluster, &from, &to, FAILURES_IN_PAGE)? {
                failures.push(decode(Table::Cluster, &value)?);
            }
        }
    }

    let generation = cluster(tables)?.map_or(0, |cluster| cluster.generation);
    let offsite: Option<OffsiteRow> = machine::get(tables, Table::Cluster, keys::OFFSITE)?;
    Ok(RuleState {
        bucket: bucket.clone(),
        cursor: Cursor {
            generation,
            feed: feed.id,
            after: cursor.after,
        },
        pending_changes: feed.newest.saturating_sub(cursor.after),
        is_cursor_invalid: cursor.is_lost(Reader::Replication, &feed, generation),
        is_paused: offsite.is_some_and(|row| row.is_paused),
        worker: live_worker(tables, &cursor)?,
        problem: cursor.problem,
        progress,
        failures,
    })
}

/// The rows that describe a rule.
struct RuleRows {
    feed: FeedRow,
    cursor: CursorRow,
    progress: ProgressRow,
    details: RuleDetails,
}

impl RuleRows {
    fn read(
        tables: &dyn Tables,
        bucket: &BucketName,
        target: &str,
    ) -> Result<Option<Self>, StorageError> {
        let key = keys::cursor(bucket, Reader::Replication, target);
        let cursor: Option<CursorRow> = machine::get(tables, Table::Cursors, &key)?;
        let key = keys::replication(bucket, target);
        let progress: Option<ProgressRow> = machine::get(tables, Table::Cluster, &key)?;
        let key = keys::rule_details(bucket, target);
        let details: Option<RuleDetails> = machine::get(tables, Table::Cluster, &key)?;
        let required_rows = of_bucket(tables, bucket)?.zip(cursor).zip(progress);
        Ok(required_rows.map(|((feed, cursor), progress)| Self {
            feed,
            cursor,
            progress,
            details: details.unwrap_or_default(),
        }))
    }

    /// Updates the rule's `RuleDetails` after its cursor or progress has changed.
    fn update_details(&mut self) {
        let details = &mut self.details;
        if self.cursor.problem.is_none() {
            details.problem_since_ms = None;
        }
        if let Some(peer) = &self.progress.peer {
            if details.delivered_to != peer.lineage() {
                details.delivered_to = peer.lineage();
                details.delivered = LogPosition(0);
            }
            details.delivered = details.delivered.max(self.progress.replicated_up_to);
        }
    }

    /// Starts a comparison of all keys with the target. No version is reported as replicated until
    /// the comparison has ended.
    fn begin_comparison(&mut self, depth: ComparisonDepth, now_ms: u64) {
        let progress = &mut self.progress;
        // If an earlier comparison is unfinished, or more keys have failed than could be recorded,
        // the new comparison must be at least as thorough as the earlier one.
        let is_unfinished = progress.comparison.is_some() || progress.unrecorded_failures > 0;
        progress.depth = if is_unfinished {
            progress.depth.max(depth)
        } else {
            depth
        };
        progress.comparison = Some(Comparison { after: None });
        progress.replicated_up_to = LogPosition(0);
        progress.unrecorded_failures = 0;
        self.cursor.created_ms = now_ms;
        self.details.differences = Differences::default();
    }
}

impl Machine<'_> {
    /// Adjusts the progress of each target to the bucket's new rules. At this point the bucket
    /// still has its old settings, but each target already has its cursor.
    pub(super) fn sync_progress_with_rules(
        &mut self,
        bucket: &BucketName,
        rules: Vec<RuleScope>,
    ) -> Result<(), CommandError> {
        if rules.is_empty() || !self.has_level(SITES_LEVEL)? {
            let mut rules = rules.into_iter();
            return rules.try_for_each(|rule| self.sync_progress_with_scope(bucket, rule, false));
        }

        let old_attributes: Option<Vec<u8>> =
            self.get(Table::Settings, &keys::bucket_attributes(bucket))?;
        let old_rules = replication_in(&old_attributes.unwrap_or_default());
        let mut scope_by_target: BTreeMap<&str, RuleScope> = BTreeMap::new();
        for rule in &rules {
            let scope = scope_by_target
                .entry(&rule.target)
                .or_insert_with(|| rule.clone());
            scope.is_disabled &= rule.is_disabled;
        }
        for (target, mut scope) in scope_by_target {
            let prefixes = prefixes_for(&rules, target);
            scope.prefix = prefixes.common();
            let has_more_keys = !prefixes_for(&old_rules, target).includes(&prefixes);
            self.sync_progress_with_scope(bucket, scope, has_more_keys)?;
        }
        Ok(())
    }

    /// Adjusts the progress of one target to its new scope. `has_more_keys` is `true` if the rules
    /// cover additional keys, which can happen even if their common prefix is unchanged.
    fn sync_progress_with_scope(
        &mut self,
        bucket: &BucketName,
        scope: RuleScope,
        has_more_keys: bool,
    ) -> Result<(), CommandError> {
        let Some(mut rows) = RuleRows::read(&*self.tables, bucket, &scope.target)? else {
            self.use_clock_numbers(bucket)?;
            let cursor = self.cursor(bucket, Reader::Replication, &scope.target)?;
            let rows = RuleRows {
                feed: self.open_feed(bucket)?,
                cursor: cursor.unwrap_or_default(),
                progress: ProgressRow {
                    scope,
                    changed_at: self.at,
                    peer: None,
                    target_arrivals: 0,
                    replicated_up_to: LogPosition(0),
                    comparison: Some(Comparison { after: None }),
                    depth: ComparisonDepth::WithReplicas,
                    failed_key_count: 0,
                    unrecorded_failures: 0,
                    last_undelete_change: 0,
                },
                details: RuleDetails::default(),
            };
            return self.put_rule_rows(bucket, rows);
        };
        let old_scope = &rows.progress.scope;
        if *old_scope == scope && !has_more_keys {
            return Ok(());
        }
        // The cursor has already skipped the changes that the old rules excluded, so only a
        // comparison can find those objects.
        if has_more_keys
            || !scope.prefix.starts_with(&old_scope.prefix)
            || old_scope.skips_markers && !scope.skips_markers
        {
            rows.begin_comparison(ComparisonDepth::WithReplicas, self.now_ms);
            rows.details.delivered = LogPosition(0);
        }
        rows.progress.scope = scope;
        self.put_rule_rows(bucket, rows)
    }

    /// Removes the progress and the failures of a rule.
    pub(super) fn remove_progress(
        &mut self,
        bucket: &BucketName,
        target: &str,
    ) -> Result<(), CommandError> {
        let prefix = keys::replication_failure(bucket, target, &[]);
        for (key, _) in machine::scan_prefix(&*self.tables, Table::Cluster, &prefix, usize::MAX)? {
            self.delete(Table::Cluster, &key)?;
        }
        self.delete(Table::Cluster, &keys::rule_details(bucket, target))?;
        self.delete(Table::Cluster, &keys::replication(bucket, target))
    }

    /// If change `number` has deleted the current version and so made an older one current again,
    /// marks that older version as not yet replicated. The target may lack it: a target without
    /// versioning has overwritten it, and any other target may have expired it.
    pub(super) fn note_revival(
        &mut self,
        bucket: &BucketName,
        number: u64,
        row: &ChangeRow,
    ) -> Result<(), CommandError> {
        let is_revival = row.kind == ChangeKind::Delete && row.before != row.after;
        let Some(revived) = row.after.as_ref().filter(|_| is_revival) else {
            return Ok(());
        };
        let prefix = keys::replication(bucket, "");
        for (key, value) in
            machine::scan_prefix(&*self.tables, Table::Cluster, &prefix, usize::MAX)?
        {
            let mut progress: ProgressRow = decode(Table::Cluster, &value)?;
            if !progress.has_versions() || self.has_level(SITES_LEVEL)? {
                progress.replicated_up_to =
                    progress.replicated_up_to.min(just_before(revived.state));
                progress.last_undelete_change = number;
                self.put(Table::Cluster, &key, &progress)?;
            }
        }
        Ok(())
    }

    /// Executes a step of a rule for the gateway that holds `lease`.
    pub(super) fn apply_rule_step(
        &mut self,
        lease: LogPosition,
        bucket: &BucketName,
        target: &str,
        step: &RuleStep,
    ) -> Result<Outcome, CommandError> {
        let rows = RuleRows::read(&*self.tables, bucket, target)?;
        let mut rows = rows.ok_or_else(|| no_cursor(bucket, Reader::Replication, target))?;
        if !matches!(step, RuleStep::Resync | RuleStep::ReportUnconfirmed(_)) {
            if !self.may_take_over(rows.cursor.worker, lease)? {
                return Err(Refusal::Changed.into());
            }
            rows.cursor.worker = Some(lease);
        }

        let generation = self.cluster.generation;
        let is_lost = rows
            .cursor
            .is_lost(Reader::Replication, &rows.feed, generation);
        if is_lost {
            rows.begin_comparison(ComparisonDepth::LocalVersions, self.now_ms);
            if rows.cursor.generation != generation {
                // The metadata was restored, so the target may have newer data than this site.
                // Overwrite the depth, because a resync from before the restore must not continue:
                // it could replace that newer data.
                rows.progress.depth = ComparisonDepth::WithReplicas;
            }
            rows.cursor.generation = generation;
            rows.cursor.after = rows.feed.newest;
        }

        match step {
            RuleStep::Claim => {}
            RuleStep::Resync => {
                rows.progress.peer = None;
                rows.cursor.problem = None;
                rows.details.rollback_result = Differences::default();
                rows.begin_comparison(ComparisonDepth::Resync, self.now_ms);
            }
            RuleStep::BeginComparison(peer, depth) => {
                rows.progress.peer = Some(peer.clone());
                rows.progress.target_arrivals = 0;
                rows.begin_comparison(*depth, self.now_ms);
            }
            RuleStep::ReportProblem(problem) | RuleStep::ReportUnconfirmed(problem) => {
                rows.cursor.problem = Some(shortened(problem));
                rows.details.problem_since_ms.get_or_insert(self.now_ms);
            }
            RuleStep::Advance {
                target_arrivals,
                based_on: seen,
                work,
                failures,
            } => {
                if is_lost || *seen != rows.progress.changed_at {
                    return Err(Refusal::Changed.into());
                }
                self.advance_rule(bucket, &mut rows, work, failures)?;
                rows.progress.target_arrivals = *target_arrivals;
            }
        }
        self.put_rule_rows(bucket, rows)?;
        Ok(Outcome::Done)
    }

    fn advance_rule(
        &mut self,
        bucket: &BucketName,
        rows: &mut RuleRows,
        work: &FinishedWork,
        failures: &[FailedKey],
    ) -> Result<(), CommandError> {
        let RuleRows {
            feed,
            cursor,
            progress,
            details,
        } = rows;
        within("failed keys", failures.len(), MAX_FAILURES as usize)?;
        match work {
            FinishedWork::SentChanges(to) if (cursor.after..=feed.newest).contains(to) => {
                cursor.after = *to
            }
            FinishedWork::Compared(last) if progress.comparison.is_some() => {
                progress.comparison = last.clone().map(|key| Comparison { after: Some(key) });
            }
            FinishedWork::ComparedWithDifferences(last, differences)
                if progress.comparison.is_some() =>
            {
                progress.comparison = last.clone().map(|key| Comparison { after: Some(key) });
                details.differences.add(differences);
            }
            FinishedWork::RolledBack(last, differences) => {
                let mut pass = details.rollback.take().ok_or(Refusal::Changed)?;
                pass.after.clone_from(last);
                details.rollback = last.is_some().then_some(pass);
                details.rollback_result.add(differences);
            }
            FinishedWork::Retried(copied) => {
                within("copied keys", copied.len(), MAX_CHANGES)?;
                for key in copied {
                    let key =
                        keys::replication_failure(bucket, &progress.scope.target, key.as_bytes());
                    if self.tables.get(Table::Cluster, &key)?.is_some() {
                        self.delete(Table::Cluster, &key)?;
                        progress.failed_key_count = progress.failed_key_count.saturating_sub(1);
                    }
                }
            }
            FinishedWork::SentChanges(_)
            | FinishedWork::Compared(_)
            | FinishedWork::ComparedWithDifferences(..) => {
                return Err(Refusal::Changed.into());
            }
        }
        for failure in failures {
            self.add_failure(bucket, progress, failure)?;
        }
        cursor.problem = None;

        if progress.comparison.is_none()
            && progress.unrecorded_failures == 0
            && progress.last_undelete_change <= cursor.after
        {
            // All changes up to the log position `replicated_up_to` count as replicated. One
            // command can make several changes with the same position, and the cursor may be
            // between them. So stop just before the position of the first unsent change.
            progress.replicated_up_to = if cursor.after < feed.newest {
                just_before(change(&*self.tables, bucket, feed, cursor.after + 1)?.at)
            } else {
                self.at
            };
        }
        Ok(())
    }

    /// Records that a key has failed, and merges the failure with earlier ones of the same key.
    fn add_failure(
        &mut self,
        bucket: &BucketName,
        progress: &mut ProgressRow,
        new: &FailedKey,
    ) -> Result<(), CommandError> {
        let key = keys::replication_failure(bucket, &progress.scope.target, new.key.as_bytes());
        let mut failure = match self.get::<FailedKey>(Table::Cluster, &key)? {
            Some(stored_failure) => stored_failure,
            None if progress.failed_key_count < MAX_FAILURES => {
                progress.failed_key_count += 1;
                FailedKey {
                    changes: Vec::new(),
                    ..new.clone()
                }
            }
            None => {
                progress.unrecorded_failures += 1;
                return Ok(());
            }
        };
        failure.reason = shortened(&new.reason);
        failure.with_replicas |= new.with_replicas;
        // The list of failed changes is capped. No version is missed because of that, since the
        // retry also sends all versions of the key that the target lacks. At worst a delete is
        // missed, and the target keeps that version.
        for change in &new.changes {
            if failure.changes.len() < MAX_CHANGES && !failure.changes.contains(change) {
                failure.changes.push(*change);
            }
        }
        self.put(Table::Cluster, &key, &failure)
    }

    fn put_rule_rows(
        &mut self,
        bucket: &BucketName,
        mut rows: RuleRows,
    ) -> Result<(), CommandError> {
        rows.progress.changed_at = self.at;
        rows.cursor.is_comparing = rows.progress.comparison.is_some();
        debug_assert!(
            !rows.cursor.is_comparing || rows.progress.replicated_up_to == LogPosition(0),
            "no version counts as replicated during a comparison"
        );
        rows.update_details();
        let target = &rows.progress.scope.target;
        self.put_details(bucket, target, &rows.details)?;
        self.put_cursor(bucket, Reader::Replication, target, &rows.cursor)?;
        self.put(
            Table::Cluster,
            &keys::replication(bucket, target),
            &rows.progress,
        )
    }
}

fn prefixes_for(rules: &[RuleScope], target: &str) -> Prefixes {
    let rules = rules.iter().filter(|rule| rule.target == target);
    Prefixes::of_rules(rules.map(|rule| (rule.prefix.as_str(), rule.is_disabled)))
}

fn just_before(position: LogPosition) -> LogPosition {
    LogPosition(position.0.saturating_sub(1))
}
