//! The order in which the brokers of a cluster are asked for metadata.
//!
//! The brokers of the URL serve the first contact, and can be down later. So the list also has the
//! brokers that the last metadata has named.
//!
//! A broker that has lost its controller keeps responding with its old metadata, and nothing in a
//! response reveals that. So a broker moves to the end of the list when its metadata has led to a
//! failure, and the next attempt relies on another one.

use api::broker::HostPort;

use super::messages::Metadata;

/// Maximum number of brokers that are taken from the metadata. Even if all of them hang, an attempt
/// has the time to get to those of the URL.
const MAX_NAMED: usize = 16;

/// The brokers that can be asked. The most trusted one is first.
pub(super) struct Contacts<'a> {
    of_url: &'a [HostPort],
    hosts: Vec<HostPort>,
}

impl<'a> Contacts<'a> {
    pub fn new(of_url: &'a [HostPort]) -> Self {
        Self {
            of_url,
            hosts: of_url.to_vec(),
        }
    }

    pub fn in_order(&self) -> &[HostPort] {
        &self.hosts
    }

    /// Replaces the brokers of the previous metadata. Those that remain keep their order.
    pub fn learn(&mut self, metadata: &Metadata) {
        // A broker that is starting names no broker at all.
        if metadata.brokers.is_empty() {
            return;
        }
        let named = Vec::from_iter(metadata.brokers.values().take(MAX_NAMED));
        let of_url = self.of_url;
        self.hosts
            .retain(|host| of_url.contains(host) || named.contains(&host));
        for host in named {
            if !self.hosts.contains(host) {
                self.hosts.push(host.clone());
            }
        }
    }

    /// Moves a broker to the end.
    pub fn demote(&mut self, host: &HostPort) {
        if let Some(at) = self.hosts.iter().position(|other| other == host) {
            self.hosts[at..].rotate_left(1);
        }
    }
}
