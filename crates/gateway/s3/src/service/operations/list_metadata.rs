//! The metadata, locks, tags and source marks of objects in a list, for `?metadata=true`. A source
//! mark names the version in another store from which an import has copied an object.
//!
//! This is an extension of MinIO, which `mc find` and `mc mirror` use. The permission to list does
//! not cover these details, so each object shows only what the caller could get with a separate
//! request.
//!
//! With SSE-C, such a request needs the client's key, so a list hides the user metadata. The entry
//! of a list does not say how its object is encrypted, and therefore each object that has user
//! metadata costs one lookup.

use std::collections::BTreeSet;

use domain::ObjectKey;
use domain::encryption::Parent;
use domain::record::ObjectName;
use domain::timestamp::rfc3339;
use futures_util::{StreamExt, stream};
use iam::access::acl::Permission;
use s3_wire::attributes::header_bytes;
use s3_wire::error::Result;
use s3_wire::operation::Operation;
use s3_wire::query::encode;
use s3_wire::xml::XmlWriter;

use crate::model::{Bucket, Entry, Object, Page};
use crate::service::context::{RequestContext, Resource};
use crate::service::source_marks;
use crate::store::ObjectLookup;

/// Maximum number of concurrent lookups for one page. The value is a guess.
const LOOKUPS: usize = 32;

/// The positions in a page of the objects whose user metadata is hidden.
pub(in crate::service) type Hidden = BTreeSet<usize>;

/// Finds the objects of a page whose user metadata must be hidden from a caller who may read them.
pub(in crate::service) async fn find_hidden(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    page: &Page,
) -> Result<Hidden> {
    let mut hidden = Hidden::new();
    if !call.asks_for("metadata") {
        return Ok(hidden);
    }

    let mut lookups = Vec::new();
    for (position, entry) in page.entries.iter().enumerate() {
        if let Entry::Object { key, object, .. } = entry
            && (object.attributes.headers.iter()).any(|(name, _)| is_user_metadata(name))
            && let Ok(key) = ObjectKey::parse(key)
            && may_read(call, bucket, object, resource(call, &key, object)?)
        {
            lookups.push(async move { (position, may_have_client_key(call, key, object).await) });
        }
    }
    let mut lookups = stream::iter(lookups).buffer_unordered(LOOKUPS);
    while let Some((position, is_hidden)) = lookups.next().await {
        if is_hidden? {
            hidden.insert(position);
        }
    }
    Ok(hidden)
}

/// Writes `UserMetadata` and `UserTags`, if the request asks for them. If `is_hidden` is set,
/// `KvfsMetadataHidden` replaces the user metadata, so that a search can report the gap.
pub(in crate::service) fn write(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    key: &[u8],
    object: &Object,
    is_hidden: bool,
    xml: &mut XmlWriter,
) {
    if !call.asks_for("metadata") {
        return;
    }
    let Ok(key) = ObjectKey::parse(key) else {
        return;
    };
    let Ok(target) = resource(call, &key, object) else {
        return;
    };
    let attributes = &object.attributes;

    if may_read(call, bucket, object, target) {
        xml.element("UserMetadata", |xml| {
            for (name, value) in &attributes.headers {
                if is_hidden && is_user_metadata(name) {
                    continue;
                }
                if let Some(name) = element_name(name) {
                    // Bytes that are not UTF-8 are probably Latin-1, as the stored text has them.
                    let bytes = header_bytes(value);
                    xml.text(&name, str::from_utf8(&bytes).unwrap_or(value));
                }
            }
            let is_authorized = |action| call.is_authorized(bucket, action, None, target);
            let lock = attributes.lock;
            if let Some(retention) = lock
                .retention
                .filter(|_| is_authorized("s3:GetObjectRetention"))
            {
                xml.text("x-amz-object-lock-mode", retention.mode.name());
                let until = rfc3339(retention.until_ms);
                xml.text("x-amz-object-lock-retain-until-date", until);
            }
            if lock.legal_hold == Some(true) && is_authorized("s3:GetObjectLegalHold") {
                xml.text("x-amz-object-lock-legal-hold", "ON");
            }
        });
        if is_hidden {
            xml.text("KvfsMetadataHidden", true);
        }
        source_marks::write(attributes.source.as_ref(), xml);
    }
    if call.is_authorized(bucket, "s3:GetObjectTagging", None, target) {
        let pair = |(key, value): &(String, String)| {
            format!("{}={}", encode(key.as_bytes()), encode(value.as_bytes()))
        };
        let pairs: Vec<String> = attributes.tags.iter().map(pair).collect();
        xml.text("UserTags", pairs.join("&"));
    }
}

fn is_user_metadata(header: &str) -> bool {
    header.starts_with("x-amz-meta-")
}

fn resource<'a>(
    call: &'a RequestContext<'_>,
    key: &'a ObjectKey,
    object: &'a Object,
) -> Result<Resource<'a>> {
    Ok(Resource {
        bucket: call.bucket_name()?,
        key: Some(key),
        version: (call.operation == Operation::ListObjectVersions).then_some(object.version),
        tags: &object.attributes.tags,
    })
}

fn may_read(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    object: &Object,
    target: Resource<'_>,
) -> bool {
    let read = Some((&object.attributes.acl, Permission::Read));
    call.is_authorized(bucket, "s3:GetObject", read, target)
}

/// Returns `false` only if the listed version still exists, and does not have SSE-C.
async fn may_have_client_key(
    call: &RequestContext<'_>,
    key: ObjectKey,
    listed: &Object,
) -> Result<bool> {
    let bucket = call.bucket_name()?.clone();
    let name = ObjectName { bucket, key };
    let lookup = call.store().find_with(&name, Some(listed.version), false);
    let (_, ObjectLookup::Object(found)) = lookup.await? else {
        return Ok(true);
    };
    // An overwrite reuses the version id `null`, so compare the positions in the log.
    let is_replaced = found.object.origin.written_at != listed.origin.written_at;
    let parent = found.content.envelope().map(|envelope| &envelope.parent);
    Ok(is_replaced || matches!(parent, Some(Parent::Client { .. })))
}

/// Returns the name that clients expect for a header: `X-Amz-Meta-My-Name` or `content-type`.
/// `None` if it contains a character that the name of an element cannot.
fn element_name(header: &str) -> Option<String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if !header.bytes().all(is_allowed) {
        return None;
    }
    if !header.starts_with("x-amz-") {
        return Some(header.into());
    }
    let words = header
        .split('-')
        .map(|word| match word.split_at_checked(1) {
            Some((first, rest)) => first.to_ascii_uppercase() + rest,
            None => String::new(),
        });
    Some(words.collect::<Vec<_>>().join("-"))
}
