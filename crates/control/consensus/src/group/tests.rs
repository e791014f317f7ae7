//! Orders of events that a simulation on one thread does not produce.

mod messages;

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use openraft::{EntryPayload, LogId};
use testkit::clock::SimClock;
use testkit::sim_disk::SimDisk;

use super::*;
use crate::record::{Members, StoredVote, Voters};
use crate::types::{Entry, TypeConfig};
use crate::wire::{Append, CheckedAppend, MemberRequest, PeerResponse};

const KEY: ClusterKey = ClusterKey {
    cluster: 7,
    generation: 1,
};

/// The vote of member 1 as the leader of term 1.
const LEADER: StoredVote = StoredVote {
    term: 1,
    granted: true,
    node: 1,
};

/// Opens an empty member, which has the id 2.
async fn empty_member() -> Group {
    let member = Member {
        identity: Identity {
            key: KEY,
            node: 2,
            initial_members: Vec::new(),
        },
        transport: Arc::new(Alone),
    };
    let (disk, clock) = (Arc::new(SimDisk::new(1)), Arc::new(SimClock::new(0)));
    let opened = Group::open_member(Settings::simulated("/meta"), member, disk, clock);
    opened.await.unwrap()
}

/// Returns the first two entries of [`LEADER`], which are committed.
fn first_entries() -> AppendEntriesRequest<TypeConfig> {
    let members = Members::alone(1, "leader:1").to_raft().unwrap();
    let payloads = [EntryPayload::Membership(members), EntryPayload::Blank];
    let entry = |(index, payload)| Entry {
        log_id: LogId::new_term_index(1, index),
        payload,
    };
    AppendEntriesRequest {
        vote: LEADER.to_raft(),
        prev_log_id: None,
        entries: (0..).zip(payloads).map(entry).collect(),
        leader_commit: Some(LogId::new_term_index(1, 1)),
    }
}

fn checked(request: AppendEntriesRequest<TypeConfig>) -> MemberRequest {
    MemberRequest::CheckedAppend(CheckedAppend {
        append: Append::of(request),
        previous_crc: None,
        voters: Voters::OnlyThisMember,
    })
}

#[tokio::test(start_paused = true)]
async fn a_skipped_snapshot_is_acknowledged_when_its_entries_are_durable() {
    let group = empty_member().await;
    let heartbeat = AppendEntriesRequest {
        entries: Vec::new(),
        leader_commit: None,
        ..first_entries()
    };
    group.respond_to(1, checked(heartbeat)).await;

    // The entries are committed by others, and applied here before the log is synced.
    group.inner.log.pause();
    let (follower, append) = (group.clone(), checked(first_entries()));
    tokio::spawn(async move { follower.respond_to(1, append).await });
    group.applied().wait_for(|at| *at == 1).await.unwrap();

    let (mut writer, mut stream) = (group.local_backup(0).unwrap(), Vec::new());
    while let Some(block) = writer.next_block().unwrap() {
        stream.extend(block);
    }
    let snapshot = MemberRequest::Snapshot {
        ballot: LEADER,
        transfer: 1,
        offset: 0,
        bytes: stream.into(),
        last: true,
    };
    let mut response = std::pin::pin!(group.respond_to(1, snapshot));
    let early = tokio::time::timeout(Duration::from_secs(1), &mut response).await;
    assert!(early.is_err(), "acknowledged before the sync: {early:?}");

    group.inner.log.resume();
    assert!(matches!(response.await, PeerResponse::Snapshot { .. }));
}
