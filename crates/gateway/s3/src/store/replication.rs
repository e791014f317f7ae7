//! Reads and changes the [progress of replication rules](domain::feed::replication), which copy a
//! bucket to a *target* in another store.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::Query;
use domain::feed::Step;
use domain::feed::replication::{FailureQuery, ReplicationStatus, RuleState, RuleStep};
use domain::record::ObjectName;
use domain::{BucketName, LogPosition, ObjectKey};
use iam::Identities;
use platform::sync::Mutex;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::settings::replication::Rule;
use tokio::time::Instant;

use super::{ObjectLookup, Store};
use crate::model::{Bucket, DecidedAt, Object};

/// The time for which a gateway reuses the progress of a bucket's rules.
const CACHE_TTL: Duration = Duration::from_millis(200);

/// A cache of the rules' progress, by bucket. An entry is valid for [`CACHE_TTL`].
#[derive(Default)]
pub(super) struct RuleStateCache(Mutex<HashMap<BucketName, CachedRuleStates>>);

#[derive(Clone)]
struct CachedRuleStates {
    read_at: Instant,
    settings: DecidedAt,
    states: Arc<Vec<RuleState>>,
}

impl Store {
    /// Returns the states of the replication rules of one bucket, or of all buckets.
    pub async fn rule_states(
        &self,
        bucket: Option<&BucketName>,
        failures: FailureQuery,
    ) -> Result<Vec<RuleState>> {
        self.query(Query::replication(bucket.cloned(), failures))
            .await
    }

    /// Changes the progress of a rule. Fails with `OperationAborted` if another gateway works on
    /// the rule, or if the step is outdated.
    pub async fn apply_rule_step(
        &self,
        bucket: &BucketName,
        target: &str,
        step: RuleStep,
    ) -> Result<()> {
        let step = Step::Replicate(target.into(), Box::new(step));
        self.step(bucket, step, None).await?;
        self.rule_states.0.lock().remove(bucket);
        Ok(())
    }

    /// Lets a rule compare all versions with its target again, including those that came from other
    /// sites.
    pub async fn resync(
        &self,
        bucket: &BucketName,
        target: &str,
        decided_at: DecidedAt,
    ) -> Result<()> {
        let step = Step::Replicate(target.into(), Box::new(RuleStep::Resync));
        self.step(bucket, step, decided_at).await?;
        self.rule_states.0.lock().remove(bucket);
        Ok(())
    }

    /// Fails if a replication rule names this target, because the rule could not work without it.
    pub async fn check_target_is_unused(&self, target: &str) -> Result<()> {
        if !self.fresh_directory().await?.has_sites() {
            return Ok(());
        }
        let states = self.rule_states(None, FailureQuery::Nothing).await?;
        let Some(RuleState { bucket, .. }) = states
            .iter()
            .find(|state| state.progress.scope.target == target)
        else {
            return Ok(());
        };
        let message = format!(
            "The bucket {bucket} is replicated to this target. Remove its rule first, with \
             `kvfs bucket replicate {bucket} --to {target} --off`."
        );
        Err(S3Error::new(Code::InvalidBucketState, message))
    }

    /// Returns whether a rule may still need a version that was last changed at `changed_at`.
    pub async fn is_unreplicated(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        key: &[u8],
        changed_at: LogPosition,
    ) -> bool {
        if !bucket.replication.iter().any(|rule| rule.covers(key)) {
            return false;
        }
        let states = self.states_for_key(name, bucket, key).await;
        !states.is_ok_and(|states| {
            states_covering_key(&states, bucket, key)
                .all(|state| state.status(key, changed_at) == ReplicationStatus::Completed)
        })
    }

    /// Returns the value of `x-amz-replication-status` for a version that was written at this site,
    /// or `None` if no rule copies that version. `is_current` is `false` if that is not known.
    pub async fn replication_status(
        &self,
        name: &ObjectName,
        bucket: &Bucket,
        object: &Object,
        is_current: bool,
    ) -> Option<&'static str> {
        let key = name.key.as_bytes();
        if !bucket.replication.iter().any(|rule| rule.covers(key)) {
            return None;
        }
        let status = self.status_of(name, bucket, object, is_current).await;
        Some(match status.unwrap_or(Some(ReplicationStatus::Pending))? {
            ReplicationStatus::Completed => "COMPLETED",
            ReplicationStatus::Pending => "PENDING",
            ReplicationStatus::Failed => "FAILED",
        })
    }

    async fn status_of(
        &self,
        name: &ObjectName,
        bucket: &Bucket,
        object: &Object,
        mut is_current: bool,
    ) -> Result<Option<ReplicationStatus>> {
        let key = name.key.as_bytes();
        let states = self.states_for_key(&name.bucket, bucket, key).await?;
        if !is_current && states.iter().any(gets_only_current) {
            let (_, lookup) = self.find_with(name, None, false).await?;
            if let ObjectLookup::Object(current) = lookup {
                is_current = current.object.number == object.number;
            }
        }
        Ok(states_covering_key(&states, bucket, key)
            .filter(|state| is_current || !gets_only_current(state))
            .map(|state| state.status(key, object.origin.changed_at))
            .max())
    }

    /// Returns the states of the bucket's rules, from which the replication status of this key
    /// follows.
    async fn states_for_key(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        key: &[u8],
    ) -> Result<Arc<Vec<RuleState>>> {
        let cached = self.rule_states.0.lock().get(name).cloned();
        if let Some(cached) = cached
            && cached.settings == bucket.changed_at
            && cached.read_at.elapsed() < CACHE_TTL
        {
            return Ok(cached.states);
        }

        let read_at = Instant::now();
        let key = ObjectKey::parse(key).map_err(|_| Code::InternalError)?;
        let states = Arc::new(
            self.rule_states(Some(name), FailureQuery::OfKey(key))
                .await?,
        );
        // Cache the states only if they are valid for all object keys. They are not in two cases:
        //
        // - A rule has failed to copy some keys. The query above has fetched only the failure of
        //   this key.
        // - A target keeps no versions. A delete can then make an older version current, and so
        //   pending again, at any moment.
        if states
            .iter()
            .all(|state| state.progress.failed_key_count == 0 && !gets_only_current(state))
        {
            let mut cache = self.rule_states.0.lock();
            cache.retain(|_, cached| cached.read_at.elapsed() < CACHE_TTL);
            cache.insert(
                name.clone(),
                CachedRuleStates {
                    read_at,
                    settings: bucket.changed_at,
                    states: states.clone(),
                },
            );
        }
        Ok(states)
    }
}

/// Returns the states of the targets to which a key is replicated. A state knows only the common
/// prefix of all rules for its target, so the exact prefixes are taken from the bucket's settings.
fn states_covering_key<'a>(
    states: &'a [RuleState],
    bucket: &'a Bucket,
    key: &'a [u8],
) -> impl Iterator<Item = &'a RuleState> {
    states.iter().filter(move |state| {
        let scope = &state.progress.scope;
        key.starts_with(scope.prefix.as_bytes())
            && Rule::merged(&bucket.replication, &scope.target).is_some_and(|rule| rule.covers(key))
    })
}

fn gets_only_current(state: &RuleState) -> bool {
    state.progress.peer.is_some() && !state.progress.has_versions()
}
