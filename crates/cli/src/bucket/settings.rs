//! Reads and changes the settings of a bucket over S3.

use bytes::Bytes;
use client::s3::Target;
use client::{NativeError, S3};
use http::{HeaderMap, Method};

/// Returns the document of a setting, for example `versioning`.
pub async fn get(s3: &S3, bucket: &str, setting: &str) -> Result<Bytes, NativeError> {
    change(s3, Method::GET, bucket, setting, "").await
}

/// Sends a request about a setting. Returns the document of the response.
pub async fn change(
    s3: &S3,
    method: Method,
    bucket: &str,
    setting: &str,
    document: impl Into<Bytes>,
) -> Result<Bytes, NativeError> {
    let place = Target {
        bucket,
        key: b"",
        query: &[(setting, "")],
    };
    let asked = s3.ask(method, place, HeaderMap::new(), document);
    Ok(asked.await?.1)
}
