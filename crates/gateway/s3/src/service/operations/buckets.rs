//! Operations on buckets and their settings.

use std::sync::Arc;

use admin_api::buckets::usage::BucketUsage;
use axum::http::StatusCode;
use axum::response::Response;
use iam::Identities;
use iam::access::acl::{Acl, Permission, write_user};
use iam::access::lock::BucketLock;
use iam::access::{Caller, Ownership, PublicAccess};
use s3_wire::address::{is_region, problem_with_name};
use s3_wire::documents;
use s3_wire::error::{Code, REGION, Result, S3Error};
use s3_wire::operation::Operation;
use s3_wire::settings::replication::rule_warnings;
use s3_wire::settings::{cors, lifecycle};
use s3_wire::xml::{Element, NAMESPACE, XmlWriter, malformed};

use crate::model::{Bucket, ListedBucket, Setting, Versioning};
use crate::service::attributes::refuse_public;
use crate::service::context::{RequestContext, Resource};
use crate::service::headers::sorted;
use crate::service::{DEFAULT_REGION, document, empty, set};
use crate::store::BucketRange;

/// Maximum size of a document with a setting, in bytes.
pub(super) const MAX_DOCUMENT: usize = 64 << 10;

/// Maximum size of a document with lifecycle rules, in bytes. A thousand rules fit.
const MAX_LIFECYCLE: usize = 512 << 10;

/// Maximum number of buckets in a page.
const MAX_PAGE: usize = 10_000;

/// Maximum number of tags of a bucket.
const MAX_TAGS: usize = 50;

const OWNERSHIPS: &str = "BucketOwnerEnforced, BucketOwnerPreferred or ObjectWriter";

/// The header with the minimum object size for lifecycle transitions to another storage class.
/// `MINIMUMS` has its valid values, of which the first is the default.
const MINIMUM: &str = "x-amz-transition-default-minimum-object-size";
const MINIMUMS: [&str; 2] = ["all_storage_classes_128K", "varies_by_storage_class"];

/// With this header, the list has the usage of each bucket. The console sends it.
const WITH_USAGE: &str = "x-amz-kvfs-usage";

pub(in crate::service) async fn list(call: &RequestContext<'_>) -> Result<Response> {
    let user = call.caller.account().ok_or(Code::AccessDenied)?;
    let prefix = call.parameter("prefix").unwrap_or_default();
    let after = call.parameter("continuation-token").unwrap_or_default();
    let limit = call
        .number("max-buckets")?
        .unwrap_or(MAX_PAGE)
        .min(MAX_PAGE);
    if limit == 0 {
        let message = format!("max-buckets must be between 1 and {MAX_PAGE}.");
        return Err(S3Error::new(Code::InvalidArgument, message));
    }
    // One more bucket shows whether there is a next page.
    let range = BucketRange {
        prefix,
        after,
        limit: limit + 1,
    };
    let buckets = visible(call, user, range).await?;
    let next = buckets.get(limit).and(buckets.get(limit.saturating_sub(1)));
    let mut usage = Vec::new();
    if call.header(WITH_USAGE) == Some("true")
        && let (Some(first), Some(last)) = (buckets.first(), buckets.last())
    {
        let store = call.store();
        usage = store
            .usage_of(user, first.name.as_str(), last.name.as_str())
            .await?;
    }

    let text = XmlWriter::document("ListAllMyBucketsResult", NAMESPACE, |xml| {
        write_user(xml, "Owner", user);
        xml.element("Buckets", |xml| {
            for bucket in buckets.iter().take(limit) {
                xml.element("Bucket", |xml| {
                    xml.text("Name", &bucket.name);
                    xml.text(
                        "CreationDate",
                        domain::timestamp::rfc3339(bucket.created_ms),
                    );
                    xml.text("BucketRegion", region(call, &bucket.location));
                    write_usage(xml, &usage, bucket.name.as_str());
                });
            }
        });
        if let Some(next) = next {
            xml.text("ContinuationToken", &next.name);
        }
        if !prefix.is_empty() {
            xml.text("Prefix", prefix);
        }
    });
    Ok(document(text))
}

/// Writes the usage of a bucket, if the sorted list `all` has an entry for it and the store has
/// finished counting its objects.
fn write_usage(xml: &mut XmlWriter, all: &[BucketUsage], bucket: &str) {
    let found = all.binary_search_by(|usage| usage.bucket.as_str().cmp(bucket));
    let Some(usage) = found
        .ok()
        .map(|at| &all[at])
        .filter(|usage| usage.is_counted)
    else {
        return;
    };
    let numbers = [
        ("Objects", Some(usage.objects)),
        ("Bytes", Some(usage.bytes)),
        ("QuotaObjects", usage.quota.objects),
        ("QuotaBytes", usage.quota.bytes),
    ];
    for (name, number) in numbers {
        if let Some(number) = number {
            xml.text(name, number);
        }
    }
}

/// Returns a range of the buckets of an account that the caller may see, in the region that it asks
/// for. Without `s3:ListAllMyBuckets`, it sees those in which its own policies let it list, as in
/// MinIO, and is refused if there is none at all.
async fn visible(
    call: &RequestContext<'_>,
    account: &str,
    range: BucketRange<'_>,
) -> Result<Vec<ListedBucket>> {
    let permission = call.own_permission("s3:ListAllMyBuckets", "*");
    if permission.is_denied() || call.caller.has_no_policies() {
        return Err(Code::AccessDenied.into());
    }
    let sees_all = permission.is_allowed();
    let sees = |bucket: &ListedBucket| {
        sees_all
            || call
                .own_permission("s3:ListBucket", bucket.name.as_str())
                .is_allowed()
    };
    let wanted_region = call
        .parameter("bucket-region")
        .filter(|region| !region.is_empty());
    let is_wanted = |bucket: &ListedBucket| {
        sees(bucket) && wanted_region.is_none_or(|wanted| wanted == region(call, &bucket.location))
    };

    let store = call.store();
    let buckets = store.buckets_of(account, range, is_wanted).await?;
    let any = BucketRange {
        prefix: "",
        after: "",
        limit: 1,
    };
    if buckets.is_empty() && !sees_all && store.buckets_of(account, any, sees).await?.is_empty() {
        return Err(Code::AccessDenied.into());
    }
    Ok(buckets)
}

/// Returns the region to report for a bucket with this location. Clients sign their requests with
/// it, so the store's own region takes precedence.
fn region<'a>(call: &RequestContext<'a>, location: &'a Option<String>) -> &'a str {
    let own = call.s3_service.settings.region.as_ref();
    own.or(location.as_ref())
        .map_or(DEFAULT_REGION, |region| region)
}

pub(in crate::service) async fn create(call: &RequestContext<'_>) -> Result<Response> {
    let user = call.caller.account().ok_or(Code::AccessDenied)?.to_string();
    let name = call.bucket_name()?.clone();
    // Parse the document first, because policy conditions need it. Report its errors only after the
    // permission check.
    let new = documents::new_bucket(call.document(MAX_DOCUMENT).await?, MAX_TAGS);
    if let Some(location) = new
        .as_ref()
        .ok()
        .and_then(|document| document.location.clone())
    {
        // A retry sets the same location, so the error is ignored.
        call.location.set(location).ok();
    }
    let need = |action| {
        let is_given = call.own_permission(action, name.as_str()).is_allowed();
        is_given.then_some(()).ok_or(Code::AccessDenied)
    };
    if let Err(refusal) = need("s3:CreateBucket") {
        let target = call.target()?;
        let is_own =
            |bucket: Arc<Bucket>| bucket.acl.owner == user && may_locate(call, &bucket, target);
        let is_own = match call.any_bucket().await {
            Err(error) if error.code.status().is_server_error() => return Err(error),
            found => found.is_ok_and(is_own),
        };
        return Err(if is_own {
            Code::BucketAlreadyOwnedByYou
        } else {
            refusal
        }
        .into());
    }
    if let Some(problem) = problem_with_name(name.as_str()) {
        let message = format!("The name {name} is invalid: {problem}.");
        return Err(S3Error::new(Code::InvalidBucketName, message));
    }
    let has_lock = call.flag("x-amz-bucket-object-lock-enabled")?;
    let ownership = match call.header("x-amz-object-ownership") {
        None => None,
        Some(name) => Some(Ownership::parse(name).ok_or_else(|| {
            let message = format!("x-amz-object-ownership is {name}; expected {OWNERSHIPS}.");
            S3Error::new(Code::InvalidArgument, message)
        })?),
    };
    let acl = acl_of_new_bucket(call, &user).await?;
    let is_private = acl.as_ref().is_none_or(|acl| *acl == Acl::private(&user));
    if ownership == Some(Ownership::BucketOwnerEnforced) && !is_private {
        return Err(Code::InvalidBucketAclWithObjectOwnership.into());
    }
    if !is_private {
        need("s3:PutBucketAcl")?;
    }
    if has_lock {
        need("s3:PutBucketObjectLockConfiguration")?;
    }
    let new = new?;
    let is_public = acl.as_ref().is_some_and(Acl::is_public);
    let bucket = Bucket {
        public_access: (!is_public).then_some(PublicAccess::OF_NEW_BUCKET),
        acl: acl.unwrap_or_else(|| Acl::private(&user)),
        ownership,
        owns_objects: call.header("x-amz-kvfs-owns-objects") == Some("true"),
        location: new.location,
        tags: sorted(new.tags),
        lock: has_lock.then(BucketLock::default),
        // Object lock protects versions, so it requires versioning.
        versioning: if has_lock {
            Versioning::Enabled
        } else {
            Versioning::Never
        },
        ..Bucket::default()
    };
    if let Some(location) = &bucket.location {
        let own = region(call, &bucket.location);
        if !is_region(location) || location != own {
            let own = call.s3_service.settings.own_region();
            let message = format!("The location {location} is invalid; expected {own}.");
            let error = S3Error::new(Code::InvalidLocationConstraint, message);
            return Err(error.detail("LocationConstraint", location));
        }
    }

    match call.store().create_bucket(&name, bucket.clone()).await? {
        Some(known) if known.acl != bucket.acl => Err(Code::BucketAlreadyExists.into()),
        Some(known)
            if known.ownership != bucket.ownership
                || known.lock.is_some() != bucket.lock.is_some()
                || !bucket.tags.is_empty() && known.tags != bucket.tags =>
        {
            Err(Code::BucketAlreadyOwnedByYou.into())
        }
        // Succeed even if the caller's bucket exists, because a client that did not get the first
        // response repeats the request.
        known => {
            if known.is_none() {
                call.audit.changed.get_or_init(|| "CreateBucket".into());
            }
            let mut response = empty(StatusCode::OK);
            set(&mut response, "location", &format!("/{name}"));
            Ok(response)
        }
    }
}

/// Returns the ACL that the headers ask for.
async fn acl_of_new_bucket(call: &RequestContext<'_>, owner: &str) -> Result<Option<Acl>> {
    let parse = || {
        let is_user = |name: &str| call.store().is_user(name);
        Acl::in_headers(call.headers, owner, owner, &is_user)
    };
    if parse().is_err() {
        // A grantee may be newer than the cached keys, and this request has not read anything yet.
        call.store().confirm_keys().await?;
    }
    Ok(parse()?.filter(|_| !call.s3_service.settings.ignores_acl_headers))
}

pub(in crate::service) async fn delete(call: &RequestContext<'_>) -> Result<Response> {
    let bucket = call.bucket("s3:DeleteBucket", None).await?;
    call.store()
        .delete_bucket(call.bucket_name()?, bucket.changed_at)
        .await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// Returns whether a user, a role or a session may know that a bucket exists. Many clients check
/// for the bucket before they use it. If they may access only one folder, they can neither list nor
/// create the bucket, so without this exception they would give up at that check.
fn may_locate(call: &RequestContext<'_>, bucket: &Bucket, target: Resource<'_>) -> bool {
    matches!(call.caller, Caller::Within(_))
        && call.is_authorized(bucket, "s3:GetBucketLocation", None, target)
}

pub(in crate::service) async fn head(call: &RequestContext<'_>) -> Result<Response> {
    let bucket = call.any_bucket().await?;
    let (read, target) = (Some((&bucket.acl, Permission::Read)), call.target()?);
    let may_know =
        || may_locate(call, &bucket, target) && !call.is_denied(&bucket, "s3:ListBucket", target);
    if !call.is_authorized(&bucket, "s3:ListBucket", read, target) && !may_know() {
        return Err(Code::AccessDenied.into());
    }
    let mut response = empty(StatusCode::OK);
    set(&mut response, REGION, region(call, &bucket.location));
    set(&mut response, "x-amz-access-point-alias", "false");
    Ok(response)
}

pub(in crate::service) async fn location(call: &RequestContext<'_>) -> Result<Response> {
    let bucket = call
        .bucket("s3:GetBucketLocation", Some(Permission::Read))
        .await?;
    // An empty location means us-east-1.
    let location = match region(call, &bucket.location) {
        DEFAULT_REGION if bucket.location.is_none() => "",
        region => region,
    };
    let text = XmlWriter::document("LocationConstraint", NAMESPACE, |xml| {
        xml.content(location);
    });
    Ok(document(text))
}

pub(in crate::service) async fn versioning(call: &RequestContext<'_>) -> Result<Response> {
    if call.operation == Operation::GetBucketVersioning {
        let bucket = call.bucket("s3:GetBucketVersioning", None).await?;
        let text = XmlWriter::document("VersioningConfiguration", NAMESPACE, |xml| {
            match bucket.versioning {
                Versioning::Never => {}
                Versioning::Enabled => xml.text("Status", "Enabled"),
                Versioning::Suspended => xml.text("Status", "Suspended"),
            }
        });
        return Ok(document(text));
    }
    let bucket = call.bucket("s3:PutBucketVersioning", None).await?;
    let is_enabled = documents::versioning(call.document(MAX_DOCUMENT).await?)?;
    if bucket.lock.is_some() && !is_enabled {
        return Err(Code::InvalidBucketState.into());
    }
    if !bucket.replication.is_empty() && !is_enabled {
        let message = "Versioning cannot be suspended while the bucket has a replication rule.";
        return Err(S3Error::new(Code::InvalidBucketState, message));
    }
    let versioning = if is_enabled {
        Versioning::Enabled
    } else {
        Versioning::Suspended
    };
    change(call, &bucket, Setting::Versioning(versioning)).await
}

/// Changes a setting. `bucket` has the settings with which the request was authorized.
pub(super) async fn change(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    setting: Setting,
) -> Result<Response> {
    call.store()
        .set_bucket(call.bucket_name()?, bucket, setting)
        .await?;
    let is_delete = matches!(
        call.operation,
        Operation::PutBucketPolicy
            | Operation::DeleteBucketPolicy
            | Operation::DeleteBucketTagging
            | Operation::DeleteBucketWebsite
            | Operation::DeleteBucketOwnershipControls
            | Operation::DeletePublicAccessBlock
            | Operation::DeleteBucketCors
            | Operation::DeleteBucketLifecycle
    );
    Ok(empty(if is_delete {
        StatusCode::NO_CONTENT
    } else {
        StatusCode::OK
    }))
}

pub(in crate::service) async fn acl(call: &RequestContext<'_>) -> Result<Response> {
    if call.operation == Operation::GetBucketAcl {
        let bucket = call
            .bucket("s3:GetBucketAcl", Some(Permission::ReadAcp))
            .await?;
        let text = XmlWriter::document("AccessControlPolicy", NAMESPACE, |xml| {
            bucket.acl.write(xml)
        });
        return Ok(document(text));
    }
    let bucket = call
        .bucket("s3:PutBucketAcl", Some(Permission::WriteAcp))
        .await?;
    if bucket.ownership == Some(Ownership::BucketOwnerEnforced) {
        return Err(Code::AccessControlListNotSupported.into());
    }
    let acl = sent_acl(call, &bucket, &bucket.acl.owner).await?;
    change(call, &bucket, Setting::Acl(acl)).await
}

/// Reads the ACL in the headers or the body of a request.
pub(in crate::service) async fn sent_acl(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    owner: &str,
) -> Result<Acl> {
    let store = call.store();
    let is_user = |name: &str| store.is_user(name);
    let acl = match Acl::in_headers(call.headers, owner, &bucket.acl.owner, &is_user)? {
        Some(acl) => acl,
        None => Acl::parse(call.document(MAX_DOCUMENT).await?, owner, &is_user)?,
    };
    refuse_public(bucket, Some(&acl))?;
    if !call.s3_service.settings.allows_acl_grants
        && acl.gives_to_others(&[owner, bucket.acl.owner.as_str()])
    {
        let message =
            "ACLs give no permissions here. Use a bucket policy, or set KVFS_ACL_GRANTS=true.";
        return Err(S3Error::new(Code::NotImplemented, message));
    }
    Ok(acl)
}

pub(in crate::service) async fn tagging(call: &RequestContext<'_>) -> Result<Response> {
    match call.operation {
        Operation::GetBucketTagging => {
            let bucket = call.bucket("s3:GetBucketTagging", None).await?;
            if bucket.tags.is_empty() {
                return Err(Code::NoSuchTagSet.into());
            }
            Ok(tags_document(&bucket.tags))
        }
        Operation::DeleteBucketTagging => {
            let bucket = call.bucket("s3:PutBucketTagging", None).await?;
            change(call, &bucket, Setting::Tags(Vec::new())).await
        }
        _ => {
            let bucket = call.bucket("s3:PutBucketTagging", None).await?;
            let tags = documents::tags(call.document(MAX_DOCUMENT).await?, MAX_TAGS)?;
            change(call, &bucket, Setting::Tags(sorted(tags))).await
        }
    }
}

/// Returns a response with tags.
pub(in crate::service) fn tags_document(tags: &[(String, String)]) -> Response {
    let text = XmlWriter::document("Tagging", NAMESPACE, |xml| {
        xml.element("TagSet", |xml| {
            for (key, value) in tags {
                xml.element("Tag", |xml| {
                    xml.text("Key", key);
                    xml.text("Value", value);
                });
            }
        });
    });
    document(text)
}

pub(in crate::service) async fn ownership(call: &RequestContext<'_>) -> Result<Response> {
    match call.operation {
        Operation::GetBucketOwnershipControls => {
            let bucket = call.bucket("s3:GetBucketOwnershipControls", None).await?;
            let ownership = bucket
                .ownership
                .ok_or(Code::OwnershipControlsNotFoundError)?;
            let text = XmlWriter::document("OwnershipControls", NAMESPACE, |xml| {
                xml.element("Rule", |xml| xml.text("ObjectOwnership", ownership.name()));
            });
            Ok(document(text))
        }
        Operation::DeleteBucketOwnershipControls => {
            let bucket = call.bucket("s3:PutBucketOwnershipControls", None).await?;
            change(call, &bucket, Setting::Ownership(None)).await
        }
        _ => {
            let bucket = call.bucket("s3:PutBucketOwnershipControls", None).await?;
            let text = call.document(MAX_DOCUMENT).await?;
            let root = Element::parse(text, "OwnershipControls")?;
            let rule = root.child("Rule")?;
            let rule = rule.ok_or_else(|| malformed("there is no Rule"))?;
            let ownership = Ownership::parse(rule.required("ObjectOwnership")?);
            let ownership = ownership
                .ok_or_else(|| malformed(format!("ObjectOwnership must be {OWNERSHIPS}")))?;
            let is_private = bucket.acl == Acl::private(&bucket.acl.owner);
            if ownership == Ownership::BucketOwnerEnforced && !is_private {
                return Err(Code::InvalidBucketAclWithObjectOwnership.into());
            }
            change(call, &bucket, Setting::Ownership(Some(ownership))).await
        }
    }
}

pub(in crate::service) async fn public_access(call: &RequestContext<'_>) -> Result<Response> {
    match call.operation {
        Operation::GetPublicAccessBlock => {
            let bucket = call.bucket("s3:GetBucketPublicAccessBlock", None).await?;
            let block = bucket
                .public_access
                .ok_or(Code::NoSuchPublicAccessBlockConfiguration)?;
            Ok(document(block.document()))
        }
        Operation::DeletePublicAccessBlock => {
            let bucket = call.bucket("s3:PutBucketPublicAccessBlock", None).await?;
            change(call, &bucket, Setting::PublicAccess(None)).await
        }
        _ => {
            let bucket = call.bucket("s3:PutBucketPublicAccessBlock", None).await?;
            let text = call.document(MAX_DOCUMENT).await?;
            let root = Element::parse(text, "PublicAccessBlockConfiguration")?;
            root.only(&[
                "BlockPublicAcls",
                "IgnorePublicAcls",
                "BlockPublicPolicy",
                "RestrictPublicBuckets",
            ])?;
            let block = PublicAccess {
                block_acls: root.flag("BlockPublicAcls")?,
                ignore_acls: root.flag("IgnorePublicAcls")?,
                block_policy: root.flag("BlockPublicPolicy")?,
                restrict: root.flag("RestrictPublicBuckets")?,
            };
            change(call, &bucket, Setting::PublicAccess(Some(block))).await
        }
    }
}

pub(in crate::service) async fn lock(call: &RequestContext<'_>) -> Result<Response> {
    if call.operation == Operation::GetObjectLockConfiguration {
        let bucket = call
            .bucket("s3:GetBucketObjectLockConfiguration", None)
            .await?;
        let lock = bucket
            .lock
            .ok_or(Code::ObjectLockConfigurationNotFoundError)?;
        let text = XmlWriter::document("ObjectLockConfiguration", NAMESPACE, |xml| lock.write(xml));
        return Ok(document(text));
    }
    let bucket = call
        .bucket("s3:PutBucketObjectLockConfiguration", None)
        .await?;
    let lock = BucketLock::parse(call.document(MAX_DOCUMENT).await?)?;
    if bucket.versioning != Versioning::Enabled {
        let message = "Object lock needs versioning. Enable it first.";
        return Err(S3Error::new(Code::InvalidBucketState, message));
    }
    change(call, &bucket, Setting::Lock(lock)).await
}

pub(in crate::service) async fn cors(call: &RequestContext<'_>) -> Result<Response> {
    let action = if call.operation == Operation::GetBucketCors {
        "s3:GetBucketCORS"
    } else {
        "s3:PutBucketCORS"
    };
    let bucket = call.bucket(action, None).await?;
    match call.operation {
        Operation::GetBucketCors if bucket.cors.is_empty() => {
            Err(Code::NoSuchCORSConfiguration.into())
        }
        Operation::GetBucketCors => Ok(document(XmlWriter::document(
            "CORSConfiguration",
            NAMESPACE,
            |xml| cors::write(&bucket.cors, xml),
        ))),
        Operation::DeleteBucketCors => change(call, &bucket, Setting::Cors(Vec::new())).await,
        _ => {
            let rules = cors::parse(call.document(MAX_DOCUMENT).await?)?;
            change(call, &bucket, Setting::Cors(rules)).await
        }
    }
}

pub(in crate::service) async fn lifecycle(call: &RequestContext<'_>) -> Result<Response> {
    let action = if call.operation == Operation::GetBucketLifecycleConfiguration {
        "s3:GetLifecycleConfiguration"
    } else {
        "s3:PutLifecycleConfiguration"
    };
    let bucket = call.bucket(action, None).await?;
    match call.operation {
        Operation::GetBucketLifecycleConfiguration if bucket.lifecycle.is_empty() => {
            Err(Code::NoSuchLifecycleConfiguration.into())
        }
        Operation::GetBucketLifecycleConfiguration => {
            let write = |xml: &mut XmlWriter| lifecycle::write(&bucket.lifecycle, xml);
            let text = XmlWriter::document("LifecycleConfiguration", NAMESPACE, write);
            let mut response = document(text);
            let minimum = bucket.transition_minimum.as_deref();
            set(&mut response, MINIMUM, minimum.unwrap_or(MINIMUMS[0]));
            Ok(response)
        }
        Operation::DeleteBucketLifecycle => {
            change(call, &bucket, Setting::Lifecycle(Vec::new(), None)).await
        }
        _ => {
            let minimum = call.header(MINIMUM).unwrap_or(MINIMUMS[0]);
            if !MINIMUMS.contains(&minimum) {
                let message = format!("{MINIMUM} must be {}.", MINIMUMS.join(" or "));
                return Err(S3Error::new(Code::InvalidArgument, message));
            }
            let rules = lifecycle::parse(call.document(MAX_LIFECYCLE).await?)?;
            let stored = (minimum != MINIMUMS[0]).then(|| minimum.to_string());
            let warnings = super::rule_checks::of_lifecycle(&bucket, &rules);
            let mut response = change(call, &bucket, Setting::Lifecycle(rules, stored)).await?;
            rule_warnings::add_headers(response.headers_mut(), &warnings);
            set(&mut response, MINIMUM, minimum);
            Ok(response)
        }
    }
}
