//! Splits and encodes queries and paths.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

/// The characters that signatures and lists encode: all but letters, digits and `-_.~`.
pub const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// The same, but slashes remain.
pub const ENCODED_PATH: &AsciiSet = &ENCODED.remove(b'/');

/// Encodes `bytes` for a query.
pub fn encode(bytes: &[u8]) -> String {
    percent_encode(bytes, ENCODED).to_string()
}

/// Splits a query into names and values, and decodes them once.
///
/// A `+` means a space, because the libraries of Go and of browsers write it so. Others write
/// `%20`, and all of them write `%2B` for a plus sign.
pub fn pairs(query: &str) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> + '_ {
    raw_pairs(query).map(|(name, value)| (decode(name), decode(value)))
}

/// Splits a query, without decoding it.
pub fn raw_pairs(query: &str) -> impl Iterator<Item = (&str, &str)> {
    // Most requests have none, and many steps ask for it.
    (!query.is_empty())
        .then(|| query.split('&'))
        .into_iter()
        .flatten()
        .filter(|pair| !pair.is_empty())
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// Decodes a name or a value of a query.
pub fn decode(text: &str) -> Vec<u8> {
    let spaces = text.replace('+', " ");
    percent_decode_str(&spaces).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_are_decoded_once() {
        let found: Vec<_> = pairs("a=1&&b&c=x%3D%2526+%2B=&%ff=").collect();
        let expected: [(&[u8], &[u8]); 4] = [
            (b"a", b"1"),
            (b"b", b""),
            (b"c", b"x=%26 +="),
            (b"\xff", b""),
        ];
        let expected = expected.map(|(name, value)| (name.to_vec(), value.to_vec()));
        assert_eq!(found, expected);
        assert_eq!(encode(b"a/b c~\xff"), "a%2Fb%20c~%FF");
    }
}
