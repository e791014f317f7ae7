//! Handles S3 requests.
//!
//! Each request goes through the same steps: find the address and the operation, check the
//! signature, check the permission, and then read the body. A request that is refused before its
//! body is read does not get `100 Continue`, so the client does not send the body for nothing.
//!
//! A change is committed only if its bucket still has the settings that allowed it. Otherwise, the
//! gateway runs the request again, beginning with the permission check. It reuses the XML or JSON
//! body that it has already read. A handler asks for this with the error `OperationAborted`, also
//! if anything else that it has read is gone before its next step.

mod admin_caller;
mod attributes;
mod audit;
mod body;
mod budget;
mod checksums;
mod context;
mod encryption;
mod headers;
mod keywords;
mod operations;
mod origin;
mod outdated;
mod plans;
mod proxy_warnings;
mod recognition;
mod refusal;
pub mod requests;
mod signer;
mod source_marks;
mod traced;

use std::sync::Arc;

use ::objects::KeyCheck;
use api::routes::OperationName;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::Response;
use bootstrap::audit::{Audit, to_its_end};
use bootstrap::header_case::spell_like_aws;
use bootstrap::respond::{Respond, Service};
use futures_util::future::BoxFuture;
use platform::shares::Shares;
use platform::sync::Mutex;
use platform::{Clock, request_id};
use tokio::sync::Semaphore;

use crate::model::Bucket;
use crate::store::Store;
use crate::store::reserve_audit_line;
pub use admin_caller::AdminCaller;
use audit::AuditContext;
use budget::DocumentBudget;
use context::RequestContext;
use iam::oidc::Providers;
use operations::{
    bucket_policy, buckets, changes, copy, deletes, forms, identities, list, moving, notifications,
    objects, properties, replication, replication_for_mc, revert, uploads, website,
};
pub use origin::ReplicationReader;
pub use recognition::is_for_bucket;
use refusal::{drain, refusal};
use s3_wire::address::Address;
use s3_wire::attributes::header_bytes;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::operation::Operation;
use s3_wire::settings::cors;
use signer::{RequestCredentials, with_new_keys};
pub use traced::{author, name_in_logs};

/// The minimum size that S3 requires of each part of a multipart upload, except for the last.
pub const MIN_PART_BYTES: u64 = 5 << 20;

/// The settings of an S3 listener.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The region that signatures must name. Without one, they can name any.
    pub region: Option<String>,
    /// The domains whose subdomains are buckets, separated by commas.
    pub domain: Option<String>,
    /// Whether clients reach the listener through TLS.
    pub is_tls: bool,
    /// The CORS rules of buckets that have none.
    pub cors: Vec<cors::Rule>,
    /// Whether new objects and buckets are private, whatever their headers say.
    pub ignores_acl_headers: bool,
    /// Whether `PutBucketAcl` and `PutObjectAcl` can give permissions to others than the owners.
    pub allows_acl_grants: bool,
    /// The minimum size of a part. Only simulations use less than [`MIN_PART_BYTES`].
    pub min_part_bytes: u64,
}

impl Settings {
    /// Returns the region that the store reports.
    pub fn own_region(&self) -> &str {
        self.region.as_deref().unwrap_or(DEFAULT_REGION)
    }
}

/// The region that the store reports if none is configured. It is also the default of S3 clients.
const DEFAULT_REGION: &str = "us-east-1";

/// An S3 listener.
#[derive(Clone)]
pub struct S3Service {
    /// Buckets and objects.
    pub store: Arc<Store>,
    /// The region, the domains and the limits.
    pub settings: Arc<Settings>,
    /// Clock for the validity of signatures.
    pub clock: Arc<dyn Clock>,
    /// The audit log, if there is one.
    pub audit: Option<Audit>,
    /// The OIDC providers. If this is `None`, no OIDC token is accepted.
    pub providers: Option<Arc<Providers>>,
    /// The recent requests, for `kvfs trace` and `kvfs why`.
    pub requests: Arc<requests::Requests>,
}

/// Maximum attempts of a request while other requests change the same bucket. An attempt fails only
/// because a competing request has succeeded.
const ATTEMPTS: usize = 20;

/// Maximum number of long polls that wait for changes of a bucket. Each reads the bucket's change
/// feed five times a second. One account gets at most half of them.
const MAX_WATCHERS: usize = 512;

/// The memory for object data for each anonymous upload that may run at the same time. Such an
/// upload also takes about 150 KiB for its connection, which no budget counts.
const BYTES_PER_ANONYMOUS_UPLOAD: usize = 2 << 20;

/// A listener with the state that its requests share.
struct Listener {
    service: S3Service,
    documents: DocumentBudget,
    /// Limits the long uploads of anonymous clients.
    anonymous_uploads: Arc<Semaphore>,
    /// Limits the requests that wait for changes.
    watchers: Shares,
    /// Held while a request is retried, so that the retries in one gateway do not conflict with
    /// each other again.
    turn: tokio::sync::Mutex<()>,
}

/// Returns an S3 listener. It responds to every path.
pub fn service(service: S3Service) -> Service {
    let uploads = service.store.budget_bytes() / BYTES_PER_ANONYMOUS_UPLOAD;
    Arc::new(SharedListener(Arc::new(Listener {
        service,
        anonymous_uploads: Arc::new(Semaphore::new(uploads.max(1))),
        documents: DocumentBudget::default(),
        watchers: Shares::new(MAX_WATCHERS),
        turn: tokio::sync::Mutex::default(),
    })))
}

/// Returns an S3 listener as an axum router.
pub fn router(service: S3Service) -> axum::Router {
    self::service(service).into_router()
}

/// A listener that can be moved into a task. With an audit log, a request keeps running after its
/// client has disconnected, so the request cannot borrow the listener.
struct SharedListener(Arc<Listener>);

impl Respond for SharedListener {
    fn respond(&self, request: Request) -> BoxFuture<'_, Response> {
        if self.0.service.audit.is_none() {
            return Box::pin(handle(&self.0, request));
        }
        let listener = self.0.clone();
        Box::pin(to_its_end(async move { handle(&listener, request).await }))
    }
}

async fn handle(listener: &Listener, request: Request) -> Response {
    let service = &listener.service;
    let begun = service.clock.monotonic();
    let (parts, body) = request.into_parts();
    let id = request_id::current().unwrap_or_else(|| "-".into());

    // A handler takes the body when it needs it. Until then, the request can be retried.
    let body = Mutex::new(Some(body));
    let (sites, cors_failure) = match cors_headers(service, &parts).await {
        Ok(sites) => (sites, None),
        Err(error) => (None, Some(error)),
    };
    let audit = AuditContext::default();
    let is_for_identities = identities::is_for(service, &parts);

    // Reserve the audit line first: if a required log is unwritable, nothing may be executed. Then
    // authenticate and dispatch the request, to IAM and STS or to S3.
    let (line, mut result) = match reserve_audit_line(service.audit.as_ref(), &service.clock) {
        Ok(line) if is_for_identities => {
            // Boxed, so that the future of each S3 request stays small.
            (
                line,
                Box::pin(identities::respond_to(service, &parts, &body, &audit, &id)).await,
            )
        }
        Ok(line) => (
            line,
            respond_to(listener, &parts, &body, &audit, sites.is_some()).await,
        ),
        Err(error) => (None, Err(error)),
    };
    if result.is_err() && bootstrap::anonymous::was_refused(&parts.extensions) {
        let message = "Too many clients without credentials are sending requests. Try again.";
        result = Err(S3Error::new(Code::SlowDown, message));
    }
    // Without the bucket's rules, a preflight can be neither allowed nor denied.
    if let Some(failure) = cors_failure
        && parts.method == Method::OPTIONS
    {
        result = Err(failure);
    }

    // Record the result for `kvfs trace`, and render an error in the format of its API.
    traced::record(service, &parts, &audit, &id, begun, &mut result);
    let refused = result.as_ref().err().map(|error| error.code);
    let mut response = match result {
        Ok(response) => response,
        Err(error) if is_for_identities => identities::refusal(&id, error),
        Err(error) => refusal(service, &parts, &id, error),
    };

    // Every response gets the request id and the CORS headers, even an error.
    if let Ok(value) = HeaderValue::try_from(&*id) {
        let headers = response.headers_mut();
        headers.insert(
            const { HeaderName::from_static("x-amz-request-id") },
            value.clone(),
        );
        headers.insert(const { HeaderName::from_static("x-amz-id-2") }, value);
    }
    add_cors(&mut response, sites);
    keep_author_private(&mut response);
    spell_like_aws(&mut response);

    // Pass the error's code to the website layer, which shows it in its own error page.
    if let Some(code) = refused {
        response.extensions_mut().insert(code);
    }
    // Pass the caller and the operation to the access log and the metrics.
    if let Some((caller, ..)) = audit.caller.get()
        && let Some(name) = name_in_logs(caller)
    {
        response.extensions_mut().insert(name);
    }
    if let Some(operation) = audit.name() {
        let name = OperationName(operation);
        response.extensions_mut().insert(name);
    }

    // Drain the unread body of a refused request, so that the connection can be reused.
    if let (Some(_), Some(body)) = (refused, body.into_inner()) {
        drain(&parts, body).await;
    }

    // Attach the audit line to the response.
    match line {
        Some(line) => {
            let action = audit.into_action(service, &parts, refused, &response);
            line.follow(&parts, action, response)
        }
        None => response,
    }
}

/// Handles a request with the cached access keys and policies. If a metadata read or write of the
/// request reveals that the caller's have changed, the request is repeated.
async fn respond_to(
    listener: &Listener,
    parts: &axum::http::request::Parts,
    body: &Mutex<Option<Body>>,
    audit: &AuditContext,
    is_allowed_site: bool,
) -> Result<Response> {
    let store = &listener.service.store;
    moving::refuse_own_request(store, &parts.headers)?;

    for _ in 0..ATTEMPTS {
        let credentials = RequestCredentials {
            store: store.clone(),
            signer: audit.signer.clone(),
        };
        let check = KeyCheck::new(store.keys_version(), credentials);
        let mut response = check
            .scope(verify_and_dispatch(
                listener,
                parts,
                body,
                audit,
                is_allowed_site,
            ))
            .await;

        // The cached policies may have allowed or denied the request without any metadata lookup,
        // and only a lookup reveals that the cache is outdated. So confirm that the cache is
        // current.
        let is_decided = response
            .as_ref()
            .err()
            .is_none_or(|error| error.code == Code::AccessDenied);
        if is_decided && audit.signer.lock().is_some() {
            response = check.scope(store.confirm_keys()).await.and(response);
        }
        if !check.is_revoked() {
            return response;
        }

        let signer = audit.signer.lock().take();
        signer.map(|signer| signer.current_caller()).transpose()?;
        // The caller's policies have changed. If the body is already consumed, only the client can
        // repeat the request.
        if body.lock().is_none() {
            break;
        }
    }
    Err(signer::policies_changed())
}

async fn verify_and_dispatch(
    listener: &Listener,
    parts: &axum::http::request::Parts,
    body: &Mutex<Option<Body>>,
    audit: &AuditContext,
    is_allowed_site: bool,
) -> Result<Response> {
    let headers = headers::with_query(&parts.headers, parts.uri.query().unwrap_or_default())?;
    let begin = || RequestContext::begin(listener, parts, &headers, body, audit);
    let call = with_new_keys(&listener.service, begin).await?;
    if call.store().is_metadata_outdated() {
        // Boxed, so that the future of each request stays small.
        Box::pin(outdated::admit(&call)).await?;
    }

    let mut attempt = 1;
    let mut turn = None;
    loop {
        // A future is as large as its largest branch, and is copied several times. So box both
        // branches, and give the cheapest operations a small future of their own.
        let response = match call.operation {
            Operation::GetObject | Operation::HeadObject => Box::pin(objects::get(&call)).await,
            _ => Box::pin(dispatch(&call, parts, is_allowed_site)).await,
        };
        match response {
            Err(error) if error.code == Code::OperationAborted && attempt < ATTEMPTS => {}
            // SDKs repeat a request after 503, but not after the 409 of `OperationAborted`.
            Err(error) if error.code == Code::OperationAborted => {
                let message = "Other requests keep changing the bucket or the object. Try again.";
                return Err(S3Error::new(Code::ServiceUnavailable, message));
            }
            Err(error) if error.code == Code::AccessDenied => {
                return call.check_budget().and(Err(error));
            }
            Err(error) if outdated::reports_absence(call.operation, error.code) => {
                return outdated::check(&call).and(Err(error));
            }
            // If evaluating the policies has exceeded the request's work limit, the list may lack
            // entries that the caller may see. Fail instead of returning it.
            Ok(list) if parts.method == Method::GET => return call.check_budget().map(|()| list),
            response => return response,
        }
        attempt += 1;
        match call.operation {
            // The request's body is already consumed, so the client must send it again.
            Operation::PutObject | Operation::PostObject | Operation::UploadPart => {
                let message = "The settings of the bucket have changed in the meantime. Try again.";
                return Err(S3Error::new(Code::ServiceUnavailable, message));
            }
            // A copy can take minutes, so it must not hold the lock that other retries wait for.
            Operation::CopyObject | Operation::UploadPartCopy | Operation::RevertChanges => {}
            _ if turn.is_none() => turn = Some(listener.turn.lock().await),
            _ => {}
        }
    }
}

async fn dispatch(
    call: &RequestContext<'_>,
    parts: &axum::http::request::Parts,
    is_allowed_site: bool,
) -> Result<Response> {
    use Operation::*;
    match call.operation {
        Preflight => preflight(parts, is_allowed_site),
        ListBuckets => buckets::list(call).await,
        CreateBucket => buckets::create(call).await,
        DeleteBucket => buckets::delete(call).await,
        HeadBucket => buckets::head(call).await,
        GetBucketLocation => buckets::location(call).await,
        GetBucketVersioning | PutBucketVersioning => buckets::versioning(call).await,
        GetBucketAcl | PutBucketAcl => buckets::acl(call).await,
        GetBucketPolicy | PutBucketPolicy | DeleteBucketPolicy | GetBucketPolicyStatus => {
            bucket_policy::policy(call).await
        }
        GetBucketTagging | PutBucketTagging | DeleteBucketTagging => buckets::tagging(call).await,
        GetBucketOwnershipControls | PutBucketOwnershipControls | DeleteBucketOwnershipControls => {
            buckets::ownership(call).await
        }
        GetPublicAccessBlock | PutPublicAccessBlock | DeletePublicAccessBlock => {
            buckets::public_access(call).await
        }
        GetBucketEncryption | PutBucketEncryption | DeleteBucketEncryption => {
            encryption::of_bucket(call).await
        }

        ListObjects | ListObjectsV2 | ListObjectVersions | ListMultipartUploads => {
            list::list(call).await
        }
        PutObject => objects::put(call).await,
        GetObject | HeadObject => objects::get(call).await,
        GetObjectAttributes => objects::attributes(call).await,
        DeleteObject => deletes::delete(call).await,
        DeleteObjects => deletes::delete_many(call).await,
        GetObjectAcl | PutObjectAcl => properties::acl(call).await,
        GetObjectTagging | PutObjectTagging | DeleteObjectTagging => {
            properties::tagging(call).await
        }
        CopyObject => copy::object(call).await,

        CreateMultipartUpload => uploads::begin(call).await,
        UploadPart => uploads::part(call).await,
        UploadPartCopy => copy::part(call).await,
        ListParts => uploads::list(call).await,
        CompleteMultipartUpload => uploads::complete(call).await,
        AbortMultipartUpload => uploads::abort(call).await,

        ListChanges => changes::list(call).await,
        MoveMirror => changes::mirror(call).await,
        RevertChanges => Box::pin(revert::revert(call)).await,
        RunPlan => Box::pin(plans::run(call, parts)).await,
        ListenBucketNotification => notifications::listen(call).await,
        GetBucketNotificationConfiguration | PutBucketNotificationConfiguration => {
            notifications::rules(call).await
        }

        GetBucketReplication | PutBucketReplication | DeleteBucketReplication => {
            replication::rules(call).await
        }
        CheckBucketReplication => Box::pin(replication::check(call)).await,
        GetBucketReplicationStatus => replication::report(call).await,
        ResetBucketReplication => replication::resync(call).await,
        GetBucketReplicationMetrics => replication_for_mc::metrics(call).await,
        GetBucketReplicationResetStatus => replication_for_mc::resync_status(call).await,

        PostObject => forms::post(call).await,
        GetBucketWebsite | PutBucketWebsite | DeleteBucketWebsite => website::setting(call).await,
        GetBucketCors | PutBucketCors | DeleteBucketCors => buckets::cors(call).await,
        GetBucketLifecycleConfiguration
        | PutBucketLifecycleConfiguration
        | DeleteBucketLifecycle => buckets::lifecycle(call).await,
        GetObjectLockConfiguration | PutObjectLockConfiguration => buckets::lock(call).await,
        GetObjectRetention | PutObjectRetention => properties::retention(call).await,
        GetReplicaTarget => Box::pin(operations::replicas::describe_target(call)).await,
        PutReplicas => Box::pin(operations::replicas::receive(call)).await,
        PairBucket => Box::pin(operations::replicas::pairing::pair(call)).await,
        PutObjectSource => properties::source(call).await,
        GetObjectLegalHold | PutObjectLegalHold => properties::legal_hold(call).await,

        BeginMove => Box::pin(moving::begin(call)).await,
        PutRemoteObject => Box::pin(moving::put(call)).await,
        GetVerdicts => Box::pin(moving::verdicts(call)).await,
        AdoptOriginals => Box::pin(moving::adopt(call)).await,
    }
}

/// Returns the CORS headers that let another origin read the response, if the bucket allows that.
/// Error responses get them too, because a script could not otherwise read the error.
async fn cors_headers(
    service: &S3Service,
    parts: &axum::http::request::Parts,
) -> Result<Option<Vec<(&'static str, String)>>> {
    if !parts.headers.contains_key(header::ORIGIN) {
        return Ok(None);
    }
    let host = parts.headers.get(header::HOST);
    let host = host.and_then(|host| host.to_str().ok()).unwrap_or_default();
    let address = Address::parse(parts.uri.path(), host, service.settings.domain.as_deref());
    let Ok(Address::Bucket(bucket) | Address::Object(bucket, _)) = address else {
        return Ok(None);
    };
    let bucket = service.store.bucket_if_any(&bucket).await?;
    Ok(bucket.and_then(|bucket| cors_of_bucket(service, &bucket, parts)))
}

/// Like [`cors_headers`], for a bucket that was already read.
pub(crate) fn cors_of_bucket(
    service: &S3Service,
    bucket: &Bucket,
    parts: &axum::http::request::Parts,
) -> Option<Vec<(&'static str, String)>> {
    let header = |name: &str| parts.headers.get(name)?.to_str().ok();
    let origin = header("origin")?;
    let method = header("access-control-request-method").unwrap_or(parts.method.as_str());
    let headers = header("access-control-request-headers").unwrap_or_default();
    let rules = if bucket.cors.is_empty() {
        &service.settings.cors[..]
    } else {
        &bucket.cors[..]
    };
    cors::allow(rules, origin, method, headers)
}

/// Adds the CORS headers, if there are any. `Vary: Origin` is always set. Otherwise, a cache could
/// serve a response without CORS headers to an allowed origin, whose browser would then reject it.
pub(crate) fn add_cors(response: &mut Response, allowed: Option<Vec<(&'static str, String)>>) {
    let origin = const { HeaderValue::from_static("Origin") };
    response.headers_mut().insert(header::VARY, origin);
    for (name, value) in allowed.unwrap_or_default() {
        set(response, name, &value);
    }
}

/// Keeps a cache from serving an author to another client. An object's own `Cache-Control` can
/// allow a shared cache to store even the response to a signed request.
fn keep_author_private(response: &mut Response) {
    let headers = response.headers_mut();
    if headers.contains_key(const { HeaderName::from_static(s3_wire::attributes::authors::HEADER) })
    {
        headers.append(header::VARY, HeaderValue::from_static("Authorization"));
        headers.append(
            header::VARY,
            HeaderValue::from_static(api::headers::WANT_AUTHOR),
        );
    }
}

/// Handles a CORS preflight request.
fn preflight(parts: &axum::http::request::Parts, is_allowed: bool) -> Result<Response> {
    let names = ["origin", "access-control-request-method"];
    if names.iter().any(|name| !parts.headers.contains_key(*name)) {
        let message = "A preflight needs an Origin and an Access-Control-Request-Method.";
        return Err(S3Error::new(Code::InvalidRequest, message));
    }
    if !is_allowed {
        return Err(Code::AccessForbidden.into());
    }
    Ok(empty(StatusCode::OK))
}

/// Returns a response with a document.
fn document(text: String) -> Response {
    let mut response = Response::new(Body::from(text));
    let xml = HeaderValue::from_static("application/xml");
    response.headers_mut().insert(header::CONTENT_TYPE, xml);
    response
}

/// Returns a response with JSON.
fn json(value: &impl serde::Serialize) -> Result<Response> {
    let mut response = document(serde_json::to_string(value).map_err(|_| Code::InternalError)?);
    set(&mut response, "content-type", "application/json");
    Ok(response)
}

/// Returns a response without a body.
fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

/// Adds a header, unless its name or value is invalid. Values come from the stored metadata, and a
/// damaged record must not cause a panic.
fn set(response: &mut Response, name: &str, value: &str) {
    let name = HeaderName::from_bytes(name.as_bytes());
    let value = HeaderValue::from_bytes(&header_bytes(value));
    if let (Ok(name), Ok(value)) = (name, value) {
        response.headers_mut().insert(name, value);
    }
}
