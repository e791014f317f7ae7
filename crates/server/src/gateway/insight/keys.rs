//! The caller, the keys of all accounts, and the token for the metrics.

use std::sync::Arc;

use api::AdminError;
use api::caller::{AdminRight, CallerInfo};
use api::endpoints::ACCESS_KEYS;
use api::endpoints::requests::{AccessKeySwitch, Nothing};
use api::keys::{AllKeys, KeyDetails};
use api::traffic::Scrape;
use domain::timestamp::rfc3339;
use s3::front::AdminCaller;
use s3::iam::{Identities, user_keys};

use super::local::{KeyUses, Setup};
use super::{Insight, Outcome, Topic, failed};
use crate::routing::metrics_route::scrape_token;

pub async fn caller(insight: Arc<Insight>, who: AdminCaller, _: Nothing) -> Outcome<CallerInfo> {
    let urls = insight
        .local
        .urls
        .iter()
        .filter(|_| who.right == AdminRight::Root);
    Ok(CallerInfo {
        name: who.caller.name(),
        account: who.caller.account().unwrap_or_default().into(),
        access_key: who.key.clone(),
        admin: who.right,
        may_create_buckets: who.caller.has_statement_for("s3:CreateBucket"),
        region: insight.front.settings.own_region().into(),
        public_url: insight.settings.public_url.clone(),
        urls: urls.cloned().collect(),
    })
}

pub async fn list(insight: Arc<Insight>, _: AdminCaller, _: Nothing) -> Outcome<AllKeys> {
    let store = &insight.front.store;
    let directory = store.fresh_directory().await.map_err(failed)?;
    store.refresh_root().await.map_err(failed)?;
    let mut keys = Vec::new();
    for key in insight.admin.fetch(&ACCESS_KEYS).await? {
        keys.push(KeyDetails {
            is_root: store.is_root(&key.id),
            id: key.id,
            account: key.user,
            is_enabled: key.is_enabled,
            created_at: key.created_at,
            ..KeyDetails::default()
        });
    }
    keys.extend(user_keys::list(&directory, store.now_ms()));

    let (uses, unreachable) = insight.ask_all::<KeyUses>(|_| Topic::KeyUses).await;
    for key in &mut keys {
        let times = uses.iter().filter_map(|(_, it)| it.last_ms.get(&key.id));
        key.last_used_at = times.max().copied().map(rfc3339);
    }
    // A separate gateway does not know the others.
    let is_complete = unreachable.is_empty() && insight.others.is_some();
    let since_ms = uses.iter().map(|(_, it)| it.since_ms).max();
    Ok(AllKeys {
        keys,
        used_since: since_ms.filter(|_| is_complete).map(rfc3339),
    })
}

pub async fn switch(
    insight: Arc<Insight>,
    _: AdminCaller,
    to: AccessKeySwitch,
) -> Outcome<Nothing> {
    user_keys::switch(&*insight.front.store, &to.id, to.enabled)
        .await
        .map_err(failed)?;
    Ok(Nothing {})
}

pub async fn scrape(insight: Arc<Insight>, _: AdminCaller, _: Nothing) -> Outcome<Scrape> {
    if !insight.metrics.is_served {
        return Err(AdminError::Conflict(
            "the metrics are off: set KVFS_METRICS=true".into(),
        ));
    }
    let (setups, unreachable) = insight.ask_all::<Setup>(|_| Topic::Setup).await;
    let target = |(name, setup): &(String, Setup)| {
        let own = setup.urls.first()?.split_once("://")?.1;
        // A listener on all interfaces is also at the address that the other servers use.
        let host = insight
            .others
            .as_ref()?
            .host_of(name)
            .filter(|_| setup.urls.len() > 1);
        let port = own.rsplit(':').next()?;
        Some(host.map_or(own.into(), |host| format!("{host}:{port}")))
    };
    Ok(Scrape {
        token: insight
            .metrics
            .token
            .as_ref()
            .map(|it| scrape_token(it).expose_text()),
        targets: setups.iter().filter_map(target).collect(),
        is_tls: insight.front.settings.is_tls,
        unreachable,
    })
}
