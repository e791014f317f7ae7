//! Keeps the log for a member that is absent, so that it needs no snapshot when it returns.
//!
//! Each member remembers the *replicated index*, up to which all members have the log. Only the
//! leader can know that index, so it tells the others, which then have the entries too if one of
//! them is elected. The index is not stored. After a restart it is 0, so the member keeps what it
//! has until it learns more. A wrong index only costs space or a snapshot.
//!
//! The entries after the replicated index outlive [`Settings::log_keep`] as long as the log is
//! smaller than the tables and the disk has room. A member that was removed does not count.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;

use crate::log::Log;
use crate::raft::machine::Raft;
use crate::raft::metrics;
use crate::raft::peer::Peer;
use crate::settings::Settings;
use crate::wire::MemberRequest;

/// Maximum number of entries that are kept for an absent member. The position of an entry takes up
/// to 70 bytes of memory. Twelve hours with 100 commits a second reach this limit.
pub(super) const MAX_ENTRIES: u64 = 1 << 22;

/// The timeout of a message with the replicated index, and the shortest pause between two of them.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Computes the replicated index while this member leads, and sends it to the others. That happens
/// twice within `log_keep`, so the index never delays a purge while all members are present.
pub(super) async fn share_replicated_index(
    raft: Raft,
    log: Arc<Log>,
    log_keep: Duration,
    peer: impl Fn(u64, String) -> Peer,
) {
    loop {
        tokio::time::sleep(TIMEOUT.max(log_keep / 2)).await;
        let Some(replication) = metrics::read(&raft.metrics(), |now| now.replication.clone())
        else {
            continue;
        };
        let matched = replication.values();
        let matched: Vec<_> = matched.map(|last| Some(last.as_ref()?.index())).collect();
        let known = log.replicated.load(Ordering::Relaxed);
        let index = replicated_index(&matched, known, log.first_index());
        log.replicated.store(index, Ordering::Relaxed);

        let now = metrics::read(&raft.server_metrics(), Clone::clone);
        let members = now.membership_config.membership().nodes();
        let others = members.filter(|(id, _)| **id != now.id);
        let others: Vec<_> = others
            .map(|(id, node)| peer(*id, node.addr.clone()))
            .collect();
        let mut messages = Vec::new();
        for other in &others {
            messages.push(other.notify(MemberRequest::Replicated(index), TIMEOUT));
        }
        // A member that misses the message only keeps its log for longer.
        join_all(messages).await;
    }
}

/// Returns the size to which the log may grow for an absent member. `tables` is the length of the
/// tables' file, and `free` the free space of the disk.
pub(super) fn allowed_bytes(settings: &Settings, tables: u64, free: u64) -> u64 {
    // Leave room for a compaction of the tables, and stay well away from the reserve, at which
    // writes are refused.
    let has_room = free.saturating_sub(tables) / 2 >= settings.reserve_bytes.max(1);
    if has_room && !settings.log_keep.is_zero() {
        tables
    } else {
        0
    }
}

/// Returns the index up to which all members have the log, which begins at `first`.
///
/// `matched` has the last entry of each member, or `None` if the member has not responded to this
/// leader. The earlier result `known` then still applies to it.
fn replicated_index(matched: &[Option<u64>], known: u64, first: u64) -> u64 {
    let needs_snapshot = |last: u64| last + 1 < first;
    let waiting = matched
        .iter()
        .filter(|last| !last.is_some_and(needs_snapshot));
    let indexes = waiting.map(|last| last.unwrap_or(known));
    indexes.min().unwrap_or(known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicated_index_waits_for_members_that_can_use_the_log() {
        let cases = [
            (Some(90), 90, "all members are present"),
            (Some(30), 30, "a member lags"),
            (Some(9), 9, "a member needs the first entry"),
            (Some(8), 95, "a member needs a snapshot anyway"),
            (None, 20, "a member has not responded since the election"),
        ];
        for (third, expected, case) in cases {
            let index = replicated_index(&[Some(99), Some(95), third], 20, 10);
            assert_eq!(index, expected, "{case}");
        }
    }

    #[test]
    fn log_is_kept_for_absent_members_only_with_room() {
        const GIB: u64 = 1 << 30;
        let mut settings = Settings::new("/group");
        assert_eq!(allowed_bytes(&settings, GIB, 2 * GIB), GIB);
        assert_eq!(allowed_bytes(&settings, GIB, GIB + GIB / 4), 0);
        assert_eq!(allowed_bytes(&settings, GIB, 0), 0);
        settings.log_keep = Duration::ZERO;
        assert_eq!(allowed_bytes(&settings, GIB, 2 * GIB), 0);
    }
}
