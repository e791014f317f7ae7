//! Puts and gets of objects.

use std::ops::Range;
use std::sync::Arc;

use api::conditions::{self, ConditionResult, ReadPart};
use axum::body::Body;
use axum::http::StatusCode;
use axum::response::Response;
use domain::record::ObjectName;
use futures_util::StreamExt;
use iam::access::acl::Permission;
use s3_wire::attributes::authors;
use s3_wire::encryption::TARGET;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::operation::Operation;
use s3_wire::settings::lifecycle::Seen;
use s3_wire::xml::{NAMESPACE, XmlWriter};

use crate::model::{Attributes, Bucket, Object, ObjectPart, Stored, StoredChecksum, Versioning};
use crate::service::attributes::attributes as new_attributes;
use crate::service::body::CheckedBody;
use crate::service::context::{EXPECTED_OWNER, RequestContext, Resource};
use crate::service::headers::{
    STORED, checksum_type, date, describe, describe_checksum, describe_expiration, describe_version,
};
use crate::service::{checksums, document, empty, encryption, outdated, set};
use crate::store::{Content, ObjectLookup, Opened, Reader};

pub(in crate::service) async fn put(call: &RequestContext<'_>) -> Result<Response> {
    // Use the cached bucket settings only if they allow the put. If they are stale, the commit then
    // fails. A refusal has no commit to reveal that, so it is checked again with fresh settings.
    let recent = call.recent_bucket_for("s3:PutObject", Permission::Write);
    let recent = recent.and_then(|bucket| Some((new_attributes(call, &bucket).ok()?, bucket)));
    let (attributes, bucket) = match recent {
        Some(recent) => recent,
        None => {
            let bucket = call.bucket("s3:PutObject", Some(Permission::Write)).await?;
            (new_attributes(call, &bucket)?, bucket)
        }
    };
    let name = call.object_name()?;
    let when = call.precondition().await?;
    let body = call.take_body(checksums::wanted(call)?)?;
    let store = call.store();
    let tags = attributes.tags.clone();
    let request = attributes.request.clone();
    let encryption = attributes.encryption.clone();
    let stored = match receive(body, |content| store.put(&name, attributes, content, when)).await {
        Err(error) if error.code == Code::PreconditionFailed => {
            written_before(call, &name, request).await?.ok_or(error)?
        }
        stored => stored?,
    };
    let mut response = stored_response(&bucket, &name, &stored, &tags);
    encryption::describe(&mut response, encryption.as_ref());
    Ok(response)
}

/// Returns the object if an earlier attempt of the same conditional request has written it. A
/// client that did not get the first response would otherwise conclude that another client was
/// faster.
async fn written_before(
    call: &RequestContext<'_>,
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
    Ok(Some(Stored::from(&object)))
}

/// Stores a body. If the body's checksum was wrong, returns that error and not the store's error
/// about the failed stream.
pub(in crate::service) async fn receive<T, F: Future<Output = Result<T>>>(
    body: CheckedBody,
    store: impl FnOnce(Content) -> F,
) -> Result<T> {
    let (incoming, outcome) = body.into_incoming();
    let stored = store(Content::New(incoming)).await;
    stored.map_err(|error| outcome.failure().unwrap_or(error))
}

/// Returns the response to a put.
pub(in crate::service) fn stored_response(
    bucket: &Bucket,
    name: &ObjectName,
    stored: &Stored,
    tags: &[(String, String)],
) -> Response {
    let mut response = empty(StatusCode::OK);
    set(&mut response, "etag", &format!("\"{}\"", stored.etag));
    describe_checksum(&mut response, stored.checksum.as_ref());
    describe_new_version(&mut response, bucket, name, stored, tags);
    response
}

/// Adds the id of a new version, if versioning is enabled, and the time at which the version
/// expires.
pub(in crate::service) fn describe_new_version(
    response: &mut Response,
    bucket: &Bucket,
    name: &ObjectName,
    stored: &Stored,
    tags: &[(String, String)],
) {
    if bucket.versioning == Versioning::Enabled {
        describe_version(response, bucket, stored.version);
    }
    let seen = Seen {
        modified_ms: stored.modified_ms,
        size: Some(stored.size),
        tags,
    };
    describe_expiration(response, bucket, name.key.as_bytes(), &seen);
}

/// Returns the object that a request names, if the caller may perform `action` on it. If
/// `permission` is `None`, no ACL can allow the action, but only bucket ownership and policies.
pub(in crate::service) async fn find(
    call: &RequestContext<'_>,
    action: &'static str,
    permission: Option<Permission>,
) -> Result<(Arc<Bucket>, Opened)> {
    let version = call.version()?;
    let name = call.object_name()?;
    let with_content = call.operation != Operation::HeadObject
        || call.parameter("partNumber").is_some()
        || call.header("range").is_some();
    let (bucket, found) = call.store().find_with(&name, version, with_content).await?;
    call.check_owner(&bucket, EXPECTED_OWNER)?;
    if let ObjectLookup::Object(opened) = found {
        let attributes = &opened.object.attributes;
        let grant = permission.map(|permission| (&attributes.acl, permission));
        let target = Resource {
            tags: &attributes.tags,
            ..call.target()?
        };
        return if call.is_authorized(&bucket, action, grant, target) {
            Ok((bucket, *opened))
        } else {
            Err(outdated::access_denied(call, &bucket, call.target()?))
        };
    }

    // Users who cannot list the bucket must not learn which keys exist.
    let read = Some((&bucket.acl, Permission::Read));
    if !call.is_authorized(&bucket, "s3:ListBucket", read, call.target()?) {
        // Record the check, so that the error names the same missing permission as for an existing
        // key, and does not reveal that this key is missing.
        call.is_authorized(&bucket, action, None, call.target()?);
        return Err(outdated::access_denied(call, &bucket, call.target()?));
    }
    let is_marker = matches!(found, ObjectLookup::Marker { .. });
    let code = match version {
        // A marker has no content, so it cannot be read.
        Some(_) if is_marker => Code::MethodNotAllowed,
        Some(_) => Code::NoSuchVersion,
        None => Code::NoSuchKey,
    };
    let error = S3Error::from(code).with("x-amz-delete-marker", is_marker.to_string());
    Err(match found {
        ObjectLookup::Marker {
            version,
            modified_ms,
        } => error
            .with("x-amz-version-id", version.to_string())
            .with("last-modified", date(modified_ms)),
        _ => error,
    })
}

pub(in crate::service) async fn get(call: &RequestContext<'_>) -> Result<Response> {
    let (bucket, mut opened) = find(call, "s3:GetObject", Some(Permission::Read)).await?;
    let encryption = encryption::unlock(call, &mut opened, TARGET)?;
    let Opened {
        mut object,
        mut content,
    } = opened;
    // Save the tags before they are hidden, because lifecycle rules can depend on tags that the
    // caller may not read.
    let tags = object.attributes.tags.clone();
    hide_attributes(call, &bucket, &mut object.attributes)?;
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

    let author = call.author_of_object(&object).await?;
    let wanted = wanted(call, &object, &content).await?;
    let range = wanted.range.clone().unwrap_or(0..object.size);
    let mut response = if call.operation == Operation::HeadObject {
        empty(StatusCode::OK)
    } else {
        if !api::headers::forbids_cache(call.headers) {
            content.allow_cache();
        }
        let bytes = content.read(range.clone()).await?;
        // If the read fails midway, the client notices, because the body is shorter than announced.
        Response::new(Body::from_stream(
            bytes.map(|frame| frame.map_err(std::io::Error::other)),
        ))
    };

    describe(&mut response, &bucket, &object);
    encryption::describe(&mut response, encryption.as_ref());
    if let Some(author) = author {
        set(&mut response, authors::HEADER, &authors::to_header(&author));
    }
    if let Some(status) = super::replication::status(call, &bucket, &object).await {
        set(&mut response, "x-amz-replication-status", status);
    }
    if call.version()?.is_none() && !bucket.lifecycle.is_empty() {
        let seen = Seen {
            modified_ms: object.origin.arrived_ms,
            size: Some(object.size),
            tags: &tags,
        };
        let name = call.object_name()?;
        describe_expiration(&mut response, &bucket, name.key.as_bytes(), &seen);
    }
    let length = range.end - range.start;
    api::headers::set_content_length(call.headers, response.headers_mut(), length);
    // No Content-Range can describe an empty part.
    if wanted.range.is_some() && !range.is_empty() {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        let value = format!("bytes {}-{}/{}", range.start, range.end - 1, object.size);
        set(&mut response, "content-range", &value);
    }
    if let Some(count) = wanted.part_count {
        set(&mut response, "x-amz-mp-parts-count", &count.to_string());
    }
    if wants_checksum(call) {
        // Readers compare the checksum with what they get, so it must cover exactly these bytes.
        let checksum = match &wanted.part {
            Some(part) => part.checksum.as_ref(),
            None => object
                .checksum
                .as_ref()
                .filter(|_| range == (0..object.size)),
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
        if let Some(value) = call.prefixed_parameter("response-", name) {
            if call.caller == iam::access::Caller::Anonymous {
                let message = "Only signed requests can choose headers of the response.";
                return Err(S3Error::new(Code::InvalidRequest, message));
            }
            if value.contains(|ch: char| ch.is_ascii_control() && ch != '\t') {
                let message = format!("response-{name} contains a control character.");
                return Err(S3Error::new(Code::InvalidArgument, message));
            }
            set(&mut response, name, value);
        }
    }
    Ok(response)
}

/// Removes the tags, the retention and the legal hold, unless the caller has the permission to read
/// each.
fn hide_attributes(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    attributes: &mut Attributes,
) -> Result<()> {
    let target = Resource {
        tags: &attributes.tags,
        ..call.target()?
    };
    let hides = |action| !call.is_authorized(bucket, action, None, target);
    if attributes.lock.retention.is_some() && hides("s3:GetObjectRetention") {
        attributes.lock.retention = None;
    }
    if attributes.lock.legal_hold.is_some() && hides("s3:GetObjectLegalHold") {
        attributes.lock.legal_hold = None;
    }
    if !attributes.tags.is_empty() && hides("s3:GetObjectTagging") {
        attributes.tags.clear();
    }
    Ok(())
}

/// Returns the byte range that `part` selects in an object. Fails if the range is outside of the
/// object.
pub(in crate::service) fn within(part: ReadPart, size: u64) -> Result<Range<u64>> {
    part.of(size).ok_or_else(|| {
        S3Error::from(Code::InvalidRange)
            .with("content-range", format!("bytes */{size}"))
            .detail("ActualObjectSize", size)
    })
}

fn wants_checksum(call: &RequestContext<'_>) -> bool {
    let mode = call.header("x-amz-checksum-mode");
    mode.is_some_and(|mode| mode.eq_ignore_ascii_case("ENABLED"))
}

/// The bytes that a request wants.
#[derive(Default)]
struct Wanted {
    /// `None` if the request names neither a range nor a part.
    range: Option<Range<u64>>,
    /// The part that has exactly these bytes.
    part: Option<ObjectPart>,
    /// The number of parts of the object, if the request names one of them.
    part_count: Option<usize>,
}

async fn wanted(call: &RequestContext<'_>, object: &Object, content: &Reader) -> Result<Wanted> {
    let Some(number) = call.number("partNumber")? else {
        let asked = ReadPart::wanted(call.headers, &object.etag, object.modified_ms);
        let asked = asked.fitted(object.size);
        if asked == ReadPart::Whole {
            return Ok(Wanted::default());
        }
        let range = within(asked, object.size)?;
        let mut part = None;
        if wants_checksum(call)
            && let Some(index) = content.part_list().await?.index_of(&range)
        {
            part = content.part(index).await?;
        }
        return Ok(Wanted {
            range: Some(range),
            part,
            part_count: None,
        });
    };
    if call.header("range").is_some() {
        let message = "A request can have a Range or a partNumber, but not both.";
        return Err(S3Error::new(Code::InvalidRequest, message));
    }
    let list = content.part_list().await?;
    let count = list.parts().len();
    if count == 0 && number == 1 {
        return Ok(Wanted {
            range: Some(0..object.size),
            ..Wanted::default()
        });
    }
    let at = number.checked_sub(1).filter(|at| *at < count);
    let at = at.ok_or_else(|| {
        let message = format!("The object has no part {number}.");
        S3Error::new(Code::InvalidPart, message)
            .detail("PartNumberRequested", number)
            .detail("ActualPartCount", count.max(1))
    })?;
    Ok(Wanted {
        range: list.range_of(at),
        part: content.part(at).await?,
        part_count: Some(count),
    })
}

pub(in crate::service) async fn attributes(call: &RequestContext<'_>) -> Result<Response> {
    let read = Some(Permission::Read);
    let (bucket, mut opened) = find(call, "s3:GetObjectAttributes", read).await?;
    encryption::unlock(call, &mut opened, TARGET)?;
    let object = opened.object;
    let target = Resource {
        tags: &object.attributes.tags,
        ..call.target()?
    };
    let grant = Some((&object.attributes.acl, Permission::Read));
    if !call.is_authorized(&bucket, "s3:GetObject", grant, target) {
        return Err(Code::AccessDenied.into());
    }
    let names = wanted_attributes(call)?;
    let number = |name: &str, default| match call.header(name) {
        None => Ok(default),
        Some(value) => value.parse::<usize>().map_err(|_| {
            let message = format!("{name} is {value}; expected a whole number.");
            S3Error::argument(name, value, message)
        }),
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
                // In this one operation, AWS leaves out the number of parts, such as `-2`.
                let mut bare = checksum.clone();
                bare.value
                    .truncate(bare.value.find('-').unwrap_or(bare.value.len()));
                write_checksum(xml, Some(&bare));
                xml.text("ChecksumType", checksum_type(checksum.is_composite));
            });
        }
        if !parts.is_empty() {
            write_parts(xml, &parts, after, limit);
        }
        if names.contains(&"StorageClass") {
            xml.text("StorageClass", object.attributes.storage_class());
        }
        if names.contains(&"ObjectSize") {
            xml.text("ObjectSize", object.size);
        }
    });
    let mut response = document(text);
    set(&mut response, "last-modified", &date(object.modified_ms));
    describe_version(&mut response, &bucket, object.version);
    Ok(response)
}

/// Returns the attributes that GetObjectAttributes asks for, in the letter case of AWS's model.
fn wanted_attributes(call: &RequestContext<'_>) -> Result<Vec<&'static str>> {
    let known = [
        "ETag",
        "Checksum",
        "ObjectParts",
        "StorageClass",
        "ObjectSize",
    ];
    let values = call.headers.get_all("x-amz-object-attributes").iter();
    let names: Option<Vec<_>> = values
        .flat_map(|value| value.to_str().unwrap_or_default().split(','))
        .map(str::trim)
        .filter(|name| !name.is_empty())
        .map(|name| {
            known
                .into_iter()
                .find(|known| known.eq_ignore_ascii_case(name))
        })
        .collect();
    names.filter(|names| !names.is_empty()).ok_or_else(|| {
        let known = known.join(", ");
        let message = format!("x-amz-object-attributes must name some of {known}.");
        S3Error::new(Code::InvalidArgument, message)
    })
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
pub(in crate::service) fn write_checksum(xml: &mut XmlWriter, checksum: Option<&StoredChecksum>) {
    if let Some(checksum) = checksum {
        let name = format!("Checksum{}", checksum.algorithm.name());
        xml.text(&name, &checksum.value);
    }
}
