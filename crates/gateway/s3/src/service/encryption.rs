//! Decides about the encryption of new objects, and checks the keys that readers send.

use axum::http::StatusCode;
use axum::response::Response;
use domain::encryption::{ClientKey, Encryption, Envelope, Parent};
use s3_wire::encryption::{self as wire, Blocked, Configuration, TARGET};
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::operation::Operation;

use super::context::RequestContext;
use super::{document, empty, set};
use crate::model::{Bucket, Setting, Upload};
use crate::store::Opened;

/// Maximum size of a document with a default encryption, in bytes.
const MAX_DOCUMENT: usize = 8 << 10;

/// Returns the encryption of a new object or upload: that of the request, or the bucket's default.
pub(super) fn of_new(call: &RequestContext<'_>, bucket: &Bucket) -> Result<Option<Encryption>> {
    let wanted = wire::wanted(call.headers)?;
    if matches!(wanted, Some(Encryption::Client(_))) {
        must_allow_client_keys(bucket)?;
        must_be_private(call)?;
    }
    Ok(wanted.or(bucket
        .encryption
        .as_ref()
        .map(|setting| setting.encryption())))
}

/// Returns the encryption that a copy keeps if neither its request nor its bucket names one. An
/// SSE-C source gives SSE-S3, because the client has sent its key only for reading.
pub(super) fn inherited(source: &Opened) -> Option<Encryption> {
    let envelope = source.content.envelope()?;
    Some(Encryption::of(envelope, None).unwrap_or(Encryption::Managed))
}

/// Fails if the bucket has blocked the encryption of an upload since the upload began.
pub(super) fn refuse_blocked(bucket: &Bucket, upload: &Upload) -> Result<()> {
    match upload.envelope.as_ref().map(|envelope| &envelope.parent) {
        Some(Parent::Client { .. }) => must_allow_client_keys(bucket),
        _ => Ok(()),
    }
}

/// Returns the encryption of a part, which is that of its upload.
pub(super) fn of_part(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    upload: &Upload,
) -> Result<Option<Encryption>> {
    refuse_blocked(bucket, upload)?;
    let found = with_key(call, upload.envelope.as_ref(), TARGET)?;
    let problem = if found.is_none() && bucket.encryption.is_some() {
        "The bucket now encrypts its objects, and this upload started earlier. Restart it."
    } else if wire::wanted(call.headers)?.is_some_and(|wanted| Some(wanted) != found) {
        "A part cannot have a different encryption than its upload."
    } else {
        return Ok(found);
    };
    Err(S3Error::new(Code::InvalidRequest, problem))
}

/// Unlocks an object for reading with the SSE-C key in the headers that begin with `prefix`, and
/// returns the object's encryption. Call it before headers such as `If-Match` are evaluated,
/// because their result would tell a client without the key something about the content.
pub(super) fn unlock(
    call: &RequestContext<'_>,
    opened: &mut Opened,
    prefix: &str,
) -> Result<Option<Encryption>> {
    if prefix == TARGET && call.header(TARGET).is_some() {
        let message = format!("Only a request that writes an object can have {TARGET}.");
        return Err(S3Error::new(Code::InvalidArgument, message));
    }
    let found = with_key(call, opened.content.envelope(), prefix)?;
    if let Some(Encryption::Client(key)) = &found {
        opened.content = opened.content.with_key(key.clone());
    }
    Ok(found)
}

/// Returns the encryption of an upload that is listed or completed. The request need not have the
/// SSE-C key, but fails with a wrong one. Without that key, the result is `None`. The caller must
/// then hide the checksums, because they identify the content.
pub(super) fn of_upload(
    call: &RequestContext<'_>,
    envelope: Option<&Envelope>,
) -> Result<Option<Encryption>> {
    if wire::client_key(call.headers, TARGET)?.is_some() {
        return with_key(call, envelope, TARGET);
    }
    Ok(envelope.and_then(|envelope| Encryption::of(envelope, None)))
}

/// Adds the headers of an encryption to a response.
pub(super) fn describe(response: &mut Response, encryption: Option<&Encryption>) {
    for (name, value) in encryption.map(wire::describe).unwrap_or_default() {
        set(response, name, &value);
    }
}

/// Reads, sets or removes the encryption settings of a bucket.
pub(super) async fn of_bucket(call: &RequestContext<'_>) -> Result<Response> {
    if call.operation == Operation::GetBucketEncryption {
        let bucket = call.bucket("s3:GetEncryptionConfiguration", None).await?;
        let settings = Configuration {
            default: bucket.encryption.clone(),
            blocked: bucket.blocked_encryption,
        };
        let text = settings
            .document()
            .ok_or(Code::ServerSideEncryptionConfigurationNotFoundError)?;
        return Ok(document(text));
    }
    let bucket = call.bucket("s3:PutEncryptionConfiguration", None).await?;
    let (settings, status) = if call.operation == Operation::PutBucketEncryption {
        let mut settings = wire::parse(call.document(MAX_DOCUMENT).await?)?;
        // Keep the default encryption. On AWS, no document can switch encryption off, so a client
        // that only blocks SSE-C does not expect new objects to be stored unencrypted afterwards.
        settings.default = settings.default.or_else(|| bucket.encryption.clone());
        (settings, StatusCode::OK)
    } else {
        (Configuration::default(), StatusCode::NO_CONTENT)
    };
    let setting = Setting::Encryption(settings);
    call.store()
        .set_bucket(call.bucket_name()?, &bucket, setting)
        .await?;
    Ok(empty(status))
}

/// Returns the encryption of an object or upload from its stored `envelope`. Fails if the request
/// lacks the required SSE-C key, has a wrong one, or has one that is not needed.
fn with_key(
    call: &RequestContext<'_>,
    envelope: Option<&Envelope>,
    prefix: &str,
) -> Result<Option<Encryption>> {
    let key: Option<ClientKey> = wire::client_key(call.headers, prefix)?;
    let needs_key =
        envelope.is_some_and(|envelope| matches!(envelope.parent, Parent::Client { .. }));
    let found = envelope.and_then(|envelope| Encryption::of(envelope, key.as_ref()));
    let problem = match (needs_key, &key) {
        (false, None) => return Ok(found),
        (true, Some(_)) if found.is_some() => return must_be_private(call).map(|()| found),
        (true, Some(_)) => "It is encrypted with a different key than this one.".into(),
        (true, None) => {
            format!("It is encrypted with a customer-provided key. Send {prefix}-customer-key.")
        }
        (false, Some(_)) => "It is not encrypted with a customer-provided key. Send none.".into(),
    };
    Err(S3Error::new(Code::InvalidRequest, problem))
}

fn must_allow_client_keys(bucket: &Bucket) -> Result<()> {
    if bucket.blocked_encryption != Some(Blocked::ClientKeys) {
        return Ok(());
    }
    let message = "This bucket blocks uploads with a customer-provided key (SSE-C). Send the \
        request without that key, or set the bucket's BlockedEncryptionTypes to NONE.";
    Err(S3Error::new(Code::AccessDenied, message))
}

fn must_be_private(call: &RequestContext<'_>) -> Result<()> {
    if call.is_private() {
        return Ok(());
    }
    let message = "A customer-provided key needs HTTPS. If a proxy terminates TLS, name it in \
        TRUSTED_PROXIES.";
    Err(S3Error::new(Code::InvalidRequest, message))
}
