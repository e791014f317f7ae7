//! The endpoints for accounts, OIDC issuers and targets.

use admin_api::buckets::history::{
    NewTarget, Target, TargetCheck, TargetCheckOptions, WhichTarget,
};
use admin_api::caller::AdminPermission;
use admin_api::endpoints::requests::{Nothing, SecretOrigin, WhichUser};
use admin_api::endpoints::responses::Permissions;
use admin_api::keys::AccountInfo;
use admin_api::keys::sign_on::{IssuerInfo, NewIssuer, WhichIssuer};
use iam::oidc::issuers;
use iam::operators::accounts;
use iam::targets;

use crate::context::{Call, Outcome, failed};
use crate::moves;

/// Returns the buckets whose ACL or policy grants access to a user name. `kvfs keys create` lists
/// them in a warning, because a new user with that name inherits these grants. The ACLs of single
/// objects are not searched.
pub async fn buckets_of(call: Call, which: WhichUser, _: Nothing) -> Outcome<Permissions> {
    let buckets = call.s3_service.store.buckets_naming(&which.user).await;
    buckets
        .map(|buckets| Permissions { buckets })
        .map_err(failed)
}

pub async fn list_accounts(call: Call, _: Nothing, _: Nothing) -> Outcome<Vec<AccountInfo>> {
    accounts::list(&*call.s3_service.store)
        .await
        .map_err(failed)
}

pub async fn remove_account(call: Call, which: WhichUser, _: Nothing) -> Outcome<AccountInfo> {
    accounts::remove(&*call.s3_service.store, &which.user)
        .await
        .map_err(failed)
}

pub async fn list_issuers(call: Call, _: Nothing, _: Nothing) -> Outcome<Vec<IssuerInfo>> {
    issuers::describe(&*call.s3_service.store)
        .await
        .map_err(failed)
}

pub async fn put_issuer(call: Call, _: Nothing, new: NewIssuer) -> Outcome<Vec<IssuerInfo>> {
    issuers::put(&*call.s3_service.store, &call.providers, &new)
        .await
        .map_err(failed)
}

pub async fn remove_issuer(call: Call, which: WhichIssuer, _: Nothing) -> Outcome<Vec<IssuerInfo>> {
    issuers::remove(&*call.s3_service.store, &which.url)
        .await
        .map_err(failed)
}

pub async fn list_targets(call: Call, _: Nothing, _: Nothing) -> Outcome<Vec<Target>> {
    let mut all = targets::list(&*call.s3_service.store)
        .await
        .map_err(failed)?;
    if call.who.permission < AdminPermission::Root {
        for target in &mut all {
            target.url = origin(&target.url);
        }
    }
    Ok(all)
}

pub async fn put_target(
    call: Call,
    origin: SecretOrigin,
    mut new: NewTarget,
) -> Outcome<Vec<Target>> {
    moves::keep_source(&call, &mut new.target).await?;
    let store = &*call.s3_service.store;
    if !origin.imported {
        targets::check_new_token(store, &new)
            .await
            .map_err(failed)?;
    }
    store
        .check_target_change(&new.target)
        .await
        .map_err(failed)?;
    targets::put(store, &new).await.map_err(failed)
}

pub async fn check_target(
    call: Call,
    options: TargetCheckOptions,
    mut new: NewTarget,
) -> Outcome<TargetCheck> {
    let served = moves::keep_source(&call, &mut new.target).await?;
    let store = &*call.s3_service.store;
    targets::check_new_token(store, &new)
        .await
        .map_err(failed)?;
    let mut check = targets::compare(store, &new).await.map_err(failed)?;
    if options.contact && new.target.is_source() {
        let bucket = served.first().map(|state| &state.bucket);
        check.problem = call.sources.test(&new, bucket).await;
    } else if options.contact {
        check.problem = store.test_target(&new, &*call.publisher).await;
    }
    Ok(check)
}

pub async fn remove_target(call: Call, which: WhichTarget, _: Nothing) -> Outcome<Vec<Target>> {
    moves::check_source_is_unused(&call, &which.name).await?;
    let store = &call.s3_service.store;
    store
        .check_target_is_unused(&which.name)
        .await
        .map_err(failed)?;
    targets::remove(&*call.s3_service.store, &which.name)
        .await
        .map_err(failed)
}

/// Returns a URL without its path and query, in which many webhooks have their secret.
fn origin(url: &str) -> String {
    let parts: Vec<_> = url.split(['/', '?', '#']).take(3).collect();
    parts.join("/")
}
