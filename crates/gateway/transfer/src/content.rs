//! Copies and compares the bytes and the headers of a version, between a source store and a target
//! store.
//!
//! Two kinds of transfer use this. An *import* copies into kvfs, and gives each copy a *source
//! mark* that names its original. A *mirror* copies from kvfs into any S3 store.
//!
//! A multipart object is copied in the same parts, so that it keeps its ETag. If the ETag looks
//! like a hash of the content, it is checked before the copy becomes visible. A mismatch can mean
//! damage in transit, or an ETag that is not a hash after all. So the source is then read again,
//! and the copy is accepted if both reads agree.

use std::ops::Range;

use bytes::Bytes;
use client::{Download, ErrorCode, Payload};
use domain::id::{hex, unhex};
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{HeaderMap, Method, StatusCode, header};
use md5::{Digest, Md5};
use platform::sync::Mutex;
use s3_wire::attributes::moving::SourcePart;
use s3_wire::checksum::{Algorithm, StoredChecksum};

use crate::encryption::Encryption;
use crate::error::{Result, TransferError};
use crate::headers::{encode_metadata, other_header, own_headers};
use crate::interrupted::{FinishedParts, UploadPlan};
use crate::job::{Job, MARK, Transfer};
use crate::parts::{
    MAX_PARTS, MAX_WHOLE, MIN_PART, PARTS_AT_ONCE, Upload, Written, even_parts, is_hashed,
    part_count, tag_of_parts, written,
};
use crate::plan::Version;
use crate::properties::Properties;
use crate::remote::{Remote, Request, SHORT_BYTES, text};
use crate::stamp;

/// The memory that the streams of one copy take at most. It is an estimate.
const STREAM_BYTES: u64 = 8 << 20;

/// A copy to make.
pub(crate) struct NewCopy<'a> {
    pub key: &'a str,
    pub version: &'a Version,
    /// The source mark. `None` for a mirror, which uses only standard S3 features, and overwrites
    /// unconditionally.
    pub mark: Option<String>,
    /// The time that the copy keeps, in Unix milliseconds.
    pub original_ms: Option<i64>,
    /// For a mirror, the [stamp]: user metadata with the ETag of the original, and an id of the
    /// source that changes when the source is restored.
    pub stamp: Option<String>,
    /// The encryption of the copy. `None` derives it from the original.
    pub encryption: Option<Encryption>,
    pub properties: Properties,
    /// The newest version in the target. The copy fails if a client has since written another one.
    pub newest: Option<&'a Version>,
}

impl NewCopy<'_> {
    /// Adds the source mark and the precondition to the request that makes the copy visible.
    pub(crate) fn commit<'r>(&self, request: Request<'r>) -> Result<Request<'r>> {
        let Some(mark) = &self.mark else {
            return Ok(request);
        };
        let mut request = request.header(MARK, mark)?;
        if let Some(time) = self.original_ms {
            request = request.header("x-amz-kvfs-source-time", &time.to_string())?;
        }
        match self.newest.filter(|version| !version.is_marker) {
            Some(newest) => request.header("if-match", &format!("\"{}\"", newest.etag)),
            None => request.header("if-none-match", "*"),
        }
    }
}

impl Job {
    /// Copies a version, which becomes the newest one in the target.
    pub(crate) async fn copy(&self, new: &NewCopy<'_>) -> Result<Written> {
        let (source, version) = (&self.transfer.source, new.version);
        if new.newest.is_some() || !self.stays_null(version) {
            self.before_a_write().await?;
        }
        let options = &self.transfer.options;
        // The semaphore is never closed.
        let _reservation = if options.is_alone {
            let bytes = version.bytes.min(STREAM_BYTES) as u32;
            self.buffer.acquire_many(bytes).await.ok()
        } else {
            None
        };
        if version.is_marker {
            let request = new.commit(self.request(Method::DELETE, new.key))?;
            return Ok(written(&self.transfer.target.call(&request, b"").await?));
        }
        let count = part_count(&version.etag);
        if count == Some(1) && version.bytes == 0 && options.is_from_files {
            return self.copy_parts(new, 1, &[0]).await;
        }
        if count.is_some() && version.bytes > 0 || version.bytes > MAX_WHOLE {
            let count = count.unwrap_or(0);
            let sizes = match self.interrupted.sizes(new.key, &version.etag) {
                Some(sizes) => sizes,
                None => self.part_sizes(new, count).await?,
            };
            let is_uneven = sizes.iter().rev().skip(1).any(|size| *size != sizes[0])
                || sizes.last() > sizes.first();
            return match self.copy_parts(new, count, &sizes).await {
                // Cloudflare R2 demands that all parts but the last have the same length, so copy
                // again with even parts.
                Err(error) if is_uneven && error.status() == Some(StatusCode::BAD_REQUEST) => {
                    self.copy_parts(new, count, &even_parts(version.bytes, count))
                        .await
                }
                copied => copied,
            };
        }
        match source.retrying(|| self.copy_whole(new, None)).await {
            Err(error) if error.is_one_of(&[ErrorCode::BadDigest]) => {
                let md5 = self.hash::<Md5>(source, new.key, version, None).await?;
                source.retrying(|| self.copy_whole(new, Some(&md5))).await
            }
            copied => copied,
        }
    }

    /// Copies a version in one request. `md5` is the digest from an earlier read. Without it, the
    /// content is checked against the source's digests.
    async fn copy_whole(&self, new: &NewCopy<'_>, md5: Option<&[u8]>) -> Result<Written> {
        let Transfer {
            source,
            target,
            tally,
            ..
        } = &self.transfer;
        let _slot = target.upload_slot().await;
        if let Some((headers, bytes)) = self.read_short(new).await {
            let request = self.whole_put(new, &headers, md5)?;
            let (response, _) = target.exchange_bytes(&request, bytes).await?;
            tally.moved.lock().add(0, new.version.bytes);
            return Ok(written(&response));
        }
        let found = self.read(source, new.key, new.version, None).await?;
        let request = self.whole_put(new, &found.headers, md5)?;
        self.write(request, new, found, 0..new.version.bytes).await
    }

    async fn read_short(
        &self,
        NewCopy { key, version, .. }: &NewCopy<'_>,
    ) -> Option<(HeaderMap, Bytes)> {
        let shortcut = self
            .transfer
            .source
            .shortcut()
            .filter(|_| version.bytes <= SHORT_BYTES)?;
        let found = shortcut.read(&self.bucket, key, &version.id).await?;
        (text(&found.0, "etag") == Some(version.etag.as_str())).then_some(found)
    }

    fn whole_put<'r>(
        &'r self,
        new: &NewCopy<'r>,
        found: &HeaderMap,
        md5: Option<&[u8]>,
    ) -> Result<Request<'r>> {
        let mut request = new.commit(self.describe(Method::PUT, new, found)?)?;
        let mut tag = [0; 16];
        let has_md5 = is_hashed(found) && unhex(&new.version.etag, &mut tag);
        if let Some(md5) = md5.or(has_md5.then_some(&tag)) {
            request = request.with_md5(md5)?;
        }
        if let Some((algorithm, value)) = checksum(found)
            && md5.is_none()
            && new.mark.is_some()
            && !value.contains('-')
        {
            request = request.header(algorithm.header(), value)?;
        }
        Ok(request)
    }

    /// Returns a request with the headers of the new object. `found` are the headers in the source.
    pub(crate) fn describe<'r>(
        &'r self,
        method: Method,
        new: &NewCopy<'r>,
        found: &HeaderMap,
    ) -> Result<Request<'r>> {
        let mut request = self.request(method, new.key);
        request.headers = own_headers(found);
        if self.transfer.target.is_aws() {
            encode_metadata(&mut request.headers);
        }
        let encryption = new
            .encryption
            .clone()
            .unwrap_or_else(|| self.imported_encryption(found));
        request = encryption.add_to(request)?;
        if let Some(stamp) = &new.stamp {
            request = request.header(stamp::HEADER, stamp)?;
        }
        let Some(mark) = &new.mark else {
            return new.properties.add_to(request);
        };
        let class = text(found, s3_wire::attributes::STORAGE_CLASS);
        if let Some(class) =
            class.filter(|class| s3_wire::attributes::STORAGE_CLASSES.contains(class))
        {
            request = request.header(s3_wire::attributes::STORAGE_CLASS, class)?;
        }
        if let Some((algorithm, _)) = checksum(found) {
            request = request.header("x-amz-checksum-algorithm", algorithm.name())?;
        }
        new.properties.add_to(request.header(MARK, mark)?)
    }

    async fn copy_parts(&self, new: &NewCopy<'_>, count: u64, sizes: &[u64]) -> Result<Written> {
        let (source, target) = (&self.transfer.source, &self.transfer.target);
        let found = self.head(source, new.key, new.version).await?;
        let mut request = self.describe(Method::POST, new, &found)?;
        let is_full = |whole: StoredChecksum| !whole.is_composite && whole.algorithm.can_be_full();
        if new.mark.is_some() && object_checksum(&found).is_some_and(is_full) {
            request = request.header("x-amz-checksum-type", "FULL_OBJECT")?;
        }
        let plan = UploadPlan {
            etag: new.version.etag.clone(),
            sizes: sizes.to_vec(),
            headers: request.headers.clone(),
        };
        let (upload, finished) = match self.interrupted.take(new.key, &plan) {
            Some((begun, finished)) => (Upload::resume(target, &request, begun), finished),
            None => (Upload::begin(target, request).await?, FinishedParts::new()),
        };

        let is_checkable = is_hashed(&found) && sizes.len() as u64 == count;
        let finished = Mutex::new(finished);
        let copied = self
            .fill(new, &upload, sizes, is_checkable, &finished)
            .await;
        if copied.as_ref().is_err_and(TransferError::is_interruption) {
            let finished = std::mem::take(&mut *finished.lock());
            self.interrupted
                .keep(new.key, plan, upload.suspend(), finished)
                .await;
            return copied;
        }
        upload.end(copied).await
    }

    /// Returns the lengths of the parts for the copy. They are those of the source, if the source
    /// reports them and S3 allows them.
    async fn part_sizes(&self, new: &NewCopy<'_>, count: u64) -> Result<Vec<u64>> {
        Ok(match self.source_parts(new, count, MIN_PART).await? {
            Some(parts) => parts.iter().map(|part| part.size).collect(),
            None => even_parts(new.version.bytes, count),
        })
    }

    /// Returns the `count` parts of a version in the source, if it has several, the source reports
    /// them, and all but the last have at least `min_bytes`.
    pub(crate) async fn source_parts(
        &self,
        new: &NewCopy<'_>,
        count: u64,
        min_bytes: u64,
    ) -> Result<Option<Vec<SourcePart>>> {
        if !(2..=MAX_PARTS).contains(&count) {
            return Ok(None);
        }
        let bytes = new.version.bytes;
        // An empty last part is accepted only if the source is read from the files of a stopped
        // store. A running store that ignores `partNumber` reports the whole object's length for
        // part 1, which would look the same.
        let least = u64::from(!self.transfer.options.is_from_files);
        // Ask for the first part alone, to find out whether the store supports `partNumber`.
        let first = self.source_part(new, 1).await?;
        if !(min_bytes..=bytes - least).contains(&first.size) {
            return Ok(None);
        }

        let others = stream::iter(2..=count).map(|number| self.source_part(new, number));
        let mut parts: Vec<SourcePart> = others.buffered(PARTS_AT_ONCE).try_collect().await?;
        parts.insert(0, first);
        let sizes = || parts.iter().map(|part| part.size);
        let is_allowed = sizes().rev().skip(1).all(|size| size >= min_bytes)
            && sizes().next_back() >= Some(least)
            && sizes().try_fold(0, u64::checked_add) == Some(bytes);
        Ok(is_allowed.then_some(parts))
    }

    /// Returns a part of a version in the source. Its length is 0 if the source does not report it.
    pub(crate) async fn source_part(&self, new: &NewCopy<'_>, number: u64) -> Result<SourcePart> {
        let request = self.about(Method::HEAD, new.key, new.version, "");
        let request = request
            .with("partNumber", number.to_string())
            .header("x-amz-checksum-mode", "ENABLED")?;
        let found = match self.transfer.source.call(&request, b"").await {
            Err(error) if error.is_transient() => return Err(error),
            found => found.unwrap_or_default(),
        };

        let size = text(&found, "content-length").and_then(|length| length.parse().ok());
        let of_part = checksum(&found).map(|(algorithm, value)| StoredChecksum {
            algorithm,
            value: value.into(),
            is_composite: false,
        });
        Ok(SourcePart {
            size: size.unwrap_or(0),
            checksum: of_part.filter(StoredChecksum::is_valid),
        })
    }

    /// Copies the parts of an upload that are not `finished` yet, and completes it.
    async fn fill(
        &self,
        new: &NewCopy<'_>,
        upload: &Upload<'_>,
        sizes: &[u64],
        is_checkable: bool,
        finished: &Mutex<FinishedParts>,
    ) -> Result<Written> {
        let source = &self.transfer.source;
        let range = |at: usize| {
            let start: u64 = sizes[..at].iter().sum();
            start..start + sizes[at]
        };
        let copy_part = |at: usize| {
            source.retrying(move || async move {
                // An HTTP range cannot be empty, so write an empty part without reading the source.
                if sizes[at] == 0 {
                    let request = upload.part(at);
                    return Ok(written(
                        &self.transfer.target.exchange(&request, b"").await?.0,
                    ));
                }
                let _slot = self.transfer.target.upload_slot().await;
                let found = self
                    .read(source, new.key, new.version, Some(range(at)))
                    .await?;
                self.write(upload.part(at), new, found, range(at)).await
            })
        };
        let part = |at: usize| async move {
            let earlier = finished.lock().get(&at).cloned();
            if let Some(part) = earlier {
                return Ok(part);
            }
            let part = copy_part(at).await?;
            finished.lock().insert(at, part.clone());
            Ok::<_, TransferError>(part)
        };
        let parts = stream::iter(0..sizes.len())
            .map(part)
            .buffered(PARTS_AT_ONCE);
        let parts: Vec<Written> = parts.try_collect().await?;
        let is_checkable = is_checkable && parts.iter().all(|part| part.is_hashed);
        let tags: Vec<String> = parts.into_iter().map(|part| part.etag).collect();

        if is_checkable && tag_of_parts(&tags) != new.version.etag {
            for (at, tag) in tags.iter().enumerate() {
                if sizes[at] == 0 {
                    continue;
                }
                let again = self.hash::<Md5>(source, new.key, new.version, Some(range(at)));
                if hex(&again.await?) != *tag {
                    finished.lock().remove(&at);
                    return Err(source.broken(format!("two reads of part {} differ", at + 1)));
                }
            }
        }

        let request = new.commit(upload.request(Method::POST))?;
        upload.complete(&request, &tags).await
    }

    /// Sends the download of a range as the body of a request.
    ///
    /// AWS demands `Content-MD5` in a bucket with object lock, and that header must be sent before
    /// the body. So a mirror first reads the bytes to compute it. It keeps them in memory if they
    /// fit, and otherwise reads them a second time.
    async fn write(
        &self,
        mut request: Request<'_>,
        new: &NewCopy<'_>,
        mut found: Download,
        range: Range<u64>,
    ) -> Result<Written> {
        let length = range.end - range.start;
        request
            .headers
            .insert(header::CONTENT_LENGTH, length.into());
        let needs_digest = new.mark.is_none() && !request.headers.contains_key("content-md5");
        let wanted = u32::try_from(length).ok().filter(|_| needs_digest);
        let reservation = wanted.and_then(|permits| self.buffer.try_acquire_many(permits).ok());
        let mut kept = Vec::new();
        if needs_digest {
            let source = &self.transfer.source;
            let mut md5 = Md5::new();
            while let Some(bytes) = found.next().await.map_err(|error| source.failed(error))? {
                md5.update(&bytes);
                kept.extend(reservation.is_some().then_some(bytes));
            }
            request = request.with_md5(&md5.finalize())?;
            if reservation.is_none() {
                found = self.read(source, new.key, new.version, Some(range)).await?;
            }
        }

        let pieces = if reservation.is_some() {
            stream::iter(kept).map(Ok).boxed()
        } else {
            stream::try_unfold(found, |mut found| async move {
                Ok(found.next().await?.map(|bytes| (bytes, found)))
            })
            .boxed()
        };
        let source = self.transfer.source.clone();
        let tally = self.transfer.tally.clone();
        let body = pieces
            .map_err(move |error| source.failed(error))
            .inspect_ok(move |bytes| tally.moved.lock().add(0, bytes.len() as u64));
        let (response, _) = self.transfer.target.upload(&request, body).await?;
        Ok(written(&response))
    }

    /// Begins to read a version, or a range of it, as it is stored.
    pub(crate) async fn read(
        &self,
        store: &Remote,
        key: &str,
        version: &Version,
        range: Option<Range<u64>>,
    ) -> Result<Download> {
        let mut request = self.unchanged(Method::GET, key, version)?;
        let range = range.unwrap_or(0..version.bytes);
        let expected = range.end - range.start;
        if expected != version.bytes {
            request =
                request.header("range", &format!("bytes={}-{}", range.start, range.end - 1))?;
        }

        // Try both values of `Accept-Encoding` until the length is that of the stored bytes. Some
        // stores decompress a gzip object unless the client accepts gzip. Other stores compress a
        // plain object if the client does.
        let mut length = None;
        for encoding in ["identity", "gzip"] {
            let request = request.clone().header("accept-encoding", encoding)?;
            let mut found = store.send(&request, Payload::EMPTY).await?;
            let tag = text(&found.headers, "etag")
                .map(|etag| etag.trim_start_matches("W/").trim_matches('"'));
            match tag {
                // Compare the ETag here too, because not every store evaluates If-Match.
                Some(tag) if tag != version.etag => return Err(TransferError::Changed),
                None if !version.etag.is_empty() => {
                    let body = found.bytes(1 << 16).await.unwrap_or_default();
                    return Err(store.refusal(&request, &found, &body));
                }
                _ if found.length() == Some(expected) => return Ok(found),
                _ => length = found.length(),
            }
        }
        let length = length.map_or("an unknown number of".into(), |length| length.to_string());
        Err(TransferError::Invalid(format!(
            "the store sends {length} bytes instead of {expected}"
        )))
    }

    /// Returns a request for a version, which fails if that version was replaced since it was
    /// listed.
    fn unchanged<'r>(
        &'r self,
        method: Method,
        key: &'r str,
        version: &Version,
    ) -> Result<Request<'r>> {
        let request = self
            .about(method, key, version, "")
            // A copy reads each object once, so it must not fill the read cache of a kvfs.
            .header("cache-control", "no-cache")?
            .header("x-amz-checksum-mode", "ENABLED")?;
        if version.etag.is_empty() {
            return Ok(request);
        }
        request.header("if-match", &format!("\"{}\"", version.etag))
    }

    pub(crate) async fn head(
        &self,
        store: &Remote,
        key: &str,
        version: &Version,
    ) -> Result<HeaderMap> {
        let request = self.unchanged(Method::HEAD, key, version)?;
        store
            .call(&request.header("accept-encoding", "gzip")?, b"")
            .await
    }

    async fn hash<D: Digest + Send>(
        &self,
        store: &Remote,
        key: &str,
        version: &Version,
        range: Option<Range<u64>>,
    ) -> Result<Vec<u8>> {
        let attempt = || async {
            let mut found = self.read(store, key, version, range.clone()).await?;
            let mut digest = D::new();
            while let Some(bytes) = found.next().await.map_err(|error| store.failed(error))? {
                self.transfer.tally.moved.lock().add(0, bytes.len() as u64);
                digest.update(bytes);
            }
            Ok(digest.finalize().to_vec())
        };
        store.retrying(attempt).await
    }

    /// Returns whether a version in the source and one in the target have the same headers and
    /// bytes. With `trusts_tags`, equal ETags count as equal bytes, and encryption is ignored.
    pub(crate) async fn is_same_content(
        &self,
        key: &str,
        theirs: &Version,
        ours: &Version,
        trusts_tags: bool,
    ) -> Result<bool> {
        let (source, target) = (&self.transfer.source, &self.transfer.target);
        let heads = tokio::try_join!(self.head(source, key, theirs), self.head(target, key, ours))?;
        if theirs.bytes != ours.bytes
            || other_header(&heads.0, &heads.1).is_some()
            || !trusts_tags && self.is_exposed(&heads.0, &heads.1)
        {
            return Ok(false);
        }
        // The target would pass a read of an unfetched copy on to the source, which proves nothing.
        Ok(
            (trusts_tags || theirs.is_unfetched()) && theirs.etag == ours.etag
                || self.has_same_bytes(key, theirs, ours).await?,
        )
    }

    /// Reads a version in the source and one in the target, and compares their hashes.
    pub(crate) async fn has_same_bytes(
        &self,
        key: &str,
        theirs: &Version,
        ours: &Version,
    ) -> Result<bool> {
        let (source, target) = (&self.transfer.source, &self.transfer.target);
        let hash = |store, version| self.hash::<sha2::Sha256>(store, key, version, None);
        let (theirs, ours) = tokio::try_join!(hash(source, theirs), hash(target, ours))?;
        Ok(theirs == ours)
    }
}

fn checksum(headers: &HeaderMap) -> Option<(Algorithm, &str)> {
    Algorithm::ALL
        .into_iter()
        .find_map(|algorithm| Some((algorithm, text(headers, algorithm.header())?)))
}

/// Returns the checksum in the headers of a whole object.
pub(crate) fn object_checksum(headers: &HeaderMap) -> Option<StoredChecksum> {
    let (algorithm, value) = checksum(headers)?;
    let kind = text(headers, "x-amz-checksum-type");
    Some(StoredChecksum {
        algorithm,
        value: value.into(),
        is_composite: kind.map_or(value.contains('-'), |kind| kind != "FULL_OBJECT"),
    })
}
