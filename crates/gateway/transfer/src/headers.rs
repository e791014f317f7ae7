//! The headers that the author of an object has chosen, and their comparison between stores.
//!
//! kvfs and MinIO return user metadata byte for byte. AWS and R2 store it as text, and return a
//! value that is not ASCII as the *encoded words* of RFC 2047. `Müller` then comes back as
//! `=?UTF-8?Q?M=C3=BCller?=`. So two values are equal if they stand for the same text.
//!
//! Source: Amazon S3 User Guide, "Working with object metadata".

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderName, HeaderValue, header};

use crate::stamp;

/// Headers of an object that are copied, besides `x-amz-meta-…`.
#[rustfmt::skip]
const COPIED: [&str; 7] = [
    "cache-control", "content-disposition", "content-encoding", "content-language", "content-type",
    "expires", s3_wire::settings::website::REDIRECT_LOCATION,
];

/// Maximum number of text bytes in one encoded word. In base64 and with its delimiters, the word
/// then stays within the 75 characters that RFC 2047 allows.
const WORD_BYTES: usize = 45;

/// Returns the headers that the author of an object has chosen.
pub(crate) fn own_headers(found: &HeaderMap) -> HeaderMap {
    let mut own = HeaderMap::new();
    for (name, value) in found {
        let is_framing =
            name == header::CONTENT_ENCODING && (value.is_empty() || value == "aws-chunked");
        if COPIED.contains(&name.as_str()) && !is_framing
            || is_metadata(name) && name != stamp::HEADER
        {
            own.append(name, value.clone());
        }
    }
    own
}

/// Returns the name of a header in which a copy differs from its original. A `Content-Type` that
/// only the copy has is ignored, because stores add a default.
pub(crate) fn other_header(original: &HeaderMap, copy: &HeaderMap) -> Option<String> {
    let theirs = own_headers(original);
    let ours = own_headers(copy);
    let differs = |name: &&HeaderName| {
        let their_values = Vec::from_iter(theirs.get_all(*name));
        let our_values = Vec::from_iter(ours.get_all(*name));
        let mut pairs = their_values.iter().zip(&our_values);
        their_values.len() != our_values.len()
            || !pairs.all(|(one, other)| {
                one == other || is_metadata(name) && is_same_text(one.as_bytes(), other.as_bytes())
            })
    };
    let added = ours.keys().filter(|name| *name != header::CONTENT_TYPE);
    let other = theirs.keys().chain(added).find(differs);
    other.map(ToString::to_string)
}

/// Encodes the user metadata that is not ASCII, because AWS would read its bytes as Latin-1.
pub(crate) fn encode_metadata(headers: &mut HeaderMap) {
    for (name, value) in headers.iter_mut() {
        if is_metadata(name) && !value.as_bytes().is_ascii() {
            let words = encoded(&plain_text(value.as_bytes()));
            *value = HeaderValue::try_from(words).expect("encoded words are printable ASCII");
        }
    }
}

fn is_metadata(name: &HeaderName) -> bool {
    name.as_str().starts_with("x-amz-meta-")
}

/// Returns whether two header values mean the same text. A store that has received raw UTF-8 may
/// have read it as Latin-1. That counts as equal, because it loses nothing, and the object's author
/// would have got the same result from that store.
fn is_same_text(one: &[u8], other: &[u8]) -> bool {
    let one_text = text_of(one);
    let other_text = text_of(other);
    one_text == other_text || one_text == latin_1(other) || other_text == latin_1(one)
}

/// Returns the text for which a value stands.
pub(crate) fn text_of(value: &[u8]) -> String {
    let mut text = String::new();
    let mut follows_encoded = false;
    for (index, word) in plain_text(value).split(' ').enumerate() {
        let content = decoded(word);
        // The space between two encoded words is not a part of the text.
        if index > 0 && !(follows_encoded && content.is_some()) {
            text.push(' ');
        }
        follows_encoded = content.is_some();
        text.push_str(content.as_deref().unwrap_or(word));
    }
    text
}

/// Decodes bytes as UTF-8, or else as Latin-1. Clients send either, and Latin-1 text is hardly ever
/// valid UTF-8.
fn plain_text(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| latin_1(bytes), String::from)
}

fn latin_1(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

/// Returns the text of a word of the form `=?CHARSET?ENCODING?CONTENT?=`.
fn decoded(word: &str) -> Option<String> {
    let fields = word.strip_prefix("=?")?.strip_suffix("?=")?;
    let (charset, fields) = fields.split_once('?')?;
    let bytes = match fields.split_once('?')? {
        ("B" | "b", content) => STANDARD.decode(content).ok()?,
        ("Q" | "q", content) => {
            // The Q encoding is percent-encoding with other special characters, so convert it and
            // reuse that decoder.
            let content = content.replace('%', "%25").replace('+', "%2B");
            s3_wire::query::decode(&content.replace('_', "%20").replace('=', "%"))
        }
        _ => return None,
    };
    match charset.to_ascii_lowercase().as_str() {
        "utf-8" | "us-ascii" => String::from_utf8(bytes).ok(),
        "iso-8859-1" => Some(latin_1(&bytes)),
        _ => None,
    }
}

fn encoded(mut text: &str) -> String {
    let mut words = Vec::new();
    while !text.is_empty() {
        let mut end = text.len().min(WORD_BYTES);
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        let (content, rest) = text.split_at(end);
        words.push(format!("=?UTF-8?B?{}?=", STANDARD.encode(content)));
        text = rest;
    }
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(name: &'static str, value: &[u8]) -> HeaderMap {
        let value = HeaderValue::from_bytes(value).unwrap();
        HeaderMap::from_iter([(HeaderName::from_static(name), value)])
    }

    #[test]
    fn metadata_is_equal_if_it_stands_for_the_same_text() {
        #[rustfmt::skip]
        let cases: [(&str, &[u8], &str, bool); 9] = [
            ("quoted",          "a+ü %".as_bytes(),  "=?UTF-8?Q?a+=C3=BC_%?=",                   true),
            ("base64",          "Müller".as_bytes(), "=?utf-8?b?TcO8bGxlcg==?=",                 true),
            ("sent as Latin-1", b"M\xfcller",        "=?UTF-8?Q?M=C3=BCller?=",                  true),
            ("read as Latin-1", "ü".as_bytes(),      "=?UTF-8?B?w4PCvA==?=",                     true),
            ("several words",   "a üü".as_bytes(),   "a =?UTF-8?B?w7w=?= =?ISO-8859-1?Q?=FC?=",  true),
            ("sent encoded",    b"=?UTF-8?Q?a?=",    "a",                                        true),
            ("other text",      "Müller".as_bytes(), "=?UTF-8?Q?M=C3=B6ller?=",                  false),
            ("a lost letter",   "Müller".as_bytes(), "M?ller",                                   false),
            ("no encoded word", b"=?",               "=?=",                                      false),
        ];
        for (case, one, other, is_equal) in cases {
            let one = with("x-amz-meta-a", one);
            let other = with("x-amz-meta-a", other.as_bytes());
            assert_eq!(other_header(&one, &other).is_none(), is_equal, "{case}");
            assert_eq!(other_header(&other, &one).is_none(), is_equal, "{case}");
        }
        let encoded = with("cache-control", b"=?UTF-8?Q?a?=");
        assert!(other_header(&encoded, &with("cache-control", b"a")).is_some());
    }

    #[test]
    fn long_metadata_is_encoded_in_short_words() {
        let text = "ü€ ".repeat(40);
        let mut headers = with("x-amz-meta-a", text.as_bytes());
        encode_metadata(&mut headers);
        let words = headers["x-amz-meta-a"].to_str().unwrap();
        assert!(words.split(' ').all(|word| word.len() <= 75), "{words}");
        assert_eq!(text_of(words.as_bytes()), text);
    }
}
