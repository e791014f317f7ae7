//! The native API of a gateway behind the production HTTP server, with connections in memory.

use admin_api::keys::Rotation;
use bootstrap::Secret;
use client::Stream;
use sim::cluster::{BEGIN_MS, Cluster};
use sim::options::Options;
use sim::process_id::ProcessId;
use simtest::requests::BUCKET;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::{SECOND, leader, pass, with_calls};

/// The id of the first key that signs URLs.
pub const FIRST_KEY: u8 = 0;

/// The listener of a gateway.
pub struct HttpGateway {
    cluster: Cluster,
    gateway: ProcessId,
}

/// Returns settings for gateways that have their APIs.
pub fn with_apis() -> Options {
    Options {
        apis: Some(Default::default()),
        url_key: Secret::new("the key that no test uses").ok(),
        ..with_calls()
    }
}

impl HttpGateway {
    /// Returns the listeners of all gateways, once they know the first key.
    pub async fn start_all(cluster: &Cluster) -> Vec<Self> {
        add_key(cluster, FIRST_KEY).await;
        pass(SECOND).await;
        let service = |nth| Self {
            cluster: cluster.clone(),
            gateway: ProcessId::Gateway(nth),
        };
        (0..cluster.options().gateways).map(service).collect()
    }

    /// Opens a connection, and sends `text`.
    pub async fn send(&self, text: &str) -> Box<dyn Stream> {
        let address = self.gateway.address();
        let mut client = self.cluster.connector().connect(&address).await.unwrap();
        client.write_all(text.as_bytes()).await.unwrap();
        client
    }
}

/// Adds a primary URL key. Its id determines its secret.
pub async fn add_key(cluster: &Cluster, kid: u8) {
    let rotation = Rotation {
        kid: kid.to_string(),
        secret_hex: format!("{kid:02x}").repeat(32),
        is_primary: None,
    };
    leader(cluster)
        .await
        .rotate_url_key(&rotation)
        .await
        .unwrap();
}

/// Returns the signed head of a request. Each of the `headers` ends with a line break.
pub fn head(kid: u8, method: &str, key: &str, headers: &str) -> String {
    let path = format!("/v1/o/{BUCKET}/{key}");
    let exp = (BEGIN_MS / 1000 + 600) as i64;
    let sig = domain::urlkey::sign(&[kid; 32], method, path.as_bytes(), exp);
    format!("{method} {path}?kid={kid}&sig={sig}&exp={exp} HTTP/1.1\r\nhost: kvfs\r\n{headers}\r\n")
}

/// Reads the status of a response. `None` if the connection ends without one.
pub async fn read_status(connection: &mut Box<dyn Stream>) -> Option<u16> {
    let mut line = *b"HTTP/1.1 000";
    connection.read_exact(&mut line).await.ok()?;
    Some(String::from_utf8_lossy(&line[9..]).parse().unwrap())
}
