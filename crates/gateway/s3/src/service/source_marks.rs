//! Source marks. A mark on a version names the original in another store from which an import has
//! copied it.
//!
//! An import sends the header [`HEADER`] with each change. So a version without a mark was written
//! by an ordinary client. If such a client changes the tags or the lock of a marked version, the
//! mark is flagged as changed. This lets an import tell its own copies from the work of clients
//! without comparing times. Lists show the marks with `?metadata=true`.

use s3_wire::attributes::SourceMark;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::xml::XmlWriter;

use super::context::RequestContext;
use super::signer::Purpose;
use crate::model::{Attribute, Bucket, Object, Versioning};

pub(super) const HEADER: &str = "x-amz-kvfs-source";

/// The header with the time of the original, in Unix milliseconds.
const TIME: &str = "x-amz-kvfs-source-time";

/// Maximum size of a mark, in bytes. A version id of AWS can have 1,024.
const MAX_BYTES: usize = 1200;

/// Returns the source mark in a request. Setting a mark needs `s3:ReplicateObject`, because an
/// import may later delete a marked version. Otherwise, a client that may only write could cause
/// deletes.
pub(super) fn sent(call: &RequestContext<'_>, bucket: &Bucket) -> Result<Option<SourceMark>> {
    let Some(id) = call.header(HEADER) else {
        return Ok(None);
    };
    if id.len() > MAX_BYTES {
        let message = format!("{HEADER} has more than {MAX_BYTES} bytes.");
        return Err(S3Error::new(Code::InvalidArgument, message));
    }
    if !call.is_authorized(bucket, "s3:ReplicateObject", None, call.target()?) {
        let message =
            "An import needs the permission s3:ReplicateObject, which the bucket's owner has.";
        return Err(S3Error::new(Code::AccessDenied, message));
    }
    call.audit.note_purpose(Purpose::Import);
    Ok(Some(SourceMark::new(id)))
}

/// Returns the original time that an imported version keeps. It requires a source mark, whose
/// permission [`sent`] checks.
///
/// An early time would make lifecycle rules delete the key's older versions sooner. So in a bucket
/// with versions, the time is ignored unless the caller may delete those versions. Refusing the
/// request instead would stop such a caller's imports.
pub(super) fn original_ms(call: &RequestContext<'_>, bucket: &Bucket) -> Result<Option<u64>> {
    let Some(text) = call.header(TIME) else {
        return Ok(None);
    };
    let time = text.parse().ok().filter(|_| call.header(HEADER).is_some());
    let time = time.ok_or_else(|| {
        let message = format!("{TIME} needs {HEADER}, and a time in Unix milliseconds.");
        S3Error::argument(TIME, text, message)
    })?;
    if !matches!(
        bucket.versioning,
        Versioning::Enabled | Versioning::Suspended
    ) {
        return Ok(Some(time));
    }

    // A request for several keys names only the bucket. A Deny for its keys would not match that
    // resource, so treat such a request as not allowed to delete.
    let target = call.target()?;
    let may_delete = target.key.is_some()
        && call.is_authorized_with_any_tags(bucket, "s3:DeleteObjectVersion", None, target);
    Ok(may_delete.then_some(time))
}

/// Returns the change that a request makes to `object`. If the request comes from an import,
/// `object` must have the same mark, and no client may have changed it. The import's own change
/// does not flag the mark as changed.
pub(super) fn change(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    object: &Object,
    change: Attribute,
) -> Result<Attribute> {
    match sent(call, bucket)? {
        None => Ok(change),
        Some(mark) if object.attributes.source.as_ref() == Some(&mark) => {
            Ok(Attribute::Source(mark.id, Some(Box::new(change))))
        }
        Some(_) => Err(Code::PreconditionFailed.into()),
    }
}

/// Writes a mark into an entry of a list.
pub(super) fn write(mark: Option<&SourceMark>, xml: &mut XmlWriter) {
    if let Some(mark) = mark {
        xml.text("KvfsSource", &mark.id);
        xml.text("KvfsSourceChanged", mark.is_changed);
    }
}
