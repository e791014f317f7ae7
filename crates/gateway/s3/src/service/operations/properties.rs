//! The ACL, the tags, the retention and the legal hold of an existing version.

use std::sync::Arc;

use api::conditions::{self, ConditionResult};
use axum::http::StatusCode;
use axum::response::Response;
use iam::access::Ownership;
use iam::access::acl::Permission;
use iam::access::lock::{ObjectLock, Retention};
use s3_wire::documents;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::operation::Operation;
use s3_wire::xml::{Element, NAMESPACE, XmlWriter, malformed};

use super::buckets::{sent_acl, tags_document};
use super::objects::find;
use crate::model::{Attribute, Bucket, Object};
use crate::service::context::RequestContext;
use crate::service::headers::{MAX_TAGS, describe_version, sorted};
use crate::service::{document, empty, source_marks};
use crate::store::Opened;

/// Maximum size of a document with tags, a retention or a legal hold, in bytes.
const MAX_DOCUMENT: usize = 64 << 10;

pub(in crate::service) async fn acl(call: &RequestContext<'_>) -> Result<Response> {
    if call.operation == Operation::GetObjectAcl {
        let read = Some(Permission::ReadAcp);
        let (_, opened) = find(call, "s3:GetObjectAcl", read).await?;
        let acl = opened.object.attributes.acl;
        let text = XmlWriter::document("AccessControlPolicy", NAMESPACE, |xml| acl.write(xml));
        return Ok(document(text));
    }
    let write = Some(Permission::WriteAcp);
    let (bucket, Opened { object, .. }) = find(call, "s3:PutObjectAcl", write).await?;
    if bucket.ownership == Some(Ownership::BucketOwnerEnforced) {
        return Err(Code::AccessControlListNotSupported.into());
    }
    let acl = sent_acl(call, &bucket, &object.attributes.acl.owner).await?;
    let name = call.object_name()?;
    call.store()
        .set_object(&name, &object, Attribute::Acl(acl), bucket.changed_at)
        .await?;
    Ok(empty(StatusCode::OK))
}

pub(in crate::service) async fn tagging(call: &RequestContext<'_>) -> Result<Response> {
    let (action, status) = match call.operation {
        Operation::GetObjectTagging => ("s3:GetObjectTagging", StatusCode::OK),
        Operation::DeleteObjectTagging => ("s3:DeleteObjectTagging", StatusCode::NO_CONTENT),
        _ => ("s3:PutObjectTagging", StatusCode::OK),
    };
    if call.operation == Operation::PutObjectTagging {
        let text = call.document(MAX_DOCUMENT).await?;
        call.set_new_tags(documents::tags(text, MAX_TAGS)?);
    }
    let (bucket, Opened { object, .. }) = find(call, action, None).await?;
    let mut response = if call.operation == Operation::GetObjectTagging {
        tags_document(&object.attributes.tags)
    } else {
        let tags = Attribute::Tags(sorted(call.new_tags()?));
        let tags = source_marks::change(call, &bucket, &object, tags)?;
        let name = call.object_name()?;
        call.store()
            .set_object(&name, &object, tags, bucket.changed_at)
            .await?;
        empty(status)
    };
    describe_version(&mut response, &bucket, object.version);
    Ok(response)
}

/// Returns the object whose lock a request is about.
async fn find_lockable(
    call: &RequestContext<'_>,
    action: &'static str,
) -> Result<(Arc<Bucket>, Object)> {
    let (bucket, Opened { object, .. }) = find(call, action, None).await?;
    if bucket.lock.is_none() {
        return Err(S3Error::new(
            Code::InvalidRequest,
            "The bucket has no object lock.",
        ));
    }
    Ok((bucket, object))
}

pub(in crate::service) async fn retention(call: &RequestContext<'_>) -> Result<Response> {
    if call.operation == Operation::GetObjectRetention {
        let (_, object) = find_lockable(call, "s3:GetObjectRetention").await?;
        let retention = object.attributes.lock.retention;
        let retention = retention.ok_or(Code::NoSuchObjectLockConfiguration)?;
        let text = XmlWriter::document("Retention", NAMESPACE, |xml| {
            xml.text("Mode", retention.mode.name());
            xml.text(
                "RetainUntilDate",
                domain::timestamp::rfc3339(retention.until_ms),
            );
        });
        return Ok(document(text));
    }
    // Parse the document first, because policy conditions need it. Report its errors only after the
    // permission check.
    let retention = Retention::parse(call.document(MAX_DOCUMENT).await?);
    call.set_new_lock(ObjectLock {
        retention: retention.clone().unwrap_or_default(),
        legal_hold: None,
    });
    let (bucket, object) = find_lockable(call, "s3:PutObjectRetention").await?;
    let retention = retention?;
    if let (Some(retention), None) = (retention, source_marks::sent(call, &bucket)?) {
        retention.must_last(call.s3_service.clock.wall_ms())?;
    }
    let bypass = call.bypasses_retention(&bucket, call.target()?);
    let attribute = Attribute::Retention { retention, bypass };
    let attribute = source_marks::change(call, &bucket, &object, attribute)?;
    call.store()
        .set_object(&call.object_name()?, &object, attribute, bucket.changed_at)
        .await?;
    Ok(empty(StatusCode::OK))
}

pub(in crate::service) async fn legal_hold(call: &RequestContext<'_>) -> Result<Response> {
    if call.operation == Operation::GetObjectLegalHold {
        let (_, object) = find_lockable(call, "s3:GetObjectLegalHold").await?;
        let is_held = object.attributes.lock.legal_hold;
        let is_held = is_held.ok_or(Code::NoSuchObjectLockConfiguration)?;
        let text = XmlWriter::document("LegalHold", NAMESPACE, |xml| {
            xml.text("Status", if is_held { "ON" } else { "OFF" });
        });
        return Ok(document(text));
    }
    let is_held = legal_hold_in(call.document(MAX_DOCUMENT).await?);
    call.set_new_lock(ObjectLock {
        retention: None,
        legal_hold: is_held.as_ref().ok().copied(),
    });
    let (bucket, object) = find_lockable(call, "s3:PutObjectLegalHold").await?;
    let is_held = is_held?;
    let attribute = source_marks::change(call, &bucket, &object, Attribute::LegalHold(is_held))?;
    call.store()
        .set_object(&call.object_name()?, &object, attribute, bucket.changed_at)
        .await?;
    Ok(empty(StatusCode::OK))
}

fn legal_hold_in(document: &[u8]) -> Result<bool> {
    match Element::parse(document, "LegalHold")?.required("Status")? {
        "ON" => Ok(true),
        "OFF" => Ok(false),
        other => Err(malformed(format!(
            "invalid status {other}; expected ON or OFF"
        ))),
    }
}

/// Gives an existing version a *source mark*, which names its original in another store. An import
/// asks for this when it finds that the two versions are already equal, so that it need not copy
/// the original.
pub(in crate::service) async fn source(call: &RequestContext<'_>) -> Result<Response> {
    let (bucket, opened) = find(call, "s3:PutObject", None).await?;
    let (name, object) = (call.object_name()?, opened.object);
    let missing = || {
        S3Error::new(
            Code::InvalidArgument,
            format!("{} is missing.", source_marks::HEADER),
        )
    };
    let mark = source_marks::sent(call, &bucket)?.ok_or_else(missing)?;
    call.precondition().await?;
    let found = conditions::evaluate(
        call.headers,
        conditions::OBJECT,
        &object.etag,
        object.modified_ms,
    );
    if found != ConditionResult::Holds {
        return Err(Code::PreconditionFailed.into());
    }
    let change = Attribute::Source(mark.id, None);
    call.store()
        .set_object(&name, &object, change, bucket.changed_at)
        .await?;
    Ok(empty(StatusCode::OK))
}
