//! How responses name the author of an object, a version or a delete marker.
//!
//! An author is a text for people, such as `ann`, `ann (removed)`, `role/deploy` or `lifecycle
//! rule`. Only the administrator and operators get it, if they send the header
//! [`WANT_AUTHOR`](api::headers::WANT_AUTHOR). An unknown author is left out.

use percent_encoding::{percent_decode_str, utf8_percent_encode};

use crate::query::ENCODED_PATH;

/// The header in the response to `HeadObject` and `GetObject`.
pub const HEADER: &str = "x-kvfs-author";

/// The element in each `Version` and `DeleteMarker` of `ListObjectVersions`.
pub const ELEMENT: &str = "Author";

/// Returns the value of [`HEADER`], which is percent-encoded UTF-8.
pub fn to_header(author: &str) -> String {
    utf8_percent_encode(author, ENCODED_PATH).to_string()
}

/// The reverse of [`to_header`].
pub fn from_header(value: &str) -> String {
    percent_decode_str(value).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_fits_into_the_header() {
        assert_eq!(to_header("role/deploy"), "role/deploy");
        for author in ["ann (removed)", "jörg+100%", "a\r\nb"] {
            let value = to_header(author);
            assert!(value.bytes().all(|byte| byte.is_ascii_graphic()), "{value}");
            assert_eq!(from_header(&value), author);
        }
    }
}
