//! Creates the copy of a version without its bytes, for a lazy import.
//!
//! The copy gets the same headers, encryption and preconditions as an ordinary copy. In place of
//! the bytes, the request has a document that names the original, its checksum and its parts. So
//! the store can respond to everything but a read of the bytes without the source.

use client::bare_etag;
use http::{HeaderMap, Method};
use s3_wire::attributes::STORAGE_CLASS;
use s3_wire::attributes::moving::{RemoteContent, SourcePart};
use s3_wire::checksum::StoredChecksum;

use crate::content::{NewCopy, object_checksum};
use crate::error::{Result, TransferError};
use crate::job::Job;
use crate::originals::to_json;
use crate::parts::{MAX_WHOLE, Written, even_parts, part_count, written};
use crate::remote::text;

impl Job {
    /// Creates a copy whose bytes stay in the source, as the newest version in the target. Returns
    /// `None` if the version needs an ordinary copy instead.
    pub(crate) async fn copy_lazily(&self, new: &NewCopy<'_>) -> Result<Option<Written>> {
        let version = new.version;
        // Without an ETag, a later read could not tell the original from its replacement.
        let can_wait = version.bytes > 0 && !version.etag.is_empty();
        if self.transfer.options.lazy_source.is_none() || !can_wait {
            return Ok(None);
        }
        let found = self.head(&self.transfer.source, new.key, version).await?;
        // Compare the ETag here too, because not every store evaluates If-Match.
        if text(&found, "etag").is_some_and(|etag| bare_etag(etag) != version.etag) {
            return Err(TransferError::Changed);
        }
        if is_archived(&found) {
            return Ok(None);
        }

        let checksum = object_checksum(&found).filter(StoredChecksum::is_valid);
        let mut parts = self.remote_parts(new, checksum.is_some()).await?;
        if let Some(whole) = &checksum {
            drop_repeated_checksum(&mut parts, whole);
        }
        let content = RemoteContent {
            version: version.to_source(new.key, self.has_versions),
            parts,
            checksum,
        };
        let document = to_json(&content);
        let mut request = new.commit(self.describe(Method::PUT, new, &found)?)?;
        // This header would ask for a checksum of the document.
        request.headers.remove("x-amz-checksum-algorithm");
        let request = request.with("kvfs-remote", "").with_digest(&document)?;

        self.before_a_write().await?;
        let response = self.transfer.target.call(&request, &document).await?;
        Ok(Some(written(&response)))
    }

    /// Returns the parts that the copy shows to clients, and in which the store fetches it.
    async fn remote_parts(&self, new: &NewCopy<'_>, has_checksum: bool) -> Result<Vec<SourcePart>> {
        let bytes = new.version.bytes;
        let count = part_count(&new.version.etag);
        if count.is_none() && bytes <= MAX_WHOLE {
            return Ok(Vec::new());
        }

        let count = count.unwrap_or(0);
        let reported = if count == 1 && has_checksum {
            let only = self.source_part(new, 1).await?;
            (only.size == bytes).then(|| vec![only])
        } else {
            // These parts are never uploaded, so they may be shorter than S3 allows.
            self.source_parts(new, count, 1).await?
        };
        let can_be_fetched = |part: &SourcePart| (1..=MAX_WHOLE).contains(&part.size);
        if let Some(parts) = reported.filter(|parts| parts.iter().all(can_be_fetched)) {
            return Ok(parts);
        }
        let guessed = even_parts(bytes, count).into_iter().map(|size| SourcePart {
            size,
            checksum: None,
        });
        Ok(guessed.collect())
    }
}

/// Removes the checksum of the `whole` object from the parts that cannot have it. A store may send
/// it in response to any `partNumber`, and clients would then reject the bytes of that part.
fn drop_repeated_checksum(parts: &mut [SourcePart], whole: &StoredChecksum) {
    if parts.len() > 1 || whole.is_composite {
        for part in parts {
            part.checksum.take_if(|own| own.value == whole.value);
        }
    }
}

/// Returns whether an object is in an archive tier. Its HEAD succeeds, but its bytes can be read
/// only for some days after a restore, so they cannot wait in the source.
fn is_archived(headers: &HeaderMap) -> bool {
    let class = text(headers, STORAGE_CLASS);
    matches!(class, Some("GLACIER" | "DEEP_ARCHIVE"))
        || headers.contains_key("x-amz-archive-status")
}

#[cfg(test)]
mod tests {
    use s3_wire::checksum::Algorithm;

    use super::*;

    #[test]
    fn a_part_does_not_get_the_checksum_of_the_whole_object() {
        let checksum = |value: &str, is_composite: bool| StoredChecksum {
            algorithm: Algorithm::Crc32,
            value: value.into(),
            is_composite,
        };
        #[rustfmt::skip]
        let cases = [
            // of the parts  composite  parts that keep theirs
            ("one two",      false,     2),
            ("all all",      false,     0),
            ("all",          false,     1),
            ("all",          true,      0),
        ];
        for (values, is_composite, expected) in cases {
            let mut parts = Vec::from_iter(values.split(' ').map(|value| SourcePart {
                size: 1,
                checksum: Some(checksum(value, false)),
            }));
            drop_repeated_checksum(&mut parts, &checksum("all", is_composite));
            let kept = parts.iter().filter(|part| part.checksum.is_some()).count();
            assert_eq!(kept, expected, "{values} {is_composite}");
        }
    }
}
