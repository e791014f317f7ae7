//! Lets nodes create the missing files of *units* (chunks and stripes), and records them.
//!
//! The leader opens a *lease*, like a gateway, which keeps new files from being deleted until they
//! are recorded. It tells the node that should have a file where the other files are, and that node
//! fetches the file (`datapath::fetch`). Then the leader records (*confirms*) the new files. No
//! data passes through the leader, so the speed grows with the number of disks. Nothing is deleted
//! here, so each step can be interrupted and repeated.
//!
//! If a node cannot reach the others, the leader *relays* the file: it
//! reads the sources itself, and writes the file to the node. A node that has no memory for a
//! further file says that it is busy, and the leader asks it again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::chunk_store::fetch::{Fetch, FetchError, Fetched, MAX_FETCHES, SourceFile};
use api::{ChunkError, ChunkStore, MetaError, Stored};
use domain::NodeId;
use domain::change::{BadCopy, Change, LateReplica, ShardAt};
use domain::layout::Layout;
use domain::record::{ShardRow, UnitRow};
use domain::repair::Rank;
use domain::sentences::name_disks;
use domain::stripe::ClassUnit;
use domain::view::{ClusterView, Health, NodeView};
use futures_util::future::join_all;
use meta::objects::MAX_CONFIRM;
use meta::query;
use tokio::sync::Semaphore;
use tokio::time::error::Elapsed;

use crate::core::Core;
use crate::lease::{change_and_close, change_under_lease, open_lease};

/// Time limit for copying one file. It applies to the node's attempt, and again to the leader's own
/// attempt.
const FILE_WITHIN: Duration = Duration::from_secs(25);
/// Time after which no further file of a batch is started. Together with `FILE_WITHIN`, it must
/// stay below the timeout of the lease, which is not renewed.
const BATCH_WITHIN: Duration = Duration::from_secs(20);
/// After a node has failed to fetch a file, the leader relays that node's files for this long.
const RELAY_FOR: Duration = Duration::from_secs(60);
/// Pause before a node that was busy is asked again.
const BUSY_PAUSE: Duration = Duration::from_millis(100);
/// Number of small files that count as one towards the concurrency of a disk. Small files that
/// arrive together share one sync, which costs more than all their other work.
const SMALL_PER_FILE: u32 = 4;

/// Files to create for a chunk or stripe.
pub(crate) struct Task {
    pub at: ClassUnit,
    pub row: UnitRow,
    /// Log index of the tables from which the record was read.
    pub seen: u64,
    /// Indexes of files, and the nodes that get them.
    pub targets: Vec<(u8, NodeId)>,
}

/// The result of a task.
pub(crate) struct Done {
    pub at: ClassUnit,
    /// Number of files that were created, or the reason why none was.
    pub files: Result<u64, String>,
    /// The bytes that were read or written, by disk.
    pub load: Vec<(NodeId, u64)>,
}

impl Task {
    /// Returns the disks that are read or written for each file, if no read fails.
    pub fn disks(&self, view: &ClusterView, layout: &Layout) -> Vec<NodeId> {
        let of = |(index, node): &(u8, NodeId)| {
            disks(&order_for(&self.row, *index, view, layout), *node)
        };
        self.targets.iter().flat_map(of).collect()
    }
}

/// Returns the instruction for fetching a file. The order of the sources depends on the file's id,
/// so that all disks share the reads.
pub(crate) fn order_for(row: &UnitRow, index: u8, view: &ClusterView, layout: &Layout) -> Fetch {
    let turn = turn_of(&row.files[usize::from(index)]);
    let source = |file: &ShardRow| source_for(file, turn, view, layout);
    let files: Vec<_> = row.files.iter().map(source).collect();
    let others = (0..=u8::MAX)
        .take(files.len())
        .filter(|other| *other != index);
    let mut others = rotated(others.collect(), turn);
    others.sort_by_key(|shard| {
        files[usize::from(*shard)]
            .counted
            .first()
            .is_none_or(is_unreachable)
    });
    Fetch {
        scheme: row.scheme,
        files,
        index,
        others,
        file_bytes: row.file_bytes,
    }
}

/// Returns the node that [`order_for`] would name first for this file.
pub(crate) fn first_source(
    file: &ShardRow,
    view: &ClusterView,
    layout: &Layout,
) -> Option<NodeView> {
    source_for(file, turn_of(file), view, layout)
        .counted
        .into_iter()
        .next()
}

/// Returns a number that spreads the reads of different files over the nodes.
fn turn_of(file: &ShardRow) -> usize {
    file.id.as_bytes()[30].into()
}

fn source_for(file: &ShardRow, turn: usize, view: &ClusterView, layout: &Layout) -> SourceFile {
    let nodes = |is_counted: bool| {
        let replicas = file.replicas.iter();
        let replicas = replicas.filter(|copy| layout.counts(copy) == is_counted);
        let nodes = replicas.filter_map(|copy| view.node(copy.node).cloned());
        let mut nodes = rotated(nodes.collect(), turn);
        nodes.sort_by_key(is_unreachable);
        nodes
    };
    SourceFile {
        id: file.id,
        crc: file.crc,
        counted: nodes(true),
        doubtful: nodes(false),
    }
}

fn is_unreachable(node: &NodeView) -> bool {
    node.health != Health::Up
}

fn rotated<T>(mut items: Vec<T>, turn: usize) -> Vec<T> {
    let first = turn.checked_rem(items.len()).unwrap_or(0);
    items.rotate_left(first);
    items
}

/// Returns the disks that a fetch reads or writes, if no read fails.
fn disks(order: &Fetch, target: NodeId) -> BTreeSet<NodeId> {
    let first = |index: &u8| Some(order.files[usize::from(*index)].counted.first()?.id);
    let shards = order.others.iter().filter_map(first);
    let sources = match first(&order.index) {
        Some(source) => vec![source],
        None => shards
            .take(order.scheme.map_or(0, |scheme| scheme.data()))
            .collect(),
    };
    sources.into_iter().chain([target]).collect()
}

/// Executes tasks under one lease, and records the new files. Returns a result for each task
/// that was started.
pub(crate) async fn copy(
    core: &Core,
    layout: &Layout,
    tasks: Vec<Task>,
) -> Result<Vec<Done>, MetaError> {
    let is_complete = |task: &Task| task.row.chunk_health.rank == Some(Rank::Misplaced);
    let at_a_time = if tasks.iter().all(is_complete) {
        core.settings.rebalance_concurrency
    } else {
        core.settings.repair_concurrency
    };
    // Open the lease before the first write. The new files have no record until they are confirmed,
    // and only the lease keeps them from being deleted as leftovers.
    let lease = open_lease(core).await?;
    let permits = |node: &domain::layout::LayoutNode| {
        let store = core.background_store(node.id);
        let is_local = store.is_some_and(|store| store.is_local());
        (node.id, DiskPermits::new(at_a_time, is_local))
    };
    let view = core.view.get();
    let batch = Batch {
        core,
        layout,
        view,
        begun: core.clock.monotonic(),
        disks: layout.nodes().iter().map(permits).collect(),
        relays: Semaphore::new(at_a_time),
    };
    let results = join_all(tasks.iter().map(|task| batch.execute(task))).await;

    let mut done = Vec::new();
    let mut late = Vec::new();
    let mut reports = Vec::new();
    let mut bytes = 0;
    for (task, created) in tasks.iter().zip(results) {
        if !created.has_begun {
            continue;
        }
        let (class, unit) = task.at;
        let seen = task.seen;
        let copies = created.bad;
        if !copies.is_empty() {
            reports.push(Change::Report {
                class,
                unit,
                seen,
                copies,
            });
        }
        let files = match created.problem {
            Some(problem) if created.replicas.is_empty() => Err(problem),
            _ => Ok(created.replicas.len() as u64),
        };
        late.extend(created.replicas);
        bytes += created.bytes;
        let at = task.at;
        let load = created.load;
        done.push(Done { at, files, load });
    }

    // Send the reports of bad replicas first. A confirmation changes the unit's replicas, and the
    // state machine ignores a report if the replicas have changed since the record was read.
    let confirm = |late: &[LateReplica]| Change::Confirm {
        late: late.to_vec(),
    };
    let mut changes = reports.clone();
    changes.extend(late.chunks(MAX_CONFIRM).map(confirm));
    change_and_close(core, lease, changes).await?;
    report_again(core, reports).await?;

    let now = core.clock.monotonic();
    core.repair.lock().copied(now, late.len() as u64, bytes);
    Ok(done)
}

/// Repeats the reports of bad replicas that the records still list as good. The state machine
/// ignores a report if the record has changed since it was read. That happens if a concurrent
/// inventory check finds the new files on a disk and records them first.
async fn report_again(core: &Core, mut reports: Vec<Change>) -> Result<(), MetaError> {
    while !reports.is_empty() {
        let tables = core.read().await?;
        let now = tables.index();
        let layout = core.layout(&tables)?;
        let mut ignored = Vec::new();
        for mut report in reports {
            if let Change::Report {
                class,
                unit,
                seen,
                copies,
            } = &mut report
                && let Some(row) = query::unit(&tables, (*class, *unit))?
            {
                let still_counts = |bad: &BadCopy| {
                    let mut counted = row.replicas().filter(|(_, _, copy)| layout.counts(copy));
                    counted.any(|(shard, _, copy)| (shard, copy.node) == (bad.shard, bad.node))
                };
                copies.retain(still_counts);
                *seen = now;
                if !copies.is_empty() {
                    ignored.push(report);
                }
            }
        }
        drop(tables);
        reports = ignored;
        change_under_lease(core, reports.clone()).await?;
    }
    Ok(())
}

/// The shared state of the tasks under one lease.
struct Batch<'a> {
    core: &'a Core,
    layout: &'a Layout,
    view: std::sync::Arc<ClusterView>,
    begun: Duration,
    /// Permits to write a file, for each disk.
    disks: BTreeMap<NodeId, DiskPermits>,
    /// Permits for files that pass through the memory of the leader.
    relays: Semaphore,
}

/// Limits the files that are written to one disk at the same time.
struct DiskPermits {
    permits: Semaphore,
    /// The permits that a small file takes. Other files take [`SMALL_PER_FILE`].
    of_small_file: u32,
}

impl DiskPermits {
    /// Allows `at_a_time` files. A disk in this process takes more small files, up to the limit of
    /// its node. A remote disk does not, because each of its files needs several connections.
    fn new(at_a_time: usize, is_local: bool) -> Self {
        let permits = at_a_time.min(MAX_FETCHES) * SMALL_PER_FILE as usize;
        Self {
            permits: Semaphore::new(permits),
            of_small_file: if is_local {
                permits.div_ceil(MAX_FETCHES) as u32
            } else {
                SMALL_PER_FILE
            },
        }
    }

    /// Returns the permits that a file of this length takes.
    fn cost(&self, bytes: u32) -> u32 {
        if bytes as usize <= api::frames::MAX_CHUNK_BYTES {
            self.of_small_file
        } else {
            SMALL_PER_FILE
        }
    }
}

/// New files of a unit.
#[derive(Default)]
struct Created {
    has_begun: bool,
    replicas: Vec<LateReplica>,
    /// Bytes that were written.
    bytes: u64,
    load: Vec<(NodeId, u64)>,
    /// Replicas that the record lists as good, and that turned out to be absent or damaged.
    bad: Vec<BadCopy>,
    /// The reason why a file was not created. The unit then stays in the repair queue.
    problem: Option<String>,
}

impl Batch<'_> {
    /// Creates the missing files of a unit.
    async fn execute(&self, task: &Task) -> Created {
        let mut created = Created::default();
        for &(index, node) in &task.targets {
            let order = order_for(&task.row, index, &self.view, self.layout);
            let disks = disks(&order, node);
            // Only the target disk needs a permit. The size of the batch already limits the reads
            // of each source.
            let Some(disk) = self.disks.get(&node) else {
                continue;
            };
            let cost = disk.cost(task.row.file_bytes);
            let _permit = disk.permits.acquire_many(cost).await;
            // Check the deadline only now, because the wait for the permit can be long, and a file
            // that starts too late could outlast the lease.
            if self.is_over() {
                break;
            }
            let Some(store) = self.core.background_store(node) else {
                created.has_begun = true;
                continue;
            };
            let Some(outcome) = self.create(node, &*store, &task.row, &order).await else {
                break;
            };
            created.has_begun = true;
            let Ok((fetched, bytes)) = outcome else {
                created.problem = Some(format!("not done within {FILE_WITHIN:?}"));
                break;
            };
            created.add_bad(&task.row, &fetched);
            match fetched.stored {
                Ok(Stored { incarnation, .. }) => {
                    let (class, unit) = task.at;
                    let shard = ShardAt { class, unit, index };
                    created.replicas.push(LateReplica {
                        shard,
                        node,
                        incarnation,
                    });
                    created.bytes += bytes;
                    created.load.extend(disks.iter().map(|disk| (*disk, bytes)));
                }
                Err(FetchError::Refused(error)) => {
                    let now = self.core.clock.monotonic();
                    self.core.repair.lock().refused.insert(node, now);
                    let name = self
                        .core
                        .disk_name(node)
                        .unwrap_or_else(|| format!("node {node}"));
                    created.problem = Some(format!("{name}: {error}"));
                }
                Err(error) => {
                    // The response of a data node has only text, with the address of the source.
                    let names = self.core.disk_names();
                    created.problem = Some(name_disks(&error.to_string(), &names));
                    break;
                }
            }
        }
        created
    }

    fn is_over(&self) -> bool {
        self.core.clock.monotonic().saturating_sub(self.begun) >= BATCH_WITHIN
    }

    /// Creates one file, and returns the result with the bytes that were copied.
    ///
    /// Returns `None` if the node or the leader had no free memory for the file before the batch
    /// ended. That does not count as a failure, so the next batch tries the file again without a
    /// delay.
    async fn create(
        &self,
        node: NodeId,
        store: &dyn ChunkStore,
        row: &UnitRow,
        order: &Fetch,
    ) -> Option<Result<(Fetched, u64), Elapsed>> {
        let bytes = u64::from(row.file_bytes);
        while !self.is_over() {
            let attempt = async {
                // A node that was unreachable for a while may have the file already.
                if let Some(stored) = find(store, &row.files[usize::from(order.index)]).await {
                    let found = Fetched {
                        stored: Ok(stored),
                        bad: Vec::new(),
                    };
                    return Some((found, 0));
                }
                Some((self.fetch(node, store, order, bytes).await?, bytes))
            };
            match tokio::time::timeout(FILE_WITHIN, attempt).await.transpose() {
                None => tokio::time::sleep(BUSY_PAUSE).await,
                outcome => return outcome,
            }
        }
        None
    }

    /// Lets a node fetch a file of this many `bytes`, or else reads and writes it here. Returns
    /// `None` if the process that should do so is busy with other files.
    async fn fetch(
        &self,
        node: NodeId,
        store: &dyn ChunkStore,
        order: &Fetch,
        bytes: u64,
    ) -> Option<Fetched> {
        let now = self.core.clock.monotonic();
        let since = self.core.repair.lock().relayed.get(&node).copied();
        let mut problem = None;
        if since.is_none_or(|since| now.saturating_sub(since) >= RELAY_FOR) {
            problem = Some(match store.fetch(order).await {
                Ok(Fetched {
                    stored: Err(FetchError::CutOff(problem)),
                    ..
                }) => problem,
                Ok(fetched) => return Some(fetched),
                Err(ChunkError::Busy) => return None,
                Err(error) => error.to_string(),
            });
        }

        let _permit = self.relays.acquire().await;
        let memory = &self.core.settings.background_memory;
        // This is the last resort, so wait for a slow disk in this process as long as possible.
        let fetched = datapath::fetch(&*self.core.connect, store, order, memory, None)
            .await
            .ok()?;
        if fetched.stored.is_ok() {
            let mut repair = self.core.repair.lock();
            repair.report.relayed_bytes += bytes;
            if let Some(problem) = problem
                && repair.relayed.insert(node, now).is_none()
                && !store.is_local()
            {
                tracing::warn!(%node, problem,
                    "a data node could not fetch a file from another node, so its repairs pass \
                     through the leader for a minute; check the network between the servers");
            }
        }
        Some(fetched)
    }
}

impl Created {
    fn add_bad(&mut self, row: &UnitRow, fetched: &Fetched) {
        for (shard, _, replica) in row.replicas() {
            let is_it = |bad: &&(u8, NodeId, _)| (bad.0, bad.1) == (shard, replica.node);
            let bad = fetched.bad.iter().find(is_it).map(|(.., cause)| BadCopy {
                shard,
                node: replica.node,
                incarnation: replica.incarnation,
                cause: *cause,
            });
            self.bad.extend(bad);
        }
    }
}

/// Checks whether a node already has an intact copy of the file. If so, returns the same response
/// as a put would.
async fn find(store: &dyn ChunkStore, file: &ShardRow) -> Option<Stored> {
    // A delete must present the file's newest token. `touch` generates a new one, so a delete that
    // was planned earlier is refused.
    let stored = store.touch(file.id).await.ok()?;
    store.verify(file.id, true).await.ok()?;
    Some(stored)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_files_share_syncs_within_the_limit_of_the_node() {
        for (at_a_time, is_local, bytes, expected) in [
            (8, true, 2048, 32),
            (8, true, 4 << 20, 8),
            (8, false, 2048, 8),
            (1, true, 2048, 4),
            (9, true, 2048, 18),
            (32, true, 2048, 32),
        ] {
            let disk = DiskPermits::new(at_a_time, is_local);
            let files = disk.permits.available_permits() / disk.cost(bytes) as usize;
            assert_eq!(files, expected, "{at_a_time}, {is_local}, {bytes}");
        }
    }
}
