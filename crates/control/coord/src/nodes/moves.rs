//! Finds data nodes whose addresses have changed, as those of containers do.
//!
//! The stamp of a directory says which node it is. If a node does not respond at its own address,
//! and its directory responds at that of another node or at one of the settings, the node has
//! moved. The stamp must have the right incarnation and witness, so an old copy of a directory
//! moves nothing.

use api::NodeStatus;
use domain::NodeId;
use domain::registry::Recognition;

use crate::nodes::identity::Known;

/// Returns whether a node's own directory has sent `status`.
pub(super) fn is_itself(known: &Known, status: &NodeStatus) -> bool {
    known.compare(status) == Recognition::Itself || known.has_returned(status)
}

/// Returns the new addresses of the `absent` nodes that are among `responses`.
pub(super) fn find(absent: &[&Known], responses: &[(&str, &NodeStatus)]) -> Vec<(NodeId, String)> {
    let found = |known: &&Known| {
        let (addr, _) = responses
            .iter()
            .find(|(_, status)| is_itself(known, status))?;
        Some((known.id, addr.to_string()))
    };
    absent.iter().filter_map(found).collect()
}
