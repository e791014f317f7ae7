//! Opens connections to a broker, and makes the broker's text safe to show.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use api::broker::{Broker, HostPort};
use async_trait::async_trait;
use bootstrap::tls::Authorities;
use client::{Connector, Endpoint, ExternalConnector, Stream, TlsConnector, TlsProblem};

/// Maximum length of a quoted text. The reasons of RabbitMQ have at most 255 bytes.
const MAX_QUOTE_CHARS: usize = 300;

/// Opens TCP connections as for webhooks, without Nagle's algorithm, but never through a proxy.
pub(crate) struct Tcp;

#[async_trait]
impl Connector for Tcp {
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        let endpoint = Endpoint::at(address, false);
        let endpoint = endpoint.ok_or_else(|| io::Error::other("the host name is invalid"))?;
        let connector = ExternalConnector::to(&endpoint, None)?;
        connector.connect(address).await
    }
}

/// Opens the connections of one target.
pub(crate) struct Dialer {
    pub network: Arc<dyn Connector>,
    pub broker: Broker,
    /// The authorities for a target that has none of its own.
    pub usual_ca: Option<PathBuf>,
}

impl Dialer {
    /// Connects to a host, with TLS if the target has it. The caller sets the deadline.
    pub async fn dial(&self, host: &HostPort) -> Result<Box<dyn Stream>, String> {
        let address = host.to_string();
        let connected = self.connect(&address).await;
        connected.map_err(|error| {
            // On a port without TLS, Kafka closes the connection and sends nothing.
            let is_closed = matches!(
                error.kind(),
                io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset
            );
            let error = error.to_string();
            let reason = match TlsProblem::parse_reported(&error) {
                Some(TlsProblem::NoTls) => "it does not speak TLS on this port",
                Some(TlsProblem::UnknownCa | TlsProblem::UnknownOutsideCa) => {
                    "its certificate is refused: no trusted CA has signed it; give the target its \
                     own CA, or set KVFS_WEBHOOK_CA_FILE"
                }
                None if is_closed && self.broker.address.has_tls() => {
                    "it ends the TLS handshake without a reason; check whether the port expects TLS"
                }
                None => &error,
            };
            // Kafka names further hosts, and a certificate has names too.
            printable(&format!("the connection to {address} failed: {reason}"))
        })
    }

    /// Returns a text of the broker as one short line, without the password.
    pub fn quote(&self, text: &[u8]) -> String {
        let text = String::from_utf8_lossy(text);
        match &self.broker.login {
            Some(login) if !login.password.is_empty() => {
                printable(&text.replace(&login.password, "***"))
            }
            _ => printable(&text),
        }
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        if !self.broker.address.has_tls() {
            return self.network.connect(address).await;
        }
        let tls = platform::workers::blocking(|| self.tls())?;
        let stream = self.network.connect(address).await?;
        tls.handshake(address, stream).await
    }

    /// Reads the authorities for each connection, so that a renewed file takes effect. Blocks.
    fn tls(&self) -> io::Result<TlsConnector> {
        let trusted = match &self.broker.ca {
            Some(pem) => Authorities::parse(pem)?,
            None => ExternalConnector::usual_cas(self.usual_ca.as_deref())?,
        };
        if trusted.is_empty() {
            return Err(io::Error::other(
                "no CA is trusted; give the target its own CA, set KVFS_WEBHOOK_CA_FILE, or \
                 install the package ca-certificates",
            ));
        }
        let mut config = trusted.client_config()?;
        // The usual configuration announces HTTP.
        config.alpn_protocols.clear();
        let config = Arc::new(config);
        Ok(TlsConnector::new(move || config.clone()))
    }
}

/// Describes the error of a read or a write.
pub(crate) fn lost(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        "the broker has closed the connection".to_owned()
    } else {
        format!("the connection to the broker was lost: {error}")
    }
}

/// Escapes the characters that a terminal or a log would not show as they are, and cuts the text.
fn printable(text: &str) -> String {
    let mut shown = String::new();
    for (index, character) in text.chars().enumerate() {
        if index == MAX_QUOTE_CHARS {
            shown.push('…');
            break;
        }
        match character {
            '\'' | '"' | '\\' => shown.push(character),
            _ => shown.extend(character.escape_debug()),
        }
    }
    shown
}
