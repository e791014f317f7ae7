//! Multipart uploads.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use domain::id::{hex, unhex};
use domain::record::ObjectName;
use domain::version::MAX_OBJECT_BYTES;
use iam::access::Caller;
use iam::access::acl::{Permission, write_user};
use md5::{Digest, Md5};
use s3_wire::checksum::{Algorithm, Checksum};
use s3_wire::digests::has_checksum;
use s3_wire::documents::{self, MAX_PARTS, NamedPart};
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::xml::{NAMESPACE, XmlWriter};

use super::objects::{describe_new_version, receive, write_checksum};
use crate::model::{Bucket, Completion, Part, Stored, StoredChecksum, Summary, Upload};
use crate::service::attributes::{attributes, refuse_public};
use crate::service::context::RequestContext;
use crate::service::headers::{checksum_type, describe_abortion, describe_checksum};
use crate::service::{checksums, document, empty, encryption, set};
use crate::store::Opened;

/// Maximum size of a list of parts, in bytes.
const MAX_DOCUMENT: usize = 3 << 20;

pub(in crate::service) async fn begin(call: &RequestContext<'_>) -> Result<Response> {
    let bucket = call.bucket("s3:PutObject", Some(Permission::Write)).await?;
    let checksum = wanted_checksum(call)?;
    let attributes = attributes(call, &bucket)?;
    let encryption = attributes.encryption.clone();
    let name = call.object_name()?;
    let user = &call.initiator().unwrap_or_else(|| bucket.acl.owner.clone());
    let id = call
        .store()
        .begin_upload(&name, user, checksum, attributes)
        .await?;
    let text = XmlWriter::document("InitiateMultipartUploadResult", NAMESPACE, |xml| {
        xml.text("Bucket", &name.bucket);
        xml.text("Key", &name.key);
        xml.text("UploadId", &id);
    });
    let mut response = document(text);
    encryption::describe(&mut response, encryption.as_ref());
    let now_ms = call.s3_service.clock.wall_ms();
    describe_abortion(&mut response, &bucket, name.key.as_bytes(), now_ms);
    if let Some((algorithm, is_composite)) = checksum {
        set(&mut response, "x-amz-checksum-algorithm", algorithm.name());
        set(
            &mut response,
            "x-amz-checksum-type",
            checksum_type(is_composite),
        );
    }
    Ok(response)
}

/// Returns the checksum algorithm that the object should have, and whether the checksum is a
/// composite, which is computed from the checksums of the parts.
fn wanted_checksum(call: &RequestContext<'_>) -> Result<Option<(Algorithm, bool)>> {
    let invalid = |message: String| S3Error::new(Code::InvalidRequest, message);
    let kind = call.header("x-amz-checksum-type");
    let Some(algorithm) = checksums::wanted(call)? else {
        return match kind {
            None => Ok(None),
            Some(_) => Err(invalid(
                "x-amz-checksum-type needs x-amz-checksum-algorithm.".into(),
            )),
        };
    };
    let name = algorithm.name();
    let can_be_composite = algorithm != Algorithm::Crc64Nvme;
    let is_composite = match kind {
        None => can_be_composite,
        Some("COMPOSITE") if can_be_composite => true,
        Some("FULL_OBJECT") if algorithm.can_be_full() => false,
        Some(kind) => return Err(invalid(format!("{name} cannot have the type {kind}."))),
    };
    Ok(Some((algorithm, is_composite)))
}

/// Returns the number of the part that a request writes.
pub(in crate::service) fn part_number(call: &RequestContext<'_>) -> Result<u16> {
    let number = call
        .number("partNumber")?
        .filter(|number| (1..=MAX_PARTS).contains(number));
    let number = number.and_then(|number| u16::try_from(number).ok());
    number.ok_or_else(|| {
        let message = format!("partNumber must be between 1 and {MAX_PARTS}.");
        S3Error::argument(
            "partNumber",
            call.parameter("partNumber").unwrap_or_default(),
            message,
        )
    })
}

pub(in crate::service) async fn part(call: &RequestContext<'_>) -> Result<Response> {
    let bucket = bucket_of_upload(call).await?;
    let number = part_number(call)?;
    let name = call.object_name()?;
    let id = upload_id(call);
    let store = call.store();
    // Look up the upload first, so that a client with a wrong id fails before it sends the body.
    let upload = store.upload(&name, &id).await?;
    let encryption = encryption::of_part(call, &bucket, &upload)?;
    let body = call.take_body(upload.checksum.map(|(algorithm, _)| algorithm))?;
    let part = receive(body, |content| {
        store.put_part(
            &name,
            &id,
            number,
            content,
            encryption.as_ref(),
            bucket.changed_at,
        )
    })
    .await?;
    let mut response = empty(StatusCode::OK);
    encryption::describe(&mut response, encryption.as_ref());
    set(&mut response, "etag", &format!("\"{}\"", part.etag));
    if let Some(checksum) = &part.checksum {
        set(&mut response, checksum.algorithm.header(), &checksum.value);
    }
    Ok(response)
}

/// Returns the bucket of a request about an upload, if the caller may put into it.
pub(super) async fn bucket_of_upload(call: &RequestContext<'_>) -> Result<Arc<Bucket>> {
    let bucket = call.any_bucket().await?;
    let mut upload = None;
    // Only policy conditions need the upload's attributes, so skip the lookup if no policy applies.
    if bucket.policy.is_some() || matches!(call.caller, Caller::Within(_)) {
        upload = match call
            .store()
            .upload(&call.object_name()?, &upload_id(call))
            .await
        {
            Ok(upload) => Some(upload),
            // Report the missing upload only after the permissions are checked.
            Err(error) if error.code == Code::NoSuchUpload => None,
            Err(error) => return Err(error),
        };
    }
    if !call.may_continue(&bucket, upload.as_ref())? {
        return Err(Code::AccessDenied.into());
    }
    Ok(bucket)
}

fn upload_id(call: &RequestContext<'_>) -> String {
    call.parameter("uploadId").unwrap_or_default().to_string()
}

/// Returns the upload that a request names, if the caller has begun it or may perform `action`. The
/// bucket's ACL can allow the action by granting `permission`.
async fn find(
    call: &RequestContext<'_>,
    action: &'static str,
    permission: Option<Permission>,
) -> Result<(Arc<Bucket>, Upload)> {
    let bucket = call.any_bucket().await?;
    let (name, target) = (call.object_name()?, call.target()?);
    let found = call.store().upload(&name, &upload_id(call)).await;
    let grant = permission.map(|permission| (&bucket.acl, permission));
    // Having begun the upload is enough only for an account. A user or a temporary session must
    // also still be allowed to write this object key.
    let may_write = |upload| call.may_continue(&bucket, Some(upload)) == Ok(true);
    let is_own = found.as_ref().is_ok_and(|upload| {
        call.initiator().as_ref() == Some(&upload.initiator)
            && (matches!(call.caller, Caller::Account(_)) || may_write(upload))
    });
    let is_initiator = is_own && !call.is_denied(&bucket, action, target);
    if !is_initiator && !call.is_authorized(&bucket, action, grant, target) {
        return Err(Code::AccessDenied.into());
    }
    Ok((bucket, found?))
}

pub(in crate::service) async fn list(call: &RequestContext<'_>) -> Result<Response> {
    let (bucket, upload) = find(call, "s3:ListMultipartUploadParts", None).await?;
    let name = call.object_name()?;
    let id = upload_id(call);
    let mut parts = call.store().parts(&name, &id).await?;
    let envelope = upload.envelope.as_ref();
    if envelope.is_some() && encryption::of_upload(call, envelope)?.is_none() {
        parts.iter_mut().for_each(|part| part.checksum = None);
    }
    let after = call.number("part-number-marker")?.unwrap_or(0);
    let limit = call.number("max-parts")?.unwrap_or(1000).min(1000);
    let mut shown: Vec<&Part> = parts
        .iter()
        .filter(|part| usize::from(part.number) > after)
        .collect();
    let is_truncated = shown.len() > limit;
    shown.truncate(limit);
    let last = shown.last().map_or(after, |part| part.number.into());

    let text = XmlWriter::document("ListPartsResult", NAMESPACE, |xml| {
        xml.text("Bucket", &name.bucket);
        xml.text("Key", &name.key);
        xml.text("UploadId", &upload.id);
        xml.text("PartNumberMarker", after);
        xml.text("NextPartNumberMarker", last);
        xml.text("MaxParts", limit);
        xml.text("IsTruncated", is_truncated);
        write_user(xml, "Initiator", &upload.initiator);
        write_user(xml, "Owner", &upload.attributes.acl.owner);
        xml.text("StorageClass", upload.attributes.storage_class());
        if let Some((algorithm, is_composite)) = upload.checksum {
            xml.text("ChecksumAlgorithm", algorithm.name());
            xml.text("ChecksumType", checksum_type(is_composite));
        }
        for part in shown {
            xml.element("Part", |xml| {
                xml.text("PartNumber", part.number);
                xml.text("LastModified", domain::timestamp::rfc3339(part.modified_ms));
                xml.text("ETag", format_args!("\"{}\"", part.etag));
                xml.text("Size", part.size);
                write_checksum(xml, part.checksum.as_ref());
            });
        }
    });
    let mut response = document(text);
    describe_abortion(&mut response, &bucket, name.key.as_bytes(), upload.begun_ms);
    Ok(response)
}

pub(in crate::service) async fn complete(call: &RequestContext<'_>) -> Result<Response> {
    let bucket = match bucket_of_upload(call).await {
        Err(error) if error.code == Code::AccessDenied => {
            bucket_of_completed(call).await?.ok_or(error)?
        }
        bucket => bucket?,
    };
    let name = call.object_name()?;
    let id = upload_id(call);
    let named = documents::parts(call.document(MAX_DOCUMENT).await?)?;
    let store = call.store();
    let (mut stored, tags, envelope) = match store.upload(&name, &id).await {
        Ok(upload) => {
            let stored = join_parts(call, &bucket, &upload, named).await;
            // If another request has ended the upload meanwhile, the refusal may be due to that.
            // The other request can even be an earlier attempt of the same client.
            if stored.as_ref().is_err_and(is_refusal)
                && store
                    .upload(&name, &id)
                    .await
                    .as_ref()
                    .is_err_and(is_refusal)
            {
                return Err(Code::OperationAborted.into());
            }
            (stored?, upload.attributes.tags, upload.envelope)
        }
        // The upload may already be complete: a client that did not get the response repeats the
        // request with the same parts.
        Err(error) => {
            let etag = joined_etag(named.iter().map(|part| &part.etag));
            let opened = store.completed(&name, &id).await?;
            let opened = opened.filter(|opened| opened.object.etag == etag);
            let Opened { object, content } = opened.ok_or(error)?;
            let envelope = content.envelope().cloned();
            encryption::of_upload(call, envelope.as_ref())?;
            compare(call, object.size, object.checksum.as_ref())?;
            (Stored::from(&object), object.attributes.tags, envelope)
        }
    };
    let encryption = encryption::of_upload(call, envelope.as_ref())?;
    if envelope.is_some() && encryption.is_none() {
        stored.checksum = None;
    }

    let mut response = document(completed_document(call, &name, &stored));
    describe_new_version(&mut response, &bucket, &name, &stored, &tags);
    encryption::describe(&mut response, encryption.as_ref());
    describe_checksum(&mut response, stored.checksum.as_ref());
    Ok(response)
}

/// Returns the bucket if the upload is already complete, and the caller may repeat its completion.
/// A policy that demands encryption or tags refuses the request as such, which names neither.
async fn bucket_of_completed(call: &RequestContext<'_>) -> Result<Option<Arc<Bucket>>> {
    let name = call.object_name()?;
    let Some(opened) = call.store().completed(&name, &upload_id(call)).await? else {
        return Ok(None);
    };
    let bucket = call.any_bucket().await?;
    let is_allowed = call.may_complete_again(&bucket, &opened)?;
    Ok(is_allowed.then_some(bucket))
}

/// Writes the object of an upload from the parts that the client has named.
async fn join_parts(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    upload: &Upload,
    named: Vec<NamedPart>,
) -> Result<Stored> {
    // The bucket may have forbidden public ACLs since the upload began.
    refuse_public(bucket, Some(&upload.attributes.acl))?;
    encryption::refuse_blocked(bucket, upload)?;
    encryption::of_upload(call, upload.envelope.as_ref())?;
    let name = call.object_name()?;
    let parts = call.store().parts(&name, &upload.id).await?;
    let chosen = choose(&named, &parts, call.s3_service.settings.min_part_bytes)?;
    let summary = summary(call, upload, &chosen)?;
    let completion = Completion {
        name,
        id: upload.id.clone(),
        parts: named
            .into_iter()
            .map(|part| (part.number, part.etag))
            .collect(),
        summary,
        source: crate::service::source_marks::sent(call, bucket)?,
        original_ms: crate::service::source_marks::original_ms(call, bucket)?,
        replica: None,
        when: call.precondition().await?,
        decided_at: bucket.changed_at,
    };
    call.store().complete(completion).await
}

fn is_refusal(error: &S3Error) -> bool {
    error.code.status().is_client_error()
}

fn completed_document(call: &RequestContext<'_>, name: &ObjectName, stored: &Stored) -> String {
    XmlWriter::document("CompleteMultipartUploadResult", NAMESPACE, |xml| {
        xml.text("Location", call.url_of(name));
        xml.text("Bucket", &name.bucket);
        xml.text("Key", &name.key);
        xml.text("ETag", format_args!("\"{}\"", stored.etag));
        write_checksum(xml, stored.checksum.as_ref());
        if let Some(checksum) = &stored.checksum {
            xml.text("ChecksumType", checksum_type(checksum.is_composite));
        }
    })
}

/// Returns the stored parts that the client has named. Fails if they differ from the client's
/// description.
fn choose<'p>(named: &[NamedPart], parts: &'p [Part], shortest: u64) -> Result<Vec<&'p Part>> {
    let find = |named: &NamedPart| {
        let at = parts.binary_search_by_key(&named.number, |part| part.number);
        let part = at.ok().map(|at| &parts[at]);
        let part = part.filter(|part| part.etag == named.etag);
        part.filter(|part| match (&named.checksum, &part.checksum) {
            (None, _) => true,
            (Some(named), Some(stored)) => named.to_string() == stored.value,
            (Some(_), None) => false,
        })
    };
    let chosen = named.iter().map(|named| {
        let message = format!(
            "Part {} was not uploaded, or it is another one.",
            named.number
        );
        find(named).ok_or_else(|| {
            S3Error::new(Code::InvalidPart, message)
                .detail("PartNumber", named.number)
                .detail("ETag", &named.etag)
        })
    });
    let chosen = chosen.collect::<Result<Vec<_>>>()?;
    let but_last = &chosen[..chosen.len().saturating_sub(1)];
    if let Some(part) = but_last.iter().find(|part| part.size < shortest) {
        return Err(S3Error::from(Code::EntityTooSmall)
            .detail("ProposedSize", part.size)
            .detail("MinSizeAllowed", shortest)
            .detail("PartNumber", part.number)
            .detail("ETag", &part.etag));
    }
    let size = chosen
        .iter()
        .fold(0, |sum, part| part.size.saturating_add(sum));
    if size > MAX_OBJECT_BYTES {
        return Err(S3Error::from(Code::EntityTooLarge)
            .detail("ProposedSize", size)
            .detail("MaxSizeAllowed", MAX_OBJECT_BYTES));
    }
    Ok(chosen)
}

/// Returns the ETag of an object whose parts have these ETags.
fn joined_etag<'e>(etags: impl ExactSizeIterator<Item = &'e String>) -> String {
    let count = etags.len();
    let mut tags = Md5::new();
    for etag in etags {
        let mut tag = [0; 16];
        if unhex(etag, &mut tag) {
            tags.update(tag);
        } else {
            tags.update(etag);
        }
    }
    format!("{}-{count}", hex(&tags.finalize()))
}

/// Returns the ETag and the checksum of the object, from those of its parts.
fn summary(call: &RequestContext<'_>, upload: &Upload, parts: &[&Part]) -> Result<Summary> {
    let etag = joined_etag(parts.iter().map(|part| &part.etag));
    let checksum = upload.checksum.and_then(|wanted| checksum(wanted, parts));
    let size = parts.iter().map(|part| part.size).sum();
    compare(call, size, checksum.as_ref())?;
    Ok(Summary { etag, checksum })
}

/// Verifies the object against the size and the checksum that the client has sent.
fn compare(call: &RequestContext<'_>, size: u64, checksum: Option<&StoredChecksum>) -> Result<()> {
    if let Some(claimed) = call.header("x-amz-mp-object-size")
        && claimed.parse() != Ok(size)
    {
        let message = format!("The parts have {size} bytes together, not {claimed}.");
        return Err(S3Error::new(Code::InvalidRequest, message));
    }
    let mut names = call.headers.keys().map(|name| name.as_str());
    let is_unknown = |name: &&str| has_checksum(name) && Algorithm::by_header(name).is_none();
    if let Some(name) = names.find(is_unknown) {
        let message = format!("The checksum {name} is not supported.");
        return Err(S3Error::new(Code::InvalidRequest, message));
    }
    if let (Some(claimed), Some(found)) = (call.header("x-amz-checksum-type"), checksum)
        && claimed != checksum_type(found.is_composite)
    {
        let found = checksum_type(found.is_composite);
        let message = format!("The x-amz-checksum-type of the upload is {found}, not {claimed}.");
        return Err(S3Error::new(Code::BadDigest, message));
    }
    for algorithm in Algorithm::ALL {
        let Some(claimed) = call.header(algorithm.header()) else {
            continue;
        };
        let Some(found) = checksum.filter(|found| found.algorithm == algorithm) else {
            let message = format!("The upload has no {}.", algorithm.header());
            return Err(S3Error::new(Code::InvalidRequest, message));
        };
        // A composite checksum ends with a dash and the number of parts, which some clients leave
        // out.
        let without_count = found.value.split('-').next();
        if found.value != claimed && without_count != Some(claimed) {
            return Err(Code::BadDigest.into());
        }
    }
    Ok(())
}

/// Returns the checksum of the object. Returns `None` if a part has none.
fn checksum(
    (algorithm, is_composite): (Algorithm, bool),
    parts: &[&Part],
) -> Option<StoredChecksum> {
    let of = |part: &&Part| {
        let stored = part
            .checksum
            .as_ref()
            .filter(|checksum| checksum.algorithm == algorithm)?;
        Some((Checksum::parse(algorithm, &stored.value)?, part.size))
    };
    let found: Vec<(Checksum, u64)> = parts.iter().map(of).collect::<Option<_>>()?;
    let value = if is_composite {
        let values: Vec<Checksum> = found.into_iter().map(|(checksum, _)| checksum).collect();
        format!(
            "{}-{}",
            Checksum::composite(algorithm, &values),
            parts.len()
        )
    } else {
        Checksum::full_object(algorithm, &found)?.to_string()
    };
    Some(StoredChecksum {
        algorithm,
        value,
        is_composite,
    })
}

pub(in crate::service) async fn abort(call: &RequestContext<'_>) -> Result<Response> {
    match abort_unfinished(call).await {
        // Cleanup code often aborts an upload whether or not it was completed, and expects
        // success. The object stays.
        Err(error) if error.code == Code::NoSuchUpload => {
            let name = call.object_name()?;
            let object = call.store().completed(&name, &upload_id(call)).await?;
            object.ok_or(error)?;
        }
        result => result?,
    }
    Ok(empty(StatusCode::NO_CONTENT))
}

async fn abort_unfinished(call: &RequestContext<'_>) -> Result<()> {
    let (bucket, upload) = find(call, "s3:AbortMultipartUpload", Some(Permission::Write)).await?;
    const BEGUN: &str = "x-amz-if-match-initiated-time";
    if let Some(text) = call.header(BEGUN)
        && documents::date(BEGUN, text)? != (upload.begun_ms / 1000) as i64
    {
        return Err(Code::PreconditionFailed.into());
    }
    let name = call.object_name()?;
    call.store()
        .abort(&name, &upload.id, bucket.changed_at)
        .await
}
