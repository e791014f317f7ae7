//! Reads the objects of a restore point for both kinds of destination, and names the outcomes of a
//! copy.

use std::cell::Cell;
use std::path::PathBuf;

use anyhow::Result;
use bytes::Bytes;
use domain::encryption::Envelope;
use domain::record::ObjectRow;
use offsite::Catalog;
use sha2::{Digest, Sha256};
use tokio::io::{AsyncWrite, AsyncWriteExt};

use crate::output::human;
use crate::output::progress::Progress;
use crate::recovery::recovery_keys::RecoveryKeys;

/// A restore point, with the keys that decrypt its objects.
pub(super) struct PointReader {
    pub catalog: Catalog,
    pub keys: RecoveryKeys,
    pub progress: Progress,
    pub read_bytes: Cell<u64>,
}

/// How an object has come to be at the destination.
pub(super) enum SaveOutcome {
    Written,
    /// It was written to this file, because its key is not a valid path.
    Renamed(PathBuf),
    /// The destination already had it.
    Equal,
}

/// The reason why the destination cannot take one object. The other objects are still copied.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct SkippedObject(pub String);

impl PointReader {
    /// Passes the verified content of an object to `receive`, piece by piece.
    pub async fn read(
        &self,
        object: &ObjectRow,
        receive: impl AsyncFnMut(Bytes) -> Result<()>,
    ) -> Result<()> {
        let keys = |envelope: &Envelope| self.keys.parent(envelope);
        let advance = |bytes: u64| {
            self.read_bytes.set(self.read_bytes.get() + bytes);
            self.progress
                .show(format!("copying: {}", human(self.read_bytes.get())));
        };
        Box::pin(self.catalog.read(object, &keys, receive, &advance)).await
    }

    pub async fn write(
        &self,
        object: &ObjectRow,
        out: &mut (dyn AsyncWrite + Unpin),
    ) -> Result<()> {
        let write = async |bytes: Bytes| -> Result<()> { Ok(out.write_all(&bytes).await?) };
        self.read(object, write).await?;
        Ok(out.flush().await?)
    }

    /// Returns the SHA-256 of an object's content.
    pub async fn digest(&self, object: &ObjectRow) -> Result<[u8; 32]> {
        let mut digest = Sha256::new();
        let add = async |bytes: Bytes| -> Result<()> {
            digest.update(&bytes);
            Ok(())
        };
        self.read(object, add).await?;
        Ok(digest.finalize().into())
    }
}

/// Turns an error that concerns only one object into a [`SkippedObject`].
pub(super) fn to_skipped_object(error: transfer::TransferError) -> anyhow::Error {
    SkippedObject(error.to_string()).into()
}
