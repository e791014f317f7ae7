//! Makes the versions of one key in the target equal to those in the source, and reports what stays
//! different.
//!
//! Each copy has a *mark*, which names the source store and the version that it was made from. A
//! version without a mark was written by a client of the target. A copy is *surplus* if no version
//! of the source corresponds to it. A *property* is the tags, the retention or the legal hold of a
//! version.

mod adoption;
mod conflicts;

use std::fmt::Display;

use client::ErrorCode;
use http::{Method, StatusCode};
use s3_wire::attributes::SourceMark;

use crate::content::NewCopy;
use crate::error::{Result, TransferError};
use crate::job::{Job, MARK, Skipped};
use crate::parts::Written;
use crate::plan::{NULL, Plan, Version, plan};
use crate::properties::{BYPASS, Kind, Properties, compliance_until};
use crate::remedy::{self, AGAIN, BY_HAND, Unrepaired};
use crate::report::{Report, push};

/// The reason that is reported for a version which the transfer leaves alone in the target.
const NOT_OURS: &str = "a client or another import has changed it in kvfs";

/// The work on one key.
pub(crate) struct KeyWork<'a> {
    pub job: &'a Job,
    pub key: &'a str,
    /// The versions on both sides, the oldest first.
    pub source: Vec<Version>,
    pub here: Vec<Version>,
    /// Whether differences are repaired, and not only reported.
    pub repairs: bool,
    /// The reason why they are not.
    pub unrepaired: Unrepaired,
    pub report: Report,
}

impl KeyWork<'_> {
    /// Returns the report. Its `failure` is set if a store does not respond, or the target is full.
    pub async fn run(mut self) -> Report {
        if let Err(error) = self.steps().await {
            self.report.has_raced |= error.is_race();
            self.report.has_raced_here =
                error.is_race() && self.job.transfer.target.has_sent(&error);
            if self.report.differences() == 0 {
                let advice = self.remedy_for(&error);
                self.differ(format_args!("could not be compared: {error}; {advice}"));
            }
            if error.is_transient() || matches!(error, TransferError::NoSpace) {
                self.report.failure = Some(error);
            }
        }
        self.report.equal = u64::from(self.report.differences() == 0);
        self.report
    }

    async fn steps(&mut self) -> Result<()> {
        self.protect_other_imports();
        self.wait_until_unambiguous().await;
        self.adopt().await?;
        let mut plan = self.plan();
        let pairs = plan
            .pairs
            .iter()
            .map(|(at, copy)| (self.source[*at].clone(), self.here[*copy].clone()));
        let pairs: Vec<(Version, Version)> = pairs.collect();

        self.record_originals(&pairs);
        let unfetched = pairs.iter().filter(|pair| pair.0.is_unfetched());
        self.report.only_at_source = unfetched.count() as u64;

        if let Some(conflict) = self.conflict(&plan).await? {
            self.written_here(conflict);
            return Ok(());
        }
        if !self.repairs {
            let advice = self.unrepaired;
            self.miss(plan.missing.len(), format_args!("not copied yet; {advice}"));
        } else if !plan.missing.is_empty() {
            self.copy_missing(plan).await?;
            plan = self.plan();
        }

        let advice = if self.job.moving.is_moved_in {
            BY_HAND
        } else {
            "an import with --delete copies the versions again in their order"
        };
        self.miss(
            plan.gaps.len(),
            format_args!("older than a version that is already in kvfs; {advice}"),
        );
        if self.job.has_versions || self.source.is_empty() || self.report.missing == 0 {
            for at in &plan.foreign {
                let id = self.here[*at].id.clone();
                let command = self.delete_command(&id);
                self.written_here(format_args!(
                    "its version {id} is not from this source; keep it, or delete it with {command}"
                ));
            }
        }
        for (version, copy) in pairs.iter().filter(|pair| !pair.0.is_marker) {
            // Some lists have only whole seconds, so ignore a difference of less than a second.
            let has_other_time = version.modified_ms.abs_diff(copy.modified_ms) >= 1000;
            if has_other_time && self.job.transfer.options.keeps_times {
                self.report.with_other_time += 1;
            }
            self.compare(version, copy).await?;
        }
        // Without versions, a new copy replaces the old one. So delete a surplus copy only if the
        // source has no object at all.
        if self.job.has_versions
            || self.source.is_empty() && self.report.missing + self.report.skipped == 0
        {
            for at in &plan.surplus {
                self.remove(*at, &plan).await?;
            }
        }
        Ok(())
    }

    /// Waits until a new write at the source can no longer get the same timestamp as the listed
    /// version. Without versioning, a mark identifies its original only by ETag and timestamp. So a
    /// write in the same second, with the same bytes but other metadata, would look as if it had
    /// been copied.
    async fn wait_until_unambiguous(&self) {
        let newest = self.source.last().filter(|_| self.repairs);
        if let Some(version) = newest
            && let Some(end) = version.ambiguous_until
            && !self.has_copy(version)
        {
            tokio::time::sleep_until(end).await;
        }
    }

    /// Returns whether the target has a copy of a version of the source, in any position.
    fn has_copy(&self, version: &Version) -> bool {
        let identity = version.identity();
        let mut marks = self.here.iter().filter_map(|copy| copy.mark.as_ref());
        marks.any(|mark| mark.id == identity)
    }

    /// Flags the copies that were imported from another source as changed, so that they are
    /// protected like a client's work. Copies of a version that this source also has are exempt.
    fn protect_other_imports(&mut self) {
        let job = self.job;
        for copy in self.here.iter_mut().filter(|copy| !job.is_own_copy(copy)) {
            if let Some(mark) = &mut copy.mark {
                mark.is_changed |= !self
                    .source
                    .iter()
                    .any(|version| version.identity() == mark.id);
            }
        }
    }

    fn plan(&self) -> Plan {
        let fills_gaps = self.repairs && self.job.transfer.options.deletes;
        let mut plan = plan(&self.source, &self.here, fills_gaps);
        if self.job.moving.is_moved_in {
            plan.defer_to_target(&self.source);
        }
        plan
    }

    async fn set_mark(&self, copy: &Version, id: &str) -> Result<()> {
        let request = self
            .job
            .about(Method::PUT, self.key, copy, "kvfs-source")
            .header(MARK, &self.job.mark(id))?;
        let request = request.header("if-match", &format!("\"{}\"", copy.etag))?;
        self.job.transfer.target.call(&request, b"").await.map(drop)
    }

    /// Copies the missing versions. A version that the source refuses is left out, so that it does
    /// not block the later versions.
    async fn copy_missing(&mut self, mut plan: Plan) -> Result<()> {
        let mut missing = plan.missing.into_iter();
        while let Some(at) = missing.next() {
            let Err(error) = self.copy(at).await else {
                continue;
            };
            // Every further copy would take the last free space, or fail in the same way.
            if error.status() == Some(StatusCode::INSUFFICIENT_STORAGE)
                && self.job.transfer.target.has_sent(&error)
            {
                self.report.missing += 1 + missing.len() as u64;
                return Err(TransferError::NoSpace);
            }
            if !error.is_one_of(&[ErrorCode::InvalidObjectState]) {
                let ends = error.is_race() || error.is_transient();
                let versions = 1 + if ends { missing.len() } else { 0 };
                let advice = self.remedy_for(&error);
                self.miss(versions, format!("{error}; {advice}"));
                if ends {
                    return Err(error);
                }
            } else if self.job.skips(Skipped::Archived) {
                self.report.skipped += 1;
            } else {
                let skip = self.job.skip_argument("archived");
                self.miss(
                    1,
                    format!("archived; restore it in the source, or pass {skip}"),
                );
            }
            self.source.remove(at);
            plan = self.plan();
            missing = plan.missing.into_iter();
        }
        Ok(())
    }

    async fn copy(&mut self, at: usize) -> Result<()> {
        let (job, version) = (self.job, &self.source[at]);
        let mut properties = Properties::default();
        for kind in job.kinds().filter(|_| !version.is_marker) {
            properties.0[kind as usize] = match job.property(kind, self.key, version, true).await {
                Err(error) if error.is_race() || error.is_transient() => return Err(error),
                // Copy the content anyway, with the property as the list shows it. The next pass
                // over the bucket reports this error.
                Err(_) => version.shown(kind).into(),
                Ok(value) => value,
            };
        }
        let mut new = NewCopy {
            key: self.key,
            version,
            mark: Some(job.mark(&version.identity())),
            properties,
            newest: self.here.last(),
            original_ms: (job.transfer.options.is_from_files || job.transfer.options.keeps_times)
                .then_some(version.modified_ms),
            stamp: None,
            encryption: None,
        };
        let (written, is_remote) = match write(job, &new).await {
            Err(error)
                if job.transfer.target.has_sent(&error)
                    && !version.is_marker
                    && error
                        .status()
                        .is_some_and(|status| status == 400 || status == 403) =>
            {
                new.encryption = Some(job.other_encryption());
                let written = write(job, &new).await.map_err(|_| error.clone())?;
                let message = self.named(format_args!(
                    "it is encrypted with the default key of kvfs, because {error}"
                ));
                push(&mut self.report.not_carried, message);
                written
            }
            written => written?,
        };

        self.report.copied += 1;
        if is_remote {
            self.report.remote += 1;
            self.report.remote_bytes += version.bytes;
        } else {
            self.report.copied_bytes += version.bytes;
        }
        job.transfer.tally.moved.lock().add(1, 0);
        if written.etag != version.etag {
            let message = format!("the ETag {} is {} here", version.etag, written.etag);
            push(
                &mut self.report.not_carried,
                format!("{}/{}: {message}", job.bucket, self.key),
            );
        }
        let copy = Version {
            id: written.id.unwrap_or(NULL.into()),
            etag: written.etag,
            mark: Some(SourceMark::new(version.identity())),
            origin: job.origin.clone(),
            listed: Some(new.properties),
            ..version.clone()
        };
        if !job.has_versions {
            self.here.clear();
        }
        self.here.push(copy);
        Ok(())
    }

    /// Compares a version with its copy, and gives the copy the version's tags and locks.
    async fn compare(&mut self, version: &Version, copy: &Version) -> Result<()> {
        let (job, options) = (self.job, &self.job.transfer.options);
        if options.compares_content && !job.is_same_content(self.key, version, copy, false).await? {
            let command = self.delete_command(&copy.id);
            let is_newest = self.source.last() == Some(version);
            let advice = remedy::for_other_content(&command, version, is_newest, job.moving);
            self.differ(format_args!(
                "has other bytes, metadata or encryption in kvfs; {advice}"
            ));
        }
        // After a move, the tags and locks in the target are the valid ones.
        if job.moving.is_moved_in {
            return Ok(());
        }

        let (updated, different) = (self.report.updated, self.report.different);
        let is_changed = copy.mark.as_ref().is_some_and(|mark| mark.is_changed);
        for kind in job.kinds() {
            // A list omits properties that the access key may not read. So ask the source directly
            // before removing a property from the copy.
            let would_remove = version.shown(kind).is_empty() && !copy.shown(kind).is_empty();
            let trusts_list = !would_remove && !options.compares_content;
            let value = match job.property(kind, self.key, version, trusts_list).await {
                Ok(value) if self.is_same(kind, &value, copy) => continue,
                Ok(value) => value,
                Err(error) if error.is_race() || error.is_transient() => return Err(error),
                Err(error) => {
                    self.differ(format!(
                        "its {} cannot be read: {error}; give the source's access key the \
                         permission, or pass {}",
                        kind.name(),
                        job.skip_argument(kind.skip_word())
                    ));
                    continue;
                }
            };

            let name = kind.name();
            if is_changed && !options.overwrites {
                let import = self.import_with("--overwrite");
                self.written_here(format_args!(
                    "other {name}; a client has changed it in kvfs; to undo that change, {import}"
                ));
                continue;
            }
            if !self.repairs {
                let advice = self.unrepaired;
                self.differ(format_args!("other {name}; {advice}"));
                continue;
            }
            match job.set_property(kind, self.key, copy, &value).await {
                Ok(()) => self.report.updated += 1,
                Err(error) if error.is_race() || error.is_transient() => return Err(error),
                Err(error) => self.differ(format!(
                    "other {name}: {error}; correct that, or pass {}",
                    job.skip_argument(kind.skip_word())
                )),
            }
        }
        // A new mark ends the protection of a client's changes, so it waits until all are undone.
        if is_changed && self.report.updated > updated && self.report.different == different {
            self.set_mark(copy, &version.identity()).await?;
        }
        Ok(())
    }

    fn is_same(&self, kind: Kind, value: &str, copy: &Version) -> bool {
        kind.is_same(value, copy.shown(kind), self.job.transfer.target.now_ms())
    }

    /// Deletes a surplus copy, or reports it.
    async fn remove(&mut self, at: usize, plan: &Plan) -> Result<()> {
        let (copy, options) = (&self.here[at], &self.job.transfer.options);
        let Some(mark) = &copy.mark else {
            return Ok(());
        };
        let has_twin = plan
            .pairs
            .iter()
            .any(|pair| self.source[pair.0].identity() == mark.id);
        let conflict = if mark.is_changed && !options.overwrites {
            let import = self.import_with("--delete --overwrite");
            format!("{NOT_OURS}; to remove it, {import}")
        } else if !options.deletes && has_twin {
            "an import with --delete removes it from kvfs".into()
        } else if !options.deletes {
            "after an ordinary delete there, an import with --delete removes it from kvfs. But \
             keep it if it was deleted there to save space, because this may be its only copy"
                .into()
        } else if !self.repairs {
            self.unrepaired.to_string()
        } else {
            let mut may_lack_hold = false;
            let deleted = async {
                if !has_twin && !self.is_gone(&mark.id).await? {
                    return Err(TransferError::Changed);
                }
                if self.must_lift_hold(copy) {
                    may_lack_hold = true;
                    self.set_hold(copy, "").await?;
                }
                self.delete(copy).await
            };
            match deleted.await {
                Ok(()) => {
                    self.report.deleted += 1;
                    return Ok(());
                }
                Err(error) => {
                    self.report.has_raced |= error.is_race();
                    let now_ms = self.job.transfer.target.now_ms();
                    let advice = remedy::for_failed_delete(copy.shown(Kind::Retention), now_ms);
                    if may_lack_hold && !self.restore_hold(copy).await {
                        // A later pass cannot know of the hold, and replaces the differences.
                        let message = self.named(format_args!(
                            "the legal hold of its version {}, which the import may have lifted \
                             before the delete failed; set the hold again",
                            copy.id
                        ));
                        self.report.leave_behind(message);
                    }
                    format!("it stays in kvfs: {error}; {advice}")
                }
            }
        };
        self.report.surplus += 1;
        let state = if has_twin {
            "copied twice"
        } else {
            "not in the source"
        };
        let message = self.named(format_args!(
            "its version {} is {state}; {conflict}",
            copy.id
        ));
        push(&mut self.report.differences, message);
        Ok(())
    }

    /// Asks the source whether the version with this mark is really gone. A list can miss a version
    /// while clients write.
    async fn is_gone(&self, mark: &str) -> Result<bool> {
        let id = s3_wire::query::decode(mark.split('/').nth(1).unwrap_or(NULL));
        let version = Version {
            id: String::from_utf8_lossy(&id).into(),
            ..Version::default()
        };
        // A key has at most one version `null`. If the source lists a different one, that has
        // replaced the marked version.
        if version.id == NULL
            && self
                .source
                .iter()
                .any(|other| other.id == NULL && other.identity() != mark)
        {
            return Ok(true);
        }
        let request = self.job.about(Method::HEAD, self.key, &version, "");
        match self.job.transfer.source.call(&request, b"").await {
            Ok(_) => Ok(false),
            Err(error) if error.is_not_found() => {
                // A missing bucket gives the same status as a missing key, and must not count as a
                // delete of this key.
                let bucket = self.job.request(Method::HEAD, "");
                self.job
                    .transfer
                    .source
                    .call(&bucket, b"")
                    .await
                    .map(|_| true)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns whether a copy's legal hold is what prevents its delete. Without versions, the
    /// import adds only a delete marker, which no hold prevents.
    fn must_lift_hold(&self, copy: &Version) -> bool {
        let now_ms = self.job.transfer.target.now_ms();
        self.job.has_versions
            && !copy.shown(Kind::Hold).is_empty()
            && compliance_until(copy.shown(Kind::Retention), now_ms).is_none()
    }

    /// Sets the legal hold of a copy again after a failed delete. Returns `false` if the copy may
    /// still exist without it.
    async fn restore_hold(&self, copy: &Version) -> bool {
        let mut restored = self.set_hold(copy, "ON").await;
        if restored.as_ref().is_err_and(TransferError::is_race) {
            // A client may have changed the copy since it was listed.
            let mut changed = copy.clone();
            if let Some(mark) = &mut changed.mark {
                mark.is_changed = true;
            }
            restored = self.set_hold(&changed, "ON").await;
        }
        restored.err().is_none_or(|error| error.is_not_found())
    }

    async fn set_hold(&self, copy: &Version, value: &str) -> Result<()> {
        self.job
            .set_property(Kind::Hold, self.key, copy, value)
            .await
    }

    async fn delete(&self, copy: &Version) -> Result<()> {
        // The store knows an import by its mark, and refuses its deletes in a bucket that has moved
        // in. If this creates a delete marker, the mark also tells it from a client's delete.
        let mut request = self
            .job
            .about(Method::DELETE, self.key, copy, "")
            .header(BYPASS, "true")?
            .header(MARK, &self.job.mark(NULL))?;
        if !copy.is_marker {
            request = request.header("if-match", &format!("\"{}\"", copy.etag))?;
        }
        self.job.transfer.target.call(&request, b"").await.map(drop)
    }

    /// Returns the remedy for an error that has interrupted a copy or a comparison.
    fn remedy_for(&self, error: &TransferError) -> String {
        if self.job.transfer.source.has_sent(error) {
            remedy::for_refused_read(error)
        } else {
            AGAIN.into()
        }
    }

    /// Returns the command that deletes a version in the target. A list of current objects shows
    /// every id as `null`, which can be the id of an older version, so the command then omits it.
    fn delete_command(&self, id: &str) -> String {
        let id = self.job.has_versions.then_some(id);
        remedy::delete_command(&self.job.bucket, self.key, id)
    }

    /// Returns the advice to import this key with flags that undo the work of clients.
    fn import_with(&self, flags: &str) -> String {
        remedy::import_of_key(&self.job.bucket, self.key, flags)
    }

    fn named(&self, what: impl Display) -> String {
        format!("{}/{}: {what}", self.job.bucket, self.key)
    }

    fn differ(&mut self, what: impl Display) {
        let message = self.named(what);
        self.report.differ(message);
    }

    fn written_here(&mut self, what: impl Display) {
        self.report.newer_here = 1;
        let message = self.named(what);
        push(&mut self.report.differences, message);
    }

    fn miss(&mut self, versions: usize, why: impl Display) {
        if versions > 0 {
            self.report.missing += versions as u64;
            let message = self.named(why);
            push(&mut self.report.problems, message);
        }
    }
}

/// Creates a copy. Also returns whether its bytes have stayed in the source.
async fn write(job: &Job, new: &NewCopy<'_>) -> Result<(Written, bool)> {
    Ok(match job.copy_lazily(new).await? {
        Some(written) => (written, true),
        None => (job.copy(new).await?, false),
    })
}
