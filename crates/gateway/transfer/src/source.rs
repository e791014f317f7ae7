//! The client with which a gateway uses the source of a [move](domain::moving).
//!
//! The *source* is the S3 store that a bucket moves from, and an *original* is a version there. To
//! *free* an original is to delete it, because this store has its bytes.
//!
//! | Module | Contents |
//! |---|---|
//! | this one | reads of originals, and the meaning of the source's errors |
//! | `reading` | a running download, and its check |
//! | `proof` | the digests with which a source vouches for an original |
//! | `versions` | the list of a bucket |
//! | `rules` | the rules of a bucket that forbid freeing |
//! | `freeing` | the only code that deletes at the source |
//! | `preview` | the plan that an operator sees before freeing begins |

mod freeing;
mod preview;
mod proof;
mod reading;
mod rules;
#[cfg(test)]
mod tests;
mod versions;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use client::{ErrorCode, bare_etag};
use domain::moving::{Loss, MAX_TEXT_BYTES, SourceError, SourceVersion};
use domain::timestamp::parse_http_date;
use http::{HeaderMap, HeaderValue, Method, StatusCode};

pub use self::freeing::{Freed, Permit};
pub use self::preview::{Preview, preview};
pub use self::proof::{Digest, Digester, Proof};
pub use self::reading::Reading;
pub use self::versions::Versions;
use crate::error::TransferError;
use crate::job::{Job, Options, Transfer};
use crate::plan::{NULL, Version};
use crate::remote::{Remote, Request, text};

/// A store refuses a signature whose time differs from its own clock by more than this.
const MAX_CLOCK_SKEW_MS: i64 = 15 * 60 * 1000;

/// The time in which a working source responds to a HEAD of a bucket. The value is a guess.
const WORKS_WITHIN: Duration = Duration::from_secs(5);

/// The result of a request to a source.
pub type SourceResult<T> = Result<T, SourceError>;

/// A client for one source. Clones share their connections.
#[derive(Clone)]
pub struct Source {
    remote: Remote,
    url: String,
}

impl Source {
    /// Creates the client for the target with this `url`. Each request names `cluster_id`, the id
    /// of this store, so that the store refuses the request if the address leads back to it.
    pub fn new(remote: Remote, url: String, cluster_id: u128) -> Self {
        let id = HeaderValue::from_str(&format!("{cluster_id:032x}"));
        Self {
            remote: remote.with_reader(id.expect("hex fits into a header")),
            url,
        }
    }

    /// Returns the URL of the target for which this client was created.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Begins to read a range of an original, which is not empty. It repeats no failed request.
    pub async fn read(
        &self,
        bucket: &str,
        original: &SourceVersion,
        range: Range<u64>,
    ) -> SourceResult<Reading> {
        let loss = match self.open(bucket, original, range.clone()).await {
            Err(SourceError::Lost(loss)) if original.id.is_none() => loss,
            result => return result,
        };

        // If the bucket has got versioning since the import, a later write has only hidden the
        // original, which is the version `null`.
        let hidden = SourceVersion {
            id: Some(NULL.into()),
            ..original.clone()
        };
        let found = self.open(bucket, &hidden, range).await;
        found.map_err(|_| SourceError::Lost(loss))
    }

    async fn open(
        &self,
        bucket: &str,
        original: &SourceVersion,
        range: Range<u64>,
    ) -> SourceResult<Reading> {
        let job = self.job(bucket, original);
        let version = Version::of_source(original);
        let opening = job.read(&self.remote, &original.key, &version, Some(range.clone()));
        let error = match opening.await {
            Ok(download) => {
                let found = text(&download.headers, "content-range");
                check_range(found, &range, original.size)?;
                let length = range.end - range.start;
                return Ok(Reading::new(self.remote.clone(), download, length));
            }
            Err(error) => error,
        };

        let Some(loss) = loss_in(&error) else {
            return Err(failure(&error));
        };
        // A store without the bucket is another store, so its response proves no loss.
        self.check_bucket(bucket).await?;
        Err(SourceError::Lost(loss))
    }

    /// Returns the headers of an original, if the source still has it. They are empty if only a
    /// read could confirm that.
    pub async fn describe(
        &self,
        bucket: &str,
        original: &SourceVersion,
    ) -> SourceResult<HeaderMap> {
        let job = self.job(bucket, original);
        let version = Version::of_source(original);
        match job.head(&self.remote, &original.key, &version).await {
            Ok(headers) if has_content(&headers, original) => return Ok(headers),
            Err(error) if !matches!(status_of(&error), Some(404 | 405 | 412)) => {
                return Err(failure(&error));
            }
            _ => {}
        }

        // The response to a HEAD has no error code, so it could come from a proxy whose store is
        // down. A GET decides.
        self.read(bucket, original, 0..1).await?;
        Ok(HeaderMap::new())
    }

    /// Succeeds if the source responds, accepts the access key, and has the bucket. It makes only
    /// one attempt.
    pub async fn check_bucket(&self, bucket: &str) -> SourceResult<()> {
        self.head_bucket(bucket).await.map(drop)
    }

    /// Finds out whether a request has failed only for its original, such as a damaged one, while
    /// the source works. If so, it returns the `error` with the name of that original.
    pub async fn single_failure(
        &self,
        bucket: &str,
        original: &SourceVersion,
        error: &SourceError,
    ) -> Option<SourceError> {
        let named = |reason: &str| shortened(&format!("for {bucket}/{}, {reason}", original.key));
        let error = match error {
            SourceError::Unreachable(reason) => SourceError::Unreachable(named(reason)),
            SourceError::Refused(reason) => SourceError::Refused(named(reason)),
            SourceError::Lost(_) | SourceError::OwnAddress | SourceError::Corrupt => return None,
        };
        let checked = tokio::time::timeout(WORKS_WITHIN, self.check_bucket(bucket)).await;
        matches!(checked, Ok(Ok(()))).then_some(error)
    }

    /// Succeeds if the source responds and knows the access key, whatever that key may do.
    pub async fn check_key(&self) -> SourceResult<()> {
        match crate::bucket::buckets(&self.remote).await {
            Err(error) if !error.is_one_of(&[ErrorCode::AccessDenied]) => Err(failure(&error)),
            _ => Ok(()),
        }
    }

    /// Returns the milliseconds by which the source's clock is ahead of this machine's.
    pub async fn clock_lead_ms(&self, bucket: &str) -> SourceResult<i64> {
        let sent_ms = self.remote.now_ms().cast_signed();
        let headers = self.head_bucket(bucket).await?;
        let received_ms = self.remote.now_ms().cast_signed();
        let date_s = text(&headers, "date").and_then(parse_http_date);
        Ok(date_s.map_or(0, |date_s| lead_ms(date_s, sent_ms, received_ms)))
    }

    /// Returns the names of all buckets in the source.
    pub async fn buckets(&self) -> SourceResult<Vec<String>> {
        let names = crate::bucket::buckets(&self.remote).await;
        names.map_err(|error| failure(&error))
    }

    async fn head_bucket(&self, bucket: &str) -> SourceResult<HeaderMap> {
        let request = Request::new(Method::HEAD, bucket, "");
        match self.remote.exchange(&request, b"").await {
            Ok((headers, _)) => Ok(headers),
            Err(error) if error.is_not_found() => {
                Err(SourceError::Refused(format!("it has no bucket {bucket}")))
            }
            Err(error) => Err(failure(&error)),
        }
    }

    /// Returns a job whose requests name an original as its import did. The job is only used for
    /// reads, so it needs no other store.
    fn job(&self, bucket: &str, original: &SourceVersion) -> Job {
        let transfer = Transfer {
            source: self.remote.clone(),
            target: self.remote.clone(),
            options: Options::default(),
            tally: Arc::default(),
        };
        let mut job = Job::new(transfer, bucket);
        job.has_versions = original.id.is_some();
        job
    }
}

/// Cuts a text to the length that the metadata stores.
pub fn shortened(text: &str) -> String {
    text[..text.floor_char_boundary(MAX_TEXT_BYTES)].into()
}

/// Fails unless a response with this `Content-Range` has the `wanted` bytes of an original with
/// `size` bytes.
fn check_range(found: Option<&str>, wanted: &Range<u64>, size: u64) -> SourceResult<()> {
    let expected = format!("bytes {}-{}", wanted.start, wanted.end - 1);
    match found.map(|found| found.split_once('/').unwrap_or_default()) {
        None if *wanted == (0..size) => Ok(()),
        Some((_, total)) if total.parse::<u64>().is_ok_and(|total| total != size) => {
            Err(SourceError::Lost(Loss::Changed))
        }
        Some((range, _)) if range == expected => Ok(()),
        _ => Err(SourceError::Unreachable(format!(
            "it sends other bytes than the requested {expected}"
        ))),
    }
}

/// Returns whether the response to a HEAD has the ETag and the length of an original.
fn has_content(headers: &HeaderMap, original: &SourceVersion) -> bool {
    let length = text(headers, "content-length").and_then(|length| length.parse::<u64>().ok());
    let etag = bare_etag(text(headers, "etag").unwrap_or_default());
    etag == original.etag && length == Some(original.size)
}

/// Returns what a failed GET says about its original. A bare 404 says nothing, because a proxy
/// sends one while the store behind it is down.
fn loss_in(error: &TransferError) -> Option<Loss> {
    // A delete marker that has replaced the version `null` gives `MethodNotAllowed`.
    let marker = ErrorCode::Other("MethodNotAllowed".into());
    if error.is_one_of(&[ErrorCode::NoSuchKey, ErrorCode::NoSuchVersion, marker]) {
        return Some(Loss::Missing);
    }
    let is_changed = matches!(error, TransferError::Changed)
        || error.is_failed_precondition()
        || error.status() == Some(StatusCode::RANGE_NOT_SATISFIABLE);
    is_changed.then_some(Loss::Changed)
}

/// Converts an error that proves no loss.
fn failure(error: &TransferError) -> SourceError {
    let reason = shortened(&error.to_string());
    match status_of(error) {
        Some(508) => SourceError::OwnAddress,
        Some(300..500) if !error.is_transient() => SourceError::Refused(reason),
        _ => SourceError::Unreachable(reason),
    }
}

fn status_of(error: &TransferError) -> Option<u16> {
    error.status().map(|status| status.as_u16())
}

/// Returns the smallest difference between two clocks that explains the `Date` of a response, which
/// has only whole seconds.
fn lead_ms(date_s: i64, sent_ms: i64, received_ms: i64) -> i64 {
    let date_ms = date_s.saturating_mul(1000);
    let least = date_ms.saturating_sub(received_ms);
    let most = date_ms.saturating_add(999).saturating_sub(sent_ms);
    let lead_ms = least.max(most.min(0));

    // The source has accepted the signature, so a date beyond this limit is not from its clock.
    if (-MAX_CLOCK_SKEW_MS..=MAX_CLOCK_SKEW_MS).contains(&lead_ms) {
        lead_ms
    } else {
        0
    }
}
