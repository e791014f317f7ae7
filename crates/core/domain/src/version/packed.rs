//! The packed, more compact form of a version's row, from
//! [`SCALE_LEVEL`](crate::level::SCALE_LEVEL) on.
//!
//! A store has one such row for each object, so its size matters. An ETag of 32 hex digits takes 16
//! bytes, a common media type takes one byte, and rarely used fields take no space when they are
//! absent. The first byte distinguishes this form from the plain one, and both can be read.
//! The row's [optional fields](crate::author::RowFields) follow its fixed ones.

use serde::{Deserialize, Serialize};

use super::{Lock, VersionInfo, VersionRow};
use crate::codec::{self, CodecError};
use crate::id::hex;
use crate::record::ObjectRow;
use crate::{LogPosition, optional};

/// The first byte of a packed row. It differs from every format number with which plain rows begin.
pub(super) const MARK: u8 = 0x87;

/// Media types that are stored as their position in this list, from 1. The list never changes.
const MEDIA_TYPES: [&str; 16] = [
    "",
    "binary/octet-stream",
    "application/octet-stream",
    "application/json",
    "application/pdf",
    "application/xml",
    "application/zip",
    "application/gzip",
    "application/x-www-form-urlencoded",
    "image/jpeg",
    "image/png",
    "image/webp",
    "text/plain",
    "text/plain; charset=utf-8",
    "text/html",
    "video/mp4",
];

#[derive(Serialize, Deserialize)]
struct Packed {
    size: u64,
    etag: Etag,
    /// A position in [`MEDIA_TYPES`], or 0 if the media type is spelled out in `rare`.
    media_type: u8,
    body: LogPosition,
    revision: u64,
    created_ms: u64,
    has_id: bool,
    attributes: Vec<u8>,
    rare: Option<Rare>,
}

#[derive(Serialize, Deserialize)]
enum Etag {
    Hex([u8; 16]),
    Text(String),
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
struct Rare {
    media_type: String,
    user_metadata: Vec<(String, String)>,
    is_marker: bool,
    changed_at: LogPosition,
    lock: Lock,
}

/// Encodes a version. `Lock::until_ticks` has no meaning without a retention, and then becomes 0.
pub(super) fn encode(VersionRow { object, info }: &VersionRow) -> Vec<u8> {
    let known = MEDIA_TYPES
        .iter()
        .position(|media_type| *media_type == object.content_type);
    let mut rare = Rare {
        media_type: known.map_or_else(|| object.content_type.clone(), |_| String::new()),
        user_metadata: object.user_metadata.clone(),
        is_marker: info.is_marker,
        changed_at: info.changed_at,
        lock: info.lock,
    };
    if rare.lock.until_ms == 0 {
        rare.lock.until_ticks = 0;
    }
    let digest = u128::from_str_radix(&object.etag, 16).map(u128::to_be_bytes);
    let digest = digest.ok().filter(|bytes| hex(bytes) == object.etag);
    let mut bytes = codec::encode(&Packed {
        size: object.size,
        etag: digest.map_or_else(|| Etag::Text(object.etag.clone()), Etag::Hex),
        media_type: known.map_or(0, |position| position as u8 + 1),
        body: object.body,
        revision: object.revision,
        created_ms: object.created_ms,
        has_id: info.has_id,
        attributes: info.attributes.clone(),
        rare: (rare != Rare::default()).then_some(rare),
    });
    bytes[0] = MARK;
    optional::append(&info.optional, bytes)
}

pub(super) fn decode(bytes: &[u8]) -> Result<VersionRow, CodecError> {
    let (packed, rest): (Packed, _) = codec::decode_first_as(MARK, bytes)?;
    let rare = packed.rare.unwrap_or_default();
    let content_type = match usize::from(packed.media_type).checked_sub(1) {
        None => rare.media_type,
        Some(position) => MEDIA_TYPES
            .get(position)
            .ok_or_else(|| CodecError::Damaged("its media type is unknown".into()))?
            .to_string(),
    };
    Ok(VersionRow {
        object: ObjectRow {
            size: packed.size,
            etag: match packed.etag {
                Etag::Hex(bytes) => hex(&bytes),
                Etag::Text(text) => text,
            },
            content_type,
            user_metadata: rare.user_metadata,
            body: packed.body,
            revision: packed.revision,
            created_ms: packed.created_ms,
        },
        info: VersionInfo {
            has_id: packed.has_id,
            is_marker: rare.is_marker,
            changed_at: rare.changed_at,
            lock: rare.lock,
            attributes: packed.attributes,
            optional: optional::decode(rest)?,
        },
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::author::{AuthorId, RowFields};

    fn version(etag: &str, content_type: &str) -> VersionRow {
        let object = ObjectRow {
            size: 1024,
            etag: etag.into(),
            content_type: content_type.into(),
            user_metadata: Vec::new(),
            body: LogPosition::new(1_000_000, 3),
            revision: 1,
            created_ms: 1_800_000_000_000,
        };
        let info = VersionInfo::default();
        VersionRow { object, info }
    }

    #[test]
    fn usual_version_has_37_bytes() {
        let row = version(&"0f".repeat(16), "application/octet-stream");
        assert_eq!((encode(&row).len(), row.encode().len()), (37, 75));
    }

    proptest! {
        #[test]
        fn packed_version_reads_the_same(
            etag in "[0-9a-f]{32}|[+0-9a-fA-F]{31,33}|[0-9a-f]{32}-2|",
            media_type in "image/png|text/.{0,8}|",
            user_metadata in prop::collection::vec((".{0,4}", ".{0,4}"), 0..2),
            (has_id, is_marker, is_held) in any::<(bool, bool, bool)>(),
            (changed_at, until_ms) in (0..2_u64, 0..2_u64),
            author in any::<Option<u32>>(),
        ) {
            let mut row = version(&etag, &media_type);
            row.object.user_metadata = user_metadata;
            let lock = Lock { until_ms, until_ticks: 7 * until_ms, can_bypass: has_id, is_held };
            let (changed_at, attributes) = (LogPosition(changed_at), etag.into_bytes());
            let optional = RowFields { author: author.map(AuthorId) };
            row.info = VersionInfo { has_id, is_marker, changed_at, lock, attributes, optional };
            prop_assert_eq!(VersionRow::decode(&encode(&row)), Ok(row));
        }
    }
}
