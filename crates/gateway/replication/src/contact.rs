//! The first requests of a replication rule to its *target*, which is one bucket in another store,
//! or that store as a whole (a *whole site*).
//!
//! At a whole site, the rule must first be [paired](s3::replicas::pairing) with the bucket of the
//! same name. Any gateway can also inspect a target without changing it: to check a new rule, or to
//! confirm a rule's progress for a client that waits for the replication.

use admin_api::buckets::history::NewTarget;
use domain::BucketName;
use domain::feed::replication::{ComparisonDepth, PeerBucket, RuleState, RuleStep};
use futures_util::future::BoxFuture;
use http::Method;
use iam::targets::Site;
use s3::model::Bucket;
use s3::replicas::pairing::{
    COPY_OF_PARAMETER, NewCopy, PAIRING_PARAMETER, PairingReply, PairingRequest,
};
use s3::replicas::{TARGET_ROOT_ELEMENT, describe_suspension};
use s3::store::{FoundObjects, TargetClient, TargetInspection};
use s3_wire::settings::replication::Rule;
use s3_wire::xml::Element;
use transfer::{Result, TransferError};

use super::{Replicator, RuleLink, target_detection, versions};

const CANNOT_PAIR_MESSAGE: &str = "a target whose URL names no bucket must run kvfs 0.9 or \
    later: upgrade the target, or add a target whose URL names the bucket";

const TARGET_CHANGED_MESSAGE: &str = "the target was restored or replaced, so the rule must \
    compare all objects again";

/// Makes sure that the bucket at a whole site is paired with the rule's bucket, and creates it if
/// it has never existed. Only the gateway that runs the rule passes its `state`.
pub(super) async fn pair(link: &RuleLink, site: &Site, state: Option<&RuleState>) -> Result<()> {
    let (store, target) = (&link.store, link.rule.target.as_str());
    // An empty edit creates the bucket's pairing secret for this target if the secret is missing.
    // That is the case if the target's URL still named a single bucket when the rule was added.
    let source = store
        .edit_pairing_state(&link.bucket, target, |_| {})
        .await?;
    if link.source_bucket_id != Some(store.source_id(&source)) {
        return Err(TransferError::Changed);
    }
    let mut request = PairingRequest {
        proofs: source.sites.proofs(target, &site.key_id),
        ..PairingRequest::default()
    };
    let mut reply = send_pairing_request(link, &request).await?;

    // Send the pairing secret only now that the bucket is known to be missing, so that the owner of
    // an unrelated bucket never sees it.
    if matches!(reply, PairingReply::Missing { .. }) {
        request.create = source
            .sites
            .targets
            .get(target)
            .map(|pairing_state| NewCopy {
                secret: pairing_state.secret.clone(),
                has_lock: source.lock.is_some(),
                public_access: source.public_access,
            });
        reply = send_pairing_request(link, &request).await?;
    }
    let reason = match reply {
        PairingReply::Paired { .. } => return Ok(()),
        PairingReply::Missing { .. } => {
            let why = "it has not created the bucket".to_string();
            return Err(link.target().broken(why));
        }
        PairingReply::Conflict { reason } => {
            store
                .edit_pairing_state(&link.bucket, target, |pairing_state| {
                    pairing_state.had_conflict = true
                })
                .await?;
            reason
        }
        PairingReply::BucketDeleted { reason } => reason,
    };

    // The target has no paired bucket, so the copies that were sent earlier are gone. Begin a
    // comparison, so that no version is still reported as replicated.
    if let Some(RuleState { progress, .. }) = state
        && let Some(peer) = &progress.peer
        && progress.comparison.is_none()
    {
        let step = RuleStep::BeginComparison(peer.clone(), ComparisonDepth::WithReplicas);
        store.apply_rule_step(&link.bucket, target, step).await?;
    }
    Err(TransferError::Invalid(reason))
}

/// Returns the *peer*, which identifies the bucket at a rule's target. `identity` is the id that a
/// kvfs bucket has reported for itself.
pub(super) fn peer_of(link: &RuleLink, site: &Site, identity: Option<String>) -> PeerBucket {
    let address = &site.address;
    let destination = address.bucket_for(&link.bucket);
    let mut url = format!("{}/{destination}", address.endpoint);
    if link.rule.skips_tags {
        // The suffix makes the target count as a different peer, so that a comparison begins
        // once the rule sends tags.
        url.push_str("#no-tags");
    }
    PeerBucket { url, identity }
}

/// Returns whether the recorded progress of a rule is still valid for `peer`. `position` is the
/// number of changes that the bucket reports to have received. If it has shrunk, the bucket was
/// restored to an older state.
pub(super) fn is_progress_valid(state: &RuleState, peer: &PeerBucket, position: u64) -> bool {
    let recorded_peer = state.progress.peer.as_ref();
    position >= state.progress.target_arrivals
        && recorded_peer.is_some_and(|recorded_peer| recorded_peer.is_same_bucket(peer))
}

impl TargetClient for Replicator {
    fn test<'a>(
        &'a self,
        new_target: &'a NewTarget,
        ca: Option<String>,
    ) -> BoxFuture<'a, std::result::Result<(), String>> {
        Box::pin(self.test_target(new_target, ca))
    }

    fn inspect<'a>(
        &'a self,
        site: &'a Site,
        source: &'a BucketName,
        prefix: &'a str,
    ) -> BoxFuture<'a, std::result::Result<TargetInspection, String>> {
        Box::pin(async move {
            let inspection = self.inspect_target(site, source, prefix).await;
            inspection.map_err(|error| error.to_string())
        })
    }

    fn confirm<'a>(
        &'a self,
        site: &'a Site,
        rule: &'a Rule,
        state: &'a RuleState,
    ) -> BoxFuture<'a, std::result::Result<(), String>> {
        Box::pin(async move {
            let checked = self.check_progress(site, rule, state).await;
            checked.map_err(|error| error.to_string())
        })
    }
}

impl Replicator {
    async fn check_progress(&self, site: &Site, rule: &Rule, state: &RuleState) -> Result<()> {
        let store = self.store.upgrade().ok_or_else(stopping_error)?;
        let settings = store.bucket(&state.bucket).await?;
        let link = self.link(&store, &state.bucket, &settings, rule.clone(), site)?;
        target_detection::set_kind_from_progress(&link, state.progress.peer.as_ref());
        let target_state = versions::probe(&link).await?;

        if let Some(suspension) = target_state
            .as_ref()
            .and_then(|target_state| target_state.suspension)
        {
            return Err(TransferError::Invalid(
                describe_suspension(suspension).into(),
            ));
        }
        let position = target_state
            .as_ref()
            .map_or(0, |target_state| target_state.arrivals);
        let peer = peer_of(
            &link,
            site,
            target_state.map(|target_state| target_state.identity),
        );
        if !is_progress_valid(state, &peer, position) {
            return Err(TransferError::Invalid(TARGET_CHANGED_MESSAGE.into()));
        }
        Ok(())
    }

    pub(super) async fn inspect_target(
        &self,
        site: &Site,
        source: &BucketName,
        prefix: &str,
    ) -> Result<TargetInspection> {
        let store = self.store.upgrade().ok_or_else(stopping_error)?;
        // A dry run can ask about a source bucket that does not exist yet.
        let settings = store.bucket_if_any(source).await?.unwrap_or_default();
        let rule = Rule {
            prefix: prefix.into(),
            ..Rule::default()
        };
        let mut link = self.link(&store, source, &settings, rule, site)?;
        link.is_test_only = true;
        if link.source_bucket_id.is_some() {
            return inspect_site(&link, &settings, site).await;
        }

        let keeps_versions = match versions::probe(&link).await {
            // The target has responded, but the source bucket of this dry run does not exist yet,
            // so there is nothing to compare.
            Err(TransferError::Invalid(_)) if settings.changed_at.is_none() => {
                return Ok(TargetInspection::default());
            }
            found => found?.is_some(),
        };
        let request = if keeps_versions {
            versions::request(&link, Method::GET).with("sample", "1")
        } else {
            let list = link.job.request(Method::GET, "");
            list.with("max-keys", "1").with("prefix", prefix)
        };
        // This request only samples the target's objects. Ignore its failure, which would be
        // reported as an unreachable target although the target has just responded.
        let response = link.target().exchange(&request, b"").await;
        let (_, body) = response.unwrap_or_default();
        let has_element = |root, name| {
            Element::parse(&body, root).is_ok_and(|root| root.all(name).next().is_some())
        };
        let objects = if has_element(TARGET_ROOT_ELEMENT, "HasOwnObjects") {
            FoundObjects::OwnVersions
        } else if has_element("ListBucketResult", "Contents") {
            FoundObjects::ListedObjects
        } else {
            FoundObjects::Nothing
        };
        Ok(TargetInspection {
            objects,
            refuses_deletes: has_element(TARGET_ROOT_ELEMENT, "RefusesDeletes"),
        })
    }
}

fn stopping_error() -> TransferError {
    TransferError::Invalid("this server is stopping".into())
}

async fn inspect_site(link: &RuleLink, source: &Bucket, site: &Site) -> Result<TargetInspection> {
    let request = PairingRequest {
        proofs: source.sites.proofs(&link.rule.target, &site.key_id),
        create: None,
        is_dry_run: true,
    };
    match send_pairing_request(link, &request).await? {
        PairingReply::Paired {
            has_own_objects: true,
            refuses_deletes,
        } => Ok(TargetInspection {
            objects: FoundObjects::OwnVersions,
            refuses_deletes,
        }),
        PairingReply::Paired {
            refuses_deletes, ..
        }
        | PairingReply::Missing { refuses_deletes } => Ok(TargetInspection {
            objects: FoundObjects::Nothing,
            refuses_deletes,
        }),
        PairingReply::Conflict { reason } | PairingReply::BucketDeleted { reason } => {
            Err(TransferError::Invalid(reason))
        }
    }
}

async fn send_pairing_request(link: &RuleLink, pairing: &PairingRequest) -> Result<PairingReply> {
    // Use POST. A store that ignores the parameters would take a PUT for a request to create the
    // bucket.
    let request = link
        .job
        .request(Method::POST, "")
        .with(PAIRING_PARAMETER, "")
        .with(
            COPY_OF_PARAMETER,
            link.source_bucket_id.clone().unwrap_or_default(),
        )
        .with("prefix", &link.rule.prefixes()[0]);
    let document = serde_json::to_vec(pairing).expect("it consists of texts and flags");
    let target = link.target();
    let cannot_pair = || TransferError::Invalid(CANNOT_PAIR_MESSAGE.into());
    match target
        .retrying(|| target.exchange(&request, &document))
        .await
    {
        Ok((_, body)) => serde_json::from_slice(&body).map_err(|_| cannot_pair()),
        Err(error) if is_unknown_operation(&error) => Err(cannot_pair()),
        Err(error) => Err(error),
    }
}

/// Returns whether a store has refused a request as one that it does not know. Other stores take a
/// POST to a bucket for an upload from a form, and find it malformed.
fn is_unknown_operation(error: &TransferError) -> bool {
    let code = |name: &str| client::ErrorCode::Other(name.into());
    error.is_unsupported()
        || matches!(
            error.status().map(|status| status.as_u16()),
            Some(405 | 412)
        )
        || error.is_one_of(&[code("MalformedPOSTRequest"), code("BadRequest")])
}
