//! The attributes of an object that both a server and a copying client interpret.

pub mod authors;
pub mod moving;

use std::borrow::Cow;

/// Names the version in another store from which a version was copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceMark {
    /// The identity of that version, in a format that only the import interprets.
    pub id: String,
    /// Whether a client has changed the tags or the lock of the copy.
    pub is_changed: bool,
}

impl SourceMark {
    /// Returns the mark of an unchanged copy.
    pub fn new(id: impl Into<String>) -> Self {
        Self {
            id: id.into(),
            is_changed: false,
        }
    }
}

/// The storage classes that clients may name. Archive classes, whose objects S3 cannot read at
/// once, are refused.
#[rustfmt::skip]
pub const STORAGE_CLASSES: [&str; 7] = [
    "STANDARD", "REDUCED_REDUNDANCY", "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING",
    "GLACIER_IR", "EXPRESS_ONEZONE",
];

/// The stored header with the storage class, unless that is `STANDARD`.
pub const STORAGE_CLASS: &str = "x-amz-storage-class";

/// Converts the stored text of a header back to its bytes, one for each character. Text with other
/// characters, such as a file name in `response-content-disposition`, becomes UTF-8.
pub fn header_bytes(text: &str) -> Cow<'_, [u8]> {
    if text.is_ascii() {
        return text.as_bytes().into();
    }
    let bytes: Option<Vec<u8>> = text.chars().map(|ch| u8::try_from(ch).ok()).collect();
    bytes.map_or(text.as_bytes().into(), Cow::Owned)
}
