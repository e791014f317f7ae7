//! The JSON documents with which a lazy import begins a [move](domain::moving), and creates
//! versions whose bytes stay in another store, the *source*.

use domain::moving::SourceVersion;
use serde::{Deserialize, Serialize};

use crate::checksum::StoredChecksum;

/// The body of `PUT /BUCKET?kvfs-move`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewMove {
    /// The name of the target that has the source's address and access key.
    pub source: String,
}

/// The body of `PUT /BUCKET/KEY?kvfs-remote`. It stands in for the bytes of the object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RemoteContent {
    /// The version in the source that has the bytes.
    pub version: SourceVersion,
    /// The checksum that the source shows for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<StoredChecksum>,
    /// Its parts. Empty for an object that was written with one request.
    #[serde(default)]
    pub parts: Vec<SourcePart>,
}

/// A part of an object in the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SourcePart {
    /// Its length in bytes.
    pub size: u64,
    /// The checksum that the source shows for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<StoredChecksum>,
}

impl RemoteContent {
    /// Returns why the ETag or a checksum could not be shown to clients, if that is so.
    pub fn problem(&self) -> Option<&'static str> {
        let fits_in_quotes = |byte: u8| byte.is_ascii_graphic() && byte != b'"';
        if !self.version.etag.bytes().all(fits_in_quotes) {
            return Some("The ETag must be printable ASCII, without spaces and quotes.");
        }
        let of_parts = self.parts.iter().flat_map(|part| &part.checksum);
        let mut checksums = self.checksum.iter().chain(of_parts);
        if !checksums.all(StoredChecksum::is_valid) {
            return Some("A checksum is not valid for its algorithm.");
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::checksum::Algorithm;

    #[test]
    fn only_values_that_fit_into_headers_are_accepted() {
        #[rustfmt::skip]
        let cases = [
            // ETag     checksum       composite  of the part  accepted
            ("abc",     "NhCmhg==",    false,     "NhCmhg==",  true),
            ("abc-1",   "NhCmhg==-1",  true,      "NhCmhg==",  true),
            ("a\"bc",   "NhCmhg==",    false,     "NhCmhg==",  false),
            ("a\r\nb",  "NhCmhg==",    false,     "NhCmhg==",  false),
            ("abc",     "NhCmhg==-1",  false,     "NhCmhg==",  false),
            ("abc-1",   "NhCmhg==-x",  true,      "NhCmhg==",  false),
            ("abc-1",   "NhCmhg==-1",  true,      "too short", false),
        ];
        for (etag, value, is_composite, of_part, is_accepted) in cases {
            let checksum = |value: &str, is_composite: bool| StoredChecksum {
                algorithm: Algorithm::Crc32,
                value: value.into(),
                is_composite,
            };
            let document = json!({
                "version": {
                    "key": "a", "etag": etag, "size": 5, "modified_ms": 1, "is_marker": false,
                },
                "checksum": checksum(value, is_composite),
                "parts": [{"size": 5, "checksum": checksum(of_part, false)}],
            });
            let content: RemoteContent = serde_json::from_value(document).unwrap();
            assert_eq!(content.problem().is_none(), is_accepted, "{content:?}");
        }
    }
}
