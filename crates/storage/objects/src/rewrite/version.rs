//! Stores one version again, for the rewrite of a bucket or for a restore. The new form has another
//! redundancy, or is compressed.
//!
//! The version gets a new *body*, which is its list of chunks or stripes.

use api::reads::BodyRedundancy;
use api::{MetaError, Query};
use datapath::WriteError;
use domain::LogPosition;
use domain::change::rewrite::{MAX_SWAPPED, Rewrite, RewriteStep, RewrittenVersion};
use domain::change::{Change, FeedChange, Outcome, Refusal};
use domain::feed::Cursor;
use domain::form::{BodyLength, Form};
use domain::record::ObjectName;
use domain::version::VersionId;
use futures_util::{StreamExt, TryStreamExt};

use crate::error::ObjectError;
use crate::get::{ObjectReader, StoredPart};
use crate::policy::ResolvedPolicy;
use crate::put::{Rewriting, StoredBody};
use crate::service::Objects;

/// Maximum number of attempts to rewrite one version.
const ATTEMPTS: usize = 3;

/// The metadata row that refers to the body being rewritten.
#[derive(Clone, Copy)]
pub(super) enum Holder {
    /// The row of the version itself. Only the rewrite that began at this log position may change
    /// it.
    Version(VersionId, LogPosition),
    /// The change just before this position in the bucket's history. That change keeps the version
    /// that it has replaced.
    Change(Cursor),
}

/// The work on one version.
pub(super) struct Task<'a> {
    pub objects: &'a Objects,
    pub name: ObjectName,
    pub holder: Holder,
    pub policy: ResolvedPolicy,
    /// Whether bodies are compressed, if an upload of their bytes would be.
    pub compresses: bool,
    /// Whether a new body may use the free space that the disks keep in reserve, provided that it
    /// takes less space than the old one.
    pub may_borrow: bool,
    /// Whether all buckets are being compressed, so that no bucket keeps the uncompressed chunks.
    pub compresses_all: bool,
}

/// How one body is written again.
#[derive(Clone, Copy)]
struct Work {
    may_compress: bool,
    /// Whether the new body frees more space than it takes.
    saves_space: bool,
}

impl Task<'_> {
    /// Rewrites the version if it needs that, and returns whether it did.
    pub async fn run(&self) -> Result<bool, ObjectError> {
        let mut outcome = Ok(false);
        for _ in 0..ATTEMPTS {
            let mut staged = Vec::new();
            outcome = self.attempt(&mut staged).await;
            for (_, body) in staged {
                // If the abort fails, the body is removed when this gateway's lease (its session
                // with the coordinators) ends.
                let _ = self.objects.commit(Change::Abort { body }).await;
            }
            if let Ok(_)
            | Err(
                ObjectError::Refused(Refusal::Changed)
                | ObjectError::Write(WriteError::Full { .. }),
            ) = outcome
            {
                break;
            }
        }
        outcome
    }

    /// Makes one attempt. Afterwards, `staged` has the bodies that were written but not committed.
    async fn attempt(&self, staged: &mut Vec<(u16, LogPosition)>) -> Result<bool, ObjectError> {
        let known = Some(api::reads::NO_SETTINGS);
        let name = &self.name;
        let opened = match self.holder {
            Holder::Version(id, _) => self.objects.open_version(name, Some(id), known).await?,
            Holder::Change(place) => self.objects.open_kept(name, place).await?,
        };
        let Some(version) = opened.version.filter(|version| version.row.object.size > 0) else {
            return Ok(false);
        };
        // A remote body needs no work if its fetch gives it this redundancy. Otherwise it counts as
        // a failure below, so that the operator repeats the rewrite after the fetch.
        if let Some(remote) = version.reader.remote()
            && self.objects.rule_of_fetch(remote)? == self.policy.rule()
        {
            return Ok(false);
        }

        let mut of = RewrittenVersion {
            name: name.clone(),
            at: version.at,
            body: version.row.object.body,
        };
        let bodies = version.reader.stored_parts().await?;
        let copies = self
            .policy
            .scheme
            .map_or(self.policy.copies, |scheme| scheme.small_copies());

        let mut has_changed = false;
        for (index, old) in (0_u16..).zip(&bodies) {
            let part = &old.part;
            let redundancy = || self.objects.query(Query::redundancy(part.body));
            let found = redundancy().await?;
            if let Some(work) = self.work(&version.reader, old, &found).await? {
                match self.stage(&version.reader, old, work).await {
                    // Commit the parts that are done, because that frees space for the remaining
                    // parts.
                    Err(error @ ObjectError::Write(_)) if !staged.is_empty() => {
                        self.swap(&mut of, staged).await?;
                        return Err(error);
                    }
                    body => staged.push((index, body?)),
                }
            } else if found.fewest_copies.is_some_and(|fewest| fewest > copies) {
                self.lower(&of, (index, part.body), copies).await?;
                has_changed |= redundancy().await? != found;
            }

            let is_last = usize::from(index) + 1 == bodies.len();
            if staged.len() == MAX_SWAPPED || is_last && !staged.is_empty() {
                self.swap(&mut of, staged).await?;
                has_changed = true;
            }
        }
        Ok(has_changed)
    }

    async fn swap(
        &self,
        of: &mut RewrittenVersion,
        staged: &mut Vec<(u16, LogPosition)>,
    ) -> Result<(), ObjectError> {
        let swap = RewriteStep::Swap {
            of: of.clone(),
            bodies: staged.clone(),
        };
        of.body = body_of(self.step(swap).await?)?;
        staged.clear();
        Ok(())
    }

    /// Returns how a body is written again, or `None` if it can stay.
    async fn work(
        &self,
        reader: &ObjectReader,
        old: &StoredPart,
        found: &BodyRedundancy,
    ) -> Result<Option<Work>, ObjectError> {
        let objects = self.objects;
        let may_compress = self.compresses && objects.may_compress(&self.name.bucket, old).await?;
        let saves_space = if !self.policy.is_met_for(found, old.length) {
            self.saves_space(found, old.length)
        } else if may_compress
            && !objects.is_content_defined(old).await?
            && objects.shrinks(reader, old).await?
        {
            self.compresses_all
        } else {
            return Ok(None);
        };
        Ok(Some(Work {
            may_compress,
            saves_space,
        }))
    }

    /// Writes the stored bytes of a body again, and returns the new one.
    async fn stage(
        &self,
        reader: &ObjectReader,
        old: &StoredPart,
        work: Work,
    ) -> Result<LogPosition, ObjectError> {
        let StoredPart { part, length, .. } = old;
        let bytes = reader.read_stored(vec![part.clone()], 0..part.size).await?;
        let mut bytes = bytes.map_err(|error| error.to_string().into()).fuse();
        let rewriting = Rewriting {
            rule: self.policy.rule(),
            uncompressed_bytes: length.uncompressed,
            may_compress: work.may_compress,
        };
        let request = rewriting.request(&self.name.bucket, part.size);
        let stage = |new: &StoredBody| {
            let (body, size) = (new.body.clone(), new.size);
            self.change(RewriteStep::Stage { body, size })
        };
        let mut objects = self.objects.clone();
        objects.uses_reserve = self.may_borrow && work.saves_space;
        let staged = objects.upload(request, Some(rewriting), &mut bytes, Box::new(stage));
        body_of(staged.await?.0)
    }

    /// Returns whether a body takes less space in its new form than in the `old` one.
    fn saves_space(&self, old: &BodyRedundancy, length: BodyLength) -> bool {
        let old = match old.schemes.first() {
            Some(scheme) => Form::Stripes(*scheme),
            None => Form::Copies(old.fewest_copies.unwrap_or(0)),
        };
        self.policy.rule().form(length).cost() < old.cost()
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
        let bucket = self.name.bucket.clone();
        match self.holder {
            Holder::Version(_, id) => Change::Rewrite(Rewrite { bucket, id, step }),
            Holder::Change(place) => Change::Feed(FeedChange::Rewrite {
                bucket,
                place,
                step,
            }),
        }
    }
}

fn body_of(outcome: Outcome) -> Result<LogPosition, ObjectError> {
    match outcome {
        Outcome::Body(body) => Ok(body),
        _ => Err(unexpected()),
    }
}

fn unexpected() -> ObjectError {
    ObjectError::NotReady("the coordinator sent an unexpected response".into())
}
