//! Serves the reads about moves, in which buckets take over the objects of another store.

use ::health::Deployment;
use api::MetaError;
use api::moving::{MovingRead, MovingResponse};
use domain::moving::space::FetchSpace;
use meta::{Tables, moving, query};

use crate::core::Core;

/// Returns the response to a read.
pub(crate) fn respond(
    core: &Core,
    tables: &dyn Tables,
    read: &MovingRead,
) -> Result<MovingResponse, MetaError> {
    Ok(match read {
        MovingRead::States => MovingResponse::States(moving::states(tables)?),
        MovingRead::Bodies {
            bucket,
            after,
            for_lease,
        } => MovingResponse::Bodies(moving::remote_bodies(tables, bucket, *after, *for_lease)?),
        MovingRead::Verdicts(wanted) => {
            let layout = core.layout(tables)?;
            MovingResponse::Verdicts(moving::verdicts(tables, &layout, wanted)?)
        }
        MovingRead::Space => MovingResponse::Space(space(core, tables)?),
    })
}

/// Returns the space on the disks, as the leader's probes have found it.
fn space(core: &Core, tables: &dyn Tables) -> Result<FetchSpace, MetaError> {
    core.term()?;
    let mut disks = Vec::new();
    if let Some(cluster) = query::cluster(tables)? {
        for (id, row) in query::nodes(tables)? {
            // The deployment only decides the wording of a problem, which is not used here.
            let node = core.info(tables, &cluster, id, &row, &Deployment::Roles)?;
            disks.extend(node.space());
        }
    }
    Ok(FetchSpace {
        disks,
        initial: moving::initial_space(tables)?,
    })
}
