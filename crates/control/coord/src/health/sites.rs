//! Counts, for each other site to which buckets are replicated, the buckets that are up to date,
//! behind, failing or paused.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::status::replication::{ReplicationReport, SiteReport};
use domain::BucketName;
use domain::feed::Reader;
use domain::feed::replication::{FailureQuery, RuleState};
use domain::record::StorageError;
use meta::bucket_settings::replication_in;
use meta::{Table, Tables, feed, query};

use super::feeds;

/// Returns the state of all replication rules. `wall_ms` is the current time.
pub(crate) fn report(tables: &dyn Tables, wall_ms: u64) -> Result<ReplicationReport, StorageError> {
    let rules = feed::rule_states(tables, None, &FailureQuery::Nothing)?;

    // Targets that name different buckets at the same address belong to one site.
    let addresses: BTreeMap<&str, &str> = rules.iter().filter_map(target_and_address).collect();
    let mut sites: BTreeMap<&str, Site<'_>> = BTreeMap::new();
    for rule in &rules {
        let target = rule.progress.scope.target.as_str();
        let address = addresses.get(target).copied().unwrap_or(target);
        let lag_seconds = lag_seconds(tables, rule, wall_ms)?;
        let site = sites.entry(address).or_default();
        site.add(rule, lag_seconds);
        if covers_all_keys(tables, rule)? {
            site.whole.insert(&rule.bucket);
        }
    }
    let mut sites: Vec<_> = sites.into_values().map(Site::into_report).collect();
    sites.sort_by_key(|site| (site.failing == 0, site.paused == 0, site.behind == 0));

    let buckets = tables.count(Table::Buckets)?;
    let with_rule: BTreeSet<_> = rules.iter().map(|rule| &rule.bucket).collect();
    Ok(ReplicationReport {
        sites,
        buckets,
        buckets_without_rule: buckets.saturating_sub(with_rule.len() as u64),
    })
}

/// The state of a rule. Later variants are worse.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    UpToDate,
    Behind,
    Paused,
    Failing,
}

impl State {
    fn of(rule: &RuleState) -> Self {
        let progress = &rule.progress;
        // A paused rule makes no attempts, so its last error says nothing about its current state.
        if progress.scope.is_disabled || rule.is_paused {
            Self::Paused
        } else if rule.blocker().is_some()
            || progress.failed_key_count + progress.unrecorded_failures > 0
        {
            Self::Failing
        } else if is_complete(rule) {
            Self::UpToDate
        } else {
            Self::Behind
        }
    }
}

/// The rules for one site.
#[derive(Default)]
struct Site<'a> {
    targets: BTreeSet<&'a str>,
    states: BTreeMap<&'a BucketName, State>,
    /// The buckets that have a rule for all their keys.
    whole: BTreeSet<&'a BucketName>,
    lag_seconds: u64,
}

impl<'a> Site<'a> {
    fn add(&mut self, rule: &'a RuleState, lag_seconds: u64) {
        self.targets.insert(&rule.progress.scope.target);
        let worst = self.states.entry(&rule.bucket).or_insert(State::UpToDate);
        *worst = State::of(rule).max(*worst);
        self.lag_seconds = self.lag_seconds.max(lag_seconds);
    }

    fn into_report(self) -> SiteReport {
        let count = |wanted: State| {
            let matching = self.states.values().filter(|state| **state == wanted);
            matching.count() as u64
        };
        SiteReport {
            targets: self.targets.iter().map(ToString::to_string).collect(),
            buckets: self.states.len() as u64,
            up_to_date: count(State::UpToDate),
            behind: count(State::Behind),
            failing: count(State::Failing),
            paused: count(State::Paused),
            partial: (self.states.len() - self.whole.len()) as u64,
            lag_seconds: self.lag_seconds,
        }
    }
}

/// Returns the name of a rule's target and the address of the target's store. `None` until the
/// target has responded.
fn target_and_address(rule: &RuleState) -> Option<(&str, &str)> {
    let (address, _bucket) = rule.progress.peer.as_ref()?.url.rsplit_once('/')?;
    Some((rule.progress.scope.target.as_str(), address))
}

/// Returns whether the target has responded, and nothing is left to compare or to send.
fn is_complete(rule: &RuleState) -> bool {
    let progress = &rule.progress;
    progress.peer.is_some()
        && progress.comparison.is_none()
        && !rule.is_cursor_invalid
        && rule.pending_changes == 0
}

/// Returns whether a rule replicates all object keys of its bucket. This reads the stored rules,
/// because `rule` merges all rules for one target and has only their common prefix. That can be
/// empty although no single rule covers all keys.
fn covers_all_keys(tables: &dyn Tables, rule: &RuleState) -> Result<bool, StorageError> {
    let merged = &rule.progress.scope;
    let stored = replication_in(&query::bucket_attributes(tables, &rule.bucket)?);
    Ok(stored.iter().any(|scope| {
        scope.target == merged.target
            && scope.prefix.is_empty()
            && scope.is_disabled == merged.is_disabled
    }))
}

fn lag_seconds(tables: &dyn Tables, rule: &RuleState, wall_ms: u64) -> Result<u64, StorageError> {
    if is_complete(rule) {
        return Ok(0);
    }
    let cursors = feed::cursors(tables, Some(&rule.bucket))?;
    let cursor = cursors.iter().find(|cursor| {
        cursor.reader == Reader::Replication && cursor.name == rule.progress.scope.target
    });
    match (feed::of_bucket(tables, &rule.bucket)?, cursor) {
        (Some(row), Some(cursor)) => Ok(feeds::info(tables, &row, cursor, wall_ms)?.lag_seconds),
        _ => Ok(0),
    }
}
