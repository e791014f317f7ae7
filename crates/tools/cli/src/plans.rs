//! Asks the server to work out a [plan](s3_wire::plans), or to apply one.

use anyhow::{Context, Result};
use client::s3::S3Path;
use client::{ErrorCode, S3};
use http::Method;
use s3_wire::plans::{PARAMETER, PlanRequest};

/// Sends a request about `bucket`, which is empty for a plan about users.
pub(crate) async fn send<Request: PlanRequest>(
    s3: &S3,
    bucket: &str,
    request: &Request,
) -> Result<Request::Response> {
    let target = S3Path {
        bucket,
        key: b"",
        query: &[(PARAMETER, ""), ("name", Request::NAME)],
    };
    let document = serde_json::to_vec(request)?.into();
    let response = match s3.send_signed_document(Method::PUT, target, document).await {
        Err(error) if error.code() == Some(&ErrorCode::NotImplemented) => {
            let address = s3.address();
            return Err(error).context(format!(
                "{address} cannot run this command: use a server that is upgraded to kvfs {}",
                env!("CARGO_PKG_VERSION")
            ));
        }
        response => response?,
    };
    serde_json::from_slice(&response).context("the response is not the plan that was asked for")
}
