//! Serves a replication rule whose target is any S3 store. Such a target gets the current object
//! of each key, with the same steps and checks as in `kvfs mirror`.

use std::collections::BTreeSet;

use domain::ObjectKey;
use domain::feed::ChangeKind;
use domain::record::ObjectName;
use domain::version::number::VersionNumber;
use domain::version::tombstone::RemovedBy;
use http::Method;
use platform::sync::Mutex;
use s3::model::{ListRequest, Listed, VersionId};
use s3::store::ObjectLookup;
use s3_wire::xml::Element;
use transfer::copier::{
    Advice, Batch, Copier, HIDDEN, Known, MAX_KEYS, Outcome, Task, UNNAMED, Version, groups,
};
use transfer::{MirrorOptions, Result};

use super::{KeyTask, RuleLink};

/// The number of keys that are copied at the same time.
const CONCURRENT_COPIES: usize = 16;

/// The number of keys that are handled as one group. If the target stops responding, the work ends
/// after the current group.
const KEYS_PER_GROUP: usize = 4 * CONCURRENT_COPIES;

/// The number of versions that one step of a full comparison with the target lists.
const VERSIONS_PER_PAGE: usize = 250;

const COPY_KEPT_MESSAGE: &str = "the copy at the target is kept, because this store was restored \
    or replaced and may be older; import the copy, or give it up with `kvfs bucket replicate \
    --resync`";

const UNKNOWN_VERSIONING_MESSAGE: &str = "the delete waits until the access key may check that the \
    target has versioning, which needs s3:GetBucketVersioning";

const RULE_ADVICE: Advice = Advice {
    newer: COPY_KEPT_MESSAGE,
    only_copy: COPY_KEPT_MESSAGE,
    plaintext: "the object is encrypted, but the target does not encrypt; set up server-side \
        encryption at the target",
    no_tags: "if the target has no tags, add --no-tags to `kvfs bucket replicate`; otherwise its \
        access key needs s3:GetObjectTagging, s3:PutObjectTagging and s3:DeleteObjectTagging",
};

/// Copies the current objects of a bucket.
pub(super) struct CurrentObjectSender {
    /// One copier for each prefix of the rule, and at least one. A copier also lists and writes
    /// other keys below its prefix, so one copier cannot serve all prefixes.
    copiers: Vec<Copier>,
    /// The keys whose copies the target has altered when it stored them. A retry does not upload
    /// them again, because the result would be the same.
    altered_by_target: Mutex<BTreeSet<String>>,
}

impl CurrentObjectSender {
    /// Returns a sender that writes this [timeline](transfer::stamp) into its copies. A timeline is
    /// an id of the source that changes when the source is restored or replaced.
    pub fn new(link: &RuleLink, timeline: &str) -> Self {
        let options = |prefix: &String| MirrorOptions {
            bucket: link.bucket.to_string(),
            prefix: prefix.clone(),
            // The copier tests the target's encryption with an object whose key contains this name.
            // Its listings skip that test object only if the name has this form.
            name: "replication-00000000".into(),
            jobs: CONCURRENT_COPIES,
            deletes: true,
            prunes: false,
            compares: false,
            skips_tags: link.rule.skips_tags,
            overwrites: false,
            allows_plaintext: false,
            keeps_uploads: true,
        };
        let copier =
            |options| Copier::new(link.job.transfer.clone(), options, RULE_ADVICE, timeline);
        Self {
            copiers: link
                .rule
                .prefixes()
                .iter()
                .map(options)
                .map(copier)
                .collect(),
            altered_by_target: Mutex::default(),
        }
    }

    /// Forgets whether the target encrypts, because its operator may have changed that.
    pub fn reset_encryption_check(&mut self) {
        for copier in &mut self.copiers {
            copier.reset_encryption_check();
        }
    }

    /// Fails unless the target has the bucket, and accepts the access key.
    pub async fn check_target(&self) -> Result<()> {
        let job = &self.copiers[0].job;
        let request = job
            .request(Method::GET, "")
            .with("list-type", "2")
            .with("max-keys", "1")
            .with("prefix", &self.copiers[0].options.prefix);
        job.transfer
            .target
            .send_request(&request, b"", "ListBucketResult", |_| Ok(()))
            .await
    }

    /// Returns tasks for the next keys of the bucket, and the last key unless the list has ended.
    pub async fn compare(
        link: &RuleLink,
        after: Option<&ObjectKey>,
        overwrites: bool,
    ) -> Result<(Vec<KeyTask>, Option<ObjectKey>)> {
        // Only a list of versions shows the keys that have been deleted.
        let request = ListRequest {
            what: Listed::Versions,
            prefix: link.rule.prefix.clone().into_bytes(),
            delimiter: Vec::new(),
            after: after.map(|key| key.as_bytes().to_vec()).unwrap_or_default(),
            after_place: None,
            limit: VERSIONS_PER_PAGE,
        };
        let (versions, has_more) = link.covered_versions(&request).await?;
        let keys: BTreeSet<ObjectKey> = versions.into_iter().map(|local| local.key).collect();
        let last = keys.last().filter(|_| has_more).cloned();
        let task = |key| KeyTask {
            key,
            changes: Vec::from_iter(overwrites.then_some((VersionId::Null, ChangeKind::Put))),
            compares: !overwrites,
            with_replicas: true,
            comparison: Default::default(),
        };
        Ok((keys.into_iter().map(task).collect(), last))
    }

    /// Gives each key its current state at the target. Returns the keys that have failed.
    pub async fn send(
        &self,
        link: &RuleLink,
        keys: &[KeyTask],
    ) -> Result<Vec<(ObjectKey, String)>> {
        let mut failed_keys = Vec::new();
        for keys in keys.chunks(KEYS_PER_GROUP) {
            let mut tasks = Vec::new();
            let mut deletes: Vec<(ObjectKey, Task)> = Vec::new();
            for key in keys {
                let task = self.copy_task(link, key).await?;
                match (task.known.is_unnamed, task.original.is_some()) {
                    (false, true) => tasks.push(task),
                    (false, false) if is_expired_only_here(link, &key.key).await? => {}
                    (false, false) => deletes.push((key.key.clone(), task)),
                    (true, true) => failed_keys.push((key.key.clone(), UNNAMED.to_string())),
                    (true, false) => {}
                }
            }
            if !deletes.is_empty() {
                match self.may_delete(link).await {
                    Ok(true) => tasks.extend(deletes.into_iter().map(|(_, task)| task)),
                    Ok(false) => {}
                    Err(error) if error.is_transient() => return Err(error),
                    Err(error) => {
                        let reason = format!("{UNKNOWN_VERSIONING_MESSAGE}: {error}");
                        failed_keys
                            .extend(deletes.into_iter().map(|(key, _)| (key, reason.clone())));
                    }
                }
            }
            tasks.retain(|task| {
                platform::invariant!(
                    !link.rule.skips_markers || task.original.is_some(),
                    "a rule that skips delete markers deletes no copy"
                )
                .is_ok()
            });
            for (tasks, jobs) in groups(tasks, CONCURRENT_COPIES) {
                for (key, reason) in self.run_all(tasks, jobs).await? {
                    failed_keys.extend(
                        ObjectKey::parse(key.as_bytes())
                            .ok()
                            .map(|key| (key, reason)),
                    );
                }
            }
        }
        Ok(failed_keys)
    }

    async fn copy_task(&self, link: &RuleLink, task: &KeyTask) -> Result<Task> {
        let name = ObjectName {
            bucket: link.bucket.clone(),
            key: task.key.clone(),
        };
        let original = match link.store.find(&name, None).await?.1 {
            ObjectLookup::Object(found) => Some(Version::current(
                found.object.etag.clone(),
                found.object.size,
            )),
            ObjectLookup::Marker { .. } | ObjectLookup::Nothing => None,
        };
        let key = task.key.to_string();
        let was_altered = self.altered_by_target.lock().remove(&key);
        let known = Known {
            replaced: Vec::new(),
            is_deleted: original.is_none(),
            is_altered: was_altered && task.compares,
            is_unnamed: str::from_utf8(task.key.as_bytes()).is_err(),
            // A write after a restore of this store is newer than any copy from before that
            // restore, so it may overwrite the copy.
            is_settled: task.changes.iter().any(|change| is_write(change.1)),
        };
        Ok(Task {
            key,
            original,
            known,
        })
    }

    /// Returns whether deletes are passed on. At a target without versioning, a delete destroys the
    /// copy, so deletes go there only if the rule has `deletes_versions`.
    async fn may_delete(&self, link: &RuleLink) -> Result<bool> {
        if link.rule.skips_markers {
            return Ok(false);
        }
        if link.rule.deletes_versions {
            return Ok(true);
        }
        let job = &self.copiers[0].job;
        let request = job.request(Method::GET, "").with("versioning", "");
        let is_versioning_enabled = |root: &Element<'_>| {
            root.text_of("Status")
                .map(|status| status == Some("Enabled"))
        };
        match job
            .transfer
            .target
            .send_request(
                &request,
                b"",
                "VersioningConfiguration",
                is_versioning_enabled,
            )
            .await
        {
            Err(error) if error.is_unsupported() => Ok(false),
            found => found,
        }
    }

    /// Runs `jobs` tasks at a time. Returns the keys that have failed, with their reasons.
    async fn run_all(&self, tasks: Vec<Task>, jobs: usize) -> Result<Vec<(String, String)>> {
        let batch = Batch {
            copiers: &self.copiers,
            jobs,
            list_jobs: 1,
            // No limit is needed here, because `send` passes only a few keys at a time.
            max_transient_errors: usize::MAX,
        };
        let mut tasks = tasks.into_iter();
        let outcomes = batch.run(&mut tasks, self.check_target()).await?;

        let mut failed_keys = Vec::new();
        for Outcome { task, done, hidden } in outcomes {
            if task.known.is_altered && self.altered_by_target.lock().len() < MAX_KEYS {
                self.altered_by_target.lock().insert(task.key.clone());
            }
            failed_keys.extend(hidden.into_iter().map(|key| (key, HIDDEN.to_string())));
            if let Err(error) = done {
                failed_keys.push((task.key, error.to_string()));
            }
        }
        Ok(failed_keys)
    }
}

/// Returns whether a key has no object only because a lifecycle rule has expired it. The target has
/// its own rules, so its copy stays, unless the replication rule passes all deletes on.
async fn is_expired_only_here(link: &RuleLink, key: &ObjectKey) -> Result<bool> {
    if link.rule.deletes_versions {
        return Ok(false);
    }
    let name = ObjectName {
        bucket: link.bucket.clone(),
        key: key.clone(),
    };
    if let Some(newest) = link.store.newest_versions(&name).await?.first() {
        return Ok(newest.is_expiry());
    }
    // The lifecycle rule can have removed its own delete marker too, so also look at the key's
    // tombstones, which record who has removed each version.
    let tombstones = link
        .store
        .tombstones(&name, VersionNumber(u64::MAX))
        .await?;
    let last = tombstones
        .iter()
        .max_by_key(|tombstone| tombstone.removed_at);
    Ok(last.is_some_and(|tombstone| tombstone.by == RemovedBy::Lifecycle))
}

/// Returns whether a change of this kind gives its key a new current state.
fn is_write(kind: ChangeKind) -> bool {
    use ChangeKind::{Complete, Copy, Marker, Post, Put, Restore};
    matches!(kind, Put | Post | Copy | Complete | Restore | Marker)
}
