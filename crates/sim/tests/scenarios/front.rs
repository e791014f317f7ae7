//! The native API of a gateway behind the production HTTP server, with connections in memory.

use api::keys::Rotation;
use axum::Router;
use bootstrap::paced::Slowest;
use bootstrap::server::{ServerOptions, serve_stream};
use edge::{Auth, Edge, UrlKeys};
use sim::cluster::{BEGIN_MS, Cluster};
use sim::requests::BUCKET;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use crate::support::{gateways, leader};

/// The id of the first URL key.
pub const FIRST_KEY: u8 = 0;

/// The listener of a gateway.
pub struct Front {
    router: Router,
    options: ServerOptions,
}

impl Front {
    /// Starts a listener for each gateway.
    pub async fn start_all(cluster: &Cluster) -> Vec<Self> {
        add_key(cluster, FIRST_KEY).await;
        let mut all = Vec::new();
        for (nth, objects) in gateways(cluster).into_iter().enumerate() {
            let keys = UrlKeys::follow(cluster.metadata(nth), objects.views());
            keys.until_ready().await;
            let router = edge::router(Edge {
                objects: objects.clone(),
                auth: Auth::UrlKey(keys),
                clock: cluster.clock().clone(),
                counts: Default::default(),
                audit: None,
                writes_go_to: None,
            });
            let options = ServerOptions {
                slowest: Slowest::new(move || objects.slowest()),
                is_public: true,
                ..ServerOptions::default()
            };
            all.push(Self { router, options });
        }
        all
    }

    /// Opens a connection, and sends `text`.
    pub async fn send(&self, text: &str) -> DuplexStream {
        let (mut client, server) = tokio::io::duplex(64 << 10);
        tokio::spawn(serve_stream(
            server,
            self.router.clone(),
            self.options.clone(),
            Default::default(),
        ));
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
pub async fn read_status(connection: &mut DuplexStream) -> Option<u16> {
    let mut line = *b"HTTP/1.1 000";
    connection.read_exact(&mut line).await.ok()?;
    Some(String::from_utf8_lossy(&line[9..]).parse().unwrap())
}
