//! Tells requests for S3 from those for the other services of a listener.

use api::routes;
use axum::extract::Request;
use axum::http::{Method, header};
use bootstrap::bearer;

use s3_wire::{address, query};

/// Returns whether a request is for S3, whatever its path is: it has a signature of S3, is a form,
/// or is for the subdomain of a bucket.
///
/// A gateway's own host name can also be a subdomain of `domain`, and so look like a bucket. The
/// host name therefore does not count if the request has the credentials of another API: a bearer
/// token, the signature of another server, or a URL signed for the native API. S3 would refuse such
/// a request anyway.
pub fn is_for_bucket(request: &Request, domain: Option<&str>) -> bool {
    let headers = request.headers();
    let begins = |name, start: &[u8]| {
        let value = headers.get(name);
        value.is_some_and(|value| value.as_bytes().starts_with(start))
    };
    let query = request.uri().query().unwrap_or_default();
    let signs = |(name, _)| name == "X-Amz-Signature" || name == "AWSAccessKeyId";
    let is_form = request.method() == Method::POST && begins(header::CONTENT_TYPE, b"multipart/");
    if begins(header::AUTHORIZATION, b"AWS") || query::raw_pairs(query).any(signs) || is_form {
        return true;
    }

    let Some(domain) = domain else {
        return false;
    };
    let host = headers
        .get(header::HOST)
        .and_then(|value| value.to_str().ok());
    let mut parameters = query::raw_pairs(query);
    address::bucket_in(host.unwrap_or_default(), domain).is_some()
        && bearer::token(headers).is_none()
        && !headers.contains_key(routes::HEADER_AUTH)
        && !parameters.any(|(name, _)| name == "sig")
}
