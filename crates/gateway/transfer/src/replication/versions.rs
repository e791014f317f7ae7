//! Sends versions to another kvfs store, where they keep their ids (see [`s3::replicas`]).
//!
//! The feed only says which versions to look at. The sender always reads their current state and
//! sends that, so it keeps no state of its own, and any step can be repeated. The work on a set of
//! keys has three phases:
//!
//! 1. Short new versions and delete markers are sent in batches. All other versions are *offered*:
//!    the target merges their attributes, or replies that it lacks them.
//! 2. The versions that the target lacks are streamed.
//! 3. Deletes of versions are passed on, if the rule says so. They come last, so that the target
//!    never gives up an old version before it has the version that has replaced it.
//!
//! A replica is not sent on, which keeps a version from circling between the sites. A delete does
//! return once. That removes a copy that has crossed the delete on its way, and then ends, because
//! the delete of a missing version is not a change.

mod requests;
mod streams;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use domain::feed::ChangeKind;
use domain::version::{ListRequest, Listed, VersionId};
use domain::{LogPosition, ObjectKey};
use futures_util::future::try_join_all;
use futures_util::{FutureExt, TryStreamExt};
use s3::cluster::{LocalVersion, Reader};
use s3::replicas::{Action, Item, MAX_ITEMS, Reply, Version};

pub(super) use self::requests::probe;
use self::requests::{Outgoing, run_limited, send_batches};
use super::{KeyTask, Link};
use crate::error::Result;

/// The longest content that travels in a batch. A batch in preparation then has at most 4 MiB.
const MAX_BATCHED_BYTES: u64 = 64 << 10;

/// The number of batches in flight. They hide the round trip and the target's disk syncs.
const BATCHES: usize = 4;

/// The number of versions in a page of a comparison.
const PAGE: usize = 1000;

/// A page ends early once the target lacks this many bytes, because new changes wait for its end.
const PAGE_BYTES: u64 = 1 << 30;

/// The first reason why each key has failed.
type Failures = BTreeMap<ObjectKey, String>;

/// A version that the target should have.
struct Wanted {
    key: ObjectKey,
    id: VersionId,
    /// Whether the target probably lacks the version, so that an offer would waste a round trip.
    is_new: bool,
    with_replicas: bool,
    /// Its length, if a comparison has found the version. Otherwise 0.
    bytes: u64,
}

/// Gives the target the versions that the tasks name. Returns the keys that have failed, with the
/// reasons. An error means that one of the stores is unavailable.
pub(super) async fn send(link: &Link, tasks: &[KeyTask]) -> Result<Vec<(ObjectKey, String)>> {
    let mut failures = Failures::new();
    let wanted: Vec<Wanted> = tasks.iter().flat_map(named_versions).collect();
    copy(link, &wanted, &mut failures).await?;
    for task in tasks {
        if task.compares {
            copy_all_versions(link, task, &mut failures).await?;
        }
    }

    send_deletes(link, tasks, &mut failures).await?;
    Ok(failures.into_iter().collect())
}

/// Offers the next page of versions to the target. Returns the work that remains for their keys,
/// and the key after which the comparison continues. A comparison never deletes anything.
pub(super) async fn compare(
    link: &Link,
    after: Option<&ObjectKey>,
    with_replicas: bool,
) -> Result<(Vec<KeyTask>, Option<ObjectKey>)> {
    let mut request = list_request(link.rule.prefix.as_bytes(), PAGE);
    request.after = after.map_or_else(Vec::new, |key| key.as_bytes().to_vec());
    let (mut versions, has_more) = link.store.local_versions(&link.bucket, &request).await?;

    // The page can end within the versions of its last key, so that key is compared separately.
    let last = versions
        .last()
        .filter(|_| has_more)
        .map(|local| local.key.clone());
    versions.retain(|local| Some(&local.key) != last.as_ref());
    let lacking = offer(link, versions, with_replicas).await?;

    let new_task = |key: &ObjectKey, compares| KeyTask {
        key: key.clone(),
        changes: Vec::new(),
        compares,
        with_replicas,
    };
    let mut tasks = Vec::new();
    let mut bytes = 0;
    for of_key in lacking.chunk_by(|a, b| a.key == b.key) {
        tasks.push(KeyTask {
            changes: of_key
                .iter()
                .map(|wanted| (wanted.id, ChangeKind::Put))
                .collect(),
            ..new_task(&of_key[0].key, false)
        });
        bytes += of_key.iter().map(|wanted| wanted.bytes).sum::<u64>();
        if bytes >= PAGE_BYTES {
            return Ok((tasks, Some(of_key[0].key.clone())));
        }
    }
    tasks.extend(last.as_ref().map(|key| new_task(key, true)));
    Ok((tasks, last))
}

/// Returns each version that the changes of a task have written or changed, once.
fn named_versions(task: &KeyTask) -> Vec<Wanted> {
    use ChangeKind::*;
    let mut versions = BTreeMap::new();
    for &(id, kind) in &task.changes {
        let is_new = match kind {
            Put | Post | Copy | Complete | Restore | Marker => true,
            // `Attributes` is a merge from another site. The site that wrote the version offers
            // the result to all, because a third site may have lacked the version until now.
            Tags | NoTags | Retention | LegalHold | Attributes => false,
            Delete | Acl => continue,
        };
        versions.entry(id).or_insert_with(|| Wanted {
            key: task.key.clone(),
            id,
            is_new,
            with_replicas: task.with_replicas,
            bytes: 0,
        });
    }
    versions.into_values().collect()
}

/// Runs the third phase. The deletes of a failed key wait for the key's next attempt.
async fn send_deletes(link: &Link, tasks: &[KeyTask], failures: &mut Failures) -> Result<()> {
    let mut lookups = Vec::new();
    for task in tasks {
        let ids = deleted_versions(task);
        match failures.get_mut(&task.key) {
            Some(reason) if link.rule.deletes_versions && !ids.is_empty() => {
                reason.insert_str(0, "deletes of this key wait for a failed version: ");
            }
            Some(_) => {}
            None => {
                for id in ids {
                    lookups.push(delete_item(link, &task.key, id).boxed());
                }
            }
        }
    }

    let items = run_limited(lookups, MAX_ITEMS).await?;
    let items = items.into_iter().flatten().collect();
    for (item, reply) in send_batches(link, items).await? {
        if let Err(error) = requests::expect_done(reply) {
            failures.entry(item.key).or_insert(error.to_string());
        }
    }
    Ok(())
}

fn deleted_versions(task: &KeyTask) -> BTreeSet<VersionId> {
    let changes = task.changes.iter();
    let deletes = changes.filter(|(_, kind)| *kind == ChangeKind::Delete);
    deletes.map(|(id, _)| *id).collect()
}

/// Returns the item that passes on the delete of a version, if the rule wants that.
async fn delete_item(link: &Link, key: &ObjectKey, id: VersionId) -> Result<Option<Outgoing>> {
    let action = match (id, link.rule.deletes_versions) {
        (VersionId::Number(_), true) => Some(Action::Delete(id)),
        // If the key has a version `null` again, that is the one from the other site.
        (VersionId::Null, true) => {
            let is_gone = streams::open(link, key, id).await?.is_none();
            is_gone.then_some(Action::Delete(id))
        }
        // Clients bring an object back by removing its delete marker. That destroys nothing, so
        // it travels by default. A marker that hid nothing here must stay at the target, where
        // it can still hide the versions that were deleted here.
        (VersionId::Number(number), false) if !link.rule.skips_markers => {
            let mut request = list_request(key.as_bytes(), MAX_ITEMS);
            request.after = key.as_bytes().to_vec();
            request.after_place = Some(LogPosition(number));
            let (older, _) = link.store.local_versions(&link.bucket, &request).await?;
            let is_object = |local: &LocalVersion| local.key == *key && local.version.is_some();
            older.iter().any(is_object).then_some(Action::Undelete(id))
        }
        (_, false) => None,
    };
    Ok(action.map(|action| Outgoing::new(key.clone(), action)))
}

/// Offers all versions of one key, page by page, and copies those that the target lacks.
async fn copy_all_versions(link: &Link, task: &KeyTask, failures: &mut Failures) -> Result<()> {
    let mut request = list_request(task.key.as_bytes(), MAX_ITEMS);
    loop {
        let (mut versions, has_more) = link.store.local_versions(&link.bucket, &request).await?;
        // The list continues with the longer keys that begin with this key.
        let last = versions
            .last()
            .filter(|last| has_more && last.key == task.key);
        request.after = task.key.as_bytes().to_vec();
        request.after_place = last.map(|last| last.replica.number.position());
        versions.retain(|local| local.key == task.key);

        let lacking = offer(link, versions, task.with_replicas).await?;
        copy(link, &lacking, failures).await?;
        if request.after_place.is_none() {
            return Ok(());
        }
    }
}

/// Returns the versions that the target has not confirmed, in the same order. If it has refused
/// one, the attempt to copy that version reports the reason.
async fn offer(
    link: &Link,
    versions: Vec<LocalVersion>,
    with_replicas: bool,
) -> Result<Vec<Wanted>> {
    let mut offers = Vec::new();
    for local in versions {
        if is_sent(link, &local, with_replicas) {
            offers.push(without_content(link, local));
        }
    }
    let mut lacking = Vec::new();
    for (item, reply) in send_batches(link, offers).await? {
        if let Some(id) = item.action.version_id().filter(|_| reply != Reply::Done) {
            lacking.push(Wanted {
                key: item.key,
                id,
                is_new: reply == Reply::Missing,
                with_replicas,
                bytes: match &item.action {
                    Action::Offer(version) => version.size,
                    _ => 0,
                },
            });
        }
    }
    Ok(lacking)
}

/// Runs the first two phases for these versions.
async fn copy(link: &Link, wanted: &[Wanted], failures: &mut Failures) -> Result<()> {
    let mut batches = Vec::new();
    for batch in wanted.chunks(MAX_ITEMS) {
        batches.push(read_and_send(link, batch).boxed());
    }

    let mut missing = Vec::new();
    for (item, reply) in run_limited(batches, BATCHES).await?.into_iter().flatten() {
        if let (Reply::Missing, Some(id)) = (&reply, item.action.version_id()) {
            missing.push((item.key, id));
        } else if let Err(error) = requests::expect_done(reply) {
            failures.entry(item.key).or_insert(error.to_string());
        }
    }
    for (key, reason) in streams::copy_all(link, missing).await? {
        failures.entry(key).or_insert(reason);
    }
    Ok(())
}

async fn read_and_send(link: &Link, batch: &[Wanted]) -> Result<Vec<(Item, Reply)>> {
    let mut reads = Vec::new();
    for wanted in batch {
        reads.push(read(link, wanted).boxed());
    }
    let found = try_join_all(reads).await?;
    let (outgoing, may_copy): (Vec<Outgoing>, Vec<bool>) = found.into_iter().flatten().unzip();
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
async fn read(link: &Link, wanted: &Wanted) -> Result<Option<(Outgoing, bool)>> {
    let found = streams::open(link, &wanted.key, wanted.id).await?;
    if found.is_none() && wanted.is_new {
        // An earlier attempt may have left some parts of this version at the target.
        let abandon = Outgoing::new(wanted.key.clone(), Action::Abandon(wanted.id));
        return Ok(Some((abandon, false)));
    }
    let found = found.filter(|(local, _)| is_sent(link, local, wanted.with_replicas));
    let Some((local, content)) = found else {
        return Ok(None);
    };

    // A new tag on a replica must not bring back a version that its own site has deleted.
    let may_copy = wanted.with_replicas || !local.origin.is_replica;
    let mut outgoing = without_content(link, local);
    if let Action::Offer(version) = &outgoing.item.action
        && wanted.is_new
        && may_copy
        && let Some(bytes) = short_content(&content, version.size).await
    {
        outgoing.item.action = Action::Put(version.clone());
        outgoing.content = bytes;
    }
    Ok(Some((outgoing, may_copy)))
}

/// Returns the bytes of a version that can travel in a batch. After an error, the version is
/// streamed instead, which reports the error for its key alone.
async fn short_content(content: &Reader, size: u64) -> Option<Vec<u8>> {
    if size > MAX_BATCHED_BYTES || !content.parts().await.ok()?.is_empty() {
        return None;
    }
    let frames: Vec<Bytes> = content.read(0..size).await.ok()?.try_collect().await.ok()?;
    Some(frames.concat())
}

/// Returns whether the rule sends a version. A replica that a client has changed here is offered,
/// because no other site knows of that change.
fn is_sent(link: &Link, local: &LocalVersion, with_replicas: bool) -> bool {
    let is_skipped_marker = local.version.is_none() && link.rule.skips_markers;
    let is_news = !local.origin.is_replica || local.origin.has_local_change;
    !is_skipped_marker && (is_news || with_replicas)
}

fn without_content(link: &Link, local: LocalVersion) -> Outgoing {
    let action = match local.version {
        None => Action::Marker(local.replica),
        Some(version) => Action::Offer(Version {
            lifts_hold: link.rule.deletes_versions,
            ..version
        }),
    };
    Outgoing::new(local.key, action)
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
