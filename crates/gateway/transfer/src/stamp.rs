//! The records that a mirror, a continuous copy of a kvfs bucket, keeps in its target store: a
//! stamp on each copy, and objects of its own.
//!
//! A stamp is user metadata such as `g1-2a0000.1a2b3c4d5e6/ETAG`. It names the *timeline* of the
//! source, and the ETag of the original. A timeline is an id that changes when the source's
//! metadata is restored or its store is replaced. So within one timeline, the source is never older
//! than a copy.
//!
//! A timeline has three parts: the generation of the source's metadata, which each restore
//! increases; the id of the bucket's change feed; and the bucket's creation time, if the access key
//! may list buckets.

use http::HeaderMap;

use crate::remote::text;

pub(crate) const HEADER: &str = "x-amz-meta-kvfs-mirror";

/// The text that identifies a mirror's own objects. In their keys, it stands between the mirrored
/// prefix and the name of the mirror.
const OWN: &str = ".kvfs-mirror.";

/// The origin of a copy.
pub(crate) struct Stamp<'a> {
    /// The timeline in which the copy was made. `None` for the object of a client, or a copy by an
    /// earlier release.
    timeline: Option<&'a str>,
    /// The ETag of the original, or that of the copy if it has no stamp.
    pub etag: &'a str,
}

impl<'a> Stamp<'a> {
    pub fn of(copy: &'a HeaderMap) -> Self {
        let (timeline, etag) = text(copy, HEADER)
            .and_then(|value| value.split_once('/'))
            .unzip();
        let etag = etag
            .or(text(copy, "etag"))
            .unwrap_or_default()
            .trim_matches('"');
        Self { timeline, etag }
    }

    /// Returns whether the copy's original is known to differ from the kvfs object with this ETag.
    /// ETags with a `-` prove nothing, because they also depend on how the object was split into
    /// parts.
    pub fn rules_out(&self, etag: &str) -> bool {
        self.timeline.is_some()
            && self.etag != etag
            && !self.etag.contains('-')
            && !etag.contains('-')
    }

    /// Returns whether the copy may be newer than the source, whose current timeline is `timeline`.
    /// That is the case if the copy is from another timeline, or if it has no stamp and the source
    /// was ever restored.
    pub fn may_be_newer(&self, timeline: &str) -> bool {
        let was_restored = !timeline.starts_with("g1-");
        self.timeline
            .map_or(was_restored, |own| !is_same_timeline(own, timeline))
    }
}

/// Returns the timeline of a cursor in the source's change feed. It includes the bucket's creation
/// time, because two new stores can have the same cursors.
pub fn timeline(cursor: &str, created_ms: Option<i64>) -> String {
    let feed = cursor.rsplit_once('-').unwrap_or_default().0;
    created_ms.map_or_else(|| feed.into(), |ms| format!("{feed}.{ms:x}"))
}

/// Compares two timelines. The creation time counts only if both have one.
pub(crate) fn is_same_timeline(one: &str, other: &str) -> bool {
    one.split('.').zip(other.split('.')).all(|(a, b)| a == b)
}

/// Returns the key for the list of a mirror's failures.
pub(crate) fn list_key(prefix: &str, name: &str) -> String {
    format!("{prefix}{OWN}{name}.failures")
}

/// Returns the key of the object with which a mirror tests encryption.
pub(crate) fn probe_key(prefix: &str, name: &str) -> String {
    format!("{prefix}{OWN}{name}.probe")
}

/// Returns whether a mirror has written this key for itself. It is neither copied nor compared.
pub(crate) fn is_own_key(key: &str) -> bool {
    let parts = key
        .rsplit_once(OWN)
        .and_then(|parts| parts.1.rsplit_once('.'));
    let Some((name, "failures" | "probe")) = parts else {
        return false;
    };
    // The name of each mirror ends with a hash.
    let hash = name.rsplit_once('-').unwrap_or_default().1;
    domain::secret::is_key_name(name)
        && hash.len() == 8
        && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
}
