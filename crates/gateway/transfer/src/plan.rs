//! Compares the versions of a key in the source with the marks of the versions in the target.
//!
//! A *mark* names the source version from which a copy was made. A copy is *surplus* if the plan
//! matches it with no version of the source.
//!
//! A store can only add a version as the newest one. So the plan looks for the longest prefix of
//! the source's versions whose copies are in the target in the same order, and copies the rest.
//! With the versions 1, 2, 3 and copies of 1 and 3, it copies 2 and 3, and the first copy of 3 is
//! surplus.
//!
//! Invariant: if a plan is interrupted at any point, the next plan leads to the same result: the
//! copies of the source's versions, in their order.

use std::collections::HashMap;
use std::time::Duration;

use domain::moving::SourceVersion;
use domain::moving::freeing::Verdict;
use s3_wire::attributes::SourceMark;
use s3_wire::query::{decode, encode};
use tokio::time::Instant;

use crate::labels::Labels;
use crate::properties::{Kind, Properties};

/// The id of a version that was written without versioning.
pub(crate) const NULL: &str = "null";

/// The time that a store may need between giving a write its timestamp and listing it.
const COMMIT_MS: i64 = 250;

/// A version of a key, as a list shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Version {
    pub(crate) id: String,
    /// The ETag, without quotes. Empty for a delete marker.
    pub etag: String,
    /// The length of the content.
    pub bytes: u64,
    /// The modification time by the store's own clock, in Unix milliseconds.
    pub(crate) modified_ms: i64,
    /// Whether this is a delete marker.
    pub is_marker: bool,
    pub(crate) is_latest: bool,
    /// The version's source mark, without the name of the source store.
    pub(crate) mark: Option<SourceMark>,
    /// The store that its mark names.
    pub(crate) origin: String,
    /// Its tags and locks, if the list has them.
    pub(crate) listed: Option<Properties>,
    /// Its media type, if the list has it.
    pub(crate) content_type: Option<String>,
    /// Its tags and user metadata, if the list was read for a search.
    pub(crate) labels: Option<Box<Labels>>,
    /// Who has made it, if the list was asked for that.
    pub(crate) author: Option<String>,
    /// Until this time, a later write could get the same [identity](Self::identity).
    pub(crate) ambiguous_until: Option<Instant>,
    /// What the move of its bucket has of it, if that was asked. For a copy, this is the verdict on
    /// its original.
    pub(crate) verdict: Option<Verdict>,
}

impl Version {
    /// Returns the current version of a key.
    pub fn current(etag: String, bytes: u64) -> Self {
        Self {
            id: NULL.into(),
            etag,
            bytes,
            ..Self::default()
        }
    }

    /// Returns the description by which a move knows this version of its source. `has_versions`
    /// says whether it is from a list of all versions.
    pub fn to_source(&self, key: &str, has_versions: bool) -> SourceVersion {
        SourceVersion {
            key: key.into(),
            id: has_versions.then(|| self.id.clone()),
            etag: self.etag.clone(),
            size: self.bytes,
            modified_ms: self.modified_ms,
            is_marker: self.is_marker,
        }
    }

    /// Returns as much of a version as a read needs, from the result of [`Self::to_source`].
    pub(crate) fn of_source(original: &SourceVersion) -> Self {
        Self {
            id: original.listed_id().into(),
            ..Self::current(original.etag.clone(), original.size)
        }
    }

    /// Returns whether the move of its bucket is known to have taken over this version.
    pub(crate) fn is_recorded(&self) -> bool {
        self.verdict
            .is_some_and(|verdict| verdict != Verdict::Unknown)
    }

    /// Returns whether the move of its bucket has yet to fetch the bytes of this version.
    pub(crate) fn is_unfetched(&self) -> bool {
        self.verdict == Some(Verdict::Remote)
    }

    /// Returns a property as the list shows it.
    pub(crate) fn shown(&self, kind: Kind) -> &str {
        self.listed
            .as_ref()
            .map_or("", |listed| &listed.0[kind as usize])
    }

    /// Returns whether the list shows a legal hold, or a retention that has not ended.
    pub(crate) fn is_locked(&self, now_ms: u64) -> bool {
        let retention = self.shown(Kind::Retention);
        !self.shown(Kind::Hold).is_empty() || !Kind::Retention.is_same(retention, "", now_ms)
    }

    /// Returns the text by which marks name this version. For a version without an id, it includes
    /// the modification time, because nothing else tells it from a later write with the same
    /// content but other metadata.
    pub(crate) fn identity(&self) -> String {
        let (etag, id) = (encode(self.etag.as_bytes()), encode(self.id.as_bytes()));
        if self.id == NULL {
            format!("{etag}/{id}/{}", self.modified_ms)
        } else {
            format!("{etag}/{id}")
        }
    }

    /// Returns the original that the mark of this copy names. If that original has an id, the mark
    /// lacks its time, so the result is exact only if the copy has kept that time.
    pub(crate) fn original(&self) -> Option<Self> {
        let text = |field: &str| String::from_utf8_lossy(&decode(field)).into_owned();
        let mut fields = self.mark.as_ref()?.id.split('/');
        let etag = text(fields.next()?);
        let id = text(fields.next()?);
        let modified_ms: i64 = match fields.next() {
            Some(time) => time.parse().ok()?,
            None => self.modified_ms,
        };
        Some(Self {
            id,
            etag,
            bytes: self.bytes,
            modified_ms,
            is_marker: self.is_marker,
            ..Self::default()
        })
    }

    /// Returns the time for which a later write could get the same identity, because the store's
    /// times are whole seconds. `date` is the store's time of the list, in Unix seconds.
    pub(crate) fn ambiguous_for(&self, date: i64) -> Option<Duration> {
        let age_ms = date.saturating_mul(1000).saturating_sub(self.modified_ms);
        let is_ambiguous = self.id == NULL && matches!(age_ms, 0 | 1000);
        is_ambiguous.then(|| Duration::from_millis((1000 + COMMIT_MS - age_ms).unsigned_abs()))
    }
}

/// The result of a comparison, as indexes into the two lists.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// Versions of the source, each with its copy.
    pub pairs: Vec<(usize, usize)>,
    /// Versions of the source to copy, in this order.
    pub missing: Vec<usize>,
    /// Versions of the source that have no copy, although an older and a newer version have one.
    pub gaps: Vec<usize>,
    /// Copies that are matched with no version in `pairs`.
    pub surplus: Vec<usize>,
    /// Versions in the target that have no mark.
    pub foreign: Vec<usize>,
}

impl Plan {
    /// Adapts the plan to a bucket that has moved in, where the target has the authority.
    ///
    /// A recorded version without a copy was deleted by a client, and a copy without an original
    /// was freed. Neither is a difference. A version below a recorded one is outdated, so it counts
    /// as a gap, and is not copied.
    pub fn defer_to_target(&mut self, source: &[Version]) {
        let last_recorded = source.iter().rposition(Version::is_recorded);
        let outdated = self.missing.extract_if(.., |at| Some(*at) <= last_recorded);
        self.gaps.extend(outdated);
        self.gaps.retain(|at| !source[*at].is_recorded());
        self.surplus.clear();
        self.foreign.clear();
    }
}

/// Compares two lists, each with the oldest version first. With `fills_gaps`, the versions after a
/// gap are copied again.
pub(crate) fn plan(source: &[Version], here: &[Version], fills_gaps: bool) -> Plan {
    let mut plan = Plan::default();
    let mut copies: HashMap<&str, Vec<usize>> = HashMap::new();
    for (at, version) in here.iter().enumerate() {
        match &version.mark {
            Some(mark) => copies.entry(&mark.id).or_default().push(at),
            None => plan.foreign.push(at),
        }
    }
    let copies_of = |version: &Version| copies.get(&*version.identity()).into_iter().flatten();
    let last_copied = source
        .iter()
        .rposition(|version| copies_of(version).next().is_some());

    let mut next = 0;
    for (at, version) in source.iter().enumerate() {
        match copies_of(version).find(|copy| **copy >= next) {
            Some(&copy) => {
                plan.pairs.push((at, copy));
                next = copy + 1;
            }
            None if !fills_gaps && Some(at) < last_copied => plan.gaps.push(at),
            None => {
                plan.missing.extend(at..source.len());
                break;
            }
        }
    }
    let is_paired = |at: &usize| plan.pairs.binary_search_by_key(at, |pair| pair.1).is_ok();
    let marked = (0..here.len()).filter(|at| here[*at].mark.is_some());
    plan.surplus = marked.filter(|at| !is_paired(at)).collect();
    plan
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn version(id: char) -> Version {
        Version {
            id: id.into(),
            ..Version::default()
        }
    }

    /// Returns the copy of a version, or a client's version for `c`.
    fn copy(id: char) -> Version {
        Version {
            mark: (id != 'c').then(|| SourceMark::new(version(id).identity())),
            ..Version::default()
        }
    }

    fn planned(source: &str, here: &str, fills_gaps: bool) -> Plan {
        let source: Vec<_> = source.chars().map(version).collect();
        plan(
            &source,
            &here.chars().map(copy).collect::<Vec<_>>(),
            fills_gaps,
        )
    }

    #[test]
    fn only_fresh_objects_with_coarse_times_are_ambiguous() {
        let left_ms = |id: &str, modified_ms| {
            let version = Version {
                id: id.into(),
                modified_ms,
                ..Version::default()
            };
            version
                .ambiguous_for(10)
                .map(|duration| duration.as_millis())
        };
        let times = [8000, 9000, 10_000, 10_123, 99_000];
        assert_eq!(
            times.map(|time| left_ms(NULL, time)),
            [None, Some(250), Some(1250), None, None]
        );
        assert_eq!(left_ms("1", 10_000), None);
    }

    #[test]
    fn marks_decide() {
        #[rustfmt::skip]
        let table = [
            // source, here, fills gaps: missing, gaps, surplus, foreign
            ("123", "123", false, "[] [] [] []"),
            ("123", "1",   false, "[1, 2] [] [] []"),
            ("23",  "12",  false, "[1] [] [0] []"),
            ("12",  "123", false, "[] [] [2] []"),
            ("123", "13",  false, "[] [1] [] []"),
            ("123", "13",  true,  "[1, 2] [] [1] []"),
            ("123", "132", false, "[2] [] [1] []"),
            ("12",  "1c",  false, "[1] [] [] [1]"),
        ];
        for (source, here, fills_gaps, expected) in table {
            let Plan {
                missing,
                gaps,
                surplus,
                foreign,
                ..
            } = planned(source, here, fills_gaps);
            let found = format!("{missing:?} {gaps:?} {surplus:?} {foreign:?}");
            assert_eq!(found, expected, "{source} {here}");
        }
    }

    #[test]
    fn a_bucket_that_has_moved_in_gets_only_later_versions() {
        #[rustfmt::skip]
        let table = [
            // case                            source recorded here   missing, gaps
            ("a client has deleted the copy",  "1",   "1",     "",    "[] []"),
            ("the original was freed",         "2",   "2",     "12c", "[] []"),
            ("a late write",                   "12",  "1",     "1",   "[1] []"),
            ("a late write to a deleted key",  "12",  "1",     "",    "[1] []"),
            ("a version below a deleted one",  "12",  "2",     "",    "[] [0]"),
            ("copies in another order",        "12",  "12",    "21",  "[] []"),
        ];
        for (case, source, recorded, here, expected) in table {
            let judged = |id: char| Version {
                verdict: Some(if recorded.contains(id) {
                    Verdict::Safe
                } else {
                    Verdict::Unknown
                }),
                ..version(id)
            };
            let mut plan = planned(source, here, false);
            plan.defer_to_target(&Vec::from_iter(source.chars().map(judged)));
            let found = format!("{:?} {:?}", plan.missing, plan.gaps);
            assert_eq!(found, expected, "{case}");
            assert!(plan.surplus.is_empty() && plan.foreign.is_empty(), "{case}");
        }
    }

    proptest! {
        #[test]
        fn an_interrupted_plan_ends_like_a_whole_one(mut here in "[1-6]{0,8}", done in 0..5usize) {
            let source = "1245";
            let name = |at: &usize| &source[*at..=*at];
            here.extend(planned(source, &here, true).missing.iter().take(done).map(name));
            here.extend(planned(source, &here, true).missing.iter().map(name));
            for at in planned(source, &here, true).surplus.into_iter().rev() {
                here.remove(at);
            }
            prop_assert_eq!(here, source);
        }
    }
}
