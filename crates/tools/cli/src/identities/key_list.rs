//! `kvfs keys list`.

use admin_api::endpoints::{ACCESS_KEYS, ALL_KEYS};
use admin_api::keys::{AccessKeyInfo, AllKeys, KeyDetails};
use anyhow::Result;
use bootstrap::SystemClock;
use domain::timestamp::rfc3339;
use platform::Clock;

use crate::output::Column::Left;
use crate::output::Table;
use crate::session::Session;

/// Shows the keys of accounts and of users.
pub(super) async fn show(session: &mut Session<'_>, all: bool) -> Result<()> {
    let AllKeys { keys, used_since } = match of_gateway(session).await {
        Ok(all) => all,
        Err(error) => {
            let keys = session.admin()?.fetch(&ACCESS_KEYS).await?;
            eprintln!("warning: the keys of users are left out: {error}");
            AllKeys {
                keys: keys.into_iter().map(of_account).collect(),
                used_since: None,
            }
        }
    };
    // The JSON has the keys of users only with `--all`, because programs written for earlier
    // releases assume that each row is an account's key.
    let in_json = keys.iter().filter(|key| all || key.user.is_none());
    // For compatibility, the field `user` always begins with the account: it is `ACCOUNT` or
    // `ACCOUNT/USER`.
    let with_holder = |key: KeyDetails| {
        let holder = key.user.as_ref().map_or(key.account.clone(), |user| {
            format!("{}/{user}", key.account)
        });
        KeyDetails {
            user: Some(holder),
            ..key
        }
    };
    let in_json: Vec<_> = in_json.cloned().map(with_holder).collect();
    let keys: Vec<_> = keys.into_iter().map(with_holder).collect();
    let unused = used_since.map_or("unknown".into(), |since| {
        format!("not since {}", minute(&since))
    });
    let now = rfc3339(SystemClock::new().wall_ms());

    session.show(&in_json, |out, _| {
        let columns = [
            "KEY",
            "HOLDER",
            "STATE",
            "CREATED",
            "EXPIRES",
            "LAST USED",
            "DESCRIPTION",
        ]
        .map(Left);
        let mut table = Table::new(&columns);
        for key in &keys {
            table.row_of([
                &*key.id,
                key.user.as_deref().unwrap_or_default(),
                state(key, &now),
                &key.created_at,
                &key.expires_at.as_deref().map_or("never".into(), minute),
                &key.last_used_at.as_deref().map_or(unused.clone(), minute),
                if key.is_root {
                    "the root key"
                } else {
                    &key.description
                },
            ]);
        }
        table.write(out)
    })
}

/// Returns the details of a key, if a gateway reports them.
pub(super) async fn find(session: &Session<'_>, id: &str) -> Option<KeyDetails> {
    of_gateway(session)
        .await
        .ok()?
        .keys
        .into_iter()
        .find(|key| key.id == id)
}

async fn of_gateway(session: &Session<'_>) -> Result<AllKeys> {
    Ok(session.gateway_admin()?.fetch(&ALL_KEYS).await?)
}

fn of_account(key: AccessKeyInfo) -> KeyDetails {
    KeyDetails {
        id: key.id,
        account: key.user,
        is_enabled: key.is_enabled,
        created_at: key.created_at,
        ..KeyDetails::default()
    }
}

fn state(key: &KeyDetails, now: &str) -> &'static str {
    if key.is_enabled {
        "enabled"
    } else if key.expires_at.as_deref().is_some_and(|end| end <= now) {
        "expired"
    } else {
        "disabled"
    }
}

fn minute(time: &str) -> String {
    format!("{}Z", time.get(..16).unwrap_or(time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_key_is_not_called_disabled() {
        let key = KeyDetails {
            expires_at: Some(rfc3339(2000)),
            ..KeyDetails::default()
        };
        assert_eq!(state(&key, &rfc3339(1999)), "disabled");
        assert_eq!(state(&key, &rfc3339(2000)), "expired");
    }
}
