//! The items of a MinIO installation that cannot be migrated to kvfs, and the user's choice to
//! leave them out.
//!
//! An item is written as `KIND:NAME`, such as `policy:Read%20First`. The name is percent-encoded
//! where a list or a shell would misread it.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::{Context, Result};
use transfer::Skipped;

/// The kind of an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The damaged versions of `BUCKET/KEY` or `BUCKET`.
    Damaged,
    /// The versions that only MinIO can read, such as encrypted ones, of `BUCKET/KEY` or `BUCKET`.
    Object,
    /// A user, with its service accounts.
    User,
    /// A group.
    Group,
    /// A named policy.
    Policy,
    /// A service account.
    Key,
    /// The policy of a bucket.
    BucketPolicy,
    /// The lifecycle rules of a bucket.
    Lifecycle,
    /// The quota of a bucket.
    Quota,
}

const KINDS: [Kind; 9] = [
    Kind::Damaged,
    Kind::Object,
    Kind::User,
    Kind::Group,
    Kind::Policy,
    Kind::Key,
    Kind::BucketPolicy,
    Kind::Lifecycle,
    Kind::Quota,
];

/// An item that stops a migration until it is repaired or skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocker {
    /// Its kind.
    pub kind: Kind,
    /// Its name in MinIO.
    pub name: String,
    /// Why the item cannot be migrated.
    pub reason: String,
    /// Whether the item might become readable if missing drives were mounted. Such an item is
    /// skipped only if the user names it individually.
    pub lacks_drives: bool,
}

/// The items that the user has chosen to leave out, with `KVFS_IMPORT_SKIP` or the flags of `kvfs
/// import`.
#[derive(Clone, Debug, Default)]
pub struct Skips {
    /// The `--skip` words in the list. Each skips one kind of thing in all buckets or for all
    /// users.
    pub words: Vec<Skipped>,
    has_all_damaged: bool,
    items: BTreeSet<(Kind, String)>,
}

impl Kind {
    /// Returns the word before the colon.
    pub fn word(self) -> &'static str {
        match self {
            Self::Damaged => "damaged",
            Self::Object => "object",
            Self::User => "user",
            Self::Group => "group",
            Self::Policy => "policy",
            Self::Key => "key",
            Self::BucketPolicy => "bucket-policy",
            Self::Lifecycle => "lifecycle",
            Self::Quota => "quota",
        }
    }

    /// Returns the value of `--skip` that covers this kind, or `None` if the kind is not a bucket
    /// setting.
    fn setting(self) -> Option<Skipped> {
        match self {
            Self::BucketPolicy => Some(Skipped::Policy),
            Self::Lifecycle => Some(Skipped::Lifecycle),
            Self::Quota => Some(Skipped::Quotas),
            Self::Damaged | Self::Object | Self::User | Self::Group | Self::Policy | Self::Key => {
                None
            }
        }
    }
}

impl Blocker {
    /// Returns a blocker. The reason includes the causes of an error.
    pub fn new(kind: Kind, name: &str, reason: impl fmt::Display) -> Self {
        Self {
            kind,
            name: name.into(),
            reason: format!("{reason:#}"),
            lacks_drives: false,
        }
    }

    /// Returns the blocker for a damaged `BUCKET/KEY`.
    pub(crate) fn damaged(name: &str, reason: impl fmt::Display, lacks_drives: bool) -> Self {
        let mut blocker = Self::new(Kind::Damaged, name, reason);
        if lacks_drives {
            blocker.lacks_drives = true;
            blocker.reason += "; missing drives may have the rest, so mount them";
        }
        blocker
    }

    /// Returns the entry of `KVFS_IMPORT_SKIP` that skips this item.
    pub fn item(&self) -> String {
        let mut text = format!("{}:", self.kind.word());
        for byte in self.name.bytes() {
            if byte.is_ascii_alphanumeric() || b"-_./@=".contains(&byte) {
                text.push(byte.into());
            } else {
                text += &format!("%{byte:02X}");
            }
        }
        text
    }
}

impl fmt::Display for Blocker {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = self.reason.replace(char::is_control, "?");
        write!(out, "{}: {reason}", self.item())
    }
}

impl Skips {
    /// Parses a comma-separated list. Each entry is a value of `--skip`, the word `damaged`, or an
    /// item as `KIND:NAME`.
    pub fn parse(list: &str) -> Result<Self> {
        let mut skips = Self::default();
        for entry in list.split(',').map(str::trim) {
            if let Some(word) = Skipped::named(entry) {
                skips.words.push(word);
            } else if entry == Kind::Damaged.word() {
                skips.has_all_damaged = true;
            } else if !entry.is_empty() {
                skips.items.insert(parse_item(entry).with_context(|| {
                    format!(
                        "cannot skip {entry:?}; expected {}, damaged, or KIND:NAME with one of {}",
                        Skipped::NAMES.map(|named| named.0).join(", "),
                        KINDS.map(Kind::word).join(", ")
                    )
                })?);
            }
        }
        Ok(skips)
    }

    /// Returns whether an item is left out, by its name or with all of its kind.
    pub fn has(&self, kind: Kind, name: &str) -> bool {
        let has_kind = match kind.setting() {
            Some(word) => self.words.contains(&word) || self.words.contains(&Skipped::Settings),
            None if kind == Kind::Damaged => self.has_all_damaged,
            None if kind == Kind::Object => false,
            None => self.words.contains(&Skipped::Users),
        };
        has_kind || self.items.contains(&(kind, name.to_string()))
    }

    /// Returns whether the user has skipped the object versions that `blocker` reports, by naming
    /// their object key, their bucket or their kind.
    pub(crate) fn covers(&self, blocker: &Blocker) -> bool {
        let Blocker { kind, name, .. } = blocker;
        let is_named = |name: &str| self.items.contains(&(*kind, name.to_string()));
        is_named(name)
            || name.split('/').next().is_some_and(is_named)
            || !blocker.lacks_drives && self.has(*kind, name)
    }

    /// Returns the kinds of settings that are left out when this bucket is copied.
    pub fn of_bucket(&self, bucket: &str) -> Vec<Skipped> {
        let named = self.items.iter().filter(|(_, name)| name == bucket);
        let settings = named.filter_map(|(kind, _)| kind.setting());
        self.words.iter().copied().chain(settings).collect()
    }
}

fn parse_item(entry: &str) -> Option<(Kind, String)> {
    let (word, name) = entry.split_once(':').filter(|parts| !parts.1.is_empty())?;
    let kind = KINDS.into_iter().find(|kind| kind.word() == word)?;
    let name = s3_wire::query::decode(&name.replace('+', "%2B"));
    Some((kind, String::from_utf8(name).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_item_skips_only_itself() {
        for kind in KINDS {
            let name = "b/ü, 100%+:x ";
            let skips = Skips::parse(&Blocker::new(kind, name, "").item()).unwrap();
            assert!(!skips.has(kind, "b"));
            for other in KINDS {
                assert_eq!(skips.has(other, name), other == kind);
            }
        }
    }

    #[test]
    fn words_skip_whole_kinds() {
        let skips = Skips::parse("damaged, policy,lifecycle:logs,").unwrap();
        assert!(skips.has(Kind::Damaged, "b/k") && skips.has(Kind::BucketPolicy, "b"));
        assert!(!skips.has(Kind::Policy, "b"));
        assert_eq!(skips.of_bucket("b"), [Skipped::Policy]);
        assert_eq!(
            skips.of_bucket("logs"),
            [Skipped::Policy, Skipped::Lifecycle]
        );
        for wrong in ["user", "user:", "role:a"] {
            assert!(Skips::parse(wrong).is_err(), "{wrong}");
        }
    }
}
