//! Message brokers as targets of events: where they are, and how a gateway publishes to them.

mod address;

use std::fmt;

use async_trait::async_trait;
use bytes::Bytes;

pub use address::{AmqpAddress, BrokerAddress, HostPort, KafkaAddress, Sasl};

/// A user of a broker. `Debug` hides the password.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    /// The name of the user.
    pub user: String,
    /// The password of the user.
    pub password: String,
}

impl Login {
    /// Maximum size of the token of a broker.
    pub const MAX_TOKEN_BYTES: usize = 4096;

    fn parse(token: &str) -> Result<Self, String> {
        if token.len() > Self::MAX_TOKEN_BYTES || token.contains(char::is_control) {
            return Err(format!(
                "The token of a broker must have at most {} bytes, and no control characters.",
                Self::MAX_TOKEN_BYTES
            ));
        }
        match token.split_once(':') {
            Some((user, password)) if !user.is_empty() => Ok(Self {
                user: user.to_owned(),
                password: password.to_owned(),
            }),
            _ => Err("The token of a broker must have the form USER:PASSWORD.".to_owned()),
        }
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login")
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

/// Everything that a client needs to reach a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// Where the messages go.
    pub address: BrokerAddress,
    /// Without a login, Kafka gets no SASL, and an AMQP broker gets its default user `guest`.
    pub login: Option<Login>,
    /// Certificates in PEM, which replace the usual authorities for this broker.
    pub ca: Option<String>,
}

impl Broker {
    /// Parses the URL and the token of a target.
    ///
    /// # Errors
    ///
    /// Returns a sentence that names the cause, and repeats neither the URL nor the token.
    pub fn parse(url: &str, token: Option<&str>) -> Result<Self, String> {
        let address = BrokerAddress::parse(url)?;
        let login = token.map(Login::parse).transpose()?;
        let has_sasl = matches!(&address, BrokerAddress::Kafka(kafka) if kafka.sasl.is_some());
        if has_sasl && login.is_none() {
            return Err("A URL with `sasl` needs a token of the form USER:PASSWORD.".to_owned());
        }
        Ok(Self {
            address,
            login,
            ca: None,
        })
    }
}

/// One event on its way to a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The bucket of the object.
    pub bucket: String,
    /// The key of the object, not escaped.
    pub key: Vec<u8>,
    /// The name of the event, such as `s3:ObjectCreated:Put`.
    pub event_name: String,
    /// The document that a webhook would get.
    pub body: Bytes,
}

/// Why a message does not count as delivered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// The broker has refused the message, or has not responded. Try again soon.
    #[error("{0}")]
    Failed(String),

    /// One queue has refused the message, but other queues may have taken it. Each attempt gives
    /// those another copy, so repeat as little as possible.
    #[error("{0}")]
    Partial(String),
}

/// Sends messages to brokers. Each call has its own deadline, and may be cancelled.
///
/// An error is a printable clause without a password, such as "the broker refuses the login".
#[async_trait]
pub trait Publisher: Send + Sync {
    /// Returns once the broker has acknowledged the message. `target` is the name of the target,
    /// whose calls share their connections. Concurrent calls can arrive in any order.
    async fn publish(
        &self,
        target: &str,
        broker: &Broker,
        message: Message,
    ) -> Result<(), PublishError>;

    /// Connects and logs in. It publishes nothing, creates nothing, and keeps no connection.
    async fn test(&self, broker: &Broker) -> Result<(), String>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_have_any_printable_character_and_is_never_shown() {
        let broker = Broker::parse("kafka://k/t", Some("ann:s3cr3t: @ä")).unwrap();
        assert!(!format!("{broker:?}").contains("s3cr3t"));
        let login = broker.login.unwrap();
        assert_eq!((&*login.user, &*login.password), ("ann", "s3cr3t: @ä"));
    }

    #[test]
    fn a_bad_token_is_refused_and_not_repeated() {
        let long = format!("ann:s3cr3t{}", "x".repeat(Login::MAX_TOKEN_BYTES));
        for token in ["s3cr3t", ":s3cr3t", "ann:s3cr3t\0", "ann:s3cr3t\n", &long] {
            let error = Broker::parse("kafka://k/t", Some(token)).unwrap_err();
            assert!(error.contains("token") && !error.contains("s3cr3t"));
        }
        let error = Broker::parse("kafka://k/t?sasl=plain", None).unwrap_err();
        assert!(error.contains("needs a token"), "{error}");
    }
}
