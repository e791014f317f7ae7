//! The access keys of users.
//!
//! `CreateAccessKey` also takes `KvfsAccessKeyId` and `KvfsSecretAccessKey`, so that an application
//! can keep the key that it had in another store. A new secret must not be a placeholder, unless an
//! import marks it with `KvfsImported`. `KvfsPolicy` limits a key like a session policy,
//! `KvfsExpires` sets its expiry, and `Description` names its purpose. A key with a policy cannot
//! obtain other credentials. A key with an expiry can obtain only temporary credentials, which
//! expire with it.

use admin_api::keys::NewAccessKey;
use domain::id::hex;
use domain::secret::refuse_placeholder;
use domain::timestamp::{parse_rfc3339, rfc3339};
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::query::encode;
use s3_wire::xml::XmlWriter;
use subtle::ConstantTimeEq;

use crate::access::policy::{Kind, Policy};
use crate::credentials::TEMPORARY;
use crate::directory::WithSecret;
use crate::parameters::invalid;
use crate::request::{Request, Rows, at_most, exists, members, missing, write_created};
use crate::rows::{self, Entity, UserKey};

/// Maximum number of keys of a user.
pub(crate) const MAX_KEYS: usize = 1000;

/// Returns the keys of a user, in the order of their ids.
pub(crate) fn of<'a>(
    request: &Request<'a>,
    user: &Entity,
) -> Vec<(&'a str, &'a WithSecret<UserKey>)> {
    let all = request.directory.keys.iter();
    let own = all
        .filter(|(_, entry)| entry.0.user == user.id && entry.0.account == request.account_name());
    let mut own: Vec<_> = own.map(|(id, key)| (&**id, &**key)).collect();
    own.sort_by_key(|(id, _)| *id);
    own
}

pub(crate) fn create(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    if request.caller.session().is_some() {
        let message = "Temporary credentials cannot create a permanent key, and neither can a \
                       key with a policy of its own.";
        return Err(S3Error::new(Code::AccessDenied, message));
    }
    let signer = request.key_id.and_then(|id| request.directory.keys.get(id));
    if signer.is_some_and(|signer| signer.0.expires_ms.is_some()) {
        return Err(S3Error::new(
            Code::AccessDenied,
            "A key that expires cannot create keys.",
        ));
    }
    let user = user(request)?;
    let (id, secret) = match request.parameters.get("KvfsAccessKeyId") {
        Some(id) => (id.into(), given_secret(request, id)?),
        None => (request.new_id("AKIA"), hex(&request.store.generate()[..20])),
    };
    let own = of(request, user);
    let path = rows::path("", "key", &id);

    // Accept a key id that this user already has, so that `kvfs apply` can be run again with the
    // same file, or with a new secret.
    let known = own
        .iter()
        .find(|(key_id, _)| *key_id == id)
        .map(|(_, key)| key);
    if known.is_none() {
        if request.directory.has_row(&path) || request.store.access_key(&id).is_some() {
            return Err(exists("access key", &id));
        }
        at_most(own.len() + 1, MAX_KEYS, "access keys for a user")?;
    }
    let mut key = known.map_or_else(
        || UserKey {
            account: request.account_name().into(),
            user: user.id.clone(),
            is_active: true,
            created_ms: request.now_ms,
            policy: None,
            description: String::new(),
            expires_ms: None,
        },
        |(key, _)| key.clone(),
    );
    let is_described = describe(request, &mut key)?;
    let old_secret = known.and_then(|(_, secret)| secret.as_ref());
    let has_secret = old_secret.is_some_and(|old| old.ct_eq(secret.as_bytes()).into());
    if !request.parameters.flag("KvfsImported")? && !has_secret {
        refuse_placeholder(&secret).map_err(|why| invalid(why.to_string()))?;
    }
    let is_same = has_secret && !is_described;
    xml.element("AccessKey", |xml| {
        write(xml, user, &id, &key);
        xml.text("SecretAccessKey", &secret);
    });
    if known.is_some() {
        xml.text("KvfsChanged", !is_same);
    }
    if is_same {
        return Ok(Vec::new());
    }
    Ok(vec![rows::row(path, &key, Some(secret.into_bytes()))])
}

pub(crate) fn list(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let user = user(request)?;
    let keys = of(request, user).into_iter();
    let page = request.page(xml, keys.map(|entry| (entry.0.to_string(), entry)))?;
    members(xml, "AccessKeyMetadata", page, |xml, (id, (key, _))| {
        write(xml, user, id, key)
    });
    Ok(Vec::new())
}

pub(crate) fn update(request: &Request<'_>, _: &mut XmlWriter) -> Rows {
    let (path, (key, secret)) = named(request)?;
    request.parameters.required("Status")?;
    let status = request
        .parameters
        .choice("Status", &["Active", "Inactive"])?;
    // Refuse to rewrite a row whose secret this gateway cannot decrypt. That would erase the secret
    // for good, although an earlier cluster secret might still decrypt it.
    if secret.is_none() {
        let message = "The secret of this key cannot be opened. It can only be deleted.";
        return Err(S3Error::new(Code::InvalidRequest, message));
    }
    let key = UserKey {
        is_active: status == Some("Active"),
        ..key.clone()
    };
    Ok(vec![rows::row(path, &key, secret.clone())])
}

pub(crate) fn delete(request: &Request<'_>, _: &mut XmlWriter) -> Rows {
    Ok(vec![rows::removal(named(request)?.0)])
}

/// Applies the policy, expiry and description in a request to a key. A missing parameter keeps the
/// key's value, so that a repeated request never widens the key's permissions. Returns whether the
/// key has changed.
fn describe(request: &Request<'_>, key: &mut UserKey) -> Result<bool> {
    let before = key.clone();
    if let Some(text) = request.parameters.get("KvfsPolicy") {
        key.policy = Some(Policy::of_kind(Kind::Identity, text)?.text().into());
    }
    if let Some(text) = request.parameters.description()? {
        key.description = text.into();
    }
    if let Some(text) = request.parameters.get("KvfsExpires") {
        let end_ms = parse_rfc3339(text)
            .and_then(|seconds| u64::try_from(seconds).ok())
            .map(|seconds| seconds * 1000);
        let wrong = || invalid("KvfsExpires must be a future time, in RFC 3339.".into());
        key.expires_ms = Some(
            end_ms
                .filter(|end_ms| *end_ms > request.now_ms)
                .ok_or_else(wrong)?,
        );
    }
    Ok(before.policy != key.policy
        || before.description != key.description
        || before.expires_ms != key.expires_ms)
}

/// Returns the user whose keys a request concerns. The keys of the account itself are managed only
/// by the operator, who can then be sure that removing them locks the account out.
fn user<'a>(request: &Request<'a>) -> Result<&'a Entity> {
    let message =
        "UserName is missing. The keys of the account itself are managed with `kvfs keys`.";
    let user = request
        .user_or_self()?
        .ok_or_else(|| invalid(message.into()))?;
    Ok(&user.entity)
}

fn named<'a>(request: &Request<'a>) -> Result<(String, &'a WithSecret<UserKey>)> {
    let mut own = of(request, user(request)?).into_iter();
    let id = request.parameters.required("AccessKeyId")?;
    let (_, key) = own
        .find(|(key_id, _)| *key_id == id)
        .ok_or_else(|| missing("access key", id))?;
    Ok((rows::path("", "key", id), key))
}

fn given_secret(request: &Request<'_>, id: &str) -> Result<String> {
    let key = NewAccessKey {
        id: id.into(),
        secret: request.parameters.required("KvfsSecretAccessKey")?.into(),
        user: request.account_name().into(),
    };
    if id.starts_with(TEMPORARY) {
        return Err(invalid(format!(
            "Only the ids of temporary keys begin with {TEMPORARY}."
        )));
    }
    key.problem()
        .map_or(Ok(key.secret), |problem| Err(invalid(problem)))
}

fn write(xml: &mut XmlWriter, user: &Entity, id: &str, key: &UserKey) {
    xml.text("UserName", &user.name);
    xml.text("AccessKeyId", id);
    xml.text("Status", if key.is_active { "Active" } else { "Inactive" });
    write_created(xml, key.created_ms);
    if let Some(policy) = &key.policy {
        xml.text("KvfsPolicy", encode(policy.as_bytes()));
    }
    if let Some(end_ms) = key.expires_ms {
        xml.text("KvfsExpires", rfc3339(end_ms));
    }
    if !key.description.is_empty() {
        xml.text("Description", &key.description);
    }
}
