//! Sends versions to another kvfs store, the *target*, where they keep their ids (see
//! [`s3::replicas`]). Each store is a *site*, and a version that it has received from another site
//! is a *replica*.
//!
//! The bucket's change feed only says which versions to look at. The sender always reads their
//! current state and sends that, so it keeps no state of its own, and any step can be repeated. The
//! work on a set of keys has four phases:
//!
//! 1. Short new versions and delete markers are sent in batches. All other versions are *offered*:
//!    the target merges their attributes, or replies that it lacks them.
//! 2. The versions that the target lacks are streamed, and so is content that it has lost.
//! 3. Deletes of versions are passed on, if the rule says so. They come last, so that the target
//!    never gives up an old version before it has the version that has replaced it (`deletes`).
//! 4. A comparison checks that the current objects are equal (`verification`).
//!
//! A new replica is not sent on, which keeps a version from circling between the sites. The
//! exception is a version that this site wrote, lost in a restore, and has got back. No other site
//! forwards it, so it is offered to all targets.
//!
//! Deletes differ. If two sites replicate to each other, the site that receives a delete sends it
//! back once. That removes the version at the first site again if a copy was on its way there
//! during the delete. The exchange then stops, because deleting a missing version adds no change to
//! the feed.

mod comparison;
mod deletes;
mod failure_reasons;
mod no_space;
mod requests;
mod rollback;
mod streams;
mod verification;

use std::collections::BTreeMap;

use bytes::Bytes;
use domain::feed::ChangeKind;
use domain::feed::sites::Differences;
use domain::record::ObjectName;
use domain::version::{ListRequest, Listed, VersionId};
use domain::{LogPosition, ObjectKey};
use futures_util::future::try_join_all;
use futures_util::{FutureExt, TryStreamExt};
use s3::replicas::{Action, Item, MAX_ITEMS, Reply, Version};
use s3::store::{LocalVersion, Reader};
use transfer::Result;

use self::requests::{OutgoingItem, run_limited, send_batches};
pub(super) use self::requests::{probe, request};
use super::{KeyTask, RuleLink};

/// Maximum size of a version whose content is sent in a batch. This limits the content that is read
/// for one batch to 4 MiB.
const MAX_BATCHED_BYTES: u64 = 64 << 10;

/// The number of batches in flight. They hide the round trip and the target's disk syncs.
const CONCURRENT_BATCHES: usize = 4;

/// The first reason why each key has failed.
type Failures = BTreeMap<ObjectKey, String>;

/// A version that the target should have.
struct WantedVersion {
    key: ObjectKey,
    id: VersionId,
    /// Whether the target probably lacks the version, so that an offer would waste a round trip.
    is_new: bool,
    with_replicas: bool,
}

/// Sends versions to a kvfs target during one bounded round of a rule's work.
pub(super) struct Sender<'a> {
    pub link: &'a RuleLink,
    /// When an expired key travels with its delete marker.
    pub expiry_forwarding: ExpiryForwarding,
    /// The id of the target's store.
    pub site_id: String,
    /// A position in this store's metadata log. The target once had all versions that clients wrote
    /// here up to this position, except those of failed keys.
    pub delivered_up_to: LogPosition,
}

/// When the sender tells a target that lacks a key that a lifecycle rule has expired the key here.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ExpiryForwarding {
    /// The rule follows its changes. The target may be an archive that was merely unreachable.
    Never,
    /// An automatic comparison refills the target, for example after its restore. The target may be
    /// an archive, so its own lifecycle rules decide.
    IfDue,
    /// The rule makes its first copy, or an operator has asked for a resync.
    Always,
}

/// The result of a set of tasks.
#[derive(Default)]
pub(super) struct SendReport {
    pub failures: Failures,
    pub differences: Differences,
}

impl SendReport {
    fn fail(&mut self, key: ObjectKey, reason: String) {
        self.failures.entry(key).or_insert(reason);
    }
}

impl Sender<'_> {
    /// Gives the target the versions that the tasks name. An error means that one of the stores is
    /// unavailable.
    pub async fn send(&self, tasks: &[KeyTask]) -> Result<SendReport> {
        let mut report = SendReport::default();
        self.copy_changed_versions(tasks, &mut report).await?;
        for task in tasks {
            if task.compares {
                self.copy_all_versions(task, &mut report).await?;
            }
        }
        self.send_deletes(tasks, &mut report).await?;
        self.verify(tasks, &mut report).await?;
        Ok(report)
    }

    /// Runs the first two phases for the changes of the tasks, and counts their differences.
    async fn copy_changed_versions(
        &self,
        tasks: &[KeyTask],
        report: &mut SendReport,
    ) -> Result<()> {
        let mut numbers_to_readmit = Vec::new();
        for KeyTask {
            key, comparison, ..
        } in tasks
        {
            for number in &comparison.numbers_to_readmit {
                numbers_to_readmit.push(OutgoingItem::new(
                    key.clone(),
                    Action::ClearTombstone(*number),
                ));
            }
            for difference in &comparison.differences {
                report.differences.count(key, *difference);
            }
        }
        for (item, reply) in send_batches(self.link, numbers_to_readmit).await? {
            if let Err(error) = requests::expect_done(reply) {
                report.fail(item.key, error.to_string());
            }
        }
        self.send_expiries(tasks).await?;
        let wanted_versions: Vec<WantedVersion> = tasks.iter().flat_map(changed_versions).collect();
        copy(self.link, &wanted_versions, &mut report.failures).await?;
        streams::heal_all(self.link, tasks, report).await
    }

    fn object_name(&self, key: &ObjectKey) -> ObjectName {
        ObjectName {
            bucket: self.link.bucket.clone(),
            key: key.clone(),
        }
    }

    /// Sends the delete markers of the expired keys among the tasks, before their versions, which
    /// would otherwise become current at a target that lacks the key. A refusal is ignored, because
    /// a target that accepts no delete markers must still get the versions.
    async fn send_expiries(&self, tasks: &[KeyTask]) -> Result<()> {
        let link = self.link;
        let only_if_due = self.expiry_forwarding == ExpiryForwarding::IfDue;
        if !(only_if_due || self.expiry_forwarding == ExpiryForwarding::Always)
            || link.rule.skips_markers
        {
            return Ok(());
        }
        let mut lookups = Vec::new();
        for task in tasks.iter().filter(|task| !task.changes.is_empty()) {
            lookups.push(expiry_of(link, &task.key, only_if_due).boxed());
        }
        let markers = run_limited(lookups, MAX_ITEMS).await?.into_iter().flatten();
        send_batches(link, markers.collect()).await.map(drop)
    }
}

/// Returns the item for the newest entry of a key, if that is a delete marker of a lifecycle rule.
async fn expiry_of(
    link: &RuleLink,
    key: &ObjectKey,
    only_if_due: bool,
) -> Result<Option<OutgoingItem>> {
    let request = list_request(key.as_bytes(), 2);
    let (newest, _) = link.store.local_versions(&link.bucket, &request).await?;
    let mut entries = newest.into_iter().filter(|local| local.key == *key);
    let Some(marker) = entries
        .next()
        .filter(|local| is_local_only_marker(link, local))
    else {
        return Ok(None);
    };
    let action = if only_if_due {
        let hidden_version = entries.next().and_then(|local| local.version);
        hidden_version
            .map(|hidden_version| Action::ExpiryIfDue(marker.replica, Box::new(hidden_version)))
    } else {
        Some(Action::Expiry(marker.replica))
    };
    Ok(action.map(|action| OutgoingItem::of_entry(&marker, action)))
}

/// Returns a key that stands for all keys of the rule, for an item that concerns no single key.
fn placeholder_key(link: &RuleLink) -> ObjectKey {
    ObjectKey::parse(link.rule.prefixes()[0].as_bytes())
        .or_else(|_| ObjectKey::parse(b"*"))
        .expect("one character is a valid key")
}

/// Returns each version that the changes of a task have written or changed, once.
fn changed_versions(task: &KeyTask) -> Vec<WantedVersion> {
    use ChangeKind::*;
    let mut versions = BTreeMap::new();
    for &(id, kind) in &task.changes {
        let is_new = match kind {
            Put | Post | Copy | Complete | Restore | Marker => true,
            // `Attributes` means that tags or locks from another site were merged into the version.
            // The site that wrote the version offers the merged result to all sites, because a
            // third site may have lacked the version until now.
            Tags | NoTags | Retention | LegalHold | Attributes => false,
            Delete | Acl => continue,
        };
        versions.entry(id).or_insert_with(|| WantedVersion {
            key: task.key.clone(),
            id,
            is_new,
            with_replicas: task.with_replicas,
        });
    }
    versions.into_values().collect()
}

/// Runs the first two phases for these versions.
async fn copy(
    link: &RuleLink,
    wanted_versions: &[WantedVersion],
    failures: &mut Failures,
) -> Result<()> {
    let mut batches = Vec::new();
    for batch in wanted_versions.chunks(MAX_ITEMS) {
        batches.push(read_and_send(link, batch).boxed());
    }

    let mut missing_versions = Vec::new();
    for (item, reply) in run_limited(batches, CONCURRENT_BATCHES)
        .await?
        .into_iter()
        .flatten()
    {
        if let (Reply::Missing, Some(id)) = (&reply, item.action.version_id()) {
            missing_versions.push((item.key, id));
        } else if let Err(error) = requests::expect_done(reply) {
            failures.entry(item.key).or_insert(error.to_string());
        }
    }
    for (key, reason) in streams::copy_all(link, missing_versions).await? {
        failures.entry(key).or_insert(reason);
    }
    Ok(())
}

async fn read_and_send(link: &RuleLink, batch: &[WantedVersion]) -> Result<Vec<(Item, Reply)>> {
    let mut reads = Vec::new();
    for wanted in batch {
        reads.push(read(link, wanted).boxed());
    }
    let read_results = try_join_all(reads).await?;
    let (outgoing, may_copy): (Vec<OutgoingItem>, Vec<bool>) =
        read_results.into_iter().flatten().unzip();
    let replies = send_batches(link, outgoing)
        .await?
        .into_iter()
        .zip(may_copy);
    Ok(replies
        .filter(|((_, reply), may_copy)| *may_copy || *reply != Reply::Missing)
        .map(|(replied, _)| replied)
        .collect())
}

/// Returns the item for a version, unless there is nothing to send. Also returns whether its
/// content may be copied.
async fn read(link: &RuleLink, wanted: &WantedVersion) -> Result<Option<(OutgoingItem, bool)>> {
    let version_and_content = streams::open(link, &wanted.key, wanted.id).await?;
    if version_and_content.is_none() && wanted.is_new {
        // The version is gone, but an earlier attempt may have left some of its parts at the
        // target. Tell the target to abort that upload.
        let abandon = OutgoingItem::new(wanted.key.clone(), Action::AbortUpload(wanted.id));
        return Ok(Some((abandon, false)));
    }
    let version_and_content =
        version_and_content.filter(|(local, _)| should_send(link, local, wanted.with_replicas));
    let Some((local, content)) = version_and_content else {
        return Ok(None);
    };

    // Offer a replica's attributes, but do not copy its content. Otherwise, tagging a replica here
    // could bring the version back at the site that wrote it and has since deleted it.
    let may_copy = wanted.with_replicas || is_written_here(link, &local);
    // At least the target that has sent a version back already has it.
    let is_new = wanted.is_new && (wanted.with_replicas || !local.origin.is_replica);
    let mut outgoing = item_without_content(link, &local);
    if let Action::Offer(version) = &outgoing.item.action
        && is_new
        && link.target().space().may_fit(version.size)
        && let Some(bytes) = batchable_content(&content, version.size).await
    {
        outgoing.item.action = Action::Put(version.clone());
        outgoing.content = bytes;
    }
    Ok(Some((outgoing, may_copy)))
}

/// Returns the bytes of a version that can travel in a batch. After an error, the version is
/// streamed instead, which reports the error for its key alone.
async fn batchable_content(content: &Reader, size: u64) -> Option<Vec<u8>> {
    if size > MAX_BATCHED_BYTES || !content.parts().await.ok()?.is_empty() {
        return None;
    }
    let frames: Vec<Bytes> = content.read(0..size).await.ok()?.try_collect().await.ok()?;
    Some(frames.concat())
}

/// Returns whether the rule sends a version. A replica that a client has changed here is offered,
/// because no other site knows of that change.
fn should_send(link: &RuleLink, local: &LocalVersion, with_replicas: bool) -> bool {
    let is_unknown_elsewhere = is_written_here(link, local) || local.origin.has_local_change;
    !is_local_only_marker(link, local) && (is_unknown_elsewhere || with_replicas)
}

/// Returns whether this site is the author of a version, even if the version is a replica because
/// another site has sent it back.
fn is_written_here(link: &RuleLink, local: &LocalVersion) -> bool {
    !local.origin.is_replica || local.is_from(&link.store.site_id())
}

/// Returns whether `local` is a delete marker that the rule never sends as an ordinary one. That
/// includes the markers of lifecycle rules, unless they are this site's own and the rule has
/// `deletes_versions`. At the target, such a marker would make the object noncurrent, and the
/// target's own lifecycle rule could then erase it.
fn is_local_only_marker(link: &RuleLink, local: &LocalVersion) -> bool {
    let is_skipped_marker = local.version.is_none() && link.rule.skips_markers;
    let is_forwarded = link.rule.deletes_versions && !local.origin.is_replica;
    is_skipped_marker || local.is_expiry() && !is_forwarded
}

fn item_without_content(link: &RuleLink, local: &LocalVersion) -> OutgoingItem {
    let action = match &local.version {
        None => Action::Marker(local.replica),
        Some(version) => Action::Offer(Version {
            lifts_hold: link.rule.deletes_versions,
            ..version.clone()
        }),
    };
    OutgoingItem::of_entry(local, action)
}

fn list_request(prefix: &[u8], limit: usize) -> ListRequest {
    ListRequest {
        what: Listed::Versions,
        prefix: prefix.to_vec(),
        delimiter: Vec::new(),
        after: Vec::new(),
        after_place: None,
        limit,
    }
}
