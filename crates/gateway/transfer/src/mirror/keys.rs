//! Gives a key in the target of a mirror the state that it has in the source.
//!
//! A mirror is a continuous copy of a kvfs bucket, and follows the bucket's *feed* of changes. A
//! *timeline* is an id of the source that changes when the source is restored or replaced. Each
//! copy has a *stamp*, user metadata with its timeline and the ETag of its original. A copy from an
//! earlier timeline may be newer than the source.

use std::sync::atomic::{AtomicBool, Ordering};

use client::ErrorCode;
use futures_util::FutureExt;
use http::{HeaderMap, Method, StatusCode};
use tokio::sync::OnceCell;

use super::MirrorOptions;
use super::failures::Known;
use crate::content::NewCopy;
use crate::encryption::Encryption;
use crate::error::{Result, TransferError};
use crate::headers::other_header;
use crate::job::{Job, Transfer};
use crate::listing::Listing;
use crate::parts::{Written, is_hashed};
use crate::plan::Version;
use crate::properties::{Kind, Properties};
use crate::remote::{Remote, text};
use crate::stamp::{self, Stamp, probe_key};

pub(crate) const RENAMED: &str = "the target stores this name as another key";

/// The messages whose advice differs between `kvfs mirror` and a replication rule.
pub struct Advice {
    /// For a copy that may be newer than the object in a restored source.
    pub newer: &'static str,
    /// For an object that only the target has, after a restore of the source.
    pub only_copy: &'static str,
    /// For an encrypted object, if the target does not encrypt.
    pub plaintext: &'static str,
    /// For a target that refuses tags.
    pub no_tags: &'static str,
}

pub(crate) const FOR_COMMAND: Advice = Advice {
    newer: "the copy is kept, because the source was restored or replaced and may be older; \
        import the copy, or give it up with --once --overwrite",
    only_copy: "only the target has it, and the source was restored or replaced and may have lost \
        it; import the copy, or accept that with --once --overwrite, which keeps it unless you \
        add --prune",
    plaintext: "it is encrypted, and the target does not encrypt; --allow-plaintext accepts that",
    no_tags: "if the target has no tags, pass --no-tags",
};

/// The work on a key.
pub struct Task {
    /// The key, which is the same in both stores.
    pub key: String,
    /// The key's current object in the source, or `None` if it has none.
    pub original: Option<Version>,
    /// What earlier changes and attempts have shown about the key.
    pub known: Known,
}

/// The result of the work on a key.
pub enum Done {
    /// An object of this many bytes was copied.
    Copied(u64),
    /// The attributes of the copy were changed.
    Updated,
    /// The copy was deleted.
    Deleted,
    /// The copy was already right.
    Equal,
    /// Only the target has the key, and it stays.
    Surplus,
    /// The key needs no work, or the feed will bring a later change.
    Nothing,
}

/// An object that the target has acknowledged.
struct Sent {
    written: Written,
    stamp: Option<String>,
}

impl Sent {
    /// Returns whether the target's object with these headers is the one that was sent, and not an
    /// earlier one.
    fn is(&self, copy: &HeaderMap, version: &Version) -> bool {
        // Some stores keep no metadata, so a missing stamp proves nothing.
        let has_other_stamp =
            text(copy, stamp::HEADER).is_some_and(|found| Some(found) != self.stamp.as_deref());
        let expected = match self.written.etag.as_str() {
            "" if is_hashed(copy) => version.etag.as_str(),
            acknowledged => acknowledged,
        };
        let expected = bare_etag(expected);
        let found = bare_etag(text(copy, "etag").unwrap_or_default());
        // Stores compute the ETag of a multipart upload in different ways.
        let is_comparable = !found.is_empty() && !expected.is_empty() && !expected.contains('-');
        let has_other_etag = is_comparable && !found.eq_ignore_ascii_case(expected);
        let has_other_length = length(copy).is_some_and(|bytes| bytes != version.bytes);
        !(has_other_stamp || has_other_etag || has_other_length)
    }
}

/// The part of a mirror that the work on all keys shares.
pub struct Copier {
    /// The two stores, and the bucket.
    pub job: Job,
    /// The keys to copy, and what may happen to their copies.
    pub options: MirrorOptions,
    /// The advice in error messages.
    pub advice: Advice,
    /// The current timeline of the source.
    pub timeline: String,
    /// Whether a copy from another timeline was seen.
    pub has_earlier_copies: AtomicBool,
    /// How the target encrypts. It is tested when the first encrypted object is copied.
    pub(crate) encryption: OnceCell<Option<Encryption>>,
}

impl Copier {
    /// Creates a copier that knows nothing about the target yet.
    pub fn new(transfer: Transfer, options: MirrorOptions, advice: Advice, timeline: &str) -> Self {
        Self {
            job: options.job(transfer),
            options,
            advice,
            timeline: timeline.into(),
            has_earlier_copies: false.into(),
            encryption: OnceCell::new(),
        }
    }

    /// Forgets whether the target encrypts, so that the next copy tests it again.
    pub fn reset_encryption_check(&mut self) {
        self.encryption.take();
    }

    /// Returns the object that the list of a store has under this key.
    pub(crate) async fn listed(&self, store: &Remote, key: &str) -> Result<Option<Version>> {
        let mut list = Listing::new(store, &self.job.bucket, key, false);
        list.wants_metadata = false;
        let first = list.next().await?.filter(|entry| entry.0 == key);
        Ok(first.and_then(|mut entry| entry.1.pop()))
    }

    pub(crate) async fn is_in_list_of_target(&self, key: &str) -> Result<bool> {
        match self.listed(&self.job.transfer.target, key).await {
            Err(error)
                if error.status() == Some(StatusCode::BAD_REQUEST) && !error.is_transient() =>
            {
                Ok(false)
            }
            found => Ok(found?.is_some()),
        }
    }

    pub(crate) async fn mirror(&self, task: &mut Task) -> Result<Done> {
        let done = self.reconcile(task).await;
        if !done.as_ref().is_err_and(TransferError::is_interruption) {
            self.job.interrupted.abort(&task.key).await;
        }
        done
    }

    async fn reconcile(&self, task: &mut Task) -> Result<Done> {
        let copy = self.copy_in_target(&task.key).await?;
        let stamp = copy.as_ref().map(Stamp::of);
        let earlier = stamp.filter(|stamp| stamp.may_be_newer(&self.timeline));
        self.has_earlier_copies
            .fetch_or(earlier.is_some(), Ordering::Relaxed);
        task.known.is_settled |= self.options.overwrites;
        let doubtful = earlier.filter(|_| !task.known.is_settled);
        // Keep a copy from an earlier timeline, because a restore may have lost its original. But
        // if a client has replaced that original in this timeline, the restore has not lost it.
        let is_kept = doubtful
            .as_ref()
            .is_some_and(|stamp| !task.known.replaced.iter().any(|tag| tag == stamp.etag));

        let Some(original) = task.original.clone() else {
            let deletes = self.options.prunes || self.options.deletes && task.known.is_deleted;
            return match copy {
                None => Ok(Done::Nothing),
                Some(_) if is_kept => Err(invalid(self.advice.only_copy)),
                Some(_) if !deletes => Ok(Done::Surplus),
                Some(_) => self
                    .job
                    .delete_copy(&task.key)
                    .await
                    .map(|()| Done::Deleted),
            };
        };
        match self
            .make_equal(task, &original, copy.as_ref(), is_kept)
            .await
        {
            // A client has changed the key during the copy. Normally the feed then has a later
            // change of the key, so the error can be dropped. If the copy may be newer than the
            // source, the error is kept, because `task.known` is saved only for failed keys, and
            // the next change needs it.
            Err(error) if error.is_race() && doubtful.is_none() => {
                // Such an error can also come from the target, so check whether the source has
                // really changed.
                let present = self.listed(&self.job.transfer.source, &task.key).await?;
                if present.is_some_and(|stamp| stamp.etag == original.etag) {
                    Err(error)
                } else {
                    Ok(Done::Nothing)
                }
            }
            done => done,
        }
    }

    pub(crate) async fn copy_in_target(&self, key: &str) -> Result<Option<HeaderMap>> {
        let request = self
            .job
            .request(Method::HEAD, key)
            .header("accept-encoding", "gzip")?;
        match self.job.transfer.target.call(&request, b"").await {
            Err(error) if error.is_not_found() => Ok(None),
            // A 400 can mean an invalid object key or an expired session token, and the response to
            // a HEAD has no body that says which. So look the key up in the target's list.
            Err(error) if error.status() == Some(StatusCode::BAD_REQUEST) => {
                if self.is_in_list_of_target(key).await? {
                    Err(error)
                } else {
                    Ok(None)
                }
            }
            found => found.map(Some),
        }
    }

    async fn make_equal(
        &self,
        task: &mut Task,
        version: &Version,
        copy: Option<&HeaderMap>,
        is_kept: bool,
    ) -> Result<Done> {
        let job = &self.job;
        let key = task.key.as_str();
        let original = job
            .head(&job.transfer.source, key, version)
            .await
            .map_err(|error| {
                if error.status() == Some(StatusCode::BAD_REQUEST) {
                    advised(
                        error,
                        "an object with SSE-C cannot be read without its client's key",
                    )
                } else {
                    error
                }
            })?;
        let mut tags = String::new();
        if !self.options.skips_tags {
            tags = job.property(Kind::Tags, key, version, true).await?;
        }

        let difference = match copy {
            Some(copy) if self.has_same_bytes(task, version, &original, copy).await? => {
                self.check(&original, copy)
            }
            None if task.known.is_altered => Err(invalid(RENAMED)),
            _ => {
                task.known.is_altered = false;
                Err(TransferError::Changed)
            }
        };
        let sent = match difference {
            Ok(()) if self.options.skips_tags || self.has_tags(key, &tags).await? => {
                return Ok(Done::Equal);
            }
            _ if is_kept => return Err(invalid(self.advice.newer)),
            Ok(()) => return self.set_tags(key, &tags).await.map(|()| Done::Updated),
            Err(error) if task.known.is_altered => return Err(error),
            Err(_) => self.copy(key, version, &original, &tags).await?,
        };

        // Read the copy back, because some stores accept headers or keys that they do not keep.
        let copy = self.copy_in_target(key).await?;
        let copy = copy.filter(|headers| sent.is(headers, version));
        let copy = copy.ok_or_else(|| invalid("the target did not keep its content"))?;
        self.check(&original, &copy)
            .inspect_err(|_| task.known.is_altered = true)?;
        if !tags.is_empty() && !self.has_tags(key, &tags).await? {
            self.set_tags(key, &tags).await?;
        }
        Ok(Done::Copied(version.bytes))
    }

    async fn has_same_bytes(
        &self,
        task: &Task,
        version: &Version,
        original: &HeaderMap,
        copy: &HeaderMap,
    ) -> Result<bool> {
        let stamp = Stamp::of(copy);
        if length(copy).is_some_and(|bytes| bytes != version.bytes) {
            return Ok(false);
        }
        // Compare the ETag as well as the stamp, because a client of the target can keep the stamp
        // when it writes other bytes.
        let etag = text(copy, "etag").unwrap_or_default().trim_matches('"');
        let is_md5 = |etag: &str, headers| !etag.contains('-') && is_hashed(headers);
        let is_suspect =
            etag != version.etag && is_md5(etag, copy) && is_md5(&version.etag, original);
        // If the source's object was replaced, a different ETag almost always means different
        // bytes, so the content need not be compared.
        let is_changed = !task.known.replaced.is_empty() && !stamp.may_be_newer(&self.timeline);
        if stamp.etag == version.etag && !is_suspect {
            return Ok(true);
        }
        if is_changed || stamp.rules_out(&version.etag) {
            return Ok(false);
        }
        let ours = Version::current(etag.into(), version.bytes);
        match self.job.has_same_bytes(&task.key, version, &ours).await {
            // The copy is archived and cannot be read for a comparison, so replace it. The new copy
            // gets a stamp, so later comparisons need not read it.
            Err(error) if error.is_one_of(&[ErrorCode::InvalidObjectState]) => Ok(false),
            found => found,
        }
    }

    /// Fails unless a copy has the headers of its original, and is encrypted if it must be.
    fn check(&self, original: &HeaderMap, copy: &HeaderMap) -> Result<()> {
        if self.job.is_exposed(original, copy) {
            return Err(invalid(self.advice.plaintext));
        }
        match other_header(original, copy) {
            Some(name) => Err(invalid(format!(
                "the target has its content, but changes its header {name}"
            ))),
            None => Ok(()),
        }
    }

    async fn copy(
        &self,
        key: &str,
        version: &Version,
        original: &HeaderMap,
        tags: &str,
    ) -> Result<Sent> {
        let job = &self.job;
        let mut encryption = Encryption::default();
        if job.must_encrypt(original) {
            let probe = probe_key(&self.options.prefix, &self.options.name);
            let found = self
                .encryption
                .get_or_try_init(|| job.probe_encryption(&probe))
                .await?;
            encryption = found
                .clone()
                .ok_or_else(|| invalid(self.advice.plaintext))?;
        }
        let mut new = NewCopy {
            key,
            version,
            mark: None,
            original_ms: None,
            stamp: Some(format!("{}/{}", self.timeline, version.etag)),
            encryption: Some(encryption),
            properties: Properties::default(),
            newest: None,
        };
        new.properties.0[Kind::Tags as usize] = tags.into();

        let space = job.transfer.target.space();
        let mut copied = space.admit(version.bytes, job.copy(&new).boxed()).await;
        if copied
            .as_ref()
            .is_err_and(|error| error.is_one_of(&[ErrorCode::MetadataTooLarge]))
        {
            new.stamp = None;
            copied = space.admit(version.bytes, job.copy(&new).boxed()).await;
        }
        match copied {
            Err(error) if !tags.is_empty() && job.transfer.target.has_sent(&error) => {
                Err(advised(error, self.advice.no_tags))
            }
            Err(error) => Err(error),
            Ok(written) => {
                job.transfer.tally.moved.lock().add(1, 0);
                let stamp = new.stamp;
                Ok(Sent { written, stamp })
            }
        }
    }

    /// Returns whether the copy of a key has exactly these tags.
    async fn has_tags(&self, key: &str, tags: &str) -> Result<bool> {
        let (subresource, root) = Kind::Tags.names();
        let request = self.job.request(Method::GET, key).with(subresource, "");
        let target = &self.job.transfer.target;
        match target
            .send_request(&request, b"", root, |element| Kind::Tags.parse(element))
            .await
        {
            Err(error) if error.is_unsupported() || error.is_one_of(&[ErrorCode::NoSuchTagSet]) => {
                Ok(tags.is_empty())
            }
            // If the original has no tags, do not require the permission to read the tags of the
            // copy.
            Err(error) if tags.is_empty() && error.is_one_of(&[ErrorCode::AccessDenied]) => {
                Ok(true)
            }
            Err(error) => Err(advised(error, self.advice.no_tags)),
            Ok(found) => Ok(found == tags),
        }
    }

    async fn set_tags(&self, key: &str, tags: &str) -> Result<()> {
        let (method, document) = match tags {
            "" => (Method::DELETE, String::new()),
            tags => (Method::PUT, Kind::Tags.document(tags)),
        };
        let request = self.job.request(method, key).with(Kind::Tags.names().0, "");
        let request = request.with_digest(document.as_bytes())?;
        let sent = self
            .job
            .transfer
            .target
            .call(&request, document.as_bytes())
            .await;
        sent.map_err(|error| advised(error, self.advice.no_tags))?;
        if !self.has_tags(key, tags).await? {
            return Err(invalid(format!(
                "its copy has other tags; {}",
                self.advice.no_tags
            )));
        }
        Ok(())
    }
}

fn bare_etag(etag: &str) -> &str {
    etag.trim_start_matches("W/").trim_matches('"')
}

fn length(headers: &HeaderMap) -> Option<u64> {
    text(headers, "content-length")?.parse().ok()
}

pub(crate) fn invalid(reason: impl Into<String>) -> TransferError {
    TransferError::Invalid(reason.into())
}

/// Adds advice to an error that a retry will not fix.
fn advised(error: TransferError, advice: &str) -> TransferError {
    if error.is_transient() || error.is_race() {
        error
    } else {
        invalid(format!("{error}; {advice}"))
    }
}
