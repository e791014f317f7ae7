//! Errors for a person who has opened an address in a browser, which would show XML or JSON raw.

use http::{HeaderMap, header};

/// The type of such an error. It is plain text, so names in the message need no escaping.
pub const ERROR_TYPE: &str = "text/plain; charset=utf-8";

/// Returns whether a browser will show the response as a page.
///
/// `Accept` alone does not tell, because Java's HTTP client asks for HTML too. Browsers send
/// `Sec-Fetch-Mode` only over TLS, but `Upgrade-Insecure-Requests` with each navigation.
pub fn is_navigation(headers: &HeaderMap) -> bool {
    let accepted = headers.get(header::ACCEPT);
    let accepted = accepted.and_then(|accepted| accepted.to_str().ok());
    headers.contains_key(header::UPGRADE_INSECURE_REQUESTS)
        && !headers.contains_key(header::AUTHORIZATION)
        && accepted.is_some_and(|accepted| accepted.contains("text/html"))
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, HeaderValue};

    use super::*;

    #[test]
    fn programs_do_not_navigate() {
        let html = ("accept", "text/html, */*");
        let upgrade = ("upgrade-insecure-requests", "1");
        for (sent, expected) in [
            (vec![html, upgrade], true),
            (vec![html], false),
            (vec![("accept", "*/*"), upgrade], false),
            (vec![html, upgrade, ("authorization", "AWS4")], false),
        ] {
            let mut headers = HeaderMap::new();
            for &(name, value) in &sent {
                headers.insert(
                    HeaderName::from_static(name),
                    HeaderValue::from_static(value),
                );
            }
            assert_eq!(is_navigation(&headers), expected, "{sent:?}");
        }
    }
}
