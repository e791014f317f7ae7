//! Stores the files of `kvfs backup` in a bucket of another object store. That bucket is called the
//! backup *target*.

use std::ops::Range;

use anyhow::{Context, Result};
use async_trait::async_trait;
use bytes::Bytes;
use offsite::{BackupTarget, DeleteOutcome, TargetFull, UnreadableFile};
use transfer::TransferError;
use transfer::remote::{Ranged, Remote};

pub(super) struct BucketTarget {
    pub remote: Remote,
    pub name: String,
    /// The prefix of all keys in the target. It is empty or ends with a slash.
    pub prefix: String,
}

impl BucketTarget {
    fn key(&self, path: &str) -> String {
        self.prefix.clone() + path
    }

    /// Returns the paths that begin with `start`, and their sizes.
    async fn sizes(&self, start: &str) -> Result<Vec<(String, u64)>> {
        let all = self.remote.sizes(&self.name, &self.key(start)).await?;
        let relative =
            |(key, size): (String, u64)| Some((key.strip_prefix(&self.prefix)?.into(), size));
        Ok(all.into_iter().filter_map(relative).collect())
    }
}

#[async_trait]
impl BackupTarget for BucketTarget {
    async fn put(&self, path: &str, bytes: Bytes) -> Result<()> {
        let length = bytes.len() as u64;
        let md5 = datapath::compute::md5(bytes.clone()).await;
        match self
            .remote
            .put(&self.name, &self.key(path), bytes, &md5)
            .await
        {
            Err(error) if is_full(&error) => Err(error).context(TargetFull(length)),
            stored => stored.with_context(|| format!("writing {path}")),
        }
    }

    async fn get(&self, path: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        let read = self.remote.range(&self.name, &self.key(path), range).await;
        match read.with_context(|| format!("reading {path}"))? {
            Ranged::Bytes(bytes) => Ok(Some(bytes)),
            Ranged::Absent => Ok(None),
            Ranged::Failed(error) => Err(error).context(UnreadableFile(path.into())),
        }
    }

    async fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        self.sizes(&format!("{folder}/")).await
    }

    async fn find(&self, folder: &str, prefix: &str) -> Result<Vec<String>> {
        let found = self.sizes(&format!("{folder}/{prefix}")).await?;
        Ok(found.into_iter().map(|(path, _)| path).collect())
    }

    async fn delete(&self, path: &str) -> Result<DeleteOutcome> {
        match self.remote.remove(&self.name, &self.key(path)).await {
            Ok(false) => Ok(DeleteOutcome::Done),
            Ok(true) => Ok(DeleteOutcome::DeleteMarkerAdded),
            Err(error) if is_refusal(&error) => Ok(DeleteOutcome::Refused(error.to_string())),
            Err(error) => Err(error).with_context(|| format!("deleting {path}")),
        }
    }
}

/// Returns whether the error means that the target has no space left. S3 defines no such error, so
/// each store has its own. Most send status 507 for full disks. For a limit, they send another
/// status and mention a quota or a cap in the code or the message.
fn is_full(error: &TransferError) -> bool {
    let TransferError::Refused {
        status,
        code,
        message,
        ..
    } = error
    else {
        return false;
    };
    let text = format!("{code} {message}").to_lowercase();
    let names_limit = text.contains("quota") || text.contains("storage cap");
    status.as_u16() == 507 || (names_limit && !error.is_transient())
}

/// Stores refuse the delete of a locked object with one of these statuses.
fn is_refusal(error: &TransferError) -> bool {
    let status = error.status().map(|status| status.as_u16());
    matches!(status, Some(400 | 403 | 405 | 409))
}
