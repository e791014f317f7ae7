//! Gives the existing objects of a bucket the redundancy of its policy (see
//! [`domain::change::rewrite`]).
//!
//! The bytes pass through this gateway, within its budget of memory, a few objects at a time.

use std::time::Duration;

use api::{MetaError, Query};
use domain::change::rewrite::{MAX_SWAPPED, Rewrite, RewriteRow, RewriteStep, RewrittenVersion};
use domain::change::{Change, Outcome, Refusal};
use domain::policy::Redundancy;
use domain::record::ObjectName;
use domain::version::{Entry, ListRequest, Listed, PartRef, VersionId};
use domain::{BucketName, LogPosition, ObjectKey};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::error::ObjectError;
use crate::get::ObjectReader;
use crate::policy::ResolvedPolicy;
use crate::put::{BodyRequest, StoredBody};
use crate::service::Objects;

/// Versions between two saves of the progress.
const PAGE: usize = 64;
/// Versions that are written at the same time. A guess: enough for the latency of small ones, and
/// few enough to leave most of a gateway to its clients.
const AT_A_TIME: usize = 4;
/// Attempts for one version.
const ATTEMPTS: usize = 3;
/// Time between two looks at rewrites that are not done.
const LOOK_EVERY: Duration = Duration::from_secs(2);

impl Objects {
    /// Works on the rewrites of buckets whenever there are any. Never returns.
    pub fn follow_rewrites(&self) -> BoxFuture<'static, ()> {
        let objects = self.clone();
        Box::pin(async move {
            let mut view = objects.views();
            loop {
                let revision = view.borrow().keys_revision;
                let is_left = objects.rewrite_buckets().await.unwrap_or_else(|error| {
                    tracing::debug!(%error, "a rewrite was interrupted, will continue");
                    true
                });
                if is_left {
                    tokio::time::sleep(LOOK_EVERY).await;
                } else {
                    // `objects` owns the sender.
                    drop(view.wait_for(|view| view.keys_revision != revision).await);
                }
            }
        })
    }

    /// Completes the rewrites on which no other gateway works. Returns whether there were any at
    /// all.
    pub fn rewrite_buckets(&self) -> BoxFuture<'_, Result<bool, ObjectError>> {
        Box::pin(async move {
            let all = self.query(Query::rewrites()).await?;
            for (bucket, row) in &all {
                // Otherwise the view is older than the rewrite.
                if self.policy(bucket).keep == row.keep {
                    let policy = self.resolve_policy(bucket, row.keep, None)?;
                    let job = Job {
                        objects: self,
                        bucket,
                        row,
                        policy,
                    };
                    match job.run().await {
                        Ok(()) | Err(ObjectError::Refused(Refusal::Changed)) => {}
                        Err(error) => return Err(error),
                    }
                }
            }
            Ok(!all.is_empty())
        })
    }
}

/// The rewrite of one bucket.
struct Job<'a> {
    objects: &'a Objects,
    bucket: &'a BucketName,
    row: &'a RewriteRow,
    policy: ResolvedPolicy,
}

impl Job<'_> {
    /// Fails with [`Refusal::Changed`] if the rewrite was stopped, or another gateway has it.
    async fn run(&self) -> Result<(), ObjectError> {
        let mut progress = self.row.progress.clone();
        loop {
            self.step(RewriteStep::Save(progress.clone())).await?;
            if progress.is_done {
                let (bucket, versions, failed) = (self.bucket, progress.rewritten, progress.failed);
                tracing::info!(%bucket, versions, failed, "rewrote the objects of a bucket");
                return Ok(());
            }

            let (after, after_place) = progress.after.clone().unzip();
            let browse = ListRequest {
                what: Listed::Versions,
                prefix: Vec::new(),
                delimiter: Vec::new(),
                after: after.unwrap_or_default(),
                after_place,
                limit: PAGE,
            };
            let query = Query::browse(self.bucket.clone(), browse);
            let page = self.objects.query(query).await?;
            let mut versions = Vec::new();
            for entry in page.entries {
                if let Entry::Version { key, at, row, .. } = entry {
                    let name = ObjectKey::parse(&key).ok().map(|key| ObjectName {
                        bucket: self.bucket.clone(),
                        key,
                    });
                    let name = name.filter(|_| !row.info.is_marker);
                    versions.extend(name.map(|name| (name, row.id(at), row.object.size)));
                    progress.after = Some((key, at));
                }
            }

            let mut results = stream::iter(versions)
                .map(|(name, id, size)| async move { (self.attempts(&name, id).await, name, size) })
                .buffer_unordered(AT_A_TIME);
            while let Some((result, name, size)) = results.next().await {
                progress.checked += 1;
                match result {
                    Ok(false) => {}
                    Ok(true) => {
                        progress.rewritten += 1;
                        progress.bytes += size;
                    }
                    // These say nothing about the object, so its page is repeated later.
                    Err(
                        error @ (ObjectError::Refused(Refusal::Changed | Refusal::LeaseGone)
                        | ObjectError::Meta(_)
                        | ObjectError::NotReady(_)),
                    ) => return Err(error),
                    Err(error) => {
                        let object = name.to_string();
                        tracing::warn!(?object, %error, "an object was not rewritten");
                        progress.failed += 1;
                        progress.last_error = Some(format!("{name}: {error}"));
                    }
                }
            }
            progress.is_done = !page.more;
        }
    }

    async fn attempts(&self, name: &ObjectName, id: VersionId) -> Result<bool, ObjectError> {
        let mut outcome = Ok(false);
        for _ in 0..ATTEMPTS {
            let mut staged = Vec::new();
            outcome = self.version(name, id, &mut staged).await;
            for (_, body) in staged {
                // If this fails, the body ends with the lease.
                let _ = self.objects.commit(Change::Abort { body }).await;
            }
            if let Ok(_) | Err(ObjectError::Refused(Refusal::Changed)) = outcome {
                break;
            }
        }
        outcome
    }

    /// Rewrites a version if it needs that, and returns whether it did. Leaves in `staged` what was
    /// written but not committed.
    async fn version(
        &self,
        name: &ObjectName,
        id: VersionId,
        staged: &mut Vec<(u16, LogPosition)>,
    ) -> Result<bool, ObjectError> {
        let known = Some(api::reads::NO_SETTINGS);
        let opened = self.objects.open_version(name, Some(id), known).await?;
        let Some(version) = opened.version.filter(|it| it.row.object.size > 0) else {
            return Ok(false);
        };
        let mut of = RewrittenVersion {
            name: name.clone(),
            at: version.at,
            body: version.row.object.body,
        };
        let bodies = version.reader.stored_bodies().await?;
        let copies = self
            .policy
            .scheme
            .map_or(self.policy.copies, |it| it.small_copies());

        let mut has_changed = false;
        for (index, part) in (0..).zip(&bodies) {
            let redundancy = || self.objects.query(Query::redundancy(part.body));
            let found = redundancy().await?.ok_or_else(unexpected)?;
            if !self.policy.is_met_by(&found) {
                staged.push((index, self.stage(&version.reader, part).await?));
            } else if found.fewest_copies.is_some_and(|fewest| fewest > copies) {
                self.lower(&of, (index, part.body), copies).await?;
                has_changed |= redundancy().await? != Some(found);
            }

            let is_last = usize::from(index) + 1 == bodies.len();
            if staged.len() == MAX_SWAPPED || is_last && !staged.is_empty() {
                let (old, bodies) = (of.clone(), staged.clone());
                of.body = body_of(self.step(RewriteStep::Swap { of: old, bodies }).await?)?;
                staged.clear();
                has_changed = true;
            }
        }
        Ok(has_changed)
    }

    /// Writes the stored bytes of a body again, and returns the new one.
    async fn stage(
        &self,
        reader: &ObjectReader,
        old: &PartRef,
    ) -> Result<LogPosition, ObjectError> {
        let bytes = reader.read_stored(vec![old.clone()], 0..old.size).await?;
        let bytes = bytes.map_err(|error| error.to_string());
        let request = BodyRequest {
            bucket: self.bucket.clone(),
            length: Some(old.size),
            keep: self
                .policy
                .scheme
                .map_or(Redundancy::Copies(self.policy.copies), Redundancy::Stripes),
            write_quorum: None,
            chunk_mode: self
                .policy
                .scheme
                .map(|_| domain::chunking::ChunkMode::Fixed),
            encryption: None,
        };
        let stage = |new: &StoredBody| {
            let (body, size) = (new.body.clone(), new.size);
            self.change(RewriteStep::Stage { body, size })
        };
        body_of(self.objects.put_body(request, bytes, stage).await?.0)
    }

    async fn lower(
        &self,
        of: &RewrittenVersion,
        (part, body): (u16, LogPosition),
        copies: u8,
    ) -> Result<(), ObjectError> {
        for extent in 0.. {
            match self.objects.inner.meta.extent(body, extent).await {
                Err(MetaError::NotFound) => break,
                found => found?,
            };
            let of = of.clone();
            self.step(RewriteStep::Lower {
                of,
                part,
                extent,
                copies,
            })
            .await?;
        }
        Ok(())
    }

    async fn step(&self, step: RewriteStep) -> Result<Outcome, ObjectError> {
        self.objects.commit(self.change(step)).await
    }

    fn change(&self, step: RewriteStep) -> Change {
        Change::Rewrite(Rewrite {
            bucket: self.bucket.clone(),
            id: self.row.id,
            step,
        })
    }
}

fn body_of(outcome: Outcome) -> Result<LogPosition, ObjectError> {
    match outcome {
        Outcome::Body(body) => Ok(body),
        _ => Err(unexpected()),
    }
}

fn unexpected() -> ObjectError {
    ObjectError::NotReady("the coordinator has answered another request".into())
}
