//! Finds members whose addresses have changed.
//!
//! The membership in the log has an address for each member. If most addresses change at once,
//! there is no leader that could record the new addresses. So while a member cannot reach other
//! members, it asks each address from its settings and from the membership which member runs there.
//! It then sends each member's messages to the address at which that member has responded. The
//! leader later records these addresses.
//!
//! A wrong address does no harm, because each message names its cluster and its receiver.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join_all;
use platform::sync::Mutex;

use crate::group::Group;
use crate::raft::transport::{self, Transport, Unreachable};
use crate::wire::{MemberState, Message, PeerResponse};

/// Interval between searches, and the timeout of each request.
const EVERY: Duration = Duration::from_secs(1);

/// A transport that knows where the members respond.
pub(crate) struct Discovery {
    transport: Arc<dyn Transport>,
    /// The current address of every member. All are kept here, because openraft keeps using the
    /// address with which it first connected.
    book: Mutex<BTreeMap<u64, Entry>>,
}

struct Entry {
    /// The address in the Raft membership. When it changes, the entry is reset, because the address
    /// that a search has `found` is then outdated.
    recorded: String,
    found: String,
}

impl Discovery {
    pub(crate) fn new(transport: Arc<dyn Transport>) -> Self {
        Self {
            transport,
            book: Mutex::default(),
        }
    }

    /// Searches for members until it is dropped. `configured` are the addresses from the settings.
    pub(crate) async fn run(&self, group: Group, configured: &[String]) {
        loop {
            tokio::time::sleep(EVERY).await;
            let members = group.members();
            let recorded = members
                .iter()
                .map(|member| (member.node, member.address.clone()));
            self.follow(recorded.collect());

            let leadership = group.leadership();
            let misses_one = members
                .iter()
                .any(|member| member.silent_for.is_none_or(|time| time > EVERY));
            let is_listed =
                |address: &String| members.iter().any(|member| member.address == *address);
            let is_unsure = misses_one || !configured.iter().all(is_listed);
            if leadership.leader.is_none() || (leadership.mine && is_unsure) {
                self.search(&group, configured).await;
            }
            if leadership.mine {
                self.record(&group).await;
            }
        }
    }

    /// Adopts the addresses that have changed in the membership.
    fn follow(&self, recorded: BTreeMap<u64, String>) {
        let mut book = self.book.lock();
        book.retain(|id, entry| recorded.get(id) == Some(&entry.recorded));
        for (id, recorded) in recorded {
            let found = recorded.clone();
            book.entry(id).or_insert(Entry { recorded, found });
        }
    }

    async fn search(&self, group: &Group, configured: &[String]) {
        let members = group.members();
        let addresses = members
            .iter()
            .map(|member| &member.address)
            .chain(configured);
        let addresses: BTreeSet<&String> = addresses.collect();
        let asked = addresses
            .iter()
            .map(|address| transport::send_request(self, address, &Message::GetState, EVERY));
        let responses = join_all(asked.collect::<Vec<_>>()).await;

        let mut responding = BTreeMap::<u64, Vec<&String>>::new();
        for (address, response) in addresses.into_iter().zip(responses) {
            if let Ok(PeerResponse::State(MemberState::Member(key, id))) = response
                && key == group.key()
            {
                responding.entry(id).or_default().push(address);
            }
        }
        for (id, entry) in self.book.lock().iter_mut() {
            // Prefer a member's recorded address if the member responds there, even if another
            // address claims the same id.
            let Some(addresses) = responding.get(id) else {
                continue;
            };
            let stays = addresses.contains(&&entry.recorded);
            entry
                .found
                .clone_from(if stays { &entry.recorded } else { addresses[0] });
        }
    }

    async fn record(&self, group: &Group) {
        let moved: Vec<_> = {
            let book = self.book.lock();
            let moved = book
                .iter()
                .filter(|(_, entry)| entry.found != entry.recorded);
            moved
                .map(|(id, entry)| (*id, entry.found.clone()))
                .collect()
        };
        for (member, address) in moved {
            match group.set_address(member, &address).await {
                Ok(()) => {
                    tracing::warn!(member, address, "a coordinator responds at a new address")
                }
                Err(error) => {
                    tracing::info!(member, %error, "a new address was not recorded, will retry")
                }
            }
        }
    }
}

#[async_trait]
impl Transport for Discovery {
    async fn call(
        &self,
        address: &str,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, Unreachable> {
        self.transport.call(address, request, timeout).await
    }

    fn address_of(&self, member: u64) -> Option<String> {
        self.book
            .lock()
            .get(&member)
            .map(|entry| entry.found.clone())
    }
}
