//! The files of the web console's pages. They are part of the binary, exactly as they are in the
//! source.

use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use domain::ChunkId;

/// The content security policy, which lists the sources that the page may load. `blob:` frames are
/// allowed for the previews of PDF files.
///
/// The console shares its origin with S3, so `'self'` would also allow any uploaded object as a
/// script. `console.js` therefore adds a policy that allows only scripts below `/ui/`. The server
/// cannot do that, because a policy with a path needs the host name that the browser uses, which a
/// proxy may not pass on.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; media-src 'self'; frame-src blob:; base-uri 'none'; form-action 'self'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types lit-html";

/// A file of a page.
pub struct PageFile {
    /// Its name in the address.
    pub name: &'static str,
    /// Its media type.
    pub kind: &'static str,
    /// Its content.
    pub bytes: &'static [u8],
}

macro_rules! files {
    ($($name:literal: $kind:literal),* $(,)?) => {
        &[$(PageFile {
            name: $name,
            kind: $kind,
            bytes: include_bytes!(concat!("../page/", $name)),
        }),*]
    };
}

/// Files that both the console and the lab (the page that plays simulated demos) use: the
/// templates, the icons and the style.
pub const SHARED: &[PageFile] = files![
    "base.css": "text/css; charset=utf-8",
    "glyphs.js": "text/javascript; charset=utf-8",
    "lit-html.js": "text/javascript; charset=utf-8",
    "mark.svg": "image/svg+xml",
    "view.js": "text/javascript; charset=utf-8",
];

const CONSOLE: &[PageFile] = files![
    "index.html": "text/html; charset=utf-8",
    "console.css": "text/css; charset=utf-8",
    "bucket/bucket.css": "text/css; charset=utf-8",
    "access-plan.js": "text/javascript; charset=utf-8",
    "activity.js": "text/javascript; charset=utf-8",
    "api.js": "text/javascript; charset=utf-8",
    "bucket-list.js": "text/javascript; charset=utf-8",
    "caller.js": "text/javascript; charset=utf-8",
    "chart.js": "text/javascript; charset=utf-8",
    "check.js": "text/javascript; charset=utf-8",
    "console.js": "text/javascript; charset=utf-8",
    "controls.js": "text/javascript; charset=utf-8",
    "dashboard.js": "text/javascript; charset=utf-8",
    "dialog.js": "text/javascript; charset=utf-8",
    "disk-preview.js": "text/javascript; charset=utf-8",
    "disk-removal.js": "text/javascript; charset=utf-8",
    "effective.js": "text/javascript; charset=utf-8",
    "event-rows.js": "text/javascript; charset=utf-8",
    "holder.js": "text/javascript; charset=utf-8",
    "iam.js": "text/javascript; charset=utf-8",
    "identities.js": "text/javascript; charset=utf-8",
    "keys.js": "text/javascript; charset=utf-8",
    "login.js": "text/javascript; charset=utf-8",
    "names.js": "text/javascript; charset=utf-8",
    "node.js": "text/javascript; charset=utf-8",
    "nodes.js": "text/javascript; charset=utf-8",
    "overview.js": "text/javascript; charset=utf-8",
    "parts.js": "text/javascript; charset=utf-8",
    "places.js": "text/javascript; charset=utf-8",
    "policies.js": "text/javascript; charset=utf-8",
    "provider.js": "text/javascript; charset=utf-8",
    "queue.js": "text/javascript; charset=utf-8",
    "repair.js": "text/javascript; charset=utf-8",
    "requests.js": "text/javascript; charset=utf-8",
    "rights.js": "text/javascript; charset=utf-8",
    "servers.js": "text/javascript; charset=utf-8",
    "squares.js": "text/javascript; charset=utf-8",
    "state.js": "text/javascript; charset=utf-8",
    "table.js": "text/javascript; charset=utf-8",
    "text.js": "text/javascript; charset=utf-8",
    "trace.js": "text/javascript; charset=utf-8",
    "traffic.js": "text/javascript; charset=utf-8",
    "user-keys.js": "text/javascript; charset=utf-8",
    "widgets.js": "text/javascript; charset=utf-8",
    "xml.js": "text/javascript; charset=utf-8",
    "bucket/attributes.js": "text/javascript; charset=utf-8",
    "bucket/content.js": "text/javascript; charset=utf-8",
    "bucket/cors.js": "text/javascript; charset=utf-8",
    "bucket/deleted.js": "text/javascript; charset=utf-8",
    "bucket/download.js": "text/javascript; charset=utf-8",
    "bucket/encryption.js": "text/javascript; charset=utf-8",
    "bucket/feed.js": "text/javascript; charset=utf-8",
    "bucket/files.js": "text/javascript; charset=utf-8",
    "bucket/fork.js": "text/javascript; charset=utf-8",
    "bucket/history.js": "text/javascript; charset=utf-8",
    "bucket/lifecycle.js": "text/javascript; charset=utf-8",
    "bucket/listing.js": "text/javascript; charset=utf-8",
    "bucket/lock.js": "text/javascript; charset=utf-8",
    "bucket/moments.js": "text/javascript; charset=utf-8",
    "bucket/move.js": "text/javascript; charset=utf-8",
    "bucket/object.js": "text/javascript; charset=utf-8",
    "bucket/page.js": "text/javascript; charset=utf-8",
    "bucket/permissions.js": "text/javascript; charset=utf-8",
    "bucket/place.js": "text/javascript; charset=utf-8",
    "bucket/plan.js": "text/javascript; charset=utf-8",
    "bucket/preview.js": "text/javascript; charset=utf-8",
    "bucket/public.js": "text/javascript; charset=utf-8",
    "bucket/public-marks.js": "text/javascript; charset=utf-8",
    "bucket/redundancy.js": "text/javascript; charset=utf-8",
    "bucket/remove.js": "text/javascript; charset=utf-8",
    "bucket/restore.js": "text/javascript; charset=utf-8",
    "bucket/rows.js": "text/javascript; charset=utf-8",
    "bucket/rule-list.js": "text/javascript; charset=utf-8",
    "bucket/rule.js": "text/javascript; charset=utf-8",
    "bucket/settings.js": "text/javascript; charset=utf-8",
    "bucket/targets.js": "text/javascript; charset=utf-8",
    "bucket/timeline.js": "text/javascript; charset=utf-8",
    "bucket/transfer.js": "text/javascript; charset=utf-8",
    "bucket/upload.js": "text/javascript; charset=utf-8",
    "bucket/versioning.js": "text/javascript; charset=utf-8",
    "bucket/replication.js": "text/javascript; charset=utf-8",
    "bucket/version-dialogs.js": "text/javascript; charset=utf-8",
    "bucket/webhooks.js": "text/javascript; charset=utf-8",
    "bucket/website.js": "text/javascript; charset=utf-8",
];

/// Returns a file of the console. The empty name stands for the page itself.
pub(crate) fn response(name: &str, headers: &HeaderMap) -> Response {
    let name = if name.is_empty() { "index.html" } else { name };
    let Some(file) = CONSOLE.iter().chain(SHARED).find(|file| file.name == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };

    let etag = format!("\"{}\"", &ChunkId::of(file.bytes).to_hex()[..16]);
    let is_known = headers.get(header::IF_NONE_MATCH) == HeaderValue::from_str(&etag).ok().as_ref();
    let described = [
        (header::CONTENT_TYPE, file.kind.to_string()),
        (header::CONTENT_SECURITY_POLICY, POLICY.into()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".into()),
        (header::REFERRER_POLICY, "no-referrer".into()),
        (header::CACHE_CONTROL, "no-cache".into()),
        (header::ETAG, etag),
    ];
    if is_known {
        (StatusCode::NOT_MODIFIED, described).into_response()
    } else {
        (described, file.bytes).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imported_files_are_served() {
        for file in CONSOLE.iter().chain(SHARED) {
            let text = std::str::from_utf8(file.bytes).unwrap();
            let imported = text.lines().filter_map(|line| line.split_once(" from '"));
            for (_, rest) in imported {
                let path = rest.trim_end_matches("';");
                let folder = file.name.trim_end_matches(|character| character != '/');
                let name = match path.strip_prefix("./") {
                    Some(name) => format!("{folder}{name}"),
                    None => path.replacen("../", "", 1),
                };
                let status = response(&name, &HeaderMap::new()).status();
                assert_eq!(status, StatusCode::OK, "{} imports {name}", file.name);
            }
        }
    }

    #[test]
    fn lit_html_has_the_checksum_in_its_notice() {
        let sha256 = ChunkId::of(include_bytes!("../page/lit-html.js")).to_hex();
        let line = format!("SHA-256: {sha256}\n");
        assert!(include_str!("../page/lit-html.txt").contains(&line));
    }

    #[test]
    fn unchanged_files_are_not_sent_again() {
        let first = response("", &HeaderMap::new());
        assert_eq!(first.status(), StatusCode::OK);
        let mut headers = HeaderMap::new();
        headers.insert(header::IF_NONE_MATCH, first.headers()[header::ETAG].clone());
        assert_eq!(response("", &headers).status(), StatusCode::NOT_MODIFIED);
        assert_eq!(response("console.js", &headers).status(), StatusCode::OK);
        assert_eq!(response("x", &headers).status(), StatusCode::NOT_FOUND);
    }
}
