//! The store's side of backups at other sites: who may pull a backup, and which garbage must be
//! kept while a backup runs (ADR 175).
//!
//! A backup run *pins* a log index: chunks that lose their last reference after that index
//! (garbage) are not deleted. So no chunk that the store uses at any time during the run can
//! disappear, and a scan of the chunk records finds all of them, however long it takes.
//!
//! Garbage collection usually respects a pin, but a full disk or an operator can override it.
//! Reclaiming pinned garbage then marks the pin as broken, in the same transaction.

use std::collections::BTreeMap;

use domain::LogPosition;
use domain::event::{Event, EventKind};
pub use domain::offsite::{
    BackupRegistration, OffsiteChange, OffsiteRow, Pin, Report, TargetRecord,
};
use domain::record::{RepairCause, UnitRow};

use crate::blocker::Blocker;
use crate::command::Reply;
use crate::machine::{self, CommandError, Machine};
use crate::tables::{StorageError, Table, Tables, TablesMut};
use crate::{keys, query, totals};

/// Maximum number of backups of a store.
pub const MAX_BACKUPS: usize = 16;

const NO_ROLLBACK_MESSAGE: &str = "there is no rollback to keep, because the store was not \
    restored, or has already been told to catch up";

/// Returns the state of all backups at other sites.
pub fn row(tables: &dyn Tables) -> Result<OffsiteRow, StorageError> {
    Ok(machine::get(tables, Table::Cluster, keys::OFFSITE)?.unwrap_or_default())
}

/// Returns the records of the backup targets (the places where backups are stored), by the names of
/// their backups.
pub fn targets(tables: &dyn Tables) -> Result<BTreeMap<String, TargetRecord>, StorageError> {
    Ok(machine::get(tables, Table::Cluster, keys::OFFSITE_TARGETS)?.unwrap_or_default())
}

/// The facts about a restore from a backup that decide what follows it.
#[derive(Clone, Copy, Debug)]
pub struct RestoreFacts {
    /// The time of the restore point, in Unix milliseconds.
    pub point_ms: u64,
    /// Whether the backup has no later restore point.
    pub is_newest: bool,
    /// Whether the restore replaces the metadata of an existing store.
    pub is_in_place: bool,
    /// Whether the restored store continues with the disks of the restore point.
    pub reuses_original_disks: bool,
}

impl RestoreFacts {
    /// Returns whether the operator goes back on purpose, and so must say explicitly what happens
    /// to the later changes of other sites.
    pub fn is_rollback(&self) -> bool {
        self.is_in_place || !self.is_newest
    }
}

/// Prepares tables that were restored from another site at `now_ms`, so that the object data can be
/// copied back next. Unless `reuses_original_disks` is set, all nodes and replicas are removed.
/// That rewrites every record, and `progress` receives the number of records so far. The store then
/// accepts no versions from other sites until its operator has decided how to continue (see
/// [`crate::sites`]).
pub fn prepare_data_restore(
    tables: &mut dyn TablesMut,
    (index, now_ms): (u64, u64),
    facts: RestoreFacts,
    progress: &dyn Fn(u64),
) -> Result<(), StorageError> {
    let cluster = query::cluster(&*tables)?;
    let cluster = cluster.ok_or_else(|| StorageError("the cluster has no row".into()))?;
    let totals = totals::totals(&*tables)?;
    let mut machine = Machine::new(tables, LogPosition::new(index, 0), now_ms, cluster, totals);
    if !facts.reuses_original_disks {
        machine
            .remove_nodes_and_replicas(progress)
            .map_err(CommandError::fatal)?;
    }
    machine.note_restore(facts).map_err(CommandError::fatal)?;
    // The restore point may have the record of an earlier restore.
    machine
        .delete(Table::Config, domain::config::LAST_RESTORE.as_bytes())
        .map_err(CommandError::fatal)?;
    let changed = machine.update_offsite_row(|row| {
        row.needs_data_restore = true;
        row.is_paused = true;
    });
    changed.map_err(CommandError::fatal)
}

impl Machine<'_> {
    /// Executes a step for the backup `name`.
    pub(crate) fn offsite(
        &mut self,
        name: &str,
        step: &OffsiteChange,
    ) -> Result<Reply, CommandError> {
        let mut offsite_row = row(&*self.tables)?;
        let is_full = offsite_row.backups.len() >= MAX_BACKUPS;
        let event =
            |what| Event::new(EventKind::SettingChanged, format!("backup {name}")).with(what);
        match (step, offsite_row.backups.get_mut(name)) {
            (OffsiteChange::DataRestored, _) => offsite_row.needs_data_restore = false,
            (OffsiteChange::Resume, _) => offsite_row.is_paused = false,
            (OffsiteChange::ResumeWithChoice(choice), _) => {
                if !self.choose_after_rollback(*choice)? {
                    return Ok(Reply::Refused(NO_ROLLBACK_MESSAGE.into()));
                }
                offsite_row.is_paused = false;
            }
            (OffsiteChange::Add { .. }, Some(_)) => {
                return Ok(Reply::Blocked(Blocker::BackupExists { name: name.into() }));
            }
            (OffsiteChange::Add { .. }, None) if is_full => {
                return Ok(Reply::Refused(format!(
                    "a store has at most {MAX_BACKUPS} backups"
                )));
            }
            (OffsiteChange::Add { token_hash, key_id }, None) => {
                let site = BackupRegistration {
                    token_hash: token_hash.clone(),
                    key_id: key_id.clone(),
                    added_ms: self.now_ms,
                    ..BackupRegistration::default()
                };
                offsite_row.backups.insert(name.into(), site);
                self.record(event("added"))?;
            }
            (_, None) => return Ok(Reply::NoSuch(format!("there is no backup {name:?}"))),
            (OffsiteChange::Remove, _) => {
                offsite_row.backups.remove(name);
                // Write the row only if it had this record. Older releases do not write this row,
                // so creating it while one of them applies the same command would make the tables
                // diverge.
                let mut records = targets(&*self.tables)?;
                if records.remove(name).is_some() {
                    self.put(Table::Cluster, keys::OFFSITE_TARGETS, &records)?;
                }
                self.record(event("removed"))?;
            }
            (OffsiteChange::Begin(backup_run), Some(site)) => {
                site.has_begun_a_run = true;
                site.pin = Some(Pin {
                    backup_run: *backup_run,
                    index: self.at.index(),
                    begun_ms: self.now_ms,
                    begun_ticks: self.ticks_ms,
                    renewed_ticks: self.ticks_ms,
                    is_broken: false,
                });
            }
            (OffsiteChange::Renew(backup_run), Some(site)) => match &mut site.pin {
                Some(pin) if pin.backup_run == *backup_run => pin.renewed_ticks = self.ticks_ms,
                _ => return Ok(Reply::Blocked(Blocker::BackupRunEnded)),
            },
            (
                OffsiteChange::End {
                    backup_run,
                    is_complete,
                },
                Some(site),
            ) => {
                let ended_pin = site.pin.take_if(|pin| pin.backup_run == *backup_run);
                site.last_complete_run = ended_pin
                    .filter(|_| *is_complete)
                    .or(site.last_complete_run);
            }
            (OffsiteChange::Report(report), Some(site)) => site.report = report.clone(),
            (OffsiteChange::RecordTarget(record), Some(_)) => {
                let mut records = targets(&*self.tables)?;
                records.insert(name.into(), *record);
                self.put(Table::Cluster, keys::OFFSITE_TARGETS, &records)?;
            }
        }
        self.put(Table::Cluster, keys::OFFSITE, &offsite_row)?;
        Ok(Reply::Done)
    }

    /// Marks the pins that protect `garbage` as broken, because it is being reclaimed.
    pub(crate) fn break_pins(&mut self, garbage: &UnitRow) -> Result<(), CommandError> {
        self.update_offsite_row(|row| {
            for pin in row.backups.values_mut().flat_map(|site| &mut site.pin) {
                pin.is_broken |= pin.covers(garbage);
            }
        })
    }

    /// Ends all backup runs after the tables were restored. The restored tables may lack chunk
    /// records that a run has yet to copy, so its restore point would be incomplete.
    pub(crate) fn drop_pins(&mut self) -> Result<(), CommandError> {
        self.update_offsite_row(|row| row.backups.values_mut().for_each(|site| site.pin = None))
    }

    /// Updates the row of the backups, but writes it only if it has changed. A store without
    /// backups must not get this row, because coordinators of older releases would not write it,
    /// and the tables would diverge.
    fn update_offsite_row(
        &mut self,
        change: impl FnOnce(&mut OffsiteRow),
    ) -> Result<(), CommandError> {
        let before = row(&*self.tables)?;
        let mut after = before.clone();
        change(&mut after);
        if after == before {
            return Ok(());
        }
        self.put(Table::Cluster, keys::OFFSITE, &after)
    }

    fn remove_nodes_and_replicas(&mut self, progress: &dyn Fn(u64)) -> Result<(), CommandError> {
        for (id, _) in self.nodes()?.to_vec() {
            self.delete(Table::Nodes, &keys::node(id))?;
        }
        self.delete(Table::Cluster, keys::CHANGED_NODES)?;
        self.layout_changed()?;

        let mut rewritten_count = 0;
        let mut next = Some(Vec::new());
        while let Some(after) = next {
            let page = query::unit_page(&*self.tables, Some(&after), 1024)?;
            for (at, before) in page.rows {
                let mut row = before.clone();
                row.files.iter_mut().for_each(|file| file.replicas.clear());
                self.put_unit(at, Some(&before), row, RepairCause::Nodes)?;
                self.undo.clear();
                rewritten_count += 1;
            }
            progress(rewritten_count);
            next = page.next;
        }
        let totals = self.totals.clone();
        self.put(Table::Cluster, keys::TOTALS, &totals)
    }
}
