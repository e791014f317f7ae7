//! Semi-synchronous replication of the log to data disks, in a store with one voter (ADR 174).
//!
//! The sole voter commits as soon as its own disk has an entry. Only the *response* waits, until
//! one of two other disks has the entry in its *log replica* (a "tail" in settings and files). So
//! no data disk becomes a part of consensus. If no disk can take a replica, the store enters
//! *degraded mode*, in which responses do not wait.
//!
//! A recovery must know where the replicas were. So all disks get a *replica set record* (a
//! [`ReplicaSetRecord`]) before the replicas move to other disks, and before degraded mode begins.
//! The record names the *replica disks*, which have the replicas, or names none in degraded mode.
//! The disks that get a record are its *recipients*.
//!
//! Example: the replicas are on d1 and d2, and d1 hangs. Responses continue, because a sync on d2
//! is enough to let them pass. d3 gets the entries since the last metadata backup. Then all disks
//! get a record that names d2 and d3, and from then on a sync on d3 lets responses pass too.
//!
//! **Guarantee:** each acknowledged change is in the backup on the disks or in a replica that the
//! newest record names, unless that record announces degraded mode.
//! **Cost:** one more sync after each commit.
//! **Limits:** a reader can see a change before a replica has it. If no disk responds for longer
//! than a spin-up, changes other than puts are acknowledged without any record (see [`GateState`]).
//!
//! Source: the semi-synchronous replication of MySQL, which also falls back after a timeout.

mod disks;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::MetaError;
use api::log_replica::{
    CURRENT_REPLICA_SET_FILE, LogReplicaReport, LogReplicaState, ReplicaSetId, ReplicaSetRecord,
};
use consensus::LogHold;
use domain::{Incarnation, codec};
use meta::backups;
use platform::disk;
use tokio::time::{Instant, sleep, timeout};

use self::disks::{Disks, Location, StoredRecord};
use self::writer::Writer;
use crate::backups::backup_body::to_meta_failure;
use crate::backups::node_backups;
use crate::core::Core;
use crate::core::log_replica_gate::GateState;

/// Time for which responses wait for a new replica, before degraded mode begins.
const DEGRADE_AFTER: Duration = Duration::from_secs(2);

/// Pauses before a failed disk is tried again. `URGENT_DISK_RETRY_PAUSE` applies while the log
/// replicas have a problem that the disk might solve, and `DISK_RETRY_PAUSE` otherwise.
const URGENT_DISK_RETRY_PAUSE: Duration = Duration::from_secs(5);
const DISK_RETRY_PAUSE: Duration = Duration::from_secs(300);

/// Intervals between checks of the voters and the backups. `FAST_POLL_INTERVAL` applies while there
/// is no log replica, and `POLL_INTERVAL` otherwise.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// On a sole voter, checks that no log replica is ahead of the log, and makes responses wait for a
/// replica. Call this before a term accepts changes.
pub(crate) async fn begin(core: &Core, term: u64) -> Result<(), MetaError> {
    let needs_replica = core.settings.log_replicas.is_some() && core.is_sole_voter();
    if needs_replica {
        let mut disks = Disks::default();
        disks.refresh(core).await?;
        disks.fence(core, term).await?;
    }
    core.log_replicas.awaited_index.send_replace(0);
    core.log_replicas.first_waiter.send_replace(None);
    core.log_replicas.state.send_replace(if needs_replica {
        GateState::Replicated { synced: 0 }
    } else {
        GateState::Open
    });
    core.log_replicas
        .report
        .send_replace(needs_replica.then(LogReplicaReport::default));
    Ok(())
}

/// Ends a term. If there are other voters now, waiting responses may pass, because the transfer of
/// the leadership has brought all committed entries to those voters.
pub(crate) fn end(core: &Core) {
    core.log_replicas.report.send_replace(None);
    if !core.is_sole_voter() {
        core.log_replicas.state.send_replace(GateState::Open);
    }
}

/// Keeps the log replicas on the best disks, until it is dropped.
pub(crate) async fn run(core: Arc<Core>, term: u64) {
    if core.settings.log_replicas.is_none() {
        return;
    }
    let mut view = core.view.subscribe();
    let mut awaited_index = core.log_replicas.awaited_index.subscribe();
    let mut log_replicas = LogReplicas {
        last_id: ReplicaSetId {
            generation: view.get().generation,
            term,
            number: 0,
        },
        unreplicated_index: core.group.status().applied,
        hold: core.group.hold_log(),
        core: core.clone(),
        disks: Disks::default(),
        writers: BTreeMap::new(),
        replica_set: ReplicaSet::Changing,
        attempted_index: 0,
        backed_up_index: Arc::default(),
        stalled_since: None,
    };
    while view.get_and_update().outdated.is_none() {
        if let Err(error) = log_replicas.step().await {
            tracing::warn!(%error, "failed to maintain the log replicas, will retry");
        }
        let state = core.log_replicas.report.get().map(|report| report.state);
        let is_degraded = state == Some(LogReplicaState::Degraded);
        let is_unrecorded = log_replicas.is_unrecorded();
        tokio::select! {
            biased;
            () = core.log_replicas.writer_changed.notified() => {}
            _ = view.changed() => {}
            _ = awaited_index.changed(), if is_unrecorded => {}
            () = sleep(if is_degraded { FAST_POLL_INTERVAL } else { POLL_INTERVAL }) => {}
        }
    }

    // The disks have seen newer metadata, so this coordinator must no longer write log replicas to
    // them. An operator must still be able to revoke an access key, so responses stop waiting for a
    // replica.
    log_replicas.writers.clear();
    log_replicas.hold.keep_from(u64::MAX);
    core.log_replicas.report.send_replace(None);
    while !core.log_replicas.has_waiters() || log_replicas.save_replica_set_id(None).await.is_err()
    {
        sleep(POLL_INTERVAL).await;
    }
    core.log_replicas.state.send_replace(GateState::Open);
    std::future::pending().await
}

/// The replica set record that is in force.
///
/// | From | To | When |
/// |---|---|---|
/// | any | `Changing` | the replica disks or the recipients change |
/// | `Changing` | `Replicating` | all recipients have stored the new record |
/// | any | `Degraded` | a request has waited too long, or the store can have no replica |
enum ReplicaSet {
    /// The term has just begun, or not all recipients have stored the newest record.
    Changing,
    /// The syncs of the disks that this record names release the responses.
    Replicating(ReplicaSetRecord),
    /// Responses wait for no replica. Disks get this record as soon as they respond.
    Degraded(ReplicaSetRecord),
}

struct LogReplicas {
    core: Arc<Core>,
    disks: Disks,
    writers: BTreeMap<Incarnation, Writer>,
    replica_set: ReplicaSet,
    /// The last entry that was applied or awaited when the current step began to contact the disks.
    /// Puts up to this entry may pass even if no disk records the degraded mode.
    attempted_index: u64,
    last_id: ReplicaSetId,
    /// The entries up to this index may have been acknowledged without waiting for a log replica.
    unreplicated_index: u64,
    /// The index of the last entry in the metadata backup on the disks.
    backed_up_index: Arc<AtomicU64>,
    hold: LogHold,
    stalled_since: Option<Instant>,
}

impl LogReplicas {
    async fn step(&mut self) -> Result<(), MetaError> {
        let core = &self.core.clone();
        self.attempted_index = core
            .group
            .status()
            .applied
            .max(core.log_replicas.awaited_index.get());
        self.update_failed_disks();
        self.disks.refresh(core).await?;
        if !core.is_sole_voter() {
            self.disks.disk_ahead_of_log = None;
            return self.stop(None).await;
        }
        if self.disks.disk_ahead_of_log.is_some() {
            return self.disks.fence(core, self.last_id.term).await;
        }
        if let Some(report) = self.blocker()? {
            return self.stop(Some(report)).await;
        }

        loop {
            let replica_disks = self.reassign_writers();
            if replica_disks.is_empty() {
                return self.handle_missing_replicas().await;
            }
            if self.set_replica_disks(replica_disks).await? {
                return Ok(());
            }
        }
    }

    fn update_failed_disks(&mut self) {
        let problem = self
            .core
            .log_replicas
            .report
            .get()
            .and_then(|report| report.problem);
        let pause = if problem.is_some() {
            URGENT_DISK_RETRY_PAUSE
        } else {
            DISK_RETRY_PAUSE
        };
        let is_unrecorded = self.is_unrecorded();
        let is_stalled = self.stalled_since.is_some() && self.core.log_replicas.has_waiters();
        let Disks { known, failed, .. } = &mut self.disks;
        failed.retain(|id, (at, failure)| {
            if is_unrecorded && !known.contains_key(id) {
                // Degraded mode is not recorded yet, so contact a silent disk again at once. A
                // request is then already waiting when the disk recovers.
                !failure.is_silent && at.elapsed() < FAST_POLL_INTERVAL
            } else {
                // While responses wait for degraded mode, do not try a silent disk again. Each
                // attempt would postpone that mode by a whole timeout, until the requests fail.
                at.elapsed() < pause || (is_stalled && failure.is_silent)
            }
        });
        for (id, writer) in &self.writers {
            if let Some(failure) = writer.failure() {
                self.disks.fail(*id, failure);
            }
        }
    }

    /// If the store can have no log replica now, returns a report that says why. Otherwise updates
    /// `backed_up_index`, and returns `None`.
    fn blocker(&self) -> Result<Option<LogReplicaReport>, MetaError> {
        let core = &self.core;
        let mut report = LogReplicaReport::default();
        if !self.disks.has_other_device {
            report.state = LogReplicaState::OneDevice;
            return Ok(Some(report));
        }
        if core.settings.log_replicas != Some(true) || core.settings.node_backups_every.is_zero() {
            report.state = LogReplicaState::Off;
            return Ok(Some(report));
        }

        let tables = core.group.stale_read().map_err(to_meta_failure)?;
        let is_replicating = matches!(self.replica_set, ReplicaSet::Replicating(_));
        if let Some(backup) = backups::newest_restorable(&tables)?
            && backup.generation == self.last_id.generation
            && backup.index + 1 >= core.group.first_entry()
            // A replica is useless without the backup that it continues, so wait until the backup
            // has two copies. The only copy of a new store's first backup could be lost with the
            // coordinator's data directory.
            && (is_replicating || !node_backups::lacks_copies(&tables, 2)?)
        {
            self.backed_up_index.store(backup.index, Ordering::SeqCst);
            self.hold.keep_from(backup.index);
            return Ok(None);
        }
        report.problem = Some("the disks have no current backup of the metadata yet".into());
        Ok(Some(report))
    }

    /// Starts and stops writers. Returns the disks that should be the replica disks.
    fn reassign_writers(&mut self) -> Vec<Incarnation> {
        let Disks { known, failed, .. } = &self.disks;
        self.writers
            .retain(|id, _| known.contains_key(id) && !failed.contains_key(id));
        let best = self.disks.choose(|id| self.writers.contains_key(id));
        for id in &best {
            let start = || {
                Writer::start(
                    self.core.clone(),
                    known[id].clone(),
                    self.backed_up_index.clone(),
                )
            };
            self.writers.entry(*id).or_insert_with(start);
        }

        // Keep the former replica disks until the replica on a better disk has caught up, so that
        // responses can still pass.
        let ready = self
            .writers
            .iter()
            .filter(|(_, log_replica)| log_replica.has_caught_up());
        let mut replica_disks = BTreeSet::from_iter(ready.map(|(id, _)| *id));
        if !replica_disks.is_disjoint(&best) {
            replica_disks.retain(|id| best.contains(id));
        }
        self.writers
            .retain(|id, _| best.contains(id) || replica_disks.contains(id));
        Vec::from_iter(replica_disks)
    }

    /// Makes these disks the replica disks, so that a sync on any of them lets responses pass.
    /// Returns `false` if a disk has not stored the new replica set record.
    async fn set_replica_disks(
        &mut self,
        replica_disks: Vec<Incarnation>,
    ) -> Result<bool, MetaError> {
        let core = &self.core.clone();
        let gate = &core.log_replicas;
        if gate.synced().is_none() {
            // Make responses wait before reading the applied index. Otherwise a later entry could
            // be acknowledged without a replica, and without being counted in `unreplicated_index`.
            gate.state.send_replace(GateState::Replicated { synced: 0 });
            self.unreplicated_index = core.group.status().applied;
        }
        let next = self.next_record(replica_disks);
        let record = match std::mem::replace(&mut self.replica_set, ReplicaSet::Changing) {
            ReplicaSet::Replicating(current)
                if current.replica_disks == next.replica_disks
                    && current.recipients == next.recipients =>
            {
                current
            }
            _ => next,
        };
        if !self.disks.record_replicas(&record).await {
            return Ok(false);
        }
        let is_new = record.id == self.last_id;
        if is_new {
            self.save_replica_set_id(Some(record.id)).await?;
        }

        // Publish the report early only if the replicas already have all acknowledged entries. The
        // status must never claim that changes are protected before they are.
        let report = self.report_of(&record.replica_disks);
        if gate.synced() >= Some(self.unreplicated_index)
            && report.state == LogReplicaState::OtherDevice
        {
            self.publish(Some(report.clone()));
        }
        debug_assert!(
            (record.recipients.iter())
                .all(|(id, _)| self.disks.known[id].stored == StoredRecord::Replicas(record.id)),
            "a disk may release responses only after all recipients have stored its record"
        );
        for id in &record.replica_disks {
            self.writers[id].start_releasing_responses(core);
        }
        self.replica_set = ReplicaSet::Replicating(record);
        self.stalled_since = None;
        if let Ok(Ok(())) = timeout(
            disks::TIMEOUT,
            gate.wait_for_replica(self.last_acknowledged()),
        )
        .await
        {
            self.publish(Some(report));
        }
        Ok(true)
    }

    /// Handles the case that no disk has a log replica. Enters degraded mode only if a request is
    /// waiting. A record of degraded mode tells a recovery that changes may be missing, so it
    /// should not be written merely because the disks are down while the store starts or stops.
    async fn handle_missing_replicas(&mut self) -> Result<(), MetaError> {
        self.publish(Some(self.report_of(&[])));
        let gate = &self.core.log_replicas;
        let is_overdue = gate.has_waiters()
            && self.stalled_since.get_or_insert(Instant::now()).elapsed() >= DEGRADE_AFTER;
        if is_overdue || gate.synced().is_none() {
            self.degrade().await?;
        }
        Ok(())
    }

    async fn stop(&mut self, report: Option<LogReplicaReport>) -> Result<(), MetaError> {
        self.writers.clear();
        self.hold.keep_from(u64::MAX);
        self.publish(report);
        self.degrade().await
    }

    /// Enters degraded mode: replaces the records that name replica disks, and only then lets
    /// responses pass.
    async fn degrade(&mut self) -> Result<(), MetaError> {
        let record = match &self.replica_set {
            ReplicaSet::Degraded(record) => record.clone(),
            _ => self.next_record(Vec::new()),
        };
        let is_sole_voter = self.core.is_sole_voter();
        let is_recorded = self
            .disks
            .record_degraded_mode(&record, is_sole_voter)
            .await;
        self.replica_set = ReplicaSet::Degraded(record);

        let gate = &self.core.log_replicas;
        if gate.synced().is_some() {
            self.save_replica_set_id(None).await?;
        }
        let not_before = gate.end_of_spin_up().filter(|_| self.disks.may_spin_up());
        let state = if is_recorded || !is_sole_voter || gate.state.get() == GateState::Open {
            GateState::Open
        } else if self.disks.known.is_empty() {
            // No disk has responded yet. But a waiting put has stored its chunks, so some disk
            // works. Keep puts waiting until that disk has been asked to record the degraded mode.
            GateState::Unrecorded {
                attempted_index: 0,
                not_before,
            }
        } else {
            // Some disks respond, but none of those on other devices has recorded the degraded
            // mode. Let the waiting puts pass anyway. Their chunks may be on disks that share the
            // device of the coordinator's data directory. Those disks would be lost together with
            // it, so a record on them would not help a recovery.
            GateState::Unrecorded {
                attempted_index: self.attempted_index,
                not_before,
            }
        };
        gate.state.send_replace(state);
        Ok(())
    }

    fn is_unrecorded(&self) -> bool {
        matches!(
            self.core.log_replicas.state.get(),
            GateState::Unrecorded { .. }
        )
    }

    /// Returns the last entry that may have been acknowledged. In degraded mode, any entry may.
    fn last_acknowledged(&self) -> u64 {
        let synced = self.core.log_replicas.synced();
        synced.map_or(u64::MAX, |synced| synced.max(self.unreplicated_index))
    }

    fn next_record(&mut self, replica_disks: Vec<Incarnation>) -> ReplicaSetRecord {
        self.last_id.number += 1;
        let recipients = self.disks.on_other_devices();
        let recipients = Vec::from_iter(recipients.map(|(id, disk)| (*id, disk.node.addr.clone())));
        debug_assert!(
            replica_disks
                .iter()
                .all(|replica_disk| recipients.iter().any(|(id, _)| id == replica_disk)),
            "a replica disk must respond, and must not share the device of the data directory"
        );
        ReplicaSetRecord {
            id: self.last_id,
            unreplicated_until: self.last_acknowledged(),
            replica_disks,
            recipients,
        }
    }

    /// Stores the id of the current replica set record next to the log, or removes it for `None`.
    /// This data directory may be lost, and turn up again after a recovery. The id then proves that
    /// all its acknowledged changes were in the log replicas, so that the recovery has missed none.
    async fn save_replica_set_id(&self, id: Option<ReplicaSetId>) -> Result<(), MetaError> {
        let group = &self.core.group;
        let files = group.disk().clone();
        let dir = group.dir().to_owned();
        let write = move || {
            let path = dir.join(CURRENT_REPLICA_SET_FILE);
            if id.is_some_and(|id| disk::replace(&*files, &path, &codec::encode(&id)).is_ok()) {
                return Ok(());
            }
            match files.remove(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                removed => removed.and_then(|()| files.sync_dir(&dir)),
            }
        };
        disk::run(&**group.disk(), write)
            .await
            .map_err(to_meta_failure)
    }

    fn report_of(&self, replica_disks: &[Incarnation]) -> LogReplicaReport {
        let replica_disks = Vec::from_iter(replica_disks.iter().map(|id| &self.disks.known[id]));
        let (state, problem) = if replica_disks.is_empty() {
            (LogReplicaState::Degraded, Some("no other disk takes them"))
        } else if replica_disks
            .iter()
            .all(|disk| disk.location == Location::OtherServer)
        {
            (LogReplicaState::OtherServer, None)
        } else {
            let problem = "the other server is down, or has no working disk";
            (
                LogReplicaState::OtherDevice,
                self.disks.has_other_server.then_some(problem),
            )
        };
        let cause = match self.disks.failed.values().next() {
            Some((_, failure)) if replica_disks.is_empty() => {
                format!("; {}", failure.describe(&self.core.disk_names()))
            }
            _ => String::new(),
        };
        LogReplicaReport {
            state,
            disks: Vec::from_iter(replica_disks.iter().map(|disk| disk.node.addr.clone())),
            problem: problem.map(|problem| format!("{problem}{cause}")),
            records: 0,
        }
    }

    fn publish(&self, report: Option<LogReplicaReport>) {
        let before = self.core.log_replicas.report.send_replace(report.clone());
        if let Some((before, now)) = before.zip(report)
            && !before.disks.is_empty()
            && before.state != now.state
            && let Some(problem) = now.problem
        {
            tracing::warn!(
                problem,
                "new changes have fewer copies than usual, because a replica of the metadata log \
                 is missing; `kvfs status` shows the next step"
            );
        }
    }
}
