//! TCP connections to hosts outside of the cluster.

use std::error::Error;
use std::io;
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use tokio::net::TcpStream;
use tower::ServiceExt;

use crate::request::causes;

/// If a host name has several IP addresses, each connection attempt starts this long after the
/// previous one, or as soon as that one fails (Happy Eyeballs, RFC 8305).
const NEXT_ADDRESS: Duration = Duration::from_millis(250);

/// Connects to `HOST:PORT`.
pub(super) async fn dial(address: &str) -> io::Result<TcpStream> {
    let uri = uri(address)?;
    match connector().oneshot(uri).await {
        Ok(stream) => Ok(stream.into_inner()),
        Err(error) => Err(root_cause(&error)),
    }
}

/// Returns a connector that has no timeout, and disables Nagle's algorithm.
fn connector() -> HttpConnector {
    let mut connector = HttpConnector::new();
    connector.set_connection_attempt_delay(Some(NEXT_ADDRESS));
    connector.set_nodelay(true);
    connector
}

/// Converts `HOST:PORT` to the form that hyper's connectors take. It refuses any other text,
/// because a user name, a path or an invalid port would make them choose another destination.
fn uri(address: &str) -> io::Result<Uri> {
    // Names under `.localhost` always mean this machine (RFC 6761), but not every resolver knows
    // that.
    let address = match address.rsplit_once(".localhost:") {
        Some((_, port)) => format!("localhost:{port}"),
        None => address.into(),
    };
    let is_exact = |uri: &Uri| {
        let parts = uri.host().zip(uri.port_u16());
        parts.is_some_and(|(host, port)| address == format!("{host}:{port}"))
    };
    let uri = format!("http://{address}").parse::<Uri>().ok();
    let invalid = "invalid address: expected HOST:PORT";
    uri.filter(is_exact)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, invalid))
}

/// Returns the system's error, because hyper's own message only names the step that failed.
fn root_cause(error: &(dyn Error + 'static)) -> io::Error {
    let system = error
        .source()
        .and_then(|source| source.downcast_ref::<io::Error>());
    let kind = system.map_or(io::ErrorKind::Other, io::Error::kind);
    io::Error::new(kind, causes(error))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn an_address_is_a_host_and_a_port() {
        for (address, expected) in [
            ("a.test:443", Some("http://a.test:443/")),
            ("[::1]:80", Some("http://[::1]:80/")),
            ("a.localhost:9000", Some("http://localhost:9000/")),
            ("a.test", None),
            ("a.test:65536", None),
            ("a.test@b.test:80", None),
            ("a.test:80/b:80", None),
            ("a.test:80\r\nA: b", None),
        ] {
            let found = uri(address).ok().map(|uri| uri.to_string());
            assert_eq!(found.as_deref(), expected, "{address}");
        }
    }

    #[tokio::test]
    async fn a_name_under_localhost_reaches_this_machine() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let stream = dial(&format!("bucket.localhost:{port}")).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap().port(), port);
        assert!(stream.nodelay().unwrap());
    }

    // macOS does not respond on a port that is bound but does not listen.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_failed_connection_names_its_cause() {
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = closed.local_addr().unwrap().to_string();
        let error = dial(&address).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        assert!(error.to_string().contains("refused"), "{error}");
    }
}
