//! Records on disk, in the log and in messages: one byte for the format, then postcard.
//!
//! All records share one format number, which is raised by any change that is incompatible with
//! older data. Data of another format is then refused with an error that says what to do, and never
//! misread.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// The reason why a stored record cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The record has [`FIRST_FORMAT`].
    #[error(
        "it was written by an earlier version of kvfs (format {FIRST_FORMAT}), and must be \
         converted"
    )]
    NeedsMigration,
    /// The record has a format that no earlier release has written.
    #[error(
        "it was written by another version of kvfs (format {found} instead of {FORMAT}); use that \
        version"
    )]
    Format {
        /// The format of the record.
        found: u8,
    },
    /// The bytes are not such a record. They are damaged, or this is a bug.
    #[error("record is damaged: {0}")]
    Damaged(String),
}

impl CodecError {
    /// Returns the error for bytes after the end of a record.
    pub(crate) fn followed_by(rest: &[u8]) -> Self {
        Self::Damaged(format!("{} bytes follow it", rest.len()))
    }
}

/// The format of all records. Formats 2 to 4 were never released.
pub const FORMAT: u8 = 5;

/// The format of the first release, which `kvfs migrate` converts.
pub const FIRST_FORMAT: u8 = 1;

/// Encodes a record: the format, then its fields.
pub fn encode<T: Serialize>(record: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(128);
    append(record, &mut bytes);
    bytes
}

/// Appends an encoded record to `out`.
pub fn append<T: Serialize>(record: &T, out: &mut Vec<u8>) {
    out.push(FORMAT);
    // Postcard only fails for types without a known length, and no record has one.
    *out = postcard::to_extend(record, std::mem::take(out))
        .unwrap_or_else(|error| panic!("records always encode: {error}"));
}

/// Decodes the record in `bytes`, which must contain nothing else.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    decode_as(FORMAT, bytes)
}

/// Like [`decode`], for a record that begins with `format`.
pub fn decode_as<T: DeserializeOwned>(format: u8, bytes: &[u8]) -> Result<T, CodecError> {
    let (record, rest) = decode_first_as(format, bytes)?;
    if rest.is_empty() {
        Ok(record)
    } else {
        Err(CodecError::followed_by(rest))
    }
}

/// Decodes the first record in `bytes`, and returns what follows it.
pub fn decode_first<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), CodecError> {
    decode_first_as(FORMAT, bytes)
}

/// Like [`decode_first`], for a record that begins with `format`.
pub(crate) fn decode_first_as<T: DeserializeOwned>(
    format: u8,
    bytes: &[u8],
) -> Result<(T, &[u8]), CodecError> {
    let (&found, fields) = bytes
        .split_first()
        .ok_or_else(|| CodecError::Damaged("it is empty".into()))?;
    match found {
        _ if found == format => postcard::take_from_bytes(fields)
            .map_err(|error| CodecError::Damaged(error.to_string())),
        FIRST_FORMAT => Err(CodecError::NeedsMigration),
        _ => Err(CodecError::Format { found }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_round_trip_and_others_are_refused() {
        let bytes = encode(&(7u32, "name".to_string()));
        assert_eq!(decode::<(u32, String)>(&bytes), Ok((7, "name".to_string())));
        assert_eq!(
            decode::<(u32, String)>(&[9, 1]),
            Err(CodecError::Format { found: 9 })
        );
        assert!(decode::<(u32, String)>(&bytes[..3]).is_err(), "cut short");
        assert!(decode::<u32>(&bytes).is_err(), "longer than the record");
        assert!(decode::<u32>(&[]).is_err(), "empty");
        assert_eq!(decode::<u32>(&[1, 7]), Err(CodecError::NeedsMigration));
        assert_eq!(decode_as(FIRST_FORMAT, &[1, 7]), Ok(7u32));
    }
}
