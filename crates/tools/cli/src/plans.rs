//! Asks the server to work out a [plan](s3_wire::plans), or to apply one.

use admin_api::AdminError;
use anyhow::{Context, Result, bail};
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
        Err(error) if error.code() == Some(&ErrorCode::NotImplemented) => bail!(too_old()),
        response => response?,
    };
    serde_json::from_slice(&response).context("the response is not the plan that was asked for")
}

/// Returns the error for a server that does not know a plan.
pub(crate) fn too_old() -> AdminError {
    let why = "this server is too old to plan the change, so nothing was changed; use an upgraded \
               server";
    AdminError::Conflict(why.into())
}
