//! Finds data nodes whose addresses have changed, as those of containers do.
//!
//! Each node's directory has a *disk header* that says which node it belongs to. A node has moved
//! if it does not respond at its own address, while its directory responds at another node's
//! address or at an address from the settings. The header must also have the directory id and the
//! regression counter that the metadata has recorded. That counter keeps advancing, so an old copy
//! of a directory never counts as a move.

use api::NodeStatus;
use domain::NodeId;
use domain::registry::Recognition;

use crate::nodes::identity::Known;

/// Returns whether `status` comes from the directory that is recorded for the node `known`.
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
