//! Works out and applies [plans](s3_wire::plans).
//!
//! A plan needs no permission of its own. Its handler reads and changes the store through
//! [`Steps`], which are ordinary S3 and IAM requests of the same caller.

mod access;
mod restore;
mod steps;

use std::future::{Ready, ready};

use axum::http::request::Parts;
use axum::response::Response;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::plans::access::{AccessRequest, BucketChange, FindPublicObjects, HolderChange};
use s3_wire::plans::{MAX_REQUEST_BYTES, PlanRequest, Probe};

use self::steps::Steps;
use super::context::RequestContext;
use super::json;

pub(super) async fn run(call: &RequestContext<'_>, parts: &Parts) -> Result<Response> {
    let steps = Steps::of(call, parts)?;
    let name = call.parameter("name").unwrap_or_default();

    /// Calls the handler whose request type has the name.
    macro_rules! dispatch {
        ($($request:ty => $handler:path,)*) => {
            $(if name == <$request>::NAME {
                let request = read::<$request>(call).await?;
                let response: <$request as PlanRequest>::Response =
                    Box::pin($handler(&steps, request)).await?;
                return json(&response);
            })*
        };
    }
    dispatch! {
        Probe => probe,
        s3_wire::plans::restore::Scan => restore::scan,
        s3_wire::plans::restore::Check => restore::check,
        s3_wire::plans::restore::Apply => restore::apply,
        AccessRequest<BucketChange> => access::bucket::run,
        AccessRequest<HolderChange> => access::holder::run,
        FindPublicObjects => access::public_objects::run,
    }

    let message = "This server does not know this plan.";
    Err(S3Error::new(Code::NotImplemented, message))
}

fn probe(_: &Steps<'_>, request: Probe) -> Ready<Result<Probe>> {
    ready(Ok(request))
}

async fn read<Request: PlanRequest>(call: &RequestContext<'_>) -> Result<Request> {
    serde_json::from_slice(call.document(MAX_REQUEST_BYTES).await?).map_err(|error| {
        let message = format!("The document is invalid: {error}.");
        S3Error::new(Code::InvalidRequest, message)
    })
}
