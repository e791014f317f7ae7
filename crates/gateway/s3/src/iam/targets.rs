//! The webhooks that buckets can send events to. Only the operator changes this list, so no client
//! can make a gateway call an address of its choice.

use api::history::{NewTarget, Target};
use domain::secret::is_key_name;

use super::parameters::{invalid, shown};
use super::request::{at_most, missing};
use super::rows::{self, StoredTarget};
use super::{Directory, Identities, change};
use crate::wire::error::Result;

/// Maximum number of targets, and the most accounts of each.
const MAX_TARGETS: usize = 1000;
const MAX_ACCOUNTS: usize = 100;

/// The longest URL, token or name of an account, in bytes.
const MAX_TEXT: usize = 2048;

/// Where events go.
pub struct Webhook {
    /// The address.
    pub url: String,
    /// The value of the header `Authorization`.
    pub authorization: Option<String>,
}

impl Directory {
    /// Returns whether the store has any target.
    pub fn has_targets(&self) -> bool {
        !self.targets.is_empty()
    }

    /// Returns a target, or why the buckets of this account cannot use it.
    pub fn webhook(&self, name: &str, account: &str) -> std::result::Result<Webhook, String> {
        let found = self
            .targets
            .get(name)
            .filter(|entry| entry.0.target.admits(account));
        let Some((stored, secret)) = found else {
            return Err(format!(
                "the account {account} has no target {}: an administrator adds it with \
                 `kvfs target add`",
                shown(name)
            ));
        };
        let authorization = secret
            .as_deref()
            .map(|secret| authorization(&String::from_utf8_lossy(secret)));
        if stored.has_token && authorization.is_none() {
            return Err(format!(
                "the token of the target {name} cannot be decrypted: add it again"
            ));
        }
        let url = stored.target.url.clone();
        Ok(Webhook { url, authorization })
    }
}

/// Returns all targets.
pub async fn list(store: &dyn Identities) -> Result<Vec<Target>> {
    let directory = store.fresh_directory().await?;
    let all = directory.targets.values();
    Ok(all.map(|(stored, _)| stored.target.clone()).collect())
}

/// Adds or changes a target. Returns all targets.
pub async fn put(store: &dyn Identities, new: &NewTarget) -> Result<Vec<Target>> {
    check(new).map_err(invalid)?;
    let stored = StoredTarget {
        target: new.target.clone(),
        has_token: new.token.is_some(),
    };
    let name = &new.target.name;
    change(store, |directory| {
        let others = directory
            .targets
            .keys()
            .filter(|other| *other != name)
            .count();
        at_most(others + 1, MAX_TARGETS, "targets")?;
        let secret = new.token.clone().map(String::into_bytes);
        Ok((
            vec![rows::row(rows::path("", "target", name), &stored, secret)],
            (),
        ))
    })
    .await?;
    list(store).await
}

/// Removes a target. Returns the remaining ones.
pub async fn remove(store: &dyn Identities, name: &str) -> Result<Vec<Target>> {
    let path = rows::path("", "target", name);
    change(store, |directory| {
        if !directory.has_row(&path) {
            return Err(missing("target", name));
        }
        Ok((vec![rows::removal(path.clone())], ()))
    })
    .await?;
    list(store).await
}

/// A token with a scheme, such as `Basic YTpi`, is sent as it is.
fn authorization(token: &str) -> String {
    if token.contains(' ') {
        token.into()
    } else {
        format!("Bearer {token}")
    }
}

fn check(NewTarget { target, token }: &NewTarget) -> std::result::Result<(), String> {
    let is_word = |text: &str| {
        (1..=MAX_TEXT).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
    };
    let is_token = |text: &str| text.len() <= MAX_TEXT && text.split(' ').all(is_word);
    let is_url = |uri: http::Uri| {
        let has_host = uri.authority().is_some_and(|authority| {
            let port = authority.as_str().strip_prefix(authority.host());
            !authority.host().is_empty()
                && port.is_some_and(|port| port.is_empty() || authority.port_u16().is_some())
        });
        has_host && matches!(uri.scheme_str(), Some("http" | "https"))
    };
    if !is_key_name(&target.name) {
        Err("The name of a target has 1 to 64 letters, digits, '.', '_' or '-'.".into())
    } else if !is_word(&target.url) || !target.url.parse().is_ok_and(is_url) {
        Err(
            "Expected a URL such as https://app.example.org/hook, without a user or password."
                .into(),
        )
    } else if token.as_deref().is_some_and(|token| !is_token(token)) {
        Err(format!(
            "A token has 1 to {MAX_TEXT} characters of ASCII, such as abc or \"Basic YTpi\"."
        ))
    } else if !(1..=MAX_ACCOUNTS).contains(&target.accounts.len()) {
        Err(format!("Name 1 to {MAX_ACCOUNTS} accounts, or * for all."))
    } else {
        Ok(())
    }
}
