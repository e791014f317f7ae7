//! Fetches one *remote body*: reads its *original* from the source, verifies the bytes, and stores
//! them.
//!
//! If the source's ETag or checksum confirms the bytes, one read is enough. Otherwise two reads
//! must agree. The first of them is only hashed, because an upload cannot pause for a second read.
//! Bytes that contradict the source's digest are stored too, and logged: they are all that the
//! source has, so its original can be freed without a loss.
//!
//! A body with parts is stored part by part, each with its digest, so that any gateway can continue
//! it. Readers see these *staged* parts only once all of them are verified and joined.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use domain::LogPosition;
use domain::change::Outcome;
use domain::change::moving::MoveStep;
use domain::moving::{RemoteBody, SourceError};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use objects::{FetchPart, ObjectError};
use transfer::source::{Digest, Digester, Proof, Reading, Source};

use crate::failure::{Failure, Result};
use crate::gateway::Gateway;
use crate::stalls::Work;

/// Maximum number of parts of one body that are fetched at the same time. An import has four.
const PARTS_AT_ONCE: usize = 8;

/// The fetch of one body.
pub(crate) struct Fetch {
    pub gateway: Arc<Gateway>,
    pub body: RemoteBody,
    /// The gateway's lease when it read the description of the body.
    pub lease: LogPosition,
    /// Whether this gateway is the worker of the move, and so may exceed its share of the space.
    pub is_worker: bool,
    /// Whether the gateway has claimed the body.
    pub is_claimed: bool,
}

/// What the end of a fetch means for the next ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    Stored,
    /// This body was not stored, for a reason that says nothing about the others.
    Skipped,
    /// The source or this store has a fault at which other fetches would fail too.
    Fault,
}

/// A part whose bytes are on the disks.
struct Staged {
    part: FetchPart,
    /// The id of the part's own body.
    id: LogPosition,
    digest: Digest,
}

impl Fetch {
    /// Fetches the body, and records the result for the status.
    pub fn run(mut self) -> BoxFuture<'static, Ended> {
        Box::pin(async move {
            let Err(failure) = self.fetch().await else {
                self.gateway.note(&self.body.bucket, Work::Fetch, None);
                return Ended::Stored;
            };
            let (failure, ended) = self.examine(failure).await;
            self.give_up(&failure).await;
            ended
        })
    }

    async fn fetch(&mut self) -> Result<()> {
        let source = self.gateway.clients.get(&self.body.source).await?;
        if self.body.has_parts {
            self.fetch_in_parts(&source).await
        } else {
            self.fetch_whole(&source).await
        }
    }

    async fn fetch_whole(&self, source: &Source) -> Result<()> {
        let original = &self.body.version;
        let size = original.size;
        let bytes = self.gateway.stored_bytes(&self.body.bucket, size)?;
        let _space = self.gateway.take_space(bytes, self.is_worker).await?;
        let _stream = self.gateway.take_stream().await;

        let mut reading = self.read(source, 0..size).await?;
        let proof = Proof::of(&original.etag, reading.headers(), 1);
        if proof != Proof::Nothing {
            let is_confirmed = |digest: Digest| proof.confirms(&[(digest, size)]);
            let completed = self.complete(reading, proof.digester(), Box::new(is_confirmed));
            match completed.await {
                Err(Failure::Source(SourceError::Corrupt)) => {}
                result => return result,
            }
            reading = self.read(source, 0..size).await?;
        }

        // The last read gets the digests of the proof too, because the first may have been damaged.
        let first = reading.digest(proof.digester()).await?;
        let reading = self.read(source, 0..size).await?;
        let digester = proof.digester();
        let agrees = move |second: Digest| {
            let agrees = second.agrees_with(&first);
            if agrees {
                self.log_contradiction(&proof, &[(second, size)]);
            }
            agrees
        };
        self.complete(reading, digester, Box::new(agrees)).await
    }

    /// Warns if the parts on which two reads agree do not match the source's own digest. Call it
    /// before the commit, so that no crash can keep the object out of the log.
    fn log_contradiction(&self, proof: &Proof, parts: &[(Digest, u64)]) {
        if proof.is_binding() && !proof.confirms(parts) {
            let original = &self.body.version;
            tracing::warn!(bucket = %self.body.bucket, key = ?original.key,
                source_version = ?original.listed_id(), parts = parts.len(),
                "an object does not match its ETag or checksum at the source, which sends the same \
                 bytes in each read; storing them as they are");
        }
    }

    /// Stores all bytes of the body, if `accept` agrees to their digest.
    async fn complete<'a>(
        &'a self,
        reading: Reading,
        digester: Digester,
        accept: Box<dyn FnOnce(Digest) -> bool + Send + 'a>,
    ) -> Result<()> {
        self.check_lease()?;
        let bytes = reading.checked(digester, accept);
        let objects = &self.gateway.objects;
        Ok(objects.complete_remote(&self.body, bytes).await?)
    }

    async fn fetch_in_parts(&mut self, source: &Source) -> Result<()> {
        let gateway = self.gateway.clone();
        let parts = gateway.objects.fetch_parts(&self.body).await?;
        if parts.is_empty() {
            return Err(Failure::Outdated);
        }
        let original = &self.body.version;
        let headers = source.describe(self.body.bucket.as_str(), original).await?;
        let proof = Proof::of(&original.etag, &headers, parts.len());

        let mut staged = Vec::with_capacity(parts.len());
        let mut missing = Vec::new();
        for mut part in parts {
            match part.staged.take() {
                Some(earlier) => staged.push(Staged {
                    part,
                    id: earlier.body,
                    digest: Digest::from_text(&earlier.digest),
                }),
                None => missing.push(part),
            }
        }

        // Take the space for all parts at once. Otherwise the parts of several bodies could fill
        // the drives, and none of their originals could ever be freed.
        let length: u64 = missing.iter().map(length_of).sum();
        let bytes = gateway.stored_bytes(&self.body.bucket, length)?;
        let _space = gateway.take_space(bytes, self.is_worker).await?;

        // A fetch without a claim tests whether a fault has ended. One part is enough for that, and
        // the rest can take hours, in which no other gateway should repeat it.
        if !self.is_claimed
            && let Some(part) = missing.pop()
        {
            staged.push(self.stage(source, part, proof.digester(), None).await?);
            self.claim().await?;
        }

        let this = &*self;
        let proof = &proof;
        let stage = move |part: FetchPart| this.stage(source, part, proof.digester(), None);
        let staging = stream::iter(missing).map(stage);
        let more: Vec<Staged> = staging
            .buffer_unordered(PARTS_AT_ONCE)
            .try_collect()
            .await?;
        staged.extend(more);
        staged.sort_by_key(|staged| staged.part.index);
        this.join(source, staged, proof).await
    }

    /// Verifies all parts, and makes the body consist of them.
    async fn join(&self, source: &Source, mut staged: Vec<Staged>, proof: &Proof) -> Result<()> {
        let digest = |staged: &Staged| (staged.digest.clone(), length_of(&staged.part));
        let digests = Vec::from_iter(staged.iter().map(digest));
        if !proof.confirms(&digests) {
            let confirm = move |staged: Staged| self.read_again(source, staged, proof);
            let confirming = stream::iter(staged).map(confirm);
            staged = confirming.buffered(PARTS_AT_ONCE).try_collect().await?;
            self.log_contradiction(proof, &Vec::from_iter(staged.iter().map(digest)));
        }

        self.check_lease()?;
        let step = MoveStep::JoinParts {
            body: self.body.id,
            parts: staged.iter().map(|staged| staged.id).collect(),
        };
        self.gateway.commit(&self.body.bucket, step).await.map(drop)
    }

    /// Returns a part whose stored bytes agree with another read.
    fn read_again<'a>(
        &'a self,
        source: &'a Source,
        staged: Staged,
        proof: &'a Proof,
    ) -> BoxFuture<'a, Result<Staged>> {
        Box::pin(async move {
            let stream = self.gateway.take_stream().await;
            let reading = self.read(source, staged.part.range.clone()).await?;
            let second = reading.digest(proof.digester()).await?;
            drop(stream);
            if second.agrees_with(&staged.digest) {
                return Ok(staged);
            }

            // Either read may be the damaged one. A third read replaces the first, if it agrees
            // with the second.
            self.stage(source, staged.part, proof.digester(), Some(second))
                .await
        })
    }

    /// Stores a part. With `expected`, it fails unless the bytes have that digest.
    fn stage<'a>(
        &'a self,
        source: &'a Source,
        part: FetchPart,
        digester: Digester,
        expected: Option<Digest>,
    ) -> BoxFuture<'a, Result<Staged>> {
        Box::pin(async move {
            let gateway = &self.gateway;
            let _stream = gateway.take_stream().await;
            // Clients may have taken the space since the fetch of this body began.
            let bytes = gateway.stored_bytes(&self.body.bucket, length_of(&part))?;
            let usable_bytes = gateway.budget.lock().usable_bytes();
            if bytes > usable_bytes {
                return Err(Failure::NoSpace);
            }

            let reading = self.read(source, part.range.clone()).await?;
            self.check_lease()?;
            let found = OnceLock::<Digest>::new();
            let accept = |digest: Digest| {
                let is_expected = |expected: &Digest| expected.agrees_with(&digest);
                expected.as_ref().is_none_or(is_expected) && found.set(digest).is_ok()
            };
            let text = || found.get().map(Digest::to_string).unwrap_or_default();
            let frames = reading.checked(digester, Box::new(accept));
            let objects = &gateway.objects;
            let staging = objects.stage_remote_part(&self.body, &part, frames, Box::new(text));
            let id = staging.await?;

            gateway.note(&self.body.bucket, Work::Fetch, None);
            let digest = found.get().cloned();
            let digest = digest.expect("the last frame of a part follows its digest");
            Ok(Staged { part, id, digest })
        })
    }

    async fn read(&self, source: &Source, range: Range<u64>) -> Result<Reading> {
        let bucket = self.body.bucket.as_str();
        Ok(source.read(bucket, &self.body.version, range).await?)
    }

    /// Fails if the gateway has another lease by now. The metadata may then have been restored, and
    /// the id of the body may name another content.
    fn check_lease(&self) -> Result<()> {
        if self.gateway.objects.lease() == Some(self.lease) {
            Ok(())
        } else {
            Err(Failure::Outdated)
        }
    }

    async fn claim(&mut self) -> Result<()> {
        let ids = vec![self.body.id];
        let step = MoveStep::Claim(ids.clone());
        let outcome = self.gateway.commit(&self.body.bucket, step).await?;
        self.is_claimed = matches!(outcome, Outcome::Claimed(claimed) if claimed == ids);
        if self.is_claimed {
            Ok(())
        } else {
            Err(Failure::Outdated)
        }
    }

    /// Records a failure, and leaves the body to any gateway.
    async fn give_up(&self, failure: &Failure) {
        let RemoteBody { id, bucket, .. } = &self.body;
        let key = &self.body.version.key;
        tracing::debug!(%bucket, ?key, ?failure, "a fetch has failed, will retry");
        if let Some(stall) = failure.stall() {
            self.gateway.note(bucket, Work::Fetch, Some(stall));
        }

        // If one of these commits fails, this gateway finds the body again in its next pass.
        if let Failure::Source(SourceError::Lost(loss)) = failure {
            let step = MoveStep::NoteLoss {
                body: *id,
                loss: Some(*loss),
            };
            if self.gateway.commit(bucket, step).await.is_ok() {
                tracing::warn!(%bucket, ?key, ?loss, "the source of a move lacks an object");
            }
        }
        if self.is_claimed {
            let step = MoveStep::Unclaim(vec![*id]);
            self.gateway.commit(bucket, step).await.ok();
        }
    }

    /// Finds out whether other fetches would fail in the same way. A failure of the source that
    /// concerns only this body gets its name, which the operator needs.
    async fn examine(&self, failure: Failure) -> (Failure, Ended) {
        let ended = match &failure {
            Failure::Outdated
            | Failure::NoSpace
            | Failure::Source(SourceError::Lost(_) | SourceError::Corrupt)
            | Failure::Store(ObjectError::Key(_)) => Ended::Skipped,
            Failure::Store(_) => Ended::Fault,
            Failure::Source(error) => {
                let (bucket, original) = (self.body.bucket.as_str(), &self.body.version);
                if let Ok(source) = self.gateway.clients.get(&self.body.source).await
                    && let Some(named) = source.single_failure(bucket, original, error).await
                {
                    return (Failure::Source(named), Ended::Skipped);
                }
                Ended::Fault
            }
        };
        (failure, ended)
    }
}

fn length_of(part: &FetchPart) -> u64 {
    part.range.end - part.range.start
}
