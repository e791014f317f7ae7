//! `kvfs cluster choose`: tells the servers which of two generations to keep, after both have
//! accepted changes. It begins no generation, so it needs no job.

use std::collections::BTreeSet;

use admin_api::recovery::{RecoveryState, Side};
use domain::member::server_address;
use membership::generations::Lineage;

use crate::server::{Peers, Server};

/// Keeps the generation of one side of the choice for which a server waits.
pub async fn keep_side(server: &dyn Server, side: Side) -> RecoveryState {
    match generation_of_side(&server.peers(), side) {
        Ok(generation) => RecoveryState {
            generation: Some(generation),
            ..keep_generation(server, generation).await
        },
        Err(why) => failure(why.into()),
    }
}

/// Sends the choice to this server, its peers, and all servers that wait for a choice.
pub async fn keep_generation(server: &dyn Server, generation: u64) -> RecoveryState {
    let Peers {
        own,
        lineage,
        non_peers: mut others,
        ..
    } = server.peers();
    let is_known = lineage.generation == generation
        || lineage.rival_generation == Some(generation)
        || others
            .iter()
            .any(|(_, other)| Lineage::of(other).generation == generation);
    if !is_known {
        return failure(format!(
            "this server has not seen generation {generation}; see `kvfs status`"
        ));
    }

    // Among the servers of other generations, tell only those that have stopped to wait for a
    // choice. A command that is run on a recovered copy must not affect the real store, which is
    // still serving.
    others.retain(|(_, other)| Lineage::of(other).rival_generation.is_some());
    others.push((server_address(&server.setup().name), own));
    let names = Vec::from_iter(server.send_choice(others, generation).await);
    let step = if names.is_empty() {
        "no responding server is waiting for this choice, so nothing was changed; see `kvfs status`"
            .into()
    } else {
        format!("chose generation {generation} for {}", names.join(", "))
    };
    RecoveryState {
        step,
        ..RecoveryState::default()
    }
}

/// Returns the generation of one side, or why there is none.
///
/// A store that only ignores a drill waits for nothing. To join that drill, the operator must give
/// its number, so that a command from an earlier incident cannot roll the store back.
fn generation_of_side(peers: &Peers, side: Side) -> Result<u64, &'static str> {
    let pair = |lineage: &Lineage| Some((lineage.generation, lineage.rival_generation?));
    let pairs: BTreeSet<_> = match pair(&peers.lineage) {
        Some(own) => BTreeSet::from([own]),
        None => {
            let others = peers.non_peers.iter();
            others
                .filter_map(|(_, other)| pair(&Lineage::of(other)))
                .collect()
        }
    };
    match (Vec::from_iter(pairs).as_slice(), side) {
        ([(original, _)], Side::Original) => Ok(*original),
        ([(_, recovered)], Side::Recovered) => Ok(*recovered),
        ([], _) => Err("no responding server is waiting for a choice; see `kvfs status`"),
        _ => Err("several choices are open, so run this on a server that is waiting for one"),
    }
}

fn failure(why: String) -> RecoveryState {
    RecoveryState {
        failure: Some(why),
        ..RecoveryState::default()
    }
}
