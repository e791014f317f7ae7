//! Tokens: the node's part of the delete protocol.
//!
//! Each put generates a new token for its chunk, and so does a *touch*, by which a writer confirms
//! that the chunk exists. A delete must present the last token. So a delete fails if anything has
//! relied on the chunk since the delete was planned.
//!
//! A token consists of the boot counter, which counts the starts of the node, and a sequence
//! number, so no token occurs twice. The sequence numbers are only in memory: a chunk that was not
//! put or touched since the start has the number 0.

use std::sync::Arc;

use api::ChunkError;
use api::chunk_store::{NodeIdentity, Stored};
use domain::{ChunkId, Token};

use super::{Callback, FilesStore, Length, OwnFile, bucket_of};
use crate::error::DiskError;

impl FilesStore {
    /// Generates a new token for a chunk without reading it.
    pub fn touch(&self, id: ChunkId) -> Result<Stored, ChunkError> {
        let identity = self.identity()?;
        self.poison.check()?;
        if self.device.is_damaged(&id) {
            return Err(ChunkError::Damaged { id });
        }
        let held = self.stat(id)?.ok_or(ChunkError::Missing { id })?;
        Ok(Stored {
            incarnation: identity.incarnation,
            token: self.list_with_new_token(identity, id, held.length),
            present: true,
        })
    }

    /// Returns whether the memory alone shows that [`Self::touch`] would not find the chunk.
    pub fn is_known_absent(&self, id: &ChunkId) -> bool {
        self.poison.check().is_ok()
            && self.check_listed(id.as_bytes()[0]).is_ok()
            && !self.device.is_damaged(id)
            && !self.is_listed(id)
    }

    /// Returns the tokens of those of `ids` that the node has, from memory.
    pub fn tokens(&self, ids: &[ChunkId]) -> Result<Vec<(ChunkId, Token)>, ChunkError> {
        let identity = self.identity()?;
        self.check_listed(u8::MAX)?;
        let is_there = |id: &&ChunkId| {
            let file = self.state.lock().files.get(id);
            file.is_some_and(|file| file.length != Length::Absent) || self.is_in_segment(id)
        };
        Ok(ids
            .iter()
            .filter(is_there)
            .map(|id| (*id, self.token(identity, id)))
            .collect())
    }

    /// Removes the chunk if `token` is its current token.
    pub fn delete(&self, id: ChunkId, token: Token) -> Result<(), ChunkError> {
        self.check_token(id, token)?;
        let removed = self.layout.remove(id);
        self.end_delete(id, removed)
    }

    /// Does the same as [`Self::delete`] for a chunk in a segment. Calls `done` when the
    /// chunk is removed durably.
    pub fn begin_delete(self: &Arc<Self>, id: ChunkId, token: Token, done: Callback<()>) {
        if let Err(refused) = self.check_token(id, token) {
            return done(Err(refused));
        }
        let store = self.clone();
        let removed = move |removed| done(store.end_delete(id, removed));
        self.layout.segments().begin_remove(id, Box::new(removed));
    }

    /// Fails if the node does not have the chunk, or if `token` is not its current token.
    fn check_token(&self, id: ChunkId, token: Token) -> Result<(), ChunkError> {
        let identity = self.identity()?;
        self.poison.check()?;
        // Refuse the delete until the node has listed this chunk's directory after its start. The
        // running listing could otherwise add the deleted file to the list of chunks again.
        self.check_listed(id.as_bytes()[0])?;
        if !self.is_listed(&id) {
            return Err(ChunkError::Missing { id });
        }
        let present = self.token(identity, &id);
        if present != token {
            return Err(ChunkError::Touched {
                id,
                named: token,
                present,
            });
        }
        Ok(())
    }

    /// Removes a chunk from the inventory if its bytes were removed.
    fn end_delete(&self, id: ChunkId, removed: Result<(), DiskError>) -> Result<(), ChunkError> {
        removed.map_err(|trouble| self.poison_if_sync_failed(trouble))?;
        self.device.forget(&id);
        let mut state = self.state.lock();
        state.files.remove(&id);
        state.buckets[bucket_of(&id)] = None;
        Ok(())
    }

    pub(super) fn list_with_new_token(
        &self,
        identity: NodeIdentity,
        id: ChunkId,
        bytes: u64,
    ) -> Token {
        let mut state = self.state.lock();
        state.draws += 1;
        let draw = state.draws;
        debug_assert!(
            state.files.get(&id).is_none_or(|file| file.draw < draw),
            "a token of {id} must not occur twice"
        );
        if self.layout.segments().set_draw(&id, draw) {
            state.files.remove(&id);
        } else {
            state.files.insert(
                id,
                OwnFile {
                    draw,
                    length: Length::of(bytes),
                },
            );
        }
        state.buckets[bucket_of(&id)] = None;
        Token {
            boot: identity.boot,
            draw,
        }
    }

    pub(super) fn token(&self, identity: NodeIdentity, id: &ChunkId) -> Token {
        // After a failed put, a chunk can be both in a segment and in its own file. Use the newer
        // token.
        let state = self.state.lock();
        let of_file = state.files.get(id).map(|file| file.draw);
        Token {
            boot: identity.boot,
            draw: of_file.max(self.layout.segments().draw(id)).unwrap_or(0),
        }
    }
}
