//! Distinguishes a damaged file in a backup from an unreachable backup target.
//!
//! A single failed read proves nothing. An unmounted disk looks like an empty directory, a soft NFS
//! mount reports a timeout like a bad sector, and an object store ends the connection both when it
//! restarts and when a checksum fails. So a range only counts as unreadable if it fails repeatedly,
//! and another file of the target can be read after each failure. Otherwise the command fails, and
//! nothing is recorded about the file.

use std::ops::Range;
use std::time::Duration;

use admin_api::AdminError;
use anyhow::Result;
use bytes::Bytes;

use crate::context::Context;
use crate::format::{CHECK_RECORDS_FOLDER, KEYS_FOLDER, POINTS_FOLDER};
use crate::target::UnreadableFile;

/// The pause before the last attempt to read a file that was thought to be intact.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Number of files in each folder that are tried as proof that the target is reachable.
const PROBED_FILES: usize = 2;

impl Context {
    /// Reads a range of a file. Returns `None` if the file is missing, too short or damaged.
    pub(crate) async fn read(&self, path: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        if let Some(bytes) = self.read_without_pause(path, range.clone()).await? {
            return Ok(Some(bytes));
        }
        tokio::time::sleep(RETRY_PAUSE).await;
        self.read_once(path, range).await
    }

    /// Like [`Self::read`], for a file that is already known to have damage.
    pub(crate) async fn read_without_pause(
        &self,
        path: &str,
        range: Range<u64>,
    ) -> Result<Option<Bytes>> {
        match self.read_once(path, range.clone()).await? {
            None => self.read_once(path, range).await,
            bytes => Ok(bytes),
        }
    }

    /// Lists a folder. An empty list is only returned if the target is reachable.
    pub(crate) async fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        for _ in 0..2 {
            let files = self.target.list(folder).await?;
            if !files.is_empty() {
                return Ok(files);
            }
            self.ensure_reachable().await?;
        }
        Ok(Vec::new())
    }

    /// Fails unless some file of the target can be read.
    pub(crate) async fn ensure_reachable(&self) -> Result<()> {
        if self.can_read_any().await? {
            Ok(())
        } else {
            Err(unreachable_error())
        }
    }

    async fn read_once(&self, path: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        let cause = match self.target.get(path, range).await {
            Ok(None) => unreachable_error(),
            Err(error) if error.is::<UnreadableFile>() => error,
            result => return result,
        };
        if self.can_read_any().await? {
            Ok(None)
        } else {
            Err(cause)
        }
    }

    async fn can_read_any(&self) -> Result<bool> {
        for folder in [KEYS_FOLDER, CHECK_RECORDS_FOLDER, POINTS_FOLDER] {
            for (path, _) in self.target.list(folder).await?.iter().take(PROBED_FILES) {
                if let Ok(Some(_)) = self.target.get(path, 0..1).await {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

fn unreachable_error() -> anyhow::Error {
    let why = "no file of the target can be read at the moment; is it mounted?";
    AdminError::Unavailable(why.into()).into()
}
