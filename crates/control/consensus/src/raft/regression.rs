//! Detects a *regression*: a member has lost entries that it acknowledged, for example because it
//! was set back to an older disk image. Messages and the marker file say `rolled back`.
//!
//! An entry is committed once a majority has acknowledged it. If a member loses entries or its
//! vote, two of three members may elect a leader that lacks a committed entry. Also, openraft's
//! leader assumes that acknowledged entries stay, so it would search forever for the position at
//! which the two logs agree.
//!
//! So a leader remembers how much each follower has acknowledged in its term. If a follower's log
//! later ends before that position, the leader tells it so. The follower writes a marker into its
//! directory, responds to the others with [`PeerResponse::Regressed`] from then on, and does not
//! stand for election. An operator replaces it by a new member with `kvfs coord members replace`.
//!
//! Limit: a leader only knows what was acknowledged to itself. If the leadership changed while the
//! member was down, the new leader sends it the missing entries, and nothing is reported.
//! If committed entries are lost in this way, [`divergence`](super::divergence) detects it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use domain::sentences::regression::{
    DIVERGED_REASON, LOST_CHANGES_FILE, lost_changes_reason, old_copy_reason, saves_lost_changes,
};
use platform::clock::Clock;
use platform::disk::{self, Disk};
use platform::poison::Marker;
use platform::sync::{Mutex, watch};
use tokio::sync::Notify;

use crate::log::Log;
use crate::record::{EntryId, StoredVote};
use crate::snapshot::Writer;
use crate::tables::Store;
use crate::wire::{Append, Appended, PeerResponse};

/// Name of the marker file.
const MARKER_FILE: &str = "rolled-back";

/// Why a member no longer takes part after a regression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegressionCause {
    /// The member's own directory is an old copy, and has no changes that the others lack.
    OldCopy,
    /// The group has lost changes, which the member saves in [`LOST_CHANGES_FILE`].
    LostChanges,
}

impl RegressionCause {
    /// Derives the cause from the sentence in a marker file, or in the response of another member.
    pub(crate) fn parse_stored(reason: &str) -> Self {
        if saves_lost_changes(reason) {
            Self::LostChanges
        } else {
            Self::OldCopy
        }
    }
}

/// The leader's knowledge of its followers' logs.
#[derive(Default)]
pub(crate) struct Followers {
    /// For each member, the leader's vote and the last entry that the member acknowledged.
    acknowledged: Mutex<BTreeMap<u64, (StoredVote, EntryId)>>,
    /// Members that reported a regression, and their reasons.
    regression_reasons: Mutex<BTreeMap<u64, String>>,
    /// Those of them that were set back to a time when they were the only voter.
    former_sole_voters: Mutex<BTreeSet<u64>>,
    /// Members whose history differs from that of the leader with this vote.
    diverged_members: Mutex<BTreeMap<u64, StoredVote>>,
    new_divergence: Notify,
    /// The command level of each member: a number that says which commands the member's release can
    /// apply.
    levels: Mutex<BTreeMap<u64, u32>>,
    /// The number of responses of each member to entries and heartbeats.
    responses: Mutex<BTreeMap<u64, u64>>,
    /// The time that the last heartbeat to each member has taken.
    round_trips: Mutex<BTreeMap<u64, Option<Duration>>>,
    /// The highest commit index that was sent to any follower.
    sent_commit_index: AtomicU64,
}

impl Followers {
    /// Returns the last entry that `node` has acknowledged to the leader whose vote is `ballot`. To
    /// detect a regression, call this before the request is sent. Otherwise a delayed response
    /// could seem to lack entries that were acknowledged in the meantime.
    pub(crate) fn acknowledged(&self, node: u64, ballot: StoredVote) -> Option<EntryId> {
        let last_acknowledged = self.acknowledged.lock().get(&node).copied();
        last_acknowledged
            .filter(|(vote, _)| *vote == ballot)
            .map(|(_, upto)| upto)
    }

    /// Records the response of `node` to a request with the vote `ballot`.
    pub(crate) fn note_response(&self, node: u64, ballot: StoredVote, upto: Option<EntryId>) {
        *self.responses.lock().entry(node).or_default() += 1;
        let Some(upto) = upto else { return };
        self.regression_reasons.lock().remove(&node);
        let mut acknowledged = self.acknowledged.lock();
        let last_acknowledged = acknowledged.entry(node).or_insert((ballot, upto));
        *last_acknowledged = if last_acknowledged.0 == ballot {
            (ballot, last_acknowledged.1.max(upto))
        } else {
            (ballot, upto)
        };
    }

    /// Returns the number of requests to which `node` has responded.
    pub(crate) fn responses(&self, node: u64) -> u64 {
        self.responses.lock().get(&node).copied().unwrap_or(0)
    }

    /// Records how long `node` has taken to respond, or that it has not responded.
    pub(crate) fn set_round_trip(&self, node: u64, round_trip_time: Option<Duration>) {
        self.round_trips.lock().insert(node, round_trip_time);
    }

    /// Returns how long `node` takes to respond, if it does.
    pub(crate) fn round_trip(&self, node: u64) -> Option<Duration> {
        self.round_trips.lock().get(&node).copied().flatten()
    }

    /// Records the commit index of a request. Must be called before the request is sent, so that no
    /// follower can apply an entry above the recorded index.
    pub(crate) fn record_sent_commit_index(&self, commit: Option<EntryId>) {
        self.sent_commit_index
            .fetch_max(commit.map_or(0, |commit| commit.index), Ordering::SeqCst);
    }

    /// Returns the index up to which followers may have applied entries.
    pub(crate) fn sent_commit_index(&self) -> u64 {
        self.sent_commit_index.load(Ordering::SeqCst)
    }

    /// Records that `node` has regressed.
    pub(crate) fn note_regression(&self, node: u64, why: String) {
        if self
            .regression_reasons
            .lock()
            .insert(node, why.clone())
            .is_none()
        {
            tracing::error!(
                node,
                why,
                "a coordinator no longer takes part, because it or another one was set back to an \
                 old copy; the status of the store shows the next step"
            );
        }
    }

    /// Records that `node` was set back to a time when it was the only voter.
    pub(crate) fn note_only_voter(&self, node: u64) {
        self.former_sole_voters.lock().insert(node);
    }

    /// Returns whether `node` has said that it was set back to a time when it was the only voter.
    pub(crate) fn was_only_voter(&self, node: u64) -> bool {
        self.former_sole_voters.lock().contains(&node)
    }

    /// Records that the history of `node` differs from that of the leader with the vote `ballot`.
    pub(crate) fn note_divergence(&self, node: u64, ballot: StoredVote) {
        if self.diverged_members.lock().insert(node, ballot) != Some(ballot) {
            tracing::warn!(
                node,
                "the log of another coordinator differs from this leader's, so one of the two was \
                 set back to an old copy; comparing them"
            );
            self.new_divergence.notify_one();
        }
    }

    pub(crate) fn has_diverged(&self, node: u64, ballot: StoredVote) -> bool {
        self.diverged_members.lock().get(&node) == Some(&ballot)
    }

    pub(crate) fn forget_divergence(&self, node: u64) {
        self.diverged_members.lock().remove(&node);
    }

    /// Waits until the history of any member differs. Returns those members, each with the vote of
    /// the leader that has noticed it.
    pub(crate) async fn until_diverged(&self) -> BTreeMap<u64, StoredVote> {
        loop {
            let diverged_members = self.diverged_members.lock().clone();
            if !diverged_members.is_empty() {
                return diverged_members;
            }
            self.new_divergence.notified().await;
        }
    }

    /// Records the highest level of commands that `node` knows.
    pub(crate) fn set_level(&self, node: u64, level: u32) {
        self.levels.lock().insert(node, level);
    }

    /// Returns the highest level of commands that `node` knows, or `None` if it has not responded
    /// yet.
    pub(crate) fn level(&self, node: u64) -> Option<u32> {
        self.levels.lock().get(&node).copied()
    }

    /// Returns the reason if `node` has regressed.
    pub(crate) fn regression_reason(&self, node: u64) -> Option<String> {
        self.regression_reasons.lock().get(&node).cloned()
    }
}

/// The leader's vote and the range of entries in an append request. They are kept to interpret the
/// follower's response.
pub(crate) struct SentAppend {
    ballot: StoredVote,
    previous: Option<EntryId>,
    last: Option<EntryId>,
}

impl SentAppend {
    pub(crate) fn of(append: &Append) -> Self {
        Self {
            ballot: append.ballot,
            previous: append.previous,
            last: append.last(),
        }
    }

    pub(crate) fn ballot(&self) -> StoredVote {
        self.ballot
    }

    /// Returns the last entry that the follower has, according to its response.
    pub(crate) fn acknowledged(&self, response: &Appended) -> Option<EntryId> {
        match response {
            Appended::All => self.last,
            Appended::Upto(upto) => *upto,
            Appended::Conflict | Appended::HigherVote(_) => None,
        }
    }

    /// Returns `true` if the response shows that the follower lacks an entry that it had
    /// acknowledged `acknowledged_before` the request.
    pub(crate) fn contradicts(
        &self,
        response: &Appended,
        acknowledged_before: Option<EntryId>,
    ) -> bool {
        matches!(response, Appended::Conflict)
            && acknowledged_before.is_some()
            && self.previous <= acknowledged_before
    }
}

/// Records whether this member has withdrawn from the group because of a regression, and why.
pub(crate) struct RegressionMarker {
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    dir: PathBuf,
    is_recorded: AtomicBool,
    /// Set as soon as the withdrawal begins, before its reason is known.
    is_withdrawing: AtomicBool,
    why: watch::Sender<Option<String>>,
}

impl RegressionMarker {
    /// Reads the marker in `dir`.
    pub(crate) fn read(disk: Arc<dyn Disk>, clock: Arc<dyn Clock>, dir: &Path) -> Self {
        let why = Marker::named(dir, MARKER_FILE).read(&*disk);
        Self {
            disk,
            clock,
            dir: dir.to_owned(),
            is_recorded: AtomicBool::new(why.is_some()),
            is_withdrawing: AtomicBool::new(why.is_some()),
            why: watch::Sender::new(why),
        }
    }

    /// Returns the reason if this member has regressed.
    pub(crate) fn reason(&self) -> Option<String> {
        self.why.get()
    }

    /// Returns the cause if this member has regressed.
    pub(crate) fn cause(&self) -> Option<RegressionCause> {
        self.reason().as_deref().map(RegressionCause::parse_stored)
    }

    /// Handles the leader's message that this member once acknowledged the entry
    /// `acknowledged_entry`.
    pub(crate) async fn on_regression_notice(
        &self,
        acknowledged_entry: EntryId,
        log: &Log,
    ) -> PeerResponse {
        let bounds = log.bounds();
        let last = bounds.last.max(bounds.purged);
        if last >= Some(acknowledged_entry) {
            return PeerResponse::Refused(format!(
                "this coordinator has entry {} of term {}",
                acknowledged_entry.index, acknowledged_entry.term
            ));
        }

        let why = old_copy_reason(acknowledged_entry.index, last.map_or(0, |last| last.index));
        self.withdraw(why, |_| Ok(())).await
    }

    /// Begins the withdrawal. From now on, this member must not acknowledge any change.
    pub(crate) fn stop_acknowledging(&self) {
        self.is_withdrawing.store(true, Ordering::SeqCst);
    }

    /// Returns whether this member has withdrawn, or is about to.
    pub(crate) fn is_withdrawing(&self) -> bool {
        self.is_withdrawing.load(Ordering::SeqCst)
    }

    /// Withdraws this member because its log differs from that of the others, although it has no
    /// changes that they lack.
    pub(crate) async fn withdraw_as_diverged(&self) -> PeerResponse {
        self.withdraw(DIVERGED_REASON.into(), |_| Ok(())).await
    }

    /// Withdraws this member because it has applied changes that the leader lacks. Saves its tables
    /// as a backup, so that an operator can restore those changes.
    pub(crate) async fn withdraw_and_save_changes(
        &self,
        store: &Arc<Store>,
        is_only_voter: bool,
    ) -> PeerResponse {
        let path = self.dir.join(LOST_CHANGES_FILE);
        let why = lost_changes_reason(store.applied().index(), path.display(), is_only_voter);
        let store = store.clone();
        let now_ms = self.clock.wall_ms();
        self.withdraw(why, move |disk| {
            let new = path.with_added_extension("new");
            if disk.exists(&new) {
                disk.remove(&new)?;
            }
            Writer::new(store.snapshot()?, now_ms)?.save(disk, &new)?;
            disk.rename(&new, &path)?;
            disk.sync_dir(path.parent().unwrap_or(&path))
        })
        .await
    }

    /// Withdraws this member from the group at once. Writes the marker file after `save` has
    /// succeeded.
    async fn withdraw(
        &self,
        why: String,
        save: impl FnOnce(&dyn Disk) -> io::Result<()> + Send + 'static,
    ) -> PeerResponse {
        self.stop_acknowledging();
        let is_first = self.why.send_if_modified(|stored_reason| {
            let is_first = stored_reason.is_none();
            stored_reason.get_or_insert_with(|| why.clone());
            is_first
        });
        if is_first {
            tracing::error!(
                why,
                "this coordinator no longer participates in the replication of the metadata; \
                 the status of the store shows the next step"
            );
            let marker = Marker::named(&self.dir, MARKER_FILE);
            let job_disk = self.disk.clone();
            let text = why.clone();
            let save_and_write_marker =
                move || save(&*job_disk).and_then(|()| marker.leave(&*job_disk, &text));
            match disk::run(&*self.disk, save_and_write_marker).await {
                Ok(()) => self.is_recorded.store(true, Ordering::Release),
                Err(error) => {
                    tracing::error!(%error, "failed to record the rollback; a restart retries it")
                }
            }
        }
        PeerResponse::Regressed(self.reason().unwrap_or(why))
    }

    /// Returns whether the marker is durable.
    pub(crate) fn is_recorded(&self) -> bool {
        self.is_recorded.load(Ordering::Acquire)
    }
}
