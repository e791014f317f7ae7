//! The connections to other servers. Their certificates are derived from the cluster secret, so the
//! plain and the key-stretched form of that secret each need their own connections.

use std::sync::Arc;

use anyhow::Result;
use bootstrap::Secret;
use bootstrap::tls::{self, ServerTls};
use client::TlsConnector;
use membership::gossip::Gossiper;
use membership::trust::certificates;
use membership::{AddressBook, ByName, Profile};

use crate::config::ClusterConfig;
use crate::identity::server_file::ServerFile;
use crate::process::environment::Platform;

/// The client side and the server side of the connections between servers.
pub struct Links {
    /// The client side, which connects to other servers by their names.
    pub platform: Platform,
    pub gossiper: Gossiper,
    pub listener_tls: Option<Arc<ServerTls>>,
}

impl Links {
    /// Derives the certificates. The server reaches its own cluster port at `address`.
    pub fn new(
        platform: &Platform,
        settings: &ClusterConfig,
        server_file: &ServerFile,
        profile: &Profile,
        secret: &Secret,
        address: &str,
    ) -> Result<Self> {
        let made = certificates(secret, &server_file.name)?;
        let (listener, client) = tls::mutual(&made.authority, &made.certificate, &made.key)?;
        let client = Arc::new(client);
        let address_book = Arc::new(AddressBook::new(
            profile.clone(),
            address.into(),
            server_file.servers.clone(),
        ));
        let connector = Arc::new(ByName {
            network: platform.to_coords.clone(),
            address_book: address_book.clone(),
            tls: settings
                .has_cluster_tls
                .then(|| TlsConnector::new(move || client.clone())),
        });
        let platform = Platform {
            to_nodes: connector.clone(),
            to_coords: connector,
            ..platform.clone()
        };
        let gossiper = Gossiper {
            address_book,
            http: platform.http_to_coords(Some(secret)),
            join: settings.join.clone(),
            port: port_of(address),
            advertised: settings.advertise.clone(),
            report: Arc::default(),
            strangers: Arc::default(),
        };
        gossiper.report.lock().expects = server_file.servers.keys().cloned().collect();
        let listener_tls = settings
            .has_cluster_tls
            .then(|| Arc::new(ServerTls::fixed(listener)));
        Ok(Self {
            platform,
            gossiper,
            listener_tls,
        })
    }
}

/// Returns the port of `host:port`.
pub fn port_of(address: &str) -> u16 {
    address
        .rsplit(':')
        .next()
        .and_then(|port| port.parse().ok())
        .unwrap_or_default()
}
