//! Connections to other processes, with or without TLS.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use bootstrap::settings::Reader;
use bootstrap::tls::{ClientFiles, ClientTls, Pair};
use client::{Connector, TcpConnector, TlsConnector};

/// One kind of connection, with or without TLS.
#[derive(Clone, Default)]
pub struct Link(pub Option<Arc<ClientTls>>);

impl Link {
    /// Loads `files`. Uses plain HTTP without them.
    pub fn open(files: Option<ClientFiles>) -> Result<Self> {
        let tls = files
            .map(ClientTls::open)
            .transpose()
            .context("the TLS files of an outgoing link")?;
        Ok(Self(tls.map(Arc::new)))
    }

    /// Returns the connector.
    pub fn connector(&self) -> Arc<dyn Connector> {
        match self.0.clone() {
            None => Arc::new(TcpConnector),
            Some(tls) => Arc::new(TlsConnector::new(move || tls.current())),
        }
    }
}

/// Reads the settings of a kind of connection. For `EDGE_DN`, these are `EDGE_DN_TLS_CA`,
/// `EDGE_DN_TLS_CLIENT_CERT` and `EDGE_DN_TLS_CLIENT_KEY`. If none of them is set, [`any_link`] is
/// used.
pub fn link_files(reader: &mut Reader, link: &str) -> Option<ClientFiles> {
    let names = ["CA", "CLIENT_CERT", "CLIENT_KEY"].map(|what| format!("{link}_TLS_{what}"));
    let own = client_files(reader, [&names[0], &names[1], &names[2]]);
    own.or_else(|| any_link(reader))
}

/// Reads the settings of all connections without their own settings: `KVFS_TLS_CA`, `KVFS_TLS_CERT`
/// and `KVFS_TLS_KEY`.
pub fn any_link(reader: &mut Reader) -> Option<ClientFiles> {
    client_files(reader, ["KVFS_TLS_CA", "KVFS_TLS_CERT", "KVFS_TLS_KEY"])
}

fn client_files(
    reader: &mut Reader,
    [ca_name, cert_name, key_name]: [&str; 3],
) -> Option<ClientFiles> {
    let ca = reader.optional(ca_name).map(PathBuf::from);
    match (ca, pair(reader, cert_name, key_name)) {
        (Some(ca), pair) => Some(ClientFiles { ca, pair }),
        (None, None) => None,
        (None, Some(pair)) => {
            let remedy = format!(
                "{ca_name} as well: without a CA this connection is plain HTTP and uses no \
                certificate"
            );
            reader.problem(cert_name, &pair.cert.display().to_string(), &remedy);
            None
        }
    }
}

/// Reads a certificate and its key. Reports a problem if only one of them is set.
pub fn pair(reader: &mut Reader, cert_name: &str, key_name: &str) -> Option<Pair> {
    match (reader.optional(cert_name), reader.optional(key_name)) {
        (Some(cert), Some(key)) => Some(Pair {
            cert: cert.into(),
            key: key.into(),
        }),
        (None, None) => None,
        (cert, key) => {
            let (name, other) = if cert.is_some() {
                (cert_name, key_name)
            } else {
                (key_name, cert_name)
            };
            let value = cert.or(key).unwrap_or_default();
            reader.problem(
                name,
                &value,
                &format!("{other} as well: a certificate needs its key"),
            );
            None
        }
    }
}

/// Returns `address` without its scheme. Fails if the scheme does not match `secure`.
pub fn bare<'a>(address: &'a str, secure: bool, ca_name: &str) -> Result<&'a str, String> {
    let (scheme, rest) = address.split_once("://").unwrap_or(("", address));
    match (scheme, secure) {
        ("", _) | ("http", false) | ("https", true) => Ok(rest.trim_end_matches('/')),
        ("https", false) => Err(format!(
            "a CA to verify the server's certificate: set {ca_name} (or KVFS_TLS_CA) to its file"
        )),
        ("http", true) => Err(format!(
            "https://, or no {ca_name} and no KVFS_TLS_CA: a link with a CA is TLS throughout"
        )),
        _ => Err("host:port, http://host:port or https://host:port".into()),
    }
}
