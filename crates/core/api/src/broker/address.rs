//! The URL of a broker. Targets store it, so every URL that is valid today must stay valid.

use std::collections::BTreeMap;
use std::fmt;

use core::net::Ipv6Addr;
use percent_encoding::{percent_decode_str, utf8_percent_encode};

use crate::query::ENCODED;

const MAX_KAFKA_BROKERS: usize = 32;
const MAX_TOPIC_BYTES: usize = 249;
const MAX_HOST_BYTES: usize = 253;
/// AMQP writes the length of a name in one byte.
const MAX_AMQP_NAME_BYTES: usize = 255;
const EXCHANGE_TYPES: [&str; 4] = ["direct", "fanout", "topic", "headers"];
const AMQP_OPTIONS: [&str; 7] = [
    "exchange",
    "routing-key",
    "exchange-type",
    "durable",
    "auto-delete",
    "internal",
    "mandatory",
];

/// Where the messages of a target go. `Display` gives the URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BrokerAddress {
    /// `kafka://` or `kafka+tls://`
    Kafka(KafkaAddress),
    /// `amqp://` or `amqps://`
    Amqp(AmqpAddress),
}

/// A topic of a Kafka cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaAddress {
    /// The brokers that are asked for the leaders of the topic's partitions.
    pub brokers: Vec<HostPort>,
    /// The name of the topic.
    pub topic: String,
    /// Whether all connections use TLS.
    pub has_tls: bool,
    /// How to log in. A login without a mechanism uses PLAIN.
    pub sasl: Option<Sasl>,
}

/// A mechanism with which a client logs in to Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sasl {
    /// Sends the password.
    Plain,
    /// Proves the password with SHA-256.
    ScramSha256,
    /// Proves the password with SHA-512.
    ScramSha512,
}

/// An exchange and a routing key of a broker that speaks AMQP 0-9-1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AmqpAddress {
    /// Where the broker listens.
    pub broker: HostPort,
    /// Whether the connection uses TLS.
    pub has_tls: bool,
    /// The virtual host, which is `/` by default.
    pub vhost: String,
    /// The name of the exchange. The default exchange has the empty name.
    pub exchange: String,
    /// The routing key of every message.
    pub routing_key: String,
    /// The type with which a missing exchange is created, which is `direct` by default.
    pub exchange_type: String,
    /// Whether a missing exchange is created to survive a restart of the broker.
    pub is_durable: bool,
    /// Whether a missing exchange is created to vanish with its last binding.
    pub is_auto_deleted: bool,
    /// Whether a missing exchange is created as an internal one.
    pub is_internal: bool,
    /// Whether a message that reaches no queue counts as a failure.
    pub is_mandatory: bool,
}

/// Where a broker listens. `Display` gives `HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    /// A name or an IP address, without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl BrokerAddress {
    /// Parses the URL of a target.
    ///
    /// # Errors
    ///
    /// Returns a sentence that names the cause. It repeats no part of the URL, which could hold a
    /// password.
    pub fn parse(url: &str) -> Result<Self, String> {
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let (is_kafka, has_tls) = match scheme {
            "kafka" => (true, false),
            "kafka+tls" => (true, true),
            "amqp" => (false, false),
            "amqps" => (false, true),
            _ => {
                return Err(
                    "The URL of a broker must start with kafka://, kafka+tls://, \
                     amqp:// or amqps://."
                        .to_owned(),
                );
            }
        };
        if rest.contains('@') {
            return Err(
                "The URL of a broker must not contain a user or a password. Give them as the \
                 token USER:PASSWORD, and write any other `@` as %40."
                    .to_owned(),
            );
        }
        if rest.contains(|c: char| !c.is_ascii_graphic() || c == '#') {
            return Err(
                "In the URL of a broker, `#`, spaces and characters outside of printable ASCII \
                 must be percent-encoded."
                    .to_owned(),
            );
        }
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (hosts, path) = rest.split_once('/').unwrap_or((rest, ""));
        if is_kafka {
            KafkaAddress::parse(hosts, path, query, has_tls).map(Self::Kafka)
        } else {
            AmqpAddress::parse(hosts, path, query, has_tls).map(Self::Amqp)
        }
    }

    /// Returns whether the connections use TLS.
    pub fn has_tls(&self) -> bool {
        match self {
            Self::Kafka(kafka) => kafka.has_tls,
            Self::Amqp(amqp) => amqp.has_tls,
        }
    }
}

impl KafkaAddress {
    fn parse(hosts: &str, topic: &str, query: &str, has_tls: bool) -> Result<Self, String> {
        let brokers = hosts.split(',').map(|host| HostPort::parse(host, 9092));
        let brokers = brokers.collect::<Result<Vec<_>, _>>()?;
        if brokers.len() > MAX_KAFKA_BROKERS {
            return Err(format!(
                "The URL may name at most {MAX_KAFKA_BROKERS} Kafka brokers."
            ));
        }
        if !is_plain_name(topic, MAX_TOPIC_BYTES) || matches!(topic, "." | "..") {
            return Err(format!(
                "The URL must name a topic, as in kafka://HOST:9092/TOPIC. A topic has at most \
                 {MAX_TOPIC_BYTES} letters, digits, dots, hyphens and underscores."
            ));
        }
        let sasl = Options::parse(query, &["sasl"])?.0.remove("sasl");
        Ok(Self {
            brokers,
            topic: topic.to_owned(),
            has_tls,
            sasl: sasl.as_deref().map(Sasl::parse).transpose()?,
        })
    }
}

impl Sasl {
    /// Returns the name of the mechanism in the protocol, such as `SCRAM-SHA-256`.
    pub fn mechanism(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }

    fn parse(name: &str) -> Result<Self, String> {
        [Self::Plain, Self::ScramSha256, Self::ScramSha512]
            .into_iter()
            .find(|sasl| sasl.mechanism().eq_ignore_ascii_case(name))
            .ok_or_else(|| {
                "The option `sasl` must be plain, scram-sha-256 or scram-sha-512.".to_owned()
            })
    }
}

impl AmqpAddress {
    fn parse(host: &str, vhost: &str, query: &str, has_tls: bool) -> Result<Self, String> {
        if host.contains(',') {
            return Err("The URL of an AMQP broker must name only one host.".to_owned());
        }
        let broker = HostPort::parse(host, if has_tls { 5671 } else { 5672 })?;
        let mut options = Options::parse(query, &AMQP_OPTIONS)?;
        let address = Self {
            broker,
            has_tls,
            vhost: match vhost {
                "" => "/".to_owned(),
                _ => decode(vhost, "The virtual host")?,
            },
            exchange: options.text("exchange", ""),
            routing_key: options.text("routing-key", ""),
            exchange_type: options.text("exchange-type", EXCHANGE_TYPES[0]),
            is_durable: options.switch("durable", false)?,
            is_auto_deleted: options.switch("auto-delete", false)?,
            is_internal: options.switch("internal", false)?,
            is_mandatory: options.switch("mandatory", true)?,
        };
        if address.exchange.is_empty() && address.routing_key.is_empty() {
            return Err(
                "The URL must name an exchange, a routing key or both, as in \
                 amqp://HOST?exchange=EXCHANGE&routing-key=KEY."
                    .to_owned(),
            );
        }
        if !EXCHANGE_TYPES.contains(&address.exchange_type.as_str()) {
            return Err(
                "The option `exchange-type` must be direct, fanout, topic or headers.".to_owned(),
            );
        }
        Ok(address)
    }
}

impl HostPort {
    fn parse(text: &str, default_port: u16) -> Result<Self, String> {
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if !text.ends_with(']') => (host, Some(port)),
            _ => (text, None),
        };
        let host = match host.strip_prefix('[').and_then(|h| h.strip_suffix(']')) {
            Some(ip) if ip.parse::<Ipv6Addr>().is_ok() => ip,
            None if is_plain_name(host, MAX_HOST_BYTES) => host,
            _ => {
                return Err(
                    "The host of a broker must be a name, an IPv4 address, or an IPv6 address \
                     in brackets."
                        .to_owned(),
                );
            }
        };
        let port = match port.map(str::parse) {
            None => default_port,
            Some(Ok(port @ 1..)) => port,
            Some(_) => {
                return Err("The port of a broker must be a number from 1 to 65535.".to_owned());
            }
        };
        Ok(Self {
            host: host.to_owned(),
            port,
        })
    }
}

/// The decoded options of a URL.
struct Options<'a>(BTreeMap<&'a str, String>);

impl<'a> Options<'a> {
    fn parse(query: &'a str, known: &[&str]) -> Result<Self, String> {
        let mut options = BTreeMap::new();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let pair = pair.split_once('=');
            let Some((name, value)) = pair.filter(|(name, _)| known.contains(name)) else {
                return Err(format!(
                    "The URL has an unknown option, or one without `=`. It may have only: {}.",
                    known.join(", ")
                ));
            };
            let value = decode(value, &format!("The option `{name}`"))?;
            if options.insert(name, value).is_some() {
                return Err(format!("The URL has the option `{name}` twice."));
            }
        }
        Ok(Self(options))
    }

    fn text(&mut self, name: &str, default: &str) -> String {
        self.0.remove(name).unwrap_or_else(|| default.to_owned())
    }

    fn switch(&mut self, name: &str, default: bool) -> Result<bool, String> {
        match self.0.remove(name).as_deref() {
            None => Ok(default),
            Some("on") => Ok(true),
            Some("off") => Ok(false),
            Some(_) => Err(format!("The option `{name}` must be on or off.")),
        }
    }
}

fn is_plain_name(name: &str, max_bytes: usize) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    (1..=max_bytes).contains(&name.len()) && name.bytes().all(is_plain)
}

fn decode(encoded: &str, subject: &str) -> Result<String, String> {
    let is_escape = |rest: &str| rest.bytes().take_while(u8::is_ascii_hexdigit).count() >= 2;
    let is_well_formed = encoded.split('%').skip(1).all(is_escape);
    let text = percent_decode_str(encoded).decode_utf8().ok();
    let Some(text) = text.filter(|_| is_well_formed) else {
        return Err(format!("{subject} must be percent-encoded UTF-8."));
    };
    if text.len() > MAX_AMQP_NAME_BYTES || text.contains(char::is_control) {
        return Err(format!(
            "{subject} must have at most {MAX_AMQP_NAME_BYTES} bytes, and no control characters."
        ));
    }
    Ok(text.into_owned())
}

impl fmt::Display for BrokerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kafka(kafka) => kafka.fmt(f),
            Self::Amqp(amqp) => amqp.fmt(f),
        }
    }
}

impl fmt::Display for KafkaAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.has_tls { "kafka+tls" } else { "kafka" };
        let brokers: Vec<_> = self.brokers.iter().map(HostPort::to_string).collect();
        let topic = utf8_percent_encode(&self.topic, ENCODED);
        write!(f, "{scheme}://{}/{topic}", brokers.join(","))?;
        if let Some(sasl) = self.sasl {
            write!(f, "?sasl={}", sasl.mechanism().to_ascii_lowercase())?;
        }
        Ok(())
    }
}

impl fmt::Display for AmqpAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.has_tls { "amqps" } else { "amqp" };
        write!(f, "{scheme}://{}", self.broker)?;
        if self.vhost != "/" {
            write!(f, "/{}", utf8_percent_encode(&self.vhost, ENCODED))?;
        }
        let switch = |is_on| if is_on { "on" } else { "off" };
        let mut separator = '?';
        for (name, value, default) in [
            ("exchange", self.exchange.as_str(), ""),
            ("routing-key", &self.routing_key, ""),
            ("exchange-type", &self.exchange_type, EXCHANGE_TYPES[0]),
            ("durable", switch(self.is_durable), "off"),
            ("auto-delete", switch(self.is_auto_deleted), "off"),
            ("internal", switch(self.is_internal), "off"),
            ("mandatory", switch(self.is_mandatory), "on"),
        ] {
            if value != default {
                let value = utf8_percent_encode(value, ENCODED);
                write!(f, "{separator}{name}={value}")?;
                separator = '&';
            }
        }
        Ok(())
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_get_their_defaults_and_survive_formatting() {
        #[rustfmt::skip]
        let cases = [
            ("kafka://k/t", "kafka://k:9092/t"),
            ("kafka://a:1,[::1],b_2.c:3/T.x-y_z", "kafka://a:1,[::1]:9092,b_2.c:3/T.x-y_z"),
            ("kafka+tls://k:1/t?sasl=SCRAM-SHA-512", "kafka+tls://k:1/t?sasl=scram-sha-512"),
            ("kafka://k:1/t?sasl=plain", "kafka://k:1/t?sasl=plain"),
            ("amqp://m?exchange=e", "amqp://m:5672?exchange=e"),
            ("amqps://m/?routing-key=k&exchange=", "amqps://m:5671?routing-key=k"),
            ("amqp://[::1]:1/%2f?exchange=e&durable=off", "amqp://[::1]:1?exchange=e"),
            ("amqp://m:1/a/b?exchange=%C3%A4+%26", "amqp://m:1/a%2Fb?exchange=%C3%A4%2B%26"),
            (
                "amqp://m:1?mandatory=off&internal=on&auto-delete=on&durable=on&exchange=e",
                "amqp://m:1?exchange=e&durable=on&auto-delete=on&internal=on&mandatory=off",
            ),
            (
                "amqp://m:1?exchange-type=topic&routing-key=%40%23",
                "amqp://m:1?routing-key=%40%23&exchange-type=topic",
            ),
        ];
        for (url, expected) in cases {
            let address = BrokerAddress::parse(url).unwrap();
            assert_eq!(address.to_string(), expected);
            assert_eq!(BrokerAddress::parse(expected), Ok(address));
        }
    }

    #[test]
    fn bad_urls_are_refused_with_their_cause_and_not_repeated() {
        let long_name = format!("amqp://m?exchange={}", "e".repeat(256));
        let long_topic = format!("kafka://k/{}", "t".repeat(250));
        let many = format!("kafka://{}k/t", "k,".repeat(32));
        for (url, cause) in [
            ("nats://s3cr3t", "must start with"),
            ("amqp://ann:s3cr3t@m?exchange=e", "a password"),
            ("amqp://ann:s3cr3t/?@m?exchange=e", "a password"),
            ("amqp://ann:s3cr3t?exchange=e", "port"),
            ("kafka://k/t?password=s3cr3t", "unknown option"),
            ("kafka://k/t?sasl", "without `=`"),
            ("kafka://k/t?sasl=s3cr3t", "`sasl` must be"),
            ("kafka://k/t?sasl=plain&sasl=plain", "twice"),
            ("kafka://k", "must name a topic"),
            ("kafka://k/a/b", "must name a topic"),
            ("kafka://k/..", "must name a topic"),
            (&long_topic, "must name a topic"),
            (&many, "at most 32"),
            ("kafka://k,/t", "host"),
            ("kafka://::1/t", "host"),
            ("kafka://[k]/t", "host"),
            ("kafka://k:0/t", "port"),
            ("kafka://k:65536/t", "port"),
            ("kafka://k/t#s3cr3t", "percent-encoded"),
            ("amqp://m?exchange=a b", "percent-encoded"),
            ("amqp://a,b?exchange=e", "only one host"),
            ("amqp://m/v", "must name an exchange"),
            ("amqp://m?exchange=e&exchange-type=x", "`exchange-type`"),
            ("amqp://m?exchange=e&durable=true", "on or off"),
            ("amqp://m?exchange=%ff", "UTF-8"),
            ("amqp://m?exchange=100%", "UTF-8"),
            ("amqp://m/%0a?exchange=e", "control characters"),
            (&long_name, "at most 255"),
        ] {
            let error = BrokerAddress::parse(url).unwrap_err();
            assert!(error.contains(cause), "{url}: {error}");
            assert!(!error.contains("s3cr3t"), "{error}");
        }
    }
}
