//! Gives checks and tests access to the chunk files of a data node, without starting the node.

use std::io;
use std::path::Path;
use std::sync::Arc;

use api::NodeDirectory;
use api::chunk_store::NodeIdentity;
use api::log_replica::LogReplicaContents;
use domain::ChunkId;
use platform::Disk;

use crate::disk_header::DiskHeaderFile;
use crate::error::{DiskError, OpenError};
use crate::layout::{ChunkRead, Layout};
use crate::log_replica::LogReplica;

/// Opens the directory of a node. The node may be running.
pub fn open(disk: Arc<dyn Disk>, root: &Path) -> Result<Box<dyn NodeDirectory>, OpenError> {
    let (_, identity) = DiskHeaderFile::open(&*disk, root)?;
    let layout = Layout::new(disk.clone(), root.into(), 0, None);
    Ok(Box::new(Files {
        disk,
        layout,
        identity,
    }))
}

/// A directory with one file for each chunk.
struct Files {
    disk: Arc<dyn Disk>,
    layout: Layout,
    identity: Option<NodeIdentity>,
}

impl NodeDirectory for Files {
    fn identity(&self) -> Option<NodeIdentity> {
        self.identity
    }

    fn ids(&self, first: u8) -> io::Result<Vec<ChunkId>> {
        self.layout.scan(first).map_err(plain)
    }

    fn read(&self, id: ChunkId) -> io::Result<Option<Vec<u8>>> {
        match self.layout.read(id)? {
            ChunkRead::Nothing => Ok(None),
            ChunkRead::Bytes(bytes) => Ok(Some(bytes.into())),
            ChunkRead::TooLong(length) => Err(io::Error::other(format!(
                "the file has {length} bytes, more than any chunk"
            ))),
        }
    }

    fn write(&self, id: ChunkId, bytes: &[u8]) -> io::Result<()> {
        self.layout.damage(id, bytes).map_err(plain)
    }

    fn remove(&self, id: ChunkId) -> io::Result<()> {
        if self.layout.is_in_segment(&id)? {
            // A small chunk cannot be cut out of the segment file that it shares with others, so
            // damage it instead.
            return self.layout.damage(id, &[]).map_err(plain);
        }
        self.layout.remove(id).map_err(plain)
    }

    fn backups(&self) -> io::Result<Option<Vec<u8>>> {
        self.layout.read_backups()
    }

    fn log_replica(&self) -> io::Result<LogReplicaContents> {
        let log_replica = LogReplica::load(self.disk.clone(), self.layout.root())?;
        let mut contents = log_replica.describe();
        for file in &contents.files {
            contents.records.extend(log_replica.records(*file)?.values);
        }
        Ok(contents)
    }
}

fn plain(error: DiskError) -> io::Error {
    match error {
        DiskError::Io(error) | DiskError::Sync(error) => error,
    }
}
