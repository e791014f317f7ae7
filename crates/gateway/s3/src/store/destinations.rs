//! Finds the buckets at other sites that replication rules write to, and queries the state of those
//! buckets.
//!
//! A *site* is another store. Each rule names a *target*, which is the registered address of a
//! site, or of one bucket there.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use admin_api::buckets::history::{NewTarget, Target};
use api::broker::{Broker, Publisher};
use domain::BucketName;
use domain::feed::replication::{FailureQuery, RuleState, RuleStep};
use futures_util::future::BoxFuture;
use iam::Identities;
use iam::targets::{Site, SiteAddress};
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::settings::replication::Rule;

use super::Store;
use crate::model::{Bucket, ListRequest, Listed};

/// Timeout for contacting a target. It is short, because a client is waiting, and an unreachable
/// target only causes a warning.
const CONTACT_WITHIN: Duration = Duration::from_secs(3);

/// Timeout for asking a target to confirm a rule's progress. It is longer, because a client that
/// waits for the replication to finish cannot succeed without that confirmation.
const CONFIRM_WITHIN: Duration = Duration::from_secs(10);

/// Timeout for the test of a new target. A false warning would mislead the operator, so it allows
/// for a slow DNS lookup and a slow handshake.
const TEST_WITHIN: Duration = Duration::from_secs(10);

const NO_CLIENT: &str = "this server cannot contact the target yet";

/// The number of versions in a [`Sample`].
const SAMPLE_SIZE: usize = 100;

/// Maximum number of buckets that a message names.
const MAX_NAMED: usize = 5;

/// The result of checking a target before a rule for it is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TargetInspection {
    /// The objects that the target has.
    pub objects: FoundObjects,
    /// Whether the target has said that the rule's access key may not delete versions.
    pub refuses_deletes: bool,
}

/// The contents of a target bucket, as far as a quick check shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FoundObjects {
    /// The check found nothing that conflicts with a rule.
    #[default]
    Nothing,
    /// The target keeps versions with their ids, and its own clients have written some versions.
    OwnVersions,
    /// The target is not empty, and can receive only the current object of each key, not its
    /// versions.
    ListedObjects,
}

/// The part of a gateway that can send requests to other sites.
pub trait TargetClient: Send + Sync {
    /// Connects to a webhook or a replication target with the CAs in `ca`, and tries the access key
    /// of a replication target. It changes nothing. The error says why the target may not work.
    fn test<'a>(
        &'a self,
        new: &'a NewTarget,
        ca: Option<String>,
    ) -> BoxFuture<'a, std::result::Result<(), String>>;

    /// Looks at the bucket to which a rule would copy the keys of `source` that begin with
    /// `prefix`. It changes nothing. The error says why such a rule could not work now.
    fn inspect<'a>(
        &'a self,
        site: &'a Site,
        source: &'a BucketName,
        prefix: &'a str,
    ) -> BoxFuture<'a, std::result::Result<TargetInspection, String>>;

    /// Checks that the target accepts changes, and is still the bucket to which the progress in
    /// `state` refers. It changes nothing. The error says why the target may lack what was sent.
    fn confirm<'a>(
        &'a self,
        site: &'a Site,
        rule: &'a Rule,
        state: &'a RuleState,
    ) -> BoxFuture<'a, std::result::Result<(), String>>;
}

/// Says whether the first versions below a prefix were written at this site or replicated to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sample {
    /// Whether a client of this site has written one of these versions.
    pub has_own: bool,
    /// Whether one of these versions has come from another site.
    pub has_replicas: bool,
}

/// A rule, and the bucket that it writes to.
#[derive(Clone, Debug)]
pub struct Route {
    /// The bucket of the rule.
    pub source: BucketName,
    /// The name of its target.
    pub target: String,
    /// The bucket at the other site, in the form of [`SiteAddress::destination`]. Routes with the
    /// same value write to the same bucket.
    pub destination: String,
}

impl Store {
    /// Lets [`Self::contact_target`] use this client for as long as it exists.
    pub fn set_target_client(&self, client: &Arc<dyn TargetClient>) {
        *self.target_client.lock() = Some(Arc::downgrade(client));
    }

    /// Calls [`Publisher::test`] for a broker, and otherwise [`TargetClient::test`] with a timeout.
    /// Returns the problem, if any.
    pub async fn test_target(&self, new: &NewTarget, publisher: &dyn Publisher) -> Option<String> {
        let ca = self.directory().ca_after(new);
        if new.target.kind().is_broker() {
            return match Broker::parse(&new.target.url, new.token.as_deref()) {
                Ok(broker) => publisher.test(&Broker { ca, ..broker }).await.err(),
                Err(why) => Some(why),
            };
        }
        let client = self.target_client.lock().as_ref().and_then(Weak::upgrade);
        let Some(client) = client else {
            return Some(NO_CLIENT.into());
        };
        let tested = tokio::time::timeout(TEST_WITHIN, client.test(new, ca)).await;
        tested.unwrap_or_else(|_| Err(late(TEST_WITHIN))).err()
    }

    /// Calls [`TargetClient::inspect`] with a timeout. A gateway without a client cannot send
    /// requests to other sites, and finds nothing wrong.
    pub async fn contact_target(
        &self,
        site: &Site,
        source: &BucketName,
        prefix: &str,
    ) -> std::result::Result<TargetInspection, String> {
        let client = self.target_client.lock().as_ref().and_then(Weak::upgrade);
        let Some(client) = client else {
            return Ok(TargetInspection::default());
        };
        let contact = tokio::time::timeout(CONTACT_WITHIN, client.inspect(site, source, prefix));
        contact.await.map_err(|_| late(CONTACT_WITHIN))?
    }

    /// Calls [`TargetClient::confirm`] with a timeout, and returns the problem, if any. If the rule
    /// is idle, also records the problem in the rule's state. Otherwise the gateway that runs the
    /// rule could take a minute to notice it.
    pub async fn confirm_progress(
        &self,
        site: &Site,
        rule: &Rule,
        state: &RuleState,
    ) -> Result<Option<String>> {
        let client = self.target_client.lock().as_ref().and_then(Weak::upgrade);
        let Some(client) = client else {
            return Ok(Some(NO_CLIENT.into()));
        };
        let confirmed = tokio::time::timeout(CONFIRM_WITHIN, client.confirm(site, rule, state));
        let problem = match confirmed.await {
            Ok(Ok(())) => return Ok(None),
            Ok(Err(problem)) => problem,
            Err(_) => late(CONFIRM_WITHIN),
        };
        // The gateway that runs a busy rule checks the target by itself, and changing the rule's
        // state now would make it discard its current work.
        if state.pending_changes == 0 {
            let step = RuleStep::ReportUnconfirmed(problem.clone());
            // If this fails, that gateway still notices the problem, only later.
            self.apply_rule_step(&state.bucket, &rule.target, step)
                .await
                .ok();
        }
        Ok(Some(problem))
    }

    /// Looks at the first versions whose keys begin with `prefix`.
    pub async fn sample(&self, bucket: &BucketName, prefix: &str) -> Result<Sample> {
        let request = ListRequest {
            what: Listed::Versions,
            prefix: prefix.into(),
            delimiter: Vec::new(),
            after: Vec::new(),
            after_place: None,
            limit: SAMPLE_SIZE,
        };
        let (versions, _) = self.local_versions(bucket, &request).await?;
        Ok(Sample {
            has_own: versions.iter().any(|local| !local.origin.is_replica),
            has_replicas: versions.iter().any(|local| local.origin.is_replica),
        })
    }

    /// Returns the destinations of all rules.
    pub async fn routes(&self) -> Result<Vec<Route>> {
        let directory = self.directory();
        if !directory.has_sites() {
            return Ok(Vec::new());
        }
        let states = self.rule_states(None, FailureQuery::Nothing).await?;
        let routes = states.into_iter().filter_map(|state| {
            let target = state.progress.scope.target;
            Some(Route {
                destination: directory.address_of(&target)?.destination(&state.bucket),
                source: state.bucket,
                target,
            })
        });
        Ok(routes.collect())
    }

    /// Returns the groups of rules that copy several buckets into the same destination bucket. A
    /// rule that names its destination explicitly is left out, because its merge is intended.
    pub async fn unintended_merges(&self) -> Result<Vec<Vec<Route>>> {
        let mut groups: BTreeMap<String, Vec<Route>> = BTreeMap::new();
        for route in self.routes().await? {
            let group = groups.entry(route.destination.clone()).or_default();
            group.push(route);
        }
        let is_merge = |group: &[Route]| group.iter().any(|route| route.source != group[0].source);

        let mut merges = Vec::new();
        for group in groups.into_values().filter(|group| is_merge(group)) {
            let mut unnamed = Vec::new();
            for route in group {
                let bucket = self.bucket_if_any(&route.source).await?;
                if bucket.is_some_and(|bucket| !self.names_destination(&bucket, &route.target)) {
                    unnamed.push(route);
                }
            }
            if is_merge(&unnamed) {
                merges.push(unnamed);
            }
        }
        Ok(merges)
    }

    /// Fails if the new URL of a target would send an existing rule to a bucket of another name.
    pub async fn check_target_change(&self, new: &Target) -> Result<()> {
        let old = self.fresh_directory().await?.address_of(&new.name);
        let Some((old, address)) = old.zip(SiteAddress::parse(&new.url)) else {
            return Ok(());
        };
        if old.bucket == address.bucket {
            return Ok(());
        }
        let mut moved = self.routes().await?;
        moved.retain(|Route { source, target, .. }| {
            *target == new.name && old.bucket_for(source) != address.bucket_for(source)
        });
        let Some(Route { source, .. }) = moved.first() else {
            return Ok(());
        };
        let message = format!(
            "The target {} is in use by the rules of these buckets: {}. The new URL would send \
             {source} to the bucket {} in place of {}. Add a target with another name, or use a \
             URL without a bucket, so that each bucket goes to the bucket of the same name. To \
             move a rule, first remove it with `kvfs bucket replicate {source} --to {} --off`.",
            new.name,
            Route::sources(&moved),
            address.bucket_for(source),
            old.bucket_for(source),
            new.name,
        );
        Err(S3Error::new(Code::InvalidBucketState, message))
    }

    fn names_destination(&self, bucket: &Bucket, target: &str) -> bool {
        let address = self.directory().address_of(target);
        let named = address.and_then(|address| address.bucket);
        let mut rules = bucket.replication.iter();
        named.is_some()
            && rules
                .any(|rule| rule.target == target && rule.destination_bucket() == named.as_deref())
    }
}

impl Route {
    /// Lists the first source buckets of these routes for a message.
    pub fn sources(routes: &[Self]) -> String {
        let names = routes.iter().map(|route| route.source.as_str());
        let listed = names.take(MAX_NAMED).collect::<Vec<_>>().join(", ");
        match routes.len().saturating_sub(MAX_NAMED) {
            0 => listed,
            more => format!("{listed} and {more} more"),
        }
    }
}

fn late(timeout: Duration) -> String {
    let seconds = timeout.as_secs();
    format!("the target has not responded within {seconds} s")
}
