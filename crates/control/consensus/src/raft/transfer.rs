//! Sends a snapshot from the leader to a member that is too far behind for the log.
//!
//! The stream of [`crate::snapshot`] is sent in parts of about 1 MiB. The receiver writes each part
//! to a new file and then responds. There is one transfer at a time on each side. The new tables
//! are used only after the last part has arrived, the stream is verified, and the file is durable.
//!
//! A part without a response is sent again, so a transfer survives a lost connection. It starts
//! again if either side restarts, or if another leader is elected.
//!
//! A transfer can take longer than the log is kept. So the leader keeps the entries that follow the
//! snapshot with a *hold*, until the member has caught up. Otherwise the member would need the next
//! snapshot at once.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::pass::PassKind;
use bytes::Bytes;
use openraft::errors::StreamingError;
use openraft::raft::SnapshotResponse;
use platform::disk::{self, Disk};
use platform::sync::Mutex;
use tokio::time::Instant;

use crate::failure::Failure;
use crate::log::Log;
use crate::log::holds::LogHold;
use crate::raft::divergence::Evidence;
use crate::raft::machine::{Raft, Snapshot, SnapshotSource};
use crate::raft::metrics;
use crate::raft::peer::Peer;
use crate::raft::transport::Unreachable;
use crate::record::{EntryId, StoredVote};
use crate::snapshot::{Header, Installer, Spools};
use crate::tables::{Ready, Store};
use crate::types::{SnapshotMeta, TypeConfig, Vote};
use crate::wire::{ClusterKey, MemberRequest, PeerResponse};

/// Time in which a receiver must write a part. Otherwise the part is sent again. It also limits
/// each request that precedes the first part.
pub(crate) const PART_TIMEOUT: Duration = Duration::from_secs(30);

/// Time for which a part is sent again before the transfer is given up. Transfers to other members
/// wait meanwhile.
const RETRY_FOR: Duration = Duration::from_secs(60);

/// Timeout for the last part, after which the receiver verifies all tables and makes them durable.
/// The duration of the transfer so far is added to it, to allow for large tables.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);
/// If a member makes no progress for this long after its snapshot, the leader stops keeping log
/// entries for it.
const GIVE_UP_AFTER: Duration = Duration::from_secs(300);

/// The leader's side of snapshot transfers.
pub(crate) struct Sender {
    store: Arc<Store>,
    disk: Arc<dyn Disk>,
    evidence: Arc<Evidence>,
    spools: Arc<Spools>,
    transfers: AtomicU64,
    turn: tokio::sync::Mutex<()>,
    log: Arc<Log>,
    /// The members that have got a snapshot, and not yet the entries after it.
    behind: Mutex<BTreeMap<u64, Behind>>,
}

struct Behind {
    hold: LogHold,
    /// The last entry that the member is known to have, and since when.
    matched: (u64, Instant),
}

impl Sender {
    pub(crate) fn new(
        store: Arc<Store>,
        log: Arc<Log>,
        disk: Arc<dyn Disk>,
        evidence: Arc<Evidence>,
        spools: Arc<Spools>,
    ) -> Self {
        Self {
            spools,
            evidence,
            store,
            log,
            behind: Mutex::default(),
            disk,
            transfers: AtomicU64::new(1),
            turn: tokio::sync::Mutex::default(),
        }
    }

    /// Moves each member's hold past the entries that the member has received since its snapshot.
    /// `matched` returns a member's last entry. The hold is dropped when the member reaches the
    /// index `present`, or makes no progress for `GIVE_UP_AFTER`.
    pub(crate) fn follow(&self, present: u64, matched: impl Fn(u64) -> Option<u64>) {
        self.behind.lock().retain(|member, behind| {
            let (known, since) = behind.matched;
            match matched(*member).filter(|index| *index > known) {
                Some(index) => {
                    behind.matched = (index, Instant::now());
                    behind.hold.keep_from(index);
                    index < present
                }
                None => since.elapsed() < GIVE_UP_AFTER,
            }
        });
    }

    /// Records the terms that begin in the entries up to `upto`, before a purge. Receivers of later
    /// snapshots need them to detect that the leader lacks entries which they have applied.
    pub(crate) async fn prepare_purge(self: &Arc<Self>, upto: u64) {
        if self.store.last_shared().is_none() {
            return;
        }
        let sender = self.clone();
        let note = move || sender.evidence.note_terms(&sender.log, upto, &*sender.disk);
        // Continue with the purge even if this fails, because the disk may be full and the purge
        // frees space.
        if let Err(error) = disk::run(&*self.disk, note).await {
            tracing::warn!(%error, "failed to record the terms of purged entries");
        }
    }

    /// Sends `peer` the first entry of each purged term. From these, `peer` can tell whether the
    /// coming snapshot lacks entries that it has already applied.
    async fn announce(&self, peer: &Peer, ballot: StoredVote) -> io::Result<()> {
        let evidence = self.evidence.clone();
        let files = self.disk.clone();
        let starts = disk::run(&*self.disk, move || Ok(evidence.term_starts(&*files))).await?;
        let request = MemberRequest::TermStarts { ballot, starts };
        peer.notify(request, PART_TIMEOUT)
            .await
            .map_err(io::Error::other)
    }
}

/// Sends the current tables to `peer`, with the leader's `vote`, unless `check_history` fails. That
/// check runs after the wait for other transfers, because `peer` may be set back during the wait.
pub(crate) async fn send(
    sender: &Sender,
    peer: &Peer,
    vote: Vote,
    check_history: impl Future<Output = Result<(), Unreachable>>,
) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
    // Hold the whole log, because openraft resumes replication at the checkpoint that it has
    // chosen, which is older than the tables that are sent.
    let hold = sender.log.holds.hold();
    let _turn = sender.turn.lock().await;
    let begun = Instant::now();
    let unreachable = |error: &dyn std::error::Error| {
        StreamingError::Unreachable(openraft::errors::Unreachable::from_string(
            error.to_string(),
        ))
    };

    check_history.await.map_err(|error| unreachable(&error))?;
    let broken = |error: io::Error| unreachable(&error);
    sender
        .announce(peer, StoredVote::of(&vote))
        .await
        .map_err(broken)?;
    let transfer = sender.transfers.fetch_add(1, Ordering::Relaxed);
    let rows = sender.store.snapshot().map_err(broken)?;
    // The tables are marked as outdated if the data nodes have seen newer metadata. Never send such
    // tables, because they could overwrite that newer metadata on the receiver.
    let cluster = meta::query::cluster(&rows).map_err(|error| unreachable(&error))?;
    if let Some(reason) = cluster.and_then(|cluster| cluster.outdated) {
        return Err(unreachable(&io::Error::other(reason.to_string())));
    }
    let stream = sender
        .spools
        .start(rows, 0, PassKind::Transfer, peer.address());
    let mut stream = stream.map_err(broken)?;
    let at = stream.header().index();
    tracing::info!(to = peer.address(), at, "sending a snapshot");
    let mut part = stream
        .next_block()
        .await
        .map_err(broken)?
        .unwrap_or_default();
    let mut offset = 0;
    loop {
        let next = stream
            .next_block()
            .await
            .map_err(broken)?
            .unwrap_or_default();
        let (last, length) = (next.is_empty(), part.len() as u64);
        let request = MemberRequest::Snapshot {
            ballot: StoredVote::of(&vote),
            transfer,
            offset,
            bytes: part,
            last,
        };
        let timeout = if last {
            INSTALL_TIMEOUT + begun.elapsed()
        } else {
            PART_TIMEOUT
        };
        // Before the first part has arrived, there is no progress that a retry could save.
        let retry_for = if offset > 0 {
            RETRY_FOR
        } else {
            Duration::ZERO
        };
        let ballot = match peer
            .send_with_retries(request, timeout, retry_for)
            .await
            .map_err(|error| unreachable(&error))?
        {
            PeerResponse::Snapshot { ballot } => ballot,
            other => return Err(unreachable(&peer.confused(&other))),
        };
        offset += length;
        if last || ballot > StoredVote::of(&vote) {
            tracing::info!(
                to = peer.address(),
                at,
                bytes = offset,
                whole = last,
                "snapshot sent"
            );
            let matched = (sender.log.first_index(), Instant::now());
            let behind = Behind { hold, matched };
            sender.behind.lock().insert(peer.id, behind);
            return Ok(SnapshotResponse::new(ballot.to_raft()));
        }
        part = next;
    }
}

/// A part of a stream.
pub(crate) struct Part {
    pub(crate) from: u64,
    pub(crate) transfer: u64,
    pub(crate) offset: u64,
    pub(crate) bytes: Bytes,
    pub(crate) last: bool,
}

/// A follower's side of snapshot transfers.
pub(crate) struct Receiver {
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    failure: Failure,
    key: ClusterKey,
    /// The current transfer. It stays locked until the snapshot is installed. So if the leader
    /// sends the snapshot again, that copy cannot be acknowledged before the first one is
    /// installed.
    incoming: tokio::sync::Mutex<Option<Incoming>>,
}

/// An unfinished transfer.
struct Incoming {
    from: u64,
    transfer: u64,
    offset: u64,
    installer: Installer,
}

impl Incoming {
    /// Returns whether `part` was written already, and is repeated because its response was lost.
    /// A first part always begins a new transfer, because a leader that has restarted uses the
    /// numbers of its transfers again.
    fn has(&self, part: &Part) -> bool {
        (self.from, self.transfer) == (part.from, part.transfer)
            && (1..self.offset).contains(&part.offset)
            && !part.last
    }
}

impl Receiver {
    pub(crate) fn new(dir: &Path, disk: Arc<dyn Disk>, failure: Failure, key: ClusterKey) -> Self {
        Self {
            dir: dir.to_owned(),
            disk,
            failure,
            key,
            incoming: tokio::sync::Mutex::default(),
        }
    }

    /// Writes a part to the file. After the last part, lets openraft install the snapshot. Returns
    /// the vote of this member.
    pub(crate) async fn take_in(
        &self,
        raft: &Raft,
        ballot: StoredVote,
        part: Part,
    ) -> Result<StoredVote, String> {
        let known = metrics::read(&raft.metrics(), |now| StoredVote::of(&now.vote));
        if ballot < known {
            return Ok(known);
        }
        let mut slot = self.incoming.lock().await;
        if slot.as_ref().is_some_and(|incoming| incoming.has(&part)) {
            return Ok(ballot);
        }
        let last = part.last;
        let incoming = self.next(slot.take(), part).await?;
        if !last {
            *slot = Some(incoming);
            return Ok(ballot);
        }

        let ready = disk::run(&*self.disk, move || {
            incoming.installer.finish().map_err(io::Error::other)
        })
        .await;
        let ready = ready.map_err(|error| error.to_string())?;
        let (ready, summary) = ready;
        self.install(raft, ballot, ready, &summary.header).await
    }

    /// Adds `part` to a transfer. Parts must arrive in order; any other part ends the transfer.
    async fn next(&self, current: Option<Incoming>, part: Part) -> Result<Incoming, String> {
        let Part {
            from,
            transfer,
            offset,
            bytes,
            ..
        } = part;
        let (dir, disk, failure) = (self.dir.clone(), self.disk.clone(), self.failure.clone());
        let fits =
            |now: &Incoming| (now.from, now.transfer, now.offset) == (from, transfer, offset);
        let current = current.filter(|now| offset > 0 && fits(now));
        if current.is_none() && offset > 0 {
            return Err(format!(
                "part {offset} of snapshot {transfer} does not follow the previous part; start the \
                transfer again"
            ));
        }

        let write = move || {
            let mut incoming = match current {
                Some(incoming) => incoming,
                None => Incoming {
                    from,
                    transfer,
                    offset,
                    installer: Installer::begin(&dir, disk, failure)?,
                },
            };
            incoming.installer.push(&bytes).map_err(io::Error::other)?;
            incoming.offset += bytes.len() as u64;
            Ok(incoming)
        };

        disk::run(&*self.disk, write)
            .await
            .map_err(|error| error.to_string())
    }

    /// Gives a complete snapshot to openraft. Refuses one that no leader of this cluster can have
    /// sent, because openraft would panic.
    async fn install(
        &self,
        raft: &Raft,
        ballot: StoredVote,
        ready: Ready,
        header: &Header,
    ) -> Result<StoredVote, String> {
        let (cluster, generation) = (header.cluster_id, header.generation);
        if cluster != 0
            && (ClusterKey {
                cluster,
                generation,
            }) != self.key
        {
            return Err("the snapshot is of another cluster or generation".into());
        }

        let last = ready.applied.last.ok_or("the snapshot is empty")?;
        let committed = metrics::read(&raft.metrics(), |now| {
            now.local_committed.as_ref().map(EntryId::of)
        });
        let newer = committed.is_none_or(|known| last > known);
        if !ballot.granted
            || last.term > ballot.term
            || (newer && committed.is_some_and(|known| last.index <= known.index))
        {
            return Err(format!(
                "entry {} of term {} cannot be in a snapshot of this leader",
                last.index, last.term
            ));
        }

        let membership = ready
            .applied
            .membership()
            .map_err(|error| error.to_string())?;
        let meta = SnapshotMeta {
            last_log_id: Some(last.to_raft()),
            last_membership: membership,
        };

        let snapshot = Snapshot {
            meta,
            snapshot: SnapshotSource::Received(Arc::new(Mutex::new(Some(ready)))),
        };

        let installed = raft.install_full_snapshot(ballot.to_raft(), snapshot).await;
        let response = installed.map_err(|error| error.to_string())?;
        tracing::info!(at = last.index, "snapshot installed");
        Ok(StoredVote::of(&response.vote))
    }
}
