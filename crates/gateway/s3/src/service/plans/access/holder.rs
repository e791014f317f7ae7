//! Plans and applies a change of the permissions that a user, group or role has for buckets.

use admin_api::buckets::summary::Reach;
use domain::BucketName;
use iam::access::grants::{BUCKETS, permissions_in, statements_in};
use s3_wire::error::{Code, Result};
use s3_wire::plans::access::{AccessRequest, HolderAccess, HolderChange, Outcome, Plan};
use s3_wire::query::decode;
use s3_wire::xml::Element;

use super::holder_plan::{self, title};
use crate::service::plans::steps::{Step, Steps};
use crate::subject::Subject;

/// Maximum number of new folders that are compared with the names of objects. Each takes a lookup.
const MAX_LOOKUPS: usize = 20;

pub(in crate::service::plans) async fn run(
    steps: &Steps<'_>,
    request: AccessRequest<HolderChange>,
) -> Result<Plan<HolderAccess>> {
    let kind = title(request.change.kind);
    let parameter = format!("{kind}Name");
    let which = [
        (parameter.as_str(), request.change.name.as_str()),
        ("PolicyName", BUCKETS),
    ];
    let action = format!("Get{kind}Policy");
    let old = match steps.iam(&action, &which).await {
        Err(error) if error.code == Code::NoSuchEntity => None,
        response => Some(document(&action, &response?)?),
    };

    let (mut plan, new) = match holder_plan::plan(&request.change, old.as_deref()) {
        Ok(planned) => planned,
        Err(reason) => {
            return Ok(Plan {
                outcome: Outcome::Invalid(reason),
                ..Plan::default()
            });
        }
    };
    let before = permissions_in(&statements_in(old.as_deref().unwrap_or_default()));
    let places = plan.result.permissions.keys();
    let added = places.filter(|place| place.ends_with('/') && !before.contains_key(*place));
    for place in Vec::from_iter(added.take(MAX_LOOKUPS).cloned()) {
        let object = place.trim_end_matches('/');
        if is_object(steps, object).await? {
            plan.warnings.push(format!(
                "{object} is a file, and the permission for the folder {place} does not cover it. \
                 Name the folder that contains the file, or write a policy"
            ));
        }
    }

    let Some(fingerprint) = request.apply else {
        return Ok(plan);
    };
    plan.outcome = if fingerprint != plan.fingerprint {
        Outcome::Skipped
    } else if new == old {
        Outcome::Applied
    } else {
        let verb = if new.is_some() { "Put" } else { "Delete" };
        let texts = [
            ("PolicyDocument", new.as_deref().unwrap_or_default()),
            ("KvfsOldDocument", old.as_deref().unwrap_or_default()),
        ];
        let action = format!("{verb}{kind}Policy");
        match steps.iam(&action, &[which, texts].concat()).await {
            Err(error) if error.code == Code::ConcurrentModification => Outcome::Skipped,
            written => written.map(|_| Outcome::Applied)?,
        }
    };
    Ok(plan)
}

/// Returns the policy in the response to an action such as `GetUserPolicy`.
fn document(action: &str, response: &[u8]) -> Result<String> {
    let root = Element::parse(response, &format!("{action}Response"))?;
    let result = root.child(&format!("{action}Result"))?;
    let text = result
        .ok_or(Code::InternalError)?
        .required("PolicyDocument")?;
    Ok(String::from_utf8_lossy(&decode(text)).into_owned())
}

/// Returns whether `BUCKET/KEY` is an object in a bucket that the caller may list.
async fn is_object(steps: &Steps<'_>, name: &str) -> Result<bool> {
    let (bucket, key) = name.split_once('/').unwrap_or_default();
    let Ok(bucket) = BucketName::parse(bucket) else {
        return Ok(false);
    };

    // Leave out a step that could only fail, because the trace would show it as a failed request.
    let Some(settings) = steps.call.store().bucket_if_any(&bucket).await? else {
        return Ok(false);
    };
    let subject = Subject::new(bucket.as_str(), &settings);
    if subject.reach(&steps.call.caller, "s3:ListBucket", key) == Reach::None {
        return Ok(false);
    }

    let first = Step {
        bucket: Some(&bucket),
        query: &[("prefix", key), ("max-keys", "1"), ("encoding-type", "url")],
        ..Step::default()
    };
    // The response only adds a warning, so a refused list does not stop the plan.
    let Ok(list) = steps.s3(first).await else {
        return Ok(false);
    };
    let root = Element::parse(&list.body, "ListBucketResult")?;
    let found = root.child("Contents")?.map(|entry| entry.required("Key"));
    Ok(found.transpose()?.map(decode).as_deref() == Some(key.as_bytes()))
}
