//! Reserves memory from the process's background budget for the files that a node reads for repairs
//! and scrubbing.

use api::{ChunkError, ChunkStore};
use bytes::Bytes;
use datapath::KeepAlive;
use domain::{ChunkId, Crc32c};
use platform::pages::POOLED_FROM;

use super::{Lent, Node, SLOW_DISK};

/// The assumed length of a file that the node has not measured yet: the default length of a chunk.
const USUAL_FILE_BYTES: usize = 4 << 20;

impl Node {
    /// Returns a chunk for a caller on the network. A background read holds its memory reservation
    /// until the bytes have been sent.
    ///
    /// Callers in this process use [`ChunkStore::get`], because their own reservation already
    /// covers the file.
    pub(crate) async fn get_for_peer(
        &self,
        id: ChunkId,
        crc: Option<Crc32c>,
    ) -> Result<Bytes, ChunkError> {
        let reservation = self.reserve_background_read(&id).await;
        let bytes = self.get(id, crc).await?;
        Ok(match reservation {
            Some(reservation) => Bytes::from_owner(Lent {
                bytes,
                _share: reservation,
            }),
            None => bytes,
        })
    }

    /// Waits for the memory to read a whole chunk. Returns `None` if the read needs no reservation.
    pub(super) async fn reserve_background_read(&self, id: &ChunkId) -> Option<KeepAlive> {
        // Reserve nothing while the disk is slow. Requests that queue up at a hanging disk have no
        // buffers yet, and their reservations would only take memory from the disks that work.
        if !self.is_background || self.disk_wait() > SLOW_DISK {
            return None;
        }
        let known = self.shared.store.known_length(id);
        let bytes = known.map_or(USUAL_FILE_BYTES, |length| length as usize);
        // For short files, the limit on concurrent disk jobs already bounds the memory.
        if bytes < POOLED_FROM {
            return None;
        }
        Some(self.shared.background_memory.for_disk_read(bytes).await)
    }
}
