//! Turns MinIO's webhooks into kvfs notification targets. They come from `mc admin config set`,
//! from variables, or from the settings on MinIO's drives.

use std::collections::BTreeMap;

use api::AdminError;
use api::endpoints::{PUT_TARGET, REMOVE_TARGET};
use api::history::{NewTarget, Target, WhichTarget};
use client::HttpAdmin;
use s3::iam::ADMIN;

use crate::error::{Refusal, Result};

/// The name of these settings in MinIO.
pub(crate) const SUBSYSTEM: &str = "notify_webhook";

/// The id that MinIO gives to a webhook that was configured without an id.
pub(crate) const NO_ID: &str = "_";

/// The names of a webhook's settings. The last three are accepted and ignored. The queue settings
/// are not needed, because kvfs queues undelivered events in its metadata.
pub(crate) const KEYS: [&str; 6] = [
    "enable",
    "endpoint",
    "auth_token",
    "queue_dir",
    "queue_limit",
    "comment",
];

/// A webhook. It does not derive `Debug`, so that its secret token cannot end up in a log.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Webhook {
    pub id: String,
    /// `None` if it is switched off.
    pub url: Option<String>,
    token: Option<String>,
}

impl Webhook {
    /// Returns the webhook with these settings.
    pub fn new(id: &str, mut settings: BTreeMap<String, String>) -> Result<Self> {
        settings.retain(|_, value| !value.is_empty());
        if let Some(other) = settings.keys().find(|key| !KEYS.contains(&key.as_str())) {
            return Err(Refusal::unsupported(format!(
                "A webhook has no setting {other:.80} here."
            )));
        }
        let is_on = settings
            .get("enable")
            .is_none_or(|value| crate::variables::is_on(value));
        let url = settings.remove("endpoint").filter(|_| is_on);
        if is_on && url.is_none() {
            return Err(Refusal::invalid(format!(
                "The webhook {id} needs an endpoint."
            )));
        }
        Ok(Self {
            id: id.into(),
            url,
            token: settings.remove("auth_token"),
        })
    }

    /// Parses a line such as `notify_webhook:ID endpoint=URL auth_token="Bearer abc"`.
    pub fn in_line(line: &str) -> Result<Self> {
        let mut words = line.split(' ').filter(|word| !word.is_empty());
        let first = words.next().unwrap_or_default();
        let (subsystem, id) = first.split_once(':').unwrap_or((first, NO_ID));
        if subsystem != SUBSYSTEM {
            return Err(Refusal::unsupported(format!(
                "This store is kvfs, which has no setting {subsystem:.80}. Only {SUBSYSTEM} \
                 and compression can be set."
            )));
        }

        // The shell has removed the quotes around a value with spaces, so a value continues until
        // the next `name=`.
        let is_name = |word: &str| {
            word.bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte == b'_')
        };
        let mut pairs: Vec<(String, String)> = Vec::new();
        for word in words {
            match (word.split_once('='), pairs.last_mut()) {
                (Some((name, value)), _)
                    if is_name(name) && (KEYS.contains(&name) || name.contains('_')) =>
                {
                    pairs.push((name.into(), value.into()));
                }
                (_, Some((name, value))) if ["auth_token", "comment"].contains(&name.as_str()) => {
                    *value = format!("{value} {word}");
                }
                _ => {
                    return Err(Refusal::invalid(format!(
                        "Expected NAME=VALUE, with one of {KEYS:?}."
                    )));
                }
            }
        }
        let unquoted =
            |(name, value): (String, String)| (name, value.trim_matches(['"', '\'']).into());
        Self::new(id, pairs.into_iter().map(unquoted).collect())
    }

    /// Registers the webhook as a notification target, or removes that target if the webhook is
    /// switched off.
    pub async fn apply(&self, admin: &HttpAdmin) -> Result<()> {
        let name = self.id.clone();
        let Some(url) = self.url.clone() else {
            return match admin.query(&REMOVE_TARGET, &WhichTarget { name }).await {
                Ok(_) | Err(AdminError::NotFound(_)) => Ok(()),
                Err(error) => Err(error.into()),
            };
        };
        let target = Target {
            name,
            url,
            accounts: vec![ADMIN.into()],
            bandwidth: None,
        };
        admin
            .send(
                &PUT_TARGET,
                &NewTarget {
                    target,
                    token: self.token.clone(),
                    ca: None,
                },
            )
            .await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_understood_or_refused() {
        #[rustfmt::skip]
        let cases = [
            ("notify_webhook:a endpoint=http://h/?x=1 auth_token=Bearer b==", "a http://h/?x=1 Bearer b=="),
            ("notify_webhook endpoint=\"http://h\" queue_limit=\"0\"",    "_ http://h "),
            ("notify_webhook:a enable=off",                                   "a  "),
            ("notify_webhook:a auth_token=b",                                 "400"),
            ("notify_webhook:a endpoint=http://h other=1",                    "400"),
            ("notify_webhook:a endpoint=http://h client_cert=c",              "501"),
            ("notify_redis:a address=h",                                      "501"),
        ];
        for (line, expected) in cases {
            let found = Webhook::in_line(line).map_or_else(
                |refusal| refusal.status.as_str().into(),
                |webhook| {
                    [
                        webhook.id,
                        webhook.url.unwrap_or_default(),
                        webhook.token.unwrap_or_default(),
                    ]
                    .join(" ")
                },
            );
            assert_eq!(found, expected, "{line}");
        }
    }
}
