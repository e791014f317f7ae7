//! Finds headers by their name as text.
//!
//! A request has about ten headers, but its handler looks for up to fifty, most of which are
//! absent. [`HeaderMap::get`] validates and hashes the name each time. A linear search that first
//! compares the lengths costs far less.

use http::{HeaderMap, HeaderValue};

/// The request header with which a client asks for [`CONTENT_LENGTH_COPY`]. Its value is ignored.
pub const WANT_LENGTH: &str = "x-kvfs-want-length";

/// The response header that repeats the `Content-Length` of an object. A proxy that compresses or
/// decompresses the body adapts the original header, but passes this one on unchanged.
pub const CONTENT_LENGTH_COPY: &str = "x-kvfs-content-length";

/// The request header with which a client asks for milliseconds in a list of objects, whose times
/// are otherwise whole seconds. Its value is ignored.
pub const WANT_EXACT_TIMES: &str = "x-kvfs-want-exact-times";

/// The request header with which the administrator or an operator asks who has written an object, a
/// version or a change. Its value is ignored. Its prefix makes it a header that must be signed, so
/// a proxy that signs for its visitors cannot pass it on by accident.
pub const WANT_AUTHOR: &str = "x-amz-kvfs-want-author";

/// The request header with which a client accepts a listing from metadata that is known to be
/// outdated, because it deletes nothing on account of that listing. Its value is ignored.
pub const ACCEPT_OUTDATED: &str = "x-kvfs-accept-outdated";

/// The request header with which a command only tests the secret of an access key, by calling
/// `GetCallerIdentity`. That request does not count as a use of the key. The value is ignored.
pub const TESTS_SECRET: &str = "x-kvfs-tests-secret";

/// Fast lookups for the headers that are checked in every request. They ignore the case of the
/// name.
pub trait Named {
    /// Returns the first value of a header.
    fn named(&self, name: &str) -> Option<&HeaderValue>;

    /// Returns all values of a header.
    fn all_named<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a HeaderValue>;
}

impl Named for HeaderMap {
    fn named(&self, name: &str) -> Option<&HeaderValue> {
        self.get(key_of(self, name)?)
    }

    fn all_named<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a HeaderValue> {
        key_of(self, name)
            .into_iter()
            .flat_map(|key| self.get_all(key))
    }
}

/// Returns whether a request demands, with `Cache-Control: no-cache`, that no cache serves it.
pub fn forbids_cache(headers: &HeaderMap) -> bool {
    let values = headers.get_all(http::header::CACHE_CONTROL).into_iter();
    let mut directives = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    directives.any(|directive| directive.trim_ascii().eq_ignore_ascii_case(b"no-cache"))
}

/// Sets the `Content-Length` in the response to a read of an object, and repeats it if the request
/// asks for that.
pub fn set_content_length(request: &HeaderMap, response: &mut HeaderMap, length: u64) {
    response.insert(http::header::CONTENT_LENGTH, length.into());
    if request.keys().any(|name| name.as_str() == WANT_LENGTH) {
        response.insert(CONTENT_LENGTH_COPY, length.into());
    }
}

fn key_of<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a http::HeaderName> {
    headers.keys().find(|key| {
        let key = key.as_str();
        key == name || key.eq_ignore_ascii_case(name)
    })
}
