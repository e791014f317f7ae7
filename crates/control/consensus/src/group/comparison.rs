//! Members verify their tables, and compare them with each other.
//!
//! Checksums find what the disk has damaged. They do not find a bug or a memory fault that gave one
//! member different rows. So every member hashes a range of its rows at each *mark*, a log entry
//! that all members select by the same rule (see [`crate::tables::marks`]). The range begins at a
//! cursor that is stored in the tables, and that the leader then advances with a command. So all
//! members hash the same range, also after an election. At 32 MiB every 30 s, a cycle through all
//! rows takes 16 minutes for each GiB. In a log from before [`PASSES_LEVEL`] there is no cursor,
//! so each hash covers all rows.
//!
//! After its start, a member also reads all rows, to check the pages that no request needs.
//!
//! The leader collects the hashes. If a majority of the voters has the same one for a mark, the
//! leader tells all members, and one with another hash stops as damaged. Without such a majority,
//! the right hash is unknown, so the difference is only shown to operators.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::pass::{PassKind, Share};
use domain::level::PASSES_LEVEL;
use futures_util::future::{join_all, try_join};
use meta::passes::{RowCursor, hash_cursor, row_count};
use platform::disk::{self, Disk};
use platform::sync::{Mutex, watch};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::proposals::Proposal;
use crate::failure::Failure;
use crate::passes::Passes;
use crate::raft::leadership::Leadership;
use crate::raft::machine::Raft;
use crate::raft::metrics;
use crate::raft::peer::Peer;
use crate::snapshot::range_hash;
use crate::tables::preload::preload;
use crate::tables::{FILE, Snapshot, Store};
use crate::wire::{MarkHash, MemberReport, MemberRequest, PeerResponse};

/// Interval in which the leader asks the members for their hashes and their free space.
const ASK_EVERY: Duration = Duration::from_secs(5);

/// Bytes of rows that are verified in one step. A guess: some milliseconds of work.
const STEP_BYTES: u64 = 1 << 20;

/// The share of time that the verification after a start may use. It need not finish quickly,
/// because requests verify every page that they read anyway.
const AFTER_START: Share = Share::percent(5);

/// The hash of this member, and what the leader knows of the others.
pub(crate) struct Comparison {
    pub(crate) store: Arc<Store>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    pub(crate) failure: Failure,
    pub(crate) range_bytes: u64,
    pub(crate) preload_bytes: u64,
    pub(crate) passes: Passes,
    pub(crate) own: Mutex<Option<MarkHash>>,
    /// The last report of each member that has responded to the last request.
    pub(crate) reports: Mutex<BTreeMap<u64, MemberReport>>,
}

impl Comparison {
    /// Reads all rows now, and a range at each mark. Ends after an error, which stops the group.
    pub(super) async fn run(
        self: Arc<Self>,
        proposals: mpsc::Sender<Proposal>,
        leadership: watch::Receiver<Leadership>,
    ) {
        let marks = self.hash_at_marks(proposals, leadership);
        let after_start = async {
            // A start drops the file from the page cache, which could hold bytes that never reached
            // the disk (ADR 111). A failed preload can be ignored, because requests and the
            // verification report any error in a page that is in use.
            if let Err(error) = preload(&self.disk, self.dir.join(FILE), self.preload_bytes).await {
                tracing::debug!(%error, "the tables were not preloaded");
            }
            self.verify(AFTER_START).await
        };
        // Any error is already recorded in `failure`, which stops the group.
        let _ = try_join(after_start, marks).await;
    }

    /// Reads all rows, which compares their pages with the checksums. Each step has its own
    /// snapshot.
    pub(crate) async fn verify(&self, share: Share) -> io::Result<()> {
        let count = |rows: &Snapshot| row_count(rows).map_err(io::Error::other);
        let total = self.read(self.store.snapshot()?, count).await?;
        let pass = self.passes.begin(PassKind::Hash, "", total);
        let mut cursor = RowCursor::default();
        loop {
            let begun = Instant::now();
            let before = cursor.rows;
            let step = move |rows: &Snapshot| range_hash(rows, &cursor, STEP_BYTES);
            let (_, Some(next)) = self.read(self.store.snapshot()?, step).await? else {
                return Ok(());
            };
            pass.advance(next.rows - before);
            cursor = next;
            tokio::time::sleep(share.rest_after(begun.elapsed())).await;
        }
    }

    async fn hash_at_marks(
        &self,
        proposals: mpsc::Sender<Proposal>,
        leadership: watch::Receiver<Leadership>,
    ) -> io::Result<()> {
        let range_bytes = self.range_bytes;
        loop {
            let rows = self.store.marks.next().await;
            let index = rows.index();
            let step = move |rows: &Snapshot| {
                let level = meta::query::level(rows).map_err(io::Error::other)?;
                let bytes = if level < PASSES_LEVEL {
                    u64::MAX
                } else {
                    range_bytes
                };
                let from = hash_cursor(rows).map_err(io::Error::other)?;
                let (hash, next) = range_hash(rows, &from.clone().unwrap_or_default(), bytes)?;
                Ok((hash, from, next))
            };
            let (hash, from, next) = self.read(rows, step).await?;
            *self.own.lock() = Some(MarkHash { index, hash });

            if next == from || !leadership.get().mine {
                continue;
            }
            let commands = vec![meta::Command::SaveHashCursor { at: next }];
            let (reply_to, reply) = oneshot::channel();
            let proposal = Proposal {
                expected_term: None,
                bytes: domain::codec::encode(&commands).len(),
                commands,
                reply_to,
            };
            // If the proposal fails, the cursor stays, and the next mark hashes the same range
            // again.
            if proposals.try_send(proposal).is_ok() {
                let _ = tokio::time::timeout(ASK_EVERY, reply).await;
            }
        }
    }

    async fn read<T: Send + 'static>(
        &self,
        rows: Snapshot,
        job: impl FnOnce(&Snapshot) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let result = disk::run(&*self.disk, move || job(&rows)).await;
        self.failure.noting("reading all rows", result)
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
        // Ignore an error here. A disk that cannot report its free space also fails the next write,
        // which is reported.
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
            let now = metrics::read(&raft.server_metrics(), Clone::clone);
            let membership = now.membership_config.membership();
            if !now.state.is_leader() || membership.nodes().count() == 1 {
                self.reports.lock().clear();
                continue;
            }

            let others = membership.nodes().filter(|(id, _)| **id != now.id);
            let others = others.map(|(id, node)| peer(*id, node.addr.clone()));
            let asked = others
                .filter(|peer| peer.followers.level(peer.id).is_some())
                .map(|peer| async move {
                    match peer
                        .send_request(MemberRequest::Report { agreed }, ASK_EVERY)
                        .await
                    {
                        Ok(PeerResponse::Report(report)) => Some((peer.id, report)),
                        // Ignore members that do not respond. The heartbeats already reveal them.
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
