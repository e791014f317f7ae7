//! The calls of MinIO's admin API that init scripts use.
//!
//! A call about identities is translated into IAM requests, which are signed with the caller's
//! access key. So IAM checks the permissions, and the audit log has each request. The other calls
//! need the root key. [`permissions`] has the exceptions.

mod backlog;
mod call;
mod cipher;
mod notify;
mod operator;
mod permissions;
mod policies;
mod remote_targets;
mod service_accounts;
mod users;

use axum::Json;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use http::StatusCode;
use serde_json::json;
use server::extension::Store;

use self::call::Call;
pub(crate) use self::cipher::Cipher;
pub(crate) use self::permissions::has_metrics_token;
use crate::error::{Refusal, Result};

/// The beginning of all paths.
const PREFIX: &str = "/minio/admin/";

/// Who may make a call.
enum Needs {
    /// A caller whose policies allow one of these actions. This early check keeps other callers
    /// from making the server run the costly key derivation for an encrypted request. IAM decides
    /// about each action later.
    AnyOf(&'static [&'static str]),
    /// A caller with this action, or a user that acts on its own service accounts.
    OwnKeysOr(&'static str),
    /// The root key, or a caller whose policies allow this read-only admin action of MinIO.
    Watching(&'static str),
    RootKey,
}

struct Route {
    method: &'static str,
    path: &'static str,
    needs: Needs,
    run: for<'a> fn(&'a Call<'a>) -> BoxFuture<'a, Result<Response>>,
}

macro_rules! routes {
    ($($method:ident $path:literal $needs:expr, $run:path;)*) => {
        static ROUTES: &[Route] = &[$(Route {
            method: stringify!($method),
            path: $path,
            needs: $needs,
            run: |call| Box::pin($run(call)),
        },)*];
    };
}

const ATTACH: Needs = Needs::AnyOf(&["iam:AttachUserPolicy", "iam:AttachGroupPolicy"]);
const DETACH: Needs = Needs::AnyOf(&["iam:DetachUserPolicy", "iam:DetachGroupPolicy"]);
const MEMBERS: Needs = Needs::AnyOf(&["iam:AddUserToGroup", "iam:RemoveUserFromGroup"]);
const CREATE_KEY: Needs = Needs::OwnKeysOr("iam:CreateAccessKey");
const UPDATE_KEY: Needs = Needs::OwnKeysOr("iam:UpdateAccessKey");
const DELETE_KEY: Needs = Needs::OwnKeysOr("iam:DeleteAccessKey");
const LIST_KEYS: Needs = Needs::OwnKeysOr("iam:ListAccessKeys");
const ENTITIES: Needs = Needs::AnyOf(&["iam:ListEntitiesForPolicy"]);
const PUT_POLICY: Needs = Needs::AnyOf(&["iam:CreatePolicy", "iam:CreatePolicyVersion"]);

routes! {
    PUT "add-user" Needs::AnyOf(&["iam:CreateAccessKey"]), users::add;
    GET "user-info" Needs::AnyOf(&["iam:GetUser"]), users::info;
    GET "list-users" Needs::AnyOf(&["iam:ListUsers"]), users::list;
    PUT "set-user-status" Needs::AnyOf(&["iam:UpdateAccessKey"]), users::set_status;
    DELETE "remove-user" Needs::AnyOf(&["iam:DeleteUser"]), users::remove;
    PUT "update-group-members" MEMBERS, users::update_group;
    PUT "set-group-status" Needs::AnyOf(&["iam:UpdateGroup"]), users::set_group_status;
    GET "group" Needs::AnyOf(&["iam:GetGroup"]), users::group;
    GET "groups" Needs::AnyOf(&["iam:ListGroups"]), users::groups;

    PUT "add-canned-policy" PUT_POLICY, policies::add;
    GET "info-canned-policy" Needs::AnyOf(&["iam:GetPolicy"]), policies::info;
    GET "list-canned-policies" Needs::AnyOf(&["iam:ListPolicies"]), policies::list;
    DELETE "remove-canned-policy" Needs::AnyOf(&["iam:DeletePolicy"]), policies::remove;
    POST "idp/builtin/policy/attach" ATTACH, policies::attach;
    POST "idp/builtin/policy/detach" DETACH, policies::detach;
    PUT "set-user-or-group-policy" ATTACH, policies::set;
    GET "idp/builtin/policy-entities" ENTITIES, policies::entities;

    PUT "add-service-account" CREATE_KEY, service_accounts::add;
    GET "info-service-account" LIST_KEYS, service_accounts::info;
    GET "info-access-key" LIST_KEYS, service_accounts::info;
    GET "list-service-accounts" LIST_KEYS, service_accounts::list;
    GET "list-access-keys-bulk" LIST_KEYS, service_accounts::list_many;
    POST "update-service-account" UPDATE_KEY, service_accounts::update;
    DELETE "delete-service-account" DELETE_KEY, service_accounts::delete;

    PUT "set-remote-target" Needs::RootKey, remote_targets::set;
    GET "list-remote-targets" Needs::RootKey, remote_targets::list;
    DELETE "remove-remote-target" Needs::RootKey, remote_targets::remove;
    GET "replication/mrf" Needs::RootKey, backlog::list;

    PUT "set-bucket-quota" Needs::RootKey, operator::set_quota;
    GET "get-bucket-quota" Needs::RootKey, operator::quota;
    PUT "set-config-kv" Needs::RootKey, operator::set_config;
    GET "get-config-kv" Needs::RootKey, operator::config;
    DELETE "del-config-kv" Needs::RootKey, operator::reset_config;
    GET "datausageinfo" Needs::Watching("admin:DataUsageInfo"), operator::usage;
    POST "service" Needs::RootKey, operator::service;
    GET "info" Needs::Watching("admin:ServerInfo"), operator::info;
}

/// Returns whether a path belongs to the admin API, and not to an object in a bucket named `minio`.
/// Newer clients try version 4 first.
pub(crate) fn is_call(path: &str) -> bool {
    let rest = path.strip_prefix(PREFIX);
    rest.is_some_and(|rest| rest.starts_with("v3/") || rest.starts_with("v4/"))
}

/// Responds to a [call](is_call). `store` is `None` while the server starts.
pub(crate) async fn respond(
    store: Option<&Store>,
    cipher: &Cipher,
    is_in_place: bool,
    request: Request,
) -> Response {
    let mut response = dispatch(store, cipher, is_in_place, request)
        .await
        .unwrap_or_else(|refusal| {
            let document = json!({"Code": refusal.code, "Message": refusal.message});
            (refusal.status, Json(document)).into_response()
        });
    let name = api::routes::OperationName("minio.Admin");
    response.extensions_mut().insert(name);
    response
}

async fn dispatch(
    store: Option<&Store>,
    cipher: &Cipher,
    is_in_place: bool,
    request: Request,
) -> Result<Response> {
    let path = request
        .uri()
        .path()
        .strip_prefix(PREFIX)
        .unwrap_or_default();
    let Some(path) = path.strip_prefix("v3/") else {
        // After this error, newer clients repeat the call with version 3.
        let (status, code) = (StatusCode::UPGRADE_REQUIRED, "XMinioAdminVersionMismatch");
        return Err(Refusal::new(
            status,
            code,
            "Expected version v3 of the admin API.",
        ));
    };
    let method = request.method().as_str();
    let route = ROUTES
        .iter()
        .find(|route| route.path == path && route.method == method);
    let route = route.ok_or_else(|| {
        Refusal::unsupported(format!(
            "This store is kvfs, which lacks the call {path:.80} of MinIO. See `kvfs --help`."
        ))
    })?;
    let store = store.ok_or_else(|| {
        let (status, code) = (
            StatusCode::SERVICE_UNAVAILABLE,
            "XMinioServerNotInitialized",
        );
        Refusal::new(status, code, "The server is not ready yet. Try again.")
    })?;

    let mut call = Call::begin(store, cipher, request).await?;
    let denied =
        |action: &str| Refusal::denied(format!("No policy of the caller allows {action}."));
    match route.needs {
        Needs::Watching(action) if is_in_place && permissions::may_watch(&call.caller, action) => {}
        Needs::RootKey | Needs::Watching(_) if !call.is_root() => {
            return Err(Refusal::denied("This call needs the root key."));
        }
        Needs::AnyOf(actions)
            if !actions
                .iter()
                .any(|action| call.caller.has_statement_for(action)) =>
        {
            return Err(denied(actions[0]));
        }
        Needs::OwnKeysOr(action) if !call.caller.has_statement_for(action) => {
            if !is_in_place
                || !permissions::may_manage_own_keys(store, &call.caller, call.key_id(), action)
            {
                return Err(denied(action));
            }
            // Log the real user here, because the audit log will attribute the following IAM
            // requests to the store's internal access key.
            tracing::info!(
                user = call.key_id(),
                call = route.path,
                "a user manages its own service accounts"
            );
            let key = store
                .own_key()
                .await
                .map_err(|error| Refusal::unavailable(error.to_string()))?;
            call.account.0 = call.account.0.clone().with_key(&key.id, &key.secret);
            call.is_self_service = true;
        }
        _ => {}
    }
    (route.run)(&call).await
}
