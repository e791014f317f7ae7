//! A `kvfs server` whose cluster port has no TLS, and signed requests to that port.

use std::path::Path;
use std::sync::Arc;

use bootstrap::{Process, Secret, SystemClock};
use client::{Http, HttpRequest};
use domain::member::{DiskId, server_address};
use harness::{RANDOM_SECRET, free_port};
use membership::trust::derive;
use membership::{AddressBook, ByName, Profile};

use crate::support::{self, SECRETS};

const NAME: &str = "a";

/// A server with one disk, or with `TEST_DISKS`.
pub struct Server {
    pub process: Process,
    /// Signs the native API.
    pub url_key: String,
    cluster_address: String,
    secret: Secret,
    /// Signs requests to its coordinator, and is the admin token there.
    coordinator_secret: Secret,
}

impl Server {
    pub fn start(dir: &Path) -> Self {
        let cluster_address = format!("127.0.0.1:{}", free_port().unwrap());
        let line =
            format!("server --data-dir server --addr 127.0.0.1:0 --cluster-addr {cluster_address}");
        let line = line + &support::create_chosen_disks(dir);
        let variables = [
            ("KVFS_ALLOW_SHARED_DISK", "true"),
            ("KVFS_NAME", NAME),
            ("KVFS_CLUSTER_SECRET", RANDOM_SECRET),
            ("KVFS_CLUSTER_TLS", "false"),
            SECRETS[1],
        ];
        let arguments: Vec<_> = line.split(' ').collect();
        let process = support::start(dir, "server", &arguments, &variables);

        let layout = std::fs::read_to_string(dir.join("server/server.toml")).unwrap();
        let layout: toml::Table = layout.parse().unwrap();
        let cluster = layout["cluster"].as_str().unwrap();
        let secret = Secret::new(RANDOM_SECRET).unwrap();
        Self {
            process,
            url_key: text(&derive(&secret, "URL key")),
            cluster_address,
            coordinator_secret: derive(&secret, &format!("coordinators of {cluster}")),
            secret,
        }
    }

    /// Sends a request to the name of its disk. Returns the status and the header `Allow`.
    pub fn ask_disk(&self, method: &str, path: &str) -> (u16, String) {
        self.send_request(&DiskId::new(NAME, 1).address(), &self.secret, method, path)
    }

    /// Does the same for the name of the server.
    pub fn ask_as_peer(&self, method: &str, path: &str) -> (u16, String) {
        let secret = if path.starts_with("/v1/servers/") {
            &self.secret
        } else {
            &self.coordinator_secret
        };
        self.send_request(&server_address(NAME), secret, method, path)
    }

    fn send_request(&self, host: &str, secret: &Secret, method: &str, path: &str) -> (u16, String) {
        let profile = Profile {
            name: NAME.into(),
            ..Profile::default()
        };
        let address_book =
            AddressBook::new(profile, self.cluster_address.clone(), Default::default());
        let connector = Arc::new(ByName {
            network: Arc::new(client::TcpConnector),
            address_book: Arc::new(address_book),
            tls: None,
        });
        support::wait(async {
            let http = Http::new(
                connector,
                Arc::new(SystemClock::new()),
                Some(secret.share()),
            );
            let bearer = format!("Bearer {}", text(secret));
            let request = HttpRequest::new(method.parse()?, path).header("authorization", &bearer);
            let reply = http.send(host, &request).await?;
            let allowed = reply.header("allow");
            Ok((reply.status.as_u16(), allowed.into()))
        })
    }
}

fn text(secret: &Secret) -> String {
    String::from_utf8_lossy(secret.expose()).into()
}
