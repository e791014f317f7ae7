//! Finds the servers and the disks that are left.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use api::ChunkStore;
use api::chunk_store::NodeIdentity;
use bootstrap::BackupKey;
use futures_util::future::join_all;
use membership::{Profile, Report, gossip, names};
use recovery::{Backups, DataNode};

use crate::cluster::state::State;

/// Time in which a disk must open and answer. Its server may have just started.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);

/// The most rounds of gossip that a recovery waits for.
const MAX_ROUNDS: usize = 10;

/// The servers and disks that answer.
pub struct Survey {
    /// The servers, including this one. Older versions have no report.
    pub servers: BTreeMap<String, (Profile, Option<Report>)>,
    /// The stamped disks by their addresses.
    pub disks: BTreeMap<String, (Arc<dyn ChunkStore>, NodeIdentity)>,
    /// The addresses of the stamped disks that do not answer, although their servers do.
    pub silent_disks: Vec<String>,
    /// All keys that may open a backup.
    pub keys: Vec<BackupKey>,
}

impl Survey {
    pub async fn take(state: &State) -> Self {
        until_all_are_known(state).await;
        let mut greetings: Vec<_> = state.answers.borrow().values().flatten().cloned().collect();
        greetings.push(state.gossiper.greeting());
        let mut addresses = BTreeSet::new();
        for greeting in &greetings {
            let slots = greeting.report.iter().flat_map(|it| &it.stamped);
            addresses.extend(slots.map(|slot| names::of_disk(&greeting.profile.name, *slot)));
        }

        let mut survey = Self {
            servers: greetings
                .into_iter()
                .map(|it| (it.profile.name.clone(), (it.profile, it.report)))
                .collect(),
            disks: BTreeMap::new(),
            silent_disks: Vec::new(),
            keys: state.keys.all().map(BackupKey::derive).collect(),
        };
        let stores = addresses.iter().map(|it| state.disks.unregistered(it));
        let asked: Vec<_> = stores
            .map(|it| tokio::time::timeout(ANSWER_WITHIN, until_open(it)))
            .collect();
        for (address, response) in addresses.into_iter().zip(join_all(asked).await) {
            match response {
                Ok(disk) => drop(survey.disks.insert(address, disk)),
                Err(_) => survey.silent_disks.push(address),
            }
        }
        survey
    }

    /// Returns the backups on the disks.
    pub async fn backups(&self) -> Result<Backups<'static>> {
        let nodes = self
            .disks
            .iter()
            .map(|(address, (store, _))| DataNode::Running(store.clone(), address.clone()))
            .collect();
        Ok(Backups::find(nodes).await?)
    }
}

/// Waits until a round of gossip finds no further server. The first round to end has begun
/// before the operator's request.
pub async fn until_all_are_known(state: &State) {
    let mut rounds = state.answers.subscribe();
    let mut known = None;
    for _ in 0..MAX_ROUNDS {
        // The state owns the sender.
        rounds.changed().await.ok();
        let names: Vec<_> = state.reports().into_keys().collect();
        if known.replace(names.clone()) == Some(names) {
            return;
        }
    }
}

async fn until_open(store: Arc<dyn ChunkStore>) -> (Arc<dyn ChunkStore>, NodeIdentity) {
    loop {
        if let Ok(Some(stamp)) = store.status().await.map(|it| it.identity) {
            return (store, stamp);
        }
        tokio::time::sleep(gossip::EVERY / 4).await;
    }
}
