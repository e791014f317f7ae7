//! The admin API of a gateway.
//!
//! Each request passes the same layers, whether it comes from a command or from the console:
//!
//! 1. [`Audited`] writes the request's line in the audit log.
//! 2. [`AccessCheck`] checks that the request's key is still valid and has the permission that the
//!    endpoint declares, and limits the concurrent requests of the key's account.
//! 3. `bootstrap::admin_router` checks the admin token, and calls the handler.
//!
//! Most handlers are in `coord`, the crate of the metadata coordinator. Those in [`router`] need
//! what only gateways have: decoded policies and identities, the master keys that encrypt the KMS
//! keys, and the recent requests of clients.

mod access_check;
mod audited;
mod buckets;
mod context;
mod disks;
mod doctor;
mod identities;
mod keys;
mod local;
mod moves;
mod named_keys;
mod requests;
mod rewrites;
mod sites;
mod status;
mod steps;
pub mod traffic;

use std::sync::Arc;

use admin_api::endpoints;
use axum::Router;
use bootstrap::Secret;
use bootstrap::admin_router::{ErrorResponse, Routes};

pub use crate::access_check::{AccessCheck, Subject};
pub use crate::audited::{Audited, Routine};
use crate::context::Call;
pub use crate::context::Context;
pub use crate::local::{Local, OtherServers, Topic};
pub use crate::named_keys::KeyService;
pub use crate::requests::record_authors;
pub use crate::steps::Steps;

/// Returns the paths of the endpoints that every gateway serves itself, and their router.
pub fn router(context: Context, token: &Secret) -> (Vec<&'static str>, Router) {
    let routes = Routes::<Call, ErrorResponse>::default()
        .serve(&endpoints::BUCKETS, buckets::list)
        .serve(&endpoints::SUMMARY, buckets::summary)
        .serve(&endpoints::DOCTOR, doctor::findings)
        .serve(&endpoints::REWRITE_PLAN, rewrites::plan)
        .serve(&endpoints::PLAN_DRAIN, disks::plan_drain)
        .serve(&endpoints::START_DRAIN, disks::start_drain)
        .serve(&endpoints::PLAN_REMOVAL, disks::plan_removal)
        .serve(&endpoints::ADVANCE_REMOVAL, disks::advance_removal)
        .serve(&endpoints::RIGHTS, identities::buckets_of)
        .serve(&endpoints::ACCOUNTS, identities::list_accounts)
        .serve(&endpoints::REMOVE_ACCOUNT, identities::remove_account)
        .serve(&endpoints::ISSUERS, identities::list_issuers)
        .serve(&endpoints::PUT_ISSUER, identities::put_issuer)
        .serve(&endpoints::REMOVE_ISSUER, identities::remove_issuer)
        .serve(&endpoints::TARGETS, identities::list_targets)
        .serve(&endpoints::PUT_TARGET, identities::put_target)
        .serve(&endpoints::CHECK_TARGET, identities::check_target)
        .serve(&endpoints::REMOVE_TARGET, identities::remove_target)
        .serve(&endpoints::SITE_RULES, sites::list_rules)
        .serve(&endpoints::PUT_SITE_RULE, sites::put_rule)
        .serve(&endpoints::REMOVE_SITE_RULE, sites::remove_rule)
        .serve(&endpoints::MOVES, moves::list)
        .serve(&endpoints::FREE_SOURCE, moves::free_source)
        .serve(&endpoints::CALLER, keys::caller)
        .serve(&endpoints::ALL_KEYS, keys::list)
        .serve(&endpoints::SWITCH_USER_KEY, keys::switch)
        .serve(&endpoints::SCRAPE, keys::scrape)
        .serve(&endpoints::TRACE, requests::trace)
        .serve(&endpoints::WHY, requests::why)
        .serve(&endpoints::TRAFFIC, requests::own_traffic)
        .serve(&endpoints::CLUSTER_TRAFFIC, requests::traffic)
        .serve(&endpoints::NAMED_KEYS, |call, _, _| async move {
            call.named_keys.list().await
        })
        .serve(
            &endpoints::CHANGE_NAMED_KEYS,
            |call, _, change| async move { call.named_keys.change(&change).await },
        );

    let paths = routes.paths();
    let context = Arc::new(context);
    let router = routes.bind(move |parts| Call::new(context.clone(), parts));
    (paths, router.guard(token.into()))
}
