//! Serves buckets as static websites.
//!
//! Each object, also the index and the error page, is read with an anonymous `GetObject` of the
//! S3 front. So a website shows nothing that S3 would refuse, and ranges, conditions, encryption
//! and the audit log need no code here. The query and all credentials of a visitor are dropped.

mod redirects;

use std::sync::Arc;

use api::routes::OperationName;
use api::summary::Reach;
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use bootstrap::proxies::ForwardedTls;
use bootstrap::respond::Respond;
use domain::{BucketName, ObjectKey};
use percent_encoding::{percent_decode_str, percent_encode};
use tower::ServiceExt;

use self::redirects::Url;
use crate::access::survey::Survey;
use crate::access::{Budget, Caller};
use crate::front::S3Service;
use crate::store::Bucket;
use crate::wire::address::bucket_in;
use crate::wire::error::Code;
use crate::wire::query::ENCODED_PATH;
use crate::wire::website::{REDIRECT_LOCATION, Website};

/// The headers that policies and CORS rules can ask for.
const OF_VISITOR: [&str; 5] = [
    "access-control-request-headers",
    "access-control-request-method",
    "origin",
    "referer",
    "user-agent",
];

/// The headers that concern only the object that was asked for.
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
pub fn router(front: S3Service, domain: Option<String>) -> Router {
    let s3 = crate::front::service(front.clone()).into_router();
    let respond = async |State(sites): State<Arc<Sites>>, parts: Parts| {
        let mut response = sites.respond(&parts).await;
        if response.extensions().get::<OperationName>().is_none() {
            response
                .extensions_mut()
                .insert(OperationName("s3.Website"));
        }
        response
    };
    Router::new()
        .fallback(respond)
        .with_state(Arc::new(Sites { front, s3, domain }))
}

struct Sites {
    front: S3Service,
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
                page(StatusCode::METHOD_NOT_ALLOWED, ""),
            )
                .into_response();
        }

        // A bucket without a website looks like one that does not exist.
        let none = || {
            page(
                StatusCode::NOT_FOUND,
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
        let bucket = match self.front.store.bucket(&name).await {
            Ok(bucket) => bucket,
            Err(error) if error.code == Code::NoSuchBucket => return none(),
            Err(error) => return page(error.code.status(), ""),
        };
        let Some(site) = &bucket.website else {
            return none();
        };

        let path = parts.uri.path();
        let key: Vec<u8> = percent_decode_str(path.strip_prefix('/').unwrap_or(path)).collect();
        let forwarded = parts.extensions.get::<ForwardedTls>();
        let is_tls = forwarded.map_or(self.front.settings.is_tls, |forwarded| forwarded.0);
        let url = Url {
            scheme: if is_tls { "https" } else { "http" },
            host: &host,
            key: &key,
            query: parts.uri.query(),
        };
        let visit = Visit {
            s3: &self.s3,
            parts,
            name: &name,
            bucket: &bucket,
        };
        if is_preflight {
            // CORS rules are the same for all keys.
            return visit.ask(Method::OPTIONS, b"*", &[]).await;
        }
        visit.respond(site, url).await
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
    parts: &'a Parts,
    name: &'a BucketName,
    bucket: &'a Bucket,
}

impl Visit<'_> {
    async fn respond(&self, site: &Website, url: Url<'_>) -> Response {
        if let Some((status, location)) = redirects::by_rule(site, url, None) {
            return redirect(status, &location);
        }

        let method = &self.parts.method;
        let is_folder = url.key.is_empty() || url.key.ends_with(b"/");
        let key = [
            url.key,
            if is_folder {
                site.index.as_bytes()
            } else {
                b""
            },
        ]
        .concat();
        let response = self.ask(method.clone(), &key, &OF_OBJECT).await;
        let status = match response.status() {
            // S3 hides a missing key from those who may not list. Who may read it can tell anyway.
            StatusCode::FORBIDDEN if self.is_public(&key) => StatusCode::NOT_FOUND,
            status if status.as_u16() >= 400 => status,
            _ => {
                let target = response.headers().get(REDIRECT_LOCATION);
                let target = target
                    .and_then(|value| value.to_str().ok())
                    .map(redirects::of_object);
                return target.map_or(response, |location| redirect(301, &location));
            }
        };

        let is_absent = matches!(status, StatusCode::FORBIDDEN | StatusCode::NOT_FOUND);
        if is_absent && !is_folder {
            let index = [url.key, b"/", site.index.as_bytes()].concat();
            if self
                .ask(Method::HEAD, &index, &[])
                .await
                .status()
                .is_success()
            {
                return redirect(302, &redirects::to_folder(url));
            }
        }
        if let Some((status, location)) = redirects::by_rule(site, url, Some(status.as_u16())) {
            return redirect(status, &location);
        }
        if let Some(key) = site.error.as_ref().filter(|_| is_absent) {
            let document = self.ask(method.clone(), key.as_bytes(), &[]).await;
            if document.status().is_success() {
                return (status, document).into_response();
            }
        }

        // The headers for CORS and ranges stay.
        let (mut head, _) = response.into_parts();
        head.headers.remove(header::CONTENT_TYPE);
        head.headers.remove(header::CONTENT_LENGTH);
        (head.headers, page(status, "")).into_response()
    }

    /// Sends an anonymous request for an object.
    async fn ask(&self, method: Method, key: &[u8], more: &[&'static str]) -> Response {
        // An empty key would list the bucket.
        let uri = format!("/{}/{}", self.name, percent_encode(key, ENCODED_PATH)).parse();
        let (Ok(uri), Ok(_)) = (uri, ObjectKey::parse(key)) else {
            return StatusCode::NOT_FOUND.into_response();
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

fn redirect(status: u16, location: &str) -> Response {
    match (
        StatusCode::from_u16(status),
        HeaderValue::from_str(location),
    ) {
        (Ok(status), Ok(location)) => (status, [(header::LOCATION, location)]).into_response(),
        _ => page(
            StatusCode::INTERNAL_SERVER_ERROR,
            "The redirect is invalid.",
        ),
    }
}

/// Returns a short page. It repeats nothing from the request.
fn page(status: StatusCode, text: &'static str) -> Response {
    let html =
        format!("<!doctype html><html lang=en><title>{status}</title><h1>{status}</h1><p>{text}\n");
    (status, Html(html)).into_response()
}
