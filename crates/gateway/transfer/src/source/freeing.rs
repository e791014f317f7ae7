//! Deletes an *original*, a version in the source of a move. No other code deletes there.
//!
//! The metadata decides whether an original may go, and its *verdict* is about the version that a
//! list has shown. The id `null` can name a newer write by now, and MinIO ignores `If-Match` on a
//! delete. So a HEAD compares the version once more, directly before the delete.
//!
//! **Limit:** a write to the version `null` between these two requests is lost. For that reason the
//! source must have no writers, and the first sign of one ends all freeing.

use domain::moving::freeing::Verdict;
use domain::moving::{SourceError, SourceVersion};
use domain::timestamp::{parse_http_date, parse_rfc3339_ms};
use http::{HeaderMap, Method, StatusCode};
use tokio::time::Instant;

use super::{Source, SourceResult, failure, has_content};
use crate::error::Result;
use crate::plan::NULL;
use crate::properties::{HOLD, UNTIL};
use crate::remote::{Request, text};

const DELETE_MARKER: &str = "x-amz-delete-marker";

/// The grounds for the delete of one original.
#[derive(Clone, Copy, Debug)]
pub struct Permit {
    /// The verdict of the metadata on that original.
    pub verdict: Verdict,
    /// The time after which the verdict is too old.
    pub deadline: Instant,
    /// Whether the source's bucket has versioning, or has ever had it.
    pub has_versions: bool,
}

/// The result of an attempt to delete an original.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freed {
    /// The source has deleted it.
    Deleted,
    /// It has a retention or a legal hold, and stays.
    Locked,
    /// The source no longer shows it, so nothing was deleted.
    Gone,
    /// Somebody has written to its key since the list.
    Changed,
    /// The deadline of the permit has passed, so nothing was deleted.
    TooLate,
}

impl Source {
    /// Deletes an original, if the source still has exactly that version. It never bypasses a lock.
    /// After an error, the original may or may not be gone.
    pub async fn free(
        &self,
        bucket: &str,
        original: &SourceVersion,
        permit: Permit,
    ) -> SourceResult<Freed> {
        // Without a key, the request would delete the bucket. Without an id, it would add a delete
        // marker to a bucket with versions.
        platform::invariant!(
            permit.verdict == Verdict::Free
                && !original.key.is_empty()
                && original.id.is_some() == permit.has_versions,
            "only an original with the verdict Free is deleted, and by its id if it has one: \
             {original:?} in {bucket} has {permit:?}"
        )
        .map_err(|_| SourceError::Refused("a bug in kvfs has stopped a delete".into()))?;

        let freed = self.compare_and_delete(bucket, original, permit.deadline);
        match freed.await {
            Ok(freed) => Ok(freed),
            Err(error) if error.is_not_found() => Ok(Freed::Gone),
            Err(error) if error.is_failed_precondition() => Ok(Freed::Changed),
            Err(error) => Err(failure(&error)),
        }
    }

    async fn compare_and_delete(
        &self,
        bucket: &str,
        original: &SourceVersion,
        deadline: Instant,
    ) -> Result<Freed> {
        if Instant::now() >= deadline {
            return Ok(Freed::TooLate);
        }
        if let Some(reason) = self.reason_to_keep(bucket, original).await? {
            return Ok(reason);
        }

        // A store compares `If-Match` with the current version, so a delete by id goes without it.
        let plain = about(Method::DELETE, bucket, original);
        let mut request = plain.clone();
        if original.id.is_none() && !original.etag.is_empty() {
            request = request.header("if-match", &format!("\"{}\"", original.etag))?;
        }
        loop {
            if Instant::now() >= deadline {
                return Ok(Freed::TooLate);
            }
            // Do not retry a delete, because the comparison would be older with each attempt.
            match self.remote.exchange(&request, b"").await {
                Err(error) if error.is_unsupported() && request.headers != plain.headers => {
                    request = plain.clone();
                }
                Err(error) => return Err(error),
                // Somebody has just enabled versioning, so the delete has only added a marker.
                Ok((headers, _)) if is_marker(&headers) && !original.is_marker => {
                    return Ok(Freed::Changed);
                }
                Ok(_) => return Ok(Freed::Deleted),
            }
        }
    }

    /// Asks the source for the version, and returns why it must not be deleted.
    async fn reason_to_keep(
        &self,
        bucket: &str,
        original: &SourceVersion,
    ) -> Result<Option<Freed>> {
        // Some stores decompress a gzip object unless the client accepts gzip, and others compress
        // a plain object if it does. Either changes the length.
        for encoding in ["identity", "gzip"] {
            let request = about(Method::HEAD, bucket, original)
                .header("accept-encoding", encoding)?
                .header("cache-control", "no-cache")?;
            let response = self.remote.probe(&request).await?;

            let is_refused = matches!(
                response.status,
                StatusCode::METHOD_NOT_ALLOWED | StatusCode::NOT_FOUND
            );
            if is_refused && is_marker(&response.headers) {
                return Ok((!original.is_marker).then_some(Freed::Changed));
            }
            if !response.status.is_success() {
                return Err(self.remote.refusal(&request, &response, b""));
            }
            if is_original(&response.headers, original) {
                let is_locked = is_locked(&response.headers, self.remote.now_ms());
                return Ok(is_locked.then_some(Freed::Locked));
            }
        }
        Ok(Some(Freed::Changed))
    }
}

/// Returns a request that names the original, by its id if it has one.
fn about<'a>(method: Method, bucket: &'a str, original: &'a SourceVersion) -> Request<'a> {
    let request = Request::new(method, bucket, &original.key);
    match &original.id {
        Some(id) => request.with("versionId", id.as_str()),
        None => request,
    }
}

fn is_marker(headers: &HeaderMap) -> bool {
    text(headers, DELETE_MARKER) == Some("true")
}

/// Returns whether a successful HEAD describes the original. Its time has only whole seconds.
fn is_original(headers: &HeaderMap, original: &SourceVersion) -> bool {
    let modified_s = text(headers, "last-modified").and_then(parse_http_date);
    // A store may leave out the id `null`. It never leaves out another id, unless it has ignored
    // the parameter `versionId`, which it would then ignore in the delete too.
    let id = text(headers, "x-amz-version-id").unwrap_or(NULL);
    !original.is_marker
        && has_content(headers, original)
        && modified_s == Some(original.modified_ms.div_euclid(1000))
        && original.id.as_ref().is_none_or(|listed| listed == id)
}

fn is_locked(headers: &HeaderMap, now_ms: u64) -> bool {
    let until_ms = text(headers, UNTIL).and_then(parse_rfc3339_ms);
    until_ms > Some(now_ms.cast_signed())
        || text(headers, HOLD).is_some_and(|hold| hold.eq_ignore_ascii_case("ON"))
}
