//! The buckets, identities and keys of a *site* (one of two stores that replicate to each other),
//! in a form that can be compared with the other site.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use anyhow::Result;
use domain::plural::counted;
use serde::Serialize;

use crate::errors::is_unavailable;

/// The number of buckets or identities that are read at the same time.
pub(super) const CONCURRENCY: usize = 8;

/// Maximum number of names in a sentence.
const SHOWN_NAMES: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Kind {
    Bucket,
    Policy,
    Group,
    Role,
    User,
    AccessKey,
    AccountKey,
}

impl Kind {
    pub fn word(self) -> &'static str {
        match self {
            Self::Bucket => "bucket",
            Self::Policy => "policy",
            Self::Group => "group",
            Self::Role => "role",
            Self::User => "user",
            Self::AccessKey => "access key",
            Self::AccountKey => "account key",
        }
    }

    /// Returns the spelling in which names are compared. IAM ignores the case of its names.
    fn normalize(self, name: &str) -> String {
        match self {
            Self::Bucket | Self::AccessKey | Self::AccountKey => name.into(),
            Self::Policy | Self::Group | Self::Role | Self::User => name.to_ascii_lowercase(),
        }
    }
}

/// A part of a setting, such as one rule or one tag.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Item {
    /// The form that is compared. It is never printed.
    pub exact: String,
    pub shown: String,
}

impl Item {
    pub fn plain(text: impl Display) -> Self {
        Self {
            exact: text.to_string(),
            shown: text.to_string(),
        }
    }
}

/// The parts of a setting. An empty list means that it is not set.
pub(super) type Value = Vec<Item>;

/// Returns a value whose parts keep their order.
pub(super) fn value_of(texts: impl IntoIterator<Item: Display>) -> Value {
    texts.into_iter().map(Item::plain).collect()
}

/// Returns a value whose order has no meaning.
pub(super) fn unordered(mut value: Value) -> Value {
    value.sort();
    value.dedup_by(|one, other| one.exact == other.exact);
    value
}

/// The settings that could be read, by the names of their fields in the file of `kvfs apply`.
pub(super) type Fields = BTreeMap<&'static str, Value>;

struct Entry {
    name: String,
    fields: Fields,
}

/// The refused reads of one kind.
struct Refusals {
    count: usize,
    first_reason: String,
}

pub(super) struct Inventory {
    /// The name under which `kvfs login` has saved the site.
    pub site: String,
    entries: BTreeMap<(Kind, String), Entry>,
    /// The kinds whose lists may be incomplete, so that a missing entry proves nothing.
    pub incomplete: BTreeSet<Kind>,
    refusals: BTreeMap<String, Refusals>,
    /// The other accounts that have buckets or identities. They are not compared, because that
    /// needs a login for each of them.
    pub other_accounts: BTreeSet<String>,
    /// The users that may do nothing but replicate into this site.
    pub replication_users: Vec<String>,
    pub has_providers: bool,
}

impl Inventory {
    pub fn new(site: &str) -> Self {
        Self {
            site: site.into(),
            entries: BTreeMap::new(),
            incomplete: BTreeSet::new(),
            refusals: BTreeMap::new(),
            other_accounts: BTreeSet::new(),
            replication_users: Vec::new(),
            has_providers: false,
        }
    }

    pub fn add(&mut self, kind: Kind, name: &str, fields: Fields) {
        let entry = Entry {
            name: name.into(),
            fields,
        };
        self.entries.insert((kind, kind.normalize(name)), entry);
    }

    /// Returns the result of a read, or records that `what` could not be read and returns `None`.
    /// Fails if the site is unavailable, because all further reads would fail too.
    pub fn attempt<T>(
        &mut self,
        what: &str,
        result: Result<T, impl Into<anyhow::Error>>,
    ) -> Result<Option<T>> {
        let error: anyhow::Error = match result {
            Ok(found) => return Ok(Some(found)),
            Err(error) => error.into(),
        };
        if is_unavailable(&error) {
            return Err(error);
        }
        let refusals = self.refusals.entry(what.into()).or_insert(Refusals {
            count: 0,
            first_reason: format!("{error:#}"),
        });
        refusals.count += 1;
        Ok(None)
    }

    /// Describes what should have been read, but was not.
    pub fn unknown(&self) -> Vec<String> {
        let site = &self.site;
        let mut sentences = Vec::new();
        for (what, refusals) in &self.refusals {
            let times = match refusals.count {
                1 => String::new(),
                count => format!(" in {count} cases"),
            };
            let reason = &refusals.first_reason;
            sentences.push(format!("cannot read {what} at {site}{times}: {reason}"));
        }
        if !self.other_accounts.is_empty() {
            sentences.push(format!(
                "{site} has buckets or users in other accounts. To compare them, sign in to both \
                 sites with a key of each: {}",
                some_names(&self.other_accounts)
            ));
        }
        sentences
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Difference {
    pub kind: Kind,
    pub name: String,
    /// `None` if one site lacks the whole entry.
    pub setting: Option<&'static str>,
    /// The parts of the setting at the first site. `None` if that site lacks the entry.
    pub first: Option<Vec<String>>,
    pub second: Option<Vec<String>>,
}

/// Returns the confirmed differences. A setting that one site has refused to show does not count as
/// a difference.
pub(super) fn differences(first: &Inventory, second: &Inventory) -> Vec<Difference> {
    let keys: BTreeSet<_> = first.entries.keys().chain(second.entries.keys()).collect();
    let mut all = Vec::new();
    for key in keys {
        let kind = key.0;
        let [ours, theirs] = [first, second].map(|site| site.entries.get(key));
        let missing = |entry: &Entry| Difference {
            kind,
            name: entry.name.clone(),
            setting: None,
            first: ours.map(|_| Vec::new()),
            second: theirs.map(|_| Vec::new()),
        };
        match (ours, theirs) {
            (Some(ours), Some(theirs)) => all.extend(of_fields(kind, ours, theirs)),
            (Some(entry), None) if !second.incomplete.contains(&kind) => all.push(missing(entry)),
            (None, Some(entry)) if !first.incomplete.contains(&kind) => all.push(missing(entry)),
            _ => {}
        }
    }
    all
}

/// Describes what the comparison leaves out by design.
pub(super) fn notes(first: &Inventory, second: &Inventory) -> Vec<String> {
    let mut notes = Vec::new();
    let shared_keys = first.entries.keys().filter(|key| {
        matches!(key.0, Kind::AccessKey | Kind::AccountKey) && second.entries.contains_key(*key)
    });
    let shared_keys = shared_keys.count();
    if shared_keys > 0 {
        notes.push(format!(
            "the secrets are not compared for {} that both sites have, because no site reveals \
             a secret. `kvfs apply --dry-run` checks the secrets of a file",
            counted(shared_keys, "access key")
        ));
    }
    for site in [first, second] {
        if !site.replication_users.is_empty() {
            notes.push(format!(
                "these users of {} are left out, because they can only replicate: {}",
                site.site,
                some_names(&site.replication_users)
            ));
        }
    }
    if first.has_providers || second.has_providers {
        notes.push(
            "the settings of single sign-on are not compared; see `kvfs oidc list` at each site"
                .into(),
        );
    }
    notes.push(
        "objects, root keys, KMS keys, the addresses of targets, and the redundancy are not \
         compared"
            .into(),
    );
    notes
}

/// Joins the first names of a list.
pub(super) fn some_names<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let mut names = names.into_iter().map(String::as_str);
    let shown = Vec::from_iter(names.by_ref().take(SHOWN_NAMES)).join(", ");
    match names.count() {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

fn of_fields(kind: Kind, first: &Entry, second: &Entry) -> Vec<Difference> {
    let mut all = Vec::new();
    for (setting, ours) in &first.fields {
        let Some(theirs) = second.fields.get(setting) else {
            continue;
        };
        let is_same = |(one, other): (&Item, &Item)| one.exact == other.exact;
        if ours.len() != theirs.len() || !ours.iter().zip(theirs).all(is_same) {
            let shown = |value: &Value| value.iter().map(|item| item.shown.clone()).collect();
            all.push(Difference {
                kind,
                name: first.name.clone(),
                setting: Some(*setting),
                first: Some(shown(ours)),
                second: Some(shown(theirs)),
            });
        }
    }
    all
}
