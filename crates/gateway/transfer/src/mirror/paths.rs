//! Protects a mirror's copies in a target store that treats keys as file paths.
//!
//! MinIO stores `/a` as `a`, and SeaweedFS `c//d` as `c/d`. MinIO also accepts `a` and `a/b`, but
//! then lists only `a`: that key *hides* the other one, so a later import from the target would not
//! find it. SeaweedFS turns `a` into a folder. Both reserve some names.

use std::collections::{HashMap, HashSet};

use http::Method;
use platform::sync::Mutex;

use super::failures::MAX_KEYS;
use super::keys::{Copier, Done, RENAMED, Task, invalid};
use crate::error::{Result, TransferError};
use crate::listing::{Listing, UNNAMED};

/// The reason why a copy counts as failed although the target has accepted it.
pub const HIDDEN: &str =
    "the target does not list it, because an object and a folder have the same name";

/// A cache for one batch of copies: for each folder name, whether the source and whether the target
/// have an object with that name.
pub(crate) type Folders = Mutex<HashMap<String, (bool, bool)>>;

impl Copier {
    /// Works on a key without harming another key that the target may treat as the same path. Only
    /// a list shows under which name the target has stored an object.
    pub async fn run(&self, task: &mut Task) -> Result<Done> {
        if task.known.is_unnamed {
            return task
                .original
                .as_ref()
                .map_or(Ok(Done::Nothing), |_| Err(invalid(UNNAMED)));
        }
        if !may_be_renamed(&task.key) || self.has_exact_name(&task.key).await? {
            return self.mirror(task).await;
        }
        if task.original.is_none() {
            return Ok(Done::Nothing);
        }
        if self.copy_in_target(&task.key).await?.is_some() {
            return Err(invalid(RENAMED));
        }

        let done = self.mirror(task).await;
        if self.copy_in_target(&task.key).await?.is_some()
            && !self.has_exact_name(&task.key).await?
        {
            // The target has stored the copy under another name, so remove it. A failure of the
            // delete is harmless: the check above has shown that the copy replaced no other object.
            self.job.delete_copy(&task.key).await.ok();
            task.known.is_altered = true;
            return Err(invalid(RENAMED));
        }
        done
    }

    /// Returns whether the target has an object under exactly this key. A list with the key as its
    /// prefix is not enough, because SeaweedFS repeats the requested prefix in the names that it
    /// returns. So if the key has an unusual segment, such as `//` or `..`, the list of the folder
    /// above that segment must show it too.
    async fn has_exact_name(&self, key: &str) -> Result<bool> {
        if !self.is_in_list_of_target(key).await? {
            return Ok(false);
        }
        let clean = key
            .split_inclusive('/')
            .take_while(|segment| !matches!(*segment, "/" | "./" | "../") && !is_reserved(segment));
        let (folder, rest) = key.split_at(clean.map(str::len).sum());
        let Some(end) = rest
            .find('/')
            .filter(|_| folder.starts_with(&self.options.prefix))
        else {
            return Ok(true);
        };
        let odd = &key[..=folder.len() + end];
        match self.shows(folder, odd).await {
            // The store is now known to be unordered, so the second attempt sorts the list.
            Err(TransferError::Unordered) => self.shows(folder, odd).await,
            shown => shown,
        }
    }

    /// Returns whether the target's list of a folder has a key with this prefix. The whole list is
    /// searched, because it may be out of order.
    async fn shows(&self, folder: &str, prefix: &str) -> Result<bool> {
        let mut list = Listing::new(&self.job.transfer.target, &self.job.bucket, folder, false);
        list.wants_metadata = false;
        while let Some((found, _)) = list.next().await? {
            if found.starts_with(prefix) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Fails if the target hides the copy of a key. Returns the keys that a new copy hides.
    pub(crate) async fn hidden(
        &self,
        key: &str,
        done: &Done,
        folders: &Folders,
    ) -> Result<Vec<String>> {
        let mut hidden = Vec::new();
        if !matches!(done, Done::Copied(_) | Done::Updated | Done::Equal) || may_be_renamed(key) {
            return Ok(hidden);
        }
        let mut above: Vec<&str> = key.match_indices('/').map(|(at, _)| &key[..at]).collect();
        above.retain(|folder| folder.starts_with(&self.options.prefix));
        for folder in above {
            let known = folders.lock().get(folder).copied();
            let (is_original, is_object) = match known {
                Some(known) => known,
                None => {
                    let request = self.job.request(Method::HEAD, folder);
                    // An original that cannot be read counts as missing here. Its own task reports
                    // the failure.
                    let original = self.job.transfer.source.call(&request, b"").await;
                    (
                        original.is_ok(),
                        self.copy_in_target(folder).await?.is_some(),
                    )
                }
            };
            folders
                .lock()
                .insert(folder.into(), (is_original, is_object));
            if is_original && !is_object && matches!(done, Done::Copied(_)) {
                hidden.push(folder.into());
            }
            if is_object && !self.is_in_list_of_target(key).await? {
                return Err(invalid(HIDDEN));
            }
        }
        if !matches!(done, Done::Copied(_)) {
            return Ok(hidden);
        }

        let mut below = Listing::new(
            &self.job.transfer.source,
            &self.job.bucket,
            &format!("{key}/"),
            false,
        );
        below.wants_metadata = false;
        // Stop after one key more than the mirror's list of failed keys can hold. That overflow
        // starts a full comparison of both buckets, which finds the rest.
        for _ in 0..=MAX_KEYS {
            let Some((key, _)) = below.next().await? else {
                break;
            };
            if self.is_in_list_of_target(&key).await? {
                break;
            }
            if self.copy_in_target(&key).await?.is_some() {
                hidden.push(key);
            }
        }
        Ok(hidden)
    }
}

/// Divides tasks into groups, each with the number of its tasks that may run at the same time. `/a`
/// must not be tried while `a` or `//a` is written, because the target may treat them as one key.
pub fn groups(tasks: Vec<Task>, jobs: usize) -> [(Vec<Task>, usize); 3] {
    let (odd, usual): (Vec<_>, _) = tasks
        .into_iter()
        .partition(|task| may_be_renamed(&task.key));
    let mut seen = HashSet::new();
    let is_unique = |task: &Task| {
        !task.key.contains("..") && seen.insert(task.key.replace(['/', '\\', '.'], ""))
    };
    let (unique, alike) = odd.into_iter().partition(is_unique);
    [(usual, jobs), (unique, jobs), (alike, 1)]
}

/// Returns whether a store that treats keys as paths may change this one.
fn may_be_renamed(key: &str) -> bool {
    let mut segments = key.strip_suffix('/').unwrap_or(key).split('/');
    key.contains('\\')
        || segments.any(|segment| matches!(segment, "" | "." | "..") || is_reserved(segment))
}

/// Returns whether SeaweedFS or MinIO uses such a segment for its own records.
fn is_reserved(segment: &str) -> bool {
    let name = segment.trim_end_matches('/');
    name == ".uploads" || name.ends_with(".versions") || name.ends_with("__XLDIR__")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_are_no_clean_paths_may_be_renamed() {
        for key in [
            "/",
            "/a",
            "a//b",
            "a//",
            "./a",
            "a/../b",
            "a/.",
            ".uploads/z",
            "v.versions/z",
            "x__XLDIR__",
            "a\\b",
        ] {
            assert!(may_be_renamed(key), "{key}");
        }
        for key in ["a", "a/b", "a/", ".a/b..", "..."] {
            assert!(!may_be_renamed(key), "{key}");
        }
    }
}
