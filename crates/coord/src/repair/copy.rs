//! Creates the missing files of chunks and stripes, and records them.
//!
//! The leader does this like a gateway: under a lease, it reads a good replica, or enough shards to
//! compute the missing ones, writes them to other nodes, and confirms them. Nothing is deleted
//! here, so each step can be interrupted and repeated. Everything that is read is compared with its
//! id, so a bad source does no harm. It is reported, and repaired next.

use std::time::Duration;

use api::{ChunkError, ChunkStore, MetaError, Stored};
use bytes::Bytes;
use domain::change::{BadCopy, Change, LateReplica, ShardAt};
use domain::layout::Layout;
use domain::record::{Replica, ShardRow, UnitRow};
use domain::repair::Rank;
use domain::stripe::ClassUnit;
use domain::{NodeId, Scheme};
use erasure::Codec;
use futures_util::{StreamExt, stream};
use meta::objects::MAX_CONFIRM;
use meta::query;
use parking_lot::Mutex;

use crate::core::Core;
use crate::lease::{change_and_close, change_under_lease, open_lease};
use crate::verify::bad_copy;

/// Time limit for a unit.
const UNIT_WITHIN: Duration = Duration::from_secs(10);

/// Time after which no further unit of a batch is started. With the limit for a unit, this is less
/// than the timeout of the lease.
const BATCH_WITHIN: Duration = Duration::from_secs(30);

/// Files to create for a chunk or stripe.
pub(crate) struct Task {
    pub at: ClassUnit,
    pub row: UnitRow,
    /// Log index of the tables that contain the row.
    pub seen: u64,
    /// Indexes of files, and the nodes that get them.
    pub targets: Vec<(u8, NodeId)>,
}

/// The result of a task.
pub(crate) struct Done {
    pub at: ClassUnit,
    /// Number of files that were created, or the reason why none was.
    pub files: Result<u64, String>,
    /// Bytes that were sent.
    pub bytes: u64,
}

/// Carries out tasks under one lease, and records the new files. Returns a result for each task
/// that was started.
pub(crate) async fn copy(
    core: &Core,
    layout: &Layout,
    tasks: Vec<Task>,
) -> Result<Vec<Done>, MetaError> {
    let is_complete = |task: &Task| task.row.standing.rank == Some(Rank::Misplaced);
    let at_a_time = if tasks.iter().all(is_complete) {
        core.settings.rebalance_concurrency
    } else {
        core.settings.repair_concurrency
    };
    let lease = open_lease(core).await?;
    let begun = core.clock.monotonic();
    let in_time = || core.clock.monotonic().saturating_sub(begun) < BATCH_WITHIN;
    let mut results = stream::iter(tasks)
        .map(|task| async move {
            if !in_time() {
                return None;
            }
            let sources = Sources::new(core, layout, &task);
            let created = tokio::time::timeout(UNIT_WITHIN, carry_out(&sources, &task)).await;
            let late = || Err(format!("not done within {UNIT_WITHIN:?}"));
            Some((
                task.at,
                created.unwrap_or_else(|_| late()),
                sources.report(&task),
            ))
        })
        .buffer_unordered(at_a_time);

    let (mut done, mut late, mut reports) = (Vec::new(), Vec::new(), Vec::new());
    while let Some(result) = results.next().await {
        let Some((at, created, report)) = result else {
            continue;
        };
        reports.extend(report);
        let bytes = created.as_ref().map_or(0, |created| created.bytes);
        let files = created.map(|created| {
            let count = created.replicas.len() as u64;
            late.extend(created.replicas);
            count
        });
        done.push(Done { at, files, bytes });
    }
    drop(results);

    // A report is ignored if the replicas have changed, so the new ones come afterwards.
    let confirm = |late: &[LateReplica]| Change::Confirm {
        late: late.to_vec(),
    };
    let mut changes = reports.clone();
    changes.extend(late.chunks(MAX_CONFIRM).map(confirm));
    change_and_close(core, lease, changes).await?;
    report_again(core, reports).await?;

    let (now, bytes) = (core.clock.monotonic(), done.iter().map(|done| done.bytes));
    let mut repair = core.repair.lock();
    repair.copied(now, late.len() as u64, bytes.sum());
    drop(repair);
    Ok(done)
}

/// Reports bad replicas again that still count, because something else has changed their record
/// since it was read. An audit does this when it finds the new files.
async fn report_again(core: &Core, mut reports: Vec<Change>) -> Result<(), MetaError> {
    while !reports.is_empty() {
        let tables = core.read().await?;
        let (now, layout) = (tables.index(), core.layout(&tables)?);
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

/// New files of a unit.
struct Created {
    replicas: Vec<LateReplica>,
    /// Bytes that were sent.
    bytes: u64,
}

/// Creates the missing files of a unit. If only some of them can be created, the others stay in the
/// queue.
async fn carry_out(sources: &Sources<'_>, task: &Task) -> Result<Created, String> {
    let (core, (class, unit)) = (sources.core, task.at);
    let mut created = Created {
        replicas: Vec::new(),
        bytes: 0,
    };
    let mut problem = None;
    let mut files: Option<Vec<Option<Bytes>>> = None;
    for &(index, node) in &task.targets {
        let file = &task.row.files[usize::from(index)];
        let Some(store) = core.background_store(node) else {
            continue;
        };

        // A node that was away may have the file already.
        let mut stored = find(&*store, file).await;
        if stored.is_none() {
            let bytes = match &files {
                Some(files) => files[usize::from(index)].clone(),
                None => {
                    let read = sources.read_files(&task.targets).await?;
                    files.insert(read)[usize::from(index)].clone()
                }
            };
            let bytes = bytes.ok_or("a file could not be computed")?;
            match store.put(file.id, file.crc, bytes).await {
                Ok(answer) => {
                    created.bytes += u64::from(task.row.file_bytes);
                    stored = Some(answer);
                }
                Err(error) => {
                    let now = core.clock.monotonic();
                    core.repair.lock().refused.insert(node, now);
                    problem = Some(format!("node {node}: {error}"));
                }
            }
        }
        created.replicas.extend(stored.map(|stored| LateReplica {
            shard: ShardAt { class, unit, index },
            node,
            incarnation: stored.incarnation,
        }));
    }
    match problem {
        Some(problem) if created.replicas.is_empty() => Err(problem),
        _ => Ok(created),
    }
}

/// Returns the answer of a node that has the file already, and intact.
async fn find(store: &dyn ChunkStore, file: &ShardRow) -> Option<Stored> {
    // The touch draws a new token, so a delete that was planned earlier is refused.
    let stored = store.touch(file.id).await.ok()?;
    store.verify(file.id, true).await.ok()?;
    Some(stored)
}

/// The replicas from which the files of a unit are created.
struct Sources<'a> {
    core: &'a Core,
    layout: &'a Layout,
    row: &'a UnitRow,
    /// Replicas that the record counts, and that turned out to be absent or damaged.
    bad: Mutex<Vec<BadCopy>>,
}

impl<'a> Sources<'a> {
    fn new(core: &'a Core, layout: &'a Layout, task: &'a Task) -> Self {
        Self {
            core,
            layout,
            row: &task.row,
            bad: Mutex::default(),
        }
    }

    /// Returns the report about bad replicas, if there are any.
    fn report(self, task: &Task) -> Option<Change> {
        let (class, unit) = task.at;
        let copies = self.bad.into_inner();
        (!copies.is_empty()).then_some(Change::Report {
            class,
            unit,
            seen: task.seen,
            copies,
        })
    }

    /// Returns the contents of the files that `targets` need, by index.
    async fn read_files(&self, targets: &[(u8, NodeId)]) -> Result<Vec<Option<Bytes>>, String> {
        match self.row.scheme {
            None => Ok(vec![Some(self.read(0).await?)]),
            Some(scheme) => self.read_shards(scheme, targets).await,
        }
    }

    /// Reads a file from the first node that has it intact. Replicas that count are tried first,
    /// and then the others, which may be slow to fail.
    async fn read(&self, index: u8) -> Result<Bytes, String> {
        match self.read_from(index, true).await {
            Ok(bytes) => Ok(bytes),
            Err(_) => self.read_from(index, false).await,
        }
    }

    /// Reads a file from the nodes whose replica counts, or from the others.
    async fn read_from(&self, index: u8, counted: bool) -> Result<Bytes, String> {
        let file = &self.row.files[usize::from(index)];
        let mut problem = "no node with a copy can be reached".to_string();
        let is_source = |replica: &&Replica| self.layout.counts(replica) == counted;
        for source in file.replicas.iter().filter(is_source) {
            let Some(store) = self.core.source(source.node) else {
                continue;
            };
            let error = match store.get(file.id, Some(file.crc)).await {
                Ok(bytes) if file.id.names(&bytes) => return Ok(bytes),
                Ok(_) => ChunkError::Damaged { id: file.id },
                Err(error) => error,
            };
            problem = format!("node {}: {error}", source.node);
            if counted {
                self.bad.lock().extend(bad_copy(index, source, &error));
            }
        }
        Err(problem)
    }

    /// Returns the shards that `targets` need, by index. Computes those that cannot be read.
    async fn read_shards(
        &self,
        scheme: Scheme,
        targets: &[(u8, NodeId)],
    ) -> Result<Vec<Option<Bytes>>, String> {
        let needed = scheme.data();
        let (mut found, mut problem) = (0, String::new());
        let mut shards: Vec<Option<Vec<u8>>> = vec![None; self.row.files.len()];
        for counted in [true, false] {
            // Read as many at once as are needed, and others only if some of these fail.
            let missing = (0..=u8::MAX)
                .zip(&shards)
                .filter(|(_, shard)| shard.is_none());
            let missing: Vec<u8> = missing.map(|(index, _)| index).collect();
            let mut reads = stream::iter(missing)
                .map(|index| async move { (index, self.read_from(index, counted).await) })
                .buffered(needed - found);
            while found < needed
                && let Some((index, read)) = reads.next().await
            {
                match read {
                    Ok(read) => {
                        shards[usize::from(index)] = Some(read.to_vec());
                        found += 1;
                    }
                    Err(error) => problem = error,
                }
            }
            if found == needed {
                break;
            }
        }
        if found < needed {
            return Err(format!("{found} of {needed} shards can be read; {problem}"));
        }

        let codec = Codec::new(needed, scheme.parity()).map_err(|error| error.to_string())?;
        codec
            .reconstruct(&mut shards)
            .map_err(|error| error.to_string())?;
        for (index, _) in targets {
            let index = usize::from(*index);
            let bytes = shards[index].as_deref().unwrap_or_default();
            if !self.row.files[index].id.names(bytes) {
                return Err(format!("the computed shard {index} does not match its id"));
            }
        }
        Ok(shards
            .into_iter()
            .map(|bytes| bytes.map(Bytes::from))
            .collect())
    }
}
