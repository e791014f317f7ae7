//! Finds out what freeing would delete in the source of a move, before the operator allows it.
//!
//! It lists the bucket in both stores, and asks this store for its verdict on each *original*, a
//! version in the source. It changes nothing, and no delete relies on its result.

use std::collections::BTreeMap;

use domain::moving::freeing::MAX_NAMES;
use domain::moving::{Amount, SourceVersion};
use http::Method;
use serde::Serialize;

use crate::both_lists::{BothLists, KeyVersions};
use crate::error::{Result, TransferError};
use crate::job::{Job, Transfer};
use crate::plan::Version;
use crate::settings::versioning;

/// What freeing does with the originals of one bucket. Each original is in one of the amounts
/// `freed`, `locked`, `unknown` and `behind_others`.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct Preview {
    /// The name of the bucket.
    pub bucket: String,
    /// The originals that are deleted once they are safely here.
    pub freed: Amount,
    /// The part of `freed` whose copy was deleted or replaced here. Its content may still be in
    /// another object, such as a renamed one or that of a fork.
    pub without_copy: Amount,
    /// The originals that stay until their retention or their legal hold ends.
    pub locked: Amount,
    /// The originals that stay, because no lazy import has recorded them.
    pub unknown: Amount,
    /// The keys of the first of them.
    pub unknown_keys: Vec<String>,
    /// The originals that stay, because an older version of their key does.
    pub behind_others: Amount,
    /// The number of keys that were written in the source after their import.
    pub outdated: u64,
    /// The first of these keys.
    pub outdated_keys: Vec<String>,
}

/// Returns the preview for a bucket. It calls `unfetched` for each original that has yet to be
/// fetched, and says whether it stays in the source. The tally of `transfer` counts the versions
/// that were seen.
pub async fn preview(
    transfer: &Transfer,
    bucket: &str,
    unfetched: &mut (dyn FnMut(SourceVersion, bool) + Send),
) -> Result<Preview> {
    let mut job = Job::new(transfer.clone(), bucket);
    job.has_versions = !versioning(&transfer.source, bucket).await?.is_empty();
    job.moving.needs_verdicts = true;
    let mut preview = Preview {
        bucket: bucket.into(),
        ..Preview::default()
    };

    let mut lists = BothLists::open(&job, "").await?;
    while let Some(found) = lists.next().await? {
        let now_ms = transfer.source.now_ms();
        preview.count(&found, now_ms, &mut |version, stays| {
            unfetched(version.to_source(&found.key, job.has_versions), stays);
        });
        if is_importable(&job, &found.key, late_writes(&found)).await? {
            preview.outdated += 1;
            name(&mut preview.outdated_keys, &found.key);
        }
        let versions = found.source.len() as u64;
        transfer.tally.passed.lock().add(versions, 0);
    }

    for key in lists.unnamed() {
        preview.unknown.count += 1;
        name(&mut preview.unknown_keys, key);
    }
    Ok(preview)
}

impl Preview {
    fn count(
        &mut self,
        found: &KeyVersions,
        now_ms: u64,
        unfetched: &mut dyn FnMut(&Version, bool),
    ) {
        let copies = copies(found);
        let mut stays = false;
        for version in &found.source {
            let copy = copies.get(version.identity().as_str()).copied();
            // Only the lists of MinIO and kvfs show locks. A copy has the lock of its original.
            let shown = version.listed.as_ref().map(|_| version).or(copy);

            let amount = Amount::of(version.bytes);
            if !version.is_recorded() {
                self.unknown = self.unknown.plus(amount);
                name(&mut self.unknown_keys, &found.key);
                stays = true;
            } else if shown.is_some_and(|shown| shown.is_locked(now_ms)) {
                self.locked = self.locked.plus(amount);
                stays = true;
            } else if stays {
                self.behind_others = self.behind_others.plus(amount);
            } else {
                self.freed = self.freed.plus(amount);
                if copy.is_none() && !version.is_marker {
                    self.without_copy = self.without_copy.plus(amount);
                }
            }
            if version.is_unfetched() {
                unfetched(version, stays);
            }
        }
    }
}

/// Returns the copies that a key has here, by the identities of their originals.
fn copies(found: &KeyVersions) -> BTreeMap<&str, &Version> {
    let here = found.here.iter();
    here.filter_map(|copy| Some((copy.mark.as_ref()?.id.as_str(), copy)))
        .collect()
}

/// Returns the versions that the source has got after a key was imported. A key that was never
/// imported has none.
fn late_writes(found: &KeyVersions) -> &[Version] {
    let copies = copies(found);
    let is_imported = |version: &Version| {
        version.is_recorded() || copies.contains_key(version.identity().as_str())
    };
    match found.source.iter().rposition(is_imported) {
        Some(newest) => &found.source[newest + 1..],
        None if copies.is_empty() => &[],
        None => found.source.as_slice(),
    }
}

/// Returns whether an import could copy any of these versions. It cannot if they have SSE-C.
async fn is_importable(job: &Job, key: &str, versions: &[Version]) -> Result<bool> {
    for version in versions {
        if version.is_marker {
            return Ok(true);
        }
        let request = job.about(Method::HEAD, key, version, "");
        match job.transfer.source.call_head(&request).await {
            Err(TransferError::NeedsClientKey) => {}
            Err(error) if error.is_transient() => return Err(error),
            _ => return Ok(true),
        }
    }
    Ok(false)
}

fn name(keys: &mut Vec<String>, key: &str) {
    if keys.len() < MAX_NAMES && keys.last().is_none_or(|last| last != key) {
        keys.push(key.into());
    }
}

#[cfg(test)]
mod tests {
    use domain::moving::freeing::Verdict;
    use s3_wire::attributes::SourceMark;

    use super::*;
    use crate::properties::Properties;

    /// Returns a key. Each letter is an original: `s` is safely here, `r` is not fetched, `l` is
    /// also locked, `d` was deleted here, `u` is unknown, and `o` has replaced an imported one.
    fn key(letters: &str) -> KeyVersions {
        let mut found = KeyVersions {
            key: "k".into(),
            source: Vec::new(),
            here: Vec::new(),
        };
        for (at, letter) in letters.chars().enumerate() {
            let mut original = Version {
                id: at.to_string(),
                verdict: Some(match letter {
                    'u' | 'o' => Verdict::Unknown,
                    'r' | 'l' => Verdict::Remote,
                    _ => Verdict::Safe,
                }),
                ..Version::default()
            };
            if "srlo".contains(letter) {
                let hold = if letter == 'l' { "ON" } else { "" };
                found.here.push(Version {
                    mark: Some(SourceMark::new(original.identity())),
                    listed: Some(Properties([String::new(), String::new(), hold.into()])),
                    ..Version::default()
                });
            }
            if letter == 'o' {
                original.etag = "other".into();
            }
            found.source.push(original);
        }
        found
    }

    #[test]
    fn a_version_stays_with_all_newer_ones() {
        #[rustfmt::skip]
        let cases = [
            // key   freed, without copy, locked, unknown, behind, late; which unfetched ones stay
            ("sr",   [2, 0, 0, 0, 0, 0], vec![false]),
            ("ds",   [2, 1, 0, 0, 0, 0], vec![]),
            ("slrd", [1, 0, 1, 0, 2, 0], vec![true, true]),
            ("us",   [0, 0, 0, 1, 1, 0], vec![]),
            ("suu",  [1, 0, 0, 2, 0, 2], vec![]),
            ("o",    [0, 0, 0, 1, 0, 1], vec![]),
            ("u",    [0, 0, 0, 1, 0, 0], vec![]),
        ];
        for (letters, expected, expected_staying) in cases {
            let key = key(letters);
            let mut preview = Preview::default();
            let mut staying = Vec::new();
            preview.count(&key, 0, &mut |_, stays| staying.push(stays));
            let found = [
                preview.freed.count,
                preview.without_copy.count,
                preview.locked.count,
                preview.unknown.count,
                preview.behind_others.count,
                late_writes(&key).len() as u64,
            ];
            assert_eq!((found, staying), (expected, expected_staying), "{letters}");
        }
    }
}
