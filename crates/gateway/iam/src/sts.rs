//! The actions of STS, which issue temporary credentials.
//!
//! A *grant* is the content of their session token: it says whom the credentials act as, and until
//! when.

use domain::timestamp::rfc3339;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::xml::XmlWriter;

use super::claims::{View, Views};
use super::credentials::{self, Grant, TEMPORARY};
use super::directory::Parsed;
use super::parameters::{invalid, is_in_names, shown};
use super::request::{Request, Rows};
use super::rows::{self, Kind, PolicySource, Row};
use super::{Directory, Identities, session_policy};
use crate::access::arn::{Arn, account_number};
use crate::access::caller::WebIdentity;
use crate::access::policy::{FURTHER_CLAIMS, SESSION_CLAIMS};
use crate::access::{AccessRequest, Budget, Caller, Case, Scope, Values, authorize};
use crate::claims::{named_policies, refusal};

/// The minimum validity of temporary credentials, in seconds. The next two constants are the
/// default and the maximum.
const MIN_SECONDS: u64 = 15 * 60;
pub(super) const DEFAULT_SECONDS: u64 = 3600;
pub(super) const MAX_SECONDS: u64 = 12 * 3600;

/// The longest validity that a request with an OIDC token can ask for: a year, as in MinIO's
/// manual. The credentials still get at most the role's maximum.
const MAX_ASKED_SECONDS: u64 = 365 * 24 * 3600;

/// The longest claim that credentials keep, in bytes. OIDC has this limit for `sub`.
const MAX_CLAIM_BYTES: usize = 255;

/// Prefixes of the placeholder values for `RoleArn` in MinIO's manual and in its clients.
const DUMMY_BEGINNINGS: [&str; 3] = [
    "arn:xxx:xxx:xxx:",
    "arn:x:ignored:by:minio",
    "arn:minio:iam:::role/",
];

/// The accounts in placeholder ARNs: those of AWS's examples, and zero.
const DUMMY_ACCOUNTS: [&str; 3] = ["123456789012", "111122223333", "000000000000"];

const ASSUME: &str = "sts:AssumeRole";
const ASSUME_WITH_TOKEN: &str = "sts:AssumeRoleWithWebIdentity";

/// MinIO's second name for `AssumeRoleWithWebIdentity`. Trust policies do not tell them apart.
const WITH_CLIENT_GRANTS: &str = "AssumeRoleWithClientGrants";

/// Temporary credentials.
pub(super) struct Issued {
    pub secret: String,
    pub token: String,
    /// The row with the key for all session tokens, if this is the store's first token.
    pub rows: Vec<Row>,
}

/// Handles `GetCallerIdentity`. No policy can deny this action, because the error message would
/// reveal the caller's identity anyway.
pub(super) fn caller_identity(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let number = account_number(request.account_name());
    match request
        .caller
        .principal()
        .filter(|principal| principal.starts_with("assumed-role/"))
    {
        Some(session) => xml.text("Arn", format_args!("arn:aws:sts::{number}:{session}")),
        None => xml.text("Arn", request.caller.arn_in(&number)),
    }
    xml.text("UserId", request.caller.id().unwrap_or_default());
    xml.text("Account", number);
    // Report when the signing key expires. A presigned URL stops working with its key, so clients
    // need that time, and a user may lack the permission to find it in the list of keys.
    let key = request.key_id.and_then(|id| request.directory.keys.get(id));
    if let Some(end_ms) = key.and_then(|key| key.0.expires_ms) {
        xml.text("KvfsExpires", rfc3339(end_ms));
    }
    Ok(Vec::new())
}

pub(super) fn session_token(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    allow_for_self(request, "sts:GetSessionToken")?;
    respond(request, xml, signed_grant(request)?, None)
}

pub(super) fn assume_role(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let mut grant = signed_grant(request)?;
    let external_id = request.parameters.get("ExternalId");
    let arn = request.parameters.get("RoleArn").and_then(Arn::parse);
    let named = arn.and_then(|arn| match arn.account {
        "" => Some((arn, request.account_name().to_string())),
        account => Some((arn, request.store.account(account)?)),
    });
    let Some((arn, account)) = named else {
        check_dummy(request)?;
        allow_for_self(request, ASSUME)?;
        request.parameters.raw("RoleSessionName");
        return respond(request, xml, grant, None);
    };

    let role = role_in(request, &account, arn).ok_or_else(|| request.denied(ASSUME))?;
    grant.name = request.parameters.name("RoleSessionName", 64)?.into();
    let values = |key: &str, any_case| match key {
        "sts:externalid" => Some(vec![external_id?.to_string()]),
        "sts:rolesessionname" => Some(vec![grant.name.clone()]),
        _ => (request.values)(key, any_case),
    };
    if trust(role, &account, request.caller, ASSUME, &values).is_none() {
        return Err(request.denied(ASSUME));
    }
    grant.account = account;
    respond(request, xml, grant, Some(role))
}

/// Returns the parameter with the OIDC token, if the action takes one in place of a signature.
pub fn token_parameter(action: &str) -> Option<&'static str> {
    match action {
        "AssumeRoleWithWebIdentity" => Some("WebIdentityToken"),
        WITH_CLIENT_GRANTS => Some("Token"),
        _ => None,
    }
}

/// Handles `AssumeRoleWithWebIdentity` and `AssumeRoleWithClientGrants`. The caller holds a token
/// that was verified for the account in `RoleArn`. Clients for MinIO name no role, and get the only
/// role that trusts the token.
pub(super) fn assume_with_token(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let Caller::Token(token) = request.caller else {
        return Err(request.denied(ASSUME_WITH_TOKEN));
    };
    let session_name = match request.parameters.get("RoleSessionName") {
        Some(_) => Some(request.parameters.name("RoleSessionName", 64)?),
        None => None,
    };

    let views = Views::of(token);
    let mut trusting = Vec::new();
    let account = request.directory.account(&token.account);
    let mut failure = None;
    let mut needs_verified_email = false;
    for role in requested_roles(request, &token.account) {
        let Some(view) = views.of_role(role) else {
            continue;
        };
        let mut grant = web_grant(&view.verified)?;
        if let Some(name) = session_name {
            grant.name = name.into();
        }
        let values = |key: &str, any_case| match key {
            "sts:rolesessionname" => Some(vec![grant.name.clone()]),
            _ => (request.values)(key, any_case),
        };
        if trusts_token(role, view, &values) {
            match named_policies::for_token(account, &role.entity, &view.verified) {
                Ok(names) => {
                    grant.named_policies = names;
                    trusting.push((role, grant));
                }
                Err(error) => failure = Some(error),
            }
        } else {
            needs_verified_email |= would_trust_email(role, view, &values);
        }
    }
    if let [(one, _), (other, _), ..] = &trusting[..] {
        let [one, other] = [one, other].map(|name| arn_of(&token.account, name));
        return Err(invalid(format!(
            "Several roles trust this token, such as {one} and {other}. Name one in RoleArn."
        )));
    }
    let Some((role, grant)) = trusting.pop() else {
        let message = "The role does not exist, or its trust policy does not accept this token.";
        return Err(failure.unwrap_or_else(|| {
            let cause = refusal::explain(account, token, needs_verified_email);
            S3Error::new(Code::AccessDenied, format!("{message} {cause}"))
        }));
    };

    xml.text("Provider", &token.host);
    if let Some(audience) = token.claims.get("aud").and_then(|all| all.first()) {
        xml.text("Audience", audience);
    }
    if let Some(subject) = grant.claims.get("sub") {
        let name = match request.parameters.get("Action") {
            Some(WITH_CLIENT_GRANTS) => "SubjectFromToken",
            _ => "SubjectFromWebIdentityToken",
        };
        xml.text(name, subject);
    }
    respond(request, xml, grant, Some(role))
}

/// Returns whether `RoleArn` comes from a client for MinIO, and so names no account. It is either
/// one of MinIO's own ARNs, or a placeholder for an SDK that demands the parameter.
pub fn is_role_for_minio(store: &dyn Identities, text: &str) -> bool {
    match Arn::parse(text) {
        Some(arn) => DUMMY_ACCOUNTS.contains(&arn.account) && store.account(arn.account).is_none(),
        None => {
            text.starts_with("arn:minio:iam:")
                || DUMMY_BEGINNINGS.iter().any(|dummy| text.starts_with(dummy))
        }
    }
}

/// Returns the candidate roles for a request with an OIDC token.
fn requested_roles<'a>(request: &Request<'a>, account_name: &str) -> Vec<&'a Parsed> {
    let account = request.directory.account(account_name);
    let Some(text) = request.parameters.get("RoleArn") else {
        return account.all(Kind::Role).collect();
    };
    if !is_role_for_minio(request.store, text) {
        return Vec::from_iter(
            Arn::parse(text).and_then(|arn| role_in(request, account_name, arn)),
        );
    }
    let name = text.rsplit('/').next().unwrap_or_default();
    if let Some(role) = account.named(Kind::Role, name) {
        return vec![role];
    }
    // With a placeholder ARN, consider only roles that take their policies from a claim of the
    // token.
    let uses_claim = |role: &&Parsed| {
        matches!(
            named_policies::source_of(&role.entity),
            Some(PolicySource::Claim(_))
        )
    };
    account.all(Kind::Role).filter(uses_claim).collect()
}

/// Returns whether the trust policy of a role accepts a token. `view` has the claims that this role
/// may see.
pub(super) fn trusts_token(role: &Parsed, view: &View, values: Values<'_>) -> bool {
    let account = &view.verified.account;
    let mut callers = view.callers.iter();
    callers.all(|caller| trust(role, account, caller, ASSUME_WITH_TOKEN, values).is_some())
}

/// Returns whether the token has an unverified e-mail address, and the role would accept the token
/// if that address were verified.
pub(super) fn would_trust_email(role: &Parsed, view: &View, values: Values<'_>) -> bool {
    let [with_address, _] = &view.callers[..] else {
        return false;
    };
    let account = &view.verified.account;
    trust(role, account, with_address, ASSUME_WITH_TOKEN, values).is_some()
}

/// Returns `None` unless a caller may assume a role with this action.
fn trust(
    role: &Parsed,
    account: &str,
    caller: &Caller,
    action: &str,
    values: Values<'_>,
) -> Option<()> {
    let access = AccessRequest {
        caller,
        action,
        resource: &arn_of(account, role),
        grant: None,
        case: Case::Exact,
        values,
        budget: &Budget::default(),
    };
    let trust = role.trust.as_ref()?;
    let verdict = authorize(Scope::Role { account, trust }, &access);
    verdict.is_allowed().then_some(())
}

/// Returns a grant for the holder of an OIDC token, which the caller still has to complete.
pub(super) fn web_grant(token: &WebIdentity) -> Result<Grant> {
    let mut grant = Grant {
        account: token.account.clone(),
        provider: Some(token.host.clone()),
        ..Grant::default()
    };
    for name in FURTHER_CLAIMS {
        if let Some(values) = token.claims.get(name) {
            grant.further_claims.insert(name.into(), values.clone());
        }
    }
    // Each claim overwrites the session name, so the last one that the token has wins.
    // `SESSION_CLAIMS` ends with the most readable name.
    for name in SESSION_CLAIMS {
        let Some(value) = token.claims.get(name).and_then(|values| values.first()) else {
            continue;
        };
        if value.len() > MAX_CLAIM_BYTES {
            let message = format!("The claim {name} is longer than {MAX_CLAIM_BYTES} bytes.");
            return Err(S3Error::new(Code::InvalidIdentityToken, message));
        }
        let allowed = value.chars().map(|character| {
            if is_in_names(character) {
                character
            } else {
                '-'
            }
        });
        grant.name = allowed.take(64).collect();
        grant.claims.insert(name.into(), value.clone());
    }
    Ok(grant)
}

/// Gives a grant its id, and returns its credentials.
pub(super) fn issue(
    store: &dyn Identities,
    directory: &Directory,
    grant: &mut Grant,
    policy: &str,
) -> Result<Issued> {
    if grant.provider.is_some() {
        credentials::keep_used_claims(directory, grant, policy)?;
    }
    let id = domain::id::hex(&store.generate()[..8]).to_ascii_uppercase();
    grant.id = format!("{TEMPORARY}{id}");
    grant.since = credentials::since(directory, grant);
    let mut rows = Vec::new();
    let key = directory.token_key.clone().unwrap_or_else(|| {
        let key = store.generate().to_vec();
        let path = domain::config::SESSION_KEY.into();
        rows.push(rows::row(path, &serde_json::json!({}), Some(key.clone())));
        key
    });
    let issued = credentials::issue(store, directory, &key, grant, policy);
    let (secret, token) = issued.ok_or(Code::InvalidAccessKeyId)?;
    Ok(Issued {
        secret,
        token,
        rows,
    })
}

/// Authorizes an action that concerns only the caller. Such actions add no permission, so they need
/// no `Allow`. But a user without any policy gets no credentials.
fn allow_for_self(request: &Request<'_>, action: &str) -> Result<()> {
    let is_denied = request.own_permission(action, "*").is_denied();
    if is_denied || request.caller.has_no_policies() || request.caller.account().is_none() {
        return Err(request.denied(action));
    }
    Ok(())
}

/// Fails unless `RoleArn`, which names no active account, is missing or a placeholder.
///
/// Clients for MinIO send placeholders, and get the caller's own permissions. Any other text may be
/// meant as a role with fewer permissions, so it must not get the caller's full permissions.
fn check_dummy(request: &Request<'_>) -> Result<()> {
    let Some(text) = request.parameters.get("RoleArn") else {
        return Ok(());
    };
    let arn = Arn::parse(text);
    let is_dummy = match arn {
        // A real account can be named like a placeholder account. If it has roles, the ARN is not a
        // placeholder.
        Some(arn) => {
            let roles = || request.directory.account(arn.account).all(Kind::Role);
            DUMMY_ACCOUNTS.contains(&arn.account) && roles().next().is_none()
        }
        None => DUMMY_BEGINNINGS
            .iter()
            .any(|beginning| text.starts_with(beginning)),
    };
    if arn.is_some() && !is_dummy {
        return Err(request.denied(ASSUME));
    }

    // A placeholder that contains the name of a real role is probably a mistyped ARN of that role.
    let mut words = text.split(|character| !is_in_names(character));
    let last = words.rfind(|word| !word.is_empty()).unwrap_or_default();
    if !is_dummy || request.account().named(Kind::Role, last).is_some() {
        return Err(invalid(format!(
            "RoleArn is {}; expected arn:aws:iam::ACCOUNT:role/NAME, or arn:xxx:xxx:xxx:xxxx for \
             the caller's own permissions.",
            shown(text)
        )));
    }
    Ok(())
}

/// Returns a grant for the key that has signed the request, which the caller still has to complete.
fn signed_grant(request: &Request<'_>) -> Result<Grant> {
    if request.caller.session().is_some() {
        let message = "Temporary credentials cannot request new ones. Use a permanent key \
                       without a policy of its own.";
        return Err(S3Error::new(Code::AccessDenied, message));
    }
    Ok(Grant {
        account: request.account_name().into(),
        signer: Some(request.key_id.ok_or(Code::AccessDenied)?.into()),
        ..Grant::default()
    })
}

fn role_in<'a>(request: &Request<'a>, account: &str, arn: Arn<'_>) -> Option<&'a Parsed> {
    let role = request
        .directory
        .account(account)
        .named(Kind::Role, arn.name());
    role.filter(|_| arn.kind == "role")
}

fn arn_of(account: &str, role: &Parsed) -> String {
    let (number, role) = (account_number(account), &role.entity);
    format!("arn:aws:iam::{number}:role{}{}", role.path, role.name)
}

fn respond(
    request: &Request<'_>,
    xml: &mut XmlWriter,
    mut grant: Grant,
    role: Option<&Parsed>,
) -> Rows {
    let role = role.map(|role| &role.entity);
    let most = role
        .and_then(|entity| entity.role.as_ref())
        .map_or(MAX_SECONDS, |role| role.max_session_s);
    // For an OIDC token, accept a duration that is too long, and shorten it. MinIO's clients ask
    // for the remaining lifetime of their token, and read the actual expiry from the response.
    let most_asked = if grant.provider.is_some() {
        MAX_ASKED_SECONDS
    } else {
        most
    };
    let seconds = request
        .parameters
        .number("DurationSeconds", MIN_SECONDS..=most_asked)?;
    grant.expires_s = request.now_ms / 1000 + seconds.unwrap_or(DEFAULT_SECONDS).min(most);
    grant.role = role.map(|role| (role.id.clone(), role.revocations));
    let (policy, managed) = session_policy::requested(request, &grant.account)?;
    grant.managed = managed;

    let issued = issue(request.store, request.directory, &mut grant, policy)?;
    xml.element("Credentials", |xml| {
        xml.text("AccessKeyId", &grant.id);
        xml.text("SecretAccessKey", &issued.secret);
        xml.text("SessionToken", &issued.token);
        xml.text("Expiration", rfc3339(grant.expires_s * 1000));
    });
    if let Some(role) = role {
        let (number, session) = (account_number(&grant.account), &grant.name);
        xml.element("AssumedRoleUser", |xml| {
            xml.text("AssumedRoleId", format_args!("{}:{session}", role.id));
            xml.text(
                "Arn",
                format_args!("arn:aws:sts::{number}:assumed-role/{}/{session}", role.name),
            );
        });
    }
    Ok(issued.rows)
}
