//! Keeps uploaded objects away from the console, with which they share an origin.
//!
//! The `sandbox` policy gives an object an origin of its own, so its scripts cannot read the
//! console's session. A browser shows audio and video in a page that it generates, and that page
//! fetches the file again, which fails from another origin. So these types keep the store's origin,
//! and in exchange can run no scripts.

use http::{HeaderMap, HeaderValue, StatusCode, header};

/// The content security policy of all objects except audio and video.
pub const OWN_ORIGIN: &str = "sandbox allow-scripts allow-forms allow-popups allow-downloads";

/// The content security policy of audio and video.
const NO_SCRIPTS: &str = "sandbox allow-same-origin allow-downloads";

/// The types that browsers play. None of them can be a document, unlike `video/example+xml`.
#[rustfmt::skip]
const PLAYED_TYPES: &[&str] = &[
    "audio/aac", "audio/flac", "audio/m4a", "audio/mp3", "audio/mp4", "audio/mpeg", "audio/ogg",
    "audio/wav", "audio/wave", "audio/webm", "audio/x-flac", "audio/x-m4a", "audio/x-matroska",
    "audio/x-mp3", "audio/x-wav",
    "video/3gpp", "video/matroska", "video/mp4", "video/ogg", "video/quicktime", "video/webm",
    "video/x-m4v", "video/x-matroska",
];

/// Returns whether the whole text is a type that browsers play. Its beginning is not enough,
/// because a browser takes `video/mp4; a=b, text/html` for HTML.
pub(super) fn is_played(content_type: &[u8]) -> bool {
    let mut types = PLAYED_TYPES.iter();
    types.any(|played| played.as_bytes().eq_ignore_ascii_case(content_type))
}

/// Adds the sandbox to the headers of a response, which must already have their `Content-Type`.
pub fn isolate(status: StatusCode, headers: &mut HeaderMap) {
    // This response has no content. The browser keeps the type in its cache, and must also keep the
    // policy that was chosen for that type.
    if status == StatusCode::NOT_MODIFIED {
        return;
    }

    let mut types = headers.get_all(header::CONTENT_TYPE).iter();
    let is_media = types.next().is_some_and(|only| is_played(only.as_bytes()));
    let policy = if is_media && types.next().is_none() {
        let nosniff = const { HeaderValue::from_static("nosniff") };
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, nosniff);
        const { HeaderValue::from_static(NO_SCRIPTS) }
    } else {
        const { HeaderValue::from_static(OWN_ORIGIN) }
    };
    headers.insert(header::CONTENT_SECURITY_POLICY, policy);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_media_type_keeps_the_origin() {
        #[rustfmt::skip]
        let cases: [(&[&str], bool); 10] = [
            (&["video/webm"],                true),
            (&["Audio/WAV"],                 true),
            (&[],                            false),
            (&["text/html"],                 false),
            (&["image/svg+xml"],             false),
            (&["video/example+xml"],         false),
            (&["video/mp4; codecs=avc1"],    false),
            (&["video/mp4, text/html"],      false),
            (&["video/mp4; a=b, text/html"], false),
            (&["video/mp4", "text/html"],    false),
        ];
        for (types, keeps_origin) in cases {
            let mut headers = HeaderMap::new();
            for content_type in types {
                headers.append(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
            }
            isolate(StatusCode::OK, &mut headers);

            let policy = headers[header::CONTENT_SECURITY_POLICY].to_str().unwrap();
            let has_nosniff = headers.contains_key(header::X_CONTENT_TYPE_OPTIONS);
            assert!(policy.starts_with("sandbox "), "{types:?}");
            assert_eq!(
                policy.contains("allow-same-origin"),
                keeps_origin,
                "{types:?}"
            );
            assert_eq!(policy.contains("allow-scripts"), !keeps_origin, "{types:?}");
            assert_eq!(has_nosniff, keeps_origin, "{types:?}");
        }
    }

    #[test]
    fn a_cached_object_keeps_its_policy() {
        let mut headers = HeaderMap::new();
        isolate(StatusCode::NOT_MODIFIED, &mut headers);
        assert!(headers.is_empty());
    }
}
