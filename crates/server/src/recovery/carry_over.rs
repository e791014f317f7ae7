//! The facts of the current state that a rollback must not forget. Everything else returns to the
//! restore point.

use ::recovery::revocations::{Access, Relation, Revocations};
use anyhow::Result;
use domain::backup::Succession;
use meta::{Tables, TablesMut, query};

use crate::recovery::RecoveryHost;

/// Writes those facts into the `restored` tables. `current` is `None` if no responding server has
/// metadata.
pub fn carry_over(
    host: &RecoveryHost,
    current: Option<&dyn Tables>,
    restored: &mut dyn TablesMut,
) -> Result<()> {
    if let Some(current) = current {
        let current = Access::read(current)?;
        Revocations::find(
            &*restored,
            &current,
            Relation::Successor,
            &host.identity.keys.sealer(),
        )?
        .apply(restored)?;
    }

    // Record which generation the operator has given up, and until when. A server that was declared
    // lost and returns then joins by itself, unless it has served clients since.
    let own_lineage = host.network.gossiper.lineage();
    let cluster = current.map(query::cluster).transpose()?.flatten();
    let replaced_generation = cluster.map_or(own_lineage.generation, |row| row.generation);
    let succession = Succession {
        cutoff_ms: host.platform.clock.wall_ms(),
        disks: own_lineage.disks,
    };
    // The restore point may descend from this generation by a restore on new machines. That record
    // must stay.
    if !meta::successions(&*restored)?.contains_key(&replaced_generation) {
        meta::add_succession(restored, replaced_generation, succession)?;
    }
    Ok(())
}
