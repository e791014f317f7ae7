//! The access keys in the file of `kvfs apply`. Every store that applies the file gets the same
//! keys.

use std::path::{Path, PathBuf};

use admin_api::endpoints::requests::{AccessKeySwitch, Nothing};
use admin_api::endpoints::{ALL_KEYS, PUT_ACCESS_KEY, SWITCH_ACCESS_KEY};
use admin_api::keys::NewAccessKey;
use anyhow::{Context, Result, ensure};
use bootstrap::SystemClock;
use client::ErrorCode;
use client::iam::Node;
use domain::secret::refuse_placeholder;
use domain::timestamp::{parse_rfc3339, rfc3339};
use platform::Clock;
use serde::Deserialize;

use super::policy::Policy;
use crate::errors::{WrongUsage, is_unavailable};
use crate::identities::iam::{Iam, has_code, permissions};
use crate::identities::user::{check_key, set_key};
use crate::secrets::{read_access_key, read_given_secret};
use crate::session::Session;

/// The access keys that the file gives to a user or an account.
#[derive(Default)]
pub(super) struct Keys {
    pub listed: Vec<Key>,
    /// Whether the file has the list `keys`, so that all other keys are to be disabled.
    is_complete: bool,
}

/// An access key that a user or an account already has.
struct Stored<'a> {
    id: &'a str,
    is_enabled: bool,
}

impl Keys {
    /// Joins the fields `key` and `keys`, and reads the secrets.
    pub fn read(key: Option<Key>, keys: Option<Vec<Key>>, dir: &Path) -> Result<Self> {
        let is_complete = keys.is_some();
        let mut listed = Vec::from_iter(keys.into_iter().flatten().chain(key));
        for key in &mut listed {
            key.complete(dir)?;
            check_key(&key.id, &key.secret)?;
        }
        Ok(Self {
            listed,
            is_complete,
        })
    }

    /// Returns the stored keys of a user, or none if the file does not concern them.
    pub async fn of_user(&self, iam: &Iam, user: &str) -> Result<Vec<Node>> {
        if self.listed.is_empty() && !self.is_complete {
            return Ok(Vec::new());
        }
        iam.list("ListAccessKeys", &[("UserName", user)], "AccessKeyMetadata")
            .await
    }

    /// Does the same as [`Self::check`], for a user whose stored keys are `known`.
    pub async fn check_for_user(
        &self,
        session: &Session<'_>,
        known: &[Node],
    ) -> Result<Vec<String>> {
        let stored = known.iter().map(|key| Stored {
            id: key.get("AccessKeyId"),
            is_enabled: key.get("Status") == "Active",
        });
        self.check(session, &Vec::from_iter(stored)).await
    }

    /// Does the same as [`Self::check`], for an account. The root key and the built-in key belong
    /// to the servers, so they stay enabled.
    pub async fn check_for_account(
        &self,
        session: &Session<'_>,
        account: &str,
    ) -> Result<Vec<String>> {
        let all = session.gateway_admin()?.fetch(&ALL_KEYS).await;
        let mut all = all
            .with_context(|| format!("list the keys of the account {account}"))?
            .keys;
        all.retain(|key| key.account == account && key.user.is_none());
        all.retain(|key| !key.is_root && !key.is_built_in());
        let stored = all.iter().map(|key| Stored {
            id: &key.id,
            is_enabled: key.is_enabled,
        });
        self.check(session, &Vec::from_iter(stored)).await
    }

    /// Returns the ids of the keys that are to be disabled because they are not listed. Fails if
    /// the command would disable its own key, or if a new secret is a placeholder.
    async fn check(&self, session: &Session<'_>, stored: &[Stored<'_>]) -> Result<Vec<String>> {
        for key in &self.listed {
            if let Err(placeholder) = refuse_placeholder(&key.secret)
                && (stored.iter().all(|old| old.id != key.id)
                    || key.has_other_secret(session).await?)
            {
                return Err(placeholder).context(format!("the key {}", key.id));
            }
        }

        let is_unlisted = |id: &str| self.is_complete && self.listed.iter().all(|key| key.id != id);
        let unlisted = stored
            .iter()
            .filter(|old| old.is_enabled && is_unlisted(old.id));
        let unlisted = Vec::from_iter(unlisted.map(|old| old.id.to_string()));
        let own = session.access_key()?.id;
        let is_switched_off = |key: &Key| key.id == own && key.enabled == Some(false);
        ensure!(
            !unlisted.contains(&own) && !self.listed.iter().any(is_switched_off),
            WrongUsage(format!(
                "the file would disable the key {own}, with which you are signed in. List that key \
                 in `keys` and leave it enabled, or sign in with another key"
            ))
        );
        Ok(unlisted)
    }
}

/// An access key. The store keeps the properties that the file does not name.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Key {
    pub id: String,
    secret_env: Option<String>,
    secret_file: Option<PathBuf>,
    /// A file with both the id and the secret, such as the output of `kvfs user add`.
    file: Option<PathBuf>,
    #[serde(skip)]
    pub secret: String,
    pub enabled: Option<bool>,
    expires: Option<toml::Value>,
    #[serde(skip)]
    expires_ms: Option<u64>,
    description: Option<String>,
    policy: Option<Policy>,
}

impl Key {
    /// Reads the secret, and the policy that the key names.
    pub fn complete(&mut self, dir: &Path) -> Result<()> {
        let path = self.secret_file.as_ref().map(|file| dir.join(file));
        let sources = [
            path.is_some(),
            self.secret_env.is_some(),
            self.file.is_some(),
        ];
        ensure!(
            sources.iter().filter(|is_given| **is_given).count() == 1,
            "a key needs either `secret_env` or `secret_file`, or a `file` with its id and secret"
        );
        ensure!(
            self.id.is_empty() == self.file.is_some(),
            "a key needs either `id`, or a `file` with its id and secret"
        );
        if let Some(file) = &self.file {
            let is_stdin = file == Path::new("-");
            let key = read_access_key(&if is_stdin {
                file.clone()
            } else {
                dir.join(file)
            })?;
            self.id = key.id;
            self.secret = key.secret;
        } else {
            let secret = read_given_secret(self.secret_env.as_deref(), path.as_deref())?;
            self.secret = secret.unwrap_or_default();
        }

        self.expires_ms = self.expires.as_ref().map(time_ms).transpose()?;
        if let Some(policy) = &mut self.policy {
            policy.read(dir)?;
            permissions::check_policy(&policy.text)?;
        }
        Ok(())
    }

    /// Returns whether this key has a property that only the key of a user can have.
    pub fn needs_user(&self) -> bool {
        self.expires.is_some() || self.description.is_some() || self.policy.is_some()
    }

    /// Creates or updates this access key for a user. `known` lists the user's existing keys.
    pub async fn set_for_user(
        &self,
        session: &Session<'_>,
        iam: &mut Iam,
        user: &str,
        known: &[Node],
    ) -> Result<()> {
        let id = self.id.as_str();
        let now_ms = SystemClock::new().wall_ms();
        if self.expires_ms.is_some_and(|end_ms| end_ms <= now_ms) {
            eprintln!(
                "warning: the key {id} is left as it is, because its `expires` is in the past"
            );
            return Ok(());
        }

        let end = self.expires_ms.map(rfc3339);
        let policy = self.policy.as_ref().map(|policy| policy.text.as_str());
        let mut properties = Vec::new();
        properties.extend(end.as_deref().map(|end| ("KvfsExpires", end)));
        properties.extend(
            self.description
                .as_deref()
                .map(|text| ("Description", text)),
        );
        properties.extend(policy.map(|text| ("KvfsPolicy", text)));
        let old = known.iter().find(|key| key.get("AccessKeyId") == id);
        if iam.is_dry_run {
            let has_properties = old.is_some_and(|old| {
                properties.iter().all(|(name, value)| match *name {
                    "KvfsPolicy" => old.policy(name) == *value,
                    _ => old.get(name) == *value,
                })
            });
            if !has_properties || self.has_other_secret(session).await? {
                let what = format!("set the key {id} of the user {user}");
                iam.changes.push(what);
            }
        } else {
            set_key(iam, user, id, &self.secret, &properties).await?;
        }

        let was_enabled = old.is_none_or(|old| old.get("Status") == "Active");
        if let Some(is_enabled) = self.enabled.filter(|new| *new != was_enabled) {
            switch_user_key(iam, user, id, is_enabled).await?;
        }
        Ok(())
    }

    /// Gives the key to an account, which is created if it has no key yet.
    pub async fn set_for_account(
        &self,
        session: &Session<'_>,
        iam: &mut Iam,
        account: &str,
    ) -> Result<()> {
        let id = self.id.as_str();
        let what = format!("set the key {id} of the account {account}");
        let all = session.gateway_admin()?.fetch(&ALL_KEYS).await;
        let all = all.context(what.clone())?.keys;
        let old = all.iter().find(|key| key.id == id);
        // Check who owns the id, because the store would silently replace any access key that has
        // it.
        ensure!(
            old.is_none_or(|old| old.account == account && old.user.is_none() && !old.is_root),
            "cannot {what}, because the root key, a user or another account has this id"
        );

        let admin = session.admin()?;
        let mut is_enabled = old.is_some_and(|old| old.is_enabled);
        let wants_enabled = self.enabled.unwrap_or(is_enabled || old.is_none());
        // A test request with a disabled key cannot show whether its secret is the same, so the
        // secret is set again when the key is enabled.
        let is_set = old.is_some()
            && (is_enabled || !wants_enabled)
            && !self.has_other_secret(session).await?;
        if !is_set {
            let new = NewAccessKey {
                id: id.into(),
                secret: self.secret.clone(),
                user: account.into(),
            };
            if !iam.is_dry_run {
                let sent = admin.send(&PUT_ACCESS_KEY, &new).await;
                sent.context(what.clone())?;
            }
            iam.changes.push(what);
            is_enabled = true;
        }
        if is_enabled && !wants_enabled {
            disable_account_key(session, iam, id).await?;
        }
        Ok(())
    }

    /// Returns whether the store has another secret for this key. No API returns a secret, so this
    /// sends a signed request as a test.
    async fn has_other_secret(&self, session: &Session<'_>) -> Result<bool> {
        let with_key = Iam::new(session.s3_with(&self.id, &self.secret)?.testing_secret());
        match with_key.call("GetCallerIdentity", &[]).await {
            Ok(_) => Ok(false),
            Err(error) if is_unavailable(&error) => Err(error),
            Err(error) => Ok(has_code(&error, ErrorCode::SignatureDoesNotMatch)),
        }
    }
}

pub(super) async fn switch_user_key(
    iam: &mut Iam,
    user: &str,
    id: &str,
    is_enabled: bool,
) -> Result<()> {
    let status = if is_enabled { "Active" } else { "Inactive" };
    let pairs = [("UserName", user), ("AccessKeyId", id), ("Status", status)];
    iam.change(switching(id, is_enabled), "UpdateAccessKey", &pairs)
        .await
}

pub(super) async fn disable_account_key(
    session: &Session<'_>,
    iam: &mut Iam,
    id: &str,
) -> Result<()> {
    let switch = AccessKeySwitch {
        id: id.into(),
        enabled: false,
    };
    if !iam.is_dry_run {
        let admin = session.admin()?;
        let sent = admin.call(&SWITCH_ACCESS_KEY, &switch, &Nothing {}).await;
        sent.with_context(|| switching(id, false))?;
    }
    iam.changes.push(switching(id, false));
    Ok(())
}

fn switching(id: &str, is_enabled: bool) -> String {
    let verb = if is_enabled { "enable" } else { "disable" };
    format!("{verb} the key {id}")
}

/// Parses a time, with or without quotes. A date alone means its beginning in UTC.
fn time_ms(value: &toml::Value) -> Result<u64> {
    let text = match value {
        &toml::Value::Datetime(mut moment) => {
            // TOML lets a time leave out its seconds, but RFC 3339 does not.
            if let Some(time) = &mut moment.time {
                time.second.get_or_insert(0);
            }
            moment.to_string()
        }
        other => other.as_str().unwrap_or_default().into(),
    };
    let seconds = parse_rfc3339(&text).or_else(|| parse_rfc3339(&format!("{text}T00:00:00Z")));
    let seconds = seconds.and_then(|seconds| u64::try_from(seconds).ok());
    let seconds =
        seconds.context("`expires` must be a time such as 2030-12-24 or 2030-12-24T12:00:00Z")?;
    Ok(seconds * 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_time_of_toml_is_read() {
        for written in [
            "2030-01-01",
            "2030-01-01T00:00Z",
            "2030-01-01 02:00+02:00",
            "2030-01-01T00:00:00.000Z",
            "\"2030-01-01T00:00:00Z\"",
        ] {
            let table: toml::Table = format!("expires = {written}").parse().unwrap();
            let read = time_ms(&table["expires"]).unwrap();
            assert_eq!(read, 1_893_456_000_000, "{written}");
        }
    }
}
