//! Compares the metadata record of each chunk and stripe with the files on the data nodes.

use std::collections::{BTreeMap, BTreeSet};

use domain::record::{Replica, ReplicaState};
use domain::stripe::{self, Unit};
use domain::{ChunkId, ClassId, NodeId};
use serde::Serialize;

use crate::records::Records;
use crate::{FsckError, Nodes};

/// Number of problems that are described. Further ones are only counted.
const MAX_PROBLEMS: usize = 100;

/// The state of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// Every chunk and stripe has all its replicas and shards.
    Complete,
    /// The disks lack nothing, but some objects are only in the store from which they move in.
    Moving,
    /// Every object can be read, but replicas or shards are missing.
    Reduced,
    /// Some objects cannot be read.
    Unreadable,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The overall state. It reflects only objects that are unreadable or elsewhere, and missing
    /// replicas or shards, and not problems such as orphan files.
    pub verdict: Verdict,
    /// Number of chunks with references.
    pub chunks: u64,
    /// Number of stripes with references.
    pub stripes: u64,
    /// Number of files whose bytes match their id.
    pub good_files: u64,
    /// Number of files whose bytes do not match their id, or that cannot be read.
    pub damaged_files: u64,
    /// Number of files that no record places on their node.
    #[serde(rename = "unrecorded_files")]
    pub orphan_files: u64,
    /// Number of missing replicas and shards.
    pub missing: u64,
    /// Number of replicas that a record lists as good, but whose file is absent or damaged.
    pub false_records: u64,
    /// Number of chunks and stripes with a wrong reference count, plus the buckets and accounts
    /// with a wrong usage.
    pub wrong_counts: u64,
    /// Objects that cannot be read.
    pub unreadable: Vec<String>,
    /// Number of objects and versions whose bytes are only in the store from which they move in.
    pub remote_objects: u64,
    /// Nodes of the store whose directory was not given. Their replicas count as missing.
    pub nodes_not_given: Vec<String>,
    /// Descriptions of the first problems.
    pub problems: Vec<String>,
}

/// Compares all records with all files. Changes nothing.
pub fn check(records: &Records, nodes: &Nodes) -> Result<Report, FsckError> {
    let mut check = Check::new(records, nodes);
    for first in 0..=255 {
        let files = check.read_files(first)?;
        check.find_orphans(&files);
        check.check_chunks(first, &files);
    }
    check.check_stripes();
    check.check_counts();
    Ok(check.finish())
}

/// Files whose ids begin with the same byte, and whether their bytes are right.
type Files = BTreeMap<(ChunkId, NodeId), bool>;

/// The files of one node.
type Part = Vec<((ChunkId, NodeId), bool)>;

struct Check<'a> {
    records: &'a Records,
    nodes: &'a Nodes,
    /// The nodes on which records place shards, by the id of their file.
    shards: BTreeMap<ChunkId, BTreeSet<NodeId>>,
    /// The nodes that have a good file of a shard.
    good_shards: BTreeMap<ChunkId, BTreeSet<NodeId>>,
    /// Chunks and stripes of removed objects.
    removed: BTreeSet<(ClassId, Unit)>,
    unreadable: BTreeSet<(ClassId, Unit)>,
    report: Report,
}

impl<'a> Check<'a> {
    fn new(records: &'a Records, nodes: &'a Nodes) -> Self {
        let mut shards: BTreeMap<ChunkId, BTreeSet<NodeId>> = BTreeMap::new();
        for shard in records.stripes.values().flat_map(|row| &row.shards) {
            let placed = shards.entry(shard.id).or_default();
            placed.extend(shard.replicas.iter().map(|replica| replica.node));
        }
        let absent = records.nodes.keys().filter(|id| !nodes.contains_key(id));
        let report = Report {
            verdict: Verdict::Complete,
            chunks: 0,
            stripes: 0,
            good_files: 0,
            damaged_files: 0,
            orphan_files: 0,
            missing: 0,
            false_records: 0,
            wrong_counts: 0,
            unreadable: Vec::new(),
            remote_objects: 0,
            nodes_not_given: absent.map(|id| records.node_name(*id)).collect(),
            problems: Vec::new(),
        };
        Self {
            records,
            nodes,
            shards,
            good_shards: BTreeMap::new(),
            removed: records.removed_units(),
            unreadable: BTreeSet::new(),
            report,
        }
    }

    fn problem(&mut self, text: impl FnOnce() -> String) {
        if self.report.problems.len() < MAX_PROBLEMS {
            self.report.problems.push(text());
        }
    }

    /// Reads all files whose ids begin with `first`. Each node is usually one disk, so they are
    /// read at the same time.
    fn read_files(&mut self, first: u8) -> Result<Files, FsckError> {
        let read = |node: NodeId| -> Result<Part, FsckError> {
            let directory = &self.nodes[&node];
            let doing = format!("listing the chunks of {}", self.records.node_name(node));
            let ids = directory.ids(first).map_err(FsckError::io(doing))?;
            let good = |id: ChunkId| {
                let bytes = directory.read(id);
                matches!(bytes, Ok(Some(bytes)) if id.names(&bytes))
            };
            Ok(ids.into_iter().map(|id| ((id, node), good(id))).collect())
        };
        let parts: Vec<_> = std::thread::scope(|scope| {
            let reading: Vec<_> = self
                .nodes
                .keys()
                .map(|node| scope.spawn(|| read(*node)))
                .collect();
            let join = |thread: std::thread::ScopedJoinHandle<'_, _>| match thread.join() {
                Ok(part) => part,
                Err(panic) => std::panic::resume_unwind(panic),
            };
            reading.into_iter().map(join).collect::<Result<_, _>>()
        })?;

        let files: Files = parts.into_iter().flatten().collect();
        for ((id, node), good) in &files {
            if *good {
                self.report.good_files += 1;
            } else {
                self.report.damaged_files += 1;
                let name = self.records.node_name(*node);
                self.problem(|| format!("{name}: the file of chunk {id} is damaged"));
            }
            if *good && self.shards.contains_key(id) {
                self.good_shards.entry(*id).or_default().insert(*node);
            }
        }
        Ok(files)
    }

    fn find_orphans(&mut self, files: &Files) {
        for (id, node) in files.keys() {
            let rows = self.records.chunks.range((*id, ClassId(0))..);
            let mut rows = rows.take_while(|((chunk, _), _)| chunk == id);
            let is_replica =
                rows.any(|(_, row)| row.replicas.iter().any(|replica| replica.node == *node));
            let is_shard = self.shards.get(id).is_some_and(|on| on.contains(node));
            if !is_replica && !is_shard && !self.records.backups.contains(id) {
                self.report.orphan_files += 1;
                let name = self.records.node_name(*node);
                self.problem(|| format!(
                    "{name}: chunk {id} is an orphan, because the metadata does not place it on \
                     this disk"));
            }
        }
    }

    fn check_chunks(&mut self, first: u8, files: &Files) {
        let mut from = [0; 32];
        from[0] = first;
        let from = (ChunkId::from_bytes(from), ClassId(0));
        let records = self.records;
        let rows = records.chunks.range(from..);
        for ((id, class), row) in rows.take_while(|((id, _), _)| id.as_bytes()[0] == first) {
            // Skip garbage. Its files may be absent, because the store may have deleted them after
            // the metadata backup was made.
            if row.count == 0 || self.removed.contains(&(*class, Unit::Chunk(*id))) {
                continue;
            }
            let counted = self.counted(&row.replicas);
            let is_good = |node: &NodeId| files.get(&(*id, *node)) == Some(&true);
            let good = counted.iter().filter(|node| is_good(node)).count() as u64;
            let absent = counted.into_iter().filter(|node| !is_good(node));
            self.false_records(*id, absent.collect());

            self.report.chunks += 1;
            // A store that is run by `kvfs server` may have only one or two disks. It then keeps
            // one copy on each disk, so further copies do not count as missing.
            let is_small = matches!(records.nodes.len(), 1 | 2)
                && records.nodes.values().all(|node| node.server().is_some());
            let wanted = if is_small {
                row.copies.min(records.nodes.len() as u8)
            } else {
                row.copies
            };
            let missing = u64::from(wanted).saturating_sub(good);
            if missing > 0 {
                self.report.missing += missing;
                self.problem(|| format!("chunk {id} lacks {missing} of {wanted} copies"));
            }
            if !self.nodes.keys().any(is_good) {
                self.unreadable.insert((*class, Unit::Chunk(*id)));
            }
        }
    }

    fn check_stripes(&mut self) {
        let records = self.records;
        let in_use = records.stripes.iter().filter(|(_, row)| row.count > 0);
        for ((id, class), row) in in_use {
            if self.removed.contains(&(*class, Unit::Stripe(*id))) {
                continue;
            }
            let mut good = Vec::new();
            let mut readable = 0;
            for shard in &row.shards {
                let on = self.good_shards.get(&shard.id).cloned().unwrap_or_default();
                let counted = self.counted(&shard.replicas);
                let absent = counted.iter().filter(|node| !on.contains(node)).copied();
                self.false_records(shard.id, absent.collect());
                readable += usize::from(!on.is_empty());
                good.push(
                    counted
                        .into_iter()
                        .filter(|node| on.contains(node))
                        .collect(),
                );
            }
            self.report.stripes += 1;
            let missing = row.scheme.shards() - stripe::shards_on_distinct_nodes(good);
            if missing > 0 {
                self.report.missing += missing as u64;
                let shards = row.scheme.shards();
                self.problem(|| format!("stripe {id} lacks {missing} of {shards} shards"));
            }
            if readable < row.scheme.data() {
                self.unreadable.insert((*class, Unit::Stripe(*id)));
            }
        }
    }

    /// Returns the nodes whose replica the metadata regards as good: it was not reported as bad,
    /// and the node's disk was not replaced since.
    fn counted(&self, replicas: &[Replica]) -> Vec<NodeId> {
        let counts = |replica: &&Replica| {
            let row = self.records.nodes.get(&replica.node);
            replica.state == ReplicaState::Held
                && row.is_some_and(|row| row.incarnation == Some(replica.incarnation))
        };
        let counted = replicas.iter().filter(counts);
        counted.map(|replica| replica.node).collect()
    }

    /// Reports that records list good replicas of `id` on these nodes, which have no good file.
    fn false_records(&mut self, id: ChunkId, nodes: Vec<NodeId>) {
        for node in nodes
            .into_iter()
            .filter(|node| self.nodes.contains_key(node))
        {
            self.report.false_records += 1;
            let name = self.records.node_name(node);
            self.problem(|| format!(
                "{name}: the metadata places chunk {id} on this disk, but it has no intact file \
                 there"));
        }
    }

    fn check_counts(&mut self) {
        let records = self.records;
        let mut references: BTreeMap<(ClassId, Unit), u64> = BTreeMap::new();
        for body in records.bodies.values() {
            for (unit, _) in &body.units {
                *references.entry((body.row.class, *unit)).or_default() += 1;
            }
        }

        let chunks = records.chunks.iter();
        let chunks = chunks.map(|((id, class), row)| ((*class, Unit::Chunk(*id)), row.count));
        let stripes = records.stripes.iter();
        let stripes = stripes.map(|((id, class), row)| ((*class, Unit::Stripe(*id)), row.count));
        for (unit, count) in chunks.chain(stripes) {
            let found = references.remove(&unit).unwrap_or(0);
            if found != count {
                self.report.wrong_counts += 1;
                let unit = unit.1;
                self.problem(|| format!("{unit} counts {count} references and has {found}"));
            }
        }
        for (class, unit) in references.into_keys() {
            self.report.wrong_counts += 1;
            self.unreadable.insert((class, unit));
            self.problem(|| format!("{unit} is referenced and has no record"));
        }
        for problem in records.usage.problems() {
            self.report.wrong_counts += 1;
            self.problem(|| problem);
        }
    }

    fn finish(mut self) -> Report {
        let unreadable = |body: &crate::records::Body| {
            let mut units = body.units.iter();
            units.any(|(unit, _)| self.unreadable.contains(&(body.row.class, *unit)))
        };
        let lost = self.records.versions().filter(|version| {
            let bodies = self.records.bodies_of(version.body);
            bodies.is_none_or(|bodies| bodies.into_values().any(unreadable))
        });
        let lost: Vec<_> = lost.map(|version| version.to_string()).collect();
        let versions = self.records.versions();
        let remote = versions.filter(|version| self.records.is_remote(version.body));
        self.report.remote_objects = remote.count() as u64;
        self.report.verdict = match (lost.is_empty(), self.report.missing) {
            (false, _) => Verdict::Unreadable,
            (true, 0) if self.report.remote_objects > 0 => Verdict::Moving,
            (true, 0) => Verdict::Complete,
            (true, _) => Verdict::Reduced,
        };
        self.report.unreadable = lost;
        self.report
    }
}
