//! Runs the replication rules of all buckets inside a gateway.
//!
//! A rule copies a bucket to a *target* in another store, or *site*. It has a cursor in the
//! bucket's *feed*, the ordered list of its changes. One gateway claims that cursor under its
//! lease, and works in bounded [rounds]. A round sends the next changes, continues the comparison
//! of the existing objects, and tries some failed keys again. All progress is in the metadata, so
//! another gateway continues if the lease expires. A client's put never waits for replication.
//!
//! A kvfs bucket with versioning gets every version with its id (`versions`). Any other target gets
//! the current objects (`current_objects`).
//!
//! **Guarantee:** the cursor passes a change only if the target has that change, or if the same
//! commit records its key as failed.

mod contact;
mod current_objects;
mod new_target;
mod target_detection;
mod versions;
mod worker;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Duration;

use client::{Connector, Endpoint};
use domain::feed::ChangeKind;
use domain::feed::replication::{FailureQuery, RuleState, RuleStep};
use domain::feed::sites::Difference;
use domain::version::number::VersionNumber;
use domain::version::{ListRequest, VersionId};
use domain::{BucketName, ObjectKey};
use futures_util::future::BoxFuture;
use iam::Identities;
use iam::targets::Site;
use platform::sync::Mutex;
use platform::{Clock, Entropy};
use s3::model::Bucket;
use s3::replicas::Reply;
use s3::replicas::comparison::ComparisonPurpose;
use s3::store::rounds::{self, Follower, Pair, Pending};
use s3::store::{LocalVersion, Store, TargetClient};
use s3_wire::error::{Code, S3Error};
use s3_wire::settings::replication::Rule;
use transfer::copier::Job;
use transfer::remote::{Bandwidths, Credentials, Remote, Settings, connector_to_target};
use transfer::{Options, Result, Transfer, TransferError, stamp};

use self::worker::Worker;

/// The time after which a request without any progress has failed.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The interval at which a long round checks that it is still wanted.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Returns a connector to the S3 service of this process, which may read the given bucket.
pub type SourceConnector = dyn Fn(&BucketName) -> Arc<dyn Connector> + Send + Sync;

/// The part of a gateway that copies buckets to other sites.
pub struct Replicator {
    /// The store of this gateway.
    pub store: Weak<Store>,
    /// The clock for signatures.
    pub clock: Arc<dyn Clock>,
    /// The source of the jitter in retry pauses.
    pub entropy: Arc<dyn Entropy>,
    /// Connects to the buckets of this store.
    pub source_connector: Arc<SourceConnector>,
    /// Connects to other sites in a simulation. `None` stands for the real network.
    pub to_sites: Option<Arc<dyn Connector>>,
    /// The CAs of the targets that have none of their own, in place of those of the system.
    pub ca: Option<PathBuf>,
}

/// A rule with the clients for both of its buckets.
pub(crate) struct RuleLink {
    pub store: Arc<Store>,
    pub bucket: BucketName,
    /// All of the bucket's rules for this target, [merged](Rule::merged) into one.
    pub rule: Rule,
    pub job: Job,
    /// Whether the link only tests the target, for a rule that may never be added.
    pub is_test_only: bool,
    /// The id of the source bucket. If the target is a whole site and not one bucket, each request
    /// names this id, so that the site can check that the two buckets are paired.
    pub source_bucket_id: Option<String>,
    /// The greatest number of received changes that the target has reported since it was last
    /// checked. A target that has fewer has lost some, and refuses the rule's requests.
    pub arrivals: AtomicU64,
}

impl RuleLink {
    /// Returns the client for the target.
    pub fn target(&self) -> &Remote {
        &self.job.transfer.target
    }

    /// Returns a page of the versions that the rule covers, and whether there are more. It lists
    /// one prefix after the other, so it never reads the keys between them. The prefix in `request`
    /// is ignored.
    async fn covered_versions(&self, request: &ListRequest) -> Result<(Vec<LocalVersion>, bool)> {
        let mut versions = Vec::new();
        for prefix in self.rule.prefixes() {
            let prefix_request = ListRequest {
                prefix: prefix.clone().into_bytes(),
                limit: request.limit - versions.len(),
                ..request.clone()
            };
            if prefix_request.limit == 0 {
                return Ok((versions, true));
            }
            let (prefix_versions, has_more) = self
                .store
                .local_versions(&self.bucket, &prefix_request)
                .await?;
            versions.extend(prefix_versions);
            if has_more {
                return Ok((versions, true));
            }
        }
        Ok((versions, false))
    }
}

/// The work on one key.
pub(crate) struct KeyTask {
    pub key: ObjectKey,
    /// The changes to send, oldest first.
    pub changes: Vec<(VersionId, ChangeKind)>,
    /// Whether all versions of the key are compared with the target as well.
    pub compares: bool,
    /// Whether versions that came from another site are sent too.
    pub with_replicas: bool,
    pub comparison: ComparisonWork,
}

/// The fields of a `KeyTask` that are used only when the bucket is compared with a kvfs target.
pub(crate) struct ComparisonWork {
    pub purpose: ComparisonPurpose,
    /// The versions and delete markers that the target has removed, and must be told to accept
    /// again before they are copied.
    pub numbers_to_readmit: Vec<VersionNumber>,
    /// The differences that the target's replies have shown. They are counted only when the task
    /// runs, because a page of the comparison can end before this key.
    pub differences: Vec<Difference>,
    /// Whether the task ends by checking that both sites have the same current object for the key.
    pub verifies_current_object: bool,
    /// The versions that the target has but cannot read, each with the reply that says so.
    pub unreadable_versions: Vec<(VersionId, Reply)>,
}

impl Default for ComparisonWork {
    fn default() -> Self {
        Self {
            purpose: ComparisonPurpose::Automatic,
            numbers_to_readmit: Vec::new(),
            differences: Vec::new(),
            verifies_current_object: false,
            unreadable_versions: Vec::new(),
        }
    }
}

/// Why a round has ended early.
enum RoundError {
    /// The rule has changed, or another gateway has claimed it. The next round finds the new state.
    Outdated,
    /// One of the two stores has failed. The rule's status shows this reason.
    Failed(String),
}

impl From<TransferError> for RoundError {
    fn from(error: TransferError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<S3Error> for RoundError {
    fn from(error: S3Error) -> Self {
        match error.code {
            Code::OperationAborted | Code::NoSuchFeed | Code::ChangesGone => Self::Outdated,
            _ => TransferError::from(error).into(),
        }
    }
}

type RoundResult<T> = std::result::Result<T, RoundError>;

impl Replicator {
    /// Runs the rules until the future is dropped.
    pub fn run(self) -> BoxFuture<'static, ()> {
        let store = self.store.clone();
        let rules = RuleRunner {
            replicator: self.register(),
            idle_workers: Mutex::default(),
            bandwidths: Bandwidths::default(),
        };
        Box::pin(async move {
            let site_rules = Store::follow_site_rules(store.clone());
            tokio::join!(rounds::run(store, rules), site_rules);
        })
    }

    /// Runs no rules, but lets the gateway contact their targets until the future is dropped.
    pub fn run_without_rules(self) -> BoxFuture<'static, ()> {
        let replicator = self.register();
        Box::pin(async move {
            std::future::pending::<()>().await;
            drop(replicator);
        })
    }

    /// Registers this replicator as the store's client for contacting other sites. The store keeps
    /// only a weak reference, so the caller must keep the result alive.
    fn register(self) -> Arc<Self> {
        let replicator = Arc::new(self);
        if let Some(store) = replicator.store.upgrade() {
            store.set_target_client(&(replicator.clone() as Arc<dyn TargetClient>));
        }
        replicator
    }

    /// Creates the clients for a rule of the bucket `name`. `settings` are that bucket's settings.
    fn link(
        &self,
        store: &Arc<Store>,
        name: &BucketName,
        settings: &Bucket,
        rule: Rule,
        site: &Site,
    ) -> Result<RuleLink> {
        let is_whole_site = site.address.bucket.is_none();
        Ok(RuleLink {
            store: store.clone(),
            bucket: name.clone(),
            rule,
            job: self.job(name, site)?,
            is_test_only: false,
            source_bucket_id: is_whole_site.then(|| store.source_id(settings)),
            arrivals: AtomicU64::new(0),
        })
    }

    /// Returns the connector for a target, which may have CAs of its own.
    fn connector(&self, endpoint: &Endpoint, ca: Option<&str>) -> Result<Arc<dyn Connector>> {
        connector_to_target(endpoint, ca, self.ca.as_deref(), self.to_sites.as_ref())
    }

    /// Creates the clients for a bucket and its target.
    fn job(&self, bucket: &BucketName, site: &Site) -> Result<Job> {
        let address = &site.address;
        let endpoint = Endpoint::parse(&address.endpoint).ok_or_else(|| {
            TransferError::Invalid(format!("{} is not a valid address", address.endpoint))
        })?;
        let connector = self.connector(&endpoint, site.ca.as_deref())?;
        let target = Settings {
            name: "the target".into(),
            endpoint,
            connector,
            credentials: Credentials::fixed(site.key_id.clone(), site.secret.clone()),
            region: address.region.as_deref().unwrap_or("us-east-1").into(),
            is_virtual: None,
            bucket: Some(address.bucket_for(bucket).into()),
            timeout: TIMEOUT,
        };
        // This connector calls the S3 service in this process, and marks each request as allowed to
        // read the bucket. So the address and the access key are placeholders.
        let source = Settings {
            name: "this store".into(),
            endpoint: Endpoint::at("127.0.0.1", false).expect("the address is valid"),
            connector: (self.source_connector)(bucket),
            credentials: Credentials::fixed("replication".into(), "unused".into()),
            region: target.region.clone(),
            is_virtual: Some(false),
            bucket: None,
            timeout: TIMEOUT,
        };
        let remote =
            |settings| Remote::in_gateway(settings, self.clock.clone(), self.entropy.clone());
        let transfer = Transfer {
            source: remote(source),
            target: remote(target),
            options: Options::default(),
            tally: Arc::default(),
        };
        let mut job = Job::new(transfer, bucket.as_str());
        job.has_versions = true;
        Ok(job)
    }
}

/// The rules on which this gateway works.
struct RuleRunner {
    replicator: Arc<Replicator>,
    /// The state of each rule that is between two rounds. It is kept so that the rule's connections
    /// and timers survive.
    idle_workers: Mutex<BTreeMap<Pair, Worker>>,
    bandwidths: Bandwidths,
}

impl Follower for RuleRunner {
    /// The error that the last round has reported.
    type Progress = Option<String>;
    const LOOK_EVERY: Duration = Duration::from_millis(100);
    const SHARED_ROUNDS: usize = 8;

    fn waiting<'a>(&'a self, store: &'a Store) -> BoxFuture<'a, Option<Pending>> {
        Box::pin(async move {
            let mut states = Vec::new();
            if store.directory().has_sites() {
                states = store.rule_states(None, FailureQuery::Nothing).await.ok()?;
            }
            states.retain(|state| may_run(store, state));

            // The workers of all other rules are dropped, which closes their connections.
            let mut previous_workers = std::mem::take(&mut *self.idle_workers.lock());
            let mut pending = Pending::new();
            for state in states {
                let pair = (state.bucket.clone(), state.progress.scope.target.clone());
                let worker = previous_workers.remove(&pair);
                if worker.as_ref().is_none_or(|worker| worker.has_work(&state)) {
                    pending.insert(
                        pair.clone(),
                        state.worker.is_some() && !state.is_cursor_invalid,
                    );
                }
                self.idle_workers
                    .lock()
                    .extend(worker.map(|worker| (pair, worker)));
            }
            Some(pending)
        })
    }

    fn round<'a>(
        &'a self,
        store: &'a Arc<Store>,
        pair: &'a Pair,
        is_claimed: bool,
        logged_problem: &'a mut Option<String>,
    ) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async move {
            let outcome = tokio::select! {
                biased;
                outcome = self.try_round(store, pair, is_claimed) => outcome,
                () = until_rule_is_outdated(store, pair) => Err(RoundError::Outdated),
            };
            let problem = match outcome {
                Ok(has_more) => {
                    *logged_problem = None;
                    return Some(has_more);
                }
                Err(RoundError::Outdated) => return Some(false),
                Err(RoundError::Failed(problem)) => problem,
            };
            if logged_problem.as_ref() != Some(&problem) {
                let (bucket, to) = pair;
                tracing::warn!(%bucket, %to, ?problem, "replication has failed, and will retry");
                *logged_problem = Some(problem.clone());
            }
            // Record the problem in the rule's status. If that fails because this store is the
            // problem, the status shows only how far the rule lags behind.
            store
                .apply_rule_step(&pair.0, &pair.1, RuleStep::ReportProblem(problem))
                .await
                .ok();
            None
        })
    }
}

impl RuleRunner {
    /// Runs one round of a rule. Returns whether more work waits.
    async fn try_round(
        &self,
        store: &Arc<Store>,
        pair: &Pair,
        is_claimed: bool,
    ) -> RoundResult<bool> {
        let (bucket, target) = pair;
        if !is_claimed {
            store
                .apply_rule_step(bucket, target, RuleStep::Claim)
                .await?;
        }
        let state = read_state(store, bucket, target, FailureQuery::Nothing).await?;
        let settings = store.bucket(bucket).await?;
        let rule = Rule::merged(&settings.replication, target).ok_or(RoundError::Outdated)?;
        let owner = settings.acl.owner.clone();
        let site = store
            .directory()
            .site(target, &owner)
            .map_err(RoundError::Failed)?;
        let created_ms = settings.created_ms.cast_signed();
        let timeline = stamp::timeline(&state.cursor.to_string(), Some(created_ms));

        let cached_worker = self.idle_workers.lock().remove(pair);
        let cached_worker =
            cached_worker.filter(|worker| worker.matches_settings(&rule, &site, &timeline));
        // Ask the target site again to pair its bucket with ours after any problem, because the
        // cause may be that it refuses an unpaired bucket.
        let is_target_unconfirmed = state.problem.is_some() || state.progress.peer.is_none();
        let asks_to_pair =
            site.address.bucket.is_none() && (cached_worker.is_none() || is_target_unconfirmed);
        let mut worker = match cached_worker {
            Some(worker) => worker,
            None => {
                let link = self
                    .replicator
                    .link(store, bucket, &settings, rule, &site)?;
                let (store, name) = (Arc::downgrade(store), target.to_string());
                let rate = move || store.upgrade()?.directory().bandwidth(&name);
                link.target().limit(self.bandwidths.of(target, rate));
                Worker::new(link, site.clone(), owner, timeline)
            }
        };
        let mut outcome = Ok(false);
        if asks_to_pair {
            let paired = contact::pair(worker.link(), &site, Some(&state)).await;
            outcome = paired.map(|()| false).map_err(RoundError::from);
        }
        if outcome.is_ok() {
            outcome = worker.round(state).await;
        }
        self.idle_workers.lock().insert(pair.clone(), worker);
        outcome
    }
}

fn may_run(store: &Store, state: &RuleState) -> bool {
    !state.is_paused && !state.progress.scope.is_disabled && store.may_work_on(state.worker)
}

/// Returns the state of a rule, if this gateway may work on it.
async fn read_state(
    store: &Store,
    bucket: &BucketName,
    target: &str,
    failures: FailureQuery,
) -> RoundResult<RuleState> {
    let states = store.rule_states(Some(bucket), failures).await?;
    states
        .into_iter()
        .find(|state| state.progress.scope.target == target && may_run(store, state))
        .ok_or(RoundError::Outdated)
}

/// Resolves when the rule is removed, disabled or taken over by another gateway. The copy of a
/// large object can take hours, and must be cancelled then.
async fn until_rule_is_outdated(store: &Store, (bucket, target): &Pair) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let state = read_state(store, bucket, target, FailureQuery::Nothing).await;
        if matches!(state, Err(RoundError::Outdated)) {
            return;
        }
    }
}
