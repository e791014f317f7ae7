//! Turns a group of one into the first member of a group that others can join.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use platform::clock::Clock;
use platform::disk::{self, Disk};

use crate::error::ConsensusError;
use crate::group::Group;
use crate::identity::{self, Identity};
use crate::settings::Settings;
use crate::tables;
use crate::wire::ClusterKey;

/// Gives a group of one the address `own` and an identity file, which has its cluster and member
/// id. Does nothing if the directory belongs to another kind of group.
///
/// The identity is written last, so this can be repeated after a crash.
pub fn grow(
    settings: Settings,
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    own: &str,
) -> BoxFuture<'_, Result<(), ConsensusError>> {
    Box::pin(grow_once(settings, disk, clock, own))
}

async fn grow_once(
    settings: Settings,
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    own: &str,
) -> Result<(), ConsensusError> {
    const DOING: &str = "preparing the metadata for a group";
    let dir = settings.dir.clone();
    let has = |name: &str| disk.len(&dir.join(name)).is_ok();
    if has(identity::FILE) || !has(tables::FILE) {
        return Ok(());
    }

    let group = Group::open(settings, disk.clone(), clock).await?;
    let prepared = async {
        let row = group
            .stale_read()
            .map(|tables| meta::query::cluster(&tables));
        let row = row.map_err(ConsensusError::raft(DOING))?;
        let row = row.map_err(ConsensusError::raft(DOING))?;
        let row = row
            .filter(|row| row.cluster_id != 0)
            .ok_or("it has no cluster; choose an empty directory");
        let row = row.map_err(ConsensusError::raft(DOING))?;
        group
            .set_address(group.node(), own)
            .await
            .map_err(ConsensusError::raft(DOING))?;
        Ok(ClusterKey {
            cluster: row.cluster_id,
            generation: row.generation,
        })
    };
    let key: Result<ClusterKey, ConsensusError> = prepared.await;
    group.shutdown().await?;

    let identity = Identity {
        key: key?,
        node: group.node(),
        initial_members: Vec::new(),
    };
    let files = disk.clone();
    let written = disk::run(&*disk, move || identity.write(&*files, &dir));
    written.await.map_err(ConsensusError::storage(DOING))
}
