//! Reads a *remote body*, the content of a version whose bytes are still at the source of a
//! [move](domain::moving).
//!
//! The body can be fetched during a download, and its original can then be deleted. So after each
//! failure, the reader looks the body up again, and continues at the same offset, from the disks if
//! the bytes have arrived. The lookup goes by the id of the body, because the version may be gone
//! by then. The body stays as long as the reader does.
//!
//! A copy or a replica stores what it reads, and can outlast the original. So a read of all bytes
//! gets its last frame only after they were verified, if the source has a digest of them.

use std::ops::Range;

use api::Query;
use api::moving::{SourceBytes, Verifier};
use bytes::Bytes;
use domain::change::Change;
use domain::change::moving::{MoveChange, MoveStep};
use domain::moving::{RemoteBody, SourceError};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::timeout;

use super::{ObjectBody, ObjectReader};
use crate::error::ObjectError;

/// Number of attempts in a row that may deliver no byte. The second one replaces a connection that
/// the source has closed. Longer outages are left to the retries of the client.
const ATTEMPTS: usize = 2;

impl ObjectReader {
    /// Returns the description of the body, if its bytes were still at the source of a move when it
    /// was looked up. A lookup without the content never has it.
    pub fn remote(&self) -> Option<&RemoteBody> {
        self.found.remote.as_deref()
    }

    /// Returns a range of a remote body. Reads the first bytes before it returns.
    pub(super) async fn read_remote(&self, range: Range<u64>) -> Result<ObjectBody, ObjectError> {
        // A disabled KMS key denies the read, as it will after the fetch.
        if let Some(envelope) = self.envelope() {
            self.objects.parent_key(envelope, None).await?;
        }

        let mut download = Download {
            reader: self.clone(),
            left: range,
            open: Open::Nothing,
            verifier: None,
        };
        let first = download.next_frame().await?;
        let rest = stream::try_unfold(download, |mut download| async move {
            let frame = download.next_frame().await?;
            Ok::<_, ObjectError>(frame.map(|frame| (frame, download)))
        });
        Ok(ObjectBody {
            inner: Box::pin(stream::iter(first.map(Ok)).chain(rest)),
        })
    }
}

/// The state of a download between two frames.
struct Download {
    reader: ObjectReader,
    /// The bytes that the client has yet to get.
    left: Range<u64>,
    open: Open,
    verifier: Option<Box<dyn Verifier>>,
}

/// The stream that supplies the next bytes.
enum Open {
    Nothing,
    Source(Box<dyn SourceBytes>),
    Disks(ObjectBody),
}

impl Download {
    async fn next_frame(&mut self) -> Result<Option<Bytes>, ObjectError> {
        let Some(frame) = self.next_unverified().await? else {
            return Ok(None);
        };
        if let Some(verifier) = &mut self.verifier {
            verifier.add(&frame).await;
        }

        let is_last = self.left.is_empty();
        if let Some(verifier) = self.verifier.take_if(|_| is_last)
            && !verifier.confirms().await
        {
            self.report(&SourceError::Corrupt);
            return Err(ObjectError::Source(SourceError::Corrupt));
        }
        Ok(Some(frame))
    }

    async fn next_unverified(&mut self) -> Result<Option<Bytes>, ObjectError> {
        let mut failures = 0;
        loop {
            if let Open::Disks(body) = &mut self.open {
                let frame = body.try_next().await?;
                self.left.start += frame.as_ref().map_or(0, |frame| frame.len() as u64);
                return Ok(frame);
            }
            if self.left.is_empty() {
                return Ok(None);
            }

            let limit = self.reader.objects.settings().stall_timeout;
            let error = match timeout(limit, self.next_from_source()).await {
                Ok(Ok(frame)) => return Ok(Some(frame)),
                Ok(Err(error)) => error,
                Err(_) => SourceError::Unreachable(format!("no bytes for {} s", limit.as_secs())),
            };

            self.look_up_again().await?;
            if self.reader.remote().is_none() {
                let body = self.reader.read(self.left.clone()).await?;
                self.open = Open::Disks(body);
                continue;
            }
            failures += 1;
            if failures == ATTEMPTS || !matches!(error, SourceError::Unreachable(_)) {
                self.report(&error);
                return Err(ObjectError::Source(error));
            }
        }
    }

    /// Returns the next bytes from the source. After an error, or if the future is dropped, the
    /// next call begins a new request.
    async fn next_from_source(&mut self) -> Result<Bytes, SourceError> {
        let mut bytes = match std::mem::replace(&mut self.open, Open::Nothing) {
            Open::Source(bytes) => bytes,
            Open::Nothing | Open::Disks(_) => {
                let (Some(sources), Some(body)) =
                    (self.reader.objects.sources(), self.reader.remote())
                else {
                    let why = "this gateway has no client for it".into();
                    return Err(SourceError::Unreachable(why));
                };
                sources.read(body, self.left.clone()).await?
            }
        };

        let wrong_length = || SourceError::Unreachable("its response has another length".into());
        let frame = next_bytes(&mut bytes).await?.ok_or_else(wrong_length)?;
        let end = self.left.start + frame.len() as u64;

        // Hold the last frame back until the response has ended. After that frame, the client could
        // no longer notice an error.
        if end > self.left.end || end == self.left.end && next_bytes(&mut bytes).await?.is_some() {
            return Err(wrong_length());
        }
        if self.left.start == 0 {
            self.verifier = bytes.verifier();
        }
        self.left.start = end;
        self.open = Open::Source(bytes);
        Ok(frame)
    }

    async fn look_up_again(&mut self) -> Result<(), ObjectError> {
        let query = Query::content(self.reader.found.row.body);
        let content = self.reader.objects.query(query).await?;

        // Only the end of the gateway's lease lets the body disappear. The key may well exist, so
        // the client must not be told that it does not.
        let gone = || ObjectError::NotReady("the object was replaced during the read".into());
        let content = content.ok_or_else(gone)?;
        self.reader.objects.inner.keeper.learn(content.index);
        self.reader.found.set_content(content);
        Ok(())
    }

    /// Logs the details that the client does not get, and records a new loss for the status.
    fn report(&self, error: &SourceError) {
        let object = self.reader.request.name.to_string();
        tracing::warn!(?object, error = ?error.to_string(),
            "an object that has not been fetched yet cannot be read from its source");

        if let (SourceError::Lost(loss), Some(body)) = (error, self.reader.remote())
            && body.loss != Some(*loss)
        {
            let change = Change::Move(MoveChange {
                bucket: body.bucket.clone(),
                step: MoveStep::NoteLoss {
                    body: body.id,
                    loss: Some(*loss),
                },
            });
            // If the queue is full, the fetch finds the loss later.
            self.reader.objects.inner.bad.try_send(change).ok();
        }
    }
}

/// Returns the next frame that is not empty.
async fn next_bytes(bytes: &mut Box<dyn SourceBytes>) -> Result<Option<Bytes>, SourceError> {
    loop {
        match SourceBytes::next(&mut **bytes).await? {
            Some(frame) if frame.is_empty() => {}
            next => return Ok(next),
        }
    }
}
