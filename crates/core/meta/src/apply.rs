//! Applies a log entry to the tables. The function is pure: the same tables and entry always give
//! the same tables and replies.

use domain::change::ChangeOptions;
use domain::event::{Event, EventKind};
use domain::hold::{Hold, HoldCause};
use domain::record::{ClusterRow, RepairSettings, TotalsRow};
use domain::sentences::StoredHold;
use domain::{LogPosition, clock_history};

use crate::command::{Batch, Command, Reply};
use crate::keys;
use crate::machine::{self, CommandError, Machine};
use crate::placements::Placements;
use crate::tables::{StorageError, Table, Tables, TablesMut};
use crate::{moving, totals};

/// Maximum number of commands in a log entry. A log position has 16 bits to tell them apart.
pub const MAX_COMMANDS: usize = 1 << 16;

/// The *cluster ticks* are the cluster's monotonic clock, and each log entry has a reading of it.
/// The stored reading is only updated once it is this many milliseconds behind, so that not every
/// entry writes that row.
const TICK_GRAIN_MS: u64 = 1000;

/// Applies the entry at `index`, written by the leader of `term`, and returns one reply for each of
/// its commands, in order.
///
/// Commands that were planned in an earlier term are refused: their planner is no longer the
/// leader, so what it read may be outdated. A command that finds rows which contradict each other
/// is refused, too, and suspends all deletes on the disks. An error means that the tables are
/// unusable. Then nothing of the entry may be kept, and the process must stop.
pub fn apply(
    tables: &mut dyn TablesMut,
    at: (u64, u64),
    batch: &Batch,
) -> Result<Vec<Reply>, StorageError> {
    apply_placed(tables, at, batch, &mut Placements::default())
}

/// Like [`apply`], but takes `placements`, a cache of the data nodes on which chunks belong. The
/// caller can fill the cache in advance, and reuse it for the next entry.
pub fn apply_placed(
    tables: &mut dyn TablesMut,
    (term, index): (u64, u64),
    batch: &Batch,
    placements: &mut Placements,
) -> Result<Vec<Reply>, StorageError> {
    if let Some(expected_term) = batch
        .expected_term
        .filter(|expected_term| *expected_term != term)
    {
        let refused = Reply::Refused(format!(
            "planned in term {expected_term}, and this is term {term}"
        ));
        return Ok(vec![refused; batch.commands.len()]);
    }

    let cluster: ClusterRow =
        machine::get(&*tables, Table::Cluster, keys::CLUSTER)?.unwrap_or_else(empty_cluster);
    let known: Option<TotalsRow> = machine::get(&*tables, Table::Cluster, keys::TOTALS)?;
    let totals = match &known {
        Some(totals) => totals.clone(),
        None => totals::count(&*tables)?,
    };
    let lost_units = moving::lost_units(&totals);
    let at = LogPosition::new(index, 0);
    let mut machine = Machine::new(tables, at, batch.now_ms, cluster, totals);
    machine.placements = std::mem::take(placements);
    machine.ticks_ms = machine.ticks_ms.max(batch.ticks_ms);
    if batch.ticks_ms >= machine.cluster.ticks_ms + TICK_GRAIN_MS {
        machine.cluster.ticks_ms = batch.ticks_ms;
        machine.put_cluster().map_err(CommandError::fatal)?;
    }

    machine.note_clock().map_err(CommandError::fatal)?;

    let mut replies = Vec::with_capacity(batch.commands.len());
    for (slot, command) in batch.commands.iter().enumerate() {
        let Ok(slot) = u16::try_from(slot) else {
            // A log position has only 16 bits for the index of a command within its entry.
            // Coordinators never propose that many commands at once.
            replies.push(Reply::Refused(format!(
                "an entry has at most {MAX_COMMANDS} commands"
            )));
            continue;
        };
        machine.at = LogPosition::new(index, slot);
        machine
            .note_level(command.level())
            .map_err(CommandError::fatal)?;
        replies.push(machine.execute(command)?);
    }
    if moving::lost_units(&machine.totals) != lost_units {
        machine.halt_for_lost_units().map_err(CommandError::fatal)?;
    }

    // Without the row, each entry counts all objects. So it is written even if they are all empty,
    // and the totals are still zero.
    let lacks_row = known.is_none() && totals::has_versions(&*machine.tables)?;
    if lacks_row || known.unwrap_or_default() != machine.totals {
        let totals = machine.totals.clone();
        let written = machine.put(Table::Cluster, keys::TOTALS, &totals);
        written.map_err(CommandError::fatal)?;
    }

    *placements = machine.placements;
    Ok(replies)
}

impl Placements {
    /// Returns an empty cache of placements for the data nodes that `tables` currently lists. The
    /// cache is valid for the log entries that are applied next.
    pub fn after(tables: &dyn Tables) -> Result<Self, StorageError> {
        Ok(Self {
            layout: Some(crate::query::layout(tables)?.into()),
            ..Self::default()
        })
    }
}

fn empty_cluster() -> ClusterRow {
    ClusterRow {
        cluster_id: 0,
        generation: 1,
        epoch: 1,
        laid_out_at: 0,
        next_node: 1,
        hold_deletes: None,
        outdated: None,
        ticks_ms: 0,
        classes: vec![String::new()],
        keys_revision: 0,
        repair: RepairSettings::default(),
    }
}

impl Machine<'_> {
    /// Records a jump of the leader's wall clock. This runs before the commands of the entry, so
    /// that each timestamp that they store can be matched with the state of the clock that produced
    /// it.
    fn note_clock(&mut self) -> Result<(), CommandError> {
        let offset = clock_history::offset(self.now_ms, self.ticks_ms);
        let is_new = match self.get(Table::Cluster, keys::CLOCK_OFFSET)? {
            Some(last) => clock_history::is_jump(last, offset),
            None => self.is_enforcing()?,
        };
        if is_new {
            let mut history = crate::query::clock_history(&*self.tables)?;
            history.record(self.at, offset);
            self.put(Table::Cluster, keys::CLOCK_OFFSETS, &history.offsets)?;
            self.put(Table::Cluster, keys::CLOCK_OFFSET, &offset)?;
        }
        Ok(())
    }

    /// Executes a command. If it finds rows that contradict each other, none of its changes
    /// remain, deletes are put on hold until an operator has looked, and the command is refused.
    /// All coordinators do the same, because they have the same rows.
    fn execute(&mut self, command: &Command) -> Result<Reply, StorageError> {
        self.undo.clear();
        let totals = self.totals.clone();
        match self.step_and_record(command) {
            Ok(reply) => Ok(reply),
            Err(CommandError::Refused(refusal)) => Ok(Reply::Changed(Err(refusal))),
            Err(CommandError::Storage(error)) => Err(error),
            Err(CommandError::Contradiction(what)) => {
                self.totals = totals;
                self.undo_and_hold(&what).map_err(CommandError::fatal)
            }
        }
    }

    fn undo_and_hold(&mut self, what: &str) -> Result<Reply, CommandError> {
        self.take_back()?;
        (self.nodes, self.layout) = (None, None);
        self.cluster = self
            .get(Table::Cluster, keys::CLUSTER)?
            .unwrap_or_else(empty_cluster);

        let cause = HoldCause::Contradiction {
            at: self.at,
            what: what.into(),
        };
        let hold = self.stored_form(Hold::new(cause, self.now_ms))?;
        let reason = hold.to_string();
        if self.cluster.hold_deletes.is_none() {
            self.cluster.hold_deletes = Some(hold);
            self.put_cluster()?;
            self.record(Event::new(EventKind::DeletesHeld, "").with(&reason))?;
        }

        Ok(Reply::Refused(reason))
    }

    fn step_and_record(&mut self, command: &Command) -> Result<Reply, CommandError> {
        let event = self.event_of(command)?;
        let reply = match (&self.cluster.outdated, command.change()) {
            (Some(reason), Some(_)) => Reply::Refused(reason.to_string()),
            _ => self.step(command)?,
        };
        if let Some(event) = event {
            self.record_change(event, &reply)?;
        }
        Ok(reply)
    }

    fn step(&mut self, command: &Command) -> Result<Reply, CommandError> {
        let sentence = |reason: &String| StoredHold::Sentence(reason.clone());
        match command {
            Command::InitCluster { cluster_id } => self.init_cluster(*cluster_id),
            Command::Change { session, change } => self.once(*session, change, &Default::default()),
            Command::KeyedChange {
                keys,
                session,
                change,
            } => self.once(*session, change, &ChangeOptions::with_keys(*keys)),
            Command::ChangeWith {
                session,
                change,
                options,
            } => self.once(*session, change, options),
            Command::OpenLease { holder, known } => self.open_lease(holder, *known),
            Command::RenewLease { lease, renewal } => self.renew_lease(*lease, renewal),
            Command::CloseLease { lease } => self.close_lease(*lease),
            Command::ExpireLease { lease, after_ms } => self.expire_lease(*lease, *after_ms),
            Command::Barrier | Command::RaiseLevel | Command::RaiseLevelTo { .. } => {
                Ok(Reply::Done)
            }
            Command::RequireGateways { level } => self.require_gateways(*level),
            Command::Record { events } => self.record_all(events),
            Command::AddNode { addr } => self.add_node(addr),
            Command::RenumberNode { node, to } => self.renumber_node(*node, *to),
            Command::SetConfig { seen, rows } => self.set_config(*seen, rows),
            Command::FoundNode { node, addr } => self.found_node(*node, addr),
            Command::RecordIncarnation { node, incarnation } => {
                self.record_incarnation(*node, *incarnation)
            }
            Command::RecordRegressionCounter {
                node,
                incarnation,
                boot,
                shown,
                next,
            } => self.record_regression_counter(*node, *incarnation, *boot, (*shown, *next)),
            Command::MarkOutdated { reason } => self.mark_outdated(sentence(reason)),
            Command::LoseNode {
                node,
                incarnation,
                cause,
            } => self.lose_node(*node, *incarnation, *cause),
            Command::ReplaceNode { node, incarnation } => self.replace_node(*node, *incarnation),
            Command::ReturnNode { node, incarnation } => self.return_node(*node, *incarnation),
            Command::LabelNode { addr, labels } => self.label_node(addr, labels),
            Command::MoveNode { addr, to } => self.move_node(addr, to),
            Command::RemoveNode { addr, copies } => self.remove_node(addr, *copies),
            Command::SeedUrlKey { kid, secret } => self.seed_url_key(kid, secret),
            Command::PutUrlKey {
                kid,
                secret,
                primary,
            } => self.put_url_key(kid, secret, *primary),
            Command::ResealUrlKey { kid, was, secret } => self.reseal_url_key(kid, was, secret),
            Command::RemoveUrlKey { kid } => self.remove_url_key(kid),
            Command::PutCredential {
                access_key,
                secret,
                user,
                state,
            } => self.put_credential(access_key, secret, user, *state),
            Command::SwitchCredential { access_key, state } => {
                self.switch_credential(access_key, *state)
            }
            Command::RemoveCredential { access_key } => self.remove_credential(access_key),
            Command::EmptyTrash { since, body } => self.empty_trash(*since, *body),
            Command::Review { units, scan } => self.replan_units(units, scan.as_ref()),
            Command::Reclaim {
                seen,
                barrier,
                units,
            } => self.reclaim(*seen, *barrier, units),
            Command::SaveScrub { scan } => self.save_pass(keys::SCRUB, Some(scan)),
            Command::SaveHashCursor { at } => self.save_pass(keys::HASH_CURSOR, at.as_ref()),
            Command::SaveRestoreTest { row } => self.save_pass(keys::RESTORE_TEST, row.as_ref()),
            Command::SetRepair { settings } => self.set_repair(*settings),
            Command::DrainNode {
                addr,
                drain,
                copies,
            } => self.drain_node(addr, *drain, *copies),
            Command::HoldDeletes { reason } => self.set_hold(reason.as_ref().map(sentence)),
            Command::PlaceHold { cause } => self.place_hold(cause),
            Command::SetBucketPolicy { bucket, policy } => self.set_bucket_policy(bucket, policy),
            Command::CountUsage { bucket, rows } => self.count_usage(bucket, *rows),
            Command::SetQuota { bucket, quota } => self.set_quota(bucket, *quota),
            Command::SetBucketLimit { limit } => self.set_bucket_limit(*limit),
            Command::ConfirmBackup { body, nodes } => self.confirm_backup(*body, *nodes),
            Command::ConfirmBackupLog { last } => self.confirm_log(*last),
            Command::SetRewrite { bucket, is_on } => self.set_rewrite(bucket, *is_on),
            Command::StartCompressingRewrite { bucket } => self.start_compressing_rewrite(bucket),
            Command::SetFeed { bucket, action } => self.set_feed(bucket, action),
            Command::TrimFeed { bucket, feed } => self.trim_feed(bucket, *feed),
            Command::DropCopies { until } => self.drop_copies(*until),
            Command::Fork { target, step } => self.fork(target, step),
            Command::Offsite { name, step } => self.offsite(name, step),
            Command::SweepMoves => self.sweep_moves(),
        }
    }

    fn record_all(&mut self, events: &[Event]) -> Result<Reply, CommandError> {
        for event in events {
            self.record(event.clone())?;
        }
        Ok(Reply::Done)
    }

    fn set_repair(&mut self, settings: RepairSettings) -> Result<Reply, CommandError> {
        self.cluster.repair = settings;
        self.put_cluster()?;
        Ok(Reply::Done)
    }

    fn init_cluster(&mut self, cluster_id: u128) -> Result<Reply, CommandError> {
        if self.cluster.cluster_id == 0 {
            self.cluster.cluster_id = cluster_id;
            self.put_cluster()?;
        }
        Ok(Reply::Done)
    }
}
