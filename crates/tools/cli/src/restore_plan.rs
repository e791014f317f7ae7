//! Holds the plan of a [restore](s3_wire::plans::restore) while the server works it out and applies
//! it. The server makes all decisions. Memory grows only with the keys that have changed, not with
//! the size of the bucket.

use std::collections::BTreeMap;

use bootstrap::shell;
use s3_wire::changes::RevertError;
use s3_wire::plans::restore::{Action, Candidate, Decision, Planned, Token};

/// The keys that a scan has found.
#[derive(Default)]
pub struct Candidates(BTreeMap<(String, Option<String>), FoundKey>);

/// A key that has yet to be checked.
pub struct FoundKey {
    /// The key. Bytes that are not UTF-8 are replaced.
    pub key: String,
    /// See [`Candidate::bytes`].
    pub bytes: u64,
    /// The value for a check.
    pub ends: (Token, Token),
}

/// A key that a restore should change.
#[derive(Debug)]
pub struct PlannedKey {
    /// The key. Bytes that are not UTF-8 are replaced.
    pub key: String,
    /// The result of its check. The error of its step is added to it.
    pub planned: Planned,
}

/// The work of a restore.
#[derive(Default)]
pub struct BucketRestorePlan {
    /// The keys to change. After [`Self::arrange`], they are in the order of their steps, and those
    /// with an error come last.
    pub keys: Vec<PlannedKey>,
    /// The new objects that stay.
    pub kept: Vec<String>,
    /// The reason why the restore changes nothing at all.
    pub refusal: Option<RevertError>,
}

impl Candidates {
    /// Adds the keys of the next page.
    pub fn add(&mut self, page: Vec<Candidate>) {
        for found in page {
            let name = (found.key.clone(), found.key_hex);
            if let Some(known) = self.0.get_mut(&name) {
                known.ends.1 = found.last;
            } else if let Some(first) = found.first {
                let key = FoundKey {
                    key: found.key,
                    bytes: found.bytes,
                    ends: (first, found.last),
                };
                self.0.insert(name, key);
            }
        }
    }

    /// Returns the keys in the order of their names.
    pub fn into_keys(self) -> Vec<FoundKey> {
        self.0.into_values().collect()
    }
}

impl BucketRestorePlan {
    /// Adds the results of a check of these keys in `bucket`.
    pub fn add(&mut self, bucket: &str, keys: &[FoundKey], results: Vec<Option<Planned>>) {
        for (FoundKey { key, .. }, planned) in keys.iter().zip(results) {
            let Some(mut planned) = planned else { continue };
            if let (Some(error), Some(id)) = (&mut planned.error, &planned.hidden_by) {
                let path = shell::quote(&format!("{bucket}/{key}"));
                error.message += &format!(
                    ". To bring it back, remove its delete marker with `kvfs rm {path} --version \
                     {id}`"
                );
            }
            if planned.action == Action::Keep {
                self.kept.push(key.clone());
            } else {
                self.keys.push(PlannedKey {
                    key: key.clone(),
                    planned,
                });
            }
        }
    }

    /// Follows the decision of the last check.
    pub fn arrange(&mut self, Decision { order, refusal }: Decision) {
        let place = |planned: &Planned| order.iter().position(|stage| *stage == planned.stage);
        for PlannedKey { planned, .. } in &mut self.keys {
            if planned.error.is_none() && place(planned).is_none() {
                planned.error.clone_from(&refusal);
            }
        }
        self.keys
            .sort_by_key(|key| (key.planned.error.is_some(), place(&key.planned)));
        self.refusal = refusal.filter(|_| order.is_empty());
    }

    /// Returns the keys without an error.
    pub fn allowed(&self) -> impl Iterator<Item = &PlannedKey> + Clone {
        self.keys.iter().filter(|key| key.planned.error.is_none())
    }
}

impl PlannedKey {
    /// Returns the size of the object that comes back.
    pub fn size(&self) -> u64 {
        let earlier = self.planned.earlier.as_ref();
        earlier.map_or(0, |earlier| earlier.size)
    }
}
