//! The identity of a coordinator, in a small file that is written before it acts as a member.
//!
//! The file is next to the log and the tables, so that all of them are lost together. A coordinator
//! without its log has lost its votes and must not use its id again. It starts without an identity
//! and is added with a new id.

use std::io::{self, ErrorKind};
use std::path::Path;

use domain::codec;
use platform::disk::{self, Disk};
use serde::{Deserialize, Serialize};

use crate::record::decode;
use crate::wire::ClusterKey;

/// The file's name in the group's directory.
pub(crate) const FILE: &str = "identity";

/// A member's identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The cluster and its generation, which changes with each restore.
    pub key: ClusterKey,
    /// Its id in the group. An id is never used twice.
    pub node: u64,
    /// On the coordinator that initializes the group, the id and address of each first member, so
    /// that it can continue after a crash. Empty on all other coordinators.
    pub initial_members: Vec<(u64, String)>,
}

impl Identity {
    /// Reads the identity in a directory; `None` if there is none.
    pub fn read(disk: &dyn Disk, dir: &Path) -> io::Result<Option<Self>> {
        match disk::read(disk, &dir.join(FILE)) {
            Ok(bytes) => decode(&bytes).map(Some),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Writes the identity durably. Blocks.
    pub fn write(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        disk::replace(disk, &dir.join(FILE), &codec::encode(self))
    }
}
