//! Writes the pages of a list, as MinIO would with `metadata=true`.

use std::path::Path;

use anyhow::Result;
use domain::timestamp::rfc3339;
use parking_lot::Mutex;
use s3::wire::query::encode;
use s3::wire::xml::{NAMESPACE, XmlWriter};

use super::versions;
use super::walk::{self, Keys};
use super::xl_meta::{HOLD, MODE, TAGS, UNTIL, Version};

/// Maximum number of versions in a page.
const PAGE: usize = 1000;

/// Maximum number of lists that are kept open. An import has two: one counts, and one copies.
const MAX_OPEN: usize = 4;

/// A request for a page.
pub(super) struct Wanted<'a> {
    /// The directory of the bucket.
    pub bucket: &'a Path,
    pub prefix: &'a str,
    pub has_versions: bool,
    /// The key after which the page begins, or in which if `after_version` is not empty.
    pub after: &'a str,
    pub after_version: &'a str,
    pub most: Option<usize>,
}

/// The lists whose next page is expected. A new one would read their directories again.
#[derive(Default)]
pub(super) struct Listings(Mutex<Vec<Keys>>);

struct Entry {
    key: String,
    version: Version,
    is_latest: bool,
}

impl Listings {
    pub fn page(&self, wanted: &Wanted<'_>) -> Result<String> {
        let Wanted {
            bucket,
            prefix,
            after,
            ..
        } = *wanted;
        let open = self
            .0
            .lock()
            .extract_if(.., |walk| walk.is_at(bucket, prefix, after))
            .next();
        let mut keys = open.unwrap_or_else(|| Keys::new(bucket.into(), prefix, after));

        let mut entries = Vec::new();
        if !wanted.after_version.is_empty() {
            let all = entries_of(wanted, after)?.into_iter();
            entries.extend(
                all.skip_while(|entry| entry.version.id != wanted.after_version)
                    .skip(1),
            );
        }
        let most = wanted.most.unwrap_or(PAGE).clamp(1, PAGE);
        while entries.len() < most {
            let Some(key) = keys.next()? else {
                return Ok(write(wanted, &entries, None));
            };
            entries.extend(entries_of(wanted, &key)?);
        }

        let mut open = self.0.lock();
        open.insert(0, keys);
        open.truncate(MAX_OPEN);
        entries.truncate(most);
        Ok(write(wanted, &entries, entries.last()))
    }
}

fn entries_of(wanted: &Wanted<'_>, key: &str) -> Result<Vec<Entry>> {
    let all = versions(&walk::place(wanted.bucket, key))?
        .into_iter()
        .enumerate();
    let mut all: Vec<_> = all
        .map(|(at, version)| Entry {
            key: key.into(),
            version,
            is_latest: at == 0,
        })
        .collect();
    all.retain(|entry| wanted.has_versions || entry.is_latest && entry.version.object.is_some());
    // These would keep the whole file in memory, with its inline data.
    for object in all
        .iter_mut()
        .filter_map(|entry| entry.version.object.as_mut())
    {
        object.inline = None;
        object
            .metadata
            .values_mut()
            .for_each(|value| *value = value.to_vec().into());
    }
    Ok(all)
}

/// `last` is the last entry, if there can be further pages.
fn write(wanted: &Wanted<'_>, entries: &[Entry], last: Option<&Entry>) -> String {
    let root = if wanted.has_versions {
        "ListVersionsResult"
    } else {
        "ListBucketResult"
    };
    XmlWriter::document(root, NAMESPACE, |xml| {
        xml.text("EncodingType", "url");
        xml.text("IsTruncated", last.is_some());
        match last {
            Some(last) if wanted.has_versions => {
                xml.text("NextKeyMarker", encode(last.key.as_bytes()));
                xml.text("NextVersionIdMarker", &last.version.id);
            }
            Some(last) => xml.text("NextContinuationToken", encode(last.key.as_bytes())),
            None => {}
        }
        for entry in entries {
            let name = match &entry.version.object {
                None => "DeleteMarker",
                Some(_) if wanted.has_versions => "Version",
                Some(_) => "Contents",
            };
            xml.element(name, |xml| write_entry(xml, entry));
        }
    })
}

fn write_entry(
    xml: &mut XmlWriter,
    Entry {
        key,
        version,
        is_latest,
    }: &Entry,
) {
    xml.text("Key", encode(key.as_bytes()));
    xml.text("VersionId", &version.id);
    xml.text("IsLatest", is_latest);
    xml.text("LastModified", rfc3339(version.modified_ms));
    let Some(object) = &version.object else {
        return;
    };
    xml.text("ETag", object.text("etag"));
    xml.text("Size", object.size);
    xml.text("UserTags", object.text(TAGS));
    xml.element("UserMetadata", |xml| {
        for name in [MODE, UNTIL, HOLD] {
            xml.text(name, object.text(name));
        }
    });
}
