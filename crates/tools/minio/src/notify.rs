//! Turns MinIO's webhooks and brokers into kvfs targets. They come from `mc admin config set`, from
//! variables, or from the settings on MinIO's drives.
//!
//! MinIO knows each of them by a [`Kind`] and an id, as in `notify_kafka:ID`. kvfs stores only the
//! target's URL and token, and derives the settings from them when `mc` asks.

mod amqp;
mod kafka;
mod line;
mod startup;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use admin_api::AdminError;
use admin_api::buckets::history::{NewTarget, Target, TargetKind, WhichTarget};
use admin_api::endpoints::requests::SecretOrigin;
use admin_api::endpoints::{PUT_TARGET, REMOVE_TARGET, TARGETS};
use api::broker::{Broker, BrokerAddress};
use client::HttpAdmin;
use iam::ADMIN;
use s3_wire::settings::notification::minio_target;

pub(crate) use self::line::Line;
pub(crate) use self::startup::BrokerVariables;
use crate::error::{Refusal, Result};
use crate::variables::{is_off, is_on};

/// The id that MinIO gives to a target that was configured without an id.
pub(crate) const NO_ID: &str = "_";

/// The values of a target's settings, by name.
pub(crate) type Settings = BTreeMap<String, String>;

/// The settings that all kinds have. Only `enable` is read. kvfs needs no directory for a queue,
/// because it keeps undelivered events in its metadata.
const COMMON: [&str; 4] = ["enable", "queue_dir", "queue_limit", "comment"];

/// A kind of target that both MinIO and kvfs have.
pub(crate) struct Kind {
    /// MinIO's name for it, which ends an ARN.
    pub name: &'static str,
    pub target_kind: TargetKind,
    /// The setting that has the address.
    pub address: &'static str,
    /// The other settings that `translate` reads.
    read: &'static [&'static str],
    /// The settings that are accepted and have no effect.
    ignored: &'static [&'static str],
    /// Gets the value of `address`, and the other settings that are not empty.
    translate: fn(&str, &Settings) -> Result<Destination>,
}

pub(crate) static WEBHOOK: Kind = Kind {
    name: "webhook",
    target_kind: TargetKind::Webhook,
    address: "endpoint",
    read: &["auth_token"],
    ignored: &[],
    translate: |endpoint, settings| {
        let words = |token: &String| Vec::from_iter(token.split_whitespace()).join(" ");
        Ok(Destination {
            url: endpoint.into(),
            token: settings.get("auth_token").map(words),
        })
    },
};

pub(crate) static KINDS: [&Kind; 3] = [&WEBHOOK, &kafka::KIND, &amqp::KIND];

/// MinIO's other kinds of target. kvfs reaches them only through a *bridge*, which is a webhook
/// that forwards the events.
#[rustfmt::skip]
pub(crate) const BRIDGED: [&str; 7] = [
    "nats", "redis", "mqtt", "nsq", "mysql", "postgres", "elasticsearch",
];

impl Kind {
    /// Returns the kind that a name such as `notify_kafka` stands for.
    pub fn of_subsystem(subsystem: &str) -> Option<&'static Self> {
        let name = subsystem.strip_prefix("notify_")?;
        KINDS.into_iter().find(|kind| kind.name == name)
    }

    /// Returns the names of all its settings.
    pub fn keys(&self) -> Vec<&'static str> {
        [&[self.address][..], self.read, self.ignored, &COMMON].concat()
    }

    /// Returns the id under which MinIO's clients know a target as one of this kind, if they do.
    pub fn id_of<'a>(&self, target: &'a Target) -> Option<&'a str> {
        let id = target.name.strip_prefix(&minio_target("", self.name));
        id.filter(|id| !id.is_empty() && target.kind() == self.target_kind)
    }
}

/// Returns the ARN for the rules of a target, or `None` if it gets no events.
pub(crate) fn arn_of(target: &Target, region: &str) -> Option<String> {
    let of_minio = KINDS.iter().find_map(|kind| {
        let id = kind.id_of(target)?;
        Some(format!("arn:minio:sqs:{region}:{id}:{}", kind.name))
    });
    let own = format!("arn:kvfs:sqs:::{}", target.name);
    of_minio.or(target.kind().gets_events().then_some(own))
}

/// Returns the step that sends the events of MinIO's target through a bridge.
pub(crate) fn bridge_advice(kind: &str, id: &str) -> String {
    if !domain::secret::is_key_name(&format!("{kind}-{id}")) {
        return "give it an id of letters and digits, add a webhook that forwards the events with \
                `kvfs target add KIND-ID URL`"
            .into();
    }
    format!(
        "add a webhook that forwards the events with `kvfs target add {kind}-{id} URL`, which the \
         ARN arn:minio:sqs::{id}:{kind} then names"
    )
}

/// Returns the settings that give this broker, with or without its password.
pub(crate) fn settings_of(broker: &Broker, has_password: bool) -> Settings {
    let login = broker.login.as_ref();
    let user = login.map(|login| login.user.as_str());
    let password = login.map(|login| login.password.as_str());
    let password = password.filter(|_| has_password);
    let pairs = match &broker.address {
        BrokerAddress::Kafka(address) => kafka::describe(address, user, password),
        BrokerAddress::Amqp(address) => amqp::describe(address, user, password),
    };
    let pairs = pairs.into_iter();
    pairs.map(|(key, value)| (key.into(), value)).collect()
}

/// Returns the settings of a stored broker after a change. As in MinIO, the settings that `changes`
/// does not name keep their values. That includes the password, which `mc` never gets to see.
pub(crate) fn merged(stored: &Broker, changes: Settings) -> Settings {
    let mut settings = settings_of(stored, true);
    settings.extend(changes);
    if let (Some(url), Some(login)) = (settings.get_mut("url"), &stored.login) {
        amqp::restore_password(url, login);
    }
    settings
}

/// The URL and the token of a target. It does not derive `Debug`, so that the token cannot end up
/// in a log.
struct Destination {
    url: String,
    token: Option<String>,
}

impl Destination {
    /// Fails if a store would refuse this broker.
    fn of_broker(address: &BrokerAddress, login: Option<(&str, &str)>) -> Result<Self> {
        if login.is_some_and(|(user, _)| user.contains(':')) {
            return Err(Refusal::unsupported(
                "The name of a broker's user cannot contain a colon.",
            ));
        }
        let url = address.to_string();
        let token = login.map(|(user, password)| format!("{user}:{password}"));
        Broker::parse(&url, token.as_deref()).map_err(Refusal::invalid)?;
        Ok(Self { url, token })
    }
}

/// A target as MinIO's settings describe it.
pub(crate) struct Declared {
    kind: &'static Kind,
    pub id: String,
    /// `None` if it is switched off.
    destination: Option<Destination>,
}

impl Declared {
    /// Returns the target with these settings. No error repeats a value, which could be a secret.
    pub fn new(kind: &'static Kind, id: &str, mut settings: Settings) -> Result<Self> {
        settings.retain(|_, value| !value.is_empty());
        let keys = kind.keys();
        let mut used = settings.iter().filter(|(_, value)| *value != "off");
        if let Some((other, _)) = used.find(|(key, _)| !keys.contains(&key.as_str())) {
            return Err(Refusal::unsupported(format!(
                "notify_{} has no setting {other:.80} here.",
                kind.name
            )));
        }

        let is_enabled = if kind.target_kind.is_broker() {
            switch(&settings, "enable", true)?
        } else {
            settings.get("enable").is_none_or(|value| is_on(value))
        };
        let destination = match settings.get(kind.address) {
            _ if !is_enabled => None,
            Some(address) => Some((kind.translate)(address, &settings)?),
            None if kind.target_kind.is_broker() => return Err(missing(kind.address)),
            None => {
                return Err(Refusal::invalid(format!(
                    "The webhook {id} needs an endpoint."
                )));
            }
        };
        Ok(Self {
            kind,
            id: id.into(),
            destination,
        })
    }

    /// Returns the name of the target in kvfs.
    pub fn name(&self) -> String {
        minio_target(&self.id, self.kind.name)
    }

    /// Does the same as [`Self::set`], for a target from MinIO's variables or stored settings.
    pub async fn apply(&self, admin: &HttpAdmin) -> Result<()> {
        self.set(admin, SecretOrigin::IMPORT).await
    }

    /// Stores the target, or removes it if it is switched off. It contacts no receiver.
    pub async fn set(&self, admin: &HttpAdmin, origin: SecretOrigin) -> Result<()> {
        let name = self.name();
        let mut stored = admin.fetch(&TARGETS).await?.into_iter();
        let stored = stored.find(|old| old.name == name && old.kind() == self.kind.target_kind);
        let Some(Destination { url, token }) = &self.destination else {
            // A target of another kind, such as a bridge, must stay.
            if stored.is_none() {
                return Ok(());
            }
            return match admin.query(&REMOVE_TARGET, &WhichTarget { name }).await {
                Ok(_) | Err(AdminError::NotFound(_)) => Ok(()),
                Err(error) => Err(error.into()),
            };
        };
        let broker = stored.filter(|old| old.kind().is_broker());
        let new = NewTarget {
            target: Target {
                name,
                url: url.clone(),
                accounts: broker.map_or_else(|| vec![ADMIN.into()], |old| old.accounts),
                bandwidth: None,
            },
            token: token.clone(),
            ca: None,
        };
        admin.call(&PUT_TARGET, &origin, &new).await?;
        Ok(())
    }
}

/// Reads a setting that is on or off. Any other value is an error, so that a typo in `tls` cannot
/// send a password in plain text.
fn switch(settings: &Settings, key: &str, default: bool) -> Result<bool> {
    match settings.get(key) {
        None => Ok(default),
        Some(value) if is_on(value) => Ok(true),
        Some(value) if is_off(&value.to_ascii_lowercase()) => Ok(false),
        Some(_) => Err(Refusal::invalid(format!(
            "The setting {key} must be on or off."
        ))),
    }
}

fn on_or_off(is_on: bool) -> String {
    if is_on { "on" } else { "off" }.into()
}

fn missing(key: &str) -> Refusal {
    Refusal::invalid(format!("The setting {key} is missing."))
}
