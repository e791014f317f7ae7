//! Changes the *disk header*, the file with the identity of a node's directory. It contains:
//!
//! - the *generation* of the metadata, which each restore raises, so that the node can refuse
//!   changes from processes that predate the restore;
//! - the *regression counter*, which the leader raises regularly, so that it can detect a disk that
//!   was set back to an older copy;
//! - the *incarnation*, a random id that distinguishes this directory from earlier ones of the
//!   node.

use std::cmp::Ordering;

use api::ChunkError;
use api::chunk_store::{DiskHeaderUpdate, NodeIdentity};
use domain::{Incarnation, NodeId};

use super::FilesStore;

impl FilesStore {
    /// Writes the disk header. Refuses a directory that has chunk files but no header, because it
    /// belongs to another store, or to a node that has lost its header. If it were formatted for
    /// this cluster, its chunks would soon be deleted, because no metadata refers to them.
    pub fn format(
        &self,
        cluster_id: u128,
        generation: u64,
        node: NodeId,
    ) -> Result<NodeIdentity, ChunkError> {
        let _one_at_a_time = self.formatting.lock();
        if let Ok(known) = self.identity() {
            if (known.cluster_id, known.node) != (cluster_id, node) {
                return Err(other_node(known, cluster_id, node));
            }
            return self.raise(known, generation);
        }

        let files = self.state.lock().unformatted;
        if files > 0 {
            let reason = format!(
                "{} contains {files} chunk files and no stamp (the disk header). These \
                 files may be the only copies of another store: keep them, and give the node \
                 another directory",
                self.layout.root().display()
            );
            return Err(ChunkError::NotThisNode { reason });
        }

        let incarnation = Incarnation(self.entropy.u64());
        self.write_new_disk_header(NodeIdentity {
            cluster_id,
            generation,
            node,
            incarnation,
            boot: 1,
            regression_counter: 0,
        })
    }

    /// Syncs any existing chunk files, and then writes the first disk header of a directory.
    fn write_new_disk_header(&self, identity: NodeIdentity) -> Result<NodeIdentity, ChunkError> {
        self.poison.check()?;
        self.layout
            .prepare()
            .and_then(|()| self.layout.clean())
            .map_err(|trouble| self.poison_if_sync_failed(trouble))?;
        let mut files = Vec::new();
        for bucket in 0..=u8::MAX {
            let ids = self.layout.files(bucket).and_then(Iterator::collect);
            files.append(&mut ids.map_err(|error| self.failed(error))?);
        }
        files
            .iter()
            .try_for_each(|id| self.layout.adopt(*id))
            .map_err(|trouble| self.poison_if_sync_failed(trouble))?;
        self.write_disk_header(&identity)
            .map_err(|trouble| self.poison_if_sync_failed(trouble))?;
        self.merge(&files);
        self.state.lock().identity = Some(identity);
        Ok(identity)
    }

    /// Stores a higher `generation` durably. Changes from the old generation that have already
    /// passed the check in [`obey`](Self::obey) may still be running, and the caller must wait for
    /// them.
    fn raise(&self, known: NodeIdentity, generation: u64) -> Result<NodeIdentity, ChunkError> {
        match generation.cmp(&known.generation) {
            Ordering::Less => Err(ChunkError::Superseded {
                named: generation,
                obeyed: known.generation,
            }),
            Ordering::Equal => Ok(known),
            Ordering::Greater => {
                self.poison.check()?;
                let identity = NodeIdentity {
                    generation,
                    ..known
                };
                self.write_disk_header(&identity)
                    .map_err(|trouble| self.poison_if_sync_failed(trouble))?;
                self.state.lock().identity = Some(identity);
                Ok(identity)
            }
        }
    }

    /// Fails if `named`, the generation in a request, is lower than the generation of this node.
    pub fn obey(&self, named: Option<u64>) -> Result<(), ChunkError> {
        let obeyed = self.identity()?.generation;
        match named.filter(|named| *named < obeyed) {
            Some(named) => Err(ChunkError::Superseded { named, obeyed }),
            None => Ok(()),
        }
    }

    /// Stores a new regression counter, if it is larger than the counter in the disk header.
    pub fn set_regression_counter(
        &self,
        regression_counter: u64,
    ) -> Result<NodeIdentity, ChunkError> {
        let _one_at_a_time = self.formatting.lock();
        let known = self.identity()?;
        self.poison.check()?;
        if regression_counter <= known.regression_counter {
            return Ok(known);
        }
        self.change_identity(NodeIdentity {
            regression_counter,
            ..known
        })
    }

    /// Gives the directory a new incarnation. The chunks stay, but the tokens that were issued for
    /// deleting them become invalid.
    pub fn update_disk_header(
        &self,
        disk_header: DiskHeaderUpdate,
    ) -> Result<NodeIdentity, ChunkError> {
        let _one_at_a_time = self.formatting.lock();
        if disk_header.was.is_none() && self.identity().is_err() {
            let DiskHeaderUpdate {
                cluster_id,
                generation,
                node,
                boot,
                ..
            } = disk_header;
            let incarnation = Incarnation(self.entropy.u64());
            let identity = NodeIdentity {
                cluster_id,
                generation,
                node,
                incarnation,
                boot: boot + 1,
                regression_counter: 0,
            };
            return self.write_new_disk_header(identity);
        }

        let known = self.identity()?;
        self.poison.check()?;
        if known.cluster_id != disk_header.cluster_id {
            return Err(other_node(known, disk_header.cluster_id, disk_header.node));
        }
        if disk_header.generation < known.generation {
            return Err(ChunkError::Superseded {
                named: disk_header.generation,
                obeyed: known.generation,
            });
        }

        if Some(known.incarnation) != disk_header.was {
            // Either this request is a retry, or another process has changed the incarnation first.
            // That is an error only if the other process used another node id.
            return if known.node == disk_header.node {
                Ok(known)
            } else {
                Err(other_node(known, disk_header.cluster_id, disk_header.node))
            };
        }

        self.change_identity(NodeIdentity {
            cluster_id: disk_header.cluster_id,
            generation: disk_header.generation,
            node: disk_header.node,
            incarnation: Incarnation(self.entropy.u64()),
            boot: known.boot.max(disk_header.boot) + 1,
            regression_counter: 0,
        })
    }

    fn change_identity(&self, identity: NodeIdentity) -> Result<NodeIdentity, ChunkError> {
        self.write_disk_header(&identity)
            .map_err(|trouble| self.poison_if_sync_failed(trouble))?;
        self.state.lock().identity = Some(identity);
        Ok(identity)
    }
}

fn other_node(known: NodeIdentity, cluster_id: u128, node: NodeId) -> ChunkError {
    let (theirs, ours) = (known.node, known.cluster_id);
    let reason = format!(
        "the directory is {theirs} of cluster {ours:032x}, not {node} of {cluster_id:032x}"
    );
    ChunkError::NotThisNode { reason }
}
