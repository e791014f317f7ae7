//! Corrects the figures of disks for *garbage*, the files of deleted objects.
//!
//! The metadata counts these files on their disks until garbage collection deletes them, but
//! neither a drain nor a repair copies them.

use admin_api::repair::DataState;
use admin_api::status::ClusterStatus;
use domain::registry::NodeState;

/// Marks the drained disks that have only garbage left, and stops calling garbage missing.
pub(crate) fn explain(status: &mut ClusterStatus) {
    let data = &status.data;
    let is_complete = data.are_disks_safe();
    // While the leader is checking, it may not have found all files that have to move.
    let is_moved = (is_complete || data.state != DataState::Checking)
        && [data.waiting, data.misplaced, data.copy_bytes] == [0; 3];
    for node in &mut status.nodes {
        let is_leaving = node.state == NodeState::Draining && node.copies > 0;
        node.has_only_garbage = is_leaving && is_moved && status.garbage > 0;
        // If no object lacks a copy, whatever only an earlier disk had is garbage.
        if let Some(bytes) = node.missing_bytes.take_if(|_| is_complete) {
            node.copy_bytes = node.copy_bytes.saturating_sub(bytes);
        }
    }
}
