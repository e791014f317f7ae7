//! The plan of a restore: which keys it changes, in which order, and whether it may begin.
//!
//! A restore sets a bucket back to an earlier moment. It uses the bucket's *history*, the list of
//! its changes that keeps the replaced objects. A *cursor* is a position in that list.
//!
//! A client adds the changes since that moment to [`ChangedKeys`], which becomes a
//! [`BucketRestorePlan`]. It sends all keys as a dry run, calls [`BucketRestorePlan::decide`], and
//! only then sends them for real.
//!
//! | The dry run finds | Result |
//! |---|---|
//! | too little capacity in the quota or the history | nothing changes |
//! | an object that cannot be restored, and the plan deletes other objects | nothing changes |
//! | any other problem with a key | that key stays as it is |

use std::collections::BTreeMap;
use std::ops::Range;

use domain::feed::{Headroom, MAX_CHANGES};
use serde::Serialize;

use s3_wire::changes::{ChangeJson, Cost, RevertError, RevertRequest, RevertResponse, Undone};

/// A request gets no further keys once it has this many bytes to copy. Short requests let a client
/// show progress.
const BATCH_BYTES: u64 = 256 << 20;

/// The keys that have changed since the moment to restore. Memory grows only with these keys, not
/// with the size of the bucket.
#[derive(Default)]
pub struct ChangedKeys(BTreeMap<(String, Option<String>), ChangedKey>);

struct ChangedKey {
    undone: Undone,
    /// The state of the key's object at the moment to restore.
    past_state: Option<String>,
    is_kept: bool,
    exists: bool,
    is_unchanged: bool,
}

/// The action of a restore on one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// The key was deleted since that moment.
    Undelete,
    /// The key was overwritten or changed since that moment.
    Revert,
    /// The key was created since that moment, and is deleted.
    Delete,
    /// The key was created since that moment, and stays.
    Keep,
    /// The bucket no longer has the key's former object.
    Forgotten,
}

/// A key that a restore should change.
#[derive(Clone, Debug)]
pub struct PlannedKey {
    /// The key. Bytes that are not UTF-8 are replaced.
    pub key: String,
    /// Never [`Action::Keep`].
    pub action: Action,
    /// The cost of restoring the key, which is known after the dry run.
    pub cost: Cost,
    /// The reason why the key stays as it is.
    pub error: Option<RevertError>,
    undone: Undone,
}

/// The work of a restore.
pub struct BucketRestorePlan {
    /// The keys to change. After [`Self::decide`], those with an error come last.
    pub keys: Vec<PlannedKey>,
    /// The new objects that stay.
    pub kept: Vec<String>,
    /// The cursor of the state that is restored.
    start: String,
    headroom: Option<Headroom>,
}

impl ChangedKeys {
    /// Adds the next change after the moment.
    pub fn add(&mut self, change: ChangeJson) {
        let before = change.before.map(|before| before.state);
        let after = change.after.map(|after| after.state);
        if before == after {
            return;
        }

        let entry = self.0.entry((change.key, change.key_hex));
        let key = entry.or_insert_with(|| ChangedKey {
            undone: Undone {
                first: change.cursor.clone(),
                last: String::new(),
            },
            past_state: before,
            is_kept: change.is_kept,
            exists: false,
            is_unchanged: false,
        });
        key.undone.last = change.cursor;
        key.exists = after.is_some();

        // The key is already restored if its last change was a restore of the same state, as after
        // an interrupted restore.
        let is_restored = key.past_state.is_some() && key.past_state == change.restored;
        key.is_unchanged = is_restored || key.past_state == after;
    }

    /// Returns the plan that leads back to that moment, whose cursor is `start`.
    pub fn plan(self, start: String, deletes_new: bool) -> BucketRestorePlan {
        let mut plan = BucketRestorePlan {
            keys: Vec::new(),
            kept: Vec::new(),
            start,
            headroom: None,
        };
        for ((key, _), changed) in self
            .0
            .into_iter()
            .filter(|(_, changed)| !changed.is_unchanged)
        {
            let action = match (&changed.past_state, changed.exists) {
                (Some(_), _) if !changed.is_kept => Action::Forgotten,
                (Some(_), false) => Action::Undelete,
                (Some(_), true) => Action::Revert,
                (None, _) if deletes_new => Action::Delete,
                (None, _) => {
                    plan.kept.push(key);
                    continue;
                }
            };
            plan.keys.push(PlannedKey {
                key,
                action,
                cost: Cost::default(),
                error: None,
                undone: changed.undone,
            });
        }

        // Put the deletes last. `batch` ends a request before the first delete, so deletes among
        // the other keys would cause many short requests.
        plan.keys.sort_by_key(|key| key.action == Action::Delete);
        plan
    }
}

impl BucketRestorePlan {
    /// Returns the plan of a restore from S3 versions, whose keys the client has checked and
    /// changes itself. The keys are in the order of execution: deletes and then errors come last.
    pub fn of_versions(keys: Vec<PlannedKey>, kept: Vec<String>) -> Self {
        let mut plan = Self {
            keys,
            kept,
            start: String::new(),
            headroom: None,
        };
        plan.cancel_unsafe_deletes();
        plan.keys
            .sort_by_key(|key| (key.error.is_some(), key.action == Action::Delete));
        plan
    }

    /// Cancels all deletes if an object cannot be restored. Call it before the first delete.
    pub fn cancel_unsafe_deletes(&mut self) {
        if let Some(refusal) = self.delete_refusal() {
            let keys = self.keys.iter_mut();
            for key in keys.filter(|key| key.action == Action::Delete) {
                key.error.get_or_insert_with(|| refusal.clone());
            }
        }
    }

    /// Returns the keys of the request that begins at index `from`. `None` at the end.
    pub fn batch(&self, from: usize) -> Option<Range<usize>> {
        let is_delete = self.keys.get(from)?.action == Action::Delete;
        let mut bytes = 0;
        let fits = |key: &&PlannedKey| {
            let has_space = bytes < BATCH_BYTES;
            bytes += key.cost.copied_bytes;
            let must_wait = key.action == Action::Delete && !is_delete;
            has_space && key.error.is_none() && !must_wait
        };
        let count = self.keys[from..]
            .iter()
            .take(MAX_CHANGES)
            .take_while(fits)
            .count();
        (count > 0).then_some(from..from + count)
    }

    /// Returns the request for the keys in `batch`. It includes a *hold*, which asks the history to
    /// keep the needed changes meanwhile.
    pub fn request(&self, batch: Range<usize>, dry_run: bool) -> RevertRequest {
        RevertRequest {
            dry_run,
            hold: Some(self.start.clone()),
            is_last: !dry_run
                && self.batch(batch.end).is_none()
                && self.keys.iter().all(|key| key.error.is_none()),
            changes: self.keys[batch]
                .iter()
                .map(|key| key.undone.clone())
                .collect(),
        }
    }

    /// Notes the response to a dry run.
    pub fn record_dry_run(&mut self, batch: Range<usize>, response: RevertResponse) {
        self.headroom = response.headroom.or(self.headroom);
        let mut costs = response.costs.into_iter();
        for (key, error) in self.keys[batch].iter_mut().zip(response.errors) {
            key.error = error;
            key.cost = costs.next().unwrap_or_default();
        }
    }

    /// Sorts the keys into the order of execution. If the restore must not begin, returns the
    /// reason, and sets it as the error of each key that has none.
    pub fn decide(&mut self) -> Option<RevertError> {
        // Deletes come last, unless the other keys need the quota that the deletes free.
        self.keys.sort_by_key(|key| {
            (
                key.error.is_some(),
                key.action == Action::Delete,
                key.cost.growth,
            )
        });
        if self.capacity_refusal().is_some() {
            self.keys
                .sort_by_key(|key| (key.error.is_some(), key.action != Action::Delete));
        }

        let refusal = self.capacity_refusal().or_else(|| self.delete_refusal())?;
        for key in &mut self.keys {
            key.error.get_or_insert_with(|| refusal.clone());
        }
        Some(refusal)
    }

    /// Records the response to a real request. If an object could not be restored, the remaining
    /// deletes are cancelled.
    pub fn record_response(&mut self, batch: Range<usize>, response: RevertResponse) {
        let mut has_failed = false;
        for (key, error) in self.keys[batch.clone()].iter_mut().zip(response.errors) {
            key.error = error;
            has_failed |= key.blocks_deletes();
        }

        if let Some(refusal) = has_failed.then(|| self.delete_refusal()).flatten() {
            let later = self.keys[batch.end..].iter_mut();
            for key in later.filter(|key| key.action == Action::Delete) {
                key.error.get_or_insert_with(|| refusal.clone());
            }
        }
    }

    /// Returns the keys without an error.
    pub fn allowed(&self) -> impl Iterator<Item = &PlannedKey> + Clone {
        self.keys.iter().filter(|key| key.error.is_none())
    }

    fn capacity_refusal(&self) -> Option<RevertError> {
        let headroom = self.headroom?;
        let growth = self.allowed().map(|key| key.cost.growth);
        let changes = (self.allowed().count() as u64).saturating_sub(headroom.changes);
        let (shortfall, limit_name, command) = if changes > 0 {
            (
                format!("{changes} more changes"),
                "history",
                "history --max-changes",
            )
        } else if let Some(bytes) =
            excess(headroom.bytes, growth.clone().map(|growth| growth.bytes))
        {
            (format!("{bytes} more bytes"), "quota", "quota --size")
        } else {
            let objects = excess(headroom.objects, growth.map(|growth| growth.objects))?;
            (
                format!("{objects} more objects"),
                "quota",
                "quota --objects",
            )
        };
        Some(RevertError {
            code: "QuotaExceeded".into(),
            message: format!(
                "the restore needs room for {shortfall} in the {limit_name}: raise the limit with \
                `kvfs bucket {command}`"
            ),
        })
    }

    /// Refuses the deletes if any object cannot be restored. One of the new objects that would be
    /// deleted may be the last copy of that object's content, for example after a rename.
    fn delete_refusal(&self) -> Option<RevertError> {
        let deletes = self.allowed().any(|key| key.action == Action::Delete);
        let message = "some objects cannot be restored, so no new objects are deleted: solve the \
            problem of those objects, or leave out --delete-new";
        (deletes && self.keys.iter().any(PlannedKey::blocks_deletes)).then(|| RevertError {
            code: "OperationAborted".into(),
            message: message.into(),
        })
    }
}

impl PlannedKey {
    /// Returns a key for [`BucketRestorePlan::of_versions`], which refers to no change of a
    /// history.
    pub fn new(key: String, action: Action) -> Self {
        Self {
            key,
            action,
            cost: Cost::default(),
            error: None,
            undone: Undone {
                first: String::new(),
                last: String::new(),
            },
        }
    }

    /// Returns whether the key's object cannot be restored, for any reason other than a concurrent
    /// write by a client.
    fn blocks_deletes(&self) -> bool {
        matches!(self.action, Action::Undelete | Action::Revert)
            && self
                .error
                .as_ref()
                .is_some_and(|error| error.code != "PreconditionFailed")
    }
}

/// Returns by how much these steps exceed `headroom`, the remaining capacity. As with a quota, only
/// a step that increases the usage can exceed it.
fn excess(headroom: Option<i64>, steps: impl Iterator<Item = i64>) -> Option<u64> {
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
    use domain::feed::Growth;

    use super::*;

    /// Builds a plan from text. Each key is written as its growth in bytes, with the prefix `d` for
    /// a delete, and optionally `:` and an error.
    fn plan(keys: &str, bytes: Option<i64>, changes: u64) -> BucketRestorePlan {
        let key = |word: &str| {
            let (key, code) = word.split_once(':').unwrap_or((word, ""));
            let growth = Growth {
                bytes: key.trim_start_matches('d').parse().unwrap(),
                objects: 0,
            };
            PlannedKey {
                key: key.into(),
                action: if key.starts_with('d') {
                    Action::Delete
                } else {
                    Action::Revert
                },
                cost: Cost {
                    growth,
                    copied_bytes: 0,
                },
                error: (!code.is_empty()).then(|| error(code)),
                undone: Undone {
                    first: String::new(),
                    last: String::new(),
                },
            }
        };
        BucketRestorePlan {
            keys: keys.split(' ').map(key).collect(),
            kept: Vec::new(),
            start: String::new(),
            headroom: Some(Headroom {
                bytes,
                objects: None,
                changes,
            }),
        }
    }

    fn error(code: &str) -> RevertError {
        RevertError {
            code: code.into(),
            message: String::new(),
        }
    }

    #[test]
    fn orders_the_keys_or_refuses_all() {
        #[rustfmt::skip]
        let cases = [
            // keys                        bytes     changes, order
            ("d-5 3 -1",                   None,     3, "-1 3 d-5"),
            ("d-5 3 -1",                   Some(2),  3, "-1 3 d-5"),
            ("d-5 3 -1",                   Some(-3), 3, "d-5 -1 3"),
            ("d-5 3 -1",                   Some(-4), 3, ""),
            ("d-5 -1",                     Some(-9), 3, "-1 d-5"),
            ("d-5 3 -1",                   None,     2, ""),
            ("3:AccessDenied 1",           Some(1),  1, "1"),
            ("d-5 3:AccessDenied 1",       None,     3, ""),
            ("d-5 3:PreconditionFailed 1", None,     3, "1 d-5"),
        ];
        for (keys, bytes, changes, order) in cases {
            let mut plan = plan(keys, bytes, changes);
            assert_eq!(plan.decide().is_some(), order.is_empty(), "{keys}");
            let found: Vec<_> = plan.allowed().map(|key| &*key.key).collect();
            assert_eq!(found.join(" "), order, "{keys} with {bytes:?}");
        }
    }

    #[test]
    fn deletes_nothing_after_a_failure_that_the_dry_run_could_not_see() {
        for (failure, next) in [(None, Some(1..2)), (Some("ServiceUnavailable"), None)] {
            let mut plan = plan("d-5 3", None, 2);
            plan.decide();
            assert_eq!(plan.batch(0), Some(0..1));
            plan.record_response(
                0..1,
                RevertResponse {
                    errors: vec![failure.map(error)],
                    costs: Vec::new(),
                    headroom: None,
                },
            );
            assert_eq!(plan.batch(1), next);
        }
    }
}
