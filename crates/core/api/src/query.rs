//! Parses the query of a URL, and forms with the same syntax.

use percent_encoding::percent_decode_str;

pub use domain::sigv4::{ENCODED, ENCODED_PATH};

/// Splits a query into names and values, and decodes them once.
///
/// A `+` means a space, because the libraries of Go and of browsers write it so. Others write
/// `%20`, and all of them write `%2B` for a plus sign.
pub fn pairs(query: &str) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> + '_ {
    raw_pairs(query).map(|(name, value)| (decode(name), decode(value)))
}

/// Splits a query, without decoding it. A name without `=` has an empty value.
pub fn raw_pairs(query: &str) -> impl Iterator<Item = (&str, &str)> {
    split(query).map(|(name, value)| (name, value.unwrap_or_default()))
}

/// Like [`raw_pairs`], but leaves out the names without `=`.
pub fn raw_assignments(query: &str) -> impl Iterator<Item = (&str, &str)> {
    split(query).filter_map(|(name, value)| Some((name, value?)))
}

/// Decodes a name or a value of a query.
pub fn decode(text: &str) -> Vec<u8> {
    let spaces = text.replace('+', " ");
    percent_decode_str(&spaces).collect()
}

/// Returns the name of each parameter, and its value if it has `=`.
fn split(query: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    // Skip the split for an empty query. Most requests have none, and this runs many times for each
    // request.
    (!query.is_empty())
        .then(|| query.split('&'))
        .into_iter()
        .flatten()
        .filter(|pair| !pair.is_empty())
        .map(|pair| match pair.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (pair, None),
        })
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
    }

    #[test]
    fn raw_parameters_are_not_decoded() {
        let query = "a=%20+&&b&c=&d=e=f";
        let pairs = Vec::from_iter(raw_pairs(query));
        assert_eq!(pairs, [("a", "%20+"), ("b", ""), ("c", ""), ("d", "e=f")]);
        let assignments = Vec::from_iter(raw_assignments(query));
        assert_eq!(assignments, [("a", "%20+"), ("c", ""), ("d", "e=f")]);
        assert_eq!(raw_pairs("").count(), 0);
    }
}
