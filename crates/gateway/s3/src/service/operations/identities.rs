//! Handles requests for the IAM and STS APIs: a form with an `Action`, sent to `/`.

use std::collections::BTreeMap;
use std::sync::Arc;

use admin_api::caller::WithAdminToken;
use axum::body::{Body, Bytes};
use axum::http::Method;
use axum::http::request::Parts;
use axum::response::Response;
use bootstrap::anonymous::mark_caller_known;
use bootstrap::short_body;
use domain::BucketName;
use domain::id::hex;
use iam::access::arn::Arn;
use iam::access::survey::permission_in_acl;
use iam::access::{AccessRequest, Caller, Scope, authorize};
use iam::actions::Action;
use iam::parameters::{Parameters, invalid, shown};
use iam::request::{Explanation, Request};
use iam::{ADMIN, Identities, operators};
use platform::sync::Mutex;
use s3_wire::address::Address;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::query;
use s3_wire::signature::sigv4::{self, Payload, Signature};
use s3_wire::xml::XmlWriter;
use sha2::{Digest, Sha256};

use crate::model::Bucket;
use crate::service::audit::AuditContext;
use crate::service::origin::{Origin, Place, Signing};
use crate::service::signer::{Delegation, Signer, may_be_new, with_new_keys};
use crate::service::{S3Service, headers};

/// Maximum size of a body, in bytes. Two of the longest policies fit, with each byte
/// percent-encoded.
const MAX_BODY: usize = 128 << 10;

/// Maximum number of buckets that a `SimulatePrincipalPolicy` request reads.
const MAX_BUCKETS: usize = 100;

/// Returns whether a request is for IAM or STS.
pub(in crate::service) fn is_for(s3_service: &S3Service, parts: &Parts) -> bool {
    let asks =
        parts.method == Method::POST || parts.method == Method::GET && has_action_in_query(parts);
    if !asks || parts.uri.path() != "/" {
        return false;
    }
    let host = parts
        .headers
        .get("host")
        .and_then(|value| value.to_str().ok());
    let address = || {
        Address::parse(
            "/",
            host.unwrap_or_default(),
            s3_service.settings.domain.as_deref(),
        )
    };
    matches!(address(), Ok(Address::Service))
}

pub(in crate::service) async fn respond_to(
    s3_service: &S3Service,
    parts: &Parts,
    body: &Mutex<Option<Body>>,
    audit: &AuditContext,
    request_id: &str,
) -> Result<Response> {
    headers::admit(&parts.headers, parts.uri.query().unwrap_or_default())?;
    let body = body.lock().take().unwrap_or_default();
    let body = short_body::read(body, MAX_BODY).await;
    let body = body.ok_or_else(|| {
        invalid(format!(
            "The body is incomplete, or longer than {MAX_BODY} bytes."
        ))
    })?;
    let parameters = parameters(parts, &body)?;
    let name = parameters.required("Action")?;
    let unknown = || {
        S3Error::new(
            Code::InvalidAction,
            format!("This store has no action {}.", shown(name)),
        )
    };
    let action = Action::named(name).ok_or_else(unknown)?;
    // These cells are set only here, so setting them cannot fail.
    audit.action.set(action.operation).ok();

    let (signer, caller) = if let Some(name) = iam::token_parameter(action.name) {
        let caller = token_holder(s3_service, &parameters, parameters.required(name)?).await?;
        audit
            .caller
            .set((caller.clone(), String::new(), "token"))
            .ok();
        (None, caller)
    } else {
        let signer = authenticate(s3_service, parts, &body, audit).await?;
        crate::service::outdated::admit_signer(&s3_service.store, &signer).await?;
        let caller = signer.caller.clone();
        (Some(signer), caller)
    };
    mark_caller_known(&parts.extensions);
    let buckets = match action.name {
        "SimulatePrincipalPolicy" => buckets_in(s3_service, &parameters).await?,
        _ => BTreeMap::new(),
    };

    let mut origin = Origin::of(s3_service, parts);
    if signer.is_some() {
        origin.signing = Some(signing(parts));
        s3_service.store.forget_unused_names().await;
    }
    let has_token = parts.extensions.get::<WithAdminToken>().is_some();
    if caller == Caller::Account(ADMIN.into()) && action.permission.starts_with("iam:") {
        s3_service.store.fresh_directory().await?;
        s3_service.store.refresh_root().await?;
    }
    let now_ms = s3_service.clock.wall_ms();
    let plan = |directory: &iam::Directory| {
        // Authorize against identities that are as new as those that the action changes. Otherwise,
        // a revoked permission could still be used.
        let current = signer.as_ref().map(Signer::current_caller).transpose()?;
        let request = Request {
            store: &*s3_service.store,
            directory,
            caller: current.as_ref().unwrap_or(&caller),
            key_id: signer.as_ref().map(|signer| &*signer.id),
            parameters: &parameters,
            values: &|key, _| origin.value(s3_service, key, &parts.headers),
            explain: &|access| explain(&buckets, access),
            now_ms,
        };
        audit
            .resource
            .get_or_init(|| action.resource(&request).chars().take(700).collect());
        let (rows, response) = action.run(&request, request_id)?;
        let is_root = || has_token || signer.as_ref().is_some_and(Signer::is_root);
        if rows.iter().any(|row| operators::needs_root(directory, row)) && !is_root() {
            return Err(S3Error::new(Code::AccessDenied, operators::ONLY_ROOT));
        }
        if !rows.is_empty() && action.permission.starts_with("iam:") {
            audit.changed.get_or_init(|| changed(action, &parameters));
        }
        Ok((rows, response))
    };
    Ok(document(iam::change(&*s3_service.store, plan).await?))
}

/// Describes what an action has changed, for the store's list of events.
fn changed(action: &Action, parameters: &Parameters) -> String {
    let names = [
        "UserName",
        "GroupName",
        "RoleName",
        "PolicyName",
        "PolicyArn",
        "AccessKeyId",
        "Status",
    ];
    let given = names
        .iter()
        .filter_map(|name| parameters.get(name)?.rsplit('/').next());
    format!("{} {}", action.name, given.collect::<Vec<_>>().join(", "))
        .trim_end()
        .into()
}

/// Returns the response for an error, in the form of these APIs.
pub(in crate::service) fn refusal(request_id: &str, error: S3Error) -> Response {
    let error = if may_be_new(&error) {
        Code::InvalidClientTokenId.into()
    } else {
        error
    };
    let status = error.code.status();
    let namespace = "https://sts.amazonaws.com/doc/2011-06-15/";
    let mut response = document(XmlWriter::document("ErrorResponse", namespace, |xml| {
        xml.element("Error", |xml| {
            xml.text(
                "Type",
                if status.is_server_error() {
                    "Receiver"
                } else {
                    "Sender"
                },
            );
            xml.text("Code", error.code.name());
            xml.text("Message", &error.message);
        });
        xml.text("RequestId", request_id);
    }));
    *response.status_mut() = status;
    response
}

fn document(text: String) -> Response {
    let mut response = crate::service::document(text);
    crate::service::set(&mut response, "content-type", "text/xml");
    crate::service::set(&mut response, "cache-control", "no-store");
    response
}

fn has_action_in_query(parts: &Parts) -> bool {
    query::raw_pairs(parts.uri.query().unwrap_or_default()).any(|(name, _)| name == "Action")
}

/// Returns the parameters of either the query or the body. They are never merged, because the
/// holder of a presigned URL could then add unsigned parameters in the body.
fn parameters(parts: &Parts, body: &Bytes) -> Result<Parameters> {
    let query = parts.uri.query().unwrap_or_default();
    let is_of_signature = |(name, _): (&str, &str)| name.to_ascii_lowercase().starts_with("x-amz-");
    match (
        query::raw_pairs(query).all(is_of_signature),
        body.is_empty(),
    ) {
        (true, _) => Parameters::parse(body),
        (false, true) => Parameters::parse(query.as_bytes()),
        (false, false) => Err(invalid(
            "Send the parameters in the query or in the body, not in both.".into(),
        )),
    }
}

/// Returns how a verified request was signed: in its URL or in a header.
pub(in crate::service) fn signing(parts: &Parts) -> Signing {
    if let Some(delegation) = parts.extensions.get::<Delegation>() {
        return delegation.signing;
    }
    if parts.headers.contains_key("authorization") {
        return Signing::v4(Place::Header, None);
    }
    let mut pairs = query::raw_pairs(parts.uri.query().unwrap_or_default());
    Signing::v4(
        Place::Url,
        pairs.find(|pair| pair.0 == "X-Amz-Date").map(|pair| pair.1),
    )
}

/// Verifies the signature of a request whose body was read.
pub(in crate::service) async fn authenticate(
    s3_service: &S3Service,
    parts: &Parts,
    body: &Bytes,
    audit: &AuditContext,
) -> Result<Signer> {
    if let Some(delegation) = parts.extensions.get::<Delegation>() {
        let signer = delegation.current_signer()?;
        audit.note_signer(&signer, delegation.signing.name());
        return Ok(signer);
    }
    let request = sigv4::Request {
        method: parts.method.as_str(),
        path: parts.uri.path(),
        query: parts.uri.query().unwrap_or_default(),
        headers: &parts.headers,
    };
    let digest: [u8; 32] = Sha256::digest(body).into();
    let hash = hex(&digest);
    let unsigned = || S3Error::new(Code::AccessDenied, "This action needs Signature Version 4.");
    let signature = Signature::find_for_identities(&request, &hash)?.ok_or_else(unsigned)?;
    if ![Payload::Unsigned, Payload::Digest(digest)].contains(&signature.payload()) {
        return Err(Code::XAmzContentSHA256Mismatch.into());
    }

    // IAM has no regions, so clients sign with any.
    let verify = || {
        let token = headers::session_token(request.headers, request.query);
        let verify = |secret: &[u8], now| signature.verify(&request, secret, None, now);
        Signer::verify(s3_service, signature.access_key(), token, verify)
    };
    let (signer, _) = with_new_keys(s3_service, verify).await?;
    audit.note_signer(&signer, signing(parts).name());
    Ok(signer)
}

async fn token_holder(
    s3_service: &S3Service,
    parameters: &Parameters,
    token: &str,
) -> Result<Caller> {
    let wrong = |text| {
        invalid(format!(
            "RoleArn is {}; expected arn:aws:iam::{ADMIN}:role/NAME.",
            shown(text)
        ))
    };
    let account = match parameters.get("RoleArn") {
        Some(text) if iam::is_role_for_minio(&*s3_service.store, text) => ADMIN,
        Some(text) => Arn::parse(text).ok_or_else(|| wrong(text))?.account,
        // Without a role, look only in the account `admin`. If all accounts were searched, any of
        // them could add a role that trusts the same tokens, and so get the client to work in that
        // account.
        None => ADMIN,
    };
    let directory = s3_service.store.fresh_directory().await?;
    // An unknown account has no provider, so the token is refused below.
    let account = s3_service.store.account(account).unwrap_or_default();
    let providers = s3_service
        .providers
        .as_ref()
        .ok_or(Code::InvalidIdentityToken)?;
    let holder = providers.verify(&directory, &account, token).await?;
    Ok(Caller::Token(Arc::new(holder)))
}

fn bucket_of(resource: &str) -> Option<BucketName> {
    let name = resource.strip_prefix("arn:aws:s3:::")?.split('/').next()?;
    BucketName::parse(name).ok()
}

/// Returns the existing buckets among the resources of a `SimulatePrincipalPolicy` request.
async fn buckets_in(
    s3_service: &S3Service,
    parameters: &Parameters,
) -> Result<BTreeMap<BucketName, Arc<Bucket>>> {
    let mut buckets = BTreeMap::new();
    let resources = parameters.list("ResourceArns", "");
    for name in resources
        .into_iter()
        .take(MAX_BUCKETS)
        .filter_map(bucket_of)
        .collect::<Vec<_>>()
    {
        match s3_service.store.bucket(&name).await {
            Ok(bucket) => drop(buckets.insert(name, bucket)),
            Err(error) if error.code == Code::NoSuchBucket => {}
            Err(error) => return Err(error),
        }
    }
    Ok(buckets)
}

fn explain(
    buckets: &BTreeMap<BucketName, Arc<Bucket>>,
    access: &AccessRequest<'_, '_>,
) -> Explanation {
    let is_in_bucket = access.action.starts_with("s3:") && access.action != "s3:CreateBucket";
    let name = bucket_of(access.resource).filter(|_| is_in_bucket);
    let bucket = name.as_ref().and_then(|name| buckets.get(name));
    let grant = bucket.zip(permission_in_acl(access.action));
    let grant = grant.map(|(bucket, permission)| (&bucket.acl, permission));
    let scope = bucket.map_or(Scope::Account, |bucket| bucket.scope());
    let verdict = authorize(scope, &AccessRequest { grant, ..*access });
    let decision = match verdict {
        _ if verdict.is_denied() => "explicitDeny",
        _ if verdict.is_allowed() => "allowed",
        _ => "implicitDeny",
    };

    let policy = bucket.and_then(|bucket| bucket.policy.as_ref());
    let earlier =
        policy.and_then(|policy| Some(policy.describe(policy.for_earlier_holder(access.caller)?)));
    let reason = match earlier {
        _ if name.is_some() && bucket.is_none() => {
            format!("{verdict}, and the bucket does not exist")
        }
        Some(statement) if decision == "implicitDeny" => {
            format!(
                "{verdict}; {statement} of the bucket policy is for an earlier holder of this name"
            )
        }
        _ => verdict.to_string(),
    };
    (decision, reason)
}
