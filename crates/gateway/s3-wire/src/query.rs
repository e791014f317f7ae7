//! Splits and encodes queries and paths.

use percent_encoding::percent_encode;

pub use api::query::{ENCODED, ENCODED_PATH, decode, pairs, raw_pairs};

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
