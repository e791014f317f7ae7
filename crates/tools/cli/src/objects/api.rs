//! Chooses between S3 and kvfs's own *native* HTTP API, for the commands that can use both.

use admin_api::endpoints::requests::WhichBucket;
use admin_api::endpoints::{BUCKET_POLICY, STORE_REDUNDANCY};
use anyhow::{Result, anyhow, ensure};
use bootstrap::text::variable;
use client::{Native, NativeError};
use domain::redundancy::COPIED_BYTES;
use http::StatusCode;
use transfer::TransferError;
use transfer::files::Store;
use transfer::remote::Remote;

use crate::confirmation::{Ask, confirm};
use crate::errors::{NotFound, WrongUsage};
use crate::remotes::own_store;
use crate::session::Session;

/// Returns a client for the store. It uses S3 if the session has an access key but no URL key,
/// which signs requests to the native API.
pub(crate) fn store(session: &Session<'_>) -> Result<Store> {
    if session.uses_s3()? {
        return s3(session).map(Store::S3);
    }
    client(session).map(Store::Native)
}

/// Like [`store`], for the uploads of `kvfs cp`, which prefer S3 and so ignore no access key.
pub(crate) fn store_for_uploads(session: &Session<'_>) -> Result<Store> {
    if !session.uses_s3()? && s3(session).is_ok() {
        return Ok(Store::Native(session.native()?));
    }
    store(session)
}

/// Returns the store for a command that needs S3.
pub(crate) fn s3(session: &Session<'_>) -> Result<Remote> {
    let store = own_store(session)?;
    note_ignored_key(session, true);
    Ok(store)
}

/// Like [`store`], for a single request that is the same in both APIs.
pub(crate) fn client(session: &Session<'_>) -> Result<Native> {
    let native = session.native()?;
    let uses_s3 = session.uses_s3()?;
    note_ignored_key(session, uses_s3);
    Ok(if uses_s3 {
        native
            .over_s3(session.access_key()?)
            .with_session_token(session.session_token()?)
    } else {
        native
    })
}

/// Fails if a flag that only the native API has would be ignored.
pub(crate) fn check_native_flag(
    session: &Session<'_>,
    flag: &str,
    value: &Option<String>,
) -> Result<()> {
    ensure!(
        value.is_none() || !session.uses_s3()?,
        WrongUsage(format!(
            "{flag} needs a URL key, which only the client file of a server has. Leave the flag \
             out, so that the settings of the bucket and of `kvfs server` apply"
        ))
    );
    Ok(())
}

/// Creates the bucket of an upload if it is missing, and says so. On a terminal, it asks first,
/// because the name may be mistyped.
pub(crate) async fn provide_bucket(store: &Store, bucket: &str, ask: Ask) -> Result<()> {
    if ask.prompts() && lacks_bucket(store, bucket).await {
        confirm(&format!("There is no bucket {bucket}. Create it?"))?;
    }
    if !store.provide_bucket(bucket).await? {
        return Ok(());
    }
    // Do not leave this to the upload. One over S3 creates no bucket, and a native one creates it
    // without a public access block.
    if let Store::Native(native) = store {
        match native.create_bucket(bucket).await {
            // Another command has created it meanwhile.
            Err(NativeError::Refused {
                status: StatusCode::CONFLICT,
                ..
            }) => return Ok(()),
            created => created?,
        }
    }
    eprintln!("created the bucket {bucket}");
    Ok(())
}

/// Returns whether a bucket is known to be missing. Other errors are ignored, because the caller
/// may be allowed to upload without being allowed to list.
async fn lacks_bucket(store: &Store, bucket: &str) -> bool {
    match store {
        // With the native API, this call only checks for the bucket.
        Store::Native(_) => store.provide_bucket(bucket).await.unwrap_or(false),
        Store::S3(_) => {
            let listed = store.has_prefix(bucket, "").await;
            listed.is_err_and(|error| error.status() == Some(StatusCode::NOT_FOUND))
        }
    }
}

/// Tells the user if an upload with the native API was stored as full copies, whereas an upload
/// with S3 would have been erasure-coded and taken less space.
pub(crate) async fn note_copies(
    session: &Session<'_>,
    store: &Store,
    bucket: &str,
    longest_bytes: u64,
) {
    // If the caller may not query the store's redundancy, print no note.
    let missed_scheme = async {
        let admin = session.admin().ok()?;
        let report = admin.fetch(&STORE_REDUNDANCY).await.ok()?;
        let scheme = report.ec.filter(|_| !report.is_overridden)?;
        let which = WhichBucket {
            bucket: bucket.into(),
        };
        let policy = admin.query(&BUCKET_POLICY, &which).await.ok()?;
        (policy == Default::default()).then_some(scheme)
    };
    if matches!(store, Store::Native(_))
        && longest_bytes > COPIED_BYTES
        && let Some(scheme) = missed_scheme.await
    {
        eprintln!(
            "note: this upload has stored large objects as copies, which take more space than the \
             store's {scheme}. `kvfs bucket rewrite {bucket}` converts them"
        );
    }
}

/// Turns a 404 into "object not found". The response to a HEAD has no body that could give the
/// reason.
pub(crate) fn explain(error: TransferError) -> anyhow::Error {
    match error.status() {
        Some(StatusCode::NOT_FOUND) => anyhow!(NotFound("object not found".into())),
        _ => error.into(),
    }
}

fn note_ignored_key(session: &Session<'_>, uses_s3: bool) {
    let secret = variable("AWS_SECRET_ACCESS_KEY").map(String::into_bytes);
    let is_other = |id: String| {
        !session
            .access_key()
            .is_ok_and(|key| key.id == id && secret.is_none_or(|secret| secret == key.secret))
    };
    if !uses_s3 && variable("KVFS_SECRET_ACCESS_KEY").is_some() {
        eprintln!(
            "note: KVFS_SECRET_ACCESS_KEY is ignored, because the URL key of the client file or \
             of EDGE_URLKEY_SECRET comes first"
        );
    } else if variable("AWS_ACCESS_KEY_ID").is_some_and(is_other) {
        eprintln!("note: AWS_ACCESS_KEY_ID is ignored; this command uses another key");
    }
}
