//! Writes into the part of each disk's reserve that backups may use, for work that frees space.

use std::sync::Arc;

use api::ChunkStore;
use datapath::Connect;
use domain::view::NodeView;

/// Connects to the nodes as the backups do.
pub(crate) struct IntoReserve(pub Arc<dyn Connect>);

impl Connect for IntoReserve {
    fn connect(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        self.0.connect_for_backups(node)
    }
}
