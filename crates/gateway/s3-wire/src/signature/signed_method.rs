//! Recognizes a signature that is right, but for another method than the request has.
//!
//! A caching proxy can turn HEAD into GET, and people use a presigned URL with the wrong method.
//! Such a request is still refused. Naming the method reveals nothing, because the sender could
//! simply try it.

use crate::error::S3Error;

/// The element of an error that names the method which the signature fits.
pub const SIGNED_METHOD: &str = "SignedMethod";

/// Returns `error`, with a message that names the signed method if the signature is valid for
/// another method than `sent`. `fits` verifies the signature for a method.
pub fn blame_method(sent: &str, mut error: S3Error, fits: impl Fn(&str) -> bool) -> S3Error {
    // Try only the usual mix-ups, because each attempt costs hashing that an unauthenticated client
    // can trigger.
    let candidates: &[&str] = match sent {
        "GET" => &["HEAD", "PUT"],
        "HEAD" => &["GET"],
        "POST" => &["PUT"],
        _ => &[],
    };
    let Some(signed) = candidates.iter().copied().find(|method| fits(method)) else {
        return error;
    };
    error.message = format!(
        "The signature fits a {signed} request, but the request has arrived as {sent}. To fix \
         that, {}.",
        remedy(signed)
    )
    .into();
    error.detail(SIGNED_METHOD, signed)
}

/// Returns what to do about a request that was signed for this method, and has arrived with
/// another.
pub fn remedy(signed: &str) -> String {
    if signed == "HEAD" {
        "bypass the cache of the proxy or CDN, because caches turn HEAD into GET".into()
    } else {
        format!("send the request as {signed}, or sign it for the method that the client uses")
    }
}
