//! Semi-synchronous replication of the log to data disks, in a store with one voter (ADR 174).
//!
//! That voter commits as soon as its own disk has an entry. Only the *response* waits, until one of
//! two other disks has the entry in its tail. So no disk becomes a part of consensus.
//!
//! A recovery must know where the tails were. So before other disks count, or before responses stop
//! waiting (a *lapse*), all disks get a *marker* that says so.
//!
//! Example: the tails are on d1 and d2, and d1 hangs. The syncs of d2 still release the responses.
//! d3 gets the entries since the backup, then all disks get a marker with d2 and d3, and from then
//! on the syncs of d3 count too.
//!
//! **Guarantee:** each acknowledged change is in the backup on the disks, or in a tail that the
//! newest marker names.
//! **Cost:** one more sync after each commit.
//! **Limits:** a reader can see a change before its tail has it. If no disk at all can store the
//! marker of a lapse, only the status knows of it.
//!
//! Source: the semi-synchronous replication of MySQL, which also falls back after a timeout.

mod disks;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::tail::{Marker, MarkerId, OWN_MARKER, TailReport, TailState};
use api::{MetaError, disk};
use consensus::LogHold;
use domain::{Incarnation, codec};
use meta::backups;
use tokio::time::{Instant, sleep, timeout};

use self::disks::Disks;
use self::writer::Writer;
use crate::backups::backup_body::failed;
use crate::backups::node_backups;
use crate::core::Core;
use crate::core::tail_gate::OPEN;

/// Time for which responses wait for a new tail, when there is none.
const LAPSE_AFTER: Duration = Duration::from_secs(2);

/// Pause before a disk is tried again: while the store needs it, and otherwise.
const RETRY_SOON: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_secs(300);

/// Interval between two looks at the voters and the backups: without a tail, and otherwise.
const LOOK_SOON: Duration = Duration::from_millis(100);
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Compares the log with the tails, and closes the gate. Call it before a term accepts changes.
pub(crate) async fn begin(core: &Core, term: u64) -> Result<(), MetaError> {
    let waits = core.settings.tails.is_some() && core.is_sole_voter();
    if waits {
        let mut disks = Disks::default();
        disks.refresh(core).await?;
        disks.fence(core, term).await?;
    }
    core.tails.wanted.send_replace(0);
    core.tails.safe.send_replace(if waits { 0 } else { OPEN });
    core.tails
        .report
        .send_replace(waits.then(TailReport::default));
    Ok(())
}

/// Ends a term. A handover has brought all committed entries to other voters.
pub(crate) fn end(core: &Core) {
    core.tails.report.send_replace(None);
    if !core.is_sole_voter() {
        core.tails.safe.send_replace(OPEN);
    }
}

/// Keeps the tails on the best disks, until it is dropped.
pub(crate) async fn run(core: Arc<Core>, term: u64) {
    if core.settings.tails.is_none() {
        return;
    }
    let mut view = core.view.subscribe();
    let mut tails = Tails {
        last_id: MarkerId {
            generation: view.get().generation,
            term,
            number: 0,
        },
        acknowledged: core.group.status().applied,
        hold: core.group.hold_log(),
        core: core.clone(),
        disks: Disks::default(),
        writers: BTreeMap::new(),
        marker: None,
        saved: Arc::default(),
        stalled_since: None,
    };
    while view.get_and_update().outdated.is_none() {
        if let Err(error) = tails.step().await {
            tracing::warn!(%error, "failed to maintain the tails of the log, will retry");
        }
        let state = core.tails.report.get().map(|report| report.state);
        let is_lapsed = state == Some(TailState::Lapsed);
        tokio::select! {
            biased;
            () = core.tails.writer_changed.notified() => {}
            _ = view.changed() => {}
            () = sleep(if is_lapsed { LOOK_SOON } else { LOOK_EVERY }) => {}
        }
    }

    // Outdated metadata must not write to the disks, but can still revoke a key.
    tails.writers.clear();
    tails.hold.keep_from(u64::MAX);
    core.tails.report.send_replace(None);
    while !core.tails.has_waiters() || tails.note_in_data_dir(None).await.is_err() {
        sleep(LOOK_EVERY).await;
    }
    core.tails.safe.send_replace(OPEN);
    std::future::pending().await
}

struct Tails {
    core: Arc<Core>,
    disks: Disks,
    writers: BTreeMap<Incarnation, Writer>,
    /// The marker whose holders count. `None` during a lapse.
    marker: Option<Marker>,
    last_id: MarkerId,
    /// The entries up to this one may have been acknowledged without the gate.
    acknowledged: u64,
    /// The last entry of the backup on the disks.
    saved: Arc<AtomicU64>,
    hold: LogHold,
    stalled_since: Option<Instant>,
}

impl Tails {
    async fn step(&mut self) -> Result<(), MetaError> {
        let core = &self.core.clone();
        self.note_failures();
        self.disks.refresh(core).await?;
        if !core.is_sole_voter() {
            self.disks.ahead = None;
            return self.stop(None).await;
        }
        if self.disks.ahead.is_some() {
            return self.disks.fence(core, self.last_id.term).await;
        }
        if let Some(report) = self.obstacle()? {
            return self.stop(Some(report)).await;
        }

        loop {
            let holders = self.move_writers();
            if holders.is_empty() {
                return self.without_holders().await;
            }
            if self.appoint(holders).await? {
                return Ok(());
            }
        }
    }

    fn note_failures(&mut self) {
        let problem = self
            .core
            .tails
            .report
            .get()
            .and_then(|report| report.problem);
        let pause = if problem.is_some() { RETRY_SOON } else { RETRY };
        self.disks.failed.retain(|_, (at, _)| at.elapsed() < pause);
        for (id, writer) in &self.writers {
            if let Some(failure) = writer.failure() {
                self.disks.fail(*id, failure);
            }
        }
    }

    /// Returns the report of a store that can have no tail now. Otherwise updates `saved`.
    fn obstacle(&self) -> Result<Option<TailReport>, MetaError> {
        let core = &self.core;
        let mut report = TailReport::default();
        if !self.disks.has_other_device {
            report.state = TailState::OneDevice;
            return Ok(Some(report));
        }
        if core.settings.tails != Some(true) || core.settings.node_backups.is_zero() {
            report.state = TailState::Off;
            return Ok(Some(report));
        }

        let tables = core.group.stale_read().map_err(failed)?;
        if let Some(backup) = backups::newest_state(&tables)?
            && backup.generation == self.last_id.generation
            && backup.index + 1 >= core.group.first_entry()
            // The only copy of a new store's first backup can be lost with the data directory.
            && (self.marker.is_some() || !node_backups::lacks_copies(&tables, 2)?)
        {
            self.saved.store(backup.index, Ordering::SeqCst);
            self.hold.keep_from(backup.index);
            return Ok(None);
        }
        report.problem = Some("the disks have no current backup of the metadata yet".into());
        Ok(Some(report))
    }

    /// Starts and ends writers. Returns the disks that should count.
    fn move_writers(&mut self) -> Vec<Incarnation> {
        let Disks { known, failed, .. } = &self.disks;
        self.writers
            .retain(|id, _| known.contains_key(id) && !failed.contains_key(id));
        let best = self.disks.choose(|id| self.writers.contains_key(id));
        for id in &best {
            let start = || Writer::start(self.core.clone(), known[id].clone(), self.saved.clone());
            self.writers.entry(*id).or_insert_with(start);
        }

        // The former holders stay until a better one has caught up.
        let ready = self.writers.iter().filter(|(_, tail)| tail.has_caught_up());
        let mut holders = BTreeSet::from_iter(ready.map(|(id, _)| *id));
        if !holders.is_disjoint(&best) {
            holders.retain(|id| best.contains(id));
        }
        self.writers
            .retain(|id, _| best.contains(id) || holders.contains(id));
        Vec::from_iter(holders)
    }

    /// Lets these disks count. Returns `false` if a disk has not stored the marker.
    async fn appoint(&mut self, holders: Vec<Incarnation>) -> Result<bool, MetaError> {
        let core = &self.core.clone();
        let gate = &core.tails;
        if gate.safe.get() == OPEN {
            gate.safe.send_replace(0);
            self.acknowledged = core.group.status().applied;
        }
        let marker = self.next_marker(holders);
        let is_current = self.marker.as_ref().is_some_and(|current| {
            current.holders == marker.holders && current.recipients == marker.recipients
        });
        if !is_current {
            self.marker = None;
            if !self.disks.mark(&marker).await {
                return Ok(false);
            }
            self.note_in_data_dir(Some(marker.id)).await?;
            self.marker = Some(marker.clone());
        }

        // The status must not promise more than the tails have, so it may lag but never lead.
        let report = self.report_of(&marker.holders);
        if gate.safe.get() >= self.acknowledged && report.state == TailState::OtherDevice {
            self.publish(Some(report.clone()));
        }
        for id in &marker.holders {
            self.writers[id].count(core);
        }
        self.stalled_since = None;
        let goal = gate.safe.get().max(self.acknowledged);
        if let Ok(Ok(())) = timeout(disks::TIMEOUT, gate.pass(goal)).await {
            self.publish(Some(report));
        }
        Ok(true)
    }

    /// Lapses only for a request that waits. So the disks of a store that is starting or stopping
    /// can still prove that nothing is missing.
    async fn without_holders(&mut self) -> Result<(), MetaError> {
        self.publish(Some(self.report_of(&[])));
        let gate = &self.core.tails;
        let is_overdue = gate.has_waiters()
            && self.stalled_since.get_or_insert(Instant::now()).elapsed() >= LAPSE_AFTER;
        if is_overdue || gate.safe.get() == OPEN {
            self.lapse().await?;
        }
        Ok(())
    }

    async fn stop(&mut self, report: Option<TailReport>) -> Result<(), MetaError> {
        self.writers.clear();
        self.hold.keep_from(u64::MAX);
        self.publish(report);
        self.lapse().await
    }

    /// Revokes the markers that name holders, and then opens the gate.
    async fn lapse(&mut self) -> Result<(), MetaError> {
        self.marker = None;
        let mut marker = self.next_marker(Vec::new());
        let known = &self.disks.known;
        marker.recipients.retain(|(id, _)| known[id].has_promise);
        self.disks.mark(&marker).await;
        if self.core.tails.safe.get() != OPEN {
            self.note_in_data_dir(None).await?;
            self.core.tails.safe.send_replace(OPEN);
        }
        Ok(())
    }

    fn next_marker(&mut self, holders: Vec<Incarnation>) -> Marker {
        self.last_id.number += 1;
        let known = self.disks.known.iter();
        Marker {
            id: self.last_id,
            acknowledged: self.acknowledged.max(self.core.tails.safe.get()),
            holders,
            recipients: Vec::from_iter(known.map(|(id, disk)| (*id, disk.node.addr.clone()))),
        }
    }

    /// This file proves that a data directory that returns after a recovery has no further change.
    async fn note_in_data_dir(&self, id: Option<MarkerId>) -> Result<(), MetaError> {
        let group = &self.core.group;
        let files = group.disk().clone();
        let dir = group.dir().to_owned();
        let write = move || {
            let path = dir.join(OWN_MARKER);
            if id.is_some_and(|id| disk::replace(&*files, &path, &codec::encode(&id)).is_ok()) {
                return Ok(());
            }
            match files.remove(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                removed => removed.and_then(|()| files.sync_dir(&dir)),
            }
        };
        disk::run(&**group.disk(), write).await.map_err(failed)
    }

    fn report_of(&self, holders: &[Incarnation]) -> TailReport {
        let holders = Vec::from_iter(holders.iter().map(|id| &self.disks.known[id]));
        let (state, problem) = if holders.is_empty() {
            (TailState::Lapsed, Some("no other disk takes them"))
        } else if holders.iter().all(|disk| disk.is_remote) {
            (TailState::OtherServer, None)
        } else {
            let problem = "the other server is down, is older than 0.6, or has no working disk";
            (
                TailState::OtherDevice,
                self.disks.has_other_server.then_some(problem),
            )
        };
        let cause = match self.disks.failed.values().next() {
            Some((_, failure)) if holders.is_empty() => format!("; {}", failure.text),
            _ => String::new(),
        };
        TailReport {
            state,
            disks: Vec::from_iter(holders.iter().map(|disk| disk.node.addr.clone())),
            problem: problem.map(|problem| format!("{problem}{cause}")),
            records: 0,
        }
    }

    fn publish(&self, report: Option<TailReport>) {
        let before = self.core.tails.report.send_replace(report.clone());
        if let Some((before, now)) = before.zip(report)
            && !before.disks.is_empty()
            && before.state != now.state
            && let Some(problem) = now.problem
        {
            tracing::warn!(problem, "new changes have fewer copies than usual");
        }
    }
}
