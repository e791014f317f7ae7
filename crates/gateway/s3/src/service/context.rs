//! The context of a request whose signature was checked: its parameters, its caller and its body.

mod authors;
mod conditions;
mod permissions;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use admin_api::keys::sign_on::REVOCATION_MARK;
use api::headers::Named;
use axum::body::{Body, BodyDataStream};
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderMap};
use bootstrap::anonymous::mark_caller_known;
use domain::change::Precondition;
use domain::encryption::Envelope;
use domain::record::ObjectName;
use domain::{BucketName, ObjectKey};
use percent_encoding::percent_encode;
use platform::shares::Permit;
use platform::sync::Mutex;
use tokio::sync::OwnedSemaphorePermit;

pub(super) use self::permissions::Described;
use super::audit::AuditContext;
use super::body::CheckedBody;
use super::budget::DocumentPermit;
use super::headers::{self, MAX_TAGS};
use super::origin::{Origin, Place, ReplicationReader, Signing};
use super::signer::{Delegation, Signer};
use super::{Listener, S3Service};
use crate::model::{Bucket, Tags, VersionId};
use crate::store::{ObjectLookup, Store};
use iam::access::acl::Permission;
use iam::access::arn::is_account;
use iam::access::lock::ObjectLock;
use iam::access::{Budget, Caller};
use iam::credentials::stray_token;
use s3_wire::address::{Address, bucket_in};
use s3_wire::checksum::Algorithm;
use s3_wire::digests::Digests;
use s3_wire::documents;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::operation::{self, Operation};
use s3_wire::query;
use s3_wire::signature::sigv2::SigV2;
use s3_wire::signature::sigv4::{Payload, Request, Seed, Signature};

/// The bucket or object that a permission is for.
#[derive(Clone, Copy)]
pub(super) struct Resource<'a> {
    pub bucket: &'a BucketName,
    /// `None` for the bucket itself.
    pub key: Option<&'a ObjectKey>,
    pub version: Option<VersionId>,
    /// The tags of the existing object.
    pub tags: &'a [(String, String)],
}

/// The header with the owner that the client expects.
pub(super) const EXPECTED_OWNER: &str = "x-amz-expected-bucket-owner";

/// An anonymous upload of at most this many bytes stays in the budget for anonymous clients.
const SHORT_UPLOAD_BYTES: u64 = 16 << 10;

/// A request whose signature was checked.
pub(super) struct RequestContext<'a> {
    pub s3_service: &'a S3Service,
    pub operation: Operation,
    /// The request's headers, together with those in the query.
    pub headers: &'a HeaderMap,
    pub caller: Caller,
    address: Address,
    /// The decoded query parameters.
    query: Vec<(String, String)>,
    pub origin: Origin,
    payload: Payload,
    seed: Option<Seed>,
    pub signer: Option<Signer>,
    /// The request body, or `None` once a handler has taken it.
    body: &'a Mutex<Option<Body>>,
    pub extensions: &'a Extensions,
    /// For the audit log.
    pub audit: &'a AuditContext,
    /// The tags that an object gets, if they are not in a header.
    new_tags: Mutex<Option<Tags>>,
    /// The tags in the header, parsed once, because a policy can ask for them for each condition
    /// and key.
    header_tags: OnceLock<Result<Tags>>,
    /// The stored encryption parameters (the salt and the name of the wrapping key) of the upload
    /// that the request continues, or of the object that it restores. Policy conditions read the
    /// encryption from here.
    envelope: Option<Envelope>,
    /// The lock that an object gets, if it is not in the headers.
    new_lock: OnceLock<ObjectLock>,
    /// The region that the document of `CreateBucket` names.
    pub location: OnceLock<String>,
    /// The value of the condition key `kvfs:PairedBucket`: whether the caller is another store that
    /// replicates into the recorded counterpart of one of its buckets.
    is_paired: AtomicBool,
    /// Limits the work of evaluating policies. The contexts that `as_put` derives from this one
    /// share the limit.
    budget: Arc<Budget>,
    pub listener: &'a Listener,
    /// The place of a long anonymous upload.
    upload_permit: OnceLock<OwnedSemaphorePermit>,
    /// The body, once it was read as a document.
    document: OnceLock<(Vec<u8>, Option<DocumentPermit>)>,
}

impl<'a> RequestContext<'a> {
    /// Checks the signature of a request. `headers` are those of [`headers::with_query`].
    pub fn begin(
        listener: &'a Listener,
        parts: &'a Parts,
        headers: &'a HeaderMap,
        body: &'a Mutex<Option<Body>>,
        audit: &'a AuditContext,
    ) -> Result<Self> {
        let s3_service = &listener.service;
        let host = headers
            .get(http::header::HOST)
            .and_then(|host| host.to_str().ok());
        let domain = s3_service.settings.domain.as_deref();
        let address = Address::parse(parts.uri.path(), host.unwrap_or_default(), domain)?;
        let raw_query = parts.uri.query().unwrap_or_default();
        let operation = operation::identify(&parts.method, &address, raw_query, headers)?;
        // A retry sets the same operation, so the error is ignored.
        audit.operation.set(operation).ok();
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        let query = query::pairs(raw_query).map(|(name, value)| (text(name), text(value)));
        let mut call = Self {
            s3_service,
            operation,
            headers,
            caller: Caller::Anonymous,
            address,
            query: query.collect(),
            origin: Origin::of(s3_service, parts),
            payload: Payload::Unsigned,
            seed: None,
            signer: None,
            body,
            extensions: &parts.extensions,
            audit,
            new_tags: Mutex::new(None),
            header_tags: OnceLock::new(),
            envelope: None,
            new_lock: OnceLock::new(),
            location: OnceLock::new(),
            is_paired: AtomicBool::new(false),
            budget: Arc::default(),
            listener,
            upload_permit: OnceLock::new(),
            document: OnceLock::new(),
        };

        let request = Request {
            method: parts.method.as_str(),
            path: parts.uri.path(),
            query: raw_query,
            headers: &parts.headers,
        };
        // Skip the signature of a preflight. A browser sends it with the URL of the real request,
        // whose signature is for another method.
        if operation == Operation::Preflight {
            return Ok(call);
        }
        if let Some(ReplicationReader(bucket)) = parts.extensions.get::<ReplicationReader>() {
            if !parts.method.is_safe() || call.bucket_name()? != bucket {
                return Err(Code::AccessDenied.into());
            }
            call.origin.is_replication = true;
            return Ok(call);
        }
        if let Some(delegation) = parts.extensions.get::<Delegation>() {
            call.set_caller(delegation.current_signer()?, delegation.signing);
        } else if let Some(signature) = SigV2::find(&request)? {
            call.identify_old_caller(&signature, &request)?;
            call.payload = Payload::of_anonymous(headers)?;
        } else if let Some(signature) = Signature::find(&request)? {
            call.identify_caller(&signature, &request)?;
        } else if headers::session_token(headers, raw_query).is_some() {
            return Err(stray_token());
        } else {
            call.payload = Payload::of_anonymous(headers)?;
        }
        headers::check(headers)?;
        headers::check_limits(operation, headers)?;
        Ok(call)
    }

    fn identify_caller(&mut self, signature: &Signature<'_>, request: &Request<'_>) -> Result<()> {
        // A client cannot sign with the right region while it is still asking for that region.
        let is_asking = self.operation == Operation::GetBucketLocation;
        let region = self
            .s3_service
            .settings
            .region
            .as_deref()
            .filter(|_| !is_asking);
        let token = headers::session_token(request.headers, request.query);
        let verify = |secret: &[u8], now| signature.verify(request, secret, region, now);
        let (signer, seed) =
            Signer::verify(self.s3_service, signature.access_key(), token, verify)?;
        let signer = signer.with_mark(self.parameter(REVOCATION_MARK))?;
        self.seed = Some(seed);
        self.payload = signature.payload();
        let signing = if signature.is_presigned() {
            Signing::v4(Place::Url, self.parameter("X-Amz-Date"))
        } else {
            Signing::v4(Place::Header, None)
        };
        self.set_caller(signer, signing);
        Ok(())
    }

    fn identify_old_caller(&mut self, signature: &SigV2, request: &Request<'_>) -> Result<()> {
        let token = headers::session_token(request.headers, request.query);
        let verify =
            |secret: &[u8], now| signature.verify(request, self.host_bucket(), secret, now);
        let (signer, ()) = Signer::verify(self.s3_service, signature.access_key(), token, verify)?;
        // Version 2 does not sign the parameters of a listing, and botocore also leaves out newer
        // subresources. So the holder of a URL for a folder or for a bucket's setting could turn
        // it into one that lists, creates or deletes the whole bucket.
        let is_narrow =
            matches!(self.address, Address::Object(..)) || self.operation == Operation::HeadBucket;
        if signature.is_presigned() && !is_narrow {
            let message = "A URL for this request needs Signature Version 4.";
            return Err(S3Error::new(Code::AccessDenied, message));
        }
        let place = if signature.is_presigned() {
            Place::Url
        } else {
            Place::Header
        };
        self.set_caller(signer, Signing::v2(place));
        Ok(())
    }

    /// Returns the bucket that the host names, if it names one.
    fn host_bucket(&self) -> Option<&str> {
        bucket_in(
            self.header("host")?,
            self.s3_service.settings.domain.as_deref()?,
        )
    }

    /// Returns the URL of an object in the bucket of the request, as the client can reach it.
    pub fn url_of(&self, name: &ObjectName) -> String {
        // Browsers resolve `.` and `..` between slashes, so encode the slashes of such a key.
        let mut segments = name.key.as_bytes().split(|byte| *byte == b'/');
        let has_dots = segments.any(|segment| segment == b"." || segment == b"..");
        let encoded = if has_dots {
            query::ENCODED
        } else {
            query::ENCODED_PATH
        };
        let key = percent_encode(name.key.as_bytes(), encoded);
        let path = match self.host_bucket() {
            Some(_) => format!("/{key}"),
            None => format!("/{}/{key}", name.bucket),
        };
        let scheme = if self.origin.is_tls { "https" } else { "http" };
        match self.header("host") {
            Some(host) => format!("{scheme}://{host}{path}"),
            None => path,
        }
    }

    fn set_caller(&mut self, signer: Signer, signing: Signing) {
        mark_caller_known(self.extensions);
        self.audit.note_signer(&signer, signing.name());
        self.origin.signing = Some(signing);
        self.caller = signer.caller.clone();
        self.signer = Some(signer);
    }

    /// Returns the put that a browser's POST form stands for. `headers` and `tags` are made from
    /// the form's fields.
    pub fn in_form<'b>(
        &'b self,
        headers: &'b HeaderMap,
        tags: Option<Tags>,
        signer: Option<(&Signer, Signing)>,
        key: ObjectKey,
    ) -> Result<RequestContext<'b>> {
        headers::check(headers)?;
        if let Some((signer, signing)) = signer {
            // The signature is in the form's fields, so the audit log has no caller for this
            // request yet.
            self.audit.note_signer(signer, signing.name());
        }
        self.audit.form_key.set(key.to_string()).ok();
        Ok(RequestContext {
            caller: signer.map_or(Caller::Anonymous, |signed| signed.0.caller.clone()),
            origin: Origin {
                signing: signer.map(|signed| signed.1),
                ..self.origin
            },
            ..self.as_put(headers, tags, key)?
        })
    }

    /// Returns the context of an imaginary put by the same caller, with these headers and tags,
    /// against which policies can be evaluated.
    pub fn as_put<'b>(
        &'b self,
        headers: &'b HeaderMap,
        tags: Option<Tags>,
        key: ObjectKey,
    ) -> Result<RequestContext<'b>> {
        Ok(RequestContext {
            s3_service: self.s3_service,
            operation: Operation::PutObject,
            headers,
            caller: self.caller.clone(),
            address: Address::Object(self.bucket_name()?.clone(), key),
            query: Vec::new(),
            origin: self.origin,
            payload: Payload::Unsigned,
            seed: None,
            signer: None,
            body: self.body,
            extensions: self.extensions,
            audit: self.audit,
            new_tags: Mutex::new(tags),
            header_tags: OnceLock::new(),
            envelope: None,
            new_lock: OnceLock::new(),
            location: OnceLock::new(),
            is_paired: AtomicBool::new(self.is_paired()),
            budget: self.budget.clone(),
            listener: self.listener,
            upload_permit: OnceLock::new(),
            document: OnceLock::new(),
        })
    }

    /// Sets the value that `kvfs:PairedBucket` has in the following permission checks.
    pub fn set_paired(&self, is_paired: bool) {
        self.is_paired.store(is_paired, Ordering::Relaxed);
    }

    fn is_paired(&self) -> bool {
        self.is_paired.load(Ordering::Relaxed)
    }

    pub fn store(&self) -> &'a Store {
        &self.s3_service.store
    }

    /// Returns the name of the bucket. Only operations on the store have none.
    pub fn bucket_name(&self) -> Result<&BucketName> {
        match &self.address {
            Address::Bucket(bucket) | Address::Object(bucket, _) => Ok(bucket),
            Address::Service => Err(Code::InvalidBucketName.into()),
        }
    }

    /// Returns the name of the object. Only operations on objects have one.
    pub fn object_name(&self) -> Result<ObjectName> {
        match &self.address {
            Address::Object(bucket, key) => Ok(ObjectName {
                bucket: bucket.clone(),
                key: key.clone(),
            }),
            Address::Bucket(_) | Address::Service => Err(Code::InvalidRequest.into()),
        }
    }

    /// Returns the value of a parameter.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        let mut pairs = self.query.iter();
        pairs
            .find(|(found, _)| found == name)
            .map(|(_, value)| value.as_str())
    }

    /// Returns the value of the parameter whose name consists of these two parts.
    pub fn prefixed_parameter(&self, prefix: &str, name: &str) -> Option<&str> {
        let mut pairs = self.query.iter();
        let found = pairs.find(|(found, _)| found.strip_prefix(prefix) == Some(name));
        found.map(|(_, value)| value.as_str())
    }

    /// Returns all values of a parameter.
    pub fn parameters(&self, name: &str) -> Vec<String> {
        let named = self.query.iter().filter(|(found, _)| found == name);
        named.map(|(_, value)| value.clone()).collect()
    }

    /// Takes one of the limited slots for long polls, which wait for changes of a bucket.
    pub fn watcher(&self) -> Result<Permit> {
        let account = self.caller.account().unwrap_or_default();
        let place = self.listener.watchers.try_take(account);
        place.ok_or_else(|| {
            S3Error::new(Code::SlowDown, "Too many clients are waiting for changes.")
        })
    }

    /// Returns the number in a parameter.
    pub fn number(&self, name: &str) -> Result<Option<usize>> {
        let Some(value) = self.parameter(name).filter(|value| !value.is_empty()) else {
            return Ok(None);
        };
        value.parse().map(Some).map_err(|_| {
            let message = format!("{name}={value}: expected a whole number.");
            S3Error::argument(name, value, message)
        })
    }

    /// Returns the version that the request names.
    pub fn version(&self) -> Result<Option<VersionId>> {
        let Some(value) = self
            .parameter("versionId")
            .filter(|value| !value.is_empty())
        else {
            return Ok(None);
        };
        value.parse().map(Some).map_err(|()| {
            S3Error::argument("versionId", value, format!("Invalid version id {value}."))
        })
    }

    /// Returns the value of a header, if it is printable ASCII.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.named(name)?.to_str().ok()
    }

    /// Returns the boolean value of a header, or `false` if there is none.
    pub fn flag(&self, name: &str) -> Result<bool> {
        let value = self.header(name).unwrap_or("false").to_ascii_lowercase();
        value.parse().map_err(|_| {
            let message = format!("{name} is {value}; expected true or false.");
            S3Error::argument(name, &value, message)
        })
    }

    /// Returns whether a parameter is `true`.
    pub fn asks_for(&self, name: &str) -> bool {
        let value = self.parameter(name);
        value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns the tags that the request gives to an object. Policies can have conditions on them.
    pub fn new_tags(&self) -> Result<Tags> {
        if let Some(tags) = self.new_tags.lock().clone() {
            return Ok(tags);
        }
        let tagging = self.header("x-amz-tagging").unwrap_or_default();
        let parse = || documents::tags_in_header(tagging, MAX_TAGS);
        self.header_tags.get_or_init(parse).clone()
    }

    /// Replaces the tags in the header. Call it before permissions are checked. The retry of a copy
    /// can set other tags than its first attempt.
    pub fn set_new_tags(&self, tags: Tags) {
        *self.new_tags.lock() = Some(tags);
    }

    /// Sets the object lock that policy conditions see, if it does not come from the request's
    /// headers. Call it before permissions are checked.
    pub fn set_new_lock(&self, lock: ObjectLock) {
        // A retry sets the same lock, so the error is ignored.
        self.new_lock.set(lock).ok();
    }

    /// Returns whether nobody on the network can read the request.
    pub fn is_private(&self) -> bool {
        self.origin.is_tls || self.origin.peer.is_none_or(|peer| peer.is_loopback())
    }

    /// Returns the cached settings of the bucket, if they have the expected owner.
    pub fn recent_bucket(&self) -> Option<Arc<Bucket>> {
        let bucket = self.store().recent_bucket(self.bucket_name().ok()?)?;
        self.check_owner(&bucket, EXPECTED_OWNER).ok()?;
        Some(bucket)
    }

    /// Returns the cached settings of the bucket, if they allow `action`. This saves a round trip.
    /// A later step of the request must notice if the settings have changed.
    pub fn recent_bucket_for(
        &self,
        action: &'static str,
        permission: Permission,
    ) -> Option<Arc<Bucket>> {
        let bucket = self.recent_bucket()?;
        let grant = Some((&bucket.acl, permission));
        let is_allowed = self.is_authorized(&bucket, action, grant, self.target().ok()?);
        is_allowed.then_some(bucket)
    }

    /// Returns the precondition that the request's conditional headers put on a write.
    pub async fn precondition(&self) -> Result<Precondition> {
        let supported = api::conditions::check_write(self.headers);
        supported.map_err(|problem| S3Error::new(Code::NotImplemented, problem + "."))?;
        let names_a_tag = |name| self.header(name).is_some_and(|tags| tags.trim() != "*");
        if names_a_tag("if-match") || names_a_tag("if-none-match") {
            self.allow_tag_condition(&self.object_name()?, self.version()?)
                .await?;
        }
        Ok(api::conditions::precondition(self.headers))
    }

    /// Fails unless the caller may read the object, because the result of a condition on an ETag
    /// reveals whether the object has that ETag.
    pub async fn allow_tag_condition(
        &self,
        name: &ObjectName,
        version: Option<VersionId>,
    ) -> Result<()> {
        let (bucket, ObjectLookup::Object(opened)) = self.store().find(name, version).await? else {
            return Ok(());
        };
        let attributes = &opened.object.attributes;
        let target = Resource {
            bucket: &name.bucket,
            key: Some(&name.key),
            version,
            tags: &attributes.tags,
        };
        let read = Some((&attributes.acl, Permission::Read));
        // Also try without the object's ACL, which lets the bucket's owner pass. That owner sees
        // all ETags in a list anyway.
        let is_authorized = |grant| self.is_authorized(&bucket, "s3:GetObject", grant, target);
        if is_authorized(read) || is_authorized(None) {
            Ok(())
        } else {
            Err(Code::AccessDenied.into())
        }
    }

    /// Returns the bucket, if the caller may perform `action` on it. The bucket's ACL can allow
    /// that by granting `permission`.
    pub async fn bucket(
        &self,
        action: &'static str,
        permission: Option<Permission>,
    ) -> Result<Arc<Bucket>> {
        let bucket = self.any_bucket().await?;
        let grant = permission.map(|permission| (&bucket.acl, permission));
        self.require(&bucket, action, grant)?;
        Ok(bucket)
    }

    /// Returns the bucket. The permission must still be checked.
    pub async fn any_bucket(&self) -> Result<Arc<Bucket>> {
        let bucket = self.store().bucket(self.bucket_name()?).await?;
        self.check_owner(&bucket, EXPECTED_OWNER)?;
        Ok(bucket)
    }

    /// Fails if the request has `header`, and that header names another account than the bucket's
    /// owner.
    pub fn check_owner(&self, bucket: &Bucket, header: &str) -> Result<()> {
        match self.header(header) {
            // Use the generic message. A specific one would confirm the owner's name to callers
            // without any permission.
            Some(owner) if !is_account(&bucket.acl.owner, owner) => Err(Code::AccessDenied.into()),
            _ => Ok(()),
        }
    }

    /// Returns what the request is about. The tags of the object are not known yet.
    pub fn target(&self) -> Result<Resource<'_>> {
        Ok(Resource {
            bucket: self.bucket_name()?,
            key: match &self.address {
                Address::Object(_, key) => Some(key),
                Address::Bucket(_) | Address::Service => None,
            },
            version: self.version()?,
            tags: &[],
        })
    }

    /// Returns the initiator that is recorded for this caller's uploads: the account, or the ARN of
    /// a user or role.
    pub fn initiator(&self) -> Option<String> {
        let account = self.caller.account()?;
        Some(match self.caller.member() {
            Some(_) => self.caller.arn_in(account),
            None => account.into(),
        })
    }

    /// Takes the body of an allowed upload out of the budget for anonymous clients, because it
    /// counts against the memory for object data. Fails if there are too many anonymous uploads.
    pub fn admit_upload(&self, is_signed: bool) -> Result<()> {
        if !is_signed {
            let length = self
                .header("content-length")
                .and_then(|text| text.parse().ok());
            if length.is_some_and(|length: u64| length <= SHORT_UPLOAD_BYTES) {
                return Ok(());
            }
            let places = self.listener.anonymous_uploads.clone();
            let permit = places.try_acquire_owned().map_err(|_| {
                let message = "Too many anonymous uploads are running. Try again.";
                S3Error::new(Code::SlowDown, message)
            })?;
            // A request takes its body only once, so this cannot fail.
            self.upload_permit.set(permit).ok();
        }
        mark_caller_known(self.extensions);
        Ok(())
    }

    /// Takes the raw body as a stream, without verifying it.
    pub fn take_frames(&self) -> BodyDataStream {
        self.body
            .lock()
            .take()
            .unwrap_or_default()
            .into_data_stream()
    }

    /// Returns whether the caller can remove a retention in the mode `GOVERNANCE`, and wants to.
    pub fn bypasses_retention(&self, bucket: &Bucket, target: Resource<'_>) -> bool {
        let wants = self.header("x-amz-bypass-governance-retention");
        let action = "s3:BypassGovernanceRetention";
        wants.is_some_and(|value| value.eq_ignore_ascii_case("true"))
            && self.is_authorized(bucket, action, None, target)
    }

    /// Takes the body of an upload that is allowed. It is verified against all digests that the
    /// client has sent, and gets a checksum of `algorithm`.
    pub fn take_body(&self, algorithm: Option<Algorithm>) -> Result<CheckedBody> {
        self.admit_upload(self.signer.is_some())?;
        self.checked_body(algorithm)
    }

    fn checked_body(&self, algorithm: Option<Algorithm>) -> Result<CheckedBody> {
        let digests = if self.operation == Operation::CompleteMultipartUpload {
            Digests::of_document(self.headers, self.payload)?
        } else {
            Digests::expect(self.headers, self.payload)?.with(algorithm)
        };
        let body = self.body.lock().take().unwrap_or_default();
        let (seed, signer) = (self.seed.clone(), self.signer.clone());
        CheckedBody::new(body, self.headers, digests, self.payload, seed, signer)
    }

    /// Reads a document of at most `max` bytes. A retry of the request gets the same document.
    pub async fn document(&self, max: usize) -> Result<&[u8]> {
        if let Some((document, _)) = self.document.get() {
            return Ok(document);
        }
        let body = self.checked_body(None)?;
        let bytes = body.length_within(max)?;
        let reservation = match self.caller.account() {
            Some(account) => self.listener.documents.reserve(account, bytes)?,
            None => None,
        };
        let document = body.read(max).await?;
        Ok(&self.document.get_or_init(|| (document, reservation)).0)
    }
}
