//! MinIO's settings `notify_amqp`, in both directions. MinIO has the login in the setting `url`,
//! and kvfs has it in the target's token.

use admin_api::buckets::history::TargetKind;
use api::broker::{AmqpAddress, BrokerAddress, Login};
use api::query::ENCODED;
use percent_encoding::{percent_decode_str, utf8_percent_encode};

use super::{Destination, Kind, Settings, on_or_off, switch};
use crate::error::{Refusal, Result};

#[rustfmt::skip]
pub(super) static KIND: Kind = Kind {
    name: "amqp",
    target_kind: TargetKind::Amqp,
    address: "url",
    read: &[
        "exchange", "routing_key", "mandatory", "exchange_type", "durable", "auto_deleted",
        "internal",
    ],
    // Messages are always persistent and confirmed.
    ignored: &["no_wait", "delivery_mode", "publisher_confirms", "publishing_confirms"],
    translate,
};

/// The options of an AMQP URL that only tune a connection, and are ignored.
const TUNING: [&str; 3] = ["heartbeat", "connection_timeout", "channel_max"];

/// The user and the password that AMQP clients take if a URL lacks them.
const GUEST: &str = "guest";

fn translate(url: &str, settings: &Settings) -> Result<Destination> {
    let (server, login) = split(url)?;
    let text = |key: &str| settings.get(key).cloned();
    let address = AmqpAddress {
        exchange: text("exchange").unwrap_or_default(),
        routing_key: text("routing_key").unwrap_or_default(),
        exchange_type: text("exchange_type").unwrap_or(server.exchange_type),
        is_durable: switch(settings, "durable", false)?,
        is_auto_deleted: switch(settings, "auto_deleted", false)?,
        is_internal: switch(settings, "internal", false)?,
        is_mandatory: switch(settings, "mandatory", true)?,
        ..server
    };
    if address.exchange.is_empty() && address.routing_key.is_empty() {
        return Err(Refusal::invalid(
            "The settings exchange and routing_key are both missing.",
        ));
    }
    let login = login.as_ref().map(|login| (&*login.user, &*login.password));
    Destination::of_broker(&BrokerAddress::Amqp(address), login)
}

/// Splits MinIO's URL into the login, and an address that still lacks its exchange.
fn split(url: &str) -> Result<(AmqpAddress, Option<Login>)> {
    let malformed = || {
        Refusal::invalid(
            "The setting url must have the form amqp://USER:PASSWORD@HOST:PORT/VHOST, or begin \
             with amqps://. Special characters must be percent-encoded.",
        )
    };
    let (scheme, rest) = url.split_once("://").ok_or_else(malformed)?;
    let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
    if login.contains(['/', '?', '#']) {
        return Err(malformed());
    }

    let (server, query) = rest.split_once('?').unwrap_or((rest, ""));
    let mut names = query.split('&').filter_map(|pair| pair.split('=').next());
    if !names.all(|name| name.is_empty() || TUNING.contains(&name)) {
        return Err(Refusal::unsupported(format!(
            "The setting url may have only the options {}. kvfs shows no client certificate to a \
             broker, and takes its CA from certs/CAs or KVFS_WEBHOOK_CA_FILE.",
            TUNING.join(", ")
        )));
    }
    let scheme = scheme.to_ascii_lowercase();
    let parsed = BrokerAddress::parse(&format!("{scheme}://{server}?exchange=unknown"));
    let Ok(BrokerAddress::Amqp(address)) = parsed else {
        return Err(malformed());
    };
    if login.is_empty() {
        return Ok((address, None));
    }

    let (user, password) = login.split_once(':').unwrap_or((login, GUEST));
    let login = Login {
        user: decode(user).ok_or_else(malformed)?,
        password: decode(password).ok_or_else(malformed)?,
    };
    Ok((address, Some(login)))
}

/// Adds the password of `login` to a URL that names its user without a password.
pub(super) fn restore_password(url: &mut String, login: &Login) {
    if let Some((scheme, rest)) = url.split_once("://")
        && let Some((user, server)) = rest.rsplit_once('@')
        && decode(user).as_ref() == Some(&login.user)
    {
        *url = format!("{scheme}://{user}:{}@{server}", encode(&login.password));
    }
}

pub(super) fn describe(
    address: &AmqpAddress,
    user: Option<&str>,
    password: Option<&str>,
) -> Vec<(&'static str, String)> {
    let scheme = if address.has_tls { "amqps" } else { "amqp" };
    let login = match (user, password) {
        (Some(user), Some(password)) => format!("{}:{}@", encode(user), encode(password)),
        (Some(user), None) => format!("{}@", encode(user)),
        (None, _) => String::new(),
    };
    let mut url = format!("{scheme}://{login}{}", address.broker);
    if address.vhost != "/" {
        url = format!("{url}/{}", encode(&address.vhost));
    }
    vec![
        ("url", url),
        ("exchange", address.exchange.clone()),
        ("routing_key", address.routing_key.clone()),
        ("exchange_type", address.exchange_type.clone()),
        ("durable", on_or_off(address.is_durable)),
        ("auto_deleted", on_or_off(address.is_auto_deleted)),
        ("internal", on_or_off(address.is_internal)),
        ("mandatory", on_or_off(address.is_mandatory)),
    ]
}

fn decode(text: &str) -> Option<String> {
    percent_decode_str(text).decode_utf8().ok().map(Into::into)
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}
