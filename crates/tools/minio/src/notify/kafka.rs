//! MinIO's settings `notify_kafka`, in both directions.

use admin_api::buckets::history::TargetKind;
use api::broker::{BrokerAddress, HostPort, KafkaAddress, Sasl};

use super::{Destination, Kind, Settings, missing, on_or_off, switch};
use crate::error::{Refusal, Result};

#[rustfmt::skip]
pub(super) static KIND: Kind = Kind {
    name: "kafka",
    target_kind: TargetKind::Kafka,
    address: "brokers",
    read: &[
        "topic", "sasl", "sasl_username", "sasl_password", "sasl_mechanism", "tls",
        "tls_skip_verify", "client_tls_cert", "client_tls_key",
    ],
    // `tls_client_auth` describes the broker, and means nothing to a client. `version` tells MinIO
    // which versions of the protocol to use, while kvfs negotiates them with each broker. The names
    // with `producer_` are other spellings in variables.
    ignored: &[
        "tls_client_auth", "version", "batch_size", "batch_commit_timeout", "compression_codec",
        "compression_level", "producer_compression_codec", "producer_compression_level",
    ],
    translate,
};

/// MinIO's names for the mechanisms. The first is the default.
const MECHANISMS: [(&str, Sasl); 3] = [
    ("plain", Sasl::Plain),
    ("sha256", Sasl::ScramSha256),
    ("sha512", Sasl::ScramSha512),
];

fn translate(brokers: &str, settings: &Settings) -> Result<Destination> {
    let required = |key: &str| settings.get(key).ok_or_else(|| missing(key));
    let mut address = KafkaAddress {
        brokers: hosts(brokers)?,
        topic: required("topic")?.clone(),
        has_tls: switch(settings, "tls", false)?,
        sasl: None,
    };
    // As in MinIO, the details of TLS and SASL count only if their switch is on.
    if address.has_tls {
        check_tls(settings)?;
    }
    let mut login = None;
    if switch(settings, "sasl", false)? {
        address.sasl = Some(mechanism(settings)?);
        let user = required("sasl_username")?;
        login = Some((user.as_str(), required("sasl_password")?.as_str()));
    }
    Destination::of_broker(&BrokerAddress::Kafka(address), login)
}

fn hosts(list: &str) -> Result<Vec<HostPort>> {
    let list = Vec::from_iter(list.split(',').map(str::trim)).join(",");
    match BrokerAddress::parse(&format!("kafka://{list}/topic")) {
        Ok(BrokerAddress::Kafka(address)) if !list.contains(['/', '?']) => Ok(address.brokers),
        _ => Err(Refusal::invalid(
            "The setting brokers must be a list such as kafka1:9092,kafka2:9092.",
        )),
    }
}

fn check_tls(settings: &Settings) -> Result<()> {
    if switch(settings, "tls_skip_verify", false)? {
        return Err(Refusal::unsupported(
            "kvfs always verifies the certificate of a broker, so it refuses tls_skip_verify. Put \
             the broker's CA into certs/CAs, or name it in KVFS_WEBHOOK_CA_FILE.",
        ));
    }
    let mut files = ["client_tls_cert", "client_tls_key"].into_iter();
    match files.find(|key| settings.get(*key).is_some_and(|path| path != "off")) {
        Some(key) => Err(Refusal::unsupported(format!(
            "kvfs shows no client certificate to a broker, so it refuses {key}. Log in with SASL."
        ))),
        None => Ok(()),
    }
}

fn mechanism(settings: &Settings) -> Result<Sasl> {
    let given = settings.get("sasl_mechanism");
    let mut all = MECHANISMS.into_iter();
    let found = all.find(|(name, _)| given.is_none_or(|given| given.eq_ignore_ascii_case(name)));
    found.map(|(_, sasl)| sasl).ok_or_else(|| {
        Refusal::invalid("The setting sasl_mechanism must be plain, sha256 or sha512.")
    })
}

pub(super) fn describe(
    address: &KafkaAddress,
    user: Option<&str>,
    password: Option<&str>,
) -> Vec<(&'static str, String)> {
    let brokers = Vec::from_iter(address.brokers.iter().map(HostPort::to_string));
    let mut pairs = vec![
        ("brokers", brokers.join(",")),
        ("topic", address.topic.clone()),
        ("tls", on_or_off(address.has_tls)),
        ("sasl", on_or_off(user.is_some())),
    ];
    let mut mechanisms = MECHANISMS.into_iter();
    let mechanism = mechanisms.find(|(_, sasl)| address.sasl == Some(*sasl));
    pairs.extend(mechanism.map(|(name, _)| ("sasl_mechanism", name.into())));
    pairs.extend(user.map(|user| ("sasl_username", user.into())));
    pairs.extend(password.map(|password| ("sasl_password", password.into())));
    pairs
}
