//! Decides from the totals of a restore's keys whether it may begin, and in which order.
//!
//! | The check finds | From a history | From versions |
//! |---|---|---|
//! | too little capacity in the quota or the history | nothing changes | (not checked) |
//! | an object that cannot come back, and deletes | nothing changes | nothing is deleted |
//! | any other problem with a key | that key stays as it is | that key stays as it is |
//!
//! No key of a [`Stage`] frees capacity that another key of that stage uses. So the sums of the
//! stages are enough to find the highest usage, and the order within a stage does not matter.

use domain::feed::{Growth, Headroom};
use s3_wire::changes::RevertError;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::plans::restore::{Action, Decision, Outcome, Planned, Stage};
use serde::{Deserialize, Serialize};

/// A request gets no further keys once it has this many bytes to copy or to compare. Short requests
/// let a client show progress.
const BATCH_BYTES: u64 = 256 << 20;

const DELETES_LAST: [Stage; 3] = [Stage::Shrink, Stage::Grow, Stage::Delete];
const DELETES_FIRST: [Stage; 3] = [Stage::Delete, Stage::Shrink, Stage::Grow];

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Tally {
    /// The remaining capacity, if a dry run has reported it.
    pub headroom: Option<Headroom>,
    /// The number of steps that have changed their key.
    pub done: u64,
    /// The stages that run if the deletes are refused.
    without_deletes: Vec<Stage>,
    /// The growth of the keys without an error, for each stage.
    growth: [Growth; 3],
    /// The number of keys in which the check has found no problem.
    allowed: u64,
    has_deletes: bool,
    has_failed: bool,
    /// Whether the check has found an object that cannot come back.
    is_blocked: bool,
    /// Whether a step has failed to bring an object back.
    has_lost: bool,
}

impl Tally {
    pub fn new(without_deletes: &[Stage]) -> Self {
        Self {
            without_deletes: without_deletes.into(),
            ..Self::default()
        }
    }

    /// Counts a checked key, and sets its stage.
    pub fn add(&mut self, planned: &mut Planned, growth: Growth) {
        planned.stage = match planned.action {
            Action::Delete => Stage::Delete,
            _ if growth.bytes > 0 => Stage::Grow,
            _ => Stage::Shrink,
        };
        if let Some(error) = &planned.error {
            self.has_failed = true;
            self.is_blocked |= blocks_deletes(planned.action, error);
        } else if planned.action != Action::Keep {
            let sum = &mut self.growth[planned.stage as usize];
            sum.bytes = sum.bytes.saturating_add(growth.bytes);
            sum.objects = sum.objects.saturating_add(growth.objects);
            self.allowed = self.allowed.saturating_add(1);
            self.has_deletes |= planned.action == Action::Delete;
        }
    }

    pub fn decide(&self) -> Decision {
        let (order, refusal) = match self.choose_order() {
            Ok(order) => (order.into(), None),
            Err((order, refusal)) => (order, Some(shown(refusal))),
        };
        Decision { order, refusal }
    }

    /// Fails if the restore must change nothing.
    pub fn admit(&self) -> Result<()> {
        match self.choose_order() {
            Err((order, refusal)) if order.is_empty() => {
                Err(S3Error::new(Code::InvalidRequest, refusal.message))
            }
            _ => Ok(()),
        }
    }

    /// Returns the outcomes of these steps if they are deletes that must not run.
    pub fn cancel(&mut self, action: Action, count: usize) -> Option<Vec<Outcome>> {
        if action != Action::Delete || !(self.is_blocked || self.has_lost) {
            return None;
        }
        self.has_failed = true;
        Some(
            (0..count)
                .map(|_| failure(shown(delete_refusal())))
                .collect(),
        )
    }

    /// Counts the outcome of a step.
    pub fn record(&mut self, action: Action, outcome: &Outcome) {
        match &outcome.error {
            None => self.done = self.done.saturating_add(1),
            Some(error) => {
                self.has_failed = true;
                self.has_lost |= blocks_deletes(action, error);
            }
        }
    }

    /// Returns whether the restore is complete if this many further steps succeed.
    pub fn is_complete_after(&self, count: usize) -> bool {
        !self.has_failed && self.done.saturating_add(count as u64) == self.allowed
    }

    /// Returns the order of all stages, or else the stages that may run and the reason.
    fn choose_order(&self) -> std::result::Result<[Stage; 3], (Vec<Stage>, S3Error)> {
        // Deletes come last, unless the other keys need the quota that the deletes free.
        let order = match self.capacity_refusal(DELETES_LAST) {
            None => DELETES_LAST,
            Some(_) => DELETES_FIRST,
        };
        if let Some(refusal) = self.capacity_refusal(order) {
            return Err((Vec::new(), refusal));
        }
        if self.has_deletes && self.is_blocked {
            return Err((self.without_deletes.clone(), delete_refusal()));
        }
        Ok(order)
    }

    fn capacity_refusal(&self, order: [Stage; 3]) -> Option<S3Error> {
        let headroom = self.headroom?;
        let growth = order.map(|stage| self.growth[stage as usize]);
        let changes = self.allowed.saturating_sub(headroom.changes);
        let (shortfall, limit_name, command) = if changes > 0 {
            let shortfall = format!("{changes} more changes");
            (shortfall, "history", "history --max-changes")
        } else if let Some(bytes) = excess(headroom.bytes, growth.map(|sum| sum.bytes)) {
            (format!("{bytes} more bytes"), "quota", "quota --size")
        } else {
            let objects = excess(headroom.objects, growth.map(|sum| sum.objects))?;
            let shortfall = format!("{objects} more objects");
            (shortfall, "quota", "quota --objects")
        };
        let message = format!(
            "the restore needs room for {shortfall} in the {limit_name}: raise the limit with \
             `kvfs bucket {command}`"
        );
        Some(S3Error::new(Code::QuotaExceeded, message))
    }
}

/// Returns how many keys one request handles, given the action and the bytes of each. Deletes share
/// no request with other keys, because they depend on the outcome of those.
pub(super) fn batch_length(keys: impl IntoIterator<Item = (Action, u64)>) -> usize {
    let mut bytes = 0_u64;
    let mut has_deletes = None;
    let fits = |(action, size): &(Action, u64)| {
        let has_space = bytes < BATCH_BYTES;
        bytes = bytes.saturating_add(*size);
        let is_delete = *action == Action::Delete;
        has_space && *has_deletes.get_or_insert(is_delete) == is_delete
    };
    keys.into_iter().take_while(fits).count()
}

pub(super) fn shown(error: S3Error) -> RevertError {
    RevertError {
        code: error.code.name().into(),
        message: error.message.into(),
    }
}

pub(super) fn failure(error: RevertError) -> Outcome {
    Outcome {
        error: Some(error),
        ..Outcome::default()
    }
}

/// Returns whether an object cannot come back, for any reason other than a write by a client. One
/// of the new objects may then be the last copy of its content, for example after a rename.
fn blocks_deletes(action: Action, error: &RevertError) -> bool {
    matches!(action, Action::Undelete | Action::Revert)
        && error.code != Code::PreconditionFailed.name()
}

fn delete_refusal() -> S3Error {
    let message = "some objects cannot be restored, so no new objects are deleted: solve the \
        problem of those objects, or leave out --delete-new";
    S3Error::new(Code::OperationAborted, message)
}

/// Returns by how much these steps exceed `headroom`, the remaining capacity. As with a quota, only
/// a step that increases the usage can exceed it.
fn excess(headroom: Option<i64>, steps: [i64; 3]) -> Option<u64> {
    let mut left = headroom?;
    let mut max_excess = None;
    for step in steps {
        left = left.saturating_sub(step);
        if step > 0 && left < 0 {
            max_excess = max_excess.max(Some(left.unsigned_abs()));
        }
    }
    max_excess
}

#[cfg(test)]
mod tests {
    use s3_wire::plans::restore::Token;

    use super::*;

    /// Counts keys. Each is written as its growth in bytes, with the prefix `d` for a delete, and
    /// optionally `:` and an error.
    fn tally(keys: &str, bytes: Option<i64>, changes: u64) -> Tally {
        let mut tally = Tally::new(&[]);
        tally.headroom = Some(Headroom {
            bytes,
            objects: None,
            changes,
        });
        for word in keys.split(' ') {
            let (key, code) = word.split_once(':').unwrap_or((word, ""));
            let mut planned = Planned {
                action: if key.starts_with('d') {
                    Action::Delete
                } else {
                    Action::Revert
                },
                error: (!code.is_empty()).then(|| error(code)),
                hidden_by: None,
                earlier: None,
                current_size: None,
                copied_bytes: 0,
                stage: Stage::Shrink,
                step: Token::default(),
            };
            let bytes = key.trim_start_matches('d').parse().unwrap();
            tally.add(&mut planned, Growth { bytes, objects: 0 });
        }
        tally
    }

    fn error(code: &str) -> RevertError {
        RevertError {
            code: code.into(),
            message: String::new(),
        }
    }

    #[test]
    fn orders_the_stages_or_refuses_all() {
        #[rustfmt::skip]
        let cases: [(_, _, _, &[Stage]); 9] = [
            // keys                        bytes     changes, order
            ("d-5 3 -1",                   None,     3, &DELETES_LAST),
            ("d-5 3 -1",                   Some(2),  3, &DELETES_LAST),
            ("d-5 3 -1",                   Some(-3), 3, &DELETES_FIRST),
            ("d-5 3 -1",                   Some(-4), 3, &[]),
            ("d-5 -1",                     Some(-9), 3, &DELETES_LAST),
            ("d-5 3 -1",                   None,     2, &[]),
            ("3:AccessDenied 1",           Some(1),  1, &DELETES_LAST),
            ("d-5 3:AccessDenied 1",       None,     3, &[]),
            ("d-5 3:PreconditionFailed 1", None,     3, &DELETES_LAST),
        ];
        for (keys, bytes, changes, order) in cases {
            let tally = tally(keys, bytes, changes);
            let decision = tally.decide();
            assert_eq!(decision.order, order, "{keys} with {bytes:?}");
            assert_eq!(decision.refusal.is_some(), order.is_empty(), "{keys}");
            assert_eq!(tally.admit().is_err(), order.is_empty(), "{keys}");
        }
    }

    #[test]
    fn deletes_nothing_after_a_failure_that_the_check_could_not_see() {
        for (code, is_cancelled) in [
            (None, false),
            (Some("PreconditionFailed"), false),
            (Some("ServiceUnavailable"), true),
        ] {
            let mut tally = tally("d-5 3", None, 2);
            let outcome = code.map(error).map(failure).unwrap_or_default();
            tally.record(Action::Revert, &outcome);
            assert_eq!(tally.is_complete_after(1), code.is_none());
            let cancelled = tally.cancel(Action::Delete, 1);
            assert_eq!(cancelled.is_some(), is_cancelled, "{code:?}");
        }
    }

    #[test]
    fn a_request_ends_before_a_delete_and_after_many_bytes() {
        let (copy, delete) = ((Action::Revert, 1), (Action::Delete, 0));
        assert_eq!(batch_length([copy, copy, delete]), 2);
        assert_eq!(batch_length([delete, copy]), 1);
        assert_eq!(batch_length([copy, (Action::Revert, u64::MAX), copy]), 2);
    }
}
