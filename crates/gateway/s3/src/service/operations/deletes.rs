//! Deletes of one object and of many.

use axum::http::StatusCode;
use axum::response::Response;
use bootstrap::audit::NamedKey;
use domain::change::Precondition;
use domain::record::ObjectName;
use domain::{BucketName, LogPosition, ObjectKey};
use iam::access::acl::Permission;
use s3_wire::documents;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::xml::{NAMESPACE, XmlWriter};

use super::latest::Latest;
use crate::model::{Bucket, Deleted, Deletion, NewMarker};
use crate::service::context::{RequestContext, Resource};
use crate::service::{ATTEMPTS, document, empty, outdated, set};
use crate::store::ObjectLookup;

/// Maximum size of a list of keys, in bytes.
const MAX_DOCUMENT: usize = 2 << 20;

/// Maximum number of denied keys in a line of the audit log. Callers without any permission could
/// otherwise flood the log.
const MAX_DENIED: usize = 10;

const NOTHING_DELETED: Deleted = Deleted {
    version: None,
    is_marker: false,
};

const IF_SIZE: &str = "x-amz-if-match-size";
const IF_TIME: &str = "x-amz-if-match-last-modified-time";

pub(in crate::service) async fn delete(call: &RequestContext<'_>) -> Result<Response> {
    // An invalid version is reported before a missing bucket.
    call.version()?;

    // Try the cached bucket settings first, to save a round trip. If they are stale, the commit
    // fails. A refusal has no commit to reveal that, so it is checked again with fresh settings. A
    // conditional delete always uses fresh settings, because it can succeed without a commit.
    let is_plain = [IF_SIZE, IF_TIME, "if-match", "if-none-match"]
        .iter()
        .all(|name| call.header(name).is_none());
    if is_plain && let Some(recent) = call.recent_bucket() {
        match delete_in(call, &recent).await {
            Err(error) if error.code.status().is_client_error() => *call.audit.lack.lock() = None,
            done => return done,
        }
    }
    delete_in(call, &*call.any_bucket().await?).await
}

async fn delete_in(call: &RequestContext<'_>, bucket: &Bucket) -> Result<Response> {
    let name = call.object_name()?;
    let version = call.version()?;
    let target = call.target()?;
    check_deletion(call, bucket, target)?;
    let deletion = Deletion {
        key: name.key,
        version,
        when: call.precondition().await?,
        seen: Latest::expected_by(call).await?.map(|latest| latest.number),
        bypass: call.bypasses_retention(bucket, target),
    };
    let (size, time) = (call.header(IF_SIZE), call.header(IF_TIME));
    let size = size
        .map(|text| documents::size(IF_SIZE, text))
        .transpose()?;
    let time = time
        .map(|text| documents::date(IF_TIME, text))
        .transpose()?;
    let Some(deletion) = pinned(call, &name.bucket, deletion, size, time).await? else {
        return Ok(empty(StatusCode::NO_CONTENT));
    };
    let deleted = commit_one(call, bucket, deletion).await?;

    let mut response = empty(StatusCode::NO_CONTENT);
    if let Some(version) = deleted.version {
        set(&mut response, "x-amz-version-id", &version.to_string());
        if deleted.is_marker {
            set(&mut response, "x-amz-delete-marker", "true");
        }
    }
    Ok(response)
}

pub(in crate::service) async fn delete_many(call: &RequestContext<'_>) -> Result<Response> {
    let bucket = call.any_bucket().await?;
    let text = call.document(MAX_DOCUMENT).await?;
    let (wanted, is_quiet) = documents::deletions(text)?;
    let name = call.bucket_name()?.clone();

    // The results keep the order of the request. All allowed deletes go to the store in one batch.
    let mut results: Vec<Option<Result<Deleted>>> = Vec::with_capacity(wanted.len());
    let mut deletions = Vec::new();
    let mut sent = Vec::new();
    for deletion in &wanted {
        match allowed_deletion(call, &bucket, &name, deletion).await {
            Ok(None) => results.push(Some(Ok(NOTHING_DELETED))),
            Ok(Some(allowed)) => {
                deletions.push(allowed);
                sent.push(deletion);
                results.push(None);
            }
            Err(error) => results.push(Some(Err(error))),
        }
    }
    let named = deletions.iter().map(|deletion| NamedKey {
        key: deletion.key.to_string(),
        version: deletion.version.map(|id| id.to_string()),
        error: None,
    });
    let denied = wanted
        .iter()
        .zip(&results)
        .filter_map(|(deletion, result)| {
            let error = denial(result.as_ref()?)?;
            Some(NamedKey {
                key: deletion.key.clone(),
                version: deletion.version.clone(),
                error: Some(error.code.name()),
            })
        });
    *call.audit.keys.lock() = named.chain(denied.take(MAX_DENIED)).collect();
    let mut done = call
        .store()
        .delete(&name, marker(call, &bucket)?, deletions, bucket.changed_at)
        .await?;
    // Repeat only the keys that were overwritten after their conditions were checked. Repeating the
    // whole request would give the other keys a second delete marker.
    for (deletion, result) in sent.into_iter().zip(&mut done) {
        for _ in 1..ATTEMPTS {
            if !matches!(result, Err(error) if error.code == Code::OperationAborted) {
                break;
            }
            *result = delete_again(call, deletion).await;
        }
    }
    for (named, result) in call.audit.keys.lock().iter_mut().zip(&done) {
        named.error = result.as_ref().err().map(|error| error.code.name());
    }
    let first = results.iter().flatten().chain(&done).find_map(denial);
    *call.audit.denied_key.lock() = first.cloned();

    let mut done = done.into_iter();
    let text = XmlWriter::document("DeleteResult", NAMESPACE, |xml| {
        for (deletion, known) in wanted.iter().zip(results) {
            let result = match known {
                Some(result) => result,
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

/// Authorizes one key of a batch again, checks its conditions, and deletes it.
async fn delete_again(call: &RequestContext<'_>, wanted: &documents::Deletion) -> Result<Deleted> {
    let bucket = call.any_bucket().await?;
    let name = call.bucket_name()?;
    match allowed_deletion(call, &bucket, name, wanted).await? {
        Some(deletion) => commit_one(call, &bucket, deletion).await,
        None => Ok(NOTHING_DELETED),
    }
}

async fn commit_one(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    deletion: Deletion,
) -> Result<Deleted> {
    let name = call.bucket_name()?;
    let mut results = call
        .store()
        .delete(
            name,
            marker(call, bucket)?,
            vec![deletion],
            bucket.changed_at,
        )
        .await?;
    results.pop().ok_or(Code::InternalError)?
}

pub(in crate::service) fn marker(call: &RequestContext<'_>, bucket: &Bucket) -> Result<NewMarker> {
    Ok(NewMarker {
        owner: call.caller.account().unwrap_or_default().into(),
        source: crate::service::source_marks::sent(call, bucket)?,
        original_ms: crate::service::source_marks::original_ms(call, bucket)?,
    })
}

/// Returns the error if the caller cannot delete an object. An ACL only gives the permission to
/// delete without a version id, and not to destroy a particular version.
pub(in crate::service) fn check_deletion(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    target: Resource<'_>,
) -> Result<()> {
    let write = (&bucket.acl, Permission::Write);
    let grant = target.version.is_none().then_some(write);
    if call.is_authorized(bucket, "s3:DeleteObject", grant, target) {
        return Ok(());
    }
    call.check_budget()?;
    Err(Code::AccessDenied.into())
}

async fn allowed_deletion(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    name: &BucketName,
    wanted: &documents::Deletion,
) -> Result<Option<Deletion>> {
    let version = match &wanted.version {
        None => None,
        Some(text) => Some(text.parse().map_err(|()| Code::NoSuchVersion)?),
    };
    let key = ObjectKey::parse(wanted.key.as_bytes()).map_err(|_| Code::KeyTooLongError)?;
    let target = Resource {
        bucket: name,
        key: Some(&key),
        version,
        tags: &[],
    };
    check_deletion(call, bucket, target)?;
    if wanted.etag.is_some() {
        let (bucket, key) = (name.clone(), key.clone());
        call.allow_tag_condition(&ObjectName { bucket, key }, version)
            .await?;
    }
    let bypass = call.bypasses_retention(bucket, target);
    let deletion = Deletion {
        key,
        version,
        when: Precondition {
            // An empty list of ETags means `*`.
            if_match: wanted
                .etag
                .clone()
                .map(|etag| Vec::from_iter((etag != "*").then_some(etag))),
            if_none_match: None,
        },
        seen: None,
        bypass,
    };
    pinned(call, name, deletion, wanted.size, wanted.modified).await
}

/// Checks the conditions on the object's size and modification time. Returns a deletion that is
/// pinned to the version which has met them, so that it cannot delete a newer version. Returns
/// `None` if there is nothing to delete.
async fn pinned(
    call: &RequestContext<'_>,
    bucket: &BucketName,
    mut deletion: Deletion,
    size: Option<u64>,
    modified: Option<i64>,
) -> Result<Option<Deletion>> {
    let needs_pin = size.is_some() || modified.is_some();
    if !needs_pin && deletion.when.if_match.is_none() {
        return Ok(Some(deletion));
    }
    let name = ObjectName {
        bucket: bucket.clone(),
        key: deletion.key.clone(),
    };
    if needs_pin {
        call.allow_tag_condition(&name, deletion.version).await?;
    }
    match call.store().find(&name, deletion.version).await?.1 {
        ObjectLookup::Marker { .. } => return Err(Code::PreconditionFailed.into()),
        ObjectLookup::Nothing if needs_pin => return outdated::check(call).map(|()| None),
        ObjectLookup::Object(opened) if needs_pin => {
            let object = opened.object;
            let second = (object.modified_ms / 1000) as i64;
            if size.is_some_and(|wanted| wanted != object.size)
                || modified.is_some_and(|wanted| wanted != second)
            {
                return Err(Code::PreconditionFailed.into());
            }
            deletion.seen = Some(LogPosition(object.number));
        }
        // The store compares ETags itself.
        ObjectLookup::Nothing | ObjectLookup::Object(_) => {}
    }
    Ok(Some(deletion))
}

fn denial(result: &Result<Deleted>) -> Option<&S3Error> {
    result
        .as_ref()
        .err()
        .filter(|error| error.code == Code::AccessDenied)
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
