//! Serves buckets as static websites.
//!
//! Each object, including the index and the error page, is read with an anonymous `GetObject` of
//! the S3 service. So a website shows nothing that S3 would refuse, and ranges, conditions,
//! encryption and the audit log need no code here. The query and all credentials of a visitor are
//! dropped.

mod redirects;

use std::sync::Arc;

use admin_api::advice::OUTDATED_METADATA;
use admin_api::buckets::summary::Reach;
use api::routes::OperationName;
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use bootstrap::proxies::ForwardedTls;
use domain::{BucketName, ObjectKey};
use iam::access::survey::Survey;
use iam::access::{Budget, Caller};
use percent_encoding::{percent_decode_str, percent_encode};
use s3_wire::address::bucket_in;
use s3_wire::error::Code;
use s3_wire::query::ENCODED_PATH;
use s3_wire::settings::website::{REDIRECT_LOCATION, Website};
use tower::ServiceExt;

use self::redirects::Url;
use crate::model::Bucket;
use crate::service::{S3Service, add_cors, cors_of_bucket};
use crate::store::Store;

/// The header that reports the S3 error code, which would otherwise be lost when a site shows its
/// own error page.
const ERROR_CODE: &str = "x-amz-error-code";

/// The visitor's headers that are passed on to S3, because policies and CORS rules can depend on
/// them.
const OF_VISITOR: [&str; 5] = [
    "access-control-request-headers",
    "access-control-request-method",
    "origin",
    "referer",
    "user-agent",
];

/// The visitor's headers that apply only to the requested object, and not to the error page.
const OF_OBJECT: [&str; 6] = [
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-range",
    "if-unmodified-since",
    "range",
];

/// Returns the router of the listener for websites. The bucket is the subdomain of `domain`, or
/// else the whole host name.
pub fn router(s3_service: S3Service, domain: Option<String>) -> Router {
    let s3 = crate::service::router(s3_service.clone());
    let respond = async |State(sites): State<Arc<Sites>>, parts: Parts| {
        let mut response = sites.respond(&parts).await;
        // Keep only the name for the log. The spelling of headers is meant for S3 clients.
        let name = std::mem::take(response.extensions_mut()).remove();
        let name = name.unwrap_or(OperationName("s3.Website"));
        response.extensions_mut().insert(name);
        response
    };
    Router::new().fallback(respond).with_state(Arc::new(Sites {
        s3_service,
        s3,
        domain,
    }))
}

struct Sites {
    s3_service: S3Service,
    s3: Router,
    domain: Option<String>,
}

impl Sites {
    async fn respond(&self, parts: &Parts) -> Response {
        let is_preflight = parts.method == Method::OPTIONS
            && parts
                .headers
                .contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
        if !is_preflight && !matches!(parts.method, Method::GET | Method::HEAD) {
            return (
                [(header::ALLOW, "GET, HEAD")],
                page(Code::MethodNotAllowed, ""),
            )
                .into_response();
        }

        // Give the same response for a bucket without a website as for a missing bucket.
        let none = || {
            if self.s3_service.store.is_metadata_outdated() {
                return page(Code::ServiceUnavailable, OUTDATED_METADATA);
            }
            page(
                Code::NoSuchWebsiteConfiguration,
                "There is no website with this host name.",
            )
        };
        let host = parts
            .headers
            .get(header::HOST)
            .and_then(|value| value.to_str().ok());
        let host = host.unwrap_or_default().to_ascii_lowercase();
        let Some(name) = self.bucket_of(&host) else {
            return none();
        };
        let bucket = match self.s3_service.store.bucket(&name).await {
            Ok(bucket) => bucket,
            Err(error) if error.code == Code::NoSuchBucket => return none(),
            Err(error) => return page(error.code, ""),
        };
        let Some(site) = &bucket.website else {
            return none();
        };

        let key = key_in(parts.uri.path());
        let forwarded = parts.extensions.get::<ForwardedTls>();
        let is_tls = forwarded.map_or(self.s3_service.settings.is_tls, |forwarded| forwarded.0);
        let url = Url {
            scheme: if is_tls { "https" } else { "http" },
            host: &host,
            key: &key,
            query: parts.uri.query(),
        };
        let visit = Visit {
            s3: &self.s3,
            store: &self.s3_service.store,
            parts,
            name: &name,
            bucket: &bucket,
        };
        if is_preflight {
            // CORS rules are the same for all keys, so any key will do.
            return visit.ask(Method::OPTIONS, b"*", &[]).await;
        }
        let mut response = visit.respond(site, url).await;
        // A browser script can only follow a redirect that has the CORS headers.
        add_cors(
            &mut response,
            cors_of_bucket(&self.s3_service, &bucket, parts),
        );
        response
    }

    fn bucket_of(&self, host: &str) -> Option<BucketName> {
        let with_port = host
            .split_once(':')
            .filter(|parts| parts.1.parse::<u16>().is_ok());
        let name = with_port
            .map_or(host, |parts| parts.0)
            .trim_end_matches('.');
        if !name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        {
            return None;
        }
        let subdomain = self
            .domain
            .as_ref()
            .and_then(|domain| bucket_in(name, domain));
        BucketName::parse(subdomain.unwrap_or(name)).ok()
    }
}

/// A request for a bucket that has a website.
struct Visit<'a> {
    s3: &'a Router,
    store: &'a Store,
    parts: &'a Parts,
    name: &'a BucketName,
    bucket: &'a Bucket,
}

impl Visit<'_> {
    async fn respond(&self, site: &Website, url: Url<'_>) -> Response {
        if let Some((status, location)) = redirects::by_rule(site, url, None) {
            return redirect(status, &location);
        }

        let mut response = self.find(site, url).await;
        let path = self.parts.uri.path();
        if is_absent(response.status()) && path.contains('+') {
            // AWS writes a space as `+` in its links, so also try the key with spaces.
            let key = key_in(&path.replace('+', " "));
            let other = self.find(site, Url { key: &key, ..url }).await;
            if !is_absent(other.status()) {
                response = other;
            }
        }
        let status = response.status();
        if status.as_u16() < 400 {
            return response;
        }

        if let Some((status, location)) = redirects::by_rule(site, url, Some(status.as_u16())) {
            return redirect(status, &location);
        }
        let code = response.extensions().get::<Code>().copied();
        let code = code.unwrap_or(Code::InternalError);
        if let Some(key) = site.error.as_ref().filter(|_| is_absent(status)) {
            let document = self
                .ask(self.parts.method.clone(), key.as_bytes(), &[])
                .await;
            if document.status().is_success() {
                return redirect_of(&document).unwrap_or_else(|| {
                    (status, [(ERROR_CODE, code.name())], document).into_response()
                });
            }
        }

        // Keep the headers of the response, such as `Content-Range`, and replace only its body.
        let (mut head, _) = response.into_parts();
        head.headers.remove(header::CONTENT_TYPE);
        head.headers.remove(header::CONTENT_LENGTH);
        let is_outdated = code == Code::ServiceUnavailable && self.store.is_metadata_outdated();
        let text = if is_outdated { OUTDATED_METADATA } else { "" };
        (head.headers, page(code, text)).into_response()
    }

    /// Returns the object or the index of a URL, a redirect, or a refusal with its [`Code`].
    async fn find(&self, site: &Website, url: Url<'_>) -> Response {
        let is_folder = url.key.is_empty() || url.key.ends_with(b"/");
        let mut key = url.key.to_vec();
        if is_folder {
            key.extend(site.index.as_bytes());
        }
        let mut response = self.ask(self.parts.method.clone(), &key, &OF_OBJECT).await;
        let status = response.status();

        // An object's redirect takes precedence over conditions and ranges (RFC 9110, 13.2.1 and
        // 14.2), so ask again without them.
        if matches!(status.as_u16(), 304 | 412 | 416) {
            let plain = self.ask(Method::HEAD, &key, &[]).await;
            return redirect_of(&plain).unwrap_or(response);
        }
        if is_absent(status) && !is_folder {
            let index = [url.key, b"/", site.index.as_bytes()].concat();
            let found = self.ask(Method::HEAD, &index, &[]).await;
            if found.status().is_success() {
                return redirect(302, &redirects::to_folder(url));
            }
        }

        // S3 returns 403 for a missing key if the caller may not list. Change that to 404 if any
        // object with this key would be public. This reveals nothing, because the 403 could only
        // mean that the key is missing.
        if status == StatusCode::FORBIDDEN && self.is_public(&key) {
            *response.status_mut() = StatusCode::NOT_FOUND;
            response.extensions_mut().insert(Code::NoSuchKey);
        }
        redirect_of(&response).unwrap_or(response)
    }

    /// Sends an anonymous request for an object.
    async fn ask(&self, method: Method, key: &[u8], more: &[&'static str]) -> Response {
        // Refuse an invalid key. With an empty one, the request would list the bucket.
        let uri = format!("/{}/{}", self.name, percent_encode(key, ENCODED_PATH)).parse();
        let (Ok(uri), Ok(_)) = (uri, ObjectKey::parse(key)) else {
            return page(Code::NoSuchKey, "");
        };
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = uri;
        *request.method_mut() = method;
        *request.extensions_mut() = self.parts.extensions.clone();
        for name in OF_VISITOR.iter().chain(more) {
            if let Some(value) = self.parts.headers.get(*name) {
                request.headers_mut().insert(*name, value.clone());
            }
        }
        let Ok(response) = self.s3.clone().oneshot(request).await;
        response
    }

    fn is_public(&self, key: &[u8]) -> bool {
        let survey = Survey {
            bucket: self.name.as_str(),
            rules: self.bucket.rules(),
            caller: &Caller::Anonymous,
            budget: &Budget::default(),
        };
        survey.reach("s3:GetObject", &String::from_utf8_lossy(key)) == Reach::All
    }
}

fn key_in(path: &str) -> Vec<u8> {
    percent_decode_str(path.strip_prefix('/').unwrap_or(path)).collect()
}

fn is_absent(status: StatusCode) -> bool {
    matches!(status, StatusCode::FORBIDDEN | StatusCode::NOT_FOUND)
}

/// Returns the redirect response for an object that has a redirect location.
fn redirect_of(object: &Response) -> Option<Response> {
    let target = object.headers().get(REDIRECT_LOCATION)?.to_str().ok()?;
    Some(redirect(301, &redirects::of_object(target)))
}

fn redirect(status: u16, location: &str) -> Response {
    match (
        StatusCode::from_u16(status),
        HeaderValue::from_bytes(location.as_bytes()),
    ) {
        (Ok(status), Ok(location)) => (status, [(header::LOCATION, location)]).into_response(),
        _ => page(Code::InternalError, "The redirect is invalid."),
    }
}

/// Returns a short page. It repeats nothing from the request.
fn page(code: Code, text: &'static str) -> Response {
    let status = code.status();
    let name = code.name();
    let html = format!(
        "<!doctype html><html lang=en><title>{status}</title><h1>{status}</h1>\
         <ul><li>Code: {name}</li></ul><p>{text}\n"
    );
    let mut response = (status, [(ERROR_CODE, name)], Html(html)).into_response();
    response.extensions_mut().insert(code);
    response
}

#[cfg(test)]
mod fuzz {
    use testkit::fuzz::spell;
    use testkit::fuzz_target;

    use super::*;

    #[test]
    fn visitors_cannot_redirect_to_another_site() {
        let words = [
            "/",
            "\\",
            "%2F",
            "%5C",
            "%09",
            "%ff",
            "%",
            "?",
            "#",
            "..",
            "evil.example",
        ];
        fuzz_target!(|input: &[u8]| {
            let text = String::from_utf8_lossy(&spell(input, &words)).into_owned();
            let (path, query) = text.split_once('?').unwrap_or((&text, ""));
            let location = redirects::to_folder(Url {
                scheme: "http",
                host: "site.example",
                key: &key_in(&format!("/{path}")),
                query: Some(query),
            });
            let rest = location.strip_prefix('/').unwrap();
            assert!(!rest.starts_with(['/', '\\']), "{location}");
            assert!(
                location.bytes().all(|byte| byte.is_ascii_graphic()),
                "{location}"
            );
        });
    }
}
