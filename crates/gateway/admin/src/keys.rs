//! The endpoints that describe the caller, the access keys of all accounts, and the token for
//! scraping metrics.

use admin_api::AdminError;
use admin_api::caller::{AdminPermission, CallerInfo};
use admin_api::endpoints::ACCESS_KEYS;
use admin_api::endpoints::requests::{AccessKeySwitch, Nothing};
use admin_api::keys::{AllKeys, KeyDetails};
use admin_api::traffic::Scrape;
use bootstrap::Secret;
use domain::timestamp::rfc3339;
use iam::Identities;
use iam::access::arn::account_number;
use iam::access::{MemberKind, Scope};
use iam::operators::user_keys;
use s3::service::AdminCaller;

use crate::context::{Call, Outcome, failed};
use crate::local::{KeyUses, Setup, Topic};

pub async fn caller(call: Call, _: Nothing, _: Nothing) -> Outcome<CallerInfo> {
    let urls = call
        .local
        .urls
        .iter()
        .filter(|_| call.who.permission == AdminPermission::Root);
    let creatable_buckets = call.who.caller.bucket_patterns("s3:CreateBucket");
    Ok(CallerInfo {
        name: call.who.caller.name(),
        account: call.who.caller.account().unwrap_or_default().into(),
        access_key: call.who.key.clone(),
        admin: call.who.permission,
        may_create_buckets: !creatable_buckets.is_empty(),
        creatable_buckets,
        may_enable_versioning: call.who.caller.has_statement_for("s3:PutBucketVersioning"),
        iam_listings: iam_listings(&call.who),
        region: call.s3_service.settings.own_region().into(),
        public_url: call.public_url.clone(),
        urls: urls.cloned().collect(),
    })
}

/// Returns the value of [`CallerInfo::iam_listings`].
fn iam_listings(who: &AdminCaller) -> Vec<String> {
    let own_arn = who
        .caller
        .arn_in(&account_number(who.caller.account().unwrap_or_default()));
    let mut listings = vec![
        ("iam:ListUsers", "*"),
        ("iam:ListGroups", "*"),
        ("iam:ListRoles", "*"),
    ];
    let member = who.caller.member();
    if member.is_some_and(|member| member.kind == MemberKind::User) {
        listings.push(("iam:ListAccessKeys", &own_arn));
    }
    listings
        .into_iter()
        .filter(|(action, resource)| who.decide(Scope::Account, action, resource).is_allowed())
        .map(|(action, _)| action.into())
        .collect()
}

pub async fn list(call: Call, _: Nothing, _: Nothing) -> Outcome<AllKeys> {
    let store = &call.s3_service.store;
    let directory = store.fresh_directory().await.map_err(failed)?;
    store.refresh_root().await.map_err(failed)?;
    let built_in = store.command_key_id().await.map_err(failed)?;
    let mut keys = Vec::new();
    for key in call.admin.fetch(&ACCESS_KEYS).await? {
        keys.push(KeyDetails {
            is_root: store.is_root(&key.id),
            description: if built_in.as_ref() == Some(&key.id) {
                "built in, for commands on the servers".into()
            } else {
                String::new()
            },
            id: key.id,
            account: key.user,
            is_enabled: key.is_enabled,
            created_at: key.created_at,
            ..KeyDetails::default()
        });
    }
    keys.extend(user_keys::list(&directory, store.now_ms()));

    let (uses, unreachable) = call.ask_all::<KeyUses>(|_| Topic::KeyUses).await;
    for key in &mut keys {
        let times = uses
            .iter()
            .filter_map(|(_, used)| used.last_ms.get(&key.id));
        key.last_used_at = times.max().copied().map(rfc3339);
    }
    // A gateway that runs as a separate process does not know the other gateways, so it cannot tell
    // whether a key was used there.
    let is_complete = unreachable.is_empty() && call.others.is_some();
    let since_ms = uses.iter().map(|(_, used)| used.since_ms).max();
    Ok(AllKeys {
        keys,
        used_since: since_ms.filter(|_| is_complete).map(rfc3339),
    })
}

pub async fn switch(call: Call, to: AccessKeySwitch, _: Nothing) -> Outcome<Nothing> {
    user_keys::switch(&*call.s3_service.store, &to.id, to.enabled)
        .await
        .map_err(failed)?;
    Ok(Nothing {})
}

pub async fn scrape(call: Call, _: Nothing, _: Nothing) -> Outcome<Scrape> {
    if !call.serves_metrics {
        return Err(
            AdminError::Conflict("the metrics are off: set KVFS_METRICS=true".into()).into(),
        );
    }
    let (setups, unreachable) = call.ask_all::<Setup>(|_| Topic::Setup).await;
    let target = |(name, setup): &(String, Setup)| {
        let own = setup.urls.first()?.split_once("://")?.1;
        // A server with several URLs listens on all interfaces. Prefer the host at which its peers
        // reach it, because that host is known to work from other machines.
        let host = call
            .others
            .as_ref()?
            .host_of(name)
            .filter(|_| setup.urls.len() > 1);
        let port = own.rsplit(':').next()?;
        Some(host.map_or(own.into(), |host| format!("{host}:{port}")))
    };
    Ok(Scrape {
        token: call.scrape_token.as_ref().map(Secret::expose_text),
        targets: setups.iter().filter_map(target).collect(),
        is_tls: call.s3_service.settings.is_tls,
        unreachable,
    })
}
