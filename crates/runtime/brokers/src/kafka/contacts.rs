//! The order in which the brokers of a cluster are asked for metadata.
//!
//! The brokers of the URL serve the first contact, and can be down later. So the list also has the
//! brokers that the last metadata has named. The URL alone decides which cluster is meant, because
//! a remembered address can pass to another cluster, as those of containers do.
//!
//! A broker that has lost its controller keeps responding with its old metadata, and nothing in a
//! response reveals that. So a broker moves to the end of the list when its metadata has led to a
//! failure, and the next attempt relies on another one.

use api::broker::HostPort;
use kafka_protocol::protocol::StrBytes;

use super::messages::Metadata;

/// Maximum number of brokers that are taken from the metadata. Even if all of them hang, an attempt
/// has the time to get to those of the URL.
const MAX_NAMED: usize = 16;

/// The brokers that can be asked. The most trusted one is first.
pub(super) struct Contacts<'a> {
    of_url: &'a [HostPort],
    hosts: Vec<HostPort>,
    /// The cluster of the last metadata.
    cluster_id: Option<StrBytes>,
}

impl<'a> Contacts<'a> {
    pub fn new(of_url: &'a [HostPort]) -> Self {
        Self {
            of_url,
            hosts: of_url.to_vec(),
            cluster_id: None,
        }
    }

    pub fn in_order(&self) -> &[HostPort] {
        &self.hosts
    }

    /// Returns whether metadata from this broker describes the target's cluster.
    pub fn accepts(&self, source: &HostPort, metadata: &Metadata) -> bool {
        self.of_url.contains(source) || metadata.cluster_id == self.cluster_id
    }

    /// Replaces the brokers of the previous metadata. Those that remain keep their order.
    pub fn learn(&mut self, metadata: &Metadata) {
        // A broker that is starting names no broker at all.
        if metadata.brokers.is_empty() {
            return;
        }
        self.cluster_id.clone_from(&metadata.cluster_id);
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

    /// Moves the brokers of the URL to the front, in their current order. Their names may have come
    /// to stand for a new cluster while the old one still runs.
    pub fn prefer_url(&mut self) {
        let of_url = self.of_url;
        self.hosts.sort_by_key(|host| !of_url.contains(host));
    }

    /// Moves a broker to the end.
    pub fn demote(&mut self, host: &HostPort) {
        if let Some(at) = self.hosts.iter().position(|other| other == host) {
            self.hosts[at..].rotate_left(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::messages::Code;

    fn host(port: u16) -> HostPort {
        let host = "k".to_owned();
        HostPort { host, port }
    }

    fn naming(ports: impl IntoIterator<Item = u16>) -> Metadata {
        let brokers = ports.into_iter().map(|port| (i32::from(port), host(port)));
        Metadata {
            code: Code::NONE,
            cluster_id: None,
            brokers: brokers.collect(),
            leaders: vec![0],
        }
    }

    #[test]
    fn the_list_has_the_url_and_some_brokers_of_the_last_metadata() {
        let of_url = [host(1), host(2)];
        let mut contacts = Contacts::new(&of_url);
        contacts.learn(&naming([2, 3, 4]));
        contacts.demote(&host(1));
        assert_eq!(contacts.in_order(), [2, 3, 4, 1].map(host));
        contacts.learn(&naming([4, 5]));
        contacts.learn(&naming([]));
        assert_eq!(contacts.in_order(), [2, 4, 1, 5].map(host));
        contacts.prefer_url();
        assert_eq!(contacts.in_order(), [2, 1, 4, 5].map(host));
        contacts.learn(&naming(100..200));
        assert_eq!(contacts.in_order().len(), of_url.len() + MAX_NAMED);
    }
}
