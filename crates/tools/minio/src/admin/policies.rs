//! The calls of MinIO's admin API about policies. A *canned* policy is one that MinIO has built in,
//! such as `readwrite`.

use axum::Json;
use axum::response::{IntoResponse, Response};
use domain::timestamp::rfc3339;
use http::StatusCode;
use iam::Identities;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::call::Call;
use crate::account::{Holder, OF_ROOT, canned_arn};
use crate::error::{Refusal, Result};
use crate::names;
use crate::policy::{self, CANNED};

#[derive(Deserialize)]
struct Association {
    policies: Vec<String>,
    user: Option<String>,
    group: Option<String>,
}

pub(super) async fn add(call: &Call<'_>) -> Result<Response> {
    let name = call.required("name")?;
    // Refuse a comma, because clients separate policy names with commas.
    if name.contains(',') {
        return Err(Refusal::invalid(
            "The name of a policy cannot contain a comma.",
        ));
    }
    let name = names::local(&name, names::MAX_POLICY);
    if call.account.own_policy(&name).await?.is_some()
        && call.account.policy_parts(&name).await?.len() > 1
    {
        return Err(Refusal::invalid(
            "An import has split this policy. Detach and remove it first.",
        ));
    }
    let document: Value = call.json()?;
    let is_canned = policy::is_canned(&name, &document);
    call.account
        .put_policy(&name, &policy::translate(document))
        .await?;
    if !is_canned {
        call.account.replace_canned(&name).await?;
    }
    Ok(().into_response())
}

pub(super) async fn info(call: &Call<'_>) -> Result<Response> {
    let (account, name) = (&call.account, call.required("name")?);
    let mut found = account.document(&account.policy_arn(&name).await?).await?;
    if call.optional("v") == "2" {
        found = json!({"PolicyName": name, "Policy": found});
    }
    Ok(Json(found).into_response())
}

pub(super) async fn list(call: &Call<'_>) -> Result<Response> {
    let account = &call.account;
    let mut all = Map::new();
    let canned = CANNED.iter().map(|canned| canned.0.to_string());
    for name in account.policy_names().await?.into_iter().chain(canned) {
        match account.policy_arn(&name).await {
            // Skip a canned policy if the account has a policy whose name differs only in upper and
            // lower case.
            Err(error) if error.is_taken() => {}
            arn => drop(all.insert(name, account.document(&arn?).await?)),
        }
    }
    Ok(Json(all).into_response())
}

pub(super) async fn remove(call: &Call<'_>) -> Result<Response> {
    let parts = call.account.policy_parts(&call.required("name")?).await?;
    for arn in parts.iter().rev() {
        call.account
            .0
            .iam("DeletePolicy", &[("PolicyArn", arn.as_str())])
            .await?;
    }
    Ok(().into_response())
}

pub(super) async fn attach(call: &Call<'_>) -> Result<Response> {
    let changed = associate(call, true).await?;
    call.encrypted(&json!({"policiesAttached": changed})).await
}

pub(super) async fn detach(call: &Call<'_>) -> Result<Response> {
    let changed = associate(call, false).await?;
    call.encrypted(&json!({"policiesDetached": changed})).await
}

/// Replaces all policies of a user or a group, for older clients.
pub(super) async fn set(call: &Call<'_>) -> Result<Response> {
    let name = names::local(&call.required("userOrGroup")?, names::MAX_HOLDER);
    let holder = if call.optional("isGroup") == "true" {
        Holder::Group(&name)
    } else {
        Holder::User(&name)
    };
    call.account.require(holder).await?;
    let mut arns = Vec::new();
    for policy in call.optional("policyName").split(',').map(str::trim) {
        if !policy.is_empty() {
            arns.extend(call.account.policy_parts(policy).await?);
        }
    }
    call.account.set_policies(holder, &arns).await?;
    Ok(().into_response())
}

/// Lists the policies of the named users and groups, and the users and groups that have the named
/// policies. Without any name, it lists who has each policy.
pub(super) async fn entities(call: &Call<'_>) -> Result<Response> {
    let account = &call.account;
    let mut of_users = Vec::new();
    for user in call.all("user") {
        let policies = account.attached_names(Holder::User(&user)).await?;
        let groups = group_mappings(call, account.groups_of(&user).await?).await?;
        of_users.push(json!({"user": user, "policies": policies, "memberOfMappings": groups}));
    }
    let of_groups = group_mappings(call, call.all("group")).await?;

    let mut wanted = call.all("policy");
    if wanted.is_empty() && of_users.is_empty() && of_groups.is_empty() {
        wanted = account.policy_names().await?;
        wanted.extend(CANNED.map(|canned| canned.0.to_string()));
        wanted.sort();
        wanted.dedup();
    }
    let mut of_policies = Vec::new();
    for name in wanted {
        let arn = match account.policy_arn(&name).await {
            Err(error) if error.is_taken() || error.status == StatusCode::NOT_FOUND => continue,
            arn => arn?,
        };
        let mut users = account.holders(&arn, "User").await?;
        users.retain(|user| user != OF_ROOT);
        let groups = account.holders(&arn, "Group").await?;
        if !users.is_empty() || !groups.is_empty() {
            of_policies.push(json!({"policy": name, "users": users, "groups": groups}));
        }
    }
    let result = json!({
        "timestamp": rfc3339(call.store.buckets().now_ms()),
        "userMappings": of_users, "groupMappings": of_groups, "policyMappings": of_policies,
    });
    call.encrypted(&result).await
}

async fn group_mappings(call: &Call<'_>, groups: Vec<String>) -> Result<Vec<Value>> {
    let mut all = Vec::new();
    for group in groups {
        let local = names::local(&group, names::MAX_HOLDER);
        let policies = call.account.attached_names(Holder::Group(&local)).await?;
        all.push(json!({"group": group, "policies": policies}));
    }
    Ok(all)
}

/// Attaches or detaches the policies in the body. Returns the names of those that have changed.
async fn associate(call: &Call<'_>, attaches: bool) -> Result<Vec<String>> {
    let account = &call.account;
    let wanted: Association = call.decrypted_json().await?;
    let given = |name: Option<String>| {
        name.filter(|name| !name.is_empty())
            .map(|name| names::local(&name, names::MAX_HOLDER))
    };
    let (user, group) = (given(wanted.user), given(wanted.group));
    let holder = match (&user, &group) {
        (Some(user), None) => Holder::User(user),
        (None, Some(group)) => Holder::Group(group),
        _ => return Err(Refusal::invalid("Name either a user or a group.")),
    };
    account.require(holder).await?;

    // Resolve all names first, so that nothing changes if one of them is unknown.
    let attached = account.attached(holder).await?;
    let mut changes: Vec<(String, String)> = Vec::new();
    for name in wanted.policies {
        let mut parts = account.policy_parts(&name).await?;
        if !attaches {
            // An import splits a long policy into several parts, with the `Deny` statements in the
            // first ones. Detach those last, so that no `Allow` ever applies without them.
            parts.reverse();
        }
        // A user or group can have both the built-in policy and the account's own policy of that
        // name, so detach both.
        let built_in = canned_arn(&name).filter(|_| !attaches);
        for arn in parts.into_iter().chain(built_in) {
            if attached.contains(&arn) != attaches
                && changes.iter().all(|(_, changed)| *changed != arn)
            {
                changes.push((name.clone(), arn));
            }
        }
    }
    if changes.is_empty() {
        let code = "XMinioAdminPolicyChangeAlreadyApplied";
        // Scripts search the output of `mc` for "already in effect".
        let message = "This change of policies is already in effect.";
        return Err(Refusal::new(StatusCode::BAD_REQUEST, code, message));
    }

    for (_, arn) in &changes {
        if attaches {
            account.attach(holder, arn).await?;
        } else {
            account.detach(holder, arn).await?;
        }
    }
    changes.dedup_by(|a, b| a.0 == b.0);
    Ok(changes.into_iter().map(|(name, _)| name).collect())
}
