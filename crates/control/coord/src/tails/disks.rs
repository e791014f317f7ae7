//! The disks that can take a tail or a marker: those that do not fail with the data directory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::tail::{Marker, TailContents, TailEnd, TailRequest};
use api::{ChunkError, ChunkStore, MetaError};
use domain::Incarnation;
use domain::capacity::device_of;
use domain::registry::NodeState;
use domain::view::{Health, NodeView};
use futures_util::future::join_all;
use membership::names;
use meta::Command;
use tokio::time::Instant;

use crate::backups::backup_body::failed;
use crate::core::Core;

/// Time limit for each request. A slow disk takes two seconds for a sync.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

/// With two tails, no response waits for one slow or dead disk.
const TAILS: usize = 2;

/// A disk that is up.
#[derive(Clone)]
pub(super) struct Target {
    pub node: NodeView,
    pub is_remote: bool,
    device: Option<u64>,
    store: Arc<dyn ChunkStore>,
    /// Whether its marker may name holders.
    pub has_promise: bool,
}

/// The reason why a request has failed.
#[derive(Clone)]
pub(super) struct Failure {
    pub text: String,
    /// A disk that refuses records can still store markers, but a silent one would delay them.
    is_silent: bool,
}

impl From<MetaError> for Failure {
    fn from(error: MetaError) -> Self {
        Self {
            text: error.to_string(),
            is_silent: false,
        }
    }
}

impl Target {
    pub async fn send(&self, request: TailRequest) -> Result<TailContents, Failure> {
        let response = tokio::time::timeout(TIMEOUT, self.store.tail(request)).await;
        let response = response.unwrap_or_else(|_| {
            let reason = format!("it took more than {TIMEOUT:?}");
            Err(ChunkError::Unreachable { reason })
        });
        response.map_err(|error| Failure {
            text: format!("{}: {error}", self.node.addr),
            is_silent: matches!(error, ChunkError::Unreachable { .. }),
        })
    }
}

/// The disks, as a leader has found them.
#[derive(Default)]
pub(super) struct Disks {
    /// Those that have described their tails, and respond.
    pub known: BTreeMap<Incarnation, Target>,
    /// Those that get no tail for now.
    pub failed: BTreeMap<Incarnation, (Instant, Failure)>,
    /// Whether the store may have a second device, even if that is down.
    pub has_other_device: bool,
    /// The same for a second server.
    pub has_other_server: bool,
    /// The address of a disk whose tail has entries that this log lacks.
    pub ahead: Option<String>,
    own_device: Option<u64>,
}

impl Disks {
    /// Forgets the disks that are no longer up, and asks new ones about their tails.
    pub async fn refresh(&mut self, core: &Core) -> Result<(), MetaError> {
        if self.own_device.is_none() {
            let space = core.group.disk_space().await.map_err(failed)?;
            self.own_device = Some(device_of(space.device));
        }
        let new = self.follow_view(core);
        let asked = new.values().map(|disk| disk.send(TailRequest::Describe));
        let responses = join_all(Vec::from_iter(asked)).await;

        for ((id, mut disk), response) in new.into_iter().zip(responses) {
            match response {
                Ok(TailContents { marker, end, .. }) => {
                    if let Some(end) = end.filter(|end| end.generation == disk.node.generation)
                        && !is_in_log(core, end).await
                    {
                        self.ahead = Some(disk.node.addr.clone());
                    }
                    disk.has_promise = marker.is_some_and(|marker| !marker.holders.is_empty());
                    self.known.insert(id, disk);
                }
                Err(failure) => self.fail(id, failure),
            }
        }
        Ok(())
    }

    /// Stops all changes if a disk is ahead, so that an old data directory replaces no newer tail.
    pub async fn fence(&self, core: &Core, term: u64) -> Result<(), MetaError> {
        let is_known = core.view.get().outdated.is_some();
        let Some(addr) = self.ahead.as_ref().filter(|_| !is_known) else {
            return Ok(());
        };
        tracing::error!(
            addr,
            "a tail is newer than this metadata: no change is accepted"
        );
        let reason = format!(
            "data node {addr} was used with newer metadata than this: the data directory is an \
             old copy. Mount the newest one, or run `kvfs cluster recover`"
        );
        let commands = vec![Command::MarkOutdated { reason }];
        let proposed = core.group.propose_in(Some(term), commands).await;
        proposed.map_err(|error| core.to_meta_error(error))?;
        core.refresh_view().await
    }

    pub fn fail(&mut self, id: Incarnation, failure: Failure) {
        if failure.is_silent {
            self.known.remove(&id);
        }
        self.failed.insert(id, (Instant::now(), failure));
    }

    /// Returns the best disks for the tails, on different devices. Prefers those that `have_one`.
    pub fn choose(&self, have_one: impl Fn(&Incarnation) -> bool) -> BTreeSet<Incarnation> {
        let mut usable = Vec::from_iter(&self.known);
        usable.retain(|(id, _)| !self.failed.contains_key(id));
        if usable.iter().any(|(_, disk)| disk.is_remote) {
            usable.retain(|(_, disk)| disk.is_remote);
        }
        // The smallest disks get the fewest chunks, so their syncs wait the least.
        usable.sort_by_key(|(id, Target { node, .. })| {
            (
                node.state != NodeState::In,
                !have_one(id),
                node.weight,
                node.id,
            )
        });
        let mut devices = BTreeSet::new();
        usable.retain(|(_, disk)| devices.insert(disk.device));
        usable.into_iter().take(TAILS).map(|(id, _)| *id).collect()
    }

    /// Sends a marker to its recipients. Returns whether all have stored it.
    pub async fn mark(&mut self, marker: &Marker) -> bool {
        let ids = Vec::from_iter(marker.recipients.iter().map(|(id, _)| *id));
        let send = |id| self.known[id].send(TailRequest::Mark(marker.clone()));
        let responses = join_all(Vec::from_iter(ids.iter().map(send))).await;
        let is_complete = responses.iter().all(Result::is_ok);

        for (id, response) in ids.into_iter().zip(responses) {
            if let Err(failure) = response {
                self.known.remove(&id);
                self.fail(id, failure);
            } else if let Some(disk) = self.known.get_mut(&id) {
                disk.has_promise = !marker.holders.is_empty();
            }
        }
        is_complete
    }

    /// Returns the disks that are up, and were not asked yet.
    fn follow_view(&mut self, core: &Core) -> BTreeMap<Incarnation, Target> {
        let leader = core.group.leadership().leader.unwrap_or_default().1;
        let is_sole_voter = core.is_sole_voter();
        let mut up = BTreeSet::new();
        let mut new = BTreeMap::new();
        self.has_other_device = false;
        self.has_other_server = false;
        for node in &core.view.get().nodes {
            let server = names::server(&node.addr);
            let is_remote = server.is_some() && server != names::server(&leader);
            let device = (core.probes.lock().get(&node.id))
                .and_then(|probe| Some(device_of(probe.status.as_ref()?.device)));
            // With several voters, this disk may still have the marker of another leader.
            if !is_remote && device == self.own_device && is_sole_voter {
                continue;
            }
            self.has_other_device = true;
            self.has_other_server |= is_remote;

            let Some(id) = node.incarnation.filter(|_| node.health == Health::Up) else {
                continue;
            };
            up.insert(id);
            if let Some(known) = self.known.get_mut(&id) {
                known.node.clone_from(node);
            } else if !self.failed.contains_key(&id) {
                let disk = Target {
                    node: node.clone(),
                    store: core.connect.connect(node),
                    is_remote,
                    device,
                    has_promise: true,
                };
                new.insert(id, disk);
            }
        }
        self.known.retain(|id, _| up.contains(id));
        self.failed.retain(|id, _| up.contains(id));
        new
    }
}

async fn is_in_log(core: &Core, end: TailEnd) -> bool {
    if end.index > core.group.status().last_log {
        return false;
    }
    // An entry that was purged is too old to tell anything.
    let entries = core.group.entries(end.index..=end.index).await;
    let mut entries = entries.iter().flatten();
    entries.all(|entry| TailEnd::of(end.generation, entry) == end)
}
