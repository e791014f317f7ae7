//! A [`Connector`] for TLS. Pooling and requests are the same as without TLS.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bootstrap::tls::MarkedAsCa;
use domain::sentences::TlsProblem;
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError, ClientConfig, Error, InvalidMessage};
use tokio::io::BufReader;

use crate::connect::{Connector, Stream, TcpConnector};

/// Timeout for a handshake: two round trips and a signature, on a busy machine.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of bytes that are encrypted for one write to the socket. With the 64 KiB of
/// rustls, the records exceed the kernel's largest packet by a few bytes, so each write would take
/// two packets. The memory is only allocated while a long body is being sent.
const WRITE_BYTES: usize = 240 << 10;

/// Advice for a server that demands a client certificate. The error does not show whether the
/// server is external or part of this store, so the advice covers both.
const CLIENT_CERTIFICATES: &str = "for Vault and other outside services, that is not supported; \
    for a process of this store, set KVFS_TLS_CERT and KVFS_TLS_KEY";

/// Creates TLS connections. The server's certificate must contain the host or IP address of the
/// connection.
#[derive(Clone)]
pub struct TlsConnector {
    config: Arc<dyn Fn() -> Arc<ClientConfig> + Send + Sync>,
    /// The option or setting that names the CA of a service outside of the store.
    pub(crate) ca_option: Option<&'static str>,
}

impl TlsConnector {
    /// Calls `config` for each connection, because the certificates may change while the process
    /// runs.
    pub fn new(config: impl Fn() -> Arc<ClientConfig> + Send + Sync + 'static) -> Self {
        Self {
            config: Arc::new(config),
            ca_option: None,
        }
    }

    /// Begins TLS on a connection to `address`, without a timeout.
    pub async fn handshake(
        &self,
        address: &str,
        stream: Box<dyn Stream>,
    ) -> io::Result<Box<dyn Stream>> {
        let connector = tokio_rustls::TlsConnector::from((self.config)());
        let stream = BufReader::with_capacity(bootstrap::tls::READ_BYTES, stream);
        let handshake = connector.connect_with(server_name(address)?, stream, |connection| {
            connection.set_buffer_limit(Some(WRITE_BYTES));
        });
        let explained = |error| explain(error, self.ca_option);
        Ok(Box::new(handshake.await.map_err(explained)?))
    }
}

#[async_trait]
impl Connector for TlsConnector {
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        let stream = TcpConnector.connect(address).await?;
        let handshake = self.handshake(address, stream);
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
            Err(_) => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "no TLS handshake within 2 s",
            )),
            Ok(stream) => stream,
        }
    }
}

/// Returns the name that the certificate must contain: the host part of `host:port`, without
/// brackets.
fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(ServerName::IpAddress(ip.into()));
    }
    ServerName::try_from(host.to_owned()).map_err(|_| {
        io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("invalid host name {host:?}"),
        )
    })
}

/// Replaces the message of a TLS error by one that says what was expected.
fn explain(error: io::Error, ca_option: Option<&str>) -> io::Error {
    let cause = error.get_ref().and_then(|inner| inner.downcast_ref());
    let text = match (cause, ca_option) {
        (
            Some(Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            )),
            Some(option),
        ) => format!(
            "its certificate is refused: {}; name a private CA with {option}",
            TlsProblem::UnknownOutsideCa.phrase()
        ),
        _ => said(&error),
    };
    io::Error::new(error.kind(), text)
}

/// Returns the message of `error`. For TLS errors, it says what was expected. This is also needed
/// after the handshake, because with TLS 1.3 a missing client certificate is reported only at the
/// first read.
pub(crate) fn said(error: &io::Error) -> String {
    let cause = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<Error>());
    match cause {
        None => error.to_string(),
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => format!(
            "{}: use http:// and no CA for this link, or give the server a certificate \
             (KVFS_TLS_DIR)",
            TlsProblem::NoTls.phrase()
        ),
        Some(Error::InvalidCertificate(CertificateError::Other(why)))
            if why.0.is::<MarkedAsCa>() =>
        {
            format!("its certificate is refused: {MarkedAsCa}")
        }
        Some(Error::InvalidCertificate(why)) => format!(
            "its certificate is refused: {}; expected one that the configured CA signed, \
                 for this host, currently valid",
            flaw(why)
        ),
        Some(Error::AlertReceived(AlertDescription::CertificateRequired)) => {
            format!("it requires a client certificate: {CLIENT_CERTIFICATES}")
        }
        Some(Error::AlertReceived(alert)) => format!(
            "it ended the TLS connection ({alert:?}), and may expect a client certificate that \
             its CA has signed, currently valid: {CLIENT_CERTIFICATES}"
        ),
        Some(other) => format!("TLS: {other}"),
    }
}

/// Describes why a certificate is refused.
fn flaw(why: &CertificateError) -> String {
    use CertificateError::*;
    match why {
        UnknownIssuer | BadSignature => TlsProblem::UnknownCa.phrase().into(),
        // For these errors, the message of rustls already contains the dates or the names.
        ExpiredContext { .. } | NotValidYetContext { .. } | NotValidForNameContext { .. } => {
            why.to_string()
        }
        InvalidPurpose | InvalidPurposeContext { .. } => "it is not for servers".into(),
        _ => "it is damaged, not of X.509 version 3, or has an unsupported algorithm".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_name_is_the_host_part() {
        for (address, name) in [
            ("dn1:8080", "dn1"),
            ("10.0.0.1:1", "10.0.0.1"),
            ("[::1]:1", "::1"),
        ] {
            assert_eq!(server_name(address).unwrap().to_str(), name);
        }
        assert!(server_name("a b:1").is_err());
        assert!(server_name(":1").is_err());
    }

    #[test]
    fn advice_on_client_certificates_excludes_outside_services() {
        // For a missing client certificate, TLS 1.3 sends the first of these alerts, and TLS 1.2
        // the second.
        for alert in [
            AlertDescription::CertificateRequired,
            AlertDescription::HandshakeFailure,
        ] {
            let text = said(&io::Error::other(Error::AlertReceived(alert)));
            assert!(text.contains("services, that is not supported"), "{text}");
        }
    }

    #[test]
    fn messages_of_failed_handshakes_keep_their_problem() {
        let problem = |error: Error| TlsProblem::parse_reported(&said(&io::Error::other(error)));
        let unknown = Error::InvalidCertificate(CertificateError::UnknownIssuer);
        assert_eq!(problem(unknown), Some(TlsProblem::UnknownCa));
        let plain = Error::InvalidMessage(InvalidMessage::InvalidContentType);
        assert_eq!(problem(plain), Some(TlsProblem::NoTls));
        let expired = Error::InvalidCertificate(CertificateError::Expired);
        assert_eq!(problem(expired), None);
    }

    #[test]
    fn unknown_ca_of_an_outside_service_names_its_option() {
        for why in [
            CertificateError::UnknownIssuer,
            CertificateError::BadSignature,
        ] {
            let error = io::Error::other(Error::InvalidCertificate(why));
            let text = explain(error, Some("--from-ca FILE")).to_string();
            assert!(text.ends_with("with --from-ca FILE"), "{text}");
            let problem = TlsProblem::parse_reported(&text);
            assert_eq!(problem, Some(TlsProblem::UnknownOutsideCa));
        }
    }
}
