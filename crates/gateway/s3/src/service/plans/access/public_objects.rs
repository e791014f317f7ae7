//! Finds the objects that their own ACL makes public, which no setting of the bucket reveals.

use domain::ObjectKey;
use iam::access::acl::{Acl, Permission};
use iam::access::{AccessRequest, Budget, Caller, Case, Verdict, authorize};
use s3_wire::error::Result;
use s3_wire::plans::access::{FindPublicObjects, PublicObjects};
use s3_wire::query::{decode, encode};

use crate::model::{Bucket, Entry, ListRequest, Listed};
use crate::service::context::Resource;
use crate::service::plans::steps::{Step, Steps};

/// Maximum number of objects that one request examines, as in a page of a list.
const MAX_PAGE: usize = 1000;

pub(in crate::service::plans) async fn run(
    steps: &Steps<'_>,
    request: FindPublicObjects,
) -> Result<PublicObjects> {
    // The step checks the permission to list these keys. Its response lacks the ACLs.
    let limit = request.limit.unwrap_or(MAX_PAGE).clamp(1, MAX_PAGE);
    let max_keys = limit.to_string();
    let list = Step {
        query: &[
            ("prefix", request.prefix.as_str()),
            ("max-keys", max_keys.as_str()),
            ("encoding-type", "url"),
        ],
        ..Step::default()
    };
    steps.s3(list).await?;

    let call = steps.call;
    let name = call.bucket_name()?;
    let query = ListRequest {
        what: Listed::Current,
        prefix: request.prefix.into(),
        delimiter: Vec::new(),
        after: decode(&request.after),
        after_place: None,
        limit,
    };
    let page = call.store().browse(name, &query).await?;
    let bucket = call.any_bucket().await?;

    let last = page.entries.last().filter(|_| page.more);
    let mut found = PublicObjects {
        examined: page.entries.len(),
        next: last.map(|entry| encode(entry.name())),
        ..PublicObjects::default()
    };
    let budget = Budget::default();
    for entry in &page.entries {
        let (Entry::Object { object, .. }, Ok(key)) = (entry, ObjectKey::parse(entry.name()))
        else {
            continue;
        };
        let acl = &object.attributes.acl;
        let target = Resource {
            bucket: name,
            key: Some(&key),
            version: None,
            tags: &object.attributes.tags,
        };
        let grant = Some((acl, Permission::ReadAcp));
        let arn = format!("arn:aws:s3:::{name}/{}", key.text());
        if !call.is_authorized(&bucket, "s3:GetObjectAcl", grant, target) {
            found.hidden += 1;
        } else if acl.is_public() && is_published_by(acl, &bucket, &arn, &budget) {
            found.keys.push(key.text().into());
        }
    }
    Ok(found)
}

fn is_published_by(acl: &Acl, bucket: &Bucket, arn: &str, budget: &Budget) -> bool {
    let read = AccessRequest {
        caller: &Caller::Anonymous,
        action: "s3:GetObject",
        resource: arn,
        grant: Some((acl, Permission::Read)),
        case: Case::Exact,
        values: &|_, _| None,
        budget,
    };
    authorize(bucket.scope(), &read) == Verdict::AllowedByAcl
}
