//! Checks at each probe whether the directory behind an address is the one that was formatted for
//! its node.
//!
//! A data node keeps its chunks in a *directory*, whose *disk header* contains:
//!
//! - the node, the cluster, and the *incarnation*, a random id from the directory's formatting;
//! - the newest *generation* of the metadata that the node has seen. Each restore starts a new one;
//! - a *regression counter*, which the metadata has too. A mismatch shows that one of the two was
//!   set back to an older copy.
//!
//! `domain::registry` compares the directory's disk header with the node's row. This module acts on
//! the result:
//!
//! - A directory without a disk header and without chunks gets a header.
//! - The regression counter of the right directory advances every ten seconds, and after each
//!   restart. While nothing changes, a setting can make that rarer.
//! - If a directory has regressed or formatted again, its node is recorded as lost. All its
//!   replicas then count as missing, until an operator accepts the directory again.
//! - If another directory responds, the node is down for as long as that lasts.
//!
//! A separate task for each node writes the disk header and the regression counter, because the
//! node's disk may hang.

use std::sync::Arc;

use admin_api::status::WrongDirectory;
use api::chunk_store::{DiskHeaderUpdate, HUNG_DISK, NodeIdentity};
use api::{ChunkStore, NodeStatus};
use domain::member::DiskNames;
use domain::record::ClusterRow;
use domain::registry::{self, LossCause, NodeRow, Recognition, RegressionCounter};
use domain::{Incarnation, NodeId};
use health::{DiskProblem, Registration};
use meta::{Command, Reply};

use crate::core::Core;
use crate::core::probes::PROBE_TIMEOUT;
use crate::core::refusals;

/// A node as the metadata has recorded it, and its cluster.
#[derive(Clone, Debug)]
pub(crate) struct Known {
    pub cluster_id: u128,
    pub generation: u64,
    pub id: NodeId,
    pub row: NodeRow,
}

impl Known {
    pub fn new(cluster: &ClusterRow, id: NodeId, row: &NodeRow) -> Self {
        Self {
            cluster_id: cluster.cluster_id,
            generation: cluster.generation,
            id,
            row: row.clone(),
        }
    }

    /// Compares the directory that responded with the node's row.
    pub fn compare(&self, status: &NodeStatus) -> Recognition {
        let disk_header = status.identity.map(|identity| identity.disk_header());
        registry::compare(self.cluster_id, self.id, &self.row, disk_header)
    }

    /// Returns whether a node that did not respond for too long is back with its own directory.
    pub fn has_returned(&self, status: &NodeStatus) -> bool {
        let disk_header = status.identity.map(|identity| identity.disk_header());
        disk_header.is_some_and(|disk_header| {
            registry::has_returned(self.cluster_id, self.id, &self.row, &disk_header)
        })
    }
}

/// The reason why a node's response is not a successful probe.
pub(crate) enum ProbeError {
    /// A different directory has responded. The second field is `None` if that directory is about
    /// to be accepted.
    WrongIdentity(DiskProblem, Option<WrongDirectory>),
    /// The right directory has responded, but the node cannot be used.
    Unhealthy(String),
    /// The disk of the node has failed, hangs, or takes no writes.
    Disk(String),
    /// The node is starting, and still reads the files in which it packs its small chunks.
    Opening(api::pass::Progress),
}

/// Checks that `status` comes from the right directory, and that the node can be used.
///
/// `settled` is `false` if this metadata may be outdated. The function then writes no disk headers
/// and records no losses, because outdated metadata must not change anything.
pub(crate) async fn recognise(
    core: &Arc<Core>,
    known: &Known,
    store: &Arc<dyn ChunkStore>,
    status: &NodeStatus,
    settled: bool,
) -> Result<(), ProbeError> {
    let found = known.compare(status);
    let usable = is_usable(known, status);
    match found {
        Recognition::Lost(cause) => {
            let problem = DiskProblem::Lost(cause);
            if known.has_returned(status) {
                usable?;
                if settled {
                    take_back(core, known).await;
                }
                return Err(ProbeError::WrongIdentity(problem, None));
            }
            if settled {
                lose(core, known, cause).await;
            }
            return Err(wrong(problem, &cause));
        }
        Recognition::Replaced => {
            if settled {
                accept_replacement(core, known, store, status);
            }
            let reason = "its directory was replaced since the backup of the metadata, and is \
            being accepted";
            let problem = DiskProblem::Other(reason.into());
            return Err(ProbeError::WrongIdentity(problem, None));
        }
        Recognition::Stranger(cause) => {
            if settled && let LossCause::OtherNode { node } = cause {
                renumber(core, known, node).await;
            }
            let problem = DiskProblem::WrongDisk(cause, registration(&known.row));
            return Err(wrong(problem, &cause));
        }
        Recognition::Blank if status.chunks > 0 => {
            return Err(ProbeError::WrongIdentity(
                DiskProblem::Other(describe_missing_header(status.chunks)),
                Some(WrongDirectory::Other),
            ));
        }
        _ => {}
    }

    usable?;
    if settled {
        write_disk_header(core, known, store, status, found)
            .await
            .map_err(ProbeError::Unhealthy)?;
    }

    Ok(())
}

/// Gives a node the id that is stored in its disk header. This is needed after a restore, for a
/// node that was added after the backup and has now been registered under another id. The node may
/// have the only copies of some chunks. Its header is not rewritten, so that it still matches if a
/// later backup is restored instead.
async fn renumber(core: &Core, known: &Known, to: NodeId) {
    let (node, row) = (known.id, &known.row);
    if row.incarnation.is_some() || row.lost.is_some() || !row.regression_counter.adopt {
        return;
    }
    // Renumber one node at a time, because another node may take this id in the same round of
    // probes.
    let _one_at_a_time = core.renumbering.lock().await;
    let nodes = core.registered().await.map(|(_, nodes)| nodes);
    let nodes = nodes.unwrap_or_default();
    let is_unchanged = nodes.iter().any(|(id, now)| *id == node && now == row);
    let is_formatted = |(id, other): &(NodeId, NodeRow)| {
        *id == to && (other.incarnation.is_some() || other.lost.is_some())
    };
    if is_unchanged && !nodes.iter().any(is_formatted) {
        let renumbered = core.decide(Command::RenumberNode { node, to }).await;
        tracing::info!(addr = row.addr, %to, ?renumbered, "a node is newer than the metadata");
    }
}

fn wrong(problem: DiskProblem, cause: &LossCause) -> ProbeError {
    let directory = match cause {
        LossCause::Empty => WrongDirectory::Empty,
        // The node was unreachable for so long that it was declared lost. Its own directory would
        // have been accepted again, so this must be a new directory.
        LossCause::Silent => WrongDirectory::New,
        _ => WrongDirectory::Other,
    };
    ProbeError::WrongIdentity(problem, Some(directory))
}

/// Returns the reason why a node cannot be used, although its directory is the right one.
fn is_usable(known: &Known, status: &NodeStatus) -> Result<(), ProbeError> {
    if let Some(reason) = &status.poisoned {
        return Err(ProbeError::Disk(format!("it serves reads only: {reason}")));
    }
    if status.disk_wait_ms >= HUNG_DISK.as_millis() as u64 {
        let seconds = status.disk_wait_ms / 1000;
        return Err(ProbeError::Disk(format!(
            "its disk hangs: an operation has not ended for {seconds} s"
        )));
    }
    let obeyed = status.identity.map(|identity| identity.generation);
    obeyed
        .map_or(Ok(()), |obeyed| obeys_no_newer(known.generation, obeyed))
        .map_err(ProbeError::Unhealthy)
}

/// Returns an error if the node has seen a newer generation of the metadata than this
/// coordinator's.
fn obeys_no_newer(generation: u64, obeyed: u64) -> Result<(), String> {
    if obeyed <= generation {
        return Ok(());
    }
    Err(format!(
        "it obeys generation {obeyed} of the metadata and this coordinator has generation \
        {generation}: the metadata was \
         restored elsewhere, stop this coordinator"
    ))
}

/// Brings the node's disk header up to date, in a separate task. Waits for that task only as long
/// as for a probe.
async fn write_disk_header(
    core: &Arc<Core>,
    known: &Known,
    store: &Arc<dyn ChunkStore>,
    status: &NodeStatus,
    found: Recognition,
) -> Result<(), String> {
    let joined = matches!(found, Recognition::Itself);
    let raised = status
        .identity
        .is_some_and(|identity| identity.generation == known.generation);
    if joined && raised && !regression_counter_is_due(core, known, status) {
        return Ok(());
    }
    // Start no second task, because the task of an earlier probe may still be waiting for the disk.
    let begun = !std::mem::replace(
        &mut core
            .probes
            .lock()
            .entry(known.id)
            .or_default()
            .is_writing_header,
        true,
    );
    let waiting = || Err("its directory could not be stamped yet: its disk is slow".to_string());
    if !begun {
        return if joined && raised { Ok(()) } else { waiting() };
    }

    let (core, known, store, identity) =
        (core.clone(), known.clone(), store.clone(), status.identity);
    let task = tokio::spawn(async move {
        let written = update_disk_header(&core, &known, &*store, identity, found).await;
        if let Some(probe) = core.probes.lock().get_mut(&known.id) {
            probe.is_writing_header = false;
        }
        written
    });

    match tokio::time::timeout(PROBE_TIMEOUT, task).await {
        Ok(Ok(written)) => written,
        Ok(Err(_)) => Err("stamping its directory was interrupted".into()),
        // Only the regression counter is still being written, and the node can be used meanwhile.
        Err(_) if joined && raised => Ok(()),
        Err(_) => waiting(),
    }
}

/// Brings the directory's disk header up to date: its identity, the generation of the metadata, and
/// its regression counter.
async fn update_disk_header(
    core: &Core,
    known: &Known,
    store: &dyn ChunkStore,
    identity: Option<NodeIdentity>,
    found: Recognition,
) -> Result<(), String> {
    let id = known.id;
    let identity = match identity {
        Some(identity) if identity.generation == known.generation => identity,
        before => {
            let formatted = store.format(known.cluster_id, known.generation, id).await;
            let identity = formatted
                .map_err(|error| format!("its directory could not be stamped: {error}"))?;
            if before.is_some() {
                tracing::info!(node = %id, generation = known.generation, "data node obeys the \
                restored metadata");
            }
            identity
        }
    };

    if found != Recognition::Itself {
        return join(core, id, identity.incarnation).await;
    }
    if let Err(error) = advance_regression_counter(core, known, store, identity).await {
        // The next probe shows which counter value the node has, and sends the missing value again.
        tracing::warn!(node = %id, error,
            "the data node has not stored its rollback counter, will retry");
    }

    core.probes
        .lock()
        .entry(id)
        .or_default()
        .counter_advanced_at = Some(core.clock.monotonic());
    Ok(())
}

fn regression_counter_is_due(core: &Core, known: &Known, status: &NodeStatus) -> bool {
    let Some(identity) = status.identity else {
        return false;
    };
    let last = core
        .probes
        .lock()
        .get(&known.id)
        .and_then(|probe| probe.counter_advanced_at);
    let elapsed = last.map(|last| core.clock.monotonic().saturating_sub(last));
    let restarted = identity.boot > known.row.boot;
    let mut every = core.settings.regression_counter_every;
    // Use the longer interval for idle stores only if the counter has advanced well after the last
    // change. The time of a change is noted when it is proposed, so a counter value from just after
    // that may be committed before the change. A regression could then remove the change without
    // being detected.
    let changed_at = (*core.changed_at.lock()).max(*core.leads_since.lock());
    if last > Some(changed_at + 2 * every)
        && known
            .row
            .regression_counter
            .is_stored(identity.regression_counter)
    {
        every = every.max(core.settings.idle_regression_counter_every);
    }
    restarted || elapsed.is_none_or(|elapsed| elapsed >= every)
}

/// Commits the next value of the regression counter and sends it to the node. If the previous value
/// never arrived, sends that value again instead.
async fn advance_regression_counter(
    core: &Core,
    known: &Known,
    store: &dyn ChunkStore,
    identity: NodeIdentity,
) -> Result<(), String> {
    let NodeIdentity {
        incarnation,
        boot,
        regression_counter: shown,
        ..
    } = identity;
    let record = |shown, next| async move {
        let command = Command::RecordRegressionCounter {
            node: known.id,
            incarnation,
            boot,
            shown,
            next,
        };
        match core.propose(command).await {
            Ok((_, Reply::Done)) => Ok(()),
            Ok((_, reply)) => Err(format!("the registry refused it: {reply:?}")),
            Err(error) => Err(error.to_string()),
        }
    };

    let mut given = known.row.regression_counter.last;
    if known.row.regression_counter.is_stored(shown) {
        given = RegressionCounter::next(shown.max(given), core.entropy.u64());
        record(shown, given).await?;
    }

    let stored = store
        .set_regression_counter(given)
        .await
        .map_err(|error| error.to_string())?
        .regression_counter;
    if stored != given {
        // Another coordinator has given the node a larger value. The next probe shows which of the
        // two coordinators is outdated.
        return Err(format!("it has witness {stored} already"));
    }

    record(given, given).await
}

/// The advice for a directory of another store. This store cannot know whether the other store has
/// further copies of its chunks.
const KEEP_IT: &str = "it may have the only copies of that store: keep it, and give this node \
    another directory";

fn registration(row: &NodeRow) -> Registration {
    if row.incarnation.is_some() {
        Registration::InUse
    } else if row.regression_counter.adopt {
        Registration::Adopting
    } else {
        Registration::New
    }
}

fn describe_missing_header(chunks: u64) -> String {
    format!("its directory contains {chunks} chunk files and no stamp; {KEEP_IT}")
}

async fn join(core: &Core, node: NodeId, incarnation: Incarnation) -> Result<(), String> {
    match core
        .propose(Command::RecordIncarnation { node, incarnation })
        .await
    {
        Ok((_, Reply::Done)) => {
            tracing::info!(%node, %incarnation, "data node joined");
            Ok(())
        }
        Ok((_, Reply::Blocked(blocker))) => {
            Err(refusals::describe(&blocker, &DiskNames::default()))
        }
        Ok((_, reply)) => Err(format!("the registry refused its incarnation: {reply:?}")),
        Err(error) => Err(error.to_string()),
    }
}

/// Accepts a lost node that responds again, so that its replicas are no longer treated as missing.
async fn take_back(core: &Core, known: &Known) {
    let Some(loss) = &known.row.lost else { return };
    let (node, incarnation) = (known.id, loss.was);
    match core
        .propose(Command::ReturnNode { node, incarnation })
        .await
    {
        Ok((_, Reply::Done)) => {
            tracing::info!(%node, "a data node is back, its replicas count again")
        }
        Ok((_, reply)) => {
            tracing::warn!(%node, ?reply,
                "a data node responds again, but the store has refused to use it; `kvfs status` \
                 shows why")
        }
        Err(error) => {
            tracing::warn!(%node, %error,
                "a data node responds again, but its return could not be recorded yet, will retry")
        }
    }
}

/// Accepts the directory of a node whose disk was replaced after the backup from which the metadata
/// was restored. The files in it count as replicas once an inventory check has compared them with
/// the records and verified them. Runs in a separate task, because the disk may hang.
fn accept_replacement(
    core: &Arc<Core>,
    known: &Known,
    store: &Arc<dyn ChunkStore>,
    status: &NodeStatus,
) {
    let mut probes = core.probes.lock();
    if std::mem::replace(
        &mut probes.entry(known.id).or_default().is_writing_header,
        true,
    ) {
        return;
    }
    drop(probes);
    let (core, known, store, status) = (core.clone(), known.clone(), store.clone(), status.clone());
    tokio::spawn(async move {
        let node = known.id;
        let accepted = match take_in(&known, &*store, &status, |_| true).await {
            Ok(incarnation) => {
                let replace = Command::ReplaceNode { node, incarnation };
                let replaced = core.propose(replace).await;
                replaced.map(drop).map_err(|error| error.to_string())
            }
            Err(error) => Err(error),
        };
        match accepted {
            Ok(()) => tracing::info!(%node, "accepted a directory that is newer than the metadata"),
            Err(error) => {
                tracing::warn!(%node, error,
                    "failed to accept the directory of a data node, will retry")
            }
        }
        if let Some(probe) = core.probes.lock().get_mut(&node) {
            probe.is_writing_header = false;
        }
    });
}

pub(crate) async fn lose(core: &Core, known: &Known, cause: LossCause) {
    let Known { id, row, .. } = known;
    let Some(incarnation) = row.incarnation else {
        return;
    };
    tracing::error!(node = %id, addr = row.addr, %cause,
        "the directory of a data node is lost, so its replicas count as missing; `kvfs status` \
         shows the repair");
    if let Err(error) = core
        .propose(Command::LoseNode {
            node: *id,
            incarnation,
            cause,
        })
        .await
    {
        tracing::warn!(node = %id, %error, "failed to record the lost directory, will retry");
    }
}

/// Writes a disk header for the node `known` into the directory behind `store`. Returns the
/// directory's new incarnation.
///
/// Refuses the directory of another cluster or of another `registered` node.
pub(crate) async fn take_in(
    known: &Known,
    store: &dyn ChunkStore,
    status: &NodeStatus,
    registered: impl Fn(&NodeIdentity) -> bool,
) -> Result<Incarnation, String> {
    let Known {
        cluster_id,
        generation,
        id,
        row,
    } = known;
    let (cluster_id, generation, id) = (*cluster_id, *generation, *id);
    if let Some(reason) = &status.poisoned {
        return Err(format!(
            "it serves reads only, {reason}; start it on a good disk first, and keep this one \
            until the data is safe"
        ));
    }

    let Some(found) = status.identity else {
        // The directory may have lost only its disk header, so keep its files. An inventory check
        // later finds those that the metadata still refers to.
        let disk_header = DiskHeaderUpdate {
            cluster_id,
            generation,
            node: id,
            was: None,
            boot: row.boot,
        };
        return store
            .update_disk_header(disk_header)
            .await
            .map(|identity| identity.incarnation)
            .map_err(|error| error.to_string());
    };

    if found.cluster_id != cluster_id {
        let cause = LossCause::OtherCluster {
            cluster_id: found.cluster_id,
        };
        return Err(format!("{cause}; {KEEP_IT}"));
    }

    if found.node != id && registered(&found) {
        let cause = LossCause::OtherNode { node: found.node };
        return Err(format!(
            "{cause}; `kvfs node move` tells where that node is now. Otherwise keep that \
            directory, and give this node another one"
        ));
    }

    // Accept the directory even if its incarnation was never registered, because it may be an older
    // disk of this node.
    let disk_header = DiskHeaderUpdate {
        cluster_id,
        generation,
        node: id,
        was: Some(found.incarnation),
        boot: row.boot,
    };

    store
        .update_disk_header(disk_header)
        .await
        .map(|identity| identity.incarnation)
        .map_err(|error| error.to_string())
}
