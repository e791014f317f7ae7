//! Finds the restore point that a command names, and says what is known about it.

use std::str::FromStr;

use admin_api::AdminError;
use anyhow::{Result, bail};
use serde::Serialize;

use crate::format::{CheckRecord, FileName};
use crate::repository::Repository;

/// A way to name a restore point.
#[derive(Clone, Debug)]
pub enum PointSelector {
    /// The point that was added last, whatever the clock said.
    Newest,
    /// The point with the latest time up to this one, in Unix milliseconds.
    Until(u64),
    /// The point with this id.
    Id(PointId),
}

/// The id of a restore point as an operator has typed it: `p12`, `p12-3fa9`, or the file's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PointId {
    pub(crate) number: u64,
    /// The first hex digits of [`FileName::random`].
    digits: String,
}

/// What the checks have found out about a restore point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(into = "&str")]
pub enum PointState {
    /// The store could not read all chunks when the point was added.
    Incomplete,
    /// The last check has shown that the point cannot be restored completely.
    Failed,
    /// The point may need damaged files, and the last check has not tested it.
    Doubtful,
    /// The point has passed a restore test, and no later check has found damage to it.
    Checked,
    /// All its chunks were written, and no check has found damage to it.
    Complete,
}

impl FromStr for PointId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse_error =
            "expected the id of a restore point from `kvfs backup list`, such as p12-3fa9";
        let text = text.trim().to_ascii_lowercase();
        let text = FileName::of_path(&text).map_or(text, |name| format!("p{name}"));
        let rest = text.strip_prefix('p').ok_or(parse_error)?;
        let (number, digits) = rest.split_once('-').unwrap_or((rest, ""));
        let is_hex = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        Ok(Self {
            number: number.parse().ok().filter(|_| is_hex).ok_or(parse_error)?,
            digits: digits.into(),
        })
    }
}

impl PointId {
    /// Returns the only one of these names that has this id.
    pub(crate) fn find<'a>(
        &self,
        names: impl Iterator<Item = &'a FileName>,
    ) -> Result<Option<FileName>> {
        let mut found = names.filter(|name| {
            name.number == self.number && format!("{:032x}", name.random).starts_with(&self.digits)
        });
        match (found.next(), found.next()) {
            (Some(first), Some(second)) => bail!(AdminError::Invalid(format!(
                "several restore points have this id: pass --at {first} or --at {second}"
            ))),
            (first, _) => Ok(first.copied()),
        }
    }
}

impl PointState {
    /// Returns whether the point is not known or suspected to be damaged or incomplete.
    pub fn is_intact(self) -> bool {
        matches!(self, Self::Checked | Self::Complete)
    }
}

impl From<PointState> for &str {
    fn from(state: PointState) -> Self {
        match state {
            PointState::Incomplete => "incomplete",
            PointState::Failed => "failed",
            PointState::Doubtful => "doubtful",
            PointState::Checked => "checked",
            PointState::Complete => "complete",
        }
    }
}

impl Repository {
    /// Returns the restore point that `selector` names.
    pub fn select(&self, selector: &PointSelector) -> Result<FileName> {
        let (found, criterion) = match selector {
            PointSelector::Newest => (self.newest(), "that can be read"),
            PointSelector::Id(id) => (
                id.find(self.points.keys())?,
                "with this id that can be read",
            ),
            PointSelector::Until(time_ms) => {
                // The latest time wins, not the highest number. Otherwise a point that was added
                // while the clock was years behind would be chosen instead of all points with lower
                // numbers.
                let early = self
                    .points
                    .iter()
                    .filter(|(_, point)| point.time_ms <= *time_ms);
                let latest = early.max_by_key(|(_, point)| point.time_ms);
                (latest.map(|(name, _)| *name), "until then")
            }
        };
        let not_found_message =
            format!("the target has no restore point {criterion}; see `kvfs backup list`");
        Ok(found.ok_or(AdminError::NotFound(not_found_message))?)
    }

    /// Returns what the recorded checks say about a restore point.
    pub fn state(&self, name: FileName) -> PointState {
        self.state_after(self.last_check(), name)
    }

    /// Returns the state of a restore point if `last_check` is the newest check.
    pub(crate) fn state_after(
        &self,
        last_check: Option<&CheckRecord>,
        name: FileName,
    ) -> PointState {
        if self.points[&name].missing_chunks > 0 {
            return PointState::Incomplete;
        }
        let Some(last_check) = last_check else {
            return PointState::Complete;
        };
        let is_doubtful = match &last_check.doubtful_points {
            Some(numbers) => numbers.contains(name.number),
            // The checks that release 0.6 has recorded do not say which points the damage affects.
            None => last_check.problem.is_some() && Some(name) < last_check.checked_point,
        };
        if last_check.checked_point == Some(name) {
            if last_check.failure.is_none() {
                PointState::Checked
            } else {
                PointState::Failed
            }
        } else if last_check.failed_points.contains(&name) {
            PointState::Failed
        } else if is_doubtful {
            PointState::Doubtful
        } else {
            match self.has_passed_check(name) {
                Some(true) => PointState::Checked,
                // A check without that list has not tested the failed points again.
                Some(false) if last_check.doubtful_points.is_none() => PointState::Failed,
                _ => PointState::Complete,
            }
        }
    }

    /// Returns the newest point, which normally has the highest number. In a target that release
    /// 0.6 has written without a lock, the store's log and the clock can both place another point
    /// after that one.
    fn newest(&self) -> Option<FileName> {
        let (highest, last) = self.points.last_key_value()?;
        let later = self.points.iter().filter(|(_, point)| {
            point.generation == last.generation
                && point.index > last.index
                && point.time_ms > last.time_ms
        });
        let latest = later.max_by_key(|(_, point)| point.index);
        Some(*latest.map_or(highest, |(name, _)| name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_names_exactly_one_point() {
        let name = |number, digits: u128| FileName {
            number,
            random: digits << 112,
        };
        let names = [name(7, 0x0abc), name(12, 0x3fa9), name(12, 0x3f00)];
        let find = |text: &str| text.parse::<PointId>().unwrap().find(names.iter()).ok();
        for name in names {
            for text in [
                name.id(),
                name.id().to_uppercase(),
                name.to_string(),
                name.path("points"),
            ] {
                assert_eq!(find(&text), Some(Some(name)), "{text}");
            }
        }
        assert_eq!(find("p7"), Some(Some(names[0])));
        assert_eq!(find("p7-3fa9"), Some(None));
        assert_eq!(find("p12"), None, "two points have this number");
        for other in ["", "p", "12", "2027-01", "2h ago", "p12-xyz"] {
            assert!(other.parse::<PointId>().is_err(), "{other}");
        }
    }
}
