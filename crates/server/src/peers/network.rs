//! What a server knows about the other servers from gossip.

use std::collections::BTreeMap;
use std::sync::Arc;

use admin_api::endpoints::responses::Mount;
use membership::admission::Description;
use membership::gossip::{Gossiper, Responses};
use membership::{AddressBook, Report, Roster, conflicts};
use platform::sync::{Mutex, watch};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::config::ClusterConfig;

/// The gossip with the other servers, and what this server has learned from it.
pub struct Network {
    /// The name of this server.
    pub name: String,
    /// The address that other servers pass to `--join`. `kvfs cluster token` prints it.
    pub join_address: String,
    /// The moment at which the checks of the start had passed.
    pub started_at: Instant,
    /// The addresses of all servers, and this server's own profile.
    pub address_book: Arc<AddressBook>,
    /// Exchanges gossip messages, and holds the report that this server sends in them.
    pub gossiper: Gossiper,
    /// The responses of the last round of gossip.
    pub responses: watch::Sender<Responses>,
    /// Notified after a change of the membership. For a second, gossip is then faster.
    pub membership_changed: Notify,
    /// The disks that each server has last reported since this server started.
    pub known_mounts: Mutex<BTreeMap<String, Vec<Mount>>>,
    /// The listed servers that wait for the cluster secret while there is no leader.
    pub newcomers: Mutex<BTreeMap<String, Description>>,
}

impl Network {
    /// Creates the state before the first round of gossip.
    pub fn new(name: String, join_address: String, gossiper: Gossiper) -> Self {
        Self {
            name,
            join_address,
            started_at: Instant::now(),
            address_book: gossiper.address_book.clone(),
            gossiper,
            responses: Default::default(),
            membership_changed: Notify::new(),
            known_mounts: Mutex::default(),
            newcomers: Mutex::default(),
        }
    }

    /// Returns the state of the servers according to the last round of gossip.
    pub fn roster(&self) -> Roster {
        self.roster_of(&self.responses.get())
    }

    /// Returns the state of the servers according to these gossip responses.
    pub fn roster_of(&self, responses: &Responses) -> Roster {
        let mut roster = Roster::new(
            &self.gossiper.message(),
            self.address_book.addresses(),
            responses,
        );
        roster
            .addresses
            .insert(self.name.clone(), self.join_address.clone());
        roster.timed_out = self.address_book.timed_out();
        roster.mounts = self.known_mounts.lock().clone();
        roster.newcomers = self.newcomers.lock().clone();
        roster
    }

    /// Returns the reports of this server and of those in the last round, by their names.
    pub fn reports(&self) -> BTreeMap<String, Report> {
        self.reports_of(&self.responses.get())
    }

    /// Returns the reports of this server and of those in these gossip responses.
    pub fn reports_of(&self, responses: &Responses) -> BTreeMap<String, Report> {
        let others = responses
            .values()
            .flatten()
            .filter_map(|gossip| Some((gossip.profile.name.clone(), gossip.report.clone()?)));
        others
            .chain([(self.name.clone(), self.gossiper.report.lock().clone())])
            .collect()
    }
}

/// Detects that this server has created a second store beside an existing cluster, and must stop.
/// Returns the address of that cluster, and the reason.
pub fn second_store(
    gossiper: &Gossiper,
    settings: &ClusterConfig,
    responses: &Responses,
) -> Option<(String, String)> {
    let own = gossiper.message();
    gossiper
        .strangers()
        .into_iter()
        .find_map(|(address, other)| {
            let problem =
                conflicts::second_store(&own, &other, settings.join.contains(&address), responses)?;
            Some((address, problem))
        })
}
