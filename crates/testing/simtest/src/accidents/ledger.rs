//! Remembers the changes that clients have sent, and finds the acknowledged ones that are gone.

use std::collections::BTreeMap;
use std::ops::Range;

use admin_api::endpoints::requests::WhichAccessKey;
use admin_api::endpoints::{PUT_ACCESS_KEY, REMOVE_ACCESS_KEY};
use admin_api::keys::NewAccessKey;
use http::Method;
use sim::random::Random;

use crate::server_client::ServerClient;
use crate::site::Site;

/// The reason why a recovery cannot detect the loss of a change from the surviving devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Excuse {
    /// All data disks were stalled at the time of the change, or have regressed since.
    NoTrace,
    /// Disks have regressed by too short a time to detect, because the counter that reveals a
    /// regression advances only every ten seconds. Other disks may have chunks of the change, but
    /// an interrupted upload would have left the same chunks.
    ShortRollback,
}

/// An object or an access key. It is identified by the sequence number of the change that created
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Item {
    Object(usize),
    Key(usize),
}

/// The creation or the removal of an item.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change {
    pub number: usize,
    pub item: Item,
    pub exists: bool,
    pub excuse: Option<Excuse>,
}

/// The last acknowledged change of each item whose state is known.
#[derive(Default)]
pub(super) struct Ledger {
    last: BTreeMap<Item, Change>,
    count: usize,
    /// The numbers of the changes between the last disk snapshot and the regression to it.
    pub rolled_back: Range<usize>,
}

impl Ledger {
    /// Returns the number of changes that were sent.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Puts a new object. Returns whether that was acknowledged.
    pub async fn put(&mut self, client: &ServerClient, excuse: Option<Excuse>) -> bool {
        self.send(client, Item::Object(self.count), true, excuse)
            .await
    }

    /// Makes a change that stores no chunk: it removes an item, or adds an access key.
    pub async fn change_metadata(
        &mut self,
        client: &ServerClient,
        random: &mut Random,
        excuse: Option<Excuse>,
    ) {
        // Removing an item that a regression has already lost would change nothing.
        let removable: Vec<Item> = self
            .changes()
            .filter(|change| change.exists && !self.rolled_back.contains(&change.number))
            .map(|change| change.item)
            .collect();
        if removable.is_empty() || random.chance(300) {
            self.send(client, Item::Key(self.count), true, excuse).await;
        } else {
            self.send(client, *random.pick(&removable), false, excuse)
                .await;
        }
    }

    /// Sets the reason why a recovery may miss the changes with these numbers.
    pub fn set_excuse(&mut self, numbers: Range<usize>, excuse: Option<Excuse>) {
        for change in self.last.values_mut() {
            if numbers.contains(&change.number) {
                change.excuse = excuse;
            }
        }
    }

    /// Returns the last acknowledged change of each item.
    pub fn changes(&self) -> impl Iterator<Item = &Change> {
        self.last.values()
    }

    /// Returns the acknowledged changes that a server does not show.
    pub async fn missing(&self, site: &Site, server: usize) -> Result<Vec<Change>, String> {
        let mut missing = Vec::new();
        for change in self.changes() {
            if change.item.exists(site, server).await? != change.exists {
                missing.push(*change);
            }
        }
        Ok(missing)
    }

    /// Accepts the loss of these changes. From now on, the store must keep its current state, so
    /// the return of a lost change counts as an error too.
    pub fn accept(&mut self, missing: &[Change]) {
        for change in missing {
            let exists = !change.exists;
            self.last.insert(change.item, Change { exists, ..*change });
        }
        self.set_excuse(0..self.count, None);
        self.rolled_back = 0..0;
    }

    async fn send(
        &mut self,
        client: &ServerClient,
        item: Item,
        exists: bool,
        excuse: Option<Excuse>,
    ) -> bool {
        let number = self.count;
        self.count += 1;
        // A request without a response may or may not have taken effect, so the item's state is
        // unknown.
        self.last.remove(&item);
        let is_acknowledged = item.set(client, exists).await;
        if is_acknowledged {
            self.last.insert(
                item,
                Change {
                    number,
                    item,
                    exists,
                    excuse,
                },
            );
        }
        is_acknowledged
    }
}

impl Item {
    /// Returns the item's name, which also serves as the content of an object and as the secret of
    /// an access key.
    fn name(self) -> String {
        let (Self::Object(number) | Self::Key(number)) = self;
        format!("NAME{number:020}")
    }

    async fn set(self, client: &ServerClient, exists: bool) -> bool {
        let name = self.name();
        let admin = client.admin();
        match (self, exists) {
            (Self::Object(_), true) => client
                .send(Method::PUT, name.as_bytes(), name.clone().into())
                .await
                .is_ok(),
            (Self::Object(_), false) => client
                .send(Method::DELETE, name.as_bytes(), "".into())
                .await
                .is_ok(),
            (Self::Key(_), true) => {
                let key = NewAccessKey {
                    id: name.clone(),
                    secret: name,
                    user: "admin".into(),
                };
                admin.send(&PUT_ACCESS_KEY, &key).await.is_ok()
            }
            (Self::Key(_), false) => admin
                .query(&REMOVE_ACCESS_KEY, &WhichAccessKey::new(&name))
                .await
                .is_ok(),
        }
    }

    /// Returns whether the item exists, judged by the metadata alone. A regression can lose chunks
    /// too, but a recovery reports that separately.
    async fn exists(self, site: &Site, server: usize) -> Result<bool, String> {
        let name = self.name();
        let own = ServerClient::with_key(&site.cluster, server, &name, &name);
        let client = match self {
            Self::Object(_) => &site.clients[server],
            Self::Key(_) => &own,
        };
        if client
            .send(Method::HEAD, name.as_bytes(), "".into())
            .await
            .is_ok()
        {
            return Ok(true);
        }
        // The HEAD failed, but its response has no body with an error code. Repeat the request as a
        // GET to learn why.
        match client.send(Method::GET, name.as_bytes(), "".into()).await {
            Ok(_) => Ok(true),
            Err(error) if error.to_string().contains("NoSuchKey") => {
                Ok(matches!(self, Self::Key(_)))
            }
            Err(error) if error.to_string().contains("InvalidAccessKeyId") => Ok(false),
            Err(error) => Err(format!("reading {self:?}: {error}")),
        }
    }
}
