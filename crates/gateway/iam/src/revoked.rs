//! The revocation list of the web console: sessions that have signed out, and one-time sign-in
//! links that were used.
//!
//! Each revoked token has a configuration row with its hash, so the list reaches all gateways like
//! any change of an identity. A row has about 130 bytes, which count against its account's size
//! limit. After the token has expired, a later revocation removes the row.

use domain::config::{MAX_CHANGED_ROWS, REVOKED_TOKENS};
use domain::id::hex;
use s3_wire::error::{Code, Result, S3Error};
use sha2::{Digest, Sha256};

use super::rows::{self, RevokedToken};
use super::{Directory, Identities, change};
use crate::access::Caller;

/// Maximum number of rows for one user, one role, or the account's own keys, so that none of them
/// uses up the account's size limit. The value is a guess at how many people who share a role sign
/// out within the lifetime of a token.
pub const MAX_REVOKED: usize = 500;

/// Returns whether a token is on the list.
pub fn contains(directory: &Directory, token: &str) -> bool {
    directory.has_row(&path(token))
}

/// Puts a token on the list until `until_s`. Returns `false` if it was there already.
pub async fn add(
    store: &dyn Identities,
    owner: &Caller,
    token: &str,
    until_s: u64,
) -> Result<bool> {
    // Remove expired rows first, in a separate change. In one change, an account at its size limit
    // would be refused the new row before the removals free any space.
    remove_expired(store).await?;

    let member = match owner {
        Caller::Within(identity) => identity.member.as_ref().map(|member| member.id.clone()),
        _ => None,
    };
    let new = RevokedToken {
        account: owner.account().unwrap_or_default().into(),
        member: member.unwrap_or_default(),
        until_s,
    };
    change(store, |directory| {
        if contains(directory, token) {
            return Ok((Vec::new(), false));
        }
        let all = directory.revoked.values();
        let own = all.filter(|row| row.account == new.account && row.member == new.member);
        if own.count() >= MAX_REVOKED {
            let message = format!("The limit is {MAX_REVOKED} sign-outs in 12 hours.");
            return Err(S3Error::new(Code::LimitExceeded, message));
        }
        Ok((vec![rows::row(path(token), &new, None)], true))
    })
    .await
}

async fn remove_expired(store: &dyn Identities) -> Result<()> {
    let now_s = store.now_ms() / 1000;
    change(store, |directory| {
        let all = directory.revoked.iter();
        let expired = all.filter(|(_, row)| row.until_s <= now_s);
        let removals = expired.map(|(path, _)| rows::removal(path.to_string()));
        Ok((removals.take(MAX_CHANGED_ROWS).collect(), ()))
    })
    .await
}

fn path(token: &str) -> String {
    format!("{REVOKED_TOKENS}{}", hex(&Sha256::digest(token)[..16]))
}
