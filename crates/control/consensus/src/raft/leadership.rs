//! The current leader, and its clock.

use std::time::Duration;

use domain::codec;
use domain::record::ClusterRow;
use meta::{Table, Tables};
use openraft::async_runtime::WatchReceiver;
use platform::clock::Clock;
use platform::sync::{Mutex, watch};

use crate::error::ConsensusError;
use crate::raft::machine::Raft;
use crate::raft::metrics;
use crate::tables::Store;

/// The leader of the group, as far as this member knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The term.
    pub term: u64,
    /// Id and address of the leader; `None` during an election.
    pub leader: Option<(u64, String)>,
    /// `true` if this process leads. Only a majority can confirm that it still does: see
    /// [`Group::read`](crate::Group::read).
    pub mine: bool,
}

/// Returns how long a leader may go without responses from a majority before it is no longer
/// reported as leading. This is 1 s with the default timers or shorter ones, and always longer than
/// the election timeout.
pub(crate) fn quorum_timeout(raft: &Raft) -> Duration {
    Duration::from_millis((raft.config().election_timeout_max * 5 / 3).max(1_000))
}

/// Publishes the current leader in `seen` until openraft ends. Reports to `began` whenever this
/// process starts to lead.
///
/// While `hangs` says that this member's disk does not respond, no leader is reported. Openraft may
/// be blocked on the disk, so its information may be stale. The only voter of a group is exempt.
pub(crate) async fn follow(
    raft: Raft,
    seen: watch::Sender<Leadership>,
    mut hangs: watch::Receiver<bool>,
    began: impl Fn(u64),
) {
    let mut metrics = raft.server_metrics();
    loop {
        let next = {
            let now = metrics::read(&metrics, Clone::clone);
            let address = |id: u64| {
                now.membership_config
                    .membership()
                    .get_node(&id)
                    .map(|node| (id, node.addr.clone()))
            };
            let sole = now.membership_config.membership().voter_ids().eq([now.id]);
            let knows = sole || !hangs.get_and_update();
            Leadership {
                term: now.vote.leader_id.term,
                leader: now.current_leader.filter(|_| knows).and_then(address),
                mine: now.state.is_leader() && knows,
            }
        };
        if next.mine {
            began(next.term);
        }
        seen.send_if_modified(|known| {
            let changed = *known != next;
            *known = next;
            changed
        });
        let changed = tokio::select! {
            biased;
            changed = metrics.changed() => changed.is_ok(),
            Ok(()) = hangs.changed() => true,
        };
        if !changed {
            // After openraft has ended, no leader is known.
            seen.send_replace(Leadership::default());
            return;
        }
    }
}

/// The leader's clock, in milliseconds called *ticks*. A new leader starts from the ticks that are
/// stored in the tables, and adds the monotonic time since then.
///
/// Ticks are used for timeouts, such as those of the gateways' leases. Safety does not depend on
/// them. If the leader had not applied all entries when it began, its ticks are a little low, and
/// timeouts are a little late.
#[derive(Default)]
pub(crate) struct Ticks {
    /// The term, the ticks in the tables, and the monotonic clock, all from the moment when this
    /// leadership began.
    began: Mutex<Option<(u64, u64, Duration)>>,
}

impl Ticks {
    /// Returns the current ticks of a leader in `term`.
    pub(crate) fn now(
        &self,
        term: u64,
        store: &Store,
        clock: &dyn Clock,
    ) -> Result<u64, ConsensusError> {
        let of_term = |began: &(u64, u64, Duration)| began.0 == term;
        let known = self.began.lock().filter(of_term);
        let (_, ticks_ms, since) = match known {
            Some(known) => known,
            None => {
                // Read the ticks without the lock, because this may wait for the disk. If calls
                // race, the first stored result wins.
                let fresh = (term, applied_ticks(store)?, clock.monotonic());
                let mut began = self.began.lock();
                let first = began.filter(of_term).unwrap_or(fresh);
                *began.insert(first)
            }
        };
        let elapsed = clock.monotonic().saturating_sub(since);
        Ok(ticks_ms.saturating_add(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)))
    }
}

/// Returns the ticks in the row of the cluster; 0 before it is initialized.
fn applied_ticks(store: &Store) -> Result<u64, ConsensusError> {
    let reading = || "reading the cluster's row".to_string();
    let rows = store
        .snapshot()
        .map_err(ConsensusError::storage(reading()))?;
    let row = rows
        .get(Table::Cluster, b"cluster")
        .map_err(|error| ConsensusError::storage(reading())(std::io::Error::other(error)))?;
    let Some(row) = row else { return Ok(0) };
    let row: ClusterRow = codec::decode(&row)
        .map_err(|error| ConsensusError::storage(reading())(std::io::Error::other(error)))?;
    Ok(row.ticks_ms)
}
