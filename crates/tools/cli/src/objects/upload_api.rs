//! Chooses the API for the uploads of a session that has keys for both S3 and the native API, as on
//! a server.
//!
//! The native API ignores policies. So the choice is made before the first upload, from the
//! bucket's policy, and a refusal of an upload is final.

use anyhow::Result;
use client::s3::S3Path;
use client::{ErrorCode, NativeError};
use http::{HeaderMap, Method};
use s3_wire::pattern::matches;
use serde_json::Value;

use crate::session::Session;

/// The buckets whose S3 paths can also be paths of the native API or of the console.
const AMBIGUOUS_BUCKETS: [&str; 2] = ["v1", "ui"];

/// The APIs that can take the uploads to a bucket.
pub(super) enum UploadApi {
    /// Both, because the bucket's policy denies no upload.
    Either,
    /// Only S3, because the bucket's policy denies some uploads.
    S3ByPolicy,
    /// The access key, which the user has named, may not read the policy. It may be allowed to
    /// upload all the same.
    Unknown,
    /// Only the native API. If S3 was asked, the error says why the access key cannot serve.
    Native(Option<NativeError>),
}

impl UploadApi {
    /// Asks S3 for the policy of a bucket. Fails if the store does not respond.
    pub async fn of(session: &Session<'_>, bucket: &str) -> Result<Self> {
        if session.access_key().is_err() || AMBIGUOUS_BUCKETS.contains(&bucket) {
            return Ok(Self::Native(None));
        }
        let path = S3Path {
            bucket,
            key: b"",
            query: &[("policy", "")],
        };
        let s3 = session.s3()?;
        let error = match s3
            .send_request(Method::GET, path, HeaderMap::new(), "")
            .await
        {
            Ok((_, policy)) if denies_uploads(&policy) => return Ok(Self::S3ByPolicy),
            Ok(_) => return Ok(Self::Either),
            Err(error) => error,
        };
        match &error {
            NativeError::Refused { code, status, .. } => match code {
                ErrorCode::NoSuchBucket | ErrorCode::NoSuchBucketPolicy => Ok(Self::Either),
                ErrorCode::AccessDenied if !session.signs_with_client_file() => Ok(Self::Unknown),
                _ if status.is_server_error() => Err(error.into()),
                // The key is not valid, or the bucket belongs to another account.
                _ => Ok(Self::Native(Some(error))),
            },
            // A proxy passes on only the paths of the native API.
            NativeError::Broken { .. } => Ok(Self::Native(Some(error))),
            NativeError::Unreachable { .. } => Err(error.into()),
        }
    }
}

/// Returns whether a policy has a `Deny` for `s3:PutObject`, whatever its principals, resources and
/// conditions are. Only the store can evaluate those.
fn denies_uploads(policy: &[u8]) -> bool {
    let Ok(policy) = serde_json::from_slice::<Value>(policy) else {
        return true;
    };
    let covers_upload = |actions: &Value| {
        let mut patterns = list(actions).iter().filter_map(Value::as_str);
        // `matches` has only one wildcard. A wider pattern merely sends more uploads over S3.
        patterns.any(|pattern| matches(&pattern.to_lowercase().replace('?', "*"), "s3:putobject"))
    };
    list(&policy["Statement"]).iter().any(|statement| {
        statement["Effect"] != "Allow"
            && (covers_upload(&statement["Action"]) || !statement["NotAction"].is_null())
    })
}

/// Returns the items of an element of a policy, which can be a list or a single item.
fn list(value: &Value) -> &[Value] {
    value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice)
}
