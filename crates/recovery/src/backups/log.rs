//! Continues a full backup with the pieces of the log that follow it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow};
use bootstrap::backup_key::PieceId;
use bootstrap::{BackupKey, RealDisk};
use consensus::Merge;
use domain::backup::{BackupInfo, BackupRef, LogContent, LogPiece};
use domain::{codec, timestamp};

use super::{Backups, Receiver};
use crate::progress::Progress;

impl Backups<'_> {
    /// Gives a backup with its log applied to `receiver`. Returns the facts about the result, and
    /// the reason if it ends before the log does.
    pub(super) async fn copy_with_log(
        &self,
        backup: &BackupRef,
        key: Option<&BackupKey>,
        scratch: &Path,
        receiver: &mut impl Receiver,
    ) -> Result<(BackupInfo, Option<String>)> {
        let merge = Merge::begin(scratch, Arc::new(RealDisk));
        let mut merge = merge.with_context(|| format!("writing to {}", scratch.display()))?;
        self.copy(backup, key, &mut |bytes| Ok(merge.push(bytes)?))
            .await?;

        let chain = self.chain(backup, key).await;
        let progress = Progress::of_one(Some(
            chain.iter().map(|it| u64::from(it.chunk.length)).sum(),
        ));
        let (mut info, mut problem) = (backup.info.clone(), None);
        for piece in &chain {
            let content = if piece.first > info.index + 1 {
                Err(anyhow!(
                    "no piece that can be read names entry {}",
                    info.index + 1
                ))
            } else {
                self.content(backup, piece, key).await
            };
            match content {
                Ok(content) => merge.apply(content.entries)?,
                Err(error) => {
                    let time = timestamp::rfc3339(info.written_ms);
                    let remedy = "if there are other nodes, name them, too";
                    problem = Some(format!("the log after {time}: {error:#}; {remedy}"));
                    break;
                }
            }
            info = info.continued(Some(piece));
            progress.moved(piece.chunk.length.into());
        }
        progress.end();

        let mut result = merge.result(info.written_ms)?;
        while let Some(block) = result.next_block()? {
            receiver.push(&block)?;
        }
        Ok((info, problem))
    }

    /// Returns the pieces after a backup that can be found, oldest first.
    async fn chain(&self, backup: &BackupRef, key: Option<&BackupKey>) -> Vec<LogPiece> {
        let mut found: BTreeMap<u64, LogPiece> = BTreeMap::new();
        let mut named = backup.log.clone();
        loop {
            let known = found.len();
            named.retain(|piece| piece.last > backup.info.index);
            found.extend(named.iter().map(|piece| (piece.last, *piece)));
            let is_complete = named.iter().any(|it| it.first <= backup.info.index + 1);
            if is_complete || found.len() == known {
                return found.into_values().collect();
            }
            // The oldest piece that can be read leads furthest back. Errors show when it is needed.
            for piece in std::mem::take(&mut named).iter().rev() {
                if let Ok(content) = self.content(backup, piece, key).await {
                    named = content.earlier;
                    break;
                }
            }
        }
    }

    async fn content(
        &self,
        backup: &BackupRef,
        piece: &LogPiece,
        key: Option<&BackupKey>,
    ) -> Result<LogContent> {
        if piece.encrypted && key.is_none() {
            return Err(anyhow!("it is encrypted: set KVFS_CLUSTER_SECRET"));
        }
        let place = PieceId::of_log(backup.cluster_id, piece.generation, piece.last);
        let key = key.filter(|_| piece.encrypted);
        Ok(codec::decode(&self.open(&piece.chunk, key, place).await?)?)
    }
}
