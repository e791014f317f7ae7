//! Members verify their tables, and compare them with each other.
//!
//! Checksums find what the disk has damaged. They do not find a bug or a fault of the memory that
//! gave one member other rows. So at each mark (see [`crate::tables::marks`]), every member
//! computes the hash of all its rows. This also reads pages that no request needs, so a member does
//! it after its start, too.
//!
//! The leader collects the hashes. If a majority of the voters has the same one for a mark, the
//! leader tells all members, and one with another hash stops as damaged. Without such a majority,
//! the right hash is unknown, so the difference is only shown to operators.
//!
//! Limit: members before level 4 do not take part.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::disk::{self, Disk};
use domain::level::NAMED_LEVEL;
use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;

use crate::failure::Failure;
use crate::raft::machine::Raft;
use crate::raft::peer::Peer;
use crate::snapshot::state_hash;
use crate::tables::{Snapshot, Store};
use crate::wire::{MarkHash, MemberReport, MemberRequest, PeerResponse};

/// Interval in which the leader asks the members. It is also how late it learns of a full disk.
const ASK_EVERY: Duration = Duration::from_secs(5);

/// The hash of this member, and what the leader knows of the others.
pub(crate) struct Comparison {
    pub(crate) store: Arc<Store>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    pub(crate) failure: Failure,
    pub(crate) own: Mutex<Option<MarkHash>>,
    /// The last report of each member that has responded to the last request.
    pub(crate) reports: Mutex<BTreeMap<u64, MemberReport>>,
}

impl Comparison {
    /// Reads all rows now, and at each mark. Ends after an error, which stops the group.
    pub(crate) async fn hash_at_marks(self: Arc<Self>) {
        let mut hashed = self.verify().await;
        while hashed.is_ok() {
            let rows = self.store.marks.next().await;
            let hash = self.hash(rows).await;
            hashed = hash.map(|hash| *self.own.lock() = Some(hash));
        }
    }

    /// Reads all rows, which compares their pages with the checksums.
    pub(crate) async fn verify(&self) -> std::io::Result<()> {
        self.hash(self.store.snapshot()?).await.map(drop)
    }

    async fn hash(&self, rows: Snapshot) -> std::io::Result<MarkHash> {
        let index = rows.index();
        let hash = disk::run(&*self.disk, move || state_hash(&rows)).await;
        let hash = self.failure.noting("reading all rows", hash)?;
        Ok(MarkHash { index, hash })
    }

    /// Stops this member if its hash contradicts that of the majority. Returns its report.
    pub(crate) async fn report(&self, agreed: Option<MarkHash>) -> MemberReport {
        let hash = *self.own.lock();
        let (disk, dir, failure) = (self.disk.clone(), self.dir.clone(), self.failure.clone());
        let space = disk::run(&*self.disk, move || {
            if let Some((own, agreed)) = hash.zip(agreed)
                && own.contradicts(&agreed)
            {
                failure.note_damage(&format!(
                    "after log entry {}, its rows differ from those of the majority",
                    own.index
                ));
            }
            disk.space(&dir)
        });
        // A disk that cannot tell its space fails the next write, which reports it.
        let free_bytes = space.await.ok().map(|space| {
            let has_inodes = space.free_inodes >= space.reserved_inodes();
            if has_inodes { space.free } else { 0 }
        });
        MemberReport { hash, free_bytes }
    }

    /// Collects the reports of all members whenever this one leads.
    pub(crate) async fn collect(self: Arc<Self>, raft: Raft, peer: impl Fn(u64, String) -> Peer) {
        let mut agreed = None;
        loop {
            tokio::time::sleep(ASK_EVERY).await;
            let now = raft.server_metrics().borrow_watched().clone();
            let membership = now.membership_config.membership();
            if !now.state.is_leader() || membership.nodes().count() == 1 {
                self.reports.lock().clear();
                continue;
            }

            let others = membership.nodes().filter(|(id, _)| **id != now.id);
            let others = others.map(|(id, node)| peer(*id, node.addr.clone()));
            let asked = others
                .filter(|peer| peer.followers.level(peer.id) >= NAMED_LEVEL)
                .map(|peer| async move {
                    match peer
                        .send_request(MemberRequest::Report { agreed }, ASK_EVERY)
                        .await
                    {
                        Ok(PeerResponse::Report(report)) => Some((peer.id, report)),
                        // The heartbeats show who does not respond.
                        _ => None,
                    }
                });
            let mut reports: BTreeMap<_, _> = join_all(asked).await.into_iter().flatten().collect();
            reports.insert(now.id, self.report(agreed).await);

            let of_voters = membership.voter_ids().map(|id| reports.get(&id)?.hash);
            agreed = majority(&of_voters.collect::<Vec<_>>());
            *self.reports.lock() = reports;
        }
    }

    /// Returns the free bytes of a member, and whether its hash contradicts that of another one.
    pub(crate) fn state_of(&self, id: u64) -> (Option<u64>, bool) {
        let reports = self.reports.lock();
        let report = reports.get(&id);
        let mut all = reports.values().filter_map(|other| other.hash);
        let own = report.and_then(|report| report.hash);
        let differs = own.is_some_and(|own| all.any(|other| own.contradicts(&other)));
        (report.and_then(|report| report.free_bytes), differs)
    }
}

/// Returns the hash that more than half of all voters have.
fn majority(voters: &[Option<MarkHash>]) -> Option<MarkHash> {
    let count = |hash: &MarkHash| {
        voters
            .iter()
            .filter(|voter_hash| **voter_hash == Some(*hash))
            .count()
    };
    let mut hashes = voters.iter().flatten().copied();
    hashes.find(|hash| 2 * count(hash) > voters.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_counts_voters_that_have_not_responded() {
        let hash = |digit: char| {
            let byte = digit.to_digit(10)? as u8;
            Some(MarkHash {
                index: 7,
                hash: [byte; 32],
            })
        };
        for (voters, expected) in [("112", '1'), ("1-1", '1'), ("12-", '-'), ("112--", '-')] {
            let hashes: Vec<_> = voters.chars().map(hash).collect();
            assert_eq!(majority(&hashes), hash(expected), "{voters}");
        }
    }
}
