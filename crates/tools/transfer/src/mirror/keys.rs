//! Gives keys in the target of a mirror the state that they have in the source.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::ErrorCode;
use futures_util::{StreamExt, stream};
use http::{Method, StatusCode};
use md5::{Digest, Md5};

use super::Round;
use crate::content::NewCopy;
use crate::error::{Result, TransferError};
use crate::job::{Job, Skipped};
use crate::listing::Listing;
use crate::plan::Version;
use crate::properties::{Kind, Properties};
use crate::remote::text;

/// Codes with which a target refuses one object for good. Any other error stops the mirror until it
/// ends, because it would hit all objects.
const ABOUT_ONE_OBJECT: [ErrorCode; 10] = [
    ErrorCode::EntityTooLarge,
    ErrorCode::InvalidObjectName,
    ErrorCode::InvalidTag,
    ErrorCode::KeyTooLong,
    ErrorCode::KeyTooLongError,
    ErrorCode::MetadataTooLarge,
    ErrorCode::XMinioInvalidObjectName,
    ErrorCode::XMinioInvalidResourceName,
    ErrorCode::XMinioObjectExistsAsDirectory,
    ErrorCode::XMinioParentIsObject,
];

const RENAMED: &str = "the target stores this name as another key";

/// The work on a key.
pub(super) enum Task {
    /// The feed says that it has this object.
    Follow(Version),
    /// The lists show this object in the source, and that one in the target.
    Compare(Version, Option<Box<Version>>),
    Delete,
}

enum Done {
    Copied(u64),
    Updated,
    Deleted,
    Equal,
    /// The source has another object by now. The feed will bring that change.
    Outdated,
    Missed(String),
}

impl Job {
    /// Works on several keys at a time. After an error, it begins no further key, and lets the
    /// others end, so that no request of this round can overtake one of the next.
    pub(super) async fn mirror_all(&self, tasks: Vec<(String, Task)>) -> Result<Round> {
        let failure = std::sync::OnceLock::new();
        let work = async |(key, task): (String, Task)| {
            let mut done = if may_be_renamed(&key) {
                self.mirror_unless_renamed(&key, &task).await
            } else {
                self.mirror(&key, &task).await
            };
            if let Err(TransferError::Refused { request, .. }) = &mut done {
                *request += &format!(" of {key}");
            }
            Some((key, done.map_err(|error| failure.set(error)).ok()?))
        };
        // `/a` must not be tried while `a` is written, because the target may take them for one.
        let (odd, usual): (Vec<_>, _) = tasks.into_iter().partition(|it| may_be_renamed(&it.0));
        let mut all = Vec::new();
        for tasks in [usual, odd] {
            let tasks = tasks.into_iter().take_while(|_| failure.get().is_none());
            let done = stream::iter(tasks).map(&work);
            let done = done.buffer_unordered(self.transfer.options.jobs);
            all.extend(done.collect::<Vec<_>>().await);
        }

        let mut round = Round::default();
        for (key, done) in all.into_iter().flatten() {
            match done {
                Done::Copied(bytes) => {
                    round.copied += 1;
                    round.copied_bytes += bytes;
                }
                Done::Updated => round.updated += 1,
                Done::Deleted => round.deleted += 1,
                Done::Equal => round.equal += 1,
                Done::Outdated => {}
                Done::Missed(why) => round.miss(&key, why),
            }
        }
        failure.into_inner().map_or(Ok(round), Err)
    }

    /// Works on a key without harm to another one for which the target may take it. Only a list
    /// shows under which name the target has an object.
    async fn mirror_unless_renamed(&self, key: &str, task: &Task) -> Result<Done> {
        if matches!(task, Task::Compare(_, Some(_))) || self.is_in_list_of_target(key).await? {
            return self.mirror(key, task).await;
        }
        if matches!(task, Task::Delete) {
            return Ok(Done::Equal);
        }
        if self.copy_in_target(key).await?.is_some() {
            return Ok(Done::Missed(RENAMED.into()));
        }

        let done = self.mirror(key, task).await?;
        if matches!(done, Done::Copied(_)) && !self.is_in_list_of_target(key).await? {
            // Without the right to delete, the copy stays under a name that was free.
            self.delete_copy(key).await.ok();
            return Ok(Done::Missed(RENAMED.into()));
        }
        Ok(done)
    }

    async fn is_in_list_of_target(&self, key: &str) -> Result<bool> {
        let mut list = Listing::new(&self.transfer.target, &self.bucket, key, false);
        list.wants_metadata = false;
        match list.next().await {
            Err(error) if self.is_about_one_object(&error) => Ok(false),
            first => Ok(first?.is_some_and(|it| it.0 == key)),
        }
    }

    async fn mirror(&self, key: &str, task: &Task) -> Result<Done> {
        let (version, done) = match task {
            Task::Follow(version) => {
                // After a change, another entity tag almost always means other bytes.
                let copy = self
                    .copy_in_target(key)
                    .await?
                    .filter(|it| it.etag == version.etag);
                (
                    Some(version),
                    self.make_equal(key, version, copy.as_ref()).await,
                )
            }
            Task::Compare(version, copy) => (
                Some(version),
                self.make_equal(key, version, copy.as_deref()).await,
            ),
            Task::Delete => (None, self.delete_copy(key).await),
        };
        match (done, version) {
            (Err(error), _) if self.is_about_one_object(&error) => {
                Ok(Done::Missed(error.to_string()))
            }
            (Err(error), Some(version)) if error.is_race() => {
                // Such an error can also come from the target.
                let present = Listing::new(&self.transfer.source, &self.bucket, key, false)
                    .next()
                    .await?;
                let is_same = present
                    .is_some_and(|it| it.0 == key && it.1.iter().any(|it| it.etag == version.etag));
                if is_same {
                    Err(error)
                } else {
                    Ok(Done::Outdated)
                }
            }
            (done, _) => done,
        }
    }

    fn is_about_one_object(&self, error: &TransferError) -> bool {
        // An object with SSE-C cannot be read without the key of its client.
        let source = &self.transfer.source.settings().name;
        let is_of_source = matches!(error, TransferError::Refused { store, .. } if store == source);
        let is_unreadable = is_of_source
            && error.is_one_of(&[
                ErrorCode::InvalidRequest,
                ErrorCode::Status(StatusCode::BAD_REQUEST),
            ]);
        is_unreadable || error.is_one_of(&ABOUT_ONE_OBJECT)
    }

    async fn copy_in_target(&self, key: &str) -> Result<Option<Version>> {
        match self
            .transfer
            .target
            .call(&self.request(Method::HEAD, key), b"")
            .await
        {
            Ok(found) => {
                let etag = text(&found, "etag").unwrap_or_default().trim_matches('"');
                let bytes = text(&found, "content-length").and_then(|it| it.parse().ok());
                Ok(bytes.map(|bytes| Version::current(etag.into(), bytes)))
            }
            // A HEAD has no room for the reason. The put will get it.
            Err(error)
                if error.is_not_found() || error.status() == Some(StatusCode::BAD_REQUEST) =>
            {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    async fn delete_copy(&self, key: &str) -> Result<Done> {
        match self
            .transfer
            .target
            .call(&self.request(Method::DELETE, key), b"")
            .await
        {
            Err(error) if !error.is_one_of(&[ErrorCode::NoSuchKey]) => Err(error),
            _ => Ok(Done::Deleted),
        }
    }

    async fn make_equal(
        &self,
        key: &str,
        version: &Version,
        copy: Option<&Version>,
    ) -> Result<Done> {
        let has_tags = !self.skips(Skipped::Tags);
        let mut properties = Properties::default();
        if has_tags {
            properties.0[Kind::Tags as usize] =
                self.property(Kind::Tags, key, version, true).await?;
        }
        if let Some(copy) = copy.filter(|it| it.bytes == version.bytes)
            && self.is_same_content(key, version, copy, true).await?
        {
            let is_changed = has_tags
                && self
                    .set_tags(key, &properties.0[Kind::Tags as usize])
                    .await?;
            return Ok(if is_changed {
                Done::Updated
            } else {
                Done::Equal
            });
        }

        let new = NewCopy {
            key,
            version,
            mark: None,
            properties,
            newest: None,
        };
        self.copy(&new).await?;
        self.transfer.tally.moved.lock().add(1, 0);
        Ok(Done::Copied(version.bytes))
    }

    /// Returns whether the copy had other tags.
    async fn set_tags(&self, key: &str, tags: &str) -> Result<bool> {
        let (target, (subresource, root)) = (&self.transfer.target, Kind::Tags.names());
        let request = |method| self.request(method, key).with(subresource, "");
        let present = match target
            .send_request(&request(Method::GET), b"", root, |it| Kind::Tags.parse(it))
            .await
        {
            Err(error) if error.is_unsupported() || error.is_one_of(&[ErrorCode::NoSuchTagSet]) => {
                String::new()
            }
            present => present?,
        };
        if present == tags {
            return Ok(false);
        }
        if tags.is_empty() {
            target.call(&request(Method::DELETE), b"").await?;
        } else {
            let document = Kind::Tags.document(tags);
            let md5 = STANDARD.encode(Md5::digest(&document));
            target
                .call(
                    &request(Method::PUT).header("content-md5", &md5)?,
                    document.as_bytes(),
                )
                .await?;
        }
        Ok(true)
    }
}

/// Returns whether a store that treats keys as paths may change this one. MinIO stores `/a` as `a`.
fn may_be_renamed(key: &str) -> bool {
    let mut segments = key.strip_suffix('/').unwrap_or(key).split('/');
    key.contains('\\') || segments.any(|it| matches!(it, "" | "." | ".."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_are_no_clean_paths_may_be_renamed() {
        for key in ["/", "/a", "a//b", "a//", "./a", "a/../b", "a/.", "a\\b"] {
            assert!(may_be_renamed(key), "{key}");
        }
        for key in ["a", "a/b", "a/", ".a/b..", "..."] {
            assert!(!may_be_renamed(key), "{key}");
        }
    }
}
