//! Restores keys from the history of a bucket.
//!
//! A *history* is the ordered list of a bucket's changes, which also keeps the *body* (the stored
//! content) of each replaced or deleted object. A cursor is a position in that list.
//!
//! Most objects come back with the body that the history keeps, up to a thousand in one commit. But
//! if the bucket now requires encryption or more redundancy than the old body has, that body is
//! rewritten first.

use std::time::Duration;

use ::objects::{ObjectError, StoredBody};
use api::Query;
use domain::change::{Change, FeedChange, Outcome, Refusal};
use domain::encryption::Encryption;
use domain::feed::{Cursor, HOLD_MS, Headroom, KeptChange, Problem, Reversal, Step};
use domain::policy::Redundancy;
use domain::record::ObjectName;
use domain::{BucketName, LogPosition};
use futures_util::{StreamExt, TryStreamExt, stream};
use s3_wire::changes::Cost;
use s3_wire::error::{Code, Result, S3Error};

use super::{Store, attributes, refused, unexpected};
use crate::model::{DecidedAt, NewMarker, Replaced};

/// Lookups that are sent at the same time, so that they share their round trips.
const LOOKUPS_AT_A_TIME: usize = 64;

/// Objects that are written again at the same time, as in the rewrite of a bucket.
const COPIES_AT_A_TIME: usize = 4;

/// One request of a restore.
pub struct BucketRestore<'a> {
    store: &'a Store,
    bucket: &'a BucketName,
    decided_at: DecidedAt,
}

/// A key that the caller may restore.
pub struct KeyToRestore {
    /// The key and its changes.
    pub reversal: Reversal,
    /// The id and the size of the key's old body, if it had one. See [`Replaced::body`].
    pub body: Option<(LogPosition, u64)>,
    /// The encryption that the restored object must get, if its old body is plaintext.
    pub encryption: Option<Encryption>,
}

impl Store {
    /// Returns, for each cursor, what the change before that cursor has replaced. An entry is
    /// `None` if the history no longer has that change.
    pub async fn replaced(
        &self,
        bucket: &BucketName,
        places: Vec<Cursor>,
    ) -> Result<Vec<Option<Replaced>>> {
        let rows = self.query(Query::kept(bucket.clone(), places)).await?;
        let replaced = |kept: KeptChange| {
            let body = kept
                .version
                .as_ref()
                .map(|version| (version.object.body, version.object.size));
            let object = kept
                .version
                .map(|version| attributes::object(kept.row.at, &version));
            Ok(Replaced {
                attributes: object.transpose()?.map(|object| object.attributes),
                envelope: kept.envelope,
                body,
                existed: kept.row.before.is_some(),
                key: kept.row.key,
            })
        };
        rows.into_iter()
            .map(|row| row.map(replaced).transpose())
            .collect()
    }

    /// Begins a restore request. `decided_at` identifies the bucket settings under which the
    /// request was authorized.
    pub fn restore<'a>(
        &'a self,
        bucket: &'a BucketName,
        decided_at: DecidedAt,
    ) -> BucketRestore<'a> {
        BucketRestore {
            store: self,
            bucket,
            decided_at,
        }
    }
}

impl BucketRestore<'_> {
    /// Runs `work` under a *hold*, a renewable request that keeps the history from dropping the
    /// changes after `place`. Ends the hold if `is_last`.
    pub async fn holding<T>(
        &self,
        place: Option<Cursor>,
        is_last: bool,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let Some(place) = place else {
            return work.await;
        };
        let step = |step| self.store.step(self.bucket, step, None);
        step(Step::Hold(place)).await?;
        let renewing = async {
            loop {
                tokio::time::sleep(Duration::from_millis(HOLD_MS / 4)).await;
                // Ignore a failed renewal, because the hold survives two such failures in a row.
                step(Step::Hold(place)).await.ok();
            }
        };
        let done = tokio::select! {
            biased;
            done = work => done?,
            never = renewing => never,
        };
        if is_last {
            // If this fails, the hold expires.
            step(Step::EndHold(place)).await.ok();
        }
        Ok(done)
    }

    /// Returns the cost of restoring each key or the error that prevents it, and the free space
    /// that is available for all keys. Changes nothing.
    pub async fn check(&self, keys: &[KeyToRestore]) -> Result<(Vec<Result<Cost>>, Headroom)> {
        let reversals = keys.iter().map(|key| key.reversal.clone()).collect();
        let forecast = self
            .store
            .query(Query::forecast(self.bucket.clone(), reversals))
            .await?;
        let mut costs = Vec::with_capacity(keys.len());
        for ((key, is_weak), growth) in keys
            .iter()
            .zip(self.are_weak(keys).await?)
            .zip(forecast.keys)
        {
            let copied = key.body.filter(|_| is_weak || key.encryption.is_some());
            let copied_bytes = copied.map_or(0, |(_, size)| size);
            costs.push(
                growth
                    .map(|growth| Cost {
                        growth,
                        copied_bytes,
                    })
                    .map_err(of_key),
            );
        }
        Ok((costs, forecast.headroom))
    }

    /// Gives the keys their earlier state, in order. Returns a result for each.
    pub async fn revert(
        &self,
        keys: &[KeyToRestore],
        marker: NewMarker,
    ) -> Result<Vec<Result<()>>> {
        let weak = keys.iter().zip(self.are_weak(keys).await?);
        let copies: Vec<_> = weak
            .map(|(key, is_weak)| self.strengthen(key, is_weak))
            .collect();
        let mut results: Vec<_> = stream::iter(copies)
            .buffered(COPIES_AT_A_TIME)
            .try_collect()
            .await?;

        let marker = attributes::of_marker(marker);
        let ready: Vec<usize> = (0..keys.len())
            .filter(|nth| results[*nth].is_ok())
            .collect();
        let is_shared = |nth: usize| keys[nth].encryption.is_none();
        let commits: Vec<_> = ready
            .chunk_by(|a, b| is_shared(*a) && is_shared(*b))
            .collect();
        for commit in commits {
            let outcome = if is_shared(commit[0]) {
                let keys = commit
                    .iter()
                    .map(|nth| keys[*nth].reversal.clone())
                    .collect();
                let marker = marker.clone();
                self.store
                    .objects
                    .commit(Change::Feed(FeedChange::Step {
                        bucket: self.bucket.clone(),
                        settings: self.decided_at,
                        step: Step::Revert { keys, marker },
                    }))
                    .await
            } else {
                self.encrypt(&keys[commit[0]]).await
            };

            match outcome {
                Ok(Outcome::Reverted(done)) => {
                    for (nth, done) in commit.iter().zip(done) {
                        results[*nth] = done.map_err(of_key);
                    }
                }
                Ok(other) => return Err(unexpected(&other)),
                Err(error) if !is_shared(commit[0]) && error.is_about_object() => {
                    results[commit[0]] = Err(refused(error))
                }
                // Earlier keys are already committed, so return an error that the S3 service does
                // not retry. After an ordinary refusal, it would repeat the whole request, and then
                // refuse those keys because they have changed.
                Err(error) if commit[0] != ready[0] => {
                    return Err(S3Error::new(Code::ServiceUnavailable, error.to_string()));
                }
                Err(error) => return Err(refused(error)),
            }
        }
        Ok(results)
    }

    /// Returns for each key whether its old body has less redundancy than the bucket now requires.
    async fn are_weak(&self, keys: &[KeyToRestore]) -> Result<Vec<bool>> {
        let policy = self
            .store
            .objects
            .resolve_policy(self.bucket, Redundancy::AsConfigured, None);
        let policy = policy.map_err(refused)?;
        let is_weak = |key: &KeyToRestore| {
            let shared = key.body.filter(|_| key.encryption.is_none());
            async move {
                let Some((body, _)) = shared else {
                    return Ok(false);
                };
                let found = self.store.query(Query::redundancy(body)).await?;
                Ok(policy.is_safer_than(&found))
            }
        };
        let lookups: Vec<_> = keys.iter().map(is_weak).collect();
        stream::iter(lookups)
            .buffered(LOOKUPS_AT_A_TIME)
            .try_collect()
            .await
    }

    /// Rewrites a body in the history that has too little redundancy. The inner error concerns only
    /// this key.
    async fn strengthen(&self, key: &KeyToRestore, is_weak: bool) -> Result<Result<()>> {
        if !is_weak {
            return Ok(Ok(()));
        }
        match self
            .store
            .objects
            .rewrite_kept(self.name_of(key), key.reversal.first)
            .await
        {
            Err(error) if !error.is_about_object() => Err(refused(error)),
            done => Ok(done.map_err(refused)),
        }
    }

    /// Restores a key with an encrypted copy of its plaintext.
    async fn encrypt(&self, key: &KeyToRestore) -> std::result::Result<Outcome, ObjectError> {
        let objects = &self.store.objects;
        let kept = objects
            .open_kept(&self.name_of(key), key.reversal.first)
            .await?
            .version;
        let kept = kept.ok_or_else(|| Problem::Gone.because("the history no longer has it"))?;
        let size = kept.row.object.size;
        let bytes = kept.reader.read(0..size).await?;
        let bytes: crate::model::Body = bytes.map_err(|error| error.to_string()).boxed();

        let mut request = attributes::body_request(self.bucket, Some(size));
        request.encryption.clone_from(&key.encryption);
        let mut built = None;
        let change = |new: &StoredBody| {
            built = new.body.unfinished();
            Change::Feed(FeedChange::RevertAs {
                bucket: self.bucket.clone(),
                settings: self.decided_at,
                key: key.reversal.clone(),
                body: new.body.clone(),
            })
        };
        let (outcome, _) = objects.put_body(request, bytes, change).await?;
        if let (Outcome::Reverted(results), Some(body)) = (&outcome, built)
            && results.iter().any(|result| result.is_err())
        {
            // If the abort fails, the unused new body is still removed when the gateway's lease
            // ends.
            objects.commit(Change::Abort { body }).await.ok();
        }
        Ok(outcome)
    }

    fn name_of(&self, key: &KeyToRestore) -> ObjectName {
        ObjectName {
            bucket: self.bucket.clone(),
            key: key.reversal.key.clone(),
        }
    }
}

fn of_key(refusal: Refusal) -> S3Error {
    match refusal {
        Refusal::Changed => S3Error::new(
            Code::PreconditionFailed,
            "It has a later change, which stays.",
        ),
        refusal => refused(refusal.into()),
    }
}
