//! Addresses of other stores and services, and connections to them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use bootstrap::tls::Authorities;

use super::proxy::Proxy;
use super::tcp;
use crate::connect::{Connector, Stream};
use crate::tls::TlsConnector;

/// The scheme, host and port of a store or a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// A name in lower case, or an IP address.
    pub host: String,
    port: u16,
    /// Whether the scheme is `https`.
    pub is_tls: bool,
}

impl Endpoint {
    /// Parses `http://HOST:PORT` or `https://HOST:PORT`. The port is optional.
    pub fn parse(url: &str) -> Option<Self> {
        match url.trim().trim_end_matches('/').split_once("://")? {
            ("http", authority) => Self::at(authority, false),
            ("https", authority) => Self::at(authority, true),
            _ => None,
        }
    }

    /// Parses `HOST:PORT`. The port is optional.
    pub fn at(authority: &str, is_tls: bool) -> Option<Self> {
        let parsed: http::uri::Authority = authority.parse().ok()?;
        let port = match authority.strip_prefix(parsed.host())? {
            "" => usual_port(is_tls),
            port => port.strip_prefix(':')?.parse().ok()?,
        };
        let host = parsed.host().to_ascii_lowercase();
        Some(Self { host, port, is_tls })
    }

    /// Returns whether the store is Amazon S3. The domain alone is not enough, because load
    /// balancers and EC2 instances are also under `amazonaws.com`.
    pub fn is_aws(&self) -> bool {
        let name = self.host.strip_suffix(".amazonaws.com").unwrap_or_default();
        // Exclude load balancers (`elb`). Customers choose the first label of their names, which
        // can begin with `s3-`.
        let mut labels = name.split('.');
        labels
            .clone()
            .any(|label| label == "s3" || label.starts_with("s3-"))
            && labels.all(|label| label != "elb")
    }

    /// Returns `HOST:PORT`.
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// Returns `SCHEME://HOST:PORT`, without the usual port.
    pub fn url(&self) -> String {
        let scheme = if self.is_tls { "https" } else { "http" };
        format!("{scheme}://{}", self.authority())
    }

    /// Returns the value of the header `Host`.
    pub fn authority(&self) -> String {
        if self.port == usual_port(self.is_tls) {
            self.host.clone()
        } else {
            self.address()
        }
    }
}

fn usual_port(is_tls: bool) -> u16 {
    if is_tls { 443 } else { 80 }
}

/// Connects to a host outside of the cluster. It has no timeouts of its own, because a DNS lookup
/// or a handshake can take seconds there. The timeout of the request applies instead.
pub struct ExternalConnector {
    tls: Option<TlsConnector>,
    proxy: Option<Proxy>,
}

impl ExternalConnector {
    /// Returns the connector for an endpoint. Without `ca`, TLS trusts `AWS_CA_BUNDLE`, or else
    /// what this system trusts.
    pub fn to(endpoint: &Endpoint, ca: Option<&Path>) -> io::Result<Self> {
        Self::trusting(endpoint, || Self::usual_cas(ca))
    }

    /// Returns the connector for a target of the store. The CAs that are `stored` with the target,
    /// in PEM, take precedence over those of [`Self::to`].
    pub fn to_target(
        endpoint: &Endpoint,
        stored: Option<&str>,
        ca: Option<&Path>,
    ) -> io::Result<Self> {
        let trusted = || stored.map_or_else(|| Self::usual_cas(ca), Authorities::parse);
        Self::trusting(endpoint, trusted)
    }

    /// Returns the connector for an endpoint. It calls `trusted` only if the endpoint uses TLS.
    pub fn trusting(
        endpoint: &Endpoint,
        trusted: impl FnOnce() -> io::Result<Authorities>,
    ) -> io::Result<Self> {
        if !endpoint.is_tls {
            return Ok(Self {
                tls: None,
                proxy: None,
            });
        }
        let trusted = trusted()?;
        if trusted.is_empty() {
            let missing = "found no certificates of public authorities; install the package \
                ca-certificates, or pass --ca FILE";
            return Err(io::Error::other(missing));
        }
        let config = Arc::new(trusted.client_config()?);
        Ok(Self {
            tls: Some(TlsConnector::new(move || config.clone())),
            proxy: Proxy::to(&endpoint.host, endpoint.port)?,
        })
    }

    /// Reads the CAs that [`Self::to`] trusts. A system without a bundle has none.
    pub fn usual_cas(ca: Option<&Path>) -> io::Result<Authorities> {
        let named = bootstrap::text::variable("AWS_CA_BUNDLE").map(PathBuf::from);
        let ca = ca
            .map(Path::to_path_buf)
            .or(named)
            .or_else(bootstrap::tls::system_cas);
        let found = ca.map(|ca| Authorities::read(&ca)).transpose();
        Ok(found.map_err(io::Error::other)?.unwrap_or_default())
    }

    /// Makes the error about an unknown CA name the option or setting that takes a private CA.
    pub fn with_ca_option(mut self, option: &'static str) -> Self {
        if let Some(tls) = &mut self.tls {
            tls.ca_option = Some(option);
        }
        self
    }
}

#[async_trait]
impl Connector for ExternalConnector {
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        let stream = match &self.proxy {
            None => tcp::dial(address).await?,
            Some(proxy) => proxy.tunnel(address).await?,
        };
        match &self.tls {
            None => Ok(Box::new(stream)),
            Some(tls) => tls.handshake(address, Box::new(stream)).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_name_a_host_and_nothing_else() {
        for (url, expected) in [
            ("https://S3.example.org/", Some("s3.example.org")),
            ("https://a:443", Some("a")),
            ("http://[::1]:9000", Some("[::1]:9000")),
            ("minio:9000", None),
            ("http://a/bucket", None),
            ("http://key:secret@a", None),
            ("http://a:port", None),
        ] {
            let found = Endpoint::parse(url).map(|endpoint| endpoint.authority());
            assert_eq!(found.as_deref(), expected, "{url}");
        }
    }
}
