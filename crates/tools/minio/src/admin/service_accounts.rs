//! The calls of MinIO's admin API about service accounts, which kvfs stores as further access keys
//! of a user.

use axum::response::{IntoResponse, Response};
use domain::id::hex;
use http::StatusCode;
use iam::Identities;
use iam::credentials::identify;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::call::Call;
use super::permissions::may_manage_own_keys;
use crate::account::{Holder, Key, OF_ROOT};
use crate::error::{Refusal, Result};
use crate::identities::ServiceAccount;
use crate::policy;

/// The expiry that MinIO lists for a key that has none.
const NEVER: &str = "1970-01-01T00:00:00Z";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct New {
    target_user: Option<String>,
    #[serde(flatten)]
    account: ServiceAccount,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Edit {
    #[serde(rename = "newSecretKey")]
    secret: Option<String>,
    #[serde(rename = "newPolicy")]
    policy: Option<Value>,
    #[serde(rename = "newExpiration")]
    expiration: Option<String>,
    #[serde(rename = "newName")]
    name: Option<String>,
    #[serde(rename = "newDescription")]
    description: Option<String>,
}

pub(super) async fn add(call: &Call<'_>) -> Result<Response> {
    let New {
        target_user,
        account,
    } = call.decrypted_json().await?;
    let user = user_named(call, &target_user.unwrap_or_default()).await?;
    let keys = call.store.buckets();
    let mut key = account.key();
    if key.id.is_empty() {
        key.id = hex(&keys.generate()[..10]).to_ascii_uppercase();
    }
    if key.secret.is_empty() {
        key.secret = hex(&keys.generate()[..20]);
    }
    // Refuse an id that is in use, because IAM would give the existing key a new secret.
    if key.id == user || owner_of(call, &key.id).is_some() {
        let code = "XMinioIAMServiceAccountNotAllowed";
        return Err(Refusal::new(
            StatusCode::BAD_REQUEST,
            code,
            "This access key is already taken.",
        ));
    }

    if user == OF_ROOT && call.caller.member().is_none() {
        call.account.create_user_of_root().await?;
    }
    call.account.put_key(&user, &key).await?;
    let credentials = json!({
        "accessKey": key.id,
        "secretKey": key.secret,
        "expiration": describe(call, &user, &key)["expiration"],
    });
    call.encrypted(&json!({ "credentials": credentials })).await
}

pub(super) async fn info(call: &Call<'_>) -> Result<Response> {
    let (user, key) = named(call).await?;
    let mut described = describe(call, &user, &key);
    // Omit the timestamp that means "never", because in this response `mc` would show it as a past
    // expiry.
    if let Some(fields) = described.as_object_mut() {
        fields.retain(|name, value| name != "expiration" || *value != NEVER);
    }
    described["userType"] = "Service Account".into();
    described["userProvider"] = "builtin".into();
    call.encrypted(&described).await
}

pub(super) async fn list(call: &Call<'_>) -> Result<Response> {
    let user = user_named(call, &call.optional("user")).await?;
    let accounts = of_user(call, &user).await?;
    call.encrypted(&json!({ "accounts": accounts })).await
}

/// Lists the service accounts of several users, for `mc admin accesskey list`. Temporary keys are
/// missing, because they are not stored.
pub(super) async fn list_many(call: &Call<'_>) -> Result<Response> {
    let mut users = call.all("users");
    if call.optional("all") == "true" && !call.is_self_service {
        users = call.account.names("User").await?;
    } else if users.is_empty() {
        users.push(call.key_id().into());
    }
    let mut all = Map::new();
    for name in users {
        let user = user_named(call, &name).await?;
        let mut accounts = of_user(call, &user).await?;
        accounts.retain(|_| call.optional("listType") != "sts-only");
        let keys = json!({"serviceAccounts": accounts, "stsKeys": []});
        all.insert(shown_user(call, &user).into(), keys);
    }
    call.encrypted(&all.into()).await
}

pub(super) async fn update(call: &Call<'_>) -> Result<Response> {
    let (user, key) = named(call).await?;
    let mut change: Map<String, Value> = call.decrypted_json().await?;
    change.retain(|_, value| value != "");
    let status = change.remove("newStatus");
    let is_enabled = match status.as_ref().map(Value::as_str) {
        None => key.is_enabled,
        Some(Some("on" | "enabled")) => true,
        Some(Some("off" | "disabled")) => false,
        Some(_) => return Err(Refusal::invalid("The status is neither on nor off.")),
    };
    if !change.is_empty() {
        // Do not pass on the parser's message, because it could quote a secret.
        let edit = serde_json::from_value(Value::Object(change))
            .map_err(|_| Refusal::invalid("The change has an unknown form."))?;
        call.account
            .put_key(&user, &edited(call, &key, edit)?)
            .await?;
    }
    if status.is_some() {
        call.account.switch_key(&user, &key.id, is_enabled).await?;
    }
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Returns the access key with the edit applied. Its policy and its expiry stay unless the edit
/// names them.
fn edited(call: &Call<'_>, old: &Key, edit: Edit) -> Result<Key> {
    // An edit can set a new secret or lift the key's limits, which is as good as creating a key. So
    // it needs that permission too.
    if call.is_self_service
        && !may_manage_own_keys(
            call.store,
            &call.caller,
            call.key_id(),
            "iam:CreateAccessKey",
        )
    {
        return Err(Refusal::denied(
            "A policy of the caller denies iam:CreateAccessKey.",
        ));
    }
    let mut key = old.clone();
    let keys = call.store.buckets();
    let current =
        || String::from_utf8(identify(keys, &old.id, None, keys.now_ms()).ok()?.secret).ok();
    key.secret = edit.secret.or_else(current).ok_or_else(|| {
        Refusal::invalid("Enable this service account first, or name its secret key.")
    })?;

    if edit.policy.is_some() || edit.expiration.is_some() {
        let (limit, end) = old
            .policy
            .as_ref()
            .map(policy::limits_of_key)
            .unwrap_or_default();
        let new = policy::of_key(edit.policy.or(limit), edit.expiration.or(end).as_deref());
        // IAM cannot remove the policy of a key, so replace it with a policy that allows
        // everything.
        let unlimited = json!({"Version": "2012-10-17", "Statement": [policy::everything()]});
        key.policy = new.or(old.policy.is_some().then_some(unlimited));
    }

    let (name, description) = old
        .description
        .split_once('\n')
        .unwrap_or((&old.description, ""));
    let name = edit.name.as_deref().unwrap_or(name).replace('\n', " ");
    let description = edit.description.as_deref().unwrap_or(description);
    key.description = format!("{name}\n{description}").trim_end().into();
    Ok(key)
}

pub(super) async fn delete(call: &Call<'_>) -> Result<Response> {
    let (user, key) = named(call).await?;
    call.account.remove_key(&user, &key.id).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Returns the user that a client names. An empty name, or the client's own key id, means the
/// client itself.
async fn user_named(call: &Call<'_>, name: &str) -> Result<String> {
    if name.is_empty() || name == call.key_id() {
        return Ok(call
            .caller
            .member()
            .map_or(OF_ROOT, |member| &member.name)
            .into());
    }
    if call.is_self_service {
        return Err(Refusal::denied(
            "The caller can manage only its own service accounts.",
        ));
    }
    call.account.require(Holder::User(name)).await?;
    Ok(name.into())
}

/// Returns the service account in the query, and its user.
async fn named(call: &Call<'_>) -> Result<(String, Key)> {
    let id = call.required("accessKey")?;
    let missing = || {
        let code = "XMinioInvalidIAMCredentials";
        Refusal::new(
            StatusCode::NOT_FOUND,
            code,
            "This service account does not exist.",
        )
    };
    let user = owner_of(call, &id)
        .filter(|owner| *owner != id && (!call.is_self_service || owner == call.key_id()))
        .ok_or_else(missing)?;
    let key = call
        .account
        .keys(&user)
        .await?
        .into_iter()
        .find(|key| key.id == id);
    Ok((user, key.ok_or_else(missing)?))
}

async fn of_user(call: &Call<'_>, user: &str) -> Result<Vec<Value>> {
    let keys = call.account.keys(user).await?;
    let further = keys.iter().filter(|key| key.id != user);
    Ok(further.map(|key| describe(call, user, key)).collect())
}

/// Returns the parent user to show for a service account. The service accounts of the root key
/// belong to a stand-in user, `OF_ROOT`, but the root key is shown its own id, as in MinIO.
fn shown_user<'a>(call: &'a Call<'_>, user: &'a str) -> &'a str {
    let is_of_caller = user == OF_ROOT && call.caller.member().is_none();
    if is_of_caller { call.key_id() } else { user }
}

fn owner_of(call: &Call<'_>, id: &str) -> Option<String> {
    let directory = call.store.buckets().directory();
    directory
        .user_of_key(call.caller.account()?, id)
        .map(Into::into)
}

fn describe(call: &Call<'_>, user: &str, key: &Key) -> Value {
    let (policy, end) = key
        .policy
        .as_ref()
        .map(policy::limits_of_key)
        .unwrap_or_default();
    let (name, description) = key
        .description
        .split_once('\n')
        .unwrap_or((&key.description, ""));
    json!({
        "accessKey": key.id,
        "parentUser": shown_user(call, user),
        "accountStatus": if key.is_enabled { "on" } else { "off" },
        "impliedPolicy": policy.is_none(),
        "policy": policy.map(|policy| policy.to_string()).unwrap_or_default(),
        "name": name,
        "description": description,
        "expiration": end.as_deref().unwrap_or(NEVER),
    })
}
