//! Lists the keys of a bucket, each with its versions.
//!
//! Two lists are compared key by key, so both must be in byte order. Some stores break that order:
//! SeaweedFS lists `logs/a` before `logs.txt`. For such a store, a pass over the whole list
//! collects the next [`MAX_SORTED`] keys in order, and further passes collect the rest.

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};

use api::headers::{WANT_AUTHOR, WANT_EXACT_TIMES};
use domain::timestamp::{parse_http_date, parse_rfc3339_ms};
use http::{HeaderMap, Method, StatusCode};
use s3_wire::attributes::SourceMark;
use s3_wire::error::Result as Parsed;
use s3_wire::query::{decode, encode};
use s3_wire::xml::{Element, malformed};
use tokio::time::Instant;

use crate::error::{Result, TransferError};
use crate::labels::Labels;
use crate::plan::{NULL, Version};
use crate::properties::Properties;
use crate::remote::{Remote, Request, text};
use crate::stamp::is_own_key;

/// Maximum number of keys that are sorted in memory. Each takes about 500 bytes.
const MAX_SORTED: usize = 200_000;

/// Maximum number of keys that are not UTF-8 and are reported by name.
const MAX_UNNAMED: usize = 1000;

/// The reason that is reported for a key that is not UTF-8.
pub const UNNAMED: &str = "its name is not UTF-8";

/// A key and its versions, the oldest first.
pub(crate) type Entry = (String, Vec<Version>);

/// The query parameters that select a page, such as a continuation token.
type Position = Vec<(&'static str, String)>;

#[derive(Default)]
struct Page {
    entries: Vec<(String, Version)>,
    unnamed: Vec<String>,
    next: Option<Position>,
}

/// The keys of a bucket in order.
pub(crate) struct Listing {
    remote: Remote,
    bucket: String,
    prefix: String,
    /// Whether the keys are sorted in memory, because the store's order is wrong.
    sorts: bool,
    /// The keys up to this one are left out.
    after: Option<String>,
    /// The keys seen so far that are not UTF-8, with percent-encoding.
    pub unnamed: BTreeSet<String>,
    has_versions: bool,
    /// Whether the list is asked for tags, locks, and the source marks that name the originals of
    /// imported copies.
    pub wants_metadata: bool,
    /// Whether each version keeps its tags and user metadata. This needs `wants_metadata`.
    pub wants_labels: bool,
    /// Whether kvfs is asked for times with milliseconds.
    pub wants_exact_times: bool,
    /// Whether kvfs is asked who has made each version.
    pub wants_authors: bool,
    /// Whether the list includes the objects in which `kvfs mirror` keeps its own records.
    pub shows_own_keys: bool,
    /// Whether each folder is listed as one entry, with an empty version. This is used only with
    /// kvfs.
    pub groups_folders: bool,
    /// Versions that were read, the newest of each key first.
    read: VecDeque<(String, Version)>,
    /// The position of the next page. `None` after the last page.
    next: Option<Position>,
}

impl Listing {
    /// Begins a list of the keys that start with `prefix`, with all versions or the current ones.
    pub fn new(remote: &Remote, bucket: &str, prefix: &str, has_versions: bool) -> Self {
        Self {
            remote: remote.clone(),
            bucket: bucket.into(),
            prefix: prefix.into(),
            sorts: remote.is_unordered(),
            after: None,
            unnamed: BTreeSet::new(),
            has_versions,
            wants_metadata: true,
            wants_labels: false,
            wants_exact_times: false,
            wants_authors: false,
            shows_own_keys: false,
            groups_folders: false,
            read: VecDeque::new(),
            next: Some(Vec::new()),
        }
    }

    /// Leaves out the keys up to this one, whatever the order of the store.
    pub fn skipping(mut self, key: Option<&str>) -> Self {
        self.after = key.map(Into::into);
        self
    }

    /// Makes the list begin after this key, by sending `start-after`. Use it only for a list of
    /// current objects in kvfs.
    pub fn after(mut self, key: Option<&str>) -> Self {
        self.next = Some(
            key.map(|key| ("start-after", key.into()))
                .into_iter()
                .collect(),
        );
        self
    }

    /// Returns the next key. `None` at the end. A call that has failed can be repeated.
    pub async fn next(&mut self) -> Result<Option<Entry>> {
        // The versions of a key can continue on the next page.
        while self.next.is_some()
            && self.read.front().map(|entry| &entry.0) == self.read.back().map(|entry| &entry.0)
        {
            if self.sorts {
                self.read_sorted().await?;
            } else {
                self.read_page().await?;
            }
        }
        let Some((key, _)) = self.read.front().cloned() else {
            return Ok(None);
        };
        let count = self.read.iter().take_while(|entry| entry.0 == key).count();
        // A version can appear on two pages while clients write.
        let mut seen = HashSet::new();
        let versions = self.read.drain(..count).map(|(_, version)| version);
        let mut versions: Vec<_> = versions
            .filter(|version| seen.insert(version.id.clone()))
            .collect();
        versions.reverse();
        Ok(Some((key, versions)))
    }

    /// Does the same as [`Self::next`], and goes on without the parameter `metadata` if the store
    /// takes that for a bad request. Do not use it for the target of an import, whose copies would
    /// seem to have no marks.
    pub async fn next_in_source(&mut self) -> Result<Option<Entry>> {
        match self.next().await {
            Err(error)
                if self.wants_metadata && error.status() == Some(StatusCode::BAD_REQUEST) =>
            {
                self.wants_metadata = false;
                self.next().await
            }
            entry => entry,
        }
    }

    async fn read_page(&mut self) -> Result<()> {
        let page = self.fetch(self.next.clone().unwrap_or_default()).await?;
        let ends = self.read.back().zip(page.entries.first());
        if ends.is_some_and(|(last, first)| last.0 > first.0) {
            self.remote.set_unordered();
            return Err(TransferError::Unordered);
        }
        self.read.extend(page.entries);
        self.next = page.next;
        Ok(())
    }

    /// Reads all pages, and keeps the lowest keys that were not returned yet.
    async fn read_sorted(&mut self) -> Result<()> {
        let mut lowest: BTreeMap<String, Vec<Version>> = BTreeMap::new();
        let mut next = Some(Position::new());
        // A faulty store can return the same pages in an endless cycle. To detect that, remember
        // the position of pages 1, 2, 4, 8 and so on, and fail if it comes again (Brent's
        // algorithm).
        let mut landmark = None;
        for nth in 1_u64.. {
            let Some(position) = next else { break };
            if nth.is_power_of_two() {
                landmark = Some(position.clone());
            }
            let page = self.fetch(position).await?;
            if page.next == landmark {
                return Err(self.repeats());
            }
            for (key, version) in page.entries {
                lowest
                    .entry(key)
                    .or_insert_with(|| Vec::with_capacity(1))
                    .push(version);
                if lowest.len() > MAX_SORTED {
                    lowest.pop_last();
                }
            }
            next = page.next;
        }

        self.next = (lowest.len() == MAX_SORTED).then(Position::new);
        self.after = lowest.keys().next_back().cloned();
        for (key, versions) in lowest {
            self.read
                .extend(versions.into_iter().map(|version| (key.clone(), version)));
        }
        Ok(())
    }

    fn repeats(&self) -> TransferError {
        TransferError::Invalid(format!("the list of {} repeats a page", self.bucket))
    }

    async fn fetch(&mut self, position: Position) -> Result<Page> {
        let request = Request::new(Method::GET, &self.bucket, "");
        let (mut request, root) = if self.has_versions {
            (request.with("versions", ""), "ListVersionsResult")
        } else {
            (request.with("list-type", "2"), "ListBucketResult")
        };
        request = request
            .with("encoding-type", "url")
            .with("prefix", &self.prefix);
        let groups_folders = self.groups_folders;
        if groups_folders {
            request = request.with("delimiter", "/");
        }
        if self.wants_exact_times {
            request = request.header(WANT_EXACT_TIMES, "true")?;
        }
        if self.wants_authors {
            request = request.header(WANT_AUTHOR, "true")?;
        }
        request.query.extend(position.clone());
        let wants_labels = self.wants_labels;
        let read = |root: &Element<'_>, headers: &HeaderMap| {
            let mut page = page(root, wants_labels)?;
            if groups_folders {
                add_folders(root, &mut page)?;
            }
            Ok((page, text(headers, "date").and_then(parse_http_date)))
        };
        let remote = &self.remote;
        let (mut page, date) = loop {
            // The parameter `metadata` is an extension of MinIO. Most stores ignore it, but
            // Cloudflare R2 refuses it.
            let asks_metadata = self.wants_metadata && !remote.has_plain_lists();
            let mut request = request.clone();
            if asks_metadata {
                request = request.with("metadata", "true");
            }
            match remote.ask_with_headers(&request, b"", root, read).await {
                Err(error) if asks_metadata && error.is_unsupported() => remote.set_plain_lists(),
                listed => break listed?,
            }
        };
        if let Some(date) = date {
            remote.note_date(date);
        }
        for (_, version) in &mut page.entries {
            let left = date.and_then(|date| version.ambiguous_for(date));
            version.ambiguous_until = left.map(|left| Instant::now() + left);
        }

        if page.next == Some(position) {
            return Err(self.repeats());
        }
        page.entries.retain(|(key, _)| {
            Some(key) > self.after.as_ref() && (self.shows_own_keys || !is_own_key(key))
        });
        let available = MAX_UNNAMED - self.unnamed.len();
        self.unnamed.extend(page.unnamed.drain(..).take(available));
        Ok(page)
    }
}

/// Returns the entries of a page in order, and the position of the next page.
fn page(root: &Element<'_>, wants_labels: bool) -> Parsed<Page> {
    let is_encoded = root.text_of("EncodingType")? == Some("url");
    let name = |text: &str| {
        let bytes = if is_encoded {
            decode(text)
        } else {
            text.into()
        };
        String::from_utf8(bytes).map_err(|_| malformed(format!("the key {text} is not UTF-8")))
    };
    let mut page = Page::default();
    for element in &root.children {
        if ["Contents", "Version", "DeleteMarker"].contains(&element.name.as_str()) {
            let text = element.required("Key")?;
            match name(text) {
                Ok(key) => page.entries.push((key, version(element, wants_labels)?)),
                Err(_) => page.unnamed.push(encode(&decode(text))),
            }
        }
    }
    order(&mut page.entries);
    // Require this element, so that a malformed page is not mistaken for the last page.
    root.required("IsTruncated")?;
    if !root.flag("IsTruncated")? {
        return Ok(page);
    }

    let next = match root.text_of("NextContinuationToken")? {
        Some(token) => vec![("continuation-token", token.into())],
        None => {
            let id = root
                .text_of("NextVersionIdMarker")?
                .filter(|id| !id.is_empty());
            let key = ("key-marker", name(root.required("NextKeyMarker")?)?);
            [key]
                .into_iter()
                .chain(id.map(|id| ("version-id-marker", id.into())))
                .collect()
        }
    };
    page.next = Some(next);
    Ok(page)
}

fn add_folders(root: &Element<'_>, page: &mut Page) -> Parsed<()> {
    for folder in root.all("CommonPrefixes") {
        match String::from_utf8(decode(folder.required("Prefix")?)) {
            Ok(name) => page.entries.push((name, Version::default())),
            Err(error) => page.unnamed.push(encode(error.as_bytes())),
        }
    }
    order(&mut page.entries);
    Ok(())
}

/// Sorts a page by key. The versions of a key keep the order of the store, with the latest first.
fn order(entries: &mut [(String, Version)]) {
    // Some stores list all delete markers separately from the versions. Only in that case are the
    // two kinds merged by their times.
    let is_apart = entries
        .chunk_by(|a, b| a.1.is_marker == b.1.is_marker)
        .count()
        == 2;
    entries.sort_by(|a, b| a.0.cmp(&b.0));
    for of_key in entries.chunk_by_mut(|a, b| a.0 == b.0) {
        let first_kind = of_key[0].1.is_marker;
        let mut second = of_key
            .iter()
            .take_while(|entry| entry.1.is_marker == first_kind)
            .count();
        for at in 0..of_key.len() {
            if is_apart
                && at < second
                && second < of_key.len()
                && of_key[second].1.modified_ms > of_key[at].1.modified_ms
            {
                of_key[at..=second].rotate_right(1);
                second += 1;
            }
        }
        if let Some(latest) = of_key.iter().position(|entry| entry.1.is_latest) {
            of_key[..=latest].rotate_right(1);
        }
    }
}

fn version(element: &Element<'_>, wants_labels: bool) -> Parsed<Version> {
    let is_marker = element.name == "DeleteMarker";
    let modified = element.required("LastModified")?;
    let etag = element.text_of("ETag")?.filter(|_| !is_marker);
    let bytes = if is_marker {
        "0"
    } else {
        element.required("Size")?
    };
    let id = element.text_of("VersionId")?.filter(|id| !id.is_empty());
    let is_changed = element.flag("KvfsSourceChanged")?;
    let mark = element.text_of("KvfsSource")?;
    let mark = mark.map(|mark| mark.split_once('@').unwrap_or((mark, "")));
    let mut metadata = element
        .all("UserMetadata")
        .flat_map(|metadata| &metadata.children);
    let content_type = metadata.find(|field| field.name.eq_ignore_ascii_case("content-type"));
    let labels = wants_labels.then(|| Labels::in_list(element).map(Box::new));
    Ok(Version {
        id: id.unwrap_or(NULL).into(),
        etag: etag.unwrap_or_default().trim_matches('"').into(),
        bytes: bytes
            .parse()
            .map_err(|_| malformed(format!("invalid size {bytes}")))?,
        modified_ms: parse_rfc3339_ms(modified)
            .ok_or_else(|| malformed(format!("invalid time {modified}")))?,
        is_marker,
        is_latest: element.flag("IsLatest")?,
        origin: mark.unwrap_or_default().1.into(),
        mark: mark.map(|(id, _)| SourceMark {
            id: id.into(),
            is_changed,
        }),
        listed: Properties::in_list(element)?,
        content_type: content_type.map(|field| field.text.to_string()),
        labels: labels.transpose()?,
        author: element
            .text_of(s3_wire::attributes::authors::ELEMENT)?
            .map(Into::into),
        ambiguous_until: None,
        verdict: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sorts entries such as `aV3`: the key, a version or a marker, the time, and `!` if latest.
    fn ordered(page: &str) -> String {
        let entry = |word: &str| {
            let version = Version {
                id: word.into(),
                is_marker: &word[1..2] == "M",
                modified_ms: word[2..3].parse().unwrap(),
                is_latest: word.ends_with('!'),
                ..Version::default()
            };
            (word[..1].to_string(), version)
        };
        let mut entries: Vec<_> = page.split(' ').map(entry).collect();
        order(&mut entries);
        entries
            .into_iter()
            .map(|entry| entry.1.id)
            .collect::<Vec<_>>()
            .join(" ")
    }

    #[test]
    fn the_store_decides_the_order() {
        // A multipart upload has the time of its start.
        assert_eq!(ordered("aV1! aV5 aV3"), "aV1! aV5 aV3");
        assert_eq!(ordered("aV1! aM4 aV5 aV3"), "aV1! aM4 aV5 aV3");
        // Delete markers after all versions, one of them in the same instant as a put.
        assert_eq!(ordered("aV5 aV1 bV2! aM5! aM3"), "aM5! aV5 aM3 aV1 bV2!");
    }
}
