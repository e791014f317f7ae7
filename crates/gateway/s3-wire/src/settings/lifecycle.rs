//! Rules that delete objects after some time.
//!
//! A rule applies to the objects that match its filter. It can delete current versions, older
//! versions, delete markers without any other version, and uploads that were not completed. Moving
//! objects to another storage class is not supported.
//!
//! Three features are extensions of MinIO: `NewerNoncurrentVersions` without days,
//! `ExpiredObjectAllVersions` and `DelMarkerExpiration`.
//!
//! The time at which an action is due is rounded up to the next midnight (UTC), as S3 does. The
//! length of a day is an argument, so that tests and demos can use a short one.

use domain::timestamp::parse_rfc3339;
use serde::{Deserialize, Serialize};

use crate::error::{Code, Result, S3Error};
use crate::xml::{Element, XmlWriter, malformed};

/// A day in milliseconds.
pub const DAY_MS: u64 = 86_400_000;

/// Maximum number of rules of a bucket.
const MAX_RULES: usize = 1000;

/// The longest name of a rule.
const MAX_ID: usize = 255;

/// The element of an `Expiration` for [`Rule::all_versions`].
const ALL_VERSIONS: &str = "ExpiredObjectAllVersions";

/// The action for [`Rule::deleted_objects`].
const DELETED_OBJECTS: &str = "DelMarkerExpiration";

/// A rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// The rule's name. The header `x-amz-expiration` shows it to the readers of an object that the
    /// rule will delete.
    pub id: String,
    /// `false` if it is ignored.
    pub is_enabled: bool,
    /// Its filter.
    pub filter: Filter,
    /// Whether the prefix is outside of the filter, as in older documents. Clients get back the
    /// form that they have sent.
    pub is_old_form: bool,
    /// When it deletes current versions.
    pub expire: Option<Expire>,
    /// Whether an object that expires is removed with all its versions, and leaves no marker.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_versions: bool,
    /// The age in days at which it deletes older versions, counted from the time when they were
    /// replaced.
    pub old_versions: Option<u32>,
    /// The number of older versions that the rule always keeps. If this is above 0 and
    /// `old_versions` is `None`, the rule deletes all other older versions.
    pub keep_versions: u32,
    /// The age in days at which a delete marker that is the latest version of its key is removed,
    /// together with all older versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted_objects: Option<u32>,
    /// The age in days at which it aborts uploads.
    pub uploads: Option<u32>,
}

impl Rule {
    /// Returns whether it can delete versions or delete markers.
    pub fn deletes_versions(&self) -> bool {
        self.expire.is_some() || self.deletes_old_versions() || self.deleted_objects.is_some()
    }

    fn deletes_old_versions(&self) -> bool {
        self.old_versions.is_some() || self.keep_versions > 0
    }
}

/// When a rule deletes current versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expire {
    /// Days after they were written.
    Days(u32),
    /// At this date, in Unix milliseconds.
    Date(u64),
    /// Never. The rule only removes delete markers that have no other versions.
    OnlyMarkers,
}

/// Conditions for the objects of a rule. All of them must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filter {
    /// The beginning of the key.
    pub prefix: String,
    /// Tags that the object has.
    pub tags: Vec<(String, String)>,
    /// The object must have more bytes than this.
    pub larger_than: Option<u64>,
    /// The object must have fewer bytes than this.
    pub smaller_than: Option<u64>,
}

/// A version of a key, as rules see it.
#[derive(Clone, Copy, Debug)]
pub struct Seen<'a> {
    /// Wall clock when it was written, in milliseconds.
    pub modified_ms: u64,
    /// Its length. `None` for a delete marker.
    pub size: Option<u64>,
    /// Its tags.
    pub tags: &'a [(String, String)],
}

/// An action of rules on a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// Delete the object, as a client would.
    Object,
    /// Remove the version with this index, counted from the newest.
    Version(usize),
    /// Remove all older versions, and then the current one.
    AllVersions,
}

/// Parses the document of `PutBucketLifecycleConfiguration`.
pub fn parse(document: &[u8]) -> Result<Vec<Rule>> {
    let root = Element::parse(document, "LifecycleConfiguration")?;
    root.only(&["Rule"])?;
    let mut rules = root.all("Rule").map(rule).collect::<Result<Vec<_>>>()?;
    if !(1..=MAX_RULES).contains(&rules.len()) {
        return Err(malformed(format!("expected 1 to {MAX_RULES} rules")));
    }
    for at in 0..rules.len() {
        if rules[at].id.is_empty() {
            rules[at].id = format!("rule-{}", at + 1);
        }
        if rules[..at].iter().any(|rule| rule.id == rules[at].id) {
            let message = format!("There are two rules with the id {}.", rules[at].id);
            return Err(S3Error::new(Code::InvalidArgument, message));
        }
    }
    Ok(rules)
}

fn rule(element: &Element<'_>) -> Result<Rule> {
    let transitions = ["Transition", "NoncurrentVersionTransition"];
    let known = [
        "ID",
        "Prefix",
        "Filter",
        "Status",
        "Expiration",
        "NoncurrentVersionExpiration",
        "AbortIncompleteMultipartUpload",
        DELETED_OBJECTS,
    ];
    element.only(&[&known[..], &transitions].concat())?;
    let id = element.text_of("ID")?.unwrap_or_default().to_string();
    if id.chars().count() > MAX_ID {
        let message = format!("The id of a rule has at most {MAX_ID} characters.");
        return Err(S3Error::new(Code::InvalidArgument, message));
    }
    let is_enabled = match element.required("Status")? {
        "Enabled" => true,
        "Disabled" => false,
        other => return Err(malformed(format!("invalid status {other}"))),
    };
    let mut transitions = transitions.iter().flat_map(|name| element.all(name));
    if let Some(transition) = transitions.next() {
        transition.text_of("Date")?.map(date).transpose()?;
        let message = "Objects cannot be moved to another storage class.";
        return Err(S3Error::new(Code::NotImplemented, message));
    }

    let old = element.child("NoncurrentVersionExpiration")?;
    let (old_versions, keep_versions) = old.map_or(Ok((None, 0)), old_versions)?;
    let expiration = element.child("Expiration")?;
    let rule = Rule {
        id,
        is_enabled,
        filter: filter(element)?,
        is_old_form: element.child("Filter")?.is_none(),
        expire: expiration.map_or(Ok(None), expire)?,
        all_versions: expiration.map_or(Ok(false), |expiration| expiration.flag(ALL_VERSIONS))?,
        old_versions,
        keep_versions,
        deleted_objects: days_of_action(element, DELETED_OBJECTS, "Days")?,
        uploads: days_of_action(
            element,
            "AbortIncompleteMultipartUpload",
            "DaysAfterInitiation",
        )?,
    };
    if rule.all_versions && !matches!(rule.expire, Some(Expire::Days(_))) {
        return Err(malformed(format!("{ALL_VERSIONS} needs Days")));
    }
    if rule.deleted_objects.is_some() && !rule.filter.tags.is_empty() {
        let message =
            "DelMarkerExpiration cannot filter by tags, because delete markers have none.";
        return Err(S3Error::new(Code::InvalidArgument, message));
    }
    if !rule.deletes_versions() && rule.uploads.is_none() {
        return Err(malformed("a rule has no action"));
    }
    Ok(rule)
}

fn filter(rule: &Element<'_>) -> Result<Filter> {
    let prefix = |element: &Element<'_>| -> Result<String> {
        Ok(element.text_of("Prefix")?.unwrap_or_default().to_string())
    };
    let Some(filter) = rule.child("Filter")? else {
        return Ok(Filter {
            prefix: prefix(rule)?,
            ..Filter::default()
        });
    };
    if filter.children.len() > 1 || rule.child("Prefix")?.is_some() {
        return Err(malformed(
            "a rule has more than one condition; put them into And",
        ));
    }
    let and = filter.child("And")?;
    if and.is_some() {
        filter.only(&["And"])?;
    }
    let all = and.unwrap_or(filter);
    all.only(&[
        "Prefix",
        "Tag",
        "ObjectSizeGreaterThan",
        "ObjectSizeLessThan",
    ])?;
    let tag = |tag: &Element<'_>| -> Result<(String, String)> {
        tag.only(&["Key", "Value"])?;
        Ok((tag.required("Key")?.into(), tag.required("Value")?.into()))
    };
    let size = |name: &str| -> Result<Option<u64>> {
        let size = all.text_of(name)?.map(|text| number(name, text));
        size.transpose()
    };
    Ok(Filter {
        prefix: prefix(all)?,
        tags: all.all("Tag").map(tag).collect::<Result<_>>()?,
        larger_than: size("ObjectSizeGreaterThan")?,
        smaller_than: size("ObjectSizeLessThan")?,
    })
}

fn number<T: std::str::FromStr>(name: &str, text: &str) -> Result<T> {
    let found = text.trim().parse();
    found.map_err(|_| malformed(format!("{name} is {text}; expected a whole number")))
}

/// Returns the age of the older versions that are deleted, and the number that is kept.
fn old_versions(element: &Element<'_>) -> Result<(Option<u32>, u32)> {
    element.only(&["NoncurrentDays", "NewerNoncurrentVersions"])?;
    let keep = element.text_of("NewerNoncurrentVersions")?;
    let keep = keep.map_or(Ok(0), |text| number("NewerNoncurrentVersions", text))?;
    if keep > 0 && element.child("NoncurrentDays")?.is_none() {
        return Ok((None, keep));
    }
    Ok((Some(days(element, "NoncurrentDays")?), keep))
}

fn expire(element: &Element<'_>) -> Result<Option<Expire>> {
    element.only(&["Days", "Date", "ExpiredObjectDeleteMarker", ALL_VERSIONS])?;
    let found = (
        element.text_of("Days")?,
        element.text_of("Date")?,
        element.flag("ExpiredObjectDeleteMarker")?,
    );
    match found {
        (Some(_), None, false) => days(element, "Days").map(|days| Some(Expire::Days(days))),
        (None, Some(text), false) => date(text).map(|date| Some(Expire::Date(date))),
        (None, None, true) => Ok(Some(Expire::OnlyMarkers)),
        (None, None, false) if !element.children.is_empty() => Ok(None),
        _ => Err(malformed(
            "an expiration needs either Days, Date or ExpiredObjectDeleteMarker",
        )),
    }
}

/// Parses an optional action whose only element, `name`, is a number of days.
fn days_of_action(rule: &Element<'_>, action: &str, name: &str) -> Result<Option<u32>> {
    let Some(element) = rule.child(action)? else {
        return Ok(None);
    };
    element.only(&[name])?;
    days(element, name).map(Some)
}

fn days(element: &Element<'_>, name: &str) -> Result<u32> {
    let days = element.required(name)?.trim().parse::<u32>().ok();
    days.filter(|days| *days > 0).ok_or_else(|| {
        let message = format!("{name} must be a whole number above 0.");
        S3Error::new(Code::InvalidArgument, message)
    })
}

/// Parses a date, which must be a midnight in UTC.
fn date(text: &str) -> Result<u64> {
    let seconds = parse_rfc3339(text.trim()).and_then(|seconds| u64::try_from(seconds).ok());
    let date = seconds.map(|seconds| seconds * 1000);
    date.filter(|date| date % DAY_MS == 0)
        .ok_or_else(|| malformed(format!("invalid date {text}; expected a midnight in UTC")))
}

/// Writes the content of a document.
pub fn write(rules: &[Rule], xml: &mut XmlWriter) {
    for rule in rules {
        xml.element("Rule", |xml| {
            xml.text("ID", &rule.id);
            if rule.is_old_form {
                xml.text("Prefix", &rule.filter.prefix);
            } else {
                xml.element("Filter", |xml| write_filter(&rule.filter, xml));
            }
            xml.text(
                "Status",
                if rule.is_enabled {
                    "Enabled"
                } else {
                    "Disabled"
                },
            );
            if let Some(expire) = rule.expire {
                xml.element("Expiration", |xml| {
                    match expire {
                        Expire::Days(days) => xml.text("Days", days),
                        Expire::Date(date) => xml.text("Date", domain::timestamp::rfc3339(date)),
                        Expire::OnlyMarkers => xml.text("ExpiredObjectDeleteMarker", true),
                    }
                    if rule.all_versions {
                        xml.text(ALL_VERSIONS, true);
                    }
                });
            }
            if rule.deletes_old_versions() {
                xml.element("NoncurrentVersionExpiration", |xml| {
                    if let Some(days) = rule.old_versions {
                        xml.text("NoncurrentDays", days);
                    }
                    if rule.keep_versions > 0 {
                        xml.text("NewerNoncurrentVersions", rule.keep_versions);
                    }
                });
            }
            if let Some(days) = rule.deleted_objects {
                xml.element(DELETED_OBJECTS, |xml| xml.text("Days", days));
            }
            if let Some(days) = rule.uploads {
                xml.element("AbortIncompleteMultipartUpload", |xml| {
                    xml.text("DaysAfterInitiation", days);
                });
            }
        });
    }
}

fn write_filter(filter: &Filter, xml: &mut XmlWriter) {
    let others = filter.tags.len()
        + usize::from(filter.larger_than.is_some())
        + usize::from(filter.smaller_than.is_some());
    let content = |xml: &mut XmlWriter| {
        if !filter.prefix.is_empty() || others == 0 {
            xml.text("Prefix", &filter.prefix);
        }
        for (key, value) in &filter.tags {
            xml.element("Tag", |xml| {
                xml.text("Key", key);
                xml.text("Value", value);
            });
        }
        if let Some(size) = filter.larger_than {
            xml.text("ObjectSizeGreaterThan", size);
        }
        if let Some(size) = filter.smaller_than {
            xml.text("ObjectSizeLessThan", size);
        }
    };
    if others + usize::from(!filter.prefix.is_empty()) > 1 {
        xml.element("And", content);
    } else {
        content(xml);
    }
}

impl Filter {
    fn holds(&self, key: &[u8], seen: &Seen<'_>) -> bool {
        let size = seen.size.unwrap_or(0);
        key.starts_with(self.prefix.as_bytes())
            && self.tags.iter().all(|tag| seen.tags.contains(tag))
            && self.larger_than.is_none_or(|limit| size > limit)
            && self.smaller_than.is_none_or(|limit| size < limit)
    }
}

/// Returns the first midnight that is not before `days` after `since_ms`.
fn after(since_ms: u64, days: u32, day_ms: u64) -> u64 {
    (since_ms + u64::from(days) * day_ms).next_multiple_of(day_ms)
}

/// Returns when the current version will be deleted, and by which rule.
pub fn expiration<'r>(
    rules: &'r [Rule],
    key: &[u8],
    seen: &Seen<'_>,
    day_ms: u64,
) -> Option<(u64, &'r Rule)> {
    let rules = rules
        .iter()
        .filter(|rule| rule.is_enabled && rule.filter.holds(key, seen));
    let dates = rules.filter_map(|rule| match rule.expire? {
        Expire::Days(days) => Some((after(seen.modified_ms, days, day_ms), rule)),
        Expire::Date(date) => Some((date, rule)),
        Expire::OnlyMarkers => None,
    });
    dates.min_by_key(|(date, _)| *date)
}

/// The time at which rules are applied.
#[derive(Clone, Copy)]
pub struct Now {
    /// The time up to which ages are measured, in Unix milliseconds.
    pub ms: u64,
    /// The time with which rules compare their fixed dates, in Unix milliseconds.
    pub date_ms: u64,
    /// The length of a day, in milliseconds.
    pub day_ms: u64,
}

/// Returns the actions that are due now for the versions of a key, which are given newest first.
/// For a long list that is handled in pages, `skipped` is the number of newer versions that precede
/// `versions`. If it is above 0, no action is returned for `versions[0]`, whose time only tells
/// when `versions[1]` was replaced.
pub fn due(
    rules: &[Rule],
    key: &[u8],
    versions: &[Seen<'_>],
    skipped: usize,
    now: Now,
) -> Vec<Due> {
    let has_passed = |days, since_ms| after(since_ms, days, now.day_ms) <= now.ms;
    let mut due = Vec::new();
    let enabled = || rules.iter().filter(|rule| rule.is_enabled);
    if let (0, [newest, older @ ..]) = (skipped, versions) {
        let is_marker = newest.size.is_none();
        let is_expired_by = |rule: &&Rule| {
            let has_come = match rule.expire {
                Some(Expire::Days(days)) => has_passed(days, newest.modified_ms),
                Some(Expire::Date(date)) => date <= now.date_ms,
                Some(Expire::OnlyMarkers) | None => false,
            };
            has_come && rule.filter.holds(key, newest)
        };
        let expiring = || enabled().filter(is_expired_by);
        let removes_markers = || {
            enabled().any(|rule| {
                rule.expire == Some(Expire::OnlyMarkers) && rule.filter.holds(key, newest)
            })
        };
        let removes_deleted = |rule: &Rule| {
            rule.deleted_objects
                .is_some_and(|days| has_passed(days, newest.modified_ms))
                && rule.filter.holds(key, newest)
        };
        if !is_marker {
            due.extend(
                expiring()
                    .find(|rule| rule.all_versions)
                    .map(|_| Due::AllVersions),
            );
            due.extend(
                expiring()
                    .find(|rule| !rule.all_versions)
                    .map(|_| Due::Object),
            );
        } else if enabled().any(removes_deleted) {
            due.push(Due::AllVersions);
        } else if older.is_empty() && (expiring().next().is_some() || removes_markers()) {
            due.push(Due::Version(0));
        }
    }
    for (at, pair) in versions.windows(2).enumerate() {
        let [newer, old] = pair else { continue };
        let is_due = enabled().any(|rule| {
            let is_old = |days| has_passed(days, newer.modified_ms);
            rule.deletes_old_versions()
                && rule.filter.holds(key, old)
                && rule.old_versions.is_none_or(is_old)
                && skipped + at >= rule.keep_versions as usize
        });
        if is_due {
            due.push(Due::Version(at + 1));
        }
    }
    due
}

/// Returns when an upload will be aborted, and by which rule.
pub fn abortion<'r>(
    rules: &'r [Rule],
    key: &[u8],
    begun_ms: u64,
    day_ms: u64,
) -> Option<(u64, &'r Rule)> {
    let seen = Seen {
        modified_ms: begun_ms,
        size: None,
        tags: &[],
    };
    let rules = rules
        .iter()
        .filter(|rule| rule.is_enabled && rule.filter.holds(key, &seen));
    let dates = rules.filter_map(|rule| Some((after(begun_ms, rule.uploads?, day_ms), rule)));
    dates.min_by_key(|(date, _)| *date)
}

/// Returns whether the rules abort an upload now.
pub fn aborts(rules: &[Rule], key: &[u8], begun_ms: u64, now_ms: u64, day_ms: u64) -> bool {
    abortion(rules, key, begun_ms, day_ms).is_some_and(|(date, _)| date <= now_ms)
}

#[cfg(test)]
mod tests;
