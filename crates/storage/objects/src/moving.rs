//! The object service's part in a [move](domain::moving), which takes over a bucket of another
//! store, the *source*.
//!
//! A *remote body* is the content of a version whose bytes are still there. This module creates
//! such bodies, and stores their bytes. The caller chooses what to fetch, reads the source, and
//! verifies the bytes: a stream that ends with an error stores nothing.
//!
//! Fetched bytes replace an original that may be deleted soon. So they are written like those of a
//! rewrite: every copy and shard must be durable, and stripes never fall back to copies.

use std::ops::Range;
use std::sync::Arc;

use api::Query;
use api::damage::{Damage, DamageQuery};
use api::moving::Sources;
use bytes::Bytes;
use domain::change::moving::{MoveChange, MoveStep};
use domain::change::{Change, NewBody, Outcome, Refusal};
use domain::encryption::{Encryption, Envelope};
use domain::level::MOVING_LEVEL;
use domain::moving::freeing::{Verdict, VerdictQuery, Verdicts};
use domain::moving::{
    MAX_BATCH, MoveRefusal, MoveState, NewRemoteBody, RemoteBody, RemotePart, SourceError,
    SourceVersion,
};
use domain::view::Health;
use domain::{BucketName, LogPosition, packets};
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};

use crate::error::{BodyError, ObjectError};
use crate::put::{Rewriting, StoredBody};
use crate::service::Objects;

/// The bytes of an original or of one of its parts. The stream reports a wrong digest at its end.
pub type FetchedBytes<'a> = BoxStream<'a, Result<Bytes, SourceError>>;

/// A part of a remote body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchPart {
    /// Its index, from 0.
    pub index: u16,
    /// Its bytes in the original.
    pub range: Range<u64>,
    /// What an earlier attempt has stored, unless its chunks were lost since.
    pub staged: Option<StagedPart>,
}

/// A part that was fetched, and that no reader sees before [`MoveStep::JoinParts`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StagedPart {
    /// The id of its own body.
    pub body: LogPosition,
    /// The digest that was stored with it.
    pub digest: String,
}

impl Objects {
    /// Lets readers reach the sources of remote bodies. Later calls change nothing.
    pub fn set_sources(&self, sources: Arc<dyn Sources>) {
        self.inner.sources.get_or_init(|| sources);
    }

    /// Returns the sources of remote bodies, once they are set.
    pub fn sources(&self) -> Option<Arc<dyn Sources>> {
        self.inner.sources.get().cloned()
    }

    /// Returns the states of all moves.
    pub fn moves(&self) -> BoxFuture<'_, Result<Vec<MoveState>, ObjectError>> {
        Box::pin(async move {
            if !self.has_level(MOVING_LEVEL).await? {
                return Ok(Vec::new());
            }
            self.query(Query::moves()).await
        })
    }

    /// Begins the move of an existing bucket from the target `source`, unless it has begun.
    pub fn begin_move(
        &self,
        bucket: BucketName,
        source: String,
    ) -> BoxFuture<'_, Result<(), ObjectError>> {
        Box::pin(async move {
            self.check_moving_level().await?;
            let disks = self.query(Query::fetch_space()).await?.disks;
            let space = Vec::from_iter(disks.iter().map(|disk| (disk.node, disk.writable_bytes)));
            let begin = MoveStep::Begin { source, space };
            self.move_step(bucket, begin).await.map(drop)
        })
    }

    /// Commits a step of the move of a bucket.
    pub fn move_step(
        &self,
        bucket: BucketName,
        step: MoveStep,
    ) -> BoxFuture<'_, Result<Outcome, ObjectError>> {
        Box::pin(async move {
            self.check_moving_level().await?;
            self.commit(Change::Move(MoveChange { bucket, step })).await
        })
    }

    /// Returns a verdict on each of at most [`MAX_BATCH`] versions of a bucket's source.
    pub fn verdicts(
        &self,
        bucket: BucketName,
        mut versions: Vec<SourceVersion>,
    ) -> BoxFuture<'_, Result<Verdicts, ObjectError>> {
        Box::pin(async move {
            // A longer list would be cut within a key, whose later versions would look like its
            // oldest ones.
            if versions.len() > MAX_BATCH {
                return Err(ObjectError::Refused(Refusal::TooMany {
                    what: "versions".into(),
                    found: versions.len() as u64,
                    limit: MAX_BATCH as u64,
                }));
            }
            if !self.has_level(MOVING_LEVEL).await? {
                return Ok(Verdicts {
                    verdicts: vec![Verdict::Unknown; versions.len()],
                    ..Verdicts::default()
                });
            }

            let view = self.view();
            let silent = view.nodes.iter().filter(|node| node.health != Health::Up);
            let down = Vec::from_iter(silent.map(|node| node.id));
            let ask = |versions: Vec<SourceVersion>| {
                Query::verdicts(VerdictQuery {
                    bucket: bucket.clone(),
                    versions,
                    down: down.clone(),
                })
            };

            // A response covers at least one key, and can end before any later one.
            let mut all = self.query(ask(versions.clone())).await?;
            let mut judged = all.verdicts.len();
            while judged < versions.len() {
                versions = versions.split_off(judged);
                let more = self.query(ask(versions.clone())).await?;
                if more.url != all.url || more.verdicts.is_empty() {
                    return Err(ObjectError::Refused(Refusal::Changed));
                }
                judged = more.verdicts.len();
                all.verdicts.extend(more.verdicts);
            }
            Ok(all)
        })
    }

    /// Returns the content of a put whose bytes stay at the source for now. `encryption` is what
    /// the put would apply to its bytes.
    pub fn new_remote_body(
        &self,
        version: SourceVersion,
        parts: Vec<RemotePart>,
        encryption: Option<Encryption>,
    ) -> BoxFuture<'_, Result<NewBody, ObjectError>> {
        Box::pin(async move {
            self.check_moving_level().await?;
            let mut envelope = None;
            if let Some(encryption) = &encryption {
                envelope = Some(Envelope {
                    plain_bytes: version.size,
                    ..self.new_envelope(encryption).await?.0
                });
            }
            Ok(NewBody::Remote(Box::new(NewRemoteBody {
                version,
                parts,
                envelope,
            })))
        })
    }

    /// Stores all bytes of a remote body without parts, which thereby becomes an ordinary body.
    pub fn complete_remote<'a>(
        &'a self,
        remote: &'a RemoteBody,
        bytes: FetchedBytes<'a>,
    ) -> BoxFuture<'a, Result<(), ObjectError>> {
        Box::pin(async move {
            let body = remote.id;
            let step = move |content: NewBody| MoveStep::Complete { body, content };
            let length = remote.version.size;
            let stored = self.store_fetched(remote, length, bytes, Box::new(step));
            stored.await.map(drop)
        })
    }

    /// Returns the parts of a remote body that has some, with what earlier attempts have stored.
    pub fn fetch_parts<'a>(
        &'a self,
        remote: &'a RemoteBody,
    ) -> BoxFuture<'a, Result<Vec<FetchPart>, ObjectError>> {
        Box::pin(async move {
            let listed = self.query(Query::parts_of_body(remote.id)).await?;
            let mut parts = Vec::with_capacity(listed.len());
            let mut start = 0;
            for (index, part) in (0..=u16::MAX).zip(listed) {
                parts.push(FetchPart {
                    index,
                    range: start..start + part.size,
                    staged: None,
                });
                start += part.size;
            }

            let staged = self.query(Query::parts(remote.id)).await?;
            for (number, row) in staged {
                let wanted = DamageQuery {
                    body: row.body,
                    first_part: 0,
                    down: Vec::new(),
                };
                let is_readable = self.query(Query::damage(wanted)).await? == Damage::Readable;
                if let Some(part) = parts.get_mut(usize::from(number).wrapping_sub(1)) {
                    part.staged = is_readable.then_some(StagedPart {
                        body: row.body,
                        digest: row.etag,
                    });
                }
            }
            Ok(parts)
        })
    }

    /// Stores the bytes of one part, and returns the id of the part's own body. `digest` is called
    /// after the last byte.
    pub fn stage_remote_part<'a>(
        &'a self,
        remote: &'a RemoteBody,
        part: &'a FetchPart,
        bytes: FetchedBytes<'a>,
        digest: Box<dyn FnOnce() -> String + Send + 'a>,
    ) -> BoxFuture<'a, Result<LogPosition, ObjectError>> {
        Box::pin(async move {
            let step = move |content: NewBody| MoveStep::StagePart {
                body: remote.id,
                index: part.index,
                content,
                digest: digest(),
            };
            let length = part.range.end - part.range.start;
            match self
                .store_fetched(remote, length, bytes, Box::new(step))
                .await?
            {
                Outcome::Body(body) => Ok(body),
                other => Err(ObjectError::NotReady(format!(
                    "unexpected response to a fetched part: {other:?}"
                ))),
            }
        })
    }

    /// Writes `length` bytes of a remote body, and commits the step that refers to them.
    async fn store_fetched<'a>(
        &'a self,
        remote: &'a RemoteBody,
        length: u64,
        bytes: FetchedBytes<'a>,
        step: Box<dyn FnOnce(NewBody) -> MoveStep + Send + 'a>,
    ) -> Result<Outcome, ObjectError> {
        let envelope = remote.envelope.as_ref();
        let rewriting = Rewriting {
            rule: self.rule_of_fetch(remote)?,
            uncompressed_bytes: envelope.map_or(length, |_| packets::stored_length(length)),
            may_compress: true,
        };

        // The upload generates a salt for each attempt, so no key ever encrypts two contents.
        let mut request = rewriting.request(&remote.bucket, length);
        request.encryption = envelope.and_then(|envelope| Encryption::of(envelope, None));

        let rejected = |error| BodyError::Rejected(Box::new(ObjectError::Source(error)));
        let mut bytes = bytes.map_err(rejected).fuse();
        let change = move |stored: &StoredBody| {
            Change::Move(MoveChange {
                bucket: remote.bucket.clone(),
                step: step(stored.body.clone()),
            })
        };
        let upload = self.upload(request, Some(rewriting), &mut bytes, Box::new(change));
        let (outcome, _) = upload.await?;
        Ok(outcome)
    }

    /// Fails while a coordinator could not decode the messages of a move.
    async fn check_moving_level(&self) -> Result<(), ObjectError> {
        if self.has_level(MOVING_LEVEL).await? {
            return Ok(());
        }
        let why =
            format!("a move needs servers of level {MOVING_LEVEL}: upgrade all servers first");
        Err(ObjectError::Refused(Refusal::Move(
            MoveRefusal::OldRelease(why),
        )))
    }
}
