//! Tells outdated metadata from disks that a rolled-back server has used alone.
//!
//! A disk whose regression counter is ahead normally shows that this metadata is outdated. But a
//! server that was set back to a time when it was the only voter leads by itself until the others
//! reach it, and advances the counters of its own disks meanwhile. Those disks are old copies, and
//! say nothing about this metadata. So they are recorded as regressed, and the store keeps working.
//!
//! The leader knows of such a server only until that server rejoins. So a disk of it that does not
//! respond by then is recorded too. Otherwise it would stop the store when it returns.

use std::time::Duration;

use api::MetaError;
use domain::registry::LossCause;
use meta::Command;
use tokio::time::Instant;

use crate::core::Core;
use crate::nodes::identity::Known;

/// Time for which the leader waits for the coordinator of a server whose disk is ahead. Two members
/// compare their histories within a few heartbeats.
const RESPONSE_WITHIN: Duration = Duration::from_secs(2);

const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Returns whether the server of the disk `known` has withdrawn as a former only voter. Waits for
/// the first response of its coordinator after `since`, because its disks may have responded
/// sooner.
pub(super) async fn has_used(core: &Core, known: &Known, since: Instant) -> bool {
    let Some(server) = known.row.server().filter(|_| !core.is_sole_voter()) else {
        return false;
    };
    loop {
        let mut members = core.group.members().into_iter();
        let Some(member) = members.find(|member| member.server() == Some(server)) else {
            return false;
        };
        let waited = since.elapsed();
        let takes_part = member.silent_for.is_some_and(|silent| silent <= waited);
        if member.rolled_back.is_some() || takes_part || waited >= RESPONSE_WITHIN {
            return core.group.was_only_voter(member.node);
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Returns the servers that have withdrawn as former only voters, and have not rejoined yet.
pub(super) fn servers(core: &Core) -> Vec<String> {
    let mut members = core.group.members();
    members.retain(|member| core.group.was_only_voter(member.node));
    let servers = members.iter().filter_map(|member| member.server());
    servers.map(String::from).collect()
}

/// Records that the disk `known` has regressed. `found` is the regression counter that it shows, or
/// 0 if it does not respond.
pub(super) async fn record_regression(
    core: &Core,
    known: &Known,
    found: u64,
) -> Result<(), MetaError> {
    let (node, row) = (known.id, &known.row);
    let Some(incarnation) = row.incarnation.or(row.lost.map(|loss| loss.was)) else {
        return Ok(());
    };
    if row.lost.is_some_and(|loss| loss.cause != LossCause::Silent) {
        return Ok(());
    }
    let cause = LossCause::OlderRegressionCounter {
        found,
        known: row.regression_counter.before,
    };
    tracing::error!(%node, addr = row.addr,
        "a server that was set back to an old copy may have used this disk alone, so its replicas \
         count as missing; `kvfs status` shows the next step");

    // A disk that is lost because it did not respond can get another cause only after its return.
    let mut commands = Vec::from_iter(row.lost.map(|_| Command::ReturnNode { node, incarnation }));
    commands.push(Command::LoseNode {
        node,
        incarnation,
        cause,
    });
    let proposed = core.group.propose(commands).await;
    proposed
        .map(drop)
        .map_err(|error| core.to_meta_error(error))
}
