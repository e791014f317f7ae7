//! Splits and encodes queries and paths.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

pub use api::query::{decode, pairs, raw_pairs};

/// The characters that signatures and lists encode: all but letters, digits and `-_.~`.
pub const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Like [`ENCODED`], but slashes are not encoded.
pub const ENCODED_PATH: &AsciiSet = &ENCODED.remove(b'/');

/// Encodes `bytes` for a query.
pub fn encode(bytes: &[u8]) -> String {
    percent_encode(bytes, ENCODED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unreserved_characters_are_not_encoded() {
        assert_eq!(encode(b"a/b c~\xff"), "a%2Fb%20c~%FF");
    }
}
