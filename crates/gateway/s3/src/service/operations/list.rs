//! Lists of objects, versions and uploads.
//!
//! A list is read in pages. The next page begins after the last name of the previous page, whether
//! that was a key or a common prefix. So concurrent changes cannot shift the pages: keys that exist
//! during the whole list appear exactly once.

use api::headers::WANT_EXACT_TIMES;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use domain::LogPosition;
use domain::timestamp::rfc3339;
use iam::access::acl::{Permission, write_user};
use percent_encoding::percent_encode;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::operation::Operation;
use s3_wire::query::ENCODED_PATH;
use s3_wire::xml::{NAMESPACE, XmlWriter};

use super::list_metadata::{self, Hidden};
use crate::model::{
    Bucket, Entry, ListRequest, Listed, Object, Page, parse_place, place_text, upload_place,
};
use crate::service::context::RequestContext;
use crate::service::headers::checksum_type;
use crate::service::{document, source_marks};

/// Maximum number of entries of a page.
const MAX_PAGE: usize = 1000;

/// The first character of a continuation token. A future token format must use a different one.
const TOKEN: char = '1';

/// The sort position that precedes all versions of a key in a list.
const BEFORE_NEWEST: LogPosition = LogPosition(u64::MAX);

/// How keys, prefixes and times are encoded in the response.
#[derive(Clone, Copy)]
struct Encoding {
    /// Whether the client has asked for `encoding-type=url`. It is the only way to get names with
    /// control characters, which XML cannot contain.
    is_url: bool,
    has_exact_times: bool,
}

impl Encoding {
    /// By default, rounds down to whole seconds, so that the time equals the object's
    /// `Last-Modified` header.
    fn time(self, ms: u64) -> String {
        rfc3339(if self.has_exact_times {
            ms
        } else {
            ms / 1000 * 1000
        })
    }

    fn name(self, bytes: &[u8]) -> String {
        if self.is_url {
            percent_encode(bytes, ENCODED_PATH).to_string()
        } else {
            String::from_utf8_lossy(bytes).into_owned()
        }
    }
}

pub(in crate::service) async fn list(call: &RequestContext<'_>) -> Result<Response> {
    let (what, action) = match call.operation {
        Operation::ListObjectVersions => (Listed::Versions, "s3:ListBucketVersions"),
        Operation::ListMultipartUploads => (Listed::Uploads, "s3:ListBucketMultipartUploads"),
        _ => (Listed::Current, "s3:ListBucket"),
    };
    let before = match call.recent_bucket_for(action, Permission::Read) {
        Some(recent) => recent,
        None => call.bucket(action, Some(Permission::Read)).await?,
    };
    let is_url = match call.parameter("encoding-type") {
        None | Some("") => false,
        Some(encoding) if encoding.eq_ignore_ascii_case("url") => true,
        Some(_) => {
            return Err(S3Error::new(
                Code::InvalidArgument,
                "encoding-type must be url.",
            ));
        }
    };
    let encoding = Encoding {
        is_url,
        has_exact_times: call.header(WANT_EXACT_TIMES).is_some(),
    };
    let query = query(call, what).await?;
    let mut page = call.store().browse(call.bucket_name()?, &query).await?;

    // Decide with settings that are at least as new as the page. The bucket may have been deleted
    // since it was last read, and its name may belong to another account.
    let bucket = call.bucket(action, Some(Permission::Read)).await?;
    if bucket.created_ms != before.created_ms {
        return Err(Code::OperationAborted.into());
    }

    // If a page continues after a position within a key, the metadata reports none of that key's
    // versions as the latest. But after `BEFORE_NEWEST` the first entry is the latest, so correct
    // the flag.
    if query.after_place == Some(BEFORE_NEWEST)
        && let Some(Entry::Object { is_latest, .. } | Entry::Marker { is_latest, .. }) =
            page.entries.first_mut()
    {
        *is_latest = true;
    }
    let hidden = list_metadata::find_hidden(call, &bucket, &page).await?;
    Ok(document(match call.operation {
        Operation::ListObjectVersions => {
            let authors = call.authors_of_versions(&page).await?;
            versions(call, &bucket, encoding, &query, &page, &hidden, authors)?
        }
        Operation::ListMultipartUploads => uploads(call, encoding, &query, &page)?,
        _ => objects(call, &bucket, encoding, &query, &page, &hidden)?,
    }))
}

async fn query(call: &RequestContext<'_>, what: Listed) -> Result<ListRequest> {
    let text = |name: &str| call.parameter(name).unwrap_or_default();
    let (after, after_place): (Vec<u8>, _) = match call.operation {
        Operation::ListObjects => (text("marker").into(), None),
        Operation::ListObjectsV2 => match text("continuation-token") {
            "" => (text("start-after").into(), None),
            token => (parse_token(token)?, None),
        },
        Operation::ListObjectVersions => (
            text("key-marker").into(),
            call.parameter("version-id-marker"),
        ),
        // AWS ignores an upload-id-marker that comes without a key-marker.
        _ if text("key-marker").is_empty() => (Vec::new(), None),
        _ => (
            text("key-marker").into(),
            call.parameter("upload-id-marker"),
        ),
    };
    let limit = match what {
        Listed::Uploads => "max-uploads",
        Listed::Current | Listed::Versions => "max-keys",
    };
    let after_place = after_place.filter(|place| !place.is_empty());
    let place = after_place.map(|text| {
        let message = format!("{text} is not a valid marker of this list.");
        let place = match what {
            Listed::Uploads => upload_place(text),
            Listed::Current | Listed::Versions => parse_place(text),
        };
        place.ok_or_else(|| S3Error::new(Code::InvalidArgument, message))
    });
    let after_place = match (what, after_place) {
        (Listed::Versions, Some("null")) => {
            // If the version `null` was deleted, its place among the other versions is unknown.
            // The key is then listed again, because a client can recognize a repeated version,
            // but cannot notice a missing one.
            let found = call
                .store()
                .place_of_null(call.bucket_name()?, &after)
                .await?;
            Some(found.unwrap_or(BEFORE_NEWEST))
        }
        _ => place.transpose()?,
    };
    Ok(ListRequest {
        what,
        prefix: text("prefix").into(),
        delimiter: text("delimiter").into(),
        after,
        after_place,
        limit: call.number(limit)?.unwrap_or(MAX_PAGE).min(MAX_PAGE),
    })
}

fn token(name: &[u8]) -> String {
    format!("{TOKEN}{}", URL_SAFE_NO_PAD.encode(name))
}

fn parse_token(token: &str) -> Result<Vec<u8>> {
    let name = token
        .strip_prefix(TOKEN)
        .and_then(|text| URL_SAFE_NO_PAD.decode(text).ok());
    name.ok_or_else(|| S3Error::new(Code::InvalidArgument, "The continuation token is invalid."))
}

/// Writes what all lists have in common.
fn write_head(
    call: &RequestContext<'_>,
    encoding: Encoding,
    query: &ListRequest,
    page: &Page,
    xml: &mut XmlWriter,
) {
    // Clients do not URL-decode the prefix in the response to version 1 of `ListObjects`, so leave
    // it unencoded there.
    let is_plain = call.operation == Operation::ListObjects;
    let prefix = if is_plain {
        Encoding {
            is_url: false,
            ..encoding
        }
    } else {
        encoding
    };
    xml.text("Prefix", prefix.name(&query.prefix));
    if !query.delimiter.is_empty() {
        xml.text("Delimiter", encoding.name(&query.delimiter));
    }
    if encoding.is_url {
        xml.text("EncodingType", "url");
    }
    let limit = match query.what {
        Listed::Uploads => "MaxUploads",
        Listed::Current | Listed::Versions => "MaxKeys",
    };
    let asked = call.parameter(if query.what == Listed::Uploads {
        "max-uploads"
    } else {
        "max-keys"
    });
    let asked = asked.and_then(|text| text.parse().ok()).unwrap_or(MAX_PAGE);
    xml.text(limit, asked.min(MAX_PAGE));
    xml.text("IsTruncated", page.more);
}

fn write_groups(encoding: Encoding, page: &Page, xml: &mut XmlWriter) {
    for entry in &page.entries {
        if let Entry::CommonPrefix(group) = entry {
            xml.element("CommonPrefixes", |xml| {
                xml.text("Prefix", encoding.name(group))
            });
        }
    }
}

fn write_object(encoding: Encoding, key: &[u8], object: &Object, xml: &mut XmlWriter) {
    xml.text("Key", encoding.name(key));
    xml.text("LastModified", encoding.time(object.modified_ms));
    xml.text("ETag", format_args!("\"{}\"", object.etag));
    xml.text("Size", object.size);
    xml.text("StorageClass", object.attributes.storage_class());
    if let Some(checksum) = &object.checksum {
        xml.text("ChecksumAlgorithm", checksum.algorithm.name());
        xml.text("ChecksumType", checksum_type(checksum.is_composite));
    }
}

fn objects(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    encoding: Encoding,
    query: &ListRequest,
    page: &Page,
    hidden: &Hidden,
) -> Result<String> {
    let name = call.bucket_name()?;
    let is_v2 = call.operation == Operation::ListObjectsV2;
    let last = page.entries.last().filter(|_| page.more).map(Entry::name);
    let with_owner = !is_v2 || call.asks_for("fetch-owner");
    Ok(XmlWriter::document("ListBucketResult", NAMESPACE, |xml| {
        xml.text("Name", name);
        write_head(call, encoding, query, page, xml);
        if is_v2 {
            xml.text("KeyCount", page.entries.len());
            if let Some(start) = call.parameter("start-after") {
                xml.text("StartAfter", encoding.name(start.as_bytes()));
            }
            if let Some(token) = call.parameter("continuation-token") {
                xml.text("ContinuationToken", token);
            }
            if let Some(last) = last {
                xml.text("NextContinuationToken", token(last));
            }
        } else {
            xml.text("Marker", encoding.name(&query.after));
            if let Some(last) = last {
                xml.text("NextMarker", encoding.name(last));
            }
        }
        for (position, entry) in page.entries.iter().enumerate() {
            if let Entry::Object { key, object, .. } = entry {
                xml.element("Contents", |xml| {
                    write_object(encoding, key, object, xml);
                    let is_hidden = hidden.contains(&position);
                    list_metadata::write(call, bucket, key, object, is_hidden, xml);
                    if with_owner {
                        write_user(xml, "Owner", &object.attributes.acl.owner);
                    }
                });
            }
        }
        write_groups(encoding, page, xml);
    }))
}

/// Writes where the page begins and where the next one does.
fn write_markers(
    call: &RequestContext<'_>,
    encoding: Encoding,
    query: &ListRequest,
    page: &Page,
    xml: &mut XmlWriter,
) {
    let (id, parameter) = match query.what {
        Listed::Uploads => ("UploadId", "upload-id-marker"),
        Listed::Current | Listed::Versions => ("VersionId", "version-id-marker"),
    };
    xml.text("KeyMarker", encoding.name(&query.after));
    xml.text(
        &format!("{id}Marker"),
        call.parameter(parameter).unwrap_or_default(),
    );
    if let Some(last) = page.entries.last().filter(|_| page.more) {
        xml.text("NextKeyMarker", encoding.name(last.name()));
        let marker = match last {
            Entry::Upload { upload, .. } => Some(upload.id.clone()),
            _ => last.place().map(place_text),
        };
        if let Some(marker) = marker {
            xml.text(&format!("Next{id}Marker"), marker);
        }
    }
}

fn versions(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    encoding: Encoding,
    query: &ListRequest,
    page: &Page,
    hidden: &Hidden,
    authors: Vec<Option<String>>,
) -> Result<String> {
    let name = call.bucket_name()?;
    let mut authors = authors.into_iter();
    let mut write_author = |xml: &mut XmlWriter| {
        if let Some(author) = authors.next().flatten() {
            xml.text(s3_wire::attributes::authors::ELEMENT, author);
        }
    };
    Ok(XmlWriter::document(
        "ListVersionsResult",
        NAMESPACE,
        |xml| {
            xml.text("Name", name);
            write_head(call, encoding, query, page, xml);
            write_markers(call, encoding, query, page, xml);
            for (position, entry) in page.entries.iter().enumerate() {
                match entry {
                    Entry::Object {
                        key,
                        object,
                        is_latest,
                    } => xml.element("Version", |xml| {
                        write_object(encoding, key, object, xml);
                        let is_hidden = hidden.contains(&position);
                        list_metadata::write(call, bucket, key, object, is_hidden, xml);
                        xml.text("VersionId", object.version);
                        xml.text("IsLatest", is_latest);
                        write_user(xml, "Owner", &object.attributes.acl.owner);
                        write_author(xml);
                    }),
                    Entry::Marker {
                        key,
                        version,
                        modified_ms,
                        owner,
                        source,
                        is_latest,
                        ..
                    } => xml.element("DeleteMarker", |xml| {
                        xml.text("Key", encoding.name(key));
                        xml.text("VersionId", version);
                        xml.text("IsLatest", is_latest);
                        xml.text("LastModified", encoding.time(*modified_ms));
                        write_user(xml, "Owner", owner);
                        write_author(xml);
                        source_marks::write(
                            source.as_ref().filter(|_| call.asks_for("metadata")),
                            xml,
                        );
                    }),
                    Entry::Upload { .. } | Entry::CommonPrefix(_) => {}
                }
            }
            write_groups(encoding, page, xml);
        },
    ))
}

fn uploads(
    call: &RequestContext<'_>,
    encoding: Encoding,
    query: &ListRequest,
    page: &Page,
) -> Result<String> {
    let name = call.bucket_name()?;
    Ok(XmlWriter::document(
        "ListMultipartUploadsResult",
        NAMESPACE,
        |xml| {
            xml.text("Bucket", name);
            write_head(call, encoding, query, page, xml);
            write_markers(call, encoding, query, page, xml);
            for entry in &page.entries {
                if let Entry::Upload { key, upload } = entry {
                    xml.element("Upload", |xml| {
                        xml.text("Key", encoding.name(key));
                        xml.text("UploadId", &upload.id);
                        write_user(xml, "Initiator", &upload.initiator);
                        write_user(xml, "Owner", &upload.attributes.acl.owner);
                        xml.text("StorageClass", upload.attributes.storage_class());
                        if let Some((algorithm, is_composite)) = upload.checksum {
                            xml.text("ChecksumAlgorithm", algorithm.name());
                            xml.text("ChecksumType", checksum_type(is_composite));
                        }
                        xml.text("Initiated", rfc3339(upload.begun_ms));
                    });
                }
            }
            write_groups(encoding, page, xml);
        },
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_round_trip() {
        for name in [&b"a"[..], b"a/b\0\xff", b""] {
            assert_eq!(parse_token(&token(name)), Ok(name.to_vec()));
        }
        for text in ["", "2YQ", "1?", "YQ"] {
            assert!(parse_token(text).is_err(), "{text}");
        }
    }
}
