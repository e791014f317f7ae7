//! The address book: which server has last responded at which address.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use platform::sync::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Maximum number of servers in an address book. Beyond that, the server that has been silent for
/// the longest time is removed.
pub const MAX_SERVERS: usize = 256;

/// A server that has not responded for this time is down, and another process can take its name.
pub(crate) const DOWN_AFTER: Duration = Duration::from_secs(4);

/// Interval between two padded gossip messages to a server that responds. They test whether the
/// link carries long messages.
const LONG_EVERY: Duration = Duration::from_secs(5);

/// Number of gossip messages in a row that must time out before the link to a server is closed for
/// all other traffic.
const MAX_TIMEOUTS: u32 = 3;

/// The description that a server gives of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// Its name.
    pub name: String,
    /// A random id of this process. It distinguishes a server from a clone with the same name.
    pub run: u64,
    /// The Raft member id of its coordinator, if that belongs to a group.
    pub member: Option<u64>,
    /// Whether the server has ever been part of a cluster.
    pub has_cluster: bool,
    /// The id of its cluster, once it knows that.
    pub cluster: Option<String>,
}

impl Profile {
    /// Returns whether the two are different processes with one name.
    pub fn is_twin_of(&self, other: &Self) -> bool {
        self.name == other.name && self.run != other.run
    }

    /// Returns whether the two servers belong to different clusters. They may still be able to
    /// gossip, because two clusters can have the same secret.
    pub fn is_foreign_to(&self, other: &Self) -> bool {
        self.cluster.is_some() && other.cluster.is_some() && self.cluster != other.cluster
    }
}

/// A server, as another one has seen it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    /// Its last response.
    pub profile: Profile,
    /// The address of its cluster port.
    pub address: String,
    /// Whether it responds.
    pub is_up: bool,
}

/// The outcome of a gossip message.
#[derive(Clone, Copy)]
pub(crate) enum ExchangeOutcome {
    Responded { is_long: bool },
    TimedOut,
    Refused,
}

/// The state of the network path to a server, according to gossip. Clones share the state.
#[derive(Clone, Default)]
pub(crate) struct Link {
    /// The number of gossip messages that have timed out in a row.
    timeouts: Arc<AtomicU32>,
    is_separate_store: Arc<AtomicBool>,
}

impl Link {
    /// Returns whether nothing but gossip may be sent.
    pub fn is_closed(&self) -> bool {
        self.timeouts.load(Ordering::Relaxed) >= MAX_TIMEOUTS
    }

    /// Returns whether the address of the server now belongs to a separate store that was restored
    /// from this one.
    pub fn is_separate_store(&self) -> bool {
        self.is_separate_store.load(Ordering::Relaxed)
    }
}

#[derive(Default)]
struct Entry {
    link: Link,
    /// When a long gossip message last got a response. `None` after any failure.
    proven: Option<Instant>,
    profile: Profile,
    address: String,
    /// When the server last responded. `None` if its address was only saved by an earlier process.
    seen: Option<Instant>,
}

impl Entry {
    fn is_up(&self) -> bool {
        self.seen.is_some_and(|seen| seen.elapsed() < DOWN_AFTER)
    }
}

/// The servers that this one knows, including itself.
pub struct AddressBook {
    own: Mutex<PeerStatus>,
    others: Mutex<BTreeMap<String, Entry>>,
    /// Addresses that other servers have mentioned. Each is tried once.
    hints: Mutex<BTreeSet<String>>,
}

impl AddressBook {
    /// Creates the address book of a server that reaches itself at `address`. `saved` is an earlier
    /// result of [`Self::addresses`].
    pub fn new(profile: Profile, address: String, saved: BTreeMap<String, String>) -> Self {
        let entry = |(name, address): (String, String)| {
            let profile = Profile {
                name: name.clone(),
                has_cluster: true,
                ..Profile::default()
            };
            (
                name,
                Entry {
                    profile,
                    address,
                    ..Entry::default()
                },
            )
        };
        Self {
            own: Mutex::new(PeerStatus {
                profile,
                address,
                is_up: true,
            }),
            others: Mutex::new(saved.into_iter().map(entry).collect()),
            hints: Mutex::default(),
        }
    }

    /// Returns what this server says about itself.
    pub fn own(&self) -> Profile {
        self.own.lock().profile.clone()
    }

    /// Changes what this server says about itself.
    pub fn change_own(&self, change: impl FnOnce(&mut Profile)) {
        change(&mut self.own.lock().profile);
        let own = self.own();
        self.others
            .lock()
            .retain(|_, entry| !entry.profile.is_foreign_to(&own));
    }

    /// Returns the other servers, by name.
    pub fn others(&self) -> Vec<PeerStatus> {
        let sighting = |entry: &Entry| PeerStatus {
            profile: entry.profile.clone(),
            address: entry.address.clone(),
            is_up: entry.is_up(),
        };
        self.others.lock().values().map(sighting).collect()
    }

    /// Returns all servers, this one first.
    pub fn all(&self) -> Vec<PeerStatus> {
        let own = self.own.lock().clone();
        [own].into_iter().chain(self.others()).collect()
    }

    /// Returns the addresses of the other servers, by name.
    pub fn addresses(&self) -> BTreeMap<String, String> {
        let others = self.others().into_iter();
        others
            .map(|server| (server.profile.name, server.address))
            .collect()
    }

    /// Returns the address of a server.
    pub fn address_of(&self, name: &str) -> Option<String> {
        let own = self.own.lock().clone();
        let other = || Some(self.others.lock().get(name)?.address.clone());
        (own.profile.name == name)
            .then_some(own.address)
            .or_else(other)
    }

    /// Records that a server has responded at `address`. A server that is still up at its known
    /// address keeps that address.
    pub(crate) fn note(&self, profile: Profile, address: &str) {
        if profile.name == self.own().name {
            return;
        }
        let mut others = self.others.lock();
        match others.get(&profile.name) {
            Some(known) if known.address == address => {}
            Some(known) if known.is_up() => return,
            _ => tracing::info!(name = profile.name, address, "found a server"),
        }
        let entry = others.entry(profile.name.clone()).or_default();
        entry.profile = profile;
        entry.address = address.into();
        entry.seen = Some(Instant::now());
        entry.link.is_separate_store.store(false, Ordering::Relaxed);
        let silent = others.iter().min_by_key(|(_, entry)| entry.seen);
        if let Some(name) = silent
            .map(|oldest| oldest.0.clone())
            .filter(|_| others.len() > MAX_SERVERS)
        {
            others.remove(&name);
        }
    }

    /// Records that a separate copy of the store responds at this address. Connections to the
    /// server that had the address then fail, until [`Self::note`] records a response from that
    /// server.
    ///
    /// A restored server can have the name, the address and the secret of the former leader. A
    /// request that is redirected to that leader would otherwise change the wrong store.
    pub(crate) fn note_separate_store(&self, address: &str) {
        let others = self.others.lock();
        for entry in others.values().filter(|entry| entry.address == address) {
            entry.link.is_separate_store.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the names of the servers whose gossip messages keep timing out.
    pub fn timed_out(&self) -> BTreeSet<String> {
        let others = self.others.lock();
        let closed = others.iter().filter(|(_, entry)| entry.link.is_closed());
        closed.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the link to another server.
    pub(crate) fn link(&self, name: &str) -> Option<Link> {
        Some(self.others.lock().get(name)?.link.clone())
    }

    pub(crate) fn needs_long_message(&self, address: &str) -> bool {
        let others = self.others.lock();
        match others.values().find(|entry| entry.address == address) {
            Some(entry) => entry.proven.is_none_or(|at| at.elapsed() >= LONG_EVERY),
            // The address is unknown. Use a long message if the link to any server is failing,
            // because this may be a second address of that server. A short message could get
            // through, and make the server look healthy.
            None => others.values().any(|entry| entry.proven.is_none()),
        }
    }

    pub(crate) fn note_outcome(&self, address: &str, outcome: ExchangeOutcome) {
        let mut others = self.others.lock();
        for (name, entry) in others
            .iter_mut()
            .filter(|(_, entry)| entry.address == address)
        {
            let timeouts = &entry.link.timeouts;
            match outcome {
                ExchangeOutcome::Responded { is_long: false } => {}
                ExchangeOutcome::Responded { is_long: true } => {
                    entry.proven = Some(Instant::now());
                    timeouts.store(0, Ordering::Relaxed);
                }
                ExchangeOutcome::Refused => entry.proven = None,
                ExchangeOutcome::TimedOut => {
                    entry.proven = None;
                    if timeouts.fetch_add(1, Ordering::Relaxed) == MAX_TIMEOUTS - 1 {
                        tracing::warn!(
                            name,
                            address,
                            "a server is timing out; if it is running, check the network and its \
                            MTU"
                        );
                    }
                }
            }
        }
    }

    /// Records that a server may have this address.
    pub(crate) fn hint(&self, profile: &Profile, address: &str) {
        let name = &profile.name;
        let own = self.own();
        let is_own = *name == own.name && !profile.is_twin_of(&own);
        let is_known = self.others.lock().get(name).is_some_and(Entry::is_up);
        let mut hints = self.hints.lock();
        if !is_known && !is_own && hints.len() < MAX_SERVERS {
            hints.insert(address.into());
        }
    }

    /// Returns the addresses to contact next.
    pub(crate) fn take_addresses(&self) -> BTreeSet<String> {
        let mut addresses = std::mem::take(&mut *self.hints.lock());
        addresses.extend(self.addresses().into_values());
        addresses
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_name_moves_only_when_its_address_is_silent() {
        let profile = |name: &str| Profile {
            name: name.into(),
            ..Profile::default()
        };
        let address_book = AddressBook::new(
            profile("a"),
            "a:1".into(),
            [("b".into(), "old:1".into())].into(),
        );
        assert_eq!(address_book.address_of("b").unwrap(), "old:1");
        for (name, address) in [("b", "new:1"), ("b", "clone:1"), ("a", "clone:2")] {
            address_book.note(profile(name), address);
        }
        assert_eq!(address_book.address_of("a").unwrap(), "a:1");
        assert_eq!(address_book.address_of("b").unwrap(), "new:1");
        tokio::time::advance(DOWN_AFTER).await;
        address_book.note(profile("b"), "later:1");
        assert_eq!(address_book.address_of("b").unwrap(), "later:1");
    }
}
