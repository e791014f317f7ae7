//! Tunnels through the proxy in `HTTPS_PROXY`, unless `NO_PROXY` names the host.
//!
//! TLS runs inside of the tunnel, so the proxy sees no token. Requests without TLS are sent
//! directly, and so are those to this machine.

use std::io;
use std::net::IpAddr;

use base64::prelude::{BASE64_STANDARD, Engine};
use bootstrap::text::variable;
use bytes::Bytes;
use domain::network::Network;
use http::{HeaderMap, HeaderValue, Request, header};
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use tokio::net::TcpStream;

use super::tcp;
use crate::request::causes;

/// The longest head of a proxy's response, in bytes.
const MAX_HEAD_BYTES: usize = 16 << 10;

/// An HTTP proxy.
pub(super) struct Proxy {
    /// Its `HOST:PORT`.
    address: String,
    /// The headers of a `CONNECT` request, which can contain the password.
    headers: HeaderMap,
}

impl Proxy {
    /// Returns the proxy that the environment names for a host with TLS.
    pub fn to(host: &str, port: u16) -> io::Result<Option<Self>> {
        let read = |name: &str| {
            let values = [variable(&name.to_ascii_lowercase()), variable(name)];
            values.into_iter().flatten().find(|value| !value.is_empty())
        };
        if is_direct(host, port, &read("NO_PROXY").unwrap_or_default()) {
            return Ok(None);
        }
        // Keep the value out of the error, because it can contain a password.
        let invalid = "invalid HTTPS_PROXY: expected http://[USER:PASSWORD@]HOST:PORT";
        let parse = |url: String| Self::parse(&url).ok_or_else(|| io::Error::other(invalid));
        read("HTTPS_PROXY").map(parse).transpose()
    }

    /// Connects to `HOST:PORT` through the proxy.
    pub async fn tunnel(&self, address: &str) -> io::Result<TcpStream> {
        let proxy = &self.address;
        let stream = tcp::dial(proxy).await.map_err(|error| {
            let message = format!("the connection to the proxy {proxy} failed: {error}");
            io::Error::other(message)
        })?;
        self.request_tunnel(stream, address).await.map_err(|why| {
            let message = format!("the proxy {proxy} opens no tunnel to {address}: {why}");
            io::Error::other(message)
        })
    }

    /// Sends `CONNECT`. The `Tunnel` of hyper-util would hide the status of a refusal, and refuse
    /// the irregular headers of some proxies.
    async fn request_tunnel(&self, stream: TcpStream, address: &str) -> Result<TcpStream, String> {
        let request = Request::connect(address).header(header::HOST, address);
        let request = request.body(Empty::<Bytes>::new());
        let mut request = request.map_err(|error| causes(&error))?;
        request.headers_mut().extend(self.headers.clone());

        let handshake = http1::Builder::new()
            .title_case_headers(true)
            .allow_spaces_after_header_name_in_responses(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .max_buf_size(MAX_HEAD_BYTES)
            .handshake(TokioIo::new(stream));
        let (mut sender, connection) = handshake.await.map_err(|error| causes(&error))?;
        let granted = async move {
            let response = sender.send_request(request).await;
            match response.map_err(|error| causes(&error))?.status() {
                status if status.is_success() => Ok(()),
                status => Err(format!("it responds with {status}")),
            }
        };
        let released = async {
            let parts = connection.without_shutdown().await;
            parts.map_err(|error| causes(&error))
        };
        let ((), parts) = tokio::try_join!(biased; granted, released)?;
        Ok(parts.io.into_inner())
    }

    fn parse(url: &str) -> Option<Self> {
        let url = url.trim().trim_end_matches('/');
        let ("http", rest) = url.split_once("://").unwrap_or(("http", url)) else {
            return None;
        };
        let (user, authority) = rest.rsplit_once('@').unwrap_or(("", rest));
        let user: Vec<u8> = percent_decode_str(user).collect();
        let authority: http::uri::Authority = authority.parse().ok()?;
        let port = if authority == authority.host() {
            80
        } else {
            authority.port_u16()?
        };

        let mut headers = HeaderMap::new();
        headers.insert(header::USER_AGENT, HeaderValue::from_static("kvfs"));
        if !user.is_empty() {
            let basic = format!("Basic {}", BASE64_STANDARD.encode(user));
            let basic = HeaderValue::from_str(&basic).ok()?;
            headers.insert(header::PROXY_AUTHORIZATION, basic);
        }
        Some(Self {
            address: format!("{}:{port}", authority.host()),
            headers,
        })
    }
}

/// Returns whether a host bypasses the proxy. `exceptions` is the value of `NO_PROXY`: domains,
/// addresses and networks, or `*`. An entry can end with a port, which the `Matcher` of hyper-util
/// does not support.
fn is_direct(host: &str, port: u16, exceptions: &str) -> bool {
    let host = host.trim_end_matches('.');
    // If the host is not an IP address, it is matched as a domain name.
    let ip: Option<IpAddr> = host.trim_matches(['[', ']']).parse().ok();
    let port = format!(":{port}");
    let names_it = |entry: &str| {
        let entry = entry.strip_suffix(&port).unwrap_or(entry);
        if let Some(ip) = ip {
            return Network::parse(entry.trim_matches(['[', ']']))
                .is_some_and(|network| network.contains(ip));
        }
        let domain = entry.trim_matches(['*', '.']).to_ascii_lowercase();
        host == domain || host.ends_with(&format!(".{domain}"))
    };
    let mut entries = exceptions.split([',', ' ']).chain(["localhost"]);
    ip.is_some_and(|ip| ip.to_canonical().is_loopback())
        || entries.any(|entry| entry == "*" || names_it(entry))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Opens a tunnel through a proxy that sends `response`. Also returns the proxy's request.
    async fn tunnel_with(response: &str) -> (io::Result<TcpStream>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("ann:sesame%40@{}", listener.local_addr().unwrap());
        let proxy = Proxy::parse(&url).unwrap();
        let serving = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = String::new();
            while !request.ends_with("\r\n\r\n") {
                request.push(char::from(stream.read_u8().await.unwrap()));
            }
            // The client may close the connection before the end of a response that is too long.
            stream.write_all(response.as_bytes()).await.ok();
            request
        };
        tokio::join!(proxy.tunnel("a.test:443"), serving)
    }

    #[test]
    fn exceptions_and_this_machine_get_no_proxy() {
        for (host, exceptions, expected) in [
            ("a.test", "", false),
            ("a.test", "*", true),
            ("b.a.test", "c.test, .A.test", true),
            ("ba.test", "a.test,", false),
            ("a.test", "a.test:443", true),
            ("a.test", "a.test:8443", false),
            ("10.1.2.3", "10.0.0.0/8", true),
            ("10.1.2.3", "2.3", false),
            ("[fd00::1]", "[fd00::1]:443", true),
            ("127.0.0.2", "", true),
            ("[::1]", "", true),
            ("b.localhost", "", true),
        ] {
            assert_eq!(
                is_direct(host, 443, exceptions),
                expected,
                "{host} {exceptions}"
            );
        }
    }

    #[tokio::test]
    async fn the_proxy_gets_the_destination_and_the_login() {
        let (tunnel, request) = tunnel_with("HTTP/1.0 200 OK\r\n\r\n").await;
        tunnel.unwrap();
        for line in [
            "CONNECT a.test:443 HTTP/1.1",
            "Host: a.test:443",
            "Proxy-Authorization: Basic YW5uOnNlc2FtZUA=",
            "User-Agent: kvfs",
        ] {
            assert!(request.lines().any(|sent| sent == line), "{request}");
        }
    }

    #[tokio::test]
    async fn each_success_opens_the_tunnel() {
        for response in [
            "HTTP/1.1 204 No Content\r\n\r\n",
            "HTTP/1.1 200 OK\r\nProxy-agent : x\r\n\r\n",
            "HTTP/1.1 200 OK\r\nVia: a,\r\n b\r\n\r\n",
            "HTTP/1.1 200 OK\nConnection: close\n\n",
        ] {
            let (tunnel, _) = tunnel_with(response).await;
            assert!(tunnel.is_ok(), "{response:?}: {tunnel:?}");
        }
    }

    #[tokio::test]
    async fn the_refusal_of_a_proxy_is_reported() {
        assert!(Proxy::parse("socks5://a:b@proxy:1080").is_none());
        let endless = format!("HTTP/1.1 200 OK\r\nA: {}", "x".repeat(4 * MAX_HEAD_BYTES));
        for (response, expected) in [
            (
                "HTTP/1.1 407 No\r\n\r\n",
                "407 Proxy Authentication Required",
            ),
            ("HTTP/1.1 403 No\r\n\r\n", "403 Forbidden"),
            (
                "HTTP/1.1 502 No\r\nContent-Length: 9\r\n\r\n",
                "502 Bad Gateway",
            ),
            ("SSH\n\n", "invalid HTTP version"),
            (&endless, "too large"),
            ("", "connection closed"),
        ] {
            let error = tunnel_with(response).await.0.unwrap_err().to_string();
            assert!(error.starts_with("the proxy 127.0.0.1:"), "{error}");
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains("sesame"), "{error}");
        }
    }

    // macOS does not respond on a port that is bound but does not listen.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_proxy_that_is_down_is_not_mistaken_for_the_destination() {
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = closed.local_addr().unwrap();
        let proxy = Proxy::parse(&format!("ann:sesame@{address}")).unwrap();
        let error = proxy.tunnel("a.test:443").await.unwrap_err().to_string();
        let expected = format!("the connection to the proxy {address} failed: Connection refused");
        assert!(error.starts_with(&expected), "{error}");
    }
}
