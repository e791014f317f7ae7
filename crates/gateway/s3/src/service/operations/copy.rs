//! Copies of objects and of parts of them.

use std::sync::Arc;

use api::conditions::{self, ConditionResult, ReadPart};
use axum::response::Response;
use domain::change::Precondition;
use domain::encryption::Parent;
use domain::record::ObjectName;
use iam::access::acl::{Acl, Permission};
use s3_wire::address::parse_source;
use s3_wire::attributes::STORAGE_CLASS;
use s3_wire::encryption::SOURCE;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::settings::website::REDIRECT_LOCATION;
use s3_wire::xml::{NAMESPACE, XmlWriter};

use super::latest::{Latest, Unchanged};
use super::objects::{describe_new_version, write_checksum};
use super::uploads::part_number;
use crate::model::{Bucket, StoredChecksum, Tags, VersionId, Versioning};
use crate::service::attributes::attributes;
use crate::service::context::{RequestContext, Resource};
use crate::service::headers::checksum_type;
use crate::service::{checksums, document, encryption, outdated, set};
use crate::store::{ObjectLookup, Opened};

/// The stored headers that a copy gets only from its request.
const NOT_INHERITED: [&str; 2] = [STORAGE_CLASS, REDIRECT_LOCATION];

const READ_TAGS: &str = "s3:GetObjectTagging";

/// The object that a copy reads.
struct Source {
    bucket: Arc<Bucket>,
    name: ObjectName,
    /// The version that the client has named.
    version: Option<VersionId>,
    opened: Box<Opened>,
}

/// The result of looking for the source under one name.
struct Lookup {
    /// The source, or why the caller does not get it.
    source: Result<Source>,
    exists: bool,
    /// Whether the caller is allowed to learn whether the source exists.
    may_know: bool,
}

impl Source {
    /// Finds the source, if the caller may read it and the conditions hold.
    async fn find(call: &RequestContext<'_>) -> Result<Self> {
        let header = call.header("x-amz-copy-source").unwrap_or_default();
        let (name, version) = parse_source(header)?;
        let version: Option<VersionId> = version.map(str::parse).transpose().map_err(|()| {
            let message = "x-amz-copy-source has an invalid version id.";
            S3Error::argument("x-amz-copy-source", header, message)
        })?;
        let mut found = Self::look_up(call, &name, version).await?;

        // A `+` is ambiguous: some clients mean a space, as AWS reads it, and others mean a plus
        // sign. So try the other reading too.
        if !found.exists && header.contains('+') {
            let (spaced, _) = parse_source(&header.replace('+', "%20"))?;
            let other = Self::look_up(call, &spaced, version).await?;
            if other.source.is_ok() || other.exists && other.may_know {
                found = other;
            } else {
                call.audit.note_source(&name);
            }
        }

        let mut source = found.source?;
        encryption::unlock(call, &mut source.opened, SOURCE)?;
        let object = &source.opened.object;
        let (etag, modified_ms) = (&object.etag, object.modified_ms);
        let result = conditions::evaluate(call.headers, conditions::SOURCE, etag, modified_ms);
        let (by_tag, by_time) = match result {
            ConditionResult::Holds => return Ok(source),
            ConditionResult::Failed => ("If-Match", "If-Unmodified-Since"),
            ConditionResult::NotModified => ("If-None-Match", "If-Modified-Since"),
        };
        let names = [by_tag, by_time].map(|name| format!("x-amz-copy-source-{name}"));
        let failed = &names[usize::from(call.header(&names[0]).is_none())];
        Err(S3Error::from(Code::PreconditionFailed).detail("Condition", failed))
    }

    /// Looks for the source under one name. From now on, policies and the audit log see that name.
    async fn look_up(
        call: &RequestContext<'_>,
        name: &ObjectName,
        version: Option<VersionId>,
    ) -> Result<Lookup> {
        call.audit.note_source(name);
        let (bucket, found) = match call.store().find(name, version).await {
            Err(error) if error.code == Code::NoSuchBucket => {
                return Err(error.detail("BucketName", &name.bucket));
            }
            found => found?,
        };
        call.check_owner(&bucket, "x-amz-source-expected-bucket-owner")?;
        let read = Some((&bucket.acl, Permission::Read));
        let may_know =
            call.is_authorized(&bucket, "s3:ListBucket", read, target(name, version, &[]));
        let ObjectLookup::Object(opened) = found else {
            let missing = |code| S3Error::from(code).detail("Key", &name.key);
            let error = match version {
                _ if !may_know => {
                    // Record the check, so that the error names the same missing permission as for
                    // an existing key, and does not reveal that this key is missing.
                    call.is_authorized(&bucket, "s3:GetObject", None, target(name, version, &[]));
                    outdated::access_denied(call, &bucket, target(name, version, &[]))
                }
                Some(id) => missing(Code::NoSuchVersion).detail("VersionId", id),
                None => missing(Code::NoSuchKey),
            };
            return Ok(Lookup {
                source: Err(error),
                exists: false,
                may_know,
            });
        };

        let source = Self {
            bucket,
            name: name.clone(),
            version,
            opened,
        };
        let read = Some((&source.opened.object.attributes.acl, Permission::Read));
        let source = if source.is_authorized(call, "s3:GetObject", read) {
            Ok(source)
        } else {
            let target = target(name, version, &[]);
            Err(outdated::access_denied(call, &source.bucket, target))
        };
        Ok(Lookup {
            source,
            exists: true,
            may_know,
        })
    }

    /// Returns the version that is read, if its bucket has versions.
    fn shown_version(&self) -> Option<VersionId> {
        (self.bucket.versioning != Versioning::Never).then_some(self.opened.object.version)
    }

    fn is_authorized(
        &self,
        call: &RequestContext<'_>,
        action: &'static str,
        grant: Option<(&Acl, Permission)>,
    ) -> bool {
        let tags = &self.opened.object.attributes.tags;
        let target = target(&self.name, self.version, tags);
        call.is_authorized(&self.bucket, action, grant, target)
    }

    /// Returns the tags for the copy. Tags are not part of the content, so copying them needs a
    /// permission of its own.
    fn tags(&self, call: &RequestContext<'_>) -> Result<Tags> {
        let tags = &self.opened.object.attributes.tags;
        if tags.is_empty() || self.is_authorized(call, READ_TAGS, None) {
            return Ok(tags.clone());
        }
        // A restore makes these the tags of the current object, so the permission to read those is
        // enough, unless a policy denies more. The users that 0.9.0 has created have no other one.
        if call.extensions.get::<Unchanged>().is_some() {
            let current = target(&self.name, None, tags);
            let version = target(&self.name, self.version, tags);
            if call.is_authorized(&self.bucket, READ_TAGS, None, current)
                && !call.is_denied(&self.bucket, READ_TAGS, version)
            {
                return Ok(tags.clone());
            }
            let message = "its tags cannot be copied without s3:GetObjectVersionTagging";
            return Err(S3Error::new(Code::AccessDenied, message));
        }
        let message = "You cannot read the tags. Set x-amz-tagging-directive to REPLACE.";
        Err(S3Error::new(Code::AccessDenied, message))
    }
}

fn target<'a>(
    name: &'a ObjectName,
    version: Option<VersionId>,
    tags: &'a [(String, String)],
) -> Resource<'a> {
    Resource {
        bucket: &name.bucket,
        key: Some(&name.key),
        version,
        tags,
    }
}

pub(in crate::service) async fn object(call: &RequestContext<'_>) -> Result<Response> {
    let source = Source::find(call).await?;
    if keeps(call, "x-amz-tagging-directive")? {
        call.set_new_tags(source.tags(call)?);
    }
    let bucket = call.bucket("s3:PutObject", Some(Permission::Write)).await?;
    let name = call.object_name()?;
    let keeps_headers = keeps(call, "x-amz-metadata-directive")?;
    let algorithm = checksums::wanted(call)?;
    let encryption =
        encryption::of_new(call, &bucket)?.or_else(|| encryption::inherited(&source.opened));
    // As in AWS, a copy does not inherit these headers. So it is also a change if the source has
    // one of them, and the request does not.
    let is_own = |name: &str| NOT_INHERITED.contains(&name);
    let headers_of_source = &source.opened.object.attributes.headers;
    let changes = !keeps_headers
        || algorithm.is_some()
        || NOT_INHERITED.iter().any(|name| call.header(name).is_some())
        || headers_of_source.iter().any(|(name, _)| is_own(name))
        || encryption.is_some();
    if source.name == name && !changes && source.version.is_none() {
        let message = "The copy would change nothing. Set x-amz-metadata-directive to REPLACE.";
        return Err(S3Error::new(Code::InvalidRequest, message));
    }

    let mut attributes = attributes(call, &bucket)?;
    attributes.encryption.clone_from(&encryption);
    if keeps_headers {
        attributes.headers.retain(|(name, _)| is_own(name));
        let inherited = headers_of_source.iter().filter(|(name, _)| !is_own(name));
        attributes.headers.extend(inherited.cloned());
    }
    let mut when = call.precondition().await?;
    // A copy of an object onto itself must not undo a put or a delete that commits meanwhile.
    let etag = &source.opened.object.etag;
    let is_pinned =
        source.name == name && source.version.is_none() && when.holds(Some(etag.as_str()));
    if is_pinned {
        when = Precondition {
            if_match: Some(vec![etag.clone()]),
            if_none_match: None,
        };
    }
    // Nor may it bring back the tags that it has read, if they were changed meanwhile.
    let keeps_tags = is_pinned && keeps(call, "x-amz-tagging-directive")?;
    let seen = match Latest::expected_by(call).await? {
        Some(latest) => Some(latest.changed_at),
        None => keeps_tags.then_some(source.opened.object.origin.changed_at),
    };
    let (version, tags) = (source.shown_version(), attributes.tags.clone());
    // In two cases, the copy must not share the stored content of its source. Copying an encrypted
    // object onto itself is the way to encrypt it again with the newest version of its KMS key. And
    // the ETag of an SSE-C object depends on the client's key, so a copy cannot inherit it.
    let of_client = source
        .opened
        .content
        .envelope()
        .is_some_and(|envelope| matches!(envelope.parent, Parent::Client { .. }));
    let is_written = of_client || (source.name == name && encryption.is_some());
    let content = checksums::copy(source.opened, None, algorithm, is_written).await?;
    let stored = call
        .store()
        .put_unless_changed(&name, attributes, content, when, seen)
        .await;
    let stored = stored.map_err(|error| match error.code {
        Code::PreconditionFailed | Code::NoSuchKey if is_pinned => Code::OperationAborted.into(),
        _ => of_source(error),
    })?;
    let text = XmlWriter::document("CopyObjectResult", NAMESPACE, |xml| {
        write_result(
            xml,
            stored.modified_ms,
            &stored.etag,
            stored.checksum.as_ref(),
        );
        if let Some(checksum) = &stored.checksum {
            xml.text("ChecksumType", checksum_type(checksum.is_composite));
        }
    });
    let mut response = result(text, version);
    encryption::describe(&mut response, encryption.as_ref());
    describe_new_version(&mut response, &bucket, &name, &stored, &tags);
    Ok(response)
}

/// Returns whether the directive header `name` says to keep the source's values, which is the
/// default.
fn keeps(call: &RequestContext<'_>, name: &str) -> Result<bool> {
    match call.header(name) {
        None | Some("COPY") => Ok(true),
        Some("REPLACE") => Ok(false),
        Some(other) => Err(S3Error::argument(
            name,
            other,
            format!("{name}: {other}; expected COPY or REPLACE."),
        )),
    }
}

pub(in crate::service) async fn part(call: &RequestContext<'_>) -> Result<Response> {
    // Find the source first, because conditions on the write permission need its name. But report
    // its errors only after that permission is checked.
    let source = Source::find(call).await;
    let bucket = super::uploads::bucket_of_upload(call).await?;
    let source = source?;
    let range = match call.header("x-amz-copy-source-range") {
        None => None,
        Some(text) => {
            let part = ReadPart::parse(text).ok_or_else(|| {
                let message = "x-amz-copy-source-range must have the form bytes=FIRST-LAST.";
                S3Error::argument("x-amz-copy-source-range", text, message)
            })?;
            let range = super::objects::within(part, source.opened.object.size)?;
            // Refuse a range beyond the source, because the client would not notice a part that is
            // too short.
            if part != ReadPart::From(range.start, Some(range.end - 1)) {
                let size = source.opened.object.size;
                return Err(S3Error::from(Code::InvalidRange).detail("ActualObjectSize", size));
            }
            Some(range)
        }
    };
    let id = call.parameter("uploadId").unwrap_or_default();
    let number = part_number(call)?;
    let name = call.object_name()?;
    let upload = call.store().upload(&name, id).await?;
    let algorithm = upload.checksum.map(|(algorithm, _)| algorithm);
    let version = source.shown_version();
    let encryption = encryption::of_part(call, &bucket, &upload)?;
    let is_encrypted = source.opened.content.envelope().is_some();
    // The encryption of an upload is fixed when it begins, so a part cannot keep that of its
    // source.
    if is_encrypted && encryption.is_none() {
        let message = "The source is encrypted, and this upload would store it unencrypted. Begin \
            the upload with x-amz-server-side-encryption, which is --sse in the AWS CLI, or give \
            the bucket a default encryption.";
        return Err(S3Error::new(Code::InvalidRequest, message));
    }
    let content = checksums::copy(source.opened, range, algorithm, is_encrypted).await?;
    let part = call
        .store()
        .put_part(
            &name,
            id,
            number,
            content,
            encryption.as_ref(),
            bucket.changed_at,
        )
        .await
        .map_err(of_source)?;
    let text = XmlWriter::document("CopyPartResult", NAMESPACE, |xml| {
        write_result(xml, part.modified_ms, &part.etag, part.checksum.as_ref());
    });
    let mut response = result(text, version);
    encryption::describe(&mut response, encryption.as_ref());
    Ok(response)
}

/// Converts the error for an incomplete body. A copy request has no body, so the error means that
/// the store could not read the source.
fn of_source(error: S3Error) -> S3Error {
    if error.code == Code::IncompleteBody {
        let message = format!("The source cannot be read: {}", error.message);
        return S3Error::new(Code::InternalError, message);
    }
    error
}

fn write_result(
    xml: &mut XmlWriter,
    modified_ms: u64,
    etag: &str,
    checksum: Option<&StoredChecksum>,
) {
    xml.text("LastModified", domain::timestamp::rfc3339(modified_ms));
    xml.text("ETag", format_args!("\"{etag}\""));
    write_checksum(xml, checksum);
}

fn result(text: String, source_version: Option<VersionId>) -> Response {
    let mut response = document(text);
    if let Some(version) = source_version {
        set(
            &mut response,
            "x-amz-copy-source-version-id",
            &version.to_string(),
        );
    }
    response
}
