//! The permissions of users and roles for the admin API.
//!
//! Many policies allow `*`, and many users may write policies. Neither fact must give access to the
//! admin API, which controls the disks and the keys of the store. So there are three rules:
//!
//! 1. Only the built-in policies `KvfsMonitor` and `KvfsOperator` allow the actions `kvfs:…`. Other
//!    policies can only deny them.
//! 2. Only the root key (the administrator's access key) and the admin token can change an identity
//!    that has one of these policies, or give it a key. This is checked on the stored rows that a
//!    change writes, so it covers every IAM action.
//! 3. A role has these permissions only when it is assumed with an OIDC token. Otherwise, anybody
//!    who can create keys for a user that the role trusts would get them.

pub mod accounts;
pub mod user_keys;

use std::sync::Arc;

use admin_api::caller::AdminPermission;

use super::Directory;
use super::directory::{Account, BUILT_INS};
use super::rows::{self, Entity, Kind, Row, UserKey};
use crate::access::{AccessRequest, Budget, Caller, Case, MemberKind, Scope, Values, authorize};

/// The two policies for the admin API, by the keys that [`Entity::attached`] uses for them.
const POLICIES: [&str; 2] = ["aws/kvfsoperator", "aws/kvfsmonitor"];

/// The message for a change that breaks the second rule.
pub const ONLY_ROOT: &str = "Only the root key and the admin token can give the policies \
    KvfsMonitor and KvfsOperator, change their holders, or create keys for these.";

/// Returns whether an ARN names one of the two policies that give access to the admin API.
pub fn is_admin_policy(arn: &str) -> bool {
    let name = arn.strip_prefix("arn:aws:iam::aws:policy/");
    name.is_some_and(|name| POLICIES.contains(&format!("aws/{name}").to_lowercase().as_str()))
}

/// Returns the permission for the admin API that the policies of a caller give.
pub fn permission_of(caller: &Caller, values: Values<'_>) -> AdminPermission {
    let has_token = caller
        .session()
        .is_some_and(|session| session.claims.contains_key("sub"));
    if caller
        .member()
        .is_none_or(|member| member.kind == MemberKind::Role && !has_token)
    {
        return AdminPermission::None;
    }
    let has = |key: &str| {
        caller
            .policies()
            .iter()
            .any(|policy| Arc::ptr_eq(policy, &BUILT_INS[key].default))
    };
    let [is_operator, is_monitor] = POLICIES.map(has);
    let is_allowed = |action| {
        let access = AccessRequest {
            caller,
            action,
            resource: "*",
            grant: None,
            case: Case::Exact,
            values,
            budget: &Budget::default(),
        };
        authorize(Scope::Account, &access).is_allowed()
    };
    if !(is_operator || is_monitor) || !is_allowed("kvfs:Monitor") {
        AdminPermission::None
    } else if is_operator && is_allowed("kvfs:Operate") {
        AdminPermission::Operate
    } else {
        AdminPermission::Monitor
    }
}

/// Returns whether only the root key may write a row.
pub fn needs_root(directory: &Directory, (path, value): &Row) -> bool {
    let (account, table, name) = rows::split(path).unwrap_or_default();
    let account = directory.account(account);
    match table {
        "entity" => {
            let after = serde_json::from_slice::<Entity>(&value.document).ok();
            let before = account.with_id(name).map(|record| &record.entity);
            after
                .iter()
                .chain(before)
                .any(|entity| holds(account, entity))
        }
        "key" => serde_json::from_slice::<UserKey>(&value.document).is_ok_and(|key| {
            // Disabling a key needs no root key, so that whoever finds a leaked key can act at
            // once. Only enabling a key or changing its secret does.
            let keeps_secret = directory
                .keys
                .get(name)
                .is_some_and(|entry| entry.1 == value.secret);
            let account = directory.account(&key.account);
            let user = account.with_id(&key.user);
            (key.is_active || !keeps_secret)
                && user.is_some_and(|user| holds(account, &user.entity))
        }),
        // Protect the providers of an account that has an admin role, because a further client id
        // would let the tokens of another application assume that role.
        "provider" => account
            .all(Kind::Role)
            .any(|role| holds(account, &role.entity)),
        _ => false,
    }
}

fn holds(account: &Account, entity: &Entity) -> bool {
    let groups = entity.groups.iter().filter_map(|id| account.with_id(id));
    let mut all = groups.map(|group| &group.entity).chain([entity]);
    all.any(|entity| POLICIES.iter().any(|key| entity.attached.contains(*key)))
}
