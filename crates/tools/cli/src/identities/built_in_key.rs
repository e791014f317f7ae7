//! Explains the failures of commands on a server whose *built-in key* was removed or disabled. That
//! is the access key in the server's client file, with which commands sign their S3 requests.

use std::time::Duration;

use admin_api::AdminError;
use admin_api::endpoints::{ACCESS_KEYS, SERVERS};
use admin_api::keys::access_key_id;
use anyhow::{Error, Result};
use bootstrap::client_file::ClientFile;
use client::NativeError;
use health::Problem;
use http::StatusCode;
use transfer::TransferError;

use crate::errors::NoAccessKey;
use crate::session::Session;

/// Timeout for asking the store about the key. It is short, because `kvfs keys env` also prints the
/// key while the store is down.
const RESPONSE_WITHIN: Duration = Duration::from_secs(5);

/// Adds the reason and the remedy to an error that the built-in key has caused. The exit code stays
/// the same.
pub(crate) async fn explain(session: &Session<'_>, error: Error) -> Error {
    if (error.is::<NoAccessKey>() || is_forbidden(&error))
        && session.signs_with_client_file()
        && let Some(warning) = problem(session).await
    {
        return error.context(warning.to_string());
    }
    error
}

/// Fails if the store is known to refuse the access key of the client file.
pub(crate) async fn check(session: &Session<'_>) -> Result<()> {
    match problem(session).await {
        Some(warning) => Err(AdminError::Refused(warning.to_string()).into()),
        None => Ok(()),
    }
}

fn is_forbidden(error: &Error) -> bool {
    let status = match error.downcast_ref::<NativeError>() {
        Some(NativeError::Refused { status, .. }) => Some(*status),
        _ => error.downcast_ref().and_then(TransferError::status),
    };
    status == Some(StatusCode::FORBIDDEN)
}

/// Asks the store about the key. Returns `None` after any error, because the caller then has its
/// own result to report.
async fn problem(session: &Session<'_>) -> Option<Problem> {
    let file = ClientFile::read(&session.store.client_path()?).ok()?;
    // The key of the file means nothing to a store at another address.
    if session.store.endpoint.is_some() || session.store.coord.is_some() {
        return None;
    }
    let ask = async {
        let admin = session.admin().ok()?;
        let warning = match &file.access_secret {
            Some(secret) => {
                let registered = admin.fetch(&ACCESS_KEYS).await.ok()?;
                health::built_in_key_problem(&access_key_id(secret), &registered)?
            }
            // A server that starts leaves a removed key out of the file.
            None => Problem::BuiltInKeyRemoved,
        };
        // Only `kvfs server` can rotate its credentials, and only it has this endpoint.
        admin.fetch(&SERVERS).await.ok()?;
        Some(warning)
    };
    tokio::time::timeout(RESPONSE_WITHIN, ask).await.ok()?
}
