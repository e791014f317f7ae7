//! The files from which a recovery gets the metadata: the list of its backups, and the log replica,
//! a copy of the log entries since those backups.
//!
//! Each restore of the metadata raises its *generation*. A caller with an older generation predates
//! the restore, and must not change these files.

use api::ChunkError;
use api::log_replica::{LogReplicaContents, LogReplicaRequest};
use domain::backup::decode_list;

use super::FilesStore;
use crate::error::DiskError;
use crate::free_space::Purpose;
use crate::log_replica::LogReplica;

impl FilesStore {
    /// Replaces the list of backups, if the caller's generation of the metadata is not outdated.
    pub fn set_backups(&self, generation: Option<u64>, list: &[u8]) -> Result<(), ChunkError> {
        // Hold the lock under which the generation is raised. Otherwise the generation could rise
        // between the check and the write, and an outdated caller would overwrite the list.
        let guard = self.formatting.lock();
        self.obey(generation)?;
        self.poison.check()?;
        self.layout
            .write_backups(list)
            .map_err(|error| self.poison_if_sync_failed(error))?;
        drop(guard);

        let own_incarnation = self.identity()?.incarnation;
        let backups = decode_list(list).unwrap_or_default();
        if let Err(error) = self.with_log_replica(|log_replica| {
            log_replica
                .remove_backed_up_files(&backups, own_incarnation)
                .map_err(DiskError::Io)
        }) {
            tracing::warn!(%error,
                "failed to remove old entries from the log replica on this disk, will retry");
        }
        Ok(())
    }

    /// Returns the list of backups.
    pub fn backups(&self) -> Result<Option<Vec<u8>>, ChunkError> {
        self.identity()?;
        self.layout
            .read_backups()
            .map_err(|error| self.failed(error))
    }

    /// Reads the log replica, or changes it for a caller whose generation is not outdated.
    pub fn log_replica(
        &self,
        generation: Option<u64>,
        request: LogReplicaRequest,
    ) -> Result<LogReplicaContents, ChunkError> {
        if matches!(
            request,
            LogReplicaRequest::Append(_) | LogReplicaRequest::StoreReplicaSet(_)
        ) {
            self.obey(generation)?;
            self.poison.check()?;
        }
        let has_space = |bytes| {
            let space = || self.disk.space(self.layout.root());
            let now = self.clock.monotonic();
            self.free_space
                .admit(bytes, Purpose::Backups, now, space)
                .is_ok()
        };
        self.with_log_replica(|log_replica| {
            let mut contents = LogReplicaContents::default();
            match request {
                LogReplicaRequest::Describe => contents = log_replica.describe(),
                LogReplicaRequest::Read(file) => {
                    let records = log_replica.records(file).map_err(DiskError::Io)?;
                    contents
                        .files
                        .extend(records.has_damaged_end.then_some(file));
                    contents.records = records.values;
                }
                LogReplicaRequest::Append(record) => log_replica.append(&record, has_space)?,
                LogReplicaRequest::StoreReplicaSet(replica_set) => {
                    log_replica.store_replica_set(replica_set)?
                }
            }
            Ok(contents)
        })
    }

    fn with_log_replica<T>(
        &self,
        work: impl FnOnce(&mut LogReplica) -> Result<T, DiskError>,
    ) -> Result<T, ChunkError> {
        self.identity()?;
        let result = match &mut *self.log_replica.lock() {
            Some(log_replica) => work(log_replica),
            empty_slot => LogReplica::load(self.disk.clone(), self.layout.root())
                .map_err(DiskError::Io)
                .and_then(|log_replica| work(empty_slot.insert(log_replica))),
        };
        result.map_err(|error| self.poison_if_sync_failed(error))
    }
}
