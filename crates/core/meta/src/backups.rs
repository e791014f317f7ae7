//! Metadata backups on the data nodes. Each is stored as a *body*, the list of chunks that normally
//! holds the content of an object, but it belongs to no object.
//!
//! A backup is written in three steps:
//!
//! 1. [`Change::PutBackup`](domain::change::Change::PutBackup) completes the backup's body. The
//!    only reference to that body is the list of backups in the cluster table.
//! 2. The leader stores a reference to the backup on the data nodes.
//! 3. [`Command::ConfirmBackup`](crate::Command::ConfirmBackup) records that step 2 has succeeded.
//!    All backups but the newest two are dropped from the list and go to the trash, like the body
//!    of a deleted object.
//!
//! This order ensures that the backups to which the nodes refer always exist. Only the newest
//! backup in the list can be unconfirmed. If step 2 keeps failing, the next backup replaces the
//! unconfirmed one.

pub mod log;

use std::ops::Range;

use domain::LogPosition;
use domain::backup::{BackupInfo, BackupRow, KEPT_BACKUPS};
use domain::change::{Outcome, PutBackup};
use domain::record::{ChunkRef, Extent};

use crate::command::Reply;
use crate::keys;
use crate::machine::{self, CommandError, Machine};
use crate::tables::{StorageError, Table, Tables};

/// Returns the backups, newest first.
pub fn list(tables: &dyn Tables) -> Result<Vec<BackupRow>, StorageError> {
    Ok(machine::get(tables, Table::Cluster, keys::BACKUPS)?.unwrap_or_default())
}

/// Returns the newest backup to which the data nodes refer, and which can therefore be found if
/// these tables are lost.
pub fn newest_confirmed(tables: &dyn Tables) -> Result<Option<BackupRow>, StorageError> {
    let mut backups = list(tables)?.into_iter();
    Ok(backups.find(|backup| backup.listing_node_count > 0))
}

/// Describes the newest state that can be restored if these tables are lost: the newest confirmed
/// backup plus the segments of the Raft log that were backed up after it.
pub fn newest_restorable(tables: &dyn Tables) -> Result<Option<BackupInfo>, StorageError> {
    let head = log::head(tables)?;
    Ok(newest_confirmed(tables)?.map(|backup| {
        let segment = head
            .confirmed_segment
            .filter(|_| head.continues(&backup.info));
        backup.info.after_replay(segment.as_ref())
    }))
}

/// Returns the bodies of all backups and of their log segments.
pub fn bodies(tables: &dyn Tables) -> Result<Vec<LogPosition>, StorageError> {
    let full = list(tables)?.into_iter().map(|backup| backup.body);
    Ok(full.chain(log::bodies(tables)?).collect())
}

/// Returns the chunks in a range of a backup's extents, in order. An extent is a section of a
/// body's chunk list, and in a backup it has exactly one chunk.
pub fn chunks(
    tables: &dyn Tables,
    id: LogPosition,
    extents: Range<u32>,
) -> Result<Vec<ChunkRef>, StorageError> {
    let missing = || StorageError(format!("body {id} of a backup is missing"));
    let mut chunks = Vec::new();
    for index in extents {
        let (_, extent) = machine::extent(tables, id, index)?.ok_or_else(missing)?;
        chunks.extend(machine::decode::<Extent>(Table::Extents, &extent)?.chunks);
    }
    Ok(chunks)
}

impl Machine<'_> {
    /// Completes the body of a backup, and adds it to the list.
    pub fn put_backup(
        &mut self,
        lease: LogPosition,
        put: &PutBackup,
    ) -> Result<Outcome, CommandError> {
        let body = self.complete_body(lease, &put.body, put.size)?;
        let mut backups = list(&*self.tables)?;
        let unconfirmed = backups.extract_if(.., |backup| backup.listing_node_count == 0);
        let unconfirmed: Vec<_> = unconfirmed.collect();
        let newest = BackupRow {
            info: put.info.clone(),
            body,
            listing_node_count: 0,
        };

        backups.insert(0, newest);
        self.put(Table::Cluster, keys::BACKUPS, &backups)?;
        self.drop_backups(unconfirmed)?;
        Ok(Outcome::Body(body))
    }

    /// Records that `nodes` data nodes have stored a reference to a backup, and drops the oldest
    /// backups.
    pub fn confirm_backup(&mut self, body: LogPosition, nodes: u32) -> Result<Reply, CommandError> {
        let mut backups = list(&*self.tables)?;
        let Some(backup) = backups.iter_mut().find(|backup| backup.body == body) else {
            return Ok(Reply::NoSuch(format!("there is no backup in body {body}")));
        };
        backup.listing_node_count = nodes;

        let surplus = backups.split_off(backups.len().min(KEPT_BACKUPS));
        self.put(Table::Cluster, keys::BACKUPS, &backups)?;
        self.drop_backups(surplus)?;
        self.trim_log()?;
        Ok(Reply::Done)
    }

    fn drop_backups(&mut self, backups: Vec<BackupRow>) -> Result<(), CommandError> {
        for backup in backups {
            self.drop_reference(backup.body, &"a backup")?;
        }
        Ok(())
    }
}
