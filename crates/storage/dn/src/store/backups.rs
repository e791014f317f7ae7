//! The files from which a recovery gets the metadata: the list of backups, and the tail.

use api::ChunkError;
use api::tail::{TailContents, TailRequest};
use domain::backup::decode_list;

use super::FilesStore;
use crate::error::DiskError;
use crate::free_space::Purpose;
use crate::tail::Tail;

impl FilesStore {
    /// Replaces the list of backups, if the caller's generation of the metadata is not outdated.
    pub fn set_backups(&self, generation: Option<u64>, list: &[u8]) -> Result<(), ChunkError> {
        // A new generation is stored under this lock, too. So no older list can follow.
        let one_at_a_time = self.formatting.lock();
        self.obey(generation)?;
        self.poison.check()?;
        self.layout
            .write_backups(list)
            .map_err(|trouble| self.poison_if_sync_failed(trouble))?;
        drop(one_at_a_time);

        let own = self.identity()?.incarnation;
        let backups = decode_list(list).unwrap_or_default();
        if let Err(error) = self.with_tail(|tail| tail.cut(&backups, own).map_err(DiskError::Io)) {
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

    /// Reads the tail, or changes it for a caller whose generation is not outdated.
    pub fn tail(
        &self,
        generation: Option<u64>,
        request: TailRequest,
    ) -> Result<TailContents, ChunkError> {
        if matches!(request, TailRequest::Append(_) | TailRequest::Mark(_)) {
            self.obey(generation)?;
            self.poison.check()?;
        }
        let has_room = |bytes| {
            let space = || self.disk.space(self.layout.root());
            let now = self.clock.monotonic();
            self.room.admit(bytes, Purpose::Backups, now, space).is_ok()
        };
        self.with_tail(|tail| {
            let mut contents = TailContents::default();
            match request {
                TailRequest::Describe => contents = tail.describe(),
                TailRequest::Read(file) => {
                    let records = tail.records(file).map_err(DiskError::Io)?;
                    contents
                        .files
                        .extend(records.has_damaged_end.then_some(file));
                    contents.records = records.values;
                }
                TailRequest::Append(record) => tail.append(&record, has_room)?,
                TailRequest::Mark(marker) => tail.mark(marker)?,
            }
            Ok(contents)
        })
    }

    fn with_tail<T>(
        &self,
        work: impl FnOnce(&mut Tail) -> Result<T, DiskError>,
    ) -> Result<T, ChunkError> {
        self.identity()?;
        let result = match &mut *self.tail.lock() {
            Some(tail) => work(tail),
            unread => Tail::load(self.disk.clone(), self.layout.root())
                .map_err(DiskError::Io)
                .and_then(|tail| work(unread.insert(tail))),
        };
        result.map_err(|trouble| self.poison_if_sync_failed(trouble))
    }
}
