//! Decides which redirects are followed. A request never leaves the scheme, host and port that the
//! operator has named, so its token and its body reach no other host.

use http::{Method, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use url::{Position, Url};

use super::Endpoint;

/// The characters that are escaped before `url` sees them.
const PROTECTED: &AsciiSet = &CONTROLS.add(b'%').add(b'\\');

/// Returns whether a redirect with this status is followed by repeating the request. A 302 after a
/// POST is not, because it often leads to a login page, whose 200 would count as a successful
/// delivery of a webhook event.
pub(super) fn repeats(method: &Method, status: StatusCode) -> bool {
    match status.as_u16() {
        307 | 308 => true,
        301..=303 => method.is_safe(),
        _ => false,
    }
}

/// Returns the path and query that `location` means in a response to `target`. `None` if it has
/// another origin.
pub(super) fn resolve(origin: &Endpoint, target: &str, location: &str) -> Option<String> {
    // Like a browser, `url` reads `\` as `/` and `%2E` as a dot, and escapes further characters.
    // That would change an object's key or invalidate a signature. Escaping the input once more,
    // and decoding the result, keeps the spelling of the server.
    let protect = |text: &str| utf8_percent_encode(text, PROTECTED).to_string();
    let base = Url::parse(&format!("{}{}", origin.url(), protect(target))).ok()?;
    let next = base.join(&protect(location)).ok()?;

    // Unlike `Url::origin`, this comparison also refuses a user name and a password.
    if next[..Position::BeforePath] != base[..Position::BeforePath] {
        return None;
    }
    let target = percent_decode_str(&next[Position::BeforePath..Position::AfterQuery]);
    Some(target.decode_utf8().ok()?.into_owned())
}

/// Describes a redirect that is not followed. Its query is left out, because it can have a secret.
pub(super) fn refusal(status: StatusCode, location: &str) -> String {
    let shown: String = location
        .chars()
        .take_while(|character| *character != '?')
        .take(150)
        .collect();
    format!(
        "it responds with {status} to {shown}; redirects are followed only within an origin, and \
         for a POST only 307 and 308"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_stays_within_its_origin() {
        let origin = Endpoint::parse("https://a.test").unwrap();
        for (location, expected) in [
            ("/hook/", Some("/hook/")),
            ("new?to=http://b#c", Some("/v1/new?to=http://b")),
            ("../v2/./a:b", Some("/v2/a:b")),
            ("?b", Some("/v1/hook?b")),
            ("HTTPS://A.test:443", Some("/")),
            ("//a.test/b", Some("/b")),
            ("//b.test/b", None),
            ("http://a.test:443/", None),
            ("https://a.test:8443/", None),
            ("https://a.test@b.test/", None),
            ("https://user@a.test/", None),
            ("https://:secret@a.test/", None),
            ("https://a.test\\@b.test/", None),
            ("https://%61.test/", None),
            ("blob:https://a.test/b", None),
        ] {
            let found = resolve(&origin, "/v1/hook?a=/", location);
            assert_eq!(found.as_deref(), expected, "{location}");
        }
    }

    #[test]
    fn a_redirect_keeps_the_spelling_of_keys_and_signatures() {
        let origin = Endpoint::parse("http://[::1]:9000").unwrap();
        for location in [
            "/bucket/a\\b",
            "/\\b.test/a",
            "/bucket/%2E%2E/%2e/a",
            "/bucket//a%2Fb%25%FF+{c}|^",
            "/a?name='b'&path=../c\\d&signature=e%2Bf%3d",
            "/a?",
        ] {
            let found = resolve(&origin, "/hook", location);
            assert_eq!(found.as_deref(), Some(location));
        }
        let relative = resolve(&origin, "/%2E%2E/a\\b/c", "d");
        assert_eq!(relative.as_deref(), Some("/%2E%2E/a\\b/d"));
    }

    #[test]
    fn a_post_follows_only_redirects_that_keep_it() {
        for (status, get, post) in [
            (301, true, false),
            (303, true, false),
            (304, false, false),
            (308, true, true),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            assert_eq!(repeats(&Method::GET, status), get, "{status}");
            assert_eq!(repeats(&Method::POST, status), post, "{status}");
        }
    }
}
