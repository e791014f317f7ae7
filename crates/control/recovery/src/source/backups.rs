//! Finds the backups of the metadata on data nodes, and reads them.
//!
//! Each node has a list of the newest backups (`domain::backup`). A backup is cut into *segments*,
//! which are stored as chunks, each on some of the nodes. So reading a backup needs no metadata,
//! but most of the nodes must be available. The newest full backup is loaded first. Then the
//! backed-up log entries are applied, and finally the *log replicas*, in which a sole voter copies
//! its latest entries to data disks. If a part of that full backup cannot be read, the older one is
//! used instead.
//!
//! Each disk also has a *replica set record*, which names the disks with a log replica. It can
//! prove that no acknowledged change is missing.

mod histories;
mod log;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use admin_api::AdminError;
use api::log_replica::{LogEntryFingerprint, LogReplicaContents, LogReplicaRequest, ReplicaSetId};
use api::{ChunkError, ChunkStore, NodeDirectory};
use bootstrap::BackupKey;
use bootstrap::backup_key::BackupSegmentId;
use bytes::Bytes;
use domain::backup::{BackupInfo, BackupRef, decode_list};
use domain::record::ChunkRef;
use domain::{ChunkId, codec};
use futures_util::future::{BoxFuture, join, join_all};
use meta::Tables;

use crate::source::candidate::{CandidateTables, Workspace};
use crate::source::divergence::Divergence;
use crate::source::log_replicas::{LogReplica, LogReplicas};
use crate::source::proof::{self, PossibleLoss, RecoveredMetadata};
use crate::{RecoveryError, Result, error_context};

/// A data node that may have backups.
pub enum BackupSource<'a> {
    /// A running node.
    Running {
        /// The connection to it.
        store: Arc<dyn ChunkStore>,
        /// Its address.
        address: String,
        /// Its name in messages, such as `a:/mnt/d2`.
        name: String,
    },
    /// The directory of a node, and its path.
    Directory(&'a dyn NodeDirectory, String),
    /// The storage at another site to which `kvfs backup` writes, and one of the metadata backups
    /// there.
    Archive(&'a dyn Archive, BackupRef),
}

/// Chunks that are not on a data node.
#[async_trait::async_trait]
pub trait Archive: Sync {
    /// Returns a chunk, or the reason why it cannot.
    async fn chunk(&self, id: ChunkId) -> Result<Bytes, String>;
}

impl BackupSource<'_> {
    /// Returns the key under which its list and its log replica are kept.
    fn key(&self) -> &str {
        match self {
            Self::Running { address, .. } => address,
            Self::Directory(..) | Self::Archive(..) => self.name(),
        }
    }

    /// Returns its name in messages.
    fn name(&self) -> &str {
        match self {
            Self::Running { name, .. } => name,
            Self::Directory(_, path) => path,
            Self::Archive(..) => "the target",
        }
    }

    /// Returns the backups that the node knows.
    async fn list(&self) -> Result<Vec<BackupRef>> {
        let list = match self {
            Self::Running { store, .. } => store
                .backups()
                .await
                .map_err(error_context("its list of backups"))?,
            Self::Directory(directory, _) => directory.backups()?.map(Bytes::from),
            Self::Archive(_, backup) => return Ok(vec![backup.clone()]),
        };
        match list {
            Some(list) => decode_list(&list).map_err(error_context("its list of backups")),
            None => Ok(Vec::new()),
        }
    }

    /// Returns the node's log replica. `None` if that cannot be read, and then the disk cannot help
    /// to prove that nothing is missing.
    async fn replica(&self) -> Option<LogReplica> {
        let mut has_damaged_end = false;
        let (header, contents) = match self {
            Self::Running { store, .. } => {
                let mut contents = store.log_replica(LogReplicaRequest::Describe).await.ok()?;
                for file in &contents.files {
                    let read = store
                        .log_replica(LogReplicaRequest::Read(*file))
                        .await
                        .ok()?;
                    // Only damage at the end matters here. If damage before an intact record has
                    // destroyed an entry, that shows as a gap in the log.
                    has_damaged_end &= read.records.is_empty();
                    has_damaged_end |= read.files.contains(file);
                    contents.records.extend(read.records);
                }
                (store.status().await.ok()?.identity?, contents)
            }
            Self::Directory(directory, _) => {
                // When a directory is read offline, damage in its log replica is not reported. So
                // use its entries, but drop its replica set record. With that record, the recovery
                // would treat the replica as proof that no change is missing.
                let contents = directory.log_replica().ok()?;
                (
                    directory.identity()?,
                    LogReplicaContents {
                        replica_set: None,
                        ..contents
                    },
                )
            }
            Self::Archive(..) => return None,
        };
        Some(LogReplica {
            header,
            replica_set: contents.replica_set,
            records: contents.records,
            has_damaged_end,
        })
    }

    /// Returns a chunk if the node has it intact.
    async fn get(&self, chunk: &ChunkRef) -> Result<Bytes, ChunkError> {
        let id = chunk.id;
        let bytes = match self {
            Self::Running { store, .. } => store.get(id, Some(chunk.crc)).await?,
            Self::Archive(archive, _) => archive
                .chunk(id)
                .await
                .map_err(|reason| ChunkError::Disk { reason })?,
            Self::Directory(directory, _) => match directory.read(id) {
                Ok(bytes) => bytes.ok_or(ChunkError::Missing { id })?.into(),
                Err(error) => {
                    let reason = error.to_string();
                    return Err(ChunkError::Disk { reason });
                }
            },
        };
        if id.names(&bytes) {
            Ok(bytes)
        } else {
            Err(ChunkError::Damaged { id })
        }
    }
}

/// A backup that was read.
pub struct LoadedBackup {
    /// The backup, as far as its log was applied.
    pub info: BackupInfo,
    /// Number of nodes that list this backup.
    pub nodes: usize,
    /// The reasons why newer backups were not used.
    pub skip_reasons: Vec<String>,
    /// The errors of the nodes that have not responded. They may have a later backup.
    pub node_errors: Vec<String>,
    /// Number of nodes that have responded.
    pub responding_node_count: usize,
    /// Whether the nodes list later changes, which could not be read.
    pub has_unreadable_changes: bool,
    /// The replica set record which proves that no acknowledged change is missing.
    pub completeness: Result<ReplicaSetId, PossibleLoss>,
    /// The metadata.
    pub candidate: CandidateTables,
    /// Names the disks whose log contradicts the one that was read, as can happen after a
    /// regression.
    pub(crate) divergence: Divergence,
}

/// Backups on data nodes.
pub struct Backups<'a> {
    /// The nodes that have responded.
    nodes: Vec<BackupSource<'a>>,
    /// The nodes whose lists cannot be read. Their chunks may be intact.
    unreadable_nodes: Vec<BackupSource<'a>>,
    /// The backups, newest first, and the number of nodes that know each.
    backups: Vec<(BackupRef, usize)>,
    /// The errors of the nodes that could not be asked for their lists.
    list_errors: Vec<String>,
    /// The list of each node, by its name.
    lists: BTreeMap<String, Vec<BackupRef>>,
    pub(crate) log_replicas: LogReplicas,
    /// The last change in the log of the server that runs the recovery. [`Self::read`] checks
    /// whether the backup has a different entry at that index.
    pub(crate) survivor_last_change: Option<LogEntryFingerprint>,
}

impl<'a> Backups<'a> {
    /// Asks all nodes for their lists.
    pub async fn find(nodes: Vec<BackupSource<'a>>) -> Result<Self> {
        let mut responding_nodes = Vec::new();
        let mut list_errors = Vec::new();
        let mut unreadable_nodes = Vec::new();
        let mut by_node = BTreeMap::new();
        // Read the log replicas before the lists of backups. A running node removes entries from
        // its replica only once its list names a backup that contains them. So in this order, no
        // entry can be missed.
        let mut log_replicas = LogReplicas::default();
        let replicas = join_all(nodes.iter().map(BackupSource::replica).collect::<Vec<_>>()).await;
        for (node, replica) in nodes.iter().zip(replicas) {
            log_replicas
                .disks
                .extend(replica.map(|replica| (node.key().to_owned(), replica)));
        }

        let lists = join_all(nodes.iter().map(BackupSource::list).collect::<Vec<_>>()).await;
        for (node, list) in nodes.into_iter().zip(lists) {
            match list {
                Ok(mut list) => {
                    // After a restore, a node can list a backup twice, with logs of two lengths.
                    list.sort_by_key(|backup| {
                        (backup.info.position(), !backup.state_after_replay().index)
                    });
                    list.dedup_by(|a, b| a.info == b.info);
                    by_node.insert(node.key().to_owned(), list);
                    responding_nodes.push(node);
                }
                Err(error) => {
                    list_errors.push(format!("{}: {error:#}", node.name()));
                    unreadable_nodes.push(node);
                }
            }
        }

        Ok(Self {
            nodes: responding_nodes,
            unreadable_nodes,
            backups: merge_backup_lists(&by_node)?,
            lists: by_node,
            survivor_last_change: None,
            list_errors,
            log_replicas,
        })
    }

    /// Returns all backups, newest first.
    pub fn list(&self) -> impl Iterator<Item = &BackupRef> {
        self.backups.iter().map(|(backup, _)| backup)
    }

    /// Returns the files of all backups, as far as they can be found with these keys.
    pub async fn files(&self, keys: &[BackupKey]) -> BTreeSet<ChunkId> {
        let mut files = BTreeSet::new();
        for (backup, _) in &self.backups {
            let segments = self.segments(backup).await.unwrap_or_default();
            files.extend(backup.chunks.iter().chain(&segments).map(|chunk| chunk.id));
            let chain = self.log_segments(backup, keys).await;
            files.extend(
                backup
                    .log
                    .iter()
                    .chain(&chain)
                    .map(|segment| segment.chunk.id),
            );
        }
        files
    }

    /// Returns the backups with changes that a restore has left out of `tables`. Each restore
    /// starts a new *generation* of the metadata, and the result has the newest such backup of each
    /// other generation. It is empty once the operator has accepted the restore by letting deletes
    /// continue.
    pub fn with_omitted_changes(&self, tables: &dyn Tables) -> Result<Vec<BackupRef>> {
        let cluster_on_hold =
            meta::query::cluster(tables)?.filter(|cluster| cluster.hold_deletes.is_some());
        let Some(cluster) = cluster_on_hold else {
            return Ok(Vec::new());
        };
        let ancestors = meta::ancestors(tables)?;
        let is_left_out = |backup: &&BackupRef| {
            let (generation, index) = backup.state_after_replay().position();
            generation != cluster.generation
                && ancestors.get(&generation).is_none_or(|last| index > *last)
        };
        let mut omitted_backups: Vec<_> = self.list().filter(is_left_out).cloned().collect();
        omitted_backups.dedup_by_key(|backup| backup.info.generation);
        Ok(omitted_backups)
    }

    /// Selects the state at log index `entry`, and forgets all backups that do not lead to it. That
    /// index can be the end of a full backup, of its backed-up log, or of the log replicas.
    pub fn select_entry(&mut self, entry: u64) -> Result<()> {
        let descriptions: Vec<_> = self.list().map(describe_backup).collect();
        if let Some(generation) = self.log_replicas.generation_ending_at(entry) {
            self.backups.retain(|(backup, _)| {
                backup.info.generation == generation && backup.state_after_replay().index <= entry
            });
            if !self.backups.is_empty() {
                return Ok(());
            }
        }
        self.log_replicas = LogReplicas::default();
        for (backup, _) in &mut self.backups {
            if backup.info.index == entry {
                backup.log.clear();
            }
        }
        self.backups
            .retain(|(backup, _)| backup.state_after_replay().index == entry);
        if self.backups.is_empty() && !descriptions.is_empty() {
            let descriptions = descriptions.join(", ");
            let text = format!(
                "no backup of entry {entry} is on these nodes; choose one of these with --entry: \
                 {descriptions}"
            );
            return Err(AdminError::NotFound(text).into());
        }
        Ok(())
    }

    /// Reads the newest backup that is complete. Each segment can be encrypted with a different one
    /// of the `keys`, because the secret can change between a backup and its log.
    pub fn read<'b>(
        &'b self,
        keys: &'b [BackupKey],
        workspace: &'b Workspace<'b>,
    ) -> BoxFuture<'b, Result<LoadedBackup>> {
        Box::pin(async move {
            if self.backups.is_empty() {
                return Err(self.no_backup_error().into());
            }
            if keys.is_empty() && self.list().all(|backup| backup.info.encrypted) {
                let remedy = "set KVFS_CLUSTER_SECRET to the secret of the cluster";
                let invalid = format!("the backup on these nodes is encrypted: {remedy}");
                return Err(AdminError::Invalid(invalid).into());
            }

            let mut skip_reasons = Vec::new();
            for (backup, nodes) in &self.backups {
                let mut divergence = self
                    .collect_fingerprints(backup.state_after_replay().position(), keys)
                    .await;
                let read =
                    self.read_with_log(backup, keys, workspace, &mut skip_reasons, &mut divergence);
                match read.await {
                    Ok((candidate, info)) => {
                        let loaded = LoadedBackup {
                            completeness: Err(PossibleLoss::NoReplica),
                            has_unreadable_changes: false,
                            info,
                            nodes: *nodes,
                            skip_reasons,
                            node_errors: self.list_errors.clone(),
                            responding_node_count: self.nodes.len(),
                            candidate,
                            divergence,
                        };
                        return self.apply_replicas(loaded, keys).await;
                    }
                    Err(error) => {
                        let written = domain::timestamp::rfc3339(backup.info.written_ms);
                        skip_reasons.push(format!("the backup of {written}: {error}"));
                    }
                }
            }

            skip_reasons.extend(self.list_errors.iter().cloned());
            Err(error_context("no backup on these nodes is complete")(
                skip_reasons.join("; "),
            ))
        })
    }

    /// Continues a backup with the log replicas, and decides whether the result is complete.
    async fn apply_replicas(
        &self,
        mut loaded: LoadedBackup,
        keys: &[BackupKey],
    ) -> Result<LoadedBackup> {
        let info = &mut loaded.info;
        let divergence = &mut loaded.divergence;
        divergence.compare_terms(info.generation, (loaded.candidate.term()?, info.index));
        let mut replicas = self.log_replicas.entries(info.position(), keys, divergence);
        let (entries, written_ms) = replicas.take_after(info.index);
        divergence.compare_entries(info.generation, &entries);
        info.index += entries.len() as u64;
        info.written_ms = written_ms.unwrap_or(info.written_ms);
        loaded.candidate = loaded.candidate.apply(entries).await?;

        // Judge by the last entry that was reached, and not by which backup was used. An older
        // backup with its log can replace a damaged newer backup without any loss.
        let end = loaded.info.position();
        let unapplied = replicas.describe_unapplied(loaded.info.index);
        loaded.has_unreadable_changes = unapplied.is_some()
            || self
                .list()
                .any(|backup| backup.state_after_replay().position() > end);
        loaded.skip_reasons.extend(unapplied);
        let nodes = meta::query::nodes(&loaded.candidate.tables()?)?;
        let recovered = RecoveredMetadata {
            end,
            has_gap: loaded.has_unreadable_changes,
            nodes: &nodes,
        };
        loaded.completeness = proof::prove(&self.log_replicas, &recovered);
        Ok(loaded)
    }

    /// Reads a full backup.
    async fn read_full(
        &self,
        backup: &BackupRef,
        keys: &[BackupKey],
        workspace: &Workspace<'_>,
    ) -> Result<CandidateTables> {
        let segments = self.segments(backup).await?;
        let count = segments.len();
        let keys = backup.info.encrypted.then_some(keys);
        let new_candidate = CandidateTables::begin(workspace).await;
        let mut candidate = new_candidate.map_err(error_context(format!(
            "writing to {}",
            workspace.dir.display()
        )))?;
        // Each segment is read and decrypted while the previous one is written to the tables.
        let mut previous_segment = Bytes::new();
        for (number, chunk) in (0..).zip(&segments) {
            let is_last = number as usize + 1 == count;
            let segment_id = BackupSegmentId::new(backup.cluster_id, &backup.info, number, is_last);
            let read_and_decrypt = async {
                let bytes = self.get(chunk).await?;
                let keys = keys.map(<[BackupKey]>::to_vec);
                // Run this as a separate job, because it takes some milliseconds in which this
                // thread could not serve requests.
                let job = move || Ok(decrypt(bytes, keys.as_deref(), segment_id));
                platform::disk::run(&*workspace.disk, job)
                    .await
                    .map_err(error_context("decrypting it"))?
            };
            let (pushed, bytes) = join(candidate.push(previous_segment), read_and_decrypt).await;
            let bytes: Result<Bytes> = bytes;
            candidate = pushed?;
            previous_segment =
                bytes.map_err(error_context(format!("piece {} of {count}", number + 1)))?;
            workspace.progress.advance(chunk.length.into()).await;
        }
        let candidate = candidate.push(previous_segment).await?;
        Ok(candidate.apply(Vec::new()).await?)
    }

    /// Returns the segments of a full backup.
    async fn segments(&self, backup: &BackupRef) -> Result<Vec<ChunkRef>> {
        let Some(index) = backup.index() else {
            return Ok(backup.chunks.clone());
        };
        let index = self.get(&index).await.map_err(error_context("its index"))?;
        codec::decode(&index).map_err(error_context("its index"))
    }

    /// Reads a backup segment, and decrypts it if there are `keys`.
    async fn read_segment(
        &self,
        chunk: &ChunkRef,
        keys: Option<&[BackupKey]>,
        segment_id: BackupSegmentId,
    ) -> Result<Bytes> {
        decrypt(self.get(chunk).await?, keys, segment_id)
    }

    /// Reads a chunk from the first node that has it intact.
    async fn get(&self, chunk: &ChunkRef) -> Result<Bytes> {
        let mut last_error = "no node has responded".to_string();
        for node in self.nodes.iter().chain(&self.unreadable_nodes) {
            match node.get(chunk).await {
                Ok(bytes) => return Ok(bytes),
                Err(error) => last_error = format!("{}: {error}", node.name()),
            }
        }
        Err(RecoveryError::Unreadable(format!(
            "{last_error}; other nodes may have it"
        )))
    }

    /// Returns the error for nodes without any backup.
    fn no_backup_error(&self) -> AdminError {
        let list_errors = self.list_errors.join("; ");
        if self.nodes.is_empty() {
            return AdminError::Unavailable(format!("no data node has responded: {list_errors}"));
        }
        let nodes: Vec<_> = self.nodes.iter().map(BackupSource::name).collect();
        let mut text = format!(
            "no backup of the metadata is on {}; they are written unless KVFS_NODE_BACKUPS \
            or COORD_NODE_BACKUPS is 0s",
            nodes.join(", ")
        );
        if !list_errors.is_empty() {
            text += &format!("; {list_errors}");
        }
        AdminError::NotFound(text)
    }
}

/// Returns the log entry and the time of a backup, for people.
pub fn describe_backup(backup: &BackupRef) -> String {
    let info = backup.state_after_replay();
    let written = domain::timestamp::rfc3339(info.written_ms);
    format!("entry {} of {written}", info.index)
}

/// Decrypts a backup segment, if there are `keys`.
fn decrypt(bytes: Bytes, keys: Option<&[BackupKey]>, segment_id: BackupSegmentId) -> Result<Bytes> {
    let Some(keys) = keys else { return Ok(bytes) };
    let plain = keys.iter().find_map(|key| key.open(segment_id, &bytes));
    let cause = "KVFS_CLUSTER_SECRET is not the secret of this cluster; if that was changed, \
            set KVFS_OLD_CLUSTER_SECRET too";
    Ok(plain
        .ok_or(cause)
        .map_err(error_context("it cannot be decrypted"))?
        .into())
}

/// Returns the backups in these lists, newest first, and the number of nodes that know each.
fn merge_backup_lists(lists: &BTreeMap<String, Vec<BackupRef>>) -> Result<Vec<(BackupRef, usize)>> {
    let mut backups = Vec::new();
    for (node, list) in lists {
        for backup in list {
            add_or_count_backup(&mut backups, backup.clone(), node)?;
        }
    }
    backups.sort_by_key(|(backup, _)| {
        std::cmp::Reverse((backup.state_after_replay().position(), backup.info.index))
    });
    Ok(backups)
}

/// Adds a backup from one node's list to `backups`. If it is already there, increases the number of
/// nodes that list it.
fn add_or_count_backup(
    backups: &mut Vec<(BackupRef, usize)>,
    backup: BackupRef,
    node: &str,
) -> Result<()> {
    if let Some((other, _)) = backups.first()
        && other.cluster_id != backup.cluster_id
    {
        let (first_cluster, other_cluster) = (other.cluster_id, backup.cluster_id);
        let text = format!(
            "these nodes belong to several clusters: {node} has a backup of {other_cluster:032x}, \
            the others of {first_cluster:032x}"
        );
        return Err(AdminError::Invalid(text).into());
    }
    match backups
        .iter_mut()
        .find(|(listed, _)| listed.info == backup.info)
    {
        Some((listed, nodes)) => {
            *nodes += 1;
            // Keep the longer log, because a node that was unreachable has an older list.
            if backup.state_after_replay().index > listed.state_after_replay().index {
                *listed = backup;
            }
        }
        None => backups.push((backup, 1)),
    }
    Ok(())
}
