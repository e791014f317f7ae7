//! The refusals whose remedy is a command of an operator.

use domain::member::Address;
use domain::{BucketName, NodeId};
use serde::{Deserialize, Serialize};

/// Why the state machine has refused a command. The caller knows how the store is run, so it puts
/// the refusal into words, and adds the command that helps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs)]
pub enum Blocker {
    /// The node has had a directory before, so a new one must be accepted as a replacement.
    AlreadyFormatted { node: NodeId },
    /// Without the node, the `remaining` nodes could not store all `copies` of a new chunk.
    TooFewNodesForCopies {
        address: Address,
        remaining: usize,
        copies: u8,
    },
    /// Without the node, the `remaining` nodes could not store the `stripes` with `width` shards.
    TooFewNodesForStripes {
        address: Address,
        remaining: usize,
        stripes: u64,
        width: u8,
    },
    /// The node is lost, and repairs have not yet replaced this number of its `files`.
    RepairsPending { address: Address, files: u64 },
    /// This number of `files` is still recorded on the node.
    NodeNotEmpty { address: Address, files: u64 },
    /// The store already has a backup with this name.
    BackupExists { name: String },
    /// Another run of the same backup, or a recovery, has ended the backup run.
    BackupRunEnded,
    /// The objects that the bucket had before an upgrade are still being counted.
    UsageNotCounted { bucket: BucketName },
}
