//! Records that are written in place: a checksum and a length, then the record.
//!
//! After a crash, such a record may be incomplete. The checksum shows it.

use domain::Crc32c;
use domain::codec::{self, CodecError};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Bytes before a record: its checksum and its length.
pub(crate) const HEAD_BYTES: usize = 8;

/// Returns a record with its checksum and length.
pub(crate) fn encode<T: Serialize>(record: &T) -> Vec<u8> {
    let mut framed = vec![0; HEAD_BYTES];
    codec::append(record, &mut framed);
    let length = (framed.len() - HEAD_BYTES) as u32;
    framed[4..HEAD_BYTES].copy_from_slice(&length.to_le_bytes());
    let checksum = Crc32c::of(&framed[4..]);
    framed[..4].copy_from_slice(&checksum.0.to_le_bytes());
    framed
}

/// Returns the length of the record at the beginning of `bytes`, with its checksum and length. It
/// may be wrong if the record is damaged.
pub(crate) fn length(bytes: &[u8]) -> Option<usize> {
    let length = number(bytes, 4)? as usize;
    Some(HEAD_BYTES.saturating_add(length))
}

/// Decodes the record at the beginning of `bytes`.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let body = length(bytes).and_then(|end| bytes.get(4..end));
    match body {
        Some(body) if Some(Crc32c::of(body).0) == number(bytes, 0) => codec::decode(&body[4..]),
        _ => Err(CodecError::Damaged("its checksum does not match".into())),
    }
}

fn number(bytes: &[u8], at: usize) -> Option<u32> {
    let bytes = bytes.get(at..at + 4)?;
    bytes.try_into().ok().map(u32::from_le_bytes)
}
