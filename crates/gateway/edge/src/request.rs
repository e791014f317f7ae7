//! Reads the headers of requests.

use api::{ErrorCode, conditions};
use axum::http::HeaderMap;
use domain::change::Precondition;

use crate::reply::Failure;

/// Returns the value of a header. Values that are not printable ASCII are an error.
pub(crate) fn text<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, Failure> {
    match headers.get(name).map(|value| value.to_str()) {
        None => Ok(None),
        Some(Ok(value)) => Ok(Some(value)),
        Some(Err(_)) => Err(bad_argument(format!("{name}: not printable ASCII"))),
    }
}

/// Returns the condition for a write.
pub(crate) fn precondition(headers: &HeaderMap) -> Result<Precondition, Failure> {
    conditions::check_tags(headers).map_err(bad_argument)?;
    conditions::check_write(headers).map_err(bad_argument)?;
    Ok(conditions::precondition(headers))
}

pub(crate) fn bad_argument(message: impl Into<String>) -> Failure {
    Failure::new(ErrorCode::BadArgument, message)
}
