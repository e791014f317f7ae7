//! Gives a file name to each object whose key is not a valid relative path.
//!
//! | The key has | The path has | Key | Path |
//! |---|---|---|---|
//! | an empty segment | `%` | `a//b` | `a/%/b` |
//! | `.`, `..` or a zero byte | percent-encoding | `../a` | `%2E%2E/a` |
//! | the name of a folder | a final `%` | `a` beside `a/b` | `a%` |
//! | a segment above 255 bytes | its beginning and its hash | `xxx…` | `xxx%~3fa9…` |
//!
//! In such a key, each `%` becomes `%25`, so that no two of these keys get the same path.

use domain::id::hex;
use sha2::{Digest, Sha256};

/// The longest file name on the usual file systems, in bytes.
const MAX_SEGMENT: usize = 255;

/// The bytes that a longer segment keeps, which leaves room for 32 digits of its hash.
const SHORTENED_PREFIX_BYTES: usize = 200;

/// Returns the path for a key, or `None` if the key itself can be the path. `is_folder_name` says
/// that a folder has this name.
pub(super) fn escaped(key: &[u8], is_folder_name: bool) -> Option<Vec<u8>> {
    let segments = Vec::from_iter(key.split(|byte| *byte == b'/'));
    if !is_folder_name && segments.iter().copied().all(is_valid) {
        return None;
    }
    let mut escaped = Vec::from_iter(segments.into_iter().map(escape));
    if is_folder_name {
        escaped.last_mut()?.push(b'%');
    }
    Some(Vec::from_iter(escaped.into_iter().map(shorten)).join(&b'/'))
}

fn is_valid(segment: &[u8]) -> bool {
    !matches!(segment, b"" | b"." | b"..") && !segment.contains(&0) && segment.len() <= MAX_SEGMENT
}

fn escape(segment: &[u8]) -> Vec<u8> {
    if segment.is_empty() {
        return vec![b'%'];
    }
    let is_dots = matches!(segment, b"." | b"..");
    let mut escaped = Vec::new();
    for &byte in segment {
        if is_dots || matches!(byte, 0 | b'%') {
            escaped.extend(format!("%{byte:02X}").into_bytes());
        } else {
            escaped.push(byte);
        }
    }
    escaped
}

fn shorten(mut segment: Vec<u8>) -> Vec<u8> {
    if segment.len() > MAX_SEGMENT {
        let hash = hex(&Sha256::digest(&segment)[..16]);
        // Do not cut a character in two, because APFS refuses names that are not UTF-8.
        let text = std::str::from_utf8(&segment);
        let end = text.map_or(SHORTENED_PREFIX_BYTES, |text| {
            text.floor_char_boundary(SHORTENED_PREFIX_BYTES)
        });
        segment.truncate(end);
        segment.extend(format!("%~{hash}").into_bytes());
    }
    segment
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(key: &str, is_taken: bool) -> Option<String> {
        escaped(key.as_bytes(), is_taken).map(|path| String::from_utf8(path).unwrap())
    }

    #[test]
    fn only_keys_that_are_no_paths_are_escaped() {
        for (key, is_taken, expected) in [
            ("a/100%/...", false, None),
            ("users/1//avatar", false, Some("users/1/%/avatar")),
            ("/leading", false, Some("%/leading")),
            ("%//a", false, Some("%25/%/a")),
            ("a/", false, Some("a/%")),
            ("", false, Some("%")),
            ("../a/./b", false, Some("%2E%2E/a/%2E/b")),
            ("a\0b", false, Some("a%00b")),
            ("a/table", true, Some("a/table%")),
            ("a/", true, Some("a/%%")),
        ] {
            assert_eq!(path(key, is_taken).as_deref(), expected, "{key:?}");
        }
    }

    #[test]
    fn long_segments_get_distinct_short_names() {
        let long = "\u{d55c}".repeat(100);
        let [one, other] = ["1", "2"].map(|end| path(&format!("{long}{end}"), false).unwrap());
        assert!(one != other && one.len() <= MAX_SEGMENT, "{one}");
        let longest = "x".repeat(MAX_SEGMENT);
        assert_eq!(path(&longest, false), None);
        assert!(path(&longest, true).unwrap().len() <= MAX_SEGMENT);
    }
}
