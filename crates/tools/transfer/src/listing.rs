//! Lists the keys of a bucket, each with its versions.

use std::collections::{HashSet, VecDeque};

use domain::timestamp::{parse_http_date, parse_rfc3339_ms};
use http::{HeaderMap, Method};
use s3::store::SourceMark;
use s3::wire::error::Result as Parsed;
use s3::wire::query::decode;
use s3::wire::xml::{Element, malformed};
use tokio::time::Instant;

use crate::error::{Result, TransferError};
use crate::plan::{NULL, Version};
use crate::properties::Properties;
use crate::remote::{Remote, Request, text};

/// A key and its versions, the oldest first.
pub(crate) type Entry = (String, Vec<Version>);

/// The parameters that select a page.
type Position = Vec<(&'static str, String)>;

/// Versions with their keys, and the position of the next page.
type Page = (Vec<(String, Version)>, Option<Position>);

/// The keys of a bucket in order.
pub(crate) struct Listing<'a> {
    remote: &'a Remote,
    bucket: &'a str,
    prefix: &'a str,
    has_versions: bool,
    /// Whether the list is asked for tags, locks and marks.
    pub wants_metadata: bool,
    /// Versions that were read, the newest of each key first.
    read: VecDeque<(String, Version)>,
    /// `None` after the last page.
    next: Option<Position>,
}

impl<'a> Listing<'a> {
    /// Begins a list of the keys that start with `prefix`, with all versions or the current ones.
    pub fn new(remote: &'a Remote, bucket: &'a str, prefix: &'a str, has_versions: bool) -> Self {
        Self {
            remote,
            bucket,
            prefix,
            has_versions,
            wants_metadata: true,
            read: VecDeque::new(),
            next: Some(Vec::new()),
        }
    }

    /// Lets a list of current versions begin after this key.
    pub fn after(mut self, key: Option<&str>) -> Self {
        self.next = Some(
            key.map(|it| ("start-after", it.into()))
                .into_iter()
                .collect(),
        );
        self
    }

    /// Returns the next key. `None` at the end. A call that has failed can be repeated.
    pub async fn next(&mut self) -> Result<Option<Entry>> {
        // The versions of a key can continue on the next page.
        while self.next.is_some()
            && self.read.front().map(|it| &it.0) == self.read.back().map(|it| &it.0)
        {
            self.read_page().await?;
        }
        let Some((key, _)) = self.read.front().cloned() else {
            return Ok(None);
        };
        let count = self.read.iter().take_while(|it| it.0 == key).count();
        // A version can appear on two pages while clients write.
        let mut seen = HashSet::new();
        let versions = self.read.drain(..count).map(|(_, version)| version);
        let mut versions: Vec<_> = versions.filter(|it| seen.insert(it.id.clone())).collect();
        versions.reverse();
        Ok(Some((key, versions)))
    }

    async fn read_page(&mut self) -> Result<()> {
        let request = Request::new(Method::GET, self.bucket, "");
        let (mut request, root) = if self.has_versions {
            (request.with("versions", ""), "ListVersionsResult")
        } else {
            (request.with("list-type", "2"), "ListBucketResult")
        };
        request = request
            .with("encoding-type", "url")
            .with("prefix", self.prefix);
        if self.wants_metadata {
            request = request.with("metadata", "true");
        }
        request.query.extend(self.next.clone().unwrap_or_default());
        let read = |root: &Element<'_>, headers: &HeaderMap| {
            Ok((page(root)?, text(headers, "date").and_then(parse_http_date)))
        };
        let asking = self.remote.ask_with_headers(&request, b"", root, read);
        let ((mut entries, next), date) = asking.await?;
        for (_, version) in &mut entries {
            let left = date.and_then(|date| version.ambiguous_for(date));
            version.ambiguous_until = left.map(|left| Instant::now() + left);
        }

        // Two lists are compared key by key, so their order matters.
        let is_in_order = self
            .read
            .back()
            .zip(entries.first())
            .is_none_or(|(last, first)| last.0 <= first.0);
        if !is_in_order || next == self.next {
            let message = format!(
                "the list of {} is not in order, or repeats a page",
                self.bucket
            );
            return Err(TransferError::Invalid(message));
        }
        self.read.extend(entries);
        self.next = next;
        Ok(())
    }
}

/// Returns the entries of a page in order, and the position of the next page.
fn page(root: &Element<'_>) -> Parsed<Page> {
    let is_encoded = root.text_of("EncodingType")? == Some("url");
    let name = |text: &str| {
        let bytes = if is_encoded {
            decode(text)
        } else {
            text.into()
        };
        String::from_utf8(bytes).map_err(|_| malformed(format!("the key {text} is not UTF-8")))
    };
    let mut entries = Vec::new();
    for element in &root.children {
        if ["Contents", "Version", "DeleteMarker"].contains(&element.name.as_str()) {
            entries.push((name(element.required("Key")?)?, version(element)?));
        }
    }
    order(&mut entries);
    // A page without this element must not pass for the last one.
    root.required("IsTruncated")?;
    if !root.flag("IsTruncated")? {
        return Ok((entries, None));
    }

    let next = match root.text_of("NextContinuationToken")? {
        Some(token) => vec![("continuation-token", token.into())],
        None => {
            let id = root
                .text_of("NextVersionIdMarker")?
                .filter(|it| !it.is_empty());
            let key = ("key-marker", name(root.required("NextKeyMarker")?)?);
            [key]
                .into_iter()
                .chain(id.map(|id| ("version-id-marker", id.into())))
                .collect()
        }
    };
    Ok((entries, Some(next)))
}

/// Sorts a page by key. The versions of a key keep the order of the store, with the latest first.
fn order(entries: &mut [(String, Version)]) {
    // Some stores list all delete markers apart. Only then do times merge the two kinds.
    let is_apart = entries
        .chunk_by(|a, b| a.1.is_marker == b.1.is_marker)
        .count()
        == 2;
    entries.sort_by(|a, b| a.0.cmp(&b.0));
    for of_key in entries.chunk_by_mut(|a, b| a.0 == b.0) {
        let first_kind = of_key[0].1.is_marker;
        let mut second = of_key
            .iter()
            .take_while(|it| it.1.is_marker == first_kind)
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
        if let Some(latest) = of_key.iter().position(|it| it.1.is_latest) {
            of_key[..=latest].rotate_right(1);
        }
    }
}

fn version(element: &Element<'_>) -> Parsed<Version> {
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
    let mark = mark.map(|it| it.split_once('@').unwrap_or((it, "")));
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
        ambiguous_until: None,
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
            .map(|it| it.1.id)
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
