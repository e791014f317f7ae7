//! Describes an S3 request for the audit log (see [`bootstrap::audit`]).

use std::sync::OnceLock;

use admin_api::trace::Denial;
use axum::http::request::Parts;
use axum::response::Response;
use bootstrap::audit::{Action, NamedKey};
use domain::record::ObjectName;
use iam::access::Caller;
use platform::sync::Mutex;
use s3_wire::address::{Address, parse_source};
use s3_wire::error::{Code, S3Error};
use s3_wire::operation::Operation;
use s3_wire::query;

use super::S3Service;
use super::signer::{Purpose, Signer, SignerSlot};

/// The first permission that a request has lacked.
pub(super) struct Lack {
    pub denial: Denial,
    pub reason: String,
    /// The code of the error that this refusal causes.
    pub code: Code,
    /// Whether the action is not the requested one, but a denied one with the same effect.
    pub is_twin: bool,
    /// Whether the permission only decides if a missing key gives 403 or 404. If the request also
    /// lacks another permission, that one is recorded instead.
    pub is_minor: bool,
}

/// Facts collected about a request while it was handled.
#[derive(Default)]
pub(super) struct AuditContext {
    pub operation: OnceLock<Operation>,
    /// The name of an action of IAM or STS, in place of an operation.
    pub action: OnceLock<&'static str>,
    /// The ARN of the resource on which the IAM or STS action operates.
    pub resource: OnceLock<String>,
    /// The caller, the id of its access key, and how the request was signed.
    pub caller: OnceLock<(Caller, String, &'static str)>,
    /// The signer in the current attempt.
    pub signer: SignerSlot,
    /// The object key of a POST form upload, which is not in the path.
    pub form_key: OnceLock<String>,
    /// The object that a copy reads. It is recorded because `x-amz-copy-source` is ambiguous if it
    /// contains a `+`.
    pub source: Mutex<Option<ObjectName>>,
    /// The keys of DeleteObjects.
    pub keys: Mutex<Vec<NamedKey>>,
    /// The error of the first key in `keys` that was denied. The response still has the status 200.
    pub denied_key: Mutex<Option<S3Error>>,
    /// The permission that the request has lacked.
    pub lack: Mutex<Option<Lack>>,
    /// The text for the store's list of events, if the request creates a bucket or changes an
    /// identity.
    pub changed: OnceLock<String>,
}

impl AuditContext {
    pub fn note_signer(&self, signer: &Signer, signature: &'static str) {
        *self.signer.lock() = Some(signer.clone());
        // A request has only one signature, so a later attempt would set the same value.
        self.caller
            .set((signer.caller.clone(), signer.id.clone(), signature))
            .ok();
    }

    /// Records why the signer makes its changes. Call it only after the permission was checked.
    pub fn note_purpose(&self, purpose: Purpose) {
        if let Some(signer) = &mut *self.signer.lock() {
            signer.purpose = purpose;
        }
    }

    pub fn note_source(&self, name: &ObjectName) {
        *self.source.lock() = Some(name.clone());
    }

    /// Returns the name of the operation in metrics and logs.
    pub fn name(&self) -> Option<&'static str> {
        let operation = self.operation.get().map(|operation| operation.name());
        operation.or(self.action.get().copied())
    }

    /// Returns what the log says about the request.
    pub fn into_action(
        self,
        s3_service: &S3Service,
        parts: &Parts,
        error: Option<Code>,
        response: &Response,
    ) -> Action {
        let text = |name: &str| {
            let value = parts.headers.get(name).map(|value| value.as_bytes());
            String::from_utf8_lossy(value.unwrap_or_default()).into_owned()
        };
        let domain = s3_service.settings.domain.as_deref();
        let address = Address::parse(parts.uri.path(), &text("host"), domain);
        let (bucket, key) = match address.unwrap_or(Address::Service) {
            Address::Service => (None, None),
            Address::Bucket(bucket) => (Some(bucket), None),
            Address::Object(bucket, key) => (Some(bucket), Some(key)),
        };
        let mut pairs = query::pairs(parts.uri.query().unwrap_or_default());
        let version = pairs.find(|(name, _)| name == b"versionId");
        let returned = response.headers().get("x-amz-version-id");
        let version = version
            .map(|(_, id)| id)
            .or(returned.map(|id| id.as_bytes().to_vec()));
        let source = text("x-amz-copy-source");
        let source = parse_source(&source).ok();
        let operation = self.name().unwrap_or_default();
        let read = self
            .source
            .into_inner()
            .or_else(|| Some(source.as_ref()?.0.clone()));
        let signed = self.caller.into_inner();
        let (caller, id, signature) = signed.unwrap_or((Caller::Anonymous, String::new(), ""));
        let (user, principal) = match &caller {
            Caller::Token(token) => (Some(&*token.account), Some(token.subject())),
            _ => (caller.account(), caller.principal()),
        };
        Action {
            user: user.unwrap_or_default().into(),
            principal,
            access_key: Some(id).filter(|id| !id.is_empty()),
            resource: self.resource.into_inner(),
            signature,
            operation,
            bucket: bucket.map(|bucket| bucket.to_string()),
            key: self
                .form_key
                .into_inner()
                .or(key.map(|key| key.to_string())),
            version: version.map(|id| String::from_utf8_lossy(&id).into_owned()),
            keys: self.keys.into_inner(),
            source: read.map(|name| name.to_string()),
            source_version: source.and_then(|(_, version)| version.map(String::from)),
            error: error.map(Code::name),
            ..Action::default()
        }
    }
}
