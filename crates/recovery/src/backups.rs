//! Finds the backups of the metadata on data nodes, and reads them.
//!
//! Each node has a list of the newest backups (`domain::backup`). Their pieces are chunks, each on
//! some of the nodes. So this needs no metadata, but most of the nodes. The newest backup is used,
//! with the log that continues it. If a piece of it cannot be read, the older one is used.

mod log;

use std::path::Path;

use anyhow::{Context, Result, anyhow, bail};
use api::{AdminError, ChunkError, ChunkStore, NodeDirectory};
use bootstrap::BackupKey;
use bootstrap::backup_key::PieceId;
use bytes::Bytes;
use client::HttpChunkStore;
use domain::backup::{BackupInfo, BackupRef, decode_list};
use domain::record::ChunkRef;
use domain::{ChunkId, codec};

use crate::progress::Progress;

/// A data node that may have backups.
pub enum DataNode<'a> {
    /// A running node.
    Running(HttpChunkStore),
    /// The directory of a node, and its path.
    Directory(&'a dyn NodeDirectory, String),
}

impl DataNode<'_> {
    fn name(&self) -> &str {
        match self {
            Self::Running(store) => store.address(),
            Self::Directory(_, path) => path,
        }
    }

    /// Returns the backups that the node knows.
    async fn list(&self) -> Result<Vec<BackupRef>> {
        let list = match self {
            Self::Running(store) => store.backups().await?,
            Self::Directory(directory, _) => directory.backups()?.map(Bytes::from),
        };
        match list {
            Some(list) => decode_list(&list).context("its list of backups"),
            None => Ok(Vec::new()),
        }
    }

    /// Returns a chunk if the node has it intact.
    async fn get(&self, chunk: &ChunkRef) -> Result<Bytes, ChunkError> {
        let id = chunk.id;
        let bytes = match self {
            Self::Running(store) => store.get(id, Some(chunk.crc)).await?,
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

/// Takes the bytes of a backup and verifies them.
pub trait Receiver {
    /// The result of a complete backup.
    type Output;
    /// Takes the next bytes.
    fn push(&mut self, bytes: &[u8]) -> Result<()>;
    /// Ends the backup. Fails if it is incomplete.
    fn finish(self) -> Result<Self::Output>;
}

/// A backup that was read.
pub struct LoadedBackup<T> {
    /// The backup, as far as its log was applied.
    pub info: BackupInfo,
    /// Number of nodes that know it.
    pub nodes: usize,
    /// The reasons why newer backups were not used.
    pub skipped: Vec<String>,
    /// The errors of the nodes that have not answered. They may have a later backup.
    pub silent_nodes: Vec<String>,
    /// Number of nodes that have answered.
    pub answers: usize,
    /// The result of the receiver.
    pub output: T,
}

/// Backups on data nodes.
pub struct Backups<'a> {
    /// The nodes that have answered.
    nodes: Vec<DataNode<'a>>,
    /// The backups, newest first, and the number of nodes that know each.
    found: Vec<(BackupRef, usize)>,
    /// The errors of the other nodes.
    problems: Vec<String>,
}

impl<'a> Backups<'a> {
    /// Asks all nodes for their lists.
    pub async fn find(nodes: Vec<DataNode<'a>>) -> Result<Self> {
        let (mut known, mut found, mut problems) = (Vec::new(), Vec::new(), Vec::new());
        for node in nodes {
            match node.list().await {
                Ok(mut list) => {
                    // After a restore, a node can list a backup twice, with logs of two lengths.
                    list.sort_by_key(|it| (it.info.age(), !it.newest().index));
                    list.dedup_by(|a, b| a.info == b.info);
                    for backup in list {
                        add(&mut found, backup, node.name())?;
                    }
                    known.push(node);
                }
                Err(error) => problems.push(format!("{}: {error:#}", node.name())),
            }
        }

        found.sort_by_key(|(backup, _)| {
            std::cmp::Reverse((backup.newest().age(), backup.info.index))
        });
        Ok(Self {
            nodes: known,
            found,
            problems,
        })
    }

    /// Returns all backups, newest first.
    pub fn list(&self) -> impl Iterator<Item = &BackupRef> {
        self.found.iter().map(|(backup, _)| backup)
    }

    /// Returns the files of all backups, as far as the lists and the indexes name them.
    pub async fn files(&self) -> Vec<ChunkId> {
        let mut files = Vec::new();
        for backup in self.list() {
            let pieces = self.pieces(backup).await.unwrap_or_default();
            files.extend(backup.chunks.iter().chain(&pieces).map(|chunk| chunk.id));
            files.extend(backup.log.iter().map(|piece| piece.chunk.id));
        }
        files
    }

    /// Forgets all backups but those that end at this log entry, with their log or without it.
    pub fn choose(&mut self, entry: u64) -> Result<()> {
        let all: Vec<_> = self.list().map(describe).collect();
        for (backup, _) in &mut self.found {
            if backup.info.index == entry {
                backup.log.clear();
            }
        }
        self.found
            .retain(|(backup, _)| backup.newest().index == entry);
        if self.found.is_empty() && !all.is_empty() {
            let all = all.join(", ");
            let text = format!("no backup of entry {entry} is on these nodes; they have {all}");
            return Err(AdminError::NotFound(text).into());
        }
        Ok(())
    }

    /// Reads the newest backup that is complete. `begin` creates the receiver of its bytes. The
    /// log is applied in `scratch`, which needs room for the metadata.
    pub async fn read<R: Receiver>(
        &self,
        key: Option<&BackupKey>,
        scratch: &Path,
        begin: impl Fn() -> Result<R>,
    ) -> Result<LoadedBackup<R::Output>> {
        if self.found.is_empty() {
            return Err(self.nothing().into());
        }
        let mut skipped = Vec::new();
        for (backup, nodes) in &self.found {
            if backup.info.encrypted && key.is_none() {
                let remedy = "set KVFS_CLUSTER_SECRET to the secret of the cluster";
                let invalid = format!("the backup on these nodes is encrypted: {remedy}");
                return Err(AdminError::Invalid(invalid).into());
            }

            let written = domain::timestamp::rfc3339(backup.info.written_ms);
            let mut receiver = begin()?;
            let copied = if backup.newest() == backup.info {
                let copied = self
                    .copy(backup, key, &mut |bytes| receiver.push(bytes))
                    .await;
                copied.map(|()| (backup.info.clone(), None))
            } else {
                self.copy_with_log(backup, key, scratch, &mut receiver)
                    .await
            };
            match copied.and_then(|copied| Ok((copied, receiver.finish()?))) {
                Ok(((info, problem), output)) => {
                    skipped.extend(problem);
                    return Ok(LoadedBackup {
                        info,
                        nodes: *nodes,
                        skipped,
                        silent_nodes: self.problems.clone(),
                        answers: self.nodes.len(),
                        output,
                    });
                }
                Err(error) => skipped.push(format!("the backup of {written}: {error:#}")),
            }
        }

        skipped.extend(self.problems.iter().cloned());
        bail!(
            "no backup on these nodes is complete; name the other nodes, too: {}",
            skipped.join("; ")
        )
    }

    /// Gives the bytes of a full backup to `push`.
    async fn copy(
        &self,
        backup: &BackupRef,
        key: Option<&BackupKey>,
        push: &mut dyn FnMut(&[u8]) -> Result<()>,
    ) -> Result<()> {
        let pieces = self.pieces(backup).await?;
        let (count, key) = (pieces.len(), key.filter(|_| backup.info.encrypted));
        let progress = Progress::of_one(Some(backup.info.bytes));
        let copied = async {
            for (number, chunk) in (0..).zip(&pieces) {
                let is_last = number as usize + 1 == count;
                let place = PieceId::new(backup.cluster_id, &backup.info, number, is_last);
                let bytes = self.open(chunk, key, place).await;
                let bytes = bytes.with_context(|| format!("piece {} of {count}", number + 1))?;
                push(&bytes)?;
                progress.moved(bytes.len() as u64);
            }
            Ok(())
        };
        let copied = copied.await;
        progress.end();
        copied
    }

    /// Returns the pieces of a full backup.
    async fn pieces(&self, backup: &BackupRef) -> Result<Vec<ChunkRef>> {
        let Some(index) = backup.index() else {
            return Ok(backup.chunks.clone());
        };
        let index = self.get(&index).await.context("its index")?;
        codec::decode(&index).context("its index")
    }

    /// Reads a piece, and decrypts it if there is a `key`.
    async fn open(
        &self,
        chunk: &ChunkRef,
        key: Option<&BackupKey>,
        place: PieceId,
    ) -> Result<Bytes> {
        let bytes = self.get(chunk).await?;
        let Some(key) = key else { return Ok(bytes) };
        let cause = "it cannot be decrypted: KVFS_CLUSTER_SECRET is not the secret of this cluster";
        Ok(key.open(place, &bytes).context(cause)?.into())
    }

    /// Reads a chunk from the first node that has it intact.
    async fn get(&self, chunk: &ChunkRef) -> Result<Bytes> {
        let mut problem = anyhow!("no node has answered");
        for node in &self.nodes {
            match node.get(chunk).await {
                Ok(bytes) => return Ok(bytes),
                Err(error) => problem = anyhow!("{}: {error}", node.name()),
            }
        }
        Err(problem)
    }

    /// Returns the error for nodes without any backup.
    fn nothing(&self) -> AdminError {
        let problems = self.problems.join("; ");
        if self.nodes.is_empty() {
            return AdminError::Unavailable(format!("no data node has answered: {problems}"));
        }
        let nodes: Vec<_> = self.nodes.iter().map(DataNode::name).collect();
        let mut text = format!(
            "no backup of the metadata is on {}; they are written if COORD_NODE_BACKUPS is not 0s",
            nodes.join(", ")
        );
        if !problems.is_empty() {
            text += &format!("; {problems}");
        }
        AdminError::NotFound(text)
    }
}

/// Returns the log entry and the time of a backup, for people.
pub fn describe(backup: &BackupRef) -> String {
    let info = backup.newest();
    let written = domain::timestamp::rfc3339(info.written_ms);
    format!("entry {} of {written}", info.index)
}

/// Adds a backup of one node, or counts it.
fn add(found: &mut Vec<(BackupRef, usize)>, backup: BackupRef, node: &str) -> Result<()> {
    if let Some((other, _)) = found.first()
        && other.cluster_id != backup.cluster_id
    {
        let (ours, theirs) = (other.cluster_id, backup.cluster_id);
        let text = format!(
            "these nodes belong to several clusters: {node} has a backup of {theirs:032x}, the \
            others of {ours:032x}"
        );
        return Err(AdminError::Invalid(text).into());
    }
    match found
        .iter_mut()
        .find(|(known, _)| known.info == backup.info)
    {
        Some((known, nodes)) => {
            *nodes += 1;
            // A node that was away has an older list.
            if backup.newest().index > known.newest().index {
                *known = backup;
            }
        }
        None => found.push((backup, 1)),
    }
    Ok(())
}
