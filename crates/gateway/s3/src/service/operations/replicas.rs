//! Receives the requests of another *site*, a store that replicates a bucket to this one (see
//! [`crate::replicas`]).
//!
//! A request contains *items*, each of which is one step for one key. The versions that arrive are
//! called *replicas*.

mod checks;
mod healing;
pub(in crate::service) mod pairing;
mod queries;
mod reinstating;
mod steps;

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use bootstrap::audit::NamedKey;
use bytes::Bytes;
use domain::feed::sites::{Inbound, Suspension};
use domain::record::ObjectName;
use domain::{ObjectKey, codec};
use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use iam::access::acl::Permission;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::xml::{NAMESPACE, XmlWriter};

use self::checks::{REPLICATE_ACTION, Receiver};
use crate::model::{Body, Bucket, Versioning};
use crate::replicas::comparison::{
    LEVEL_ELEMENT, SITE_HEADER, SUSPENSION_ELEMENT, TEST_ONLY_HEADER,
};
use crate::replicas::pairing::COPY_OF_PARAMETER;
use crate::replicas::stream::SectionReader;
use crate::replicas::{
    ARRIVALS_HEADER, Item, MAX_BATCH_BYTES, MAX_ITEM_BYTES, MIN_SITE_LEVEL, NO_SPACE_HEADER, Reply,
    TARGET_ROOT_ELEMENT, describe_suspension, digest, parse_batch, parse_item,
};
use crate::service::context::{RequestContext, Resource};
use crate::service::signer::Purpose;
use crate::service::{document, set};
use crate::store::LocalVersion;

/// Tells a sender the identity of the bucket, a text that changes when the bucket is created again
/// or restored. A bucket that has never had versioning reports no identity, and the sender then
/// copies current objects to it, as to any other S3 store.
pub(in crate::service) async fn describe_target(call: &RequestContext<'_>) -> Result<Response> {
    let bucket = pairing::receiving_bucket(call).await?;
    let read_grant = Some((&bucket.acl, Permission::Read));
    let key = representative_key(call)?;
    let target = Resource {
        key: Some(&key),
        ..call.target()?
    };
    let acts_as_plain_s3 = bucket.versioning == Versioning::Never
        && call.parameter(COPY_OF_PARAMETER).is_none()
        && call.is_authorized(&bucket, "s3:ListBucket", read_grant, target);

    let mut replica_state = None;
    if !acts_as_plain_s3 {
        check_may_replicate(call, &bucket).await?;
        let sender = required_header(call, SITE_HEADER)?;
        let name = call.bucket_name()?;
        let identity = call.store().bucket_identity(name, &bucket).await?;
        let inbound = call.store().inbound(name).await?;
        // The restore point may be older than the sender's rule, or than the record of senders.
        if inbound.suspension == Some(Suspension::Undecided)
            && call.header(TEST_ONLY_HEADER).is_none()
        {
            note_sender(call, &bucket, sender).await?;
        }
        replica_state = Some((identity, inbound));
    }
    let has_own_objects = !acts_as_plain_s3 && pairing::has_own_objects(call).await?;
    let is_sample = !acts_as_plain_s3 && call.parameter("sample").is_some();
    let refuses_deletes = is_sample && pairing::refuses_deletes(call, &bucket)?;
    let text = XmlWriter::document(TARGET_ROOT_ELEMENT, NAMESPACE, |xml| {
        if has_own_objects {
            xml.text("HasOwnObjects", true);
        }
        if refuses_deletes {
            xml.text("RefusesDeletes", true);
        }
        if let Some((identity, inbound)) = &replica_state {
            xml.text("Identity", identity);
            xml.text("Arrivals", inbound.arrivals);
            xml.text(LEVEL_ELEMENT, MIN_SITE_LEVEL);
            match inbound.suspension {
                Some(Suspension::Undecided) => xml.text(SUSPENSION_ELEMENT, "Undecided"),
                Some(Suspension::Keeping) => xml.text(SUSPENSION_ELEMENT, "Keeping"),
                None => {}
            }
        }
    });
    Ok(document(text))
}

/// Executes the items of a batch or a stream, and responds with a reply for each.
pub(in crate::service) async fn receive(call: &RequestContext<'_>) -> Result<Response> {
    let bucket: Arc<Bucket> = pairing::receiving_bucket(call).await?;
    check_may_replicate(call, &bucket).await?;
    call.audit.note_purpose(Purpose::Replication);
    let sender = required_header(call, SITE_HEADER)?;
    let expected_arrivals = required_header(call, ARRIVALS_HEADER)?;
    let items = match call.number("length")? {
        Some(length) => vec![read_stream(call, length).await?],
        None => read_batch(call).await?,
    };

    let inbound = call.store().inbound(call.bucket_name()?).await?;
    if let Some(suspension) = inbound.suspension
        && items
            .iter()
            .any(|(item, _)| item.action.is_blocked_by(suspension))
    {
        check_accepts_replicas(&inbound)?;
    }

    // New replicas would raise the count again, and hide the loss from the sender.
    if expected_arrivals.parse().ok() > Some(inbound.arrivals) {
        let message = "The bucket has lost changes that it had received. Compare it again.";
        return Err(S3Error::new(Code::InvalidBucketState, message));
    }

    let is_change = |(item, _): &(Item, Body)| item.action.is_blocked_by(Suspension::Undecided);
    if items.iter().any(is_change) {
        note_sender(call, &bucket, sender).await?;
    }

    // The items run at the same time, so that they share their disk syncs and their log entries.
    let mut keys = Vec::new();
    let mut executions = Vec::new();
    for (Item { key, action }, content) in items {
        keys.push(NamedKey {
            key: key.to_string(),
            version: action.version_id().map(|id| id.to_string()),
            error: None,
        });
        let receiver = Receiver {
            call,
            bucket: &bucket,
            inbound: &inbound,
            sender,
            name: ObjectName {
                bucket: call.bucket_name()?.clone(),
                key,
            },
        };
        executions.push(receiver.execute(action, content).boxed());
    }
    let results = join_all(executions).await;

    for (key, result) in keys.iter_mut().zip(&results) {
        key.error = result.as_ref().err().map(|error| error.code.name());
    }
    *call.audit.keys.lock() = keys;
    let no_space_indexes = items_without_space(&results);
    let replies = results.into_iter().map(reply).collect::<Result<Vec<_>>>()?;
    let mut response = Response::new(codec::encode(&replies).into());
    set(&mut response, "content-type", "application/octet-stream");
    set(&mut response, NO_SPACE_HEADER, &no_space_indexes);
    let arrivals = call.store().inbound(call.bucket_name()?).await?.arrivals;
    set(&mut response, ARRIVALS_HEADER, &arrivals.to_string());
    Ok(response)
}

/// Fails if the sender may not replicate into the bucket. This runs before the request's body is
/// read. The permissions are checked again for the object key of each item.
async fn check_may_replicate(call: &RequestContext<'_>, bucket: &Bucket) -> Result<()> {
    let key = representative_key(call)?;
    let target = Resource {
        key: Some(&key),
        ..call.target()?
    };
    if !call.is_authorized(bucket, REPLICATE_ACTION, None, target) {
        let message = format!(
            "Replication needs the permission {REPLICATE_ACTION}. Run `kvfs user add NAME \
            --replicate {}` at the target.",
            target.bucket
        );
        return Err(S3Error::new(Code::AccessDenied, message));
    }
    if bucket.versioning != Versioning::Enabled {
        let message = "Enable versioning for the target's bucket, because it needs that to store \
            replicas.";
        return Err(S3Error::new(Code::InvalidBucketState, message));
    }
    Ok(())
}

/// Returns a header that every supported sender sends. Without it, the sender's release is too old.
fn required_header<'a>(call: &'a RequestContext<'_>, name: &str) -> Result<&'a str> {
    let message = "The sending site runs a release of kvfs from before 0.9, so this site accepts \
        no replicas from it. Upgrade the sending site, and its rules continue by themselves.";
    call.header(name)
        .ok_or_else(|| S3Error::new(Code::InvalidRequest, message))
}

/// Fails while the bucket accepts no replicas because its store was restored from a backup.
fn check_accepts_replicas(inbound: &Inbound) -> Result<()> {
    match inbound.suspension {
        None => Ok(()),
        Some(suspension) => {
            let message = describe_suspension(suspension);
            Err(S3Error::new(Code::InvalidBucketState, message))
        }
    }
}

async fn note_sender(call: &RequestContext<'_>, bucket: &Bucket, id: &str) -> Result<()> {
    // A request that forwards replicas names their author, which may even be this site.
    let id = Some(id).filter(|id| !LocalVersion::is_shortened_site_id(id));
    match id.and_then(|id| u128::from_str_radix(id, 16).ok()) {
        Some(site) => {
            let name = call.bucket_name()?;
            call.store().note_sender(name, bucket, site).await
        }
        None => Ok(()),
    }
}

/// Returns the object key that stands for all keys of the sender's rule in permission checks: the
/// rule's prefix, or `*` if it has none.
fn representative_key(call: &RequestContext<'_>) -> Result<ObjectKey> {
    let prefix = call.parameter("prefix").filter(|prefix| !prefix.is_empty());
    let key = prefix.unwrap_or("*");
    ObjectKey::parse(key.as_bytes()).map_err(|_| S3Error::long_key(key.len()))
}

async fn read_batch(call: &RequestContext<'_>) -> Result<Vec<(Item, Body)>> {
    let batch = call.document(MAX_BATCH_BYTES).await?;
    check_digest(call, batch)?;
    let mut items = Vec::new();
    for (item, content) in parse_batch(batch)? {
        let frame = (!content.is_empty()).then(|| Ok(Bytes::copy_from_slice(content)));
        items.push((item, stream::iter(frame).boxed()));
    }
    Ok(items)
}

async fn read_stream(call: &RequestContext<'_>, length: usize) -> Result<(Item, Body)> {
    if length > MAX_ITEM_BYTES {
        return Err(Code::MaxMessageLengthExceeded.into());
    }
    let frames = call.take_frames().map_err(|error| error.to_string());
    let mut sections = SectionReader::new(frames.boxed());
    let record = sections.read(length).await;
    let record = record.map_err(|why| S3Error::new(Code::IncompleteBody, why))?;
    check_digest(call, &record)?;

    let (item, _) = parse_item(&record)?;
    let content = sections.into_checked(item.action.content_bytes());
    Ok((item, content))
}

fn check_digest(call: &RequestContext<'_>, bytes: &[u8]) -> Result<()> {
    if call.parameter("digest") == Some(digest(bytes).as_str()) {
        Ok(())
    } else {
        Err(Code::BadDigest.into())
    }
}

/// Returns the value of [`NO_SPACE_HEADER`]: the comma-separated indexes of the items that failed
/// for lack of space or quota.
fn items_without_space(results: &[Result<Reply>]) -> String {
    let mut indexes = Vec::new();
    for (index, result) in results.iter().enumerate() {
        let code = result.as_ref().err().map(|error| error.code);
        if matches!(code, Some(Code::InsufficientStorage | Code::QuotaExceeded)) {
            indexes.push(index.to_string());
        }
    }
    indexes.join(",")
}

/// Converts the result of an item. A transient error fails the whole request, so that the sender
/// repeats the request, and does not report the version as failed.
fn reply(result: Result<Reply>) -> Result<Reply> {
    match result {
        Ok(reply) => Ok(reply),
        Err(error) if error.code.status() == StatusCode::SERVICE_UNAVAILABLE => Err(error),
        Err(error) if error.code == Code::OperationAborted => {
            let message = "The bucket or the version has changed in the meantime. Try again.";
            Err(S3Error::new(Code::ServiceUnavailable, message))
        }
        Err(error) => Ok(Reply::Refused(error.message.into_owned())),
    }
}
