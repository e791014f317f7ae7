//! Warnings about names of accounts.
//!
//! An account exists only as a name that access keys, policies and ACLs refer to. So a name can
//! have permissions before its first key is created, and after its last key is removed. Finding
//! these cases needs the permissions of an operator. Other callers get no warning, and the command
//! still does its work.

use std::time::Duration;

use admin_api::endpoints;
use admin_api::endpoints::requests::{Nothing, WhichUser};
use anyhow::Result;

use crate::session::Session;

/// Maximum time for which a warning delays a command.
const WITHIN: Duration = Duration::from_secs(5);

/// Maximum number of buckets that a warning names.
const MAX_SHOWN: usize = 10;

/// Warns if a user has the name of a new account.
pub(crate) async fn warn_about_namesake(session: &Session<'_>, name: &str) {
    let list = async {
        session
            .gateway_admin()
            .ok()?
            .fetch(&endpoints::ACCOUNTS)
            .await
            .ok()
    };
    let accounts = tokio::time::timeout(WITHIN, list)
        .await
        .ok()
        .flatten()
        .unwrap_or_default();
    if accounts
        .iter()
        .flat_map(|account| &account.users)
        .any(|user| user.eq_ignore_ascii_case(name))
    {
        eprintln!(
            "warning: this key is for a new account, and has no permission of the user \
             {name}. `kvfs user key {name}` creates one for that user"
        );
    }
}

/// Warns if buckets belong to the name of a new user, or give permissions to it.
pub(crate) async fn warn_about_earlier_permissions(session: &Session<'_>, user: &str) {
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
        "warning: this key gets the permissions that the name {user} has in these buckets: {}. \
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
