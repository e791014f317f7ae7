//! The first requests of a rule to its target: [pairing](s3::replicas::pairing) with the bucket at
//! a whole site, and the look that the checks of a new rule take.

use domain::BucketName;
use domain::feed::replication::{Depth, RuleState, RuleStep};
use futures_util::future::BoxFuture;
use http::Method;
use s3::cluster::{Contact, TargetClient};
use s3::iam::targets::Site;
use s3::replicas::TARGET_DOCUMENT;
use s3::replicas::pairing::{COPY_OF, NewCopy, PAIRING, PairingReply, PairingRequest};
use s3::store::Bucket;
use s3::wire::replication::Rule;
use s3::wire::xml::Element;

use super::{Link, Replicator, versions};
use crate::error::{Result, TransferError};

const CANNOT_PAIR: &str = "a target whose URL names no bucket must run kvfs 0.8.0 or later: \
    upgrade it, or add a target whose URL names the bucket";

/// Makes sure that the bucket at a whole site is paired with the rule's bucket, and creates it if
/// it has never existed.
pub(super) async fn pair(link: &Link, site: &Site, state: &RuleState) -> Result<()> {
    let (store, target) = (&link.store, link.rule.target.as_str());
    // The link exists already, unless the target had a bucket in its URL when the rule was added.
    let source = store.edit_link(&link.bucket, target, |_| {}).await?;
    if link.copy_of != Some(store.source_id(&source)) {
        return Err(TransferError::Changed);
    }
    let mut request = PairingRequest {
        proofs: source.sites.proofs(target, &site.key_id),
        ..PairingRequest::default()
    };
    let mut reply = ask(link, &request).await?;

    // The secret is sent only now, so that the owner of an unrelated bucket never sees it.
    if reply == PairingReply::Missing {
        request.create = source.sites.targets.get(target).map(|own| NewCopy {
            secret: own.secret.clone(),
            has_lock: source.lock.is_some(),
        });
        reply = ask(link, &request).await?;
    }
    let reason = match reply {
        PairingReply::Paired { .. } => return Ok(()),
        PairingReply::Missing => {
            let why = "it has not created the bucket".to_string();
            return Err(link.target().broken(why));
        }
        PairingReply::Conflict { reason } => {
            store
                .edit_link(&link.bucket, target, |own| own.had_conflict = true)
                .await?;
            reason
        }
        PairingReply::Suspended { reason } => reason,
    };

    // The copies are gone with their bucket, so no version may count as replicated.
    let progress = &state.progress;
    if let Some(peer) = &progress.peer
        && progress.comparison.is_none()
    {
        let step = RuleStep::Compare(peer.clone(), Depth::WithReplicas);
        store.step_rule(&link.bucket, target, step).await?;
    }
    Err(TransferError::Invalid(reason))
}

impl TargetClient for Replicator {
    fn contact<'a>(
        &'a self,
        site: &'a Site,
        source: &'a BucketName,
        prefix: &'a str,
    ) -> BoxFuture<'a, std::result::Result<Contact, String>> {
        Box::pin(async move {
            let contact = self.look(site, source, prefix).await;
            contact.map_err(|error| error.to_string())
        })
    }
}

impl Replicator {
    async fn look(&self, site: &Site, source: &BucketName, prefix: &str) -> Result<Contact> {
        let stopped = || TransferError::Invalid("this server is stopping".into());
        let store = self.store.upgrade().ok_or_else(stopped)?;
        // A dry run can ask about a bucket that it has only planned.
        let settings = store.bucket_if_any(source).await?.unwrap_or_default();
        let rule = Rule {
            prefix: prefix.into(),
            ..Rule::default()
        };
        let link = self.link(&store, source, &settings, rule, site).await?;
        if link.copy_of.is_some() {
            return look_at_site(&link, &settings, site).await;
        }

        let keeps_versions = match versions::probe(&link).await {
            // The target has responded, but it cannot be compared with a planned bucket.
            Err(TransferError::Invalid(_)) if settings.changed_at.is_none() => {
                return Ok(Contact::Ready);
            }
            found => found?.is_some(),
        };
        let request = if keeps_versions {
            versions::request(&link, Method::GET).with("sample", "1")
        } else {
            let list = link.job.request(Method::GET, "");
            list.with("max-keys", "1").with("prefix", prefix)
        };
        // The target works, so a failure of this further question is no reason for a warning.
        let response = link.target().exchange(&request, b"").await;
        let (_, body) = response.unwrap_or_default();
        let has = |root, name| {
            Element::parse(&body, root).is_ok_and(|root| root.all(name).next().is_some())
        };
        Ok(if has(TARGET_DOCUMENT, "HasOwnObjects") {
            Contact::HasOwnVersions
        } else if has("ListBucketResult", "Contents") {
            Contact::HasObjects
        } else {
            Contact::Ready
        })
    }
}

async fn look_at_site(link: &Link, source: &Bucket, site: &Site) -> Result<Contact> {
    let request = PairingRequest {
        proofs: source.sites.proofs(&link.rule.target, &site.key_id),
        create: None,
        is_dry_run: true,
    };
    match ask(link, &request).await? {
        PairingReply::Paired {
            has_own_objects: true,
        } => Ok(Contact::HasOwnVersions),
        PairingReply::Paired { .. } | PairingReply::Missing => Ok(Contact::Ready),
        PairingReply::Conflict { reason } | PairingReply::Suspended { reason } => {
            Err(TransferError::Invalid(reason))
        }
    }
}

async fn ask(link: &Link, wanted: &PairingRequest) -> Result<PairingReply> {
    // Unlike a PUT, this request cannot create a bucket at a store that ignores its parameters.
    let request = link
        .job
        .request(Method::POST, "")
        .with(PAIRING, "")
        .with(COPY_OF, link.copy_of.clone().unwrap_or_default())
        .with("prefix", &link.rule.prefixes()[0]);
    let document = serde_json::to_vec(wanted).expect("it consists of texts and flags");
    let target = link.target();
    let cannot_pair = || TransferError::Invalid(CANNOT_PAIR.into());
    match target
        .retrying(|| target.exchange(&request, &document))
        .await
    {
        Ok((_, body)) => serde_json::from_slice(&body).map_err(|_| cannot_pair()),
        Err(error) if lacks_operation(&error) => Err(cannot_pair()),
        Err(error) => Err(error),
    }
}

/// Returns whether a store has refused a request as one that it does not know. Other stores take a
/// POST to a bucket for an upload from a form, and find it malformed.
fn lacks_operation(error: &TransferError) -> bool {
    let code = |name: &str| client::ErrorCode::Other(name.into());
    error.is_unsupported()
        || matches!(
            error.status().map(|status| status.as_u16()),
            Some(405 | 412)
        )
        || error.is_one_of(&[code("MalformedPOSTRequest"), code("BadRequest")])
}
