//! Operations on objects.

use std::ops::Range;
use std::sync::Arc;

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::Response;
use domain::change::Precondition;
use domain::record::ObjectName;
use domain::{BucketName, ObjectKey};
use futures_util::StreamExt;

use super::attributes::attributes as new_attributes;
use super::body::CheckedBody;
use super::buckets::{sent_acl, tags_document};
use super::call::{Call, EXPECTED_OWNER, Target};
use super::headers::{
    MAX_TAGS, STORED, checksum_type, describe, describe_checksum, describe_expiration,
    describe_version, sorted,
};
use super::{document, empty, set};
use crate::access::Ownership;
use crate::access::acl::Permission;
use crate::access::lock::Retention;
use crate::store::{
    Attribute, Bucket, Content, Deleted, Deletion, Object, ObjectLookup, ObjectPart, Opened,
    Stored, StoredChecksum, VersionId, Versioning,
};
use crate::wire::conditions::{self, ConditionResult};
use crate::wire::documents;
use crate::wire::error::{Code, Result, S3Error};
use crate::wire::lifecycle::Seen;
use crate::wire::operation::Operation;
use crate::wire::xml::{Element, NAMESPACE, XmlWriter, malformed};

/// The longest document with tags, an ACL or keys to delete, in bytes.
const MAX_DOCUMENT: usize = 2 << 20;

pub(super) async fn put(call: &Call<'_>) -> Result<Response> {
    let bucket = call.bucket_to_write().await?;
    let attributes = new_attributes(call, &bucket)?;
    let name = call.object_name()?;
    let when = conditions::precondition(call.headers);
    let body = call.take_body()?;
    let store = call.store();
    let tags = attributes.tags.clone();
    let request = attributes.request.clone();
    let stored = match receive(body, |content| store.put(&name, attributes, content, when)).await {
        Err(error) if error.code == Code::PreconditionFailed => {
            written_before(call, &name, request).await?.ok_or(error)?
        }
        stored => stored?,
    };
    let mut response = stored_response(&bucket, &stored);
    let seen = Seen {
        modified_ms: stored.modified_ms,
        size: Some(stored.size),
        tags: &tags,
    };
    describe_expiration(&mut response, &bucket, name.key.as_bytes(), &seen);
    Ok(response)
}

/// Returns the object if an earlier attempt of the same request has written it. A client that did
/// not get the first response would otherwise conclude that another client was faster.
async fn written_before(
    call: &Call<'_>,
    name: &ObjectName,
    request: Option<String>,
) -> Result<Option<Stored>> {
    let (_, found) = call.store().find(name, None).await?;
    let ObjectLookup::Object(opened) = found else {
        return Ok(None);
    };
    let object = opened.object;
    if request.is_none() || object.attributes.request != request {
        return Ok(None);
    }
    Ok(Some(Stored {
        version: object.version,
        size: object.size,
        modified_ms: object.modified_ms,
        etag: object.etag,
        checksum: object.checksum,
    }))
}

/// Stores a body. If its checksum was wrong, returns that error and not its consequence.
pub(super) async fn receive<T, F: Future<Output = Result<T>>>(
    body: CheckedBody,
    store: impl FnOnce(Content) -> F,
) -> Result<T> {
    let (incoming, outcome) = body.into_incoming();
    let stored = store(Content::New(incoming)).await;
    stored.map_err(|error| outcome.failure().unwrap_or(error))
}

/// Returns the response to a put.
pub(super) fn stored_response(bucket: &Bucket, stored: &Stored) -> Response {
    let mut response = empty(StatusCode::OK);
    set(&mut response, "etag", &format!("\"{}\"", stored.etag));
    describe_checksum(&mut response, stored.checksum.as_ref());
    describe_new_version(&mut response, bucket, stored.version);
    response
}

/// Adds the id of a new version. There is none for versions without a number.
pub(super) fn describe_new_version(response: &mut Response, bucket: &Bucket, version: VersionId) {
    if bucket.versioning == Versioning::Enabled {
        describe_version(response, bucket, version);
    }
}

/// Returns the object that a request names, if the caller has this right. Without a permission,
/// only the owner of the bucket and its policy can give it.
async fn find(
    call: &Call<'_>,
    action: &'static str,
    permission: Option<Permission>,
) -> Result<(Arc<Bucket>, Opened)> {
    let version = call.version()?;
    let (bucket, found) = call.store().find(&call.object_name()?, version).await?;
    call.check_owner(&bucket, EXPECTED_OWNER)?;
    if let ObjectLookup::Object(opened) = found {
        let attributes = &opened.object.attributes;
        let grant = permission.map(|permission| (&attributes.acl, permission));
        let target = Target {
            tags: &attributes.tags,
            ..call.target()?
        };
        return if call.may(&bucket, action, grant, target) {
            Ok((bucket, *opened))
        } else {
            Err(Code::AccessDenied.into())
        };
    }

    // Users who cannot list the bucket must not learn which keys exist.
    let read = Some((&bucket.acl, Permission::Read));
    if !call.may(&bucket, "s3:ListBucket", read, call.target()?) {
        return Err(Code::AccessDenied.into());
    }
    let is_marker = matches!(found, ObjectLookup::Marker { .. });
    let code = match version {
        // A marker has no content, so it cannot be read.
        Some(_) if is_marker => Code::MethodNotAllowed,
        Some(_) => Code::NoSuchVersion,
        None => Code::NoSuchKey,
    };
    Err(S3Error::from(code).with("x-amz-delete-marker", is_marker.to_string()))
}

pub(super) async fn get(call: &Call<'_>) -> Result<Response> {
    let (bucket, Opened { object, content }) =
        find(call, "s3:GetObject", Some(Permission::Read)).await?;
    match conditions::evaluate(
        call.headers,
        conditions::OBJECT,
        &object.etag,
        object.modified_ms,
    ) {
        ConditionResult::Holds => {}
        ConditionResult::Failed => return Err(Code::PreconditionFailed.into()),
        ConditionResult::NotModified => {
            let mut response = empty(StatusCode::NOT_MODIFIED);
            describe(&mut response, &bucket, &object);
            return Ok(response);
        }
    }

    let parts = if call.parameter("partNumber").is_some() {
        content.parts().await?
    } else {
        Vec::new()
    };
    let (range, part) = wanted(call, &object, &parts)?;
    let is_partial = range.is_some();
    let range = range.unwrap_or(0..object.size);
    let mut response = if call.operation == Operation::HeadObject {
        empty(StatusCode::OK)
    } else {
        let bytes = content.read(range.clone()).await?;
        // The client notices an error, because the body is shorter than announced.
        Response::new(Body::from_stream(
            bytes.map(|frame| frame.map_err(std::io::Error::other)),
        ))
    };

    describe(&mut response, &bucket, &object);
    if call.version()?.is_none() {
        let seen = Seen {
            modified_ms: object.modified_ms,
            size: Some(object.size),
            tags: &object.attributes.tags,
        };
        let name = call.object_name()?;
        describe_expiration(&mut response, &bucket, name.key.as_bytes(), &seen);
    }
    set(
        &mut response,
        "content-length",
        &(range.end - range.start).to_string(),
    );
    if is_partial {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        let value = format!(
            "bytes {}-{}/{}",
            range.start,
            range.end.max(1) - 1,
            object.size
        );
        set(&mut response, "content-range", &value);
    }
    if !parts.is_empty() {
        let count = parts.len().to_string();
        set(&mut response, "x-amz-mp-parts-count", &count);
    }
    if call.header("x-amz-checksum-mode") == Some("ENABLED") {
        // Readers compare the checksum with what they get. So that of the object must not be sent
        // with a range.
        let checksum = match part {
            Some(part) => part.checksum.as_ref(),
            None => object.checksum.as_ref().filter(|_| !is_partial),
        };
        describe_checksum(&mut response, checksum);
        if let (Some(_), Some(whole)) = (checksum, &object.checksum) {
            set(
                &mut response,
                "x-amz-checksum-type",
                checksum_type(whole.is_composite),
            );
        }
    }
    for name in STORED {
        if let Some(value) = call.parameter(&format!("response-{name}")) {
            if call.caller == crate::access::Caller::Anonymous {
                let message = "Only signed requests can choose headers of the response.";
                return Err(S3Error::new(Code::InvalidRequest, message));
            }
            set(&mut response, name, value);
        }
    }
    Ok(response)
}

/// Returns the bytes that the request wants, or `None` for all, and the part that they are.
fn wanted<'p>(
    call: &Call<'_>,
    object: &Object,
    parts: &'p [ObjectPart],
) -> Result<(Option<Range<u64>>, Option<&'p ObjectPart>)> {
    let Some(number) = call.number("partNumber")? else {
        let range = call
            .header("range")
            .filter(|_| conditions::range_applies(call.headers, &object.etag, object.modified_ms));
        let range = range.unwrap_or_default();
        return Ok((conditions::range(range, object.size)?, None));
    };
    if parts.is_empty() && number == 1 {
        return Ok((None, None));
    }
    let at = number.checked_sub(1).filter(|at| *at < parts.len());
    let at = at.ok_or_else(|| {
        let message = format!("The object has no part {number}.");
        S3Error::new(Code::InvalidPart, message)
    })?;
    let start = parts[..at].iter().map(|part| part.size).sum();
    let part = &parts[at];
    Ok((Some(start..start + part.size), Some(part)))
}

pub(super) async fn attributes(call: &Call<'_>) -> Result<Response> {
    let read = Some(Permission::Read);
    let (bucket, opened) = find(call, "s3:GetObjectAttributes", read).await?;
    let object = opened.object;
    let names = call.headers.get_all("x-amz-object-attributes").iter();
    let names = names.flat_map(|value| value.to_str().unwrap_or_default().split(','));
    let names: Vec<&str> = names
        .map(str::trim)
        .filter(|name| !name.is_empty())
        .collect();
    let known = [
        "ETag",
        "Checksum",
        "ObjectParts",
        "StorageClass",
        "ObjectSize",
    ];
    if names.is_empty() || names.iter().any(|name| !known.contains(name)) {
        let message = format!(
            "x-amz-object-attributes must name some of {}.",
            known.join(", ")
        );
        return Err(S3Error::new(Code::InvalidArgument, message));
    }
    let number = |name: &str, default| match call.header(name) {
        None => Ok(default),
        Some(value) => value
            .parse::<usize>()
            .map_err(|_| S3Error::from(Code::InvalidArgument)),
    };
    let parts = if names.contains(&"ObjectParts") {
        opened.content.parts().await?
    } else {
        Vec::new()
    };
    let after = number("x-amz-part-number-marker", 0)?;
    let limit = number("x-amz-max-parts", 1000)?.min(1000);

    let text = XmlWriter::document("GetObjectAttributesResponse", NAMESPACE, |xml| {
        if names.contains(&"ETag") {
            xml.text("ETag", &object.etag);
        }
        if let (true, Some(checksum)) = (names.contains(&"Checksum"), &object.checksum) {
            xml.element("Checksum", |xml| {
                write_checksum(xml, Some(checksum));
                xml.text("ChecksumType", checksum_type(checksum.is_composite));
            });
        }
        if !parts.is_empty() {
            write_parts(xml, &parts, after, limit);
        }
        if names.contains(&"StorageClass") {
            xml.text("StorageClass", "STANDARD");
        }
        if names.contains(&"ObjectSize") {
            xml.text("ObjectSize", object.size);
        }
    });
    let mut response = document(text);
    let modified = std::time::UNIX_EPOCH + std::time::Duration::from_millis(object.modified_ms);
    set(
        &mut response,
        "last-modified",
        &httpdate::fmt_http_date(modified),
    );
    describe_version(&mut response, &bucket, object.version);
    Ok(response)
}

fn write_parts(xml: &mut XmlWriter, parts: &[ObjectPart], after: usize, limit: usize) {
    let shown = parts.iter().enumerate().skip(after).take(limit);
    let last = after.saturating_add(limit).min(parts.len());
    xml.element("ObjectParts", |xml| {
        xml.text("TotalPartsCount", parts.len());
        xml.text("PartsCount", parts.len());
        xml.text("PartNumberMarker", after);
        xml.text("NextPartNumberMarker", last);
        xml.text("MaxParts", limit);
        xml.text("IsTruncated", last < parts.len());
        for (at, part) in shown {
            xml.element("Part", |xml| {
                xml.text("PartNumber", at + 1);
                xml.text("Size", part.size);
                write_checksum(xml, part.checksum.as_ref());
            });
        }
    });
}

/// Writes an element such as `ChecksumCRC32`.
pub(super) fn write_checksum(xml: &mut XmlWriter, checksum: Option<&StoredChecksum>) {
    if let Some(checksum) = checksum {
        let name = format!("Checksum{}", checksum.algorithm.name());
        xml.text(&name, &checksum.value);
    }
}

pub(super) async fn delete(call: &Call<'_>) -> Result<Response> {
    let name = call.object_name()?;
    let version = call.version()?;
    let bucket = call.any_bucket().await?;
    let target = call.target()?;
    check_deletion(call, &bucket, target)?;
    let deletion = Deletion {
        key: name.key,
        version,
        when: conditions::precondition(call.headers),
        seen: None,
        bypass: call.bypasses_retention(&bucket, target),
    };
    let user = call.caller.name();
    let mut results = call
        .store()
        .delete(&name.bucket, user, vec![deletion])
        .await?;
    let deleted = results.pop().ok_or(Code::InternalError)??;

    let mut response = empty(StatusCode::NO_CONTENT);
    if let Some(version) = deleted.version {
        set(&mut response, "x-amz-version-id", &version.to_string());
        if deleted.is_marker {
            set(&mut response, "x-amz-delete-marker", "true");
        }
    }
    Ok(response)
}

pub(super) async fn delete_many(call: &Call<'_>) -> Result<Response> {
    let bucket = call.any_bucket().await?;
    let text = call.document(MAX_DOCUMENT).await?;
    let (wanted, is_quiet) = documents::deletions(&text)?;
    let name = call.bucket_name()?.clone();

    // Results are in the order of the request. Those that are allowed go to the store together.
    let mut results: Vec<Option<S3Error>> = Vec::with_capacity(wanted.len());
    let mut deletions = Vec::new();
    for deletion in &wanted {
        match allowed_deletion(call, &bucket, &name, deletion) {
            Ok(deletion) => {
                deletions.push(deletion);
                results.push(None);
            }
            Err(error) => results.push(Some(error)),
        }
    }
    let done = call
        .store()
        .delete(&name, call.caller.name(), deletions)
        .await?;
    let mut done = done.into_iter();
    let text = XmlWriter::document("DeleteResult", NAMESPACE, |xml| {
        for (deletion, refused) in wanted.iter().zip(results) {
            let result = match refused {
                Some(error) => Err(error),
                None => done
                    .next()
                    .unwrap_or_else(|| Err(Code::InternalError.into())),
            };
            match result {
                Ok(deleted) if !is_quiet => write_deleted(xml, deletion, deleted),
                Ok(_) => {}
                Err(error) => write_error(xml, deletion, &error),
            }
        }
    });
    Ok(document(text))
}

/// Returns the error if the caller cannot delete an object. An ACL only gives the right to hide it
/// behind a newer version, not to destroy it.
fn check_deletion(call: &Call<'_>, bucket: &Bucket, target: Target<'_>) -> Result<()> {
    let write = (&bucket.acl, Permission::Write);
    let grant = target.version.is_none().then_some(write);
    if call.may(bucket, "s3:DeleteObject", grant, target) {
        Ok(())
    } else {
        Err(Code::AccessDenied.into())
    }
}

fn allowed_deletion(
    call: &Call<'_>,
    bucket: &Bucket,
    name: &BucketName,
    wanted: &documents::Deletion,
) -> Result<Deletion> {
    let version = match &wanted.version {
        None => None,
        Some(text) => Some(text.parse().map_err(|()| Code::NoSuchVersion)?),
    };
    let key = ObjectKey::parse(wanted.key.as_bytes()).map_err(|_| Code::KeyTooLongError)?;
    let target = Target {
        bucket: name,
        key: Some(&key),
        version,
        tags: &[],
    };
    check_deletion(call, bucket, target)?;
    let bypass = call.bypasses_retention(bucket, target);
    Ok(Deletion {
        key,
        version,
        when: Precondition {
            if_match: wanted.etag.clone().map(|etag| vec![etag]),
            if_none_match: None,
        },
        seen: None,
        bypass,
    })
}

fn write_deleted(xml: &mut XmlWriter, wanted: &documents::Deletion, deleted: Deleted) {
    xml.element("Deleted", |xml| {
        xml.text("Key", &wanted.key);
        if let Some(version) = &wanted.version {
            xml.text("VersionId", version);
        }
        if let (true, Some(version)) = (deleted.is_marker, deleted.version) {
            xml.text("DeleteMarker", true);
            xml.text("DeleteMarkerVersionId", version);
        }
    });
}

fn write_error(xml: &mut XmlWriter, wanted: &documents::Deletion, error: &S3Error) {
    xml.element("Error", |xml| {
        xml.text("Key", &wanted.key);
        if let Some(version) = &wanted.version {
            xml.text("VersionId", version);
        }
        xml.text("Code", error.code.name());
        xml.text("Message", &error.message);
    });
}

pub(super) async fn acl(call: &Call<'_>) -> Result<Response> {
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
        .set_object(&name, &object, Attribute::Acl(acl))
        .await?;
    Ok(empty(StatusCode::OK))
}

pub(super) async fn tagging(call: &Call<'_>) -> Result<Response> {
    let (action, status) = match call.operation {
        Operation::GetObjectTagging => ("s3:GetObjectTagging", StatusCode::OK),
        Operation::DeleteObjectTagging => ("s3:DeleteObjectTagging", StatusCode::NO_CONTENT),
        _ => ("s3:PutObjectTagging", StatusCode::OK),
    };
    if call.operation == Operation::PutObjectTagging {
        let text = call.document(MAX_DOCUMENT).await?;
        call.set_new_tags(documents::tags(&text, MAX_TAGS)?);
    }
    let (bucket, Opened { object, .. }) = find(call, action, None).await?;
    let mut response = if call.operation == Operation::GetObjectTagging {
        tags_document(&object.attributes.tags)
    } else {
        let tags = Attribute::Tags(sorted(call.new_tags()?));
        let name = call.object_name()?;
        call.store().set_object(&name, &object, tags).await?;
        empty(status)
    };
    describe_version(&mut response, &bucket, object.version);
    Ok(response)
}

/// Returns the object whose lock a request is about.
async fn find_lockable(call: &Call<'_>, action: &'static str) -> Result<(Arc<Bucket>, Object)> {
    let (bucket, Opened { object, .. }) = find(call, action, None).await?;
    if bucket.lock.is_none() {
        return Err(S3Error::new(
            Code::InvalidRequest,
            "The bucket has no object lock.",
        ));
    }
    Ok((bucket, object))
}

pub(super) async fn retention(call: &Call<'_>) -> Result<Response> {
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
    let (bucket, object) = find_lockable(call, "s3:PutObjectRetention").await?;
    let attribute = Attribute::Retention {
        retention: Retention::parse(&call.document(MAX_DOCUMENT).await?)?,
        bypass: call.bypasses_retention(&bucket, call.target()?),
    };
    call.store()
        .set_object(&call.object_name()?, &object, attribute)
        .await?;
    Ok(empty(StatusCode::OK))
}

pub(super) async fn legal_hold(call: &Call<'_>) -> Result<Response> {
    if call.operation == Operation::GetObjectLegalHold {
        let (_, object) = find_lockable(call, "s3:GetObjectLegalHold").await?;
        let is_held = object.attributes.lock.legal_hold;
        let is_held = is_held.ok_or(Code::NoSuchObjectLockConfiguration)?;
        let text = XmlWriter::document("LegalHold", NAMESPACE, |xml| {
            xml.text("Status", if is_held { "ON" } else { "OFF" });
        });
        return Ok(document(text));
    }
    let (_, object) = find_lockable(call, "s3:PutObjectLegalHold").await?;
    let text = call.document(MAX_DOCUMENT).await?;
    let is_held = match Element::parse(&text, "LegalHold")?.required("Status")? {
        "ON" => true,
        "OFF" => false,
        other => {
            return Err(malformed(format!(
                "invalid status {other}; expected ON or OFF"
            )));
        }
    };
    let attribute = Attribute::LegalHold(is_held);
    call.store()
        .set_object(&call.object_name()?, &object, attribute)
        .await?;
    Ok(empty(StatusCode::OK))
}
