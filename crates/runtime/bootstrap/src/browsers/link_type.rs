//! Chooses the `Content-Type` with which a shared link serves its object.
//!
//! Browsers read text without a charset as windows-1252 or another local encoding. So a link to
//! text in UTF-8 adds the charset, with S3's parameter `response-content-type`. The stored type
//! does not change. The console and `kvfs share` both use this rule.

use http::{HeaderMap, header};

use super::sandbox::is_played;

/// The `Range` of the sample from which the encoding of a text is judged: its first 16 KiB.
pub const SAMPLE_RANGE: &str = "bytes=0-16383";

/// The length of that sample.
pub const SAMPLE_BYTES: usize = 16 << 10;

/// The parameter of a presigned URL that chooses the type of its response.
pub const PARAMETER: &str = "response-content-type";

/// Returns the type that a link needs, or `None` if the stored type works. `headers` and `sample`
/// are the response to a read of [`SAMPLE_RANGE`].
pub fn needed(headers: &HeaderMap, sample: &[u8]) -> Option<String> {
    let stored = headers.get(header::CONTENT_TYPE)?.to_str().ok()?;
    // Compressed bytes do not show the encoding of their text, which most likely is UTF-8.
    let is_compressed = headers.contains_key(header::CONTENT_ENCODING);
    choose(stored, if is_compressed { b"" } else { sample })
}

fn choose(stored: &str, sample: &[u8]) -> Option<String> {
    let (essence, parameters) = stored.split_once(';').unwrap_or((stored, ""));
    let essence = essence.trim().to_ascii_lowercase();

    // The sandbox lets a browser play only audio and video types, without parameters like `codecs`.
    if essence == "application/ogg" {
        return Some("audio/ogg".into());
    }
    if is_played(essence.as_bytes()) {
        return (!is_played(stored.as_bytes())).then_some(essence);
    }

    let names_charset = |text: &str| text.to_ascii_lowercase().contains("charset");
    let lacks_charset = match essence.as_str() {
        // XML is UTF-8 unless it declares otherwise, and the header would override a declaration.
        "text/xml" => false,
        "text/html" => !names_charset(&String::from_utf8_lossy(sample)),
        "application/javascript" | "application/json" => true,
        other => other.starts_with("text/"),
    };
    (lacks_charset && !names_charset(parameters) && is_utf8(sample))
        .then(|| format!("{stored}; charset=utf-8"))
}

fn is_utf8(sample: &[u8]) -> bool {
    match std::str::from_utf8(sample) {
        Ok(_) => true,
        // The sample of a longer text can end within a character.
        Err(error) => error.error_len().is_none() && sample.len() == SAMPLE_BYTES,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_changes_the_type_only_where_a_browser_needs_it() {
        let korean = "바다".as_bytes();
        let long = "바".repeat(SAMPLE_BYTES);
        let cut = &long.as_bytes()[..SAMPLE_BYTES];
        #[rustfmt::skip]
        let cases: [(&str, &[u8], Option<&str>); 13] = [
            ("text/plain",                 korean, Some("text/plain; charset=utf-8")),
            ("text/plain",                 cut,    Some("text/plain; charset=utf-8")),
            ("text/csv; header=present",   korean, Some("text/csv; header=present; charset=utf-8")),
            ("text/html",                  korean, Some("text/html; charset=utf-8")),
            ("application/json",           korean, Some("application/json; charset=utf-8")),
            ("video/webm;codecs=vp8,opus", b"",    Some("video/webm")),
            ("application/ogg",            b"",    Some("audio/ogg")),
            ("video/webm",                 b"",    None),
            ("text/plain; Charset=euc-kr", b"a",   None),
            ("text/xml",                   korean, None),
            ("image/png",                  b"a",   None),
            ("text/plain",                 b"caf\xe9",               None),
            ("text/html",                  b"<meta charset=euc-kr>", None),
        ];
        for (stored, sample, expected) in cases {
            assert_eq!(choose(stored, sample).as_deref(), expected, "{stored}");
        }
    }
}
