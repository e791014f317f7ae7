//! Warnings about names of users.
//!
//! A user is only a name in keys, policies and ACLs. So rights can exist before the first key of a
//! name, and after its last. The warnings need the admin token. Without it, or without a response,
//! there is none, and the command still does its work.

use std::time::Duration;

use anyhow::Result;
use api::endpoints::{
    self, ACCESS_KEYS,
    requests::{Nothing, WhichUser},
};

use crate::session::Session;

/// The longest time for which a warning delays a command.
const WITHIN: Duration = Duration::from_secs(5);

/// The most buckets that a warning names.
const MAX_SHOWN: usize = 10;

/// Returns the names of all users, or `None` if the caller cannot list them.
pub(crate) async fn all(session: &Session<'_>) -> Option<Vec<String>> {
    session.admin_token().ok()??;
    let admin = session.admin().ok()?;
    let keys = tokio::time::timeout(WITHIN, admin.fetch(&ACCESS_KEYS)).await;
    Some(keys.ok()?.ok()?.into_iter().map(|key| key.user).collect())
}

/// Warns if buckets belong to the name of a new user, or give rights to it.
pub(crate) async fn warn_about_earlier_rights(session: &Session<'_>, user: &str) {
    let Ok(Ok(buckets)) = tokio::time::timeout(WITHIN, buckets_of(session, user)).await else {
        return;
    };
    if buckets.is_empty() {
        return;
    }
    let mut shown = buckets[..buckets.len().min(MAX_SHOWN)].join(", ");
    if buckets.len() > MAX_SHOWN {
        shown += &format!(" and {} more", buckets.len() - MAX_SHOWN);
    }
    eprintln!(
        "warning: this key gets the rights that the name {user} already has in these buckets: {}. \
         If it is for another person, remove it and choose another name",
        crate::output::terminal::OneLine(shown)
    );
}

/// Returns the buckets that belong to a name, or have it in their policy or ACL.
pub(crate) async fn buckets_of(session: &Session<'_>, user: &str) -> Result<Vec<String>> {
    let gateway = session.gateway_admin()?;
    let which = WhichUser { user: user.into() };
    Ok(gateway
        .call(&endpoints::RIGHTS, &which, &Nothing {})
        .await?
        .buckets)
}
