//! Builds the pages of an S3 listing from the files on MinIO's drives, as MinIO would with
//! `metadata=true`.
//!
//! A thread reads one page ahead, so that the copy does not wait for the drives between pages.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};

use anyhow::{Context, Result};
use domain::timestamp::rfc3339;
use platform::sync::Mutex;
use s3_wire::query::encode;
use s3_wire::xml::{NAMESPACE, XmlWriter};

use super::Volume;
use super::walk::Keys;
use super::xl_meta::{HOLD, MODE, TAGS, UNTIL, Version};

/// Maximum number of versions in a page.
const PAGE: usize = 1000;

/// Maximum number of lists that are kept open. An import has two: one counts, and one copies.
const MAX_OPEN: usize = 4;

/// A request for a page.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Wanted {
    pub bucket: String,
    pub prefix: String,
    pub has_versions: bool,
    /// The key after which the page begins. If `after_version` is not empty, the page begins within
    /// this key.
    pub after: String,
    pub after_version: String,
}

/// The open lists whose next page is expected. Starting a new list would read their directories
/// again.
#[derive(Default)]
pub(super) struct Listings(Mutex<Vec<(Wanted, Entries)>>);

/// The entries from a listing thread. `None` marks the end, so that the list of a thread that has
/// died is not mistaken for a complete one.
type Entries = Receiver<Result<Option<Entry>>>;

struct Entry {
    key: String,
    version: Version,
    is_latest: bool,
}

impl Listings {
    pub fn page(
        &self,
        volume: &Arc<Volume>,
        mut wanted: Wanted,
        most: Option<usize>,
    ) -> Result<String> {
        let most = most.unwrap_or(PAGE).clamp(1, PAGE);
        let open = self.0.lock().extract_if(.., |open| open.0 == wanted).next();
        let coming = match open {
            Some(open) => open.1,
            None => begin(volume.clone(), wanted.clone(), most)?,
        };
        let mut entries = Vec::new();
        while entries.len() < most {
            match coming.recv().context("the list has ended early")?? {
                Some(entry) => entries.push(entry),
                None => return Ok(write(&wanted, &entries, None)),
            }
        }

        let last = &entries[most - 1];
        let page = write(&wanted, &entries, Some(last));
        wanted.after.clone_from(&last.key);
        if wanted.has_versions {
            wanted.after_version.clone_from(&last.version.id);
        }
        // Keep the list open only after a full page. A request for a shorter page only tests the
        // access.
        if most == PAGE {
            let mut open = self.0.lock();
            open.insert(0, (wanted, coming));
            open.truncate(MAX_OPEN);
        }
        Ok(page)
    }
}

/// Starts a thread that lists until its receiver is dropped.
fn begin(volume: Arc<Volume>, wanted: Wanted, ahead: usize) -> Result<Entries> {
    let (sender, receiver) = sync_channel(ahead);
    std::thread::Builder::new().spawn(move || {
        let ended = list(&volume, &wanted, |entry| {
            sender.send(Ok(Some(entry))).is_ok()
        });
        // Ignore an error. It means that the receiver is gone, so nobody needs the end of the list.
        sender.send(ended.map(|()| None)).ok();
    })?;
    Ok(receiver)
}

/// Passes the entries to `send`, until that returns `false`.
fn list(volume: &Volume, wanted: &Wanted, send: impl Fn(Entry) -> bool) -> Result<()> {
    let Wanted {
        bucket,
        prefix,
        after,
        ..
    } = wanted;
    let mut entries = Vec::new();
    if !wanted.after_version.is_empty() {
        let all = entries_of(volume, wanted, after)?.into_iter();
        entries.extend(
            all.skip_while(|entry| entry.version.id != wanted.after_version)
                .skip(1),
        );
    }
    let mut keys = Keys::new(&volume.drives.sets, bucket, prefix, after);
    while entries.into_iter().all(&send) {
        let known = keys.plain.len();
        let key = keys.next()?;
        for file in &keys.plain[known..] {
            let text = format!(
                "keep the directory {bucket}: it has files that are not MinIO objects and were \
                 not copied, such as {file:?}. `kvfs cp` uploads them"
            );
            volume.note(bucket, prefix, text);
        }
        let Some(key) = key else { break };
        entries = entries_of(volume, wanted, &key)?;
    }
    Ok(())
}

fn entries_of(volume: &Volume, wanted: &Wanted, key: &str) -> Result<Vec<Entry>> {
    let all = volume
        .listed(&wanted.bucket, &wanted.prefix, key)?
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
    // Drop the shards and other references into `xl.meta`, which would keep the whole file in
    // memory, with its inline data.
    for object in all
        .iter_mut()
        .filter_map(|entry| entry.version.object.as_mut())
    {
        object.shards = Vec::new();
        object
            .metadata
            .values_mut()
            .for_each(|value| *value = value.to_vec().into());
    }
    Ok(all)
}

/// Writes the XML of a page. `last` is the last entry, if there can be further pages.
fn write(wanted: &Wanted, entries: &[Entry], last: Option<&Entry>) -> String {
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
    xml.text("LastModified", rfc3339(version.modified_ns / 1_000_000));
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
