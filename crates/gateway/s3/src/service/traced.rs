//! Describes a request for the trace, which is the list of recent requests that `kvfs trace` shows.
//! For a refused request, it also keeps the reason.

use std::time::Duration;

use admin_api::diagnostics::Authorship;
use admin_api::trace::{Denial, TracedRequest};
use api::routes::{CallerName, FromSession};
use axum::http::Method;
use axum::http::request::Parts;
use axum::response::Response;
use bootstrap::proxies::UnlistedProxy;
use iam::access::{AccessRequest, Caller, RefusedAddress, Verdict};
use iam::operators::user_keys;
use iam::{ADMIN, Identities};
use s3_wire::address::Address;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::operation::Operation;
use s3_wire::signature::signed_method::SIGNED_METHOD;

use super::S3Service;
use super::audit::{AuditContext, Lack};
use super::origin::Origin;

/// Maximum size of the policy statement that is kept with a denial, in bytes. `MAX_REASON` limits
/// the explanation of a refusal, in characters.
const MAX_STATEMENT: usize = 2048;
const MAX_REASON: usize = 400;

impl AuditContext {
    /// Records the result of a permission check, if it is the request's first refusal. `owner` is
    /// the account that owns the resource. A refusal with `is_minor` only decides between 403 and
    /// 404, so a later, ordinary refusal replaces it.
    pub fn note_verdict(
        &self,
        access: &AccessRequest<'_, '_>,
        verdict: Verdict<'_>,
        address: Option<RefusedAddress>,
        owner: Option<&str>,
        is_minor: bool,
    ) {
        let kind = match verdict {
            Verdict::AllowedBy(_) | Verdict::AllowedByAcl => return,
            _ if address.is_some() => "forwarded",
            Verdict::DeniedBy(_) | Verdict::TwinDeniedBy(..) => "explicit",
            Verdict::TooCostly => "too-costly",
            Verdict::OutsideSession => "session",
            Verdict::NotForMember => "member",
            Verdict::NotInFork => "fork",
            Verdict::NotForAccount => "account",
            Verdict::OnlyForOwner => "owner",
            Verdict::NotTrusted => "trust",
        };
        let mut lack = self.lack.lock();
        if lack
            .as_ref()
            .is_some_and(|known| is_minor || !known.is_minor)
        {
            return;
        }
        let (action, source) = match verdict {
            Verdict::DeniedBy(source) => (access.action, Some(source)),
            Verdict::TwinDeniedBy(twin, source) => (twin, Some(source)),
            _ => (access.action, None),
        };
        let statement = source.and_then(|source| source.policy.json_of(source.statement));
        let denial = Denial {
            kind: kind.into(),
            principal: access.caller.principal(),
            action: action.into(),
            resource: access.resource.into(),
            is_own_account: owner.is_some() && owner == access.caller.account(),
            statement: statement.filter(|text| text.len() <= MAX_STATEMENT),
            // `add_error` sets it, because only the directory of users can tell.
            is_user_disabled: false,
        };
        let reason = match (address, verdict, access.caller) {
            (Some(address), ..) => address.to_string(),
            (None, Verdict::NotForAccount, Caller::Anonymous) => "the request is not signed".into(),
            _ => verdict.to_string(),
        };
        *lack = Some(Lack {
            denial,
            reason,
            code: match verdict {
                Verdict::OnlyForOwner => Code::MethodNotAllowed,
                _ => Code::AccessDenied,
            },
            is_twin: action != access.action,
            is_minor,
        });
    }
}

/// Adds a request to the trace. If the caller belongs to the owner's account, also adds the missing
/// permission to the error message.
pub(super) fn record(
    s3_service: &S3Service,
    parts: &Parts,
    audit: &AuditContext,
    id: &str,
    begun: Duration,
    result: &mut Result<Response>,
) {
    let mut request = describe(s3_service, parts, audit);
    request.id += id;
    request.duration_ms = s3_service
        .clock
        .monotonic()
        .saturating_sub(begun)
        .as_secs_f64()
        * 1e3;
    // The header has no effect on any other action, so it cannot hide the real use of a key.
    let is_test = audit.action.get() == Some(&"sts.GetCallerIdentity")
        && parts.headers.contains_key(api::headers::TESTS_SECRET);
    if !request.access_key.is_empty() && !is_test {
        s3_service
            .requests
            .note_use(&request.access_key, request.time_ms);
    }
    if let Some(UnlistedProxy(peer)) = parts.extensions.get() {
        let proxies = &s3_service.requests.proxies;
        proxies.note_unlisted(*peer, request.time_ms);
    }

    match result {
        Ok(response) => {
            request.status = response.status().as_u16();
            if let Some(mut error) = audit.denied_key.lock().take() {
                add_error(s3_service, audit, &mut error, &mut request);
            }
            if let Some(change) = change(parts, audit, &request) {
                s3_service.requests.note_change(change);
            }
        }
        Err(error) => {
            request.status = error.code.status().as_u16();
            // The console reads a setting or an object to find out whether it exists.
            request.is_expected = request.status == 404
                && parts.method.is_safe()
                && parts.extensions.get::<FromSession>().is_some();
            if request.status >= 400 {
                add_error(s3_service, audit, error, &mut request);
            }
        }
    }
    s3_service.requests.add(request);
}

/// Returns the text that names a caller as the author of a change, in the store's list of events.
pub fn author(name: &str, account: &str, key: &str) -> String {
    match name {
        "" => "a caller without a key".into(),
        _ if name == account || account == ADMIN => format!("{name} with the key {key}"),
        _ => format!("{account}/{name} with the key {key}"),
    }
}

/// Returns the name of a caller in the request log. `None` if it is anonymous.
pub fn name_in_logs(caller: &iam::access::Caller) -> Option<CallerName> {
    let account = caller.account()?;
    let mut name = caller.name();
    if name != account && account != iam::ADMIN {
        name = format!("{account}/{name}");
    }
    Some(CallerName(name))
}

fn describe(s3_service: &S3Service, parts: &Parts, audit: &AuditContext) -> TracedRequest {
    let name = audit.name().unwrap_or(if parts.method.as_str().len() < 8 {
        parts.method.as_str()
    } else {
        ""
    });
    let mut request = s3_service.requests.blank();
    request.time_ms = s3_service.clock.wall_ms();
    request.operation += name.strip_prefix("s3.").unwrap_or(name);
    if let Some(peer) = Origin::of(s3_service, parts).peer {
        bootstrap::text::push_address(&mut request.client, peer);
    }
    let host = parts
        .headers
        .get(http::header::HOST)
        .and_then(|value| value.to_str().ok());
    let domain = s3_service.settings.domain.as_deref();
    match Address::parse(parts.uri.path(), host.unwrap_or_default(), domain) {
        Ok(Address::Object(bucket, key)) => {
            request.bucket += bucket.as_str();
            request.key += &key.text();
        }
        Ok(Address::Bucket(bucket)) => {
            request.bucket += bucket.as_str();
            request.key = audit.form_key.get().cloned().unwrap_or_default();
        }
        Ok(Address::Service) | Err(_) => {}
    }
    if let Some((caller, key, _)) = audit.caller.get() {
        request.user += &caller.name();
        request.account += caller.account().unwrap_or_default();
        request.access_key.clone_from(key);
    }
    request
}

fn add_error(
    s3_service: &S3Service,
    audit: &AuditContext,
    error: &mut S3Error,
    request: &mut TracedRequest,
) {
    // For most errors, the trace keeps only the code's default message. A specific message can
    // quote the request's headers, which may contain secrets.
    let usual = S3Error::from(error.code).message;
    let is_denial = error.code == Code::AccessDenied;
    let is_safe = is_denial || error.code == Code::QuotaExceeded || request.status >= 500;
    let mut reason = if is_safe {
        error.message.to_string()
    } else {
        usual.to_string()
    };

    // Record the claimed key id only if such a key exists. An unknown id can be a secret that was
    // pasted into the wrong field.
    let claimed = error
        .details
        .iter()
        .find(|detail| detail.0 == "AWSAccessKeyId");
    let exists = |id: &str| {
        s3_service.store.access_key(id).is_some()
            || user_keys::find(&s3_service.store.directory(), id, 0).is_some()
    };
    if let Some((_, id)) = claimed.filter(|detail| exists(&detail.1)) {
        request.access_key.clone_from(id);
    }
    let method = error
        .details
        .iter()
        .find(|detail| detail.0 == SIGNED_METHOD);
    request.signed_method = method.map(|detail| detail.1.clone());

    if let Some(mut lack) = audit
        .lack
        .lock()
        .take()
        .filter(|lack| lack.code == error.code && (!is_denial || error.message == usual))
    {
        let Denial {
            action,
            resource,
            principal,
            ..
        } = &lack.denial;
        let directory = s3_service.store.directory();
        let is_user = principal.as_deref().unwrap_or("").starts_with("user/");
        if is_user && directory.is_disabled(&request.account, &request.user) {
            error.message = format!("{usual}. The user {} is disabled.", request.user).into();
            lack.reason = "the user is disabled".into();
            lack.denial.statement = None;
            lack.denial.is_user_disabled = true;
        } else if lack.denial.is_own_account {
            let who = principal.as_ref().unwrap_or(&request.account);
            let resource = resource.replace(char::is_control, "\u{fffd}");
            let id = &request.id;
            let twin = if lack.is_twin {
                " Unless versioning is enabled, a Deny of that action refuses this request too."
            } else {
                ""
            };
            error.message =
                format!("{usual}. {who} lacks {action} on {resource}.{twin} See `kvfs why {id}`.")
                    .into();
        }
        reason = lack.reason;
        request.denial = Some(lack.denial);
    }

    let reason: String = reason.chars().take(MAX_REASON).collect();
    if request.status == 403 {
        let TracedRequest {
            id,
            user,
            access_key,
            operation,
            ..
        } = &*request;
        tracing::info!(target: "access", id, user, access_key, operation, reason, "refused");
    }
    request.error = Some(error.code.name().into());
    request.reason = Some(reason);
}

/// Returns the event of a successful request, if that has changed a bucket or an identity.
fn change(parts: &Parts, audit: &AuditContext, request: &TracedRequest) -> Option<Authorship> {
    use Operation::{CreateBucket, MoveMirror, RunPlan};
    let is_setting = matches!(parts.method, Method::PUT | Method::DELETE)
        && request.key.is_empty()
        && audit
            .operation
            .get()
            .is_some_and(|operation| !matches!(operation, CreateBucket | MoveMirror | RunPlan));
    let action = audit
        .changed
        .get()
        .or(is_setting.then_some(&request.operation))?;
    Some(Authorship {
        who: author(&request.user, &request.account, &request.access_key),
        action: action.clone(),
        subject: request.bucket.clone(),
        is_administration: request.account == ADMIN && request.bucket.is_empty(),
    })
}
