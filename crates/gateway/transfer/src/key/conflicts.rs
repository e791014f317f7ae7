//! Decides whether the missing versions of a key may go on top of a client's work in the target.
//!
//! A copy hides the client's version, or replaces it. So that needs `--overwrite`. The same holds
//! for a version whose copy was deleted, if the move of the bucket has a record of that copy.
//!
//! A store can add a version only as the newest one. In a bucket with versions, an earlier version
//! of the source would therefore become current, although the client has written a later one. Not
//! even `--overwrite` allows that. This is the only decision of an import that compares the times
//! of both stores, and if they are close, it keeps the client's version.

use super::{KeyWork, NOT_OURS};
use crate::error::Result;
use crate::listing::Listing;
use crate::plan::{Plan, Version};
use crate::remedy::BY_HAND;

/// The uncertainty of a comparison between the times of two stores. Their lists and their `Date`
/// headers can have whole seconds, and a response takes some time.
const UNCERTAIN_MS: i64 = 3000;

/// Maximum number of commands in one message.
const MAX_COMMANDS: usize = 5;

/// The reason that is reported for a recorded version whose copy is gone.
const REMOVED_HERE: &str = "its copy was deleted or replaced in kvfs; leave it like that if the \
    applications use kvfs";

impl KeyWork<'_> {
    /// Returns why the missing versions must not be copied, with the remedy, if that is so.
    pub(super) async fn conflict(&self, plan: &Plan) -> Result<Option<String>> {
        let job = self.job;
        let Some(first) = plan.missing.first().map(|at| &self.source[*at]) else {
            return Ok(None);
        };
        if !job.transfer.options.overwrites && self.undoes_removal(plan) {
            let import = self.import_with("--overwrite");
            return Ok(Some(format!("{REMOVED_HERE}; to copy it again, {import}")));
        }

        if job.moving.is_moved_in && self.would_replace_later_copy(first) {
            return Ok(Some(format!(
                "the source's version is not later than the one that kvfs has imported, so it may \
                 be from a replica, or restored from a backup; {BY_HAND}"
            )));
        }

        let newest = self.here.last().filter(|newest| self.is_clients(newest));
        if newest.is_none() && (job.transfer.options.overwrites || !self.is_deleted_here().await?) {
            return Ok(None);
        }

        let is_outdated =
            job.has_versions && newest.is_some_and(|ours| !self.is_later(first, ours));
        Ok(if job.moving.is_moved_in {
            Some(format!(
                "{NOT_OURS}, and the source has a version that was never imported; {BY_HAND}"
            ))
        } else if is_outdated {
            Some(self.outdated_conflict())
        } else if job.transfer.options.overwrites {
            None
        } else {
            Some(format!(
                "{NOT_OURS}, and the source has another version; to copy that version, {}",
                self.import_with("--overwrite")
            ))
        })
    }

    /// Returns whether the plan copies a version that has had a copy, according to the move.
    fn undoes_removal(&self, plan: &Plan) -> bool {
        let mut missing = plan.missing.iter().map(|at| &self.source[*at]);
        missing.any(|version| version.is_recorded() && !self.has_copy(version))
    }

    /// Returns whether a copy of this version would replace the copy of a later original, which may
    /// have been freed. Equal times count too, because some lists have only whole seconds.
    fn would_replace_later_copy(&self, version: &Version) -> bool {
        let original = self.here.last().and_then(Version::original);
        !self.job.has_versions
            && original.is_some_and(|original| original.modified_ms >= version.modified_ms)
    }

    /// Returns whether a client has written a version in the target, or has set tags that a new
    /// copy would replace.
    fn is_clients(&self, version: &Version) -> bool {
        let mark = version.mark.as_ref();
        mark.is_none_or(|mark| mark.is_changed && !self.job.has_versions)
    }

    /// Returns whether a version of the source was certainly written after one of the target.
    fn is_later(&self, theirs: &Version, ours: &Version) -> bool {
        let theirs_ms = self.job.transfer.source.local_ms(theirs.modified_ms);
        let ours_ms = self.job.transfer.target.local_ms(ours.modified_ms);
        theirs_ms.saturating_sub(ours_ms) > UNCERTAIN_MS
    }

    fn outdated_conflict(&self) -> String {
        let newest_first = self.here.iter().rev();
        let on_top = newest_first.take_while(|version| self.is_clients(version));
        let commands = on_top.map(|version| self.delete_command(&version.id));
        format!(
            "a client has written it in kvfs, and a copy of the source's earlier version would \
             become current; download what you need of the client's work, delete it with {}, \
             import again, and then upload it again",
            Vec::from_iter(commands.take(MAX_COMMANDS)).join(" and ")
        )
    }

    /// Returns whether a client's delete marker hides the key in the target. A list without
    /// versions does not show that.
    async fn is_deleted_here(&self) -> Result<bool> {
        let job = self.job;
        if job.has_versions || job.earlier_versioning.is_empty() || !self.here.is_empty() {
            return Ok(false);
        }
        let mut listing = Listing::new(&job.transfer.target, &job.bucket, self.key, true);
        let found = listing.next().await?.filter(|(key, _)| key == self.key);
        let newest = found.and_then(|(_, mut versions)| versions.pop());
        Ok(newest.is_some_and(|version| version.is_marker && version.mark.is_none()))
    }
}
